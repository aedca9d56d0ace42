//! Enable or disable point-in-time recovery: save the setting, start WAL archiving, and make a base
//! backup. The base backup shows at once whether it works.

use crate::{
    App,
    ops::backups::{child_backup, last_wal},
    services::{
        backups::{self, wal_archiver, wal_catalogue},
        clusters::topology,
    },
};
use mainstay_model::{
    BackupId, ClusterId, Result, StorageId,
    backup::{BackupKind, ReadPreference},
    output,
    wal::{PitrConfig, WalArchiveState},
};
use mainstay_operations::{LockMode, Operation, StepContext, Tx, Wording, steps};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// The new setting. `None` disables point-in-time recovery (PITR).
    pub keeping: Option<PitrConfig>,
    /// The previous setting, for an undo.
    pub before: Option<PitrConfig>,
    /// Whether this operation has enabled PITR that was disabled. Only then is a base backup made.
    pub began: bool,
    /// The base backup, once it is made.
    pub base: Option<BackupId>,
    /// Storages in which the base backup may fail.
    #[serde(default)]
    pub optional: Vec<StorageId>,
}

steps! {
    LastWal = effect("last_wal", "Archive the last WAL", no_undo("archived WAL stays")).added(),
    Record = db("record", "Save the settings", undo),
    Apply = effect("apply", "Start or stop WAL archiving", undo),
    Base = effect("base", "Make the base backup", no_undo("a good backup stays")),
}

pub struct SetPitr;

impl Operation for SetPitr {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "set_log";
    const WORDING: Wording =
        Wording::new("Change PITR", "could not change point-in-time recovery for {}")
            .named("change point-in-time recovery")
            .progress("Changing PITR of {}", "Changed PITR of {}");
    const LOCK: LockMode = LockMode::ExclusiveWithShared;
    const PREEMPTIBLE: bool = true;

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::LastWal => {
                let topology = topology::load(&cx.app, &state.cluster).await?;
                last_wal::archive_before_release(&cx.app, &topology).await
            }
            Effect::Apply => apply(cx, state, state.keeping.is_some()).await,
            Effect::Base => make_base_backup(cx, state).await,
        }
    }

    async fn db(
        &self,
        Db::Record: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        state.before = record(cx, tx, state, state.keeping.clone()).await?;
        state.began = state.before.is_none() && state.keeping.is_some();
        Ok(())
    }

    async fn undo(
        &self,
        UndoEffect::Apply: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        apply(cx, state, state.before.is_some()).await
    }

    async fn undo_db(
        &self,
        UndoDb::Record: UndoDb,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        record(cx, tx, state, state.before.clone()).await.map(drop)
    }

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        !matches!(step, Steps::LastWal) || state.keeping.is_none()
    }

    fn hides_step(&self, step: Steps, state: &State) -> bool {
        step == Steps::Base && (state.keeping.is_none() || state.before.is_some())
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::PitrSet { cluster: state.cluster.clone(), backup: state.base.clone() }
    }
}

/// Saves the setting and returns the previous one. If archiving is disabled, the task `archive_wal`
/// removes the archive.
async fn record(
    cx: &StepContext<App>,
    tx: &mut Tx,
    state: &State,
    config: Option<PitrConfig>,
) -> Result<Option<PitrConfig>> {
    let mut cluster = store::clusters::get(tx, &state.cluster).await?;
    if config.is_some() {
        let mut archive = store::wal::archive_state(tx, &state.cluster).await?.unwrap_or_default();
        if cluster.pitr.is_none() {
            archive = WalArchiveState {
                chain: Some(wal_catalogue::new_chain(cx.app.now())),
                breaks: archive.breaks,
                ..WalArchiveState::default()
            };
        }
        store::wal::put_archive_state(tx, &state.cluster, &archive).await?;
    }
    let before = std::mem::replace(&mut cluster.pitr, config);
    store::clusters::update(tx, &cluster).await?;
    Ok(before)
}

/// Starts or stops WAL archiving on the nodes. Does nothing if PITR is disabled both before and
/// after the operation.
async fn apply(cx: &StepContext<App>, state: &State, is_enabled: bool) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    if is_enabled {
        return wal_archiver::ensure_archiving(&cx.app, &topology.cluster).await.map(drop);
    }
    if state.keeping.is_none() && state.before.is_none() {
        return Ok(());
    }
    wal_archiver::stop_archiving(&cx.app, &state.cluster, topology.plans()?).await
}

/// Makes the base backup if point-in-time recovery was just enabled. Storages that are added later
/// get theirs from the task `archive_wal`.
async fn make_base_backup(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let Some(config) = state.keeping.as_ref().filter(|_| state.began) else { return Ok(()) };
    let description = child_backup::BEGINS_WINDOW.to_string();
    let days = Some(config.keep_days.max(backups::DEFAULT_RETENTION_DAYS));
    let storages = config.storages.clone();
    let new = child_backup::Child {
        kind: BackupKind::Scheduled,
        description,
        days,
        storages,
        optional: state.optional.clone(),
    };
    state.base = Some(
        child_backup::child_into(cx, &state.cluster, "base", new, ReadPreference::Primary).await?,
    );
    Ok(())
}
