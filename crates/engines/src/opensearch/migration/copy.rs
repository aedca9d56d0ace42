//! Creates the source's indices, definitions and data streams in the cluster, and reindexes their
//! documents.

use super::{
    check::{notes, obstacles, peers},
    inventory::{Index, Inventory, unexpected},
    options::{HOW_TO_SKIP, Options},
    relay::Relay,
    settings::{PIPELINES, Settings},
};
use crate::{
    http::{Api, elements, text},
    opensearch::{
        api::{admin, get},
        assertion_queries::in_path,
        capture::LONG,
        config::relay_address,
    },
};
use mainstay_drivers::{Result, engine::Node, progress::Progress};
use mainstay_engine_support::{migrating::said, staged::STILL};
use mainstay_model::{Error, ErrorCode, error::sanitize, migration::describe_blockers};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// One copy of a source into an empty cluster.
pub(super) struct Transfer<'a> {
    pub node: &'a Node,
    pub source: Api,
    pub options: Options,
    pub progress: &'a Progress,
}

impl Transfer<'_> {
    /// Indices come before templates, which would add their mappings and aliases to them. Data
    /// streams cannot exist without theirs.
    pub async fn run(&self) -> Result<Vec<String>> {
        let inventory = Inventory::read(&self.source, &self.options).await?;
        if let Some(why) = describe_blockers(&obstacles(&inventory)) {
            return Err(Error::conflict(ErrorCode::MigrationNotPossible, why));
        }
        let peers = peers(self.node);
        for index in &inventory.indices {
            let body = json!({
                "settings": Settings::for_copy(index, peers).first,
                "mappings": index.mappings,
                "aliases": index.aliases,
            });
            let title = format!("index {}", sanitize(&index.name));
            self.put(&title, &format!("/{}", in_path(&index.name)), Some(&body)).await?;
            // The external type keeps the versions, which applications may compare.
            let destination = json!({ "index": index.name, "version_type": "external" });
            self.reindex(index, destination).await?;
        }
        for definition in &inventory.definitions {
            self.put(&definition.title(), &definition.path(), Some(&definition.body)).await?;
        }
        for (name, backing) in &inventory.streams {
            self.copy_stream(name, backing).await?;
        }
        for index in &inventory.indices {
            let last = Settings::for_copy(index, peers).last;
            if !last.is_empty() {
                self.put_settings(&index.name, &Value::from(last)).await?;
            }
        }
        self.progress.start_phase("waiting for the replicas");
        let path = "/_cluster/health?wait_for_no_initializing_shards=true&timeout=9m";
        get(&admin(self.node)?.with_timeout(STILL), "waiting for the replicas", path).await?;
        Ok(notes(&inventory, peers))
    }

    async fn put(&self, title: &str, path: &str, body: Option<&Value>) -> Result<()> {
        let doing = format!("creating the {title}");
        let created = admin(self.node)?.call(&doing, Method::PUT, path, body).await;
        created.map(drop).map_err(|e| if e.is_transient() { e } else { e.with_hint(HOW_TO_SKIP) })
    }

    async fn put_settings(&self, index: &str, settings: &Value) -> Result<()> {
        let title = format!("settings of {}", sanitize(index));
        self.put(&title, &format!("/{}/_settings", in_path(index)), Some(settings)).await
    }

    /// A data stream takes documents only into its newest backing index, so it is rolled over
    /// between those of the source.
    async fn copy_stream(&self, name: &str, backing: &[Index]) -> Result<()> {
        let title = format!("data stream {}", sanitize(name));
        let doing = format!("creating the {title}");
        let stream = in_path(name);
        self.put(&title, &format!("/_data_stream/{stream}"), None).await?;
        for (generation, index) in backing.iter().enumerate() {
            let api = admin(self.node)?;
            if generation > 0 {
                api.call(&doing, Method::POST, &format!("/{stream}/_rollover"), None).await?;
            }
            let found = get(&api, &doing, &format!("/_data_stream/{stream}")).await?;
            let newest = text(&found["data_streams"][0]["indices"][generation]["index_name"]);
            if newest.is_empty() {
                return Err(unexpected(&api, &format!("the {title}")));
            }
            let path = format!("/{}", in_path(newest));
            let mut mappings = index.mappings.clone();
            if let Some(fields) = mappings.as_object_mut() {
                fields.remove("_data_stream_timestamp");
            }
            self.put(&title, &format!("{path}/_mapping"), Some(&mappings)).await?;
            let created =
                get(&api, &doing, &format!("{path}/_settings?flat_settings=true")).await?;
            let of_template = &created[newest]["settings"];
            let off = Value::from_iter(PIPELINES.map(|setting| (setting, "_none")));
            let on = PIPELINES.map(|setting| (setting, of_template[setting].clone()));
            self.put_settings(newest, &off).await?;
            self.reindex(index, json!({ "index": name, "op_type": "create" })).await?;
            self.put_settings(newest, &Value::from_iter(on)).await?;
        }
        Ok(())
    }

    /// The request waits for the task, so that the server stores no result. When this is dropped,
    /// the relay closes and the task gets no more documents.
    async fn reindex(&self, index: &Index, destination: Value) -> Result<()> {
        let documents = index.refresh_and_count(&self.source).await?;
        if documents == 0 {
            return Ok(());
        }
        let name = sanitize(&index.name);
        let relay = Relay::bind(relay_address(self.node)).await?;
        let size = index.batch_size(documents, &self.options);
        // The relay chooses the index, so its name need not pass the server's rules for a source.
        let from = json!({ "remote": relay.remote()?, "index": "source", "size": size });
        let request = json!({ "source": from, "dest": destination });
        let api = admin(self.node)?.with_timeout(LONG);
        let answer = tokio::select! {
            answer = api.fetch(Method::POST, "/_reindex?scroll=15m", Some(&request)) => answer?,
            failed = relay.serve(&self.source, index) => return Err(failed),
            stalled = self.watch(&name, documents) => return Err(stalled),
        };
        let why = match elements(&answer.body["failures"]).next() {
            Some(failure) => said(&failure.to_string()),
            None if !answer.status.is_success() => said(&answer.reason()),
            None if answer.body["canceled"].is_string() => "the task was cancelled".into(),
            None if answer.body["timed_out"] == true => "the source timed out".into(),
            None => return Ok(()),
        };
        let sentence = format!(
            "the index {name} could not be copied: {why}; if its documents are large, add \
             ?batch_size=10 to the source's URL; {HOW_TO_SKIP}"
        );
        Err(Error::failed(ErrorCode::ReindexFailed, sentence))
    }

    /// Reports the progress of the reindex, and returns only if that stands still.
    async fn watch(&self, name: &str, documents: u64) -> Error {
        let mut last = None;
        let mut moved = Instant::now();
        self.progress.start_phase(&format!("copying the index {name}"));
        while moved.elapsed() < STILL {
            sleep(Duration::from_secs(1)).await;
            if let Ok(Some(created)) = self.created().await
                && last != Some(created)
            {
                last = Some(created);
                moved = Instant::now();
                let phase = format!("copying the index {name}: {created} of {documents} documents");
                self.progress.start_phase(&phase);
            }
        }
        Error::timed_out(format!(
            "no document of the index {name} was copied for {} s; the node's log may say why",
            STILL.as_secs()
        ))
    }

    /// The number of documents that the running reindex has created.
    async fn created(&self) -> Result<Option<u64>> {
        let path = "/_tasks?actions=indices:data/write/reindex&detailed=true&group_by=none";
        let all = get(&admin(self.node)?, "watching the copy", path).await?;
        let running = elements(&all["tasks"]).find(|task| task["cancelled"] != true);
        Ok(running.and_then(|task| task["status"]["created"].as_u64()))
    }
}
