//! Where engines run: plain processes, later containers.
//!
//! An instance outlives whoever started it: the runtime starts it detached, records what is
//! needed to know it again (pid, start time), and after a restart of the agent finds it by that
//! record, never by pid alone.

use crate::Result;
use async_trait::async_trait;
use mainstay_model::{ErrorCode, Time, kernel::MemoryKill, node::Crash};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
    sync::Weak,
    time::Duration,
};
use tokio::sync::broadcast;

/// Names one instance: a node's id, or a node's id and a purpose (`nd_….check`).
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InstanceId(pub String);

impl InstanceId {
    /// A second process that needs this one. It is stopped and removed first, whenever this one is, and counts in its usage.
    pub fn companion(&self) -> InstanceId {
        InstanceId(format!("{}-companion", self.0))
    }
}

impl std::fmt::Display for InstanceId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// What to run. `program` is an absolute path that an engine's discovery found; user text never
/// becomes one, nor a flag.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceSpec {
    pub program: PathBuf,
    pub args: Vec<String>,
    /// The whole environment: nothing is inherited.
    pub env: BTreeMap<String, String>,
    pub working_dir: PathBuf,
    /// The OS user to run as where the agent is root; ignored where it is not.
    pub user: Option<String>,
    /// Engine output is appended here and rotated by copy and truncate.
    pub log_file: PathBuf,
    /// A slow log that the program writes by itself. It is rotated in the same way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow_log_file: Option<PathBuf>,
    pub stop_signal: Signal,
    /// How long an instance that was asked to stop may do nothing before it is killed. As long as it writes
    /// it is waited for.
    pub grace: Duration,
    /// How often in a row a crashed instance is started again; 0 for throw-away instances.
    pub restarts: u32,
    /// In a network of its own that leads nowhere, as far as the system lets us (as root).
    #[serde(default)]
    pub offline: bool,
    /// The first to go when memory runs out: nobody waits for it.
    #[serde(default)]
    pub background: bool,
    /// Files that start with the server's pid, and keep it from starting while that pid exists. Stale ones are removed first.
    #[serde(default)]
    pub lock_files: Vec<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sandbox: Option<Sandbox>,
}

impl InstanceSpec {
    /// In a sandbox, it may use this directory too.
    pub fn with_access(mut self, dir: &Path) -> Self {
        self.sandbox.iter_mut().for_each(|sandbox| sandbox.writable.push(dir.into()));
        self
    }
}

/// What a process that runs as Mainstay's own user may do with files, where the kernel can enforce it: read all but `hidden`, and change
/// only what is below `writable`. `readable` and `writable` may be below `hidden`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sandbox {
    pub hidden: Vec<PathBuf>,
    pub readable: Vec<PathBuf>,
    pub writable: Vec<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    pub cpus: u64,
    pub memory_bytes: u64,
}

