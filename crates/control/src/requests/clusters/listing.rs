//! Lists and shows clusters.

use crate::requests::{
    call::{self, Call, Reply},
    clusters::{self, copy_tokens, lookup::cluster_etag, offered_remedies, view},
};
use mainstay_api_types as dto;
use mainstay_model::{Result, cluster::Cluster};

pub async fn list_clusters(call: Call) -> Result<dto::List<dto::Cluster>> {
    if let Some(scope) = &call.actor.copy_scope {
        return copy_tokens::list_own(&call, scope).await;
    }
    let deleted = call.query.is_true("deleted");
    let page = clusters::list(&call.app, &call.project.id, deleted, &call.query.paging()?).await?;
    let hosts = view::all_hosts(&call.app).await;
    Ok(call::list(page, |state| view::cluster(state, &hosts)))
}

pub async fn show_cluster(call: Call, id: String) -> Result<Reply> {
    reply_with_cluster(&call, &call.cluster(&id).await?).await
}

/// Answers with the cluster and its remedies (suggested repairs), redacted for a limited token.
pub(super) async fn reply_with_cluster(call: &Call, cluster: &Cluster) -> Result<Reply> {
    let state = clusters::show(&call.app, cluster).await?;
    let hosts = view::all_hosts(&call.app).await;
    let remedies = offered_remedies::for_view(&call.app, &call.actor, &state).await;
    let mut shown = dto::Cluster { remedies, ..view::cluster(state, &hosts) };
    for alert in &mut shown.alerts {
        if alert.kind.known().is_some_and(offered_remedies::is_about_health) {
            alert.remedies.clone_from(&shown.remedies);
        }
    }
    Reply::tagged(cluster_etag(cluster), view::redact_cluster(&call.actor, shown))
}
