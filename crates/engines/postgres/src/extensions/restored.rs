//! Inspects the extensions of restored data in its isolated instance, and adapts them to the new
//! cluster and host. It also deletes the jobs of pg_cron from a masked copy.

use super::{
    offered::{self, CRON},
    parameters::{CRON_DATABASE, LAUNCH_JOBS},
    permissions::PERMISSIONS,
    server::cron_database,
    upkeep::load_hints_sql,
};
use crate::{
    cells::Cells,
    collations::databases_and_templates,
    connect::{Session, cluster_database, connect_admin_to, literal, sql},
    edition,
    edition::TIMESCALE_WORKERS,
    names::Name,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    Message,
    backup::{BackupMetadata, Check, EXTENSIONS_CHECK, NeededSetting},
    error::sanitize,
    text::pluralize,
};
use std::collections::BTreeSet;

const ACTION: &str = "looking at the restored extensions";

/// Keeps the trigger of `cron.job` from running, as it needs a library that the host may lack.
const WITHOUT_TRIGGER: &str = "SET LOCAL session_replication_role = replica";

/// Gives pg_cron's jobs the new names of the cluster's user and database. Returns checks for the
/// extensions that this host lacks, and for those that run jobs or contact other servers.
pub(crate) async fn check(node: &Node, metadata: &BackupMetadata) -> Result<Vec<Check>> {
    let mut created = BTreeSet::new();
    let mut cron_databases = vec![];
    let mut jobs = 0_i64;
    let mut timescale_jobs = 0_i64;
    for database in databases_and_templates(node).await? {
        let Some(session) = connect_admin_to(node, &database).await? else { continue };
        let names = created_names(&session).await?;
        if names.iter().any(|name| name == CRON) {
            jobs += rename_in_jobs(node, &session, metadata).await?;
            cron_databases.extend(database.as_str().map(String::from));
        }
        if edition::for_node(node).is_some() && names.iter().any(|name| name == "timescaledb") {
            timescale_jobs += count_timescale_jobs(&session).await?;
        }
        // The database may be set to load pg_hint_plan, which fails every login if this host lacks
        // the library. This statement corrects the setting.
        session.batch_execute(&load_hints_sql(node)).await.map_err(sql(ACTION))?;
        created.extend(names);
    }
    let mut checks: Vec<Check> = created.iter().filter_map(|name| missing(node, name)).collect();
    checks.extend(follow_cron_database(node, metadata, &cron_databases));
    if jobs > 0 {
        let detail = format!("the data has {} of pg_cron", pluralize(jobs, "job"));
        checks.push(off_in_copies("jobs", detail, LAUNCH_JOBS, "off"));
    }
    if timescale_jobs > 0 {
        let detail = format!("the data has {} of TimescaleDB", pluralize(timescale_jobs, "job"));
        checks.push(off_in_copies("timescaledb", detail, TIMESCALE_WORKERS, "0"));
    }
    for permission in PERMISSIONS.iter().filter(|p| p.connects && created.contains(p.extension)) {
        let name = permission.extension;
        let detail = format!("the data can contact other servers through {name}");
        checks.push(off_in_copies(name, detail, permission.setting, "off"));
        if permission.decision(&node.plan).is_none() {
            let allow = permission.grant_action(&node.plan);
            let detail = format!("the data has {name}, which works only after {allow}");
            checks.push(Check::skipped(EXTENSIONS_CHECK, Message::new(detail, [allow])));
        }
    }
    Ok(checks)
}

async fn created_names(session: &Session) -> Result<Vec<String>> {
    const CREATED: &str = "SELECT textsend(extname::text) FROM pg_extension";
    let rows = session.query(CREATED, &[]).await.map_err(sql(ACTION))?;
    rows.iter().map(|row| Ok(Name::new(row.cell(0)?).to_string())).collect()
}

