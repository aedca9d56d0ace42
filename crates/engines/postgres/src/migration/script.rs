//! A dump in plain SQL. It is read here and sent statement by statement as the cluster's user:
//! `psql` would obey commands in it that start programs. Each statement runs, is named in a note,
//! or ends the load.

mod commands;
mod lines;
mod notes;
mod statement;
mod triggers;

use super::{login, policies};
use crate::{
    connect::{ident, sql},
    console::Splitter,
    edition, extensions,
};
use bytes::{Bytes, BytesMut};
use commands::Command;
use futures::SinkExt;
use lines::{BLOCK, Decoder, Lines};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::{
    dump_file::{DumpFile, Encoding},
    migrating::sanitize_server_message,
};
use mainstay_model::{Error, ErrorCode, error::sanitize};
use notes::Notes;
use statement::{DATABASE, DumpAction, Statement, ToleratedError};
use std::pin::pin;
use tokio_postgres::{Client, SimpleQueryMessage, error::SqlState};
use triggers::Triggers;

/// Comments of `pg_dump`. Without the second, a pipe may have ended early, between two statements.
const BEGIN: &str = "-- PostgreSQL database dump";
const END: &str = "-- PostgreSQL database dump complete";
const ONE_DATABASE: &str = "a cluster takes one database, so create a dump of each with pg_dump";
const HYPERTABLES: &str = "the dump has hypertables of TimescaleDB, which only a superuser can load; migrate from the running server into a \
    TimescaleDB cluster instead (--from), or create the hypertables there and copy their rows with \\copy";

/// `is_archive`: the script is what `pg_restore` made of an archive, so nobody knows its lines.
pub(super) async fn load(node: &Node, dump: DumpFile, is_archive: bool) -> Result<Vec<String>> {
    let mut loader = Loader {
        node,
        client: session(node).await?,
        lines: Lines::read(dump.content),
        is_marked: dump.encoding != Encoding::Unmarked,
        has_new_line_ends: dump.has_new_line_ends,
        splitter: Splitter::default(),
        decoder: Decoder::default(),
        triggers: Triggers::default(),
        notes: Notes::default(),
        database: None,
        is_first: true,
        missing: vec![],
        begun: None,
        is_restricted: false,
    };
    while let Some(line) = loader.lines.next().await? {
        let place = loader.lines.number;
        loader.push_line(line).await.map_err(|e| {
            if is_archive { e } else { e.context(format!("line {place} of the dump")) }
        })?;
    }
    loader.refuse_unfinished().await?;
    Ok(loader.notes.sentences())
}

async fn session(node: &Node) -> Result<Client> {
    // Hundreds of thousands of single rows need not wait for the disk each. The statistics that
    // follow do.
    const PREPARE: &str = "SET synchronous_commit = off";
    let client = login::target_client(node).await?;
    client.batch_execute(PREPARE).await.map_err(sql("preparing the session"))?;
    Ok(client)
}

fn refused(why: impl Into<String>) -> Error {
    Error::invalid("file", why)
}

fn incomplete(why: &str) -> Error {
    refused(format!("the dump is not complete: {why}; create or copy it again"))
}

struct Loader<'a> {
    node: &'a Node,
    client: Client,
    lines: Lines,
    /// The file says itself that it is Unicode. An editor that saved it so has left the encoding
    /// that it names.
    is_marked: bool,
    has_new_line_ends: bool,
    splitter: Splitter,
    decoder: Decoder,
    triggers: Triggers,
    notes: Notes,
    /// The one that the dump has connected to.
    database: Option<String>,
    /// Nothing was created yet.
    is_first: bool,
    /// Extensions that were left out.
    missing: Vec<String>,
    /// The line of a first comment of `pg_dump` whose last comment has not come yet.
    begun: Option<u64>,
    is_restricted: bool,
}

