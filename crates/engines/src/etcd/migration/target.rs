//! Empties the cluster of a migration. Its accounts are not keys, so they stay.

use crate::{
    etcd::api::{call, encode_key, parse_number, peer_root_api, root_api},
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

/// Deletes all keys and leases, and frees their space. Otherwise the space would count against the
/// quota in the next attempt, and a full database would keep refusing writes.
pub(super) async fn clear(node: &Node) -> Result<()> {
    // Each call gets a new token, because a token is valid only for minutes.
    let api = || root_api(node).with_timeout(TIMEOUT);
    let all_keys = json!({ "key": encode_key([0]), "range_end": encode_key([0]) });
    let deleted = call(&api(), ACTION, "kv/deleterange", all_keys).await?;
    let leases = call(&api(), ACTION, "lease/leases", json!({})).await?;
    for lease in elements(&leases["leases"]) {
        let request = json!({ "ID": lease["ID"] });
        let response = api().fetch(Method::POST, "/v3/lease/revoke", Some(&request)).await?;
        if !response.status.is_success() && !response.is_not_found() {
            return Err(api().refusal_error(ACTION, &response));
        }
    }
    let request = json!({ "action": "GET", "alarm": "NOSPACE" });
    let alarms = call(&api(), ACTION, "maintenance/alarm", request).await?;
    if parse_number(&deleted["deleted"]) == 0 && elements(&alarms["alarms"]).count() == 0 {
        return Ok(());
    }
    let request = json!({ "revision": deleted["header"]["revision"], "physical": true });
    let response = api().fetch(Method::POST, "/v3/kv/compaction", Some(&request)).await?;
    if !response.status.is_success() && response.body["code"] != OUT_OF_RANGE {
        return Err(api().refusal_error(ACTION, &response));
    }
    call(&api(), ACTION, "maintenance/defragment", json!({})).await?;
    for peer in node.plan.peers.iter().flatten() {
        // A node that is down must not block the rollback. A full node frees space when it starts.
        if let Err(e) =
            call(&peer_root_api(node, peer), ACTION, "maintenance/defragment", json!({})).await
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
