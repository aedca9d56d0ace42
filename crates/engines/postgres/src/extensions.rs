//! The extensions that a cluster's owner can use: those that read no files, connect to no other
//! host, and run no user code as another role.
//!
//! Owners can create them with SQL; see [`trusted`]. Mainstay creates those that need a superuser
//! as the superuser, in a schema of its own, so that the installation script cannot pick up an
//! object that a user created.

use crate::{
    Postgres,
    access::{ADMIN, RESERVED_DATABASES},
    cells::Cells,
    connect::{Session, connect_admin_to, ident, literal, sql},
    edition::{self, library_path},
    monitoring::{STAT_STATEMENTS, TRACK_SETTING, grant_reset_statement},
    names::Name,
    privileges, trusted,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Extensions, Node},
    install::Distribution,
};
use mainstay_engine_support::{host_files, version_key};
use mainstay_model::{
    ActionKind, Error, ErrorCode,
    engine::{Extension, PRELOAD_SETTING},
    error::sanitize,
};
use std::collections::BTreeMap;

/// Each offered extension: its name, its Debian package (with `{}` for the major version), and
/// whether the server must preload it.
const OFFERED: [(&str, &str, bool); 27] = [
    ("btree_gin", CONTRIB, NO_PRELOAD),
    ("btree_gist", CONTRIB, NO_PRELOAD),
    ("citext", CONTRIB, NO_PRELOAD),
    ("cube", CONTRIB, NO_PRELOAD),
    ("earthdistance", CONTRIB, NO_PRELOAD),
    ("fuzzystrmatch", CONTRIB, NO_PRELOAD),
    ("hstore", CONTRIB, NO_PRELOAD),
    ("intarray", CONTRIB, NO_PRELOAD),
    ("isn", CONTRIB, NO_PRELOAD),
    ("lo", CONTRIB, NO_PRELOAD),
    ("ltree", CONTRIB, NO_PRELOAD),
    ("pg_stat_statements", CONTRIB, PRELOAD),
    ("pg_trgm", CONTRIB, NO_PRELOAD),
    ("pgcrypto", CONTRIB, NO_PRELOAD),
    ("seg", CONTRIB, NO_PRELOAD),
    ("tablefunc", CONTRIB, NO_PRELOAD),
    ("tsm_system_rows", CONTRIB, NO_PRELOAD),
    ("tsm_system_time", CONTRIB, NO_PRELOAD),
    ("unaccent", CONTRIB, NO_PRELOAD),
    ("uuid-ossp", CONTRIB, NO_PRELOAD),
    ("hypopg", "postgresql-{}-hypopg", NO_PRELOAD),
    ("ip4r", "postgresql-{}-ip4r", NO_PRELOAD),
    ("pgrouting", "postgresql-{}-pgrouting", NO_PRELOAD),
    ("postgis", "postgresql-{}-postgis-3", NO_PRELOAD),
    ("postgis_topology", "postgresql-{}-postgis-3", NO_PRELOAD),
    ("rum", "postgresql-{}-rum", NO_PRELOAD),
    ("vector", "postgresql-{}-pgvector", NO_PRELOAD),
];
const PRELOAD: bool = true;
const NO_PRELOAD: bool = false;
const CONTRIB: &str = "postgresql-{}";

/// The schema for the extensions that only a superuser can create.
const EXTENSIONS_SCHEMA: &str = "extensions";

/// Returns the value of `shared_preload_libraries`: the edition's library, and those of the plan
/// that are offered and installed. A server does not start if one is missing.
pub(super) fn preload_libraries(node: &Node) -> String {
    let is_named = |name: &str| {
        node.plan
            .settings
            .get(PRELOAD_SETTING)
            .is_some_and(|libraries| libraries.split(',').any(|named| named == name))
    };
    let tracks_statements =
        node.plan.settings.get(TRACK_SETTING).is_some_and(|track| track != "none");
    let wanted = OFFERED.iter().filter(|(name, _, preload)| {
        *preload && (is_named(name) || tracks_statements && *name == STAT_STATEMENTS)
    });
    let installed = wanted
        .map(|(name, ..)| *name)
        .filter(|name| host_files::is_file(library_path(&node.installed.bin_dir, name)));
    edition::for_node(node)
        .map(|edition| edition.extension)
        .into_iter()
        .chain(installed)
        .collect::<Vec<_>>()
        .join(",")
}

