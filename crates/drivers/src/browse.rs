//! Reading the data of a running node, a page at a time.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::browse::{DataItems, DataRows, PageRequest};

/// Nothing is changed, no code of users runs with more rights than the cluster's user has, and a large value is cut in the server.
#[async_trait]
pub trait Browse: Send + Sync {
    async fn items(&self, node: &Node, request: &PageRequest) -> Result<DataItems>;
    /// An engine that cannot sort and filter refuses a request with a selection.
    async fn rows(&self, node: &Node, request: &PageRequest) -> Result<DataRows>;
}
