//! Advances the sequences of MariaDB that are behind the rows of their tables. The server itself
//! keeps an `AUTO_INCREMENT` counter ahead of the rows.

use crate::{
    connect::{Session, cells, ident, server_error, sql_error},
    databases::NOT_SYSTEM_DATABASE,
    sequences::highest_value,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::imported_sequences::{
    CUTOVER_LIMIT, ImportedSequence, SequenceReport,
};
use std::collections::BTreeMap;

const ACTION: &str = "advancing the sequences";

/// The columns of each sequence, by the sequence's database and name.
pub(crate) type SequenceColumns = BTreeMap<(String, String), Vec<NumberedColumn>>;

/// A column whose default is nothing but the next value of a sequence.
pub(crate) struct NumberedColumn {
    /// The quoted name of the table whose rows are read.
    table: String,
    name: String,
    /// The maximum of its type, if that is an integer.
    highest: Option<i128>,
}

/// Advances each sequence that is behind its columns, and returns notes. With `is_cutover`, clients
/// are waiting, so the queries have a time limit; a sequence that exceeds it is noted as unchecked.
pub(crate) async fn advance(
    node: &Node,
    session: &mut Session,
    all: SequenceColumns,
    is_cutover: bool,
) -> Result<Vec<String>> {
    let seconds = if is_cutover { CUTOVER_LIMIT.as_secs() } else { 0 };
    let mut report = SequenceReport::new(is_cutover);
    'sequences: for ((database, name), columns) in all {
        let quoted = format!("{}.{}", ident(&database), ident(&name));
        let shown = format!("{database}.{name}");
        let Some(sequence) = read_sequence(session, &quoted).await? else { continue };
        let mut results = vec![];
        for NumberedColumn { table, name, highest } in &columns {
            let name = ident(name);
            let value =
                if highest.is_some() { name } else { format!("CAST({name} AS DECIMAL(30))") };
            let query = sequence.furthest_query(table, &value, *highest);
            let query = format!("SET STATEMENT max_statement_time = {seconds} FOR {query}");
            let rows = match report.has_time() {
                true => Some(session.try_rows(&query).await),
                false => None,
            };
            match rows {
                Some(Ok(rows)) => results.extend(rows.iter().flat_map(cells).flatten()),
                Some(Err(e)) if server_error(&e).is_none() => {
                    return Err(sql_error(&node.plan.name, ACTION, &e));
                }
                _ => {
                    report.add_unchecked(&shown);
                    continue 'sequences;
                }
            }
        }
        let Some(used) = sequence.furthest(&results) else { continue };
        // Only the server knows the position within its cached numbers. `SETVAL` changes nothing
        // and returns NULL if that is beyond the given number.
        let probe = format!("SELECT SETVAL({quoted}, {used}, 0)");
        if !session.scalar(ACTION, &probe).await?.is_empty() {
            session
                .run(ACTION, &format!("DO SETVAL({quoted}, {}, 1)", sequence.reaching(used)))
                .await?;
            report.add_advanced(&shown, used);
        }
    }
    Ok(report.into_notes())
}

/// Finds the columns in the tables that meet `scope`, a condition on `information_schema.COLUMNS`.
/// MySQL has no sequences, and so no such columns.
pub(crate) async fn find_columns(session: &mut Session, scope: &str) -> Result<SequenceColumns> {
    let sequences = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES
         WHERE TABLE_SCHEMA {NOT_SYSTEM_DATABASE} AND TABLE_TYPE = 'SEQUENCE'"
    );
    let mut by_default = BTreeMap::new();
    for row in session.rows(ACTION, &sequences).await? {
        let Ok([Some(database), Some(name)]) = <[_; 2]>::try_from(row) else { continue };
        by_default
            .insert(format!("nextval({}.{})", ident(&database), ident(&name)), (database, name));
    }
    let mut all = SequenceColumns::new();
    if by_default.is_empty() {
        return Ok(all);
    }
    // A view has the defaults of its tables.
    let columns = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME, COLUMN_TYPE, COLUMN_DEFAULT
         FROM information_schema.COLUMNS
         WHERE COLUMN_DEFAULT LIKE 'nextval(%' AND {scope}
             AND (BINARY TABLE_SCHEMA, BINARY TABLE_NAME) NOT IN (
                 SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.VIEWS
             )"
    );
    for row in session.rows(ACTION, &columns).await? {
        let Ok([Some(database), Some(table), Some(name), Some(kind), Some(default)]) =
            <[_; 5]>::try_from(row)
        else {
            continue;
        };
        let Some(sequence) = by_default.get(&default) else { continue };
        let highest = highest_value(&kind);
        let table = format!("{}.{}", ident(&database), ident(&table));
        all.entry(sequence.clone()).or_default().push(NumberedColumn { table, name, highest });
    }
    Ok(all)
}

/// Returns `None` for a sequence that has started over, as it is behind on purpose.
async fn read_sequence(session: &mut Session, quoted: &str) -> Result<Option<ImportedSequence>> {
    let state = format!(
        "SELECT next_not_cached_value, increment, minimum_value, maximum_value
         FROM {quoted} WHERE cycle_count = 0"
    );
    let row = session.rows(ACTION, &state).await?.concat();
    let numbers: Vec<i128> =
        row.iter().flatten().filter_map(|number| number.parse().ok()).collect();
    let [next, increment, min, max] = numbers[..] else { return Ok(None) };
    // An increment of 0 stands for `auto_increment_increment`, which `SETVAL` applies itself.
    let step = if increment == 0 { 1 } else { increment };
    Ok(Some(ImportedSequence { next, step, min, max }))
}
