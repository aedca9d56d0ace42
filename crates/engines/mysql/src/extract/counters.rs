//! Advances a copy's `AUTO_INCREMENT` counters and MariaDB sequences, so that it never reuses a
//! number. After rolled-back inserts or deleted rows, a counter is ahead of the rows, and no log
//! records that.

use super::{
    catalog::{Table, read_tables},
    qualified_name,
};
use crate::connect::Session;
use mainstay_drivers::Result;
use std::collections::BTreeMap;

const ACTION: &str = "setting the counters";

/// Reads the next `AUTO_INCREMENT` value of a table, if it has such a column.
pub(super) async fn read(
    session: &mut Session,
    database: &str,
    table: &str,
) -> Result<Option<u64>> {
    Ok(read_tables(session, database, Some(table))
        .await?
        .into_values()
        .next()
        .and_then(|table| table.counter))
}

/// Moves the counter of a table forward to `wanted`, if it is behind.
pub(super) async fn raise(
    session: &mut Session,
    database: &str,
    table: &str,
    wanted: Option<u64>,
) -> Result<()> {
    match read(session, database, table).await?.zip(wanted) {
        Some((current, wanted)) if current < wanted => {
            session
                .run(
                    ACTION,
                    &format!(
                        "ALTER TABLE {} AUTO_INCREMENT = {wanted}",
                        qualified_name(database, table)
                    ),
                )
                .await
        }
        _ => Ok(()),
    }
}

/// Advances the counters of all tables and sequences that both the source and the cluster have.
/// `originals` are the source's tables, and `copies` the cluster's.
pub(crate) async fn raise_all(
    source: &mut Session,
    cluster: &mut Session,
    database: &str,
    [originals, copies]: [&BTreeMap<String, Table>; 2],
) -> Result<()> {
    for (name, original) in originals {
        let Some(copy) = copies.get(name) else { continue };
        let table = qualified_name(database, name);
        if copy.counter < original.counter {
            raise(cluster, database, name, original.counter).await?;
        }
        if original.is_sequence {
            raise_sequence(source, cluster, [&table, &table]).await?;
        }
    }
    Ok(())
}

/// Advances the cluster's sequence `copy` to the source's sequence `original`. Both names are quoted.
pub(super) async fn raise_sequence(
    source: &mut Session,
    cluster: &mut Session,
    [original, copy]: [&str; 2],
) -> Result<()> {
    let state = source
        .rows(ACTION, &format!("SELECT next_not_cached_value, cycle_count FROM {original}"))
        .await?
        .concat();
    let numbers: Vec<i128> =
        state.iter().flatten().filter_map(|number| number.parse().ok()).collect();
    let [next, round] = numbers[..] else { return Ok(()) };
    // `SETVAL` never moves a sequence back.
    cluster.run(ACTION, &format!("DO SETVAL({copy}, {next}, 0, {round})")).await
}
