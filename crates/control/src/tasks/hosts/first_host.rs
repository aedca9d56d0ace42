//! Prepares for the loss of the first host: other hosts can report it, and an alert names the
//! backups that depend on it.

use crate::{
    App,
    app::agents::HostEntry,
    plan::storages::location::location_of,
    requests::monitoring::notifiers,
    services::{clusters::topology::cached_clusters, hosts, monitoring::alerts},
};
use mainstay_model::{
    ActionKind, ClusterId, Message, ProjectId, Result, StorageId,
    alert::{AlertCondition, AlertKind},
    cluster::Cluster,
    notification::NotificationKind,
};
use mainstay_rpc::{
    OLDEST_PROTOCOL,
    verbs::{FirstHostWatch, SetFirstHostWatch, WatchChannel},
};
use mainstay_store as store;
use sqlx::AnyConnection;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The number of hosts that get the logins of the notification channels.
const WATCHERS: usize = 2;
const MAX_CLUSTERS_NAMED: usize = 20;

/// Chooses up to `WATCHERS` hosts that report the loss of the first host, and sends them the
/// notification channels. All other hosts are told to stop watching. Without a channel, no host
/// watches. `own_watch` is what this host's agent was last sent.
pub(crate) async fn appoint_watchers(
    app: &App,
    own_watch: &mut Option<Option<FirstHostWatch>>,
) -> Result<()> {
    let mut candidates = app.agent.joined_hosts();
    candidates.retain(|entry| {
        entry.last_seen.health_error.is_none()
            && entry.last_seen.protocol() >= Some(OLDEST_PROTOCOL)
    });
    if candidates.is_empty() {
        return Ok(());
    }
    let first = hosts::first(app).await?.name;
    let mut channels = vec![];
    for row in notifiers::subscribed_to(app, NotificationKind::AlertRaised).await? {
        let spec = notifiers::decrypt_spec(app, &row.id).await?;
        let wants_resolved = row.events.includes_kind(NotificationKind::AlertCleared);
        channels.push(WatchChannel { project: row.project, spec, wants_resolved });
    }
    let watcher_count = if channels.is_empty() { 0 } else { candidates.len().min(WATCHERS) };
    let watchers = &candidates[..watcher_count];
    let watch = |(rank, entry): (usize, &HostEntry)| {
        // The first watcher has priority in sending the alert. So `rank > 0` tells the other one
        // that its partner has priority.
        let partner = watchers
            .iter()
            .find(|other| other.host.id != entry.host.id)
            .map(|other| (other.host.id.clone(), rank > 0));
        (rank < watchers.len()).then(|| FirstHostWatch {
            first: first.clone(),
            own: entry.host.name.clone(),
            partner,
            channels: channels.clone(),
        })
    };
    let sends = candidates
        .iter()
        .enumerate()
        .map(|(rank, entry)| send_watch(app, entry, watch((rank, entry))));
    let sent = futures::future::join_all(sends).await;
    // A leader that loses its database goes on as a standby, and may be the only host that is left.
    let partner = watchers.first().filter(|_| app.options.standby_secret.is_some());
    let watch = partner.map(|partner| FirstHostWatch {
        first: first.clone(),
        own: first.clone(),
        partner: Some((partner.host.id.clone(), true)),
        channels: channels.clone(),
    });
    if own_watch.as_ref() != Some(&watch) {
        app.agent.call(&SetFirstHostWatch { watch: watch.clone() }).await?;
        *own_watch = Some(watch);
    }
    sent.into_iter().collect()
}

async fn send_watch(app: &App, entry: &HostEntry, watch: Option<FirstHostWatch>) -> Result<()> {
    if entry.last_seen.watch.as_ref() != Some(&watch) {
        app.agent
            .on(Some(&entry.host.id))
            .call(&SetFirstHostWatch { watch: watch.clone() })
            .await?;
        app.agent.update_observation(&entry.host.id, |seen| seen.watch = Some(watch));
    }
    Ok(())
}

/// Caches the storages with good backups of each cluster, together with the cluster's number in
/// `app.last_changes` at which they were read.
#[derive(Default)]
pub(crate) struct UsedStorages(HashMap<ClusterId, (Option<i64>, Vec<StorageId>)>);

