//! Users: sign-in, profile, members and invitations.

use mainstay_model::{Role, Time, open_enum::OpenEnum, user::LinkKind};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

/// Credentials of a user.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SignIn {
    /// User name or e-mail address.
    pub user: String,
    /// Password of the user.
    pub password: String,
    /// Code of the authenticator app, or a recovery code. Required if the user has a second factor.
    #[serde(default)]
    pub code: Option<String>,
}

/// The user or API token that sent the request.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Me {
    /// `user` or `token`. A token has no profile, password or sessions.
    pub kind: String,
    /// ID of the user or token.
    pub id: String,
    /// Name of the user or token.
    pub name: String,
    /// E-mail address of the user. `null` for a token.
    pub email: Option<String>,
    /// Whether the user or token is an administrator of the whole installation.
    pub administrator: bool,
    /// Roles in projects, one for each visible project.
    pub roles: Vec<ProjectRole>,
    /// Preferences that the dashboard stores for the user. Empty for a token.
    pub preferences: Map<String, Value>,
    /// Current session. `null` for a token, and after a link whose user must still sign in with a
    /// second factor.
    pub session: Option<Session>,
    /// IP address that the request came from.
    pub address: String,
    /// Current time of the server.
    #[schema(value_type = String, format = DateTime)]
    pub server_time: Time,
    /// Version of Mainstay.
    pub version: String,
}

/// A role in a project.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ProjectRole {
    /// ID of the project.
    pub project_id: String,
    /// Name of the project.
    pub project: String,
    /// Role in the project.
    #[schema(value_type = Role)]
    pub role: OpenEnum<Role>,
}

/// A session of a signed-in user.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Session {
    /// ID of the session.
    pub id: String,
    /// Whether the request was sent with this session.
    pub current: bool,
    /// IP address that the user signed in from.
    pub address: String,
    /// Browser that the user signed in with, as its `User-Agent` header.
    pub browser: String,
    /// When the user signed in.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// When the session was last used.
    #[schema(value_type = String, format = DateTime)]
    pub last_seen_at: Time,
    /// When the session ends, even if it is in use.
    #[schema(value_type = String, format = DateTime)]
    pub expires_at: Time,
    /// When the session expires if it stays idle.
    #[schema(value_type = String, format = DateTime)]
    pub idle_until: Time,
}

/// Changes to the profile of the current user. Fields that are not given keep their value.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PatchMe {
    /// New user name, 1 to 64 characters, without `@`.
    #[serde(default)]
    pub name: Option<String>,
    /// New e-mail address. Requires `password`.
    #[serde(default)]
    pub email: Option<String>,
    /// Current password. Required to change the e-mail address.
    #[serde(default)]
    pub password: Option<String>,
    /// New preferences, at most 8 KiB as JSON. Replaces the existing preferences.
    #[serde(default)]
    pub preferences: Option<Map<String, Value>>,
}

/// Current and new password of the current user.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangePassword {
    /// Current password.
    pub current: String,
    /// New password, 12 to 1024 characters. Common passwords are refused.
    pub new: String,
}

/// Result of ending sessions.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SessionsEnded {
    /// Number of ended sessions.
    pub ended: u64,
}

/// An invitation, setup or password link that was sent to a user.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LookAtLink {
    /// Token of the link: the part after `#token=`.
    pub token: String,
}

/// What a link is for.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct LinkShown {
    /// Purpose of the link: `first`, `invitation` or `password`.
    #[schema(value_type = LinkKind)]
    pub kind: OpenEnum<LinkKind>,
    /// Name of the machine that Mainstay runs on.
    pub host: String,
    /// Name of the project that the invitation is for. `null` for other links.
    pub project: Option<String>,
    /// Role that the invitation grants. `null` for other links.
    #[schema(value_type = Option<Role>)]
    pub role: Option<OpenEnum<Role>>,
    /// E-mail address that the link is for. `null` for the first administrator.
    pub email: Option<String>,
    /// Whether a user with this e-mail address exists. That user accepts the link with their
    /// current password and omits `name`.
    pub known: bool,
}

