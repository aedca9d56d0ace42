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
    /// Before a restore to a node that may be lost: where its directory is gone it is made anew, empty,
    /// and what was known of its data is forgotten. Where it is there nothing is done.
    ReclaimNode { plan: NodePlan } -> Done where on plan.id;
    /// Writes the snapshot beside the live data, below the node's root as `label`, checks it
    /// against its file list, starts it isolated, ends recovery with the plan's accounts and names,
    /// compares counts, stops it. After that the directory is ready to be swapped in. Half done
    /// (an interrupted call) is done again from the start. The live data is not touched.
    /// With a drill, more is asked of it while it runs, and of its log: see [`RestoredBeside::proof`].
    /// With `replay` the log is fetched too, and replayed to its moment before the checks.
    /// With `accept_differences`, counts that differ are failed checks in the reply instead of an error.
    /// With `slots`, only their keys are restored; without, those of all shards of the backup.
    RestoreBeside { plan: NodePlan, repository: RepositoryRef, snapshot: String, label: String, #[serde(default)] drill: Option<Drill>, #[serde(default)] replay: Option<Replay>, #[serde(default)] accept_differences: bool, #[serde(default)] slots: Option<HashSlots> } -> RestoredBeside where on plan.id, using of_restore;
    /// Runs a user's script on what `RestoreBeside` left in `label`, isolated as there, and once only where it succeeds.
    /// Where it fails, that data must not be served. Says what was left out because the script does not reach it.
    MaskBeside { plan: NodePlan, label: String, script: String, keep_databases: Vec<String> } -> Vec<String> where on plan.id;
    /// An error if the running node can never answer one of these assertions, such as for its syntax.
    CheckAssertions { plan: NodePlan, assertions: Vec<Assertion> } -> Done where on plan.id;
    /// A user's assertions, asked of the running node: one check each, in their order.
    Assert { plan: NodePlan, assertions: Vec<Assertion> } -> Vec<Check> where on plan.id;
    /// With the node stopped: `data` becomes `aside`, `label` becomes `data`. Done already when
    /// `label` is gone and `aside` is there. With `label` empty only puts `data` aside.
    SwapData { plan: NodePlan, label: String, aside: String } -> Done where on plan.id;
    /// The reverse of `SwapData`: `aside` becomes `data` again, what was `data` becomes `label`.
    SwapBack { plan: NodePlan, label: String, aside: String } -> Done where on plan.id;
    /// Removes a directory that `RestoreBeside` or `SwapData` left under the node's root. Never `data`.
    DropBeside { node: NodeId, label: String } -> Done where on node;

    /// An error if the running primary `target` cannot take the part. Otherwise how many rows the backup has of it, as far
    /// as its facts tell.
    CheckPart { target: NodePlan, facts: Facts, part: Part } -> Option<u64> where on target.id;
    /// Like `restore`, on a temporary node, but only with the files that `subset` needs. If the reply is `Full`, nothing was
    /// restored, and the caller has to send `restore` itself.
    RestorePart { restore: RestoreBeside, subset: Subset } -> RestoredFiles where on restore.plan.id, using of_part;
    /// Copies the part out of what `RestoreBeside` left as `label`, under the name of its stage.
    CopyPart { plan: NodePlan, label: String, target: NodePlan, part: Part } -> Copied where on target.id;
    /// Publishes the copy, or takes it back.
    PlacePart { target: NodePlan, part: Part, placing: Placing } -> Done where on target.id;
    /// What `RestoreBeside` left as `label` runs for so long. The next three verbs work only meanwhile.
    KeepOpen { plan: NodePlan, label: String, seconds: u64 } -> Done where on plan.id;
    ListContents { plan: NodePlan, label: String } -> BackupContents where on plan.id;
    /// A query that only reads.
    QueryOpened { plan: NodePlan, label: String, query: String } -> String where on plan.id;
    /// Streams a table as a file (chunks).
    ExportPart { plan: NodePlan, label: String, name: String, format: ExportFormat } -> Done where on plan.id;
}

fn of_part(verb: &mut RestorePart) -> (Vec<&mut RepositoryRef>, Rights) {
    of_restore(&mut verb.restore)
}

fn of_restore(verb: &mut RestoreBeside) -> (Vec<&mut RepositoryRef>, Rights) {
    (std::iter::once(&mut verb.repository).chain(verb.replay.as_mut().map(|replay| &mut replay.repository)).collect(), Rights::default())
}
