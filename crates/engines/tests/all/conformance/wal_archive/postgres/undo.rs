//! Tests replays that stop at one of PostgreSQL's changes, and undoing it.

use super::{super::copy_segments, Cluster, admin, on_postgres, run};
use crate::conformance::fixture::is_ready;
use mainstay_drivers::{
    Result,
    changes::{KEPT_FILE, ReplayStop, UndoSpec},
    engine::Node,
    progress::Progress,
    runtime::{InstanceId, StopMode},
    wal_archive::ReplayTarget,
};
use mainstay_model::{
    ErrorCode,
    backup::BackupMetadata,
    change::{Change, ChangedRow, UndoCounts},
};
use std::{path::PathBuf, time::Instant};
use tokio_postgres::Client;

fn instance(node: &Node) -> InstanceId {
    InstanceId(format!("{}.restored", node.plan.id))
}

/// The saved rows of a change.
struct Saved {
    spec: UndoSpec,
    dir: PathBuf,
}

impl Saved {
    fn kept(&self) -> Vec<String> {
        let lines = std::fs::read_to_string(self.dir.join(KEPT_FILE)).unwrap();
        let rows = lines.lines().map(|line| serde_json::from_str::<ChangedRow>(line).unwrap());
        let describe =
            |row: ChangedRow| format!("{} {}: {}", row.table, row.key, row.reason.unwrap());
        let mut kept = Vec::from_iter(rows.map(describe));
        kept.sort();
        kept
    }
}

impl Cluster<'_> {
    /// Connects with the rights of the cluster's user.
    async fn user(&self) -> Client {
        let client = admin(&self.node, "shop").await;
        run(&client, "SET ROLE shop").await;
        client
    }

    async fn last_change(&mut self) -> Change {
        self.read().await.pop().unwrap()
    }

    /// Starts an isolated instance just before or after the change.
    async fn replay(&self, snapshot: &str, change: &Change, is_inclusive: bool) -> Result<Node> {
        let fixture = self.fixture;
        let node = fixture.sibling(&self.node, 9);
        fixture.create_dirs(&node).await;
        let node = fixture.isolated_node(&node, "restored").await;
        let metadata = fixture.fetch(&node, snapshot).await?;
        fixture.backups().prepare_restore(&node, &metadata).await?;
        let fetched = node.paths.data.join("fetched");
        copy_segments(fixture, self.archiver, &self.spool, &self.spool_end().await, &fetched);
        let transaction = change.transaction.clone();
        let stop = ReplayStop { position: change.position, transaction, is_inclusive };
        let target =
            ReplayTarget { until: change.moment_before(), is_end: false, stop: Some(stop) };
        self.archiver.prepare_replay(&node, &fetched, &target).await?;
        fixture.launch(&node, &instance(&node), Some(0)).await;
        fixture.try_wait_for(&node, &instance(&node), is_ready).await.unwrap();
        let check = self.archiver.finish_replay(&node, &target).await?;
        assert!(check.ok, "{check:?}");
        let uncounted =
            BackupMetadata { exact: Default::default(), estimates: Default::default(), ..metadata };
        let checks = fixture.backups().check_restore(&node, &uncounted).await?;
        assert!(checks.iter().all(|check| check.ok), "{checks:?}");
        Ok(node)
    }

    async fn save(&self, snapshot: &str, change: Change) -> Saved {
        let replay = |is_inclusive| self.replay(snapshot, &change, is_inclusive);
        let (before, after) = tokio::try_join!(replay(false), replay(true)).unwrap();
        let dir = self.fixture.dir.path().join(format!("rows-{}", change.position));
        std::fs::create_dir(&dir).unwrap();
        let started = Instant::now();
        self.log.save_rows(&before, &after, &change, &dir, &Progress::default()).await.unwrap();
        eprintln!("saved in {:?}", started.elapsed());
        for node in [before, after] {
            self.fixture.runtime.stop(&instance(&node), StopMode::Kill).await.unwrap();
        }
        Saved { spec: UndoSpec { change, stage: "mainstay_undo".into(), old_prefix: None }, dir }
    }

    async fn undo(&self, saved: &Saved) -> Result<UndoCounts> {
        let undone = async {
            self.log.check_undo(&self.node, &saved.spec).await?;
            let progress = Progress::default();
            let (counts, transaction) =
                self.log.undo(&self.node, &saved.spec, &saved.dir, &progress).await?;
            transaction.commit().await.map(|()| counts)
        };
        let result = undone.await;
        self.log.clean_up(&self.node, &saved.spec).await.unwrap();
        result
    }
}

