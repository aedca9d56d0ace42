//! Says what a [`Plan`] changes about who may do what. The check before a migration and its result
//! have the same sentences.

use super::{
    super::list_names,
    plan::Plan,
    snapshot::{DATABASE, PUBLIC, is_internal, is_of_provider},
};
use mainstay_model::{error::sanitize, migration::MigrationCheck};
use std::collections::{BTreeMap, BTreeSet};

const NAME: &str = "roles";
const WITH_ROLES: &str = "to keep them, include roles (--with-roles)";

/// The most roles that get a finding of their own.
const MAX_ROLES: usize = 20;

pub(crate) fn checks(plan: &Plan) -> Vec<MigrationCheck> {
    [created(plan), changed_owners(plan), lost(plan), gained(plan), left_behind(plan)].concat()
}

/// Returns a warning that ends with the names, unless there are none.
fn warning<T: AsRef<str>>(
    finding: &str,
    names: impl IntoIterator<Item = T>,
    fix: &str,
) -> Option<MigrationCheck> {
    list_names(names).map(|names| MigrationCheck::warning(NAME, format!("{finding}: {names}"), fix))
}

/// Lists the roles that the migration creates, and the objects that keep such an owner.
fn created(plan: &Plan) -> Vec<MigrationCheck> {
    let mut groups: BTreeMap<&str, Vec<&String>> = BTreeMap::new();
    for (name, _) in plan.roles().filter(|(name, _)| plan.is_new(name)) {
        let finding = match (plan.kept.contains(name), plan.is_login(name)) {
            (true, true) => "these logins come along, with new passwords",
            (true, false) => {
                "these roles come along with their objects and privileges, without a login"
            }
            (false, _) => {
                "these roles are created without a login or privileges, because policies name them"
            }
        };
        groups.entry(finding).or_default().push(name);
    }
    let mut checks: Vec<MigrationCheck> = groups
        .into_iter()
        .filter_map(|(finding, names)| Some(format!("{finding}: {}", list_names(names)?)))
        .map(|detail| MigrationCheck::ok(NAME, detail))
        .collect();
    let wanted = plan.memberships();
    let held = wanted.iter().filter(|m| m.member == plan.user() && m.inherits).map(|m| &m.role);
    checks.extend(list_names(held.filter(|role| plan.kept.contains(*role))).map(|names| {
        let user = plan.user();
        let detail =
            format!("the cluster's user {user} has the privileges and policies of: {names}");
        MigrationCheck::ok(NAME, detail)
    }));
    let kept_objects = plan
        .objects()
        .filter(|o| !plan.with_roles && o.runs_as_owner && plan.owner(&o.owner) != plan.user())
        .flat_map(|objects| &objects.names);
    checks.extend(list_names(kept_objects).map(|names| {
        let finding =
            "these views and functions run with their owner's rights, and keep that owner";
        MigrationCheck::ok(NAME, format!("{finding}: {names}"))
    }));
    checks
}

/// Lists the consequences of the cluster's user taking the place of other roles.
fn changed_owners(plan: &Plan) -> Vec<MigrationCheck> {
    let user = plan.user();
    let named = plan.named_roles();
    let is_administrator = |name: &str| plan.source.is_superuser(name) || is_of_provider(name);
    let administrators = named.iter().filter(|name| is_administrator(name) && !is_internal(name));
    let has_namesake = plan.source.user != user && named.contains(user) && !is_administrator(user);
    let lifted = plan.objects().filter(|o| {
        let was_limited = o.owner != plan.source.user && !is_administrator(&o.owner);
        was_limited && plan.owner(&o.owner) == user && plan.depends_on_owner(o)
    });
    let former_user = plan.former_user();
    let own_schemas = named.iter().copied().filter(|name| {
        let is_other = ![PUBLIC, user].contains(name) && former_user != Some(*name);
        is_other && plan.has_own_schema(name) && !(plan.with_roles && plan.kept.contains(*name))
    });
    let mut checks = Vec::from_iter(list_names(administrators).map(|names| {
        let finding =
            format!("the cluster's user {user}, which is no superuser, takes the place of");
        MigrationCheck::ok(NAME, format!("{finding}: {names}"))
    }));
    let warnings = [
        warning(
            "this role has the name of the cluster's user and becomes that user, which may use all objects",
            has_namesake.then_some(user),
            "to keep its limits, migrate into a cluster with another name",
        ),
        warning(
            &format!(
                "these views and functions lose their restricted owner and run with the rights of {user}, so they can bypass \
                 row-level security and privileges"
            ),
            lifted.flat_map(|objects| &objects.names),
            "before other roles use them, give them a restricted owner with ALTER … OWNER TO",
        ),
        warning(
            &format!(
                "{user} does not find the schemas that are named after these roles through \"$user\""
            ),
            own_schemas,
            &format!(
                "if applications log in as {user}, run: ALTER ROLE {user} SET search_path = …"
            ),
        ),
    ];
    checks.extend(warnings.into_iter().flatten());
    checks.extend(former_user.map(sanitize).map(|schema| {
        let finding = format!(
            "the schema {schema} is added to the search paths of {user} and of functions, but a client that sends its own \
             search path with $user misses it"
        );
        MigrationCheck::warning(NAME, finding, &format!("write {schema} in place of $user in such a client"))
    }));
    checks
}

