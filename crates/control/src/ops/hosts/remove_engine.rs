//! Remove a build of an engine from hosts. The first host comes last, as the others could get the
//! build back from it.

use crate::{App, app::call_agent_on};
use mainstay_model::{HostId, Result, output};
use mainstay_operations::{LockMode, Operation, StepContext, Wording, steps};
use mainstay_rpc::verbs::RemoveBuild;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub build: String,
    /// The hosts other than the first host, with their names.
    pub hosts: Vec<(HostId, String)>,
}

steps! {
    Remove = effect("remove", "Delete the engine's files", no_undo("hosts install a build again when a node needs it")),
}

pub struct RemoveEngine;

impl Operation for RemoveEngine {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "remove_engine";
    const WORDING: Wording = Wording::new("Remove engine", "could not remove the engine");
    const LOCK: LockMode = LockMode::None;

    async fn effect(
        &self,
        Effect::Remove: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        let verb = || RemoveBuild { id: state.build.clone() };
        for (host, name) in &state.hosts {
            call_agent_on(cx, Some(host), verb())
                .await
                .map_err(|e| e.context(format!("host {name}")))?;
        }
        call_agent_on(cx, None, verb()).await?;
        cx.app.invalidate_description();
        Ok(())
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::EngineRemoved { build: state.build.clone() }
    }
}
