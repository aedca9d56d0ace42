//! The names and versions in which Redis, Valkey and KeyDB differ.

use mainstay_drivers::install::{Distribution, DistroPackages};
use mainstay_engine_support::version_key;

/// Describes one of the three engines.
pub(crate) struct Flavour {
    /// The engine's name, which is also the prefix of its programs' names.
    pub name: &'static str,
    /// The first word that `--version` prints.
    pub title: &'static str,
    pub purpose: &'static str,
    pub install_hint: &'static str,
    pub packages: DistroPackages,
    /// The field of `INFO` that holds the engine's own version.
    pub version_field: &'static str,
    /// The OS users to run as. The first one that exists is used.
    pub os_users: &'static [&'static str],
    /// The oldest supported version: the first with `REPLCONF rdb-only` and, except in KeyDB, with
    /// a multi-part append-only file.
    pub oldest_version: [u32; 2],
}

pub(super) const REDIS: Flavour = Flavour {
    name: "redis",
    title: "Redis",
    purpose: "Data in memory with very fast access: caches, sessions, queues and counters.",
    install_hint: "install Redis 7.0 or later from packages.redis.io",
    packages: DistroPackages { names: "redis-server", distributions: Distribution::ALL },
    version_field: "redis_version",
    os_users: &["redis", "valkey", "nobody"],
    oldest_version: [7, 0],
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
    os_users: &["valkey", "redis", "nobody"],
    oldest_version: [7, 2],
};

impl Flavour {
    /// Returns the default of the `lazyfree` settings, which Valkey 8 changed to `yes`.
    pub(crate) fn lazyfree_default(&self, version: &str) -> &'static str {
        let is_lazy = self.name == VALKEY.name && version_key(version) >= vec![8];
        if is_lazy { "yes" } else { "no" }
    }
}
