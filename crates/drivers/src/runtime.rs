//! Runtimes, which run engines. The only one so far uses plain processes.
//!
//! An instance outlives the agent: the runtime starts it detached and records its pid and start
//! time. After a restart of the agent it is found by that record, never by pid alone.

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

/// Identifies one instance (a long-running process). It is the node's ID for the node's own server,
/// and has a suffix for other processes, such as `nd_….check`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InstanceId(pub String);

impl InstanceId {
    /// The ID of this instance's companion, a second process that depends on it. Stopping or
    /// removing this instance first does the same to the companion, whose resource usage counts as
    /// this instance's.
    pub fn companion(&self) -> InstanceId {
        InstanceId(format!("{}-companion", self.0))
    }
}

impl std::fmt::Display for InstanceId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// A long-running process. `program` is an absolute path that an engine's discovery found; user
/// input never becomes a program or a flag.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceSpec {
    /// The absolute path of the executable.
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
    /// The signal that asks the process to shut down gracefully.
    pub stop_signal: Signal,
    /// How long a stopping instance may be idle before it is killed. It is not killed while it
    /// writes.
    pub grace: Duration,
    /// How often in a row a crashed instance is started again; 0 for throw-away instances.
    pub restarts: u32,
    /// Whether to run in a network namespace without connectivity, where the system allows it (as
    /// root).
    #[serde(default)]
    pub offline: bool,
    /// Whether this is background work, which the kernel kills first when memory runs out.
    #[serde(default)]
    pub background: bool,
    /// Pid files that keep the server from starting while their pid exists. Stale ones are removed
    /// before the start.
    #[serde(default)]
    pub lock_files: Vec<PathBuf>,
    /// The file access rules for the process; `None` runs it without a sandbox.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sandbox: Option<Sandbox>,
}

impl InstanceSpec {
    /// Lets the process write to `dir` too, if it has a sandbox.
    pub fn with_access(mut self, dir: &Path) -> Self {
        self.sandbox.iter_mut().for_each(|sandbox| sandbox.writable.push(dir.into()));
        self
    }
}

/// File access rules for a process that runs as Mainstay's own user, where the kernel can enforce
/// them: it may read everything except `hidden`, and write only below `writable`. `readable` and
/// `writable` may be below `hidden`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sandbox {
    /// The paths that the process may not read.
    pub hidden: Vec<PathBuf>,
    /// The paths that the process may read even if they are below a `hidden` one.
    pub readable: Vec<PathBuf>,
    /// The only paths below which the process may write.
    pub writable: Vec<PathBuf>,
}

/// The CPU and memory limits for all processes of an instance together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceLimits {
    /// The most CPU time that the instance may use, in whole CPUs.
    pub cpus: u64,
    pub memory_bytes: u64,
}

impl ResourceLimits {
    /// No limit on CPU or memory.
    pub const NONE: ResourceLimits = ResourceLimits { cpus: u64::MAX, memory_bytes: u64::MAX };
}

/// The result of checking an instance's CPU and memory limits.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LimitsReport {
    /// Why the CPU and memory limits could not be reapplied; `None` if they were.
    pub problem: Option<String>,
    /// The most recent out-of-memory kills, oldest first.
    pub kills: Vec<MemoryKill>,
}

/// A Unix signal that stops a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Signal {
    Term,
    Int,
    Quit,
    Kill,
}

/// Whether an instance's process runs, and if not, why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum InstanceState {
    Running,
    /// Exited unexpectedly, and has no `restarts` left.
    Crashed {
        /// How the process ended, or why it may not restart.
        detail: String,
    },
    /// Stopped on request, or never started.
    Stopped,
}

/// The current state of an instance's process, and its crash counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceStatus {
    /// The ID of the instance (the supervised process).
    pub id: InstanceId,
    /// Whether the process runs, and if not, why.
    pub state: InstanceState,
    /// The ID of the main process; `None` if it is not running.
    pub pid: Option<i32>,
    /// When the current main process started; `None` if it is not running.
    pub started_at: Option<Time>,
    /// The number of automatic restarts in a row. It is reset by a stop, and by a crash after a
    /// steady run (a minute by default).
    pub restarted: u32,
    /// The total number of unexpected exits.
    #[serde(default)]
    pub crashes: u32,
    /// Whether the instance runs in a network namespace without connectivity.
    #[serde(default)]
    pub is_offline: bool,
    /// Whether the instance was started with the file access rules of a sandbox.
    #[serde(default)]
    pub is_sandboxed: bool,
    /// The last unexpected exit.
    #[serde(default)]
    pub crash: Option<Crash>,
}

