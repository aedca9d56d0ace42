//! Sets up what applications expect but the cluster's user cannot: named time zones, the privileges
//! to see all sessions and routines, read-only sessions for read-only users, and `MD5()` in MySQL.
//!
//! Each node applies these changes itself, without binary logging, so that replicas get no errant
//! transactions.
//!
//! The agent's regular maintenance of a running server is here too. It refills a replica's `MEMORY`
//! tables, lets Galera refuse unreplicated tables, and records the disabled events.

use crate::{
    MariaDb,
    connect::{Session, admin_session, literal},
    dialect::{Vendor, dialect},
    event_owners,
    mysql::{discover::plugin_dir, login_cache},
    parameters::session_admin,
    read_only_sessions,
    replicate::refill::refill_or_warn,
    role, storage_engines, time_zones,
    tools::base_dir,
    zone_setting,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    files,
    maintenance::ServerMaintenance,
};
use mainstay_engine_support::{host_files, private_file};

/// The MySQL component with `MD5()` and `SHA1()`. Versions that have these functions built in lack
/// its file.
const HASHING_COMPONENT: &str = "component_classic_hashing";

#[async_trait]
impl ServerMaintenance for MariaDb {
    async fn maintain(&self, node: &Node) -> Result<()> {
        refill_or_warn(node).await;
        storage_engines::refuse_unreplicated_tables(node).await?;
        crate::events::record_disabled(node).await
    }

    /// Starts the event scheduler of a multi-primary node, and applies the defaults. The second
    /// step runs even if the first fails.
    async fn repair(&self, node: &Node) -> Result<()> {
        // The agent may have ended between the start of the server and that of its scheduler.
        let scheduler_result = event_owners::after_start(node).await;
        apply_defaults(node).await.and(scheduler_result)
    }
}

/// Runs [`apply_defaults`] and only logs a failure. The server is usable without these defaults, so
/// they must not fail a start or a restore.
pub(super) async fn apply_or_warn(node: &Node) {
    if let Err(e) = apply_defaults(node).await {
        tracing::warn!(node = node.plan.name, "time zones or hash functions are missing: {e}");
    }
}

/// Applies all defaults to the running server. An isolated instance gets only the time zones and
/// the hash functions. It writes only what is missing, and may run at any time.
async fn apply_defaults(node: &Node) -> Result<()> {
    const ACTION: &str = "installing its hash functions";
    // `apply_defaults` runs for each new process of the server, also after a crash. So this is the
    // place to fill MySQL's password cache, which is empty after a start.
    login_cache::fill(node).await;
    let mut session = admin_session(node).await?;
    session
        .run("leaving its binary log", "SET SESSION sql_log_bin = 0 /*M! , wsrep_on = OFF */")
        .await?;
    if node.exposure == Exposure::Served {
        read_only_sessions::ensure(node, &mut session).await?;
        set_up_monitoring(node, &mut session).await?;
    }
    time_zones::load(&mut session).await?;
    if node.exposure == Exposure::Served {
        // The marker shows that the time zones are loaded, so that the option file may name one.
        if !files::is_file(zone_setting::marker_file(node)) {
            node.put_files(vec![private_file(zone_setting::marker_file(node), String::new())])
                .await?;
        }
        zone_setting::set_zone(node, &mut session).await?;
    }
    let has_component = dialect(node).vendor == Vendor::MySql
        && plugin_dir(&base_dir(node)).is_some_and(|dir| {
            host_files::is_file(dir.join(HASHING_COMPONENT).with_extension("so"))
        });
    let installed = format!(
        "SELECT COUNT(*) FROM mysql.component WHERE component_urn = 'file://{HASHING_COMPONENT}'"
    );
    if has_component && session.scalar(ACTION, &installed).await? == "0" {
        session.run(ACTION, &format!("INSTALL COMPONENT 'file://{HASHING_COMPONENT}'")).await?;
    }
    if node.exposure == Exposure::Served && dialect(node).vendor == Vendor::MySql {
        allow_xa_recover(node, &mut session).await?;
        session_admin::apply(node).await?;
    }
    if node.exposure == Exposure::Served {
        allow_reading_routines(node, &mut session).await?;
        storage_engines::refuse_unreplicated_tables(node).await?;
        role::add_start_script(node).await?;
        refill_or_warn(node).await;
    }
    Ok(())
}

