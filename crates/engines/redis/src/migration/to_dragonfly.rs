//! The parts of a migration that differ if the target, or also the source, is Dragonfly.
//!
//! A Dragonfly source has no `min-replicas-to-write`, and does not report all changed keys. So it
//! is copied once, while `CLIENT PAUSE` blocks its writers.
//!
//! To migrate an RDB file, a temporary Dragonfly server, the *reader*, loads the file. Its keys are
//! then copied as from any other source.

use super::login::{self, REPLY_TIMEOUT};
use crate::{
    connect::{Session, admin_session_with_timeout},
    dragonfly::{
        self, config,
        server::{info, keys_read, save},
    },
    info::Info,
    rdb::RdbVerifier,
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files::unblocked,
    migration::{MigrationPreflight, SourceDatabase},
    progress::Progress,
    runtime::{InstanceId, InstanceState, Signal},
};
use mainstay_engine_support::{
    migrating::sanitize_server_message, remove_file, staged::run_while_dir_grows,
};
use mainstay_model::{Error, OperationId, Sensitive, migration::MigrationCheck, text::pluralize};
use redis::cmd;
use std::{path::PathBuf, time::Duration};
use tokio::time::{sleep, timeout};

/// The state of a source whose writers are stopped by a pause.
pub(super) const PAUSED_STATE: &str = "paused";
pub(super) const UNPAUSE_COMMAND: &str = "CLIENT UNPAUSE";
/// `CLIENT PAUSE` needs a timeout, so it gets ten years.
const PAUSE_MILLISECONDS: u64 = 10 * 365 * 24 * 3600 * 1000;
/// A write that has no reply after this time is taken to be blocked by a pause.
const PAUSE_PROBE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn is_dragonfly_target(node: &Node) -> bool {
    node.plan.engine == dragonfly::NAME
}

/// Whether the source is Dragonfly. That needs a Dragonfly target: other engines cannot read its
/// values, and their checks refuse such a source.
pub(super) async fn is_dragonfly_source(node: &Node, source: &mut Session) -> Result<bool> {
    Ok(is_dragonfly_target(node) && source.info().await?.is_dragonfly())
}

/// Whether the source has one shard with all keys, as in Dragonfly's emulated cluster mode.
pub(super) async fn has_one_shard(source: &mut Session) -> Result<bool> {
    let text: String = source.query("counting the shards", cmd("CLUSTER").arg("INFO")).await?;
    Ok(Info::parse(&text).is("cluster_size", "1"))
}

/// Adds the checks of a source that is Dragonfly.
pub(super) async fn check_source(
    source: &mut Session,
    info: &Info,
    preflight: &mut MigrationPreflight,
) -> Result<()> {
    let version = sanitize_server_message(info.text("dragonfly_version").unwrap_or_default());
    preflight.checks.push(
        match source.query::<()>("reading a key", cmd("DUMP").arg(unused_key())).await {
            Ok(()) => MigrationCheck::ok("version", format!("the source is Dragonfly {version}")),
            Err(e) if e.is_transient() => return Err(e),
            Err(e) => {
                MigrationCheck::stop("reading", e.message, "give the user the rights ~* +@read")
            }
        },
    );
    // A pause of 0 ms blocks nothing, and tests the user's right to pause.
    match pause_for(source, 0).await {
        Ok(()) => preflight.source_state = Some(PAUSED_STATE.into()),
        Err(e) if e.is_transient() => return Err(e),
        Err(e) => preflight.checks.push(MigrationCheck::stop(
            "privileges",
            format!("writes at the source cannot be stopped: {}", e.message),
            "log in as a user with the right +client, or stop the applications and load an RDB file with --file",
        )),
    }
    preflight.checks.push(MigrationCheck::warning(
        "live replication",
        "Dragonfly does not report changed keys, so writes at the source wait from the start of the copy and get no answer",
        "stop the applications that write before you start",
    ));
    Ok(())
}

