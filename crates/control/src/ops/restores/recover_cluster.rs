//! Recover a cluster from a storage of another installation: list the backups in its repository,
//! then restore the latest good one to a new cluster, with the WAL that follows it.
//!
//! Only the recovery key is needed. This installation's own key is added to the repository; no key
//! is removed, as the other installation may still exist. The listed backups stay even if the
//! restore fails, so that another one can be tried without the key.

use crate::{
    App,
    app::call_agent,
    ops::{
        backups::back_up,
        restores::restore_new::{self, RestoreNew},
    },
    plan::backups::{histories, pitr, restore_points::Inventory, suspicious},
    services::{
        backups::{self, offsite, wal_catalogue},
        restores::recovery_keys,
        storages::{self, repositories},
    },
};
use mainstay_drivers::{
    engine::Chunking,
    storage::{DiscoveredBackup, DiscoveredRepository, RepositoryKeys, RepositoryRef},
};
use mainstay_model::{
    ClusterId, ClusterName, Error, ErrorCode, OptionalExtension, ProjectId, Result, StorageId,
    Time,
    backup::{Backup, BackupKind, Check, Verification},
    cluster::Cluster,
    output,
    restore::Restore,
};
use mainstay_operations::{
    ChainedSteps, Operation, OperationOutcome, StepContext, Tx, Wording, steps,
};
use mainstay_rpc::verbs::AdoptRepository;
use mainstay_store as store;
use serde::{Deserialize, Serialize};

/// An earlier recovery that left out at most this many seconds of data does not make the user
/// choose between two histories. The recovery of a group's member always leaves some seconds out.
const RIVAL_SECONDS: i64 = 60;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    /// The state of the restore to the new cluster, whose steps follow those of this file.
    pub new: restore_new::State,
    pub storage: StorageId,
    /// This and `cluster` are the IDs in the repository's path, from the installation that made it.
    pub project: ProjectId,
    pub cluster: ClusterId,
    /// Whether to restore exactly the backup in `new`, not the latest good one.
    pub exactly: bool,
    /// Whether the WAL that continues the backup is replayed, if `exactly` is set.
    #[serde(default)]
    pub replays_wal: bool,
    /// The backups and WAL that the first step has found in the repository.
    pub found: Option<DiscoveredRepository>,
}

steps! {
    Adopt = effect("adopt", "Open the repository with the recovery key and read its backups", no_undo("an additional key does no harm")),
    Catalogue = db("catalogue", "Add the backups to the list", no_undo("what was found stays listed")),
}

pub struct RecoverCluster;

impl Operation for RecoverCluster {
    type AppState = App;
    type State = State;
    type Steps = ChainedSteps<Steps, restore_new::Steps>;
    const KIND: &'static str = "recover_cluster";
    const WORDING: Wording = Wording::new("Recover cluster", "could not recover {}")
        .progress("Recovering {}", "Recovered {}");
    const VERSION: i64 = 2;

    async fn effect(
        &self,
        step: ChainedSteps<Effect, restore_new::Effect>,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        match step {
            ChainedSteps::Own(Effect::Adopt) => adopt(cx, state).await,
            ChainedSteps::Then(step) => RestoreNew.effect(step, cx, &mut state.new).await,
        }
    }

    async fn db(
        &self,
        step: ChainedSteps<Db, restore_new::Db>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match step {
            ChainedSteps::Own(Db::Catalogue) => catalogue(cx, tx, state).await,
            ChainedSteps::Then(step) => RestoreNew.db(step, cx, tx, &mut state.new).await,
        }
    }

    async fn undo(
        &self,
        step: ChainedSteps<UndoEffect, restore_new::UndoEffect>,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        let ChainedSteps::Then(step) = step;
        RestoreNew.undo(step, cx, &mut state.new).await
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if !matches!(end, OperationOutcome::Stuck(_)) {
            store::secrets::delete_owner(tx, &recovery_keys::restore_key_owner(&state.new.restore))
                .await?;
        }
        RestoreNew.finished(end, cx, tx, &mut state.new).await
    }

