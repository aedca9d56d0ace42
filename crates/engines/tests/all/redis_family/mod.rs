//! Tests Redis and Valkey with real servers: deploy, accounts, replicate, switch over, back up,
//! restore.
//!
//! Every test runs for each member of the family that this machine has, also in the folders named
//! by `MAINSTAY_ENGINE_DIRS` and in `.deps/valkey`.

mod accounts;
mod backups;
mod dragonfly;
mod dragonfly_migration;
mod experimental;
mod keep_alive;
mod moves;
mod replication;
mod settings;

use crate::support::{
    fixture::{Fixture, FixtureOptions, as_peer, engine_dirs, instance_id, readable_temp_dir},
    runtime::{TestRuntime, os_user_ids},
};
use mainstay_drivers::{
    engine::*,
    progress::Progress,
    runtime::{Runtime, StopMode},
    storage::{SnapshotSource, SourceEntryKind},
};
use mainstay_model::{
    ErrorKind, Secret,
    backup::{BackupMetadata, Check},
    node::{EngineState, NodeRole},
};
use mainstay_testkit::{eventually, saw};
use rand::{Rng, SeedableRng, rngs::StdRng};
use redis::{FromRedisValue, RedisResult, aio::MultiplexedConnection, cmd};
use std::{
    io::Read,
    os::unix::fs::PermissionsExt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

const USER_PASSWORD: &str = "pä'ss \"w\\ord#1";

const OPTIONS: FixtureOptions = FixtureOptions {
    user_password: USER_PASSWORD,
    replication_password: "repl \"secret\\",
    prepares_start: false,
    waits_for_link: true,
};

/// Returns a fixture each for the newest Redis and Valkey, and reports one that is missing.
async fn redis_fixtures() -> Vec<Fixture> {
    let mut fixtures = vec![];
    for name in ["redis", "valkey"] {
        match Fixture::discover(name, &engine_dirs(&["valkey"]), OPTIONS).await.into_iter().next() {
            Some(fixture) => fixtures.push(fixture),
            None => mainstay_testkit::missing(&format!(
                "{name}: not on this machine; scripts/fetch.sh valkey .deps/valkey unpacks Valkey"
            )),
        }
    }
    assert!(!fixtures.is_empty(), "neither Redis nor Valkey is on this machine");
    fixtures
}

impl Fixture {
    /// Takes a backup, and writes it to `dump.rdb` in the directory `into`.
    async fn capture_rdb(
        &self,
        node: &Node,
        into: &Path,
    ) -> mainstay_model::Result<BackupMetadata> {
        let source = self.backups().capture(node, &Progress::default()).await?;
        let into = into.to_owned();
        tokio::task::spawn_blocking(move || write_rdb(source, &into)).await.unwrap()
    }

    /// Restores `dump.rdb` from `backup_dir` to a new node. Returns the stopped node and the
    /// checks.
    async fn restore_rdb(
        &self,
        backup_dir: &Path,
        metadata: &BackupMetadata,
        cluster: &str,
    ) -> (Node, Vec<Check>) {
        let node = self.node(cluster, 1);
        let isolated = Node {
            exposure: Exposure::Isolated,
            paths: NodePaths { data: node.paths.root.join("restored"), ..node.paths.clone() },
            ..node.clone()
        };
        std::fs::create_dir_all(&isolated.paths.data).unwrap();
        std::fs::copy(backup_dir.join("dump.rdb"), isolated.paths.data.join("dump.rdb")).unwrap();
        let mut checks = self.backups().prepare_restore(&isolated, metadata).await.unwrap();
        if checks.iter().all(|check| check.ok) {
            self.start(&isolated).await;
            checks.extend(self.backups().check_restore(&isolated, metadata).await.unwrap());
            let again = self.backups().check_restore(&isolated, metadata).await.unwrap();
            assert!(checks.ends_with(&again), "a second check finds the same");
            checks.extend(self.backups().run_test_checks(&isolated, metadata).await.unwrap());
            self.stop(&isolated).await;
            self.backups().finish_restore(&isolated).await.unwrap();
            std::fs::rename(&isolated.paths.data, &node.paths.data).unwrap();
        }
        (node, checks)
    }
}

fn write_rdb(
    mut source: Box<dyn SnapshotSource>,
    into: &Path,
) -> mainstay_model::Result<BackupMetadata> {
    let entry = source.next().unwrap()?;
    assert_eq!((entry.path.as_path(), entry.mode), (Path::new("dump.rdb"), 0o600));
    let SourceEntryKind::File { size: None, may_vanish: false, open, .. } = entry.kind else {
        panic!("not a stream")
    };
    std::fs::create_dir_all(into).unwrap();
    let mut reader = open()?;
    let mut file = std::fs::File::create(into.join("dump.rdb")).unwrap();
    std::io::copy(&mut reader, &mut file)?;
    assert!(source.next().is_none());
    source.finish()
}

async fn connect(
    addr: redis::ConnectionAddr,
    user: &str,
    password: &str,
) -> RedisResult<MultiplexedConnection> {
    use redis::IntoConnectionInfo;
    let login = redis::RedisConnectionInfo::default().set_username(user).set_password(password);
    let client = redis::Client::open(addr.into_connection_info()?.set_redis_settings(login))?;
    let config =
        redis::AsyncConnectionConfig::new().set_response_timeout(Some(Duration::from_secs(20)));
    client.get_multiplexed_async_connection_with_config(&config).await
}

async fn login(node: &Node, user: &str, password: &str) -> RedisResult<MultiplexedConnection> {
    connect(
        redis::ConnectionAddr::Tcp(node.plan.address.to_string(), node.plan.port),
        user,
        password,
    )
    .await
}

/// Connects as the cluster's user.
async fn client(node: &Node) -> MultiplexedConnection {
    login(node, "default", node.plan.accounts.user.password.reveal()).await.unwrap()
}

/// Runs a command whose words are separated by spaces.
async fn try_run<T: FromRedisValue>(
    connection: &mut MultiplexedConnection,
    words: &str,
) -> RedisResult<T> {
    let mut words = words.split(' ');
    let mut command = cmd(words.next().unwrap());
    for word in words {
        command.arg(word);
    }
    command.query_async(connection).await
}

/// Runs a command as the cluster's user, on a new connection.
async fn run<T: FromRedisValue + std::fmt::Debug>(node: &Node, words: &str) -> T {
    saw(try_run(&mut client(node).await, words).await.unwrap())
}

/// Runs a command as Mainstay's administrator, on a new connection.
async fn run_as_admin<T: FromRedisValue>(node: &Node, words: &str) -> T {
    let mut connection = login(node, "mainstay", node.plan.accounts.admin.reveal()).await.unwrap();
    try_run(&mut connection, words).await.unwrap()
}

/// Returns one field of `INFO`, or an empty text if it is missing.
async fn info_field(node: &Node, key: &str) -> String {
    let text: String = run_as_admin(node, "INFO").await;
    saw(text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(':')))
        .unwrap_or("")
        .to_string()
}

fn failed_checks(checks: &[Check]) -> Vec<&Check> {
    checks.iter().filter(|check| !check.ok).collect()
}

/// Writes this many keys of 1 MiB that cannot be compressed.
async fn fill_with_noise(node: &Node, megabytes: usize) {
    let mut connection = client(node).await;
    for n in 0..megabytes {
        let mut noise = vec![0; 1 << 20];
        StdRng::seed_from_u64(mainstay_testkit::next_seed()).fill_bytes(&mut noise);
        cmd("SET")
            .arg(format!("noise:{n}"))
            .arg(noise)
            .query_async::<()>(&mut connection)
            .await
            .unwrap();
    }
}
