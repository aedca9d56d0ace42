name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  workflow_dispatch:
  # Advisories appear without a commit, so the audit also runs weekly.
  schedule:
    - cron: "17 5 * * 1"

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:1.95-bookworm
      # The tests make namespaces and mounts, and engines that outlive their parent need an init to reap them.
      options: --privileged --init --shm-size 1g
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: apt-get update && apt-get install -y --no-install-recommends procps
      - run: .ci/run
      # An artifact cannot hold every character that a test's name has.
      - if: failure()
        run: tar --ignore-failed-read -czf test-logs.tar.gz target/tests
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-logs
          path: test-logs.tar.gz

  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - run: cargo install --locked cargo-deny@0.19.0
      - run: cargo deny --locked check
      - if: ${{ !cancelled() }}
        run: npm --prefix web audit --omit=dev

  audit-go:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    # The audit includes the standard library, so it needs the newest patch of Go.
    container: golang:1.26-bookworm
    defaults:
      run:
        working-directory: terraform
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: go generate ./...
      - run: go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./...

  package:
    if: github.event_name == 'push' || github.event_name == 'workflow_dispatch'
    needs: [test, audit, audit-go]
    strategy:
      fail-fast: false
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    name: package (${{ matrix.architecture }})
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    # A program that is built on a newer system needs a newer C library.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make package
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.architecture }}
          path: dist
          if-no-files-found: error

  # Only this job can write and sign, so it runs no code of dependencies.
  release:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: package
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          pattern: packages-*
          path: artifacts
      - run: scripts/collect_release.sh "$GITHUB_REF_NAME" artifacts release
      - uses: actions/attest-build-provenance@v3
        with:
          subject-path: release/*
      - name: Publish the release
        run: |
          source="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME"
          gh release create "$GITHUB_REF_NAME" release/* --verify-tag --title "Mainstay ${GITHUB_REF_NAME#v}" \
            --notes "See the [changelog]($source/CHANGELOG.md), and how to [check and install a package]($source/docs/run/running-as-a-service.md). The packages for arm64 are experimental."
        env:
          GH_TOKEN: ${{ github.token }}
