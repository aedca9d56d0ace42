//! Required TLS, and the log of connections.

pub use mainstay_model::connection::{
    ConnectionOutcome, EndpointKind, PlainTextClient, SessionClient,
};
use mainstay_model::{Message, Time, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Whether a cluster requires TLS, and who connects without it.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ClusterTls {
    /// Whether the cluster is set to refuse clients without TLS.
    pub require_tls: bool,
    /// Whether TLS is required and every host confirms that it refuses clients without TLS.
    pub enforced: bool,
    /// Addresses that have connections without TLS open, or had one accepted in the last 7 days.
    pub plain_text_clients: Vec<PlainTextClient>,
    /// Hosts that do not enforce the setting, or whose clients are unknown, one sentence each.
    pub warnings: Vec<String>,
    /// The texts of `warnings` in the same order, each with its actions and times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warning_messages: Vec<Message>,
}

/// The new TLS setting of a cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetTls {
    /// `true` refuses clients without TLS, and closes their open connections. `false` lets each
    /// client choose.
    pub require_tls: bool,
}

/// The log of connections to the endpoints of a cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ConnectionLog {
    /// Entries of all hosts, newest first.
    pub entries: Vec<ConnectionEntry>,
    /// Successful logins on all hosts, newest first. `null` if no host records the logins of this
    /// cluster, as for other than the SQL engines.
    #[serde(default)]
    pub logins: Option<Vec<LoginEntry>>,
    /// Hosts whose entries are missing, one sentence each.
    pub warnings: Vec<String>,
}

/// The logins of one hour that differ only in their time.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct LoginEntry {
    /// Time of the first of these logins.
    #[schema(value_type = String, format = DateTime)]
    pub first_at: Time,
    /// Time of the last of these logins.
    #[schema(value_type = String, format = DateTime)]
    pub last_at: Time,
    /// Number of logins.
    pub count: u64,
    /// The name that the client logged in with. `null` if the name and the success are unknown,
    /// because the gateway could not read the login.
    pub user: Option<String>,
    /// IP address of the client.
    pub address: String,
    /// The endpoint that the client connected to.
    #[schema(value_type = EndpointKind)]
    pub endpoint: OpenEnum<EndpointKind>,
    /// Name of the host of that endpoint.
    pub host: String,
}

/// The connections of one hour that differ only in their time.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ConnectionEntry {
    /// Time of the first of these connections.
    #[schema(value_type = String, format = DateTime)]
    pub first_at: Time,
    /// Time of the last of these connections.
    #[schema(value_type = String, format = DateTime)]
    pub last_at: Time,
    /// Number of connections.
    pub count: u64,
    /// IP address of the client.
    pub address: String,
    /// The endpoint that the client connected to.
    #[schema(value_type = EndpointKind)]
    pub endpoint: OpenEnum<EndpointKind>,
    /// Name of the host of that endpoint.
    pub host: String,
    /// Whether the client began with TLS. `null` if it was refused before that was known.
    pub tls: Option<bool>,
    /// Whether the connections were accepted, or why not.
    #[schema(value_type = ConnectionOutcome)]
    pub outcome: OpenEnum<ConnectionOutcome>,
}
