//! Loads a dump in plain SQL. It is parsed here and sent statement by statement as the cluster's
//! user, because `psql` would obey commands in it that start programs. Each statement runs, is
//! named in a note, or fails the load.

mod accounts;
mod advice;
mod commands;
mod cron;
mod extension;
mod lines;
mod notes;
mod reading;
mod statement;
mod trial;
mod triggers;
mod trying;

use super::{
    jobs::Jobs,
    locale::{self, Locale},
    login,
    obstacles::Obstacles,
    rights::snapshot::Rights,
};
use crate::{
    connect::{ident, sql},
    console::Splitter,
    extensions,
    parameters::custom,
};
use accounts::Accounts;
use bytes::Bytes;
use commands::Command;
use cron::CronJobs;
use futures::SinkExt;
use lines::{Decoder, Lines};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::{
    dump_file::{DumpFile, Encoding},
    migrating::sanitize_server_message,
};
use mainstay_model::{ActionKind, Error, Message, error::sanitize};
use notes::Notes;
use statement::{DATABASE_REASON, DumpAction, STATISTICS_REASON, Statement, ToleratedError};
use std::pin::pin;
use tokio_postgres::{
    Client, SimpleQueryMessage,
    error::{DbError, SqlState},
};
use trial::Trial;
use triggers::Triggers;

/// The first and the last comment of `pg_dump`. Without the last, a pipe may have ended early,
/// between two statements.
const FIRST_COMMENT: &str = "-- PostgreSQL database dump";
const LAST_COMMENT: &str = "-- PostgreSQL database dump complete";
const NOTHING_TO_DROP: &str = "there is nothing to drop";
const NO_ROWS: &str = "it has no rows";
const ONE_DATABASE_HINT: &str = "a migration takes one database, so create a dump of each with pg_dump, and load the others into further databases (--into)";
const HYPERTABLES_MESSAGE: &str = "the dump has hypertables of TimescaleDB, which only a superuser can load; migrate from the running server into a \
    TimescaleDB cluster instead (--from), or create the hypertables there and copy their rows with \\copy";

#[derive(Debug, Clone, Copy)]
pub(super) struct Mode {
    /// Whether `pg_restore` has generated the script, so that errors name no line.
    pub is_archive: bool,
    /// Whether rows are left out, and the load goes on after errors.
    pub is_trial: bool,
}

/// The result of a load.
pub(super) struct Loaded {
    pub notes: Vec<String>,
    /// The roles, owners and privileges that the dump describes.
    pub rights: Rights,
    pub has_undefined_roles: bool,
    pub jobs: Jobs,
    /// The locale that the dump names.
    pub locale: Option<Locale>,
    /// The statements that a trial has seen fail.
    pub obstacles: Obstacles,
}

/// Returns the start of a statement for messages, and the name of the object that it creates.
pub(super) fn describe(text: &str) -> (String, Option<String>) {
    let statement = Statement::new(text.into(), &Splitter::default());
    (statement.heading(), statement.created_name())
}

pub(super) async fn load(node: &Node, dump: DumpFile, mode: Mode) -> Result<Loaded> {
    let mut loader = Loader {
        node,
        client: open_session(node).await?,
        role: Some(None),
        accounts: Accounts::new(node).await?,
        jobs: CronJobs::default(),
        trial: mode.is_trial.then(|| Trial::new(mode.is_archive)),
        created_database: None,
        lines: Lines::read(dump.content),
        has_bom: dump.encoding != Encoding::Unmarked,
        has_new_line_ends: dump.has_new_line_ends,
        splitter: Splitter::default(),
        statement_line: 0,
        decoder: Decoder::default(),
        triggers: Triggers::default(),
        notes: Notes::default(),
        database: None,
        is_before_first_create: true,
        missing_extensions: vec![],
        open_dump_line: None,
        is_restricted: false,
        is_of_cluster: false,
    };
    while let Some(line) = loader.lines.next().await? {
        let line_number = loader.lines.number;
        loader.handle_line(line).await.map_err(|e| {
            if mode.is_archive { e } else { e.context(format!("line {line_number} of the dump")) }
        })?;
    }
    loader.require_complete().await?;
    loader.set_role(None).await.map_err(sql("ending the load"))?;
    if let Some(trial) = &loader.trial {
        let harmless = [NOTHING_TO_DROP, NO_ROWS, DATABASE_REASON, STATISTICS_REASON];
        loader
            .notes
            .forget(|reason| harmless.contains(&reason) || trial.obstacles.explains(reason));
    }
    let (database, locale) = loader.created_database.unzip();
    Ok(Loaded {
        notes: loader.notes.into_lines(),
        jobs: loader.jobs.finish(&loader.client, database.as_deref()).await?,
        has_undefined_roles: loader.accounts.has_undefined_roles(),
        rights: loader.accounts.into_rights().await?,
        locale: locale.flatten(),
        obstacles: loader.trial.map(|trial| trial.obstacles).unwrap_or_default(),
    })
}

