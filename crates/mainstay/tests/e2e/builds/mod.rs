//! Engines that Mainstay installs, with the real packages of the channel.

pub mod channel;
mod debian;
mod etcd;
mod extensions;
mod maintenance;
mod rolling;
mod sources;
mod updates;

use crate::{
    storage::recover::RecoveryStorage,
    support::{
        CommandOutput, Mainstay, binary,
        clients::{self, Client},
        decode_output,
        fleet::Fleet,
        lose_data_dir,
    },
};
use mainstay_testkit::{
    Disk,
    builds::{Fault, Mirror},
    saw, until,
};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::LazyLock,
};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// The option that accepts every vulnerability that Mainstay knows.
static ACCEPT_ALL: LazyLock<String> = LazyLock::new(|| {
    let advisories: Vec<Value> = serde_json::from_str(mainstay_engines::ADVISORIES).unwrap();
    let ids = Vec::from_iter(advisories.iter().map(|advisory| advisory["id"].as_str().unwrap()));
    format!("--accept-vulnerabilities={}", ids.join(","))
});

/// The words of a `cluster create` that may get a vulnerable build.
fn accepting(line: &str) -> Vec<&str> {
    [words(line), vec![ACCEPT_ALL.as_str()]].concat()
}

#[track_caller]
fn assert_refused(output: CommandOutput, code: i32, text: &str) {
    assert!(output.code == code, "{output:?}");
    assert!(output.err.contains(text), "{output:?}");
}

/// The directories of builds, complete or not.
fn directories(data: &Path) -> Vec<String> {
    let names = fs::read_dir(data.join("engines"))
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.file_name().into_string().unwrap());
    names.filter(|name| name != ".cache").collect()
}

fn tar(args: &[&str], dir: &Path) {
    assert!(Command::new("tar").args(args).current_dir(dir).status().unwrap().success());
}

pub fn bundle(dir: &Path, engine: &str) -> PathBuf {
    let file = dir.join("engines.tar");
    let made = decode_output(
        Command::new(binary())
            .args(["engine", "bundle", engine, "--file"])
            .arg(&file)
            .output()
            .unwrap(),
    );
    assert_eq!(made.code, 0, "{made:?}");
    file
}

/// A mirror that has Valkey 9.
fn mirror() -> Mirror {
    let dir = tempfile::tempdir().unwrap();
    tar(&["xf", bundle(dir.path(), "valkey@9").to_str().unwrap()], dir.path());
    let builds: Value =
        serde_json::from_slice(&fs::read(dir.path().join("builds.json")).unwrap()).unwrap();
    let file = |file: &Value| {
        (
            file["path"].as_str().unwrap().into(),
            fs::read(dir.path().join(file["sha256"].as_str().unwrap())).unwrap(),
        )
    };
    Mirror::serve(builds[0]["files"].as_array().unwrap().iter().map(file).collect())
}

#[test]
fn a_missing_engine_is_offered_pinned_and_recovered() {
    let mut m = Mainstay::start();
    let kept = RecoveryStorage::create(&m);
    let create =
        &format!("cluster create cache --engine valkey --version 9 --replicas 1 {}", *ACCEPT_ALL);
    assert_refused(m.try_cli(&words(create)), 2, "repeat this command with --yes");
    assert_refused(
        m.try_cli(&words(&format!("{create} --yes --no-install"))),
        2,
        "mainstay engine install valkey@9.",
    );
    assert_refused(m.try_cli(&words(&format!("{create} --yes --plan nothing"))), 2, "plan");
    assert_eq!(m.cli(&words(&format!("{create} --yes --dry-run")))["kind"], "install_engine");
    assert_eq!(directories(&m.data()), [""; 0]);

    let cluster = m.cli(&words(&format!("{create} --yes")));
    let build = cluster["build"].as_str().unwrap();
    assert_eq!(
        directories(&m.data()),
        [format!("valkey-{}-{build}", cluster["version"].as_str().unwrap())]
    );
    m.redis("cache", &["set", "a", "kept"]);
    assert_eq!(m.cli(&words("backup create cache --storage second"))["engine_build"], build);
    assert_refused(m.try_cli(&words("engine remove valkey@9")), 4, "cluster cache");

    lose_data_dir(&mut m);
    let planned = kept.recovered(&m.data(), &["--cluster", "cache", "--dry-run"]);
    assert!(planned.code == 0, "{planned:?}");
    assert!(planned.out.contains("Valkey 9."), "{planned:?}");
    assert!(!m.data().exists(), "{planned:?}");
    assert_refused(kept.recovered(&m.data(), &["--cluster", "cache"]), 4, "--yes");
    let back = kept.recovered(&m.data(), &["--cluster", "cache", "--yes"]);
    assert_eq!((back.code, &back.json()["build"]), (0, &cluster["build"]), "{back:?}");
    m.up();
    assert_eq!(m.redis("cache", &["get", "a"]), "kept");
}

