//! Responses that the S3 servers of real providers give, and that a plain test server does not.

use super::*;

/// A bucket with default retention accepts no write without a checksum.
#[tokio::test(flavor = "multi_thread")]
async fn each_object_and_part_carries_a_checksum() {
    const NONE: &str = "<Error><Code>InvalidRequest</Code><Message>Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object \
                        requests with Object Lock parameters</Message></Error>";
    let server = S3Server::start().await;
    server.set_faults(|request| {
        if request.method == "PUT" && !request.has_checksum {
            Fault::Reply(400, NONE)
        } else {
            Fault::None
        }
    });
    let storages = OpenStorages::new().with_multipart_part_size(5 << 20);
    assert_eq!(
        failed_rows(&storages.check(&server.spec("backups")).await.unwrap()),
        Vec::<&str>::new()
    );
    let storage = storages.open(&server.reference("", PAGES), true).await.unwrap();
    storage
        .put(&label(), source_from([file("a", noise(1, 12 << 20))]), &no_progress())
        .await
        .unwrap();
    assert!(server.take_requests().iter().any(|request| request.matches("PUT", "partNumber=2")));
}

/// A refusal that names another header is no refusal of `If-None-Match`.
#[tokio::test(flavor = "multi_thread")]
async fn a_missing_checksum_is_not_taken_for_a_refused_condition() {
    const OTHER: &str = "<Error><Code>InvalidRequest</Code><Message>Content-MD5 HTTP header is required</Message></Error>";
    let server = S3Server::start().await;
    let (_storages, _, storage) = open_with_short_timeout(&server).await;
    server.set_faults(|request| {
        if request.matches("PUT", "/data/") { Fault::Reply(400, OTHER) } else { Fault::None }
    });
    let error = storage.put(&label(), source(), &no_progress()).await.unwrap_err();
    assert!(error.message.contains("Content-MD5"), "{error:?}");
    let asked: Vec<_> = server
        .take_requests()
        .into_iter()
        .filter(|request| request.matches("PUT", "/data/"))
        .map(|request| request.path_and_query)
        .collect();
    assert!(
        asked.iter().all(|pack| asked.iter().filter(|other| *other == pack).count() == 1),
        "written again without a condition: {asked:?}"
    );
}

