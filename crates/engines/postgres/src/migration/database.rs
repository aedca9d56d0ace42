//! Prepares the database that a migration fills, empties it after a failure, and opens it at the
//! end.
//!
//! With `--into`, a migration fills a *further database* while the cluster serves its others. No
//! client may connect to that database meanwhile, and the migration logs in as [`LOADER`], so that
//! the cluster's user needs no additional right. `Record::Created` says that the migration created
//! the database, and `Record::Claimed` that it found it empty; only then may a failure drop or
//! empty it.

use super::{
    FROM_USER_TABLES, jobs, locale,
    login::{self, LOADER, OWNERS, do_block},
    policies,
    record::Record,
    rights::{self, roles::drop_role},
    settings,
    target::{connect_if_exists, connect_target, connect_target_or_default},
    unreplicated,
};
use crate::{
    Postgres,
    access::ADMIN,
    accounts::create_database_statement,
    connect::{connect_admin, ident, literal, sql},
    login_role::ensure_role,
    monitoring,
};
use mainstay_drivers::{Result, engine::Node, users::DatabaseManager};
use mainstay_model::{
    Error, ErrorCode, error::sanitize, migration::MigrationCheck, text::pluralize,
};
use serde::de::IgnoredAny;

const COUNT_RELATIONS: &str = "
SELECT count(*)
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE n.nspname !~ '^pg_'
    AND n.nspname <> 'information_schema'
    AND c.relkind IN ('r', 'p', 'v', 'm', 'S', 'f')
    AND NOT EXISTS (
        SELECT
        FROM pg_depend d
        WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'e'
    )";

/// Counts all objects of users, except schemas, extensions and default privileges.
const COUNT_OBJECTS: &str = "
SELECT count(*)
FROM pg_shdepend s JOIN pg_database b ON b.oid = s.dbid
WHERE b.datname = current_database()
    AND s.deptype = 'o'
    AND s.classid NOT IN ('pg_namespace'::regclass, 'pg_extension'::regclass, 'pg_default_acl'::regclass)
    AND NOT EXISTS (SELECT FROM pg_depend d WHERE (d.classid, d.objid, d.deptype) = (s.classid, s.objid, 'e'))";

/// Checks that the database is empty, as an existing one is never overwritten.
pub(super) async fn check_is_empty(node: &Node) -> Result<MigrationCheck> {
    const NAME: &str = "target";
    let (database, query, fix, admin) = match &node.migration.database {
        Some(name) => {
            let database = format!("the database {}", sanitize(name));
            let Some(admin) = connect_if_exists(node).await? else {
                return Ok(MigrationCheck::ok(NAME, format!("{database} is created")));
            };
            (database, COUNT_OBJECTS, "give the further database another name", admin)
        }
        None => (
            "the database of the cluster".to_string(),
            COUNT_RELATIONS,
            "create a new cluster for the migration, or migrate into a further database",
            connect_target(node).await?,
        ),
    };
    let objects: i64 = admin
        .query_one_scalar(query, &[])
        .await
        .map_err(sql("counting the tables of the cluster"))?;
    Ok(match objects.unsigned_abs() {
        0 => MigrationCheck::ok(NAME, format!("{database} is empty")),
        count => {
            let finding = format!("{database} is not empty: it has {}", pluralize(count, "object"));
            MigrationCheck::stop(NAME, finding, fix)
        }
    })
}

/// Removes what an earlier attempt has left, and makes the database ready for the copy.
pub(super) async fn prepare(node: &Node) -> Result<()> {
    clear(node).await?;
    // Among other rights, this grants the user the right to set `session_replication_role`.
    monitoring::repair(node).await?;
    let Some(name) = &node.migration.database else { return record_original(node).await };
    let admin = connect_admin(node).await?;
    if connect_if_exists(node).await?.is_none() {
        // Nobody can connect between its creation and the lock.
        let create = create_database_statement(name, &node.plan.accounts.user.user);
        Record::Created.write(node, &true).await?;
        if let Err(e) = admin.batch_execute(&format!("{create} CONNECTION LIMIT 0")).await {
            // Somebody else may have created it just now.
            if e.as_db_error().is_some() {
                Record::Created.remove(node).await?;
            }
            return Err(sql(&format!("creating database {}", sanitize(name)))(e));
        }
    }
    record_original(node).await?;
    lock(node, name).await?;
    // Clients could write between the first check and the lock, so the check is repeated. Once the
    // database is claimed, a failure empties it.
    let check = check_is_empty(node).await?;
    if let Some(fix) = check.fix {
        let message = format!("{}; {fix}", check.detail);
        return Err(Error::conflict(ErrorCode::MigrationNotPossible, message));
    }
    Record::Claimed.write(node, &true).await?;
    settings::restore_original(node).await
}

