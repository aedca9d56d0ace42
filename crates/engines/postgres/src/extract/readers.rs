//! Keeps a restored table or database from having readers that the live one lacks, as the backup
//! may be older than a `REVOKE`. One query lists who reads the copy. A second one, in the live
//! database, turns that list into the statements that revoke the rest.
//!
//! In the SQL, `{reads}` is Mainstay's role that may read every table unless an owner has revoked
//! that. A grant to `{mark}` records such a revocation. [`with_revocations`] fills in both roles,
//! and the conditions and statements about them. Objects of users have OIDs from 16384 on.

use super::staging::IS_STAGED;
use crate::{
    connect::{Session, sql},
    privileges::with_revocations,
};
use mainstay_drivers::Result;

const ACTION: &str = "limiting the readers of the copy";

/// An expression for the row-level security of the relation `c`, or NULL if that is turned off.
/// A policy's roles are sorted, because a dump changes their order.
const POLICIES: &str = "
CASE WHEN c.relrowsecurity THEN ARRAY(
    SELECT concat_ws(' ', polpermissive, polcmd, ARRAY(SELECT unnest(polroles) ORDER BY 1), pg_get_expr(polqual, polrelid))
    FROM pg_policy
    WHERE polrelid = c.oid AND polcmd IN ('r', '*')
    ORDER BY 1
)::text END";

/// Selects the staged relations, each with the name of the live one. `$1` is the staging schema,
/// and `$2` is the table's full name in the backup. The comment of a staging schema names the real
/// schema of its tables, which is `home` here.
const STAGED: &str = "
SELECT c.oid, format(
    '%I.%I', home,
    CASE WHEN c.relkind <> 'S' AND NOT c.relispartition THEN substr($2::text, length(home) + 2)
         ELSE c.relname::text END
)
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace,
    obj_description(n.oid, 'pg_namespace') home
WHERE {is_staged} AND c.relkind IN ('r', 'p', 'S')";

/// Like [`STAGED`], for a whole database.
const ALL_RELATIONS: &str = "
SELECT oid, oid::regclass::text
FROM pg_class
WHERE oid >= 16384 AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND relpersistence <> 't'";

/// Lists as JSON which columns each role may read in the copies. `{reads}` counts even if Mainstay
/// has not granted it the table yet. `root` stands in for a partition that the live table lacks.
const READERS: &str = "
WITH copies (id, name) AS ({copies})
SELECT coalesce(json_agg(reader), '[]')::text
FROM (
    SELECT
        c.oid::regclass::text AS target, copies.name, root.name AS root, g.grantee,
        g.columns IS NULL AS is_whole, {policies} AS policies,
        coalesce(g.columns, ARRAY(
            SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
        )) AS columns
    FROM copies
    JOIN pg_class c ON c.oid = copies.id
    LEFT JOIN copies root ON root.id = pg_partition_root(c.oid)
    CROSS JOIN LATERAL (
        SELECT
            CASE id WHEN 0 THEN 'public' ELSE pg_get_userbyid(id)::text END,
            CASE WHEN bool_and(attname IS NOT NULL) THEN array_agg(DISTINCT attname) END
        FROM (
            SELECT grantee, privilege_type, NULL FROM aclexplode(nullif(c.relacl, '{}'))
            UNION ALL
            SELECT grantee, privilege_type, attname::text
            FROM pg_attribute, aclexplode(nullif(attacl, '{}'))
            WHERE attrelid = c.oid AND NOT attisdropped
            UNION ALL
            SELECT to_regrole('{reads}'), 'SELECT', NULL WHERE NOT {is_marked}
        ) a (id, privilege, attname)
        WHERE privilege = 'SELECT' AND id NOT IN (c.relowner, to_regrole('{mark}'))
        GROUP BY id
    ) g (grantee, columns)
) reader";

/// Selects the statements that leave the readers in `$1` only the columns that they read in this
/// database. If `$2` is true, they lose a table whose rows are hidden by other policies here.
const EXCESS_READERS: &str = "
SELECT concat_ws(
    '; ',
    CASE r.grantee WHEN '{reads}' THEN format({revoke}, r.target)
        ELSE format('REVOKE SELECT ON %s FROM %I CASCADE', r.target, r.grantee) END,
    CASE WHEN k.count > 0 THEN format('GRANT SELECT (%s) ON %s TO %I', k.list, r.target, r.grantee) END
)
FROM json_to_recordset($1::text::json)
    r (target text, name text, root text, grantee name, is_whole bool, policies text, columns text[])
