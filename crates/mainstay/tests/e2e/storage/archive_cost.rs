//! What the WAL archive costs on S3, and how far it is behind. The requests are counted by a proxy
//! in front of MinIO. `make soak` runs for an hour with the periods of production; otherwise the
//! same happens in two minutes.

use crate::{
    storage::pitr::{Canary, assert_rows_as_of, format_micros, window},
    support::{Mainstay, decode_output, unpacked_dir},
};
use mainstay_testkit::{reserve_port, soaks, until};
use serde_json::Value;
use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    ops::Range,
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
    thread::{self, sleep},
    time::{Duration, Instant},
};

const ACCESS_KEY: &str = "archive-test";
const SECRET_KEY: &str = "secret-of-the-archive-test";
const MAX_LAG_SECONDS: f64 = 30.0;
const MAX_GROWTH: f64 = 1.2;
const MAX_REQUESTS_PER_UPLOAD: f64 = 15.0;
const MINUTE: Duration = Duration::from_secs(60);

/// Writes past the capture of `cargo test`, so that a long run shows signs of life.
fn report(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}

/// The first line of every request, with the time when it came.
#[derive(Clone, Default)]
struct Requests(Arc<Mutex<Vec<(Instant, String)>>>);

impl Requests {
    fn during(&self, time: &Range<Instant>) -> Vec<String> {
        self.0
            .lock()
            .unwrap()
            .iter()
            .filter(|(at, _)| time.contains(at))
            .map(|(_, line)| line.clone())
            .collect()
    }

    fn count(&self, time: &Range<Instant>) -> Count {
        let lines = self.during(time);
        let uploads = lines
            .iter()
            .filter(|line| line.starts_with("PUT ") && line.contains("/snapshots/"))
            .count();
        Count { requests: lines.len(), uploads }
    }

    /// Passes on the requests of one connection.
    fn forward(&self, client: TcpStream, mut server: &TcpStream) -> io::Result<()> {
        let mut client = BufReader::new(client);
        loop {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                if client.read_line(&mut head)? == 0 {
                    return Ok(());
                }
            }
            self.0.lock().unwrap().push((Instant::now(), head.lines().next().unwrap().to_owned()));
            server.write_all(head.as_bytes())?;
            let length = head
                .to_lowercase()
                .lines()
                .find_map(|line| line.strip_prefix("content-length:")?.trim().parse().ok());
            io::copy(&mut client.by_ref().take(length.unwrap_or(0)), &mut server)?;
        }
    }

    /// Starts the proxy, which ends with the test's process.
    fn listen(&self, target: SocketAddr) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let requests = self.clone();
        thread::spawn(move || {
            listener.incoming().flatten().for_each(|client| drop(requests.connect(client, target)))
        });
        address
    }

    fn connect(&self, client: TcpStream, target: SocketAddr) -> io::Result<()> {
        let server = TcpStream::connect(target)?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let mut replies = server.try_clone()?;
        let mut back = client.try_clone()?;
        thread::spawn(move || {
            drop((io::copy(&mut replies, &mut back), back.shutdown(Shutdown::Both)))
        });
        let requests = self.clone();
        thread::spawn(move || {
            drop((requests.forward(client, &server), server.shutdown(Shutdown::Both)))
        });
        Ok(())
    }
}

#[derive(Clone, Copy)]
struct Count {
    requests: usize,
    uploads: usize,
}

impl Count {
    fn per_upload(self) -> f64 {
        self.requests as f64 / self.uploads as f64
    }
}

impl std::fmt::Display for Count {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} requests, {} uploads, {:.1} requests for each upload",
            self.requests,
            self.uploads,
            self.per_upload()
        )
    }
}

/// MinIO with the bucket `backups`, which Mainstay knows as the storage `far`.
struct CountedBucket {
    server: Child,
    address: SocketAddr,
    requests: Requests,
}

