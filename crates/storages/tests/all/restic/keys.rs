//! Adding and removing a repository's keys, and editions with another master key.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn keys_come_and_go() {
    let repo = local_repo(PAGES).await;
    let stored = repo
        .storage
        .put(&label(), source_from([file("a", vec![1; 100])]), &no_progress())
        .await
        .unwrap();
    let opens = |key: &str| {
        let reference = RepositoryRef {
            keys: RepositoryKeys { own: Secret::new(key), recovery: vec![] },
            ..repo.reference.clone()
        };
        // A new process: nothing is remembered.
        async move { OpenStorages::new().open(&reference, false).await }
    };
    let wrong = opens("another").await.err().unwrap();
    assert_eq!((wrong.kind, wrong.code.as_str()), (ErrorKind::Forbidden, "wrong_key"));
    assert!(!format!("{wrong:?}").contains("another\""));
    opens(RECOVERY_PASSWORD).await.unwrap().metadata(&stored.snapshot).await.unwrap();

    let keys = |own: &str, recovery: &[&str]| RepositoryKeys {
        own: Secret::new(own),
        recovery: recovery.iter().map(|k| Secret::new(*k)).collect(),
    };
    repo.storage.keys().unwrap().ensure_keys(&keys(OWN_PASSWORD, &["second"])).await.unwrap();
    repo.storage.keys().unwrap().ensure_keys(&keys(OWN_PASSWORD, &["second"])).await.unwrap();
    assert_eq!(repo.count_files("keys"), 2);
    assert!(opens(RECOVERY_PASSWORD).await.is_err());
    opens("second").await.unwrap();

    // Own key changed: the open handle goes on, the old key opens nothing any more.
    repo.storage.keys().unwrap().ensure_keys(&keys("own-2", &[])).await.unwrap();
    assert_eq!(repo.count_files("keys"), 1);
    repo.storage.list().await.unwrap();
    assert!(opens(OWN_PASSWORD).await.is_err());
    opens("own-2")
        .await
        .unwrap()
        .verify(&stored.snapshot, ScrubDepth::Data, &no_progress())
        .await
        .unwrap();
}

/// Two editions of one cluster's repository have different master keys.
#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::disallowed_methods, reason = "the test asks the real restic for the master keys")]
async fn another_edition_is_another_repository_with_another_master_key() {
    let repo = local_repo(PAGES).await;
    let next = RepositoryRef {
        storage: StorageSpec { edition: 2, ..repo.reference.storage.clone() },
        ..repo.reference.clone()
    };
    assert!(repo.storages.open(&next, false).await.is_err(), "it is not there before it is made");
    let beside = repo.storages.open(&next, true).await.unwrap();
    let one = repo
        .storage
        .put(&label(), source_from([file("a", noise(1, 300_000))]), &no_progress())
        .await
        .unwrap();
    let two = beside
        .put(&label(), source_from([file("a", noise(1, 300_000))]), &no_progress())
        .await
        .unwrap();
    assert!(two.added_bytes > 300_000, "nothing is shared: {}", two.added_bytes);
    let project = next.project.clone();
    let cluster = next.cluster.clone();
    let found = repo.storages.discover(&next.storage).await.unwrap();
    assert_eq!(found, [(project.clone(), cluster.clone(), 1), (project, cluster, 2)]);
    for (storage, snapshot, other) in
        [(&repo.storage, &one.snapshot, &two.snapshot), (&beside, &two.snapshot, &one.snapshot)]
    {
        storage.verify(snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
        assert!(storage.verify(other, ScrubDepth::Data, &no_progress()).await.is_err());
    }
    let commands = beside.manual_commands(&two.snapshot, "key", "out").join(" ");
    assert!(commands.contains(&format!("{}.2", next.cluster)), "{commands}");

    let key = repo.dir.path().join("key");
    std::fs::write(&key, RECOVERY_PASSWORD).unwrap();
    let mut masters = vec![];
    for directory in
        [repo.repository(), repo.repository().with_file_name(format!("{}.2", next.cluster))]
    {
        let mut run = std::process::Command::new("restic");
        run.args(["--no-cache", "cat", "masterkey", "--password-file"])
            .arg(&key)
            .arg("-r")
            .arg(&directory);
        let Ok(output) = run.output() else {
            return mainstay_testkit::missing("the look by restic: it is not installed");
        };
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        masters.push(output.stdout);
    }
    assert!(masters[0] != masters[1]);
    assert!(masters.iter().all(|m| !m.is_empty()));
    repo.storages.remove(&repo.reference).await.unwrap();
    beside.verify(&two.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
}