fn unused_key() -> String {
    format!("mainstay:{}", OperationId::new())
}

async fn pause_for(source: &mut Session, milliseconds: u64) -> Result<()> {
    source.query("pausing writes", cmd("CLIENT").arg("PAUSE").arg(milliseconds).arg("WRITE")).await
}

pub(super) async fn pause(source: &mut Session) -> Result<()> {
    pause_for(source, PAUSE_MILLISECONDS).await
}

pub(super) async fn unpause(source: &mut Session) -> Result<()> {
    source.query("allowing writes", cmd("CLIENT").arg("UNPAUSE")).await
}

/// Whether the source's writes are paused. `INFO` does not show that, so this tries a write that
/// changes nothing. The server blocks it before it checks the user's permissions, so a refusal also
/// means that the pause has ended.
pub(super) async fn is_paused(source: &SourceDatabase) -> Result<bool> {
    let mut session = login::session(source).await?;
    let write = cmd("UNLINK").arg(unused_key()).to_owned();
    match timeout(PAUSE_PROBE_TIMEOUT, session.query::<()>("trying a write", &write)).await {
        Ok(Err(e)) if e.is_transient() => Err(e),
        Ok(_) => Ok(false),
        Err(_elapsed) => Ok(true),
    }
}

/// Returns one note for each thing that the source has and Dragonfly does not get.
pub(super) async fn left_out_notes(
    source: &mut Session,
    source_info: &Info,
    target_info: &Info,
) -> Result<Vec<String>> {
    let mut notes = vec![];
    if let Some(functions) = source_info.number::<u64>("number_of_functions").filter(|n| *n > 0) {
        let functions = pluralize(functions, "function");
        notes.push(format!("Dragonfly has no FUNCTION, so the cluster lacks {functions}"));
    }
    let evicts =
        |info: &Info| info.text("maxmemory_policy").is_some_and(|policy| policy != "noeviction");
    if evicts(source_info) && !evicts(target_info) {
        notes.push(
            "the source evicts keys at its memory limit; the cluster refuses writes there, unless cache_mode is on"
                .into(),
        );
    }
    let events = cmd("CONFIG").arg("GET").arg("notify-keyspace-events").to_owned();
    if query_list(source, &events).await?.last().is_some_and(|events| !events.is_empty()) {
        notes.push("the source sends keyspace notifications, and the cluster does not".into());
    }
    let indexes = query_list(source, &cmd("FT._LIST")).await?;
    if !indexes.is_empty() {
        let names = sanitize_server_message(&indexes.join(", "));
        notes.push(format!("search indexes are not copied; create them with FT.CREATE: {names}"));
    }
    Ok(notes)
}

/// Runs a command that returns a list. The list is empty if the source lacks the command or does
/// not allow it.
async fn query_list(source: &mut Session, command: &redis::Cmd) -> Result<Vec<String>> {
    match source.query("looking for what is not copied", command).await {
        Err(e) if !e.is_transient() => Ok(vec![]),
        reply => reply,
    }
}

/// Saves a snapshot, because Dragonfly has no append-only file and a crash would undo the
/// migration. Does nothing for other engines.
pub(super) async fn save_if_dragonfly(node: &Node, progress: &Progress) -> Result<()> {
    if !is_dragonfly_target(node) {
        return Ok(());
    }
    run_while_dir_grows(save(node, config::SNAPSHOT_PREFIX), &node.paths.data, progress).await
}

/// Returns the path at which the temporary server looks for an RDB file.
pub(super) fn rdb_path(reader: &Node) -> PathBuf {
    reader.paths.data.join(format!("{}.rdb", config::BACKUP_PREFIX))
}

/// Refuses the files of which Dragonfly would load a part, or damaged values, without an error.
pub(super) fn validate_file(verifier: &RdbVerifier) -> Result<()> {
    let message = if verifier.has_field("shard-id") {
        "the file is one of several .dfs files of a snapshot; make a single file with SAVE RDB"
    } else if verifier.is_damaged_before_marker() {
        "the file is not a complete RDB file: its checksum is wrong; make it again"
    } else {
        return Ok(());
    };
    Err(Error::invalid("file", message))
}

