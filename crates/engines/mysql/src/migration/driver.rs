//! Implements `Migrator` with the modules beside this one.
//!
//! A mark is a value from the source that changes with each write. It shows whether an
//! administrator has written to the source while it was read-only.

use super::{
    WAS_READ_ONLY, check,
    compare::{self, ComparisonStart, DatabaseContent},
    copy, import, is_read_only, ledger, login, snapshot,
    target::{self, Target},
};
use crate::{
    MariaDb,
    connect::{Session, admin_session, ident, literal},
    dialect::dialect,
    extract::{cluster_session, sequences},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{
        AllowSourceWrites, DefinitionTrial, LiveMigration, MigratedData, MigrationPreflight,
        Migrator, SourceDatabase,
    },
    progress::Progress,
    wait::Wait,
};
use mainstay_engine_support::migrating::source_changed;
use mainstay_model::{Error, ErrorCode, error::sanitize};
use std::{path::Path, time::Duration};

/// The values of the `on` parameter of [`read_only_statement`].
const READ_ONLY: bool = true;
const WRITABLE: bool = false;

#[async_trait]
impl Migrator for MariaDb {
    async fn check(
        &self,
        node: &Node,
        source: Option<&SourceDatabase>,
    ) -> Result<MigrationPreflight> {
        check::check(node, source).await
    }

    /// Makes the source read-only. Its sessions stay open, and their writes are refused.
    async fn stop_writes(&self, node: &Node, source: &SourceDatabase) -> Result<String> {
        let mut session = login::session(node, source).await?;
        if !dialect(node).has_read_only_databases {
            require_unshared_account(source, &mut session).await?;
        }
        session.run("stopping writes", &read_only_statement(node, source, READ_ONLY)).await?;
        read_change_mark(node, source, &mut session).await
    }

    async fn copy(
        &self,
        node: &Node,
        source: &SourceDatabase,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        let (notes, _) = copy::copy(node, source, snapshot::WITHOUT_POSITION, progress).await?;
        Ok(notes)
    }

    async fn load_dump(
        &self,
        node: &Node,
        dump: &Path,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        let mut loaded = import::load(Target::cluster(node), dump, progress).await?;
        loaded.notes.extend(loaded.checks.into_iter().map(|warning| warning.detail));
        loaded.notes.extend(advance_sequences(node, false).await?);
        Ok(loaded.notes)
    }

    async fn count_target(&self, node: &Node) -> Result<MigratedData> {
        import::count_data(node).await
    }

    async fn clear_target(&self, node: &Node) -> Result<()> {
        target::clear(node).await
    }

    /// Compares both sides, and fails if the source was written to since `expected_mark` was read.
    /// That error comes before any difference, because it explains the difference. `quickly` is set
    /// in a cutover, where applications wait and all rows have just been compared.
    async fn compare(
        &self,
        node: &Node,
        source: &SourceDatabase,
        expected_mark: &str,
        quickly: bool,
    ) -> Result<MigratedData> {
        // After a cutover, the mark has a second line: the start of the last full comparison.
        let (expected_mark, verified) =
            expected_mark.split_once('\n').unwrap_or((expected_mark, ""));
        let compared = match quickly {
            true => compare::compare_quickly(node, source, &ComparisonStart::read(verified)).await,
            false => compare_all(node, source).await,
        };
        let mut session = login::session(node, source).await?;
        if !is_read_only(node, source, &mut session).await?
            || read_change_mark(node, source, &mut session).await? != expected_mark
        {
            return Err(source_changed());
        }
        let mut migrated = compared?;
        migrated.notes.extend(advance_sequences(node, quickly).await?);
        target::release(node).await?;
        Ok(migrated)
    }

    fn live(&self) -> Option<&dyn LiveMigration> {
        Some(self)
    }

    fn trial(&self) -> Option<&dyn DefinitionTrial> {
        Some(self)
    }

    fn keeps_database_name(&self) -> bool {
        true
    }

    async fn imported_logins(&self, node: &Node) -> Result<Vec<String>> {
        ledger::unmanaged_logins(node, &mut admin_session(node).await?).await
    }