    fn needs_step(&self, step: Self::Steps, state: &State) -> bool {
        match step {
            ChainedSteps::Own(_) => true,
            ChainedSteps::Then(step) => RestoreNew.needs_step(step, &state.new),
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        // The result lists the newer backups that were skipped because they have an error.
        let newest_first =
            state.found.iter().filter(|_| !state.exactly).flat_map(|f| f.backups.iter().rev());
        let newer = newest_first.take_while(|backup| backup.backup != state.new.backup);
        let skipped = newer.filter_map(|backup| {
            Some(output::SkippedBackup {
                backup: backup.backup.clone(),
                doubt: backup.error.clone()?,
            })
        });
        output::RestoredToNew { passed_over: skipped.collect(), ..state.new.output() }
    }
}

/// Opens the repository with the recovery key, adds this installation's keys, and chooses the
/// backup to restore. If the storage takes no new keys, the recovery key is stored to read it with.
async fn adopt(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let key = recovery_keys::load_restore_key(&cx.app, &state.new.restore).await?;
    let discovered = call_agent(
        cx,
        AdoptRepository { repository: repository(cx, state).await?, recovery: key.clone() },
    )
    .await?;
    if !discovered.takes_keys {
        repositories::save_fallback_key(&cx.app, &state.cluster, &state.storage, &key).await?;
    }
    if let Some(reason) = &discovered.error {
        let reason =
            format!("the repository was opened, but its backups cannot be listed: {reason}");
        return Err(if discovered.unchecked {
            Error::unavailable(ErrorCode::StorageUnreachable, reason).with_hint("try again")
        } else {
            Error::integrity(reason)
        });
    }
    state.new.backup = choose(&discovered, state)?.backup.clone();
    state.found = Some(discovered);
    Ok(())
}

async fn repository(cx: &StepContext<App>, state: &State) -> Result<RepositoryRef> {
    let app = &cx.app;
    let row = app.storage(&state.storage).await?;
    let keys = RepositoryKeys {
        own: repositories::own_key(app, &state.cluster).await?,
        recovery: recovery_keys::recovery_keys(app, &row.project).await?,
    };
    Ok(RepositoryRef {
        storage: storages::spec_with_credentials(&app.store, &row).await?,
        project: state.project.clone(),
        cluster: state.cluster.clone(),
        // Ignored: an existing repository keeps the chunking that it was made with.
        chunking: Chunking::ContentDefined,
        keys,
    })
}

/// Returns the backup that was requested, or else the latest complete one. Fails if that latest one
/// is suspicious, as the user has to choose then.
fn choose<'a>(discovered: &'a DiscoveredRepository, state: &State) -> Result<&'a DiscoveredBackup> {
    if !state.exactly {
        let none =
            || Error::integrity("the repository has no complete backup; try another storage");
        return suspicious::require_default_backup(&discovered.backups, &discovered.name)?
            .ok_or_else(none);
    }
    let named = discovered.backups.iter().find(|backup| backup.backup == state.new.backup);
    let named = named.ok_or_else(|| Error::not_found("backup", state.new.backup.as_str()))?;
    named.refuse_unchecked()?;
    match &named.error {
        None => Ok(named),
        Some(reason) => Err(Error::integrity(format!(
            "backup {} is not complete: {reason}; choose another one",
            named.backup
        ))),
    }
}

