//! Implements `Migrator` for etcd, including the preflight checks of the source and the target.

use super::{compare::compare, copy::copy, file, keys::Store, target};
use crate::{
    etcd::{Etcd, api::parse_number, config::QUOTA},
    http_import::{add_source_checks, check_url},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{MigratedData, MigrationPreflight, Migrator, SourceDatabase, SourceStaysWritable},
    progress::Progress,
};
use mainstay_engine_support::{
    migrating::{cancellable, preflight_with_checks},
    start_parameters,
};
use mainstay_model::{Error, amount::parse_size, migration::MigrationCheck, text::pluralize};
use serde_json::json;
use std::path::Path;

impl SourceStaysWritable for Etcd {}

#[async_trait]
impl Migrator for Etcd {
    async fn check(
        &self,
        node: &Node,
        source: Option<&SourceDatabase>,
    ) -> Result<MigrationPreflight> {
        let target_check = match Store::Node(node).count_and_revision().await?.0 {
            0 => MigrationCheck::ok("target", "the cluster has no keys"),
            keys => MigrationCheck::stop(
                "target",
                format!("the cluster has {}", pluralize(keys, "key")),
                "create a new cluster for the migration",
            ),
        };
        let mut checks = vec![target_check];
        let Some(source) = source else { return Ok(preflight_with_checks(checks)) };
        checks.extend(check_url(source, &[]));
        let settings = start_parameters::in_force(node).await?;
        let quota = settings.get(QUOTA).and_then(|size| parse_size(size));
        add_source_checks(node, checks, check_source(source, quota)).await
    }

    /// Leaves the source writable, and returns its revision. `compare` gets that revision as
    /// `mark`, and fails if a key was written after it.
    async fn stop_writes(&self, _node: &Node, source: &SourceDatabase) -> Result<String> {
        let (_, revision) = Store::log_in(source).await?.count_and_revision().await?;
        Ok(revision.to_string())
    }

    async fn copy(
        &self,
        node: &Node,
        source: &SourceDatabase,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        self.clear_target(node).await?;
        let mut source_store = Store::log_in(source).await?;
        cancellable(progress, "copying the keys", copy(&mut source_store, node, progress)).await?;
        Ok(Vec::from_iter(source_store.users_note().await))
    }

    async fn check_dump(&self, _node: &Node, dump: &Path) -> Result<Vec<MigrationCheck>> {
        let dump = dump.to_owned();
        let checking = tokio::task::spawn_blocking(move || file::check_snapshot(&dump));
        checking.await.map_err(Error::internal)?
    }

    async fn load_dump(
        &self,
        node: &Node,
        dump: &Path,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        self.clear_target(node).await?;
        let loading = file::load(node, dump, progress);
        let loaded = cancellable(progress, "reading the snapshot", loading).await;
        file::remove_temporary_server(node).await?;
        loaded
    }

    async fn count_target(&self, node: &Node) -> Result<MigratedData> {
        let (keys, _) = Store::Node(node).count_and_revision().await?;
        Ok(MigratedData { rows: Some(keys), ..MigratedData::default() })
    }

    async fn clear_target(&self, node: &Node) -> Result<()> {
        file::remove_temporary_server(node).await?;
        target::clear(node).await
    }

    async fn compare(
        &self,
        node: &Node,
        source: &SourceDatabase,
        mark: &str,
        _quickly: bool,
    ) -> Result<MigratedData> {
        let revision = mark.parse::<u64>().map_err(Error::internal)?;
        compare(&mut Store::log_in(source).await?, node, revision, &Progress::default()).await
    }
}

async fn check_source(source: &SourceDatabase, quota: Option<u64>) -> Result<MigrationPreflight> {
    let mut source_store = Store::log_in(source).await?;
    let (keys, _) = source_store.count_and_revision().await?;
    // Only `root` may ask for the status.
    let status = source_store.call("asking for its size", "maintenance/status", json!({})).await;
    let bytes = status.map_or(0, |status| parse_number(&status["dbSizeInUse"]));
    let login = MigrationCheck::ok("login", format!("the source has {}", pluralize(keys, "key")));
    Ok(MigrationPreflight {
        bytes,
        ..preflight_with_checks(vec![login, check_quota(bytes, quota)])
    })
}

/// Checks that the source's data fits into the quota. `bytes` is 0 if its size is unknown.
fn check_quota(bytes: u64, quota: Option<u64>) -> MigrationCheck {
    let Some(quota) = quota.filter(|_| bytes > 0) else {
        return MigrationCheck::warning(
            "quota",
            format!("it is unknown whether the source's keys fit into {QUOTA}"),
            "log in as root, or compare the two by hand",
        );
    };
    let finding = format!("the source uses {} MB, and {QUOTA} is {} MB", bytes >> 20, quota >> 20);
    if bytes < quota {
        return MigrationCheck::ok("quota", finding);
    }
    let fix = "raise that setting and restart the cluster, or compact the source";
    MigrationCheck::stop("quota", finding, fix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::migration::MigrationCheckResult;

    #[test]
    fn a_source_must_fit_into_the_quota() {
        assert_eq!(check_quota(1, Some(2)).result, MigrationCheckResult::Ok);
        assert_eq!(check_quota(2, Some(2)).result, MigrationCheckResult::Stop);
        assert_eq!(check_quota(0, Some(2)).result, MigrationCheckResult::Warning);
    }
}
