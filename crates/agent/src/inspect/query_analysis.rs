//! Reports the trend and the plan of a query, and gives advice on indexes.

use crate::{
    agent::{Agent, CallContext},
    inspect::limits::with_timeout,
    text::clean_lines,
};
use mainstay_drivers::{engine::NodePlan, workload::QueryAnalyzer};
use mainstay_model::{
    Result,
    browse::truncate_chars,
    query_analysis::{IndexAdvice, MAX_STATEMENT_CHARS, NodeTrend, QueryPlan},
    workload::QueryStats,
};
use mainstay_rpc::verbs::{GetIndexAdvice, GetQueryPlan, GetQueryTrend};

const MAX_FINDINGS: usize = 500;

impl Agent {
    fn query_analyzer(&self, plan: &NodePlan) -> Result<&dyn QueryAnalyzer> {
        self.capability(plan, "query plans and index advice", |capabilities| {
            capabilities.query_plans
        })
    }

    /// Returns a query with its figures in each interval of the period, or `None` if the node has
    /// no record of it.
    pub(crate) async fn get_query_trend(
        &self,
        GetQueryTrend { plan, id, since, until }: GetQueryTrend,
        _: &CallContext,
    ) -> Result<Option<(QueryStats, NodeTrend)>> {
        let workload = self.workload(&plan)?;
        let node = self.running_node(&plan).await?;
        let now = (self.config.clock)();
        let trend = self.samplers.trend(workload, &node, id, (since, until), now);
        let Some((mut query, points)) = with_timeout(&plan, trend).await? else { return Ok(None) };
        // The history has only the beginning of a long query, so the server is asked for the rest.
        if query.query.as_ref().is_some_and(|text| text.ends_with('…'))
            && let Ok(analyzer) = self.query_analyzer(&plan)
        {
            let text = with_timeout(&plan, analyzer.full_text(&node, &query.id)).await?;
            if let Some(text) = text {
                query.query = Some(clean_lines(&truncate_chars(&text, MAX_STATEMENT_CHARS)));
            }
        }
        Ok(Some((query, NodeTrend { node: plan.name.clone(), points })))
    }

    pub(crate) async fn get_query_plan(
        &self,
        GetQueryPlan { plan, request }: GetQueryPlan,
        _: &CallContext,
    ) -> Result<QueryPlan> {
        let analyzer = self.query_analyzer(&plan)?;
        let node = self.running_node(&plan).await?;
        with_timeout(&plan, analyzer.explain(&node, &request)).await
    }

    pub(crate) async fn get_index_advice(
        &self,
        GetIndexAdvice { plan, queries }: GetIndexAdvice,
        _: &CallContext,
    ) -> Result<IndexAdvice> {
        let analyzer = self.query_analyzer(&plan)?;
        let node = self.running_node(&plan).await?;
        let mut advice = with_timeout(&plan, analyzer.index_advice(&node, &queries)).await?;
        if advice.findings.len() > MAX_FINDINGS {
            advice.warnings.push(format!(
                "{} has {} findings; only the first {MAX_FINDINGS} are used",
                plan.name,
                advice.findings.len()
            ));
            advice
                .findings
                .sort_by_key(|finding| (finding.problem, std::cmp::Reverse(finding.size_bytes)));
            advice.findings.truncate(MAX_FINDINGS);
        }
        Ok(advice)
    }
}
