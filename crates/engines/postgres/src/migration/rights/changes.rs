//! Computes the statements that give the cluster's objects the wanted owners and privileges.
//!
//! The administrator runs them, so they name only objects from the cluster's own catalogue, and
//! privileges that it knows. On a *foreign* object, which belongs to an extension or a superuser,
//! they take privileges only from `PUBLIC`, and pass on only what the cluster's user may do itself.

use super::{
    super::login,
    snapshot::{DATABASE, DefaultPrivilege, Grant, Objects, PUBLIC, Rights, is_internal},
};
use crate::{
    connect::ident,
    privileges::{PG_READ_ALL_DATA, READ_DATA_ROLE},
};
use mainstay_drivers::engine::Node;
use std::collections::{BTreeMap, BTreeSet};

/// The steps run in this order. The rights must be read again after each, as a new owner changes
/// the privileges, and revoking one on a table also revokes it on the columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// Changes of owners, and the grants that must precede the revocations.
    Owner,
    Revoke,
    Grant,
    /// The statement would hinder the migration or let clients in, so it runs at the very end.
    Opening,
    /// The statement is not allowed.
    Never,
}

pub(super) struct Change {
    pub step: Step,
    pub object: String,
    pub statement: String,
}

pub(super) struct Comparison<'a> {
    pub node: &'a Node,
    pub present: &'a Rights,
    /// Whether no client may connect yet.
    pub is_locked: bool,
}

/// Identifies an object on both sides. Newer versions quote more names.
fn key<'a>(objects: &'a Objects, name: &str) -> (&'a str, String) {
    let signature = objects.signatures.get(name).cloned();
    (objects.kind.as_str(), signature.unwrap_or_else(|| name.replace('"', "")))
}

fn grantee_sql(name: &str) -> String {
    if name == PUBLIC { "PUBLIC".into() } else { ident(name) }
}

/// Removes each grant that another repeats with the grant option.
fn without_repeats(grants: &BTreeSet<Grant>) -> BTreeSet<Grant> {
    let is_repeated = |grant: &Grant| {
        !grant.is_grantable && grants.contains(&Grant { is_grantable: true, ..grant.clone() })
    };
    grants.iter().filter(|grant| !is_repeated(grant)).cloned().collect()
}

/// A grant to give (true) or to revoke (false), and when.
type Difference = (Step, bool, Grant);

