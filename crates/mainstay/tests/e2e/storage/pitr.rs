//! Point-in-time recovery: a canary writes timestamped rows, and a restore to a point in time has
//! all rows from before it and none from after it, to the second. Recovery across promotions is in
//! `sql::promotions`.

use crate::support::{Credentials, Load, Mainstay, storage_servers::Bucket};
use mainstay_testkit::until;
use serde_json::Value;
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

/// A load that writes rows through the endpoint. It records each acknowledged row with the server's
/// time, in microseconds.
pub struct Canary {
    load: Load,
    seen: Arc<Mutex<Vec<(u64, i64)>>>,
}

impl Canary {
    fn start(c: Credentials, first: u64) -> Self {
        let mut session = None;
        Canary::every(Duration::from_millis(100), move |n| {
            let n = first + n;
            let s = session.get_or_insert_with(|| c.session());
            let insert = format!(
                "insert into canary values ({n}, clock_timestamp()) returning (extract(epoch from at) * 1000000)::bigint"
            );
            let at = s.query(&insert).and_then(|line| line.parse().ok());
            if at.is_none() {
                session = None;
            }
            Some((n, at?))
        })
    }

    /// Starts the load with a pause before each write. `write` returns the acknowledged row and its
    /// time.
    pub fn every(
        pause: Duration,
        mut write: impl FnMut(u64) -> Option<(u64, i64)> + Send + 'static,
    ) -> Self {
        let seen: Arc<Mutex<Vec<(u64, i64)>>> = Arc::default();
        let recorded = seen.clone();
        let load = Load::start(move |n| {
            std::thread::sleep(pause);
            let row = write(n);
            recorded.lock().unwrap().extend(row);
            true
        });
        Canary { load, seen }
    }

    /// Returns the current time in microseconds, with a pause before and after so that rows are
    /// written around it.
    pub fn moment(&self) -> i64 {
        std::thread::sleep(Duration::from_millis(300));
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
        std::thread::sleep(Duration::from_millis(300));
        now.as_micros() as i64
    }

    pub fn end(self) -> Vec<(u64, i64)> {
        self.load.end();
        self.seen.lock().unwrap().clone()
    }
}

pub fn format_micros(micros: i64) -> String {
    jiff::Timestamp::from_microsecond(micros).unwrap().to_string()
}

pub fn window(m: &Mainstay, cluster: &str) -> Value {
    m.cli(&["cluster", "pitr", "show", cluster])
}

/// Waits until this moment can be restored.
pub fn wait_until_restorable(m: &Mainstay, cluster: &str, moment: i64) {
    let wanted: jiff::Timestamp = format_micros(moment).parse().unwrap();
    until("the window reaches the moment", || {
        let to = window(m, cluster)["to"].as_str().and_then(|t| t.parse::<jiff::Timestamp>().ok());
        to.is_some_and(|to| to >= wanted)
    });
}

fn holds_exactly(m: &Mainstay, cluster: &str, written: &[(u64, i64)], moment: i64) {
    assert_rows_as_of(
        &m.psql(
            cluster,
            "select n, (extract(epoch from at) * 1000000)::bigint from canary order by n",
        ),
        written,
        moment,
    );
}

/// Asserts that `rows` has all rows acknowledged before the moment, and none begun after it. Each
/// row is a line with its number and its time.
pub fn assert_rows_as_of(rows: &str, written: &[(u64, i64)], moment: i64) {
    let present: std::collections::BTreeSet<u64> =
        rows.lines().map(|l| l.split('|').next().unwrap().parse().unwrap()).collect();
    let missing: Vec<_> =
        written.iter().filter(|(n, at)| *at < moment - 100_000 && !present.contains(n)).collect();
    assert!(
        missing.is_empty(),
        "written before {} and not there: {missing:?}",
        format_micros(moment)
    );
    let after: Vec<&str> = rows
        .lines()
        .filter(|l| l.split('|').nth(1).unwrap().parse::<i64>().unwrap() > moment)
        .collect();
    assert!(after.is_empty(), "written after {} and there: {after:?}", format_micros(moment));
    assert!(present.len() >= 3, "there are only {} rows", present.len());
}

