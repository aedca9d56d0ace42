//! Replaces a node's data with the restored data, and back. This takes two durable renames, and a
//! crash may happen after each.
//!
//! The directory names show what has been done. With `data` D, the restored `label` L and the
//! previous data's `aside` A (`-` is missing), a swap goes `D L -` → `- L A` → `D - A`, and back
//! `D - A` → `- L A` → `D L -`. The middle state is the same, so both directions can continue from
//! it. No data is lost at any moment.

use crate::{
    agent::{Agent, CallContext},
    host::{files::blocking, owner::Owner},
    node::{
        lifecycle::{IfUnknown, staging_lock_key},
        registry::Record,
        volumes::{DATA, DirectoryState, Label, Root},
    },
};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{Error, ErrorCode, NodeId, Result};
use mainstay_rpc::verbs::{Done, HasInactiveData, RemoveInactiveData, SwapBack, SwapData};

/// The next step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Done,
    /// `data` is missing: an empty directory takes its place, so that the other steps stay the
    /// same.
    StandIn,
    /// An empty `data` blocks the last rename.
    Clear,
    /// Rename `data` to its new name.
    Away,
    /// Rename the other directory to `data`.
    In,
    /// The other directory is missing.
    Missing,
    /// The new name for `data` is in use.
    Taken,
}

/// `data`, the directory that replaces it, and the new name for `data`.
fn step(data: DirectoryState, comes: DirectoryState, goes: DirectoryState) -> Step {
    use {DirectoryState::Empty, DirectoryState::Missing, DirectoryState::NonEmpty};
    match (data, comes, goes) {
        (Missing, Missing, _) | (_, Missing, Missing) => Step::Missing,
        (_, Missing, _) => Step::Done,
        (Missing, _, Missing) => Step::StandIn,
        (_, _, Missing) => Step::Away,
        (Missing, _, _) => Step::In,
        (Empty, _, NonEmpty | Empty) => Step::Clear,
        (NonEmpty, _, _) => Step::Taken,
    }
}

/// Does all remaining steps: `data` becomes `goes`, `comes` becomes `data`.
fn exchange(root: &Root, comes: &str, goes: &str, owner: Option<&Owner>) -> Result<()> {
    loop {
        match step(root.dir_state(DATA)?, root.dir_state(comes)?, root.dir_state(goes)?) {
            Step::Done => return Ok(()),
            Step::StandIn => root.ensure_dir(DATA, owner)?,
            Step::Clear => root.remove_empty(DATA)?,
            Step::Away => root.rename(DATA, goes)?,
            Step::In => root.rename(comes, DATA)?,
            Step::Missing => {
                let message = format!(
                    "there is no directory \"{comes}\" in {} to replace the data",
                    root.path().display()
                );
                return Err(Error::new(
                    mainstay_model::ErrorKind::NotFound,
                    ErrorCode::NoSuchDirectory,
                    message,
                ));
            }
            Step::Taken => {
                let message = format!(
                    "\"{goes}\" in {} already exists, so the data cannot be moved there",
                    root.path().display()
                );
                return Err(Error::conflict(ErrorCode::DirectoryExists, message));
            }
        }
    }
}

