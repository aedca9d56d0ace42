//! `mainstay agent open-node` and `stop-node`, which reach the nodes of this machine without a
//! control plane.

use crate::server::data_dir;
use mainstay_cli::{
    args::{Common, host::LocalNode},
    exit::Outcome,
    output::{self, Show, card, note, or_dash, variant_name},
};
use mainstay_model::{node::NodeRole, text::percent_encode};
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
    /// The URL without the password, as `migration start --from` takes it.
    url: String,
    password: String,
}

fn connect_to_agent(common: &Common, args: &LocalNode) -> Outcome<AgentClient> {
    let dir =
        args.data_dir.clone().or(common.data_dir.clone()).unwrap_or_else(data_dir::default_path);
    let unreachable = "Mainstay does not answer on this machine; start it with `mainstay up`, or run this as the user that runs it";
    Ok(AgentClient::local(data_dir::socket(&data_dir::resolve(&dir)?, "agent.sock")?)?
        .with_unreachable_message(unreachable))
}

pub(crate) async fn open(common: &Common, args: &LocalNode) -> Outcome<()> {
    let node =
        connect_to_agent(common, args)?.call(&StartNodeLocally { name: args.node.clone() }).await?;
    let database =
        node.database.map(|name| format!("/{}", percent_encode(&name))).unwrap_or_default();
    let url =
        format!("{}://{}@{}{database}", node.url_scheme, percent_encode(&node.user), node.address);
    let login = Login {
        node: node.name,
        engine: node.engine,
        role: node.role,
        url,
        password: node.password.reveal().into(),
    };
    output::show(&login, args.output.or(common.output).unwrap_or_default())
}

pub(crate) async fn stop(common: &Common, args: &LocalNode) -> Outcome<()> {
    connect_to_agent(common, args)?.call(&StopNodeLocally { name: args.node.clone() }).await?;
    note(format!("node {} is stopped and keeps its data", args.node));
    Ok(())
}

impl Show for Login {
    fn to_text(&self) -> String {
        let role = or_dash(self.role, |role| variant_name(&role));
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
