//! Chooses the version that a cluster is upgraded to.
//!
//! An engine comes from the packages of the machine, or from a build that Mainstay installs. A
//! pinned version names such a build. In a requested version, `+` introduces the tags of a build,
//! such as its extensions.

use crate::{
    App,
    services::{
        clusters::topology::Topology,
        hosts::{builds, engines},
    },
};
use mainstay_drivers::upgrade::{UpgradePlan, compare_versions, same_series};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, Result,
    backup::Backup,
    build::{
        OTHER_VERSIONS_HINT, VersionRequirement, describe_builds, is_pinned, plain_version,
        version_numbers,
    },
    cluster::Cluster,
    engine::EngineEntry,
    error::sanitize,
};
use mainstay_rpc::verbs::PlanUpgrade;

/// Chooses the version to upgrade to, and asks the primary's agent for the plan. A cluster that
/// runs on packages stays with packages wherever one matches. Otherwise a build is chosen, which
/// must be installed on all hosts of the cluster.
pub(super) async fn plan_target(
    app: &App,
    topology: &Topology,
    requested: Option<&str>,
) -> Result<UpgradePlan> {
    let cluster = &topology.cluster;
    let plan = topology.primary_plan()?;
    let plan_verb = |version: Option<&str>| PlanUpgrade {
        plan: plan.clone(),
        version: version.map(Into::into),
    };
    // Packages come first. Only a requested version that no package has goes on to the builds.
    if !is_pinned(&cluster.version) && !requested.is_some_and(|requested| requested.contains('+')) {
        match app.agent.call(&plan_verb(requested)).await {
            Err(e) if e.code == ErrorCode::EngineNotInstalled && requested.is_some() => {}
            upgrade_plan => return upgrade_plan,
        }
    }
    let entry = engines::get(app, &cluster.engine).await?;
    let choose = |entry: &mainstay_model::engine::EngineEntry| {
        crate::plan::hosts::builds::for_upgrade(entry, &cluster.version, requested)
    };
    let entry = engines::settle(app, entry, choose).await?;
    let chosen = choose(&entry);
    // The newest patch of the cluster's build is preferred: it also has newer libraries, and newer
    // builds that the engine needs, such as Java.
    let matches_request = |patch: &String| match requested {
        Some(requested) => requested == patch,
        None => chosen.as_ref().is_none_or(|chosen| compare_versions(chosen, patch).is_le()),
    };
    let patch = builds::newest_patch_version(app, cluster).await?.filter(matches_request);
    // Without a matching build, a package is the last possibility.
    let Some(version) = patch.or(chosen) else {
        if requested.is_some_and(|requested| requested.contains('+')) {
            return Err(missing_build_error(&entry, cluster, requested));
        }
        return app.agent.call(&plan_verb(requested.or(Some(&cluster.version)))).await.map_err(
            |e| match e.code {
                ErrorCode::EngineNotInstalled
                    if requested.is_some() || !entry.builds.is_empty() =>
                {
                    let Error { message, actions, .. } =
                        missing_build_error(&entry, cluster, requested);
                    Error { message, actions, ..e }
                }
                _ => e,
            },
        );
    };
    if version == cluster.version {
        crate::plan::hosts::builds::require_no_missed_fix(&entry, &version, requested)?;
    }
    if compare_versions(&version, &cluster.version).is_lt() {
        return Err(downgrade_error(plain_version(&version), cluster));
    }
    // An upgrade to another series needs a good backup. This is checked before the build is
    // installed, so that no download is in vain.
    if engines::properties(app, &cluster.engine)
        .await?
        .is_some_and(|facts| !same_series(&cluster.version, &version, facts.series_numbers))
    {
        require_good_backup(app, cluster).await?;
    }
    builds::require_installed(
        app,
        &version,
        &Vec::from_iter(topology.primary_first().map(|node| node.host.clone())),
    )
    .await?;
    app.agent.call(&plan_verb(Some(&version))).await
}

fn downgrade_error(to: &str, cluster: &Cluster) -> Error {
    let from = plain_version(&cluster.version);
    let sentence = format!(
        "version {to} is older than {from}; there is no downgrade, only an upgrade can be undone"
    );
    Error::invalid("to", sentence)
}

/// Whether every version that begins with `requested` is older than `current`.
fn is_older(requested: &str, current: &str) -> bool {
    let wanted = version_numbers(requested);
    let mut current_version = version_numbers(current);
    current_version.truncate(wanted.len());
    let is_number = requested.split('.').all(|part| part.parse::<u64>().is_ok());
    is_number && wanted < current_version
}

