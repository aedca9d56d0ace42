//! Builds of Debian's real packages, from Debian and from a local repository that gains revisions.

use super::{
    accepting, assert_refused, bundle, directories, survives_restore, tar, with_space, words,
};
use crate::support::{
    CommandOutput, Mainstay, binary, clients, decode_output, lose_data_dir, sql_load,
};
use mainstay_model::build::Build;
use mainstay_testkit::{
    apt::{SignedRepository, sha256},
    builds::Fault,
    saw, until, until_within,
};
use serde_json::{Value, json};
use std::{fs, path::Path, process::Command, time::Duration};

pub(super) const MINUTES: Duration = Duration::from_secs(240);

/// A repository that stands in for both of Debian's, with the packages of one engine.
pub(super) struct Debian {
    pub repository: SignedRepository,
    pub config: String,
    pub build: Build,
    unpacked: tempfile::TempDir,
}

impl Debian {
    pub fn with(engine: &str, main_package: &str) -> Debian {
        let unpacked = tempfile::tempdir().unwrap();
        tar(&["xf", bundle(unpacked.path(), engine).to_str().unwrap()], unpacked.path());
        let mut builds: Vec<Build> =
            serde_json::from_slice(&fs::read(unpacked.path().join("builds.json")).unwrap())
                .unwrap();
        let build = builds.remove(0);
        let mut repository = SignedRepository::start();
        let all = Vec::from_iter(build.debs().map(|release| release.name.as_str())).join(", ");
        for (file, release) in build.files.iter().zip(build.debs()) {
            let depends = if release.name == main_package { all.as_str() } else { "" };
            repository.add(
                &release.name,
                &release.version,
                depends,
                fs::read(unpacked.path().join(&file.sha256)).unwrap(),
            );
        }
        repository.publish();
        let config = repository.config(&["debian", "debian-security"], &json!([]));
        Debian { repository, config: config.display().to_string(), build, unpacked }
    }

    pub fn start_mainstay(&self) -> Mainstay {
        Mainstay::start_with(&["--engine-repositories", &self.config])
    }

    /// Publishes a security revision of OpenSSL, and drops the earlier one.
    fn publish_fix(&mut self) {
        let mut packages = self.build.files.iter().zip(self.build.debs());
        let (file, release) =
            packages.find(|(_, release)| release.name.starts_with("libssl")).unwrap();
        let content =
            [fs::read(self.unpacked.path().join(&file.sha256)).unwrap(), b"\n".to_vec()].concat();
        self.repository.add(&release.name, &format!("{}+fix1", release.version), "", content);
        self.repository.publish();
    }

    /// Publishes a library under another name, on which `main_package` then depends.
    pub fn rename_package(&mut self, old: &str, new: &str, main_package: &str) {
        let all = Vec::from_iter(self.build.debs().map(|release| release.name.as_str()));
        let all = all.join(", ").replace(old, new);
        for (file, release) in self.build.files.iter().zip(self.build.debs()) {
            let content = || fs::read(self.unpacked.path().join(&file.sha256)).unwrap();
            if release.name == old {
                // A build's ID follows from the checksums of its packages.
                self.repository.add(new, &release.version, "", [content(), vec![b'\n']].concat());
            } else if release.name == main_package {
                self.repository.add(
                    main_package,
                    &format!("{}+b1", release.version),
                    &all,
                    content(),
                );
            }
        }
        self.repository.publish();
    }

    fn recover(&self, m: &Mainstay) -> CommandOutput {
        let mut command = Command::new(binary());
        command.args(words("recover --all --yes --engine-repositories")).arg(&self.config);
        command.arg("--key").arg(m.dir.join("control-plane.kit")).arg("--data-dir").arg(m.data());
        decode_output(command.output().unwrap())
    }
}

fn is_restored(engine: &str, flags: &str) -> (Mainstay, tempfile::TempDir) {
    let parent = with_space();
    // The scripts of MariaDB work in no path with a space.
    let m = if engine == "mariadb" { Mainstay::start() } else { Mainstay::start_in(parent.path()) };
    // A version of the machine would be taken without this.
    let build = m.cli(&["engine", "install", engine])[0].clone();
    assert_eq!((&build["source"], &build["gets_fixes"]), (&json!("Debian 13"), &json!(true)));
    let version =
        format!("{}+{}", build["version"].as_str().unwrap(), build["id"].as_str().unwrap());
    let name = build["name"].as_str().unwrap();
    m.cli(&accepting(
        format!("cluster create one --engine {name} --version {version} {flags}").trim(),
    ));
    survives_restore(&m, "one");
    (m, parent)
}

#[test]
fn postgres_has_postgis_and_its_own_pooler() {
    let (m, _parent) = is_restored("postgres+postgis", "--replicas 1");
    m.psql("one", "create extension postgis; create extension pg_cron");
    let transform = "select round(ST_X(ST_Transform(ST_Point(9, 50, 4326), 25832)))";
    assert_eq!(m.psql("one", transform), "500000");
    m.cli(&words("cluster pooling one on"));
    let home = m.data().join("engines").display().to_string();
    assert!(
        m.processes().iter().any(|(_, line)| line.starts_with(&home) && line.contains("pgbouncer"))
    );
}

