//! Copies tables from the isolated instance into the cluster: first definitions and rows, then
//! foreign keys and triggers, and the other objects of a whole database.

use super::{
    ACTION, COPY_SETTINGS, backup_session,
    catalog::{Catalog, read_tables},
    checksum::Checksum,
    cluster_session, counters,
    definition::{
        mentions_database, read_exact_columns, read_triggers, require_exact_columns,
        show_create_table, staging_trigger_name,
    },
    final_names, find_table,
    foreign_keys::{foreign_key_names, foreign_keys_query},
    list_tables,
    objects::{self, EVENT, Object, Record, SEQUENCE, move_sequences},
    qualified_name, requested_database,
    rows::{RowWriter, backup_read_error},
    unquoted, write_error,
};
use crate::connect::{LOCK_WAIT_TIMEOUT, Session, error_message, ident, literal, server_error};
use mainstay_drivers::{
    Result,
    engine::Node,
    extract::{CopiedItem, ExtractSpec},
    progress::Progress,
};
use mainstay_engine_support::tables::{database_exists, not_in_backup, unlinked_note};
use mainstay_model::{Error, ErrorCode, error::sanitize};
use std::time::Duration;
use tokio::time::sleep;

/// How often a statement is tried while a client holds a lock on its table.
const LOCK_TRIES: usize = 10;
/// The pause between those tries, in which clients can use the table.
const LOCK_RETRY_DELAY: Duration = Duration::from_secs(3);

/// The kinds of objects that are added once all tables have their rows, perhaps under another name.
const DEFERRED_KINDS: [&str; 2] = ["foreign key", "trigger"];

/// A table's name in the backup, the name of its copy while that is staged, and its final name.
struct TableNames {
    original: String,
    staging: String,
    final_name: String,
}

/// Copies tables from one database of the backup into one database of the cluster.
struct TableCopier<'a> {
    backup: Session,
    cluster: Session,
    target: &'a Node,
    source_database: String,
    target_database: String,
    spec: &'a ExtractSpec,
    progress: &'a Progress,
    /// Whether the copy has another name than the original, and so must not affect live tables.
    is_renamed: bool,
    /// The objects that were not copied for that reason.
    unlinked: Vec<String>,
    /// A sentence for each object that has another definer or state than its original.
    notes: Vec<String>,
}

/// Copies the requested tables under staging names. `final_names::publish` gives them their final
/// names later.
pub(super) async fn copy(
    source: &Node,
    target: &Node,
    spec: &ExtractSpec,
    progress: &Progress,
) -> Result<CopiedItem> {
    // An interrupted call may have left a partial copy.
    final_names::withdraw(target, spec).await?;
    let mut backup = backup_session(source).await?;
    let (name, source_database, tables) =
        select_tables(&mut backup, requested_database(target, spec), spec).await?;
    // `rename` is the new name of the database only if a whole database is copied.
    let is_whole_database = spec.name.is_none();
    let target_database = match &spec.rename {
        Some(new_name) if is_whole_database => new_name.clone(),
        _ => source_database.clone(),
    };
    let is_renamed = target_database != source_database
        || tables.iter().any(|table| table.final_name != table.original);
    let mut copier = TableCopier {
        is_renamed,
        unlinked: vec![],
        notes: vec![],
        backup,
        cluster: cluster_session(target).await?,
        target,
        source_database,
        target_database,
        spec,
        progress,
    };
    copier.begin().await?;
    let mut rows = 0;
    let mut left_out = vec![];
    let mut objects = vec![];
    if is_whole_database {
        objects = copier.read_objects(source, &mut left_out).await?;
    }
    let has_objects = !objects.is_empty();
    let record_database = copier.target_database.clone();
    let record = Record { database: &record_database, stage: &spec.stage };
    if has_objects {
        record.begin(&mut copier.cluster, &objects).await?;
    }
    // The defaults of columns need the sequences.
    let (sequences, others) = objects.into_iter().partition(|object| object.kind == SEQUENCE);
    left_out.extend(copier.create_objects(sequences).await?);
    for table in &tables {
        progress.start_phase(&format!("copying the rows of {}", sanitize(&table.original)));
        rows += copier
            .copy_table(table, &mut left_out)
            .await
            .map_err(|e| e.context(format!("table {}", sanitize(&table.original))))?;
        left_out.extend(copier.definition_differences(table).await?);
    }
    progress.start_phase("creating foreign keys and triggers");
    for table in &tables {
        left_out.extend(copier.add_foreign_keys(table, &tables).await?);
        if is_renamed && !is_whole_database {
            copier.unlink(table).await?;
        } else {
            left_out.extend(copier.add_triggers(table).await?);
        }
    }
    let names: Vec<[&str; 2]> =
        tables.iter().map(|table| [table.staging.as_str(), table.final_name.as_str()]).collect();
    final_names::fill_list(&mut copier.cluster, &copier.target_database, spec, &names).await?;
    if has_objects {
        progress.start_phase("creating routines, views and events");
        // Views need the tables' final names. A whole database replaces nothing, so these can be
        // given early.
        final_names::rename_copies(target, spec).await?;
        left_out.extend(copier.create_objects(others).await?);
        record.end(&mut copier.cluster).await?;
    }
    let mut notes = copier.notes;
    notes.extend(unlinked_note(&copier.unlinked));
    Ok(CopiedItem { name, rows, left_out, notes })
}