/// Lets the cluster's user list prepared transactions. In older clusters it lacks that privilege.
async fn allow_xa_recover(node: &Node, session: &mut Session) -> Result<()> {
    const ACTION: &str = "allowing XA RECOVER";
    let user = literal(&node.plan.accounts.user.user);
    let lacks_privilege_query = format!(
        "SELECT COUNT(*)
         FROM mysql.user u
         WHERE u.User = {user}
             AND u.Host = '%'
             AND NOT EXISTS (
                 SELECT 1
                 FROM mysql.global_grants g
                 WHERE g.USER = {user} AND g.HOST = '%' AND g.PRIV = 'XA_RECOVER_ADMIN'
             )"
    );
    if session.scalar(ACTION, &lacks_privilege_query).await? == "1" {
        session.run(ACTION, &format!("GRANT XA_RECOVER_ADMIN ON *.* TO {user}@'%'")).await?;
    }
    Ok(())
}

/// Lets the cluster's user dump the routines of other definers. In older clusters it lacks that
/// privilege.
async fn allow_reading_routines(node: &Node, session: &mut Session) -> Result<()> {
    const ACTION: &str = "allowing dumps of routines";
    let user = literal(&node.plan.accounts.user.user);
    let (privilege, granted) = match dialect(node).vendor {
        Vendor::MariaDb => (
            "SELECT ON mysql.proc",
            "mysql.tables_priv g WHERE g.Db = 'mysql' AND g.Table_name = 'proc'",
        ),
        Vendor::MySql => {
            ("SHOW_ROUTINE ON *.*", "mysql.global_grants g WHERE g.PRIV = 'SHOW_ROUTINE'")
        }
    };
    let lacks_privilege_query = format!(
        "SELECT COUNT(*) FROM mysql.user u WHERE u.User = {user} AND u.Host = '%' AND NOT EXISTS
            (SELECT 1 FROM {granted} AND g.User = {user} AND g.Host = '%')"
    );
    if session.scalar(ACTION, &lacks_privilege_query).await? == "1" {
        session.run(ACTION, &format!("GRANT {privilege} TO {user}@'%'")).await?;
    }
    Ok(())
}

/// Excludes Mainstay's statements from the query statistics, which the server forgets at each stop.
/// Also lets the cluster's user see all sessions.
async fn set_up_monitoring(node: &Node, session: &mut Session) -> Result<()> {
    const ACTION: &str = "setting up monitoring";
    // This is true until Mainstay is excluded or a client has run a statement in a database.
    const JUST_STARTED: &str = "
        SELECT NOT EXISTS (SELECT 1 FROM performance_schema.setup_actors WHERE USER = 'mainstay')
            AND NOT EXISTS (
                SELECT 1
                FROM performance_schema.events_statements_summary_by_digest
                WHERE SCHEMA_NAME <> 'mysql'
            )";
    const EXCLUDE_MAINSTAY: [&str; 3] = [
        "UPDATE performance_schema.threads SET INSTRUMENTED = 'NO' WHERE PROCESSLIST_USER IN ('mainstay', 'mainstay_replication')",
        "INSERT IGNORE INTO performance_schema.setup_actors (HOST, USER, ENABLED, HISTORY) VALUES ('%', 'mainstay', 'NO', 'NO')",
        "INSERT IGNORE INTO performance_schema.setup_actors (HOST, USER, ENABLED, HISTORY) VALUES ('%', 'mainstay_replication', 'NO', 'NO')",
    ];
    if session.scalar(ACTION, "SELECT @@performance_schema").await? == "1" {
        let has_just_started = session.scalar(ACTION, JUST_STARTED).await? == "1";
        session.run_all(ACTION, &EXCLUDE_MAINSTAY.map(String::from)).await?;
        // The statistics so far are those of Mainstay's own statements, so they are cleared.
        if has_just_started {
            session
                .run(ACTION, "TRUNCATE performance_schema.events_statements_summary_by_digest")
                .await?;
        }
    }
    let user = literal(&node.plan.accounts.user.user);
    if session
        .scalar(
            ACTION,
            &format!("SELECT Process_priv FROM mysql.user WHERE User = {user} AND Host = '%'"),
        )
        .await?
        == "N"
    {
        session.run(ACTION, &format!("GRANT PROCESS ON *.* TO {user}@'%'")).await?;
    }
    Ok(())
}
