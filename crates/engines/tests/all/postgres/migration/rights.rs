//! Tests that each role sees and may do the same after a migration, by all three ways in.

use super::*;
use crate::postgres::dumps::run_tool;
use mainstay_drivers::migration::MigrationOptions;

/// An application in the style of PostgREST. `old` is the database's owner.
const APPLICATION: &str = r#"
CREATE ROLE keeper; CREATE ROLE viewer; CREATE ROLE visitor; CREATE ROLE "Back Office" BYPASSRLS; CREATE ROLE unrelated LOGIN;
CREATE ROLE web LOGIN NOINHERIT CONNECTION LIMIT 7 IN ROLE visitor; CREATE ROLE deploy LOGIN CREATEDB IN ROLE old;
GRANT pg_read_server_files TO "Back Office";
ALTER ROLE web SET app.tenant = 'a'; ALTER ROLE web IN DATABASE old SET search_path = api, public;
CREATE EXTENSION pgcrypto; REVOKE EXECUTE ON FUNCTION gen_random_bytes FROM PUBLIC; GRANT EXECUTE ON FUNCTION gen_random_bytes TO visitor;
CREATE SCHEMA api AUTHORIZATION keeper; GRANT USAGE ON SCHEMA api TO visitor, viewer;
CREATE TABLE notes (id serial PRIMARY KEY, body text, is_private bool); INSERT INTO notes VALUES (1, 'hello', false), (2, 'secret', true);
SELECT setval('notes_id_seq', 9);
ALTER TABLE notes OWNER TO keeper, ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY shared ON notes TO viewer USING (NOT is_private); CREATE POLICY own ON notes TO keeper USING (true);
GRANT SELECT ON notes TO viewer; GRANT SELECT (id), UPDATE (body) ON notes TO "Back Office" WITH GRANT OPTION;
CREATE VIEW api.board AS SELECT body FROM notes; ALTER VIEW api.board OWNER TO viewer; GRANT SELECT ON api.board TO visitor;
CREATE FUNCTION api.purge() RETURNS void LANGUAGE sql SECURITY DEFINER SET app.tenant = '1' AS 'DELETE FROM public.notes';
ALTER FUNCTION api.purge OWNER TO keeper; REVOKE ALL ON FUNCTION api.purge FROM PUBLIC;
CREATE TABLE audit (id int PRIMARY KEY); ALTER TABLE audit OWNER TO keeper; REVOKE UPDATE, DELETE ON audit FROM keeper;
CREATE TYPE mood AS ENUM ('glad'); REVOKE USAGE ON TYPE mood FROM PUBLIC;
SELECT lo_from_bytea(7, 'large'); ALTER LARGE OBJECT 7 OWNER TO keeper; GRANT SELECT ON LARGE OBJECT 7 TO visitor;
ALTER DEFAULT PRIVILEGES FOR ROLE keeper REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;
ALTER DEFAULT PRIVILEGES FOR ROLE keeper IN SCHEMA api GRANT SELECT ON TABLES TO visitor;
REVOKE ALL ON DATABASE old FROM PUBLIC; GRANT CONNECT ON DATABASE old TO web;
"#;

/// Lets the server say what each role may do, and who owns what.
const RIGHTS: &str = r#"
WITH roles AS (SELECT * FROM pg_roles WHERE rolname IN ('keeper', 'viewer', 'visitor', 'Back Office', 'web'))
SELECT fact FROM roles r, LATERAL (
    SELECT concat_ws(' ', relname, p) FROM pg_class c, unnest('{SELECT, INSERT, UPDATE, DELETE}'::text[]) p
     WHERE relname IN ('notes', 'board', 'audit') AND has_table_privilege(r.oid, c.oid, p)
    UNION SELECT 'owns ' || relname FROM pg_class WHERE relowner = r.oid AND relkind <> 't' AND relname !~ '^pg_'
    UNION SELECT 'owns ' || proname FROM pg_proc WHERE proowner = r.oid
    UNION SELECT 'passes on body' WHERE has_column_privilege(r.oid, 'public.notes'::regclass, 'body', 'UPDATE WITH GRANT OPTION')
    UNION SELECT proname FROM pg_proc p WHERE proname IN ('purge', 'gen_random_bytes') AND has_function_privilege(r.oid, p.oid, 'EXECUTE')
    UNION SELECT nspname || ' ' || p FROM pg_namespace n, unnest('{USAGE, CREATE}'::text[]) p
     WHERE nspname IN ('api', 'public') AND has_schema_privilege(r.oid, n.oid, p)
    UNION SELECT 'mood' WHERE has_type_privilege(r.oid, 'public.mood', 'USAGE')
    UNION SELECT p FROM unnest('{CONNECT, TEMP, CREATE}'::text[]) p WHERE has_database_privilege(r.oid, current_database(), p)
    UNION SELECT 'large object ' || lomacl::text FROM pg_largeobject_metadata WHERE lomowner = r.oid
    UNION SELECT 'new ' || defaclacl::text FROM pg_default_acl WHERE defaclrole = r.oid
    UNION SELECT 'in ' || g.rolname FROM roles g WHERE g.oid <> r.oid AND pg_has_role(r.oid, g.oid, 'MEMBER')
    UNION SELECT 'sets ' || unnest(setconfig) FROM pg_db_role_setting WHERE setrole = r.oid
    UNION SELECT concat_ws(' ', rolinherit, rolconnlimit)
) facts (what), concat(rolname, ': ', what) fact ORDER BY fact COLLATE "C""#;

