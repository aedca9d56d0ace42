//! What tells Redis, Valkey and KeyDB apart.

use mainstay_drivers::install::{Distribution, DistroPackages};
use mainstay_engine_support::version_key;

/// What tells the members of the family apart.
pub(crate) struct Flavour {
    /// The engine's name, and what its programs' names begin with.
    pub name: &'static str,
    /// As `--version` says it first.
    pub title: &'static str,
    pub purpose: &'static str,
    pub install_hint: &'static str,
    pub packages: DistroPackages,
    /// The field of `INFO` that holds the member's own version.
    pub version_field: &'static str,
    /// OS users to run as, the first that exists.
    pub users: &'static [&'static str],
    /// The first version with snapshots for replicas that want nothing else, and except in KeyDB
    /// with a log in several files.
    pub oldest: [u32; 2],
}

pub(super) const REDIS: Flavour = Flavour {
    name: "redis",
    title: "Redis",
    purpose: "Data in memory with very fast access: caches, sessions, queues and counters.",
    install_hint: "install Redis 7.0 or later from packages.redis.io",
    packages: DistroPackages { names: "redis-server", distributions: Distribution::ALL },
    version_field: "redis_version",
    users: &["redis", "valkey", "nobody"],
    oldest: [7, 0],
};

pub(super) const VALKEY: Flavour = Flavour {
    name: "valkey",
    title: "Valkey",
    purpose: "Open-source successor of Redis, for the same clients: caches, sessions, queues and counters.",
    install_hint: "install Valkey 7.2 or later from valkey.io, with its programs in /usr/local/bin",
    packages: DistroPackages {
        names: "valkey-server",
        distributions: &[Distribution::Debian13, Distribution::Ubuntu2404],
    },
    version_field: "valkey_version",
    users: &["valkey", "redis", "nobody"],
    oldest: [7, 2],
};

impl Flavour {
    /// The default of the `lazyfree` settings, which Valkey 8 turned around.
    pub(crate) fn frees_lazily(&self, version: &str) -> &'static str {
        let turned = self.name == VALKEY.name && version_key(version) >= vec![8];
        if turned { "yes" } else { "no" }
    }
}