/// Tells the user how to get an extension that the host lacks.
fn install_hint(node: &Node, name: &str, package: &str) -> String {
    let major = version_key(&node.installed.version).first().copied().unwrap_or_default();
    if edition::is_build(&node.installed.bin_dir) {
        if name.starts_with("postgis") {
            let upgrade = ActionKind::UpgradeCluster.on(&node.plan.cluster_name).target(major);
            return format!("run {}", upgrade.with_args("--with postgis"));
        }
        return "Mainstay's builds do not have it; it needs a cluster that runs on the packages of \
                apt.postgresql.org"
            .into();
    }
    let package = package.replace("{}", &major.to_string());
    // Debian itself has packages only for its own major version, and Debian 12 lacks pgvector.
    match (Distribution::detect(), major) {
        (Some(Distribution::Debian12), 15) if name != "vector" => {
            format!("install the package {package}")
        }
        (Some(Distribution::Debian13), 17) => format!("install the package {package}"),
        _ => format!("install the package {package} from apt.postgresql.org"),
    }
}

struct AvailableExtension {
    version: String,
    installed_version: Option<String>,
    comment: String,
    /// Whether its authors allow the owner of a database to create it.
    is_trusted: bool,
}

async fn available_extensions(session: &Session) -> Result<BTreeMap<String, AvailableExtension>> {
    const AVAILABLE: &str = "
        SELECT
            e.name::text, e.default_version, e.installed_version,
            coalesce(e.comment, '') AS about,
            coalesce(v.trusted OR NOT v.superuser, false) AS trusted
        FROM pg_available_extensions e
        LEFT JOIN pg_available_extension_versions v
            ON v.name = e.name AND v.version = e.default_version";
    let rows =
        session.query(AVAILABLE, &[]).await.map_err(sql("reading the available extensions"))?;
    let parse_row = |row: tokio_postgres::Row| {
        let version = row.cell::<Option<String>>("default_version")?.unwrap_or_default();
        let installed_version = row.cell("installed_version")?;
        let comment = row.cell("about")?;
        let is_trusted = row.cell::<bool>("trusted")?;
        let name: String = row.cell("name")?;
        // The server also reports the extensions that only Mainstay has marked as trusted.
        let is_trusted = is_trusted && !trusted::MARKED_TRUSTED.contains(&name.as_str());
        Ok((name, AvailableExtension { version, installed_version, comment, is_trusted }))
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
        let describe = |(name, package, preload): (&str, &str, bool)| {
            let on_host = available.remove(name);
            Extension {
                name: name.into(),
                about: on_host
                    .as_ref()
                    .map(|extension| extension.comment.clone())
                    .unwrap_or_default(),
                created: on_host.as_ref().and_then(|extension| extension.installed_version.clone()),
                install_hint: on_host.is_none().then(|| install_hint(node, name, package)),
                available: on_host.map(|extension| extension.version),
                preload,
            }
        };
        Ok(OFFERED.into_iter().map(describe).collect())
    }

    /// Creates a trusted extension as the cluster's user in `public`, and any other as the
    /// superuser in [`EXTENSIONS_SCHEMA`]. Does nothing if the database has it already.
    async fn create(&self, node: &Node, database: Option<&str>, name: &str) -> Result<()> {
        let session = connect_database(node, database).await?;
        let available = available_extensions(&session)
            .await?
            .remove(name)
            .filter(|_| is_offered(name))
            .ok_or_else(|| not_installed_error(name))?;
        if available.installed_version.is_some() {
            return Ok(());
        }
        let user = ident(&node.plan.accounts.user.user);
        let create = format!("CREATE EXTENSION {}", ident(name));
        let statements = match available.is_trusted {
            true => format!(
                "BEGIN; SET LOCAL ROLE {user}; SET LOCAL search_path = public; {create} CASCADE; COMMIT"
            ),
            false => {
                ensure_schema(&session).await?;
                format!(
                    "{create} SCHEMA {EXTENSIONS_SCHEMA} CASCADE; {}",
                    grant_reset_statement(node)
                )
            }
        };
        let action = format!("creating extension {name}");
        session.batch_execute(&statements).await.map_err(sql(&action))?;
        privileges::ensure_or_warn(node).await;
        if available.is_trusted { Ok(()) } else { add_to_search_path(&session).await }
    }

    /// Fails if objects depend on the extension. The server's error names them.
    async fn remove(&self, node: &Node, database: Option<&str>, name: &str) -> Result<()> {
        if !is_offered(name) {
            return Err(Error::invalid(
                "name",
                format!("Mainstay does not manage the extension {}", sanitize(name)),
            ));
        }
        let drop = format!("DROP EXTENSION IF EXISTS {}", ident(name));
        connect_database(node, database)
            .await?
            .batch_execute(&drop)
            .await
            .map_err(sql(&format!("removing extension {name}")))
    }
}

