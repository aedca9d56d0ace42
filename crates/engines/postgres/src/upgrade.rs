//! Major version upgrades with `pg_upgrade`. It runs with `--link` on a copy of the data, so only
//! one copy is written, and the old version's data directory stays unchanged.

use crate::{
    Postgres,
    access::{ADMIN, port},
    bootstrap::initdb,
    collations::{self, Scope, databases},
    config::config_files,
    connect::{Session, admin_in, literal, sql},
    edition, icu, roles, session_options,
    tools::{ControlData, LONG, Tool},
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
    arg, copy_data, environment, host_files, last_words, remove_dir, remove_file, unless_cancelled,
    upgrade_failed,
};
use mainstay_model::{Error, ErrorCode, backup::Check, error::sanitize};
use std::{collections::BTreeSet, path::Path};

/// The usual reason why a function works in queries, but not in an upgrade or with version 17.
const QUALIFY: &str = "if a function names an object without its schema, add the schema, or run ALTER FUNCTION … SET search_path";
/// A fix may add a parameter to all major versions at once.
const LATER_MINOR: &str = "the cluster's minor version was probably released after the new version's; use a later minor version of that";

#[async_trait]
impl Upgrades for Postgres {
    async fn obstacles(&self, node: &Node, to: &Node) -> Result<Vec<String>> {
        const CREATED: &str = "SELECT extname::text FROM pg_extension";
        icu::check_upgrade(node, to).await?;
        let mut created: BTreeSet<String> = BTreeSet::new();
        for database in databases(node).await? {
            let Some(session) = admin_in(node, &database).await? else { continue };
            created.extend(
                session
                    .query_scalar::<String, _>(CREATED, &[])
                    .await
                    .map_err(sql("listing the extensions"))?,
            );
        }
        let is_missing = |name: &String| {
            !edition::control(&to.installed.bin_dir, name)
                .is_some_and(|file| host_files::is_file(&file))
        };
        let version = &to.installed.version;
        let warning = |name: String| {
            format!(
                "extension {name} is not installed for version {version}; install its package first"
            )
        };
        let slots = SlotManager::list(self, node).await?.into_iter();
        let slots =
            slots.map(|slot| format!("the replication slot {} is not kept; its consumer must start again with a new slot", slot.name));
        Ok(created
            .into_iter()
            .filter(is_missing)
            .map(warning)
            .chain(roles::lost_by_upgrade(node, to).await?)
            .chain(slots)
            .collect())
    }

    async fn convert(&self, old: &Node, new: &Node, progress: &Progress) -> Result<()> {
        let source = copied(old, new, progress).await?;
        let password = new.paths.run.join("initdb.password");
        let made = initdb(new, &new.paths.data, &password).await;
        remove_file(&password).await?;
        made?;
        for node in [&source, new] {
            node.put_files(config_files(node)).await?;
        }
        let upgrading = new.runtime.exec(pg_upgrade(&source, new));
        let out = unless_cancelled(upgrading, &new.paths.data, progress).await?;
        if out.status != 0 {
            return Err(refused(new, &out));
        }
        remove_dir(&source.paths.root).await
    }

    async fn finish(&self, node: &Node, progress: &Progress) -> Result<Vec<Check>> {
        roles::keep_manageable(node).await?;
        collations::reindex(node, Scope::AfterUpgrade, progress).await?;
        let mut checks = vec![];
        for database in databases(node).await? {
            let Some(session) = admin_in(node, &database).await? else { continue };
            checks.extend(update_extensions(node, &session).await);
        }
        progress.start_phase("gathering statistics");
        checks.push(statistics(node).await?);
        Ok(checks)
    }

    async fn test_compatibility(&self, node: &Node) -> Result<Vec<Check>> {
        let mut checks = vec![];
        for database in databases(node).await? {
            let Some(session) = admin_in(node, &database).await? else { continue };
            for (view, why) in views::refill(&session).await? {
                let database = sanitize(&database.to_string());
                let version = &node.installed.version;
                let detail = format!(
                    "version {version} cannot refresh the materialized view {view} in database {database}: {why}; {QUALIFY}"
                );
                checks.push(Check::skipped(BROKEN_BY_UPGRADE, detail));
            }
        }
        Ok(checks)
    }
}

