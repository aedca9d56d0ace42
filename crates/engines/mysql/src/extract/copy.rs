//! Copies tables from the isolated instance into the cluster: first definitions and rows, then
//! foreign keys and triggers.

use super::{
    DOING, SETTINGS,
    catalog::{Catalog, tables},
    checksum::Checksum,
    counters, database,
    definition::{create_table, exact, names_database, other_name, refuse_inexact, triggers},
    final_names, find, full, here, listed, refused,
    rows::{Writer, unread},
    there, unquoted,
};
use crate::connect::{LOCK_WAIT_TIMEOUT, Session, ident, literal, server_error, words};
use mainstay_drivers::{
    Result,
    engine::Node,
    extract::{CopiedItem, ExtractSpec},
    progress::Progress,
};
use mainstay_engine_support::tables::database_exists;
use mainstay_model::{Error, ErrorCode, error::sanitize};
use std::time::Duration;
use tokio::time::sleep;

/// How often a statement is tried while a client holds a lock on its table.
const LOCK_TRIES: usize = 10;
/// The pause between those tries, in which clients can use the table.
const BETWEEN: Duration = Duration::from_secs(3);

/// The kinds of objects that are added once all tables have their rows, perhaps under another name.
const LATER: [&str; 2] = ["foreign key", "trigger"];

/// The kinds of objects that are not copied, each with the query that lists them.
const OTHERS: [(&str, &str); 4] = [
    ("views", "SELECT TABLE_NAME FROM information_schema.VIEWS WHERE TABLE_SCHEMA ="),
    (
        "sequences",
        "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE = 'SEQUENCE' AND TABLE_SCHEMA =",
    ),
    ("routines", "SELECT ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA ="),
    ("events", "SELECT EVENT_NAME FROM information_schema.EVENTS WHERE EVENT_SCHEMA ="),
];

/// A table's name in the backup, the name of its copy while that is staged, and its final name.
struct TableNames {
    table: String,
    copy: String,
    place: String,
}

/// Copies tables from one database of the backup into one database of the cluster.
struct TableCopier<'a> {
    there: Session,
    here: Session,
    target: &'a Node,
    from: String,
    into: String,
    part: &'a ExtractSpec,
    progress: &'a Progress,
}

pub(super) async fn copy(
    source: &Node,
    target: &Node,
    part: &ExtractSpec,
    progress: &Progress,
) -> Result<CopiedItem> {
    // An interrupted call may have left a partial copy.
    final_names::withdraw(target, part).await?;
    let mut there = there(source).await?;
    let (name, from, tables) = wanted(&mut there, database(target, part), part).await?;
    let into = part.rename.clone().filter(|_| part.name.is_none()).unwrap_or_else(|| from.clone());
    let mut copying =
        TableCopier { there, here: here(target).await?, target, from, into, part, progress };
    copying.begin().await?;
    let mut rows = 0;
    let mut left_out = vec![];
    for table in &tables {
        progress.start_phase(&format!("copying the rows of {}", sanitize(&table.table)));
        rows += copying
            .copy_table(table, &mut left_out)
            .await
            .map_err(|e| e.context(format!("table {}", sanitize(&table.table))))?;
        left_out.extend(copying.definitions(table).await?);
    }
    progress.start_phase("creating foreign keys and triggers");
    for table in &tables {
        left_out.extend(copying.foreign_keys(table, &tables).await?);
        left_out.extend(copying.triggers(table).await?);
    }
    if part.name.is_none() {
        left_out.extend(copying.others().await?);
    }
    let names: Vec<[&str; 2]> =
        tables.iter().map(|table| [table.copy.as_str(), table.place.as_str()]).collect();
    final_names::complete(&mut copying.here, &copying.into, part, &names).await?;
    Ok(CopiedItem { name, rows, left_out })
}

/// Returns the full name of the requested table or database, its database, and the tables to copy.
async fn wanted(
    there: &mut Session,
    own: &str,
    part: &ExtractSpec,
) -> Result<(String, String, Vec<TableNames>)> {
    let all = listed(there, part.database.as_deref()).await?;
    let named = |number: usize, table: &str, place: &str| TableNames {
        table: table.into(),
        copy: format!("{}_{number}", part.stage),
        place: place.into(),
    };
    let Some(typed) = &part.name else {
        let tables: Vec<TableNames> = all
            .iter()
            .filter(|t| t.schema == own)
            .enumerate()
            .map(|(number, t)| named(number, &t.name, &t.name))
            .collect();
        if tables.is_empty() {
            return Err(Error::not_found("database", own)
                .with_field("database")
                .with_hint("the backup has no tables in it"));
        }
        return Ok((own.into(), own.into(), tables));
    };
    match find(typed, &all, own) {
        Ok(table) => {
            let place = part.rename.as_deref().unwrap_or(&table.name);
            Ok((table.full(), table.schema.clone(), vec![named(0, &table.name, place)]))
        }
        Err(missing) => Err(view(there, typed).await?.unwrap_or(missing)),
    }
}

