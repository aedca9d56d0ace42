//! A table that is copied from a backup under another name must not affect the live tables, so its
//! links to them are removed. A foreign key would make deletes in them fail or cascade, triggers
//! and rules would write to them, and a default would take numbers from their sequences. This
//! happens in the temporary instance that runs on the backup, before the table is copied.

use super::{PARTITION_TREE, execute_atomically, schema_comment, staging::comment_statement};
use crate::{
    cells::Cells,
    connect::{Session, ident, sql},
};
use mainstay_drivers::Result;
use mainstay_engine_support::tables::unlinked_note;
use mainstay_model::error::sanitize;
use std::collections::BTreeSet;

/// Selects a description of each link of the tables in `tree`, and the statement that removes it.
const LINKS: &str = "
SELECT
    format('foreign key %I', conname),
    format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname)
FROM pg_constraint
WHERE contype = 'f' AND conparentid = 0 AND conrelid IN (TABLE tree) AND confrelid NOT IN (TABLE tree)
UNION ALL
SELECT format('trigger %I', tgname), format('DROP TRIGGER %I ON %s', tgname, tgrelid::regclass)
FROM pg_trigger
WHERE tgrelid IN (TABLE tree) AND NOT tgisinternal AND tgparentid = 0
UNION ALL
SELECT format('rule %I', rulename), format('DROP RULE %I ON %s', rulename, ev_class::regclass)
FROM pg_rewrite
WHERE ev_class IN (TABLE tree)
UNION ALL
SELECT
    format('the default of column %I', a.attname),
    format('ALTER TABLE ONLY %s ALTER %I DROP DEFAULT', a.attrelid::regclass, a.attname)
FROM pg_attrdef f
JOIN pg_attribute a ON (a.attrelid, a.attnum) = (f.adrelid, f.adnum)
JOIN pg_depend d ON (d.classid, d.objid, d.refclassid) = (f.tableoid, f.oid, 'pg_class'::regclass::oid)
JOIN pg_sequence s ON s.seqrelid = d.refobjid
WHERE f.adrelid IN (TABLE tree)
    AND NOT EXISTS (
        SELECT
        FROM pg_depend o
        WHERE (o.classid, o.objid, o.refclassid) = (d.refclassid, s.seqrelid, d.refclassid)
            AND o.refobjid IN (TABLE tree)
    )";

/// Removes the links of the staged table, and returns the note that names them. The note is stored
/// as the comment of a schema, from which a repeated call reads it.
pub(super) async fn unlink(backup: &Session, stage: &str, table: u32) -> Result<Option<String>> {
    const ACTION: &str = "removing the links to live tables";
    let schema = format!("{stage}_unlinked");
    if let Some(note) = schema_comment(backup, &schema).await? {
        return Ok(Some(note));
    }
    let query = format!("WITH tree AS ({PARTITION_TREE}) {LINKS}");
    let mut objects = BTreeSet::new();
    let mut statements = vec![];
    for row in backup.query(&query, &[&table]).await.map_err(sql(ACTION))? {
        objects.insert(sanitize(row.cell(0)?));
        statements.push(row.cell(1)?);
    }
    let Some(note) = unlinked_note(&Vec::from_iter(objects)) else { return Ok(None) };
    statements.push(format!("CREATE SCHEMA {}", ident(&schema)));
    statements.push(comment_statement(&schema, &note));
    execute_atomically(backup, ACTION, &statements).await?;
    Ok(Some(note))
}
