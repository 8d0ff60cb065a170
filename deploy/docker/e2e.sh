#!/usr/bin/env bash
# The image, scripts/docker.sh and docker-compose.yml in a real Docker engine: `just docker-e2e`.
#
# Needs root, docker, dockerd and docker-compose, and for Compose also prometheus and
# prometheus-alertmanager; Debian's packages have those names, but for docker.io. The engine is one of
# its own, in its own network and folder: nothing else on this machine is touched, and nothing is
# downloaded. KVORUM_BIN names a static program to test.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

if [[ "$(id -u)" != 0 ]]; then
    echo "an engine needs root" >&2
    exit 1
fi
if [[ -z "${KVORUM_E2E_NETWORK:-}" ]]; then
    KVORUM_E2E_NETWORK=own exec unshare --net "$0"
fi
ip link set lo up

scratch="$(mktemp -d)"
export DOCKER_HOST="unix://$scratch/docker.sock" DOCKER_CONFIG="$scratch/config" COMPOSE_PROJECT_NAME=kvorum
# The checks use both modes.
export KVORUM_SHOWCASE=true
engine=""

clean_up() {
    local status=$?
    if [[ -n "$engine" ]]; then
        # dockerd leaves containers alone when it ends.
        docker ps --quiet | xargs --no-run-if-empty docker kill >/dev/null || true
        kill "$engine" 2>/dev/null || true
        wait "$engine" || true
    fi
    ((status == 0)) || tail -n 20 "$scratch/dockerd.log" >&2
    rm -rf "$scratch"
}
trap clean_up EXIT

# step TEXT: what is proven from here on.
step() {
    printf '%4d s  %s\n' "$SECONDS" "$1"
}

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# until_true SECONDS COMMAND...: polls until a command succeeds.
until_true() {
    local end=$((SECONDS + $1))
    shift
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || fail "never succeeded: $*"
        sleep 0.2
    done
}

expect() {
    local wanted="$1" got
    shift
    got="$("$@")" || fail "$*: $got"
    [[ "$got" == "$wanted" ]] || fail "expected $wanted, got $got: $*"
}

start_engine() {
    mkdir "$scratch/config"
    dockerd --host "$DOCKER_HOST" --data-root "$scratch/data" --exec-root "$scratch/run" \
        --pidfile "$scratch/dockerd.pid" >"$scratch/dockerd.log" 2>&1 &
    engine=$!
    until_true 30 docker info
}

health() {
    docker inspect --format '{{.State.Health.Status}}' "$1"
}

is_healthy() {
    [[ "$(health "$1")" == healthy ]]
}

# replicas_equal KEYSPACE KEY: whether all three nodes hold the same version of a key.
replicas_equal() {
    local versions
    versions="$(curl -fsS "http://127.0.0.1:8001/v1/keyspaces/$1/keys/$2/replicas" |
        grep --only-matching '"version":"[^"]*"')"
    (($(wc -l <<<"$versions") == 3 && $(sort -u <<<"$versions" | wc -l) == 1))
}

test_image() {
    step "the image is small, has one layer and runs as nobody"
    deploy/docker/image.sh kvorum >/dev/null 2>"$scratch/build" || fail "$(cat "$scratch/build")"
    local size
    size="$(docker image inspect --format '{{.Size}}' kvorum)"
    echo "        $((size / 1000)) kB"
    ((size <= 48000000)) || fail "the image has $size bytes"
    expect 1 docker image inspect --format '{{len .RootFS.Layers}}' kvorum
    expect 65534:65534 docker image inspect --format '{{.Config.User}}' kvorum
    if docker run --rm kvorum >"$scratch/refusal" 2>&1; then fail "a node without protection started"; fi
    grep --quiet 'which others can reach' "$scratch/refusal" || fail "$(cat "$scratch/refusal")"
}

# config_check VARIABLE=VALUE: loads what the server would load, in the image.
config_check() {
    docker run --rm --network none --read-only --env "$1" kvorum config check --insecure >"$scratch/check" 2>&1
}

