//! Accounts and permissions. The cluster's user can use all data, but cannot change what Mainstay
//! manages: replication roles, persistence, accounts, and the server's files and settings.
//!
//! Commands are denied by ACL category, so that new administrative commands of later versions are
//! denied too; harmless ones are allowed again by name. ACLs do not replicate, so they are set on
//! every node.

use crate::{
    RedisFamily,
    access_list::users,
    config::files,
    connect::{Session, admin},
    names::{REPLICATION, USER},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountManager, Node},
};
use mainstay_model::{ClusterName, Secret, credentials::Credentials};
use redis::{Pipeline, pipe};

/// Tells a running server the same. `reset` and the new rules are one command: no session ever sees
/// the moment between, and sessions that are logged in stay.
pub(super) async fn tell(session: &mut Session, node: &Node) -> Result<()> {
    let mut all = pipe();
    for (name, rules) in users(node) {
        all.cmd("ACL")
            .arg("SETUSER")
            .arg(name)
            .arg("reset")
            .arg(rules.split_whitespace().collect::<Vec<_>>());
    }
    log_in_upstream(&mut all, node);
    session.ask_all::<()>("setting up its accounts", &all).await
}

pub(super) fn log_in_upstream(commands: &mut Pipeline, node: &Node) {
    commands.cmd("CONFIG").arg("SET").arg("masteruser").arg(REPLICATION).ignore();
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
        Credentials { user: USER.into(), password, database: None }
    }

    /// The files come first: a restart in between must not bring an old password back.
    async fn ensure(&self, node: &Node) -> Result<()> {
        let mut session = admin(node).await?;
        node.put_files(files(node)).await?;
        tell(&mut session, node).await
    }

    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        let mut refuse = pipe();
        for name in
            node.plan.accounts.users.iter().map(|account| account.user.name.as_str()).chain([USER])
        {
            refuse.cmd("ACL").arg("SETUSER").arg(name).arg("off").ignore();
            refuse.cmd("CLIENT").arg("KILL").arg("USER").arg(name).ignore();
        }
        admin(node).await?.ask_all("refusing clients", &refuse).await
    }
}
