//! Logs each change of an instance's state as one sentence for operators. It does not affect the
//! calls, and logs nothing if a call found the instance in the wanted state already.

use async_trait::async_trait;
use mainstay_drivers::{Result, runtime::*};
use parking_lot::Mutex;
use std::{collections::HashMap, path::Path, sync::Arc};
use tokio::{sync::broadcast, task::AbortHandle};

pub struct TracedRuntime {
    inner: Arc<dyn Runtime>,
    /// The pid that was last logged for each instance.
    logged_pids: Mutex<HashMap<InstanceId, i32>>,
    listener: AbortHandle,
}

impl TracedRuntime {
    /// Must be called within a Tokio runtime, because a task logs the crashes.
    pub fn new(inner: Arc<dyn Runtime>) -> Self {
        let listener = tokio::spawn(log_events(inner.subscribe())).abort_handle();
        TracedRuntime { inner, logged_pids: Mutex::default(), listener }
    }

    /// Logs the instance's process, unless the same pid was logged last.
    fn log_running(&self, instance: &InstanceStatus) {
        let Some(pid) = instance.pid else { return };
        if self.logged_pids.lock().insert(instance.id.clone(), pid) != Some(pid) {
            tracing::info!(instance = %instance.id, pid, "{} runs as process {pid}", instance.id);
        }
    }

    /// Logs the end of an instance, if it was logged as running.
    fn log_ended(&self, id: &InstanceId, state: &str) {
        if self.logged_pids.lock().remove(id).is_some() {
            tracing::info!(instance = %id, "{id} is {state}");
        }
    }
}

impl Drop for TracedRuntime {
    fn drop(&mut self) {
        self.listener.abort();
    }
}

async fn log_events(mut events: broadcast::Receiver<InstanceEvent>) {
    loop {
        match events.recv().await {
            Ok(InstanceEvent::Exited { id, detail, will_restart: true }) => {
                tracing::warn!(instance = %id, "{id} {detail}; restarting it");
            }
            Ok(InstanceEvent::Exited { id, detail, will_restart: false }) => {
                tracing::error!(instance = %id, "{id} {detail}; it is not restarted");
            }
            Ok(InstanceEvent::Restarted { id }) => {
                tracing::info!(instance = %id, "{id} was restarted")
            }
            Err(broadcast::error::RecvError::Lagged(missed)) => {
                tracing::warn!("{missed} instance events were missed")
            }
            Err(broadcast::error::RecvError::Closed) => return,
        }
    }
}

#[async_trait]
impl Runtime for TracedRuntime {
    fn name(&self) -> &'static str {
        self.inner.name()
    }
    async fn ensure_running(&self, id: &InstanceId, spec: &InstanceSpec) -> Result<InstanceStatus> {
        let instance = self.inner.ensure_running(id, spec).await?;
        self.log_running(&instance);
        Ok(instance)
    }
    async fn stop(&self, id: &InstanceId, mode: StopMode) -> Result<()> {
        self.inner.stop(id, mode).await?;
        self.log_ended(id, "stopped");
        Ok(())
    }
    async fn reload(&self, id: &InstanceId) -> Result<()> {
        self.inner.reload(id).await?;
        tracing::info!(instance = %id, "{id} was told to reload its configuration");
        Ok(())
    }
    async fn remove(&self, id: &InstanceId) -> Result<()> {
        self.inner.remove(id).await?;
        self.log_ended(id, "removed");
        Ok(())
    }
    async fn inspect(&self, id: &InstanceId) -> Result<InstanceStatus> {
        self.inner.inspect(id).await
    }
    async fn list(&self) -> Result<Vec<InstanceStatus>> {
        let instances = self.inner.list().await?;
        instances.iter().for_each(|instance| self.log_running(instance));
        Ok(instances)
    }
    fn subscribe(&self) -> broadcast::Receiver<InstanceEvent> {
        self.inner.subscribe()
    }
    fn set_restart_guard(
        &self,
        guard: std::sync::Weak<dyn mainstay_drivers::runtime::RestartGuard>,
    ) {
        self.inner.set_restart_guard(guard);
    }
    async fn exec(&self, exec: ToolCommand) -> Result<ToolOutput> {
        self.inner.exec(exec).await
    }
    async fn exec_with_streams(&self, exec: ToolCommand, files: ToolStreams) -> Result<ToolOutput> {
        self.inner.exec_with_streams(exec, files).await
    }
    async fn put_files(&self, user: Option<&str>, files: Vec<FileSpec>) -> Result<()> {
        self.inner.put_files(user, files).await
    }
    async fn put_dir(&self, user: Option<&str>, path: &Path, mode: u32) -> Result<()> {
        self.inner.put_dir(user, path, mode).await
    }
    async fn set_limits(&self, id: &InstanceId, limits: ResourceLimits) -> Result<()> {
        self.inner.set_limits(id, limits).await
    }
    async fn check_limits(&self, id: &InstanceId) -> Option<LimitsReport> {
        self.inner.check_limits(id).await
    }
    async fn logs(&self, id: &InstanceId, lines: usize) -> Result<Vec<String>> {
        self.inner.logs(id, lines).await
    }
    async fn usage(&self, id: &InstanceId) -> Result<ResourceUsage> {
        self.inner.usage(id).await
    }
    async fn replaced_files(&self, id: &InstanceId) -> Result<Vec<String>> {
        self.inner.replaced_files(id).await
    }
    async fn host_resources(&self, data_dir: &Path) -> Result<HostResources> {
        self.inner.host_resources(data_dir).await
    }
}
