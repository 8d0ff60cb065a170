#!/usr/bin/env bash
# Runs the suites that are too slow for .ci/run, or those named as arguments, and prints one line for
# each. A failure does not stop the others. The output of each is kept in target/nightly/.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# Recipes of the justfile, each with its arguments.
all_suites=(
    slow "sim 1000" mutations corruption-sweep upgrade-e2e ui-slow faults failover redis-suite valkey-suite
    redis-differential fuzz install-e2e package-e2e deploy-check k8s-e2e docker-e2e operator-e2e deny
)
suites=("$@")
(($#)) || suites=("${all_suites[@]}")

logs="${CARGO_TARGET_DIR:-target}/nightly"
mkdir -p "$logs"
status=0
for suite in "${suites[@]}"; do
    read -ra recipe <<<"$suite"
    log="$logs/${recipe[0]}.log"
    began=$SECONDS
    result=ok
    if ! just "${recipe[@]}" >"$log" 2>&1 </dev/null; then
        result=FAILED
        status=1
    fi
    printf '%-20s %-6s %6d s  %s\n' "${recipe[0]}" "$result" "$((SECONDS - began))" "$log"
done
exit "$status"
