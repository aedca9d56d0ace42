//! The extensions of PostgreSQL's builds: faulty ones are closed, and patches and upgrades bring the
//! fixed ones into every database.

use super::{
    accepting, assert_refused,
    debian::{Debian, MINUTES, vulnerability},
    directories, words,
};
use crate::support::{
    CommandOutput, Credentials, Mainstay,
    clients::{repository_root, run_when_unlocked, wait_until_running},
};
use mainstay_model::build::compare_versions;
use mainstay_testkit::{apt::deb, builds::Item, saw, until, until_within};
use serde_json::Value;
use std::{fs, path::PathBuf};

const ALLOW: &str = "mainstay.allow_vulnerable_extensions";
const VECTORS: &str = "create extension vector; create table v (id int primary key, e vector(2));
    insert into v values (1, '[1,2]'), (2, '[9,9]'); create index on v using hnsw (e vector_l2_ops)";
const NEAREST: &str = "set enable_seqscan = off; select id from v order by e <-> '[8,8]' limit 1";
const PARTITIONS: &str = "create schema partman; create extension pg_partman schema partman;
    create table events (at timestamptz not null) partition by range (at);
    select partman.create_parent('public.events', 'at', '1 day')";

fn start_with_testing() -> Mainstay {
    let repositories = repository_root().join("tests/repositories.json");
    Mainstay::start_with(&["--engine-repositories", repositories.to_str().unwrap()])
}

/// Installs Debian testing's build of the engine, and returns its pinned version.
fn install_testing(m: &Mainstay, engine: &str) -> String {
    let builds = m.cli(&words("engine list --available"));
    let is_wanted = |build: &&Value| {
        build["name"] == engine
            && build["source"] == "Debian testing"
            && !build["extensions"].to_string().contains("postgis")
    };
    let listed = builds.as_array().unwrap().iter().find(is_wanted).unwrap();
    let build = m.cli(&["engine", "install", listed["id"].as_str().unwrap()])[0].clone();
    format!("{}+{}", build["version"].as_str().unwrap(), build["id"].as_str().unwrap())
}

fn create(m: &Mainstay, name: &str, flags: &str) {
    m.cli(&accepting(&format!("cluster create {name} --yes {flags}")));
}

fn allow(m: &Mainstay, cluster: &str, names: &str) {
    run_when_unlocked(m, &words(&format!("cluster settings {cluster} --set {ALLOW}={names}")));
}

fn in_database(m: &Mainstay, database: &str) -> Credentials {
    Credentials { database: database.into(), ..m.credentials("shop") }
}

#[track_caller]
fn query(login: &Credentials, sql: &str) -> String {
    let output = login.psql(sql);
    assert_eq!(output.code, 0, "{sql}: {}", output.err);
    output.out.trim().lines().last().unwrap_or_default().into()
}

fn version_of(login: &Credentials, extension: &str) -> String {
    query(login, &format!("select extversion from pg_extension where extname = '{extension}'"))
}

/// Asserts that a refusal names the fault and both ways to get the extension.
#[track_caller]
fn assert_closed(output: &CommandOutput, cluster: &str, fault: &str) {
    let printed = format!("{}{}", output.out, output.err);
    let upgrade = format!("mainstay cluster upgrade {cluster} --to 18");
    let setting = format!("mainstay cluster settings {cluster} --set {ALLOW}=");
    assert_ne!(output.code, 0, "{output:?}");
    for part in [fault, &upgrade, &setting] {
        assert!(printed.contains(part), "{part}: {output:?}");
    }
}

/// Migrates the database of `shop` into the cluster `to`.
fn migrate(m: &Mainstay, to: &str) -> CommandOutput {
    let Credentials { user, password, database, host, port } = m.credentials("shop");
    let file = m.dir.join("password");
    fs::write(&file, password).unwrap();
    m.try_cli(&words(&format!(
        "migration start {to} --from postgresql://{user}@{host}:{port}/{database} \
         --password-file {} --tls off --trust-source --method once --yes",
        file.display()
    )))
}

