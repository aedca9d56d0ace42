//! What a live migration sets up at the source: a publication, and replica identities for tables
//! without a key.
//!
//! PostgreSQL refuses `UPDATE` and `DELETE` in a published table without a replica identity. So
//! each table and partition is published by itself, after it has one, and leaves the publication
//! when it loses it. The comment of the publication has the identities that were changed.

use super::{
    OWN, OriginalSource,
    content::{Name, among, quoted},
    logical_readiness::{HAS_IDENTITY, followable},
    login::{self, CLUSTER, Login, ask, block, read},
    psql_session::PsqlSession,
    target::target,
};
use crate::connect::{literal, sql};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::migrating::SOURCE;
use mainstay_model::{Error, ErrorCode};
use std::{collections::BTreeSet, time::Duration};

/// How often a table is locked anew where somebody else uses it.
const LOCK_TRIES: u32 = 60;
const TRY_EVERY: Duration = Duration::from_millis(500);

/// The rows `r` of `pg_publication_rel` that publish the table `c`: its own, or that of its
/// partitioned table. `OFFSET` makes the server look each up by its index: its statistics know
/// nothing of the new rows, and it would read all of them for each table.
pub(super) fn memberships(name: &str) -> String {
    format!(
        "FROM (SELECT xmin, prpubid FROM pg_publication_rel WHERE prrelid = c.oid
               UNION ALL SELECT xmin, prpubid FROM pg_publication_rel WHERE c.relispartition AND prrelid = pg_partition_root(c.oid) OFFSET 0) r
          JOIN pg_publication p ON p.oid = r.prpubid WHERE p.pubname = '{name}'"
    )
}

/// A statement of PL/pgSQL that takes tables without a replica identity out of the publication. It
/// needs a variable `lost`.
fn release(name: &str) -> String {
    format!(
        "FOR lost IN SELECT c.oid FROM pg_publication p JOIN pg_publication_rel r ON r.prpubid = p.oid JOIN pg_class c ON c.oid = r.prrelid
             WHERE p.pubname = '{name}' AND c.relkind = 'r' AND NOT {HAS_IDENTITY}
LOOP EXECUTE format('ALTER PUBLICATION {name} DROP TABLE ONLY %s', lost); END LOOP;"
    )
}

/// Without tables. Where the user may create an event trigger, a table leaves it in the transaction
/// that takes its key away.
pub(super) async fn create(node: &Node, from: &Login, name: &str) -> Result<()> {
    let body = format!(
        "DECLARE lost regclass; BEGIN {} EXCEPTION WHEN OTHERS THEN NULL; END",
        release(name)
    );
    let guard = format!(
        "BEGIN
    CREATE SCHEMA {name};
    CREATE FUNCTION {name}.release() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS {};
    CREATE EVENT TRIGGER {name} ON ddl_command_end WHEN TAG IN ('ALTER TABLE', 'DROP INDEX') EXECUTE FUNCTION {name}.release();
EXCEPTION WHEN insufficient_privilege THEN NULL; END",
        literal(&body)
    );
    ask(node, from.clone(), SOURCE, &format!("CREATE PUBLICATION {name};\n{}", block(&guard)))
        .await
        .map(drop)
}

/// An error if somebody has changed what is published. Does the work of the event trigger, where
/// there is none.
pub(super) async fn watch(source: &mut PsqlSession, name: &str) -> Result<()> {
    let statements = format!(
        "SET lock_timeout = '2s'; {}
SELECT to_json(EXISTS (SELECT FROM pg_publication p WHERE pubname = '{name}' AND pubinsert AND pubupdate AND pubdelete AND pubtruncate
    AND NOT EXISTS (SELECT FROM pg_publication_rel r WHERE prpubid = p.oid AND jsonb_strip_nulls(to_jsonb(r)) ?| '{{prqual,prattrs}}')));",
        block(&format!("DECLARE lost regclass; BEGIN {} END", release(name)))
    );
    if source.read(&statements).await? {
        return Ok(());
    }
    let sentence = format!(
        "the publication {name} was changed or dropped at the source, so changes may be missing; start the migration again"
    );
    Err(Error::integrity(sentence).with_code(ErrorCode::PublicationChanged))
}

