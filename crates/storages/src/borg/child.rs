//! Runs `borg`, each time in its own process group, which is killed when the caller is gone.

use super::{
    address::Address,
    connections::{Connection, Connections, RunKind},
    run_directory::{RunDirectory, private_dir, trouble as io_trouble},
    takeover::{GRACE, Takeovers},
};
use crate::{
    backends::sftp,
    pool::{Pool, PoolLane},
};
use mainstay_drivers::runtime::{Runtime, ToolCommand, ToolOutput};
use mainstay_model::{Error, ErrorCode, Result, Secret};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, HashMap},
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

/// Includes waiting for another's lock.
pub const QUICK: Duration = Duration::from_secs(30 * 60);
/// Moving data ends by itself or is cancelled; this only keeps a forgotten run from lasting for
/// ever.
pub const LONG: Duration = Duration::from_secs(7 * 24 * 3600);
/// How long Borg waits for a lock another process holds. It breaks a lock by itself only when its
/// owner was on this very host and is gone; after that it sleeps a tenth of this before it goes on.
const LOCK_WAIT: &str = "5";
/// How long to retry while another process uses the repository.
pub const LOCK_TIMEOUT: Duration = Duration::from_secs(300);

const PLACES: [&str; 3] = ["/usr/local/bin", "/usr/bin", "/bin"];

/// Only the one key, only the one host, and nobody to ask. Borg takes them as one line of words,
/// and runs below the room that holds both files.
const SSH: [&str; 20] = [
    "-F",
    "none",
    "-T",
    "-i",
    "../key",
    "-o",
    "IdentitiesOnly=yes",
    "-o",
    "BatchMode=yes",
    "-o",
    "StrictHostKeyChecking=yes",
    "-o",
    "UserKnownHostsFile=../known_hosts",
    "-o",
    "GlobalKnownHostsFile=/dev/null",
    "-o",
    "ConnectTimeout=20",
    "-o",
    "ServerAliveInterval=15",
    "-oServerAliveCountMax=4",
];

fn find(name: &str) -> Option<PathBuf> {
    PLACES.iter().map(|dir| Path::new(dir).join(name)).find(|path| path.is_file())
}

/// Verbs that only read, and can do without a lock.
const READS: [&str; 4] = ["list", "info", "extract", "export-tar"];

pub(super) fn reads(verb: &str) -> bool {
    READS.contains(&verb)
}

/// How this process runs Borg.
pub struct Borg {
    runtime: Arc<dyn Runtime>,
    base: PathBuf,
    program: Option<PathBuf>,
    host_id: Mutex<Option<String>>,
    host_keys: Mutex<HashMap<(String, u16, String), String>>,
    /// When the program that tested itself was installed.
    tested: Mutex<Option<SystemTime>>,
    connections: Connections,
    pub(super) takeovers: Takeovers,
    turns: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
    pub(super) is_read_only: bool,
}

impl Borg {
    /// `base` is a directory of its own for Borg's caches and for pipes; one process at a time uses
    /// it.
    pub fn new(runtime: Arc<dyn Runtime>, base: PathBuf) -> Self {
        Borg {
            runtime,
            base,
            program: find("borg"),
            host_id: Mutex::default(),
            host_keys: Mutex::default(),
            tested: Mutex::default(),
            connections: Connections::default(),
            takeovers: Takeovers::new(GRACE),
            turns: Mutex::default(),
            is_read_only: false,
        }
    }

    pub(crate) fn read_only(self, is_read_only: bool) -> Self {
        Borg { is_read_only, ..self }
    }

    /// With another program than the host's, or none.
    pub fn with_program(self, program: Option<PathBuf>) -> Self {
        Borg { program, ..self }
    }

    /// With another time than three minutes before the lock of a replaced Mainstay is broken.
    pub fn with_lock_grace(self, grace: Duration) -> Self {
        Borg { takeovers: Takeovers::new(grace), ..self }
    }

    /// Whoever holds it may run Borg on the unencrypted repository at `url`.
    pub(super) fn turn(&self, url: &str) -> Arc<tokio::sync::Mutex<()>> {
        self.turns.lock().entry(url.to_owned()).or_default().clone()
    }

