//! Reads and sets the server's variables for semi-synchronous replication, on both sides.

use crate::{
    connect::{Session, cells, literal},
    dialect::{Vendor, dialect},
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    wait::Wait,
};
use mainstay_model::{Error, ErrorCode};
use std::{collections::BTreeMap, time::Duration};

/// Every variable of the feature has this in its name.
pub(super) const PREFIX: &str = "rpl_semi_sync";

const ACKNOWLEDGER_TIMEOUT: Duration = Duration::from_secs(6);

/// The vendor's words for the primary's side and the replica's side, in variables and statements.
pub(crate) fn sides(vendor: Vendor) -> (&'static str, &'static str) {
    match vendor {
        Vendor::MariaDb => ("master", "slave"),
        Vendor::MySql => ("source", "replica"),
    }
}

/// Returns the value of one of the feature's variables, which is empty without MySQL's plugin.
async fn read_variable(session: &mut Session, name: &str) -> Result<String> {
    let query = format!("SHOW GLOBAL VARIABLES LIKE '{PREFIX}_{name}'");
    let row = session.named_row("reading its replication", &query).await?;
    Ok(row.and_then(|mut row| row.remove("Value")).unwrap_or_default())
}

/// Installs MySQL's plugin for one side, unless the server has it.
pub(super) async fn ensure_plugin(session: &mut Session, side: &str) -> Result<()> {
    if !read_variable(session, &format!("{side}_enabled")).await?.is_empty() {
        return Ok(());
    }
    let install = format!("INSTALL PLUGIN {PREFIX}_{side} SONAME 'semisync_{side}.so'");
    session.run("loading the plugin for semi-synchronous replication", &install).await
}

/// Makes the server stop waiting for replicas, which releases the writes that wait.
pub(super) async fn disable(session: &mut Session, vendor: Vendor) -> Result<()> {
    let name = format!("{}_enabled", sides(vendor).0);
    if read_variable(session, &name).await? != "ON" {
        return Ok(());
    }
    turn_off(session, vendor).await
}

/// The same as [`disable`], for a server that is known to have the feature.
pub(super) async fn turn_off(session: &mut Session, vendor: Vendor) -> Result<()> {
    let statement = format!("SET GLOBAL {PREFIX}_{}_enabled = OFF", sides(vendor).0);
    session.run("no longer waiting for replicas", &statement).await
}

/// Reads whether a primary waits for acknowledgements, and how many replicas send them.
pub(crate) async fn read_status(session: &mut Session) -> sqlx::Result<(bool, usize)> {
    let rows = session.try_rows(&format!("SHOW GLOBAL STATUS LIKE '{PREFIX}%'")).await?;
    let values: BTreeMap<String, String> = rows
        .iter()
        .filter_map(|row| {
            let mut values = cells(row).into_iter().flatten();
            values.next().zip(values.next())
        })
        .collect();
    let value = |name: &str| {
        let by_side = |side| values.get(&format!("Rpl_semi_sync_{side}_{name}"));
        by_side("master").or_else(|| by_side("source")).map_or("", String::as_str)
    };
    Ok((value("status") == "ON", value("clients").parse().unwrap_or(0)))
}

/// Waits until a write could be acknowledged. While a change of an account waits for a replica,
/// MySQL lets nobody log in, not even that replica.
pub(crate) async fn require_acknowledger(node: &Node, session: &mut Session) -> Result<()> {
    if node.exposure != Exposure::Served || node.plan.peers.is_some() {
        return Ok(());
    }
    let mut wait = Wait::new(ACKNOWLEDGER_TIMEOUT, Duration::from_millis(100));
    while matches!(read_status(session).await, Ok((true, 0))) {
        if !wait.tick().await {
            let message = format!("{} waits for a replica on another host", node.plan.name);
            return Err(Error::unavailable(ErrorCode::NoReplicaElsewhere, message));
        }
    }
    Ok(())
}

/// Records in a server variable that a replica has caught up: see `replica::CAUGHT_UP`. An empty
/// `mark` clears that.
pub(super) async fn set_mark(session: &mut Session, vendor: Vendor, mark: &str) -> Result<()> {
    let statement = format!("SET GLOBAL init_{} = {}", sides(vendor).1, literal(mark));
    session.run("noting what it has received", &statement).await
}

/// Whether the server, as a replica, is set to acknowledge the writes of its primary.
pub(super) async fn acknowledges(session: &mut Session, vendor: Vendor) -> Result<bool> {
    Ok(read_variable(session, &format!("{}_enabled", sides(vendor).1)).await? == "ON")
}

/// Returns the statement that turns a replica's acknowledgements on or off.
pub(super) fn switch_statement(vendor: Vendor, is_on: bool) -> String {
    format!("SET GLOBAL {PREFIX}_{}_enabled = {}", sides(vendor).1, u8::from(is_on))
}

/// Turns both sides off, on a node whose replication is stopped and is about to be set up anew.
pub(crate) async fn forget_primary(node: &Node, session: &mut Session) -> Result<()> {
    let vendor = dialect(node).vendor;
    set_mark(session, vendor, "").await?;
    if acknowledges(session, vendor).await? {
        session.run("no longer acknowledging writes", &switch_statement(vendor, false)).await?;
    }
    disable(session, vendor).await
}
