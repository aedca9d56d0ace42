//! Verbs for restores.

use super::{Done, Drill, Replay, RestoredBeside, Verb, peers::Rights};
use mainstay_drivers::{
    engine::NodePlan,
    extract::{Copied, Part, Placing},
    partial::Subset,
    storage::RepositoryRef,
};
use mainstay_model::{
    NodeId,
    assertion::Assertion,
    backup::{Check, Facts},
    contents::{BackupContents, ExportFormat},
    output::RestoredFiles,
    shard::HashSlots,
};
use serde::{Deserialize, Serialize};

verbs! {
    /// Prepares a possibly lost node for a restore. If its directory is gone, creates an empty one
    /// and resets the agent's record of its data. Otherwise does nothing.
    ReclaimNode { plan: NodePlan } -> Done where on plan.id;
    /// Stages a restore in the directory `label` below the node's root, without touching the live
    /// data. It writes the snapshot, checks it against its file list, starts it isolated, ends
    /// recovery with the plan's accounts and names, compares counts, and stops it. The directory is
    /// then ready for `SwapData`. After an interrupted call it starts over.
    ///
    /// With `drill`, it also runs the checks of a restore test: see [`RestoredBeside::proof`]. With
    /// `replay`, WAL is fetched and replayed to the target time before the checks. With
    /// `accept_differences`, differing counts are failed checks in the reply instead of an error.
    /// With `slots`, only the keys of these hash slots are restored; otherwise those of all shards
    /// of the backup.
    RestoreBeside { plan: NodePlan, repository: RepositoryRef, snapshot: String, label: String, #[serde(default)] drill: Option<Drill>, #[serde(default)] replay: Option<Replay>, #[serde(default)] accept_differences: bool, #[serde(default)] slots: Option<HashSlots> } -> RestoredBeside where on plan.id, using of_restore;
    /// Runs a user's masking script on the data that `RestoreBeside` staged in `label`, in an
    /// isolated instance. After a success it is not run again; after a failure the data must not be
    /// served. Returns what was left out because the script cannot reach it.
    MaskBeside { plan: NodePlan, label: String, script: String, keep_databases: Vec<String> } -> Vec<String> where on plan.id;
    /// Fails if the running node can never run one of these assertions, for example because of a
    /// syntax error.
    CheckAssertions { plan: NodePlan, assertions: Vec<Assertion> } -> Done where on plan.id;
    /// Runs a user's assertions on the running node. Returns one check for each, in their order.
    Assert { plan: NodePlan, assertions: Vec<Assertion> } -> Vec<Check> where on plan.id;
    /// Renames the stopped node's `data` to `aside`, and `label` to `data`. Does nothing if `label`
    /// is gone and `aside` exists. With an empty `label`, it only renames `data`.
    SwapData { plan: NodePlan, label: String, aside: String } -> Done where on plan.id;
    /// Undoes `SwapData`: renames `data` to `label`, and `aside` to `data`.
    SwapBack { plan: NodePlan, label: String, aside: String } -> Done where on plan.id;
    /// Removes a directory that `RestoreBeside` or `SwapData` left under the node's root. Never
    /// `data`.
    DropBeside { node: NodeId, label: String } -> Done where on node;

    /// Fails if the running primary `target` cannot accept the part. Returns the part's row count,
    /// if the backup's facts have it.
    CheckPart { target: NodePlan, facts: Facts, part: Part } -> Option<u64> where on target.id;
    /// Like `restore`, on a temporary node, but only with the files that `subset` needs. If the
    /// reply is `Full`, nothing was restored, and the caller has to send `restore` itself.
    RestorePart { restore: RestoreBeside, subset: Subset } -> RestoredFiles where on restore.plan.id, using of_part;
    /// Copies the part from the data that `RestoreBeside` staged in `label` to `target`, under the
    /// staging name `part.stage`.
    CopyPart { plan: NodePlan, label: String, target: NodePlan, part: Part } -> Copied where on target.id;
    /// Publishes, withdraws or finishes the copy, as `placing` says.
    PlacePart { target: NodePlan, part: Part, placing: Placing } -> Done where on target.id;
    /// Runs an isolated instance on the data staged in `label`, and returns after `seconds`. The
    /// next three verbs work only meanwhile.
    KeepOpen { plan: NodePlan, label: String, seconds: u64 } -> Done where on plan.id;
    ListContents { plan: NodePlan, label: String } -> BackupContents where on plan.id;
    /// Runs a read-only query on the instance of `KeepOpen`.
    QueryOpened { plan: NodePlan, label: String, query: String } -> String where on plan.id;
    /// Streams a table as a file (chunks).
    ExportPart { plan: NodePlan, label: String, name: String, format: ExportFormat } -> Done where on plan.id;
}

fn of_part(verb: &mut RestorePart) -> (Vec<&mut RepositoryRef>, Rights) {
    of_restore(&mut verb.restore)
}

fn of_restore(verb: &mut RestoreBeside) -> (Vec<&mut RepositoryRef>, Rights) {
    (
        std::iter::once(&mut verb.repository)
            .chain(verb.replay.as_mut().map(|replay| &mut replay.repository))
            .collect(),
        Rights::default(),
    )
}
