//! Test helpers: a separate Mainstay installation for each test, the CLI, database clients and
//! write loads.

pub mod clients;
pub mod cloud;
pub mod durability;
pub mod fleet;
pub mod import_steps;
pub mod minio;
pub mod pebble;
pub mod sharded;
pub mod storage_servers;

use mainstay_testkit::{saw, until};
use serde_json::Value;
use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

/// The program under test. `MAINSTAY_BIN` names another one, such as a release build.
pub fn binary() -> &'static str {
    static CHOSEN: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("MAINSTAY_BIN").ok());
    CHOSEN.as_deref().unwrap_or(env!("CARGO_BIN_EXE_mainstay"))
}

/// For `up` and `agent run`. No backup starts by the clock. Except in `make soak`, nothing else
/// starts that a test did not ask for, and a busy machine neither starves backups nor ends leases.
pub fn test_flags() -> &'static [&'static str] {
    if mainstay_testkit::soaks() {
        return &["--disable-task=schedule"];
    }
    &[
        "--disable-task=schedule,self_backup,scrub,refresh",
        "--task-period=archive_wal=3s",
        "--backup-priority=normal",
        "--lease-ms=9000",
    ]
}

/// A released version has none.
pub fn test_flags_of(program: &str) -> &'static [&'static str] {
    if program == binary() { test_flags() } else { &[] }
}

/// The lease that [`test_flags`] results in.
pub fn lease() -> Duration {
    let chosen =
        test_flags().iter().find_map(|flag| flag.strip_prefix("--lease-ms=")?.parse().ok());
    Duration::from_millis(chosen.unwrap_or(mainstay_model::leader::DEFAULT_LEASE_MS))
}

pub struct Mainstay {
    pub dir: PathBuf,
    pub url: String,
    /// What `up` is told beside where it is.
    pub flags: Vec<String>,
    /// What runs `up`. The command line is always [`binary`].
    pub program: String,
    /// The command that starts `up`, if any.
    through: Vec<String>,
    up: Option<Child>,
}

/// What the command line said.
pub struct Said {
    pub code: i32,
    pub out: String,
    pub err: String,
}

impl std::fmt::Debug for Said {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "exit {}: {}{}", self.code, self.err, self.out)
    }
}

impl Said {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|e| panic!("{e}: {} {}", self.out, self.err))
    }
}

impl Mainstay {
    pub fn start() -> Self {
        Self::begin(&std::env::temp_dir(), &[])
    }

    /// With its data directory in a place that a test chose, for its file system.
    pub fn start_in(parent: &Path) -> Self {
        Self::begin(parent, &[])
    }

    /// With further flags to `up`.
    pub fn start_with(flags: &[&str]) -> Self {
        Self::begin(&std::env::temp_dir(), flags)
    }

    pub fn start_through(through: &[&str], program: &str, flags: &[&str]) -> Self {
        Self::begin_through(&std::env::temp_dir(), through, program, flags)
    }

    pub fn begin(parent: &Path, flags: &[&str]) -> Self {
        Self::begin_through(parent, &[], binary(), flags)
    }

    fn begin_through(parent: &Path, through: &[&str], program: &str, flags: &[&str]) -> Self {
        static COUNT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
        let n = COUNT.fetch_add(1, Ordering::Relaxed);
        let dir = parent.join(format!("mainstay-e2e-{}-{n}", std::process::id()));
        let _ = std::fs::remove_dir_all(&dir);
        std::fs::create_dir_all(&dir).unwrap();
        let port = mainstay_testkit::reserve_port([127, 0, 0, 1]);
        let [flags, through] = [&[test_flags_of(program), flags].concat(), through]
            .map(|words| words.iter().map(ToString::to_string).collect());
        let mut m = Mainstay {
            dir,
            url: format!("http://127.0.0.1:{port}"),
            flags,
            program: program.into(),
            through,
            up: None,
        };
        m.up();
        m
    }

    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Starts a program as `up` is started.
    pub fn on_its_machine(&self, program: &str) -> Command {
        let mut words = self.through.iter().map(String::as_str).chain([program]);
        let mut command = Command::new(words.next().unwrap());
        command.args(words);
        command
    }

