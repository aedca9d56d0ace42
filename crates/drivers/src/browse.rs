//! Reading the data of a running node, a page at a time.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::browse::{DataItems, DataRows, PageRequest};

/// The data browser. It changes nothing, runs no user-defined code with more rights than the
/// cluster's user has, and truncates large values in the server.
#[async_trait]
pub trait DataBrowser: Send + Sync {
    /// Returns one page of a database's tables or keys.
    async fn list_items(&self, node: &Node, request: &PageRequest) -> Result<DataItems>;
    /// Returns one page of a table's rows or a key's value. An engine that cannot sort and filter
    /// refuses a request with a selection.
    async fn read_rows(&self, node: &Node, request: &PageRequest) -> Result<DataRows>;
}