/// The old version on a copy of its data.
async fn copied(old: &Node, new: &Node, progress: &Progress) -> Result<Node> {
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
    crate::slots::remove_stopped(&source.paths.data).await?;
    with_checksums(&source).await?;
    Ok(source)
}

/// Both versions must have them or lack them, and a new directory has them.
async fn with_checksums(source: &Node) -> Result<()> {
    let control = ControlData::read(source).await?;
    if !control.is_shut_down() {
        let name = &source.plan.name;
        let state = &control.state;
        let sentence = format!(
            "the data of {name} was not shut down cleanly ({state}); start the cluster and try again"
        );
        return Err(Error::conflict(ErrorCode::NotClean, sentence));
    }
    if control.data_checksums {
        return Ok(());
    }
    let args = vec!["--enable".into(), "--no-sync".into(), "-D".into(), arg(&source.paths.data)];
    Tool { name: "pg_checksums", args, env: vec![], stdin: vec![], timeout: LONG }
        .succeed(source)
        .await
        .map(drop)
}

fn pg_upgrade(old: &Node, new: &Node) -> ToolCommand {
    let text = |args: &[&str]| args.iter().map(|a| a.to_string()).collect::<Vec<_>>();
    let mut args = text(&[
        "--link",
        "--no-sync",
        "--jobs=2",
        "--username",
        ADMIN,
        "--socketdir",
        &arg(&new.paths.sockets),
    ]);
    args.extend(text(&[
        "--old-bindir",
        &arg(&old.installed.bin_dir),
        "--new-bindir",
        &arg(&new.installed.bin_dir),
    ]));
    args.extend(text(&[
        "--old-datadir",
        &arg(&old.paths.data),
        "--new-datadir",
        &arg(&new.paths.data),
    ]));
    args.extend(text(&["--old-options", &configured(old), "--new-options", &configured(new)]));
    let mut env = environment(new);
    // It starts programs of both versions, and each knows the settings of the older one.
    env.insert("PGOPTIONS".into(), session_options::tool(&old.installed.version));
    for (name, value) in &old.installed.env {
        env.entry(name.clone()).or_insert_with(|| value.clone());
    }
    ToolCommand {
        env,
        // It writes files of its own there.
        working_dir: new.paths.run.clone(),
        timeout: LONG,
        ..new.tool_command("pg_upgrade", args)
    }
}

/// The isolated configuration that was written for the node. The tool hands this to a shell of its
/// own.
fn configured(node: &Node) -> String {
    let file = arg(&node.paths.run.join("isolated.conf"));
    format!("-c config_file='{}'", file.replace('\'', r"'\''"))
}

/// It writes what it objects to into files of its own, and what it does on standard output.
fn refused(new: &Node, out: &ToolOutput) -> Error {
    let said = String::from_utf8_lossy(&out.stdout);
    let lines: Vec<&str> = said
        .lines()
        .chain(out.stderr.lines())
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect();
    let end = lines[lines.len().saturating_sub(4)..].join("; ");
    let mut lists = vec![];
    let mut errors = vec![];
    objections(&new.paths.data.join("pg_upgrade_output.d"), &mut lists, &mut errors);
    let why = match cause(errors) {
        _ if !lists.is_empty() => format!("{end}; it lists: {}", lists.join("; ")),
        Some(error) if error.contains("unrecognized parameter") => {
            format!("{error}; {LATER_MINOR}")
        }
        Some(error) if error.contains(STATEMENT_FAILED) => format!("{error}; {QUALIFY}"),
        Some(error) => error,
        None => end,
    };
    upgrade_failed(format!(
        "pg_upgrade could not upgrade the data (exit status {}): {why}",
        out.status
    ))
}

const STATEMENT_FAILED: &str = "ERROR:  ";

