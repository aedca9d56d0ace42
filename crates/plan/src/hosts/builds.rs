//! Chooses the version of an engine for a cluster, among the installed versions and those that
//! Mainstay can install.
//!
//! An engine comes from a *package* of the operating system, or from a *build* that Mainstay
//! installs. A *pinned* version names its builds, as in `18.6+3fa9c1d2e4b5`.

use mainstay_drivers::upgrade::minor_series;
use mainstay_model::{
    Error, ErrorCode, Result,
    build::{
        EngineBuild, PREFIX_USERS_FEATURE, SHARDS_FEATURE, VersionRequirement, Vulnerability,
        build_ids, compare_versions, is_pinned, plain_version,
    },
    engine::EngineEntry,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VersionChoice {
    Installed(String),
    /// A build that Mainstay has to install first.
    Missing(Box<EngineBuild>),
}

impl VersionChoice {
    pub fn version(&self) -> String {
        match self {
            VersionChoice::Installed(version) => version.clone(),
            VersionChoice::Missing(build) => build.pinned_version(),
        }
    }
}

/// Chooses the version for a new cluster. An installed version comes first, to avoid a download,
/// unless it has vulnerabilities and a fixed build can be had.
pub fn for_new(engine: &EngineEntry, wanted: &VersionRequirement) -> Option<VersionChoice> {
    let is_fixed = |version: &str| vulnerable_build(engine, version).is_none();
    let mut installed =
        engine.versions.iter().filter(|version| wanted.matches(version, &engine.builds));
    if let Some(version) = installed.find(|version| is_fixed(version)) {
        return Some(VersionChoice::Installed(version.clone()));
    }
    let is_better = |choice: &VersionChoice| match choice {
        VersionChoice::Missing(build) => {
            build.vulnerabilities.is_empty() && build.unavailable.is_none()
        }
        VersionChoice::Installed(_) => false,
    };
    missing(engine, wanted).filter(is_better).or_else(|| installed_or_missing(engine, wanted))
}

fn installed_or_missing(
    engine: &EngineEntry,
    wanted: &VersionRequirement,
) -> Option<VersionChoice> {
    let installed = engine.versions.iter().find(|version| wanted.matches(version, &engine.builds));
    installed.cloned().map(VersionChoice::Installed).or_else(|| missing(engine, wanted))
}

fn own_build<'a>(engine: &'a EngineEntry, version: &str) -> Option<&'a EngineBuild> {
    engine.builds.iter().find(|build| build_ids(version).contains(&build.id.as_str()))
}

fn vulnerable_build<'a>(engine: &'a EngineEntry, version: &str) -> Option<&'a EngineBuild> {
    own_build(engine, version).filter(|build| !build.vulnerabilities.is_empty())
}

/// Says why the sources of these builds could not be used, once for each reason.
fn unavailable_reasons<'a>(builds: impl Iterator<Item = &'a EngineBuild>) -> Vec<&'a str> {
    let mut reasons: Vec<&str> = builds.filter_map(|build| build.unavailable.as_deref()).collect();
    reasons.sort_unstable();
    reasons.dedup();
    reasons
}

/// What a request would expose to clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exposure {
    NewCluster,
    NewShardedCluster,
    /// A user of an existing cluster that is limited to some keys.
    PrefixUser,
}

impl Exposure {
    /// The vulnerabilities of the build that a client can reach after this request.
    fn reachable(self, build: &EngineBuild) -> Vec<Vulnerability> {
        let of_feature =
            |name| build.feature_vulnerabilities.get(name).cloned().unwrap_or_default();
        match self {
            Exposure::NewCluster => build.vulnerabilities.clone(),
            Exposure::NewShardedCluster => {
                [build.vulnerabilities.clone(), of_feature(SHARDS_FEATURE)].concat()
            }
            Exposure::PrefixUser => of_feature(PREFIX_USERS_FEATURE),
        }
    }
}

