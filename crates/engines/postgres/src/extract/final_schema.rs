//! Moves a copied table from its staging schema to its final schema, and undoes that.
//!
//! The staging schema's comment names the final schema. A second schema holds the replaced table.
//! It is created in the same transaction as the move, with the table's final name as its comment,
//! so a repeated call sees that the move is done.

use super::{
    super::connect::{Session, connect_admin_by_name, ident, literal, sql},
    at_once, database, existing,
    find::{no_rows, tables},
    links::{self, Parent},
    moves, note, only_table, qualified, rows,
};
use crate::cells::first_column;
use mainstay_drivers::{Result, engine::Node, extract::ExtractSpec};
use mainstay_engine_support::tables::{table_busy, table_exists, table_needed};
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata};
use tokio_postgres::error::SqlState;

fn replaced(part: &ExtractSpec) -> String {
    format!("{}_old", part.stage)
}

/// Which table is meant is certain only when the backup runs. Until then its facts, which list the
/// largest, have to do.
pub(super) async fn check(
    target: &Node,
    facts: &BackupMetadata,
    part: &ExtractSpec,
    table: &str,
) -> Result<Option<u64>> {
    let database = database(target, part);
    let session = connect_admin_by_name(target, database).await?;
    let wanted = part.rename.as_deref().unwrap_or(table);
    if [table, wanted].iter().any(|name| name.is_empty() || name.contains('\0')) {
        return Err(Error::invalid("table", "the name of a table cannot be empty"));
    }
    let then = part
        .database
        .as_deref()
        .or_else(|| facts.names.get("database").map(String::as_str))
        .unwrap_or(database);
    let listed = listed(facts, then, table);
    let (schema, name) =
        listed.map_or(table, |(full, _)| full).split_once('.').unwrap_or(("public", table));
    if facts.unlogged.iter().any(|unlogged| unlogged.name == format!("{then}.{schema}.{name}")) {
        return Err(no_rows(&format!("{schema}.{name}"), "it"));
    }
    let place = format!("{schema}.{}", part.rename.as_deref().unwrap_or(name));
    match tables(&session).await?.iter().find(|t| t.full() == place) {
        Some(_) if !part.replace => return Err(table_exists(&place)),
        Some(current) => seems_unneeded(&session, current.id, &place).await?,
        None => {}
    }
    Ok(listed.map(|(_, rows)| rows))
}

/// As much of [`can_go`] as is known without locking the table.
async fn seems_unneeded(session: &Session, table: u32, place: &str) -> Result<()> {
    const NEEDED_BY: &str = "
SELECT pg_describe_object('pg_class'::regclass, r.ev_class, 0) FROM pg_depend d JOIN pg_rewrite r ON r.oid = d.objid
 WHERE d.classid = 'pg_rewrite'::regclass AND d.refclassid = 'pg_class'::regclass AND d.refobjid = $1 AND r.ev_class <> $1 AND r.rulename = '_RETURN'
UNION SELECT pg_describe_object('pg_constraint'::regclass, oid, 0) FROM pg_constraint WHERE confrelid = $1 AND conrelid <> $1 AND conparentid = 0
   AND conrelid NOT IN (SELECT relid FROM pg_partition_tree($1::oid::regclass))";
    if let Some(parent) = Parent::all_of(session, table).await?.first() {
        return Err(table_needed(place, &parent.relation()));
    }
    let others = session
        .query(NEEDED_BY, &[&table])
        .await
        .map_err(sql("looking for what needs the table"))?;
    let others: Vec<&str> = first_column(&others)?;
    if others.is_empty() { Ok(()) } else { Err(table_needed(place, &others.join(", "))) }
}

/// The table's full name and its rows, counted as `live_rows.<database>.<schema>.<table>`.
fn listed<'a>(facts: &'a BackupMetadata, database: &str, typed: &str) -> Option<(&'a str, u64)> {
    let prefix = format!("live_rows.{database}.");
    let of = |wanted: &str| {
        facts.estimates.iter().find_map(|(key, rows)| {
            key.strip_prefix(&prefix).filter(|name| *name == wanted).map(|n| (n, *rows))
        })
    };
    of(typed).or_else(|| of(&format!("public.{typed}")))
}

/// A copy with a parent is attached in a second step, by the cluster's user.
pub(super) async fn publish(target: &Node, part: &ExtractSpec) -> Result<()> {
    let session = connect_admin_by_name(target, database(target, part)).await?;
    let place = match note(&session, &replaced(part)).await? {
        Some(place) => place,
        None => give_name(&session, part).await?,
    };
    let Some(table) = existing(&session, &place).await? else { return Ok(()) };
    let Some(attach) = links::to_attach(&session, part, table).await? else { return Ok(()) };
    let owner = rows::session(target.clone(), database(target, part)).await?;
    run(&owner, &["SET lock_timeout = '10s'".into(), attach]).await
}

