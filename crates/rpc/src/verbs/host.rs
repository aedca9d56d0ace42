//! Verbs for the host itself.

use super::{AccountNames, ActedLast, Description, Done, FoundPort, Given, HostReport, Verb, Watch};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    ClusterId, ClusterName, NodeId,
    backup::Facts,
    engine::{Extension, RecommendedSetting},
    fleet::{Standby, TunnelProblems, Tunnels},
    size_plan::SizePlan,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr};

/// `None` is what the host could not find out.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct HostSetup {
    pub is_clock_synchronized: Option<bool>,
    /// Whether systemd runs the agent in a unit of Mainstay.
    pub is_service: Option<bool>,
}

verbs! {
    /// What this agent is and has.
    Describe {} -> Description;
    /// What the cluster's user and database are called for this engine.
    NameAccounts { engine: String, cluster: ClusterName } -> AccountNames;
    /// Refuses data that cannot be restored under these names, and says what these settings make of it.
    CheckTarget { names: AccountNames, settings: BTreeMap<String, String>, facts: Facts } -> Vec<String>;
    /// Refuses settings that this machine cannot carry, as far as `changed` has a part in it.
    CheckSettings { engine: String, version: String, settings: BTreeMap<String, String>, changed: Vec<String> } -> Done;
    /// What would become of the running node's data with the settings of this plan, if it does not fit them.
    TrySettings { plan: NodePlan } -> Option<String> where on plan.id;
    /// Settings that suit a node of this plan, or else one of so many nodes on this machine.
    RecommendSettings { engine: String, version: String, nodes: u32, #[serde(default)] plan: Option<SizePlan> } -> Vec<RecommendedSetting>;
    /// Every listed parameter as the running node has it now.
    ShowSettings { plan: NodePlan } -> BTreeMap<String, String> where on plan.id;
    /// What can be added to the cluster's database on the running primary.
    ListExtensions { plan: NodePlan } -> Vec<Extension> where on plan.id;
    /// The extension is there, or is not.
    SetExtension { plan: NodePlan, name: String, wanted: bool } -> Done where on plan.id;
    /// [`ListExtensions`] for another database. An older host would ignore such a field of that verb.
    ListExtensionsIn { plan: NodePlan, database: String } -> Vec<Extension> where on plan.id;
    /// [`SetExtension`] for another database.
    SetExtensionIn { plan: NodePlan, database: String, name: String, wanted: bool } -> Done where on plan.id;
    /// Rebuilds the indexes of the running primary that were sorted by other rules than its host has. Returns how many.
    Reindex { plan: NodePlan } -> u64 where on plan.id;
    /// The first port from `port` upward that can be listened on at `address`; names the holder
    /// of `port` where it is another one. What `node` itself listens on, or the endpoint of `cluster`, is theirs.
    FindPort { address: IpAddr, port: u16, #[serde(default)] node: Option<NodeId>, #[serde(default)] cluster: Option<ClusterId> } -> FoundPort;
    /// What this agent has done last, by its own records.
    LastActs {} -> ActedLast;
    /// How the machine is set up. An older host refuses it.
    ExamineHost {} -> HostSetup;

    /// An error unless this version of the engine is installed, or one that serves its data, or this host can install its builds.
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

    /// Space is kept aside where the nodes lie, for when that disk is full. Where there is little, none is taken.
    KeepReserve {} -> Done;
    /// So many bytes of it are free again, or all of them; none where nothing is kept.
    GiveReserve { bytes: Option<u64> } -> Given;
}
