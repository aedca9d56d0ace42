//! Compares each key, value and lease of a source with the cluster's.
//!
//! Leases end on both sides while no client renews them, so a key with a lease may be missing on
//! the side where its lease has ended.

use super::keys::{Entry, KeyScan, Store};
use crate::http_import::source_changed;
use mainstay_drivers::{Result, engine::Node, migration::MigratedData, progress::Progress};
use mainstay_model::{Error, Sensitive, text::pluralize};

fn mismatch_error(entry: &Entry, problem: &str) -> Error {
    Error::integrity(format!(
        "the key {} {problem}; start the migration again",
        Sensitive(entry.name())
    ))
}

fn source_written_error(entry: &Entry) -> Error {
    source_changed(&format!("the key {} was written", Sensitive(entry.name())))
}

/// Fails if a key differs, or if the source was written to after the revision `start_revision`.
pub(super) async fn compare(
    source: &mut Store<'_>,
    node: &Node,
    start_revision: u64,
    progress: &Progress,
) -> Result<MigratedData> {
    let mut cluster = Store::Node(node);
    let mut source_scan = KeyScan::new();
    let mut cluster_scan = KeyScan::new();
    let mut next_source = source_scan.next_entry(source).await?;
    let mut next_cluster = cluster_scan.next_entry(&mut cluster).await?;
    let mut equal_keys = 0_u64;
    let mut leased_keys = 0_u64;
    let mut expired_keys = 0_u64;
    loop {
        // Take the entry with the smaller key, or both entries if their keys are equal.
        let (original, copied) = match (&next_source, &next_cluster) {
            (Some(left), Some(right)) if left.key < right.key => (next_source.take(), None),
            (Some(left), Some(right)) if left.key > right.key => (None, next_cluster.take()),
            _ => (next_source.take(), next_cluster.take()),
        };
        match (&original, &copied) {
            (None, None) => break,
            (Some(entry), _) if entry.mod_revision > start_revision => {
                return Err(source_written_error(entry));
            }
            (Some(left), Some(right)) if left.value == right.value && left.lease == right.lease => {
                equal_keys += 1;
                leased_keys += u64::from(left.lease.is_some());
            }
            (Some(entry), Some(_)) => return Err(mismatch_error(entry, "differs in the cluster")),
            (Some(entry), None) if has_expired(&mut cluster, entry).await? => expired_keys += 1,
            (Some(entry), None) => return Err(mismatch_error(entry, "is missing in the cluster")),
            (None, Some(entry)) if has_expired(source, entry).await? => expired_keys += 1,
            (None, Some(entry)) => {
                return Err(source_changed(&format!(
                    "the key {} was deleted",
                    Sensitive(entry.name())
                )));
            }
        }
        if let Some(entry) = &original {
            progress.add(entry.bytes() as u64);
            next_source = source_scan.next_entry(source).await?;
        }
        if copied.is_some() {
            next_cluster = cluster_scan.next_entry(&mut cluster).await?;
        }
    }
    // The keys that were compared first may have changed since.
    let (keys, revision) = source.count_and_revision().await?;
    if revision != start_revision {
        if let Some(entry) = source.find_written_after(start_revision).await? {
            return Err(source_written_error(&entry));
        }
        // Keys with a lease may have expired, so only missing keys without one count as deleted.
        if keys < equal_keys && count_unleased(source).await? < equal_keys - leased_keys {
            return Err(source_changed("keys were deleted"));
        }
    }
    let mut notes = vec![];
    if leased_keys > 0 {
        notes.push(format!(
            "the leases of {} started again with their full TTL; such keys are deleted unless a \
             client renews their lease",
            pluralize(leased_keys, "key")
        ));
    }
    if expired_keys > 0 {
        let keys = pluralize(expired_keys, "key");
        notes.push(format!("{keys} expired on one side during the migration"));
    }
    Ok(MigratedData { tables: 0, rows: Some(cluster.count_and_revision().await?.0), notes })
}

/// Counts the keys that cannot expire.
async fn count_unleased(store: &mut Store<'_>) -> Result<u64> {
    let mut scan = KeyScan::new();
    let mut keys = 0;
    while let Some(entry) = scan.next_entry(store).await? {
        keys += u64::from(entry.lease.is_none());
    }
    Ok(keys)
}

async fn has_expired(store: &mut Store<'_>, entry: &Entry) -> Result<bool> {
    match &entry.lease {
        Some(id) => Ok(store.lease_ttl(id).await?.is_none()),
        None => Ok(false),
    }
}
