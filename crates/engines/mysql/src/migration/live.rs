//! Follows a source by reading its binary log with the engine's tool, and applying it with the
//! engine's client.
//!
//! Built-in replication would add the source's GTIDs to the cluster's history, and run the source's
//! statements with all privileges. Here they become the cluster's own transactions, run by an
//! account that can change only the migrated database. Each transaction also records its end
//! position in the source's log, so that none is applied twice or skipped after a crash. DDL
//! commits implicitly, without such a record, so the cluster's own binary log shows which DDL was
//! applied.

use super::{
    allow_large_statements,
    binlog_position::{BinlogPosition, DOING, NAME, REACHED, end_of_log},
    changes::{BinlogFilter, is_of_the_server},
    listing::{Event, each_event},
    login, pipe, unsupported_statements,
};
use crate::{
    connect::{Session, admin, ident, literal},
    dialect::dialect,
    login_file::LoginFile,
    tools::tool,
};
use mainstay_drivers::{
    Result, engine::Node, migration::SourceDatabase, progress::Progress, wait::Wait,
};
use mainstay_model::{Error, ErrorCode, Secret};
use std::time::Duration;

/// The offset of the first event in a binary log.
const START: u64 = 4;
/// The ID of the row that records the position in the cluster's own binary log after which DDL may
/// have been applied.
const BEFORE_DEFINITIONS: u8 = 2;

/// Opens an administrator session that holds the migration's lock. It also kills any client that a
/// crash has left applying changes.
pub(super) async fn alone(node: &Node) -> Result<Session> {
    let mut session = admin(node).await?.patient();
    let clients = format!("SELECT ID FROM information_schema.PROCESSLIST WHERE USER = '{NAME}'");
    if session.one(DOING, &format!("SELECT GET_LOCK('{NAME}', 60)")).await? == "1" {
        unlogged(&mut session, &[format!("DROP USER IF EXISTS {NAME}@localhost")]).await?;
        let mut wait = Wait::new(Duration::from_secs(60), Duration::from_millis(100));
        loop {
            let client = session.one(DOING, &clients).await?;
            if client.is_empty() {
                return Ok(session);
            }
            // The session may have ended by now.
            let _ = session.run(DOING, &format!("KILL {client}")).await;
            if !wait.tick().await {
                break;
            }
        }
    }
    Err(Error::unavailable(
        ErrorCode::MigrationBusy,
        "earlier changes of the source are still being applied",
    ))
}

/// Runs statements without binary logging, so that they reach no replica and no archive.
pub(super) async fn unlogged(session: &mut Session, statements: &[String]) -> Result<()> {
    session.run(DOING, "SET SESSION sql_log_bin = 0").await?;
    session.run_all(DOING, statements).await?;
    session.run(DOING, "SET SESSION sql_log_bin = 1").await
}

/// Applies the source's binary log to the cluster. Only one exists at a time.
pub(super) struct Follower<'a> {
    node: &'a Node,
    source: &'a SourceDatabase,
    from: Session,
    to: Session,
}

impl<'a> Follower<'a> {
    pub async fn open(node: &'a Node, source: &'a SourceDatabase) -> Result<Self> {
        Ok(Follower {
            node,
            source,
            from: login::session(node, source).await?,
            to: alone(node).await?,
        })
    }

    /// Opens a new session at the source, which may have closed the old one while it was idle
    /// during a comparison.
    pub async fn reconnect(&mut self) -> Result<()> {
        self.from = login::session(self.node, self.source).await?;
        Ok(())
    }

    /// Whether the cluster has applied changes beyond this position.
    pub async fn is_past(&mut self, place: &BinlogPosition) -> Result<bool> {
        self.note_definitions().await?;
        Ok(self.note(REACHED).await?.is_some_and(|reached| reached.order() > place.order()))
    }