#[test]
fn a_faulty_extension_is_closed_until_it_is_allowed() {
    let m = Mainstay::start();
    create(&m, "shop", "--engine postgres --version 17");
    let shop = m.credentials("shop");
    assert_closed(&shop.psql("create extension vector"), "shop", "buffer overflows");
    query(&shop, "create database bare template template0");
    let pretended = format!("set {ALLOW} = pg_partman; create extension pg_partman");
    assert_closed(&in_database(&m, "bare").psql(&pretended), "shop", "CVE-2026-61781");
    for (name, fault) in [("pgvector", "buffer overflows"), ("pg_partman", "CVE-2026-61781")] {
        let refused = m.try_cli(&["cluster", "extensions", "shop", "--create", name]);
        assert_closed(&refused, "shop", fault);
    }
    query(&shop, "create extension hstore; create extension bloom");
    let misnamed = format!("cluster settings shop --set {ALLOW}=pgvector");
    assert_refused(m.try_cli(&words(&misnamed)), 2, "example: vector");

    allow(&m, "shop", "vector");
    query(&shop, VECTORS);
    assert_closed(&shop.psql(PARTITIONS), "shop", "=vector,pg_partman");
    allow(&m, "shop", "vector,pg_partman");
    query(&shop, PARTITIONS);

    // Without the consent, the database keeps its extensions, and so do its backups.
    run_when_unlocked(&m, &words(&format!("cluster settings shop --reset {ALLOW}")));
    assert_closed(&in_database(&m, "bare").psql(VECTORS), "shop", "buffer overflows");
    query(&shop, "create extension if not exists vector");
    m.cli(&words("cluster extensions shop --create vector"));
    let backup = m.cli(&words("backup create shop"));
    let backup = backup["id"].as_str().unwrap();
    assert_eq!(m.cli(&["backup", "test", backup])["proof"], "drilled");
    let extract = format!("restore extract {backup} --database shop --as earlier --to shop --yes");
    m.cli(&words(&extract));
    let earlier = in_database(&m, "earlier");
    assert_eq!(query(&earlier, NEAREST), "2");
    let again = earlier.psql("drop extension vector cascade; create extension vector");
    assert_closed(&again, "shop", "buffer overflows");
    m.cli(&["restore", "run", backup, "--new", "copy"]);
    assert_eq!(query(&m.credentials("copy"), NEAREST), "2");

    create(&m, "new", "--engine postgres --version 17");
    let dump = m.dir.join("dump.sql");
    fs::write(&dump, "CREATE EXTENSION IF NOT EXISTS vector WITH SCHEMA public;\n").unwrap();
    let import = format!("migration start new --file {} --yes", dump.display());
    assert_closed(&m.try_cli(&words(&import)), "new", "buffer overflows");
    assert_closed(&migrate(&m, "new"), "new", "buffer overflows");
    assert_eq!(version_of(&m.credentials("new"), "vector"), "");
}

#[test]
fn the_builds_of_conda_forge_reach_the_fixed_pgvector() {
    let m = start_with_testing();
    let fixed = install_testing(&m, "postgres");
    for (name, version) in [("shop", "17.10"), ("later", "18.6+f801a7a6da25")] {
        create(&m, name, &format!("--engine postgres --version {version}"));
        let login = m.credentials(name);
        assert_closed(&login.psql(VECTORS), name, "buffer overflows");
        allow(&m, name, "vector");
        query(&login, VECTORS);
        run_when_unlocked(&m, &words(&format!("cluster settings {name} --reset {ALLOW}")));
        // The script of this one calls functions, and 18 has a newer one than 17.
        m.cli(&words(&format!("cluster extensions {name} --create pg_stat_statements")));
        m.cli(&["backup", "create", name]);
        let upgraded = m.try_cli(&words(&format!("cluster upgrade {name} --to 18 --yes")));
        assert!(upgraded.code == 0 && !upgraded.err.contains("ALTER EXT"), "{upgraded:?}");
        assert!(fixed.ends_with(upgraded.json()["build"].as_str().unwrap()), "{upgraded:?}");
        let outdated = "select string_agg(name, ' ') from pg_available_extensions
            where installed_version <> default_version";
        assert_eq!(query(&login, outdated), "");
        assert!(compare_versions(&version_of(&login, "vector"), "0.8.7").is_ge());
        assert_eq!(query(&login, NEAREST), "2");
    }

    // On this build, the owner needs no consent, and can create every extension of a package.
    let shop = m.credentials("shop");
    query(&shop, "create extension pg_cron");
    query(&shop, "create database fresh");
    let fresh = in_database(&m, "fresh");
    for name in ["hypopg", "ip4r", "rum", "pg_hint_plan", "pg_repack", "pgaudit", "amcheck"] {
        query(&fresh, &format!("create extension {name}"));
    }
    query(&fresh, VECTORS);
    query(&fresh, PARTITIONS);
    query(&fresh, "call partman.run_maintenance_proc()");
    assert_eq!(query(&shop, "select cron.schedule('0 3 * * *', 'select 1')"), "1");
}

