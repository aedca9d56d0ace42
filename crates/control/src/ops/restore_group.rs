//! Restore a group: clients see either all members at the point of the group's backup, or all as they were.
//!
//! Each member's restore is an operation with its own cluster lock. All are submitted in one transaction and
//! synchronized by [`super::together`]. Until this operation has recorded that all continue, every member can be
//! undone. New clusters keep their endpoints closed until then, and are deleted if another member fails.

use crate::{
    App,
    ops::together::{self, GATHER, MEET},
};
use futures::future::try_join_all;
use mainstay_model::{Error, ErrorCode, GroupBackupId, OperationId, RestoreId, Result};
use mainstay_operations::{Cx, End, Operation, Status, Step, Tx, Undo, unknown_step};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct One {
    pub restore: RestoreId,
    pub target: String,
    pub operation: OperationId,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub backup: GroupBackupId,
    /// The ID that the restores of the group share.
    #[serde(rename = "party")]
    pub group: String,
    pub restores: Vec<One>,
}

pub struct RestoreGroup;

const DECIDED: Undo = Undo::Nothing("members turn back with the step before");

impl Operation for RestoreGroup {
    type World = App;
    type State = State;
    const KIND: &'static str = "restore_group";
    const VERSION: i64 = 1;
    const STEPS: &'static [Step] = &[
        Step::effect("beside", "Restore every member next to its current data", Undo::With),
        Step::db("may_swap", "Allow all members to switch to the restored data, with client connections paused", DECIDED),
        Step::effect("swapped", "Wait until every member has switched", Undo::With),
        Step::db("go_on", "Resume client connections of all members", DECIDED).no_return(),
        Step::effect("members", "Wait until every member is running", Undo::Nothing("past the point of no return")),
    ];

    async fn effect(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match step {
            "beside" => together::all_at(cx, &operations(s), GATHER).await,
            "swapped" => together::all_at(cx, &operations(s), MEET).await,
            "members" => {
                let all = try_join_all(s.restores.iter().map(|one| outcome(cx, one)));
                together::waiting(cx, &operations(s), all).await.map(drop)
            }
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn db(&self, step: &str, _: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            "may_swap" => together::may_swap(tx, &s.group).await,
            "go_on" => together::must_go_on(tx, &s.group).await,
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn undo(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match step {
            "beside" | "swapped" => try_join_all(s.restores.iter().map(|one| turn_back(cx, one))).await.map(drop),
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn finished(&self, end: End<'_>, _: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match end {
            // A stuck operation may be retried: the members keep waiting.
            End::Succeeded | End::Stuck(_) => Ok(()),
            End::Failed(_) | End::Cancelled | End::Abandoned => together::give_up(tx, &s.group).await,
        }
    }

    fn output(&self, s: &State) -> serde_json::Value {
        serde_json::json!({ "group_backup": s.backup, "restores": s.restores.iter().map(|r| &r.restore).collect::<Vec<_>>() })
    }
}

fn operations(s: &State) -> Vec<OperationId> {
    s.restores.iter().map(|one| one.operation.clone()).collect()
}

async fn outcome(cx: &Cx<App>, one: &One) -> Result<()> {
    let view = cx.world.runner.wait(&one.operation).await?;
    if view.status == Status::Succeeded {
        return Ok(());
    }
    let sentence = format!("the restore into {} ({}) failed: {}", one.target, one.operation, view.sentence);
    Err(Error::failed(ErrorCode::MemberFailed, sentence))
}

async fn turn_back(cx: &Cx<App>, one: &One) -> Result<()> {
    let view = together::end(cx, &one.operation).await?;
    if view.status != Status::Stuck {
        return Ok(());
    }
    let sentence = format!(
        "the restore into {} ({}) is stuck: {}; resolve that operation first, then retry this one",
        one.target, one.operation, view.sentence
    );
    Err(Error::failed(ErrorCode::MemberStuck, sentence))
}
