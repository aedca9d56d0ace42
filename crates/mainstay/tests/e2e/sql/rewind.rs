//! A former primary rejoins without a full copy. The engine's own tools judge its files.

use crate::{
    faults::nodes::{node_processes, signal},
    support::{
        CommandOutput, Mainstay,
        clients::{self, repository_root},
        decode_output, files,
    },
};
use mainstay_testkit::{Disk, saw, until};
use rustix::process::{Pid, Signal};
use serde_json::Value;
use std::{
    fs::{self, File},
    os::unix::{
        fs::{FileExt, MetadataExt},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::Command,
};

pub const DEBIAN_BIN: &str = "/usr/lib/postgresql/15/bin";
const RESYNC: [&str; 5] = ["cluster", "resync", "shop", "--rewind", "--yes"];

fn create(m: &Mainstay, flags: &[&str]) {
    m.cli(
        &[&["cluster", "create", "shop", "--replicas", "1", "--no-auto-failover"], flags].concat(),
    );
}

fn root(m: &Mainstay, node: usize) -> PathBuf {
    m.data().join("nodes").join(m.nodes("shop")[node]["id"].as_str().unwrap())
}

/// A restart would also change the primary.
fn write_to_disk(m: &Mainstay) {
    m.cli(&["cluster", "stop", "shop", "--yes"]);
    m.cli(&["cluster", "start", "shop"]);
}

fn force_promotion(m: &Mainstay) {
    m.cli(&["node", "promote", "shop", "shop-2", "--allow-data-loss", "--yes"]);
    assert_eq!(m.nodes("shop")[0]["status"], "fenced");
}

fn lose_primary(m: &Mainstay) {
    signal(&node_processes(m, &m.nodes("shop")[0]), Signal::STOP);
    force_promotion(m);
}

/// Waits until the newest rebuild of a node has succeeded, and returns its result.
pub fn last_rebuild(m: &Mainstay) -> Value {
    let newest = || {
        let all = m.cli(&["operation", "list"]);
        let is_resync = |operation: &&Value| {
            operation["kind"] == "resync" || operation["kind"] == "resync_node"
        };
        all.as_array().unwrap().iter().find(is_resync).cloned().unwrap_or_default()
    };
    until("the node is rebuilt", || saw(newest())["status"] == "succeeded");
    let output = newest()["output"].clone();
    output.pointer("/rebuilt/0").unwrap_or(&output).clone()
}

fn resync(m: &Mainstay, method: &str) -> Value {
    m.cli(&RESYNC);
    let result = last_rebuild(m);
    assert_eq!(result["method"], method, "{result}");
    result
}

/// Overwrites bytes of a file, which keeps its size and its modification time.
pub fn damage(path: &Path, offset: u64, bytes: &[u8]) {
    let file = File::options().write(true).open(path).unwrap();
    let before = file.metadata().unwrap();
    assert!(offset + bytes.len() as u64 <= before.len(), "{path:?} is too short");
    file.write_all_at(bytes, offset).unwrap();
    file.set_modified(before.modified().unwrap()).unwrap();
}

/// PostgreSQL on a data directory, without Mainstay.
pub struct Server<'a> {
    bin: &'a Path,
    data: PathBuf,
    scratch: tempfile::TempDir,
}

impl<'a> Server<'a> {
    pub fn start(bin: &'a Path, data: PathBuf) -> Self {
        let server = Server { bin, data, scratch: tempfile::tempdir_in("/tmp").unwrap() };
        let dir = server.scratch.path().to_str().unwrap();
        std::os::unix::fs::chown(dir, Some(fs::metadata(&server.data).unwrap().uid()), None)
            .unwrap();
        fs::write(format!("{dir}/hba"), "local all all trust\n").unwrap();
        _ = fs::remove_file(server.data.join("standby.signal"));
        let log = format!("{dir}/log");
        let started = server.run(
            "pg_ctl",
            &["start", "-l", &log, "-o", &format!("-F -h '' -k {dir} --hba_file={dir}/hba")],
        );
        assert_eq!(started.code, 0, "{started:?} {:?}", fs::read_to_string(log));
        server
    }

