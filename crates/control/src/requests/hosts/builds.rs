//! Builds of engines: list, install, verify and remove them.
//!
//! A *build* is a release of an engine that Mainstay installs itself. A *spec* is how a user names
//! one, such as `postgres@18+postgis`. The packages of an *unresolved* build are chosen only when
//! it is installed.

use crate::{
    Actor, App,
    ops::{
        hosts::{
            install_engine::{self, InstallEngine},
            remove_engine::{self, RemoveEngine},
        },
        submit::{subject_of, submission},
    },
    requests::{
        self,
        call::{Call, Plan, Preview, Reply},
    },
    services::hosts::{self, builds, engines, stored_builds},
};
use futures::future::join_all;
use mainstay_api_types as dto;
use mainstay_model::{
    Action, ActionKind, Error, ErrorCode, HostId, Message, OperationId, ProjectId, Result,
    amount::approximate_size,
    build::{self, EngineBuild},
    error::sanitize,
    fleet::Host,
};
use mainstay_operations::{LockMode, Operation};
use mainstay_rpc::verbs::{ImportUpload, ListBuilds, ListMissingBuilds, StoreUpload, VerifyBuild};

/// How many users of a build an error names.
const MAX_NAMED_USERS: usize = 3;
/// A verification lists at most this many changed files for each host.
const MAX_DETAILS: usize = 100;

/// A build, and the hosts that have installed it.
pub struct BuildPlacement {
    pub build: EngineBuild,
    pub hosts: Vec<Host>,
    /// Hosts that could not be asked, and why.
    pub unknown: Vec<(Host, String)>,
    /// The names of the off-site storages that have its bundle.
    pub stored_in: Vec<String>,
}

/// Lists the builds by name, and newest first.
pub async fn list(app: &App) -> Result<Vec<BuildPlacement>> {
    let all_hosts = hosts::all(app).await?;
    let lists = join_all(all_hosts.iter().map(|host| async {
        app.agent.on(host.id_unless_first().as_ref()).call(&ListBuilds {}).await
    }))
    .await;
    let mut known = builds::list_known(app).await?;
    // Add the builds that only other hosts have. `installed` is about the first host.
    for other in lists.iter().flatten().flatten().filter(|build| build.installed) {
        if known.iter().all(|build| build.id != other.id) {
            known.push(EngineBuild { installed: false, ..other.clone() });
        }
    }
    known.sort_by(|a, b| a.name.cmp(&b.name).then(build::compare_versions(&b.version, &a.version)));
    let statuses = stored_builds::statuses(app).await?;
    let place = |build: EngineBuild| {
        let storages = statuses.iter().filter(|(_, status)| {
            status.as_ref().is_some_and(|status| status.ids.contains(&build.id))
        });
        let stored_in = storages.map(|(row, _)| row.name.to_string()).collect();
        let has = |list: &Vec<EngineBuild>| {
            list.iter().any(|found| found.id == build.id && found.installed)
        };
        let hosts = all_hosts
            .iter()
            .zip(&lists)
            .filter(|(_, list)| list.as_ref().is_ok_and(has))
            .map(|(host, _)| host.clone())
            .collect();
        let unknown = all_hosts
            .iter()
            .zip(&lists)
            .filter_map(|(host, list)| Some((host.clone(), list.as_ref().err()?.message.clone())))
            .collect();
        BuildPlacement { build, hosts, unknown, stored_in }
    };
    Ok(known.into_iter().map(place).collect())
}

pub async fn list_engine_builds(call: Call) -> Result<dto::List<dto::BuildOnHosts>> {
    let view = |BuildPlacement { build, hosts, unknown, stored_in }| {
        let hosts = hosts.into_iter().map(|host| host.name).collect();
        let unknown = unknown.into_iter().map(|(host, _)| host.name).collect();
        dto::BuildOnHosts { stored_in, ..dto::BuildOnHosts::new(build, hosts, unknown) }
    };
    let all = list(&call.app).await?;
    call.query.page(all.into_iter().map(view).collect(), |build| &build.id)
}

/// Finds the one build that `spec` means, among those that take space on a host: they are installed
/// somewhere, or the first host has their files. It becomes the object for the audit log.
async fn find(call: &Call, spec: &str) -> Result<BuildPlacement> {
    let mut all = list(&call.app).await?;
    all.retain(|placed| {
        // With nothing left to download, the first host has the files. That does not hold for an
        // unresolved build, whose size is only an estimate.
        !placed.hosts.is_empty() || placed.build.download_bytes == 0 && !placed.build.unresolved
    });
    let builds: Vec<EngineBuild> = all.iter().map(|placed| placed.build.clone()).collect();
    let found = build::matching_builds(spec, &builds);
    match (found.len(), all.into_iter().find(|placed| found.contains(&placed.build))) {
        (1, Some(placed)) => {
            call.on("build", &placed.build.id, &placed.build.spec());
            Ok(placed)
        }
        (0, _) => Err(Error::not_found("installed build", spec)
            .with_hint("`mainstay engine list --available` shows the builds; packages of the machine are not among them")),
        _ => {
            let choices: Vec<String> = found.iter().map(EngineBuild::spec).collect();
            let labels: Vec<String> = found.iter().map(|build| format!("{} ({})", build.spec(), build.label())).collect();
            let sentence = format!("{} means several builds; name one of {}", sanitize(spec), labels.join(", "));
            Err(Error { choices, ..Error::conflict(ErrorCode::Ambiguous, sentence) })
        }
    }
}