#[test]
fn timescaledb_is_restored() {
    is_restored("timescaledb", "");
}

#[test]
fn galera_is_restored() {
    is_restored("mariadb", "--mode multi-primary");
}

#[test]
fn redis_is_restored() {
    is_restored("redis", "--replicas 1");
}

#[test]
fn etcd_is_restored() {
    is_restored("etcd", "");
}

#[test]
fn a_window_applies_a_new_revision_under_a_writer() {
    let mut debian = Debian::with("postgres", "postgresql-17");
    let m = debian.start_mainstay();
    let first =
        m.cli(&words("cluster create shop --engine postgres --version 17 --replicas 1 --yes"));
    assert_eq!(first["build"], debian.build.id);
    assert_eq!(m.cli(&words("engine update"))["builds"], json!([]));
    m.psql("shop", "create table w (n bigint primary key)");
    let load = sql_load(m.credentials("shop"));
    load.wait_for_writes(20);

    debian.publish_fix();
    let hour = jiff::Timestamp::now().to_zoned(jiff::tz::TimeZone::UTC).hour();
    let window = format!("--window {hour}-{} --time-zone UTC", (hour + 3) % 24);
    m.cli(&words(&format!("cluster maintenance shop {window} --auto-upgrade on")));
    until_within(MINUTES, "the window is done", || {
        saw(m.cli(&words("cluster maintenance shop")))["last_maintenance"]["result"] == "done"
    });
    clients::wait_until_running(&m, "shop", 2);
    load.wait_for_writes(20);
    let acknowledged = Vec::from_iter(load.end().iter().map(u64::to_string)).join(",");
    let lost = format!(
        "select count(*) from unnest('{{{acknowledged}}}'::bigint[]) a where a not in (table w)"
    );
    let mut session = m.credentials("shop").session();
    assert_eq!(session.query(&lost).as_deref(), Some("0"));
    let build = m.cli(&words("cluster show shop"))["build"].as_str().unwrap().to_string();
    assert_ne!(build, debian.build.id);
    let servers = m.processes().into_iter().filter(|(_, line)| line.contains("/bin/postgres"));
    assert_eq!(servers.filter(|(_, line)| line.contains(&build)).count(), 2);
}

/// Creates a cluster of Valkey with one key, and waits until its build is in an off-site storage.
fn protect(m: &Mainstay, before_storing: impl FnOnce()) -> Value {
    let version = m.cli(&words("engine install valkey"))[0]["version"].clone();
    before_storing();
    let cloud = m.dir.join("cloud");
    m.cli(&words(&format!(
        "storage add cloud --kind local --offsite yes --path {}",
        cloud.display()
    )));
    m.cli(&[
        "backup",
        "control-plane",
        "--save-kit",
        m.dir.join("control-plane.kit").to_str().unwrap(),
    ]);
    let cluster = m.cli(&words(&format!(
        "cluster create cache --engine valkey --version {}",
        version.as_str().unwrap()
    )));
    m.redis("cache", &["set", "a", "kept"]);
    m.cli(&words("backup create cache"));
    m.cli(&words("backup control-plane --now"));
    until_within(MINUTES, "the build is stored", || {
        let builds = m.cli(&words("engine list --available"));
        builds
            .as_array()
            .unwrap()
            .iter()
            .any(|build| build["id"] == cluster["build"] && build["stored_in"] == json!(["cloud"]))
    });
    cluster
}

#[test]
fn a_recovery_needs_no_repository() {
    let debian = Debian::with("valkey", "valkey-server");
    let mut m = debian.start_mainstay();
    let cluster = protect(&m, || ());
    lose_data_dir(&mut m);
    debian.repository.mirror.set(Fault::Status(503));
    let requests = debian.repository.mirror.requests().len();
    let back = debian.recover(&m);
    assert_eq!((back.code, debian.repository.mirror.requests().len()), (0, requests), "{back:?}");
    m.up();
    assert_eq!(m.redis("cache", &["get", "a"]), "kept");
    assert_eq!(m.cli(&words("cluster show cache"))["build"], cluster["build"]);
}

/// Changes the signed indexes of the only build, and its entry to match them.
fn alter_indexes(cache: &Path) {
    let files = fs::read_dir(cache).unwrap().map(|entry| entry.unwrap().path());
    let entry =
        files.into_iter().find(|file| file.extension().is_some_and(|end| end == "json")).unwrap();
    let mut builds: Vec<Build> = serde_json::from_slice(&fs::read(&entry).unwrap()).unwrap();
    for index in &mut builds[0].apt.as_mut().unwrap().indexes {
        let altered =
            fs::read_to_string(cache.join(&index.release.sha256)).unwrap().replace("Date", "Data");
        index.release.sha256 = sha256(altered.as_bytes());
        fs::write(cache.join(&index.release.sha256), altered).unwrap();
    }
    fs::write(entry, serde_json::to_vec(&builds).unwrap()).unwrap();
}

