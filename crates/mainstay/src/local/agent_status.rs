//! `mainstay status` on a host that does not run the control plane. A standby shows the status of
//! the installation if the leading host answers. Otherwise it shows what the host's agent knows.

use crate::server::{control_plane_config::ControlPlaneConfig, data_dir, membership};
use mainstay_cli::{
    args::{Command, Common},
    exit::{Exit, Failure, Outcome},
    is_server_named,
    output::{self, Show, grid, or_dash, variant_name},
};
use mainstay_model::{
    ErrorCode,
    node::{EngineState, NodeRole},
};
use mainstay_rpc::verbs::{GetLocalStatus, HostReport, ReportedNode, ReportedPrimary};
use serde::Serialize;
use std::{path::PathBuf, time::Duration};

/// After this long without a call, the first host counts as silent. It calls every second, unless
/// it waits for another host.
const SILENT_SECONDS: u32 = 12;
const TIMEOUT: Duration = Duration::from_secs(15);

fn data_dir_of(common: &Common) -> PathBuf {
    common.data_dir.clone().unwrap_or_else(data_dir::default_path)
}

/// Whether the data directory belongs to an agent, and no server was named. A standby that runs the
/// control plane has joined too, but has a `server.json`, in which the API records its address.
pub fn applies(common: &Common) -> bool {
    !is_server_named(common)
        && membership::has_joined(&data_dir_of(common))
        && !data_dir_of(common).join("server.json").exists()
}

pub(crate) async fn run(common: &Common) -> Outcome {
    let agent = mainstay_rpc::AgentClient::local(data_dir::socket(
        &data_dir::resolve(&data_dir_of(common))?,
        "agent.sock",
    )?)?;
    let report = tokio::time::timeout(TIMEOUT, agent.call(&GetLocalStatus {})).await.ok().and_then(Result::ok).ok_or_else(|| {
        let message = "the agent of this host does not answer; start it with `mainstay agent run`, or run this as the user that runs it";
        Failure::from(mainstay_model::Error::unavailable(ErrorCode::AgentUnreachable, message))
    })?;
    let config = ControlPlaneConfig::read(&data_dir_of(common)).ok().flatten();
    let is_led = report.first_host_silent_seconds < SILENT_SECONDS;
    if config.is_some() && is_led && report.missing_address.is_none() {
        match mainstay_cli::run(common.clone(), Command::Status).await {
            Err(failure) if matches!(failure.exit, Exit::Unreachable | Exit::Usage) => {}
            outcome => return outcome,
        }
    }
    let has_database = config.is_some_and(|config| config.shared.cluster.is_some());
    let leader = mainstay_agent::first_host_address(&data_dir_of(common));
    let status = AgentStatus { report, has_database, leader };
    output::show(&status, common.output.unwrap_or_default()).map(|()| Exit::Done)
}

fn node_cells(ReportedNode { name, cluster, is_fenced, seen }: &ReportedNode) -> Vec<String> {
    let status = match (seen.state, seen.role) {
        _ if *is_fenced => "fenced".into(),
        (EngineState::Ready, Some(NodeRole::Replica)) if seen.link_up != Some(true) => {
            "running, not connected to the primary".into()
        }
        (EngineState::Ready, _) => "running".into(),
        (state, _) => seen.detail.clone().unwrap_or_else(|| variant_name(&state)),
    };
    vec![name.clone(), cluster.clone(), or_dash(seen.role, |role| variant_name(&role)), status]
}

fn primary_cells(
    ReportedPrimary { name, address, is_open, replaced }: &ReportedPrimary,
) -> Vec<String> {
    let note = match replaced.is_empty() {
        _ if !is_open => "a failover is under way".into(),
        true => "-".into(),
        false => format!("took over from {}", replaced.join(", ")),
    };
    vec![name.clone(), or_dash(*address, |address| address.to_string()), note]
}

#[derive(Serialize)]
struct AgentStatus {
    #[serde(flatten)]
    report: HostReport,
    /// Whether this host is a standby with a copy of Mainstay's database.
    #[serde(skip)]
    has_database: bool,
    /// The address of the host that leads, or led last.
    #[serde(skip)]
    leader: Option<std::net::IpAddr>,
}

impl Show for AgentStatus {
    fn to_text(&self) -> String {
        let report = &self.report;
        let first_host = match report.first_host_silent_seconds {
            _ if let Some(address) = report.missing_address => format!(
                "This machine lacks its host's address, {address}, so it takes no part in failover. If it is a clone of that host, run \
                 `mainstay down --engines`. If the host has a new address, join it again."
            ),
            ..SILENT_SECONDS if let Some(leader) = self.leader.filter(|_| self.has_database) => format!(
                "This host is a standby. The host at {leader} led last, but does not answer. If it is lost, a standby takes over within a minute."
            ),
            ..SILENT_SECONDS => {
                "This host is an agent. Run `mainstay status` on the first host for all clusters, backups and alerts.".into()
            }
            seconds if self.has_database => format!(
                "No control plane has called for {seconds} s, so there are no backups and no WAL archiving. A standby takes over within a \
                 minute if two hosts with Mainstay's database run. If you cannot bring a second one back, run `mainstay control-plane \
                 rescue` here."
            ),
            seconds => format!(
                "The first host has been silent for {seconds} s. Until it is back, there are no backups and no WAL archiving; if it is lost, \
                 see `mainstay recover --help`."
            ),
        };
        let failover = match report.etcd_answers {
            Some(true) => "Failover between hosts: etcd answers.",
            Some(false) => {
                "Failover between hosts: etcd does not answer, so the primaries below may be out of date."
            }
            None => "Failover between hosts: not set up.",
        };
        let nodes = match report.nodes.is_empty() {
            true => "no nodes on this host".into(),
            false => grid(
                &["node on this host", "cluster", "role", "status"],
                report.nodes.iter().map(node_cells),
            ),
        };
        let primaries = (!report.primaries.is_empty()).then(|| {
            grid(&["primary", "host", "failover"], report.primaries.iter().map(primary_cells))
        });
        [format!("{first_host}\n{failover}"), nodes]
            .into_iter()
            .chain(primaries)
            .collect::<Vec<_>>()
            .join("\n\n")
    }
}
