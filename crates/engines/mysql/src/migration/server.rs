//! Compares the settings of the source and the cluster. A migration does not copy them, but
//! applications may depend on them.

use crate::{
    config::first_two_values,
    connect::{Session, literal},
    parameters::{catalogue, chosen_lines},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::migrating::sanitize_server_message;
use mainstay_model::{ActionKind, migration::MigrationCheck};
use std::collections::BTreeMap;

const ACTION: &str = "comparing the servers";

/// Settings that change what a statement stores or returns.
const RESULT_SETTINGS: &str = "sql_mode old_mode time_zone system_time_zone character_set_server \
    collation_server character_set_collations transaction_isolation tx_isolation autocommit \
    innodb_snapshot_isolation explicit_defaults_for_timestamp auto_increment_increment \
    auto_increment_offset div_precision_increment default_week_format lc_time_names \
    block_encryption_mode foreign_key_checks default_storage_engine ft_min_word_len \
    innodb_ft_min_token_size innodb_ft_enable_stopword innodb_ft_server_stopword_table \
    ngram_token_size mandatory_roles";
/// Limits and permissions, which matter only if the cluster's value is lower.
const LIMITS: [&str; 5] = [
    "max_allowed_packet",
    "group_concat_max_len",
    "max_sp_recursion_depth",
    "cte_max_recursion_depth",
    "local_infile",
];
/// Restrictions, which matter only if the source lacks them.
const RESTRICTIONS: [&str; 3] =
    ["innodb_strict_mode", "sql_require_primary_key", "restrict_fk_on_non_standard_key"];
/// The values that describe how versions without these settings behave.
const BEFORE_SETTING: [(&str, &str); 3] = [
    ("character_set_collations", ""),
    ("innodb_snapshot_isolation", "OFF"),
    ("restrict_fk_on_non_standard_key", "OFF"),
];
const NAMES_OF_UTC: [&str; 5] = ["+00:00", "UTC", "Etc/UTC", "GMT", "Etc/GMT"];
/// The value of `time_zone` for the zone of the server's host, whose name the server does not know.
const SYSTEM_ZONE: &str = "SYSTEM";

/// Settings that decide whether the server accepts a definition.
const DEFINITION_SETTINGS: &str = "sql_mode old_mode character_set_collations collation_server \
    explicit_defaults_for_timestamp innodb_strict_mode innodb_default_row_format \
    sql_require_primary_key sql_generate_invisible_primary_key default_storage_engine";

type Settings = BTreeMap<String, String>;

/// Whether the server ignores the case of the names of databases and tables.
pub(super) async fn has_lower_case_names(session: &mut Session) -> Result<bool> {
    Ok(session.scalar(ACTION, "SELECT @@lower_case_table_names").await? != "0")
}

/// Returns a warning for each setting whose difference applications can notice.
pub(super) async fn setting_differences(
    node: &Node,
    source: &mut Session,
    cluster: &mut Session,
) -> Result<Vec<MigrationCheck>> {
    let names = || RESULT_SETTINGS.split_whitespace().chain(LIMITS).chain(RESTRICTIONS);
    let source_values = normalize(read_settings(source, names().collect()).await?);
    let cluster_values = normalize(read_settings(cluster, names().collect()).await?);
    let warning = |(name, source_value, cluster_value): (&str, &str, &str)| {
        let finding = format!(
            "the setting {name} is '{}' at the source and '{cluster_value}' in the cluster",
            sanitize_server_message(source_value)
        );
        MigrationCheck::warning("settings", finding, &fix(node, name, source_value))
    };
    Ok(differences(&source_values, &cluster_values).into_iter().map(warning).collect())
}

/// Returns the name, the source's value and the cluster's value of each setting whose difference
/// applications can notice.
fn differences<'a>(
    source: &'a Settings,
    cluster: &'a Settings,
) -> Vec<(&'a str, &'a str, &'a str)> {
    let size = |value: &str| value.parse().unwrap_or(u64::from(value == "ON"));
    let difference = |(name, cluster_value): (&'a String, &'a String)| {
        let implied = BEFORE_SETTING.iter().find(|(known, _)| known == name).map(|found| found.1);
        let source_value = source.get(name).map(String::as_str).or(implied)?;
        let is_different = if LIMITS.contains(&name.as_str()) {
            size(source_value) > size(cluster_value)
        } else if RESTRICTIONS.contains(&name.as_str()) {
            size(source_value) < size(cluster_value)
        } else {
            source_value != cluster_value
        };
        is_different.then_some((name.as_str(), source_value, cluster_value.as_str()))
    };
    cluster.iter().filter_map(difference).collect()
}

