//! Editions: a cluster can have several repositories side by side in one storage, each with its own
//! master key. They are numbered from 1.

use mainstay_model::{ClusterId, ProjectId};

/// The number of a cluster's first repository in a storage. Each change of the master encryption
/// key starts a repository with a higher number (edition).
pub fn first_edition() -> u32 {
    1
}

/// The name of a repository's directory within its project's: `<cluster>` for the cluster's first
/// repository (edition 1), then `<cluster>.2` and so on.
pub fn directory_name(cluster: &ClusterId, edition: u32) -> String {
    if edition <= 1 { cluster.to_string() } else { format!("{cluster}.{edition}") }
}

/// Parses a repository's directory name into the cluster's ID and the repository's number
/// (edition); the inverse of `directory_name`.
pub fn parse_directory(name: &str) -> Option<(ClusterId, u32)> {
    let (cluster, edition) = match name.split_once('.') {
        None => (ClusterId::parse(name)?, 1),
        Some((cluster, edition)) => (ClusterId::parse(cluster)?, edition.parse().ok()?),
    };
    (directory_name(&cluster, edition) == name).then_some((cluster, edition))
}

/// Identifies a repository within a storage: project, cluster, and its number (edition) among the
/// cluster's repositories.
pub type RepositoryId = (ProjectId, ClusterId, u32);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_named_in_one_way_only() {
        let cluster = ClusterId::new();
        for edition in [1, 2, 17] {
            assert_eq!(
                parse_directory(&directory_name(&cluster, edition)),
                Some((cluster.clone(), edition))
            );
        }
        for other in [
            "",
            ".2",
            "x.2",
            &format!("{cluster}."),
            &format!("{cluster}.1"),
            &format!("{cluster}.02"),
            &format!("{cluster}.2.3"),
        ] {
            assert_eq!(parse_directory(other), None, "{other}");
        }
    }
}
