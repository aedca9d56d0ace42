#!/usr/bin/env bash
# Every benchmark with its peers in the same run; figures go to the screen and to bench/out.
#   bench/run.sh [NAME] [--rounds N] [--scale N]
# NAME: deploy promote failover load busy endpoint backup restore recovery disaster s3 terabyte link redis migrate shards undo changes catalogue,
#       mariadb- or mysql- with deploy, backup, load or sync, queries- with postgres, mariadb or mysql, size-300mb size-3gb size-10gb, everyday, build
#   bench/run.sh compare OTHER-PROGRAM                           this build beside another one
#   bench/run.sh NAME [--size GB] [--against OTHER-PROGRAM]      the same in the rounds of a benchmark; bench/README.md says of which
set -euo pipefail
cd "$(dirname "$0")/.."
which=(deploy promote failover load busy endpoint backup restore recovery disaster s3 terabyte link redis shards undo changes {mariadb,mysql}-{deploy,backup,load,sync} migrate catalogue
  queries-{postgres,mariadb,mysql} size-{300mb,3gb,10gb} everyday build)
if [[ ${1:-} && $1 != --* ]]; then
  [[ " ${which[*]} compare " == *" $1 "* ]] || { echo "$1 is none of: ${which[*]}" >&2; exit 2; }
  which=("$1")
  shift
fi
for b in "${which[@]}"; do
  case $b in
  failover) /usr/bin/python3 bench/failover.py "$@" ;;
  catalogue) bench/catalogue.sh ;;
  *-sync) python3 bench/semi_sync.py "${b%-*}" "$@" ;;
  mariadb-* | mysql-*) python3 bench/mysql.py "${b%-*}" "${b#*-}" "$@" ;;
  queries-*) python3 bench/top_queries.py "${b#queries-}" "$@" ;;
  size-*) python3 bench/size.py "${b#size-}" "$@" ;;
  *) python3 "bench/$b.py" "$@" ;;
  esac
done
