//! Moves a copied table from its staging schema to its final schema, and undoes that.
//!
//! The staging schema's comment names the final schema. A second schema holds the replaced table.
//! It is created in the same transaction as the move, with the table's final name as its comment,
//! so a repeated call sees that the move is done.

use super::{
    super::connect::{Session, connect_admin_by_name, ident, literal, sql},
    database,
    delegate::{self, Task},
    execute_atomically,
    find::{find_table, list_tables, unlogged_error},
    links::{self, Parent},
    only_table, qualified, rows, schema_comment, staging, table_oid,
};
use crate::{cells::first_column, survey::TABLES_LISTED};
use mainstay_drivers::{Result, engine::Node, extract::ExtractSpec};
use mainstay_engine_support::tables::{table_busy, table_exists, table_needed};
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata};
use tokio_postgres::error::SqlState;

/// Returns the name of the schema that holds the replaced table.
fn replaced_schema(spec: &ExtractSpec) -> String {
    format!("{}_old", spec.stage)
}

/// Checks that the table can be restored, and returns its estimated rows. No instance of the backup
/// runs yet, so the table is looked up in the backup's metadata, which lists the largest tables.
pub(super) async fn check(
    target: &Node,
    metadata: &BackupMetadata,
    spec: &ExtractSpec,
    table: &str,
) -> Result<Option<u64>> {
    let database = database(target, spec);
    let session = connect_admin_by_name(target, database).await?;
    let wanted = spec.rename.as_deref().unwrap_or(table);
    if [table, wanted].iter().any(|name| name.is_empty() || name.contains('\0')) {
        return Err(Error::invalid("table", "the name of a table cannot be empty"));
    }
    let database_in_backup = database_in_backup(target, metadata, spec);
    let estimate = find_estimate(metadata, database_in_backup, table);
    // The metadata has the name with its schema. Without it, an unqualified name is in `public`.
    let (schema, name) =
        estimate.map_or(table, |(full, _)| full).split_once('.').unwrap_or(("public", table));
    if metadata
        .unlogged
        .iter()
        .any(|unlogged| unlogged.name == format!("{database_in_backup}.{schema}.{name}"))
    {
        return Err(unlogged_error(&format!("{schema}.{name}"), "it"));
    }
    let full_name = format!("{schema}.{}", spec.rename.as_deref().unwrap_or(name));
    match list_tables(&session).await?.iter().find(|other| other.full() == full_name) {
        Some(_) if !spec.replace => return Err(table_exists(&full_name)),
        Some(current) => require_no_dependants(&session, current.id, &full_name).await?,
        None => {}
    }
    Ok(estimate.map(|(_, rows)| rows))
}

/// Fails if the table was probably unlogged at the target time of a point-in-time restore. A live
/// table must be unlogged now, and must have been unlogged or absent in the backup. For a dropped
/// table, the backup decides.
pub(super) async fn check_replay(
    target: &Node,
    metadata: &BackupMetadata,
    spec: &ExtractSpec,
    table: &str,
) -> Result<()> {
    const IS_UNLOGGED: &str = "SELECT relpersistence = 'u' FROM pg_class WHERE oid = $1";
    let session = connect_admin_by_name(target, database(target, spec)).await?;
    let all_tables = list_tables(&session).await?;
    let live = find_table(table, &all_tables).ok();
    let name = match live {
        Some(live) => live.full(),
        None if table.contains('.') => table.to_string(),
        None => format!("public.{table}"),
    };
    let database = database_in_backup(target, metadata, spec);
    let mut is_unlogged =
        metadata.unlogged.iter().any(|unlogged| unlogged.name == format!("{database}.{name}"));
    if let Some(live) = live {
        // The metadata of a database with many tables omits the small ones.
        let tables = metadata.exact.get(&format!("tables.{database}")).copied().unwrap_or_default();
        let may_be_logged =
            tables > TABLES_LISTED as u64 || find_estimate(metadata, database, &name).is_some();
        let is_unlogged_now: bool = session
            .query_one_scalar(IS_UNLOGGED, &[&live.id])
            .await
            .map_err(sql("looking at the table"))?;
        is_unlogged = is_unlogged_now && (is_unlogged || !may_be_logged);
    }
    if is_unlogged {
        let hint = "if it was logged at that time, restore that time to a new cluster";
        return Err(unlogged_error(&name, "it").with_hint(hint));
    }
    Ok(())
}