#[test]
fn the_recovery_of_a_machine_installs_the_build() {
    let mut m = Mainstay::start();
    let kit = m.dir.join("control-plane.kit");
    m.cli(&words(&format!(
        "storage add cloud --kind local --offsite yes --path {}",
        m.dir.join("cloud").display()
    )));
    m.cli(&["backup", "control-plane", "--save-kit", kit.to_str().unwrap()]);
    m.cli(&accepting("cluster create cache --engine valkey --version 9 --yes"));
    m.redis("cache", &["set", "a", "kept"]);
    m.cli(&words("backup create cache"));
    m.cli(&words("backup control-plane --now"));
    let builds = directories(&m.data());
    lose_data_dir(&mut m);

    let back = decode_output(
        Command::new(binary())
            .args(words("recover --all --yes --key"))
            .arg(kit)
            .arg("--data-dir")
            .arg(m.data())
            .output()
            .unwrap(),
    );
    assert_eq!((back.code, directories(&m.data())), (0, builds), "{back:?}");
    m.up();
    assert_eq!(m.redis("cache", &["get", "a"]), "kept");
}

#[test]
fn changed_and_lost_files_come_back_and_an_unused_build_goes() {
    let mut m = Mainstay::start();
    m.cli(&accepting("cluster create cache --engine valkey --version 9 --yes"));
    m.redis("cache", &["set", "a", "kept"]);
    let home = m.data().join("engines").join(directories(&m.data()).remove(0));
    fs::remove_file(home.join("usr/bin/valkey-server")).unwrap();
    assert_refused(m.try_cli(&words("engine verify")), 8, "mainstay engine install valkey@9.");
    assert!(m.try_cli(&words("engine install valkey 9")).err.contains("repaired 1 file"));
    assert_eq!(m.cli(&words("engine verify valkey"))[0]["state"], "intact");

    m.cli(&words("backup create cache"));
    assert_eq!(
        decode_output(
            Command::new(binary())
                .args(["down", "--engines", "--data-dir"])
                .arg(m.data())
                .output()
                .unwrap()
        )
        .code,
        0
    );
    m.wait_for_exit();
    fs::remove_dir_all(&home).unwrap();
    m.up();
    until("the node runs with the build installed again", || {
        saw(m.credentials("cache").redis(&["get", "a"])).out.trim() == "kept"
    });

    clients::run_when_unlocked(&m, &words("cluster delete cache --yes"));
    assert_refused(m.try_cli(&words("engine remove valkey")), 4, "backup bk_");
    m.cli(&words("cluster delete cache --now --yes"));
    m.cli(&words("engine remove valkey"));
    assert_eq!(
        (
            directories(&m.data()).len(),
            fs::read_dir(m.data().join("engines/.cache")).unwrap().count()
        ),
        (0, 0)
    );
}

