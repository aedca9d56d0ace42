//! Restores Mainstay's own database into a staging directory, and reconciles it with the contents
//! of the storages.
//!
//! A *kit* is a saved key with the addresses and logins of storages. A *survey* lists what the
//! storages contain. `own` is the backup of Mainstay itself that is restored.

use crate::{
    files,
    own_backup::{Candidates, OwnBackup},
    survey::{self, Kit, Survey},
};
use mainstay_agent::recovery;
use mainstay_control::{
    plan::backups::histories::{describe, provenance},
    requests::restores::{
        disaster::{Options, coverage, prepare},
        reconcile::{self, Origin, findings::ReconcileReport},
        rehearsals::appendix,
    },
    services::backups::{
        control_plane_key::{self, UsedKey},
        own_history,
    },
};
use mainstay_drivers::storage::{DiscoveredBackup, StorageSpec, Storages};
use mainstay_model::{Error, ErrorCode, Result, StorageId, Time, error::sanitize};
use mainstay_store::{self as store, Store};
use std::path::Path;

pub struct StageRequest<'a> {
    pub kit: &'a Kit,
    /// The ID of Mainstay's own backup, if the user has chosen one.
    pub backup: Option<&'a str>,
    pub options: &'a Options,
    /// This directory is replaced by the files of the backup.
    pub dir: &'a Path,
    /// The directory of the storage `local` on this machine.
    pub local_storage: &'a Path,
    /// A rehearsal keeps only the off-site storages, and no other host.
    pub is_rehearsal: bool,
    pub now: Time,
}

/// A backup of Mainstay itself whose database is open in the staging directory.
pub struct StagedSelfBackup {
    pub store: Store,
    pub backup: DiscoveredBackup,
    pub storage: StorageSpec,
    pub warnings: Vec<String>,
    /// When the installation last wrote to a storage.
    pub last_seen: Time,
    /// For a rehearsal's report: the object locks and who had access, as the backup has them.
    pub appendix: Option<String>,
}

impl StagedSelfBackup {
    /// The ID that the storage of the backup has in the database.
    pub fn storage_id(&self) -> Option<StorageId> {
        storage_id(&self.backup)
    }

    /// The storage's name in the database. A storage that the user has described on the command
    /// line has another name there.
    pub async fn storage_name(&self) -> String {
        let stored_row = async {
            store::storages::get(&mut *self.store.read().await.ok()?, &self.storage_id()?)
                .await
                .ok()
        };
        stored_row.await.map_or_else(|| self.storage.name.clone(), |row| row.name.to_string())
    }

    /// Says which Mainstay a recovery replaces.
    pub fn replacement_warning(&self) -> String {
        let recorded = provenance(&self.backup.facts);
        let replaced = match recorded.lineage.live() {
            Some(live) => format!(
                "the Mainstay on machine {}, which goes back to {}",
                sanitize(&recorded.claim.machine),
                describe(live)
            ),
            None => "the Mainstay that made these backups".into(),
        };
        format!(
            "this replaces {replaced}. Its last sign of life is an upload at {}. If it still runs, it \
             stops its backups and loses its hosts. To only try a recovery, use --all --rehearse",
            self.last_seen
        )
    }
}

fn storage_id(backup: &DiscoveredBackup) -> Option<StorageId> {
    backup.facts.names.get("storage").and_then(|id| StorageId::parse(id))
}

/// Fetches Mainstay's own backup, prepares its database for the recovery, and reconciles it with
/// the storages. The storages are only read.
pub async fn stage(
    storages: &dyn Storages,
    request: &StageRequest<'_>,
) -> Result<(StagedSelfBackup, ReconcileReport)> {
    let StageRequest { kit, now, .. } = *request;
    let mut survey = Survey::of_kit(storages, kit, now).await;
    let (candidates, own, database) = fetch_newest(storages, request, &mut survey).await?;
    let made_at = own.backup.created_at;
    // The appendix is rendered first, as the recovery then changes `database`: it revokes a token
    // and forgets storages.
    let appendix = match request.is_rehearsal {
        true => {
            Some(Box::pin(appendix::render(&database, appendix::Source::OwnBackup, made_at)).await)
        }
        false => None,
    };
    let is_refused_elsewhere =
        detect_replaced_key(storages, request, &survey, &own, &database).await?;
    own_history::begin_recovery(
        &database,
        &own.backup,
        &candidates.superseded_claims(&own.backup),
        now,
    )
    .await?;
    let mut warnings = candidates.warnings;
    let used = UsedKey { key: &kit.key, kit_made_at: kit.made_at, is_refused_elsewhere };
    warnings
        .extend(control_plane_key::reconcile_after_recovery(&database, &used, made_at, now).await?);
    if kit.storages.iter().all(|spec| spec.place != own.storage.place) {
        warnings.push(format!(
            "Mainstay's newest backup is in storage {}, which only an older backup has led to; keep \
             a kit that names this storage",
            own.storage.name
        ));
    }
    // A kit that is newer than the backup may have storages that the database lacks. A single
    // storage is not imported: it is the backup's own, possibly under another name.
    if let Some(kit_made_at) = kit.made_at.filter(|at| *at > made_at && kit.storages.len() > 1) {
        for spec in &kit.storages {
            prepare::import_storage_from_kit(&database, &own.project, spec, kit_made_at).await?;
        }
    }
    warnings.extend(retired_storage_warnings(&survey, &own, &database).await?);
    if request.is_rehearsal {
        prepare::isolate(&database).await?;
    }
    prepare::record_lost_storage_root(&database).await?;
    let origin = Origin {
        storage: storage_id(&own.backup),
        place: &own.storage.place,
        secret: own.storage.secret.as_ref(),
        local: request.local_storage,
    };
    let report =
        reconcile::reconcile_database(&database, storages, &origin, recovery::describe_backup, now)
            .await?;
    let last_seen = coverage::last_upload(&database).await?.map_or(made_at, |at| at.max(made_at));
    let OwnBackup { backup, storage, .. } = own;
    Ok((
        StagedSelfBackup { store: database, backup, storage, warnings, last_seen, appendix },
        report,
    ))
}