    pub fn spawn(&mut self) {
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.dir.join("up.log"))
            .unwrap();
        let listen = self.url.strip_prefix("http://").unwrap();
        let mut command = self.on_its_machine(&self.program);
        command
            .args(["up", "--data-dir"])
            .arg(self.data())
            .args(["--listen", listen])
            .args(&self.flags);
        let child = command
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        self.up = Some(child);
    }

    /// Starts `up` and waits until it serves.
    pub fn up(&mut self) {
        self.spawn();
        until("up serves", || {
            assert_eq!(
                self.up.as_mut().unwrap().try_wait().unwrap(),
                None,
                "up has ended: {}",
                self.log()
            );
            self.is_ready().then_some(()).ok_or_else(|| self.log())
        });
    }

    /// The most memory `up` ever had.
    pub fn peak_mib(&self) -> u64 {
        let pid = self.up.as_ref().expect("up runs").id();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let line = status.lines().find(|l| l.starts_with("VmHWM:")).unwrap();
        line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() >> 10
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("up.log")).unwrap_or_default()
    }

    pub fn is_ready(&self) -> bool {
        let Ok(mut s) = TcpStream::connect(self.url.strip_prefix("http://").unwrap()) else {
            return false;
        };
        s.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        let _ = s.write_all(
            format!(
                "GET /readyz HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n",
                &self.url[7..]
            )
            .as_bytes(),
        );
        let mut reply = String::new();
        let _ = s.read_to_string(&mut reply);
        reply.starts_with("HTTP/1.1 200")
    }

    /// `kill -9` of the process, and only of it.
    pub fn kill(&mut self) {
        let mut child = self.up.take().expect("up runs");
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Ends all of its processes at once.
    pub fn cut_power(&mut self) {
        self.kill();
        self.end_processes();
    }

    pub fn is_up(&self) -> bool {
        self.up.is_some()
    }

    /// Kills whatever works in the data directory.
    pub fn end_processes(&self) {
        until("everything has ended", || {
            let all = self.processes();
            for (pid, _) in &all {
                let _ = rustix::process::kill_process(
                    rustix::process::Pid::from_raw(*pid).unwrap(),
                    rustix::process::Signal::KILL,
                );
            }
            all.is_empty()
        });
    }

    /// Waits until `up` has ended by itself.
    pub fn ended(&mut self) {
        let mut up = self.up.take().expect("up runs");
        until("up has ended", || up.try_wait().unwrap().is_some());
    }

    pub fn command(&self, args: &[&str]) -> Command {
        let token = std::fs::read_to_string(self.data().join("admin.token")).unwrap();
        let mut command = Command::new(binary());
        command
            .args(args)
            .env("MAINSTAY_SERVER", &self.url)
            .env("MAINSTAY_TOKEN", token.trim())
            .stdin(Stdio::null());
        command
    }

    pub fn say(&self, args: &[&str]) -> Said {
        said(self.command(args).args(["--output", "json"]).output().unwrap())
    }

    /// The verb has to succeed.
    pub fn cli(&self, args: &[&str]) -> Value {
        let s = self.say(args);
        assert_eq!(s.code, 0, "{args:?}: {} {}", s.err, s.log_hint(self));
        if s.out.trim().is_empty() { Value::Null } else { s.json() }
    }

    pub fn credentials(&self, cluster: &str) -> Credentials {
        let c = self.cli(&["cluster", "credentials", cluster]);
        let text = |k: &str| c[k].as_str().unwrap_or_default().to_string();
        Credentials {
            user: text("user"),
            password: text("password"),
            database: text("database"),
            host: text("host"),
            port: c["port"].as_u64().unwrap() as u16,
        }
    }

    pub fn psql(&self, cluster: &str, sql: &str) -> String {
        let said = self.credentials(cluster).psql(sql);
        assert_eq!(said.code, 0, "psql {sql}: {}", said.err);
        said.out.trim().to_string()
    }

    pub fn redis(&self, cluster: &str, args: &[&str]) -> String {
        let said = self.credentials(cluster).redis(args);
        assert!(said.code == 0, "redis-cli {args:?}: {} {}", said.out, said.err);
        assert!(!said.out.starts_with("ERR"), "redis-cli {args:?}: {} {}", said.out, said.err);
        assert!(!said.out.contains("NOAUTH"), "redis-cli {args:?}: {} {}", said.out, said.err);
        said.out.trim().to_string()
    }

    /// The Redis-family engine that is here: Valkey where there is one.
    pub fn kv(&self) -> &'static str {
        let engines = self.cli(&["engine", "list"]);
        let valkey = engines
            .as_array()
            .unwrap()
            .iter()
            .any(|e| e["name"] == "valkey" && e["available"] == true);
        if valkey { "valkey" } else { "redis" }
    }

    pub fn nodes(&self, cluster: &str) -> Vec<Value> {
        self.cli(&["cluster", "show", cluster])["nodes"].as_array().unwrap().clone()
    }

    /// Pids of every process whose command line or working directory names this data directory.
    pub fn processes(&self) -> Vec<(i32, String)> {
        let needle = self.data().to_string_lossy().into_owned();
        let mut found = Vec::new();
        for entry in std::fs::read_dir("/proc").unwrap().flatten() {
            let Ok(pid) = entry.file_name().to_string_lossy().parse::<i32>() else { continue };
            let line = std::fs::read(entry.path().join("cmdline")).unwrap_or_default();
            let line = String::from_utf8_lossy(&line).replace('\0', " ");
            let works_in = std::fs::read_link(entry.path().join("cwd")).unwrap_or_default();
            if line.contains(&needle) || works_in.to_string_lossy().contains(&needle) {
                found.push((pid, line));
            }
        }
        saw(found)
    }

    /// What the data directory holds of nodes and of things on their way out.
    pub fn remnants(&self) -> Vec<String> {
        let list = |d: &str| -> Vec<String> {
            let entries = std::fs::read_dir(self.data().join(d)).into_iter().flatten().flatten();
            entries.map(|e| format!("{d}/{}", e.file_name().to_string_lossy())).collect()
        };
        [list("nodes"), list("tmp")].concat()
    }
}

