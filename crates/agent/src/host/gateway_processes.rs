//! Keeps one gateway serving, and replaces it when Mainstay's program has changed.
//!
//! Nothing is stored about the roles: the control socket says which process serves. The runtime
//! restarts no gateway, as it cannot tell a crash from the end of one that has drained.
//!
//! The gateway is the proxy between clients and nodes. A new gateway takes over the listening
//! sockets, and the old one drains: it runs until its connections have ended.

use mainstay_drivers::{
    runtime::{InstanceEvent, InstanceId, InstanceSpec, InstanceState, Runtime, Signal, StopMode},
    wait::Wait,
};
use mainstay_gateway::{Client, Description, ProgramId, serving_pid};
use mainstay_model::{Error, ErrorCode, Result, gateway::GatewayState};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::broadcast::{Receiver, error::RecvError},
    time::{sleep, timeout},
};

/// The environment variable that tells a new gateway to replace the serving one. It is not an
/// argument, as the package's scripts recognize a gateway by its command line.
pub const REPLACES_GATEWAY: &str = "MAINSTAY_REPLACES_GATEWAY";

const FIRST_GATEWAY_ID: &str = "gateway";
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The delay before a crashed gateway is restarted. It doubles while the crashes continue.
const FIRST_RESTART_DELAY: Duration = Duration::from_millis(50);
/// The delay after a failed replacement. It doubles with each further failure.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(5);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3600);
/// The time limit of a replacement. It is longer than the new gateway's own limit.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(45);
const REPLACE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Whether the instance is a gateway. Several run while one drains: `gateway`, `gateway-2` and so
/// on.
pub fn is_gateway(id: &InstanceId) -> bool {
    id.0.strip_prefix(FIRST_GATEWAY_ID).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
}

