//! Errors as `application/problem+json` (RFC 9457).

use mainstay_model::Action;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An error response (RFC 9457).
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// `about:blank#CODE`, with the value of `code`.
    pub r#type: String,
    /// Reason phrase of the HTTP status, such as `Not Found`.
    pub title: String,
    /// HTTP status code.
    pub status: u16,
    /// Error message.
    pub detail: String,
    /// What `detail` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
    /// The RFC 3339 times in `detail`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub times: Vec<String>,
    /// Error code, for scripts. It does not change between versions.
    pub code: String,
    /// ID of the request, as in the server's log and the `x-request-id` header.
    pub request_id: String,
    /// Field or parameter that caused the error. Absent if the error is not about one field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// ID of the operation that blocks the request. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// Allowed values for `field`, if the request must be repeated with one of these values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub choices: Vec<String>,
    /// What to install before the request is repeated. Absent if no engine is missing, or Mainstay
    /// cannot install it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub install: Option<crate::InstallOffer>,
    /// Known holes of the only build that can be had. To get it, repeat the request with their IDs
    /// in `accept_vulnerabilities`. Absent for other errors.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vulnerabilities: Vec<crate::Vulnerability>,
    /// Next steps, if the request was refused because its cluster is not healthy. Otherwise absent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remedies: Vec<crate::Remedy>,
}
