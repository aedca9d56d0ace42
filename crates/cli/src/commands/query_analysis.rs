//! `mainstay cluster trend`, `mainstay cluster explain` and `mainstay cluster index-advice`

use crate::{
    args::inspect::{Explain, Indexes, Trend},
    exit::{Failure, Outcome},
    input,
    output::{
        Show, bytes, clean, grid, local_time, note, note_warnings, or_dash, paragraphs, seconds,
    },
    session::{Session, ask_for_text},
};
use mainstay_api_types::{
    ExplainQuery, IndexAdvice, IndexFinding, IndexProblem, QueryPlan, QueryPlanStep, QueryTrend,
    TrendPoint, routes,
};
use mainstay_model::{open_enum::OpenEnum, text::pluralize};

pub(crate) async fn trend(session: &Session, args: Trend) -> Outcome<()> {
    let period = input::parse_period(args.period)?;
    let request = routes::show_query_trend(&args.cluster, &args.query).with_optional_query(&period);
    let trend = session.get(request).await?;
    session.show(&trend)?;
    note_warnings(&trend.warnings);
    Ok(())
}

/// Shows a query's plan. If the engine needs values for the placeholders, it asks the user for them
/// and requests the plan again.
pub(crate) async fn explain(session: &Session, args: Explain) -> Outcome<()> {
    let mut body = ExplainQuery { values: args.value, statement: args.statement };
    // `get` sends no idempotency key, so the server does not store the plan and its values.
    let mut plan = session.get(routes::explain_query(&args.cluster, &args.query, &body)).await?;
    if plan.needs_values {
        let labels = Vec::from_iter(plan.parameters.iter().map(|parameter| {
            let list = if parameter.is_list { " (a list, separated by commas)" } else { "" };
            format!("{}{list}", clean(&parameter.label))
        }));
        for label in &labels {
            let Some(value) = ask_for_text(format!("Value for … {label}")).await? else {
                // An error is printed as one line, so the list comes before it.
                note(list_parameters(&labels));
                return Err(Failure::usage(
                    "the plan needs values; give one --value for each parameter above, in that order, or the whole query with --statement",
                ));
            };
            body.values.push(value);
        }
        plan = session.get(routes::explain_query(&args.cluster, &args.query, &body)).await?;
    }
    session.show(&plan)?;
    plan.notes.iter().for_each(|text| note(format!("note: {text}")));
    Ok(())
}

fn list_parameters(labels: &[String]) -> String {
    let mut lines = vec!["Parameters, each at the end of its line:".to_string()];
    lines.extend(labels.iter().enumerate().map(|(i, label)| format!("{:>3}. … {label}", i + 1)));
    lines.join("\n")
}

pub(crate) async fn index_advice(session: &Session, args: Indexes) -> Outcome<()> {
    let advice = session.get(routes::show_index_advice(&args.cluster)).await?;
    session.show(&advice)?;
    note_warnings(&advice.warnings);
    Ok(())
}

pub(super) fn mean_time(total_seconds: f64, calls: u64) -> String {
    format!("{:.2} ms", total_seconds * 1000.0 / calls.max(1) as f64)
}

impl Show for QueryTrend {
    fn to_text(&self) -> String {
        let row = |node: &str, point: &TrendPoint| {
            let totals = point.total_seconds.zip(point.calls.filter(|calls| *calls > 0));
            vec![
                node.to_string(),
                local_time(point.since),
                local_time(point.until),
                point.calls.map_or_else(|| "unknown".into(), |calls| calls.to_string()),
                or_dash(totals, |(total, calls)| mean_time(total, calls)),
                or_dash(point.total_seconds, seconds),
            ]
        };
        let mut rows = vec![];
        for trend in &self.nodes {
            rows.extend(trend.points.iter().map(|point| row(&trend.node, point)));
        }
        paragraphs(&[
            clean(self.query.query.as_deref().unwrap_or_default()),
            grid(&["node", "from", "to", "calls", "mean", "total"], rows.into_iter()),
        ])
    }
}

