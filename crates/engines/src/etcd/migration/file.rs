//! Migrates from a snapshot file: a temporary isolated server opens it, and its keys are then
//! copied as from any other source. That server accepts Mainstay's token for `root`, so the
//! snapshot's passwords are not needed.

use super::{compare::compare, copy::copy, keys::Store};
use crate::etcd::{
    api::probe,
    capture::SNAPSHOT_FILE,
    config,
    restore::{is_intact_snapshot, restore_snapshot},
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node, NodePaths},
    files,
    progress::Progress,
    runtime::{InstanceId, InstanceState},
    wait::Wait,
};
use mainstay_engine_support::{
    host_files,
    migrating::{open_decompressed, sanitize_server_message, unreadable},
    remove_dir,
    staged::SERVER_STALL_TIMEOUT,
};
use mainstay_model::{
    Error, ErrorCode, Sensitive, Time, backup::BackupMetadata, migration::MigrationCheck,
    node::EngineState,
};
use sha2::{Digest, Sha256};
use std::{io::Write, path::Path, time::Duration};

const SNAPSHOT_HINT: &str = "make a snapshot with `etcdctl snapshot save FILE`";
const NO_CHECKSUM: &str = "the file does not end with its checksum: it is damaged, cut off, or not a \
                           snapshot, such as a copy of member/snap/db";

/// Describes the temporary server. It has directories of its own, because its files and sockets
/// have the same names as the node's.
fn temporary_server(node: &Node) -> (Node, InstanceId) {
    let dir = node.paths.root.join("migration");
    // The path is resolved first, because the directory is created and removed without following
    // symbolic links.
    let sockets = host_files::canonicalize(&node.paths.sockets);
    let paths = NodePaths {
        root: node.paths.root.clone(),
        data: dir.join("data"),
        run: dir.clone(),
        log: dir,
        // The name is short, because the path of a Unix socket can have only 107 bytes.
        sockets: sockets.unwrap_or_else(|_| node.paths.sockets.clone()).join("m"),
    };
    let mut server = Node { paths, exposure: Exposure::Isolated, ..node.clone() };
    // The cluster's own quota may be too small for the file's history.
    server.plan.settings = [(config::QUOTA.to_string(), "8GB".to_string())].into();
    (server, InstanceId(format!("{}.migration", node.plan.id)))
}

/// Copies and compares the file's keys, and returns notes. The caller calls
/// [`remove_temporary_server`] afterwards.
pub(super) async fn load(node: &Node, dump: &Path, progress: &Progress) -> Result<Vec<String>> {
    let (server, instance) = temporary_server(node);
    for dir in [&server.paths.run, &server.paths.data, &server.paths.sockets] {
        node.put_dir(dir).await?;
    }
    let dump_path = dump.to_owned();
    let snapshot_path = server.paths.data.join(SNAPSHOT_FILE);
    let extract_progress = progress.clone();
    tokio::task::spawn_blocking(move || {
        decompress_snapshot(&dump_path, &snapshot_path, &extract_progress)
    })
    .await
    .map_err(Error::internal)??;
    progress.start_phase("opening the snapshot");
    restore_snapshot(&server, &BackupMetadata::default()).await?;
    start_server(&server, &instance).await?;
    let mut store = Store::Node(&server);
    let (keys, revision) = store.count_and_revision().await?;
    if keys == 0 {
        let reason = "the snapshot has no keys, so nothing was loaded";
        return Err(Error::invalid("file", reason).with_hint(SNAPSHOT_HINT));
    }
    progress.start_phase("copying the keys");
    copy(&mut store, node, progress).await?;
    progress.start_phase("comparing the keys");
    let mut notes = compare(&mut store, node, revision, progress).await?.notes;
    notes.extend(store.users_note().await);
    Ok(notes)
}