    fn run(&self, tool: &str, args: &[&str]) -> CommandOutput {
        let owner = fs::metadata(&self.data).unwrap();
        let mut command = Command::new(self.bin.join(tool));
        command.uid(owner.uid()).gid(owner.gid()).current_dir("/").args(args);
        command
            .env("PGDATA", &self.data)
            .env("PGHOST", self.scratch.path())
            .env("PGUSER", "mainstay")
            .env("PGDATABASE", "shop");
        decode_output(command.output().unwrap())
    }

    pub fn output(&self, tool: &str, args: &[&str]) -> String {
        let outcome = self.run(tool, args);
        assert_eq!(outcome.code, 0, "{tool}: {outcome:?}");
        outcome.out.trim().into()
    }

    /// It lacks the lines with the random key of `\restrict`.
    fn dump(&self) -> String {
        self.output("pg_dumpall", &[]).lines().filter(|line| !line.contains("restrict ")).collect()
    }
}

impl Drop for Server<'_> {
    fn drop(&mut self) {
        self.run("pg_ctl", &["stop", "-m", "immediate"]);
    }
}

/// The tables are on the first node's disk afterwards.
fn create_postgres(m: &Mainstay, version: &str) {
    create(m, &["--engine", "postgres", "--version", version]);
    for table in ["cold", "early", "hot"] {
        m.psql(
            "shop",
            &format!(
                "create table {table}(n int primary key, t text) with (autovacuum_enabled = off)"
            ),
        );
        m.psql("shop", &format!("insert into {table} select g, repeat(md5(g::text), 10) from generate_series(1, 10000) g"));
    }
    // A first read would change the pages otherwise, and the replay would then replace them.
    m.psql("shop", "vacuum (freeze) cold");
    write_to_disk(m);
}

fn file_of(m: &Mainstay, relation: &str) -> PathBuf {
    root(m, 0)
        .join("data")
        .join(m.psql("shop", &format!("select pg_relation_filepath('{relation}')")))
}

pub fn wait_for_verification(m: &Mainstay) {
    until("no node is being verified", || {
        saw(m.nodes("shop")).iter().all(|node| node["verifying"] != true)
    });
}

/// The promotion shows that the first node has replayed everything.
fn assert_equal_nodes(m: &Mainstay, bin: &Path) {
    m.psql("shop", "insert into hot values (-9, 'after the rewind')");
    wait_for_verification(m);
    m.cli(&["node", "promote", "shop", "shop-1", "--yes"]);
    m.cli(&["cluster", "stop", "shop", "--yes"]);
    let [rebuilt, other] = [0, 1].map(|node| Server::start(bin, root(m, node).join("data")));
    let dump = rebuilt.dump();
    assert!(dump == other.dump(), "the dumps differ");
    assert!(dump.contains("after the rewind"), "the dumps differ");
    assert!(!dump.contains("pg_read_binary_file"), "the primary still allows rewinds");
    rebuilt.output("pg_amcheck", &["--all", "--install-missing", "--heapallindexed"]);
}