fn start() -> Mainstay {
    begin(Mainstay::start())
}

fn begin(m: Mainstay) -> Mainstay {
    m.cli(&["cluster", "create", "shop", "--engine", "postgres"]);
    m.psql("shop", "create table canary(n bigint primary key, at timestamptz not null)");
    let on = m.cli(&["cluster", "pitr", "on", "shop"]);
    assert_eq!((on["on"].as_bool(), on["keep_days"].as_i64()), (Some(true), Some(7)), "{on}");
    m
}

fn code(m: &Mainstay, args: &[&str]) -> String {
    let output = m.try_cli(args);
    assert_ne!(output.code, 0, "{args:?} was not refused: {}", output.out);
    output.err
}

#[test]
fn archiving_goes_on_after_a_crash_while_a_segment_was_made() {
    let mut m = start();
    let canary = Canary::start(m.credentials("shop"), 0);
    wait_until_restorable(&m, "shop", canary.moment());
    m.kill();
    let (keeper, _) =
        m.processes().into_iter().find(|(_, line)| line.contains("pg_receivewal")).unwrap();
    rustix::process::kill_process(
        rustix::process::Pid::from_raw(keeper).unwrap(),
        rustix::process::Signal::KILL,
    )
    .unwrap();
    let files = crate::support::files(&m.data().join("logs"));
    let partial = files
        .iter()
        .filter(|file| file.extension().is_some_and(|end| end == "partial"))
        .max()
        .unwrap();
    std::fs::write(partial, vec![0; 300 << 10]).unwrap();
    m.up();
    let moment = canary.moment();
    std::thread::sleep(Duration::from_secs(1));
    let written = canary.end();
    wait_until_restorable(&m, "shop", moment);
    m.cli(&[
        "restore",
        "run",
        "--until",
        &format_micros(moment),
        "--from-cluster",
        "shop",
        "--new",
        "shop-then",
    ]);
    holds_exactly(&m, "shop-then", &written, moment);
}

