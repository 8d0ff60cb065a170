#!/usr/bin/env bash
# Lints shell, Python, JavaScript and TypeScript files, except those in .ci/unlinted.txt, which
# predate this check. The Python client has its own rules; tsc runs in the builds that use it.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

files() {
    git ls-files -- "$@" | grep --invert-match --line-regexp --fixed-strings --file .ci/unlinted.txt
}

venv="$(mktemp -d)"
trap 'rm -rf "$venv"' EXIT
python3 -m venv "$venv"
"$venv/bin/pip" install --quiet --disable-pip-version-check --requirement .ci/lint-requirements.txt

files '*.sh' | xargs shellcheck
files '*.js' '*.[cm]js' '*.ts' '*.tsx' | xargs npx --yes oxlint@1.99.0 --deny-warnings
files '*.py' ':!clients/python' | xargs "$venv/bin/ruff" check --no-cache
files '*.py' ':!clients/python' ':!*/test_*.py' |
    xargs "$venv/bin/mypy" --strict --cache-dir "$venv/cache"
