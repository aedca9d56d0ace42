#!/usr/bin/env bash
# Tries engines as a new user would: in a new installation, it creates a cluster of each, backs it up and restores it.
# It needs no root and no database package. MAINSTAY_ENGINE_REPOSITORIES chooses the repositories.
#
# Usage: scripts/try_builds.sh ENGINE[@VERSION]...     MAINSTAY_BIN names the program [default: target/debug/mainstay]
set -euo pipefail
[[ $# -gt 0 ]] || { echo "usage: $0 ENGINE[@VERSION]..." >&2; exit 2; }
program=$(realpath "${MAINSTAY_BIN:-$(dirname "$0")/../target/debug/mainstay}")
data=$(mktemp -d /var/tmp/mainstay-builds.XXXXXX)
chmod 755 "$data"
# Every command names the directory, so that none reaches another installation.
unset MAINSTAY_SERVER MAINSTAY_TOKEN
mainstay() { "$program" "$@" --data-dir "$data/data"; }

mainstay up --listen 127.0.0.1:0 >"$data/log" 2>&1 &
trap 'mainstay down --engines >/dev/null || true; wait; rm -rf "$data"' EXIT
for _ in {1..300}; do
  ! mainstay status >/dev/null 2>&1 || break
  sleep 0.2
done
mainstay status >/dev/null || { cat "$data/log" >&2; exit 1; }

for spec; do
  engine=${spec%%@*} version=()
  [[ $spec != *@* ]] || version=(--version "${spec#*@}")
  started=$SECONDS
  mainstay cluster create "$engine" --engine "$engine" "${version[@]}" --yes >/dev/null
  echo "$spec serves after $((SECONDS - started)) s"
  backup=$(mainstay backup create "$engine" | grep -oE -m1 'bk_[0-9a-z]+')
  mainstay backup test "$backup" >/dev/null
  mainstay restore run "$backup" --new "$engine-copy" >/dev/null
  echo "$spec is restored"
done
mainstay engine list
