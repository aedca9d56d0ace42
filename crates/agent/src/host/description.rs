//! Answers the control plane's questions about this host: its resources, its engines and what they
//! support, its free ports, and the nodes in the agent's records. Other modules look up an engine
//! and its capabilities here.

use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
    text,
};
use mainstay_drivers::{
    engine::{Capabilities, Engine, NodePlan, TargetCluster},
    install::Distribution,
};
use mainstay_model::{
    ActionKind, ClusterName, Error, ErrorCode, Message, Result, Secret,
    build::{EngineBuild, VersionRequirement},
    engine::EngineEntry,
    extra_endpoint::ExtraEndpointProperties,
};
use mainstay_rpc::verbs::{
    AccountNames, AgentDescription, AgentRecords, CheckRestoreTarget, DescribeAgent,
    EngineProperties, FindPort, FoundPort, GetAgentRecords, NameAccounts,
};
use std::{
    io::ErrorKind,
    net::{IpAddr, SocketAddr, TcpListener},
    sync::Arc,
    time::Duration,
};

/// How many ports after the requested one are tried.
const PORTS_TRIED: u16 = 100;
/// How long the list of installed engines is cached. If a version is missing, the engine is
/// searched again at once.
const ENGINE_CACHE_MAX_AGE: Duration = Duration::from_secs(30);

impl Agent {
    pub(crate) fn engine(&self, name: &str) -> Result<&Arc<dyn Engine>> {
        let engine = self.config.engines.iter().find(|engine| engine.info().name == name);
        engine.ok_or_else(|| Error::not_found("engine", name))
    }

    /// Returns one capability of the node's engine, or an error that names the unsupported
    /// `feature`.
    pub(crate) fn capability<'a, T>(
        &'a self,
        plan: &NodePlan,
        feature: &str,
        select: impl FnOnce(Capabilities<'a>) -> Option<T>,
    ) -> Result<T> {
        let engine = self.engine(&plan.engine)?;
        let unsupported = || {
            Error::conflict(
                ErrorCode::NotSupported,
                format!("Mainstay does not support {feature} for {}", engine.info().title),
            )
        };
        select(engine.capabilities()).ok_or_else(unsupported)
    }

    pub(crate) async fn describe_agent(
        &self,
        _: DescribeAgent,
        _: &CallContext,
    ) -> Result<AgentDescription> {
        let builds = self.build_entries();
        let distribution = Distribution::detect();
        let engines = futures::future::join_all(
            self.config
                .engines
                .iter()
                .map(|engine| self.engine_entry(engine.as_ref(), &builds, distribution)),
        )
        .await;
        Ok(AgentDescription {
            version: self.config.version.clone(),
            protocol: mainstay_rpc::PROTOCOL_VERSION,
            host_name: rustix::system::uname().nodename().to_string_lossy().into_owned(),
            host: self.config.runtime.host_resources(&self.config.data_dir).await?,
            engines,
            block: IpAddr::V4(self.installation.block),
            runtime: self.config.runtime.name().into(),
            storage_kinds: self.config.storages.kinds().into_iter().map(String::from).collect(),
            engine_properties: self
                .config
                .engines
                .iter()
                .map(|engine| (engine.info().name.into(), engine_properties(&**engine)))
                .collect(),
        })
    }

