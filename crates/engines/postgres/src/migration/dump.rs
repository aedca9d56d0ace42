//! Loads a dump: an SQL script, or an archive of `pg_dump`, which `pg_restore` converts to a script
//! without connecting to any server.

use super::{
    FROM_USER_TABLES, as_notes, content, copy, database, locale, login,
    pipe::check_exit,
    policies,
    psql_session::PsqlSession,
    rights::{self, Plan, snapshot::Rights},
    script::{self, Loaded, Mode},
    sequences,
};
use crate::{
    cells::Cells,
    connect::sql,
    tools::{LONG_TIMEOUT, Tool},
};
use mainstay_drivers::{
    Result, engine::Node, migration::MigratedData, progress::Progress, runtime::ToolStreams,
};
use mainstay_engine_support::{
    dump_file::{DumpFile, Encoding},
    host_files,
};
use mainstay_model::{Error, ErrorKind, migration::MigrationCheck};
use std::{
    fs::File,
    io::{self, BufReader},
    os::fd::OwnedFd,
    path::Path,
};

/// Where a tar file has the text `ustar`.
const TAR_MAGIC_BYTES: std::ops::Range<usize> = 257..262;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    /// The output of `pg_dump -Fc` or `-Ft`.
    Archive,
    Script,
}

/// Recognises the format from the first bytes, and refuses a file that cannot be loaded.
fn detect_format(dump: &DumpFile) -> Result<Format> {
    let head = &dump.head[..];
    let is_archive =
        head.starts_with(b"PGDMP") || head.get(TAR_MAGIC_BYTES) == Some(b"ustar".as_slice());
    let is_mysql = ["-- MySQL dump", "-- MariaDB dump", "/*M!", "-- phpMyAdmin"]
        .iter()
        .any(|start| head.starts_with(start.as_bytes()));
    let reason = match is_archive {
        true if dump.encoding != Encoding::Unmarked => {
            "the archive was saved as text, as PowerShell does, which destroys it; create it again with pg_dump --file"
        }
        // `pg_restore` cannot read a compressed file.
        true if dump.is_packed => {
            "the file is a compressed archive of pg_dump; unpack it with gunzip first"
        }
        true => return Ok(Format::Archive),
        false if is_mysql => {
            "the dump is of MySQL or MariaDB; load it into a cluster of that engine"
        }
        false if head.contains(&0) => {
            "the file is neither SQL nor an archive of pg_dump; create the dump with pg_dump --file"
        }
        false if !head.contains(&b'\n') && head.trim_ascii_end().contains(&b'\r') => {
            "the lines of the dump end with CR alone; save it with LF line ends"
        }
        false => return Ok(Format::Script),
    };
    Err(Error::invalid("file", reason))
}

async fn open(path: &Path) -> Result<(DumpFile, Format)> {
    let owned = path.to_owned();
    let dump = tokio::task::spawn_blocking(move || DumpFile::open(&owned, "pg_dump --file"))
        .await
        .map_err(Error::internal)??;
    let format = detect_format(&dump)?;
    Ok((dump, format))
}

/// Returns a failed check if the file is of a kind that cannot be loaded.
pub(super) async fn check_format(path: &Path) -> Result<Vec<MigrationCheck>> {
    match open(path).await {
        Err(e) if e.kind == ErrorKind::Invalid => Ok(vec![MigrationCheck::stop(
            "dump",
            e.message,
            "give a dump that pg_dump has written",
        )]),
        opened => opened.map(|_| vec![]),
    }
}

/// Empties the cluster's database, loads the dump into it, and returns notes for the user.
pub(super) async fn load(node: &Node, path: &Path, progress: &Progress) -> Result<Vec<String>> {
    let loading = async {
        let (loaded, mut plan) = load_with_rights(node, path, false).await?;
        let sequence_notes = advance_sequences(node).await?;
        copy::analyze(node).await?;
        let plan_notes = as_notes(checks(node, &loaded, &plan));
        // The rights are read again, so that `differences` lists what the load has not applied.
        plan.cluster = Rights::from_cluster(node).await?;
        Ok([plan_notes, rights::differences(node, &plan), loaded.notes, sequence_notes].concat())
    };
    copy::with_progress(node, progress, "loading the dump", loading).await
}

/// Advances the sequences that the dump has left behind their tables, and returns notes.
async fn advance_sequences(node: &Node) -> Result<Vec<String>> {
    let mut session = PsqlSession::open(node, login::target(node), login::CLUSTER).await?;
    let positions = content::read_sequences(&mut session).await?;
    policies::grant_bypass_rls(node).await?;
    let advanced = sequences::advance(node, &positions, false).await;
    policies::revoke_bypass_rls(node).await?;
    Ok(advanced?.1)
}

