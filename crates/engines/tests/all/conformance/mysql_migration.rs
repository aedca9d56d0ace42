//! Tests that copies of MariaDB and MySQL have the same content as their originals, or fail. The
//! results are compared with the engines' own tools.

mod behaviour;

use crate::conformance::{fixture::*, load::Load};
use mainstay_drivers::{
    engine::Node,
    extract::{ExtractAction, ExtractSpec},
    migration::{LiveMigration, MigratedData, Migrator, SourceDatabase},
    progress::Progress,
    runtime::{InstanceId, ToolCommand},
};
use mainstay_model::{
    ErrorKind, Result, Secret, backup_contents::ExportFormat, migration::SourceTls,
};
use std::time::{Duration, Instant};

const NAME: &str = "mainstay_test";

/// Values that old applications leave, and definitions that the server does not print as they are.
const UNUSUAL_SCHEMA: &str = r#"
ALTER DATABASE app COLLATE utf8mb4_bin;
SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', time_zone = '+00:00';
CREATE TABLE votes (id int AUTO_INCREMENT PRIMARY KEY, kind enum('👍', '👎', '?', '', '2', 'it''s') NOT NULL DEFAULT '👎',
  tags set('😀', 'x', '🙂') DEFAULT '😀,x', raw enum(x'ff', 'a') CHARACTER SET binary, word varchar(9) NOT NULL DEFAULT 'a👍',
  why varchar(9) DEFAULT 'why?', bytes varbinary(4) DEFAULT x'ff00fe', long_word varchar(30) AS (CONCAT(word, '🙂')) STORED,
  CHECK (word <> '👎'));
INSERT INTO votes (id, kind, raw) VALUES (0, '👍', 1), (1, '👎', 2), (2, '?', NULL), (3, 0, 0), (4, 4, 1), (5, 5, 1), (90, 1, 1);
DELETE FROM votes WHERE id = 90;
CREATE TABLE kinds (n bigint unsigned, z int(5) zerofill, f float, f2 float(7, 3), d double, m decimal(40, 20), b bit(64), y year,
  day date, at datetime(6), stamp timestamp(3) NULL, span time(2), c char(4), l varchar(9) CHARACTER SET latin1,
  w text CHARACTER SET utf16, t mediumtext, fixed binary(3), large longblob, j json, g geometry, hidden int INVISIBLE);
INSERT INTO kinds VALUES (18446744073709551615, 7, 1234.7107, 1.0005, -1.2345678901234567e-300, 0.00000000000000000001,
  x'ffffffffffffffff', 0, '0000-00-00', '2026-02-31 01:02:03.000004', 0, '-838:59:59', 'a ', x'81e4', '👍', 'a\r\nb\0''\\\Z', x'00',
  REPEAT(x'ff00', 600000), JSON_OBJECT('price', 1.50, 'it''s', JSON_ARRAY(0.1e0 + 0.2e0, NULL, TRUE, 'a"\n', JSON_OBJECT())), POINT(1.5, 2));
INSERT INTO kinds (day, t) VALUES ('2026-00-00', ''), (NULL, NULL), (NULL, NULL);
UPDATE kinds SET hidden = 3;
CREATE TABLE days (d int) PARTITION BY RANGE (d) (PARTITION early VALUES LESS THAN (10), PARTITION late VALUES LESS THAN MAXVALUE);
INSERT INTO days VALUES (1), (20);
CREATE TABLE `o``dd näme` (vote int, KEY by_vote (vote DESC), CONSTRAINT whose FOREIGN KEY (vote) REFERENCES days_of (id) ON DELETE CASCADE);
SET sql_mode = DEFAULT;
CREATE VIEW seen AS SELECT kind, word, '👍' AS sign FROM votes;
DELIMITER //
CREATE TRIGGER marked BEFORE INSERT ON votes FOR EACH ROW BEGIN /* why */ SET NEW.why = '😀''\\'; END//
CREATE FUNCTION sign_of(n int) RETURNS varchar(9) DETERMINISTIC BEGIN
  -- A comment.
  RETURN '👍';