#[test]
fn postgres_is_rewound_and_verified_afterwards() {
    let mut m = Mainstay::start_with(&["--disable-task=verify_rewound"]);
    create_postgres(&m, "15");
    let [table, index] = ["cold", "early_pkey"].map(|relation| file_of(&m, relation));
    let inode = fs::metadata(&table).unwrap().ino();
    lose_primary(&m);
    m.psql("shop", "update hot set t = 'new' where n < 100");
    // `pg_rewind` repairs these files.
    File::options().write(true).open(&index).unwrap().set_len(5 * 8192).unwrap();
    damage(&table.with_file_name("PG_VERSION"), 0, b"99");
    damage(&table.with_file_name("pg_filenode.map"), 40, b"damage");
    assert_eq!(resync(&m, "rewind")["kept_in"], Value::Null);
    assert_eq!(m.nodes("shop")[0]["verifying"], true);
    let listed = decode_output(m.command(&["node", "list", "shop"]).output().unwrap());
    assert!(listed.out.contains("verifying: "), "{listed:?}");
    let refused = m.try_cli(&["node", "promote", "shop", "shop-1", "--yes"]);
    assert!(refused.err.contains("still being verified"), "{refused:?}");
    // The node writes these changes to its files while the primary has them only in memory.
    m.psql("shop", "update hot set t = 'newer' where n < 200");
    m.cli(&["node", "restart", "shop", "shop-1", "--yes"]);
    assert_eq!(m.nodes("shop")[0]["verifying"], true);

    m.kill();
    m.flags.pop();
    m.up();
    until("the node is verified", || saw(m.nodes("shop"))[0]["status"] == "running");
    assert_eq!(fs::metadata(&table).unwrap().ino(), inode);
    assert_equal_nodes(&m, Path::new(DEBIAN_BIN));
}

/// `harm` gets the file of the table `cold` on the stopped former primary.
fn is_copied_after_the_rewind(reason: &str, harm: impl FnOnce(&Mainstay, &Path)) {
    let m = Mainstay::start();
    create_postgres(&m, "15");
    let table = file_of(&m, "cold");
    lose_primary(&m);
    harm(&m, &table);
    m.cli(&RESYNC);
    until("the node gets a full copy", || saw(last_rebuild(&m))["method"] == "copy");
    let result = last_rebuild(&m);
    assert!(result["reason"].as_str().unwrap().contains(reason), "{result}");
    assert!(root(&m, 0).join(result["kept_in"].as_str().unwrap()).join("PG_VERSION").is_file());
    assert_equal_nodes(&m, Path::new(DEBIAN_BIN));
}

#[test]
fn postgres_is_copied_for_a_wrong_checksum() {
    is_copied_after_the_rewind("wrong checksum", |_, table| {
        damage(table, 100 * 8192 + 5000, b"damage")
    });
}

#[test]
fn postgres_is_copied_for_an_emptied_page() {
    is_copied_after_the_rewind("lost its content", |_, table| damage(table, 5 * 8192, &[0; 8192]));
}

/// The page comes from a copy of the data that has run on, as if the end of the WAL were lost.
#[test]
fn postgres_is_copied_for_a_page_that_is_newer_than_its_wal() {
    is_copied_after_the_rewind("missing in the WAL", |m, table| {
        let data = root(m, 0).join("data");
        let later = root(m, 0).join("later");
        assert!(Command::new("cp").arg("-a").args([&data, &later]).status().unwrap().success());
        _ = fs::remove_file(later.join("postmaster.pid"));
        let server = Server::start(Path::new(DEBIAN_BIN), later.clone());
        server.output("psql", &["-c", "delete from cold where n = 1", "-c", "checkpoint"]);
        drop(server);
        let pages = fs::read(later.join(table.strip_prefix(&data).unwrap())).unwrap();
        fs::remove_dir_all(&later).unwrap();
        damage(table, 0, &pages[..8192]);
    });
}

