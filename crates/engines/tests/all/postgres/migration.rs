//! Tests migrations from another PostgreSQL server.

mod copying;
mod following;
mod rights;
mod trial;

use super::*;
use mainstay_drivers::{
    migration::{Migrator, SourceDatabase},
    runtime::ToolCommand,
};
use mainstay_model::{
    ErrorKind,
    migration::{MigrationCheckResult, SourceTls, describe_blockers},
};
use tokio_postgres::error::SqlState;

const NAME: &str = "mainstay_op_test";

/// A schema with the objects of ordinary databases, and with texts that a parser of dumps could
/// misread.
const SHOP: &str = r#"
CREATE TYPE mood AS ENUM ('glad', 'sad');
CREATE TABLE customers (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name text NOT NULL, mood mood, shout text GENERATED ALWAYS AS (upper(name)) STORED);
CREATE TABLE "odd ""name; --" (id serial PRIMARY KEY, customer int NOT NULL REFERENCES customers, note text);
CREATE UNLOGGED TABLE carts (id int REFERENCES customers);
CREATE TABLE events (day date NOT NULL, n int) PARTITION BY RANGE (day);
CREATE TABLE events_26 PARTITION OF events FOR VALUES FROM ('2026-01-01') TO ('2027-01-01');
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
GRANT SELECT ON customers TO nobody;
/*
\! id
*/
RETURN new; END $$;
INSERT INTO customers (name, mood) SELECT 'customer ' || n, 'glad' FROM generate_series(1, 1000) n;
INSERT INTO "odd ""name; --" (customer, note) VALUES (1, E'tab\tline\nback\\slash'), (2, '\.'), (3, 'GRANT x TO y;'), (4, NULL);
INSERT INTO events SELECT '2026-12-23', n FROM generate_series(1, 10) n;
INSERT INTO carts VALUES (1);
CREATE MATERIALIZED VIEW totals AS SELECT count(*) AS n FROM customers;
CREATE MATERIALIZED VIEW all_totals AS SELECT n FROM totals;
CREATE MATERIALIZED VIEW later AS SELECT n FROM totals WITH NO DATA;
SELECT lo_from_bytea(0, 'large');
CREATE ROLE tenant;
GRANT tenant TO CURRENT_USER;
CREATE POLICY own ON events_26 TO tenant USING (n < 5);
ALTER TABLE events_26 ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
"#;

/// Creates a table access method that belongs to an extension, like Hydra's `columnar`. No new
/// cluster has it.
const OTHER_METHOD: &str = "CREATE ACCESS METHOD other TYPE TABLE HANDLER heap_tableam_handler; ALTER EXTENSION plpgsql ADD ACCESS METHOD other";

const CONTENT_QUERY: &str = r#"
SELECT concat_ws('/', (SELECT count(*) || max(shout) FROM customers), (SELECT string_agg(note, '|' ORDER BY id) FROM "odd ""name; --"),
    (SELECT sum(n) FROM events), (SELECT count(*) FROM carts), (SELECT n FROM all_totals), (SELECT count(*) FROM pg_largeobject_metadata),
    (SELECT count(*) FROM pg_constraint WHERE conrelid::regclass::text ~ 'customers|odd'), (SELECT prosrc FROM pg_proc WHERE proname = 'touch'))"#;

async fn content_summary(node: &Node) -> String {
    client(node).await.query_one(CONTENT_QUERY, &[]).await.unwrap().get(0)
}

fn source(node: &Node) -> SourceDatabase {
    let user = &node.plan.accounts.user;
    SourceDatabase {
        host: node.plan.address.to_string(),
        address: node.plan.address,
        port: node.plan.port,
        database: user.database.clone().unwrap(),
        user: user.user.clone(),
        password: user.password.clone(),
        tls: SourceTls::Off,
        ca: None,
        max_retained: None,
        options: Default::default(),
    }
}

/// Starts a primary of the newest version of the engine that is unpacked or installed.
pub async fn newest_primary(fixture: &Fixture, engine: &str, cluster: &str) -> Option<Node> {
    primary_of_version(fixture, engine, "", cluster).await
}