impl UsedStorages {
    async fn get(
        &mut self,
        app: &App,
        conn: &mut AnyConnection,
        cluster: &ClusterId,
    ) -> Result<&[StorageId]> {
        let change = app.last_changes.get(cluster);
        let (read_at, storages) = self.0.entry(cluster.clone()).or_default();
        if *read_at != change {
            *storages = store::backups::storages_with_good(conn, cluster).await?;
            *read_at = change;
        }
        Ok(storages)
    }
}

/// Raises an alert for backups that are only on the first host. With one host there is no alert:
/// each cluster's page says it.
pub(crate) async fn check_backups(app: &App, used: &mut UsedStorages) -> Result<()> {
    let cache = cached_clusters(app).await?;
    let mut exposed = BTreeMap::<&ProjectId, Vec<&Cluster>>::new();
    used.0.retain(|id, _| cache.get(id).is_some());
    if !app.agent.is_single_host() {
        let has_standby = app.options.standby_secret.is_some()
            && app.agent.joined_hosts().iter().any(|entry| entry.host.standby);
        let mut conn = app.store.read().await?;
        let directories = store::storages::all(&mut conn)
            .await?
            .into_iter()
            .filter(|row| location_of(row).is_ok_and(|p| p.directory().is_some()));
        let directories: BTreeSet<StorageId> = directories.map(|row| row.id).collect();
        let are_on_first_host = |storages: &[StorageId]| {
            !storages.is_empty() && storages.iter().all(|storage| directories.contains(storage))
        };
        // A standby could not continue the schedules that write only to these directories.
        let mut schedules =
            if has_standby { store::schedules::of_all(&mut conn).await? } else { vec![] };
        schedules.retain(|schedule| schedule.enabled && are_on_first_host(&schedule.storages));
        let scheduled_here: BTreeSet<&ClusterId> =
            schedules.iter().filter_map(|schedule| schedule.owner.cluster()).collect();
        for cluster in cache
            .not_deleting()
            .map(|topology| &topology.cluster)
            .filter(|cluster| !cluster.setup.attached)
        {
            if are_on_first_host(used.get(app, &mut conn, &cluster.id).await?)
                || cluster.pitr.as_ref().is_some_and(|log| are_on_first_host(&log.storages))
                || scheduled_here.contains(&cluster.id)
            {
                exposed.entry(&cluster.project).or_default().push(cluster);
            }
        }
    }
    let first = if exposed.is_empty() { String::new() } else { hosts::first(app).await?.name };
    let conditions: Vec<_> =
        exposed.iter().map(|(project, clusters)| condition(project, &first, clusters)).collect();
    alerts::settle(app, &[AlertKind::BackupsOnFirstHost], &conditions).await
}

fn condition(project: &ProjectId, first: &str, clusters: &[&Cluster]) -> AlertCondition {
    let names: BTreeSet<&str> = clusters.iter().map(|cluster| cluster.name.as_str()).collect();
    let more = names
        .len()
        .checked_sub(MAX_CLUSTERS_NAMED)
        .filter(|more| *more > 0)
        .map(|more| format!(" and {more} more"))
        .unwrap_or_default();
    let add = ActionKind::AddStorage.action();
    let pitr = ActionKind::ChangePitr.action();
    let message = format!(
        "backups or WAL archives of {}{more} are stored only in directories of the first host, \
         {first}. If it is lost, they are lost with it, and a standby cannot continue them. Add a \
         storage elsewhere with {add}, and use it in `mainstay schedule set` and {pitr}",
        names.into_iter().take(MAX_CLUSTERS_NAMED).collect::<Vec<_>>().join(", ")
    );
    let message = Message::new(message, [add, pitr]);
    let host_condition = AlertCondition::for_object(
        project,
        AlertKind::BackupsOnFirstHost,
        ("host", project.as_str(), first),
        message,
    );
    AlertCondition {
        clusters: clusters.iter().map(|cluster| cluster.id.clone()).collect(),
        ..host_condition
    }
}
