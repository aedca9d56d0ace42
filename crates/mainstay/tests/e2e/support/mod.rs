//! Test helpers: a separate Mainstay installation for each test, the CLI, database clients and
//! write loads.

pub mod audience;
pub mod behaviour;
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

const UNPROTECTED: &str = "--no-default-protection";

/// Returns the flags of `up` and `agent run` that turn scheduled backups and the default protection
/// of clusters off. Except in `make soak`, they also turn other background tasks off, and keep a busy machine from starving backups
/// or expiring leases.
pub fn test_flags() -> &'static [&'static str] {
    if mainstay_testkit::soaks() {
        return &[UNPROTECTED, "--disable-task=schedule"];
    }
    &[
        UNPROTECTED,
        "--disable-task=schedule,self_backup,scrub,refresh",
        "--task-period=archive_wal=3s",
        "--backup-priority=normal",
        "--lease-ms=9000",
    ]
}

/// Returns the test flags for `program`. A released version gets none.
pub fn test_flags_of(program: &str) -> &'static [&'static str] {
    if program == binary() { test_flags() } else { &[] }
}

/// Returns the lease duration under [`test_flags`].
pub fn lease() -> Duration {
    let chosen =
        test_flags().iter().find_map(|flag| flag.strip_prefix("--lease-ms=")?.parse().ok());
    Duration::from_millis(chosen.unwrap_or(mainstay_model::leader::DEFAULT_LEASE_MS))
}

/// An installation in a temporary directory, with its own `mainstay up`. Dropping it stops
/// everything, and deletes the directory unless the test has failed.
pub struct Mainstay {
    pub dir: PathBuf,
    pub url: String,
    /// The flags of `up`, other than its data directory and its address.
    pub flags: Vec<String>,
    /// The program that runs `up`. Other commands always use [`binary`].
    pub program: String,
    /// The command that wraps `up`, such as `nsenter`. It may be empty.
    wrapper: Vec<String>,
    up: Option<Child>,
}

/// The exit code and the output of a command.
pub struct CommandOutput {
    pub code: i32,
    pub out: String,
    pub err: String,
}

impl std::fmt::Debug for CommandOutput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "exit {}: {}{}", self.code, self.err, self.out)
    }
}

impl CommandOutput {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|e| panic!("{e}: {} {}", self.out, self.err))
    }
}

impl Mainstay {
    pub fn start() -> Self {
        Self::start_in_with(&std::env::temp_dir(), &[])
    }

    /// Restarts Mainstay with the default protection of clusters, as users have it.
    pub fn with_default_protection(mut self) -> Self {
        self.kill();
        self.flags.retain(|flag| flag != UNPROTECTED);
        self.up();
        self
    }

    /// Starts Mainstay below `parent`, for a test that needs a certain file system.
    pub fn start_in(parent: &Path) -> Self {
        Self::start_in_with(parent, &[])
    }

    /// Starts Mainstay with further flags for `up`.
    pub fn start_with(flags: &[&str]) -> Self {
        Self::start_in_with(&std::env::temp_dir(), flags)
    }

    /// Starts `program` inside the command `wrapper`.
    pub fn start_through(wrapper: &[&str], program: &str, flags: &[&str]) -> Self {
        Self::launch(&std::env::temp_dir(), wrapper, program, flags)
    }

    pub fn start_in_with(parent: &Path, flags: &[&str]) -> Self {
        Self::launch(parent, &[], binary(), flags)
    }

