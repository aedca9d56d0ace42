//! Verbs for migrations.

use super::{Done, Verb};
use mainstay_drivers::{
    engine::NodePlan,
    migration::{Arrived, Compared, Source, Survey},
};
use mainstay_model::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

verbs! {
    /// What speaks against filling the cluster's database from this source, or from a dump. Changes nothing.
    CheckMigration { plan: NodePlan, source: Option<Source> } -> Survey where on plan.id;
    /// A piece of the cluster's dump, after which the file ends. The first one begins it anew.
    StoreDump { cluster: ClusterId, offset: u64, #[serde(with = "mainstay_model::console::base64_text")] data: Vec<u8> } -> Done;
    DropDump { cluster: ClusterId } -> Done;
    /// The source is read-only. The reply is a mark for `CompareSource`.
    StopSourceWrites { plan: NodePlan, source: Source } -> String where on plan.id;
    AllowSourceWrites { plan: NodePlan, source: Source, before: Option<String> } -> Done where on plan.id;
    /// The cluster's database has what the source has, or else the dump. Says what was left out.
    CopySource { plan: NodePlan, source: Option<Source> } -> Vec<String> where on plan.id;
    /// What the cluster's database has after a dump was loaded.
    CountDatabase { plan: NodePlan } -> Arrived where on plan.id;
    EmptyDatabase { plan: NodePlan } -> Done where on plan.id;
    /// An error if the two differ, or if somebody wrote to the source since `mark`.
    CompareSource { plan: NodePlan, source: Source, mark: String, quickly: bool, before: Option<String> } -> Compared where on plan.id;
    /// As `CopySource`, and follows it from then on. `name` is for what that creates on both sides.
    FollowSource { plan: NodePlan, source: Source, name: String, before: Option<String> } -> Vec<String> where on plan.id;
    /// Bytes of changes that the cluster lacks.
    SourceLag { plan: NodePlan, source: Source, name: String } -> u64 where on plan.id;
    /// An error if the two differ at one position of the source's log. The source takes writes meanwhile.
    VerifySource { plan: NodePlan, source: Source, name: String } -> mainstay_drivers::migration::Verified where on plan.id;
    /// As `StopSourceWrites`, once the cluster has the last change. `verified` is the mark of `VerifySource`.
    TakeOverSource { plan: NodePlan, source: Source, name: String, #[serde(default)] verified: String } -> String where on plan.id;
    /// The cluster follows nobody. The source need not be reached.
    LeaveSource { plan: NodePlan, name: String } -> Done where on plan.id;
    /// Removes what `FollowSource` left at the source.
    CleanSource { plan: NodePlan, source: Source, name: String, before: Option<String> } -> Done where on plan.id;
}
