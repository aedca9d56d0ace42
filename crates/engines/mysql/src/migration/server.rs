//! Reports the source's server settings and accounts. A migration does not copy them, but
//! applications may depend on them.

use crate::{
    config::first_two_values,
    connect::{Session, literal},
};
use mainstay_drivers::{Result, migration::SourceDatabase};
use mainstay_engine_support::migrating::sanitize_server_message;
use std::collections::BTreeMap;

const ACTION: &str = "comparing the servers";

/// Settings that change what a statement stores or returns.
const SETTINGS: &str = "'sql_mode', 'old_mode', 'time_zone', 'system_time_zone', 'collation_server', 'lower_case_table_names',
 'transaction_isolation', 'tx_isolation', 'autocommit', 'explicit_defaults_for_timestamp', 'auto_increment_increment',
 'auto_increment_offset', 'div_precision_increment', 'group_concat_max_len', 'default_week_format', 'lc_time_names',
 'block_encryption_mode', 'foreign_key_checks', 'max_sp_recursion_depth', 'default_storage_engine', 'ft_min_word_len',
 'innodb_ft_min_token_size', 'innodb_ft_enable_stopword', 'innodb_ft_server_stopword_table', 'ngram_token_size'";

/// Returns a note for each of these settings that differs.
pub(super) async fn setting_differences(
    source: &mut Session,
    cluster: &mut Session,
) -> Result<Vec<String>> {
    let source_values = read_settings(source).await?;
    let cluster_values = read_settings(cluster).await?;
    let describe = |(name, source_value): (&String, &String)| {
        let cluster_value = cluster_values.get(name).filter(|value| *value != source_value)?;
        Some(format!(
            "the setting {name} is '{}' at the source and '{cluster_value}' in the cluster",
            sanitize_server_message(source_value)
        ))
    };
    Ok(source_values.iter().filter_map(describe).collect())
}

/// Reads the settings, with the time zone and the isolation level in a comparable form.
async fn read_settings(session: &mut Session) -> Result<BTreeMap<String, String>> {
    let rows = session
        .rows(ACTION, &format!("SHOW GLOBAL VARIABLES WHERE Variable_name IN ({SETTINGS})"))
        .await?;
    let mut values: BTreeMap<String, String> =
        rows.into_iter().filter_map(first_two_values).collect();
    let system = values.remove("system_time_zone").unwrap_or_default();
    if let Some(zone) = values.get_mut("time_zone") {
        let name = if zone == "SYSTEM" { system } else { zone.clone() };
        *zone = if name == "+00:00" { "UTC".into() } else { name };
    }
    // Older versions of MariaDB use this name.
    if let Some(level) = values.remove("tx_isolation") {
        values.insert("transaction_isolation".into(), level);
    }
    Ok(values)
}

/// Returns a note that names the other accounts with privileges on the database.
pub(super) async fn accounts_note(
    session: &mut Session,
    source: &SourceDatabase,
) -> Result<Option<String>> {
    let database = literal(&source.database);
    let query = format!(
        "SELECT CONCAT(User, '@', Host)
         FROM (
             SELECT User, Host
             FROM mysql.user
             WHERE 'Y' IN (Select_priv, Insert_priv, Update_priv, Delete_priv, Execute_priv)
             UNION
             SELECT User, Host FROM mysql.db WHERE {database} LIKE Db
             UNION
             SELECT User, Host FROM mysql.tables_priv WHERE Db = {database}
             UNION
             SELECT User, Host FROM mysql.procs_priv WHERE Db = {database}
         ) granted
         WHERE User NOT IN ('root', 'mysql', 'mysql.infoschema', {})
         ORDER BY 1",
        literal(&source.user)
    );
    let names: Vec<String> = match session.rows(ACTION, &query).await {
        Ok(rows) => rows.into_iter().flatten().flatten().collect(),
        Err(e) if e.is_transient() => return Err(e),
        Err(_) => return Ok(Some("accounts and their grants were not copied; the source's user is not allowed to list them".into())),
    };
    let message = || {
        format!(
            "these accounts and their grants were not copied, so use the cluster's user: {}",
            sanitize_server_message(&names.join(", "))
        )
    };
    Ok((!names.is_empty()).then(message))
}
