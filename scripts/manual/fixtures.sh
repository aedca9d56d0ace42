# shellcheck shell=bash disable=SC2034
# What the examples of the manual presuppose. pages.toml calls these functions, in the sandbox of sandbox.py.

# The names of other hosts lead to these addresses of the loopback interface.
s3_address=192.0.2.10 web_address=192.0.2.11

# `mainstay up` replaces the server that runs, and goes on in the background.
mainstay() {
  if [[ $1 == up ]]; then
    start "${@:2}"
  else
    timeout --preserve-status "${interrupt_after:-300}" "$BIN" "$@" ${confirmed:+"$confirmed"}
  fi
}

start() {
  stop
  # No backup starts by the clock, and none starves beside other tests.
  "$BIN" up "$@" --disable-task=schedule,self_backup --task-period=archive_wal=1s --backup-priority=normal >server.out 2>>server.log &
  server=$!
  wait_until has_started
  cat server.out
  grep -q 'is running at' server.out || { tail -n 5 server.log && false; }
}

has_started() { grep -qs 'is running at' server.out || ! kill -0 "$server"; }

stop() {
  if [[ ${server:-} ]] && kill "$server" 2>/dev/null; then wait "$server" || true; fi
  rm -f server.out
  server=
}

# Ends Mainstay and its databases, and deletes its data.
lose_machine() {
  mainstay down --engines
  stop
  rm -r /var/lib/mainstay
}

wait_until() {
  local deadline=$((SECONDS + 120))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < deadline)) || { echo "timed out: $*" && "$@"; return 1; }
    sleep 0.2
  done
}

# Prints a Python expression of `it`, the JSON output of a command.
field() { mainstay "${@:2}" --output json | python3 -c "import json, sys; it = json.load(sys.stdin); print($1)"; }

query() { echo "$2" | mainstay cluster connect "$1" "${@:3}"; }
url() { field 'it["url"]' cluster credentials "$1"; }
delete() { mainstay cluster delete "$1" --skip-final-backup --delete-backups --yes; }
back_up() { backup=$(field 'it["id"]' backup create "$@"); }

orders='CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id;'

shop() {
  mainstay cluster create shop --engine postgres "$@"
  query shop "$orders"
}

cache() {
  mainstay cluster create cache --engine valkey "$@"
  keys
}

keys() { query cache $'SET session:42 ada\nSET cart:42 tea'; }

# Sets `moment` to a second that the WAL archive of `shop` has. The statement runs after it.
archived_moment() {
  wait_until is_archived "$(date +%s)"
  sleep 2
  moment=$(date +%s)
  sleep 2
  query shop "$1"
  wait_until is_archived "$moment"
}

# Deletes half of the orders of `shop`, and sets `change` to that change's ID.
mistake() {
  query shop 'ALTER TABLE orders ADD PRIMARY KEY (id);'
  archived_moment 'DELETE FROM orders WHERE id > 500;'
  wait_until field 'it[0]' change list shop
  change=$(field 'it[0]["id"]' change list shop)
}

is_archived() { mainstay restore plan --until "$(date -u -d "@$1" +%FT%TZ)" --to shop; }

# Sets `session` to a session of `shop` that runs a long query.
long_query() {
  local find="SELECT pid FROM pg_stat_activity WHERE application_name = 'long$((++long_queries))' AND state = 'active'"
  PGAPPNAME=long$long_queries psql "$(url shop)" -c 'SELECT pg_sleep(600)' &>/dev/null &
  wait_until has_row "$find"
  session=$(psql "$(url shop)" -Atc "$find")
}

# Sets `query_id` to a top query of `shop` that has one parameter.
top_query() {
  query shop 'SELECT id AS wanted FROM orders WHERE id = 7;' >/dev/null
  query_id=$(field 'next(q["id"] for q in it["top_queries"]["queries"] if q["query"].startswith("SELECT id AS wanted"))' cluster activity shop)
}

has_row() { [[ $(psql "$(url shop)" -Atc "$1") ]]; }

dump() { printf '%s\n' "$orders" | gzip >dump.sql.gz; }

# It has one key, and no checksum.
rdb_file() { printf 'REDIS0009\xfe\x00\x00\x04cart\x03tea\xff\x00\x00\x00\x00\x00\x00\x00\x00'; }

address() { ip address replace "$1/32" dev lo; }

name_host() {
  address "$1"
  echo "$@" >>/etc/hosts
}

listens() { (: <"/dev/tcp/$1/$2"); }

# A certificate for all names of the examples, from a CA that Mainstay trusts if it starts afterwards.
certificate() {
  [[ ! -e full.pem ]] || return 0
  local new=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc)
  "${new[@]}" -subj /CN=ca -keyout test-ca.key -out test-ca.pem
  "${new[@]}" -subj /CN=example.com -keyout key.pem -out full.pem -CA test-ca.pem -CAkey test-ca.key \
    -addext basicConstraints=CA:FALSE -addext 'subjectAltName=DNS:*.example.com,IP:10.0.0.5'
  cat test-ca.pem >>/etc/ssl/certs/ca-certificates.crt
}

