//! Verbs for endpoints.

use super::{Done, Verb};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    ClusterId, NodeId, Secret,
    connection::ConnectionReport,
    gateway::GatewayState,
    pooling::Pooling,
    route::{ClusterRoute, MovedSessions, PasswordVerifiers, RouteStatus},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

verbs! {
    /// Replaces the cluster's route in this host's gateway: where its endpoints listen, and which
    /// nodes they forward to. `engine` selects the wire protocol.
    SetRoute { route: ClusterRoute, #[serde(default)] engine: String } -> RouteStatus;
    /// Removes the cluster's route from this host's gateway, and closes its listeners and sessions.
    RemoveRoute { cluster: ClusterId } -> Done;
    /// Returns the password verifiers that gateways need to repeat the logins of open sessions.
    /// `None` if this engine's sessions cannot move.
    GetSessionVerifiers as "SessionVerifiers" { plan: NodePlan } -> Option<PasswordVerifiers> where on plan.id;
    /// Pauses open sessions where possible, so that they continue at the route's next target. Sent
    /// while new connections are held.
    PauseSessions { cluster: ClusterId, verifiers: PasswordVerifiers, within_ms: u64 } -> Done;
    /// Reports how many sessions of the last pause were kept and closed. `None` if there was no
    /// pause.
    CountMovedSessions as "CountSessions" { cluster: ClusterId } -> Option<MovedSessions>;
    /// Reports the cluster's connections. A host that supports this verb can also require TLS.
    ListConnections { cluster: ClusterId } -> ConnectionReport;
    /// Reports whether this host's gateway is outdated, and which replaced gateways still hold
    /// connections.
    DescribeGateway {} -> GatewayState;
    /// Closes the cluster's connections that draining gateways hold. A gateway that cannot hand
    /// over is replaced if no other cluster can have connections through it.
    EndOldConnections { cluster: ClusterId } -> Done;
    /// Replaces an outdated gateway, also if that closes its connections, and ends all draining
    /// gateways.
    ReplaceGateway {} -> Done;
    /// An error unless this host can pool connections of this engine.
    CheckPooler { engine: String } -> Done;
    /// Reads the primary's logins, in the format of the pooler's user file.
    GetPoolerUsers as "PoolerUsers" { plan: NodePlan } -> Secret where on plan.id;
    /// Starts or reconfigures the cluster's pooler. Without `users` it keeps its current users. A
    /// route without a pooled port stops it.
    EnsurePooler as "KeepPooler" { cluster: ClusterId, engine: String, version: String, pooling: Pooling, users: Option<Secret> } -> Done;
    /// Returns the status of every route in this host's gateway, by cluster ID.
    ListRouteStatuses as "RouteStatuses" {} -> BTreeMap<String, RouteStatus>;
}