impl Comparison<'_> {
    /// Returns the changes that lead to `wanted`. Objects that only one side has are left out.
    pub fn changes(&self, wanted: &Rights) -> Vec<Change> {
        let by_key: BTreeMap<_, _> = wanted
            .objects
            .iter()
            .enumerate()
            .flat_map(|(index, o)| o.names.iter().map(move |name| (key(o, name), index)))
            .collect();
        // A sequence that belongs to a table gets its owner from the table, so it comes last.
        let mut groups: Vec<&Objects> = self.present.objects.iter().collect();
        groups.sort_by_key(|objects| objects.kind == "sequence");
        let mut changes = vec![];
        for present in groups {
            // The differences from each wanted group, computed once for all names in both groups.
            let mut known: BTreeMap<usize, Vec<Difference>> = BTreeMap::new();
            for name in &present.names {
                let Some(&index) = by_key.get(&key(present, name)) else { continue };
                let objects = &wanted.objects[index];
                let differences =
                    known.entry(index).or_insert_with(|| self.differences(present, objects));
                changes.extend(self.owner_change(present, name, &objects.owner));
                changes.extend(self.grant_changes(present, name, differences));
            }
        }
        let unwanted = self.present.defaults.difference(&wanted.defaults);
        let missing = wanted.defaults.difference(&self.present.defaults);
        changes.extend(unwanted.filter_map(|default| self.default_change(default, Step::Revoke)));
        changes.extend(missing.filter_map(|default| self.default_change(default, Step::Grant)));
        changes
    }

    fn owner_change(&self, present: &Objects, name: &str, owner: &str) -> Option<Change> {
        if present.owner == owner || present.kind == DATABASE || self.present.is_foreign(present) {
            return None;
        }
        let kind = match present.kind.as_str() {
            "statistics object" => "STATISTICS",
            "aggregate" => "ROUTINE",
            kind => kind,
        };
        let statement = format!("ALTER {kind} {name} OWNER TO {}", ident(owner));
        Some(Change { step: Step::Owner, object: name.into(), statement })
    }

    fn differences(&self, present: &Objects, wanted: &Objects) -> Vec<Difference> {
        let is_known = |grant: &Grant| present.privileges.contains(&grant.privilege);
        let mut had = without_repeats(&present.grants);
        let mut needed = without_repeats(&wanted.grants);
        had.retain(|grant| grant.grantee != present.owner);
        needed.retain(|grant| grant.grantee != wanted.owner && is_known(grant));
        if self.present.is_foreign(present) {
            return self.foreign_differences(&present.owner, &had, &needed);
        }
        let is_deferred = |grant: &Grant| self.is_locked && grant.privilege == "CONNECT";
        let mut differences = vec![];
        let is_revoked = wanted.is_revoked_from_readers();
        let is_excess = |grant: &&Grant| {
            !self.is_mainstays(grant) || is_revoked && grant.grantee == READ_DATA_ROLE
        };
        for grant in had.difference(&needed).filter(is_excess) {
            differences.push((Step::Revoke, false, grant.clone()));
        }
        for grant in needed.difference(&had) {
            let step = match grant {
                // Without its mark, Mainstay's maintenance would grant a revoked table again.
                _ if grant.is_mark() => Step::Owner,
                _ if is_deferred(grant) => Step::Opening,
                _ => Step::Grant,
            };
            differences.push((step, true, grant.clone()));
        }
        // The owner keeps all privileges until the end, as the migration reads and writes with
        // them. One that the source's version lacks is not revoked.
        for privilege in &present.privileges {
            let grant = Grant::new(&present.owner, privilege);
            let has = |objects: &Objects| {
                let is_owners = |g: &&Grant| g.grantee == objects.owner && g.column.is_none();
                objects.grants.iter().filter(is_owners).any(|g| g.privilege == *privilege)
            };
            if !has(present) {
                let step = if is_deferred(&grant) { Step::Opening } else { Step::Grant };
                differences.push((step, true, grant.clone()));
            }
            if !has(wanted) && wanted.privileges.contains(privilege) {
                differences.push((Step::Opening, false, grant));
            }
        }
        // Revoking a privilege on a table also revokes it on the columns, so these come after it.
        let own_columns =
            |g: &&Grant| g.grantee == wanted.owner && g.column.is_some() && is_known(g);
        let columns = wanted.grants.iter().filter(own_columns);
        differences.extend(columns.map(|grant| (Step::Opening, true, grant.clone())));
        differences
    }

    /// Whether Mainstay has made the grant for its database users.
    fn is_mainstays(&self, grant: &Grant) -> bool {
        let is_migrated = self.present.roles.get(&grant.grantee).is_some_and(|r| r.is_migrated());
        let is_managed = self.node.plan.accounts.has_login(&grant.grantee) && !is_migrated;
        is_internal(&grant.grantee)
            || grant.grantee == PG_READ_ALL_DATA
            || is_managed && grant.privilege == "CREATE"
    }

    /// Like [`Self::differences`], within the limits that the header gives for foreign objects.
    fn foreign_differences(
        &self,
        owner: &str,
        had: &BTreeSet<Grant>,
        needed: &BTreeSet<Grant>,
    ) -> Vec<Difference> {
        let user = self.present.user.as_str();
        let has = |grantee: &str, privilege: &str| {
            let is_granted =
                |g: &Grant| g.grantee == grantee && g.privilege == privilege && g.column.is_none();
            grantee == owner || had.iter().any(is_granted)
        };
        let mut differences = vec![];
        for grant in had.difference(needed).filter(|grant| grant.grantee == PUBLIC) {
            // The cluster's user keeps the privilege, and gets it before `PUBLIC` loses it.
            let own = Grant { grantee: user.into(), ..grant.clone() };
            differences.extend([(Step::Owner, true, own), (Step::Revoke, false, grant.clone())]);
        }
        for grant in needed {
            let grant = Grant { is_grantable: false, ..grant.clone() };
            if had.contains(&grant) || has(&grant.grantee, &grant.privilege) {
                continue;
            }
            let is_allowed = has(user, &grant.privilege) || has(PUBLIC, &grant.privilege);
            differences.push((if is_allowed { Step::Grant } else { Step::Never }, true, grant));
        }
        differences
    }

    /// Returns one statement for each step and grantee, with revocations first.
    fn grant_changes(&self, present: &Objects, name: &str, all: &[Difference]) -> Vec<Change> {
        let object = match present.kind.as_str() {
            DATABASE => format!("DATABASE {}", ident(login::database(self.node))),
            "view" | "materialized view" | "foreign table" => format!("TABLE {name}"),
            "aggregate" => format!("FUNCTION {name}"),
            "server" => format!("FOREIGN SERVER {name}"),
            "foreign-data wrapper" => format!("FOREIGN DATA WRAPPER {name}"),
            kind => format!("{kind} {name}"),
        };
        let mut lists: BTreeMap<(Step, bool, &str, bool), Vec<String>> = BTreeMap::new();
        for (step, is_given, grant) in all {
            let column = grant.column.as_ref().map(|column| format!(" ({})", ident(column)));
            let list = lists.entry((*step, *is_given, grant.grantee.as_str(), grant.is_grantable));
            list.or_default().push(format!("{}{}", grant.privilege, column.unwrap_or_default()));
        }
        let mut changes = vec![];
        for ((step, is_given, grantee, is_grantable), privileges) in lists {
            let statement =
                grant_sql(is_given, &privileges.join(", "), &object, grantee, is_grantable);
            changes.push(Change { step, object: name.into(), statement });
        }
        changes
    }

    /// Adds the default privilege in the step `Grant`, and removes it in the step `Revoke`.
    fn default_change(&self, default: &DefaultPrivilege, step: Step) -> Option<Change> {
        let class = match default.class.as_str() {
            "r" => "TABLES",
            "S" => "SEQUENCES",
            "f" => "FUNCTIONS",
            "T" => "TYPES",
            "n" => "SCHEMAS",
            "L" => "LARGE OBJECTS",
            _ => return None,
        };
        let Grant { grantee, privilege, is_grantable, .. } = &default.grant;
        let has_schema = |schema: &String| {
            let schemas = self.present.objects.iter().filter(|objects| objects.kind == "schema");
            let unquoted = schema.replace('"', "");
            schemas.flat_map(|o| &o.names).any(|name| name.replace('"', "") == unquoted)
        };
        let is_keyword = privilege.bytes().all(|byte| byte.is_ascii_uppercase());
        if !is_keyword
            || self.present.is_superuser(&default.role)
            || !default.schema.iter().all(has_schema)
        {
            return None;
        }
        let is_given = (step == Step::Grant) != default.is_revoked;
        let schema = default.schema.as_ref().map(|schema| format!(" IN SCHEMA {}", ident(schema)));
        let statement = format!(
            "ALTER DEFAULT PRIVILEGES FOR ROLE {}{} {}",
            ident(&default.role),
            schema.unwrap_or_default(),
            grant_sql(is_given, privilege, class, grantee, *is_grantable)
        );
        Some(Change { step, object: format!("new objects of {}", default.role), statement })
    }
}

fn grant_sql(
    is_given: bool,
    list: &str,
    object: &str,
    grantee: &str,
    is_grantable: bool,
) -> String {
    let grantee = grantee_sql(grantee);
    match (is_given, is_grantable) {
        (true, true) => format!("GRANT {list} ON {object} TO {grantee} WITH GRANT OPTION"),
        (true, false) => format!("GRANT {list} ON {object} TO {grantee}"),
        (false, _) => format!("REVOKE {list} ON {object} FROM {grantee} CASCADE"),
    }
}