impl Limits {
    pub const NONE: Limits = Limits { cpus: u64::MAX, memory_bytes: u64::MAX };
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct LimitsReport {
    /// Why the limits could not be put back.
    pub problem: Option<String>,
    /// The latest ones, oldest first.
    pub kills: Vec<MemoryKill>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Signal {
    Term,
    Int,
    Quit,
    Kill,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum InstanceState {
    Running,
    /// Ended by itself; `restarts` attempts were used up or none were allowed.
    Crashed {
        detail: String,
    },
    /// Stopped on request, or never started.
    Stopped,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    pub id: InstanceId,
    pub state: InstanceState,
    pub pid: Option<i32>,
    pub started_at: Option<Time>,
    /// Restarts since it last ran for a while.
    pub restarted: u32,
    /// How often it has ended by itself in all its life.
    #[serde(default)]
    pub crashes: u32,
    /// Whether it runs in a network of its own that leads nowhere.
    #[serde(default)]
    pub is_offline: bool,
    /// The last time that it ended by itself.
    #[serde(default)]
    pub crash: Option<Crash>,
}

/// Told at once, by the kernel, not by polling.
#[derive(Debug, Clone)]
pub enum InstanceEvent {
    Exited { id: InstanceId, detail: String, will_restart: bool },
    Restarted { id: InstanceId },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopMode {
    /// The spec's signal; killed only when it does nothing for its grace.
    Graceful,
    /// Kill the whole process group at once.
    Kill,
}

/// One run of a tool to its end, in a process group of its own that is killed when the future is
/// dropped or the tool stands still.
#[derive(Debug, Clone)]
pub struct Exec {
    pub program: PathBuf,
    pub args: Vec<String>,
    pub env: BTreeMap<String, String>,
    pub working_dir: PathBuf,
    pub user: Option<String>,
    /// Written to standard input, then closed. Secrets go here or into a 0600 file, never into `args`.
    pub stdin: Vec<u8>,
    /// How long it may do nothing before it is killed. As long as it reads, writes or computes it is waited for.
    pub timeout: Duration,
    /// As for instances, with all it starts.
    pub background: bool,
    pub sandbox: Option<Sandbox>,
}

impl Exec {
    /// A short run as Mainstay's own user, with an empty environment.
    pub fn new(program: PathBuf, args: impl IntoIterator<Item: ToString>) -> Exec {
        let (args, timeout) = (args.into_iter().map(|arg| arg.to_string()).collect(), Duration::from_secs(10));
        Exec {
            program,
            args,
            env: BTreeMap::new(),
            working_dir: "/".into(),
            user: None,
            stdin: vec![],
            timeout,
            background: false,
            sandbox: None,
        }
    }
}

/// Open files, or ends of pipes, in the place of a tool's standard input and output.
#[derive(Debug, Default)]
pub struct Streams {
    pub input: Option<File>,
    pub output: Option<File>,
}

#[derive(Debug, Clone)]
pub struct ExecOutput {
    /// Exit code, or -signal.
    pub status: i32,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

/// A file to be written atomically, owned by `user` (where root), with `mode`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileSpec {
    pub path: PathBuf,
    pub content: Vec<u8>,
    pub mode: u32,
}

/// Memory and disk in bytes, CPU in seconds since start.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Usage {
    pub cpu_seconds: f64,
    pub memory_bytes: u64,
    pub open_files: Option<u64>,
    /// From the disk and to it since it started; `None` where nobody may look.
    #[serde(default)]
    pub disk_read_bytes: Option<u64>,
    #[serde(default)]
    pub disk_written_bytes: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HostFacts {
    pub cpus: u32,
    pub memory_bytes: u64,
    pub disk_total_bytes: u64,
    pub disk_free_bytes: u64,
    pub boot_id: String,
    pub is_root: bool,
    /// Without what is only cached from disks.
    #[serde(default)]
    pub memory_used_bytes: Option<u64>,
    #[serde(default)]
    pub processors: Option<ProcessorTime>,
}

/// Of all processors together, since the machine started. The unit is the kernel's own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessorTime {
    pub busy: u64,
    pub total: u64,
}

/// Is asked before the runtime starts a crashed instance again.
#[async_trait]
pub trait RestartGuard: Send + Sync {
    /// Why it must not start. It then stays crashed, with this as the detail.
    async fn objection(&self, instance: &InstanceId) -> Option<String>;
}

#[async_trait]
pub trait Runtime: Send + Sync {
    fn name(&self) -> &'static str;

    /// Makes the instance run. One that runs with the same spec is left alone; a recorded one that
    /// still lives is adopted; a pid that now belongs to somebody else is never touched.
    async fn ensure(&self, id: &InstanceId, spec: &InstanceSpec) -> Result<Instance>;

    /// Makes the instance not run and returns when the last process of its group is gone.
    /// An instance that is unknown or stopped is a success.
    async fn stop(&self, id: &InstanceId, mode: StopMode) -> Result<()>;

    /// Sends the instance's main process a reload (SIGHUP).
    async fn reload(&self, id: &InstanceId) -> Result<()>;

    /// Holds all processes of the instance to these limits, at each start until it is removed. An error says why that cannot
    /// be done here.
    async fn limit(&self, _id: &InstanceId, _limits: Limits) -> Result<()> {
        Err(crate::Error::conflict(ErrorCode::NoLimits, format!("the runtime {} has no limits", self.name())))
    }

    /// Puts the limits of the instance back, and counts its kills for lack of memory. `None` if it was given no limits.
    async fn check_limits(&self, _id: &InstanceId) -> Option<LimitsReport> {
        None
    }

    /// Stops it and forgets its record. Data is not the runtime's to remove.
    async fn remove(&self, id: &InstanceId) -> Result<()>;

    /// What is known of it now, looked up afresh.
    async fn inspect(&self, id: &InstanceId) -> Result<Instance>;

    /// Every recorded instance; called at start to adopt.
    async fn list(&self) -> Result<Vec<Instance>>;

    fn watch(&self) -> broadcast::Receiver<InstanceEvent>;

    /// For runtimes that restart instances by themselves.
    fn guard_restarts(&self, _guard: Weak<dyn RestartGuard>) {}

    /// Runs a tool to its end. `Ok` says only that it ran: look at `status`.
    async fn exec(&self, exec: Exec) -> Result<ExecOutput>;

    /// The same for data of any size: the tool reads from `files.input` and writes to `files.output`, where they are
    /// given, and `stdin` and `stdout` stay empty.
    async fn exec_on(&self, exec: Exec, files: Streams) -> Result<ExecOutput>;

    /// Writes files atomically (tmp, fsync, rename) as `user`.
    async fn put_files(&self, user: Option<&str>, files: Vec<FileSpec>) -> Result<()>;

    /// Makes a directory (and its parents) with `mode`, owned by `user`.
    async fn put_dir(&self, user: Option<&str>, path: &std::path::Path, mode: u32) -> Result<()>;

    /// The last `lines` lines of the instance's log file; control bytes are the caller's to strip.
    async fn logs(&self, id: &InstanceId, lines: usize) -> Result<Vec<String>>;

    async fn usage(&self, id: &InstanceId) -> Result<Usage>;

    /// The programs and libraries that the instance's main process runs, and that were replaced on disk since it started.
    async fn replaced_files(&self, _id: &InstanceId) -> Result<Vec<String>> {
        Ok(vec![])
    }

    /// `data_dir` names the file system whose space is asked for.
    async fn host(&self, data_dir: &std::path::Path) -> Result<HostFacts>;
}