/// Returns the name that the database has in the backup's metadata.
fn database_in_backup<'a>(
    target: &'a Node,
    metadata: &'a BackupMetadata,
    spec: &'a ExtractSpec,
) -> &'a str {
    spec.database
        .as_deref()
        .or_else(|| metadata.names.get("database").map(String::as_str))
        .unwrap_or(database(target, spec))
}

/// Fails if a parent, a view or a foreign key needs the table. This is the early form of
/// [`require_droppable`], which reads only the catalogue and does not lock the table.
async fn require_no_dependants(session: &Session, table: u32, full_name: &str) -> Result<()> {
    const NEEDED_BY: &str = "
        SELECT pg_describe_object('pg_class'::regclass, r.ev_class, 0)
        FROM pg_depend d JOIN pg_rewrite r ON r.oid = d.objid
        WHERE d.classid = 'pg_rewrite'::regclass
            AND d.refclassid = 'pg_class'::regclass
            AND d.refobjid = $1
            AND r.ev_class <> $1
            AND r.rulename = '_RETURN'
        UNION
        SELECT pg_describe_object('pg_constraint'::regclass, oid, 0)
        FROM pg_constraint
        WHERE confrelid = $1
            AND conrelid <> $1
            AND conparentid = 0
            AND conrelid NOT IN (SELECT relid FROM pg_partition_tree($1::oid::regclass))";
    if let Some(parent) = Parent::list_for(session, table).await?.first() {
        return Err(table_needed(full_name, &parent.describe()));
    }
    let others = session
        .query(NEEDED_BY, &[&table])
        .await
        .map_err(sql("looking for what needs the table"))?;
    let others: Vec<&str> = first_column(&others)?;
    if others.is_empty() { Ok(()) } else { Err(table_needed(full_name, &others.join(", "))) }
}

/// Looks up the table's full name and its rows, which the backup has under
/// `live_rows.<database>.<schema>.<table>`.
fn find_estimate<'a>(
    metadata: &'a BackupMetadata,
    database: &str,
    table_name: &str,
) -> Option<(&'a str, u64)> {
    let prefix = format!("live_rows.{database}.");
    let lookup = |wanted: &str| {
        metadata.estimates.iter().find_map(|(key, rows)| {
            key.strip_prefix(&prefix).filter(|name| *name == wanted).map(|name| (name, *rows))
        })
    };
    lookup(table_name).or_else(|| lookup(&format!("public.{table_name}")))
}

/// Moves the copy to its final schema. A copy with a parent is then attached.
pub(super) async fn publish(target: &Node, spec: &ExtractSpec) -> Result<()> {
    let session = connect_admin_by_name(target, database(target, spec)).await?;
    let full_name = match schema_comment(&session, &replaced_schema(spec)).await? {
        Some(full_name) => full_name,
        None => move_into_place(&session, spec).await?,
    };
    let Some(table) = table_oid(&session, &full_name).await? else { return Ok(()) };
    let Some(attach) = links::pending_attach(&session, spec, table).await? else { return Ok(()) };
    let owner = delegate_session(target, spec).await?;
    execute_all(&owner, &["SET lock_timeout = '10s'".into(), attach]).await
}

/// Opens a session for attaching or detaching a table, which runs the functions of a partition key.
async fn delegate_session(target: &Node, spec: &ExtractSpec) -> Result<Session> {
    let database = database(target, spec);
    let node = delegate::create(target, database, &spec.stage, Task::Tables { roles: &[] }).await?;
    rows::owner_session(node, database).await
}

