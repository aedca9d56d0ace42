#!/usr/bin/env bash
# Installs, upgrades, removes and purges Mainstay's packages in a fresh Debian that is booted as a container.
#
#   tests/package/run.sh [package|adoption|trouble|archive|engines|ssh|hosts|reboots]...    all of them by default
#   tests/package/run.sh upgrade    three hosts from the last release; see last-release.sh
#   tests/package/run.sh system     only fills DEBIAN_SYSTEM, which needs no program
#
#   MAINSTAY_BINARY    the program to pack [default: target/release/mainstay]
#   DEBIAN_SUITE       [default: bookworm]
#   DEBIAN_MIRROR      [default: the one this machine's apt uses]
#   DEBIAN_SYSTEM      a folder for the system that containers begin with; kept, so that the next run is faster
#
# Needs root, debootstrap, systemd-nspawn and overlayfs. Only the container of `engines` has this machine's network.
# shellcheck disable=SC2016
set -Eeuo pipefail
cd "$(dirname "$0")/../.."
suite=${DEBIAN_SUITE:-bookworm}
mirror=${DEBIAN_MIRROR:-$(apt-get indextargets --format '$(REPO_URI)' 'Identifier: Packages' 'Component: main' | sed -n 1p)}

skip() { echo "package test skipped: $*"; exit 0; }
[ "$(id -u)" = 0 ] || skip "it needs root"
for tool in debootstrap systemd-nspawn nsenter; do command -v $tool >/dev/null || skip "it needs $tool (packages debootstrap, systemd-container)"; done

work=$(mktemp -d /var/tmp/mainstay-package-test.XXXXXX)
system=${DEBIAN_SYSTEM:-$work/system}
machine='' root='' leader='' network=--private-network
declare -A leaders=() nspawns=()

# --- containers -------------------------------------------------------------------------------------------

make_system() {
  [ -e "$system/ready" ] && return
  echo "making a Debian $suite (some minutes)"
  debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,ca-certificates,procps,openssh-server "$suite" "$system" "$mirror" >"$work/debootstrap.log" ||
    { tail "$work/debootstrap.log"; exit 1; }
  # Only downloaded: the packages come with Mainstay, as they would for a user.
  chroot "$system" apt-get -q update >"$work/apt.log"
  local redis=redis-server
  chroot "$system" apt-cache show valkey-server >/dev/null 2>&1 && redis=valkey-server
  chroot "$system" apt-get -q -y install --download-only postgresql "$redis" nftables etcd-server >>"$work/apt.log"
  # The container of `engines` shares this machine's ports.
  chroot "$system" systemctl disable -q ssh
  touch "$system/ready"
}