/// When one job fails, the others lose their connections. The log of a tool says more than that of
/// the server.
fn cause(errors: Vec<String>) -> Option<String> {
    errors
        .into_iter()
        .min_by_key(|error| (!error.contains(STATEMENT_FAILED), !error.starts_with("pg_")))
}

/// The first error in the log of a tool or of the server, with the object and the statement that it
/// is about.
fn first_error(log: &str) -> Option<String> {
    const LINES: usize = 12;
    const CHARS: usize = 800;
    const FAILED: [&str; 4] = [": error: ", STATEMENT_FAILED, "FATAL:  ", "PANIC:  "];
    // The server refuses the logins with which the tool waits for it.
    let is_error = |line: &&str| {
        FAILED.iter().any(|mark| line.contains(mark)) && !line.contains("the database system is")
    };
    let lines: Vec<&str> = log
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with("--"))
        .collect();
    let at = lines.iter().position(is_error)?;
    let object = at
        .checked_sub(1)
        .map(|before| lines[before])
        .filter(|line| line.contains("from TOC entry"));
    let said = object
        .into_iter()
        .chain(lines[at..].iter().copied().take(LINES))
        .filter(|line| !line.contains("binary_upgrade_"));
    Some(
        said.collect::<Vec<_>>()
            .join(" ")
            .chars()
            .filter(|c| !c.is_control())
            .take(CHARS)
            .collect(),
    )
}

/// The first lines of its lists, such as `loadable_libraries.txt`, and the errors in its logs.
fn objections(dir: &Path, found: &mut Vec<String>, errors: &mut Vec<String>) {
    const LINES: usize = 5;
    for path in files::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if files::is_dir(&path) {
            objections(&path, found, errors);
        } else if path.extension().is_some_and(|e| e == "txt") {
            let text = files::read_to_string(&path).unwrap_or_default();
            found.extend(
                text.lines()
                    .map(str::trim)
                    .filter(|line| !line.is_empty())
                    .take(LINES)
                    .map(String::from),
            );
        } else if path.extension().is_some_and(|e| e == "log")
            && !path.ends_with("pg_upgrade_internal.log")
        {
            errors.extend(first_error(&String::from_utf8_lossy(
                &files::read(&path).unwrap_or_default(),
            )));
        }
    }
}

/// An extension that is not updated works as before. That of an edition is updated at every start.
async fn update_extensions(node: &Node, session: &Session) -> Option<Check> {
    let other = literal(edition::of(node).map_or("", |edition| edition.extension));
    let update = format!(
        "DO $$ DECLARE found text; BEGIN
           FOR found IN SELECT name FROM pg_available_extensions WHERE installed_version <> default_version AND name <> {other} LOOP
             EXECUTE format('ALTER EXTENSION %I UPDATE', found);
           END LOOP; END $$"
    );
    let e = session.batch_execute(&update).await.map_err(sql("updating the extensions")).err()?;
    Some(Check::skipped(
        "extensions",
        format!("{}; run ALTER EXTENSION … UPDATE yourself", e.message),
    ))
}

/// Without them the first queries take the wrong way. A function in an index may fail: that is no
/// reason to go back.
async fn statistics(node: &Node) -> Result<Check> {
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
    let place = [arg(&node.paths.sockets), "--port".into(), port(node).to_string()];
    let args = args.into_iter().chain(place).collect();
    let out = Tool { name: "vacuumdb", args, env: vec![], stdin: vec![], timeout: LONG }
        .run(node)
        .await?;
    Ok(match out.status {
        0 => Check::new("statistics", true, "statistics were gathered in every database"),
        _ => Check::skipped(
            "statistics",
            format!(
                "statistics are incomplete, so queries may be slow; run ANALYZE: {}",
                last_words(&out)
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
        objections(dir.path(), &mut found, &mut errors);
        let error = cause(errors).unwrap();
        assert!(error.starts_with("pg_restore: from TOC entry 3; 1259 5 INDEX i shop"), "{error}");
        assert!(
            error.ends_with("does not exist Command was: CREATE INDEX i ON t (f(s));"),
            "{error}"
        );
        assert_eq!(found, ["could not load library \"$libdir/rum\"", "In database: shop"]);
    }
}
