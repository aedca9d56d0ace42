//! A storage's bandwidth limit, with real transfers. The tests assert only the minimum time for the
//! bytes that the limiter counted, so a slow machine cannot fail them.

use crate::common::{borg, moto::Moto, sftp::SftpServer, *};
use mainstay_drivers::{engine::Chunking, progress::Progress, storage::*};
use mainstay_model::{ErrorCode, storage_limits::StorageLimits};
use mainstay_storages::OpenStorages;
use std::{sync::Arc, time::Instant};

const PAGES: Chunking = Chunking::Fixed(64 << 10);
const RATE: u64 = 2_000_000;
const BYTES: usize = 2_500_000;

fn with_rate_limit(reference: RepositoryRef) -> RepositoryRef {
    let limits = StorageLimits { bandwidth: Some(RATE), ..StorageLimits::default() };
    RepositoryRef { storage: StorageSpec { limits, ..reference.storage }, ..reference }
}

fn source(seed: u64) -> Box<dyn SnapshotSource> {
    source_from([file("a", noise(seed, BYTES)), file("b", noise(seed + 1, 1000))])
}

/// Runs `work`, and asserts that its bytes took at least as long as the rate demands, apart from a
/// burst. Returns its result and the number of bytes.
async fn assert_throttled<T>(
    storage: &Arc<dyn Storage>,
    work: impl Future<Output = T>,
) -> (T, u64) {
    let before = storage.transferred_bytes();
    let start = Instant::now();
    let result = work.await;
    let transferred = storage.transferred_bytes() - before;
    let seconds = start.elapsed().as_secs_f64();
    let min_seconds = (transferred as f64 - 2.0 * 65_536.0) / RATE as f64 - 0.2;
    assert!(
        seconds >= min_seconds,
        "{transferred} bytes in {seconds} s, at {RATE} bytes a second {min_seconds} s at least"
    );
    (result, transferred)
}

/// Checks an upload, a download, and two transfers that share the rate.
async fn assert_rate_is_limited(storages: &OpenStorages, reference: RepositoryRef) {
    let reference = with_rate_limit(reference);
    let storage = storages.open(&reference, true).await.unwrap();
    let (stored, up) =
        assert_throttled(&storage, storage.put(&label(), source(1), &no_progress())).await;
    let stored = stored.unwrap();
    // What was written was read back.
    assert!(up as usize >= 2 * BYTES, "{up}");
    let sink = CollectSink::default();
    let (got, down) = assert_throttled(
        &storage,
        storage.get(&stored.snapshot, Arc::new(sink.clone()), &no_progress()),
    )
    .await;
    got.unwrap();
    assert!(down as usize >= BYTES, "{down}");
    assert!(sink.0.lock().unwrap().files["a"] == noise(1, BYTES), "{down}");

    let other = storages
        .open(
            &RepositoryRef { cluster: mainstay_model::ClusterId::new(), ..reference.clone() },
            true,
        )
        .await
        .unwrap();
    let reading = no_progress();
    let writing = no_progress();
    let both = async {
        let put = async { other.put(&label(), source(3), &writing).await };
        let (one, two) =
            tokio::join!(storage.verify(&stored.snapshot, ScrubDepth::Data, &reading), put);
        one.unwrap();
        two.unwrap();
    };
    let ((), shared) = assert_throttled(&storage, both).await;
    assert!(shared as usize >= 3 * BYTES, "{shared}");

    // Removing the limit needs no new handle.
    let unlimited = StorageSpec { limits: StorageLimits::default(), ..reference.storage.clone() };
    storages.set_limits(&unlimited);
    storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    let again =
        storages.open(&RepositoryRef { storage: unlimited, ..reference }, false).await.unwrap();
    assert!(again.transferred_bytes() > shared);
}

/// Cancels a backup after `cancel_at` bytes of its only pack's upload and read-back, and checks
/// that the rest of that transfer is left out.
async fn assert_cancellation_interrupts(reference: RepositoryRef, cancel_at: u64) {
    const PACK: u64 = 8_000_000;
    let storage = OpenStorages::new().open(&with_rate_limit(reference), true).await.unwrap();
    let before = storage.transferred_bytes();
    let transferred = || storage.transferred_bytes() - before;
    let progress = Progress::default();
    let cancel = async {
        while transferred() < cancel_at {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        progress.cancel();
        transferred()
    };
    let label = label();
    let source = source_from([file("a", noise(cancel_at, PACK as usize))]);
    let (stored, at_cancellation) = tokio::join!(storage.put(&label, source, &progress), cancel);
    assert_eq!(stored.err().map(|e| e.code), Some(ErrorCode::Cancelled));
    let afterwards = transferred() - at_cancellation;
    assert!(afterwards < PACK / 2, "{afterwards} bytes were transferred after the cancellation");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancellation_interrupts_the_transfer_of_a_pack() {
    let dir = tempfile::tempdir().unwrap();
    let Some(s3) = Moto::start() else { return };
    let Some(sftp) = SftpServer::start() else { return };
    s3.bucket("slow", false);
    let in_storage = async |reference: RepositoryRef| {
        assert_cancellation_interrupts(reference.clone(), 500_000).await;
        assert_cancellation_interrupts(reference, 8_500_000).await;
    };
    tokio::join!(
        in_storage(reference(&dir.path().join("place"), PAGES)),
        in_storage(s3.reference("slow")),
        in_storage(sftp.reference(PAGES)),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory() {
    let dir = tempfile::tempdir().unwrap();
    assert_rate_is_limited(&OpenStorages::new(), reference(&dir.path().join("place"), PAGES)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket() {
    let Some(server) = Moto::start() else { return };
    server.bucket("slow", false);
    assert_rate_is_limited(&OpenStorages::new(), server.reference("slow")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_another_machine() {
    let Some(server) = SftpServer::start() else { return };
    assert_rate_is_limited(&OpenStorages::new(), server.reference(PAGES)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_borg_repository() {
    if !borg::is_installed("borg") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    assert_rate_is_limited(
        &borg::storages(dir.path()),
        borg::in_directory(&dir.path().join("repositories"), PAGES),
    )
    .await;
}

/// Over SSH, Borg's own limit throttles the upload, and the run must still succeed.
#[tokio::test(flavor = "multi_thread")]
async fn a_borg_repository_of_another_machine() {
    let Some(server) = borg::Sshd::start(false) else { return };
    let dir = tempfile::tempdir().unwrap();
    let storages = borg::storages(dir.path());
    let storage = storages.open(&with_rate_limit(server.reference(PAGES)), true).await.unwrap();
    let start = Instant::now();
    let stored = storage.put(&label(), source(1), &no_progress()).await.unwrap();
    assert!(
        start.elapsed().as_secs_f64() >= BYTES as f64 / RATE as f64 - 0.2,
        "{:?}",
        start.elapsed()
    );
    let (got, _) = assert_throttled(
        &storage,
        storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()),
    )
    .await;
    got.unwrap();
}