#[test]
fn debians_17_reaches_the_fixed_extensions() {
    let m = start_with_testing();
    create(&m, "shop", "--engine postgres --version 17");
    allow(&m, "shop", "vector,pg_partman");
    let mut login = m.credentials("shop");
    query(&login, VECTORS);
    query(&login, PARTITIONS);
    query(
        &login,
        "create view ids as select id from v; alter table v alter id set (n_distinct = -1)",
    );
    m.cli(&words("backup create shop"));
    let fixed = install_testing(&m, "postgres");
    let upgraded = m.try_cli(&words("cluster upgrade shop --to 18 --yes"));
    if compare_versions(&fixed, "18.7").is_lt() {
        assert_refused(upgraded, 4, "it lacks the security fixes of November 2026");
        create(&m, "new", &format!("--engine postgres --version {fixed}"));
        let migrated = migrate(&m, "new");
        assert_eq!(migrated.code, 0, "{migrated:?}");
        login = m.credentials("new");
    } else {
        assert_eq!(upgraded.code, 0, "{upgraded:?}");
    }
    assert!(compare_versions(&version_of(&login, "pg_partman"), "5.5.0").is_ge());
    assert_eq!(query(&login, NEAREST), "2");
    assert_eq!(query(&login, "select parent_table from partman.part_config"), "public.events");
    query(&login, "call partman.run_maintenance_proc()");
}

#[test]
fn timescaledb_reaches_its_fixed_version_by_a_migration() {
    let m = start_with_testing();
    create(&m, "shop", "--engine timescaledb --version 17");
    m.psql(
        "shop",
        "create table m (at timestamptz not null, v int); select create_hypertable('m', 'at');
         insert into m select now() - g * interval '1 day', g from generate_series(1, 30) g",
    );
    m.cli(&words("backup create shop"));
    let fixed = install_testing(&m, "timescaledb");
    let upgrade = m.try_cli(&words("cluster upgrade shop --to 18 --yes"));
    assert_refused(upgrade, 4, "mainstay migration start NAME --from URL");

    create(&m, "new", &format!("--engine timescaledb --version {fixed}"));
    let migrated = migrate(&m, "new");
    assert_eq!(migrated.code, 0, "{migrated:?}");
    let owner = m.credentials("new");
    assert!(compare_versions(&version_of(&owner, "timescaledb"), "2.31.0").is_ge());
    let shown = m.cli(&words("db-user create new reader --access read-only"));
    let password = shown["password"].as_str().unwrap().into();
    let reader = Credentials { user: "reader".into(), password, ..owner.clone() };
    let drop = "select _timescaledb_functions.drop_chunk(c) from show_chunks('m') c";
    let dropped = reader.psql(&format!("begin read write; {drop}; commit"));
    assert!(dropped.err.contains("must be owner"), "{dropped:?}");
    assert_eq!(query(&reader, "select count(*), sum(v) from m"), "30|465");
    query(&owner, "select drop_chunks('m', now() - interval '14 days')");
    let backup = m.cli(&words("backup create new"));
    assert_eq!(m.cli(&["backup", "test", backup["id"].as_str().unwrap()])["proof"], "drilled");
}

/// Returns the directory of the only build.
fn home(m: &Mainstay) -> PathBuf {
    m.data().join("engines").join(directories(&m.data()).remove(0))
}

/// Returns a package for PostgreSQL 17 with the scripts that the only build of `m` has for an
/// extension, and with these files, which take precedence.
fn scripts_package(m: &Mainstay, extension: &str, mut files: Vec<(String, Vec<u8>)>) -> Vec<u8> {
    for entry in fs::read_dir(home(m).join("usr/share/postgresql/18/extension")).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        let target = format!("./usr/share/postgresql/17/extension/{name}");
        if name.starts_with(extension) && files.iter().all(|(given, _)| *given != target) {
            files.push((target, fs::read(&path).unwrap()));
        }
    }
    deb(&Vec::from_iter(files.iter().map(|(path, content)| Item::File(path, content))))
}

