//! Moves owners, privileges and roles.
//!
//! The cluster's user creates all objects. Then the [`Rights`] of the source are mapped by a
//! [`Plan`], and the administrator makes the cluster's equal to them, with statements that run no
//! code. The same difference is computed again for the final comparison. For a dump, the source's
//! rights are those that its statements have produced.

mod changes;
mod findings;
mod plan;
pub(super) mod roles;
pub(super) mod snapshot;

use super::{
    list_names,
    psql_session::PsqlSession,
    record::Record,
    settings,
    target::{connect_target, connect_target_or_default, execute_unless_refused},
};
use crate::{
    connect::{Session, connect_admin, sql},
    privileges, renaming,
};
use changes::{Change, Comparison, Step};
pub(super) use findings::checks;
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
};
use mainstay_model::error::sanitize;
pub(super) use plan::Plan;
use snapshot::Rights;
use std::collections::BTreeMap;

pub(super) async fn read_plan(node: &Node, source: &mut PsqlSession) -> Result<Plan> {
    let (in_source, in_cluster) =
        tokio::try_join!(Rights::from_source(source), Rights::from_cluster(node))?;
    Ok(Plan::new(node, in_source, in_cluster))
}

/// Creates the roles, without which policies and user mappings cannot be created.
pub(super) async fn create_roles(node: &Node, plan: &Plan) -> Result<()> {
    roles::create_missing(&connect_target(node).await?, node, plan).await
}

/// Gives the cluster what the plan says. It can be repeated with a newer plan.
pub(super) async fn apply(node: &Node, plan: &Plan) -> Result<()> {
    let admin = connect_target(node).await?;
    roles::create_missing(&admin, node, plan).await?;
    roles::set_attributes(&admin, node, plan).await?;
    let present = Rights::from_session(&admin, node).await?;
    roles::set_memberships(&admin, plan, &present).await?;
    roles::set_settings(&admin, node, plan, &present).await?;
    let wanted = plan.wanted();
    // In a migration into a further database, no client may connect to that database yet. Its
    // `CONNECT` privileges therefore wait for `Step::Opening`.
    let is_locked = node.migration.database.is_some();
    let mut sync = Synchronizer { admin: &admin, node, wanted: &wanted, present, is_locked };
    sync.run(Step::Owner).await?;
    sync.run(Step::Revoke).await?;
    // Dropping a role also revokes what it has granted, so that precedes the grants.
    if roles::drop_pending(&admin, node, &sync.present, Some(plan)).await? {
        sync.present = Rights::from_session(&admin, node).await?;
    }
    sync.run(Step::Grant).await?;
    // `finish` reads these two records when the database is opened to clients.
    Record::Opening.write(node, &sync.statements(Step::Opening)).await?;
    Record::FormerUser.write(node, &plan.former_user().map(String::from)).await?;
    let has_readers = plan.memberships().iter().any(|m| m.role == privileges::READ_DATA_ROLE);
    if has_readers && node.exposure == Exposure::Served {
        privileges::ensure(node).await?;
    }
    Ok(())
}

/// Makes the cluster's owners and privileges the wanted ones.
struct Synchronizer<'a> {
    admin: &'a Session,
    node: &'a Node,
    wanted: &'a Rights,
    present: Rights,
    is_locked: bool,
}

impl Synchronizer<'_> {
    fn statements(&self, step: Step) -> Vec<String> {
        let comparison =
            Comparison { node: self.node, present: &self.present, is_locked: self.is_locked };
        let changes = comparison.changes(self.wanted).into_iter();
        changes.filter(|change| change.step == step).map(|change| change.statement).collect()
    }

    /// Runs each statement in its own transaction, so that none holds a lock while it waits for
    /// another. Only the last commit waits for the disk.
    async fn run(&mut self, step: Step) -> Result<()> {
        const ACTION: &str = "setting the owners and privileges";
        let statements = self.statements(step);
        let Some((last, others)) = statements.split_last() else { return Ok(()) };
        let others = others.iter().map(|s| format!("SET LOCAL synchronous_commit = off; {s}"));
        let all: Vec<String> = others.chain([last.clone()]).collect();
        for statement in all {
            // A refused statement is tried once more, as Mainstay's maintenance may have granted
            // something on the same object just then.
            if !execute_unless_refused(self.admin, &statement, ACTION).await? {
                self.admin.batch_execute(&statement).await.map_err(sql(ACTION))?;
            }
        }
        self.present = Rights::from_session(self.admin, self.node).await?;
        Ok(())
    }
}

