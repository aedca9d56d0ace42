//! Tests that deleted rows come back exactly, that no live row changes, and that a refusal adds none.

use super::{OpenedBackup, extract_spec, query};
use crate::conformance::fixture::*;
use mainstay_drivers::{
    engine::Node,
    extract::{ExtractSpec, MissingRowsSpec},
    progress::Progress,
};
use mainstay_model::{Result, backup_contents::MissingRows};

/// Statements for all engines. The customers refer to each other, and to their last orders.
const SHOP: [&str; 9] = [
    "ALTER TABLE customers ADD FOREIGN KEY (boss) REFERENCES customers (id)",
    "ALTER TABLE orders ADD CONSTRAINT whose FOREIGN KEY (customer) REFERENCES customers (id)",
    "INSERT INTO customers (mail) VALUES ('a'), ('b'), ('c')",
    "UPDATE customers SET boss = 5 - id, gone = 'x' WHERE id > 1",
    "INSERT INTO orders (customer, price, third, body)
     WITH RECURSIVE g (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM g WHERE n < 90)
     SELECT 1 + n % 3, n + 0.25, n / 3.0, CONCAT(REPEAT('ö', 30000), '\"{,}') FROM g",
    "UPDATE customers SET last_order = id - 1 WHERE id > 1",
    "ALTER TABLE customers ADD FOREIGN KEY (last_order) REFERENCES orders (id)",
    "CREATE TABLE heap (n int)",
    "CREATE TABLE log (n int)",
];

const POSTGRES: [&str; 3] = [
    "CREATE FUNCTION as_user() RETURNS boolean LANGUAGE sql
     AS $$ SELECT NOT bool_or(rolsuper AND pg_has_role(session_user, oid, 'MEMBER')) FROM pg_roles $$",
    "CREATE TABLE customers (id serial PRIMARY KEY, mail varchar(9) UNIQUE DEFERRABLE, gone text, boss int, last_order int)",
    "CREATE TABLE orders (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, customer int CHECK (as_user()), price numeric(9, 2),
                          third real, body text, twice int GENERATED ALWAYS AS (customer * 2) STORED) PARTITION BY HASH (id);
     CREATE TABLE orders_0 PARTITION OF orders FOR VALUES WITH (MODULUS 2, REMAINDER 0);
     CREATE TABLE orders_1 PARTITION OF orders FOR VALUES WITH (MODULUS 2, REMAINDER 1)",
];

const MYSQL: [&str; 2] = [
    "CREATE TABLE customers (id int AUTO_INCREMENT PRIMARY KEY, mail varchar(9) UNIQUE, gone text, boss int, last_order int)",
    "CREATE TABLE orders (id int AUTO_INCREMENT PRIMARY KEY, customer int, price numeric(9, 2), third float INVISIBLE,
                          body mediumtext CHARACTER SET latin1, twice int AS (price * 2) STORED)",
];

const CONTENT: &str = "SELECT o.id, c.mail, c.boss, c.last_order, o.price * 100 - 25 = o.id * 100, o.third, o.twice, LENGTH(o.body), RIGHT(o.body, 7)
    FROM orders o JOIN customers c ON c.id = o.customer WHERE o.id <= 90 AND c.id > 1 ORDER BY o.id";
const COUNTS: &str = "SELECT (SELECT count(*) FROM customers), (SELECT count(*) FROM orders)";
const BOTH: [&str; 2] = ["orders", "customers"];

struct Shop<'a> {
    fixture: &'a Fixture,
    node: &'a Node,
    opened: OpenedBackup<'a>,
}

fn rows_spec(tables: &[&str]) -> MissingRowsSpec {
    let tables = tables.iter().map(|table| table.to_string()).collect();
    MissingRowsSpec {
        database: None,
        tables,
        allow_changed_parents: false,
        stage: "mainstay_r".into(),
    }
}

fn missing(rows: &MissingRows) -> Vec<(u64, u64)> {
    rows.tables.iter().map(|table| (table.in_backup, table.missing)).collect()
}