/// Saves the backups and WAL that were found, and records in the restore which backup it uses and
/// how far WAL is replayed.
async fn catalogue(cx: &StepContext<App>, tx: &mut Tx, state: &mut State) -> Result<()> {
    let storage = store::storages::get(tx, &state.storage).await?;
    let new = store::clusters::get(tx, &state.new.create.cluster).await?;
    let discovered =
        state.found.as_ref().ok_or_else(|| Error::internal("no backups were found to list"))?;
    // The original cluster has no row here. This stand-in gives the backups its ID and name.
    let source =
        Cluster { id: state.cluster.clone(), name: ClusterName::parse(&discovered.name)?, ..new };
    let mut doubts = suspicious::find_suspicious(&discovered.backups);
    for backup in discovered.backups.iter().filter(|backup| backup.error.is_none()) {
        // A kind of backup that this version does not know is skipped.
        let Ok(kind) = serde_json::from_value::<BackupKind>(backup.kind.clone().into()) else {
            continue;
        };
        let mut row = backups::adopted_backup_record(cx.app.now(), &source, kind, backup, &storage);
        if let Some(reason) = doubts.remove(&row.id) {
            row.verification = Verification::Suspicious;
            row.checks.push(Check::new(suspicious::SIZE_CHECK, false, reason));
        }
        match store::backups::get(tx, &row.id).await.optional()? {
            None => store::backups::insert(tx, &row).await?,
            // The backup is known and has a copy here, or had one that expired.
            Some(known)
                if known
                    .copies
                    .iter()
                    .any(|c| c.storage == storage.id && (c.is_good() || c.is_discarded())) => {}
            Some(mut known) => {
                known.copies.retain(|c| c.storage != storage.id);
                known.copies.extend(row.copies);
                back_up::update_status_from_copies(&mut known);
                store::backups::update(tx, &known).await?;
            }
        }
    }
    wal_catalogue::sync_parts(tx, &state.cluster, &state.storage, discovered.wal_parts.clone())
        .await?;
    // The repository's path has the other installation's project ID, which is needed to open it
    // again.
    store::kv::put(tx, &repositories::path_project_entry(&state.cluster), state.project.as_str())
        .await?;
    let mut new = store::clusters::get(tx, &state.new.create.cluster).await?;
    new.setup.recovered_from = Some(state.cluster.clone());
    store::clusters::update(tx, &new).await?;
    if !state.exactly || state.replays_wal {
        let mut inventory = offsite::load_inventory(tx, &state.cluster)
            .await?
            .within(std::slice::from_ref(&state.storage));
        inventory.backups.iter_mut().for_each(wal_catalogue::accept_unverified);
        let chosen = discovered.backups.iter().find(|backup| backup.backup == state.new.backup);
        inventory.lineage = chosen.map(histories::lineage_of).cloned().unwrap_or_default();
        state.new.until = end_of_replay(&inventory, state)?;
    }
    let restore = store::restores::get(tx, &state.new.restore).await?;
    store::restores::update(
        tx,
        &Restore { backup: state.new.backup.clone(), until: state.new.until, ..restore },
    )
    .await
}

/// Returns the time up to which WAL is replayed after the chosen backup, or `None` if no WAL
/// continues it. Fails if the user has to choose: between two histories, or because the backup is
/// suspicious.
fn end_of_replay(inventory: &Inventory, state: &State) -> Result<Option<Time>> {
    let chosen = &state.new.backup;
    let choice_required = |reason: String| Err(Error::conflict(ErrorCode::ChooseBackup, reason));
    // A rival is the data that an earlier recovery has left out.
    if let Some((recovery, rival)) = inventory.rivals_of_recoveries(RIVAL_SECONDS).first()
        && !state.exactly
    {
        return choice_required(format!(
            "two histories compete: {} may have been a trial, and left out the data until {}. Choose \
             --backup {} --replay-wal for that data, or --backup {chosen} --replay-wal for the \
             history since that recovery",
            histories::describe(recovery),
            rival.at,
            rival.backup
        ));
    }
    let stretches = pitr::stretches(&inventory.parts);
    let is_refused = |backup: &Backup| {
        backup.id == *chosen
            && !backup.is_good()
            && stretches.iter().any(|wal| wal.continues(backup))
    };
    if state.replays_wal && inventory.backups.iter().any(is_refused) {
        return choice_required(format!(
            "backup {chosen} is suspicious, so no WAL is replayed after it. Choose an earlier backup \
             with --replay-wal, or this one without"
        ));
    }
    let points = inventory.restore_points(None);
    Ok(points
        .iter()
        .find(|point| point.backup == *chosen && point.replays_wal)
        .map(|point| point.at))
}
