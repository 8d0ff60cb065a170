#!/usr/bin/env bash
# Proves the packages of a release: `just package-e2e`.
#
# Needs root, debootstrap and systemd-container, and downloads a small Debian to install the
# package in: nothing is installed on this machine. KVORUM_BIN names a program to pack.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

if [[ "$(id -u)" != 0 ]]; then
    echo "a Debian of its own needs root" >&2
    exit 1
fi
scratch="$(mktemp -d)"
trap 'rm -rf "$scratch"' EXIT

# step TEXT: what is proven from here on.
step() {
    printf '%4d s  %s\n' "$SECONDS" "$1"
}

step "equal programs make equal files"
scripts/dist.sh >/dev/null
cp dist/SHA256SUMS "$scratch/before"
scripts/dist.sh >/dev/null
diff "$scratch/before" dist/SHA256SUMS

if command -v lintian >/dev/null; then
    step "Debian's own checks find nothing"
    lintian --allow-root --fail-on error,warning dist/*.deb
fi

# It is newer than the one that releases are built on, and has a name service module.
step "a Debian is made"
system="$scratch/system"
debootstrap --variant=minbase --include=systemd,systemd-sysv,libnss-myhostname trixie "$system" >"$scratch/log" ||
    { tail "$scratch/log" >&2 && exit 1; }
cp dist/kvorum_*_"$(dpkg --print-architecture)".deb "$system/kvorum.deb"
cp deploy/package/inside.sh "$system/"
cat >"$system/etc/systemd/system/e2e.service" <<'UNIT'
[Unit]
After=multi-user.target
SuccessAction=exit
FailureAction=exit
[Service]
Type=oneshot
ExecStart=/inside.sh
StandardOutput=file:/log
StandardError=inherit
UNIT
mkdir -p "$system/etc/systemd/system/default.target.wants"
ln -s ../e2e.service "$system/etc/systemd/system/default.target.wants/"

step "the package is installed, used, upgraded and removed there"
systemd-nspawn --quiet --register=no --keep-unit --private-network --directory "$system" --boot \
    </dev/null >"$scratch/boot" 2>&1 || true
cat "$system/log"
grep --quiet --line-regexp passed "$system/log" || { tail -n 40 "$scratch/boot" >&2 && exit 1; }
step "passed"
