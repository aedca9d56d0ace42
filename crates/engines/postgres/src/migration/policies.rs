//! Row-level security. Its policies are copied, but must not hide rows from the migration itself.

use super::{
    login::{self, Login, ask},
    target::target,
};
use crate::{
    cells::Cells,
    connect::{ident, sql},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Error, error::sanitize};
use tokio_postgres::Client;

/// The comment of a role that [`create_roles`] created.
const CREATED: &str = "migrated because a policy names it";

/// With `FORCE ROW LEVEL SECURITY`, policies apply to the owner too: replication would stop, and
/// rows would not be counted.
pub(super) async fn bypass(node: &Node, on: bool) -> Result<()> {
    const IS_ON: &str = "SELECT rolbypassrls FROM pg_roles WHERE rolname = $1::text";
    const DOING: &str = "changing row-level security";
    let admin = target(node).await?;
    let user = &node.plan.accounts.user.user;
    if admin.query_one_scalar::<bool, _>(IS_ON, &[user]).await.map_err(sql(DOING))? == on {
        return Ok(());
    }
    admin
        .batch_execute(&format!(
            "ALTER ROLE {} {}BYPASSRLS",
            ident(user),
            if on { "" } else { "NO" }
        ))
        .await
        .map_err(sql(DOING))
}

/// A policy cannot be created without the roles that it names. The cluster's user gets those that
/// the source's user has. Returns a sentence for each.
pub(super) async fn create_roles(node: &Node, from: &Login) -> Result<Vec<String>> {
    const NAMED: &str = "SELECT coalesce(json_agg(json_build_array(rolname, pg_has_role(oid, 'USAGE'))), '[]') FROM pg_roles
        WHERE oid IN (SELECT unnest(polroles) FROM pg_policy);";
    let answer = ask(node, from.clone(), "the source", NAMED).await?;
    let named: Vec<(String, bool)> = serde_json::from_str(&answer).map_err(Error::internal)?;
    create(&login::target_client(node).await?, named).await
}

/// The same for a statement of a dump, which does not say who has the roles.
pub(super) async fn create_roles_of(client: &Client, statement: &str) -> Result<Vec<String>> {
    create(client, named_in(statement).into_iter().map(|name| (name, false)).collect()).await
}

/// `CREATE POLICY own ON public.t FOR SELECT TO app, "Web" USING (…);` as `pg_dump` writes it.
fn named_in(statement: &str) -> Vec<String> {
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
    let plain = |name: &str| match name.strip_prefix('"').and_then(|name| name.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => name.to_lowercase(),
    };
    names
        .filter(|name| !["", "PUBLIC", "CURRENT_USER"].contains(&name.to_uppercase().as_str()))
        .map(plain)
        .collect()
}

/// Each name comes with whether the cluster's user gets the role.
async fn create(client: &Client, named: Vec<(String, bool)>) -> Result<Vec<String>> {
    const EXISTS: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = $1::text)";
    let mut notes = vec![];
    for (name, is_own) in named {
        let doing = format!("creating the role {}", sanitize(&name));
        if client.query_one_scalar::<bool, _>(EXISTS, &[&name]).await.map_err(sql(&doing))? {
            continue;
        }
        let role = ident(&name);
        let grant = if is_own { format!("GRANT {role} TO CURRENT_USER") } else { String::new() };
        client
            .batch_execute(&format!(
                "CREATE ROLE {role}; COMMENT ON ROLE {role} IS '{CREATED}'; {grant}"
            ))
            .await
            .map_err(sql(&doing))?;
        notes.push(format!(
            "role {} was created without a login or privileges, because a row-level security policy names it",
            sanitize(&name)
        ));
    }
    Ok(notes)
}

/// Undoes both, once the tables are gone.
pub(super) async fn undo(node: &Node) -> Result<()> {
    const ROLES: &str =
        "SELECT rolname::text FROM pg_roles WHERE shobj_description(oid, 'pg_authid') = $1";
    let admin = target(node).await?;
    for row in admin.query(ROLES, &[&CREATED]).await.map_err(sql("listing roles"))? {
        let role = ident(row.cell(0)?);
        admin
            .batch_execute(&format!("DROP OWNED BY {role} CASCADE; DROP ROLE {role}"))
            .await
            .map_err(sql("deleting a role"))?;
    }
    bypass(node, false).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_roles_of_a_policy_are_read_from_its_statement() {
        let named = named_in(
            r#"CREATE POLICY "a TO b" ON public.t FOR SELECT TO app, "W ""e"", b" USING (x SIMILAR TO y);"#,
        );
        assert_eq!(named, ["app", r#"W "e", b"#]);
        for none in [
            "CREATE POLICY p ON t USING (x SIMILAR TO y);",
            "CREATE POLICY p ON t TO PUBLIC;",
            "GRANT a TO b;",
            "CREATE POLICY \"",
        ] {
            assert_eq!(named_in(none), [""; 0], "{none}");
        }
    }
}
