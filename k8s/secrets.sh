#!/usr/bin/env bash
# Makes what protects the cluster and prints it as Secrets: `k8s/secrets.sh DIR | kubectl apply -f -`.
set -euo pipefail

help() {
    cat <<HELP
k8s/secrets.sh [--cert-manager] DIR [HOST...]

DIR then holds the authority of the cluster, which stays there, certificates, secrets, and users.toml
with the users admin and metrics. What is there is kept; the same command again renews certificates.
Add users with \`kvorum user add --users-file DIR/users.toml\`, and run it again. Its first
run also permits the nodes to create their cluster during the next hour.

  HOST             a further name under which clients reach the nodes; name it each time
  --cert-manager   print no certificates: cert-manager makes them (components/cert-manager)

KVORUM is the program, \`kvorum\` unless told otherwise. NAMESPACE is \`kv\`.
HELP
}

kvorum="${KVORUM:-kvorum}"
namespace="${NAMESPACE:-kv}"
certificates=own
if [[ "${1:-}" == --cert-manager ]]; then
    certificates=cert-manager
    shift
fi
if (($# == 0)) || [[ "$1" == -* ]]; then
    help >&2
    exit 2
fi
dir="$1"
shift
umask 077
mkdir -p "$dir"

# secret NAME TYPE KEY[=FILE]...: a Secret on standard output. A file may have the name of its key.
secret() {
    local name="$1" type="$2" pair
    shift 2
    printf -- '---\napiVersion: v1\nkind: Secret\nmetadata:\n  name: %s\n  namespace: %s\n' "$name" "$namespace"
    printf 'type: %s\ndata:\n' "$type"
    for pair in "$@"; do
        printf '  %s: %s\n' "${pair%%=*}" "$(base64 --wrap=0 <"$dir/${pair#*=}")"
    done
}

# certificate SECRET FILE: a certificate, its key and the authority.
certificate() {
    secret "$1" kubernetes.io/tls ca.crt "tls.crt=$2.crt" "tls.key=$2.key"
}

make_secrets() {
    local file user files=(cluster.secret token.secret users.toml)
    for file in cluster.secret token.secret; do
        [[ -e "$dir/$file" ]] || "$kvorum" key new >"$dir/$file"
    done
    if [[ ! -e "$dir/users.toml" ]]; then
        for user in admin metrics; do
            "$kvorum" user add "$user" --role "$user" --no-password --users-file "$dir/users.toml" >/dev/null
        done
    fi
    [[ ! -e "$dir/master.key" ]] || files+=(master.key)
    secret kv-secrets Opaque "${files[@]}"
}

# The nodes may create their cluster only during the hour after its secrets were made.
make_bootstrap_permission() {
    if [[ ! -e "$dir/cluster.secret" ]]; then
        TZ=UTC printf '%(%FT%TZ)T' $(($(date +%s) + 3600)) >"$dir/bootstrap"
    fi
    [[ -e "$dir/bootstrap" ]] || return 0
    printf -- '---\napiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: kv-bootstrap\n  namespace: %s\n' "$namespace"
    printf 'data:\n  KVORUM_BOOTSTRAP: "%s"\n' "$(<"$dir/bootstrap")"
}

make_certificates() {
    local n service="kv,kv.$namespace,kv.$namespace.svc,kv.$namespace.svc.cluster.local" pod hosts user
    [[ -e "$dir/ca.crt" ]] || "$kvorum" cert init --dir "$dir" >/dev/null
    for n in 1 2 3; do
        pod="kv-$n.kv-nodes"
        hosts="$pod,$pod.$namespace,$pod.$namespace.svc,$pod.$namespace.svc.cluster.local,$service,localhost"
        "$kvorum" cert issue --dir "$dir" --node "node-$n" --host "$(IFS=,; echo "$hosts${*:+,$*}")" >/dev/null
        certificate "kv-node-$n" "node-$n"
    done
    hosts="kv-gateway,kv-gateway.$namespace,kv-gateway.$namespace.svc,kv-gateway.$namespace.svc.cluster.local,localhost"
    "$kvorum" cert issue --dir "$dir" --node gateway --host "$(IFS=,; echo "$hosts${*:+,$*}")" >/dev/null
    certificate kv-gateway gateway
    for user in admin metrics; do
        "$kvorum" cert issue --dir "$dir" --user "$user" >/dev/null
        certificate "kv-$user" "user-$user"
    done
}

make_bootstrap_permission
make_secrets
if [[ "$certificates" == own ]]; then make_certificates "$@"; fi