/// Decompresses the dump to `snapshot`, and verifies its checksum.
fn decompress_snapshot(dump: &Path, snapshot: &Path, progress: &Progress) -> Result<()> {
    let mut input = open_decompressed(dump)?;
    let mut output = files::create(snapshot)?;
    let mut buffer = vec![0; 1 << 20];
    loop {
        if progress.is_cancelled() {
            return Err(Error::conflict(ErrorCode::Cancelled, "the migration was cancelled"));
        }
        let length = input.read(&mut buffer).map_err(unreadable)?;
        if length == 0 {
            break;
        }
        output.write_all(&buffer[..length])?;
        progress.add(length as u64);
    }
    if is_intact_snapshot(snapshot)? {
        return Ok(());
    }
    Err(Error::invalid("file", NO_CHECKSUM).with_hint(SNAPSHOT_HINT))
}

/// Returns a failed check unless the dump ends with its checksum, as a snapshot does.
pub(super) fn check_snapshot(dump: &Path) -> Result<Vec<MigrationCheck>> {
    const CHECKSUM_BYTES: usize = 32;
    let failed = |finding: &str| vec![MigrationCheck::stop("dump", finding, SNAPSHOT_HINT)];
    let mut input = open_decompressed(dump)?;
    let mut hasher = Sha256::new();
    let mut buffer = vec![0; 1 << 20];
    // The last bytes are held back, because they may be the checksum.
    let mut tail: Vec<u8> = vec![];
    loop {
        match input.read(&mut buffer) {
            Ok(0) => break,
            Ok(length) => tail.extend_from_slice(&buffer[..length]),
            Err(e) => return Ok(failed(&unreadable(e).message)),
        }
        let content = tail.len().saturating_sub(CHECKSUM_BYTES);
        hasher.update(&tail[..content]);
        tail.drain(..content);
    }
    Ok(if hasher.finalize()[..] == tail[..] { vec![] } else { failed(NO_CHECKSUM) })
}

async fn start_server(server: &Node, instance: &InstanceId) -> Result<()> {
    let mut service = config::service(server, "existing");
    service.spec.restarts = 0;
    server.put_files(service.files).await?;
    server.runtime.ensure_running(instance, &service.spec).await?;
    let mut wait = Wait::new(SERVER_STALL_TIMEOUT, Duration::from_millis(50));
    while probe(server, Time::default()).await.state != EngineState::Ready {
        if server.runtime.inspect(instance).await?.state != InstanceState::Running
            || !wait.tick().await
        {
            let log = server.runtime.logs(instance, 2).await.unwrap_or_default().join(" | ");
            let version = &server.installed.version;
            let reason = format!(
                "etcd {version} cannot open this snapshot: {}",
                Sensitive(sanitize_server_message(&log))
            );
            return Err(Error::invalid("file", reason)
                .with_hint("use a cluster of the version that made it, or the running source"));
        }
    }
    Ok(())
}

/// Removes the temporary server and its files, including any that a crash has left.
pub(super) async fn remove_temporary_server(node: &Node) -> Result<()> {
    let (server, instance) = temporary_server(node);
    node.runtime.remove(&instance).await?;
    remove_dir(&server.paths.sockets).await?;
    remove_dir(&server.paths.run).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_that_ends_with_its_checksum_is_opened() {
        let dir = tempfile::tempdir().unwrap();
        let is_accepted = |content: &[u8]| {
            let dump = dir.path().join("dump");
            std::fs::write(&dump, content).unwrap();
            let snapshot = dir.path().join(SNAPSHOT_FILE);
            let is_loaded = decompress_snapshot(&dump, &snapshot, &Progress::default()).is_ok();
            assert_eq!(check_snapshot(&dump).unwrap().is_empty(), is_loaded);
            is_loaded
        };
        let mut intact = b"pages".to_vec();
        intact.extend_from_slice(&Sha256::digest(b"pages"));
        assert!(is_accepted(&intact));
        assert!(!is_accepted(&intact[..intact.len() - 1]));
        assert!(!is_accepted(b"pages"));
        intact[0] ^= 1;
        assert!(!is_accepted(&intact));
    }
}
