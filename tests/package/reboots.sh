# shellcheck shell=bash
# Part of run.sh, whose functions and variables it uses: three hosts are rebooted in turn under writers.
# shellcheck disable=SC2016,SC2034,SC2154

declare -A urls=()

fail_with_journals() {
  local name
  for name in db1 db2 db3; do
    printf '\n--- %s\n' "$name"
    journalctl -q --no-pager -D "$work/$name/root/var/log/journal" -o short-precise -n 80 -u mainstay -u mainstay-shutdown 2>/dev/null ||
      on "$name" journalctl -q --no-pager -o short-precise -n 80 -u mainstay -u mainstay-shutdown || true
    tail -n 5 "$work/$name/root/srv/"*.errors 2>/dev/null || true
  done >&2
  fail "$@"
}

# Prints nothing if the log cannot be read, so that this does not count as no entry.
count_audit_entries() {
  local entries
  entries=$(on db1 mainstay audit list --action "$1" --output json) || return
  grep -c '"action"' <<<"$entries"
}

wait_for_replicas() {
  local cluster
  for cluster in shop cache; do
    for _ in $(seq 120); do
      [ "$(on db1 mainstay cluster show "$cluster" --explain-failover 2>/dev/null | grep -c ' yes ')" = 2 ] && continue 2
      sleep 1
    done
    fail_with_journals "the replicas of $cluster cannot take over: $(on db1 mainstay cluster show "$cluster" --explain-failover 2>&1)"
  done
}

# With --keep-unit, systemd-nspawn ends at a reboot and leaves the next boot to its caller.
reboot_host() {
  on "$1" systemctl reboot || true
  for _ in $(seq 240); do kill -0 "${nspawns[$1]}" 2>/dev/null || break; sleep 0.5; done
  ! kill -0 "${nspawns[$1]}" 2>/dev/null || fail_with_journals "$1 is not down after two minutes"
  wait "${nspawns[$1]}" || true
  # Its address answers nothing, for longer than a lease.
  ip -n "mainstay-$$-switch" link set "to${1#db}" down
  sleep 8
  ip -n "mainstay-$$-switch" link set "to${1#db}" up
  machine=$1 root=$work/$1/root
  network=--network-namespace-path=/run/netns/mainstay-$$-$1 boot
  leaders[$1]=$leader nspawns[$1]=$nspawn machine=''
}

stored_values() {
  case $2 in
  postgres) on "$1" psql -qAt "${urls[postgres]}" -c 'SELECT value FROM written' ;;
  valkey) on "$1" valkey-cli --no-auth-warning -u "${urls[valkey]}" SMEMBERS written ;;
  esac
}

# The steps of the last two promotions show where a pause comes from.
show_promotions() {
  local id
  for id in $(on db1 mainstay operation list | awk '/ promote / && ++seen <= 2 { print $1 }'); do
    on db1 mainstay operation show "$id" --output json | awk -F '"' '$2 ~ /^(name|started_at)$/ { printf " %s", $4 } END { print "" }'
  done
}

# Of one writer, which was stopped at the given time.
judge_writer() {
  local name=$1 engine=$2 ended=$3 file=$work/$1/root/srv/$2.acknowledged pause lost
  [ -s "$file" ] || fail_with_journals "$engine acknowledged no write on $name"
  pause=$({ cat "$file"; echo "end $ended"; } | awk 'NR > 1 && $2 - last > most { most = $2 - last } { last = $2 } END { printf "%d", most / 1000 }')
  lost=$(comm -23 <(cut -d ' ' -f 1 "$file" | sort) <(stored_values "$name" "$engine" | sort) | wc -l)
  echo "  $engine through $name: $(wc -l <"$file") writes, $lost lost, longest pause $pause ms"
  [ "$lost" = 0 ] && [ "$pause" -lt 2000 ]
}

