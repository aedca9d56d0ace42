//! Editions: PostgreSQL with an extension that every new database has, such as TimescaleDB. Each
//! edition is a separate engine, and one entry in this file defines all of its differences from
//! PostgreSQL.
//!
//! The extension is installed in `template1`, but not in `postgres`, where Mainstay connects. After
//! a package upgrade, the extension is unusable until it is updated, and Mainstay must keep working
//! meanwhile.

use crate::{
    cells::Cells,
    connect::{Session, admin, admin_in, as_user, first_in, sql},
    names::Name,
    tools::{SHORT, Tool},
};
use mainstay_drivers::{
    Result,
    engine::{EngineInfo, Exposure, InstalledEngine, Node},
    install::{Distribution, DistroPackages},
};
use mainstay_engine_support::{arg, host_files};
use mainstay_model::{
    Error, ErrorCode,
    backup::{BackupMetadata, Check},
    engine::{EngineCategory, PRELOAD_SETTING},
};
use std::path::{Path, PathBuf};
use tokio_postgres::error::SqlState;

pub(crate) struct Edition {
    /// As written in `--engine`.
    pub name: &'static str,
    pub title: &'static str,
    category: EngineCategory,
    purpose: &'static str,
    pub experimental: Option<&'static str>,
    install_hint: &'static str,
    packages: DistroPackages,
    /// The server loads the library of that name at its start.
    pub extension: &'static str,
    /// What new databases get after the extension.
    set_up: &'static str,
    settings: &'static [(&'static str, &'static str)],
    /// What keeps an isolated server from doing anything by itself.
    isolated: &'static [(&'static str, &'static str)],
    /// Calls the extension: without its library a server starts, and even counts rows.
    check: &'static str,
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
        set_up: "",
        settings: &[("timescaledb.telemetry_level", "off")],
        isolated: &[("timescaledb.max_background_workers", "0")],
        check: "SELECT time_bucket('1 day', now())",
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
        set_up: NO_TRUNCATION,
        settings: &[],
        isolated: &[],
        check: "SELECT current_setting('columnar.compression')",
    },
];

/// Hydra's `VACUUM` cuts a table's file before it has written the last rows again: if it is
/// cancelled then, or a backup ends then, they are lost. So no columnar table is truncated. As
/// parts of the extension, function and trigger are in no dump.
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

/// `None` for PostgreSQL itself.
pub(super) fn of(node: &Node) -> Option<&'static Edition> {
    ALL.iter().find(|edition| edition.name == node.plan.engine)
}

/// Where a server looks for what it is to load.
pub(super) fn library(bin_dir: &Path, name: &str) -> PathBuf {
    bin_dir.with_file_name("lib").join(format!("{name}.so"))
}

/// Whether the programs are those of a build, which has one version in `usr`. Packages have
/// Debian's layout.
pub(super) fn is_build(bin_dir: &Path) -> bool {
    host_files::is_file(bin_dir.with_file_name("share").join("postgres.bki"))
}

/// The file that makes an extension available.
pub(super) fn control(bin_dir: &Path, extension: &str) -> Option<PathBuf> {
    if is_build(bin_dir) {
        return Some(
            bin_dir.with_file_name("share").join(format!("extension/{extension}.control")),
        );
    }
    let home = bin_dir.parent()?;
    let root = bin_dir.ancestors().nth(4)?;
    Some(
        root.join("share/postgresql")
            .join(home.file_name()?)
            .join(format!("extension/{extension}.control")),
    )
}

