//! Finds the `AUTO_INCREMENT` column, or the sequence of MariaDB, that is nearest to its end.

use crate::{
    connect::{Session, ident, literal},
    databases::{NOT_SYSTEM_DATABASE, statistics_session},
    dialect::{Vendor, dialect},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    error::sanitize,
    node_limit::{NodeLimit, Sequence},
    sequence_cache::SequenceCache,
};
use std::collections::{BTreeMap, HashMap};

const ACTION: &str = "reading the auto-increment counters";
const COLUMN_ADVICE: &str =
    "change the column to BIGINT with ALTER TABLE, which rewrites the table";
const SEQUENCE_ADVICE: &str = "raise its MAXVALUE with ALTER SEQUENCE";
const TABLES_PER_STATEMENT: usize = 500;

/// Selects the database, the name and an activity number of each open table: its auto-increment
/// counter, or the number of changes for a sequence. InnoDB lists the tables by their file names,
/// which the query decodes.
const ACTIVITY_IN_MARIADB: &str = "
SELECT CONVERT(CAST(SUBSTRING_INDEX(NAME, '/', 1) AS BINARY) USING filename),
       CONVERT(CAST(SUBSTRING_INDEX(SUBSTRING_INDEX(NAME, '/', -1), '#', 1) AS BINARY) USING filename),
       IF(AUTOINC > 0, AUTOINC, MODIFIED_COUNTER) AS activity
  FROM information_schema.INNODB_SYS_TABLESTATS HAVING activity > 0 ORDER BY activity";
/// Selects the same for MySQL, with the number of inserts as the activity number.
const ACTIVITY_IN_MYSQL: &str = "SELECT OBJECT_SCHEMA, OBJECT_NAME, COUNT_INSERT FROM performance_schema.table_io_waits_summary_by_table WHERE COUNT_INSERT > 0";

/// Returns the counter that is nearest to its maximum. Reading a counter opens its table, so only
/// the tables that are due according to `cache` are read.
pub(super) async fn nearest_to_maximum(
    node: &Node,
    cache: &mut SequenceCache,
) -> Result<Option<NodeLimit>> {
    let mut session = statistics_session(node).await?.with_long_timeout();
    let is_mariadb = matches!(dialect(node).vendor, Vendor::MariaDb);
    // Without the performance schema, MySQL reports no activity. An empty cache makes all tables
    // due.
    if !is_mariadb && session.scalar(ACTION, "SELECT @@performance_schema").await? != "1" {
        *cache = SequenceCache::default();
    }
    let activity = read_activity(
        &mut session,
        if is_mariadb { ACTIVITY_IN_MARIADB } else { ACTIVITY_IN_MYSQL },
    )
    .await?;
    let tables_query = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA {NOT_SYSTEM_DATABASE}"
    );
    let mut due: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for row in session.rows(ACTION, &tables_query).await? {
        let Ok([Some(database), Some(table)]) = <[_; 2]>::try_from(row) else { continue };
        let key = cache_key(&database, &table);
        if cache.mark_and_check_due(&key, activity.get(&key).copied()) {
            due.entry(database).or_default().push(table);
        }
    }
    for (database, tables) in &due {
        for batch in tables.chunks(TABLES_PER_STATEMENT) {
            let mut counters = read_counters(&mut session, database, batch).await?;
            for table in batch {
                let key = cache_key(database, table);
                let counter = counters.remove(table).unwrap_or_default();
                // The cache needs the activity number that the next round sees if the table stays
                // unused. Reading has opened the table, so MariaDB will list its counter.
                let listed_counter = if is_mariadb { counter.next } else { None };
                let expected_activity = listed_counter.or(activity.get(&key).copied());
                cache.record(key, expected_activity, counter.limit);
            }
        }
    }
    Ok(cache.finish_round())
}

fn cache_key(database: &str, table: &str) -> String {
    format!("{database}\0{table}")
}

