//! The storage's directory: its permissions, symbolic links, its check, and an unmounted disk.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_can_look() {
    let repo = local_repo(PAGES).await;
    let (steps, _) = sample();
    repo.storage.put(&label(), source_from(steps), &no_progress()).await.unwrap();
    let mut open = vec![repo.dir.path().join("place")];
    let mut seen = 0;
    while let Some(path) = open.pop() {
        let meta = fs::symlink_metadata(&path).unwrap();
        let expected = if meta.is_dir() { 0o700 } else { 0o600 };
        assert_eq!(meta.permissions().mode() & 0o777, expected, "{}", path.display());
        seen += 1;
        if meta.is_dir() {
            open.extend(fs::read_dir(&path).unwrap().map(|e| e.unwrap().path()));
        }
    }
    assert!(seen > 260);
    assert_eq!(repo.count_files("tmp"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_followed_out_of_the_place() {
    let repo = local_repo(PAGES).await;
    let elsewhere = repo.dir.path().join("precious");
    fs::create_dir(&elsewhere).unwrap();
    fs::write(elsewhere.join("file"), "x").unwrap();
    let repository = repo.repository();
    fs::remove_dir_all(&repository).unwrap();
    std::os::unix::fs::symlink(&elsewhere, &repository).unwrap();
    assert_eq!(
        repo.storages.open(&repo.reference, true).await.err().unwrap().kind,
        ErrorKind::Forbidden
    );
    assert_eq!(repo.storages.remove(&repo.reference).await.unwrap_err().kind, ErrorKind::Forbidden);
    assert!(elsewhere.join("file").exists());
    fs::remove_file(&repository).unwrap();
    repo.storages.open(&repo.reference, true).await.unwrap();
    std::os::unix::fs::symlink(&elsewhere, repository.join("data/link")).unwrap();
    repo.storages.remove(&repo.reference).await.unwrap();
    assert!(elsewhere.join("file").exists());
    assert!(!repository.exists());
    assert!(!repository.parent().unwrap().exists());
}

/// An unmounted disk does not count as an empty storage, and another disk at its mount point is not
/// mistaken for it.
#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_went_away_is_missed_and_known_again() {
    let repo = local_repo(PAGES).await;
    let stored = repo.storage.put(&label(), source_from(sample().0), &no_progress()).await.unwrap();
    let mounted = repo.dir.path().join("place");
    let away = repo.dir.path().join("away");
    let known = RepositoryRef {
        storage: StorageSpec { holds_backups: true, ..repo.reference.storage.clone() },
        ..repo.reference.clone()
    };
    fs::rename(&mounted, &away).unwrap();
    for is_mount_point in [false, true] {
        if is_mount_point {
            fs::create_dir(&mounted).unwrap();
        }
        for create in [true, false] {
            let e = repo.storages.open(&known, create).await.err().unwrap();
            assert_eq!((e.kind, e.code.clone()), (ErrorKind::Unavailable, STORAGE_EMPTY), "{e}");
        }
        let rows = repo.storages.check(&known.storage).await.unwrap().rows;
        assert!(rows.len() == 1, "{rows:?}");
        assert!(rows[0].failed(), "{rows:?}");
        assert!(rows[0].detail.contains("Mount its disk again"), "{rows:?}");
        assert!(if is_mount_point {
            fs::read_dir(&mounted).unwrap().count() == 0
        } else {
            !mounted.exists()
        });
    }
    // Another installation, which does not know of them, starts there with the same name and other
    // keys.
    let other = repo.storages.open(&repo.reference, true).await.unwrap();
    other.put(&label(), source_from(sample().0), &no_progress()).await.unwrap();
    fs::rename(&mounted, repo.dir.path().join("other")).unwrap();
    fs::rename(&away, &mounted).unwrap();
    let back = repo.storages.open(&known, true).await.unwrap();
    back.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_place_is_looked_at_before_it_is_used() {
    let dir = tempfile::tempdir().unwrap();
    let check = |path: &Path| {
        let spec = StorageSpec {
            place: StorageLocation::Local { path: path.into() },
            ..reference(path, PAGES).storage
        };
        async move { OpenStorages::new().check(&spec).await.unwrap() }
    };
    let failed = |report: &StorageReport| {
        report.rows.iter().filter(|r| !r.ok).map(|r| r.name.clone()).collect::<Vec<_>>()
    };

    let good = check(&dir.path().join("new/place")).await;
    assert_eq!(failed(&good), Vec::<String>::new(), "{good:?}");
    assert!(good.free_bytes.unwrap() > 0);
    assert!(good.total_bytes.unwrap() >= good.free_bytes.unwrap());
    assert_eq!(fs::read_dir(dir.path().join("new/place")).unwrap().count(), 0);

    let open = dir.path().join("open");
    fs::create_dir(&open).unwrap();
    fs::set_permissions(&open, fs::Permissions::from_mode(0o755)).unwrap();
    let report = check(&open).await;
    assert_eq!(failed(&report), ["permissions"]);
    assert!(report.rows.iter().any(|r| r.detail.contains("chmod 700")), "{report:?}");

    let node = dir.path().join("nodes/nd_1");
    fs::create_dir_all(&node).unwrap();
    fs::write(node.join("identity.json"), "{}").unwrap();
    assert_eq!(failed(&check(&node.join("backups")).await), ["placement"]);
    assert_eq!(failed(&check(Path::new("relative/path")).await), ["path"]);

    let file = dir.path().join("file");
    fs::write(&file, "x").unwrap();
    assert!(failed(&check(&file).await).contains(&"writable".to_owned()));
}