/// Like [`newest_primary`], among the versions that begin with `version`.
pub async fn primary_of_version(
    fixture: &Fixture,
    engine: &str,
    version: &str,
    cluster: &str,
) -> Option<Node> {
    let unpacked = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.deps"))
        .into_iter()
        .flatten()
        .flatten();
    let mut unpacked: Vec<PathBuf> =
        unpacked.filter_map(|entry| entry.path().canonicalize().ok()).collect();
    unpacked
        .extend(std::env::var_os("MAINSTAY_ENGINE_DIRS").iter().flat_map(std::env::split_paths));
    let found = mainstay_engines::by_name(engine)
        .unwrap()
        .discover(fixture.runtime.as_ref(), &unpacked)
        .await;
    let mut node = Node {
        installed: found
            .into_iter()
            .filter(|installed| installed.version.starts_with(version))
            .max_by_key(|installed| installed.version.clone())?,
        ..fixture.node(cluster, 1)
    };
    node.plan.engine = engine.into();
    node.plan.version = node.installed.version.clone();
    fixture.engine.server().unwrap().bootstrap(&node).await.unwrap();
    fixture.start(&node).await;
    fixture.engine.capabilities().accounts.unwrap().ensure(&node).await.unwrap();
    Some(node)
}

async fn run(node: &Node, statements: &str) {
    client(node)
        .await
        .batch_execute(statements)
        .await
        .unwrap_or_else(|e| panic!("{statements}: {e:?}"));
}

async fn query_value(node: &Node, query: &str) -> String {
    client(node).await.query_one(&format!("SELECT ({query})::text"), &[]).await.unwrap().get(0)
}

/// Returns the rows and the values of sequences as the `pg_dump` of `tools` prints them, sorted.
async fn dump_rows(node: &Node, tools: &Node) -> Vec<String> {
    let SourceDatabase { host, port, user, database, password, .. } = source(node);
    let exec = ToolCommand {
        program: tools.installed.bin_dir.join("pg_dump"),
        args: ["--data-only", "-h", &host, "-p", &port.to_string(), "-U", &user, &database]
            .map(String::from)
            .into(),
        env: tools
            .installed
            .env
            .clone()
            .into_iter()
            .chain([("PGPASSWORD".into(), password.reveal().into())])
            .collect(),
        working_dir: tools.paths.root.clone(),
        user: tools.installed.user.clone(),
        stdin: vec![],
        timeout: Duration::from_secs(60),
        background: false,
        sandbox: None,
        offline: false,
    };
    let out = tools.runtime.exec(exec).await.unwrap();
    assert_eq!(out.status, 0, "{}", out.stderr);
    let is_data = |line: &&str| {
        !["--", "\\restrict", "\\unrestrict"].iter().any(|start| line.starts_with(start))
            && !line.is_empty()
    };
    let mut lines: Vec<String> =
        String::from_utf8(out.stdout).unwrap().lines().filter(is_data).map(String::from).collect();
    lines.sort();
    lines
}

/// Describes the checks that block a migration. The check of the tools is ignored, as this
/// machine's may be too old for an untrusted source.
async fn blockers(migration: &dyn Migrator, old: &Node, new: &Node) -> Option<String> {
    let mut checks = migration.check(new, Some(&source(old))).await.unwrap().checks;
    checks.retain(|check| check.name != "tools");
    describe_blockers(&checks)
}

async fn allow_logical_replication(fixture: &Fixture, node: &Node) {
    admin(node).await.batch_execute("ALTER SYSTEM SET wal_level = logical").await.unwrap();
    fixture.stop(node).await;
    fixture.start(node).await;
}

/// Starts a source with [`SHOP`] and an empty target.
async fn source_and_target(fixture: &Fixture) -> (Node, Node, &dyn Migrator) {
    let old = fixture.primary("old").await;
    let new = fixture.primary("new").await;
    admin(&old).await.batch_execute("ALTER ROLE old BYPASSRLS").await.unwrap();
    client(&old).await.batch_execute(SHOP).await.unwrap();
    admin_in(&old, "old").await.batch_execute(OTHER_METHOD).await.unwrap();
    (old, new, fixture.engine.capabilities().migration.unwrap())
}

