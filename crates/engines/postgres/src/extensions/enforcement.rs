//! Installs and switches the event trigger that refuses faulty extensions.

use super::faults::{TRIGGER, refusals};
use crate::{
    connect::{Session, connect_admin, sql},
    privileges,
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    files,
};
use mainstay_engine_support::{private_file, remove_file};
use mainstay_model::Error;

/// Writes the file with the extensions that must not be created, each with its error message, and
/// installs the trigger if the node's data has none yet. An isolated instance refuses no extension.
pub(crate) async fn apply(node: &Node) -> Result<()> {
    const HAS_TRIGGER: &str = "SELECT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = $1)";
    if node.exposure == Exposure::Isolated {
        return Ok(());
    }
    // The trigger (`faults::ON_CREATE`) finds this file by adding `.refusals` to the path of the
    // server's configuration file.
    let path = node.paths.run.join("postgresql.conf.refusals");
    let refusals = refusals(node);
    if refusals.is_empty() {
        return remove_file(&path).await;
    }
    let content = serde_json::to_vec(&refusals).map_err(Error::internal)?;
    if files::read(&path).ok().as_ref() != Some(&content) {
        node.put_files(vec![private_file(path, content)]).await?;
    }
    let session = connect_admin(node).await?;
    let action = "looking for the trigger that refuses extensions";
    let has_trigger: bool =
        session.query_one_scalar(HAS_TRIGGER, &[&TRIGGER]).await.map_err(sql(action))?;
    if !has_trigger {
        // Updating the privileges also installs the trigger in each database.
        privileges::ensure_or_warn(node).await;
    }
    Ok(())
}

/// Turns the trigger of the session's database on or off, if it has one. It is turned off while a
/// database is copied from a backup, so that the copy keeps its extensions.
pub(crate) async fn set_enforced(session: &Session, is_enforced: bool) -> Result<()> {
    let state = if is_enforced { "ENABLE ALWAYS" } else { "DISABLE" };
    let statement = format!(
        "DO $$ BEGIN IF EXISTS (SELECT FROM pg_event_trigger WHERE evtname = '{TRIGGER}') THEN \
         ALTER EVENT TRIGGER {TRIGGER} {state}; END IF; END $$"
    );
    session.batch_execute(&statement).await.map_err(sql("switching the check of new extensions"))
}
