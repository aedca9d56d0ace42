#!/usr/bin/env bash
# Packs the last release into the Debian package FILE, with the packaging of that release.
#
#   tests/package/last-release.sh FILE
#
#   MAINSTAY_LAST_RELEASE    its program [default: the one that `scripts/fetch.sh last-release` builds]
set -euo pipefail
package=$(realpath -m "${1:?FILE is missing}")
program=${MAINSTAY_LAST_RELEASE:+$(realpath "$MAINSTAY_LAST_RELEASE")}
cd "$(dirname "$0")/../.."
# The commit of `last-release` in scripts/fetch.sh.
commit=2bab038

if [ -z "$program" ]; then
  scripts/fetch.sh last-release .deps/last-release
  program=.deps/last-release/usr/lib/mainstay/mainstay
fi
source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT
git archive "$commit" packaging scripts LICENSE | tar -x -C "$source"
# The list of components needs all sources of that release, and plays no part in an upgrade.
cat >"$source/scripts/components.py" <<'END'
#!/bin/sh
touch "$2/mainstay.cdx.json" "$2/THIRD-PARTY-LICENSES.txt"
END
# Neither does the manual.
mkdir -p "$source/web/manual/dist"
touch "$source"/web/manual/dist/{index,404}.html
strip -o "$source/mainstay" "$program"
env -u MAINSTAY_VERSION MAINSTAY_BINARY="$source/mainstay" DIST="$source/dist" DPKG_DEB_COMPRESSOR_TYPE=none \
  "$source/scripts/package.sh" >/dev/null
mv "$source"/dist/*.deb "$package"