/// Refuses a request unless `accepted` names every vulnerability that it would expose in the build
/// of `version`.
pub fn require_accepted(
    engine: &EngineEntry,
    version: &str,
    exposure: Exposure,
    accepted: &[String],
) -> Result<()> {
    let Some(build) = own_build(engine, version) else { return Ok(()) };
    let vulnerabilities = exposure.reachable(build);
    let is_accepted = |id: &str| accepted.iter().any(|name| name.trim().eq_ignore_ascii_case(id));
    if vulnerabilities.iter().all(|known| is_accepted(&known.id)) {
        return Ok(());
    }
    let described = vulnerabilities.iter().map(|known| format!("{}: {}", known.id, known.text));
    let is_fixed = |other: &&EngineBuild| {
        other.vulnerabilities.is_empty() && exposure.reachable(other).is_empty()
    };
    let fixed = || engine.builds.iter().filter(is_fixed);
    let available = fixed().filter(|other| other.unavailable.is_none());
    let reasons = unavailable_reasons(fixed());
    let way_out = match available.max_by_key(|other| other.priority) {
        Some(other) => format!("Choose {} {}, which has none", other.title, other.version),
        None if reasons.is_empty() => "No source that is turned on has a fixed build".into(),
        None => format!("No fixed build can be had now: {}", reasons.join("; ")),
    };
    // The build's label may end with "or later", which would say that no version is fixed.
    let source = build.source.as_ref().map(|name| format!(" from {name}")).unwrap_or_default();
    let message = format!(
        "{} {}{}{source} has known vulnerabilities that a client can reach. {}. {way_out}. To go on anyway, accept the vulnerabilities by their IDs",
        build.title,
        build.version,
        build.extensions_text(),
        Vec::from_iter(described).join(". ")
    );
    Err(Error {
        field: Some("accept_vulnerabilities".into()),
        vulnerabilities,
        ..Error::conflict(ErrorCode::KnownVulnerabilities, message)
    })
}

/// Fails if a cluster with known faults stays on `current` only because the source of a better
/// build could not be used. Such a cluster is not up to date.
pub fn require_no_missed_fix(
    engine: &EngineEntry,
    current: &str,
    requested: Option<&str>,
) -> Result<()> {
    let Some(own) = own_build(engine, current) else { return Ok(()) };
    let wanted = VersionRequirement::parse(requested.unwrap_or(major(current)));
    let better = engine.builds.iter().filter(|build| {
        build.advisories.len() < own.advisories.len() && wanted.matches_version(&build.version)
    });
    let reasons = unavailable_reasons(better);
    if reasons.is_empty() || requested.is_none() && own.vulnerabilities.is_empty() {
        return Ok(());
    }
    let message = format!("no fixed build of this version can be had now: {}", reasons.join("; "));
    Err(Error::conflict(ErrorCode::DownloadFailed, message)
        .with_hint("try again later, or name a mirror with --engine-repositories"))
}

fn missing(engine: &EngineEntry, wanted: &VersionRequirement) -> Option<VersionChoice> {
    wanted
        .best_match(&engine.builds)
        .filter(|build| !build.installed)
        .cloned()
        .map(|build| VersionChoice::Missing(Box::new(build)))
}

/// Chooses the version for data that the version `made_by` wrote. It has the same major version, or
/// with `needs_same_version` the same number. An installed version with the same builds comes first
/// (for data of a package, a package), and among those the same minor version, because RabbitMQ
/// restores messages with no other. Otherwise an installed version is preferred to a download, and
/// then one with the same extensions.
pub fn for_data(
    engine: &EngineEntry,
    made_by: &str,
    needs_same_version: bool,
) -> Option<VersionChoice> {
    let version = if needs_same_version { plain_version(made_by) } else { major(made_by) };
    let wanted = VersionRequirement { version: version.into(), tags: vec![] };
    let same_builds = engine
        .versions
        .iter()
        .filter(|version| {
            wanted.matches_version(version) && build_ids(version) == build_ids(made_by)
        })
        .min_by_key(|version| minor_series(version) != minor_series(made_by));
    let with_extensions =
        VersionRequirement { tags: extensions(engine, made_by), ..wanted.clone() };
    let is_installed = |choice: &VersionChoice| matches!(choice, VersionChoice::Installed(_));
    let others = [&with_extensions, &wanted]
        .into_iter()
        .filter_map(|wanted| installed_or_missing(engine, wanted));
    same_builds
        .cloned()
        .map(VersionChoice::Installed)
        .or_else(|| others.min_by_key(|choice| !is_installed(choice)))
}