/// Everybody sees the old table until the commit, and the new one from then on. The reply is its
/// full name.
async fn give_name(session: &Session, part: &ExtractSpec) -> Result<String> {
    let stage = part.stage.as_str();
    let old = replaced(part);
    let gone =
        || Error::conflict(ErrorCode::CopyGone, "the copy was deleted before it got its name");
    let schema = note(session, stage).await?.ok_or_else(gone)?;
    let (table, name) = only_table(session, stage).await?.ok_or_else(gone)?;
    let place = qualified(&schema, &name);
    // Whoever waits behind this for the old table waits no longer.
    session
        .batch_execute("BEGIN; SET LOCAL lock_timeout = '10s'")
        .await
        .map_err(sql("publishing the copy"))?;
    let schemas = [
        format!("CREATE SCHEMA {}", ident(&old)),
        format!("COMMENT ON SCHEMA {} IS {}", ident(&old), literal(&place)),
        format!("CREATE SCHEMA IF NOT EXISTS {}", ident(&schema)),
    ];
    run(session, &schemas).await?;
    if let Some(existing) = existing(session, &place).await? {
        if !part.replace {
            return Err(table_exists(&format!("{schema}.{name}")));
        }
        can_go(session, existing, &place).await?;
        // From here on it is locked, and its sequences stand still.
        run(session, &moves(session, existing, &old).await?).await?;
        run(session, &links::advance_sequences(session, table, existing).await?).await?;
    }
    run(session, &renames(session, stage, &schema).await?).await?;
    run(session, &moves(session, table, &schema).await?).await?;
    session.batch_execute("COMMIT").await.map_err(sql("publishing the copy"))?;
    Ok(place)
}

async fn run(session: &Session, statements: &[String]) -> Result<()> {
    session.batch_execute(&statements.join(";\n")).await.map_err(busy)
}

/// A table that is in use is tried again.
fn busy(e: tokio_postgres::Error) -> Error {
    match e.code() {
        Some(&SqlState::LOCK_NOT_AVAILABLE) => table_busy(),
        _ => sql("publishing the copy")(e),
    }
}

/// An error if views, foreign keys or a parent need the table that is replaced: they would be lost
/// with it.
async fn can_go(session: &Session, table: u32, place: &str) -> Result<()> {
    if let Some(parent) = Parent::all_of(session, table).await?.first() {
        return Err(table_needed(place, &parent.relation()));
    }
    let tried = session
        .batch_execute(&format!(
            "SAVEPOINT mainstay; DROP TABLE {place}; ROLLBACK TO SAVEPOINT mainstay"
        ))
        .await;
    tried.map_err(|e| match e.as_db_error() {
        Some(said) if e.code() == Some(&SqlState::DEPENDENT_OBJECTS_STILL_EXIST) => table_needed(
            place,
            &said.detail().unwrap_or(said.message()).lines().collect::<Vec<_>>().join(", "),
        ),
        _ => busy(e),
    })
}

/// Indexes, sequences, partitions and statistics objects whose names others have there already get
/// another one.
async fn renames(session: &Session, stage: &str, schema: &str) -> Result<Vec<String>> {
    const TAKEN: &str =
        "SELECT format('ALTER TABLE %s RENAME TO %I', c.oid::regclass, left(c.relname::text, 50) || '_' || right($1::text, 6))
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
        JOIN pg_class t ON t.relname = c.relname JOIN pg_namespace s ON s.oid = t.relnamespace
       WHERE n.nspname = $1::text AND s.nspname = $2::text AND c.relkind IN ('r', 'p', 'i', 'I', 'S')
       UNION ALL SELECT format('ALTER STATISTICS %I.%I RENAME TO %I', $1::text, c.stxname, left(c.stxname::text, 50) || '_' || right($1::text, 6))
        FROM pg_statistic_ext c JOIN pg_namespace n ON n.oid = c.stxnamespace
        JOIN pg_statistic_ext t ON t.stxname = c.stxname JOIN pg_namespace s ON s.oid = t.stxnamespace
       WHERE n.nspname = $1::text AND s.nspname = $2::text";
    let rows =
        session.query(TAKEN, &[&stage, &schema]).await.map_err(sql("looking for names in use"))?;
    first_column(&rows)
}

pub(super) async fn withdraw(target: &Node, part: &ExtractSpec) -> Result<()> {
    let session = connect_admin_by_name(target, database(target, part)).await?;
    let stage = part.stage.as_str();
    let old = replaced(part);
    let mut statements = vec![];
    if let Some(place) = note(&session, &old).await? {
        let schema = note(&session, stage).await?.unwrap_or_else(|| "public".into());
        if let Some(table) = existing(&session, &place).await? {
            // Like attaching, this runs the functions of a partition key.
            for parent in Parent::all_of(&session, table).await? {
                let owner = rows::session(target.clone(), database(target, part)).await?;
                owner
                    .batch_execute(&parent.detach(&place))
                    .await
                    .map_err(sql("detaching the copy"))?;
            }
        }
        statements.push(format!("DROP TABLE IF EXISTS {place}"));
        if let Some((table, _)) = only_table(&session, &old).await? {
            statements.extend(moves(&session, table, &schema).await?);
        }
        statements.push(format!("DROP SCHEMA {}", ident(&old)));
    }
    statements.push(format!(
        "DROP SCHEMA IF EXISTS {}, {} CASCADE",
        ident(stage),
        ident(&links::attaching(part))
    ));
    at_once(&session, "removing the copy", &statements).await
}

pub(super) async fn finish(target: &Node, part: &ExtractSpec) -> Result<()> {
    let session = connect_admin_by_name(target, database(target, part)).await?;
    let drop = |schema: &str| format!("DROP SCHEMA IF EXISTS {} CASCADE", ident(schema));
    at_once(
        &session,
        "deleting what was replaced",
        &[drop(&part.stage), drop(&replaced(part)), drop(&links::attaching(part))],
    )
    .await
}
