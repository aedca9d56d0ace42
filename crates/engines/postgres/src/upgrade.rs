//! Major version upgrades with `pg_upgrade`. It runs with `--link` on a copy of the data, so only
//! one copy is written, and the old version's data directory stays unchanged.

use crate::{
    Postgres,
    access::{ADMIN, port},
    bootstrap::initdb,
    cells::Cells,
    collations::{self, ReindexScope, databases_and_templates},
    column_versions,
    config::config_files,
    connect::{connect_admin_to, sql},
    edition,
    extensions::{offered, updates, upkeep},
    icu, roles, session_options,
    tools::{ControlData, LONG_TIMEOUT, Tool},
    views,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node, NodePaths},
    files,
    progress::Progress,
    runtime::{ToolCommand, ToolOutput},
    upgrade::{BROKEN_BY_UPGRADE, Upgrades},
    users::SlotManager,
};
use mainstay_engine_support::{
    arg, copy_data, environment, remove_dir, remove_file, stderr_summary, unless_cancelled,
    upgrade_failed, version_key,
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, Sensitive, backup::Check, build::plain_version,
    error::sanitize, health::CreatedExtension, text::shell_quote,
};
use std::{collections::BTreeSet, path::Path};

/// A hint about the usual reason why a function works in queries, but not in an upgrade or with
/// version 17.
const QUALIFY_HINT: &str = "if a function names an object without its schema, add the schema, or run ALTER FUNCTION … SET search_path";
/// A hint for an unknown parameter, which a minor release may have added to all major versions at
/// once.
const LATER_MINOR_HINT: &str = "the cluster's minor version was probably released after the new version's; use a later minor version of that";

#[async_trait]
impl Upgrades for Postgres {
    async fn obstacles(&self, node: &Node, target: &Node) -> Result<Vec<String>> {
        icu::require_for_upgrade(node, target).await?;
        let versions = created_extensions(node).await?;
        for CreatedExtension { name, version, .. } in &versions {
            require_no_downgrade(target, name, version)?;
            require_timescale_library(target, name, version)?;
        }
        column_versions::require_for_upgrade(node, target).await?;
        let created: BTreeSet<String> = versions.into_iter().map(|found| found.name).collect();
        let is_missing = |name: &String| !offered::is_installed(target, name);
        let version = &target.installed.version;
        let warning = |name: String| {
            let hint = offered::find(&name).map_or_else(
                || "install its package first".into(),
                |found| found.install_hint(target),
            );
            format!("extension {name} is not installed for version {version}; {hint}")
        };
        let slots = SlotManager::list(self, node).await?.into_iter();
        let slots =
            slots.map(|slot| format!("the replication slot {} is not kept; its consumer must start again with a new slot", slot.name));
        Ok(created
            .into_iter()
            .filter(is_missing)
            .map(warning)
            .chain(roles::upgrade_warnings(node, target).await?)
            .chain(slots)
            .collect())
    }

    /// A build has only the library of its own version of TimescaleDB, and the primary updates the
    /// extension when it starts.
    fn one_way_warning(&self, node: &Node, target: &Node) -> Option<String> {
        let edition = edition::for_node(node)?;
        let old = offered::installed_version(node, edition.extension)?;
        let new = offered::installed_version(target, edition.extension)?;
        (old != new).then(|| {
            format!(
                "{} is updated from {old} to {new}; a replica that has restarted may refuse \
                 queries until the primary has the new version too",
                edition.title
            )
        })
    }

    async fn convert(&self, old: &Node, new: &Node, progress: &Progress) -> Result<()> {
        let source = copy_old_data(old, new, progress).await?;
        let password_file = new.paths.run.join("initdb.password");
        let initialized = initdb(new, &new.paths.data, &password_file).await;
        remove_file(&password_file).await?;
        initialized?;
        for node in [&source, new] {
            node.put_files(config_files(node)).await?;
        }
        let upgrading = new.runtime.exec(pg_upgrade_command(&source, new));
        let out = unless_cancelled(upgrading, &new.paths.data, progress).await?;
        if out.status != 0 {
            return Err(upgrade_error(new, &out));
        }
        remove_dir(&source.paths.root).await
    }

