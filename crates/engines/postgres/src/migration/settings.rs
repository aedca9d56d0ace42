//! Copies the settings stored by `ALTER DATABASE … SET` and `ALTER ROLE … SET`: from the source
//! database to the cluster's database, and from the migration's login role to the cluster's user.
//! Only settings that a database owner is allowed to make are copied.

use super::{
    login::{self, CLUSTER, block, read},
    psql_session::PsqlSession,
    target::{creatable, target},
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

type Key = (SettingScope, String);
type Settings = BTreeMap<Key, String>;

/// The migration itself sets it at the source.
const READ_ONLY: &str = "default_transaction_read_only";

/// They name what only the source's server has, or need a right that the user has only during the
/// copy.
const OF_THE_SERVER: [&str; 7] = [
    "role",
    "session_authorization",
    "session_replication_role",
    "default_tablespace",
    "temp_tablespaces",
    "default_table_access_method",
    "local_preload_libraries",
];

/// A list of the settings in the databases `{databases}`, where later ones override earlier ones.
const STORED: &str = "
SELECT coalesce(json_agg(json_build_array(json_build_array(CASE setrole WHEN 0 THEN 'Database' ELSE 'User' END, split_part(s, '=', 1)),
                                          substr(s, strpos(s, '=') + 1)) ORDER BY setdatabase), '[]')
  FROM pg_db_role_setting, unnest(setconfig) s, pg_database d
 WHERE d.datname = current_database() AND setdatabase IN ({databases}) AND (setrole = 0 OR pg_get_userbyid(setrole) = {user})";

/// What a new session has of the settings that change the meaning of statements, also from the
/// server's configuration. `$user` in a path is the schema of that name, if there is one.
const EFFECTIVE: &str = "
SELECT json_object_agg(name, CASE WHEN name = 'search_path' AND EXISTS (SELECT FROM pg_namespace WHERE nspname = session_user)
                                  THEN replace(reset_val, '\"$user\"', quote_ident(session_user))
                                  WHEN reset_val IN ('Etc/UTC', 'GMT') THEN 'UTC' ELSE reset_val END)
  FROM pg_settings WHERE name IN ('TimeZone', 'DateStyle', 'IntervalStyle', 'search_path', 'standard_conforming_strings',
                                  'default_transaction_isolation', 'bytea_output')";

/// The settings that the cluster is to have, and the effective ones.
async fn at_the_source(source: &mut PsqlSession) -> Result<(Settings, BTreeMap<String, String>)> {
    let stored = STORED.replace("{databases}", "0, d.oid").replace("{user}", "session_user");
    let question = format!(
        "SELECT json_build_array(({stored}), ({EFFECTIVE}), EXISTS (SELECT FROM pg_namespace WHERE nspname = session_user));"
    );
    let (stored, effective, has_schema): (Vec<(Key, String)>, BTreeMap<String, String>, bool) =
        source.read(&question).await?;
    let mut settings: Settings =
        stored.into_iter().filter(|((_, name), _)| name != READ_ONLY).collect();
    // The cluster's user has another name, and would not find the tables in that schema.
    if let Some(path) = effective.get("search_path").filter(|_| has_schema) {
        settings.insert((SettingScope::User, "search_path".into()), path.clone());
    }
    Ok((settings, effective))
}

async fn in_the_cluster(node: &Node) -> Result<Settings> {
    let question = format!(
        "SELECT ({})::text",
        STORED.replace("{databases}", "d.oid").replace("{user}", "$1::text")
    );
    let admin = target(node).await?;
    let user = &node.plan.accounts.user.user;
    let answer: String = admin
        .query_one_scalar(&question, &[user])
        .await
        .map_err(sql("reading the settings of the database"))?;
    parse(answer.as_bytes())
}

fn parse(list: &[u8]) -> Result<Settings> {
    Ok(serde_json::from_slice::<Vec<(Key, String)>>(list)
        .map_err(Error::internal)?
        .into_iter()
        .collect())
}

/// Has the settings of the cluster before the migration, until that has ended.
fn record(node: &Node) -> PathBuf {
    node.paths.run.join("migration.settings")
}

async fn original(node: &Node) -> Result<Settings> {
    match unblocked::read(record(node)).await {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
        list => return parse(&list?),
    }
    let settings = in_the_cluster(node).await?;
    let list =
        serde_json::to_string(&settings.iter().collect::<Vec<_>>()).map_err(Error::internal)?;
    node.put_files(vec![private_file(record(node), list)]).await?;
    Ok(settings)
}

/// The cluster has the settings that it had at the first call since [`keep`].
pub(super) async fn restore(node: &Node) -> Result<()> {
    make(node, original(node).await?).await
}

/// The settings are the cluster's own from now on.
pub(super) async fn keep(node: &Node) -> Result<()> {
    remove_file(&record(node)).await
}

pub(super) async fn copy(node: &Node, source: &mut PsqlSession) -> Result<()> {
    let (mut wanted, (theirs, _)) = tokio::try_join!(original(node), at_the_source(source))?;
    wanted.extend(
        theirs.into_iter().filter(|((_, name), _)| !OF_THE_SERVER.contains(&name.as_str())),
    );
    make(node, wanted).await
}

fn alter(node: &Node, of: SettingScope) -> String {
    let database = ident(login::database(node));
    match of {
        SettingScope::Database => format!("ALTER DATABASE {database}"),
        SettingScope::User => {
            format!("ALTER ROLE {} IN DATABASE {database}", ident(&node.plan.accounts.user.user))
        }
    }
}

/// What the server refuses is left out, and [`notes`] finds it.
async fn make(node: &Node, wanted: Settings) -> Result<()> {
    const DOING: &str = "changing the settings of the database";
    let admin = target(node).await?;
    let present = in_the_cluster(node).await?;
    let unwanted: Vec<_> = present.keys().filter(|key| !wanted.contains_key(*key)).collect();
    for (of, name) in unwanted {
        admin
            .batch_execute(&format!("{} RESET {}", alter(node, *of), ident(name)))
            .await
            .map_err(sql(DOING))?;
    }
    let changed: Vec<_> =
        wanted.iter().filter(|(key, value)| present.get(*key) != Some(*value)).collect();
    if changed.is_empty() {
        return Ok(());
    }
    let user = ident(&node.plan.accounts.user.user);
    let extensions = creatable(node).await?;
    // Only a superuser may store a parameter of an application, such as `app.tenant`. It must not
    // be one of a library.
    let is_of_application = |name: &str| {
        let prefix = name.split_once('.').map(|(prefix, _)| prefix.to_lowercase());
        prefix.is_some_and(|prefix| {
            !extensions.contains_key(&prefix)
                && !host_files::exists(library_path(&node.installed.bin_dir, &prefix))
        })
    };
    for ((of, name), value) in changed {
        let role =
            if is_of_application(name) { String::new() } else { format!("SET LOCAL ROLE {user};") };
        let set = format!("{} SET {}", alter(node, *of), ident(name));
        let value = literal(value);
        let set = match name.as_str() {
            // A text would become one name in the list.
            "search_path" => block(&format!(
                "BEGIN PERFORM pg_catalog.set_config('search_path', {value}, true); {set} FROM CURRENT; END"
            )),
            _ => format!("{set} = {value}"),
        };
        match admin.batch_execute(&format!("{role} {set}")).await {
            Err(e) if e.as_db_error().is_none() => return Err(sql(DOING)(e)),
            _ => {}
        }
    }
    Ok(())
}

/// One sentence for each setting that the cluster lacks. Those of applications and extensions may
/// hold secrets.
pub(super) async fn notes(node: &Node, source: &mut PsqlSession) -> Result<Vec<String>> {
    let as_any_client =
        login::target(node).into_iter().chain([("PGOPTIONS", String::new())]).collect();
    let question = format!("{EFFECTIVE};");
    let ((theirs, their_effective), ours, our_effective) = tokio::try_join!(
        at_the_source(source),
        in_the_cluster(node),
        read::<BTreeMap<String, String>>(node, as_any_client, CLUSTER, &question)
    )?;
    let missing = theirs.iter().filter(|(key, value)| ours.get(*key) != Some(*value)).map(|((of, name), value)| {
        let value = if name.contains('.') { "…".into() } else { sanitize(value) };
        let of = if *of == SettingScope::Database { "database" } else { "user" };
        format!("not copied: the setting {} = {value} of the {of}, which the cluster does not allow", sanitize(name))
    });
    let other = their_effective.iter().filter_map(|(name, value)| {
        let here = our_effective.get(name).filter(|here| *here != value && !here.starts_with(&format!("{value}, ")))?;
        let value = if name == "search_path" { sanitize(value) } else { literal(&sanitize(value)) };
        let statement = format!("{} SET {name} = {value}", alter(node, SettingScope::Database));
        Some(format!("{name} is {} in the cluster, but {value} on the source's server; to change it, run: {statement}", sanitize(here)))
    });
    Ok(missing.chain(other).collect())
}