/// Starts the temporary server. Returns a session once it has loaded the file, and the number of
/// keys that had expired. If the server stalls, so does `progress`, and the operation then ends the
/// wait.
pub(super) async fn start_reader(
    reader: &Node,
    instance: &InstanceId,
    progress: &Progress,
    notes: &mut Vec<String>,
) -> Result<(Session, u64)> {
    config::write_role(reader, None).await?;
    let mut service = config::service(reader);
    // With any other signal, the server would write all data to disk once more.
    service.spec.stop_signal = Signal::Kill;
    service.spec.log_file = reader.paths.log.join("migration.log");
    remove_file(&service.spec.log_file).await?;
    reader.put_files(service.files).await?;
    reader.runtime.ensure_running(instance, &service.spec).await?;
    let mut reported_bytes: u64 = 0;
    loop {
        let is_running = reader.runtime.inspect(instance).await?.state == InstanceState::Running;
        let log = unblocked::read(&service.spec.log_file).await.unwrap_or_default();
        let log = String::from_utf8_lossy(&log).into_owned();
        if !is_running {
            return Err(load_error(reader, &log));
        }
        if let Ok(mut session) = admin_session_with_timeout(reader, REPLY_TIMEOUT).await
            && let Ok(info) = info(&mut session).await
        {
            // A server whose load has failed also reports `loading:0`, just before it exits.
            if let Some(read) = keys_read(&log).filter(|_| info.is("loading", "0")) {
                notes.extend(skipped_module_data(&log)?);
                return Ok((session, read.saturating_sub(info.keys())));
            }
            let used_bytes =
                info.number("used_memory").unwrap_or(reported_bytes).max(reported_bytes);
            progress.add(used_bytes - std::mem::replace(&mut reported_bytes, used_bytes));
        }
        sleep(Duration::from_millis(50)).await;
    }
}

fn load_error(reader: &Node, log: &str) -> Error {
    let reason =
        log.lines().rfind(|line| line.contains("Rdb load failed")).or(log.lines().next_back());
    let message = format!(
        "Dragonfly {} cannot load this file: {}",
        reader.installed.version,
        Sensitive(sanitize_server_message(reason.unwrap_or("its log is empty")))
    );
    Error::invalid("file", message).with_hint(
        "it reads no functions, no hashes of Redis or Valkey with expiring fields, and no format above RDB 12, such as Valkey 9's",
    )
}

/// Finds in the log the data of modules that the server has skipped, which it reports nowhere else.
/// A skipped key is an error, and other data a note.
fn skipped_module_data(log: &str) -> Result<Option<String>> {
    let after =
        |words: &str| Some(sanitize_server_message(log.split_once(words)?.1.lines().next()?));
    if let Some(kind) = after("Skipping key with unsupported module type: ") {
        let message = format!("the file has keys of the type {kind}, which Dragonfly cannot load");
        return Err(
            Error::invalid("file", message).with_hint("delete them, and make the file again")
        );
    }
    Ok(after("Skipping data for module ")
        .map(|module| format!("data of modules, such as indexes, is not loaded: {module}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_server_skips_is_not_lost_in_silence() {
        let line = |words: &str| format!("W0101 rdb_load.cc:1] {words}\nI0101 Load finished\n");
        assert_eq!(skipped_module_data(&line("Loading")).unwrap(), None);
        let index =
            skipped_module_data(&line("WARNING: Skipping data for module ft_index0")).unwrap();
        assert!(index.unwrap().ends_with(": ft_index0"));
        let key =
            skipped_module_data(&line("Skipping key with unsupported module type: TSDB-TYPE"));
        assert!(key.unwrap_err().message.contains("type TSDB-TYPE,"));
    }
}