async fn rights(node: &Node) -> Vec<String> {
    let admin = admin_in(node, node.plan.accounts.user.database.as_deref().unwrap()).await;
    admin.query(RIGHTS, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
}

async fn roles(node: &Node) -> String {
    let query = "SELECT coalesce(string_agg(rolname, ',' ORDER BY rolname), '') FROM pg_roles WHERE rolname !~ '^(pg_|new$|mainstay($|_re|_wr))'";
    admin(node).await.query_one(query, &[]).await.unwrap().get(0)
}

/// Starts a source whose user is a superuser, and a target.
async fn servers(fixture: &Fixture) -> (Node, Node) {
    let old = newest_primary(fixture, "postgres", "old").await.unwrap();
    admin(&old).await.batch_execute("ALTER ROLE old SUPERUSER").await.unwrap();
    run(&old, APPLICATION).await;
    (old, newest_primary(fixture, "postgres", "new").await.unwrap())
}

fn with_options(node: &Node, database: Option<&str>) -> Node {
    let mut node = node.clone();
    node.migration = MigrationOptions { with_roles: true, database: database.map(String::from) };
    node.plan.accounts.user.database =
        database.map(String::from).or(node.plan.accounts.user.database);
    node
}

/// Writes the source's roles and its database to one file.
async fn dump_file(fixture: &Fixture, old: &Node) -> PathBuf {
    let roles = run_tool(old, "pg_dumpall", &["--roles-only"], b"").await;
    let database = run_tool(old, "pg_dump", &["--create", "old"], b"").await;
    let file = fixture.dir.path().join("dump");
    std::fs::write(&file, [roles, database].concat()).unwrap();
    file
}

#[tokio::test(flavor = "multi_thread")]
async fn no_role_gains_a_right_and_with_roles_none_loses_one() {
    let fixture = postgres_fixture().await;
    let (old, new) = servers(&fixture).await;
    let migration = fixture.engine.capabilities().migration.unwrap();
    let from = source(&old);
    let expected = rights(&old).await;
    let file = dump_file(&fixture, &old).await;
    let mark = migration.stop_writes(&new, &from).await.unwrap();
    let progress = Progress::default();
    let bring = async |node: &Node, is_dump: bool| match is_dump {
        true => migration.load_dump(node, &file, &progress).await.unwrap().join("\n"),
        false => migration.copy(node, &from, &progress).await.unwrap().join("\n"),
    };
    for is_dump in [false, true] {
        let notes = bring(&new, is_dump).await;
        assert!(notes.contains("keep that owner: api.board, api.purge()"), "{notes}");
        assert!(notes.contains("the privileges of role visitor are not copied"), "{notes}");
        assert_eq!(roles(&new).await, "keeper,viewer", "{notes}");
        assert_eq!(query_value(&new, "SELECT string_agg(body, '') FROM api.board").await, "hello");
        let public = "has_function_privilege('public', 'api.purge()', 'EXECUTE') OR has_type_privilege('public', 'mood', 'USAGE')
            OR has_function_privilege('public', 'gen_random_bytes(int)', 'EXECUTE') OR has_database_privilege('public', 'new', 'TEMP')";
        assert_eq!(query_value(&new, public).await, "false");
        migration.clear_target(&new).await.unwrap();
        assert_eq!(roles(&new).await, "");
        assert_eq!(
            query_value(&new, "has_database_privilege('public', 'new', 'TEMP')").await,
            "true"
        );
    }

    let new = with_options(&new, None);
    let checks = format!("{:?}", migration.check(&new, Some(&from)).await.unwrap().checks);
    for named in [
        "lose BYPASSRLS: Back Office",
        "Back Office in pg_read_server_files",
        "of the cluster: deploy",
    ] {
        assert!(checks.contains(named), "{named}: {checks}");
    }
    bring(&new, false).await;
    assert_eq!(migration.compare(&new, &from, &mark, false).await.unwrap().notes, [""; 0]);
    run(&new, "GRANT INSERT ON notes TO visitor").await;
    let notes = migration.compare(&new, &from, &mark, false).await.unwrap().notes;
    assert_eq!(notes, ["only in the cluster: privileges on public.notes"]);

    let notes = bring(&new, true).await;
    for _ in 0..2 {
        migration.open_target(&new).await.unwrap();
        assert_eq!(migration.imported_logins(&new).await.unwrap(), ["deploy", "unrelated", "web"]);
    }
    assert_eq!(rights(&new).await, expected, "{notes}");
    assert_eq!(
        count(&new, "notes").await,
        2,
        "the cluster's user reads the tables of other owners"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_further_database_follows_its_source_and_stays_closed_meanwhile() {
    let fixture = postgres_fixture().await;
    let (old, first) = servers(&fixture).await;
    allow_logical_replication(&fixture, &old).await;
    let migration = fixture.engine.capabilities().migration.unwrap();
    let live = migration.live().unwrap();
    let from = source(&old);
    let progress = Progress::default();
    run(&first, "CREATE TABLE own AS SELECT 1 AS n; CREATE ROLE earlier; CREATE ROLE member IN ROLE earlier").await;
    let user = &first.plan.accounts.user;
    let is_open = async |database: &str| {
        login(&first, &user.user, user.password.reveal(), database).await.is_ok()
    };

    run(&first, "CREATE DATABASE used").await;
    let used = with_options(&first, Some("used"));
    run(&used, "CREATE TABLE late ()").await;
    assert!(
        migration.copy(&used, &from, &progress).await.unwrap_err().message.contains("not empty")
    );
    migration.clear_target(&used).await.unwrap();
    assert_eq!(count(&used, "late").await, 0, "a database that was not empty stays as it is");

    let new = with_options(&first, Some("second"));
    let file = dump_file(&fixture, &old).await;
    migration.load_dump(&new, &file, &progress).await.unwrap();
    assert_eq!(migration.count_target(&new).await.unwrap().rows, Some(2));
    assert!(!is_open("second").await);
    migration.clear_target(&new).await.unwrap();
    assert_eq!(roles(&first).await, "earlier,member");
    assert_eq!(count(&first, "pg_database WHERE datname = 'second'").await, 0);

    let before = migration.check(&new, Some(&from)).await.unwrap().source_state;
    live.follow(&new, &from, NAME, before.as_deref(), &progress).await.unwrap();
    run(&old, "INSERT INTO notes VALUES (3, 'later', true); INSERT INTO audit VALUES (1); DELETE FROM audit; GRANT INSERT ON audit TO visitor").await;
    let verified = live.verify(&new, &from, NAME, &progress).await.unwrap();
    run(&old, "REVOKE SELECT ON api.board FROM visitor").await;
    let mark = live.cut_over(&new, &from, NAME, &verified.mark).await.unwrap();
    assert_eq!(migration.compare(&new, &from, &mark, true).await.unwrap().notes, [""; 0]);
    assert!(!is_open("second").await);
    let own = "SELECT concat_ws(' ', n, rolbypassrls, pg_has_role('member', 'earlier', 'MEMBER')) FROM own, pg_roles WHERE rolname = 'new'";
    assert_eq!(query_value(&first, own).await, "1 f t");
    live.detach(&new, NAME).await.unwrap();
    migration.open_target(&new).await.unwrap();
    live.clean_up_source(&new, &from, NAME, before.as_deref()).await.unwrap();
    assert_eq!(rights(&new).await, rights(&old).await);
    assert_eq!(count(&new, "notes").await, 3);
    assert_eq!(migration.imported_logins(&new).await.unwrap(), ["deploy", "web"]);
    let all = "Back Office,deploy,earlier,keeper,member,viewer,visitor,web";
    assert_eq!(roles(&first).await, all);

    let third = with_options(&first, Some("third"));
    migration.copy(&third, &from, &progress).await.unwrap();
    assert_eq!(migration.imported_logins(&third).await.unwrap(), [""; 0]);
    migration.clear_target(&third).await.unwrap();
    assert_eq!(roles(&first).await, all, "the roles of an earlier migration stay");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_another_cluster_has_revoked_stays_revoked() {
    let fixture = postgres_fixture().await;
    let (old, new) = servers(&fixture).await;
    for node in [&old, &new] {
        let maintenance = fixture.engine.capabilities().maintenance.unwrap();
        maintenance.maintain(node).await.unwrap();
        let create = "CREATE ROLE bi IN ROLE mainstay_read_all_data";
        admin(node).await.batch_execute(create).await.unwrap();
        maintenance.maintain(node).await.unwrap();
    }
    let revoke = "REVOKE SELECT ON notes FROM mainstay_read_all_data;
        GRANT SELECT (id) ON notes TO mainstay_read_all_data";
    run(&old, revoke).await;
    let migration = fixture.engine.capabilities().migration.unwrap();
    migration.copy(&new, &source(&old), &Progress::default()).await.unwrap();
    fixture.engine.capabilities().maintenance.unwrap().maintain(&new).await.unwrap();
    let reads = "has_table_privilege('bi', 'audit', 'SELECT'), has_table_privilege('bi', 'notes', 'SELECT'),
        has_column_privilege('bi', 'notes', 'id', 'SELECT')";
    assert_eq!(query_value(&new, reads).await, "(t,f,t)");
}