#[test]
fn a_moment_comes_back_to_the_second() {
    let mut m = start();
    let canary = Canary::start(m.credentials("shop"), 0);
    std::thread::sleep(Duration::from_secs(3));
    let first = canary.moment();
    std::thread::sleep(Duration::from_secs(2));
    // The process is not a child of Mainstay: it continues while Mainstay is stopped, and is found
    // again.
    let keepers = || {
        m.processes()
            .into_iter()
            .filter(|(_, line)| line.contains("pg_receivewal"))
            .map(|(pid, _)| pid)
            .collect::<Vec<_>>()
    };
    let keeper = keepers();
    assert_eq!(keeper.len(), 1, "one keeper");
    m.kill();
    std::thread::sleep(Duration::from_secs(2));
    let away = canary.moment();
    m.up();
    std::thread::sleep(Duration::from_secs(2));
    let second = canary.moment();
    std::thread::sleep(Duration::from_secs(1));
    let written = canary.end();
    wait_until_restorable(&m, "shop", second);
    let keepers = m
        .processes()
        .into_iter()
        .filter(|(_, line)| line.contains("pg_receivewal"))
        .map(|(pid, _)| pid)
        .collect::<Vec<_>>();
    assert_eq!(keepers, keeper, "the same keeper went on");

    for (name, moment) in [("shop-first", first), ("shop-away", away)] {
        m.cli(&[
            "restore",
            "run",
            "--until",
            &format_micros(moment),
            "--from-cluster",
            "shop",
            "--new",
            name,
        ]);
        holds_exactly(&m, name, &written, moment);
    }
    let sentence = m.cli(&["cluster", "show", "shop"])["recoverability"]["to"]
        .as_str()
        .unwrap()
        .parse::<jiff::Timestamp>()
        .unwrap();
    assert!(
        sentence >= format_micros(second).parse().unwrap(),
        "the sentence knows the window: {sentence}"
    );

    // In place; then the moment after it, which the window still has, although the data went back.
    let restored =
        m.cli(&["restore", "run", "--until", &format_micros(first), "--to", "shop", "--yes"]);
    assert_eq!(restored["status"], "completed", "{restored}");
    holds_exactly(&m, "shop", &written, first);
    refusals(&m, first);
    m.cli(&[
        "restore",
        "run",
        "--until",
        &format_micros(second),
        "--from-cluster",
        "shop",
        "--new",
        "shop-second",
    ]);
    holds_exactly(&m, "shop-second", &written, second);

    // The restored data is another history, with a window of its own.
    let again = Canary::start(m.credentials("shop"), 1_000_000);
    until("a new window begins", || {
        window(&m, "shop")["gaps"].as_array().is_some_and(|g| g.len() == 1)
    });
    std::thread::sleep(Duration::from_secs(2));
    let third = again.moment();
    std::thread::sleep(Duration::from_secs(1));
    let mut all: Vec<(u64, i64)> =
        written.iter().filter(|(_, at)| *at < first - 100_000).copied().collect();
    all.extend(again.end());
    wait_until_restorable(&m, "shop", third);
    m.cli(&["restore", "run", "--until", &format_micros(third), "--to", "shop", "--yes"]);
    holds_exactly(&m, "shop", &all, third);
    m.cli(&["cluster", "pitr", "off", "shop"]);
    until("no keeper is left", || {
        !m.processes().iter().any(|(_, line)| line.contains("pg_receivewal"))
    });
    assert_eq!(m.psql("shop", "select count(*) from pg_replication_slots"), "0");
}

#[test]
fn the_window_reaches_the_last_write_before_a_restore_in_place() {
    let m = start();
    let canary = Canary::start(m.credentials("shop"), 0);
    wait_until_restorable(&m, "shop", canary.moment());
    let backup = m.cli(&["backup", "create", "shop"]);
    let restored =
        m.cli(&["restore", "run", backup["id"].as_str().unwrap(), "--to", "shop", "--yes"]);
    let written = canary.end();
    let after: std::collections::BTreeSet<u64> =
        m.psql("shop", "select n from canary").lines().map(|n| n.parse().unwrap()).collect();
    let lost: Vec<(u64, i64)> =
        written.iter().filter(|(n, _)| !after.contains(n)).copied().collect();
    let (last, at) =
        *lost.last().unwrap_or_else(|| panic!("nothing was written during {restored}"));

    // A row's time is taken before its commit.
    until("a new window begins", || {
        window(&m, "shop")["gaps"].as_array().is_some_and(|gaps| gaps.len() == 1)
    });
    let gap = window(&m, "shop")["gaps"][0]["from"].as_str().unwrap().to_string();
    assert!(
        gap.parse::<jiff::Timestamp>().unwrap().as_microsecond() > at,
        "the gap begins at {gap}, before {}",
        format_micros(at)
    );
    m.cli(&["restore", "run", "--until", &gap, "--from-cluster", "shop", "--new", "before"]);
    assert_eq!(m.psql("before", &format!("select count(*) from canary where n = {last}")), "1");
}

/// Each says why, and none does anything.
fn refusals(m: &Mainstay, first: i64) {
    let to = ["--to", "shop", "--yes"];
    let cases = [
        ("2100-01-01T00:00:00Z", "future"),
        ("2020-01-01T00:00:00Z", "too early"),
        ("yesterday", "whole day"),
    ];
    for (moment, why) in cases {
        let err = code(m, &[&["restore", "run", "--until", moment][..], &to].concat());
        assert!(err.contains(why), "{moment}: {err}");
    }
    let backups = m.cli(&["backup", "list", "shop"]);
    let newest = backups[0]["id"].as_str().unwrap();
    let err =
        code(m, &[&["restore", "run", newest, "--until", &format_micros(first)][..], &to].concat());
    assert!(
        err.contains("before the end of backup")
            || err.contains("cannot be used")
            || err.contains("cannot be restored"),
        "{err}"
    );
}