/// Moves the copy in one transaction, so that clients see the old table until the commit, and then
/// the new one. Returns its full name.
async fn move_into_place(session: &Session, spec: &ExtractSpec) -> Result<String> {
    let stage = spec.stage.as_str();
    let old_schema = replaced_schema(spec);
    let deleted =
        || Error::conflict(ErrorCode::CopyGone, "the copy was deleted before it got its name");
    let schema = schema_comment(session, stage).await?.ok_or_else(deleted)?;
    let (table, name) = only_table(session, stage).await?.ok_or_else(deleted)?;
    let full_name = qualified(&schema, &name);
    // Clients of the old table queue behind this transaction, so it must not wait long for its
    // lock.
    session
        .batch_execute("BEGIN; SET LOCAL lock_timeout = '10s'")
        .await
        .map_err(sql("publishing the copy"))?;
    let schemas = [
        format!("CREATE SCHEMA {}", ident(&old_schema)),
        format!("COMMENT ON SCHEMA {} IS {}", ident(&old_schema), literal(&full_name)),
    ];
    execute_all(session, &schemas).await?;
    if let Some(existing) = table_oid(session, &full_name).await? {
        if !spec.replace {
            return Err(table_exists(&format!("{schema}.{name}")));
        }
        require_droppable(session, existing, &full_name).await?;
        // From here on, the old table is locked and its sequences do not advance.
        execute_all(session, &staging::stage_statements(session, existing, &old_schema).await?)
            .await?;
        execute_all(session, &links::advance_sequence_statements(session, table, existing).await?)
            .await?;
    }
    const OWNER: &str = "SELECT relowner::regrole::text FROM pg_class WHERE oid = $1";
    let owner: String =
        session.query_one_scalar(OWNER, &[&table]).await.map_err(sql("reading the owner"))?;
    for staged in staging::list(session, stage).await? {
        // A schema that was dropped with the table must be usable for the table's owner.
        let mut statements = vec![format!(
            "CREATE SCHEMA IF NOT EXISTS {} AUTHORIZATION {owner}",
            ident(&staged.home)
        )];
        statements.extend(rename_statements(session, &staged.name, &staged.home).await?);
        execute_all(session, &statements).await?;
        let moves = staging::move_statements(session, table, &staged.name, &staged.home).await?;
        execute_all(session, &moves).await?;
    }
    session.batch_execute("COMMIT").await.map_err(sql("publishing the copy"))?;
    Ok(full_name)
}

async fn execute_all(session: &Session, statements: &[String]) -> Result<()> {
    session.batch_execute(&statements.join(";\n")).await.map_err(publish_error)
}

/// Converts an error. A lock timeout becomes one that is retried.
fn publish_error(e: tokio_postgres::Error) -> Error {
    match e.code() {
        Some(&SqlState::LOCK_NOT_AVAILABLE) => table_busy(),
        _ => sql("publishing the copy")(e),
    }
}

/// Fails if views, foreign keys or a parent need the table that is replaced, as they would be lost
/// with it. It drops the table and rolls that back, so it must run in a transaction.
async fn require_droppable(session: &Session, table: u32, full_name: &str) -> Result<()> {
    if let Some(parent) = Parent::list_for(session, table).await?.first() {
        return Err(table_needed(full_name, &parent.describe()));
    }
    let result = session
        .batch_execute(&format!(
            "SAVEPOINT mainstay; DROP TABLE {full_name}; ROLLBACK TO SAVEPOINT mainstay"
        ))
        .await;
    result.map_err(|e| match e.as_db_error() {
        Some(db_error) if e.code() == Some(&SqlState::DEPENDENT_OBJECTS_STILL_EXIST) => {
            table_needed(
                full_name,
                &db_error
                    .detail()
                    .unwrap_or(db_error.message())
                    .lines()
                    .collect::<Vec<_>>()
                    .join(", "),
            )
        }
        _ => publish_error(e),
    })
}