/// Databases of one encoding are compared by another hash than those of two.
#[tokio::test(flavor = "multi_thread")]
async fn a_changed_row_is_found_in_any_encoding() {
    const ROWS: &str = "TRUNCATE t; INSERT INTO t VALUES (1, 'bär'), (2, ''), (3, NULL)";
    let fixture = postgres_fixture().await;
    let old = fixture.primary("old").await;
    let new = fixture.primary("new").await;
    let migration = fixture.engine.capabilities().migration.unwrap();
    run(&new, "CREATE TABLE t (n int, word text)").await;
    for (name, encoding) in [("same", "UTF8"), ("west", "LATIN1")] {
        let options = format!("ENCODING '{encoding}' LOCALE_PROVIDER libc LOCALE 'C'");
        run(&old, &format!("CREATE DATABASE {name} TEMPLATE template0 {options}")).await;
        let mut other = old.clone();
        other.plan.accounts.user.database = Some(name.into());
        run(&other, &format!("CREATE TABLE t (n int, word text); {ROWS}")).await;
        let from = source(&other);
        let mark = migration.stop_writes(&new, &from).await.unwrap();
        run(&new, ROWS).await;
        assert_eq!(migration.compare(&new, &from, &mark, false).await.unwrap().rows, Some(3));
        for change in ["word = 'bar' WHERE n = 1", "word = NULL WHERE n = 2", "n = 4 - n"] {
            run(&new, &format!("{ROWS}; UPDATE t SET {change}")).await;
            let differs = migration.compare(&new, &from, &mark, false).await.unwrap_err();
            assert!(differs.message.contains("public.t has other values"), "{name}: {differs:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_large_object_stops_the_checks() {
    let fixture = postgres_fixture().await;
    let (old, new, migration) = source_and_target(&fixture).await;
    let admin = admin_in(&old, "old").await;
    admin.batch_execute("SELECT lo_from_bytea(4711, 'of another owner')").await.unwrap();
    let stopped = blockers(migration, &old, &new).await.unwrap();
    assert!(stopped.contains("old may not read 1 large object"), "{stopped}");
    admin.batch_execute("GRANT SELECT ON LARGE OBJECT 4711 TO old").await.unwrap();
    assert_eq!(blockers(migration, &old, &new).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_is_copied_with_all_that_it_holds() {
    let fixture = postgres_fixture().await;
    let (old, new, migration) = source_and_target(&fixture).await;
    client(&old)
        .await
        .batch_execute("ALTER TABLE customers SET ACCESS METHOD other")
        .await
        .unwrap();
    let from = source(&old);
    let preflight = migration.check(&new, Some(&from)).await.unwrap();
    // This machine's tools may be too old for an untrusted source.
    let stops: Vec<_> = preflight
        .checks
        .iter()
        .filter(|c| c.result == MigrationCheckResult::Stop && c.name != "tools")
        .collect();
    assert!(stops.is_empty(), "{preflight:?}");
    assert!(preflight.tables == 4, "{preflight:?}");

    let open = client(&old).await;
    let mark = migration.stop_writes(&new, &from).await.unwrap();
    assert!(open.batch_execute("SELECT 1").await.is_err(), "sessions of before are over");
    let refused =
        client(&old).await.batch_execute("INSERT INTO carts VALUES (2)").await.unwrap_err();
    assert_eq!(refused.code(), Some(&SqlState::READ_ONLY_SQL_TRANSACTION));
    for _ in 0..2 {
        let notes = migration.copy(&new, &from, &Progress::default()).await.unwrap();
        assert!(notes.len() == 1, "{notes:?}");
        assert!(notes[0].ends_with("because policies name them: tenant"), "{notes:?}");
    }
    let arrived = migration.compare(&new, &from, &mark, false).await.unwrap();
    assert_eq!((arrived.tables, arrived.rows, arrived.notes), (4, Some(1015), vec![]));
    assert!(
        migration
            .allow_writes_command(&new, &from, preflight.source_state.as_deref())
            .contains("RESET")
    );
    let seen: i64 =
        client(&new).await.query_one("SELECT count(*) FROM events_26", &[]).await.unwrap().get(0);
    assert_eq!(seen, 4, "the policy applies to the cluster's user");
    assert_eq!(content_summary(&new).await, content_summary(&old).await);
    let next = "INSERT INTO customers (name) VALUES ('next') RETURNING id";
    assert_eq!(client(&new).await.query_one(next, &[]).await.unwrap().get::<_, i32>(0), 1001);
    assert!(!new.paths.run.join("migration.schema").exists());
    assert!(!new.paths.run.join("migration.list").exists());

    assert!(
        migration
            .compare(&new, &from, &mark, false)
            .await
            .unwrap_err()
            .message
            .contains("customers")
    );
    migration.allow_writes(&new, &from, preflight.source_state.as_deref()).await.unwrap();
    client(&old).await.batch_execute("INSERT INTO carts VALUES (2)").await.unwrap();
    std::fs::write(new.paths.run.join("migration.schema"), "of a migration that was cancelled")
        .unwrap();
    migration.clear_target(&new).await.unwrap();
    assert!(!new.paths.run.join("migration.schema").exists());
    let again = migration.check(&new, None).await.unwrap();
    assert!(
        again.checks.iter().any(|c| c.name == "target" && c.result == MigrationCheckResult::Ok),
        "{again:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn what_would_be_lost_is_found_before() {
    let fixture = postgres_fixture().await;
    let (old, new, migration) = source_and_target(&fixture).await;
    let blocking_checks = async |from: &SourceDatabase, into: &Node| -> Vec<String> {
        let found = migration.check(into, Some(from)).await.unwrap().checks;
        found
            .into_iter()
            .filter(|c| c.result == MigrationCheckResult::Stop && c.name != "tools")
            .map(|c| c.name)
            .collect()
    };
    let owner = client(&old).await;
    let rights = "CREATE ROLE app LOGIN PASSWORD 'x'; GRANT SELECT ON ALL TABLES IN SCHEMA public TO app; REVOKE ALL ON carts FROM app;
        ALTER TABLE customers ENABLE ROW LEVEL SECURITY";
    owner.batch_execute(rights).await.unwrap();
    let app = SourceDatabase { user: "app".into(), password: Secret::new("x"), ..source(&old) };
    assert_eq!(
        blocking_checks(&app, &new).await,
        ["owner", "privileges", "large objects", "row-level security"]
    );
    assert_eq!(
        blocking_checks(&SourceDatabase { password: Secret::new("wrong"), ..app }, &new).await,
        ["login"]
    );
    assert_eq!(
        blocking_checks(&SourceDatabase { tls: SourceTls::Verify, ..source(&old) }, &new).await,
        ["login"],
        "this server has no TLS"
    );
    assert_eq!(blocking_checks(&source(&new), &old).await, ["target"], "nothing is overwritten");
}

/// Inserts rows until the server refuses, and returns the IDs that were acknowledged.
async fn insert_until_refused(node: Node) -> Vec<i32> {
    let writer = client(&node).await;
    let mut acked = vec![];
    let insert = "INSERT INTO customers (name) VALUES ('live') RETURNING id";
    while let Ok(row) = writer.query_one(insert, &[]).await {
        acked.push(row.get(0));
    }
    acked
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_is_followed_until_the_cutover_and_loses_nothing() {
    let fixture = postgres_fixture().await;
    let (old, new, migration) = source_and_target(&fixture).await;
    let from = source(&old);
    let live = migration.live().unwrap();
    assert!(
        !migration.check(&new, Some(&from)).await.unwrap().supports_live,
        "wal_level is replica"
    );
    allow_logical_replication(&fixture, &old).await;
    admin(&old).await.batch_execute("ALTER ROLE old REPLICATION BYPASSRLS").await.unwrap();
    let theirs = "CREATE TABLE theirs AS SELECT 1 AS n; GRANT SELECT ON theirs TO old; ALTER TABLE events ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY";
    admin_in(&old, "old").await.batch_execute(theirs).await.unwrap();

    client(&old).await.batch_execute("CREATE TABLE wide (n int) USING other").await.unwrap();
    let preflight = migration.check(&new, Some(&from)).await.unwrap();
    assert!(!preflight.supports_live, "{preflight:?}");
    assert!(format!("{preflight:?}").contains("such as columnar: "), "{preflight:?}");
    let incomparable = "DROP TABLE wide; CREATE TABLE notes (a varchar[], b json); INSERT INTO notes VALUES ('{}', '1')";
    client(&old).await.batch_execute(incomparable).await.unwrap();

    let preflight = migration.check(&new, Some(&from)).await.unwrap();
    assert!(preflight.supports_live, "{preflight:?}");
    assert!(
        format!("{preflight:?}").contains("copied while writes pause: large objects"),
        "{preflight:?}"
    );
    let before = preflight.source_state.as_deref();
    let writing = tokio::spawn(insert_until_refused(old.clone()));
    for _ in 0..2 {
        live.follow(&new, &from, NAME, before, &Progress::default()).await.unwrap();
    }
    // A table without a key, whose changes need all of the old row.
    run(
        &old,
        "UPDATE events SET n = n + 1; DELETE FROM events WHERE n = 2; UPDATE notes SET b = '2'",
    )
    .await;
    let unreplicated = "INSERT INTO carts VALUES (2); SELECT lo_unlink(oid) FROM pg_largeobject_metadata; SELECT lo_from_bytea(7, 'later')";
    client(&old).await.batch_execute(unreplicated).await.unwrap();
    assert_blocked_until_safe(migration, &old, &new).await;
    // Leave a slot behind, as if the source had been unreachable when the copy of a table was
    // abandoned.
    let system: String = admin(&new)
        .await
        .query_one("SELECT system_identifier::text FROM pg_control_system()", &[])
        .await
        .unwrap()
        .get(0);
    let slot =
        format!("SELECT pg_create_logical_replication_slot('pg_7_sync_8_{system}', 'pgoutput')");
    client(&old).await.batch_execute(&slot).await.unwrap();
    let verified = live.verify(&new, &from, NAME, &Progress::default()).await.unwrap();
    let started = Instant::now();
    let mark = live.cut_over(&new, &from, NAME, &verified.mark).await.unwrap();
    migration.compare(&new, &from, &mark, true).await.unwrap();
    live.detach(&new, NAME).await.unwrap();
    mainstay_testkit::assert_fast(
        "the pause of a cutover",
        started.elapsed(),
        Duration::from_secs(2),
    );
    live.clean_up_source(&new, &from, NAME, before).await.unwrap();

    let acked = writing.await.unwrap();
    let there: Vec<i32> = client(&new)
        .await
        .query("SELECT id FROM customers", &[])
        .await
        .unwrap()
        .iter()
        .map(|r| r.get(0))
        .collect();
    assert!(!acked.is_empty(), "{} of {acked:?}", there.len());
    assert!(acked.iter().all(|id| there.contains(id)), "{} of {acked:?}", there.len());
    let rest =
        "SELECT concat_ws('/', (SELECT sum(n) FROM events), (SELECT sum(id) FROM carts), (SELECT n FROM theirs), (SELECT n FROM added), (SELECT b FROM notes),
        (SELECT min(score) FROM customers), (SELECT string_agg(convert_from(lo_get(oid), 'UTF8'), '') FROM pg_largeobject_metadata))";
    assert_eq!(
        admin_in(&new, "new").await.query_one(rest, &[]).await.unwrap().get::<_, String>(0),
        "163/3/1/1/2/3/later"
    );
    let next = "INSERT INTO customers (name) VALUES ('next') RETURNING id";
    assert!(
        client(&new).await.query_one(next, &[]).await.unwrap().get::<_, i32>(0)
            > *acked.last().unwrap()
    );
    assert_nothing_left(&old, &new).await;
    migration.allow_writes(&new, &from, before).await.unwrap();
    client(&old)
        .await
        .batch_execute("INSERT INTO customers (name) VALUES ('again')")
        .await
        .unwrap();
}

/// Checks that changed definitions block the migration, as does a session that could write after
/// the cutover.
async fn assert_blocked_until_safe(migration: &dyn Migrator, old: &Node, new: &Node) {
    let from = source(old);
    let live = migration.live().unwrap();
    let changed = "ALTER TABLE customers ADD score int NOT NULL DEFAULT 3 CHECK (score > 0);
        CREATE TABLE events_27 PARTITION OF events DEFAULT; CREATE TABLE added AS SELECT 1 AS n";
    client(old)
        .await
        .batch_execute(&format!("{changed}; INSERT INTO events VALUES ('2027-05-01', 100)"))
        .await
        .unwrap();
    let blocked = live.lag(new, &from, NAME).await.unwrap_err();
    assert!(blocked.is_transient(), "{blocked:?}");
    assert!(blocked.message.contains("CHECK"), "{blocked:?}");
    assert!(blocked.message.contains("=public.added"), "{blocked:?}");
    client(new)
        .await
        .batch_execute(blocked.message.split_once("they are: ").unwrap().1)
        .await
        .unwrap();
    client(new).await.batch_execute("CREATE TABLE added (n int)").await.unwrap();
    let little = SourceDatabase { max_retained: Some(1), ..from.clone() };
    assert_eq!(live.lag(new, &little, NAME).await.unwrap_err().code, "too_much_retained");
    eventually("it caught up", || async {
        live.lag(new, &from, NAME).await.is_ok_and(|bytes| bytes < 1 << 20)
    })
    .await;
    let web = "REVOKE pg_signal_backend FROM old; CREATE ROLE web LOGIN PASSWORD 'x'; GRANT INSERT ON carts TO web";
    admin_in(old, "old").await.batch_execute(web).await.unwrap();
    let at = format!("host={} port={} dbname=old user=web password=x", from.host, from.port);
    let stranger = tokio_postgres::connect(&at, NoTls).await.unwrap();
    assert!(
        live.cut_over(new, &from, NAME, "")
            .await
            .unwrap_err()
            .message
            .starts_with("sessions of web could still write")
    );
    drop(stranger);
    eventually("its session ended", || async {
        !format!("{:?}", migration.check(new, Some(&from)).await).contains("sessions of web")
    })
    .await;
}

/// Checks that the migration has left no objects on either server.
async fn assert_nothing_left(old: &Node, new: &Node) {
    let left = "SELECT (SELECT count(*) FROM pg_replication_slots) + (SELECT count(*) FROM pg_publication)
        + (SELECT count(*) FROM pg_class WHERE relreplident = 'f') + (SELECT count(*) FROM pg_subscription)
        + (SELECT count(*) FROM pg_roles WHERE rolname LIKE 'mainstay_op%' OR rolname = 'new' AND rolbypassrls)
        + (SELECT count(*) FROM pg_parameter_acl WHERE parname <> 'session_replication_role')
        + (SELECT count(*) FROM pg_event_trigger)
        + (SELECT count(*) FROM pg_namespace WHERE nspname LIKE 'mainstay_op%')";
    for node in [old, new] {
        let database = node.plan.accounts.user.database.clone().unwrap();
        let mut config = tokio_postgres::Config::new();
        config
            .host_path(&node.paths.sockets)
            .port(node.plan.port)
            .user("mainstay")
            .dbname(&database);
        let (client, connection) =
            config.password(node.plan.accounts.admin.reveal()).connect(NoTls).await.unwrap();
        tokio::spawn(connection);
        let count: i64 = client.query_one(left, &[]).await.unwrap().get(0);
        assert_eq!(count, 0, "{database}");
    }
    assert!(!new.paths.run.join("migration.pgpass").exists());
}
