//! Implements `BackupSource` and `AttachedBackups` for Camunda: its description, and delegation to
//! the other modules.

use super::{
    Camunda, REPOSITORY, REPOSITORY_DIR, SEARCH_REQUIRED_HINT, SEARCH_URL, STORE_DIR, capture,
    components::{self, Components},
    exporting, parameters, setting, steps, stores,
};
use crate::{
    attached::{BackupSource, CapturedFiles},
    http::elements,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    attached::{AttachedBackups, URL_SETTING},
    engine::{EngineInfo, InstalledEngine, Node},
    progress::Progress,
    runtime::Runtime,
};
use mainstay_model::{
    Error,
    backup::{BackupMetadata, RestoreStep},
    engine::Parameter,
};
use reqwest::Method;
use std::{path::PathBuf, time::Duration};

#[async_trait]
impl BackupSource for Camunda {
    const INFO: EngineInfo = EngineInfo {
        name: "camunda",
        title: "Camunda 8",
        purpose: "Backups of a Camunda 8 cluster that already runs, with all of its components as one.",
        default_port: 9600,
        install_hint: "nothing to install: Mainstay calls the management API of the cluster",
        download_description: "one .tar.zst file with Zeebe’s backup and the snapshots",
        ..EngineInfo::DEFAULT
    };
    const TEST_STATUS: &'static str = "Real Camunda was never run. Backups and the steps of a restore were tested against a stub of its \
        documented management API, with a real OpenSearch and the S3 emulator moto; not with Elasticsearch.";
    const CAVEAT: &'static str = "A backup has Zeebe, the web applications and the exported records, but not the databases of Identity, \
        Keycloak or Web Modeler. Exporting is soft-paused meanwhile.";

    /// Returns one placeholder, because Camunda runs elsewhere and nothing is installed here.
    async fn discover(&self, _runtime: &dyn Runtime, _extra: &[PathBuf]) -> Vec<InstalledEngine> {
        vec![InstalledEngine {
            version: "8.x".into(),
            bin_dir: PathBuf::new(),
            user: None,
            env: Default::default(),
        }]
    }

    fn parameters(&self) -> Vec<Parameter> {
        parameters()
    }

    async fn find_problem(&self, node: &Node) -> Result<Option<String>> {
        // This comes before the health request, which may fail: only a reported problem makes
        // Mainstay try to resume again.
        if exporting::is_left_paused(node)? {
            let message = "exporting may still be paused after an interrupted backup, so the disks of the brokers fill up; Mainstay \
                            keeps trying to resume it";
            return Ok(Some(message.into()));
        }
        let zeebe = components::management_api(node, "Zeebe", URL_SETTING)
            .with_timeout(Duration::from_millis(2500));
        zeebe
            .call("asking for its status", Method::GET, "/actuator/health", None)
            .await
            .map(|_| None)
    }

    async fn clean_up(&self, node: &Node) -> Result<()> {
        match exporting::ExportLock::try_acquire(node)? {
            Some(lock) => lock.resume(node).await,
            // A backup is running, and resumes exporting itself.
            None => Ok(()),
        }
    }

    async fn capture(&self, node: &Node, progress: &Progress) -> Result<CapturedFiles> {
        capture::capture(node, self.open_bucket, progress).await
    }
}

#[async_trait]
impl AttachedBackups for Camunda {
    async fn check_ready(&self, node: &Node) -> Result<()> {
        let mut missing = [URL_SETTING, STORE_DIR, SEARCH_URL, REPOSITORY, REPOSITORY_DIR].to_vec();
        missing.retain(|name| setting(node, name).is_empty());
        if let Some(first) = missing.first() {
            let message = format!(
                "required settings are missing: {}; `mainstay engine show camunda` explains them",
                missing.join(", ")
            );
            let refusal = Error::invalid(&format!("settings.{first}"), message);
            return Err(if missing.contains(&SEARCH_URL) {
                refusal.with_hint(SEARCH_REQUIRED_HINT)
            } else {
                refusal
            });
        }
        let components = Components::find(node).await?;
        stores::validate_repository(node, &components.search.description)?;
        // A user is waiting, so the timeout is shorter than in a backup.
        let items = stores::Stores::for_node(node, self.open_bucket, Duration::from_secs(15))?
            .items(None)
            .await?;
        // Zeebe does not report where its store is, so the setting is checked by looking for
        // Zeebe's newest backup there.
        let backups = components.zeebe.backups().await?;
        let newest = elements(&backups)
            .filter(|backup| backup["state"] == "COMPLETED")
            .max_by_key(|backup| backup["backupId"].as_u64());
        newest.map_or(Ok(()), |backup| {
            stores::require_all_partitions(&stores::file_sizes(&items), backup)
        })
    }

    fn restore_steps(&self, metadata: &BackupMetadata) -> Vec<RestoreStep> {
        steps::restore_steps(metadata)
    }

    fn retention_count(&self) -> Option<u32> {
        Some(3)
    }
}
