//! Runs the additional checks of a restore test: the engine's own tools, the user's assertions, and
//! the log of the temporary instance. A wrong result is a failed check. A check that could not run
//! is reported as skipped, or as an error. The caller decides what that means.
//!
//! It also runs and validates assertions on live nodes, and finds in an instance's log why it
//! failed.

use crate::{
    agent::{Agent, CallContext},
    text,
};
use mainstay_drivers::{
    engine::{AssertionQueries, Exposure, NOT_THERE, Node},
    progress::Progress,
    runtime::InstanceId,
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result, Sensitive,
    assertion::{self, Assertion},
    backup::{BackupMetadata, Check},
    text::pluralize,
};
use mainstay_rpc::verbs::{CheckAssertions, Done, RestoreTestOptions, RunAssertions};
use std::time::Duration;

/// The time limit of one query.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The time limit of a query that is run only to see whether the engine accepts it.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(2);
/// How many lines of the log are searched.
const MAX_SEARCHED_LOG_LINES: usize = 10_000;

/// Returns the time limit of a restore test: one hour, plus the time to read the data several times
/// from a slow disk.
pub(crate) fn restore_test_timeout(bytes: u64) -> Duration {
    const SLOW_BYTES_PER_SECOND: u64 = 4 << 20;
    Duration::from_secs(3600 + bytes / SLOW_BYTES_PER_SECOND)
}

/// Runs a user's query. An engine's error can quote that query or a row, so it is marked.
pub(super) async fn run_query(
    queries: &dyn AssertionQueries,
    node: &Node,
    query: &str,
    timeout: Duration,
) -> Result<String> {
    queries.run_query(node, query, timeout).await.map_err(|mut e| {
        e.message = Sensitive(&e.message).to_string();
        e
    })
}

impl Agent {
    /// Runs a user's assertions on a live node.
    pub(crate) async fn run_assertions(
        &self,
        verb: RunAssertions,
        context: &CallContext,
    ) -> Result<Vec<Check>> {
        let node = self.node(&verb.plan).await?;
        self.evaluate_assertions(&node, &verb.assertions, &context.progress).await
    }

    /// Refuses assertions that the engine rejects. A query that is slow, or that names a table that
    /// does not exist yet, is valid.
    pub(crate) async fn check_assertions(
        &self,
        verb: CheckAssertions,
        _: &CallContext,
    ) -> Result<Done> {
        let node = self.node(&verb.plan).await?;
        let Some(queries) = self.engine(&node.plan.engine)?.capabilities().assertion_queries else {
            return Ok(Done {});
        };
        for assertion in &verb.assertions {
            match run_query(queries, &node, &assertion.query, VALIDATION_TIMEOUT).await {
                Err(e) if e.kind == ErrorKind::Invalid || e.code == ErrorCode::EngineRefused => {
                    return Err(Error::invalid(
                        "query",
                        format!(
                            "assertion {} is not valid, so it was not saved: {}",
                            assertion.name, e.message
                        ),
                    ));
                }
                _ => {}
            }
        }
        Ok(Done {})
    }

    /// Runs the checks of a restore test on the running instance.
    pub(crate) async fn run_test_checks(
        &self,
        node: &Node,
        instance: &InstanceId,
        metadata: &BackupMetadata,
        options: &RestoreTestOptions,
        progress: &Progress,
    ) -> Result<Vec<Check>> {
        progress.start_phase("checking the restored data with the tools of the database");
        let mut test_checks = vec![self.check_no_network(instance).await?];
        test_checks.extend(self.backups(&node.plan.engine)?.run_test_checks(node, metadata).await?);
        let engine = self.engine(&node.plan.engine)?;
        let applies = |assertion: &Assertion| {
            engine
                .capabilities()
                .assertion_queries
                .is_none_or(|queries| queries.applies_to(&assertion.query, metadata))
        };
        let (applicable, skipped): (Vec<_>, Vec<_>) =
            options.assertions.iter().cloned().partition(applies);
        test_checks.extend(self.evaluate_assertions(node, &applicable, progress).await?);
        if !skipped.is_empty() {
            let names = skipped
                .iter()
                .map(|assertion| assertion.name.to_string())
                .collect::<Vec<_>>()
                .join(", ");
            let contents = metadata.contents.as_deref().unwrap_or("only a part of the data");
            test_checks.push(Check::skipped(
                assertion::SKIPPED_CHECK,
                format!("{names}: not run, because the backup has {contents}"),
            ));
        }
        Ok(test_checks)
    }