/// Whether Mainstay offers the extension, so that [`create_in`] creates it if the host has it.
pub(super) fn is_offered(name: &str) -> bool {
    OFFERED.iter().any(|(known, ..)| *known == name)
}

/// Creates an extension in the schema that it had at a migration's source, as the copied
/// definitions name that schema. A missing schema is created for the cluster's user, and an
/// extension in another schema is moved. No client is connected meanwhile, so nobody can add
/// objects to the schema after it was checked.
pub(super) async fn create_in(node: &Node, name: &str, schema: &str) -> Result<()> {
    const CURRENT_SCHEMA: &str = "
        SELECT n.nspname = $2::text, e.extrelocatable
        FROM pg_extension e JOIN pg_namespace n ON n.oid = e.extnamespace
        WHERE e.extname = $1::text";
    let session = connect_database(node, None).await?;
    let action = format!("creating extension {}", sanitize(name));
    let available = available_extensions(&session)
        .await?
        .remove(name)
        .filter(|_| is_offered(name))
        .ok_or_else(|| not_installed_error(name))?;
    let user = ident(&node.plan.accounts.user.user);
    let extension = ident(name);
    let quoted_schema = ident(schema);
    let row = session.query_opt(CURRENT_SCHEMA, &[&name, &schema]).await.map_err(sql(&action))?;
    let create = format!("CREATE EXTENSION {extension} SCHEMA {quoted_schema} CASCADE");
    let create = if available.is_trusted {
        format!("SET LOCAL ROLE {user}; {create}; RESET ROLE")
    } else {
        create
    };

    // For an existing extension: whether it is in the wanted schema, and whether it can be moved.
    let placement = match row {
        Some(row) => Some((row.cell(0)?, row.cell(1)?)),
        None => None,
    };
    let statements = match placement {
        Some((true, _)) => String::new(),
        Some((false, true)) => format!("ALTER EXTENSION {extension} SET SCHEMA {quoted_schema}"),
        Some((false, false)) => format!("DROP EXTENSION {extension}; {create}"),
        None => create.clone(),
    };
    let runs_install_script = statements.ends_with(&create);
    if !available.is_trusted && runs_install_script {
        require_no_user_objects(&session, name, schema).await?;
    }
    // `CREATE SCHEMA` refuses a name such as `pg_catalog` even with IF NOT EXISTS.
    let create_schema = if schema == "pg_catalog" {
        String::new()
    } else {
        format!("CREATE SCHEMA IF NOT EXISTS {quoted_schema} AUTHORIZATION {user}")
    };
    session
        .batch_execute(&format!("{}; {create_schema}; {statements}", trusted::SET_NO_CLIENTS))
        .await
        .map_err(sql(&action))?;
    // The user gets write access to the extension's own tables, such as PostGIS' `spatial_ref_sys`,
    // because dumps have the rows that users added to them.
    let grant = format!(
        "DECLARE t regclass; BEGIN FOR t IN SELECT unnest(extconfig) FROM pg_extension WHERE extname = {} LOOP
    EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %I', t, {}); END LOOP; END",
        literal(name),
        literal(&node.plan.accounts.user.user)
    );
    session.batch_execute(&format!("DO {}", literal(&grant))).await.map_err(sql(&action))
}