async fn extension_names(node: &Node) -> Result<Vec<String>> {
    const NAMES: &str = "SELECT extname::text FROM pg_extension";
    let admin = connect_target(node).await?;
    admin.query_scalar(NAMES, &[]).await.map_err(sql("listing the extensions"))
}

/// Records what the empty database has, and what [`clear`] keeps or restores.
async fn record_original(node: &Node) -> Result<()> {
    let extensions = extension_names(node).await?;
    Record::Extensions.write(node, &extensions).await?;
    rights::record_original(node).await
}

/// Creates [`LOADER`], lets no other role connect, and ends the sessions of clients.
async fn lock(node: &Node, name: &str) -> Result<()> {
    const ACTION: &str = "closing the database to clients";
    let admin = connect_admin(node).await?;
    ensure_role(&admin, LOADER, "LOGIN BYPASSRLS", &login::loader_password(node)).await?;
    let user = ident(&node.plan.accounts.user.user);
    let database = ident(name);
    let revoke_all = do_block(&format!(
        "DECLARE grantee text; BEGIN
    FOR grantee IN SELECT a.grantee::regrole::text FROM pg_database, aclexplode(datacl) a WHERE datname = {name} AND a.grantee <> 0 LOOP
        EXECUTE format('REVOKE CONNECT ON DATABASE %I FROM %s CASCADE', {name}, grantee);
    END LOOP; END",
        name = literal(name)
    ));
    let mut statements = format!(
        "GRANT {user} TO {LOADER}; REVOKE CONNECT ON DATABASE {database} FROM PUBLIC; {revoke_all}
         GRANT CONNECT ON DATABASE {database} TO {LOADER};"
    );
    if exists(node, Record::Created).await? {
        statements += &format!("ALTER DATABASE {database} CONNECTION LIMIT -1");
    }
    admin.batch_execute(&statements).await.map_err(sql(ACTION))?;
    end_sessions(node, &format!("usename NOT IN ('{ADMIN}', '{LOADER}')")).await
}

/// Lets the cluster's user into a further database, to change its tables during a live migration,
/// or locks it out again.
pub(super) async fn admit_user(node: &Node, is_admitted: bool) -> Result<()> {
    let Some(name) = &node.migration.database else { return Ok(()) };
    if !is_admitted {
        return lock(node, name).await;
    }
    let user = ident(&node.plan.accounts.user.user);
    let grant = format!("GRANT CONNECT ON DATABASE {} TO {user}", ident(name));
    connect_admin(node).await?.batch_execute(&grant).await.map_err(sql("opening the database"))
}

async fn end_sessions(node: &Node, condition: &str) -> Result<()> {
    let terminate = format!(
        "SELECT pg_terminate_backend(pid, 10000)
         FROM pg_stat_activity
         WHERE datname = {} AND backend_type = 'client backend' AND {condition}",
        literal(login::database(node))
    );
    connect_admin(node).await?.batch_execute(&terminate).await.map_err(sql("ending sessions"))
}

async fn exists(node: &Node, record: Record) -> Result<bool> {
    Ok(record.read::<IgnoredAny>(node).await?.is_some())
}

/// Removes everything that a migration has created, but no extension that the database had before.
/// A further database that the migration has not found empty keeps its content.
pub(super) async fn clear(node: &Node) -> Result<()> {
    let is_further = node.migration.database.is_some();
    if is_further && exists(node, Record::Created).await? {
        DatabaseManager::remove(&Postgres::PLAIN, node, login::database(node)).await?;
    }
    if is_further && connect_if_exists(node).await?.is_none() {
        Record::remove_all(node).await?;
    } else if !is_further || exists(node, Record::Claimed).await? {
        drop_objects(node).await?;
        settings::restore_original(node).await?;
    }
    locale::undo(node).await?;
    drop_helpers(node).await?;
    rights::undo(node).await?;
    policies::revoke_bypass_rls(node).await?;
    Record::Jobs.remove(node).await?;
    Record::Extensions.remove(node).await?;
    Record::Claimed.remove(node).await
}

/// Drops the migration's temporary roles.
async fn drop_helpers(node: &Node) -> Result<()> {
    let admin = connect_target_or_default(node).await?;
    for name in [LOADER, OWNERS] {
        drop_role(&admin, node, name).await?;
    }
    Ok(())
}