#[test]
fn postgres_keeps_its_build_until_it_is_upgraded() {
    let Some(m) = clients::start_with_engine("postgresql17") else { return };
    let package = m.cli(&words("cluster create old --engine postgres --version 17 --yes"));
    assert_eq!((&package["build"], directories(&m.data()).len()), (&Value::Null, 0));
    let version =
        m.cli(&words("engine install postgres@17.10"))[0]["version"].as_str().unwrap().to_string();
    let shop = m.cli(&accepting(&format!(
        "cluster create shop --engine postgres --version {version} --replicas 1"
    )));
    m.cli(&words("cluster settings shop --set mainstay.allow_vulnerable_extensions=vector"));
    m.psql("shop", "create extension vector; drop extension vector");
    m.cli(&words("cluster extensions shop --create vector"));
    // Versions of ICU sort these differently.
    let keys = "create table t(s text primary key); insert into t select chr(i) || 'x' from generate_series(32, 55000) i";
    let missed = "set enable_seqscan = off; select count(*) from t where not exists (select from t u where u.s = t.s offset 0)";
    m.psql("shop", &format!("{keys}; create table v as select '[1,2]'::vector as v"));
    let backup = m.cli(&words("backup create shop"));
    assert_eq!(
        m.cli(&["restore", "run", backup["id"].as_str().unwrap(), "--new", "copy"])["status"],
        "completed"
    );
    assert_eq!(m.cli(&words("cluster show copy"))["build"], shop["build"]);
    m.cli(&words("cluster restart shop"));
    assert_eq!(m.psql("shop", "show server_version"), version);

    assert_refused(m.try_cli(&words("cluster upgrade old")), 4, "--to 18.");
    assert_refused(m.try_cli(&words("cluster upgrade old --to 18 --yes")), 4, "backup create old");
    assert_eq!(directories(&m.data()).len(), 1);
    assert!(
        m.cli(&words("cluster upgrade shop --to 18 --yes"))["version"]
            .as_str()
            .unwrap()
            .starts_with("18.")
    );
    assert!(m.psql("shop", missed).ends_with('0'));
    assert!(m.psql("shop", "select count(*) from t") == "54969");
    m.cli(&words("cluster upgrade shop --with postgis --yes"));
    m.cli(&words("cluster extensions shop --create postgis"));
    assert_eq!(
        m.psql("shop", "select round(ST_X(ST_Transform(ST_Point(9, 50, 4326), 25832))), v from v"),
        "500000|[1,2]"
    );
    let backup = m.cli(&words("backup create shop"));
    assert_eq!(m.cli(&["backup", "test", backup["id"].as_str().unwrap()])["proof"], "drilled");
    m.cli(&accepting("cluster create plain --engine postgres --version 18.6+f801a7a6da25"));
    assert_refused(
        m.try_cli(&["restore", "run", backup["id"].as_str().unwrap(), "--to", "plain", "--yes"]),
        2,
        "upgrade plain --with postgis",
    );
    assert_refused(
        m.try_cli(&words("cluster upgrade shop --with nothing --yes")),
        2,
        "pgvector, postgis",
    );
    assert_refused(m.try_cli(&words("engine remove postgres@18")), 4, "several builds");
    assert_refused(
        m.try_cli(&words("engine remove postgres@17")),
        4,
        "the undo of the upgrade of shop",
    );
}

#[test]
fn postgres_16_works_without_icu() {
    let m = Mainstay::start();
    let version =
        m.cli(&words("engine install postgres@16"))[0]["version"].as_str().unwrap().to_string();
    let create =
        format!("cluster create --engine postgres --version {version}+pgvector {}", *ACCEPT_ALL);
    let shop = m.cli(&words(&format!("{create} shop --replicas 1")));
    assert!(shop["build"].is_string(), "{shop}");
    m.cli(&words("cluster settings shop --set mainstay.allow_vulnerable_extensions=vector"));
    m.psql("shop", "create extension vector; create table v as select '[1,2]'::vector as v");
    let backup = m.cli(&words("backup create shop"));
    assert_eq!(
        m.cli(&["restore", "run", backup["id"].as_str().unwrap(), "--new", "copy"])["status"],
        "completed"
    );
    assert_eq!(m.psql("copy", "select v, 'Z' < 'a', upper('ä') from v"), "[1,2]|t|Ä");
    let german = m.try_cli(&words(&format!("{create} german --locale de")));
    assert!(german.code != 0, "{german:?}");
    assert!(german.err.contains("has no ICU"), "{german:?}");
}

