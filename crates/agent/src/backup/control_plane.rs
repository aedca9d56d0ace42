//! Backs up Mainstay's own database. The control plane writes a consistent copy to a directory. The
//! agent stores it like any other backup, together with the installation's identity and its CA.
//!
//! Each backup belongs to a history, its `Lineage`. Recovering the control plane from a backup
//! begins a new history.

use crate::{
    agent::{Agent, CallContext},
    backup::capture::{delete_and_prune, deletion_outcome},
};
use mainstay_drivers::storage::{
    CONTROL_PLANE_KIND, ScrubDepth, SnapshotSource, SourceEntry, SourceEntryKind, Storage,
    is_damage,
};
use mainstay_model::{Error, Result, Time, backup::BackupMetadata, history::Lineage};
use mainstay_rpc::verbs::{StoreControlPlane, StoredControlPlane};
use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    vec,
};

/// The directory below the data directory that has a subdirectory for each copy.
pub const SELF_BACKUP_DIR: &str = "control-plane";
/// The names of the CA's key and certificate in a backup. These two and the next three names are in
/// alphabetical order, which is the order in which the files are stored.
pub const CA_FILES: [&str; 2] = ["ca.key", "ca.pem"];
pub const INSTALLATION_FILE: &str = "installation.json";
pub const KEY_FILE: &str = "key";
pub const DATABASE_FILE: &str = "mainstay.db";
/// After a recovery, which may have been a mistake, the newest copy of each other history is kept
/// for this many days.
const OTHER_HISTORY_DAYS: i64 = 30;

impl Agent {
    /// Stores the copy that the control plane has written, verifies it, and deletes older copies.
    /// The reply's `refusal` says why older copies could not be deleted.
    pub(crate) async fn store_control_plane(
        &self,
        verb: StoreControlPlane,
        context: &CallContext,
    ) -> Result<StoredControlPlane> {
        if verb.label.kind != CONTROL_PLANE_KIND {
            return Err(Error::invalid(
                "kind",
                format!(
                    "backups of Mainstay's own database must have the kind {CONTROL_PLANE_KIND}"
                ),
            ));
        }
        let _lock = self.locks.acquire(verb.label.backup.to_string(), &context.progress).await?;
        let source = self.control_plane_source(&verb)?;
        let storage = self.open_or_create_repository(&verb.repository).await?;
        // A repository that is already open does not get a replaced key by being opened again.
        if let Some(keys) = storage.keys() {
            keys.add_keys(&verb.repository.keys).await?;
        }
        let stored = storage.put(&verb.label, Box::new(source), &context.progress).await?;
        // The new snapshot shares data with earlier ones, which no scrub reads, so it is verified
        // now. The next backup stores damaged data again.
        context.progress.set_background();
        if let Err(e) = storage.verify(&stored.snapshot, ScrubDepth::Data, &context.progress).await
        {
            let _ = storage.delete(&[stored.snapshot]).await;
            return Err(e);
        }
        // If old copies cannot be deleted, the new one is still good. The next run tries again.
        let refusal = delete_old_copies(storage.as_ref(), &verb).await.unwrap_or_else(|e| {
            tracing::warn!(
                inside = e.internal_detail,
                "older backups of Mainstay's own database are still in storage {}: {e}",
                verb.repository.storage.name
            );
            Some(e.message)
        });
        Ok(StoredControlPlane { stored, refusal })
    }