    /// Describes an engine for users: its versions and builds on this host, and what it supports.
    /// The parameters are those of the newest installed version, or else of the default build.
    async fn engine_entry(
        &self,
        engine: &dyn Engine,
        builds: &[EngineBuild],
        distribution: Option<Distribution>,
    ) -> EngineEntry {
        let info = engine.info();
        let installed = self.installed_versions(engine, ENGINE_CACHE_MAX_AGE).await;
        let builds: Vec<EngineBuild> =
            builds.iter().filter(|build| build.name == info.name).cloned().collect();
        let advice = info.install_advice(distribution, !builds.is_empty());
        let newest = installed
            .first()
            .map(|installed| &installed.version)
            .or(VersionRequirement::default().best_match(&builds).map(|build| &build.version));
        let mut parameters = engine.parameters(newest.map_or("", String::as_str));
        parameters.retain(|parameter| !parameter.advanced);
        EngineEntry {
            other_parameters: info.other_parameters.map(Into::into),
            name: info.name.into(),
            title: info.title.into(),
            client_family: Some(info.client_family.into())
                .filter(|family: &String| !family.is_empty()),
            fixed_user: fixed_user(engine),
            download: info.download_description.into(),
            category: info.category.into(),
            purpose: info.purpose.into(),
            experimental: info.experimental.map(Into::into),
            available: !installed.is_empty(),
            install_hint: advice.hint,
            install_command: advice.command,
            modes: info.modes.iter().copied().map(Into::into).collect(),
            multi_primary_notes: engine
                .capabilities()
                .multi_primary
                .map_or(&[][..], |members| members.notes())
                .iter()
                .copied()
                .map(String::from)
                .collect(),
            backup_note: engine
                .capabilities()
                .backups
                .and_then(|backups| backups.caveat())
                .map(Into::into),
            capabilities: capability_names(engine),
            migration: engine.capabilities().migration.map(|_| (info.migration)()),
            default_port: info.default_port,
            parameters,
            builds,
            versions: installed.into_iter().map(|installed| installed.version).collect(),
            backup_note_actions: engine
                .capabilities()
                .backups
                .and_then(|backups| backups.caveat())
                .map(|note| Message::quoting(note, &[ActionKind::OptionStopNodes.action()]).actions)
                .unwrap_or_default(),
        }
    }

    /// Returns the names of a new cluster's user and database. An engine without user accounts uses
    /// the cluster's name.
    pub(crate) async fn name_accounts(
        &self,
        verb: NameAccounts,
        _: &CallContext,
    ) -> Result<AccountNames> {
        let Some(accounts) = self.engine(&verb.engine)?.capabilities().accounts else {
            return Ok(AccountNames { user: verb.cluster.identifier(), database: None });
        };
        let credentials = accounts.credentials_for(&verb.cluster, Secret::new(""));
        Ok(AccountNames { user: credentials.user, database: credentials.database })
    }

    /// Fails if the backup, whose metadata is `verb.facts`, cannot be restored under these names.
    /// Returns warnings about the settings.
    pub(crate) async fn check_restore_target(
        &self,
        verb: CheckRestoreTarget,
        _: &CallContext,
    ) -> Result<Vec<String>> {
        let target = TargetCluster {
            user: &verb.names.user,
            database: verb.names.database.as_deref(),
            settings: &verb.settings,
        };
        self.engine(&verb.facts.engine)?
            .capabilities()
            .backups
            .map_or(Ok(vec![]), |backups| backups.check_restore_target(&verb.facts, &target))
    }

    pub(crate) async fn find_port(&self, verb: FindPort, _: &CallContext) -> Result<FoundPort> {
        match self.current_port(&verb).await? {
            Some(port) => Ok(FoundPort { port, holder: None }),
            None => blocking(move || find_free_port(verb.address, verb.port)).await,
        }
    }

    /// Returns the port that the node or endpoint already uses, so that the port does not count as
    /// taken.
    async fn current_port(&self, verb: &FindPort) -> Result<Option<u16>> {
        if let Some(node) = &verb.node
            && let Some(record) = self.registry.find(node)?
            && record.plan.address == verb.address
            && self.is_running(node).await?
        {
            return Ok(Some(record.plan.port));
        }
        let requested = SocketAddr::new(verb.address, verb.port);
        let is_own_tunnel =
            self.remote_nodes.lock().iter().any(|tunnel| {
                Some(&tunnel.node) == verb.node.as_ref() && tunnel.address == requested
            });
        if is_own_tunnel {
            return Ok(Some(verb.port));
        }
        let Some(cluster) = &verb.cluster else { return Ok(None) };
        let routes = self.config.endpoint.route_statuses().await?;
        let listeners = routes.get(cluster.as_str()).into_iter().flat_map(|route| &route.listens);
        Ok(listeners
            .filter(|listener| listener.host == verb.address.to_string())
            .map(|listener| listener.port)
            .next())
    }

    /// Returns this host's nodes, and the highest generation that it has seen for a node or a
    /// backup.
    pub(crate) async fn get_agent_records(
        &self,
        _: GetAgentRecords,
        _: &CallContext,
    ) -> Result<AgentRecords> {
        let records = self.registry.all();
        Ok(AgentRecords {
            generation: records
                .iter()
                .map(|record| record.generation)
                .fold(self.last_backup_generation.get().await, i64::max),
            nodes: records
                .into_iter()
                .map(|record| (record.plan.id.to_string(), record.plan.name))
                .collect(),
        })
    }
}

