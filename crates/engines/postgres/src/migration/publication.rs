//! Manages what a live migration sets up at the source: a publication, and replica identities for
//! tables without a key.
//!
//! PostgreSQL refuses `UPDATE` and `DELETE` in a published table without a replica identity. So
//! each table and partition is published separately, after it has one, and is removed from the
//! publication when it loses it. The comment of the publication stores the identities that were
//! changed.
//!
//! `name` is always `mainstay_<operation ID>`, so it needs no quotes. The publication, the
//! replication slot, the event trigger and the schema of its function all have this name.

use super::{
    FROM_USER_TABLES, OriginalSource,
    content::is_among,
    logical_readiness::{HAS_IDENTITY, is_replicable},
    login::{self, CLUSTER, Login, do_block, query_json, query_text},
    psql_session::PsqlSession,
    qualified_name::{QualifiedName, quoted_name},
};
use crate::connect::{connect_admin, literal, sql};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::migrating::SOURCE;
use mainstay_model::{Error, ErrorCode};
use std::{collections::BTreeSet, time::Duration};

/// How often a statement is tried while another session locks its table.
const MAX_LOCK_ATTEMPTS: u32 = 60;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Returns a `FROM` clause for the rows `r` of `pg_publication_rel` that publish the table `c`: its
/// own, or that of its partitioned table. `OFFSET` forces an index lookup: the server's statistics
/// do not know the new rows, so it would read all of them for each table.
pub(super) fn memberships_sql(name: &str) -> String {
    format!(
        "FROM (SELECT xmin, prpubid FROM pg_publication_rel WHERE prrelid = c.oid
               UNION ALL SELECT xmin, prpubid FROM pg_publication_rel WHERE c.relispartition AND prrelid = pg_partition_root(c.oid) OFFSET 0) r
          JOIN pg_publication p ON p.oid = r.prpubid WHERE p.pubname = '{name}'"
    )
}

/// Returns a PL/pgSQL statement that removes the tables without a replica identity from the
/// publication. It needs a variable `lost`.
fn unpublish_keyless_sql(name: &str) -> String {
    format!(
        "FOR lost IN SELECT c.oid FROM pg_publication p JOIN pg_publication_rel r ON r.prpubid = p.oid JOIN pg_class c ON c.oid = r.prrelid
             WHERE p.pubname = '{name}' AND c.relkind = 'r' AND NOT {HAS_IDENTITY}
LOOP EXECUTE format('ALTER PUBLICATION {name} DROP TABLE ONLY %s', lost); END LOOP;"
    )
}

/// Creates an empty publication and, if the user may, an event trigger. The trigger unpublishes a
/// table in the transaction that drops the table's key.
pub(super) async fn create(node: &Node, from: &Login, name: &str) -> Result<()> {
    let body = format!(
        "DECLARE lost regclass; BEGIN {} EXCEPTION WHEN OTHERS THEN NULL; END",
        unpublish_keyless_sql(name)
    );
    let guard = format!(
        "BEGIN
    CREATE SCHEMA {name};
    CREATE FUNCTION {name}.release() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS {};
    CREATE EVENT TRIGGER {name} ON ddl_command_end WHEN TAG IN ('ALTER TABLE', 'DROP INDEX') EXECUTE FUNCTION {name}.release();
EXCEPTION WHEN insufficient_privilege THEN NULL; END",
        literal(&body)
    );
    query_text(
        node,
        from.clone(),
        SOURCE,
        &format!("CREATE PUBLICATION {name};\n{}", do_block(&guard)),
    )
    .await
    .map(drop)
}

