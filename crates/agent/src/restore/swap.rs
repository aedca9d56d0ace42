//! Replaces a node's data with the restored data, and back. This takes two durable renames, and a
//! crash may happen after each.
//!
//! The directory names show what has been done. With `data` D, the restored `label` L and the
//! previous data's `aside` A (`-` is missing), a swap goes `D L -` → `- L A` → `D - A`, and back
//! `D - A` → `- L A` → `D L -`. The middle state is the same, so both directions can continue from
//! it. No data is lost at any moment.
//!
//! The registry's record of a node describes `data` (`initialised`, `fenced`), and has the same
//! facts for each inactive directory by its name. These facts move with the directories. Fenced
//! data is that of a former primary, and is never started.

use crate::{
    agent::{Agent, CallContext},
    host::{files::blocking, owner::Owner},
    node::{
        heartbeat::with_heartbeat,
        lifecycle::{IfUnknown, staging_lock_key},
        registry::Record,
        volumes::{DATA_DIR_NAME, DirectoryState, Label, Root},
    },
};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{Error, ErrorCode, NodeId, Result};
use mainstay_rpc::verbs::{
    Done, HasInactiveData, RemoveInactiveData, StageRaisedRevision, SwapBack, SwapData,
};

/// The next step of a swap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Done,
    /// `data` is missing: an empty directory takes its place, so that the other steps stay the
    /// same.
    CreateEmpty,
    /// An empty `data` blocks the last rename.
    RemoveEmpty,
    /// Rename `data` to its new name.
    MoveOut,
    /// Rename the other directory to `data`.
    MoveIn,
    /// The other directory is missing.
    Missing,
    /// The new name for `data` is in use.
    NameTaken,
}

/// Decides the next step from the states of `data`, of the directory that replaces it, and of the
/// new name for `data`. The order of the match arms matters: each assumes that those above did not
/// match.
fn next_step(data: DirectoryState, incoming: DirectoryState, outgoing: DirectoryState) -> Step {
    use {DirectoryState::Empty, DirectoryState::Missing, DirectoryState::NonEmpty};
    match (data, incoming, outgoing) {
        (Missing, Missing, _) | (_, Missing, Missing) => Step::Missing,
        (_, Missing, _) => Step::Done,
        (Missing, _, Missing) => Step::CreateEmpty,
        (_, _, Missing) => Step::MoveOut,
        (Missing, _, _) => Step::MoveIn,
        (Empty, _, NonEmpty | Empty) => Step::RemoveEmpty,
        (NonEmpty, _, _) => Step::NameTaken,
    }
}

/// Does all remaining steps: `data` becomes `outgoing`, and `incoming` becomes `data`.
fn exchange(root: &Root, incoming: &str, outgoing: &str, owner: Option<&Owner>) -> Result<()> {
    loop {
        match next_step(
            root.dir_state(DATA_DIR_NAME)?,
            root.dir_state(incoming)?,
            root.dir_state(outgoing)?,
        ) {
            Step::Done => return Ok(()),
            Step::CreateEmpty => root.ensure_dir(DATA_DIR_NAME, owner)?,
            Step::RemoveEmpty => root.remove_empty(DATA_DIR_NAME)?,
            Step::MoveOut => root.rename(DATA_DIR_NAME, outgoing)?,
            Step::MoveIn => root.rename(incoming, DATA_DIR_NAME)?,
            Step::Missing => {
                let message = format!(
                    "there is no directory \"{incoming}\" in {} to replace the data",
                    root.path().display()
                );
                return Err(Error::new(
                    mainstay_model::ErrorKind::NotFound,
                    ErrorCode::NoSuchDirectory,
                    message,
                ));
            }
            Step::NameTaken => {
                let message = format!(
                    "\"{outgoing}\" in {} already exists, so the data cannot be moved there",
                    root.path().display()
                );
                return Err(Error::conflict(ErrorCode::DirectoryExists, message));
            }
        }
    }
}

