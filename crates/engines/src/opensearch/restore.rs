//! Restores a snapshot on an empty server, as a single-node cluster that the other nodes then join.

use super::{
    OpenSearch,
    api::{admin_api, get},
    capture::{
        DOCUMENTS_PREFIX, PLUGIN_INDEX_PREFIXES, SNAPSHOT_NAME, UNLIMITED_TIMEOUT, capture,
        count_documents, refresh,
    },
    config::SNAPSHOT_DIR,
    index_states::IndexStates,
    members::MemberPhase,
    shards::format_names,
};
use crate::http::{elements, encode_name, text};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountManager, Backups, Node, TargetCluster},
    progress::Progress,
    storage::SnapshotSource,
};
use mainstay_engine_support::{
    checksummed_source::{self, CHECKSUMS_FILE},
    chown_to_node_user, remove_dir, require_backup_not_newer,
    staged::{SERVER_STALL_TIMEOUT, run_while_dir_grows},
};
use mainstay_model::{
    Error, ErrorCode,
    backup::{BackupMetadata, Check},
    text::pluralize,
};
use reqwest::Method;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

const REPOSITORY_PATH: &str = "/_snapshot/restored";
const ACTION: &str = "restoring the snapshot";

#[async_trait]
impl Backups for OpenSearch {
    fn check_restore_target(
        &self,
        metadata: &BackupMetadata,
        _target: &TargetCluster<'_>,
    ) -> Result<Vec<String>> {
        let warning = |missing: &String| format!("the backup lacks {missing}; they will be empty");
        Ok(metadata.missing.iter().map(warning).collect())
    }

    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        capture(node, progress).await
    }

    async fn prepare_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        require_backup_not_newer(node, metadata)?;
        let checksum_check = checksummed_source::verify(&node.paths.data).await?;
        // At its next start, the node bootstraps a new cluster instead of joining one.
        MemberPhase::Begins.write(node).await?;
        chown_to_node_user(node, &node.paths.data).await?;
        Ok(vec![checksum_check])
    }

    /// Restores the snapshot, which needs a running server, and compares the document counts.
    async fn check_restore(&self, node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        // A backup has no accounts, so the node gets those of its own cluster.
        self.ensure(node).await?;
        let snapshot = restore_snapshot(node).await?;
        let api = admin_api(node)?;
        refresh(&api).await?;
        let restored = count_documents(&api).await?;
        let exact = metadata
            .exact
            .iter()
            .filter_map(|(key, expected)| Some((key.strip_prefix(DOCUMENTS_PREFIX)?, *expected)));
        let mismatched: BTreeSet<&str> = exact
            .filter(|(index, expected)| {
                restored.get(*index).map(|counts| counts.documents) != Some(*expected)
            })
            .map(|(index, _)| index)
            .collect();
        // A restore opens all indices, so those that were closed in the source are closed again.
        // Backups before 0.5.0 name them in the snapshot.
        let mut states = IndexStates::load(&node.paths.data.join(SNAPSHOT_DIR))?;
        states
            .closed
            .extend(elements(&snapshot["metadata"]["closed"]).map(|name| text(name).to_string()));
        for index in &states.closed {
            let path = format!("/{}/_close?ignore_unavailable=true", encode_name(index));
            api.call(ACTION, Method::POST, &path, None).await?;
        }
        // The backup had to lift `index.blocks.metadata`, so the indices that had it get it again.
        states.set_blocks(node, true).await?;
        let total = elements(&snapshot["indices"]).count();
        let detail = match metadata.exact.len() {
            _ if !mismatched.is_empty() => {
                format!(
                    "{} had another number of documents in the source",
                    format_names(&mismatched)
                )
            }
            compared if compared == total => {
                "each index has as many documents as in the source".into()
            }
            compared => format!(
                "{compared} of {total} indices compared; the others were closed, or changed during the backup"
            ),
        };
        Ok(vec![Check::new("document_counts", mismatched.is_empty(), detail)])
    }

    async fn run_test_checks(&self, node: &Node, _metadata: &BackupMetadata) -> Result<Vec<Check>> {
        let path = "/_search?size=100&track_total_hits=true&expand_wildcards=open&allow_partial_search_results=false";
        let api = super::accounts::cluster_user_api(node)?.with_timeout(SERVER_STALL_TIMEOUT);
        let result = match api.fetch(Method::GET, path, None).await? {
            blocked if blocked.status == 403 => {
                return Ok(vec![Check::skipped("search", blocked.reason())]);
            }
            failed if !failed.status.is_success() => {
                return Err(api.refusal_error("searching all indices", &failed));
            }
            response => response.body,
        };
        let documents =
            pluralize(result["hits"]["total"]["value"].as_u64().unwrap_or(0), "document");
        Ok(vec![Check::new("search", true, format!("a search of all indices found {documents}"))])
    }

    fn is_damage_report(&self, line: &str) -> bool {
        ["CorruptIndexException", "TranslogCorruptedException", "CorruptStateException"]
            .iter()
            .any(|exception| line.contains(exception))
    }

    async fn finish_restore(&self, node: &Node) -> Result<()> {
        MemberPhase::Member.write(node).await?;
        remove_dir(&node.paths.data.join(SNAPSHOT_DIR)).await
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        Some(captured.into())
    }

    fn manual_steps(&self, version: &str) -> Vec<String> {
        let repository = format!(
            r#"{{"type":"fs","settings":{{"location":"DIR/{SNAPSHOT_DIR}","readonly":true}}}}"#
        );
        vec![
            "# DIR is the folder to which the backup was restored".into(),
            format!("env -C DIR sha256sum --check --quiet {CHECKSUMS_FILE}"),
            "chown -R opensearch: DIR".into(),
            format!("# Start OpenSearch {version} or later with 'path.repo: DIR/{SNAPSHOT_DIR}'. Add your login to these commands:"),
            format!("curl -X PUT http://localhost:9200{REPOSITORY_PATH} --json '{repository}'"),
            "# For templates, pipelines and scripts, add \"include_global_state\":true; the security plugin wants an admin certificate then."
                .into(),
            "# Indices that were closed come back open.".into(),
            format!(
                "curl -X POST http://localhost:9200{REPOSITORY_PATH}/{SNAPSHOT_NAME}/_restore?wait_for_completion=true --json '{{\"indices\":\"*\",\"partial\":true}}'"
            ),
        ]
    }
}

