//! Remove a build of an engine from hosts. The first host comes last, as the others could get the build back from it.

use crate::{App, app::act_on};
use mainstay_model::{HostId, Result};
use mainstay_operations::{Cx, Lock, Operation, Step, Undo, steps};
use mainstay_rpc::verbs::RemoveBuild;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub build: String,
    /// Besides the first one, with their names.
    pub hosts: Vec<(HostId, String)>,
}

steps! {
    enum Steps {
        Remove = Step::effect("remove", "Delete the engine's files", Undo::Nothing("hosts install a build again when a node needs it")),
    }
}

pub struct RemoveEngine;

impl Operation for RemoveEngine {
    type World = App;
    type State = State;
    const KIND: &'static str = "remove_engine";
    const VERSION: i64 = 1;
    const STEPS: &'static [Step] = Steps::ALL;
    const LOCK: Lock = Lock::None;

    async fn effect(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        let Steps::Remove = Steps::named(step)?;
        let verb = || RemoveBuild { id: s.build.clone() };
        for (host, name) in &s.hosts {
            act_on(cx, Some(host), verb()).await.map_err(|e| e.context(format!("host {name}")))?;
        }
        act_on(cx, None, verb()).await?;
        cx.world.forget_description();
        Ok(())
    }

    fn output(&self, s: &State) -> serde_json::Value {
        serde_json::json!({ "build": s.build })
    }
}