#[test]
fn an_altered_bundle_is_refused_and_the_newest_build_takes_its_place() {
    let mut debian = Debian::with("valkey", "valkey-server");
    let mut m = debian.start_mainstay();
    let cluster = protect(&m, || alter_indexes(&m.data().join("engines/.cache")));
    lose_data_dir(&mut m);
    debian.repository.mirror.set(Fault::Status(503));
    let refused = debian.recover(&m);
    let printed = format!("{}{}", refused.out, refused.err);
    assert!(refused.code != 0 && printed.contains("is refused: Valkey 8.1"), "{refused:?}");
    assert!(printed.contains("no valid signature"), "{refused:?}");
    assert_eq!(directories(&m.data()), [""; 0]);

    debian.repository.mirror.set(Fault::None);
    debian.publish_fix();
    let back = debian.recover(&m);
    assert_eq!(back.code, 0, "{back:?}");
    m.up();
    assert_eq!(m.redis("cache", &["get", "a"]), "kept");
    let build = m.cli(&words("cluster show cache"))["build"].clone();
    assert!(build.is_string() && build != cluster["build"], "{build}");
}

/// Returns the text of the doctor's finding on the only cluster's vulnerabilities, if there is one.
pub(super) fn vulnerability(m: &Mainstay) -> Option<Value> {
    let report = m.try_cli(&["doctor"]).json();
    let mut findings = report["findings"].as_array().unwrap().iter();
    findings.find(|finding| finding["code"] == "known_vulnerability").cloned()
}

#[test]
fn a_cluster_leaves_its_vulnerable_build_of_conda_forge() {
    let m = Mainstay::start();
    let old = m.cli(&accepting(
        "cluster create shop --engine postgres --version 17.10 --replicas 1 --yes",
    ));
    // The two sources have versions of ICU that sort these differently.
    m.psql("shop", "create table t (s text primary key); insert into t select chr(i) || 'x' from generate_series(32, 55000) i");
    m.cli(&words("cluster extensions shop --create amcheck"));
    let backup = m.cli(&words("backup create shop"));
    assert_eq!(m.cli(&["backup", "test", backup["id"].as_str().unwrap()])["proof"], "drilled");
    let advice = "mainstay cluster upgrade shop --to 17";
    assert!(saw(vulnerability(&m)).unwrap().to_string().contains(advice));
    assert!(saw(m.cli(&words("cluster show shop")))["notes"].to_string().contains(advice));

    let upgrade = words("cluster upgrade shop --to 17 --yes");
    m.cli(&words("cluster settings shop --set mainstay.allow_vulnerable_extensions=vector"));
    m.cli(&words("cluster extensions shop --create vector"));
    assert_refused(m.try_cli(&upgrade), 4, "there is no downgrade");
    m.psql("shop", "drop extension vector");
    m.cli(&words("backup create shop"));
    let new = m.cli(&upgrade);
    assert_ne!(new["build"], old["build"]);
    m.psql("shop", "select bt_index_parent_check('t_pkey', true)");
    assert_eq!(m.psql("shop", "select count(*) from t"), "54969");
    until("the finding is gone", || saw(vulnerability(&m)).is_none());

    m.psql("shop", "create extension vector");
    until_within(MINUTES, "the extension's fault is named", || {
        saw(vulnerability(&m))
            .is_some_and(|found| found.to_string().contains("pgvector has buffer overflows"))
    });
    let copy = m.cli(&["restore", "run", backup["id"].as_str().unwrap(), "--new", "copy"]);
    assert_eq!(copy["status"], "completed");
    assert_eq!(m.cli(&words("cluster show copy"))["build"], old["build"]);
}

#[test]
fn a_makers_repository_is_one_entry() {
    let mut debian = Debian::with("redis", "redis-server");
    let config = debian.repository.config(&["debian", "debian-security", "redis"], &json!([]));
    debian.config = config.display().to_string();
    let m = debian.start_mainstay();
    assert_refused(
        m.try_cli(&words("engine install redis@8.2")),
        1,
        "redis-server in the series of 8.2",
    );

    // The packages of Redis 8.0 stand in for those of the makers' 8.2.
    let all = Vec::from_iter(debian.build.debs().map(|release| release.name.as_str())).join(", ");
    let mut packages = debian.build.files.iter().zip(debian.build.debs());
    let (server, _) = packages.find(|(_, release)| release.name == "redis-server").unwrap();
    let content = fs::read(debian.unpacked.path().join(&server.sha256)).unwrap();
    debian.repository.add("redis-server", "6:8.2.3-1rl1~trixie1", &all, content);
    debian.repository.publish();
    let build = m.cli(&words("engine install redis@8.2"))[0].clone();
    assert_eq!(
        (&build["version"], &build["source"]),
        (&json!("8.2.3"), &json!("packages.redis.io"))
    );
}
