//! Adds the `--project` that was given to the commands that messages suggest, so that those act on
//! the same project.

use std::sync::OnceLock;

static PROJECT: OnceLock<String> = OnceLock::new();

const PROGRAM: &str = "mainstay ";
/// The commands that act on one project.
const NOUNS: [&str; 16] = [
    "alert",
    "backup",
    "change",
    "cluster",
    "database",
    "db-user",
    "doctor",
    "group",
    "member",
    "migration",
    "node",
    "notifier",
    "operation",
    "restore",
    "schedule",
    "storage",
];

pub fn set_project(project: &str) {
    let _ = PROJECT.set(project.into());
}

pub fn with_project(text: &str) -> String {
    PROJECT.get().map_or_else(|| text.to_string(), |project| add_project(text, project))
}

/// Adds `--project` to each command in the text. It goes before the noun, because a sentence does
/// not show where its command ends.
fn add_project(text: &str, project: &str) -> String {
    let mut parts: Vec<String> = text.split(PROGRAM).map(String::from).collect();
    for part in parts.iter_mut().skip(1) {
        let command = part.split(['`', ';', '\n']).next().unwrap_or_default();
        let noun = command.split(' ').next().unwrap_or_default();
        // The backups of the control plane belong to the installation, not to a project.
        if NOUNS.contains(&noun)
            && !command.contains("--project")
            && !command.starts_with("backup control-plane")
        {
            *part = format!("--project {project} {part}");
        }
    }
    parts.join(PROGRAM)
}

#[cfg(test)]
mod tests {
    use super::add_project;

    #[test]
    fn only_commands_that_lack_their_project_get_it() {
        assert_eq!(
            add_project("next: mainstay cluster undelete shop", "store"),
            "next: mainstay --project store cluster undelete shop"
        );
        for text in
            ["cluster shop", "run `mainstay up`", "mainstay operation watch op_1 --project lab"]
        {
            assert_eq!(add_project(text, "store"), text);
        }
    }
}