# A copy of the system, whose changes are thrown away.
begin() {
  machine=$1 root=$work/$1/root
  mkdir -p "$work/$1"/{root,upper,work}
  mount -t overlay overlay -o "lowerdir=$system,upperdir=$work/$1/upper,workdir=$work/$1/work" "$root"
  cp "$work"/*.deb "$work"/*.tar.gz tests/package/write.sh "$root/srv/"
  echo "${host_name:-db1}" >"$root/etc/hostname"
  boot
  printf '\n%s\n' "$machine"
}

boot() {
  systemd-nspawn --register=no --keep-unit "$network" -D "$root" -b >"$work/$machine/boot.log" 2>&1 </dev/null &
  nspawn=$!
  for _ in $(seq 120); do
    sleep 0.5
    leader=$(pgrep -P "$nspawn") && in_ systemctl is-system-running 2>/dev/null | grep -qE 'running|degraded' && return
  done
  fail "the container does not start: $(tail -n 5 "$work/$machine/boot.log")"
}

in_() { nsenter -t "$leader" -a env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive "$@"; }

power_off() {
  [ -n "$leader" ] && in_ systemctl poweroff
  wait "$nspawn" || true
  leader=''
}

end() {
  power_off
  umount "$root"
  rm -rf "${work:?}/$machine"
  machine=''
}

end_hosts() {
  local name
  for name in "${!leaders[@]}"; do
    kill -KILL "${leaders[$name]}" 2>/dev/null || true
    wait "${nspawns[$name]}" 2>/dev/null || true
    umount "$work/$name/root" && rm -rf "${work:?}/$name"
  done
  leaders=()
  for name in switch db1 db2 db3; do ip netns delete "mainstay-$$-$name" 2>/dev/null || true; done
}

clean_up() {
  local status=$?
  set +e
  trap - ERR
  if [ -n "$machine" ]; then
    [ -n "$leader" ] && kill -KILL "$leader" 2>/dev/null
    wait "$nspawn" 2>/dev/null
    umount "$root" 2>/dev/null
  fi
  end_hosts
  rm -rf --one-file-system "$work"
  exit $status
}
trap clean_up EXIT

# --- checks -----------------------------------------------------------------------------------------------

fail() {
  printf 'FAILED: %s\n' "$*" >&2
  exit 1
}

# A command that is no check would otherwise end the run without a word.
tell_where() {
  local frame=0
  [ "$BASH_SUBSHELL" = 0 ] || return 0
  echo "FAILED: exit $1 of: $2" >&2
  while caller $frame >&2; do frame=$((frame + 1)); done
}
trap 'tell_where $? "$BASH_COMMAND"' ERR

# What a command prints has to have a text in it.
says() {
  local what=$1 text=$2 out
  shift 2
  out=$("$@" 2>&1) || fail "$what: exit $?: $out"
  [[ $out == *"$text"* ]] || fail "$what: expected \"$text\" in: $out"
  echo "  ok: $what"
}

succeeds() { says "$1" '' "${@:2}"; }

is() {
  [ "$2" = "$3" ] || fail "$1: expected \"$3\", found \"$2\""
  echo "  ok: $1"
}

sql() { in_ psql "$url" -qAtc "$1" 2>&1; }
engine() { in_ pgrep -o -x postgres; }
service() { in_ systemctl show -P MainPID mainstay; }
packages() { in_ apt-get -qq "$@" 2>&1; }
# A field at the top of an object in JSON.
field() { sed -n "s/^  \"$1\": \"\{0,1\}\([^\",]*\).*/\1/p"; }

# The whole response of the container's Mainstay to a browser that is not signed in. The container has no HTTP client.
browse() {
  in_ timeout 20 bash -c 'exec 3<>/dev/tcp/127.0.0.1/8420 && printf "GET %s HTTP/1.0\r\nHost: localhost\r\nAccept: text/html\r\n\r\n" "$0" >&3 && tr -d "\0" <&3' "$1"
}

# scripts/test_package.py follows the links between the packed files, and the program must serve each of them.
check_manual() {
  local file files missing=''
  says "/docs leads to the manual" "location: /docs/" browse /docs
  says "the manual has a search" "Search the manual" browse /docs/
  says "which knows the page on recovery" '"url":"backups/disaster-recovery.html"' browse /docs/sections.js
  says "an alert has its section" 'id="node_down"' browse /docs/run/alerts
  says "an unknown page says so" "The manual has no page" browse /docs/nothing
  files=$(in_ find /usr/share/doc/mainstay/manual -type f -printf '%P\n') || fail "the package has no manual"
  for file in $files; do [[ $(browse "/docs/$file") == HTTP/1.?" 200 "* ]] || missing+=" $file"; done
  is "every file of the manual is served" "$missing" ""
}

# One PostgreSQL cluster with 1000 rows.
make_cluster() {
  succeeds "a cluster is created" in_ mainstay cluster create shop --engine postgres
  url=$(in_ mainstay cluster credentials shop --output json | sed -n 's/^ *"url": "\(.*\)",\{0,1\}$/\1/p')
  sql "CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id" >/dev/null
  is "a cluster holds rows" "$(sql 'SELECT count(*) FROM orders')" 1000
}

# Clients write for as long as a command runs: one that stays connected, and one that connects for each statement.
while_writing() {
  local what=$1 out
  shift
  sql "DROP TABLE IF EXISTS written; CREATE TABLE written (client text, id int)" >/dev/null
  in_ rm -f /srv/stop /srv/failures
  in_ /srv/write.sh "$url" &
  local writer=$!
  sleep 2
  out=$("$@" 2>&1) || fail "$what: $out"
  sleep 2
  in_ touch /srv/stop
  wait $writer || fail "$what: a client failed: $(in_ cat /srv/failures)"
  echo "  ok: $what, $(sql 'SELECT count(*) FROM written') statements and none failed"
}

# --- what is tried ----------------------------------------------------------------------------------------

install_package() { in_ apt-get install -y "/srv/mainstay_$1.deb"; }

test_package() {
  begin package
  says "apt install ends with the dashboard's address" "Mainstay runs. Its dashboard: http://127.0.0.1:8420" install_package 1
  says "the first link is to be had" "/welcome#token=" in_ mainstay user first-link
  is "PostgreSQL's package made no cluster of its own" "$(in_ pg_lsclusters -h)" ""
  check_manual
  make_cluster
  says "the engine runs as a user of its own" mainstay- in_ ps -o user:64= -p "$(engine)"

  backup=$(in_ mainstay backup create shop --output json 2>"$work/errors" | field id) || fail "no backup: $(<"$work/errors")"
  is "the rows are deleted" "$(sql 'DELETE FROM orders; SELECT count(*) FROM orders')" 0
  succeeds "the backup is restored" in_ mainstay restore run "$backup" --to shop --yes
  is "a backup brings the rows back" "$(sql 'SELECT count(*) FROM orders')" 1000

  local before mainstay
  before=$(engine) mainstay=$(service)
  while_writing "an upgrade" install_package 2
  is "the new version is installed" "$(in_ dpkg-query -W -f '${Version}' mainstay)" "$version.2"
  is "the upgrade restarted no database" "$(engine)" "$before"
  [ "$(service)" != "$mainstay" ] || fail "the upgrade did not restart Mainstay"
  while_writing "systemctl stop" in_ systemctl stop mainstay
  in_ systemctl start mainstay
  while_writing "stopping the unit for shutdowns" in_ systemctl stop mainstay-shutdown

  while_writing "removal" packages remove -y mainstay
  is "removal stopped no database" "$(engine)" "$before"
  is "autoremove leaves the engines" "$(in_ apt-get -s autoremove | grep -c '^Remv')" 0
  while_writing "installation over what stayed" install_package 2
  is "installing again restarted no database" "$(engine)" "$before"
  says "the cluster is known again" shop in_ mainstay cluster list

  power_off
  boot
  for _ in $(seq 60); do [ "$(sql 'SELECT count(*) FROM orders')" = 1000 ] && break; sleep 1; done
  is "databases start with the machine" "$(sql 'SELECT count(*) FROM orders')" 1000
  says "and were stopped before it" "1 database and all endpoints stopped" in_ journalctl -u mainstay-shutdown

  says "a purge without an answer leaves the data" "stay in /var/lib/mainstay" packages purge -y mainstay
  is "and the database" "$(sql 'SELECT count(*) FROM orders')" 1000
  install_package 2 >/dev/null 2>&1
  in_ debconf-set-selections <<<"mainstay mainstay/delete-data boolean true"
  says "a purge with consent deletes the data" "are deleted" packages purge -y mainstay
  in_ test ! -e /var/lib/mainstay || fail "the data is still there"
  is "and leaves no process" "$(in_ pgrep -c -x postgres; in_ pgrep -c mainstay)" "0
0"
  is "and no user of a cluster" "$(in_ grep -c '^mainstay-' /etc/passwd)" 0
  end
}

test_adoption() {
  begin adoption
  in_ mkdir -p /etc/postgresql-common/createcluster.d
  in_ tee /etc/postgresql-common/createcluster.d/test.conf <<<"create_main_cluster = false" >/dev/null
  packages install -y postgresql >/dev/null
  in_ tar xf /srv/mainstay.tar.gz -C /srv --strip-components 1
  in_ ln -s /srv/mainstay /usr/local/bin/mainstay
  in_ setsid mainstay up >/dev/null 2>&1 &
  for _ in $(seq 60); do in_ mainstay status >/dev/null 2>&1 && break; sleep 1; done
  make_cluster
  local before
  before=$(engine)
  while_writing "installation over a Mainstay that runs by hand" install_package 1
  is "the service has taken over" "$(in_ readlink "/proc/$(service)/exe")" /usr/bin/mainstay
  is "no database was restarted" "$(engine)" "$before"
  in_ rm /usr/local/bin/mainstay /srv/mainstay
  says "the cluster is known" shop in_ mainstay cluster list
  end
}

test_trouble() {
  begin trouble
  in_ systemd-run -q systemd-socket-activate -l 127.0.0.1:8420 /bin/cat
  says "a taken port is named" "does not start: cannot listen on 127.0.0.1:8420" in_ apt-get install -y --no-install-recommends /srv/mainstay_1.deb
  is "and the package is installed" "$(in_ dpkg-query -W -f '${db:Status-Status}' mainstay)" installed
  in_ sh -c 'echo "MAINSTAY_OPTIONS=\"--listen 127.0.0.1:9000\"" >/etc/default/mainstay'
  in_ systemctl restart mainstay
  for _ in $(seq 60); do in_ mainstay status >/dev/null 2>&1 && break; sleep 1; done
  says "another port mends it" 127.0.0.1:9000 in_ journalctl -u mainstay -n 20

  packages purge -y mainstay >/dev/null
  in_ rm -rf /var/lib/mainstay
  in_ mkdir /var/lib/mainstay
  in_ mount -t tmpfs -o size=16k tmpfs /var/lib/mainstay
  says "a full disk for data is named" "does not start: " in_ apt-get install -y --no-install-recommends /srv/mainstay_1.deb
  packages purge -y mainstay >/dev/null
  in_ mount -t tmpfs -o size=4k tmpfs /usr/share/doc
  in_ apt-get install -y --no-install-recommends /srv/mainstay_1.deb >"$work/full" 2>&1 && fail "a package fits on a full disk"
  says "a full disk for programs is named" "No space left on device" cat "$work/full"
  is "and nothing is half installed" "$(in_ dpkg --audit; in_ sh -c 'ls /usr/bin/mainstay /etc/postgresql-common 2>/dev/null || true')" ""
  end
}

test_archive() {
  begin archive
  in_ mkdir -p /etc/postgresql-common/createcluster.d
  in_ tee /etc/postgresql-common/createcluster.d/test.conf <<<"create_main_cluster = false" >/dev/null
  packages install -y postgresql >/dev/null
  in_ mkdir /opt/download
  in_ tar xf /srv/mainstay.tar.gz -C /opt/download --strip-components 1
  in_ useradd --create-home ada
  says "another user than root is told what is missing" "a service needs root" in_ runuser -u ada -- env HOME=/home/ada /opt/download/install.sh
  says "and has the program" "mainstay " in_ runuser -u ada -- /home/ada/.local/bin/mainstay --version
  in_ runuser -u ada -- /opt/download/install.sh --prefix /usr/local >"$work/refused" 2>&1 && fail "ada wrote to /usr/local"
  says "and where they may not write" "cannot write /usr/local/bin/mainstay" cat "$work/refused"

  says "install.sh ends with the dashboard's address" "Mainstay runs. Its dashboard: http://127.0.0.1:8420" in_ /opt/download/install.sh
  make_cluster
  local before
  before=$(engine)
  while_writing "install.sh a second time" in_ /opt/download/install.sh
  while_writing "install.sh --uninstall" in_ /opt/download/install.sh --uninstall
  is "no database was restarted" "$(engine)" "$before"
  is "the program is gone" "$(in_ sh -c 'command -v mainstay || true')" ""
  says "another prefix" "Installed /opt/mainstay/bin/mainstay" in_ /opt/download/install.sh --prefix /opt/mainstay
  is "runs from there" "$(in_ readlink "/proc/$(service)/exe")" /opt/mainstay/bin/mainstay
  says "also at a shutdown" "/opt/mainstay/bin/mainstay down" in_ systemctl show -P ExecStop mainstay-shutdown

  in_ sh -c 'echo >>/opt/download/mainstay'
  in_ /opt/download/install.sh >"$work/damaged" 2>&1 && fail "a damaged file was installed"
  says "a damaged file is refused" "nothing was installed" cat "$work/damaged"
  end
}

# An ordinary user has only Mainstay's archive, and the machine has no engine.
test_engines() {
  network=--resolv-conf=copy-host begin engines
  cp /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/"
  cp /etc/hosts "$root/etc/"
  in_ useradd --create-home ada
  ada() { in_ runuser -u ada -- env HOME=/home/ada PATH=/home/ada/mainstay:/usr/bin:/bin "$@"; }
  ada sh -c 'mkdir ~/mainstay && tar xf /srv/mainstay.tar.gz -C ~/mainstay --strip-components 1'
  start() {
    ada sh -c 'setsid mainstay up --listen 127.0.0.1:18420 >>~/up.log 2>&1 &'
    for _ in $(seq 60); do ada mainstay status >/dev/null 2>&1 && break; sleep 1; done
  }
  # Runs a statement with the build's own client.
  query() {
    local login url
    login=$(ada mainstay cluster credentials "$2" --output json)
    url=$(field url <<<"$login")
    set -- "$1" "$(echo "$root"/home/ada/.local/share/mainstay/engines/"$1"-*/usr/bin)" "$3"
    # shellcheck disable=SC2086
    case $1 in
    postgres) ada "${2#"$root"}/psql" -qAt "$url" -c "$3" ;;
    valkey) ada "${2#"$root"}/valkey-cli" --no-auth-warning -u "$url" $3 ;;
    mysql) ada env "MYSQL_PWD=$(field password <<<"$login")" "${2#"$root"}/mysql" -N --get-server-public-key -u "$(field user <<<"$login")" \
      -h "$(field host <<<"$login")" -P "$(field port <<<"$login")" "$(field database <<<"$login")" -e "$3" ;;
    esac
  }
  start
  succeeds "a storage is added" ada mainstay storage add second --kind local --path /home/ada/second
  succeeds "its key is saved" ada mainstay project recovery-key default --file /home/ada/key
  local engine version write read expected began backup
  while IFS='|' read -r -u 3 engine version write read expected; do
    began=$SECONDS
    says "$engine $version is created with a replica" running ada mainstay cluster create "$engine-one" --engine "$engine" --version "$version" --replicas 1 --yes
    [ "$engine" != postgres ] || succeeds "pgvector is allowed" ada mainstay cluster settings postgres-one --set mainstay.allow_vulnerable_extensions=vector
    [ "$engine" != postgres ] || says "with pgvector" vector ada mainstay cluster extensions postgres-one --create vector
    query "$engine" "$engine-one" "$write" >/dev/null
    is "its first query ran within a minute ($((SECONDS - began)) s)" "$((SECONDS - began < 60))" 1
    backup=$(ada mainstay backup create "$engine-one" --storage second --output json 2>"$work/errors" | field id) ||
      fail "no backup: $(<"$work/errors")"
    says "it is restored" completed ada mainstay restore run "$backup" --new "$engine-copy"
    is "with its data" "$(query "$engine" "$engine-copy" "$read")" "$expected"
  done 3<<'END'
