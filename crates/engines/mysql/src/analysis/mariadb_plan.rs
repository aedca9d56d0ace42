//! Reads MariaDB's `EXPLAIN FORMAT=JSON`. Version 10.11 has no costs, so the cost of a step is the
//! number of rows that it reads.

use super::statement::tokens;
use mainstay_drivers::Result;
use mainstay_engine_support::analysis::{
    failures,
    tokens::{is_any, is_name, unquoted},
    tree::{PlanCondition, PlanTree, ScannedRelation},
};
use serde_json::Value;

/// Parses a plan. It names a table only by its alias, so the query is needed too.
pub(super) fn parse_plan(json: &str, query: &str) -> Result<PlanTree> {
    let document: Value = serde_json::from_str(json)
        .or_else(|_| serde_json::from_str(&escape_strings(json)))
        .map_err(failures::unreadable)?;
    let mut steps = parse_steps(&document, &tokens(query), &mut 1.0);
    match steps.len() {
        0 => Err(failures::unreadable("it has no steps")),
        1 => Ok(steps.remove(0)),
        _ => Ok(group_step("Select", steps)),
    }
}

/// Repairs the JSON, in which the server does not escape the quotes and backslashes of a condition.
/// Each member of an object has its own line.
fn escape_strings(json: &str) -> String {
    let escape = |line: &str| {
        let (key, rest) = line.split_once("\": \"")?;
        let (value, end) = rest.rsplit_once('"')?;
        Some(format!("{key}\": {}{end}", Value::from(value)))
    };
    Vec::from_iter(json.lines().map(|line| escape(line).unwrap_or_else(|| line.into()))).join("\n")
}

/// Returns a step that only combines its inputs.
fn group_step(operation: &str, inputs: Vec<PlanTree>) -> PlanTree {
    PlanTree { operation: operation.into(), inputs, ..PlanTree::default() }
}

/// Returns the steps in an object or array. `loops` is how often the next table is read, and grows
/// with each table of a join.
fn parse_steps(value: &Value, query: &[&str], loops: &mut f64) -> Vec<PlanTree> {
    let mut found = vec![];
    for item in value.as_array().into_iter().flatten() {
        found.extend(parse_steps(item, query, loops));
    }
    for (key, member) in value.as_object().into_iter().flatten() {
        found.extend(steps_of_member(key, member, query, loops));
    }
    found
}

/// Returns the steps for one key of a JSON object and its value. A key that names no operation adds
/// no step of its own, and only the steps inside its value are returned.
fn steps_of_member(key: &str, member: &Value, query: &[&str], loops: &mut f64) -> Vec<PlanTree> {
    let operation = match key {
        "table" => return vec![table_step(member, query, loops)],
        "query_block" => return parse_steps(member, query, &mut 1.0),
        "expression_cache" | "subquery_cache" => {
            let mut for_each_row = *loops;
            let inputs = parse_steps(&member["query_block"], query, &mut for_each_row);
            return vec![group_step("Subquery for each row", inputs)];
        }
        "nested_loop" if member.as_array().is_some_and(|tables| tables.len() > 1) => "Nested loop",
        "block-nl-join" => "Join buffer",
        "filesort" => "Sort",
        "temporary_table" => "Temporary table",
        "materialized" => "Materialize",
        "union_result" | "recursive_union" => "Union",
        _ => return parse_steps(member, query, loops),
    };
    vec![PlanTree {
        detail: step_detail(member),
        conditions: step_conditions(member),
        ..group_step(operation, parse_steps(member, query, loops))
    }]
}

fn step_detail(node: &Value) -> Option<String> {
    let labels = [
        ("sort_key", "Sort key"),
        ("index_condition", "Index condition"),
        ("attached_condition", "Filter"),
    ];
    let parts =
        labels.iter().filter_map(|(key, label)| Some(format!("{label}: {}", node[*key].as_str()?)));
    Some(Vec::from_iter(parts).join("; ")).filter(|detail| !detail.is_empty())
}

fn step_conditions(node: &Value) -> Vec<PlanCondition> {
    let text = node["attached_condition"].as_str();
    Vec::from_iter(text.map(|text| PlanCondition { text: text.into(), rows: None }))
}

