//! Reads version 2 of MySQL's `EXPLAIN FORMAT=JSON`.

use mainstay_drivers::Result;
use mainstay_engine_support::analysis::{
    failures,
    tree::{PlanCondition, PlanTree, ScannedRelation},
};
use serde_json::Value;

/// In 8.4 the document is the first step. Later versions have that in `query_plan`.
pub(super) fn tree(json: &str) -> Result<PlanTree> {
    let document: Value = serde_json::from_str(json).map_err(failures::unreadable)?;
    let root = document.get("query_plan").unwrap_or(&document);
    match root["operation"].is_string() {
        true => Ok(step(root)),
        false => Err(failures::unreadable("it has no steps")),
    }
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn step(node: &Value) -> PlanTree {
    let is_loop = node["join_algorithm"] == "nested_loop";
    let input =
        |(at, input): (usize, &Value)| PlanTree { is_repeated: is_loop && at == 1, ..step(input) };
    let inputs = items(&node["inputs"]).chain(items(&node["inputs_from_select_list"]));
    // Without a histogram, the estimate for a condition is a fixed share of the table.
    let conditions = items(&node["hash_condition"])
        .chain([&node["condition"]])
        .filter_map(Value::as_str)
        .map(|text| PlanCondition { text: text.into(), rows: None });
    let operation = [&node["heading"], &node["operation"]].into_iter().filter_map(Value::as_str);
    PlanTree {
        operation: Vec::from_iter(operation).join(": "),
        detail: None,
        rows: node["estimated_rows"].as_f64(),
        cost: node["estimated_total_cost"].as_f64(),
        is_repeated: false,
        scan: scanned(node),
        conditions: conditions.collect(),
        inputs: inputs.enumerate().map(input).collect(),
    }
}

fn scanned(node: &Value) -> Option<ScannedRelation> {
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

    const FILTER_IN_8_4: &str = r#"{"query": "/* select#1 */ select `app`.`orders`.`id` AS `id` from `app`.`orders`",
      "inputs": [{"operation": "Table scan on orders", "table_name": "orders", "access_type": "table", "schema_name": "app",
        "used_columns": ["id", "status"], "estimated_rows": 99872.0, "estimated_total_cost": 10075.45}],
      "condition": "(orders.`status` = 'new')", "operation": "Filter: (orders.`status` = 'new')", "query_type": "select",
      "access_type": "filter", "estimated_rows": 9987.2, "estimated_total_cost": 10075.45}"#;

    const JOIN_IN_9: &str = r#"{"query": "", "query_plan": {"inputs": [
        {"alias": "o", "operation": "Table scan on o", "table_name": "orders", "access_type": "table", "schema_name": "app",
         "estimated_rows": 99872.0, "estimated_total_cost": 10075.45},
        {"alias": "c", "heading": "Hash", "operation": "Index lookup on c using mail (mail = 'a')", "index_name": "mail",
         "table_name": "customers", "access_type": "index", "schema_name": "app", "index_access_type": "index_lookup",
         "estimated_rows": 1.0, "estimated_total_cost": 0.35}],
      "join_type": "inner join", "operation": "Inner hash join (o.customer = c.id)", "access_type": "join", "estimated_rows": 9987.2,
      "hash_condition": ["(o.customer = c.id)"], "join_algorithm": "hash", "estimated_total_cost": 10076.1},
      "query_type": "select", "json_schema_version": "2.0"}"#;

    const WITHOUT_COSTS: &str = r#"{"query_plan": {"operation": "Table scan on <temporary>", "access_type": "table",
      "table_name": "<temporary>", "inputs": [{"operation": "Aggregate using temporary table", "access_type": "temp_table_aggregate",
        "inputs": [{"operation": "Nested loop inner join", "access_type": "join", "join_algorithm": "nested_loop",
          "estimated_total_cost": 3500.0, "inputs": [
            {"operation": "Index range scan on c using PRIMARY", "access_type": "index", "estimated_total_cost": 100.0},
            {"operation": "Index lookup on o using customer", "access_type": "index", "estimated_total_cost": 5.0}]}]}]}}"#;

    const NO_ROWS: &str = r#"{"operation": "Zero rows (no matching row in const table)", "access_type": "zero_rows",
      "estimated_rows": 0.0, "estimated_total_cost": 0.0}"#;

    #[test]
    fn plans_become_trees_with_the_costly_step_and_the_missing_index() {
        let column =
            |name: &str| KeyColumn { name: name.into(), sql: name.into(), ..KeyColumn::default() };
        let orders = IndexTarget {
            rows: 100_000,
            columns: ["customer", "status"].map(column).into(),
            create: "INDEX".into(),
        };
        let rows: [(&str, &[&str], &[&str]); 4] = [
            (
                FILTER_IN_8_4,
                &["Filter: (orders.`status` = 'new')", "  Table scan on orders *"],
                &["INDEX (status);"],
            ),
            (
                JOIN_IN_9,
                &[
                    "Inner hash join (o.customer = c.id)",
                    "  Table scan on o *",
                    "  Hash: Index lookup on c using mail (mail = 'a')",
                ],
                &["INDEX (customer);"],
            ),
            (
                WITHOUT_COSTS,
                &[
                    "Table scan on <temporary>",
                    "  Aggregate using temporary table",
                    "    Nested loop inner join",
                    "      Index range scan on c using PRIMARY",
                    "      Index lookup on o using customer *",
                ],
                &[],
            ),
            (NO_ROWS, &["Zero rows (no matching row in const table)"], &[]),
        ];
        for (json, outline, indexes) in rows {
            let tree = tree(json).unwrap();
            assert_eq!(tree.outline(), outline);
            let scans = tree.flatten_into(&mut QueryPlan::default());
            let suggested = scans.iter().filter_map(|scan| scan.index(&orders, tokens));
            assert_eq!(Vec::from_iter(suggested), indexes, "{outline:?}");
        }
        assert!(tree(r#"{"query_block": {"select_id": 1}}"#).is_err());
    }
}