impl Agent {
    pub(crate) async fn swap_data(&self, verb: SwapData, context: &CallContext) -> Result<Done> {
        self.failover.mark_data_replaced(&verb.plan.id);
        let (label, aside) = labels(&verb.label, &verb.aside)?;
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let _beside = self.locks.hold(staging_lock_key(&verb.plan.id), &context.progress).await?;
        let root = self.stopped_root(&verb.plan).await?;
        let id = &verb.plan.id;
        let Some(label) = label else {
            self.note_aside(id, &aside).await?;
            self.put_aside(root, &verb.plan, &aside).await?;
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
        self.note_aside(id, &aside).await?;
        self.exchanged(root, &verb.plan, &label, &aside).await?;
        let came = |r: &mut Record| {
            r.initialised = r.asides.remove(label.as_str()).unwrap_or(true) || marker.is_some();
            r.fenced = r.fenced_asides.remove(label.as_str());
        };
        self.registry.change(id, came).await?;
        self.markers.remove(id, &label).await?;
        self.clear_overwritten(&verb.plan).await?;
        Ok(Done {})
    }

    /// Records whether the data that is moved aside is a complete database.
    async fn note_aside(&self, id: &NodeId, aside: &Label) -> Result<()> {
        self.registry.change(id, |r| r.note_aside(aside.as_str())).await
    }

    pub(crate) async fn swap_back(&self, verb: SwapBack, context: &CallContext) -> Result<Done> {
        self.failover.mark_data_replaced(&verb.plan.id);
        let (label, aside) = labels(&verb.label, &verb.aside)?;
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let _beside = self.locks.hold(staging_lock_key(&verb.plan.id), &context.progress).await?;
        let root = self.stopped_root(&verb.plan).await?;
        self.require_masked(&verb.plan, &aside)?;
        let id = verb.plan.id.clone();
        match &label {
            Some(label) => {
                if root.dir_state(aside.as_str())? != DirectoryState::Missing {
                    self.note_aside(&id, label).await?;
                }
                self.exchanged(root, &verb.plan, &aside, label).await?;
            }
            None if self.registry.get(&id)?.is_rewound_from(aside.as_str()) => {
                return self.registry.change(&id, |r| r.fenced = true).await.map(|()| Done {});
            }
            None => self.take_back(root, &aside).await?,
        }
        self.registry
            .change(&id, |r| {
                if let Some(complete) = r.asides.remove(aside.as_str()) {
                    r.initialised = complete;
                    r.fenced = r.fenced_asides.remove(aside.as_str());
                    r.held_back = r.held_asides.remove(aside.as_str());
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

    pub(crate) async fn remove_inactive_data(
        &self,
        verb: RemoveInactiveData,
        context: &CallContext,
    ) -> Result<Done> {
        let label = Label::parse(&verb.label)?;
        self.cancel_work(&verb.node, &staging_lock_key(&verb.node), context)?;
        // The node is locked only while its record changes, as deleting a large directory takes
        // long.
        let held = self.lock_node_by_id(&verb.node, context).await?;
        let Some(mut record) = self.registry.find(&verb.node)? else { return Ok(Done {}) };
        let plan = record.plan.clone();
        record.asides.remove(label.as_str());
        record.fenced_asides.remove(label.as_str());
        record.held_asides.remove(label.as_str());
        self.registry.put(record).await?;
        drop(held);
        let _beside = self.locks.hold(staging_lock_key(&verb.node), &context.progress).await?;
        self.clear_beside(&plan, &label).await?;
        Ok(Done {})
    }

    /// The root of the node, which must be stopped.
    pub(super) async fn stopped_root(&self, plan: &NodePlan) -> Result<Root> {
        if self.is_running(&plan.id).await? {
            let message = format!("{} is running; stop it before its data is replaced", plan.name);
            return Err(Error::conflict(ErrorCode::NodeRunning, message));
        }
        self.volumes.verified_root(plan)
    }

    async fn exchanged(
        &self,
        root: Root,
        plan: &NodePlan,
        comes: &Label,
        goes: &Label,
    ) -> Result<()> {
        let owner = self.owner_of(plan).await?;
        let comes = comes.clone();
        let goes = goes.clone();
        blocking(move || exchange(&root, comes.as_str(), goes.as_str(), owner.as_ref())).await
    }

    /// Moves `data` aside without a replacement.
    async fn put_aside(&self, root: Root, plan: &NodePlan, aside: &Label) -> Result<()> {
        let goes = aside.clone();
        let owner = self.owner_of(plan).await?;
        let emptied =
            blocking(move || match (root.dir_state(DATA)?, root.dir_state(goes.as_str())?) {
                // `data` is missing: an empty directory takes its place, so that the undo finds it.
                (DirectoryState::Missing, DirectoryState::Missing) => {
                    root.ensure_dir(goes.as_str(), owner.as_ref()).map(|()| true)
                }
                (_, DirectoryState::Missing) => root.rename(DATA, goes.as_str()).map(|()| true),
                (data, _) => Ok(data != DirectoryState::NonEmpty),
            });
        if emptied.await? {
            self.registry.change(&plan.id, |r| (r.initialised, r.fenced) = (false, false)).await?;
        }
        Ok(())
    }

    /// The reverse: `aside` becomes the data again, and a new copy is deleted.
    async fn take_back(&self, root: Root, aside: &Label) -> Result<()> {
        let comes = aside.clone();
        blocking(move || {
            if root.dir_state(comes.as_str())? == DirectoryState::Missing {
                return if root.dir_state(DATA)? == DirectoryState::Missing {
                    Err(no_data(&root))
                } else {
                    Ok(())
                };
            }
            root.discard(DATA)?;
            root.rename(comes.as_str(), DATA)
        })
        .await
    }

    pub(crate) async fn owner_of(&self, plan: &NodePlan) -> Result<Option<Owner>> {
        Owner::for_user(self.node(plan).await?.installed.user.as_deref())
    }
}

fn no_data(root: &Root) -> Error {
    Error::integrity(format!("there is no data in {}", root.path().display()))
        .with_code(ErrorCode::DataMissing)
}

/// Both names, which must be different. An empty `label` is `None`.
fn labels(label: &str, aside: &str) -> Result<(Option<Label>, Label)> {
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
        mut comes: DirectoryState,
        mut goes: DirectoryState,
    ) -> (Step, DirectoryState, DirectoryState, DirectoryState) {
        for _ in 0..4 {
            match step(data, comes, goes) {
                Step::StandIn => data = Empty,
                Step::Clear => (data, _) = (Missing, assert_eq!(data, Empty)),
                Step::Away => (goes, data, _) = (data, Missing, assert_eq!(goes, Missing)),
                Step::In => (data, comes, _) = (comes, Missing, assert_eq!(data, Missing)),
                end => return (end, data, comes, goes),
            }
        }
        panic!("it does not end");
    }

    /// From every state, the steps end with success or an error, and never overwrite data.
    #[test]
    fn every_state_leads_somewhere() {
        for data in ALL {
            for comes in ALL {
                for goes in ALL {
                    let (end, d, c, g) = walk(data, comes, goes);
                    match end {
                        Step::Done => assert!(d != Missing && c == Missing && g != Missing),
                        Step::Missing => assert_eq!(comes, Missing),
                        Step::Taken => assert!(d == NonEmpty && c != Missing && g != Missing),
                        other => panic!("{other:?} is no end"),
                    }
                    assert!(
                        end == Step::Done || (d, c, g) == (data, comes, goes),
                        "a refusal changes nothing"
                    );
                }
            }
        }
    }
}
