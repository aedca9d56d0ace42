//! Tests live migration: the source keeps accepting all writes, and changes that replication does
//! not carry are copied or detected.

use super::*;

/// Each table has `id` and `v`.
const TABLES: &str = r#"
CREATE TABLE plain (id int PRIMARY KEY, v int, "json" int);
CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE, v int);
CREATE TABLE deferred_json (id int PRIMARY KEY DEFERRABLE, v int, j json DEFAULT '1');
CREATE TABLE nothing (id int PRIMARY KEY, v int); ALTER TABLE nothing REPLICA IDENTITY NOTHING;
CREATE TABLE indexed (id int NOT NULL, v int); CREATE UNIQUE INDEX "by id" ON indexed (id); ALTER TABLE indexed REPLICA IDENTITY USING INDEX "by id";
CREATE TABLE unindexed (id int NOT NULL, v int); CREATE UNIQUE INDEX gone ON unindexed (id);
ALTER TABLE unindexed REPLICA IDENTITY USING INDEX gone; DROP INDEX gone;
CREATE TABLE computed (id int, v int, g int GENERATED ALWAYS AS (id + 1) STORED);
CREATE TABLE computed_key (id int, v int, g int GENERATED ALWAYS AS (id + 1) STORED PRIMARY KEY);
CREATE TABLE loses_key (id int PRIMARY KEY, v int);
CREATE TABLE parts (id int, v int) PARTITION BY LIST (id);
CREATE TABLE parts_1 PARTITION OF parts FOR VALUES IN (1); CREATE TABLE parts_2 PARTITION OF parts FOR VALUES IN (2);
CREATE TYPE mood AS ENUM ('glad');
DO $$ DECLARE t regclass; BEGIN FOR t IN SELECT oid FROM pg_class WHERE relnamespace = 2200 AND relkind IN ('r', 'p') AND NOT relispartition
LOOP EXECUTE format('INSERT INTO %s (id, v) VALUES (1, 0), (2, 0)', t); END LOOP; END $$"#;

const UPDATE_ALL: &str = "DO $$ DECLARE t regclass; BEGIN FOR t IN SELECT oid FROM pg_class WHERE relnamespace = 2200 AND relkind = 'r'
    LOOP EXECUTE format('UPDATE %s SET v = v + 1', t); END LOOP; END $$";

/// Runs `schema` at the source, makes its user a superuser, starts the live migration, and returns
/// the source's state from the preflight.
async fn follow(fixture: &Fixture, old: &Node, new: &Node, schema: &str) -> Option<String> {
    let migration = fixture.engine.capabilities().migration.unwrap();
    run(old, schema).await;
    allow_logical_replication(fixture, old).await;
    admin(old).await.batch_execute("ALTER ROLE old SUPERUSER").await.unwrap();
    let preflight = migration.check(new, Some(&source(old))).await.unwrap();
    assert!(preflight.supports_live, "{preflight:?}");
    migration
        .live()
        .unwrap()
        .follow(new, &source(old), NAME, preflight.source_state.as_deref(), &Progress::default())
        .await
        .unwrap();
    preflight.source_state
}

/// Writes to two tables in the opposite order of their creation, until it is stopped. Returns the
/// longest wait.
async fn transfer(node: Node, stop: Arc<AtomicBool>) -> Duration {
    let writer = client(&node).await;
    let mut longest = Duration::ZERO;
    while !stop.load(Ordering::Relaxed) {
        let started = Instant::now();
        writer
            .batch_execute(
                "UPDATE indexed SET v = v - 1; SELECT pg_sleep(0.005); UPDATE plain SET v = v + 1",
            )
            .await
            .unwrap();
        longest = longest.max(started.elapsed());
    }
    longest
}

