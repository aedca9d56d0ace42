//! Gives the objects in the copy of a database the owners and privileges of the originals. The
//! administrator can do this safely, because `ALTER … OWNER` and `GRANT` run no code of users.
//!
//! An object whose owner the cluster lacks stays with the cluster's user. Such a view or `SECURITY
//! DEFINER` function would run with that user's rights, so no other role gets privileges on it.

use crate::{
    connect::{Session, sql},
    privileges::{READ_DATA_ROLE, with_revocations},
};
use mainstay_drivers::Result;

const ACTION: &str = "copying the owners and privileges";
/// Each statement locks an object, and the server has room for only a few thousand locks.
const STATEMENTS_PER_TRANSACTION: usize = 200;

/// Selects the statements that give objects to the roles in `$1`, except the cluster's user `$2`.
/// Members of extensions, parts of other objects and the sequences of columns follow their owners.
const OWNERS: &str = "
SELECT format(
    'ALTER %s %s OWNER TO %s',
    CASE WHEN s.classid = 'pg_proc'::regclass THEN 'ROUTINE'
         WHEN o.type = 'statistics object' THEN 'STATISTICS'
         WHEN o.type = 'composite type' THEN 'TYPE'
         ELSE upper(o.type) END,
    o.identity,
    s.refobjid::regrole
)
FROM pg_shdepend s
JOIN pg_database here ON here.datname = current_database()
CROSS JOIN LATERAL pg_identify_object(s.classid, s.objid, 0) o
WHERE s.deptype = 'o'
    AND (s.dbid = here.oid OR (s.classid, s.objid) = (here.tableoid, here.oid))
    AND pg_get_userbyid(s.refobjid)::text = ANY ($1::text[])
    AND pg_get_userbyid(s.refobjid)::text <> $2::text
    AND o.type NOT IN ('default acl', 'extension', 'subscription', 'user mapping')
    AND coalesce(o.schema, '') !~ '^pg_(toast_)?temp_'
    AND NOT EXISTS (
        SELECT
        FROM pg_depend d
        WHERE (d.classid, d.objid, d.objsubid) = (s.classid, s.objid, 0)
            AND (d.deptype IN ('e', 'i') OR d.deptype = 'a' AND o.type = 'sequence')
    )";

/// Selects the statements that repeat what owners have revoked from [`READ_DATA_ROLE`], which
/// otherwise reads every table. A revocation is recorded as a grant to `pg_read_all_data`, its
/// *mark*, so that Mainstay does not grant the object again.
const REVOKED: &str = "
SELECT format({revoke}, c.oid::regclass) FROM pg_class c WHERE {is_revoked} AND c.relpersistence <> 't'
UNION ALL
SELECT format({revoke_schema}, n.oid::regnamespace) FROM pg_namespace n WHERE {is_schema_revoked}";