    pub async fn has_definitions_after(&mut self, place: &BinlogPosition) -> Result<bool> {
        for (begin, end) in
            parts(&mut self.from, Some(place.clone()), None).await?.unwrap_or_default()
        {
            if !self.definitions(&begin, end).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads the position that is recorded in this row.
    async fn note(&mut self, row: u8) -> Result<Option<BinlogPosition>> {
        let rows = self
            .to
            .rows(DOING, &format!("SELECT file, at FROM {NAME}.place WHERE id = {row}"))
            .await?;
        Ok(rows.first().and_then(|row| BinlogPosition::read(row)))
    }

    /// Returns the ranges of the source's binary logs that the cluster lacks, each as its start and
    /// its end offset.
    pub async fn missing(
        &mut self,
        until: Option<&BinlogPosition>,
    ) -> Result<Vec<(BinlogPosition, u64)>> {
        let reached = self.note(REACHED).await?;
        let gone = || {
            Error::failed(
                ErrorCode::SourceLogGone,
                "the source has deleted binary logs that the cluster still needs",
            )
        };
        let parts = parts(&mut self.from, reached, until).await?;
        parts.ok_or_else(|| {
            gone().with_hint("let it keep them for longer, and start the migration again")
        })
    }

    /// Records the DDL that was applied just before a crash. It is at the end of the cluster's own
    /// binary log, after the row events of the last recorded position.
    async fn note_definitions(&mut self) -> Result<()> {
        let Some(before) = self.note(BEFORE_DEFINITIONS).await? else { return Ok(()) };
        let database = &self.source.database;
        let mut unnoted = 0;
        for (begin, end) in parts(&mut self.to, Some(before), None).await?.unwrap_or_default() {
            let count = |event: Event| {
                unnoted = if event.kind == "Table_map" {
                    0
                } else {
                    unnoted + usize::from(changes_definition(&event, database))
                };
                Ok(())
            };
            each_event(&mut self.to, &begin.file, begin.at..end, count).await?;
        }
        if unnoted > 0 {
            let mut changes = vec![];
            for (begin, end) in self.missing(None).await? {
                if changes.len() < unnoted {
                    changes.extend(self.definitions(&begin, end).await?);
                }
            }
            if let Some(last) = changes.get(unnoted - 1) {
                self.to.run(DOING, &last.noted()).await?;
            }
        }
        self.to
            .run(DOING, &format!("DELETE FROM {NAME}.place WHERE id = {BEFORE_DEFINITIONS}"))
            .await
    }

    /// Returns the end position of each DDL statement in this range of the source's log. Fails if
    /// one of them cannot be applied.
    async fn definitions(
        &mut self,
        begin: &BinlogPosition,
        end: u64,
    ) -> Result<Vec<BinlogPosition>> {
        let database = &self.source.database;
        let mut ends = vec![];
        let collect = |event: Event| {
            ends.extend(
                changes_definition(&event, database)
                    .then(|| BinlogPosition { at: event.end, ..begin.clone() }),
            );
            unsupported_statements::refuse(&event, database)
        };
        each_event(&mut self.from, &begin.file, begin.at..end, collect).await?;
        Ok(ends)
    }

    /// Applies the source's binary log up to its end, or `until` a position. It stops early after
    /// the log with which it has applied `max_bytes`.
    pub async fn apply(&mut self, until: Option<&BinlogPosition>, mut bytes: u64) -> Result<()> {
        self.note_definitions().await?;
        let parts = self.missing(until).await?;
        if parts.is_empty() {
            return Ok(());
        }
        let from = login::source_file(self.node, self.source).await?;
        let client = self.client().await?;
        let (program, own) = dialect(self.node).read_log;
        for (begin, end) in parts {
            if !self.definitions(&begin, end).await?.is_empty()
                && let Some(own) = end_of_log(&mut self.to).await?
            {
                self.to.run(DOING, &own.noted_in(BEFORE_DEFINITIONS)).await?;
            }
            let mut args = vec![
                from.argument(),
                "--read-from-remote-server".into(),
                format!("--database={}", self.source.database),
            ];
            args.extend(own.iter().map(ToString::to_string));
            args.extend([format!("--start-position={}", begin.at), begin.file.clone()]);
            let changes = BinlogFilter::new(begin.clone(), end, dialect(self.node).after_log_head);
            let applied = pipe::from_tool(
                self.node,
                tool(self.node, program, args)?,
                &client,
                changes,
                &Progress::default(),
            )
            .await;
            applied.map_err(|e| {
                if e.is_transient() {
                    e
                } else {
                    e.with_hint("if definitions were changed at the source, start again; else use --method once")
                }
            })?;
            // A source that shuts down may end the stream early without an error, so this checks
            // that it still runs.
            self.from.run(DOING, "DO 1").await?;
            self.to.run(DOING, &BinlogPosition { at: end, ..begin.clone() }.noted()).await?;
            bytes = bytes.saturating_sub(end - begin.at);
            if bytes == 0 {
                break;
            }
        }
        unlogged(&mut self.to, &[format!("DROP USER IF EXISTS {NAME}@localhost")]).await
    }

    /// Creates the account that applies changes, and returns its option file.
    async fn client(&mut self) -> Result<LoginFile> {
        let password = Secret::new(hex::encode(rand::random::<[u8; 16]>()));
        let who = format!("{NAME}@localhost");
        let rights = dialect(self.node).to_replay_log;
        // In a grant, `_` and `%` are wildcards.
        let database =
            self.source.database.replace('\\', "\\\\").replace('_', "\\_").replace('%', "\\%");
        let statements = [
            format!("CREATE USER {who} IDENTIFIED BY {}", literal(password.reveal())),
            format!("GRANT {rights} ON *.* TO {who}"),
            format!("GRANT ALL ON {}.* TO {who}", ident(&database)),
            format!("GRANT INSERT, DELETE ON {NAME}.place TO {who}"),
        ];
        unlogged(&mut self.to, &statements).await?;
        allow_large_statements(&mut self.to).await?;
        LoginFile::of(self.node, NAME, &password, None).await
    }
}

/// Whether the event is DDL in this database, which is applied as a statement and not as rows.
fn changes_definition(event: &Event, database: &str) -> bool {
    let statement = || event.text.strip_prefix(&format!("use {}; ", ident(database)));
    event.kind.starts_with("Query")
        && statement().is_some_and(|statement| !is_of_the_server(&statement.to_uppercase()))
}

/// Returns the ranges of a server's binary logs from `position` to their end, or `until` another
/// position. `None` if a needed log was deleted.
async fn parts(
    server: &mut Session,
    place: Option<BinlogPosition>,
    until: Option<&BinlogPosition>,
) -> Result<Option<Vec<(BinlogPosition, u64)>>> {
    let end = if until.is_some() { until.cloned() } else { end_of_log(server).await? };
    let logs: Vec<_> = server
        .rows(DOING, "SHOW BINARY LOGS")
        .await?
        .iter()
        .filter_map(|row| BinlogPosition::read(row))
        .collect();
    Ok(place.zip(end).and_then(|(place, end)| between(&logs, &place, &end)))
}

/// Returns the ranges between two positions. The offset of each of `logs` is its size. `None` if a
/// needed log is not among them.
fn between(
    logs: &[BinlogPosition],
    reached: &BinlogPosition,
    end: &BinlogPosition,
) -> Option<Vec<(BinlogPosition, u64)>> {
    let index = |place: &BinlogPosition| logs.iter().position(|log| log.file == place.file);
    let part = |log: &BinlogPosition| {
        let from = if log.file == reached.file { reached.at } else { START };
        (
            BinlogPosition { at: from, ..log.clone() },
            if log.file == end.file { end.at } else { log.at },
        )
    };
    let parts: Vec<_> = logs.get(index(reached)?..=index(end)?)?.iter().map(part).collect();
    // A log that is shorter than before is a different file with the same name.
    (!parts.is_empty() && parts.iter().all(|(from, to)| from.at <= *to))
        .then(|| parts.into_iter().filter(|(from, to)| from.at < *to).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(file: &str, at: u64) -> BinlogPosition {
        BinlogPosition::new(file, at).unwrap()
    }

    #[test]
    fn what_is_missing_lies_between_two_places() {
        let logs = [at("l.1", 900), at("l.2", 500), at("l.3", 800), at("l.4", 200)];
        let missing = |reached, end| between(&logs, &reached, &end);
        assert_eq!(
            missing(at("l.1", 700), at("l.3", 300)),
            Some(vec![(at("l.1", 700), 900), (at("l.2", 4), 500), (at("l.3", 4), 300)])
        );
        assert_eq!(missing(at("l.2", 500), at("l.3", 300)), Some(vec![(at("l.3", 4), 300)]));
        assert_eq!(missing(at("l.3", 300), at("l.3", 300)), Some(vec![]));
        for (reached, end) in [
            (at("l.0", 4), at("l.3", 9)),
            (at("l.3", 400), at("l.3", 300)),
            (at("l.4", 4), at("l.3", 9)),
        ] {
            assert_eq!(missing(reached, end), None);
        }
        assert_eq!(
            [
                BinlogPosition::new("a'b", 1),
                BinlogPosition::new("--x", 1),
                BinlogPosition::new("", 1)
            ],
            [None, None, None]
        );
    }
}