/// Formats one step of a plan, indented by its depth. The widths match the header in `to_text`: the
/// cost and the rows take 18 columns, which the line of the detail skips.
fn step_lines(step: &QueryPlanStep) -> String {
    let indent = "  ".repeat(step.depth as usize);
    let cost = or_dash(step.cost_percent, |percent| format!("{percent:.0} %"));
    let rows = or_dash(step.rows, |rows| format!("{rows:.0}"));
    let mark = if step.is_costliest { "  <== costliest step" } else { "" };
    let mut lines = format!("{cost:>5} {rows:>10}  {indent}-> {}{mark}", step.operation);
    if let Some(detail) = &step.detail {
        lines.push_str(&format!("\n{:18}{indent}   {detail}", ""));
    }
    lines
}

impl Show for QueryPlan {
    fn to_text(&self) -> String {
        let mut lines = vec![format!("{:>5} {:>10}  STEP ON {}", "COST", "ROWS", self.node)];
        lines.extend(self.steps.iter().map(step_lines));
        if !self.suggested_indexes.is_empty() {
            lines.push("\nan index may replace the full scan:".into());
            lines.extend(self.suggested_indexes.iter().map(|statement| format!("  {statement}")));
        }
        clean(&lines.join("\n"))
    }
}

/// Formats a duration in the largest unit of which it has at least two.
fn format_age(seconds: u64) -> String {
    let units: [(u64, &str); 3] = [(86_400, "day"), (3_600, "hour"), (60, "minute")];
    let (size, unit) =
        units.into_iter().find(|(size, _)| seconds / 2 >= *size).unwrap_or((1, "second"));
    pluralize(seconds / size, unit)
}

fn finding_lines(finding: &IndexFinding) -> String {
    let IndexFinding { database, table, .. } = finding;
    let index = finding.index.as_deref().unwrap_or_default();
    let counted = or_dash(finding.counted_seconds, format_age);
    let problem = match finding.problem {
        OpenEnum::Known(IndexProblem::Scanned) => {
            let rows = pluralize(finding.rows_read.unwrap_or_default(), "row");
            format!("scanned table {table}: scans have read {rows} in {counted}")
        }
        OpenEnum::Known(IndexProblem::Invalid) => {
            format!("invalid index {index} on {table}: its build has failed")
        }
        OpenEnum::Known(IndexProblem::Duplicate) => {
            let other = finding.covered_by.as_deref().unwrap_or_default();
            format!("duplicate index {index} on {table}: {other} serves its queries")
        }
        OpenEnum::Known(IndexProblem::Unused) => {
            format!("unused index {index} on {table}: no use in {counted}")
        }
        OpenEnum::Unknown(problem) => format!("{problem}: index {index} on {table}"),
    };
    let size = finding.size_bytes.map(|size| format!(", {}", bytes(size))).unwrap_or_default();
    let mut lines = vec![format!("{problem} (database {database}{size})")];
    if !finding.queries.is_empty() {
        let ids = finding.queries.join(" ");
        lines.push(format!("  top queries, for `mainstay cluster explain`: {ids}"));
    }
    lines.extend(finding.statement.iter().map(|statement| format!("  {statement}")));
    lines.join("\n")
}

impl Show for IndexAdvice {
    fn to_text(&self) -> String {
        let ages = Vec::from_iter(self.statistics.iter().map(|node| {
            let counted = node.counted_seconds.map_or_else(|| "not counted".into(), format_age);
            format!("{} {counted}", node.node)
        }));
        let mut parts = vec![format!("age of the statistics: {}", ages.join(", "))];
        parts.extend(self.findings.iter().map(finding_lines));
        if self.findings.is_empty() {
            let is_complete = self.warnings.is_empty();
            let message = if is_complete { "no findings" } else { "no findings in what was read" };
            parts.push(message.into());
        }
        clean(&paragraphs(&parts))
    }
}

#[cfg(test)]
mod tests {
    use super::list_parameters;

    #[test]
    fn each_parameter_has_a_numbered_line() {
        let list = list_parameters(&["a = $1".into(), "b = $2".into()]);
        assert!(list.ends_with(":\n  1. … a = $1\n  2. … b = $2"), "{list}");
    }
}
