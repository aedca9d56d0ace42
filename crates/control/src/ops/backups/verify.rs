//! Verify a backup: read all data of every copy again.
//!
//! Damaged copies are recorded even if the operation fails. A copy that cannot be read right now
//! keeps its state, and the operation fails at the end.

use crate::{
    App,
    app::call_agent,
    ops::backups::{back_up, shared_damage},
    services::{
        backups::{
            self,
            damage::{self, Scrub, SnapshotFilter},
        },
        storages::repositories,
    },
};
use mainstay_model::{
    BackupId, Error, ErrorCode, ErrorKind, Message, Result, StorageId, Time,
    backup::{Backup, BackupStatus, Check, StoredCopy, Verification},
    output,
    scrub::ScrubRecord,
};
use mainstay_operations::{Operation, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::VerifySnapshot;
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub backup: BackupId,
    /// The result for each copy: its storage, the bytes read or the error, and the time of the
    /// read.
    pub results: Vec<(StorageId, Result<u64, Error>, Time)>,
    /// How often the step `read_back` has run.
    #[serde(default)]
    pub tries: u32,
    /// The storages whose copies are verified; empty means all. In a listed storage, the cluster's
    /// other data is read too, and the time is recorded (see [`crate::tasks::storages::scrub`]).
    #[serde(default)]
    pub only: Vec<StorageId>,
    /// Changes for other backups that use the same data.
    #[serde(default)]
    pub siblings: Vec<damage::SnapshotHealth>,
}

impl State {
    pub fn new(backup: &BackupId, only: Vec<StorageId>) -> State {
        State { backup: backup.clone(), results: vec![], tries: 0, only, siblings: vec![] }
    }

    /// Whether this copy is to be verified.
    fn asks_for(&self, copy: &StoredCopy) -> bool {
        self.only.is_empty() || self.only.contains(&copy.storage)
    }
}

/// How often a storage that does not respond is tried before the other results are recorded.
const TRIES: u32 = 3;

steps! {
    ReadBack = effect("read_back", "Read and check all data of every copy", no_undo("only reads")),
    Record = db("record", "Record the results", no_undo("what was found stays found")),
    Conclude = effect("conclude", "Update the status of the backup", no_undo("changes nothing")),
}

pub struct Verify;

impl Operation for Verify {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "verify";
    // A check that could not run says nothing about the backup.
    const WORDING: Wording = Wording::new("Verify backup", "a backup of {} was not checked")
        .on_damage("a backup of {} failed its verification")
        .named("verify backup")
        .progress("Verifying a backup of {}", "Verified a backup of {}");

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::ReadBack => read_back(cx, state).await,
            Effect::Conclude => conclude(state),
        }
    }

    async fn db(
        &self,
        Db::Record: Db,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        record(tx, state).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::BackupOutput { backup: state.backup.clone() }
    }
}

/// Reads the copies, and collects the results in `state`. Fails with a transient error of a
/// storage, so that the step is retried, until it has run [`TRIES`] times.
async fn read_back(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let backup = backups::get(&cx.app, &state.backup).await?;
    state.tries += 1;
    // Copies that were read in an earlier attempt are not read again.
    state.results.retain(|(_, result, _)| is_conclusive(result));
    for (copy, snapshot) in backup
        .copies
        .iter()
        .filter(|c| !c.is_discarded())
        .filter_map(|c| Some((c, c.snapshot.clone()?)))
    {
        if !state.asks_for(copy)
            || state.results.iter().any(|(storage, ..)| *storage == copy.storage)
        {
            continue;
        }
        let result = if state.only.is_empty() {
            verify_copy(cx, &backup, copy, snapshot).await
        } else {
            scrub(cx, &backup, copy, &snapshot, state).await
        };
        if let Some(e) = result.as_ref().err().filter(|e| e.code == ErrorCode::Cancelled) {
            return Err(e.clone());
        }
        state.results.push((copy.storage.clone(), result, cx.app.now()));
    }
    if state.only.is_empty() {
        check_siblings(cx, &backup, state).await?;
    }
    let transient_error =
        state.results.iter().filter_map(|(_, r, _)| r.as_ref().err()).find(|e| e.is_transient());
    match transient_error {
        Some(e) if state.tries < TRIES => Err(e.clone()),
        _ => Ok(()),
    }
}

