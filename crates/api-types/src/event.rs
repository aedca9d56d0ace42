//! The event stream.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A change of an object, sent as a server-sent event.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Change {
    /// Sequence number of the change in this project. A gap means that changes were missed. `null`
    /// if the event only updates measured values.
    pub seq: Option<u64>,
    /// Orders this change and the responses of the API, which have their version in the header
    /// `X-Mainstay-State-Version`. Keep the state with the higher version.
    #[serde(default)]
    pub version: u64,
    /// Type of the object: `cluster` (with its nodes), `backup`, `schedule`, `restore`, `storage`,
    /// `group`, `operation`, `alert`, `member` or `notifier`.
    pub noun: String,
    /// ID of the object.
    pub id: String,
    /// `put` (created or changed) or `remove`.
    pub action: String,
    /// The object, as returned by its `GET` route, such as `GET /clusters/{id}`. `null` if the
    /// object was removed.
    #[schema(value_type = Object)]
    pub object: serde_json::Value,
}
