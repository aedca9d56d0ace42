//! Finds the sequence that is nearest to its end.

use crate::{
    cells::Cells,
    connect::{Session, admin, admin_in, databases, sql},
    names::Name,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    error::shown,
    node_limit::{NodeLimit, Sequence},
};

const DOING: &str = "reading the sequences";
const ADVICE: &str = "change the sequence and its column to bigint, which rewrites the table, or raise a MAXVALUE that you have set";

/// A statement locks each sequence that it reads, and the server's table of locks is shared with the clients.
const SEQUENCES_A_STATEMENT: usize = 200;

/// A sequence ends with the narrowest column that owns it or has it as its default; 21 and 23 are `smallint` and `integer`.
const RANGES: &str = "
SELECT s.seqrelid, s.seqincrement, greatest(s.seqmin, -c.most - 1), least(s.seqmax, c.most)
  FROM pg_sequence s JOIN pg_class r ON r.oid = s.seqrelid
  LEFT JOIN (SELECT sequence, min(CASE a.atttypid WHEN 21 THEN 32767 ELSE 2147483647 END)::bigint AS most
               FROM (SELECT objid AS sequence, refobjid AS relation, refobjsubid AS number FROM pg_depend
                      WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass AND deptype IN ('a', 'i')
                     UNION ALL SELECT refobjid, adrelid, adnum FROM pg_depend JOIN pg_attrdef d ON d.oid = objid
                      WHERE classid = 'pg_attrdef'::regclass AND refclassid = 'pg_class'::regclass) uses
               JOIN pg_attribute a ON a.attrelid = relation AND a.attnum = number AND a.atttypid IN (21, 23)
              GROUP BY sequence) c ON c.sequence = s.seqrelid
 WHERE NOT s.seqcycle AND r.relpersistence <> 't'";

const LAST_VALUES: &str = "SELECT pg_sequence_last_value(id) FROM unnest($1::oid[]) WITH ORDINALITY u(id, place) ORDER BY place";

pub(super) async fn fullest(node: &Node) -> Result<Option<NodeLimit>> {
    let all = databases(&admin(node).await?).await?;
    let mut limits = vec![];
    for (_, database) in all {
        let Some(session) = admin_in(node, &database).await? else { continue };
        let Some((id, sequence)) = fullest_in(&session).await? else { continue };
        let row = session.query_one("SELECT textsend($1::oid::regclass::text)", &[&id]).await.map_err(sql(DOING))?;
        let name = Name::new(row.cell(0)?);
        let object = format!("the sequence {} in database {}", shown(&name.to_string()), shown(&database.to_string()));
        limits.push(sequence.limit(object, ADVICE));
    }
    Ok(limits.into_iter().max_by(|a, b| a.percent().total_cmp(&b.percent())))
}

async fn fullest_in(session: &Session) -> Result<Option<(u32, Sequence)>> {
    session.batch_execute("SET lock_timeout = '200ms'; SET jit = off").await.map_err(sql(DOING))?;
    let ranges = session.query(RANGES, &[]).await.map_err(sql(DOING))?;
    let mut used = vec![];
    for batch in ranges.chunks(SEQUENCES_A_STATEMENT) {
        let ids = batch.iter().map(|range| range.cell(0)).collect::<Result<Vec<u32>>>()?;
        let values = session.query(LAST_VALUES, &[&ids]).await.map_err(sql(DOING))?;
        for ((id, range), value) in ids.iter().zip(batch).zip(&values) {
            let Some(last) = value.cell::<Option<i64>>(0)? else { continue };
            let number = |column: usize| range.cell::<i64>(column).map(i128::from);
            used.push((*id, Sequence { last: last.into(), step: number(1)?, min: number(2)?, max: number(3)? }));
        }
    }
    Ok(used.into_iter().max_by(|a, b| a.1.used_part().total_cmp(&b.1.used_part())))
}
