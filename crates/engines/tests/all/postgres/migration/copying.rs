//! Tests migration from a read-only source: what is copied, what is listed as left out, and which
//! differences are detected.

use super::*;

const UNUSUAL_SCHEMA: &str = r#"
CREATE SCHEMA ext; CREATE EXTENSION citext SCHEMA ext; CREATE EXTENSION earthdistance CASCADE; CREATE EXTENSION dblink;
CREATE SCHEMA old;
CREATE TABLE old.users (email ext.citext PRIMARY KEY, gone int, "json" json, at timestamptz, span interval, x float8, raw bytea, cost money,
    place earth, "é\" serial);
ALTER TABLE old.users DROP gone;
INSERT INTO old.users VALUES ('A@example.com', '{"a":  1}', '2026-03-04 05:06+02', '-1 day +2 hours', 0.1::float8 + 0.2, '\x00ff', 7, ll_to_earth(1, 2)),
    ('', NULL, NULL, NULL, 'NaN', '', NULL, NULL);
CREATE TABLE public.parent (n int); CREATE TABLE public.child (m int) INHERITS (public.parent); CREATE TABLE public.nothing ();
INSERT INTO public.child VALUES (1, 1), (1, 1); INSERT INTO public.nothing DEFAULT VALUES;
SELECT lo_from_bytea(7, repeat('x', 1100000)::bytea);
CREATE ROLE web; GRANT SELECT (n) ON public.parent TO web; CREATE PUBLICATION feed FOR TABLE public.nothing;
CREATE FUNCTION public.secret() RETURNS int LANGUAGE sql AS 'SELECT 1'; REVOKE ALL ON FUNCTION public.secret FROM PUBLIC;
ALTER DATABASE old SET search_path = "$user", public, ext; ALTER DATABASE old SET timezone = 'Asia/Tokyo';
ALTER DATABASE old SET datestyle = 'SQL, DMY'; ALTER DATABASE old SET app.tenant = 'it''s'; ALTER DATABASE old SET log_statement = none;
ALTER ROLE old SET intervalstyle = iso_8601; ALTER ROLE web IN DATABASE old SET work_mem = '9MB';
"#;

#[tokio::test(flavor = "multi_thread")]
async fn settings_and_extensions_arrive_and_every_difference_is_told() {
    let fixture = postgres_fixture().await;
    let old = fixture.primary("old").await;
    let new = newest_primary(&fixture, "postgres", "new").await.unwrap();
    let migration = fixture.engine.capabilities().migration.unwrap();
    admin(&old).await.batch_execute("ALTER ROLE old SUPERUSER").await.unwrap();
    run(&old, UNUSUAL_SCHEMA).await;
    fixture
        .engine
        .capabilities()
        .extensions
        .unwrap()
        .create(&new, None, "earthdistance")
        .await
        .unwrap();
    const SETTINGS: &str = "SELECT coalesce(json_agg(setconfig ORDER BY setrole), '[]') FROM pg_db_role_setting WHERE setdatabase <> 0";
    let from = source(&old);
    let settings = query_value(&new, SETTINGS).await;
    assert_eq!(blockers(migration, &old, &new).await, None);
    let mark = migration.stop_writes(&new, &from).await.unwrap();
    migration.copy(&new, &from, &Progress::default()).await.unwrap();
    migration.clear_target(&new).await.unwrap();
    assert_eq!(
        query_value(&new, SETTINGS).await,
        settings,
        "an undone migration leaves no setting"
    );

    let extensions = "SELECT string_agg(extname, ' ' ORDER BY extname) FROM pg_extension";
    assert_eq!(query_value(&new, extensions).await, "cube earthdistance plpgsql");

    // This time the cluster lacks the extension, which only a superuser can create.
    fixture
        .engine
        .capabilities()
        .extensions
        .unwrap()
        .remove(&new, None, "earthdistance")
        .await
        .unwrap();
    let notes = migration.copy(&new, &from, &Progress::default()).await.unwrap().join("\n");
    assert!(notes.contains("the privileges of role web are not copied: public.parent"), "{notes}");
    let is_public = "has_function_privilege('public', 'public.secret()', 'EXECUTE')";
    assert_eq!(query_value(&new, is_public).await, "false");
    run(&new, "BEGIN; ALTER DATABASE new SET app.tenant = 'other'; ROLLBACK").await;
    let arrived = migration.compare(&new, &from, &mark, false).await.unwrap();
    let listed = [
        "not copied: extension (dblink)",
        "not copied: publication (feed)",
        "not copied: the setting log_statement = none of the database, which the cluster does not allow",
    ];
    assert_eq!(
        (arrived.tables, arrived.rows, arrived.notes),
        (4, Some(5), listed.map(String::from).into())
    );
    const FOUND: &str = "SELECT concat_ws(' ', at, span, current_setting('app.tenant')) FROM users WHERE email = 'a@example.com'";
    assert_eq!(query_value(&new, FOUND).await, query_value(&old, FOUND).await);

    for (change, back, named) in [
        (
            "UPDATE users SET x = 0.3 WHERE cost IS NOT NULL",
            "UPDATE users SET x = 0.1::float8 + 0.2 WHERE x = 0.3",
            "old.users",
        ),
        (
            "UPDATE users SET raw = NULL WHERE raw = ''",
            "UPDATE users SET raw = '' WHERE raw IS NULL",
            "old.users",
        ),
        ("UPDATE child SET m = 2", "UPDATE child SET m = 1", "public.child"),
        ("SELECT lo_put(7, 1099999, 'y')", "SELECT lo_put(7, 1099999, 'x')", "large objects"),
        (
            r#"SELECT setval('"users_é\_seq"', 1)"#,
            r#"SELECT setval('"users_é\_seq"', 2)"#,
            "sequence",
        ),
    ] {
        run(&new, change).await;
        let differs = migration.compare(&new, &from, &mark, false).await.unwrap_err();
        assert!(differs.kind == ErrorKind::Integrity, "{differs:?}");
        assert!(differs.message.contains(named), "{differs:?}");
        assert!(!differs.message.contains(';'), "{differs:?}");
        run(&new, back).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hypertables_arrive_in_timescaledb_and_stop_the_checks_elsewhere() {
    const SCHEMA: &str = "
CREATE TABLE devices (id int PRIMARY KEY); INSERT INTO devices VALUES (0), (1);
CREATE TABLE readings (at timestamptz, device int REFERENCES devices, value float8, twice float8 GENERATED ALWAYS AS (2 * value) STORED,
    PRIMARY KEY (at, device));
SELECT create_hypertable('readings', 'at', 'device', 2, chunk_time_interval => interval '10 days');
INSERT INTO readings SELECT '2026-01-01 UTC'::timestamptz + n * interval '1 day', n % 2, n / 7.0 FROM generate_series(0, 59) n;
CREATE FUNCTION zero() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.value := 0; RETURN new; END';
CREATE TRIGGER zero BEFORE INSERT ON readings FOR EACH ROW EXECUTE FUNCTION zero();
CREATE TABLE ticks (n bigint NOT NULL); SELECT create_hypertable('ticks', 'n', chunk_time_interval => 100);
CREATE FUNCTION last_tick() RETURNS bigint STABLE LANGUAGE sql AS 'SELECT 1::bigint'; SELECT set_integer_now_func('ticks', 'last_tick');
CREATE VIEW daily AS SELECT time_bucket('1 day', at), count(*) FROM readings GROUP BY 1";
    const CONTENT_QUERY: &str = "SELECT concat((SELECT string_agg(r::text, '' ORDER BY at) FROM readings r), (SELECT count(*) FROM daily),
        (SELECT string_agg(d::text, '' ORDER BY d::text) FROM timescaledb_information.dimensions d), (SELECT count(*) FROM show_chunks('readings')))";
    let fixture = postgres_fixture().await;
    let Some(old) = newest_primary(&fixture, "timescaledb", "old").await else {
        return mainstay_testkit::skipped("TimescaleDB is not installed");
    };
    run(&old, SCHEMA).await;
    let mut plain = newest_primary(&fixture, "timescaledb", "new").await.unwrap();
    let new = plain.clone();
    let engine = mainstay_engines::by_name("timescaledb").unwrap();
    let from = source(&old);
    let migration = engine.capabilities().migration.unwrap();
    plain.plan.engine = "postgres".into();
    assert!(
        blockers(migration, &old, &plain)
            .await
            .is_some_and(|blockers_text| blockers_text.contains("public.readings")
                && blockers_text.contains("--engine timescaledb"))
    );
    assert_eq!(blockers(migration, &old, &new).await, None);
    let mark = migration.stop_writes(&new, &from).await.unwrap();
    for _ in 0..2 {
        migration.copy(&new, &from, &Progress::default()).await.unwrap();
    }
    let arrived = migration.compare(&new, &from, &mark, false).await.unwrap();
    assert_eq!((arrived.tables, arrived.rows, arrived.notes), (3, Some(62), vec![]));
    assert_eq!(query_value(&new, CONTENT_QUERY).await, query_value(&old, CONTENT_QUERY).await);
    run(&new, "UPDATE readings SET value = 7 WHERE value = 1").await;
    assert_eq!(
        migration.compare(&new, &from, &mark, false).await.unwrap_err().kind,
        ErrorKind::Integrity
    );
    migration.clear_target(&new).await.unwrap();
    assert_eq!(
        query_value(&new, "SELECT count(*) FROM _timescaledb_catalog.hypertable").await,
        "0"
    );
    assert_eq!(blockers(migration, &old, &new).await, None);
    let without = source(&fixture.primary("plain").await);
    let unwritten = migration.stop_writes(&new, &without).await.unwrap();
    assert_eq!(
        migration.compare(&new, &without, &unwritten, false).await.unwrap().notes,
        [""; 0],
        "the extension is no difference"
    );
    migration.allow_writes(&new, &from, None).await.unwrap();
    run(&old, "CREATE TABLE remarks (at timestamptz, device int, FOREIGN KEY (at, device) REFERENCES readings)").await;
    assert!(
        blockers(migration, &old, &new)
            .await
            .is_some_and(|blockers_text| blockers_text.contains("foreign keys")
                && blockers_text.contains("public.readings"))
    );
}

/// A source that was itself filled by logical replication has sequences that were never set.
#[tokio::test(flavor = "multi_thread")]
async fn a_sequence_that_is_behind_at_the_source_is_advanced_in_the_cluster() {
    let fixture = postgres_fixture().await;
    let old = fixture.primary("old").await;
    let new = fixture.primary("new").await;
    let migration = fixture.engine.capabilities().migration.unwrap();
    run(&old, "CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t VALUES (1), (8)").await;
    let from = source(&old);
    let mark = migration.stop_writes(&new, &from).await.unwrap();
    migration.copy(&new, &from, &Progress::default()).await.unwrap();
    // A step is repeated after a crash.
    for quickly in [false, false, true] {
        let notes = migration.compare(&new, &from, &mark, quickly).await.unwrap().notes;
        assert!(matches!(&notes[..], [note] if note.ends_with("t_id_seq (past 8)")), "{notes:?}");
    }
    assert_eq!(query_value(&new, "nextval('t_id_seq')").await, "9");
    assert_eq!(query_value(&old, "SELECT is_called FROM t_id_seq").await, "false");
}

/// Version 15 prints the type as `pg_catalog.json`, and 17 as `json`.
#[tokio::test(flavor = "multi_thread")]
async fn objects_with_types_in_their_names_are_found_in_a_newer_version() {
    const SCHEMA: &str = "CREATE TYPE pair AS (a int, b int);
CREATE FUNCTION kind_of(json) RETURNS text LANGUAGE sql AS 'SELECT json_typeof($1)';
CREATE FUNCTION kind_of(json[]) RETURNS text LANGUAGE sql AS 'SELECT version()';
REVOKE ALL ON FUNCTION kind_of(json) FROM PUBLIC; COMMENT ON FUNCTION kind_of(json) IS 'secret';
CREATE OPERATOR ### (RIGHTARG = json, FUNCTION = kind_of);
CREATE FUNCTION to_pair(json) RETURNS pair LANGUAGE sql AS 'SELECT 1, 2';
CREATE CAST (json AS pair) WITH FUNCTION to_pair(json);";
    let fixture = postgres_fixture().await;
    let Some(old) = primary_of_version(&fixture, "postgres", "15", "old").await else {
        return mainstay_testkit::missing("PostgreSQL 15");
    };
    let new = newest_primary(&fixture, "postgres", "new").await.unwrap();
    if new.installed.version.starts_with("15") {
        return mainstay_testkit::missing("a newer PostgreSQL than 15");
    }
    let migration = fixture.engine.capabilities().migration.unwrap();
    run(&old, SCHEMA).await;
    let from = source(&old);
    let mark = migration.stop_writes(&new, &from).await.unwrap();
    migration.copy(&new, &from, &Progress::default()).await.unwrap();
    assert_eq!(migration.compare(&new, &from, &mark, false).await.unwrap().notes, [""; 0]);
    for (function, is_public) in [("kind_of(json)", "false"), ("kind_of(json[])", "true")] {
        let query = format!("has_function_privilege('public', '{function}', 'EXECUTE')");
        assert_eq!(query_value(&new, &query).await, is_public, "{function}");
    }
    run(&new, "DROP FUNCTION kind_of(json[])").await;
    let notes = migration.compare(&new, &from, &mark, false).await.unwrap().notes;
    assert_eq!(notes, ["not copied: function (public.kind_of(pg_catalog.json[]))"]);
}
