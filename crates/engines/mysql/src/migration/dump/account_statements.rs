//! Reads the statements that create accounts and give them rights: those of a dump, and the output
//! of `SHOW GRANTS`. None of them is ever run, and passwords are not kept.

use super::statement::Statement;
use crate::{
    dialect::Vendor,
    migration::rights::{ANY_HOST, AccountName, Accounts, PUBLIC, Right, Scope},
};
use std::ops::Range;

/// Applies a statement to `accounts`. `database` is the one for names without their own. Any other
/// statement is ignored.
pub(super) fn read(accounts: &mut Accounts, statement: &Statement<'_>, database: &str) {
    let verb = statement.token(0);
    let mut reader = Reader { accounts, statement };
    if verb.is_any(&["GRANT", "REVOKE"]) {
        reader.read_grant(verb.is("GRANT"), database);
    } else if statement.has_words_at(0, &["SET", "DEFAULT", "ROLE"]) {
        if let Some(at) = reader.keyword(3, &["TO", "FOR"]) {
            for name in reader.names(at + 1..statement.tokens.len(), false) {
                reader.set_default_roles(&name, 3..at);
            }
        }
    } else if verb.is_any(&["CREATE", "ALTER", "DROP"]) {
        reader.read_account();
    }
}

/// Returns the account whose name begins at this token, and its host if it has one. A host without
/// quotes may contain dots.
pub(super) fn account_at(statement: &Statement<'_>, at: usize) -> (String, Option<String>) {
    let user = statement.token(at).value();
    if !statement.has_words_at(at + 1, &["@"]) {
        return (user, None);
    }
    let mut end = at + 3;
    while statement.token(end).is_any(&[".", "-"]) {
        end += 2;
    }
    let host: String = (at + 2..end).map(|at| statement.token(at).value()).collect();
    (user, Some(if host.is_empty() { ANY_HOST.into() } else { host.to_lowercase() }))
}

struct Reader<'a, 'b> {
    accounts: &'a mut Accounts,
    statement: &'a Statement<'b>,
}

impl Reader<'_, '_> {
    /// Finds the first of these keywords outside of parentheses.
    fn keyword(&self, from: usize, words: &[&str]) -> Option<usize> {
        let mut indexes = self.statement.top_level_indexes().into_iter();
        indexes.find(|at| *at >= from && self.statement.token(*at).is_any(words))
    }

    /// Splits a list at its commas outside of parentheses.
    fn items(&self, list: Range<usize>) -> Vec<Range<usize>> {
        let is_comma = |at: &usize| list.contains(at) && self.statement.token(*at).is(",");
        let commas = self.statement.top_level_indexes().into_iter().filter(is_comma);
        let mut start = list.start;
        let item = |end: usize| std::mem::replace(&mut start, end + 1)..end;
        commas.chain([list.end]).map(item).filter(|item| !item.is_empty()).collect()
    }

    /// Reads a list of accounts. In MariaDB, a name without a host may be a role.
    fn names(&self, list: Range<usize>, are_roles: bool) -> Vec<AccountName> {
        let is_name = |item: &Range<usize>| {
            !self.statement.token(item.start).is_any(&["CURRENT_USER", "CURRENT_ROLE", "NONE"])
        };
        let name = |item: Range<usize>| {
            let (user, host) = account_at(self.statement, item.start);
            let role = AccountName::new(&user, "");
            let is_role = self.accounts.vendor == Vendor::MariaDb
                && (are_roles || user == PUBLIC || self.accounts.all.contains_key(&role));
            match host {
                Some(host) => AccountName { user, host },
                None if is_role => role,
                None => AccountName::new(&user, ANY_HOST),
            }
        };
        self.items(list).into_iter().filter(is_name).map(name).collect()
    }

    fn has_words(&self, words: &[&str]) -> bool {
        self.statement.position(words).is_some()
    }

    fn requires_tls(&self) -> bool {
        self.has_words(&["REQUIRE"]) && !self.has_words(&["REQUIRE", "NONE"])
    }

    fn set_default_roles(&mut self, name: &AccountName, list: Range<usize>) {
        let is_all = self.statement.token(list.start).is("ALL");
        let roles = self.names(list, true);
        if let Some(account) = self.accounts.all.get_mut(name) {
            account.default_roles =
                if is_all { account.roles.clone() } else { roles.into_iter().collect() };
        }
    }

