//! Describes and checks how changing or deleting a user affects its objects, policies and
//! replication slots.

use crate::{
    cells::Cells,
    connect::{Session, connect_admin_to, list_databases, sql},
    names::Name,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    ActionKind, Error, ErrorCode,
    db_user::{DbAccess, DbUser, ReplicationSlot},
    error::sanitize,
};

/// The maximum number of policies that a plan names.
const MAX_NAMED_POLICIES: usize = 50;

/// Returns a note on who owns the user's tables after the change. An owner of all databases acts as
/// the cluster's user, and owns nothing itself.
pub(super) fn ownership_note(node: &Node, before: &DbUser, after: &DbUser) -> Option<String> {
    if before.keeps_grants && !after.keeps_grants {
        return Some(format!(
            "{} gets the rights of its access level in addition to its grants and objects, and \
             loses the attributes CREATEDB, CREATEROLE and BYPASSRLS; this cannot be undone",
            sanitize(&after.name)
        ));
    }
    if before.access != DbAccess::Owner {
        return None;
    }
    let owner = &node.plan.accounts.user.user;
    let name = sanitize(&after.name);
    // The databases in which the user itself owns objects afterwards. An owner of all has none.
    let owned: &[String] = if after.access == DbAccess::Owner { &after.databases } else { &[] };
    // An empty list means all databases, so this user was an owner of all.
    if before.databases.is_empty() {
        let message = format!(
            "the tables that {name} has created belong to {owner}, so {name} can no longer alter or drop them"
        );
        return (!owned.is_empty()).then_some(message);
    }
    let lost = Vec::from_iter(
        before
            .databases
            .iter()
            .filter(|database| !owned.contains(database))
            .map(|database| sanitize(database)),
    );
    (!lost.is_empty()).then(|| {
        format!("{owner} becomes the owner of the objects that {name} owns in {}", lost.join(", "))
    })
}

/// Refuses to change the last replication user while there are slots. They would retain WAL, and
/// nothing would monitor them.
pub(super) fn require_no_slots(name: &str, slots: &[ReplicationSlot]) -> Result<()> {
    if slots.is_empty() {
        return Ok(());
    }
    let names = Vec::from_iter(slots.iter().map(|slot| slot.name.as_str())).join(", ");
    let message = format!(
        "{} is the last replication user, and the cluster has replication slots: {names}",
        sanitize(name)
    );
    let help = ActionKind::ShowSlots.action().with_args("--help");
    Err(Error::conflict(ErrorCode::UserInUse, message)
        .with_hint(format!("delete them first; see {help}"))
        .with_action(help))
}

/// Describes what deleting the user does to each row-level security policy that names it.
pub(super) async fn lost_policies(
    session: &Session,
    node: &Node,
    name: &str,
) -> Result<Vec<String>> {
    const DATABASES_WITH_POLICIES: &str = "SELECT DISTINCT d.dbid, r.oid FROM pg_shdepend d JOIN pg_roles r ON r.oid = d.refobjid WHERE d.deptype = 'r' AND r.rolname = $1";
    const POLICIES: &str = "
        SELECT textsend(format('%I on %s', polname, polrelid::regclass)), cardinality(polroles) = 1
        FROM pg_policy
        WHERE $1::oid = ANY (polroles)
        ORDER BY 1";
    let action = "looking for the policies of the user";
    let rows = session.query(DATABASES_WITH_POLICIES, &[&name]).await.map_err(sql(action))?;
    let references: Vec<(u32, u32)> =
        rows.iter().map(|row| Ok((row.cell(0)?, row.cell(1)?))).collect::<Result<_>>()?;
    let mut notes = vec![];
    for (oid, database) in list_databases(session).await? {
        let Some((_, role)) = references.iter().find(|(database_oid, _)| *database_oid == oid)
        else {
            continue;
        };
        let Some(database_session) = connect_admin_to(node, &database).await? else { continue };
        for row in database_session.query(POLICIES, &[role]).await.map_err(sql(action))? {
            let policy = Name::new(row.cell(0)?);
            let outcome =
                if row.cell::<bool>(1)? { "is deleted" } else { "no longer names the user" };
            notes.push(format!("the policy {policy} in database {database} {outcome}"));
        }
    }
    let others = notes.len().saturating_sub(MAX_NAMED_POLICIES);
    notes.truncate(MAX_NAMED_POLICIES);
    notes.extend((others > 0).then(|| {
        format!("the same happens to further policies ({others}); the view pg_policies lists them")
    }));
    if !notes.is_empty() {
        let change = ActionKind::ChangeDbUser.action();
        notes.push(format!(
            "a new user of this name does not get these policies; {change} changes a user and \
             keeps them"
        ));
    }
    Ok(notes)
}
