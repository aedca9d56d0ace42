//! Migrations: checks a migration, and starts it only if the checks still have the confirmed
//! result.

mod trial;

use crate::{
    App,
    ops::{
        clusters::migrate::{Migrate, PASSWORD, STOP, State, WAIT, cutover_key},
        submit,
    },
    plan::clusters::{migration, migration_source},
    requests::{
        call::{Call, Plan, Preview},
        clusters::lookup,
    },
    services::{
        clusters::{
            require_running, require_unchanged,
            topology::{self, Topology},
        },
        hosts::engines,
    },
};
use mainstay_api_types as dto;
use mainstay_drivers::{
    egress::EgressPolicy,
    migration::{MigrationOptions, MigrationPreflight, SourceDatabase},
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, ErrorKind, OperationId, ProjectId, Result, Secret,
    cluster::Cluster,
    db_user::check_name,
    engine::EngineEntry,
    host_name,
    migration::{MigrationCheck, MigrationCheckResult, MigrationMethod, describe_blockers},
};
use mainstay_operations::{Operation, OperationView};
use mainstay_rpc::verbs::{CheckDatabase, CheckMigration, StoreDump, TryDefinitions};
use mainstay_store as store;
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

/// A migration with the results of its checks, which the user has to confirm.
struct CheckedMigration {
    cluster: Cluster,
    survey: MigrationPreflight,
    /// `None` for a dump.
    method: Option<MigrationMethod>,
    /// Identifies the results of the checks, for their confirmation.
    hash: String,
    /// Whether the trial of the definitions is still running. The same check collects its result.
    is_pending: bool,
    /// The state with which the operation begins. Its source still has the password.
    state: State,
}

/// A failed check is part of the answer, and only [`start_migration`] refuses because of it.
pub async fn check_migration(
    call: Call,
    request: dto::MigrationRequest,
) -> Result<dto::MigrationPlan> {
    let CheckedMigration { cluster, survey, method, hash, is_pending, state } =
        check(&call.app, &call.project.id, &request).await?;
    call.on("cluster", cluster.id.as_str(), cluster.name.as_str());
    Ok(dto::MigrationPlan {
        hash,
        cluster: cluster.name.to_string(),
        method: method.map(Into::into),
        possible: describe_blockers(&survey.checks).is_none(),
        pending: is_pending,
        bytes: survey.bytes,
        tables: survey.tables,
        nouns: state.nouns,
        source_effect: state.source_effect.map(Into::into),
        checks: survey.checks,
    })
}

/// Runs the checks of source and target, tries the source's definitions, and chooses the method.
async fn check(
    app: &App,
    project: &ProjectId,
    request: &dto::MigrationRequest,
) -> Result<CheckedMigration> {
    let mut checked = check_without_trial(app, project, request).await?;
    if !checked.state.has_trial {
        return Ok(checked);
    }
    let source = checked.state.source.clone();
    let is_reached = source.is_none() || checked.survey.bytes > 0 || checked.survey.tables > 0;
    let checks = &mut checked.survey.checks;
    if !migration::can_try_definitions(checks, is_reached) {
        let fix = "remove the other obstacles, and check again";
        checks.push(MigrationCheck::not_tried("another check has failed", fix));
        return Ok(checked);
    }
    let topology = topology::load(app, &checked.cluster.id).await?;
    let verb = TryDefinitions {
        plan: topology.primary_plan()?,
        source,
        options: checked.state.options.clone(),
    };
    let tried = trial::result(app, topology.primary()?, verb).await?;
    checked.is_pending = tried.is_none();
    checks.extend(tried.unwrap_or_else(|| vec![trial::pending_check()]));
    Ok(checked)
}

