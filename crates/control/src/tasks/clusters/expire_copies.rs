//! Deletes copies of clusters that have expired.

use crate::{
    Actor, App,
    requests::{
        clusters::{self, Deletion},
        restores::reconcile::RECOVERED_AT,
    },
    services::clusters::{change_copy, topology::cached_clusters},
};
use mainstay_model::{ErrorKind, Result, Time};

/// No copy is deleted for this long after Mainstay's own database was recovered. It may have an
/// expiry that was extended or removed later, and users need time to repeat that change.
const DAYS_AFTER_RECOVERY: i64 = 3;
/// If a copy is overdue by more than this, the clock may have jumped. The copy then stays this
/// long, so that the clock can be corrected.
const GRACE_SECONDS: i64 = 3600;

/// Starts the deletion of each expired copy that is neither protected nor in use. A failure does
/// not stop the others; the last one is returned.
pub async fn all(app: &App) -> Result<()> {
    let recovered_at = app.stored_value(RECOVERED_AT).await?;
    if recovered_at
        .as_deref()
        .and_then(Time::parse)
        .is_some_and(|at| app.now() < at.plus_days(DAYS_AFTER_RECOVERY))
    {
        return Ok(());
    }
    let mut result = Ok(());
    for topology in cached_clusters(app).await?.not_deleting() {
        let cluster = &topology.cluster;
        let is_due = cluster.expires_at().is_some_and(|at| at <= app.now());
        if !is_due
            || cluster.protected
            || app.runner.lock_holder(cluster.id.as_str()).await?.is_some()
        {
            continue;
        }
        if cluster.expires_at().is_some_and(|at| at.plus_seconds(GRACE_SECONDS) < app.now()) {
            let later = app.now().plus_seconds(GRACE_SECONDS);
            change_copy(app, cluster, |copy| {
                copy.expires_at = copy.expires_at.map(|at| at.max(later))
            })
            .await?;
            continue;
        }
        // Backups that somebody made of the copy go to the recycle bin with it.
        let deletion = Deletion {
            skip_final_backup: true,
            confirm: Some(cluster.name.to_string()),
            ..Deletion::default()
        };
        match clusters::delete(app, &Actor::mainstay(), cluster, deletion).await {
            Ok(_) => {
                tracing::info!(cluster = %cluster.name, "the copy has expired and is being deleted")
            }
            // It was extended, protected or locked just now.
            Err(e) if e.kind == ErrorKind::Conflict => {}
            Err(e) => {
                result =
                    Err(e
                        .context(format!("the expired copy {} could not be deleted", cluster.name)))
            }
        }
    }
    result
}
