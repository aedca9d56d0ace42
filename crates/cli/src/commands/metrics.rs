//! `mainstay node metrics --range`: a node's usage over time.

use crate::{
    args::targets::NodeArgs,
    exit::Outcome,
    output::{Show, bytes, grid, local_time, or_dash, seconds},
    session::Session,
};
use mainstay_api_types::{Curves, NodeCurves, routes};
use mainstay_model::{Error, Time};
use serde::Serialize;

/// The curves of one node.
#[derive(Serialize)]
pub struct MetricsHistory {
    step_seconds: i64,
    times: Vec<i64>,
    #[serde(flatten)]
    node: NodeCurves,
}

pub(crate) async fn history(
    session: &Session,
    args: &NodeArgs,
    query: &[(&str, Option<String>)],
) -> Outcome<MetricsHistory> {
    let Curves { step_seconds, times, nodes, .. } =
        session.get(routes::show_curves(&args.cluster).with_optional_query(query)).await?;
    let node = nodes
        .into_iter()
        .find(|node| node.name == args.node || node.id == args.node)
        .ok_or_else(|| Error::not_found("node", &args.node))?;
    Ok(MetricsHistory { step_seconds, times, node })
}

impl Show for MetricsHistory {
    fn to_text(&self) -> String {
        let rows = self.node.series.iter().map(|(metric, values)| {
            let known: Vec<f64> = values.iter().copied().flatten().collect();
            let average =
                (!known.is_empty()).then(|| known.iter().sum::<f64>() / known.len() as f64);
            // Long ranges have separate maxima, because their averages hide peaks.
            let highest = highest(self.node.maxima.get(metric).unwrap_or(values));
            let at = highest
                .and_then(|(i, _)| self.times.get(i))
                .map(|at| Time::from_micros(at * 1_000_000));
            vec![
                metric.clone(),
                or_dash(average, |value| format_value(metric, value)),
                or_dash(highest, |(_, value)| format_value(metric, value)),
                or_dash(at, local_time),
            ]
        });
        grid(&["metric", "average", "highest", "at"], rows)
    }
}

/// Returns the index and the value of the highest known value. Of equal ones, it is the first.
fn highest(values: &[Option<f64>]) -> Option<(usize, f64)> {
    let known = values.iter().enumerate().filter_map(|(i, v)| Some((i, (*v)?)));
    known.max_by(|(index_a, a), (index_b, b)| a.total_cmp(b).then(index_b.cmp(index_a)))
}

/// Formats a value in the unit with which the metric's name ends.
fn format_value(metric: &str, value: f64) -> String {
    match metric.rsplit('_').next() {
        Some("percent") => format!("{value:.1} %"),
        Some("second") if metric.contains("bytes") => format!("{}/s", bytes(value as u64)),
        Some("bytes") => bytes(value as u64),
        Some("seconds") => seconds(value),
        _ => format!("{value:.1}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_of_the_highest_is_named_and_units_follow_the_metric() {
        assert_eq!(highest(&[None, Some(2.0), Some(3.0), Some(3.0), None]), Some((2, 3.0)));
        assert_eq!(highest(&[None]), None);
        let samples = [
            ("cpu_percent", 12.34),
            ("disk_read_bytes_per_second", 2048.0),
            ("lag_bytes", 10.0),
            ("lag_seconds", 1.0),
            ("connections", 3.5),
        ];
        assert_eq!(
            samples.map(|(metric, value)| format_value(metric, value)),
            ["12.3 %", "2.0 KiB/s", "10 B", "1.00 s", "3.5"]
        );
    }
}
