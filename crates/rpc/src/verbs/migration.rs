//! Verbs for migrations.

use super::{Done, Verb};
use mainstay_drivers::{
    engine::NodePlan,
    migration::{MigratedData, MigrationComparison, MigrationPreflight, SourceDatabase},
};
use mainstay_model::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

verbs! {
    /// Checks whether the cluster's database can be migrated from this source, or with `None` from
    /// a dump. Changes nothing.
    CheckMigration { plan: NodePlan, source: Option<SourceDatabase> } -> MigrationPreflight where on plan.id;
    /// Writes one piece of the cluster's dump, and truncates the file after it. Offset 0 starts a
    /// new file.
    StoreDump { cluster: ClusterId, offset: u64, #[serde(with = "mainstay_model::console::base64_text")] data: Vec<u8> } -> Done;
    /// Deletes the dump file that was uploaded for the cluster's migration.
    DropDump { cluster: ClusterId } -> Done;
    /// Makes the migration's source database read-only. Returns a marker for `CompareSource`.
    StopSourceWrites { plan: NodePlan, source: SourceDatabase } -> String where on plan.id;
    /// Makes the migration's source database writable again. `before` is its original state, from
    /// `CheckMigration`.
    AllowSourceWrites { plan: NodePlan, source: SourceDatabase, before: Option<String> } -> Done where on plan.id;
    /// Copies the source, or with `None` the dump, into the cluster's database. Returns what was
    /// left out.
    CopySource { plan: NodePlan, source: Option<SourceDatabase> } -> Vec<String> where on plan.id;
    /// Counts the contents of the cluster's database after a dump was loaded.
    CountDatabase { plan: NodePlan } -> MigratedData where on plan.id;
    /// Deletes all data in the cluster's database.
    EmptyDatabase { plan: NodePlan } -> Done where on plan.id;
    /// Fails if source and cluster differ, or if the source was written to since `mark`.
    CompareSource { plan: NodePlan, source: SourceDatabase, mark: String, quickly: bool, before: Option<String> } -> MigrationComparison where on plan.id;
    /// Like `CopySource`, and then replicates from the source. `name` is the name of the objects
    /// that this creates on both sides.
    FollowSource { plan: NodePlan, source: SourceDatabase, name: String, before: Option<String> } -> Vec<String> where on plan.id;
    /// Returns the replication lag behind the source, in bytes.
    GetSourceLag as "SourceLag" { plan: NodePlan, source: SourceDatabase, name: String } -> u64 where on plan.id;
    /// Fails if source and cluster differ at one position of the source's WAL. The source takes
    /// writes meanwhile.
    VerifySource { plan: NodePlan, source: SourceDatabase, name: String } -> mainstay_drivers::migration::LiveVerification where on plan.id;
    /// The cutover: like `StopSourceWrites`, and the cluster also gets the last changes. `verified`
    /// is the mark from `VerifySource`.
    CutOverSource as "TakeOverSource" { plan: NodePlan, source: SourceDatabase, name: String, #[serde(default)] verified: String } -> String where on plan.id;
    /// Stops replicating from the source, which need not be reachable.
    DetachSource as "LeaveSource" { plan: NodePlan, name: String } -> Done where on plan.id;
    /// Removes what `FollowSource` left at the source.
    CleanSource { plan: NodePlan, source: SourceDatabase, name: String, before: Option<String> } -> Done where on plan.id;
}
