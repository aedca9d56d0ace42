//! Builds the statements that create Mainstay's group roles and manage their members.

use crate::connect::literal;
use mainstay_drivers::engine::Node;

/// The role that reads every table, view and sequence, except the catalogues.
pub(crate) const READ_DATA_ROLE: &str = "mainstay_read_all_data";
/// The predefined role that also reads the catalogues.
pub(crate) const PG_READ_ALL_DATA: &str = "pg_read_all_data";
/// A role without privileges, whose members are the read-only users. The statements find those
/// users by this role, because the list of users in the node's plan may be out of date.
pub(crate) const READ_ONLY_MARKER_ROLE: &str = "mainstay_read_only_users";
/// The role that may write large objects. PostgreSQL cannot deny a privilege to one role, so all
/// but the read-only users get it through this one.
pub(crate) const LARGE_OBJECT_WRITER_ROLE: &str = "mainstay_write_large_objects";

/// Serializes changes of memberships, as two transactions that add the same member would fail. The
/// wait is limited, because any user can hold this lock.
const LOCK: &str = "SET LOCAL lock_timeout = '60s'; SELECT pg_advisory_xact_lock(1)";

/// The options of a membership `m` are read through JSON, as version 15 lacks these columns.
const INHERITS: &str = "coalesce((to_jsonb(m) ->> 'inherit_option')::bool, true)";
const MAY_SET: &str = "coalesce((to_jsonb(m) ->> 'set_option')::bool, true)";

const CREATE_ROLES: &str = "
DECLARE wanted text; BEGIN
    FOREACH wanted IN ARRAY ARRAY['{reads}', '{read_only}', '{large_objects}'] LOOP
        IF to_regrole(wanted) IS NULL THEN EXECUTE format('CREATE ROLE %I', wanted); END IF;
    END LOOP;
END";

/// Adds and removes the members of Mainstay's roles. `owner` is the cluster's user.
///
/// The two `IF` statements let the cluster's user grant these roles: from version 16 on, it needs
/// `ADMIN OPTION` for that, and can revoke only what it has granted. The first loop grants
/// [`READ_DATA_ROLE`] to the members of [`PG_READ_ALL_DATA`], except replication users.
///
/// The second loop revokes [`LARGE_OBJECT_WRITER_ROLE`] from read-only users, from the roles that
/// would pass it on to them, and from their members, which are their second logins. If there are
/// read-only users, the third loop grants that role to all other roles that users have created,
/// whose OIDs begin at 16384.
const UPDATE_MEMBERS: &str = "
DECLARE
    owner oid := (SELECT oid FROM pg_roles WHERE rolname = {owner});
    has_options bool := current_setting('server_version_num')::int >= 160000;
    read_only oid[] := ARRAY(SELECT member FROM pg_auth_members WHERE roleid = '{read_only}'::regrole);
    found record;
BEGIN
    IF has_options AND NOT pg_has_role(owner, '{reads}', 'MEMBER WITH ADMIN OPTION') THEN
        EXECUTE format('GRANT {reads} TO %s WITH ADMIN TRUE, INHERIT FALSE', owner::regrole);
    END IF;
    IF NOT EXISTS (SELECT FROM pg_auth_members WHERE roleid = '{large_objects}'::regrole AND member = owner AND admin_option) THEN
        EXECUTE format('GRANT {large_objects} TO %s WITH ADMIN OPTION', owner::regrole);
    END IF;
    FOR found IN
        SELECT DISTINCT r.oid::regrole AS role FROM pg_auth_members m JOIN pg_roles r ON r.oid = m.member
         WHERE m.roleid = '{all_reads}'::regrole AND NOT r.rolreplication AND ({inherits} OR {may_set} AND r.oid <> owner)
           AND NOT pg_has_role('{reads}', r.oid, 'MEMBER')
           AND (r.oid = owner OR NOT EXISTS (SELECT FROM pg_auth_members WHERE roleid = '{reads}'::regrole AND member = r.oid))
    LOOP
        EXECUTE format('GRANT {reads} TO %s', found.role) || CASE WHEN has_options THEN format(' GRANTED BY %s', owner::regrole) ELSE '' END;
    END LOOP;
    FOR found IN
        SELECT m.member::regrole AS role, coalesce(g.rolname, current_user) AS grantor
          FROM pg_auth_members m LEFT JOIN pg_roles g ON g.oid = m.grantor
         WHERE m.roleid = '{large_objects}'::regrole AND m.member <> owner
           AND (EXISTS (SELECT FROM unnest(read_only) u WHERE pg_has_role(u, m.member, 'MEMBER'))
                OR m.member IN (SELECT member FROM pg_auth_members WHERE roleid = ANY (read_only)))
    LOOP
        EXECUTE format('REVOKE {large_objects} FROM %s GRANTED BY %I CASCADE', found.role, found.grantor);
    END LOOP;
    FOR found IN
        SELECT r.oid::regrole AS role FROM pg_roles r
         WHERE read_only <> '{}' AND r.oid >= 16384 AND NOT r.rolsuper AND r.rolname <> '{reads}'
           AND NOT EXISTS (SELECT FROM pg_auth_members WHERE roleid = '{large_objects}'::regrole AND member = r.oid)
           AND NOT pg_has_role('{large_objects}', r.oid, 'MEMBER')
           AND NOT EXISTS (SELECT FROM unnest(read_only) u WHERE pg_has_role(u, r.oid, 'MEMBER') OR pg_has_role(r.oid, u, 'MEMBER'))
    LOOP
        EXECUTE format('GRANT {large_objects} TO %s', found.role) || CASE WHEN has_options THEN ' WITH INHERIT TRUE' ELSE '' END;
    END LOOP;