#[test]
fn a_cluster_moves_from_a_package_to_a_build_with_a_rehearsal() {
    let dir =
        tempfile::Builder::new().permissions(PermissionsExt::from_mode(0o755)).tempdir().unwrap();
    let package = dir.path().join("package");
    assert_eq!(
        decode_output(
            Command::new(binary())
                .args(words("engine install postgres@17.10 --into"))
                .arg(&package)
                .output()
                .unwrap()
        )
        .code,
        0
    );
    let m = Mainstay::start_with(&["--engine-dir", package.to_str().unwrap()]);
    assert_eq!(
        m.cli(&words("cluster create shop --engine postgres --version 17"))["build"],
        Value::Null
    );
    m.psql("shop", "create table t as select 7");
    m.cli(&words("backup create shop"));
    assert!(m.cli(&words("cluster upgrade shop --with postgis --yes"))["build"].is_string());
    assert_eq!(m.psql("shop", "table t"), "7");
    assert_eq!(m.cli(&words("cluster upgrade shop --undo --yes"))["build"], Value::Null);
}

fn with_space() -> tempfile::TempDir {
    tempfile::Builder::new()
        .prefix("my data ")
        .permissions(PermissionsExt::from_mode(0o755))
        .tempdir()
        .unwrap()
}

fn is_restored(parent: &Path, create: &str) -> Mainstay {
    let m = Mainstay::start_in(parent);
    assert!(m.cli(&accepting(&format!("cluster create one --yes {create}")))["build"].is_string());
    survives_restore(&m, "one");
    m
}

fn survives_restore(m: &Mainstay, cluster: &str) {
    let client = Client::for_cluster(m, cluster);
    let written = BTreeSet::from([1, 2, 3]);
    written.iter().for_each(|n| until("it takes a write", || client.write(*n)));
    let backup = m.cli(&["backup", "create", cluster]);
    m.cli(&["restore", "run", backup["id"].as_str().unwrap(), "--new", "copy"]);
    assert_eq!(
        m.cli(&["cluster", "show", "copy"])["build"],
        m.cli(&["cluster", "show", cluster])["build"]
    );
    // Backups of a running RabbitMQ have no messages.
    if backup["engine"] != "rabbitmq" {
        Client::for_cluster(m, "copy").assert_contains(&written);
    }
    assert_eq!(m.cli(&["backup", "test", backup["id"].as_str().unwrap()])["proof"], "drilled");
    m.cli(&["engine", "verify"]);
}

#[test]
fn mysql_is_restored() {
    let parent = with_space();
    let m = is_restored(parent.path(), "--engine mysql --version 8.4 --replicas 1");
    assert_eq!(
        Client::for_cluster(&m, "one").mysql("SELECT @@collation_database").unwrap().trim(),
        "utf8mb4_0900_ai_ci"
    );
}

#[test]
fn rabbitmq_is_restored() {
    let parent = with_space();
    is_restored(parent.path(), "--engine rabbitmq");
}