pub async fn install_engine(call: Call, request: dto::InstallEngines) -> Result<Plan> {
    let planned = plan_install(&call.app, &request.engines, &request.hosts).await?;
    set_audit_object(&call, &planned.builds);
    let hosts: String = planned.hosts.iter().map(|(_, name)| format!(" and on {name}")).collect();
    let has_unresolved = planned.builds.iter().any(|build| build.unresolved);
    let summary = format!("these builds will be installed on the first host{hosts}");
    let preview = Preview::of::<InstallEngine>(summary)
        .also_all(planned.builds.iter().map(describe))
        .without(if has_unresolved { &[] } else { &["resolve"] })
        .without(if hosts.is_empty() { &["copy"] } else { &[] });
    let warnings: Vec<String> = planned.builds.iter().filter_map(EngineBuild::warning).collect();
    let effect = async move { install(&call.app, &call.actor, &call.project.id, planned).await };
    Ok(Plan::start(preview, effect).warn(warnings))
}

/// Sets these builds as the object for the audit log.
fn set_audit_object(call: &Call, builds: &[EngineBuild]) {
    let specs = builds.iter().map(EngineBuild::spec).collect::<Vec<_>>().join(" ");
    call.on("build", &specs, &specs);
}

fn describe(build: &EngineBuild) -> String {
    let size = match build.installed {
        true => {
            "installed already; its files are checked, and repaired if they were changed".into()
        }
        false => format!(
            "{} to download, {} on disk",
            approximate_size(build.download_bytes),
            approximate_size(build.disk_bytes)
        ),
    };
    let license = if build.license.is_empty() {
        String::new()
    } else {
        format!(", license {}", build.license)
    };
    let origin = match build.source.as_ref().filter(|_| build.unresolved) {
        Some(source) => format!("the newest packages of {source}"),
        None => format!("build {}", build.id),
    };
    format!("{} ({origin}{license}): {size}", build.label())
}

/// The builds to install, and where.
pub struct Install {
    /// In the order in which they need each other.
    pub builds: Vec<EngineBuild>,
    /// The hosts besides the first one.
    pub hosts: Vec<(HostId, String)>,
}

/// Chooses the builds that `specs` name, for the first host and the named hosts. Fails if one of
/// these hosts is unreachable.
pub async fn plan_install(app: &App, specs: &[String], host_names: &[String]) -> Result<Install> {
    if specs.is_empty() {
        return Err(Error::invalid(
            "engines",
            "name an engine to install; `mainstay engine list --available` shows the builds",
        ));
    }
    let mut install = Install { builds: vec![], hosts: vec![] };
    for name in host_names {
        let host = requests::hosts::resolve(app, name).await?;
        // The client is not needed, but asking for it fails if the host is unreachable.
        app.agent.client(host.id_unless_first().as_ref())?;
        install.hosts.extend(
            host.id_unless_first()
                .map(|key| (key, host.name))
                .filter(|host| !install.hosts.contains(host)),
        );
    }
    for spec in specs {
        // If the spec means an unresolved build, its source is asked first what it offers now.
        let known = builds::settle_spec(app, spec).await?;
        let chosen = choose(app, spec, &known).await?;
        // Add the builds that the chosen one needs on any of the hosts, preferring installed ones.
        // Only a vendor's archive needs other builds, such as Java. An archive is uploaded, so the
        // hosts need not be asked about a build that has something to download.
        let mut needed = vec![];
        for host in std::iter::once(None)
            .chain(install.hosts.iter().map(|(key, _)| Some(key)))
            .filter(|_| chosen.download_bytes == 0)
        {
            for name in
                app.agent.on(host).call(&ListMissingBuilds { id: chosen.id.clone() }).await?
            {
                let installed: Vec<EngineBuild> =
                    known.iter().filter(|build| build.installed).cloned().collect();
                needed.push(
                    build::choose_build(&name, &installed)
                        .or_else(|_| build::choose_build(&name, &known))?,
                );
            }
        }
        for build in needed.into_iter().chain([chosen]) {
            install.builds.extend(Some(build).filter(|build| !install.builds.contains(build)));
        }
    }
    Ok(install)
}

/// Chooses the build that `spec` means. For an engine without builds, the error says where else it
/// comes from.
async fn choose(app: &App, spec: &str, known: &[EngineBuild]) -> Result<EngineBuild> {
    let refusal = match build::choose_build(spec, known) {
        Ok(build) => return Ok(build),
        Err(refusal) => refusal,
    };
    match engines::get(app, build::parse_spec(spec).0).await {
        Ok(entry) if entry.builds.is_empty() => Err(Error::invalid(
            "engines",
            format!(
                "Mainstay has no build of {} for this host; {}",
                entry.title, entry.install_hint
            ),
        )),
        _ => Err(refusal),
    }
}