/// Tables that could be followed and are not.
pub(super) async fn unpublished(node: &Node, from: &Login, name: &str) -> Result<Vec<Name>> {
    on_both_sides(
        node,
        from,
        &format!("NOT EXISTS (SELECT {}) AND {}", memberships(name), followable()),
    )
    .await
}

pub(super) async fn unfollowable(node: &Node, from: &Login) -> Result<Vec<Name>> {
    on_both_sides(node, from, &format!("NOT {}", followable())).await
}

/// The source's tables `c` that meet the condition, as far as the cluster has them.
async fn on_both_sides(node: &Node, from: &Login, condition: &str) -> Result<Vec<Name>> {
    let tables = format!(
        "SELECT coalesce(json_agg(json_build_array(n.nspname, c.relname)), '[]') {OWN} AND c.relkind = 'r'"
    );
    let theirs: Vec<Name> =
        read(node, from.clone(), SOURCE, &format!("{tables} AND {condition};")).await?;
    let ours: BTreeSet<Name> =
        read(node, login::target(node), CLUSTER, &format!("{tables};")).await?;
    Ok(theirs.into_iter().filter(|table| ours.contains(table)).collect())
}

/// One transaction for each table. The first lock waits long enough for autovacuum to give way, and
/// holds no writer up.
pub(super) async fn add(node: &Node, from: &Login, name: &str, tables: &[Name]) -> Result<()> {
    let body = format!(
        "DECLARE t regclass; old text; BEGIN
FOR t IN SELECT c.oid {OWN} AND {} AND NOT EXISTS (SELECT {}) LOOP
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
        among(tables),
        memberships(name),
        changed_identities(name)
    );
    retry(node, from, &block(&body)).await
}

/// As JSON: the earlier identity by the OID of its table.
fn changed_identities(name: &str) -> String {
    format!(
        "coalesce((SELECT obj_description(oid, 'pg_publication') FROM pg_publication WHERE pubname = '{name}'), '{{}}')::jsonb"
    )
}

/// A write that changes nothing. Its commit puts all earlier WAL on disk, and only that is sent.
pub(super) fn touch(name: &str) -> String {
    let comment = format!(
        "EXECUTE format('COMMENT ON PUBLICATION {name} IS %L', {});",
        changed_identities(name)
    );
    block(&format!(
        "BEGIN SET LOCAL synchronous_commit = local; SET LOCAL lock_timeout = '2s'; {comment} END"
    ))
}

/// Leaves the source as it was.
pub(super) async fn remove(
    node: &Node,
    from: &Login,
    name: &str,
    before: &OriginalSource,
) -> Result<()> {
    const SYSTEM: &str = "SELECT system_identifier::text FROM pg_control_system()";
    let system: String = target(node)
        .await?
        .query_one_scalar(SYSTEM, &[])
        .await
        .map_err(sql("reading the identity of the cluster"))?;
    // Each table has a slot of its own while it is copied. Those stay if the source was away when
    // the cluster let go of it.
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
        block(&restore_identities(name, before))
    );
    let by_hand = format!(
        "to remove what is left there, run: SELECT pg_drop_replication_slot('{name}'); DROP PUBLICATION {name}; \
         DROP SCHEMA IF EXISTS {name} CASCADE"
    );
    retry(node, from, &statements).await.map_err(|e| e.with_hint(by_hand))
}

/// The publication first stops to publish, or updates would fail. The survey knows the identities
/// if it is gone.
fn restore_identities(name: &str, before: &OriginalSource) -> String {
    let surveyed = before.keyless.iter().map(|table| {
        (quoted(&(table.schema.clone(), table.name.clone())), table.identity.clone().into())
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
        changed_identities(name),
        literal(&serde_json::Value::Object(surveyed.collect()).to_string())
    )
}

/// Tables that somebody uses at that moment are locked a moment later.
async fn retry(node: &Node, from: &Login, statements: &str) -> Result<()> {
    let mut tries = 1;
    loop {
        match ask(node, from.clone(), SOURCE, statements).await {
            Err(e) if e.code == ErrorCode::SourceLocked && tries < LOCK_TRIES => {
                tokio::time::sleep(TRY_EVERY).await
            }
            done => return done.map(drop),
        }
        tries += 1;
    }
}
