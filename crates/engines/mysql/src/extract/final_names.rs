//! Renames copied tables from their staging names to their final names, and undoes that.
//!
//! A list table in the same database holds both names of each copy. It is renamed in the same
//! statement, so its own name shows a repeated call whether the rename has happened. A replaced
//! table is kept under another name until the operation finishes.
//!
//! The list is filled last. So if a failover loses the end of a copy, the new primary lacks the
//! names too, which shows that the copy is incomplete.

use super::{
    DOING, OF_TABLES, counters, database, definition::rename_triggers, full, here, unquoted,
};
use crate::{
    config::pair,
    connect::{LOCK_WAIT_TIMEOUT, Session, ident, literal, reading, server_error},
};
use mainstay_drivers::{Result, engine::Node, extract::ExtractSpec, wait::Wait};
use mainstay_engine_support::tables::{
    database_exists, database_replaced, table_busy, table_exists, table_needed,
};
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata, error::sanitize};
use std::time::Duration;

const TABLE_EXISTS: u16 = 1050;
const LONGEST_NAME: usize = 64;
/// The comment of a list whose database was created for the copy.
const CREATED: &str = "database created for this copy";

/// Checks that the copy can get its final name, and returns the estimated number of rows. Which
/// table is meant is certain only once the backup runs, so this relies on the tables that its
/// metadata lists.
pub(super) async fn check(
    target: &Node,
    facts: &BackupMetadata,
    part: &ExtractSpec,
) -> Result<Option<u64>> {
    let mut session = here(target).await?;
    let own = database(target, part);
    if part.rename.as_ref().is_some_and(|name| name.chars().count() > LONGEST_NAME) {
        return Err(Error::invalid(
            "rename",
            format!("a name can have at most {LONGEST_NAME} characters"),
        ));
    }
    let Some(typed) = &part.name else {
        if part.replace {
            return Err(database_replaced());
        }
        let name = part.rename.as_deref().unwrap_or(own);
        return if names(&mut session, name).await?.is_empty() {
            Ok(None)
        } else {
            Err(database_exists(name))
        };
    };
    if typed.is_empty() || part.rename.as_ref().is_some_and(String::is_empty) {
        return Err(Error::invalid("table", "the name of a table cannot be empty"));
    }
    let typed = unquoted(typed);
    let within = format!("{own}.{typed}");
    let listed = [&typed, &within].into_iter().find_map(|name| Some((name, rows(facts, name)?)));
    let guessed = if typed.contains('.') { &typed } else { &within };
    let (schema, name) =
        listed.map_or(guessed, |(name, _)| name).split_once('.').unwrap_or((own, typed.as_str()));
    let name = part.rename.as_deref().unwrap_or(name);
    if !part.replace && !kind(&mut session, schema, name).await?.is_empty() {
        return Err(table_exists(&format!("{schema}.{name}")));
    }
    if part.replace {
        is_replaced(&mut session, schema, name, true).await?;
    }
    Ok(listed.map(|(_, rows)| rows))
}

/// Returns a table's estimated rows. Their key is `live_rows.<database>.<table>`, followed by `#`
/// and a name for each partition.
fn rows(facts: &BackupMetadata, full: &str) -> Option<u64> {
    let is_of = |key: &str| {
        key.strip_prefix("live_rows.").and_then(|name| name.split('#').next()) == Some(full)
    };
    let counts: Vec<u64> =
        facts.estimates.iter().filter(|(key, _)| is_of(key)).map(|(_, rows)| *rows).collect();
    (!counts.is_empty()).then(|| counts.iter().sum())
}

/// Returns the `TABLE_TYPE` of the table or view with this name. It is empty if there is none.
async fn kind(session: &mut Session, database: &str, name: &str) -> Result<String> {
    let database = literal(database);
    let name = literal(name);
    let kind = format!(
        "SELECT TABLE_TYPE FROM information_schema.TABLES WHERE TABLE_SCHEMA = {database} AND TABLE_NAME = {name}"
    );
    session.one("looking for the table", &kind).await
}

