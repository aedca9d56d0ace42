//! Creates the source's indices, definitions and data streams in the cluster. The documents are
//! reindexed only if the cluster accepts all of these.

use super::{
    check::{difference_notes, obstacle_checks, peer_count},
    inventory::{Index, Inventory, incomplete_response},
    options::{HOW_TO_SKIP, Options},
    relay::Relay,
    settings::{PIPELINES, Settings},
    trial::{Refusals, refusal_reason},
};
use crate::{
    http::{Api, elements, encode_name, text},
    opensearch::{
        api::{admin_api, get},
        capture::UNLIMITED_TIMEOUT,
        config::relay_address,
    },
};
use mainstay_drivers::{Result, engine::Node, progress::Progress, wait::Wait};
use mainstay_engine_support::{migrating::sanitize_server_message, staged::SERVER_STALL_TIMEOUT};
use mainstay_model::{
    Error, ErrorCode, Sensitive,
    error::sanitize,
    migration::{MigrationCheck, describe_blockers},
};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;

/// One attempt to copy a source into an empty cluster.
pub(super) struct Transfer<'a> {
    pub node: &'a Node,
    pub source: Api,
    pub options: Options,
    pub progress: &'a Progress,
}

fn require_no_obstacle(checks: &[MigrationCheck]) -> Result<()> {
    match describe_blockers(checks) {
        Some(reason) => Err(Error::conflict(ErrorCode::MigrationNotPossible, reason)),
        None => Ok(()),
    }
}

