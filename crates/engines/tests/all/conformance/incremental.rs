//! Tests that an incremental backup restores the right data, whatever changed since the previous
//! backup.
#![allow(clippy::disallowed_methods, reason = "cp copies a directory with its times")]

use crate::conformance::fixture::{Fixture, is_primary, on_every_version, on_newest};
use mainstay_drivers::{
    engine::{IncrementalBackups, Node},
    progress::Progress,
    storage::{BaseBackup, SnapshotEntryKind, SnapshotSource, SourceEntry, StoredSnapshot},
};
use mainstay_model::{
    Result,
    backup::{BackupMetadata, IncrementalState},
};
use std::{fs, path::PathBuf, sync::Arc, time::Duration};
use tokio_postgres::NoTls;

/// A time after which a changed file has another modification time, even with coarse timestamps.
const TIMESTAMP_MARGIN: Duration = Duration::from_millis(2300);

/// An incremental backup source, with the ID of the earlier backup in the storage.
struct IncrementalSource {
    source: Box<dyn SnapshotSource>,
    base: String,
}

impl SnapshotSource for IncrementalSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        self.source.next()
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        self.source.finish()
    }
    fn expected_bytes(&self) -> Option<u64> {
        self.source.expected_bytes()
    }
    fn base_snapshot(&self) -> Option<&str> {
        Some(&self.base)
    }
}