impl Agent {
    /// Copies the running node's data to the directory `verb.label`, ready for a swap. The copy
    /// gets an etcd revision above all that clients have seen.
    pub(crate) async fn stage_raised_revision(
        &self,
        verb: StageRaisedRevision,
        context: &CallContext,
    ) -> Result<Done> {
        let label = Label::parse(&verb.label)?;
        let progress = &context.progress;
        let _staging_lock = self.locks.acquire(staging_lock_key(&verb.plan.id), progress).await?;
        let node = self.running_node(&verb.plan).await?;
        self.remove_staged_data(&verb.plan, &label).await?;
        let dir = node.paths.root.join(label.as_str());
        let copy =
            self.backups(&verb.plan.engine)?.copy_with_raised_revision(&node, &dir, progress);
        with_heartbeat(progress, "copying the data with a higher revision", copy).await?;
        Ok(Done {})
    }

    /// Renames `data` to `verb.aside`, and `verb.label` to `data`. With an empty label, it only
    /// moves `data` aside. The node must be stopped.
    pub(crate) async fn swap_data(&self, verb: SwapData, context: &CallContext) -> Result<Done> {
        self.failover.mark_data_replaced(&verb.plan.id);
        let (label, aside) = parse_labels(&verb.label, &verb.aside)?;
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let _staging_lock =
            self.locks.acquire(staging_lock_key(&verb.plan.id), &context.progress).await?;
        let root = self.stopped_root(&verb.plan).await?;
        let id = &verb.plan.id;
        let Some(label) = label else {
            self.record_inactive_dir(id, &aside).await?;
            self.move_data_aside(root, &verb.plan, &aside).await?;
            return Ok(Done {});
        };
        self.require_masked(&verb.plan, &label)?;
        let marker = self.markers.get(id, &label)?;
        if marker.as_ref().is_some_and(|m| !m.is_ready()) {
            let message = format!(
                "the restore into \"{}\" did not finish; run it again first",
                label.as_str()
            );
            return Err(Error::conflict(ErrorCode::RestoreUnfinished, message));
        }
        self.record_inactive_dir(id, &aside).await?;
        self.swap_directories(root, &verb.plan, &label, &aside).await?;
        // Restored data is complete. Other data is too, unless it was recorded as incomplete.
        let record_swap = |record: &mut Record| {
            record.initialised =
                record.inactive_dirs.remove(label.as_str()).unwrap_or(true) || marker.is_some();
            record.fenced = record.fenced_inactive_dirs.remove(label.as_str());
        };
        self.registry.change(id, record_swap).await?;
        self.markers.remove(id, &label).await?;
        self.clear_overwritten(&verb.plan).await?;
        Ok(Done {})
    }

    /// Records whether the data that is moved aside is a complete database.
    async fn record_inactive_dir(&self, id: &NodeId, aside: &Label) -> Result<()> {
        self.registry.change(id, |record| record.record_inactive_dir(aside.as_str())).await
    }

    /// Undoes `swap_data`: `verb.aside` becomes `data` again. The replaced data is renamed to
    /// `verb.label`, or deleted if the label is empty.
    pub(crate) async fn swap_back(&self, verb: SwapBack, context: &CallContext) -> Result<Done> {
        self.failover.mark_data_replaced(&verb.plan.id);
        let (label, aside) = parse_labels(&verb.label, &verb.aside)?;
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let _staging_lock =
            self.locks.acquire(staging_lock_key(&verb.plan.id), &context.progress).await?;
        let root = self.stopped_root(&verb.plan).await?;
        self.require_masked(&verb.plan, &aside)?;
        let id = verb.plan.id.clone();
        match &label {
            Some(label) => {
                if root.dir_state(aside.as_str())? != DirectoryState::Missing {
                    self.record_inactive_dir(&id, label).await?;
                }
                self.swap_directories(root, &verb.plan, &aside, label).await?;
            }
            // A rewind has left `aside` incomplete, so it cannot return. `data` stays, and is
            // fenced.
            None if self.registry.get(&id)?.is_rewound_from(aside.as_str()) => {
                return self
                    .registry
                    .change(&id, |record| record.fenced = true)
                    .await
                    .map(|()| Done {});
            }
            None => self.move_data_back(root, &aside).await?,
        }
        self.registry
            .change(&id, |record| {
                if let Some(is_complete) = record.inactive_dirs.remove(aside.as_str()) {
                    record.initialised = is_complete;
                    record.fenced = record.fenced_inactive_dirs.remove(aside.as_str());
                    record.held_back = record.inactive_dir_holds.remove(aside.as_str());
                }
            })
            .await?;
        Ok(Done {})
    }