/// Returns the names of all tables and views of a database, which may not exist.
pub(super) async fn names(session: &mut Session, database: &str) -> Result<Vec<String>> {
    let all = format!(
        "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = {}",
        literal(database)
    );
    Ok(session.rows("listing the tables", &all).await?.into_iter().flatten().flatten().collect())
}

/// The list table of a copy.
struct List {
    database: String,
    /// Whether the tables have their final names.
    is_published: bool,
    /// Whether the database was created for the copy.
    is_created: bool,
}

fn list_name(stage: &str, is_published: bool) -> String {
    format!("{stage}_{}", if is_published { "done" } else { "new" })
}

fn old_name(stage: &str) -> String {
    format!("{stage}_old")
}

/// Creates the empty list table. This is the first step of a copy.
pub(super) async fn begin(
    session: &mut Session,
    database: &str,
    part: &ExtractSpec,
    is_created: bool,
) -> Result<()> {
    let list = full(database, &list_name(&part.stage, false));
    let comment = literal(if is_created { CREATED } else { "" });
    let columns = format!(
        "copy_name varchar({LONGEST_NAME}) PRIMARY KEY, table_name varchar({LONGEST_NAME}) NOT NULL"
    );
    let create = format!(
        "CREATE TABLE {list} ({columns}) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin COMMENT = {comment}"
    );
    session.run(DOING, &create).await
}

/// Fills the list with each table's staging name and final name. This is the last step of a copy.
pub(super) async fn complete(
    session: &mut Session,
    database: &str,
    part: &ExtractSpec,
    names: &[[&str; 2]],
) -> Result<()> {
    let rows: Vec<String> = names
        .iter()
        .map(|[copy, place]| format!("({}, {})", literal(copy), literal(place)))
        .collect();
    let list = full(database, &list_name(&part.stage, false));
    session.run(DOING, &format!("INSERT INTO {list} VALUES {}", rows.join(", "))).await
}

async fn find(session: &mut Session, stage: &str) -> Result<Option<List>> {
    let published = list_name(stage, true);
    let all = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_COMMENT {OF_TABLES} AND TABLE_NAME IN ({}, {})",
        literal(&published),
        literal(&list_name(stage, false))
    );
    let list = |row: Vec<Option<String>>| {
        let [database, name, comment] = <[Option<String>; 3]>::try_from(row).ok()?;
        Some(List {
            database: database?,
            is_published: name? == published,
            is_created: comment? == CREATED,
        })
    };
    Ok(session.rows("looking for the copy", &all).await?.into_iter().find_map(list))
}

/// Returns the statement that renames tables of one database atomically.
fn renamed(database: &str, names: &[(String, String)]) -> String {
    let one = |(from, to): &(String, String)| {
        format!("{} TO {}", full(database, from), full(database, to))
    };
    format!("RENAME TABLE {}", names.iter().map(one).collect::<Vec<_>>().join(", "))
}

/// Reads each table's staging name and final name from the list.
async fn listed(session: &mut Session, list: &List, stage: &str) -> Result<Vec<(String, String)>> {
    let table = full(&list.database, &list_name(stage, list.is_published));
    let all = format!("SELECT copy_name, table_name FROM {table} ORDER BY copy_name");
    Ok(session
        .rows("reading the names of the copy", &all)
        .await?
        .into_iter()
        .filter_map(pair)
        .collect())
}

/// Gives the copies their final names. Clients see the old table before that, and the new one
/// afterwards.
pub(super) async fn publish(target: &Node, part: &ExtractSpec) -> Result<()> {
    let mut session = here(target).await?;
    let stage = part.stage.as_str();
    let gone =
        || Error::conflict(ErrorCode::CopyGone, "the copy was deleted before it got its name");
    let list = find(&mut session, stage).await?.ok_or_else(gone)?;
    if list.is_published {
        return Ok(());
    }
    let names = listed(&mut session, &list, stage).await?;
    let mut renames = vec![];
    let mut replaced = None;
    if names.is_empty() {
        let why = format!(
            "the copy in {} is not complete, as after a failover that lost its end; start it again",
            target.plan.name
        );
        return Err(Error::conflict(ErrorCode::CopyIncomplete, why));
    }
    for (copy, place) in names {
        // A whole database is copied into an empty one, so it replaces no table.
        if part.name.is_some()
            && is_replaced(&mut session, &list.database, &place, part.replace).await?
        {
            renames.push((place.clone(), old_name(stage)));
            replaced = Some([place.clone(), copy.clone()]);
        }
        renames.push((copy, place));
    }
    renames.push((list_name(stage, false), list_name(stage, true)));
    swap(target, &mut session, &list.database, &renames, replaced).await
}

