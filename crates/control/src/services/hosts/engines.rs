//! The engines of this machine and the versions a cluster can have.
//!
//! A *build* is a release of an engine that Mainstay downloads and installs itself.

use crate::{
    App,
    plan::{self, hosts::builds::VersionChoice},
    services::hosts::builds,
};
use mainstay_drivers::{engine::ClientRouting, upgrade::compare_versions};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, Result,
    backup::Backup,
    build::{self, EngineBuild, OTHER_VERSIONS_HINT, VersionRequirement},
    cluster::{Cluster, ClusterMode},
    engine::{EngineEntry, ParameterCatalogue},
    error::sanitize,
};
use mainstay_rpc::verbs::{EngineProperties, ListParameters};
use std::collections::BTreeMap;

/// Returns the first host's engines, sorted by name. The cached description of that host is
/// discarded first, so that an engine that was just installed is listed.
pub async fn list(app: &App) -> Result<Vec<EngineEntry>> {
    app.invalidate_description();
    let mut engines = app.first_host_description().await?.engines;
    engines.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(engines)
}

/// Finds an engine by its name or title, ignoring case.
pub async fn get(app: &App, name: &str) -> Result<EngineEntry> {
    let all = list(app).await?;
    let names: Vec<&str> = all.iter().map(|e| e.name.as_str()).collect();
    let missing = Error::not_found("engine", name)
        .with_hint(format!("available engines: {}", names.join(", ")));
    let is_named = |e: &&EngineEntry| {
        [&e.name, &e.title].iter().any(|known| known.eq_ignore_ascii_case(name.trim()))
    };
    all.iter().find(is_named).cloned().ok_or(missing)
}

/// Returns the engine with an updated list of builds. If `choose` picks a build whose packages are
/// not chosen yet, the source of that build is probed first; see [`builds::settle`].
pub(crate) async fn settle(
    app: &App,
    entry: EngineEntry,
    choose: impl Fn(&EngineEntry) -> Option<String>,
) -> Result<EngineEntry> {
    let with_builds = |builds: &[EngineBuild]| EngineEntry {
        builds: builds.iter().filter(|build| build.name == entry.name).cloned().collect(),
        ..entry.clone()
    };
    let chosen_id = |builds: &[EngineBuild]| {
        let version = choose(&with_builds(builds))?;
        build::build_ids(&version).first().map(|id| id.to_string())
    };
    let settled = builds::settle(app, entry.builds.clone(), chosen_id).await?;
    Ok(with_builds(&settled))
}

/// Returns the engine and the version that a new cluster gets, if there is one.
async fn settle_for_new(
    app: &App,
    entry: EngineEntry,
    wanted: &VersionRequirement,
) -> Result<(EngineEntry, Option<VersionChoice>)> {
    let choose = |entry: &EngineEntry| plan::hosts::builds::for_new(entry, wanted);
    let entry = settle(app, entry, |entry| Some(choose(entry)?.version())).await?;
    let choice = choose(&entry);
    Ok((entry, choice))
}

/// Returns the engine, and the version that a new cluster gets for the request. Only with `install`
/// may that be a build that the nodes have yet to install.
pub async fn choose(
    app: &App,
    name: &str,
    version: Option<&str>,
    mode: ClusterMode,
    install: bool,
) -> Result<(EngineEntry, String)> {
    let entry = get_supporting_mode(app, name, mode).await?;
    let wanted = VersionRequirement::parse(version.unwrap_or_default());
    let (entry, choice) = settle_for_new(app, entry, &wanted).await?;
    if choice.is_none()
        && let Some(oldest) =
            properties(app, &entry.name).await?.and_then(|properties| properties.oldest_version)
        && !wanted.matches_version(&oldest)
        && compare_versions(&wanted.version, &oldest).is_lt()
    {
        let message = format!(
            "{} {} is not supported; choose version {oldest} or later",
            entry.title,
            sanitize(&wanted.version)
        );
        return Err(Error::invalid("version", message));
    }
    let version = match choice {
        Some(choice) if install => choice.version(),
        choice => require_installed_version(&entry, version, choice)?,
    };
    Ok((entry, version))
}

