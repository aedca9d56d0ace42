//! The right of the cluster's user to manage the other roles. Up to version 15, `CREATEROLE` is
//! enough. Later versions want `ADMIN OPTION` on each role, which they give to its creator, and let
//! only the grantor revoke a membership. `pg_upgrade` gives no such option, and makes the superuser
//! the grantor of everything.

use crate::{
    access::{ADMIN, REPLICATION},
    cells::first_column,
    connect::{connect_admin, literal, sql},
    names::Name,
    privileges::{LARGE_OBJECT_WRITER_ROLE, READ_DATA_ROLE, READ_ONLY_MARKER_ROLE},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::version_key;
use mainstay_model::error::sanitize;

const ADMIN_OPTION_SINCE: u32 = 16;

/// Returns a `WITH` clause that defines `owner`, the cluster's user, and `others`, the roles that
/// users have created. The roles that are built in have OIDs below 16384.
fn with_other_roles(node: &Node) -> String {
    let user = literal(&node.plan.accounts.user.user);
    format!(
        "WITH owner AS (SELECT oid, rolname FROM pg_roles WHERE rolname = {user}),
         others AS (
             SELECT oid, rolname
             FROM pg_roles
             WHERE oid >= 16384
                 AND NOT rolsuper
                 AND NOT rolreplication
                 AND rolname NOT IN (
                     {user}, '{ADMIN}', '{REPLICATION}', '{READ_DATA_ROLE}', '{READ_ONLY_MARKER_ROLE}',
                     '{LARGE_OBJECT_WRITER_ROLE}'
                 )
         )"
    )
}

/// Gives the cluster's user `ADMIN OPTION` on the other roles, and makes it the grantor of their
/// memberships.
///
/// A role that is a member of the cluster's user cannot have that user as a member, and is skipped.
/// Predefined roles are included if they were granted, except those that access the host. The
/// grants that Mainstay made to its users keep their grantor, because `DROP OWNED` revokes those of
/// the cluster's user.
///
/// The first loop grants the option, and the second replaces the grantor. The grantor 10 is the
/// superuser that `initdb` created, and `{users}` are the logins that Mainstay manages. A login
/// with the suffix `_alt` is a user's second one, for the rotation of its password.
const GRANT_ADMIN_OPTION: &str = "
DECLARE found record; BEGIN
    FOR found IN {others}
        SELECT r.rolname AS role, owner.rolname AS owner,
               EXISTS (SELECT FROM pg_auth_members WHERE roleid = r.oid AND member = owner.oid AND grantor = 10) AS is_member
          FROM pg_roles r, owner
         WHERE NOT pg_has_role(owner.oid, r.oid, 'MEMBER WITH ADMIN OPTION') AND NOT pg_has_role(r.oid, owner.oid, 'MEMBER')
           AND (r.oid IN (SELECT oid FROM others)
                OR r.rolname IN ('pg_write_all_data', 'pg_monitor', 'pg_read_all_settings', 'pg_read_all_stats',
                                 'pg_stat_scan_tables', 'pg_signal_backend', 'pg_checkpoint')
                   AND r.oid IN (SELECT roleid FROM pg_auth_members WHERE member = owner.oid OR member IN (SELECT oid FROM others)))
    LOOP
        EXECUTE format('GRANT %I TO %I WITH ADMIN TRUE', found.role, found.owner)
                || CASE WHEN found.is_member THEN '' ELSE ', INHERIT FALSE, SET FALSE' END;
    END LOOP;
    FOR found IN {others}
        SELECT m.roleid::regrole AS role, m.member::regrole AS member, m.grantor::regrole AS grantor, owner.rolname AS owner,
               m.admin_option::text AS admin, m.inherit_option::text AS inherit
          FROM pg_auth_members m, owner
         WHERE m.grantor = 10 AND m.set_option AND m.member IN (SELECT oid FROM others)
           AND NOT (pg_get_userbyid(m.member) = ANY (ARRAY[{users}]::name[])
                    AND (pg_get_userbyid(m.roleid) ~ '^(mainstay_|pg_write_all_data$)'
                         OR pg_get_userbyid(m.member) = pg_get_userbyid(m.roleid) || '_alt'))
           AND EXISTS (SELECT FROM pg_auth_members a WHERE a.roleid = m.roleid AND a.member = owner.oid AND a.admin_option)
    LOOP
        EXECUTE format('GRANT %s TO %s WITH ADMIN %s, INHERIT %s, SET TRUE GRANTED BY %I',
                       found.role, found.member, found.admin, found.inherit, found.owner);
        EXECUTE format('REVOKE %s FROM %s GRANTED BY %s', found.role, found.member, found.grantor);
    END LOOP;
END";

pub(super) fn needs_admin_option(node: &Node) -> bool {
    version_key(&node.installed.version).first().is_some_and(|major| *major >= ADMIN_OPTION_SINCE)
}

/// Lets the cluster's user manage the other roles. Changes nothing on a replica, or in data that
/// this version of PostgreSQL has created.
pub(super) async fn ensure_manageable(node: &Node) -> Result<()> {
    if !needs_admin_option(node) {
        return Ok(());
    }
    let session = connect_admin(node).await?;
    let action = "giving the cluster's user the right to manage its roles";
    if session.query_one_scalar("SELECT pg_is_in_recovery()", &[]).await.map_err(sql(action))? {
        return Ok(());
    }
    let users: Vec<String> =
        node.plan.accounts.users.iter().flat_map(|account| account.logins()).map(literal).collect();
    let block = GRANT_ADMIN_OPTION
        .replace("{others}", &with_other_roles(node))
        .replace("{users}", &users.join(", "));
    session.batch_execute(&format!("DO {}", literal(&block))).await.map_err(sql(action))
}

/// Returns a warning for each role that the cluster's user can manage on `node`, but not with the
/// version of `target`.
pub(super) async fn upgrade_warnings(node: &Node, target: &Node) -> Result<Vec<String>> {
    if needs_admin_option(node) || !needs_admin_option(target) {
        return Ok(vec![]);
    }
    let members = format!(
        "{} SELECT textsend(others.rolname::text) FROM others, owner WHERE pg_has_role(others.oid, owner.oid, 'MEMBER')",
        with_other_roles(node)
    );
    let rows =
        connect_admin(node).await?.query(&members, &[]).await.map_err(sql("listing the roles"))?;
    let user = &node.plan.accounts.user.user;
    let version = &target.installed.version;
    let warning = |role: String| {
        format!(
            "role {role} is a member of {user}, so version {version} does not let {user} change or drop it; revoke that membership before \
             the upgrade"
        )
    };
    let names: Vec<&[u8]> = first_column(&rows)?;
    let roles = names
        .into_iter()
        .map(|name| Name::new(name).to_string())
        .filter(|role| !node.plan.accounts.has_login(role));
    Ok(roles.map(|role| warning(sanitize(&role))).collect())
}
