//! Finds the `AUTO_INCREMENT` column, or the sequence of MariaDB, that is nearest to its end.

use crate::{
    connect::{Session, ident},
    databases::{OF_USERS, for_sizes},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    error::shown,
    node_limit::{NodeLimit, Sequence},
};
use std::collections::HashMap;

const DOING: &str = "reading the auto-increment counters";
const COLUMN_ADVICE: &str = "change the column to BIGINT with ALTER TABLE, which rewrites the table";
const SEQUENCE_ADVICE: &str = "raise its MAXVALUE with ALTER SEQUENCE";

pub(super) async fn fullest(node: &Node) -> Result<Option<NodeLimit>> {
    let mut session = for_sizes(node).await?.patient();
    let tables = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME, AUTO_INCREMENT FROM information_schema.TABLES
          WHERE TABLE_SCHEMA {OF_USERS} AND (AUTO_INCREMENT > 1 OR TABLE_TYPE = 'SEQUENCE')"
    );
    let mut counters = HashMap::new();
    let mut limits = vec![];
    for row in session.rows(DOING, &tables).await? {
        let Ok([Some(database), Some(table), next]) = <[_; 3]>::try_from(row) else { continue };
        match next.and_then(|next| next.parse::<i128>().ok()) {
            Some(next) => _ = counters.insert((database, table), next),
            None => limits.extend(of_sequence(&mut session, &database, &table).await?),
        }
    }
    if !counters.is_empty() {
        limits.extend(of_columns(&mut session, &counters).await?);
    }
    Ok(limits.into_iter().max_by(|a, b| a.percent().total_cmp(&b.percent())))
}

/// `counters` has the next value of each table.
async fn of_columns(session: &mut Session, counters: &HashMap<(String, String), i128>) -> Result<Vec<NodeLimit>> {
    let columns = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME, COLUMN_TYPE FROM information_schema.COLUMNS
          WHERE TABLE_SCHEMA {OF_USERS} AND EXTRA LIKE '%auto_increment%'"
    );
    let limit = |row: Vec<Option<String>>| {
        let Ok([Some(database), Some(table), Some(column), Some(kind)]) = <[_; 4]>::try_from(row) else { return None };
        let object = format!("the column {}.{}.{}", shown(&database), shown(&table), shown(&column));
        // MySQL's counter stays at the highest value once that is taken, so the next value counts as used.
        let last = *counters.get(&(database, table))?;
        Some(Sequence { last, step: 1, min: 1, max: highest_value(&kind)? }.limit(object, COLUMN_ADVICE))
    };
    Ok(session.rows(DOING, &columns).await?.into_iter().filter_map(limit).collect())
}

async fn of_sequence(session: &mut Session, database: &str, name: &str) -> Result<Option<NodeLimit>> {
    let state = format!(
        "SELECT next_not_cached_value, minimum_value, maximum_value, increment, cache_size FROM {}.{} WHERE cycle_option = 0",
        ident(database),
        ident(name)
    );
    let cells = session.rows(DOING, &state).await?.concat();
    let numbers: Vec<i128> = cells.iter().flatten().filter_map(|number| number.parse().ok()).collect();
    let [not_cached, min, max, increment, cached] = numbers[..] else { return Ok(None) };
    // The increment 0 stands for the server's own. Cached values may not have been given out yet.
    let step = if increment == 0 { 1 } else { increment };
    let last = not_cached - step * cached.max(1);
    let object = format!("the sequence {}.{}", shown(database), shown(name));
    Ok(Some(Sequence { last, step, min, max }.limit(object, SEQUENCE_ADVICE)))
}

/// Of a type such as `int(10) unsigned`.
fn highest_value(kind: &str) -> Option<i128> {
    let bits: u32 = match kind.split(['(', ' ']).next()? {
        "tinyint" => 8,
        "smallint" => 16,
        "mediumint" => 24,
        "int" => 32,
        "bigint" => 64,
        _ => return None,
    };
    let value_bits = if kind.contains("unsigned") { bits } else { bits - 1 };
    Some((1_i128 << value_bits) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_of_a_column_says_where_it_ends() {
        for (kind, highest) in [
            ("tinyint(4)", Some(127)),
            ("int", Some(2_147_483_647)),
            ("int(10) unsigned zerofill", Some(4_294_967_295)),
            ("bigint unsigned", Some(i128::from(u64::MAX))),
            ("double", None),
        ] {
            assert_eq!(highest_value(kind), highest, "{kind}");
        }
    }
}