pub async fn install(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    install: Install,
) -> Result<OperationId> {
    let state = install_engine::State {
        has_unresolved: install.builds.iter().any(|build| build.unresolved),
        builds: install.builds.into_iter().map(|build| build.id).collect(),
        hosts: install.hosts,
        repaired: 0,
    };
    submit::<InstallEngine>(app, by, project, &state).await
}

pub(super) async fn submit<O: Operation>(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    state: &O::State,
) -> Result<OperationId> {
    app.runner
        .submit(submission::<O>(
            state,
            Some(subject_of(project, "", "engines")),
            LockMode::None,
            &by.name,
        )?)
        .await
}

/// Checks on each host whether the build's files have changed since they were installed.
pub async fn verify_engine(call: Call, id: String) -> Result<Reply> {
    let BuildPlacement { build, hosts, unknown, .. } = find(&call, &id).await?;
    if hosts.is_empty() && unknown.is_empty() {
        let sentence = format!(
            "{} is not installed, or its directory was moved; run `mainstay engine install {}`",
            build.label(),
            build.spec()
        );
        return Err(Error::conflict(ErrorCode::EngineNotInstalled, sentence));
    }
    let verb = VerifyBuild { id: build.id.clone() };
    let keys: Vec<_> = hosts.iter().map(Host::id_unless_first).collect();
    let replies =
        join_all(keys.iter().map(|key| call.app.agent.on(key.as_ref()).call(&verb))).await;
    let results = replies.into_iter().map(|reply| reply.map_err(|e| e.message));
    let not_asked = unknown.into_iter().map(|(host, why)| (host, Err(why)));
    let mut items = vec![];
    let mut is_intact = true;
    for (host, result) in hosts.into_iter().zip(results).chain(not_asked) {
        let (state, mut details) = match result {
            Ok(differences) if differences.is_empty() => (dto::BuildState::Intact, differences),
            Ok(differences) => (dto::BuildState::Changed, differences),
            Err(reason) => (dto::BuildState::Unknown, vec![reason]),
        };
        details.truncate(MAX_DETAILS);
        is_intact &= state == dto::BuildState::Intact;
        items.push(dto::BuildCheck {
            build: build.spec(),
            host: host.name,
            state: state.into(),
            details,
        });
    }
    Reply::checked(is_intact, dto::BuildChecks { items })
}

/// Fails while a cluster, the undo of an upgrade, a planned upgrade or a backup needs the build.
async fn require_unused(app: &App, build: &EngineBuild) -> Result<()> {
    let users = builds::describe_dependents(app, &build.id).await?;
    if users.is_empty() {
        return Ok(());
    }
    let more = if users.len() > MAX_NAMED_USERS { " and more" } else { "" };
    let sentence = format!(
        "{} cannot be removed; it is needed by {}{more}",
        build.label(),
        users[..users.len().min(MAX_NAMED_USERS)].join(", ")
    );
    let delete = Action { cluster: None, ..ActionKind::DeleteClusterPermanently.on("NAME") };
    let hint =
        format!("upgrade or delete these first; {delete} deletes the backups of a deleted cluster");
    let hint = Message::new(hint, [delete]);
    Err(Error::conflict(ErrorCode::BuildInUse, sentence).with_hint(hint))
}

pub async fn remove_engine(call: Call, id: String) -> Result<Plan> {
    let BuildPlacement { build, hosts, unknown, .. } = find(&call, &id).await?;
    require_unused(&call.app, &build).await?;
    let preview = Preview::of::<RemoveEngine>(format!(
        "{} (build {}) will be removed, which frees {} on each host",
        build.label(),
        build.id,
        approximate_size(build.disk_bytes)
    ));
    let warnings = unknown.into_iter().map(|(host, reason)| {
        format!("host {} will keep the build if it has it: {reason}", host.name)
    });
    let hosts = hosts.into_iter().filter_map(|host| Some((host.id_unless_first()?, host.name)));
    let state = remove_engine::State { build: build.id, hosts: hosts.collect() };
    let effect = async move {
        submit::<RemoveEngine>(&call.app, &call.actor, &call.project.id, &state).await
    };
    Ok(Plan::start(preview, effect).warn(warnings))
}

/// Stores a part of an uploaded file of builds on the first host.
pub async fn upload_engine(call: Call, upload: String, part: dto::DumpPart) -> Result<()> {
    let verb = StoreUpload { upload, offset: part.offset, data: part.data };
    call.app.agent.call(&verb).await.map(drop)
}

/// Imports a complete upload, and returns its builds, which can then be installed without a
/// download.
pub async fn import_engine(call: Call, upload: String) -> Result<dto::ImportedBuilds> {
    let items = call.app.agent.call(&ImportUpload { upload }).await?;
    set_audit_object(&call, &items);
    Ok(dto::ImportedBuilds { items })
}
