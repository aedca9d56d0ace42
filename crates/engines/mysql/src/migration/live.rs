//! Follows a source by reading its binary log with the engine's tool, and applying it with the
//! engine's client.
//!
//! Built-in replication would add the source's GTIDs to the cluster's history, and run the source's
//! statements with all privileges. Here they become the cluster's own transactions, run by an
//! account that can change only the migrated database. Each transaction also records its end
//! position in the source's log, so that none is applied twice or skipped after a crash. DDL
//! commits implicitly, without such a record, so the cluster's own binary log shows which DDL was
//! applied.
//!
//! The positions are rows of the table `place` in the migration's own database.

use super::{
    allow_large_statements,
    binlog_position::{ACTION, APPLIED_ROW, BinlogPosition, MIGRATION_NAME, end_of_log},
    changes::{BinlogFilter, is_server_statement},
    listing::{Event, for_each_event},
    login, pipe,
    rights::database_pattern,
    server, unsupported_statements,
};
use crate::{
    connect::{Session, admin_session, ident, literal},
    dialect::dialect,
    login_file::LoginFile,
    tools::tool,
};
use mainstay_drivers::{
    Result, engine::Node, migration::SourceDatabase, progress::Progress, wait::Wait,
};
use mainstay_model::{Error, ErrorCode, Secret};
use std::time::Duration;

/// The `max_bytes` with which [`Follower::apply`] does not stop early.
pub(super) const NO_BYTE_LIMIT: u64 = u64::MAX;

/// The offset of the first event in a binary log.
const FIRST_EVENT_OFFSET: u64 = 4;
/// The ID of the row that records the position in the cluster's own binary log after which DDL may
/// have been applied.
const BEFORE_DDL_ROW: u8 = 2;

