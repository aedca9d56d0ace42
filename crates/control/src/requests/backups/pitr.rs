//! Point-in-time recovery: settings, state and recovery window of a cluster.
//!
//! The WAL archive is stored in parts, each of which covers a period. [`delete_expired_wal`]
//! deletes those that no restore needs any more.

use crate::{
    App,
    ops::backups::set_pitr,
    plan::backups::{
        pitr::{self, Span},
        replay,
    },
    requests::{
        backups::retention,
        call::{Call, Plan, Preview, Reply},
        clusters::lookup::cluster_etag,
    },
    services::{
        backups::{
            cluster_storages, copies,
            wal_catalogue::{self, WalCatalogue},
        },
        clusters,
        storages::{self, repositories, undeletable},
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    ClusterId, Error, ErrorCode, Result, StorageId, Time,
    cluster::Cluster,
    text::pluralize,
    wal::{PitrConfig, WalChainBreak, WalPart},
};
use mainstay_rpc::verbs::{DeleteOutcome, DeleteSnapshots};
use mainstay_store as store;
use std::collections::BTreeMap;

/// The default length of the recovery window.
pub const DEFAULT_KEEP_DAYS: i64 = 7;

/// The state of point-in-time recovery of a cluster.
#[derive(Debug, Clone, Default)]
pub struct View {
    /// `None` if point-in-time recovery is off.
    pub config: Option<PitrConfig>,
    /// The periods that can be restored, oldest first.
    pub spans: Vec<Span>,
    /// The latest moment that a replay has reached.
    pub replayed_to: Option<Time>,
    pub storages: Vec<StorageArchiveView>,
    /// Why the latest moments cannot be restored yet, and when that changes.
    pub pending_reason: Option<String>,
    /// Why WAL archiving does not work right now.
    pub error: Option<String>,
    /// The interruptions of the WAL archive.
    pub breaks: Vec<WalChainBreak>,
}

/// The state of the WAL archive in one storage.
#[derive(Debug, Clone)]
pub struct StorageArchiveView {
    pub storage_name: String,
    /// The end of the WAL in this storage.
    pub to: Option<Time>,
    pub error: Option<String>,
}

impl View {
    /// The first and the last time that can be restored. There may be [`View::gaps`] in between.
    pub fn window(&self) -> Option<Span> {
        Some(Span { from: self.spans.first()?.from, to: self.spans.last()?.to })
    }
    pub fn gaps(&self) -> Vec<Span> {
        pitr::gaps(&self.spans)
    }
}

pub async fn view(app: &App, cluster: &Cluster) -> Result<View> {
    let view = view_by_id(app, &cluster.id, cluster.pitr.clone()).await?;
    // Nothing is archived while the cluster is stopped or deleted.
    let pending_reason = view.pending_reason.filter(|_| clusters::require_running(cluster).is_ok());
    Ok(View { pending_reason, ..view })
}

/// Like [`view`], for a cluster that may exist only in backups.
pub(crate) async fn view_by_id(
    app: &App,
    cluster: &ClusterId,
    config: Option<PitrConfig>,
) -> Result<View> {
    let mut conn = app.store.read().await?;
    let catalogue = WalCatalogue::load(&mut conn, cluster).await?;
    let archive = catalogue.archive.unwrap_or_default();
    let mut storages = Vec::new();
    for storage in config.iter().flat_map(|k| &k.storages) {
        let row = store::storages::get(&mut conn, storage).await?;
        let to = catalogue.parts.iter().filter(|p| &p.storage == storage).map(|p| p.until).max();
        let error = archive
            .storages
            .get(storage)
            .and_then(|p| p.last_error.as_ref())
            .map(|t| t.sentence.clone());
        storages.push(StorageArchiveView { storage_name: row.name.to_string(), to, error });
    }
    let pending_reason = config.as_ref().and_then(|_| {
        pitr::describe_pending_window(&catalogue.bases, &catalogue.parts, archive.chain.as_ref())
    });
    let error = archive.last_error.filter(|_| config.is_some()).map(|t| t.sentence);
    let mut breaks = archive.breaks;
    breaks.extend(replay::gaps(&catalogue.bases, &catalogue.parts).iter().map(|failure| {
        let sentence = format!("the WAL after this time cannot be replayed: {}", failure.reason);
        WalChainBreak { at: failure.last_good, sentence }
    }));
    breaks.sort_by_key(|interruption| interruption.at);
    Ok(View {
        spans: pitr::recovery_windows(&catalogue.bases, &catalogue.parts),
        replayed_to: replay::replayed_to(&catalogue.bases),
        config,
        storages,
        pending_reason,
        error,
        breaks,
    })
}

pub async fn show_point_in_time(call: Call, id: String) -> Result<Reply> {
    let cluster = call.cluster(&id).await?;
    Reply::tagged(cluster_etag(&cluster), point_in_time(view(&call.app, &cluster).await?))
}

pub fn gap(span: Span) -> dto::Gap {
    dto::Gap { from: span.from, to: span.to }
}

pub fn point_in_time(view: View) -> dto::PointInTime {
    let window = view.window();
    let gaps = view.gaps();
    let place = |p: StorageArchiveView| dto::LogStorage {
        storage: p.storage_name,
        to: p.to,
        trouble: p.error,
    };
    dto::PointInTime {
        on: view.config.is_some(),
        keep_days: view.config.map(|k| k.keep_days),
        from: window.map(|w| w.from),
        to: window.map(|w| w.to),
        gaps: gaps.into_iter().map(gap).collect(),
        replayed_to: view.replayed_to,
        storages: view.storages.into_iter().map(place).collect(),
        waiting: view.pending_reason,
        trouble: view.error,
        breaks: view
            .breaks
            .into_iter()
            .map(|b| dto::LogBreak { at: b.at, sentence: b.sentence })
            .collect(),
    }
}

/// Returns the settings that the request leads to; `None` turns point-in-time recovery off.
pub async fn resolve_config(
    app: &App,
    cluster: &Cluster,
    request: &dto::SetPointInTime,
) -> Result<Option<PitrConfig>> {
    clusters::require_running(cluster)?;
    if cluster.pitr.is_none() {
        wal_catalogue::require_pitr(app, &cluster.engine).await?;
    }
    if !request.on {
        if request.keep_days.is_some() || !request.storages.is_empty() {
            return Err(Error::invalid(
                "on",
                "storages and days can only be set when point-in-time recovery is turned on",
            ));
        }
        return Ok(None);
    }
    if cluster.is_multi_primary() {
        let why = "point-in-time recovery is not available in the mode multi-primary; schedule frequent backups instead";
        return Err(Error::conflict(ErrorCode::NoPointInTime, why));
    }
    let before = cluster.pitr.as_ref();
    let keep_days = request.keep_days.or(before.map(|k| k.keep_days)).unwrap_or(DEFAULT_KEEP_DAYS);
    if !(1..=3650).contains(&keep_days) {
        return Err(Error::invalid("keep_days", "the recovery window must be 1 to 3650 days"));
    }
    let mut chosen: Vec<StorageId> = Vec::new();
    if let Some(before) = before
        && request.storages.is_empty()
    {
        chosen.clone_from(&before.storages);
    } else {
        for name in &copies::named_or_default_storages(app, cluster, &request.storages).await? {
            let row = storages::resolve(app, &cluster.project, name)
                .await
                .map_err(|e| e.with_field("storage"))?;
            storages::require_writable(&row)?;
            if chosen.contains(&row.id) {
                return Err(Error::invalid(
                    "storage",
                    format!("storage {} is listed twice", row.name),
                ));
            }
            chosen.push(row.id);
        }
    }
    Ok(Some(PitrConfig { storages: chosen, keep_days }))
}

/// Plans to turn point-in-time recovery on or off, or to change its settings. If the request names
/// no storages, the cluster's off-site storages are `optional`: the operation goes on even if the
/// base backup fails in them.
pub async fn set_point_in_time(
    call: Call,
    id: String,
    request: dto::SetPointInTime,
) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let config = resolve_config(&call.app, &cluster, &request).await?;
    let optional = if request.storages.is_empty() {
        cluster_storages::load_offsite_ids(&mut *call.app.store.read().await?, &cluster).await?
    } else {
        vec![]
    };
    let hidden_steps: &[&'static str] = match (request.on, cluster.pitr.is_some()) {
        (true, false) => &["last_wal"],
        (true, true) => &["last_wal", "base"],
        (false, _) => &["base"],
    };
    let change = describe_change(cluster.pitr.as_ref(), config.as_ref());
    let preview = Preview::in_cluster::<set_pitr::SetPitr>(&cluster, &change).hiding(hidden_steps);
    let state = set_pitr::State {
        cluster: cluster.id.clone(),
        keeping: config,
        before: cluster.pitr.clone(),
        began: false,
        base: None,
        optional,
    };
    Ok(Plan::submit::<set_pitr::SetPitr>(call, cluster, state, preview))
}

