//! Tests that one table, or some keys, are restored from a backup into the running cluster, and
//! that nothing else changes.

mod missing_rows;

use crate::conformance::fixture::*;
use mainstay_drivers::{
    engine::{Exposure, Node},
    extract::{CopiedItem, ExtractAction, ExtractSpec, Extractor},
    progress::Progress,
    runtime::{InstanceId, StopMode},
};
use mainstay_model::{Result, backup::BackupMetadata, backup_contents::ExportFormat};
use std::time::Duration;

/// The statements of the table case in one SQL dialect. Each dialect creates the rows of
/// `customers` (2), `Odd.Orders` (100) and `days` (20).
struct Dialect {
    engines: &'static [&'static str],
    setup: &'static [&'static str],
    admin_setup: &'static [&'static str],
    /// The default schema, and the character that quotes unusual names.
    schema: &'static str,
    quote: char,
    /// A query for the rows, a sum and the indexes of `Odd.Orders`, with its result.
    orders: (&'static str, &'static str),
    /// A query for values of `Odd.Orders` that must be restored unchanged.
    values: &'static str,
    /// A query for owners and grants after all copies, with its result.
    owned: (&'static str, &'static str),
    /// A query that counts the staging objects that finished copies have left.
    stages: &'static str,
}

static DIALECTS: [Dialect; 2] = [
    Dialect {
        engines: &["postgres"],
        setup: &[
            "CREATE TABLE customers (id int PRIMARY KEY)",
            "INSERT INTO customers VALUES (1), (2)",
            // Whatever a user's function does, it must never do it as the administrator.
            "CREATE FUNCTION as_user(n int) RETURNS boolean LANGUAGE sql AS $$ SELECT current_setting('is_superuser') = 'off' $$",
            "CREATE TABLE \"Odd.Orders\" (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, customer int REFERENCES customers,
                                        n int CHECK (as_user(n)), twice int GENERATED ALWAYS AS (n * 2) STORED)",
            "INSERT INTO \"Odd.Orders\" (customer, n) SELECT 1 + n % 2, n FROM generate_series(1, 100) n",
            "CREATE INDEX odd_n ON \"Odd.Orders\" (n)",
            "CREATE TABLE days (d int, what text) PARTITION BY RANGE (d)",
            "CREATE TABLE days_1 PARTITION OF days FOR VALUES FROM (0) TO (10)",
            "CREATE TABLE days_2 PARTITION OF days FOR VALUES FROM (10) TO (20)",
            "INSERT INTO days SELECT n, 'x' FROM generate_series(0, 19) n",
            "CREATE ROLE reader",
            "GRANT SELECT ON days TO reader",
        ],
        admin_setup: &[],
        schema: "public",
        quote: '"',
        orders: (
            "SELECT count(*), sum(twice), (SELECT count(*) FROM pg_indexes WHERE tablename = 'Odd.Orders') FROM \"Odd.Orders\"",
            "100\t10100\t2",
        ),
        values: "SELECT md5(string_agg(o::text, ',' ORDER BY id)) FROM \"Odd.Orders\" o",
        owned: ("SELECT has_table_privilege('reader', 'days', 'SELECT')", "true"),
        stages: "SELECT count(*) FROM pg_namespace WHERE nspname LIKE 'mainstay%'",
    },
    Dialect {
        engines: &["mariadb", "mysql"],
        setup: &[
            "CREATE TABLE customers (id int PRIMARY KEY)",
            "INSERT INTO customers VALUES (1), (2)",
            "CREATE TABLE `Odd.Orders` (id int AUTO_INCREMENT PRIMARY KEY, customer int, n int, twice int AS (n * 2) STORED,
                                        third float, word varchar(9) CHARACTER SET latin1, raw varbinary(9), mask bit(3),
                                        boss int, never date, sign varchar(9) CHARACTER SET cp932,
                                        CONSTRAINT placed CHECK (n > 0), CONSTRAINT whose FOREIGN KEY (customer)
                                        REFERENCES customers (id), FOREIGN KEY (boss) REFERENCES `Odd.Orders` (id))",
            "SET SESSION sql_mode = 'ALLOW_INVALID_DATES'",
            // This character set has the sign twice.
            "INSERT INTO `Odd.Orders` (customer, n, third, word, raw, mask, boss, never, sign)
             WITH RECURSIVE g (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM g WHERE n < 100)
             SELECT 1 + n % 2, n, n / 3, 'it''s ö', x'00ff27', b'101', IF(n > 1, 1, NULL), '2026-02-31', _cp932 x'8790' FROM g",
            "CREATE INDEX odd_n ON `Odd.Orders` (n)",
            "CREATE TABLE days (d int, what text) PARTITION BY RANGE (d)
             (PARTITION days_1 VALUES LESS THAN (10), PARTITION days_2 VALUES LESS THAN (20))",
            "INSERT INTO days WITH RECURSIVE g (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM g WHERE n < 19) SELECT n, 'x' FROM g",
            "CREATE TABLE gifts (customer int, FOREIGN KEY (customer) REFERENCES customers (id))",
            "CREATE VIEW seen AS SELECT * FROM customers",
        ],
        // Whatever a user's trigger does, it must never do it as the administrator, and its definer
        // may be gone.
        admin_setup: &[
            "CREATE DEFINER = 'gone user'@'%' TRIGGER app.asked BEFORE INSERT ON app.`Odd.Orders` FOR EACH ROW SET NEW.word = 'new'",
            "CREATE DEFINER = mainstay@localhost TRIGGER app.told BEFORE DELETE ON app.days FOR EACH ROW SET @told = CURRENT_USER()",
        ],
        schema: "app",
        quote: '`',
        // The primary key, one for each foreign key, and its own.
        orders: (
            "SELECT count(*), sum(twice), (SELECT count(*) FROM information_schema.STATISTICS
                                            WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = 'Odd.Orders') FROM `Odd.Orders`",
            "100\t10100\t4",
        ),
        values: "SELECT MAX(CAST(third AS DOUBLE)), MIN(word), MAX(word), HEX(MAX(raw)), MAX(mask + 0), SUM(boss), MAX(id),
                        MAX(CONCAT(never)), MAX(HEX(sign)) FROM `Odd.Orders`",
        owned: ("SELECT DISTINCT DEFINER FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = DATABASE()", "app@%"),
        stages: "SELECT count(*) FROM information_schema.TABLES WHERE TABLE_NAME LIKE 'mainstay%'",
    },
];

