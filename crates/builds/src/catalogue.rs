//! The catalogue: the builds that can be downloaded, with their advisories and replacements.
//!
//! A build is one version of an engine, as a fixed set of packages. A recipe of an APT repository
//! names packages without versions. Until these are chosen, an unresolved build stands for the
//! recipe. A probe asks the repositories which build the recipe gives now.

use crate::{
    advisories::Advisory,
    apt::{repositories::Repositories, resolver::Resolver},
    entry::{self, ARCH},
    mirror::Mirror,
    probes::Probes,
    recipes::Recipes,
};
use mainstay_model::{
    Error, ErrorCode, Result,
    build::{Build, EngineBuild, compare_versions, series},
};

/// The builds that can be downloaded, and from where.
#[derive(Debug, Clone, Default)]
pub struct Catalogue {
    pub builds: Vec<Build>,
    pub mirror: Option<Mirror>,
    pub recipes: Recipes,
    pub repositories: Repositories,
    advisories: Vec<Advisory>,
    probes: Probes,
}

impl Catalogue {
    /// Creates a catalogue without builds. `recipes` and `advisories` are JSON.
    pub fn new(recipes: &str, advisories: &str, mirror: Option<Mirror>) -> Result<Catalogue> {
        let recipes = serde_json::from_str(recipes).map_err(Error::internal)?;
        let advisories = serde_json::from_str(advisories).map_err(Error::internal)?;
        Ok(Catalogue { mirror, recipes, advisories, ..Catalogue::default() })
    }

    /// Sets the APT repositories, and adds an unresolved build for each of their recipes.
    pub fn set_repositories(&mut self, repositories: Repositories) {
        for recipe in repositories.enabled_recipes() {
            self.builds.extend(["amd64", "arm64"].map(|arch| recipe.unresolved(arch)));
        }
        self.repositories = repositories;
    }

    /// Finds the recipe of the build `id` that a backup names, by the `paths` of that build's
    /// packages. Returns the recipe's unresolved build under that ID, or `None` if no recipe has
    /// such packages.
    pub fn stand_in(&self, id: &str, paths: &[String]) -> Option<Build> {
        let has = |package: &str| paths.iter().any(|path| path.contains(&format!("/{package}_")));
        let has_repository =
            |name: &String| paths.iter().any(|path| path.starts_with(&format!("{name}/")));
        let recipes = self.repositories.enabled_recipes().filter(|recipe| {
            // A build may have nothing from a suite of security updates.
            recipe.packages.iter().all(|package| has(package))
                && recipe.repositories.iter().any(has_repository)
        });
        // The recipe that names the most packages fits best.
        let recipe = recipes.max_by_key(|recipe| {
            (recipe.packages.len(), has_repository(&recipe.repositories[0]))
        })?;
        Some(Build { id: id.into(), ..recipe.unresolved(ARCH) })
    }

    /// Raises the version of each unresolved build to the latest one that its repositories are known
    /// to have.
    pub fn update_unresolved(&self, builds: &mut [Build]) {
        let origin = |build: &Build| {
            let recipe = self.repositories.recipe_of(build).ok()?;
            Some((&recipe.repositories, &recipe.packages[0], series(&build.version)))
        };
        for index in 0..builds.len() {
            let Some(wanted) = origin(&builds[index]).filter(|_| builds[index].is_unresolved())
            else {
                continue;
            };
            let related = builds.iter().filter(|other| origin(other).as_ref() == Some(&wanted));
            let newest = related.map(|other| &other.version).max_by(|a, b| compare_versions(a, b));
            if let Some(newest) = newest.cloned() {
                builds[index].version = newest;
            }
        }
    }

    /// Finds out what the repositories of an unresolved build offer now, unless that is known.
    /// [`Catalogue::entry`] then has the true version and advisories, or the reason for a failure.
    pub async fn probe(&self, build: &Build, resolver: &mut Resolver<'_>) -> Result<()> {
        if !build.is_unresolved() || self.probes.get(&build.id).is_some() {
            return Ok(());
        }
        match resolver.newest(build).await {
            Ok(newest) => self.probes.insert(&build.id, Ok(newest)),
            Err(e) if [ErrorCode::Cancelled, ErrorCode::NoSpace].contains(&e.code) => {
                return Err(e);
            }
            Err(e) => {
                self.probes.insert(&build.id, Err(e.message));
                self.probe_failed_repositories(&build.arch, resolver).await;
            }
        }
        Ok(())
    }

