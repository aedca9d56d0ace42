//! Query plans and advice on indexes.

mod explain;
mod indexes;
mod plan_json;
mod statement;
mod target;

use crate::{
    Postgres,
    cells::Cells,
    connect::{connect_admin, sql},
    workload::QUERY_ID,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, workload::QueryAnalyzer};
use mainstay_model::{
    query_analysis::{ExplainRequest, IndexAdvice, MAX_STATEMENT_CHARS, QueryPlan},
    workload::QueryStats,
};

#[async_trait]
impl QueryAnalyzer for Postgres {
    async fn full_text(&self, node: &Node, id: &str) -> Result<Option<String>> {
        // The text is cut in bytes, of which a character has at most four. With one more byte, a
        // text that is too long is still too long after the cut.
        let query = format!(
            "SELECT substr(textsend(query), 1, {MAX_STATEMENT_CHARS} * 4 + 1)
             FROM public.pg_stat_statements
             WHERE toplevel AND query IS NOT NULL AND {QUERY_ID} = $1
             LIMIT 1"
        );
        let session = connect_admin(node).await?;
        let row = session.query_opt(&query, &[&id]).await.map_err(sql("reading the query"))?;
        let Some(row) = row else { return Ok(None) };
        let bytes: &[u8] = row.cell(0)?;
        Ok(Some(String::from_utf8_lossy(bytes).into_owned()))
    }

    async fn explain(&self, node: &Node, request: &ExplainRequest) -> Result<QueryPlan> {
        explain::query_plan(node, request).await
    }

    async fn index_advice(&self, node: &Node, queries: &[QueryStats]) -> Result<IndexAdvice> {
        indexes::advice(node, queries).await
    }
}
