//! Loading a dump: a script, or an archive of `pg_dump`, of which `pg_restore` makes a script
//! without connecting to anything.

use super::{OWN, check, copy, login, pipe::ended, policies, script};
use crate::{
    cells::Cells,
    connect::sql,
    monitoring,
    tools::{LONG_TIMEOUT, Tool},
};
use mainstay_drivers::{
    Result, engine::Node, migration::MigratedData, progress::Progress, runtime::ToolStreams,
};
use mainstay_engine_support::{
    dump_file::{DumpFile, Encoding},
    host_files,
};
use mainstay_model::Error;
use std::{
    fs::File,
    io::{self, BufReader},
    os::fd::OwnedFd,
    path::Path,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    /// Of `pg_dump -Fc` or `-Ft`.
    Archive,
    Script,
}

fn format(dump: &DumpFile) -> Result<Format> {
    let head = &dump.head[..];
    let is_archive = head.starts_with(b"PGDMP") || head.get(257..262) == Some(b"ustar".as_slice());
    let is_of_mysql = ["-- MySQL dump", "-- MariaDB dump", "/*M!", "-- phpMyAdmin"]
        .iter()
        .any(|start| head.starts_with(start.as_bytes()));
    let why = match is_archive {
        true if dump.encoding != Encoding::Unmarked => {
            "the archive was saved as text, as PowerShell does, which destroys it; create it again with pg_dump --file"
        }
        // The tool that reads it needs it unpacked.
        true if dump.is_packed => {
            "the file is a compressed archive of pg_dump; unpack it with gunzip first"
        }
        true => return Ok(Format::Archive),
        false if is_of_mysql => {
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
    Err(Error::invalid("file", why))
}

pub(super) async fn load(node: &Node, path: &Path, progress: &Progress) -> Result<Vec<String>> {
    let owned = path.to_owned();
    let dump = tokio::task::spawn_blocking(move || DumpFile::open(&owned, "pg_dump --file"))
        .await
        .map_err(Error::internal)??;
    let format = format(&dump)?;
    let loading = async {
        check::empty(node).await?;
        // Dumps are written for a user who may turn triggers off and from whom no policy hides
        // rows. After a load that is cancelled, `check::empty` takes the latter back.
        monitoring::repair(node).await?;
        policies::bypass(node, true).await?;
        let loaded = match format {
            Format::Archive => load_archive(node, path, dump).await,
            Format::Script => script::load(node, dump, false).await,
        };
        let returned = policies::bypass(node, false).await;
        let notes = loaded?;
        returned?;
        copy::analyze(node).await?;
        Ok(notes)
    };
    copy::told(node, progress, "loading the dump", loading).await
}

/// The tool gets the open file, as its user may not read where the dump lies. With `--create` it
/// prints the settings of the database.
async fn load_archive(node: &Node, path: &Path, dump: DumpFile) -> Result<Vec<String>> {
    const WAY_OUT: &str = "the archive is not complete, or a newer pg_dump wrote it: create it again with pg_dump --format=custom --file, \
        and load it into a cluster of at least that version, or create a plain dump";
    let (printed, output) = io::pipe()?;
    let streams = ToolStreams {
        input: Some(host_files::open(path)?),
        output: Some(File::from(OwnedFd::from(output))),
    };
    let args = ["--create", "--file=-"].map(String::from).into();
    let printing =
        Tool { name: "pg_restore", args, env: vec![], stdin: vec![], timeout: LONG_TIMEOUT }
            .run_with_streams(node, streams);
    let loading =
        script::load(node, DumpFile { content: Box::new(BufReader::new(printed)), ..dump }, true);
    let (printed, loaded) = tokio::join!(printing, loading);
    let printed = printed?;
    // Where a statement fails, the tool fails at its next write and has nothing more to say.
    if loaded.is_ok() || printed.status > 0 && !printed.stderr.contains("Broken pipe") {
        ended("pg_restore", &printed).map_err(|e| e.with_hint(WAY_OUT))?;
    }
    loaded
}

/// As the cluster's user: planning a query can run functions of the dump.
pub(super) async fn count(node: &Node) -> Result<MigratedData> {
    const DOING: &str = "counting the rows";
    let tables = format!("SELECT format('%I.%I', n.nspname, c.relname) {OWN} AND c.relkind = 'r'");
    let counting = async {
        let client = login::target_client(node).await?;
        let mut rows = 0;
        let tables = client.query(&tables, &[]).await.map_err(sql(DOING))?;
        for table in &tables {
            let count = format!("SELECT pg_catalog.count(*) FROM ONLY {}", table.cell::<&str>(0)?);
            rows += client
                .query_one_scalar::<i64, _>(&count, &[])
                .await
                .map_err(sql(DOING))?
                .unsigned_abs();
        }
        Ok(MigratedData { tables: tables.len() as u64, rows: Some(rows), notes: vec![] })
    };
    policies::bypass(node, true).await?;
    let counted = counting.await;
    policies::bypass(node, false).await?;
    counted
}
