//! Empties the cluster of a migration. Its accounts are not keys, so they stay.

use crate::{
    etcd::api::{call, encoded, number, root, root_at},
    http::elements,
};
use mainstay_drivers::{Result, engine::Node};
use reqwest::Method;
use serde_json::json;
use std::time::Duration;

const ACTION: &str = "emptying the cluster";
const TIMEOUT: Duration = Duration::from_secs(600);
/// The gRPC code of a revision that is compacted already.
const OUT_OF_RANGE: u64 = 11;

/// Deletes all keys and leases, and frees their space: it would count against the quota of the next
/// attempt, and a full database would go on refusing writes.
pub(super) async fn clear(node: &Node) -> Result<()> {
    // Each call gets a new token, as one lasts only minutes.
    let api = || root(node).with_timeout(TIMEOUT);
    let all = json!({ "key": encoded([0]), "range_end": encoded([0]) });
    let deleted = call(&api(), ACTION, "kv/deleterange", all).await?;
    let leases = call(&api(), ACTION, "lease/leases", json!({})).await?;
    for lease in elements(&leases["leases"]) {
        let request = json!({ "ID": lease["ID"] });
        let answer = api().fetch(Method::POST, "/v3/lease/revoke", Some(&request)).await?;
        if !answer.status.is_success() && !answer.is_not_found() {
            return Err(api().refused(ACTION, &answer));
        }
    }
    let request = json!({ "action": "GET", "alarm": "NOSPACE" });
    let alarms = call(&api(), ACTION, "maintenance/alarm", request).await?;
    if number(&deleted["deleted"]) == 0 && elements(&alarms["alarms"]).count() == 0 {
        return Ok(());
    }
    let request = json!({ "revision": deleted["header"]["revision"], "physical": true });
    let answer = api().fetch(Method::POST, "/v3/kv/compaction", Some(&request)).await?;
    if !answer.status.is_success() && answer.body["code"] != OUT_OF_RANGE {
        return Err(api().refused(ACTION, &answer));
    }
    call(&api(), ACTION, "maintenance/defragment", json!({})).await?;
    for peer in node.plan.peers.iter().flatten() {
        // A node that is down must not block the rollback. A full one frees space at its start.
        if let Err(e) =
            call(&root_at(node, peer), ACTION, "maintenance/defragment", json!({})).await
        {
            tracing::warn!("{} was not defragmented: {e}", peer.name);
        }
    }
    for alarm in elements(&alarms["alarms"]) {
        let request =
            json!({ "action": "DEACTIVATE", "memberID": alarm["memberID"], "alarm": "NOSPACE" });
        call(&api(), ACTION, "maintenance/alarm", request).await?;
    }
    Ok(())
}