    fn launch(parent: &Path, wrapper: &[&str], program: &str, flags: &[&str]) -> Self {
        static COUNT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
        let n = COUNT.fetch_add(1, Ordering::Relaxed);
        let dir = parent.join(format!("mainstay-e2e-{}-{n}", std::process::id()));
        let _ = std::fs::remove_dir_all(&dir);
        std::fs::create_dir_all(&dir).unwrap();
        let port = mainstay_testkit::reserve_port([127, 0, 0, 1]);
        let flags = test_flags_of(program).iter().chain(flags).map(ToString::to_string).collect();
        let wrapper = wrapper.iter().map(ToString::to_string).collect();
        let mut m = Mainstay {
            dir,
            url: format!("http://127.0.0.1:{port}"),
            flags,
            program: program.into(),
            wrapper,
            up: None,
        };
        m.up();
        m
    }

    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Returns a command that runs `program` inside the same wrapper as `up`.
    pub fn wrapped_command(&self, program: &str) -> Command {
        let mut words = self.wrapper.iter().map(String::as_str).chain([program]);
        let mut command = Command::new(words.next().unwrap());
        command.args(words);
        command
    }

    /// Starts `up`, and does not wait for it.
    pub fn spawn(&mut self) {
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.dir.join("up.log"))
            .unwrap();
        let listen = self.url.strip_prefix("http://").unwrap();
        let mut command = self.wrapped_command(&self.program);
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

    /// Returns the peak resident memory of `up`.
    pub fn peak_mib(&self) -> u64 {
        self.status_mib("VmHWM:")
    }

    /// The pages of the program that are in memory, of which a development build has many more.
    pub fn program_mib(&self) -> u64 {
        self.status_mib("RssFile:")
    }

