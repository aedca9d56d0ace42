//! Migrations: checks a migration, and starts it only if the checks still have the confirmed
//! result.

use crate::{
    Actor, App,
    ops::{
        clusters::migrate::{Migrate, PASSWORD, STOP, State, WAIT, cutover_key},
        submit,
    },
    plan::clusters::{migration, migration_source},
    requests::clusters,
    services::{
        clusters::{
            require_running, require_unchanged,
            topology::{self, Topology},
        },
        hosts::engines,
    },
};
use mainstay_drivers::{
    egress::EgressPolicy,
    migration::{MigrationPreflight, SourceDatabase},
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, ErrorKind, OperationId, ProjectId, Result, Secret,
    cluster::Cluster,
    engine::EngineEntry,
    host_name,
    migration::{MigrationCheck, MigrationMethod, MigrationNouns, SourceEffect, SourceTls},
};
use mainstay_operations::{Operation, OperationView};
use mainstay_rpc::verbs::{CheckMigration, StoreDump};
use mainstay_store as store;
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

#[derive(Debug, Clone)]
pub struct MigrationRequest {
    /// Name or ID of the cluster that gets the data.
    pub cluster: String,
    /// `None` loads the dump that was uploaded.
    pub source: Option<NewSource>,
    /// Whether a failed check that guards against a malicious source is only a warning.
    pub trusts_source: bool,
    /// `None` is live where that is possible.
    pub method: Option<MigrationMethod>,
    /// Whether the cutover of a live migration begins as soon as it can.
    pub cuts_over: bool,
}

/// The source as a user typed it.
#[derive(Debug, Clone)]
pub struct NewSource {
    pub scheme: Option<String>,
    pub host: String,
    /// `None` is that of the scheme, or the engine's own.
    pub port: Option<u16>,
    pub database: String,
    pub user: String,
    pub password: Secret,
    /// `None` leaves the choice to the scheme.
    pub tls: Option<SourceTls>,
    pub ca: Option<String>,
    pub max_retained: Option<u64>,
    pub options: BTreeMap<String, String>,
}

/// A migration with the results of its checks, which the user has to confirm.
#[derive(Debug, Clone)]
pub struct CheckedMigration {
    pub cluster: Cluster,
    pub survey: MigrationPreflight,
    /// `None` for a dump.
    pub method: Option<MigrationMethod>,
    /// Identifies the results of the checks, for their confirmation.
    pub hash: String,
    pub nouns: MigrationNouns,
    /// `None` for a dump.
    pub source_effect: Option<SourceEffect>,
    source: Option<SourceDatabase>,
}

/// Runs the checks of source and target, and chooses the method. A failed check is part of the
/// result, and only [`start`] refuses because of it.
pub async fn check(
    app: &App,
    project: &ProjectId,
    request: &MigrationRequest,
) -> Result<CheckedMigration> {
    let cluster = clusters::resolve(app, project, &request.cluster).await?;
    require_running(&cluster)?;
    crate::services::clusters::masking::require_unmasked_data_allowed(app, &cluster, None)
        .await
        .map_err(|e| e.with_field("cluster"))?;
    crate::services::clusters::require_no_expiry(&cluster).map_err(|e| e.with_field("cluster"))?;
    crate::services::nodes::shards::require_unsharded(
        &cluster,
        "it cannot import data",
        "import into a cluster without shards, and shard that one afterwards",
    )?;
    let topology = topology::load(app, &cluster.id).await?;
    let engine = engines::get(app, &cluster.engine).await?;
    let (source, warnings) = match &request.source {
        Some(new) => Some(validate_source(app, &topology, &engine, new).await?).unzip(),
        None => (None, None),
    };
    let verb = CheckMigration { plan: topology.primary_plan()?, source };
    let survey = app.agent.call(&verb).await?;
    let mut checks = migration::apply_source_trust(survey.checks, request.trusts_source);
    checks.extend(warnings.unwrap_or_default());
    let method = verb
        .source
        .as_ref()
        .map(|_| migration::choose_method(request.method, survey.supports_live, &mut checks));
    let survey = MigrationPreflight { checks, ..survey };
    let from = verb.source.as_ref().map(|s| {
        format!("{}@{}:{}/{} {:?} {:?}", s.user, s.host, s.port, s.database, s.tls, s.options)
    });
    let hash = migration::hash(
        &[cluster.id.as_str(), &from.unwrap_or_default(), &format!("{method:?}")],
        &survey.checks,
    );
    let profile = engine.migration.unwrap_or_default();
    let source_effect = verb.source.is_some().then_some(profile.source_effect.known()).flatten();
    Ok(CheckedMigration {
        cluster,
        survey,
        method,
        hash,
        nouns: profile.nouns,
        source_effect,
        source: verb.source,
    })
}

