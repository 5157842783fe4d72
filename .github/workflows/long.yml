# Runs the stalest long steps every night.
name: Long steps

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

concurrency:
  group: long

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  CARGO_INCREMENTAL: "0"
  # The version with which the checks run.
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  rotation:
    runs-on: ubuntu-24.04
    # The last step may take longer than expected.
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          fetch-depth: 0 # The steps read the last release, and those of the record.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/interop/go_client/go.mod
          cache: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --no-self-update --profile minimal --component clippy
      - uses: Swatinem/rust-cache@v2
        with:
          cache-on-failure: true
          cache-directories: ~/.cache/callboard-tests
      # This job cannot commit, so the cache carries its record to the next night. A commit that changes the record
      # replaces that copy.
      - uses: actions/cache/restore@v4
        id: record
        with:
          path: tests/long-passes.txt
          key: long-passes-${{ hashFiles('tests/long-passes.txt') }}-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: long-passes-${{ hashFiles('tests/long-passes.txt') }}-
      - name: Run the steps as root, to install packages and create network namespaces
        run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" cargo verify long --for 4h
      - name: Let the cache read what root has built
        if: always()
        run: sudo chown --recursive "$USER" target ~/.cargo ~/.cache
      - uses: actions/cache/save@v4
        if: always()
        with:
          path: tests/long-passes.txt
          key: ${{ steps.record.outputs.cache-primary-key }}
      - uses: actions/upload-artifact@v5
        if: always()
        with:
          name: long-passes
          path: tests/long-passes.txt
