//! Repositories in a bucket, checked with restic itself and under server and network faults. In
//! every case, no bad backup may be reported as good, and nothing may be left behind.

mod answers;

use crate::common::{
    s3::{ACCESS_KEY, BUCKET, Fault, RecordedRequest, S3Server, SECRET_KEY},
    *,
};
use mainstay_drivers::{engine::Chunking, storage::*};
use mainstay_model::{ErrorKind, Secret};
use mainstay_storages::OpenStorages;
use std::{
    fs,
    path::Path,
    process::Output,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

const PAGES: Chunking = Chunking::Fixed(64 << 10);

/// Runs restic as `manual_commands` says. Returns `None` if restic is not installed.
#[expect(
    clippy::disallowed_methods,
    reason = "the test is about what the real restic makes of our repository"
)]
async fn restic(dir: &Path, location: &str, args: &[&str]) -> Option<Output> {
    let key = dir.join("key");
    fs::write(&key, RECOVERY_PASSWORD).unwrap();
    let mut run = std::process::Command::new("restic");
    run.args(["-r", location, "--no-cache", "--password-file"]).arg(&key).args(args);
    run.env("AWS_ACCESS_KEY_ID", ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", SECRET_KEY);
    match tokio::task::spawn_blocking(move || run.output()).await.unwrap() {
        Ok(output) => Some(output),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
            mainstay_testkit::missing("the look by restic: it is not installed");
            None
        }
        Err(e) => panic!("{e}"),
    }
}

fn output_text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

fn location(server: &S3Server, reference: &RepositoryRef) -> String {
    format!("s3:http://{}/{BUCKET}/{}/{}", server.address, reference.project, reference.cluster)
}

#[tokio::test(flavor = "multi_thread")]
async fn restic_reads_everything_in_the_bucket() {
    let server = S3Server::start().await;
    let reference = server.reference("", PAGES);
    // Parts so small that packs go up in several.
    let storages = OpenStorages::new().with_multipart_part_size(5 << 20);
    let storage = storages.open(&reference, true).await.unwrap();
    let (mut steps, mut files) = sample();
    let large = noise(11, 40 << 20);
    steps.push(file("zz-large", large.clone()));
    files.insert("zz-large".into(), large);
    let stored = storage.put(&label(), source_from(steps), &no_progress()).await.unwrap();
    assert!(
        server.take_requests().iter().any(|request| request.matches("PUT", "partNumber=2")),
        "a large pack goes up in parts"
    );
    let sink = CollectSink::default();
    storage.get(&stored.snapshot, Arc::new(sink.clone()), &no_progress()).await.unwrap();
    assert!(sink.0.lock().unwrap().files == files, "what came back is not what was stored");
    assert_eq!(
        storages.discover(&reference.storage).await.unwrap(),
        [(reference.project.clone(), reference.cluster.clone(), 1)]
    );

    let url = location(&server, &reference);
    let commands = storage.manual_commands(&stored.snapshot, "key", "out").join("\n");
    assert!(commands.contains(&url), "{commands}");
    assert!(commands.contains("AWS_SECRET_ACCESS_KEY"), "{commands}");
    assert!(!commands.contains(SECRET_KEY), "{commands}");

    let dir = tempfile::tempdir().unwrap();
    let Some(check) = restic(dir.path(), &url, &["check", "--read-data"]).await else { return };
    assert!(check.status.success(), "{}", output_text(&check));
    assert!(output_text(&check).contains("no errors were found"), "{}", output_text(&check));
    let out = dir.path().join("out");
    let restored = restic(
        dir.path(),
        &url,
        &["restore", &stored.snapshot, "--target", out.to_str().unwrap(), "--verify"],
    )
    .await
    .unwrap();
    assert!(restored.status.success(), "{}", output_text(&restored));
    for (path, bytes) in &files {
        assert!(&fs::read(out.join(path)).unwrap() == bytes, "{path} differs");
    }
}