fn keeps_lost_writes(m: &Mainstay, version: &str, bin: &Path, has_reflinks: bool) {
    create_postgres(m, version);
    // A new replica makes the primary write a checkpoint, which lists the running transactions.
    m.cli(&["cluster", "resync", "shop", "--yes"]);
    assert_eq!(last_rebuild(m)["method"], "copy");
    let mut open = m.credentials("shop").session();
    open.query("begin; insert into early values (-1, 'written before the fork') returning n")
        .unwrap();
    m.psql("shop", "insert into hot values (-1, 'on both nodes')");
    m.cli(&["cluster", "resync", "shop", "--yes"]);
    let node = m.nodes("shop")[0].clone();
    let is_sender = |pid: &Pid| {
        fs::read_to_string(format!("/proc/{}/cmdline", pid.as_raw_nonzero()))
            .is_ok_and(|title| title.contains("walsender"))
    };
    signal(
        &node_processes(m, &node).into_iter().filter(is_sender).collect::<Vec<_>>(),
        Signal::STOP,
    );
    open.query("commit; select 1").unwrap();
    m.psql("shop", "insert into hot values (-2, 'lost'); create table late as select 7 n");
    // The WAL is out of reach during the promotion, as on a lost host.
    let old = root(m, 0);
    signal(&node_processes(m, &node), Signal::STOP);
    fs::rename(old.join("data/pg_wal"), old.join("away")).unwrap();
    force_promotion(m);
    fs::rename(old.join("away"), old.join("data/pg_wal")).unwrap();
    let plan = m.cli(&["cluster", "resync", "shop", "--dry-run"]);
    assert!(plan["warnings"].to_string().contains("shop-1 is fenced"), "{plan}");
    assert_eq!(m.psql("shop", "select count(*) from early where n < 0"), "0");
    m.psql("shop", "create table other as select 'it gets the file name of the lost table' t");

    let result = resync(m, "rewind");
    assert_equal_nodes(m, bin);
    let aside = Server::start(bin, old.join(result["kept_in"].as_str().unwrap()));
    let lost = "select (select t from early where n = -1), (select t from hot where n = -2), (select count(t) from hot), n from late";
    assert_eq!(aside.output("psql", &["-Atc", lost]), "written before the fork|lost|10002|7");
    assert_eq!(aside.run("psql", &["-c", "select count(t) from cold"]).code == 0, has_reflinks);
}

#[test]
fn postgres_keeps_the_tables_with_lost_writes() {
    let Some(disk) = Disk::mount("ext4", 4096) else { return };
    keeps_lost_writes(&Mainstay::start_in(&disk.path()), "15", Path::new(DEBIAN_BIN), false);
}

#[test]
fn postgres_keeps_all_old_data_with_reflinks() {
    let Some(disk) = Disk::mount("xfs", 4096) else { return };
    keeps_lost_writes(&Mainstay::start_in(&disk.path()), "15", Path::new(DEBIAN_BIN), true);
}

#[test]
fn postgres_17_keeps_the_tables_with_lost_writes() {
    let Some(m) = clients::start_with_engine("postgresql17") else { return };
    let [original, copy] = [(); 2].map(|()| tempfile::tempfile_in(m.data()).unwrap());
    let bin = repository_root()
        .join(".deps/postgresql17/usr/lib/postgresql/17/bin")
        .canonicalize()
        .unwrap();
    keeps_lost_writes(&m, "17", &bin, rustix::fs::ioctl_ficlone(copy, original).is_ok());
}

/// The checkpoint of its shutdown removes the WAL with the last common checkpoint.
#[test]
fn postgres_is_rewound_after_a_checkpoint_of_its_own() {
    let m = Mainstay::start();
    create_postgres(&m, "15");
    m.psql(
        "shop",
        "create table wide as select repeat(md5(g::text), 30) from generate_series(1, 20000) g",
    );
    lose_primary(&m);
    let data = root(&m, 0).join("data");
    fs::remove_dir_all(data.join("pg_replslot/shop_2")).unwrap();
    _ = fs::remove_file(data.join("postmaster.pid"));
    Server::start(Path::new(DEBIAN_BIN), data).output("pg_ctl", &["stop"]);
    assert!(resync(&m, "rewind")["reason"].is_null());
    assert_equal_nodes(&m, Path::new(DEBIAN_BIN));
}

#[test]
fn postgres_without_its_wal_gets_a_full_copy() {
    let m = Mainstay::start();
    create_postgres(&m, "15");
    lose_primary(&m);
    files(&root(&m, 0).join("data/pg_wal")).iter().for_each(|file| fs::remove_file(file).unwrap());
    let result = resync(&m, "copy");
    assert!(result["reason"].as_str().unwrap().contains("WAL"), "{result}");
    assert!(root(&m, 0).join(result["kept_in"].as_str().unwrap()).join("PG_VERSION").is_file());
    assert_equal_nodes(&m, Path::new(DEBIAN_BIN));
}

