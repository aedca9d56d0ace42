//! Runs `borg`, each time in its own process group, which is killed when the caller is gone.

use super::{
    address::Address,
    connections::{Connection, Connections, RunKind},
    run_directory::{RunDirectory, create_private_dir, run_dir_error},
    takeover::{LOCK_GRACE, Takeovers},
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

/// The timeout of a run that transfers little data. It includes waiting for another process's lock.
pub const SHORT_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The timeout of a run that transfers a backup. Such a run ends by itself or is cancelled, so this
/// only keeps a forgotten run from lasting forever.
pub const LONG_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);
/// How many seconds Borg waits for another process's lock. Borg breaks a lock by itself only if its
/// owner ran on this host and is gone; it then sleeps a tenth of this time.
const LOCK_WAIT_SECONDS: &str = "5";
/// How long to retry while another process uses the repository.
pub const LOCK_TIMEOUT: Duration = Duration::from_secs(300);

const PROGRAM_DIRS: [&str; 3] = ["/usr/local/bin", "/usr/bin", "/bin"];

/// Makes ssh use only the given key, accept only the pinned host key, and never prompt. Borg takes
/// the options as one line of words, so the paths are relative: both files are in the parent of
/// Borg's working directory.
const SSH_OPTIONS: [&str; 20] = [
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

fn find_program(name: &str) -> Option<PathBuf> {
    PROGRAM_DIRS.iter().map(|dir| Path::new(dir).join(name)).find(|path| path.is_file())
}

/// Borg's commands that only read, and can run without a lock.
const READ_ONLY_VERBS: [&str; 4] = ["list", "info", "extract", "export-tar"];

pub(super) fn is_read_only_verb(verb: &str) -> bool {
    READ_ONLY_VERBS.contains(&verb)
}

/// Runs the `borg` program for this process.
pub struct Borg {
    runtime: Arc<dyn Runtime>,
    base: PathBuf,
    program: Option<PathBuf>,
    host_id: Mutex<Option<String>>,
    /// The host keys that were fetched, by host, port and pinned fingerprint.
    host_keys: Mutex<HashMap<(String, u16, String), String>>,
    /// The installation time of the program that last passed its self-test.
    self_tested: Mutex<Option<SystemTime>>,
    connections: Connections,
    pub(super) takeovers: Takeovers,
    repository_mutexes: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
    /// Whether all commands that write are refused.
    pub(super) is_read_only: bool,
}

impl Borg {
    /// `base` is a directory for Borg's caches and for pipes. Only one process at a time may use
    /// it.
    pub fn new(runtime: Arc<dyn Runtime>, base: PathBuf) -> Self {
        Borg {
            runtime,
            base,
            program: find_program("borg"),
            host_id: Mutex::default(),
            host_keys: Mutex::default(),
            self_tested: Mutex::default(),
            connections: Connections::default(),
            takeovers: Takeovers::new(LOCK_GRACE),
            repository_mutexes: Mutex::default(),
            is_read_only: false,
        }
    }

    pub(crate) fn read_only(self, is_read_only: bool) -> Self {
        Borg { is_read_only, ..self }
    }

    /// Sets the path of `borg` instead of searching for it. `None` means that it is not installed.
    pub fn with_program(self, program: Option<PathBuf>) -> Self {
        Borg { program, ..self }
    }

    /// Sets how long a replaced Mainstay's lock stays before it is broken. The default is three
    /// minutes.
    pub fn with_lock_grace(self, grace: Duration) -> Self {
        Borg { takeovers: Takeovers::new(grace), ..self }
    }

    /// Returns the mutex that must be held to run Borg on the unencrypted repository at `url`.
    pub(super) fn repository_mutex(&self, url: &str) -> Arc<tokio::sync::Mutex<()>> {
        self.repository_mutexes.lock().entry(url.to_owned()).or_default().clone()
    }

    /// Whether reads of this repository neither take its lock nor wait for it.
    pub(super) fn bypasses_lock(&self, address: &Address, url: &str) -> bool {
        self.is_read_only || self.takeovers.may_have_old_lock(address, url)
    }

    pub fn is_installed(&self) -> bool {
        self.program.is_some()
    }

    fn program(&self) -> Result<&Path> {
        let message = "Borg is not installed on this host; run: apt-get install borgbackup (version 1.2 or a later 1.x), then restart the agent";
        self.program.as_deref().ok_or_else(|| Error::unavailable(ErrorCode::BorgMissing, message))
    }

    /// Returns `BORG_HOST_ID`, which identifies this host in Borg's locks and survives restarts.
    /// The first call also deletes the run directories of earlier processes.
    fn host_id(&self) -> Result<String> {
        let mut cached = self.host_id.lock();
        if let Some(id) = &*cached {
            return Ok(id.clone());
        }
        let runs_dir = self.runs_dir();
        match fs::remove_dir_all(&runs_dir) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
                return Err(run_dir_error("removing", &runs_dir, &e));
            }
            _ => {}
        }
        create_private_dir(&runs_dir)?;
        create_private_dir(&self.base.join("home"))?;
        let path = self.base.join("host-id");
        let id = match fs::read_to_string(&path) {
            Ok(text) if !text.trim().is_empty() => text.trim().to_owned(),
            _ => {
                let id = format!("mainstay-{:032x}", rand::random::<u128>());
                fs::write(&path, &id).map_err(|e| run_dir_error("writing", &path, &e))?;
                id
            }
        };
        Ok(cached.insert(id).clone())
    }

    pub(super) fn labels_dir(&self) -> PathBuf {
        self.base.join("labels")
    }

    fn runs_dir(&self) -> PathBuf {
        self.base.join("runs")
    }

    /// Creates the directory for one run. `login` is the private SSH key of a remote repository.
    pub async fn new_run_directory(
        &self,
        pool: &Pool,
        address: &Arc<Address>,
        login: Option<Secret>,
    ) -> Result<Arc<RunDirectory>> {
        // Fail early if Borg is missing. The first call of `host_id` creates the directory of runs.
        self.program()?;
        self.host_id()?;
        let runs_dir = self.runs_dir();
        let host_key = self.host_key(address).await?;
        let address = address.clone();
        pool.run(PoolLane::Quick, move |_| {
            Ok(Arc::new(RunDirectory::open(&runs_dir, &address, &host_key, login.as_ref())?))
        })
        .await
    }

    /// Returns the whole host key, which ssh needs. If only its fingerprint is pinned, the key is
    /// fetched from the host once. It is empty for a local repository.
    async fn host_key(&self, address: &Address) -> Result<String> {
        let Some((host, port, pin)) = address.pinned_host() else { return Ok(String::new()) };
        if !sftp::is_fingerprint(pin) {
            return Ok(pin.to_owned());
        }
        let cache_key = (host.to_owned(), port, pin.to_owned());
        if let Some(cached) = self.host_keys.lock().get(&cache_key) {
            return Ok(cached.clone());
        }
        let key =
            sftp::pinned_key(None, host, port, pin).await?.to_openssh().map_err(Error::internal)?;
        self.host_keys.lock().insert(cache_key, key.clone());
        Ok(key)
    }

    /// Returns Borg's whole environment. Nothing is inherited, and Borg never prompts.
    fn env(&self, is_encrypted: bool) -> Result<BTreeMap<String, String>> {
        let ssh = format!("ssh {}", SSH_OPTIONS.join(" "));
        let mut env: BTreeMap<String, String> = [
            ("PATH", PROGRAM_DIRS.join(":").as_str()),
            ("LC_ALL", "C.UTF-8"),
            ("TZ", "UTC"),
            ("BORG_BASE_DIR", &self.base.join("home").to_string_lossy()),
            ("BORG_HOST_ID", &self.host_id()?),
            ("BORG_RSH", &ssh),
            ("BORG_RELOCATED_REPO_ACCESS_IS_OK", "no"),
            ("BORG_UNKNOWN_UNENCRYPTED_REPO_ACCESS_IS_OK", if is_encrypted { "no" } else { "yes" }),
            ("BORG_DELETE_I_KNOW_WHAT_I_AM_DOING", "YES"),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into();
        if is_encrypted {
            env.insert("BORG_PASSPHRASE_FD".into(), "0".into());
        }
        if self.installed_at().is_some_and(|at| *self.self_tested.lock() == Some(at)) {
            env.insert("BORG_SELFTEST".into(), "disabled".into());
        }
        Ok(env)
    }

    /// Returns when the program was installed. Borg tests itself at each start, which takes a third
    /// of a short run. Its manual allows testing only once after each installation.
    fn installed_at(&self) -> Option<SystemTime> {
        self.program.as_deref()?.metadata().ok()?.modified().ok()
    }

    pub async fn version(&self, run_dir: Arc<RunDirectory>) -> Result<String> {
        let output = self
            .exec(Invocation {
                run_dir,
                args: vec!["--version".into()],
                input: Input::Bytes(vec![]),
                timeout: Duration::from_secs(60),
                background: false,
            })
            .await?;
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// Waits until the server has a free slot for another run.
    pub(super) async fn connect(
        &self,
        run_dir: &RunDirectory,
        kind: RunKind,
    ) -> Result<Connection> {
        self.connections.open(run_dir.ssh_args.as_deref(), kind).await
    }

    /// Waits for a slot for a short run, and runs Borg.
    pub async fn exec(&self, invocation: Invocation) -> Result<ToolOutput> {
        let connection = self.connect(&invocation.run_dir, RunKind::Short).await?;
        self.exec_on(connection, invocation).await
    }

    /// Runs Borg, and holds the connection's slot until it ends. The caller must check the exit
    /// status. After a command has succeeded, later runs skip Borg's self-test.
    pub(super) async fn exec_on(
        &self,
        _connection: Connection,
        invocation: Invocation,
    ) -> Result<ToolOutput> {
        if self.is_read_only && !invocation.args.first().is_some_and(|verb| is_read_only_verb(verb))
        {
            return Err(crate::backends::read_only::read_only_error());
        }
        let installed_at = self.installed_at();
        let is_verb = invocation.args.first().is_some_and(|arg| !arg.starts_with('-'));
        let common = ["--log-json", "--lock-wait", LOCK_WAIT_SECONDS].map(String::from);
        let command = ToolCommand {
            program: self.program()?.to_owned(),
            args: common.into_iter().chain(invocation.args).collect(),
            env: self.env(matches!(invocation.input, Input::Passphrase(_)))?,
            working_dir: invocation.run_dir.working_dir(),
            user: None,
            stdin: match invocation.input {
                Input::Passphrase(secret) => secret.reveal().as_bytes().to_vec(),
                Input::Bytes(bytes) => bytes,
            },
            timeout: invocation.timeout,
            background: invocation.background,
            sandbox: None,
            offline: false,
        };
        let mut output = self.runtime.exec(command).await?;
        if output.status != 0 && output.stderr.contains("ConnectionClosed") {
            output.stderr.push_str(&self.diagnose_ssh(&invocation.run_dir).await?);
        }
        if output.status == 0 && is_verb {
            *self.self_tested.lock() = installed_at;
        }
        Ok(output)
    }

    /// Runs ssh directly and returns its error output. Borg reports that a connection was closed,
    /// but rarely why.
    async fn diagnose_ssh(&self, run_dir: &RunDirectory) -> Result<String> {
        let (Some(ssh_args), Some(program)) = (&run_dir.ssh_args, find_program("ssh")) else {
            return Ok(String::new());
        };
        let command = ToolCommand {
            program,
            args: SSH_OPTIONS
                .iter()
                .map(|&word| word.to_owned())
                .chain(ssh_args.iter().cloned())
                .chain(["borg".into(), "--version".into()])
                .collect(),
            env: self.env(true)?,
            working_dir: run_dir.working_dir(),
            user: None,
            stdin: Vec::new(),
            timeout: Duration::from_secs(60),
            background: false,
            sandbox: None,
            offline: false,
        };
        let output = self.runtime.exec(command).await?;
        Ok(if output.status == 0 { String::new() } else { format!("\n{}", output.stderr) })
    }
}

/// The arguments and input of one run of Borg.
pub struct Invocation {
    pub run_dir: Arc<RunDirectory>,
    pub args: Vec<String>,
    pub input: Input,
    pub timeout: Duration,
    /// Whether the run is background work, as a backup is.
    pub background: bool,
}

/// The standard input of a run.
pub enum Input {
    /// The passphrase of an encrypted repository.
    Passphrase(Secret),
    /// Any data, for a repository without encryption.
    Bytes(Vec<u8>),
}

pub fn join_args(options: &[&str], operands: &[String]) -> Vec<String> {
    options.iter().map(|&w| w.to_owned()).chain(operands.iter().cloned()).collect()
}
