//! Verbs for endpoints.

use super::{Done, Verb};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    ClusterId, NodeId, Secret,
    connection::ConnectionReport,
    gateway::GatewayState,
    pooling::Pooling,
    route::{CertificatesByNode, ClusterRoute, MovedSessions, PasswordVerifiers, RouteStatus},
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
    /// Pauses the cluster's open client sessions in the gateway where possible, so that they
    /// continue on the next primary. Waits at most `within_ms`. Sent while new connections wait.
    PauseSessions { cluster: ClusterId, verifiers: PasswordVerifiers, within_ms: u64 } -> Done;
    /// Reports how many sessions of the last pause were kept and closed. `None` if there was no
    /// pause.
    CountMovedSessions as "CountSessions" { cluster: ClusterId } -> Option<MovedSessions>;
    /// Reports the cluster's client connections through this host's gateway. Support for this
    /// request also shows that the host can require TLS of clients.
    ListConnections { cluster: ClusterId } -> ConnectionReport;
    /// Gives this host's gateway the certificates of nodes that speak TLS themselves, so that it can
    /// record who logs in.
    ShareNodeCertificates { cluster: ClusterId, certificates: CertificatesByNode } -> Done;
    /// Reports whether this host's gateway (client proxy) is of another version of Mainstay, and
    /// which replaced gateway processes still hold connections.
    DescribeGateway {} -> GatewayState;
    /// Closes the cluster's connections that replaced gateway processes still hold.
    EndOldConnections { cluster: ClusterId } -> Done;
    /// Replaces this host's gateway if it is of another version of Mainstay, even if that closes
    /// its connections. Also ends the replaced gateway processes that still hold connections.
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
