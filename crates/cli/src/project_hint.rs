//! Names the project in which a command has found nothing.

use crate::{args::Command, session::Session};
use mainstay_api_types::routes;
use mainstay_model::{open_enum::OpenEnum, project::DEFAULT_NAME, role::Role};

/// The project that a command has used.
pub struct UsedProject {
    pub role: OpenEnum<Role>,
    /// The text to append to a message. It is empty if the caller sees no other project.
    pub hint: String,
}

/// Finds the project that the command used. It reads only the caller's own roles, so it reveals
/// nothing about other projects.
pub(crate) async fn used_project(session: &Session) -> Option<UsedProject> {
    let roles = session.get(routes::show_me()).await.ok()?.roles;
    if let [only] = roles.as_slice() {
        return Some(UsedProject { role: only.role, hint: String::new() });
    }
    let name = session.common.project.as_deref().unwrap_or(DEFAULT_NAME);
    let used = roles.iter().find(|role| role.project == name || role.project_id == name)?;
    Some(UsedProject {
        role: used.role,
        hint: format!(" (in project {}; choose another with --project)", used.project),
    })
}

/// Whether the command looks up names in one project.
pub fn searches_project(command: &Command) -> bool {
    use Command::{
        Backup, Change, Cluster, Database, DbUser, Group, Migration, Node, Notifier, Restore,
        Schedule, Storage,
    };
    matches!(
        command,
        Backup(_)
            | Change(_)
            | Cluster(_)
            | Database(_)
            | DbUser(_)
            | Group(_)
            | Migration(_)
            | Node(_)
            | Notifier(_)
            | Restore(_)
            | Schedule(_)
            | Storage(_)
    )
}
