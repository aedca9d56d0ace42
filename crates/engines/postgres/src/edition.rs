//! Editions: PostgreSQL with an extension that every new database has, such as TimescaleDB. Each
//! edition is a separate engine, and one entry in this file defines all of its differences from
//! PostgreSQL.
//!
//! The extension is installed in `template1`, but not in `postgres`, where Mainstay connects. After
//! a package upgrade, the extension is unusable until it is updated, and Mainstay must keep working
//! meanwhile.
//!
//! The file also finds the libraries and control files of extensions, whose directories differ
//! between Debian's packages and the builds that Mainstay installs.

use crate::{
    cells::Cells,
    connect::{
        Session, connect_admin, connect_admin_to, connect_read_only, run_as_first_statement, sql,
    },
    names::Name,
    tools::{SHORT_TIMEOUT, Tool},
};
use mainstay_drivers::{
    Result,
    engine::{EngineInfo, Exposure, InstalledEngine, Node},
    install::{Distribution, DistroPackages},
};
use mainstay_engine_support::{arg, host_files, is_self_contained};
use mainstay_model::{
    Error, ErrorCode,
    backup::{BackupMetadata, Check},
    engine::{EngineCategory, PRELOAD_SETTING},
};
use std::path::{Path, PathBuf};
use tokio_postgres::error::SqlState;

pub(crate) const TIMESCALE_WORKERS: &str = "timescaledb.max_background_workers";

pub(crate) struct Edition {
    /// The name, as given in `--engine`.
    pub name: &'static str,
    pub title: &'static str,
    category: EngineCategory,
    purpose: &'static str,
    pub experimental: Option<&'static str>,
    install_hint: &'static str,
    packages: DistroPackages,
    /// The name of the extension, and of the library that the server preloads.
    pub extension: &'static str,
    /// SQL that runs in `template1` after the extension is created.
    setup_sql: &'static str,
    /// A statement that revokes the functions with which any login could destroy data. It can be
    /// repeated, and runs in every database.
    pub protection_sql: Option<&'static str>,
    settings: &'static [(&'static str, &'static str)],
    /// Settings that turn off the extension's background work in an isolated instance.
    isolated_settings: &'static [(&'static str, &'static str)],
    /// A query that calls the extension. Without the library, a server still starts and even counts
    /// rows.
    check_query: &'static str,
}

pub(super) static ALL: [Edition; 2] = [
    Edition {
        name: "timescaledb",
        title: "TimescaleDB",
        category: EngineCategory::Analytics,
        purpose: "PostgreSQL for time series, such as metrics, events and sensor data.",
        experimental: None,
        install_hint: "install PostgreSQL 15 or later from apt.postgresql.org, and TimescaleDB from its makers' repository",
        packages: DistroPackages {
            names: "postgresql-17-timescaledb",
            distributions: &[Distribution::Debian13],
        },
        extension: "timescaledb",
        setup_sql: PROTECT_CHUNKS,
        protection_sql: Some(PROTECT_CHUNKS),
        settings: &[("timescaledb.telemetry_level", "off")],
        isolated_settings: &[(TIMESCALE_WORKERS, "0")],
        check_query: "SELECT time_bucket('1 day', now())",
    },
    Edition {
        name: "hydra",
        title: "Hydra",
        category: EngineCategory::Analytics,
        purpose: "PostgreSQL with columnar tables, for analytics of many rows.",
        experimental: Some(
            "It was tested once by hand, with an extension built from its source. No automatic test runs it.",
        ),
        install_hint: "manual installation: build Hydra's extension columnar for Debian's PostgreSQL 15 or 16",
        packages: DistroPackages::NONE,
        extension: "columnar",
        setup_sql: NO_TRUNCATION,
        protection_sql: None,
        settings: &[],
        isolated_settings: &[],
        check_query: "SELECT current_setting('columnar.compression')",
    },
];