postgres|18|CREATE TABLE t AS SELECT '[1,2]'::vector AS v|SELECT v FROM t|[1,2]
valkey|9|set a 7|get a|7
mysql|8.4|CREATE TABLE t (i int PRIMARY KEY); INSERT INTO t VALUES (7)|SELECT i FROM t|7
END
  ada mainstay down --engines >/dev/null 2>&1
  ada rm -r /home/ada/.local/share/mainstay
  says "recover installs the engine" "installing PostgreSQL 18" ada mainstay recover --from /home/ada/second --key /home/ada/key --cluster postgres-one --yes
  start
  is "and brings the rows back" "$(query postgres postgres-one 'SELECT v FROM t')" "[1,2]"
  ada mainstay down --engines >/dev/null 2>&1
  end
}

on() {
  local leader=${leaders[$1]}
  shift
  in_ "$@"
}

# Machine N of 3, at 10.77.0.N.
begin_host() {
  if [ "$1" = 1 ]; then
    ip netns add "mainstay-$$-switch"
    ip -n "mainstay-$$-switch" link add br0 up type bridge
  fi
  ip netns add "mainstay-$$-db$1"
  ip -n "mainstay-$$-switch" link add "to$1" master br0 up type veth peer name eth0 netns "mainstay-$$-db$1"
  ip -n "mainstay-$$-db$1" address add "10.77.0.$1/24" dev eth0
  ip -n "mainstay-$$-db$1" link set eth0 up
  ip -n "mainstay-$$-db$1" link set lo up
  network=--network-namespace-path=/run/netns/mainstay-$$-db$1 host_name=db$1 begin "db$1"
  leaders[db$1]=$leader nspawns[db$1]=$nspawn machine=''
}

