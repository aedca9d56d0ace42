//! A shared test for a full disk: backups can still be listed, read and opened with another key,
//! and deleting one frees its space.

use super::*;
use std::{fs::File, io::Write};

const MIB: usize = 1 << 20;

/// Writes until nothing more fits.
fn fill(mount: &Path) {
    let mut photos = File::create(mount.join("photos")).unwrap();
    for size in [MIB, 4096, 1] {
        let block = vec![7; size];
        while photos.write_all(&block).is_ok() {}
    }
}

fn free(mount: &Path) -> u64 {
    let space = rustix::fs::statvfs(mount).unwrap();
    space.f_bavail * space.f_frsize
}

fn with_key(reference: &RepositoryRef, key: &str) -> RepositoryRef {
    RepositoryRef {
        keys: RepositoryKeys { own: Secret::new(key), recovery: vec![] },
        ..reference.clone()
    }
}

pub async fn is_read_and_emptied(storages: &OpenStorages, reference: &RepositoryRef, mount: &Path) {
    let storage = storages.open(reference, true).await.unwrap();
    let shared = || file("shared", noise(1, 3 * MIB));
    let old =
        storage.put(&label(), list([file("old", noise(2, 12 * MIB))]), &quiet()).await.unwrap();
    let kept = storage
        .put(&label(), list([file("new", noise(3, 6 * MIB)), shared()]), &quiet())
        .await
        .unwrap();
    fill(mount);
    assert_eq!(free(mount), 0);

    // A new installation that has lost everything else.
    let fresh = OpenStorages::new();
    let opened = fresh.open(&with_key(reference, RECOVERY), false).await.unwrap();
    assert_eq!(opened.list().await.unwrap().len(), 2);
    opened.verify(&old.snapshot, ScrubDepth::Data, &quiet()).await.unwrap();
    let sink = Collect::default();
    opened.get(&kept.snapshot, Arc::new(sink.clone()), &quiet()).await.unwrap();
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
    assert!(free(mount) > 11 * MIB as u64, "{} bytes came back", free(mount));
    storage.verify(&kept.snapshot, ScrubDepth::Data, &quiet()).await.unwrap();
    let next = storage
        .put(&label(), list([file("next", noise(4, MIB)), shared()]), &quiet())
        .await
        .unwrap();
    storage.verify(&next.snapshot, ScrubDepth::Data, &quiet()).await.unwrap();
}