/// Selects the statements that turn the privileges of new objects into those of the originals. `$1`
/// has the cluster's roles, `$2` is its user, and `$3` is [`READ_DATA_ROLE`]. Objects that users
/// have created have OIDs from 16384 on.
///
/// All revocations come before the grants, which let other roles connect. `kind` is the argument
/// of `acldefault`, or NULL where the owner has no privileges at first.
///
/// The last `CASE` decides which grants are copied. Its branches, in order:
///
/// 1. The owner needs a grant only where it has no privileges at first.
/// 2. Nobody else gets a view or `SECURITY DEFINER` function that has lost its owner (`is_closed`).
/// 3. The marks of revocations are left to [`REVOKED`].
/// 4. `$3` keeps its grants on columns. Mainstay maintains its other grants itself.
/// 5. `PUBLIC` (0) and the cluster's other roles keep their grants.
const PRIVILEGES: &str = "
WITH all_objects (classid, objid, prefix, target, columns, kind, acl, owner, is_definer) AS (
    SELECT tableoid, oid, '', CASE relkind WHEN 'S' THEN 'SEQUENCE ' ELSE 'TABLE ' END || oid::regclass, '',
           CASE relkind WHEN 'S' THEN 's' ELSE 'r' END, relacl, relowner, relkind IN ('v', 'm')
    FROM pg_class WHERE relacl IS NOT NULL AND relpersistence <> 't'
    UNION ALL
    SELECT c.tableoid, c.oid, '', 'TABLE ' || c.oid::regclass, format(' (%I)', attname),
           NULL, attacl, relowner, relkind IN ('v', 'm')
    FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
    WHERE attacl IS NOT NULL AND NOT attisdropped AND relpersistence <> 't'
    UNION ALL
    SELECT tableoid, oid, '', 'ROUTINE ' || oid::regprocedure, '', 'f', proacl, proowner, prosecdef
    FROM pg_proc WHERE proacl IS NOT NULL OR prosecdef
    UNION ALL
    SELECT tableoid, oid, '', 'TYPE ' || oid::regtype, '', 'T', typacl, typowner, false
    FROM pg_type WHERE typacl IS NOT NULL
    UNION ALL
    SELECT tableoid, oid, '', 'SCHEMA ' || oid::regnamespace, '', 'n', nspacl, nspowner, false
    FROM pg_namespace WHERE nspname !~ '^pg_'
    UNION ALL
    SELECT 'pg_largeobject'::regclass, oid, '', 'LARGE OBJECT ' || oid, '', 'L', lomacl, lomowner, false
    FROM pg_largeobject_metadata WHERE lomacl IS NOT NULL
    UNION ALL
    SELECT tableoid, oid, '', format('DATABASE %I', datname), '', 'd', datacl, datdba, false
    FROM pg_database WHERE datname = current_database()
    UNION ALL
    SELECT tableoid, oid,
           concat('ALTER DEFAULT PRIVILEGES FOR ROLE ', defaclrole::regrole, ' IN SCHEMA ' || nullif(defaclnamespace, 0)::regnamespace, ' '),
           CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' WHEN 'f' THEN 'FUNCTIONS'
                              WHEN 'T' THEN 'TYPES' WHEN 'n' THEN 'SCHEMAS' ELSE 'LARGE OBJECTS' END,
           '', CASE WHEN defaclnamespace = 0 THEN replace(defaclobjtype::text, 'S', 's') END, defaclacl, defaclrole, false
    FROM pg_default_acl WHERE pg_get_userbyid(defaclrole)::text = ANY ($1::text[])
),
objects AS (
    SELECT
        prefix, target, columns, kind, owner,
        coalesce(acl, acldefault(kind::\"char\", owner)) AS acl,
        acldefault(kind::\"char\", owner) AS defaults,
        quote_ident(CASE WHEN is_known THEN pg_get_userbyid(owner)::text ELSE $2::text END) AS new_owner,
        is_definer AND NOT is_known AS is_closed
    FROM all_objects o, LATERAL (SELECT pg_get_userbyid(owner)::text = ANY ($1::text[]) AS is_known) k
    WHERE (objid >= 16384 OR target ~ '^(SCHEMA public$|DATABASE |LARGE OBJECT )')
        AND NOT EXISTS (
            SELECT
            FROM pg_depend d
            WHERE (d.classid, d.objid, d.objsubid) = (o.classid, o.objid, 0) AND d.deptype IN ('e', 'i')
        )
)
SELECT statement
FROM (
    SELECT 1, format('%sREVOKE ALL ON %s FROM PUBLIC', prefix, target) FROM objects WHERE kind IS NOT NULL
    UNION ALL
    SELECT 2, format('%sREVOKE %s ON %s FROM %s', prefix, a.privilege_type, target, new_owner)
    FROM objects, aclexplode(defaults) a
    WHERE a.grantee = owner
        AND (a.grantee, a.privilege_type) NOT IN (
            SELECT grantee, privilege_type FROM aclexplode(nullif(acl, '{}'))
        )
    UNION ALL
    SELECT 3, format(
        '%sGRANT %s%s ON %s TO %s%s', prefix, a.privilege_type, columns, target,
        CASE a.grantee WHEN 0 THEN 'PUBLIC' WHEN owner THEN new_owner ELSE a.grantee::regrole::text END,
        CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END
    )
    FROM objects, aclexplode(nullif(acl, '{}')) a
    WHERE CASE
        WHEN a.grantee = owner THEN kind IS NULL
        WHEN is_closed THEN false
        WHEN a.grantee = 'pg_read_all_data'::regrole AND prefix = '' AND kind IN ('r', 's', 'n') THEN false
        WHEN columns <> '' AND pg_get_userbyid(a.grantee)::text = $3::text THEN true
        ELSE a.grantee = 0 OR nullif(pg_get_userbyid(a.grantee)::text, $3::text) = ANY ($1::text[])
    END
) s (step, statement)
ORDER BY step";

/// Lists the roles of the cluster that may get objects and privileges.
pub(super) async fn usable_roles(cluster: &Session) -> Result<Vec<String>> {
    const ROLES: &str = "SELECT rolname::text FROM pg_roles WHERE NOT rolsuper";
    cluster.query_scalar(ROLES, &[]).await.map_err(sql(ACTION))
}

/// Copies the owners and privileges. Both databases have the same name, and everything in `copy`
/// belongs to `user` so far.
pub(super) async fn copy(original: &Session, copy: &Session, user: &str) -> Result<()> {
    let roles = usable_roles(copy).await?;
    let mut statements: Vec<String> =
        original.query_scalar(OWNERS, &[&roles, &user]).await.map_err(sql(ACTION))?;
    let query = with_revocations(REVOKED);
    let revoked: Vec<String> = original.query_scalar(&query, &[]).await.map_err(sql(ACTION))?;
    statements.extend(revoked);
    let privileges: Vec<String> = original
        .query_scalar(PRIVILEGES, &[&roles, &user, &READ_DATA_ROLE])
        .await
        .map_err(sql(ACTION))?;
    statements.extend(privileges);
    for batch in statements.chunks(STATEMENTS_PER_TRANSACTION) {
        copy.batch_execute(&batch.join(";\n")).await.map_err(sql(ACTION))?;
    }
    Ok(())
}
