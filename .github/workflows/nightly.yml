name: Nightly

on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # The areas come from tests/tiers.toml, so a new one cannot be forgotten here.
  areas:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.read.outputs.names }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: read
        shell: python
        run: |
          import json, os, tomllib

          with open("tests/tiers.toml", "rb") as tiers, open(os.environ["GITHUB_OUTPUT"], "a") as output:
              print("names=" + json.dumps(list(tomllib.load(tiers)["full"])), file=output)

  test-full:
    needs: areas
    strategy:
      fail-fast: false
      matrix:
        area: ${{ fromJSON(needs.areas.outputs.names) }}
        # These run the conformance suite of an experimental engine on its real server.
        include:
          - { area: real-clickhouse, server: clickhouse }
          - { area: real-dragonfly, server: dragonfly }
          - { area: real-keydb, server: keydb }
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: rust:1.95-bookworm
      # The tests make namespaces and mounts, and engines that outlive their parent need an init to reap them.
      options: --privileged --init --shm-size 1g
    # .ci/run gives the reasons for these.
    env:
      CARGO_INCREMENTAL: "0"
      CARGO_PROFILE_DEV_DEBUG: "false"
      AWS_LC_SYS_NO_JITTER_ENTROPY: "1"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - if: matrix.area == 'terraform'
        uses: actions/setup-go@v6
        with:
          go-version-file: terraform/go.mod
          cache: false
      # scripts/fetch.sh needs micromamba, Java and Maven, and does not install them.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: apt-get update && apt-get install -y --no-install-recommends procps openjdk-17-jdk-headless maven
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - if: ${{ !matrix.server }}
        run: make test-full AREA="$AREA"
        env:
          AREA: ${{ matrix.area }}
      # The last command fails if only a stub was found.
      - if: matrix.server
        run: |
          scripts/install_server.sh "$SERVER"
          scripts/test.sh --soak --only experimental "engines/all::conformance::*@$SERVER"
          grep -rq '^SERVER .*: the real server$' target/tests
        env:
          SERVER: ${{ matrix.server }}
      # An artifact cannot hold every character that a test's name has.
      - if: failure()
        run: tar --ignore-failed-read -czf test-logs.tar.gz target/tests
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-logs-${{ matrix.area }}
          path: test-logs.tar.gz