impl Fixture {
    /// Takes an incremental backup on top of `earlier`, as an agent does.
    async fn incremental_backup(
        &self,
        incremental: &dyn IncrementalBackups,
        node: &Node,
        earlier: &StoredSnapshot,
    ) -> (StoredSnapshot, IncrementalState) {
        let base = self
            .storage
            .bases()
            .expect("a restic repository can be built on")
            .load_base(&earlier.snapshot, incremental.manifest_paths())
            .await
            .unwrap();
        let backup = self.storage.metadata(&earlier.snapshot).await.unwrap().0.backup;
        let known = Arc::new(BaseBackup { backup, base, is_in_all_storages: true });
        let progress = Progress::default();
        let source = incremental.capture_incremental(node, known, None, &progress).await.unwrap();
        let stored = self
            .store_snapshot(
                node,
                Box::new(IncrementalSource { source, base: earlier.snapshot.clone() }),
                &progress,
            )
            .await
            .unwrap();
        assert!(stored.checks.iter().all(|c| c.ok), "{:?}", stored.checks);
        self.storage
            .verify(&stored.snapshot, mainstay_drivers::storage::ScrubDepth::Data, &progress)
            .await
            .unwrap();
        let captured = stored.facts.incremental.clone().expect("it says how it was read");
        (stored, captured)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_incremental_backup_comes_back_without_the_one_before() {
    on_every_version(async |fixture| {
        let Some(incremental) = fixture.engine.capabilities().incremental else { return };
        let primary = fixture.primary("next").await;
        fixture.client(&primary).await.set_up().await.unwrap();
        fixture.client(&primary).await.fill(8).await.unwrap();
        fixture.client(&primary).await.write(1).await.unwrap();
        fixture.restart(&primary).await;
        tokio::time::sleep(TIMESTAMP_MARGIN).await;
        let first = fixture.backup(&primary).await;
        fixture.client(&primary).await.write(2).await.unwrap();
        let (second, captured) = fixture.incremental_backup(incremental, &primary, &first).await;
        assert_eq!((captured.generation, captured.base.is_some()), (1, true));
        assert!(
            captured.kept_bytes > second.data_bytes / 2,
            "{captured:?} of {}",
            second.data_bytes
        );
        assert!(
            second.added_bytes < first.added_bytes / 2,
            "{} then {}",
            first.added_bytes,
            second.added_bytes
        );
        fixture.client(&primary).await.write(3).await.unwrap();
        let (third, _) = fixture.incremental_backup(incremental, &primary, &second).await;

        fixture.storage.delete(&[first.snapshot.clone(), second.snapshot.clone()]).await.unwrap();
        fixture.storage.prune().await.unwrap();
        let copy = fixture.restore_to_new_cluster("next-copy", &third.snapshot).await;
        assert!(is_primary(&fixture.observe(&copy).await));
        assert_eq!(fixture.numbers(&copy).await, [1, 2, 3].into());
    })
    .await;
}

/// All data is read again unless it is certainly the same directory with the same history.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_kept_across_a_forgotten_moved_or_promoted_directory() {
    on_newest(async |fixture| {
        let Some(incremental) = fixture.engine.capabilities().incremental else { return };
        let primary = fixture.primary("moved").await;
        fixture.client(&primary).await.set_up().await.unwrap();
        fixture.client(&primary).await.write(1).await.unwrap();
        let replica = fixture.replica(&primary, 2).await;
        tokio::time::sleep(TIMESTAMP_MARGIN).await;
        let first = fixture.backup(&primary).await;
        let of_replica = fixture.backup(&replica).await;
        let none = |what: &str, captured: &IncrementalState| {
            assert_eq!(
                (captured.kept_bytes, captured.generation, &captured.base),
                (0, 0, &None),
                "{what}"
            );
        };
        none("another node's", &fixture.incremental_backup(incremental, &replica, &first).await.1);
        assert!(fixture.incremental_backup(incremental, &primary, &first).await.1.kept_bytes > 0);

        // A machine that was reset as a whole has no record of later captures.
        fs::remove_file(primary.paths.root.join("captures.json")).unwrap();
        none("forgotten", &fixture.incremental_backup(incremental, &primary, &first).await.1);

        fixture.stop(&primary).await;
        let again = fixture.restart_from_copy(&primary).await;
        let (moved, captured) = fixture.incremental_backup(incremental, &again, &first).await;
        none("copied to another directory", &captured);
        assert!(fixture.incremental_backup(incremental, &again, &moved).await.1.kept_bytes > 0);
        fixture.stop(&again).await;

        fixture.failover().promote(&replica, &[]).await.unwrap();
        fixture.start_until(&replica, is_primary).await;
        none("promoted", &fixture.incremental_backup(incremental, &replica, &of_replica).await.1);
    })
    .await;
}

impl Fixture {
    /// Returns the size of the WAL in a backup, which is always read.
    async fn log_bytes(&self, stored: &StoredSnapshot) -> u64 {
        let entries = self.storage.entries(&stored.snapshot).await.unwrap();
        let size = |kind: &SnapshotEntryKind| {
            if let SnapshotEntryKind::File { size } = kind { *size } else { 0 }
        };
        entries.iter().filter(|e| e.path.starts_with("late")).map(|e| size(&e.kind)).sum()
    }

