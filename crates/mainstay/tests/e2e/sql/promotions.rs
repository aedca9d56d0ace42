//! Repeated planned promotions while a client writes: no acknowledged write is lost. Then
//! point-in-time recovery to times before, between and after the promotions. Three promotions for
//! each engine, or a hundred with `make soak`.

use crate::{
    faults::nodes::{assert_none_lost, assert_promoted},
    storage::pitr::{
        Canary, assert_rows_as_of, check_incremental_bases, format_micros, start_with_postgres17,
        wait_until_restorable, window,
    },
    support::{
        Credentials, Mainstay, Session, decode_output, redis_load, storage_servers::SshHost,
        unpacked_dir,
    },
};
use mainstay_testkit::until;
use serde_json::json;
use std::{
    collections::HashSet,
    io::Write as _,
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

fn soaks() -> bool {
    mainstay_testkit::soaks()
}

/// Promotes one node after the other, and returns the last primary.
pub fn promote_in_turn(m: &Mainstay, cluster: &str) -> String {
    promote_with(m, cluster, || {})
}

pub fn promote_with(m: &Mainstay, cluster: &str, before_each: impl Fn()) -> String {
    let count = if soaks() { 100 } else { 3 };
    let nodes = m.nodes(cluster).len();
    let mut node = String::new();
    for n in 1..=count {
        node = format!("{cluster}-{}", n % nodes + 1);
        before_each();
        let output = m.try_cli(&["node", "promote", cluster, &node, "--yes"]);
        assert_eq!(output.code, 0, "promotion {n}, of {node}: {}", output.err);
        assert!(
            output.err.contains("clients had to wait for"),
            "the gap is not printed: {}",
            output.err
        );
        assert_promoted(m, cluster, &node);
        if n % 10 == 0 {
            // Past the capture, as a sign of life.
            let _ = writeln!(std::io::stderr(), "{cluster}: {n} promotions");
        }
    }
    node
}

#[test]
fn redis_family() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "memo", "--engine", m.redis_engine(), "--replicas", "2"]);
    let load = redis_load(m.credentials("memo"));
    std::thread::sleep(Duration::from_millis(500));
    promote_in_turn(&m, "memo");
    std::thread::sleep(Duration::from_millis(300));
    let acked = load.end();
    assert!(acked.len() > 100, "the load did nothing: {}", acked.len());
    let keys = m.redis("memo", &["keys", "w:*"]);
    assert_none_lost(
        &acked,
        &keys.lines().filter_map(|l| l.strip_prefix("w:")?.parse().ok()).collect(),
    );
}

#[test]
fn postgres() {
    check_repeated_promotions(&Mainstay::start(), "postgres", None);
}

#[test]
fn mariadb() {
    let Some((m, client)) = unpacked("mariadb") else { return };
    check_repeated_promotions(&m, "mariadb", Some(client));
}

#[test]
fn mysql() {
    let Some((m, client)) = unpacked("mysql") else { return };
    check_repeated_promotions(&m, "mysql", Some(client));
}

/// With the engine's unpacked packages and its client, or `None` where they are not here.
fn unpacked(engine: &str) -> Option<(Mainstay, PathBuf)> {
    let dir = unpacked_dir(engine)?;
    Some((
        Mainstay::start_with(&["--engine-dir", dir.to_str().unwrap()]),
        dir.join("usr/bin").join(engine),
    ))
}

/// A database as its engine's own client sees it: `psql`, or one with the options of `mysql`.
#[derive(Clone)]
struct Database {
    login: Credentials,
    client: Option<PathBuf>,
}

impl Database {
    fn command(&self) -> Command {
        let Some(client) = &self.client else { return self.login.psql_command() };
        let c = &self.login;
        let mut command = Command::new(client);
        command.args([
            "--no-defaults",
            "--unbuffered",
            "--batch",
            "--skip-column-names",
            "--connect-timeout=12",
        ]);
        command.args([
            format!("--host={}", c.host),
            format!("--port={}", c.port),
            format!("--user={}", c.user),
        ]);
        command.args([format!("--password={}", c.password), c.database.clone()]);
        command
    }

    fn query(&self, sql: &str) -> String {
        let flag = if self.client.is_some() { "-e" } else { "-c" };
        let output =
            decode_output(self.command().args([flag, sql]).stdin(Stdio::null()).output().unwrap());
        assert_eq!(output.code, 0, "{sql}: {}", output.err);
        output.out.trim().to_string()
    }

