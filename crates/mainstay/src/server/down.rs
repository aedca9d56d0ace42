//! `mainstay down`: stops `up`, and with `--engines` also every database and the gateway. The
//! desired state of clusters does not change, so the next `up` starts those that should run.

use super::{data_dir, hand_over, membership, orphans, runtime::open_runtime};
use mainstay_cli::output::note;
use mainstay_drivers::{
    runtime::{InstanceState, InstanceStatus, StopMode},
    wait::Wait,
};
use mainstay_model::{Error, NodeId, Result};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use std::{path::Path, time::Duration};

const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// With `hands_over`, replicas on other hosts first take over from the primaries here.
pub(crate) async fn run(data_dir: &Path, stops_engines: bool, hands_over: bool) -> Result<()> {
    let data_dir = data_dir::resolve(data_dir)?;
    // Orphans are databases that still run although their data directory was deleted or replaced.
    let orphans = orphans::find(&data_dir);
    let has_agent_dir = data_dir.join("agent").exists();
    if !has_agent_dir && orphans.is_empty() {
        return Err(Error::not_found("data directory", &data_dir.to_string_lossy()));
    }
    if hands_over {
        hand_over::run(&data_dir).await;
    }
    match data_dir::lock_holder(&data_dir) {
        // The service hands over when the machine shuts down, so the databases must stop even if
        // Mainstay hangs.
        Some(pid) if hands_over => stop_or_kill(&data_dir, pid).await?,
        Some(pid) => stop_up(&data_dir, pid).await?,
        None => note(format!("mainstay up is not running on {}", data_dir.display())),
    }
    if !stops_engines {
        note(format!(
            "databases and their endpoints keep running; to stop them: mainstay down --engines --data-dir {}",
            data_dir.display()
        ));
        // This file exists if failover between hosts is set up.
        if data_dir.join("agent/lead/setup.json").exists() {
            note(
                "unless Mainstay is back within 3 s, replicas on other hosts may take over from the primaries on this host",
            );
        }
        return Ok(());
    }
    orphans::stop(orphans).await?;
    if !has_agent_dir {
        return Ok(());
    }
    let stopped = stop_engines(&data_dir).await?;
    let plural = if stopped.nodes == 1 { "" } else { "s" };
    note(format!(
        "{} database{plural} and all endpoints stopped; the next `mainstay up` starts them again",
        stopped.nodes
    ));
    if has_other_hosts(&data_dir) {
        note(
            "that was only this host: databases and endpoints on the other hosts keep running, and replicas there may take over",
        );
    }
    Ok(())
}

fn has_other_hosts(data_dir: &Path) -> bool {
    membership::has_joined(data_dir) || mainstay_agent::has_other_hosts(data_dir)
}

/// Stops Mainstay, and kills it if it hangs, so that the databases can still stop cleanly. Mainstay
/// recovers from a kill.
async fn stop_or_kill(data_dir: &Path, pid: i32) -> Result<()> {
    let Err(e) = stop_up(data_dir, pid).await else { return Ok(()) };
    note(format!("warning: {e}; killing it"));
    if let Some(target) =
        Pid::from_raw(pid).filter(|_| data_dir::lock_holder(data_dir) == Some(pid))
    {
        // The process may have exited just now.
        let _ = kill_process(target, Signal::KILL);
    }
    wait_for_exit(data_dir, pid).await
}

/// Stops `mainstay up`. The pid comes from a lock that is held right now, so it cannot belong to
/// another program.
pub(super) async fn stop_up(data_dir: &Path, pid: i32) -> Result<()> {
    let target = Pid::from_raw(pid).ok_or_else(|| Error::internal("a lock without a pid"))?;
    kill_process(target, Signal::TERM)
        .map_err(|e| Error::forbidden(format!("process {pid} cannot be stopped: {e}")))?;
    wait_for_exit(data_dir, pid).await
}

async fn wait_for_exit(data_dir: &Path, pid: i32) -> Result<()> {
    let target = Pid::from_raw(pid).ok_or_else(|| Error::internal("a lock without a pid"))?;
    let mut wait = Wait::new(STOP_TIMEOUT, POLL_INTERVAL);
    while data_dir::lock_holder(data_dir) == Some(pid) && test_kill_process(target).is_ok() {
        if !wait.tick().await {
            return Err(Error::timed_out(format!(
                "process {pid} did not stop within {} s",
                STOP_TIMEOUT.as_secs()
            )));
        }
    }
    note(format!("mainstay up (process {pid}) stopped"));
    Ok(())
}

/// The numbers of running processes that were stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoppedCounts {
    /// The nodes' own servers.
    pub nodes: usize,
    /// The nodes' servers and their helpers, such as those that receive WAL.
    pub engines: usize,
    /// The gateways, the poolers and etcd.
    pub gateways: usize,
}

/// Stops all engines at once, and then the gateways, the poolers and etcd. In that order, clients
/// see their database shut down and not only a lost connection.
pub(crate) async fn stop_engines(data_dir: &Path) -> Result<StoppedCounts> {
    let _lock = data_dir::Lock::take(data_dir)?;
    let runtime = open_runtime(data_dir)?;
    let instances = runtime.list().await?;
    let is_infrastructure = |instance: &&InstanceStatus| {
        mainstay_agent::is_gateway(&instance.id)
            || instance.id.0 == "etcd"
            || instance.id.0.starts_with(mainstay_agent::POOLER_ID_PREFIX)
    };
    let (infrastructure, engines): (Vec<_>, Vec<_>) = instances.iter().partition(is_infrastructure);
    // A process that cannot be stopped does not keep the others running. etcd passes its leadership
    // on when it is asked to stop.
    let mut results = futures::future::join_all(
        engines.iter().map(|instance| runtime.stop(&instance.id, StopMode::Graceful)),
    )
    .await;
    results.extend(
        futures::future::join_all(
            infrastructure.iter().map(|instance| runtime.stop(&instance.id, StopMode::Graceful)),
        )
        .await,
    );
    results.into_iter().collect::<Result<()>>()?;
    if let Err(e) = mainstay_agent::free_all_ports(&*runtime, &data_dir.canonicalize()?).await {
        note(format!(
            "warning: could not remove the firewall rules for the ports of the nodes: {e}"
        ));
    }
    let count_running = |list: &[&InstanceStatus]| {
        list.iter().filter(|instance| instance.state == InstanceState::Running).count()
    };
    let nodes: Vec<&InstanceStatus> =
        instances.iter().filter(|instance| NodeId::parse(&instance.id.0).is_some()).collect();
    Ok(StoppedCounts {
        nodes: count_running(&nodes),
        engines: count_running(&engines),
        gateways: count_running(&infrastructure),
    })
}
