//! Searches the package channel for builds that are in no catalogue, and saves the control plane's
//! list of builds found this way.
//!
//! A build is a release of an engine or a library that Mainstay installs itself. The channel is the
//! server that has their packages, and a catalogue is the list of builds that comes with a version
//! of Mainstay.
//!
//! A recipe names packages in signed APT repositories. An unresolved build stands for the newest
//! packages of a recipe, which are not chosen yet.

use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
};
use mainstay_builds::{Channel, Resolver};
use mainstay_drivers::progress::Progress;
use mainstay_model::{
    Result,
    build::{self, Build, EngineBuild},
    build_search::BuildSearch,
};
use mainstay_rpc::verbs::{
    Done, ProbeBuild, ResolveBuild, ResolveRecipes, SearchBuilds, ShareBuilds,
};
use std::collections::BTreeMap;

/// Serializes work with the channel, as each search stores a copy of the channel's index on the
/// disk.
const CHANNEL_LOCK_KEY: &str = "channel";
/// How many builds that backups name are remembered without being installed.
const MAX_BUILDS_FROM_BACKUPS: usize = 16;

impl Agent {
    /// Searches the channel for a newer version of each build.
    pub(crate) async fn search_builds(
        &self,
        verb: SearchBuilds,
        context: &CallContext,
    ) -> Result<Vec<BuildSearch>> {
        let builds = verb.ids.iter().map(|id| self.find_build(id)).collect::<Result<Vec<_>>>()?;
        let _lock = self.locks.acquire(CHANNEL_LOCK_KEY, &context.progress).await?;
        let channel = Channel::new(&self.config.catalogue, &self.installs, &context.progress)?;
        channel.search(&builds, verb.checks_packages, (self.config.clock)()).await
    }

    /// Finds out what the repositories of an unresolved build offer now, and returns the updated
    /// list of all builds.
    pub(crate) async fn probe_build(
        &self,
        verb: ProbeBuild,
        context: &CallContext,
    ) -> Result<Vec<EngineBuild>> {
        let build = self.find_build(&verb.id)?;
        let _lock = self.locks.acquire(CHANNEL_LOCK_KEY, &context.progress).await?;
        let catalogue = &self.config.catalogue;
        let now = (self.config.clock)();
        let mut resolver =
            Resolver::new(&catalogue.repositories, &self.installs, &context.progress, now);
        catalogue.probe(&build, &mut resolver).await?;
        Ok(self.build_entries())
    }

    /// Returns the builds `verb.ids`, with each unresolved one replaced by its newest packages.
    pub(crate) async fn resolve_recipes(
        &self,
        verb: ResolveRecipes,
        context: &CallContext,
    ) -> Result<Vec<Build>> {
        let mut builds =
            verb.ids.iter().map(|id| self.find_build(id)).collect::<Result<Vec<_>>>()?;
        for build in builds.iter_mut().filter(|build| build.is_unresolved()) {
            // This is checked first, so that nothing is downloaded for an unsupported build.
            mainstay_builds::require_supported(build, self.installs.dir())?;
            *build = self.resolve_and_keep(build, |_| true, &context.progress).await?;
        }
        Ok(builds)
    }

    /// Returns the newest build of the recipe of `build`. If `is_wanted` accepts that build, its
    /// description and its signed indexes are saved.
    pub(crate) async fn resolve_and_keep(
        &self,
        build: &Build,
        is_wanted: impl Fn(&Build) -> bool,
        progress: &Progress,
    ) -> Result<Build> {
        let _lock = self.locks.acquire(CHANNEL_LOCK_KEY, progress).await?;
        let now = (self.config.clock)();
        let mut resolver =
            Resolver::new(&self.config.catalogue.repositories, &self.installs, progress, now);
        let newest = resolver.newest(build).await?;
        if is_wanted(&newest) {
            resolver.keep(&newest)?;
        }
        Ok(newest)
    }

    /// Looks up a build that a backup needs and that this host does not know. It is remembered in
    /// memory, so that it can be installed.
    pub(crate) async fn resolve_build(
        &self,
        verb: ResolveBuild,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.locks.acquire(CHANNEL_LOCK_KEY, &context.progress).await?;
        if self.find_build(&verb.id).is_ok() {
            return Ok(Done {});
        }
        let channel = Channel::new(&self.config.catalogue, &self.installs, &context.progress)?;
        // If a recipe has the backup's packages, an unresolved build of that recipe is used.
        let build = match self.config.catalogue.stand_in(&verb.id, &verb.packages) {
            Some(unresolved) => unresolved,
            None => channel.resolve(&verb.id, &verb.packages).await?,
        };
        let mut from_backups = self.builds_from_backups.lock();
        from_backups.insert(0, build);
        from_backups.truncate(MAX_BUILDS_FROM_BACKUPS);
        Ok(Done {})
    }

    /// Saves the control plane's list of builds, `verb.found`. Returns the builds from backups and
    /// APT repositories that are installed and not in that list yet, so that the control plane can
    /// add them.
    pub(crate) async fn share_builds(
        &self,
        verb: ShareBuilds,
        _: &CallContext,
    ) -> Result<Vec<Build>> {
        let cache = self.installs.cache.clone();
        let found = verb.found.clone();
        blocking(move || cache.save_channel_builds(&found)).await?;
        let mut from_backups = self.builds_from_backups.lock();
        from_backups.retain(|build| verb.found.iter().all(|found| found.id != build.id));
        let mut unlisted = self.installs.cache.entries();
        unlisted.retain(|build| {
            build.apt.is_some() && verb.found.iter().all(|found| found.id != build.id)
        });
        unlisted.extend(from_backups.iter().filter(|build| !build.is_unresolved()).cloned());
        unlisted.retain(|build| self.installs.is_installed(build));
        Ok(unlisted)
    }

    /// Returns the package paths in the channel for each build that `version` names. A backup
    /// records them.
    pub(crate) fn package_paths(&self, version: &str) -> BTreeMap<String, Vec<String>> {
        let builds = build::build_ids(version)
            .into_iter()
            .filter_map(|id| self.find_build(id).ok())
            .filter(|build| !build.is_archive);
        builds
            .map(|build| (build.id, build.files.into_iter().map(|file| file.path).collect()))
            .collect()
    }
}
