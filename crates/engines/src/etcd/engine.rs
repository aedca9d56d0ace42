//! Implements `Engine` for etcd: its description, its capabilities, and delegation to the other
//! modules.

use super::{Etcd, NAME, accounts, api, config, members, restore};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{
        Abilities, Chunking, Configured, Engine, Info, Installed, Node, Server, Service, Settings,
        WireProtocol,
    },
    files::{self, unblocked},
    install::{Archive, Distribution, Packages},
    runtime::{Exec, Runtime},
};
use mainstay_engine_support::{
    at_start, data_lost, host_files, newest_first, os_user, roots, version_key,
};
use mainstay_model::{
    Time,
    cluster::Mode,
    engine::Parameter,
    node::{Observed, PositionUnit},
    route::ClientTls,
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// The first that can raise the revision of a snapshot.
const OLDEST: [u32; 3] = [3, 5, 10];

#[async_trait]
impl Engine for Etcd {
    fn info(&self) -> Info {
        Info {
            name: NAME,
            title: "etcd",
            purpose: "A consistent key-value store for configuration, locks and service discovery.",
            default_port: 2379,
            modes: &[Mode::Single, Mode::MultiPrimary],
            peer_ports: Some(config::PEER_PORTS),
            install_hint: "download the Linux .tar.gz of etcd 3.5.10 or later from etcd.io",
            packages: Packages { names: "etcd-server etcd-client", on: &[Distribution::Debian13] },
            archive: Some(Archive {
                folder: "etcd-v",
                home: "usr/bin",
                check: &["usr/bin/etcd", "--version"],
                ..Archive::DEFAULT
            }),
            // Pages stay where they are.
            chunking: Chunking::Fixed(256 * 1024),
            tls_url: "https://{}",
            download_extension: "db",
            login_note: Some(
                "etcdctl ignores the user in a URL: use --endpoints=http://HOST:PORT --user=USER:PASSWORD",
            ),
            series_numbers: 2,
            wire: WireProtocol {
                client_tls: || ClientTls {
                    protocols: vec!["http/1.1".into(), "h2".into()],
                    ..ClientTls::default()
                },
                ..WireProtocol::HTTP
            },
            client_family: NAME,
            download: "one .db file, which etcdutl restores",
            position_unit: PositionUnit::Changes,
            ..Info::DEFAULT
        }
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed> {
        let mut found = vec![];
        for root in roots(extra) {
            for bin_dir in ["usr/bin", "usr/local/bin"].map(|place| root.join(place)) {
                let Some(version) = version_in(runtime, &bin_dir)
                    .await
                    .filter(|v| version_key(v) >= OLDEST.to_vec())
                else {
                    continue;
                };
                found.push(Installed {
                    version,
                    bin_dir,
                    user: os_user(NAME).or_else(|| os_user("nobody")),
                    env: BTreeMap::new(),
                });
            }
        }
        newest_first(found)
    }

    async fn probe(&self, node: &Node, now: Time) -> Observed {
        api::probe(node, now).await
    }

    async fn started(&self, node: &Node) -> Result<()> {
        mainstay_engine_support::remove_file(&node.paths.data.join(config::JOINS)).await?;
        api::reclaim_space(node).await?;
        accounts::let_clients_in(node).await
    }

    fn abilities(&self) -> Abilities<'_> {
        Abilities {
            server: Some(self),
            backups: Some(self),
            accounts: Some(self),
            assertion_queries: Some(self),
            multi_primary: Some(self),
            ..Abilities::default()
        }
    }
}

#[async_trait]
impl Settings for Etcd {
    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        config::parameters()
    }

    async fn configure(&self, node: &Node) -> Result<Configured> {
        at_start::configure(&config::parameters(), node).await
    }

    async fn settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        at_start::in_force(node).await
    }
}

#[async_trait]
impl Server for Etcd {
    async fn check_data(&self, node: &Node) -> Result<()> {
        self.startable(node).await.map(drop)
    }

    async fn startable(&self, node: &Node) -> Result<Node> {
        let (mut node, member) = (node.clone(), node.paths.data.join(config::MEMBER_DIR));
        match unblocked::read_to_string(node.paths.data.join(config::JOINS)).await {
            Ok(members) => drop(node.plan.settings.insert(config::JOINS.into(), members)),
            Err(_) if files::is_dir(&member) => {}
            Err(_) => return Err(data_lost(&node, &member)),
        }
        Ok(node)
    }

    fn service(&self, node: &Node) -> Service {
        config::service(node, "existing")
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        members::bootstrap(node).await
    }
}

/// Only with the tool that restores.
async fn version_in(runtime: &dyn Runtime, bin_dir: &Path) -> Option<String> {
    let program = Some(bin_dir.join(NAME)).filter(|server| {
        host_files::is_file(server) && host_files::is_file(bin_dir.join(restore::TOOL))
    })?;
    let exec = Exec::new(program, ["--version"]);
    let out = runtime.exec(exec).await.ok()?;
    Some(
        String::from_utf8_lossy(&out.stdout)
            .lines()
            .next()?
            .strip_prefix("etcd Version: ")?
            .trim()
            .into(),
    )
}