/// Says how the cluster gets the source's value.
fn fix(node: &Node, name: &str, value: &str) -> String {
    let is_system_zone = name == "time_zone" && value.starts_with(SYSTEM_ZONE);
    let value = if is_system_zone { "ZONE" } else { value };
    let chosen = BTreeMap::from([(name.to_string(), value.to_string())]);
    // The value comes from another server, and the user pastes the command into a shell.
    let is_plain = value.chars().all(|c| c.is_ascii_alphanumeric() || "_,/+-:".contains(c));
    if !is_plain || chosen_lines(catalogue::rows(node), &chosen).is_empty() {
        return "the cluster cannot have this value; if applications depend on it, let them set it with SET SESSION where the server allows that".into();
    }
    let change = ActionKind::ChangeSettings.on(&node.plan.cluster_name);
    let command = change.with_args(format!("--set {name}={value}")).command;
    format!("if applications depend on it, run: {command}")
}

async fn read_settings(session: &mut Session, names: Vec<&str>) -> Result<Settings> {
    let names = Vec::from_iter(names.into_iter().map(literal)).join(", ");
    let query = format!("SHOW GLOBAL VARIABLES WHERE Variable_name IN ({names})");
    Ok(session.rows(ACTION, &query).await?.into_iter().filter_map(first_two_values).collect())
}

/// Gives the time zone and the isolation level a form that is the same in all versions.
fn normalize(mut values: Settings) -> Settings {
    let system = values.remove("system_time_zone").unwrap_or_default();
    if let Some(zone) = values.get_mut("time_zone") {
        let is_system = zone == SYSTEM_ZONE;
        if NAMES_OF_UTC.contains(&if is_system { system.as_str() } else { zone.as_str() }) {
            *zone = "UTC".into();
        } else if is_system {
            *zone = format!("{SYSTEM_ZONE} ({system})");
        }
    }
    // Older versions of MariaDB use this name.
    if let Some(level) = values.remove("tx_isolation") {
        values.insert("transaction_isolation".into(), level);
    }
    values
}

/// Gives the scratch server of a trial the cluster's settings for definitions, as an isolated
/// instance starts without them.
pub(super) async fn copy_settings(cluster: &mut Session, scratch: &mut Session) -> Result<()> {
    let names = || DEFINITION_SETTINGS.split_whitespace().collect();
    let current = read_settings(scratch, names()).await?;
    for (name, value) in read_settings(cluster, names()).await? {
        if current.get(&name) != Some(&value) {
            scratch.run(ACTION, &format!("SET GLOBAL {name} = {}", literal(&value))).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(text: &str) -> Settings {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        normalize(pairs.map(|(name, value)| (name.into(), value.into())).collect())
    }

    #[test]
    fn only_differences_that_applications_notice_are_named() {
        let source = settings(
            "time_zone=+00:00 tx_isolation=READ-COMMITTED max_allowed_packet=900 \
             group_concat_max_len=2048 local_infile=OFF innodb_strict_mode=ON",
        );
        let cluster = settings(
            "time_zone=SYSTEM system_time_zone=UTC transaction_isolation=REPEATABLE-READ \
             max_allowed_packet=1000 group_concat_max_len=1024 local_infile=ON \
             innodb_strict_mode=OFF restrict_fk_on_non_standard_key=ON ngram_token_size=2",
        );
        let names = Vec::from_iter(differences(&source, &cluster).into_iter().map(|found| found.0));
        assert_eq!(
            names,
            ["group_concat_max_len", "restrict_fk_on_non_standard_key", "transaction_isolation"]
        );
    }
}
