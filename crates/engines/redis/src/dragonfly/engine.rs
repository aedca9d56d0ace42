//! Implements `Engine` for Dragonfly: its description, its capabilities, and delegation to the
//! other modules.

use super::{
    Dragonfly, NAME, config, failover,
    server::{info, save},
    snapshot_files,
};
use crate::{WIRE, connect::admin, info::Info as ServerInfo, names::USER, sizing};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{
        Abilities, AccountKeeper, Chunking, Configured, Engine, Exposure, Info, Installed, Node,
        Replicas, Server, Service, Settings, Upstream,
    },
    files,
    progress::Progress,
    runtime::Runtime,
};
use mainstay_engine_support::{
    at_start, data_lost, migrating::said, programs, remove_file, version_key, without_server,
};
use mainstay_model::{
    ClusterName, ErrorCode, Secret, Time,
    cluster::Mode,
    credentials::Credentials,
    engine::{EngineCategory, Parameter},
    health::Health,
    node::{EngineState, NodeRole, Observed, PositionUnit},
};
use redis::cmd;
use std::{collections::BTreeMap, path::PathBuf};

#[async_trait]
impl Engine for Dragonfly {
    fn info(&self) -> Info {
        Info {
            name: NAME,
            title: "Dragonfly",
            category: EngineCategory::Caches,
            purpose: "Data in memory for clients of Redis, served by all processors of a machine.",
            default_port: 6379,
            modes: &[Mode::Single, Mode::PrimaryReplica],
            install_hint: "install Dragonfly 1.37 or later from dragonflydb.io",
            chunking: Chunking::Fixed(1024 * 1024),
            url_scheme: "redis",
            tls_url: "rediss://{}",
            experimental: Some(
                "Its real server was never run. Backups, restores and promotions were tested against a stub of its commands, written after \
             its documentation and source.",
            ),
            wire: WIRE,
            client_family: "redis",
            download: "one .tar.zst file with the snapshot files",
            position_unit: PositionUnit::Changes,
            ..Info::DEFAULT
        }
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed> {
        programs(runtime, extra, (NAME, &["--version"]), version_in).await
    }

    async fn probe(&self, node: &Node, now: Time) -> Observed {
        match tokio::time::timeout(mainstay_drivers::engine::PROBE_TIMEOUT, look(node, now)).await {
            Ok(Ok(seen)) => seen,
            Ok(Err(e)) if e.code == ErrorCode::EngineUnreachable => without_server(node, now).await,
            Ok(Err(e)) => Observed::unknown(now, e.message),
            Err(_) => Observed::unknown(now, "the server does not answer"),
        }
    }

    async fn started(&self, node: &Node) -> Result<()> {
        if files::exists(node.paths.data.join(config::NEW)) {
            save(node, config::SNAPSHOT).await?;
        }
        remove_file(&node.paths.data.join(config::NEW)).await
    }

    fn abilities(&self) -> Abilities<'_> {
        Abilities {
            server: Some(self),
            replicas: Some(self),
            failover: Some(self),
            backups: Some(self),
            accounts: Some(self),
            ..Abilities::default()
        }
    }
}

#[async_trait]
impl Settings for Dragonfly {
    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        config::parameters()
    }

    async fn settings_warning(&self, node: &Node) -> Result<Option<String>> {
        let mut session = admin(node).await?;
        let evicts = node.plan.settings.get("cache_mode").is_some_and(|mode| mode == "on");
        let warning =
            sizing::lowered_limit(&info(&mut session).await?, &node.plan.settings, evicts);
        Ok(warning.map(|warning| format!("after the next restart: {warning}")))
    }

    async fn configure(&self, node: &Node) -> Result<Configured> {
        config::threads(node)?;
        at_start::configure(&config::parameters(), node).await
    }

    async fn settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        at_start::in_force(node).await
    }
}

#[async_trait]
impl Server for Dragonfly {
    /// Without a snapshot the server would start empty, and say nothing.
    async fn startable(&self, node: &Node) -> Result<Node> {
        let data = &node.paths.data;
        let summary = config::summary(node, config::SNAPSHOT);
        let role = files::read_to_string(data.join(config::ROLE))
            .map_err(|_| data_lost(node, &data.join(config::ROLE)))?;
        if node.exposure == Exposure::Served {
            config::threads(node)?;
            snapshot_files::complete(node).await?;
        }
        match role.contains("--replicaof")
            || files::exists(data.join(config::NEW))
            || files::is_file(&summary)
        {
            true => Ok(node.clone()),
            false => Err(data_lost(node, &summary)),
        }
    }

