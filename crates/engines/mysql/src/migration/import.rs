//! Loads an uploaded dump into the cluster, and checks the result.

use super::{
    NOT_SYSTEM_DATABASE,
    dump::{DumpFilter, Upload},
    login, pipe, prepare_target, release_target,
};
use crate::{
    connect::{Session, admin_session, ident},
    dialect::dialect,
    extract::cluster_session,
};
use mainstay_drivers::{Result, engine::Node, migration::MigratedData, progress::Progress};
use mainstay_engine_support::{
    dump_file::{DumpFile, Encoding},
    migrating::{cancellable, sanitize_server_message},
};
use mainstay_model::{Error, error::sanitize};
use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    os::fd::OwnedFd,
    path::Path,
};

const ACTION: &str = "looking at what arrived";

/// The codes of the warnings that the server stored another value than the dump has.
const CHANGED_VALUE_WARNINGS: [u16; 9] = [1048, 1263, 1264, 1265, 1266, 1292, 1299, 1366, 1406];

/// The advice for each of these server error codes.
const ADVICE: [(&[u16], &str); 15] = [
    (
        &[1044, 1045, 1142, 1227],
        "a dump is loaded with the rights of the cluster's user; delete this statement from the dump",
    ),
    (
        &[1049, 1146],
        "if the statement names the dump's old database, add CREATE DATABASE and USE with that name at the top, or dump with --databases",
    ),
    (
        &[1062],
        "the rows may differ only in a way that the collation ignores, or the dump has them twice; correct the rows or the key",
    ),
    (
        &[1064],
        "if the dump is of another engine or version, change this statement to what the cluster's version knows",
    ),
    (&[1067, 1292], "for zero dates, add SET sql_mode = ''; at the top of the dump"),
    (
        &[1075],
        "InnoDB needs an index that begins with the AUTO_INCREMENT column; add one to the table in the dump",
    ),
    (
        &[1100],
        "a table uses a sequence or another table that the dump does not lock; dump again with --skip-add-locks",
    ),
    (&[1305], "if the dump lacks its functions and procedures, dump again with --routines"),
    (
        &[1906, 3105],
        "the dump has values for a generated column; dump again without --compact, with the tool of the source's version",
    ),
    (&[1118], "change wide VARCHAR columns of this table to TEXT, or give it ROW_FORMAT=DYNAMIC"),
    (
        &[1115, 1273],
        "replace that name in the dump with one that this server has, such as utf8mb4_unicode_520_ci for a collation",
    ),
    (&[1231], "this version does not know that value; remove it from the statement"),
    (
        &[1366],
        "if the dump is not in UTF-8, name its character set at the top, such as SET NAMES latin1;",
    ),
    (
        &[1148, 2068, 3948, 4166],
        "a dump cannot read other files; dump the rows as INSERT statements",
    ),
    (
        &[6125],
        "since MySQL 8.4 a foreign key must refer to a unique key; in the dump, make that key unique or delete the foreign key",
    ),
];

/// Empties the cluster, and loads the dump as the cluster's user. Returns notes on what was left
/// out or changed.
pub(super) async fn load(node: &Node, dump: &Path, progress: &Progress) -> Result<Vec<String>> {
    let path = dump.to_owned();
    let file = tokio::task::spawn_blocking(move || DumpFile::open(&path, "--result-file"))
        .await
        .map_err(Error::internal)??;
    prepare_target(node).await?;
    let client = login::cluster_user_login(node).await?;
    let (printed, client_output) = io::pipe()?;
    let warnings = tokio::task::spawn_blocking(move || summarize_changed_values(printed));
    let upload = Upload {
        database: node.plan.accounts.user.database.clone().unwrap_or_default(),
        only_innodb: dialect(node).only_innodb || node.plan.peers.is_some(),
        was_utf16: matches!(file.encoding, Encoding::Utf16Le | Encoding::Utf16Be),
        client_output: Some(File::from(OwnedFd::from(client_output))),
    };
    let default_database = upload.database.clone();
    let only_innodb = upload.only_innodb;
    let loading = pipe::feed_client(
        node,
        &client,
        file.content,
        DumpFilter::for_upload(dialect(node).vendor, upload),
        progress,
    );
    let mut notes =
        cancellable(progress, "loading the dump", loading).await.map_err(with_advice)?.notes;
    notes.extend(warnings.await.map_err(Error::internal)??);
    let mut session = admin_session(node).await?.with_long_timeout();
    notes.extend(check_loaded_databases(&mut session, &default_database).await?);
    if only_innodb {
        require_only_innodb(&mut session).await?;
    }
    release_target(node).await?;
    Ok(notes)
}

