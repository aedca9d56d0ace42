//! Creates the accounts of an [`AccountPlan`] with their rights, and compares them afterwards. All
//! statements are Mainstay's own: only names come from the source.
//!
//! A trial loads the definitions into a scratch server before the migration, and reports each
//! refused statement as an obstacle.

use super::{
    account_plan::{AccountPlan, ExistingAccounts, PlannedAccount},
    advice::Origin,
    definers, grant_statements,
    ledger::{self, Entry, Kind},
    rights::{AccountName, MovedDatabase, Right, Scope},
    server::has_lower_case_names,
    server_accounts::{read_accounts, read_definitions, texts},
    target::Target,
};
use crate::{
    connect::{Session, admin_session, literal},
    dialect::{Vendor, dialect},
    extract::cluster_session,
};
use mainstay_drivers::{Result, engine::Node, migration::SourceDatabase};
use mainstay_engine_support::migrating::sanitize_server_message;
use mainstay_model::{Error, ErrorCode, migration::MigrationCheck};
use std::collections::BTreeSet;

const ACTION: &str = "creating the accounts";

/// The tables, columns and routines that exist, each with its database.
type Scopes = BTreeSet<(String, Scope)>;

/// Returns the accounts that the cluster has, without those of the current migration.
pub(super) async fn existing_accounts(node: &Node) -> Result<ExistingAccounts> {
    let mut admin = admin_session(node).await?;
    let entries = ledger::read(node, &mut admin).await?;
    let mut existing = ExistingAccounts::default();
    for name in account_names(&mut admin).await? {
        match entries.iter().find(|entry| entry.account().as_ref() == Some(&name)) {
            // The ledger lists what migrations have created. Pending entries are the current one's.
            Some(entry) if entry.is_pending => {}
            Some(_) => _ = existing.migrated.insert(name),
            None => _ = existing.own.insert(name.user),
        }
    }
    Ok(existing)
}

async fn account_names(admin: &mut Session) -> Result<Vec<AccountName>> {
    let rows = admin.rows("listing its accounts", "SELECT User, Host FROM mysql.user").await?;
    Ok(texts::<2>(rows).into_iter().map(|[user, host]| AccountName { user, host }).collect())
}

/// Plans the accounts and definers of a running source.
pub(super) async fn plan_for_source(
    node: &Node,
    source: &SourceDatabase,
    session: &mut Session,
) -> Result<AccountPlan> {
    let accounts = read_accounts(session, dialect(node).vendor).await?;
    let definitions = read_definitions(session, &source.database).await?;
    let has_lower_case = has_lower_case_names(&mut admin_session(node).await?).await?;
    let databases = vec![MovedDatabase::new(&source.database, &source.database, has_lower_case)];
    let existing = existing_accounts(node).await?;
    let mut plan = AccountPlan::new(node, &existing, &accounts, databases, &definitions);
    if !node.migration.with_roles {
        plan.warn_of_lost_accounts(node, &accounts, &source.user);
    }
    Ok(plan)
}

/// Creates the accounts locked, gives the stored objects their definers, and grants the rights.
/// Returns the obstacles of a trial.
pub(super) async fn apply(
    target: Target<'_>,
    plan: &AccountPlan,
    origin: Origin,
) -> Result<Vec<MigrationCheck>> {
    if !plan.knows_all_accounts {
        let message = "the source's user cannot read the accounts; grant it SELECT on mysql.*";
        return Err(Error::failed(ErrorCode::SourceRefused, message));
    }
    let node = target.server;
    let vendor = dialect(node).vendor;
    let mut admin = admin_session(node).await?;
    let existing = account_names(&mut admin).await?;
    for (name, account) in plan.accounts.iter().filter(|(name, _)| !existing.contains(name)) {
        let create_user = format!("CREATE USER {} ACCOUNT LOCK", name.quoted());
        let (kind, create) = match account.is_login {
            true => (Kind::Login, create_user),
            false if name.is_mariadb_role() => {
                (Kind::MariaDbRole, format!("CREATE ROLE {}", name.quoted()))
            }
            false => (Kind::Locked, create_user),
        };
        ledger::add(node, &mut admin, kind, &name.user).await?;
        admin.run(ACTION, &create).await?;
    }
    let obstacles = definers::assign(target, plan, origin).await?;
    let scopes = existing_scopes(node, plan).await?;
    for (name, account) in &plan.accounts {
        let grantee = name.quoted();
        let clauses = grant_statements::clauses(&effective_rights(account, &scopes), vendor);
        let granted = clauses.into_iter().chain(account.roles.iter().map(AccountName::quoted));
        let statements = Vec::from_iter(granted.map(|what| format!("GRANT {what} TO {grantee}")));
        admin.run_all(ACTION, &statements).await?;
    }
    let current = read_accounts(&mut admin, vendor).await?;
    for (name, account) in
        plan.accounts.iter().filter(|(_, account)| !account.default_roles.is_empty())
    {
        // An account of an earlier migration keeps its default roles. In MariaDB it has only one.
        let mut roles = match current.all.get(name) {
            Some(found) => Vec::from_iter(found.default_roles.iter().map(AccountName::quoted)),
            None => vec![],
        };
        for role in account.default_roles.iter().map(AccountName::quoted) {
            if !roles.contains(&role) {
                roles.push(role);
            }
        }
        let statement = match vendor {
            Vendor::MySql => format!("SET DEFAULT ROLE {} TO {}", roles.join(", "), name.quoted()),
            Vendor::MariaDb => format!("SET DEFAULT ROLE {} FOR {}", roles[0], name.quoted()),
        };
        admin.run(ACTION, &statement).await?;
    }
    Ok(obstacles)
}

