//! The advice for a cluster whose endpoint has an address that no host has, such as after a
//! recovery on another machine.

use mainstay_model::{
    cluster::{Cluster, DesiredState},
    project,
};
use std::net::IpAddr;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostEndpoint {
    pub problem: String,
    /// The commands that move the endpoint, as one line for a shell.
    pub command: String,
}

impl LostEndpoint {
    /// `default_address` is that of `mainstay up --endpoint-address`.
    pub fn new(cluster: &Cluster, project: &str, default_address: Option<IpAddr>) -> LostEndpoint {
        let endpoint = &cluster.read_write;
        let mut problem =
            format!("clients cannot connect to {endpoint}, because no host has this address");
        if default_address.is_none() || default_address == endpoint.host.parse::<IpAddr>().ok() {
            problem.push_str(
                "; first restart Mainstay with `--endpoint-address` and an address of its host",
            );
        }
        let option = if project == project::DEFAULT_NAME {
            String::new()
        } else {
            format!(" --project {project}")
        };
        let commands: Vec<String> =
            steps(cluster).iter().map(|step| format!("mainstay cluster {step}{option}")).collect();
        LostEndpoint { problem, command: commands.join(" && ") }
    }

    pub fn warning(&self) -> String {
        format!("{}; to move the endpoint, run `{}`", self.problem, self.command)
    }
}

/// The move is refused while pooling is on, or while nodes with endpoints of their own run.
fn steps(cluster: &Cluster) -> Vec<String> {
    let name = &cluster.name;
    let must_stop =
        !cluster.setup.node_endpoints.is_empty() && cluster.desired_state == DesiredState::Running;
    let mut steps = vec![];
    if cluster.setup.pooling.is_some() {
        steps.push(format!("pooling {name} off"));
    }
    if must_stop {
        steps.push(format!("stop {name}"));
    }
    steps.push(format!("move-endpoint {name}"));
    if must_stop {
        steps.push(format!("start {name}"));
    }
    steps
}