async fn value(client: &Client, query: &str) -> String {
    let query = format!("SELECT coalesce(({query})::text, '')");
    client.query_one(&query, &[]).await.unwrap_or_else(|e| panic!("{query}: {e:?}")).get(0)
}

async fn dump(client: &Client, tables: &[&str]) -> Vec<String> {
    let mut dumps = vec![];
    for table in tables {
        let query = format!("SELECT string_agg(t::text, ' ' ORDER BY t::text) FROM {table} t");
        dumps.push(value(client, &query).await);
    }
    dumps
}

const SHOP: &str = r#"
CREATE TYPE mood AS ENUM ('ok', 'sad');
CREATE TABLE customers (
    id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, mail varchar(20) UNIQUE, mood mood, tags text[],
    doc json, score float8, raw bytea, seen timestamptz, code char(4), size int GENERATED ALWAYS AS (length(mail)) STORED
);
INSERT INTO customers (mail, mood, tags, doc, score, raw, seen, code)
SELECT 'm' || g, 'ok', ARRAY['a"b', NULL, 'ä\'], '{"a":  1}', g / 7.0, decode(repeat(md5(g::text), 999), 'hex'), now(), 'x'
FROM generate_series(1, 9) g;
CREATE TABLE orders (
    region text, id bigint, customer bigint REFERENCES customers ON DELETE CASCADE, status text, PRIMARY KEY (region, id)
) PARTITION BY LIST (region);
CREATE TABLE orders_eu PARTITION OF orders FOR VALUES IN ('eu');
CREATE TABLE orders_us PARTITION OF orders FOR VALUES IN ('us');
INSERT INTO orders SELECT (ARRAY['eu', 'us'])[g % 2 + 1], g, g % 9 + 1, 'paid' FROM generate_series(1, 36) g;
CREATE TABLE "Line items" ("a b" text, n bigint, FOREIGN KEY ("a b", n) REFERENCES orders MATCH FULL);
CREATE TABLE seats (id serial PRIMARY KEY, seat int UNIQUE DEFERRABLE);
INSERT INTO seats (seat) SELECT generate_series(1, 5);
CREATE TABLE ranks (id int PRIMARY KEY, rank int UNIQUE DEFERRABLE);
INSERT INTO ranks VALUES (1, 1), (2, 2);
CREATE FUNCTION spoil() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN NEW.mood = 'sad'; RETURN NEW; END$$;
CREATE TRIGGER spoil BEFORE INSERT OR UPDATE ON customers FOR EACH ROW EXECUTE FUNCTION spoil();
ALTER TABLE customers ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY every ON customers USING (current_user = 'shop')"#;

const TABLES: [&str; 4] = ["customers", "orders", "seats", "ranks"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prepared_mistake_in_several_tables_is_undone_exactly() {
    on_postgres(async |mut cluster| {
        let user = cluster.user().await;
        run(&user, SHOP).await;
        cluster.read().await;
        let snapshot = cluster.fixture.backup(&cluster.node).await.snapshot;
        run(&user, "UPDATE orders SET status = 'sent' WHERE id = 9").await;
        let original = dump(&user, &TABLES).await;
        let mistake = "
            BEGIN;
            DELETE FROM customers WHERE id < 3;
            UPDATE customers SET mail = NULL, raw = '', doc = NULL WHERE id = 3;
            INSERT INTO customers (mail) VALUES ('m1');
            UPDATE orders SET region = 'us', status = 'void' WHERE id BETWEEN 4 AND 7;
            TRUNCATE seats RESTART IDENTITY;
            UPDATE ranks SET rank = 3 - rank;
            PREPARE TRANSACTION 'mistake'";
        run(&user, mistake).await;
        run(&user, "COMMIT PREPARED 'mistake'").await;
        let change = cluster.last_change().await;
        let saved = cluster.save(&snapshot, change).await;
        let mistaken = dump(&user, &TABLES).await;
        let progress = Progress::default();
        let counted =
            cluster.log.count_undo(&cluster.node, &saved.spec, &saved.dir, &progress).await;
        assert_eq!(dump(&user, &TABLES).await, mistaken);
        let counts = cluster.undo(&saved).await.unwrap();
        assert_eq!(counts.tables, counted.unwrap().tables);
        assert_eq!(dump(&user, &TABLES).await, original);
        assert_eq!(value(&user, "SELECT nextval('seats_id_seq')").await, "6");
        assert_eq!(counts.notes.len(), 2, "{counts:?}");
        assert_eq!(cluster.undo(&saved).await.unwrap().written(), 0);
        let delegates = "SELECT count(*) FROM pg_roles WHERE rolname ~ '^mainstay_undo'";
        assert_eq!(value(&user, delegates).await, "0");

        let undo = cluster.last_change().await;
        cluster.undo(&cluster.save(&snapshot, undo).await).await.unwrap();
        assert_eq!(dump(&user, &TABLES).await, mistaken);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_writes_are_kept_and_what_is_not_exact_is_refused() {
    on_postgres(async |mut cluster| {
        let user = cluster.user().await;
        run(&user, SHOP).await;
        cluster.read().await;
        let snapshot = cluster.fixture.backup(&cluster.node).await.snapshot;
        let mistake = "
            DELETE FROM customers WHERE id = 1;
            DELETE FROM orders WHERE id = 1;
            UPDATE orders SET status = 'void' WHERE id IN (2, 3);
            INSERT INTO orders VALUES ('eu', 100), ('eu', 101);
            UPDATE ranks SET rank = 7 WHERE id = 1";
        run(&user, mistake).await;
        let change = cluster.last_change().await;
        let saved = cluster.save(&snapshot, change).await;
        for (later, reason, repair) in [
            ("ALTER TABLE ranks ALTER rank TYPE bigint", "type bigint", "ALTER TABLE ranks ALTER rank TYPE int"),
            ("ALTER TABLE ranks RENAME rank TO r", "no column rank", "ALTER TABLE ranks RENAME r TO rank"),
            ("ALTER TABLE ranks RENAME TO r", "no table public.ranks", "ALTER TABLE r RENAME TO ranks"),
            ("ALTER TABLE ranks DROP CONSTRAINT ranks_pkey", "no primary key", "ALTER TABLE ranks ADD PRIMARY KEY (id)"),
            ("INSERT INTO ranks VALUES (3, 1)", "ranks_rank_key", "DELETE FROM ranks WHERE id = 3"),
            (
                "CREATE TRIGGER t AFTER DELETE ON orders_eu EXECUTE FUNCTION spoil();
                 ALTER TABLE orders_eu ENABLE ALWAYS TRIGGER t",
                "ALWAYS",
                "DROP TRIGGER t ON orders_eu",
            ),
            (
                "ALTER TABLE orders ADD note text DEFAULT 'none'; UPDATE orders SET note = 'x' WHERE id = 101",
                "new column note",
                "UPDATE orders SET note = 'none'",
            ),
        ] {
            run(&user, later).await;
            let rows = dump(&user, &["customers", "orders"]).await;
            let error = cluster.undo(&saved).await.unwrap_err();
            assert!(error.code == ErrorCode::CannotUndo && error.message.contains(reason), "{error:?}");
            assert_eq!(dump(&user, &["customers", "orders"]).await, rows);
            run(&user, repair).await;
        }
        let later = "
            DELETE FROM customers WHERE id = 2;
            INSERT INTO customers (mail) VALUES ('m1');
            UPDATE orders SET status = 'sent' WHERE id = 2;
            UPDATE orders SET customer = 9 WHERE id = 3;
            INSERT INTO \"Line items\" VALUES ('eu', 100)";
        run(&user, later).await;
        cluster.undo(&saved).await.unwrap();
        let gone = "the row that it referred to is gone (foreign key orders_customer_fkey)";
        let expected = [
            "public.customers id 1: the unique key customers_mail_key refuses its earlier values".into(),
            "public.orders region 'eu', id 100: other rows refer to it (foreign key Line items_a b_n_fkey)".into(),
            format!("public.orders region 'eu', id 18: {gone}"),
            "public.orders region 'eu', id 2: it was changed again".into(),
            format!("public.orders region 'eu', id 36: {gone}"),
            format!("public.orders region 'us', id 1: {gone}"),
            format!("public.orders region 'us', id 27: {gone}"),
            format!("public.orders region 'us', id 9: {gone}"),
        ];
        assert_eq!(saved.kept(), expected);
        let rows = dump(&user, &["(SELECT * FROM orders WHERE id IN (1, 2, 3, 100, 101))"]).await;
        assert_eq!(rows, ["(eu,100,,,none) (eu,2,3,sent,none) (us,3,9,paid,none)"]);
    })
    .await;
}

/// Each owner's check fails if it runs with the other's rights, or meets what the other's has left.
const OWNERS: &str = "
CREATE EXTENSION citext;
CREATE ROLE ann; CREATE ROLE bob;
CREATE FUNCTION is_apart(own name, other name) RETURNS bool LANGUAGE plpgsql AS $$BEGIN
    IF session_user = 'mainstay' THEN RETURN true; END IF;
    IF pg_has_role(session_user, other, 'MEMBER') OR to_regclass('pg_temp.' || other) IS NOT NULL
        OR current_setting('trace.owner', true) = other THEN RETURN false; END IF;
    EXECUTE format('CREATE TEMP TABLE IF NOT EXISTS %I ()', own);
    RETURN set_config('trace.owner', own, false) = own;
END$$;
CREATE TABLE parent (k citext PRIMARY KEY, v int CHECK (is_apart('ann', 'bob')));
CREATE TABLE child (id int PRIMARY KEY CHECK (is_apart('bob', 'ann')), k citext REFERENCES parent ON DELETE CASCADE);
ALTER TABLE parent OWNER TO ann; ALTER TABLE child OWNER TO bob;
INSERT INTO parent VALUES ('a', 1), ('b', 2), ('c', 3);
INSERT INTO child VALUES (1, 'A'), (3, 'C');
CREATE TABLE moved (id int PRIMARY KEY, v int); INSERT INTO moved VALUES (1, 1), (2, 2);
CREATE TABLE cased (k citext PRIMARY KEY); INSERT INTO cased VALUES ('x');
ALTER TABLE moved OWNER TO shop; ALTER TABLE cased OWNER TO shop;
CREATE UNLOGGED TABLE carts (n int)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn owners_are_kept_apart_and_changed_keys_lose_no_row() {
    on_postgres(async |mut cluster| {
        let shop = admin(&cluster.node, "shop").await;
        run(&shop, OWNERS).await;
        cluster.read().await;
        let snapshot = cluster.fixture.backup(&cluster.node).await.snapshot;
        let mistake = "
            DELETE FROM parent WHERE k <> 'b'; UPDATE cased SET k = 'X';
            UPDATE moved SET id = id + 10, v = 0; INSERT INTO carts VALUES (1)";
        run(&shop, mistake).await;
        let change = cluster.last_change().await;
        let saved = cluster.save(&snapshot, change).await;
        run(&shop, "INSERT INTO parent VALUES ('a', 9)").await;
        for (later, reason, repair) in [
            ("INSERT INTO moved VALUES (1, 5)", "could be lost", "DELETE FROM moved WHERE id = 1"),
            (
                "ALTER TABLE parent ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
                 ALTER TABLE child ENABLE ROW LEVEL SECURITY; GRANT SELECT ON child TO ann",
                "bypass the policies of public.child",
                "REVOKE SELECT ON child FROM ann",
            ),
        ] {
            run(&shop, later).await;
            let error = cluster.undo(&saved).await.unwrap_err();
            assert!(error.code == ErrorCode::CannotUndo && error.message.contains(reason), "{error:?}");
            run(&shop, repair).await;
        }
        let progress = Progress::default();
        cluster.log.count_undo(&cluster.node, &saved.spec, &saved.dir, &progress).await.unwrap();
        let successor = "public.parent k 'a': a new row has its key";
        assert_eq!(saved.kept(), [successor]);
        let notes = cluster.undo(&saved).await.unwrap().notes;
        assert!(notes[0].contains("not covered") && notes[0].ends_with("public.carts"), "{notes:?}");
        let orphan = "public.child id 1: a new row has the key that it referred to (foreign key child_k_fkey)";
        assert_eq!(saved.kept(), [orphan, successor]);
        let rows = dump(&shop, &["parent", "child", "moved", "cased"]).await;
        assert_eq!(rows, ["(a,9) (b,2) (c,3)", "(3,C)", "(1,1) (2,2)", "(x)"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_stops_before_a_dropped_database_or_fails() {
    on_postgres(async |mut cluster| {
        let shop = admin(&cluster.node, "shop").await;
        cluster.read().await;
        run(&shop, "CREATE DATABASE blog CONNECTION LIMIT 7").await;
        let too_early = cluster.last_change().await;
        let snapshot = cluster.fixture.backup(&cluster.node).await.snapshot;
        run(&admin(&cluster.node, "blog").await, "CREATE TABLE posts AS SELECT 1").await;
        run(&shop, "DROP DATABASE blog WITH (FORCE)").await;
        let change = cluster.last_change().await;
        let before = cluster.replay(&snapshot, &change, false).await.unwrap();
        let blog = admin(&before, "blog").await;
        assert_eq!(dump(&blog, &["posts"]).await, ["(1)"]);
        let limit = "SELECT datconnlimit FROM pg_database WHERE datname = 'blog'";
        assert_eq!(value(&blog, limit).await, "7");

        let other = Change { transaction: format!("1{}", change.transaction), ..change.clone() };
        let beyond = Change { position: change.position + (1 << 30), ..change };
        for (change, reason) in [(too_early, "already"), (other, "lacks"), (beyond, "lacks")] {
            let error = cluster.replay(&snapshot, &change, true).await.err().unwrap();
            assert!(error.message.contains(reason), "{error:?}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_rows_of_a_large_table_are_undone() {
    on_postgres(async |mut cluster| {
        let user = cluster.user().await;
        let rows = if mainstay_testkit::soaks() { 2_000_000 } else { 240_000 };
        let fill = format!("
            CREATE TABLE big AS SELECT g AS id, 'paid' AS status, md5(g::text) FROM generate_series(1, {rows}) g;
            ALTER TABLE big ADD PRIMARY KEY (id)");
        run(&user, &fill).await;
        cluster.read().await;
        let snapshot = cluster.fixture.backup(&cluster.node).await.snapshot;
        run(&user, "UPDATE big SET status = 'void' WHERE id % 20 = 0").await;
        let change = cluster.last_change().await;
        let saved = cluster.save(&snapshot, change).await;
        let started = Instant::now();
        assert_eq!(cluster.undo(&saved).await.unwrap().written(), rows / 20);
        eprintln!("undone in {:?}", started.elapsed());
        assert_eq!(value(&user, "SELECT count(*) FROM big WHERE status <> 'paid'").await, "0");
    })
    .await;
}
