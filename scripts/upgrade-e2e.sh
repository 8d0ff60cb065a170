#!/usr/bin/env bash
# Upgrades three real nodes from the last release to this checkout: `just upgrade-e2e`.
#
#   KVORUM_OLD_BIN    the binary of the last release; by default it is built from git, once
#   KVORUM_BIN        the binary to upgrade to; by default the test build of this checkout
#
# Arguments go to the test binary.
set -euo pipefail
release=b999370c
checkout="$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)"

if [[ -z "${KVORUM_OLD_BIN:-}" ]]; then
    directory="$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-$checkout/target}/release-$release")"
    KVORUM_OLD_BIN="$directory/kvorum"
    if [[ ! -x "$KVORUM_OLD_BIN" ]]; then
        # Outside the checkout, whose workspace and cargo settings must not apply.
        source="$(mktemp -d)"
        trap 'rm -rf "$source"' EXIT
        git -C "$checkout" archive "$release" | tar -xf - -C "$source"
        (cd "$source" && CARGO_TARGET_DIR="$source/target" CARGO_PROFILE_DEV_DEBUG=false \
            SOURCE_COMMIT="$release" cargo build --locked --package kvorum)
        install -D "$source/target/debug/kvorum" "$KVORUM_OLD_BIN"
    fi
fi
KVORUM_OLD_BIN="$(realpath "$KVORUM_OLD_BIN")"
export KVORUM_OLD_BIN

cd "$checkout"
# The whole workspace, so that the features are those of `cargo test` and nothing is built again.
cargo test --workspace --locked --test upgrade -- --test-threads 1 "$@"
