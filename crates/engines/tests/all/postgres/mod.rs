//! Tests PostgreSQL with a real server: deploy, replicate, switch over, back up, restore.

mod backups;
mod common_objects;
mod dumps;
mod extract;
mod handover;
mod lifecycle;
mod lost_transactions;
mod maintenance;
mod migration;
mod privileges;
mod settings;

use crate::support::fixture::{Fixture, FixtureOptions, as_peer, instance_id};
use mainstay_drivers::{
    engine::*,
    progress::Progress,
    runtime::{InstanceState, Runtime, StopMode},
    storage::{SnapshotSource, SourceEntryKind},
};
use mainstay_model::{
    Secret, Time,
    backup::{BackupMetadata, Check},
    node::{EngineState, NodeRole},
};
use mainstay_testkit::{eventually, saw};
use std::{
    io::Read,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio_postgres::{Client, NoTls};

const OPTIONS: FixtureOptions = FixtureOptions {
    user_password: "pä'ss:w\\ord",
    replication_password: "repl:\\secret",
    prepares_start: false,
    waits_for_link: false,
};

/// Returns a fixture for the newest PostgreSQL that is installed on this machine.
async fn postgres_fixture() -> Fixture {
    let fixtures = Fixture::discover("postgres", &[], OPTIONS).await;
    fixtures.into_iter().next().expect("PostgreSQL is installed")
}

impl Fixture {
    /// Reads a backup as a storage does, and writes its files to `into` as a restore does.
    async fn store_backup(
        &self,
        source: Box<dyn SnapshotSource>,
        into: &Path,
    ) -> mainstay_model::Result<BackupMetadata> {
        let into = into.to_owned();
        let engine = self.engine.clone();
        tokio::task::spawn_blocking(move || write_backup_files(source, &into, engine.as_ref()))
            .await
            .unwrap()
    }
}

fn write_backup_files(
    mut source: Box<dyn SnapshotSource>,
    into: &Path,
    engine: &dyn Engine,
) -> mainstay_model::Result<BackupMetadata> {
    let mut last = PathBuf::new();
    while let Some(entry) = source.next() {
        let entry = entry?;
        assert!(entry.path > last, "{} comes after {}", entry.path.display(), last.display());
        last = entry.path.clone();
        let target = engine
            .capabilities()
            .backups
            .unwrap()
            .restored_path(&entry.path)
            .map(|path| into.join(path));
        match (entry.kind, target) {
            (SourceEntryKind::Dir, target) => {
                std::fs::create_dir_all(target.unwrap_or(into.to_owned())).unwrap()
            }
            (SourceEntryKind::Symlink { .. }, _) => panic!("a link"),
            (SourceEntryKind::File { size, may_vanish, open, .. }, target) => {
                let mut reader = match open() {
                    Err(e) if may_vanish && e.kind() == std::io::ErrorKind::NotFound => continue,
                    other => other?,
                };
                let mut bytes = vec![];
                reader.read_to_end(&mut bytes)?;
                assert_eq!(size, Some(bytes.len() as u64), "{}", entry.path.display());
                std::fs::write(target.unwrap(), bytes).unwrap();
            }
        }
    }
    source.finish()
}

async fn login(
    node: &Node,
    user: &str,
    password: &str,
    database: &str,
) -> Result<Client, tokio_postgres::Error> {
    let mut config = tokio_postgres::Config::new();
    config
        .host(node.plan.address.to_string())
        .port(node.plan.port)
        .user(user)
        .password(password)
        .dbname(database);
    let (client, connection) = config.connect(NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Connects as the cluster's user.
async fn client(node: &Node) -> Client {
    let user = &node.plan.accounts.user;
    login(node, &user.user, user.password.reveal(), user.database.as_deref().unwrap())
        .await
        .unwrap()
}

async fn admin(node: &Node) -> Client {
    admin_in(node, "postgres").await
}

/// Connects as Mainstay's administrator, on the node's socket.
async fn admin_in(node: &Node, database: &str) -> Client {
    let mut config = tokio_postgres::Config::new();
    config.host_path(&node.paths.sockets).port(node.plan.port).user("mainstay").dbname(database);
    config.password(node.plan.accounts.admin.reveal());
    let (client, connection) = config.connect(NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

/// Counts the rows of `table`, which may be followed by a `WHERE` clause. Returns -1 on an error.
async fn count(node: &Node, table: &str) -> i64 {
    saw(client(node)
        .await
        .query_one(&format!("SELECT count(*) FROM {table}"), &[])
        .await
        .map(|row| row.get(0)))
    .unwrap_or(-1)
}

fn assert_checks_pass(checks: &[Check]) {
    assert!(!checks.is_empty(), "{checks:?}");
    assert!(checks.iter().all(|check| check.ok), "{checks:?}");
}

/// Starts a primary with the empty tables `a` and `b`, and the filled unlogged table `u`.
async fn primary_with_tables(fixture: &Fixture) -> Node {
    let node = fixture.primary("source").await;
    let sql = "CREATE TABLE a (n int PRIMARY KEY, t text); CREATE TABLE b (n int); CREATE UNLOGGED TABLE u (n int);
               INSERT INTO u SELECT generate_series(1, 1000); ANALYZE";
    client(&node).await.batch_execute(sql).await.unwrap();
    node
}
