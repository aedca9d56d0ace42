//! Tests that a replica is given the WAL that a failed primary left in its data directory.

use super::*;
use std::os::unix::fs::FileExt;

/// A primary that was killed with rows that its replica never got, and the replica.
async fn lost(bed: &Bed) -> (Node, Node) {
    let old = bed.primary("lost").await;
    let new = bed.replica(&old, 2).await;
    let user = client(&old).await;
    user.batch_execute("CREATE TABLE w (n int)").await.unwrap();
    eventually("the table is there", || async { count(&new, "w").await == 0 }).await;
    let replica = admin(&new).await;
    replica.batch_execute("ALTER SYSTEM SET primary_conninfo = 'host=/nowhere'").await.unwrap();
    replica.batch_execute("SELECT pg_reload_conf()").await.unwrap();
    eventually("the replica is cut off", || async { bed.probe(&new).await.link_up == Some(false) })
        .await;
    // More than a segment.
    user.batch_execute("INSERT INTO w SELECT generate_series(1, 400000)").await.unwrap();
    user.batch_execute("INSERT INTO w VALUES (0)").await.unwrap();
    bed.runtime.stop(&instance(&old), StopMode::Kill).await.unwrap();
    assert_eq!(count(&new, "w").await, 0);
    (old, new)
}

async fn promoted(bed: &Bed, node: &Node) -> i64 {
    bed.engine.capabilities().failover.unwrap().promote(node, &[]).await.unwrap();
    let rows = count(node, "w").await;
    // What it was given is whole on its disk: it recovers from there after an immediate shutdown.
    let pid = std::fs::read_to_string(node.paths.data.join("postmaster.pid")).unwrap();
    let pid = rustix::process::Pid::from_raw(pid.lines().next().unwrap().parse().unwrap()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::QUIT).unwrap();
    eventually("it has ended", || async {
        bed.runtime.inspect(&instance(node)).await.unwrap().state != InstanceState::Running
    })
    .await;
    bed.start(node).await;
    assert_eq!(count(node, "w").await, rows);
    rows
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_is_given_all_that_was_acknowledged() {
    let bed = Bed::new().await;
    let (old, new) = lost(&bed).await;
    std::fs::remove_dir_all(old.paths.data.join("global")).unwrap();
    // Segments that are prepared for later use. There are many, so that one is listed first.
    for number in 0x40..0x80 {
        let unused = old.paths.data.join(format!("pg_wal/0000000100000000{number:08X}"));
        std::fs::File::create(unused).unwrap().set_len(16 << 20).unwrap();
    }
    for _ in 0..2 {
        let taken = bed
            .engine
            .capabilities()
            .failover
            .unwrap()
            .salvage_wal(&new, &old.paths.data)
            .await
            .unwrap();
        assert_eq!(taken, Some(SalvagedWal { unreadable: 0 }));
    }
    assert_eq!(promoted(&bed, &new).await, 400_001);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_record_ends_it_with_the_number_of_bytes_after_it() {
    let bed = Bed::new().await;
    let (old, new) = lost(&bed).await;
    // In segments of 16 MiB, of the first timeline.
    let at = bed.probe(&new).await.position.unwrap().bytes + (4 << 20);
    let segment =
        old.paths.data.join(format!("pg_wal/00000001{:08X}{:08X}", at >> 32, at >> 24 & 0xff));
    let file = std::fs::File::options().write(true).open(segment).unwrap();
    file.write_all_at(&[7; 8192], at & 0xff_ffff).unwrap();
    let taken = bed
        .engine
        .capabilities()
        .failover
        .unwrap()
        .salvage_wal(&new, &old.paths.data)
        .await
        .unwrap()
        .unwrap();
    assert!(taken.unreadable > 1 << 20, "{taken:?}");
    // The insert that was cut short never happened.
    assert_eq!(promoted(&bed, &new).await, 0);
}
