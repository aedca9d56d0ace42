//! Implements `LiveMigration` with the modules beside this one.

use super::{
    binlog_position::{ACTION, MIGRATION_NAME, no_position_error},
    copy,
    live::{Follower, NO_BYTE_LIMIT, exclusive_session},
    login,
    snapshot::WITH_POSITION,
    unlogged, verify,
};
use crate::{MariaDb, connect::admin_session};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{LiveMigration, LiveVerification, Migrator, SourceDatabase},
    progress::Progress,
};
use mainstay_model::{Error, ErrorCode};

/// One call of `lag` applies whole binary logs until it has applied this many bytes.
const ROUND_BYTES: u64 = 64 << 20;

#[async_trait]
impl LiveMigration for MariaDb {
    /// Copies the database, and records the source's position at that copy. No process follows the
    /// source afterwards: later changes are applied by the calls below.
    async fn follow(
        &self,
        node: &Node,
        source: &SourceDatabase,
        _name: &str,
        _before: Option<&str>,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        if let Some((problem, fix)) =
            unlogged::obstacles(&mut login::session(node, source).await?, &source.database)
                .await?
                .pop()
        {
            return Err(Error::conflict(ErrorCode::SourceUnlogged, problem)
                .with_hint(format!("{fix}; or use --method once")));
        }
        let (notes, position) = copy::copy(node, source, WITH_POSITION, progress).await?;
        let position = position.ok_or_else(no_position_error)?;
        // This table in the cluster records how far the source's log has been applied. `Follower`
        // continues from that position in each later call.
        let table = format!(
            "CREATE TABLE {MIGRATION_NAME}.place (id int PRIMARY KEY, file varchar(512), at bigint) ENGINE = InnoDB"
        );
        admin_session(node)
            .await?
            .run_all(
                ACTION,
                &[format!("CREATE DATABASE {MIGRATION_NAME}"), table, position.record_statement()],
            )
            .await?;
        Ok(notes)
    }

    /// Applies the next changes of the source, and returns how many bytes of its log remain. The
    /// cluster catches up only through such calls.
    async fn lag(&self, node: &Node, source: &SourceDatabase, _name: &str) -> Result<u64> {
        let mut follower = Follower::open(node, source).await?;
        follower.apply(None, ROUND_BYTES).await?;
        Ok(follower.missing_ranges(None).await?.iter().map(|(from, to)| to - from.offset).sum())
    }

    async fn verify(
        &self,
        node: &Node,
        source: &SourceDatabase,
        _name: &str,
        _progress: &Progress,
    ) -> Result<LiveVerification> {
        verify::verify(node, source).await
    }

    /// Stops writes at the source, and applies the rest of its log. Returns two lines, which
    /// `Migrator::compare` splits again: a value that changes with each write at the source, and
    /// `verified`, which holds the start of the last full comparison.
    async fn cut_over(
        &self,
        node: &Node,
        source: &SourceDatabase,
        _name: &str,
        verified: &str,
    ) -> Result<String> {
        let mut follower = Follower::open(node, source).await?;
        let mark = self.stop_writes(node, source).await?;
        follower.apply(None, NO_BYTE_LIMIT).await.map(|()| format!("{mark}\n{verified}"))
    }

    async fn detach(&self, node: &Node, _name: &str) -> Result<()> {
        let mut session = exclusive_session(node).await?;
        session.run(ACTION, &format!("DROP DATABASE IF EXISTS {MIGRATION_NAME}")).await
    }

    /// There is nothing to clean up, because the source expires its binary logs by its own
    /// settings.
    async fn clean_up_source(
        &self,
        _node: &Node,
        _source: &SourceDatabase,
        _name: &str,
        _before: Option<&str>,
    ) -> Result<()> {
        Ok(())
    }
}
