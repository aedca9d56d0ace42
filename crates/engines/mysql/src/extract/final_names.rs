//! Renames copied tables from their staging names to their final names, and undoes that.
//!
//! A list table in the same database holds both names of each copy. It is renamed in the same
//! statement, so its own name shows a repeated call whether the rename has happened. A replaced
//! table is kept under another name until the operation finishes.
//!
//! The list is filled last. So if a failover loses the end of a copy, the new primary lacks the
//! names too, which shows that the copy is incomplete.
//!
//! `publish` gives the copies their final names, `withdraw` undoes a copy, and `finish` deletes
//! what is left. A `stage` is the prefix of all staging names of one copy.

use super::{
    ACTION, FROM_USER_TABLES, cluster_session, counters, definition::rename_triggers,
    foreign_keys::rename_foreign_keys, objects::Record, qualified_name, requested_database,
    unquoted,
};
use crate::{
    config::first_two_values,
    connect::{LOCK_WAIT_TIMEOUT, Session, ident, literal, server_error, sql_error},
};
use mainstay_drivers::{Result, engine::Node, extract::ExtractSpec, wait::Wait};
use mainstay_engine_support::tables::{
    database_exists, database_replaced, table_busy, table_exists, table_needed,
};
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata, error::sanitize};
use std::time::Duration;

/// The values of `is_published`: whether the copies have their final names.
const PUBLISHED: bool = true;
const UNPUBLISHED: bool = false;

const TABLE_EXISTS: u16 = 1050;
const MAX_NAME_CHARS: usize = 64;
/// The comment of a list whose database was created for the copy.
const CREATED_COMMENT: &str = "database created for this copy";

/// Checks that the copy can get its final name, and returns the estimated number of rows. No
/// instance of the backup runs yet, so the table is looked up in the backup's metadata.
pub(super) async fn check(
    target: &Node,
    metadata: &BackupMetadata,
    spec: &ExtractSpec,
) -> Result<Option<u64>> {
    let mut session = cluster_session(target).await?;
    let database = requested_database(target, spec);
    if spec.rename.as_ref().is_some_and(|name| name.chars().count() > MAX_NAME_CHARS) {
        return Err(Error::invalid(
            "rename",
            format!("a name can have at most {MAX_NAME_CHARS} characters"),
        ));
    }
    let Some(typed) = &spec.name else {
        if spec.replace {
            return Err(database_replaced());
        }
        let name = spec.rename.as_deref().unwrap_or(database);
        return if table_names(&mut session, name).await?.is_empty() {
            Ok(None)
        } else {
            Err(database_exists(name))
        };
    };
    if typed.is_empty() || spec.rename.as_ref().is_some_and(String::is_empty) {
        return Err(Error::invalid("table", "the name of a table cannot be empty"));
    }
    // The typed name is `table` or `database.table`. Both readings are looked up in the backup's
    // metadata. If it lists neither, a name with a dot is taken to include its database.
    let typed = unquoted(typed);
    let qualified = format!("{database}.{typed}");
    let listed = [&typed, &qualified]
        .into_iter()
        .find_map(|name| Some((name, estimated_rows(metadata, name)?)));
    let guessed = if typed.contains('.') { &typed } else { &qualified };
    let (schema, name) = listed
        .map_or(guessed, |(name, _)| name)
        .split_once('.')
        .unwrap_or((database, typed.as_str()));
    let name = spec.rename.as_deref().unwrap_or(name);
    if !spec.replace && !table_type(&mut session, schema, name).await?.is_empty() {
        return Err(table_exists(&format!("{schema}.{name}")));
    }
    if spec.replace {
        validate_replacement(&mut session, schema, name, spec.replace).await?;
    }
    Ok(listed.map(|(_, rows)| rows))
}

/// Returns a table's estimated rows. Their key is `live_rows.<database>.<table>`, followed by `#`
/// and a name for each partition.
fn estimated_rows(metadata: &BackupMetadata, table: &str) -> Option<u64> {
    let is_of_table = |key: &str| {
        key.strip_prefix("live_rows.").and_then(|name| name.split('#').next()) == Some(table)
    };
    let counts: Vec<u64> = metadata
        .estimates
        .iter()
        .filter(|(key, _)| is_of_table(key))
        .map(|(_, rows)| *rows)
        .collect();
    (!counts.is_empty()).then(|| counts.iter().sum())
}

/// Returns the `TABLE_TYPE` of the table or view with this name. It is empty if there is none.
async fn table_type(session: &mut Session, database: &str, name: &str) -> Result<String> {
    let database = literal(database);
    let name = literal(name);
    let query = format!(
        "SELECT TABLE_TYPE FROM information_schema.TABLES WHERE TABLE_SCHEMA = {database} AND TABLE_NAME = {name}"
    );
    session.scalar("looking for the table", &query).await
}

