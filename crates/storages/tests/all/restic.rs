//! Tests of restic repositories, by subject. This file has the helpers that they share.

mod archive;
mod chunks;
mod compatibility;
mod damage;
mod deduplication;
mod directory;
mod format;
mod full_disk;
mod incremental;
mod interruptions;
mod keys;
mod locks;
mod progress;
mod prune;

use crate::common::*;
use mainstay_drivers::{engine::Chunking, progress::Progress, storage::*};
use mainstay_model::{ErrorKind, Secret};
use mainstay_storages::OpenStorages;
use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::Path,
    process::Output,
    sync::{Arc, mpsc},
    time::Duration,
};

const PAGES: Chunking = Chunking::Fixed(64 << 10);

/// Runs restic with this password. Returns `None` if restic is not installed.
#[expect(
    clippy::disallowed_methods,
    reason = "the test is about what the real restic makes of our repository"
)]
fn restic(repo: &LocalRepo, password: &str, args: &[&str]) -> Option<Output> {
    let key = repo.dir.path().join("key");
    fs::write(&key, password).unwrap();
    let run = std::process::Command::new("restic")
        .args(["-r", repo.repository().to_str().unwrap(), "--no-cache", "--password-file"])
        .arg(&key)
        .args(args)
        .output();
    match run {
        Ok(output) => Some(output),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
            mainstay_testkit::missing("the look by restic: it is not installed");
            None
        }
        Err(e) => panic!("{e}"),
    }
}

fn assert_restic_finds_no_fault(repo: &LocalRepo) {
    let Some(check) = restic(repo, RECOVERY_PASSWORD, &["check", "--read-data"]) else { return };
    assert!(check.status.success(), "{}", output_text(&check));
    assert!(!output_text(&check).contains("several indexes"), "{}", output_text(&check));
}

/// Opens the repository as a newly started process would.
async fn reopen(repo: &LocalRepo) -> Arc<dyn Storage> {
    OpenStorages::with_keep_delete(Duration::ZERO).open(&repo.reference, false).await.unwrap()
}

async fn restore_file(storage: &Arc<dyn Storage>, snapshot: &str, path: &str) -> Vec<u8> {
    let sink = CollectSink::default();
    storage.get(snapshot, Arc::new(sink.clone()), &no_progress()).await.unwrap();
    sink.0.lock().unwrap().files.remove(path).unwrap()
}

/// Flips one bit of a file. A second call repairs the file.
fn flip_bit(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

fn files_in(repo: &LocalRepo, dir: &str) -> Vec<std::path::PathBuf> {
    fs::read_dir(repo.repository().join(dir)).unwrap().map(|entry| entry.unwrap().path()).collect()
}

fn output_text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}