    pub(crate) async fn has_inactive_data(
        &self,
        verb: HasInactiveData,
        _: &CallContext,
    ) -> Result<bool> {
        let aside = Label::parse(&verb.aside)?;
        if !self.volumes.root_path(&verb.plan.id).try_exists()? {
            return Ok(false);
        }
        let root = self.volumes.verified_root(&verb.plan)?;
        Ok(root.dir_state(aside.as_str())? == DirectoryState::NonEmpty)
    }

    /// Cancels the node's running restore, if any, and deletes the directory `verb.label`.
    pub(crate) async fn remove_inactive_data(
        &self,
        verb: RemoveInactiveData,
        context: &CallContext,
    ) -> Result<Done> {
        let label = Label::parse(&verb.label)?;
        self.cancel_work(&verb.node, &staging_lock_key(&verb.node), context)?;
        // The node is locked only while its record changes, as deleting a large directory takes
        // long.
        let lock = self.lock_node_by_id(&verb.node, context).await?;
        let Some(mut record) = self.registry.find(&verb.node)? else { return Ok(Done {}) };
        let plan = record.plan.clone();
        record.inactive_dirs.remove(label.as_str());
        record.fenced_inactive_dirs.remove(label.as_str());
        record.inactive_dir_holds.remove(label.as_str());
        self.registry.put(record).await?;
        drop(lock);
        let _staging_lock =
            self.locks.acquire(staging_lock_key(&verb.node), &context.progress).await?;
        self.remove_staged_data(&plan, &label).await?;
        Ok(Done {})
    }

    /// Opens the root of the node. Fails unless the node is stopped.
    pub(super) async fn stopped_root(&self, plan: &NodePlan) -> Result<Root> {
        if self.is_running(&plan.id).await? {
            let message = format!("{} is running; stop it before its data is replaced", plan.name);
            return Err(Error::conflict(ErrorCode::NodeRunning, message));
        }
        self.volumes.verified_root(plan)
    }

    async fn swap_directories(
        &self,
        root: Root,
        plan: &NodePlan,
        incoming: &Label,
        outgoing: &Label,
    ) -> Result<()> {
        let owner = self.owner_of(plan).await?;
        let incoming = incoming.clone();
        let outgoing = outgoing.clone();
        blocking(move || exchange(&root, incoming.as_str(), outgoing.as_str(), owner.as_ref()))
            .await
    }

    /// Moves `data` aside without a replacement.
    async fn move_data_aside(&self, root: Root, plan: &NodePlan, aside: &Label) -> Result<()> {
        let outgoing = aside.clone();
        let owner = self.owner_of(plan).await?;
        let emptied = blocking(move || {
            match (root.dir_state(DATA_DIR_NAME)?, root.dir_state(outgoing.as_str())?) {
                // `data` is missing: an empty directory takes its place, so that the undo finds it.
                (DirectoryState::Missing, DirectoryState::Missing) => {
                    root.ensure_dir(outgoing.as_str(), owner.as_ref()).map(|()| true)
                }
                (_, DirectoryState::Missing) => {
                    root.rename(DATA_DIR_NAME, outgoing.as_str()).map(|()| true)
                }
                // `aside` exists from an earlier call, and `data` may have been filled again since
                // then.
                (data, _) => Ok(data != DirectoryState::NonEmpty),
            }
        });
        if emptied.await? {
            let mark_empty = |record: &mut Record| {
                record.initialised = false;
                record.fenced = false;
            };
            self.registry.change(&plan.id, mark_empty).await?;
        }
        Ok(())
    }

