//! Verbs for migrations. A migration imports an external database (`source`) or an uploaded dump
//! into a cluster. `plan` describes the cluster's primary, which receives the data.
//!
//! A one-time copy of a source is `StopSourceWrites`, `CopySource` and `CompareSource`. A live
//! migration replicates while the source takes writes: `FollowSource`, `VerifySource`,
//! `CutOverSource` and `CompareSource`.
//!
//! Two arguments are opaque texts that the caller only hands back. `before` is the source's
//! original state, such as whether it was read-only, so that it can be put back. It is the
//! `source_state` in the reply of `CheckMigration`. `mark` records the point at which the source
//! stopped taking writes, so that later writes are detected.
//!
//! Hosts before protocol 6 ignore `options`, so the caller must send them only the default options.

use super::{Done, Verb};
use mainstay_drivers::{
    engine::NodePlan,
    migration::{
        MigratedData, MigrationComparison, MigrationOptions, MigrationPreflight, SourceDatabase,
    },
};
use mainstay_model::{ClusterId, NodeId, migration::MigrationCheck};
use serde::{Deserialize, Serialize};

/// The result of the checks before a migration, and how the engine would perform it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MigrationSurvey {
    #[serde(flatten)]
    pub preflight: MigrationPreflight,
    /// Whether the engine supports [`TryDefinitions`]. `None` from a host that is too old for it.
    #[serde(default)]
    pub has_trial: Option<bool>,
    /// Whether the cluster can serve its other databases during a migration into a new one.
    #[serde(default)]
    pub keeps_serving: bool,
    /// Whether the data goes into a database with the name of the source's by default.
    #[serde(default)]
    pub keeps_database_name: bool,
}

verbs! {
    /// Checks whether the external database `source`, or with `None` an uploaded dump, can be
    /// imported into the cluster. Changes nothing.
    CheckMigration { plan: NodePlan, source: Option<SourceDatabase>, #[serde(default)] options: MigrationOptions } -> MigrationSurvey where on plan.id;
    /// Loads the definitions of `source`, or with `None` those of the uploaded dump, into a scratch
    /// server, and removes that again. Returns the obstacles as failed checks.
    TryDefinitions { plan: NodePlan, source: Option<SourceDatabase>, options: MigrationOptions } -> Vec<MigrationCheck> where on plan.id;
    /// Removes what an interrupted `TryDefinitions` has left.
    RemoveScratchServer { plan: NodePlan } -> Done where on plan.id;
    /// Unlocks the migrated database, and starts its scheduled jobs.
    OpenMigratedDatabase { plan: NodePlan, options: MigrationOptions } -> Done where on plan.id;
    /// Lists the logins that the migration has created.
    ListImportedLogins { plan: NodePlan, options: MigrationOptions } -> Vec<String> where on plan.id;
    /// Writes one piece of the cluster's dump, and truncates the file after it. Offset 0 starts a
    /// new file.
    StoreDump { cluster: ClusterId, offset: u64, #[serde(with = "mainstay_model::console::base64_text")] data: Vec<u8> } -> Done;
    /// Deletes the dump file that was uploaded for the cluster's migration.
    DropDump { cluster: ClusterId } -> Done;
    /// Makes the external database that is being migrated read-only. Returns the `mark` with which
    /// `CompareSource` detects later writes.
    StopSourceWrites { plan: NodePlan, source: SourceDatabase, #[serde(default)] options: MigrationOptions } -> String where on plan.id;
    /// Makes the migration's source database writable again.
    AllowSourceWrites { plan: NodePlan, source: SourceDatabase, before: Option<String>, #[serde(default)] options: MigrationOptions } -> Done where on plan.id;
    /// Copies the external database `source`, or with `None` the uploaded dump, into the cluster's
    /// database. Returns one sentence for each thing that was left out.
    CopySource { plan: NodePlan, source: Option<SourceDatabase>, #[serde(default)] options: MigrationOptions } -> Vec<String> where on plan.id;
    /// Counts the contents of the cluster's database after a dump was loaded.
    CountDatabase { plan: NodePlan, #[serde(default)] options: MigrationOptions } -> MigratedData where on plan.id;
    /// Deletes all data in the cluster's database.
    EmptyDatabase { plan: NodePlan, #[serde(default)] options: MigrationOptions } -> Done where on plan.id;
    /// Fails if the cluster's data differs from the external database `source`, or if that was
    /// written to since `StopSourceWrites` or `CutOverSource` returned `mark`. `quickly` shortens
    /// the comparison in a cutover, when applications wait and `VerifySource` has just compared the
    /// content. `before` goes into the reply's command that makes the source writable by hand.
    CompareSource { plan: NodePlan, source: SourceDatabase, mark: String, quickly: bool, before: Option<String>, #[serde(default)] options: MigrationOptions } -> MigrationComparison where on plan.id;
    /// Moves the data that cannot be copied, such as messages, from `source` to the cluster. Sent
    /// after `CompareSource`, and only if the reply of `CheckMigration` has `drains_source` set.
    DrainSource { plan: NodePlan, source: SourceDatabase, mark: String, #[serde(default)] options: MigrationOptions } -> MigratedData where on plan.id;
    /// Starts a live migration: copies the external database like `CopySource`, and then replicates
    /// its changes. The replication objects that this creates on both sides are called `name`.
    FollowSource { plan: NodePlan, source: SourceDatabase, name: String, before: Option<String>, #[serde(default)] options: MigrationOptions } -> Vec<String> where on plan.id;
    /// Returns the replication lag behind the source, in bytes.
    GetSourceLag as "SourceLag" { plan: NodePlan, source: SourceDatabase, name: String, #[serde(default)] options: MigrationOptions } -> u64 where on plan.id;
    /// Fails if source and cluster differ at one position of the source's WAL. The source takes
    /// writes meanwhile.
    VerifySource { plan: NodePlan, source: SourceDatabase, name: String, #[serde(default)] options: MigrationOptions } -> mainstay_drivers::migration::LiveVerification where on plan.id;
    /// The cutover: like `StopSourceWrites`, and the cluster also gets the last changes. `verified`
    /// is the mark from `VerifySource`.
    CutOverSource as "TakeOverSource" { plan: NodePlan, source: SourceDatabase, name: String, #[serde(default)] verified: String, #[serde(default)] options: MigrationOptions } -> String where on plan.id;
    /// Stops replicating from the source, which need not be reachable.
    DetachSource as "LeaveSource" { plan: NodePlan, name: String, #[serde(default)] options: MigrationOptions } -> Done where on plan.id;
    /// Removes what `FollowSource` left at the source.
    CleanSource { plan: NodePlan, source: SourceDatabase, name: String, before: Option<String>, #[serde(default)] options: MigrationOptions } -> Done where on plan.id;
}
