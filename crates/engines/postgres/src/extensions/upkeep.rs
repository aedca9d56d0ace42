//! Keeps the extensions of a primary in line with the cluster's settings and with its host.

use super::{
    creation::{give_to_owner_sql, recreate_sql},
    offered::{AUDIT, CRON, HINT_PLAN, OFFERED, has_library},
    permissions::{self, PERMISSIONS},
};
use crate::{
    cells::Cells,
    connect::{Session, connect_admin, connect_admin_to, sql},
    names::Name,
    trusted::{self, CompareFiles},
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
};

const ACTION: &str = "applying the settings of extensions";

/// These extensions lack scripts that update them, and keep no data. So they are created again.
pub(crate) const RECREATED: [&str; 2] = ["pg_repack", AUDIT];

/// These statements wait neither for a replica nor long for a user's lock.
const SESSION_SETTINGS: &str = "SET synchronous_commit = local; SET lock_timeout = '10s'";

/// Lists the databases of users. Unless `$1` is true, it leaves out those in which no user owns an
/// extension and no library is loaded.
const DATABASES: &str = "
SELECT textsend(datname::text) FROM pg_database d
 WHERE datallowconn AND datconnlimit <> -2 AND datname NOT IN ('postgres', 'template0', 'template1')
   AND ($1 OR EXISTS (SELECT FROM pg_shdepend WHERE dbid = d.oid AND classid = 'pg_extension'::regclass)
           OR EXISTS (SELECT FROM pg_db_role_setting WHERE setdatabase = d.oid AND 'session_preload_libraries=pg_hint_plan' = ANY (setconfig)))";

/// pg_cron's launcher runs statements as the superuser, with the settings of its database. A search
/// path that the owner has set there could replace an operator, so the role gets the default one. A
/// launcher that has started with such a path is ended, and starts again by itself. The superuser
/// has the OID 10.
const PIN_LAUNCHER_PATH: &str = r#"
DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) setting WHERE setrole = 10 AND setdatabase = 0 AND setting LIKE 'search\_path=%') THEN
        ALTER ROLE CURRENT_USER SET search_path = "$user", public;
        COMMIT;
        PERFORM pg_terminate_backend(pid) FROM pg_stat_activity
         WHERE backend_type = 'pg_cron launcher' AND datid IN (SELECT setdatabase FROM pg_db_role_setting);
    END IF;
END $$"#;

/// A job whose role was dropped or renamed makes the launcher fail, which stops all jobs. It goes
/// to the database's owner, turned off. The table's trigger needs the library.
const ADOPT_JOBS: &str = "
DO $$ BEGIN
    IF EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_cron') AND current_setting('shared_preload_libraries') LIKE '%pg_cron%' THEN
        IF EXISTS (SELECT FROM cron.job WHERE username NOT IN (SELECT rolname FROM pg_roles)) THEN
            UPDATE cron.job SET active = false, jobname = concat_ws(' ', jobname, format('(job %s of %s)', jobid, username)),
                   username = (SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = current_database())
             WHERE username NOT IN (SELECT rolname FROM pg_roles);
        END IF;
    END IF;
END $$;";

/// Loads pg_hint_plan exactly in the databases that have the extension. On a host without the
/// library, the setting would fail every login.
const LOAD_HINTS: &str = "
DO $$ DECLARE
    is_wanted boolean := {has_library} AND EXISTS (
        SELECT FROM pg_extension e JOIN pg_namespace n ON n.oid = e.extnamespace JOIN pg_roles r ON r.oid = n.nspowner
         WHERE e.extname = 'pg_hint_plan' AND r.rolsuper);
    loaded text := (SELECT setting FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) setting
                     WHERE setrole = 0 AND datname = current_database() AND setting LIKE 'session_preload_libraries=%');
BEGIN
    IF is_wanted AND loaded IS NULL THEN
        EXECUTE format('ALTER DATABASE %I SET session_preload_libraries = pg_hint_plan', current_database());
    ELSIF NOT is_wanted AND loaded = 'session_preload_libraries=pg_hint_plan' THEN
        EXECUTE format('ALTER DATABASE %I RESET session_preload_libraries', current_database());
    END IF;
END $$;";

pub(super) fn load_hints_sql(node: &Node) -> String {
    LOAD_HINTS.replace("{has_library}", &has_library(node, HINT_PLAN).to_string())
}

/// Whether an administrator has explicitly allowed or forbidden any extension in [`PERMISSIONS`].
fn has_decision(node: &Node) -> bool {
    PERMISSIONS.iter().any(|permission| permission.decision(&node.plan).is_some())
}

