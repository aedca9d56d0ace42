//! Keeps the data of a copy out of backups and replicas until it is verified.
//!
//! A *copy* is a cluster that was made from another one. If it shares its source's disk blocks by
//! reflinks, it serves at once, and the task `verify_copies` compares it with a backup later.

use crate::{
    App,
    services::{
        clusters::{change_copy, topology::Topology},
        nodes::destroy,
    },
};
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, Result,
    backup::{Backup, StoredCopy},
    cluster_copy::VerificationState,
};
use mainstay_operations::StepContext;
use mainstay_rpc::verbs::UNVERIFIED_LABEL;
use std::time::Duration;

const MAX_WAIT_SECONDS: u32 = 86_400;
/// How long an operation waits for a verification that could not run, which is retried meanwhile.
const MAX_INTERRUPTED_SECONDS: u32 = 120;

/// The kinds of storages with restic repositories. Only those know the hash of each chunk.
const KINDS_WITH_HASHES: [&str; 3] = ["local", "s3", "sftp"];

/// Returns a good stored copy of the backup that has the hash of each chunk, as the verification of
/// a copied cluster needs those.
pub(crate) fn comparable_copy(backup: &Backup) -> Option<&StoredCopy> {
    let has_hashes = |copy: &StoredCopy| KINDS_WITH_HASHES.contains(&copy.kind.as_str());
    backup.copies.iter().find(|copy| copy.is_good() && has_hashes(copy))
}

/// Waits while the cluster is a copy that is being verified. Fails if its data is damaged, or if
/// the verification cannot run.
pub(crate) async fn require_verified(cx: &StepContext<App>, id: &ClusterId) -> Result<()> {
    let mut slot = None;
    let mut seconds = 0;
    let mut interrupted_seconds = 0;
    loop {
        let cluster = cx.app.cluster(id).await?;
        let Some(verification) = cluster.pending_verification() else { return Ok(()) };
        let name = &cluster.name;
        let must_give_up = match verification.state {
            VerificationState::Pending => seconds >= MAX_WAIT_SECONDS,
            VerificationState::Interrupted { .. } => {
                interrupted_seconds += 1;
                interrupted_seconds > MAX_INTERRUPTED_SECONDS
            }
            VerificationState::Damaged { .. } => true,
        };
        if must_give_up {
            let refresh = ActionKind::RefreshCopy.on(name);
            let skip = ActionKind::OptionSkipFinalBackup.on(name);
            let message = format!(
                "the copy {name} gets no backup and no replica, as {}; replace its data with \
                 {refresh}, or delete it with {}",
                verification.state, skip.command
            );
            return Err(
                Error::failed(ErrorCode::NotVerified, message).with_actions([refresh, skip])
            );
        }
        // While it waits, this operation does not count against the limit of parallel operations.
        if slot.is_none() {
            slot = Some(cx.release_slot());
        }
        cx.progress(None, &format!("waiting until the data of {name} is verified ({seconds} s)"));
        tokio::select! {
            () = cx.cancelled() => return Err(Error::conflict(ErrorCode::Cancelled, "cancelled")),
            () = tokio::time::sleep(Duration::from_secs(1)) => seconds += 1,
        }
    }
}

/// Ends the verification of a copy whose data a refresh has permanently replaced.
pub(crate) async fn discard(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    if topology.cluster.pending_verification().is_none() {
        return Ok(());
    }
    destroy::delete_own_directory(cx, &topology.primary()?.id, UNVERIFIED_LABEL.into()).await?;
    change_copy(&cx.app, &topology.cluster, |copy| copy.verification = None).await.map(drop)
}
