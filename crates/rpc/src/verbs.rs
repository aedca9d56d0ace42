//! Every verb (RPC request) that an agent performs, with its arguments and its reply.
//!
//! Verbs that change something are idempotent. They contain the node's whole plan, so that the
//! agent depends only on its own disk.

mod data;

pub use data::*;
use mainstay_drivers::storage::RepositoryRef;
use mainstay_model::NodeId;
use peers::RepositoryRights;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// A typed RPC request: the struct holds its arguments.
pub trait Verb: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The request's name on the wire. It never changes, as agents may run other versions.
    const NAME: &'static str;
    /// The result of a successful call.
    type Reply: Serialize + DeserializeOwned + Send;

    /// The node that the request is about, whose host performs it. With `None`, the first
    /// (control-plane) host performs it, unless the caller names another host.
    fn node(&self) -> Option<&NodeId> {
        None
    }

    /// The backup repositories in this request, and the rights that the performing host needs in
    /// them. For another host than the first, their keys are replaced by expiring tickets.
    fn repositories(&mut self) -> (Vec<&mut RepositoryRef>, RepositoryRights) {
        (vec![], RepositoryRights::default())
    }
}

/// Declares verbs as `Name { arguments } -> Reply`. `on` names the node whose host performs the
/// verb, and `using` the function that returns its repositories. `Name as "Other"` gives the name
/// on the wire, which never changes, as agents may run other versions.
macro_rules! verbs {
    ($($(#[$doc:meta])* $name:ident $(as $wire:literal)? { $($(#[$fdoc:meta])* $field:ident : $ty:ty),* $(,)? } -> $reply:ty
        $(where on $($node:ident).+ $(, using $using:ident)?)?;)*) => {
        $($(#[$doc])* #[derive(Debug, Clone, Serialize, Deserialize)]
        pub struct $name { $($(#[$fdoc])* pub $field: $ty),* }
        impl Verb for $name {
            const NAME: &'static str = [$($wire,)? stringify!($name)][0];
            type Reply = $reply;
            $(fn node(&self) -> Option<&NodeId> { Some(&self.$($node).+) }
            $(fn repositories(&mut self) -> (Vec<&mut RepositoryRef>, RepositoryRights) { $using(self) })?)?
        })*
        pub(super) const NAMES: &[&str] = &[$($name::NAME),*];
    };
}

mod backup;
mod builds;
mod changes;
mod claims;
mod clones;
mod console;
mod delta;
mod disk;
mod endpoint;
mod failover;
mod host;
mod inspect;
mod migration;
mod node;
pub mod peers;
mod polling;
mod recovery;
mod restore;
mod shards;
mod upgrade;
mod users;
mod wal;

pub use {
    backup::*, builds::*, changes::*, claims::*, clones::*, console::*, delta::*, disk::*,
    endpoint::*, failover::*, host::*, inspect::*, migration::*, node::*, polling::*, recovery::*,
    restore::*, shards::*, upgrade::*, users::*, wal::*,
};

/// The wire names of the RPC requests that change nothing, and so may be sent during a dry run.
pub const READ_ONLY: &[&str] = &[
    ListMissingBuilds::NAME,
    CheckAssertions::NAME,
    CheckColdBackup::NAME,
    CheckConversion::NAME,
    CheckDatabase::NAME,
    CheckDelta::NAME,
    CheckEngine::NAME,
    CheckMigration::NAME,
    CheckExtract::NAME,
    CheckMissingRows::NAME,
    HasInactiveData::NAME,
    CheckFeatureLevel::NAME,
    CheckPooler::NAME,
    CheckSettings::NAME,
    CheckSize::NAME,
    CheckStorageReach::NAME,
    CheckRestoreTarget::NAME,
    CheckUndo::NAME,
    HasChangedRows::NAME,
    CheckUser::NAME,
    CheckUserChange::NAME,
    CheckUserRemoval::NAME,
    DescribeAgent::NAME,
    DescribeGateway::NAME,
    DiscoverStorage::NAME,
    ListDisks::NAME,
    CheckAttached::NAME,
    ExamineHost::NAME,
    FindDeletions::NAME,
    FindLargeKeys::NAME,
    FindSoleCopies::NAME,
    FindVolatileData::NAME,
    ListBuilds::NAME,
    ListConnections::NAME,
    ListDatabases::NAME,
    ListExtensions::NAME,
    ListExtensionsIn::NAME,
    ListHostedNodes::NAME,
    ListObjects::NAME,
    ListPrepared::NAME,
    ListSessions::NAME,
    ListReplicationSlots::NAME,
    ListSnapshots::NAME,
    MeasureNodes::NAME,
    MeasureDiskUse::NAME,
    NameAccounts::NAME,
    NameSecondLogin::NAME,
    GetNodeUsage::NAME,
    PlanUpgrade::NAME,
    PollRoutes::NAME,
    ProbeBuild::NAME,
    ProbeNodes::NAME,
    ListParameters::NAME,
    RecommendSettings::NAME,
    GetReplicaPositions::NAME,
    ResolveBuild::NAME,
    ListRouteStatuses::NAME,
    SearchBuilds::NAME,
    ShowSettings::NAME,
    GetBackupMetadata::NAME,
    GetStorageTraffic::NAME,
    CheckSettingsFit::NAME,
    ListUnloggedTables::NAME,
    VerifyBuild::NAME,
];

/// The oldest [`crate::PROTOCOL_VERSION`] of the hosts that are sent this verb.
pub fn min_protocol(verb: &str) -> u32 {
    match verb {
        // Even a host that is too old for all else is asked for its version.
        DescribeAgent::NAME => 1,
        FindVolatileData::NAME | ProbeBuild::NAME | StageRaisedRevision::NAME => 7,
        FingerprintDatabase::NAME | ShareNodeCertificates::NAME | UpdateExtensions::NAME => 7,
        ReleaseShardWal::NAME => 7,
        // Earlier hosts know the verbs, but would repeat triggers' writes and accept any parent.
        CheckMissingRows::NAME | FindMissingRows::NAME => 7,
        _ if changes::NAMES.contains(&verb) => 7,
        _ => crate::OLDEST_PROTOCOL,
    }
}

/// The names of all verbs that the control plane sends; a test of the agent enumerates them.
pub fn all() -> Vec<&'static str> {
    [
        host::NAMES,
        disk::NAMES,
        builds::NAMES,
        changes::NAMES,
        claims::NAMES,
        clones::NAMES,
        node::NAMES,
        polling::NAMES,
        failover::NAMES,
        console::NAMES,
        endpoint::NAMES,
        backup::NAMES,
        wal::NAMES,
        migration::NAMES,
        recovery::NAMES,
        restore::NAMES,
        delta::NAMES,
        shards::NAMES,
        upgrade::NAMES,
        users::NAMES,
        inspect::NAMES,
    ]
    .concat()
}

/// Cancels the running calls of an operation, and returns when they have ended. The RPC server
/// handles it, not the agent behind it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CancelCalls {
    /// The ID of the operation whose calls are cancelled.
    pub operation: String,
}

impl Verb for CancelCalls {
    const NAME: &'static str = "Cancel";
    type Reply = Done;
}
