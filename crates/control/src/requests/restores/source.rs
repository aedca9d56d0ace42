//! Chooses what to restore: the backup, the copy to read, and the WAL to replay.

use crate::{
    App,
    plan::{backups::damage, restores::restore::whole_second_warning},
    requests::{self, backups::pitr},
    services::{self, backups::wal_catalogue, storages},
};
use mainstay_drivers::storage::REFLINK_KIND;
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, OptionalExtension, ProjectId, RestoreId, Result,
    StorageId, Time,
    backup::{Backup, StoredCopy},
    change::StoredChange,
    restore::is_latest,
    time_input,
    wal::PitrConfig,
};
use mainstay_rpc::verbs::GetBackupMetadata;
use mainstay_store as store;
use std::time::Duration;

/// How long a storage may take to say that it has a copy, before another one is preferred.
const COPY_TIMEOUT: Duration = Duration::from_secs(15);

/// The options of `restore plan` and `restore run`: either `to` or `new`, and a backup, a point in
/// time, or both.
#[derive(Debug, Clone, Default)]
pub struct RestoreRequest {
    /// Default with `until` and `from_cluster`: the latest backup before that time.
    pub backup: Option<String>,
    /// The point in time to restore to.
    pub until: Option<String>,
    pub from_cluster: Option<String>,
    pub to: Option<String>,
    pub new: Option<String>,
    /// The storage to read from. Default: the first one that can read its copy.
    pub storage: Option<String>,
    /// The name of the cluster `to`, as the user typed it.
    pub confirm: Option<String>,
    /// Whether the data is used although counts differ from those of the backup.
    pub accept_differences: bool,
    /// Whether the cluster `to` gets the version of the backup, if that is a newer one. Its data is
    /// then not kept.
    pub follow_version: bool,
    /// Whether the cluster `new` is a copy for tests, which may share blocks with the cluster that
    /// was backed up.
    pub is_copy: bool,
    /// If set, the cluster `new` is a copy that is deleted after so many seconds.
    pub lifetime_seconds: Option<i64>,
    /// Whether a new cluster may get another build than the one that made the backup.
    pub use_installed: bool,
    /// Of a new cluster. Default: as many as the backup has. 0 is a cluster without shards.
    pub shards: Option<u32>,
    /// Whether the files of the cluster `to` are overwritten, instead of restoring next to them.
    pub delta: bool,
    pub skip_safety_backup: bool,
    /// The delta restore that this one undoes.
    pub undoes: Option<RestoreId>,
}

/// What is restored: a backup, and for a point in time the WAL to replay after it.
pub(super) struct Source {
    pub backup: Backup,
    pub replay: Option<Replay>,
}

impl Source {
    /// A sentence about tables that will be empty, as backups do not contain their rows.
    pub fn emptied(&self) -> Option<String> {
        damage::describe_restore_losses(self.backup.metadata.as_ref()?)
    }
}

pub(super) struct Replay {
    pub until: Time,
    pub bytes: u64,
    /// The snapshots of the WAL archive that are needed.
    pub parts: Vec<String>,
    /// The times to which the cluster can be restored.
    pub view: pitr::View,
}

