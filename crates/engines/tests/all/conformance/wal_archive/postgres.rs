//! Tests how PostgreSQL's changes are read from its WAL, and how one is undone.

mod list;
mod undo;

use super::{ensure_archiving, now, wait_for_spool};
use crate::conformance::fixture::{Fixture, on_every_version};
use mainstay_drivers::{
    changes::ChangeLog,
    engine::{Exposure, Node},
    wal_archive::{SpoolEnd, WalArchiver},
};
use mainstay_model::change::Change;
use std::{path::PathBuf, sync::mpsc};
use tokio_postgres::{Client, NoTls};

/// A primary whose WAL is received and read.
struct Cluster<'a> {
    fixture: &'a Fixture,
    archiver: &'a dyn WalArchiver,
    log: &'a dyn ChangeLog,
    node: Node,
    spool: PathBuf,
    state: Option<Vec<u8>>,
}

async fn on_postgres(case: impl AsyncFn(Cluster<'_>)) {
    on_every_version(async |fixture| {
        if fixture.engine.info().name == "postgres" {
            case(Cluster::start(fixture).await).await;
        }
    })
    .await;
}

/// Connects as the administrator, with the ordinary search path.
async fn admin(node: &Node, database: &str) -> Client {
    let port = if node.exposure == Exposure::Isolated { 1 } else { node.plan.port };
    let mut config = tokio_postgres::Config::new();
    config.host_path(&node.paths.sockets).port(port).user("mainstay").dbname(database);
    config.password(node.plan.accounts.admin.reveal()).options("-c search_path=public");
    let (client, connection) = config.connect(NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

async fn run(client: &Client, statements: &str) {
    client.batch_execute(statements).await.unwrap_or_else(|e| panic!("{statements}: {e:?}"));
}

impl<'a> Cluster<'a> {
    async fn start(fixture: &'a Fixture) -> Cluster<'a> {
        let archiver = fixture.engine.capabilities().wal_archive.unwrap();
        let mut node = fixture.node("shop");
        node.plan.archives_wal = true;
        node.plan.settings.insert("max_prepared_transactions".into(), "5".into());
        fixture.bootstrap(&node).await;
        let spool = fixture.dir.path().join("spool");
        fixture.create_owned_dir(&spool).await;
        ensure_archiving(fixture, archiver, &node, &spool, true).await;
        Cluster { fixture, archiver, log: archiver.changes().unwrap(), node, spool, state: None }
    }

    async fn spool_end(&self) -> SpoolEnd {
        wait_for_spool(self.archiver, &self.node, &self.spool, now()).await
    }

    /// Returns the changes since the last call.
    async fn read(&mut self) -> Vec<Change> {
        let to = self.spool_end().await.position;
        let (sender, receiver) = mpsc::channel();
        let sink = Box::new(move |change| {
            sender.send(change).unwrap();
            Ok(())
        });
        let state = self.state.as_deref();
        let read = self.log.read_changes(&self.node, &self.spool, &to, state, sink).await;
        self.state = Some(read.unwrap());
        receiver.try_iter().collect()
    }

    async fn describe(&mut self, database: &str) -> Vec<String> {
        self.read().await.iter().map(|change| change.describe(Some(database))).collect()
    }
}
