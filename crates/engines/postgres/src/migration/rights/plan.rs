//! Decides which roles of a source the cluster gets, and who owns and may use each object there.
//!
//! A role either *becomes the cluster's user*, is *kept* with its objects and privileges, or stays
//! behind. The objects of one that stays behind go to the cluster's user. A role that a policy
//! names is always created, so that the policy needs no change.

use super::snapshot::{
    DATABASE, DefaultPrivilege, Grant, Membership, Objects, PUBLIC, Rights, Role, is_internal,
    is_of_provider,
};
use crate::privileges::{PG_READ_ALL_DATA, READ_DATA_ROLE};
use mainstay_drivers::engine::Node;
use std::collections::{BTreeMap, BTreeSet};

/// The first version in which `CREATEROLE` gives no power over other roles, and a membership has
/// options.
pub(super) const ROLE_OPTIONS_SINCE: u32 = 16;

/// The predefined roles that Mainstay gives to database users too.
const SAFE_PREDEFINED: [&str; 6] = [
    "pg_write_all_data",
    "pg_monitor",
    "pg_read_all_settings",
    "pg_read_all_stats",
    "pg_stat_scan_tables",
    "pg_signal_backend",
];

type Names = BTreeSet<String>;

pub(crate) struct Plan {
    pub source: Rights,
    /// The cluster's rights when the plan was made.
    pub cluster: Rights,
    pub with_roles: bool,
    /// The roles that can use the database, with their members and groups.
    pub relevant: Names,
    pub kept: Names,
    /// The roles that are members of one that becomes the cluster's user. That user cannot be
    /// their member too, so it gets their objects.
    pub members_of_user: Names,
    /// The roles that the cluster had before the migration, each with whether the cluster's user
    /// may act as it. Only then can it own migrated objects.
    pub existing: BTreeMap<String, bool>,
}

impl Plan {
    pub fn new(node: &Node, source: Rights, cluster: Rights) -> Plan {
        let existing = cluster
            .roles
            .iter()
            .filter(|(_, role)| !role.is_pending(node))
            .map(|(name, role)| (name.clone(), role.is_assumable(node, name)))
            .collect();
        let mut plan = Plan {
            source,
            cluster,
            with_roles: node.migration.with_roles,
            relevant: Names::new(),
            kept: Names::new(),
            members_of_user: Names::new(),
            existing,
        };
        let direct_members = plan
            .source
            .memberships
            .iter()
            .filter(|m| plan.becomes_user(&m.role) && !is_of_provider(&m.role))
            .map(|m| m.member.as_str());
        let members_of_user = plan.with_members(direct_members);
        plan.members_of_user = members_of_user;
        plan.relevant = plan.relevant_roles();
        plan.kept = if plan.with_roles { plan.relevant.clone() } else { plan.restricted_owners() };
        plan
    }

    pub fn user(&self) -> &str {
        &self.cluster.user
    }

    /// Whether the cluster's user takes the place of this role of the source.
    pub fn becomes_user(&self, name: &str) -> bool {
        name == self.source.user
            || name == self.user()
            || is_of_provider(name)
            || self.source.is_superuser(name) && !name.starts_with("pg_")
    }

    fn is_ordinary(&self, name: &str) -> bool {
        name != PUBLIC && !name.starts_with("pg_") && !is_internal(name) && !self.becomes_user(name)
    }

    /// Whether the cluster lacked the role before the migration.
    pub fn is_new(&self, name: &str) -> bool {
        !self.existing.contains_key(name)
    }

    /// Returns the ordinary roles among `start`, and those to which `step` leads from them.
    fn closure<'a>(
        &'a self,
        start: impl Iterator<Item = &'a str>,
        step: impl Fn(&'a Membership, &str) -> Option<&'a str>,
    ) -> Names {
        let mut found = Names::new();
        let mut open: Vec<&str> = start.collect();
        while let Some(name) = open.pop() {
            if self.is_ordinary(name) && found.insert(name.into()) {
                open.extend(self.source.memberships.iter().filter_map(|m| step(m, name)));
            }
        }
        found
    }