    /// Whether reads of this repository neither take its lock nor wait for it.
    pub(super) fn bypasses_lock(&self, address: &Address, url: &str) -> bool {
        self.is_read_only || self.takeovers.is_pending(address, url)
    }

    pub fn is_here(&self) -> bool {
        self.program.is_some()
    }

    fn program(&self) -> Result<&Path> {
        let say = "Borg is not installed on this host; run: apt-get install borgbackup (version 1.2 or a later 1.x), then restart the agent";
        self.program.as_deref().ok_or_else(|| Error::unavailable(ErrorCode::BorgMissing, say))
    }

    /// What Borg's locks know us by: never equal on two hosts, the same after a restart.
    fn host_id(&self) -> Result<String> {
        let mut known = self.host_id.lock();
        if let Some(id) = &*known {
            return Ok(id.clone());
        }
        let runs = self.runs();
        match fs::remove_dir_all(&runs) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
                return Err(io_trouble("removing", &runs, &e));
            }
            _ => {}
        }
        private_dir(&runs)?;
        private_dir(&self.base.join("home"))?;
        let path = self.base.join("host-id");
        let id = match fs::read_to_string(&path) {
            Ok(text) if !text.trim().is_empty() => text.trim().to_owned(),
            _ => {
                let id = format!("mainstay-{:032x}", rand::random::<u128>());
                fs::write(&path, &id).map_err(|e| io_trouble("writing", &path, &e))?;
                id
            }
        };
        Ok(known.insert(id).clone())
    }

    pub(super) fn labels(&self) -> PathBuf {
        self.base.join("labels")
    }

    fn runs(&self) -> PathBuf {
        self.base.join("runs")
    }

    pub async fn room(
        &self,
        pool: &Pool,
        address: &Arc<Address>,
        login: Option<Secret>,
    ) -> Result<Arc<RunDirectory>> {
        self.program()?;
        self.host_id()?;
        let (runs, address, host_key) =
            (self.runs(), address.clone(), self.host_key(address).await?);
        pool.run(PoolLane::Ask, move |_| {
            Ok(Arc::new(RunDirectory::open(&runs, &address, &host_key, login.as_ref())?))
        })
        .await
    }

    /// ssh wants the whole key; where only its fingerprint is known the host is asked for it, once.
    async fn host_key(&self, address: &Address) -> Result<String> {
        let Some((host, port, pin)) = address.pin() else { return Ok(String::new()) };
        if !sftp::is_fingerprint(pin) {
            return Ok(pin.to_owned());
        }
        let of = (host.to_owned(), port, pin.to_owned());
        if let Some(known) = self.host_keys.lock().get(&of) {
            return Ok(known.clone());
        }
        let key =
            sftp::pinned(None, host, port, pin).await?.to_openssh().map_err(Error::internal)?;
        self.host_keys.lock().insert(of, key.clone());
        Ok(key)
    }

    /// The whole environment of the process: nothing is inherited, and Borg asks no questions.
    fn env(&self, encrypted: bool) -> Result<BTreeMap<String, String>> {
        let ssh = format!("ssh {}", SSH.join(" "));
        let mut env: BTreeMap<String, String> = [
            ("PATH", PLACES.join(":").as_str()),
            ("LC_ALL", "C.UTF-8"),
            ("TZ", "UTC"),
            ("BORG_BASE_DIR", &self.base.join("home").to_string_lossy()),
            ("BORG_HOST_ID", &self.host_id()?),
            ("BORG_RSH", &ssh),
            ("BORG_RELOCATED_REPO_ACCESS_IS_OK", "no"),
            ("BORG_UNKNOWN_UNENCRYPTED_REPO_ACCESS_IS_OK", if encrypted { "no" } else { "yes" }),
            ("BORG_DELETE_I_KNOW_WHAT_I_AM_DOING", "YES"),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into();
        if encrypted {
            env.insert("BORG_PASSPHRASE_FD".into(), "0".into());
        }
        if self.installed().is_some_and(|at| *self.tested.lock() == Some(at)) {
            env.insert("BORG_SELFTEST".into(), "disabled".into());
        }
        Ok(env)
    }

    /// When the program was installed. It tests itself at each start, which takes a third of a
    /// short run: once after that is enough, as its manual has it for those who run it often.
    fn installed(&self) -> Option<SystemTime> {
        self.program.as_deref()?.metadata().ok()?.modified().ok()
    }

    pub async fn version(&self, room: Arc<RunDirectory>) -> Result<String> {
        let out = self
            .exec(Call {
                room,
                args: vec!["--version".into()],
                input: Input::Bytes(vec![]),
                timeout: Duration::from_secs(60),
                background: false,
            })
            .await?;
        Ok(String::from_utf8_lossy(&out.stdout).trim().to_owned())
    }

    /// Waits until the server has a place for another run.
    pub(super) async fn connect(&self, room: &RunDirectory, kind: RunKind) -> Result<Connection> {
        self.connections.open(room.login.as_deref(), kind).await
    }

    /// For a short run.
    pub async fn exec(&self, call: Call) -> Result<ToolOutput> {
        let connection = self.connect(&call.room, RunKind::Short).await?;
        self.exec_on(connection, call).await
    }

    pub(super) async fn exec_on(&self, _connection: Connection, call: Call) -> Result<ToolOutput> {
        if self.is_read_only && !call.args.first().is_some_and(|verb| reads(verb)) {
            return Err(crate::backends::read_only::refusal());
        }
        let installed = self.installed();
        let is_verb = call.args.first().is_some_and(|arg| !arg.starts_with('-'));
        let common = ["--log-json", "--lock-wait", LOCK_WAIT].map(String::from);
        let exec = ToolCommand {
            program: self.program()?.to_owned(),
            args: common.into_iter().chain(call.args).collect(),
            env: self.env(matches!(call.input, Input::Passphrase(_)))?,
            working_dir: call.room.tree(),
            user: None,
            stdin: match call.input {
                Input::Passphrase(secret) => secret.reveal().as_bytes().to_vec(),
                Input::Bytes(bytes) => bytes,
            },
            timeout: call.timeout,
            background: call.background,
            sandbox: None,
            offline: false,
        };
        let mut out = self.runtime.exec(exec).await?;
        if out.status != 0 && out.stderr.contains("ConnectionClosed") {
            out.stderr.push_str(&self.why_closed(&call.room).await?);
        }
        if out.status == 0 && is_verb {
            *self.tested.lock() = installed;
        }
        Ok(out)
    }

    /// Borg tells that a connection was closed, and only with luck why: ssh itself does.
    async fn why_closed(&self, room: &RunDirectory) -> Result<String> {
        let (Some(login), Some(program)) = (&room.login, find("ssh")) else {
            return Ok(String::new());
        };
        let exec = ToolCommand {
            program,
            args: SSH
                .iter()
                .map(|&word| word.to_owned())
                .chain(login.iter().cloned())
                .chain(["borg".into(), "--version".into()])
                .collect(),
            env: self.env(true)?,
            working_dir: room.tree(),
            user: None,
            stdin: Vec::new(),
            timeout: Duration::from_secs(60),
            background: false,
            sandbox: None,
            offline: false,
        };
        let out = self.runtime.exec(exec).await?;
        Ok(if out.status == 0 { String::new() } else { format!("\n{}", out.stderr) })
    }
}

pub struct Call {
    pub room: Arc<RunDirectory>,
    pub args: Vec<String>,
    pub input: Input,
    pub timeout: Duration,
    /// For a backup: it is background work.
    pub background: bool,
}

/// What it reads from its standard input.
pub enum Input {
    /// What opens the repository.
    Passphrase(Secret),
    /// For a repository without encryption.
    Bytes(Vec<u8>),
}

pub fn words(head: &[&str], tail: &[String]) -> Vec<String> {
    head.iter().map(|&w| w.to_owned()).chain(tail.iter().cloned()).collect()
}
