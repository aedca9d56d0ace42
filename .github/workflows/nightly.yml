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

  # The engines of the makers' repositories, and those of Debian on Arm.
  builds:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: postgresql, engines: postgres@18, repositories: '{"name": "debian"}, {"name": "postgresql"}' }
          - { name: mysql, engines: mysql@8.4, repositories: '{"name": "mysql"}' }
          - { name: redis, engines: redis@8.2, repositories: '{"name": "redis"}' }
          - name: timescale
            engines: timescaledb@17
            key: https://packagecloud.io/timescale/timescaledb/gpgkey
            repositories: '{"name": "postgresql"}, {"name": "timescale", "keys": ["maker.asc"], "accept_license": true}'
          - name: clickhouse
            engines: clickhouse@26.8
            key: https://packages.clickhouse.com/rpm/lts/repodata/repomd.xml.key
            repositories: '{"name": "clickhouse", "keys": ["maker.asc"]}'
          - { name: arm64, engines: postgres timescaledb mariadb valkey redis etcd, runner: ubuntu-24.04-arm }
    name: builds (${{ matrix.name }})
    runs-on: ${{ matrix.runner || 'ubuntu-24.04' }}
    timeout-minutes: 150
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --shm-size 1g
    env:
      CARGO_INCREMENTAL: "0"
      CARGO_PROFILE_DEV_DEBUG: "false"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install -y --no-install-recommends procps tzdata
      - run: make web && cargo build --locked -p mainstay
      - if: matrix.key
        run: curl --fail --silent --show-error --location --max-time 60 --output /tmp/maker.asc "$KEY"
        env:
          KEY: ${{ matrix.key }}
      - run: |
          echo "{\"repositories\": [$REPOSITORIES]}" >/tmp/repositories.json
          read -ra engines <<<"$ENGINES"
          MAINSTAY_ENGINE_REPOSITORIES=/tmp/repositories.json scripts/try_builds.sh "${engines[@]}"
        shell: bash
        env:
          ENGINES: ${{ matrix.engines }}
          REPOSITORIES: ${{ matrix.repositories }}
      - if: matrix.name == 'arm64'
        run: |
          rustup component add clippy rustfmt
          scripts/test.sh checksums/ mainstay/e2e::basics::main_job
          make package MAINSTAY_BINARY=target/debug/mainstay