    fn with_members<'a>(&'a self, start: impl Iterator<Item = &'a str>) -> Names {
        self.closure(start, |m, name| (m.role == name).then_some(m.member.as_str()))
    }

    fn with_groups<'a>(&'a self, start: impl Iterator<Item = &'a str>) -> Names {
        self.closure(start, |m, name| (m.member == name).then_some(m.role.as_str()))
    }

    /// The source's objects whose rights are copied. An extension sets those of its own.
    pub fn objects(&self) -> impl Iterator<Item = &Objects> {
        self.source.objects.iter().filter(|objects| !objects.in_extension || objects.is_changed)
    }

    /// The roles that the database names, as owners, grantees or otherwise.
    pub fn named_roles(&self) -> BTreeSet<&str> {
        let mut names = BTreeSet::new();
        for objects in self.objects().filter(|objects| !objects.in_extension) {
            names.insert(objects.owner.as_str());
        }
        for objects in self.objects() {
            let others = objects.grants.iter().filter(|grant| grant.grantee != objects.owner);
            names.extend(others.map(|grant| grant.grantee.as_str()));
        }
        for default in &self.source.defaults {
            names.extend([default.role.as_str(), default.grant.grantee.as_str()]);
        }
        let others = self.source.roles.iter().filter(|(_, role)| role.in_policy || role.is_named);
        names.extend(others.map(|(name, _)| name.as_str()));
        names
    }

    fn relevant_roles(&self) -> Names {
        let mut names = self.named_roles();
        let all_data_roles = [PG_READ_ALL_DATA, READ_DATA_ROLE, "pg_write_all_data"];
        let members = self.source.memberships.iter().filter(|m| {
            let is_named_user = self.becomes_user(&m.role) && names.contains(m.role.as_str());
            is_named_user && !is_of_provider(&m.role) || all_data_roles.contains(&m.role.as_str())
        });
        let members: Vec<&str> = members.map(|m| m.member.as_str()).collect();
        names.extend(members);
        let users = self.with_members(names.into_iter());
        // An administrator is often a member of the roles of all databases.
        let is_administrator = self
            .source
            .roles
            .get(&self.source.user)
            .is_some_and(|role| role.has("SUPERUSER") || role.has("CREATEROLE"));
        let own_groups = self
            .source
            .memberships
            .iter()
            .filter(|m| m.member == self.source.user && !is_administrator)
            .map(|m| m.role.as_str());
        self.with_groups(users.iter().map(String::as_str).chain(own_groups))
    }

    /// The owners of the source's tables.
    pub fn table_owners(&self) -> BTreeSet<&str> {
        let tables = self.objects().filter(|o| o.kind == "table" && !o.in_extension);
        tables.map(|objects| objects.owner.as_str()).collect()
    }

    /// Whether a schema has the name of this role, so that `$user` in a search path finds it.
    pub fn has_own_schema(&self, name: &str) -> bool {
        let schemas = self.objects().filter(|objects| objects.kind == "schema");
        schemas.flat_map(|objects| &objects.names).any(|schema| schema.trim_matches('"') == name)
    }

    /// Returns the role with its own schema whose applications will log in as the cluster's user:
    /// the migration's user, or else the owner of all tables if its login does not come along.
    pub fn former_user(&self) -> Option<&str> {
        let owners = self.table_owners();
        let loses_login = |name: &&str| {
            let role = self.source.roles.get(*name);
            let had_login = role.is_some_and(|role| role.has("LOGIN") || role.is_undefined);
            had_login && !self.is_login(name) && self.is_new(name)
        };
        let owner = owners.first().copied().filter(|_| owners.len() == 1).filter(loses_login);
        let mut candidates = [Some(self.source.user.as_str()), owner].into_iter().flatten();
        candidates.find(|name| *name != self.user() && self.has_own_schema(name))
    }

    /// Whether the role may do less with the tables than the cluster's user will.
    pub fn is_restricted(&self, name: &str) -> bool {
        let inherited = |m: &&Membership| m.member == name && m.inherits;
        let groups: Vec<&str> =
            self.source.memberships.iter().filter(inherited).map(|m| m.role.as_str()).collect();
        self.source.has_forced_policies
            || self
                .table_owners()
                .into_iter()
                .any(|owner| owner != name && !groups.contains(&owner))
    }

    /// Whether these views or functions, which run with their owner's rights, could do more if the
    /// cluster's user owned them. If a view's owner seems unable to read its tables, that owner had
    /// rights that are not known here, and counts as restricted only if there are policies.
    pub fn depends_on_owner(&self, objects: &Objects) -> bool {
        objects.runs_as_owner
            && !objects.in_extension
            && (self.source.has_row_security || !objects.lacks_access)
            && self.is_restricted(&objects.owner)
    }

    /// The roles that are kept even without `with_roles`, as their views and functions would gain
    /// rights under another owner.
    fn restricted_owners(&self) -> Names {
        let owners = self
            .objects()
            .filter(|objects| self.depends_on_owner(objects))
            .map(|objects| objects.owner.as_str())
            .filter(|owner| !self.members_of_user.contains(*owner));
        self.with_groups(owners)
    }

    /// The roles that the cluster needs, besides its own.
    pub fn roles(&self) -> impl Iterator<Item = (&String, &Role)> {
        self.source.roles.iter().filter(move |(name, role)| {
            let is_own = name.starts_with("pg_") || is_internal(name) || *name == self.user();
            self.kept.contains(*name) || role.in_policy && !is_own
        })
    }

    /// Whether the role becomes a login.
    pub fn is_login(&self, name: &str) -> bool {
        self.keeps_attribute(name, "LOGIN")
    }

    pub fn keeps_attribute(&self, name: &str, attribute: &str) -> bool {
        let is_kept = self.with_roles && self.kept.contains(name);
        let is_allowed = match attribute {
            "INHERIT" => true,
            "LOGIN" | "CREATEDB" => is_kept,
            "CREATEROLE" => is_kept && self.cluster.major >= ROLE_OPTIONS_SINCE,
            _ => false,
        };
        is_allowed && self.source.roles.get(name).is_some_and(|role| role.has(attribute))
    }

    /// Returns the cluster's owner for objects of this role.
    pub fn owner<'a>(&'a self, name: &'a str) -> &'a str {
        let can_own = self.kept.contains(name)
            && !self.members_of_user.contains(name)
            && self.existing.get(name) != Some(&false);
        if can_own { name } else { self.user() }
    }

    /// Returns the role that gets the privileges of this one, or `None` if they are not copied.
    pub fn grantee<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        if self.becomes_user(name) {
            return Some(self.user());
        }
        let is_predefined = name.starts_with("pg_") && self.with_roles;
        (name == PUBLIC || is_predefined || self.kept.contains(name)).then_some(name)
    }

    /// Returns the role that stands for a group in the cluster, or `None` if it cannot have members
    /// from the source.
    pub fn group<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        match name {
            PG_READ_ALL_DATA | READ_DATA_ROLE => Some(READ_DATA_ROLE),
            _ if SAFE_PREDEFINED.contains(&name) => Some(name),
            _ if is_of_provider(name) => None,
            _ if self.becomes_user(name) => self.with_roles.then_some(self.user()),
            _ => (self.kept.contains(name) && self.existing.get(name) != Some(&false))
                .then_some(name),
        }
    }

    /// The memberships that the cluster needs. Those between roles that it had before stay as they
    /// are, except that its user must have the privileges of every owner.
    pub fn memberships(&self) -> Vec<Membership> {
        let user = self.user();
        let mut wanted = BTreeMap::new();
        for m in &self.source.memberships {
            let Some(role) = self.group(&m.role) else { continue };
            let is_user = m.member == self.source.user || m.member == user;
            let member = if is_user { user } else { m.member.as_str() };
            let is_wanted = match is_user {
                true => self.kept.contains(role) && !self.members_of_user.contains(role),
                false => self.kept.contains(member),
            };
            if is_wanted && (self.is_new(role) || self.is_new(member)) {
                let membership = Membership { role: role.into(), member: member.into(), ..*m };
                wanted.insert((role, member), membership);
            }
        }
        let owners: BTreeSet<&str> = self.objects().map(|objects| objects.owner.as_str()).collect();
        for (name, role) in self.roles() {
            let is_owner = owners.contains(name.as_str());
            let is_needed = match self.is_new(name) {
                true => is_owner || role.is_held || self.becomes_user(name),
                false => is_owner && self.owner(name) == name,
            };
            if is_needed && !(self.with_roles && self.members_of_user.contains(name)) {
                let membership = Membership {
                    role: name.clone(),
                    member: user.into(),
                    is_admin: false,
                    inherits: true,
                    may_set: true,
                };
                wanted.insert((name.as_str(), user), membership);
            }
        }
        wanted.into_values().collect()
    }

    /// Whether a privilege of `PUBLIC` is copied. If no role comes along, `PUBLIC` keeps only what
    /// it has in any new database, as its other privileges were meant for the source's roles.
    pub fn keeps_public(&self, objects: &Objects, grant: &Grant) -> bool {
        let is_usual = match objects.kind.as_str() {
            "function" | "procedure" | "aggregate" | "type" => true,
            "schema" => grant.privilege == "USAGE" && objects.names.iter().any(|n| n == "public"),
            DATABASE => grant.privilege != "CREATE",
            _ => false,
        };
        self.with_roles || !self.kept.is_empty() || objects.in_extension || is_usual
    }

    /// Returns the objects with the owner and grants that they should have in the cluster.
    fn map_objects(&self, objects: &Objects) -> Objects {
        let owner = if objects.kind == DATABASE { self.user() } else { self.owner(&objects.owner) };
        // In a cluster of Mainstay, a grant to `pg_read_all_data` is a *mark*: the object must not
        // be granted to `READ_DATA_ROLE` again. If the source is such a cluster, what was revoked
        // there keeps its mark. In any other source that grant means nothing, and is not copied.
        let is_revoked = self.source.roles.contains_key(READ_DATA_ROLE)
            && !objects.in_extension
            && objects.is_revoked_from_readers();
        let mut grants = BTreeSet::new();
        for grant in &objects.grants {
            let grantee = match self.grantee(&grant.grantee) {
                _ if is_revoked && (grant.is_mark() || grant.grantee == READ_DATA_ROLE) => {
                    grant.grantee.as_str()
                }
                _ if grant.is_mark() => continue,
                _ if grant.grantee == objects.owner && objects.kind != DATABASE => owner,
                Some(PUBLIC) if !self.keeps_public(objects, grant) => continue,
                Some(grantee) => grantee,
                None => continue,
            };
            grants.insert(Grant { grantee: grantee.into(), ..grant.clone() });
        }
        // A superuser needs no privileges, so those that it lacks say nothing.
        if objects.kind == DATABASE || self.source.is_superuser(&objects.owner) {
            grants.extend(objects.privileges.iter().map(|privilege| Grant::new(owner, privilege)));
        }
        // Mainstay's database users rely on the right of `PUBLIC` to connect.
        if objects.kind == DATABASE && !grants.contains(&Grant::new(PUBLIC, "CONNECT")) {
            grants.extend([READ_DATA_ROLE, PG_READ_ALL_DATA].map(|r| Grant::new(r, "CONNECT")));
        }
        Objects { owner: owner.into(), grants, ..objects.clone() }
    }

    fn map_default(&self, default: &DefaultPrivilege) -> Option<DefaultPrivilege> {
        let is_kept = self.kept.contains(&default.role);
        let role = if is_kept { default.role.as_str() } else { self.user() };
        let grantee = self.grantee(&default.grant.grantee).filter(|grantee| *grantee != role)?;
        let is_copied = default.is_revoked || self.with_roles || is_kept || grantee != PUBLIC;
        is_copied.then(|| DefaultPrivilege {
            role: role.into(),
            grant: Grant { grantee: grantee.into(), ..default.grant.clone() },
            ..default.clone()
        })
    }

    /// The owners and privileges that the cluster's database should have.
    pub fn wanted(&self) -> Rights {
        Rights {
            objects: self.objects().map(|objects| self.map_objects(objects)).collect(),
            defaults: self.source.defaults.iter().filter_map(|d| self.map_default(d)).collect(),
            ..Rights::default()
        }
    }
}