    fn status_mib(&self, field: &str) -> u64 {
        let pid = self.up.as_ref().expect("up runs").id();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let line = status.lines().find(|l| l.starts_with(field)).unwrap();
        line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() >> 10
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("up.log")).unwrap_or_default()
    }

    /// Returns the last lines of the log, for the message of a failed test.
    fn log_tail(&self) -> String {
        let log = self.log();
        let tail: Vec<&str> = log.lines().rev().take(15).collect();
        format!("\nup.log:\n{}", tail.into_iter().rev().collect::<Vec<_>>().join("\n"))
    }

    pub fn is_ready(&self) -> bool {
        let Ok(mut stream) = TcpStream::connect(self.url.strip_prefix("http://").unwrap()) else {
            return false;
        };
        stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        let _ = stream.write_all(
            format!(
                "GET /readyz HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n",
                &self.url[7..]
            )
            .as_bytes(),
        );
        let mut reply = String::new();
        let _ = stream.read_to_string(&mut reply);
        reply.starts_with("HTTP/1.1 200")
    }

    /// Sends `kill -9` to `up` only. The engines keep running.
    pub fn kill(&mut self) {
        let mut child = self.up.take().expect("up runs");
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Kills `up` and all other processes of the installation.
    pub fn cut_power(&mut self) {
        self.kill();
        self.end_processes();
    }

    pub fn is_up(&self) -> bool {
        self.up.is_some()
    }

    /// Kills every process that uses the data directory.
    pub fn end_processes(&self) {
        until("everything has ended", || {
            let processes = self.processes();
            for (pid, _) in &processes {
                let _ = rustix::process::kill_process(
                    rustix::process::Pid::from_raw(*pid).unwrap(),
                    rustix::process::Signal::KILL,
                );
            }
            processes.is_empty()
        });
    }

    /// Waits until `up` exits by itself.
    pub fn wait_for_exit(&mut self) {
        let mut up = self.up.take().expect("up runs");
        until("up has ended", || up.try_wait().unwrap().is_some());
    }

    /// Returns the command line with `args`, logged in as the administrator.
    pub fn command(&self, args: &[&str]) -> Command {
        let token = std::fs::read_to_string(self.data().join("admin.token")).unwrap();
        let mut command = Command::new(binary());
        command
            .args(args)
            .env("MAINSTAY_SERVER", &self.url)
            .env("MAINSTAY_TOKEN", token.trim())
            // `storage add` writes a kit to its working directory.
            .current_dir(&self.dir)
            .stdin(Stdio::null());
        command
    }

    /// Runs a command with JSON output. The command may fail.
    pub fn try_cli(&self, args: &[&str]) -> CommandOutput {
        decode_output(self.command(args).args(["--output", "json"]).output().unwrap())
    }

    /// Runs a command that must succeed, and returns its JSON output.
    pub fn cli(&self, args: &[&str]) -> Value {
        let output = self.try_cli(args);
        assert_eq!(output.code, 0, "{args:?}: {} {}", output.err, self.log_tail());
        if output.out.trim().is_empty() { Value::Null } else { output.json() }
    }

    pub fn credentials(&self, cluster: &str) -> Credentials {
        let shown = self.cli(&["cluster", "credentials", cluster]);
        let text = |field: &str| shown[field].as_str().unwrap_or_default().to_string();
        Credentials {
            user: text("user"),
            password: text("password"),
            database: text("database"),
            host: text("host"),
            port: shown["port"].as_u64().unwrap() as u16,
        }
    }

    pub fn psql(&self, cluster: &str, sql: &str) -> String {
        let output = self.credentials(cluster).psql(sql);
        assert_eq!(output.code, 0, "psql {sql}: {}", output.err);
        output.out.trim().to_string()
    }

    pub fn redis(&self, cluster: &str, args: &[&str]) -> String {
        let output = self.credentials(cluster).redis(args);
        assert!(output.code == 0, "redis-cli {args:?}: {} {}", output.out, output.err);
        assert!(
            !output.out.starts_with("ERR"),
            "redis-cli {args:?}: {} {}",
            output.out,
            output.err
        );
        assert!(
            !output.out.contains("NOAUTH"),
            "redis-cli {args:?}: {} {}",
            output.out,
            output.err
        );
        output.out.trim().to_string()
    }

    /// Returns `valkey` if that engine is available, and `redis` otherwise.
    pub fn redis_engine(&self) -> &'static str {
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

    /// Returns the ID and the command line of every process whose command line or working directory
    /// contains the data directory.
    pub fn processes(&self) -> Vec<(i32, String)> {
        let needle = self.data().to_string_lossy().into_owned();
        let mut found = Vec::new();
        for entry in std::fs::read_dir("/proc").unwrap().flatten() {
            let Ok(pid) = entry.file_name().to_string_lossy().parse::<i32>() else { continue };
            let line = std::fs::read(entry.path().join("cmdline")).unwrap_or_default();
            let line = String::from_utf8_lossy(&line).replace('\0', " ");
            let working_dir = std::fs::read_link(entry.path().join("cwd")).unwrap_or_default();
            if line.contains(&needle) || working_dir.to_string_lossy().contains(&needle) {
                found.push((pid, line));
            }
        }
        saw(found)
    }

    /// Returns the entries of `nodes` and `tmp` in the data directory.
    pub fn node_and_tmp_entries(&self) -> Vec<String> {
        let list = |dir: &str| -> Vec<String> {
            let entries = std::fs::read_dir(self.data().join(dir)).into_iter().flatten().flatten();
            entries.map(|entry| format!("{dir}/{}", entry.file_name().to_string_lossy())).collect()
        };
        [list("nodes"), list("tmp")].concat()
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

pub fn decode_output(output: Output) -> CommandOutput {
    saw(CommandOutput {
        code: output.status.code().unwrap_or(-1),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}

/// The login and the address of a database.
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
        let mut command = Command::new("psql");
        command.args([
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
        command.env("PGPASSWORD", &self.password).env("PGCONNECT_TIMEOUT", "12");
        command
    }

    pub fn psql(&self, sql: &str) -> CommandOutput {
        decode_output(self.psql_command().args(["-c", sql]).stdin(Stdio::null()).output().unwrap())
    }

    pub fn session(&self) -> Session {
        Session::spawn(self.psql_command())
    }

    pub fn redis(&self, args: &[&str]) -> CommandOutput {
        let mut command = Command::new("redis-cli");
        command.args([
            "-h",
            &self.host,
            "-p",
            &self.port.to_string(),
            "--no-auth-warning",
            "--user",
            &self.user,
        ]);
        command.env("REDISCLI_AUTH", &self.password).args(args);
        decode_output(command.stdin(Stdio::null()).output().unwrap())
    }
}

/// An engine's own client process, which gets its statements line by line.
pub struct Session {
    child: Child,
    out: BufReader<std::process::ChildStdout>,
}

impl Session {
    pub fn spawn(mut client: Command) -> Session {
        let mut child = client.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        Session { child, out }
    }

    pub fn pid(&self) -> rustix::process::Pid {
        rustix::process::Pid::from_child(&self.child)
    }

    /// Runs a statement, and returns one line of its result, or `None` if the session has ended.
    pub fn query(&mut self, sql: &str) -> Option<String> {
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

/// A thread that calls `write(n)` for n = 0, 1, 2 and so on, and records the acknowledged numbers.
/// A write that was not acknowledged may or may not be stored, and is not counted.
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

    /// Waits until `writes` further writes are acknowledged.
    pub fn wait_for_writes(&self, writes: usize) {
        let wanted = self.count.load(Ordering::Relaxed) + writes;
        until("writes are acknowledged", || saw(self.count.load(Ordering::Relaxed)) >= wanted);
    }

    /// Stops the load, and returns the acknowledged numbers.
    pub fn end(self) -> Vec<u64> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap()
    }
}

/// Inserts through the endpoint into `w(n)`, reconnecting whenever the session ends.
pub fn sql_load(login: Credentials) -> Load {
    let mut session = None;
    Load::start(move |n| {
        let connected = session.get_or_insert_with(|| login.session());
        let reply = connected.query(&format!("insert into w values ({n}) returning n"));
        let acked = reply == Some(n.to_string());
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
    /// Connects without logging in.
    pub fn connect_anonymously(login: &Credentials) -> std::io::Result<Self> {
        let stream = TcpStream::connect((login.host.as_str(), login.port))?;
        stream.set_read_timeout(Some(Duration::from_secs(15)))?;
        Ok(Resp { stream: BufReader::new(stream) })
    }

    pub fn connect(login: &Credentials) -> std::io::Result<Self> {
        let mut session = Resp::connect_anonymously(login)?;
        let reply = session.call(&["AUTH", &login.user, &login.password])?;
        if reply == "+OK" { Ok(session) } else { Err(std::io::Error::other(reply)) }
    }

    /// Sends a command, and returns the first line of its reply.
    pub fn call(&mut self, parts: &[&str]) -> std::io::Result<String> {
        let mut request = format!("*{}\r\n", parts.len());
        for part in parts {
            request.push_str(&format!("${}\r\n{part}\r\n", part.len()));
        }
        self.stream.get_mut().write_all(request.as_bytes())?;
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

pub fn redis_load(login: Credentials) -> Load {
    Load::start(redis_writer(login))
}

/// Returns a writer that sets `w:n` and returns whether that was acknowledged. It reconnects
/// whenever the session ends.
fn redis_writer(login: Credentials) -> impl FnMut(u64) -> bool + Send + 'static {
    let mut session: Option<Resp> = None;
    move |n| {
        if session.is_none() {
            session = Resp::connect(&login).ok();
        }
        let Some(connected) = session.as_mut() else { return false };
        let acked =
            connected.call(&["SET", &format!("w:{n}"), "1"]).is_ok_and(|reply| reply == "+OK");
        if !acked {
            session = None;
        }
        acked
    }
}

/// Returns the directory in which `scripts/fetch.sh` has unpacked the engine, or reports the engine
/// as missing.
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

/// Kills all processes and deletes the data directory, as if the disk were lost.
pub fn lose_data_dir(m: &mut Mainstay) {
    m.cut_power();
    std::fs::remove_dir_all(m.data()).unwrap();
}

/// Returns all files below `dir`, recursively.
pub fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found
}
