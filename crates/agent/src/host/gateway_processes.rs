//! Keeps one gateway serving, and replaces it when Mainstay's program has changed.
//!
//! Nothing is stored about the roles: the control socket says which process serves. The runtime
//! restarts no gateway, as it cannot tell a crash from the end of one that has drained.

use crate::host::files::read_json;
use mainstay_drivers::runtime::{
    InstanceEvent, InstanceId, InstanceSpec, InstanceState, Runtime, Signal, StopMode,
};
use mainstay_gateway::{Client, Description, ProgramId, serving_pid};
use mainstay_model::{
    ClusterId, Error, ErrorCode, Result, fleet::TunnelConfig, gateway::GatewayState,
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::broadcast::{Receiver, error::RecvError},
    time::{Instant, sleep, timeout},
};

/// In the environment of a gateway that is to replace the serving one. It is no argument, as the
/// package's scripts know a gateway by its command line.
pub const REPLACES_GATEWAY: &str = "MAINSTAY_REPLACES_GATEWAY";

const FIRST_ID: &str = "gateway";
const LOOK_EVERY: Duration = Duration::from_secs(3);
/// Before a crashed gateway is started again. It doubles while the crashes go on.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// After a replacement that failed. It doubles with each further one.
const FIRST_RETRY: Duration = Duration::from_secs(5);
const LONGEST_RETRY: Duration = Duration::from_secs(3600);
/// Longer than the new gateway itself waits.
const REPLACE_LIMIT: Duration = Duration::from_secs(45);
const CANNOT_HAND_OVER: &str = "it cannot hand its connections over, so replacing it closes them";

/// While one gateway drains, another one runs beside it: `gateway`, `gateway-2` and so on.
pub fn is_gateway(id: &InstanceId) -> bool {
    id.0.strip_prefix(FIRST_ID).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
}

pub struct GatewayProcesses {
    runtime: Arc<dyn Runtime>,
    program: PathBuf,
    data_dir: PathBuf,
    socket: PathBuf,
    pub(crate) client: Client,
    /// The gateway that was started last. Locked while gateways are started or stopped.
    newest: tokio::sync::Mutex<Option<InstanceId>>,
    /// Why the last replacement failed.
    failure: Mutex<Option<String>>,
}

impl GatewayProcesses {
    /// Starts a gateway if none serves. Replacing one is left to [`GatewayProcesses::keep`], so
    /// that Mainstay starts quickly.
    pub async fn open(
        runtime: Arc<dyn Runtime>,
        program: PathBuf,
        data_dir: &Path,
        socket: PathBuf,
    ) -> Result<Arc<Self>> {
        let client = Client::new(&socket);
        let (newest, failure) = Default::default();
        let processes = GatewayProcesses {
            runtime,
            program,
            data_dir: data_dir.into(),
            socket,
            client,
            newest,
            failure,
        };
        let first = InstanceId(FIRST_ID.into());
        if processes.running_gateways().await?.contains_key(&first) {
            // Earlier versions let the runtime restart it. This changes its record, and leaves the
            // process alone.
            processes.runtime.ensure_running(&first, &processes.spec()).await?;
        }
        processes.ensure_serving().await?;
        Ok(Arc::new(processes))
    }

    /// Never returns.
    pub async fn keep(self: Arc<Self>) {
        tokio::join!(self.keep_serving(), self.keep_current());
    }

    async fn keep_serving(&self) {
        let mut events = self.runtime.subscribe();
        let mut pause = FIRST_PAUSE;
        loop {
            if timeout(LOOK_EVERY, until_a_gateway_ends(&mut events)).await.is_ok() {
                sleep(pause).await;
                pause = LOOK_EVERY.min(pause * 2);
            } else {
                pause = FIRST_PAUSE;
            }
            if let Err(e) = self.ensure_serving().await {
                tracing::error!("clients cannot connect: the gateway does not start: {e}");
            }
        }
    }

    async fn keep_current(&self) {
        let mut retry = FIRST_RETRY;
        loop {
            sleep(LOOK_EVERY).await;
            let can_be_replaced = matches!(self.client.describe().await, Ok(Some(serving)) if self.is_outdated(&serving));
            if can_be_replaced && let Err(e) = self.replace().await {
                tracing::error!("the gateway is still that of another version: {e}");
                sleep(retry).await;
                retry = LONGEST_RETRY.min(retry * 2);
            }
        }
    }

    pub(crate) async fn state(&self) -> Result<GatewayState> {
        let Some(serving) = self.client.describe().await? else {
            return Ok(GatewayState { outdated: Some(CANNOT_HAND_OVER.into()), draining: vec![] });
        };
        let reason =
            self.failure.lock().clone().unwrap_or_else(|| "Mainstay is about to replace it".into());
        Ok(GatewayState {
            outdated: self.is_outdated(&serving).then_some(reason),
            draining: serving.draining,
        })
    }

    pub(crate) async fn replace_now(&self) -> Result<()> {
        self.replace().await?;
        self.client.end_draining().await
    }

    pub(crate) async fn end_old_connections(
        &self,
        cluster: &ClusterId,
        nodes: &[SocketAddr],
    ) -> Result<()> {
        if self.client.describe().await?.is_some() {
            return self.client.end_draining_of(cluster, nodes).await;
        }
        if self.may_hold_connections_of_others(cluster).await? {
            Ok(())
        } else {
            self.replace().await
        }
    }