/// Returns the names of all tables and views of a database, which may not exist.
pub(super) async fn table_names(session: &mut Session, database: &str) -> Result<Vec<String>> {
    let query = format!(
        "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = {}",
        literal(database)
    );
    Ok(session.rows("listing the tables", &query).await?.into_iter().flatten().flatten().collect())
}

/// The list table of a copy.
struct CopyList {
    database: String,
    /// Whether the tables have their final names.
    is_published: bool,
    /// Whether the database was created for the copy.
    is_created: bool,
}

fn list_name(stage: &str, is_published: bool) -> String {
    format!("{stage}_{}", if is_published { "done" } else { "new" })
}

fn replaced_name(stage: &str) -> String {
    format!("{stage}_old")
}

/// Creates the empty list table. This is the first step of a copy.
pub(super) async fn create_list(
    session: &mut Session,
    database: &str,
    spec: &ExtractSpec,
    is_created: bool,
) -> Result<()> {
    let list = qualified_name(database, &list_name(&spec.stage, UNPUBLISHED));
    let comment = literal(if is_created { CREATED_COMMENT } else { "" });
    let columns = format!(
        "copy_name varchar({MAX_NAME_CHARS}) PRIMARY KEY, table_name varchar({MAX_NAME_CHARS}) NOT NULL"
    );
    let create = format!(
        "CREATE TABLE {list} ({columns}) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin COMMENT = {comment}"
    );
    session.run(ACTION, &create).await
}

/// Fills the list with each table's staging name and final name. This is the last step of a copy.
pub(super) async fn fill_list(
    session: &mut Session,
    database: &str,
    spec: &ExtractSpec,
    names: &[[&str; 2]],
) -> Result<()> {
    let rows: Vec<String> = names
        .iter()
        .map(|[staging, final_name]| format!("({}, {})", literal(staging), literal(final_name)))
        .collect();
    let list = qualified_name(database, &list_name(&spec.stage, UNPUBLISHED));
    session.run(ACTION, &format!("INSERT INTO {list} VALUES {}", rows.join(", "))).await
}

async fn find_list(session: &mut Session, stage: &str) -> Result<Option<CopyList>> {
    let published = list_name(stage, PUBLISHED);
    let query = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_COMMENT {FROM_USER_TABLES} AND TABLE_NAME IN ({}, {})",
        literal(&published),
        literal(&list_name(stage, UNPUBLISHED))
    );
    let list = |row: Vec<Option<String>>| {
        let [database, name, comment] = <[Option<String>; 3]>::try_from(row).ok()?;
        Some(CopyList {
            database: database?,
            is_published: name? == published,
            is_created: comment? == CREATED_COMMENT,
        })
    };
    Ok(session.rows("looking for the copy", &query).await?.into_iter().find_map(list))
}

/// Returns the statement that renames tables of one database atomically.
fn rename_statement(database: &str, names: &[(String, String)]) -> String {
    let clause = |(from, to): &(String, String)| {
        format!("{} TO {}", qualified_name(database, from), qualified_name(database, to))
    };
    format!("RENAME TABLE {}", names.iter().map(clause).collect::<Vec<_>>().join(", "))
}

/// Reads each table's staging name and final name from the list.
async fn read_list(
    session: &mut Session,
    list: &CopyList,
    stage: &str,
) -> Result<Vec<(String, String)>> {
    let table = qualified_name(&list.database, &list_name(stage, list.is_published));
    let query = format!("SELECT copy_name, table_name FROM {table} ORDER BY copy_name");
    Ok(session
        .rows("reading the names of the copy", &query)
        .await?
        .into_iter()
        .filter_map(first_two_values)
        .collect())
}

/// Gives the copies their final names. Clients see the old table before that, and the new one
/// afterwards.
pub(super) async fn publish(target: &Node, spec: &ExtractSpec) -> Result<()> {
    let mut session = cluster_session(target).await?;
    if let Some(list) = find_list(&mut session, &spec.stage).await? {
        let record = Record { database: &list.database, stage: &spec.stage };
        if record.is_unfinished(&mut session).await? {
            return Err(incomplete_error(target));
        }
    }
    rename_copies(target, spec).await
}

fn incomplete_error(target: &Node) -> Error {
    let message = format!(
        "the copy in {} is not complete, as after a failover that lost its end; start it again",
        target.plan.name
    );
    Error::conflict(ErrorCode::CopyIncomplete, message)
}