impl CountedBucket {
    fn add_to(m: &Mainstay) -> Option<CountedBucket> {
        let mut minio = Command::new(unpacked_dir("minio")?.join("usr/bin/minio"));
        let home = m.dir.join("minio");
        std::fs::create_dir_all(home.join("drive/backups")).unwrap();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, reserve_port(Ipv4Addr::LOCALHOST)));
        minio
            .args(["server", "--quiet", "--address", &address.to_string()])
            .arg(home.join("drive"))
            .env("HOME", &home)
            .current_dir(&home);
        minio.envs([
            ("MINIO_ROOT_USER", ACCESS_KEY),
            ("MINIO_ROOT_PASSWORD", SECRET_KEY),
            ("MINIO_BROWSER", "off"),
            ("MINIO_UPDATE", "off"),
        ]);
        let server =
            minio.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let bucket = CountedBucket { server, address, requests: Requests::default() };
        until("MinIO listens", || TcpStream::connect(address));
        let endpoint = format!("http://{}", bucket.requests.listen(address));
        let secret = home.join("secret");
        std::fs::write(&secret, SECRET_KEY).unwrap();
        let place =
            ["--kind", "s3", "--endpoint", &endpoint, "--bucket", "backups", "--path-style", "on"];
        let login = ["--access-key", ACCESS_KEY, "--secret-key-file", secret.to_str().unwrap()];
        until("MinIO serves the bucket", || {
            m.try_cli(&[&["storage", "add", "far"][..], &place, &login].concat()).code == 0
        });
        Some(bucket)
    }

    /// Runs stock restic on the repository of `shop`, past the proxy.
    fn restic(&self, m: &Mainstay, args: &[&str]) -> crate::support::CommandOutput {
        let key = m.dir.join("recovery.key");
        if !key.exists() {
            m.cli(&["project", "recovery-key", "default", "--file", key.to_str().unwrap()]);
        }
        let project = id(&m.cli(&["project", "show", "default"]));
        let cluster = id(&m.cli(&["cluster", "show", "shop"]));
        let mut restic = Command::new("restic");
        restic
            .args([
                "--no-cache",
                "-r",
                &format!("s3:http://{}/backups/{project}/{cluster}", self.address),
                "--password-file",
            ])
            .arg(key);
        restic
            .envs([("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)])
            .env("HOME", &m.dir);
        decode_output(restic.args(args).current_dir(&m.dir).stdin(Stdio::null()).output().unwrap())
    }
}

impl Drop for CountedBucket {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

fn id(object: &Value) -> String {
    object["id"].as_str().unwrap().to_owned()
}

fn start(more: &[&str]) -> Mainstay {
    // These run once a day and once a month. They would count as growth, as their first time is
    // within the hour.
    let flags: &[&str] = match soaks() {
        true => &["--disable-task=self_backup,recovery_keys"],
        false => &["--task-period=archive_wal=2s", "--task-period=expire_wal=5s"],
    };
    Mainstay::start_with(&[flags, more].concat())
}

/// How many seconds before this call the recovery window ends.
fn lag(m: &Mainstay) -> f64 {
    let now = jiff::Timestamp::now();
    let end = window(m, "shop")["to"].as_str().and_then(|to| to.parse::<jiff::Timestamp>().ok());
    end.map_or(f64::INFINITY, |end| now.duration_since(end).as_secs_f64())
}

fn wait_for_archive(m: &Mainstay) {
    let begun = Instant::now();
    until("the archive has all WAL up to now", || lag(m) + 1.0 < begun.elapsed().as_secs_f64());
}

/// Turns PITR on, and returns the backup with which the window starts.
fn start_archive(m: &Mainstay) -> String {
    m.cli(&["cluster", "pitr", "on", "shop", "--storage", "far"]);
    wait_for_archive(m);
    id(&m.cli(&["backup", "list", "shop"])[0])
}

fn sleep_until(time: Instant) {
    sleep(time.saturating_duration_since(Instant::now()));
}

struct Run<'a> {
    m: &'a Mainstay,
    bucket: &'a CountedBucket,
    /// Requests are counted for each interval of this length.
    interval: Duration,
    /// The backup and the snapshots of WAL from an earlier time with PITR, which expire during the
    /// run.
    old_backup: String,
    old_wal: Vec<String>,
    base: String,
}

impl<'a> Run<'a> {
    fn prepare(m: &'a Mainstay, bucket: &'a CountedBucket) -> Run<'a> {
        let old_backup = start_archive(m);
        m.cli(&["cluster", "pitr", "off", "shop"]);
        until("archiving has stopped", || {
            m.psql("shop", "select count(*) from pg_replication_slots") == "0"
        });
        let snapshots =
            bucket.restic(m, &["--no-lock", "snapshots", "--json", "--tag", "kind=log"]).json();
        let old_wal: Vec<String> = snapshots.as_array().unwrap().iter().map(id).collect();
        assert!(!old_wal.is_empty(), "no WAL was archived");
        let base = start_archive(m);
        assert_ne!(base, old_backup);
        Run {
            m,
            bucket,
            interval: if soaks() { 5 * MINUTE } else { MINUTE / 3 },
            old_backup,
            old_wal,
            base,
        }
    }

    /// Data that cannot be compressed. It is frozen at once, so that reading it later writes no
    /// WAL.
    fn load_data(&self) {
        const KILOBYTE: &str = "(select string_agg(sha512((g * 16 + i)::text::bytea), '') from generate_series(0, 15) i)";
        for n in 0..if soaks() { 25 } else { 4 } {
            let rows = format!("generate_series({}, {}) g", n * 8000 + 1, (n + 1) * 8000);
            self.m.psql("shop", &format!("create table bulk_{n} with (autovacuum_enabled = off) as select {KILOBYTE} b from {rows}"));
            self.m.psql("shop", &format!("vacuum (freeze, analyze) bulk_{n}"));
            sleep(self.interval / 60);
        }
        wait_for_archive(self.m);
    }

    /// A backup that is throttled until a backup and WAL have expired beside it. Returns what did
    /// not happen.
    fn throttled_backup(&self) -> Vec<String> {
        let m = self.m;
        // In production, WAL expires every ten minutes.
        let (shortest, longest) =
            if soaks() { (5 * MINUTE, 14 * MINUTE) } else { (MINUTE * 2 / 3, MINUTE) };
        m.cli(&[
            "storage",
            "set",
            "far",
            "--bandwidth",
            if soaks() { "200kB/s" } else { "400kB/s" },
        ]);
        let begun = Instant::now();
        let was_requested = |method: &str, part: &str| {
            self.bucket
                .requests
                .during(&(begun..Instant::now()))
                .iter()
                .any(|line| line.starts_with(method) && line.contains(part))
        };
        let has_expired = || self.old_wal.iter().any(|snapshot| was_requested("DELETE ", snapshot));
        thread::scope(|scope| {
            let backup =
                scope.spawn(|| m.try_cli(&["backup", "create", "shop", "--storage", "far"]));
            sleep(shortest / 5);
            let delete =
                scope.spawn(|| m.try_cli(&["backup", "delete", &self.old_backup, "--yes"]));
            let verify = scope.spawn(|| m.try_cli(&["backup", "verify", &self.base]));
            sleep_until(begun + shortest);
            while !has_expired() && begun.elapsed() < longest {
                sleep(Duration::from_secs(1));
            }
            let mut faults = vec![];
            faults.extend((!has_expired()).then(|| "no WAL expired during the backup".to_owned()));
            faults.extend(
                backup.is_finished().then(|| "the throttled backup ended too early".to_owned()),
            );
            report(&format!("the backup was throttled for {:.0?}", begun.elapsed()));
            m.cli(&["storage", "set", "far", "--bandwidth", "none"]);
            let ended = [backup, delete, verify].map(|command| command.join().unwrap());
            faults.extend(
                ended.iter().filter(|output| output.code != 0).map(|output| format!("{output:?}")),
            );
            faults
        })
    }

    /// The first and the last interval have nothing but the writer in them.
    fn work(&self, begun: Instant) -> Vec<String> {
        sleep_until(begun + self.interval);
        self.load_data();
        let mut faults = self.throttled_backup();
        // What follows the end of a backup, such as a prune, is not a cost of archiving.
        sleep(self.interval / 2);
        sleep_until(begun + if soaks() { 55 * MINUTE } else { Duration::ZERO });
        let last = Instant::now()..Instant::now() + self.interval;
        sleep_until(last.end);
        let first = self.bucket.requests.count(&(begun..begun + self.interval));
        let last = self.bucket.requests.count(&last);
        report(&format!("first {:?}: {first}\nlast {0:?}: {last}", self.interval));
        // With few uploads, one more or less on a busy machine would decide.
        let growth = if soaks() {
            last.requests as f64 / first.requests as f64
        } else {
            last.per_upload() / first.per_upload()
        };
        assert!(first.uploads > 0, "nothing was uploaded");
        assert!(last.uploads > 0, "nothing was uploaded");
        faults.extend(
            (growth > MAX_GROWTH).then(|| format!("the requests grew by a factor of {growth:.2}")),
        );
        let costly =
            [first, last].into_iter().filter(|count| count.per_upload() > MAX_REQUESTS_PER_UPLOAD);
        faults.extend(costly.map(|count| format!("too many requests: {count}")));
        faults
    }

    /// Prints every interval, and returns the largest lag.
    fn watch(&self, begun: Instant, is_over: impl Fn() -> bool) -> f64 {
        let mut lags = vec![];
        let mut interval = begun..begun + self.interval;
        let mut largest = 0.0_f64;
        while !is_over() {
            largest = largest.max(lag(self.m));
            if Instant::now() >= interval.end {
                let count = self.bucket.requests.count(&interval);
                report(&format!(
                    "until {:>5.0?}: {count}; at most {largest:.1} s behind",
                    interval.end - begun
                ));
                lags.push(std::mem::take(&mut largest));
                interval = interval.end..interval.end + self.interval;
            }
            sleep(Duration::from_secs(1));
        }
        lags.into_iter().fold(largest, f64::max)
    }
}

/// One row a second.
fn start_writer(m: &Mainstay) -> Canary {
    let mut session = m.credentials("shop").session();
    Canary::every(Duration::from_secs(1), move |n| {
        let insert = format!(
            "insert into canary values ({n}, (extract(epoch from clock_timestamp()) * 1000000)::bigint) returning micros"
        );
        Some((n, session.query(&insert)?.parse().ok()?))
    })
}

#[test]
fn under_a_steady_writer_it_stays_cheap_and_current() {
    let m = start(&[]);
    let Some(bucket) = CountedBucket::add_to(&m) else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "postgres"]);
    m.psql("shop", "create table canary(n bigint primary key, micros bigint not null)");
    let run = Run::prepare(&m, &bucket);
    let writer = start_writer(&m);
    let begun = Instant::now();
    let (mut faults, lag) = thread::scope(|scope| {
        let work = scope.spawn(|| run.work(begun));
        let lag = run.watch(begun, || work.is_finished());
        (work.join().unwrap(), lag)
    });
    faults.extend((lag > MAX_LAG_SECONDS).then(|| format!("the archive was {lag:.1} s behind")));
    report(&format!("at most {lag:.1} s behind; faults so far: {faults:#?}"));
    let written = writer.end();
    assert!(
        written.len() as u64 > begun.elapsed().as_secs() / 2,
        "the writer wrote only {} rows",
        written.len()
    );
    wait_for_archive(&m);
    assert_eq!(window(&m, "shop")["gaps"].as_array().map(Vec::len), Some(0));
    // One moment is in the throttled backup, or near it, and one is after it. Both are between two
    // rows.
    for (name, row) in [("shop-early", written.len() / 4), ("shop-late", written.len() - 5)] {
        let moment = i64::midpoint(written[row].1, written[row + 1].1);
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
        let rows = m.psql(name, "select n, micros from canary order by n");
        assert_rows_as_of(&rows, &written, moment);
        assert_eq!(rows.lines().count(), row + 1);
    }
    m.cli(&["cluster", "pitr", "off", "shop"]);
    until("restic finds no error", || bucket.restic(&m, &["check", "--read-data"]).code == 0);
    assert!(faults.is_empty(), "{faults:#?}");
}