/// A change of an instance's state. The kernel reports exits immediately; nothing is polled.
#[derive(Debug, Clone)]
pub enum InstanceEvent {
    /// The process ended; `detail` says how. `will_restart` says whether the runtime restarts it.
    Exited { id: InstanceId, detail: String, will_restart: bool },
    /// The runtime has started the instance again after a crash.
    Restarted { id: InstanceId },
}

/// Whether an instance is shut down gracefully or killed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopMode {
    /// Sends the spec's stop signal, and kills the instance only if it is idle for `grace`.
    Graceful,
    /// Kill the whole process group at once.
    Kill,
}

/// One run of a tool to completion, in its own process group, which is killed if the future is
/// dropped or the tool stalls.
#[derive(Debug, Clone)]
pub struct ToolCommand {
    pub program: PathBuf,
    pub args: Vec<String>,
    /// The tool's environment variables.
    pub env: BTreeMap<String, String>,
    pub working_dir: PathBuf,
    /// The OS user to run as if the agent is root; `None` is Mainstay's own user.
    pub user: Option<String>,
    /// Written to standard input, then closed. Secrets go here or into a 0600 file, never into
    /// `args`.
    pub stdin: Vec<u8>,
    /// How long the tool may be idle before it is killed. It is not killed while it reads, writes
    /// or computes.
    pub timeout: Duration,
    /// Whether the tool and its children are background work, which the kernel kills first when
    /// memory runs out.
    pub background: bool,
    /// Whether the tool gets a network with nothing but its own loopback, if the agent is root.
    pub offline: bool,
    /// The file access rules for the tool; `None` runs it without a sandbox.
    pub sandbox: Option<Sandbox>,
}

impl ToolCommand {
    /// A short run as Mainstay's own user, with an empty environment.
    pub fn new(program: PathBuf, args: impl IntoIterator<Item: ToString>) -> ToolCommand {
        let args = args.into_iter().map(|arg| arg.to_string()).collect();
        let timeout = Duration::from_secs(10);
        ToolCommand {
            program,
            args,
            env: BTreeMap::new(),
            working_dir: "/".into(),
            user: None,
            stdin: vec![],
            timeout,
            background: false,
            sandbox: None,
            offline: false,
        }
    }
}

/// Open files or pipe ends to use as a tool's standard input and output.
#[derive(Debug, Default)]
pub struct ToolStreams {
    /// The tool's standard input, in place of `ToolCommand::stdin`.
    pub input: Option<File>,
    /// The tool's standard output, in place of `ToolOutput::stdout`.
    pub output: Option<File>,
}

/// The exit status and captured output of a tool that has ended.
#[derive(Debug, Clone)]
pub struct ToolOutput {
    /// The exit code, or the negated number of the signal that killed the tool.
    pub status: i32,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

/// A file to write atomically with `mode`. If the agent is root, the file is owned by the `user` of
/// `put_files`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileSpec {
    pub path: PathBuf,
    pub content: Vec<u8>,
    /// The Unix permission bits, such as `0o600`.
    pub mode: u32,
}

/// The resource usage of an instance. CPU time is counted since its start.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ResourceUsage {
    /// The CPU time that the instance's processes have used since their start.
    pub cpu_seconds: f64,
    /// The resident memory of the instance's processes, with shared memory counted once.
    pub memory_bytes: u64,
    /// The number of open file descriptors of the instance's processes; `None` if unknown.
    pub open_files: Option<u64>,
    /// The bytes read from disk since the instance started; `None` if the agent may not read this
    /// counter.
    #[serde(default)]
    pub disk_read_bytes: Option<u64>,
    /// The bytes written to disk since the instance started; `None` if the agent may not read this
    /// counter.
    #[serde(default)]
    pub disk_written_bytes: Option<u64>,
}

/// The CPUs and memory of a host, and the space on one of its file systems.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HostResources {
    /// The number of CPUs that the agent may use.
    pub cpus: u32,
    /// The host's total memory, or the agent's cgroup limit if that is lower.
    pub memory_bytes: u64,
    /// The size of the measured file system, without the blocks reserved for root.
    pub disk_total_bytes: u64,
    /// The free space of the measured file system, without the blocks reserved for root.
    pub disk_free_bytes: u64,
    /// The kernel's boot ID, which changes with every reboot.
    pub boot_id: String,
    /// Whether the agent runs as root.
    pub is_root: bool,
    /// Used memory, without the page cache.
    #[serde(default)]
    pub memory_used_bytes: Option<u64>,
    /// The host's busy and total CPU time since boot; `None` if unknown.
    #[serde(default, rename = "processors")]
    pub cpu_time: Option<CpuTime>,
}