/// Replaces the backup's names of the user and the database in pg_cron's tables, and returns the
/// number of jobs.
async fn rename_in_jobs(node: &Node, session: &Session, metadata: &BackupMetadata) -> Result<i64> {
    let user = node.plan.accounts.user.user.as_str();
    let renames = [("role", "username", user), ("database", "database", cluster_database(node))];
    for (kind, column, new) in renames {
        let Some(old) = metadata.names.get(kind).filter(|old| *old != new) else { continue };
        let update = |table: &str| {
            format!(
                "UPDATE cron.{table} SET {column} = {} WHERE {column} = {}",
                literal(new),
                literal(old)
            )
        };
        let statements =
            format!("{WITHOUT_TRIGGER}; {}; {}", update("job"), update("job_run_details"));
        session.batch_execute(&statements).await.map_err(sql(ACTION))?;
    }
    count_jobs(session).await
}

async fn count_jobs(session: &Session) -> Result<i64> {
    let count = session.query_one_scalar("SELECT count(*) FROM cron.job", &[]).await;
    count.map_err(sql("counting the jobs of pg_cron"))
}

/// Counts the scheduled jobs of users. TimescaleDB's own have IDs below 1000.
async fn count_timescale_jobs(session: &Session) -> Result<i64> {
    const JOBS: &str =
        "SELECT count(*) FROM timescaledb_information.jobs WHERE job_id >= 1000 AND scheduled";
    session.query_one_scalar(JOBS, &[]).await.map_err(sql("counting the jobs of TimescaleDB"))
}

fn missing(node: &Node, name: &str) -> Option<Check> {
    if offered::is_installed(node, name) {
        return None;
    }
    let hint = offered::find(name)
        .map_or_else(|| "install its package".into(), |offered| offered.install_hint(node));
    let detail = format!(
        "the data has the extension {}, which this host lacks, so whatever uses it fails: {hint}",
        sanitize(name)
    );
    Some(Check::skipped(EXTENSIONS_CHECK, detail))
}

/// Returns a check that corrects `cron.database_name`, if that does not name the database that has
/// pg_cron. `found` lists the databases with the extension.
fn follow_cron_database(node: &Node, metadata: &BackupMetadata, found: &[String]) -> Option<Check> {
    let own = cluster_database(node);
    let current = cron_database(node);
    let was_renamed = metadata.names.get("database").is_some_and(|old| old == current);
    let wanted = found.first().map(String::as_str).or(was_renamed.then_some(own))?;
    if wanted == current || found.iter().any(|database| database == current) {
        return None;
    }
    let setting = NeededSetting {
        name: CRON_DATABASE.into(),
        value: (wanted != own).then(|| wanted.into()),
        only_in_copies: false,
    };
    let detail = format!("pg_cron uses the database {}", sanitize(wanted));
    Some(Check { setting: Some(Box::new(setting)), ..Check::new(CRON, true, detail) })
}

/// Returns a passed check that sets `name` to `off` if the data becomes a copy of its cluster.
fn off_in_copies(check: &str, detail: String, name: &str, off: &str) -> Check {
    let setting =
        NeededSetting { name: name.into(), value: Some(off.into()), only_in_copies: true };
    Check { setting: Some(Box::new(setting)), ..Check::new(check, true, detail) }
}

/// Deletes the jobs of a masked copy, and returns a note if there were any. Their commands and
/// results may have passwords and original values.
pub(crate) async fn delete_jobs(session: &Session) -> Result<Option<String>> {
    if !created_names(session).await?.iter().any(|name| name == CRON) {
        return Ok(None);
    }
    let action = "deleting the jobs of pg_cron";
    let jobs = count_jobs(session).await?;
    let truncate = format!("{WITHOUT_TRIGGER}; TRUNCATE cron.job, cron.job_run_details");
    session.batch_execute(&truncate).await.map_err(sql(action))?;
    Ok((jobs > 0).then(|| {
        format!("deleted {} of pg_cron, as commands may have passwords", pluralize(jobs, "job"))
    }))
}