/// Starts the migration that was confirmed. Fails if the checks have another result now.
pub async fn start(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    request: &MigrationRequest,
    hash: &str,
) -> Result<(Cluster, OperationId)> {
    let CheckedMigration {
        cluster,
        survey,
        method,
        hash: current_hash,
        nouns,
        source_effect,
        source,
    } = check(app, project, request).await?;
    if current_hash != hash {
        let sentence = "the result of a check has just changed, for example because a session began or ended at the source; start again";
        return Err(Error::new(ErrorKind::Stale, ErrorCode::Stale, sentence));
    }
    migration::require_no_blockers(&survey.checks)?;
    // The password is stored as an encrypted secret, and not in the state of the operation.
    let password = source.as_ref().map(|s| s.password.clone());
    let source = source.map(|s| SourceDatabase { password: Secret::new(""), ..s });
    let state = State {
        trusts_source: request.trusts_source,
        is_live: method == Some(MigrationMethod::Live),
        cuts_over: request.cuts_over,
        nouns: Some(nouns),
        source_effect,
        drains_source: survey.drains_source,
        ..State::new(cluster.id.clone(), source)
    };
    let submission = submit::submission::<Migrate>(
        &state,
        Some(submit::subject(&cluster)),
        Migrate::LOCK,
        &by.name,
    )?;
    let mut tx = app.store.begin_write().await?;
    let operation = app.runner.submit_in(&mut tx, submission).await?;
    require_unchanged(&mut tx, &cluster).await?;
    if let Some(password) = password {
        store::secrets::put(&mut tx, app.store.sealer(), cluster.id.as_str(), PASSWORD, &password)
            .await?;
    }
    store::commit(tx).await?;
    app.runner.wake();
    Ok((cluster, operation))
}

/// Requests the cutover of the live migration into this cluster, and returns its operation. The
/// operation finds the request in the store, and cuts over when the cluster has almost caught up.
pub async fn cut_over(app: &App, cluster: &Cluster) -> Result<OperationId> {
    let holder = app.runner.blocker(cluster.id.as_str(), Migrate::LOCK).await?;
    let awaits_cutover = |v: &OperationView| {
        v.kind == Migrate::KIND && matches!(v.step.as_deref(), Some(WAIT | STOP))
    };
    let why = format!("no migration into cluster {} is ready for its cutover", cluster.name);
    let none = || {
        let list = ActionKind::ShowOperations.action();
        let hint = format!("{list} shows whether one is still copying or has failed");
        Error::conflict(ErrorCode::NoCutover, why).with_hint(hint).with_action(list)
    };
    let operation = holder.filter(awaits_cutover).ok_or_else(none)?.id;
    let mut tx = app.store.begin_write().await?;
    store::kv::put(&mut tx, &cutover_key(&operation), "wanted").await?;
    store::commit(tx).await?;
    Ok(operation)
}

