//! Verbs for endpoints.

use super::{Done, Verb};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    ClusterId, NodeId, Secret,
    connection::ConnectionReport,
    gateway::GatewayState,
    pooling::Pooling,
    route::{ClusterRoute, MovedSessions, RouteStatus, Verifiers},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

verbs! {
    SetRoute { route: ClusterRoute, #[serde(default)] engine: String } -> RouteStatus;
    RemoveRoute { cluster: ClusterId } -> Done;
    /// What gateways need to repeat the logins of open sessions. `None` if sessions of this engine cannot move.
    SessionVerifiers { plan: NodePlan } -> Option<Verifiers> where on plan.id;
    /// While new connections are held: open sessions pause where they can, and continue at the route's next target.
    PauseSessions { cluster: ClusterId, verifiers: Verifiers, within_ms: u64 } -> Done;
    CountSessions { cluster: ClusterId } -> Option<MovedSessions>;
    /// A host that answers this can also require TLS.
    ListConnections { cluster: ClusterId } -> ConnectionReport;
    DescribeGateway {} -> GatewayState;
    /// Closes the cluster's connections that draining gateways hold. A gateway that cannot hand over is replaced if no other cluster
    /// can have connections through it.
    EndOldConnections { cluster: ClusterId } -> Done;
    /// Replaces an outdated gateway, also if that closes its connections, and ends all draining gateways.
    ReplaceGateway {} -> Done;
    /// An error unless this host can pool connections of this engine.
    CheckPooler { engine: String } -> Done;
    PoolerUsers { plan: NodePlan } -> Secret where on plan.id;
    /// The pooler runs so. Without `users` it keeps those that it has. It ends with a route that has no pooled port.
    KeepPooler { cluster: ClusterId, engine: String, version: String, pooling: Pooling, users: Option<Secret> } -> Done;
    RouteStatuses {} -> BTreeMap<String, RouteStatus>;
}
