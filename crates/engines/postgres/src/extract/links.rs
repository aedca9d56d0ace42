//! A table's links to the rest of its database, which a dump of the table lacks: parent tables,
//! publications and sequences.

use super::{
    super::connect::{Session, ident, literal, sql},
    TREE, note, qualified,
};
use crate::cells::{Cells, first_column};
use mainstay_drivers::{Result, extract::ExtractSpec};
use serde::{Deserialize, Serialize};

/// A table that the copied one was a partition of, with the bounds, or inherited from.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Parent {
    name: String,
    bounds: Option<String>,
}

impl Parent {
    pub async fn all_of(session: &Session, table: u32) -> Result<Vec<Parent>> {
        const PARENTS: &str = "SELECT i.inhparent::regclass::text, pg_get_expr(c.relpartbound, c.oid)
            FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid WHERE c.oid = $1 ORDER BY i.inhseqno";
        let rows = session
            .query(PARENTS, &[&table])
            .await
            .map_err(sql("looking for the table's parents"))?;
        rows.iter().map(|row| Ok(Parent { name: row.cell(0)?, bounds: row.cell(1)? })).collect()
    }

    pub fn is_partitioned(&self) -> bool {
        self.bounds.is_some()
    }

    pub fn attach(&self, table: &str) -> String {
        match &self.bounds {
            Some(bounds) => format!("ALTER TABLE {} ATTACH PARTITION {table} {bounds}", self.name),
            None => format!("ALTER TABLE {table} INHERIT {}", self.name),
        }
    }

    pub fn detach(&self, table: &str) -> String {
        match &self.bounds {
            Some(_) => format!("ALTER TABLE {} DETACH PARTITION {table}", self.name),
            None => format!("ALTER TABLE {table} NO INHERIT {}", self.name),
        }
    }

    pub fn relation(&self) -> String {
        format!(
            "it {} {}",
            if self.bounds.is_some() { "is a partition of" } else { "inherits from" },
            self.name
        )
    }

    pub fn left_out(&self, table: &str, why: &str) -> String {
        format!(
            "the table's place in {}, which does not show its rows ({why}); to attach it, run: {}",
            self.name,
            self.attach(table)
        )
    }
}

/// The schema whose comment has the statements that attach the copy once it has its name.
pub(super) fn attaching(part: &ExtractSpec) -> String {
    format!("{}_attach", part.stage)
}

/// Tries whether the parents take the copy, so that the result can say which do not. `owner` is the
/// cluster's user: attaching runs the functions of a partition key.
pub(super) async fn plan_attaching(
    here: &Session,
    owner: &Session,
    part: &ExtractSpec,
    table: (&str, &str),
    parents: &[Parent],
) -> Result<Vec<String>> {
    const DOING: &str = "attaching the copy";
    let staged = qualified(&part.stage, table.1);
    let place = qualified(table.0, table.1);
    let mut planned = vec![];
    let mut left_out = vec![];
    for parent in parents {
        let tried = owner
            .batch_execute(&format!(
                "BEGIN; SET LOCAL lock_timeout = '10s'; {}",
                parent.attach(&staged)
            ))
            .await;
        owner.batch_execute("ROLLBACK").await.map_err(sql(DOING))?;
        match tried {
            Ok(()) => planned.push(parent.attach(&place)),
            Err(e) => left_out.push(
                parent.left_out(&place, e.as_db_error().map_or("refused", |db| db.message())),
            ),
        }
    }
    if !planned.is_empty() {
        let schema = ident(&attaching(part));
        let keep = format!(
            "CREATE SCHEMA {schema}; COMMENT ON SCHEMA {schema} IS {}",
            literal(&planned.join("; "))
        );
        here.batch_execute(&keep).await.map_err(sql(DOING))?;
    }
    Ok(left_out)
}

/// The planned statements, unless the table has its parents already.
pub(super) async fn to_attach(
    here: &Session,
    part: &ExtractSpec,
    table: u32,
) -> Result<Option<String>> {
    if Parent::all_of(here, table).await?.is_empty() {
        note(here, &attaching(part)).await
    } else {
        Ok(None)
    }
}

/// Puts the copy into the publications that `table` of the session `from` is in. Nobody writes to
/// it before it has its name, and no write after that is missed. What is refused shows in the
/// comparison of the catalogues.
pub(super) async fn publish_like(
    from: &Session,
    table: u32,
    here: &Session,
    stage: &str,
) -> Result<Vec<String>> {
    let memberships = format!(
        "SELECT p.pubname::text, format('ALTER PUBLICATION %I ADD TABLE ONLY %I.%I %s %s', p.pubname, $2::text, c.relname,
        (SELECT '(' || string_agg(quote_ident(attname), ', ') || ')' FROM pg_attribute WHERE attrelid = c.oid AND attnum = ANY (r.prattrs)),
        'WHERE (' || pg_get_expr(r.prqual, c.oid) || ')')
  FROM pg_publication_rel r JOIN pg_publication p ON p.oid = r.prpubid JOIN pg_class c ON c.oid = r.prrelid
 WHERE c.oid IN ({TREE}) ORDER BY 1"
    );
    let mut notes = vec![];
    for row in from
        .query(&memberships, &[&table, &stage])
        .await
        .map_err(sql("reading the publications"))?
    {
        if here.batch_execute(row.cell(1)?).await.is_ok() {
            let name: &str = row.cell(0)?;
            notes.push(format!(
                "the restored rows at subscribers of publication {name}: they get later changes only, so copy the table to them"
            ));
        }
    }
    notes.dedup();
    Ok(notes)
}

