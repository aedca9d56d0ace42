//! The extensions that a cluster's owner can use. None of them makes a user a superuser, and those
//! that reach beyond the database need an administrator's [permission](permissions).
//!
//! Owners can create them with SQL; see [`crate::trusted`]. Mainstay creates them for the owner
//! where that is refused, and in migrations.

mod creation;
pub(crate) mod enforcement;
pub(crate) mod faults;
pub(crate) mod offered;
pub(crate) mod parameters;
pub(crate) mod permissions;
pub(crate) mod restored;
pub(crate) mod server;
pub(crate) mod setup;
pub(crate) mod updates;
pub(crate) mod upkeep;

pub(crate) use server::preload_libraries;

use crate::{
    Postgres,
    access::{ADMIN, RESERVED_DATABASES},
    cells::Cells,
    connect::{Session, cluster_database, connect_admin, connect_admin_to, ident, sql},
    edition,
    monitoring::STAT_STATEMENTS,
    names::{self, Name},
    privileges,
};
use async_trait::async_trait;
use creation::Target;
use mainstay_drivers::{
    Result,
    engine::{Extensions, Node},
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message,
    engine::{Extension, ExtensionPermission},
    error::sanitize,
};
use offered::{CRON, OFFERED, Offered, PARTMAN, Trust};
use std::collections::BTreeMap;

/// The schema in which earlier versions of Mainstay created the extensions that need a superuser.
const EXTENSIONS_SCHEMA: &str = "extensions";

struct AvailableExtension {
    version: String,
    installed_version: Option<String>,
    comment: String,
}

async fn available_extensions(session: &Session) -> Result<BTreeMap<String, AvailableExtension>> {
    const AVAILABLE: &str = "
        SELECT name::text, default_version, installed_version, coalesce(comment, '') AS about
        FROM pg_available_extensions";
    let rows =
        session.query(AVAILABLE, &[]).await.map_err(sql("reading the available extensions"))?;
    let parse_row = |row: tokio_postgres::Row| {
        let version = row.cell::<Option<String>>("default_version")?.unwrap_or_default();
        let installed_version = row.cell("installed_version")?;
        let comment = row.cell("about")?;
        let name: String = row.cell("name")?;
        Ok((name, AvailableExtension { version, installed_version, comment }))
    };
    rows.into_iter().map(parse_row).collect()
}

/// Connects as the administrator to the named database, or else to the cluster's own.
async fn connect_database(node: &Node, named: Option<&str>) -> Result<Session> {
    if let Some(name) = named {
        let unknown = || Error::not_found("database", name).with_field("database");
        // The server would truncate a long name, and might find another database.
        if RESERVED_DATABASES.contains(&name)
            || name.is_empty()
            || name.len() > 63
            || name.contains('\0')
        {
            return Err(unknown());
        }
        return connect_admin_to(node, &Name::new(name.as_bytes())).await?.ok_or_else(unknown);
    }
    let database = node.plan.accounts.user.database.as_deref().unwrap_or("postgres");
    let missing = || {
        Error::conflict(
            ErrorCode::NoDatabase,
            format!(
                "{} has no database {database}; it was dropped or renamed",
                node.plan.cluster_name
            ),
        )
    };
    connect_admin_to(node, &Name::new(database.as_bytes())).await?.ok_or_else(missing)
}

#[async_trait]
impl Extensions for Postgres {
    async fn list(&self, node: &Node, database: Option<&str>) -> Result<Vec<Extension>> {
        let mut available = available_extensions(&connect_database(node, database).await?).await?;
        let describe = |offered: Offered| {
            let on_host = available.remove(offered.name);
            let permission =
                permissions::for_extension(offered.name).map(|permission| ExtensionPermission {
                    setting: permission.setting.into(),
                    allows: permission.allows.into(),
                    granted: permission.is_granted(&node.plan),
                });
            Extension {
                name: offered.name.into(),
                about: on_host
                    .as_ref()
                    .map(|extension| extension.comment.clone())
                    .unwrap_or_default(),
                created: on_host.as_ref().and_then(|extension| extension.installed_version.clone()),
                install_hint: on_host.is_none().then(|| offered.install_hint(node)),
                available: on_host.map(|extension| extension.version),
                preload: offered.name == STAT_STATEMENTS,
                permission,
            }
        };
        Ok(OFFERED.into_iter().map(describe).collect())
    }