/// Finds the backup that the request means and, for a point in time, the WAL to replay. A backup
/// that is not restorable is accepted only if it may be intact, and the user accepts differences or
/// names a storage.
pub(super) async fn find(
    app: &App,
    project: &ProjectId,
    request: &RestoreRequest,
) -> Result<Source> {
    // With a point in time, `latest` names no backup: the time decides below.
    let named = match &request.backup {
        Some(id) if !is_latest(id) => Some(requests::backups::resolve(app, project, id).await?),
        Some(_) if request.until.is_none() => Some(latest_backup(app, project, request).await?),
        _ => None,
    };
    let is_usable = |b: &Backup| {
        b.is_restorable()
            || request.accept_differences && b.may_be_intact()
            || request.storage.is_some() && b.may_have_intact_copy()
    };
    if let Some(backup) = named.as_ref().filter(|b| !is_usable(b)) {
        let error = services::backups::not_restorable_error(backup);
        return Err(if backup.may_have_intact_copy() {
            let option = ActionKind::OptionReadFromStorage.target(&backup.id);
            let hint = format!("to try another copy, name its storage with {}", option.command);
            error.with_hint(hint).with_action(option)
        } else {
            error
        });
    }
    if let Some(backup) = &named {
        services::hosts::engines::require_managed_engine(app, backup).await?;
    }
    let Some(until) = &request.until else {
        let backup = named.ok_or_else(|| {
            Error::invalid("backup", "choose a backup, or a point in time of a cluster")
        })?;
        return Ok(Source { backup, replay: None });
    };
    let until = Time::from(
        time_input::parse(until, app.now(), None).map_err(|e| e.with_field("until"))?.timestamp(),
    );
    let (cluster, config) = resolve_source_cluster(app, project, request, named.as_ref()).await?;
    let chosen = wal_catalogue::choose_for_restore(app, &cluster, named.as_ref(), until).await?;
    let bytes = chosen.parts.iter().map(|p| p.bytes).sum();
    let parts = chosen.parts.iter().map(|p| p.snapshot.clone()).collect();
    let view = pitr::view_by_id(app, &cluster, config).await?;
    Ok(Source { backup: chosen.base, replay: Some(Replay { until, bytes, parts, view }) })
}

/// A warning if a valid request does not get the data that its point in time suggests: it is just
/// after a change in another shard, or the engine cannot stop exactly there.
pub async fn time_warning(app: &App, engine: &str, request: &RestoreRequest) -> Option<String> {
    let until = time_input::parse(request.until.as_deref()?, app.now(), None).ok()?.timestamp();
    let next = services::backups::changes::just_after(app, until.into()).await.unwrap_or_default();
    if let Some(change) = next.iter().find(|stored| stored.change.shard().is_some()) {
        return other_shard_warning(app, change).await;
    }
    let facts = services::hosts::engines::properties(app, engine).await.ok()??;
    let warning = whole_second_warning(until.into()).filter(|_| facts.logs_whole_seconds)?;
    // A restore stops exactly before a known change.
    next.is_empty().then_some(warning)
}

/// A client's `FLUSHALL` is one change in each shard, and only the first is before all of them.
async fn other_shard_warning(app: &App, stored: &StoredChange) -> Option<String> {
    const SECONDS: i64 = 60;
    const LIMIT: usize = 100;
    let change = &stored.change;
    let period = change.at.plus_seconds(-SECONDS)..=change.moment_before();
    let mut conn = app.store.read().await.ok()?;
    let earlier =
        store::data_changes::notable(&mut conn, &stored.cluster, period, LIMIT).await.ok()?;
    let first = earlier.iter().rfind(|other| other.change.shard() != change.shard())?;
    Some(format!(
        "change {} {} shortly before, and those keys will be missing; to get them too, restore to \
         before that change",
        first.id,
        first.change.describe(None)
    ))
}

async fn latest_backup(app: &App, project: &ProjectId, request: &RestoreRequest) -> Result<Backup> {
    let (cluster, _) = resolve_source_cluster(app, project, request, None).await?;
    let storage = storage_id(app, project, request.storage.as_deref()).await?;
    requests::backups::latest(app, &cluster, storage.as_ref()).await
}

async fn storage_id(
    app: &App,
    project: &ProjectId,
    name: Option<&str>,
) -> Result<Option<StorageId>> {
    let Some(name) = name else { return Ok(None) };
    Ok(Some(storages::resolve(app, project, name).await.map_err(|e| e.with_field("storage"))?.id))
}