async fn drop_objects(node: &Node) -> Result<()> {
    const ACTION: &str = "emptying the database of the cluster";
    const PUBLIC: &str = "DO $$ BEGIN IF to_regnamespace('public') IS NULL THEN
        CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO PUBLIC; END IF; END $$;
        ALTER SCHEMA public OWNER TO pg_database_owner";
    // TimescaleDB cleans up its catalogue in an event trigger.
    const WITH_TRIGGERS: &str =
        "SELECT set_config(name, 'on', false) FROM pg_settings WHERE name = 'event_triggers'";
    let user = literal(&node.plan.accounts.user.user);
    // A statement continues after its tool was killed, and holds its locks.
    end_sessions(node, &format!("usename IN ({user}, '{LOADER}') AND state <> 'idle'")).await?;
    let admin = connect_target(node).await?;
    for statement in [WITH_TRIGGERS.to_string(), drop_tables_sql(&user)] {
        admin.batch_execute(&statement).await.map_err(sql(ACTION))?;
    }
    unreplicated::drop_large_objects(node).await?;
    let kept = match Record::Extensions.read::<Vec<String>>(node).await? {
        Some(names) => names,
        None => extension_names(node).await?,
    };
    for statement in [drop_others_sql(&user, &kept), PUBLIC.to_string()] {
        admin.batch_execute(&statement).await.map_err(sql(ACTION))?;
    }
    Ok(())
}

/// Returns a condition that the role `owner` is one with which a migration creates objects.
fn is_ours_sql(user: &str, owner: &str) -> String {
    format!("(pg_has_role({user}, {owner}, 'USAGE') OR pg_get_userbyid({owner}) = '{LOADER}')")
}

/// Returns a statement that drops each table in its own transaction, as the server has room for
/// only a few thousand locks. Chunks are dropped with their hypertable. Rows that the user has
/// added to the tables of extensions are deleted.
fn drop_tables_sql(user: &str) -> String {
    let is_ours = is_ours_sql(user, "c.relowner");
    do_block(&format!(
        "DECLARE statement text; BEGIN
FOR statement IN (SELECT format('DROP TABLE IF EXISTS %I.%I CASCADE', n.nspname, c.relname) {FROM_USER_TABLES} AND {is_ours}
                   ORDER BY c.relispartition DESC, c.oid DESC)
    UNION ALL (SELECT format('DELETE FROM %s %s', c.oid::regclass, x.condition)
                 FROM pg_extension e, unnest(e.extconfig, e.extcondition) x(id, condition) JOIN pg_class c ON c.oid = x.id
                WHERE c.relkind = 'r' AND pg_get_userbyid(c.relowner) = current_user AND has_table_privilege({user}, c.oid, 'DELETE')
                  AND e.extname <> 'pg_cron'
                ORDER BY c.oid DESC) LOOP
    SET LOCAL synchronous_commit = off;
    EXECUTE statement;
    COMMIT;
END LOOP; END"
    ))
}

/// Returns a statement that drops the remaining objects, the newest first. `DROP OWNED` would also
/// revoke the user's rights on the whole server, and the memberships that it has granted.
/// The `kept` extensions stay, with their schemas.
fn drop_others_sql(user: &str, kept: &[String]) -> String {
    let kept = kept.iter().map(|name| literal(name)).collect::<Vec<_>>().join(", ");
    let is_ours = is_ours_sql(user, "s.refobjid");
    do_block(&format!(
        "DECLARE owned record; object record; BEGIN
FOR owned IN SELECT s.classid, s.objid FROM pg_shdepend s JOIN pg_database d ON d.oid = s.dbid
              WHERE d.datname = current_database() AND s.deptype = 'o' AND {is_ours}
                AND s.classid NOT IN ('pg_default_acl'::regclass, 'pg_user_mapping'::regclass)
                AND NOT EXISTS (SELECT FROM pg_depend p WHERE (p.classid, p.objid, p.objsubid) = (s.classid, s.objid, 0) AND p.deptype IN ('e', 'i'))
                AND NOT EXISTS (SELECT FROM pg_extension e WHERE e.extname = ANY (ARRAY[{kept}]::name[])
                                   AND (s.classid, s.objid) IN ((e.tableoid, e.oid), ('pg_namespace'::regclass::oid, e.extnamespace)))
              ORDER BY s.objid DESC LOOP
    SELECT * INTO object FROM pg_identify_object(owned.classid, owned.objid, 0);
    CONTINUE WHEN object.identity IS NULL OR object.identity ~ '^pg_temp' OR (object.type, object.identity) = ('schema', 'public');
    SET LOCAL synchronous_commit = off;
    EXECUTE format('DROP %s %s CASCADE',
        CASE object.type WHEN 'aggregate' THEN 'routine' WHEN 'statistics object' THEN 'statistics' ELSE object.type END, object.identity);
    COMMIT;
END LOOP; END"
    ))
}

/// Ends the migration: clients may connect, and scheduled jobs start. Repeatable.
pub(super) async fn open(node: &Node) -> Result<()> {
    // Nothing may drop the database from here on.
    Record::Created.remove(node).await?;
    Record::Claimed.remove(node).await?;
    drop_helpers(node).await?;
    rights::finish(node).await?;
    if let Some(name) = &node.migration.database {
        // This gives the database users that are assigned to it their rights.
        DatabaseManager::create(&Postgres::PLAIN, node, name).await?;
    }
    jobs::start(node).await?;
    Record::remove_all(node).await
}
