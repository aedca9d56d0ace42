//! A table's links to the rest of its database, which a dump of the table lacks: parent tables,
//! publications and sequences.
//!
//! The table is copied from a backup into a running cluster. A *note* names something that the copy
//! lacks. It is not a whole sentence, as the user reads it in the result's list `left_out`.

use super::{
    super::connect::{Session, ident, literal, sql},
    PARTITION_TREE, qualified, schema_comment,
};
use crate::cells::{Cells, first_column};
use mainstay_drivers::{Result, extract::ExtractSpec};
use serde::{Deserialize, Serialize};

/// A table that the copied one inherited from, or was a partition of with these bounds.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Parent {
    name: String,
    bounds: Option<String>,
}

impl Parent {
    pub async fn list_for(session: &Session, table: u32) -> Result<Vec<Parent>> {
        const PARENTS: &str = "
            SELECT i.inhparent::regclass::text, pg_get_expr(c.relpartbound, c.oid)
            FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid
            WHERE c.oid = $1
            ORDER BY i.inhseqno";
        let rows = session
            .query(PARENTS, &[&table])
            .await
            .map_err(sql("looking for the table's parents"))?;
        rows.iter().map(|row| Ok(Parent { name: row.cell(0)?, bounds: row.cell(1)? })).collect()
    }

    pub fn is_partitioned(&self) -> bool {
        self.bounds.is_some()
    }

    /// Returns the statement that makes `table` a partition or a child of this parent.
    pub fn attach(&self, table: &str) -> String {
        match &self.bounds {
            Some(bounds) => format!("ALTER TABLE {} ATTACH PARTITION {table} {bounds}", self.name),
            None => format!("ALTER TABLE {table} INHERIT {}", self.name),
        }
    }

    /// Returns the statement that undoes [`Self::attach`].
    pub fn detach(&self, table: &str) -> String {
        match &self.bounds {
            Some(_) => format!("ALTER TABLE {} DETACH PARTITION {table}", self.name),
            None => format!("ALTER TABLE {table} NO INHERIT {}", self.name),
        }
    }

    /// Describes how the table depends on this parent.
    pub fn describe(&self) -> String {
        format!(
            "it {} {}",
            if self.bounds.is_some() { "is a partition of" } else { "inherits from" },
            self.name
        )
    }

    /// Returns the note for a copy that was not attached to this parent.
    pub fn not_attached_note(&self, table: &str, reason: &str) -> String {
        format!(
            "the table's place in {}, which does not show its rows ({reason}); to attach it, run: {}",
            self.name,
            self.attach(table)
        )
    }
}

/// Returns the name of the schema whose comment has the statements that attach the copy once it is
/// in place.
pub(super) fn attach_schema(spec: &ExtractSpec) -> String {
    format!("{}_attach", spec.stage)
}

/// Tests whether each parent accepts the copy, and stores the statements for those that do. Returns
/// a note for each parent that refuses it. `owner` is no superuser, as attaching runs the functions
/// of a partition key.
pub(super) async fn plan_attaching(
    cluster: &Session,
    owner: &Session,
    spec: &ExtractSpec,
    (schema, table): (&str, &str),
    parents: &[Parent],
) -> Result<Vec<String>> {
    const ACTION: &str = "attaching the copy";
    let staged = qualified(&spec.stage, table);
    let full_name = qualified(schema, table);
    let mut planned = vec![];
    let mut left_out = vec![];
    for parent in parents {
        let result = owner
            .batch_execute(&format!(
                "BEGIN; SET LOCAL lock_timeout = '10s'; {}",
                parent.attach(&staged)
            ))
            .await;
        owner.batch_execute("ROLLBACK").await.map_err(sql(ACTION))?;
        match result {
            Ok(()) => planned.push(parent.attach(&full_name)),
            Err(e) => left_out.push(parent.not_attached_note(
                &full_name,
                e.as_db_error().map_or("refused", |db| db.message()),
            )),
        }
    }
    if !planned.is_empty() {
        let schema = ident(&attach_schema(spec));
        let store = format!(
            "CREATE SCHEMA {schema}; COMMENT ON SCHEMA {schema} IS {}",
            literal(&planned.join("; "))
        );
        cluster.batch_execute(&store).await.map_err(sql(ACTION))?;
    }
    Ok(left_out)
}

