//! An engine that an attacker controls stays inside its cluster.

use crate::{
    basics::doctor,
    support::{Mainstay, binary, decode_output},
};
use mainstay_testkit::{skipped, until};
use std::{
    os::unix::{
        fs::{MetadataExt, PermissionsExt, lchown, symlink},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::Command,
};

const NOBODY: u32 = 65534;
/// Files that Mainstay itself writes in directories of engines.
const WRITTEN: [&str; 4] = ["backup.rest", "identity.json.new", "list.new", "unlogged.new"];

fn is_root() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        skipped("only root can run engines as other users");
    }
    is_root
}

fn roots(m: &Mainstay, cluster: &str) -> Vec<PathBuf> {
    m.nodes(cluster)
        .iter()
        .map(|node| m.data().join("nodes").join(node["id"].as_str().unwrap()))
        .collect()
}

fn owner(path: &Path) -> u32 {
    path.symlink_metadata().unwrap().uid()
}

fn user_name(uid: u32) -> String {
    decode_output(Command::new("id").args(["-nu", &uid.to_string()]).output().unwrap())
        .out
        .trim()
        .into()
}

fn can_read(uid: u32, file: &Path) -> bool {
    Command::new("cat").arg(file).uid(uid).gid(NOBODY).output().unwrap().status.success()
}

/// In every directory below `dir` that root does not own and that `is_wanted`. Returns in how many.
fn plant(dir: &Path, outside: &Path, is_wanted: &dyn Fn(&Path) -> bool) -> usize {
    let below = std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let planted: usize =
        Vec::from_iter(below).iter().map(|entry| plant(&entry.path(), outside, is_wanted)).sum();
    let Some(uid) =
        dir.metadata().ok().map(|found| found.uid()).filter(|uid| *uid != 0 && is_wanted(dir))
    else {
        return planted;
    };
    let links = WRITTEN
        .map(|name| (name, outside.join("secret")))
        .into_iter()
        .chain([("staged-planted", outside.into())]);
    for (link, target) in links.map(|(name, target)| (dir.join(name), target)) {
        let _ = symlink(target, &link).and_then(|()| lchown(&link, Some(uid), None));
    }
    planted + 1
}

fn links_are_not_followed(engine: &str, flags: &[&str]) {
    let m = Mainstay::start_with(flags);
    let (outside, secret) = (m.dir.join("outside"), m.dir.join("outside/secret"));
    std::fs::create_dir(&outside).unwrap();
    std::fs::write(&secret, "only for root").unwrap();
    let state = || {
        let stamps = [&outside, &secret].map(|path| {
            path.metadata().map(|found| (found.uid(), found.ctime(), found.ctime_nsec())).unwrap()
        });
        (stamps, std::fs::read_to_string(&secret).unwrap())
    };
    let before = state();
    m.cli(&["cluster", "create", "shop", "--engine", engine, "--replicas", "1", "--pitr"]);
    let first = m.cli(&["backup", "create", "shop"])["id"].as_str().unwrap().to_string();
    let work: [&[&str]; 3] = [
        &["backup", "create", "shop"],
        &["node", "promote", "shop", "shop-2", "--yes"],
        &["restore", "run", &first, "--to", "shop", "--yes"],
    ];

    assert!(
        plant(&m.data(), &outside, &|dir| !dir
            .strip_prefix(m.data())
            .unwrap()
            .iter()
            .any(|name| name == "data"))
            >= 6
    );
    work.iter().for_each(|args| drop(m.cli(args)));
    assert_eq!(state(), before);

    // With links among its data, an engine or Mainstay may refuse the work.
    assert!(plant(&m.data(), &outside, &|_| true) >= 12);
    work.iter().for_each(|args| drop(m.try_cli(args)));
    assert_eq!(state(), before);
}

#[test]
fn links_of_postgres_are_not_followed() {
    if is_root() {
        links_are_not_followed("postgres", &[]);
    }
}

#[test]
fn links_of_mariadb_are_not_followed() {
    if let Some(dir) = is_root().then(|| crate::support::unpacked_dir("mariadb")).flatten() {
        links_are_not_followed("mariadb", &[&format!("--engine-dir={}", dir.display())]);
    }
}

#[test]
fn each_cluster_has_a_user_that_reads_nothing_of_others() {
    if !is_root() {
        return;
    }
    let m = Mainstay::start();
    let [shop, blog] = ["shop", "blog"].map(|name| {
        m.cli(&["cluster", "create", name, "--engine", "postgres"]);
        roots(&m, name)[0].join("data/PG_VERSION")
    });
    let uid = owner(&shop);
    let name = user_name(owner(&shop));
    assert!(name.starts_with("mainstay-"), "{name}");
    assert!(can_read(uid, &shop), "{name}");
    assert!(!can_read(uid, &blog));
    assert!(!can_read(owner(&blog), &shop));
    assert!(!can_read(uid, &m.data().join("key")));
    m.cli(&["cluster", "delete", "shop", "--yes"]);
    assert_ne!(user_name(uid), name, "the user goes with its cluster");
}

