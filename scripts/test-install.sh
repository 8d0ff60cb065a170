#!/usr/bin/env bash
# Installs the committed HEAD outside the checkout, as a user would, and runs it against a real node.
#
#   scripts/test-install.sh [server] [node] [python] [rust]      default: the three clients
#
# Each client is installed from a git URL, from its directory and from a built package.
# `server` runs `cargo install --git`, a full release build. Without it the node is KVORUM_BIN, which
# defaults to target/release/kvorum.
set -euo pipefail
checkout="$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)"
mkdir -p "${CARGO_TARGET_DIR:=$checkout/target}"
CARGO_TARGET_DIR="$(realpath "$CARGO_TARGET_DIR")"
export CARGO_TARGET_DIR
export PIP_DISABLE_PIP_VERSION_CHECK=1 npm_config_audit=false npm_config_fund=false
export npm_config_prefer_offline=true
cargo="${CARGO:-cargo}"

(($#)) || set -- node python rust
for part; do
    [[ "$part" =~ ^(server|node|python|rust)$ ]] || {
        echo "usage: $0 [server] [node] [python] [rust]" >&2
        exit 2
    }
done

scratch="$(realpath "$(mktemp -d)")"
clone="$scratch/clone"
url="file://$clone"
dev_pid=""

clean_up() {
    if [[ -n "$dev_pid" ]] && kill "$dev_pid" 2>/dev/null; then
        wait "$dev_pid" || true
    fi
    rm -rf "$scratch"
}
trap clean_up EXIT

# Starts one node on free ports and sets KVORUM_ENDPOINT.
start_node() {
    touch dev.log
    "$binary" dev --nodes 1 --ephemeral --base-port-offset 4000 --auto-ports --output json \
        >dev.log 2>&1 </dev/null &
    dev_pid=$!
    local deadline=$((SECONDS + 60))
    until grep -q '"event":"ready"' dev.log; do
        if ((SECONDS > deadline)) || ! kill -0 "$dev_pid"; then
            cat dev.log >&2
            return 1
        fi
        sleep 0.1
    done
    KVORUM_ENDPOINT="$(sed -n '/"event":"ready"/s/.*"grpc":"\([^"]*\)".*/\1/p' dev.log)"
    export KVORUM_ENDPOINT
}

# new_project NAME: enters a new, empty directory.
new_project() {
    echo "--- $1"
    mkdir "$scratch/$1"
    cd "$scratch/$1"
}

# expect TEXT COMMAND...: the command succeeds and its output contains the text.
expect() {
    local output
    output="$("${@:2}")"
    [[ "$output" == *"$1"* ]] || {
        echo "expected '$1' from ${*:2}, got: $output" >&2
        return 1
    }
}

test_server() {
    new_project server-git
    expect ok "$binary" set installed yes
    expect yes "$binary" get installed
}

# use_node NAME NPM_ARGUMENT...
use_node() {
    new_project "$1"
    # No install may depend on what an earlier one has built.
    git -C "$clone" clean -qfdx
    echo '{}' >package.json
    npm install --loglevel error "${@:2}"
    cp "$clone"/clients/node/examples/{first.mjs,a3store.cjs} .
    expect hello node first.mjs
    expect "GET Ada" env KVORUM_ENDPOINT="$KVORUM_ENDPOINT,$KVORUM_ENDPOINT" node a3store.cjs
}

test_node() {
    (cd "$clone/clients/node" && npm pack --loglevel error --pack-destination "$scratch")
    use_node node-package --ignore-scripts "$scratch"/kvorum-*.tgz
    use_node node-git "git+$url"
    use_node node-directory "$clone/clients/node"
    use_node node-directory-copy --install-links "$clone/clients/node"
}

# use_python NAME REQUIREMENT
use_python() {
    new_project "$1"
    "$python" -m pip install --quiet "$2"
    cp "$clone/clients/python/examples/transfer.py" .
    expect "moved [2, 10]" "$python" -I transfer.py "$KVORUM_ENDPOINT"
    "$python" -m pip uninstall --quiet --yes kvorum
}

test_python() {
    python3 -m venv "$scratch/venv"
    python="$scratch/venv/bin/python"
    use_python python-git "git+$url#subdirectory=clients/python"
    use_python python-directory "$clone/clients/python"
    # `build` makes the wheel from the sdist, so this covers both.
    "$python" -m pip install --quiet build
    "$python" -m build --outdir "$scratch" "$clone/clients/python" >/dev/null
    use_python python-package "$scratch"/kvorum-*.whl
}

# use_rust NAME DEPENDENCY [PATCHES]
use_rust() {
    new_project "$1"
    mkdir src
    cp "$clone/examples/seats.rs" src/main.rs
    # The same versions each time, so that dependencies are compiled once.
    cp "$clone/Cargo.lock" .
    cat >Cargo.toml <<TOML
[package]
name = "$1"
edition = "2024"

[dependencies]
kvorum-client = $2
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }

[profile.dev]
debug = false

[patch.crates-io]
${3:-}
TOML
    expect "Ann has the seat" "$cargo" run --quiet -- "$KVORUM_ENDPOINT"
}

test_rust() {
    use_rust rust-git "{ git = \"$url\" }"
    use_rust rust-directory "{ path = \"$clone/crates/client\" }"
    # The crates are in no registry, so patches point to the unpacked packages.
    local crate patches=""
    for crate in kvorum-{core,proto,tls,client}; do
        "$cargo" package --quiet --manifest-path "$clone/Cargo.toml" --package "$crate" \
            --no-verify --exclude-lockfile --target-dir "$scratch/crates"
        mkdir "$scratch/$crate"
        tar -xzf "$scratch/crates/package/$crate"-*.crate -C "$scratch/$crate" --strip-components 1
        patches+="$crate = { path = \"$scratch/$crate\" }"$'\n'
    done
    use_rust rust-package '"*"' "$patches"
}

# A new repository, because the checkout may be shallow or have a detached HEAD.
git init --quiet --initial-branch main "$clone"
git -C "$checkout" -c safe.directory="$checkout" archive HEAD | tar -xf - -C "$clone"
git -C "$clone" add --all --force
git -C "$clone" -c user.name=test -c user.email=test@example.org commit --quiet --no-gpg-sign -m HEAD

if [[ " $* " == *" server "* ]]; then
    # A build that looks for protoc fails on this one. In a shared target directory, cargo would take
    # an earlier build for this commit's and compile nothing.
    (cd "$scratch" && PROTOC=/nonexistent "$cargo" install --locked --git "$url" --root . \
        --target-dir target kvorum)
    binary="$scratch/bin/kvorum"
else
    binary="$(realpath "${KVORUM_BIN:-$CARGO_TARGET_DIR/release/kvorum}")"
fi
cd "$scratch"
start_node
for part; do
    "test_$part"
done
echo "installed and used: $*"