    /// An extension that the database has already stays in its schema, and is updated.
    async fn create(&self, node: &Node, database: Option<&str>, name: &str) -> Result<()> {
        const PRESENT_IN: &str = "
            SELECT n.nspname::text FROM pg_extension e JOIN pg_namespace n ON n.oid = e.extnamespace
            WHERE e.extname = $1::text";
        let session = connect_database(node, database).await?;
        let action = "looking for the extension";
        let present: Option<String> =
            session.query_opt_scalar(PRESENT_IN, &[&name]).await.map_err(sql(action))?;
        let schema = match &present {
            Some(schema) => schema.as_str(),
            None => default_schema(&session, name).await?,
        };
        self.create_in_schema(node, database, name, schema).await
    }

    async fn create_in_schema(
        &self,
        node: &Node,
        database: Option<&str>,
        name: &str,
        schema: &str,
    ) -> Result<()> {
        names::validate_length(schema).map_err(|e| e.with_field("schema"))?;
        let session = connect_database(node, database).await?;
        let database = database.unwrap_or_else(|| cluster_database(node));
        require_possible(node, database, name).await?;
        let is_own_schema = schema == EXTENSIONS_SCHEMA && ensure_schema(&session).await?;
        Target { node, database, session: &session, may_recreate: false }
            .ensure(name, schema)
            .await?;
        updates::update_one(node, &Name::new(database.as_bytes()), name).await?;
        privileges::ensure_or_warn(node).await;
        if is_own_schema { add_to_search_path(&session).await } else { Ok(()) }
    }

    /// Fails if objects depend on the extension. The server's error names them.
    async fn remove(&self, node: &Node, database: Option<&str>, name: &str) -> Result<()> {
        if !is_offered(name) {
            return Err(Error::invalid(
                "name",
                format!("Mainstay does not manage the extension {}", sanitize(name)),
            ));
        }
        let drop =
            format!("DROP EXTENSION IF EXISTS {}; {}", ident(name), upkeep::load_hints_sql(node));
        connect_database(node, database)
            .await?
            .batch_execute(&drop)
            .await
            .map_err(sql(&format!("removing extension {name}")))
    }

    async fn update_all(&self, node: &Node) -> Result<Vec<String>> {
        if let Some(edition) = edition::for_node(node) {
            edition.update(node).await?;
        }
        updates::update_all(node).await
    }
}

/// Whether Mainstay offers the extension, so that [`create_in`] creates it unless there is an
/// [`obstacle`].
pub(super) fn is_offered(name: &str) -> bool {
    offered::find(name).is_some()
}

/// Says why the extension cannot be created in the plan's database now, and what to do about it.
pub(crate) fn obstacle(node: &Node, name: &str) -> Option<String> {
    obstacle_in(node, cluster_database(node), name)
}

fn obstacle_in(node: &Node, database: &str, name: &str) -> Option<String> {
    let Some(offered) = offered::find(name) else {
        let list = ActionKind::ShowExtensions.on(&node.plan.cluster_name);
        return Some(format!(
            "extension {} is not offered; {list} lists those that are",
            sanitize(name)
        ));
    };
    if !offered::is_installed(node, name) {
        let hint = offered.install_hint(node);
        return Some(format!("extension {name} is not installed on this host: {hint}"));
    }
    // In a migration with `--into`, the plan names that database instead of the cluster's own, so
    // it does not show where pg_cron runs by default.
    let is_further = node.migration.database.is_some()
        && node.plan.settings.get(parameters::CRON_DATABASE).is_none_or(String::is_empty);
    if name == CRON && (is_further || database != server::cron_database(node)) {
        let database = sanitize(database);
        let set = ActionKind::ChangeSettings
            .on(&node.plan.cluster_name)
            .with_args(format!("--set {}={database}", parameters::CRON_DATABASE));
        return Some(format!(
            "pg_cron can be in only one database of a cluster, and that is not {database}; schedule \
             its jobs from there with cron.schedule_in_database, or run {set} and restart the cluster"
        ));
    }
    permissions::refusal(&node.plan, name)
}