/// Renames the tables of the copy, unless that has happened.
pub(super) async fn rename_copies(target: &Node, spec: &ExtractSpec) -> Result<()> {
    let mut session = cluster_session(target).await?;
    let stage = spec.stage.as_str();
    let deleted =
        || Error::conflict(ErrorCode::CopyGone, "the copy was deleted before it got its name");
    let list = find_list(&mut session, stage).await?.ok_or_else(deleted)?;
    if list.is_published {
        return Ok(());
    }
    let names = read_list(&mut session, &list, stage).await?;
    let mut renames = vec![];
    let mut replaced = None;
    if names.is_empty() {
        return Err(incomplete_error(target));
    }
    for (staging, final_name) in names {
        // A whole database is copied into an empty one, so it replaces no table.
        if spec.name.is_some()
            && validate_replacement(&mut session, &list.database, &final_name, spec.replace).await?
        {
            renames.push((final_name.clone(), replaced_name(stage)));
            replaced = Some([final_name.clone(), staging.clone()]);
        }
        renames.push((staging, final_name));
    }
    renames.push((list_name(stage, UNPUBLISHED), list_name(stage, PUBLISHED)));
    rename_tables(target, &mut session, &list.database, &renames, replaced).await
}

/// Renames the tables. `replaced` has the table that gives up its name, and the one that takes it
/// and continues its auto-increment counter.
///
/// No ID may be assigned between raising the counter and the rename. MariaDB renames nothing under
/// `LOCK TABLES`, so another session holds the lock until the rename waits for it, ahead of all
/// writers. With several primaries, a lock holds back only the writers on one node.
async fn rename_tables(
    target: &Node,
    session: &mut Session,
    database: &str,
    renames: &[(String, String)],
    replaced: Option<[String; 2]>,
) -> Result<()> {
    let failed = |e: sqlx::Error| match server_error(&e) {
        Some((TABLE_EXISTS, message)) => {
            Error::conflict(ErrorCode::TableExists, format!("{}: {message}", target.plan.name))
        }
        Some((LOCK_WAIT_TIMEOUT, _)) => table_busy(),
        _ => sql_error(&target.plan.name, "renaming the tables", &e),
    };
    let statement = rename_statement(database, renames);
    let mut lock_holder = cluster_session(target).await?;
    if let Some([current, successor]) = &replaced {
        if target.plan.peers.is_none()
            && counters::read(&mut lock_holder, database, current).await?.is_some()
        {
            lock_holder
                .try_rows(&format!("LOCK TABLES {} WRITE", qualified_name(database, current)))
                .await
                .map_err(failed)?;
        }
        counters::raise(
            session,
            database,
            successor,
            counters::read(&mut lock_holder, database, current).await?,
        )
        .await?;
    }
    // `unlock` releases the lock once the rename waits for it, or after ten seconds. It then never
    // ends, so the result is that of the rename unless `unlock` has failed.
    let id = session.scalar(ACTION, "SELECT CONNECTION_ID()").await?;
    let unlock = async {
        let count_waiting = format!(
            "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE ID = {id} AND STATE LIKE 'Waiting for table%'"
        );
        let mut wait = Wait::new(Duration::from_secs(10), Duration::from_millis(10));
        while lock_holder.scalar(ACTION, &count_waiting).await? == "0" {
            if !wait.tick().await {
                break;
            }
        }
        lock_holder.run(ACTION, "UNLOCK TABLES").await?;
        std::future::pending().await
    };
    tokio::select! {
        result = session.try_rows(&statement) => result.map(drop).map_err(failed),
        unlock_error = unlock => unlock_error,
    }
}

/// Whether a table with this name exists and is to be replaced. Fails if that is not allowed, if it
/// is a view, or if foreign keys refer to it, because they would follow the old table.
async fn validate_replacement(
    session: &mut Session,
    database: &str,
    name: &str,
    may_replace: bool,
) -> Result<bool> {
    let shown_name = format!("{database}.{name}");
    let kind = table_type(session, database, name).await?;
    if kind.is_empty() {
        return Ok(false);
    }
    if !may_replace {
        return Err(table_exists(&shown_name));
    }
    if kind == "VIEW" {
        let message = format!(
            "{} is a view in the cluster, which is not replaced; give the copy another name",
            sanitize(&shown_name)
        );
        return Err(Error::conflict(ErrorCode::TableNeeded, message));
    }
    let database = literal(database);
    let name = literal(name);
    let keys = format!(
        "SELECT DISTINCT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) FROM information_schema.KEY_COLUMN_USAGE
          WHERE REFERENCED_TABLE_SCHEMA = {database} AND REFERENCED_TABLE_NAME = {name}
            AND NOT (TABLE_SCHEMA = {database} AND TABLE_NAME = {name})"
    );
    let referencing: Vec<String> = session
        .rows("looking for foreign keys", &keys)
        .await?
        .into_iter()
        .flatten()
        .flatten()
        .collect();
    match referencing.is_empty() {
        true => Ok(true),
        false => {
            Err(table_needed(&shown_name, &format!("foreign keys of {}", referencing.join(", "))))
        }
    }
}