/// Says what changes, and what that means for the recovery window. `None` means that PITR is off.
fn describe_change(before: Option<&PitrConfig>, after: Option<&PitrConfig>) -> String {
    let Some(after) = after else {
        return "point-in-time recovery (PITR) will be disabled; from then on, only backups can be restored".into();
    };
    let Some(before) = before else {
        return "point-in-time recovery (PITR) will be enabled; the recovery window will start with the next backup".into();
    };
    let added = after.storages.iter().filter(|id| !before.storages.contains(id)).count();
    let removed = before.storages.iter().filter(|id| !after.storages.contains(id)).count();
    let mut parts: Vec<String> = vec!["point-in-time recovery (PITR) will stay enabled".into()];
    if after.keep_days != before.keep_days {
        let days = pluralize(after.keep_days, "day");
        parts.push(format!("it will keep {days} instead of {}", before.keep_days));
    }
    if added > 0 {
        parts.push(format!("the WAL will be archived to {}", pluralize(added, "new storage")));
    }
    if removed > 0 {
        parts.push(format!("archiving to {} will stop", pluralize(removed, "storage")));
    }
    if parts.len() == 1 {
        parts.push("no setting will change".into());
    }
    let window = if removed > 0 || after.keep_days < before.keep_days {
        "the recovery window may get shorter"
    } else {
        "the recovery window will be kept"
    };
    format!("{}; {window}", parts.join("; "))
}