/// Lists what can be granted on. A server keeps the grants on tables that were dropped long ago.
async fn existing_scopes(node: &Node, plan: &AccountPlan) -> Result<Scopes> {
    let mut scopes = Scopes::new();
    if plan.accounts.is_empty() {
        return Ok(scopes);
    }
    let mut session = cluster_session(node).await?;
    for MovedDatabase { name: database, .. } in &plan.databases {
        let mut add = |scope: Scope| scopes.insert((database.clone(), scope));
        add(Scope::Database);
        let name = literal(database);
        let tables =
            format!("SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = {name}");
        for [table] in texts::<1>(session.rows(ACTION, &tables).await?) {
            add(Scope::Table(table));
        }
        let columns = format!(
            "SELECT TABLE_NAME, COLUMN_NAME FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = {name}"
        );
        for [table, column] in texts::<2>(session.rows(ACTION, &columns).await?) {
            add(Scope::Column { table, column: column.to_lowercase() });
        }
        let routines = format!(
            "SELECT ROUTINE_TYPE, ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = {name}"
        );
        for [kind, name] in texts::<2>(session.rows(ACTION, &routines).await?) {
            add(Scope::Routine { kind, name: name.to_lowercase() });
        }
    }
    Ok(scopes)
}

/// Returns the account's rights on things that exist, and on tables that it may create.
fn effective_rights(account: &PlannedAccount, scopes: &Scopes) -> BTreeSet<Right> {
    let is_effective = |right: &&Right| {
        let may_create = matches!(right.scope, Scope::Table(_))
            && account
                .rights
                .contains(&Right { privilege: "CREATE".into(), ..Right::clone(right) });
        may_create || scopes.contains(&(right.database.clone(), right.scope.clone()))
    };
    account.rights.iter().filter(is_effective).cloned().collect()
}

/// Returns a sentence for each account and definer that is not in the cluster as it is planned. That
/// happens if they change at the source during a live migration.
pub(super) async fn differences(node: &Node, plan: &AccountPlan) -> Result<Vec<String>> {
    if !node.migration.with_roles {
        return Ok(vec![]);
    }
    let vendor = dialect(node).vendor;
    let mut admin = admin_session(node).await?;
    let cluster = read_accounts(&mut admin, vendor).await?;
    let scopes = existing_scopes(node, plan).await?;
    let entries = ledger::read(node, &mut admin).await?;
    let created: BTreeSet<AccountName> =
        entries.iter().filter(|entry| entry.is_pending).filter_map(Entry::account).collect();
    let none = PlannedAccount::default();
    let mut notes = vec![];
    for name in BTreeSet::from_iter(plan.accounts.keys().chain(&created)) {
        let Some(found) = cluster.all.get(name) else {
            notes.push(format!("the account {name} was not copied"));
            continue;
        };
        let planned = plan.accounts.get(name).unwrap_or(&none);
        let wanted = effective_rights(planned, &scopes);
        let rights =
            plan.databases.iter().flat_map(|moved| cluster.rights(name, &moved.in_cluster()));
        let rights = PlannedAccount { rights: rights.collect(), ..PlannedAccount::default() };
        let rights = effective_rights(&rights, &scopes);
        let role = |role: &AccountName| format!("the role {role}");
        let mut lacking = grant_statements::clauses(&(&wanted - &rights), vendor);
        lacking.extend(planned.roles.difference(&found.roles).map(role));
        let inactive = planned.default_roles.difference(&found.default_roles);
        lacking.extend(inactive.map(|role| format!("the default role {role}")));
        let mut excess = grant_statements::clauses(&(&rights - &wanted), vendor);
        excess.extend(
            found.roles.difference(&planned.roles).filter(|role| created.contains(*role)).map(role),
        );
        for (side, rights) in [("at the source", lacking), ("in the cluster", excess)] {
            if !rights.is_empty() {
                notes.push(sanitize_server_message(&format!(
                    "only {side}, {name} has {}",
                    rights.join("; ")
                )));
            }
        }
    }
    for (found, definer) in definers::wanted(node, &mut cluster_session(node).await?, plan).await? {
        if found.definer != definer {
            notes.push(format!(
                "the definer of the {} is {}, and not {definer}",
                found.object, found.definer
            ));
        }
    }
    Ok(notes)
}
