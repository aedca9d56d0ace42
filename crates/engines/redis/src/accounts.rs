//! Accounts and permissions. The cluster's user can use all data, but cannot change what Mainstay
//! manages: replication roles, persistence, accounts, and the server's files and settings.
//!
//! Commands are denied by ACL category, so that new administrative commands of later versions are
//! denied too; harmless ones are allowed again by name. ACLs do not replicate, so they are set on
//! every node.

use crate::{
    RedisFamily,
    access_list::users_with_rules,
    config::files,
    connect::{Session, admin_session},
    names::{DEFAULT_USER, REPLICATION_USER},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountManager, Node},
};
use mainstay_model::{ClusterName, Secret, credentials::Credentials};
use redis::{Pipeline, pipe};

/// Applies the ACL to a running server. `reset` and the new rules are one command, so no session
/// sees a user without rules, and sessions stay logged in.
pub(super) async fn apply_acl(session: &mut Session, node: &Node) -> Result<()> {
    let mut pipeline = pipe();
    for (name, rules) in users_with_rules(node) {
        pipeline
            .cmd("ACL")
            .arg("SETUSER")
            .arg(name)
            .arg("reset")
            .arg(rules.split_whitespace().collect::<Vec<_>>());
    }
    add_replication_login(&mut pipeline, node);
    session.query_pipeline::<()>("setting up its accounts", &pipeline).await
}

/// Adds the commands that set the login with which a replica connects to its primary.
pub(super) fn add_replication_login(commands: &mut Pipeline, node: &Node) {
    commands.cmd("CONFIG").arg("SET").arg("masteruser").arg(REPLICATION_USER).ignore();
    commands
        .cmd("CONFIG")
        .arg("SET")
        .arg("masterauth")
        .arg(node.plan.accounts.replication.reveal())
        .ignore();
}

#[async_trait]
impl AccountManager for RedisFamily {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: DEFAULT_USER.into(), password, database: None }
    }

    /// Writes the files first, so that a restart in between cannot bring an old password back.
    async fn ensure(&self, node: &Node) -> Result<()> {
        let mut session = admin_session(node).await?;
        node.put_files(files(node)).await?;
        apply_acl(&mut session, node).await
    }

    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        let mut refuse = pipe();
        for name in node
            .plan
            .accounts
            .users
            .iter()
            .map(|account| account.user.name.as_str())
            .chain([DEFAULT_USER])
        {
            refuse.cmd("ACL").arg("SETUSER").arg(name).arg("off").ignore();
            refuse.cmd("CLIENT").arg("KILL").arg("USER").arg(name).ignore();
        }
        admin_session(node).await?.query_pipeline("refusing clients", &refuse).await
    }
}
