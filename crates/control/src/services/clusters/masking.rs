//! Decides whose data a masked copy takes.
//!
//! A *masked copy* is a cluster with the data of another one, in which a script has replaced
//! sensitive values.

use crate::App;
use mainstay_model::{
    ClusterId, Error, OptionalExtension, Result,
    cluster::{Cluster, CopyConfig},
};

/// Whether the data of the cluster `from` has passed the script of this masked copy already,
/// because `from` is another copy of the same source.
pub(crate) async fn is_masked_alike(
    app: &App,
    cluster: &Cluster,
    from: &ClusterId,
) -> Result<bool> {
    let Some(own) = cluster.setup.copy.as_ref().filter(|_| cluster.is_masked()) else {
        return Ok(false);
    };
    let other = app.cluster(from).await.optional()?;
    Ok(other
        .and_then(|other| other.setup.copy)
        .is_some_and(|other| masks_at_least_as_much(&other, own)))
}

/// Whether `other` runs the same script on the same source as `own`, keeps no further database
/// unmasked, and is no more tolerant of a script that changes nothing.
fn masks_at_least_as_much(other: &CopyConfig, own: &CopyConfig) -> bool {
    other.source == own.source
        && other.script == own.script
        && other.keep_databases.iter().all(|name| own.keep_databases.contains(name))
        && (own.allow_no_changes || !other.allow_no_changes)
}

/// Checks that the cluster may get data on which no masking script will run. `from` is the cluster
/// that had the data, or `None` for an import. A copy that a limited token can read takes only its
/// own data. Any other masked copy also takes imports, and data that is masked alike.
pub(crate) async fn require_unmasked_data_allowed(
    app: &App,
    cluster: &Cluster,
    from: Option<&ClusterId>,
) -> Result<()> {
    if from == Some(&cluster.id) {
        return Ok(());
    }
    let name = &cluster.name;
    let token = cluster.setup.copy.as_ref().and_then(|copy| copy.token.as_ref());
    let why = match (token, from) {
        (Some(token), _) => {
            format!("the limited token {token} can read {name}, and this data would not be masked")
        }
        (None, Some(from)) if cluster.is_masked() => {
            if is_masked_alike(app, cluster, from).await? {
                return Ok(());
            }
            format!("cluster {name} is a masked copy, and this data would not be masked")
        }
        (None, _) => return Ok(()),
    };
    Err(Error::invalid("to", why).with_hint("choose another cluster"))
}
