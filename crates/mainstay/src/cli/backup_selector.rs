//! Finds the backup that the arguments select: by its ID, or as the latest one of a cluster.

use crate::{
    args::backup::Selector,
    exit::{Failure, Outcome},
    output::{local, note},
    session::Session,
};
use mainstay_api_types::routes;
use mainstay_model::restore::is_latest;

/// The ID of the selected backup.
pub(super) async fn resolve(s: &Session, selector: Selector) -> Outcome<String> {
    match (is_latest(&selector.backup), selector.from_cluster) {
        (false, None) => Ok(selector.backup),
        (false, Some(_)) => {
            Err(Failure::usage("--from-cluster needs `latest` in place of the backup's ID"))
        }
        (true, None) => {
            Err(Failure::usage("`latest` needs a cluster; name it with --from-cluster"))
        }
        (true, Some(cluster)) => find_latest(s, &cluster).await,
    }
}

async fn find_latest(s: &Session, cluster: &str) -> Outcome<String> {
    let backup = s.get(routes::show_latest_backup(cluster)).await?;
    note(format!(
        "latest: using backup {} from {}",
        backup.id,
        local(backup.data_as_of.unwrap_or(backup.created_at))
    ));
    Ok(backup.id)
}
