//! Limits how long a server may take to answer, and how much of a query is shown.

use crate::text::clean_lines;
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{Error, Result, browse::truncate_chars, workload::MAX_QUERY_CHARS};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(25);

pub(super) async fn with_timeout<T>(
    plan: &NodePlan,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let timed_out = |_| {
        Error::timed_out(format!(
            "{} did not answer within {} s; try again",
            plan.name,
            TIMEOUT.as_secs()
        ))
    };
    tokio::time::timeout(TIMEOUT, work).await.map_err(timed_out)?
}

pub(super) fn query_for_display(query: Option<String>) -> Option<String> {
    query.map(|query| clean_lines(&truncate_chars(&query, MAX_QUERY_CHARS)))
}