test_image_contents() {
    step "the image has root CAs, and runs master_key_command without a shell"
    config_check KVORUM_OTLP_ENDPOINT=https://localhost:4317 || fail "$(cat "$scratch/check")"
    config_check KVORUM_MASTER_KEY_COMMAND="kvorum 'key' new" || fail "$(cat "$scratch/check")"
    if config_check KVORUM_MASTER_KEY_COMMAND="kvorum key new | cat"; then fail "a pipe ran without a shell"; fi
    grep --quiet 'has no shell' "$scratch/check" || fail "$(cat "$scratch/check")"
}

test_cluster() {
    step "scripts/docker.sh starts three nodes, and they get healthy"
    scripts/docker.sh nobuild >/dev/null
    local n
    for n in 1 2 3; do until_true 30 is_healthy "node$n"; done

    step "what one node takes another one gives, in every protocol"
    docker exec node1 kvorum put greeting hello >/dev/null
    expect hello redis-cli -p 6381 get greeting
    expect hello curl -fsS -H 'Accept: application/octet-stream' \
        http://127.0.0.1:8002/v1/keyspaces/default/keys/greeting
}

test_partition() {
    step "a node is cut off while the others are written to, and comes back"
    docker network disconnect kvnet node3
    local n keyspace
    for keyspace in default eventual; do
        for n in $(seq 100); do
            curl -fsS -o /dev/null -X PUT -H 'Content-Type: application/json' -d "{\"value\":\"$n\"}" \
                "http://127.0.0.1:8001/v1/keyspaces/$keyspace/keys/cut-$n"
        done
    done
    if replicas_equal default cut-1; then fail "node3 was not cut off"; fi
    docker network connect kvnet node3
    for keyspace in default eventual; do
        for n in $(seq 100); do until_true 60 replicas_equal "$keyspace" "cut-$n"; done
    done
    docker exec node1 kvorum repair run >/dev/null || fail "copies of eventual keyspaces differ"
}

test_volumes() {
    step "data survives the containers, and clean removes it"
    scripts/docker.sh stop
    expect "" docker ps --all --quiet
    scripts/docker.sh nobuild >/dev/null
    expect hello redis-cli -p 6380 get greeting
    scripts/docker.sh clean
    expect "" docker volume ls --quiet
}

test_memory() {
    step "nodes with 384 MB take more data than that, and none is killed for want of memory"
    MEMORY=384m scripts/docker.sh nobuild >/dev/null
    docker run --rm --network kvnet kvorum bench --endpoint node1:6379,node2:6379,node3:6379 \
        --workload put --operations 7000 --value-size 65536 >"$scratch/bench" 2>&1 || fail "$(cat "$scratch/bench")"
    local n
    for n in 1 2 3; do
        expect "402653184 false 0" \
            docker inspect --format '{{.HostConfig.Memory}} {{.State.OOMKilled}} {{.RestartCount}}' "node$n"
    done
    docker stats --no-stream --format '        {{.Name}} {{.MemUsage}}'
    scripts/docker.sh clean
}

# debian_image TAG PROGRAM ARGUMENT...: Prometheus or Alertmanager of this machine as an image, with the
# libraries and templates that Debian's need.
debian_image() {
    local tag="$1" program="$2" root="$scratch/image/root" arguments
    shift 2
    rm -rf "$scratch/image"
    mkdir -p "$root/bin" "$root/prometheus" "$root/alertmanager"
    cp "$(command -v "$program")" "$root/bin/program"
    { ldd "$root/bin/program" | grep --only-matching '/[^ ]*' && ls -d /usr/share/prometheus/alertmanager; } |
        xargs cp --parents --recursive --dereference --target-directory "$root"
    arguments="$(printf ', "%s"' "$@")"
    cat >"$scratch/image/Dockerfile" <<DOCKERFILE
FROM scratch
COPY --chown=65534:65534 root/ /
USER 65534:65534
ENTRYPOINT ["/bin/program"]
CMD [${arguments:2}]
DOCKERFILE
    docker build --quiet --tag "$tag" "$scratch/image" >/dev/null 2>&1
}