END//
DELIMITER ;
"#;

/// Queries for what a dump does not show. The last row has all defaults.
const UNPRINTED: &str = "SELECT CAST(f AS DOUBLE), JSON_TYPE(JSON_EXTRACT(j, '$.price')), hidden FROM kinds;
BEGIN; INSERT INTO votes (id) VALUES (-1);
SELECT id, kind + 0, HEX(kind), HEX(tags), HEX(raw), HEX(word), HEX(why), HEX(bytes), HEX(long_word) FROM votes ORDER BY id; ROLLBACK;";

fn is_mysql(node: &Node) -> bool {
    node.plan.engine == "mysql"
}

fn is_mysql_family(fixture: &Fixture) -> bool {
    ["mariadb", "mysql"].contains(&fixture.engine.info().name)
}

/// Runs a tool of the engine as the administrator. `suffix` follows the name of its client.
async fn run_tool(node: &Node, suffix: &str, args: &[&str], stdin: &[u8]) -> String {
    let name = if is_mysql(node) {
        format!("mysql{}", suffix.trim_start_matches('-'))
    } else {
        format!("mariadb{suffix}")
    };
    let login = [
        "--no-defaults".into(),
        format!("--socket={}", node.paths.sockets.join("served.sock").display()),
        "--user=mainstay".into(),
        format!("--password={}", node.plan.accounts.admin.reveal()),
        "--default-character-set=utf8mb4".into(),
    ];
    let exec = ToolCommand {
        offline: false,
        program: node.installed.bin_dir.join("../bin").join(name),
        args: login.into_iter().chain(args.iter().map(ToString::to_string)).collect(),
        env: node.installed.env.clone(),
        working_dir: "/".into(),
        user: None,
        stdin: stdin.into(),
        timeout: DEFAULT_TIMEOUT,
        background: false,
        sandbox: None,
    };
    let out = node.runtime.exec(exec).await.unwrap();
    assert_eq!(out.status, 0, "{}", out.stderr);
    String::from_utf8_lossy(&out.stdout).trim_end().into()
}

async fn sql_in(node: &Node, database: &str, statements: &str) -> String {
    run_tool(node, "", &["--comments", "-NB", database], statements.as_bytes()).await
}

async fn sql(node: &Node, statements: &str) -> String {
    sql_in(node, "app", statements).await
}

async fn primary_with_unusual_schema(fixture: &Fixture, cluster: &str) -> Node {
    let node = fixture.primary(cluster).await;
    sql(&node, &format!("CREATE TABLE days_of (id int PRIMARY KEY); {UNUSUAL_SCHEMA}")).await;
    node
}

/// Returns the lines of a dump, without definers. It also drops the character set that MySQL prints
/// for a column with a stated collation.
async fn dump(node: &Node, selection: &[&str]) -> Vec<String> {
    let own = if is_mysql(node) { "--set-gtid-purged=OFF" } else { "--skip-dump-date" };
    let args = [
        &["--compact", "--hex-blob", "--skip-extended-insert", "--skip-lock-tables", own],
        selection,
    ]
    .concat();
    let text = run_tool(node, "-dump", &args, b"").await;
    let text = text.replace(" CHARACTER SET utf8mb4 COLLATE ", " COLLATE ");
    text.replace("`mainstay`@`localhost`", "`app`@`%`").lines().map(String::from).collect()
}

#[track_caller]
fn assert_same(original: &[String], copy: &[String]) {
    let start = |line: &String| line.chars().take(600).collect::<String>();
    let differing: Vec<_> = original
        .iter()
        .zip(copy)
        .filter(|(a, b)| a != b)
        .map(|(a, b)| (start(a), start(b)))
        .take(3)
        .collect();
    assert!(differing.is_empty(), "{differing:#?}");
    assert!(original.len() == copy.len(), "{differing:#?}");
}

