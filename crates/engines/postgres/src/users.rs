//! Creates and deletes users besides the cluster's own.

use crate::{
    Postgres,
    accounts::reload_access_rules,
    config::{ClientAccess, hba_file},
    connect::{Session, connect_admin, connect_admin_to, ident, list_databases, sql},
    grants, names, privileges, slots, user_changes, user_logins,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    users::{DatabaseManager, SlotManager, UserManager},
};
use mainstay_engine_support::{
    unless_stopped,
    users::{
        is_mainstay_name, reserved, unmanaged_user_exists, validate_changed_scope, validate_scope,
    },
};
use mainstay_model::{Error, ErrorCode, db_user::DbUser, error::sanitize, text::pluralize};

/// Refuses an enabled replication user on a masked copy, whose files may still hold the original
/// values. A replication connection can run `BASE_BACKUP`, even if it is admitted only to a
/// database.
fn require_no_replication_on_masked(node: &Node, user: &DbUser) -> Result<()> {
    if !node.plan.masked || !user.is_replication_user() || user.disabled {
        return Ok(());
    }
    let message = format!(
        "{} is a masked copy, and a replication user could read the original values in its files; use the access read-only",
        node.plan.cluster_name
    );
    Err(Error::conflict(ErrorCode::NotAllowed, message))
}

#[async_trait]
impl UserManager for Postgres {
    async fn check_new(&self, node: &Node, user: &DbUser) -> Result<()> {
        let name = &user.name;
        if is_mainstay_name(name)
            || name.starts_with("pg_")
            || ["public", "none"].contains(&name.as_str())
        {
            return Err(reserved(name));
        }
        names::validate_length(name)?;
        if user.keeps_grants {
            return Ok(());
        }
        require_no_replication_on_masked(node, user)?;
        validate_scope(user, &DatabaseManager::list(self, node).await?)?;
        match replication_attribute(&connect_admin(node).await?, name).await? {
            Some(_) => Err(unmanaged_user_exists(name)),
            None => Ok(()),
        }
    }

    async fn check_change(
        &self,
        node: &Node,
        before: &DbUser,
        after: &DbUser,
    ) -> Result<Vec<String>> {
        // A user that can replicate already may still be changed in other ways.
        if before.disabled || !before.is_replication_user() {
            require_no_replication_on_masked(node, after)?;
        }
        validate_changed_scope(before, after, &DatabaseManager::list(self, node).await?)?;
        let session = connect_admin(node).await?;
        if !after.is_replication_user()
            && is_last_replication_user(&session, node, &after.name).await?
        {
            user_changes::require_no_slots(&after.name, &SlotManager::list(self, node).await?)?;
        }
        Ok(Vec::from_iter(user_changes::ownership_note(node, before, after)))
    }

    async fn second_login(&self, node: &Node, name: &str) -> Result<Option<String>> {
        user_logins::second_login_name(&connect_admin(node).await?, node, name).await.map(Some)
    }

    async fn check_removal(&self, node: &Node, name: &str) -> Result<Vec<String>> {
        const OWNED: &str = "SELECT count(*) FROM pg_shdepend d JOIN pg_roles r ON r.oid = d.refobjid WHERE d.deptype = 'o' AND r.rolname = $1";
        let session = connect_admin(node).await?;
        let owned: i64 = session
            .query_one_scalar(OWNED, &[&name])
            .await
            .map_err(sql("looking for what the user owns"))?;
        let owner = &node.plan.accounts.user.user;
        let mut notes =
            Vec::from_iter((owned > 0).then(|| {
                format!("{owner} becomes the owner of its {}", pluralize(owned, "object"))
            }));
        if owned > 0 && node.plan.accounts.find(name).is_some_and(|found| found.user.keeps_grants) {
            notes.push(format!(
                "its views and SECURITY DEFINER functions then run with the rights of {owner}; to \
                 avoid that, disable the user instead"
            ));
        }
        if is_last_replication_user(&session, node, name).await? {
            notes.extend(
                SlotManager::list(self, node)
                    .await?
                    .iter()
                    .map(|slot| format!("the replication slot {} is deleted", slot.name)),
            );
        }
        notes.extend(user_changes::lost_policies(&session, node, name).await?);
        Ok(notes)
    }