/// Runs the quick checks. Only these are in the hash: unless a check has just tried the
/// definitions, the operation begins with a trial of its own.
async fn check_without_trial(
    app: &App,
    project: &ProjectId,
    request: &dto::MigrationRequest,
) -> Result<CheckedMigration> {
    let cluster = lookup::resolve(app, project, &request.cluster).await?;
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
    let options =
        &MigrationOptions { with_roles: request.with_roles, database: request.into.clone() };
    validate_options(app, &topology, &engine, options).await?;
    let (source, warnings) = match &request.source {
        Some(new) => Some(validate_source(app, &topology, &engine, new).await?).unzip(),
        None => (None, None),
    };
    let verb = CheckMigration { plan: topology.primary_plan()?, source, options: options.clone() };
    let found = app.agent.call(&verb).await?;
    let source = verb.source;
    let survey = found.preflight;
    let is_further = options.database.is_some();
    let mut checks =
        Vec::from_iter(is_further.then(|| migration::other_databases_check(found.keeps_serving)));
    checks.extend(migration::apply_source_trust(survey.checks, request.trust_source));
    checks.extend(warnings.unwrap_or_default());
    let profile = engine.migration.unwrap_or_default();
    let method = source
        .as_ref()
        .map(|_| migration::choose_method(request.method, survey.supports_live, &mut checks));
    let survey = MigrationPreflight { checks, ..survey };
    let from = source.as_ref().map(|s| {
        format!("{}@{}:{}/{} {:?} {:?}", s.user, s.host, s.port, s.database, s.tls, s.options)
    });
    let hash = migration::hash(
        &[cluster.id.as_str(), &from.unwrap_or_default(), &format!("{method:?} {options:?}")],
        &survey.checks,
    );
    let source_effect = source.is_some().then_some(profile.source_effect.known()).flatten();
    let kept_name = source.as_ref().filter(|_| found.keeps_database_name).map(|s| &s.database);
    let database = options.database.as_ref().or(kept_name).cloned();
    let raises_revision = engines::has_revisions(app, &cluster.engine).await?;
    let state = State {
        trusts_source: request.trust_source,
        is_live: method == Some(MigrationMethod::Live),
        cuts_over: request.cut_over,
        nouns: Some(profile.nouns),
        source_effect,
        drains_source: survey.drains_source,
        raises_revision,
        options: options.clone(),
        has_trial: found.has_trial == Some(true),
        serving_primary: (is_further && found.keeps_serving).then_some(verb.plan.id),
        database: database.filter(|name| Some(name) != topology.accounts.user.database.as_ref()),
        ..State::new(cluster.id.clone(), source)
    };
    Ok(CheckedMigration { cluster, survey, method, hash, is_pending: false, state })
}

/// Fails unless the engine supports the options, and a further database can have the chosen name.
async fn validate_options(
    app: &App,
    topology: &Topology,
    engine: &EngineEntry,
    options: &MigrationOptions,
) -> Result<()> {
    let profile = engine.migration.clone().unwrap_or_default();
    migration::require_supported(&profile, options.with_roles, options.database.as_deref())?;
    let Some(name) = &options.database else { return Ok(()) };
    check_name("into", name)?;
    if options.database == topology.accounts.user.database {
        let message = format!("{name} is the cluster's own database; name a further one, or none");
        return Err(Error::invalid("into", message));
    }
    let verb = CheckDatabase { plan: topology.primary_plan()?, name: name.clone() };
    match app.agent.call(&verb).await {
        Err(e) if e.kind == ErrorKind::Invalid => Err(e.with_field("into")),
        checked => checked.map(drop),
    }
}

/// Requires the hash of the checks as `If-Match`, so that a migration starts only with the checks
/// that the caller has confirmed.
pub async fn start_migration(call: Call, request: dto::MigrationRequest) -> Result<Plan> {
    let preview = call.preview(preview_migration(&call, &request)).await?;
    Ok(Plan::start(preview, async move { start(&call, &request).await }))
}

async fn preview_migration(call: &Call, request: &dto::MigrationRequest) -> Result<Preview> {
    let CheckedMigration { cluster, survey, state, .. } =
        check(&call.app, &call.project.id, request).await?;
    let problems =
        survey.checks.into_iter().filter(|check| check.result != MigrationCheckResult::Ok);
    Ok(Preview::of::<Migrate>(format!("data will be migrated into {}", cluster.name))
        .without(&Migrate.skipped_steps(&state))
        .warn(problems.map(|check| check.detail))
        .locking(cluster.id.as_str()))
}

