//! The control-plane key opens Mainstay's own backups, and only administrators get it.
//!
//! The key and its repositories can be recognised without opening anything, so that `recover` can
//! say which key it needs.

use crate::{ClusterId, Error, Result, Secret};

/// Marks a control-plane key. Recovery keys of projects have no underscore, so they never match.
const KEY_PREFIX: &str = "mscp_";
/// Marks a repository of Mainstay's own backups. It replaces the ID's timestamp with a time before
/// any cluster existed.
const REPOSITORY_PREFIX: &str = "cl_00ma1nstay";

/// Makes the key that opens Mainstay's backups of its own data, by adding the prefix that marks
/// such keys to a random secret.
pub fn new_key(random: &Secret) -> Secret {
    Secret::new(format!("{KEY_PREFIX}{}", random.reveal()))
}

/// Whether the secret has the prefix of the key to Mainstay's backups of its own data, unlike a
/// project's recovery key.
pub fn is_key(key: &Secret) -> bool {
    key.reveal().starts_with(KEY_PREFIX)
}

/// Generates the ID of a repository for Mainstay's own backups. It has the form of a cluster ID.
pub fn new_repository_id() -> Result<ClusterId> {
    let random = ClusterId::new();
    let text = format!("{REPOSITORY_PREFIX}{}", &random.as_str()[REPOSITORY_PREFIX.len()..]);
    ClusterId::parse(&text).ok_or_else(|| Error::internal("the ID of the repository is not valid"))
}

/// Whether the ID marks a repository with Mainstay's backups of its own data. Anyone who can write
/// to a storage can choose such an ID, so it proves nothing about the content.
pub fn is_repository(id: &ClusterId) -> bool {
    id.as_str().starts_with(REPOSITORY_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_and_its_repositories_differ_from_those_of_projects() {
        let of_project = Secret::new("abc23");
        let key =
            crate::secret::parse_recovery_key(&format!("{}\n", new_key(&of_project).reveal()))
                .unwrap();
        assert!(is_key(&key));
        assert!(!is_key(&of_project));
        let repository = new_repository_id().unwrap();
        assert!(is_repository(&repository));
        assert!(!is_repository(&ClusterId::new()));
        assert_ne!(repository, new_repository_id().unwrap());
    }
}
