//! Copies the settings stored by `ALTER DATABASE … SET` and `ALTER ROLE … SET`: from the source
//! database to the cluster's database, and from the migration's login role to the cluster's user.
//! Only settings that a database owner is allowed to make are copied.

use super::{
    login::{self, CLUSTER, do_block, query_json},
    psql_session::PsqlSession,
    target::{connect_target, installed_extensions},
};
use crate::{
    connect::{ident, literal, sql},
    edition::library_path,
};
use mainstay_drivers::{Result, engine::Node, files::unblocked};
use mainstay_engine_support::{host_files, private_file, remove_file};
use mainstay_model::{Error, error::sanitize};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, path::PathBuf};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum SettingScope {
    Database,
    User,
}

/// The scope and the name of a setting.
type Key = (SettingScope, String);
type Settings = BTreeMap<Key, String>;

/// This setting is not copied, as the migration itself sets it at the source.
const READ_ONLY: &str = "default_transaction_read_only";

/// These settings name something that only the source's server has, or need a right that the user
/// has only during the copy.
const SERVER_SPECIFIC: [&str; 7] = [
    "role",
    "session_authorization",
    "session_replication_role",
    "default_tablespace",
    "temp_tablespaces",
    "default_table_access_method",
    "local_preload_libraries",
];

/// Selects the settings stored for the databases `{databases}`, for all roles or for `{user}`. The
/// database 0 stands for all databases. Later settings override earlier ones.
const STORED_SETTINGS: &str = "
SELECT coalesce(
    json_agg(
        json_build_array(
            json_build_array(
                CASE setrole WHEN 0 THEN 'Database' ELSE 'User' END, split_part(s, '=', 1)
            ),
            substr(s, strpos(s, '=') + 1)
        ) ORDER BY setdatabase
    ),
    '[]'
)
FROM pg_db_role_setting, unnest(setconfig) s, pg_database d
WHERE d.datname = current_database()
    AND setdatabase IN ({databases})
    AND (setrole = 0 OR pg_get_userbyid(setrole) = {user})";

/// Selects a new session's values of the settings that change the meaning of statements, including
/// those from the server's configuration. `$user` in the search path becomes the schema of that
/// name, if there is one.
const EFFECTIVE_SETTINGS: &str = "
SELECT json_object_agg(
    name,
    CASE
        WHEN name = 'search_path' AND EXISTS (SELECT FROM pg_namespace WHERE nspname = session_user)
            THEN replace(reset_val, '\"$user\"', quote_ident(session_user))
        WHEN reset_val IN ('Etc/UTC', 'GMT') THEN 'UTC'
        ELSE reset_val
    END
)
FROM pg_settings
WHERE name IN (
    'TimeZone', 'DateStyle', 'IntervalStyle', 'search_path',
    'standard_conforming_strings',
    'default_transaction_isolation',
    'bytea_output'
)";

/// Returns the settings that the cluster should get, and the source's effective ones.
async fn read_source(source: &mut PsqlSession) -> Result<(Settings, BTreeMap<String, String>)> {
    let stored =
        STORED_SETTINGS.replace("{databases}", "0, d.oid").replace("{user}", "session_user");
    let query = format!(
        "SELECT json_build_array(({stored}), ({EFFECTIVE_SETTINGS}), EXISTS (SELECT FROM pg_namespace WHERE nspname = session_user));"
    );
    let (stored, effective, has_schema): (Vec<(Key, String)>, BTreeMap<String, String>, bool) =
        source.query_json(&query).await?;
    let mut settings: Settings =
        stored.into_iter().filter(|((_, name), _)| name != READ_ONLY).collect();
    // The source has a schema named after its user. The cluster's user has another name, and would
    // not find the tables there through `$user`.
    if has_schema && let Some(path) = effective.get("search_path") {
        settings.insert((SettingScope::User, "search_path".into()), path.clone());
    }
    Ok((settings, effective))
}

/// Returns the settings that are stored for the cluster's database, and for its user there.
async fn read_cluster(node: &Node) -> Result<Settings> {
    let query = format!(
        "SELECT ({})::text",
        STORED_SETTINGS.replace("{databases}", "d.oid").replace("{user}", "$1::text")
    );
    let admin = connect_target(node).await?;
    let user = &node.plan.accounts.user.user;
    let result: String = admin
        .query_one_scalar(&query, &[user])
        .await
        .map_err(sql("reading the settings of the database"))?;
    parse(result.as_bytes())
}

fn parse(list: &[u8]) -> Result<Settings> {
    Ok(serde_json::from_slice::<Vec<(Key, String)>>(list)
        .map_err(Error::internal)?
        .into_iter()
        .collect())
}

/// The file that has the cluster's original settings until the migration ends.
fn record_path(node: &Node) -> PathBuf {
    node.paths.run.join("migration.settings")
}

/// Returns the cluster's settings from before the migration, and records them at the first call.
async fn original_settings(node: &Node) -> Result<Settings> {
    match unblocked::read(record_path(node)).await {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
        list => return parse(&list?),
    }
    let settings = read_cluster(node).await?;
    let list =
        serde_json::to_string(&settings.iter().collect::<Vec<_>>()).map_err(Error::internal)?;
    node.put_files(vec![private_file(record_path(node), list)]).await?;
    Ok(settings)
}

