//! Statements of a user on restored data, in one transaction.

use crate::{Postgres, connect::as_owner, mask};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, script::Scripts};
use mainstay_model::{Error, ErrorCode};
use tokio_postgres::error::ErrorPosition;

#[async_trait]
impl Scripts for Postgres {
    /// Statements that are sent together are one transaction, unless the script ends it itself.
    async fn run(&self, node: &Node, script: &str) -> Result<()> {
        let said = |e: tokio_postgres::Error| match e.as_db_error() {
            Some(refused) => {
                let (code, why) = (refused.code().code(), refused.message());
                let line = match refused.position() {
                    Some(ErrorPosition::Original(at)) => {
                        format!(" in line {}", script.chars().take(*at as usize).filter(|c| *c == '\n').count() + 1)
                    }
                    _ => String::new(),
                };
                Error::failed(ErrorCode::ScriptFailed, format!("the script failed{line}, so the copied data was discarded: {why} ({code})"))
            }
            None => Error::unavailable(ErrorCode::EngineLost, format!("the connection was lost while the script ran: {e}")),
        };
        let session = as_owner(node).await?;
        session.batch_execute(script).await.map_err(said)?;
        // A transaction that the script begins and does not end would change nothing.
        session.batch_execute("COMMIT").await.map_err(said)
    }

    async fn mask(&self, node: &Node, script: &str, keep: &[String]) -> Result<Vec<String>> {
        let mut notes = mask::before_script(node, keep).await?;
        self.run(node, script).await?;
        notes.extend(mask::after_script(node).await?);
        Ok(notes)
    }
}
