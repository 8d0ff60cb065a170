#!/usr/bin/env bash
# Tests the operator against a real Kubernetes control plane: `just operator-e2e [SCENARIO...]`.
#
# Needs root, iproute2, openssl, Python and micromamba, which installs Kubernetes below target/.
#
#   KVORUM_BIN, KVORUM_OPERATOR_BIN   the binaries; release builds by default
#   KVORUM_OLD_BIN                    the server to upgrade from; KVORUM_BIN by default
#   KUBERNETES_TOOLS                  a conda prefix that has the tools already
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."

if [[ "$(id -u)" != 0 ]]; then
    echo "network namespaces need root" >&2
    exit 1
fi
target="${CARGO_TARGET_DIR:-target}"
tools="$(realpath --canonicalize-missing "${KUBERNETES_TOOLS:-$target/kubernetes}")"
if [[ ! -x "$tools/bin/kube-apiserver" ]]; then
    micromamba create --yes --quiet --prefix "$tools" --channel conda-forge \
        kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm=4 etcd=3
fi
[[ -n "${KVORUM_BIN:-}" ]] || cargo build --release --package kvorum
[[ -n "${KVORUM_OPERATOR_BIN:-}" ]] ||
    cargo build --release --package kvorum-operator --features kubernetes
export KVORUM_BIN="${KVORUM_BIN:-$target/release/kvorum}"
export KVORUM_OPERATOR_BIN="${KVORUM_OPERATOR_BIN:-$target/release/kvorum-operator}"
export PYTHONDONTWRITEBYTECODE=1

scratch="$(mktemp -d)"
trap 'rm -rf "$scratch"/{etcd,pods,volumes,cache}; echo "the logs are in $scratch/logs" >&2' EXIT
# No process, mount or address outlives these namespaces.
PATH="$PATH:$tools/bin" KUBERNETES_BIN="$tools/bin" \
    unshare --net --mount --pid --fork --kill-child --mount-proc \
    "${PYTHON:-python3}" k8s/tests/operator/test_operator.py "$scratch" "$@"
trap 'rm -rf "$scratch"' EXIT
