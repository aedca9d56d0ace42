#!/usr/bin/env bash
# Packs a built binary into dist/: a package for Debian, an archive for other systems, a Containerfile,
# a list of components, and checksums. The list is read from this checkout, so the binary must be built from it.
#
#   MAINSTAY_BINARY    the program to pack [default: target/release/mainstay]
#   MAINSTAY_VERSION   the packages' version [default: the program's own]
#   DIST               where to put them [default: dist]
set -euo pipefail
cd "$(dirname "$0")/.."

say() { printf 'package: %s\n' "$*"; }
die() { say "$*" >&2; exit 1; }

binary=$(realpath "${MAINSTAY_BINARY:-target/release/mainstay}")
[ -x "$binary" ] || die "there is no program at $binary; run: make package"
[ -f web/manual/dist/index.html ] || die "the manual is not rendered; run: make manual"
command -v dpkg-deb >/dev/null || die "dpkg-deb is missing: packages are made on Debian, Ubuntu or another system that has it"
version=${MAINSTAY_VERSION:-$("$binary" --version | cut -d ' ' -f 2)}
architecture=$(dpkg --print-architecture)
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022
scripts/components.py "$version" "$work"
dist=${DIST:-dist}
mkdir -p "$dist"
rm -f "$dist"/mainstay[_-]* "$dist/SHA256SUMS"

put() { install -D -m "$1" "$2" "$3"; }

# Completions and manual pages, from the program itself.
generate() {
  local page
  if ! "$binary" completions bash >"$work/bash" 2>/dev/null; then
    say "this program has no command \"completions\": packed without completions and manual pages"
    return
  fi
  "$binary" completions zsh >"$work/zsh"
  "$binary" completions fish >"$work/fish"
  put 644 "$work/bash" "$work/share/bash-completion/completions/mainstay"
  put 644 "$work/fish" "$work/share/fish/vendor_completions.d/mainstay.fish"
  "$binary" man "$work/man"
  install -d "$work/share/man/man1"
  for page in "$work"/man/*.1; do gzip -9n <"$page" >"$work/share/man/man1/${page##*/}.gz"; done
}

# Puts them below a folder such as /usr/share; where zsh looks depends on who installs.
put_generated() {
  [ -d "$work/share" ] || return 0
  install -d "$1"
  cp -r "$work/share/." "$1"
  put 644 "$work/zsh" "$1/$2/_mainstay"
}

# Alert rules for Prometheus and a dashboard for Grafana.
put_monitoring() {
  local file
  for file in packaging/monitoring/*; do put 644 "$file" "$1/${file##*/}"; done
}

put_components() {
  local file
  for file in mainstay.cdx.json THIRD-PARTY-LICENSES.txt; do put 644 "$work/$file" "$1/$file"; done
}

# The manual as files, for when Mainstay does not run. Only a server has a use for the page of unknown addresses.
put_manual() {
  put 644 packaging/README.txt "$1/README.txt"
  cp -r --no-preserve=mode web/manual/dist "$1/manual"
  rm "$1/manual/404.html"
}

# A script with the lines that several of them share.
script() {
  sed -e '/^#STARTED#$/{' -e 'r packaging/started.sh' -e 'd' -e '}' "$1" | sed '/^ *# shellcheck/d' >"$work/script"
  put 755 "$work/script" "$2"
}

# The oldest C library that has what the program calls.
libraries() {
  local newest
  newest=$(grep -aoE 'GLIBC_2\.[0-9]+' "$binary" | sort -uV | tail -n 1)
  echo "libc6 (>= ${newest#GLIBC_}), libgcc-s1"
}

debian_package() {
  local root=$work/deb file=$dist/mainstay_${version}_$architecture.deb control
  put 755 "$binary" "$root/usr/bin/mainstay"
  put 644 packaging/mainstay.service "$root/usr/lib/systemd/system/mainstay.service"
  put 644 packaging/mainstay-shutdown.service "$root/usr/lib/systemd/system/mainstay-shutdown.service"
  put 644 packaging/mainstay.default "$root/usr/share/mainstay/options"
  put 644 packaging/autoremove.conf "$root/etc/apt/apt.conf.d/01autoremove-mainstay"
  put 644 packaging/needrestart.conf "$root/etc/needrestart/conf.d/mainstay.conf"
  put 644 LICENSE "$root/usr/share/doc/mainstay/copyright"
  put_components "$root/usr/share/doc/mainstay"
  put_manual "$root/usr/share/doc/mainstay"
  put_monitoring "$root/usr/share/mainstay/monitoring"
  put_generated "$root/usr/share" zsh/vendor-completions
  install -d -m 711 "$root/var/lib/mainstay"
  control=$(<packaging/deb/control)
  control=${control/@VERSION@/$version}
  control=${control/@ARCHITECTURE@/$architecture}
  control=${control/@LIBRARIES@/$(libraries)}
  control=${control/@SIZE@/$(du -sk "$root" | cut -f 1)}
  (cd "$root" && find . -type f -printf '%P\0' | sort -z | xargs -0 md5sum) >"$work/sums"
  put 644 "$work/sums" "$root/DEBIAN/md5sums"
  printf '%s\n' "$control" >"$root/DEBIAN/control"
  put 644 packaging/deb/conffiles "$root/DEBIAN/conffiles"
  put 644 packaging/deb/templates "$root/DEBIAN/templates"
  put 644 packaging/deb/triggers "$root/DEBIAN/triggers"
  for name in preinst postinst prerm postrm; do script "packaging/deb/$name" "$root/DEBIAN/$name"; done
  dpkg-deb --root-owner-group --build "$root" "$file" >/dev/null
  say "made $file"
}

archive() {
  local name=mainstay-$version-linux-$architecture root file
  root=$work/$name file=$dist/$name.tar.gz
  put 755 "$binary" "$root/mainstay"
  script packaging/install.sh "$root/install.sh"
  put 644 packaging/mainstay.service "$root/mainstay.service"
  put 644 packaging/mainstay-shutdown.service "$root/mainstay-shutdown.service"
  put 644 packaging/mainstay.default "$root/mainstay.default"
  put 644 LICENSE "$root/LICENSE"
  put_components "$root"
  put_manual "$root"
  put_monitoring "$root/monitoring"
  put_generated "$root/share" zsh/site-functions
  (cd "$root" && find . -type f ! -name SHA256SUMS -print0 | sort -z | xargs -0 sha256sum >"$work/sums" && mv "$work/sums" SHA256SUMS)
  tar --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -C "$work" -c "$name" | gzip -n >"$file"
  say "made $file"
}

generate
debian_package
archive
put 644 packaging/Containerfile "$dist/Containerfile"
put 755 packaging/container.sh "$dist/container.sh"
say "made $dist/Containerfile"
put 644 "$work/mainstay.cdx.json" "$dist/mainstay-$version-linux-$architecture.cdx.json"
(cd "$dist" && sha256sum mainstay[_-]* Containerfile container.sh >SHA256SUMS)
say "made $dist/SHA256SUMS"
