//! A fake runtime whose processes are rows in a table. The table outlives the agent: if a test
//! drops the agent and opens another on the same runtime, all processes still run.
//!
//! A program is a function that decides whether the process starts successfully
//! ([`FakeRuntime::install`]). Files are real: configuration, directories and logs are written
//! where the runtime contract specifies.

use crate::{Faults, now};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    runtime::{
        FileSpec, HostResources, InstanceEvent, InstanceId, InstanceSpec, InstanceState,
        InstanceStatus, ResourceUsage, RestartGuard, Runtime, StopMode, ToolCommand, ToolOutput,
        ToolStreams,
    },
};
use mainstay_model::{Error, ErrorCode, Time, node::Crash};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    io::Write,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::Instant,
};
use tokio::sync::broadcast;

/// Decides whether a process with this spec starts. An error becomes the last line of its log.
pub type Program = Arc<dyn Fn(&InstanceSpec) -> Result<(), String> + Send + Sync>;

pub struct FakeRuntime {
    faults: Faults,
    machine: Mutex<Machine>,
    events: broadcast::Sender<InstanceEvent>,
    guard: Mutex<Option<Weak<dyn RestartGuard>>>,
}

struct Machine {
    processes: BTreeMap<InstanceId, Process>,
    programs: BTreeMap<PathBuf, Program>,
    next_pid: i32,
    boots: u32,
    disk_free_bytes: u64,
}

/// A row of the process table.
#[derive(Clone)]
pub struct Process {
    pub spec: InstanceSpec,
    pub state: InstanceState,
    pub pid: i32,
    pub since: Instant,
    /// The automatic restarts since the last requested start. `spec.restarts` is their limit.
    pub restarted: u32,
    /// All crashes and failed starts of this instance, including those of its earlier processes.
    pub crashes: u32,
    /// The latest simulated crash.
    pub crash: Option<Crash>,
    /// The in-memory state of the process, which is lost when it exits.
    pub memory: BTreeMap<String, String>,
    started_at: Time,
}

impl Process {
    pub fn runs(&self) -> bool {
        self.state == InstanceState::Running
    }

    /// Returns the value that follows the argument `name`.
    pub fn argument(&self, name: &str) -> Option<&str> {
        argument(&self.spec, name)
    }
}

/// Returns the value that follows the argument `name`.
pub fn argument<'a>(spec: &'a InstanceSpec, name: &str) -> Option<&'a str> {
    let index = spec.args.iter().position(|arg| arg == name)?;
    spec.args.get(index + 1).map(String::as_str)
}

impl FakeRuntime {
    pub fn new(faults: Faults) -> Self {
        let machine = Machine {
            processes: BTreeMap::new(),
            programs: BTreeMap::new(),
            next_pid: 1_000,
            boots: 1,
            disk_free_bytes: 100 << 30,
        };
        FakeRuntime {
            faults,
            machine: Mutex::new(machine),
            events: broadcast::channel(64).0,
            guard: Mutex::default(),
        }
    }

    /// Installs `program` at `path`.
    pub fn install(&self, path: impl Into<PathBuf>, program: Program) {
        self.machine.lock().programs.insert(path.into(), program);
    }

    pub fn processes(&self) -> BTreeMap<InstanceId, Process> {
        self.machine.lock().processes.clone()
    }

    pub(crate) fn restore(&self, processes: BTreeMap<InstanceId, Process>) {
        self.machine.lock().processes = processes;
    }

    /// Sets `key` in the memory of a running process, or removes it if `value` is `None`.
    pub fn remember(&self, id: &InstanceId, key: &str, value: Option<&str>) {
        if let Some(process) = self.machine.lock().processes.get_mut(id).filter(|p| p.runs()) {
            match value {
                Some(value) => drop(process.memory.insert(key.into(), value.into())),
                None => drop(process.memory.remove(key)),
            }
        }
    }

    pub fn set_disk_free(&self, bytes: u64) {
        self.machine.lock().disk_free_bytes = bytes;
    }

    /// Simulates `kill -9`. The process is restarted if its spec allows another restart.
    pub fn crash(&self, id: &InstanceId) {
        if let Some(process) = self.kill(id) {
            self.restart(id, process);
        }
    }

    /// Like [`FakeRuntime::crash`], but the agent may veto the restart.
    pub async fn crash_guarded(&self, id: &InstanceId) {
        let Some(process) = self.kill(id) else { return };
        let guard = self.guard.lock().as_ref().and_then(Weak::upgrade);
        let veto = match guard {
            Some(guard) => guard.veto_reason(id).await,
            None => None,
        };
        // The instance may have been stopped, removed or started again while the guard was asked.
        let has_changed = self.machine.lock().processes.get(id).is_none_or(|current| {
            current.pid != process.pid || current.state == InstanceState::Stopped
        });
        match veto {
            _ if has_changed => {}
            Some(detail) => self.set_state(id, InstanceState::Crashed { detail }),
            None => self.restart(id, process),
        }
    }

