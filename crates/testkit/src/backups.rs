//! Records of backups for unit tests.

use mainstay_model::{
    BackupId, ClusterId, ClusterName, ProjectId, StorageId, Time,
    backup::{self, Backup, BackupMetadata},
};

/// Returns a completed and verified backup without copies.
pub fn backup(bytes: u64, facts: BackupMetadata) -> Backup {
    Backup {
        id: BackupId::new(),
        project: ProjectId::new(),
        cluster: ClusterId::new(),
        cluster_name: ClusterName::parse("abc").expect("a valid name"),
        kind: backup::BackupKind::Manual,
        schedule: None,
        part_of: None,
        status: backup::BackupStatus::Completed,
        verification: backup::Verification::Verified,
        description: String::new(),
        engine: "e".into(),
        engine_version: facts.engine_version.clone(),
        created_at: Time(0),
        finished_at: None,
        expires_at: None,
        retention: None,
        pinned: false,
        deleting: None,
        data_bytes: Some(bytes),
        metadata: Some(facts),
        checks: vec![],
        restore_test: None,
        replay: Default::default(),
        error: None,
        copies: vec![],
        error_actions: vec![],
    }
}

/// Returns a verified copy in `storage`.
pub fn good_copy(storage: &StorageId) -> backup::StoredCopy {
    backup::StoredCopy {
        storage: storage.clone(),
        storage_name: "s".into(),
        kind: "local".into(),
        status: backup::BackupStatus::Completed,
        snapshot: Some("s".into()),
        added_bytes: None,
        verified_at: Some(Time(1)),
        error: None,
        tries: 0,
        tried_at: None,
        lock: None,
        expires_at: None,
        deleting_until: None,
        error_actions: vec![],
    }
}
