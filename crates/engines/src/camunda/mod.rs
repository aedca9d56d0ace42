//! A Camunda 8 cluster that runs elsewhere. Mainstay has all of its components write one backup, in the documented order, into their
//! own stores. It then copies the files from both stores, so that the backup is in Mainstay's storages like any other.

mod buckets;
mod capture;
mod components;
mod exporting;
mod indices;
mod steps;
mod stores;

use crate::{
    attached::{Captured, Elsewhere, USUAL, text_parameter},
    http::each,
};
use async_trait::async_trait;
use components::Components;
use mainstay_drivers::{
    Result,
    attached::{Attached, OpenBucket, URL},
    engine::{Info, Installed, Node},
    progress::Progress,
    runtime::Runtime,
};
use mainstay_model::{
    Error,
    backup::{Facts, RestoreStep},
    engine::Parameter,
};
use reqwest::Method;
use std::{path::PathBuf, time::Duration};

const STORE_DIR: &str = "store_dir";
const SEARCH_URL: &str = "search_url";
const SEARCH_CA: &str = "search_ca_file";
const REPOSITORY: &str = "repository";
const REPOSITORY_DIR: &str = "repository_dir";
const RECORDS: &str = "record_indices";
const USUAL_RECORDS: &str = "zeebe-record*";
const OTHERS: &str = "other_indices";
const S3_URL: &str = "s3_url";
const S3_KEY: &str = "s3_key_file";
const S3_REGION: &str = "s3_region";
const S3_CA: &str = "s3_ca_file";
const NEEDS_SEARCH: &str =
    "Mainstay backs up only clusters whose secondary storage is Elasticsearch or OpenSearch, not a relational database";

pub(crate) struct Camunda {
    pub open_bucket: OpenBucket,
}

fn setting(node: &Node, name: &str) -> String {
    crate::attached::setting(&parameters(), node, name)
}

fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

fn parameters() -> Vec<Parameter> {
    vec![
        text_parameter(URL, "", "Required. Management API of a Zeebe gateway, such as http://zeebe:9600."),
        text_parameter(STORE_DIR, "", "Required. Zeebe's backup store: a directory on Mainstay's host, or s3://BUCKET/PATH."),
        text_parameter(SEARCH_URL, "", "Required. OpenSearch or Elasticsearch, such as https://search:9200."),
        text_parameter(REPOSITORY, "", "Required. Name of the snapshot repository that all components use."),
        text_parameter(REPOSITORY_DIR, "", "Required. That repository: a directory on Mainstay's host, or s3://BUCKET/PATH."),
        text_parameter(SEARCH_CA, "", "File on Mainstay's host with the CA certificate of the search server."),
        text_parameter(RECORDS, USUAL_RECORDS, "Indices of the exported records."),
        text_parameter(OTHERS, "", "Indices of other installations on the same search server, such as test-*,zeebe-test_*."),
        text_parameter("optimize_url", "", "Management API of Optimize, if it is deployed, such as http://optimize:8092."),
        text_parameter("operate_url", "", "Management API of Operate, if it runs by itself, as up to Camunda 8.7."),
        text_parameter("tasklist_url", "", "Management API of Tasklist, if it runs by itself, as up to Camunda 8.7."),
        text_parameter(S3_URL, "", "Required for stores on S3. The server, such as https://s3.amazonaws.com."),
        text_parameter(
            S3_KEY,
            "",
            "Required for stores on S3. AWS credentials file on Mainstay's host, with a key that may list and read.",
        ),
        text_parameter(S3_REGION, "", "Region of the buckets. Leave empty to detect it."),
        text_parameter(S3_CA, "", "File on Mainstay's host with the CA certificate of the S3 server."),
    ]
}

#[async_trait]
impl Elsewhere for Camunda {
    const INFO: Info = Info {
        name: "camunda",
        title: "Camunda 8",
        purpose: "Backups of a Camunda 8 cluster that already runs, with all of its components as one.",
        default_port: 9600,
        install_hint: "nothing to install: Mainstay calls the management API of the cluster",
        ..USUAL
    };
    const TESTED: &'static str = "Real Camunda was never run. Backups and the steps of a restore were tested against a stub of its \
        documented management API, with a real OpenSearch and the S3 emulator moto; not with Elasticsearch.";
    const NOTE: &'static str = "A backup has Zeebe, the web applications and the exported records, but not the databases of Identity, \
        Keycloak or Web Modeler. Exporting is soft-paused meanwhile.";

    async fn discover(&self, _runtime: &dyn Runtime, _extra: &[PathBuf]) -> Vec<Installed> {
        vec![Installed { version: "8.x".into(), bin_dir: PathBuf::new(), user: None, env: Default::default() }]
    }

    fn parameters(&self) -> Vec<Parameter> {
        parameters()
    }

    async fn trouble(&self, node: &Node) -> Result<Option<String>> {
        // Also if Camunda does not answer: this is what makes Mainstay try again.
        if exporting::is_left_paused(node)? {
            let sentence = "exporting may still be paused after an interrupted backup, so the disks of the brokers fill up; Mainstay \
                            keeps trying to resume it";
            return Ok(Some(sentence.into()));
        }
        let zeebe = components::api(node, "Zeebe", URL).within(Duration::from_millis(2500));
        zeebe.ask("asking for its status", Method::GET, "/actuator/health", None).await.map(|_| None)
    }

    async fn mend(&self, node: &Node) -> Result<()> {
        match exporting::Turn::take(node)? {
            Some(turn) => turn.resume(node).await,
            // The backup that is under way does it.
            None => Ok(()),
        }
    }

    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Captured> {
        capture::capture(node, self.open_bucket, progress).await
    }
}

#[async_trait]
impl Attached for Camunda {
    async fn examine(&self, node: &Node) -> Result<()> {
        let mut missing = [URL, STORE_DIR, SEARCH_URL, REPOSITORY, REPOSITORY_DIR].to_vec();
        missing.retain(|name| setting(node, name).is_empty());
        if let Some(first) = missing.first() {
            let sentence = format!("required settings are missing: {}; `mainstay engine show camunda` explains them", missing.join(", "));
            let refusal = Error::invalid(&format!("settings.{first}"), sentence);
            return Err(if missing.contains(&SEARCH_URL) { refusal.with_hint(NEEDS_SEARCH) } else { refusal });
        }
        let components = Components::find(node).await?;
        stores::is_readable(node, &components.search.description)?;
        // A user is waiting, so the limit is shorter than for a backup.
        let items = stores::Stores::of(node, self.open_bucket, Duration::from_secs(15))?.items(None).await?;
        // Zeebe does not say where its store is, but a backup that it has shows it.
        let backups = components.zeebe.backups().await?;
        let newest = each(&backups).filter(|backup| backup["state"] == "COMPLETED").max_by_key(|backup| backup["backupId"].as_u64());
        newest.map_or(Ok(()), |backup| stores::has_partitions(&stores::listing(&items), backup))
    }

    fn restore_steps(&self, facts: &Facts) -> Vec<RestoreStep> {
        steps::steps(facts)
    }

    fn keeps(&self) -> Option<u32> {
        Some(3)
    }
}