/// The completion of an upload may conflict with another write, or be answered by a proxy.
#[tokio::test(flavor = "multi_thread")]
async fn an_upload_counts_when_the_server_says_its_result() {
    const CONFLICT: &str = "<Error><Code>ConditionalRequestConflict</Code></Error>";
    for (case, answer, again) in [
        ("a conflict", Fault::Reply(409, CONFLICT), true),
        ("a page", Fault::Reply(200, "<html>busy</html>"), true),
        ("nothing", Fault::Reply(200, ""), true),
        ("nothing, and done", Fault::ReplaceReply(200, ""), false),
    ] {
        let server = S3Server::start().await;
        let storages = OpenStorages::new()
            .with_timeout(Duration::from_secs(12))
            .with_multipart_part_size(5 << 20);
        let storage = storages.open(&server.reference("", PAGES), true).await.unwrap();
        let once = AtomicUsize::new(0);
        server.set_faults(move |request| {
            match request.matches("POST", "uploadId=") && once.fetch_add(1, Ordering::SeqCst) == 0 {
                true => answer.clone(),
                false => Fault::None,
            }
        });
        let stored = storage
            .put(&label(), source_from([file("a", noise(33, 6 << 20))]), &no_progress())
            .await
            .unwrap_or_else(|e| panic!("{case}: {e:?}"));
        let started = server
            .take_requests()
            .iter()
            .filter(|request| request.matches("POST", "?uploads"))
            .count();
        assert_eq!(started, if again { 2 } else { 1 }, "{case}: uploads");
        storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
        let parts: Vec<_> =
            server.stored_files().into_iter().filter(|name| name.contains("upload")).collect();
        assert!(parts.is_empty(), "{case}: {parts:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redirect_is_named_and_not_followed() {
    const ELSEWHERE: &str = "<Error><Code>TemporaryRedirect</Code><Endpoint>bak.s3.eu-south-2.amazonaws.com</Endpoint></Error>";
    let server = S3Server::start().await;
    let (_storages, _, storage) = open_with_short_timeout(&server).await;
    server.set_faults(|_| Fault::Reply(307, ELSEWHERE));
    let error = storage.list().await.unwrap_err();
    assert!(error.code == "storage_elsewhere", "{error:?}");
    assert!(error.message.contains("at bak.s3.eu-south-2.amazonaws.com"), "{error:?}");
}

/// A full bucket can still be read, and is reported as full.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_bucket_is_read_and_emptied() {
    let server = S3Server::start().await;
    let (storages, reference, storage) = open_with_short_timeout(&server).await;
    let old = storage
        .put(&label(), source_from([file("a", noise(1, 9 << 20))]), &no_progress())
        .await
        .unwrap();
    let kept = storage.put(&label(), source(), &no_progress()).await.unwrap();
    server.set_faults(
        |request| if request.method == "PUT" { Fault::Reply(507, "") } else { Fault::None },
    );
    let report = health_report(&server).await;
    assert_eq!(failed_rows(&report), ["space"], "{report:#?}");
    let recovery = RepositoryKeys { own: Secret::new(RECOVERY_PASSWORD), recovery: vec![] };
    let opened =
        storages.open(&RepositoryRef { keys: recovery, ..reference.clone() }, false).await.unwrap();
    opened.verify(&kept.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    // No new key can be added, so the recovery key still opens the repository.
    let new = RepositoryKeys {
        own: Secret::new("of another installation"),
        recovery: vec![Secret::new(RECOVERY_PASSWORD)],
    };
    assert_eq!(opened.keys().unwrap().add_keys(&new).await.unwrap_err().kind, ErrorKind::NoSpace);
    let other = OpenStorages::new()
        .open(&RepositoryRef { keys: new, ..reference.clone() }, false)
        .await
        .unwrap();
    assert_eq!(other.list().await.unwrap().len(), 2);

    let before = storage.usage().await.unwrap().repository_bytes;
    storage.delete(&[old.snapshot]).await.unwrap();
    storage.prune().await.unwrap();
    assert!(storage.usage().await.unwrap().repository_bytes < before - (8 << 20));
    server.set_faults(|_| Fault::None);
    storage.verify(&kept.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    storage
        .put(&label(), source_from([file("a", noise(1, 70_000))]), &no_progress())
        .await
        .unwrap();
}

/// Whatever the reply to a batch, all objects are deleted, or the deletion fails.
#[tokio::test(flavor = "multi_thread")]
async fn objects_are_deleted_in_batches_where_the_server_can() {
    const UNKNOWN_KEY: &str =
        "<DeleteResult><Error><Key>another</Key><Code>InternalError</Code></Error></DeleteResult>";
    const DENIED: &str = "<Error><Code>AccessDenied</Code></Error>";
    for answer in [
        Fault::None,
        Fault::Reply(501, ""),
        Fault::Reply(200, "<html/>"),
        Fault::Reply(200, UNKNOWN_KEY),
    ] {
        let server = S3Server::start().await;
        let (storages, reference, storage) = open_with_short_timeout(&server).await;
        storage.put(&label(), source(), &no_progress()).await.unwrap();
        server.set_faults(|request| {
            if request.matches("POST", "?delete") || request.matches("DELETE", "/data/") {
                Fault::Reply(403, DENIED)
            } else {
                Fault::None
            }
        });
        assert!(refuses_deletion(&OpenStorages::new().remove(&reference).await.unwrap_err()));
        let is_batched = matches!(answer, Fault::None);
        server.set_faults(move |request| {
            if request.matches("POST", "?delete") { answer.clone() } else { Fault::None }
        });
        server.take_requests();
        storages.remove(&reference).await.unwrap();
        assert_eq!(
            server.take_requests().iter().any(|request| request.matches("DELETE", "/data/")),
            !is_batched
        );
        assert_eq!(server.stored_files(), Vec::<String>::new());
    }
}

/// The server's message distinguishes a spending cap from a missing permission, and neither is
/// damage.
#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_has_the_message_of_the_server() {
    const CAP: &str = "<Error><Code>AccessDenied</Code><Message>Cannot download file, download bandwidth or transaction (Class B) cap \
                       exceeded. See the Caps &amp; Alerts page to increase your cap.</Message></Error>";
    const ARCHIVED: &str = "<Error><Code>InvalidObjectState</Code></Error>";
    let server = S3Server::start().await;
    let (_storages, _, storage) = open_with_short_timeout(&server).await;
    let stored = storage.put(&label(), source(), &no_progress()).await.unwrap();
    for (answer, part) in [(CAP, "increase your cap"), (ARCHIVED, "archive tier")] {
        server.set_faults(move |request| {
            if request.matches("GET", "/data/") { Fault::Reply(403, answer) } else { Fault::None }
        });
        let error =
            storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap_err();
        assert!(error.message.contains(part), "{error:?}");
        assert!(error.kind != ErrorKind::Integrity, "{error:?}");
    }
}

/// Ceph does this for a key that may list only one prefix.
#[tokio::test(flavor = "multi_thread")]
async fn a_missing_object_may_answer_403() {
    let server = S3Server::start().await;
    let bucket = server.dir.path().join(BUCKET);
    server.set_faults(move |request| {
        if request.method == "HEAD" && !bucket.join(&request.path_and_query[1..]).exists() {
            Fault::Reply(403, "")
        } else {
            Fault::None
        }
    });
    assert_eq!(failed_rows(&health_report(&server).await), Vec::<&str>::new());
    let (_storages, reference, storage) = open_with_short_timeout(&server).await;
    storage.put(&label(), source(), &no_progress()).await.unwrap();
    server.set_faults(
        |request| if request.method == "HEAD" { Fault::Reply(403, "") } else { Fault::None },
    );
    let error = OpenStorages::new().open(&reference, false).await.err().unwrap();
    assert_eq!(
        error.kind,
        ErrorKind::Forbidden,
        "an object that is there is never called missing: {error:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_waits_longer_for_a_server_that_answers_later() {
    let server = S3Server::start().await;
    let (_storages, _, storage) = open_with_short_timeout(&server).await;
    let first = std::sync::OnceLock::new();
    let count = AtomicUsize::new(0);
    server.set_faults(move |request| {
        match request.matches("PUT", "/data/")
            && first.get_or_init(Instant::now).elapsed() < Duration::from_secs(5)
        {
            true => Fault::Reply([503, 520, 524][count.fetch_add(1, Ordering::SeqCst) % 3], ""),
            false => Fault::None,
        }
    });
    storage.put(&label(), source(), &no_progress()).await.unwrap();
    server.set_faults(|_| Fault::Reply(503, ""));
    let start = Instant::now();
    let moved = storage.transferred_bytes();
    assert!(storage.list().await.unwrap_err().is_transient());
    assert!(start.elapsed() < Duration::from_secs(9), "a question does not wait that long");
    assert!(storage.transferred_bytes() > moved, "an answer is a sign of life");
}

#[tokio::test(flavor = "multi_thread")]
async fn temporary_credentials_expire_and_are_replaced_in_an_open_repository() {
    let server = S3Server::start().await;
    let accept = |token: &'static str| {
        server.set_faults(move |request| match request.token.as_deref() {
            Some(sent) if sent == token => Fault::None,
            Some(_) => Fault::Reply(400, "<Error><Code>ExpiredToken</Code></Error>"),
            None => Fault::Reply(403, "<Error><Code>InvalidAccessKeyId</Code></Error>"),
        });
    };
    let mut reference = server.reference("", PAGES);
    let with = |token: &str| {
        Some(S3Location::join_secret(&Secret::new(SECRET_KEY), Some(&Secret::new(token))))
    };
    let storages = OpenStorages::new();
    accept("first-token");
    reference.storage.secret = with("first-token");
    let storage = storages.open(&reference, true).await.unwrap();
    let commands = storage.manual_commands("s", "key", "out").join("\n");
    assert!(commands.contains("AWS_SESSION_TOKEN"), "{commands}");
    assert!(!commands.contains("first-token"), "{commands}");

    accept("second-token");
    let error = storages.open(&reference, true).await.err().unwrap();
    assert!(error.code == "destination_auth", "{error:?}");
    assert!(error.message.contains("have expired"), "{error:?}");
    reference.storage.secret = with("second-token");
    storages.open(&reference, true).await.unwrap();
    storages.set_limits(&reference.storage);
    storage.put(&label(), source(), &no_progress()).await.unwrap();

    let mut without = server.reference("", PAGES);
    let StorageLocation::S3(place) = &mut without.storage.place else { unreachable!() };
    place.access_key = "ASIAEXAMPLE".into();
    let error = storages.open(&without, true).await.err().unwrap();
    assert!(error.message.contains("needs its session token"), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_meter_agrees_with_the_server() {
    let server = S3Server::start().await;
    let (storages, reference, storage) = open_with_short_timeout(&server).await;
    storage.put(&label(), source(), &no_progress()).await.unwrap();
    storages.remove(&reference).await.unwrap();
    let seen = server.take_requests();
    let total = storages.traffic()[0].total;
    let count = |is: &dyn Fn(&RecordedRequest) -> bool| {
        seen.iter().filter(|request| is(request)).count() as u64
    };
    assert_eq!(total.writes + total.reads + total.deletes, seen.len() as u64);
    assert_eq!(
        total.deletes,
        count(&|request| request.method == "DELETE" || request.matches("POST", "?delete"))
    );
    assert_eq!(
        total.writes,
        count(&|request| request.method == "PUT" || request.matches("GET", "prefix="))
    );
    assert_eq!(total.sent, seen.iter().map(|request| request.bytes as u64).sum::<u64>());
    assert!(total.received > 900_000, "the backup is read back: {total:?}");
}