# image_of SERVICE: its name in docker-compose.yml.
image_of() {
    sed -n "s/^ *image: \(.*\/$1:.*\)/\1/p" docker-compose.yml
}

# up NODE...: starts these nodes and what watches them, all but Grafana, of which Debian has no package.
up() {
    docker-compose "${profile[@]}" up --detach --no-build "$@" prometheus alertmanager >"$scratch/compose" 2>&1 ||
        fail "$(cat "$scratch/compose")"
    local service
    for service in "$@"; do
        until_true 60 is_healthy "$(docker-compose "${profile[@]}" ps --quiet "$service")"
    done
}

inside() {
    docker-compose exec -T "$@"
}

# targets_up NUMBER [JOB]: whether Prometheus gets answers from so many.
targets_up() {
    local answer
    answer="$(curl -fsS --get --data-urlencode "query=sum(up{job=\"${2:-kvorum}\"})" http://127.0.0.1:9090/api/v1/query)"
    grep --quiet "\"$1\"\]" <<<"$answer"
}

alerted() {
    curl -fsS http://127.0.0.1:9093/api/v2/alerts | grep --quiet "\"alertname\":\"$1\""
}

test_compose() {
    step "docker-compose starts nodes that speak TLS and want to know who asks"
    debian_image "$(image_of prometheus)" prometheus \
        --config.file=/etc/prometheus/prometheus.yml --storage.tsdb.path=/prometheus
    debian_image "$(image_of alertmanager)" prometheus-alertmanager \
        --config.file=/etc/alertmanager/alertmanager.yml --storage.path=/alertmanager
    local profile=()
    up node1 node2 node3
    inside node1 kvorum put greeting hello >/dev/null
    expect hello inside node3 kvorum get greeting
    docker cp "$(docker-compose ps --quiet node1):/secrets/ca.crt" "$scratch/ca.crt"
    expect 401 curl -sS --cacert "$scratch/ca.crt" -o /dev/null -w '%{http_code}' \
        https://localhost:8001/v1/keyspaces/default/keys/greeting

    step "a password lets redis-cli in"
    docker-compose run --rm -T secrets user password admin <<<"correct horse" >/dev/null 2>&1
    until_true 10 redis --user admin get greeting
    expect hello redis --user admin get greeting

    step "the gateway gives what the nodes have, and Prometheus sees it"
    up node1 node2 node3 gateway
    expect hello inside gateway kvorum get greeting
    until_true 60 targets_up 1 kvorum-gateway
    docker-compose stop gateway 2>/dev/null
    until_true 120 alerted KvorumGatewayGone

    step "Prometheus sees three nodes, and Alertmanager tells of one that was killed"
    until_true 60 targets_up 3
    docker-compose kill node3 2>/dev/null
    until_true 120 alerted KvorumNodeGone
    expect hello inside node1 kvorum get greeting
    up node1 node2 node3
}

redis() {
    REDISCLI_AUTH="correct horse" redis-cli --tls --cacert "$scratch/ca.crt" -h localhost "$@" | grep .
}

test_secure_profile() {
    step "secure.env encrypts what is there, and keeps a record"
    local profile=(--env-file deploy/compose/secure.env)
    up node1 node2 node3
    inside node1 kvorum key status
    expect hello inside node2 kvorum get greeting
    inside node1 kvorum audit verify /data/audit.log
    docker-compose down --volumes 2>/dev/null
}

test_four_nodes() {
    step "four-nodes.env makes a cluster of four"
    local profile=(--env-file deploy/compose/four-nodes.env)
    up node1 node2 node3 node4
    until_true 60 targets_up 4
    inside node1 kvorum status
    docker-compose "${profile[@]}" down --volumes 2>/dev/null
}

start_engine
test_image
test_image_contents
test_cluster
test_partition
test_volumes
test_memory
missing=""
for program in docker-compose prometheus prometheus-alertmanager; do
    command -v "$program" >/dev/null || missing+=" $program"
done
if [[ -z "$missing" ]]; then
    test_compose
    test_secure_profile
    test_four_nodes
else
    step "not tried: docker-compose.yml, for want of$missing"
fi
step "passed"