# The configuration and the keys of https://login.example.com/realms/staff, where nobody can sign in.
identity_provider() {
  certificate
  name_host $web_address login.example.com
  echo secret >secret.txt
  python3 - $web_address <<'END' &>identity.log &
import http.server, json, ssl, sys

ISSUER = "https://login.example.com/realms/staff"
REPLY = {name: f"{ISSUER}/{name}" for name in ("authorization_endpoint", "token_endpoint", "jwks_uri")} | {
    "issuer": ISSUER,
    "response_types_supported": ["code"],
    "subject_types_supported": ["public"],
    "id_token_signing_alg_values_supported": ["RS256"],
    "keys": [],
}

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = json.dumps(REPLY).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("full.pem", "key.pem")
server = http.server.ThreadingHTTPServer((sys.argv[1], 443), Handler)
server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
END
  wait_until listens $web_address 443
}

# The bucket `backups` at https://s3.example.com. The server checks no signatures.
s3_server() {
  certificate
  name_host $s3_address s3.example.com
  S3_IGNORE_SUBDOMAIN_BUCKETNAME=true "$DEPS/moto/bin/moto_server" -H $s3_address -p 443 -c full.pem -k key.pem &>s3.log &
  wait_until listens $s3_address 443
  s3 'create_bucket(Bucket="backups")'
  echo secret | tee secret new.key token
  cloud=(--kind s3 --endpoint https://s3.example.com --bucket backups --access-key AKIAEXAMPLE --secret-key-file secret)
}

# Calls a method of boto3's resource.
s3() {
  AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=a "$DEPS/moto/bin/python" -c \
    "import boto3; boto3.resource('s3', endpoint_url='https://s3.example.com', verify='test-ca.pem', region_name='us-east-1').$1"
}

# Deletes every object of the bucket. Sets `before_deletion` to a time at which it had them.
delete_objects() {
  sleep 1
  before_deletion=$(date -u +%FT%TZ)
  sleep 1
  s3 'Bucket("backups").objects.delete()'
}

directory_storage() { mainstay storage add "$1" --kind local --path "/mnt/$1"; }

# The user `backup` with the key in the file $2, at the host $1. It owns the directory $3.
ssh_server() {
  name_host $web_address "$1"
  mkdir -p .ssh /run/sshd "$3"
  ssh-keygen -q -t ed25519 -N '' -f host.key
  ssh-keygen -q -t ed25519 -N '' -f "$2"
  id backup || useradd backup
  usermod --shell /bin/sh --home "$3" --password '*' backup
  chown backup "$3"
  /usr/sbin/sshd -f /dev/null -h "$PWD/host.key" -o "ListenAddress $web_address" -o "AuthorizedKeysFile $PWD/$2.pub" \
    -o 'StrictModes no' -o 'Subsystem sftp internal-sftp'
  wait_until listens $web_address 22
}

# Accepts every POST request to these hosts.
webhook_server() {
  certificate
  name_host $web_address "$@"
  python3 - $web_address <<'END' &>webhooks.log &
import http.server, ssl, sys

class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(204)
        self.end_headers()

tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("full.pem", "key.pem")
server = http.server.ThreadingHTTPServer((sys.argv[1], 443), Handler)
server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
END
  wait_until listens $web_address 443
}

# A PostgreSQL that Mainstay does not run, with the empty database `shop`. The password is in the file `pw`.
other_postgres() {
  certificate
  name_host $web_address db.example.com
  local programs=(/usr/lib/postgresql/*/bin) data=/srv/postgres
  install -d -o postgres $data
  echo secret >pw
  runuser -u postgres -- "${programs[0]}/initdb" --no-sync -D $data -U app --pwfile pw -A scram-sha-256
  install -o postgres -m 600 full.pem $data/server.crt
  install -o postgres -m 600 key.pem $data/server.key
  echo 'hostssl all all all scram-sha-256' >>$data/pg_hba.conf
  runuser -u postgres -- "${programs[0]}/pg_ctl" start -D $data -l $data/log -o "-h $web_address -k $data -c ssl=on -c wal_level=logical"
  other_url=postgresql://app:secret@db.example.com/shop
  psql "${other_url%/*}/postgres" -c 'CREATE DATABASE shop'
}

# Puts the data directory on a file system that shares blocks.
reflink_disk() {
  truncate --size 8G /mnt/xfs.img
  mkfs.xfs -q /mnt/xfs.img
  mkdir /var/lib/mainstay
  mount --no-mtab -o loop /mnt/xfs.img /var/lib/mainstay
}

# Creates the user $1 with the link that a command prints, as the page behind that link does.
accept_link() {
  local token
  token=$(field 'it["url"].partition("token=")[2]' "${@:2}")
  curl --fail-with-body --silent --header 'X-Mainstay-CSRF: 1' http://127.0.0.1:8420/api/v1/welcome \
    --json "{\"token\": \"$token\", \"name\": \"$1\", \"email\": \"$1@example.org\", \"password\": \"correct horse battery\"}"
}