/// Returns the step that reads one table. It also sets `loops` to the number of rows that pass this
/// step, because the next table of a join is read once for each of them.
fn table_step(node: &Value, query: &[&str], loops: &mut f64) -> PlanTree {
    let Some(alias) = node["table_name"].as_str() else {
        return group_step(node["message"].as_str().unwrap_or("No table"), vec![]);
    };
    let access = node["access_type"].as_str().unwrap_or_default();
    let kind = match access {
        "ALL" | "hash_ALL" => "Table scan",
        "index" | "hash_index" => "Index scan",
        "range" | "hash_range" => "Index range scan",
        "index_merge" => "Index merge",
        "const" | "system" | "eq_ref" => "Single-row lookup",
        _ => "Index lookup",
    };
    let using = node["key"].as_str().map(|key| format!(" using {key}")).unwrap_or_default();
    let rows = node["rows"].as_f64();
    let rows_read = *loops * rows.unwrap_or(0.0);
    *loops = (rows_read * node["filtered"].as_f64().unwrap_or(100.0) / 100.0).max(1.0);
    let step = group_step(&format!("{kind} on {alias}{using}"), parse_steps(node, query, &mut 1.0));
    let is_full_scan = matches!(access, "ALL" | "hash_ALL" | "index" | "hash_index");
    PlanTree {
        detail: step_detail(node),
        rows,
        cost: Some(rows_read + step.cost_of_inputs()),
        scan: if is_full_scan { find_relation(query, alias) } else { None },
        conditions: step_conditions(node),
        ..step
    }
}

/// Finds the table of an alias in the query, as `[database.]table [[AS] alias]` after `FROM`,
/// `JOIN` or a comma.
fn find_relation(query: &[&str], alias: &str) -> Option<ScannedRelation> {
    let first = query.iter().position(|token| is_any(token, &["FROM"]))?;
    let mut starts = (first..query.len())
        .filter(|at| is_any(query[*at], &["FROM", "JOIN", "STRAIGHT_JOIN", ","]));
    starts.find_map(|at| {
        let (schema, table, rest) = match &query[at + 1..] {
            [schema, ".", table, rest @ ..] => (Some(unquoted(schema)), table, rest),
            [table, rest @ ..] => (None, table, rest),
            [] => return None,
        };
        let next = match rest {
            [word, next, ..] if is_any(word, &["AS"]) => Some(next),
            _ => rest.first(),
        };
        let is_meant = is_name(table, alias) || next.is_some_and(|next| is_name(next, alias));
        is_meant.then(|| ScannedRelation { schema, table: unquoted(table), alias: alias.into() })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_engine_support::analysis::conditions::{IndexTarget, KeyColumn};
    use mainstay_model::query_analysis::QueryPlan;

    // These plans are from MariaDB 11.8.
    const SORT: &str = include_str!("plans/mariadb_sort.json");
    const JOIN: &str = include_str!("plans/mariadb_join.json");
    const SUBQUERY: &str = include_str!("plans/mariadb_subquery.json");
    const UNESCAPED: &str = include_str!("plans/mariadb_quotes.txt");
    const NO_ROWS: &str = include_str!("plans/mariadb_no_rows.json");

    #[test]
    fn plans_become_trees_with_the_costly_step_and_the_missing_index() {
        let column =
            |name: &str| KeyColumn { name: name.into(), sql: name.into(), ..KeyColumn::default() };
        let orders = IndexTarget {
            rows: 100_000,
            columns: ["customer", "status", "total"].map(column).into(),
            create: "INDEX".into(),
        };
        let rows: [(&str, &str, &[&str], &[&str]); 5] = [
            (
                SORT,
                "SELECT * FROM `orders` WHERE ?",
                &["Sort", "  Table scan on orders *"],
                &["INDEX (status, total);"],
            ),
            (
                JOIN,
                "SELECT `c` . `id` , `o` . `id` FROM `customers` `c` JOIN `app` . `orders` AS `o` ON ?",
                &[
                    "Nested loop",
                    "  Index range scan on c using mail",
                    "  Join buffer",
                    "    Table scan on o *",
                ],
                &["INDEX (customer);"],
            ),
            (
                SUBQUERY,
                "select (select count(*) from orders o where ?) from customers c",
                &[
                    "Select",
                    "  Index scan on c using mail",
                    "  Subquery for each row",
                    "    Table scan on o *",
                ],
                &["INDEX (customer);"],
            ),
            (UNESCAPED, "select * from orders", &["Table scan on orders *"], &["INDEX (status);"]),
            (NO_ROWS, "select 1", &["Impossible WHERE noticed after reading const tables"], &[]),
        ];
        for (json, query, outline, indexes) in rows {
            let tree = parse_plan(json, query).unwrap();
            assert_eq!(tree.outline(), outline);
            let scans = tree.flatten_into(&mut QueryPlan::default());
            let scans = scans.iter().filter(|scan| scan.relation.table == "orders");
            let suggested = scans.filter_map(|scan| scan.index(&orders, tokens));
            assert_eq!(Vec::from_iter(suggested), indexes, "{query}");
        }
    }
}
