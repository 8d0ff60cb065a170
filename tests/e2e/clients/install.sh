#!/usr/bin/env bash
# Installs the libraries that the client tests use into DIRECTORY/venv and DIRECTORY/node_modules.
set -euo pipefail
directory="${1:?usage: install.sh DIRECTORY}"

python3 -m venv "$directory/venv"
"$directory/venv/bin/pip" install --quiet --no-compile --requirement "$(dirname "$0")/requirements.txt"
npm install --silent --no-fund --no-audit --prefix "$directory" \
    bullmq@6.9.0 ioredis@5.11.1 rate-limiter-flexible@11.7.1 redis@6.4.0
