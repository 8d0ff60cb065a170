#!/usr/bin/env bash
# Runs a fuzz target, several ("one other"), or all of them, each for some time, and prints a row of
# results for each. JOBS targets run at once, of which each takes a core and up to 2 GiB.
#   fuzz/run.sh [TARGETS] [SECONDS] [JOBS]
# Inputs that reach new code are kept in target/found, and those that fail in target/failed.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

chosen="${1:-all}"
seconds="${2:-600}"
jobs="${3:-1}"
build="$(realpath --canonicalize-missing "${FUZZ_TARGET_DIR:-target}")"
# A stable compiler has the sanitizers as well, but wants to be asked like this.
export RUSTC_BOOTSTRAP=1
unset CARGO_TARGET_DIR

targets() {
    sed -n '/^\[\[bin\]\]/,/^name/s/^name = "\(.*\)"/\1/p' Cargo.toml
}

# features TARGET: those it needs, which decide how much is built. For several all is built once.
features() {
    if [[ "$list" != "$1" ]]; then
        echo --features=server
        return
    fi
    awk -v name="\"$1\"" '/^name = /{here = $3 == name} here && /^required-features/{print "--features=server"}' \
        Cargo.toml
}

# run TARGET: fuzzes it and prints its row.
run() {
    local target="$1" log="$build/$1.log" found="$build/found/$1" failed="$build/failed/$1"
    mkdir -p "$found" "$failed"
    local failures=0
    # shellcheck disable=SC2046
    cargo fuzz run --fuzz-dir . --target-dir "$build" $(features "$target") "$target" "$found" "corpus/$target" \
        -- -max_total_time="$seconds" -timeout=10 -rss_limit_mb=2048 -print_final_stats=1 \
        -print_funcs=0 -detect_leaks=0 \
        -artifact_prefix="$failed/" >"$log" 2>&1 || failures=1
    awk -v target="$target" -v what="$(sed -n '1s/^\/\/! //p' "targets/$target.rs")" \
        -v crashes="$failures" -v day="$(date -u +%F)" '
        /INITED +cov:/ { first = $4 }
        / cov: / { for (i = 1; i < NF; i++) if ($i == "cov:") last = $(i + 1) }
        /^Done [0-9]+ runs in/ { took = $5 }
        /^stat::number_of_executed_units:/ { runs = $2 }
        END {
            if (runs == "") exit 1
            if (took == "") took = "stopped"
            printf "| `%s` | %s | %s | %s | %d (%d new) | %d | %s |\n",
                target, what, runs, took, last, last - first, crashes, day
        }' "$log" || { tail -n 30 "$log" >&2; return 1; }
}

# report TARGET: fuzzes it, and prints its row. False if an input has failed.
report() {
    local row
    echo "$1: $seconds s" >&2
    row="$(run "$1")" || return 1
    echo "$row"
    [[ "$row" == *"| 0 | "????"-"??"-"??" |" ]]
}

mkdir -p "$build"
# What runs in the background ignores Ctrl-C.
trap 'trap - TERM; kill 0' INT
[[ "$chosen" != all ]] && list="$chosen" || list="$(targets)"
echo "| target | input | executions | seconds | coverage | failures | day |"
status=0 running=0
for target in $list; do
    if ((running >= jobs)); then
        wait -n || status=1
        running=$((running - 1))
    fi
    report "$target" &
    running=$((running + 1))
done
while ((running > 0)); do
    wait -n || status=1
    running=$((running - 1))
done
exit "$status"
