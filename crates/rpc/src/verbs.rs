//! Every verb that an agent performs, with its arguments and its reply.
//!
//! Verbs that change something can be repeated without a further effect. They contain the whole plan of the node, so
//! that the agent depends only on its own disk.

mod data;

pub use data::*;
use peers::Rights;

use mainstay_drivers::{
    engine::{Configured, LogTaken, NodePlan, Upstream, WritesStopped},
    extract::{Copied, Part, Placing},
    migration::{Arrived, Compared, Source, Survey},
    storage::{Depth, FoundRepository, RepositoryKeys, RepositoryRef, SnapshotLabel, StorageReport, StorageSpec, StorageUsage, Stored},
    tested::Tests,
    upgrade::UpgradePlan,
};
use mainstay_model::{
    BackupId, ClusterId, ClusterName, Error, HostId, NodeId, Secret, Time,
    assertion::Assertion,
    backup::{Check, Facts, RestoreStep, UnloggedTable},
    contents::{BackupContents, ExportFormat},
    engine::{Extension, RecommendedSetting},
    fleet::{Standby, TunnelProblems, Tunnels},
    leader::{Coordination, EtcdLogin, Members, Replication, Sealed, Versioned},
    node::{Observed, Position},
    pooling::Pooling,
    route::{ClusterRoute, MovedSessions, RouteStatus, Verifiers},
    size_plan::SizePlan,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

pub trait Verb: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    const NAME: &'static str;
    type Reply: Serialize + DeserializeOwned + Send;

    /// The node whose host performs it. Without one it is the first host, unless the caller names another.
    fn node(&self) -> Option<&NodeId> {
        None
    }

    /// The repositories that the node's host works in, and what it does there.
    fn repositories(&mut self) -> (Vec<&mut RepositoryRef>, Rights) {
        (vec![], Rights::default())
    }
}

