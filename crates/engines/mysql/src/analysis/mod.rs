//! Query plans and advice on indexes, for MariaDB and MySQL.

mod explain;
mod indexes;
mod mariadb_plan;
mod mysql_plan;
pub(crate) mod statement;
mod target;

use crate::MariaDb;
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, workload::QueryAnalyzer};
use mainstay_model::{
    query_analysis::{ExplainRequest, IndexAdvice, QueryPlan},
    workload::QueryStats,
};

#[async_trait]
impl QueryAnalyzer for MariaDb {
    async fn explain(&self, node: &Node, request: &ExplainRequest) -> Result<QueryPlan> {
        explain::query_plan(node, request).await
    }

    async fn index_advice(&self, node: &Node, queries: &[QueryStats]) -> Result<IndexAdvice> {
        indexes::index_advice(node, queries).await
    }
}