/// Loads the dump without its rows into `scratch`, and returns what its load into `node` would find.
pub(super) async fn try_definitions(
    node: &Node,
    scratch: &Node,
    path: &Path,
) -> Result<Vec<MigrationCheck>> {
    let (loaded, tried) = load_with_rights(scratch, path, true).await?;
    let plan = Plan::new(node, tried.source, Rights::from_cluster(node).await?);
    let mut all = checks(node, &loaded, &plan);
    all.push(match &loaded.locale {
        Some(locale) => locale::check(node, locale).await?,
        None => MigrationCheck::ok(
            "locale",
            "the dump names no locale, so the database keeps the cluster's; a dump in the custom format names the source's",
        ),
    });
    let fix = "if the application needs it, add it in another way after the load";
    all.extend(
        loaded.notes.into_iter().map(|note| MigrationCheck::warning("statements", note, fix)),
    );
    Ok([loaded.obstacles.into_checks(), all].concat())
}

/// Says what happens to the dump's roles and jobs.
fn checks(node: &Node, loaded: &Loaded, plan: &Plan) -> Vec<MigrationCheck> {
    let undefined = (loaded.has_undefined_roles && !plan.kept.is_empty()).then(|| {
        MigrationCheck::warning(
            "roles",
            "the dump names roles without defining them, so they have no logins, memberships or attributes",
            "put the output of pg_dumpall --roles-only before the dump, or add what they need with GRANT and ALTER ROLE",
        )
    });
    [rights::checks(plan), Vec::from_iter(undefined), loaded.jobs.checks(node, plan)].concat()
}

/// Loads the dump, and then applies its owners and privileges. A trial leaves out the rows.
async fn load_with_rights(node: &Node, path: &Path, is_trial: bool) -> Result<(Loaded, Plan)> {
    let (dump, format) = open(path).await?;
    database::prepare(node).await?;
    let before = Rights::from_cluster(node).await?;
    // Dumps are written for a user from whom no policy hides rows. After a cancelled load,
    // `database::clear` revokes this.
    policies::grant_bypass_rls(node).await?;
    let mode = Mode { is_archive: format == Format::Archive, is_trial };
    let loaded = match format {
        Format::Archive => load_archive(node, path, dump, mode).await,
        Format::Script => script::load(node, dump, mode).await,
    };
    let revoked = policies::revoke_bypass_rls(node).await;
    let mut loaded = loaded?;
    revoked?;
    let plan = Plan::new(node, std::mem::take(&mut loaded.rights), before);
    rights::apply(node, &plan).await?;
    loaded.jobs.keep(node, &plan).await?;
    Ok((loaded, plan))
}

/// Loads an archive. `pg_restore` gets the open file, as its user may not be allowed to read the
/// dump's directory. With `--create`, it also prints the settings of the database.
async fn load_archive(node: &Node, path: &Path, dump: DumpFile, mode: Mode) -> Result<Loaded> {
    const HINT: &str = "the archive is not complete, or a newer pg_dump wrote it: create it again with pg_dump --format=custom --file, \
        and load it into a cluster of at least that version, or create a plain dump";
    let (script_reader, output) = io::pipe()?;
    let streams = ToolStreams {
        input: Some(host_files::open(path)?),
        output: Some(File::from(OwnedFd::from(output))),
    };
    let options =
        ["--create", "--file=-"].into_iter().chain(mode.is_trial.then_some("--schema-only"));
    let args = options.map(String::from).collect();
    let printing =
        Tool { name: "pg_restore", args, env: vec![], stdin: vec![], timeout: LONG_TIMEOUT }
            .run_with_streams(node, streams);
    let script_file = DumpFile { content: Box::new(BufReader::new(script_reader)), ..dump };
    let loading = script::load(node, script_file, mode);
    let (printed, loaded) = tokio::join!(printing, loading);
    let printed = printed?;
    // If a statement fails, `pg_restore` fails at its next write, and its error adds nothing.
    if loaded.is_ok() || printed.status > 0 && !printed.stderr.contains("Broken pipe") {
        check_exit("pg_restore", &printed).map_err(|e| e.with_hint(HINT))?;
    }
    loaded
}

/// Counts the tables and rows as the cluster's user, because planning a query can run functions of
/// the dump.
pub(super) async fn count(node: &Node) -> Result<MigratedData> {
    const ACTION: &str = "counting the rows";
    let tables = format!(
        "SELECT format('%I.%I', n.nspname, c.relname) {FROM_USER_TABLES} AND c.relkind = 'r'"
    );
    let counting = async {
        let client = login::target_client(node).await?;
        let mut rows = 0;
        let tables = client.query(&tables, &[]).await.map_err(sql(ACTION))?;
        for table in &tables {
            let count = format!("SELECT pg_catalog.count(*) FROM ONLY {}", table.cell::<&str>(0)?);
            rows += client
                .query_one_scalar::<i64, _>(&count, &[])
                .await
                .map_err(sql(ACTION))?
                .unsigned_abs();
        }
        Ok(MigratedData { tables: tables.len() as u64, rows: Some(rows), notes: vec![] })
    };
    policies::grant_bypass_rls(node).await?;
    let counted = counting.await;
    policies::revoke_bypass_rls(node).await?;
    counted
}