END";

/// The role also counts as used while it has grants in a database, as a `REVOKE` must be noticed.
const IN_USE: &str = "
SELECT EXISTS (SELECT FROM pg_auth_members m JOIN pg_roles r ON r.oid = m.member
                WHERE m.roleid = '{reads}'::regrole AND (r.rolname <> {owner} OR {inherits}))
       OR EXISTS (SELECT FROM pg_shdepend WHERE (refclassid, refobjid) = ('pg_authid'::regclass, '{reads}'::regrole) AND dbid <> 0),
       EXISTS (SELECT FROM pg_auth_members WHERE roleid = '{read_only}'::regrole)";

/// Revokes the memberships one at a time, as revoking one also revokes those that its member has
/// granted.
const REVOKE_ALL_READS: &str = "
DECLARE found record; BEGIN
    FOR found IN
        SELECT m.member, m.grantor, coalesce(g.rolname, current_user) AS granted_by
          FROM pg_auth_members m JOIN pg_roles r ON r.oid = m.member LEFT JOIN pg_roles g ON g.oid = m.grantor
         WHERE m.roleid = '{all_reads}'::regrole AND NOT r.rolreplication
    LOOP
        CONTINUE WHEN NOT EXISTS (
            SELECT FROM pg_auth_members WHERE (roleid, member, grantor) = ('{all_reads}'::regrole, found.member, found.grantor));
        EXECUTE format('REVOKE {all_reads} FROM %s GRANTED BY %I CASCADE', found.member::regrole, found.granted_by);
    END LOOP;
END";

/// Fills in all placeholders of an SQL template of this file, except `{owner}`.
fn with_names(template: &str) -> String {
    let names = [
        ("{reads}", READ_DATA_ROLE),
        ("{all_reads}", PG_READ_ALL_DATA),
        ("{read_only}", READ_ONLY_MARKER_ROLE),
        ("{large_objects}", LARGE_OBJECT_WRITER_ROLE),
        ("{inherits}", INHERITS),
        ("{may_set}", MAY_SET),
    ];
    names
        .iter()
        .fold(template.to_string(), |text, (placeholder, name)| text.replace(placeholder, name))
}

/// Like [`with_names`], but also fills in `{owner}` with the name of the cluster's user.
fn with_owner(template: &str, node: &Node) -> String {
    with_names(template).replace("{owner}", &literal(&node.plan.accounts.user.user))
}

/// Returns the statements that begin a transaction which changes memberships.
pub(crate) fn create_roles_sql() -> String {
    format!("{LOCK}; DO {}", literal(&with_names(CREATE_ROLES)))
}

/// Returns the statements that give the roles their members.
pub(super) fn update_members_sql(node: &Node) -> String {
    format!("{}; DO {}", create_roles_sql(), literal(&with_owner(UPDATE_MEMBERS, node)))
}

/// Returns a query for whether any role reads through [`READ_DATA_ROLE`], and whether there are
/// read-only users.
pub(super) fn in_use_query(node: &Node) -> String {
    with_owner(IN_USE, node)
}

/// Returns the statements that revoke [`PG_READ_ALL_DATA`] from all but replication users.
pub(super) fn revoke_all_reads_sql() -> String {
    format!("{LOCK}; DO {}", literal(&with_names(REVOKE_ALL_READS)))
}