/// Renames the tables. `replaced` has the table that gives up its name, and the one that takes it
/// and continues its auto-increment counter.
///
/// No ID may be assigned between raising the counter and the rename. MariaDB renames nothing under
/// `LOCK TABLES`, so another session holds the lock until the rename waits for it, ahead of all
/// writers. With several primaries, a lock holds back only the writers on one node.
async fn swap(
    target: &Node,
    session: &mut Session,
    database: &str,
    renames: &[(String, String)],
    replaced: Option<[String; 2]>,
) -> Result<()> {
    let failed = |e: sqlx::Error| match server_error(&e) {
        Some((TABLE_EXISTS, said)) => {
            Error::conflict(ErrorCode::TableExists, format!("{}: {said}", target.plan.name))
        }
        Some((LOCK_WAIT_TIMEOUT, _)) => table_busy(),
        _ => reading(&target.plan.name, "renaming the tables", &e),
    };
    let statement = renamed(database, renames);
    let mut holder = here(target).await?;
    if let Some([current, successor]) = &replaced {
        if target.plan.peers.is_none()
            && counters::read(&mut holder, database, current).await?.is_some()
        {
            holder
                .try_rows(&format!("LOCK TABLES {} WRITE", full(database, current)))
                .await
                .map_err(failed)?;
        }
        counters::raise(
            session,
            database,
            successor,
            counters::read(&mut holder, database, current).await?,
        )
        .await?;
    }
    let id = session.one(DOING, "SELECT CONNECTION_ID()").await?;
    let unlock = async {
        let waits = format!(
            "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE ID = {id} AND STATE LIKE 'Waiting for table%'"
        );
        let mut wait = Wait::new(Duration::from_secs(2), Duration::from_millis(10));
        while holder.one(DOING, &waits).await? == "0" {
            if !wait.tick().await {
                break;
            }
        }
        holder.run(DOING, "UNLOCK TABLES").await?;
        std::future::pending().await
    };
    tokio::select! {
        result = session.try_rows(&statement) => result.map(drop).map_err(failed),
        unlock_error = unlock => unlock_error,
    }
}

/// Whether a table with this name exists and is to be replaced. Fails if that is not allowed, if it
/// is a view, or if foreign keys refer to it, because they would follow the old table.
async fn is_replaced(
    session: &mut Session,
    database: &str,
    name: &str,
    may_replace: bool,
) -> Result<bool> {
    let shown_name = format!("{database}.{name}");
    let kind = kind(session, database, name).await?;
    if kind.is_empty() {
        return Ok(false);
    }
    if !may_replace {
        return Err(table_exists(&shown_name));
    }
    if kind == "VIEW" {
        let why = format!(
            "{} is a view in the cluster, which is not replaced; give the copy another name",
            sanitize(&shown_name)
        );
        return Err(Error::conflict(ErrorCode::TableNeeded, why));
    }
    let database = literal(database);
    let name = literal(name);
    let keys = format!(
        "SELECT DISTINCT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) FROM information_schema.KEY_COLUMN_USAGE
          WHERE REFERENCED_TABLE_SCHEMA = {database} AND REFERENCED_TABLE_NAME = {name}
            AND NOT (TABLE_SCHEMA = {database} AND TABLE_NAME = {name})"
    );
    let others: Vec<String> = session
        .rows("looking for foreign keys", &keys)
        .await?
        .into_iter()
        .flatten()
        .flatten()
        .collect();
    match others.is_empty() {
        true => Ok(true),
        false => Err(table_needed(&shown_name, &format!("foreign keys of {}", others.join(", ")))),
    }
}