impl Said {
    fn log_hint(&self, m: &Mainstay) -> String {
        let log = m.log();
        let tail: Vec<&str> = log.lines().rev().take(15).collect();
        format!("\nup.log:\n{}", tail.into_iter().rev().collect::<Vec<_>>().join("\n"))
    }
}

impl Drop for Mainstay {
    fn drop(&mut self) {
        let _ = Command::new(binary())
            .args(["down", "--engines", "--data-dir"])
            .arg(self.data())
            .stdin(Stdio::null())
            .output();
        if let Some(mut up) = self.up.take() {
            let _ = up.kill();
            let _ = up.wait();
        }
        if std::thread::panicking() {
            eprintln!("kept for a look: {}", self.dir.display());
        } else {
            let _ = std::fs::remove_dir_all(&self.dir);
        }
    }
}

pub fn said(output: Output) -> Said {
    saw(Said {
        code: output.status.code().unwrap_or(-1),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}

#[derive(Clone)]
pub struct Credentials {
    pub user: String,
    pub password: String,
    pub database: String,
    pub host: String,
    pub port: u16,
}

impl Credentials {
    pub fn psql_command(&self) -> Command {
        let mut c = Command::new("psql");
        c.args([
            "-h",
            &self.host,
            "-p",
            &self.port.to_string(),
            "-U",
            &self.user,
            "-d",
            &self.database,
            "-Atq",
            "-v",
            "ON_ERROR_STOP=1",
        ]);
        c.env("PGPASSWORD", &self.password).env("PGCONNECT_TIMEOUT", "12");
        c
    }
    pub fn psql(&self, sql: &str) -> Said {
        said(self.psql_command().args(["-c", sql]).stdin(Stdio::null()).output().unwrap())
    }
    pub fn session(&self) -> Session {
        Session::of(self.psql_command())
    }
    pub fn redis(&self, args: &[&str]) -> Said {
        let mut c = Command::new("redis-cli");
        c.args([
            "-h",
            &self.host,
            "-p",
            &self.port.to_string(),
            "--no-auth-warning",
            "--user",
            &self.user,
        ]);
        c.env("REDISCLI_AUTH", &self.password).args(args);
        said(c.stdin(Stdio::null()).output().unwrap())
    }
}

pub struct Session {
    child: Child,
    out: BufReader<std::process::ChildStdout>,
}

impl Session {
    /// An engine's own client that is fed line by line.
    pub fn of(mut client: Command) -> Session {
        let mut child = client.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        Session { child, out }
    }

    pub fn pid(&self) -> rustix::process::Pid {
        rustix::process::Pid::from_child(&self.child)
    }

    /// One line of answer, or `None` when the session has ended.
    pub fn ask(&mut self, sql: &str) -> Option<String> {
        let stdin = self.child.stdin.as_mut()?;
        writeln!(stdin, "{sql};").and_then(|()| stdin.flush()).ok()?;
        let mut line = String::new();
        let n = self.out.read_line(&mut line).ok()?;
        (n > 0).then(|| line.trim().to_string())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs `write(n)` one after the other until stopped, and keeps what was acknowledged. A write that
/// was not acknowledged may or may not be there: it is not counted.
pub struct Load {
    stop: Arc<AtomicBool>,
    count: Arc<AtomicUsize>,
    thread: std::thread::JoinHandle<Vec<u64>>,
}

impl Load {
    pub fn start(mut write: impl FnMut(u64) -> bool + Send + 'static) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let count = Arc::new(AtomicUsize::new(0));
        let flag = stop.clone();
        let counter = count.clone();
        let thread = std::thread::spawn(move || {
            let mut acked = Vec::new();
            for n in 0.. {
                if flag.load(Ordering::Relaxed) {
                    break;
                }
                if write(n) {
                    acked.push(n);
                    counter.store(acked.len(), Ordering::Relaxed);
                    std::thread::sleep(mainstay_testkit::pause_after_write(acked.len() as u64));
                } else {
                    // Most writers start a client for each attempt.
                    std::thread::sleep(Duration::from_millis(40));
                }
            }
            acked
        });
        Load { stop, count, thread }
    }
    /// Waits until so many further writes are acknowledged.
    pub fn more(&self, writes: usize) {
        let wanted = self.count.load(Ordering::Relaxed) + writes;
        until("writes are acknowledged", || saw(self.count.load(Ordering::Relaxed)) >= wanted);
    }
    pub fn end(self) -> Vec<u64> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap()
    }
}

/// Inserts through the endpoint into `w(n)`, reconnecting whenever the session ends.
pub fn sql_load(c: Credentials) -> Load {
    let mut session = None;
    Load::start(move |n| {
        let s = session.get_or_insert_with(|| c.session());
        let acked = s.ask(&format!("insert into w values ({n}) returning n")).as_deref()
            == Some(n.to_string().as_str());
        if !acked {
            session = None;
        }
        acked
    })
}

/// A client of the Redis protocol with one session.
pub struct Resp {
    stream: BufReader<TcpStream>,
}

impl Resp {
    /// Not logged in.
    pub fn unknown(c: &Credentials) -> std::io::Result<Self> {
        let stream = TcpStream::connect((c.host.as_str(), c.port))?;
        stream.set_read_timeout(Some(Duration::from_secs(15)))?;
        Ok(Resp { stream: BufReader::new(stream) })
    }
    pub fn connect(c: &Credentials) -> std::io::Result<Self> {
        let mut r = Resp::unknown(c)?;
        let reply = r.call(&["AUTH", &c.user, &c.password])?;
        if reply == "+OK" { Ok(r) } else { Err(std::io::Error::other(reply)) }
    }
    pub fn call(&mut self, parts: &[&str]) -> std::io::Result<String> {
        let mut out = format!("*{}\r\n", parts.len());
        for p in parts {
            out.push_str(&format!("${}\r\n{p}\r\n", p.len()));
        }
        self.stream.get_mut().write_all(out.as_bytes())?;
        self.line()
    }
    pub fn line(&mut self) -> std::io::Result<String> {
        let mut line = String::new();
        if self.stream.read_line(&mut line)? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        Ok(line.trim_end().to_string())
    }
}

pub fn redis_load(c: Credentials) -> Load {
    Load::start(redis_writer(c))
}

/// Sets `w:n`, reconnecting whenever the session ends, and says whether that was acknowledged.
fn redis_writer(c: Credentials) -> impl FnMut(u64) -> bool + Send + 'static {
    let mut session: Option<Resp> = None;
    move |n| {
        if session.is_none() {
            session = Resp::connect(&c).ok();
        }
        let Some(s) = session.as_mut() else { return false };
        let acked = s.call(&["SET", &format!("w:{n}"), "1"]).is_ok_and(|r| r == "+OK");
        if !acked {
            session = None;
        }
        acked
    }
}

/// Where `scripts/fetch.sh` has unpacked the engine. If it has not, the engine is reported as
/// missing.
pub fn unpacked_dir(engine: &str) -> Option<PathBuf> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.deps").join(engine);
    let Ok(dir) = dir.canonicalize() else {
        mainstay_testkit::missing(&format!(
            "{engine}: not here; scripts/fetch.sh {engine} .deps/{engine} unpacks it"
        ));
        return None;
    };
    Some(dir)
}

/// Ends everything at once and removes the whole data directory, as a lost disk would.
pub fn lose(m: &mut Mainstay) {
    m.cut_power();
    std::fs::remove_dir_all(m.data()).unwrap();
}

/// Files below `dir`, recursively.
pub fn files(dir: &Path) -> Vec<PathBuf> {
    let mut out = Vec::new();
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() { out.extend(files(&path)) } else { out.push(path) }
    }
    out
}
