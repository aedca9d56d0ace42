//! One table, or some keys, come back from a backup into the running cluster, and nothing else
//! changes.

use crate::fixture::*;
use mainstay_drivers::{
    engine::{Exposure, Node},
    extract::{CopiedItem, ExtractAction, ExtractSpec, Extractor},
    progress::Progress,
    runtime::{InstanceId, StopMode},
};
use mainstay_model::{Result, backup::BackupMetadata, backup_contents::ExportFormat};
use std::time::Duration;

/// What the case about tables has in each dialect. All have the rows of `customers` (2),
/// `Odd.Orders` (100) and `days` (20).
struct Dialect {
    engines: &'static [&'static str],
    made: &'static [&'static str],
    made_by_admin: &'static [&'static str],
    /// Where tables are, if nothing else is said, and how odd names are written.
    schema: &'static str,
    quote: char,
    /// Rows, a sum and indexes of `Odd.Orders`.
    orders: (&'static str, &'static str),
    /// Values of `Odd.Orders`, which come back as they were.
    values: &'static str,
    /// Owners and grants, once all is copied.
    owned: (&'static str, &'static str),
    /// How much is left of copies that are done.
    stages: &'static str,
    /// What a copy of the whole database says that it lacks.
    left_out: &'static [&'static str],
}