/// The extensions that the version `made_by` has, and the version `read_by` lacks. The result is
/// empty if either is a package, whose extensions are not known.
pub fn lost_extensions(engine: &EngineEntry, made_by: &str, read_by: &str) -> Vec<String> {
    let kept = extensions(engine, read_by);
    extensions(engine, made_by)
        .into_iter()
        .filter(|name| is_pinned(read_by) && !kept.contains(name))
        .collect()
}

/// Chooses the pinned version to which a cluster with the version `current` is upgraded. It has the
/// cluster's extensions, and the same major version unless `requested` names a version. Returns
/// `current` if the cluster is up to date, and `None` if no build matches. If the source of the
/// current build publishes security fixes, builds of that source are preferred, unless `requested`
/// names only a version, or the current build has a vulnerability.
pub fn for_upgrade(engine: &EngineEntry, current: &str, requested: Option<&str>) -> Option<String> {
    let mut wanted = VersionRequirement::parse(requested.unwrap_or_default());
    let adds_extensions = !wanted.tags.is_empty();
    wanted.tags.extend(extensions(engine, current));
    let names_version = !wanted.version.is_empty();
    if !names_version {
        wanted.version = major(current).into();
    }
    let is_newer = |version: &&String| {
        is_pinned(version)
            && wanted.matches(version, &engine.builds)
            && compare_versions(version, current).is_gt()
    };
    // `engine.versions` is sorted newest first, so `newer[0]` is the newest match.
    let newer: Vec<&String> = engine.versions.iter().filter(is_newer).collect();
    // Among equal versions, take the one that changes the fewest other builds, such as Java.
    let shared_build_count = |version: &&&String| {
        build_ids(version).iter().filter(|id| build_ids(current).contains(id)).count()
    };
    let installed = newer
        .iter()
        .rev()
        .filter(|version| compare_versions(version, newer[0]).is_eq())
        .max_by_key(shared_build_count)
        .map(|v| v.to_string());
    // Prefer the source (package repository) of the current build while that build is sound.
    let kept_source = own_build(engine, current)
        .filter(|own| own.gets_fixes && own.vulnerabilities.is_empty())
        .filter(|_| !names_version || adds_extensions)
        .map(|own| &own.source);
    let mut same_source = engine.builds.clone();
    same_source.retain(|build| Some(&build.source) == kept_source);
    let best = wanted.best_match(&same_source).or_else(|| wanted.best_match(&engine.builds));
    // The newest installed version wins, unless no version was named and a build is still newer.
    match (installed, best) {
        (Some(installed), Some(best))
            if !names_version && compare_versions(&best.version, &installed).is_gt() =>
        {
            Some(best.pinned_version())
        }
        (Some(installed), _) => Some(installed),
        // The cluster has the best build already, or a newer one.
        (None, Some(best))
            if build_ids(current).contains(&best.id.as_str())
                || compare_versions(&best.version, current).is_lt() && !names_version =>
        {
            Some(current.into())
        }
        (None, best) => best.map(EngineBuild::pinned_version),
    }
}

fn major(version: &str) -> &str {
    plain_version(version).split('.').next().unwrap_or_default()
}

