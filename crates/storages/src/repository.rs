//! Identifies and locates repositories of any format.
//!
//! A cluster gets a new repository with each new master key. `StorageSpec::edition` is the number
//! of the one in use.

use crate::backends::{Objects, local};
use mainstay_drivers::storage::{RepositoryRef, StorageLocation, StorageSpec, directory_name};
use mainstay_model::{Error, Result};
use sha2::{Digest, Sha256};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// How a repository is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OpenMode {
    /// Opens an existing repository, and adds no keys to it.
    Existing,
    /// Opens an existing repository, and adds its missing keys.
    ForWriting,
    /// Like `ForWriting`, and creates the repository if it is missing.
    CreateIfMissing,
}

/// Returns the spec without the fields that may change while a client stays in use: the limits, and
/// which repositories the storage holds. They get fixed values, so that two results can be
/// compared.
pub(crate) fn storage_identity(spec: &StorageSpec) -> StorageSpec {
    StorageSpec { limits: Default::default(), edition: 1, holds_backups: false, ..spec.clone() }
}

/// Returns the cache key of an open repository. With another key or other credentials, the
/// repository is opened again.
pub(crate) fn handle_key(repository: &RepositoryRef) -> Result<[u8; 32]> {
    let storage =
        serde_json::to_vec(&storage_identity(&repository.storage)).map_err(Error::internal)?;
    let key_hash = Sha256::digest(repository.keys.own.reveal());
    Ok(Sha256::new().chain_update(key_hash).chain_update(storage).finalize().into())
}

/// Returns `<root>/<project>/<cluster>`. No part below the root may be a link: an attacker who can
/// create one could redirect a deletion.
pub(crate) fn repository_directory(root: &Path, repository: &RepositoryRef) -> Result<PathBuf> {
    let project = root.join(repository.project.as_str());
    let cluster = project.join(directory_name(&repository.cluster, repository.storage.edition));
    for path in [&project, &cluster] {
        match fs::symlink_metadata(path) {
            Ok(meta) if !meta.is_dir() => {
                return Err(Error::forbidden(format!(
                    "{} is not a directory; move it away",
                    path.display()
                )));
            }
            Err(e) if e.kind() != io::ErrorKind::NotFound => {
                return Err(local::io_error("reading", path, e));
            }
            _ => {}
        }
    }
    Ok(cluster)
}

/// Returns the key of a repository's shared state. A view at an earlier time has its own key, so
/// that its state is not mixed with the current one.
pub(crate) fn state_key(objects: &dyn Objects, location: &StorageLocation) -> String {
    location
        .as_of()
        .map_or_else(|| objects.location(), |time| format!("{} as of {time}", objects.location()))
}