    /// Marks the process as crashed, and returns it if its spec allows another restart.
    fn kill(&self, id: &InstanceId) -> Option<Process> {
        let detail = "signal 9";
        let process = {
            let mut machine = self.machine.lock();
            let process = machine.processes.get_mut(id).filter(|p| p.runs())?;
            process.crashes += 1;
            process.crash =
                Some(Crash { at: now(), detail: detail.into(), is_noticed_late: false });
            process.clone()
        };
        self.set_state(id, InstanceState::Crashed { detail: detail.into() });
        let will_restart = process.restarted < process.spec.restarts;
        let exited = InstanceEvent::Exited { id: id.clone(), detail: detail.into(), will_restart };
        let _ = self.events.send(exited);
        will_restart.then_some(process)
    }

    fn restart(&self, id: &InstanceId, process: Process) {
        self.start(id, process.spec, process.restarted + 1);
        let _ = self.events.send(InstanceEvent::Restarted { id: id.clone() });
    }

    /// Simulates a reboot, after which no process runs.
    pub fn reboot(&self) {
        let mut machine = self.machine.lock();
        machine.boots += 1;
        for process in machine.processes.values_mut().filter(|p| p.runs()) {
            process.state = InstanceState::Stopped;
            process.memory.clear();
        }
    }

    fn set_state(&self, id: &InstanceId, state: InstanceState) {
        if let Some(process) = self.machine.lock().processes.get_mut(id) {
            process.state = state;
            process.memory.clear();
        }
    }

    /// Runs the program of `spec`, and records a new process that either runs or has crashed.
    fn start(&self, id: &InstanceId, spec: InstanceSpec, restarted: u32) {
        let program = self.machine.lock().programs.get(&spec.program).cloned();
        // The previous process of this instance must not count as a user of its address or data.
        self.set_state(id, InstanceState::Stopped);
        let started = program.map_or_else(
            || Err(format!("{}: no such program", spec.program.display())),
            |program| program(&spec),
        );
        // A process that fails to start uses up all its restarts at once.
        let (line, state, restarted, new_crashes) = match started {
            Ok(()) => ("ready".to_string(), InstanceState::Running, restarted, 0),
            Err(reason) => {
                let state = InstanceState::Crashed { detail: "exit status 1".into() };
                (format!("fatal: {reason}"), state, spec.restarts, spec.restarts - restarted + 1)
            }
        };
        append(&spec.log_file, &line);
        let mut machine = self.machine.lock();
        machine.next_pid += 1;
        let crashes = machine.processes.get(id).map_or(0, |p| p.crashes) + new_crashes;
        let pid = machine.next_pid;
        let crash = machine.processes.get(id).and_then(|p| p.crash.clone());
        let process = Process {
            spec,
            state,
            pid,
            since: Instant::now(),
            restarted,
            crashes,
            crash,
            memory: BTreeMap::new(),
            started_at: now(),
        };
        machine.processes.insert(id.clone(), process);
    }

    fn instance(&self, id: &InstanceId) -> InstanceStatus {
        match self.machine.lock().processes.get(id) {
            Some(process) => InstanceStatus {
                id: id.clone(),
                state: process.state.clone(),
                pid: process.runs().then_some(process.pid),
                started_at: process.runs().then_some(process.started_at),
                restarted: process.restarted,
                crashes: process.crashes,
                is_offline: process.runs() && process.spec.offline,
                is_sandboxed: process.spec.sandbox.is_some(),
                crash: process.crash.clone(),
            },
            None => InstanceStatus {
                id: id.clone(),
                state: InstanceState::Stopped,
                pid: None,
                started_at: None,
                restarted: 0,
                crashes: 0,
                is_offline: false,
                is_sandboxed: false,
                crash: None,
            },
        }
    }
}

fn append(file: &Path, line: &str) {
    let opened = std::fs::OpenOptions::new().create(true).append(true).open(file);
    if let Ok(mut log) = opened {
        let _ = writeln!(log, "{line}");
    }
}

