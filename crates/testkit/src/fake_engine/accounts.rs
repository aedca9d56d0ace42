//! Accounts of the fake engine, and refusing client connections.

use super::{FakeEngine, REFUSES, Style, accounts_of};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountManager, Node},
};
use mainstay_model::{ClusterName, Error, Secret, credentials::Credentials};

#[async_trait]
impl AccountManager for FakeEngine {
    fn credentials_for(&self, cluster: &ClusterName, password: Secret) -> Credentials {
        match self.style {
            Style::Pausing => Credentials { user: "default".into(), password, database: None },
            Style::Halting => Credentials {
                user: cluster.identifier(),
                password,
                database: Some(cluster.identifier()),
            },
        }
    }

    async fn ensure(&self, node: &Node) -> Result<()> {
        self.faults.before("engine.accounts").await?;
        let server = self
            .server_on(&node.paths.data)
            .ok_or_else(|| Error::unavailable("connect".into(), "connection refused"))?;
        self.change(&server.data, |db| {
            if db.upstream.is_none() || self.style == Style::Pausing {
                db.accounts = accounts_of(node);
            }
        })?;
        // Galera and etcd replicate a change of the accounts like any other write.
        for member in self.member_dirs(&server.id) {
            self.change(&member, |db| db.accounts = accounts_of(node))?;
        }
        self.runtime.remember(&server.id, REFUSES, None);
        self.faults.after("engine.accounts")
    }

    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        self.faults.before("engine.refuse_clients").await?;
        let server = self
            .server_on(&node.paths.data)
            .ok_or_else(|| Error::unavailable("connect".into(), "connection refused"))?;
        self.runtime.remember(&server.id, REFUSES, Some("yes"));
        self.faults.after("engine.refuse_clients")
    }
}
