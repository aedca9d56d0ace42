//! Tests WAL and binary log archiving: continuous copying, the reported archive position, and
//! replay to a point in time.

mod mysql;
mod mysql_changes;
mod postgres;

use crate::conformance::{
    fixture::{Fixture, as_peer, chown_to, eventually, is_ready, on_every_version, on_newest},
    handover::hand_over,
};
use mainstay_drivers::{
    engine::Node,
    runtime::{InstanceId, StopMode},
    wal_archive::{ReplayTarget, SEGMENTS_DIR, SpoolEnd, WalArchiver},
};
use mainstay_model::{Time, backup::BackupMetadata};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

/// Some logs record only the second in which something was written.
const SECOND: Duration = Duration::from_secs(1);

/// Returns the ID of the process that copies the cluster's WAL to the spool.
fn receiver_id(node: &Node) -> InstanceId {
    InstanceId(format!("{}-log", node.plan.cluster))
}

/// Starts archiving the node's WAL to the spool, if it does not run yet.
async fn ensure_archiving(
    fixture: &Fixture,
    archiver: &dyn WalArchiver,
    node: &Node,
    spool: &Path,
    fresh: bool,
) {
    if let Some(service) = archiver.ensure_archiving(node, spool, fresh).await.unwrap() {
        fixture.runtime.put_files(fixture.installed.user.as_deref(), service.files).await.unwrap();
        fixture
            .runtime
            .ensure_running(&receiver_id(node), &service.spec.with_access(spool))
            .await
            .unwrap();
    }
}

fn now() -> Time {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    Time::from_micros(since.as_micros() as i64)
}

/// Waits until the spool has all WAL up to the time `at`.
async fn wait_for_spool(
    archiver: &dyn WalArchiver,
    node: &Node,
    spool: &Path,
    at: Time,
) -> SpoolEnd {
    let mut last = None;
    eventually("the log is kept", async || {
        let spool_end = archiver.spool_end(node, spool).await.unwrap();
        assert_eq!(spool_end.broken, None);
        last = Some(spool_end.clone());
        spool_end.at.is_some_and(|reached| reached >= at)
    })
    .await;
    last.unwrap()
}

/// Copies the spool's segments below `fetched/0`, where a restore expects them.
fn copy_segments(
    fixture: &Fixture,
    archiver: &dyn WalArchiver,
    spool: &Path,
    spool_end: &SpoolEnd,
    fetched: &Path,
) {
    let segments_dir = fetched.join("0").join(SEGMENTS_DIR);
    std::fs::create_dir_all(&segments_dir).unwrap();
    for segment in archiver.list_segments(spool, 0, spool_end.position.bytes).unwrap() {
        let path = if segment.path.exists() { segment.path } else { segment.completed.unwrap() };
        std::fs::copy(path, segments_dir.join(&segment.name)).unwrap();
        chown_to(&segments_dir.join(&segment.name), fixture.installed.user.as_deref());
    }
}

/// Restores to the time `until`, and returns the numbers that the restored node has.
async fn numbers_at(
    fixture: &Fixture,
    archiver: &dyn WalArchiver,
    name: &str,
    snapshot: &str,
    spool: (&PathBuf, &SpoolEnd),
    until: Time,
) -> BTreeSet<u64> {
    let (node, _) = restore_to_time(fixture, archiver, name, snapshot, spool, until).await;
    let numbers = fixture.numbers(&node).await;
    fixture.stop(&node).await;
    numbers
}