/// The source and the target of a migration.
struct MigrationPair<'a> {
    old: Node,
    new: Node,
    source: SourceDatabase,
    migration: &'a dyn Migrator,
    live: &'a dyn LiveMigration,
}

impl<'a> MigrationPair<'a> {
    async fn new(fixture: &'a Fixture, old: Node) -> Self {
        MigrationPair::with_cluster(fixture, old, fixture.primary("new").await).await
    }

    async fn with_cluster(fixture: &'a Fixture, old: Node, new: Node) -> Self {
        sql(&old, "CREATE USER mover IDENTIFIED BY 'secret'; GRANT ALL ON *.* TO mover").await;
        let source = SourceDatabase {
            host: old.plan.address.to_string(),
            address: old.plan.address,
            port: old.plan.port,
            database: "app".into(),
            user: "mover".into(),
            password: Secret::new("secret"),
            tls: SourceTls::Off,
            ca: None,
            max_retained: None,
            options: Default::default(),
        };
        let migration = fixture.engine.capabilities().migration.unwrap();
        MigrationPair { old, new, source, migration, live: migration.live().unwrap() }
    }

    async fn follow(&self) -> Result<Vec<String>> {
        self.live.follow(&self.new, &self.source, NAME, None, &Progress::default()).await
    }

    async fn verify(&self) -> Result<String> {
        Ok(self.live.verify(&self.new, &self.source, NAME, &Progress::default()).await?.mark)
    }

    /// Cuts over and compares, and then lets the source accept writes again.
    async fn cut_over(&self, verified: &str) -> Result<MigratedData> {
        let started = Instant::now();
        let mark = self.live.cut_over(&self.new, &self.source, NAME, verified).await.unwrap();
        let arrived = self.migration.compare(&self.new, &self.source, &mark, true).await;
        mainstay_testkit::assert_fast("the cutover", started.elapsed(), Duration::from_secs(2));
        self.migration.allow_writes(&self.new, &self.source, None).await.unwrap();
        arrived
    }

