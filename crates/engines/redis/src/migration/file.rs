//! Migrates from an RDB file: a temporary isolated server loads it, and its keys are then copied as
//! from any other source.
//!
//! That temporary server is called the *reader*.

use super::{
    copy::Copy,
    login::REPLY_TIMEOUT,
    to_dragonfly,
    verify::{ComparisonPass, compare_counts},
};
use crate::{
    config::{isolated_files, service},
    connect::{Session, admin_session_with_timeout},
    flavour::Flavour,
    key_counts::hashes_not_loaded,
    keydb::member_expiry_warning,
    names::DUMP_FILE,
    rdb::{NO_CHECKSUM, RdbVerifier, starts_with_magic},
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node, NodePaths},
    files::{self, unblocked},
    progress::Progress,
    runtime::{InstanceId, InstanceState},
};
use mainstay_engine_support::{
    chown_to_node_user,
    migrating::{open_decompressed, sanitize_server_message, unreadable},
    remove_dir, remove_file,
};
use mainstay_model::{Error, Sensitive, migration::MigrationCheck, text::pluralize};
use std::{
    io::{Read, Write},
    path::Path,
    time::Duration,
};

const RDB_FILE_HINT: &str =
    "make an RDB file from the server that has the data: redis-cli --rdb dump.rdb";

/// Returns a failed check if the dump does not begin like an RDB file.
pub(super) fn check_kind(dump: &Path) -> Result<Vec<MigrationCheck>> {
    let mut head = vec![];
    let detail = match open_decompressed(dump)?.take(16).read_to_end(&mut head) {
        Ok(_) if starts_with_magic(&head) => return Ok(vec![]),
        Ok(_) if head.starts_with(b"*") => {
            "the file is an append-only file, and only RDB files are loaded".into()
        }
        Ok(_) => "the file is not an RDB file".into(),
        Err(e) => unreadable(e).message,
    };
    Ok(vec![MigrationCheck::stop("dump", detail, RDB_FILE_HINT)])
}

/// Returns the node and the instance ID of the temporary server that loads the file.
fn reader_instance(node: &Node) -> (Node, InstanceId) {
    let paths = NodePaths { data: node.paths.root.join("migration"), ..node.paths.clone() };
    (
        Node { paths, exposure: Exposure::Isolated, ..node.clone() },
        InstanceId(format!("{}.migration", node.plan.id)),
    )
}

/// Loads the dump into the reader, copies its keys to `node` and compares them. Returns notes for
/// the user. The caller removes the reader afterwards, with [`remove_reader`].
pub(super) async fn load(
    flavour: &Flavour,
    node: &Node,
    dump: &Path,
    progress: &Progress,
) -> Result<Vec<String>> {
    remove_reader(node).await?;
    let (reader, instance) = reader_instance(node);
    node.put_dir(&reader.paths.data).await?;
    let is_dragonfly = to_dragonfly::is_dragonfly_target(node);
    let snapshot = if is_dragonfly {
        to_dragonfly::rdb_path(&reader)
    } else {
        reader.paths.data.join(DUMP_FILE)
    };
    let dump_path = dump.to_owned();
    let snapshot_path = snapshot.clone();
    let unpack_progress = progress.clone();
    let mut notes = tokio::task::spawn_blocking(move || {
        unpack(&dump_path, &snapshot_path, is_dragonfly, &unpack_progress)
    })
    .await
    .map_err(Error::internal)??;
    notes.extend(member_expiry_warning(snapshot).await?);
    chown_to_node_user(node, &reader.paths.data).await?;
    let (session, expired) = if is_dragonfly {
        to_dragonfly::start_reader(&reader, &instance, progress, &mut notes).await?
    } else {
        start_reader(flavour, &reader, &instance, progress).await?
    };
    let mut copy = Copy::connect(session, node).await?;
    let mut pass = ComparisonPass::default();
    notes.extend(
        (expired > 0).then(|| format!("{} of the file had expired", pluralize(expired, "key"))),
    );
    copy.copy_once(progress).await?;
    copy.compare_all(&mut pass, progress).await?;
    let file = copy.source.session.info().await?;
    let cluster = copy.target.session.info().await?;
    compare_counts(&file, &cluster, None)?;
    if cluster.keys() == 0 && cluster.number::<u64>("number_of_functions").unwrap_or(0) == 0 {
        let reason =
            if expired > 0 { "all keys of the file have expired" } else { "the file has no keys" };
        return Err(Error::invalid("file", format!("{reason}, so nothing was loaded"))
            .with_hint(RDB_FILE_HINT));
    }
    Ok([notes, pass.notes()].concat())
}