/// Like [`choose`], for a new cluster that gets data of the version `data_version`. The builds that
/// wrote the data must be installed if they are known, unless `use_installed` allows other ones.
pub async fn choose_for_data(
    app: &App,
    name: &str,
    data_version: &str,
    mode: ClusterMode,
    use_installed: bool,
) -> Result<(EngineEntry, String)> {
    if let Some(EngineEntry { title, .. }) =
        get(app, name).await.ok().filter(EngineEntry::is_attached)
    {
        let why = format!(
            "Mainstay does not run {title}; get the backup with restic or Borg, and follow restore-steps.txt in it"
        );
        return Err(Error::conflict(ErrorCode::Attached, why));
    }
    let entry = get_supporting_mode(app, name, mode).await?;
    if !use_installed {
        builds::require_installed(app, data_version, &[]).await?;
    }
    let needs_exact_version =
        properties(app, name).await?.is_some_and(|properties| properties.needs_exact_version);
    let required_version = if needs_exact_version {
        Some(build::plain_version(data_version))
    } else {
        data_version.split('.').next()
    };
    let choose = |entry: &EngineEntry| {
        plan::hosts::builds::for_data(entry, data_version, needs_exact_version)
    };
    let entry = settle(app, entry, |entry| Some(choose(entry)?.version())).await?;
    let version = require_installed_version(&entry, required_version, choose(&entry))?;
    if let lost @ [_, ..] =
        plan::hosts::builds::lost_extensions(&entry, data_version, &version).as_slice()
    {
        let message = format!(
            "the backup may need {}, which the installed build lacks; let Mainstay install the backup's build",
            lost.join(", ")
        );
        return Err(Error::conflict(ErrorCode::EngineNotInstalled, message));
    }
    Ok((entry, version))
}

/// Finds the engine, and checks that it supports this mode.
pub(crate) async fn get_supporting_mode(
    app: &App,
    name: &str,
    mode: ClusterMode,
) -> Result<EngineEntry> {
    let entry = get(app, name).await.map_err(|e| Error::invalid("engine", e))?;
    let supports = |wanted: &str| entry.capabilities.iter().any(|capability| capability == wanted);
    if mode == ClusterMode::Sharded && !supports("shards") {
        return Err(Error::invalid("shards", format!("{} has no shards in Mainstay", entry.title)));
    }
    if mode != ClusterMode::Sharded && !entry.modes.contains(&mode.into()) {
        let modes: Vec<&str> = entry
            .modes
            .iter()
            .filter_map(|mode| mode.known())
            .map(|m| m.label(supports("quorum")))
            .collect();
        let shards = if supports("shards") { "; for its cluster mode, use --shards" } else { "" };
        return Err(Error::invalid(
            "mode",
            format!("{} supports the modes {}{shards}", entry.title, modes.join(", ")),
        ));
    }
    Ok(entry)
}

/// Returns the chosen version if it is installed. Otherwise the error says how to get the `wanted`
/// one.
fn require_installed_version(
    entry: &EngineEntry,
    wanted: Option<&str>,
    choice: Option<VersionChoice>,
) -> Result<String> {
    let refusal = match entry.available {
        false => Error::invalid("engine", format!("{} is not installed on this host", entry.title)),
        true => {
            let title = &entry.title;
            let wanted = sanitize(wanted.unwrap_or_default());
            let versions = entry.plain_versions().join(", ");
            Error::invalid(
                "version",
                format!(
                    "{title} \"{wanted}\" is not installed on this host; installed versions: {versions}"
                ),
            )
        }
    };
    match choice {
        Some(VersionChoice::Installed(version)) => Ok(version),
        Some(VersionChoice::Missing(build)) => {
            Err(builds::with_install_offer(refusal, vec![*build], vec![]))
        }
        None if !entry.builds.is_empty() => {
            let wanted = sanitize(wanted.unwrap_or_default());
            Err(refusal.with_hint(format!(
                "Mainstay has no build of \"{wanted}\", but can install {}; {OTHER_VERSIONS_HINT}",
                build::describe_builds(&entry.builds)
            )))
        }
        None if entry.available => Err(refusal),
        None => Err(Error { message: format!("{refusal}: {}", entry.install_hint), ..refusal }),
    }
}

/// Returns whether the engine needs a quorum: no node serves before a majority runs. Such engines
/// have no replicas.
pub async fn needs_quorum(app: &App, engine: &str) -> Result<bool> {
    Ok(app
        .first_host_description()
        .await?
        .engine_properties
        .get(engine)
        .is_some_and(|properties| properties.needs_quorum))
}

