//! Finds the installed versions of engines: packages of the machine, and builds.
//!
//! A build is a release that Mainstay has installed itself. A version that is pinned to its builds
//! ends with their IDs, as in `18.6+3fa9c1d2e4b5`.

use crate::agent::Agent;
use mainstay_drivers::{
    engine::{Engine, ExtensionFaults, InstalledEngine},
    install::Distribution,
};
use mainstay_model::{
    Error, ErrorCode, Result,
    build::{self, Build, VersionRequirement},
    error::sanitize,
};
use std::{
    cmp::Reverse,
    collections::HashSet,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

impl Agent {
    /// Returns the directories in which engines are searched besides the machine's root.
    pub(crate) fn engine_dirs(&self) -> Vec<PathBuf> {
        let builds = self.installed_builds().into_iter().map(|build| self.installs.home(&build));
        self.config.engine_dirs.iter().cloned().chain(builds).collect()
    }

    /// Returns the installed versions of an engine, pinned to their builds, newest first. The
    /// result may come from the cache, if that is younger than `max_age`.
    pub(crate) async fn installed_versions(
        &self,
        engine: &dyn Engine,
        max_age: Duration,
    ) -> Vec<InstalledEngine> {
        let name = engine.info().name;
        let started_at = Instant::now();
        if let Some(cached) = self.engine_cache.get(name, max_age) {
            return cached;
        }
        let versions = self.discover_versions(engine, &self.installed_builds()).await;
        self.engine_cache.put(name, started_at, &versions);
        versions
    }

    /// Returns the known faults of the extensions in the build that `version` names.
    pub(crate) fn extension_faults(&self, version: &str) -> ExtensionFaults {
        let Some(id) = build::build_ids(version).first().copied() else {
            return ExtensionFaults::default();
        };
        let look_up = || {
            // Only the entry's advisories are used, so the other arguments are placeholders.
            let entry = self.config.catalogue.entry(&self.find_build(id).ok()?, &[], true, 0);
            Some(entry.extension_advisories.into())
        };
        self.engine_cache.extension_faults(id, look_up).unwrap_or_default()
    }

    /// Searches for the versions of an engine. Among equal versions, a build comes before a
    /// package. A build with more extensions comes first, as it was installed on purpose, and then
    /// a build with newer libraries.
    pub(crate) async fn discover_versions(
        &self,
        engine: &dyn Engine,
        builds: &[Build],
    ) -> Vec<InstalledEngine> {
        let dirs: Vec<PathBuf> = self
            .config
            .engine_dirs
            .iter()
            .cloned()
            .chain(builds.iter().map(|b| self.installs.home(b)))
            .collect();
        let name = engine.info().name;
        let mut ranked = vec![];
        let is_newest =
            |build: &Build| self.config.catalogue.recipes.replacement(build, builds).is_none();
        for installed in engine.discover(self.config.runtime.as_ref(), &dirs).await {
            let paths =
                || installed.env.values().map(Path::new).chain([installed.bin_dir.as_path()]);
            let mut used_builds: Vec<&Build> = builds
                .iter()
                .filter(|b| paths().any(|path| path.starts_with(self.installs.home(b))))
                .collect();
            // The build of one engine may contain another, as that of TimescaleDB does PostgreSQL.
            let is_foreign = |build: &&Build| {
                build.apt.is_some()
                    && build.name != name
                    && installed.bin_dir.starts_with(self.installs.home(build))
            };
            if used_builds.iter().any(is_foreign) {
                continue;
            }
            // The engine's own build comes first, then the builds of its libraries by name.
            used_builds.sort_by_key(|build| (build.name != name, &build.name));
            // A package of the machine has the rank `None`, which is the lowest.
            let rank = used_builds
                .first()
                .filter(|engine_build| engine_build.name == name)
                .map(|engine_build| (engine_build.extensions.len(), is_newest(engine_build)));
            let version =
                build::pin_version(&installed.version, used_builds.iter().map(|build| &build.id));
            ranked.push((rank, InstalledEngine { version, ..installed }));
        }
        // The engine lists its versions newest first, so only equal versions are sorted here.
        for same_version in ranked
            .chunk_by_mut(|(_, a), (_, b)| build::compare_versions(&a.version, &b.version).is_eq())
        {
            same_version.sort_by_key(|(rank, _)| Reverse(*rank));
        }
        let mut seen_versions = HashSet::new();
        ranked
            .into_iter()
            .map(|(_, installed)| installed)
            .filter(|installed| seen_versions.insert(installed.version.clone()))
            .collect()
    }

    /// Returns the latest installed version that matches: `15` matches 15.18, `15.1` does not. If a
    /// package was upgraded, a newer version that serves the same data replaces the missing one. A
    /// missing build is never replaced.
    pub(crate) async fn installed_engine(
        &self,
        engine: &dyn Engine,
        version: &str,
    ) -> Result<InstalledEngine> {
        let info = engine.info();
        let requirement =
            VersionRequirement { version: build::plain_version(version).into(), tags: vec![] };
        let with_user = |installed: InstalledEngine| InstalledEngine {
            user: self.config.engine_user.clone().or(installed.user),
            ..installed
        };
        let mut candidates = vec![];
        // Try the cache first, and search the machine only if the version is not in it.
        for max_age in [Duration::MAX, Duration::ZERO] {
            candidates = self.installed_versions(engine, max_age).await;
            candidates.retain(|installed| {
                build::build_ids(&installed.version) == build::build_ids(version)
            });
            if let Some(index) = candidates.iter().position(|installed| {
                installed.version == version || requirement.matches_version(&installed.version)
            }) {
                return Ok(with_user(candidates.swap_remove(index)));
            }
        }
        let successor = candidates
            .into_iter()
            .find(|installed| info.is_data_compatible(version, &installed.version));
        successor.map(with_user).ok_or_else(|| {
            let hint = match build::build_ids(version).as_slice() {
                [] => info.install_advice(Distribution::detect(), false).hint,
                ids => format!("run `mainstay engine install {} --host HOST`", ids.join(" ")),
            };
            Error::conflict(
                ErrorCode::EngineNotInstalled,
                format!(
                    "{} {} is not installed on this host; {hint}",
                    info.title,
                    sanitize(version)
                ),
            )
        })
    }
}
