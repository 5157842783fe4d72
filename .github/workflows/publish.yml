# Makes the files of a tagged version, and attaches them to the draft of a release if all checks pass.
name: Publish

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/checks.yml

  artifacts:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    env:
      # The version with which the checks run.
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --no-self-update --profile minimal --component llvm-tools --target aarch64-unknown-linux-gnu
      - name: Install the cross compiler, the emulator, and the programs that train the sidecar
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user nginx-light wrk nghttp2-client
      - run: SOURCE_DATE_EPOCH=$(git log -1 --format=%ct) cargo artifacts --guided --tag "$GITHUB_REF_NAME"
      - name: Start the arm64 binaries
        run: |
          qemu-aarch64 target/aarch64-unknown-linux-gnu/release/callboard --version
          qemu-aarch64 target/aarch64-unknown-linux-gnu/release/callboard-sidecar --version
      - uses: actions/upload-artifact@v5
        with:
          name: artifacts
          path: target/artifacts
          if-no-files-found: error

  # The only job that may write. It runs no code of the repository or of its dependencies.
  draft:
    needs: [checks, artifacts]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v6
        with:
          name: artifacts
      - run: sha256sum --check SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes ./*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
