//! Tests backups, restores beside the live data, swaps and downloads.

use crate::{host::Host, lifecycle::create_pair};
use futures::StreamExt;
use mainstay_drivers::{
    engine::NodePlan,
    storage::{
        CONTROL_PLANE_KIND, ScrubDepth, SnapshotEntry, SnapshotEntryKind, SnapshotLabel,
        StoredSnapshot,
    },
};
use mainstay_model::{Error, ErrorKind, Time};
use mainstay_rpc::verbs::*;
use std::{collections::BTreeMap, io::Read, path::Path};

pub async fn back_up(host: &Host, plan: &NodePlan) -> StoredSnapshot {
    let repositories = vec![host.world.repository(&plan.cluster)];
    let capture = CaptureBackup {
        provenance: None,
        plan: plan.clone(),
        repositories,
        label: host.world.label(&plan.cluster),
        barrier: None,
        base: None,
        lag_limits: None,
        expected: vec![],
        shards: Default::default(),
        cold: None,
    };
    only_copy(host.perform(capture).await.unwrap()).unwrap()
}

/// Returns the result of the only copy of a backup.
pub fn only_copy(mut results: Vec<Result<StoredSnapshot, Error>>) -> Result<StoredSnapshot, Error> {
    results.pop().expect("one for each repository")
}

pub fn stage_restore(host: &Host, plan: &NodePlan, stored: &StoredSnapshot) -> StageRestore {
    let repository = host.world.repository(&host.cluster);
    StageRestore {
        plan: plan.clone(),
        repository,
        snapshot: stored.snapshot.clone(),
        label: "new".into(),
        restore_test: None,
        replay: None,
        accept_differences: false,
        slots: None,
    }
}

fn swap(plan: &NodePlan) -> SwapData {
    SwapData { plan: plan.clone(), label: "new".into(), aside: "old".into() }
}

