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
    /// `None` disables it.
    pub keeping: Option<PitrConfig>,
    pub before: Option<PitrConfig>,
    /// Whether it was disabled before.
    pub began: bool,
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

    async fn effect(&self, step: Effect, cx: &StepContext<App>, s: &mut State) -> Result<()> {
        match step {
            Effect::LastWal => {
                let topology = topology::load(&cx.app, &s.cluster).await?;
                last_wal::archive_before_release(&cx.app, &topology).await
            }
            Effect::Apply => apply(cx, s, s.keeping.is_some()).await,
            Effect::Base => make_base_backup(cx, s).await,
        }
    }

    async fn db(
        &self,
        Db::Record: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        s.before = record(cx, tx, s, s.keeping.clone()).await?;
        s.began = s.before.is_none() && s.keeping.is_some();
        Ok(())
    }

    async fn undo(
        &self,
        UndoEffect::Apply: UndoEffect,
        cx: &StepContext<App>,
        s: &mut State,
    ) -> Result<()> {
        apply(cx, s, s.before.is_some()).await
    }

    async fn undo_db(
        &self,
        UndoDb::Record: UndoDb,
        cx: &StepContext<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        record(cx, tx, s, s.before.clone()).await.map(drop)
    }

    fn needs_step(&self, step: Steps, s: &State) -> bool {
        !matches!(step, Steps::LastWal) || s.keeping.is_none()
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::PitrSet { cluster: s.cluster.clone(), backup: s.base.clone() }
    }
}

/// Saves the setting and returns the previous one. If archiving is disabled, the task `archive_wal`
/// removes the archive.
async fn record(
    cx: &StepContext<App>,
    tx: &mut Tx,
    s: &State,
    keeping: Option<PitrConfig>,
) -> Result<Option<PitrConfig>> {
    let mut cluster = store::clusters::get(tx, &s.cluster).await?;
    if keeping.is_some() {
        let mut archive = store::wal::archive_state(tx, &s.cluster).await?.unwrap_or_default();
        if cluster.pitr.is_none() {
            archive = WalArchiveState {
                chain: Some(wal_catalogue::new_chain(cx.app.now())),
                breaks: archive.breaks,
                ..WalArchiveState::default()
            };
        }
        store::wal::put_archive_state(tx, &s.cluster, &archive).await?;
    }
    let before = std::mem::replace(&mut cluster.pitr, keeping);
    store::clusters::update(tx, &cluster).await?;
    Ok(before)
}

async fn apply(cx: &StepContext<App>, s: &State, on: bool) -> Result<()> {
    let topology = topology::load(&cx.app, &s.cluster).await?;
    if on {
        return wal_archiver::ensure_archiving(&cx.app, &topology.cluster).await.map(drop);
    }
    if s.keeping.is_none() && s.before.is_none() {
        return Ok(());
    }
    wal_archiver::stop_archiving(&cx.app, &s.cluster, topology.plans()?).await
}

/// Makes the base backup if point-in-time recovery was just enabled. Storages that are added later
/// get theirs from the task `archive_wal`.
async fn make_base_backup(cx: &StepContext<App>, s: &mut State) -> Result<()> {
    let Some(keeping) = s.keeping.as_ref().filter(|_| s.began) else { return Ok(()) };
    let description = child_backup::BEGINS_WINDOW.to_string();
    let days = Some(keeping.keep_days.max(backups::DEFAULT_RETENTION_DAYS));
    let storages = keeping.storages.clone();
    let new = child_backup::Child {
        kind: BackupKind::Scheduled,
        description,
        days,
        storages,
        optional: s.optional.clone(),
    };
    s.base =
        Some(child_backup::child_into(cx, &s.cluster, "base", new, ReadPreference::Primary).await?);
    Ok(())
}
