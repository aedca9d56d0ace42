//! The real restic reads and restores what Mainstay wrote.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn restic_reads_everything_with_the_recovery_key() {
    for chunking in [PAGES, Chunking::ContentDefined] {
        let repo = local_repo(chunking).await;
        let (steps, files) = sample();
        let label = label();
        let stored = repo.storage.put(&label, source_from(steps), &no_progress()).await.unwrap();
        let Some(check) = restic(&repo, RECOVERY_PASSWORD, &["check", "--read-data"]) else {
            return;
        };
        assert!(check.status.success(), "{}", output_text(&check));
        assert!(output_text(&check).contains("no errors were found"), "{}", output_text(&check));

        let listed = restic(&repo, RECOVERY_PASSWORD, &["snapshots", "--json"]).unwrap();
        let listed = output_text(&listed);
        for part in [
            &stored.snapshot,
            label.backup.as_str(),
            label.cluster.as_str(),
            "kind=manual",
            "\"hostname\":\"mainstay\"",
        ] {
            assert!(listed.contains(part), "{part} in {listed}");
        }

        let target = repo.dir.path().join("out");
        let out = target.to_str().unwrap();
        let restored = restic(
            &repo,
            RECOVERY_PASSWORD,
            &["restore", &stored.snapshot, "--target", out, "--verify"],
        )
        .unwrap();
        assert!(restored.status.success(), "{}", output_text(&restored));
        for (path, bytes) in &files {
            assert!(&fs::read(target.join(path)).unwrap() == bytes, "{path} differs");
        }
        assert_eq!(fs::read_link(target.join("a/link")).unwrap(), Path::new("exact"));
        let meta = target.join("z/last").metadata().unwrap();
        assert_eq!(
            (meta.permissions().mode() & 0o7777, meta.mtime(), meta.mtime_nsec()),
            (0o640, 1_700_000_000, 123_456_000)
        );
        assert_eq!(target.join("z").metadata().unwrap().permissions().mode() & 0o7777, 0o700);
        let record =
            mainstay_storages::Record::from_json(&fs::read(target.join("mainstay.json")).unwrap())
                .unwrap();
        assert_eq!((record.label, record.facts), (label, metadata()));

        // By name, which needs directories that are sorted.
        for path in ["/mainstay.json", "/z/last", "/big"] {
            let dump = restic(&repo, OWN_PASSWORD, &["dump", &stored.snapshot, path]).unwrap();
            assert!(dump.status.success(), "{path}: {}", output_text(&dump));
            assert!(!dump.stdout.is_empty(), "{path}: {}", output_text(&dump));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_commands_work() {
    let repo = local_repo(PAGES).await;
    let stored = repo
        .storage
        .put(&label(), source_from([file("a", vec![1; 5000])]), &no_progress())
        .await
        .unwrap();
    let target = repo.dir.path().join("out");
    let key = repo.dir.path().join("key");
    fs::write(&key, RECOVERY_PASSWORD).unwrap();
    let commands = repo.storage.manual_commands(
        &stored.snapshot,
        key.to_str().unwrap(),
        target.to_str().unwrap(),
    );
    assert_eq!(commands.len(), 3);
    // The lock of a host that died during a backup.
    let locks = repo.repository().join("locks");
    let left = mpsc::channel();
    let copy_lock = move || {
        let lock = fs::read_dir(locks).unwrap().next().unwrap().unwrap().path();
        left.0.send((fs::read(&lock).unwrap(), lock)).unwrap();
    };
    repo.storage
        .put(&label(), source_from([Step::Run(Box::new(copy_lock))]), &no_progress())
        .await
        .unwrap();
    let (content, lock) = left.1.recv().unwrap();
    fs::write(lock, content).unwrap();
    for command in commands {
        let words: Vec<_> = command.split(' ').skip(5).map(str::to_owned).collect();
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        assert!(command.starts_with("restic -r /"));
        assert!(command.contains(" --password-file "));
        let Some(output) = restic(&repo, RECOVERY_PASSWORD, &words) else { return };
        assert!(output.status.success(), "{command}: {}", output_text(&output));
    }
    assert_eq!(fs::read(target.join("a")).unwrap(), vec![1; 5000]);
}

/// A relation file grows or shrinks between its listing and its reading; restic must restore what
/// was read.
#[tokio::test(flavor = "multi_thread")]
async fn files_whose_size_changed_are_stored_as_they_were_read() {
    let repo = local_repo(PAGES).await;
    let resized = |path: &str, listed_size: u64, len: usize| {
        let bytes = noise(11, len);
        file_with(
            path,
            Some(listed_size),
            false,
            Box::new(move || Ok(Box::new(std::io::Cursor::new(bytes)))),
        )
    };
    let steps = [
        dir("d"),
        resized("d/grew", 8192, 200_000),
        resized("d/new", 0, 70_000),
        resized("d/shrank", 1 << 20, 100),
        resized("d/void", 4096, 0),
    ];
    let stored = repo.storage.put(&label(), source_from(steps), &no_progress()).await.unwrap();
    let sizes: Vec<_> =
        repo.storage.entries(&stored.snapshot).await.unwrap().into_iter().map(|e| e.kind).collect();
    let file = |size| SnapshotEntryKind::File { size };
    assert_eq!(sizes, [SnapshotEntryKind::Dir, file(200_000), file(70_000), file(100), file(0)]);
    let target = repo.dir.path().join("out");
    let Some(out) = restic(
        &repo,
        RECOVERY_PASSWORD,
        &["restore", "latest", "--target", target.to_str().unwrap()],
    ) else {
        return;
    };
    assert!(out.status.success(), "{}", output_text(&out));
    for (name, len) in [("grew", 200_000), ("new", 70_000), ("shrank", 100), ("void", 0)] {
        assert_eq!(fs::read(target.join("d").join(name)).unwrap(), noise(11, len), "{name}");
    }
    let check = restic(&repo, RECOVERY_PASSWORD, &["check", "--read-data"]).unwrap();
    assert!(check.status.success(), "{}", output_text(&check));
}
