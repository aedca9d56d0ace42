//! Lists the backups of Mainstay itself in the storages of a kit, and in those that they lead to.
//!
//! A kit is a saved key with the addresses and logins of storages. An edition is a numbered
//! generation of the repositories in one location: each change of the encryption key begins the
//! next one.

use mainstay_agent::recovery;
use mainstay_drivers::storage::{
    DiscoveredRepository, S3Location, StorageLocation, StorageSpec, Storages,
};
use mainstay_model::{ClusterId, Error, Result, Secret, Time};

/// A key, and the storages in which to try it.
#[derive(Clone)]
pub struct Kit {
    pub key: Secret,
    /// `None` for a key without a kit.
    pub made_at: Option<Time>,
    pub storages: Vec<StorageSpec>,
}

const RETRY_HINT: &str = "Repeat this command when the storage works. If its address or login has changed since the kit was made, add \
                         --kind and the options of `mainstay storage add`";

/// The repositories in each storage that was read, and the error of each storage that was not.
#[derive(Default)]
pub(crate) struct Survey {
    pub read: Vec<(StorageSpec, Vec<DiscoveredRepository>)>,
    pub unread: Vec<(StorageSpec, Error)>,
}

impl Survey {
    pub async fn of_kit(storages: &dyn Storages, kit: &Kit, now: Time) -> Survey {
        let list = async |spec: &StorageSpec| {
            require_encrypted(spec)?;
            recovery::discover_repositories(storages, spec, &kit.key, now).await
        };
        let listings = futures::future::join_all(kit.storages.iter().map(list)).await;
        let mut survey = Survey::default();
        for (spec, listing) in kit.storages.iter().zip(listings) {
            survey.add(spec.clone(), listing);
        }
        survey
    }

    pub fn add(&mut self, spec: StorageSpec, listing: Result<Vec<DiscoveredRepository>>) {
        match listing {
            Ok(repositories) => self.read.push((spec, repositories)),
            Err(e) => {
                let e = e.context(format!("storage {} could not be read", spec.name));
                self.unread.push((spec, e));
            }
        }
    }

    /// Whether the place was read, or has failed with this login.
    pub fn has_tried(&self, spec: &StorageSpec) -> bool {
        let has_failed =
            |failed: &StorageSpec| failed.place == spec.place && failed.secret == spec.secret;
        self.read.iter().any(|(read, _)| read.place == spec.place)
            || self.unread.iter().any(|(failed, _)| has_failed(failed))
    }

    /// All repositories, each with its storage.
    pub fn repositories(&self) -> Vec<(&StorageSpec, &DiscoveredRepository)> {
        self.read
            .iter()
            .flat_map(|(spec, repositories)| repositories.iter().map(move |one| (spec, one)))
            .collect()
    }

    /// The error for a recovery that finds nothing, if a storage could not be read.
    pub fn unread_error(&self) -> Option<Error> {
        let errors = self.unread.iter().map(|(_, e)| e.clone());
        let e = errors.reduce(|first, next| first.with_hint(next.message))?;
        let example = self.unread.iter().find_map(|(spec, _)| s3_options(spec)).unwrap_or_default();
        Some(Error { message: format!("{}. {RETRY_HINT}{example}", e.message), ..e })
    }
}

/// Lists the editions of one repository in a storage.
pub(crate) async fn list_editions(
    storages: &dyn Storages,
    spec: &StorageSpec,
    repository: &ClusterId,
    key: &Secret,
    now: Time,
) -> Result<Vec<DiscoveredRepository>> {
    require_encrypted(spec)?;
    let mut repositories = vec![];
    for (project, cluster, edition) in storages.discover(spec).await? {
        if cluster == *repository {
            let spec = StorageSpec { edition, ..spec.clone() };
            let reference = recovery::recovery_key_ref(&spec, &project, &cluster, key);
            repositories.push(recovery::list_repository(storages, &reference, false, now).await);
        }
    }
    Ok(repositories)
}

/// Refuses reflink storages. Every key opens them, so nothing proves who wrote their contents.
fn require_encrypted(spec: &StorageSpec) -> Result<()> {
    match spec.place {
        StorageLocation::Reflink { .. } => Err(Error::invalid(
            "from",
            "Mainstay never backs itself up to a reflink storage; use another storage",
        )),
        _ => Ok(()),
    }
}

/// The command-line options that name this bucket with another access key.
fn s3_options(spec: &StorageSpec) -> Option<String> {
    let StorageLocation::S3(S3Location { endpoint, bucket, prefix, .. }) = &spec.place else {
        return None;
    };
    let prefix = if prefix.is_empty() { String::new() } else { format!(" --prefix {prefix}") };
    Some(format!(
        ": --kind s3 --endpoint {endpoint} --bucket {bucket}{prefix} --access-key KEY --secret-key-file FILE"
    ))
}
