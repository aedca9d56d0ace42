//! The list of repositories on a Borg server. `borg serve` cannot list them, and disaster recovery
//! has only the storage's address and a key. So a small unencrypted repository next to them holds
//! an empty archive for each, named `<project>.<cluster>`. That reveals no more than their paths
//! do. The list is not trusted: each repository in it must still be opened with a key.

use super::{address::Address, error_output, unencrypted::UnencryptedRepo};
use mainstay_drivers::storage::{RepositoryId, directory_name, parse_directory};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, ProjectId, Result, backup::Check, text::pluralize,
};

const LIST_REPOSITORY_NAME: &str = "mainstay-index";
const OLD_ADDRESS_HINT: &str =
    ". If Mainstay 0.3 or earlier added this storage, write / for /./ in its address";

pub struct RepositoryList {
    repo: UnencryptedRepo,
}

impl RepositoryList {
    /// Returns `None` for a local directory, which can be listed directly.
    pub fn for_storage(repo: &UnencryptedRepo) -> Option<RepositoryList> {
        match *repo.address {
            Address::Local(_) => None,
            Address::Ssh { .. } => Some(RepositoryList {
                repo: UnencryptedRepo {
                    url: repo.address.url(LIST_REPOSITORY_NAME),
                    ..repo.clone()
                },
            }),
        }
    }

    /// Lists the repositories. A storage without the list has no repositories, or only ones that an
    /// old version of Mainstay wrote last.
    pub async fn list(&self) -> Result<Vec<RepositoryId>> {
        match self.repo.list_archives().await {
            Ok(archives) => Ok(archives
                .iter()
                .filter_map(|archive| parse_archive_name(&archive.name))
                .collect()),
            Err(e) if e.kind == ErrorKind::NotFound => Err(Error::conflict(
                ErrorCode::NotListable,
                format!(
                    "there is no list of repositories at {}: it has no backups, or only backups of an old Mainstay version; list the \
                     directory on the Borg server and restore with borg yourself{}",
                    self.repo.url,
                    if self.repo.url.contains("/./") { OLD_ADDRESS_HINT } else { "" }
                ),
            )),
            Err(e) => Err(e),
        }
    }

    /// Adds a repository to the list, unless it is there.
    pub async fn add(&self, repository: &RepositoryId) -> Result<()> {
        match self.repo.list_archives().await {
            Ok(archives)
                if archives.iter().any(|archive| {
                    parse_archive_name(&archive.name).as_ref() == Some(repository)
                }) =>
            {
                return Ok(());
            }
            Err(e) if e.kind == ErrorKind::NotFound => self.repo.create().await?,
            found => drop(found?),
        }
        // Archive the empty working directory, as only the archive's name matters.
        self.repo
            .run(
                &["create", "--files-cache=disabled"],
                &[self.repo.archive_url(&archive_name(repository)), ".".into()],
                "",
            )
            .await
            .map(drop)
    }

    pub async fn remove(&self, repository: &RepositoryId) -> Result<()> {
        match self
            .repo
            .run(&["delete"], &[self.repo.archive_url(&archive_name(repository))], "")
            .await
        {
            Err(e) if e.kind == ErrorKind::NotFound || error_output::is_append_only(&e) => Ok(()),
            result => result.map(drop),
        }
    }

    pub async fn health_check(&self) -> Check {
        match self.list().await {
            Ok(archives) => Check::new(
                "index",
                true,
                format!(
                    "the list that disaster recovery needs has {}",
                    pluralize(archives.len(), "repository")
                ),
            ),
            Err(e) if e.code == ErrorCode::NotListable => Check::new(
                "index",
                true,
                "the list of repositories is created with the first backup",
            ),
            Err(e) => Check::new(
                "index",
                false,
                format!(
                    "the list of repositories, which disaster recovery needs, is not readable; delete {}, and Mainstay creates it again \
                     ({e})",
                    self.repo.url
                ),
            ),
        }
    }
}

fn archive_name((project, cluster, repository_number): &RepositoryId) -> String {
    format!("{project}.{}", directory_name(cluster, *repository_number))
}

fn parse_archive_name(name: &str) -> Option<RepositoryId> {
    let (project, directory) = name.split_once('.')?;
    let (cluster, repository_number) = parse_directory(directory)?;
    Some((ProjectId::parse(project)?, cluster, repository_number))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::ClusterId;

    #[test]
    fn only_what_mainstay_writes_is_a_name() {
        let project = ProjectId::new();
        let cluster = ClusterId::new();
        for repository_number in [1, 2] {
            let repository = (project.clone(), cluster.clone(), repository_number);
            assert_eq!(parse_archive_name(&archive_name(&repository)), Some(repository));
        }
        for other in ["", ".", "a.b", "../x.cl_1", &format!("{project}."), project.as_str()] {
            assert_eq!(parse_archive_name(other), None, "{other}");
        }
    }
}
