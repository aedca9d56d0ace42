#!/usr/bin/env bash
# Fetches a program that tests use and unpacks it into DIR, beside the system, which stays as it is.
#
# Usage: scripts/fetch.sh NAME DIR     then, for an engine: MAINSTAY_ENGINE_DIRS=DIR scripts/test.sh ...
set -euo pipefail

# Every program is one row.
fetch() {
  case $name in
  valkey) build valkey@8.1 ;;
  valkey9) build valkey@9 ;;
  redis8) build redis@8 ;;
  postgresql17) build timescaledb@17 ;;
  postgresql18) build postgres@18 ;;
  mariadb) build mariadb@11.8 ;;
  mariadb10) build mariadb@10.11 ;;
  mysql) build mysql@9.7 ;;
  mysql84) build mysql@8.4 ;;
  etcd) build etcd@3.5 ;;
  rabbitmq) build rabbitmq@4.3 ;;
  rabbitmq42) build rabbitmq@4.2 ;;
  rabbitmq41) rabbitmq 4.1.3 ;;
  opensearch) opensearch 2.19.1 ;;
  opensearch-client) opensearch_client ;;
  kafka) kafka 4.4.0 ;;
  kafka43) kafka 4.3.0 ;;
  keycloak) keycloak 26.7.3 ;;
  debezium) debezium 3.3.2.Final ;;
  django) python django-requirements.txt ;;
  synapse) python synapse-requirements.txt ;;
  django-rq) python django-rq-requirements.txt ;;
  wagtail) python wagtail-requirements.txt ;;
  gitea) conda gitea=1.25.5 ;;
  php-applications) build php-applications ;;
  clickhouse) chdb 26.11.1 ;;
  cluster-clients) cluster_clients 8.2.1 6.2.0 ;;
  app-clients) app_clients ;;
  released) released 23d561c ;;
  third-release) released 8d7ff56 ;;
  last-release) released 2bab038 ;;
  linters) python linter-requirements.txt ;;
  minio) conda minio-server=2025.01.20.14.49.07 ;;
  opentofu) conda opentofu=1.11.5 ;;
  moto) python moto-requirements.txt ;;
  *) say "unknown program" >&2; exit 2 ;;
  esac
}

say() { printf 'fetch %s: %s\n' "$name" "$*"; }

# One of Mainstay's builds, or of tests/repositories.json, by the program that was compiled last.
build() {
  [[ ! -d $dir/library ]] || rm -r "$dir" # the layout of an earlier version of this script
  [[ ! -e $dir/usr ]] || exit 0
  local program newest=''
  for program in "$here"/../target/{debug,release}/mainstay; do [[ ! $program -nt $newest ]] || newest=$program; done
  [[ -n $newest ]] || { say "it needs Mainstay; run: cargo build -p mainstay" >&2; exit 1; }
  MAINSTAY_ENGINE_REPOSITORIES=${MAINSTAY_ENGINE_REPOSITORIES:-$here/../tests/repositories.json} "$newest" engine install "$1" --into "$dir" >/dev/null
}

# conda-forge's build lacks the security plugin, which the official packages have. It runs on the machine's Java.
opensearch() {
  begin usr/share/opensearch micromamba mvn
  micromamba create -q -y --no-deps --always-copy -p "$work" -c conda-forge "opensearch=$1" >/dev/null
  maven copy "-DoutputDirectory=$work" "-Dartifact=org.opensearch.plugin:opensearch-security:$1.0:zip"
  python3 -m zipfile -e "$work"/opensearch-security-*.zip "$work/libexec/opensearch/plugins/opensearch-security"
  finish "$work/libexec/opensearch"
}

opensearch_client() {
  begin opt/client python3
  library opensearch-py==2.8.0 "$work/client" Events==0.5 certifi==2026.10.19.post1 charset-normalizer==3.5.3 idna==3.22 \
    python-dateutil==4.0.0 requests==2.34.2 tzdata==2026.6 urllib3==2.8.1
  finish "$work/client"
}

# The programs of a package of conda-forge that needs no other.
conda() {
  begin usr/bin micromamba
  micromamba create -q -y --no-deps --always-copy -p "$work" -c conda-forge "$1" >/dev/null
  finish "$work/bin"
}

# A version of which Mainstay has no build. Erlang's files name their directory, so they are not moved afterwards.
rabbitmq() {
  begin usr/lib/rabbitmq micromamba
  micromamba create -q -y --always-copy -p "$dir/usr" -c conda-forge "rabbitmq-server=$1" erlang=27 >/dev/null ||
    { rm -rf "${dir:?}/usr"; exit 1; }
  chmod -R a+rX "$dir"
  say "done: $dir"
}

# The jars of its release, which has scripts besides.
kafka() {
  local mirror=()
  # The test of imports runs this version. MirrorMaker's jars work only with the other jars of their own version.
  if [[ $name == kafka43 ]]; then
    mirror=("org.apache.kafka:connect-mirror:$1")
    [[ -e $dir/opt/kafka/libs/connect-mirror-$1.jar ]] || rm -rf "${dir:?}/opt"
  fi
  begin opt/kafka mvn java python3
  jars "$work/kafka/libs" org.apache.kafka:{kafka_2.13,kafka-tools}:"$1" org.apache.logging.log4j:log4j-slf4j-impl:2.25.5 "${mirror[@]}"
  # For tests. Debian's librdkafka is too old to log in with SCRAM.
  library confluent-kafka==2.12.2 "$work/kafka/client"
  finish "$work/kafka"
}

debezium() {
  begin opt/debezium mvn java
  jars "$work/debezium" io.debezium:debezium-{embedded,connector-postgres,connector-mysql}:"$1"
  finish "$work/debezium"
}

