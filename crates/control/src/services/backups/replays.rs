//! Records the gap if a restore or a restore test could not replay the WAL archive onto a backup.

use crate::{
    App,
    plan::backups::{
        pitr,
        replay::{self, FailedReplay},
    },
    services::backups::wal_catalogue::WalCatalogue,
};
use mainstay_drivers::wal_archive;
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result, Time, backup::Backup, wal::WalArchiveState,
};
use mainstay_store as store;

/// Passes on the result of a restore of `base` to `until`. If the WAL could not be replayed, it
/// first records the gap, and the error names the last moment that can be restored.
pub(crate) async fn record_gap<T>(
    app: &App,
    base: &Backup,
    until: Option<Time>,
    result: Result<T>,
) -> Result<T> {
    let (Some(until), Err(e)) = (until, &result) else { return result };
    let codes = [ErrorCode::ReplayFailed, ErrorCode::LogMissing, ErrorCode::LogDoesNotFollow];
    if e.kind != ErrorKind::Integrity || !codes.contains(&e.code) {
        return result;
    }
    let failed = FailedReplay {
        until,
        last_good: wal_archive::last_good_moment(e),
        is_about_base: e.code == ErrorCode::LogDoesNotFollow,
        reason: e.message.clone(),
    };
    let mut tx = app.store.begin_write().await?;
    let WalCatalogue { archive, bases, parts } = WalCatalogue::load(&mut tx, &base.cluster).await?;
    let changed = replay::record_failure(&bases, &parts, &base.id, &failed, app.now());
    for backup in &changed {
        store::backups::update(&mut tx, backup).await?;
    }
    // The window after a new gap needs a base backup, however recent the last one is.
    if let Some(archive) = archive.filter(|_| !changed.is_empty()) {
        let archive = WalArchiveState { base_asked_at: None, ..archive };
        store::wal::put_archive_state(&mut tx, &base.cluster, &archive).await?;
    }
    let mut bases = store::backups::of_cluster(&mut tx, &base.cluster).await?;
    store::commit(tx).await?;
    app.signals.backup_alerts_due.notify_one();
    // A backup that a recovery has found in a storage may not be verified yet. It still counts for
    // the advice below.
    bases.iter_mut().for_each(super::wal_catalogue::accept_unverified);
    let windows = pitr::recovery_windows(&bases, &parts);
    let advice = match windows.iter().rfind(|span| span.from <= until) {
        Some(span) if span.to >= until => {
            "to restore that moment from another backup, name only the time".into()
        }
        Some(span) if Some(span.to) >= pitr::consistent_at(base) => {
            format!("the last good moment is {}; restore to that time or an earlier one", span.to)
        }
        _ => format!(
            "the last good moment is {}; restore that backup without a point in time",
            base.data_as_of()
        ),
    };
    let message = format!(
        "the WAL archive after backup {} cannot be replayed to {until}: {}; {advice}",
        base.id, failed.reason
    );
    Err(Error::integrity(message).with_code(ErrorCode::ReplayFailed))
}
