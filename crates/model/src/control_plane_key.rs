//! The control-plane key opens Mainstay's own backups, and only administrators get it.
//!
//! The key and its repositories can be recognised without opening anything, so that `recover` can say which key it needs.

use crate::{ClusterId, Error, Result, Secret};

/// Recovery keys of projects have no underscore.
const KEY_PREFIX: &str = "mscp_";
/// It takes the place of the time in an ID, and is a time before any cluster existed.
const REPOSITORY_PREFIX: &str = "cl_00ma1nstay";

pub fn new_key(random: &Secret) -> Secret {
    Secret::new(format!("{KEY_PREFIX}{}", random.reveal()))
}

pub fn is_key(key: &Secret) -> bool {
    key.reveal().starts_with(KEY_PREFIX)
}

pub fn new_repository() -> Result<ClusterId> {
    let random = ClusterId::new();
    let text = format!("{REPOSITORY_PREFIX}{}", &random.as_str()[REPOSITORY_PREFIX.len()..]);
    ClusterId::parse(&text).ok_or_else(|| Error::internal("the ID of the repository is not valid"))
}

/// Whoever can write to a storage can choose such a name, so it proves nothing about the content.
pub fn is_repository(id: &ClusterId) -> bool {
    id.as_str().starts_with(REPOSITORY_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_and_its_repositories_differ_from_those_of_projects() {
        let of_project = Secret::new("abc23");
        let key = crate::secret::recovery_key(&format!("{}\n", new_key(&of_project).reveal())).unwrap();
        assert!(is_key(&key) && !is_key(&of_project));
        let repository = new_repository().unwrap();
        assert!(is_repository(&repository) && !is_repository(&ClusterId::new()));
        assert_ne!(repository, new_repository().unwrap());
    }
}
