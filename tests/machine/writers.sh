#!/usr/bin/env bash
# Runs in the guest. Writes numbers to PostgreSQL ($1) and Valkey ($2), in one session each and in ever new ones, until the file `stop`
# is there. Each writer has a file with the numbers that were acknowledged, and ends at its first failure, with the reason in `failures`.
set -u
postgres=$1
[[ $2 =~ ://([^:]*):([^@]*)@([^:]*):([0-9]+) ]] || exit 2
login="${BASH_REMATCH[1]} ${BASH_REMATCH[2]}" address=/dev/tcp/${BASH_REMATCH[3]}/${BASH_REMATCH[4]}
exec 2>>failures

# Calls $2 with 1, 2, 3 and so on, and pauses $1 seconds in between.
count() {
  local n=0
  until [ -e stop ]; do
    "$2" $((n += 1)) || { echo "$2 failed at number $n" >&2; return; }
    sleep "$1"
  done
}
insert() { echo "INSERT INTO written VALUES ('${2:-postgres-stays}', $1) RETURNING n;"; }
sql() { psql -XqAt -v ON_ERROR_STOP=1 "$postgres"; }
connect_and_insert() { insert "$1" postgres-returns | sql; }

ask() {
  local reply=''
  printf '%s\r\n' "$1" >&3 && read -r -t 120 reply <&3
  [[ $reply == [+:]* ]] || { echo "Valkey answered ${1%% *} with '$reply'" >&2; return 1; }
}
connect() { exec 3<>"$address" && ask "AUTH $login"; }
push() { ask "RPUSH ${2:-valkey-stays} $1" && echo "$1"; }
connect_and_push() { connect && push "$1" valkey-returns; }

count 0.5 insert | sql >postgres-stays &
count 1 connect_and_insert >postgres-returns &
{ connect && count 0.5 push; } >valkey-stays &
count 0.05 connect_and_push >valkey-returns &
wait
touch ended