#[test]
fn a_storage_that_is_away_for_a_while_leaves_no_gap() {
    let m = start();
    let canary = Canary::start(m.credentials("shop"), 0);
    std::thread::sleep(Duration::from_secs(2));
    let before = canary.moment();
    wait_until_restorable(&m, "shop", before);
    let place = m.data().join("storages/local");
    let gone = m.data().join("storages/away");
    std::fs::rename(&place, &gone).unwrap();
    std::fs::write(&place, "not a directory").unwrap();
    until("it says that the storage is unwell", || {
        window(&m, "shop")["storages"][0]["trouble"].is_string()
    });
    let during = canary.moment();
    assert!(
        window(&m, "shop")["to"].as_str().unwrap().parse::<jiff::Timestamp>().unwrap()
            < format_micros(during).parse().unwrap()
    );
    std::fs::remove_file(&place).unwrap();
    std::fs::rename(&gone, &place).unwrap();
    wait_until_restorable(&m, "shop", during);
    let show = window(&m, "shop");
    assert_eq!(
        (show["gaps"].as_array().map(Vec::len), show["storages"][0]["trouble"].as_str()),
        (Some(0), None),
        "{show}"
    );
    let written = canary.end();
    m.cli(&["restore", "run", "--until", &format_micros(during), "--to", "shop", "--yes"]);
    holds_exactly(&m, "shop", &written, during);
}

/// Beyond what may wait for a storage the log is dropped, never the database held up; a new window
/// begins with a new backup, and the old one stays.
#[test]
fn a_storage_that_is_away_for_too_long_leaves_a_gap() {
    let m = begin(Mainstay::start_with(&["--log-spool", "32"]));
    let canary = Canary::start(m.credentials("shop"), 0);
    std::thread::sleep(Duration::from_secs(2));
    let before = canary.moment();
    wait_until_restorable(&m, "shop", before);
    let place = m.data().join("storages/local");
    let gone = m.data().join("storages/away");
    std::fs::rename(&place, &gone).unwrap();
    std::fs::write(&place, "not a directory").unwrap();
    until("it says that the storage is unwell", || {
        window(&m, "shop")["storages"][0]["trouble"].is_string()
    });
    let during = canary.moment();
    // A vacuum would write the table to the WAL again, faster than so small a spool is emptied.
    let rows = "select g, repeat(md5(g::text), 30) as t from generate_series(1, 150000) g";
    m.psql("shop", &format!("create table bulk with (autovacuum_enabled = false) as {rows}"));
    let spool = m.data().join("logs");
    let size = || {
        crate::support::files(&spool)
            .iter()
            .map(|f| std::fs::metadata(f).map_or(0, |m| m.len()))
            .sum::<u64>()
    };
    until("the spool is kept small", || size() <= 48 << 20);
    std::fs::remove_file(&place).unwrap();
    std::fs::rename(&gone, &place).unwrap();
    until("a new window begins", || {
        window(&m, "shop")["gaps"].as_array().is_some_and(|g| g.len() == 1)
    });
    let after = canary.moment();
    wait_until_restorable(&m, "shop", after);
    let written = canary.end();
    let err = code(&m, &["restore", "plan", "--until", &format_micros(during), "--to", "shop"]);
    assert!(err.contains("gap"), "{err}");
    for (name, moment) in [("shop-before", before), ("shop-after", after)] {
        m.cli(&[
            "restore",
            "run",
            "--until",
            &format_micros(moment),
            "--from-cluster",
            "shop",
            "--new",
            name,
        ]);
        holds_exactly(&m, name, &written, moment);
    }
}