impl Edition {
    /// As the catalogue has it; all else is as with PostgreSQL itself.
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
        let isolated = if exposure == Exposure::Isolated { self.isolated } else { &[] };
        self.settings.iter().chain(isolated).map(|(name, value)| (*name, value.to_string()))
    }

    /// The same for a server that somebody starts by hand.
    pub fn arguments(&self) -> String {
        let load = [(PRELOAD_SETTING, self.extension.to_string())]
            .into_iter()
            .chain(self.settings(Exposure::Served));
        load.map(|(name, value)| format!(" -c {name}={value}")).collect()
    }

    /// What databases get that are made from now on, in a directory without a running server.
    pub async fn put_into_template(&self, node: &Node, data: &Path) -> Result<()> {
        let load = format!("{PRELOAD_SETTING}={}", self.extension);
        let args = [
            "--single",
            "-F",
            "-c",
            "log_checkpoints=off",
            "-c",
            "exit_on_error=on",
            "-c",
            &load,
            "-D",
            &arg(data),
            "template1",
        ];
        // One line is one request in this mode.
        let stdin =
            format!("CREATE EXTENSION {}\n{}\n", self.extension, self.set_up.replace('\n', " "))
                .into_bytes();
        Tool {
            name: "postgres",
            args: args.map(String::from).into(),
            env: vec![],
            stdin,
            timeout: SHORT,
        }
        .succeed(node)
        .await
        .map(drop)
    }

    /// On a new or restarted primary: its package may be newer than its data. That has to be the
    /// first statement of a session.
    pub async fn update(&self, node: &Node) -> Result<()> {
        const DATABASES: &str = "SELECT textsend(datname::text) FROM pg_database WHERE datallowconn AND datname <> 'postgres'";
        let update = format!("ALTER EXTENSION {} UPDATE", self.extension);
        for row in
            admin(node).await?.query(DATABASES, &[]).await.map_err(sql("listing the databases"))?
        {
            let database = Name::new(row.cell(0)?);
            match first_in(node, &database, &update).await {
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

    /// The version in the session's database.
    pub async fn version(&self, session: &Session) -> Result<Option<String>> {
        const VERSION: &str = "SELECT extversion FROM pg_extension WHERE extname = $1";
        session
            .query_opt_scalar(VERSION, &[&self.extension])
            .await
            .map_err(sql(&format!("reading the version of {}", self.title)))
    }

    /// Data mean nothing to another version of the extension.
    pub async fn same_version(
        &self,
        installed: &InstalledEngine,
        facts: &BackupMetadata,
    ) -> Result<()> {
        let Some(wanted) = facts.tools.get(self.extension) else { return Ok(()) };
        let here =
            self.available(&installed.bin_dir).await.unwrap_or_else(|| "an unknown version".into());
        if here == *wanted {
            return Ok(());
        }
        let title = self.title;
        let sentence = format!(
            "the backup needs {title} {wanted}, but this host has {here}; install {title} {wanted} and restore again"
        );
        Err(Error::conflict(ErrorCode::VersionMismatch, sentence))
    }

    async fn available(&self, bin_dir: &Path) -> Option<String> {
        let text = host_files::read_to_string(control(bin_dir, self.extension)?).ok()?;
        let value = text.lines().find_map(|line| {
            line.strip_prefix("default_version")?.trim_start().strip_prefix('=')
        })?;
        Some(value.trim().trim_matches('\'').into())
    }

    /// Whether it works in the restored database of the cluster. Asked as the cluster's user: what
    /// is in the schema of the extension need not be the extension's.
    pub async fn works(&self, node: &Node) -> Result<Option<Check>> {
        const SCHEMA: &str =
            "SELECT extnamespace::regnamespace::text FROM pg_extension WHERE extname = $1";
        let doing = format!("looking for {}", self.title);
        let database =
            Name::new(node.plan.accounts.user.database.as_deref().unwrap_or("postgres").as_bytes());
        let Some(session) = admin_in(node, &database).await? else { return Ok(None) };
        let schema: Option<String> =
            session.query_opt_scalar(SCHEMA, &[&self.extension]).await.map_err(sql(&doing))?;
        let Some(schema) = schema else { return Ok(None) };
        let asked = as_user(node, SHORT)
            .await?
            .batch_execute(&format!("SET search_path = {schema}; {}", self.check))
            .await;
        Ok(Some(match asked.map_err(sql(self.title)) {
            Ok(()) => {
                Check::new(self.extension, true, format!("{} works: {}", self.title, self.check))
            }
            Err(e) => Check::new(self.extension, false, e.message),
        }))
    }
}
