//! Prepares and clears what a migration fills: all databases of a new cluster, or one *further
//! database* (`--into`) of a cluster that has data. A *trial* loads only the definitions into a
//! scratch server, to find the statements that the cluster would refuse.

use super::{
    allow_large_statements,
    binlog_position::MIGRATION_NAME,
    dump::DumpFilter,
    grant_statements,
    ledger::{self, Entry, Kind},
    live::run_unlogged,
    rights::MovedDatabase,
    server::has_lower_case_names,
    server_accounts::read_accounts,
};
use crate::{
    MariaDb,
    accounts::ensure_database,
    connect::{CLIENT_IDS, Session, admin_session, ident, literal},
    databases::NOT_SYSTEM_DATABASE,
    dialect::{Vendor, dialect},
    events, mysql,
    parameters::chosen_lines,
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    users::DatabaseManager,
};

const ACTION: &str = "emptying the target";

/// Where definitions are loaded.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    /// The primary of the cluster that the migration is for.
    pub cluster: &'a Node,
    /// The same node, or the scratch server of a trial.
    pub server: &'a Node,
}

impl<'a> Target<'a> {
    pub fn cluster(node: &'a Node) -> Self {
        Target { cluster: node, server: node }
    }

    pub fn is_trial(self) -> bool {
        self.server.exposure == Exposure::Isolated
    }

    /// Whether tables of other storage engines are converted.
    pub fn only_innodb(self) -> bool {
        dialect(self.cluster).only_innodb || self.cluster.plan.peers.is_some()
    }

    /// Tells a filter about the migration's options, and whether this is a trial.
    pub fn set_up(self, mut filter: DumpFilter) -> DumpFilter {
        filter.keeps_accounts = self.cluster.migration.with_roles;
        if self.is_trial() {
            filter.begin_trial();
        }
        filter
    }
}

/// Returns a condition that follows a column with a database's name, and selects the databases that
/// the migration fills.
pub(super) fn condition(node: &Node) -> String {
    match &node.migration.database {
        Some(name) => format!("= {}", literal(name)),
        None => NOT_SYSTEM_DATABASE.into(),
    }
}

async fn databases(node: &Node, admin: &mut Session) -> Result<Vec<String>> {
    let is_target = condition(node);
    let query = format!(
        "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME {is_target}"
    );
    Ok(admin.rows("listing its databases", &query).await?.into_iter().flatten().flatten().collect())
}

/// Empties the target, creates a further database, and lets the server accept statements of any
/// size until [`release`].
pub(super) async fn prepare(node: &Node) -> Result<()> {
    clear(node).await?;
    let mut admin = admin_session(node).await?;
    if let Some(name) = &node.migration.database
        && databases(node, &mut admin).await?.is_empty()
    {
        ledger::add(node, &mut admin, Kind::Database, name).await?;
        admin.run("creating the database", &format!("CREATE DATABASE {}", ident(name))).await?;
    }
    allow_large_statements(&mut admin).await
}

/// Removes everything that the migration has created. A further database that existed before stays,
/// and is empty again.
pub(super) async fn clear(node: &Node) -> Result<()> {
    let mut admin = admin_session(node).await?.with_long_timeout();
    let entries = ledger::read(node, &mut admin).await?;
    admin.run(ACTION, "SET SESSION foreign_key_checks = 0").await?;
    match &node.migration.database {
        Some(name) => clear_further_database(node, &mut admin, name, &entries).await?,
        None => {
            // A tool that was killed may still have a statement running.
            admin.kill_clients().await?;
            for name in databases(node, &mut admin).await? {
                admin.run(ACTION, &format!("DROP DATABASE IF EXISTS {}", ident(&name))).await?;
            }
            ensure_database(node, &mut admin).await?;
        }
    }
    for account in entries.iter().filter(|entry| entry.is_pending).filter_map(Entry::account) {
        if node.plan.accounts.find(&account.user).is_none() {
            let kind = if account.is_mariadb_role() { "ROLE" } else { "USER" };
            admin.run(ACTION, &format!("DROP {kind} IF EXISTS {}", account.quoted())).await?;
        }
    }
    ledger::forget(node, &mut admin).await?;
    release(node).await
}

async fn clear_further_database(
    node: &Node,
    admin: &mut Session,
    name: &str,
    entries: &[Entry],
) -> Result<()> {
    DatabaseManager::check_name(&MariaDb, name)?;
    // Only the sessions of the migration and of this database are killed, so that the scheduled
    // events of other databases go on.
    let sessions = format!(
        "{CLIENT_IDS} AND (USER = '{MIGRATION_NAME}' OR CAST(DB AS BINARY) = {})",
        literal(name)
    );
    admin.kill_sessions(&sessions).await?;
    let is_new = entries.iter().any(|entry| entry.is_pending && entry.kind == Kind::Database);
    let was_there = !is_new && !databases(node, admin).await?.is_empty();
    let mut statements = vec![
        format!("DROP DATABASE IF EXISTS {}", ident(name)),
        format!("DROP DATABASE IF EXISTS {MIGRATION_NAME}"),
    ];
    statements.extend(was_there.then(|| format!("CREATE DATABASE {}", ident(name))));
    admin.run_all(ACTION, &statements).await?;
    drop_loader(admin).await?;
    revoke_from_earlier_accounts(node, admin, name, entries).await
}

/// Drops the account that loads a dump into a further database.
pub(super) async fn drop_loader(admin: &mut Session) -> Result<()> {
    run_unlogged(admin, &[format!("DROP USER IF EXISTS {MIGRATION_NAME}@localhost")]).await
}

/// Takes the rights in a further database from the accounts of earlier migrations. The server keeps
/// them when the database is dropped.
async fn revoke_from_earlier_accounts(
    node: &Node,
    admin: &mut Session,
    name: &str,
    entries: &[Entry],
) -> Result<()> {
    let database = MovedDatabase::new(name, name, has_lower_case_names(admin).await?);
    let accounts = read_accounts(admin, dialect(node).vendor).await?;
    for account in entries.iter().filter(|entry| !entry.is_pending).filter_map(Entry::account) {
        grant_statements::revoke(node, admin, &account, &accounts.rights(&account, &database))
            .await?;
    }
    Ok(())
}

/// Restores `max_allowed_packet` and enables the scheduled events, once the copy is complete.
pub(super) async fn release(node: &Node) -> Result<()> {
    let mut session = admin_session(node).await?;
    let configured = chosen_lines((dialect(node).parameters)(), &node.plan.settings)
        .into_iter()
        .find(|(name, _)| *name == "max_allowed_packet");
    let configured = configured.map_or("DEFAULT".into(), |(_, bytes)| bytes);
    session
        .run("changing its settings", &format!("SET GLOBAL max_allowed_packet = {configured}"))
        .await?;
    // In a multi-primary cluster, the events of other databases may belong to other nodes.
    let is_target = condition(node);
    let disabled = match dialect(node).vendor {
        Vendor::MySql => {
            format!("{} AND EVENT_SCHEMA {is_target}", mysql::failover::DISABLED_ON_REPLICA)
        }
        Vendor::MariaDb => format!("{} AND db {is_target}", events::DISABLED_ON_REPLICA),
    };
    events::enable_selected(&mut session, &disabled).await
}