    async fn finish(&self, node: &Node, progress: &Progress) -> Result<Vec<Check>> {
        roles::ensure_manageable(node).await?;
        collations::reindex(node, ReindexScope::AfterUpgrade, progress).await?;
        for database in databases_and_templates(node).await? {
            let Some(session) = connect_admin_to(node, &database).await? else { continue };
            upkeep::return_to_owner(node, &session).await?;
        }
        let warnings = updates::update_all(node).await?.into_iter();
        let mut checks = Vec::from_iter(warnings.map(|text| Check::skipped("extensions", text)));
        progress.start_phase("gathering statistics");
        checks.push(gather_statistics(node).await?);
        Ok(checks)
    }

    async fn test_compatibility(&self, node: &Node) -> Result<Vec<Check>> {
        let mut checks = vec![];
        for database in databases_and_templates(node).await? {
            let Some(session) = connect_admin_to(node, &database).await? else { continue };
            for (view, reason) in views::refill(&session).await? {
                let database = sanitize(&database.to_string());
                let version = &node.installed.version;
                let detail = format!(
                    "version {version} cannot refresh the materialized view {view} in database {database}: {reason}; {QUALIFY_HINT}"
                );
                checks.push(Check::skipped(BROKEN_BY_UPGRADE, detail));
            }
        }
        Ok(checks)
    }
}

/// Lists the extensions of all databases.
pub(super) async fn created_extensions(node: &Node) -> Result<Vec<CreatedExtension>> {
    const CREATED: &str = "SELECT extname::text, extversion FROM pg_extension";
    let mut created = vec![];
    for database in databases_and_templates(node).await? {
        let Some(session) = connect_admin_to(node, &database).await? else { continue };
        for row in session.query(CREATED, &[]).await.map_err(sql("listing the extensions"))? {
            created.push(CreatedExtension {
                database: sanitize(&database.to_string()),
                name: sanitize(row.cell(0)?),
                version: sanitize(row.cell(1)?),
            });
        }
    }
    Ok(created)
}

/// Refuses a target that has TimescaleDB, but not in the data's version. `pg_upgrade` must load that
/// library, and only a newer one can update the extension.
fn require_timescale_library(target: &Node, name: &str, created: &str) -> Result<()> {
    if name != "timescaledb" || offered::has_library(target, &format!("{name}-{created}")) {
        return Ok(());
    }
    let Some(available) = offered::installed_version(target, name) else { return Ok(()) };
    let version = plain_version(&target.installed.version);
    let create = ActionKind::CreateCluster
        .action()
        .with_args(format!("NAME --engine timescaledb --version {version}"));
    let text = format!(
        "the data has TimescaleDB {created}, and PostgreSQL {version} has only {available}, but \
         this upgrade needs the same version in both; run {create}, and move each database there \
         with `mainstay migration start NAME --from URL`"
    );
    Err(Error::conflict(ErrorCode::VersionMismatch, Message::new(text, [create])))
}

/// Refuses a target whose library is older than the extension's objects. `pg_upgrade` accepts that.
fn require_no_downgrade(target: &Node, name: &str, created: &str) -> Result<()> {
    let is_older = |available: &String| version_key(available) < version_key(created);
    let Some(available) = offered::installed_version(target, name).filter(is_older) else {
        return Ok(());
    };
    let message = format!(
        "a database has version {} of the extension {}, and this build or package of PostgreSQL {} \
         has only {}; there is no downgrade, so choose one with a later version, or drop the extension",
        sanitize(created),
        sanitize(name),
        plain_version(&target.installed.version),
        sanitize(&available)
    );
    Err(Error::conflict(ErrorCode::VersionTooOld, message))
}

/// Copies the old data, and returns a node of the old version that uses the copy.
async fn copy_old_data(old: &Node, new: &Node, progress: &Progress) -> Result<Node> {
    let root = new.paths.run.join("old");
    let paths = NodePaths {
        data: root.join("data"),
        run: root.clone(),
        root: root.clone(),
        ..new.paths.clone()
    };
    let source = Node { paths, exposure: Exposure::Isolated, ..old.clone() };
    old.put_dir(&root).await?;
    copy_data(old, &source.paths.data, progress).await?;
    crate::slots::remove_from_data_dir(&source.paths.data).await?;
    enable_checksums(&source).await?;
    Ok(source)
}

/// Enables data checksums. `pg_upgrade` needs the same setting in both versions, and a new
/// directory has them.
async fn enable_checksums(source: &Node) -> Result<()> {
    let control = ControlData::read(source).await?;
    if !control.is_shut_down() {
        let name = &source.plan.name;
        let state = &control.state;
        let message = format!(
            "the data of {name} was not shut down cleanly ({state}); start the cluster and try again"
        );
        return Err(Error::conflict(ErrorCode::NotClean, message));
    }
    if control.data_checksums {
        return Ok(());
    }
    let args = vec!["--enable".into(), "--no-sync".into(), "-D".into(), arg(&source.paths.data)];
    Tool { name: "pg_checksums", args, env: vec![], stdin: vec![], timeout: LONG_TIMEOUT }
        .run_checked(source)
        .await
        .map(drop)
}

