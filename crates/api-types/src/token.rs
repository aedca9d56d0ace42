//! API tokens.

use mainstay_model::{Time, open_enum::OpenEnum, role::Role};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An API token, without its value.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Token {
    /// ID of the token.
    pub id: String,
    /// Name of the token.
    pub name: String,
    /// Role of the token in its project. A token with `copies` has no rights from it, and ends when
    /// its creator no longer has this role.
    #[schema(value_type = Role)]
    pub role: OpenEnum<Role>,
    /// Limits of a token that works only on masked copies of one cluster. Absent for other tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<crate::CopyLimits>,
    /// Name of the project that the token belongs to. `null` for the administrator's token.
    #[serde(default)]
    pub project_name: Option<String>,
    /// ID of the project that the token belongs to. `null` for the administrator's token.
    pub project: Option<String>,
    /// Whether the token has full access to the whole installation.
    pub administrator: bool,
    /// When the token was created.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// When the token expires. `null` if it does not expire.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<Time>,
    /// When the token was last used. `null` if the token was never used.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_used_at: Option<Time>,
    /// When the token was revoked. `null` if it was not.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub revoked_at: Option<Time>,
    /// The user who created the token, directly or through another token, such as `user:ada`. The
    /// token ends with that user's role. It has the ID of a deleted user, and is `null` if the token
    /// depends on no user.
    #[serde(default)]
    pub made_by: Option<String>,
    /// Whether the token is refused for now, because the identity provider does not confirm its
    /// creator or the role.
    #[serde(default)]
    pub suspended: bool,
}

/// A new API token.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateToken {
    /// Name of the token.
    pub name: String,
    /// Role of the token in the project. Required unless `copies` is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub role: Option<Role>,
    /// In place of a role: limits the token to masked copies of one cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<crate::CopyLimits>,
    /// Name or ID of the project. Default: the project of the request.
    #[serde(default)]
    pub project: Option<String>,
    /// Days until the token expires, 1 to 3650. Default: it does not expire.
    #[serde(default)]
    pub expires: Option<i64>,
}

/// A new API token. Its value is shown only once.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TokenCreated {
    /// ID of the token.
    pub id: String,
    /// Value of the token, to send as `Authorization: Bearer TOKEN`.
    pub token: String,
    /// Names of the copies that an earlier token with this name made with another script. The new
    /// token cannot see or delete them. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copies_left_behind: Vec<String>,
}
