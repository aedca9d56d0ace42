//! Handles row-level security in a migration. Its policies are copied, but must not hide rows from
//! the migration itself.

use super::{
    login::{self, Login, query_text},
    target::connect_target,
};
use crate::{
    cells::Cells,
    connect::{ident, sql},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Error, error::sanitize};
use tokio_postgres::Client;

/// The comment of a role that [`create_roles`] created.
const ROLE_COMMENT: &str = "migrated because a policy names it";

pub(super) async fn grant_bypass_rls(node: &Node) -> Result<()> {
    set_bypass_rls(node, true).await
}

pub(super) async fn revoke_bypass_rls(node: &Node) -> Result<()> {
    set_bypass_rls(node, false).await
}

/// Sets or clears `BYPASSRLS` for the cluster's user. With `FORCE ROW LEVEL SECURITY`, policies
/// apply to the owner too: replication would stop, and rows would not be counted.
async fn set_bypass_rls(node: &Node, is_on: bool) -> Result<()> {
    const IS_ON: &str = "SELECT rolbypassrls FROM pg_roles WHERE rolname = $1::text";
    const ACTION: &str = "changing row-level security";
    let admin = connect_target(node).await?;
    let user = &node.plan.accounts.user.user;
    if admin.query_one_scalar::<bool, _>(IS_ON, &[user]).await.map_err(sql(ACTION))? == is_on {
        return Ok(());
    }
    admin
        .batch_execute(&format!(
            "ALTER ROLE {} {}BYPASSRLS",
            ident(user),
            if is_on { "" } else { "NO" }
        ))
        .await
        .map_err(sql(ACTION))
}

/// Creates the roles that the source's policies name, without which those cannot be created. The
/// cluster's user becomes a member of those that the source's user has. Returns a note for each new
/// role.
pub(super) async fn create_roles(node: &Node, from: &Login) -> Result<Vec<String>> {
    const NAMED: &str = "
        SELECT coalesce(json_agg(json_build_array(rolname, pg_has_role(oid, 'USAGE'))), '[]')
        FROM pg_roles
        WHERE oid IN (SELECT unnest(polroles) FROM pg_policy);";
    let result = query_text(node, from.clone(), "the source", NAMED).await?;
    let named: Vec<(String, bool)> = serde_json::from_str(&result).map_err(Error::internal)?;
    create_missing_roles(&login::target_client(node).await?, named).await
}

/// Creates the roles that a policy in a dump names. A dump does not say who their members are.
pub(super) async fn create_roles_for_statement(
    client: &Client,
    statement: &str,
) -> Result<Vec<String>> {
    create_missing_roles(
        client,
        policy_roles(statement).into_iter().map(|name| (name, false)).collect(),
    )
    .await
}

/// Returns the roles in a statement such as `CREATE POLICY own ON public.t FOR SELECT TO app, "Web"
/// USING (…);`, as `pg_dump` writes it.
fn policy_roles(statement: &str) -> Vec<String> {
    let Some(rest) = statement.strip_prefix("CREATE POLICY ") else { return vec![] };
    let mut is_quoted = false;
    let words = rest.split(|c| {
        is_quoted ^= c == '"';
        !is_quoted && " ,;".contains(c)
    });
    let names = words
        .take_while(|word| !["USING", "WITH"].contains(word))
        .skip_while(|word| *word != "TO")
        .skip(1);
    let unquote = |name: &str| match name.strip_prefix('"').and_then(|name| name.strip_suffix('"'))
    {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => name.to_lowercase(),
    };
    names
        .filter(|name| !["", "PUBLIC", "CURRENT_USER"].contains(&name.to_uppercase().as_str()))
        .map(unquote)
        .collect()
}

/// Creates the missing roles. Each name comes with whether the cluster's user becomes a member.
async fn create_missing_roles(client: &Client, roles: Vec<(String, bool)>) -> Result<Vec<String>> {
    const EXISTS: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = $1::text)";
    let mut notes = vec![];
    for (name, is_member) in roles {
        let action = format!("creating the role {}", sanitize(&name));
        if client.query_one_scalar::<bool, _>(EXISTS, &[&name]).await.map_err(sql(&action))? {
            continue;
        }
        let role = ident(&name);
        let grant = if is_member { format!("GRANT {role} TO CURRENT_USER") } else { String::new() };
        client
            .batch_execute(&format!(
                "CREATE ROLE {role}; COMMENT ON ROLE {role} IS '{ROLE_COMMENT}'; {grant}"
            ))
            .await
            .map_err(sql(&action))?;
        notes.push(format!(
            "role {} was created without a login or privileges, because a row-level security policy names it",
            sanitize(&name)
        ));
    }
    Ok(notes)
}

/// Drops the created roles and clears `BYPASSRLS`. The tables must be dropped first.
pub(super) async fn undo(node: &Node) -> Result<()> {
    const ROLES: &str =
        "SELECT rolname::text FROM pg_roles WHERE shobj_description(oid, 'pg_authid') = $1";
    let admin = connect_target(node).await?;
    for row in admin.query(ROLES, &[&ROLE_COMMENT]).await.map_err(sql("listing roles"))? {
        let role = ident(row.cell(0)?);
        admin
            .batch_execute(&format!("DROP OWNED BY {role} CASCADE; DROP ROLE {role}"))
            .await
            .map_err(sql("deleting a role"))?;
    }
    revoke_bypass_rls(node).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_roles_of_a_policy_are_read_from_its_statement() {
        let named = policy_roles(
            r#"CREATE POLICY "a TO b" ON public.t FOR SELECT TO app, "W ""e"", b" USING (x SIMILAR TO y);"#,
        );
        assert_eq!(named, ["app", r#"W "e", b"#]);
        for none in [
            "CREATE POLICY p ON t USING (x SIMILAR TO y);",
            "CREATE POLICY p ON t TO PUBLIC;",
            "GRANT a TO b;",
            "CREATE POLICY \"",
        ] {
            assert_eq!(policy_roles(none), [""; 0], "{none}");
        }
    }
}