    /// A gateway that cannot hand over does not report its tunnels either.
    async fn may_hold_connections_of_others(&self, cluster: &ClusterId) -> Result<bool> {
        let tunnels: TunnelConfig =
            read_json(&self.data_dir.join("agent/tunnels.json"))?.unwrap_or_default();
        let has_tunnels = !tunnels.outbound.is_empty() || !tunnels.inbound.is_empty();
        let mut others = self.client.status().await?;
        others.remove(cluster);
        Ok(others.values().any(|status| {
            has_tunnels
                || status.read_write_sessions + status.read_only_sessions + status.waiting > 0
        }))
    }

    /// A gateway that was started from the installed file is never outdated, also if that file is
    /// newer than this process.
    fn is_outdated(&self, gateway: &Description) -> bool {
        gateway.program != ProgramId::own() && gateway.program != ProgramId::at(&self.program)
    }

    async fn ensure_serving(&self) -> Result<()> {
        let mut newest = self.newest.lock().await;
        let running = self.running_gateways().await?;
        if !running.is_empty() && self.is_one_serving(&running, newest.as_ref()).await {
            return Ok(());
        }
        // The next gateway would not know of these, so they would miss its changes.
        for id in running.keys() {
            self.runtime.stop(id, StopMode::Kill).await?;
        }
        let first = newest.insert(InstanceId(FIRST_ID.into()));
        self.runtime.ensure_running(first, &self.spec()).await.map(drop)
    }

    /// One that is still starting counts too.
    async fn is_one_serving(
        &self,
        running: &BTreeMap<InstanceId, i32>,
        newest: Option<&InstanceId>,
    ) -> bool {
        let lock_holder = serving_pid(&self.socket);
        if running.iter().any(|(id, pid)| Some(id) == newest || Some(*pid) == lock_holder) {
            return true;
        }
        !self.client.ping().await.is_err_and(|e| e.code == ErrorCode::GatewayDown)
    }

    /// Does nothing if the gateway is up to date. One that cannot hand over loses its connections.
    async fn replace(&self) -> Result<()> {
        let mut newest = self.newest.lock().await;
        if self.client.describe().await?.is_some_and(|serving| !self.is_outdated(&serving)) {
            return Ok(());
        }
        let id = free_id(&self.running_gateways().await?);
        // If the caller goes away meanwhile, the former gateway must not count as the serving one.
        *newest = None;
        let replaced = self.start_successor(&id).await;
        *self.failure.lock() = replaced.as_ref().err().map(|e| e.message.clone());
        *newest = replaced.is_ok().then_some(id);
        replaced
    }

    async fn start_successor(&self, id: &InstanceId) -> Result<()> {
        let env = BTreeMap::from([(REPLACES_GATEWAY.to_string(), "1".to_string())]);
        self.runtime.ensure_running(id, &InstanceSpec { env, ..self.spec() }).await?;
        let deadline = Instant::now() + REPLACE_LIMIT;
        while let Some(pid) = self.runtime.inspect(id).await?.pid {
            // The answer comes only after the hand-over, or from the former gateway.
            if matches!(self.client.describe().await, Ok(Some(serving)) if serving.pid == pid) {
                tracing::info!("the gateway was replaced by process {pid}");
                return Ok(());
            }
            if Instant::now() > deadline {
                self.runtime.stop(id, StopMode::Kill).await?;
            }
            sleep(FIRST_PAUSE).await;
        }
        Err(Error::failed(
            ErrorCode::NotStarted,
            format!("the new gateway has not started; see {}", self.spec().log_file.display()),
        ))
    }

    /// The process ID of each gateway that runs.
    async fn running_gateways(&self) -> Result<BTreeMap<InstanceId, i32>> {
        let all = self.runtime.list().await?.into_iter();
        let running = all.filter(|instance| {
            is_gateway(&instance.id) && instance.state == InstanceState::Running
        });
        Ok(running.filter_map(|instance| Some((instance.id, instance.pid?))).collect())
    }

    fn spec(&self) -> InstanceSpec {
        InstanceSpec {
            program: self.program.clone(),
            args: vec![
                "gateway".into(),
                "--data-dir".into(),
                self.data_dir.to_string_lossy().into_owned(),
            ],
            env: BTreeMap::new(),
            working_dir: self.data_dir.clone(),
            user: None,
            log_file: self.data_dir.join("agent/gateway.log"),
            stop_signal: Signal::Term,
            grace: Duration::from_secs(5),
            restarts: 0,
            offline: false,
            background: false,
            lock_files: vec![],
            slow_log_file: None,
            sandbox: None,
        }
    }
}

fn free_id(running: &BTreeMap<InstanceId, i32>) -> InstanceId {
    let mut id = InstanceId(FIRST_ID.into());
    let mut number = 1;
    while running.contains_key(&id) {
        number += 1;
        id = InstanceId(format!("{FIRST_ID}-{number}"));
    }
    id
}

async fn until_a_gateway_ends(events: &mut Receiver<InstanceEvent>) {
    loop {
        match events.recv().await {
            Ok(InstanceEvent::Exited { id, .. }) if is_gateway(&id) => return,
            Ok(_) => {}
            Err(RecvError::Lagged(_)) => return,
            Err(RecvError::Closed) => std::future::pending().await,
        }
    }
}