fn extensions(engine: &EngineEntry, version: &str) -> Vec<String> {
    let used_builds =
        engine.builds.iter().filter(|build| build_ids(version).contains(&build.id.as_str()));
    used_builds.flat_map(|build| build.extensions.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `18.4a` stands for 18.4 with the build `aaaaaaaaaaaa`.
    fn full(short: &str) -> String {
        match short.strip_suffix(|c: char| c.is_ascii_lowercase()) {
            Some(version) => format!("{version}+{}", short[version.len()..].repeat(12)),
            None => short.into(),
        }
    }

    /// The builds `c` and `e` have the extension `maps`.
    fn engine(installed: &[&str]) -> EngineEntry {
        let build = |short: &str| EngineBuild {
            id: build_ids(&full(short))[0].into(),
            version: plain_version(&full(short)).into(),
            extensions: Vec::from_iter(short.ends_with(['c', 'e']).then(|| "maps".into())),
            installed: installed.contains(&short),
            ..EngineBuild::default()
        };
        let builds = ["17.10a", "18.4b", "18.4c", "18.6d", "18.6e"].map(build);
        let versions: Vec<String> = installed.iter().map(|short| full(short)).collect();
        let entry = serde_json::json!({
            "name": "memo", "title": "Memo", "versions": versions, "builds": builds, "available": true, "install_hint": "", "modes": [],
            "capabilities": [], "default_port": 1, "parameters": [],
        });
        serde_json::from_value(entry).unwrap()
    }

    fn short(choice: Option<VersionChoice>) -> String {
        match choice {
            None => "none".into(),
            Some(VersionChoice::Installed(version)) => {
                format!(
                    "{}{}",
                    plain_version(&version),
                    build_ids(&version).first().map_or("", |id| &id[..1])
                )
            }
            Some(VersionChoice::Missing(build)) => {
                format!("get {}{}", build.version, &build.id[..1])
            }
        }
    }

    #[test]
    fn a_new_cluster_downloads_only_what_nothing_installed_matches() {
        for (installed, wanted, chosen) in [
            (&["15.18"][..], "", "15.18"),
            (&["17.2"], "17", "17.2"),
            (&["18.4b"], "18", "18.4b"),
            (&[], "", "get 18.6d"),
            (&["15.18"], "17", "get 17.10a"),
            (&["18.6d", "18.1"], "18+maps", "get 18.6e"),
            (&["18.6d", "18.4c"], "+maps", "18.4c"),
            (&["15.18"], "16", "none"),
            (&["15.18"], "15.1", "none"),
        ] {
            assert_eq!(
                short(for_new(&engine(installed), &VersionRequirement::parse(wanted))),
                chosen,
                "{wanted} with {installed:?}"
            );
        }
    }

    /// The builds of 18.4 have a hole, and those of 18.6 are of another source.
    fn with_hole(installed: &[&str], is_available: bool) -> EngineEntry {
        let mut engine = engine(installed);
        engine.builds.remove(0);
        for build in &mut engine.builds {
            build.gets_fixes = true;
            build.source = Some(build.version.clone());
            if build.version == "18.4" {
                build.advisories.push("a hole".into());
                build
                    .vulnerabilities
                    .push(Vulnerability { id: "CVE-1".into(), text: "a hole".into() });
            } else if !is_available {
                build.unavailable = Some("its index expired".into());
            }
        }
        engine
    }

    #[test]
    fn a_vulnerable_build_is_the_last_choice_and_needs_consent() {
        for (installed, is_available, chosen) in [
            (&["18.4b"][..], true, "get 18.6d"),
            (&["18.4b", "15.18"], true, "15.18"),
            (&["18.4b"], false, "18.4b"),
            (&[], false, "get 18.4b"),
        ] {
            let engine = with_hole(installed, is_available);
            assert_eq!(short(for_new(&engine, &VersionRequirement::default())), chosen);
        }
        let engine = with_hole(&["18.4b"], false);
        for accepted in [vec![], vec!["CVE-2".to_string()]] {
            let refusal =
                require_accepted(&engine, &full("18.4b"), Exposure::NewCluster, &accepted)
                    .unwrap_err();
            assert_eq!(refusal.vulnerabilities[0].id, "CVE-1");
            assert!(refusal.message.contains("its index expired"), "{refusal}");
            assert!(refusal.message.contains("18.4 from 18.4 has known"), "{refusal}");
        }
        require_accepted(&engine, &full("18.4b"), Exposure::NewCluster, &[" cve-1".into()])
            .unwrap();
        require_accepted(&engine, &full("18.4b"), Exposure::PrefixUser, &[]).unwrap();
        let mut engine = engine;
        let holes = engine.builds[0].vulnerabilities.clone();
        engine.builds[2].feature_vulnerabilities.insert(SHARDS_FEATURE.into(), holes);
        let create = |exposure| require_accepted(&engine, &full("18.6d"), exposure, &[]);
        assert!(
            create(Exposure::NewCluster).is_ok() && create(Exposure::NewShardedCluster).is_err()
        );
        // A restore must not wait for a download or for consent.
        assert_eq!(short(for_data(&with_hole(&["18.4b"], true), "18.2", false)), "18.4b");
    }

    #[test]
    fn an_upgrade_leaves_its_source_only_for_a_reason() {
        let current = full("18.4b");
        let mut engine = with_hole(&["18.4b"], true);
        assert_eq!(for_upgrade(&engine, &current, None), Some(full("18.6d")));
        engine.builds.iter_mut().for_each(|build| build.vulnerabilities.clear());
        for (typed, chosen) in [(None, "18.4b"), (Some("18+maps"), "18.4c"), (Some("18"), "18.6d")]
        {
            assert_eq!(for_upgrade(&engine, &current, typed), Some(full(chosen)), "{typed:?}");
        }
        let engine = with_hole(&["18.4b"], false);
        assert_eq!(for_upgrade(&engine, &current, None), Some(current.clone()));
        assert!(require_no_missed_fix(&engine, &current, None).is_err());
    }

    #[test]
    fn data_goes_to_what_wrote_it() {
        for (installed, made_by, chosen) in [
            (&["17.12", "17.10a"][..], "17.10a", "17.10a"),
            (&["17.10a", "17.2"], "17.12", "17.2"),
            (&["4.2.5", "4.1.8"], "4.1.3", "4.1.8"),
            (&["18.6d", "18.4c"], "18.6e", "18.4c"),
            (&["17.12"], "17.10a", "17.12"),
            (&["15.18"], "17.12", "get 17.10a"),
            (&[], "18.6e", "get 18.6e"),
            (&[], "15.18", "none"),
        ] {
            assert_eq!(
                short(for_data(&engine(installed), &full(made_by), false)),
                chosen,
                "{made_by} with {installed:?}"
            );
        }
        assert_eq!(short(for_data(&engine(&["18.6d"]), "18.5", true)), "none");
    }

    #[test]
    fn an_upgrade_keeps_the_extensions() {
        for (installed, current, typed, chosen) in [
            (&["18.4b"][..], "18.4b", None, Some("18.6d")),
            (&["18.6d", "18.4c"], "18.4c", None, Some("18.6e")),
            (&["18.6e", "18.6d"], "18.6d", None, Some("18.6d")),
            (&["18.6d"], "18.6d", Some("+maps"), Some("18.6e")),
            (&["18.4b", "17.10a"], "17.10a", Some("18"), Some("18.4b")),
            (&["15.18"], "15.18", Some("18"), Some("18.6d")),
            (&["18.4c"], "18.4c", Some("18.6+dddddddddddd"), None),
            (&["18.9f"], "18.9f", None, Some("18.9f")),
        ] {
            assert_eq!(
                for_upgrade(&engine(installed), &full(current), typed),
                chosen.map(full),
                "{current} to {typed:?}"
            );
        }
    }
}
