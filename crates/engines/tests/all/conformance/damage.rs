//! Tests that an interrupted backup is never stored, and that a damaged or incompatible one is
//! never restored.

use crate::conformance::fixture::*;
use mainstay_drivers::{
    engine::Exposure,
    progress::Progress,
    storage::{ScrubDepth, SnapshotSource, SourceEntry, SourceEntryKind},
};
use mainstay_model::{ErrorKind, Result, backup::BackupMetadata};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    io::{self, Read},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

/// A backup source that kills the engine once a part of a large file has been read.
struct KillingSource {
    inner: Box<dyn SnapshotSource>,
    pid: Pid,
}

struct KillingReader {
    inner: Box<dyn Read + Send>,
    read: usize,
    pid: Pid,
}

impl SnapshotSource for KillingSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let mut entry = self.inner.next()?;
        if let Ok(SourceEntry { kind: SourceEntryKind::File { open, .. }, .. }) = &mut entry {
            let pid = self.pid;
            let inner = std::mem::replace(open, Box::new(|| Err(io::Error::other("replaced"))));
            *open = Box::new(move || Ok(Box::new(KillingReader { inner: inner()?, read: 0, pid })));
        }
        Some(entry)
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        self.inner.finish()
    }
    fn expected_bytes(&self) -> Option<u64> {
        self.inner.expected_bytes()
    }
}

