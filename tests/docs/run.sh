#!/usr/bin/env bash
# Runs the `sh` blocks of the manual against real nodes. Arguments go to pytest.
# Needs curl, redis-cli and redis-server; two tests are skipped without minio and grpcurl.
# KVORUM_BIN names the binary, by default the one in target/release.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
KVORUM_BIN="$(realpath --canonicalize-existing "${KVORUM_BIN:-${CARGO_TARGET_DIR:-target}/release/kvorum}")"
export KVORUM_BIN PYTHONDONTWRITEBYTECODE=1

venv="$(mktemp -d)"
trap 'rm -rf "$venv"' EXIT
python3 -m venv "$venv"
"$venv/bin/pip" install --quiet --disable-pip-version-check --requirement tests/docs/requirements.txt
# One test sleeps for a minute, as its page says to, so a second worker runs the others meanwhile.
"$venv/bin/pytest" --quiet -p no:cacheprovider --numprocesses 2 --dist worksteal tests/docs "$@"
