//! Reads the output of `EXPLAIN (VERBOSE, FORMAT JSON)`.

use mainstay_drivers::Result;
use mainstay_engine_support::analysis::{
    failures,
    tree::{PlanCondition, PlanTree, ScannedRelation},
};
use serde_json::Value;

/// An index on the columns of these conditions could replace a scan.
const CONDITIONS: [&str; 4] = ["Filter", "Hash Cond", "Merge Cond", "Join Filter"];
const OTHER_DETAILS: [&str; 5] =
    ["Index Cond", "Recheck Cond", "One-Time Filter", "Sort Key", "Group Key"];

pub(super) fn parse_tree(json: &Value) -> Result<PlanTree> {
    match &json[0]["Plan"] {
        Value::Null => Err(failures::unreadable("it has no steps")),
        root => Ok(parse_step(root)),
    }
}

/// Whether the server has removed partitions from any step because of the parameters' values.
pub(super) fn has_pruned_partitions(json: &Value) -> bool {
    fn is_pruned(node: &Value) -> bool {
        node["Subplans Removed"].as_u64() > Some(0) || inputs(node).any(is_pruned)
    }
    is_pruned(&json[0]["Plan"])
}

fn inputs(node: &Value) -> impl Iterator<Item = &Value> {
    node["Plans"].as_array().into_iter().flatten()
}

/// Converts a step of the plan, with all steps below it.
fn parse_step(node: &Value) -> PlanTree {
    let rows = node["Plan Rows"].as_f64();
    let conditions = CONDITIONS.iter().filter_map(|key| node[*key].as_str());
    let details =
        OTHER_DETAILS.iter().chain(&CONDITIONS).filter_map(|key| format_detail(node, key));
    let detail = Vec::from_iter(details).join("; ");
    let input =
        |input: &Value| PlanTree { is_repeated: is_repeated(input, node), ..parse_step(input) };
    PlanTree {
        operation: operation_name(node),
        detail: Some(detail).filter(|detail| !detail.is_empty()),
        rows,
        cost: node["Total Cost"].as_f64(),
        is_repeated: false,
        scan: fully_scanned_relation(node),
        conditions: conditions.map(|text| PlanCondition { text: text.into(), rows }).collect(),
        inputs: inputs(node).map(input).collect(),
    }
}

fn format_detail(node: &Value, key: &str) -> Option<String> {
    let text = match &node[key] {
        Value::Array(items) => Vec::from_iter(items.iter().filter_map(Value::as_str)).join(", "),
        other => other.as_str()?.to_string(),
    };
    Some(format!("{key}: {text}"))
}

/// Whether the step `input` runs once for each row of its parent `node`. That is so for the inner
/// side of a nested loop, and for a subquery whose result is not hashed.
fn is_repeated(input: &Value, node: &Value) -> bool {
    match input["Parent Relationship"].as_str() {
        Some("Inner") => node["Node Type"] == "Nested Loop",
        Some("SubPlan") => !node["Filter"].as_str().is_some_and(|text| text.contains("hashed ")),
        _ => false,
    }
}

/// Returns the table that the step reads in full. An index scan without a condition counts too, as
/// it only provides the order.
fn fully_scanned_relation(node: &Value) -> Option<ScannedRelation> {
    let is_full = node["Node Type"] == "Seq Scan"
        || (node["Node Type"] == "Index Scan" && node["Index Cond"].is_null());
    if !is_full {
        return None;
    }
    Some(ScannedRelation {
        schema: node["Schema"].as_str().map(String::from),
        table: node["Relation Name"].as_str()?.into(),
        alias: node["Alias"].as_str()?.into(),
    })
}