/// Data of the user who accepts a link.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AcceptLink {
    /// Token of the link: the part after `#token=`.
    pub token: String,
    /// Name of the new user, 1 to 64 characters, without `@`. Omit it for an existing user.
    #[serde(default)]
    pub name: Option<String>,
    /// E-mail address of the new user. Only for the first administrator.
    #[serde(default)]
    pub email: Option<String>,
    /// New password, 12 to 1024 characters. For an existing user who accepts an invitation: the
    /// current password.
    pub password: String,
}

/// A user of the installation.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct User {
    /// ID of the user.
    pub id: String,
    /// User name.
    pub name: String,
    /// E-mail address.
    pub email: String,
    /// Whether the user is an administrator of the whole installation.
    pub administrator: bool,
    /// Whether the user has a second factor.
    #[serde(default)]
    pub second_factor: bool,
    /// When the user was created.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// When the user was disabled. `null` if the user can sign in.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub disabled_at: Option<Time>,
    /// When the user was last active. `null` if the user was never active.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_seen_at: Option<Time>,
    /// Roles of the user in projects.
    pub roles: Vec<ProjectRole>,
}

/// Changes to a user. Fields that are not given keep their value.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PatchUser {
    /// Grant or revoke administrator rights for the whole installation.
    #[serde(default)]
    pub administrator: Option<bool>,
    /// Disable or enable the user. A disabled user cannot sign in.
    #[serde(default)]
    pub disabled: Option<bool>,
}

/// A new link for an invitation, a new password or the first administrator. It is shown only once.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct LinkMade {
    /// ID of the link. `null` for the link of the first administrator.
    pub id: Option<String>,
    /// Path and token of the link, without the server's address.
    pub path: String,
    /// Complete URL of the link.
    pub url: String,
    /// When the link expires. `null` if it does not expire.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<Time>,
}

/// A new project.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateProject {
    /// Name of the project.
    pub name: String,
}

/// A member of a project.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Member {
    /// ID of the user.
    pub id: String,
    /// User name.
    pub name: String,
    /// E-mail address.
    pub email: String,
    /// Role of the user in the project: the higher of `direct_role` and `sso_role`.
    #[schema(value_type = Role)]
    pub role: OpenEnum<Role>,
    /// Role that was given by an invitation or by hand. `null` if the user is a member only through
    /// a group.
    #[serde(default)]
    #[schema(value_type = Option<Role>)]
    pub direct_role: Option<OpenEnum<Role>>,
    /// Role that the user's groups at the identity provider give. `null` if they give none.
    #[serde(default)]
    #[schema(value_type = Option<Role>)]
    pub sso_role: Option<OpenEnum<Role>>,
    /// Whether the user is an administrator of the whole installation, with full access regardless
    /// of the role.
    pub administrator: bool,
    /// Whether the user is disabled and cannot sign in.
    pub disabled: bool,
    /// When the user became a member.
    #[schema(value_type = String, format = DateTime)]
    pub added_at: Time,
    /// When the user was last active. `null` if the user was never active.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_seen_at: Option<Time>,
}

/// A user to add to a project.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddMember {
    /// Name, e-mail address or ID of an existing user.
    pub user: String,
    /// Role of the user in the project.
    pub role: Role,
}

/// New role of a member.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetRole {
    /// Role of the user in the project.
    pub role: Role,
}

/// An invitation to a project.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Invite {
    /// E-mail address of the user to invite.
    pub email: String,
    /// Role that the user gets in the project.
    pub role: Role,
    /// Days until the invitation expires, 1 to 30. Default: 7.
    #[serde(default)]
    pub expires: Option<i64>,
}

/// An invitation that was not accepted yet.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Invitation {
    /// ID of the invitation.
    pub id: String,
    /// E-mail address of the invited user.
    pub email: String,
    /// Role that the user gets in the project.
    #[schema(value_type = Role)]
    pub role: OpenEnum<Role>,
    /// Who created the invitation, such as `user:ada`.
    pub made_by: String,
    /// Whether the invitation is refused for now: the identity provider does not confirm that its
    /// creator is an owner, or the token that created it has ended.
    #[serde(default)]
    pub suspended: bool,
    /// When the invitation was created.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// When the invitation expires.
    #[schema(value_type = String, format = DateTime)]
    pub expires_at: Time,
}