/// Ten thousand round trips would make a restore of small files take an hour.
#[tokio::test(flavor = "multi_thread")]
async fn small_files_are_read_by_the_pack() {
    let server = S3Server::start().await;
    let storage = OpenStorages::new().open(&server.reference("", PAGES), true).await.unwrap();
    let steps = (0..1500).map(|n| file(&format!("f{n:04}"), noise(n, 3000)));
    let stored = storage.put(&label(), source_from(steps), &no_progress()).await.unwrap();
    server.take_requests();
    let sink = CollectSink::default();
    storage.get(&stored.snapshot, Arc::new(sink.clone()), &no_progress()).await.unwrap();
    assert_eq!(sink.0.lock().unwrap().files.len(), 1500);
    assert!((0..1500).all(|n| sink.0.lock().unwrap().files[&format!("f{n:04}")] == noise(n, 3000)));
    let requests = server.take_requests().len();
    assert!(requests < 60, "{requests} requests for {} bytes", 1500 * 3000);
}

/// Creates a repository with a timeout of three seconds.
async fn open_with_short_timeout(
    server: &S3Server,
) -> (OpenStorages, RepositoryRef, Arc<dyn Storage>) {
    let storages = OpenStorages::new().with_timeout(Duration::from_secs(3));
    let reference = server.reference("", PAGES);
    let storage = storages.open(&reference, true).await.unwrap();
    (storages, reference, storage)
}

fn source() -> Box<dyn SnapshotSource> {
    source_from([file("a", noise(21, 900_000)), file("b", noise(22, 1000))])
}