/// Returns the names under which the API lists what the engine supports.
fn capability_names(engine: &dyn Engine) -> Vec<String> {
    let capabilities = engine.capabilities();
    let supported = [
        ("failover", capabilities.failover.is_some()),
        ("synchronous", capabilities.synchronous.is_some()),
        ("sessions", capabilities.sessions.is_some()),
        ("pooling", capabilities.pooler.is_some()),
        ("backups", capabilities.backups.is_some()),
        (
            "stopped_backups",
            capabilities.backups.is_some_and(|backups| backups.cold_backups().is_some()),
        ),
        ("accounts", capabilities.accounts.is_some()),
        ("point_in_time", capabilities.wal_archive.is_some()),
        ("changes", capabilities.wal_archive.is_some_and(|wal| wal.changes().is_some())),
        ("terminal", capabilities.console.is_some()),
        ("extract", capabilities.extract.is_some()),
        (
            "partial_restore",
            capabilities.extract.is_some_and(|extract| extract.partial_restores().is_some()),
        ),
        (
            "missing_rows",
            capabilities.extract.is_some_and(|extract| extract.missing_rows().is_some()),
        ),
        ("extensions", capabilities.extensions.is_some()),
        ("users", capabilities.users.is_some()),
        ("databases", capabilities.databases.is_some()),
        ("slots", capabilities.slots.is_some()),
        ("workload", capabilities.workload.is_some()),
        ("query_plans", capabilities.query_plans.is_some()),
        ("browse", capabilities.browse.is_some()),
        ("log_filters", capabilities.log_format.is_some()),
        ("locale", engine.info().sorts_by_locale),
        ("jobs", engine.info().has_jobs),
        ("scripts", capabilities.scripts.is_some()),
        ("migration", capabilities.migration.is_some()),
        ("shards", capabilities.sharding.is_some()),
        ("quorum", needs_quorum(engine)),
        ("auto_upgrade", engine.info().patch_numbers.is_some()),
        ("attached", capabilities.attached.is_some()),
    ];
    let objects = capabilities.objects.map(|lister| (lister.object_kind().as_str(), true));
    supported
        .into_iter()
        .chain(objects)
        .filter(|(_, is_supported)| *is_supported)
        .map(|(name, _)| name.to_string())
        .collect()
}

/// Returns the user that all clusters of the engine have, or `None` if the user is named after the
/// cluster.
fn fixed_user(engine: &dyn Engine) -> Option<String> {
    let cluster = ClusterName::parse("any-cluster").ok()?;
    Some(engine.capabilities().accounts?.credentials_for(&cluster, Secret::new("")).user)
        .filter(|user| *user != cluster.identifier())
}

/// Whether the engine's nodes elect their leader by a majority vote.
fn needs_quorum(engine: &dyn Engine) -> bool {
    engine.capabilities().multi_primary.is_some_and(|members| members.bootstrap().is_none())
}