/// Reads a number for each table that changes when its counter may have changed.
async fn read_activity(session: &mut Session, statement: &str) -> Result<HashMap<String, u64>> {
    let entry = |row: Vec<Option<String>>| {
        let Ok([Some(database), Some(table), Some(number)]) = <[_; 3]>::try_from(row) else {
            return None;
        };
        Some((cache_key(&database, &table), number.parse::<u64>().ok()?))
    };
    Ok(session.rows(ACTION, statement).await?.into_iter().filter_map(entry).collect())
}

#[derive(Default)]
struct Counter {
    /// The next value of an `AUTO_INCREMENT` column.
    next: Option<u64>,
    /// How much of the range of the column or sequence is used. `None` for an unused column, and
    /// for a sequence that cycles.
    limit: Option<NodeLimit>,
}

/// Returns the counters by table name, for those `tables` that have one or are a sequence.
async fn read_counters(
    session: &mut Session,
    database: &str,
    tables: &[String],
) -> Result<HashMap<String, Counter>> {
    let names: Vec<String> = tables.iter().map(|table| literal(table)).collect();
    let table_filter =
        format!("TABLE_SCHEMA = {} AND TABLE_NAME IN ({})", literal(database), names.join(", "));
    let values = format!(
        "SELECT TABLE_NAME, AUTO_INCREMENT FROM information_schema.TABLES
          WHERE {table_filter} AND (AUTO_INCREMENT > 0 OR TABLE_TYPE = 'SEQUENCE')"
    );
    let mut counters: HashMap<String, Counter> = HashMap::new();
    for row in session.rows(ACTION, &values).await? {
        // A row without a next value is that of a sequence.
        let Ok([Some(table), next]) = <[_; 2]>::try_from(row) else { continue };
        let next = next.and_then(|next| next.parse::<u64>().ok());
        let limit =
            if next.is_none() { sequence_usage(session, database, &table).await? } else { None };
        counters.insert(table, Counter { next, limit });
    }
    let columns = format!(
        "SELECT TABLE_NAME, COLUMN_NAME, COLUMN_TYPE FROM information_schema.COLUMNS WHERE {table_filter} AND EXTRA LIKE '%auto_increment%'"
    );
    for row in session.rows(ACTION, &columns).await? {
        let Ok([Some(table), Some(column), Some(kind)]) = <[_; 3]>::try_from(row) else { continue };
        let Some(counter) = counters.get_mut(&table) else { continue };
        let Some((next, max)) = counter.next.filter(|next| *next > 1).zip(highest_value(&kind))
        else {
            continue;
        };
        let object =
            format!("the column {}.{}.{}", sanitize(database), sanitize(&table), sanitize(&column));
        // MySQL's counter stays at the highest value once that is taken, so the next value counts
        // as used.
        counter.limit = Some(
            Sequence { last: next.into(), step: 1, min: 1, max }
                .usage_as_limit(object, COLUMN_ADVICE),
        );
    }
    Ok(counters)
}

/// Returns how much of a sequence is used. `None` for one that cycles.
async fn sequence_usage(
    session: &mut Session,
    database: &str,
    name: &str,
) -> Result<Option<NodeLimit>> {
    let state = format!(
        "SELECT next_not_cached_value, minimum_value, maximum_value, increment, cache_size FROM {}.{} WHERE cycle_option = 0",
        ident(database),
        ident(name)
    );
    let cells = session.rows(ACTION, &state).await?.concat();
    let numbers: Vec<i128> =
        cells.iter().flatten().filter_map(|number| number.parse().ok()).collect();
    let [not_cached, min, max, increment, cached] = numbers[..] else { return Ok(None) };
    // An increment of 0 stands for `auto_increment_increment`. Cached values may not have been used
    // yet.
    let step = if increment == 0 { 1 } else { increment };
    let last = not_cached - step * cached.max(1);
    let object = format!("the sequence {}.{}", sanitize(database), sanitize(name));
    Ok(Some(Sequence { last, step, min, max }.usage_as_limit(object, SEQUENCE_ADVICE)))
}

/// Returns the maximum of an integer type such as `int(10) unsigned`.
pub(super) fn highest_value(kind: &str) -> Option<i128> {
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