# The signal kills only the first process. The others may answer a client until the container has ended.
cut_power() {
  kill -KILL "${leaders[$1]}"
  wait "${nspawns[$1]}" || true
}

# Mainstay is on one machine, and nothing was set there. A bundle stands in for the internet.
test_ssh() {
  local n began fingerprints=()
  begin_host 1
  succeeds "a bundle is made" "${MAINSTAY_BINARY:-target/release/mainstay}" engine bundle postgres@18 --file "$work/engines.tar"
  says "the package is installed on db1" "Mainstay runs" in_ apt-get install -y --no-install-recommends /srv/mainstay_1.deb
  cp "$work/engines.tar" "$root/srv/"
  in_ ssh-keygen -q -t ed25519 -N '' -f ~root/.ssh/id_ed25519
  for n in 2 3; do
    begin_host $n
    on db1 cat ~root/.ssh/id_ed25519.pub | in_ tee ~root/.ssh/authorized_keys >/dev/null
    in_ sh -c 'rm /etc/ssh/ssh_host_*; ssh-keygen -A >/dev/null; systemctl start ssh'
    fingerprints[n]=$(in_ ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub)
  done
  began=$SECONDS
  succeeds "the bundle is installed" on db1 mainstay engine install --from /srv/engines.tar
  for n in 2 3; do
    says "db$n is added" ready on db1 mainstay host add "db$n" --ssh "root@10.77.0.$n" --fingerprint "${fingerprints[n]}"
  done
  says "a cluster is spread" db3 on db1 mainstay cluster create shop --engine postgres --replicas 2 --host db2,db1,db3
  for _ in $(seq 120); do on db1 mainstay cluster show shop --output json | grep -q '"survives_host_loss": true' && break; sleep 1; done
  is "the package's own etcd does not run" "$(on db1 systemctl is-active etcd; on db3 systemctl is-active etcd)" $'inactive\ninactive'
  url=$(on db1 mainstay cluster credentials shop --output json | sed -n 's/^ *"url": "\(.*\)",\{0,1\}$/\1/p')
  in_ sh -c 'ln -s /var/lib/mainstay/engines/postgres-*/usr/bin/psql /usr/local/bin/'
  sql "CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id" >/dev/null
  cut_power db2
  for _ in $(seq 30); do sql "INSERT INTO orders VALUES (1001)" >/dev/null && break; sleep 1; done
  is "it survives the loss of its primary's host" "$(sql 'SELECT count(*) FROM orders')" 1001
  is "in less than five minutes ($((SECONDS - began)) s)" "$((SECONDS - began < 300))" 1

  local before
  before=$(service)
  on db1 sh -c 'cp /usr/bin/mainstay /srv/next && echo >>/srv/next && mv /srv/next /usr/bin/mainstay && systemctl restart mainstay'
  for _ in $(seq 60); do on db1 mainstay status >/dev/null 2>&1 && break; sleep 1; done
  says "db3 is upgraded" "upgraded on db3" on db1 mainstay host upgrade db3
  is "to the first host's program" "$(in_ sh -c "sha256sum </proc/$(service)/exe")" "$(on db1 sh -c 'sha256sum </usr/bin/mainstay')"
  [ "$(service)" != "$before" ] || fail "the upgrade did not restart Mainstay"
  is "and the rows are there" "$(sql 'SELECT count(*) FROM orders')" 1001
  is "db3 is ready for a shutdown" "$(in_ systemctl is-active mainstay-shutdown)" active
  says "with its own program" "/usr/local/bin/mainstay down" in_ systemctl show -P ExecStop mainstay-shutdown
  end_hosts
}