/// Fails if the server has to be restarted before the extension can be created.
pub(crate) async fn require_loaded(node: &Node, name: &str) -> Result<()> {
    const IS_LOADED: &str = "
        SELECT $1 = ANY (string_to_array(current_setting('shared_preload_libraries'), ','))
            AND ($1 <> 'pg_cron' OR current_setting('cron.database_name', true) = $2)";
    if !server::ALWAYS_LOADED.contains(&name) {
        return Ok(());
    }
    let session = connect_admin(node).await?;
    let is_loaded: bool = session
        .query_one_scalar(IS_LOADED, &[&name, &server::cron_database(node)])
        .await
        .map_err(sql("reading the loaded libraries"))?;
    if is_loaded {
        return Ok(());
    }
    let restart = ActionKind::RestartCluster.on(&node.plan.cluster_name);
    let hint = Message::new(format!("run {restart}, then try again"), [restart]);
    let message = format!("the server was started before {name} was installed or set up");
    Err(Error::conflict(ErrorCode::ExtensionNotInstalled, message).with_hint(hint))
}

async fn require_possible(node: &Node, database: &str, name: &str) -> Result<()> {
    match obstacle_in(node, database, name) {
        Some(obstacle) => Err(Error::conflict(ErrorCode::ExtensionNotInstalled, obstacle)),
        None => require_loaded(node, name).await,
    }
}

/// Creates an extension in the schema that it had at a migration's source, as the copied
/// definitions name that schema. An extension in another schema is moved.
pub(super) async fn create_in(node: &Node, name: &str, schema: &str) -> Result<()> {
    let session = connect_database(node, None).await?;
    let database = cluster_database(node);
    require_possible(node, database, name).await?;
    Target { node, database, session: &session, may_recreate: true }.ensure(name, schema).await
}

/// Returns the schema for an extension if the user names none. A database that has Mainstay's
/// schema for extensions keeps using it, as its clients may name that schema.
async fn default_schema(session: &Session, name: &str) -> Result<&'static str> {
    // pg_partman gets its own schema. Its functions belong to the user, and other extensions are
    // refused in a schema where a user's functions could run during their installation.
    if name == PARTMAN {
        return Ok("partman");
    }
    let needs_superuser = offered::find(name).is_some_and(|found| found.trust != Trust::ByAuthors);
    let has_schema = schema_owner(session).await?.as_deref() == Some(ADMIN);
    Ok(if needs_superuser && has_schema { EXTENSIONS_SCHEMA } else { "public" })
}

async fn schema_owner(session: &Session) -> Result<Option<String>> {
    const OWNER: &str = "SELECT nspowner::regrole::text FROM pg_namespace WHERE nspname = $1";
    let action = "looking for the schema for extensions";
    session.query_opt_scalar(OWNER, &[&EXTENSIONS_SCHEMA]).await.map_err(sql(action))
}

/// Creates the schema for extensions, which everybody may use. Returns `false` if a user has a
/// schema of that name.
async fn ensure_schema(session: &Session) -> Result<bool> {
    if let Some(owner) = schema_owner(session).await? {
        return Ok(owner == ADMIN);
    }
    let statements = format!(
        "CREATE SCHEMA {EXTENSIONS_SCHEMA}; GRANT USAGE ON SCHEMA {EXTENSIONS_SCHEMA} TO PUBLIC"
    );
    session
        .batch_execute(&statements)
        .await
        .map_err(sql("setting up the schema for extensions"))?;
    Ok(true)
}

/// Adds the schema for extensions to the database's search path, unless the owner has set one.
async fn add_to_search_path(session: &Session) -> Result<()> {
    const HAS_SEARCH_PATH: &str = "
        SELECT EXISTS (
            SELECT
            FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase
            WHERE d.datname = current_database()
                AND s.setrole = 0
                AND array_to_string(s.setconfig, ' ') LIKE '%search_path=%'
        )";
    let action = "adding the extensions schema to the search path";
    let has_search_path: bool =
        session.query_one_scalar(HAS_SEARCH_PATH, &[]).await.map_err(sql(action))?;
    if has_search_path {
        return Ok(());
    }
    let statement = format!(
        "DO $do$ BEGIN EXECUTE format('ALTER DATABASE %I SET search_path = \"$user\", public, {EXTENSIONS_SCHEMA}', current_database()); END $do$"
    );
    session.batch_execute(&statement).await.map_err(sql(action))
}
