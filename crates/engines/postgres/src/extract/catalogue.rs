//! Lists the objects and properties of a table or database, as `pg_describe_object` names them, to
//! compare a copy with its original. Objects are compared by name, because the same expression may
//! be printed differently after a copy.

use super::{
    super::connect::{Session, sql},
    PARTITION_TREE,
};
use crate::{
    cells::{Cells, first_column},
    privileges::{PG_READ_ALL_DATA, READ_DATA_ROLE},
};
use mainstay_drivers::Result;
use mainstay_model::text::pluralize;
use std::collections::BTreeSet;
use tokio_postgres::error::SqlState;

const ACTION: &str = "comparing the definitions";
/// The most objects that one list names. The rest is only counted.
const MAX_NAMED: usize = 50;

/// A condition: whether the row `d` of `pg_depend` is a constraint that the server names itself.
/// Those are the copies for partitions, and from version 18 on `NOT NULL`.
const IS_DERIVED: &str = "(
    d.classid = 'pg_constraint'::regclass
    AND EXISTS (
        SELECT
        FROM pg_constraint k
        WHERE k.oid = d.objid AND (k.conparentid <> 0 OR k.contype = 'n')
    )
)";

/// Selects one line of text for each object, column, comment, option and privilege of a table. It
/// reads the tables that [`describe_table`] defines.
const PROPERTIES: &str = "
SELECT pg_describe_object(classid, objid, 0) FROM parts
UNION
SELECT format(
    '%s of type %s%s', name,
    format_type(atttypid, atttypmod),
    CASE WHEN attnotnull THEN ' NOT NULL' END
)
FROM columns
UNION
SELECT 'comment on ' || pg_describe_object(classoid, objoid, objsubid)
FROM pg_description JOIN parts ON (classoid, objoid) = (classid, objid)
UNION
SELECT format('%s of %s', property, name)
FROM relations,
    unnest(
        ARRAY[
            'owner ' || pg_get_userbyid(relowner),
            CASE WHEN relrowsecurity THEN 'row-level security' END,
            CASE WHEN relforcerowsecurity THEN 'forced row-level security' END,
            CASE WHEN relkind <> 'S' AND relreplident <> 'd' THEN 'replica identity' END,
            'tablespace ' || (SELECT spcname FROM pg_tablespace WHERE oid = reltablespace)
        ] || reloptions
    ) property
WHERE property IS NOT NULL
UNION
SELECT 'the disabled state of ' || pg_describe_object(tableoid, oid, 0)
FROM pg_trigger
WHERE tgrelid IN (TABLE tree) AND tgenabled = 'D' AND NOT tgisinternal
UNION
SELECT format(
    'privilege %s of %s on %s',
    a.privilege_type,
    coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC'),
    o.name
)
FROM (
    SELECT name, relacl AS acl, relowner FROM relations
    UNION ALL
    SELECT name, attacl, relowner FROM columns
) o,
    aclexplode(o.acl) a
WHERE a.grantee <> o.relowner
    AND pg_get_userbyid(a.grantee) NOT IN ('mainstay_read_all_data', 'pg_read_all_data')";

/// Describes a table, its partitions, and everything that is dropped with them. In `pg_depend`, the
/// type `a` marks an object that is dropped with the table, and `i` on a column marks the sequence
/// of an identity column.
pub(super) async fn describe_table(session: &Session, table: u32) -> Result<BTreeSet<String>> {
    let query = format!(
        "WITH tree AS ({PARTITION_TREE}),
         parts AS (
             SELECT 'pg_class'::regclass::oid AS classid, id AS objid FROM tree
             UNION
             SELECT d.classid, d.objid
             FROM pg_depend d
             WHERE d.refclassid = 'pg_class'::regclass
                 AND d.refobjid IN (TABLE tree)
                 AND NOT {IS_DERIVED}
                 AND (
                     d.deptype = 'a'
                     OR d.deptype = 'i'
                         AND d.classid = 'pg_class'::regclass
                         AND d.refobjsubid > 0
                         AND d.objsubid = 0
                 )
         ),
         relations AS (
             SELECT c.*, pg_describe_object(classid, objid, 0) AS name
             FROM pg_class c JOIN parts ON (classid, objid) = (c.tableoid, c.oid)
             WHERE c.relkind IN ('r', 'p', 'S')
         ),
         columns AS (
             SELECT
                 a.*, r.relowner,
                 pg_describe_object('pg_class'::regclass, attrelid, attnum) AS name
             FROM pg_attribute a JOIN relations r ON r.oid = attrelid
             WHERE attnum > 0 AND NOT attisdropped AND r.relkind <> 'S'
         ) {PROPERTIES}"
    );
    first_column(&session.query(&query, &[&table]).await.map_err(sql(ACTION))?)
}