/// The CPU time of all processors together since boot, in the kernel's ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CpuTime {
    /// The ticks since boot that all CPUs spent neither idle nor waiting for I/O.
    pub busy: u64,
    /// The ticks since boot of all CPUs, busy or not.
    pub total: u64,
}

/// Can veto the automatic restart of a crashed instance.
#[async_trait]
pub trait RestartGuard: Send + Sync {
    /// Returns why the instance must not restart. It then stays crashed, with this text as the
    /// detail.
    async fn veto_reason(&self, instance: &InstanceId) -> Option<String>;
}

/// Starts, stops and supervises an engine's processes (instances), and runs its tools.
#[async_trait]
pub trait Runtime: Send + Sync {
    /// The name of this kind of runtime, such as `process`.
    fn name(&self) -> &'static str;

    /// Starts the instance, unless it already runs with the same spec. A recorded process that is
    /// still alive is adopted; a pid that was reused by another process is never touched.
    async fn ensure_running(&self, id: &InstanceId, spec: &InstanceSpec) -> Result<InstanceStatus>;

    /// Stops the instance, and returns when the last process of its group is gone. Succeeds if the
    /// instance is unknown or stopped.
    async fn stop(&self, id: &InstanceId, mode: StopMode) -> Result<()>;

    /// Sends the instance's main process a reload (SIGHUP).
    async fn reload(&self, id: &InstanceId) -> Result<()>;

    /// Applies these limits to all processes of the instance, at each start until it is removed.
    /// The error says why this host cannot.
    async fn set_limits(&self, _id: &InstanceId, _limits: ResourceLimits) -> Result<()> {
        Err(crate::Error::conflict(
            ErrorCode::NoLimits,
            format!("the runtime {} has no limits", self.name()),
        ))
    }

    /// Reapplies the instance's limits, and reports its out-of-memory kills. `None` if it has no
    /// limits.
    async fn check_limits(&self, _id: &InstanceId) -> Option<LimitsReport> {
        None
    }

    /// Stops the instance and deletes its record. Its data is not removed.
    async fn remove(&self, id: &InstanceId) -> Result<()>;

    /// Returns the instance's current state, not a cached one.
    async fn inspect(&self, id: &InstanceId) -> Result<InstanceStatus>;

    /// Lists all recorded instances. Called when the agent starts, to adopt them.
    async fn list(&self) -> Result<Vec<InstanceStatus>>;

    /// Returns a receiver for the exits and restarts of all instances.
    fn subscribe(&self) -> broadcast::Receiver<InstanceEvent>;

    /// Registers the guard to ask before each automatic restart. Only for runtimes that restart
    /// instances themselves.
    fn set_restart_guard(&self, _guard: Weak<dyn RestartGuard>) {}

    /// Runs a tool to completion. `Ok` means only that it ran: check `status`.
    async fn exec(&self, exec: ToolCommand) -> Result<ToolOutput>;

    /// Like `exec`, for data of any size: the tool reads from `files.input` and writes to
    /// `files.output`, where they are given, and `stdin` and `stdout` stay empty.
    async fn exec_with_streams(&self, exec: ToolCommand, files: ToolStreams) -> Result<ToolOutput>;

    /// Writes files atomically (tmp, fsync, rename) as `user`.
    async fn put_files(&self, user: Option<&str>, files: Vec<FileSpec>) -> Result<()>;

    /// Makes a directory (and its parents) with `mode`, owned by `user`.
    async fn put_dir(&self, user: Option<&str>, path: &std::path::Path, mode: u32) -> Result<()>;

    /// The last `lines` lines of the instance's log file. The caller must strip control characters.
    async fn logs(&self, id: &InstanceId, lines: usize) -> Result<Vec<String>>;

    /// Measures the instance's CPU time, memory, open files and disk I/O.
    async fn usage(&self, id: &InstanceId) -> Result<ResourceUsage>;

    /// The programs and libraries that the instance's main process runs, and that were replaced on
    /// disk since it started.
    async fn replaced_files(&self, _id: &InstanceId) -> Result<Vec<String>> {
        Ok(vec![])
    }

    /// Returns the host's resources. The disk figures are for the file system of `data_dir`.
    async fn host_resources(&self, data_dir: &std::path::Path) -> Result<HostResources>;
}
