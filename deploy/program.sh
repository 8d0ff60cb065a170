#!/usr/bin/env bash
# Builds the program that images and packages hold: static, and without symbols.
#
#   deploy/program.sh x86_64|aarch64 FILE
#
# KVORUM_BIN names a program that there is already.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

machine="${1:?which processor? for instance: deploy/program.sh x86_64 kvorum}"
file="${2:?where to?}"
target="$machine-unknown-linux-gnu"

# For another processor than this one cargo needs its standard library (`rustup target add`), and a
# C compiler with its tools (Debian's gcc-aarch64-linux-gnu).
tools=""
if [[ "$machine" != "$(uname -m)" ]]; then
    tools="$machine-linux-gnu-"
    name="${target//-/_}"
    export "CC_$name=${tools}gcc" "CARGO_TARGET_${name^^}_LINKER=${tools}gcc"
fi

program="${KVORUM_BIN:-}"
if [[ -z "$program" ]]; then
    flags=(-C "link-arg=$PWD/deploy/resolver.c")
    # Packed relocations save over a megabyte, but glibc applies them only from 2.36 on.
    if printf '%s\n' 'glibc 2.36' "$(getconf GNU_LIBC_VERSION)" | sort --version-sort --check=quiet; then
        flags+=(-C 'link-arg=-Wl,-z,pack-relative-relocs')
    fi
    RUSTFLAGS='-C target-feature=+crt-static' \
        cargo rustc --profile dist --locked --package kvorum --bin kvorum --target "$target" -- "${flags[@]}"
    program="${CARGO_TARGET_DIR:-target}/$target/dist/kvorum"
fi
"${tools}objcopy" --strip-all "$program" "$file"
chmod 755 "$file"
