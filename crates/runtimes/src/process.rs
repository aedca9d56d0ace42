//! Runs engines as plain, detached processes.
//!
//! An instance has its own session and an empty standard input, and writes to its log file without
//! a pipe. So killing Mainstay, even its whole process group, does not affect the instance. A
//! record on disk has the instance's pid *and* start time, a pidfd reports its exit at once and
//! delivers every signal, and a mark on the process finds it if the record is incomplete (see
//! `mark`, `record`, `tracked_process`, `family`).

mod cgroup;
mod error_context;
mod exec;
mod family;
mod files;
mod host;
mod instances;
mod limits;
mod lock_files;
mod logs;
mod mark;
pub mod orphans;
mod owner;
mod procs;
mod record;
mod replaced;
mod sandbox;
mod slot;
mod spawn;
mod stall;
mod supervise;
mod tracked_process;
mod usage;

use async_trait::async_trait;
use error_context::{ErrorContext, blocking};
use instances::Supervisor;
use mainstay_drivers::runtime::*;
use mainstay_model::{Error, ErrorCode, Result};
use record::{Phase, Record, Records};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::broadcast, task::AbortHandle};

/// The settings of supervision. The defaults are for production.
#[derive(Debug, Clone)]
pub struct Options {
    /// The restart count is reset after an instance has run this long.
    pub steady_after: Duration,
    /// The delay before the first restart. It doubles with each further restart in a row.
    pub first_backoff: Duration,
    pub longest_backoff: Duration,
    /// How long killed processes may take to disappear before a stop fails.
    pub kill_within: Duration,
    /// A log file larger than this is rotated. Two rotated files are kept.
    pub log_bytes: u64,
    pub rotate_every: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            steady_after: Duration::from_secs(60),
            first_backoff: Duration::from_millis(100),
            longest_backoff: Duration::from_secs(5),
            kill_within: Duration::from_secs(30),
            log_bytes: 16 << 20,
            rotate_every: Duration::from_secs(30),
        }
    }
}

pub struct ProcessRuntime {
    supervisor: Arc<Supervisor>,
    rotation: AbortHandle,
}

impl ProcessRuntime {
    /// Opens or creates the directory of records, and kills the tools that an earlier run left
    /// behind. Only one runtime may be open on a directory, so take the data directory's lock
    /// first. Must be called within a Tokio runtime.
    ///
    /// Inherited descriptors are marked close-on-exec: a database that held the pipe of Mainstay's
    /// caller would keep that caller waiting for as long as it runs.
    pub fn new(state_dir: PathBuf, options: Options) -> Result<Arc<Self>> {
        close_fds::set_fds_cloexec_threadsafe(3, &[]);
        let tokio = tokio::runtime::Handle::try_current().map_err(Error::internal)?;
        let dir_name = state_dir.display().to_string();
        std::fs::create_dir_all(&state_dir)
            .with_context(|| format!("could not create the directory {dir_name}"))?;
        let state_dir = state_dir
            .canonicalize()
            .with_context(|| format!("could not open the directory {dir_name}"))?;
        files::put_dir(&state_dir, 0o700, None)?;
        exec::kill_leftovers(&state_dir);
        let supervisor = Arc::new(Supervisor::new(Records::new(state_dir), options)?);
        let rotation =
            tokio.spawn(logs::rotate_periodically(Arc::downgrade(&supervisor))).abort_handle();
        Ok(Arc::new(ProcessRuntime { supervisor, rotation }))
    }
}

impl Drop for ProcessRuntime {
    fn drop(&mut self) {
        self.rotation.abort();
    }
}

