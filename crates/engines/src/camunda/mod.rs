//! A Camunda 8 cluster that runs elsewhere. Mainstay has all of its components write one backup, in
//! the documented order, into their own stores. It then copies the files from both stores, so that
//! the backup is in Mainstay's storages like any other.

mod buckets;
mod capture;
mod components;
mod engine;
mod exporting;
mod indices;
mod steps;
mod stores;
mod tenants;

use crate::attached::text_parameter;
use mainstay_drivers::{
    attached::{OpenBucket, URL_SETTING},
    engine::Node,
};
use mainstay_model::engine::Parameter;

// The names of the cluster's settings, which `parameters` describes.
const STORE_DIR: &str = "store_dir";
const SEARCH_URL: &str = "search_url";
const SEARCH_CA: &str = "search_ca_file";
const REPOSITORY: &str = "repository";
const REPOSITORY_DIR: &str = "repository_dir";
const RECORD_INDICES: &str = "record_indices";
const DEFAULT_RECORD_INDICES: &str = "zeebe-record*";
const OTHER_INDICES: &str = "other_indices";
const S3_URL: &str = "s3_url";
const S3_KEY: &str = "s3_key_file";
const S3_REGION: &str = "s3_region";
const S3_CA: &str = "s3_ca_file";
const SEARCH_REQUIRED_HINT: &str = "Mainstay backs up only clusters whose secondary storage is Elasticsearch or OpenSearch, not a relational database";

pub(crate) struct Camunda {
    pub open_bucket: OpenBucket,
}

pub(crate) fn setting(node: &Node, name: &str) -> String {
    crate::attached::setting(&parameters(), node, name)
}

/// Whether the name can be used in a URL or a path without escaping.
fn is_safe_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

fn parameters() -> Vec<Parameter> {
    vec![
        text_parameter(
            URL_SETTING,
            "",
            "Required. Management API of a Zeebe gateway, such as http://zeebe:9600.",
        ),
        text_parameter(
            STORE_DIR,
            "",
            "Required. Zeebe's backup store: a directory on Mainstay's host, or s3://BUCKET/PATH.",
        ),
        text_parameter(
            SEARCH_URL,
            "",
            "Required. OpenSearch or Elasticsearch, such as https://search:9200.",
        ),
        text_parameter(
            REPOSITORY,
            "",
            "Required. Name of the snapshot repository that all components use.",
        ),
        text_parameter(
            REPOSITORY_DIR,
            "",
            "Required. That repository: a directory on Mainstay's host, or s3://BUCKET/PATH.",
        ),
        text_parameter(
            SEARCH_CA,
            "",
            "File on Mainstay's host with the CA certificate of the search server.",
        ),
        text_parameter(RECORD_INDICES, DEFAULT_RECORD_INDICES, "Indices of the exported records."),
        text_parameter(
            OTHER_INDICES,
            "",
            "Indices of other installations on the same search server, such as test-*,zeebe-test_*.",
        ),
        text_parameter(
            "optimize_url",
            "",
            "Management API of Optimize, if it is deployed, such as http://optimize:8092.",
        ),
        text_parameter(
            "operate_url",
            "",
            "Management API of Operate, if it runs by itself, as up to Camunda 8.7.",
        ),
        text_parameter(
            "tasklist_url",
            "",
            "Management API of Tasklist, if it runs by itself, as up to Camunda 8.7.",
        ),
        text_parameter(
            S3_URL,
            "",
            "Required for stores on S3. The server, such as https://s3.amazonaws.com.",
        ),
        text_parameter(
            S3_KEY,
            "",
            "Required for stores on S3. AWS credentials file on Mainstay's host, with a key that may list and read.",
        ),
        text_parameter(S3_REGION, "", "Region of the buckets. Leave empty to detect it."),
        text_parameter(
            S3_CA,
            "",
            "File on Mainstay's host with the CA certificate of the S3 server.",
        ),
    ]
}
