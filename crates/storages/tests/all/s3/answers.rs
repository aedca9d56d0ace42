//! Responses that the S3 servers of real providers give, and a plain test server does not.

use super::*;

/// A bucket that locks what is written to it by default takes nothing without a checksum.
#[tokio::test(flavor = "multi_thread")]
async fn each_object_and_part_carries_a_checksum() {
    const NONE: &str = "<Error><Code>InvalidRequest</Code><Message>Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object \
                        requests with Object Lock parameters</Message></Error>";
    let server = S3Server::start().await;
    server.script(|s| {
        if s.method == "PUT" && !s.summed { Fault::Answer(400, NONE) } else { Fault::None }
    });
    let storages = OpenStorages::new().with_parts(5 << 20);
    assert_eq!(failed(&storages.check(&server.spec("backups")).await.unwrap()), Vec::<&str>::new());
    let storage = storages.open(&server.reference("", PAGES), true).await.unwrap();
    storage.put(&label(), list([file("a", noise(1, 12 << 20))]), &quiet()).await.unwrap();
    assert!(server.seen().iter().any(|s| s.is("PUT", "partNumber=2")));
}

/// A refusal that names another header says nothing of `If-None-Match`.
#[tokio::test(flavor = "multi_thread")]
async fn a_missing_checksum_is_not_taken_for_a_refused_condition() {
    const OTHER: &str = "<Error><Code>InvalidRequest</Code><Message>Content-MD5 HTTP header is required</Message></Error>";
    let server = S3Server::start().await;
    let (_storages, _, storage) = impatient(&server).await;
    server.script(|s| if s.is("PUT", "/data/") { Fault::Answer(400, OTHER) } else { Fault::None });
    let error = storage.put(&label(), source(), &quiet()).await.unwrap_err();
    assert!(error.message.contains("Content-MD5"), "{error:?}");
    let asked: Vec<_> =
        server.seen().into_iter().filter(|s| s.is("PUT", "/data/")).map(|s| s.what).collect();
    assert!(
        asked.iter().all(|pack| asked.iter().filter(|other| *other == pack).count() == 1),
        "written again without a condition: {asked:?}"
    );
}

