//! The certificate of the API and the dashboard.

use mainstay_model::Time;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Whether Mainstay gets its HTTPS certificate with ACME, and the state of that certificate.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Acme {
    /// `null` if Mainstay was started without `--acme`.
    pub certificate: Option<PublicCertificate>,
}

/// The certificate for the name in `--public-url`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PublicCertificate {
    /// DNS name that the certificate is for.
    pub name: String,
    /// Host of the CA from which certificates are ordered.
    pub ca: String,
    /// Whether a valid certificate is in use. If not, clients get the certificate of Mainstay's own
    /// CA.
    pub valid: bool,
    /// Time when the certificate expires. `null` if none was issued yet.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<Time>,
    /// Time of the next order: the renewal, or the next attempt after a failure. It is in the past
    /// while an order runs.
    #[schema(value_type = String, format = DateTime)]
    pub next_order_at: Time,
    /// Why the last order failed, and what to do. `null` if it did not fail.
    pub failure: Option<String>,
    /// The state in words.
    pub sentence: String,
}