fn swap_back(plan: &NodePlan) -> SwapBack {
    SwapBack { plan: plan.clone(), label: "new".into(), aside: "old".into() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_counts_among_what_was_done_last() {
    let mut host = Host::new().await;
    let (first, _) = create_pair(&host, "memo").await;
    let before = host.perform(GetAgentRecords {}).await.unwrap().generation;
    let repositories = vec![host.world.repository(&first.cluster)];
    let label = host.world.label(&first.cluster);
    let capture = CaptureBackup {
        provenance: None,
        plan: first,
        repositories,
        label,
        barrier: None,
        base: None,
        lag_limits: None,
        expected: vec![],
        shards: Default::default(),
        cold: None,
    };
    only_copy(host.perform_at(before + 5, capture).await.unwrap()).unwrap();
    host.kill().await;
    host.start().await.unwrap();
    assert_eq!(host.perform(GetAgentRecords {}).await.unwrap().generation, before + 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_in_place_and_its_undo() {
    for name in ["memo", "ledger"] {
        let host = Host::new().await;
        let (first, _) = create_pair(&host, name).await;
        let stored = back_up(&host, &first).await;
        let engine = host.world.engine(name);
        engine.write(&first.id, "mistake").unwrap();

        let staged = host.perform(stage_restore(&host, &first, &stored)).await.unwrap();
        assert!(staged.checks.iter().all(|c| c.ok));
        assert!(staged.checks.len() == 2);
        assert_eq!(engine.read(&first.id).unwrap(), ["a", "b", "mistake"], "the live data goes on");
        assert!(host.isolated_instances().is_empty());
        let fetches = host.world.faults.visits("storage.get");
        assert_eq!(
            host.perform(stage_restore(&host, &first, &stored)).await.unwrap(),
            staged,
            "a lost reply is given again"
        );
        assert_eq!(host.world.faults.visits("storage.get"), fetches);

        assert_eq!(host.expect_error(swap(&first)).await.code, "node_running");
        host.perform(StopNode { node: first.id.clone() }).await.unwrap();
        for _ in 0..2 {
            host.perform(swap(&first)).await.unwrap();
        }
        host.perform(StartNode { plan: first.clone() }).await.unwrap();
        assert_eq!(engine.read(&first.id).unwrap(), ["a", "b"]);
        assert!(engine.log_in(&first.id, "app", "users-password").unwrap());

        host.perform(StopNode { node: first.id.clone() }).await.unwrap();
        for _ in 0..2 {
            host.perform(swap_back(&first)).await.unwrap();
        }
        host.perform(StartNode { plan: first.clone() }).await.unwrap();
        assert_eq!(engine.read(&first.id).unwrap(), ["a", "b", "mistake"]);
        let e = host.expect_error(stage_restore(&host, &first, &stored)).await;
        assert_eq!(
            e.code, "directory_exists",
            "what was put aside is not taken for a half-made restore"
        );
        for _ in 0..2 {
            host.perform(RemoveInactiveData { node: first.id.clone(), label: "new".into() })
                .await
                .unwrap();
        }
        host.perform(stage_restore(&host, &first, &stored)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_to_a_new_node() {
    let host = Host::new().await;
    let (first, _) = create_pair(&host, "ledger").await;
    let stored = back_up(&host, &first).await;
    let new = NodePlan {
        cluster: mainstay_model::ClusterId::new(),
        ..host.world.plan("ledger", &host.cluster, 9)
    };
    host.perform(PrepareNode { plan: new.clone() }).await.unwrap();
    assert_eq!(host.expect_error(StartNode { plan: new.clone() }).await.code, "not_initialised");
    host.perform(stage_restore(&host, &new, &stored)).await.unwrap();
    host.perform(swap(&new)).await.unwrap();
    host.perform(StartNode { plan: new.clone() }).await.unwrap();
    assert_eq!(host.world.ledger.read(&new.id).unwrap(), ["a", "b"]);
    host.perform(StopNode { node: new.id.clone() }).await.unwrap();
    host.perform(swap_back(&new)).await.unwrap();
    assert_eq!(host.expect_error(StartNode { plan: new.clone() }).await.code, "not_initialised");
    host.perform(RemoveNode { node: new.id.clone() }).await.unwrap();
}

/// A crash may leave a swap after any of its renames. Both the swap and its undo can finish from
/// there.
#[tokio::test(flavor = "multi_thread")]
async fn a_swap_that_was_interrupted_goes_either_way() {
    for renames in 0..=2 {
        for back in [false, true] {
            let mut host = Host::new().await;
            let (first, _) = create_pair(&host, "memo").await;
            let stored = back_up(&host, &first).await;
            host.world.memo.write(&first.id, "later").unwrap();
            host.perform(stage_restore(&host, &first, &stored)).await.unwrap();
            host.perform(StopNode { node: first.id.clone() }).await.unwrap();
            host.kill().await;
            let root = host.world.data_dir().join("nodes").join(first.id.as_str());
            for (from, to) in [("data", "old"), ("new", "data")].iter().take(renames) {
                std::fs::rename(root.join(from), root.join(to)).unwrap();
            }
            host.start().await.unwrap();
            if back {
                host.perform(swap_back(&first)).await.unwrap();
                host.perform(RemoveInactiveData { node: first.id.clone(), label: "new".into() })
                    .await
                    .unwrap();
            } else {
                host.perform(swap(&first)).await.unwrap();
            }
            host.perform(StartNode { plan: first.clone() }).await.unwrap();
            let expected: &[&str] = if back { &["a", "b", "later"] } else { &["a", "b"] };
            assert_eq!(
                host.world.memo.read(&first.id).unwrap(),
                expected,
                "{renames} renames, back {back}"
            );
            assert_eq!(root.join("old").exists(), !back);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_is_put_aside_for_a_new_copy_and_taken_back() {
    let host = Host::new().await;
    let (first, second) = create_pair(&host, "memo").await;
    let aside = SwapData { plan: second.clone(), label: String::new(), aside: "old".into() };
    let back = SwapBack { plan: second.clone(), label: String::new(), aside: "old".into() };
    host.perform(StopNode { node: second.id.clone() }).await.unwrap();
    for _ in 0..2 {
        host.perform(aside.clone()).await.unwrap();
    }
    assert_eq!(host.expect_error(StartNode { plan: second.clone() }).await.code, "not_initialised");
    for _ in 0..2 {
        host.perform(back.clone()).await.unwrap();
    }
    host.perform(StartNode { plan: second.clone() }).await.unwrap();

    host.perform(StopNode { node: second.id.clone() }).await.unwrap();
    host.perform(aside).await.unwrap();
    host.perform(JoinNode {
        from: None,
        plan: second.clone(),
        upstream: host.world.upstream(&first),
    })
    .await
    .unwrap();
    assert_eq!(host.world.memo.read(&second.id).unwrap(), ["a", "b"]);
    host.perform(StopNode { node: second.id.clone() }).await.unwrap();
    host.perform(back).await.unwrap();
    host.perform(StartNode { plan: second.clone() }).await.unwrap();
    assert_eq!(host.world.memo.read(&second.id).unwrap(), ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_data_is_restored_too() {
    let host = Host::new().await;
    let (first, _) = create_pair(&host, "memo").await;
    let stored = back_up(&host, &first).await;
    host.perform(StopNode { node: first.id.clone() }).await.unwrap();
    std::fs::remove_dir_all(host.world.data_dir().join(format!("nodes/{}/data", first.id)))
        .unwrap();
    host.perform(stage_restore(&host, &first, &stored)).await.unwrap();
    host.perform(swap(&first)).await.unwrap();
    host.perform(StartNode { plan: first.clone() }).await.unwrap();
    assert_eq!(host.world.memo.read(&first.id).unwrap(), ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_test_stops_before_the_margin_and_a_recovery_goes_on() {
    let host = Host::new().await;
    let (first, _) = create_pair(&host, "ledger").await;
    let stored = back_up(&host, &first).await;
    let before = host.world.snapshot();
    let faults = &host.world.faults;
    let test = || StageRestore {
        restore_test: Some(RestoreTestOptions { assertions: vec![] }),
        ..stage_restore(&host, &first, &stored)
    };

    // The disk fills while the isolated instance runs. Its margin is 2 GiB.
    faults.hold("engine.check");
    let filling = async {
        faults.reached("engine.check").await;
        host.world.runtime.set_disk_free(2 << 30);
    };
    let both = async { tokio::join!(host.expect_error(test()), filling).0 };
    let limit = std::time::Duration::from_secs(15);
    let e = tokio::time::timeout(limit, both).await.expect("the test was not stopped");
    assert_eq!(e.kind, ErrorKind::NoSpace, "{e}");
    assert!(host.isolated_instances().is_empty());
    assert_eq!(host.world.snapshot(), before);
    faults.clear();

    assert_eq!(host.expect_error(test()).await.kind, ErrorKind::NoSpace);
    host.perform(stage_restore(&host, &first, &stored)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_fails_leaves_nothing_and_touches_nothing() {
    let host = Host::new().await;
    let (first, _) = create_pair(&host, "ledger").await;
    let stored = back_up(&host, &first).await;
    let before = host.world.snapshot();
    let faults = &host.world.faults;

    faults.switch("engine.check_finds_loss", true);
    let e = host.expect_error(stage_restore(&host, &first, &stored)).await;
    assert_eq!(e.kind, ErrorKind::Integrity);
    assert!(e.message.contains("row_counts"), "{e}");
    assert_eq!(host.world.snapshot(), before);
    faults.clear();

    host.world.runtime.set_disk_free(10);
    let e = host.expect_error(stage_restore(&host, &first, &stored)).await;
    assert_eq!(e.kind, ErrorKind::NoSpace);
    assert!(e.message.contains("(10 bytes) free"), "{e}");
    assert_eq!(host.world.snapshot(), before);
    host.world.runtime.set_disk_free(1 << 40);

    for point in [
        "storage.get",
        "engine.prepare",
        "runtime.put_files",
        "runtime.ensure",
        "engine.check",
        "runtime.stop",
        "engine.settle",
    ] {
        let nth = usize::from(point == "runtime.stop");
        // The first stop makes sure that nothing is left over; the next ends what was started.
        if nth == 0 {
            faults.fail(point, 1, mainstay_model::Error::failed("fault".into(), "a fault"));
            host.expect_error(stage_restore(&host, &first, &stored)).await;
            assert_eq!(host.world.snapshot(), before, "{point}");
        }
    }
    let mut wrong = stage_restore(&host, &first, &stored);
    wrong.plan = NodePlan { engine: "memo".into(), ..host.world.plan("memo", &host.cluster, 7) };
    host.perform(PrepareNode { plan: wrong.plan.clone() }).await.unwrap();
    assert_eq!(host.expect_error(wrong.clone()).await.code, "other_engine");
    host.perform(RemoveNode { node: wrong.plan.id }).await.unwrap();

    host.world.storages.damage(&stored.snapshot);
    assert_eq!(
        host.expect_error(stage_restore(&host, &first, &stored)).await.kind,
        ErrorKind::Integrity
    );
    assert_eq!(host.world.snapshot(), before);
    let verify = VerifySnapshot {
        repository: host.world.repository(&host.cluster),
        snapshot: stored.snapshot,
        depth: ScrubDepth::Data,
        is_for_restore: false,
    };
    assert_eq!(host.expect_error(verify).await.kind, ErrorKind::Integrity);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_smuggled_entry_is_refused_by_name() {
    let host = Host::new().await;
    let (first, _) = create_pair(&host, "ledger").await;
    let stored = back_up(&host, &first).await;
    let before = host.world.snapshot();
    let kind = SnapshotEntryKind::File { size: 4 };
    let entry = SnapshotEntry {
        path: "data/../../../evil".into(),
        mode: 0o6777,
        mtime: Time::default(),
        kind,
    };
    host.world.storages.smuggle(&stored.snapshot, entry, b"evil");
    let e = host.expect_error(stage_restore(&host, &first, &stored)).await;
    assert_eq!((e.kind, e.code.as_str()), (ErrorKind::Invalid, "unsafe_archive"));
    assert!(e.message.contains("evil"), "{e}");
    assert_eq!(host.world.snapshot(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_instance_does_not_outlive_its_agent() {
    let mut host = Host::new().await;
    let (first, _) = create_pair(&host, "memo").await;
    let stored = back_up(&host, &first).await;
    host.world.faults.hold("engine.check");
    let client = host.client();
    let verb = stage_restore(&host, &first, &stored);
    tokio::spawn(async move { client.perform("op", 1, &verb, |_| {}).await.map(drop) });
    host.world.faults.reached("engine.check").await;
    assert_eq!(host.isolated_instances().len(), 1);
    let isolated = host
        .world
        .runtime
        .processes()
        .into_values()
        .find(|p| p.argument("--isolated").is_some() || p.spec.args.contains(&"--isolated".into()))
        .unwrap();
    assert!(isolated.argument("--listen").is_none());
    assert!(isolated.spec.restarts == 0);
    host.kill().await;
    assert_eq!(host.isolated_instances().len(), 1);
    host.world.faults.clear();
    host.start().await.unwrap();
    assert!(host.isolated_instances().is_empty());
    assert!(host.is_running(&first.id));
    host.perform(StopNode { node: first.id.clone() }).await.unwrap();
    assert_eq!(host.expect_error(swap(&first)).await.code, "restore_unfinished");
    host.perform(stage_restore(&host, &first, &stored)).await.unwrap();
    host.perform(swap(&first)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_made_once_and_a_failed_one_is_invisible() {
    let host = Host::new().await;
    let (first, _) = create_pair(&host, "ledger").await;
    let repository = host.world.repository(&host.cluster);
    let capture = CaptureBackup {
        provenance: None,
        plan: first.clone(),
        repositories: vec![repository.clone()],
        label: host.world.label(&host.cluster),
        barrier: None,
        base: None,
        lag_limits: None,
        expected: vec![],
        shards: Default::default(),
        cold: None,
    };
    host.world.faults.switch("source.fails", true);
    only_copy(host.perform(capture.clone()).await.unwrap()).unwrap_err();
    host.world.faults.switch("source.fails", false);
    assert!(
        host.client()
            .call(&ListSnapshots { repository: repository.clone() })
            .await
            .unwrap()
            .is_empty()
    );

    host.world.faults.lose_reply("storage.publish");
    only_copy(host.perform(capture.clone()).await.unwrap()).unwrap_err();
    // The engine may be gone by the time its reply is asked for again.
    host.perform(StopNode { node: first.id.clone() }).await.unwrap();
    let captures = host.world.faults.visits("engine.capture");
    let stored = only_copy(host.perform(capture.clone()).await.unwrap()).unwrap();
    assert_eq!(host.world.faults.visits("engine.capture"), captures);
    assert_eq!(stored.facts.exact["rows"], 2);
    let fresh = CaptureBackup { label: host.world.label(&host.cluster), ..capture };
    assert_eq!(host.expect_error(fresh).await.code, "node_not_running");

    let usage =
        host.client().call(&GetRepositoryUsage { repository: repository.clone() }).await.unwrap();
    assert_eq!(usage.snapshots, 1);
    let facts = host
        .client()
        .call(&GetBackupMetadata {
            repository: repository.clone(),
            snapshot: stored.snapshot.clone(),
        })
        .await
        .unwrap();
    assert_eq!(facts, stored.facts);
    let commands = GetManualCommands {
        engine: "ledger".into(),
        version: "3.1".into(),
        repository: repository.clone(),
        snapshot: stored.snapshot.clone(),
        is_sharded: false,
    };
    let lines = host.client().call(&commands).await.unwrap();
    assert!(lines.len() == 2, "{lines:?}");
    assert!(lines.iter().all(|l| !l.contains("repository-key")), "{lines:?}");
    let delete = DeleteSnapshots {
        repository: repository.clone(),
        snapshots: vec![stored.snapshot],
        prune: true,
    };
    host.perform(delete).await.unwrap();
    host.perform(RemoveRepository { repository: repository.clone() }).await.unwrap();
    assert_eq!(
        host.client().call(&ListSnapshots { repository }).await.unwrap_err().kind,
        ErrorKind::NotFound
    );
}

async fn download(host: &Host, engine: &str, snapshot: &str) -> mainstay_model::Result<Vec<u8>> {
    let verb = DownloadSnapshot {
        engine: engine.into(),
        repository: host.world.repository(&host.cluster),
        snapshot: snapshot.into(),
        is_sharded: false,
    };
    let mut chunks = host.client().call_streaming(&verb).await?;
    let mut all = vec![];
    while let Some(chunk) = chunks.next().await {
        all.extend_from_slice(&chunk?);
    }
    Ok(all)
}

fn unpack(bytes: &[u8]) -> BTreeMap<String, Vec<u8>> {
    let mut archive = tar::Archive::new(zstd::Decoder::new(bytes).unwrap());
    let content = |e: std::io::Result<tar::Entry<'_, _>>| {
        let mut entry = e.unwrap();
        let path = entry.path().unwrap().to_string_lossy().into_owned();
        let mut bytes = vec![];
        entry.read_to_end(&mut bytes).unwrap();
        (path, bytes)
    };
    archive.entries().unwrap().map(content).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_is_downloaded_as_a_tar_and_a_dump_as_it_is() {
    let host = Host::new().await;
    let (first, _) = create_pair(&host, "ledger").await;
    for n in 0..20_000 {
        if n % 4_000 == 0 {
            host.world.ledger.write(&first.id, &format!("{n}{}", "x".repeat(200_000))).unwrap();
        }
    }
    let stored = back_up(&host, &first).await;
    let long = format!("data/{}/{}", "d".repeat(120), "f".repeat(140));
    let add = |path: &str, kind, bytes: &[u8]| {
        host.world.storages.smuggle(
            &stored.snapshot,
            SnapshotEntry { path: path.into(), mode: 0o644, mtime: Time::default(), kind },
            bytes,
        )
    };
    add(&long, SnapshotEntryKind::File { size: 3 }, b"abc");
    add("data/link", SnapshotEntryKind::Symlink { target: "log".into() }, b"");
    add("data/empty", SnapshotEntryKind::File { size: 0 }, b"");
    let files = unpack(&download(&host, "ledger", &stored.snapshot).await.unwrap());
    let live = host.world.data_dir().join(format!("nodes/{}/data", first.id));
    assert_eq!(files["log"], std::fs::read(live.join("log")).unwrap());
    assert_eq!(files["mark"], b"7");
    assert_eq!(files[long.strip_prefix("data/").unwrap()], b"abc");
    assert!(files.contains_key("db.json"));
    assert!(files.contains_key("link"));
    assert!(files.contains_key("empty"));
    assert!(!files.contains_key("data"));

    host.world.storages.damage(&stored.snapshot);
    assert_eq!(
        download(&host, "ledger", &stored.snapshot).await.unwrap_err().kind,
        ErrorKind::Integrity
    );

    let memo = host.world.plan("memo", &host.cluster, 5);
    host.perform(BootstrapNode { plan: memo.clone() }).await.unwrap();
    host.world.memo.write(&memo.id, "x").unwrap();
    let stored = back_up(&host, &memo).await;
    assert_eq!(download(&host, "memo", &stored.snapshot).await.unwrap(), b"x\n");
    assert_eq!(download(&host, "memo", "nothing").await.unwrap_err().kind, ErrorKind::NotFound);
    assert!(Path::new(&live).exists());
}

/// The copy that was just stored is good, even if older ones cannot be deleted.
#[tokio::test(flavor = "multi_thread")]
async fn the_control_planes_copies_go_on_where_nobody_may_delete() {
    let host = Host::new().await;
    let repository = host.world.repository(&host.cluster);
    std::fs::write(host.world.data_dir().join("agent/installation.json"), "{}").unwrap();
    let copy = async |keep| {
        let label =
            SnapshotLabel { kind: CONTROL_PLANE_KIND.into(), ..host.world.label(&host.cluster) };
        let dir = host.world.data_dir().join("control-plane").join(label.backup.as_str());
        std::fs::create_dir_all(&dir).unwrap();
        for name in ["key", "mainstay.db"] {
            std::fs::write(dir.join(name), name).unwrap();
        }
        host.perform(StoreControlPlane {
            repository: repository.clone(),
            label,
            provenance: Default::default(),
            keep,
            spared: None,
        })
        .await
    };
    let snapshot_count = async || {
        host.client().call(&ListSnapshots { repository: repository.clone() }).await.unwrap().len()
    };
    copy(1).await.unwrap();
    let append_only = format!("storage.append_only.{}", repository.storage.name);
    host.world.faults.switch(&append_only, true);
    let stored = copy(1).await.unwrap();
    assert!(stored.refusal.is_some_and(|reason| reason.contains("append-only")));
    assert_eq!(snapshot_count().await, 2);
    host.world.faults.switch(&append_only, false);
    host.world.faults.fail(
        "storage.delete",
        1,
        Error::unavailable("away".into(), "it does not answer"),
    );
    assert!(copy(1).await.is_ok());
    assert_eq!((copy(1).await.unwrap().refusal, snapshot_count().await), (None, 1));
}

/// If the replica falls behind, reading pauses until it has caught up, and fails if it does not.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_gives_way_to_the_replica_it_reads_from() {
    let host = Host::new().await;
    let (first, second) = create_pair(&host, "ledger").await;
    let limits =
        LagLimits { primary: first.clone(), lag_bytes: 0, lag_seconds: 60.0, wait_seconds: 600 };
    let capture = CaptureBackup {
        provenance: None,
        plan: second.clone(),
        repositories: vec![host.world.repository(&host.cluster)],
        label: host.world.label(&host.cluster),
        barrier: None,
        base: None,
        lag_limits: Some(limits.clone()),
        expected: vec![],
        shards: Default::default(),
        cold: None,
    };
    host.world.faults.switch("engine.replication_stopped", true);
    host.world.ledger.write(&first.id, "c").unwrap();
    let given_up = CaptureBackup {
        lag_limits: Some(LagLimits { wait_seconds: 0, ..limits }),
        ..capture.clone()
    };
    let e = host.expect_error(given_up).await;
    assert!(e.code == "source_behind", "{e:?}");
    assert!(e.is_transient(), "{e:?}");

    let messages = std::sync::Mutex::new(vec![]);
    let client = host.client();
    let backup = client.perform("op", 1, &capture, |p| {
        messages.lock().unwrap().push(p.sentence.clone());
        if p.sentence.starts_with("paused: ") {
            host.world.faults.switch("engine.replication_stopped", false);
        }
    });
    let stored = only_copy(backup.await.unwrap()).unwrap();
    assert!(messages.lock().unwrap().iter().any(|s| s.starts_with("paused: ")), "{messages:?}");
    assert_eq!(stored.facts.exact["rows"], 2, "it was begun before");
}