/// Makes a change of the permissions take effect, for new extensions and for existing ones.
pub(crate) async fn apply_settings(node: &Node) -> Result<()> {
    update_databases(node).await?;
    trusted::copy_files(node, CompareFiles::All).await
}

/// Runs before clients are let in. A failure stops the start only if an extension has to be turned
/// off, as in a copy.
pub(crate) async fn after_start(node: &Node) -> Result<()> {
    let Err(e) = update_databases(node).await else { return Ok(()) };
    if PERMISSIONS.iter().any(|permission| permission.decision(&node.plan) == Some(false)) {
        return Err(e);
    }
    tracing::warn!("the extensions of {} are not up to date yet: {e}", node.plan.name);
    Ok(())
}

/// Runs periodically. It does nothing without a permission's setting, pg_cron or pg_hint_plan.
pub(crate) async fn maintain(node: &Node) -> Result<()> {
    if has_decision(node) || has_library(node, CRON) || has_library(node, HINT_PLAN) {
        update_databases(node).await?;
    }
    Ok(())
}

/// Updates every database, even if one fails. Does nothing on a replica.
pub(crate) async fn update_databases(node: &Node) -> Result<()> {
    if node.exposure == Exposure::Isolated {
        return Ok(());
    }
    let session = connect_admin(node).await?;
    if session.query_one_scalar("SELECT pg_is_in_recovery()", &[]).await.map_err(sql(ACTION))? {
        return Ok(());
    }
    // The lock is held until the session ends, as maintenance may run beside a start.
    let lock =
        format!("{SESSION_SETTINGS}; SELECT pg_advisory_lock(hashtext('mainstay extensions'))");
    session.batch_execute(&lock).await.map_err(sql(ACTION))?;
    if has_library(node, CRON) {
        session.batch_execute(PIN_LAUNCHER_PATH).await.map_err(sql(ACTION))?;
    }
    let switches = PERMISSIONS.iter().map(|permission| permission.switch_sql(&node.plan));
    let statements: Vec<String> =
        switches.chain([load_hints_sql(node), ADOPT_JOBS.to_string()]).collect();
    let mut outcome = Ok(());
    for row in session.query(DATABASES, &[&has_decision(node)]).await.map_err(sql(ACTION))? {
        let result = update_database(node, &Name::new(row.cell(0)?), &statements).await;
        outcome = outcome.and(result);
    }
    outcome
}

async fn update_database(node: &Node, database: &Name, statements: &[String]) -> Result<()> {
    let Some(session) = connect_admin_to(node, database).await? else { return Ok(()) };
    let action = format!("{ACTION} in database {database}");
    session.batch_execute(SESSION_SETTINGS).await.map_err(sql(&action))?;
    for statement in statements {
        session.batch_execute(statement).await.map_err(sql(&action))?;
    }
    // This fails while pg_repack is at work, which must not stop a start.
    if let Err(e) = recreate_outdated(node, &session).await {
        tracing::warn!("database {database} of {} has an outdated extension: {e}", node.plan.name);
    }
    Ok(())
}

/// The program `pg_repack` refuses an extension of another version than the library's, which also
/// changes with a package or a build of the same major version.
async fn recreate_outdated(node: &Node, session: &Session) -> Result<()> {
    const OUTDATED: &str = "
        SELECT name::text FROM pg_available_extensions
        WHERE name::text = ANY ($1::text[]) AND installed_version <> default_version";
    let names = RECREATED.to_vec();
    let outdated: Vec<String> =
        session.query_scalar(OUTDATED, &[&names]).await.map_err(sql("listing the extensions"))?;
    let mut outcome = Ok(());
    for name in outdated {
        let result = session.batch_execute(&recreate_sql(node, &name)).await;
        outcome = outcome.and(result.map_err(sql(&format!("creating extension {name} again"))));
    }
    outcome
}

/// `pg_upgrade` makes the superuser the owner of all extensions. This gives the offered ones of the
/// session's database to its owner, who could otherwise neither drop them nor load a schema file.
pub(crate) async fn return_to_owner(node: &Node, session: &Session) -> Result<()> {
    // Without a decision, the superuser may have created such an extension by hand.
    let is_managed = |name: &&str| {
        permissions::for_extension(name).is_none_or(|permission| {
            !permission.connects || permission.decision(&node.plan).is_some()
        })
    };
    let names = OFFERED.iter().map(|offered| offered.name).filter(is_managed);
    let statements: String = names.map(give_to_owner_sql).collect();
    session.batch_execute(&statements).await.map_err(sql("giving the extensions to their owner"))
}
