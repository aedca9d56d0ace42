//! Redis, Valkey and KeyDB: one engine under three names. They differ in what their programs and their
//! package's user are called, and KeyDB in what [`keydb`] says; replication, persistence and commands are the same.
//!
//! Three ideas carry this folder. **The role lies beside the append-only log**, as a file that the
//! configuration includes: a server whose log was lost has lost its role too and refuses to start,
//! instead of coming up empty and having its replicas copy the emptiness. **A backup is the
//! replication stream**: we attach as a replica that wants the snapshot alone. **A restored file
//! becomes a log before it is served**, because a server that keeps a log ignores the snapshot
//! file and would start with nothing.

mod accounts;
mod assertion_queries;
mod capture;
mod comparison;
mod config;
mod connect;
mod console;
mod discover;
pub(crate) mod dragonfly;
mod extract;
mod failover;
mod hold;
mod info;
mod key_counts;
mod keydb;
mod migration;
mod parameters;
mod patient;
mod probe;
mod rdb;
mod replicate;
mod restore;
mod role;
mod sessions;
mod sizing;
mod stream;
mod values;
mod walk;

use crate::common::version_key;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    console::Console,
    engine::{
        AccountKeeper, AssertionQueries, Backups, Chunking, Configured, Consistency, Engine, Failover, Info, Installed, Need, Node,
        Service, Share, Target, Upstream,
    },
    extract::Extract,
    migration::Migration,
    progress::Progress,
    runtime::Runtime,
    upgrade::same_series,
};
use mainstay_model::{
    Time,
    backup::Facts,
    cluster::Mode,
    engine::{EngineCategory, Parameter, RecommendedSetting},
    node::Observed,
};
use std::{collections::BTreeMap, path::PathBuf};

/// What tells the members of the family apart.
pub(crate) struct Flavour {
    /// The engine's name, and what its programs' names begin with.
    name: &'static str,
    /// As `--version` says it first.
    title: &'static str,
    purpose: &'static str,
    install_hint: &'static str,
    install_command: &'static str,
    /// The field of `INFO` that holds the member's own version.
    version_field: &'static str,
    /// OS users to run as, the first that exists.
    users: &'static [&'static str],
    /// The first version with snapshots for replicas that want nothing else, and except in KeyDB with a log in several files.
    oldest: [u32; 2],
}

const REDIS: Flavour = Flavour {
    name: "redis",
    title: "Redis",
    purpose: "Data in memory with very fast access: caches, sessions, queues and counters.",
    install_hint: "install the package redis-server (7.0 or later) from your distribution or from packages.redis.io",
    install_command: "sudo apt install redis-server",
    version_field: "redis_version",
    users: &["redis", "valkey", "nobody"],
    oldest: [7, 0],
};

const VALKEY: Flavour = Flavour {
    name: "valkey",
    title: "Valkey",
    purpose: "Open-source successor of Redis, for the same clients: caches, sessions, queues and counters.",
    install_hint: "install the package valkey-server from your distribution (Debian 12: from backports), or unpack it and give Mainstay \
                   its folder",
    install_command: "sudo apt install valkey-server",
    version_field: "valkey_version",
    users: &["valkey", "redis", "nobody"],
    oldest: [7, 2],
};

impl Flavour {
    /// The default of the `lazyfree` settings, which Valkey 8 turned around.
    fn frees_lazily(&self, version: &str) -> &'static str {
        let turned = self.name == VALKEY.name && version_key(version) >= vec![8];
        if turned { "yes" } else { "no" }
    }
}

pub(crate) struct RedisFamily {
    flavour: &'static Flavour,
}

impl RedisFamily {
    pub(crate) const REDIS: RedisFamily = RedisFamily { flavour: &REDIS };
    pub(crate) const VALKEY: RedisFamily = RedisFamily { flavour: &VALKEY };
    pub(crate) const KEYDB: RedisFamily = RedisFamily { flavour: &keydb::FLAVOUR };

    fn is_keydb(&self) -> bool {
        self.flavour.name == keydb::FLAVOUR.name
    }
}