JOIN pg_class c ON c.oid = coalesce(to_regclass(r.name), to_regclass(r.root))
CROSS JOIN LATERAL (
    SELECT $2::bool AND c.relrowsecurity AND {policies} IS DISTINCT FROM r.policies
) p (shows_more_rows)
CROSS JOIN LATERAL (
    SELECT count(*), string_agg(quote_ident(attname), ', ')
    FROM pg_attribute
    WHERE attrelid = c.oid AND attname::text = ANY (r.columns) AND NOT shows_more_rows
        AND has_column_privilege(r.grantee, attrelid, attnum, 'SELECT')
) k (count, list)
WHERE shows_more_rows OR NOT (
    has_table_privilege(r.grantee, c.oid, 'SELECT')
    OR r.grantee = '{reads}' AND NOT {is_revoked}
    OR NOT r.is_whole AND k.count = cardinality(r.columns)
)";

/// Lists as JSON who may connect to this database, and who may use each of its schemas.
const VISITORS: &str = "
SELECT coalesce(json_agg(visitor), '[]')::text
FROM (
    SELECT o.schema, current_database() AS database,
        CASE a.grantee WHEN 0 THEN 'public' ELSE pg_get_userbyid(a.grantee)::text END AS grantee
    FROM (
        SELECT NULL::name, datdba, coalesce(datacl, acldefault('d', datdba))
        FROM pg_database
        WHERE datname = current_database()
        UNION ALL
        SELECT nspname, nspowner, nspacl FROM pg_namespace WHERE nspname !~ '^pg_'
    ) o (schema, owner, acl),
        aclexplode(nullif(o.acl, '{}')) a
    WHERE a.privilege_type IN ('CONNECT', 'USAGE') AND a.grantee <> o.owner
    UNION
    SELECT nspname, current_database(), '{reads}' FROM pg_namespace WHERE nspname !~ '^pg_'
) visitor";

/// Selects the statements that revoke from the roles in `$1` what they lack in this database.
const EXCESS_VISITORS: &str = "
SELECT CASE
    WHEN v.schema IS NULL THEN format('REVOKE CONNECT ON DATABASE %I FROM %I CASCADE', v.database, v.grantee)
    WHEN v.grantee = '{reads}' THEN format({revoke_schema}, quote_ident(v.schema))
    ELSE format('REVOKE USAGE ON SCHEMA %I FROM %I CASCADE', v.schema, v.grantee)
END
FROM json_to_recordset($1::text::json) v (schema name, database name, grantee name)
LEFT JOIN pg_namespace n ON n.nspname = v.schema
WHERE CASE
    WHEN v.schema IS NULL THEN NOT has_database_privilege(v.grantee, current_database(), 'CONNECT')
    WHEN v.grantee = '{reads}' THEN {is_schema_revoked}
    ELSE NOT has_schema_privilege(v.grantee, n.oid, 'USAGE')
END";

fn fill(template: &str) -> String {
    with_revocations(&template.replace("{policies}", POLICIES))
}

/// Limits the staged copy of the table `original`, if the cluster has that table. Only a renamed
/// copy is also held to the live policies: one that replaces the table restores the backup's.
pub(super) async fn limit_table(
    cluster: &Session,
    stage: &str,
    original: &str,
    is_renamed: bool,
) -> Result<()> {
    let copies = STAGED.replace("{is_staged}", IS_STAGED);
    let query = fill(&READERS.replace("{copies}", &copies));
    let readers: String =
        cluster.query_one_scalar(&query, &[&stage, &original]).await.map_err(sql(ACTION))?;
    let query = fill(EXCESS_READERS);
    let statements: Vec<String> =
        cluster.query_scalar(&query, &[&readers, &is_renamed]).await.map_err(sql(ACTION))?;
    execute_each(cluster, &statements).await
}

/// Limits the copy of a database. Both are sessions of the administrator in the same cluster.
pub(super) async fn limit_database(live: &Session, copy: &Session) -> Result<()> {
    let query = fill(&READERS.replace("{copies}", ALL_RELATIONS));
    let readers: String = copy.query_one_scalar(&query, &[]).await.map_err(sql(ACTION))?;
    let query = fill(EXCESS_READERS);
    let statements: Vec<String> =
        live.query_scalar(&query, &[&readers, &true]).await.map_err(sql(ACTION))?;
    execute_each(copy, &statements).await?;
    let query = fill(VISITORS);
    let visitors: String = copy.query_one_scalar(&query, &[]).await.map_err(sql(ACTION))?;
    let query = fill(EXCESS_VISITORS);
    let statements: Vec<String> =
        live.query_scalar(&query, &[&visitors]).await.map_err(sql(ACTION))?;
    execute_each(copy, &statements).await
}

async fn execute_each(session: &Session, statements: &[String]) -> Result<()> {
    for statement in statements {
        session.batch_execute(statement).await.map_err(sql(ACTION))?;
    }
    Ok(())
}
