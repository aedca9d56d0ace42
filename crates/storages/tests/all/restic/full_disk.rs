//! A repository on a full disk.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_read_and_emptied() {
    let dir = tempfile::tempdir().unwrap();
    let mount = dir.path().join("small");
    let Some(_mounted) = Tmpfs::new(&mount, "size=100m,mode=0700") else { return };
    let reference = reference(&mount, PAGES);
    full::assert_readable_and_prunable(&OpenStorages::new(), &reference, &mount).await;
    let at = repository_path(&reference);
    let repo = LocalRepo {
        dir,
        storages: OpenStorages::new(),
        storage: OpenStorages::new().open(&reference, false).await.unwrap(),
        reference,
    };
    let Some(check) = restic(&repo, RECOVERY_PASSWORD, &["check", "--read-data"]) else { return };
    assert!(check.status.success(), "{}: {}", at.display(), output_text(&check));
    assert!(
        output_text(&check).contains("no errors were found"),
        "{}: {}",
        at.display(),
        output_text(&check)
    );
}

/// Uses a small tmpfs.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_an_error_that_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let mount = dir.path().join("small");
    let Some(_mounted) = Tmpfs::new(&mount, "size=24m,mode=0700") else { return };
    let reference = reference(&mount, PAGES);
    let storage = OpenStorages::new().open(&reference, true).await.unwrap();
    assert!(
        storage
            .free_bytes()
            .await
            .unwrap()
            .is_some_and(|free| (16 << 20..=24 << 20).contains(&free))
    );
    let small = storage
        .put(&label(), source_from([file("a", noise(1, 1 << 20))]), &no_progress())
        .await
        .unwrap();
    let error = storage
        .put(
            &label(),
            source_from([file("b", noise(2, 60 << 20)), file("c", noise(3, 1 << 20))]),
            &no_progress(),
        )
        .await
        .unwrap_err();
    assert!(error.kind == ErrorKind::NoSpace, "{error:?}");
    assert!(error.message.contains(mount.to_str().unwrap()), "{error:?}");
    let repository = repository_path(&reference);
    assert_eq!(fs::read_dir(repository.join("tmp")).unwrap().count(), 0);
    // The failed backup's data is deleted, and the storage still works.
    assert!(storage.usage().await.unwrap().repository_bytes < 2 << 20);
    storage
        .put(&label(), source_from([file("c", noise(3, 1 << 20))]), &no_progress())
        .await
        .unwrap();
    storage.verify(&small.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
}
