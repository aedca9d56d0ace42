//! Searches the package channel for builds that are in no catalogue, and saves the control plane's
//! list of builds found this way.

use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
};
use mainstay_builds::Channel;
use mainstay_model::{
    Result,
    build::{self, Build},
    build_search::BuildSearch,
};
use mainstay_rpc::verbs::{Done, ResolveBuild, SearchBuilds, ShareBuilds};
use std::collections::BTreeMap;

/// One at a time, as each keeps a copy of the channel's index on the disk.
const LOCK: &str = "channel";
/// How many builds of backups stay known without being installed.
const FROM_BACKUPS: usize = 16;

impl Agent {
    pub(crate) async fn search_builds(
        &self,
        verb: SearchBuilds,
        context: &CallContext,
    ) -> Result<Vec<BuildSearch>> {
        let builds = verb.ids.iter().map(|id| self.build(id)).collect::<Result<Vec<_>>>()?;
        let _lock = self.locks.hold(LOCK, &context.progress).await?;
        let channel = Channel::new(&self.config.catalogue, &self.installs, &context.progress)?;
        channel.search(&builds, verb.checks_packages).await
    }

    pub(crate) async fn resolve_build(
        &self,
        verb: ResolveBuild,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.locks.hold(LOCK, &context.progress).await?;
        if self.build(&verb.id).is_ok() {
            return Ok(Done {});
        }
        let channel = Channel::new(&self.config.catalogue, &self.installs, &context.progress)?;
        let build = channel.resolve(&verb.id, &verb.packages).await?;
        let mut known = self.builds_from_backups.lock();
        known.insert(0, build);
        known.truncate(FROM_BACKUPS);
        Ok(Done {})
    }

    pub(crate) async fn share_builds(
        &self,
        verb: ShareBuilds,
        _: &CallContext,
    ) -> Result<Vec<Build>> {
        let cache = self.installs.cache.clone();
        let found = verb.found.clone();
        blocking(move || cache.set_found(&found)).await?;
        let mut known = self.builds_from_backups.lock();
        known.retain(|build| verb.found.iter().all(|found| found.id != build.id));
        Ok(known.iter().filter(|build| self.installs.has(build)).cloned().collect())
    }

    /// For a backup: the paths in the channel of the packages of each build that the version names.
    pub(crate) fn packages_of(&self, version: &str) -> BTreeMap<String, Vec<String>> {
        let builds = build::build_ids(version)
            .into_iter()
            .filter_map(|id| self.build(id).ok())
            .filter(|build| !build.is_archive);
        builds
            .map(|build| (build.id, build.files.into_iter().map(|file| file.path).collect()))
            .collect()
    }
}
