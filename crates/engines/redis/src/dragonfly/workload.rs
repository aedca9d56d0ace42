//! Sessions and statistics. The statistics have the same form as those of Redis, but `CLIENT LIST`
//! names neither users nor commands.

use super::Dragonfly;
use crate::{RedisFamily, connect::admin_session, names::DEFAULT_USER};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    workload::{ActivityCounters, StatementStats, WorkloadInspector},
};
use mainstay_model::{
    Error,
    workload::{DbSession, DbSessionState, LargestItems},
};
use redis::cmd;
use std::collections::HashMap;

/// Commands that Mainstay and replicas send all the time, in addition to those for Redis.
const INTERNAL_COMMANDS: [&str; 2] = ["dfly", "save"];

/// Parses a line of `CLIENT LIST`. `None` for the sessions of Mainstay and of replicas.
fn parse_client(node: &Node, line: &str) -> Option<DbSession> {
    let fields: HashMap<&str, &str> =
        line.split(' ').filter_map(|field| field.split_once('=')).collect();
    let text = |name: &str| {
        fields.get(name).filter(|value| !value.is_empty()).map(|value| value.to_string())
    };
    let peer = text("addr").filter(|address| address != "unix-domain-socket")?;
    let flags = text("flags").unwrap_or_default();
    let application = text("name");
    // The flag `M` marks a replica's connection to its primary.
    if flags.contains('M') || application.as_ref().is_some_and(|name| name.starts_with("repl_")) {
        return None;
    }
    let is_blocked = flags.contains('b');
    Some(DbSession {
        node: node.plan.name.clone(),
        id: text("id")?.parse().ok()?,
        user: DEFAULT_USER.into(),
        database: text("db"),
        application,
        client: None,
        peer: Some(peer),
        state: if is_blocked { DbSessionState::Active } else { DbSessionState::Idle }.into(),
        wait: is_blocked.then(|| "blocking command".into()),
        seconds: text("idle")?.parse().ok()?,
        transaction_seconds: None,
        query: None,
        blocked_by: vec![],
        blocked_by_prepared: false,
    })
}

#[async_trait]
impl WorkloadInspector for Dragonfly {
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
        if !terminates {
            let message = "Dragonfly cannot cancel a command; terminate the session instead";
            return Err(Error::invalid("session", message));
        }
        let mut session = admin_session(node).await?;
        session
            .query::<()>("ending the session", cmd("CLIENT").arg("KILL").arg("ID").arg(id))
            .await?;
        Ok(true)
    }

    async fn statement_stats(&self, node: &Node) -> Result<StatementStats> {
        let mut stats = RedisFamily::REDIS.statement_stats(node).await?;
        if let StatementStats::Recorded { all, .. } = &mut stats {
            all.retain(|command| !INTERNAL_COMMANDS.contains(&command.id.as_str()));
        }
        Ok(stats)
    }

    async fn largest(&self, node: &Node) -> Result<LargestItems> {
        RedisFamily::REDIS.largest(node).await
    }

    async fn counters(&self, node: &Node) -> Result<ActivityCounters> {
        RedisFamily::REDIS.counters(node).await
    }

    async fn data_bytes(&self, node: &Node) -> Result<u64> {
        RedisFamily::REDIS.data_bytes(node).await
    }
}