impl Loader<'_> {
    async fn push_line(&mut self, line: Bytes) -> Result<()> {
        const NOT_UTF8: &str = "the text is not UTF-8; create the dump with pg_dump --encoding=UTF8 --file, or name its encoding in a \
            first line such as SET client_encoding = 'LATIN1';";
        let line = self.decoder.decode(line).await?;
        let text = std::str::from_utf8(&line).map_err(|_| refused(NOT_UTF8))?;
        // A CR before the LF may be a part of a text.
        let mut text = text.strip_suffix('\n').unwrap_or(text);
        if self.has_new_line_ends {
            text = text.strip_suffix('\r').unwrap_or(text);
        }
        if !self.splitter.is_unfinished() {
            // Files that were joined have a mark each.
            text = text.trim_start_matches('\u{feff}');
            match text.trim() {
                // People paste dumps into others, as in the Sakila sample.
                BEGIN => self.notes.others.extend(self.begun.replace(self.lines.number).map(|line| {
                    format!("another dump begins inside the one at line {line}; if that one was cut off, its remaining rows are missing")
                })),
                END => (self.begun, self.is_restricted) = (None, false),
                "-- PostgreSQL database cluster dump" => return Err(refused(format!("the dump is of pg_dumpall; {ONE_DATABASE}"))),
                command if command.starts_with('\\') => return self.obey(commands::parse(command)?).await,
                _ => {}
            }
        }
        for text in self.splitter.push_line(text) {
            self.perform(Statement::new(text, &self.splitter)).await?;
        }
        Ok(())
    }

    async fn obey(&mut self, command: Command<'_>) -> Result<()> {
        match command {
            Command::Nothing => {}
            Command::Restrict(true) if self.is_restricted => {
                return Err(incomplete("one dump in it ends early, and another follows"));
            }
            Command::Restrict(is_on) => self.is_restricted = is_on,
            Command::Encoding(encoding) => self.decode_from(encoding).await?,
            Command::Copy(text) => self.perform(Statement::new(text, &self.splitter)).await?,
            Command::Connect(database) => {
                self.refuse_open_transaction().await?;
                if let Some(name) = database.filter(|name| self.database.as_deref() != Some(name)) {
                    if self.has_objects().await? {
                        return Err(refused(format!(
                            "the dump goes on in another database, {}; {ONE_DATABASE}",
                            sanitize(name)
                        )));
                    }
                    self.database = Some(name.into());
                    self.notes.leave_out(format!("\\connect {}", sanitize(name)), DATABASE);
                }
                self.client = session(self.node).await?;
                self.splitter.has_escapes = false;
                self.triggers.reconnected();
            }
        }
        Ok(())
    }

    async fn decode_from(&mut self, encoding: &str) -> Result<()> {
        if !self.is_marked {
            self.decoder = Decoder::new(self.node, encoding).await?;
        }
        Ok(())
    }

    async fn perform(&mut self, statement: Statement) -> Result<()> {
        if statement.shows_hypertable() {
            return Err(refused(HYPERTABLES));
        }
        if self.has_new_line_ends && statement.writes_lines() {
            let why = "a text has a line end, and the dump is in UTF-16, as PowerShell's `>` writes it, which changes line ends";
            return Err(refused(format!(
                "{why}; create it again with pg_dump --file in place of `>`"
            )));
        }
        let how = statement.treat(self.is_first);
        self.triggers
            .prepare(&self.client, &statement)
            .await
            .map_err(sql("disabling the checks of foreign keys"))?;
        if statement.takes_rows() {
            return self.copy(&statement, how).await;
        }
        if let DumpAction::Skip(why) = how {
            self.notes.leave_out(statement.heading(), why);
            return Ok(());
        }
        match statement.setting() {
            Some((name, value)) if name == "client_encoding" => {
                return self.decode_from(&value).await;
            }
            Some((name, value)) if name == "standard_conforming_strings" => {
                self.splitter.has_escapes = ["off", "false", "no", "0"].contains(&value.as_str());
            }
            _ => {}
        }
        self.is_first &= !statement.starts("CREATE");
        if let Some((name, schema)) = statement.extension()
            && self.provide(&statement, &name, schema).await?
        {
            return Ok(());
        }
        if let Some(policy) = statement.policy() {
            self.notes.others.extend(policies::create_roles_of(&self.client, &policy).await?);
        }
        let adapted = self.adapt(&statement).await.map_err(|e| self.explain(&statement, e))?;
        let text = adapted.as_deref().unwrap_or(&statement.text);
        match how {
            DumpAction::Try(excuse) => self.attempt(&statement, text, excuse).await,
            _ => self.client.batch_execute(text).await,
        }
        .map_err(|e| self.explain(&statement, e))
    }

    /// Mainstay creates the extensions that it offers. `false` if that is left to the statement.
    async fn provide(
        &mut self,
        statement: &Statement,
        name: &str,
        schema: Option<String>,
    ) -> Result<bool> {
        const DOING: &str = "preparing for an extension";
        let of_other = edition::ALL
            .iter()
            .find(|edition| edition.extension == name && edition.name != self.node.plan.engine);
        let why = match of_other {
            Some(edition) => format!("it needs a cluster with --engine {}", edition.name),
            None if !extensions::is_offered(name) => return Ok(false),
            None => {
                // Another session does it, which would wait for this one. A load that fails is
                // undone as a whole anyway.
                if self.is_in_transaction().await.map_err(sql(DOING))? {
                    self.client.batch_execute("COMMIT AND CHAIN").await.map_err(sql(DOING))?;
                }
                let current = self
                    .client
                    .query_one_scalar("SELECT coalesce(current_schema()::text, 'public')", &[])
                    .await;
                match extensions::create_in(
                    self.node,
                    name,
                    &schema.unwrap_or(current.map_err(sql(DOING))?),
                )
                .await
                {
                    Err(e)
                        if e.code == ErrorCode::ExtensionNotInstalled
                            || e.code == ErrorCode::SchemaInUse =>
                    {
                        e.message
                    }
                    created => return created.map(|()| true),
                }
            }
        };
        self.missing.push(sanitize(name));
        self.notes.leave_out(statement.heading(), &why);
        Ok(true)
    }

    /// Another text, where that of the dump is for a superuser or names what is not here.
    async fn adapt(
        &mut self,
        statement: &Statement,
    ) -> Result<Option<String>, tokio_postgres::Error> {
        const KIND: &str = "SELECT category ~ '^(Reporting and Logging|Statistics)' FROM pg_settings WHERE name = $1 AND context = 'superuser'";
        if let Some((table, is_off, own)) = statement.all_triggers() {
            self.triggers.switch(&self.client, table, is_off).await?;
            return Ok(Some(own));
        }
        let mut dropped = vec![];
        for (name, clause) in statement.routine_settings() {
            let what = format!("SET {} in {}", sanitize(&name), statement.heading());
            match self.client.query_opt_scalar::<bool, _>(KIND, &[&name]).await? {
                Some(true) => {
                    self.notes.others.push(format!(
                        "left out: {what} (only a superuser may change what is logged)"
                    ));
                    dropped.push(clause);
                }
                Some(false) => self
                    .notes
                    .others
                    .push(format!("{what} needs a superuser, so calls of that routine will fail")),
                None => {}
            }
        }
        Ok(if dropped.is_empty() {
            statement.localized(&ident(login::database(self.node)))
        } else {
            Some(statement.with(&dropped, ""))
        })
    }

    /// A refusal that the excuse covers becomes a note, and does not end the dump's transaction.
    async fn attempt(
        &mut self,
        statement: &Statement,
        text: &str,
        excuse: ToleratedError,
    ) -> Result<(), tokio_postgres::Error> {
        // These are not allowed after a query or a savepoint.
        let is_guarded = !statement.starts("SET TRANSACTION") && self.is_in_transaction().await?;
        if is_guarded {
            self.client.batch_execute("SAVEPOINT mainstay").await?;
        }
        let Err(e) = self.client.batch_execute(text).await else {
            return if is_guarded {
                self.client.batch_execute("RELEASE mainstay").await
            } else {
                Ok(())
            };
        };
        let Some(db) = e.as_db_error() else { return Err(e) };
        let is = |code: SqlState| *db.code() == code;
        let is_storage =
            statement.setting().is_some_and(|(name, _)| name == "default_table_access_method");
        let why = match excuse {
            ToleratedError::Missing if excuse.covers(db.code()) => {
                "there is nothing to drop".into()
            }
            // What the cluster has before the dump, such as the schema of an extension, stays.
            ToleratedError::Missing
                if self.is_first
                    && (is(SqlState::INSUFFICIENT_PRIVILEGE)
                        || is(SqlState::DEPENDENT_OBJECTS_STILL_EXIST)) =>
            {
                sanitize_server_message(db.message())
            }
            _ if excuse.covers(db.code()) || is_storage => sanitize_server_message(db.message()),
            _ if statement.extension().is_some() && is(SqlState::DUPLICATE_OBJECT) => {
                sanitize_server_message(db.message())
            }
            _ => return Err(e),
        };
        self.missing.extend(
            statement
                .extension()
                .filter(|_| !is(SqlState::DUPLICATE_OBJECT))
                .map(|(name, _)| sanitize(&name)),
        );
        self.notes.leave_out(statement.heading(), &why);
        if is_guarded {
            self.client.batch_execute("ROLLBACK TO mainstay; RELEASE mainstay").await
        } else {
            Ok(())
        }
    }

    /// The server's refusal with a way out.
    fn explain(&self, statement: &Statement, e: tokio_postgres::Error) -> Error {
        let hint = match e.code() {
            None => return sql(&statement.heading())(e),
            Some(&SqlState::INSUFFICIENT_PRIVILEGE) => "a dump is loaded without superuser rights, so remove this from it".into(),
            Some(&SqlState::CHARACTER_NOT_IN_REPERTOIRE) => "create the dump with pg_dump --encoding=UTF8 --file".into(),
            Some(&SqlState::DISK_FULL) => "free disk space".into(),
            Some(code) if code.code().starts_with("23") => "correct the rows at the source or in the dump".into(),
            _ if !self.missing.is_empty() => format!(
                "it may need an extension that was left out ({}): see `mainstay cluster extensions`, or exclude the object from the dump",
                self.missing.join(", ")
            ),
            Some(code) if ToleratedError::Missing.covers(code) && e.as_db_error().is_some_and(|db| db.where_().is_some()) => {
                "a function may name it without its schema, which a dump's empty search_path does not find: add the schema in that \
                 function, or remove this statement and run it after the load"
                    .into()
            }
            Some(&SqlState::UNDEFINED_TABLE) if self.is_first => "the dump has rows but no tables; create it without --data-only".into(),
            Some(&SqlState::UNDEFINED_OBJECT | &SqlState::UNDEFINED_FUNCTION) => {
                "a dump of single schemas or tables lacks the extensions and types that they use: dump the whole database, or add \
                 --extension to pg_dump. If a newer PostgreSQL wrote it, load it into a cluster of that version"
                    .into()
            }
            _ => "correct the dump, or, if a newer PostgreSQL wrote it, load it into a cluster of that version".to_string(),
        };
        sql(&statement.heading())(e).with_hint(hint)
    }

    /// The lines up to `\.` are rows.
    async fn copy(&mut self, statement: &Statement, how: DumpAction) -> Result<()> {
        let (mut rows, mut is_over) = self.next_rows().await?;
        if statement.lists_hypertables() && !rows.is_empty() {
            return Err(refused(HYPERTABLES));
        }
        // Dumps name the tables in which an extension keeps its settings, even without rows, and
        // those are not the user's.
        let is_idle = is_over
            && rows.is_empty()
            && !self.may_write(statement).await.map_err(|e| self.explain(statement, e))?;
        if is_idle || how != DumpAction::Run {
            while !is_over {
                is_over = self.next_rows().await?.1;
            }
            self.notes.leave_out(
                statement.heading(),
                if let DumpAction::Skip(why) = how { why } else { "it has no rows" },
            );
            return Ok(());
        }
        let mut sink = pin!(
            self.client
                .copy_in::<str, Bytes>(&statement.text)
                .await
                .map_err(|e| self.explain(statement, e))?
        );
        loop {
            sink.send(rows).await.map_err(|e| self.explain(statement, e))?;
            if is_over {
                return sink.finish().await.map(drop).map_err(|e| self.explain(statement, e));
            }
            (rows, is_over) = self.next_rows().await?;
        }
    }

    async fn may_write(&self, statement: &Statement) -> Result<bool, tokio_postgres::Error> {
        const MAY: &str =
            "SELECT coalesce(has_table_privilege(to_regclass($1::text), 'INSERT'), $2)";
        self.client.query_one_scalar(MAY, &[&statement.target(), &self.missing.is_empty()]).await
    }

    /// Some rows, and whether they are the last.
    async fn next_rows(&mut self) -> Result<(Bytes, bool)> {
        let mut rows = BytesMut::new();
        let mut is_over = false;
        while !is_over && rows.len() < BLOCK {
            let line = self
                .lines
                .next()
                .await?
                .ok_or_else(|| incomplete("it ends in the middle of a table"))?;
            is_over = matches!(&line[..], b"\\.\n" | b"\\.\r\n" | b"\\.");
            if !is_over {
                rows.extend_from_slice(&line);
            }
        }
        Ok((self.decoder.decode(rows.freeze()).await?, is_over))
    }

    /// The two times are the same only in the first statement of a transaction.
    async fn is_in_transaction(&self) -> Result<bool, tokio_postgres::Error> {
        let answer = self
            .client
            .simple_query("SELECT WHERE pg_catalog.now() <> pg_catalog.statement_timestamp()")
            .await?;
        Ok(answer.iter().any(|message| matches!(message, SimpleQueryMessage::Row(_))))
    }

    async fn refuse_open_transaction(&self) -> Result<()> {
        match self.is_in_transaction().await.map_err(sql("reading the state of the session"))? {
            true => Err(incomplete("it begins a transaction and has no COMMIT for it")),
            false => Ok(()),
        }
    }

    async fn has_objects(&self) -> Result<bool> {
        const ANY: &str = "SELECT EXISTS (SELECT FROM pg_shdepend s JOIN pg_database d ON d.oid = s.dbid
            WHERE d.datname = current_database() AND s.deptype = 'o' AND s.classid <> 'pg_namespace'::regclass)";
        self.client.query_one_scalar(ANY, &[]).await.map_err(sql("looking at what arrived"))
    }

    async fn refuse_unfinished(&self) -> Result<()> {
        if self.splitter.is_unfinished() {
            return Err(incomplete("it ends in the middle of a statement, or without a semicolon"));
        }
        if self.begun.is_some() || self.is_restricted {
            let why = format!("it lacks the line with which pg_dump ends, `{END}`");
            return Err(
                incomplete(&why).with_hint("if the file was edited and is whole, add that line")
            );
        }
        self.refuse_open_transaction().await?;
        if let Some(table) = self.triggers.left_off() {
            return Err(incomplete(&format!(
                "it disables the triggers of {} and has no ENABLE TRIGGER ALL for them",
                sanitize(table)
            )));
        }
        match self.has_objects().await? {
            true => Ok(()),
            false => Err(refused(
                "the dump is empty: it creates no table or other object; check that it is of the right database",
            )),
        }
    }
}
