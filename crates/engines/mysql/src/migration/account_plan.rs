//! Decides which accounts a migration creates, what they may do, and who defines each stored
//! object. Every difference from the source becomes a warning, which the check shows beforehand and
//! the result repeats.

use super::rights::{
    ANY_HOST, Account, AccountName, Accounts, Definition, MovedDatabase, PUBLIC, Right, Scope,
    StoredObject,
};
use mainstay_drivers::engine::Node;
use mainstay_engine_support::{migrating::sanitize_server_message, users::is_mainstay_name};
use mainstay_model::{ActionKind, error::sanitize, migration::MigrationCheck};
use std::collections::{BTreeMap, BTreeSet};

const CHECK: &str = "accounts";
/// The most names that one warning lists.
const MAX_LISTED: usize = 30;
const MAX_PRIVILEGES: usize = 10;

/// The administrators that servers, distributions and providers create for themselves.
const ADMINISTRATORS: [&str; 5] =
    ["root", "mysql", "debian-sys-maint", "rdsadmin", "azure_superuser"];
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The accounts that the cluster has before a migration.
#[derive(Default)]
pub(super) struct ExistingAccounts {
    /// The names of those that no migration has created. They are never changed.
    pub own: BTreeSet<String>,
    /// Those of earlier migrations, which get their rights in this database too.
    pub migrated: BTreeSet<AccountName>,
}

#[derive(Debug, Default, Clone, PartialEq)]
pub(super) struct PlannedAccount {
    pub is_login: bool,
    pub rights: BTreeSet<Right>,
    pub roles: BTreeSet<AccountName>,
    pub default_roles: BTreeSet<AccountName>,
}

pub(super) struct AccountPlan {
    pub databases: Vec<MovedDatabase>,
    /// The accounts by their names in the cluster. It is empty without `with_roles`.
    pub accounts: BTreeMap<AccountName, PlannedAccount>,
    /// The objects that keep their definer, by [`StoredObject::lookup_key`]. The cluster's user
    /// defines all others.
    pub definers: BTreeMap<StoredObject, AccountName>,
    /// False if the source did not let its accounts be read.
    pub knows_all_accounts: bool,
    pub warnings: Vec<MigrationCheck>,
}

impl AccountPlan {
    pub fn new(
        node: &Node,
        existing: &ExistingAccounts,
        source: &Accounts,
        databases: Vec<MovedDatabase>,
        definitions: &[Definition],
    ) -> AccountPlan {
        let mut plan = AccountPlan {
            databases,
            accounts: BTreeMap::new(),
            definers: BTreeMap::new(),
            knows_all_accounts: source.is_complete,
            warnings: vec![],
        };
        if node.migration.with_roles {
            plan.add_accounts(node, existing, source, definitions);
        }
        plan.add_definers(node, source, definitions);
        plan
    }

    /// Returns the check that names the accounts which come along.
    pub fn summary(&self) -> Option<MigrationCheck> {
        let names = list(self.accounts.keys().map(|name| sanitize(&name.user)))?;
        Some(MigrationCheck::ok(
            CHECK,
            format!("these come along, logins with new passwords: {names}"),
        ))
    }

    /// Adds a warning if there are any `names`, which follow the `finding`.
    fn warn(&mut self, finding: &str, names: impl IntoIterator<Item: ToString>, fix: &str) {
        if let Some(names) = list(names) {
            self.warnings.push(MigrationCheck::warning(CHECK, format!("{finding}: {names}"), fix));
        }
    }

    /// Names the accounts of a source that a migration without `with_roles` leaves behind. `login`
    /// is the migration's own.
    pub fn warn_of_lost_accounts(&mut self, node: &Node, source: &Accounts, login: &str) {
        const FIX: &str = "to keep them, include roles (--with-roles)";
        if !source.is_complete {
            let finding = "accounts and their grants are not copied; the source's user is not allowed to list them";
            self.warnings.push(MigrationCheck::warning(CHECK, finding, FIX));
        }
        let is_lost = |name: &&AccountName| {
            ![login, node.plan.accounts.user.user.as_str()].contains(&name.user.as_str())
                && !is_system_account(name)
                && source.has_rights(name, &self.databases)
        };
        let lost: Vec<&AccountName> = source.all.keys().filter(is_lost).collect();
        self.warn(
            "these accounts and their grants are not copied, so use the cluster's user",
            lost,
            FIX,
        );
    }

    /// Names the accounts of a dump that do not come along, and that no other warning names.
    pub fn warn_of_unused_accounts(&mut self, dump: &Accounts) {
        let is_unused = |name: &&AccountName| {
            !self.accounts.contains_key(&name.in_cluster())
                && (is_system_account(name) || !dump.has_rights(name, &self.databases))
        };
        let unused: Vec<&AccountName> = dump.all.keys().filter(is_unused).collect();
        self.warn(
            "these accounts are left out, as they belong to the old server or have no rights in the dump's databases",
            unused,
            "if a GRANT names the dump's database, add CREATE DATABASE and USE with that name at the top",
        );
    }