/// Restores the snapshot, and returns the server's report of it. Its files were verified before, so
/// a failure here does not mean that they are damaged.
async fn restore_snapshot(node: &Node) -> Result<Value> {
    let api = admin_api(node)?;
    let settings = json!({ "location": node.paths.data.join(SNAPSHOT_DIR), "readonly": true });
    api.call(
        ACTION,
        Method::PUT,
        REPOSITORY_PATH,
        Some(&json!({ "type": "fs", "settings": settings })),
    )
    .await?;
    let snapshot =
        get(&api, ACTION, &format!("{REPOSITORY_PATH}/{SNAPSHOT_NAME}")).await?["snapshots"][0]
            .take();
    // A plugin that does not declare its indices has them in the backup, and has created them here.
    for index in elements(&snapshot["indices"]).map(text) {
        if PLUGIN_INDEX_PREFIXES.iter().any(|prefix| index.starts_with(prefix)) {
            let path = format!("/{}?ignore_unavailable=true", encode_name(index));
            api.call(ACTION, Method::DELETE, &path, None).await?;
        }
    }
    let slow_api = api.with_timeout(UNLIMITED_TIMEOUT);
    let path = format!("{REPOSITORY_PATH}/{SNAPSHOT_NAME}/_restore?wait_for_completion=true");
    // Without the `*`, the server restores only the data streams of a snapshot that has any, and
    // reports success. Allocation filters name the source's nodes, and would leave an index
    // unassigned. With `partial`, the shards that the snapshot has skipped are created empty.
    let request = json!({ "indices": "*", "partial": true, "include_global_state": true, "ignore_index_settings": "index.routing.allocation.*" });
    let result = run_while_dir_grows(
        slow_api.call(ACTION, Method::POST, &path, Some(&request)),
        &node.paths.data,
        &Progress::default(),
    )
    .await?;
    let skipped_shards = snapshot["shards"]["failed"].as_u64().unwrap_or(0);
    if result["snapshot"]["shards"]["failed"].as_u64().unwrap_or(0) > skipped_shards {
        let message = "some shards could not be restored; check that the disk has twice the size of the backup free, plus disk_free_limit";
        return Err(Error::failed(ErrorCode::RestoreFailed, message));
    }
    if skipped_shards > 0 {
        // The restore does not wait for the empty shards.
        let path = "/_cluster/health?wait_for_no_initializing_shards=true&timeout=5m";
        get(&admin_api(node)?.with_timeout(SERVER_STALL_TIMEOUT), ACTION, path).await?;
    }
    let restored: BTreeSet<&str> = elements(&result["snapshot"]["indices"]).map(text).collect();
    let missing: BTreeSet<&str> = elements(&snapshot["indices"])
        .map(text)
        .filter(|index| !restored.contains(index))
        .collect();
    if !missing.is_empty() {
        return Err(Error::failed(
            ErrorCode::RestoreFailed,
            format!("the server did not restore {}, which the backup has", format_names(&missing)),
        ));
    }
    admin_api(node)?.call(ACTION, Method::DELETE, REPOSITORY_PATH, None).await?;
    Ok(snapshot)
}