/// PostgreSQL writes a little by itself after a backup: statistics, and one more checkpoint after
/// five minutes.
fn stays_quiet(m: &Mainstay, engine: &str) {
    let Some(bucket) = CountedBucket::add_to(m) else { return };
    m.cli(&["cluster", "create", "shop", "--engine", engine]);
    start_archive(m);
    let last =
        |minutes: u32| bucket.requests.during(&(Instant::now() - minutes * MINUTE..Instant::now()));
    until("a minute has at most one request", || {
        Some(last(1)).filter(|lines| lines.len() > 1).map_or(Ok(()), Err)
    });
    if soaks() {
        sleep(16 * MINUTE);
        let lines = last(10);
        report(&format!("{engine}: {} requests in ten minutes", lines.len()));
        assert!(lines.len() <= 10, "{lines:#?}");
    }
    assert!(lag(m) < MAX_LAG_SECONDS, "the recovery window does not follow the clock");
}

#[test]
fn idle_postgres_makes_at_most_a_request_a_minute() {
    stays_quiet(&start(&[]), "postgres");
}

#[test]
fn idle_mariadb_makes_at_most_a_request_a_minute() {
    let Some(dir) = unpacked_dir("mariadb") else { return };
    stays_quiet(&start(&["--engine-dir", dir.to_str().unwrap()]), "mariadb");
}
