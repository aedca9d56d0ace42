#!/bin/sh
# Keeps the unit's main process running, as systemd does with Restart=always and KillMode=process, until it gets TERM.
set -f
run=/run/mock
cd / || exit
umask 022
exec 9>$run/lock
flock 9
echo $$ >$run/supervisor

setting() { sed -n "s/^$1=//p" $run/unit; }

load() {
  [ -e "${1#-}" ] || [ "$1" != "${1#-}" ] || { echo "mainstay.service: Failed to load environment file $1"; exit 1; }
  [ -e "${1#-}" ] || return 0
  while IFS='=' read -r name value || [ -n "$name" ]; do
    case $value in \"*\" | \'*\') value=${value#?} value=${value%?} ;; esac
    case $name in [A-Za-z_]*) export "$name=$value" ;; esac
  done <"${1#-}"
}

start() {
  load -/usr/local/lib/mock/environment
  for pairs in $(setting Environment); do export "${pairs?}"; done
  for file in $(setting EnvironmentFile); do load "$file"; done
  mode=$(setting RuntimeDirectoryMode)
  for name in $(setting RuntimeDirectory); do install -d -m "${mode:-755}" "/run/$name"; done
  eval "exec env --default-signal setsid $(setting ExecStart)"
}

trap 'kill $! 2>/dev/null; wait; rm -f $run/main; exit' TERM
while :; do
  start 9>&- &
  # As with Type=exec, the main process is the program by the time it is known.
  while [ "$(readlink /proc/$!/exe)" ] && grep -qaE 'mock/service\.sh|setsid' /proc/$!/cmdline 2>/dev/null; do sleep 0.01; done
  echo $! >$run/main
  echo $! >$run/started
  wait $!
  echo "mainstay.service: Main process exited, status=$?"
  rm -f $run/main
  sleep 1 9>&- &
  wait $!
done