/// Lets only the database's owner call the functions that check no privileges before TimescaleDB
/// 2.29.1. `drop_chunks` and the policies keep working, as they do not call them through SQL. The
/// new privileges are recorded as the initial ones, which keeps them out of dumps.
const PROTECT_CHUNKS: &str = "
DO $protect$ DECLARE member regprocedure; BEGIN
    FOR member IN
        SELECT p.oid FROM pg_extension e
          JOIN pg_depend d ON (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e')
          JOIN pg_proc p ON (p.tableoid, p.oid) = (d.classid, d.objid)
         WHERE CASE WHEN e.extname = 'timescaledb'
                    THEN string_to_array(split_part(e.extversion, '-', 1), '.')::int[] < '{2, 29, 1}' END
           AND p.proname IN ('drop_chunk', 'drop_osm_chunk', 'create_compressed_chunk', 'freeze_chunk', 'unfreeze_chunk',
                             'hypertable_osm_range_update', 'lock_osm_chunk_dimension_slice')
           AND has_function_privilege('public', p.oid, 'EXECUTE')
    LOOP
        EXECUTE format('REVOKE EXECUTE ON FUNCTION %s FROM PUBLIC', member);
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO pg_database_owner WITH GRANT OPTION', member);
        DELETE FROM pg_init_privs WHERE (classoid, objoid) = ('pg_proc'::regclass, member);
        INSERT INTO pg_init_privs SELECT oid, tableoid, 0, 'e', proacl FROM pg_proc WHERE oid = member;
    END LOOP;
END $protect$";

/// Turns off `vacuum_truncate` for every columnar table. Hydra's `VACUUM` truncates a table's file
/// before it has rewritten the last rows, which are lost if it is cancelled or a backup ends in
/// between. The function and the trigger are members of the extension, so dumps leave them out.
const NO_TRUNCATION: &str = "
CREATE FUNCTION columnar.mainstay_no_truncation() RETURNS event_trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE t regclass;
BEGIN
  FOR t IN SELECT DISTINCT c.oid FROM pg_event_trigger_ddl_commands() d JOIN pg_class c ON c.oid = d.objid JOIN pg_am a ON a.oid = c.relam
            WHERE d.classid = 'pg_class'::regclass AND a.amname = 'columnar' AND 'vacuum_truncate=off' <> ALL (coalesce(c.reloptions, '{}'))
  LOOP EXECUTE format('ALTER TABLE %s SET (vacuum_truncate = off)', t); END LOOP;
END $$;
CREATE EVENT TRIGGER mainstay_no_truncation ON ddl_command_end EXECUTE FUNCTION columnar.mainstay_no_truncation();
ALTER EXTENSION columnar ADD FUNCTION columnar.mainstay_no_truncation();
ALTER EXTENSION columnar ADD EVENT TRIGGER mainstay_no_truncation";

/// Returns the node's edition, or `None` for plain PostgreSQL.
pub(super) fn for_node(node: &Node) -> Option<&'static Edition> {
    ALL.iter().find(|edition| edition.name == node.plan.engine)
}

/// Returns the path from which the server loads the library with this name.
pub(super) fn library_path(bin_dir: &Path, name: &str) -> PathBuf {
    bin_dir.with_file_name("lib").join(format!("{name}.so"))
}

/// Whether the programs belong to a build of conda packages, which has a single version in `usr`.
/// Packages have Debian's layout.
pub(super) fn is_build(bin_dir: &Path) -> bool {
    host_files::is_file(bin_dir.with_file_name("share").join("postgres.bki"))
}

/// Whether Mainstay has installed the programs, from conda packages or in Debian's layout. In the
/// latter, the build's root is five levels above `usr/lib/postgresql/17/bin`.
pub(super) fn is_any_build(bin_dir: &Path) -> bool {
    is_build(bin_dir) || bin_dir.ancestors().nth(5).is_some_and(is_self_contained)
}

/// Returns the path of an extension's control file.
pub(super) fn control_path(bin_dir: &Path, extension: &str) -> Option<PathBuf> {
    if is_build(bin_dir) {
        return Some(
            bin_dir.with_file_name("share").join(format!("extension/{extension}.control")),
        );
    }
    // A package has its programs in `usr/lib/postgresql/17/bin`, and its control files in
    // `usr/share/postgresql/17/extension`.
    let version_dir = bin_dir.parent()?;
    let root = bin_dir.ancestors().nth(4)?;
    Some(
        root.join("share/postgresql")
            .join(version_dir.file_name()?)
            .join(format!("extension/{extension}.control")),
    )
}

impl Edition {
    /// Returns the engine's description: that of plain PostgreSQL, with this edition's differences.
    pub fn info(&self, plain: EngineInfo) -> EngineInfo {
        EngineInfo {
            name: self.name,
            title: self.title,
            category: self.category,
            purpose: self.purpose,
            install_hint: self.install_hint,
            packages: self.packages,
            ..plain
        }
    }

    pub fn settings(&self, exposure: Exposure) -> impl Iterator<Item = (&'static str, String)> {
        let isolated = if exposure == Exposure::Isolated { self.isolated_settings } else { &[] };
        self.settings.iter().chain(isolated).map(|(name, value)| (*name, value.to_string()))
    }

    /// Returns the edition's settings as arguments, for a server that is started by hand.
    pub fn arguments(&self) -> String {
        let settings = [(PRELOAD_SETTING, self.extension.to_string())]
            .into_iter()
            .chain(self.settings(Exposure::Served));
        settings.map(|(name, value)| format!(" -c {name}={value}")).collect()
    }