# As docs/hosts/several-hosts.md says.
test_hosts() {
  local n join began=$SECONDS
  for n in 1 2 3; do
    begin_host $n
    says "the package is installed" "Mainstay runs" in_ apt-get install -y /srv/mainstay_1.deb etcd-server
    in_ systemctl disable -q --now etcd
  done
  on db1 sh -c 'echo "MAINSTAY_OPTIONS=\"--host-address 10.77.0.1 --endpoint-address 10.77.0.1\"" >/etc/default/mainstay; systemctl restart mainstay'
  for _ in $(seq 60); do on db1 mainstay status >/dev/null 2>&1 && break; sleep 1; done
  for n in 2 3; do
    join=$(on db1 mainstay host token 2>/dev/null | grep -o 'mainstay agent join.*')
    # shellcheck disable=SC2086
    says "db$n joins" "is now the host db$n" on "db$n" $join
  done
  for _ in $(seq 60); do [ "$(on db1 mainstay host list | grep -c ready)" = 3 ] && break; sleep 1; done
  says "a cluster is spread" db3 on db1 mainstay cluster create shop --engine postgres --replicas 2 --host db1,db2,db3
  for _ in $(seq 60); do [ "$(on db1 mainstay cluster show shop --explain-failover | grep -c ' yes ')" = 2 ] && break; sleep 1; done
  url=$(on db1 mainstay cluster credentials shop --output json | sed -n 's/^ *"all_hosts_url": "\(.*\)",\{0,1\}$/\1/p')
  sql "CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id" >/dev/null
  cut_power db1
  for _ in $(seq 30); do sql "INSERT INTO orders VALUES (1001)" >/dev/null && break; sleep 1; done
  is "it survives the loss of its primary's host" "$(sql 'SELECT count(*) FROM orders')" 1001
  is "in less than ten minutes ($((SECONDS - began)) s)" "$((SECONDS - began < 600))" 1
  end_hosts
}