/// A backup that runs as an isolated instance beside the node that it was taken of.
pub struct OpenedBackup<'a> {
    fixture: &'a Fixture,
    target: &'a Node,
    pub source: Node,
    instance: InstanceId,
}

impl<'a> OpenedBackup<'a> {
    pub async fn new(fixture: &'a Fixture, target: &'a Node, snapshot: &str, label: &str) -> Self {
        fixture.restore_beside(target, snapshot, label).await.unwrap();
        let source = fixture.isolated_node(target, label).await;
        assert_eq!(source.exposure, Exposure::Isolated);
        let instance = InstanceId(format!("{}.{label}", target.plan.id));
        fixture.launch(&source, &instance, Some(0)).await;
        fixture.wait_for(&source, &instance, is_ready).await;
        OpenedBackup { fixture, target, source, instance }
    }

    pub fn engine(&self) -> &dyn Extractor {
        self.fixture.engine.capabilities().extract.unwrap()
    }

    pub async fn copy(&self, spec: &ExtractSpec) -> Result<CopiedItem> {
        self.engine().copy(&self.source, self.target, spec, &Progress::default()).await
    }

    pub async fn apply(&self, spec: &ExtractSpec, action: ExtractAction) -> Result<()> {
        self.engine().apply_action(self.target, spec, action).await?;
        // A repeated call must succeed too.
        self.engine().apply_action(self.target, spec, action).await
    }