/// Finds the other backups that share data with a copy that was found damaged or repaired, and puts
/// their new health into `state.siblings`.
async fn check_siblings(cx: &StepContext<App>, backup: &Backup, state: &mut State) -> Result<()> {
    state.siblings.clear();
    for (storage, result, _) in &state.results {
        let was_failed =
            backup.copies.iter().any(|c| &c.storage == storage && c.status == BackupStatus::Failed);
        state.siblings.extend(match result {
            Err(e) if shared_damage::means_damage(e) => {
                shared_damage::find_newly_damaged(cx, backup, storage).await?
            }
            Ok(_) if was_failed => shared_damage::find_repaired(cx, backup, storage).await?,
            _ => vec![],
        });
    }
    Ok(())
}

/// Reads one copy, and returns the number of bytes read.
async fn verify_copy(
    cx: &StepContext<App>,
    backup: &Backup,
    copy: &StoredCopy,
    snapshot: String,
) -> Result<u64> {
    let repository = repositories::repository_of_backup(&cx.app, backup, &copy.storage)
        .await
        .map_err(|e| explain_removed_storage(copy, e))?;
    let verb =
        VerifySnapshot { repository, snapshot, depth: back_up::DEPTH, is_for_restore: false };
    Ok(call_agent(cx, verb).await?.bytes)
}

/// Reads all that the storage has of the cluster, and returns the result for this copy.
async fn scrub(
    cx: &StepContext<App>,
    backup: &Backup,
    copy: &StoredCopy,
    snapshot: &str,
    state: &mut State,
) -> Result<u64> {
    let scrub =
        Scrub::new(&cx.app, &backup.cluster, &copy.storage, SnapshotFilter::All, back_up::DEPTH)
            .await
            .map_err(|e| explain_removed_storage(copy, e))?;
    let mut scrubbed = call_agent(cx, scrub.verb.clone()).await?;
    state.siblings.extend(
        scrub
            .changes(&scrubbed, cx.app.now())
            .into_iter()
            .filter(|other| other.backup != backup.id),
    );
    scrubbed
        .damaged
        .remove(snapshot)
        .map_or(Ok(scrubbed.bytes), |reason| Err(Error::integrity(reason)))
}

/// Turns the `NotFound` of a storage that was removed from Mainstay into another error, so that it
/// does not count as damage of the copy.
fn explain_removed_storage(copy: &StoredCopy, e: Error) -> Error {
    match e.kind {
        ErrorKind::NotFound => Error::conflict(
            ErrorCode::StorageRemoved,
            format!("storage {} was removed", copy.storage_name),
        ),
        _ => e,
    }
}

/// Whether the result shows that the copy is good or damaged, and not only that it could not be
/// read.
fn is_conclusive(result: &Result<u64, Error>) -> bool {
    result.as_ref().err().is_none_or(shared_damage::means_damage)
}