    /// Remembers that a build of a repository does not run on this host, so that the next request
    /// takes another source.
    pub fn record_failure(&self, build: &Build, error: &Error) {
        let Ok(recipe) = self.repositories.recipe_of(build) else { return };
        for id in [&build.id, &recipe.unresolved(&build.arch).id] {
            self.probes.insert(id, Err(error.message.clone()));
        }
    }

    /// Records the failure for the other recipes that begin with a failed repository, so that none
    /// of them waits for it again.
    async fn probe_failed_repositories(&self, arch: &str, resolver: &mut Resolver<'_>) {
        for recipe in self.repositories.enabled_recipes() {
            if resolver.failed_repositories().any(|name| *name == recipe.repositories[0]) {
                let build = recipe.unresolved(arch);
                self.probes.insert(&build.id, resolver.newest(&build).await.map_err(|e| e.message));
            }
        }
    }

    /// Describes the build for users, with its advisories and its replacement among `known`.
    pub fn entry(
        &self,
        build: &Build,
        known: &[Build],
        installed: bool,
        download_bytes: u64,
    ) -> EngineBuild {
        let replaced_by = self.recipes.replacement(build, known).map(|next| next.id.clone());
        let recipe = self.repositories.recipe_of(build).ok();
        // An unresolved build has no packages yet, so its recipe's estimates are used.
        let estimate = recipe.filter(|_| build.is_unresolved());
        let download_bytes = estimate.map_or(download_bytes, |recipe| recipe.download_bytes);
        let source = match recipe {
            Some(recipe) => {
                self.repositories.get(&recipe.repositories[0]).ok().map(|found| found.title.clone())
            }
            None => (build.apt.is_none() && !build.is_archive).then(|| "conda-forge".into()),
        };
        let probe = self.probes.get(&build.id).transpose();
        let probed = probe.as_ref().ok().and_then(Option::as_ref);
        let mut entry = EngineBuild {
            version: probed.unwrap_or(build).version.clone(),
            replaced_by,
            source,
            priority: recipe.map_or(0, |recipe| self.repositories.priority(recipe)),
            unavailable: probe.as_ref().err().cloned(),
            ..build.to_engine_build(installed, download_bytes)
        };
        let last_seen = estimate.filter(|_| probed.is_none()).map(|recipe| &recipe.last_seen);
        let applies = |advisory: &&Advisory| advisory.applies(probed.unwrap_or(build), last_seen);
        for advisory in self.advisories.iter().filter(applies) {
            entry.advisories.push(advisory.message());
            let vulnerability_list = match advisory.extension.clone() {
                Some(feature) => entry.feature_vulnerabilities.entry(feature).or_default(),
                None => &mut entry.vulnerabilities,
            };
            vulnerability_list.extend(advisory.vulnerability());
            if let Some(extension) = advisory.extension.clone() {
                entry.extension_advisories.entry(extension).or_default().push(advisory.message());
            }
        }
        entry
    }

    /// Lists the known faults of an extension in the version that a database has.
    pub fn extension_advisories(&self, name: &str, version: &str) -> Vec<String> {
        let applies = |advisory: &&Advisory| advisory.applies_to_extension(name, version);
        let mut messages =
            Vec::from_iter(self.advisories.iter().filter(applies).map(Advisory::message));
        // Each source has its own entry for a fault.
        messages.sort();
        messages.dedup();
        messages
    }

    /// Adds the entries of a JSON list that are not there yet.
    pub fn add(&mut self, json: &[u8]) -> Result<()> {
        for build in entry::read(json)? {
            if self.builds.iter().all(|known| known.id != build.id) {
                self.builds.push(build);
            }
        }
        Ok(())
    }
}
