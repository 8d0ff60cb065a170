# What people do here. `just` without a name lists everything; CONTRIBUTING.md says more.

_:
    @just --list --unsorted

# Start a three-node cluster on this machine.
dev *ARGS:
    cargo run --release -- dev {{ARGS}}

# Everything a change must pass, or some of its steps.
ci *STEPS:
    .ci/run {{STEPS}}

# The slow tier of the tests, or one area of it; .config/nextest.toml lists the areas.
slow AREA="":
    SLOW_AREA={{AREA}} .ci/run slow

# Run every slow suite, or the named ones, and print one line for each (hours; some need root).
nightly *SUITES:
    scripts/nightly.sh {{SUITES}}

# What to run while writing: format, lints, the quick tier of the tests.
check:
    cargo fmt --all
    cargo clippy --workspace --all-targets -- -D warnings
    cargo test --workspace

# Check the repository's own rules (also part of `cargo test`).
tidy *ARGS:
    cargo xtask tidy {{ARGS}}

# Simulate seeds of 60 virtual seconds each.
sim SEEDS="200" *ARGS:
    cargo run --release --package kvorum-sim -- --seeds {{SEEDS}} --seconds 60 {{ARGS}}

# Leave out one rule after the other: the checkers of the simulation have to notice each.
mutations:
    cargo run --release --package kvorum-sim -- --mutations --seeds 1000

# Damage one bit or block of a simulated cluster's disks in each trial.
corruption-sweep TRIALS="1000":
    KVORUM_TRIALS={{TRIALS}} cargo test --package kvorum-sim --test sim corruption:: -- --include-ignored

# Run all tests and tell how much of the product they reach (needs cargo-llvm-cov).
coverage:
    scripts/coverage.sh

# Feed whatever reads bytes of others with anything (needs cargo-fuzz).
fuzz TARGET="all" SECONDS="600" JOBS="1":
    fuzz/run.sh "{{TARGET}}" {{SECONDS}} {{JOBS}}

# Count the instructions, allocations and log bytes of commands (needs valgrind).
costs *ARGS:
    @cargo run --quiet --release --package kvorum-costs -- {{ARGS}}

# Regenerate docs/reference/benchmarks.md (an hour, as root). With arguments it only prints: see `just bench --help`.
bench *ARGS:
    cargo xtask bench {{ARGS}}

# Run redis-server's own test suite against a cluster (needs Debian's apt, and tcl).
redis-suite *ARGS:
    cargo xtask redis-suite {{ARGS}}

# The same with Valkey's suite (also needs valkey-server).
valkey-suite *ARGS:
    cargo xtask valkey-suite {{ARGS}}

# Compare the replies of Valkey, Redis and a cluster to random commands.
redis-differential SEEDS="100" FIRST="1":
    KVORUM_E2E_SEEDS={{SEEDS}} KVORUM_E2E_SEED={{FIRST}} cargo test --release --package kvorum-e2e -- --include-ignored --nocapture differential::

# Kill the leader while Celery, BullMQ and list consumers work (needs python3 and npm).
failover JOBS="10000" KILLS="10":
    tests/e2e/clients/install.sh target/clients
    KVORUM_E2E_PYTHON="$PWD/target/clients/venv/bin/python" KVORUM_E2E_NODE_PATH="$PWD/target/clients/node_modules" \
        KVORUM_E2E_JOBS={{JOBS}} KVORUM_E2E_KILLS={{KILLS}} \
        cargo test --release --package kvorum-e2e -- --include-ignored --nocapture --test-threads 1 job_queues::failovers

# Check k8s/ and infra/ without a Kubernetes and without AWS (needs kubectl, helm, terraform and python3).
deploy-check:
    deploy/check.sh

# Run the pods of k8s/ as processes and try what a cluster would do with them (needs root).
k8s-e2e:
    k8s/tests/run.sh

# Test the operator against a real Kubernetes control plane (needs root and micromamba).
operator-e2e *SCENARIOS:
    k8s/tests/operator/run.sh {{SCENARIOS}}

# Try the image, scripts/docker.sh and docker-compose.yml in a Docker engine of their own (needs root).
docker-e2e:
    deploy/docker/e2e.sh

# Let machines fail in every way while clients write (needs root).
faults:
    KVORUM_FAULTS=all cargo test --release --package kvorum-e2e -- --exact --nocapture faults::matrix::every_fault_loses_nothing

# Run the examples, and the commands that the documents show, on a cluster of their own.
examples:
    examples/run.sh
    tests/docs/run.sh

# Build what a release consists of into dist/ (docs/internals/releasing.md).
dist *ARGS:
    scripts/dist.sh {{ARGS}}

# Install the server with `cargo install --git`, and each client in every way, outside the checkout.
install-e2e:
    scripts/test-install.sh server node python rust

# Upgrade three nodes of the last release under load, one at a time and back (builds that release).
upgrade-e2e *ARGS:
    scripts/upgrade-e2e.sh {{ARGS}}

# Test the admin UI's layout and tools, Firefox, and a cluster with nodes of the last release (builds that release).
ui-slow:
    cargo build --release --locked
    cd ui && npm ci --silent --no-fund --no-audit
    KVORUM_OLD_BIN="$(scripts/last-release.sh)" ui/tests/slow.sh

# Install the Debian package in a Debian of its own, use it and remove it (needs root and debootstrap).
package-e2e:
    deploy/package/e2e.sh

# Licences, duplicate versions, advisories (needs cargo-deny).
deny:
    cargo deny check
