//! Migration of one database from a MariaDB or MySQL server that runs elsewhere, or from a dump. It keeps its name.
//!
//! It is copied as of one moment: see [`copy`]. Later changes come from the source's binary log: see [`live`].

mod changes;
mod check;
mod compare;
mod copy;
mod dump;
mod import;
mod listing;
mod live;
mod login;
mod pipe;
mod server;
mod snapshot;
mod unfollowed;
mod unlogged;
mod verify;

use super::{
    MariaDb,
    accounts::ensure_database,
    connect::{Session, admin, ident, literal},
    events,
    mysql::{self, is_mysql},
    parameters::{chosen, rows_of},
};
use crate::migrating::source_changed;
use async_trait::async_trait;
use compare::{Content, Since};
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{Arrived, Live, Migration, Source, Survey},
    progress::Progress,
};
use mainstay_model::{Error, error::shown};
use std::{path::Path, time::Duration};

const USERS: &str = "NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";
/// [`Survey::before`] of a source that was read-only already.
const WAS_READ_ONLY: &str = "read-only";

#[async_trait]
impl Migration for MariaDb {
    async fn check(&self, node: &Node, source: Option<&Source>) -> Result<Survey> {
        check::check(node, source).await
    }

    /// Sessions stay, and their writes are refused.
    async fn stop_writes(&self, node: &Node, source: &Source) -> Result<String> {
        let mut from = login::session(node, source).await?;
        if !is_mysql(node) {
            refuse_own_sessions(source, &mut from).await?;
        }
        from.run("stopping writes", &read_only(node, source, true)).await?;
        mark(node, source, &mut from).await
    }

    async fn allow_writes(&self, node: &Node, source: &Source, before: Option<&str>) -> Result<()> {
        if before == Some(WAS_READ_ONLY) {
            return Ok(());
        }
        let statement = read_only(node, source, false);
        let allowed = async { login::session(node, source).await?.run("allowing writes", &statement).await };
        allowed.await.map_err(|e| e.context(format!("the source is still read-only; to allow writes there, run: {statement}")))
    }

    fn to_allow_writes(&self, node: &Node, source: &Source, _before: Option<&str>) -> String {
        read_only(node, source, false) + ";"
    }

    async fn copy(&self, node: &Node, source: &Source, progress: &Progress) -> Result<Vec<String>> {
        Ok(copy::copy(node, source, false, progress).await?.0)
    }

    async fn load(&self, node: &Node, dump: &Path, progress: &Progress) -> Result<Vec<String>> {
        import::load(node, dump, progress).await
    }

    async fn count(&self, node: &Node) -> Result<Arrived> {
        import::count(node).await
    }

    async fn empty(&self, node: &Node) -> Result<()> {
        let mut session = admin(node).await?.patient();
        // A tool that was killed may still have a statement running.
        session.end_clients().await?;
        let all = format!("SELECT SCHEMA_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME {USERS}");
        session.run("emptying the cluster", "SET SESSION foreign_key_checks = 0").await?;
        for name in session.rows("listing its databases", &all).await?.into_iter().flatten().flatten() {
            session.run("emptying the cluster", &format!("DROP DATABASE IF EXISTS {}", ident(&name))).await?;
        }
        ensure_database(node, &mut session).await?;
        release(node).await
    }

    async fn compare(&self, node: &Node, source: &Source, mark_then: &str, quickly: bool) -> Result<Arrived> {
        // A cutover adds the mark of its comparison.
        let (mark_then, verified) = mark_then.split_once('\n').unwrap_or((mark_then, ""));
        let compared = match quickly {
            true => compare::quickly(node, source, &Since::read(verified)).await,
            false => compare_all(node, source).await,
        };
        let mut from = login::session(node, source).await?;
        if !is_read_only(node, source, &mut from).await? || mark(node, source, &mut from).await? != mark_then {
            return Err(source_changed());
        }
        let arrived = compared?;
        release(node).await?;
        Ok(arrived)
    }

    fn live(&self) -> Option<&dyn Live> {
        Some(self)
    }
}

/// For a source that takes no writes.
async fn compare_all(node: &Node, source: &Source) -> Result<Arrived> {
    let mut from = snapshot::reader(node, source).await?.patient();
    snapshot::begin(node, &mut from, false).await?;
    let (theirs, ours) = tokio::try_join!(Content::read(from, node, &source.database), Content::of_cluster(node, &source.database))?;
    compare::fully(source, theirs, ours).await
}

/// MySQL can make one database read-only, for everybody and for good. MariaDB can do that only with the whole server, until
/// it restarts, and not for administrators.
fn read_only(node: &Node, source: &Source, on: bool) -> String {
    match is_mysql(node) {
        true => format!("ALTER DATABASE {} READ ONLY = {}", ident(&source.database), u8::from(on)),
        false => format!("SET GLOBAL read_only = {}", if on { "ON" } else { "OFF" }),
    }
}

/// Whoever may make MariaDB read-only can still write to it. The migration's own sessions select no database.
async fn refuse_own_sessions(source: &Source, from: &mut Session) -> Result<()> {
    let (user, database) = (literal(&source.user), literal(&source.database));
    let open = format!("SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE USER = {user} AND DB = {database}");
    // The one of the checks may still be ending.
    for _ in 0..10 {
        if from.one("looking for sessions", &open).await? == "0" {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let sentence = format!(
        "other sessions use the account {}, which can write to a read-only server; close them, or migrate with an account of its own",
        shown(&source.user)
    );
    Err(Error::conflict("source_shared_account", sentence))
}

async fn is_read_only(node: &Node, source: &Source, from: &mut Session) -> Result<bool> {
    let of_database = "SELECT OPTIONS LIKE '%READ ONLY=1%' FROM information_schema.SCHEMATA_EXTENSIONS WHERE SCHEMA_NAME =";
    let question = if is_mysql(node) { format!("{of_database} {}", literal(&source.database)) } else { "SELECT @@read_only".into() };
    Ok(!["0", "OFF", ""].contains(&from.one("reading its state", &question).await?.as_str()))
}

/// Changes if an administrator writes to a read-only MariaDB.
async fn mark(node: &Node, source: &Source, from: &mut Session) -> Result<String> {
    if is_mysql(node) {
        return Ok(String::new());
    }
    let last = format!("SELECT MAX(UPDATE_TIME) FROM information_schema.TABLES WHERE TABLE_SCHEMA = {}", literal(&source.database));
    from.one("reading its position", &format!("SELECT IF(@@log_bin, @@gtid_binlog_pos, ({last}))")).await
}

/// The cluster is empty, and takes statements of any size until [`release`].
async fn prepare(node: &Node) -> Result<()> {
    MariaDb.empty(node).await?;
    allow_large_statements(&mut admin(node).await?).await
}

async fn allow_large_statements(admin: &mut Session) -> Result<()> {
    admin.run("allowing large statements", "SET GLOBAL max_allowed_packet = 1073741824").await
}

/// The copy is complete, so its scheduled events may change it.
async fn release(node: &Node) -> Result<()> {
    let mut session = admin(node).await?;
    let usual = chosen(rows_of(node), &node.plan.settings).into_iter().find(|(name, _)| *name == "max_allowed_packet");
    let usual = usual.map_or("DEFAULT".into(), |(_, bytes)| bytes);
    session.run("changing its settings", &format!("SET GLOBAL max_allowed_packet = {usual}")).await?;
    if is_mysql(node) { events::wake_all(&mut session, mysql::ASLEEP).await } else { events::wake(&mut session).await }
}
