#!/usr/bin/env bash
# Runs the examples and every command that the documents show against a real cluster, and compares what they print.
# Needs curl, redis-cli, Node.js and Python. KVORUM_BIN names the program, else it is the one of target/release.
# KVORUM_E2E_PYTHON may name a Python that has redis and grpcio.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
CARGO_TARGET_DIR="$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")"
KVORUM_BIN="$(realpath "${KVORUM_BIN:-$CARGO_TARGET_DIR/release/kvorum}")"
export CARGO_TARGET_DIR KVORUM_BIN

scratch="$(mktemp -d)"
trap 'rm -rf "$scratch"' EXIT

(cd clients/node && npm ci --silent --no-fund --no-audit && npm run --silent build) &
node_client=$!

python="${KVORUM_E2E_PYTHON:-}"
if [[ ! -x "$python" ]]; then
    python="$scratch/venv/bin/python"
    python3 -m venv "$scratch/venv"
    "$python" -m pip install --quiet --disable-pip-version-check --requirement tests/e2e/clients/requirements.txt
fi
# The client for Python needs no more than that, and is taken from where it is.
PATH="$(dirname "$python"):$PATH"
export PATH PYTHONPATH="$PWD/clients/python/src"

# As a part of the workspace it needs nothing that its tests have not built.
"${CARGO:-cargo}" build --profile test --quiet --workspace --example seats
wait "$node_client"

# The monitoring page comes first: it expects a healthy cluster.
"$python" examples/pages.py docs/operating/monitoring.md README.md docs/getting-started/quick-start.md \
    docs/getting-started/consistency.md docs/using/{grpc,redis,rest,watch,migration,keyspaces,pubsub}.md \
    docs/reference/protocols.md examples/README.md \
    -- docs/getting-started/secure-node.md
