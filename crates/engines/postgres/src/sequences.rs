//! Finds the sequence that is closest to its limit.

use crate::{
    cells::Cells,
    connect::{Session, connect_admin, connect_admin_to, list_databases, sql},
    names::Name,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    error::sanitize,
    node_limit::{NodeLimit, Sequence},
    sequence_cache::SequenceCache,
};
use std::collections::HashMap;
use tokio_postgres::Row;

const ACTION: &str = "reading the sequences";
const ADVICE: &str = "change the sequence and its column to bigint, which rewrites the table, or raise a MAXVALUE that you have set";

/// The number of sequences that one statement reads. It locks each of them, and the server's lock
/// table is shared with the clients.
const SEQUENCES_PER_STATEMENT: usize = 200;

/// Selects the page reads of each sequence, which grow with every use and can be read without a
/// lock.
const ACTIVITY: &str = "
SELECT seqrelid, pg_stat_get_blocks_fetched(seqrelid)
FROM pg_sequence JOIN pg_class r ON r.oid = seqrelid
WHERE NOT seqcycle AND r.relpersistence <> 't'";

/// Selects the state of the sequences in `$1`. A sequence is limited by the narrowest column that
/// owns it or has it as its default. The type OIDs 21 and 23 are `smallint` and `integer`.
const STATES: &str = "
SELECT
    seqrelid,
    textsend(seqrelid::regclass::text),
    pg_sequence_last_value(seqrelid),
    seqincrement,
    greatest(seqmin, -c.most - 1),
    least(seqmax, c.most)
FROM pg_sequence,
    LATERAL (
        SELECT min(CASE a.atttypid WHEN 21 THEN 32767 ELSE 2147483647 END)::bigint AS most
        FROM (
            SELECT refobjid AS relation, refobjsubid AS number
            FROM pg_depend
            WHERE classid = 'pg_class'::regclass
                AND objid = seqrelid
                AND refclassid = 'pg_class'::regclass
                AND deptype IN ('a', 'i')
            UNION ALL
            SELECT adrelid, adnum
            FROM pg_depend JOIN pg_attrdef d ON d.oid = objid
            WHERE classid = 'pg_attrdef'::regclass
                AND refclassid = 'pg_class'::regclass
                AND refobjid = seqrelid
        ) uses
        JOIN pg_attribute a
            ON a.attrelid = relation AND a.attnum = number AND a.atttypid IN (21, 23)
    ) c
WHERE seqrelid = ANY($1::oid[])";

pub(super) async fn fullest_sequence(
    node: &Node,
    cache: &mut SequenceCache,
) -> Result<Option<NodeLimit>> {
    let all_databases = list_databases(&connect_admin(node).await?).await?;
    for (database_id, database) in all_databases {
        let Some(session) = connect_admin_to(node, &database).await? else { continue };
        read_stale_sequences(&session, database_id, &database, cache).await?;
    }
    Ok(cache.finish_round())
}

/// Reads the sequences of one database for which the cache has no current value.
async fn read_stale_sequences(
    session: &Session,
    database_id: u32,
    database: &Name,
    cache: &mut SequenceCache,
) -> Result<()> {
    session
        .batch_execute("SET lock_timeout = '200ms'; SET jit = off")
        .await
        .map_err(sql(ACTION))?;
    let key = |id: u32| format!("{database_id}.{id}");
    let mut due: HashMap<u32, Option<u64>> = HashMap::new();
    for row in session.query(ACTIVITY, &[]).await.map_err(sql(ACTION))? {
        let id: u32 = row.cell(0)?;
        let page_reads = row.count(1)?;
        if cache.mark_and_check_due(&key(id), page_reads) {
            due.insert(id, page_reads);
        }
    }
    let ids: Vec<u32> = due.keys().copied().collect();
    for batch in ids.chunks(SEQUENCES_PER_STATEMENT) {
        for row in session.query(STATES, &[&batch]).await.map_err(sql(ACTION))? {
            let id: u32 = row.cell(0)?;
            // This check has read the page once more.
            let page_reads = due.get(&id).copied().flatten().map(|reads| reads + 1);
            cache.record(key(id), page_reads, sequence_limit(&row, database)?);
        }
    }
    Ok(())
}

/// Converts a row of [`STATES`]. Returns `None` for a sequence that was never used.
fn sequence_limit(row: &Row, database: &Name) -> Result<Option<NodeLimit>> {
    let Some(last) = row.cell::<Option<i64>>(2)? else { return Ok(None) };
    let number = |column: usize| row.cell::<i64>(column).map(i128::from);
    let sequence =
        Sequence { last: last.into(), step: number(3)?, min: number(4)?, max: number(5)? };
    let name = Name::new(row.cell(1)?);
    let object = format!(
        "the sequence {} in database {}",
        sanitize(&name.to_string()),
        sanitize(&database.to_string())
    );
    Ok(Some(sequence.usage_as_limit(object, ADVICE)))
}
