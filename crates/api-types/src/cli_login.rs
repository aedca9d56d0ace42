//! Signing a command line in through the browser.

use mainstay_model::Time;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A command line that asks to be signed in.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StartCliLogin {
    /// Who asks, such as `ada@laptop`. Only letters, digits and `@.-_` are kept, at most 100.
    pub client: String,
}

/// A login that waits for approval.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CliLoginStarted {
    /// Code that the user enters in the browser.
    pub code: String,
    /// Page on which the user enters the code.
    pub url: String,
    /// Secret with which the command line asks for the decision.
    pub secret: String,
    /// Seconds until the code expires.
    pub expires_in: u64,
}

/// A command line's question for the decision.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PollCliLogin {
    /// Secret from the start of the login.
    pub secret: String,
}

/// The state of a login. A denied or expired login is an error.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CliLoginState {
    /// The new session, which is returned only once. `null` while nobody has decided.
    pub session: Option<CliSession>,
}

/// A session of a command line.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CliSession {
    /// Secret of the session, to send as `Authorization: Bearer`.
    pub token: String,
    /// Name of the user who approved the login.
    pub user: String,
    /// When the session ends, even if it is in use.
    #[schema(value_type = String, format = DateTime)]
    pub expires_at: Time,
}

/// The code that a command line shows.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CliLoginCode {
    /// The code, such as `BCDF-GHJK`. Case, spaces and hyphens do not matter.
    pub code: String,
}

/// A command line that waits for approval.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CliLogin {
    /// Code that the command line shows.
    pub code: String,
    /// Who asks, as the command line says. This is not verified.
    pub client: String,
    /// IP address that the request came from.
    pub address: String,
    /// When the command line asked.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
}
