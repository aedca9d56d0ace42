//! What an upload of the WAL archive costs, and that nothing holds it up.

use super::*;
use crate::common::s3::S3Server;
use mainstay_testkit::{eventually, saw};

fn log_label() -> SnapshotLabel {
    SnapshotLabel { kind: WAL_KIND.into(), ..label() }
}

/// Stores a log as the agent does: a part grows, and replaces the one before it.
pub struct Log {
    storage: Arc<dyn Storage>,
    pub bytes: Vec<u8>,
    pub last: Option<String>,
    replaced: Option<String>,
    uploads: u64,
}

impl Log {
    pub fn new(storage: &Arc<dyn Storage>) -> Log {
        Log { storage: storage.clone(), bytes: vec![], last: None, replaced: None, uploads: 0 }
    }

    pub async fn upload(&mut self) -> StoredSnapshot {
        self.uploads += 1;
        if self.uploads.is_multiple_of(50) {
            (self.bytes, self.last) = (vec![], None);
        }
        self.bytes.extend(noise(self.uploads, 9000));
        let stored = self
            .storage
            .put(&log_label(), list([file("log", self.bytes.clone())]), &quiet())
            .await
            .unwrap();
        self.storage.delete(self.replaced.take().as_slice()).await.unwrap();
        self.replaced = self.last.replace(stored.snapshot.clone());
        stored
    }

    pub async fn assert_restores(&self, from: &Arc<dyn Storage>) {
        from.verify(self.last.as_ref().unwrap(), ScrubDepth::Data, &quiet()).await.unwrap();
        assert!(restored(from, self.last.as_ref().unwrap(), "log").await == self.bytes);
    }
}

