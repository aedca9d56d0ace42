//! Writes the keys of a source to the cluster in transactions, and grants their leases.

use super::keys::{Entry, Scan, Store};
use crate::etcd::{
    api::{call, encoded, root},
    config::QUOTA,
};
use mainstay_drivers::{Result, engine::Node, progress::Progress};
use mainstay_engine_support::start_parameters;
use mainstay_model::amount::parse_size;
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const ACTION: &str = "writing the keys";
/// The gRPC codes of a request that is too large, of an unknown lease, and of a full database.
const INVALID_ARGUMENT: u64 = 3;
const NOT_FOUND: u64 = 5;
const RESOURCE_EXHAUSTED: u64 = 8;

/// Copies all keys to an empty cluster. Keys whose lease ends meanwhile are left out.
pub(super) async fn copy(from: &mut Store<'_>, node: &Node, progress: &Progress) -> Result<()> {
    let settings = start_parameters::in_force(node).await?;
    let most_keys = settings.get("max-txn-ops").and_then(|n| n.parse().ok()).unwrap_or(16_usize);
    let most_bytes = settings.get("max-request-bytes").and_then(|size| parse_size(size));
    let most_bytes = most_bytes.unwrap_or(64 << 10) as usize / 2;
    let mut scan = Scan::new();
    let mut leases: BTreeMap<String, bool> = BTreeMap::new();
    let mut batch = vec![];
    let mut bytes = 0;
    while let Some(entry) = scan.next_entry(from).await? {
        if batch.len() >= most_keys || bytes + entry.bytes() > most_bytes {
            write(node, std::mem::take(&mut batch)).await?;
            bytes = 0;
        }
        progress.add(entry.bytes() as u64);
        if let Some(id) = &entry.lease {
            if !leases.contains_key(id) {
                let is_granted = grant(from, node, id).await?;
                leases.insert(id.clone(), is_granted);
            }
            if !leases[id] {
                continue;
            }
        }
        bytes += entry.bytes();
        batch.push(entry);
    }
    write(node, batch).await
}

/// Grants a lease under its old ID, so that its owner can renew it. The remaining time would become
/// the TTL of all renewals, so the lease gets its full one. Returns `false` if it has ended.
async fn grant(from: &mut Store<'_>, node: &Node, id: &str) -> Result<bool> {
    let Some(ttl) = from.lease_ttl(id).await? else { return Ok(false) };
    call(&root(node), "granting a lease", "lease/grant", json!({ "ID": id, "TTL": ttl })).await?;
    Ok(true)
}

fn put(entry: &Entry) -> Value {
    let lease = entry.lease.as_deref().unwrap_or("0");
    json!({ "request_put": { "key": encoded(&entry.key), "value": entry.value, "lease": lease } })
}

/// One expired lease fails the whole transaction, which is then repeated without its keys.
async fn write(node: &Node, mut batch: Vec<Entry>) -> Result<()> {
    while let Some(first) = batch.first().map(Entry::name) {
        let api = root(node);
        let request = json!({ "success": Value::from_iter(batch.iter().map(put)) });
        let answer = api.fetch(Method::POST, "/v3/kv/txn", Some(&request)).await?;
        if answer.status.is_success() {
            break;
        }
        let refused = api.refused(&format!("{ACTION} from {first} on"), &answer);
        match answer.body["code"].as_u64() {
            Some(NOT_FOUND) => {}
            Some(INVALID_ARGUMENT | RESOURCE_EXHAUSTED) => {
                return Err(refused.with_hint(format!(
                    "raise the setting {QUOTA} if the database is full, or max-request-bytes if \
                     the value is too large, and restart the cluster"
                )));
            }
            _ => return Err(refused),
        }
        let tried = std::mem::take(&mut batch);
        let before = tried.len();
        let mut cluster = Store::Node(node);
        for entry in tried {
            let has_expired = match &entry.lease {
                Some(id) => cluster.lease_ttl(id).await?.is_none(),
                None => false,
            };
            if !has_expired {
                batch.push(entry);
            }
        }
        if batch.len() == before {
            return Err(refused);
        }
    }
    Ok(())
}