impl Transfer<'_> {
    /// Copies everything, and returns notes.
    pub async fn run(&self) -> Result<Vec<String>> {
        let inventory = Inventory::read(&self.source, &self.options).await?;
        require_no_obstacle(&obstacle_checks(&inventory))?;
        let peers = peer_count(self.node);
        require_no_obstacle(&self.create_empty(&inventory, peers).await?.checks())?;
        for index in &inventory.indices {
            // The version type `external` keeps the documents' versions, which applications may
            // compare.
            let destination = json!({ "index": index.name, "version_type": "external" });
            self.reindex(index, destination).await?;
        }
        for (name, backing) in &inventory.streams {
            self.copy_stream(name, backing).await?;
        }
        for index in &inventory.indices {
            let final_settings = Settings::for_copy(index, peers).after_copy;
            if !final_settings.is_empty() {
                self.put_settings(&index.name, &Value::from(final_settings)).await?;
            }
        }
        self.progress.start_phase("waiting for the replicas");
        let path = "/_cluster/health?wait_for_no_initializing_shards=true&timeout=9m";
        get(
            &admin_api(self.node)?.with_timeout(SERVER_STALL_TIMEOUT),
            "waiting for the replicas",
            path,
        )
        .await?;
        Ok(difference_notes(&inventory, peers))
    }

    /// Creates the indices and definitions without any document, tries the data streams, and
    /// returns all that the cluster refuses. Indices come before templates, which would add their
    /// own mappings and aliases. Data streams come last, because they need their templates.
    async fn create_empty(&self, inventory: &Inventory, peers: u64) -> Result<Refusals> {
        let mut refusals = Refusals::default();
        for index in &inventory.indices {
            let body = json!({
                "settings": Settings::for_copy(index, peers).at_creation,
                "mappings": index.mappings,
                "aliases": index.aliases,
            });
            let title = format!("index {}", sanitize(&index.name));
            let path = format!("/{}", encode_name(&index.name));
            self.try_put(&title, &path, Some(&body), &mut refusals).await?;
        }
        for definition in &inventory.definitions {
            let body = Some(&definition.body);
            self.try_put(&definition.title(), &definition.path(), body, &mut refusals).await?;
        }
        for (name, backing) in &inventory.streams {
            self.try_stream(name, backing, &mut refusals).await?;
        }
        Ok(refusals)
    }

    /// Creates something in the cluster, and returns whether that has worked. Otherwise the
    /// server's reason goes into `refusals`.
    async fn try_put(
        &self,
        title: &str,
        path: &str,
        body: Option<&Value>,
        refusals: &mut Refusals,
    ) -> Result<bool> {
        let action = format!("creating the {title}");
        self.progress.start_phase(&action);
        let api = admin_api(self.node)?;
        let response = api.fetch(Method::PUT, path, body).await?;
        if response.status.is_success() {
            return Ok(true);
        }
        let error = api.refusal_error(&action, &response);
        if error.is_transient() {
            return Err(error);
        }
        refusals.add(refusal_reason(&response), title.into());
        Ok(false)
    }

    /// Creates a data stream with all its backing indices, and deletes it again. The mappings of an
    /// old backing index can be in conflict with the current template.
    async fn try_stream(
        &self,
        name: &str,
        backing: &[Index],
        refusals: &mut Refusals,
    ) -> Result<()> {
        let title = format!("data stream {}", sanitize(name));
        let path = format!("/_data_stream/{}", encode_name(name));
        if !self.try_put(&title, &path, None, refusals).await? {
            return Ok(());
        }
        for (generation, index) in backing.iter().enumerate() {
            let newest = self.start_generation(name, generation).await?;
            let mapping_path = format!("/{}/_mapping", encode_name(&newest));
            self.try_put(&title, &mapping_path, Some(&index.portable_mappings()), refusals).await?;
        }
        let action = format!("trying the {title}");
        admin_api(self.node)?.call(&action, Method::DELETE, &path, None).await.map(drop)
    }

    /// Rolls a data stream over, unless this is its first generation. Returns the name of its newest
    /// backing index.
    async fn start_generation(&self, name: &str, generation: usize) -> Result<String> {
        let title = format!("data stream {}", sanitize(name));
        let action = format!("creating the {title}");
        let stream = encode_name(name);
        let api = admin_api(self.node)?;
        if generation > 0 {
            api.call(&action, Method::POST, &format!("/{stream}/_rollover"), None).await?;
        }
        let response = get(&api, &action, &format!("/_data_stream/{stream}")).await?;
        match text(&response["data_streams"][0]["indices"][generation]["index_name"]) {
            "" => Err(incomplete_response(&api, &format!("the {title}"))),
            newest => Ok(newest.into()),
        }
    }

    /// Creates something in the cluster. `title` is its kind and name in error messages.
    async fn put(&self, title: &str, path: &str, body: Option<&Value>) -> Result<()> {
        let action = format!("creating the {title}");
        let created = admin_api(self.node)?.call(&action, Method::PUT, path, body).await;
        created.map(drop).map_err(|e| if e.is_transient() { e } else { e.with_hint(HOW_TO_SKIP) })
    }

    async fn put_settings(&self, index: &str, settings: &Value) -> Result<()> {
        let title = format!("settings of {}", sanitize(index));
        self.put(&title, &format!("/{}/_settings", encode_name(index)), Some(settings)).await
    }

    /// Copies a data stream. Only its newest backing index accepts documents, so the stream is
    /// rolled over after each of the source's backing indices.
    async fn copy_stream(&self, name: &str, backing: &[Index]) -> Result<()> {
        let title = format!("data stream {}", sanitize(name));
        let action = format!("creating the {title}");
        self.put(&title, &format!("/_data_stream/{}", encode_name(name)), None).await?;
        for (generation, index) in backing.iter().enumerate() {
            let newest = self.start_generation(name, generation).await?;
            let path = format!("/{}", encode_name(&newest));
            self.put(&title, &format!("{path}/_mapping"), Some(&index.portable_mappings())).await?;
            let api = admin_api(self.node)?;
            let created =
                get(&api, &action, &format!("{path}/_settings?flat_settings=true")).await?;
            let template_settings = &created[&newest]["settings"];
            // The documents have passed through the pipelines at the source already, so the
            // template's pipelines are off during the copy.
            let no_pipelines = Value::from_iter(PIPELINES.map(|setting| (setting, "_none")));
            let template_pipelines =
                PIPELINES.map(|setting| (setting, template_settings[setting].clone()));
            self.put_settings(&newest, &no_pipelines).await?;
            self.reindex(index, json!({ "index": name, "op_type": "create" })).await?;
            self.put_settings(&newest, &Value::from_iter(template_pipelines)).await?;
        }
        Ok(())
    }

    /// Reindexes one index through a relay. The request waits for the task, so that the server
    /// stores no task result. If this future is dropped, the relay closes, and the task gets no
    /// more documents.
    async fn reindex(&self, index: &Index, destination: Value) -> Result<()> {
        let documents = index.refresh_and_count(&self.source).await?;
        if documents == 0 {
            return Ok(());
        }
        let name = sanitize(&index.name);
        let relay = Relay::bind(relay_address(self.node)).await?;
        let size = index.batch_size(documents, &self.options);
        // The relay chooses the index, so the index's name need not pass the server's validation.
        let source = json!({ "remote": relay.remote()?, "index": "source", "size": size });
        let request = json!({ "source": source, "dest": destination });
        let api = admin_api(self.node)?.with_timeout(UNLIMITED_TIMEOUT);
        let response = tokio::select! {
            result = api.fetch(Method::POST, "/_reindex?scroll=15m", Some(&request)) => result?,
            failed = relay.serve(&self.source, index) => return Err(failed),
            stalled = self.watch_progress(&name, documents) => return Err(stalled),
        };
        let reason = match elements(&response.body["failures"]).next() {
            Some(failure) => sanitize_server_message(&failure.to_string()),
            None if !response.status.is_success() => sanitize_server_message(&response.reason()),
            None if response.body["canceled"].is_string() => "the task was cancelled".into(),
            None if response.body["timed_out"] == true => "the source timed out".into(),
            None => return Ok(()),
        };
        let reason = Sensitive(reason);
        let message = format!(
            "the index {name} could not be copied: {reason}; if its documents are large, add \
             ?batch_size=10 to the source's URL; {HOW_TO_SKIP}"
        );
        Err(Error::failed(ErrorCode::ReindexFailed, message))
    }

    /// Reports the progress of the reindex. Returns only if it stalls.
    async fn watch_progress(&self, name: &str, documents: u64) -> Error {
        let mut last_created = None;
        let mut wait = Wait::new(SERVER_STALL_TIMEOUT, Duration::from_secs(1));
        self.progress.start_phase(&format!("copying the index {name}"));
        while wait.tick().await {
            if let Ok(Some(created)) = self.created_documents().await
                && last_created != Some(created)
            {
                last_created = Some(created);
                wait.reset();
                let phase = format!("copying the index {name}: {created} of {documents} documents");
                self.progress.start_phase(&phase);
            }
        }
        Error::timed_out(format!(
            "no document of the index {name} was copied for {} s; the node's log may say why",
            SERVER_STALL_TIMEOUT.as_secs()
        ))
    }

    /// Returns the number of documents that the running reindex has created.
    async fn created_documents(&self) -> Result<Option<u64>> {
        let path = "/_tasks?actions=indices:data/write/reindex&detailed=true&group_by=none";
        let response = get(&admin_api(self.node)?, "watching the copy", path).await?;
        let running = elements(&response["tasks"]).find(|task| task["cancelled"] != true);
        Ok(running.and_then(|task| task["status"]["created"].as_u64()))
    }
}
