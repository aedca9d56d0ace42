//! Destroy a machine that is no host any more.

use crate::{App, ops::machine};
use mainstay_model::{MachineId, Result};
use mainstay_operations::{Cx, Lock, Operation, Step, Tx, Undo};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub machine: MachineId,
}

pub struct DestroyMachine;

impl Operation for DestroyMachine {
    type World = App;
    type State = State;
    const KIND: &'static str = "destroy_machine";
    const VERSION: i64 = 1;
    const STEPS: &'static [Step] = &[
        Step::effect("destroy", "Destroy the machine, and wait until it is gone", Undo::Nothing("its disk is gone")).no_return(),
        Step::db("forget", "Remove the record of the machine", Undo::Nothing("the machine is gone")),
    ];
    const LOCK: Lock = Lock::None;

    async fn effect(&self, _: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        machine::destroy(cx, &s.machine).await
    }

    async fn db(&self, _: &str, _: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        mainstay_store::machines::delete(tx, &s.machine).await
    }
}
