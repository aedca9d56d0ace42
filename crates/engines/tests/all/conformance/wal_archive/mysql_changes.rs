//! Tests that MariaDB and MySQL list the changes of their binary logs, and undo them.

use super::{ensure_archiving, move_archiving, now, wait_for_spool};
use crate::conformance::{
    fixture::{Fixture, on_every_version, on_newest},
    handover::hand_over,
    mysql_dumps::{is_mysql, is_mysql_family, run_client, try_run_client},
};
use mainstay_drivers::{
    Result,
    changes::{KEPT_FILE, SAMPLE_FILE, UndoSpec},
    engine::Node,
    progress::Progress,
    wal_archive::WalArchiver,
};
use mainstay_model::{
    Error,
    change::{Change, UndoCounts},
};
use std::{path::PathBuf, sync::mpsc};

/// A primary whose changes are read, as the agent reads them.
struct Log<'a> {
    archiver: &'a dyn WalArchiver,
    node: Node,
    spool: PathBuf,
    state: Option<Vec<u8>>,
}

impl<'a> Log<'a> {
    async fn begin(fixture: &'a Fixture, node: Node) -> Log<'a> {
        let archiver = fixture.engine.capabilities().wal_archive.unwrap();
        let spool = fixture.dir.path().join("spool");
        fixture.create_owned_dir(&spool).await;
        run_client(&node, "CREATE TABLE early (n int); CREATE TABLE xa (n int)").await;
        ensure_archiving(fixture, archiver, &node, &spool, true).await;
        let mut log = Log { archiver, node, spool, state: None };
        assert_eq!(log.read().await, []);
        log
    }

    async fn read(&mut self) -> Vec<Change> {
        let end = wait_for_spool(self.archiver, &self.node, &self.spool, now()).await.position;
        let (sender, changes) = mpsc::channel();
        let sink = Box::new(move |change| sender.send(change).map_err(Error::internal));
        let log = self.archiver.changes().unwrap();
        let state = log.read_changes(&self.node, &self.spool, &end, self.state.as_deref(), sink);
        self.state = Some(state.await.unwrap());
        let changes = Vec::from_iter(changes.try_iter());
        assert!(changes.iter().all(|change| change.position <= end.bytes));
        changes
    }

    /// Runs statements, and describes their changes.
    async fn run(&mut self, statements: &str) -> String {
        run_client(&self.node, statements).await;
        let changes = self.read().await;
        Vec::from_iter(changes.iter().map(|change| change.describe(Some("app")))).join(" | ")
    }
}

#[rustfmt::skip]
const CHANGES: &[(&str, &str)] = &[
    ("CREATE TABLE t (n int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)", "created table t | inserted 3 rows of t"),
    ("BEGIN; UPDATE t SET v = 2; INSERT INTO early VALUES (1); DELETE FROM t WHERE n = 1; COMMIT", "deleted 1 row of t; updated 2 rows of t; inserted 1 row of early"),
    ("INSERT INTO t VALUES (1, 1), (2, 2) ON DUPLICATE KEY UPDATE v = 9", "updated 1 row of t; inserted 1 row of t"),
    ("BEGIN; DELETE FROM t; ROLLBACK", ""),
    ("BEGIN; UPDATE t SET v = 5 WHERE n = 1; SAVEPOINT s; DELETE FROM t; ROLLBACK TO s; COMMIT", "updated 1 row of t"),
    // The server cannot cut the log of a transaction that has created a temporary table.
    ("BEGIN; UPDATE t SET v = 6 WHERE n = 1; SAVEPOINT s; DELETE FROM t; CREATE TEMPORARY TABLE x (n int); ROLLBACK TO s; COMMIT", "updated 1 row of t"),
    ("BEGIN; DELETE FROM t; CREATE TEMPORARY TABLE x (n int); ROLLBACK", ""),
    ("XA START 'a'; INSERT INTO xa VALUES (1), (2); XA END 'a'; XA PREPARE 'a'", ""),
    ("XA START 'b'; DELETE FROM t; XA END 'b'; XA PREPARE 'b'; XA ROLLBACK 'b'", ""),
    ("XA COMMIT 'a'", "inserted 2 rows of xa"),
    ("XA START 'c'; DELETE FROM xa; XA END 'c'; XA COMMIT 'c' ONE PHASE", "deleted 2 rows of xa"),
    ("CREATE TABLE copy AS SELECT * FROM t", "inserted 3 rows of copy; created table copy"),
    ("CREATE TEMPORARY TABLE t (n int); INSERT INTO t VALUES (1); TRUNCATE t; DROP TABLE t", ""),
    ("OPTIMIZE TABLE t; ANALYZE TABLE t; CREATE TABLE IF NOT EXISTS t (n int); CREATE VIEW v AS SELECT 1; DROP VIEW v", ""),
    ("CREATE TABLE mainstay_nd_01jabcdefghjkmnpqrstvwxyz0_1 AS SELECT 1 AS n; DROP TABLE mainstay_nd_01jabcdefghjkmnpqrstvwxyz0_1", ""),
    ("CREATE TABLE mainstay_x (n int); INSERT INTO mainstay_x VALUES (1); DROP TABLE mainstay_x", "created table mainstay_x | inserted 1 row of mainstay_x | dropped table mainstay_x"),
    ("DROP TABLE IF EXISTS absent; DROP DATABASE IF EXISTS absent", ""),
    ("DROP TABLE IF EXISTS absent, early", "dropped table early"),
    ("RENAME TABLE copy TO `Größe`; TRUNCATE `Größe`", "altered table copy, table Größe | emptied table Größe"),
    ("ALTER TABLE `Größe` DROP v; DROP TABLE IF EXISTS copy, `Größe`", "dropped column v of Größe | dropped table Größe"),
    ("CREATE TABLE p (n int) PARTITION BY HASH (n) PARTITIONS 2; INSERT INTO p VALUES (1), (2); ALTER TABLE p TRUNCATE PARTITION p0", "created table p | inserted 2 rows of p | emptied table p"),
    ("CREATE DATABASE other; CREATE TABLE other.t (n int); DROP DATABASE other", "created database other | created table t in other | dropped database other"),
];
#[rustfmt::skip]
const CHANGES_OF_MARIADB: &[(&str, &str)] = &[
    ("CREATE SEQUENCE s NOCACHE; DO NEXTVAL(s); DROP SEQUENCE s", ""),
    ("CREATE OR REPLACE TABLE p (n int) ENGINE = MyISAM", "dropped table p; created table p"),
    ("BEGIN; DELETE FROM t; INSERT INTO p VALUES (1); ROLLBACK", "inserted 1 row of p"),
    ("SET binlog_alter_two_phase = 1; ALTER TABLE t DROP v", "dropped column v of t"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_shape_of_transaction_is_listed() {
    on_every_version(async |fixture| {
        if !is_mysql_family(fixture) {
            return;
        }
        let mut log = Log::begin(fixture, fixture.primary("listed").await).await;
        let further = if is_mysql(&log.node) { &[] } else { CHANGES_OF_MARIADB };
        let mut seen = vec![];
        for (statements, expected) in CHANGES.iter().chain(further) {
            let listed = log.run(statements).await;
            seen.extend((listed != *expected).then_some((statements, listed)));
        }
        assert!(seen.is_empty(), "{seen:#?}");
        try_run_client(&log.node, b"DROP TABLE xa, absent").await.unwrap_err();
        let dropped = if is_mysql(&log.node) { "" } else { "dropped table xa" };
        assert_eq!(log.run("DO 0").await, dropped);
        run_client(&log.node, "DELETE FROM t").await;
        let deleted = log.read().await.pop().unwrap();
        assert_eq!(deleted.effects[0].estimated_total, Some(3));
        assert!(deleted.is_notable());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_primary_repeats_no_change() {
    on_newest(async |fixture| {
        if !is_mysql_family(fixture) {
            return;
        }
        let old = fixture.primary("moved").await;
        let new = fixture.replica(&old, 2).await;
        let mut log = Log::begin(fixture, old.clone()).await;
        assert_eq!(log.run("INSERT INTO early VALUES (1)").await, "inserted 1 row of early");
        run_client(&old, "INSERT INTO early VALUES (2), (3)").await;
        hand_over(fixture, &old, &new, &[]).await;
        move_archiving(fixture, log.archiver, &old, &new, &log.spool).await;
        log.node = new;
        let listed = log.run("DELETE FROM early").await;
        assert_eq!(listed, "inserted 2 rows of early | deleted 3 rows of early");
    })
    .await;
}

/// Two servers stand in for the restored instances. The one with the change is also the cluster.
struct Undo<'a> {
    log: Log<'a>,
    before: Node,
    dir: tempfile::TempDir,
}

impl<'a> Undo<'a> {
    async fn new(fixture: &'a Fixture) -> Undo<'a> {
        let log = Log::begin(fixture, fixture.primary("undone").await).await;
        Undo { log, before: fixture.primary("before").await, dir: tempfile::tempdir().unwrap() }
    }

    async fn set_up(&mut self, statements: &str) {
        let statements = format!(
            "SET timestamp = 1000000000, sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO'; {statements}"
        );
        run_client(&self.before, &statements).await;
        assert!(!self.log.run(&statements).await.contains("could not be read"));
    }

    /// Makes a change and later writes, and undoes the change.
    async fn run(&mut self, change: &str, later: &str) -> Result<UndoCounts> {
        run_client(&self.log.node, change).await;
        let change = self.log.read().await.pop().unwrap();
        assert!(!change.is_incomplete, "{change:?}");
        let spec = UndoSpec { change, stage: "mainstay_test".into(), old_prefix: None };
        self.dir = tempfile::tempdir().unwrap();
        let (changes, node) = (self.log.archiver.changes().unwrap(), &self.log.node);
        let (dir, progress) = (self.dir.path(), &Progress::default());
        changes.check_undo(node, &spec).await?;
        changes.save_rows(&self.before, node, &spec.change, dir, progress).await?;
        run_client(node, later).await;
        let counted = changes.count_undo(node, &spec, dir, progress).await?;
        let (counts, transaction) = changes.undo(node, &spec, dir, progress).await?;
        assert!(counted.written() >= counts.written());
        transaction.commit().await?;
        Ok(counts)
    }

    async fn query(&self, query: &str) -> String {
        run_client(&self.log.node, query).await.replace('\t', " ").replace('\n', ", ")
    }

    async fn refusal(&mut self, change: &str, later: &str) -> String {
        let error = self.run(change, later).await.unwrap_err();
        assert_eq!(error.code, "cannot_undo", "{error}");
        error.message
    }

    fn file(&self, name: &str) -> String {
        std::fs::read_to_string(self.dir.path().join(name)).unwrap()
    }
}

/// A type, and two of its values.
type Type = (&'static str, &'static str, &'static str);

/// The types before `decimal(10,0)` are tested as keys too.
#[rustfmt::skip]
const TYPES: &[Type] = &[
    ("tinyint", "-128", "0"), ("smallint(4) zerofill", "42", "0"), ("mediumint", "-1", "1"), ("year", "0", "2155"),
    ("bigint unsigned", "18446744073709551615", "18446744073709551614"),
    ("decimal(65,30)", "-1.000000000000000000000000000001", "-1"),
    ("bit(64)", "0xffffffffffffffff", "0xfffffffffffffffe"), ("bit(3)", "5", "0"),
    ("date", "'0000-00-00'", "'2023-02-30'"), ("time(3)", "'-838:59:58.999'", "0"),
    ("datetime(6)", "'2024-00-01 01:02:03.000004'", "0"), ("timestamp(1)", "'2024-10-27 00:30:00.5'", "0"),
    ("char(100)", "'😀 it''s \\\\ \\0'", "''"), ("varchar(300) CHARACTER SET latin1", "X'81e4ff'", "'b '"),
    ("varchar(9) CHARACTER SET cp1251", "'Жук'", "X'98'"), ("char(3) CHARACTER SET utf16", "'ä'", "''"),
    ("varchar(9) CHARACTER SET cp932", "X'ed40'", "X'fa5c'"), ("binary(3)", "X'00ff'", "''"), ("varbinary(9)", "X'fe'", "''"),
    ("enum('2','1','paid')", "1", "'none'"), ("enum('','a')", "1", "0"), ("enum('😀','b')", "1", "2"), ("set('a','b','c')", "5", "0"),
    ("float", "1234.7107", "3.402823466e38"), ("float(7,2)", "1.1", "-1.15"), ("double", "0.30000000000000004e0", "4.9e-324"),
    ("decimal(10,0)", "9999999999", "0"), ("tinytext", "'a'", "'A'"), ("mediumblob", "REPEAT(X'00ff', 700000)", "''"),
    ("json", "JSON_OBJECT('a', 1.50, 'b', 0.30000000000000004e0, 'ä', '\"')", "'null'"),
    ("geometry", "ST_GeomFromText('POINT(1.1 2.2)', 4326)", "ST_GeomFromText('LINESTRING(0 0, 1 1)')"),
];
#[rustfmt::skip]
const TYPES_OF_MARIADB: &[Type] = &[
    ("uuid", "'123e4567-e89b-12d3-a456-426655440000'", "'00000000-0000-0000-0000-000000000000'"), ("inet6", "'::1'", "'::'"),
    ("varchar(500) COMPRESSED", "REPEAT('a', 400)", "''"), ("text COMPRESSED", "REPEAT('a', 400)", "'b'"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_of_every_type_come_back() {
    on_every_version(async |fixture| {
        if !is_mysql_family(fixture) {
            return;
        }
        let mut undo = Undo::new(fixture).await;
        let mut types = TYPES.to_vec();
        if !is_mysql(&undo.before) {
            types.extend(TYPES_OF_MARIADB);
        }
        let vector = match undo.query("SELECT LEFT(VERSION(), 2)").await.as_str() {
            "8." | "10" => None,
            _ => Some(("vector(2)", "X'0000803f0000c0bf'", "X'0000000000000000'")),
        };
        types.extend(vector);
        let list = |part: &dyn Fn(usize, &Type) -> String| {
            String::from_iter(types.iter().enumerate().map(|(n, kind)| format!(", {}", part(n, kind))))
        };
        let columns = list(&|n, kind| format!("c{n} {} NULL", kind.0));
        let first = list(&|_, kind| kind.1.into());
        let second = list(&|_, kind| kind.2.into());
        let nulls = list(&|_, _| "NULL".into());
        undo.set_up(&format!(
            "CREATE TABLE t (id int AUTO_INCREMENT PRIMARY KEY{columns});
             INSERT INTO t VALUES (0{first}), (1{second}), (2{nulls})"
        ))
        .await;
        let sum = run_client(&undo.before, "CHECKSUM TABLE t").await.replace('\t', " ");
        let clear = format!("UPDATE t SET id = id{}", list(&|n, _| format!("c{n} = NULL")));
        for (change, rows) in [(clear.as_str(), 2), ("DELETE FROM t", 3), ("TRUNCATE t", 3)] {
            assert_eq!(undo.run(change, "").await.unwrap().written(), rows, "{change}");
            assert_eq!(undo.query("CHECKSUM TABLE t").await, sum, "{change}");
            let undone = undo.log.read().await.pop().unwrap();
            assert_eq!(undone.effects[0].rows, Some(rows));
        }
        let sample = undo.file(SAMPLE_FILE);
        assert!(sample.contains("'Жук'") && sample.contains("\"1234.7107\"") && sample.contains("'a,c'"));
        let keys = TYPES.iter().take_while(|kind| kind.0 != "decimal(10,0)");
        for (n, (kind, first, second)) in keys.enumerate() {
            undo.set_up(&format!(
                "CREATE TABLE k{n} (k {kind} NOT NULL PRIMARY KEY, v int); INSERT INTO k{n} VALUES ({first}, 1), ({second}, 2)"
            ))
            .await;
            let undone = undo.run(&format!("UPDATE k{n} SET v = 0"), "").await;
            assert_eq!(undone.unwrap_or_else(|e| panic!("{kind}: {e}")).written(), 2, "{kind}");
        }
        if is_mysql(&undo.before) {
            undo.set_up(
                "CREATE TABLE j (id int PRIMARY KEY, j json, KEY ((CAST(j->'$.a' AS CHAR(9) ARRAY))), KEY ((id + 1)));
                 INSERT INTO j VALUES (1, '{\"a\": [\"x\"]}'), (2, JSON_OBJECT('d', DATE '2020-01-01'))",
            )
            .await;
            assert_eq!(undo.run("DELETE FROM j WHERE id = 1", "").await.unwrap().written(), 1);
            assert!(undo.refusal("DELETE FROM j", "").await.contains("would store other values"));
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_keeps_later_writes_and_all_constraints() {
    on_every_version(async |fixture| {
        if !is_mysql_family(fixture) {
            return;
        }
        let mut undo = Undo::new(fixture).await;
        undo.set_up(
            "CREATE TABLE a (id int PRIMARY KEY, status char(4), note int, twice int AS (note * 2), mail char(1) UNIQUE,
                 at timestamp NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP);
             INSERT INTO a (id, status, mail) VALUES (1, 'paid', 'a'), (2, 'paid', 'b'), (3, 'paid', 'c'), (4, 'paid', 'd');
             CREATE TABLE parent (k varchar(9) PRIMARY KEY); INSERT INTO parent VALUES ('a'), ('b');
             CREATE DATABASE far;
             CREATE TABLE far.child (id int PRIMARY KEY, k varchar(20), FOREIGN KEY (k) REFERENCES app.parent (k) ON DELETE CASCADE ON UPDATE CASCADE);
             CREATE TABLE leaf (id int PRIMARY KEY, child int, FOREIGN KEY (child) REFERENCES far.child (id) ON DELETE SET NULL);
             CREATE TABLE keyless (child int, FOREIGN KEY (child) REFERENCES far.child (id) ON DELETE CASCADE);
             INSERT INTO far.child VALUES (1, 'A'), (2, 'b'); INSERT INTO leaf VALUES (1, 1); INSERT INTO keyless VALUES (2)",
        )
        .await;
        let later = "UPDATE a SET note = 7, at = at WHERE id = 1; UPDATE a SET status = 'sent', at = at WHERE id = 2;
            UPDATE a SET mail = 'c', at = at WHERE id = 2; ALTER TABLE a ADD extra int";
        let counts = undo.run("UPDATE a SET status = 'void', mail = NULL, at = at", later).await.unwrap();
        assert_eq!((counts.tables[0].reverted, counts.tables[0].kept), (2, 2));
        assert_eq!(
            undo.query("SELECT status, twice, mail, YEAR(at) FROM a ORDER BY id").await,
            "paid 14 a 2001, sent NULL c 2001, void NULL NULL 2001, paid NULL d 2001"
        );
        assert!(undo.file(KEPT_FILE).contains("the unique key"));

        let all = "SELECT * FROM parent ORDER BY 1; SELECT * FROM far.child ORDER BY 1; SELECT * FROM leaf";
        for change in ["DELETE FROM parent WHERE k = 'a'", "UPDATE parent SET k = CONCAT(k, 'x') WHERE k = 'b'"] {
            let notes = undo.run(change, "").await.unwrap().notes;
            assert_eq!(undo.query(all).await, "a, b, 1 A, 2 b, 1 1", "{change}");
            // MySQL logs the rows of cascades from 9.6 on.
            assert!(is_mysql(&undo.before) || notes[0].contains("rows of child"), "{notes:?}");
        }
        let later = "INSERT INTO far.child VALUES (3, 'C')";
        undo.run("INSERT INTO parent VALUES ('c'), ('d')", later).await.unwrap();
        assert_eq!(undo.query("SELECT * FROM parent ORDER BY 1").await, "a, b, c");
        undo.query("DELETE FROM parent WHERE k = 'c'").await;
        let later = "DELETE FROM parent WHERE k = 'a'";
        let counts = undo.run("DELETE FROM far.child WHERE id = 1", later).await.unwrap();
        assert_eq!(counts.written(), 0, "the child lacks its parent, and the leaf its child");
        assert!(undo.refusal("DELETE FROM parent", "").await.contains("keyless has no primary key"));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_key_loses_no_row_and_is_compared_by_the_server() {
    on_newest(async |fixture| {
        if !is_mysql_family(fixture) {
            return;
        }
        let mut undo = Undo::new(fixture).await;
        let taken = "INSERT INTO TABLE_ (id) VALUES (1)";
        let cases = [
            ("", "UPDATE TABLE_ SET id = id + 10", "ALTER TABLE TABLE_ ADD CHECK (id > 1)", Some("11, 12, 13")),
            (", v int", "UPDATE TABLE_ SET id = id + 10", taken, Some("1, 3, 11, 12")),
            (", v int", "UPDATE TABLE_ SET id = id + 10, v = 0", taken, None),
            (", v int", "UPDATE TABLE_ SET id = id + 10, v = 0", "", Some("1, 2, 3")),
            (
                ", v int",
                "BEGIN; DELETE FROM TABLE_ WHERE id = 2; UPDATE TABLE_ SET id = 2 WHERE id = 3; COMMIT",
                "INSERT INTO TABLE_ (id) VALUES (3)",
                None,
            ),
            (
                ", v int",
                "BEGIN; DELETE FROM TABLE_ WHERE id = 1; INSERT INTO TABLE_ VALUES (4, 4); COMMIT",
                taken,
                Some("1, 2, 3"),
            ),
        ];
        for (n, (column, change, later, expected)) in cases.into_iter().enumerate() {
            let named = |text: &str| text.replace("TABLE_", &format!("mainstay_rows_{n}"));
            let rows = if column.is_empty() { "(1), (2), (3)" } else { "(1, 7), (2, 7), (3, 8)" };
            let create = format!("CREATE TABLE TABLE_ (id int PRIMARY KEY{column})");
            undo.set_up(&named(&format!("{create}; INSERT INTO TABLE_ VALUES {rows}"))).await;
            let Some(expected) = expected else {
                let refusal = undo.refusal(&named(change), &named(later)).await;
                assert!(refusal.contains("could be lost"), "{change}: {refusal}");
                continue;
            };
            undo.run(&named(change), &named(later)).await.unwrap();
            assert_eq!(undo.query(&named("SELECT id FROM TABLE_ ORDER BY id")).await, expected, "{change}");
        }

        undo.set_up(
            "CREATE TABLE parent (k char(1) PRIMARY KEY, v int); INSERT INTO parent VALUES ('a', 1), ('b', 2);
             CREATE TABLE child (id int PRIMARY KEY, k char(1), FOREIGN KEY (k) REFERENCES parent (k) ON DELETE CASCADE);
             INSERT INTO child VALUES (1, 'A')",
        )
        .await;
        let counts = undo.run("UPDATE parent SET k = 'B' WHERE k = 'b'", "").await.unwrap();
        assert_eq!((counts.written(), undo.query("SELECT k FROM parent WHERE v = 2").await), (2, "b".into()));
        let later = "INSERT INTO parent VALUES ('a', 9)";
        assert_eq!(undo.run("DELETE FROM parent WHERE k = 'a'", later).await.unwrap().written(), 0);
        assert!(undo.file(KEPT_FILE).contains("a new row has the key that it referred to"));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_would_not_be_exact_is_refused() {
    on_every_version(async |fixture| {
        if !is_mysql_family(fixture) {
            return;
        }
        let mut undo = Undo::new(fixture).await;
        undo.set_up(
            "CREATE TABLE audit (n int);
             DELIMITER $$
             CREATE FUNCTION note() RETURNS int BEGIN INSERT INTO audit VALUES (1); RETURN 1; END$$",
        )
        .await;
        let trigger = |event: &str, body: &str| {
            format!("DELIMITER $$\nCREATE TRIGGER on_TABLE_ {event} ON TABLE_ FOR EACH ROW {body}$$")
        };
        let write = "INSERT INTO audit VALUES (1)";
        let guarded = format!("IF @mainstay_restore IS NULL THEN {write}; END IF");
        let (insert, update, delete) =
            ("INSERT INTO TABLE_ VALUES (3, 3, 3)", "UPDATE TABLE_ SET v = 9", "DELETE FROM TABLE_");
        let alter = |clause: &str| format!("ALTER TABLE TABLE_ {clause}");
        let mut cases = vec![
            (update, trigger("AFTER UPDATE", &guarded), ""),
            (insert, trigger("AFTER DELETE", &guarded), ""),
            (delete, trigger("AFTER INSERT", &guarded), ""),
            (update, trigger("AFTER INSERT", write), ""),
            (insert, trigger("AFTER DELETE", write), "would write rows"),
            (update, trigger("AFTER UPDATE", "SET @n = note()"), "would write rows"),
            (update, trigger("BEFORE UPDATE", "SET NEW.w = 0"), "would change the rows"),
            (delete, trigger("BEFORE INSERT", "SET NEW.w = 0"), "would change the rows"),
            (update, alter("MODIFY v bigint"), "another type"),
            (update, alter("DROP w"), "no column w"),
            (update, alter("DROP PRIMARY KEY, ADD PRIMARY KEY (w)"), "another key"),
            (update, alter("ENGINE = MyISAM"), "without transactions"),
            (delete, alter("ADD x int NOT NULL"), "give it a default"),
            (delete, alter("ADD x int NOT NULL DEFAULT 1"), ""),
            (insert, alter("ADD x char(1) DEFAULT 'a', ADD y int"), ""),
            (insert, alter("ADD x int; UPDATE TABLE_ SET x = 1"), "values in the new column"),
        ];
        if !is_mysql(&undo.before) {
            cases.push((update, alter("ADD SYSTEM VERSIONING"), "system-versioned"));
        }
        for (n, (change, later, reason)) in cases.into_iter().enumerate() {
            let named = |text: &str| text.replace("TABLE_", &format!("t{n}"));
            let create = "CREATE TABLE TABLE_ (id int PRIMARY KEY, v int, w int); INSERT INTO TABLE_ VALUES (1, 1, 1), (2, 2, 2)";
            undo.set_up(&named(create)).await;
            let undone = undo.run(&named(change), &named(&later)).await;
            let rows = undo.query(&named("SELECT id, v FROM TABLE_ ORDER BY id")).await;
            assert_eq!(rows == "1 1, 2 2", reason.is_empty(), "{later}: {undone:?}");
            assert!(undone.err().is_none_or(|e| e.message.contains(reason)), "{later}");
        }
        assert_eq!(undo.query("SELECT COUNT(*) FROM audit").await, "0");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_rows_come_back_with_their_numbers() {
    on_newest(async |fixture| {
        if !is_mysql_family(fixture) {
            return;
        }
        let mut undo = Undo::new(fixture).await;
        let (sequence, id, restart) = match is_mysql(&undo.before) {
            true => ("", "AUTO_INCREMENT", ""),
            false => ("CREATE SEQUENCE s;", "DEFAULT NEXTVAL(s)", "ALTER SEQUENCE s RESTART"),
        };
        undo.set_up(&format!(
            "{sequence} CREATE TABLE t (id int {id} PRIMARY KEY, v int); INSERT INTO t (v) VALUES (0);
             INSERT INTO t WITH RECURSIVE d (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM d WHERE n < 110)
                 SELECT a.n * 1000 + b.n, b.n FROM d a, d b"
        ))
        .await;
        let sum = undo.query("CHECKSUM TABLE t").await;
        for (change, later) in [("UPDATE t SET v = NULL", ""), ("TRUNCATE t", restart)] {
            assert_eq!(undo.run(change, later).await.unwrap().written(), 12_101);
            assert_eq!(undo.query("CHECKSUM TABLE t").await, sum, "{change}");
        }
        let newest = "INSERT INTO t (v) VALUES (-1); SELECT v FROM t ORDER BY id DESC LIMIT 1";
        assert_eq!(undo.query(newest).await, "-1");
    })
    .await;
}
