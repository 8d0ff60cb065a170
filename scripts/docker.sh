#!/usr/bin/env bash
# A cluster of three containers on this machine, for trying things and for programs that speak neither
# TLS nor know a password: only this machine reaches it. docker-compose.yml has one with both.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

image="${IMAGE:-kvorum}"
network=kvnet
nodes=(1 2 3)

help() {
    cat <<HELP
scripts/docker.sh [COMMAND]

  start     build the image, remove the containers of an earlier start, and start three nodes
  nobuild   the same with the image that there is
  stop      remove the containers; their data stays
  clean     remove the containers, their data and their network
  logs N    follow the log of node N
  help      print this

The containers are called node1, node2 and node3, their network $network, their volumes kvorum-node1
and so on. KVORUM_BIN names a static program to build the image from, IMAGE another image, MEMORY
the limit of each node (1g).
HELP
}

# Only what this script has started: another node1 is somebody else's.
containers() {
    docker ps --all --quiet --filter "label=kvorum.network=$network"
}

stop() {
    local running
    mapfile -t running < <(containers)
    ((${#running[@]})) || return 0
    # With time to hand over and to sync what they have.
    docker stop --time 30 "${running[@]}" >/dev/null
    docker rm "${running[@]}" >/dev/null
}

clean() {
    stop
    local n
    for n in "${nodes[@]}"; do
        docker volume rm --force "kvorum-node$n" >/dev/null
    done
    if docker network inspect "$network" >/dev/null 2>&1; then
        docker network rm "$network" >/dev/null
    fi
}

# start_node N: the ports of node N on this machine are the defaults plus N-1.
start_node() {
    local n="$1" port published=()
    for port in 6379 8001 50051; do
        published+=(--publish "127.0.0.1:$((port + n - 1)):$port")
    done
    docker run --detach --name "node$n" --hostname "node$n" --label "kvorum.network=$network" \
        --network "$network" "${published[@]}" --volume "kvorum-node$n:/data" \
        --memory "${MEMORY:-1g}" --read-only --cap-drop ALL --security-opt no-new-privileges \
        --restart unless-stopped --stop-timeout 30 \
        --env "KVORUM_NODE_NUM=$n" --env KVORUM_PEERS=node1:50051,node2:50051,node3:50051 \
        --env "KVORUM_SHOWCASE=${KVORUM_SHOWCASE:-false}" --env KVORUM_INSECURE=true \
        "$image" >/dev/null
}

await_node() {
    local n="$1" end=$((SECONDS + 60))
    until docker exec "node$n" kvorum healthcheck >/dev/null 2>&1; do
        if ((SECONDS >= end)); then
            echo "node$n is not ready after a minute; the end of its log:" >&2
            docker logs --tail 20 "node$n" >&2
            return 1
        fi
        sleep 0.2
    done
}

start() {
    stop
    docker network inspect "$network" >/dev/null 2>&1 || docker network create "$network" >/dev/null
    local n is_new=true
    for n in "${nodes[@]}"; do
        if docker volume inspect "kvorum-node$n" >/dev/null 2>&1; then is_new=false; fi
    done
    for n in "${nodes[@]}"; do start_node "$n"; done
    if "$is_new"; then docker exec node1 kvorum bootstrap >/dev/null; fi
    for n in "${nodes[@]}"; do await_node "$n"; done
    cat <<READY
Three nodes are ready, on 127.0.0.1:
  node1   redis 6379   grpc 50051   http://localhost:8001
  node2   redis 6380   grpc 50052   http://localhost:8002
  node3   redis 6381   grpc 50053   http://localhost:8003
Try: docker exec node1 kvorum put greeting hello && docker exec node3 kvorum get greeting
READY
}

case "${1:-start}" in
    start) deploy/docker/image.sh "$image" && start ;;
    nobuild) start ;;
    stop) stop ;;
    clean) clean ;;
    logs) docker logs --follow "node${2:?which node? for instance: scripts/docker.sh logs 1}" ;;
    help | -h | --help) help ;;
    *) help >&2 && exit 2 ;;
esac