    /// When a new client first gets an answer. One begins four times a second, as each may wait for
    /// a host that is lost.
    fn first_answer(&self) -> std::time::Instant {
        let flag = if self.client.is_some() { "-e" } else { "-c" };
        let mut clients = vec![];
        let began = std::time::Instant::now();
        while !clients.iter_mut().any(|client: &mut std::process::Child| {
            client.try_wait().unwrap().is_some_and(|end| end.success())
        }) {
            assert!(
                began.elapsed() < crate::support::durability::FAILOVER_TIMEOUT,
                "no replica takes over"
            );
            clients.push(
                self.command()
                    .args([flag, "select 1"])
                    .stdin(Stdio::null())
                    .stdout(Stdio::null())
                    .stderr(Stdio::null())
                    .spawn()
                    .unwrap(),
            );
            std::thread::sleep(Duration::from_millis(250));
        }
        let answered = std::time::Instant::now();
        clients.iter_mut().for_each(|client| drop((client.kill(), client.wait())));
        answered
    }

    fn rows(&self) -> String {
        self.query("select concat(n, '|', micros) from canary order by n")
    }

    /// The time is that of the statement's begin, which a log notes.
    fn insert(&self, n: u64) -> String {
        match self.client {
            None => format!(
                "insert into canary values ({n}, (extract(epoch from clock_timestamp()) * 1000000)::bigint) returning micros"
            ),
            Some(_) => format!(
                "insert into canary values ({n}, cast(unix_timestamp(now(6)) * 1000000 as signed)); select micros from canary where n = {n}"
            ),
        }
    }

    fn canary(&self) -> Canary {
        let database = self.clone();
        let mut session = None;
        // MySQL replays some hundred transactions a second, and a hundred promotions take many
        // minutes.
        Canary::every(Duration::from_millis(if soaks() { 40 } else { 5 }), move |n| {
            let s = session.get_or_insert_with(|| Session::spawn(database.command()));
            let at = s.query(&database.insert(n)).and_then(|line| line.parse().ok());
            if at.is_none() {
                session = None;
            }
            Some((n, at?))
        })
    }
}

/// Promotes repeatedly under a write load, and checks that no write is lost and that earlier
/// moments can be restored.
pub fn check_repeated_promotions(m: &Mainstay, engine: &str, client: Option<PathBuf>) {
    let replicas = if client.is_some() { "1" } else { "2" };
    m.cli(&["cluster", "create", "shop", "--engine", engine, "--replicas", replicas]);
    let database_of =
        |cluster: &str| Database { login: m.credentials(cluster), client: client.clone() };
    database_of("shop").query("create table canary(n bigint primary key, micros bigint not null)");
    m.cli(&["cluster", "pitr", "on", "shop"]);
    until("the first base", || window(m, "shop")["from"].is_string());
    let canary = database_of("shop").canary();
    std::thread::sleep(Duration::from_secs(2));
    let before = whole_second(canary.moment());
    let last = promote_in_turn(m, "shop");
    std::thread::sleep(Duration::from_secs(1));
    let after = whole_second(canary.moment());
    let written = canary.end();
    let acked: Vec<u64> = written.iter().map(|(n, _)| *n).collect();
    assert!(acked.len() > 50, "the load did nothing: {}", acked.len());
    let present: HashSet<u64> = database_of("shop")
        .rows()
        .lines()
        .map(|l| l.split('|').next().unwrap().parse().unwrap())
        .collect();
    assert_none_lost(&acked, &present);
    assert_eq!(
        m.try_cli(&["node", "promote", "shop", &last, "--yes"]).code,
        4,
        "it is the primary already"
    );
    moments_come_back(m, &database_of, &written, (before, after));
}

