# shellcheck shell=bash
# Part of run.sh, whose functions and variables it uses, like those of reboots.sh: three hosts with the package
# of the last release are upgraded one by one under writers.
# shellcheck disable=SC2004,SC2016,SC2034,SC2154

# Each host has a writer for each cluster. Its acknowledged writes are in this file.
acknowledged() { echo "$work/$1/root/srv/$2.acknowledged"; }

# Each writer gets ten more writes acknowledged.
await_writes() {
  local name cluster file wanted
  for name in db1 db2 db3; do
    for cluster in shop cache; do
      file=$(acknowledged "$name" "$cluster")
      wanted=$(($(wc -l <"$file") + 10))
      for _ in $(seq 150); do
        [ "$(wc -l <"$file")" -lt "$wanted" ] || continue 2
        sleep 0.2
      done
      fail_with_journals "$cluster acknowledges no writes on $name"
    done
  done
}

# Runs a statement in a new session: HOST CLUSTER STATEMENT.
ask() { on "$1" timeout 30 psql -qAt "${urls[$2]}" -c "$3"; }

# A failover changes the server behind the endpoint, and a restart changes its start time.
primary_start() { ask "$1" "$2" "INSERT INTO written VALUES ('new session') RETURNING pg_postmaster_start_time()"; }

# The writers' sessions stay with the former gateway, so only new sessions show that the new one works.
check_primaries() {
  local name cluster
  for cluster in shop cache; do
    for name in db1 db2 db3; do
      [ "$(primary_start "$name" "$cluster")" = "${started[$cluster]}" ] ||
        fail_with_journals "the primary of $cluster was replaced or restarted, or takes no write through $name"
    done
    echo "  ok: $cluster has kept its primary"
  done
}

# What doctor says is left of the upgrade, as CODE:STATE:NAME. Prints why if there is no report.
left_to_do() {
  { on db1 mainstay doctor --output json || true; } | python3 -c '
import json, sys
codes = ("host_outdated", "restart_after_upgrade", "manual_steps_after_upgrade")
findings = [finding for finding in json.load(sys.stdin)["findings"] if finding["code"] in codes]
print(*sorted(":".join((f["code"], f["state"], o["name"])) for f in findings for o in f["objects"]))
' 2>&1
}

# A host that answers late is unknown in one report, so doctor is asked again.
check_doctor() {
  local found
  for _ in $(seq 10); do
    found=$(left_to_do) && [ "$found" = "$1" ] && break
    sleep 2
  done
  is "doctor lists what is left (${1:-nothing})" "$found" "$1"
}

upgrade_host() {
  local name=$1 is_replaced=false
  [ "$(on "$name" mainstay --version)" != "$("${MAINSTAY_BINARY:-target/release/mainstay}" --version)" ] ||
    fail "$name has the new program before its upgrade; check MAINSTAY_LAST_RELEASE"
  says "$name gets the new package" "$version.1" on "$name" apt-get install -y --no-install-recommends /srv/mainstay_1.deb
  on "$name" sh -c '[ "/proc/$(systemctl show -P MainPID mainstay)/exe" -ef /usr/bin/mainstay ]' ||
    fail_with_journals "$name still runs the old program"
  for _ in $(seq 60); do
    [[ $(on db1 mainstay host show "$name" --output json 2>&1) == *'"outdated": null'* ]] && is_replaced=true && break
    sleep 1
  done
  $is_replaced || fail_with_journals "the gateway of $name is not replaced"
  # A failover that the upgrade has caused would be over after two leases.
  sleep 10
  check_primaries
  await_writes
  wait_for_replicas
}

test_upgrade() {
  local n join name cluster file lost failed pause writers=()
  local -A started=()
  tests/package/last-release.sh "$work/mainstay_old.deb"
  for n in 1 2 3; do
    begin_host $n
    says "the last release is installed" "Mainstay runs" \
      in_ apt-get install -y --no-install-recommends /srv/mainstay_old.deb etcd-server postgresql nftables
    in_ systemctl disable -q --now etcd
    cp tests/package/timed-write.sh "$root/srv/"
  done
  on db1 sh -c 'echo "MAINSTAY_OPTIONS=\"--host-address 10.77.0.1\"" >/etc/default/mainstay; systemctl restart mainstay'
  for _ in $(seq 60); do on db1 mainstay status >/dev/null 2>&1 && break; sleep 1; done
  for n in 2 3; do
    join=$(on db1 mainstay host token 2>/dev/null | grep -o 'mainstay agent join.*')
    # shellcheck disable=SC2086
    says "db$n joins" "is now the host db$n" on "db$n" $join
  done
  for _ in $(seq 60); do [ "$(on db1 mainstay host list | grep -c ready)" = 3 ] && break; sleep 1; done

  # One primary is beside the control plane, and the other one on a host that runs only an agent.
  for name in shop:db1,db2,db3 cache:db2,db3,db1; do
    cluster=${name%:*}
    says "$cluster is spread" db3 on db1 mainstay cluster create "$cluster" --engine postgres --replicas 2 --host "${name#*:}"
    urls[$cluster]=$(on db1 mainstay cluster credentials "$cluster" --output json | sed -n 's/^ *"url": "\(.*\)",\{0,1\}$/\1/p')
    on db1 psql -q "${urls[$cluster]}" -c 'CREATE TABLE written (value text)'
  done
  # The containers share one disk, so what their installation left unwritten could delay a lease.
  sync
  # Replicas can take over only when failover between hosts has begun.
  wait_for_replicas
  for cluster in shop cache; do
    started[$cluster]=$(primary_start db1 "$cluster")
    for name in db1 db2 db3; do
      file=$(acknowledged "$name" "$cluster")
      touch "$file"
      on "$name" /srv/timed-write.sh postgres "${urls[$cluster]}" "$name" >"$file" 2>"${file%.*}.errors" &
      writers+=($!)
    done
  done
  await_writes

  upgrade_host db1
  check_doctor "host_outdated:open:db2 host_outdated:open:db3"
  upgrade_host db2
  check_doctor host_outdated:open:db3
  upgrade_host db3
  check_doctor ''
  for name in db1 db2 db3; do touch "$work/$name/root/srv/stop"; done
  wait "${writers[@]}"

  check_primaries
  for cluster in shop cache; do
    ask db1 "$cluster" 'SELECT value FROM written' | sort >"$work/stored"
    for name in db1 db2 db3; do
      file=$(acknowledged "$name" "$cluster")
      lost=$(cut -d ' ' -f 1 "$file" | sort | comm -23 - "$work/stored" | wc -l)
      pause=$(awk 'NR > 1 && $2 - last > most { most = $2 - last } { last = $2 } END { printf "%d", most / 1000 }' "$file")
      # A writer numbers its attempts, so a gap is a write that got an error.
      failed=$(awk -F '[- ]' 'END { print $2 - NR }' "$file")
      is "$cluster has lost none of $(wc -l <"$file") writes through $name ($failed errors, longest pause $pause ms)" "$lost" 0
    done
  done
  for name in failover engineKilled engineCrashed; do
    is "the audit log has no $name" "$(count_audit_entries "$name")" 0
  done
  end_hosts
}