    /// Replaces a stopped node's data directory with a copy that has the same file times, and
    /// starts the node.
    async fn restart_from_copy(&self, node: &Node) -> Node {
        let aside = node.paths.root.join("original");
        fs::rename(&node.paths.data, &aside).unwrap();
        let args = [
            "-a".into(),
            aside.to_string_lossy().into_owned(),
            node.paths.data.to_string_lossy().into_owned(),
        ];
        let copied = tokio::process::Command::new("cp").args(args).status().await.unwrap();
        assert!(copied.success());
        self.start(node).await;
        node.clone()
    }
}

async fn connect_as_admin(node: &Node, database: &str) -> tokio_postgres::Client {
    let mut config = tokio_postgres::Config::new();
    let port = node.plan.port;
    config
        .host_path(&node.paths.sockets)
        .port(port)
        .user("mainstay")
        .password(node.plan.accounts.admin.reveal())
        .dbname(database);
    let (client, connection) = config.connect(NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

async fn digest(client: &tokio_postgres::Client, tables: &[&str]) -> Vec<(i64, Option<String>)> {
    let mut all = vec![];
    for table in tables {
        let query = format!(
            "SELECT count(*), md5(string_agg(t::text, ',' ORDER BY t::text)) FROM {table} t"
        );
        let row = client.query_one(&query, &[]).await.unwrap();
        all.push((row.get(0), row.get(1)));
    }
    all
}

const TABLES: [&str; 6] = ["still", "grown", "shrunk", "rewritten", "reborn", "young"];

const BEFORE: &str = "
    CREATE TABLE still AS SELECT g, repeat(md5(g::text), 8) AS x FROM generate_series(1, 40000) g;
    CREATE INDEX ON still (g);
    CREATE TABLE grown AS SELECT g, repeat('b', 200) AS x FROM generate_series(1, 5000) g;
    CREATE TABLE shrunk AS SELECT g, repeat('c', 200) AS x FROM generate_series(1, 20000) g;
    CREATE TABLE rewritten AS SELECT g, repeat('d', 200) AS x FROM generate_series(1, 5000) g;
    CREATE TABLE reborn AS SELECT g, repeat('e', 200) AS x FROM generate_series(1, 5000) g;
    CREATE TABLE gone AS SELECT g, repeat('f', 200) AS x FROM generate_series(1, 5000) g;
    CREATE UNLOGGED TABLE unlogged AS SELECT g FROM generate_series(1, 5000) g;
    CREATE INDEX ON reborn (g)";

const BETWEEN: &str = "
    TRUNCATE grown;
    INSERT INTO grown SELECT g, repeat('B', 200) FROM generate_series(1, 9000) g;
    DELETE FROM shrunk WHERE g > 1000;
    DELETE FROM rewritten WHERE g % 3 = 0;
    UPDATE still SET x = 'changed' WHERE g IN (5, 20000, 39999);
    INSERT INTO unlogged SELECT g FROM generate_series(1, 100) g;
    DROP TABLE gone;
    CREATE TABLE young AS SELECT g FROM generate_series(1, 3000) g";

/// Covers relations that were emptied and filled, truncated, rewritten, dropped, and created under
/// old numbers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whatever_becomes_of_relations_in_between() {
    on_every_version(async |fixture| {
        let Some(incremental) = fixture
            .engine
            .capabilities()
            .incremental
            .filter(|_| fixture.engine.info().url_scheme == "postgresql")
        else {
            return;
        };
        let node = fixture.primary("awkward").await;
        let client = connect_as_admin(&node, "postgres").await;
        client.batch_execute(BEFORE).await.unwrap();
        client.batch_execute("VACUUM").await.unwrap();
        client.batch_execute("CHECKPOINT").await.unwrap();
        tokio::time::sleep(TIMESTAMP_MARGIN).await;
        let first = fixture.backup(&node).await;
        client.batch_execute(BETWEEN).await.unwrap();
        client.batch_execute("VACUUM shrunk").await.unwrap();
        client.batch_execute("VACUUM FULL rewritten").await.unwrap();
        client
            .batch_execute("CREATE DATABASE copied TEMPLATE template1 STRATEGY file_copy")
            .await
            .unwrap();
        connect_as_admin(&node, "copied")
            .await
            .batch_execute("CREATE TABLE here AS SELECT g FROM generate_series(1, 50) g")
            .await
            .unwrap();
        let (second, captured) = fixture.incremental_backup(incremental, &node, &first).await;
        assert!(captured.kept_bytes > 0);
        // The same again, with a crash in between and the number of a dropped relation in use
        // again.
        let path: String =
            client.query_one("SELECT pg_relation_filepath('reborn')", &[]).await.unwrap().get(0);
        client
            .batch_execute(
                "UPDATE still SET x = 'again' WHERE g BETWEEN 101 AND 140; TRUNCATE reborn",
            )
            .await
            .unwrap();
        client
            .batch_execute("INSERT INTO reborn SELECT g, 'anew' FROM generate_series(1, 4000) g")
            .await
            .unwrap();
        fixture.signal(&node, rustix::process::Signal::KILL).await;
        fixture
            .wait_for(&node, &crate::conformance::fixture::served_instance(&node), is_primary)
            .await;
        let client = connect_as_admin(&node, "postgres").await;
        let (third, captured) = fixture.incremental_backup(incremental, &node, &second).await;
        assert_eq!(captured.generation, 2);
        let now: String =
            client.query_one("SELECT pg_relation_filepath('reborn')", &[]).await.unwrap().get(0);
        assert_ne!(now, path, "the relation has another file");
        // A server that can say which blocks changed has only these read, of a table with 40
        // changed rows.
        let still: i64 =
            client.query_one("SELECT pg_relation_size('still')", &[]).await.unwrap().get(0);
        let summaries =
            client.query_one("SELECT current_setting('summarize_wal', true)", &[]).await.unwrap();
        if summaries.get::<_, Option<&str>>(0) == Some("on") {
            let read = third.data_bytes - captured.kept_bytes - fixture.log_bytes(&third).await;
            assert!(
                read < still.unsigned_abs() / 2,
                "{read} bytes were read, of a table of {still}"
            );
        }

        let wanted = digest(&client, &TABLES).await;
        let copy = fixture.restore_to_new_cluster("awkward-c", &third.snapshot).await;
        assert_eq!(digest(&connect_as_admin(&copy, "postgres").await, &TABLES).await, wanted);
        assert_eq!(
            digest(&connect_as_admin(&copy, "postgres").await, &["unlogged"]).await[0].0,
            0,
            "unlogged tables come back empty"
        );
        assert_eq!(digest(&connect_as_admin(&copy, "copied").await, &["here"]).await[0].0, 50);
        fixture.stop(&copy).await;
        let copy = fixture.restore_to_new_cluster("awkward-b", &second.snapshot).await;
        assert_eq!(
            digest(&connect_as_admin(&copy, "postgres").await, &["grown", "shrunk", "young"]).await,
            [wanted[1].clone(), wanted[2].clone(), wanted[5].clone()]
        );
    })
    .await;
}

/// A change that leaves size and time as they were is found where the times are too close to tell.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_rewritten_within_the_grain_is_read() {
    on_every_version(async |fixture| {
        let Some(incremental) = fixture
            .engine
            .capabilities()
            .incremental
            .filter(|_| fixture.engine.info().url_scheme == "postgresql")
        else {
            return;
        };
        let node = fixture.primary("grain").await;
        let client = connect_as_admin(&node, "postgres").await;
        client
            .batch_execute("CREATE TABLE t (n int); INSERT INTO t VALUES (1); CHECKPOINT")
            .await
            .unwrap();
        let file: String =
            client.query_one("SELECT pg_relation_filepath('t')", &[]).await.unwrap().get(0);
        let file: PathBuf = node.paths.data.join(file);
        // Change the file so shortly before the backup that its timestamp cannot show a later
        // change.
        fs::File::options()
            .write(true)
            .open(&file)
            .unwrap()
            .set_modified(std::time::SystemTime::now())
            .unwrap();
        let then = fs::metadata(&file).unwrap();
        let first = fixture.backup(&node).await;
        client.batch_execute("INSERT INTO t VALUES (2); CHECKPOINT").await.unwrap();
        fs::File::options()
            .write(true)
            .open(&file)
            .unwrap()
            .set_modified(then.modified().unwrap())
            .unwrap();
        let now = fs::metadata(&file).unwrap();
        assert_eq!(
            (now.len(), now.modified().unwrap()),
            (then.len(), then.modified().unwrap()),
            "as alike as can be"
        );
        let (second, _) = fixture.incremental_backup(incremental, &node, &first).await;
        let copy = fixture.restore_to_new_cluster("grain-copy", &second.snapshot).await;
        assert_eq!(digest(&connect_as_admin(&copy, "postgres").await, &["t"]).await[0].0, 2);
    })
    .await;
}
