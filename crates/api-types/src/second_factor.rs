//! The second factor of a password: one-time codes of an authenticator app, and recovery codes.

use mainstay_model::Time;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The second factor of the current user.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SecondFactor {
    /// Whether the user has a second factor.
    pub enabled: bool,
    /// Whether an administrator requires a second factor for every sign-in with a password.
    pub required: bool,
    /// Whether the user has a password. A user without one needs no second factor.
    pub has_password: bool,
    /// Number of unused recovery codes.
    pub recovery_codes_left: usize,
}

/// What the current user enters to set up, replace or disable a second factor.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeSecondFactor {
    /// Current password.
    pub password: String,
    /// Code of the authenticator app, or a recovery code. Required if the user has a second factor.
    #[serde(default)]
    pub code: Option<String>,
}

/// Credentials of a user who must set up a second factor before signing in.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetUpAtSignIn {
    /// User name or e-mail address.
    pub user: String,
    /// Password of the user.
    pub password: String,
}

/// A new second factor. It is shown only once, and counts when a code of the app has confirmed it.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SecondFactorSetup {
    /// Secret for the authenticator app, in base32 (TOTP with SHA-1, 6 digits and 30 seconds).
    pub secret: String,
    /// The same as an `otpauth://` address.
    pub uri: String,
    /// QR code of `uri` as an SVG image.
    pub qr_svg: String,
    /// Recovery codes. Each replaces a code of the app once.
    pub recovery_codes: Vec<String>,
    /// Until when the setup can be confirmed.
    #[schema(value_type = String, format = DateTime)]
    pub expires_at: Time,
}

/// Confirmation of a new second factor.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfirmSecondFactor {
    /// Current code of the authenticator app.
    pub code: String,
}

/// Whether the installation requires a second factor.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SecondFactorPolicy {
    /// Whether every sign-in with a password needs a second factor.
    pub required: bool,
    /// Names of the users who have a password and no second factor.
    pub users_without: Vec<String>,
}

/// New policy for second factors.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetSecondFactorPolicy {
    /// Whether every sign-in with a password needs a second factor.
    pub required: bool,
}