#[test]
fn a_failed_download_installs_nothing() {
    let mirror = mirror();
    // The mirror answers as a proxy too. Nothing listens where the flag points to.
    let closed = format!("http://127.0.0.1:{}", mainstay_testkit::reserve_port([127, 0, 0, 1]));
    let proxy = format!("http_proxy={}", mirror.url);
    let offline = Mainstay::start_with(&["--engine-mirror", &closed]);
    assert_refused(
        offline.try_cli(&accepting("cluster create cache --engine valkey --version 9 --yes")),
        1,
        "engine bundle",
    );
    assert_eq!(offline.cli(&["cluster", "list"]), serde_json::json!([]));
    assert_refused(offline.try_cli(&words("engine install valkey@3")), 2, "it has 9.");
    assert_refused(offline.try_cli(&words("engine install kafka")), 2, "--from FILE");

    let m = Mainstay::start_through(
        &["env", "-u", "no_proxy", "-u", "NO_PROXY", &proxy],
        binary(),
        &["--engine-mirror", &closed],
    );
    for (fault, code, text) in [
        (Fault::WrongByte, 8, "checksum"),
        (Fault::CutWithoutRanges, 1, "cannot download Valkey 9"),
    ] {
        mirror.set(fault);
        assert_refused(m.try_cli(&words("engine install valkey")), code, text);
        assert_eq!(directories(&m.data()), [""; 0]);
    }
    mirror.set(Fault::Cut);
    let both = [0; 2]
        .map(|_| m.command(&words("engine install valkey")).stdout(Stdio::null()).spawn().unwrap());
    assert!(both.map(|mut install| install.wait().unwrap().success()) == [true; 2]);
    assert_eq!(
        (m.cli(&words("engine verify"))[0]["state"].as_str(), directories(&m.data()).len()),
        (Some("intact"), 1)
    );
}

#[test]
fn an_install_goes_on_after_a_kill_at_each_step() {
    let mirror = mirror();
    let mut m = Mainstay::start_with(&["--engine-mirror", &mirror.url]);
    mirror.set(Fault::Stall);
    let operation = m.cli(&words("engine install valkey --no-wait"));
    until("it downloads", || !mirror.requests().is_empty());
    m.kill();
    mirror.set(Fault::None);
    let data = m.data();
    for is_unpacking in [true, false] {
        m.spawn();
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(120);
        while !directories(&data).iter().any(|name| name.ends_with(".partial") == is_unpacking) {
            assert!(std::time::Instant::now() < deadline, "{}", m.log());
            std::thread::yield_now();
        }
        m.kill();
    }
    m.up();
    assert_eq!(
        m.cli(&["operation", "watch", operation["id"].as_str().unwrap()])["status"],
        "succeeded"
    );
    assert_eq!(
        (m.cli(&words("engine verify"))[0]["state"].as_str(), directories(&data).len()),
        (Some("intact"), 1)
    );
    assert!(
        !fs::read_dir(data.join("engines/.cache"))
            .unwrap()
            .flatten()
            .any(|file| file.file_name().to_string_lossy().starts_with("partial"))
    );
}

#[test]
fn a_full_or_noexec_disk_is_named() {
    let Some(disk) = Disk::mount("btrfs", 400) else { return };
    let m = Mainstay::start_in(&disk.path());
    assert_refused(m.try_cli(&words("engine install postgres --with postgis")), 1, "MiB are free");
    // An upload stops before it takes the last space from the databases.
    let filler = disk.path().join("filler");
    let large = tempfile::NamedTempFile::new().unwrap();
    let all_but_some = (disk.free() - (50 << 20)).to_string();
    assert!(
        Command::new("fallocate")
            .args(["-l", &all_but_some])
            .arg(&filler)
            .status()
            .unwrap()
            .success()
    );
    large.as_file().set_len(1 << 20).unwrap();
    assert_refused(
        m.try_cli(&["engine", "install", "--from", large.path().to_str().unwrap()]),
        1,
        "the upload needs",
    );
    fs::remove_file(filler).unwrap();
    assert!(
        Command::new("mount")
            .args(["-o", "remount,noexec"])
            .arg(disk.path())
            .status()
            .unwrap()
            .success()
    );
    assert_refused(m.try_cli(&words("engine install valkey")), 1, "noexec");
    assert_eq!(directories(&m.data()), [""; 0]);
}

