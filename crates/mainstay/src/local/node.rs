//! `mainstay agent open-node` and `stop-node`: the nodes of this machine, without a control plane.

use crate::server::data_dir;
use mainstay_cli::{
    args::{Common, host::LocalNode},
    exit::Outcome,
    output::{self, Show, card, note, or_dash, word},
};
use mainstay_control::plan::clusters::urls::encoded;
use mainstay_model::node::NodeRole;
use mainstay_rpc::{
    AgentClient,
    verbs::{StartNodeLocally, StopNodeLocally},
};
use serde::Serialize;

#[derive(Serialize)]
struct Login {
    node: String,
    engine: String,
    role: Option<NodeRole>,
    /// Without the password, as `migration start --from` takes it.
    url: String,
    password: String,
}

fn agent(common: &Common, asked: &LocalNode) -> Outcome<AgentClient> {
    let dir =
        asked.data_dir.clone().or(common.data_dir.clone()).unwrap_or_else(data_dir::default_path);
    let silent = "Mainstay does not answer on this machine; start it with `mainstay up`, or run this as the user that runs it";
    Ok(AgentClient::local(data_dir::socket(&data_dir::resolve(&dir)?, "agent.sock")?)?
        .with_unreachable_message(silent))
}

pub(crate) async fn open(common: &Common, asked: &LocalNode) -> Outcome<()> {
    let node = agent(common, asked)?.call(&StartNodeLocally { name: asked.node.clone() }).await?;
    let database = node.database.map(|name| format!("/{}", encoded(&name))).unwrap_or_default();
    let url = format!("{}://{}@{}{database}", node.url_scheme, encoded(&node.user), node.address);
    let login = Login {
        node: node.name,
        engine: node.engine,
        role: node.role,
        url,
        password: node.password.reveal().into(),
    };
    output::show(&login, asked.output.or(common.output).unwrap_or_default())
}

pub(crate) async fn stop(common: &Common, asked: &LocalNode) -> Outcome<()> {
    agent(common, asked)?.call(&StopNodeLocally { name: asked.node.clone() }).await?;
    note(format!("node {} is stopped and keeps its data", asked.node));
    Ok(())
}

impl Show for Login {
    fn people(&self) -> String {
        let role = or_dash(self.role, |role| word(&role));
        let Login { node, engine, url, password, .. } = self;
        card(&[
            ("node", node.clone()),
            ("engine", engine.clone()),
            ("role", role),
            ("URL", url.clone()),
            ("password", password.clone()),
        ])
    }
}