/// Returns a session once the server has loaded the file, and the number of keys that had expired.
async fn start_reader(
    flavour: &Flavour,
    reader: &Node,
    instance: &InstanceId,
    progress: &Progress,
) -> Result<(Session, u64)> {
    let service = service(flavour, reader);
    reader.put_files(service.files).await?;
    reader.runtime.ensure_running(instance, &service.spec).await?;
    let mut session = wait_until_loaded(reader, instance, progress).await?;
    let file = session.info().await?;
    let log = unblocked::read(&service.spec.log_file).await.unwrap_or_default();
    let expired = file.number::<u64>("rdb_last_load_keys_expired").unwrap_or(0)
        + hashes_not_loaded(&String::from_utf8_lossy(&log));
    Ok((session, expired))
}

/// Decompresses the dump to `snapshot` and verifies it. Returns warnings about the file.
fn unpack(
    dump: &Path,
    snapshot: &Path,
    is_for_dragonfly: bool,
    progress: &Progress,
) -> Result<Vec<String>> {
    let mut input = open_decompressed(dump)?;
    let mut output = files::create(snapshot)?;
    let mut verifier = RdbVerifier::default();
    let mut buffer = vec![0; 1 << 20];
    loop {
        let piece = input.read(&mut buffer).map(|n| &buffer[..n]).map_err(unreadable)?;
        if piece.is_empty() || progress.is_cancelled() {
            break;
        }
        verifier.feed(piece);
        output.write_all(piece)?;
        progress.add(piece.len() as u64);
    }
    if is_for_dragonfly {
        to_dragonfly::validate_file(&verifier)?;
    }
    // The first arm that matches decides. A file that ends with the marker of a diskless transfer
    // fails the verdict, but is accepted, as the server loads it.
    let note = match verifier.verdict() {
        Err(_) if verifier.is_aof_base() => {
            let reason = "the file is an append-only file, and only RDB files are loaded; start a server with it";
            return Err(Error::invalid("file", reason).with_hint(RDB_FILE_HINT));
        }
        Ok(_) if verifier.is_aof_base() => {
            "the file is the base of an append-only file, so it lacks the writes in the .incr.aof files beside it"
        }
        Err(NO_CHECKSUM) => {
            "the file has no checksum, so damage within its values cannot be noticed"
        }
        Err(reason) if !verifier.ends_with_marker() => {
            return Err(Error::invalid(
                "file",
                format!("the file is not a complete RDB file: {reason}"),
            )
            .with_hint(RDB_FILE_HINT));
        }
        _ => return Ok(vec![]),
    };
    Ok(vec![note.into()])
}

/// Waits until the server has loaded the file, and returns a session. If the server stalls, so does
/// `progress`, and the operation then ends the wait.
async fn wait_until_loaded(
    reader: &Node,
    instance: &InstanceId,
    progress: &Progress,
) -> Result<Session> {
    let mut reported_bytes = 0;
    while reader.runtime.inspect(instance).await?.state == InstanceState::Running {
        if let Ok(mut session) = admin_session_with_timeout(reader, REPLY_TIMEOUT).await {
            let info = session.info().await?;
            if info.is("loading", "0") {
                return Ok(session);
            }
            let loaded_bytes =
                info.number("loading_loaded_bytes").unwrap_or(reported_bytes).max(reported_bytes);
            progress.add(loaded_bytes - std::mem::replace(&mut reported_bytes, loaded_bytes));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let log = reader.runtime.logs(instance, 8).await.unwrap_or_default();
    let warnings: Vec<&str> =
        log.iter().filter_map(|line| Some(line.split_once(" # ")?.1)).collect();
    let message = format!(
        "version {} cannot load this file: {}",
        reader.installed.version,
        Sensitive(sanitize_server_message(&warnings.join("; ")))
    );
    Err(Error::invalid("file", message).with_hint(
        "use the engine and version that wrote it: Valkey cannot read files of Redis 7.4 and later, nor Redis those of Valkey 9",
    ))
}

/// Removes the temporary server and its files, also those that a crash has left.
pub(super) async fn remove_reader(node: &Node) -> Result<()> {
    let (reader, instance) = reader_instance(node);
    node.runtime.remove(&instance).await?;
    for file in isolated_files(&reader) {
        remove_file(&file).await?;
    }
    remove_dir(&reader.paths.data).await
}