#[test]
fn hosts_without_internet_get_the_build_from_the_first() {
    let dir = tempfile::tempdir().unwrap();
    let file = bundle(dir.path(), "postgres@18");
    let Some(fleet) = Fleet::start(&[]) else { return };
    let m = &fleet.m;
    m.cli(&["engine", "install", "--from", file.to_str().unwrap()]);
    m.cli(&accepting("cluster create shop --engine postgres --version 18 --replicas 1 --host a,b"));
    m.psql("shop", "create table t as select generate_series(1, 100) i");
    assert_eq!(
        (directories(&fleet.b.data), directories(&fleet.c.data)),
        (directories(&m.data()), vec![])
    );
    m.cli(&words("node add shop --host c"));
    m.cli(&words("node promote shop shop-3 --yes"));
    assert_eq!(m.psql("shop", "select count(*) from t"), "100");
    assert_eq!(
        m.cli(&["backup", "test", m.cli(&words("backup create shop"))["id"].as_str().unwrap()])["proof"],
        "drilled"
    );
    assert_eq!(m.cli(&words("engine verify")).as_array().unwrap().len(), 3);
}

/// No release can be downloaded in tests, so the programs that tests use are packed in its layout:
/// `layout` has the expressions of `tar --transform` for that.
fn archive_is_restored(engine: &str, paths: &[&str], layout: &str) {
    let source = clients::repository_root().join(".deps").join(engine);
    if !source.exists() {
        return mainstay_testkit::missing(engine);
    }
    let m = Mainstay::start();
    let source = match source.join(".self-contained").exists() {
        true => without_own_libraries(&source.canonicalize().unwrap(), m.dir.join("repacked")),
        false => source,
    };
    let file = m.dir.join("download (1).tgz");
    tar(
        &[
            &[
                "--use-compress-program=gzip -1",
                "-cf",
                file.to_str().unwrap(),
                "--transform",
                &format!("flags=rh;{layout}"),
            ],
            paths,
        ]
        .concat(),
        &source,
    );
    m.cli(&["engine", "install", "--from", file.to_str().unwrap()]);
    assert!(m.cli(&["cluster", "create", "one", "--engine", engine])["build"].is_string());
    survives_restore(&m, "one");
}

/// Copies a build without its C library, which no maker's archive has. Each program becomes a script
/// that runs the original.
fn without_own_libraries(build: &Path, copy: PathBuf) -> PathBuf {
    assert!(Command::new("cp").arg("-a").args([build, &copy]).status().unwrap().success());
    fs::remove_dir_all(copy.join(format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH))).unwrap();
    let folders = ["usr/bin", "usr/sbin"].map(|folder| fs::read_dir(copy.join(folder)));
    for file in folders.into_iter().flatten().flatten().map(|entry| entry.unwrap().path()) {
        if !file.is_symlink() && fs::read(&file).unwrap().starts_with(b"\x7fELF") {
            let original = build.join(file.strip_prefix(&copy).unwrap());
            fs::write(&file, format!("#!/bin/sh\nexec '{}' \"$@\"\n", original.display())).unwrap();
        }
    }
    copy
}

#[test]
fn the_archive_of_etcd() {
    archive_is_restored("etcd", &["usr/bin"], "s,^usr/bin,etcd-v3.5.16-linux-amd64,");
}

#[test]
fn the_archive_of_mariadb() {
    // Debian's script looks for the server in sbin, which is a link here.
    let dir = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("bin", dir.path().join("link")).unwrap();
    let layout = "s,/sbin,/bin,;s,^link,usr/sbin,;s,bin/mariadb-install-db,scripts/mariadb-install-db,;\
                  s,^usr,mariadb-11.8.0-linux-systemd-x86_64,";
    archive_is_restored("mariadb", &["usr", "-C", dir.path().to_str().unwrap(), "link"], layout);
}

#[test]
fn the_archive_of_kafka() {
    archive_is_restored("kafka", &["opt/kafka/libs"], "s,^opt/kafka,kafka_2.13-4.4.0,");
}

#[test]
fn the_archive_of_opensearch() {
    archive_is_restored(
        "opensearch",
        &["usr/share/opensearch"],
        "s,^usr/share/opensearch,opensearch-2.19.1,",
    );
}