/// The end of an upload that met another's, or that a proxy answered.
#[tokio::test(flavor = "multi_thread")]
async fn an_upload_counts_when_the_server_says_its_result() {
    const CONFLICT: &str = "<Error><Code>ConditionalRequestConflict</Code></Error>";
    for (what, answer, again) in [
        ("a conflict", Fault::Answer(409, CONFLICT), true),
        ("a page", Fault::Answer(200, "<html>busy</html>"), true),
        ("nothing", Fault::Answer(200, ""), true),
        ("nothing, and done", Fault::Instead(200, ""), false),
    ] {
        let server = S3Server::start().await;
        let storages =
            OpenStorages::new().with_timeout(Duration::from_secs(12)).with_parts(5 << 20);
        let storage = storages.open(&server.reference("", PAGES), true).await.unwrap();
        let once = AtomicUsize::new(0);
        server.script(move |s| {
            match s.is("POST", "uploadId=") && once.fetch_add(1, Ordering::SeqCst) == 0 {
                true => answer.clone(),
                false => Fault::None,
            }
        });
        let stored = storage
            .put(&label(), list([file("a", noise(33, 6 << 20))]), &quiet())
            .await
            .unwrap_or_else(|e| panic!("{what}: {e:?}"));
        let begun = server.seen().iter().filter(|s| s.is("POST", "?uploads")).count();
        assert_eq!(begun, if again { 2 } else { 1 }, "{what}: uploads");
        storage.verify(&stored.snapshot, ScrubDepth::Data, &quiet()).await.unwrap();
        let parts: Vec<_> =
            server.left().into_iter().filter(|name| name.contains("upload")).collect();
        assert!(parts.is_empty(), "{what}: {parts:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redirect_is_named_and_not_followed() {
    const ELSEWHERE: &str = "<Error><Code>TemporaryRedirect</Code><Endpoint>bak.s3.eu-south-2.amazonaws.com</Endpoint></Error>";
    let server = S3Server::start().await;
    let (_storages, _, storage) = impatient(&server).await;
    server.script(|_| Fault::Answer(307, ELSEWHERE));
    let error = storage.list().await.unwrap_err();
    assert!(error.code == "storage_elsewhere", "{error:?}");
    assert!(error.message.contains("at bak.s3.eu-south-2.amazonaws.com"), "{error:?}");
}

/// What cannot be written to can be read, and is told as what it is.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_bucket_is_read_and_emptied() {
    let server = S3Server::start().await;
    let (storages, reference, storage) = impatient(&server).await;
    let old = storage.put(&label(), list([file("a", noise(1, 9 << 20))]), &quiet()).await.unwrap();
    let kept = storage.put(&label(), source(), &quiet()).await.unwrap();
    server.script(|s| if s.method == "PUT" { Fault::Answer(507, "") } else { Fault::None });
    let report = looked_at(&server).await;
    assert_eq!(failed(&report), ["space"], "{report:#?}");
    let recovery = RepositoryKeys { own: Secret::new(RECOVERY), recovery: vec![] };
    let opened =
        storages.open(&RepositoryRef { keys: recovery, ..reference.clone() }, false).await.unwrap();
    opened.verify(&kept.snapshot, ScrubDepth::Data, &quiet()).await.unwrap();
    // Nobody's own key can be let in, so the recovery key goes on opening it.
    let new = RepositoryKeys {
        own: Secret::new("of another installation"),
        recovery: vec![Secret::new(RECOVERY)],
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
    server.script(|_| Fault::None);
    storage.verify(&kept.snapshot, ScrubDepth::Data, &quiet()).await.unwrap();
    storage.put(&label(), list([file("a", noise(1, 70_000))]), &quiet()).await.unwrap();
}

/// Whatever becomes of a batch, nothing stays, and what cannot be deleted is an error.
#[tokio::test(flavor = "multi_thread")]
async fn objects_are_deleted_in_batches_where_the_server_can() {
    const UNKNOWN_KEY: &str =
        "<DeleteResult><Error><Key>another</Key><Code>InternalError</Code></Error></DeleteResult>";
    const DENIED: &str = "<Error><Code>AccessDenied</Code></Error>";
    for answer in [
        Fault::None,
        Fault::Answer(501, ""),
        Fault::Answer(200, "<html/>"),
        Fault::Answer(200, UNKNOWN_KEY),
    ] {
        let server = S3Server::start().await;
        let (storages, reference, storage) = impatient(&server).await;
        storage.put(&label(), source(), &quiet()).await.unwrap();
        server.script(|s| {
            if s.is("POST", "?delete") || s.is("DELETE", "/data/") {
                Fault::Answer(403, DENIED)
            } else {
                Fault::None
            }
        });
        assert!(refuses_deletion(&OpenStorages::new().remove(&reference).await.unwrap_err()));
        let is_batched = matches!(answer, Fault::None);
        server.script(move |s| if s.is("POST", "?delete") { answer.clone() } else { Fault::None });
        server.seen();
        storages.remove(&reference).await.unwrap();
        assert_eq!(server.seen().iter().any(|s| s.is("DELETE", "/data/")), !is_batched);
        assert_eq!(server.left(), Vec::<String>::new());
    }
}

/// The server's own words tell a spending cap from a missing permission, and neither is damage.
#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_has_the_message_of_the_server() {
    const CAP: &str = "<Error><Code>AccessDenied</Code><Message>Cannot download file, download bandwidth or transaction (Class B) cap \
                       exceeded. See the Caps &amp; Alerts page to increase your cap.</Message></Error>";
    const ARCHIVED: &str = "<Error><Code>InvalidObjectState</Code></Error>";
    let server = S3Server::start().await;
    let (_storages, _, storage) = impatient(&server).await;
    let stored = storage.put(&label(), source(), &quiet()).await.unwrap();
    for (answer, part) in [(CAP, "increase your cap"), (ARCHIVED, "archive tier")] {
        server.script(
            move |s| if s.is("GET", "/data/") { Fault::Answer(403, answer) } else { Fault::None },
        );
        let error = storage.verify(&stored.snapshot, ScrubDepth::Data, &quiet()).await.unwrap_err();
        assert!(error.message.contains(part), "{error:?}");
        assert!(error.kind != ErrorKind::Integrity, "{error:?}");
    }
}

/// As Ceph does for a key that may list one prefix only.
#[tokio::test(flavor = "multi_thread")]
async fn a_missing_object_may_answer_403() {
    let server = S3Server::start().await;
    let bucket = server.dir.path().join(BUCKET);
    server.script(move |s| {
        if s.method == "HEAD" && !bucket.join(&s.what[1..]).exists() {
            Fault::Answer(403, "")
        } else {
            Fault::None
        }
    });
    assert_eq!(failed(&looked_at(&server).await), Vec::<&str>::new());
    let (_storages, reference, storage) = impatient(&server).await;
    storage.put(&label(), source(), &quiet()).await.unwrap();
    server.script(|s| if s.method == "HEAD" { Fault::Answer(403, "") } else { Fault::None });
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
    let (_storages, _, storage) = impatient(&server).await;
    let first = std::sync::OnceLock::new();
    let count = AtomicUsize::new(0);
    server.script(move |s| {
        match s.is("PUT", "/data/")
            && first.get_or_init(Instant::now).elapsed() < Duration::from_secs(5)
        {
            true => Fault::Answer([503, 520, 524][count.fetch_add(1, Ordering::SeqCst) % 3], ""),
            false => Fault::None,
        }
    });
    storage.put(&label(), source(), &quiet()).await.unwrap();
    server.script(|_| Fault::Answer(503, ""));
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
        server.script(move |s| match s.token.as_deref() {
            Some(sent) if sent == token => Fault::None,
            Some(_) => Fault::Answer(400, "<Error><Code>ExpiredToken</Code></Error>"),
            None => Fault::Answer(403, "<Error><Code>InvalidAccessKeyId</Code></Error>"),
        });
    };
    let mut reference = server.reference("", PAGES);
    let with = |token: &str| {
        Some(S3Location::join_secret(&Secret::new(SECRET), Some(&Secret::new(token))))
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
    storage.put(&label(), source(), &quiet()).await.unwrap();

    let mut without = server.reference("", PAGES);
    let StorageLocation::S3(place) = &mut without.storage.place else { unreachable!() };
    place.access_key = "ASIAEXAMPLE".into();
    let error = storages.open(&without, true).await.err().unwrap();
    assert!(error.message.contains("needs its session token"), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_meter_agrees_with_the_server() {
    let server = S3Server::start().await;
    let (storages, reference, storage) = impatient(&server).await;
    storage.put(&label(), source(), &quiet()).await.unwrap();
    storages.remove(&reference).await.unwrap();
    let seen = server.seen();
    let total = storages.traffic()[0].total;
    let count = |is: &dyn Fn(&Seen) -> bool| seen.iter().filter(|s| is(s)).count() as u64;
    assert_eq!(total.writes + total.reads + total.deletes, seen.len() as u64);
    assert_eq!(total.deletes, count(&|s| s.method == "DELETE" || s.is("POST", "?delete")));
    assert_eq!(total.writes, count(&|s| s.method == "PUT" || s.is("GET", "prefix=")));
    assert_eq!(total.sent, seen.iter().map(|s| s.bytes as u64).sum::<u64>());
    assert!(total.received > 900_000, "the backup is read back: {total:?}");
}
