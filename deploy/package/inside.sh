#!/bin/bash
# What e2e.sh runs in a Debian of its own: the package, as people use it.
set -euo pipefail

fail() {
    echo "FAILED: $*"
    journalctl --no-pager --lines 20 --unit kvorum
    exit 1
}

# until_true COMMAND...: polls for half a minute until a command succeeds.
until_true() {
    local end=$((SECONDS + 30))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || fail "never succeeded: $*"
        sleep 0.1
    done
}

serves() {
    kvorum healthcheck --config /etc/kvorum/kvorum.toml
}

echo "installing starts nothing"
dpkg --install /kvorum.deb >/dev/null
if systemctl --quiet is-active kvorum; then fail "it runs"; fi

echo "an unknown host is an error, whichever name service modules the system has"
status=0
kvorum status --endpoint db1.test:50051 >/dev/null 2>&1 || status=$?
((status == 3)) || fail "a lookup ended with status $status"

echo "the service takes requests, as a user of its own"
systemctl enable --now kvorum 2>/dev/null
until_true serves
kvorum put greeting hello >/dev/null
[[ "$(kvorum get greeting)" == hello ]] || fail "the value is not there"
process="$(systemctl show --property MainPID --value kvorum)"
[[ "$(stat --format %U "/proc/$process")" == kvorum ]] || fail "it runs as somebody else"
[[ "$(stat --format '%U %a' /var/lib/kvorum)" == "kvorum 700" ]] || fail "others can read the data"

echo "it comes back after a crash, with its data"
kill -KILL "$process"
until_true serves
[[ "$(kvorum get greeting)" == hello ]] || fail "the value is lost"

echo "an upgrade leaves it alone, and the settings"
process="$(systemctl show --property MainPID --value kvorum)"
echo '# mine' >>/etc/kvorum/kvorum.toml
dpkg --install /kvorum.deb >/dev/null
[[ "$(systemctl show --property MainPID --value kvorum)" == "$process" ]] || fail "it was restarted"
grep --quiet '^# mine$' /etc/kvorum/kvorum.toml || fail "the settings were replaced"

echo "it is not started again and again with wrong settings"
echo 'colour = "red"' >>/etc/kvorum/kvorum.toml
systemctl restart kvorum || true
until_true systemctl --quiet is-failed kvorum
[[ "$(systemctl show --property ExecMainStatus --value kvorum)" == 78 ]] || fail "another exit code"

echo "removing it stops it and leaves the data"
sed --in-place '/^colour/d' /etc/kvorum/kvorum.toml
systemctl restart kvorum
until_true serves
dpkg --purge kvorum >/dev/null
if systemctl --quiet is-active kvorum; then fail "it still runs"; fi
[[ ! -e /etc/kvorum && ! -e /usr/bin/kvorum ]] || fail "something is left"
[[ -d /var/lib/kvorum/node1 ]] || [[ -n "$(ls -A /var/lib/kvorum)" ]] || fail "the data is gone"

# The steps of docs/operating/operations.md#systemd.
echo "it runs a secure node that init has set up, with its keys apart from its data"
rm --recursive /var/lib/kvorum
dpkg --install /kvorum.deb >/dev/null
mkdir -p /var/lib/kvorum && cd /etc/kvorum
kvorum init --nodes 1 --hosts localhost --secure yes --yes --data-dir /var/lib/kvorum --force >/dev/null
chown -R kvorum: kvorum-secrets /var/lib/kvorum
systemctl enable --now kvorum 2>/dev/null
until_true serves
export KVORUM_ENDPOINT=127.0.0.1:50051 KVORUM_TLS_CA=kvorum-secrets/ca.crt
[[ "$(kvorum put greeting hello 2>&1)" == *NOAUTH* ]] || fail "it does not ask for credentials"
export KVORUM_TOKEN_FILE=kvorum-secrets/token
kvorum put greeting hello >/dev/null
[[ -z "$(find /var/lib/kvorum -name '*.key')" ]] || fail "a key is beside the data"
kvorum user add ops --role admin --no-password --users-file kvorum-secrets/users.toml >/dev/null
has_ops() { kvorum user list | grep --quiet --word-regexp ops; }
until_true has_ops
echo passed