#[test]
fn postgres_gets_a_full_copy_after_an_interrupted_rewind() {
    let mut m = Mainstay::start();
    create_postgres(&m, "15");
    lose_primary(&m);
    let old = root(&m, 0);
    let id = m.cli(&[&RESYNC[..], &["--no-wait"]].concat())["id"].as_str().unwrap().to_string();
    let is_rewinding = || {
        fs::read_dir(&old)
            .unwrap()
            .flatten()
            .any(|entry| entry.file_name().to_string_lossy().starts_with("rewind-"))
    };
    let began = std::time::Instant::now();
    while !is_rewinding() {
        assert!(began.elapsed().as_secs() < 30, "{}", m.cli(&["operation", "show", &id]));
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
    m.kill();
    m.up();
    let result = last_rebuild(&m);
    assert!(
        result["reason"].as_str().is_some_and(|reason| reason.contains("interrupted")),
        "{result}"
    );
    assert!(!is_rewinding(), "{result}");
    assert_equal_nodes(&m, Path::new(DEBIAN_BIN));
}

#[test]
fn postgres_keeps_wal_for_a_fenced_node_until_it_is_removed() {
    let m = Mainstay::start();
    create(&m, &["--engine", "postgres"]);
    lose_primary(&m);
    let bounded_slots = "select count(*), count(safe_wal_size) from pg_replication_slots where slot_name = 'shop_1'";
    assert_eq!(m.psql("shop", bounded_slots), "1|1");
    let plan = m.cli(&["cluster", "resync", "shop", "--dry-run"]);
    assert!(plan["warnings"].as_array().unwrap().is_empty(), "the new primary has all WAL: {plan}");
    assert!(
        m.cli(&["cluster", "resync", "shop", "--rewind", "--dry-run"])["numbers"]["bytes_to_copy"]
            .is_null()
    );
    m.cli(&["node", "remove", "shop", "shop-1", "--yes"]);
    assert_eq!(m.psql("shop", bounded_slots), "0|0");
    assert!(m.try_cli(&["cluster", "resync", "shop"]).err.contains("no replica to rebuild"));
}

/// A cluster of MariaDB or MySQL.
struct Pair {
    m: Mainstay,
    engine: &'static str,
}

impl Pair {
    fn create(engine: &'static str) -> Option<Pair> {
        let pair = Pair { m: clients::start_with_engine(engine)?, engine };
        create(&pair.m, &["--engine", engine]);
        pair.sql("create table t (n int primary key, v longtext); insert into t values (1, repeat('long value', 20000))");
        pair.sql("create table u (n int primary key, v longtext)");
        write_to_disk(&pair.m);
        pair.sql("insert into u values (1, 'before')");
        until("the replica has everything", || has_logged(&root(&pair.m, 1), b"before"));
        Some(pair)
    }

    fn client(&self, program: &str, args: &[&str]) -> String {
        let login = self.m.credentials("shop");
        let mut client = Command::new(
            repository_root().join(format!(".deps/{}/usr/bin/{program}", self.engine)),
        );
        client.args([
            "--no-defaults",
            "-u",
            &login.user,
            "-h",
            &login.host,
            "-P",
            &login.port.to_string(),
        ]);
        let outcome = decode_output(
            client
                .args(args)
                .arg(&login.database)
                .env("MYSQL_PWD", &login.password)
                .output()
                .unwrap(),
        );
        assert_eq!(outcome.code, 0, "{outcome:?}");
        outcome.out
    }

    fn sql(&self, sql: &str) {
        self.client(self.engine, &["-e", sql]);
    }

    fn dump(&self) -> String {
        match self.engine {
            "mysql" => self.client("mysqldump", &["--compact", "--set-gtid-purged=OFF"]),
            _ => self.client("mariadb-dump", &["--compact"]),
        }
    }

    fn rejoin(&self, method: &str) -> Value {
        self.sql("insert into u values (2, 'after')");
        let result = resync(&self.m, method);
        let dump = self.dump();
        self.m.cli(&["node", "promote", "shop", "shop-1", "--yes"]);
        assert!(self.dump() == dump, "the dumps differ");
        assert!(dump.contains("after"), "the dumps differ");
        result
    }
}

fn find(path: &Path, text: &[u8]) -> Option<usize> {
    fs::read(path).ok()?.windows(text.len()).rposition(|window| window == text)
}

fn has_logged(root: &Path, text: &[u8]) -> bool {
    files(root)
        .iter()
        .any(|file| file.to_string_lossy().contains("/binlog.0") && find(file, text).is_some())
}

fn follows_again(engine: &'static str) {
    let Some(pair) = Pair::create(engine) else { return };
    lose_primary(&pair.m);
    assert_eq!(pair.rejoin("follow")["kept_in"], Value::Null);
}

fn is_copied_if_damaged(engine: &'static str) {
    let Some(pair) = Pair::create(engine) else { return };
    lose_primary(&pair.m);
    let table = files(&root(&pair.m, 0)).into_iter().find(|file| file.ends_with("t.ibd")).unwrap();
    damage(&table, find(&table, b"long value").unwrap() as u64, b"damage");
    assert!(pair.rejoin("copy")["kept_in"].is_string());
}

/// Freezes the primary after writes that its replica has not received.
fn write_ahead_of_replica(pair: &Pair) {
    let [primary, replica] =
        [0, 1].map(|node| node_processes(&pair.m, &pair.m.nodes("shop")[node]));
    signal(&replica, Signal::STOP);
    // This is more than the sockets hold.
    pair.sql("insert into u values (3, repeat('x', 12000000)), (4, repeat('x', 12000000)); insert into u values (5, 'only here')");
    pair.sql("alter table u add w int default 7; update u set w = 8 where n = 5");
    signal(&primary, Signal::STOP);
    signal(&replica, Signal::CONT);
}

fn loses_nothing_with_a_readable_log(engine: &'static str) {
    let Some(pair) = Pair::create(engine) else { return };
    write_ahead_of_replica(&pair);
    // MySQL alone would wait a minute for the rest of the transaction that it has begun to receive.
    let promote = "node promote shop shop-2 --allow-data-loss --yes --timeout 55";
    let done = pair.m.try_cli(&Vec::from_iter(promote.split(' ')));
    assert_eq!(done.code, 0, "{done:?}");
    let rows = pair.client(engine, &["-Ne", "select n, length(v), w from u order by n"]);
    assert_eq!(rows, "1\t6\t7\n3\t12000000\t7\n4\t12000000\t7\n5\t9\t8\n", "{done:?}");
    pair.sql("delete from u where n in (3, 4); alter table u drop w");
    assert_eq!(pair.rejoin("follow")["kept_in"], Value::Null);
}

fn is_copied_if_diverged(engine: &'static str) {
    let Some(pair) = Pair::create(engine) else { return };
    write_ahead_of_replica(&pair);
    // The log is out of reach during the promotion, as on a lost host.
    let mut logs = files(&root(&pair.m, 0).join("data"));
    logs.retain(|file| file.to_string_lossy().contains("/binlog.0"));
    logs.iter().for_each(|log| fs::rename(log, log.with_added_extension("away")).unwrap());
    force_promotion(&pair.m);
    logs.iter().for_each(|log| fs::rename(log.with_added_extension("away"), log).unwrap());
    let result = pair.rejoin("copy");
    assert!(
        result["reason"].as_str().unwrap().contains("transactions that shop-2 lacks"),
        "{result}"
    );
    assert!(has_logged(&root(&pair.m, 0).join(result["kept_in"].as_str().unwrap()), b"only here"));
}

macro_rules! cases {
    ($engine:ident: $($case:ident),*) => {
        mod $engine {
            $(#[test]
            fn $case() {
                super::$case(stringify!($engine));
            })*
        }
    };
}

cases!(mariadb: follows_again, is_copied_if_damaged, is_copied_if_diverged, loses_nothing_with_a_readable_log);
cases!(mysql: follows_again, is_copied_if_damaged, is_copied_if_diverged, loses_nothing_with_a_readable_log);
