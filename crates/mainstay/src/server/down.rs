//! `mainstay down`: stops `up`, and with `--engines` also every database and the gateway. The
//! desired state of clusters does not change, so the next `up` starts those that should run.

use super::{data_dir, hand_over, membership, orphans, runtime::open_runtime};
use mainstay_cli::output::note;
use mainstay_drivers::runtime::{InstanceState, InstanceStatus, StopMode};
use mainstay_model::{Error, NodeId, Result};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use std::{path::Path, time::Duration};

const STOP_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) async fn run(data_dir: &Path, engines: bool, hands_over: bool) -> Result<()> {
    let data_dir = data_dir::resolve(data_dir)?;
    let orphans = orphans::find(&data_dir);
    let is_there = data_dir.join("agent").exists();
    if !is_there && orphans.is_empty() {
        return Err(Error::not_found("data directory", &data_dir.to_string_lossy()));
    }
    if hands_over {
        hand_over::run(&data_dir).await;
    }
    match data_dir::holder(&data_dir) {
        Some(pid) if hands_over => stop_or_kill(&data_dir, pid).await?,
        Some(pid) => stop_up(&data_dir, pid).await?,
        None => note(format!("mainstay up is not running on {}", data_dir.display())),
    }
    if !engines {
        note(format!(
            "databases and their endpoints keep running; to stop them: mainstay down --engines --data-dir {}",
            data_dir.display()
        ));
        if data_dir.join("agent/lead/setup.json").exists() {
            note(
                "unless Mainstay is back within 3 s, replicas on other hosts may take over from the primaries on this host",
            );
        }
        return Ok(());
    }
    orphans::stop(orphans).await?;
    if !is_there {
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

/// A Mainstay that hangs must not keep the databases from stopping cleanly. It recovers from a
/// kill.
async fn stop_or_kill(data_dir: &Path, pid: i32) -> Result<()> {
    let Err(e) = stop_up(data_dir, pid).await else { return Ok(()) };
    note(format!("warning: {e}; killing it"));
    if let Some(target) = Pid::from_raw(pid).filter(|_| data_dir::holder(data_dir) == Some(pid)) {
        // It may have ended just now.
        let _ = kill_process(target, Signal::KILL);
    }
    wait_for_end(data_dir, pid).await
}

/// The pid comes from a lock that is held right now, so it is no stranger's.
pub(super) async fn stop_up(data_dir: &Path, pid: i32) -> Result<()> {
    let target = Pid::from_raw(pid).ok_or_else(|| Error::internal("a lock without a pid"))?;
    kill_process(target, Signal::TERM)
        .map_err(|e| Error::forbidden(format!("process {pid} cannot be stopped: {e}")))?;
    wait_for_end(data_dir, pid).await
}

async fn wait_for_end(data_dir: &Path, pid: i32) -> Result<()> {
    let target = Pid::from_raw(pid).ok_or_else(|| Error::internal("a lock without a pid"))?;
    let deadline = tokio::time::Instant::now() + STOP_TIMEOUT;
    while data_dir::holder(data_dir) == Some(pid) && test_kill_process(target).is_ok() {
        if tokio::time::Instant::now() > deadline {
            return Err(Error::timed_out(format!(
                "process {pid} did not stop within {} s",
                STOP_TIMEOUT.as_secs()
            )));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    note(format!("mainstay up (process {pid}) stopped"));
    Ok(())
}

/// What ran and does no more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoppedCounts {
    /// The nodes' own servers.
    pub nodes: usize,
    /// With the nodes' helpers, such as those that receive WAL.
    pub engines: usize,
    pub gateways: usize,
}

/// Engines first, all at once; the gateway last, so that clients see their database end and not
/// only their connection.
pub(crate) async fn stop_engines(data_dir: &Path) -> Result<StoppedCounts> {
    let _lock = data_dir::Lock::take(data_dir)?;
    let runtime = open_runtime(data_dir)?;
    let all = runtime.list().await?;
    let is_no_engine = |i: &&InstanceStatus| {
        mainstay_agent::is_gateway(&i.id)
            || i.id.0 == "etcd"
            || i.id.0.starts_with(mainstay_agent::POOLER)
    };
    let (gateways, engines): (Vec<_>, Vec<_>) = all.iter().partition(is_no_engine);
    // One that cannot be stopped does not keep the others running. etcd passes its leadership on
    // when it is asked to stop.
    let mut ends =
        futures::future::join_all(engines.iter().map(|i| runtime.stop(&i.id, StopMode::Graceful)))
            .await;
    ends.extend(
        futures::future::join_all(gateways.iter().map(|i| runtime.stop(&i.id, StopMode::Graceful)))
            .await,
    );
    ends.into_iter().collect::<Result<()>>()?;
    if let Err(e) = mainstay_agent::free_all_ports(&*runtime, &data_dir.canonicalize()?).await {
        note(format!(
            "warning: could not remove the firewall rules for the ports of the nodes: {e}"
        ));
    }
    let running = |list: &[&InstanceStatus]| {
        list.iter().filter(|i| i.state == InstanceState::Running).count()
    };
    let nodes: Vec<&InstanceStatus> =
        all.iter().filter(|i| NodeId::parse(&i.id.0).is_some()).collect();
    Ok(StoppedCounts {
        nodes: running(&nodes),
        engines: running(&engines),
        gateways: running(&gateways),
    })
}