/// Why a statement has failed.
enum Failure {
    /// The server has refused it, or the connection was lost.
    Statement(tokio_postgres::Error),
    Other(Box<Error>),
}

impl From<tokio_postgres::Error> for Failure {
    fn from(e: tokio_postgres::Error) -> Failure {
        Failure::Statement(e)
    }
}

impl From<Error> for Failure {
    fn from(e: Error) -> Failure {
        Failure::Other(Box::new(e))
    }
}

async fn open_session(node: &Node) -> Result<Client> {
    // Hundreds of thousands of single-row inserts need not each wait for the disk. The `ANALYZE`
    // that follows commits synchronously.
    const PREPARE: &str = "SET synchronous_commit = off";
    let client = login::target_client(node).await?;
    client.batch_execute(PREPARE).await.map_err(sql("preparing the session"))?;
    Ok(client)
}

fn invalid_dump(reason: impl Into<String>) -> Error {
    Error::invalid("file", reason)
}

fn incomplete_dump_error(reason: &str) -> Error {
    invalid_dump(format!("the dump is not complete: {reason}; create or copy it again"))
}

/// The state of one load.
struct Loader<'a> {
    node: &'a Node,
    client: Client,
    /// The role that the session has set, if that is known. `Some(None)` is its login.
    role: Option<Option<String>>,
    accounts: Accounts<'a>,
    jobs: CronJobs,
    trial: Option<Trial>,
    /// The name and the locale of the database that the dump would create.
    created_database: Option<(String, Option<Locale>)>,
    lines: Lines,
    /// Whether the file has a byte order mark. An editor that saved it as Unicode has not updated
    /// the encoding that the dump names.
    has_bom: bool,
    /// Whether the program that saved the file has changed its line ends, as PowerShell's `>` does.
    has_new_line_ends: bool,
    splitter: Splitter,
    /// The line in which the unfinished statement of `splitter` begins.
    statement_line: u64,
    decoder: Decoder,
    triggers: Triggers,
    notes: Notes,
    /// The database that the dump has connected to.
    database: Option<String>,
    /// Whether the dump has created nothing yet.
    is_before_first_create: bool,
    /// The extensions that were left out, each with the reason.
    missing_extensions: Vec<(String, String)>,
    /// The line of a first comment of `pg_dump` whose last comment is still missing.
    open_dump_line: Option<u64>,
    /// Whether a `\restrict` has had no `\unrestrict` yet. Newer dumps begin and end with these.
    is_restricted: bool,
    /// Whether the lines are the output of `pg_dumpall`.
    is_of_cluster: bool,
}