fn lock_files(server: &S3Server) -> usize {
    server.left().iter().filter(|name| name.contains("/locks/")).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_to_a_bucket_share_one_lock() {
    let server = S3Server::start().await;
    let storages = OpenStorages::new();
    let reference = server.reference("", PAGES);
    let storage = storages.open(&reference, true).await.unwrap();
    let mut log = Log::new(&storage);
    log.upload().await;
    server.seen();
    for _ in 0..5 {
        log.upload().await;
    }
    let seen = server.seen();
    assert!(seen.iter().all(|request| !request.what.contains("locks")), "{seen:#?}");
    storage.prune().await.unwrap();
    assert_eq!(lock_files(&server), 1);

    storages.remove(&reference).await.unwrap();
    assert_eq!(lock_files(&server), 0);
    Log::new(&storages.open(&reference, true).await.unwrap()).upload().await;
    assert_eq!(lock_files(&server), 1, "a new repository needs a new lock");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lock_goes_when_uploads_stop() {
    let server = S3Server::start().await;
    let storages = OpenStorages::new().with_timeout(Duration::from_secs(6));
    let storage = storages.open(&server.reference("", PAGES), true).await.unwrap();
    let mut log = Log::new(&storage);
    for _ in 0..2 {
        log.upload().await;
        assert_eq!(lock_files(&server), 1);
        eventually("the lock is released", async || lock_files(&server) == 0).await;
    }
}

/// In a soak it is upload 5,000 that is compared with upload 5.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_upload_needs_as_few_requests_as_an_early_one() {
    let server = S3Server::start().await;
    let storages = OpenStorages::new();
    let reference = server.reference("", PAGES);
    let storage = storages.open(&reference, true).await.unwrap();
    storage.put(&label(), list([file("a", noise(1, 3 << 20))]), &quiet()).await.unwrap();
    let mut log = Log::new(&storage);
    let index_files = || server.left().iter().filter(|name| name.contains("/index/")).count();
    let mut requests = vec![];
    for number in 1..=if mainstay_testkit::soaks() { 5000 } else { 125 } {
        server.seen();
        storages.open(&reference, true).await.unwrap();
        log.upload().await;
        let seen = server.seen();
        if number % 30 == 0 {
            eventually("the index files are merged", async || {
                // The lock of the uploads stays.
                saw(index_files()) < 12 && lock_files(&server) <= 1 && server.seen().is_empty()
            })
            .await;
        } else if number > 2 {
            assert!(
                !seen
                    .iter()
                    .any(|request| request.what.contains("prefix")
                        && !request.what.contains("locks")),
                "{seen:#?}"
            );
            requests.push(seen.iter().filter(|request| !request.what.contains("locks")).count());
        }
    }
    assert!(requests.iter().all(|count| *count <= requests[2]), "{requests:?}");
    assert!(requests[2] <= 11, "{requests:?}");
    log.assert_restores(&OpenStorages::new().open(&reference, false).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_many_index_files_of_an_earlier_version_are_merged() {
    let place = local(PAGES).await;
    // A process that stores fewer parts than are merged at once leaves all their index files.
    for _ in 0..5 {
        let mut log = Log::new(&restarted(&place).await);
        for _ in 0..20 {
            log.upload().await;
        }
    }
    assert_eq!(place.count("index"), 100);
    let mut log = Log::new(&place.storage);
    for _ in 0..30 {
        log.upload().await;
    }
    eventually("the index files are merged", async || {
        saw(place.count("index")) == 1 && place.count("locks") == 0
    })
    .await;
    assert_restic_finds_no_fault(&place);
    let Some(dump) = restic(&place, RECOVERY, &["dump", log.last.as_ref().unwrap(), "/log"]) else {
        return;
    };
    assert!(dump.stdout == log.bytes);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_and_a_waiting_prune_do_not_hold_the_archive_up() {
    let place = local(PAGES).await;
    let (resume, resumed) = mpsc::channel::<()>();
    let (begin, begun) = tokio::sync::oneshot::channel();
    let pause = move || {
        begin.send(()).unwrap();
        resumed.recv().unwrap();
    };
    let source = list([file("a", noise(1, 1 << 20)), Step::Wait(Box::new(pause))]);
    let label = label();
    let progress = quiet();
    let archive = async {
        begun.await.unwrap();
        let mut log = Log::new(&place.storage);
        let upload = async {
            for _ in 0..5 {
                log.upload().await;
            }
        };
        let (pruned, ()) = tokio::join!(place.storage.prune(), upload);
        assert_eq!(pruned.unwrap_err().code, "backup_running");
        resume.send(()).unwrap();
    };
    let both = async { tokio::join!(place.storage.put(&label, source, &progress), archive) };
    tokio::time::timeout(Duration::from_secs(40), both)
        .await
        .expect("the archive waits for the backup")
        .0
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_part_builds_neither_on_damage_nor_on_a_deleted_part() {
    let place = local_keeping(PAGES, Duration::ZERO).await;
    let mut log = Log::new(&place.storage);
    log.bytes = noise(99, 1 << 20);
    log.upload().await;
    assert!(log.upload().await.added_bytes < 100_000);
    flip(&place.packs()[0], 100_000);
    place.storage.verify(log.last.as_ref().unwrap(), ScrubDepth::Data, &quiet()).await.unwrap_err();
    log.upload().await;
    log.assert_restores(&restarted(&place).await).await;

    let other = restarted(&place).await;
    other
        .delete(
            &other
                .list()
                .await
                .unwrap()
                .into_iter()
                .map(|snapshot| snapshot.id)
                .collect::<Vec<_>>(),
        )
        .await
        .unwrap();
    for _ in 0..2 {
        other.prune().await.unwrap();
    }
    assert_eq!(place.packs().len(), 0);
    log.upload().await;
    log.assert_restores(&other).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_part_whose_reply_was_lost_is_found_again_after_a_restart() {
    let place = local(PAGES).await;
    let mut log = Log::new(&place.storage);
    for _ in 0..8 {
        log.upload().await;
    }
    let label = log_label();
    let first =
        place.storage.put(&label, list([file("log", vec![1; 100])]), &quiet()).await.unwrap();
    for storage in [place.storage.clone(), restarted(&place).await] {
        let again = storage.put(&label, list([file("log", vec![1; 200])]), &quiet()).await.unwrap();
        assert_eq!(again.snapshot, first.snapshot);
    }
}

/// Fetches a part as a restore does.
async fn fetched_part(storage: &Arc<dyn Storage>, part: &str, progress: &Progress) -> Vec<u8> {
    let sink = Collect::default();
    storage.get(part, Arc::new(sink.clone()), progress).await.unwrap();
    sink.0.lock().unwrap().files.remove("log").unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_parts_of_a_restore_share_one_index() {
    let server = S3Server::start().await;
    let reference = server.reference("", PAGES);
    let storage = OpenStorages::new().open(&reference, true).await.unwrap();
    let mut parts = vec![];
    for seed in 0..3 {
        let source = list([file("log", noise(seed, 200_000))]);
        parts.push(storage.put(&log_label(), source, &quiet()).await.unwrap().snapshot);
    }
    server.seen();
    let progress = quiet().into_wal_fetch();
    let fetches = parts.iter().map(|part| fetched_part(&storage, part, &progress));
    for (seed, bytes) in (0..).zip(futures::future::join_all(fetches).await) {
        assert!(bytes == noise(seed, 200_000), "part {seed}");
    }
    assert_eq!(progress.sample().done, 600_000);
    let seen = server.seen();
    let of_index_files = seen
        .iter()
        .filter(|request| request.what.contains("/index/") && !request.what.contains("prefix"));
    assert_eq!(of_index_files.count(), 3, "{seen:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_part_that_is_damaged_after_the_index_was_read_is_refused() {
    let place = local(PAGES).await;
    let source = list([file("log", noise(1, 200_000))]);
    let part = place.storage.put(&log_label(), source, &quiet()).await.unwrap().snapshot;
    let progress = quiet().into_wal_fetch();
    fetched_part(&place.storage, &part, &progress).await;
    flip(&place.packs()[0], 100_000);
    let got = place.storage.get(&part, Arc::new(Collect::default()), &progress).await;
    assert_eq!(got.unwrap_err().kind, ErrorKind::Integrity);
}
