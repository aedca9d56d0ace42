//! Scripts that change restored data before anybody can connect to it.

use crate::{Result, node::Node};
use async_trait::async_trait;

#[async_trait]
pub trait Scripts: Send + Sync {
    /// Runs the statements on the isolated instance `node`, as the cluster's user in its database. After an error the data
    /// must not be used.
    async fn run(&self, node: &Node, script: &str) -> Result<()>;

    /// [`Self::run`], after which no client can read a value that the script has replaced, or log in as at the source. Databases
    /// other than the cluster's own and those to `keep` are deleted. Returns what was left out, a sentence each.
    async fn mask(&self, node: &Node, script: &str, keep: &[String]) -> Result<Vec<String>>;
}