/// Downloads the newest backup of Mainstay itself, and opens its database. A kit may be older than
/// a move to another storage. So the storages that a backup knows are searched for newer ones,
/// until no new storage turns up.
async fn fetch_newest(
    storages: &dyn Storages,
    request: &StageRequest<'_>,
    survey: &mut Survey,
) -> Result<(Candidates, OwnBackup, Store)> {
    let key = &request.kit.key;
    loop {
        // The backup that the user names may be in a storage that only another backup knows. So
        // continue with any backup, and keep the error in case the search finds nothing more.
        let mut candidates = Candidates::rank(survey, key, request.backup).or_else(|e| {
            let mut fallback = Candidates::rank(survey, key, None).map_err(|_| e.clone())?;
            fallback.ambiguity = Some(e);
            Ok::<_, Error>(fallback)
        })?;
        let own = candidates.fetch(storages, key, request.dir).await?;
        let database = files::open(request.dir).await?;
        let read_before = survey.read.len();
        for spec in prepare::offsite_specs(&database, &own.project).await? {
            let is_source = Some(&spec.id) == storage_id(&own.backup).as_ref();
            let is_left_out = request.options.without_storages.contains(&spec.name);
            // A user who reads a bucket as of an earlier time wants no newer backup.
            let is_past = own.storage.place.as_of().is_some();
            if !is_source && !is_left_out && !is_past && !survey.has_tried(&spec) {
                let listing =
                    survey::list_editions(storages, &spec, &own.repository, key, request.now).await;
                survey.add(spec, listing);
            }
        }
        let is_complete = survey.read.len() == read_before;
        if is_complete && candidates.ambiguity.is_none() {
            return Ok((candidates, own, database));
        }
        database.close().await;
        if let Some(ambiguity) = candidates.ambiguity.filter(|_| is_complete) {
            return Err(ambiguity);
        }
    }
}

/// Returns whether a storage has own backups that the kit's key does not open. That is an error if
/// they are newer, unless the user has named the backup.
async fn detect_replaced_key(
    storages: &dyn Storages,
    request: &StageRequest<'_>,
    survey: &Survey,
    own: &OwnBackup,
    database: &Store,
) -> Result<bool> {
    let mut unopened = survey.repositories();
    unopened.retain(|(_, repository)| {
        repository.cluster == own.repository && !repository.opens && !repository.unchecked
    });
    let Some(key) = control_plane_key::own_key(database).await? else {
        return Ok(!unopened.is_empty());
    };
    let mut is_key_replaced = false;
    for (spec, _) in unopened {
        let editions =
            survey::list_editions(storages, spec, &own.repository, &key, request.now).await?;
        let backups = editions.iter().flat_map(|edition| &edition.backups);
        let started_backups = backups.filter(|backup| !provenance(&backup.facts).is_attempt);
        let newest = started_backups.map(|backup| backup.created_at).max();
        // A storage whose backups are all older does not count: it was offline, and missed the
        // change to the kit's key.
        is_key_replaced |= newest.is_none_or(|at| at >= own.backup.created_at);
        if let Some(at) =
            newest.filter(|at| *at > own.backup.created_at && request.backup.is_none())
        {
            let why = format!(
                "the key of this kit was replaced, and does not open Mainstay's backup of {at} in \
                 storage {}; use the newest kit. If that is lost, add --backup {} for the backup \
                 of {}",
                spec.name, own.backup.backup, own.backup.created_at
            );
            return Err(Error::conflict(ErrorCode::WrongKey, why));
        }
    }
    Ok(is_key_replaced)
}

/// A sentence for each storage that was read, and that the database no longer has.
async fn retired_storage_warnings(
    survey: &Survey,
    own: &OwnBackup,
    database: &Store,
) -> Result<Vec<String>> {
    let rows = store::storages::all(&mut *database.read().await?).await?;
    let is_known = |spec: &StorageSpec| {
        spec.place == own.storage.place || rows.iter().any(|row| row.name.as_str() == spec.name)
    };
    let retired = survey.read.iter().map(|(spec, _)| spec).filter(|spec| !is_known(spec));
    Ok(retired
        .map(|spec| {
            format!(
                "storage {} was retired or removed, so its repositories are not used",
                spec.name
            )
        })
        .collect())
}
