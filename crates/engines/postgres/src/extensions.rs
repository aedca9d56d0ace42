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
    connect::{Session, admin_in, ident, literal, sql},
    edition::{self, library},
    monitoring::{STATEMENTS, TRACK, allow_reset},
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
    Error, ErrorCode,
    engine::{Extension, PRELOAD_SETTING},
    error::sanitize,
};
use std::collections::BTreeMap;

/// Name, the Debian package that has it (with the major version for `{}`), and whether the server
/// loads it at its start.
const KNOWN: [(&str, &str, bool); 27] = [
    ("btree_gin", CONTRIB, false),
    ("btree_gist", CONTRIB, false),
    ("citext", CONTRIB, false),
    ("cube", CONTRIB, false),
    ("earthdistance", CONTRIB, false),
    ("fuzzystrmatch", CONTRIB, false),
    ("hstore", CONTRIB, false),
    ("intarray", CONTRIB, false),
    ("isn", CONTRIB, false),
    ("lo", CONTRIB, false),
    ("ltree", CONTRIB, false),
    ("pg_stat_statements", CONTRIB, true),
    ("pg_trgm", CONTRIB, false),
    ("pgcrypto", CONTRIB, false),
    ("seg", CONTRIB, false),
    ("tablefunc", CONTRIB, false),
    ("tsm_system_rows", CONTRIB, false),
    ("tsm_system_time", CONTRIB, false),
    ("unaccent", CONTRIB, false),
    ("uuid-ossp", CONTRIB, false),
    ("hypopg", "postgresql-{}-hypopg", false),
    ("ip4r", "postgresql-{}-ip4r", false),
    ("pgrouting", "postgresql-{}-pgrouting", false),
    ("postgis", "postgresql-{}-postgis-3", false),
    ("postgis_topology", "postgresql-{}-postgis-3", false),
    ("rum", "postgresql-{}-rum", false),
    ("vector", "postgresql-{}-pgvector", false),
];
const CONTRIB: &str = "postgresql-{}";

/// Where those go that only a superuser can create.
const SCHEMA: &str = "extensions";

/// The edition's library, and those of a plan that are known, and are there: a server does not
/// start without one that it is to load.
pub(super) fn preloaded(node: &Node) -> String {
    let is_named = |name: &str| {
        node.plan
            .settings
            .get(PRELOAD_SETTING)
            .is_some_and(|all| all.split(',').any(|named| named == name))
    };
    let tracks = node.plan.settings.get(TRACK).is_some_and(|track| track != "none");
    let wanted = KNOWN
        .iter()
        .filter(|(name, _, preload)| *preload && (is_named(name) || tracks && *name == STATEMENTS));
    let there = wanted
        .map(|(name, ..)| *name)
        .filter(|name| host_files::is_file(library(&node.installed.bin_dir, name)));
    edition::of(node)
        .map(|edition| edition.extension)
        .into_iter()
        .chain(there)
        .collect::<Vec<_>>()
        .join(",")
}

fn install_hint(node: &Node, name: &str, package: &str) -> String {
    let major = version_key(&node.installed.version).first().copied().unwrap_or_default();
    if edition::is_build(&node.installed.bin_dir) {
        return match name.starts_with("postgis") {
            true => format!("run `mainstay cluster upgrade {} --to {major} --with postgis`", node.plan.cluster_name),
            false => "Mainstay's builds do not have it; it needs a cluster that runs on the packages of apt.postgresql.org".into(),
        };
    }
    let package = package.replace("{}", &major.to_string());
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
    created: Option<String>,
    about: String,
    /// Its makers let the owner of a database create it.
    is_trusted: bool,
}

async fn found(session: &Session) -> Result<BTreeMap<String, AvailableExtension>> {
    const AVAILABLE: &str = "
SELECT e.name::text, e.default_version, e.installed_version, coalesce(e.comment, '') AS about, coalesce(v.trusted OR NOT v.superuser, false) AS trusted
  FROM pg_available_extensions e
  LEFT JOIN pg_available_extension_versions v ON v.name = e.name AND v.version = e.default_version";
    let rows =
        session.query(AVAILABLE, &[]).await.map_err(sql("reading the available extensions"))?;
    let one = |row: tokio_postgres::Row| {
        let version = row.cell::<Option<String>>("default_version")?.unwrap_or_default();
        let created = row.cell("installed_version")?;
        let about = row.cell("about")?;
        let is_trusted = row.cell::<bool>("trusted")?;
        let name: String = row.cell("name")?;
        let is_trusted = is_trusted && !trusted::MARKED.contains(&name.as_str());
        Ok((name, AvailableExtension { version, created, about, is_trusted }))
    };
    rows.into_iter().map(one).collect()
}

