//! Prepares and verifies restored files before the isolated instance starts, and verifies and
//! cleans them up after it has stopped.

use crate::{
    config::{auto_conf, cleaned, isolated_files, read_auto_conf},
    edition,
    error_classes::is_of_the_host,
    icu,
    tools::{ControlData, LONG, Tool},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files::{self, unblocked},
};
use mainstay_engine_support::{arg, give_to, last_words, private_file, remove_file, version_key};
use mainstay_model::{
    Error, ErrorCode,
    backup::{BackupMetadata, Check},
};

/// Directories the server wants to find and a storage may not have kept, being empty.
const DIRECTORIES: [&str; 18] = [
    "pg_commit_ts",
    "pg_dynshmem",
    "pg_logical",
    "pg_logical/mappings",
    "pg_logical/snapshots",
    "pg_multixact",
    "pg_notify",
    "pg_replslot",
    "pg_serial",
    "pg_snapshots",
    "pg_stat",
    "pg_stat_tmp",
    "pg_subtrans",
    "pg_tblspc",
    "pg_twophase",
    "pg_wal",
    "pg_wal/archive_status",
    "pg_xact",
];

/// Whether files have to be read for their checksums, or were found good while they were written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RereadFiles {
    All,
    No,
}

pub(crate) async fn prepare(
    node: &Node,
    facts: &BackupMetadata,
    reread: RereadFiles,
) -> Result<Vec<Check>> {
    let data = &node.paths.data;
    same_major(node, facts).await?;
    check_libraries(node, facts).await?;
    if !files::is_file(data.join("backup_label")) {
        // Without it the server starts happily and its data is corrupt.
        return Err(Error::integrity(format!(
            "{} has no backup_label, so the backup is not complete",
            data.display()
        )));
    }
    for dir in std::iter::once(data.clone()).chain(DIRECTORIES.iter().map(|d| data.join(d))) {
        node.put_dir(&dir).await?;
    }
    give_to(node, data).await?;
    for leftover in ["standby.signal", "postmaster.pid", "postmaster.opts"] {
        remove_file(&data.join(leftover)).await?;
    }
    let settings = cleaned(&read_auto_conf(data).await?);
    let files = vec![
        private_file(auto_conf(data), settings),
        private_file(data.join("recovery.signal"), String::new()),
    ];
    node.put_files(files).await?;
    Ok(vec![file_list(node, reread).await?])
}

pub(crate) async fn settle(node: &Node, reread: RereadFiles) -> Result<()> {
    let control = ControlData::read(node).await?;
    if control.state != "shut down" {
        let sentence = format!(
            "the restored data of {} was not shut down cleanly ({}); run its check again",
            node.plan.name, control.state
        );
        return Err(Error::conflict(ErrorCode::NotClean, sentence));
    }
    if control.data_checksums && reread == RereadFiles::All {
        page_checksums(node).await?;
    }
    let data = &node.paths.data;
    // Where a replay stopped must not stop it as a replica one day.
    let settings = cleaned(&read_auto_conf(data).await?);
    node.put_files(vec![private_file(auto_conf(data), settings)]).await?;
    let leftovers = [
        "recovery.signal",
        "standby.signal",
        "backup_label.old",
        "tablespace_map.old",
        "backup_manifest",
        "postmaster.opts",
    ];
    for file in leftovers.iter().map(|name| data.join(name)).chain(isolated_files(node)) {
        remove_file(&file).await?;
    }
    Ok(())
}

pub(crate) async fn check_libraries(node: &Node, facts: &BackupMetadata) -> Result<()> {
    icu::check_restore(node, facts)?;
    if let Some(edition) = edition::of(node) {
        edition.same_version(&node.installed, facts).await?;
    }
    Ok(())
}

/// Data files of one major version mean nothing to another.
async fn same_major(node: &Node, facts: &BackupMetadata) -> Result<()> {
    let found =
        unblocked::read_to_string(node.paths.data.join("PG_VERSION")).await.unwrap_or_default();
    let here =
        version_key(&node.installed.version).first().copied().unwrap_or_default().to_string();
    if found.trim() == here {
        return Ok(());
    }
    let sentence = format!(
        "the backup was made by PostgreSQL {}, but this node runs {}; choose a node with the same major version",
        facts.engine_version, node.installed.version
    );
    Err(Error::conflict(ErrorCode::VersionMismatch, sentence))
}

/// Every file's presence, size and checksum, and the log's own, by PostgreSQL's own tool.
async fn file_list(node: &Node, reread: RereadFiles) -> Result<Check> {
    let mut args = vec!["--quiet".into(), arg(&node.paths.data)];
    if reread == RereadFiles::No {
        args.insert(0, "--skip-checksums".into());
    }
    let out = Tool { name: "pg_verifybackup", args, env: vec![], stdin: vec![], timeout: LONG }
        .run(node)
        .await?;
    Ok(match out.status {
        0 if reread == RereadFiles::No => Check::new(
            "file_list",
            true,
            "all files have their checksums, and pg_verifybackup found them complete",
        ),
        0 => Check::new("file_list", true, "pg_verifybackup found all files unchanged"),
        1 if !is_of_the_host(&out.stderr) => Check::new("file_list", false, last_words(&out)),
        status => {
            let said = last_words(&out);
            return Err(Error::failed(
                ErrorCode::ToolFailed,
                format!("pg_verifybackup could not check the files (exit status {status}): {said}"),
            ));
        }
    })
}

/// Reads every page: what was damaged already when it was captured shows here at the latest.
async fn page_checksums(node: &Node) -> Result<()> {
    let args = vec!["--check".into(), "-D".into(), arg(&node.paths.data)];
    let out = Tool { name: "pg_checksums", args, env: vec![], stdin: vec![], timeout: LONG }
        .run(node)
        .await?;
    if out.status == 0 {
        return Ok(());
    }
    let said = last_words(&out);
    if !out.stderr.contains("checksum verification failed") {
        return Err(Error::failed(
            ErrorCode::ToolFailed,
            format!("pg_checksums could not check the pages (exit status {}): {said}", out.status),
        ));
    }
    Err(Error::integrity(format!(
        "damaged pages in the restored data of {}: {said}",
        node.plan.name
    )))
}
