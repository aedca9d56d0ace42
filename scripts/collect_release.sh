#!/usr/bin/env bash
# Puts the packages of both processors into one new folder, with one list of checksums.
#
#   scripts/collect_release.sh TAG ARTIFACTS RELEASE
#
# ARTIFACTS has packages-amd64 and packages-arm64, each a dist/ of `make package`.
set -euo pipefail

die() { printf 'release: %s\n' "$*" >&2; exit 1; }

[ $# = 3 ] || die "usage: $0 TAG ARTIFACTS RELEASE"
tag=$1 artifacts=$2 release=$3
mkdir "$release"
for architecture in amd64 arm64; do
  dist=$artifacts/packages-$architecture
  package=mainstay_${tag#v}_$architecture.deb
  [ -f "$dist/$package" ] || die "$dist has no $package; the tag must name the version in Cargo.toml"
  (cd "$dist" && sha256sum --check --quiet --strict SHA256SUMS)
  while read -r _ file; do cp "$dist/$file" "$release"; done <"$dist/SHA256SUMS"
done
# The Containerfile and its script are in both lists.
sort -u "$artifacts"/packages-{amd64,arm64}/SHA256SUMS | sort -k 2 >"$release/SHA256SUMS"
cd "$release"
sha256sum --check --strict SHA256SUMS
