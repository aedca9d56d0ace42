//! The cost of WAL uploads, and that no other work delays them.

use super::*;
use crate::common::s3::S3Server;
use mainstay_testkit::{eventually, saw};

fn wal_label() -> SnapshotLabel {
    SnapshotLabel { kind: WAL_KIND.into(), ..label() }
}

/// Uploads WAL as the agent does: a part grows, and replaces its previous upload.
pub struct WalUploader {
    storage: Arc<dyn Storage>,
    pub bytes: Vec<u8>,
    pub last: Option<String>,
    replaced: Option<String>,
    uploads: u64,
}

impl WalUploader {
    pub fn new(storage: &Arc<dyn Storage>) -> WalUploader {
        WalUploader {
            storage: storage.clone(),
            bytes: vec![],
            last: None,
            replaced: None,
            uploads: 0,
        }
    }

    pub async fn upload(&mut self) -> StoredSnapshot {
        self.uploads += 1;
        if self.uploads.is_multiple_of(50) {
            self.bytes = vec![];
            self.last = None;
        }
        self.bytes.extend(noise(self.uploads, 9000));
        let stored = self
            .storage
            .put(&wal_label(), source_from([file("log", self.bytes.clone())]), &no_progress())
            .await
            .unwrap();
        self.storage.delete(self.replaced.take().as_slice()).await.unwrap();
        self.replaced = self.last.replace(stored.snapshot.clone());
        stored
    }

    pub async fn assert_restores(&self, from: &Arc<dyn Storage>) {
        from.verify(self.last.as_ref().unwrap(), ScrubDepth::Data, &no_progress()).await.unwrap();
        assert!(restore_file(from, self.last.as_ref().unwrap(), "log").await == self.bytes);
    }
}