/// Deletes the copy, however far it got, and gives a replaced table its name back.
pub(super) async fn withdraw(target: &Node, part: &ExtractSpec) -> Result<()> {
    let mut session = here(target).await?;
    let stage = part.stage.as_str();
    let Some(list) = find(&mut session, stage).await? else { return Ok(()) };
    if list.is_published {
        let there = names(&mut session, &list.database).await?;
        let old = old_name(stage);
        let mut renames = vec![];
        let mut replaced = None;
        for (copy, place) in listed(&mut session, &list, stage).await? {
            if there.contains(&place) {
                renames.push((place.clone(), copy));
            }
            if there.contains(&old) {
                replaced = Some([place.clone(), old.clone()]);
                renames.push((old.clone(), place));
            }
        }
        renames.push((list_name(stage, true), list_name(stage, false)));
        swap(target, &mut session, &list.database, &renames, replaced).await?;
    }
    clear(&mut session, &list, stage, list.is_created).await
}

/// Deletes the replaced table and the list. A failover may have undone the rename, so that is
/// repeated first if necessary.
pub(super) async fn finish(target: &Node, part: &ExtractSpec) -> Result<()> {
    let mut session = here(target).await?;
    let Some(list) = find(&mut session, &part.stage).await? else { return Ok(()) };
    if !list.is_published {
        publish(target, part).await?;
    }
    if part.replace {
        session
            .run(
                DOING,
                &format!("DROP TABLE IF EXISTS {}", full(&list.database, &old_name(&part.stage))),
            )
            .await?;
        let published = List { is_published: true, database: list.database.clone(), ..list };
        for (_, table) in listed(&mut session, &published, &part.stage).await? {
            rename_triggers(&mut here(target).await?, &list.database, &table, &part.stage).await?;
        }
    }
    clear(&mut session, &list, &part.stage, false).await
}

/// Drops the tables with staging names, the list last. With `with_database`, it drops the database
/// instead if that has no other tables.
async fn clear(session: &mut Session, list: &List, stage: &str, with_database: bool) -> Result<()> {
    const DOING: &str = "deleting what the copy has left";
    let (mut ours, others): (Vec<_>, Vec<_>) =
        names(session, &list.database).await?.into_iter().partition(|name| name.starts_with(stage));
    // Copies may refer to each other.
    session.run(DOING, "SET SESSION foreign_key_checks = 0").await?;
    if with_database && others.is_empty() {
        return session.run(DOING, &format!("DROP DATABASE {}", ident(&list.database))).await;
    }
    ours.sort_by_key(|name| *name == list_name(stage, true) || *name == list_name(stage, false));
    let tables: Vec<String> = ours.iter().map(|name| full(&list.database, name)).collect();
    session.run(DOING, &format!("DROP TABLE IF EXISTS {}", tables.join(", "))).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_partitions_are_those_of_their_table() {
        let counted = [
            ("live_rows.app.days#p#d1", 3),
            ("live_rows.app.days#p#d2", 4),
            ("live_rows.app.day", 9),
            ("tables.app", 2),
        ];
        let facts = BackupMetadata {
            estimates: counted.map(|(key, rows)| (key.to_string(), rows)).into(),
            ..BackupMetadata::default()
        };
        assert_eq!(
            (rows(&facts, "app.days"), rows(&facts, "app.day"), rows(&facts, "app.da")),
            (Some(7), Some(9), None)
        );
    }

    #[test]
    fn all_tables_get_their_names_in_one_statement() {
        let names = [("orders", "s_old"), ("s_0", "orders")]
            .map(|(from, to)| (from.to_string(), to.to_string()));
        assert_eq!(
            renamed("app", &names),
            "RENAME TABLE `app`.`orders` TO `app`.`s_old`, `app`.`s_0` TO `app`.`orders`"
        );
    }
}