    /// Checks that the instance has no network. Without root rights no client can connect to it,
    /// but it could connect to others.
    async fn check_no_network(&self, instance: &InstanceId) -> Result<Check> {
        const NAME: &str = "no_network";
        if self.config.runtime.inspect(instance).await?.is_offline {
            return Ok(Check::new(
                NAME,
                true,
                "the temporary instance ran in its own isolated network",
            ));
        }
        Ok(Check::skipped(
            NAME,
            "the temporary instance was closed to clients, but was not in an isolated network; that needs root",
        ))
    }

    /// Returns one check for each assertion, in order.
    async fn evaluate_assertions(
        &self,
        node: &Node,
        assertions: &[Assertion],
        progress: &Progress,
    ) -> Result<Vec<Check>> {
        if assertions.is_empty() {
            return Ok(vec![]);
        }
        let engine = self.engine(&node.plan.engine)?;
        let queries = engine.capabilities().assertion_queries.ok_or_else(|| {
            Error::invalid("query", format!("{} does not support assertions", node.plan.engine))
        })?;
        let mut checks = Vec::new();
        for assertion in assertions {
            progress.start_phase(&format!("asking: {}", assertion.name));
            let name = assertion.check_name();
            checks.push(match run_query(queries, node, &assertion.query, QUERY_TIMEOUT).await {
                Ok(answer) => {
                    let (ok, detail) = assertion.expect.evaluate(&answer);
                    Check::new(&name, ok, detail)
                }
                // The instance may have crashed because of damaged data, which its log will show.
                Err(e)
                    if node.exposure == Exposure::Isolated && e.kind == ErrorKind::Unavailable =>
                {
                    return Err(e.context(format!("the assertion {}", assertion.name)));
                }
                // On the temporary instance, the result is then unknown, not wrong.
                Err(e) if node.exposure == Exposure::Isolated && !is_data_error(&e) => {
                    Check::skipped(&name, format!("not checked: {}", e.message))
                }
                Err(e) => {
                    let detail = format!("expected: {}; {}", assertion.expect, e.message);
                    Check::new(&name, false, Sensitive(detail).to_string())
                }
            });
        }
        Ok(checks)
    }

    /// Searches the server's log for errors.
    pub(crate) async fn check_log(&self, engine: &str, instance: &InstanceId) -> Result<Check> {
        const NAME: &str = "log";
        let backups = self.backups(engine)?;
        let lines = self.config.runtime.logs(instance, MAX_SEARCHED_LOG_LINES).await?;
        let damage_reports: Vec<String> = lines
            .iter()
            .filter(|line| backups.is_damage_report(line))
            .map(|line| text::clean(line))
            .collect();
        Ok(match damage_reports.first() {
            None => Check::new(
                NAME,
                true,
                format!("no damage reported in {} of its log", pluralize(lines.len(), "line")),
            ),
            Some(first) => Check::new(
                NAME,
                false,
                format!(
                    "its log reports damage in {}, the first: {}",
                    pluralize(damage_reports.len(), "line"),
                    Sensitive(first)
                ),
            ),
        })
    }
}

impl Agent {
    /// Returns the error for an instance that has ended because it could not replay its WAL.
    pub(super) async fn find_replay_error(
        &self,
        node: &Node,
        instance: &InstanceId,
    ) -> Option<Error> {
        let lines = self.config.runtime.logs(instance, MAX_SEARCHED_LOG_LINES).await.ok()?;
        let lines: Vec<String> = lines.iter().map(|line| text::clean(line)).collect();
        self.wal_archiver(&node.plan.engine).ok()?.find_replay_error(node, &lines).await
    }

    /// Returns the error for an instance that stopped answering: damaged data if its log reports
    /// that, and otherwise `e`.
    pub(crate) async fn explain_failure(
        &self,
        engine: &str,
        instance: &InstanceId,
        e: Error,
    ) -> Error {
        match self.check_log(engine, instance).await {
            Ok(log) if log.failed() => {
                Error::integrity(format!("{}; its log: {}", e.message, log.detail))
                    .with_actions(e.actions)
            }
            _ => e,
        }
    }
}

/// Whether the engine's error is about the data: something is missing or damaged.
fn is_data_error(e: &Error) -> bool {
    e.code == NOT_THERE || e.kind == ErrorKind::Integrity
}