/// `on` names the node whose host performs the verb, `using` the function that finds its repositories.
macro_rules! verbs {
    ($($(#[$doc:meta])* $name:ident { $($(#[$fdoc:meta])* $field:ident : $ty:ty),* $(,)? } -> $reply:ty
        $(where on $($node:ident).+ $(, using $using:ident)?)?;)*) => {
        $($(#[$doc])* #[derive(Debug, Clone, Serialize, Deserialize)]
        pub struct $name { $($(#[$fdoc])* pub $field: $ty),* }
        impl Verb for $name {
            const NAME: &'static str = stringify!($name);
            type Reply = $reply;
            $(fn node(&self) -> Option<&NodeId> { Some(&self.$($node).+) }
            $(fn repositories(&mut self) -> (Vec<&mut RepositoryRef>, Rights) { $using(self) })?)?
        })*
        /// Names of all verbs; an agent's test enumerates them.
        pub const ALL: &[&str] = &[$(stringify!($name)),*];
    };
}

pub mod peers;

/// The verbs that a dry run may ask: they change nothing.
pub const READ_ONLY: &[&str] = &[
    CheckAssertions::NAME,
    CheckEngine::NAME,
    CheckMigration::NAME,
    CheckPart::NAME,
    CheckPooler::NAME,
    CheckSettings::NAME,
    CheckTarget::NAME,
    Describe::NAME,
    DiscoverStorage::NAME,
    Disks::NAME,
    ExamineAttached::NAME,
    ListExtensions::NAME,
    ListSnapshots::NAME,
    Measure::NAME,
    NameAccounts::NAME,
    NodeUsage::NAME,
    PlanUpgrade::NAME,
    Probe::NAME,
    RecommendSettings::NAME,
    RouteStatuses::NAME,
    ShowSettings::NAME,
    SnapshotFacts::NAME,
    UnloggedTables::NAME,
];

/// The [`crate::PROTOCOL`] from which hosts perform this verb.
pub fn since(verb: &str) -> u32 {
    match verb {
        CheckAssertions::NAME | CountDatabase::NAME | MaskBeside::NAME | Reindex::NAME | VerifySource::NAME => 2,
        HoldLog::NAME | ResumeLog::NAME | SetWatch::NAME => 2,
        _ => 1,
    }
}

verbs! {
    // ---- the host ----
    /// What this agent is and has.
    Describe {} -> Description;
    /// What the cluster's user and database are called for this engine.
    NameAccounts { engine: String, cluster: ClusterName } -> AccountNames;
    /// Refuses data that cannot be restored under these names, and says what these settings make of it.
    CheckTarget { names: AccountNames, settings: BTreeMap<String, String>, facts: Facts } -> Vec<String>;
    /// Refuses settings that this machine cannot carry, as far as `changed` has a part in it.
    CheckSettings { engine: String, version: String, settings: BTreeMap<String, String>, changed: Vec<String> } -> Done;
    /// Settings that suit a node of this plan, or else one of so many nodes on this machine.
    RecommendSettings { engine: String, version: String, nodes: u32, #[serde(default)] plan: Option<SizePlan> } -> Vec<RecommendedSetting>;
    /// Every listed parameter as the running node has it now.
    ShowSettings { plan: NodePlan } -> BTreeMap<String, String> where on plan.id;
    /// What can be added to the cluster's database on the running primary.
    ListExtensions { plan: NodePlan } -> Vec<Extension> where on plan.id;
    /// The extension is there, or is not.
    SetExtension { plan: NodePlan, name: String, wanted: bool } -> Done where on plan.id;
    /// Rebuilds the indexes of the running primary that were sorted by other rules than its host has. Returns how many.
    Reindex { plan: NodePlan } -> u64 where on plan.id;
    /// The first port from `port` upward that can be listened on at `address`; names the holder
    /// of `port` where it is another one. What `node` itself listens on, or the endpoint of `cluster`, is theirs.
    FindPort { address: IpAddr, port: u16, #[serde(default)] node: Option<NodeId>, #[serde(default)] cluster: Option<ClusterId> } -> FoundPort;
    /// What this agent has done last, by its own records.
    LastActs {} -> ActedLast;

    /// An error unless this version of the engine is installed, or one that serves its data.
    CheckEngine { engine: String, version: String } -> Done;
    /// The gateway reaches nodes on other hosts, and lets those reach the nodes here, by this table.
    SetTunnels { tunnels: Tunnels } -> TunnelProblems;
    /// The host's renewed certificate and that of the CA, in PEM.
    SetCertificate { chain: String } -> Done;
    /// The host keeps this, or keeps nothing of that kind.
    SetStandby { standby: Option<Standby> } -> Done;
    /// The host tells these channels when the first host is silent, or keeps nothing of that kind.
    SetWatch { watch: Option<Watch> } -> Done;
    /// From another host: whether this one hears the first host, or has sent the alert that it does not.
    CoversFirstHost {} -> bool;
    /// What this host knows without the control plane.
    LocalStatus {} -> HostReport;

    // ---- a node's life ----
    /// Directories and identity file. Refuses a directory that belongs to another node.
    PrepareNode { plan: NodePlan } -> Done where on plan.id;
    /// Holds the node to these limits until its host reboots.
    LimitNode { node: NodeId, limits: mainstay_drivers::runtime::Limits } -> Done where on node;
    /// A new, empty primary: data, start, readiness, accounts. Where all nodes accept writes, the others join it.
    BootstrapNode { plan: NodePlan } -> Done where on plan.id;
    /// A replica of `upstream`, or where all nodes accept writes one more of them: copy, start, and wait until its link is up
    /// and it has caught up once.
    JoinNode {
        plan: NodePlan,
        upstream: Upstream,
        /// The host of `upstream`, if that is another.
        #[serde(default)] from: Option<HostId>,
    } -> Done where on plan.id;
    /// Runs and is ready (as what its data directory says: primary or replica).
    StartNode { plan: NodePlan } -> Done where on plan.id;
    /// The stopped node begins the cluster anew with its data, where all nodes accept writes: the others join it then. An
    /// error if one of them runs.
    BeginCluster { plan: NodePlan } -> Done where on plan.id;
    /// Where the data of the stopped node ends, where all nodes accept writes.
    LastPosition { plan: NodePlan } -> Position where on plan.id;
    /// An error if the nodes that vote cannot do without this one now.
    MayStop { plan: NodePlan, purpose: mainstay_drivers::multi_primary::StopFor } -> Done where on plan.id;
    /// Starts the node again if it was running, after a crash or a power failure. A node that was stopped, fenced or
    /// never complete is not started. So it needs neither a generation nor the cluster's lock.
    ResumeNode { node: NodeId } -> Done where on node;
    /// Does not run, and will not be started by anything but `StartNode`.
    StopNode { node: NodeId } -> Done where on node;
    /// Killed, not asked, and not started again by anything before its data was replaced: another node takes
    /// its role, and what it holds may be more than that one has.
    FenceNode { node: NodeId } -> Done where on node;
    /// Undoes `FenceNode`, but starts nothing.
    ReleaseFence { node: NodeId } -> Done where on node;
    /// Stops it and removes everything of it from this host.
    RemoveNode { node: NodeId } -> Done where on node;
    /// At the primary: forget `leaving`.
    LeaveNode { primary: NodePlan, leaving: Upstream } -> Done where on primary.id;
    /// Settings of the plan take effect, by reload where that is enough.
    ConfigureNode { plan: NodePlan } -> Configured where on plan.id;
    /// The plan's accounts exist with today's passwords.
    EnsureAccounts { plan: NodePlan } -> Done where on plan.id;
    /// The node's own port is closed to clients, also to those that do not come through the endpoint. Undone by
    /// `EnsureAccounts`.
    RefuseClients { plan: NodePlan } -> Done where on plan.id;

    // ---- hand-over ----
    StopWrites { plan: NodePlan } -> WritesStopped where on plan.id;
    /// Undoes `StopWrites`, starting the node again where that stopped it.
    ResumeWrites { plan: NodePlan } -> Done where on plan.id;
    WaitFor { plan: NodePlan, position: Position, timeout_ms: u64 } -> Done where on plan.id;
    /// The replica gets what the log of `lost`, a fenced primary, still has beyond it. `None` where there is no such
    /// log: not for this engine, not of this history, or not on this host.
    TakeLog { plan: NodePlan, lost: NodeId } -> Option<LogTaken> where on plan.id;
    Promote { plan: NodePlan, replicas: Vec<Upstream> } -> Done where on plan.id;
    /// Follows `upstream` and runs; starts a node that was stopped for the hand-over.
    Follow { plan: NodePlan, upstream: Upstream } -> Done where on plan.id;

    // ---- failover between hosts ----
    /// With a new life of etcd, nodes that led and are not among `primaries` are fenced.
    SetCoordination { own: HostId, coordination: Coordination, primaries: Vec<NodeId>, login: Option<EtcdLogin> } -> Done;
    CheckEtcd {} -> EtcdHealth;
    /// The nodes of this host among them take part in failover, and its endpoint goes by the cluster's key. With `primary`, the
    /// reply waits until that node, if it runs, keeps their mode of replication.
    SetMembers { members: Members, primary: Option<NodeId> } -> Done;
    /// The agents decide who the primary is from now on, beginning with this node. The reply is the key as it is then.
    BeginLead { node: NodeId, replication: Replication } -> Option<Versioned> where on node;
    /// The control plane decides again, unless another node than this one has taken over. With `is_lost` the node is shut out as soon
    /// as its lease ends. The reply is the key as it is then.
    PauseLead { cluster: ClusterId, node: NodeId, is_lost: bool } -> Option<Versioned> where on node;
    /// The keys, as last seen.
    Leaders {} -> BTreeMap<ClusterId, Versioned>;
    /// A value of the key that this host may not have seen.
    NoteKey { cluster: ClusterId, value: Versioned } -> Done;
    /// From the primary's agent, while etcd does not answer it: whether this heir takes part in no takeover for one more lease.
    Promise { node: NodeId, epoch: u64 } -> bool;
    /// From the agent that chooses a successor: the node is cut off from `primary`, and then says what it has.
    Seal { node: NodeId, epoch: u64, primary: NodeId } -> Option<Sealed>;
    /// A capture for a new replica, as frames of the agent's `relay`. `password` is that of the cluster's replicas.
    CopyNode { node: NodeId, password: Secret } -> Done;

    // ---- looks ----
    /// Looks at these nodes at once; each answer is bounded in time and never missing.
    Probe { plans: Vec<NodePlan> } -> BTreeMap<String, Observed>;
    /// Tables of the running primary whose rows no replica and no backup has.
    UnloggedTables { plan: NodePlan } -> Vec<UnloggedTable> where on plan.id;
    NodeUsage { node: NodeId } -> NodeUsageReply where on node;
    /// What these nodes use, at once; one that does not run, or cannot be looked at, is not in the answer.
    Measure { nodes: Vec<NodeId> } -> Measured;
    NodeLogs { node: NodeId, lines: u64 } -> Vec<String> where on node;
    /// The file systems that nodes, these directories and the agent itself lie on. What does not answer is left out.
    Disks { places: Vec<PathBuf> } -> Vec<Disk>;

    // ---- space kept aside ----
    /// Space is kept aside where the nodes lie, for when that disk is full. Where there is little, none is taken.
    KeepReserve {} -> Done;
    /// So many bytes of it are free again, or all of them; none where nothing is kept.
    GiveReserve { bytes: Option<u64> } -> Given;

    // ---- consoles ----
    /// A console on the running node, for as long as somebody reads: each chunk is one [`ConsoleSaid`] as
    /// JSON. `console` is drawn by the caller and known to nobody else. Whoever stops reading ends it, and
    /// with it what runs in it and its open transaction.
    ///
    /// [`ConsoleSaid`]: mainstay_model::console::ConsoleSaid
    OpenConsole {
        plan: NodePlan,
        console: String,
        /// Whether the user can confirm statements that delete data.
        #[serde(default)]
        asks: bool,
        /// Whether results are wanted in full, not shortened for a screen.
        #[serde(default)]
        full: bool,
    } -> Done where on plan.id;
    /// One more line. Taken when it is replied to, not yet done.
    TellConsole { console: String, line: String } -> Done;
    /// Ends the statement that runs, in the engine too.
    InterruptConsole { console: String } -> Done;

    // ---- the endpoint ----
    SetRoute { route: ClusterRoute, #[serde(default)] engine: String } -> RouteStatus;
    RemoveRoute { cluster: ClusterId } -> Done;
    /// What gateways need to repeat the logins of open sessions. `None` if sessions of this engine cannot move.
    SessionVerifiers { plan: NodePlan } -> Option<Verifiers> where on plan.id;
    /// While new connections are held: open sessions pause where they can, and continue at the route's next target.
    PauseSessions { cluster: ClusterId, verifiers: Verifiers, within_ms: u64 } -> Done;
    CountSessions { cluster: ClusterId } -> Option<MovedSessions>;
    /// An error unless this host can pool connections of this engine.
    CheckPooler { engine: String } -> Done;
    PoolerUsers { plan: NodePlan } -> Secret where on plan.id;
    /// The pooler runs so. Without `users` it keeps those that it has. It ends with a route that has no pooled port.
    KeepPooler { cluster: ClusterId, engine: String, version: String, pooling: Pooling, users: Option<Secret> } -> Done;
    RouteStatuses {} -> BTreeMap<String, RouteStatus>;

    // ---- backups ----
    /// An error if backups may not be stored in the directory: it contains Mainstay's own files, is not below one of
    /// `roots` (if there are any), or overlaps with `taken`.
    AdmitDirectory { path: PathBuf, roots: Vec<PathBuf>, taken: Vec<PathBuf> } -> Done;
    CheckStorage { storage: StorageSpec } -> StorageReport;
    /// The storage is held to these limits from now on, what is under way included.
    LimitStorage { storage: StorageSpec } -> Done;
    /// Captures the running node into all these repositories in one pass, and tells of each what
    /// became of it. One that has the backup already is not written again, and where one has it the
    /// others are given that same point.
    /// With a barrier, its point is decided together with those of the other members' captures.
    /// Giving way, reading pauses while the node is too far behind its primary, and ends with
    /// `source_behind` where that lasts.
    /// With a base only what changed since is read, where storages, node and engine are able to.
    /// A storage that says it has less room than it is expected to take is done without, before the engine is asked.
    Capture {
        plan: NodePlan,
        repositories: Vec<RepositoryRef>,
        label: SnapshotLabel,
        #[serde(rename = "party")] barrier: Option<GroupBarrier>,
        #[serde(default)] base: Option<BuildOn>,
        #[serde(default)] giving_way: Option<LagLimits>,
        /// Bytes it is expected to add to each of the repositories, by what earlier ones added there.
        #[serde(default)] expected: Vec<Option<u64>>,
    } -> Vec<Result<Stored, Error>> where on plan.id, using of_capture;
    /// Another copy of a backup: the same point, label and facts, of whatever kinds the two are.
    CopySnapshot { from: RepositoryRef, snapshot: String, to: RepositoryRef, backup: BackupId } -> Stored;
    VerifySnapshot { repository: RepositoryRef, snapshot: String, depth: Depth } -> Verified;
    SnapshotFacts { repository: RepositoryRef, snapshot: String } -> Facts;
    ListSnapshots { repository: RepositoryRef } -> Vec<mainstay_drivers::storage::Snapshot>;
    /// Prevents the deletion of the snapshot for this time, by the storage's own clock. `None` if the storage does not
    /// support it.
    LockSnapshot { repository: RepositoryRef, snapshot: String, keep_seconds: u64 } -> Locked;
    /// If the storage refuses deletions, the reply contains the reason; it is not an error.
    DeleteSnapshots { repository: RepositoryRef, snapshots: Vec<String>, prune: bool } -> Deleted;
    RemoveRepository { repository: RepositoryRef } -> Deleted;
    EnsureKeys { repository: RepositoryRef, keys: RepositoryKeys } -> Done;
    RepositoryUsage { repository: RepositoryRef } -> StorageUsage;
    /// Streams the snapshot as one file (chunks): `.rdb`, or `.tar.zst` of the data directory.
    DownloadSnapshot { engine: String, repository: RepositoryRef, snapshot: String } -> Done;
    /// What a person types to restore without Mainstay.
    ManualCommands { engine: String, version: String, repository: RepositoryRef, snapshot: String } -> Vec<String>;
    /// An error unless the cluster, which runs without Mainstay, could be backed up.
    ExamineAttached { plan: NodePlan } -> Done;
    /// What a person does to restore such a cluster.
    RestoreSteps { facts: Facts } -> Vec<RestoreStep>;

    // ---- the log ----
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

    // ---- migration ----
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

    // ---- recovery ----
    /// What lies in the place, asked with nothing but a recovery key.
    DiscoverStorage { storage: StorageSpec, recovery: Secret } -> Vec<FoundRepository>;
    /// Opens the repository with a recovery key, lets its own keys open it from now on (none is
    /// removed), and says what it holds: a backup whose structure is damaged carries an error.
    AdoptRepository { repository: RepositoryRef, recovery: Secret } -> FoundRepository;
    /// Opens the repository anew with its own key, as one would who has nothing else.
    CheckKey { repository: RepositoryRef } -> Done;
    /// What the repository's format has a person keep besides a key, if it does.
    ExportKey { repository: RepositoryRef } -> Option<Secret>;
    /// Stores the copy of the control plane that lies in `control-plane/<backup id>` of this agent's
    /// data directory, and keeps the newest `keep` of the repository as far as the place lets the others go.
    StoreControlPlane { repository: RepositoryRef, label: SnapshotLabel, keep: u64 } -> StoredCopy;
    /// Keeps what restore tests have shown in the repository of the backups they were made of, in place of what
    /// was kept there before. `label.backup` makes it one record however often it is asked for.
    StoreTests { repository: RepositoryRef, label: SnapshotLabel, engine: String, engine_version: String, tests: Tests } -> Done;

    // ---- restore ----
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
    RestoreBeside { plan: NodePlan, repository: RepositoryRef, snapshot: String, label: String, #[serde(default)] drill: Option<Drill>, #[serde(default)] replay: Option<Replay>, #[serde(default)] accept_differences: bool } -> RestoredBeside where on plan.id, using of_restore;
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

    // ---- one table of a backup ----
    /// An error if the running primary `target` cannot take the part. Otherwise how many rows the backup has of it, as far
    /// as its facts tell.
    CheckPart { target: NodePlan, facts: Facts, part: Part } -> Option<u64> where on target.id;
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

    // ---- upgrade ----
    /// What an upgrade of the running primary would meet. Without a version it is the newest one that serves the data as
    /// they are. An error where it cannot be done: the version is older or not installed, or a copy has no room.
    PlanUpgrade { plan: NodePlan, #[serde(default)] version: Option<String> } -> UpgradePlan where on plan.id;
    /// With the node stopped: makes `label` hold its data as the version of `to` has them, ready to be swapped in. `to` is
    /// the node after the upgrade. The data come from the directory `source`, or where that is empty from `data`, and stay
    /// there as they are. Half done is done again from the start. With a drill more is asked of them, as after a restore.
    UpgradeBeside { plan: NodePlan, to: NodePlan, source: String, label: String, #[serde(default)] drill: Option<Drill> } -> RestoredBeside where on plan.id;
}

fn of_capture(verb: &mut Capture) -> (Vec<&mut RepositoryRef>, Rights) {
    (verb.repositories.iter_mut().collect(), Rights { store: Some(verb.label.backup.clone()), delete: vec![] })
}

fn of_log(verb: &mut StoreLog) -> (Vec<&mut RepositoryRef>, Rights) {
    (vec![&mut verb.repository], Rights { store: Some(verb.label.backup.clone()), delete: verb.garbage.clone() })
}

fn of_restore(verb: &mut RestoreBeside) -> (Vec<&mut RepositoryRef>, Rights) {
    (std::iter::once(&mut verb.repository).chain(verb.replay.as_mut().map(|replay| &mut replay.repository)).collect(), Rights::default())
}

/// Asks the effects of an operation to stop, and returns when they have. Performed by the server of
/// the contract itself, not by the agent behind it; not `ensure`-shaped verbs but the way out of one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Cancel {
    pub operation: String,
}

impl Verb for Cancel {
    const NAME: &'static str = "Cancel";
    type Reply = Done;
}