/// Names the step much like the text format of `EXPLAIN`, which users know.
fn operation_name(node: &Value) -> String {
    let text = |key: &str| node[key].as_str();
    let mut words = vec![];
    words.extend(text("Subplan Name").map(|name| format!("{name}:")));
    words.extend((node["Parallel Aware"] == true).then(|| "Parallel".to_string()));
    let kind = text("Custom Plan Provider").or(text("Operation")).or(text("Node Type"));
    words.extend(kind.map(String::from));
    let join = text("Join Type").filter(|join| *join != "Inner");
    words.extend(join.map(|join| format!("({join})")));
    words.extend(text("Index Name").map(|index| format!("using {index}")));
    if let Some(name) = text("Relation Name").or(text("CTE Name")).or(text("Function Name")) {
        words.push(format!("on {name}"));
        words.extend(text("Alias").filter(|alias| *alias != name).map(String::from));
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::{super::statement::tokens, *};
    use mainstay_engine_support::analysis::conditions::{IndexTarget, KeyColumn};
    use mainstay_model::query_analysis::QueryPlan;

    // These are plans from PostgreSQL 15 and 17, the last with TimescaleDB.
    const DELETE: &str = include_str!("plans/delete_15.json");
    const JOIN: &str = include_str!("plans/join_17.json");
    const SUBQUERY: &str = include_str!("plans/subquery_17.json");
    const HYPERTABLE: &str = include_str!("plans/hypertable_17.json");

    /// Returns the indexes that are suggested for a large table `orders`.
    fn suggested(tree: &PlanTree) -> Vec<String> {
        let column = |name: &str| KeyColumn {
            name: name.into(),
            sql: name.into(),
            is_text: name == "status",
            leads_index: false,
        };
        let orders = IndexTarget {
            rows: 100_000,
            columns: ["customer", "status", "total"].map(column).into(),
            create: "INDEX".into(),
        };
        let scans = tree.flatten_into(&mut QueryPlan::default());
        scans.iter().filter_map(|scan| scan.index(&orders, tokens)).collect()
    }

    #[test]
    fn plans_become_trees_with_the_costly_step_and_the_missing_index() {
        let rows: [(&str, &[&str], &[&str]); 4] = [
            (DELETE, &["Delete on orders", "  Seq Scan on orders *"], &["INDEX (status, total);"]),
            (
                JOIN,
                &[
                    "Sort",
                    "  Hash Join (Right)",
                    "    Seq Scan on orders o *",
                    "    Hash",
                    "      Index Scan using customers_mail_key on customers c",
                ],
                &["INDEX (customer);"],
            ),
            (
                SUBQUERY,
                &[
                    "Seq Scan on customers c",
                    "  SubPlan 1: Aggregate",
                    "    Seq Scan on orders o *",
                ],
                &["INDEX (customer);"],
            ),
            // Many rows meet the condition, so an index would not help.
            (
                HYPERTABLE,
                &[
                    "HypertableModify",
                    "  Delete on orders",
                    "    Append",
                    "      Seq Scan on _hyper_1_1_chunk orders_1 *",
                    "      Seq Scan on _hyper_1_2_chunk orders_2",
                ],
                &[],
            ),
        ];
        for (json, outline, indexes) in rows {
            let tree = parse_tree(&serde_json::from_str(json).unwrap()).unwrap();
            assert_eq!(tree.outline(), outline);
            assert_eq!(suggested(&tree), indexes, "{outline:?}");
        }
        let join = parse_tree(&serde_json::from_str(JOIN).unwrap()).unwrap();
        assert_eq!(join.detail.as_deref(), Some("Sort Key: o.total DESC, o.id"));
    }

    #[test]
    fn partitions_that_were_left_out_are_noticed() {
        let plan = |removed: u32| serde_json::json!([{ "Plan": { "Plans": [{ "Node Type": "Append", "Subplans Removed": removed }] } }]);
        assert!(has_pruned_partitions(&plan(2)));
        assert!(!has_pruned_partitions(&plan(0)));
        assert!(parse_tree(&serde_json::json!(["Utility Statement"])).is_err());
    }
}