    async fn assert_equal(&self) {
        let selection = ["--routines", "--databases", "app"];
        assert_same(&dump(&self.old, &selection).await, &dump(&self.new, &selection).await);
        assert_eq!(sql(&self.old, UNPRINTED).await, sql(&self.new, UNPRINTED).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_untidy_database_arrives_equal_and_any_changed_value_is_noticed() {
    on_newest(async |fixture| {
        if !is_mysql_family(fixture) {
            return;
        }
        let pair = MigrationPair::new(fixture, primary_with_unusual_schema(fixture, "old").await).await;
        let MigrationPair { old, new, source, migration, .. } = &pair;
        if !is_mysql(old) {
            let own = "CREATE TABLE own (u uuid, i inet6); INSERT INTO own VALUES (UUID(), '::1'); CREATE SEQUENCE s; DO NEXTVAL(s)";
            sql(old, own).await;
        }
        sql(old, "SET GLOBAL time_zone = '+02:00'; CREATE USER reader; GRANT SELECT ON app.days TO reader").await;
        let mark = migration.stop_writes(new, source).await.unwrap();
        migration.copy(new, source, &Progress::default()).await.unwrap();
        let compare = async || migration.compare(new, source, &mark, false).await;
        let arrived = compare().await.unwrap();
        assert_eq!(arrived.rows, Some(if is_mysql(old) { 12 } else { 13 }));
        assert!(matches!(&arrived.notes[..], [who, zone] if who.contains("reader@%") && zone.contains("time_zone")), "{arrived:?}");
        let changes = [
            ("kinds", "f", "f + 0.0001", "f - 0.0001"),
            ("kinds", "d", "-1.2345678901234565e-300", "-1.2345678901234567e-300"),
            ("kinds", "b", "b - 1", "b + 1"),
            ("kinds", "large", "CONCAT(large, 'a')", "LEFT(large, 1200000)"),
            ("kinds", "c", "'A'", "'a'"),
            ("kinds", "g", "POINT(2, 1.5)", "POINT(1.5, 2)"),
            ("votes", "kind", "4", "0"),
        ];
        for (table, column, other, back) in changes {
            let row = if table == "kinds" { "z = 7" } else { "id = 3" };
            let set = |value: &str| format!("SET sql_mode = 'ALLOW_INVALID_DATES'; UPDATE {table} SET {column} = {value} WHERE {row}");
            sql(new, &set(other)).await;
            let e = expect_error(compare().await, column);
            let named = format!("{table} has other values than its copy in the column {column};");
            assert!(e.kind == ErrorKind::Integrity, "{e:?}");
            assert!(e.message.contains(&named), "{e:?}");
            sql(new, &set(back)).await;
        }
        migration.allow_writes(new, source, None).await.unwrap();
        pair.assert_equal().await;
        let mark = migration.stop_writes(new, source).await.unwrap();
        sql(new, "DROP TRIGGER marked; DROP VIEW seen; ALTER TABLE days REMOVE PARTITIONING; ALTER TABLE votes ADD UNIQUE (id, word)")
            .await;
        let notes = migration.compare(new, source, &mark, false).await.unwrap().notes.join("\n");
        for lacking in
            ["trigger marked of votes was not", "view seen was not", "partition late of days was not", "of votes is only in the cluster"]
        {
            assert!(notes.contains(lacking), "{lacking}: {notes}");
        }
        sql(new, "SET sql_mode = ''; ALTER TABLE votes MODIFY tags set('😀', 'x', '🙃') DEFAULT '😀,x'").await;
        assert!(expect_error(migration.compare(new, source, &mark, false).await, "another member").message.contains("column tags of votes"));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_followed_source_arrives_equal_with_its_new_definitions_and_counters() {
    on_newest(async |fixture| {
        if !is_mysql_family(fixture) {
            return;
        }
        let pair = MigrationPair::new(fixture, primary_with_unusual_schema(fixture, "old").await).await;
        let load = Load::start(fixture, &pair.old, 2).await;
        pair.follow().await.unwrap();
        let meanwhile = "CREATE TABLE before_change AS SELECT id, why FROM votes; UPDATE before_change SET why = 'b';
            CREATE TABLE none AS SELECT d FROM days WHERE FALSE; ALTER TABLE days ADD mood enum('🙂', '🙁') DEFAULT '🙁';
            INSERT INTO days (d) VALUES (3); RENAME TABLE none TO nothing; TRUNCATE nothing; UPDATE kinds SET n = 1;
            BEGIN; INSERT INTO votes () VALUES (); SAVEPOINT s; DELETE FROM days; ROLLBACK TO s; COMMIT";
        sql(&pair.old, meanwhile).await;
        pair.verify().await.unwrap();
        load.wait_for_writes(20).await;
        let verified = pair.verify().await.unwrap();
        load.wait_for_writes(20).await;
        load.finish().await;
        sql(&pair.old, "BEGIN; INSERT INTO votes () VALUES (), (); ROLLBACK").await;
        assert_eq!(pair.cut_over(&verified).await.unwrap().notes, Vec::<String>::new());
        pair.assert_equal().await;
        sql(&pair.old, "CREATE VIEW later AS SELECT 1").await;
        let e = expect_error(pair.live.lag(&pair.new, &pair.source, NAME).await, "a new view");
        assert!(e.code == "statement_missed", "{e:?}");
        assert!(e.message.contains("later"), "{e:?}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_the_log_lacks_ends_in_no_success() {
    on_newest(async |fixture| {
        if !is_mysql_family(fixture) {
            return;
        }
        let pair = MigrationPair::new(fixture, fixture.primary("old").await).await;
        let tables = "CREATE TABLE small (n int); INSERT INTO small VALUES (100); CREATE TABLE large (n int, b longblob);
            INSERT INTO large VALUES (100, REPEAT('a', 6000000)), (1, REPEAT('b', 6000000)), (2, REPEAT('c', 6000000)); ANALYZE TABLE large";
        sql(&pair.old, tables).await;
        pair.follow().await.unwrap();
        let unlogged = async |table: &str, from: u8, to: u8| {
            sql(&pair.old, &format!("SET sql_log_bin = 0; UPDATE {table} SET n = {to} WHERE n = {from}")).await
        };
        unlogged("small", 100, 5).await;
        let e = expect_error(pair.verify().await, "before the comparison");
        assert!(e.kind == ErrorKind::Integrity, "{e:?}");
        assert!(e.message.contains("small"), "{e:?}");
        unlogged("small", 5, 100).await;
        let is_quiet = "SELECT UNIX_TIMESTAMP() - UNIX_TIMESTAMP(UPDATE_TIME) > 2 FROM information_schema.TABLES WHERE TABLE_NAME = 'large'";
        eventually("the copy is some seconds old", async || sql(&pair.new, is_quiet).await == "1").await;
        let verified = pair.verify().await.unwrap();
        unlogged("large", 100, 5).await;
        let e = expect_error(pair.cut_over(&verified).await, "to a large table after the comparison");
        assert!(e.code == "source_unlogged", "{e:?}");
        assert!(e.message.contains("large"), "{e:?}");
        sql(&pair.old, "INSERT INTO small VALUES (1)").await;
        unlogged("small", 100, 5).await;
        assert_eq!(expect_error(pair.cut_over(&verified).await, "to a small table after the comparison").kind, ErrorKind::Integrity);
        assert_partial_log_is_refused(fixture, &pair).await;
    })
    .await;
}

async fn assert_partial_log_is_refused(fixture: &Fixture, pair: &MigrationPair<'_>) {
    let MigrationPair { old, new, source, migration, .. } = pair;
    fixture.stop(old).await;
    let mut service = fixture.engine.service_for(old).await.unwrap();
    service
        .spec
        .args
        .extend(["--binlog-ignore-db=app", "--log-slave-updates=OFF"].map(String::from));
    fixture.runtime.put_files(old.installed.user.as_deref(), service.files).await.unwrap();
    fixture.runtime.ensure_running(&served_instance(old), &service.spec).await.unwrap();
    fixture.start(old).await;
    let change = if is_mysql(old) {
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST"
    } else {
        "CHANGE MASTER TO MASTER_HOST"
    };
    sql(old, &format!("{change} = '{}'", new.plan.address)).await;
    let preflight = migration.check(new, Some(source)).await.unwrap();
    let live = preflight.checks.iter().find(|check| check.name == "live replication").unwrap();
    assert!(!preflight.supports_live, "{live:?}");
    assert!(live.detail.contains("binlog_ignore_db"), "{live:?}");
    assert!(live.detail.contains("other servers"), "{live:?}");
    assert_eq!(expect_error(pair.follow().await, "following").code, "source_unlogged");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extracted_and_exported_tables_are_equal_and_no_id_is_given_twice() {
    on_newest(async |fixture| {
        if !is_mysql_family(fixture) {
            return;
        }
        let node = primary_with_unusual_schema(fixture, "shop").await;
        let extract = fixture.engine.capabilities().extract.unwrap();
        let watched = "CREATE TABLE watched (n int); CREATE TABLE seen_by (n int);
            CREATE TRIGGER plus BEFORE INSERT ON watched FOR EACH ROW SET NEW.n = NEW.n + 1;
            CREATE TRIGGER times BEFORE INSERT ON watched FOR EACH ROW SET NEW.n = NEW.n * 10;
            CREATE TRIGGER tell AFTER INSERT ON watched FOR EACH ROW INSERT INTO app.seen_by VALUES (NEW.n);
            CREATE VIEW above AS SELECT sign FROM seen; CREATE PROCEDURE outward() DELETE FROM app.watched;
            CREATE EVENT nightly ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' COMMENT ' ENABLE ' DO DELETE FROM watched;
            /*M! CREATE SEQUENCE tickets START WITH 7 NOCACHE */; CREATE TABLE queue (n int DEFAULT /*M! NEXTVAL(tickets) */ /*!80000 8 */);
            INSERT INTO queue () VALUES ()";
        sql(&node, watched).await;
        fixture.restore_beside(&node, &fixture.backup(&node).await.snapshot, "opened").await.unwrap();
        let backup = fixture.isolated_node(&node, "opened").await;
        let instance = InstanceId(format!("{}.opened", node.plan.id));
        fixture.launch(&backup, &instance, Some(0)).await;
        fixture.wait_for(&backup, &instance, is_ready).await;
        let copy = async |part: ExtractSpec| {
            let copied = extract.copy(&backup, &node, &part, &Progress::default()).await.unwrap();
            extract.apply_action(&node, &part, ExtractAction::Publish).await.unwrap();
            extract.apply_action(&node, &part, ExtractAction::Finish).await.unwrap();
            copied.left_out
        };
        let whole = ExtractSpec { database: None, name: None, rename: Some("copied".into()), replace: false, missing_keys: false, stage: "mainstay_a".into() };
        let reaches_back = "trigger tell: it names the database app, so writes to the copy would reach that one";
        let uses_original = "procedure outward: it names the database app, so it would use that one";
        sql(&node, "CREATE DATABASE copied").await;
        extract.copy(&backup, &node, &whole, &Progress::default()).await.unwrap();
        extract.apply_action(&node, &whole, ExtractAction::Withdraw).await.unwrap();
        assert_eq!(sql_in(&node, "copied", "SHOW TABLES; SHOW EVENTS").await, "");
        assert_eq!(copy(whole.clone()).await, [uses_original, reaches_back]);
        let objects = "INSERT INTO queue () VALUES (); SELECT DISTINCT sign, sign_of(1), (SELECT MAX(n) FROM queue) FROM above";
        for database in ["copied", "app"] {
            assert_eq!(sql_in(&node, database, objects).await, "👍\t👍\t8", "{database}");
        }
        let event = "SELECT STATUS, EVENT_COMMENT FROM information_schema.EVENTS WHERE EVENT_SCHEMA = 'copied'";
        assert!(sql(&node, event).await.starts_with("DISABLED\t ENABLE"));
        let replacing =
            ExtractSpec { name: Some("watched".into()), rename: None, replace: true, stage: "mainstay_c".into(), ..whole.clone() };
        assert_eq!(copy(replacing).await, [""; 0]);
        let names = "SELECT GROUP_CONCAT(TRIGGER_NAME ORDER BY TRIGGER_NAME) FROM information_schema.TRIGGERS
            WHERE TRIGGER_SCHEMA = 'app' AND EVENT_OBJECT_TABLE = 'watched'";
        assert_eq!(sql(&node, &format!("INSERT INTO watched VALUES (1); SELECT n, ({names}) FROM seen_by")).await, "20\tplus,tell,times");
        sql(&node, "CREATE DATABASE loaded").await;
        for table in ["votes", "kinds"] {
            let path = fixture.dir.path().join("table.sql");
            extract.export(&backup, table, ExportFormat::Sql, std::fs::File::create(&path).unwrap()).await.unwrap();
            run_tool(&node, "", &["loaded"], &std::fs::read(path).unwrap()).await;
        }
        let rows = async |database: &str| dump(&node, &["--no-create-info", "--skip-triggers", database, "votes", "kinds"]).await;
        for database in ["copied", "loaded"] {
            assert_same(&rows("app").await, &rows(database).await);
            assert_eq!(sql(&node, UNPRINTED).await, sql_in(&node, database, UNPRINTED).await, "{database}");
        }
        sql(&node, "INSERT INTO votes (id) VALUES (500); CREATE INDEX by_word ON votes (word)").await;
        let replacing = ExtractSpec { name: Some("votes".into()), rename: None, replace: true, stage: "mainstay_b".into(), ..whole };
        assert_eq!(copy(replacing).await, ["the index by_word of votes: only the replaced table had it"]);
        assert_eq!(sql(&node, "INSERT INTO votes () VALUES (); SELECT MAX(id), COUNT(*) FROM votes").await, "501\t7");
    })
    .await;
}