/// Every second request is refused or lost, and the backup still succeeds.
#[tokio::test(flavor = "multi_thread")]
async fn a_bad_day_of_the_server_is_sat_out() {
    let server = S3Server::start().await;
    let storages = OpenStorages::new().with_timeout(Duration::from_secs(30));
    let storage = storages.open(&server.reference("", PAGES), true).await.unwrap();
    let count = AtomicUsize::new(0);
    server.set_faults(move |_| match count.fetch_add(1, Ordering::SeqCst) % 8 {
        1 => Fault::Reply(503, "<Error><Code>SlowDown</Code></Error>"),
        3 => Fault::LoseReply,
        5 => Fault::Reply(500, ""),
        7 => Fault::Reply(400, "<Error><Code>ClientDisconnect</Code></Error>"),
        _ => Fault::None,
    });
    let stored = storage.put(&label(), source(), &no_progress()).await.unwrap();
    assert_eq!(storage.list().await.unwrap().len(), 1);
    storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_storage_that_does_not_answer_is_given_up_in_time() {
    for fault in [Fault::Reply(503, ""), Fault::Hang, Fault::LoseReply] {
        let server = S3Server::start().await;
        let (_storages, _, storage) = open_with_short_timeout(&server).await;
        let bad = fault.clone();
        server.set_faults(
            move |request| if request.matches("PUT", "") { bad.clone() } else { Fault::None },
        );
        let start = Instant::now();
        let error = storage.put(&label(), source(), &no_progress()).await.unwrap_err();
        assert!(error.is_transient(), "{fault:?}: {error:?}");
        assert!(error.message.contains("storage cloud"), "{fault:?}: {error:?}");
        assert!(start.elapsed() < Duration::from_secs(40), "{:?}", start.elapsed());
        server.set_faults(|_| Fault::None);
        assert!(storage.list().await.unwrap().is_empty(), "{fault:?}: nothing is published");
        storage.put(&label(), source(), &no_progress()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_on_the_way_back_is_never_taken_for_data() {
    for fault in [Fault::WrongByte, Fault::Shortened] {
        let server = S3Server::start().await;
        let (storages, reference, storage) = open_with_short_timeout(&server).await;
        let good = storage.put(&label(), source(), &no_progress()).await.unwrap();
        let bad = fault.clone();
        server.set_faults(
            move |request| if request.matches("GET", "/data/") { bad.clone() } else { Fault::None },
        );
        let error = storage
            .put(&label(), source_from([file("c", noise(5, 70_000))]), &no_progress())
            .await
            .unwrap_err();
        assert_eq!(error.kind, ErrorKind::Integrity, "{error:?}");
        let storage = storages.open(&reference, false).await.unwrap();
        assert_eq!(storage.list().await.unwrap().len(), 1, "only the good one is there");
        let error = storage
            .get(&good.snapshot, Arc::new(CollectSink::default()), &no_progress())
            .await
            .unwrap_err();
        assert_eq!(error.kind, ErrorKind::Integrity, "{error:?}");
        assert_eq!(
            storage
                .verify(&good.snapshot, ScrubDepth::Data, &no_progress())
                .await
                .unwrap_err()
                .kind,
            ErrorKind::Integrity
        );
    }
}

/// A list from before the backup shows none of its packs: then it must not be published.
#[tokio::test(flavor = "multi_thread")]
async fn stale_lists_publish_nothing() {
    let server = S3Server::start().await;
    let (_storages, _, storage) = open_with_short_timeout(&server).await;
    const NOTHING: &str = "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>";
    server.set_faults(|request| {
        if request.matches("GET", "list-type=2") && request.path_and_query.contains("data") {
            Fault::Reply(200, NOTHING)
        } else {
            Fault::None
        }
    });
    storage.put(&label(), source(), &no_progress()).await.unwrap_err();
    server.set_faults(|_| Fault::None);
    assert!(storage.list().await.unwrap().is_empty());
}

/// The reply to the write of the snapshot file is always lost. If the backup fails, no snapshot may
/// be visible.
#[tokio::test(flavor = "multi_thread")]
async fn a_record_whose_write_is_in_doubt_is_taken_back() {
    let server = S3Server::start().await;
    let (_storages, _, storage) = open_with_short_timeout(&server).await;
    server.set_faults(|request| {
        if request.matches("PUT", "/snapshots/") { Fault::LoseReply } else { Fault::None }
    });
    let label = label();
    let error = storage.put(&label, source(), &no_progress()).await;
    server.set_faults(|_| Fault::None);
    // The first attempt wrote the file and the second found it, with the same content.
    match error {
        Ok(stored) => assert_eq!(storage.list().await.unwrap()[0].id, stored.snapshot),
        Err(e) => {
            assert!(e.is_transient(), "{e:?}");
            assert!(storage.list().await.unwrap().is_empty());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_that_fails_leaves_no_parts() {
    let server = S3Server::start().await;
    let storages =
        OpenStorages::new().with_timeout(Duration::from_secs(3)).with_multipart_part_size(5 << 20);
    let storage = storages.open(&server.reference("", PAGES), true).await.unwrap();
    server.set_faults(|request| {
        if request.matches("PUT", "partNumber=2") { Fault::Reply(503, "") } else { Fault::None }
    });
    let error = storage
        .put(&label(), source_from([file("a", noise(31, 20 << 20))]), &no_progress())
        .await
        .unwrap_err();
    assert!(error.is_transient(), "{error:?}");
    server.set_faults(|_| Fault::None);
    let parts: Vec<_> =
        server.stored_files().into_iter().filter(|name| name.contains("upload")).collect();
    assert!(parts.is_empty(), "{parts:?}");
    let seen = server.take_requests();
    let started = seen.iter().filter(|request| request.matches("POST", "uploads")).count();
    let aborted = seen.iter().filter(|request| request.matches("DELETE", "uploadId")).count();
    assert!(started > 0, "{started} begun, {aborted} aborted");
    assert!(aborted >= started, "{started} begun, {aborted} aborted");
}

/// Requests and replies that are reset halfway, or that stall, are retried, and the backup is
/// intact.
#[tokio::test(flavor = "multi_thread")]
async fn connections_that_break_in_the_middle_are_taken_up_again() {
    let drip = Fault::Drip(Duration::from_millis(40));
    for (case, method, part, fault) in [
        ("half an object on its way back", "GET", "/data/", Fault::ResetHalfway),
        ("half a list", "GET", "list-type=2", Fault::ResetHalfway),
        ("half an object on its way there", "PUT", "/data/", Fault::ResetUpload),
        ("half a record on its way there", "PUT", "/snapshots/", Fault::ResetUpload),
        ("half a part on its way there", "PUT", "partNumber=2", Fault::ResetUpload),
        ("an object that drips", "GET", "/data/", drip.clone()),
        ("an object that stops half way", "GET", "/data/", Fault::StallHalfway),
    ] {
        let server = S3Server::start().await;
        let storages = OpenStorages::new()
            .with_timeout(Duration::from_secs(12))
            .with_multipart_part_size(5 << 20);
        let storage = storages.open(&server.reference("", PAGES), true).await.unwrap();
        let times = Arc::new(AtomicUsize::new(0));
        let bad = fault.clone();
        let count = times.clone();
        // The fault happens twice, and then the connection works again.
        server.set_faults(move |request| {
            match request.matches(method, part) && count.fetch_add(1, Ordering::SeqCst) < 2 {
                true => bad.clone(),
                false => Fault::None,
            }
        });
        let large = || source_from([file("a", noise(21, 12 << 20)), file("b", noise(22, 1000))]);
        let stored = storage
            .put(&label(), large(), &no_progress())
            .await
            .unwrap_or_else(|e| panic!("{case}: {e:?}"));
        assert!(times.load(Ordering::SeqCst) >= 2, "{case}: it never happened");
        server.set_faults(|_| Fault::None);
        storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
        let sink = CollectSink::default();
        storage.get(&stored.snapshot, Arc::new(sink.clone()), &no_progress()).await.unwrap();
        assert!(sink.0.lock().unwrap().files["a"] == noise(21, 12 << 20), "{case}");
        assert_eq!(storage.list().await.unwrap().len(), 1, "{case}");
        let parts: Vec<_> =
            server.stored_files().into_iter().filter(|name| name.contains("upload")).collect();
        assert!(parts.is_empty(), "{case}: {parts:?}");
    }
}

/// If the connection breaks every time, the error names the storage, and nothing is published.
#[tokio::test(flavor = "multi_thread")]
async fn a_line_that_always_breaks_publishes_nothing() {
    for (method, part, fault) in [
        ("GET", "/data/", Fault::ResetHalfway),
        ("PUT", "/data/", Fault::ResetUpload),
        ("GET", "/data/", Fault::StallHalfway),
    ] {
        let server = S3Server::start().await;
        let (_storages, _, storage) = open_with_short_timeout(&server).await;
        let bad = fault.clone();
        server.set_faults(
            move |request| if request.matches(method, part) { bad.clone() } else { Fault::None },
        );
        let error = storage.put(&label(), source(), &no_progress()).await.unwrap_err();
        assert!(error.is_transient(), "{fault:?}: {error:?}");
        assert!(error.message.contains("storage cloud"), "{fault:?}: {error:?}");
        server.set_faults(|_| Fault::None);
        assert!(storage.list().await.unwrap().is_empty(), "{fault:?}: something was published");
        let stored = storage.put(&label(), source(), &no_progress()).await.unwrap();
        storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    }
}

/// The upload was completed, but its reply was lost. The existing object is compared with what was
/// sent, and accepted.
#[tokio::test(flavor = "multi_thread")]
async fn an_upload_whose_end_was_not_heard_of_is_found() {
    for heard in [false, true] {
        let server = S3Server::start().await;
        let storages = OpenStorages::new()
            .with_timeout(Duration::from_secs(12))
            .with_multipart_part_size(5 << 20);
        let storage = storages.open(&server.reference("", PAGES), true).await.unwrap();
        let once = AtomicUsize::new(0);
        server.set_faults(move |request| {
            match request.matches("POST", "uploadId=") && once.fetch_add(1, Ordering::SeqCst) == 0 {
                true if heard => Fault::ResetHalfway,
                true => Fault::LoseReply,
                false => Fault::None,
            }
        });
        let stored = storage
            .put(&label(), source_from([file("a", noise(33, 12 << 20))]), &no_progress())
            .await
            .unwrap();
        let seen = server.take_requests();
        assert!(
            seen.iter().filter(|request| request.matches("POST", "uploadId=")).count() >= 2,
            "it was asked again"
        );
        server.set_faults(|_| Fault::None);
        storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
        let parts: Vec<_> =
            server.stored_files().into_iter().filter(|name| name.contains("upload")).collect();
        assert!(parts.is_empty(), "{parts:?}");
    }
}

/// Without `If-None-Match` a backup costs no more requests.
#[tokio::test(flavor = "multi_thread")]
async fn what_a_server_cannot_do_is_done_without_it() {
    let server = S3Server::start().await;
    let storage = OpenStorages::new().open(&server.reference("", PAGES), true).await.unwrap();
    let (steps, _) = sample();
    storage.put(&label(), source_from(steps), &no_progress()).await.unwrap();
    let first: Vec<RecordedRequest> =
        server.take_requests().into_iter().filter(|request| request.method == "PUT").collect();
    assert!(!first.is_empty());
    let once = AtomicUsize::new(0);
    server.set_faults(move |request| {
        match request.method == "PUT" && once.fetch_add(1, Ordering::SeqCst) == 0 {
            true => Fault::Reply(501, "<Error><Code>NotImplemented</Code></Error>"),
            false => Fault::None,
        }
    });
    let stored = storage.put(&label(), source(), &no_progress()).await.unwrap();
    assert!(!server.take_requests().iter().any(|request| request.matches("HEAD", "/data/")));
    storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_credentials_and_buckets_are_named() {
    let server = S3Server::start().await;
    let storages = OpenStorages::new().with_timeout(Duration::from_secs(3));
    let mut wrong = server.reference("", PAGES);
    wrong.storage.secret = Some(Secret::new("rotated-away"));
    let error = storages.open(&wrong, true).await.err().unwrap();
    assert!(error.kind == ErrorKind::Forbidden, "{error:?}");
    assert!(!error.message.contains("rotated-away"), "{error:?}");
    let mut none = server.reference("", PAGES);
    none.storage.secret = None;
    assert_eq!(
        storages.open(&none, true).await.err().unwrap().field.as_deref(),
        Some("secret_key")
    );
    let mut nowhere = server.reference("", PAGES);
    let StorageLocation::S3(place) = &mut nowhere.storage.place else { unreachable!() };
    place.bucket = "no-such-bucket".into();
    let error = storages.open(&nowhere, true).await.err().unwrap();
    assert_eq!(error.code, "no_bucket", "{error:?}");
}

/// Each wrong reply has its own error code, fails in time and publishes nothing, and the next
/// backup succeeds.
#[tokio::test(flavor = "multi_thread")]
async fn every_wrong_answer_fails_by_name_and_the_next_backup_is_fine() {
    const ROTATED: &str = "<Error><Code>InvalidAccessKeyId</Code></Error>";
    const NO_BUCKET: &str = "<Error><Code>NoSuchBucket</Code></Error>";
    const CUT: &str = "<ListBucketResult><Contents><Key>backups/da";
    let wrong: [(&str, &str, &str, Fault, &str); 6] = [
        (
            "the key was rotated away",
            "PUT",
            "/data/",
            Fault::Reply(403, ROTATED),
            "destination_auth",
        ),
        (
            "the key was rotated away before the record",
            "PUT",
            "/snapshots/",
            Fault::Reply(403, ROTATED),
            "destination_auth",
        ),
        ("the bucket is gone", "PUT", "", Fault::Reply(404, NO_BUCKET), "no_bucket"),
        (
            "a list that is cut off",
            "GET",
            "list-type=2",
            Fault::Reply(200, CUT),
            "storage_protocol",
        ),
        (
            "a list that is no list",
            "GET",
            "list-type=2",
            Fault::Reply(200, "<html>login</html>"),
            "storage_protocol",
        ),
        ("no room there", "PUT", "/data/", Fault::Reply(507, ""), "no_space"),
    ];
    for (case, method, part, fault, code) in wrong {
        let server = S3Server::start().await;
        let (_storages, _, storage) = open_with_short_timeout(&server).await;
        server.take_requests();
        let bad = fault.clone();
        server.set_faults(
            move |request| if request.matches(method, part) { bad.clone() } else { Fault::None },
        );
        let start = Instant::now();
        let error = storage.put(&label(), source(), &no_progress()).await.expect_err(case);
        assert!(start.elapsed() < Duration::from_secs(30), "{case}: {:?}", start.elapsed());
        assert_eq!(error.code, code, "{case}: {error:?}");
        let asked =
            server.take_requests().iter().filter(|request| request.matches(method, part)).count();
        assert!(asked < 20, "{case}: asked {asked} times");
        server.set_faults(|_| Fault::None);
        assert!(storage.list().await.unwrap().is_empty(), "{case}: something was published");
        let stored = storage
            .put(&label(), source(), &no_progress())
            .await
            .unwrap_or_else(|e| panic!("after {case}: {e:?}"));
        storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    }
}

async fn health_report(server: &S3Server) -> StorageReport {
    OpenStorages::new()
        .with_timeout(Duration::from_secs(20))
        .check(&server.spec("backups"))
        .await
        .unwrap()
}

fn failed_rows(report: &StorageReport) -> Vec<&str> {
    report.rows.iter().filter(|r| r.failed()).map(|r| r.name.as_str()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_tries_all_a_backup_needs_and_leaves_nothing() {
    let server = S3Server::start().await;
    let report = health_report(&server).await;
    assert_eq!(failed_rows(&report), Vec::<&str>::new(), "{report:#?}");
    let good: Vec<_> = report.rows.iter().filter(|r| r.ok).map(|r| r.name.as_str()).collect();
    for name in [
        "reach",
        "clock",
        "write",
        "read",
        "ranged_read",
        "list_after_write",
        "conditional_put",
        "checksums",
        "multipart",
        "delete",
    ] {
        assert!(good.contains(&name), "{name}: {report:#?}");
    }
    // A feature that this server lacks is never reported as good.
    for name in ["versioning", "object_lock", "space"] {
        assert!(
            report.rows.iter().any(|r| r.name == name && !r.ok && r.optional),
            "{name}: {report:#?}"
        );
    }
    assert_eq!(server.stored_files(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_names_what_is_wrong() {
    let server = S3Server::start().await;
    let with = |method: &'static str, part: &'static str, fault: Fault| {
        server.set_faults(
            move |request| if request.matches(method, part) { fault.clone() } else { Fault::None },
        );
    };
    server.set_faults(|request| {
        if request.matches("GET", "probe") && !request.path_and_query.contains('?') {
            Fault::WrongByte
        } else {
            Fault::None
        }
    });
    assert_eq!(failed_rows(&health_report(&server).await), ["read", "ranged_read"]);
    with("PUT", "probe", Fault::Reply(403, "<Error><Code>AccessDenied</Code></Error>"));
    assert_eq!(failed_rows(&health_report(&server).await), ["write"]);
    with(
        "GET",
        "list-type=2",
        Fault::Reply(200, "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>"),
    );
    assert_eq!(failed_rows(&health_report(&server).await), ["list_after_write"]);
    with(
        "GET",
        "lifecycle",
        Fault::Reply(
            200,
            "<LifecycleConfiguration><Rule><ID>old</ID><Status>Enabled</Status><Filter/><Expiration><Days>30</Days></Expiration></Rule></LifecycleConfiguration>",
        ),
    );
    let report = health_report(&server).await;
    assert_eq!(failed_rows(&report), ["lifecycle"]);
    assert!(report.rows.iter().any(|r| r.name == "lifecycle" && r.detail.contains("\"old\"")));
    for (answer, setting) in [
        ("<Error><Code>SignatureDoesNotMatch</Code></Error>", "secret_key"),
        ("<Error><Code>InvalidAccessKeyId</Code></Error>", "access_key"),
        ("<Error><Code>NoSuchBucket</Code></Error>", "bucket"),
    ] {
        with("GET", "", Fault::Reply(if setting == "bucket" { 404 } else { 403 }, answer));
        let report = health_report(&server).await;
        assert_eq!(failed_rows(&report), ["reach", setting], "{report:#?}");
        assert!(
            !report.rows[0].detail.contains("storage set"),
            "a new storage is checked too: {report:#?}"
        );
    }
    // An append-only storage is a choice, not a fault.
    with("DELETE", "probe", Fault::Reply(403, "<Error><Code>AccessDenied</Code></Error>"));
    let report = health_report(&server).await;
    assert!(
        report
            .rows
            .iter()
            .any(|r| r.name == "delete" && r.optional && r.detail.contains("append-only")),
        "{report:#?}"
    );
    with(
        "GET",
        "versioning",
        Fault::Reply(
            200,
            "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
        ),
    );
    let rows = health_report(&server).await.rows;
    assert!(rows.iter().any(|r| r.name == "versioning" && r.ok), "{rows:#?}");
    assert!(rows.iter().any(|r| r.name == "old_versions" && !r.ok), "{rows:#?}");
}
