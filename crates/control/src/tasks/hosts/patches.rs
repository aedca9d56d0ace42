//! Patches Mainstay's own PostgreSQL and etcd in a weekly window.
//!
//! The system cluster only needs a window, and is then patched like any other cluster. The members
//! of etcd whose files a package has replaced restart one by one, in that window or the default one.

use crate::{
    App,
    plan::clusters::windows,
    requests::clusters::protection,
    services::{clusters::topology::cached_clusters, hosts, nodes::leaders},
};
use mainstay_model::{HostId, Result, Time, cluster::Cluster, maintenance::MaintenanceWindow};
use mainstay_rpc::verbs::{EtcdHealth, RestartEtcd};
use mainstay_store as store;

/// The primaries renew their leases between the restarts of two members.
const PAUSE_SECONDS: i64 = 15;

#[derive(Default)]
pub(crate) struct State {
    next_restart_at: Option<Time>,
}

pub(crate) async fn all(app: &App, state: &mut State) -> Result<()> {
    if app.agent.is_single_host() {
        return Ok(());
    }
    let cache = cached_clusters(app).await?;
    let clusters = || cache.not_deleting().map(|topology| &topology.cluster);
    let system = clusters().find(|cluster| cluster.is_system() && cluster.phase.is_none());
    let Some(window) = find_window(app, system).await? else { return Ok(()) };
    let now = app.now();
    let span = windows::first_after(&window.window, now)?;
    let is_open = span.is_some_and(|span| span.begins <= now && !span.is_too_late(now));
    let is_maintained =
        |cluster: &Cluster| cluster.setup.maintenance_log.iter().any(|log| log.run.is_some());
    if !is_open || clusters().any(is_maintained) || Some(now) < state.next_restart_at {
        return Ok(());
    }
    let stored = leaders::load_state(app).await?;
    let member =
        next_member(&stored.coordination.etcd, |host| app.failover.etcd.lock().get(host).cloned());
    let Some(member) = member.filter(|_| !stored.is_rebuilding) else { return Ok(()) };
    state.next_restart_at = Some(now.plus_seconds(PAUSE_SECONDS));
    let all_hosts = hosts::all(app).await?;
    let Some(host) = all_hosts.iter().find(|host| host.id == *member) else { return Ok(()) };
    tracing::info!("etcd restarts on host {}, as its package was updated", host.name);
    app.agent.on(host.id_unless_first().as_ref()).call(&RestartEtcd {}).await.map(drop)
}

/// Returns the window of the system cluster, or the default one, which that cluster then gets.
async fn find_window(app: &App, system: Option<&Cluster>) -> Result<Option<MaintenanceWindow>> {
    if let Some(window) = system.and_then(|cluster| cluster.setup.maintenance_window.as_deref()) {
        return Ok(Some(window.clone()));
    }
    let window = protection::window(app, store::CLUSTER_ENGINE, &Default::default()).await?;
    if let Some((cluster, window)) = system.zip(window.clone()) {
        let mut tx = app.store.begin_write().await?;
        let mut row = store::clusters::get(&mut tx, &cluster.id).await?;
        row.setup.maintenance_window.get_or_insert(Box::new(window));
        store::clusters::update(&mut tx, &row).await?;
        store::commit(tx).await?;
    }
    Ok(window)
}

/// Chooses a member that runs replaced files, if every member sees all others answer.
fn next_member(
    members: &[HostId],
    report: impl Fn(&HostId) -> Option<EtcdHealth>,
) -> Option<&HostId> {
    let reports: Vec<EtcdHealth> = members.iter().map(report).collect::<Option<_>>()?;
    let is_healthy = |report: &EtcdHealth| {
        report.members.values().filter(|answers| **answers).count() == members.len()
    };
    let outdated = members.iter().zip(&reports).find(|(_, report)| report.is_outdated);
    outdated.filter(|_| reports.iter().all(is_healthy)).map(|(member, _)| member)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_restarts_only_while_all_answer() {
        let members = [HostId::new(), HostId::new(), HostId::new()];
        // Each report says how many members answer, and whether the host's own is outdated.
        for (reports, expected) in [
            ([Some((3, false)), Some((3, true)), Some((3, true))], Some(1)),
            ([Some((3, false)), Some((3, false)), Some((3, false))], None),
            ([Some((3, true)), Some((2, false)), Some((3, true))], None),
            ([Some((3, true)), None, Some((3, true))], None),
        ] {
            let report = |host: &HostId| {
                let (answering, is_outdated) = reports[members.iter().position(|m| m == host)?]?;
                let members = (0..3).map(|n| (n.to_string(), n < answering)).collect();
                Some(EtcdHealth { members, is_outdated, ..EtcdHealth::default() })
            };
            assert_eq!(next_member(&members, report), expected.map(|index| &members[index]));
        }
    }
}
