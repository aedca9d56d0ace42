//! Tests that common database contents and owners' settings never break a backup, a write pause or
//! a restore, and are never lost silently.

use super::*;
use mainstay_model::backup::{DamagedTable, UnloggedTable};
use std::os::unix::fs::FileExt;
use tokio_postgres::error::SqlState;

impl Fixture {
    /// Takes a backup, and writes its files to a directory with this name.
    async fn back_up_to_dir(&self, node: &Node, name: &str) -> BackupMetadata {
        let source = self.backups().capture(node, &Progress::default()).await.unwrap();
        let into = self.dir.path().join(name);
        std::fs::create_dir_all(&into).unwrap();
        self.store_backup(source, &into).await.unwrap()
    }

    /// Pauses the node's writes as for a group backup, and resumes them.
    async fn hold_and_release(&self, node: &Node) {
        let mut held = self
            .engine
            .capabilities()
            .write_barrier
            .unwrap()
            .hold_writes(node, Duration::from_secs(20))
            .await
            .unwrap();
        held.confirm().await.unwrap();
        held.release().await.unwrap();
    }
}

async fn user_in(node: &Node, database: &str) -> Client {
    let user = &node.plan.accounts.user;
    login(node, &user.user, user.password.reveal(), database).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_owners_keep_with_a_database_or_a_role_reaches_no_session_of_ours() {
    let fixture = postgres_fixture().await;
    let node = primary_with_tables(&fixture).await;
    let replica = fixture.replica(&node, 2).await;
    let kept = [
        "default_transaction_isolation = serializable",
        "default_transaction_read_only = on",
        "role = source",
        "search_path = nothing",
        "statement_timeout = 1",
        "lock_timeout = 1",
        "idle_in_transaction_session_timeout = 1",
        "idle_session_timeout = 1",
        "row_security = off",
        "standard_conforming_strings = off",
        "datestyle = German",
    ];
    let owner = admin_in(&node, "template1").await;
    for database in ["source", "postgres"] {
        for setting in kept {
            owner.batch_execute(&format!("ALTER DATABASE {database} SET {setting}")).await.unwrap();
        }
    }
    // The same settings for the administrator and the replication role.
    for role in ["mainstay", "mainstay_replication"] {
        owner
            .batch_execute(&format!(
                "ALTER ROLE {role} SET default_transaction_isolation = serializable"
            ))
            .await
            .unwrap();
        owner
            .batch_execute(&format!("ALTER ROLE {role} SET default_transaction_read_only = on"))
            .await
            .unwrap();
    }
    eventually("the replica has them too", || async {
        fixture.probe(&replica).await.lag_bytes == Some(0)
    })
    .await;
    for from in [&node, &replica] {
        let metadata = fixture.back_up_to_dir(from, from.plan.name.as_str()).await;
        assert_eq!(metadata.exact["tables.source"], 3, "{metadata:?}");
    }
    fixture.hold_and_release(&node).await;
    fixture.engine.capabilities().accounts.unwrap().ensure(&node).await.unwrap();
    assert_eq!(fixture.engine.configure(&node).await.unwrap(), ConfigureOutcome::Unchanged);
    fixture.replica(&node, 3).await;
    let log = std::fs::read_to_string(node.paths.log.join("postgresql.log")).unwrap();
    assert!(!log.contains("SCRAM-SHA-256"), "no verifier of a password is in the log");
}

/// Creates a database in `SQL_ASCII` with a table whose name is Latin-1, and a database whose own
/// name is not UTF-8.
async fn create_non_utf8_names(node: &Node) {
    let user = client(node).await;
    let create = |name: &str, encoding: &str| {
        format!(
            "CREATE DATABASE {name} ENCODING '{encoding}' LOCALE_PROVIDER libc LOCALE 'C' TEMPLATE template0"
        )
    };
    user.batch_execute(&create("old", "SQL_ASCII")).await.unwrap();
    user.batch_execute(&create("west", "LATIN1")).await.unwrap();
    let named = "DO $$ BEGIN EXECUTE 'CREATE TABLE \"caf' || convert_from('\\xe9'::bytea, 'SQL_ASCII') || '\" (a int)'; END $$";
    user_in(node, "old").await.batch_execute(named).await.unwrap();
    user_in(node, "west").await.batch_execute("CREATE DATABASE \"café\"").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn names_that_are_no_utf8_are_shown_escaped_and_stop_nothing() {
    let fixture = postgres_fixture().await;
    let node = primary_with_tables(&fixture).await;
    create_non_utf8_names(&node).await;
    let metadata = fixture.back_up_to_dir(&node, "encodings").await;
    assert_eq!(metadata.exact["tables.old"], 1, "{metadata:?}");
    assert_eq!(metadata.exact["tables.caf\\xe9"], 0);
    assert!(metadata.estimates.contains_key("live_rows.old.public.caf\\xe9"), "{metadata:?}");
    // Each database has a client, so that the write pause has to connect to each.
    let _in_old = user_in(&node, "old").await;
    let _in_west = user_in(&node, "west").await;
    fixture.hold_and_release(&node).await;
    fixture.engine.capabilities().accounts.unwrap().ensure(&node).await.unwrap();

    let backups = fixture.backups();
    let mut target = fixture.node("target", 1);
    target.exposure = Exposure::Isolated;
    let metadata = fixture
        .store_backup(
            backups.capture(&node, &Progress::default()).await.unwrap(),
            &target.paths.data,
        )
        .await
        .unwrap();
    assert_checks_pass(&backups.prepare_restore(&target, &metadata).await.unwrap());
    fixture.start(&target).await;
    assert_checks_pass(&backups.check_restore(&target, &metadata).await.unwrap());
    fixture.stop(&target).await;
    backups.finish_restore(&target).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_that_holds_every_connection_stops_neither_backup_nor_hold() {
    let fixture = postgres_fixture().await;
    let mut node = fixture.node("full", 1);
    node.plan.settings.insert("max_connections".into(), "20".into());
    fixture.engine.server().unwrap().bootstrap(&node).await.unwrap();
    fixture.start(&node).await;
    fixture.engine.capabilities().accounts.unwrap().ensure(&node).await.unwrap();
    for n in 1..=6 {
        client(&node).await.batch_execute(&format!("CREATE DATABASE d{n}")).await.unwrap();
    }
    let user = &node.plan.accounts.user;
    let mut pool = vec![];
    let refused = loop {
        match login(&node, &user.user, user.password.reveal(), "full").await {
            Ok(client) => pool.push(client),
            Err(e) => break e,
        }
    };
    assert_eq!(refused.code(), Some(&SqlState::TOO_MANY_CONNECTIONS));
    assert_eq!(fixture.probe(&node).await.state, EngineState::Ready);
    fixture.back_up_to_dir(&node, "full").await;
    fixture.hold_and_release(&node).await;

    // During the pause, a new connection to an unused database waits, and gets no error.
    pool.truncate(6);
    let held = fixture
        .engine
        .capabilities()
        .write_barrier
        .unwrap()
        .hold_writes(&node, Duration::from_secs(20))
        .await
        .unwrap();
    let entering = user_in(&node, "d3");
    tokio::pin!(entering);
    assert!(
        tokio::time::timeout(Duration::from_millis(500), &mut entering).await.is_err(),
        "it waits"
    );
    held.release().await.unwrap();
    entering.await.batch_execute("CREATE TABLE t (n int)").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn unlogged_tables_outlive_a_planned_stop_and_are_named_where_they_do_not() {
    let fixture = postgres_fixture().await;
    let node = primary_with_tables(&fixture).await;
    client(&node).await.batch_execute("CREATE UNLOGGED TABLE empty (n int)").await.unwrap();
    let replica = fixture.replica(&node, 2).await;
    fixture.engine.server().unwrap().before_stop(&node).await.unwrap();
    let name_of =
        |tables: &[UnloggedTable]| tables.iter().map(|t| t.name.clone()).collect::<Vec<_>>();
    let live = fixture.failover().unlogged_tables(&node).await.unwrap();
    assert_eq!(name_of(&live), ["source.public.u"]);
    assert!(live[0].bytes >= 5 * 8192, "{live:?}");
    for from in [&node, &replica] {
        assert_eq!(
            name_of(&fixture.back_up_to_dir(from, from.plan.name.as_str()).await.unlogged),
            ["source.public.u"],
            "{}",
            from.plan.name
        );
    }
    fixture.stop(&node).await;
    fixture.start(&node).await;
    assert_eq!(count(&node, "u").await, 1000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_a_replica_has_what_it_replayed_and_claims_no_more() {
    let fixture = postgres_fixture().await;
    let node = primary_with_tables(&fixture).await;
    let replica = fixture.replica(&node, 2).await;
    let source = fixture.backups().capture(&replica, &Progress::default()).await.unwrap();
    client(&node).await.batch_execute("INSERT INTO b VALUES (1)").await.unwrap();
    let written = fixture.probe(&node).await.position.unwrap().bytes;
    let on_replica = admin(&replica).await;
    let has_replayed = format!("SELECT pg_last_wal_replay_lsn() - '0/0' >= {written}");
    let caught_up = async {
        while !on_replica.query_one_scalar::<bool, _>(&has_replayed, &[]).await.unwrap() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), caught_up).await.unwrap();
    on_replica.batch_execute("SELECT pg_wal_replay_pause()").await.unwrap();
    let paused_at = mainstay_model::Time::from(jiff::Timestamp::now());
    const IS_PAUSED: &str = "SELECT pg_get_wal_replay_pause_state() = 'paused'";
    eventually("replay is paused", || async {
        on_replica.query_one_scalar::<bool, _>(IS_PAUSED, &[]).await.unwrap()
    })
    .await;
    client(&node).await.batch_execute("INSERT INTO b VALUES (2)").await.unwrap();

    let mut copy = fixture.node("copy", 1);
    let metadata = fixture.store_backup(source, &copy.paths.data).await.unwrap();
    assert!(metadata.as_of.unwrap() <= paused_at, "{metadata:?}");
    copy.exposure = Exposure::Isolated;
    assert_checks_pass(&fixture.backups().prepare_restore(&copy, &metadata).await.unwrap());
    fixture.start(&copy).await;
    assert_checks_pass(&fixture.backups().check_restore(&copy, &metadata).await.unwrap());
    fixture.stop(&copy).await;
    copy.exposure = Exposure::Served;
    fixture.start(&copy).await;
    assert_eq!(
        client(&copy).await.query_scalar::<i32, _>("SELECT n FROM b", &[]).await.unwrap(),
        [1]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_are_put_back_whole_and_nothing_is_taken_from_anybody() {
    let fixture = postgres_fixture().await;
    let node = fixture.primary("mended").await;
    let locked = "ALTER ROLE mended NOLOGIN CONNECTION LIMIT 0 VALID UNTIL '2020-01-01'";
    admin(&node).await.batch_execute(locked).await.unwrap();
    admin(&node)
        .await
        .batch_execute(
            "ALTER ROLE mainstay_replication CONNECTION LIMIT 0 VALID UNTIL '2020-01-01'",
        )
        .await
        .unwrap();
    let accounts = fixture.engine.capabilities().accounts.unwrap();
    accounts.ensure(&node).await.unwrap();
    let given =
        "CREATE ROLE team NOLOGIN; GRANT team TO mended; ALTER DATABASE mended OWNER TO team";
    client(&node).await.batch_execute(given).await.unwrap();
    accounts.ensure(&node).await.unwrap();
    let owner = "SELECT pg_get_userbyid(datdba)::text FROM pg_database WHERE datname = 'mended'";
    assert_eq!(admin(&node).await.query_one(owner, &[]).await.unwrap().get::<_, &str>(0), "team");
    fixture.replica(&node, 2).await;

    admin(&node).await.batch_execute("ALTER DATABASE mended RENAME TO better").await.unwrap();
    accounts.ensure(&node).await.unwrap();
    let named =
        "SELECT string_agg(datname, ' ' ORDER BY datname) FROM pg_database WHERE NOT datistemplate";
    assert_eq!(
        admin(&node).await.query_one(named, &[]).await.unwrap().get::<_, &str>(0),
        "better postgres"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replication_user_of_an_earlier_version_gets_to_read_all_rows() {
    let fixture = postgres_fixture().await;
    let node = fixture.primary("earlier").await;
    admin(&node)
        .await
        .batch_execute("CREATE ROLE feed REPLICATION; CREATE ROLE reader")
        .await
        .unwrap();
    let users = fixture.engine.capabilities().users.unwrap();
    for name in ["feed", "reader", "deleted"] {
        users.update_replication_rights(&node, name).await.unwrap();
    }
    let bypassing = "SELECT rolname::text FROM pg_roles WHERE rolbypassrls AND rolname IN ('feed', 'reader', 'deleted')";
    assert_eq!(
        admin(&node).await.query_scalar::<String, _>(bypassing, &[]).await.unwrap(),
        ["feed"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_page_is_named_by_the_backup_that_reads_it() {
    let fixture = postgres_fixture().await;
    let node = primary_with_tables(&fixture).await;
    let fill = "CREATE TABLE q AS SELECT g i, md5(g::text) b FROM generate_series(1, 60000) g; CREATE INDEX q_i ON q (i); \
                CREATE TABLE long AS SELECT string_agg(md5(g::text), '') t FROM generate_series(1, 9000) g";
    client(&node).await.batch_execute(fill).await.unwrap();
    // Nothing writes these pages again.
    client(&node).await.batch_execute("VACUUM (FREEZE) q, long").await.unwrap();
    assert_eq!(fixture.back_up_to_dir(&node, "sound").await.damaged, []);
    let toast = "(SELECT reltoastrelid FROM pg_class WHERE relname = 'long')";
    for (relation, page) in [("'q'", 40), ("'q'", 41), ("'q_i'", 3), (toast, 2)] {
        let path = format!("SELECT pg_relation_filepath({relation}::regclass)");
        let path: String = client(&node).await.query_one(&path, &[]).await.unwrap().get(0);
        let file = std::fs::File::options()
            .read(true)
            .write(true)
            .open(node.paths.data.join(path))
            .unwrap();
        let at = page * 8192 + 5000;
        let mut byte = [0];
        file.read_exact_at(&mut byte, at).unwrap();
        file.write_all_at(&[byte[0] ^ 8], at).unwrap();
    }
    let damaged = fixture.back_up_to_dir(&node, "damaged").await.damaged;
    let found: Vec<_> = damaged
        .iter()
        .map(|DamagedTable { name, blocks, count, .. }| (name.as_str(), blocks.clone(), *count))
        .collect();
    let wanted = [
        ("table source.public.q", vec![40, 41], 2),
        ("index source.public.q_i of table q", vec![3], 1),
        ("TOAST data of table source.public.long", vec![2], 1),
    ];
    assert!(found.len() == 3, "{damaged:?}");
    assert!(wanted.iter().all(|w| found.contains(w)), "{damaged:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dump_that_runs_for_hours_holds_up_no_hold() {
    let fixture = postgres_fixture().await;
    let node = primary_with_tables(&fixture).await;
    client(&node).await.batch_execute("CREATE DATABASE quiet").await.unwrap();
    let dump = client(&node).await;
    dump.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT count(*) FROM pg_database; SELECT count(*) FROM a")
        .await
        .unwrap();
    fixture.hold_and_release(&node).await;
    dump.batch_execute("SELECT count(*) FROM b; COMMIT").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_changes_every_row_or_fails() {
    let fixture = postgres_fixture().await;
    let node = fixture.primary("masked").await;
    let user = client(&node).await;
    let scripts = fixture.engine.capabilities().scripts.unwrap();
    user.batch_execute(
        "CREATE TABLE people (name text); INSERT INTO people VALUES ('Ada'), ('Bob')",
    )
    .await
    .unwrap();
    scripts.run(&node, "BEGIN; UPDATE people SET name = 'x'").await.unwrap();
    assert_eq!(
        count(&node, "people WHERE name = 'x'").await,
        2,
        "a transaction that was left open counts"
    );
    let hide = "ALTER TABLE people ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE POLICY none ON people USING (false)";
    user.batch_execute(hide).await.unwrap();
    let hidden = scripts.run(&node, "UPDATE people SET name = 'y'").await.unwrap_err();
    assert!(hidden.message.contains("row-level security"), "{hidden:?}");
}