/// Names the newer builds. A user who asks for extensions gets all builds, because the cluster's
/// own version may have them.
fn build_choices(entry: &EngineEntry, cluster: &Cluster, wants_extensions: bool) -> Message {
    let mut builds = entry.builds.clone();
    if !wants_extensions {
        builds.retain(|build| compare_versions(&build.version, &cluster.version).is_gt());
    }
    if builds.is_empty() {
        let current_version = plain_version(&cluster.version);
        let update = ActionKind::UpdateEngines.action();
        let hint = format!(
            "it knows no build that is newer than {current_version} ({update} searches for some); \
             {OTHER_VERSIONS_HINT}"
        );
        return Message::new(hint, [update]);
    }
    let has_extensions = entry.builds.iter().any(|build| !build.extensions.is_empty());
    let extensions_note = if has_extensions { "a cluster keeps its extensions, and " } else { "" };
    let choices = describe_builds(&builds);
    format!("with --to you can choose from {choices}; {extensions_note}{OTHER_VERSIONS_HINT}")
        .into()
}

/// Returns the error for a requested version that is neither installed nor a known build. Without a
/// version number in the request, it is about the cluster's major version.
fn missing_build_error(entry: &EngineEntry, cluster: &Cluster, requested: Option<&str>) -> Error {
    let VersionRequirement { version, tags } =
        VersionRequirement::parse(requested.unwrap_or_default());
    let version = if version.is_empty() {
        cluster.version.split('.').next().unwrap_or_default()
    } else {
        &version
    };
    if is_older(version, &cluster.version) {
        return downgrade_error(version, cluster);
    }
    let with = if tags.is_empty() {
        String::new()
    } else {
        format!(" with {}", sanitize(&tags.join(", ")))
    };
    let hint = match entry.builds.is_empty() {
        true => {
            format!("install {} like any version: {}", sanitize(version), entry.install_hint).into()
        }
        false => build_choices(entry, cluster, !tags.is_empty()),
    };
    Error::invalid(
        "to",
        format!(
            "{} {}{with} is not installed, and Mainstay has no such build; {hint}",
            entry.title,
            sanitize(version)
        ),
    )
    .with_actions(hint.actions)
}

/// Returns the error for an upgrade to the current version. It names the newer versions, if any.
pub(super) fn same_version_error(cluster: &Cluster, entry: &EngineEntry) -> Error {
    let name = &cluster.name;
    let current_version = plain_version(&cluster.version);
    let extensions = entry
        .builds
        .iter()
        .find(|build| build.pinned_version() == cluster.version)
        .map(|build| build.extensions_text());
    let with = extensions.unwrap_or_default();
    let mut installed = entry.plain_versions();
    installed.extend(entry.builds.iter().map(|build| build.version.clone()));
    installed.sort_by(|a, b| compare_versions(b, a));
    installed.dedup();
    let newer: Vec<_> = installed
        .iter()
        .filter(|version| compare_versions(version, current_version).is_gt())
        .map(|version| format!("`--to {version}`"))
        .collect();
    let update = ActionKind::UpdateEngines.action();
    let search = if is_pinned(&cluster.version) {
        format!("; {update} searches for newer builds")
    } else {
        String::new()
    };
    let sentence = match newer.is_empty() {
        true => format!(
            "cluster {name} already has version {current_version}{with}, and no newer one is installed{search}"
        ),
        false => format!(
            "cluster {name} has version {current_version}{with}; to upgrade, choose a newer one: {}",
            newer.join(" or ")
        ),
    };
    Error::conflict(ErrorCode::SameVersion, Message::quoting(sentence, &[update]))
}

pub(super) async fn require_good_backup(app: &App, cluster: &Cluster) -> Result<Backup> {
    let name = &cluster.name;
    let back_up = ActionKind::BackUp.on(name);
    let sentence = format!("this upgrade needs a backup, and {name} has none; run {back_up} first");
    let good = app.last_good_backup(&cluster.id).await?;
    good.ok_or_else(|| Error::conflict(ErrorCode::NoBackup, sentence).with_action(back_up))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_beginning_of_the_current_version_is_no_downgrade() {
        assert!(is_older("4.1", "4.2.5+3fa9c1d2e4b5"));
        assert!(is_older("4.2.4", "4.2.5"));
        for requested in ["4", "4.2", "4.2.5.1", "4.10", "new"] {
            assert!(!is_older(requested, "4.2.5"), "{requested}");
        }
    }
}