/// Describes all objects that users have created in the session's database, and their changed
/// privileges. OIDs from 16384 on were assigned after `initdb`. Members of extensions (`e` in
/// `pg_depend`) and parts of other objects (`i`) are left out.
pub(super) async fn describe_database(session: &Session) -> Result<BTreeSet<String>> {
    let query = format!(
        "WITH objects AS (
             SELECT d.classid, d.objid
             FROM pg_depend d
             WHERE d.objid >= 16384 AND d.deptype IN ('n', 'a') AND NOT {IS_DERIVED}
             UNION
             SELECT 'pg_largeobject'::regclass, oid FROM pg_largeobject_metadata
             UNION
             SELECT tableoid, oid FROM pg_publication
             UNION
             SELECT tableoid, oid FROM pg_namespace WHERE oid >= 16384 AND nspname !~ '^pg_'
             EXCEPT
             SELECT classid, objid FROM pg_depend WHERE deptype IN ('e', 'i') AND objsubid = 0
         ),
         granted AS (
             SELECT tableoid, oid
             FROM pg_class
             WHERE array_remove(
                 array_remove(relacl, makeaclitem('{PG_READ_ALL_DATA}'::regrole, relowner, 'SELECT', false)),
                 makeaclitem(to_regrole('{READ_DATA_ROLE}'), relowner, 'SELECT', false)
             ) <> acldefault(CASE relkind WHEN 'S' THEN 's' ELSE 'r' END::\"char\", relowner)
             UNION
             SELECT 'pg_class'::regclass, attrelid FROM pg_attribute WHERE attacl IS NOT NULL
             UNION
             SELECT tableoid, oid FROM pg_proc WHERE proacl <> acldefault('f', proowner)
             UNION
             SELECT tableoid, oid
             FROM pg_namespace
             WHERE array_remove(
                 array_remove(nspacl, makeaclitem('{PG_READ_ALL_DATA}'::regrole, nspowner, 'USAGE', false)),
                 makeaclitem(to_regrole('{READ_DATA_ROLE}'), nspowner, 'USAGE', false)
             ) <> acldefault('n', nspowner)
         )
         SELECT what
         FROM (
             SELECT pg_describe_object(classid, objid, 0) FROM objects
             UNION
             SELECT 'privileges on ' || pg_describe_object(classid, objid, 0)
             FROM (TABLE objects INTERSECT TABLE granted) o
         ) x (what)
         WHERE what !~ 'pg_toast|pg_temp_'"
    );
    first_column(&session.query(&query, &[]).await.map_err(sql(ACTION))?)
}

/// Lists the entries of `wanted` that `actual` lacks, each followed by `remark`. A backup may be of
/// an older version, which quotes fewer names.
pub(super) fn missing_notes(
    wanted: &BTreeSet<String>,
    actual: &BTreeSet<String>,
    remark: &str,
) -> Vec<String> {
    let unquoted = |object: &String| object.replace('"', "");
    let present: BTreeSet<String> = actual.iter().map(unquoted).collect();
    let missing = wanted.iter().filter(|object| !present.contains(&unquoted(object)));
    let mut lines: Vec<String> = missing.map(|object| format!("{object}{remark}")).collect();
    if lines.len() > MAX_NAMED {
        let more = lines.split_off(MAX_NAMED).len() as u64;
        lines.push(format!("{}{remark}", pluralize(more, "more object")));
    }
    lines
}

/// Lists the objects that use the table in the backup but are missing in the cluster, such as the
/// views and foreign keys that `DROP TABLE … CASCADE` has dropped. `final_name` replaces the
/// staging schema in a name with the final one.
pub(super) async fn missing_dependants(
    backup: &Session,
    cluster: &Session,
    table: u32,
    final_name: impl Fn(&str) -> String,
) -> Result<Vec<String>> {
    const LOOK_UP: &str = "SELECT pg_get_object_address($1, $2, $3)::text";
    // This selects each dependant's description, and its address as the arguments of `LOOK_UP`. A
    // view depends on a table through its rule `_RETURN`, and is listed in place of that rule.
    let query = format!(
        "WITH tree AS ({PARTITION_TREE}),
         parts AS (
             SELECT classid, objid
             FROM pg_depend
             WHERE refclassid = 'pg_class'::regclass
                 AND refobjid IN (TABLE tree)
                 AND deptype IN ('a', 'i')
             UNION
             SELECT 'pg_class'::regclass, id FROM tree
         )
         SELECT DISTINCT pg_describe_object(o.class, o.id, d.objsubid),
             a.type,
             a.object_names,
             a.object_args
         FROM pg_depend d
         LEFT JOIN pg_rewrite r
             ON (r.tableoid, r.oid, r.rulename) = (d.classid, d.objid, '_RETURN'),
             LATERAL (
                 SELECT
                     CASE WHEN r.oid IS NULL THEN d.classid ELSE 'pg_class'::regclass::oid END,
                     coalesce(r.ev_class, d.objid)
             ) o (class, id),
             pg_identify_object_as_address(o.class, o.id, d.objsubid) a
         WHERE d.deptype = 'n'
             AND (d.refclassid, d.refobjid) IN (TABLE parts)
             AND (d.classid, d.objid) NOT IN (TABLE parts)
             AND NOT {IS_DERIVED}
         ORDER BY 1"
    );
    // Looking up an object locks it, so a lock timeout shows that it exists.
    cluster.batch_execute("SET lock_timeout = '1s'").await.map_err(sql(ACTION))?;
    let mut missing = vec![];
    for row in backup.query(&query, &[&table]).await.map_err(sql(ACTION))? {
        let names = |column: usize| {
            row.cell::<Vec<&str>>(column)
                .map(|names| names.into_iter().map(&final_name).collect::<Vec<_>>())
        };
        let kind: &str = row.cell(1)?;
        let object_names = names(2)?;
        let arguments = names(3)?;
        match cluster.execute(LOOK_UP, &[&kind, &object_names, &arguments]).await {
            // An error without a code is not the server's answer about the object.
            Err(e) if e.code().is_none() => return Err(sql(ACTION)(e)),
            Err(e) if e.code() != Some(&SqlState::LOCK_NOT_AVAILABLE) => {
                missing.push(format!(
                    "{}, which uses this table in the backup but is not in the cluster",
                    final_name(row.cell(0)?)
                ));
            }
            _ => {}
        }
    }
    Ok(missing)
}