/// Returns whether clients follow the engine's changes by a revision, which must never go back.
pub async fn has_revisions(app: &App, engine: &str) -> Result<bool> {
    Ok(properties(app, engine).await?.is_some_and(|properties| properties.has_revisions))
}

/// Returns the engine's static properties, or `None` if the first host does not know the engine.
pub async fn properties(app: &App, engine: &str) -> Result<Option<EngineProperties>> {
    Ok(app.first_host_description().await?.engine_properties.remove(engine))
}

/// Returns the parameters of this version of the engine, and what it says of the names in
/// `settings`.
pub async fn parameters<T>(
    app: &App,
    (engine, version): (&str, &str),
    settings: &BTreeMap<String, T>,
) -> Result<ParameterCatalogue> {
    let names = settings.keys().cloned().collect();
    app.agent.call(&ListParameters { engine: engine.into(), version: version.into(), names }).await
}

/// The name of the setting that holds the engine's public URL, if it has one.
pub async fn public_url_setting(app: &App, engine: &str) -> Result<Option<String>> {
    Ok(properties(app, engine).await?.and_then(|properties| properties.public_url_setting))
}

pub async fn client_routing(app: &App, engine: &str) -> Result<ClientRouting> {
    Ok(properties(app, engine).await?.map(|properties| properties.clients).unwrap_or_default())
}

/// Whether the cluster's nodes, if it has several, talk to each other on further ports than the one
/// for clients.
pub fn has_peers(cluster: &Cluster, properties: &EngineProperties) -> bool {
    cluster.has_own_failover()
        || properties.needs_quorum
        || properties.clients != ClientRouting::ByRole
}

/// Whether all nodes of the cluster have to be on one host.
pub async fn needs_single_host(app: &App, cluster: &Cluster) -> Result<bool> {
    Ok(properties(app, &cluster.engine)
        .await?
        .is_some_and(|properties| has_peers(cluster, &properties) && !properties.has_peer_ports))
}

/// An error for the backup of an attached cluster, which Mainstay cannot start.
pub async fn require_managed_engine(app: &App, backup: &Backup) -> Result<()> {
    match app
        .first_host_description()
        .await?
        .engines
        .iter()
        .find(|entry| entry.name == backup.engine && entry.is_attached())
    {
        None => Ok(()),
        Some(EngineEntry { title, .. }) => {
            let steps = ActionKind::ShowRestoreSteps.target(&backup.id);
            let why = format!(
                "Mainstay does not run {title}, so it cannot restore or test this backup \
                 itself; run {steps}"
            );
            Err(Error::conflict(ErrorCode::Attached, why).with_action(steps))
        }
    }
}

/// Returns a note about what the backups of this engine lack, if anything.
pub async fn backup_note(app: &App, engine: &str) -> Result<Option<String>> {
    Ok(app
        .first_host_description()
        .await?
        .engines
        .into_iter()
        .find(|entry| entry.name == engine)
        .and_then(|entry| entry.backup_note))
}

/// Chooses the version for nodes on new machines. Those have no distribution packages, so it is a
/// build of Mainstay's, installed or not.
pub(crate) async fn choose_build(
    app: &App,
    name: &str,
    version: Option<&str>,
    mode: ClusterMode,
) -> Result<String> {
    let mut entry = get_supporting_mode(app, name, mode).await?;
    entry.versions.retain(|version| build::is_pinned(version));
    let available_builds = if entry.builds.is_empty() {
        "has none".into()
    } else {
        format!("has {}", build::describe_builds(&entry.builds))
    };
    let why = format!(
        "new machines need a build of {} that Mainstay installs, and it {available_builds}",
        entry.title
    );
    let wanted = VersionRequirement::parse(version.unwrap_or_default());
    let (_, choice) = settle_for_new(app, entry, &wanted).await?;
    choice
        .map(|choice| choice.version())
        .ok_or_else(|| Error::invalid("version", why).with_hint(packages_hint()))
}

/// Tells users how to run distribution packages on a new machine.
pub(crate) fn packages_hint() -> Message {
    let add = ActionKind::AddHost.action().with_args("--provider");
    let hint = format!("to use packages, run {add}, install them there, and name that host");
    Message::new(hint, [add])
}