/// Opens an administrator session that holds the migration's lock. It also drops the account that
/// applies changes and kills its sessions, which a crash may have left behind.
pub(super) async fn exclusive_session(node: &Node) -> Result<Session> {
    let mut session = admin_session(node).await?.with_long_timeout();
    let clients =
        format!("SELECT ID FROM information_schema.PROCESSLIST WHERE USER = '{MIGRATION_NAME}'");
    if session.scalar(ACTION, &format!("SELECT GET_LOCK('{MIGRATION_NAME}', 60)")).await? == "1" {
        run_unlogged(&mut session, &[format!("DROP USER IF EXISTS {MIGRATION_NAME}@localhost")])
            .await?;
        let mut wait = Wait::new(Duration::from_secs(60), Duration::from_millis(100));
        loop {
            let client = session.scalar(ACTION, &clients).await?;
            if client.is_empty() {
                return Ok(session);
            }
            // The session may have ended by now.
            let _ = session.run(ACTION, &format!("KILL {client}")).await;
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
pub(super) async fn run_unlogged(session: &mut Session, statements: &[String]) -> Result<()> {
    session.run(ACTION, "SET SESSION sql_log_bin = 0").await?;
    session.run_all(ACTION, statements).await?;
    session.run(ACTION, "SET SESSION sql_log_bin = 1").await
}

/// Applies the source's binary log to the cluster. Only one exists at a time.
pub(super) struct Follower<'a> {
    node: &'a Node,
    source: &'a SourceDatabase,
    source_session: Session,
    cluster_session: Session,
}

impl<'a> Follower<'a> {
    pub async fn open(node: &'a Node, source: &'a SourceDatabase) -> Result<Self> {
        Ok(Follower {
            node,
            source,
            source_session: login::session(node, source).await?,
            cluster_session: exclusive_session(node).await?,
        })
    }

    /// Opens a new session at the source, which may have closed the old one while it was idle
    /// during a comparison.
    pub async fn reconnect(&mut self) -> Result<()> {
        self.source_session = login::session(self.node, self.source).await?;
        Ok(())
    }

    /// Whether the cluster has applied changes beyond this position. DDL that was applied but not
    /// yet recorded is recorded first.
    pub async fn is_past(&mut self, position: &BinlogPosition) -> Result<bool> {
        self.record_applied_ddl().await?;
        Ok(self
            .recorded_position(APPLIED_ROW)
            .await?
            .is_some_and(|reached| reached.sort_key() > position.sort_key()))
    }

    /// Whether the source's log has DDL for the database after this position.
    pub async fn has_ddl_after(&mut self, position: &BinlogPosition) -> Result<bool> {
        for (begin, end) in log_ranges(&mut self.source_session, Some(position.clone()), None)
            .await?
            .unwrap_or_default()
        {
            if !self.ddl_positions(&begin, end).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads the position that is recorded in this row.
    async fn recorded_position(&mut self, row: u8) -> Result<Option<BinlogPosition>> {
        let rows = self
            .cluster_session
            .rows(ACTION, &format!("SELECT file, at FROM {MIGRATION_NAME}.place WHERE id = {row}"))
            .await?;
        Ok(rows.first().and_then(|row| BinlogPosition::read(row)))
    }

    /// Returns the ranges of the source's binary logs that the cluster lacks, each as its start and
    /// its end offset.
    pub async fn missing_ranges(
        &mut self,
        until: Option<&BinlogPosition>,
    ) -> Result<Vec<(BinlogPosition, u64)>> {
        let reached = self.recorded_position(APPLIED_ROW).await?;
        let deleted = || {
            Error::failed(
                ErrorCode::SourceLogGone,
                "the source has deleted binary logs that the cluster still needs",
            )
        };
        let ranges = log_ranges(&mut self.source_session, reached, until).await?;
        ranges.ok_or_else(|| {
            deleted().with_hint("let it keep them for longer, and start the migration again")
        })
    }

    /// Records the DDL that was applied just before a crash. It is at the end of the cluster's own
    /// binary log, after the row events of the last recorded position.
    async fn record_applied_ddl(&mut self) -> Result<()> {
        let Some(before) = self.recorded_position(BEFORE_DDL_ROW).await? else { return Ok(()) };
        let database = match server::has_lower_case_names(&mut self.cluster_session).await? {
            true => self.source.database.to_lowercase(),
            false => self.source.database.clone(),
        };
        let Some(ranges) = log_ranges(&mut self.cluster_session, Some(before), None).await? else {
            let message = "the cluster has deleted the binary logs that show which changes of \
                           the schema it has applied; start the migration again";
            return Err(Error::failed(ErrorCode::SourceLogGone, message));
        };
        // This counts the DDL statements after the last recorded position, whose row event begins
        // with `Table_map`. The scheduled events of other databases may have written rows too.
        let positions = format!("({MIGRATION_NAME}.place)");
        let mut unrecorded = 0;
        for (begin, end) in ranges {
            let count = |event: Event| {
                unrecorded = if event.kind == "Table_map" && event.text.contains(&positions) {
                    0
                } else {
                    unrecorded + usize::from(is_ddl(&event, &database))
                };
                Ok(())
            };
            for_each_event(&mut self.cluster_session, &begin.file, begin.offset..end, count)
                .await?;
        }
        // Those are the first DDL statements of the source's log that count as missing. So the
        // applied position moves to the end of the last of them.
        if unrecorded > 0 {
            let mut changes = vec![];
            for (begin, end) in self.missing_ranges(None).await? {
                if changes.len() < unrecorded {
                    changes.extend(self.ddl_positions(&begin, end).await?);
                }
            }
            if let Some(last) = changes.get(unrecorded - 1) {
                self.cluster_session.run(ACTION, &last.record_statement()).await?;
            }
        }
        self.cluster_session
            .run(ACTION, &format!("DELETE FROM {MIGRATION_NAME}.place WHERE id = {BEFORE_DDL_ROW}"))
            .await
    }

    /// Returns the end position of each DDL statement in this range of the source's log. Fails if
    /// one of them cannot be applied.
    async fn ddl_positions(
        &mut self,
        begin: &BinlogPosition,
        end: u64,
    ) -> Result<Vec<BinlogPosition>> {
        let database = &self.source.database;
        let mut ends = vec![];
        let collect = |event: Event| {
            ends.extend(
                is_ddl(&event, database)
                    .then(|| BinlogPosition { offset: event.end, ..begin.clone() }),
            );
            unsupported_statements::require_supported(&event, database)
        };
        for_each_event(&mut self.source_session, &begin.file, begin.offset..end, collect).await?;
        Ok(ends)
    }

    /// Applies the source's binary log up to its end, or `until` a position. It stops early after
    /// the log with which it has applied `max_bytes`.
    pub async fn apply(
        &mut self,
        until: Option<&BinlogPosition>,
        mut max_bytes: u64,
    ) -> Result<()> {
        self.record_applied_ddl().await?;
        let ranges = self.missing_ranges(until).await?;
        if ranges.is_empty() {
            return Ok(());
        }
        let source_login = login::source_login(self.node, self.source).await?;
        let client = self.create_applier().await?;
        let (program, vendor_flags) = dialect(self.node).binlog_tool;
        for (begin, end) in ranges {
            // DDL cannot record its position. So the end of the cluster's own log is noted first,
            // from which `record_applied_ddl` searches after a crash.
            if !self.ddl_positions(&begin, end).await?.is_empty()
                && let Some(cluster_end) = end_of_log(&mut self.cluster_session).await?
            {
                self.cluster_session
                    .run(ACTION, &cluster_end.record_statement_for(BEFORE_DDL_ROW))
                    .await?;
            }
            let mut args = vec![
                source_login.argument(),
                "--read-from-remote-server".into(),
                format!("--database={}", self.source.database),
            ];
            args.extend(vendor_flags.iter().map(ToString::to_string));
            args.extend([format!("--start-position={}", begin.offset), begin.file.clone()]);
            let filter =
                BinlogFilter::new(begin.clone(), end, dialect(self.node).after_format_description);
            let applied = pipe::feed_client_from_tool(
                self.node,
                tool(self.node, program, args)?,
                &client,
                filter,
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
            self.source_session.run(ACTION, "DO 1").await?;
            self.cluster_session
                .run(ACTION, &BinlogPosition { offset: end, ..begin.clone() }.record_statement())
                .await?;
            max_bytes = max_bytes.saturating_sub(end - begin.offset);
            if max_bytes == 0 {
                break;
            }
        }
        run_unlogged(
            &mut self.cluster_session,
            &[format!("DROP USER IF EXISTS {MIGRATION_NAME}@localhost")],
        )
        .await
    }

    /// Creates the account that applies changes, and returns its option file.
    async fn create_applier(&mut self) -> Result<LoginFile> {
        let password = Secret::new(hex::encode(rand::random::<[u8; 16]>()));
        let account_name = format!("{MIGRATION_NAME}@localhost");
        let privileges = dialect(self.node).binlog_replay_privileges;
        let database = database_pattern(&self.source.database);
        let statements = [
            format!("CREATE USER {account_name} IDENTIFIED BY {}", literal(password.reveal())),
            format!("GRANT {privileges} ON *.* TO {account_name}"),
            format!("GRANT ALL ON {database}.* TO {account_name}"),
            format!("GRANT INSERT, DELETE ON {MIGRATION_NAME}.place TO {account_name}"),
        ];
        run_unlogged(&mut self.cluster_session, &statements).await?;
        allow_large_statements(&mut self.cluster_session).await?;
        LoginFile::for_user(self.node, MIGRATION_NAME, &password, None).await
    }
}

/// Whether the event is DDL in this database, which is applied as a statement and not as rows.
fn is_ddl(event: &Event, database: &str) -> bool {
    let statement = || event.text.strip_prefix(&format!("use {}; ", ident(database)));
    event.kind.starts_with("Query")
        && statement().is_some_and(|statement| !is_server_statement(&statement.to_uppercase()))
}

/// Returns the ranges of a server's binary logs from `position` to their end, or `until` another
/// position. `None` if a needed log was deleted.
async fn log_ranges(
    server: &mut Session,
    position: Option<BinlogPosition>,
    until: Option<&BinlogPosition>,
) -> Result<Option<Vec<(BinlogPosition, u64)>>> {
    let end = if until.is_some() { until.cloned() } else { end_of_log(server).await? };
    let logs: Vec<_> = server
        .rows(ACTION, "SHOW BINARY LOGS")
        .await?
        .iter()
        .filter_map(|row| BinlogPosition::read(row))
        .collect();
    Ok(position.zip(end).and_then(|(position, end)| ranges_between(&logs, &position, &end)))
}

/// Returns the ranges between two positions. The offset of each of `logs` is its size. `None` if a
/// needed log is not among them.
fn ranges_between(
    logs: &[BinlogPosition],
    reached: &BinlogPosition,
    end: &BinlogPosition,
) -> Option<Vec<(BinlogPosition, u64)>> {
    let index = |position: &BinlogPosition| logs.iter().position(|log| log.file == position.file);
    let range = |log: &BinlogPosition| {
        let from = if log.file == reached.file { reached.offset } else { FIRST_EVENT_OFFSET };
        (
            BinlogPosition { offset: from, ..log.clone() },
            if log.file == end.file { end.offset } else { log.offset },
        )
    };
    let ranges: Vec<_> = logs.get(index(reached)?..=index(end)?)?.iter().map(range).collect();
    // A log that is shorter than before is a different file with the same name.
    (!ranges.is_empty() && ranges.iter().all(|(from, to)| from.offset <= *to))
        .then(|| ranges.into_iter().filter(|(from, to)| from.offset < *to).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(file: &str, offset: u64) -> BinlogPosition {
        BinlogPosition::new(file, offset).unwrap()
    }

    #[test]
    fn what_is_missing_lies_between_two_places() {
        let logs = [at("l.1", 900), at("l.2", 500), at("l.3", 800), at("l.4", 200)];
        let missing = |reached, end| ranges_between(&logs, &reached, &end);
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
