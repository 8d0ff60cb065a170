# Everything a change must pass, where .ci/run is at home: Debian with Rust.
name: ci

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
  schedule:
    - cron: "17 3 * * 1"

permissions:
  contents: read

concurrency:
  group: ci-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: rust:1.95.0-bookworm
      # The tests of partitions make networks of their own.
      options: --privileged
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: Swatinem/rust-cache@98c8021b550208e191a6a3145459bfc9fb29c4c0 # v2.8.0
        with:
          # Pull requests read what main has left.
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: .ci/run --all
        env:
          # This is the directory that rust-cache saves.
          CARGO_TARGET_DIR: target
      # The fuzz targets are a workspace of their own, which .ci/run does not build.
      - if: github.event_name == 'schedule'
        run: cargo check --locked --all-features --manifest-path fuzz/Cargo.toml

  # What `just slow` runs: after a merge, before a release and each week.
  slow:
    if: github.event_name != 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: rust:1.95.0-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: Swatinem/rust-cache@98c8021b550208e191a6a3145459bfc9fb29c4c0 # v2.8.0
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: .ci/run slow
        env:
          CARGO_TARGET_DIR: target
          # Each week also: do the checkers of the simulation notice what they are there for?
          SIM_MUTATIONS: ${{ github.event_name == 'schedule' && 'all' || '' }}

  # Apple Silicon. The end-to-end tests and xtask need Linux (/proc, namespaces, cgroups).
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      # The install test builds outside the checkout, where rust-toolchain.toml does not apply.
      - run: rustup default 1.95.0
      - uses: Swatinem/rust-cache@98c8021b550208e191a6a3145459bfc9fb29c4c0 # v2.8.0
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: scripts/test-install.sh server node python rust
      - run: ulimit -n 10240 && cargo test --locked --workspace --exclude kvorum-e2e --exclude xtask