impl Read for KillingReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buf)?;
        let before = self.read;
        self.read += n;
        if before < 500_000 && self.read >= 500_000 {
            // It does not matter if the process has ended already.
            let _ = kill_process(self.pid, Signal::KILL);
        }
        Ok(n)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_engine_that_dies_while_it_is_captured_leaves_no_backup() {
    on_newest(async |fixture| {
        let node = fixture.primary("dies").await;
        fixture.client(&node).await.fill(24).await.unwrap();
        fixture.stop(&node).await;
        fixture.launch(&node, &served_instance(&node), Some(0)).await;
        fixture.wait_for(&node, &served_instance(&node), is_ready).await;
        let pid = fixture
            .runtime
            .inspect(&served_instance(&node))
            .await
            .unwrap()
            .pid
            .and_then(Pid::from_raw)
            .unwrap();
        let progress = Progress::default();
        let inner = fixture.backups().capture(&node, &progress).await.unwrap();
        expect_error(
            fixture.store_snapshot(&node, Box::new(KillingSource { inner, pid }), &progress).await,
            "a capture whose engine died",
        );
        assert!(fixture.storage.list().await.unwrap().is_empty(), "half a backup can be seen");
        expect_error(fixture.capture(&node).await, "a capture of an engine that is not there");

        // A backup is cancelled half way, and then taken again.
        fixture.stop(&node).await;
        fixture.start(&node).await;
        let cancelled = Progress::default();
        let source = fixture.backups().capture(&node, &cancelled).await.unwrap();
        cancelled.cancel();
        expect_error(
            fixture.store_snapshot(&node, source, &cancelled).await,
            "a capture that was cancelled",
        );
        drop(fixture.backups().capture(&node, &progress).await.unwrap());
        assert!(fixture.storage.list().await.unwrap().is_empty());
        eventually("the engine holds nothing for a backup that was given up", async || {
            fixture.admin(&node).await.replica_resources().await.unwrap().is_empty()
        })
        .await;
        fixture.backup(&node).await;
        assert_eq!(fixture.storage.list().await.unwrap().len(), 1);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_files_are_never_served() {
    on_all_engines(Range::Newest, async |fixture| {
        let node = fixture.primary("damaged").await;
        fixture.client(&node).await.set_up().await.unwrap();
        fixture.client(&node).await.fill(2).await.unwrap();
        fixture.client(&node).await.write(1).await.unwrap();
        let stored = fixture.backup(&node).await;
        let ways: [(&str, Damage); 4] = [
            ("flipped", flip_bit),
            ("truncated", truncate),
            ("missing", remove),
            ("emptied", empty),
        ];
        for (label, alter) in ways {
            let outcome = fixture.restore_altered(&node, &stored.snapshot, label, alter).await;
            let e = expect_error(outcome, label);
            assert!(matches!(e.kind, ErrorKind::Integrity | ErrorKind::Failed), "{label}: {e:?}");
        }
        let isolated = fixture.isolated_node(&node, "in-flight").await;
        if let Some(restore) = fixture.backups().begin_restore(&isolated) {
            let metadata = fixture
                .fetch_through(&isolated, &stored.snapshot, Some(restore.clone()), true)
                .await
                .unwrap();
            let outcome = fixture
                .check_fetched(&node, &isolated, "in-flight", &metadata, Some(&*restore))
                .await;
            assert_eq!(
                expect_error(outcome, "bytes that changed on their way").kind,
                ErrorKind::Integrity
            );
        }
        fixture.restore_beside(&node, &stored.snapshot, "whole").await.unwrap();
        assert_eq!(fixture.numbers(&node).await.len(), 1, "the live data is as it was");

        // Now damage the storage itself.
        flip_bit(&fixture.dir.path().join("backups"));
        let e = expect_error(
            fixture.storage.verify(&stored.snapshot, ScrubDepth::Data, &Progress::default()).await,
            "a damaged repository",
        );
        assert_eq!(e.kind, ErrorKind::Integrity, "{e:?}");
        expect_error(
            fixture.restore_beside(&node, &stored.snapshot, "rotten").await,
            "a restore of what is damaged",
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_major_version_is_refused_in_words() {
    on_all_engines(Range::All, async |fixture| {
        let node = fixture.primary("major").await;
        let stored = fixture.backup(&node).await;
        let mine = major(&fixture.installed.version);
        for other in fixture.versions.iter().filter(|v| major(&v.version) != mine) {
            let mut elsewhere = fixture.node("elsewhere");
            elsewhere.installed = other.clone();
            elsewhere.plan.version = other.version.clone();
            fixture.create_dirs(&elsewhere).await;
            // A newer server may know how to read it; an older one never does.
            if let Err(e) = fixture.restore_beside(&elsewhere, &stored.snapshot, "restored").await {
                assert!(e.message.contains(&other.version), "{e:?}");
            } else {
                assert!(major(&other.version) > mine);
            }
        }
        // The same for a version that is not here, which must fail before any server is started.
        let mut isolated = fixture.isolated_node(&node, "old").await;
        let metadata = fixture.fetch(&isolated, &stored.snapshot).await.unwrap();
        isolated.installed.version = "1.0".into();
        assert_eq!(isolated.exposure, Exposure::Isolated);
        let e = expect_error(
            fixture.backups().prepare_restore(&isolated, &metadata).await,
            "a server of an older major version",
        );
        assert!(e.message.contains("1.0"), "{e:?}");
        assert!(e.message.contains(&fixture.installed.version), "{e:?}");
    })
    .await;
}

fn major(version: &str) -> u32 {
    version.split('.').next().and_then(|n| n.parse().ok()).expect("a version begins with a number")
}

type Damage = fn(&Path);

/// Returns the largest file below a directory, which is where the data is.
fn largest_file(dir: &Path) -> PathBuf {
    fn walk(dir: &Path, found: &mut Vec<(u64, PathBuf)>) {
        for entry in std::fs::read_dir(dir).unwrap().flatten() {
            let metadata = entry.metadata().unwrap();
            if metadata.is_dir() {
                walk(&entry.path(), found)
            } else {
                found.push((metadata.len(), entry.path()))
            }
        }
    }
    let mut found = vec![];
    walk(dir, &mut found);
    // WAL segments have a fixed size, whatever is in them.
    found.retain(|(_, path)| !path.to_string_lossy().contains("pg_wal"));
    // In a repository with a small backup, its keys and its index are larger than its data.
    found
        .retain(|(_, path)| !dir.ends_with("backups") || path.to_string_lossy().contains("/data/"));
    found.into_iter().max().expect("files").1
}

fn flip_bit(dir: &Path) {
    let file = largest_file(dir);
    let file = std::fs::File::options().read(true).write(true).open(file).unwrap();
    let at = file.metadata().unwrap().len() / 2;
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 0x10], at).unwrap();
}

fn truncate(dir: &Path) {
    let file = std::fs::File::options().write(true).open(largest_file(dir)).unwrap();
    file.set_len(file.metadata().unwrap().len() / 2).unwrap();
}

fn remove(dir: &Path) {
    std::fs::remove_file(largest_file(dir)).unwrap();
}

fn empty(dir: &Path) {
    std::fs::File::options().write(true).truncate(true).open(largest_file(dir)).unwrap();
}
