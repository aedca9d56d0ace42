//! Tests that a replica is given the WAL that a failed primary left in its data directory.

use super::*;
use std::os::unix::fs::FileExt;

/// Returns a primary that was killed with rows that its replica never got, and that replica.
async fn killed_primary_and_replica(fixture: &Fixture) -> (Node, Node) {
    let old = fixture.primary("lost").await;
    let new = fixture.replica(&old, 2).await;
    let user = client(&old).await;
    user.batch_execute("CREATE TABLE w (n int)").await.unwrap();
    eventually("the table is there", || async { count(&new, "w").await == 0 }).await;
    let replica = admin(&new).await;
    replica.batch_execute("ALTER SYSTEM SET primary_conninfo = 'host=/nowhere'").await.unwrap();
    replica.batch_execute("SELECT pg_reload_conf()").await.unwrap();
    eventually("the replica is cut off", || async {
        fixture.probe(&new).await.link_up == Some(false)
    })
    .await;
    // These rows take more than one WAL segment.
    user.batch_execute("INSERT INTO w SELECT generate_series(1, 400000)").await.unwrap();
    user.batch_execute("INSERT INTO w VALUES (0)").await.unwrap();
    fixture.runtime.stop(&instance_id(&old), StopMode::Kill).await.unwrap();
    assert_eq!(count(&new, "w").await, 0);
    (old, new)
}

/// Promotes the node, and returns its number of rows.
async fn promote_and_count(fixture: &Fixture, node: &Node) -> i64 {
    fixture.failover().promote(node, &[]).await.unwrap();
    let rows = count(node, "w").await;
    // The salvaged WAL is on the node's disk: it recovers from there after an immediate shutdown.
    let pid = std::fs::read_to_string(node.paths.data.join("postmaster.pid")).unwrap();
    let pid = rustix::process::Pid::from_raw(pid.lines().next().unwrap().parse().unwrap()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::QUIT).unwrap();
    eventually("it has ended", || async {
        fixture.runtime.inspect(&instance_id(node)).await.unwrap().state != InstanceState::Running
    })
    .await;
    fixture.start(node).await;
    assert_eq!(count(node, "w").await, rows);
    rows
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_is_given_all_that_was_acknowledged() {
    let fixture = postgres_fixture().await;
    let (old, new) = killed_primary_and_replica(&fixture).await;
    std::fs::remove_dir_all(old.paths.data.join("global")).unwrap();
    // Segments that are prepared for later use. There are many, so that one is listed first.
    for number in 0x40..0x80 {
        let unused = old.paths.data.join(format!("pg_wal/0000000100000000{number:08X}"));
        std::fs::File::create(unused).unwrap().set_len(16 << 20).unwrap();
    }
    for _ in 0..2 {
        let taken = fixture.failover().salvage_wal(&new, &old.paths.data).await.unwrap();
        assert_eq!(taken, Some(SalvagedWal { unreadable: 0 }));
    }
    assert_eq!(promote_and_count(&fixture, &new).await, 400_001);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_record_ends_it_with_the_number_of_bytes_after_it() {
    let fixture = postgres_fixture().await;
    let (old, new) = killed_primary_and_replica(&fixture).await;
    // WAL segments have 16 MiB, and this is the first timeline.
    let at = fixture.probe(&new).await.position.unwrap().bytes + (4 << 20);
    let segment =
        old.paths.data.join(format!("pg_wal/00000001{:08X}{:08X}", at >> 32, at >> 24 & 0xff));
    let file = std::fs::File::options().write(true).open(segment).unwrap();
    file.write_all_at(&[7; 8192], at & 0xff_ffff).unwrap();
    let taken = fixture.failover().salvage_wal(&new, &old.paths.data).await.unwrap().unwrap();
    assert!(taken.unreadable > 1 << 20, "{taken:?}");
    // The insert that was cut short never happened.
    assert_eq!(promote_and_count(&fixture, &new).await, 0);
}