    /// Creates the extension in `template1`, so that every new database has it. No server may be
    /// running on `data`.
    pub async fn install_in_template(&self, node: &Node, data: &Path) -> Result<()> {
        let preload = format!("{PRELOAD_SETTING}={}", self.extension);
        let args = [
            "--single",
            "-F",
            "-c",
            "log_checkpoints=off",
            "-c",
            "exit_on_error=on",
            "-c",
            &preload,
            "-D",
            &arg(data),
            "template1",
        ];
        // In single-user mode, each line is one request.
        let stdin =
            format!("CREATE EXTENSION {}\n{}\n", self.extension, self.setup_sql.replace('\n', " "))
                .into_bytes();
        Tool {
            name: "postgres",
            args: args.map(String::from).into(),
            env: vec![],
            stdin,
            timeout: SHORT_TIMEOUT,
        }
        .run_checked(node)
        .await
        .map(drop)
    }

    /// Updates the extension in each database of a new or restarted primary, whose package may be
    /// newer than its data. The update must be the first statement of its session.
    pub async fn update(&self, node: &Node) -> Result<()> {
        const DATABASES: &str = "SELECT textsend(datname::text) FROM pg_database WHERE datallowconn AND datname <> 'postgres'";
        let update = format!("ALTER EXTENSION {} UPDATE", self.extension);
        for row in connect_admin(node)
            .await?
            .query(DATABASES, &[])
            .await
            .map_err(sql("listing the databases"))?
        {
            let database = Name::new(row.cell(0)?);
            // A database without the extension, or one that was dropped meanwhile, is no failure.
            match run_as_first_statement(node, &database, &update).await {
                Err(e)
                    if e.code() != Some(&SqlState::UNDEFINED_OBJECT)
                        && e.code() != Some(&SqlState::INVALID_CATALOG_NAME) =>
                {
                    tracing::warn!(node = %node.plan.name, "{} in database {database} was not updated: {e}", self.title);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the extension's version in the session's database.
    pub async fn version(&self, session: &Session) -> Result<Option<String>> {
        const VERSION: &str = "SELECT extversion FROM pg_extension WHERE extname = $1";
        session
            .query_opt_scalar(VERSION, &[&self.extension])
            .await
            .map_err(sql(&format!("reading the version of {}", self.title)))
    }

    /// Fails unless the host has the version of the extension that the backup was made with. No
    /// other version can read its data.
    pub async fn require_same_version(
        &self,
        installed: &InstalledEngine,
        metadata: &BackupMetadata,
    ) -> Result<()> {
        let Some(wanted) = metadata.tools.get(self.extension) else { return Ok(()) };
        let available = self
            .installed_version(&installed.bin_dir)
            .await
            .unwrap_or_else(|| "an unknown version".into());
        if available == *wanted {
            return Ok(());
        }
        let title = self.title;
        let message = format!(
            "the backup needs {title} {wanted}, but this host has {available}; install {title} {wanted} and restore again"
        );
        Err(Error::conflict(ErrorCode::VersionMismatch, message))
    }

    /// Returns the version of the extension that the host has installed.
    async fn installed_version(&self, bin_dir: &Path) -> Option<String> {
        let text = host_files::read_to_string(control_path(bin_dir, self.extension)?).ok()?;
        let value = text.lines().find_map(|line| {
            line.strip_prefix("default_version")?.trim_start().strip_prefix('=')
        })?;
        Some(value.trim().trim_matches('\'').into())
    }

    /// Checks that the extension works in the restored database. The query runs as the cluster's
    /// user, because the extension's schema may have functions of users. `None` if the database is
    /// missing or lacks the extension.
    pub async fn check_works(&self, node: &Node) -> Result<Option<Check>> {
        const SCHEMA: &str =
            "SELECT extnamespace::regnamespace::text FROM pg_extension WHERE extname = $1";
        let action = format!("looking for {}", self.title);
        let database =
            Name::new(node.plan.accounts.user.database.as_deref().unwrap_or("postgres").as_bytes());
        let Some(session) = connect_admin_to(node, &database).await? else { return Ok(None) };
        let schema: Option<String> =
            session.query_opt_scalar(SCHEMA, &[&self.extension]).await.map_err(sql(&action))?;
        let Some(schema) = schema else { return Ok(None) };
        let result = connect_read_only(node, SHORT_TIMEOUT)
            .await?
            .batch_execute(&format!("SET search_path = {schema}; {}", self.check_query))
            .await;
        Ok(Some(match result.map_err(sql(self.title)) {
            Ok(()) => Check::new(
                self.extension,
                true,
                format!("{} works: {}", self.title, self.check_query),
            ),
            Err(e) => Check::new(self.extension, false, e.message),
        }))
    }
}