#[async_trait]
impl Engine for RedisFamily {
    fn info(&self) -> Info {
        Info {
            name: self.flavour.name,
            title: self.flavour.title,
            category: EngineCategory::Caches,
            purpose: self.flavour.purpose,
            default_port: 6379,
            modes: if self.is_keydb() { &Mode::ALL } else { &[Mode::Single, Mode::PrimaryReplica] },
            install_hint: self.flavour.install_hint,
            install_command: self.flavour.install_command,
            // A snapshot is written in the order of a hash table: little of it stays where it was,
            // so that small chunks would cost their index and find nothing.
            chunking: Chunking::Fixed(1024 * 1024),
            url_scheme: "redis",
            tls_url: "rediss://{}",
            download_extension: "rdb",
        }
    }

    fn experimental(&self) -> Option<&'static str> {
        self.is_keydb().then_some(keydb::TESTED)
    }

    fn reads_backups_of(&self) -> &'static [&'static str] {
        if self.flavour.name == VALKEY.name { &[keydb::NAME] } else { &[] }
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed> {
        discover::discover(self.flavour, runtime, extra).await
    }

    /// Each reads the files of all that came before it.
    fn serves_data_of(&self, from: &str, to: &str) -> bool {
        same_series(from, to, 0)
    }

    fn parameters(&self, version: &str) -> Vec<Parameter> {
        let all = parameters::all(self.flavour.frees_lazily(version)).into_iter();
        all.filter(|parameter| !self.is_keydb() || keydb::knows(&parameter.name)).collect()
    }

    fn needs(&self, _version: &str, settings: &BTreeMap<String, String>) -> Vec<Need> {
        sizing::needs(settings)
    }

    fn refusal(&self, why: &str) -> Vec<u8> {
        format!("-ERR {why}\r\n").into()
    }

    fn suits(&self, facts: &Facts, target: &Target<'_>) -> Result<Vec<String>> {
        Ok(facts.memory_bytes.and_then(|bytes| sizing::becomes(bytes, target.settings)).into_iter().collect())
    }

    fn recommended(&self, _version: &str, share: &Share) -> Vec<RecommendedSetting> {
        sizing::recommended(share)
    }

    async fn startable(&self, node: &Node) -> Result<Node> {
        keydb::drop_half_copy(node).await.map(|()| node.clone())
    }

    async fn started(&self, node: &Node) -> Result<()> {
        keydb::save_first_snapshot(node).await
    }

    fn service(&self, node: &Node) -> Service {
        config::service(self.flavour, node)
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        replicate::bootstrap(node).await
    }

    async fn join(&self, node: &Node, upstream: &Upstream, _progress: &Progress) -> Result<()> {
        replicate::join(node, upstream).await
    }

    async fn settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        config::settings(self.flavour, node).await
    }

    async fn probe(&self, node: &Node, now: Time) -> Observed {
        probe::probe(node, now).await
    }

    async fn configure(&self, node: &Node) -> Result<Configured> {
        config::configure(self.flavour, node).await
    }

    fn sessions(&self) -> Option<&dyn mainstay_drivers::sessions::Sessions> {
        (!self.is_keydb()).then_some(self)
    }
    fn failover(&self) -> Option<&dyn Failover> {
        Some(self)
    }
    fn backups(&self) -> Option<&dyn Backups> {
        Some(self)
    }
    fn accounts(&self) -> Option<&dyn AccountKeeper> {
        Some(self)
    }
    fn consistency(&self) -> Option<&dyn Consistency> {
        Some(self)
    }
    fn assertion_queries(&self) -> Option<&dyn AssertionQueries> {
        Some(self)
    }
    fn console(&self) -> Option<&dyn Console> {
        Some(self)
    }
    fn migration(&self) -> Option<&dyn Migration> {
        (!self.is_keydb()).then_some(self)
    }
    fn extract(&self) -> Option<&dyn Extract> {
        (!self.is_keydb()).then_some(self)
    }
    fn multi_primary(&self) -> Option<&dyn mainstay_drivers::multi_primary::MultiPrimary> {
        self.is_keydb().then_some(self)
    }
}
