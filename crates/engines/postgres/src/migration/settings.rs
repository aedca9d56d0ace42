//! Copies the settings stored by `ALTER DATABASE … SET` and `ALTER ROLE … SET`: from the source
//! database to the cluster's database, and from the migration's login role, or one with the name of
//! the cluster's user, to that user.
//! Only settings that a database owner is allowed to make are copied.

use super::{
    login::{self, do_block},
    psql_session::PsqlSession,
    record::Record,
    target::{connect_if_exists, connect_target, execute_unless_refused},
};
use crate::{
    connect::{Session, ident, literal, sql},
    parameters::custom,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Error, error::sanitize};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const ACTION: &str = "changing the settings of the database";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum SettingScope {
    Database,
    User,
}

/// The scope and the name of a setting.
pub(super) type Key = (SettingScope, String);
pub(super) type Settings = BTreeMap<Key, String>;

/// This setting is not copied, as the migration itself sets it at the source.
const READ_ONLY: &str = "default_transaction_read_only";

/// These settings name something that only the source's server has, or need a right that the user
/// has only during the copy.
const SERVER_SPECIFIC: [&str; 8] = [
    "role",
    "session_authorization",
    "session_replication_role",
    "default_tablespace",
    "temp_tablespaces",
    "default_table_access_method",
    "local_preload_libraries",
    "session_preload_libraries",
];

/// Selects the settings stored for the databases `{databases}`, for all roles or for `{users}`. The
/// database 0 stands for all databases. Later settings override earlier ones. Libraries are loaded
/// by the set-up of their extensions, so that setting is neither copied nor reset.
const STORED_SETTINGS: &str = "
SELECT coalesce(
    json_agg(
        json_build_array(
            json_build_array(
                CASE setrole WHEN 0 THEN 'Database' ELSE 'User' END, split_part(s, '=', 1)
            ),
            substr(s, strpos(s, '=') + 1)
        ) ORDER BY pg_get_userbyid(setrole) <> session_user, setdatabase
    ),
    '[]'
)
FROM pg_db_role_setting, unnest(setconfig) s, pg_database d
WHERE d.datname = current_database()
    AND setdatabase IN ({databases})
    AND (setrole = 0 OR pg_get_userbyid(setrole)::text IN ({users}))
    AND s NOT LIKE 'session_preload_libraries=%'";

/// Selects the search path with the schema in place of `$user`, if the source has a schema that is
/// named after its user. The cluster's user has another name, and would not find the tables there.
const OWN_SEARCH_PATH: &str = "
SELECT replace(reset_val, '\"$user\"', quote_ident(session_user))
FROM pg_settings
WHERE name = 'search_path' AND EXISTS (SELECT FROM pg_namespace WHERE nspname = session_user)";

/// Whether a setting means the same in the cluster.
pub(super) fn is_portable(name: &str) -> bool {
    !SERVER_SPECIFIC.contains(&name.to_lowercase().as_str())
}

/// Returns the settings that the cluster should get.
pub(super) async fn read_source(node: &Node, source: &mut PsqlSession) -> Result<Settings> {
    let users = format!("session_user, {}", literal(&node.plan.accounts.user.user));
    let stored = STORED_SETTINGS.replace("{databases}", "0, d.oid").replace("{users}", &users);
    let query = format!("SELECT json_build_array(({stored}), ({OWN_SEARCH_PATH}));");
    let (stored, path): (Vec<(Key, String)>, Option<String>) = source.query_json(&query).await?;
    let mut settings: Settings =
        stored.into_iter().filter(|((_, name), _)| name != READ_ONLY).collect();
    settings.extend(path.map(|path| ((SettingScope::User, "search_path".to_string()), path)));
    Ok(settings)
}

/// Returns the settings that are stored for the cluster's database, and for its user there.
pub(super) async fn read_cluster(node: &Node) -> Result<Settings> {
    let query = format!(
        "SELECT ({})::text",
        STORED_SETTINGS.replace("{databases}", "d.oid").replace("{users}", "$1::text")
    );
    let Some(admin) = connect_if_exists(node).await? else { return Ok(Settings::new()) };
    let user = &node.plan.accounts.user.user;
    let list: String = admin
        .query_one_scalar(&query, &[user])
        .await
        .map_err(sql("reading the settings of the database"))?;
    let settings: Vec<(Key, String)> = serde_json::from_str(&list).map_err(Error::internal)?;
    Ok(settings.into_iter().collect())
}

