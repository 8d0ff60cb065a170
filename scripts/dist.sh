#!/usr/bin/env bash
# Builds what a release consists of, into dist/.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

help() {
    cat <<HELP
scripts/dist.sh [COMMAND]

  build   for this machine's processor, and for the other one of amd64 and arm64 if the tools are
          there: an archive, a Debian package, and the list of what is in the program (CycloneDX);
          and the checksums of them all
  sums    make the checksums again, of what is in dist/
  version print the version
  notes   print what CHANGELOG.md says of it

KVORUM_BIN names a program to take instead of building one. Equal programs make equal files: their
times are SOURCE_DATE_EPOCH, or that of the commit.
HELP
}

declare -A machines=([amd64]=x86_64 [arm64]=aarch64)

version() {
    local id
    id="$(cargo pkgid --package kvorum)"
    echo "${id##*[#@]}"
}

# why_not ARCHITECTURE: what is missing to build for another processor; nothing if nothing is.
why_not() {
    local machine="${machines[$1]}"
    if [[ -n "${KVORUM_BIN:-}" ]]; then
        echo "KVORUM_BIN is for this machine"
    elif ! rustup target list --installed 2>/dev/null | grep -qx "$machine-unknown-linux-gnu"; then
        echo "rustup has no target $machine-unknown-linux-gnu"
    elif ! command -v "$machine-linux-gnu-gcc" >/dev/null; then
        echo "there is no $machine-linux-gnu-gcc"
    fi
}

# write_pages PROGRAM FOLDER: manual pages and completions, which are the same for every processor.
write_pages() {
    mkdir -p "$2/completions"
    "$1" man "$2/man/man1" >/dev/null
    "$1" completions bash >"$2/completions/kvorum.bash"
    "$1" completions zsh >"$2/completions/_kvorum"
    "$1" completions fish >"$2/completions/kvorum.fish"
}

# pack ARCHITECTURE: all that there is for one processor.
pack() {
    local name="kvorum-$version-linux-$1" machine="${machines[$1]}"
    local folder="$scratch/$name"
    mkdir "$folder"
    deploy/program.sh "$machine" "$folder/kvorum"
    if [[ ! -d "$scratch/pages" ]]; then
        write_pages "$folder/kvorum" "$scratch/pages"
    fi
    cp -r "$scratch/pages/." README.md CHANGELOG.md LICENSE-MIT LICENSE-APACHE \
        docs/reference/kvorum.example.toml deploy/package/kvorum.{service,sysusers} "$folder"
    scripts/inventory.py "$machine-unknown-linux-gnu" "$folder"
    mv "$folder/kvorum.cdx.json" "dist/$name.cdx.json"
    tar --create --directory "$scratch" --sort name --format gnu --mtime "@$SOURCE_DATE_EPOCH" \
        --owner 0 --group 0 --numeric-owner --mode u=rwX,go=rX "$name" |
        gzip --best --no-name >"dist/$name.tar.gz"
    deploy/package/deb.sh "$folder" "$version" "$1" "dist/kvorum_$version-1_$1.deb"
}

build() {
    version="$(version)"
    # In a container the repository may belong to somebody else.
    SOURCE_DATE_EPOCH="${SOURCE_DATE_EPOCH:-$(git -c safe.directory="$PWD" log -1 --format=%ct)}"
    export SOURCE_DATE_EPOCH
    scratch="$(mktemp -d)"
    trap 'rm -rf "$scratch"' EXIT
    rm -rf dist
    mkdir dist
    local own=amd64 other=arm64 reason
    [[ "$(uname -m)" == x86_64 ]] || own=arm64 other=amd64
    # That of this machine first: its program writes the pages.
    pack "$own"
    reason="$(why_not "$other")"
    if [[ -z "$reason" ]]; then
        pack "$other"
    else
        echo "skipped $other: $reason"
    fi
    sums
    ls -l dist
}

sums() {
    (cd dist && sha256sum kvorum* >SHA256SUMS)
}

# What stands between the heading of this version and the next one.
notes() {
    awk -v heading="## [$(version)]" '
        /^## / { inside = index($0, heading) == 1; next }
        inside && (found || NF) { print; found = 1 }
        END { if (!found) exit 1 }
    ' CHANGELOG.md || {
        echo "CHANGELOG.md says nothing of version $(version)" >&2
        exit 1
    }
}

case "${1:-build}" in
    build) build ;;
    sums) sums ;;
    notes) notes ;;
    version) version ;;
    help | -h | --help) help ;;
    *) help >&2 && exit 2 ;;
esac