    /// Lists the files of the backup. The CA is left out unless both of its files exist.
    fn control_plane_source(&self, verb: &StoreControlPlane) -> Result<ControlPlaneSource> {
        let copy = self.config.data_dir.join(SELF_BACKUP_DIR).join(verb.label.backup.as_str());
        let agent_dir = self.config.data_dir.join("agent");
        let ca = CA_FILES.map(|name| (name, self.config.data_dir.join("tls").join(name)));
        let has_ca = ca.iter().all(|(_, file)| file.exists());
        let mut files = if has_ca { ca.to_vec() } else { vec![] };
        files.extend([
            (INSTALLATION_FILE, agent_dir.join(INSTALLATION_FILE)),
            (KEY_FILE, copy.join(KEY_FILE)),
            (DATABASE_FILE, copy.join(DATABASE_FILE)),
        ]);
        let expected_bytes =
            files.iter().map(|(_, path)| Ok(path.metadata()?.len())).sum::<std::io::Result<u64>>();
        let expected_bytes = expected_bytes.map_err(|e| {
            Error::from(e).context("the copy of Mainstay's own database is not readable")
        })?;
        let mut metadata = BackupMetadata {
            engine: "mainstay".into(),
            engine_version: self.config.version.clone(),
            provenance: Some(Box::new(verb.provenance.clone())),
            ..BackupMetadata::default()
        };
        // A recovery reads this ID to find the row of the backup's storage in the restored
        // database.
        metadata.names.insert("storage".into(), verb.repository.storage.id.to_string());
        Ok(ControlPlaneSource {
            files: files.into_iter(),
            metadata,
            expected_bytes,
            created_at: verb.label.created_at,
        })
    }
}

/// Deletes the copies that the retention no longer keeps. Returns the reason if the storage refuses
/// that.
async fn delete_old_copies(
    storage: &dyn Storage,
    verb: &StoreControlPlane,
) -> Result<Option<String>> {
    // The list is sorted oldest first, so the truncation below leaves only the copies to delete.
    let mut older = storage.list().await?;
    older.retain(|snapshot| {
        snapshot.label.kind == CONTROL_PLANE_KIND && snapshot.label.backup != verb.label.backup
    });
    // The new copy is one of the `keep` copies that stay.
    let older_to_keep = verb.keep.saturating_sub(1) as usize;
    older.truncate(older.len().saturating_sub(older_to_keep));
    older.retain(|snapshot| verb.spared.as_ref() != Some(&snapshot.id));
    // For a while after a recovery, the newest of these copies in each other history is spared.
    let own_lineage = &verb.provenance.lineage;
    let keeps_other_histories = own_lineage
        .live()
        .is_some_and(|live| verb.label.created_at < live.began_at.plus_days(OTHER_HISTORY_DAYS));
    let mut kept_lineages = vec![own_lineage.clone()];
    let mut expired = vec![];
    for snapshot in older.into_iter().rev() {
        let lineage = match keeps_other_histories {
            true => lineage_of(storage, &snapshot.id).await?,
            false => None,
        };
        match lineage.filter(|lineage| !kept_lineages.contains(lineage)) {
            Some(lineage) => kept_lineages.push(lineage),
            None => expired.push(snapshot.id),
        }
    }
    if expired.is_empty() {
        return Ok(None);
    }
    Ok(deletion_outcome(delete_and_prune(storage, &expired).await)?.refusal)
}

/// Returns the history that a copy belongs to, or `None` if the copy is damaged.
async fn lineage_of(storage: &dyn Storage, snapshot: &str) -> Result<Option<Lineage>> {
    match storage.describe(snapshot).await {
        Ok(described) => Ok(Some(described.facts.provenance.unwrap_or_default().lineage)),
        Err(e) if is_damage(&e) => Ok(None),
        Err(e) => Err(e),
    }
}

struct ControlPlaneSource {
    files: vec::IntoIter<(&'static str, PathBuf)>,
    metadata: BackupMetadata,
    expected_bytes: u64,
    created_at: Time,
}

impl SnapshotSource for ControlPlaneSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let (name, path) = self.files.next()?;
        Some(file_entry(name, &path, self.created_at))
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        Ok(self.metadata.clone())
    }
    fn expected_bytes(&self) -> Option<u64> {
        Some(self.expected_bytes)
    }
}

fn file_entry(name: &str, path: &Path, mtime: Time) -> Result<SourceEntry> {
    let size = Some(path.metadata()?.len());
    let path = path.to_path_buf();
    let open = Box::new(move || Ok(Box::new(File::open(path)?) as Box<dyn Read + Send>));
    Ok(SourceEntry {
        path: name.into(),
        mode: 0o600,
        mtime,
        kind: SourceEntryKind::whole_file(size, open),
    })
}
