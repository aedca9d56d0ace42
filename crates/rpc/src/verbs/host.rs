//! Verbs for the host itself.

use super::{
    AccountNames, AgentDescription, AgentRecords, Done, FirstHostWatch, FoundPort, HostReport,
    ReleasedBytes, Verb,
};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    ClusterId, ClusterName, NodeId,
    backup::BackupMetadata,
    engine::{Extension, RecommendedSetting},
    fleet::{StandbyConfig, TunnelConfig, TunnelProblems},
    size_plan::SizePlan,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

/// How a host is set up. A field is `None` if the host could not determine it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct HostSetup {
    /// Whether the system clock is synchronized, as by NTP; `None` if unknown.
    pub is_clock_synchronized: Option<bool>,
    /// Whether systemd runs the agent in a unit of Mainstay.
    pub is_service: Option<bool>,
}

verbs! {
    /// Describes the agent, its host and its engines.
    DescribeAgent as "Describe" {} -> AgentDescription;
    /// Returns the names that this engine gives the cluster's user and database.
    NameAccounts { engine: String, cluster: ClusterName } -> AccountNames;
    /// Fails if the backup cannot be restored under these names. Returns warnings about the effect
    /// of these settings on its data.
    CheckRestoreTarget as "CheckTarget" { names: AccountNames, settings: BTreeMap<String, String>, facts: BackupMetadata } -> Vec<String>;
    /// Fails if the engine settings are invalid, or if they need more memory or disk than this
    /// machine allows and one of the settings named in `changed` contributes to that.
    CheckSettings { engine: String, version: String, settings: BTreeMap<String, String>, changed: Vec<String> } -> Done;
    /// Returns a warning if the running node's data does not fit the settings of this plan. Changes
    /// nothing.
    CheckSettingsFit as "TrySettings" { plan: NodePlan } -> Option<String> where on plan.id;
    /// Recommends engine settings for a node with the resources of the size plan `plan`. Without
    /// one, they are for one of `nodes` nodes that share this machine.
    RecommendSettings { engine: String, version: String, nodes: u32, #[serde(default)] plan: Option<SizePlan> } -> Vec<RecommendedSetting>;
    /// Lists the parameters of a version of the engine, and explains those of `names` that it lacks.
    ListParameters { engine: String, version: String, names: Vec<String> } -> mainstay_model::engine::ParameterCatalogue;
    /// Reads the current value of every listed parameter from the running node.
    ShowSettings { plan: NodePlan } -> BTreeMap<String, String> where on plan.id;
    /// Lists the extensions for the cluster's database on the running primary.
    ListExtensions { plan: NodePlan } -> Vec<Extension> where on plan.id;
    /// Creates the extension if `wanted`, and otherwise drops it.
    SetExtension { plan: NodePlan, name: String, wanted: bool } -> Done where on plan.id;
    /// Lists the extensions of another database than the cluster's own.
    ListExtensionsIn { plan: NodePlan, database: String } -> Vec<Extension> where on plan.id;
    /// Creates or drops an extension like [`SetExtension`], in another database than the cluster's
    /// own.
    SetExtensionIn { plan: NodePlan, database: String, name: String, wanted: bool } -> Done where on plan.id;
    /// Creates an extension in this schema, or moves it there. `database` is `None` for the
    /// cluster's own.
    CreateExtensionInSchema { plan: NodePlan, database: Option<String>, name: String, schema: String } -> Done where on plan.id;
    /// Updates the extensions of the running primary to the versions of its build. Returns a
    /// warning for each one that fails.
    UpdateExtensions { plan: NodePlan } -> Vec<String> where on plan.id;
    /// Rebuilds the running primary's indexes whose collation version differs from the host's.
    /// Returns how many.
    RebuildIndexes as "Reindex" { plan: NodePlan } -> u64 where on plan.id;
    /// Finds the first free port at `address`, from `port` upward, and names the process that uses
    /// `port` if it is taken. A port that `node` or the endpoint of `cluster` already uses counts
    /// as free.
    FindPort { address: IpAddr, port: u16, #[serde(default)] node: Option<NodeId>, #[serde(default)] cluster: Option<ClusterId> } -> FoundPort;
    /// Returns the highest fencing generation and the nodes in this agent's own records.
    GetAgentRecords as "LastActs" {} -> AgentRecords;
    /// Reports whether the host's clock is synchronized and its agent runs as a systemd service.
    ExamineHost {} -> HostSetup;

    /// Fails unless this version of the engine or a data-compatible one is installed, or this host
    /// can install its builds.
    CheckEngine { engine: String, version: String } -> Done;
    /// Replaces the gateway's table of tunnels, through which nodes on this host and on other hosts
    /// reach each other.
    SetTunnels { tunnels: TunnelConfig } -> TunnelProblems;
    /// Installs the host's renewed certificate. `chain` has it and the CA's certificate, in PEM.
    SetCertificate { chain: String } -> Done;
    /// Stores the data with which this host can take over from the first host, or with `None`
    /// deletes it.
    SetStandby { standby: Option<StandbyConfig> } -> Done;
    /// Fails unless this host can connect to a storage's server, or finds files in its directory.
    CheckStorageReach { server: Option<(String, u16)>, directory: Option<PathBuf> } -> Done;
    /// Stores the channels that this host alerts when the first host is unreachable, or with `None`
    /// deletes them.
    SetFirstHostWatch as "SetWatch" { watch: Option<FirstHostWatch> } -> Done;
    /// Whether this host still hears from the first host, or has already sent the alert that it
    /// does not. Sent by another host.
    IsFirstHostAlertHandled as "CoversFirstHost" {} -> bool;
    /// Reports this host's status without the control plane.
    GetLocalStatus as "LocalStatus" {} -> HostReport;

    /// Allocates a reserve file on the agent's disk, to be released when that disk is full. Does
    /// nothing if little space is free.
    AllocateReserve as "KeepReserve" {} -> Done;
    /// Frees this many bytes of the agent's disk reserve file, or with `None` all of it. Returns 0
    /// if there is no reserve.
    ReleaseReserve as "GiveReserve" { bytes: Option<u64> } -> ReleasedBytes;
}