/// Restores the settings that the cluster had at the first call since [`discard_original`].
pub(super) async fn restore_original(node: &Node) -> Result<()> {
    apply(node, original_settings(node).await?).await
}

/// Makes the current settings permanent, by deleting the record of the original ones.
pub(super) async fn discard_original(node: &Node) -> Result<()> {
    remove_file(&record_path(node)).await
}

/// Gives the cluster its original settings, overridden by those of the source.
pub(super) async fn copy(node: &Node, source: &mut PsqlSession) -> Result<()> {
    let (mut wanted, (in_source, _)) =
        tokio::try_join!(original_settings(node), read_source(source))?;
    wanted.extend(
        in_source.into_iter().filter(|((_, name), _)| !SERVER_SPECIFIC.contains(&name.as_str())),
    );
    apply(node, wanted).await
}

fn alter_prefix(node: &Node, scope: SettingScope) -> String {
    let database = ident(login::database(node));
    match scope {
        SettingScope::Database => format!("ALTER DATABASE {database}"),
        SettingScope::User => {
            format!("ALTER ROLE {} IN DATABASE {database}", ident(&node.plan.accounts.user.user))
        }
    }
}

/// Gives the cluster exactly these settings. One that the server refuses is left out, and [`notes`]
/// reports it.
async fn apply(node: &Node, wanted: Settings) -> Result<()> {
    const ACTION: &str = "changing the settings of the database";
    let admin = connect_target(node).await?;
    let present = read_cluster(node).await?;
    let unwanted: Vec<_> = present.keys().filter(|key| !wanted.contains_key(*key)).collect();
    for (scope, name) in unwanted {
        admin
            .batch_execute(&format!("{} RESET {}", alter_prefix(node, *scope), ident(name)))
            .await
            .map_err(sql(ACTION))?;
    }
    let changed: Vec<_> =
        wanted.iter().filter(|(key, value)| present.get(*key) != Some(*value)).collect();
    if changed.is_empty() {
        return Ok(());
    }
    let user = ident(&node.plan.accounts.user.user);
    let extensions = installed_extensions(node).await?;
    // Only a superuser may store an application's parameter, such as `app.tenant`. A library's
    // parameter must not be stored with those rights.
    let is_application_parameter = |name: &str| {
        let prefix = name.split_once('.').map(|(prefix, _)| prefix.to_lowercase());
        prefix.is_some_and(|prefix| {
            !extensions.contains_key(&prefix)
                && !host_files::exists(library_path(&node.installed.bin_dir, &prefix))
        })
    };
    for ((scope, name), value) in changed {
        let role = if is_application_parameter(name) {
            String::new()
        } else {
            format!("SET LOCAL ROLE {user};")
        };
        let set = format!("{} SET {}", alter_prefix(node, *scope), ident(name));
        let value = literal(value);
        let set = match name.as_str() {
            // A string would become a single name in the list.
            "search_path" => do_block(&format!(
                "BEGIN PERFORM pg_catalog.set_config('search_path', {value}, true); {set} FROM CURRENT; END"
            )),
            _ => format!("{set} = {value}"),
        };
        // The server's refusal is ignored, but a lost connection is not.
        match admin.batch_execute(&format!("{role} {set}")).await {
            Err(e) if e.as_db_error().is_none() => return Err(sql(ACTION)(e)),
            _ => {}
        }
    }
    Ok(())
}

/// Returns a note for each setting that the cluster lacks. The values of custom parameters are
/// hidden, as they may be secrets.
pub(super) async fn notes(node: &Node, source: &mut PsqlSession) -> Result<Vec<String>> {
    let as_any_client =
        login::target(node).into_iter().chain([("PGOPTIONS", String::new())]).collect();
    let query = format!("{EFFECTIVE_SETTINGS};");
    let ((in_source, source_effective), in_cluster, cluster_effective) = tokio::try_join!(
        read_source(source),
        read_cluster(node),
        query_json::<BTreeMap<String, String>>(node, as_any_client, CLUSTER, &query)
    )?;
    let missing = in_source.iter().filter(|(key, value)| in_cluster.get(*key) != Some(*value)).map(|((scope, name), value)| {
        let value = if name.contains('.') { "…".into() } else { sanitize(value) };
        let scope = if *scope == SettingScope::Database { "database" } else { "user" };
        format!("not copied: the setting {} = {value} of the {scope}, which the cluster does not allow", sanitize(name))
    });
    // A list that only continues the source's, such as a search path with the schema for
    // extensions, does not count as different.
    let differing = source_effective.iter().filter_map(|(name, value)| {
        let cluster_value = cluster_effective.get(name).filter(|cluster_value| *cluster_value != value && !cluster_value.starts_with(&format!("{value}, ")))?;
        let value = if name == "search_path" { sanitize(value) } else { literal(&sanitize(value)) };
        let statement = format!("{} SET {name} = {value}", alter_prefix(node, SettingScope::Database));
        Some(format!("{name} is {} in the cluster, but {value} on the source's server; to change it, run: {statement}", sanitize(cluster_value)))
    });
    Ok(missing.chain(differing).collect())
}
