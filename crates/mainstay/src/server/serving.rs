//! The agent of this process: it is opened with its runtime, gateway and storages, and served on a
//! Unix socket.

use super::{
    SHUTDOWN_GRACE,
    config::Config,
    control_plane_config::{ControlPlaneConfig, DualSealer},
    data_dir, now,
    runtime::open_runtime,
};
use mainstay_agent::{Agent, Gateway, GatewayProcesses, RemoteStorages};
use mainstay_drivers::{claims::StorageClaims, storage::Storages};
use mainstay_model::Result;
use mainstay_storages::{OtherHostDir, claim_guard::ClaimGuard};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The running agent of this process, with the task that serves its socket.
pub(crate) struct ServedAgent {
    pub(crate) socket: PathBuf,
    pub(super) agent: Arc<Agent>,
    /// The claims in storages: marker files that say which control plane may use them. `None` on a
    /// joined host, which uses no storage itself.
    pub(super) claims: Option<Arc<dyn StorageClaims>>,
    /// The control plane says here which storages are on another host.
    pub(super) other_host_dir: OtherHostDir,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl ServedAgent {
    pub(super) fn start_failover(&self) {
        start_failover(&self.agent, &self.stop);
    }

    /// Stops the agent. Engines keep running without supervision.
    pub(crate) async fn shut_down(mut self) {
        self.stop.cancel();
        if tokio::time::timeout(SHUTDOWN_GRACE, &mut self.task).await.is_err() {
            self.task.abort();
        }
    }
}

impl Drop for ServedAgent {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Opens and serves the first host's agent. Processes that already run are adopted, never
/// restarted.
pub(crate) async fn serve_agent(
    config: &Config,
    data_dir: &Path,
    control_plane: Option<&ControlPlaneConfig>,
) -> Result<ServedAgent> {
    serve_agent_with(None, data_dir, config, control_plane).await
}

/// Opens and serves an agent. A joined host passes `first`, its client of the first host.
pub(super) async fn serve_agent_with(
    first: Option<mainstay_rpc::AgentClient>,
    data_dir: &Path,
    config: &Config,
    control_plane: Option<&ControlPlaneConfig>,
) -> Result<ServedAgent> {
    let runtime = open_runtime(data_dir)?;
    let gateways = GatewayProcesses::open(
        runtime.clone(),
        std::env::current_exe()?,
        data_dir,
        data_dir::gateway_socket(data_dir)?,
    )
    .await?;
    let stop = CancellationToken::new();
    tokio::spawn(stop.clone().run_until_cancelled_owned(gateways.clone().supervise()));
    let borg = mainstay_storages::Borg::new(runtime.clone(), data_dir.join("agent/borg"));
    let local_storages = mainstay_storages::OpenStorages::new()
        .with_read_only(config.read_only.clone())
        .with_borg(borg)
        .with_nodes_dir(data_dir.join("nodes"));
    let other_host_dir = OtherHostDir::default();
    let local_storages = local_storages.with_other_host_dir(other_host_dir.clone());
    let (storages, claims): (Arc<dyn Storages>, Option<Arc<dyn StorageClaims>>) = match &first {
        None => {
            let guard = Arc::new(ClaimGuard::new(
                local_storages
                    .with_state_dir(data_dir.join("agent/uploads"))
                    .with_scratch(data_dir.join("agent")),
            ));
            (guard.clone(), Some(guard))
        }
        Some(first) => (Arc::new(RemoteStorages(first.clone())), None),
    };
    let agent = Agent::open(mainstay_agent::AgentConfig {
        data_dir: data_dir.into(),
        engines: mainstay_engines::with_buckets(mainstay_storages::open_bucket),
        runtime,
        storages,
        endpoint: Arc::new(Gateway(gateways)),
        sealer: Arc::new(DualSealer {
            own: data_dir::sealer(data_dir)?,
            store: control_plane
                .map_or_else(|| data_dir::sealer(data_dir), ControlPlaneConfig::sealer)?,
        }),
        sockets_root: data_dir::sockets_root()?,
        engine_dirs: config.engine_dirs.clone(),
        catalogue: config.catalogue.clone(),
        engine_user: config.engine_user.clone(),
        clock: now,
        version: env!("CARGO_PKG_VERSION").into(),
        stall: mainstay_agent::AgentConfig::STALL,
    })
    .await?;
    first.into_iter().for_each(|first| agent.set_first_host(first));
    tokio::spawn(stop.clone().run_until_cancelled_owned(agent.clone().keep_rules_and_limits()));
    // A first host that was replaced takes no part in failover, unless `claim::settle` finds that
    // it leads again.
    let is_joined_host = claims.is_none();
    if is_joined_host || !data_dir::is_marked_replaced(data_dir) {
        start_failover(&agent, &stop);
    }
    for node in agent.adopt().await? {
        tracing::info!("found node {} ({:?}, wanted {:?})", node.name, node.state, node.wanted);
    }
    let socket = data_dir::socket(data_dir, "agent.sock")?;
    let path = socket.clone();
    let served = agent.clone();
    let stopped = stop.clone().cancelled_owned();
    let task = tokio::spawn(async move {
        if let Err(e) = mainstay_rpc::serve(&path, served, stopped).await {
            tracing::error!("the agent can no longer be reached: {e}");
            std::process::exit(1);
        }
    });
    Ok(ServedAgent { socket, agent, claims, other_host_dir, stop, task })
}

fn start_failover(agent: &Arc<Agent>, stop: &CancellationToken) {
    let leading =
        tokio::spawn(stop.clone().run_until_cancelled_owned(agent.clone().run_failover()));
    // An agent that answers, but takes no part in failover any more, is worse than one that is
    // restarted.
    tokio::spawn(async move {
        if leading.await.is_err_and(|e| e.is_panic()) {
            std::process::abort();
        }
    });
}
