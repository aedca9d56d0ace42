//! `mainstay status`: one look at everything.

use crate::{
    exit::{Exit, Outcome},
    output::{Row, Show, grid},
    session::Session,
};
use mainstay_api_types::{Alert, Cluster, Operation, routes};
use serde::Serialize;

#[derive(Serialize)]
struct Overview {
    clusters: Vec<Cluster>,
    alerts: Vec<Alert>,
    /// Those under way, and those that wait for a decision.
    operations: Vec<Operation>,
}

pub async fn run(s: &Session) -> Outcome {
    let (clusters, alerts) =
        (s.list(routes::list_clusters()).await?, s.list(routes::list_alerts().with_query(&[("state", "open")])).await?);
    let mut operations = vec![];
    for status in ["stuck", "unwinding", "running", "queued"] {
        operations.extend(s.list(routes::list_operations().with_query(&[("status", status)])).await?);
    }
    s.show(&Overview { clusters, alerts, operations })?;
    Ok(Exit::Done)
}

fn part<T: Row>(rows: &[T]) -> String {
    if rows.is_empty() { T::NONE.into() } else { grid(T::HEADER, rows.iter().map(Row::cells)) }
}

impl Show for Overview {
    fn people(&self) -> String {
        let operations = if self.operations.is_empty() { "no operations in progress".into() } else { part(&self.operations) };
        [part(&self.clusters), part(&self.alerts), operations].join("\n\n")
    }
}
