//! The four roles in a project. Each includes what the ones below it may do.

use serde::{Deserialize, Serialize};

/// Role in a project. Each role includes the rights of the roles before it: `viewer` (read access
/// without secrets), `operator` (backups, restores to new clusters, restarts), `admin` (all changes
/// to clusters) and `owner` (members, deletion and recovery keys).
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Read access, without secrets.
    Viewer,
    /// Daily work: backups, restores to new clusters, restarts.
    Operator,
    /// All changes to clusters.
    Admin,
    /// Members, deletion and recovery keys.
    Owner,
}

impl Role {
    /// All roles in a project, from the fewest rights to the most.
    pub const ALL: [Role; 4] = [Role::Viewer, Role::Operator, Role::Admin, Role::Owner];
    /// The project role's name in the API, such as `viewer`.
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Viewer => "viewer",
            Role::Operator => "operator",
            Role::Admin => "admin",
            Role::Owner => "owner",
        }
    }
    /// Parses a project role's name, such as `viewer`. `None` if there is no such role.
    pub fn parse(s: &str) -> Option<Role> {
        Role::ALL.into_iter().find(|r| r.as_str() == s)
    }
    /// Whether a user with this role may do what needs the role `needed`.
    pub fn covers(self, needed: Role) -> bool {
        self >= needed
    }
}