    fn add_accounts(
        &mut self,
        node: &Node,
        existing: &ExistingAccounts,
        source: &Accounts,
        definitions: &[Definition],
    ) {
        let is_needed = |name: &AccountName| {
            let is_definer = definitions.iter().any(|definition| definition.definer == *name);
            !is_system_account(name) && (is_definer || source.has_rights(name, &self.databases))
        };
        // An account whose name the cluster already uses is `taken`, and does not come along.
        let (taken, moved): (Vec<_>, Vec<_>) = source
            .all
            .iter()
            .filter(|(name, _)| is_needed(name))
            .partition(|(name, _)| existing.own.contains(&name.user));
        let names: BTreeSet<AccountName> =
            moved.iter().map(|(name, _)| name.in_cluster()).collect();
        // Accounts that differ only in their host become one. `merged` has those with unequal
        // rights.
        let mut merged: Vec<&AccountName> = vec![];
        for name in &names {
            let same_name = moved.iter().filter(|(other, _)| other.in_cluster() == *name);
            let mut variants: Vec<_> = same_name
                .map(|(other, account)| (*other, self.plan_one(source, other, account, &names)))
                .collect();
            if variants.iter().any(|(_, planned)| *planned != variants[0].1) {
                merged.extend(variants.iter().map(|(other, _)| *other));
            }
            // Applications arrive over the network, so an account for the server's own host counts
            // only if there is no other.
            let is_remote = |other: &AccountName| !LOCAL_HOSTS.contains(&other.host.as_str());
            if variants.iter().any(|(other, _)| is_remote(other)) {
                variants.retain(|(other, _)| is_remote(other));
            }
            let common = variants.into_iter().map(|(_, planned)| planned).reduce(common_part);
            self.accounts.insert(name.clone(), common.unwrap_or_default());
        }
        self.warn(
            "accounts with one name become one, which gets the rights that all of them have, not counting those for localhost; its views and stored code run with these rights",
            merged,
            "if that is wrong, give them the same rights or different names first",
        );
        self.warn_of_taken_names(node, source, taken.into_iter().map(|(name, _)| name).collect());
        self.warn(
            "these accounts came with an earlier migration, keep their passwords, and get their rights in this database too",
            names.intersection(&existing.migrated),
            "if they are not the same accounts, rename them first",
        );
        self.warn_of_lost_limits(node, source, &moved);
    }

    /// Returns what one account of the source gets. `names` are all accounts that come along.
    fn plan_one(
        &self,
        source: &Accounts,
        name: &AccountName,
        account: &Account,
        names: &BTreeSet<AccountName>,
    ) -> PlannedAccount {
        let moved = |roles: &BTreeSet<AccountName>| -> BTreeSet<AccountName> {
            roles.iter().map(AccountName::in_cluster).filter(|role| names.contains(role)).collect()
        };
        let roles = moved(&account.roles);
        PlannedAccount {
            is_login: !account.is_locked && !name.is_mariadb_role(),
            rights: self.databases.iter().flat_map(|moved| source.rights(name, moved)).collect(),
            default_roles: &moved(&account.default_roles) & &roles,
            roles,
        }
    }

    fn warn_of_taken_names(&mut self, node: &Node, source: &Accounts, taken: Vec<&AccountName>) {
        const FIX: &str = "to keep their rights, rename these accounts first";
        let (mut owners, others): (Vec<&AccountName>, Vec<&AccountName>) =
            taken.into_iter().partition(|name| name.user == node.plan.accounts.user.user);
        let count_all = Scope::Database.privileges(source.vendor).len();
        let is_limited = |name: &AccountName, database: &MovedDatabase| {
            let rights = source.rights(name, database);
            rights.iter().filter(|right| right.scope == Scope::Database).count() < count_all
        };
        owners.retain(|name| self.databases.iter().any(|database| is_limited(name, database)));
        let finding =
            "the cluster's own user has this name, and may do everything in all databases";
        self.warn(finding, owners, FIX);
        let finding = "the cluster has users with these names, which keep their own rights and get none of the source";
        self.warn(finding, others, FIX);
    }