    async fn open_target(&self, node: &Node) -> Result<()> {
        ledger::close(node, &mut admin_session(node).await?).await
    }
}

#[async_trait]
impl AllowSourceWrites for MariaDb {
    async fn allow_writes(
        &self,
        node: &Node,
        source: &SourceDatabase,
        before: Option<&str>,
    ) -> Result<()> {
        // `before` is the state that the preflight check found. A source that was read-only stays
        // so.
        if before == Some(WAS_READ_ONLY) {
            return Ok(());
        }
        let statement = read_only_statement(node, source, WRITABLE);
        let allowed =
            async { login::session(node, source).await?.run("allowing writes", &statement).await };
        allowed.await.map_err(|e| {
            e.context(format!(
                "the source is still read-only; to allow writes there, run: {statement}"
            ))
        })
    }

    fn allow_writes_command(
        &self,
        node: &Node,
        source: &SourceDatabase,
        _before: Option<&str>,
    ) -> String {
        read_only_statement(node, source, WRITABLE) + ";"
    }
}

/// Advances the sequences that are behind the migrated rows, and returns notes.
async fn advance_sequences(node: &Node, is_cutover: bool) -> Result<Vec<String>> {
    let mut session = cluster_session(node).await?;
    let scope = format!("TABLE_SCHEMA {}", target::condition(node));
    let columns = sequences::find_columns(&mut session, &scope).await?;
    sequences::advance(node, &mut session, columns, is_cutover).await
}

/// Compares all rows. The source must be read-only.
async fn compare_all(node: &Node, source: &SourceDatabase) -> Result<MigratedData> {
    let mut session = snapshot::open_source_reader(node, source).await?.with_long_timeout();
    snapshot::begin(node, &mut session, snapshot::WITHOUT_POSITION).await?;
    let (at_source, in_cluster) = tokio::try_join!(
        DatabaseContent::read(session, node, &source.database),
        DatabaseContent::of_cluster(node, &source.database)
    )?;
    compare::compare_fully(node, source, at_source, in_cluster).await
}

/// Returns the statement that turns the source's read-only mode on or off. MySQL can make one
/// database read-only, permanently and for all users. MariaDB can do that only for the whole
/// server, until it restarts, and not for administrators.
pub(super) fn read_only_statement(node: &Node, source: &SourceDatabase, on: bool) -> String {
    match dialect(node).has_read_only_databases {
        true => format!("ALTER DATABASE {} READ ONLY = {}", ident(&source.database), u8::from(on)),
        false => format!("SET GLOBAL read_only = {}", if on { "ON" } else { "OFF" }),
    }
}

/// Fails if other sessions use the migration's account, which can still write to a read-only
/// MariaDB. The migration's own sessions select no database.
async fn require_unshared_account(source: &SourceDatabase, session: &mut Session) -> Result<()> {
    let user = literal(&source.user);
    let database = literal(&source.database);
    let count_sessions = format!(
        "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE USER = {user} AND DB = {database}"
    );
    // The session of the preflight checks may still be closing.
    let mut wait = Wait::new(Duration::from_secs(3), Duration::from_millis(100));
    loop {
        if session.scalar("looking for sessions", &count_sessions).await? == "0" {
            return Ok(());
        }
        if !wait.tick().await {
            break;
        }
    }
    let message = format!(
        "other sessions use the account {}, which can write to a read-only server; close them, or migrate with an account of its own",
        sanitize(&source.user)
    );
    Err(Error::conflict(ErrorCode::SourceSharedAccount, message))
}

/// Returns a value that changes if an administrator writes to a read-only MariaDB. It is empty for
/// MySQL, where nobody can write to a read-only database.
async fn read_change_mark(
    node: &Node,
    source: &SourceDatabase,
    session: &mut Session,
) -> Result<String> {
    if dialect(node).has_read_only_databases {
        return Ok(String::new());
    }
    let last_update = format!(
        "SELECT MAX(UPDATE_TIME) FROM information_schema.TABLES WHERE TABLE_SCHEMA = {}",
        literal(&source.database)
    );
    session
        .scalar(
            "reading its position",
            &format!("SELECT IF(@@log_bin, @@gtid_binlog_pos, ({last_update}))"),
        )
        .await
}
