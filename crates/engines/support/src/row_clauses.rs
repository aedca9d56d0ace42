//! The `WHERE` and `ORDER BY` clauses of a page of rows. Names in them come from the catalogue,
//! never from the request.

use mainstay_drivers::Result;
use mainstay_model::{
    Error, ErrorCode,
    error::{closest_name, sanitize},
    row_selection::{RowCondition, RowOperator, RowPredicate, RowSelection},
};

/// A column, which writes expressions in the dialect of its engine.
pub trait SqlColumn {
    fn name(&self) -> &str;
    /// Returns the name as an SQL identifier.
    fn quoted(&self) -> String;
    /// Returns the condition that compares the column with `value`, which it must escape.
    fn compare(&self, operator: RowOperator, value: &str) -> Result<String>;
    /// Returns the condition that the column's text contains `part`, in upper or lower case.
    fn contains(&self, part: &str) -> String;
}

/// Finds the column with the name that the user `typed`. The case is ignored unless several columns
/// differ only in it. An error names the request's `field`.
pub fn find_column<'a, C: SqlColumn>(columns: &'a [C], typed: &str, field: &str) -> Result<&'a C> {
    let matches: Vec<&C> = columns
        .iter()
        .filter(|column| column.name().to_lowercase() == typed.to_lowercase())
        .collect();
    matches.iter().copied().find(|column| matches.len() == 1 || column.name() == typed).ok_or_else(
        || {
            let names: Vec<&str> = columns.iter().map(C::name).collect();
            let hint = match closest_name(typed, names.iter().copied()) {
                Some(closest) => format!("did you mean {}?", sanitize(closest)),
                None => format!("it has {}", sanitize(&names.join(", "))),
            };
            Error::invalid(
                field,
                format!("the table has no column \"{}\"; {hint}", sanitize(typed)),
            )
        },
    )
}

/// Returns the `WHERE` and `ORDER BY` clauses for `selection`, each with a leading space. Pages
/// overlap unless the order is total, so ties are broken by `key`, the quoted columns of the
/// primary key. Without a key they are broken by `whole_row`, an expression over all shown values.
/// That reads every row, so it is left out if there is neither a filter nor a sort.
pub fn clauses<C: SqlColumn>(
    selection: &RowSelection,
    columns: &[C],
    key: &[String],
    whole_row: &str,
) -> Result<String> {
    let conditions = selection
        .filter
        .iter()
        .map(|condition| condition_sql(condition, columns))
        .collect::<Result<Vec<_>>>()?;
    let mut order = vec![];
    let mut direction = "ASC";
    for sort in &selection.sort {
        direction = if sort.is_descending { "DESC" } else { "ASC" };
        order.push(format!("{} {direction}", find_column(columns, &sort.column, "sort")?.quoted()));
    }
    // The key follows the last direction, so that an index can be read backwards.
    order.extend(key.iter().map(|column| format!("{column} {direction}")));
    if key.is_empty() && !selection.is_empty() {
        order.push(whole_row.to_string());
    }
    Ok(format!("{}{}", clause("WHERE", &conditions, " AND "), clause("ORDER BY", &order, ", ")))
}

fn clause(keyword: &str, parts: &[String], separator: &str) -> String {
    if parts.is_empty() { String::new() } else { format!(" {keyword} {}", parts.join(separator)) }
}

fn condition_sql<C: SqlColumn>(condition: &RowCondition, columns: &[C]) -> Result<String> {
    let column = find_column(columns, &condition.column, "filter")?;
    match &condition.predicate {
        RowPredicate::Compare(operator, value) => column.compare(*operator, value),
        RowPredicate::Contains(part) => Ok(column.contains(part)),
        RowPredicate::IsNull => Ok(format!("{} IS NULL", column.quoted())),
        RowPredicate::IsNotNull => Ok(format!("{} IS NOT NULL", column.quoted())),
    }
}

/// The error for a filter that compares a column with the empty text, which is no value of the
/// column's type.
pub fn needs_value(column: &str) -> Error {
    let message = format!("the filter on column {} needs a value", sanitize(column));
    Error::invalid("filter", message).with_hint("to find rows without a value, use \"is null\"")
}

/// The error for a query that the engine has ended at its time limit. It is not transient, since a
/// repetition only adds load.
pub fn too_slow() -> Error {
    let message = "reading the rows took too long and was stopped; narrow the filter, choose columns with an index, or use the terminal";
    Error::failed(ErrorCode::EngineRefused, message)
}