/// Returns the full name of the requested table or database, its database, and the tables to copy.
async fn select_tables(
    backup: &mut Session,
    database: &str,
    spec: &ExtractSpec,
) -> Result<(String, String, Vec<TableNames>)> {
    let candidates = list_tables(backup, spec.database.as_deref()).await?;
    let names = |number: usize, table: &str, final_name: &str| TableNames {
        original: table.into(),
        staging: format!("{}_{number}", spec.stage),
        final_name: final_name.into(),
    };
    let Some(typed) = &spec.name else {
        let tables: Vec<TableNames> = candidates
            .iter()
            .filter(|table| table.schema == database)
            .enumerate()
            .map(|(number, table)| names(number, &table.name, &table.name))
            .collect();
        if tables.is_empty() {
            let missing = Error::not_found("database", database).with_field("database");
            return Err(not_in_backup(missing.with_hint("there are no tables in it")));
        }
        return Ok((database.into(), database.into(), tables));
    };
    match find_table(typed, &candidates, database) {
        Ok(table) => {
            let final_name = spec.rename.as_deref().unwrap_or(&table.name);
            Ok((table.full(), table.schema.clone(), vec![names(0, &table.name, final_name)]))
        }
        Err(missing) => {
            Err(view_error(backup, typed).await?.unwrap_or_else(|| not_in_backup(missing)))
        }
    }
}

/// Returns the error to report if the typed name is that of a view.
async fn view_error(backup: &mut Session, typed: &str) -> Result<Option<Error>> {
    let name = literal(&unquoted(typed));
    let views = format!(
        "SELECT COUNT(*) FROM information_schema.VIEWS WHERE {name} IN (TABLE_NAME, CONCAT(TABLE_SCHEMA, '.', TABLE_NAME))"
    );
    let message = || {
        format!("{} is a view, which has no rows; copy the tables that it reads", sanitize(typed))
    };
    Ok((backup.scalar(ACTION, &views).await? != "0")
        .then(|| Error::conflict(ErrorCode::NoRows, message()).with_field("table")))
}