# shellcheck source=tests/package/reboots.sh
. tests/package/reboots.sh
# The case `upgrade` needs the last release, so it runs only if it is named: as an argument, or in PACKAGE_CASE.
# shellcheck source=tests/package/upgrade.sh
. tests/package/upgrade.sh
[ -z "${PACKAGE_CASE:-}" ] || set -- "$PACKAGE_CASE"
[ $# -gt 0 ] || set -- package adoption trouble archive engines ssh hosts reboots

if [ "$*" = system ]; then
  [ -n "${DEBIAN_SYSTEM:-}" ] || fail "set DEBIAN_SYSTEM to the folder that keeps the system"
  make_system
  echo "the system is ready in $system"
  exit 0
fi
for name; do declare -F "test_$name" >/dev/null || fail "there is no case $name; the top of $0 lists the cases"; done

make_system
version=$("${MAINSTAY_BINARY:-target/release/mainstay}" --version | cut -d ' ' -f 2)
for build in 1 2; do
  DPKG_DEB_COMPRESSOR_TYPE=gzip DPKG_DEB_COMPRESSOR_LEVEL=1 MAINSTAY_VERSION=$version.$build DIST=$work/dist scripts/package.sh >/dev/null
  mv "$work"/dist/*.deb "$work/mainstay_$build.deb"
done
mv "$work/dist/mainstay-$version.2"-*.tar.gz "$work/mainstay.tar.gz"
rm -r "$work/dist"
for name; do "test_$name"; done
echo
echo "package test passed: $*"
