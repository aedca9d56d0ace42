//! Reads the state of a running Dragonfly server, and saves its snapshots.

use super::config;
use crate::{
    connect::{Session, admin_session_with_timeout},
    info::Info as ServerInfo,
};
use mainstay_drivers::{Result, engine::Node, files, wait::Wait};
use mainstay_engine_support::staged::SERVER_STALL_TIMEOUT;
use mainstay_model::{Error, ErrorCode};
use redis::cmd;
use std::time::Duration;

/// Runs `INFO ALL`, because plain `INFO` omits the section on snapshots.
pub(crate) async fn info(session: &mut Session) -> Result<ServerInfo> {
    Ok(ServerInfo::parse(
        &session.query::<String>("reading its state", cmd("INFO").arg("ALL")).await?,
    ))
}

/// Returns the number of keys in the last snapshot that the server has loaded, including those that
/// had expired. Only its log has that number.
pub(crate) fn keys_read(log: &str) -> Option<u64> {
    let (_, rest) = log.rsplit_once("Load finished, num keys read: ")?;
    rest.split_whitespace().next()?.parse().ok()
}

/// Saves a snapshot, and returns when the files `<name>-*.dfs` are complete. It first waits for a
/// running snapshot, as the server writes only one at a time.
pub(crate) async fn save(node: &Node, name: &str) -> Result<()> {
    let mut session = admin_session_with_timeout(node, 24 * SERVER_STALL_TIMEOUT).await?;
    let mut wait = Wait::new(SERVER_STALL_TIMEOUT, Duration::from_millis(200));
    loop {
        let result =
            session.query::<()>("writing a snapshot", cmd("SAVE").arg("DF").arg(name)).await;
        match result {
            Err(e) if e.message.contains("SAVING") => {
                if !wait.tick().await {
                    return Err(e);
                }
            }
            Ok(()) if !files::is_file(config::summary_path(node, name)) => {
                return Err(Error::failed(
                    ErrorCode::SnapshotFailed,
                    format!("{} reported a snapshot, but wrote none", node.plan.name),
                ));
            }
            result => return result,
        }
    }
}
