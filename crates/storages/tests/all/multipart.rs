//! After a `kill -9` during a multipart upload, the next process aborts that upload.
#![allow(
    clippy::disallowed_methods,
    reason = "the process that is killed is this test's own program"
)]

use crate::common::{moto::Moto, *};
use mainstay_drivers::{storage::*, wait::Wait};
use mainstay_model::storage_limits::StorageLimits;
use mainstay_storages::OpenStorages;
use std::{
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

/// The environment variable that tells the child process what to upload, and where its journal is.
const TASK_VARIABLE: &str = "MAINSTAY_TEST_UPLOAD";

fn storages(journal_dir: &Path) -> OpenStorages {
    OpenStorages::new().with_multipart_part_size(5 << 20).with_state_dir(journal_dir.into())
}

fn large_source() -> Box<dyn SnapshotSource> {
    source_from([file("a", noise(41, 40 << 20))])
}

/// The work of the child process that is killed.
async fn upload_until_killed(task: &str) {
    let (journal_dir, reference): (PathBuf, RepositoryRef) = serde_json::from_str(task).unwrap();
    let storage = storages(&journal_dir).open(&reference, true).await.unwrap();
    storage.put(&label(), large_source(), &no_progress()).await.unwrap();
}

fn spawn_uploader(journal_dir: &Path, reference: &RepositoryRef) -> Child {
    let mut child = Command::new(std::env::current_exe().unwrap());
    child
        .args([
            "multipart::the_next_process_takes_it_back_and_makes_the_backup",
            "--exact",
            "--nocapture",
        ])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    child
        .env(TASK_VARIABLE, serde_json::to_string(&(journal_dir, reference)).unwrap())
        .spawn()
        .unwrap()
}

/// Returns the key and the ID of each unfinished multipart upload.
fn unfinished_uploads(server: &Moto) -> Vec<(String, String)> {
    let response = server.request("GET", "parts?uploads");
    let element_text = |text: &str, tag: &str| {
        text.split_once(&format!("<{tag}>")).unwrap().1.split_once('<').unwrap().0.to_owned()
    };
    response
        .split("<Upload>")
        .skip(1)
        .map(|upload| (element_text(upload, "Key"), element_text(upload, "UploadId")))
        .collect()
}

/// Waits until an unfinished upload has a part.
async fn wait_for_first_part(server: &Moto, child: &mut Child) {
    let mut wait = Wait::new(Duration::from_secs(60), Duration::from_millis(20));
    loop {
        assert!(child.try_wait().unwrap().is_none(), "it came to its end");
        for (key, id) in unfinished_uploads(server) {
            let parts = server.request("GET", &format!("parts/{key}?uploadId={id}"));
            if parts.contains("<PartNumber>") {
                return;
            }
        }
        assert!(wait.tick().await, "no part was ever uploaded");
    }
}

struct Fixture {
    server: Moto,
    journal_dir: tempfile::TempDir,
    reference: RepositoryRef,
}

/// Kills a child process during its upload, so that parts are left on the server.
async fn kill_during_upload() -> Option<Fixture> {
    let server = Moto::start()?;
    server.bucket("parts", false);
    let journal_dir = tempfile::tempdir().unwrap();
    let reference = server.reference("parts");
    // Upload slowly, so that there is time to kill the process.
    let limits = StorageLimits { bandwidth: Some(6_000_000), ..StorageLimits::default() };
    let slow = RepositoryRef {
        storage: StorageSpec { limits, ..reference.storage.clone() },
        ..reference.clone()
    };
    let mut child = spawn_uploader(journal_dir.path(), &slow);
    wait_for_first_part(&server, &mut child).await;
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(!unfinished_uploads(&server).is_empty(), "nothing was left to be taken back");
    Some(Fixture { server, journal_dir, reference })
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_process_takes_it_back_and_makes_the_backup() {
    // `spawn_uploader` runs this test again, as the process that is killed.
    if let Ok(task) = std::env::var(TASK_VARIABLE) {
        return upload_until_killed(&task).await;
    }
    let Some(fixture) = kill_during_upload().await else { return };
    let storage =
        storages(fixture.journal_dir.path()).open(&fixture.reference, true).await.unwrap();
    assert_eq!(unfinished_uploads(&fixture.server), []);
    assert!(storage.list().await.unwrap().is_empty(), "half a backup is none");
    let stored = storage.put(&label(), large_source(), &no_progress()).await.unwrap();
    storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    assert_eq!(unfinished_uploads(&fixture.server), []);
    // The installation's ID for locks stays.
    let left: Vec<_> = walk(fixture.journal_dir.path())
        .into_iter()
        .filter(|file| !file.ends_with("owner"))
        .collect();
    assert!(left.is_empty(), "{left:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn so_does_a_look_at_the_storage() {
    let Some(fixture) = kill_during_upload().await else { return };
    let report =
        storages(fixture.journal_dir.path()).check(&fixture.reference.storage).await.unwrap();
    assert!(!report.rows.iter().any(|r| r.failed()), "{report:#?}");
    assert_eq!(unfinished_uploads(&fixture.server), []);
}

fn walk(dir: &Path) -> Vec<PathBuf> {
    let mut found = vec![];
    for entry in std::fs::read_dir(dir).unwrap().flatten() {
        match entry.file_type().unwrap().is_dir() {
            true => found.extend(walk(&entry.path())),
            false => found.push(entry.path()),
        }
    }
    found
}