/// Saves the results in the backup and its copies, in the other affected backups, and in the health
/// of the storages.
async fn record(tx: &mut Tx, state: &State) -> Result<()> {
    let mut backup = store::backups::get(tx, &state.backup).await?;
    let storages: Vec<&str> = backup
        .copies
        .iter()
        .filter(|c| state.asks_for(c))
        .map(|c| c.storage_name.as_str())
        .collect();
    // The results replace the earlier `verify` checks: all of them, or with `state.only` those of
    // the listed storages.
    let is_unaffected = |c: &&Check| {
        c.name != "verify"
            || !state.only.is_empty()
                && !c.storage_name().is_some_and(|name| storages.contains(&name))
    };
    let remaining_checks: Vec<Check> =
        backup.checks.iter().filter(is_unaffected).cloned().collect();
    backup.checks = remaining_checks;
    for (storage, result, at) in &state.results {
        // A copy that expired in the meantime is ignored.
        let Some(copy) =
            backup.copies.iter_mut().find(|c| &c.storage == storage && !c.is_discarded())
        else {
            continue;
        };
        if !is_conclusive(result) {
            let reason = result.as_ref().err().map(Message::from).unwrap_or_default();
            backup.checks.push(
                Check::skipped(
                    "verify",
                    Message::new(
                        format!("{}: it could not be read: {reason}", copy.storage_name),
                        reason.actions,
                    ),
                )
                .with_storage(&copy.storage_name),
            );
            continue;
        }
        let detail = match result {
            Ok(bytes) => {
                copy.verified_at = Some(*at);
                copy.status = BackupStatus::Completed;
                copy.error = None;
                format!("{}: {bytes} bytes read, no damage found", copy.storage_name).into()
            }
            Err(e) => {
                copy.verified_at = None;
                copy.status = BackupStatus::Failed;
                copy.error = Some(e.message.clone());
                copy.error_actions = e.actions.clone();
                Message::new(format!("{}: {e}", copy.storage_name), e.actions.clone())
            }
        };
        backup
            .checks
            .push(Check::new("verify", result.is_ok(), detail).with_storage(&copy.storage_name));
    }
    back_up::update_status_from_copies(&mut backup);
    let is_all_read = state.results.iter().all(|(_, result, _)| result.is_ok());
    if backup.verification == Verification::None
        && backup.status == BackupStatus::Completed
        && is_all_read
    {
        backup.verification = Verification::Verified;
    }
    backups::update(tx, &backup).await?;
    damage::record(tx, &state.siblings).await?;
    for (storage, ..) in &state.results {
        damage::update_health(tx, storage).await?;
    }
    record_scrubs(tx, state, &backup).await
}

/// Records when the data in these storages was read, so that it is read again in time.
async fn record_scrubs(tx: &mut Tx, state: &State, backup: &Backup) -> Result<()> {
    for (storage, result, at) in
        state.results.iter().filter(|(storage, ..)| state.only.contains(storage))
    {
        let Some(copy) = backup.copies.iter().find(|c| &c.storage == storage) else { continue };
        let before =
            store::scrubs::get(tx, &backup.cluster, storage).await?.and_then(|r| r.good_at);
        let scrub_record = ScrubRecord {
            project: backup.project.clone(),
            cluster: backup.cluster.clone(),
            cluster_name: backup.cluster_name.to_string(),
            storage: storage.clone(),
            storage_name: copy.storage_name.clone(),
            backup: backup.id.clone(),
            at: *at,
            good_at: if result.is_ok() { Some(*at) } else { before },
            error: result.as_ref().err().map(|e| e.message.clone()),
            found_damage: result.as_ref().is_err_and(shared_damage::means_damage),
        };
        store::scrubs::put(tx, &scrub_record).await?;
    }
    Ok(())
}

/// Fails if a copy is damaged or could not be read, or if there was no copy. Damage is reported
/// first.
fn conclude(state: &State) -> Result<()> {
    if state.results.is_empty() {
        return Err(Error::conflict(ErrorCode::NoCopy, "the backup has no stored copy to verify"));
    }
    let errors = || state.results.iter().filter_map(|(_, r, _)| r.as_ref().err());
    match errors().find(|e| shared_damage::means_damage(e)) {
        Some(damage) => Err(Error { kind: ErrorKind::Integrity, ..damage.clone() }),
        // Not retried: the storages were tried often enough.
        None => errors().next().map_or(Ok(()), |e| {
            Err(Error::failed(
                ErrorCode::CopyUnreadable,
                format!("a copy could not be read, so its status did not change: {e}"),
            ))
        }),
    }
}