    /// Reads `CREATE`, `ALTER` and `DROP` of users and roles.
    fn read_account(&mut self) {
        let statement = self.statement;
        let kind = if statement.has_words_at(1, &["OR", "REPLACE"]) { 3 } else { 1 };
        if !statement.token(kind).is_any(&["USER", "ROLE"]) {
            return;
        }
        let is_role = statement.token(kind).is("ROLE");
        let is_first = |at: &usize| !statement.token(*at).is_any(&["IF", "NOT", "EXISTS"]);
        let first = (kind + 1..).find(is_first).unwrap_or(kind);
        let end = statement.tokens.len();
        let default_roles = statement.position(&["DEFAULT", "ROLE"]);
        for name in self.names(first..default_roles.unwrap_or(end), is_role) {
            if statement.token(0).is("DROP") {
                self.accounts.all.remove(&name);
                continue;
            }
            let requires_tls = self.requires_tls();
            let locks = is_role || self.has_words(&["ACCOUNT", "LOCK"]);
            let unlocks = self.has_words(&["ACCOUNT", "UNLOCK"]);
            let account = self.accounts.all.entry(name.clone()).or_default();
            account.requires_tls |= requires_tls;
            account.is_locked = locks || account.is_locked && !unlocks;
            if let Some(at) = default_roles {
                self.set_default_roles(&name, at + 2..end);
            }
        }
    }

    /// Reads `GRANT` and `REVOKE`, of privileges or of roles.
    fn read_grant(&mut self, is_grant: bool, database: &str) {
        let statement = self.statement;
        let first = if statement.has_words_at(1, &["IF", "EXISTS"]) { 3 } else { 1 };
        let Some(to) = self.keyword(first, &["TO", "FROM"]) else { return };
        let on = self.keyword(first, &["ON"]).filter(|on| *on < to);
        if statement.token(first).is("PROXY") {
            return;
        }
        let revokes_all = on.is_none() && statement.token(first).is("ALL");
        let roles = if on.is_none() { self.names(first..to, true) } else { vec![] };
        for role in roles.iter().filter(|role| is_grant && role.is_mariadb_role()) {
            self.accounts.all.entry(role.clone()).or_default();
        }
        let (is_global, rights) =
            on.map(|on| self.rights(first..on, on + 1..to, database)).unwrap_or_default();
        let may_grant = is_grant && self.has_words(&["OPTION"]);
        let requires_tls = self.requires_tls();
        for name in self.names(to + 1..statement.tokens.len(), false) {
            let account = self.accounts.all.entry(name).or_default();
            account.may_grant |= may_grant;
            account.requires_tls |= requires_tls;
            if revokes_all {
                account.global.clear();
                account.grants.clear();
            } else if is_grant {
                account.roles.extend(roles.iter().cloned());
            } else {
                account.roles.retain(|role| !roles.contains(role));
            }
            for right in &rights {
                match (is_grant, is_global) {
                    (true, true) => _ = account.global.insert(right.privilege.clone()),
                    (true, false) => _ = account.grants.insert(right.clone()),
                    (false, true) => _ = account.global.remove(&right.privilege),
                    (false, false) if account.grants.contains(right) => {
                        account.grants.remove(right);
                    }
                    // A partial revoke: it excludes one database from a global privilege.
                    (false, false) if right.scope == Scope::Database => {
                        account.withheld.insert(right.clone());
                    }
                    (false, false) => {}
                }
            }
        }
    }

    /// Reads the privileges before `ON` and the object after it. Also returns whether the object is
    /// the whole server.
    fn rights(&self, list: Range<usize>, on: Range<usize>, database: &str) -> (bool, Vec<Right>) {
        let statement = self.statement;
        let is_qualified = on.len() >= 3 && statement.token(on.end - 2).is(".");
        let name_start = on.end - if is_qualified { 3 } else { 1 };
        let is_global = is_qualified && statement.token(name_start).is("*");
        let database =
            if is_qualified { statement.token(name_start).value() } else { database.into() };
        let name = statement.token(on.end - 1);
        let words = |range: Range<usize>| {
            Vec::from_iter(range.map(|at| statement.token(at).value().to_uppercase())).join(" ")
        };
        let kind = words(on.start..name_start);
        let scope = match kind.as_str() {
            _ if name.is("*") => Scope::Database,
            "" | "TABLE" => Scope::Table(name.value()),
            _ => Scope::Routine { kind, name: name.value().to_lowercase() },
        };
        let mut rights = vec![];
        let mut add = |scope: Scope, privilege: &str| {
            rights.push(Right { database: database.clone(), scope, privilege: privilege.into() })
        };
        for item in self.items(list) {
            let open = item.clone().find(|at| statement.token(*at).is("("));
            let privilege = words(item.start..open.unwrap_or(item.end));
            if let Some(open) = open {
                let columns = (open + 1..item.end - 1).step_by(2);
                for column in columns.map(|at| statement.token(at).value().to_lowercase()) {
                    add(Scope::Column { table: name.value(), column }, &privilege);
                }
            } else if statement.token(item.start).is("ALL") {
                for privilege in scope.privileges(self.accounts.vendor) {
                    add(scope.clone(), privilege);
                }
                // This stands for the privileges of an administrator, which are only reported.
                if is_global {
                    add(scope.clone(), "ALL PRIVILEGES");
                }
            } else if privilege != "USAGE" {
                add(scope.clone(), &privilege);
            }
        }
        (is_global, rights)
    }
}