    fn service(&self, node: &Node) -> Service {
        config::service(node)
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        if files::is_file(node.paths.data.join(config::ROLE)) {
            Ok(())
        } else {
            config::begin_empty(node).await
        }
    }
}

#[async_trait]
impl Replicas for Dragonfly {
    async fn join(&self, node: &Node, upstream: &Upstream, _progress: &Progress) -> Result<()> {
        config::write_role(node, Some(upstream)).await
    }
}

#[async_trait]
impl AccountKeeper for Dragonfly {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: USER.into(), password, database: None }
    }

    /// The file comes first: a restart in between must not bring an old password back. `ACL LOAD`
    /// would end all sessions.
    async fn ensure(&self, node: &Node) -> Result<()> {
        node.put_files(vec![config::access_file(node)]).await?;
        let password = format!(">{}", node.plan.accounts.user.password.reveal());
        set_user(
            node,
            ["ON", "resetpass", &password]
                .into_iter()
                .chain(config::USER_COMMANDS.split(' '))
                .collect(),
        )
        .await
    }

    /// Open sessions lose their rights too.
    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        set_user(node, vec!["OFF", "-@ALL"]).await
    }
}

async fn set_user(node: &Node, rules: Vec<&str>) -> Result<()> {
    admin(node)
        .await?
        .ask("setting up its accounts", cmd("ACL").arg("SETUSER").arg(USER).arg(rules))
        .await
}

/// `dragonfly v1.37.1-ab12`, with colours where it has them. Before 1.37 a replica forgets its
/// position when it loses its primary, and could not be promoted.
fn version_in(said: &str) -> Option<String> {
    let digits = said.split('v').map(|rest| {
        rest.chars().take_while(|c| c.is_ascii_digit() || *c == '.').collect::<String>()
    });
    digits
        .into_iter()
        .find(|version| version.contains('.'))
        .filter(|version| version_key(version) >= vec![1, 37])
}

/// Only `BGSAVE` sets `rdb_last_bgsave_status`, and the last error stays after a success. Times are
/// whole seconds.
fn failed_snapshot(info: &ServerInfo) -> Option<String> {
    let failed = info.number::<u64>("last_failed_save").filter(|at| *at > 0)?;
    let error = said(info.text("last_error").unwrap_or_default());
    let sentence =
        format!("its last snapshot failed ({error}), so a restart would lose data; check the disk");
    (failed >= info.number("last_success_save").unwrap_or(0)).then_some(sentence)
}

async fn look(node: &Node, now: Time) -> Result<Observed> {
    let mut session = admin(node).await?;
    let info = info(&mut session).await?;
    let unknown = Observed { role: info.role(), ..Observed::unknown(now, "") };
    if !info.is("loading", "0") {
        return Ok(Observed {
            state: EngineState::Starting,
            detail: Some("loading data into memory".into()),
            ..unknown
        });
    }
    let position = failover::position(&mut session, &info).await?;
    let link_up =
        (info.role() == Some(NodeRole::Replica)).then(|| info.is("master_link_status", "up"));
    let (state, detail) = match link_up {
        Some(_) if position.is_none() => {
            (EngineState::Starting, Some("receiving all data from the primary"))
        }
        Some(false) => (
            EngineState::Ready,
            Some(
                "disconnected; if the primary has restarted, this node may have newer data than it",
            ),
        ),
        _ => (EngineState::Ready, None),
    };
    Ok(Observed {
        state,
        position,
        link_up,
        detail: detail.map(Into::into),
        trouble: failed_snapshot(&info).map(|why| format!("{}: {why}", node.plan.name)),
        connections: info.number::<u64>("connected_clients").map(|n| n.saturating_sub(1)),
        replicas: info.replicas(),
        health: Health {
            limits: crate::limits::all(&info, &node.plan.cluster_name),
            ..Health::default()
        },
        waiting: at_start::waiting(&config::parameters(), node).await.unwrap_or_default(),
        ..unknown
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_version_is_found_between_colours() {
        let said = [
            "dragonfly \x1b[0;32mv1.37.1-ab12\x1b[m\nbuild time: 1",
            "dragonfly v1.36.0-ab",
            "dragonfly dev",
        ];
        assert_eq!(said.map(super::version_in), [Some("1.37.1".into()), None, None]);
    }
}