    /// Copies, publishes and finishes.
    pub async fn extract(&self, spec: &ExtractSpec) -> CopiedItem {
        let copied = self.copy(spec).await.unwrap();
        self.apply(spec, ExtractAction::Publish).await.unwrap();
        self.apply(spec, ExtractAction::Finish).await.unwrap();
        copied
    }

    /// Checks that the backup's tables are listed, that their first rows can be queried, and that
    /// they can be exported.
    async fn assert_browsable(&self, odd: &str, sql: &Dialect) {
        let items = self.engine().list_contents(&self.source).await.unwrap().items;
        let item = items
            .iter()
            .find(|item| item.name.ends_with("days"))
            .unwrap_or_else(|| panic!("{items:?}"));
        assert!(query(self.fixture, &self.source, &item.query).await.starts_with("0\tx\n"));
        assert!(
            items.iter().any(|item| item.name.ends_with(odd) || item.name.ends_with("Odd.Orders")),
            "{items:?}"
        );
        let path = self.fixture.dir.path().join("file");
        let typed = format!("{}.{odd}", sql.schema);
        for (name, format, expected) in [
            ("customers", ExportFormat::Csv, "id\n1\n2\n"),
            (typed.as_str(), ExportFormat::Csv, "id,customer,n,twice"),
            (typed.as_str(), ExportFormat::Sql, "CREATE TABLE"),
        ] {
            let output = std::fs::File::create(&path).unwrap();
            self.engine().export(&self.source, name, format, output).await.unwrap();
            let text = String::from_utf8_lossy(&std::fs::read(&path).unwrap()).into_owned();
            assert!(text.contains(expected), "{name}: {text}");
        }
    }

    pub async fn close(self) {
        self.fixture.runtime.stop(&self.instance, StopMode::Kill).await.unwrap();
        self.fixture.runtime.remove(&self.instance).await.unwrap();
    }
}

pub fn extract_spec(name: &str, stage: &str) -> ExtractSpec {
    ExtractSpec {
        database: None,
        name: Some(name.into()),
        rename: None,
        replace: false,
        missing_keys: false,
        stage: stage.into(),
    }
}

/// Runs an assertion query, and returns its result.
pub async fn query(fixture: &Fixture, node: &Node, query_text: &str) -> String {
    let result = fixture
        .engine
        .capabilities()
        .assertion_queries
        .unwrap()
        .run_query(node, query_text, Duration::from_secs(20))
        .await;
    result.unwrap_or_else(|e| panic!("{query_text}: {e:?}"))
}