/// Returns the stored statements, unless the table is attached already.
pub(super) async fn pending_attach(
    cluster: &Session,
    spec: &ExtractSpec,
    table: u32,
) -> Result<Option<String>> {
    if Parent::list_for(cluster, table).await?.is_empty() {
        schema_comment(cluster, &attach_schema(spec)).await
    } else {
        Ok(None)
    }
}

/// Adds the copy to the publications that `table` is in on the session `from`. No client writes to
/// the copy before it is in place, so no write is missed. A refused statement shows in the
/// comparison of the catalogues. Returns a note for each joined publication, whose subscribers do
/// not get the restored rows.
pub(super) async fn copy_publication_memberships(
    from: &Session,
    table: u32,
    cluster: &Session,
    stage: &str,
) -> Result<Vec<String>> {
    // Each statement repeats the column list and the row filter. `staged` is the staging schema of
    // a partition from another schema than the table's.
    let memberships = format!(
        "SELECT
             p.pubname::text,
             format(
                 'ALTER PUBLICATION %I ADD TABLE ONLY %I.%I %s %s',
                 p.pubname, coalesce(staged.nspname::text, $2::text), c.relname,
                 (
                     SELECT '(' || string_agg(quote_ident(attname), ', ') || ')'
                     FROM pg_attribute
                     WHERE attrelid = c.oid AND attnum = ANY (r.prattrs)
                 ),
                 'WHERE (' || pg_get_expr(r.prqual, c.oid) || ')'
             )
         FROM pg_publication_rel r
         JOIN pg_publication p ON p.oid = r.prpubid
         JOIN pg_class c ON c.oid = r.prrelid
         JOIN pg_namespace home ON home.oid = c.relnamespace
         LEFT JOIN LATERAL (
             SELECT n.nspname
             FROM pg_namespace n
             WHERE n.nspname ~ ('^' || $2::text || '_p[0-9]+$')
                 AND home.nspname::text IN (n.nspname::text, obj_description(n.oid, 'pg_namespace'))
         ) staged ON true
         WHERE c.oid IN ({PARTITION_TREE})
         ORDER BY 1"
    );
    let mut notes = vec![];
    for row in from
        .query(&memberships, &[&table, &stage])
        .await
        .map_err(sql("reading the publications"))?
    {
        if cluster.batch_execute(row.cell(1)?).await.is_ok() {
            let name: &str = row.cell(0)?;
            notes.push(format!(
                "the restored rows at subscribers of publication {name}: they get later changes only, so copy the table to them"
            ));
        }
    }
    notes.dedup();
    Ok(notes)
}

/// Returns a query for the sequences of `table`, a parameter such as `$1`: the column that each
/// fills, its direction (`way` is 1 or -1), and whether the table owns it. The subquery `u` unites
/// the sequences that columns own with those that their defaults use.
pub(super) fn sequences_query(table: &str) -> String {
    format!(
        "SELECT
             c.relname, a.attname,
             s.seqrelid::regclass::text AS name,
             sign(s.seqincrement::numeric) AS way,
             bool_or(u.is_own) AS is_own
         FROM (
             SELECT refobjid, refobjsubid, objid, true
             FROM pg_depend
             WHERE classid = 'pg_class'::regclass AND refclassid = classid AND deptype IN ('a', 'i')
             UNION
             SELECT f.adrelid, f.adnum, d.refobjid, false
             FROM pg_attrdef f
             JOIN pg_depend d
                 ON (d.classid, d.objid, d.refclassid)
                     = (f.tableoid, f.oid, 'pg_class'::regclass::oid)
         ) u (rel, num, seq, is_own)
         JOIN pg_sequence s ON s.seqrelid = u.seq
         JOIN pg_class c ON c.oid = u.rel
         JOIN pg_attribute a ON (a.attrelid, a.attnum) = (u.rel, u.num)
         WHERE u.rel IN ({})
         GROUP BY 1, 2, 3, 4",
        PARTITION_TREE.replace("$1", table)
    )
}