fn pg_upgrade_command(old: &Node, new: &Node) -> ToolCommand {
    let strings = |args: &[&str]| args.iter().map(|a| a.to_string()).collect::<Vec<_>>();
    let mut args = strings(&[
        "--link",
        "--no-sync",
        "--jobs=2",
        "--username",
        ADMIN,
        "--socketdir",
        &arg(&new.paths.sockets),
    ]);
    args.extend(strings(&[
        "--old-bindir",
        &arg(&old.installed.bin_dir),
        "--new-bindir",
        &arg(&new.installed.bin_dir),
    ]));
    args.extend(strings(&[
        "--old-datadir",
        &arg(&old.paths.data),
        "--new-datadir",
        &arg(&new.paths.data),
    ]));
    args.extend(strings(&[
        "--old-options",
        &config_option(old),
        "--new-options",
        &config_option(new),
    ]));
    let mut env = environment(new);
    // The tool starts programs of both versions, and both know the settings of the older one.
    env.insert("PGOPTIONS".into(), session_options::for_tools(&old.installed.version));
    for (name, value) in &old.installed.env {
        env.entry(name.clone()).or_insert_with(|| value.clone());
    }
    ToolCommand {
        env,
        // The tool writes files into its working directory.
        working_dir: new.paths.run.clone(),
        timeout: LONG_TIMEOUT,
        ..new.tool_command("pg_upgrade", args)
    }
}

/// Returns the server option for the node's isolated configuration. It is quoted, as `pg_upgrade`
/// passes it to a shell.
fn config_option(node: &Node) -> String {
    let file = arg(&node.paths.run.join("isolated.conf"));
    format!("-c config_file={}", shell_quote(&file))
}

/// Builds the error of a failed `pg_upgrade`. The tool writes its objections into files, and its
/// progress to standard output.
fn upgrade_error(new: &Node, out: &ToolOutput) -> Error {
    let stdout = String::from_utf8_lossy(&out.stdout);
    let lines: Vec<&str> = stdout
        .lines()
        .chain(out.stderr.lines())
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect();
    let last_lines = lines[lines.len().saturating_sub(4)..].join("; ");
    let mut lists = vec![];
    let mut errors = vec![];
    collect_objections(&new.paths.data.join("pg_upgrade_output.d"), &mut lists, &mut errors);
    // The tool's lists name the exact objects, so they take precedence over the errors in its logs.
    let reason = match root_cause(errors) {
        _ if !lists.is_empty() => format!("{last_lines}; it lists: {}", lists.join("; ")),
        Some(error) if error.contains("unrecognized parameter") => {
            format!("{error}; {LATER_MINOR_HINT}")
        }
        Some(error) if error.contains(STATEMENT_FAILED) => format!("{error}; {QUALIFY_HINT}"),
        Some(error) => error,
        None => last_lines,
    };
    upgrade_failed(format!(
        "pg_upgrade could not upgrade the data (exit status {}): {}",
        out.status,
        Sensitive(reason)
    ))
}

/// The text with which the server's message about a failed statement begins.
const STATEMENT_FAILED: &str = "ERROR:  ";

/// Picks the most useful error. A failed statement comes first, as the other jobs then only lose
/// their connections. Next, the error of a tool (`pg_…`) is preferred, as it says more than the
/// server's log.
fn root_cause(errors: Vec<String>) -> Option<String> {
    errors
        .into_iter()
        .min_by_key(|error| (!error.contains(STATEMENT_FAILED), !error.starts_with("pg_")))
}

