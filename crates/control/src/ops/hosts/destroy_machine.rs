//! Destroy a rented machine that is no longer a host.

use crate::{App, ops::hosts::machine};
use mainstay_model::{MachineId, Result};
use mainstay_operations::{LockMode, Operation, StepContext, Tx, Wording, steps};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub machine: MachineId,
}

steps! {
    Destroy = effect("destroy", "Destroy the machine, and wait until it is gone", no_undo("its disk is gone")).no_return(),
    Forget = db("forget", "Remove the record of the machine", no_undo("the machine is gone")),
}

pub struct DestroyMachine;

impl Operation for DestroyMachine {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "destroy_machine";
    const WORDING: Wording = Wording::new("Destroy machine", "could not destroy the machine")
        .progress("Destroying the machine {}", "Destroyed the machine {}");
    const LOCK: LockMode = LockMode::None;

    async fn effect(
        &self,
        Effect::Destroy: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        machine::destroy(cx, &state.machine).await
    }

    async fn db(
        &self,
        Db::Forget: Db,
        _: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        mainstay_store::machines::delete(tx, &state.machine).await
    }
}