fn lock_files(server: &S3Server) -> usize {
    server.stored_files().iter().filter(|name| name.contains("/locks/")).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_to_a_bucket_share_one_lock() {
    let server = S3Server::start().await;
    let storages = OpenStorages::new();
    let reference = server.reference("", PAGES);
    let storage = storages.open(&reference, true).await.unwrap();
    let mut uploader = WalUploader::new(&storage);
    uploader.upload().await;
    server.take_requests();
    for _ in 0..5 {
        uploader.upload().await;
    }
    let seen = server.take_requests();
    assert!(seen.iter().all(|request| !request.path_and_query.contains("locks")), "{seen:#?}");
    storage.prune().await.unwrap();
    assert_eq!(lock_files(&server), 1);

    storages.remove(&reference).await.unwrap();
    assert_eq!(lock_files(&server), 0);
    WalUploader::new(&storages.open(&reference, true).await.unwrap()).upload().await;
    assert_eq!(lock_files(&server), 1, "a new repository needs a new lock");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lock_goes_when_uploads_stop() {
    let server = S3Server::start().await;
    let storages = OpenStorages::new().with_timeout(Duration::from_secs(6));
    let storage = storages.open(&server.reference("", PAGES), true).await.unwrap();
    let mut uploader = WalUploader::new(&storage);
    for _ in 0..2 {
        uploader.upload().await;
        assert_eq!(lock_files(&server), 1);
        eventually("the lock is released", async || lock_files(&server) == 0).await;
    }
}

/// A soak run compares upload 5,000 with upload 5.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_upload_needs_as_few_requests_as_an_early_one() {
    let server = S3Server::start().await;
    let storages = OpenStorages::new();
    let reference = server.reference("", PAGES);
    let storage = storages.open(&reference, true).await.unwrap();
    storage
        .put(&label(), source_from([file("a", noise(1, 3 << 20))]), &no_progress())
        .await
        .unwrap();
    let mut uploader = WalUploader::new(&storage);
    let index_files =
        || server.stored_files().iter().filter(|name| name.contains("/index/")).count();
    let mut requests = vec![];
    for number in 1..=if mainstay_testkit::soaks() { 5000 } else { 125 } {
        server.take_requests();
        storages.open(&reference, true).await.unwrap();
        uploader.upload().await;
        let seen = server.take_requests();
        if number % 30 == 0 {
            eventually("the index files are merged", async || {
                // The lock of the uploads stays.
                saw(index_files()) < 12
                    && lock_files(&server) <= 1
                    && server.take_requests().is_empty()
            })
            .await;
        } else if number > 2 {
            assert!(
                !seen.iter().any(|request| request.path_and_query.contains("prefix")
                    && !request.path_and_query.contains("locks")),
                "{seen:#?}"
            );
            requests.push(
                seen.iter().filter(|request| !request.path_and_query.contains("locks")).count(),
            );
        }
    }
    assert!(requests.iter().all(|count| *count <= requests[2]), "{requests:?}");
    assert!(requests[2] <= 11, "{requests:?}");
    uploader.assert_restores(&OpenStorages::new().open(&reference, false).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_many_index_files_of_an_earlier_version_are_merged() {
    let repo = local_repo(PAGES).await;
    // A process that stores fewer parts than are merged at once leaves all their index files.
    for _ in 0..5 {
        let mut uploader = WalUploader::new(&reopen(&repo).await);
        for _ in 0..20 {
            uploader.upload().await;
        }
    }
    assert_eq!(repo.count_files("index"), 100);
    let mut uploader = WalUploader::new(&repo.storage);
    for _ in 0..30 {
        uploader.upload().await;
    }
    eventually("the index files are merged", async || {
        saw(repo.count_files("index")) == 1 && repo.count_files("locks") == 0
    })
    .await;
    assert_restic_finds_no_fault(&repo);
    let Some(dump) =
        restic(&repo, RECOVERY_PASSWORD, &["dump", uploader.last.as_ref().unwrap(), "/log"])
    else {
        return;
    };
    assert!(dump.stdout == uploader.bytes);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_and_a_waiting_prune_do_not_hold_the_archive_up() {
    let repo = local_repo(PAGES).await;
    let (resume, resumed) = mpsc::channel::<()>();
    let (start, started) = tokio::sync::oneshot::channel();
    let pause = move || {
        start.send(()).unwrap();
        resumed.recv().unwrap();
    };
    let source = source_from([file("a", noise(1, 1 << 20)), Step::Run(Box::new(pause))]);
    let label = label();
    let progress = no_progress();
    let archive = async {
        started.await.unwrap();
        let mut uploader = WalUploader::new(&repo.storage);
        let upload = async {
            for _ in 0..5 {
                uploader.upload().await;
            }
        };
        let (pruned, ()) = tokio::join!(repo.storage.prune(), upload);
        assert_eq!(pruned.unwrap_err().code, "backup_running");
        resume.send(()).unwrap();
    };
    let both = async { tokio::join!(repo.storage.put(&label, source, &progress), archive) };
    tokio::time::timeout(Duration::from_secs(40), both)
        .await
        .expect("the archive waits for the backup")
        .0
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_part_builds_neither_on_damage_nor_on_a_deleted_part() {
    let repo = local_repo_with_keep_delete(PAGES, Duration::ZERO).await;
    let mut uploader = WalUploader::new(&repo.storage);
    uploader.bytes = noise(99, 1 << 20);
    uploader.upload().await;
    assert!(uploader.upload().await.added_bytes < 100_000);
    flip_bit(&repo.packs()[0], 100_000);
    repo.storage
        .verify(uploader.last.as_ref().unwrap(), ScrubDepth::Data, &no_progress())
        .await
        .unwrap_err();
    uploader.upload().await;
    uploader.assert_restores(&reopen(&repo).await).await;

    let other = reopen(&repo).await;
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
    assert_eq!(repo.packs().len(), 0);
    uploader.upload().await;
    uploader.assert_restores(&other).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_part_whose_reply_was_lost_is_found_again_after_a_restart() {
    let repo = local_repo(PAGES).await;
    let mut uploader = WalUploader::new(&repo.storage);
    for _ in 0..8 {
        uploader.upload().await;
    }
    let label = wal_label();
    let first = repo
        .storage
        .put(&label, source_from([file("log", vec![1; 100])]), &no_progress())
        .await
        .unwrap();
    for storage in [repo.storage.clone(), reopen(&repo).await] {
        let again = storage
            .put(&label, source_from([file("log", vec![1; 200])]), &no_progress())
            .await
            .unwrap();
        assert_eq!(again.snapshot, first.snapshot);
    }
}

/// Fetches a part as a restore does.
async fn fetched_part(storage: &Arc<dyn Storage>, part: &str, progress: &Progress) -> Vec<u8> {
    let sink = CollectSink::default();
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
        let source = source_from([file("log", noise(seed, 200_000))]);
        parts.push(storage.put(&wal_label(), source, &no_progress()).await.unwrap().snapshot);
    }
    server.take_requests();
    let progress = no_progress().into_wal_fetch();
    let fetches = parts.iter().map(|part| fetched_part(&storage, part, &progress));
    for (seed, bytes) in (0..).zip(futures::future::join_all(fetches).await) {
        assert!(bytes == noise(seed, 200_000), "part {seed}");
    }
    assert_eq!(progress.sample().done, 600_000);
    let seen = server.take_requests();
    let of_index_files = seen.iter().filter(|request| {
        request.path_and_query.contains("/index/") && !request.path_and_query.contains("prefix")
    });
    assert_eq!(of_index_files.count(), 3, "{seen:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_part_that_is_damaged_after_the_index_was_read_is_refused() {
    let repo = local_repo(PAGES).await;
    let source = source_from([file("log", noise(1, 200_000))]);
    let part = repo.storage.put(&wal_label(), source, &no_progress()).await.unwrap().snapshot;
    let progress = no_progress().into_wal_fetch();
    fetched_part(&repo.storage, &part, &progress).await;
    flip_bit(&repo.packs()[0], 100_000);
    let got = repo.storage.get(&part, Arc::new(CollectSink::default()), &progress).await;
    assert_eq!(got.unwrap_err().kind, ErrorKind::Integrity);
}
