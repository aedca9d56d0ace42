//! Repositories on moto's S3 server, and object lock, which the access key cannot remove.

mod deleted;

use crate::common::{moto::Moto, *};
use jiff::Timestamp;
use mainstay_drivers::storage::*;
use mainstay_storages::OpenStorages;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

const DAY: Duration = Duration::from_secs(86_400);

fn source(seed: u64) -> Box<dyn SnapshotSource> {
    source_from([file("a", noise(seed, 400_000)), file("b", noise(seed + 1, 1000))])
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ordinary_life_of_a_repository() {
    let Some(server) = Moto::start() else { return };
    server.bucket("plain", false);
    let reference = server.reference("plain");
    let storages = OpenStorages::with_keep_delete(Duration::ZERO).with_multipart_part_size(5 << 20);
    let storage = storages.open(&reference, true).await.unwrap();
    let (mut steps, mut files) = sample();
    let large = noise(11, 24 << 20);
    steps.push(file("zz-large", large.clone()));
    files.insert("zz-large".into(), large);
    let stored = storage.put(&label(), source_from(steps), &no_progress()).await.unwrap();
    let sink = CollectSink::default();
    storage.get(&stored.snapshot, Arc::new(sink.clone()), &no_progress()).await.unwrap();
    assert!(sink.0.lock().unwrap().files == files, "what came back is not what was stored");
    storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    assert_eq!(
        storages.discover(&reference.storage).await.unwrap(),
        [(reference.project.clone(), reference.cluster.clone(), 1)]
    );
    assert_eq!(
        storage.locks().unwrap().lock(&stored.snapshot, DAY).await.unwrap(),
        None,
        "a bucket without object lock locks nothing"
    );
    let kept = storage.put(&label(), source(3), &no_progress()).await.unwrap();
    storage.delete(std::slice::from_ref(&stored.snapshot)).await.unwrap();
    storage.prune().await.unwrap();
    storage.prune().await.unwrap();
    storage.verify(&kept.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    storages.remove(&reference).await.unwrap();
    assert_eq!(server.versions("plain"), []);

    let report = storages.check(&reference.storage).await.unwrap();
    let failed: Vec<_> = report.rows.iter().filter(|r| r.failed()).collect();
    assert!(failed.is_empty(), "{failed:#?}");
    assert!(report.rows.iter().any(|r| r.name == "object_lock" && r.optional), "{report:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_locked_outlives_whoever_has_the_key() {
    let Some(server) = Moto::start() else { return };
    server.bucket("vault", true);
    let reference = server.reference("vault");
    let storages = OpenStorages::with_keep_delete(Duration::ZERO);
    let report = storages.check(&reference.storage).await.unwrap();
    for name in ["object_lock", "versioning"] {
        assert!(report.rows.iter().any(|r| r.name == name && r.ok), "{report:#?}");
    }
    let probes = server.versions("vault").len();
    let storage = storages.open(&reference, true).await.unwrap();
    let first = storage.put(&label(), source(1), &no_progress()).await.unwrap();
    let until = storage
        .locks()
        .unwrap()
        .lock(&first.snapshot, 3 * DAY)
        .await
        .unwrap()
        .expect("this bucket locks");
    let wanted = Timestamp::now().as_second() + 3 * 86_400;
    assert!((until.micros() / 1_000_000 - wanted).abs() < 60, "{until}");

    // No object of the repository can be deleted permanently, although the key may delete.
    let all: Vec<_> = server
        .versions("vault")
        .into_iter()
        .filter(|(key, _)| !key.contains("probe") && !key.contains("/locks/"))
        .collect();
    assert!(all.len() >= 5, "config, keys, pack, index and record: {all:?}");
    assert!(probes > 0, "config, keys, pack, index and record: {all:?}");
    for (key, version) in &all {
        let answer = server.request("DELETE", &format!("vault/{key}?versionId={version}"));
        assert!(answer.starts_with("HTTP/1.1 403"), "{key}: {answer}");
    }
    // A lock is only ever extended, and a newer backup locks the older packs that it reuses.
    assert_eq!(
        storage.locks().unwrap().lock(&first.snapshot, DAY).await.unwrap().map(|t| t < until),
        Some(true)
    );
    let held = |key: &str| {
        let head = server.request("HEAD", &format!("vault/{key}")).to_ascii_lowercase();
        let until = head
            .lines()
            .find_map(|line| line.strip_prefix("x-amz-object-lock-retain-until-date: "));
        until.unwrap_or_else(|| panic!("{key}: {head}")).parse::<Timestamp>().unwrap().as_second()
    };
    let packs: Vec<&String> =
        all.iter().map(|(key, _)| key).filter(|key| key.contains("/data/")).collect();
    for pack in &packs {
        assert!(held(pack) >= until.micros() / 1_000_000);
    }
    let second = storage.put(&label(), source(1), &no_progress()).await.unwrap();
    let later =
        storage.locks().unwrap().lock(&second.snapshot, 9 * DAY).await.unwrap().unwrap().micros()
            / 1_000_000;
    let mut longer = 0;
    for pack in packs {
        longer += usize::from(held(pack) >= later);
    }
    assert!(longer > 0, "the pack with the content is one of the younger backup too");

    // Retention and pruning still work, and the data stays behind delete markers.
    storage.delete(&[first.snapshot, second.snapshot]).await.unwrap();
    storage.prune().await.unwrap();
    storage.prune().await.unwrap();
    let left = server.versions("vault");
    assert!(all.iter().all(|object| left.contains(object)), "{left:?}");
    let third = storage.put(&label(), source(5), &no_progress()).await.unwrap();
    storage.verify(&third.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_longer_lock_keeps_the_mode_of_its_object() {
    let Some(server) = Moto::start() else { return };
    server.bucket("vault", true);
    let storage = OpenStorages::new().open(&server.reference("vault"), true).await.unwrap();
    let stored = storage.put(&label(), source(1), &no_progress()).await.unwrap();
    let keys: Vec<String> =
        server.versions("vault").into_iter().map(|(key, _)| format!("vault/{key}")).collect();
    let find = |part: &str| keys.iter().find(|key| key.contains(part)).unwrap();
    // As if the bucket's default had been COMPLIANCE when the config was written.
    let until = Timestamp::now() + DAY;
    let retention = format!(
        "<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>{until:.0}</RetainUntilDate></Retention>"
    );
    let signed = "AWS4-HMAC-SHA256 Credential=AK/20260101/us-east-1/s3/aws4_request, SignedHeaders=host, Signature=0";
    let put = reqwest::Client::builder().no_proxy().build().unwrap().put(format!(
        "http://{}/{}?retention",
        server.address,
        find("/config")
    ));
    put.header("authorization", signed)
        .header("content-type", "text/xml")
        .body(retention)
        .send()
        .await
        .unwrap()
        .error_for_status()
        .unwrap();

    storage.locks().unwrap().lock(&stored.snapshot, 3 * DAY).await.unwrap();
    for (part, mode) in [("/config", "compliance"), ("/data/", "governance")] {
        let head = server.request("HEAD", find(part)).to_ascii_lowercase();
        assert!(head.contains(&format!("x-amz-object-lock-mode: {mode}")), "{part}: {head}");
    }
}

/// A merge, a prune and a change of keys each replace objects that a locked snapshot needs.
#[tokio::test(flavor = "multi_thread")]
async fn what_replaces_a_locked_object_is_locked_too() {
    let Some(server) = Moto::start() else { return };
    server.bucket("vault", true);
    let mut reference = server.reference("vault");
    let storage =
        OpenStorages::with_keep_delete(Duration::ZERO).open(&reference, true).await.unwrap();
    let shared = || file("a", noise(1, 300_000));
    let both = source_from([shared(), file("b", noise(2, 900_000))]);
    let expired = storage.put(&label(), both, &no_progress()).await.unwrap();
    let kept = storage.put(&label(), source_from([shared()]), &no_progress()).await.unwrap();
    storage.locks().unwrap().lock(&kept.snapshot, 3 * DAY).await.unwrap();
    let locked_at_first = server.versions("vault");
    storage.delete(&[expired.snapshot]).await.unwrap();
    storage.prune().await.unwrap();
    storage.prune().await.unwrap();
    let is_rewritten = |object: &(String, String)| {
        object.0.contains("/data/") && !locked_at_first.contains(object)
    };
    assert!(server.versions("vault").iter().any(is_rewritten));

    let count_index_files = || {
        let listing = server.request("GET", "vault?list-type=2");
        listing.matches("/index/").count()
    };
    for seed in 0..30 {
        let part = SnapshotLabel { kind: WAL_KIND.into(), ..label() };
        let source = source_from([file("wal", noise(10 + seed, 1000))]);
        storage.put(&part, source, &no_progress()).await.unwrap();
    }
    mainstay_testkit::until("the index files are merged", || count_index_files() == 1);

    let new_key = mainstay_model::Secret::new("the new recovery key");
    reference.keys.recovery = vec![new_key.clone()];
    storage.keys().unwrap().ensure_keys(&reference.keys).await.unwrap();
    for (key, version) in server.versions("vault") {
        server.request("DELETE", &format!("vault/{key}?versionId={version}"));
    }
    reference.keys = RepositoryKeys { own: new_key, recovery: vec![] };
    let left = OpenStorages::new().open(&reference, false).await.unwrap();
    left.verify(&kept.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_locked_while_its_index_file_is_replaced() {
    let Some(server) = Moto::start() else { return };
    server.bucket("vault", true);
    let reference = server.reference("vault");
    let storage =
        OpenStorages::with_keep_delete(Duration::ZERO).open(&reference, true).await.unwrap();
    let kept = storage.put(&label(), source(1), &no_progress()).await.unwrap();
    let is_done = AtomicBool::new(false);
    let pruning = async {
        for seed in 0..4 {
            let expired = storage.put(&label(), source(10 * seed + 10), &no_progress()).await;
            storage.delete(&[expired.unwrap().snapshot]).await.unwrap();
            storage.prune().await.unwrap();
        }
        is_done.store(true, Ordering::Relaxed);
    };
    let locking = async {
        for days in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            storage.locks().unwrap().lock(&kept.snapshot, days * DAY).await.unwrap();
        }
    };
    tokio::join!(pruning, locking);
}