/// The archive of `shop`, whose primary is on `b`, goes on without a gap when that host is lost for
/// good.
pub fn archive_outlives_host(
    fleet: &mut crate::support::fleet::Fleet,
    engine: &str,
    client: Option<PathBuf>,
) {
    let crate::support::fleet::Fleet { m, b, .. } = fleet;
    m.cli(&["cluster", "create", "shop", "--engine", engine, "--replicas", "2", "--host", "b,c,a"]);
    let database_of =
        |cluster: &str| Database { login: m.credentials(cluster), client: client.clone() };
    database_of("shop").query("create table canary(n bigint primary key, micros bigint not null)");
    m.cli(&["cluster", "pitr", "on", "shop"]);
    until("the first base", || window(m, "shop")["from"].is_string());
    crate::support::durability::wait_for_candidates(m, "shop", 2);
    let canary = database_of("shop").canary();
    wait_until_restorable(m, "shop", canary.moment());
    if client.is_none() {
        // The replicas would recycle these segments if they did not hold them.
        database_of("shop").query("create table bulk as select g, repeat(md5(g::text), 8) t from generate_series(1, 200000) g");
    }
    std::thread::sleep(Duration::from_secs(1));
    let before = whole_second(canary.moment());
    std::thread::sleep(Duration::from_secs(1));
    let shop = database_of("shop");
    // The cable first, so that the end of its processes tells nobody anything.
    b.set_link_up(false);
    let lost_at = std::time::Instant::now();
    b.cut_power();
    let took = shop.first_answer() - lost_at;
    // Past the capture, as this is a figure of the manual.
    let _ = std::io::Write::write_all(
        &mut std::io::stderr(),
        format!("{engine}: the lost host was replaced after {took:.1?}\n").as_bytes(),
    );
    assert!(!soaks() || took < Duration::from_secs(8), "{took:?}");
    std::thread::sleep(Duration::from_secs(2));
    let after = whole_second(canary.moment());
    let mut written = canary.end();
    if client.is_some() {
        // Its replication is asynchronous.
        let kept = database_of("shop").rows();
        let kept: HashSet<u64> =
            kept.lines().map(|l| l.split('|').next().unwrap().parse().unwrap()).collect();
        written.retain(|(n, at)| *at <= before || kept.contains(n));
    }
    moments_come_back(m, &database_of, &written, (before, after));
}

fn moments_come_back(
    m: &Mainstay,
    database_of: &dyn Fn(&str) -> Database,
    written: &[(u64, i64)],
    (before, after): (i64, i64),
) {
    wait_until_restorable(m, "shop", after);
    let show = window(m, "shop");
    assert_eq!((&show["gaps"], &show["breaks"]), (&json!([]), &json!([])), "{show}");
    // From the backup that was there before the first promotion, over all of them.
    let backups = m.cli(&["backup", "list", "shop"]);
    let first = backups.as_array().unwrap().last().unwrap()["id"].as_str().unwrap().to_string();
    m.cli(&["restore", "run", &first, "--until", &format_micros(after), "--new", "shop-after"]);
    assert_rows_as_of(&database_of("shop-after").rows(), written, after);
    let more = if soaks() { 20 } else { 0 };
    for n in 0..more {
        let name = format!("shop-at-{n}");
        let moment = whole_second(before + (after - before) / more * n);
        m.cli(&[
            "restore",
            "run",
            "--from-cluster",
            "shop",
            "--until",
            &format_micros(moment),
            "--new",
            &name,
        ]);
        assert_rows_as_of(&database_of(&name).rows(), written, moment);
        m.cli(&["cluster", "delete", &name, "--skip-final-backup", "--yes"]);
        let _ = writeln!(std::io::stderr(), "{name}: {} came back", format_micros(moment));
    }
    m.cli(&["restore", "run", "--until", &format_micros(before), "--to", "shop", "--yes"]);
    assert_rows_as_of(&database_of("shop").rows(), written, before);
}

/// In every run moments come back from both, and such bases from a bucket: see
/// `storage::offsite_recovery` and `storage::pitr`.
#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn bases_of_changed_pieces_behind_sftp() {
    let Some(m) = start_with_postgres17() else { return };
    let Some(host) = SshHost::start() else { return };
    check_incremental_bases(&m, &host.sftp_flags(), true);
}

/// Borg keeps whole streams: it reads all and finds what it has.
#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn bases_in_borg_repositories() {
    let Some(m) = start_with_postgres17() else { return };
    let vault = m.dir.join("vault");
    let flags = ["--kind", "borg", "--repository", vault.to_str().unwrap()].map(String::from);
    check_incremental_bases(&m, &flags, false);
}

/// Some logs note no more than the second.
fn whole_second(micros: i64) -> i64 {
    micros / 1_000_000 * 1_000_000
}
