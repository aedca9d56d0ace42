//! Applies settings to a running node: writes the configuration files, reloads them, and checks
//! which changes need a restart.

use crate::{
    cells::Cells,
    config::{config_files, with_trusted_extensions},
    connect::{Session, admin, as_configured, sql},
    current_settings::{self, waiting},
    edition,
    replicate::drop_stale_slots,
    standby_limits::startable,
    trusted::{self, Compare},
};
use mainstay_drivers::{
    Result,
    engine::{ConfigureOutcome, Exposure, Node},
    files,
    runtime::FileSpec,
};
use mainstay_model::Error;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};

pub(super) async fn configure(node: &Node) -> Result<ConfigureOutcome> {
    let session = admin(node).await?;
    let changed: Vec<FileSpec> =
        config_files(&startable(node).await?).into_iter().filter(differs).collect();
    let unchanged = changed.is_empty();
    if !unchanged {
        take_over(node, &session, changed).await?;
    }
    let waiting =
        waiting(&session, node).await.map_err(sql("reading which settings need a restart"))?;
    match (!waiting.is_empty(), unchanged) {
        (true, _) => Ok(ConfigureOutcome::RestartNeeded),
        (false, true) => Ok(ConfigureOutcome::Unchanged),
        (false, false) => Ok(ConfigureOutcome::Reloaded),
    }
}

/// A value the server does not take it only writes into its log, goes on with the old one, and does
/// not start with it any more. So it is asked, and the old files come back where it says no.
async fn take_over(node: &Node, session: &Session, changed: Vec<FileSpec>) -> Result<()> {
    let old = |f: &FileSpec| Some(FileSpec { content: files::read(&f.path).ok()?, ..f.clone() });
    let before: Vec<FileSpec> = changed.iter().filter_map(old).collect();
    node.put_files(changed).await?;
    reload(session).await?;
    let Some((name, value)) = refused(session).await? else { return Ok(()) };
    node.put_files(before).await?;
    reload(session).await?;
    let sentence = format!(
        "PostgreSQL {} does not accept {name} = {value}; nothing was changed",
        node.installed.version
    );
    Err(Error::invalid(&name, sentence))
}

/// The first setting in the files that the server did not take, for another reason than that it
/// waits for a restart. A setting that was removed and waits for a restart has a row without name
/// and file.
async fn refused(session: &Session) -> Result<Option<(String, String)>> {
    const REFUSED: &str = "
SELECT coalesce(f.name, f.sourcefile), coalesce(f.setting, f.error) FROM pg_file_settings f
 WHERE f.error IS NOT NULL AND coalesce(f.name, f.sourcefile) IS NOT NULL
   AND NOT EXISTS (SELECT FROM pg_settings s WHERE s.name = f.name AND s.pending_restart)
 ORDER BY f.seqno LIMIT 1";
    let row = session
        .query_opt(REFUSED, &[])
        .await
        .map_err(sql("reading which settings were rejected"))?;
    row.map(|row| Ok((row.cell(0)?, row.cell(1)?))).transpose()
}

/// On a running server. Writes only what is missing.
pub(super) async fn trust_extensions(node: &Node, compare: Compare) -> Result<()> {
    trusted::copy_files(node, compare).await?;
    let Some(main) = with_trusted_extensions(node).await? else { return Ok(()) };
    node.put_files(vec![main]).await?;
    reload(&admin(node).await?).await
}

pub(super) fn differs(file: &FileSpec) -> bool {
    files::read(&file.path).ok().as_ref() != Some(&file.content)
}

/// Returns when this session's own process has read the files, which then knows what is pending.
pub(super) async fn reload(session: &Session) -> Result<()> {
    const LOADED: &str = "SELECT extract(epoch FROM pg_conf_load_time())::float8";
    let doing = "reloading the configuration";
    let before: f64 = session.query_one_scalar(LOADED, &[]).await.map_err(sql(doing))?;
    session.batch_execute("SELECT pg_reload_conf()").await.map_err(sql(doing))?;
    let deadline = Instant::now() + Duration::from_secs(5);
    while Instant::now() < deadline {
        let now: f64 = session.query_one_scalar(LOADED, &[]).await.map_err(sql(doing))?;
        if now > before {
            return Ok(());
        }
        sleep(Duration::from_millis(10)).await;
    }
    Err(Error::timed_out("PostgreSQL did not reload its configuration within 5 s; check its log"))
}

pub(super) async fn settings(node: &Node) -> Result<BTreeMap<String, String>> {
    current_settings::settings(&as_configured(node).await?, node)
        .await
        .map_err(sql("reading its settings"))
}

/// After a start: a node that is a replica now has no replicas of its own, and gets an update of
/// its edition from the primary.
pub(super) async fn started(node: &Node) -> Result<()> {
    if node.exposure == Exposure::Served
        && let Err(e) = trust_extensions(node, Compare::All).await
    {
        tracing::warn!("owners cannot create all extensions on {} yet: {e}", node.plan.name);
    }
    let session = admin(node).await?;
    let replica: bool = session
        .query_one_scalar("SELECT pg_is_in_recovery()", &[])
        .await
        .map_err(sql("reading the role of the server"))?;
    match edition::of(node) {
        _ if replica => drop_stale_slots(&session).await,
        Some(edition) => edition.update(node).await,
        None => Ok(()),
    }
}