/// Returns the statements that advance the sequences of the `new` table past those of the `old`
/// one. A sequence that the table does not own is not queried like a table, as users could put a
/// view in its place.
pub(super) async fn advance_sequence_statements(
    session: &Session,
    new: u32,
    old: u32,
) -> Result<Vec<String>> {
    // In these templates, `n` is the sequence of the new table, and `o` that of the old one.
    const ADVANCE: &str = "SELECT setval(%L, o.last_value, o.is_called) FROM %s n, %s o
        WHERE (o.last_value * %4$s::numeric, o.is_called) > (n.last_value * %4$s::numeric, n.is_called)";
    const SHARED: &str = "(SELECT pg_sequence_last_value(%L) AS last_value, true AS is_called)";
    let query = format!(
        "SELECT format(
             $3::text, n.name, n.name,
             CASE WHEN o.is_own THEN o.name ELSE format($4::text, o.name) END,
             n.way
         )
         FROM ({}) n JOIN ({}) o USING (relname, attname)
         WHERE n.is_own",
        sequences_query("$1"),
        sequences_query("$2")
    );
    let rows = session
        .query(&query, &[&new, &old, &ADVANCE, &SHARED])
        .await
        .map_err(sql("reading the sequences"))?;
    first_column(&rows)
}

/// Returns a note for each shared sequence that is behind the backup's, and so would repeat
/// numbers. Shared sequences are never changed.
pub(super) async fn shared_sequence_notes(
    backup: &Session,
    cluster: &Session,
    table: u32,
) -> Result<Vec<String>> {
    const ACTION: &str = "reading the sequences";
    const LAST: &str = "SELECT pg_sequence_last_value(to_regclass($1::text))";
    let query = format!(
        "SELECT name, way > 0, pg_sequence_last_value(name::regclass) FROM ({}) s GROUP BY 1, 2 HAVING NOT bool_or(is_own)",
        sequences_query("$1")
    );
    let mut notes = vec![];
    for row in backup.query(&query, &[&table]).await.map_err(sql(ACTION))? {
        let name: &str = row.cell(0)?;
        let is_ascending: bool = row.cell(1)?;
        let Some(in_backup) = row.cell::<Option<i64>>(2)? else {
            continue;
        };
        let in_cluster: Option<i64> =
            cluster.query_one_scalar(LAST, &[&name]).await.map_err(sql(ACTION))?;
        let is_behind = in_cluster.is_none_or(|in_cluster| {
            if is_ascending { in_cluster < in_backup } else { in_cluster > in_backup }
        });
        if is_behind {
            let advance = format!("SELECT setval({}, {in_backup})", literal(name));
            notes.push(format!("the position of sequence {name}, which is behind that in the backup; to advance it, run: {advance}"));
        }
    }
    Ok(notes)
}

pub(super) fn restarted_sequence_note(name: &str) -> String {
    format!(
        "the position of sequence {name}: it is unlogged, so it starts again and may repeat numbers"
    )
}

/// Returns a note for each unlogged sequence that the table owns, as no backup has its position.
pub(super) async fn unlogged_sequence_notes(backup: &Session, table: u32) -> Result<Vec<String>> {
    let query = format!(
        "SELECT DISTINCT name FROM ({}) s JOIN pg_class c ON c.oid = name::regclass WHERE is_own AND c.relpersistence = 'u'",
        sequences_query("$1")
    );
    let names: Vec<String> =
        backup.query_scalar(&query, &[&table]).await.map_err(sql("reading the sequences"))?;
    Ok(names.iter().map(|name| restarted_sequence_note(name)).collect())
}

/// Returns a note for each column that may refer to large objects, which are not copied with a
/// table.
pub(super) async fn large_object_notes(backup: &Session, table: u32) -> Result<Vec<String>> {
    const COLUMNS: &str = "
        SELECT format('large objects that column %I may refer to', a.attname)
        FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
        WHERE a.attrelid = $1
            AND a.attnum > 0
            AND 'oid'::regtype IN (t.oid, t.typbasetype)
            AND EXISTS (SELECT FROM pg_largeobject_metadata)";
    first_column(&backup.query(COLUMNS, &[&table]).await.map_err(sql("looking for large objects"))?)
}
