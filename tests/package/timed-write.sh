#!/usr/bin/env bash
# Writes through one session until /srv/stop is there, and connects again after a failure.
# Prints each acknowledged write: its value, and the time in microseconds.
#
#   timed-write.sh postgres|valkey URL PREFIX
set -u
engine=$1 url=$2 prefix=$3 count=0
# A write to a session that has ended is a failure like any other.
trap '' PIPE

# One command in the protocol of Valkey.
command_of() {
  local word
  printf -v request '*%d\r\n' $#
  for word; do request+="\$${#word}"$'\r\n'"$word"$'\r\n'; done
}

# Sends statements to the first descriptor until the second has a wrong reply, or none.
write() {
  local value reply
  while [ ! -e /srv/stop ]; do
    count=$((count + 1))
    value=$prefix-$count
    case $engine in
    postgres) request="INSERT INTO written VALUES ('$value') RETURNING ':1';"$'\n' ;;
    valkey) command_of SADD written "$value" ;;
    esac
    printf '%s' "$request" >&"$1" && read -r -t 20 -u "$2" reply && [ "${reply%$'\r'}" = :1 ] || return 0
    echo "$value ${EPOCHREALTIME/./}"
    sleep 0.05
  done
}

postgres() {
  local to from client
  coproc { exec psql -X -qAt -v ON_ERROR_STOP=1 "$url"; }
  client=$!
  # Bash closes the descriptors of a coprocess that has ended.
  exec {to}>&"${COPROC[1]:-ended}" {from}<&"${COPROC[0]:-ended}" || return 0
  write "$to" "$from"
  kill "$client" 2>/dev/null
  exec {to}>&- {from}<&-
  wait
}

valkey() {
  local socket
  [[ $url =~ ://([^:]*):([^@]*)@([^:]*):([0-9]*) ]] || exit 2
  exec {socket}<>"/dev/tcp/${BASH_REMATCH[3]}/${BASH_REMATCH[4]}" || return 0
  command_of AUTH "${BASH_REMATCH[1]:-default}" "${BASH_REMATCH[2]}"
  printf '%s' "$request" >&"$socket" && read -r -t 20 -u "$socket" && write "$socket" "$socket"
  exec {socket}>&-
}

while [ ! -e /srv/stop ]; do
  case $engine in
  postgres) postgres ;;
  valkey) valkey ;;
  esac
  sleep 0.05
done