#[tokio::test(flavor = "multi_thread")]
async fn the_source_takes_every_write_and_all_of_them_arrive() {
    let fixture = postgres_fixture().await;
    let old = newest_primary(&fixture, "postgres", "old").await.unwrap();
    let new = newest_primary(&fixture, "postgres", "new").await.unwrap();
    let before = follow(&fixture, &old, &new, TABLES).await;
    let from = source(&old);
    let migration = fixture.engine.capabilities().migration.unwrap();
    let live = migration.live().unwrap();
    run(&old, UPDATE_ALL).await;
    let meanwhile = "ALTER TABLE loses_key DROP CONSTRAINT loses_key_pkey; INSERT INTO loses_key VALUES (1, 1);
        CREATE TABLE parts_3 PARTITION OF parts FOR VALUES IN (3); INSERT INTO parts VALUES (3, 0); TRUNCATE parts_2;
        DROP TABLE parts_1; CREATE TABLE parts_1 AS SELECT 1 AS id, 77 AS v; ALTER TABLE parts ATTACH PARTITION parts_1 FOR VALUES IN (1);
        ALTER TYPE mood ADD VALUE 'sad' BEFORE 'glad'; CREATE SEQUENCE numbers; SELECT nextval('numbers');
        ALTER TABLE indexed ALTER v SET NOT NULL, ENABLE ROW LEVEL SECURITY;
        CREATE VIEW later AS SELECT 1 AS n; ALTER TABLE plain ALTER v SET DEFAULT 5; ALTER DATABASE old SET timezone = 'Asia/Tokyo'";
    eventually("it caught up", async || query_value(&new, "SELECT sum(v) FROM parts").await == "2")
        .await;
    run(&old, meanwhile).await;
    // From version 18 on such a column is virtual unless it is said to be stored.
    let stored = if query_value(&old, "current_setting('server_version_num')::int < 180000").await
        == "true"
    {
        "STORED"
    } else {
        ""
    };
    run(&old, &format!("ALTER TABLE indexed ADD twice int GENERATED ALWAYS AS (2 * v) {stored}"))
        .await;
    run(&old, UPDATE_ALL).await;
    let blocked = live.verify(&new, &from, NAME, &Progress::default()).await.unwrap_err();
    run(&new, blocked.message.split_once("they are: ").unwrap_or_else(|| panic!("{blocked:?}")).1)
        .await;
    let blocked = live.verify(&new, &from, NAME, &Progress::default()).await.unwrap_err();
    assert!(
        blocked.message.ends_with(": columns of table public.plain, view public.later"),
        "{blocked:?}"
    );
    run(&new, "CREATE VIEW later AS SELECT 1 AS n; ALTER TABLE plain ALTER v SET DEFAULT 5").await;

    let stop = Arc::new(AtomicBool::new(false));
    let writers = [(); 3].map(|()| tokio::spawn(transfer(old.clone(), stop.clone())));
    let verified = live.verify(&new, &from, NAME, &Progress::default()).await.unwrap();
    migration.allow_writes(&new, &from, before.as_deref()).await.unwrap();
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        mainstay_testkit::assert_fast(
            "a write during the comparison",
            writer.await.unwrap(),
            Duration::from_secs(1),
        );
    }
    run(&old, UPDATE_ALL).await;
    let started = Instant::now();
    let mark = live.cut_over(&new, &from, NAME, &verified.mark).await.unwrap();
    let notes = migration.compare(&new, &from, &mark, true).await.unwrap().notes;
    live.detach(&new, NAME).await.unwrap();
    mainstay_testkit::assert_fast(
        "the pause of a cutover",
        started.elapsed(),
        Duration::from_secs(2),
    );
    live.clean_up_source(&new, &from, NAME, before.as_deref()).await.unwrap();
    let listed = ["the cluster's user new, which is no superuser, takes the place of: old"];
    assert_eq!((verified.arrived.notes, notes), (listed.map(String::from).into(), vec![]));
    assert_eq!((verified.arrived.tables, verified.arrived.rows), (12, Some(21)));
    assert_eq!(dump_rows(&new, &new).await, dump_rows(&old, &new).await);
    const GENERATED: &str = "SELECT attgenerated FROM pg_attribute WHERE attname = 'twice'";
    assert_eq!(query_value(&new, GENERATED).await, query_value(&old, GENERATED).await);
    assert_eq!(query_value(&new, "current_setting('timezone')").await, "Asia/Tokyo");
    assert_eq!(
        query_value(&old, "SELECT relreplident FROM pg_class WHERE relname = 'nothing'").await,
        "n"
    );
    assert_nothing_left(&old, &new).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_the_log_does_not_carry_is_found() {
    let fixture = postgres_fixture().await;
    let old = fixture.primary("old").await;
    let new = newest_primary(&fixture, "postgres", "new").await.unwrap();
    let schema = r#"CREATE TABLE small (id int PRIMARY KEY, "json" int); INSERT INTO small VALUES (1, 1); CREATE UNLOGGED TABLE scratch (t text);
        CREATE TABLE large (id int PRIMARY KEY, t text) WITH (fillfactor = 10);
        INSERT INTO large SELECT n, repeat('x', 500) FROM generate_series(1, 2500) n"#;
    let before = follow(&fixture, &old, &new, schema).await;
    let from = source(&old);
    let migration = fixture.engine.capabilities().migration.unwrap();
    let live = migration.live().unwrap();
    let verify = async || live.verify(&new, &from, NAME, &Progress::default()).await;
    run(&new, "UPDATE large SET t = 'y' WHERE id = 2000").await;
    let differs = verify().await.unwrap_err();
    assert!(differs.kind == ErrorKind::Integrity, "{differs:?}");
    assert!(differs.message.contains("public.large has other values"), "{differs:?}");
    run(&new, "UPDATE large SET t = repeat('x', 500) WHERE id = 2000").await;

    // Too large to be compared again in a pause, and out of the publication for a moment.
    let verified = verify().await.unwrap().mark;
    run(
        &old,
        &format!(
            "ALTER PUBLICATION {NAME} DROP TABLE large; UPDATE large SET t = t WHERE id = 1; ALTER PUBLICATION {NAME} ADD TABLE large"
        ),
    )
    .await;
    let refused = live.cut_over(&new, &from, NAME, &verified).await.unwrap_err();
    assert!(refused.code == "pause_too_long", "{refused:?}");
    assert!(refused.message.contains("public.large"), "{refused:?}");

    let verified = verify().await.unwrap().mark;
    let late = "CREATE FUNCTION late() RETURNS int LANGUAGE sql AS 'SELECT 1'";
    run(&old, late).await;
    let blocked = live.cut_over(&new, &from, NAME, &verified).await.unwrap_err();
    assert!(blocked.message.ends_with(": function public.late()"), "{blocked:?}");
    run(&new, late).await;
    let mark = live.cut_over(&new, &from, NAME, &verified).await.unwrap();
    assert_eq!(migration.compare(&new, &from, &mark, true).await.unwrap().notes, [""; 0]);
    migration.allow_writes(&new, &from, before.as_deref()).await.unwrap();

    let verified = verify().await.unwrap().mark;
    run(&old, r#"ALTER TABLE small ALTER "json" TYPE int USING "json" + 1; INSERT INTO scratch VALUES ('new')"#).await;
    let mark = live.cut_over(&new, &from, NAME, &verified).await.unwrap();
    let differs = migration.compare(&new, &from, &mark, true).await.unwrap_err();
    assert!(differs.kind == ErrorKind::Integrity, "{differs:?}");
    assert!(
        differs.message.ends_with(": public.small has other values than at the source"),
        "{differs:?}"
    );

    migration.allow_writes(&new, &from, before.as_deref()).await.unwrap();
    run(&old, &format!("ALTER PUBLICATION {NAME} SET (publish = 'insert')")).await;
    assert_eq!(live.lag(&new, &from, NAME).await.unwrap_err().code, "publication_changed");
    live.detach(&new, NAME).await.unwrap();
    migration.clear_target(&new).await.unwrap();
    live.clean_up_source(&new, &from, NAME, before.as_deref()).await.unwrap();
    assert_nothing_left(&old, &new).await;
    run(&old, "INSERT INTO scratch SELECT repeat('x', 1000) FROM generate_series(1, 20000)").await;
    let preflight = migration.check(&new, Some(&from)).await.unwrap();
    assert!(!preflight.supports_live, "{preflight:?}");
    assert!(format!("{preflight:?}").contains("more than 16 MB: public.scratch"), "{preflight:?}");
}

/// From version 16 on, a view is printed without the names of its only table.
#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_waits_for_a_changed_view_and_refreshes_materialized_ones() {
    let fixture = postgres_fixture().await;
    let Some(old) = primary_of_version(&fixture, "postgres", "15", "old").await else {
        return mainstay_testkit::missing("PostgreSQL 15");
    };
    let new = newest_primary(&fixture, "postgres", "new").await.unwrap();
    let schema = "CREATE TABLE t (id int PRIMARY KEY); CREATE VIEW seen AS SELECT id FROM t;
        CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n FROM t; CREATE MATERIALIZED VIEW again AS TABLE total";
    follow(&fixture, &old, &new, schema).await;
    let from = source(&old);
    let live = fixture.engine.capabilities().migration.unwrap().live().unwrap();
    let change = "CREATE OR REPLACE VIEW seen AS SELECT id FROM t WHERE id > 1";
    run(&old, &format!("INSERT INTO t VALUES (1), (2); {change}")).await;
    let blocked = live.verify(&new, &from, NAME, &Progress::default()).await.unwrap_err();
    assert!(blocked.message.ends_with(": query of view public.seen"), "{blocked:?}");
    run(&new, change).await;
    live.verify(&new, &from, NAME, &Progress::default()).await.unwrap();
    assert_eq!(query_value(&new, "SELECT n FROM again").await, "2");
}
