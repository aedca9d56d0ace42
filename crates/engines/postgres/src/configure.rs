//! Applies settings to a running node: writes the configuration files, reloads them, and checks
//! which changes need a restart. It also reads the settings, sets up the trusted extensions, and
//! does the work that follows each start.

use crate::{
    cells::Cells,
    config::{config_files, with_trusted_extensions},
    connect::{Session, connect_admin, connect_without_options, sql},
    current_settings::{self, pending_restart},
    edition,
    extensions::{enforcement, upkeep},
    parameters::custom,
    replicate::drop_stale_slots,
    standby_limits::with_required_limits,
    trusted::{self, CompareFiles},
};
use mainstay_drivers::{
    Result,
    engine::{ConfigureOutcome, Exposure, Node},
    files,
    runtime::FileSpec,
    wait::Wait,
};
use mainstay_model::Error;
use std::{collections::BTreeMap, time::Duration};

pub(super) async fn configure(node: &Node) -> Result<ConfigureOutcome> {
    let session = connect_admin(node).await?;
    let changed: Vec<FileSpec> = config_files(&with_required_limits(node).await?)
        .into_iter()
        .filter(differs_on_disk)
        .collect();
    let is_unchanged = changed.is_empty();
    if !is_unchanged {
        apply_files(node, &session, changed).await?;
    }
    custom::allow_chosen(node).await?;
    upkeep::apply_settings(node).await?;
    enforcement::apply(node).await?;
    let pending = pending_restart(&session, node)
        .await
        .map_err(sql("reading which settings need a restart"))?;
    match (!pending.is_empty(), is_unchanged) {
        (true, _) => Ok(ConfigureOutcome::RestartNeeded),
        (false, true) => Ok(ConfigureOutcome::Unchanged),
        (false, false) => Ok(ConfigureOutcome::Reloaded),
    }
}

/// Writes the changed files and reloads them. If the server rejects a value, the old files are put
/// back: the server would only log the error and keep the old value, and then fail at its next
/// start.
async fn apply_files(node: &Node, session: &Session, changed: Vec<FileSpec>) -> Result<()> {
    let read_old =
        |file: &FileSpec| Some(FileSpec { content: files::read(&file.path).ok()?, ..file.clone() });
    let old_files: Vec<FileSpec> = changed.iter().filter_map(read_old).collect();
    node.put_files(changed).await?;
    reload(session).await?;
    let Some((name, value)) = rejected_setting(session).await? else { return Ok(()) };
    node.put_files(old_files).await?;
    reload(session).await?;
    let message = format!(
        "PostgreSQL {} does not accept {name} = {value}; nothing was changed",
        node.installed.version
    );
    Err(Error::invalid(&name, message))
}

/// Returns the name and value of the first setting that the server has rejected. Settings that wait
/// for a restart do not count. If such a setting was removed from the file, its row has neither a
/// name nor a file, and is skipped too.
async fn rejected_setting(session: &Session) -> Result<Option<(String, String)>> {
    const REJECTED: &str = "
SELECT coalesce(f.name, f.sourcefile), coalesce(f.setting, f.error) FROM pg_file_settings f
 WHERE f.error IS NOT NULL AND coalesce(f.name, f.sourcefile) IS NOT NULL
   AND NOT EXISTS (SELECT FROM pg_settings s WHERE s.name = f.name AND s.pending_restart)
 ORDER BY f.seqno LIMIT 1";
    let row = session
        .query_opt(REJECTED, &[])
        .await
        .map_err(sql("reading which settings were rejected"))?;
    row.map(|row| Ok((row.cell(0)?, row.cell(1)?))).transpose()
}

/// Sets up the trusted extensions on a running server. Writes only what is missing.
pub(super) async fn trust_extensions(node: &Node, compare: CompareFiles) -> Result<()> {
    trusted::copy_files(node, compare).await?;
    let Some(main) = with_trusted_extensions(node).await? else { return Ok(()) };
    node.put_files(vec![main]).await?;
    reload(&connect_admin(node).await?).await
}

pub(super) fn differs_on_disk(file: &FileSpec) -> bool {
    files::read(&file.path).ok().as_ref() != Some(&file.content)
}

/// Reloads the configuration, and waits until this session's backend has read it. The session then
/// knows which settings need a restart.
pub(super) async fn reload(session: &Session) -> Result<()> {
    const LOAD_TIME: &str = "SELECT extract(epoch FROM pg_conf_load_time())::float8";
    let action = "reloading the configuration";
    let before: f64 = session.query_one_scalar(LOAD_TIME, &[]).await.map_err(sql(action))?;
    session.batch_execute("SELECT pg_reload_conf()").await.map_err(sql(action))?;
    let mut wait = Wait::new(Duration::from_secs(5), Duration::from_millis(10));
    loop {
        let loaded_at: f64 = session.query_one_scalar(LOAD_TIME, &[]).await.map_err(sql(action))?;
        if loaded_at > before {
            return Ok(());
        }
        if !wait.tick().await {
            return Err(Error::timed_out(
                "PostgreSQL did not reload its configuration within 5 s; check its log",
            ));
        }
    }
}

pub(super) async fn read_settings(node: &Node) -> Result<BTreeMap<String, String>> {
    current_settings::read_all(&connect_without_options(node).await?, node)
        .await
        .map_err(sql("reading its settings"))
}

/// Runs after each start. A replica drops the slots that it had as a primary. A primary updates its
/// engine's own extension, such as TimescaleDB, and replicas get that update with the WAL.
pub(super) async fn after_start(node: &Node) -> Result<()> {
    upkeep::after_start(node).await?;
    // An isolated instance, such as that of a restore test, gets no trusted extensions here.
    if node.exposure == Exposure::Served
        && let Err(e) = trust_extensions(node, CompareFiles::All).await
    {
        tracing::warn!("owners cannot create all extensions on {} yet: {e}", node.plan.name);
    }
    let session = connect_admin(node).await?;
    let is_replica: bool = session
        .query_one_scalar("SELECT pg_is_in_recovery()", &[])
        .await
        .map_err(sql("reading the role of the server"))?;
    custom::allow_chosen(node).await?;
    match edition::for_node(node) {
        _ if is_replica => drop_stale_slots(&session).await?,
        Some(edition) => edition.update(node).await?,
        None => {}
    }
    enforcement::apply(node).await
}