/// Starts the migration that was confirmed. Fails if the checks have another result now.
async fn start(call: &Call, request: &dto::MigrationRequest) -> Result<OperationId> {
    let app = &call.app;
    let Some(confirmed) = &call.if_match else {
        let message = "send the hash of the checks as If-Match; POST /migrations/check returns it";
        return Err(Error::new(ErrorKind::PreconditionRequired, ErrorCode::PlanRequired, message));
    };
    let CheckedMigration { cluster, survey, hash, mut state, .. } =
        check_without_trial(app, &call.project.id, request).await?;
    if confirmed.first() != Some(&hash) {
        let sentence = "the result of a check has just changed, for example because a session began or ended at the source; start again";
        return Err(Error::new(ErrorKind::Stale, ErrorCode::Stale, sentence));
    }
    migration::require_no_blockers(&survey.checks)?;
    let plan = topology::load(app, &cluster.id).await?.primary_plan()?;
    let verb =
        TryDefinitions { plan, source: state.source.clone(), options: state.options.clone() };
    state.has_trial &= !trial::take_passed(app, &verb);
    // The password is stored as an encrypted secret, and not in the state of the operation.
    let password =
        state.source.as_mut().map(|s| std::mem::replace(&mut s.password, Secret::new("")));
    let submission = submit::submission::<Migrate>(
        &state,
        Some(submit::subject(&cluster)),
        Migrate::LOCK,
        &call.actor.name,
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
    call.on("cluster", cluster.id.as_str(), cluster.name.as_str());
    Ok(operation)
}

/// Requests the cutover of the live migration into this cluster. Its operation finds the request in
/// the store, and cuts over when the cluster has almost caught up.
pub async fn cut_over_migration(call: Call, id: String) -> Result<Plan> {
    let cluster = call.cluster(&id).await?;
    let operation = find_awaiting_cutover(&call.app, &cluster).await?;
    let summary = format!(
        "cluster {} will take over from the source, and will accept connections",
        cluster.name
    );
    let warning = "the source will stop accepting writes; applications that use it will get \
                       errors until they connect to the cluster";
    Ok(Plan::start(Preview::new(summary).warn([warning]), async move {
        let mut tx = call.app.store.begin_write().await?;
        store::kv::put(&mut tx, &cutover_key(&operation), "wanted").await?;
        store::commit(tx).await?;
        Ok(operation)
    }))
}

/// Returns the live migration into the cluster. Fails unless it is ready for its cutover.
async fn find_awaiting_cutover(app: &App, cluster: &Cluster) -> Result<OperationId> {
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
    Ok(holder.filter(awaits_cutover).ok_or_else(none)?.id)
}

/// Stores a part of an uploaded dump on the primary's host, where it stays until a migration loads
/// it. Fails while an operation locks the cluster, as that may be loading the dump.
pub async fn upload_dump(call: Call, id: String, part: dto::DumpPart) -> Result<()> {
    let app = &call.app;
    let cluster = call.cluster(&id).await?;
    require_running(&cluster)?;
    if let Some(holder) = app.runner.blocker(cluster.id.as_str(), Migrate::LOCK).await? {
        let why = format!(
            "operation {} is running on cluster {}; upload the dump when it has ended",
            holder.id, cluster.name
        );
        return Err(Error::conflict(ErrorCode::OperationInProgress, why));
    }
    // The trial of an earlier dump says nothing about this one.
    app.migration_trials.retain(|(target, _)| *target != cluster.id);
    let host = crate::services::hosts::host_of_primary(app, &cluster.id).await?;
    app.agent
        .on(host.as_ref())
        .call(&StoreDump { cluster: cluster.id.clone(), offset: part.offset, data: part.data })
        .await
        .map(drop)
}

/// Validates the source. Returns it with the address that is connected to from now on, and the
/// warnings about its URL.
async fn validate_source(
    app: &App,
    target: &Topology,
    engine: &EngineEntry,
    new: &dto::MigrationSource,
) -> Result<(SourceDatabase, Vec<MigrationCheck>)> {
    let profile = engine.migration.clone().unwrap_or_default();
    let migration_source::SourceConnection { default_port, tls, options, warnings } =
        migration_source::connection(&profile, new.scheme.as_deref(), new.tls, &new.options)?;
    let host = host_name::parse("host", &new.host)?;
    for (field, text) in [
        ("user", new.user.as_str()),
        ("database", new.database.as_str()),
        ("password", new.password.as_str()),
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
    let dto::MigrationSource { database, user, password, ca, max_retained_bytes, .. } = new.clone();
    let source = SourceDatabase {
        host,
        address,
        port,
        database,
        user,
        password: Secret::new(password),
        tls,
        ca,
        max_retained: max_retained_bytes,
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