/// Returns the statements that rename the copy's indexes, sequences, partitions and statistics
/// objects whose names are taken in the final schema. A new name is the start of the old one,
/// followed by the end of the staging schema's name.
async fn rename_statements(session: &Session, stage: &str, schema: &str) -> Result<Vec<String>> {
    const TAKEN: &str = "
         SELECT format(
             'ALTER TABLE %s RENAME TO %I',
             c.oid::regclass,
             left(c.relname::text, 50) || '_' || right($1::text, 6)
         )
         FROM pg_class c
         JOIN pg_namespace n ON n.oid = c.relnamespace
         JOIN pg_class t ON t.relname = c.relname
         JOIN pg_namespace s ON s.oid = t.relnamespace
         WHERE n.nspname = $1::text
             AND s.nspname = $2::text
             AND c.relkind IN ('r', 'p', 'i', 'I', 'S')
         UNION ALL
         SELECT format(
             'ALTER STATISTICS %I.%I RENAME TO %I',
             $1::text, c.stxname,
             left(c.stxname::text, 50) || '_' || right($1::text, 6)
         )
         FROM pg_statistic_ext c
         JOIN pg_namespace n ON n.oid = c.stxnamespace
         JOIN pg_statistic_ext t ON t.stxname = c.stxname
         JOIN pg_namespace s ON s.oid = t.stxnamespace
         WHERE n.nspname = $1::text AND s.nspname = $2::text";
    let rows =
        session.query(TAKEN, &[&stage, &schema]).await.map_err(sql("looking for names in use"))?;
    first_column(&rows)
}

/// Drops the copy, and moves the replaced table back.
pub(super) async fn withdraw(target: &Node, spec: &ExtractSpec) -> Result<()> {
    let session = connect_admin_by_name(target, database(target, spec)).await?;
    let stage = spec.stage.as_str();
    let old_schema = replaced_schema(spec);
    let mut statements = vec![];
    // This schema exists only if the copy was moved into place.
    if let Some(full_name) = schema_comment(&session, &old_schema).await? {
        let schema = schema_comment(&session, stage).await?.unwrap_or_else(|| "public".into());
        if let Some(table) = table_oid(&session, &full_name).await? {
            for parent in Parent::list_for(&session, table).await? {
                let owner = delegate_session(target, spec).await?;
                owner
                    .batch_execute(&parent.detach(&full_name))
                    .await
                    .map_err(sql("detaching the copy"))?;
            }
        }
        statements.push(format!("DROP TABLE IF EXISTS {full_name}"));
        let replaced = only_table(&session, &old_schema).await?;
        for old in staging::list(&session, &old_schema).await? {
            let home = if old.name == old_schema { &schema } else { &old.home };
            if let Some((table, _)) = &replaced {
                statements
                    .extend(staging::move_statements(&session, *table, &old.name, home).await?);
            }
        }
        for old in staging::list(&session, &old_schema).await? {
            statements.push(format!("DROP SCHEMA {}", ident(&old.name)));
        }
    }
    statements.extend(drop_staging_statements(&session, spec).await?);
    execute_atomically(&session, "removing the copy", &statements).await
}

async fn drop_staging_statements(session: &Session, spec: &ExtractSpec) -> Result<Vec<String>> {
    let mut statements = staging::drop_statements(session, &spec.stage).await?;
    statements.push(format!("DROP SCHEMA IF EXISTS {}", ident(&links::attach_schema(spec))));
    Ok(statements)
}

/// Drops the replaced table and the staging schemas.
pub(super) async fn finish(target: &Node, spec: &ExtractSpec) -> Result<()> {
    let session = connect_admin_by_name(target, database(target, spec)).await?;
    let mut statements = staging::drop_statements(&session, &replaced_schema(spec)).await?;
    statements.extend(drop_staging_statements(&session, spec).await?);
    execute_atomically(&session, "deleting what was replaced", &statements).await
}