/// Fails if a user has objects in `schema`, or in the schema of an extension that this one
/// requires. The extension's script would find them by name.
async fn require_no_user_objects(session: &Session, name: &str, schema: &str) -> Result<()> {
    const FIRST_USER_OBJECT: &str = "
        WITH RECURSIVE required(name) AS (
            SELECT $1::text::name COLLATE \"C\"
            UNION
            SELECT unnest(v.requires)
            FROM required r JOIN pg_available_extension_versions v USING (name)
        )
        SELECT pg_describe_object(d.classid, d.objid, 0)
        FROM pg_depend d
        JOIN pg_namespace n ON d.refclassid = 'pg_namespace'::regclass AND d.refobjid = n.oid
        JOIN pg_shdepend o ON (o.classid, o.objid, o.deptype) = (d.classid, d.objid, 'o')
        JOIN pg_database b ON b.oid = o.dbid AND b.datname = current_database()
        JOIN pg_roles r ON r.oid = o.refobjid AND NOT r.rolsuper
        WHERE d.classid <> 'pg_extension'::regclass
            AND (
                n.nspname = $2::text
                OR n.oid IN (
                    SELECT extnamespace
                    FROM pg_extension
                    WHERE extname IN (SELECT name FROM required)
                )
            )
        LIMIT 1";
    let first: Option<String> = session
        .query_opt_scalar(FIRST_USER_OBJECT, &[&name, &schema])
        .await
        .map_err(sql("looking at the schema"))?;
    let Some(object) = first else { return Ok(()) };
    let message = format!(
        "extension {} needs a superuser, so it cannot be created in a schema that already has {}; create extensions before other objects",
        sanitize(name),
        sanitize(&object)
    );
    Err(Error::conflict(ErrorCode::SchemaInUse, message))
}

fn not_installed_error(name: &str) -> Error {
    Error::conflict(
        ErrorCode::ExtensionNotInstalled,
        format!("extension {} is not installed on this host", sanitize(name)),
    )
}

/// Creates the schema for extensions. It belongs to the superuser, so that no user can put an
/// object there for an installation script to find.
async fn ensure_schema(session: &Session) -> Result<()> {
    const OWNER: &str = "SELECT nspowner::regrole::text FROM pg_namespace WHERE nspname = $1";
    let action = "setting up the schema for extensions";
    let owner: Option<String> =
        session.query_opt_scalar(OWNER, &[&EXTENSIONS_SCHEMA]).await.map_err(sql(action))?;
    match owner.as_deref() {
        Some(ADMIN) => Ok(()),
        Some(_) => {
            let message = format!(
                "the schema {EXTENSIONS_SCHEMA} is used for something else; rename it, because Mainstay installs extensions there"
            );
            Err(Error::conflict(ErrorCode::SchemaTaken, message))
        }
        None => {
            let statements = format!(
                "CREATE SCHEMA {EXTENSIONS_SCHEMA}; GRANT USAGE ON SCHEMA {EXTENSIONS_SCHEMA} TO PUBLIC"
            );
            session.batch_execute(&statements).await.map_err(sql(action))
        }
    }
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
