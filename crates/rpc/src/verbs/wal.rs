//! Verbs for WAL archives.

use super::{Done, KeptLog, StoredLog, Verb, peers::Rights};
use mainstay_drivers::{
    engine::NodePlan,
    storage::{RepositoryRef, SnapshotLabel},
};
use mainstay_model::{ClusterId, NodeId, Time, node::Position};
use serde::{Deserialize, Serialize};

verbs! {
    /// The log of the running primary is taken over as it is written, for this line; another line begins
    /// anew. What lies before `trim_before` is removed from the spool, and the oldest of it where it
    /// takes more than `limit_bytes`.
    /// Those of `others` that run hold no log for it.
    KeepLog { plan: NodePlan, others: Vec<NodePlan>, line: String, trim_before: u64, limit_bytes: u64 } -> KeptLog where on plan.id;
    /// Stores what the spool of this line holds after `from` and up to `to`, read back before it counts.
    /// `label.backup` makes it one part however often it is asked for. `garbage` is removed after that, where that can be done.
    StoreLog { plan: NodePlan, line: String, repository: RepositoryRef, label: SnapshotLabel, from: u64, to: Position, until: Time, garbage: Vec<String> } -> StoredLog where on plan.id, using of_log;
    /// Nothing of the cluster's log is taken over any more and the spool is gone; those of `nodes` that
    /// run hold no log for it.
    ReleaseLog { cluster: ClusterId, nodes: Vec<NodePlan> } -> Done;
    /// Those of the replicas that run hold their log from there on, for when one of them becomes the primary. The primary is on another
    /// host, so nothing is taken over here.
    HoldLog { cluster: ClusterId, replicas: Vec<NodePlan>, from: u64 } -> Done;
    /// The spool of this line begins anew with the log of a new primary, after what was archived of an earlier one. The reply says why
    /// that is not possible.
    ResumeLog { plan: NodePlan, line: String, after: mainstay_drivers::wal_archive::Archived } -> Option<String> where on plan.id;
    /// Ends the taking over of the log here, and streams the spool of this line (chunks).
    SendSpool { cluster: ClusterId, line: String } -> Done;
    /// What `SendSpool` streamed (input) is the spool of this line here from now on.
    ReceiveSpool { plan: NodePlan, line: String } -> Done where on plan.id;
}

fn of_log(verb: &mut StoreLog) -> (Vec<&mut RepositoryRef>, Rights) {
    (vec![&mut verb.repository], Rights { store: Some(verb.label.backup.clone()), delete: verb.garbage.clone() })
}