/// Returns the error to report if the typed name is that of a view.
async fn view(there: &mut Session, typed: &str) -> Result<Option<Error>> {
    let name = literal(&unquoted(typed));
    let views = format!(
        "SELECT COUNT(*) FROM information_schema.VIEWS WHERE {name} IN (TABLE_NAME, CONCAT(TABLE_SCHEMA, '.', TABLE_NAME))"
    );
    let why = || {
        format!("{} is a view, which has no rows; copy the tables that it reads", sanitize(typed))
    };
    Ok((there.one(DOING, &views).await? != "0")
        .then(|| Error::conflict(ErrorCode::NoRows, why()).with_field("table")))
}

impl TableCopier<'_> {
    /// Creates the target database if it is missing, and the copy's list table.
    async fn begin(&mut self) -> Result<()> {
        let database = ident(&self.into);
        let is_there = format!(
            "SELECT COUNT(*) FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = {}",
            literal(&self.into)
        );
        let is_there = self.here.one(DOING, &is_there).await? != "0";
        if is_there
            && self.part.name.is_none()
            && !final_names::names(&mut self.here, &self.into).await?.is_empty()
        {
            return Err(database_exists(&self.into));
        }
        if !is_there {
            let texts = format!(
                "SELECT CONCAT('CHARACTER SET ', DEFAULT_CHARACTER_SET_NAME, ' COLLATE ', DEFAULT_COLLATION_NAME)
                   FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = {}",
                literal(&self.from)
            );
            let texts = self.there.one(DOING, &texts).await?;
            self.here.run(DOING, &format!("CREATE DATABASE {database} {texts}")).await?;
        }
        final_names::begin(&mut self.here, &self.into, self.part, !is_there).await?;
        self.here.run(DOING, &format!("USE {database}")).await
    }

    /// Creates and fills the copy of a table, and compares both by checksum. Returns the number of
    /// rows.
    async fn copy_table(&mut self, table: &TableNames, left_out: &mut Vec<String>) -> Result<u64> {
        let name = table.table.as_str();
        let to = full(&self.into, &table.copy);
        let gone = || {
            Error::failed(ErrorCode::BackupUnreadable, "the table could not be read in the backup")
        };
        let original =
            tables(&mut self.there, &self.from, Some(name)).await?.remove(name).ok_or_else(gone)?;
        let create = self.create_statement(table, &full(&self.from, name)).await?;
        self.here.try_rows(&create).await.map_err(|e| refused(self.target, &e))?;
        if self.into != self.from && names_database(&create, &self.from) {
            left_out.push(format!(
                "a sequence of its own for {}: new rows take their numbers from the one in {}",
                sanitize(name),
                sanitize(&self.from)
            ));
        }
        if let Some(columns) =
            exact(&mut self.there, self.target, &self.from, Some(name)).await?.get(name)
        {
            refuse_inexact(
                name,
                columns,
                exact(&mut self.here, self.target, &self.into, Some(&table.copy))
                    .await?
                    .get(&table.copy),
            )?;
        }
        if !original.has_rows() {
            left_out.push(format!(
                "the rows of {}: its engine {} shows those of other tables",
                sanitize(name),
                original.engine
            ));
            return Ok(0);
        }
        left_out.extend(original.is_versioned.then(|| {
            format!("the history of {}: only its current rows are copied", sanitize(name))
        }));
        let mut writer = Writer { unread, session: &mut self.here, target: self.target, table: to };
        writer.copy_rows(&mut self.there, &self.from, name, self.progress).await?;
        // MySQL reports a counter that is too low until the table has been opened.
        let counter = counters::read(&mut self.there, &self.from, name).await?;
        counters::raise(&mut self.here, &self.into, &table.copy, counter).await?;
        let (theirs, ours) = tokio::try_join!(
            Checksum::read(&mut self.there, &self.from, name),
            Checksum::read(&mut self.here, &self.into, &table.copy)
        )?;
        match theirs.difference(&ours, &mut self.there, &mut self.here).await? {
            Some(how) => Err(Error::integrity(format!(
                "the table in the backup {how}, so nothing was copied"
            ))),
            None => Ok(ours.rows),
        }
    }

    /// Returns a message for each definition that the copy lacks, compared with the backup's table
    /// and with the table that it replaces. Foreign keys and triggers come later.
    async fn definitions(&mut self, table: &TableNames) -> Result<Vec<String>> {
        let name = table.table.as_str();
        let mut original =
            Catalog::read(&mut self.there, self.target, &self.from, Some([name, name])).await?;
        let mut left_out = vec![];
        if self.part.replace {
            let current =
                Catalog::read(&mut self.here, self.target, &self.into, Some([&table.place, name]))
                    .await?;
            // An earlier copy may have renamed the foreign keys and triggers, so only their number
            // counts.
            let is_renamed = |kind: &str| {
                let [now, then] = [&current, &original]
                    .map(|all| all.0.keys().filter(|object| object.kind == kind).count());
                LATER.contains(&kind) && now <= then
            };
            let lost = current.beyond(&original).filter(|object| !is_renamed(object.kind));
            left_out.extend(lost.map(|object| format!("{object}: only the replaced table had it")));
        }
        original.0.retain(|object, _| !LATER.contains(&object.kind));
        left_out.extend(
            original.lacking_in(
                &Catalog::read(&mut self.here, self.target, &self.into, Some([&table.copy, name]))
                    .await?,
            ),
        );
        Ok(left_out)
    }

    /// Returns the statement that creates the copy. It is read from a table made with `CREATE TABLE
    /// … LIKE`, which has no foreign keys and has its own constraint names. Those must be unique in
    /// a database.
    async fn create_statement(&mut self, table: &TableNames, from: &str) -> Result<String> {
        let like = full(&self.from, &table.copy);
        let drop = format!("DROP TABLE IF EXISTS {like}");
        self.there
            .run_all(DOING, &[drop.clone(), format!("CREATE TABLE {like} LIKE {from}")])
            .await?;
        let created = create_table(&mut self.there, self.target, &self.from, &table.copy).await?;
        self.there.run(DOING, &drop).await?;
        Ok(created)
    }

    /// Adds the table's foreign keys. A key that refers to a copied table refers to its copy.
    /// Returns a message for each key that the cluster refuses.
    async fn foreign_keys(
        &mut self,
        table: &TableNames,
        tables: &[TableNames],
    ) -> Result<Vec<String>> {
        let taken = format!(
            "SELECT CONSTRAINT_NAME FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE CONSTRAINT_SCHEMA = {}",
            literal(&self.into)
        );
        let taken: Vec<String> =
            self.here.rows(DOING, &taken).await?.into_iter().flatten().flatten().collect();
        let mut keys = vec![];
        for row in self.there.rows(DOING, &all_keys(&self.from, &table.table)).await? {
            let row: Vec<String> = row.into_iter().map(Option::unwrap_or_default).collect();
            let [name, columns, schema, referred, others, update, delete] = row.as_slice() else {
                continue;
            };
            let is_own = *schema == self.from;
            let copy = tables
                .iter()
                .find(|t| is_own && t.table == *referred)
                .map_or(referred, |t| &t.copy);
            let to = full(if is_own { &self.into } else { schema }, copy);
            // A generated name is derived from the table's name, so the server generates a new one.
            let keeps_name = !name.contains("_ibfk_") && !taken.contains(name);
            let constraint =
                if keeps_name { format!("CONSTRAINT {} ", ident(name)) } else { String::new() };
            let rules = format!("ON UPDATE {update} ON DELETE {delete}");
            keys.push((
                name.clone(),
                format!(
                    "ADD {constraint}FOREIGN KEY ({columns}) REFERENCES {to} ({others}) {rules}"
                ),
            ));
        }
        let alter = format!("ALTER TABLE {}", full(&self.into, &table.copy));
        // Each `ALTER TABLE` reads all rows, so one statement for all keys is tried first.
        if keys.len() > 1 {
            let all: Vec<&str> = keys.iter().map(|(_, key)| key.as_str()).collect();
            if self.here.try_rows(&format!("{alter} {}", all.join(", "))).await.is_ok() {
                return Ok(vec![]);
            }
        }
        let mut left_out = vec![];
        for (name, key) in keys {
            left_out.extend(
                self.refused(&format!("foreign key {name}"), &format!("{alter} {key}")).await?,
            );
        }
        Ok(left_out)
    }

    /// Creates the table's triggers for the cluster's user, whoever their definer was. Returns a
    /// message for each that is left out.
    async fn triggers(&mut self, table: &TableNames) -> Result<Vec<String>> {
        let taken = format!(
            "SELECT TRIGGER_NAME FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = {}",
            literal(&self.into)
        );
        let taken: Vec<String> =
            self.here.rows(DOING, &taken).await?.into_iter().flatten().flatten().collect();
        let mut left_out = vec![];
        for trigger in triggers(&mut self.there, &self.from, &table.table).await? {
            let name = &trigger.name;
            if self.into != self.from && names_database(&trigger.body, &self.from) {
                left_out.push(format!(
                    "trigger {name}: it names the database {}, so writes to the copy would reach that one",
                    sanitize(&self.from)
                ));
                continue;
            }
            let free = if taken.contains(name) {
                other_name(name, &self.part.stage)
            } else {
                name.clone()
            };
            self.here.run(DOING, &trigger.settings).await?;
            let create = trigger.create(&full(&self.into, &free), &full(&self.into, &table.copy));
            left_out.extend(self.refused(&format!("trigger {name}"), &create).await?);
        }
        self.here.run_all(DOING, &[SETTINGS, "SET NAMES utf8mb4"].map(String::from)).await?;
        Ok(left_out)
    }

    /// Runs a statement that is allowed to fail, and returns a message if the cluster refuses it.
    async fn refused(&mut self, what: &str, statement: &str) -> Result<Option<String>> {
        let mut tries = 0;
        let e = loop {
            let Err(e) = self.here.try_rows(statement).await else { return Ok(None) };
            tries += 1;
            if tries == LOCK_TRIES
                || server_error(&e).is_none_or(|(code, _)| code != LOCK_WAIT_TIMEOUT)
            {
                break e;
            }
            sleep(BETWEEN).await;
        };
        let refused = refused(self.target, &e);
        if refused.code == ErrorCode::DoesNotFit {
            Ok(Some(format!("{what}: {}", words(&e))))
        } else {
            Err(refused)
        }
    }

    /// Returns messages that name the database's views, sequences, routines and events, which are
    /// not copied.
    async fn others(&mut self) -> Result<Vec<String>> {
        let mut left_out = vec![];
        for (what, query) in OTHERS {
            let names = self.there.rows(DOING, &format!("{query} {}", literal(&self.from))).await?;
            let names: Vec<String> = names.into_iter().flatten().flatten().collect();
            if !names.is_empty() {
                left_out.push(format!("{what}: {}", names.join(", ")));
            }
        }
        Ok(left_out)
    }
}

