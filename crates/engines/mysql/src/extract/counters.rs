//! Advances a copy's `AUTO_INCREMENT` counters and MariaDB sequences, so that it never reuses a
//! number. After rolled-back inserts or deleted rows, a counter is ahead of the rows, and no log
//! records that.

use super::{
    catalog::{Table, tables},
    full,
};
use crate::connect::Session;
use mainstay_drivers::Result;
use std::collections::BTreeMap;

const DOING: &str = "setting the counters";

pub(super) async fn read(
    session: &mut Session,
    database: &str,
    table: &str,
) -> Result<Option<u64>> {
    Ok(tables(session, database, Some(table)).await?.get(table).and_then(|table| table.counter))
}

/// Moves the counter of a table forward to `wanted`, if it is behind.
pub(super) async fn raise(
    session: &mut Session,
    database: &str,
    table: &str,
    wanted: Option<u64>,
) -> Result<()> {
    match read(session, database, table).await?.zip(wanted) {
        Some((now, wanted)) if now < wanted => {
            session
                .run(
                    DOING,
                    &format!("ALTER TABLE {} AUTO_INCREMENT = {wanted}", full(database, table)),
                )
                .await
        }
        _ => Ok(()),
    }
}

/// Advances the counters of all tables and sequences that both the source and the cluster have.
pub(crate) async fn raise_all(
    there: &mut Session,
    here: &mut Session,
    database: &str,
    [theirs, ours]: [&BTreeMap<String, Table>; 2],
) -> Result<()> {
    for (name, original) in theirs {
        let (Some(copy), table) = (ours.get(name), full(database, name)) else { continue };
        if copy.counter < original.counter {
            raise(here, database, name, original.counter).await?;
        }
        if !original.is_sequence {
            continue;
        }
        let state = there
            .rows(DOING, &format!("SELECT next_not_cached_value, cycle_count FROM {table}"))
            .await?
            .concat();
        if let [next, round] = state
            .iter()
            .flatten()
            .filter_map(|number| number.parse::<i128>().ok())
            .collect::<Vec<_>>()[..]
        {
            // `SETVAL` never moves a sequence back.
            here.run(DOING, &format!("DO SETVAL({table}, {next}, 0, {round})")).await?;
        }
    }
    Ok(())
}
