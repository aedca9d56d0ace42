//! `lower_case_table_names`, which belongs to the data: with another value than they were created
//! with, MySQL does not start, and MariaDB does not find all tables. So each backup records it.

use mainstay_drivers::{Result, engine::Node, files};
use mainstay_engine_support::{Row, private_file, remove_file};
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata, engine::ParameterKind};
use std::{collections::BTreeMap, path::PathBuf};

const NAME: &str = "lower_case_table_names";

pub(crate) fn row() -> Row {
    let kind = ParameterKind::OneOf { values: ["0", "1"].map(String::from).into() };
    Row(
        NAME,
        kind,
        "0",
        true,
        "With 1, the case of the names of tables and databases does not matter",
    )
}

fn value_in(settings: &BTreeMap<String, String>) -> &'static str {
    if settings.get(NAME).is_some_and(|value| value == "1") { "1" } else { "0" }
}

/// The path of an empty file which says that restored data needs `value`, although the node's
/// settings have the other one. That happens when rows are taken from another cluster's backup.
fn marker_file(node: &Node, value: &str) -> PathBuf {
    node.paths.data.join(format!("mainstay-lower-case-{value}"))
}

/// Returns the configuration line with the value that the node's data needs.
pub(crate) fn config_line(node: &Node) -> (&'static str, String) {
    let marked = ["0", "1"].into_iter().find(|value| files::is_file(marker_file(node, value)));
    (NAME, marked.unwrap_or(value_in(&node.plan.settings)).into())
}

/// Returns what a backup of the node records.
pub(crate) fn fixed_settings(node: &Node) -> BTreeMap<String, String> {
    let (name, value) = config_line(node);
    (value == "1").then(|| (name.to_string(), value)).into_iter().collect()
}

/// Makes the node start restored data with the backup's value.
pub(crate) async fn mark_restored(node: &Node, metadata: &BackupMetadata) -> Result<()> {
    for value in ["0", "1"] {
        remove_file(&marker_file(node, value)).await?;
    }
    let value = value_in(&metadata.fixed_settings);
    if value == value_in(&node.plan.settings) {
        return Ok(());
    }
    node.put_files(vec![private_file(marker_file(node, value), String::new())]).await
}

/// Fails if a cluster with these settings has another value than the backup.
pub(crate) fn require_same(
    metadata: &BackupMetadata,
    settings: &BTreeMap<String, String>,
) -> Result<()> {
    let in_backup = value_in(&metadata.fixed_settings);
    let in_cluster = value_in(settings);
    if in_backup == in_cluster {
        return Ok(());
    }
    let message = format!(
        "the backup has {NAME}={in_backup}, but the cluster has {in_cluster}, which cannot be changed"
    );
    let error = Error::invalid("to", message).with_code(ErrorCode::SettingNotAllowed);
    Err(error.with_hint("restore it to a new cluster"))
}

/// A line for the steps of a restore without Mainstay.
pub(crate) const MANUAL_STEP: &str =
    "# If the cluster has lower_case_table_names=1, add --lower-case-table-names=1.";
