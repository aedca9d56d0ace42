//! Handles row-level security in a migration. Its policies are copied, but must not hide rows from
//! the migration itself.

use crate::connect::{connect_admin, ident, sql};
use mainstay_drivers::{Result, engine::Node};

pub(super) async fn grant_bypass_rls(node: &Node) -> Result<()> {
    set_bypass_rls(node, true).await
}

pub(super) async fn revoke_bypass_rls(node: &Node) -> Result<()> {
    set_bypass_rls(node, false).await
}

/// Sets or clears `BYPASSRLS` for the cluster's user. With `FORCE ROW LEVEL SECURITY`, policies
/// apply to the owner too: replication would stop, and rows would not be counted.
///
/// A migration into an additional database changes nothing here, because clients use the cluster's
/// user meanwhile. It loads the data with a role of its own, which has `BYPASSRLS`.
async fn set_bypass_rls(node: &Node, is_on: bool) -> Result<()> {
    const IS_ON: &str = "SELECT rolbypassrls FROM pg_roles WHERE rolname = $1::text";
    const ACTION: &str = "changing row-level security";
    if node.migration.database.is_some() {
        return Ok(());
    }
    let admin = connect_admin(node).await?;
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
