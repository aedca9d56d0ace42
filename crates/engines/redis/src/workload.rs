//! Reports a server's clients, the time spent in each command, and the largest keys.

use crate::{
    RedisFamily,
    browse::describe_keys,
    connect::admin_session,
    info::Info,
    names::{ADMIN_USER, REPLICATION_USER},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    workload::{ActivityCounters, StatementStats, WorkloadInspector},
};
use mainstay_model::workload::{DbSession, DbSessionState, LargeItem, LargestItems, QueryStats};
use redis::cmd;
use std::collections::{HashMap, HashSet};

/// How many keys are sampled to find the largest.
const SAMPLE_KEYS: u64 = 50_000;
/// Commands that Mainstay and replicas send all the time, which the statistics leave out.
const INTERNAL_COMMANDS: [&str; 14] = [
    "cluster",
    "migrate",
    "restore-asking",
    "acl",
    "auth",
    "client",
    "config",
    "info",
    "memory",
    "ping",
    "psync",
    "replconf",
    "role",
    "slowlog",
];

/// Parses a line of `CLIENT LIST`. `None` for the sessions of Mainstay and of replicas.
fn parse_client(node: &Node, line: &str) -> Option<DbSession> {
    let fields: HashMap<&str, &str> =
        line.split(' ').filter_map(|field| field.split_once('=')).collect();
    let text = |name: &str| {
        fields
            .get(name)
            .filter(|value| !["", "NULL"].contains(value))
            .map(|value| value.to_string())
    };
    let flags = text("flags")?;
    let is_blocked = flags.contains('b');
    let is_in_transaction = flags.contains('x');
    let state = if is_blocked {
        DbSessionState::Active
    } else if is_in_transaction {
        DbSessionState::IdleInTransaction
    } else {
        DbSessionState::Idle
    };
    let user = text("user")
        .filter(|user| ![ADMIN_USER, REPLICATION_USER, "(superuser)"].contains(&user.as_str()))?;
    Some(DbSession {
        node: node.plan.name.clone(),
        id: text("id")?.parse().ok()?,
        user,
        database: text("db"),
        application: text("name"),
        client: None,
        // The address of a client on a Unix socket is a path.
        peer: text("addr").filter(|address| !address.starts_with('/')),
        state: state.into(),
        wait: is_blocked.then(|| "blocking command".into()),
        seconds: text("idle")?.parse().ok()?,
        transaction_seconds: None,
        query: text("cmd").map(|command| command.replace('|', " ").to_uppercase()),
        blocked_by: vec![],
        blocked_by_prepared: false,
    })
}

#[async_trait]
impl WorkloadInspector for RedisFamily {
    async fn sessions(&self, node: &Node) -> Result<Vec<DbSession>> {
        let list: String = admin_session(node)
            .await?
            .query("listing the clients", cmd("CLIENT").arg("LIST"))
            .await?;
        Ok(list.lines().filter_map(|line| parse_client(node, line)).collect())
    }

    async fn end_session(&self, node: &Node, id: u64, terminates: bool) -> Result<bool> {
        if self.sessions(node).await?.iter().all(|session| session.id != id) {
            return Ok(false);
        }
        let end = if terminates {
            cmd("CLIENT").arg("KILL").arg("ID").arg(id).clone()
        } else {
            cmd("CLIENT").arg("UNBLOCK").arg(id).arg("ERROR").clone()
        };
        admin_session(node).await?.query::<()>("ending the session", &end).await.map(|()| true)
    }

    async fn statement_stats(&self, node: &Node) -> Result<StatementStats> {
        let info = Info::parse(
            &admin_session(node)
                .await?
                .query::<String>("reading its statistics", cmd("INFO").arg("all"))
                .await?,
        );
        let stats = |(command, calls, micros): (&str, u64, u64)| QueryStats {
            id: command.into(),
            query: Some(command.replace('|', " ").to_uppercase()),
            calls,
            total_seconds: micros as f64 / 1e6,
            ..QueryStats::default()
        };
        let all = info
            .commands()
            .filter(|(command, ..)| {
                !INTERNAL_COMMANDS.contains(&command.split('|').next().unwrap_or_default())
            })
            .map(stats)
            .collect();
        Ok(StatementStats::Recorded {
            all,
            // A server that reports no uptime must not count as recently started.
            uptime_seconds: info.number("uptime_in_seconds").unwrap_or(f64::MAX),
        })
    }

    /// Measures all keys, or about `SAMPLE_KEYS` of them if there are more. Each database gets a
    /// part of the sample in proportion to its number of keys.
    async fn largest(&self, node: &Node) -> Result<LargestItems> {
        let mut session = admin_session(node).await?;
        let mut largest = LargestItems::default();
        let mut scanned = 0;
        let info = session.info().await?;
        for (database, counts) in info.keyspace() {
            session.query::<()>("selecting a database", cmd("SELECT").arg(database)).await?;
            let mut cursor = 0;
            let scan_limit = scanned + (counts.keys * SAMPLE_KEYS).div_ceil(info.keys().max(1));
            loop {
                let (next, keys): (u64, Vec<Vec<u8>>) = session
                    .query("listing the keys", cmd("SCAN").arg(cursor).arg("COUNT").arg(500))
                    .await?;
                cursor = next;
                scanned += keys.len() as u64;
                largest.items.extend(describe_keys(&mut session, &keys).await?.into_iter().map(
                    |key| {
                        let size_bytes = key.size_bytes.unwrap_or_default();
                        LargeItem {
                            database: database.to_string(),
                            name: Some(key.name),
                            kind: key.kind,
                            size_bytes,
                            rows: None,
                        }
                    },
                ));
                // `SCAN` can return a key twice.
                let mut listed = HashSet::new();
                largest
                    .items
                    .retain(|item| listed.insert((item.database.clone(), item.name.clone())));
                largest.keep_largest();
                if cursor == 0 {
                    break;
                }
                if scanned >= scan_limit && info.keys() > SAMPLE_KEYS {
                    largest.note = Some(format!(
                        "only a sample of about {SAMPLE_KEYS} of the {} keys was measured",
                        info.keys()
                    ));
                    break;
                }
            }
        }
        Ok(largest)
    }

    async fn counters(&self, node: &Node) -> Result<ActivityCounters> {
        let info = admin_session(node).await?.info().await?;
        let [operations, cache_hits, cache_misses] =
            ["total_commands_processed", "keyspace_hits", "keyspace_misses"]
                .map(|name| info.number(name).unwrap_or(0));
        Ok(ActivityCounters {
            operations,
            cache_hits,
            cache_misses,
            evictions: info.number("evicted_keys"),
            expirations: info.number("expired_keys"),
            rejected_connections: info.number("rejected_connections"),
            ..ActivityCounters::default()
        })
    }

    async fn data_bytes(&self, node: &Node) -> Result<u64> {
        Ok(admin_session(node).await?.info().await?.number("used_memory").unwrap_or(0))
    }
}
