//! A shared test for a full disk: backups can still be listed, read and opened with another key,
//! and deleting one frees its space.

use super::*;
use std::{fs::File, io::Write};

const MIB: usize = 1 << 20;

/// Writes until nothing more fits.
fn fill_disk(mount: &Path) {
    let mut filler = File::create(mount.join("photos")).unwrap();
    for size in [MIB, 4096, 1] {
        let block = vec![7; size];
        while filler.write_all(&block).is_ok() {}
    }
}

fn free_bytes(mount: &Path) -> u64 {
    let space = rustix::fs::statvfs(mount).unwrap();
    space.f_bavail * space.f_frsize
}

fn with_key(reference: &RepositoryRef, key: &str) -> RepositoryRef {
    RepositoryRef {
        keys: RepositoryKeys { own: Secret::new(key), recovery: vec![] },
        ..reference.clone()
    }
}

pub async fn assert_readable_and_prunable(
    storages: &OpenStorages,
    reference: &RepositoryRef,
    mount: &Path,
) {
    let storage = storages.open(reference, true).await.unwrap();
    let shared = || file("shared", noise(1, 3 * MIB));
    let old = storage
        .put(&label(), source_from([file("old", noise(2, 12 * MIB))]), &no_progress())
        .await
        .unwrap();
    let kept = storage
        .put(&label(), source_from([file("new", noise(3, 6 * MIB)), shared()]), &no_progress())
        .await
        .unwrap();
    fill_disk(mount);
    assert_eq!(free_bytes(mount), 0);

    // A new installation that has only the recovery key.
    let fresh = OpenStorages::new();
    let opened = fresh.open(&with_key(reference, RECOVERY_PASSWORD), false).await.unwrap();
    assert_eq!(opened.list().await.unwrap().len(), 2);
    opened.verify(&old.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    let sink = CollectSink::default();
    opened.get(&kept.snapshot, Arc::new(sink.clone()), &no_progress()).await.unwrap();
    assert!(sink.0.lock().unwrap().files["new"] == noise(3, 6 * MIB));
    opened
        .keys()
        .unwrap()
        .add_keys(&RepositoryKeys { own: Secret::new("of another installation"), recovery: vec![] })
        .await
        .unwrap();
    OpenStorages::new().open(&with_key(reference, "of another installation"), false).await.unwrap();

    let report = storages.check(&reference.storage).await.unwrap();
    assert_eq!(
        report.rows.iter().filter(|r| r.failed()).map(|r| r.name.as_str()).collect::<Vec<_>>(),
        ["space"],
        "{report:#?}"
    );

    storage.delete(&[old.snapshot]).await.unwrap();
    storage.prune().await.unwrap();
    assert!(free_bytes(mount) > 11 * MIB as u64, "{} bytes came back", free_bytes(mount));
    storage.verify(&kept.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    let next = storage
        .put(&label(), source_from([file("next", noise(4, MIB)), shared()]), &no_progress())
        .await
        .unwrap();
    storage.verify(&next.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
}