keycloak() {
  begin "opt/keycloak-$1" mvn java
  maven copy "-DoutputDirectory=$work" "-Dartifact=org.keycloak:keycloak-quarkus-dist:$1:tar.gz"
  tar -xzf "$work"/*.tar.gz -C "$work"
  JAVA_OPTS_APPEND=-XX:TieredStopAtLevel=1 "$work/keycloak-$1/bin/kc.sh" build --db=postgres >/dev/null
  finish "$work/keycloak-$1"
}

# No package has the server. This is its engine as a library, behind a stub of its program.
chdb() {
  [[ ! -e $dir/usr/lib/chdb ]] || install -Dm755 "$here/../tests/stubs/clickhouse" "$dir/usr/bin/clickhouse"
  begin usr/lib/chdb python3
  library "chdb-core==$1" "$work/chdb"
  finish "$work/chdb"
  install -Dm755 "$here/../tests/stubs/clickhouse" "$dir/usr/bin/clickhouse"
}

# redis-py and ioredis, which pins what it needs.
cluster_clients() {
  begin opt/clients python3 npm
  library "redis==$1" "$work/clients/python"
  npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$work/clients" "ioredis@$2"
  finish "$work/clients"
}

# The libraries of the dashboard's snippets, Knex and SQLAlchemy.
app_clients() {
  [[ -e $dir/opt/clients/python/sqlalchemy ]] || rm -rf "${dir:?}/opt"
  begin opt/clients python3 npm
  library psycopg==3.3.11 "$work/clients/python" psycopg-binary==3.3.11 typing-extensions==4.16.0 PyMySQL==1.2.4 \
    SQLAlchemy==2.1.10 redis==8.2.1 async-timeout==5.0.1
  npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$work/clients" \
    pg@8.23.1 pg-connection-string@2.14.1 mysql2@3.27.0 knex@3.3.0 redis@6.4.0
  finish "$work/clients"
}

# Mainstay itself as it was released, without its dashboard. It needs a clone with that commit.
released() {
  # `last-release` names another commit after each release, so a file says which one was built.
  [[ -e $dir/usr/lib/mainstay/$1 ]] || rm -rf "${dir:?}/usr"
  begin usr/lib/mainstay git cargo
  mkdir -p "$work/mainstay"
  touch "$work/mainstay/$1"
  git -C "$here/.." archive "$1" | tar -x -C "$work"
  say "building Mainstay of $1"
  (cd "$work" && CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 cargo build -q --locked --target-dir "${CARGO_TARGET_DIR:-target}" -p mainstay)
  (cd "$work" && cp "${CARGO_TARGET_DIR:-target}/debug/mainstay" mainstay)
  finish "$work/mainstay"
}

# Ends the script if DIR has the path $1 already, or one of the other programs is missing.
begin() {
  home=$dir/$1 work=$dir/.work
  shift
  [[ ! -e $home ]] || exit 0
  for program; do command -v "$program" >/dev/null || { say "it needs $*" >&2; exit 1; }; done
  # Tests take the directory to mean that the server is there.
  trap 'rm -rf "$work"; [[ -e $dir/usr || -e $dir/opt ]] || rm -rf "$dir"' EXIT
  rm -rf "$work"
}

# The Python package $1 into the directory $2, and any that follow.
library() {
  python3 -m venv "$work/pip"
  "$work/pip/bin/pip" install -q --disable-pip-version-check --no-deps --target "$2" "$1" "${@:3}"
}

finish() {
  chmod -R a+rX "$1"
  mkdir -p "${home%/*}"
  mv "$1" "$home"
  say "done: $dir"
}

# Copies artifacts of Maven, each as GROUP:NAME:VERSION, and all that they need into the directory $1.
jars() {
  local jar group artifact version dependencies=''
  for jar in "${@:2}"; do
    IFS=: read -r group artifact version <<<"$jar"
    dependencies+="<dependency><groupId>$group</groupId><artifactId>$artifact</artifactId><version>$version</version></dependency>"
  done
  mkdir -p "$work"
  echo "<project><modelVersion>4.0.0</modelVersion><groupId>a</groupId><artifactId>a</artifactId><version>1</version>" \
    "<dependencies>$dependencies</dependencies></project>" >"$work/pom.xml"
  maven copy-dependencies -f "$work/pom.xml" "-DoutputDirectory=$1"
}

# One at a time: they share Maven's own directory.
maven() { flock "${dir%/*}" mvn -q -B "org.apache.maven.plugins:maven-dependency-plugin:3.6.1:$1" "${@:2}"; }

# A Python environment with what a list of pinned packages names.
python() {
  local wanted=$here/$1
  if [[ -x $dir/bin/python ]] && cmp -s "$wanted" "$dir/requirements.txt"; then
    return
  fi
  # The list goes in last: an interrupted run is begun anew.
  rm -rf "$dir"
  python3 -m venv "$dir"
  say "installing the packages of $1"
  "$dir/bin/pip" install -q --disable-pip-version-check -r "$wanted"
  cp "$wanted" "$dir/requirements.txt"
  say "done: $dir"
}

here=$(cd "$(dirname "$0")" && pwd)
name=${1:?NAME is missing} dir=$(realpath -m "${2:?DIR is missing}")
# What is there is replaced, so it has to be a program that was fetched before.
if find "$dir" -mindepth 1 -maxdepth 1 2>/dev/null | grep -qvE '/(usr|opt|library|\.self-contained|\.work|bin|include|lib|lib64|share|pyvenv\.cfg|requirements\.txt)$'; then
  say "$dir has other files" >&2
  exit 1
fi
fetch