/// Stores a part of an uploaded dump on the primary's host, where it stays until a migration loads
/// it. Fails while an operation locks the cluster, as that may be loading the dump.
pub async fn store_dump(app: &App, cluster: &Cluster, offset: u64, data: Vec<u8>) -> Result<()> {
    require_running(cluster)?;
    if let Some(holder) = app.runner.blocker(cluster.id.as_str(), Migrate::LOCK).await? {
        let why = format!(
            "operation {} is running on cluster {}; upload the dump when it has ended",
            holder.id, cluster.name
        );
        return Err(Error::conflict(ErrorCode::OperationInProgress, why));
    }
    let host = crate::services::hosts::host_of_primary(app, &cluster.id).await?;
    app.agent
        .on(host.as_ref())
        .call(&StoreDump { cluster: cluster.id.clone(), offset, data })
        .await
        .map(drop)
}

/// Validates the source. Returns it with the address that is connected to from now on, and the
/// warnings about its URL.
async fn validate_source(
    app: &App,
    target: &Topology,
    engine: &EngineEntry,
    new: &NewSource,
) -> Result<(SourceDatabase, Vec<MigrationCheck>)> {
    let profile = engine.migration.clone().unwrap_or_default();
    let migration_source::SourceConnection { default_port, tls, options, warnings } =
        migration_source::connection(&profile, new.scheme.as_deref(), new.tls, &new.options)?;
    let host = host_name::parse("host", &new.host)?;
    for (field, text) in [
        ("user", new.user.as_str()),
        ("database", new.database.as_str()),
        ("password", new.password.reveal()),
    ] {
        if text.len() > 1024 || text.contains(char::is_control) {
            return Err(Error::invalid(field, "must be one line of at most 1024 bytes"));
        }
        // An engine without named databases is migrated as a whole, and has a default user.
        if text.is_empty()
            && field != "password"
            && target.primary_plan()?.accounts.user.database.is_some()
        {
            return Err(Error::invalid(
                field,
                format!("name the {field} of the source, as in scheme://user@host:port/database"),
            ));
        }
    }
    if new
        .ca
        .as_ref()
        .is_some_and(|ca| !ca.trim_start().starts_with("-----BEGIN ") || ca.len() > 256 << 10)
    {
        return Err(Error::invalid("ca", "not a certificate in PEM format"));
    }
    let port = match new.port {
        Some(0) => return Err(Error::invalid("port", "the port must be 1 to 65535")),
        Some(port) => port,
        None => default_port.unwrap_or(engine.default_port),
    };
    let address =
        resolve_source_address(&app.options.own_addresses, target, &host, port, &options).await?;
    let NewSource { database, user, password, ca, max_retained, .. } = new.clone();
    let source = SourceDatabase {
        host,
        address,
        port,
        database,
        user,
        password,
        tls,
        ca,
        max_retained,
        options,
    };
    Ok((source, warnings))
}

/// Resolves the source's host. Users choose it, so it must be neither Mainstay itself nor the
/// target cluster. That holds also for the further ports that `options` name.
async fn resolve_source_address(
    own: &[SocketAddr],
    target: &Topology,
    host: &str,
    port: u16,
    options: &BTreeMap<String, String>,
) -> Result<IpAddr> {
    let nodes = target.nodes.iter().map(|n| n.address.clone());
    let addresses = nodes.chain(target.cluster.endpoints());
    let of_target = addresses.filter_map(|a| Some(SocketAddr::new(a.host.parse().ok()?, a.port)));
    let policy = EgressPolicy::new(own.iter().copied().chain(of_target).collect());
    let resolved = policy.resolve("host", host, port).await?;
    let none = || Error::internal("a host without an address was accepted");
    let address = resolved.first().map(SocketAddr::ip).ok_or_else(none)?;
    // The engine refuses a value that is no port.
    let further = options.iter().filter(|(name, _)| name.ends_with("_port"));
    for port in further.filter_map(|(_, value)| value.parse::<u16>().ok()) {
        policy.check_address("options", SocketAddr::new(address, port))?;
    }
    Ok(address)
}