/// The gateway processes of this host: the one that serves, and those that drain.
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
    /// Starts a gateway if none serves. [`GatewayProcesses::supervise`] replaces an outdated one
    /// later, so that Mainstay starts quickly. Fails if the gateway is too old to be replaced, as
    /// it would ignore parts of routes, such as required TLS.
    pub async fn open(
        runtime: Arc<dyn Runtime>,
        program: PathBuf,
        data_dir: &Path,
        socket: PathBuf,
    ) -> Result<Arc<Self>> {
        let client = Client::new(&socket);
        let processes = GatewayProcesses {
            runtime,
            program,
            data_dir: data_dir.into(),
            socket,
            client,
            newest: Default::default(),
            failure: Default::default(),
        };
        let first = InstanceId(FIRST_GATEWAY_ID.into());
        if processes.running_gateways().await?.contains_key(&first) {
            // Earlier versions let the runtime restart the gateway. This call changes the runtime's
            // record, and does not touch the process.
            processes.runtime.ensure_running(&first, &processes.spec()).await?;
            if let Ok(Err(e)) = timeout(CHECK_INTERVAL, processes.client.describe()).await
                && e.code == ErrorCode::OldGateway
            {
                return Err(e);
            }
        }
        processes.ensure_serving().await?;
        Ok(Arc::new(processes))
    }

    /// Restarts the gateway after a crash, and replaces it when it is outdated. Never returns.
    pub async fn supervise(self: Arc<Self>) {
        tokio::join!(self.restart_after_crashes(), self.replace_when_outdated());
    }

    async fn restart_after_crashes(&self) {
        let mut events = self.runtime.subscribe();
        let mut delay = FIRST_RESTART_DELAY;
        loop {
            if timeout(CHECK_INTERVAL, wait_for_gateway_exit(&mut events)).await.is_ok() {
                sleep(delay).await;
                delay = CHECK_INTERVAL.min(delay * 2);
            } else {
                delay = FIRST_RESTART_DELAY;
            }
            if let Err(e) = self.ensure_serving().await {
                tracing::error!("clients cannot connect: the gateway does not start: {e}");
            }
        }
    }

    async fn replace_when_outdated(&self) {
        let mut delay = FIRST_RETRY_DELAY;
        loop {
            sleep(CHECK_INTERVAL).await;
            let can_be_replaced =
                matches!(self.client.describe().await, Ok(serving) if self.is_outdated(&serving));
            if can_be_replaced && let Err(e) = self.replace().await {
                tracing::error!("the gateway is still that of another version: {e}");
                sleep(delay).await;
                delay = MAX_RETRY_DELAY.min(delay * 2);
            }
        }
    }

    /// Reports whether the gateway is outdated and why, and which gateways still drain.
    pub(crate) async fn state(&self) -> Result<GatewayState> {
        let serving = self.client.describe().await?;
        let reason =
            self.failure.lock().clone().unwrap_or_else(|| "Mainstay is about to replace it".into());
        Ok(GatewayState {
            outdated: self.is_outdated(&serving).then_some(reason),
            draining: serving.draining,
        })
    }

    /// Replaces an outdated gateway, and closes the connections of all gateways that drain.
    pub(crate) async fn replace_now(&self) -> Result<()> {
        self.replace().await?;
        self.client.end_draining().await
    }

    /// Whether the gateway runs another program than both this process and the installed file. So a
    /// gateway that was started from a file newer than this process is not outdated.
    fn is_outdated(&self, gateway: &Description) -> bool {
        gateway.program != ProgramId::own() && gateway.program != ProgramId::at(&self.program)
    }

    /// Starts a gateway, unless one serves or is starting. Gateways that only drain are killed
    /// first.
    async fn ensure_serving(&self) -> Result<()> {
        let mut newest = self.newest.lock().await;
        let running = self.running_gateways().await?;
        if !running.is_empty() && self.is_any_serving(&running, newest.as_ref()).await {
            return Ok(());
        }
        // The next gateway would not know of these draining gateways, so they would miss its
        // changes.
        for id in running.keys() {
            self.runtime.stop(id, StopMode::Kill).await?;
        }
        let first = newest.insert(InstanceId(FIRST_GATEWAY_ID.into()));
        self.runtime.ensure_running(first, &self.spec()).await.map(drop)
    }

    /// Whether one of the running gateways serves clients, or is still starting.
    async fn is_any_serving(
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

    /// Replaces the gateway, unless it is up to date.
    async fn replace(&self) -> Result<()> {
        let mut newest = self.newest.lock().await;
        if !self.is_outdated(&self.client.describe().await?) {
            return Ok(());
        }
        let id = unused_id(&self.running_gateways().await?);
        // If this future is dropped meanwhile, the former gateway must not count as the serving
        // one.
        *newest = None;
        let replaced = self.start_successor(&id).await;
        *self.failure.lock() = replaced.as_ref().err().map(|e| e.message.clone());
        *newest = replaced.is_ok().then_some(id);
        replaced
    }

    /// Starts a new gateway, and waits until it has taken over. It is killed if that takes too
    /// long.
    async fn start_successor(&self, id: &InstanceId) -> Result<()> {
        let env = BTreeMap::from([(REPLACES_GATEWAY.to_string(), "1".to_string())]);
        self.runtime.ensure_running(id, &InstanceSpec { env, ..self.spec() }).await?;
        let mut wait = Wait::new(REPLACE_TIMEOUT, REPLACE_POLL_INTERVAL);
        while let Some(pid) = self.runtime.inspect(id).await?.pid {
            // The answer comes only after the hand-over, or from the former gateway.
            if matches!(self.client.describe().await, Ok(serving) if serving.pid == pid) {
                tracing::info!("the gateway was replaced by process {pid}");
                return Ok(());
            }
            if !wait.tick().await {
                // The loop ends when the runtime reports that the process is gone.
                self.runtime.stop(id, StopMode::Kill).await?;
                sleep(REPLACE_POLL_INTERVAL).await;
            }
        }
        Err(Error::failed(
            ErrorCode::NotStarted,
            format!("the new gateway has not started; see {}", self.spec().log_file.display()),
        ))
    }

    /// Returns the process ID of each running gateway.
    async fn running_gateways(&self) -> Result<BTreeMap<InstanceId, i32>> {
        let instances = self.runtime.list().await?.into_iter();
        let running = instances.filter(|instance| {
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

fn unused_id(running: &BTreeMap<InstanceId, i32>) -> InstanceId {
    let mut id = InstanceId(FIRST_GATEWAY_ID.into());
    let mut number = 1;
    while running.contains_key(&id) {
        number += 1;
        id = InstanceId(format!("{FIRST_GATEWAY_ID}-{number}"));
    }
    id
}

/// Returns when a gateway has exited, or when events were missed, as one of them may have been such
/// an exit.
async fn wait_for_gateway_exit(events: &mut Receiver<InstanceEvent>) {
    loop {
        match events.recv().await {
            Ok(InstanceEvent::Exited { id, .. }) if is_gateway(&id) => return,
            Ok(_) => {}
            Err(RecvError::Lagged(_)) => return,
            Err(RecvError::Closed) => std::future::pending().await,
        }
    }
}