    /// Undoes `move_data_aside`: `aside` becomes the data again, and a new copy is deleted.
    async fn move_data_back(&self, root: Root, aside: &Label) -> Result<()> {
        let incoming = aside.clone();
        blocking(move || {
            if root.dir_state(incoming.as_str())? == DirectoryState::Missing {
                return if root.dir_state(DATA_DIR_NAME)? == DirectoryState::Missing {
                    Err(no_data_error(&root))
                } else {
                    Ok(())
                };
            }
            root.discard(DATA_DIR_NAME)?;
            root.rename(incoming.as_str(), DATA_DIR_NAME)
        })
        .await
    }

    pub(crate) async fn owner_of(&self, plan: &NodePlan) -> Result<Option<Owner>> {
        Owner::for_user(self.node(plan).await?.installed.user.as_deref())
    }
}

fn no_data_error(root: &Root) -> Error {
    Error::integrity(format!("there is no data in {}", root.path().display()))
        .with_code(ErrorCode::DataMissing)
}

/// Parses both names, which must be different. An empty `label` is `None`.
fn parse_labels(label: &str, aside: &str) -> Result<(Option<Label>, Label)> {
    let aside = Label::parse(aside)?;
    let label = if label.is_empty() { None } else { Some(Label::parse(label)?) };
    if label.as_ref() == Some(&aside) {
        return Err(Error::invalid(
            "aside",
            "the restored directory and the directory for the old data need different names",
        ));
    }
    Ok((label, aside))
}

#[cfg(test)]
mod tests {
    use super::*;
    use {DirectoryState::Empty, DirectoryState::Missing, DirectoryState::NonEmpty};

    const ALL: [DirectoryState; 3] = [Missing, Empty, NonEmpty];

    /// Does all steps from this state.
    fn walk(
        mut data: DirectoryState,
        mut incoming: DirectoryState,
        mut outgoing: DirectoryState,
    ) -> (Step, DirectoryState, DirectoryState, DirectoryState) {
        for _ in 0..4 {
            match next_step(data, incoming, outgoing) {
                Step::CreateEmpty => data = Empty,
                Step::RemoveEmpty => {
                    assert_eq!(data, Empty);
                    data = Missing;
                }
                Step::MoveOut => {
                    assert_eq!(outgoing, Missing);
                    outgoing = std::mem::replace(&mut data, Missing);
                }
                Step::MoveIn => {
                    assert_eq!(data, Missing);
                    data = std::mem::replace(&mut incoming, Missing);
                }
                end => return (end, data, incoming, outgoing),
            }
        }
        panic!("it does not end");
    }

    /// From every state, the steps end with success or an error, and never overwrite data.
    #[test]
    fn every_state_leads_somewhere() {
        for data in ALL {
            for incoming in ALL {
                for outgoing in ALL {
                    let (end, end_data, end_incoming, end_outgoing) =
                        walk(data, incoming, outgoing);
                    match end {
                        Step::Done => assert!(
                            end_data != Missing
                                && end_incoming == Missing
                                && end_outgoing != Missing
                        ),
                        Step::Missing => assert_eq!(incoming, Missing),
                        Step::NameTaken => assert!(
                            end_data == NonEmpty
                                && end_incoming != Missing
                                && end_outgoing != Missing
                        ),
                        other => panic!("{other:?} is no end"),
                    }
                    assert!(
                        end == Step::Done
                            || (end_data, end_incoming, end_outgoing) == (data, incoming, outgoing),
                        "a refusal changes nothing"
                    );
                }
            }
        }
    }
}