/// Deletes the copy, however far it got, and gives a replaced table its name back.
pub(super) async fn withdraw(target: &Node, spec: &ExtractSpec) -> Result<()> {
    let mut session = cluster_session(target).await?;
    let stage = spec.stage.as_str();
    let Some(list) = find_list(&mut session, stage).await? else { return Ok(()) };
    Record { database: &list.database, stage }.drop_objects(&mut session).await?;
    if list.is_published {
        let existing = table_names(&mut session, &list.database).await?;
        let old = replaced_name(stage);
        let mut renames = vec![];
        let mut replaced = None;
        for (staging, final_name) in read_list(&mut session, &list, stage).await? {
            if existing.contains(&final_name) {
                renames.push((final_name.clone(), staging));
            }
            if existing.contains(&old) {
                replaced = Some([final_name.clone(), old.clone()]);
                renames.push((old.clone(), final_name));
            }
        }
        renames.push((list_name(stage, PUBLISHED), list_name(stage, UNPUBLISHED)));
        rename_tables(target, &mut session, &list.database, &renames, replaced).await?;
    }
    drop_staged(&mut session, &list, stage, list.is_created).await
}

/// Deletes the replaced table and the list. A failover may have undone the rename, so that is
/// repeated first if necessary.
pub(super) async fn finish(target: &Node, spec: &ExtractSpec) -> Result<()> {
    let mut session = cluster_session(target).await?;
    let Some(list) = find_list(&mut session, &spec.stage).await? else { return Ok(()) };
    publish(target, spec).await?;
    if spec.replace {
        session
            .run(
                ACTION,
                &format!(
                    "DROP TABLE IF EXISTS {}",
                    qualified_name(&list.database, &replaced_name(&spec.stage))
                ),
            )
            .await?;
        let published = CopyList { is_published: true, database: list.database.clone(), ..list };
        for (_, table) in read_list(&mut session, &published, &spec.stage).await? {
            let mut own_session = cluster_session(target).await?;
            rename_foreign_keys(&mut own_session, &list.database, &table, &spec.stage).await?;
            rename_triggers(
                &mut cluster_session(target).await?,
                &list.database,
                &table,
                &spec.stage,
            )
            .await?;
        }
    }
    let with_database = false;
    drop_staged(&mut session, &list, &spec.stage, with_database).await
}

/// Drops the tables with staging names, the list last. With `with_database`, it drops the database
/// instead if that has no other tables.
async fn drop_staged(
    session: &mut Session,
    list: &CopyList,
    stage: &str,
    with_database: bool,
) -> Result<()> {
    const ACTION: &str = "deleting what the copy has left";
    let (mut staged, others): (Vec<_>, Vec<_>) = table_names(session, &list.database)
        .await?
        .into_iter()
        .partition(|name| name.starts_with(stage));
    // Copies may refer to each other.
    session.run(ACTION, "SET SESSION foreign_key_checks = 0").await?;
    if with_database && others.is_empty() {
        return session.run(ACTION, &format!("DROP DATABASE {}", ident(&list.database))).await;
    }
    // `false` sorts first, so the list comes last.
    staged.sort_by_key(|name| {
        *name == list_name(stage, PUBLISHED) || *name == list_name(stage, UNPUBLISHED)
    });
    let tables: Vec<String> =
        staged.iter().map(|name| qualified_name(&list.database, name)).collect();
    session.run(ACTION, &format!("DROP TABLE IF EXISTS {}", tables.join(", "))).await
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
        let metadata = BackupMetadata {
            estimates: counted.map(|(key, rows)| (key.to_string(), rows)).into(),
            ..BackupMetadata::default()
        };
        assert_eq!(
            (
                estimated_rows(&metadata, "app.days"),
                estimated_rows(&metadata, "app.day"),
                estimated_rows(&metadata, "app.da")
            ),
            (Some(7), Some(9), None)
        );
    }

    #[test]
    fn all_tables_get_their_names_in_one_statement() {
        let names = [("orders", "s_old"), ("s_0", "orders")]
            .map(|(from, to)| (from.to_string(), to.to_string()));
        assert_eq!(
            rename_statement("app", &names),
            "RENAME TABLE `app`.`orders` TO `app`.`s_old`, `app`.`s_0` TO `app`.`orders`"
        );
    }
}