/// Which sequence fills which column of the `table`, a parameter such as `$1`, and whether it is
/// dropped with it.
fn sequences(table: &str) -> String {
    format!(
        "SELECT c.relname, a.attname, s.seqrelid::regclass::text AS name, sign(s.seqincrement::numeric) AS way, bool_or(u.is_own) AS is_own
  FROM (SELECT refobjid, refobjsubid, objid, true FROM pg_depend WHERE classid = 'pg_class'::regclass AND refclassid = classid AND deptype IN ('a', 'i')
        UNION SELECT f.adrelid, f.adnum, d.refobjid, false FROM pg_attrdef f
                JOIN pg_depend d ON (d.classid, d.objid, d.refclassid) = (f.tableoid, f.oid, 'pg_class'::regclass::oid)) u (rel, num, seq, is_own)
  JOIN pg_sequence s ON s.seqrelid = u.seq JOIN pg_class c ON c.oid = u.rel JOIN pg_attribute a ON (a.attrelid, a.attnum) = (u.rel, u.num)
 WHERE u.rel IN ({}) GROUP BY 1, 2, 3, 4",
        TREE.replace("$1", table)
    )
}

/// Statements after which the sequences of the `new` table give no number that those of the `old`
/// one gave. A sequence that is not the table's own stays within reach of users, who could put a
/// view in its place, so it is not queried like a table.
pub(super) async fn advance_sequences(
    session: &Session,
    new: u32,
    old: u32,
) -> Result<Vec<String>> {
    const ADVANCE: &str = "SELECT setval(%L, o.last_value, o.is_called) FROM %s n, %s o
        WHERE (o.last_value * %4$s::numeric, o.is_called) > (n.last_value * %4$s::numeric, n.is_called)";
    const SHARED: &str = "(SELECT pg_sequence_last_value(%L) AS last_value, true AS is_called)";
    let query = format!(
        "SELECT format($3::text, n.name, n.name, CASE WHEN o.is_own THEN o.name ELSE format($4::text, o.name) END, n.way)
           FROM ({}) n JOIN ({}) o USING (relname, attname) WHERE n.is_own",
        sequences("$1"),
        sequences("$2")
    );
    let rows = session
        .query(&query, &[&new, &old, &ADVANCE, &SHARED])
        .await
        .map_err(sql("reading the sequences"))?;
    first_column(&rows)
}

/// Sequences that the table shares with others are not changed. Those that are behind the backup's
/// would give numbers again.
pub(super) async fn shared_sequences(
    there: &Session,
    here: &Session,
    table: u32,
) -> Result<Vec<String>> {
    const DOING: &str = "reading the sequences";
    const LAST: &str = "SELECT pg_sequence_last_value(to_regclass($1::text))";
    let query = format!(
        "SELECT name, way > 0, pg_sequence_last_value(name::regclass) FROM ({}) s GROUP BY 1, 2 HAVING NOT bool_or(is_own)",
        sequences("$1")
    );
    let mut notes = vec![];
    for row in there.query(&query, &[&table]).await.map_err(sql(DOING))? {
        let (name, rises, Some(then)): (&str, bool, Option<i64>) =
            (row.cell(0)?, row.cell(1)?, row.cell(2)?)
        else {
            continue;
        };
        let now: Option<i64> = here.query_one_scalar(LAST, &[&name]).await.map_err(sql(DOING))?;
        if now.is_none_or(|now| if rises { now < then } else { now > then }) {
            let advance = format!("SELECT setval({}, {then})", literal(name));
            notes.push(format!("the position of sequence {name}, which is behind that in the backup; to advance it, run: {advance}"));
        }
    }
    Ok(notes)
}

/// They belong to no table.
pub(super) async fn large_objects(there: &Session, table: u32) -> Result<Vec<String>> {
    const COLUMNS: &str = "SELECT format('large objects that column %I may refer to', a.attname) FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
        WHERE a.attrelid = $1 AND a.attnum > 0 AND 'oid'::regtype IN (t.oid, t.typbasetype) AND EXISTS (SELECT FROM pg_largeobject_metadata)";
    first_column(&there.query(COLUMNS, &[&table]).await.map_err(sql("looking for large objects"))?)
}
