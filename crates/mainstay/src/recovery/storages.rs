//! Reads storages without a data directory or a server.

use crate::server::{now, runtime::open_runtime};
use mainstay_agent::recovery;
use mainstay_control::plan::storages::deletions::{self, Incident};
use mainstay_drivers::storage::{DiscoveredRepository, ObjectVersions, StorageSpec};
use mainstay_model::{Result, Secret};
use mainstay_storages::{Borg, OpenStorages, ReadOnly};

/// Storages of every kind, opened without a data directory. The files that their tools need are in
/// a temporary directory.
pub(super) struct ScratchStorages {
    pub storages: OpenStorages,
    _scratch: tempfile::TempDir,
}

/// Opens the storages for reading only.
pub(super) fn open_storages(read_only: ReadOnly) -> Result<ScratchStorages> {
    let scratch = tempfile::Builder::new().prefix("mainstay-recover-").tempdir()?;
    let borg = Borg::new(open_runtime(scratch.path())?, scratch.path().join("borg"));
    Ok(ScratchStorages {
        storages: OpenStorages::new().with_read_only(Some(read_only)).with_borg(borg),
        _scratch: scratch,
    })
}

pub(crate) async fn find_repositories(
    spec: &StorageSpec,
    key: &Secret,
) -> Result<Vec<DiscoveredRepository>> {
    recovery::discover_repositories(&open_storages(ReadOnly::default())?.storages, spec, key, now())
        .await
}

pub(crate) async fn find_incidents(spec: &StorageSpec) -> Result<Vec<Incident>> {
    Ok(deletions::incidents(
        OpenStorages::new().find_deletions(spec, None).await?.unwrap_or_default(),
    ))
}