static DIALECTS: [Dialect; 2] = [
    Dialect {
        engines: &["postgres"],
        made: &[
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
        made_by_admin: &[],
        schema: "public",
        quote: '"',
        orders: (
            "SELECT count(*), sum(twice), (SELECT count(*) FROM pg_indexes WHERE tablename = 'Odd.Orders') FROM \"Odd.Orders\"",
            "100\t10100\t2",
        ),
        values: "SELECT md5(string_agg(o::text, ',' ORDER BY id)) FROM \"Odd.Orders\" o",
        owned: ("SELECT has_table_privilege('reader', 'days', 'SELECT')", "true"),
        stages: "SELECT count(*) FROM pg_namespace WHERE nspname LIKE 'mainstay%'",
        left_out: &[],
    },
    Dialect {
        engines: &["mariadb", "mysql"],
        made: &[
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
        made_by_admin: &[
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
        left_out: &["views: seen"],
    },
];

/// A backup that runs beside the node it was made of.
pub struct Opened<'a> {
    bed: &'a Bed,
    target: &'a Node,
    pub source: Node,
    instance: InstanceId,
}

impl<'a> Opened<'a> {
    pub async fn new(bed: &'a Bed, target: &'a Node, snapshot: &str, label: &str) -> Self {
        bed.restore_beside(target, snapshot, label).await.unwrap();
        let source = bed.beside(target, label).await;
        assert_eq!(source.exposure, Exposure::Isolated);
        let instance = InstanceId(format!("{}.{label}", target.plan.id));
        bed.launch(&source, &instance, Some(0)).await;
        bed.wait(&source, &instance, is_ready).await;
        Opened { bed, target, source, instance }
    }

    pub fn engine(&self) -> &dyn Extractor {
        self.bed.engine.capabilities().extract.unwrap()
    }

    pub async fn copy(&self, part: &ExtractSpec) -> Result<CopiedItem> {
        self.engine().copy(&self.source, self.target, part, &Progress::default()).await
    }

    pub async fn place(&self, part: &ExtractSpec, placing: ExtractAction) -> Result<()> {
        self.engine().apply_action(self.target, part, placing).await?;
        // A repeated call finds its work done.
        self.engine().apply_action(self.target, part, placing).await
    }

    pub async fn all(&self, part: &ExtractSpec) -> CopiedItem {
        let copied = self.copy(part).await.unwrap();
        self.place(part, ExtractAction::Publish).await.unwrap();
        self.place(part, ExtractAction::Finish).await.unwrap();
        copied
    }

    /// Its tables are listed, their first rows can be asked for, and a table comes as a file.
    async fn is_browsed(&self, odd: &str, sql: &Dialect) {
        let items = self.engine().list_contents(&self.source).await.unwrap().items;
        let item = items
            .iter()
            .find(|item| item.name.ends_with("days"))
            .unwrap_or_else(|| panic!("{items:?}"));
        assert!(said(self.bed, &self.source, &item.query).await.starts_with("0\tx\n"));
        assert!(
            items.iter().any(|item| item.name.ends_with(odd) || item.name.ends_with("Odd.Orders")),
            "{items:?}"
        );
        let path = self.bed.dir.path().join("file");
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
        self.bed.runtime.stop(&self.instance, StopMode::Kill).await.unwrap();
        self.bed.runtime.remove(&self.instance).await.unwrap();
    }
}

pub fn part(name: &str, stage: &str) -> ExtractSpec {
    ExtractSpec {
        database: None,
        name: Some(name.into()),
        rename: None,
        replace: false,
        stage: stage.into(),
    }
}

pub async fn said(bed: &Bed, node: &Node, question: &str) -> String {
    let asked = bed
        .engine
        .capabilities()
        .assertion_queries
        .unwrap()
        .run_query(node, question, Duration::from_secs(20))
        .await;
    asked.unwrap_or_else(|e| panic!("{question}: {e:?}"))
}

async fn is(bed: &Bed, node: &Node, question: &str, answer: &str) {
    assert_eq!(said(bed, node, question).await, answer, "{question}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_comes_back_and_everything_else_stays() {
    on_newest(async |bed| {
        let Some(sql) = DIALECTS.iter().find(|row| row.engines.contains(&bed.engine.info().name))
        else {
            return;
        };
        let odd = format!("{0}Odd.Orders{0}", sql.quote);
        let node = bed.primary("shop").await;
        let mut client = bed.client(&node).await;
        for statement in sql.made {
            client.run(statement).await.unwrap_or_else(|e| panic!("{statement}: {e}"));
        }
        for statement in sql.made_by_admin {
            bed.admin(&node)
                .await
                .run(statement)
                .await
                .unwrap_or_else(|e| panic!("{statement}: {e}"));
        }
        let snapshot = bed.backup(&node).await.snapshot;
        let values = said(bed, &node, sql.values).await;
        client.run(&format!("DROP TABLE {odd}")).await.unwrap();
        client.run("INSERT INTO customers VALUES (3)").await.unwrap();
        let opened = Opened::new(bed, &node, &snapshot, "opened").await;
        opened.is_browsed(&odd, sql).await;

        let missing = opened.copy(&part("day", "mainstay_a")).await.unwrap_err();
        assert!(
            missing.message.contains(&format!("did you mean {}.days?", sql.schema)),
            "{missing:?}"
        );
        let copied = opened.all(&part("Odd.Orders", "mainstay_b")).await;
        assert_eq!((copied.rows, copied.left_out), (100, vec![]));
        is(bed, &node, sql.orders.0, sql.orders.1).await;
        is(bed, &node, sql.values, &values).await;
        is(bed, &node, "SELECT count(*) FROM customers", "3").await;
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
                .check(&node, &BackupMetadata::default(), &part("days", "mainstay_c"))
                .await
                .unwrap_err()
                .code,
            "table_exists"
        );
        opened.close().await;
        replaced_if_said(bed, &node, &snapshot).await;
        if bed.engine.info().name != "postgres" {
            placed_after_a_failover(bed, &node, &snapshot).await;
            connected_once_others_are_done(bed, &node, &snapshot).await;
        }
        is(bed, &node, sql.owned.0, sql.owned.1).await;

        let opened = Opened::new(bed, &node, &snapshot, "whole").await;
        let whole = ExtractSpec {
            name: None,
            rename: Some("shop_before".into()),
            ..part("", "mainstay_f")
        };
        let copied = opened.all(&whole).await;
        assert_eq!(copied.rows, 122);
        assert!(
            sql.left_out.iter().all(|what| copied.left_out.iter().any(|said| said == what)),
            "{copied:?}"
        );
        let mut before = node.clone();
        before.plan.accounts.user.database = Some("shop_before".into());
        is(bed, &before, sql.orders.0, sql.orders.1).await;
        is(bed, &before, sql.values, &values).await;
        assert_eq!(
            opened
                .engine()
                .check(&node, &BackupMetadata::default(), &whole)
                .await
                .unwrap_err()
                .code,
            "database_exists"
        );
        is(bed, &node, sql.stages, "0").await;
        opened.close().await;
    })
    .await;
}

/// What is there is replaced only if that is said, and comes back if it is taken back. Of the 20
/// days one is left.
async fn replaced_if_said(bed: &Bed, node: &Node, snapshot: &str) {
    let replacing = ExtractSpec { replace: true, ..part("days", "mainstay_d") };
    for (label, end, left) in
        [("undone", ExtractAction::Withdraw, "1"), ("done", ExtractAction::Finish, "20")]
    {
        let opened = Opened::new(bed, node, snapshot, label).await;
        assert_eq!(opened.copy(&replacing).await.unwrap().rows, 20);
        is(bed, node, "SELECT count(*) FROM days", "1").await;
        opened.place(&replacing, ExtractAction::Publish).await.unwrap();
        is(bed, node, "SELECT count(*) FROM days", "20").await;
        opened.place(&replacing, end).await.unwrap();
        is(bed, node, "SELECT count(*) FROM days", left).await;
        opened.close().await;
    }
    let opened = Opened::new(bed, node, snapshot, "beside").await;
    let needed = ExtractSpec { replace: true, ..part("customers", "mainstay_g") };
    assert_eq!(
        bed.engine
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
        opened.place(&needed, ExtractAction::Publish).await.unwrap_err().code,
        "table_needed"
    );
    opened.place(&needed, ExtractAction::Withdraw).await.unwrap();
    opened
        .all(&ExtractSpec { rename: Some("days_before".into()), ..part("days", "mainstay_e") })
        .await;
    is(bed, node, "SELECT count(*) FROM days_before", "20").await;
    opened.close().await;
}

/// The new primary may lack the last writes of the old one. A copy without its end replaces
/// nothing, and one that has lost its final name gets it again.
async fn placed_after_a_failover(bed: &Bed, node: &Node, snapshot: &str) {
    let opened = Opened::new(bed, node, snapshot, "failover").await;
    let progress = Progress::default();
    let cut = ExtractSpec { replace: true, ..part("days", "mainstay_h") };
    progress.cancel();
    opened.engine().copy(&opened.source, node, &cut, &progress).await.unwrap_err();
    for placing in [ExtractAction::Publish, ExtractAction::Finish] {
        assert_eq!(opened.place(&cut, placing).await.unwrap_err().code, "copy_incomplete");
    }
    opened.place(&cut, ExtractAction::Withdraw).await.unwrap();
    is(bed, node, "SELECT count(*) FROM days", "20").await;
    let unnamed = ExtractSpec { rename: Some("days_again".into()), ..part("days", "mainstay_i") };
    opened.copy(&unnamed).await.unwrap();
    opened.place(&unnamed, ExtractAction::Finish).await.unwrap();
    is(bed, node, "SELECT count(*) FROM days_again", "20").await;
    opened.close().await;
}

/// A foreign key waits for transactions that use the other table, longer than for one lock.
async fn connected_once_others_are_done(bed: &Bed, node: &Node, snapshot: &str) {
    let opened = Opened::new(bed, node, snapshot, "busy").await;
    let mut reader = bed.client(node).await;
    reader.run("START TRANSACTION").await.unwrap();
    reader.run("SELECT * FROM customers").await.unwrap();
    let beside = ExtractSpec { rename: Some("gifts_again".into()), ..part("gifts", "mainstay_j") };
    let end = async {
        tokio::time::sleep(Duration::from_secs(9)).await;
        reader.run("COMMIT").await.unwrap();
    };
    let (copied, ()) = tokio::join!(opened.copy(&beside), end);
    assert_eq!(copied.unwrap().left_out, Vec::<String>::new());
    opened.place(&beside, ExtractAction::Withdraw).await.unwrap();
    opened.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hypertable_comes_as_a_file_with_all_its_rows() {
    const MADE: &str = "CREATE TABLE readings (at timestamptz NOT NULL, n int, twice int GENERATED ALWAYS AS (n * 2) STORED);
        SELECT create_hypertable('readings', 'at');
        INSERT INTO readings SELECT '2026-01-01 UTC'::timestamptz + n * interval '1 hour', n FROM generate_series(1, 500) n";
    const HELD: &str = "SELECT count(*), md5(string_agg(r::text, ',' ORDER BY at)) FROM readings r";
    everywhere(async |bed| {
        if bed.engine.info().name != "timescaledb" {
            return;
        }
        let node = bed.primary("metrics").await;
        bed.client(&node).await.run(MADE).await.unwrap();
        let held = said(bed, &node, HELD).await;
        let snapshot = bed.backup(&node).await.snapshot;
        let opened = Opened::new(bed, &node, &snapshot, "opened").await;
        let file = bed.dir.path().join("file");
        opened.engine().export(&opened.source, "readings", ExportFormat::Sql, std::fs::File::create(&file).unwrap()).await.unwrap();
        assert!(opened.copy(&part("readings", "mainstay_a")).await.unwrap_err().message.contains("--file"));
        opened.close().await;
        let other = bed.primary("other").await;
        bed.engine.capabilities().migration.unwrap().load_dump(&other, &file, &Progress::default()).await.unwrap();
        is(bed, &other, HELD, &held).await;
        let converted = "SELECT create_hypertable('readings', 'at', migrate_data => true); INSERT INTO readings VALUES (now(), 1)";
        bed.client(&other).await.run(converted).await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_come_back_by_a_pattern() {
    on_newest(async |bed| {
        if bed.engine.info().url_scheme != "redis" || bed.engine.capabilities().extract.is_none() {
            return;
        }
        let node = bed.primary("cache").await;
        let mut client = bed.client(&node).await;
        for command in ["SET a:1 old", "SET a:2 old", "SET b:1 old", "EXPIRE a:2 1000"] {
            client.run(command).await.unwrap();
        }
        let stored = bed.backup(&node).await;
        for command in ["DEL a:1 a:2", "SET b:1 new"] {
            client.run(command).await.unwrap();
        }
        let opened = Opened::new(bed, &node, &stored.snapshot, "opened").await;
        assert_eq!(opened.copy(&part("c:*", "mainstay_a")).await.unwrap_err().code, "not_found");
        assert_eq!(opened.all(&part("a:*", "mainstay_b")).await.rows, 2);
        for (question, answer) in [("GET a:1", "old"), ("GET b:1", "new"), ("DBSIZE", "3")] {
            is(bed, &node, question, answer).await;
        }
        let replacing = ExtractSpec { replace: true, ..part("b:1", "mainstay_c") };
        opened.copy(&part("b:1", "mainstay_d")).await.unwrap();
        assert_eq!(
            opened
                .place(&part("b:1", "mainstay_d"), ExtractAction::Publish)
                .await
                .unwrap_err()
                .code,
            "key_exists"
        );
        opened.place(&part("b:1", "mainstay_d"), ExtractAction::Withdraw).await.unwrap();
        opened.copy(&replacing).await.unwrap();
        opened.place(&replacing, ExtractAction::Publish).await.unwrap();
        is(bed, &node, "GET b:1", "old").await;
        opened.place(&replacing, ExtractAction::Withdraw).await.unwrap();
        is(bed, &node, "GET b:1", "new").await;
        is(bed, &node, "DBSIZE", "3").await;
        opened.close().await;
    })
    .await;
}