#[test]
fn a_patch_updates_the_extensions_once_it_cannot_be_rolled_back() {
    let mut debian = Debian::with("postgres@17", "postgresql-17");
    let pauses = tempfile::tempdir().unwrap();
    let pause_dir = pauses.path().to_str().unwrap();
    let mut m =
        Mainstay::start_with(&["--engine-repositories", &debian.config, "--pause-dir", pause_dir]);
    create(&m, "shop", "--engine postgres --version 17 --replicas 1");
    allow(&m, "shop", "pg_partman");
    let shop = m.credentials("shop");
    query(&shop, "create database blocked");
    let blocked = in_database(&m, "blocked");
    for login in [&shop, &blocked] {
        query(login, PARTITIONS);
    }
    // The update drops this function.
    query(&blocked, "create view uses as select 1 from partman.check_subpart_sameconfig('a.b')");
    query(&shop, "create extension hypopg");
    let old_backup = m.cli(&words("backup create shop"));

    let testing = start_with_testing();
    install_testing(&testing, "postgres");
    let partman = scripts_package(&testing, "pg_partman", vec![]);
    debian.repository.add("postgresql-17-partman", "5.5.0-1", "", partman);
    // The scripts of hypopg 1.4.2 work with its old library.
    let library = "usr/lib/postgresql/17/lib/hypopg.so";
    let control = "usr/share/postgresql/17/extension/hypopg.control";
    let raised = fs::read_to_string(home(&m).join(control)).unwrap().replace("1.4.1", "1.4.2");
    let files = vec![
        (format!("./{library}"), fs::read(home(&m).join(library)).unwrap()),
        (format!("./{control}"), raised.into_bytes()),
    ];
    let hypopg = scripts_package(&testing, "hypopg", files);
    debian.repository.add("postgresql-17-hypopg", "1.4.2-1", "", hypopg);
    drop(testing);
    debian.repository.publish();
    let build = m.cli(&words("engine update"))["builds"][0].clone();
    m.cli(&["engine", "install", build.as_str().unwrap()]);

    // The patch is cancelled when the promoted replica runs the new build already.
    fs::write(pauses.path().join("restart_cluster.primary"), "").unwrap();
    let patch = m.cli(&words("cluster upgrade shop --no-wait --yes"));
    let patch = patch["id"].as_str().unwrap();
    until_within(MINUTES, "the patch pauses", || pauses.path().join("paused").exists());
    m.cli(&["operation", "cancel", patch, "--no-wait"]);
    m.kill();
    m.up();
    until_within(MINUTES, "the patch is rolled back", || {
        saw(m.cli(&["operation", "show", patch]))["finished_at"].is_string()
    });
    wait_until_running(&m, "shop", 2);
    assert_eq!(m.cli(&words("cluster show shop"))["build"], debian.build.id);
    assert_eq!(version_of(&shop, "pg_partman"), "5.2.4");

    let patched = until("the patch starts", || {
        Some(saw(m.try_cli(&words("cluster upgrade shop --yes")))).filter(|run| run.code != 4)
    });
    assert_eq!((patched.code, &patched.json()["build"]), (0, &build), "{patched:?}");
    assert_eq!(version_of(&shop, "pg_partman"), "5.5.0");
    assert_eq!(version_of(&shop, "hypopg"), "1.4.2");
    let of_others = "select count(*) from pg_proc where pronamespace = 'partman'::regnamespace
        and proowner::regrole::text <> current_user";
    assert_eq!(query(&shop, of_others), "0");
    assert_eq!(query(&shop, "select maintenance_role from partman.part_config"), shop.user);
    query(&shop, "call partman.run_maintenance_proc()");

    let update = "cluster extensions shop --create pg_partman --database blocked";
    assert!(patched.err.contains(update), "{patched:?}");
    until_within(MINUTES, "the doctor names the database", || {
        let finding = saw(vulnerability(&m)).unwrap_or_default().to_string();
        finding.contains("CVE-2026-61781") && finding.contains(update)
    });
    query(&blocked, "drop view uses");
    run_when_unlocked(&m, &words(update));
    until("the finding is gone", || saw(vulnerability(&m)).is_none());

    let restore = format!("restore run {} --to shop --yes", old_backup["id"].as_str().unwrap());
    run_when_unlocked(&m, &words(&restore));
    until("the restored data is updated", || saw(version_of(&shop, "pg_partman")) == "5.5.0");
}

#[test]
fn another_icu_is_no_patch() {
    let mut debian = Debian::with("postgres@17", "postgresql-17");
    let m = debian.start_mainstay();
    create(&m, "shop", "--engine postgres --version 17");
    m.psql("shop", "create table t (s text collate \"de-x-icu\" primary key)");
    let index_file = "select pg_relation_filenode('t_pkey')";
    let before = m.psql("shop", index_file);

    debian.rename_package("libicu76", "libicu80", "postgresql-17");
    let hour = jiff::Timestamp::now().to_zoned(jiff::tz::TimeZone::UTC).hour();
    let window = format!("--window {hour}-{} --time-zone UTC", (hour + 3) % 24);
    m.cli(&words(&format!("cluster maintenance shop {window} --auto-upgrade on")));
    // The window tries again until its end, and records the reason only then.
    until_within(MINUTES, "the window refuses the build", || {
        m.log().contains("which needs `mainstay cluster upgrade shop`")
    });
    assert_eq!(m.cli(&words("cluster show shop"))["build"], debian.build.id);

    run_when_unlocked(&m, &words("backup create shop"));
    run_when_unlocked(&m, &words("cluster upgrade shop --yes"));
    assert_ne!(m.cli(&words("cluster show shop"))["build"], debian.build.id);
    assert_ne!(m.psql("shop", index_file), before);
}
