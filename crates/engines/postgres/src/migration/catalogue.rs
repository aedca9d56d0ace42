//! Compares the system catalogues of a migration's source and of the cluster, and lists the objects
//! that were not copied or differ.
//!
//! In the queries, `oid >= 16384` selects the objects that were created after `initdb`. In
//! `pg_depend`, the type `e` marks a member of an extension, and `i` a part of another object.

use super::{
    IS_USER_SCHEMA,
    checksum::SETTINGS,
    list_names,
    psql_session::{PsqlSession, SessionPair},
    rights, settings,
    signature::SIGNATURE,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::error::sanitize;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// The pattern for the names of the objects that a live migration creates at the source.
const MIGRATION_NAMES: &str = "'^mainstay_op_'";

/// The comment of the subscription when the copy is complete, and it only replicates.
pub(super) const STAGE_COMPLETE: &str = "complete";

/// The kinds of objects that decide what statements do, and that the cluster's user can define.
const BEHAVIOUR_KINDS: [&str; 12] = [
    "aggregate",
    "columns of table",
    "domain constraint",
    "function",
    "materialized view",
    "policy",
    "procedure",
    "query of materialized view",
    "query of view",
    "rule",
    "trigger",
    "view",
];

/// Selects the objects of the database, with one branch for each catalogue. It is a part of
/// [`with_objects`], which defines the tables that it reads. `{ours}` stands for
/// [`MIGRATION_NAMES`]. Its columns are:
///
/// - `class` and `oid`: the object's catalogue, and its ID in that catalogue.
/// - `part`: NULL for the object itself, or a label such as `columns of `.
/// - `age`: the number of transactions since its last change.
/// - `definition`: the text that is compared.
///
/// Constraints of the types `n` (not null) and `t` (trigger) are compared as columns and triggers.
/// `ts_insert_blocker` is TimescaleDB's own trigger on a hypertable, which is not copied.
const OBJECTS: &str = "
SELECT
    'pg_namespace'::regclass AS class,
    oid, NULL::text AS part, age(xmin) AS age, ''::text AS definition
FROM pg_namespace
WHERE oid IN (SELECT oid FROM schemas)
UNION ALL
SELECT
    'pg_class'::regclass, oid, NULL, age(xmin),
    concat(
        relpersistence, relrowsecurity, relforcerowsecurity, reloptions,
        CASE WHEN relkind IN ('i', 'I') THEN pg_get_indexdef(oid) END
    )
FROM pg_class
WHERE oid IN (SELECT oid FROM relations)
UNION ALL
SELECT
    'pg_class'::regclass, attrelid, 'columns of ',
    least(min(age(a.xmin)), min(age(d.xmin))),
    string_agg(
        concat(
            attname,
            format_type(atttypid, atttypmod),
            attnotnull, attidentity,
            pg_get_expr(adbin, adrelid),
            (SELECT collname FROM pg_collation WHERE oid = attcollation)
        ),
        ',' ORDER BY attname
    )
FROM pg_attribute a LEFT JOIN pg_attrdef d ON adrelid = attrelid AND adnum = attnum
WHERE attrelid IN (SELECT oid FROM relations WHERE relkind IN ('r', 'p', 'c', 'f'))
    AND attnum > 0
    AND NOT attisdropped
GROUP BY attrelid
UNION ALL
SELECT
    'pg_class'::regclass, seqrelid, 'options of ', age(xmin),
    concat_ws(',', seqtypid, seqstart, seqincrement, seqmax, seqmin, seqcache, seqcycle)
FROM pg_sequence
WHERE seqrelid IN (SELECT oid FROM relations)
UNION ALL
SELECT 'pg_class'::regclass, ev_class, 'query of ', age(xmin), pg_get_viewdef(ev_class)
FROM pg_rewrite
WHERE ev_class IN (SELECT oid FROM relations) AND rulename = '_RETURN'
UNION ALL
SELECT 'pg_rewrite'::regclass, oid, NULL, age(xmin), pg_get_ruledef(oid)
FROM pg_rewrite
WHERE ev_class IN (SELECT oid FROM relations) AND rulename <> '_RETURN'
UNION ALL
SELECT 'pg_constraint'::regclass, oid, NULL, age(xmin), pg_get_constraintdef(oid)
FROM pg_constraint
WHERE connamespace IN (SELECT oid FROM schemas)
    AND contype NOT IN ('n', 't')
    AND conparentid = 0
    AND (conrelid IN (SELECT oid FROM relations) OR contypid IN (SELECT oid FROM types))
UNION ALL
SELECT
    'pg_trigger'::regclass, oid, NULL, age(xmin),
    concat(tgenabled, pg_get_triggerdef(oid))
FROM pg_trigger
WHERE tgrelid IN (SELECT oid FROM relations)
    AND NOT tgisinternal
    AND tgparentid = 0
    AND tgname <> 'ts_insert_blocker'
UNION ALL
SELECT
    'pg_policy'::regclass, oid, NULL, age(xmin),
    concat(
        polcmd, polpermissive,
        pg_get_expr(polqual, polrelid),
        ',',
        pg_get_expr(polwithcheck, polrelid),
        ARRAY(SELECT rolname FROM pg_roles r WHERE r.oid = ANY (polroles) ORDER BY 1)
    )
FROM pg_policy
WHERE polrelid IN (SELECT oid FROM relations)
UNION ALL
SELECT
    'pg_proc'::regclass, oid, NULL, age(xmin),
    CASE WHEN oid NOT IN (SELECT aggfnoid FROM pg_aggregate) THEN pg_get_functiondef(oid) END
FROM pg_proc
WHERE pronamespace IN (SELECT oid FROM schemas)
    AND ('pg_proc'::regclass::oid, oid) NOT IN (SELECT * FROM parts)
UNION ALL
SELECT
    'pg_type'::regclass, oid, NULL, age(xmin),
    concat(format_type(typbasetype, typtypmod), typnotnull, typdefault)
FROM pg_type
WHERE oid IN (SELECT oid FROM types)
UNION ALL
SELECT class, oid, NULL, 0, ''
FROM (
    SELECT 'pg_operator'::regclass AS class, oid, oprnamespace AS schema FROM pg_operator
    UNION ALL
    SELECT 'pg_collation'::regclass, oid, collnamespace FROM pg_collation
    UNION ALL
    SELECT 'pg_statistic_ext'::regclass, oid, stxnamespace FROM pg_statistic_ext
    UNION ALL
    SELECT 'pg_ts_config'::regclass, oid, cfgnamespace FROM pg_ts_config
    UNION ALL
    SELECT 'pg_ts_dict'::regclass, oid, dictnamespace FROM pg_ts_dict
    UNION ALL
    SELECT 'pg_cast'::regclass, oid, NULL FROM pg_cast
    UNION ALL
    SELECT 'pg_foreign_server'::regclass, oid, NULL FROM pg_foreign_server
    UNION ALL
    SELECT 'pg_extension'::regclass, oid, NULL FROM pg_extension
    UNION ALL
    SELECT 'pg_event_trigger'::regclass, oid, NULL FROM pg_event_trigger WHERE evtname !~ {ours}
    UNION ALL
    SELECT 'pg_publication'::regclass, oid, NULL FROM pg_publication WHERE pubname !~ {ours}
) others
WHERE oid >= 16384
    AND (schema IS NULL OR schema IN (SELECT oid FROM schemas))
    AND (class::oid, oid) NOT IN (SELECT * FROM parts)";

/// Returns a `WITH` clause that defines these tables:
///
/// - `parts`: the members of extensions and the parts of other objects, which are not compared.
/// - `schemas`, `relations` and `types`: those that users have created.
/// - `objects`: the rows `o` of [`OBJECTS`], with the type and name `i` of each, and its
///   [`SIGNATURE`]. Quotes are removed from names, as newer versions quote more of them.
fn with_objects() -> String {
    // On an older server whose catalogues lack these columns, the names refer to these zeros.
    let from_defaults = "FROM (SELECT 0::oid AS conparentid, 0::oid AS tgparentid) absent";
    format!(
        "{SETTINGS} WITH schemas AS (
             SELECT n.oid
             FROM pg_namespace n
             WHERE {IS_USER_SCHEMA}
                 AND n.nspname !~ {MIGRATION_NAMES}
                 AND NOT EXISTS (
                     SELECT
                     FROM pg_depend
                     WHERE classid = 'pg_namespace'::regclass AND objid = n.oid AND deptype = 'e'
                 )
         ),
         parts AS (
             SELECT classid, objid
             FROM pg_depend
             WHERE objsubid = 0
                 AND (
                     deptype = 'e'
                     OR deptype = 'i'
                         AND objid >= 16384
                         AND classid IN ('pg_proc'::regclass, 'pg_cast'::regclass)
                 )
         ),
         relations AS (
             SELECT c.oid, c.relkind
             FROM pg_class c LEFT JOIN pg_index i ON i.indexrelid = c.oid
             WHERE c.relnamespace IN (SELECT oid FROM schemas)
                 AND (
                     'pg_class'::regclass::oid, coalesce(i.indrelid, c.oid)
                 ) NOT IN (SELECT * FROM parts)
                 AND ('pg_type'::regclass::oid, c.reltype) NOT IN (SELECT * FROM parts)
         ),
         types AS (
             SELECT oid
             FROM pg_type
             WHERE typnamespace IN (SELECT oid FROM schemas)
                 AND typtype IN ('e', 'd', 'r')
                 AND ('pg_type'::regclass::oid, oid) NOT IN (SELECT * FROM parts)
         ),
         objects AS (
             SELECT
                 o.*, i.type, {SIGNATURE} AS signature,
                 translate(i.identity, '\"', '') AS identity
                 {from_defaults},
                 LATERAL ({}) o,
                 pg_identify_object(o.class, o.oid, 0) i
         )",
        OBJECTS.replace("{ours}", MIGRATION_NAMES)
    )
}

