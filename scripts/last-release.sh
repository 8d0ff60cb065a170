#!/usr/bin/env bash
# Prints the path of the last release's binary: KVORUM_OLD_BIN, or one that is built from git, once.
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
realpath "$KVORUM_OLD_BIN"
