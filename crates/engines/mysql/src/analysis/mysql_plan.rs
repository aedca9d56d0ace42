//! Reads version 2 of MySQL's `EXPLAIN FORMAT=JSON`.

use mainstay_drivers::Result;
use mainstay_engine_support::analysis::{
    failures,
    tree::{PlanCondition, PlanTree, ScannedRelation},
};
use serde_json::Value;

/// Parses a plan. In 8.4 the document is the root step; later versions have that in `query_plan`.
pub(super) fn parse_plan(json: &str) -> Result<PlanTree> {
    let document: Value = serde_json::from_str(json).map_err(failures::unreadable)?;
    let root = document.get("query_plan").unwrap_or(&document);
    match root["operation"].is_string() {
        true => Ok(parse_step(root)),
        false => Err(failures::unreadable("it has no steps")),
    }
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn cost(node: &Value) -> Option<f64> {
    node["estimated_total_cost"].as_f64()
}

/// Converts one node of the JSON tree, with its inputs, into a step.
fn parse_step(node: &Value) -> PlanTree {
    let is_loop = node["join_algorithm"] == "nested_loop";
    let is_dependent = |input: &Value| input["dependent"] == true;
    // The second input of a nested loop is read again for each row of the first.
    let parse_input = |(at, input): (usize, &Value)| PlanTree {
        is_repeated: is_dependent(input) || (is_loop && at == 1),
        ..parse_step(input)
    };
    let inputs =
        Vec::from_iter(items(&node["inputs"]).chain(items(&node["inputs_from_select_list"])));
    let rows = node["estimated_rows"].as_f64();
    // The server's cost leaves out that a dependent subquery runs for each row.
    let subqueries = inputs.iter().copied().filter(|input| is_dependent(input));
    let for_each_row: f64 = subqueries.filter_map(cost).sum();
    // Without a histogram, the estimate for a condition is a fixed share of the table.
    let conditions = items(&node["hash_condition"])
        .chain([&node["condition"]])
        .filter_map(Value::as_str)
        .map(|text| PlanCondition { text: text.into(), rows: None });
    let operation = [&node["heading"], &node["operation"]].into_iter().filter_map(Value::as_str);
    PlanTree {
        operation: Vec::from_iter(operation).join(": "),
        detail: None,
        rows,
        cost: cost(node).map(|cost| cost + rows.unwrap_or(1.0) * for_each_row),
        is_repeated: false,
        scan: scanned_relation(node),
        conditions: conditions.collect(),
        inputs: inputs.into_iter().enumerate().map(parse_input).collect(),
    }
}

/// Returns the table that a step reads in full, by a table scan or an index scan.
fn scanned_relation(node: &Value) -> Option<ScannedRelation> {
    if node["access_type"] != "table" && node["index_access_type"] != "index_scan" {
        return None;
    }
    let table = node["table_name"].as_str()?;
    Some(ScannedRelation {
        schema: Some(node["schema_name"].as_str()?.into()),
        table: table.into(),
        alias: node["alias"].as_str().unwrap_or(table).into(),
    })
}

#[cfg(test)]
mod tests {
    use super::{super::statement::tokens, *};
    use mainstay_engine_support::analysis::conditions::{IndexTarget, KeyColumn};
    use mainstay_model::query_analysis::QueryPlan;

    // These plans are from MySQL 8.4 and 9.6.
    const SUM: &str = include_str!("plans/mysql_9_sum.json");
    const HASH_JOIN: &str = include_str!("plans/mysql_9_join.json");
    const SUBQUERY: &str = include_str!("plans/mysql_8_subquery.json");
    const WITHOUT_COSTS: &str = include_str!("plans/mysql_8_group.json");
    const NO_ROWS: &str = include_str!("plans/mysql_8_no_rows.json");

    /// The indexes that are suggested for a large table `orders`.
    fn suggested(tree: &PlanTree) -> Vec<String> {
        let column =
            |name: &str| KeyColumn { name: name.into(), sql: name.into(), ..KeyColumn::default() };
        let orders = IndexTarget {
            rows: 100_000,
            columns: ["customer", "status"].map(column).into(),
            create: "INDEX".into(),
        };
        let scans = tree.flatten_into(&mut QueryPlan::default());
        scans.iter().filter_map(|scan| scan.index(&orders, tokens)).collect()
    }

    #[test]
    fn plans_become_trees_with_the_costly_step_and_the_missing_index() {
        let rows: [(&str, &[&str], &[&str]); 4] = [
            (
                SUM,
                &[
                    "Aggregate: sum(orders.total)",
                    "  Filter: (orders.customer = 7)",
                    "    Table scan on orders *",
                ],
                &["INDEX (customer);"],
            ),
            (
                SUBQUERY,
                &[
                    "Covering index scan on c using mail",
                    "  Select #2 (subquery in projection; dependent): Aggregate: count(0)",
                    "    Filter: (o.customer = c.id)",
                    "      Table scan on o *",
                ],
                &["INDEX (customer);"],
            ),
            (
                WITHOUT_COSTS,
                &[
                    "Table scan on <temporary>",
                    "  Aggregate using temporary table",
                    "    Nested loop inner join",
                    "      Filter: (c.id < 500)",
                    "        Index range scan on c using PRIMARY over (id < 500)",
                    "      Index lookup on o using read_on_replica (d=c.id) *",
                ],
                &[],
            ),
            (NO_ROWS, &["Zero rows (no matching row in const table)"], &[]),
        ];
        for (json, outline, indexes) in rows {
            let tree = parse_plan(json).unwrap();
            assert_eq!(tree.outline(), outline);
            assert_eq!(suggested(&tree), indexes, "{outline:?}");
        }
        assert_eq!(suggested(&parse_plan(HASH_JOIN).unwrap()), ["INDEX (customer);"]);
        assert!(parse_plan(r#"{"query_block": {"select_id": 1}}"#).is_err());
    }

    #[test]
    fn a_dependent_subquery_counts_for_each_row() {
        let outer = parse_plan(SUBQUERY).unwrap();
        assert!(outer.total_cost() > 5_000.0 * outer.cost_of_inputs());
    }
}