/// Adds the advice for the error's code. The client prints an error as `ERROR 1146 (42S02) at line
/// 3: …`.
fn with_advice(error: Error) -> Error {
    let number = error
        .message
        .split("ERROR ")
        .nth(1)
        .and_then(|rest| rest.split(' ').next()?.parse::<u16>().ok());
    match ADVICE.iter().find(|(numbers, _)| number.is_some_and(|number| numbers.contains(&number)))
    {
        Some((_, advice)) => error.with_hint(*advice),
        None => error,
    }
}

/// Summarises the warnings about changed values in the client's output. Dumps turn strict mode off,
/// so the server only warns: `Warning (Code 1265): Data truncated …`.
fn summarize_changed_values(printed: impl Read) -> io::Result<Option<String>> {
    let mut printed = BufReader::new(printed);
    let mut line = vec![];
    let mut count = 0u64;
    let mut first = None;
    // The result of a `SELECT` in the dump may have lines of any length.
    while printed.by_ref().take(4096).read_until(b'\n', &mut line)? > 0 {
        let text = String::from_utf8_lossy(&line);
        if let Some((number, message)) =
            text.strip_prefix("Warning (Code ").and_then(|rest| rest.split_once("): "))
            && number.parse().is_ok_and(|number: u16| CHANGED_VALUE_WARNINGS.contains(&number))
        {
            count += 1;
            first.get_or_insert_with(|| sanitize_server_message(message));
        }
        line.clear();
    }
    Ok(first.map(|first| format!("the server warned {count} times that it changed what the dump has; the first warning: {first}")))
}

/// Returns a note if data arrived in other databases than the cluster's. Fails if nothing arrived.
async fn check_loaded_databases(
    session: &mut Session,
    default_database: &str,
) -> Result<Option<String>> {
    let used = format!(
        "SELECT TABLE_SCHEMA FROM information_schema.TABLES WHERE TABLE_SCHEMA {NOT_SYSTEM_DATABASE} \
         UNION SELECT ROUTINE_SCHEMA FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA {NOT_SYSTEM_DATABASE} ORDER BY 1"
    );
    let used: Vec<String> =
        session.rows(ACTION, &used).await?.into_iter().flatten().flatten().collect();
    if used.is_empty() {
        return Err(Error::invalid(
            "file",
            "the dump creates no table, view or routine; check that it is of the right database",
        ));
    }
    let others: Vec<String> =
        used.iter().filter(|name| *name != default_database).map(|name| sanitize(name)).collect();
    Ok((!others.is_empty()).then(|| {
        format!(
            "databases keep the names that the dump gives them: connect to {}",
            sanitize_server_message(&others.join(", "))
        )
    }))
}

/// Fails if a loaded table keeps its rows on disk with another storage engine than InnoDB.
async fn require_only_innodb(session: &mut Session) -> Result<()> {
    let other = format!(
        "SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME, ' (', ENGINE, ')') FROM information_schema.TABLES WHERE TABLE_SCHEMA {NOT_SYSTEM_DATABASE} \
         AND TABLE_TYPE = 'BASE TABLE' AND ENGINE NOT IN ('InnoDB', 'MEMORY', 'BLACKHOLE', 'FEDERATED') LIMIT 1"
    );
    let table = session.scalar(ACTION, &other).await?;
    if table.is_empty() {
        return Ok(());
    }
    let message = format!(
        "this cluster backs up or replicates InnoDB tables only, and would lack {}",
        sanitize(&table)
    );
    Err(Error::invalid("file", message)
        .with_hint("give that table ENGINE=InnoDB in the dump, or make a view of a MERGE table"))
}

/// Counts the tables and rows. It runs as the cluster's user, because that user could replace a
/// listed table with a view.
pub(super) async fn count_data(node: &Node) -> Result<MigratedData> {
    let mut session = cluster_session(node).await?;
    let tables_query = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME, ENGINE IN ('MRG_MyISAM', 'FEDERATED') FROM information_schema.TABLES \
         WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED') AND TABLE_SCHEMA {NOT_SYSTEM_DATABASE}"
    );
    let tables = session.rows(ACTION, &tables_query).await?;
    let mut rows = 0;
    for table in &tables {
        // Tables of those two engines have no rows of their own.
        let [Some(database), Some(name), has_no_own_rows] = table.as_slice() else { continue };
        if has_no_own_rows.as_deref() != Some("1") {
            let counted = session
                .scalar(
                    "counting rows",
                    &format!("SELECT COUNT(*) FROM {}.{}", ident(database), ident(name)),
                )
                .await?;
            rows += counted.parse::<u64>().map_err(Error::internal)?;
        }
    }
    Ok(MigratedData { tables: tables.len() as u64, rows: Some(rows), ..MigratedData::default() })
}