    /// Names the limits and privileges that accounts do not have in the cluster.
    fn warn_of_lost_limits(
        &mut self,
        node: &Node,
        source: &Accounts,
        moved: &[(&AccountName, &Account)],
    ) {
        let cluster = &node.plan.cluster_name;
        let those = |is_meant: &dyn Fn(&AccountName, &Account) -> bool| -> Vec<String> {
            let found = moved.iter().filter(|(name, account)| is_meant(name, account));
            found.map(|(name, _)| name.to_string()).collect()
        };
        let is_login =
            |name: &AccountName, account: &Account| !account.is_locked && !name.is_mariadb_role();
        self.warn(
            "these accounts lose their limit to a host, and can log in from every address that the cluster allows",
            those(&|name, account| is_login(name, account) && name.host != ANY_HOST),
            &format!("to limit the addresses of all clients, run: {}", ActionKind::ChangeAllowList.on(cluster).command),
        );
        self.warn(
            "these accounts lose their own requirement of TLS or of a client certificate",
            those(&|name, account| is_login(name, account) && account.requires_tls),
            &format!(
                "to require TLS of all clients, run: {}",
                ActionKind::RequireTls.on(cluster).command
            ),
        );
        let create = ActionKind::CreateDbUser.on(cluster).command;
        self.warn(
            "these accounts can no longer grant privileges or roles to others",
            those(&|_, account| account.may_grant),
            &format!("to add a user, run: {create}"),
        );
        let copied = Scope::Database.privileges(source.vendor);
        for (name, account) in moved.iter().filter(|(_, account)| !account.global.is_empty()) {
            let lost =
                account.global.iter().filter(|privilege| !copied.contains(&privilege.as_str()));
            let lost = list_first(MAX_PRIVILEGES, lost.map(|privilege| sanitize(privilege)));
            let lost = lost.map(|names| format!(", and it loses these on the server: {names}"));
            let finding = format!(
                "the global privileges of {name} apply only to the migrated data{}",
                lost.unwrap_or_default()
            );
            let fix =
                format!("for monitoring use the cluster's user, and for replication run: {create}");
            self.warnings.push(MigrationCheck::warning(
                CHECK,
                sanitize_server_message(&finding),
                &fix,
            ));
        }
    }

    /// Keeps each definer whose account is migrated. The other objects go to the cluster's user,
    /// with a warning for those that then run with more rights.
    fn add_definers(&mut self, node: &Node, source: &Accounts, definitions: &[Definition]) {
        let mut widened: BTreeMap<&AccountName, Vec<&StoredObject>> = BTreeMap::new();
        for Definition { object, definer, runs_as_definer } in definitions {
            let is_its_database = |database: &&MovedDatabase| {
                object.lookup_key(database.has_lower_case_names).database == database.name
            };
            let Some(database) = self.databases.iter().find(is_its_database) else { continue };
            let is_known = source.all.contains_key(definer);
            // Nobody can log in as a role of MariaDB to define something.
            if is_known
                && !definer.is_mariadb_role()
                && self.accounts.contains_key(&definer.in_cluster())
            {
                self.definers
                    .insert(object.lookup_key(database.has_lower_case_names), definer.in_cluster());
                continue;
            }
            let is_unrestricted = match is_known {
                true => source.is_unrestricted(definer, database),
                false => is_administrator(definer) || definer.user == node.plan.accounts.user.user,
            };
            if *runs_as_definer && !is_unrestricted {
                widened.entry(definer).or_default().push(object);
            }
        }
        for (definer, objects) in widened {
            let is_known = source.all.contains_key(definer);
            let rights = if is_known { "who has fewer" } else { "who may have had fewer" };
            let finding = format!(
                "these run with all rights of the cluster's user in place of their definer {definer}, {rights}"
            );
            let fix = match (node.migration.with_roles, is_known) {
                (false, true) => "to keep their definer, include roles (--with-roles)",
                (false, false) => {
                    "to keep their definer, include roles (--with-roles); a dump needs CREATE USER and GRANT for it too"
                }
                (true, false) => {
                    "to keep their definer, create that account at the source, or add its CREATE USER and GRANT to the dump"
                }
                (true, true) => "to keep their limits, make another account their definer first",
            };
            self.warn(&finding, objects, fix);
        }
    }
}

fn is_administrator(name: &AccountName) -> bool {
    ADMINISTRATORS.contains(&name.user.as_str()) || is_mainstay_name(&name.user)
}

/// Whether the account belongs to the server or its provider, or has no name.
fn is_system_account(name: &AccountName) -> bool {
    let user = name.user.as_str();
    is_administrator(name)
        || ["", PUBLIC, "mariadb.sys"].contains(&user)
        || ["mysql.", "rdsrepladmin"].iter().any(|prefix| user.starts_with(prefix))
}

/// Returns what both accounts may do. A privilege on a database includes that on everything in it.
fn common_part(a: PlannedAccount, b: PlannedAccount) -> PlannedAccount {
    let has = |account: &PlannedAccount, right: &Right| {
        account.rights.contains(right)
            || account.rights.contains(&Right { scope: Scope::Database, ..right.clone() })
    };
    PlannedAccount {
        is_login: a.is_login || b.is_login,
        rights: a
            .rights
            .union(&b.rights)
            .filter(|right| has(&a, right) && has(&b, right))
            .cloned()
            .collect(),
        roles: &a.roles & &b.roles,
        default_roles: &a.default_roles & &b.default_roles,
    }
}

/// Joins the first names. `None` if there are none.
fn list(names: impl IntoIterator<Item: ToString>) -> Option<String> {
    list_first(MAX_LISTED, names)
}

fn list_first(limit: usize, names: impl IntoIterator<Item: ToString>) -> Option<String> {
    let mut names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    let more = names.len().saturating_sub(limit);
    names.truncate(limit);
    let rest = if more > 0 { format!(" and {more} more") } else { String::new() };
    (!names.is_empty()).then(|| names.join(", ") + &rest)
}
