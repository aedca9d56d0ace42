//! Restores a snapshot on an empty server, as a single-node cluster that the other nodes then join.

use super::{
    OpenSearch,
    api::{admin, get},
    assertion_queries::in_path,
    capture::{DOCUMENTS, LONG, SNAPSHOT, capture, count, refresh},
    config::SNAPSHOT_DIR,
    members::MemberPhase,
    shards::named,
};
use crate::http::{elements, text};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountManager, Backups, Node},
    progress::Progress,
    storage::SnapshotSource,
};
use mainstay_engine_support::{
    checksummed_source::{self, SUMS},
    give_to, not_newer, remove_dir,
    staged::{STILL, while_it_grows},
};
use mainstay_model::{
    Error, ErrorCode,
    backup::{BackupMetadata, Check},
    text::pluralize as counted,
};
use reqwest::Method;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

const REPOSITORY: &str = "/_snapshot/restored";
const ACTION: &str = "restoring the snapshot";

#[async_trait]
impl Backups for OpenSearch {
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        capture(node, progress).await
    }

    async fn prepare_restore(&self, node: &Node, facts: &BackupMetadata) -> Result<Vec<Check>> {
        not_newer(node, facts)?;
        let checked = checksummed_source::verify(&node.paths.data).await?;
        MemberPhase::Begins.write(node).await?;
        give_to(node, &node.paths.data).await?;
        Ok(vec![checked])
    }

    async fn check_restore(&self, node: &Node, facts: &BackupMetadata) -> Result<Vec<Check>> {
        self.ensure(node).await?;
        let snapshot = restore(node).await?;
        let api = admin(node)?;
        refresh(&api).await?;
        let now = count(&api).await?;
        let exact =
            facts.exact.iter().filter_map(|(key, had)| Some((key.strip_prefix(DOCUMENTS)?, *had)));
        let wrong: BTreeSet<&str> = exact
            .filter(|(index, had)| now.get(*index).map(|now| now.documents) != Some(*had))
            .map(|(index, _)| index)
            .collect();
        // They come back open.
        for index in elements(&snapshot["metadata"]["closed"]) {
            api.call(ACTION, Method::POST, &format!("/{}/_close", in_path(text(index))), None)
                .await?;
        }
        let all = elements(&snapshot["indices"]).count();
        let detail = match facts.exact.len() {
            _ if !wrong.is_empty() => {
                format!("{} had another number of documents in the source", named(&wrong))
            }
            compared if compared == all => {
                "each index has as many documents as in the source".into()
            }
            compared => format!(
                "{compared} of {all} indices compared; the others were closed, or changed during the backup"
            ),
        };
        Ok(vec![Check::new("document_counts", wrong.is_empty(), detail)])
    }

    async fn run_test_checks(&self, node: &Node, _facts: &BackupMetadata) -> Result<Vec<Check>> {
        let path = "/_search?size=100&track_total_hits=true&expand_wildcards=open&allow_partial_search_results=false";
        let api = super::accounts::as_user(node)?.with_timeout(STILL);
        let found = match api.fetch(Method::GET, path, None).await? {
            blocked if blocked.status == 403 => {
                return Ok(vec![Check::skipped("search", blocked.reason())]);
            }
            failed if !failed.status.is_success() => {
                return Err(api.refused("searching all indices", &failed));
            }
            found => found.body,
        };
        let documents = counted(found["hits"]["total"]["value"].as_u64().unwrap_or(0), "document");
        Ok(vec![Check::new("search", true, format!("a search of all indices found {documents}"))])
    }

    fn is_damage_report(&self, line: &str) -> bool {
        ["CorruptIndexException", "TranslogCorruptedException", "CorruptStateException"]
            .iter()
            .any(|words| line.contains(words))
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
            format!("env -C DIR sha256sum --check --quiet {SUMS}"),
            "chown -R opensearch: DIR".into(),
            format!("# Start OpenSearch {version} or later with 'path.repo: DIR/{SNAPSHOT_DIR}'. Add your login to these commands:"),
            format!("curl -X PUT http://localhost:9200{REPOSITORY} --json '{repository}'"),
            "# For templates, pipelines and scripts, add \"include_global_state\":true; the security plugin wants an admin certificate then."
                .into(),
            "# Indices that were closed come back open.".into(),
            format!(
                "curl -X POST http://localhost:9200{REPOSITORY}/{SNAPSHOT}/_restore?wait_for_completion=true --json '{{\"indices\":\"*\"}}'"
            ),
        ]
    }
}

/// Returns what the server says of the snapshot. Its files were checked before, so a failure here
/// says nothing about them.
async fn restore(node: &Node) -> Result<Value> {
    let api = admin(node)?;
    let settings = json!({ "location": node.paths.data.join(SNAPSHOT_DIR), "readonly": true });
    api.call(ACTION, Method::PUT, REPOSITORY, Some(&json!({ "type": "fs", "settings": settings })))
        .await?;
    let snapshot =
        get(&api, ACTION, &format!("{REPOSITORY}/{SNAPSHOT}")).await?["snapshots"][0].take();
    let patient = api.with_timeout(LONG);
    let path = format!("{REPOSITORY}/{SNAPSHOT}/_restore?wait_for_completion=true");
    // Without the `*`, the server restores only the data streams of a snapshot that has any, and
    // reports a success. Rules that tie an index to nodes name those of the source, and would leave
    // it without any.
    let request = json!({ "indices": "*", "include_global_state": true, "ignore_index_settings": "index.routing.allocation.*" });
    let done = while_it_grows(
        patient.call(ACTION, Method::POST, &path, Some(&request)),
        &node.paths.data,
        &Progress::default(),
    )
    .await?;
    if done["snapshot"]["shards"]["failed"].as_u64().unwrap_or(0) > 0 {
        let sentence = "some shards could not be restored; check that the disk has twice the size of the backup free, plus disk_free_limit";
        return Err(Error::failed(ErrorCode::RestoreFailed, sentence));
    }
    let restored: BTreeSet<&str> = elements(&done["snapshot"]["indices"]).map(text).collect();
    let missing: BTreeSet<&str> = elements(&snapshot["indices"])
        .map(text)
        .filter(|index| !restored.contains(index))
        .collect();
    if !missing.is_empty() {
        return Err(Error::failed(
            ErrorCode::RestoreFailed,
            format!("the server did not restore {}, which the backup has", named(&missing)),
        ));
    }
    admin(node)?.call(ACTION, Method::DELETE, REPOSITORY, None).await?;
    Ok(snapshot)
}