impl Loader<'_> {
    /// Handles one line outside of `COPY` data: a comment that marks the start or end of a dump, a
    /// `psql` command, or SQL, whose statements run once they are complete.
    async fn handle_line(&mut self, line: Bytes) -> Result<()> {
        const NOT_UTF8: &str = "the text is not UTF-8; create the dump with pg_dump --encoding=UTF8 --file, or name its encoding in a \
            first line such as SET client_encoding = 'LATIN1';";
        let line = self.decoder.decode(line).await?;
        let text = std::str::from_utf8(&line).map_err(|_| invalid_dump(NOT_UTF8))?;
        // A CR before the LF may be a part of a text.
        let mut text = text.strip_suffix('\n').unwrap_or(text);
        if self.has_new_line_ends {
            text = text.strip_suffix('\r').unwrap_or(text);
        }
        if !self.splitter.is_unfinished() {
            // In concatenated files, each has a byte order mark.
            text = text.trim_start_matches('\u{feff}');
            match text.trim() {
                // Users paste dumps into others, as in the Sakila sample.
                FIRST_COMMENT => self.notes.others.extend(self.open_dump_line.replace(self.lines.number).map(|line| {
                    format!("another dump begins inside the one at line {line}; if that one was cut off, its remaining rows are missing")
                })),
                LAST_COMMENT => {
                    self.open_dump_line = None;
                    self.is_restricted = false;
                }
                // The roles from pg_dumpall may precede a dump, but its databases are refused.
                "-- Databases" if self.is_of_cluster => return Err(invalid_dump(format!("the dump is of pg_dumpall; {ONE_DATABASE_HINT}"))),
                "-- PostgreSQL database cluster dump" => self.is_of_cluster = true,
                "-- PostgreSQL database cluster dump complete" => self.is_of_cluster = false,
                command if command.starts_with('\\') => return self.run_command(commands::parse(command)?).await,
                _ => {}
            }
        }
        for text in self.split_line(line.slice_ref(text.as_bytes())).await? {
            self.handle_statement(Statement::new(text, &self.splitter)).await?;
        }
        Ok(())
    }

    async fn run_command(&mut self, command: Command<'_>) -> Result<()> {
        match command {
            Command::Ignored => {}
            Command::Restrict(true) if self.is_restricted => {
                return Err(incomplete_dump_error(
                    "one dump in it ends early, and another follows",
                ));
            }
            Command::Restrict(is_on) => self.is_restricted = is_on,
            Command::Encoding(encoding) => self.decode_from(encoding).await?,
            Command::Copy(text) => {
                self.handle_statement(Statement::new(text, &self.splitter)).await?
            }
            Command::Connect(database) => {
                self.require_no_open_transaction().await?;
                if let Some(name) = database.filter(|name| self.database.as_deref() != Some(name)) {
                    if self.has_objects().await? {
                        return Err(invalid_dump(format!(
                            "the dump goes on in another database, {}; {ONE_DATABASE_HINT}",
                            sanitize(name)
                        )));
                    }
                    self.database = Some(name.into());
                    self.notes.leave_out(format!("\\connect {}", sanitize(name)), DATABASE_REASON);
                }
                // As in `psql`, connecting resets the session's settings.
                self.reconnect().await?;
            }
        }
        Ok(())
    }

    async fn reconnect(&mut self) -> Result<()> {
        self.client = open_session(self.node).await?;
        self.role = Some(None);
        self.accounts.acting = None;
        self.splitter.has_escapes = false;
        self.triggers.reset_session();
        Ok(())
    }

    /// Gives the cluster's database the locale of the one that the dump creates.
    async fn adopt_database(&mut self, name: String, locale: Option<Locale>) -> Result<()> {
        if let Some(locale) = &locale
            && !self.has_objects().await?
        {
            let adopted = locale::adopt(self.node, locale).await?;
            self.notes.others.extend(adopted.note().filter(|_| self.trial.is_none()));
            if adopted.is_changed {
                self.reconnect().await?;
                self.accounts.reconnect().await?;
            }
        }
        self.created_database = Some((name, locale));
        Ok(())
    }

    async fn set_role(&mut self, role: Option<String>) -> Result<(), tokio_postgres::Error> {
        if self.role.as_ref() != Some(&role) {
            let name = role.as_deref().map_or("NONE".into(), ident);
            self.client.batch_execute(&format!("SET ROLE {name}")).await?;
            self.role = Some(role);
        }
        Ok(())
    }

    /// Switches to the role that runs the statement. New objects belong to the role that the dump
    /// has set, or to the cluster's user. Rows are written by the login, which bypasses policies.
    async fn choose_role(&mut self, statement: &Statement) -> Result<(), tokio_postgres::Error> {
        let node = self.node;
        // Without `--into`, the login is the cluster's user already, so no role is set.
        let user = node.migration.database.as_ref().map(|_| node.plan.accounts.user.user.clone());
        if let Some(preparation) = self.accounts.preparation(statement) {
            self.set_role(user.clone()).await?;
            self.client.batch_execute(&preparation).await?;
        }
        let role = match self.accounts.acting.clone() {
            _ if statement.written_table().is_some() => None,
            Some(acting) if statement.creates_owned_object() => Some(acting),
            _ => user,
        };
        self.set_role(role).await?;
        // These may set the role back.
        if statement.starts_any(&["ROLLBACK", "ABORT", "RESET", "DISCARD"]) {
            self.role = None;
        }
        Ok(())
    }

    /// Reads the following lines in this encoding, unless a byte order mark has decided it.
    async fn decode_from(&mut self, encoding: &str) -> Result<()> {
        if !self.has_bom {
            self.decoder = Decoder::new(self.node, encoding).await?;
        }
        Ok(())
    }

    /// Runs a statement. In a trial, its failure is only recorded.
    async fn handle_statement(&mut self, statement: Statement) -> Result<()> {
        let has_cron = self.missing_extensions.iter().all(|(name, _)| name != "pg_cron");
        let Some(statement) = self.jobs.divert(&self.client, statement, has_cron).await? else {
            return Ok(());
        };
        let result = match self.trial {
            Some(_) => self.try_out(&statement).await,
            None => self.run_statement(&statement).await,
        };
        result.map_err(|failure| match failure {
            Failure::Statement(e) => self.statement_error(&statement, e),
            Failure::Other(e) => *e,
        })?;
        // Another session creates the missing roles, and must see those that a block has created.
        // A failed load is undone as a whole anyway.
        let action = "committing a role";
        if statement.may_create_role() && self.is_in_transaction().await.map_err(sql(action))? {
            self.client.batch_execute("COMMIT AND CHAIN").await.map_err(sql(action))?;
        }
        Ok(())
    }

    /// Runs, rewrites or skips one statement. `COPY`, the encoding, extensions and roles get special
    /// treatment.
    async fn run_statement(&mut self, statement: &Statement) -> Result<(), Failure> {
        if statement.involves_hypertable() {
            return Err(invalid_dump(HYPERTABLES_MESSAGE).into());
        }
        if self.has_new_line_ends && statement.writes_line_end(&self.splitter) {
            let reason = "a text has a line end, and the dump is in UTF-16, as PowerShell's `>` writes it, which changes line ends";
            let reason = format!("{reason}; create it again with pg_dump --file in place of `>`");
            return Err(invalid_dump(reason).into());
        }
        if let Some(account_action) = statement.account_action()
            && self.accounts.record(statement, account_action).await?
        {
            return Ok(());
        }
        if let Some((name, locale)) = statement.created_database() {
            self.adopt_database(name, locale).await?;
        }
        let action = statement.action(self.is_before_first_create);
        self.triggers
            .prepare(&self.client, statement)
            .await
            .map_err(sql("disabling the checks of foreign keys"))?;
        if statement.is_copy_from_stdin() {
            self.choose_role(statement).await?;
            return self.copy_rows(statement, action).await;
        }
        if let DumpAction::Skip(reason) = action {
            self.notes.leave_out(statement.heading(), reason);
            return Ok(());
        }
        match statement.setting() {
            Some((name, value)) if name == "client_encoding" => {
                return Ok(self.decode_from(&value).await?);
            }
            Some((name, value)) if name == "standard_conforming_strings" => {
                self.splitter.has_escapes = ["off", "false", "no", "0"].contains(&value.as_str());
            }
            _ => {}
        }
        if statement.starts_with_words("CREATE") {
            self.is_before_first_create = false;
        }
        if let Some((name, schema)) = statement.extension()
            && self.create_extension(statement, &name, schema).await?
        {
            return Ok(());
        }
        custom::allow(self.node, &statement.stored_settings()).await?;
        let adapted = match self.accounts.adapt(statement).await? {
            // A grant on the database could let clients in during the load. So it is not run here;
            // `adapt` has recorded it.
            Some(_) if statement.is_on("DATABASE") => return Ok(()),
            None => self.rewrite(statement).await?,
            adapted => adapted,
        };
        self.choose_role(statement).await?;
        let text = adapted.as_deref().unwrap_or(&statement.text);
        match action {
            DumpAction::Try(tolerated) => self.try_statement(statement, text, tolerated).await?,
            _ => self.client.batch_execute(text).await?,
        }
        Ok(())
    }

    /// Returns another text for a statement that needs a superuser, or names something that the
    /// cluster lacks. `None` if the statement can run as it is. It also records disabled triggers,
    /// and adds notes.
    async fn rewrite(
        &mut self,
        statement: &Statement,
    ) -> Result<Option<String>, tokio_postgres::Error> {
        // For a setting that needs a superuser, this selects whether it only affects logging and
        // statistics, so that a routine works without it. Any other setting has no row.
        const KIND: &str = "SELECT category ~ '^(Reporting and Logging|Statistics)' FROM pg_settings WHERE name = $1 AND context = 'superuser'";
        if let Some((table, is_off, user_triggers)) = statement.parse_trigger_all() {
            self.triggers.set_disabled(&self.client, table, is_off).await?;
            return Ok(Some(user_triggers));
        }
        // A dump sets `row_security = off`, so a query to which a policy applies fails. A refresh
        // runs as the view's owner, to whom policies may apply, so it needs the setting on.
        if statement.starts_with_words("REFRESH") {
            return Ok(Some(format!("SET LOCAL row_security = on; {}", statement.text)));
        }
        let mut dropped = vec![];
        for (name, clause) in statement.routine_settings() {
            let description = format!("SET {} in {}", sanitize(&name), statement.heading());
            match self.client.query_opt_scalar::<bool, _>(KIND, &[&name]).await? {
                Some(true) => {
                    self.notes.others.push(format!(
                        "left out: {description} (only a superuser may change what is logged)"
                    ));
                    dropped.push(clause);
                }
                Some(false) => self.notes.others.push(format!(
                    "{description} needs a superuser, so calls of that routine will fail"
                )),
                None => {}
            }
        }
        Ok(if dropped.is_empty() {
            statement.rewrite_for_cluster(&ident(login::database(self.node)))
        } else {
            Some(statement.replace_tokens(&dropped, ""))
        })
    }

    /// Runs a statement that may fail. A `tolerated` error becomes a note, and does not abort the
    /// dump's transaction.
    async fn try_statement(
        &mut self,
        statement: &Statement,
        text: &str,
        tolerated: ToleratedError,
    ) -> Result<(), tokio_postgres::Error> {
        // `SET TRANSACTION` is not allowed after a query or a savepoint.
        let has_savepoint =
            !statement.starts_with_words("SET TRANSACTION") && self.is_in_transaction().await?;
        if has_savepoint {
            self.client.batch_execute("SAVEPOINT mainstay").await?;
        }
        let Err(e) = self.client.batch_execute(text).await else {
            return if has_savepoint {
                self.client.batch_execute("RELEASE mainstay").await
            } else {
                Ok(())
            };
        };
        let Some(db) = e.as_db_error() else { return Err(e) };
        let has_code = |code: SqlState| *db.code() == code;
        // Without the dump's access method, tables are created with the default one.
        let sets_access_method =
            statement.setting().is_some_and(|(name, _)| name == "default_table_access_method");
        let reason = match tolerated {
            _ if has_code(SqlState::SYNTAX_ERROR) && statement.has_no_break_space() => {
                return Err(e);
            }
            ToleratedError::Missing if tolerated.covers(db.code()) => NOTHING_TO_DROP.into(),
            // Objects that the cluster had before the load, such as the schema of an extension,
            // stay.
            ToleratedError::Missing
                if self.is_before_first_create
                    && (has_code(SqlState::INSUFFICIENT_PRIVILEGE)
                        || has_code(SqlState::DEPENDENT_OBJECTS_STILL_EXIST)) =>
            {
                sanitize_server_message(db.message())
            }
            _ if tolerated.covers(db.code()) || sets_access_method => {
                sanitize_server_message(db.message())
            }
            _ if statement.extension().is_some() && has_code(SqlState::DUPLICATE_OBJECT) => {
                sanitize_server_message(db.message())
            }
            _ => return Err(e),
        };
        if let Some((name, _)) = statement.extension()
            && !has_code(SqlState::DUPLICATE_OBJECT)
        {
            let obstacle = extensions::obstacle(self.node, &name);
            self.missing_extensions
                .push((sanitize(&name), obstacle.unwrap_or_else(|| reason.clone())));
        }
        self.notes.leave_out(statement.heading(), &reason);
        if has_savepoint {
            self.client.batch_execute("ROLLBACK TO mainstay; RELEASE mainstay").await
        } else {
            Ok(())
        }
    }

    fn way_out(&self, statement: &Statement, e: &DbError) -> String {
        advice::way_out(statement, e, &self.missing_extensions, self.is_before_first_create)
    }

    /// Converts the server's error, and adds a hint.
    fn statement_error(&self, statement: &Statement, e: tokio_postgres::Error) -> Error {
        let hint = e.as_db_error().map(|db| self.way_out(statement, db));
        let error = sql(&statement.heading())(e);
        match hint {
            Some(hint) => {
                error.with_hint(Message::quoting(hint, &[ActionKind::ShowExtensions.action()]))
            }
            None => error,
        }
    }

    /// Runs a `COPY … FROM STDIN`, whose rows are the lines up to `\.`. A trial sends none of them.
    async fn copy_rows(
        &mut self,
        statement: &Statement,
        action: DumpAction,
    ) -> Result<(), Failure> {
        let (mut rows, mut is_last) = self.next_rows().await?;
        let is_empty = is_last && rows.is_empty();
        if statement.writes_hypertable_catalogue() && !is_empty {
            return Err(invalid_dump(HYPERTABLES_MESSAGE).into());
        }
        if self.trial.is_some() {
            while !is_last {
                (_, is_last) = self.next_rows().await?;
            }
            rows = Bytes::new();
        }
        // Dumps have a `COPY` for each configuration table of an extension, even without rows, and
        // the user may not write to those.
        let is_skippable = is_empty && !self.may_write(statement).await?;
        if is_skippable || action != DumpAction::Run {
            while !is_last {
                (_, is_last) = self.next_rows().await?;
            }
            self.notes.leave_out(
                statement.heading(),
                if let DumpAction::Skip(reason) = action { reason } else { NO_ROWS },
            );
            return Ok(());
        }
        let mut sink = pin!(self.client.copy_in::<str, Bytes>(&statement.text).await?);
        loop {
            sink.send(rows).await?;
            if is_last {
                sink.finish().await?;
                return Ok(());
            }
            (rows, is_last) = self.next_rows().await?;
        }
    }

    /// Whether the user may insert into the statement's table. A missing table counts as writable,
    /// so that the `COPY` fails, unless it may belong to an extension that was left out.
    async fn may_write(&self, statement: &Statement) -> Result<bool, tokio_postgres::Error> {
        const MAY_INSERT: &str =
            "SELECT coalesce(has_table_privilege(to_regclass($1::text), 'INSERT'), $2)";
        self.client
            .query_one_scalar(
                MAY_INSERT,
                &[&statement.written_table(), &self.missing_extensions.is_empty()],
            )
            .await
    }

    /// Whether a transaction is open. The two times are equal only in the first statement of a
    /// transaction.
    async fn is_in_transaction(&self) -> Result<bool, tokio_postgres::Error> {
        let result = self
            .client
            .simple_query("SELECT WHERE pg_catalog.now() <> pg_catalog.statement_timestamp()")
            .await?;
        Ok(result.iter().any(|message| matches!(message, SimpleQueryMessage::Row(_))))
    }

    async fn require_no_open_transaction(&self) -> Result<()> {
        match self.is_in_transaction().await.map_err(sql("reading the state of the session"))? {
            true => Err(incomplete_dump_error("it begins a transaction and has no COMMIT for it")),
            false => Ok(()),
        }
    }

    /// Whether a user owns any object in the database, other than a schema or an extension.
    async fn has_objects(&self) -> Result<bool> {
        const ANY: &str = "
            SELECT EXISTS (
                SELECT
                FROM pg_shdepend s JOIN pg_database d ON d.oid = s.dbid
                WHERE d.datname = current_database()
                    AND s.deptype = 'o'
                    AND s.classid NOT IN ('pg_namespace'::regclass, 'pg_extension'::regclass, 'pg_default_acl'::regclass)
                    AND NOT EXISTS (SELECT FROM pg_depend p WHERE (p.classid, p.objid, p.deptype) = (s.classid, s.objid, 'e'))
            )";
        self.client.query_one_scalar(ANY, &[]).await.map_err(sql("looking at what arrived"))
    }

    /// Fails if the dump was cut off, or has created nothing.
    async fn require_complete(&self) -> Result<()> {
        if self.is_of_cluster {
            return Err(invalid_dump(format!("the dump is of pg_dumpall; {ONE_DATABASE_HINT}")));
        }
        if self.splitter.is_unfinished() {
            return Err(incomplete_dump_error(
                "it ends in the middle of a statement, or without a semicolon",
            ));
        }
        if self.open_dump_line.is_some() || self.is_restricted {
            let reason = format!("it lacks the line with which pg_dump ends, `{LAST_COMMENT}`");
            return Err(incomplete_dump_error(&reason)
                .with_hint("if the file was edited and is whole, add that line"));
        }
        self.require_no_open_transaction().await?;
        if let Some(table) = self.triggers.still_disabled() {
            return Err(incomplete_dump_error(&format!(
                "it disables the triggers of {} and has no ENABLE TRIGGER ALL for them",
                sanitize(table)
            )));
        }
        let has_obstacles = self.trial.as_ref().is_some_and(|trial| !trial.obstacles.is_empty());
        match has_obstacles || self.has_objects().await? {
            true => Ok(()),
            false => Err(invalid_dump(
                "the dump is empty: it creates no table or other object; check that it is of the right database",
            )),
        }
    }
}
