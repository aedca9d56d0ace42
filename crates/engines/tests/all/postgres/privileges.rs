//! Tests users of an earlier version, and users whose access changes.

use super::*;
use mainstay_model::db_user::{DbAccess, DbAccount};
use serde_json::json;
use tokio_postgres::error::SqlState;

const PASSWORD: &str = "secret";

/// Makes `analyst` the only user in the node's plan.
fn plan_user(node: &mut Node, access: &str, databases: &[&str]) {
    let user = json!({
        "name": "analyst", "access": access, "databases": databases, "keys": [], "disabled": false, "created_at": "2026-01-01T00:00:00Z",
    });
    node.plan.accounts.users =
        vec![DbAccount::new(serde_json::from_value(user).unwrap(), Secret::new(PASSWORD))];
}

/// Runs the statements in a new session of `user`, and returns the server's error code.
async fn run_as(node: &Node, user: &str, statements: &str) -> Result<(), SqlState> {
    let session = login(node, user, PASSWORD, "shop").await.unwrap();
    session.batch_execute(statements).await.map_err(|e| e.code().unwrap().clone())
}

const DENIED: Result<(), SqlState> = Err(SqlState::INSUFFICIENT_PRIVILEGE);

#[tokio::test(flavor = "multi_thread")]
async fn users_of_an_earlier_version_keep_the_data_and_lose_the_catalogues() {
    let fixture = postgres_fixture().await;
    let mut node = migration::newest_primary(&fixture, "postgres", "shop").await.unwrap();
    plan_user(&mut node, "read-only", &[]);
    let earlier = "CREATE ROLE analyst LOGIN PASSWORD 'secret' IN ROLE pg_read_all_data; GRANT pg_read_all_data TO shop WITH ADMIN OPTION";
    admin(&node).await.batch_execute(earlier).await.unwrap();
    let owner = client(&node).await;
    let by_hand = "CREATE ROLE bi LOGIN PASSWORD 'secret'; GRANT pg_read_all_data TO bi; CREATE SCHEMA a; CREATE TABLE a.early (n serial)";
    owner.batch_execute(by_hand).await.unwrap();
    assert_eq!(run_as(&node, "bi", "TABLE pg_authid").await, Ok(()));

    for _ in 0..2 {
        fixture.engine.capabilities().maintenance.unwrap().repair(&node).await.unwrap();
    }
    owner.batch_execute("CREATE SCHEMA b; CREATE TABLE b.late ()").await.unwrap();
    for user in ["analyst", "bi"] {
        assert_eq!(
            run_as(&node, user, "SELECT FROM a.early, a.early_n_seq, b.late").await,
            Ok(()),
            "{user}"
        );
        assert_eq!(run_as(&node, user, "TABLE pg_authid").await, DENIED, "{user}");
    }
    assert_eq!(
        owner.batch_execute("TABLE pg_authid").await.unwrap_err().code(),
        Some(&SqlState::INSUFFICIENT_PRIVILEGE)
    );
    assert_eq!(
        run_as(&node, "analyst", "CREATE TEMP TABLE t ()").await,
        Err(SqlState::READ_ONLY_SQL_TRANSACTION)
    );
    assert_eq!(run_as(&node, "analyst", "BEGIN READ WRITE; SELECT lo_create(0)").await, DENIED);
    assert_eq!(run_as(&node, "bi", "SELECT lo_create(0)").await, Ok(()));
    owner.batch_execute("REVOKE mainstay_read_all_data FROM bi").await.unwrap();
    assert_eq!(run_as(&node, "bi", "TABLE a.early").await, DENIED);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_with_another_access_loses_what_it_had() {
    let fixture = postgres_fixture().await;
    let mut node = migration::newest_primary(&fixture, "postgres", "shop").await.unwrap();
    let users = fixture.engine.capabilities().users.unwrap();
    plan_user(&mut node, "owner", &["shop"]);
    users.apply(&node, "analyst").await.unwrap();
    assert_eq!(
        run_as(
            &node,
            "analyst",
            "CREATE TABLE t (n int); CREATE POLICY own ON t TO analyst USING (true)"
        )
        .await,
        Ok(())
    );

    // Whether it may write rows, and read the catalogues.
    for (access, writes, reads_all) in
        [("read-only", false, false), ("replication", false, true), ("read-write", true, false)]
    {
        plan_user(&mut node, access, &[]);
        users.apply(&node, "analyst").await.unwrap();
        assert_eq!(run_as(&node, "analyst", "TABLE t").await, Ok(()), "{access}");
        assert_eq!(
            run_as(&node, "analyst", "INSERT INTO t VALUES (1)").await.is_ok(),
            writes,
            "{access}"
        );
        assert_eq!(
            run_as(&node, "analyst", "TABLE pg_authid").await.is_ok(),
            reads_all,
            "{access}"
        );
        for statement in ["DROP TABLE t", "CREATE TABLE u ()", "CREATE SCHEMA s"] {
            assert_eq!(
                run_as(&node, "analyst", &format!("BEGIN READ WRITE; {statement}")).await,
                DENIED,
                "{access}: {statement}"
            );
        }
        client(&node).await.batch_execute("TABLE pg_authid").await.unwrap_err();
    }
    assert_eq!((count(&node, "t").await, count(&node, "pg_policy").await), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_login_has_the_rights_of_its_user() {
    let fixture = postgres_fixture().await;
    let mut node = migration::newest_primary(&fixture, "postgres", "shop").await.unwrap();
    let users = fixture.engine.capabilities().users.unwrap();
    plan_user(&mut node, "read-write", &[]);
    let account = node.plan.accounts.users.remove(0);
    node.plan.accounts.users = vec![account.rotate_with_overlap(
        Secret::new(PASSWORD),
        Time::from_micros(0),
        Some("analyst_alt".into()),
    )];
    users.apply(&node, "analyst").await.unwrap();

    // A migration that is cancelled runs this statement.
    fixture.engine.capabilities().maintenance.unwrap().repair(&node).await.unwrap();
    admin_in(&node, "shop").await.batch_execute("DROP OWNED BY shop").await.unwrap();
    client(&node).await.batch_execute("CREATE SCHEMA a; CREATE TABLE a.t (n int)").await.unwrap();
    assert_eq!(run_as(&node, "analyst_alt", "INSERT INTO a.t VALUES (1)").await, Ok(()));

    admin(&node)
        .await
        .batch_execute("GRANT mainstay_write_large_objects TO analyst_alt")
        .await
        .unwrap();
    node.plan.accounts.users[0].user.access = DbAccess::ReadOnly;
    users.apply(&node, "analyst").await.unwrap();
    assert_eq!(
        run_as(&node, "analyst_alt", "CREATE TEMP TABLE t ()").await,
        Err(SqlState::READ_ONLY_SQL_TRANSACTION)
    );
    assert_eq!(
        run_as(&node, "analyst_alt", "BEGIN READ WRITE; SET ROLE NONE; SELECT lo_create(0)").await,
        DENIED
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoke_lasts() {
    const TABLES: &str = "
        CREATE TABLE customer (id int, email text); CREATE TABLE orders (); CREATE VIEW mails AS SELECT email FROM customer;
        CREATE TABLE logins (n int) PARTITION BY LIST (n); CREATE TABLE first PARTITION OF logins FOR VALUES IN (1);
        CREATE SCHEMA hr; CREATE TABLE hr.wages ()";
    const REVOKES: &str = "
        REVOKE SELECT ON customer, logins FROM mainstay_read_all_data;
        GRANT SELECT (id) ON customer TO mainstay_read_all_data;
        REVOKE ALL ON mails FROM mainstay_read_all_data, pg_read_all_data;
        REVOKE USAGE ON SCHEMA hr FROM mainstay_read_all_data;
        REVOKE ALL ON orders FROM PUBLIC; REVOKE ALL ON SCHEMA public FROM PUBLIC";
    const LATER: &str = "
        ALTER TABLE customer ADD phone text; CREATE OR REPLACE VIEW mails AS SELECT email, phone FROM customer;
        CREATE TABLE second PARTITION OF logins FOR VALUES IN (2); CREATE TABLE late ()";
    let fixture = postgres_fixture().await;
    let mut node = migration::newest_primary(&fixture, "postgres", "shop").await.unwrap();
    let users = fixture.engine.capabilities().users.unwrap();
    let owner = client(&node).await;
    owner.batch_execute(TABLES).await.unwrap();
    plan_user(&mut node, "read-only", &[]);
    users.apply(&node, "analyst").await.unwrap();
    assert_eq!(run_as(&node, "analyst", "SELECT FROM customer, first, hr.wages").await, Ok(()));

    owner.batch_execute(REVOKES).await.unwrap();
    owner.batch_execute(LATER).await.unwrap();
    // A restore and a promotion set up the accounts again.
    fixture.engine.capabilities().accounts.unwrap().ensure(&node).await.unwrap();
    fixture.engine.capabilities().maintenance.unwrap().maintain(&node).await.unwrap();
    for table in ["customer", "mails", "logins", "first", "second", "hr.wages"] {
        assert_eq!(run_as(&node, "analyst", &format!("TABLE {table}")).await, DENIED, "{table}");
    }
    assert_eq!(run_as(&node, "analyst", "SELECT id FROM customer, orders, late").await, Ok(()));

    owner.batch_execute("GRANT SELECT ON customer TO mainstay_read_all_data").await.unwrap();
    assert_eq!(run_as(&node, "analyst", "TABLE customer").await, Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoke_from_one_user_or_of_one_column_lasts() {
    const TABLES: &str = "
        CREATE TABLE customer (id int, email text, phone text); CREATE TABLE orders ();
        CREATE TABLE logins (n int, ip inet) PARTITION BY LIST (n); CREATE TABLE first PARTITION OF logins FOR VALUES IN (1);
        CREATE TABLE notes (); CREATE TABLE cards (id int, pan text); CREATE SCHEMA hr; CREATE TABLE hr.wages ();
        CREATE SCHEMA old; CREATE TABLE old.orders (); CREATE ROLE app LOGIN PASSWORD 'secret' IN ROLE mainstay_read_all_data";
    const REVOKES: &str = "
        REVOKE SELECT (email) ON customer FROM analyst;
        -- REVOKE SELECT ON orders FROM analyst;
        REVOKE ALL ON DATABASE shop FROM app; GRANT CONNECT ON DATABASE shop TO app;
        REVOKE ALL ON TABLE notes FROM analyst; GRANT SELECT ON notes TO analyst;
        revoke select (phone), update on public.customer from app;
        REVOKE SELECT (pan) ON cards FROM mainstay_read_all_data;
        DO $$ BEGIN EXECUTE 'REVOKE SELECT (ip) ON logins FROM analyst'; END $$;
        REVOKE USAGE ON SCHEMA hr FROM analyst;
        REVOKE SELECT ON ALL TABLES IN SCHEMA old FROM analyst";
    // A read, and whether `analyst` and `app` may do it.
    const READS: [(&str, bool, bool); 12] = [
        ("SELECT id FROM customer", true, true),
        ("SELECT email FROM customer", false, true),
        ("SELECT phone FROM customer", true, false),
        ("TABLE orders", true, true),
        ("TABLE notes", true, true),
        ("SELECT id FROM cards", true, true),
        ("SELECT pan FROM cards", false, false),
        ("SELECT n FROM first", true, true),
        ("SELECT ip FROM first", false, true),
        ("SELECT ip FROM logins", false, true),
        ("TABLE hr.wages", false, true),
        ("TABLE old.orders", false, true),
    ];
    let fixture = postgres_fixture().await;
    let mut node = migration::newest_primary(&fixture, "postgres", "shop").await.unwrap();
    plan_user(&mut node, "read-only", &[]);
    fixture.engine.capabilities().users.unwrap().apply(&node, "analyst").await.unwrap();
    let owner = client(&node).await;
    owner.batch_execute(TABLES).await.unwrap();

    owner.batch_execute(REVOKES).await.unwrap();
    // Only the table's owner can take a grant away.
    let foreign = "REVOKE SELECT ON orders FROM analyst";
    assert_eq!(run_as(&node, "app", foreign).await, Ok(()));
    fixture.engine.capabilities().accounts.unwrap().ensure(&node).await.unwrap();
    fixture.engine.capabilities().maintenance.unwrap().maintain(&node).await.unwrap();
    for (read, analyst, app) in READS {
        for (user, is_allowed) in [("analyst", analyst), ("app", app)] {
            let expected = if is_allowed { Ok(()) } else { DENIED };
            assert_eq!(run_as(&node, user, read).await, expected, "{user}: {read}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_drops_a_chunk_of_a_hypertable() {
    const HYPERTABLE: &str = "
        CREATE TABLE metrics (at timestamptz NOT NULL); SELECT create_hypertable('metrics', 'at');
        INSERT INTO metrics SELECT now() - n * interval '30 days' FROM generate_series(1, 5) n";
    const DROP: &str =
        "SELECT _timescaledb_functions.drop_chunk(max(c::oid)) FROM show_chunks('metrics') c";
    const AS_BEFORE: &str = "GRANT EXECUTE ON FUNCTION _timescaledb_functions.drop_chunk TO PUBLIC";
    let fixture = postgres_fixture().await;
    let Some(node) = migration::newest_primary(&fixture, "timescaledb", "shop").await else {
        mainstay_testkit::missing("TimescaleDB is not installed");
        return;
    };
    let owner = client(&node).await;
    owner.batch_execute("CREATE ROLE analyst LOGIN PASSWORD 'secret'").await.unwrap();
    owner.batch_execute(HYPERTABLE).await.unwrap();
    assert_eq!(run_as(&node, "analyst", DROP).await, DENIED);

    admin_in(&node, "shop").await.batch_execute(AS_BEFORE).await.unwrap();
    fixture.engine.capabilities().maintenance.unwrap().maintain(&node).await.unwrap();
    assert_eq!(run_as(&node, "analyst", DROP).await, DENIED, "in an existing database");
    owner.batch_execute(DROP).await.unwrap();
    owner.batch_execute("SELECT drop_chunks('metrics', interval '45 days')").await.unwrap();
    assert_eq!(count(&node, "metrics").await, 1);

    owner.batch_execute("CREATE DATABASE bare TEMPLATE template0").await.unwrap();
    let user = &node.plan.accounts.user;
    let in_bare = login(&node, &user.user, user.password.reveal(), "bare").await.unwrap();
    in_bare.batch_execute("CREATE EXTENSION timescaledb").await.unwrap();
    in_bare.batch_execute(HYPERTABLE).await.unwrap();
    let analyst = login(&node, "analyst", PASSWORD, "bare").await.unwrap();
    let refused = analyst.batch_execute(DROP).await.unwrap_err();
    assert_eq!(refused.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE));
}
