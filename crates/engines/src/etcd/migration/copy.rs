//! Writes the keys of a source to the cluster in transactions, and grants their leases.

use super::keys::{Entry, KeyScan, Store};
use crate::etcd::{
    api::{call, encode_key, root_api},
    config::QUOTA,
};
use mainstay_drivers::{Result, engine::Node, progress::Progress};
use mainstay_engine_support::start_parameters;
use mainstay_model::amount::parse_size;
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const ACTION: &str = "writing the keys";
/// The gRPC status codes for an oversized request, an unknown lease and a full database.
const INVALID_ARGUMENT: u64 = 3;
const NOT_FOUND: u64 = 5;
const RESOURCE_EXHAUSTED: u64 = 8;

/// Copies all keys to an empty cluster. Keys whose lease ends meanwhile are left out.
pub(super) async fn copy(source: &mut Store<'_>, node: &Node, progress: &Progress) -> Result<()> {
    let settings = start_parameters::in_force(node).await?;
    // An unknown limit counts as the lowest value that its setting allows. A batch fills at most
    // half of a request, unless a single key is larger.
    let max_keys = settings.get("max-txn-ops").and_then(|n| n.parse().ok()).unwrap_or(16_usize);
    let request_limit = settings.get("max-request-bytes").and_then(|size| parse_size(size));
    let max_bytes = request_limit.unwrap_or(64 << 10) as usize / 2;
    let mut scan = KeyScan::new();
    // For each lease seen so far: `true` if it was granted, and `false` if it had expired.
    let mut granted_leases: BTreeMap<String, bool> = BTreeMap::new();
    let mut batch = vec![];
    let mut batch_bytes = 0;
    while let Some(entry) = scan.next_entry(source).await? {
        if batch.len() >= max_keys || batch_bytes + entry.bytes() > max_bytes {
            write_batch(node, std::mem::take(&mut batch)).await?;
            batch_bytes = 0;
        }
        progress.add(entry.bytes() as u64);
        if let Some(id) = &entry.lease {
            if !granted_leases.contains_key(id) {
                let is_granted = grant_lease(source, node, id).await?;
                granted_leases.insert(id.clone(), is_granted);
            }
            if !granted_leases[id] {
                continue;
            }
        }
        batch_bytes += entry.bytes();
        batch.push(entry);
    }
    write_batch(node, batch).await
}

/// Grants a lease under its old ID, so that its owner can renew it. The lease gets its full TTL,
/// because the remaining time would become the TTL of all renewals. Returns `false` if the lease
/// has expired.
async fn grant_lease(source: &mut Store<'_>, node: &Node, id: &str) -> Result<bool> {
    let Some(ttl) = source.lease_ttl(id).await? else { return Ok(false) };
    call(&root_api(node), "granting a lease", "lease/grant", json!({ "ID": id, "TTL": ttl }))
        .await?;
    Ok(true)
}

fn put_request(entry: &Entry) -> Value {
    let lease = entry.lease.as_deref().unwrap_or("0");
    json!({ "request_put": { "key": encode_key(&entry.key), "value": entry.value, "lease": lease } })
}

/// Writes the keys in one transaction. An expired lease fails the whole transaction, which is then
/// repeated without that lease's keys.
async fn write_batch(node: &Node, mut batch: Vec<Entry>) -> Result<()> {
    while let Some(first_key) = batch.first().map(Entry::name) {
        let api = root_api(node);
        let request = json!({ "success": Value::from_iter(batch.iter().map(put_request)) });
        let response = api.fetch(Method::POST, "/v3/kv/txn", Some(&request)).await?;
        if response.status.is_success() {
            break;
        }
        let error = api.refusal_error(&format!("{ACTION} from {first_key} on"), &response);
        match response.body["code"].as_u64() {
            Some(NOT_FOUND) => {}
            Some(INVALID_ARGUMENT | RESOURCE_EXHAUSTED) => {
                return Err(error.with_hint(format!(
                    "raise the setting {QUOTA} if the database is full, or max-request-bytes if \
                     the value is too large, and restart the cluster"
                )));
            }
            _ => return Err(error),
        }
        let attempted = std::mem::take(&mut batch);
        let attempted_count = attempted.len();
        let mut cluster = Store::Node(node);
        for entry in attempted {
            let has_expired = match &entry.lease {
                Some(id) => cluster.lease_ttl(id).await?.is_none(),
                None => false,
            };
            if !has_expired {
                batch.push(entry);
            }
        }
        if batch.len() == attempted_count {
            return Err(error);
        }
    }
    Ok(())
}
