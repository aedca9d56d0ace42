//! Reads the roles of a server, and the owners and privileges in one of its databases. The same
//! query serves the source, from version 10 on, and the cluster.

use super::super::{
    login,
    psql_session::PsqlSession,
    signature::SIGNATURE,
    target::{connect_target_or_default, query_json},
};
use crate::{
    connect::{Session, literal},
    privileges::{PG_READ_ALL_DATA, READ_DATA_ROLE},
};
use mainstay_drivers::{Result, engine::Node};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The grantee that stands for all roles. No role can have this name.
pub(crate) const PUBLIC: &str = "public";
/// The kind of the object that stands for the database itself.
pub(crate) const DATABASE: &str = "database";

/// The comment with which earlier versions marked the roles that they created.
const EARLIER_COMMENT: &str = "migrated because a policy names it";
const MIGRATED_COMMENT: &str = "Migrated with database ";
/// The end of the comment of a role that is to become a login.
pub(super) const LOGIN_SUFFIX: &str = " (login)";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Rights {
    /// The migration's user at a source, and the cluster's user in the cluster.
    pub user: String,
    pub major: u32,
    /// Whether policies for single roles apply to the owner of a table too.
    pub has_forced_policies: bool,
    pub has_row_security: bool,
    pub roles: BTreeMap<String, Role>,
    pub memberships: Vec<Membership>,
    pub objects: Vec<Objects>,
    pub defaults: BTreeSet<DefaultPrivilege>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Role {
    /// Its attributes, as keywords of `CREATE ROLE`. A role that has expired lacks `LOGIN`.
    pub attributes: BTreeSet<String>,
    pub connection_limit: Option<i32>,
    pub settings: Vec<RoleSetting>,
    pub in_policy: bool,
    /// Whether something else than a privilege names it, such as a user mapping.
    pub is_named: bool,
    /// Whether a dump names it without saying whether it can log in.
    pub is_undefined: bool,
    /// Whether [`Rights::user`] has its privileges.
    pub is_held: bool,
    /// Whether it is a member of [`Rights::user`].
    pub is_member: bool,
    pub comment: String,
}

impl Role {
    pub fn has(&self, attribute: &str) -> bool {
        self.attributes.contains(attribute)
    }

    /// Whether the migration that is under way has created it.
    pub fn is_pending(&self, node: &Node) -> bool {
        let comment = self.comment.strip_suffix(LOGIN_SUFFIX).unwrap_or(&self.comment);
        comment == pending_comment(node)
            || comment == EARLIER_COMMENT && node.migration.database.is_none()
    }

    /// Whether an earlier migration has created it.
    pub fn is_migrated(&self) -> bool {
        self.comment.starts_with(MIGRATED_COMMENT)
    }

    /// Whether the cluster's user may become a member, and act as the role.
    pub fn is_assumable(&self, node: &Node, name: &str) -> bool {
        let is_privileged = ["SUPERUSER", "REPLICATION", "BYPASSRLS"].iter().any(|a| self.has(a));
        let is_managed = node.plan.accounts.has_login(name) && !self.is_migrated();
        self.is_held || !(is_privileged || self.is_member || is_managed)
    }
}

/// The comment of a role until its migration ends. Roles with it are dropped if that fails.
pub(super) fn pending_comment(node: &Node) -> String {
    format!("Created by an unfinished migration of database {}", login::database(node))
}

pub(super) fn migrated_comment(node: &Node) -> String {
    format!("{MIGRATED_COMMENT}{}", login::database(node))
}

/// Whether the role is one of Mainstay's own, here or in a cluster that is the source.
pub(crate) fn is_internal(name: &str) -> bool {
    name == "mainstay" || name.starts_with("mainstay_")
}

/// Whether the role is one with which a cloud provider manages its servers.
pub(crate) fn is_of_provider(name: &str) -> bool {
    const NAMES: [&str; 6] =
        ["rdsadmin", "rdsrepladmin", "rdstopmgr", "azuresu", "neon_superuser", "cloud_admin"];
    const PREFIXES: [&str; 4] = ["rds_", "cloudsql", "azure_pg_", "azure_superuser"];
    NAMES.contains(&name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

// The following rows arrive as JSON arrays, so the order of their fields matters.

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RoleSetting {
    /// Whether it applies only in this database.
    pub in_database: bool,
    pub name: String,
    pub value: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Membership {
    pub role: String,
    pub member: String,
    pub is_admin: bool,
    pub inherits: bool,
    pub may_set: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Grant {
    pub grantee: String,
    pub privilege: String,
    pub column: Option<String>,
    pub is_grantable: bool,
}

impl Grant {
    pub fn new(grantee: &str, privilege: &str) -> Grant {
        Grant {
            grantee: grantee.into(),
            privilege: privilege.into(),
            column: None,
            is_grantable: false,
        }
    }

    /// Whether it lets `role` read a whole table, or use a schema.
    fn lets_read(&self, role: &str) -> bool {
        let is_reading = ["SELECT", "USAGE"].contains(&self.privilege.as_str());
        self.grantee == role && is_reading && self.column.is_none()
    }

    /// Whether it is a *mark*: a grant to `pg_read_all_data`, which can read everything anyway. It
    /// tells Mainstay's maintenance not to grant the object to [`READ_DATA_ROLE`] again.
    pub fn is_mark(&self) -> bool {
        self.lets_read(PG_READ_ALL_DATA)
    }
}

impl Objects {
    pub fn is_revoked_from_readers(&self) -> bool {
        let is_granted = self.grants.iter().any(|grant| grant.lets_read(READ_DATA_ROLE));
        !is_granted && self.grants.iter().any(Grant::is_mark)
    }
}

/// One difference between the built-in privileges of new objects and those that `role` gives them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct DefaultPrivilege {
    pub role: String,
    pub schema: Option<String>,
    /// The letter in `pg_default_acl.defaclobjtype`.
    pub class: String,
    pub grant: Grant,
    pub is_revoked: bool,
}

/// Objects of one kind that have the same owner and privileges.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Objects {
    /// The kind as `pg_identify_object` names it, such as `materialized view`.
    pub kind: String,
    /// Qualified and quoted names.
    pub names: Vec<String>,
    /// The [`SIGNATURE`] of each of those that has one.
    #[serde(default)]
    pub signatures: BTreeMap<String, String>,
    pub owner: String,
    pub grants: BTreeSet<Grant>,
    /// All privileges that such objects have.
    pub privileges: Vec<String>,
    pub in_extension: bool,
    /// Whether the privileges differ from the initial ones.
    pub is_changed: bool,
    /// Whether their users get the rights of the owner, as with views, rules and `SECURITY DEFINER`.
    pub runs_as_owner: bool,
    /// Whether they are views whose owner has no privilege on one of their tables.
    pub lacks_access: bool,
}

/// Selects the [`Rights`]. `{user}` is an expression for [`Rights::user`], and `{signature}` is
/// [`SIGNATURE`]. In `names`, `pg_database_owner` stands for the role that it means here, and a
/// membership that gives only the right to manage a role is left out.
const QUERY: &str = "
WITH db AS (SELECT oid, datdba, datacl FROM pg_database WHERE datname = current_database()),
names AS (
    SELECT
        r.oid,
        CASE r.rolname WHEN 'pg_database_owner' THEN pg_get_userbyid(datdba) ELSE rolname END AS name
    FROM pg_roles r, db
    UNION ALL
    SELECT 0, 'public'
),
schemas AS (
    SELECT oid
    FROM pg_namespace
    WHERE nspname !~ '^(pg_|_?timescaledb_|mainstay_op_|information_schema$)'
),
found (class, oid, owner, acl, code, runs_as_owner) AS (
    SELECT 'pg_database'::regclass::oid, oid, datdba, datacl, 'd', false FROM db
    UNION ALL
    SELECT tableoid, oid, nspowner, nspacl, 'n', false
    FROM pg_namespace
    WHERE oid IN (SELECT oid FROM schemas)
    UNION ALL
    SELECT
        tableoid, oid, relowner, relacl, CASE relkind WHEN 'S' THEN 's' ELSE 'r' END,
        relhasrules AND NOT coalesce(reloptions::text ~* 'security_invoker=(t|on|y|1)', false)
    FROM pg_class
    WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND relnamespace IN (SELECT oid FROM schemas)
    UNION ALL
    SELECT tableoid, oid, proowner, proacl, 'f', prosecdef
    FROM pg_proc p
    WHERE pronamespace IN (SELECT oid FROM schemas)
        AND NOT EXISTS (
            SELECT FROM pg_depend WHERE (classid, objid, deptype) = (p.tableoid, p.oid, 'i')
        )
    UNION ALL
    SELECT tableoid, oid, typowner, typacl, 'T', false
    FROM pg_type t
    WHERE typnamespace IN (SELECT oid FROM schemas)
        AND (
            typtype IN ('d', 'e', 'r')
            OR EXISTS (SELECT FROM pg_class c WHERE c.oid = t.typrelid AND c.relkind = 'c')
        )
    UNION ALL
    SELECT 'pg_largeobject'::regclass::oid, oid, lomowner, lomacl, 'L', false
    FROM pg_largeobject_metadata
    UNION ALL
    SELECT tableoid, oid, srvowner, srvacl, 'S', false FROM pg_foreign_server
    UNION ALL
    SELECT tableoid, oid, fdwowner, fdwacl, 'F', false FROM pg_foreign_data_wrapper
    UNION ALL
    SELECT class, oid, owner, NULL, NULL, false
    FROM (
        SELECT tableoid, oid, collowner, collnamespace FROM pg_collation
        UNION ALL
        SELECT tableoid, oid, conowner, connamespace FROM pg_conversion
        UNION ALL
        SELECT tableoid, oid, oprowner, oprnamespace FROM pg_operator
        UNION ALL
        SELECT tableoid, oid, stxowner, stxnamespace FROM pg_statistic_ext
        UNION ALL
        SELECT tableoid, oid, cfgowner, cfgnamespace FROM pg_ts_config
        UNION ALL
        SELECT tableoid, oid, dictowner, dictnamespace FROM pg_ts_dict
    ) x (class, oid, owner, schema)
    WHERE schema IN (SELECT oid FROM schemas)
),
columns AS (
    SELECT
        attrelid,
        jsonb_agg(jsonb_build_array(name, privilege_type, attname, is_grantable)) AS grants
    FROM pg_attribute, aclexplode(CASE WHEN cardinality(attacl) > 0 THEN attacl END) a
    JOIN names n ON n.oid = a.grantee
    WHERE attacl IS NOT NULL AND NOT attisdropped
    GROUP BY attrelid
),
groups AS (
    SELECT
        i.type, o.owner, o.code::\"char\" AS code, o.acl::text AS acl, c.grants, o.runs_as_owner,
        e.objid IS NOT NULL AS in_extension,
        o.acl::text IS DISTINCT FROM p.initprivs::text OR c.grants IS NOT NULL AS is_changed,
        CASE WHEN i.type IN ('view', 'materialized view') THEN EXISTS (
            SELECT
            FROM pg_rewrite w
            JOIN pg_depend d ON (d.classid, d.objid, d.refclassid) = (w.tableoid, w.oid, o.class)
            WHERE w.ev_class = o.oid AND NOT has_any_column_privilege(o.owner, d.refobjid, 'SELECT')
        ) ELSE false END AS lacks_access,
        json_agg(CASE o.code WHEN 'd' THEN 'the database' ELSE i.identity END) AS names,
        json_object_agg(i.identity, s.signature) FILTER (WHERE s.signature IS NOT NULL) AS signatures
    FROM found o
    CROSS JOIN pg_identify_object(o.class, o.oid, 0) i
    LEFT JOIN LATERAL {signature} s (signature) ON true
    LEFT JOIN columns c ON o.code = 'r' AND c.attrelid = o.oid
    LEFT JOIN pg_depend e ON (e.classid, e.objid, e.deptype) = (o.class, o.oid, 'e')
    LEFT JOIN pg_init_privs p ON (p.classoid, p.objoid, p.objsubid) = (o.class, o.oid, 0)
    GROUP BY 1, 2, 3, 4, 5, 6, 7, 8, 9
),
defaults AS (
    SELECT
        defaclrole, defaclnamespace, defaclobjtype, grantee, privilege_type, is_grantable,
        bool_or(is_built_in) AS is_revoked
    FROM pg_default_acl,
        LATERAL (
            SELECT *, false AS is_built_in
            FROM aclexplode(CASE WHEN cardinality(defaclacl) > 0 THEN defaclacl END)
            UNION ALL
            SELECT *, true
            FROM aclexplode(acldefault(defaclobjtype, defaclrole))
            WHERE defaclnamespace = 0 AND defaclobjtype IN ('f', 'T')
        ) a
    WHERE grantee <> defaclrole
    GROUP BY 1, 2, 3, 4, 5, 6
    HAVING count(*) = 1
)
SELECT json_build_object(
    'user', {user},
    'major', current_setting('server_version_num')::int / 10000,
    'has_row_security', EXISTS (
        SELECT FROM pg_class WHERE relrowsecurity AND relnamespace::regnamespace::text <> 'cron'
    ),
    'has_forced_policies', EXISTS (
        SELECT
        FROM pg_policy JOIN pg_class c ON c.oid = polrelid
        WHERE relrowsecurity AND relforcerowsecurity
    ),
    'roles', (
        SELECT json_object_agg(rolname, json_build_object(
            'attributes', array_remove(ARRAY[
                CASE WHEN rolsuper THEN 'SUPERUSER' END,
                CASE WHEN rolcanlogin AND coalesce(rolvaliduntil > now(), true) THEN 'LOGIN' END,
                CASE WHEN rolinherit THEN 'INHERIT' END,
                CASE WHEN rolcreatedb THEN 'CREATEDB' END,
                CASE WHEN rolcreaterole THEN 'CREATEROLE' END,
                CASE WHEN rolreplication THEN 'REPLICATION' END,
                CASE WHEN rolbypassrls THEN 'BYPASSRLS' END
            ], NULL),
            'connection_limit', nullif(rolconnlimit, -1),
            'settings', ARRAY(
                SELECT json_build_array(
                    setdatabase <> 0, split_part(s, '=', 1), substr(s, strpos(s, '=') + 1)
                )
                FROM pg_db_role_setting, unnest(setconfig) s, db
                WHERE setrole = r.oid AND setdatabase IN (0, db.oid)
            ),
            'in_policy', r.oid IN (SELECT unnest(polroles) FROM pg_policy),
            'is_named', r.oid IN (SELECT umuser FROM pg_user_mappings)
                OR r.oid IN (SELECT setrole FROM pg_db_role_setting, db WHERE setdatabase = db.oid),
            'is_held', pg_has_role({user}, r.oid, 'USAGE'),
            'is_member', pg_has_role(r.oid, {user}, 'MEMBER'),
            'comment', coalesce(shobj_description(r.oid, 'pg_authid'), '')
        ))
        FROM pg_roles r
    ),
    'memberships', ARRAY(
        SELECT json_build_array(
            pg_get_userbyid(roleid), r.rolname, bool_or(admin_option), bool_or(inherits),
            bool_or(may_set)
        )
        FROM pg_auth_members m JOIN pg_roles r ON r.oid = m.member,
            LATERAL (
                SELECT
                    coalesce((to_jsonb(m) ->> 'inherit_option')::bool, r.rolinherit) AS inherits,
                    coalesce((to_jsonb(m) ->> 'set_option')::bool, true) AS may_set
            ) options
        GROUP BY roleid, r.rolname
        HAVING bool_or(inherits OR may_set)
    ),
    'objects', ARRAY(
        SELECT json_build_object(
            'kind', type, 'names', g.names, 'owner', n.name, 'in_extension', in_extension,
            'signatures', coalesce(signatures, '{}'),
            'is_changed', is_changed, 'runs_as_owner', runs_as_owner, 'lacks_access', lacks_access,
            'privileges', ARRAY(
                SELECT DISTINCT privilege_type FROM aclexplode(acldefault(code, owner))
            ),
            'grants', coalesce(grants, '[]') || to_jsonb(ARRAY(
                SELECT jsonb_build_array(name, privilege_type, NULL, is_grantable)
                FROM aclexplode(
                    CASE WHEN acl IS NULL THEN acldefault(code, owner)
                        WHEN acl <> '{}' THEN acl::aclitem[] END
                ) a
                JOIN names ON names.oid = a.grantee
            ))
        )
        FROM groups g JOIN names n ON n.oid = g.owner
    ),
    'defaults', ARRAY(
        SELECT json_build_array(
            r.name, s.nspname, defaclobjtype,
            json_build_array(g.name, privilege_type, NULL, is_grantable), is_revoked
        )
        FROM defaults
        JOIN names r ON r.oid = defaclrole
        JOIN names g ON g.oid = grantee
        LEFT JOIN pg_namespace s ON s.oid = defaclnamespace
    )
)::text";

fn query_for(user: &str) -> String {
    QUERY.replace("{signature}", SIGNATURE).replace("{user}", user)
}

impl Rights {
    pub async fn from_source(source: &mut PsqlSession) -> Result<Rights> {
        source.query_json(&format!("{};", query_for("session_user"))).await
    }

    /// Reads the cluster's rights. If the database does not exist yet, only the roles have a
    /// meaning.
    pub async fn from_cluster(node: &Node) -> Result<Rights> {
        Rights::from_session(&connect_target_or_default(node).await?, node).await
    }

    /// Reads the cluster's rights in a session of the administrator.
    pub async fn from_session(admin: &Session, node: &Node) -> Result<Rights> {
        let user = format!("{}::name", literal(&node.plan.accounts.user.user));
        query_json(admin, &query_for(&user), "reading the owners and privileges").await
    }

    pub fn is_superuser(&self, name: &str) -> bool {
        self.roles.get(name).is_some_and(|role| role.has("SUPERUSER"))
    }

    /// Whether the objects are an extension's or a superuser's.
    pub fn is_foreign(&self, objects: &Objects) -> bool {
        objects.in_extension || self.is_superuser(&objects.owner)
    }
}