reboot_under_writers() {
  local target=$1 name engine ended others=() writers=() is_good=true
  for name in db1 db2 db3; do [ "$name" = "$target" ] || others+=("$name"); done
  for name in "${others[@]}"; do
    rm -f "$work/$name/root/srv/stop"
    for engine in postgres valkey; do
      on "$name" /srv/timed-write.sh "$engine" "${urls[$engine]}" "$target-$name" \
        >"$work/$name/root/srv/$engine.acknowledged" 2>"$work/$name/root/srv/$engine.errors" &
      writers+=($!)
    done
  done
  sleep 3
  for name in "${others[@]}"; do
    for engine in postgres valkey; do
      [ -s "$work/$name/root/srv/$engine.acknowledged" ] || fail_with_journals "the writer to $engine on $name does not begin"
    done
  done
  reboot_host "$target"
  wait_for_replicas
  ended=${EPOCHREALTIME/[.,]/}
  for name in "${others[@]}"; do touch "$work/$name/root/srv/stop"; done
  wait "${writers[@]}"
  on "$target" journalctl -q -o cat -u mainstay-shutdown | sed "s/^/  $target: /"
  for name in "${others[@]}"; do
    for engine in postgres valkey; do judge_writer "$name" "$engine" "$ended" || is_good=false; done
  done
  $is_good || show_promotions
  $is_good || fail_with_journals "the reboot of $target lost writes, or paused them for 2 s or more"
  says "$target has stopped its databases" "2 databases and all endpoints stopped" on "$target" journalctl -u mainstay-shutdown
}

test_reboots() {
  local n join name engine cluster
  succeeds "a bundle is made" \
    "${MAINSTAY_BINARY:-target/release/mainstay}" engine bundle postgres@18 valkey@9 --file "$work/both-engines.tar"
  for n in 1 2 3; do
    begin_host $n
    says "the package is installed" "Mainstay runs" in_ apt-get install -y --no-install-recommends /srv/mainstay_1.deb etcd-server
    in_ systemctl disable -q --now etcd
    cp tests/package/timed-write.sh "$root/srv/"
  done
  cp "$work/both-engines.tar" "$work/db1/root/srv/"
  on db1 sh -c 'echo "MAINSTAY_OPTIONS=\"--host-address 10.77.0.1\"" >/etc/default/mainstay; systemctl restart mainstay'
  for _ in $(seq 60); do on db1 mainstay status >/dev/null 2>&1 && break; sleep 1; done
  succeeds "the bundle is installed" on db1 mainstay engine install --from /srv/both-engines.tar
  for n in 2 3; do
    join=$(on db1 mainstay host token 2>/dev/null | grep -o 'mainstay agent join.*')
    # shellcheck disable=SC2086
    says "db$n joins" "is now the host db$n" on "db$n" $join
  done
  for _ in $(seq 60); do [ "$(on db1 mainstay host list | grep -c ready)" = 3 ] && break; sleep 1; done
  for name in shop:postgres cache:valkey; do
    cluster=${name%:*} engine=${name#*:}
    says "$cluster is spread" db3 on db1 mainstay cluster create "$cluster" --engine "$engine" --replicas 2 --host db2,db3,db1 \
      --accept-vulnerabilities "$(grep -oP '"id": "\K[^"]+' crates/engines/advisories.json | paste -sd,)"
    urls[$engine]=$(on db1 mainstay cluster credentials "$cluster" --output json | sed -n 's/^ *"url": "\(.*\)",\{0,1\}$/\1/p')
  done
  for name in db1 db2 db3; do
    on "$name" sh -c 'cd /var/lib/mainstay/engines && ln -s "$PWD"/postgres-*/usr/bin/psql "$PWD"/valkey-*/usr/bin/valkey-cli /usr/local/bin/'
  done
  on db1 psql -q "${urls[postgres]}" -c 'CREATE TABLE written (value text)'
  # The containers share one disk, so what their installation left unwritten could delay a hand-over.
  sync
  wait_for_replicas

  # The primaries begin on db2 and return there from db3, so the first host gets them by hand.
  reboot_under_writers db2
  reboot_under_writers db3
  for cluster in shop cache; do
    for _ in $(seq 60); do on db1 mainstay node promote "$cluster" "$cluster-3" --yes >/dev/null 2>&1 && break; sleep 1; done
  done
  wait_for_replicas
  reboot_under_writers db1
  for name in db1 db2 db3; do
    is "$name has handed both primaries over" "$(on "$name" journalctl -u mainstay-shutdown | grep -c 'has taken over from')" 2
  done
  for name in hostShutdown:3 engineCrashed:0 engineKilled:0 failover:0; do
    is "the audit log has $name" "$(count_audit_entries "${name%:*}")" "${name#*:}"
  done
  end_hosts
}