/// In the cluster's database, unless another one is named.
async fn session(node: &Node, named: Option<&str>) -> Result<Session> {
    if let Some(name) = named {
        let unknown = || Error::not_found("database", name).with_field("database");
        // The server would cut a long name, and find another database.
        if RESERVED_DATABASES.contains(&name)
            || name.is_empty()
            || name.len() > 63
            || name.contains('\0')
        {
            return Err(unknown());
        }
        return admin_in(node, &Name::new(name.as_bytes())).await?.ok_or_else(unknown);
    }
    let database = node.plan.accounts.user.database.as_deref().unwrap_or("postgres");
    let gone = || {
        Error::conflict(
            ErrorCode::NoDatabase,
            format!(
                "{} has no database {database}; it was dropped or renamed",
                node.plan.cluster_name
            ),
        )
    };
    admin_in(node, &Name::new(database.as_bytes())).await?.ok_or_else(gone)
}

#[async_trait]
impl Extensions for Postgres {
    async fn list(&self, node: &Node, database: Option<&str>) -> Result<Vec<Extension>> {
        let mut found = found(&session(node, database).await?).await?;
        let one = |(name, package, preload): (&str, &str, bool)| {
            let there = found.remove(name);
            Extension {
                name: name.into(),
                about: there.as_ref().map(|f| f.about.clone()).unwrap_or_default(),
                created: there.as_ref().and_then(|f| f.created.clone()),
                install_hint: there.is_none().then(|| install_hint(node, name, package)),
                available: there.map(|f| f.version),
                preload,
            }
        };
        Ok(KNOWN.into_iter().map(one).collect())
    }

    async fn create(&self, node: &Node, database: Option<&str>, name: &str) -> Result<()> {
        let session = session(node, database).await?;
        let found = found(&session)
            .await?
            .remove(name)
            .filter(|_| is_offered(name))
            .ok_or_else(|| not_installed(name))?;
        if found.created.is_some() {
            return Ok(());
        }
        let user = ident(&node.plan.accounts.user.user);
        let create = format!("CREATE EXTENSION {}", ident(name));
        let statements = match found.is_trusted {
            true => format!(
                "BEGIN; SET LOCAL ROLE {user}; SET LOCAL search_path = public; {create} CASCADE; COMMIT"
            ),
            false => {
                own_schema(&session).await?;
                format!("{create} SCHEMA {SCHEMA} CASCADE; {}", allow_reset(node))
            }
        };
        let doing = format!("creating extension {name}");
        session.batch_execute(&statements).await.map_err(sql(&doing))?;
        privileges::keep_or_warn(node).await;
        if found.is_trusted { Ok(()) } else { on_the_path(&session).await }
    }

    /// What depends on it stays, and with it the extension: the server says what that is.
    async fn remove(&self, node: &Node, database: Option<&str>, name: &str) -> Result<()> {
        if !is_offered(name) {
            return Err(Error::invalid(
                "name",
                format!("Mainstay does not manage the extension {}", sanitize(name)),
            ));
        }
        let drop = format!("DROP EXTENSION IF EXISTS {}", ident(name));
        session(node, database)
            .await?
            .batch_execute(&drop)
            .await
            .map_err(sql(&format!("removing extension {name}")))
    }
}

/// Whether [`create_in`] creates it, where the host has it.
pub(super) fn is_offered(name: &str) -> bool {
    KNOWN.iter().any(|(known, ..)| *known == name)
}

/// For a migration, whose definitions name the schema that the extension had. That schema is
/// created for the owner, and an extension that is in another one moves. Clients are kept away
/// meanwhile, so nobody adds to a schema that was found clean.
pub(super) async fn create_in(node: &Node, name: &str, schema: &str) -> Result<()> {
    const PLACE: &str = "SELECT n.nspname = $2::text, e.extrelocatable FROM pg_extension e JOIN pg_namespace n ON n.oid = e.extnamespace
        WHERE e.extname = $1::text";
    let session = session(node, None).await?;
    let doing = format!("creating extension {}", sanitize(name));
    let found = found(&session)
        .await?
        .remove(name)
        .filter(|_| is_offered(name))
        .ok_or_else(|| not_installed(name))?;
    let user = ident(&node.plan.accounts.user.user);
    let extension = ident(name);
    let place = ident(schema);
    let row = session.query_opt(PLACE, &[&name, &schema]).await.map_err(sql(&doing))?;
    let create = format!("CREATE EXTENSION {extension} SCHEMA {place} CASCADE");
    let create = if found.is_trusted {
        format!("SET LOCAL ROLE {user}; {create}; RESET ROLE")
    } else {
        create
    };
    let present = match row {
        Some(row) => Some((row.cell(0)?, row.cell(1)?)),
        None => None,
    };
    let statements = match present {
        Some((true, _)) => String::new(),
        Some((false, true)) => format!("ALTER EXTENSION {extension} SET SCHEMA {place}"),
        Some((false, false)) => format!("DROP EXTENSION {extension}; {create}"),
        None => create.clone(),
    };
    if !found.is_trusted && statements.ends_with(&create) {
        refuse_objects_of_users(&session, name, schema).await?;
    }
    // A name such as `pg_catalog` is refused even with IF NOT EXISTS.
    let own_place = if schema == "pg_catalog" {
        String::new()
    } else {
        format!("CREATE SCHEMA IF NOT EXISTS {place} AUTHORIZATION {user}")
    };
    session
        .batch_execute(&format!("{}; {own_place}; {statements}", trusted::NO_CLIENTS))
        .await
        .map_err(sql(&doing))?;
    // Dumps have the rows that users added to the tables of an extension, such as PostGIS'
    // `spatial_ref_sys`.
    let grant = format!(
        "DECLARE t regclass; BEGIN FOR t IN SELECT unnest(extconfig) FROM pg_extension WHERE extname = {} LOOP
    EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %I', t, {}); END LOOP; END",
        literal(name),
        literal(&node.plan.accounts.user.user)
    );
    session.batch_execute(&format!("DO {}", literal(&grant))).await.map_err(sql(&doing))
}