/// Starts Mainstay with PostgreSQL 17, which tracks changed blocks. Returns `None` if its packages
/// are not unpacked.
pub fn start_with_postgres17() -> Option<Mainstay> {
    let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.deps/postgresql17");
    let Ok(dir) = dir.canonicalize() else {
        mainstay_testkit::missing(
            "PostgreSQL 17: not here; scripts/fetch.sh postgresql17 .deps/postgresql17 unpacks one",
        );
        return None;
    };
    Some(Mainstay::start_with(&["--engine-dir", dir.to_str().unwrap()]))
}

/// Takes two base backups, and restores moments after each. With `reuses_base`, the newer one must
/// read only what changed.
pub fn check_incremental_bases(m: &Mainstay, flags: &[String], reuses_base: bool) {
    let add: Vec<&str> =
        ["storage", "add", "far"].into_iter().chain(flags.iter().map(String::as_str)).collect();
    m.cli(&add);
    let made = m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--version", "17"]);
    assert!(made["version"].as_str().unwrap().starts_with("17"), "{made}");
    m.psql("shop", "create table canary(n bigint primary key, at timestamptz not null)");
    m.psql("shop", "create table bulk as select g, repeat(md5(g::text), 8) t from generate_series(1, 120000) g");
    // So long ago that a file's time says something.
    std::thread::sleep(Duration::from_secs(3));
    m.cli(&["cluster", "pitr", "on", "shop", "--storage", "far"]);
    let canary = Canary::start(m.credentials("shop"), 0);
    until("the first base", || window(m, "shop")["from"].is_string());
    std::thread::sleep(Duration::from_secs(2));
    let first = canary.moment();
    m.psql("shop", "update bulk set t = md5(t) where g % 20000 = 0");
    std::thread::sleep(Duration::from_secs(3));
    let newer = m.cli(&["backup", "create", "shop", "--storage", "far"]);
    let read = newer["checks"]
        .as_array()
        .unwrap()
        .iter()
        .find(|c| c["name"] == "source_read")
        .unwrap_or_else(|| panic!("{newer}"));
    assert_eq!(read["detail"].as_str().unwrap().contains("reused"), reuses_base, "{read}");
    let sum = "select count(*), md5(string_agg(t, '' order by g)) from bulk";
    let bulk = m.psql("shop", sum);
    let second = canary.moment();
    m.psql("shop", "delete from bulk where g % 2 = 0");
    std::thread::sleep(Duration::from_secs(1));
    let third = canary.moment();
    std::thread::sleep(Duration::from_secs(1));
    let written = canary.end();
    wait_until_restorable(m, "shop", third);
    let show = window(m, "shop");
    assert_eq!(
        (show["gaps"].as_array().map(Vec::len), show["storages"][0]["trouble"].as_str()),
        (Some(0), None),
        "{show}"
    );

    for (name, moment) in [("shop-first", first), ("shop-second", second)] {
        m.cli(&[
            "restore",
            "run",
            "--until",
            &format_micros(moment),
            "--from-cluster",
            "shop",
            "--new",
            name,
        ]);
        holds_exactly(m, name, &written, moment);
    }
    assert_eq!(m.psql("shop-second", sum), bulk, "of the newer base and what was replayed on it");
    let newer = newer["id"].as_str().unwrap();
    m.cli(&["backup", "test", newer]);
    m.cli(&["restore", "run", newer, "--until", &format_micros(third), "--to", "shop", "--yes"]);
    holds_exactly(m, "shop", &written, third);
    assert_eq!(m.psql("shop", "select count(*) from bulk"), "60000");
}

#[test]
fn seventeen_from_a_bucket() {
    let Some(m) = start_with_postgres17() else { return };
    let Some(bucket) = Bucket::start(&m.dir) else { return };
    check_incremental_bases(&m, &bucket.flags(), true);
    assert_eq!(bucket.unfinished_uploads(), 0);
}
