//! Creates and drops the roles of a migration, and gives them their attributes, memberships and
//! settings. A comment marks each, so that a failed migration drops only its own.

use super::{
    super::{login, settings, target::execute_unless_refused},
    plan::{Plan, ROLE_OPTIONS_SINCE},
    snapshot::{
        LOGIN_SUFFIX, Membership, Rights, RoleSetting, is_internal, migrated_comment,
        pending_comment,
    },
};
use crate::{
    connect::{Session, ident, literal, sql},
    roles::needs_admin_option,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::error::sanitize;
use std::collections::BTreeSet;

fn comment_sql(name: &str, comment: &str) -> String {
    format!("COMMENT ON ROLE {} IS {}", ident(name), literal(comment))
}

/// Creates a role without a login, which the cluster's user can manage like one that it has
/// created.
pub(crate) async fn create(admin: &Session, node: &Node, name: &str) -> Result<()> {
    let role = ident(name);
    let mut statements =
        vec![format!("CREATE ROLE {role}"), comment_sql(name, &pending_comment(node))];
    if needs_admin_option(node) {
        let user = ident(&node.plan.accounts.user.user);
        statements
            .push(format!("GRANT {role} TO {user} WITH ADMIN TRUE, INHERIT FALSE, SET FALSE"));
    }
    let action = format!("creating the role {}", sanitize(name));
    admin.batch_execute(&statements.join("; ")).await.map_err(sql(&action))
}

pub(super) async fn create_missing(admin: &Session, node: &Node, plan: &Plan) -> Result<()> {
    const NAMES: &str = "SELECT rolname::text FROM pg_roles";
    let present: Vec<String> =
        admin.query_scalar(NAMES, &[]).await.map_err(sql("listing roles"))?;
    let needed: Vec<&String> = plan.roles().map(|(name, _)| name).collect();
    for name in needed {
        if !present.contains(name) {
            create(admin, node, name).await?;
        }
    }
    Ok(())
}

/// Returns the names of the roles that the migration has created.
fn pending(node: &Node, present: &Rights) -> Vec<String> {
    let roles = present.roles.iter().filter(|(_, role)| role.is_pending(node));
    roles.map(|(name, _)| name.clone()).collect()
}

/// Drops the roles that the migration has created, except those that the plan needs. One that
/// somebody has used in another database meanwhile stays. Returns whether any was unneeded, in
/// which case `present` is out of date.
pub(super) async fn drop_pending(
    admin: &Session,
    node: &Node,
    present: &Rights,
    plan: Option<&Plan>,
) -> Result<bool> {
    let needed: BTreeSet<&String> =
        plan.into_iter().flat_map(Plan::roles).map(|(name, _)| name).collect();
    let mut unneeded = pending(node, present);
    unneeded.retain(|name| !needed.contains(name));
    for name in &unneeded {
        if !drop_role(admin, node, name).await? {
            let comment = comment_sql(name, &migrated_comment(node));
            admin.batch_execute(&comment).await.map_err(sql("keeping a role"))?;
        }
    }
    Ok(!unneeded.is_empty())
}

/// Gives the objects of a role in the session's database to the cluster's user, and drops the role.
/// Returns `false` if another database still needs it.
pub(crate) async fn drop_role(admin: &Session, node: &Node, name: &str) -> Result<bool> {
    const EXISTS: &str = "SELECT EXISTS (SELECT FROM pg_roles WHERE rolname = $1::text)";
    let action = format!("deleting the role {}", sanitize(name));
    if !admin.query_one_scalar::<bool, _>(EXISTS, &[&name]).await.map_err(sql(&action))? {
        return Ok(true);
    }
    let role = ident(name);
    let user = ident(&node.plan.accounts.user.user);
    let release = format!("REASSIGN OWNED BY {role} TO {user}; DROP OWNED BY {role}");
    admin.batch_execute(&release).await.map_err(sql(&action))?;
    execute_unless_refused(admin, &format!("DROP ROLE {role}"), &action).await
}

/// Gives the new roles their attributes, and marks those that become logins.
pub(super) async fn set_attributes(admin: &Session, node: &Node, plan: &Plan) -> Result<()> {
    let mut statements = vec![];
    for (name, role) in plan.roles().filter(|(name, _)| plan.is_new(name)) {
        let attributes = ["INHERIT", "CREATEDB", "CREATEROLE"].map(|attribute| {
            format!("{}{attribute}", if plan.keeps_attribute(name, attribute) { "" } else { "NO" })
        });
        let limit = role.connection_limit.filter(|_| plan.is_login(name)).unwrap_or(-1).max(-1);
        let attributes = attributes.join(" ");
        statements
            .push(format!("ALTER ROLE {} {attributes} CONNECTION LIMIT {limit}", ident(name)));
        let suffix = if plan.is_login(name) { LOGIN_SUFFIX } else { "" };
        statements.push(comment_sql(name, &(pending_comment(node) + suffix)));
    }
    for batch in statements.chunks(100) {
        admin.batch_execute(&batch.join("; ")).await.map_err(sql("setting up the roles"))?;
    }
    Ok(())
}

/// Returns the wanted memberships that the cluster lacks.
pub(super) fn missing_memberships(plan: &Plan, present: &Rights) -> Vec<Membership> {
    let has = |wanted: &Membership| {
        present.memberships.iter().any(|m| {
            let has_options = m.inherits == wanted.inherits && m.may_set == wanted.may_set;
            // Before version 16, and for the cluster's user, other options are accepted too, unless
            // the member should inherit and does not.
            let is_lenient = present.major < ROLE_OPTIONS_SINCE || m.member == present.user;
            let is_enough = has_options || is_lenient && (m.inherits || !wanted.inherits);
            m.role == wanted.role && m.member == wanted.member && is_enough
        })
    };
    plan.memberships().into_iter().filter(|wanted| !has(wanted)).collect()
}

/// Returns a statement that revokes a membership, whoever has granted it.
fn revoke_sql(role: &str, member: &str) -> String {
    login::do_block(&format!(
        "DECLARE grantor name; BEGIN
    FOR grantor IN SELECT coalesce(g.rolname, current_user) FROM pg_auth_members m LEFT JOIN pg_roles g ON g.oid = m.grantor
                    WHERE pg_get_userbyid(roleid) = {role} AND pg_get_userbyid(member) = {member} LOOP
        EXECUTE format('REVOKE %I FROM %I GRANTED BY %I CASCADE', {role}, {member}, grantor);
    END LOOP; END",
        role = literal(role),
        member = literal(member)
    ))
}

fn grant_sql(plan: &Plan, m: &Membership) -> String {
    let grant = format!("GRANT {} TO {}", ident(&m.role), ident(&m.member));
    let is_to_user = m.member == plan.user();
    let is_own = plan.is_new(&m.role) && !plan.members_of_user.contains(&m.role);
    let is_admin = m.is_admin && !is_to_user && plan.kept.contains(&m.role);
    if plan.cluster.major < ROLE_OPTIONS_SINCE {
        return grant + if is_admin { " WITH ADMIN OPTION" } else { "" };
    }
    let admin = if is_admin { "ADMIN TRUE, " } else { "" };
    let grant = format!("{grant} WITH {admin}INHERIT {}, SET {}", m.inherits, m.may_set);
    // Only its grantor can revoke a membership, so the cluster's user is named as the grantor where
    // it can be one: `is_own` means that it has kept the admin option that `create` gave it.
    if is_own && !is_to_user { format!("{grant} GRANTED BY {}", ident(plan.user())) } else { grant }
}

/// Gives the roles exactly the wanted memberships. One that the server refuses is found by the
/// comparison.
pub(super) async fn set_memberships(admin: &Session, plan: &Plan, present: &Rights) -> Result<()> {
    let wanted = plan.memberships();
    let mut statements = vec![];
    for m in &present.memberships {
        let is_wanted = wanted.iter().any(|w| w.role == m.role && w.member == m.member);
        let is_ours = plan.is_new(&m.member) && plan.kept.contains(&m.member);
        if is_ours && !is_wanted && !is_internal(&m.role) {
            statements.push(revoke_sql(&m.role, &m.member));
        }
    }
    // These roles become members of the cluster's user. PostgreSQL refuses circular memberships, so
    // the user first loses its own membership in them.
    let members_of_user = plan
        .members_of_user
        .iter()
        .filter(|name| plan.with_roles && plan.is_new(name) && plan.kept.contains(*name));
    statements.extend(members_of_user.map(|name| revoke_sql(name, plan.user())));
    statements.extend(missing_memberships(plan, present).iter().map(|m| grant_sql(plan, m)));
    for statement in statements {
        execute_unless_refused(admin, &statement, "granting the roles").await?;
    }
    Ok(())
}

/// Returns the settings that each role should have. A role of an earlier migration gets only those
/// for this database, and any other that the cluster had gets none.
pub(super) fn wanted_settings(plan: &Plan) -> Vec<(String, RoleSetting)> {
    let mut wanted = vec![];
    for (name, role) in
        plan.roles().filter(|(name, _)| plan.with_roles && plan.kept.contains(*name))
    {
        let is_migrated = plan.cluster.roles.get(name).is_some_and(|role| role.is_migrated());
        for setting in &role.settings {
            let mut setting = setting.clone();
            if setting.name == "role" && plan.becomes_user(&setting.value) {
                setting.value = plan.user().into();
            }
            if plan.is_new(name) || is_migrated && setting.in_database {
                wanted.push((name.clone(), setting));
            }
        }
    }
    wanted
}

pub(super) async fn set_settings(
    admin: &Session,
    node: &Node,
    plan: &Plan,
    present: &Rights,
) -> Result<()> {
    for (name, setting) in wanted_settings(plan) {
        let is_set = present.roles.get(&name).is_some_and(|role| role.settings.contains(&setting));
        let is_allowed = setting.name == "role" || settings::is_portable(&setting.name);
        if is_set || !is_allowed {
            continue;
        }
        let mut alter = format!("ALTER ROLE {}", ident(&name));
        if setting.in_database {
            alter += &format!(" IN DATABASE {}", ident(login::database(node)));
        }
        settings::store(admin, node, &alter, &setting.name, &setting.value).await?;
    }
    Ok(())
}

/// Marks the roles as those of a migration that has ended.
pub(super) async fn finish(admin: &Session, node: &Node) -> Result<()> {
    replace_comments(admin, &pending_comment(node), &migrated_comment(node)).await?;
    let pending_login = pending_comment(node) + LOGIN_SUFFIX;
    replace_comments(admin, &pending_login, &(migrated_comment(node) + LOGIN_SUFFIX)).await
}

/// Keeps the logins of an earlier migration into a database of this name out of [`logins`].
pub(super) async fn forget_logins(admin: &Session, node: &Node) -> Result<()> {
    let migrated = migrated_comment(node);
    replace_comments(admin, &format!("{migrated}{LOGIN_SUFFIX}"), &migrated).await
}

async fn with_comments(admin: &Session, comments: &[String]) -> Result<Vec<String>> {
    const ROLES: &str = "SELECT rolname::text FROM pg_roles
        WHERE shobj_description(oid, 'pg_authid') = ANY ($1) ORDER BY 1";
    admin.query_scalar(ROLES, &[&comments]).await.map_err(sql("listing roles"))
}

async fn replace_comments(admin: &Session, old: &str, new: &str) -> Result<()> {
    for name in with_comments(admin, &[old.to_string()]).await? {
        admin.batch_execute(&comment_sql(&name, new)).await.map_err(sql("marking a role"))?;
    }
    Ok(())
}

/// Lists the roles that this migration has created and that could log in at the source.
pub(super) async fn logins(admin: &Session, node: &Node) -> Result<Vec<String>> {
    let comments = [pending_comment(node), migrated_comment(node)].map(|c| c + LOGIN_SUFFIX);
    with_comments(admin, &comments).await
}