/// Deletes the parts that end before the oldest backup that is kept, as no restore needs them.
/// Returns how many parts were removed from the list.
pub async fn delete_expired_wal(app: &App, cluster: &Cluster) -> Result<usize> {
    let (catalogue, parts) = {
        let mut conn = app.store.read().await?;
        if wal_catalogue::is_in_use(&mut conn, &cluster.id).await? {
            return Ok(0);
        }
        let parts = store::wal::parts(&mut conn, &cluster.id).await?;
        (retention::Catalogue::load(&mut conn, &cluster.id, app.now()).await?, parts)
    };
    let Some(from) = catalogue.wal_needed_from(app.now()) else { return Ok(0) };
    let mut expired: BTreeMap<StorageId, Vec<WalPart>> = BTreeMap::new();
    for part in parts.into_iter().filter(|p| p.until < from && !p.is_locked(app.now())) {
        expired.entry(part.storage.clone()).or_default().push(part);
    }
    let mut count = 0;
    for (storage, parts) in expired {
        let snapshots = parts.iter().map(|p| p.snapshot.clone()).collect();
        let deleted = match repositories::find_repository(app, cluster, &storage).await? {
            Some(repository) => {
                app.agent.call(&DeleteSnapshots { repository, snapshots, prune: true }).await?
            }
            None => DeleteOutcome::default(),
        };
        let mut tx = app.store.begin_write().await?;
        for part in &parts {
            if let Some(why) = &deleted.refusal {
                store::undeletable_objects::put(
                    &mut tx,
                    &undeletable::wal_part_record(part, cluster.name.as_str(), why, app.now()),
                )
                .await?;
            }
            store::wal::remove_part(&mut tx, &part.id).await?;
        }
        let end = parts.iter().map(|part| part.until).max().unwrap_or_default();
        store::data_changes::delete_before(&mut tx, &cluster.id, end).await?;
        store::commit(tx).await?;
        count += parts.len();
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::{PitrConfig, describe_change};

    #[test]
    fn a_change_says_whether_the_window_is_kept() {
        let week = PitrConfig { storages: vec![], keep_days: 7 };
        for (keep_days, end) in [
            (7, "no setting will change; the recovery window will be kept"),
            (14, "14 days instead of 7; the recovery window will be kept"),
            (1, "1 day instead of 7; the recovery window may get shorter"),
        ] {
            let after = PitrConfig { storages: vec![], keep_days };
            let summary = describe_change(Some(&week), Some(&after));
            assert!(summary.ends_with(end), "{summary}");
        }
    }
}
