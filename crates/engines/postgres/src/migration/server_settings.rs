//! Compares the settings of both servers that change what statements mean or how long they may
//! take. A migration copies only those that are stored for the database and its roles.

use super::{
    login,
    psql_session::PsqlSession,
    settings::{self, SettingScope},
    target::query_json,
};
use crate::{
    connect::{connect_without_options, ident, literal},
    parameters,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{ActionKind, error::sanitize, migration::MigrationCheck, text::shell_word};
use std::collections::BTreeMap;

const NAME: &str = "settings";
const SEARCH_PATH: &str = "search_path";

/// Selects the values that a new session has.
const VALUES: &str = "
SELECT json_object_agg(
    lower(name),
    CASE
        WHEN reset_val ~* '^(Etc/)?(UTC|GMT|UCT|Universal|Zulu)$' THEN 'UTC'
        WHEN name = 'default_text_search_config' THEN replace(reset_val, 'pg_catalog.', '')
        ELSE concat(reset_val, CASE WHEN reset_val <> '0' THEN unit END)
    END
)::text
FROM pg_settings
WHERE name IN (
    'TimeZone', 'DateStyle', 'IntervalStyle', 'search_path', 'standard_conforming_strings',
    'default_transaction_isolation', 'bytea_output', 'default_text_search_config', 'array_nulls',
    'transform_null_equals', 'backslash_quote', 'xmloption', 'xmlbinary', 'statement_timeout',
    'lock_timeout', 'idle_in_transaction_session_timeout', 'idle_session_timeout',
    'transaction_timeout'
)";

/// Whether the cluster's search path is the source's, or only continues it, as with the schema for
/// extensions.
fn continues(in_cluster: &str, in_source: &str) -> bool {
    let schemas =
        |path: &str| path.split(',').map(|s| s.trim().replace('"', "")).collect::<Vec<_>>();
    schemas(in_cluster).starts_with(&schemas(in_source))
}

/// Returns a warning for each setting that has another value in the cluster.
pub(super) async fn checks(node: &Node, source: &mut PsqlSession) -> Result<Vec<MigrationCheck>> {
    let in_source: BTreeMap<String, String> = source.query_json(&format!("{VALUES};")).await?;
    let admin = connect_without_options(node).await?;
    let mut in_cluster: BTreeMap<String, String> =
        query_json(&admin, VALUES, "reading the settings").await?;
    // Settings that are stored for the database or its roles are not compared: those of the source
    // are copied, and those of the cluster were chosen for it.
    for (_, name) in settings::read_source(node, source).await?.into_keys() {
        in_cluster.remove(&name.to_lowercase());
    }
    let mut database_has_path = false;
    for ((scope, name), value) in settings::read_cluster(node).await? {
        let removed = in_cluster.remove(&name.to_lowercase());
        // The exception is the database's search path, which is still compared.
        if removed.is_some() && name == SEARCH_PATH && scope == SettingScope::Database {
            database_has_path = true;
            in_cluster.insert(name, value);
        }
    }
    let mut checks = vec![];
    for (name, present) in &in_cluster {
        let Some(wanted) = in_source.get(name) else { continue };
        let is_path = name == SEARCH_PATH;
        if wanted != present && !(is_path && continues(present, wanted)) {
            let wanted = sanitize(wanted);
            let finding = format!(
                "{name} is {} in the cluster, but {wanted} at the source",
                sanitize(present)
            );
            let fix = format!(
                "to keep it, run: {}",
                command(node, name, &wanted, is_path && database_has_path)
            );
            checks.push(MigrationCheck::warning(NAME, finding, &fix));
        }
    }
    Ok(checks)
}

/// Returns the command that changes a setting. If the database has its own value, that wins over
/// the server's.
fn command(node: &Node, name: &str, value: &str, has_own_value: bool) -> String {
    let is_offered = parameters::all(&node.plan.version).iter().any(|offered| offered.name == name);
    if has_own_value || !is_offered {
        let value = if name == SEARCH_PATH { value.into() } else { literal(value) };
        return format!("ALTER DATABASE {} SET {name} = {value}", ident(login::database(node)));
    }
    let change = ActionKind::ChangeSettings.on(&node.plan.cluster_name);
    change.with_args(format!("--set {name}={}", shell_word(value))).to_string()
}
