//! The right of the cluster's user to manage the other roles. Up to version 15, `CREATEROLE` is
//! enough. Later versions want `ADMIN OPTION` on each role, which they give to its creator, and let
//! only the grantor revoke a membership. `pg_upgrade` gives no such option, and makes the superuser
//! the grantor of everything.

use crate::{
    access::{ADMIN, REPLICATION},
    cells::first_column,
    connect::{admin, literal, sql},
    names::Name,
    privileges::{READ_ONLY, READS, WRITES_LARGE_OBJECTS},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::version_key;
use mainstay_model::error::sanitize;

const ADMIN_OPTION_SINCE: u32 = 16;

/// `others` are the roles that users have made.
fn others(node: &Node) -> String {
    let user = literal(&node.plan.accounts.user.user);
    format!(
        "WITH owner AS (SELECT oid, rolname FROM pg_roles WHERE rolname = {user}),
              others AS (SELECT oid, rolname FROM pg_roles WHERE oid >= 16384 AND NOT rolsuper AND NOT rolreplication
                            AND rolname NOT IN ({user}, '{ADMIN}', '{REPLICATION}', '{READS}', '{READ_ONLY}', '{WRITES_LARGE_OBJECTS}'))"
    )
}

/// A role that is a member of the cluster's user cannot have that user as a member, and is left as
/// it is. PostgreSQL's own roles are included where they were granted, except those that reach the
/// host. What Mainstay has granted its users stays its own grant: `DROP OWNED` takes away those of
/// the cluster's user.
const REPAIR: &str = "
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

/// Changes nothing in data that this version has created, or on a replica.
pub(super) async fn keep_manageable(node: &Node) -> Result<()> {
    if !needs_admin_option(node) {
        return Ok(());
    }
    let session = admin(node).await?;
    let doing = "giving the cluster's user the right to manage its roles";
    if session.query_one_scalar("SELECT pg_is_in_recovery()", &[]).await.map_err(sql(doing))? {
        return Ok(());
    }
    let users: Vec<String> =
        node.plan.accounts.users.iter().flat_map(|account| account.logins()).map(literal).collect();
    let block = REPAIR.replace("{others}", &others(node)).replace("{users}", &users.join(", "));
    session.batch_execute(&format!("DO {}", literal(&block))).await.map_err(sql(doing))
}

/// Roles that the cluster's user can manage on `node`, but not with the version of `to`.
pub(super) async fn lost_by_upgrade(node: &Node, to: &Node) -> Result<Vec<String>> {
    if needs_admin_option(node) || !needs_admin_option(to) {
        return Ok(vec![]);
    }
    let members = format!(
        "{} SELECT textsend(others.rolname::text) FROM others, owner WHERE pg_has_role(others.oid, owner.oid, 'MEMBER')",
        others(node)
    );
    let rows = admin(node).await?.query(&members, &[]).await.map_err(sql("listing the roles"))?;
    let user = &node.plan.accounts.user.user;
    let version = &to.installed.version;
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
