//! Verbs for WAL archives.

use super::{Done, ShardSource, SpoolStatus, StoredWalPart, Verb, peers::RepositoryRights};
use mainstay_drivers::{
    engine::NodePlan,
    storage::{RepositoryRef, SnapshotLabel},
};
use mainstay_model::{ClusterId, NodeId, Secret, Time, node::WalPosition, shard::HashSlots};
use serde::{Deserialize, Serialize};

verbs! {
    /// Keeps the running primary's WAL flowing into the spool, the local buffer of the WAL archive,
    /// for `chain`; a different WAL chain starts with an empty spool. Deletes spooled WAL
    /// before `trim_before`, and the oldest WAL while the spool exceeds `limit_bytes`. The running
    /// nodes in `others` stop retaining WAL for the archive.
    SpoolWal as "KeepLog" { plan: NodePlan, others: Vec<NodePlan>, #[serde(rename = "line")] chain: String, trim_before: u64, limit_bytes: u64 } -> SpoolStatus where on plan.id;
    /// Like `SpoolWal`, for the primaries of all shards that have slots. For the first host only.
    /// The WAL that a shard has not delivered yet may take `shard_limit_bytes` on its own host.
    SpoolShardWal { cluster: ClusterId, shards: Vec<(ShardSource, HashSlots)>, chain: String, trim_before: u64, limit_bytes: u64, shard_limit_bytes: u64 } -> SpoolStatus;
    /// Streams the WAL of a shard's primary after the position `after`, or begins a WAL chain, for a
    /// host that knows the `password` of the replicas. `reader` is the state with which the changes
    /// in that WAL are read.
    StreamShardWal { node: NodeId, password: Secret, after: Option<u64>, reader: Option<Vec<u8>>, limit_bytes: u64 } -> Done;
    /// Makes a former primary of a shard delete what it has kept for the WAL archive.
    ReleaseShardWal { plan: NodePlan } -> Done where on plan.id;
    /// Stores the spooled WAL of `chain` after `from` and up to `to` as one part, which
    /// counts only once it was read back. Idempotent for the same `label.backup`. Then deletes the
    /// superseded snapshots in `garbage`, if possible.
    StoreWalPart as "StoreLog" { plan: NodePlan, #[serde(rename = "line")] chain: String, repository: RepositoryRef, label: SnapshotLabel, from: u64, to: WalPosition, until: Time, garbage: Vec<String> } -> StoredWalPart where on plan.id, using wal_repositories;
    /// Stops the cluster's WAL archiving on this host and deletes the spool. The running nodes in
    /// `nodes` stop retaining WAL for it.
    ReleaseWal as "ReleaseLog" { cluster: ClusterId, nodes: Vec<NodePlan> } -> Done;
    /// Makes the running replicas retain their WAL from `from`, in case one is promoted. The
    /// primary is on another host, so a spool that is left on this host is deleted.
    RetainWal as "HoldLog" { cluster: ClusterId, replicas: Vec<NodePlan>, from: u64 } -> Done;
    /// Starts a new spool for `chain` with a new primary's WAL, continuing the archive of
    /// an earlier primary. Returns the reason if that is not possible.
    ResumeWalArchiving as "ResumeLog" { plan: NodePlan, #[serde(rename = "line")] chain: String, after: mainstay_drivers::wal_archive::WalArchiveEnd } -> Option<String> where on plan.id;
    /// Stops the cluster's WAL receiver on this host and streams its spool, the local buffer of the
    /// WAL archive, for the new primary's host. Fails unless the spool belongs to the WAL history
    /// `chain`.
    SendSpool { cluster: ClusterId, #[serde(rename = "line")] chain: String } -> Done;
    /// Replaces this host's spool, the local buffer of the cluster's WAL archive, with the input
    /// that `SendSpool` streamed. `chain` is the ID of its WAL history.
    ReceiveSpool { plan: NodePlan, #[serde(rename = "line")] chain: String } -> Done where on plan.id;
}

fn wal_repositories(verb: &mut StoreWalPart) -> (Vec<&mut RepositoryRef>, RepositoryRights) {
    (
        vec![&mut verb.repository],
        RepositoryRights { store: Some(verb.label.backup.clone()), delete: verb.garbage.clone() },
    )
}
