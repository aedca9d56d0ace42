//! Scripts that change restored data before anybody can connect to it.

use crate::{Result, node::Node};
use async_trait::async_trait;

/// Runs a user's script on restored data, before any client can connect to it.
#[async_trait]
pub trait ScriptRunner: Send + Sync {
    /// Runs the statements on the isolated instance `node`, as the cluster's user in its database.
    /// After an error the data must not be used.
    async fn run(&self, node: &Node, script: &str) -> Result<()>;

    /// Runs a data masking script like [`Self::run`], and ensures that no client can then read a
    /// value that the script replaced, or log in with the source's credentials. Deletes all
    /// databases except the cluster's own and those in `keep`. Returns one sentence for each thing
    /// left out.
    async fn mask(&self, node: &Node, script: &str, keep: &[String]) -> Result<Vec<String>>;
}