async fn run(fixture: &Fixture, node: &Node, statements: &[&str]) {
    let mut client = fixture.client(node).await;
    for statement in statements {
        client.run(statement).await.unwrap_or_else(|e| panic!("{statement}: {e}"));
    }
}

impl Shop<'_> {
    async fn run(&self, statements: &[&str]) {
        run(self.fixture, self.node, statements).await;
    }

    async fn query(&self, text: &str) -> String {
        query(self.fixture, self.node, text).await
    }

    async fn add(&self, tables: &[&str], commits: bool) -> Result<MissingRows> {
        let restorer = self.opened.engine().missing_rows().unwrap();
        let spec = rows_spec(tables);
        let result = match restorer
            .insert_rows(&self.opened.source, self.node, &spec, &Progress::default())
            .await
        {
            Ok((rows, transaction)) if commits => transaction.commit().await.map(|()| rows),
            other => other.map(|(rows, _)| rows),
        };
        restorer.clean_up(self.node, &spec).await.unwrap();
        result
    }

    /// Checks that the rows are refused with these words while `change` is in force.
    async fn assert_refused(&self, change: &str, tables: &[&str], words: &str, undo: &str) {
        self.run(&[change]).await;
        let error = self.add(tables, true).await.expect_err(words);
        assert!(error.message.contains(words), "{change}: {error:?}");
        self.run(&[undo]).await;
        assert_eq!(self.query(COUNTS).await, "1\t30", "{change}");
    }

    async fn assert_refusals(&self, is_postgres: bool) {
        const NOTHING: &str = "DELETE FROM heap";
        self.assert_refused(NOTHING, &["orders"], ".customers to the tables", NOTHING).await;
        self.assert_refused(NOTHING, &["heap"], "no primary key", NOTHING).await;
        self.assert_refused(NOTHING, &["order"], "did you mean", NOTHING).await;
        let [take, free] = ["b", "new"].map(|mail| format!("UPDATE customers SET mail = '{mail}'"));
        self.assert_refused(&take, &BOTH, "1 missing row in the unique key", &free).await;
        let retype = if is_postgres { "ALTER price TYPE" } else { "MODIFY price" };
        let [narrow, wide] =
            ["9, 1", "12, 4"].map(|size| format!("ALTER TABLE orders {retype} numeric({size})"));
        self.assert_refused(&narrow, &BOTH, "column price of", &wide).await;
        if is_postgres {
            return;
        }
        const REPEATS: &str = "has a trigger that would write rows";
        self.run(&[
            "CREATE TABLE lasting (n int) ENGINE = MEMORY",
            "CREATE FUNCTION note() RETURNS int DETERMINISTIC BEGIN INSERT INTO log VALUES (1); RETURN 1; END",
        ])
        .await;
        for (trigger, words) in [
            ("BEFORE INSERT ON orders FOR EACH ROW SET NEW.price = 0", "column price of"),
            ("AFTER INSERT ON orders FOR EACH ROW UPDATE customers SET mail = id", REPEATS),
            ("AFTER INSERT ON orders FOR EACH ROW INSERT INTO lasting VALUES (1)", REPEATS),
            ("AFTER INSERT ON orders FOR EACH ROW SET @noted = note()", REPEATS),
        ] {
            let create = format!("CREATE TRIGGER meddle {trigger}");
            self.assert_refused(&create, &BOTH, words, "DROP TRIGGER meddle").await;
        }
        assert_eq!(self.query("SELECT count(*) FROM lasting").await, "0");
        let memory = "CREATE TABLE plain (n int PRIMARY KEY) ENGINE = MEMORY";
        self.assert_refused(memory, &["plain"], "without transactions", NOTHING).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_rows_come_back_and_live_rows_stay() {
    on_newest(async |fixture| {
        let is_postgres = match fixture.engine.info().name {
            "postgres" => true,
            "mariadb" | "mysql" => false,
            _ => return,
        };
        let node = fixture.primary("shop").await;
        run(fixture, &node, if is_postgres { &POSTGRES[..] } else { &MYSQL[..] }).await;
        run(fixture, &node, &SHOP).await;
        let trigger = if is_postgres {
            "CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO log VALUES (1); RETURN new; END';
             CREATE TRIGGER tell AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION tell()"
        } else {
            "CREATE TRIGGER tell AFTER INSERT ON orders FOR EACH ROW IF @mainstay_restore IS NULL THEN INSERT INTO log VALUES (1); END IF"
        };
        run(fixture, &node, &[trigger]).await;
        let content = query(fixture, &node, CONTENT).await;
        let snapshot = fixture.backup(&node).await.snapshot;
        let opened = OpenedBackup::new(fixture, &node, &snapshot, "opened").await;
        let shop = Shop { fixture, node: &node, opened };
        shop.run(&[
            "UPDATE customers SET boss = NULL, last_order = NULL",
            "DELETE FROM orders WHERE customer > 1",
            "DELETE FROM customers WHERE id > 1",
            "ALTER TABLE customers DROP COLUMN gone, ADD COLUMN fresh int NOT NULL DEFAULT 7",
        ])
        .await;
        shop.assert_refusals(is_postgres).await;

        if is_postgres {
            // The tables belong to a role that the cluster's user cannot act as, and show it no row.
            let hide = "CREATE ROLE files; ALTER TABLE orders OWNER TO files, ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
                GRANT ALL ON orders TO shop; CREATE POLICY all_rows ON orders TO shop USING (true); ALTER SEQUENCE customers_id_seq RESTART";
            fixture.profile.admin_in(&node, "shop").await.unwrap().run(hide).await.unwrap();
        }
        let restorer = shop.opened.engine().missing_rows().unwrap();
        let counted = restorer
            .count_rows(&shop.opened.source, &node, &rows_spec(&BOTH), &Progress::default())
            .await
            .unwrap();
        assert_eq!(missing(&counted), [(90, 60), (3, 2)]);
        for word in ["fresh", "gone", "numeric(12,4)", "tell", "may still refuse"] {
            let word = if is_postgres { word.into() } else { word.replace("numeric", "decimal") };
            assert!(counted.notes.iter().any(|note| note.contains(&word)), "{word}: {counted:?}");
        }
        assert_eq!(missing(&shop.add(&BOTH, false).await.unwrap()), missing(&counted));
        assert_eq!(shop.query(COUNTS).await, "1\t30", "an open transaction is rolled back");
        assert_eq!(missing(&shop.add(&BOTH, true).await.unwrap()), missing(&counted));
        assert_eq!(shop.query(CONTENT).await, content);
        assert!(shop.add(&BOTH, true).await.unwrap().is_empty());
        shop.run(&["INSERT INTO customers (mail) VALUES ('next')"]).await;
        let rest = "SELECT (SELECT mail FROM customers WHERE id = 1), min(fresh), max(id), (SELECT count(*) FROM log) FROM customers";
        assert_eq!(shop.query(rest).await, "new\t7\t4\t0");

        let beside = ExtractSpec { rename: Some("earlier".into()), ..extract_spec("orders", "mainstay_s") };
        let copied = shop.opened.extract(&beside).await;
        assert_eq!((copied.rows, &copied.left_out[..]), (90, &[] as &[String]));
        assert!(copied.notes.concat().contains("foreign key whose, trigger tell"), "{copied:?}");
        shop.run(&[
            "UPDATE customers SET last_order = NULL",
            "DELETE FROM orders WHERE customer = 1",
            "DELETE FROM customers WHERE id = 1",
        ])
        .await;
        shop.opened.close().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_that_was_created_again_loses_no_column_and_repeats_no_number() {
    on_newest(async |fixture| {
        let id = match fixture.engine.info().name {
            "postgres" => "serial",
            "mariadb" => "int DEFAULT nextval(numbers)",
            "mysql" => "int AUTO_INCREMENT",
            _ => return,
        };
        let node = fixture.primary("again").await;
        let create =
            |column: &str| format!("CREATE TABLE notes (id {id} PRIMARY KEY, {column} text)");
        let has_sequence = id.contains("numbers");
        if has_sequence {
            run(fixture, &node, &["CREATE SEQUENCE numbers"]).await;
        }
        run(fixture, &node, &[&create("body"), "INSERT INTO notes (body) VALUES ('a'), ('b')"])
            .await;
        let snapshot = fixture.backup(&node).await.snapshot;
        let opened = OpenedBackup::new(fixture, &node, &snapshot, "opened").await;
        let shop = Shop { fixture, node: &node, opened };
        shop.run(&["DROP TABLE notes", &create("content")]).await;
        if has_sequence {
            shop.run(&["ALTER SEQUENCE numbers RESTART"]).await;
        }
        let refusal = shop.add(&["notes"], true).await.unwrap_err().message;
        assert!(refusal.contains("may have been renamed to content"), "{refusal}");
        shop.run(&["ALTER TABLE notes RENAME COLUMN content TO body"]).await;
        shop.add(&["notes"], true).await.unwrap();
        shop.run(&["INSERT INTO notes (body) VALUES ('c')"]).await;
        assert_eq!(shop.query("SELECT id, body FROM notes ORDER BY id").await, "1\ta\n2\tb\n3\tc");
        shop.opened.close().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_are_converted_and_the_foreign_key_of_a_new_column_is_checked() {
    on_newest(async |fixture| {
        let changes: &[&str] = match fixture.engine.info().name {
            "postgres" => &[
                "ALTER TABLE items ALTER code TYPE text, ALTER n TYPE bigint, ALTER amount TYPE int USING amount::int,
                 ALTER doc TYPE jsonb",
                "ALTER TABLE items RENAME n TO number",
                "CREATE TRIGGER same BEFORE UPDATE ON items FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()",
                "ALTER TABLE items ENABLE ALWAYS TRIGGER same",
            ],
            "mariadb" | "mysql" => {
                &["ALTER TABLE items MODIFY code varchar(20) CHARACTER SET latin1, MODIFY n bigint, MODIFY amount int"]
            }
            _ => return,
        };
        let node = fixture.primary("converted").await;
        let tables = [
            "CREATE TABLE items (code varchar(9) PRIMARY KEY, n int, amount varchar(9), doc json)",
            "INSERT INTO items VALUES ('ä', 1, '1', '{\"a\":  1}'), ('b', 2, '2', NULL), ('c', 3, 'three', NULL)",
        ];
        run(fixture, &node, &tables).await;
        let snapshot = fixture.backup(&node).await.snapshot;
        let opened = OpenedBackup::new(fixture, &node, &snapshot, "opened").await;
        let shop = Shop { fixture, node: &node, opened };
        shop.run(&["DELETE FROM items WHERE n <> 2"]).await;
        shop.run(changes).await;
        let refusal = shop.add(&["items"], true).await.unwrap_err();
        assert!(refusal.code == "does_not_fit" && refusal.message.contains("refuses a row"), "{refusal:?}");
        shop.run(&[
            "CREATE TABLE shelves (id int PRIMARY KEY)",
            "ALTER TABLE items ADD shelf int, ADD FOREIGN KEY (shelf) REFERENCES shelves (id)",
            "INSERT INTO items (code) VALUES ('c')",
            "ALTER TABLE items ALTER shelf SET DEFAULT 7",
        ])
        .await;
        let refusal = shop.add(&["items"], true).await.unwrap_err().message;
        assert!(refusal.contains("shelves lacks the parent of 1 row"), "{refusal}");
        shop.run(&["INSERT INTO shelves VALUES (7)"]).await;
        assert_eq!(missing(&shop.add(&["items"], true).await.unwrap()), [(3, 1)]);
        let restored = shop.query("SELECT * FROM items WHERE amount = 1").await;
        assert_eq!(restored.replace(' ', ""), "ä\t1\t1\t{\"a\":1}\t7");
        shop.opened.close().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_get_no_parent_that_has_only_taken_the_key() {
    on_newest(async |fixture| {
        if !["postgres", "mariadb", "mysql"].contains(&fixture.engine.info().name) {
            return;
        }
        let node = fixture.primary("parents").await;
        let tables = [
            "CREATE TABLE people (id int PRIMARY KEY, name text, mail varchar(9) UNIQUE, created_at timestamp NULL)",
            "CREATE TABLE bills (id int PRIMARY KEY, person int, FOREIGN KEY (person) REFERENCES people (id))",
            "INSERT INTO people VALUES (1, 'ann', NULL, NULL), (2, 'bob', 'b', NULL), (3, 'cy', NULL, '2020-01-01 10:00:00'), (4, 'di', NULL, NULL)",
            "INSERT INTO bills VALUES (1, 1), (2, 1), (3, 2), (4, 3), (5, 4)",
        ];
        run(fixture, &node, &tables).await;
        let snapshot = fixture.backup(&node).await.snapshot;
        let opened = OpenedBackup::new(fixture, &node, &snapshot, "opened").await;
        let shop = Shop { fixture, node: &node, opened };
        shop.run(&[
            "DELETE FROM bills",
            "DELETE FROM people WHERE id = 1",
            "INSERT INTO people (id, name) VALUES (1, 'eve')",
            "UPDATE people SET name = 'updated' WHERE id IN (2, 3)",
        ])
        .await;
        // Only the first parent is in doubt, whether its table is named or not.
        for tables in [&["bills"][..], &["bills", "people"][..]] {
            let refusal = shop.add(tables, true).await.unwrap_err().message;
            assert!(refusal.contains("of 2 missing rows"), "{refusal}");
            assert!(refusal.contains("differ from the backup in name,"), "{refusal}");
        }
        assert_eq!(shop.query("SELECT count(*) FROM bills").await, "0");

        let restorer = shop.opened.engine().missing_rows().unwrap();
        let allowed = MissingRowsSpec { allow_changed_parents: true, ..rows_spec(&["bills"]) };
        let progress = Progress::default();
        let counted = restorer.count_rows(&shop.opened.source, &node, &allowed, &progress).await;
        assert_eq!(missing(&counted.unwrap()), [(5, 5)]);

        shop.run(&["UPDATE people SET id = 9 WHERE id = 1"]).await;
        shop.add(&["bills", "people"], true).await.unwrap();
        let owners = "SELECT p.name FROM bills b JOIN people p ON p.id = b.person ORDER BY b.id";
        assert_eq!(shop.query(owners).await, "ann\nann\nupdated\nupdated\ndi");
        shop.opened.close().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn few_rows_of_a_large_table_come_back() {
    on_newest(async |fixture| {
        if !["postgres", "mariadb", "mysql"].contains(&fixture.engine.info().name) {
            return;
        }
        let node = fixture.primary("large").await;
        let fill = "
            INSERT INTO big WITH RECURSIVE d (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM d WHERE n < 320)
            SELECT a.n * 1000 + b.n, CONCAT('row ', b.n) FROM d a, d b";
        run(fixture, &node, &["CREATE TABLE big (id int PRIMARY KEY, name text)", fill]).await;
        let snapshot = fixture.backup(&node).await.snapshot;
        let opened = OpenedBackup::new(fixture, &node, &snapshot, "opened").await;
        let shop = Shop { fixture, node: &node, opened };
        shop.run(&["DELETE FROM big WHERE name = 'row 320'"]).await;
        let started = std::time::Instant::now();
        assert_eq!(missing(&shop.add(&["big"], true).await.unwrap()), [(102_400, 320)]);
        eprintln!("restored in {:?}", started.elapsed());
        assert_eq!(shop.query("SELECT count(*) FROM big WHERE name = 'row 320'").await, "320");
        let saved_rows = shop.opened.source.paths.run.join("mainstay_r_rows");
        assert!(!saved_rows.exists());
        shop.opened.close().await;
    })
    .await;
}
