//! Tests WAL and binary log archiving: continuous copying, the reported archive position, and
//! replay to a point in time.

mod mysql;

use crate::{
    fixture::{Bed, eventually, give, is_ready, on_every_version, on_newest, upstream},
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

/// Some logs note the second in which something was written, and no more.
const SECOND: Duration = Duration::from_secs(1);

fn keeper(node: &Node) -> InstanceId {
    InstanceId(format!("{}-log", node.plan.cluster))
}

async fn keep(bed: &Bed, segments: &dyn WalArchiver, node: &Node, spool: &Path, fresh: bool) {
    if let Some(keeper_of) = segments.ensure_archiving(node, spool, fresh).await.unwrap() {
        bed.runtime.put_files(bed.installed.user.as_deref(), keeper_of.files).await.unwrap();
        bed.runtime
            .ensure_running(&keeper(node), &keeper_of.spec.with_access(spool))
            .await
            .unwrap();
    }
}

fn now() -> Time {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    Time::from_micros(since.as_micros() as i64)
}

/// Waits until everything until `at` is in the spool.
async fn reached(segments: &dyn WalArchiver, node: &Node, spool: &Path, at: Time) -> SpoolEnd {
    let mut last = None;
    eventually("the log is kept", async || {
        let reach = segments.spool_end(node, spool).await.unwrap();
        assert_eq!(reach.broken, None);
        last = Some(reach.clone());
        reach.at.is_some_and(|reached| reached >= at)
    })
    .await;
    last.unwrap()
}

/// The pieces as a restore finds them: a copy, below `fetched/0`.
fn lay(bed: &Bed, segments: &dyn WalArchiver, spool: &Path, reach: &SpoolEnd, fetched: &Path) {
    let place = fetched.join("0").join(SEGMENTS_DIR);
    std::fs::create_dir_all(&place).unwrap();
    for piece in segments.list_segments(spool, 0, reach.position.bytes).unwrap() {
        let path = if piece.path.exists() { piece.path } else { piece.completed.unwrap() };
        std::fs::copy(path, place.join(&piece.name)).unwrap();
        give(&place.join(&piece.name), bed.installed.user.as_deref());
    }
}

/// What a node restored from the backup and the log holds.
async fn replayed(
    bed: &Bed,
    segments: &dyn WalArchiver,
    name: &str,
    snapshot: &str,
    spool: (&PathBuf, &SpoolEnd),
    until: Time,
) -> BTreeSet<u64> {
    let (node, _) = recovered(bed, segments, name, snapshot, spool, until).await;
    let numbers = bed.numbers(&node).await;
    bed.stop(&node).await;
    numbers
}

/// A running node that was restored from the backup and the log, and what its replay says.
async fn recovered(
    bed: &Bed,
    segments: &dyn WalArchiver,
    name: &str,
    snapshot: &str,
    spool: (&PathBuf, &SpoolEnd),
    until: Time,
) -> (Node, String) {
    let node = bed.node(name);
    bed.prepare(&node).await;
    let beside = bed.beside(&node, "restored").await;
    let facts = bed.fetch(&beside, snapshot).await.unwrap();
    bed.backups().prepare_restore(&beside, &facts).await.unwrap();
    let fetched = beside.paths.data.join("fetched");
    lay(bed, segments, spool.0, spool.1, &fetched);
    segments.prepare_replay(&beside, &fetched, until).await.unwrap();
    assert!(!fetched.exists());
    let instance = InstanceId(format!("{}.restored", node.plan.id));
    bed.launch(&beside, &instance, Some(0)).await;
    bed.try_wait(&beside, &instance, is_ready).await.unwrap();
    let check =
        segments.finish_replay(&beside, ReplayTarget { until, is_end: false }).await.unwrap();
    assert!(check.ok, "{check:?}");
    let uncounted =
        BackupMetadata { exact: Default::default(), estimates: Default::default(), ..facts };
    let checks = bed.backups().check_restore(&beside, &uncounted).await.unwrap();
    assert!(checks.iter().all(|c| c.ok), "{checks:?}");
    bed.runtime.stop(&instance, StopMode::Graceful).await.unwrap();
    bed.runtime.remove(&instance).await.unwrap();
    bed.backups().finish_restore(&beside).await.unwrap();
    bed.swap(&node, "restored", "before-restore");
    bed.start(&node).await;
    bed.keeper().ensure(&node).await.unwrap();
    (node, check.detail)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moment_is_replayed_and_nothing_after_it() {
    on_every_version(async |bed| {
        let Some(segments) = bed.engine.capabilities().wal_archive else { return };
        let node = bed.primary("shop").await;
        let spool = node.paths.root.join("spool");
        bed.own_dir(&spool).await;
        keep(bed, segments, &node, &spool, true).await;
        keep(bed, segments, &node, &spool, false).await;
        let mut client = bed.client(&node).await;
        client.set_up().await.unwrap();
        client.write(1).await.unwrap();
        let snapshot = bed.backup(&node).await.snapshot;
        let mut moments = vec![];
        for n in 2..=4 {
            client.write(n).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
            moments.push(now());
            tokio::time::sleep(SECOND).await;
        }
        let end = now();
        let reach = reached(segments, &node, &spool, end).await;
        let of = |n: u64| (1..=n).collect::<BTreeSet<_>>();
        for (n, until) in [(2, moments[0]), (3, moments[1]), (4, end)] {
            let held =
                replayed(bed, segments, &format!("copy-{n}"), &snapshot, (&spool, &reach), until)
                    .await;
            assert_eq!(held, of(n), "as of {until}");
        }
        // Let go: nobody holds log any more, twice is once, and a fresh beginning works.
        bed.runtime.stop(&keeper(&node), StopMode::Graceful).await.unwrap();
        for _ in 0..2 {
            segments.release_wal(&node).await.unwrap();
        }
        let left = bed.admin(&node).await.left_behind().await.unwrap();
        assert!(left.is_empty(), "{left:?}");
        std::fs::remove_dir_all(&spool).unwrap();
        bed.own_dir(&spool).await;
        keep(bed, segments, &node, &spool, true).await;
        reached(segments, &node, &spool, now()).await;
        bed.runtime.stop(&keeper(&node), StopMode::Graceful).await.unwrap();
    })
    .await;
}

/// As the agent does once another node is the primary.
async fn keep_from(bed: &Bed, segments: &dyn WalArchiver, old: &Node, new: &Node, spool: &Path) {
    bed.runtime.stop(&keeper(old), StopMode::Graceful).await.unwrap();
    segments.release_wal(old).await.unwrap();
    keep(bed, segments, new, spool, false).await;
}

/// A primary whose log is kept, and its replica. Both have the number 1, as the backup has.
async fn kept_pair(bed: &Bed, segments: &dyn WalArchiver, spool: &Path) -> (Node, Node, String) {
    let mut old = bed.node("moved");
    old.plan.archives_wal = true;
    bed.bootstrap(&old).await;
    let new = bed.replica(&old, 2).await;
    bed.own_dir(spool).await;
    keep(bed, segments, &old, spool, true).await;
    bed.client(&old).await.set_up().await.unwrap();
    bed.client(&old).await.write(1).await.unwrap();
    let snapshot = bed.backup(&old).await.snapshot;
    bed.same_numbers(&new, &old).await;
    (old, new, snapshot)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_does_not_interrupt_the_log() {
    on_newest(async |bed| {
        let Some(segments) = bed.engine.capabilities().wal_archive else { return };
        let spool = bed.dir.path().join("spool");
        let (old, new, snapshot) = kept_pair(bed, segments, &spool).await;
        reached(segments, &old, &spool, now()).await;
        bed.client(&old).await.write(2).await.unwrap();
        hand_over(bed, &old, &new, &[]).await;
        bed.follow(&old, &new).await;
        keep_from(bed, segments, &old, &new, &spool).await;
        bed.client(&new).await.write(3).await.unwrap();
        let end = now();
        let reach = reached(segments, &new, &spool, end).await;
        let held = replayed(bed, segments, "copy", &snapshot, (&spool, &reach), end).await;
        assert_eq!(held, BTreeSet::from([1, 2, 3]));
        bed.runtime.stop(&keeper(&new), StopMode::Graceful).await.unwrap();
    })
    .await;
}

/// Logs name what a server has written or taken over, but not what came with its data. So a backup
/// of the second primary is known by more than the logs after it, also when the first one is the
/// primary again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moment_between_two_promotions_is_replayed() {
    on_newest(async |bed| {
        let Some(segments) =
            bed.engine.capabilities().wal_archive.filter(|_| bed.engine.info().name == "mysql")
        else {
            return;
        };
        let spool = bed.dir.path().join("spool");
        let (old, new, _) = kept_pair(bed, segments, &spool).await;
        reached(segments, &old, &spool, now()).await;
        hand_over(bed, &old, &new, &[]).await;
        bed.follow(&old, &new).await;
        keep_from(bed, segments, &old, &new, &spool).await;
        let snapshot = bed.backup(&new).await.snapshot;
        bed.client(&new).await.write(2).await.unwrap();
        let between = now();
        bed.client(&new).await.write(3).await.unwrap();
        reached(segments, &new, &spool, now()).await;
        hand_over(bed, &new, &old, &[]).await;
        bed.follow(&new, &old).await;
        keep_from(bed, segments, &new, &old, &spool).await;
        let reach = reached(segments, &old, &spool, now()).await;
        // A restore fetches no logs from before the backup.
        std::fs::remove_file(spool.join("binlog.00000001")).unwrap();
        let held = replayed(bed, segments, "copy", &snapshot, (&spool, &reach), between).await;
        assert_eq!(held, BTreeSet::from([1, 2]));
    })
    .await;
}

/// The new primary lacks what was kept of the old one's last writes. The log ends there, or goes on
/// without them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_histories_are_never_mixed() {
    on_newest(async |bed| {
        let Some(segments) = bed.engine.capabilities().wal_archive else { return };
        let spool = bed.dir.path().join("spool");
        let (old, new, snapshot) = kept_pair(bed, segments, &spool).await;
        bed.failover().promote(&new, &[upstream(&old)]).await.unwrap();
        for n in 100..120 {
            bed.client(&old).await.write(n).await.unwrap();
        }
        reached(segments, &old, &spool, now()).await;
        keep_from(bed, segments, &old, &new, &spool).await;
        bed.stop(&old).await;
        bed.client(&new).await.write(2).await.unwrap();
        let end = now();
        let mut last = None;
        eventually("the log ends or goes on", async || {
            let reach = segments.spool_end(&new, &spool).await.unwrap();
            let is_told = reach.broken.is_some() || reach.at.is_some_and(|at| at >= end);
            last = Some(reach);
            is_told
        })
        .await;
        let reach = last.unwrap();
        if reach.broken.is_none() {
            let held = replayed(bed, segments, "copy", &snapshot, (&spool, &reach), end).await;
            assert_eq!(held, bed.numbers(&new).await);
        }
        bed.runtime.stop(&keeper(&new), StopMode::Graceful).await.unwrap();
    })
    .await;
}