#[async_trait]
impl Runtime for ProcessRuntime {
    fn name(&self) -> &'static str {
        "process"
    }

    /// A running instance is never restarted for a changed spec: the new spec applies at its next
    /// start.
    async fn ensure_running(&self, id: &InstanceId, spec: &InstanceSpec) -> Result<InstanceStatus> {
        self.supervisor.ensure_running(id, spec).await
    }

    async fn stop(&self, id: &InstanceId, mode: StopMode) -> Result<()> {
        self.supervisor.stop(id, mode).await
    }

    async fn reload(&self, id: &InstanceId) -> Result<()> {
        let slot = self.supervisor.loaded_slot(id).await?;
        let process = slot
            .process()
            .filter(|process| !process.has_exited())
            .ok_or_else(|| not_running(id))?;
        process.signal(rustix::process::Signal::HUP)
    }

    /// Removes the instance with its limits and its companion, a second process that stops with it.
    async fn remove(&self, id: &InstanceId) -> Result<()> {
        if self.supervisor.loaded_slot(&id.companion()).await.is_ok() {
            self.supervisor.remove(&id.companion()).await?;
        }
        self.supervisor.remove(id).await?;
        self.supervisor.loaded_slot(id).await?.limiter.remove().await
    }

    async fn set_limits(&self, id: &InstanceId, limits: ResourceLimits) -> Result<()> {
        let slot = self.supervisor.loaded_slot(id).await?;
        slot.limiter.set(limits, slot.record()).await
    }

    async fn check_limits(&self, id: &InstanceId) -> Option<LimitsReport> {
        let slot = self.supervisor.loaded_slot(id).await.ok()?;
        slot.limiter.reapply(slot.record()).await
    }

    async fn inspect(&self, id: &InstanceId) -> Result<InstanceStatus> {
        self.supervisor.inspect(id).await
    }

    async fn list(&self) -> Result<Vec<InstanceStatus>> {
        self.supervisor.list().await
    }

    fn subscribe(&self) -> broadcast::Receiver<InstanceEvent> {
        self.supervisor.events.subscribe()
    }

    fn set_restart_guard(&self, guard: std::sync::Weak<dyn RestartGuard>) {
        self.supervisor.guard.send_replace(Some(guard));
    }

    async fn exec(&self, exec: ToolCommand) -> Result<ToolOutput> {
        exec::run(self.supervisor.records.dir().to_owned(), exec, ToolStreams::default()).await
    }

    async fn exec_with_streams(&self, exec: ToolCommand, files: ToolStreams) -> Result<ToolOutput> {
        exec::run(self.supervisor.records.dir().to_owned(), exec, files).await
    }

    async fn put_files(&self, user: Option<&str>, files: Vec<FileSpec>) -> Result<()> {
        let user = user.map(str::to_owned);
        blocking(move || {
            let owner = owner::resolve(user.as_deref())?;
            files.iter().try_for_each(|file| {
                files::write(&file.path, &file.content, file.mode, owner.as_ref())
            })
        })
        .await
    }

    async fn put_dir(&self, user: Option<&str>, path: &Path, mode: u32) -> Result<()> {
        let user = user.map(str::to_owned);
        let path = path.to_owned();
        blocking(move || files::put_dir(&path, mode, owner::resolve(user.as_deref())?.as_ref()))
            .await
    }

    async fn logs(&self, id: &InstanceId, lines: usize) -> Result<Vec<String>> {
        let record = self
            .supervisor
            .loaded_slot(id)
            .await?
            .record()
            .ok_or_else(|| Error::not_found("instance", &id.0))?;
        blocking(move || logs::tail(&record.spec.log_file, lines)).await
    }

    /// Sums the usage of the instance and its companion. Fails unless the instance itself runs.
    async fn usage(&self, id: &InstanceId) -> Result<ResourceUsage> {
        let main = self.supervisor.loaded_slot(id).await?.record();
        let companion =
            self.supervisor.loaded_slot(&id.companion()).await.ok().and_then(|c| c.record());
        let is_active = |r: &Record| matches!(r.phase, Phase::Running | Phase::Stopping);
        let main = main.filter(is_active);
        let companion = companion.filter(is_active);
        let families: Vec<_> = [main.ok_or_else(|| not_running(id))?]
            .iter()
            .chain(&companion)
            .map(|r| r.family())
            .collect();
        blocking(move || Ok(usage::measure(&families))).await
    }

    async fn replaced_files(&self, id: &InstanceId) -> Result<Vec<String>> {
        let pid = self.supervisor.inspect(id).await?.pid.ok_or_else(|| not_running(id))?;
        blocking(move || replaced::find(pid)).await
    }

    async fn host_resources(&self, data_dir: &Path) -> Result<HostResources> {
        let data_dir = data_dir.to_owned();
        blocking(move || host::measure(&data_dir)).await
    }
}

fn not_running(id: &InstanceId) -> Error {
    Error::conflict(ErrorCode::NotRunning, format!("{id} is not running; start it first"))
}