/// Returns the query for a table's foreign keys: name, columns, the referenced database, table and
/// columns, and the rules for updates and deletes.
fn all_keys(database: &str, table: &str) -> String {
    let columns = |name: &str| {
        format!(
            "GROUP_CONCAT(CONCAT('`', REPLACE(k.{name}, '`', '``'), '`') ORDER BY k.ORDINAL_POSITION)"
        )
    };
    format!(
        "SELECT k.CONSTRAINT_NAME, {}, k.REFERENCED_TABLE_SCHEMA, k.REFERENCED_TABLE_NAME, {}, r.UPDATE_RULE, r.DELETE_RULE
           FROM information_schema.KEY_COLUMN_USAGE k JOIN information_schema.REFERENTIAL_CONSTRAINTS r
             ON r.CONSTRAINT_SCHEMA = k.CONSTRAINT_SCHEMA AND r.CONSTRAINT_NAME = k.CONSTRAINT_NAME AND r.TABLE_NAME = k.TABLE_NAME
          WHERE k.TABLE_SCHEMA = {} AND k.TABLE_NAME = {} AND k.REFERENCED_TABLE_NAME IS NOT NULL
          GROUP BY k.CONSTRAINT_NAME, k.REFERENCED_TABLE_SCHEMA, k.REFERENCED_TABLE_NAME, r.UPDATE_RULE, r.DELETE_RULE",
        columns("COLUMN_NAME"),
        columns("REFERENCED_COLUMN_NAME"),
        literal(database),
        literal(table)
    )
}
