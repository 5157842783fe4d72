# The checks of .ci/run in parallel jobs, and those that need another system.
name: Checks

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

concurrency:
  group: checks-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  # The cache keeps the built dependencies. It has nothing that incremental compilation could reuse.
  CARGO_INCREMENTAL: "0"
  # A fixed version, because a new Rust brings new lints.
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  lints:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --no-self-update --profile minimal --component clippy,rustfmt
      - uses: Swatinem/rust-cache@v2
        with:
          cache-on-failure: true
          cache-directories: ~/.cache/callboard-tests
      - run: cargo verify fmt workflows deny book clippy
      - run: cargo verify long doc package

  systems:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --no-self-update --profile minimal
      - uses: Swatinem/rust-cache@v2
        with:
          cache-on-failure: true
          cache-directories: ~/.cache/callboard-tests
      - run: cargo verify long systems

  tests:
    strategy:
      fail-fast: false
      matrix:
        system: [ubuntu-24.04, macos-15]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          fetch-depth: 0 # Tests read the released commits.
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --no-self-update --profile minimal
      - uses: Swatinem/rust-cache@v2
        with:
          cache-on-failure: true
      - run: cargo test --locked --no-fail-fast
      - name: Run the suites, as far as they need neither Linux nor other software
        if: ${{ !cancelled() && runner.os == 'macOS' }}
        run: cargo test --locked --no-fail-fast --test '*'

  suites:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          fetch-depth: 0 # Tests read the released commits.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/interop/go_client/go.mod
          cache: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --no-self-update --profile minimal
      - uses: Swatinem/rust-cache@v2
        with:
          cache-on-failure: true
          cache-directories: ~/.cache/callboard-tests
      - name: Run the suites as root, to install packages and create network namespaces
        run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" cargo verify install at-agent suites
      - name: Let the cache read what root has built
        if: always()
        run: sudo chown --recursive "$USER" target ~/.cargo ~/.cache

  # The tests of the SDK use the harness, which needs Unix.
  windows:
    runs-on: windows-2025
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --no-self-update --profile minimal
      - uses: Swatinem/rust-cache@v2
        with:
          cache-on-failure: true
      - run: cargo build --locked --package callboard --all-features