/// The script of an extension looks for names in its schema and in those of the extensions that it
/// requires.
async fn refuse_objects_of_users(session: &Session, name: &str, schema: &str) -> Result<()> {
    const FIRST: &str = "
WITH RECURSIVE required(name) AS (
    SELECT $1::text::name COLLATE \"C\"
    UNION SELECT unnest(v.requires) FROM required r JOIN pg_available_extension_versions v USING (name))
SELECT pg_describe_object(d.classid, d.objid, 0) FROM pg_depend d
  JOIN pg_namespace n ON d.refclassid = 'pg_namespace'::regclass AND d.refobjid = n.oid
  JOIN pg_shdepend o ON (o.classid, o.objid, o.deptype) = (d.classid, d.objid, 'o')
  JOIN pg_database b ON b.oid = o.dbid AND b.datname = current_database()
  JOIN pg_roles r ON r.oid = o.refobjid AND NOT r.rolsuper
 WHERE d.classid <> 'pg_extension'::regclass
   AND (n.nspname = $2::text OR n.oid IN (SELECT extnamespace FROM pg_extension WHERE extname IN (SELECT name FROM required))) LIMIT 1";
    let first: Option<String> = session
        .query_opt_scalar(FIRST, &[&name, &schema])
        .await
        .map_err(sql("looking at the schema"))?;
    let Some(object) = first else { return Ok(()) };
    let sentence = format!(
        "extension {} needs a superuser, so it cannot be created in a schema that already has {}; create extensions before other objects",
        sanitize(name),
        sanitize(&object)
    );
    Err(Error::conflict(ErrorCode::SchemaInUse, sentence))
}

fn not_installed(name: &str) -> Error {
    Error::conflict(
        ErrorCode::ExtensionNotInstalled,
        format!("extension {} is not installed on this host", sanitize(name)),
    )
}

/// The schema is the superuser's, so that nobody can leave anything in it for a script to find.
async fn own_schema(session: &Session) -> Result<()> {
    const OWNER: &str = "SELECT nspowner::regrole::text FROM pg_namespace WHERE nspname = $1";
    let doing = "setting up the schema for extensions";
    let owner: Option<String> =
        session.query_opt_scalar(OWNER, &[&SCHEMA]).await.map_err(sql(doing))?;
    match owner.as_deref() {
        Some(ADMIN) => Ok(()),
        Some(_) => {
            let sentence = format!(
                "the schema {SCHEMA} is used for something else; rename it, because Mainstay installs extensions there"
            );
            Err(Error::conflict(ErrorCode::SchemaTaken, sentence))
        }
        None => {
            let statements =
                format!("CREATE SCHEMA {SCHEMA}; GRANT USAGE ON SCHEMA {SCHEMA} TO PUBLIC");
            session.batch_execute(&statements).await.map_err(sql(doing))
        }
    }
}

/// New sessions find what is in the schema, unless the owner has chosen another path.
async fn on_the_path(session: &Session) -> Result<()> {
    const CHOSEN: &str = "SELECT EXISTS (SELECT FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase
        WHERE d.datname = current_database() AND s.setrole = 0 AND array_to_string(s.setconfig, ' ') LIKE '%search_path=%')";
    let doing = "adding the extensions schema to the search path";
    let chosen: bool = session.query_one_scalar(CHOSEN, &[]).await.map_err(sql(doing))?;
    if chosen {
        return Ok(());
    }
    let statement = format!(
        "DO $do$ BEGIN EXECUTE format('ALTER DATABASE %I SET search_path = \"$user\", public, {SCHEMA}', current_database()); END $do$"
    );
    session.batch_execute(&statement).await.map_err(sql(doing))
}