/// Warns about what kept roles can no longer do in the cluster.
fn lost(plan: &Plan) -> Vec<MigrationCheck> {
    let attributes = [
        (
            "BYPASSRLS",
            "policies then apply to them and to their views and functions; add policies that allow what they need",
        ),
        ("REPLICATION", "create a database user with the access replication for that work"),
        ("CREATEROLE", "create roles as the cluster's user, or migrate into version 16 or later"),
    ];
    let mut checks = vec![];
    for (attribute, fix) in attributes {
        let losers = plan.roles().filter(|(name, role)| {
            let matters = plan.with_roles || attribute == "BYPASSRLS";
            let is_lost = role.has(attribute) && !plan.keeps_attribute(name, attribute);
            matters && is_lost && plan.kept.contains(*name)
        });
        let finding = format!("these roles lose {attribute}");
        checks.extend(warning(&finding, losers.map(|(name, _)| name), fix));
    }
    let memberships = plan.source.memberships.iter().filter(|m| {
        plan.kept.contains(&m.member) && plan.group(&m.role).is_none() && !is_internal(&m.role)
    });
    checks.extend(warning(
        "these memberships are not copied, as the cluster does not allow them",
        memberships.map(|m| format!("{} in {}", m.member, m.role)),
        "grant these roles the privileges that they need",
    ));
    let broken = plan.objects().filter(|o| {
        let has_groups = plan.source.memberships.iter().any(|m| m.member == o.owner);
        o.runs_as_owner && o.lacks_access && !has_groups && plan.owner(&o.owner) != plan.user()
    });
    checks.extend(warning(
        "these views fail, because their owners have no privilege on their tables",
        broken.flat_map(|objects| &objects.names),
        "grant the owners SELECT on the tables, or the memberships that they had",
    ));
    checks
}

/// Warns about roles that can do more in the cluster than at the source.
fn gained(plan: &Plan) -> Vec<MigrationCheck> {
    let user = plan.user();
    let wanted = plan.memberships();
    let of_user = wanted.iter().filter(|m| m.role == user).map(|m| &m.member);
    let of_predefined = wanted.iter().filter(|m| m.role.starts_with("pg_") || is_internal(&m.role));
    let reused = plan.roles().map(|(name, _)| name).filter(|name| !plan.is_new(name));
    let warnings = [
        warning(
            &format!(
                "these roles become members of {user}, which gets their objects; they may then use all databases of the cluster"
            ),
            of_user,
            &format!("if that is too much, grant them what they need, and revoke {user} from them"),
        ),
        warning(
            "these memberships apply to all databases of the cluster",
            of_predefined.map(|m| format!("{} in {}", m.member, m.role)),
            "revoke those that are too much",
        ),
        warning(
            "the cluster already has these roles, which keep their passwords and attributes, and get what the source gives to \
             their names",
            reused,
            "if one is meant for somebody else, rename it first",
        ),
    ];
    warnings.into_iter().flatten().collect()
}

/// Lists the roles that stay behind, and what each had.
fn left_behind(plan: &Plan) -> Vec<MigrationCheck> {
    let stays = |name: &&String| plan.relevant.contains(*name) && !plan.kept.contains(*name);
    let table_owners = plan.table_owners();
    let mut granted: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for objects in plan.objects() {
        for grant in objects.grants.iter().filter(|grant| grant.grantee != objects.owner) {
            let is_lost = match grant.grantee.as_str() {
                PUBLIC => !plan.keeps_public(objects, grant),
                // The cluster's user owns the database in its place.
                name if objects.kind == DATABASE && table_owners.contains(name) => false,
                _ => stays(&&grant.grantee),
            };
            if is_lost {
                let names = objects.names.iter().map(String::as_str);
                granted.entry(&grant.grantee).or_default().extend(names);
            }
        }
    }
    for default in plan.source.defaults.iter().filter(|d| stays(&&d.grant.grantee)) {
        granted.entry(&default.grant.grantee).or_default().insert("new objects");
    }
    let owners = plan.objects().filter(|o| o.kind != DATABASE).map(|objects| &objects.owner);
    let logins = plan.source.roles.iter().filter(|(name, role)| {
        role.has("LOGIN") && plan.relevant.contains(*name) && !plan.with_roles
    });
    let owned = format!("the cluster's user {} gets the objects of", plan.user());
    let mut checks = vec![];
    checks.extend(warning(&owned, owners.filter(stays), WITH_ROLES));
    checks.extend(warning(
        "these logins and their settings are not copied",
        logins.map(|(name, _)| name),
        WITH_ROLES,
    ));
    for (grantee, names) in granted.iter().take(MAX_ROLES) {
        let role = match *grantee {
            PUBLIC => "PUBLIC".to_string(),
            name => format!("role {}", sanitize(name)),
        };
        checks.extend(warning(
            &format!("the privileges of {role} are not copied"),
            names,
            WITH_ROLES,
        ));
    }
    let further = granted.keys().skip(MAX_ROLES);
    checks.extend(warning("nor are the privileges of these roles", further, WITH_ROLES));
    checks
}