#[test]
fn a_cluster_of_the_shared_user_changes_over_when_it_is_restarted() {
    if !is_root() {
        return;
    }
    let mut m = Mainstay::start_with(&["--engine-user=postgres"]);
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--pitr"]);
    m.psql("shop", "create table t as select 1 as n");
    m.kill();
    m.flags.retain(|flag| !flag.starts_with("--engine-user"));
    m.up();
    let users = || {
        Vec::from_iter(
            roots(&m, "shop").iter().map(|root| user_name(owner(&root.join("data/PG_VERSION")))),
        )
    };
    m.cli(&["node", "add", "shop"]);
    m.cli(&["node", "restart", "shop", "shop-2", "--yes"]);
    assert_eq!(users(), ["postgres", "postgres"]);
    let is_due = || doctor::open_finding(&m, "restart_after_upgrade").is_some();
    until("doctor asks for a restart", is_due);

    m.cli(&["cluster", "restart", "shop", "--yes"]);
    until("the finding is gone", || !is_due());
    assert!(users()[0].starts_with("mainstay-"), "{:?}", users());
    assert!(users()[0] == users()[1], "{:?}", users());
    m.psql("shop", "insert into t values (2)");
    let now = jiff::Timestamp::now().to_string();
    until("the archive goes on", || {
        m.try_cli(&["restore", "run", "--from-cluster", "shop", "--until", &now, "--new", "copy"])
            .code
            == 0
    });
    assert_eq!(m.psql("copy", "select sum(n) from t"), "3");
}

#[test]
fn no_cluster_gets_a_shared_user_because_useradd_fails() {
    if !is_root() {
        return;
    }
    let broken = r#"mount --bind /bin/false /usr/sbin/useradd && exec "$0" "$@""#;
    let mut m = Mainstay::start_through(&["unshare", "--mount", "sh", "-c", broken], binary(), &[]);
    let refused = m.try_cli(&["cluster", "create", "shop", "--engine", "postgres"]);
    assert!(refused.code != 0, "{refused:?}");
    assert!(refused.err.contains("useradd"), "{refused:?}");
    assert!(refused.err.contains("--engine-user"), "{refused:?}");

    m.kill();
    m.flags.push("--engine-user=postgres".into());
    m.up();
    m.cli(&["cluster", "create", "blog", "--engine", "postgres"]);
    m.kill();
    m.flags.pop();
    m.up();
    let started = m.psql("blog", "select pg_postmaster_start_time()");
    let refused = m.try_cli(&["cluster", "restart", "blog", "--yes"]);
    assert!(refused.code != 0, "{refused:?}");
    assert!(refused.err.contains("useradd"), "{refused:?}");
    assert_eq!(
        m.psql("blog", "select pg_postmaster_start_time()"),
        started,
        "the node was not stopped"
    );
}

#[test]
fn without_root_an_engine_reads_neither_keys_nor_other_nodes() {
    if !is_root() {
        return;
    }
    // The build may be in a directory that only root enters.
    let programs = tempfile::tempdir().unwrap();
    std::fs::set_permissions(programs.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
    let program = programs.path().join("mainstay");
    std::fs::hard_link(binary(), &program)
        .or_else(|_| std::fs::copy(binary(), &program).map(drop))
        .unwrap();
    let as_nobody = r#"chown 65534 "${3%/*}" && HOME="${3%/*}" exec setpriv --reuid=65534 --regid=65534 --clear-groups "$0" "$@""#;
    let m = Mainstay::start_through(
        &["bash", "-c", as_nobody],
        program.to_str().unwrap(),
        crate::support::test_flags(),
    );
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--replicas", "1", "--pitr"]);
    if m.log().contains("no Landlock") {
        return skipped("the kernel has no Landlock");
    }
    let [own, other] = <[PathBuf; 2]>::try_from(roots(&m, "shop")).unwrap();

    // What a superuser of the database can do: have the server run a command of their choice.
    let files = [
        own.join("data/PG_VERSION"),
        other.join("data/PG_VERSION"),
        m.data().join("key"),
        m.data().join("admin.token"),
    ];
    let list = files.map(|file| file.display().to_string()).join(" ");
    let report = own.join("report");
    let command = format!(
        "for f in {list}; do cat $f >/dev/null && echo read || echo refused; done >{}; true",
        report.display()
    );
    let settings = own.join("data/postgresql.auto.conf");
    let written = std::fs::read_to_string(&settings).unwrap();
    std::fs::write(
        &settings,
        format!("{written}archive_mode = on\narchive_command = '{command}'\n"),
    )
    .unwrap();
    m.cli(&["cluster", "stop", "shop", "--yes"]);
    m.cli(&["cluster", "start", "shop"]);
    m.psql("shop", "create table t as select generate_series(1, 500000)");
    let backup = m.cli(&["backup", "create", "shop"]);
    m.cli(&["backup", "test", backup["id"].as_str().unwrap()]);
    let answers = until("the command ran", || {
        std::fs::read_to_string(&report).ok().filter(|text| text.lines().count() == 4)
    });
    assert_eq!(answers, "read\nrefused\nrefused\nrefused\n");
}