/// Returns the properties that the control plane needs and that users do not see.
fn engine_properties(engine: &dyn Engine) -> EngineProperties {
    let capabilities = engine.capabilities();
    let info = engine.info();
    let replication_settings =
        capabilities.slots.map_or(&[][..], |slots| slots.required_settings());
    EngineProperties {
        chunking: info.chunking,
        url_scheme: info.url_scheme.into(),
        tls_url: info.tls_url.into(),
        unverified_tls_url: info.unverified_tls_url.into(),
        has_node_certificates: capabilities.certificates.is_some(),
        login_note: info.login_note.map(Into::into),
        public_url_setting: info.public_url_setting.map(Into::into),
        multi_host_options: info.multi_host_options.map(Into::into),
        position_unit: info.position_unit,
        download_extension: info.download_extension.into(),
        users_in_data: capabilities.users.is_some_and(|users| users.are_in_data()),
        replication_settings: replication_settings
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect(),
        shared_settings: info.shared_settings.iter().map(|name| name.to_string()).collect(),
        has_write_barrier: capabilities.write_barrier.is_some(),
        needs_quorum: needs_quorum(engine),
        has_peer_ports: info.peer_ports.is_some(),
        extra_endpoint: info.extra_endpoint.as_ref().map(|extra| ExtraEndpointProperties {
            title: extra.title.into(),
            default_port: extra.default_port,
            url_scheme: extra.url_scheme.into(),
            tls_url: extra.tls_url.into(),
            admits_db_users: extra.admits_db_users,
        }),
        partitions_data: info.partitions_data,
        assertion_syntax: capabilities
            .assertion_queries
            .map(|queries| queries.syntax().to_string()),
        clients: info.clients,
        needs_exact_version: info.needs_exact_version,
        oldest_version: info.oldest_version.map(Into::into),
        volatile_tables: info.volatile_tables.map(Into::into),
        volatile_data: capabilities.volatile.map(|volatile| volatile.volatile_kind()),
        logs_whole_seconds: info.logs_whole_seconds,
        delays_writes: info.delays_writes,
        has_revisions: info.has_revisions,
        was_async_only: capabilities.synchronous.is_some_and(|engine| engine.grants().is_some()),
        series_numbers: info.series_numbers,
        patch_numbers: info.patch_numbers,
        end_of_life: info
            .end_of_life
            .iter()
            .map(|(series, day)| (series.to_string(), day.to_string()))
            .collect(),
        reads_backups_of: info.reads_backups_of.iter().map(|name| name.to_string()).collect(),
        retention_count: capabilities.attached.and_then(|attached| attached.retention_count()),
    }
}

/// Returns the first free port from `requested` upward, and the process that uses `requested` if
/// that port is taken.
fn find_free_port(address: IpAddr, requested: u16) -> Result<FoundPort> {
    let mut holder = None;
    for port in requested..=requested.saturating_add(PORTS_TRIED) {
        // This binds with the same socket options as engines, so that the result is valid for them.
        match TcpListener::bind((address, port)) {
            Ok(_) => return Ok(FoundPort { port, holder }),
            Err(e) if e.kind() == ErrorKind::AddrInUse => {
                if port == requested {
                    holder = describe_port_holder(SocketAddr::new(address, port));
                }
            }
            Err(e) => return Err(bind_error(address, port, &e)),
        }
    }
    let held_by = holder.map(|process| format!(" ({requested} by {process})")).unwrap_or_default();
    let last = requested.saturating_add(PORTS_TRIED);
    Err(Error::conflict(
        ErrorCode::PortInUse,
        format!(
            "every port from {requested} to {last} at {address} is in use{held_by}; choose another one"
        ),
    ))
}

fn bind_error(address: IpAddr, port: u16, e: &std::io::Error) -> Error {
    match e.kind() {
        ErrorKind::AddrNotAvailable => {
            Error::invalid("address", format!("{address} is not an address of this host"))
        }
        ErrorKind::PermissionDenied => Error::invalid(
            "port",
            format!("only root can open port {port}; choose a port above 1023"),
        ),
        _ => Error::failed(ErrorCode::Port, format!("{address} port {port} cannot be opened: {e}")),
    }
}

fn describe_port_holder(address: SocketAddr) -> Option<String> {
    mainstay_gateway::holder_of(address)
        .map(|(pid, name)| format!("{} (pid {pid})", text::clean(&name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::installation::Installation;

    #[test]
    fn a_held_port_is_passed_over() {
        let address: IpAddr =
            format!("127.{}.{}.7", rand::random_range(64..=127), rand::random_range(0..=255))
                .parse()
                .unwrap();
        let held = TcpListener::bind((address, 0)).unwrap();
        let port = held.local_addr().unwrap().port();
        let found = find_free_port(address, port).unwrap();
        assert_ne!(found.port, port);
        assert!(found.holder.unwrap().ends_with(&format!("(pid {})", std::process::id())));
        drop(held);
        assert_eq!(find_free_port(address, port).unwrap().port, port);
        assert_eq!(
            find_free_port("203.0.113.1".parse().unwrap(), port).unwrap_err().field.as_deref(),
            Some("address")
        );
    }

    #[test]
    fn the_block_is_drawn_once() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("installation.json");
        let first = Installation::open(&file).unwrap();
        assert!((64..=127).contains(&first.block.octets()[1]));
        assert!(first.block.octets()[3] == 0);
        assert_eq!(Installation::open(&file).unwrap(), first);
    }
}