/// Returns the cluster whose data is restored, and the configuration of its WAL archive. It is the
/// cluster of the backup `named`, else the one named by `from_cluster` or `to`.
async fn resolve_source_cluster(
    app: &App,
    project: &ProjectId,
    request: &RestoreRequest,
    named: Option<&Backup>,
) -> Result<(ClusterId, Option<PitrConfig>)> {
    if let Some(backup) = named {
        let name = &backup.cluster_name;
        if request
            .from_cluster
            .as_deref()
            .is_some_and(|c| c != name.as_str() && c != backup.cluster.as_str())
        {
            return Err(Error::invalid(
                "from_cluster",
                format!("backup {} belongs to cluster {name}", backup.id),
            ));
        }
        // A backup that was recovered from a storage may belong to a cluster that this installation
        // does not have.
        let cluster = app.cluster(&backup.cluster).await.optional()?;
        return Ok((backup.cluster.clone(), cluster.and_then(|c| c.pitr)));
    }
    let name = request.from_cluster.as_deref().or(request.to.as_deref());
    let missing =
        || Error::invalid("from_cluster", "name the source cluster, or choose a backup by its ID");
    let cluster = requests::clusters::resolve(app, project, name.ok_or_else(missing)?)
        .await
        .map_err(|e| e.with_field("from_cluster"))?;
    Ok((cluster.id, cluster.pitr))
}

/// The copy to restore from: the first that its storage can still read. Snapshots on this host come
/// first, as they need no copying.
pub(super) async fn choose_copy(
    app: &App,
    project: &ProjectId,
    backup: &Backup,
    storage: Option<&str>,
) -> Result<StoredCopy> {
    let wanted = storage_id(app, project, storage).await?;
    let is_candidate =
        |c: &&StoredCopy| c.is_good() && wanted.as_ref().is_none_or(|s| &c.storage == s);
    let mut copies: Vec<&StoredCopy> = backup.copies.iter().filter(is_candidate).collect();
    copies.sort_by_key(|c| c.kind != REFLINK_KIND);
    let mut slow = None;
    let mut unreadable = Vec::new();
    for copy in copies {
        match probe_copy(app, backup, copy).await {
            Ok(CopyProbe::Readable) => return Ok(copy.clone()),
            Ok(CopyProbe::TimedOut) => slow = slow.or_else(|| Some(copy.clone())),
            Err(e) => unreadable.push(format!("storage {}: {}", copy.storage_name, e.message)),
        }
    }
    // A storage that did not answer in time may still be the only one with a copy.
    if let Some(copy) = slow {
        return Ok(copy);
    }
    // No copy can be used. The rest finds the most helpful error.
    let damaged =
        backup.copies.iter().find(|c| wanted.as_ref() == Some(&c.storage) && c.is_damaged());
    if let Some(copy) = damaged {
        let why = copy.error.as_deref().unwrap_or("it failed a check");
        let sentence = format!(
            "the copy of backup {} in storage {} is damaged: {why}",
            backup.id, copy.storage_name
        );
        return Err(Error::invalid("storage", sentence)
            .with_hint("choose another storage")
            .with_code(ErrorCode::BackupDamaged));
    }
    Err(match storage {
        _ if !unreadable.is_empty() => {
            let why =
                format!("no copy of backup {} can be read: {}", backup.id, unreadable.join("; "));
            let check = ActionKind::CheckStorage.action().short();
            let hint = format!("run {check} for details, or choose another backup");
            Error::unavailable(ErrorCode::NoReadableCopy, why).with_hint(hint).with_action(check)
        }
        Some(name) => {
            let has_expired =
                |c: &StoredCopy| wanted.as_ref() == Some(&c.storage) && c.is_discarded();
            let why = if backup.copies.iter().any(has_expired) { ": it had expired" } else { "" };
            Error::invalid(
                "storage",
                format!("backup {} has no good copy in storage {name}{why}", backup.id),
            )
        }
        None => services::backups::not_restorable_error(backup),
    })
}

enum CopyProbe {
    Readable,
    TimedOut,
}

/// Asks the storage for the copy. Fails if the storage cannot read it.
async fn probe_copy(app: &App, backup: &Backup, copy: &StoredCopy) -> Result<CopyProbe> {
    let (repository, snapshot) =
        services::backups::good_copy(app, backup, Some(&copy.storage)).await?;
    let verb = GetBackupMetadata { repository, snapshot };
    match tokio::time::timeout(COPY_TIMEOUT, app.agent.call(&verb)).await {
        Ok(found) => found.map(|_| CopyProbe::Readable),
        Err(_) => Ok(CopyProbe::TimedOut),
    }
}
