//! The audit log.

use mainstay_model::Time;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// An entry in the audit log.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct AuditEntry {
    /// ID of the entry.
    pub id: String,
    /// When the request was handled.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// Who sent the request: `user:NAME`, `token:NAME`, `mainstay` for Mainstay itself, or
    /// `anonymous`.
    pub actor: String,
    /// ID of that user or token. `null` for other actors, and in entries from before version 0.5.0.
    #[serde(default)]
    pub actor_id: Option<String>,
    /// What was requested: the operation ID of the API route, such as `createCluster`.
    pub action: String,
    /// ID of the project. `null` if the action belongs to no project.
    pub project: Option<String>,
    /// Name of the project. `null` if the action belongs to no project.
    #[serde(default)]
    pub project_name: Option<String>,
    /// Type of the object, such as `cluster` or `backup`.
    pub object_kind: String,
    /// ID of the object. `null` if the action has no object.
    pub object_id: Option<String>,
    /// Name of the object. `null` if the action has no object.
    pub object_name: Option<String>,
    /// `done`, `refused` (not allowed or not possible; nothing was changed) or `failed`.
    pub result: String,
    /// IP address of the client. `null` for actions of Mainstay itself.
    pub from: Option<String>,
    /// Error message, request body and started operation as text. Secrets are left out.
    pub detail: String,
    /// The parts of `detail` by name, such as `message`, `asked` and `operation`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = Object)]
    pub detail_parts: BTreeMap<String, Value>,
    /// Fields that the request set, with their values. Empty if no field was set. Secrets are left
    /// out.
    #[serde(default)]
    #[schema(value_type = Object)]
    pub changes: BTreeMap<String, Value>,
}

/// Result of verifying the audit log: the hash chain is intact.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct AuditVerified {
    /// Number of verified entries.
    pub rows: u64,
}