/// Fails if the publication was dropped, or no longer has all operations, rows and columns. It also
/// unpublishes the tables that lost their replica identity, in case no event trigger does that.
pub(super) async fn require_unchanged(source: &mut PsqlSession, name: &str) -> Result<()> {
    let statements = format!(
        "SET lock_timeout = '2s'; {}
SELECT to_json(EXISTS (SELECT FROM pg_publication p WHERE pubname = '{name}' AND pubinsert AND pubupdate AND pubdelete AND pubtruncate
    AND NOT EXISTS (SELECT FROM pg_publication_rel r WHERE prpubid = p.oid AND jsonb_strip_nulls(to_jsonb(r)) ?| '{{prqual,prattrs}}')));",
        do_block(&format!("DECLARE lost regclass; BEGIN {} END", unpublish_keyless_sql(name)))
    );
    if source.query_json(&statements).await? {
        return Ok(());
    }
    let message = format!(
        "the publication {name} was changed or dropped at the source, so changes may be missing; start the migration again"
    );
    Err(Error::integrity(message).with_code(ErrorCode::PublicationChanged))
}

/// Lists the tables that could be replicated, but are not published.
pub(super) async fn unpublished_tables(
    node: &Node,
    from: &Login,
    name: &str,
) -> Result<Vec<QualifiedName>> {
    tables_on_both_sides(
        node,
        from,
        &format!("NOT EXISTS (SELECT {}) AND {}", memberships_sql(name), is_replicable()),
    )
    .await
}

pub(super) async fn unreplicable_tables(node: &Node, from: &Login) -> Result<Vec<QualifiedName>> {
    tables_on_both_sides(node, from, &format!("NOT {}", is_replicable())).await
}

/// Lists the source's tables `c` that meet the condition and also exist in the cluster.
async fn tables_on_both_sides(
    node: &Node,
    from: &Login,
    condition: &str,
) -> Result<Vec<QualifiedName>> {
    let tables = format!(
        "SELECT coalesce(json_agg(json_build_array(n.nspname, c.relname)), '[]') {FROM_USER_TABLES} AND c.relkind = 'r'"
    );
    let in_source: Vec<QualifiedName> =
        query_json(node, from.clone(), SOURCE, &format!("{tables} AND {condition};")).await?;
    let in_cluster: BTreeSet<QualifiedName> =
        query_json(node, login::target(node), CLUSTER, &format!("{tables};")).await?;
    Ok(in_source.into_iter().filter(|table| in_cluster.contains(table)).collect())
}

/// Publishes the tables, each in its own transaction. The first lock blocks no writer, and waits
/// long enough for autovacuum to be cancelled. A table without a replica identity first gets
/// `FULL`, and its old setting is recorded.
pub(super) async fn add_tables(
    node: &Node,
    from: &Login,
    name: &str,
    tables: &[QualifiedName],
) -> Result<()> {
    let body = format!(
        "DECLARE t regclass; old text; BEGIN
FOR t IN SELECT c.oid {FROM_USER_TABLES} AND {} AND NOT EXISTS (SELECT {}) LOOP
    SET LOCAL lock_timeout = '3s';
    EXECUTE format('LOCK TABLE ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', t);
    SET LOCAL lock_timeout = '300ms';
    SELECT c.relreplident INTO old FROM pg_class c WHERE c.oid = t AND NOT {HAS_IDENTITY};
    IF FOUND THEN
        EXECUTE format('ALTER TABLE ONLY %s REPLICA IDENTITY FULL', t);
        EXECUTE format('COMMENT ON PUBLICATION {name} IS %L', {} || jsonb_build_object(t::oid::text, old));
    END IF;
    EXECUTE format('ALTER PUBLICATION {name} ADD TABLE ONLY %s', t);
    COMMIT;
END LOOP; END",
        is_among(tables),
        memberships_sql(name),
        changed_identities_sql(name)
    );
    run_with_retries(node, from, &do_block(&body)).await
}

/// Returns an expression for the original replica identities, as JSON with the OID of each table as
/// the key.
fn changed_identities_sql(name: &str) -> String {
    format!(
        "coalesce((SELECT obj_description(oid, 'pg_publication') FROM pg_publication WHERE pubname = '{name}'), '{{}}')::jsonb"
    )
}