impl TableCopier<'_> {
    /// Creates the target database if it is missing, and the copy's list table.
    async fn begin(&mut self) -> Result<()> {
        let database = ident(&self.target_database);
        let count_query = format!(
            "SELECT COUNT(*) FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = {}",
            literal(&self.target_database)
        );
        let exists = self.cluster.scalar(ACTION, &count_query).await? != "0";
        if exists
            && self.spec.name.is_none()
            && !final_names::table_names(&mut self.cluster, &self.target_database).await?.is_empty()
        {
            return Err(database_exists(&self.target_database));
        }
        if !exists {
            let charset_query = format!(
                "SELECT CONCAT(
                     'CHARACTER SET ',
                     DEFAULT_CHARACTER_SET_NAME,
                     ' COLLATE ', DEFAULT_COLLATION_NAME
                 )
                 FROM information_schema.SCHEMATA
                 WHERE SCHEMA_NAME = {}",
                literal(&self.source_database)
            );
            let charset = self.backup.scalar(ACTION, &charset_query).await?;
            self.cluster.run(ACTION, &format!("CREATE DATABASE {database} {charset}")).await?;
        }
        final_names::create_list(&mut self.cluster, &self.target_database, self.spec, !exists)
            .await?;
        self.cluster.run(ACTION, &format!("USE {database}")).await
    }

    /// Creates and fills the copy of a table, and compares both by checksum. Returns the number of
    /// rows. A message for each thing that the copy lacks is added to `left_out`.
    async fn copy_table(&mut self, table: &TableNames, left_out: &mut Vec<String>) -> Result<u64> {
        let name = table.original.as_str();
        let staging_table = qualified_name(&self.target_database, &table.staging);
        let unreadable = || {
            Error::failed(ErrorCode::BackupUnreadable, "the table could not be read in the backup")
        };
        let original = read_tables(&mut self.backup, &self.source_database, Some(name))
            .await?
            .remove(name)
            .ok_or_else(unreadable)?;
        let create =
            self.create_statement(table, &qualified_name(&self.source_database, name)).await?;
        let create = move_sequences(&create, &self.source_database, &self.target_database);
        self.cluster.try_rows(&create).await.map_err(|e| write_error(self.target, &e))?;
        // The server may print members and defaults inexactly, so those of the copy are checked.
        if let Some(columns) =
            read_exact_columns(&mut self.backup, self.target, &self.source_database, Some(name))
                .await?
                .get(name)
        {
            let copied = read_exact_columns(
                &mut self.cluster,
                self.target,
                &self.target_database,
                Some(&table.staging),
            )
            .await?;
            require_exact_columns(name, columns, copied.get(&table.staging))?;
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
        let mut writer = RowWriter {
            read_error: backup_read_error,
            session: &mut self.cluster,
            target: self.target,
            table: staging_table,
        };
        writer.copy_rows(&mut self.backup, &self.source_database, name, self.progress).await?;
        // MySQL reports a counter that is too low until the table has been opened.
        let counter = counters::read(&mut self.backup, &self.source_database, name).await?;
        counters::raise(&mut self.cluster, &self.target_database, &table.staging, counter).await?;
        let (original_sum, copy_sum) = tokio::try_join!(
            Checksum::read(&mut self.backup, &self.source_database, name),
            Checksum::read(&mut self.cluster, &self.target_database, &table.staging)
        )?;
        match original_sum.difference(&copy_sum, &mut self.backup, &mut self.cluster).await? {
            Some(difference) => Err(Error::integrity(format!(
                "the table in the backup {difference}, so nothing was copied"
            ))),
            None => Ok(copy_sum.rows),
        }
    }

    /// Returns a message for each definition that the copy lacks, compared with the backup's table
    /// and with the table that it replaces. Foreign keys and triggers come later.
    async fn definition_differences(&mut self, table: &TableNames) -> Result<Vec<String>> {
        let name = table.original.as_str();
        let mut original =
            Catalog::read(&mut self.backup, self.target, &self.source_database, Some([name, name]))
                .await?;
        let mut left_out = vec![];
        if self.spec.replace {
            let current = Catalog::read(
                &mut self.cluster,
                self.target,
                &self.target_database,
                Some([&table.final_name, name]),
            )
            .await?;
            // An earlier copy may have renamed the foreign keys and triggers, so only their number
            // counts.
            let is_renamed = |kind: &str| {
                let [current_count, original_count] = [&current, &original]
                    .map(|catalog| catalog.0.keys().filter(|object| object.kind == kind).count());
                DEFERRED_KINDS.contains(&kind) && current_count <= original_count
            };
            let lost = current.objects_not_in(&original).filter(|object| !is_renamed(object.kind));
            left_out.extend(lost.map(|object| format!("{object}: only the replaced table had it")));
        }
        original.0.retain(|object, _| !DEFERRED_KINDS.contains(&object.kind));
        let moved =
            |part: &String| move_sequences(part, &self.source_database, &self.target_database);
        for parts in original.0.values_mut() {
            *parts = parts.iter().map(moved).collect();
        }
        let copied = Catalog::read(
            &mut self.cluster,
            self.target,
            &self.target_database,
            Some([&table.staging, name]),
        )
        .await?;
        left_out.extend(original.differences_in(&copied));
        Ok(left_out)
    }

    /// Returns the statement that creates the copy. It is read from a template table that is
    /// created `LIKE` the original. That one has no foreign keys, and has its own constraint names,
    /// which must be unique in a database.
    async fn create_statement(&mut self, table: &TableNames, original: &str) -> Result<String> {
        let template = qualified_name(&self.source_database, &table.staging);
        let drop = format!("DROP TABLE IF EXISTS {template}");
        self.backup
            .run_all(ACTION, &[drop.clone(), format!("CREATE TABLE {template} LIKE {original}")])
            .await?;
        let created =
            show_create_table(&mut self.backup, self.target, &self.source_database, &table.staging)
                .await?;
        self.backup.run(ACTION, &drop).await?;
        Ok(created)
    }

    /// Adds the table's foreign keys. A key that refers to a copied table refers to its copy.
    /// Returns a message for each key that the cluster refuses.
    async fn add_foreign_keys(
        &mut self,
        table: &TableNames,
        tables: &[TableNames],
    ) -> Result<Vec<String>> {
        let taken = foreign_key_names(&mut self.cluster, &self.target_database).await?;
        // Each key's name, and the clause of `ALTER TABLE` that adds it.
        let mut keys = vec![];
        let query = foreign_keys_query(&self.source_database, &table.original);
        for row in self.backup.rows(ACTION, &query).await? {
            let row: Vec<String> = row.into_iter().map(Option::unwrap_or_default).collect();
            let [name, columns, schema, referenced, referenced_columns, update, delete] =
                row.as_slice()
            else {
                continue;
            };
            // A key refers to the staged copy of its parent table, if that table is copied too.
            let is_same_database = *schema == self.source_database;
            let copy = tables
                .iter()
                .find(|other| is_same_database && other.original == *referenced)
                .map(|other| &other.staging);
            if copy.is_none() && self.is_renamed {
                self.unlinked.push(format!("foreign key {}", sanitize(name)));
                continue;
            }
            let copy = copy.unwrap_or(referenced);
            let parent =
                qualified_name(if is_same_database { &self.target_database } else { schema }, copy);
            // A generated name is derived from the table's name, so the server generates a new one.
            let constraint = if name.contains("_ibfk_") {
                String::new()
            } else if taken.contains(name) {
                format!("CONSTRAINT {} ", ident(&staging_trigger_name(name, &self.spec.stage)))
            } else {
                format!("CONSTRAINT {} ", ident(name))
            };
            let rules = format!("ON UPDATE {update} ON DELETE {delete}");
            keys.push((
                name.clone(),
                format!(
                    "ADD {constraint}FOREIGN KEY ({columns}) REFERENCES {parent} ({referenced_columns}) {rules}"
                ),
            ));
        }
        let alter =
            format!("ALTER TABLE {}", qualified_name(&self.target_database, &table.staging));
        // Each `ALTER TABLE` reads all rows, so one statement for all keys is tried first.
        if keys.len() > 1 {
            let clauses: Vec<&str> = keys.iter().map(|(_, key)| key.as_str()).collect();
            if self.cluster.try_rows(&format!("{alter} {}", clauses.join(", "))).await.is_ok() {
                return Ok(vec![]);
            }
        }
        let mut left_out = vec![];
        for (name, key) in keys {
            left_out.extend(
                self.run_optional(&format!("foreign key {name}"), &format!("{alter} {key}"))
                    .await?,
            );
        }
        Ok(left_out)
    }

    /// Notes that the table's triggers are not copied, and drops the defaults that take numbers from
    /// a sequence, which live tables may use too.
    async fn unlink(&mut self, table: &TableNames) -> Result<()> {
        let triggers =
            read_triggers(&mut self.backup, &self.source_database, &table.original).await?;
        self.unlinked
            .extend(triggers.iter().map(|found| format!("trigger {}", sanitize(&found.name))));
        let numbered = format!(
            "SELECT COLUMN_NAME FROM information_schema.COLUMNS
             WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {} AND COLUMN_DEFAULT LIKE 'nextval(%'",
            literal(&self.target_database),
            literal(&table.staging)
        );
        for column in self.cluster.rows(ACTION, &numbered).await?.into_iter().flatten().flatten() {
            let copy = qualified_name(&self.target_database, &table.staging);
            let drop = format!("ALTER TABLE {copy} ALTER {} DROP DEFAULT", ident(&column));
            self.cluster.run(ACTION, &drop).await?;
            self.unlinked.push(format!("the default of column {}", sanitize(&column)));
        }
        Ok(())
    }

    /// Creates the table's triggers for the cluster's user, whoever their definer was. Returns a
    /// message for each that is left out.
    async fn add_triggers(&mut self, table: &TableNames) -> Result<Vec<String>> {
        let names_query = format!(
            "SELECT TRIGGER_NAME FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = {}",
            literal(&self.target_database)
        );
        let taken: Vec<String> = self
            .cluster
            .rows(ACTION, &names_query)
            .await?
            .into_iter()
            .flatten()
            .flatten()
            .collect();
        let mut left_out = vec![];
        for trigger in
            read_triggers(&mut self.backup, &self.source_database, &table.original).await?
        {
            let name = &trigger.name;
            if self.target_database != self.source_database
                && mentions_database(&trigger.body, &self.source_database)
            {
                left_out.push(format!(
                    "trigger {name}: it names the database {}, so writes to the copy would reach that one",
                    sanitize(&self.source_database)
                ));
                continue;
            }
            let free_name = if taken.contains(name) {
                staging_trigger_name(name, &self.spec.stage)
            } else {
                name.clone()
            };
            self.cluster.run(ACTION, &trigger.settings).await?;
            let create = trigger.create(
                &qualified_name(&self.target_database, &free_name),
                &qualified_name(&self.target_database, &table.staging),
            );
            match self.run_optional(&format!("trigger {name}"), &create).await? {
                Some(refusal) => left_out.push(refusal),
                None => self.note_definer(name).await?,
            }
        }
        self.cluster
            .run_all(ACTION, &[COPY_SETTINGS, "SET NAMES utf8mb4"].map(String::from))
            .await?;
        Ok(left_out)
    }

    /// Notes that a copied trigger runs with other rights, unless the cluster's user had defined it.
    async fn note_definer(&mut self, trigger: &str) -> Result<()> {
        let query = format!(
            "SELECT DEFINER FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = {} AND TRIGGER_NAME = {}",
            literal(&self.source_database),
            literal(trigger)
        );
        let definer = self.backup.scalar(ACTION, &query).await?;
        self.note_other_definer(&format!("trigger {}", sanitize(trigger)), &definer);
        Ok(())
    }

    fn note_other_definer(&mut self, object: &str, definer: &str) {
        let user = &self.target.plan.accounts.user.user;
        if definer != format!("{user}@%") {
            self.notes.push(format!(
                "{object} now runs with the rights of {user}, and not of its definer {}",
                sanitize(definer)
            ));
        }
    }

    /// Runs a statement that is allowed to fail, and returns a message if the cluster refuses it.
    async fn run_optional(&mut self, object: &str, statement: &str) -> Result<Option<String>> {
        let mut tries = 0;
        let e = loop {
            let Err(e) = self.cluster.try_rows(statement).await else { return Ok(None) };
            tries += 1;
            if tries == LOCK_TRIES
                || server_error(&e).is_none_or(|(code, _)| code != LOCK_WAIT_TIMEOUT)
            {
                break e;
            }
            sleep(LOCK_RETRY_DELAY).await;
        };
        let error = write_error(self.target, &e);
        if error.code == ErrorCode::DoesNotFit {
            Ok(Some(format!("{object}: {}", error_message(&e))))
        } else {
            Err(error)
        }
    }

    /// Reads the sequences, routines, views and events that can be copied. A message for each of the
    /// others is added to `left_out`.
    async fn read_objects(
        &mut self,
        source: &Node,
        left_out: &mut Vec<String>,
    ) -> Result<Vec<Object>> {
        let mut session = backup_session(source).await?;
        let found = objects::read(&mut session, &self.source_database, left_out).await?;
        let existing = objects::list(&mut self.cluster, &self.target_database).await?;
        let mut copied = vec![];
        for mut object in found {
            let label = object.label();
            object.create =
                move_sequences(&object.create, &self.source_database, &self.target_database);
            let is_same = |[kind, name]: &[String; 2]| {
                *kind == object.kind && name.to_lowercase() == object.name.to_lowercase()
            };
            if existing.iter().any(is_same) {
                left_out.push(format!("{label}: the cluster has one of this name"));
            } else if self.is_renamed && mentions_database(&object.create, &self.source_database) {
                let database = sanitize(&self.source_database);
                left_out.push(format!(
                    "{label}: it names the database {database}, so it would use that one"
                ));
            } else {
                copied.push(object);
            }
        }
        Ok(copied)
    }

    /// Creates the objects for the cluster's user, whoever their definer was. Returns a message for
    /// each that the cluster refuses. A view may read others, so those that are refused are tried
    /// again as long as any succeeds.
    async fn create_objects(&mut self, mut objects: Vec<Object>) -> Result<Vec<String>> {
        loop {
            let count = objects.len();
            let mut refusals = vec![];
            for mut object in std::mem::take(&mut objects) {
                match self.create_object(&mut object).await? {
                    None => {}
                    Some(refusal) => {
                        refusals.push(refusal);
                        objects.push(object);
                    }
                }
            }
            if objects.len() == count {
                return Ok(refusals);
            }
        }
    }

    async fn create_object(&mut self, object: &mut Object) -> Result<Option<String>> {
        let label = object.label();
        // The event of a copy would repeat the work of the live one.
        let was_enabled = self.is_renamed && object.kind == EVENT && object.disable();
        let mut refusal = self.run_optional(&label, &object.settings).await?;
        if refusal.is_none() {
            refusal = self.run_optional(&label, &object.create).await?;
        }
        self.cluster
            .run_all(ACTION, &[COPY_SETTINGS, "SET NAMES utf8mb4"].map(String::from))
            .await?;
        if refusal.is_some() {
            return Ok(refusal);
        }
        let copy = qualified_name(&self.target_database, &object.name);
        if object.kind == SEQUENCE {
            let original = qualified_name(&self.source_database, &object.name);
            counters::raise_sequence(&mut self.backup, &mut self.cluster, [&original, &copy])
                .await?;
        }
        if was_enabled {
            self.notes.push(format!("{label} is disabled in the copy; ALTER EVENT enables it"));
        }
        if let Some(definer) = &object.definer {
            self.note_other_definer(&label, definer);
        }
        Ok(None)
    }
}