#[async_trait]
impl Runtime for FakeRuntime {
    fn name(&self) -> &'static str {
        "fake"
    }

    async fn ensure_running(&self, id: &InstanceId, spec: &InstanceSpec) -> Result<InstanceStatus> {
        self.faults.before("runtime.ensure").await?;
        let is_up_to_date =
            self.machine.lock().processes.get(id).is_some_and(|p| p.runs() && p.spec == *spec);
        if !is_up_to_date {
            self.start(id, spec.clone(), 0);
        }
        self.faults.after("runtime.ensure")?;
        Ok(self.instance(id))
    }

    async fn stop(&self, id: &InstanceId, mode: StopMode) -> Result<()> {
        self.faults.before("runtime.stop").await?;
        let running = self.machine.lock().processes.get(id).cloned();
        if let Some(process) = running {
            if process.runs() && mode == StopMode::Graceful {
                append(&process.spec.log_file, "stopped");
            }
            self.set_state(id, InstanceState::Stopped);
        }
        self.faults.after("runtime.stop")
    }

    async fn reload(&self, id: &InstanceId) -> Result<()> {
        self.faults.before("runtime.reload").await?;
        match self.instance(id).state {
            InstanceState::Running => Ok(()),
            _ => Err(Error::conflict(ErrorCode::NotRunning, format!("{id} does not run"))),
        }
    }

    async fn remove(&self, id: &InstanceId) -> Result<()> {
        self.faults.before("runtime.remove").await?;
        self.machine.lock().processes.remove(id);
        self.faults.after("runtime.remove")
    }

    async fn inspect(&self, id: &InstanceId) -> Result<InstanceStatus> {
        self.faults.before("runtime.inspect").await?;
        Ok(self.instance(id))
    }

    async fn list(&self) -> Result<Vec<InstanceStatus>> {
        self.faults.before("runtime.list").await?;
        let ids: Vec<_> = self.machine.lock().processes.keys().cloned().collect();
        Ok(ids.iter().map(|id| self.instance(id)).collect())
    }

    fn subscribe(&self) -> broadcast::Receiver<InstanceEvent> {
        self.events.subscribe()
    }

    fn set_restart_guard(&self, guard: Weak<dyn RestartGuard>) {
        *self.guard.lock() = Some(guard);
    }

    /// The fake machine has no tools, so every command exits with "no such program".
    async fn exec(&self, exec: ToolCommand) -> Result<ToolOutput> {
        self.faults.before("runtime.exec").await?;
        Ok(ToolOutput {
            status: 127,
            stdout: vec![],
            stderr: format!("{}: no such program", exec.program.display()),
        })
    }

    async fn exec_with_streams(
        &self,
        exec: ToolCommand,
        _files: ToolStreams,
    ) -> Result<ToolOutput> {
        self.exec(exec).await
    }

    async fn put_files(&self, _user: Option<&str>, files: Vec<FileSpec>) -> Result<()> {
        self.faults.before("runtime.put_files").await?;
        for file in files {
            let temporary = file.path.with_extension("new");
            std::fs::write(&temporary, &file.content)?;
            std::fs::set_permissions(&temporary, std::fs::Permissions::from_mode(file.mode))?;
            std::fs::rename(&temporary, &file.path)?;
        }
        self.faults.after("runtime.put_files")
    }

    async fn put_dir(&self, _user: Option<&str>, path: &Path, mode: u32) -> Result<()> {
        self.faults.before("runtime.put_dir").await?;
        std::fs::DirBuilder::new().recursive(true).mode(mode).create(path)?;
        self.faults.after("runtime.put_dir")
    }

    async fn logs(&self, id: &InstanceId, lines: usize) -> Result<Vec<String>> {
        let file = self.machine.lock().processes.get(id).map(|p| p.spec.log_file.clone());
        let text = file.and_then(|f| std::fs::read_to_string(f).ok()).unwrap_or_default();
        let all: Vec<_> = text.lines().map(String::from).collect();
        Ok(all[all.len().saturating_sub(lines)..].to_vec())
    }

    async fn usage(&self, id: &InstanceId) -> Result<ResourceUsage> {
        let running = self.instance(id).state == InstanceState::Running;
        Ok(if running {
            ResourceUsage {
                cpu_seconds: 0.5,
                memory_bytes: 1 << 20,
                open_files: Some(8),
                disk_read_bytes: Some(0),
                disk_written_bytes: Some(0),
            }
        } else {
            ResourceUsage::default()
        })
    }

    async fn host_resources(&self, _data_dir: &Path) -> Result<HostResources> {
        let machine = self.machine.lock();
        Ok(HostResources {
            cpus: 2,
            memory_bytes: 4 << 30,
            disk_total_bytes: 200 << 30,
            disk_free_bytes: machine.disk_free_bytes,
            boot_id: format!("boot-{}", machine.boots),
            is_root: false,
            memory_used_bytes: None,
            cpu_time: None,
        })
    }
}