/// Returns the first error in the log of a tool or of the server, with the object and the statement
/// that it is about.
fn first_error(log: &str) -> Option<String> {
    const MAX_LINES: usize = 12;
    const MAX_CHARS: usize = 800;
    const ERROR_MARKERS: [&str; 4] = [": error: ", STATEMENT_FAILED, "FATAL:  ", "PANIC:  "];
    // A starting server refuses the logins with which the tool polls it.
    let is_error = |line: &&str| {
        ERROR_MARKERS.iter().any(|mark| line.contains(mark))
            && !line.contains("the database system is")
    };
    let lines: Vec<&str> = log
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with("--"))
        .collect();
    let index = lines.iter().position(is_error)?;
    let object = index
        .checked_sub(1)
        .map(|before| lines[before])
        .filter(|line| line.contains("from TOC entry"));
    let excerpt = object
        .into_iter()
        .chain(lines[index..].iter().copied().take(MAX_LINES))
        .filter(|line| !line.contains("binary_upgrade_"));
    Some(
        excerpt
            .collect::<Vec<_>>()
            .join(" ")
            .chars()
            .filter(|c| !c.is_control())
            .take(MAX_CHARS)
            .collect(),
    )
}

/// Collects the first lines of the tool's lists, such as `loadable_libraries.txt`, and the errors
/// in its logs.
fn collect_objections(dir: &Path, lists: &mut Vec<String>, errors: &mut Vec<String>) {
    const MAX_LINES: usize = 5;
    for path in files::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if files::is_dir(&path) {
            collect_objections(&path, lists, errors);
        } else if path.extension().is_some_and(|extension| extension == "txt") {
            let text = files::read_to_string(&path).unwrap_or_default();
            lists.extend(
                text.lines()
                    .map(str::trim)
                    .filter(|line| !line.is_empty())
                    .take(MAX_LINES)
                    .map(String::from),
            );
        } else if path.extension().is_some_and(|extension| extension == "log")
            && !path.ends_with("pg_upgrade_internal.log")
        {
            errors.extend(first_error(&String::from_utf8_lossy(
                &files::read(&path).unwrap_or_default(),
            )));
        }
    }
}

/// Runs `ANALYZE` in every database, without which the first queries get bad plans. A failure, such
/// as that of a function in an index, does not undo the upgrade.
async fn gather_statistics(node: &Node) -> Result<Check> {
    let args = [
        "--all",
        "--analyze-only",
        "--jobs=2",
        "--quiet",
        "--no-password",
        "--username",
        ADMIN,
        "--host",
    ]
    .map(String::from);
    let address = [arg(&node.paths.sockets), "--port".into(), port(node).to_string()];
    let args = args.into_iter().chain(address).collect();
    let out = Tool { name: "vacuumdb", args, env: vec![], stdin: vec![], timeout: LONG_TIMEOUT }
        .run(node)
        .await?;
    Ok(match out.status {
        0 => Check::new("statistics", true, "statistics were gathered in every database"),
        _ => Check::skipped(
            "statistics",
            format!(
                "statistics are incomplete, so queries may be slow; run ANALYZE: {}",
                Sensitive(stderr_summary(&out))
            ),
        ),
    })
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::*;

    #[test]
    fn what_the_tool_objects_to_is_told() {
        let dir = tempfile::tempdir().unwrap();
        let inner = dir.path().join("20260101T000000.1");
        std::fs::create_dir(&inner).unwrap();
        std::fs::write(
            inner.join("loadable_libraries.txt"),
            "could not load library \"$libdir/rum\"\n\nIn database: shop\n",
        )
        .unwrap();
        std::fs::write(inner.join("pg_upgrade_server.log"), "noise\n").unwrap();
        let log = "pg_restore: creating INDEX \"public.i\"\npg_restore: from TOC entry 3; 1259 5 INDEX i shop\n\
                   pg_restore: error: could not execute query: ERROR:  function unaccent(text) does not exist\nCommand was:\n-- For upgrade\n\
                   SELECT pg_catalog.binary_upgrade_set_next_index_pg_class_oid(5);\nCREATE INDEX i ON t (f(s));\n";
        std::fs::write(inner.join("pg_upgrade_dump_5.log"), log).unwrap();
        for other in ["pg_upgrade_dump_1.log", "pg_upgrade_dump_9.log"] {
            std::fs::write(
                inner.join(other),
                "pg_restore: error: could not execute query: FATAL:  terminating connection\n",
            )
            .unwrap();
        }
        let mut found = vec![];
        let mut errors = vec![];
        collect_objections(dir.path(), &mut found, &mut errors);
        let error = root_cause(errors).unwrap();
        assert!(error.starts_with("pg_restore: from TOC entry 3; 1259 5 INDEX i shop"), "{error}");
        assert!(
            error.ends_with("does not exist Command was: CREATE INDEX i ON t (f(s));"),
            "{error}"
        );
        assert_eq!(found, ["could not load library \"$libdir/rum\"", "In database: shop"]);
    }
}
