//! Single sign-on with OpenID Connect.

use mainstay_model::{Role, Secret, Time, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Settings of single sign-on.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Sso {
    /// URL that the identity provider must allow as the redirect URI of Mainstay's client.
    pub redirect_uri: String,
    /// The identity provider. `null` if single sign-on is not set up.
    pub provider: Option<SsoProvider>,
    /// Whether passwords are refused.
    pub required: bool,
    /// Rights that groups of the identity provider give.
    pub mappings: Vec<SsoMapping>,
}

/// An OpenID Connect provider. Its client secret is never shown.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SsoProvider {
    /// Name on the sign-in button.
    pub name: String,
    /// Issuer URL of the provider.
    pub issuer: String,
    /// ID of Mainstay's client at the provider.
    pub client_id: String,
    /// Scopes that are requested in addition to `openid`.
    pub scopes: Vec<String>,
    /// Claim that lists the groups of a person.
    pub groups_claim: String,
    /// CA certificates in PEM format that are trusted in addition to those of the system. `null` if
    /// there are none.
    pub ca: Option<String>,
}

/// Changes to the identity provider. Fields that are not given keep their value.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetSso {
    /// Name on the sign-in button. Default: `SSO`.
    #[serde(default)]
    pub name: Option<String>,
    /// Issuer URL, exactly as the provider names it. Required the first time.
    #[serde(default)]
    pub issuer: Option<String>,
    /// ID of Mainstay's client at the provider. Required the first time.
    #[serde(default)]
    pub client_id: Option<String>,
    /// Secret of the client. Required with a new issuer or client ID. It is stored encrypted and
    /// never shown.
    #[serde(default)]
    #[schema(value_type = Option<String>)]
    pub client_secret: Option<Secret>,
    /// Scopes to request in addition to `openid`. An empty list chooses the default: `profile` and
    /// `email`, and `groups` and `offline_access` if the provider offers them.
    #[serde(default)]
    pub scopes: Option<Vec<String>>,
    /// Claim that lists the groups of a person, or a path to it such as `realm_access.roles`.
    /// Default: `groups`.
    #[serde(default)]
    pub groups_claim: Option<String>,
    /// CA certificates in PEM format to trust in addition to those of the system. An empty text
    /// removes them.
    #[serde(default)]
    pub ca: Option<String>,
}

/// Whether single sign-on is the only way to sign in.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RequireSso {
    /// `true` refuses passwords, and signs out all users who are not linked to the identity
    /// provider.
    pub required: bool,
}

/// Rights that a group of the identity provider gives.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SsoMapping {
    /// Name of the group.
    pub group: String,
    /// Name of the project. `null` for a mapping to administrator.
    pub project: Option<String>,
    /// Role in the project. `null` for a mapping to administrator.
    #[schema(value_type = Option<Role>)]
    pub role: Option<OpenEnum<Role>>,
    /// Whether the members of the group are administrators of the whole installation.
    pub administrator: bool,
}

/// A mapping to add or remove: either with `project` and `role`, or with `administrator`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MapGroup {
    /// Name of the group, as the provider sends it. `dba` also matches the path `/dba`.
    pub group: String,
    /// Name or ID of the project.
    #[serde(default)]
    pub project: Option<String>,
    /// Role in the project. It is ignored when the mapping is removed.
    #[serde(default)]
    pub role: Option<Role>,
    /// Whether the members of the group are administrators of the whole installation.
    #[serde(default)]
    pub administrator: bool,
}

/// A user who is linked to the identity provider.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SsoAccount {
    /// ID of the user.
    pub id: String,
    /// User name.
    pub name: String,
    /// Issuer URL of the provider that the user is linked to.
    pub issuer: String,
    /// ID of the person at the provider.
    pub subject: String,
    /// Groups of the person, as the provider last named them.
    pub groups: Vec<String>,
    /// When the provider last confirmed the person. `null` if the account is suspended until the
    /// next sign-in.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub confirmed_at: Option<Time>,
    /// When the user's sessions and API tokens stop working without a new confirmation. `null` if
    /// they have stopped.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub access_until: Option<Time>,
    /// Why the last check did not confirm the person, or did not get the groups. `null` if it did
    /// both.
    pub problem: Option<String>,
}

/// A test of single sign-on. It is running while `report` and `error` are both `null`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SsoTest {
    /// ID of the test.
    pub id: String,
    /// URL at which a person signs in for the test, in any browser.
    pub url: String,
    /// When the test fails if nobody has signed in.
    #[schema(value_type = String, format = DateTime)]
    pub expires_at: Time,
    /// What the sign-in has shown. `null` unless it has succeeded.
    pub report: Option<SsoTestReport>,
    /// Why the sign-in has failed. `null` unless it has.
    pub error: Option<String>,
}

/// What the identity provider said about a person, and what follows from it.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SsoTestReport {
    /// Name of the user who is linked to the person. `null` if there is none.
    pub user: Option<String>,
    /// Claims of the ID token, and of the UserInfo endpoint if the token lacks groups or address.
    #[schema(value_type = Object)]
    pub claims: serde_json::Map<String, serde_json::Value>,
    /// Groups in the groups claim.
    pub groups: Vec<String>,
    /// Whether a group makes the person an administrator.
    pub administrator: bool,
    /// Roles that the groups give, by the name of the project.
    #[schema(value_type = BTreeMap<String, Role>)]
    pub roles: BTreeMap<String, OpenEnum<Role>>,
    /// How many seconds the person keeps access at most after the provider has withdrawn it.
    pub withdrawal_seconds: i64,
    /// What does not work, each with its remedy.
    pub problems: Vec<String>,
}

/// What the sign-in page shows about single sign-on.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SsoOffer {
    /// Name of the identity provider. `null` if single sign-on is not set up.
    pub name: Option<String>,
    /// Whether passwords are refused.
    pub required: bool,
}

/// Whether the current user signs in at the identity provider.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SsoLink {
    /// Whether the user is linked to the identity provider, and so has no password.
    pub linked: bool,
}

/// Start of a sign-in at the identity provider.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StartSso {
    /// Path of the dashboard's page to open afterwards. Default: `/`.
    #[serde(default)]
    pub next: Option<String>,
    /// Token of an invitation to accept with this sign-in: the part of its link after `#token=`.
    #[serde(default)]
    #[schema(value_type = Option<String>)]
    pub invitation: Option<Secret>,
}

/// Start of a sign-in that links the current user to the identity provider.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LinkSso {
    /// Current password. It stops working when the user is linked.
    #[schema(value_type = String)]
    pub password: Secret,
    /// Code of the authenticator app, or a recovery code. Required if the user has a second factor.
    #[serde(default)]
    pub code: Option<String>,
}

/// Where the browser goes next.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SsoRedirect {
    /// After the start of a sign-in, the URL of the identity provider. After its end, the path of a
    /// page of the dashboard.
    pub location: String,
}

/// Parameters that the identity provider added to the redirect URI.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FinishSso {
    /// The parameter `state`.
    pub state: String,
    /// The parameter `code`. It is missing if the provider refused the sign-in.
    #[serde(default)]
    #[schema(value_type = Option<String>)]
    pub code: Option<Secret>,
    /// The parameters `error` and `error_description`, if the provider refused the sign-in.
    #[serde(default)]
    pub error: Option<String>,
}
