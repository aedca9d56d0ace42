#!/usr/bin/env bash
# Installs the real server of an experimental engine from its makers, in a pinned version, for the conformance suite.
# It changes the system, and needs root on Debian 12 for x86-64.
#
# Usage: scripts/install_server.sh clickhouse|dragonfly|keydb
set -euo pipefail

download() { curl --fail --silent --show-error --location --retry 3 --max-time 900 --output "$1" "$2"; }

clickhouse() {
  local version=26.8.34.13
  local name=clickhouse-common-static-$version
  local sum=e5c753b258679daa882747aaec10b351a85bcad1412af7957d4a4616dcf5b45663da219bd37fe0697fde2ae76dbed2ba5b414ce9a5c8044c6d1fa0142e03e4cc
  download server.tgz "https://github.com/ClickHouse/ClickHouse/releases/download/v$version-lts/$name-amd64.tgz"
  sha512sum --check <<<"$sum  server.tgz"
  tar -xzf server.tgz
  install -m755 "$name/usr/bin/clickhouse" /usr/local/bin/clickhouse
}

dragonfly() {
  download server.tgz https://github.com/dragonflydb/dragonfly/releases/download/v1.40.1/dragonfly-x86_64.tar.gz
  tar -xzf server.tgz dragonfly-x86_64
  sha256sum --check <<<"1d2b6654f4488ebc3f6cd5061199158880f6d957534705cd548a909108507b8b  dragonfly-x86_64"
  install -m755 dragonfly-x86_64 /usr/local/bin/dragonfly
}

# These packages are pinned by their version only.
keydb() {
  local package
  for package in keydb-tools keydb-server; do
    download "$package.deb" "https://download.keydb.dev/open-source-dist/pool/bookworm/main/k/keydb/${package}_6.3.4-1+deb12u1_amd64.deb"
  done
  DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends ./keydb-tools.deb ./keydb-server.deb
}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
case ${1:-} in
clickhouse) clickhouse ;;
dragonfly) dragonfly ;;
keydb) keydb ;;
*) echo "usage: $0 clickhouse|dragonfly|keydb" >&2; exit 2 ;;
esac
