//! Verbs for restores.

use super::{Done, RestoreTestOptions, StagedData, Verb, WalReplay, peers::RepositoryRights};
use mainstay_drivers::{
    engine::NodePlan,
    extract::{CopiedItem, ExtractAction, ExtractSpec, MissingRowsSpec},
    partial::RestoreSubset,
    storage::RepositoryRef,
};
use mainstay_model::{
    NodeId,
    assertion::Assertion,
    backup::{BackupMetadata, Check},
    backup_contents::{BackupContents, ExportFormat, MissingRows},
    output::RestoredFiles,
    shard::HashSlots,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

verbs! {
    /// Prepares a node whose data may be lost for a restore. If its directory is gone, kills its
    /// process, creates an empty directory and resets the agent's record of its data. Otherwise
    /// does nothing.
    ReclaimNode { plan: NodePlan } -> Done where on plan.id;
    /// Stages a restore in the directory `label` below the node's root, without touching the live
    /// data. It writes the snapshot, checks it against its file list, starts it isolated, ends
    /// recovery with the plan's accounts and names, compares counts, and stops it. The directory is
    /// then ready for `SwapData`. After an interrupted call it starts over.
    ///
    /// With `restore_test`, it also runs the checks of a restore test: see
    /// [`StagedData::test_checks`]. With `replay`, WAL is fetched and replayed to the target time
    /// before the checks. With `accept_differences`, differing counts are failed checks in the
    /// reply instead of an error. With `slots`, only the keys of these hash slots are restored;
    /// otherwise those of all shards of the backup.
    StageRestore as "RestoreBeside" { plan: NodePlan, repository: RepositoryRef, snapshot: String, label: String, #[serde(default, rename = "drill")] restore_test: Option<RestoreTestOptions>, #[serde(default)] replay: Option<WalReplay>, #[serde(default)] accept_differences: bool, #[serde(default)] slots: Option<HashSlots> } -> StagedData where on plan.id, using restore_repositories;
    /// Runs a user's masking script on the data that `StageRestore` staged in `label`, in an
    /// isolated instance. After a success it is not run again; after a failure or an interruption
    /// the data has to be staged again. A script that changes no row fails, unless
    /// `allow_no_changes` is set. Returns the rows that each statement changed, and what was left
    /// out because the script cannot reach it. With `is_masked_already`, the data has passed the
    /// script in another copy, and only that is recorded.
    MaskStagedData as "MaskBeside" { plan: NodePlan, label: String, script: String, keep_databases: Vec<String>, #[serde(default)] source_settings: BTreeMap<String, String>, #[serde(default)] allow_no_changes: bool, #[serde(default)] is_masked_already: bool } -> Vec<String> where on plan.id;
    /// Fails if the running node can never run one of these assertions, the user's check queries
    /// for restore tests, for example because of a syntax error.
    CheckAssertions { plan: NodePlan, assertions: Vec<Assertion> } -> Done where on plan.id;
    /// Runs a user's assertions on the running node. Returns one check for each, in their order.
    RunAssertions as "Assert" { plan: NodePlan, assertions: Vec<Assertion> } -> Vec<Check> where on plan.id;
    /// Copies the data of the running node into the directory `label`, with a revision above all
    /// that clients have seen, ready for `SwapData`. After an interrupted call it starts over.
    StageRaisedRevision { plan: NodePlan, label: String } -> Done where on plan.id;
    /// Makes restored data the live data: renames the stopped node's directory `data` to `aside`,
    /// and the staging directory `label` to `data`. Does nothing if `label` is gone and `aside`
    /// exists. With an empty `label`, it only renames `data`.
    SwapData { plan: NodePlan, label: String, aside: String } -> Done where on plan.id;
    /// Returns whether the directory `aside` next to the node's data exists and has files.
    HasInactiveData { plan: NodePlan, aside: String } -> bool where on plan.id;
    /// Undoes `SwapData`: renames `data` to `label`, and `aside` to `data`.
    SwapBack { plan: NodePlan, label: String, aside: String } -> Done where on plan.id;
    /// Removes a directory that `StageRestore` or `SwapData` left under the node's root. Never
    /// `data`.
    RemoveInactiveData as "DropBeside" { node: NodeId, label: String } -> Done where on node;

    /// Fails if the running primary `target` cannot accept `part`, a table, keys or a database from
    /// a backup. Returns the part's row count, if the backup's metadata has it. With `replays`, the
    /// data is that of a point in time after the backup.
    CheckExtract as "CheckPart" { target: NodePlan, facts: BackupMetadata, part: ExtractSpec, #[serde(default)] replays: bool } -> Option<u64> where on target.id;
    /// Performs the verb `restore` on a temporary node, with only the files that `subset` needs. If
    /// the reply is `Full`, nothing was restored, and the caller has to send `restore` by itself.
    StagePartialRestore as "RestorePart" { restore: StageRestore, subset: RestoreSubset } -> RestoredFiles where on restore.plan.id, using partial_repositories;
    /// Copies a table, keys or a database (`part`) from the data that `StageRestore` staged in
    /// `label` to `target`, under the staging name `part.stage`.
    CopyExtract as "CopyPart" { plan: NodePlan, label: String, target: NodePlan, part: ExtractSpec } -> CopiedItem where on target.id;
    /// Publishes, withdraws or finishes the table, keys or database that `CopyExtract` copied, as
    /// `placing` says.
    ApplyExtractAction as "PlacePart" { target: NodePlan, part: ExtractSpec, placing: ExtractAction } -> Done where on target.id;
    /// Fails if the tables `rows` of the running primary `target` cannot get rows from a backup.
    CheckMissingRows { target: NodePlan, rows: MissingRowsSpec } -> Done where on target.id;
    /// Counts the rows of the data staged in `label` that the tables `rows` of `target` lack. With
    /// `insert`, it inserts them, and keeps the transaction open for a short time. With `is_open`,
    /// it reads from the instance of `OpenStagedData`.
    FindMissingRows { plan: NodePlan, label: String, is_open: bool, target: NodePlan, rows: MissingRowsSpec, insert: bool } -> MissingRows where on target.id;
    /// Commits the transaction of `FindMissingRows`. Returns false if there is none any more.
    CommitMissingRows { target: NodePlan, rows: MissingRowsSpec } -> bool where on target.id;
    /// Rolls back the transaction of `FindMissingRows` if it is open, and removes what is left.
    EndMissingRows { target: NodePlan, rows: MissingRowsSpec } -> Done where on target.id;
    /// Runs an isolated instance on the data staged in `label`, and returns after `seconds`. The
    /// next three verbs work only meanwhile.
    OpenStagedData as "KeepOpen" { plan: NodePlan, label: String, seconds: u64 } -> Done where on plan.id;
    /// Lists the contents, such as tables, of a backup restored to the directory `label`. Works
    /// only while `OpenStagedData` runs a temporary instance on it.
    ListContents { plan: NodePlan, label: String } -> BackupContents where on plan.id;
    /// Runs a read-only query on the instance of `OpenStagedData`.
    QueryStagedData as "QueryOpened" { plan: NodePlan, label: String, query: String } -> String where on plan.id;
    /// Streams the table `name` of the restored backup that `OpenStagedData` is running, as a file
    /// (chunks).
    ExportTable as "ExportPart" { plan: NodePlan, label: String, name: String, format: ExportFormat } -> Done where on plan.id;
}

fn partial_repositories(
    verb: &mut StagePartialRestore,
) -> (Vec<&mut RepositoryRef>, RepositoryRights) {
    restore_repositories(&mut verb.restore)
}

fn restore_repositories(verb: &mut StageRestore) -> (Vec<&mut RepositoryRef>, RepositoryRights) {
    (
        std::iter::once(&mut verb.repository)
            .chain(verb.replay.as_mut().map(|replay| &mut replay.repository))
            .collect(),
        RepositoryRights::default(),
    )
}
