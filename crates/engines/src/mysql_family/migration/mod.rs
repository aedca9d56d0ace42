//! Migration of one database from a MariaDB or MySQL server that runs elsewhere, or from a dump. It keeps its name.
//!
//! It is copied as of one moment: see [`copy`]. Later changes come from the source's binary log: see [`live`].

mod check;
mod copy;
mod dump;
mod import;
mod listing;
mod live;
mod login;
mod pipe;
mod unfollowed;

use super::{
    MariaDb,
    accounts::ensure_database,
    connect::{Session, admin, ident, literal},
    events,
    mysql::{self, is_mysql},
    parameters::{chosen, rows_of},
};
use crate::migrating::{UNCOUNTED, differences, source_changed};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{Arrived, Live, Migration, Source, Survey},
    progress::Progress,
};
use mainstay_model::{Error, error::shown};
use std::{collections::BTreeMap, path::Path, time::Duration};

const USERS: &str = "NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";
/// Tables with more rows are not counted while applications wait.
const QUICK_ROWS: u64 = 2_000_000;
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
        let (mut from, mut to) = (login::session(node, source).await?.patient(), admin(node).await?.patient());
        let (database, there) = (&source.database, tables(&mut from, &source.database).await?);
        let here = tables(&mut to, database).await?;
        let is_counted = |name: &str| there.get(name).is_some_and(|rows| !quickly || *rows < QUICK_ROWS);
        let [there, here] = [&there, &here].map(|all| all.keys().map(|name| (name.clone(), is_counted(name))).collect());
        let (theirs, ours) = tokio::try_join!(rows(&mut from, database, there), rows(&mut to, database, here))?;
        if !is_read_only(node, source, &mut from).await? || mark(node, source, &mut from).await? != mark_then {
            return Err(source_changed());
        }
        if let Some(found) = differences(&theirs, &ours) {
            return Err(Error::integrity(format!("the copy is not complete: {found}")));
        }
        release(node).await?;
        Ok(Arrived { tables: theirs.values().filter(|rows| **rows != UNCOUNTED).count() as u64, ..Arrived::default() })
    }

    fn live(&self) -> Option<&dyn Live> {
        Some(self)
    }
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

/// With about how many rows each has.
async fn tables(session: &mut Session, database: &str) -> Result<BTreeMap<String, u64>> {
    let all = "SELECT TABLE_NAME, TABLE_ROWS FROM information_schema.TABLES WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')";
    let found = session.rows("listing the tables", &format!("{all} AND TABLE_SCHEMA = {}", literal(database))).await?;
    let one = |row: &Vec<Option<String>>| Some((row.first()?.clone()?, row.get(1)?.as_ref().and_then(|n| n.parse().ok()).unwrap_or(0)));
    Ok(found.iter().filter_map(one).collect())
}

/// Each table comes with whether it is to be counted.
async fn rows(session: &mut Session, database: &str, tables: Vec<(String, bool)>) -> Result<BTreeMap<String, i64>> {
    let mut all = BTreeMap::new();
    for some in tables.chunks(100) {
        let count = |(name, is_counted): &(String, bool)| match is_counted {
            false => UNCOUNTED.to_string(),
            true => format!("(SELECT COUNT(*) FROM {}.{})", ident(database), ident(name)),
        };
        let found = session.rows("counting rows", &format!("SELECT {}", some.iter().map(count).collect::<Vec<_>>().join(", "))).await?;
        let numbers = found.into_iter().flatten().map(|n| n.and_then(|n| n.parse().ok()));
        for ((name, _), rows) in some.iter().zip(numbers.chain(std::iter::repeat(None))) {
            let unread = || Error::failed("source_unreadable", format!("the rows of {} could not be counted", shown(name)));
            all.insert(name.clone(), rows.ok_or_else(unread)?);
        }
    }
    Ok(all)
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
