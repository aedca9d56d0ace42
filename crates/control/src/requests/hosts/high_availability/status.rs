//! Says whether the control plane would survive the loss of a host.

use crate::{
    App,
    plan::{
        clusters::topology::Topology,
        hosts::high_availability::{NodeFacts, risk},
        nodes::stopped_replicas,
    },
    requests::hosts::coordination,
    services::{
        clusters::topology,
        hosts::{
            self,
            system_cluster::{self, Phase, SystemCluster},
        },
        nodes::{leaders, shards},
    },
};
use mainstay_model::{
    ActionKind, Message, OptionalExtension, Result,
    cluster::Cluster,
    fleet::{HighAvailabilityState as State, Host},
    leader::LeaderPhase,
};
use mainstay_store::{StoreKind, lease};

pub struct HighAvailability {
    pub state: State,
    pub is_ready: bool,
    pub sentence: Message,
    pub failure: Option<String>,
    /// The name of the host that leads now.
    pub leader: String,
    /// The name of the host that takes the control plane back.
    pub moves_to: Option<String>,
    pub nodes: Vec<NodeFacts>,
    /// The system cluster, while it has the database.
    pub cluster: Option<Cluster>,
}

pub async fn show(app: &App) -> Result<HighAvailability> {
    let all_hosts = hosts::all(app).await?;
    let leader = all_hosts.first().map(|host| host.name.clone()).unwrap_or_default();
    let on = ActionKind::TurnHighAvailabilityOn.action();
    let without_first = format!(
        "high availability is off: without host {leader}, databases keep running, but there are no \
         backups, alerts or commands. With three hosts, turn it on with {on}"
    );
    let mut view = HighAvailability {
        state: State::Off,
        is_ready: false,
        sentence: Message::new(without_first, [on]),
        failure: system_cluster::failure(app).await?,
        leader,
        moves_to: None,
        nodes: vec![],
        cluster: None,
    };
    match system_cluster::load(app).await? {
        Some(record) => describe(app, &record, &all_hosts, &mut view).await?,
        None if app.store.kind() == StoreKind::Postgres => {
            view.state = State::External;
            view.sentence =
                "Mainstay's database is in the PostgreSQL server that --store-file has \
                named; a standby can take over while that server runs"
                    .into();
        }
        None => {}
    }
    Ok(view)
}

async fn describe(
    app: &App,
    record: &SystemCluster,
    all_hosts: &[Host],
    view: &mut HighAvailability,
) -> Result<()> {
    let topology = topology::load(app, &record.cluster).await.optional()?;
    (view.state, view.sentence) = match (record.phase, &topology) {
        (Phase::InUse, Some(topology)) => {
            view.nodes = node_facts(app, record, topology).await?;
            let risk = find_risk(app, topology, &view.nodes).await?;
            view.cluster = Some(topology.cluster.clone());
            view.is_ready = risk.is_none();
            (State::On, describe_risk(risk))
        }
        (Phase::Preparing | Phase::InUse, _) => {
            let creation = app.runner.get(&record.creation).await?;
            let step = match creation.finished_at {
                None if creation.sentence.is_empty() => {
                    "creating the cluster for Mainstay's database".into()
                }
                None => {
                    format!("creating the cluster for Mainstay's database: {}", creation.sentence)
                }
                Some(_) => {
                    "moving Mainstay's database, as soon as its cluster can fail over".into()
                }
            };
            (State::TurningOn, step.into())
        }
        (Phase::Leaving, _) => {
            let home = all_hosts.iter().find(|host| host.id == record.home);
            // Only the host that leads now has no `member`. If that is the home, it keeps leading.
            view.moves_to = home.filter(|host| host.member.is_some()).map(|host| host.name.clone());
            let host = view.moves_to.as_ref().unwrap_or(&view.leader);
            (
                State::TurningOff,
                format!("moving Mainstay's database to a file on host {host}").into(),
            )
        }
        (Phase::CleaningUp, _) => {
            (State::TurningOff, describe_clean_up(app, topology.as_ref(), all_hosts))
        }
    };
    Ok(())
}