/// Selects each [`Object`]. Versions print the same definition in different ways. So a definition
/// is compared only if it is younger than the publication, which is created before the definitions
/// are copied. In the cluster, the subscription's comment marks the end of the copy.
const DEFINITIONS: &str = "
SELECT coalesce(
    json_agg(
        json_build_array(
            concat(part, type), identity, coalesce(signature, identity),
            md5(convert_to(concat(definition), 'UTF8')),
            coalesce(
                age <= (SELECT max(age(xmin)) FROM pg_publication WHERE pubname ~ {ours}),
                age <= (
                    SELECT max(age(xmin))
                    FROM pg_description
                    WHERE classoid = 'pg_subscription'::regclass AND description = '{complete}'
                ),
                false
            )
        )
    ),
    '[]'
)
FROM (
    SELECT part, type, identity, signature, definition, age FROM objects
    UNION ALL
    SELECT
        'comments on ', type, identity, signature,
        string_agg(description, ',' ORDER BY description COLLATE \"C\"),
        min(age(d.xmin))
    FROM objects o JOIN pg_description d ON d.classoid = o.class AND d.objoid = o.oid
    WHERE part IS NULL AND type NOT IN ('extension', 'schema', 'event trigger', 'publication')
    GROUP BY type, identity, signature
) x;";

/// Selects what belongs to the server of the source, and is never copied.
const NEVER_COPIED: &str = "
SELECT coalesce(json_agg(json_build_array(kind, name)), '[]')
FROM (
    SELECT 'subscription' AS kind, subname::text AS name
    FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
    WHERE datname = current_database()
    UNION
    SELECT 'security labels', identity
    FROM objects o JOIN pg_seclabel l ON l.classoid = o.class AND l.objoid = o.oid
    UNION
    SELECT 'tablespace', spcname::text
    FROM pg_tablespace
    WHERE oid IN (SELECT reltablespace FROM pg_class WHERE NOT relisshared)
) x;";

/// Selects the tables of extensions to which users have added rows, such as PostGIS'
/// `spatial_ref_sys`. The jobs of `pg_cron` arrive only at the end.
const ADDED_ROWS: &str = "
SELECT coalesce(json_object_agg(name, rows) FILTER (WHERE rows <> '0'), '{}')
FROM (
    SELECT
        c.oid::regclass::text AS name,
        CASE
            WHEN has_table_privilege(c.oid, 'SELECT')
                AND has_schema_privilege(c.relnamespace, 'USAGE')
                THEN substring(
                    query_to_xml(
                        format('SELECT count(*) AS n FROM %s %s', c.oid::regclass, x.condition),
                        false, true, ''
                    )::text FROM '<n>([0-9]+)</n>'
                )
            ELSE 'unknown'
        END AS rows
    FROM pg_extension e, unnest(e.extconfig, e.extcondition) x(id, condition)
    JOIN pg_class c ON c.oid = x.id
    WHERE c.relkind = 'r' AND e.extname NOT IN ('timescaledb', 'pg_cron')
) t;";

/// A row of [`DEFINITIONS`]. It arrives as a JSON array, so the order of the fields matters.
#[derive(Deserialize)]
struct Object {
    kind: String,
    name: String,
    /// What identifies it among the objects of its kind on both sides.
    key: String,
    definition_hash: String,
    /// Whether the definition has changed since the copy.
    is_changed: bool,
}

/// The names of objects, grouped by the finding about them.
type Findings = BTreeMap<String, BTreeSet<String>>;

/// Returns a hash that changes with every object and privilege of the database, and is much cheaper
/// to get than they are. Objects in other catalogues than these have rows in `pg_depend`. The
/// comments of publications are left out, as the migration itself rewrites one.
pub(super) async fn fingerprint(session: &mut PsqlSession) -> Result<String> {
    const CATALOGUES: &str = "attrdef attribute class constraint database default_acl depend enum index inherits namespace policy proc \
        publication publication_rel rewrite seclabel sequence trigger type";
    let catalogues =
        CATALOGUES.split(' ').chain(["description WHERE classoid <> 'pg_publication'::regclass"]);
    let sums: Vec<String> = catalogues
        .map(|name| {
            format!("(SELECT concat(count(*), '/', sum(xmin::text::bigint)) FROM pg_{name})")
        })
        .collect();
    session.query_text(&format!("SELECT md5(concat_ws(' ', {}));", sums.join(", "))).await
}

/// Returns one note for each kind of difference. Without `compares_objects`, it checks only the
/// settings and the rows in tables of extensions, which [`fingerprint`] does not cover.
pub(super) async fn notes(
    node: &Node,
    sides: &mut SessionPair,
    compares_objects: bool,
) -> Result<Vec<String>> {
    let mut findings = Findings::new();
    let mut never_copied = Vec::<(String, String)>::new();
    let mut rights_notes = vec![];
    if compares_objects {
        rights_notes =
            rights::differences(node, &rights::read_plan(node, &mut sides.source).await?);
        let (in_source, in_cluster) = read_objects(sides).await?;
        findings = differences(&in_source, &in_cluster);
        never_copied = sides.source.query_json(&(with_objects() + NEVER_COPIED)).await?;
    }
    let (source_rows, cluster_rows) =
        sides.query_json::<BTreeMap<String, String>>(ADDED_ROWS).await?;
    let setting_notes = settings::notes(node, &mut sides.source).await?;
    for (table, row_count) in &source_rows {
        if cluster_rows.get(table) != Some(row_count) {
            never_copied.push(("rows in tables of extensions".into(), table.clone()));
        }
    }
    for (kind, name) in never_copied {
        findings.entry(format!("not copied: {}", sanitize(&kind))).or_default().insert(name);
    }
    let notes = findings.iter().map(|(finding, names)| format_note(finding, names));
    Ok(notes.chain(rights_notes).chain(setting_notes).collect())
}

async fn read_objects(sides: &mut SessionPair) -> Result<(Vec<Object>, Vec<Object>)> {
    let query =
        DEFINITIONS.replace("{ours}", MIGRATION_NAMES).replace("{complete}", STAGE_COMPLETE);
    sides.query_json(&(with_objects() + &query)).await
}

/// Lists the functions, views, defaults and the like that the source has created or changed since
/// the copy, and that the cluster does not have in that form. `None` if there are none.
pub(super) async fn outdated_objects(sides: &mut SessionPair) -> Result<Option<String>> {
    const MAJOR: &str = "SELECT current_setting('server_version_num')::int / 10000;";
    let (source_major, cluster_major) = sides.query_json::<u32>(MAJOR).await?;
    let (in_source, in_cluster) = read_objects(sides).await?;
    let copies: BTreeMap<_, _> =
        in_cluster.iter().map(|object| ((&object.kind, &object.key), object)).collect();
    let is_outdated = |object: &&Object| match copies.get(&(&object.kind, &object.key)) {
        // A missing object is not named again for its columns or query.
        None => !object.kind.contains(" of "),
        // Another version may never print the same text. So a copy that the user has changed since
        // the migration created it counts as up to date.
        Some(copy) if copy.is_changed && source_major != cluster_major => false,
        Some(copy) => copy.definition_hash != object.definition_hash,
    };
    let changed = in_source
        .iter()
        .filter(|object| object.is_changed && BEHAVIOUR_KINDS.contains(&object.kind.as_str()));
    Ok(list_names(
        changed.filter(is_outdated).map(|object| format!("{} {}", object.kind, object.name)),
    ))
}

/// Finds the objects that only one side has, or that the source has changed since the copy.
/// Extensions and schemas that only the cluster has are not reported.
fn differences(in_source: &[Object], in_cluster: &[Object]) -> Findings {
    let mut unmatched: BTreeMap<_, _> =
        in_cluster.iter().map(|object| ((&object.kind, &object.key), object)).collect();
    let mut findings = Findings::new();
    let mut add = |finding: &str, kind: &str, name: &str| {
        findings.entry(format!("{finding}: {}", sanitize(kind))).or_default().insert(name.into());
    };
    // A finding about an object is not repeated for its columns, options or query.
    let is_part = |kind: &str| kind.contains(" of ");
    for Object { kind, name, key, definition_hash, is_changed } in in_source {
        match unmatched.remove(&(kind, key)) {
            None if !is_part(kind) => add("not copied", kind, name),
            Some(copy) if *is_changed && copy.definition_hash != *definition_hash => {
                add("changed at the source after the copy", kind, name)
            }
            _ => {}
        }
    }
    for Object { kind, name, .. } in unmatched.into_values() {
        if !is_part(kind) && !["extension", "schema"].contains(&kind.as_str()) {
            add("only in the cluster", kind, name);
        }
    }
    findings
}

fn format_note(finding: &str, names: &BTreeSet<String>) -> String {
    format!("{finding} ({})", list_names(names).unwrap_or_default())
}