/// Returns the cluster's settings from before the migration, and records them at the first call.
async fn original_settings(node: &Node) -> Result<Settings> {
    if let Some(list) = Record::Settings.read::<Vec<(Key, String)>>(node).await? {
        return Ok(list.into_iter().collect());
    }
    let settings = read_cluster(node).await?;
    let list: Vec<(Key, String)> = settings.clone().into_iter().collect();
    Record::Settings.write(node, &list).await?;
    Ok(settings)
}

/// Restores the settings that the cluster had at the first call since [`discard_original`].
pub(super) async fn restore_original(node: &Node) -> Result<()> {
    apply(node, original_settings(node).await?).await
}

/// Makes the current settings permanent, by deleting the record of the original ones.
pub(super) async fn discard_original(node: &Node) -> Result<()> {
    Record::Settings.remove(node).await
}

/// Gives the cluster its original settings, overridden by those of the source.
pub(super) async fn copy(node: &Node, source: &mut PsqlSession) -> Result<()> {
    let (mut wanted, in_source) =
        tokio::try_join!(original_settings(node), read_source(node, source))?;
    wanted.extend(in_source.into_iter().filter(|((_, name), _)| is_portable(name)));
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
    for ((scope, name), value) in changed {
        store(&admin, node, &alter_prefix(node, *scope), name, value).await?;
    }
    Ok(())
}

/// Puts this schema in place of `$user` in the search path of the cluster's user.
pub(super) async fn use_schema(admin: &Session, node: &Node, schema: &str) -> Result<()> {
    const NAME: &str = "search_path";
    const USER_VARIABLE: &str = "\"$user\"";
    let stored = read_cluster(node).await?;
    let stored_for = |scope: SettingScope| stored.get(&(scope, NAME.to_string())).cloned();
    let path = stored_for(SettingScope::User)
        .or_else(|| stored_for(SettingScope::Database))
        .or_else(|| node.plan.settings.get(NAME).cloned())
        .unwrap_or_else(|| format!("{USER_VARIABLE}, public"));
    if !path.contains(USER_VARIABLE) {
        return Ok(());
    }
    let alter = alter_prefix(node, SettingScope::User);
    store(admin, node, &alter, NAME, &path.replace(USER_VARIABLE, &ident(schema))).await
}

/// Stores a setting with `alter`, such as `ALTER ROLE web`, if the cluster's user may make it. That
/// user also gets the right to change an application's parameter, such as `app.tenant`.
pub(super) async fn store(
    admin: &Session,
    node: &Node,
    alter: &str,
    name: &str,
    value: &str,
) -> Result<()> {
    const IS_ALLOWED: &str =
        "SELECT has_parameter_privilege($2::text::name, $1::text, 'SET') OR $1 = 'role'
        OR EXISTS (SELECT FROM pg_settings WHERE lower(name) = lower($1) AND context = 'user')";
    custom::allow(node, &[name.to_string()]).await?;
    let user = &node.plan.accounts.user.user;
    if !admin.query_one_scalar::<bool, _>(IS_ALLOWED, &[&name, user]).await.map_err(sql(ACTION))? {
        return Ok(());
    }
    let set = format!("{alter} SET {}", ident(name));
    let value = literal(value);
    let statement = match name {
        // A string would become a single name in the list.
        "search_path" => do_block(&format!(
            "BEGIN PERFORM pg_catalog.set_config('search_path', {value}, true); {set} FROM CURRENT; END"
        )),
        _ => format!("{set} = {value}"),
    };
    execute_unless_refused(admin, &statement, ACTION).await.map(drop)
}

/// Returns a note for each setting that the cluster lacks. The values of custom parameters are
/// hidden, as they may be secrets.
pub(super) async fn notes(node: &Node, source: &mut PsqlSession) -> Result<Vec<String>> {
    let (in_source, in_cluster) = tokio::try_join!(read_source(node, source), read_cluster(node))?;
    let mut notes = vec![];
    for (key, value) in &in_source {
        let (scope, name) = key;
        if in_cluster.get(key) != Some(value) {
            let value = if name.contains('.') { "…".into() } else { sanitize(value) };
            let scope = if *scope == SettingScope::Database { "database" } else { "user" };
            let name = sanitize(name);
            notes.push(format!("not copied: the setting {name} = {value} of the {scope}, which the cluster does not allow"));
        }
    }
    Ok(notes)
}