fn describe_risk(risk: Option<Message>) -> Message {
    match risk {
        None => "the API, backups and alerts continue if any one host is lost".into(),
        Some(why) => Message::new(
            format!("the control plane may not survive the loss of another host: {why}"),
            why.actions,
        ),
    }
}

fn describe_clean_up(app: &App, topology: Option<&Topology>, all_hosts: &[Host]) -> Message {
    let is_awaited = |host: &&Host| {
        let key = host.id_unless_first();
        let has_node = |topology: &Topology| topology.nodes.iter().any(|node| node.host == key);
        app.agent.is_unreachable(key.as_ref()) && topology.is_some_and(has_node)
    };
    let deleting = "Mainstay's database is in a file, and its former cluster is being deleted";
    let Some(host) = all_hosts.iter().find(is_awaited) else { return deleting.into() };
    let remove = ActionKind::RemoveGoneHost.target(&host.name);
    let sentence = format!(
        "{deleting}, which waits for host {}; if that is permanently lost, run {remove}",
        host.name
    );
    Message::new(sentence, [remove])
}

/// Returns the facts of the cluster's nodes, in their order. Until the database has moved, every
/// host counts as able to lead.
pub(crate) async fn node_facts(
    app: &App,
    record: &SystemCluster,
    topology: &Topology,
) -> Result<Vec<NodeFacts>> {
    let all_hosts = hosts::all(app).await?;
    let stored = leaders::load_state(app).await?;
    let key = app.failover.leader_record(&record.cluster).map(|value| value.record);
    let key = key.filter(|key| !key.paused);
    let stopped = stopped_replicas::all(&shards::latest_probes(app, &topology.nodes));
    let mut all = vec![];
    for node in &topology.nodes {
        let host = all_hosts.iter().find(|host| host.id_unless_first() == node.host);
        let is_reachable = !app.agent.is_unreachable(node.host.as_ref());
        let seen = app.observed(&node.id);
        let has_bad_data = seen.needs_data() || seen.is_ahead || node.damage().is_some();
        let can_lead = match node.host.as_ref().filter(|_| record.has_database()) {
            Some(id) => lease::is_standby_connected(&mut *app.store.read().await?, id).await?,
            None => true,
        };
        // The store may not have the latest takeover yet. So that no node is reported as out of
        // date for that, the key's primary counts as a candidate, and during a takeover all do.
        let counts_as_candidate = key
            .as_ref()
            .is_some_and(|key| key.last_primary == node.id || key.phase != LeaderPhase::Open);
        all.push(NodeFacts {
            host: host
                .filter(|_| !stored.hostless_nodes.contains(&node.id))
                .map(|host| host.name.clone()),
            is_reachable,
            is_primary: topology.is_primary(node),
            is_fenced: node.is_fenced(),
            is_broken: is_reachable && (has_bad_data || stopped.contains(&node.id)),
            is_candidate: counts_as_candidate
                || key.as_ref().is_some_and(|key| key.candidates.contains(&node.id)),
            can_lead,
        });
    }
    Ok(all)
}

/// Why the control plane would not survive the loss of one more host, if so.
pub(crate) async fn find_risk(
    app: &App,
    topology: &Topology,
    nodes: &[NodeFacts],
) -> Result<Option<Message>> {
    let stored = leaders::load_state(app).await?;
    let forecast = leaders::forecast_failover(
        app,
        &stored,
        &topology.cluster,
        topology.nodes.iter().collect(),
    )
    .await?;
    let failover_problem = forecast.filter(|forecast| !forecast.is_ready).map(|forecast| {
        Message::new(format!("for its database, {}", forecast.sentence), forecast.sentence.actions)
    });
    let etcd = coordination::show(app).await?;
    let is_complete = etcd.members.iter().all(|(_, answers)| *answers == Some(true));
    let etcd_problem = (!etcd.is_available || !is_complete).then_some(etcd.sentence);
    Ok(risk(nodes, failover_problem, etcd_problem))
}