async fn assert_query(fixture: &Fixture, node: &Node, query_text: &str, expected: &str) {
    assert_eq!(query(fixture, node, query_text).await, expected, "{query_text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_comes_back_and_everything_else_stays() {
    on_newest(async |fixture| {
        let Some(sql) =
            DIALECTS.iter().find(|row| row.engines.contains(&fixture.engine.info().name))
        else {
            return;
        };
        let odd = format!("{0}Odd.Orders{0}", sql.quote);
        let node = fixture.primary("shop").await;
        let mut client = fixture.client(&node).await;
        for statement in sql.setup {
            client.run(statement).await.unwrap_or_else(|e| panic!("{statement}: {e}"));
        }
        for statement in sql.admin_setup {
            fixture
                .admin(&node)
                .await
                .run(statement)
                .await
                .unwrap_or_else(|e| panic!("{statement}: {e}"));
        }
        let snapshot = fixture.backup(&node).await.snapshot;
        let values = query(fixture, &node, sql.values).await;
        client.run(&format!("DROP TABLE {odd}")).await.unwrap();
        client.run("INSERT INTO customers VALUES (3)").await.unwrap();
        let opened = OpenedBackup::new(fixture, &node, &snapshot, "opened").await;
        opened.assert_browsable(&odd, sql).await;

        let missing = opened.copy(&extract_spec("day", "mainstay_a")).await.unwrap_err();
        assert!(
            missing.message.contains(&format!("did you mean {}.days?", sql.schema)),
            "{missing:?}"
        );
        let copied = opened.extract(&extract_spec("Odd.Orders", "mainstay_b")).await;
        assert_eq!((copied.rows, copied.left_out), (100, vec![]));
        assert_query(fixture, &node, sql.orders.0, sql.orders.1).await;
        assert_query(fixture, &node, sql.values, &values).await;
        assert_query(fixture, &node, "SELECT count(*) FROM customers", "3").await;
        client
            .run(&format!("INSERT INTO {odd} (customer, n) VALUES (3, 1)"))
            .await
            .expect("it goes on with its sequence, owner and references");
        client
            .run(&format!("INSERT INTO {odd} (customer, n) VALUES (9, 1)"))
            .await
            .expect_err("the reference holds");
        client.run("DELETE FROM days WHERE d > 0").await.unwrap();
        assert_eq!(
            opened
                .engine()
                .check(&node, &BackupMetadata::default(), &extract_spec("days", "mainstay_c"))
                .await
                .unwrap_err()
                .code,
            "table_exists"
        );
        opened.close().await;
        assert_replaced_only_on_request(fixture, &node, &snapshot).await;
        if fixture.engine.info().name != "postgres" {
            assert_applied_after_failover(fixture, &node, &snapshot).await;
            assert_foreign_key_waits(fixture, &node, &snapshot).await;
        }
        assert_query(fixture, &node, sql.owned.0, sql.owned.1).await;

        let opened = OpenedBackup::new(fixture, &node, &snapshot, "whole").await;
        let whole = ExtractSpec {
            name: None,
            rename: Some("shop_before".into()),
            ..extract_spec("", "mainstay_f")
        };
        let copied = opened.extract(&whole).await;
        assert_eq!(copied.rows, 122);
        let mut before = node.clone();
        before.plan.accounts.user.database = Some("shop_before".into());
        assert_query(fixture, &before, sql.orders.0, sql.orders.1).await;
        assert_query(fixture, &before, sql.values, &values).await;
        assert_eq!(
            opened
                .engine()
                .check(&node, &BackupMetadata::default(), &whole)
                .await
                .unwrap_err()
                .code,
            "database_exists"
        );
        assert_query(fixture, &node, sql.stages, "0").await;
        opened.close().await;
    })
    .await;
}

/// Checks that an existing table is replaced only on request, and returns if the extract is undone.
/// One of the 20 days is left at the start.
async fn assert_replaced_only_on_request(fixture: &Fixture, node: &Node, snapshot: &str) {
    let replacing = ExtractSpec { replace: true, ..extract_spec("days", "mainstay_d") };
    for (label, end, left) in
        [("undone", ExtractAction::Withdraw, "1"), ("done", ExtractAction::Finish, "20")]
    {
        let opened = OpenedBackup::new(fixture, node, snapshot, label).await;
        assert_eq!(opened.copy(&replacing).await.unwrap().rows, 20);
        assert_query(fixture, node, "SELECT count(*) FROM days", "1").await;
        opened.apply(&replacing, ExtractAction::Publish).await.unwrap();
        assert_query(fixture, node, "SELECT count(*) FROM days", "20").await;
        opened.apply(&replacing, end).await.unwrap();
        assert_query(fixture, node, "SELECT count(*) FROM days", left).await;
        opened.close().await;
    }
    let opened = OpenedBackup::new(fixture, node, snapshot, "beside").await;
    let needed = ExtractSpec { replace: true, ..extract_spec("customers", "mainstay_g") };
    assert_eq!(
        fixture
            .engine
            .capabilities()
            .extract
            .unwrap()
            .check(node, &Default::default(), &needed)
            .await
            .unwrap_err()
            .code,
        "table_needed"
    );
    opened.copy(&needed).await.unwrap();
    assert_eq!(
        opened.apply(&needed, ExtractAction::Publish).await.unwrap_err().code,
        "table_needed"
    );
    opened.apply(&needed, ExtractAction::Withdraw).await.unwrap();
    opened
        .extract(&ExtractSpec {
            rename: Some("days_before".into()),
            ..extract_spec("days", "mainstay_e")
        })
        .await;
    assert_query(fixture, node, "SELECT count(*) FROM days_before", "20").await;
    opened.close().await;
}

/// Checks the states after a failover, where the new primary may lack the last writes of the old
/// one. An incomplete copy replaces nothing, and one that has lost its final name gets it again.
async fn assert_applied_after_failover(fixture: &Fixture, node: &Node, snapshot: &str) {
    let opened = OpenedBackup::new(fixture, node, snapshot, "failover").await;
    let progress = Progress::default();
    let cut = ExtractSpec { replace: true, ..extract_spec("days", "mainstay_h") };
    progress.cancel();
    opened.engine().copy(&opened.source, node, &cut, &progress).await.unwrap_err();
    for action in [ExtractAction::Publish, ExtractAction::Finish] {
        assert_eq!(opened.apply(&cut, action).await.unwrap_err().code, "copy_incomplete");
    }
    opened.apply(&cut, ExtractAction::Withdraw).await.unwrap();
    assert_query(fixture, node, "SELECT count(*) FROM days", "20").await;
    let unnamed =
        ExtractSpec { rename: Some("days_again".into()), ..extract_spec("days", "mainstay_i") };
    opened.copy(&unnamed).await.unwrap();
    opened.apply(&unnamed, ExtractAction::Finish).await.unwrap();
    assert_query(fixture, node, "SELECT count(*) FROM days_again", "20").await;
    opened.close().await;
}

/// Checks that adding a foreign key waits for transactions that use the other table, even beyond
/// one lock timeout.
async fn assert_foreign_key_waits(fixture: &Fixture, node: &Node, snapshot: &str) {
    let opened = OpenedBackup::new(fixture, node, snapshot, "busy").await;
    let mut reader = fixture.client(node).await;
    reader.run("DROP TABLE gifts").await.unwrap();
    reader.run("START TRANSACTION").await.unwrap();
    reader.run("SELECT * FROM customers").await.unwrap();
    let isolated = extract_spec("gifts", "mainstay_j");
    let end = async {
        tokio::time::sleep(Duration::from_secs(9)).await;
        reader.run("COMMIT").await.unwrap();
    };
    let (copied, ()) = tokio::join!(opened.copy(&isolated), end);
    assert_eq!(copied.unwrap().left_out, Vec::<String>::new());
    opened.apply(&isolated, ExtractAction::Withdraw).await.unwrap();
    opened.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hypertable_comes_as_a_file_with_all_its_rows() {
    const SETUP: &str = "CREATE TABLE readings (at timestamptz NOT NULL, n int, twice int GENERATED ALWAYS AS (n * 2) STORED);
        SELECT create_hypertable('readings', 'at');
        INSERT INTO readings SELECT '2026-01-01 UTC'::timestamptz + n * interval '1 hour', n FROM generate_series(1, 500) n";
    const CONTENT_QUERY: &str =
        "SELECT count(*), md5(string_agg(r::text, ',' ORDER BY at)) FROM readings r";
    on_every_edition(async |fixture| {
        if fixture.engine.info().name != "timescaledb" {
            return;
        }
        let node = fixture.primary("metrics").await;
        fixture.client(&node).await.run(SETUP).await.unwrap();
        let held = query(fixture, &node, CONTENT_QUERY).await;
        let snapshot = fixture.backup(&node).await.snapshot;
        let opened = OpenedBackup::new(fixture, &node, &snapshot, "opened").await;
        let file = fixture.dir.path().join("file");
        opened.engine().export(&opened.source, "readings", ExportFormat::Sql, std::fs::File::create(&file).unwrap()).await.unwrap();
        assert!(opened.copy(&extract_spec("readings", "mainstay_a")).await.unwrap_err().message.contains("--file"));
        opened.close().await;
        let other = fixture.primary("other").await;
        fixture.engine.capabilities().migration.unwrap().load_dump(&other, &file, &Progress::default()).await.unwrap();
        assert_query(fixture, &other, CONTENT_QUERY, &held).await;
        let converted = "SELECT create_hypertable('readings', 'at', migrate_data => true); INSERT INTO readings VALUES (now(), 1)";
        fixture.client(&other).await.run(converted).await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_come_back_by_a_pattern() {
    on_newest(async |fixture| {
        if fixture.engine.info().url_scheme != "redis"
            || fixture.engine.capabilities().extract.is_none()
        {
            return;
        }
        let node = fixture.primary("cache").await;
        let mut client = fixture.client(&node).await;
        for command in ["SET a:1 old", "SET a:2 old", "SET b:1 old", "EXPIRE a:2 1000"] {
            client.run(command).await.unwrap();
        }
        let stored = fixture.backup(&node).await;
        for command in ["DEL a:1 a:2", "SET b:1 new"] {
            client.run(command).await.unwrap();
        }
        let opened = OpenedBackup::new(fixture, &node, &stored.snapshot, "opened").await;
        assert_eq!(
            opened.copy(&extract_spec("c:*", "mainstay_a")).await.unwrap_err().code,
            "not_found"
        );
        assert_eq!(opened.extract(&extract_spec("a:*", "mainstay_b")).await.rows, 2);
        for (question, answer) in [("GET a:1", "old"), ("GET b:1", "new"), ("DBSIZE", "3")] {
            assert_query(fixture, &node, question, answer).await;
        }
        let replacing = ExtractSpec { replace: true, ..extract_spec("b:1", "mainstay_c") };
        opened.copy(&extract_spec("b:1", "mainstay_d")).await.unwrap();
        assert_eq!(
            opened
                .apply(&extract_spec("b:1", "mainstay_d"), ExtractAction::Publish)
                .await
                .unwrap_err()
                .code,
            "key_exists"
        );
        opened.apply(&extract_spec("b:1", "mainstay_d"), ExtractAction::Withdraw).await.unwrap();
        opened.copy(&replacing).await.unwrap();
        opened.apply(&replacing, ExtractAction::Publish).await.unwrap();
        assert_query(fixture, &node, "GET b:1", "old").await;
        opened.apply(&replacing, ExtractAction::Withdraw).await.unwrap();
        assert_query(fixture, &node, "GET b:1", "new").await;
        assert_query(fixture, &node, "DBSIZE", "3").await;

        // The application writes one key before the copy, and one during it.
        for command in ["DEL a:1 a:2 b:1", "RPUSH b:1 job"] {
            client.run(command).await.unwrap();
        }
        let missing = ExtractSpec { missing_keys: true, ..extract_spec("*", "mainstay_e") };
        assert_eq!(
            opened.copy(&missing).await.unwrap().notes,
            [format!("kept the current value of 1 key: {}", mainstay_model::Sensitive("b:1"))]
        );
        client.run("SET a:2 new").await.unwrap();
        for action in [ExtractAction::Publish, ExtractAction::Withdraw] {
            opened.apply(&missing, action).await.unwrap();
        }
        for (question, answer) in
            [("GET a:1", "old"), ("GET a:2", "new"), ("LINDEX b:1 0", "job"), ("DBSIZE", "3")]
        {
            assert_query(fixture, &node, question, answer).await;
        }
        assert_eq!(opened.extract(&missing).await.rows, 0);
        assert_query(fixture, &node, "DBSIZE", "3").await;
        opened.close().await;
    })
    .await;
}