    async fn apply(&self, node: &Node, name: &str) -> Result<()> {
        let session = connect_admin(node).await?;
        match node.plan.accounts.find(name) {
            Some(account) => {
                // The user's sessions could hold a lock that the following statements wait for.
                if account.user.disabled {
                    self.enforce(node, name).await?;
                }
                user_logins::ensure(&session, node, account).await?;
                privileges::ensure(node).await
            }
            None => {
                if let Some(second) =
                    user_logins::existing_second_login(&session, node, name).await?
                {
                    drop_role(&session, node, &second).await?;
                }
                drop_role(&session, node, name).await
            }
        }
    }

    async fn update_replication_rights(&self, node: &Node, name: &str) -> Result<()> {
        grants::update_replication_rights(&connect_admin(node).await?, name).await
    }

    async fn enforce(&self, node: &Node, name: &str) -> Result<()> {
        node.put_files(vec![hba_file(node, ClientAccess::Allowed)]).await?;
        if unless_stopped(node, connect_admin(node).await).await?.is_none() {
            return Ok(());
        }
        reload_access_rules(node).await?;
        match node.plan.accounts.find(name) {
            Some(account) if account.user.disabled => self.disconnect(node, name).await,
            _ => Ok(()),
        }
    }

    async fn disconnect(&self, node: &Node, name: &str) -> Result<()> {
        let Some(session) = unless_stopped(node, connect_admin(node).await).await? else {
            return Ok(());
        };
        for login in
            node.plan.accounts.find(name).map(|account| account.logins()).unwrap_or_default()
        {
            end_sessions(&session, login).await?;
        }
        Ok(())
    }
}

/// Whether the role has the `REPLICATION` attribute. `None` if there is no such role.
async fn replication_attribute(session: &Session, name: &str) -> Result<Option<bool>> {
    session
        .query_opt_scalar("SELECT rolreplication FROM pg_roles WHERE rolname = $1", &[&name])
        .await
        .map_err(sql("looking for a role"))
}

/// Whether the role can replicate on the server, and the plan has no other replication user.
async fn is_last_replication_user(session: &Session, node: &Node, name: &str) -> Result<bool> {
    let has_other = node
        .plan
        .accounts
        .users
        .iter()
        .any(|other| other.user.name != name && other.user.is_replication_user());
    Ok(!has_other && replication_attribute(session, name).await? == Some(true))
}

async fn end_sessions(session: &Session, name: &str) -> Result<()> {
    let terminate =
        "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = $1";
    session
        .execute(terminate, &[&name])
        .await
        .map(drop)
        .map_err(sql("ending the sessions of the user"))
}

/// Drops a role. In each database, one transaction gives its objects to the cluster's user and
/// revokes its privileges.
async fn drop_role(session: &Session, node: &Node, name: &str) -> Result<()> {
    // Without the role, there is nothing to drop.
    if replication_attribute(session, name).await?.is_none() {
        return Ok(());
    }
    let role = ident(name);
    let owner = ident(&node.plan.accounts.user.user);
    let action = format!("deleting user {}", sanitize(name));
    session.batch_execute(&format!("ALTER ROLE {role} NOLOGIN")).await.map_err(sql(&action))?;
    end_sessions(session, name).await?;
    // Clients queue behind a statement that waits for a lock.
    let reassign = format!(
        "BEGIN; SET LOCAL lock_timeout = '5s'; REASSIGN OWNED BY {role} TO {owner}; DROP OWNED BY {role}; COMMIT"
    );
    for (_, database) in list_databases(session).await? {
        let Some(database_session) = connect_admin_to(node, &database).await? else { continue };
        database_session
            .batch_execute(&reassign)
            .await
            .map_err(sql(&format!("{action} in database {database}")))?;
    }
    if is_last_replication_user(session, node, name).await? {
        slots::remove_all(session, node).await?;
    }
    session.batch_execute(&format!("DROP ROLE {role}")).await.map_err(sql(&action))
}
