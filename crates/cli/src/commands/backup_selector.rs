//! Finds the backup that the arguments select: by its ID, or as the latest one of a cluster.

use crate::{
    args::backup::BackupSelector,
    exit::{Failure, Outcome},
    output::{local_time, note},
    session::Session,
};
use mainstay_api_types::{Backup, routes};
use mainstay_model::restore::is_latest;
use std::fmt::Display;

/// Returns the ID of the selected backup.
pub(super) async fn resolve(session: &Session, selector: BackupSelector) -> Outcome<String> {
    match (is_latest(&selector.backup), selector.from_cluster) {
        (false, None) => Ok(selector.backup),
        (false, Some(_)) => {
            Err(Failure::usage("--from-cluster needs `latest` in place of the backup's ID"))
        }
        (true, None) => {
            Err(Failure::usage("`latest` needs a cluster; name it with --from-cluster"))
        }
        (true, Some(cluster)) => find_latest(session, &cluster).await,
    }
}

pub(super) async fn find_latest(session: &Session, cluster: &str) -> Outcome<String> {
    let backup = session.get(routes::show_latest_backup(cluster)).await?;
    note(format!("latest: using {}", describe(&backup)));
    Ok(backup.id)
}

/// Says which backup the server has chosen. The restore does not depend on this, so a backup that
/// cannot be looked up is named without its time.
pub(super) async fn note_backup(session: &Session, id: &str, until: Option<impl Display>) {
    let backup = match session.get(routes::show_backup(id)).await {
        Ok(backup) => describe(&backup),
        Err(_) => format!("backup {id}, whose time could not be read"),
    };
    let replay =
        until.map(|until| format!(", and the later changes up to {until}")).unwrap_or_default();
    note(format!("using {backup}{replay}"));
}

/// Says which backup a finished restore has used.
pub(super) async fn note_backup_of_restore(session: &Session, id: &str) {
    match session.get(routes::show_restore(id)).await {
        Ok(restore) => note_backup(session, &restore.backup, restore.until.map(local_time)).await,
        Err(_) => note(format!("to see which backup was restored: mainstay restore show {id}")),
    }
}

fn describe(backup: &Backup) -> String {
    format!(
        "backup {} from {}",
        backup.id,
        local_time(backup.data_as_of.unwrap_or(backup.created_at))
    )
}