/// Returns a write that changes nothing. Its commit flushes all earlier WAL, and the server sends
/// only flushed WAL.
pub(super) fn flush_wal_sql(name: &str) -> String {
    let comment = format!(
        "EXECUTE format('COMMENT ON PUBLICATION {name} IS %L', {});",
        changed_identities_sql(name)
    );
    do_block(&format!(
        "BEGIN SET LOCAL synchronous_commit = local; SET LOCAL lock_timeout = '2s'; {comment} END"
    ))
}

/// Drops the slots and the publication, and restores the replica identities.
pub(super) async fn remove(
    node: &Node,
    from: &Login,
    name: &str,
    original: &OriginalSource,
) -> Result<()> {
    const SYSTEM: &str = "SELECT system_identifier::text FROM pg_control_system()";
    let system: String = connect_admin(node)
        .await?
        .query_one_scalar(SYSTEM, &[])
        .await
        .map_err(sql("reading the identity of the cluster"))?;
    // Each table has a slot of its own while it is copied. Those slots remain if the source was
    // unreachable when the subscription was dropped.
    let slot = format!(
        "FROM pg_replication_slots WHERE (slot_name = '{name}' OR slot_name::text ~ '^pg_[0-9]+_sync_[0-9]+_{system}$')"
    );
    let statements = format!(
        "SET lock_timeout = '2s';
SELECT pg_terminate_backend(active_pid), pg_sleep(0.5) {slot} AND active_pid IS NOT NULL;
SELECT pg_drop_replication_slot(slot_name) {slot};
DROP SCHEMA IF EXISTS {name} CASCADE;
{}
DROP PUBLICATION IF EXISTS {name};",
        do_block(&restore_identities_sql(name, original))
    );
    let hint = format!(
        "to remove what is left there, run: SELECT pg_drop_replication_slot('{name}'); DROP PUBLICATION {name}; \
         DROP SCHEMA IF EXISTS {name} CASCADE"
    );
    run_with_retries(node, from, &statements).await.map_err(|e| e.with_hint(hint))
}

/// Returns a PL/pgSQL block that restores the replica identities. The publication first stops
/// publishing, or updates would fail. If it no longer exists, `original` has the identities.
fn restore_identities_sql(name: &str, original: &OriginalSource) -> String {
    let surveyed = original.keyless.iter().map(|table| {
        (quoted_name(&(table.schema.clone(), table.name.clone())), table.identity.clone().into())
    });
    format!(
        "DECLARE t regclass; old text; BEGIN
IF EXISTS (SELECT FROM pg_publication WHERE pubname = '{name}') THEN ALTER PUBLICATION {name} SET (publish = ''); COMMIT; END IF;
FOR t, old IN SELECT c.oid, k.value FROM pg_class c JOIN (
        SELECT key::oid AS id, value FROM jsonb_each_text({}) UNION SELECT to_regclass(key)::oid, value FROM jsonb_each_text({})) k
        ON k.id = c.oid WHERE c.relreplident = 'f' LOOP
    SET LOCAL lock_timeout = '3s';
    EXECUTE format('LOCK TABLE ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', t);
    SET LOCAL lock_timeout = '300ms';
    EXECUTE format('ALTER TABLE ONLY %s REPLICA IDENTITY %s', t, CASE old WHEN 'n' THEN 'NOTHING' ELSE 'DEFAULT' END);
    COMMIT;
END LOOP; END",
        changed_identities_sql(name),
        literal(&serde_json::Value::Object(surveyed.collect()).to_string())
    )
}

/// Runs the statements, and retries while another session locks one of their tables.
async fn run_with_retries(node: &Node, from: &Login, statements: &str) -> Result<()> {
    let mut attempts = 1;
    loop {
        match query_text(node, from.clone(), SOURCE, statements).await {
            Err(e) if e.code == ErrorCode::SourceLocked && attempts < MAX_LOCK_ATTEMPTS => {
                tokio::time::sleep(RETRY_INTERVAL).await
            }
            result => return result.map(drop),
        }
        attempts += 1;
    }
}