/// Returns a note for each way in which the cluster differed from the plan when that was made.
pub(super) fn differences(node: &Node, plan: &Plan) -> Vec<String> {
    let present = &plan.cluster;
    let comparison = Comparison { node, present, is_locked: node.migration.database.is_some() };
    let mut findings: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for Change { step, object, .. } in comparison.changes(&plan.wanted()) {
        let finding = match step {
            Step::Owner => "not copied: the owners of",
            Step::Revoke => "only in the cluster: privileges on",
            Step::Grant => "not copied: privileges on",
            Step::Never => "not copied, as only a superuser can grant them: privileges on",
            Step::Opening => continue,
        };
        findings.entry(finding.into()).or_default().push(object);
    }
    for m in roles::missing_memberships(plan, present) {
        let names = findings.entry("not copied: the memberships of".into()).or_default();
        names.push(format!("{} in {}", m.member, m.role));
    }
    for (name, setting) in roles::wanted_settings(plan) {
        let is_set = present.roles.get(&name).is_some_and(|role| {
            role.settings.iter().any(|set| set.name.eq_ignore_ascii_case(&setting.name))
        });
        if !is_set {
            let finding = format!(
                "not copied, as the cluster does not allow them: role {}'s settings",
                sanitize(&name)
            );
            findings.entry(finding).or_default().push(setting.name);
        }
    }
    let notes = findings.into_iter();
    notes.filter_map(|(finding, names)| Some(format!("{finding} {}", list_names(names)?))).collect()
}

/// Records the rights in the empty database, for [`undo`].
pub(super) async fn record_original(node: &Node) -> Result<()> {
    let admin = connect_target(node).await?;
    let create = privileges::create_roles_sql();
    connect_admin(node).await?.batch_execute(&create).await.map_err(sql("creating roles"))?;
    roles::forget_logins(&admin, node).await?;
    let Rights { objects, defaults, .. } = Rights::from_session(&admin, node).await?;
    Record::Rights.write(node, &Rights { objects, defaults, ..Rights::default() }).await
}

/// Drops the roles that the migration has created, and restores the privileges on what is left in
/// the database, if that still exists. The migration's objects must be dropped first.
pub(super) async fn undo(node: &Node) -> Result<()> {
    let admin = connect_target_or_default(node).await?;
    let present = Rights::from_session(&admin, node).await?;
    roles::drop_pending(&admin, node, &present, None).await?;
    if let Some(wanted) = Record::Rights.read::<Rights>(node).await? {
        let admin = connect_target(node).await?;
        let present = Rights::from_session(&admin, node).await?;
        let mut sync =
            Synchronizer { admin: &admin, node, wanted: &wanted, present, is_locked: false };
        sync.run(Step::Revoke).await?;
        sync.run(Step::Grant).await?;
    }
    Record::Opening.remove(node).await?;
    Record::FormerUser.remove(node).await?;
    Record::Rights.remove(node).await
}

/// Makes the last changes of privileges, and keeps the roles for good. Repeatable.
pub(super) async fn finish(node: &Node) -> Result<()> {
    let admin = connect_target(node).await?;
    roles::finish(&admin, node).await?;
    // This changes definitions, so it follows their comparison with the source.
    if let Some(former) = Record::FormerUser.read::<Option<String>>(node).await?.flatten() {
        renaming::adapt_routines(&admin, &former, &node.plan.accounts.user.user).await?;
        settings::use_schema(&admin, node, &former).await?;
    }
    for statement in Record::Opening.read::<Vec<String>>(node).await?.unwrap_or_default() {
        admin.batch_execute(&statement).await.map_err(sql("setting the last privileges"))?;
    }
    Record::Opening.remove(node).await
}

pub(super) async fn imported_logins(node: &Node) -> Result<Vec<String>> {
    roles::logins(&connect_target(node).await?, node).await
}