/// Restores a new node to the time `until`, and starts it. Returns it with the report of its
/// replay.
async fn restore_to_time(
    fixture: &Fixture,
    archiver: &dyn WalArchiver,
    name: &str,
    snapshot: &str,
    spool: (&PathBuf, &SpoolEnd),
    until: Time,
) -> (Node, String) {
    let node = fixture.node(name);
    fixture.create_dirs(&node).await;
    let isolated = fixture.isolated_node(&node, "restored").await;
    let metadata = fixture.fetch(&isolated, snapshot).await.unwrap();
    fixture.backups().prepare_restore(&isolated, &metadata).await.unwrap();
    let fetched = isolated.paths.data.join("fetched");
    copy_segments(fixture, archiver, spool.0, spool.1, &fetched);
    let target = ReplayTarget { until, is_end: false, stop: None };
    archiver.prepare_replay(&isolated, &fetched, &target).await.unwrap();
    assert!(!fetched.exists());
    let instance = InstanceId(format!("{}.restored", node.plan.id));
    fixture.launch(&isolated, &instance, Some(0)).await;
    fixture.try_wait_for(&isolated, &instance, is_ready).await.unwrap();
    let check = archiver.finish_replay(&isolated, &target).await.unwrap();
    assert!(check.ok, "{check:?}");
    let uncounted =
        BackupMetadata { exact: Default::default(), estimates: Default::default(), ..metadata };
    let checks = fixture.backups().check_restore(&isolated, &uncounted).await.unwrap();
    assert!(checks.iter().all(|c| c.ok), "{checks:?}");
    fixture.runtime.stop(&instance, StopMode::Graceful).await.unwrap();
    fixture.runtime.remove(&instance).await.unwrap();
    fixture.backups().finish_restore(&isolated).await.unwrap();
    fixture.swap_data_dir(&node, "restored", "before-restore");
    fixture.start(&node).await;
    fixture.account_manager().ensure(&node).await.unwrap();
    (node, check.detail)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moment_is_replayed_and_nothing_after_it() {
    on_every_version(async |fixture| {
        let Some(archiver) = fixture.engine.capabilities().wal_archive else { return };
        let mut node = fixture.primary("shop").await;
        node.plan.archives_wal = true;
        let spool = node.paths.root.join("spool");
        fixture.create_owned_dir(&spool).await;
        ensure_archiving(fixture, archiver, &node, &spool, true).await;
        ensure_archiving(fixture, archiver, &node, &spool, false).await;
        let mut client = fixture.client(&node).await;
        client.set_up().await.unwrap();
        client.write(1).await.unwrap();
        let snapshot = fixture.backup(&node).await.snapshot;
        let mut moments = vec![];
        for n in 2..=4 {
            client.write(n).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
            moments.push(now());
            tokio::time::sleep(SECOND).await;
        }
        let end = now();
        let spool_end = wait_for_spool(archiver, &node, &spool, end).await;
        let of = |n: u64| (1..=n).collect::<BTreeSet<_>>();
        for (n, until) in [(2, moments[0]), (3, moments[1]), (4, end)] {
            let held = numbers_at(
                fixture,
                archiver,
                &format!("copy-{n}"),
                &snapshot,
                (&spool, &spool_end),
                until,
            )
            .await;
            assert_eq!(held, of(n), "as of {until}");
        }
        // After the release nothing retains WAL, a second release succeeds too, and archiving can
        // start again.
        fixture.runtime.stop(&receiver_id(&node), StopMode::Graceful).await.unwrap();
        for _ in 0..2 {
            archiver.release_wal(&node).await.unwrap();
        }
        let left = fixture.admin(&node).await.replica_resources().await.unwrap();
        assert!(left.is_empty(), "{left:?}");
        std::fs::remove_dir_all(&spool).unwrap();
        fixture.create_owned_dir(&spool).await;
        ensure_archiving(fixture, archiver, &node, &spool, true).await;
        wait_for_spool(archiver, &node, &spool, now()).await;
        fixture.runtime.stop(&receiver_id(&node), StopMode::Graceful).await.unwrap();
    })
    .await;
}

/// Moves archiving to the new primary, as the agent does after a promotion.
async fn move_archiving(
    fixture: &Fixture,
    archiver: &dyn WalArchiver,
    old: &Node,
    new: &Node,
    spool: &Path,
) {
    fixture.runtime.stop(&receiver_id(old), StopMode::Graceful).await.unwrap();
    archiver.release_wal(old).await.unwrap();
    ensure_archiving(fixture, archiver, new, spool, false).await;
}

/// Returns a primary whose WAL is archived, its replica, and a backup. All three have the number 1.
async fn archived_pair(
    fixture: &Fixture,
    archiver: &dyn WalArchiver,
    spool: &Path,
) -> (Node, Node, String) {
    let mut old = fixture.node("moved");
    old.plan.archives_wal = true;
    fixture.bootstrap(&old).await;
    let new = fixture.replica(&old, 2).await;
    fixture.create_owned_dir(spool).await;
    ensure_archiving(fixture, archiver, &old, spool, true).await;
    fixture.client(&old).await.set_up().await.unwrap();
    fixture.client(&old).await.write(1).await.unwrap();
    let snapshot = fixture.backup(&old).await.snapshot;
    fixture.wait_for_same_numbers(&new, &old).await;
    (old, new, snapshot)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_does_not_interrupt_the_log() {
    on_newest(async |fixture| {
        let Some(archiver) = fixture.engine.capabilities().wal_archive else { return };
        let spool = fixture.dir.path().join("spool");
        let (old, new, snapshot) = archived_pair(fixture, archiver, &spool).await;
        wait_for_spool(archiver, &old, &spool, now()).await;
        fixture.client(&old).await.write(2).await.unwrap();
        hand_over(fixture, &old, &new, &[]).await;
        fixture.follow(&old, &new).await;
        move_archiving(fixture, archiver, &old, &new, &spool).await;
        fixture.client(&new).await.write(3).await.unwrap();
        let end = now();
        let spool_end = wait_for_spool(archiver, &new, &spool, end).await;
        let held =
            numbers_at(fixture, archiver, "copy", &snapshot, (&spool, &spool_end), end).await;
        assert_eq!(held, BTreeSet::from([1, 2, 3]));
        fixture.runtime.stop(&receiver_id(&new), StopMode::Graceful).await.unwrap();
    })
    .await;
}

/// Binary logs name what a server has written or replicated, but not what came with its data. So
/// the logs after a backup of the second primary do not identify it, even when the first one is the
/// primary again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moment_between_two_promotions_is_replayed() {
    on_newest(async |fixture| {
        let Some(archiver) = fixture
            .engine
            .capabilities()
            .wal_archive
            .filter(|_| fixture.engine.info().name == "mysql")
        else {
            return;
        };
        let spool = fixture.dir.path().join("spool");
        let (old, new, _) = archived_pair(fixture, archiver, &spool).await;
        wait_for_spool(archiver, &old, &spool, now()).await;
        hand_over(fixture, &old, &new, &[]).await;
        fixture.follow(&old, &new).await;
        move_archiving(fixture, archiver, &old, &new, &spool).await;
        let snapshot = fixture.backup(&new).await.snapshot;
        fixture.client(&new).await.write(2).await.unwrap();
        let between = now();
        fixture.client(&new).await.write(3).await.unwrap();
        wait_for_spool(archiver, &new, &spool, now()).await;
        hand_over(fixture, &new, &old, &[]).await;
        fixture.follow(&new, &old).await;
        move_archiving(fixture, archiver, &new, &old, &spool).await;
        let spool_end = wait_for_spool(archiver, &old, &spool, now()).await;
        // A restore fetches no logs from before the backup.
        std::fs::remove_file(spool.join("binlog.00000001")).unwrap();
        let held =
            numbers_at(fixture, archiver, "copy", &snapshot, (&spool, &spool_end), between).await;
        assert_eq!(held, BTreeSet::from([1, 2]));
    })
    .await;
}

/// The new primary lacks the last archived writes of the old one. The archive ends there, or
/// continues without them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_histories_are_never_mixed() {
    on_newest(async |fixture| {
        let Some(archiver) = fixture.engine.capabilities().wal_archive else { return };
        let spool = fixture.dir.path().join("spool");
        let (old, new, snapshot) = archived_pair(fixture, archiver, &spool).await;
        fixture.failover().promote(&new, &[as_peer(&old)]).await.unwrap();
        for n in 100..120 {
            fixture.client(&old).await.write(n).await.unwrap();
        }
        wait_for_spool(archiver, &old, &spool, now()).await;
        move_archiving(fixture, archiver, &old, &new, &spool).await;
        fixture.stop(&old).await;
        fixture.client(&new).await.write(2).await.unwrap();
        let end = now();
        let mut last = None;
        eventually("the log ends or goes on", async || {
            let spool_end = archiver.spool_end(&new, &spool).await.unwrap();
            let is_decided = spool_end.broken.is_some() || spool_end.at.is_some_and(|at| at >= end);
            last = Some(spool_end);
            is_decided
        })
        .await;
        let spool_end = last.unwrap();
        if spool_end.broken.is_none() {
            let held =
                numbers_at(fixture, archiver, "copy", &snapshot, (&spool, &spool_end), end).await;
            assert_eq!(held, fixture.numbers(&new).await);
        }
        fixture.runtime.stop(&receiver_id(&new), StopMode::Graceful).await.unwrap();
    })
    .await;
}
