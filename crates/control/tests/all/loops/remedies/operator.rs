//! A user who knows nothing but the remedies, and the checks at the end.

use super::failures::Failures;
use crate::loops::{rewinds::damaged_page, seeded_random::SeededRandom};
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    requests::{
        clusters::{self, remedies},
        hosts::{self, remove},
    },
    tasks::clusters::keep_running,
};
use mainstay_model::{
    Error, ErrorCode, OperationId, Result, Time,
    cluster::ClusterStatus,
    node::Node,
    remedy::{Remedy, RemedyAction, RemedyLoss},
};
use mainstay_operations::{ExecutionStatus, OperationFilter, OperationView, RunnerOptions};
use mainstay_rpc::verbs::RemoveNode;
use mainstay_testkit::fake_engine::read_log;
use mainstay_world::{Ack, ControlPlane, World, call, cluster, fast_retries, started, topology};
use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

/// How many remedies may be needed, apart from waits.
const MAX_REMEDIES: usize = 10;
/// No operation of the fake world takes so long, unless it hangs for ever.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(60);
const OBSERVE_EVERY: Duration = Duration::from_millis(500);

pub struct Operator {
    world: Arc<World>,
    control: ControlPlane,
    pub random: SeededRandom,
    pub failures: Arc<Failures>,
    /// Whether it always takes the first remedy that it has not tried, or any.
    is_careful: bool,
    /// Writes between these times may be lost.
    announced: Vec<(Time, Time)>,
    /// The writes that an intact node had when the repair began. A careful operator keeps them.
    recoverable: Vec<String>,
}

fn fail<T>(why: String) -> Result<T> {
    Err(Error::failed("remedies".into(), why))
}

async fn start(world: &World, failures: &Arc<Failures>) -> Result<ControlPlane> {
    world
        .start_control_with(RunnerOptions {
            faults: failures.clone(),
            stall_timeout: Duration::from_secs(5),
            poll_interval: Duration::from_millis(200),
            ..fast_retries()
        })
        .await
}

impl Operator {
    pub async fn new(world: &Arc<World>, mut random: SeededRandom) -> Result<Operator> {
        let failures = Arc::new(Failures::new(world.clone()));
        let control = start(world, &failures).await?;
        let is_careful = random.one_in(2);
        Ok(Operator {
            world: world.clone(),
            control,
            random,
            failures,
            is_careful,
            announced: vec![],
            recoverable: vec![],
        })
    }

    pub fn app(&self) -> &App {
        &self.control.app
    }

    pub async fn finish(self) -> Vec<String> {
        self.control.stop().await;
        self.failures.log()
    }

    pub async fn observe(&self) {
        for task in ["hosts", "observe"] {
            // As in the product, a task that fails runs again.
            self.control.run_task(task).await.ok();
        }
        self.world.clients.run_round("a quiet moment");
    }

    async fn restart_control_plane(&mut self) -> Result<()> {
        self.control.stop().await;
        self.control = start(&self.world, &self.failures).await?;
        self.observe().await;
        Ok(())
    }

    /// Follows a user's own operation. Some users cancel it, and skip or abandon it once it is
    /// stuck.
    pub async fn run_to_end(&mut self, id: &OperationId) -> Result<()> {
        let decision = self.random.below(6);
        let after_steps = self.random.below(12);
        let kind = self.app().runner.get(id).await?.kind;
        self.failures.record(format!("request {kind}"));
        if decision < 2 {
            let begun = Instant::now();
            while self.failures.steps() < after_steps
                && begun.elapsed() < Duration::from_millis(200)
            {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            let runner = &self.app().runner;
            let answer = if decision == 0 {
                runner.cancel(id, "test").await
            } else {
                runner.force_cancel(id, "test").await
            };
            self.failures.record(format!(
                "cancel, forced {}: {:?}",
                decision == 1,
                answer.map(|view| view.step).map_err(|e| e.code)
            ));
        }
        let mut view = self.wait_for(id).await?;
        if self.failures.paused_despite_silence(id)
            && view.error.as_ref().is_some_and(|e| e.code == ErrorCode::AgentUnreachable)
        {
            return fail("clients were paused for an operation that could not finish".into());
        }
        if view.status == ExecutionStatus::Stuck && self.random.one_in(2) {
            let skips = self.random.one_in(2);
            let runner = &self.app().runner;
            let answer = if skips {
                runner.skip(id, "test").await
            } else {
                runner.abandon(id, "test").await
            };
            self.failures.record(format!(
                "{}: {:?}",
                if skips { "skip" } else { "abandon" },
                answer.map(|view| view.sentence)
            ));
            view = self.wait_for(id).await?;
        }
        // A restore gives up the writes since its backup. After it was abandoned or stuck, either
        // data may be the right one.
        if kind.contains("restore")
            && (view.status != ExecutionStatus::Cancelled && view.status != ExecutionStatus::Failed
                || view.sentence.starts_with("abandoned"))
        {
            self.announced.push((Time(0), mainstay_testkit::now()));
        }
        Ok(())
    }

    /// Injects a failure that was planned for a later step. Returns `false` if none is left.
    pub async fn inject_next(&mut self, place: &str) -> Result<bool> {
        let Some(failure) = self.failures.take(true) else { return Ok(false) };
        self.observe().await;
        if self.failures.inject(&failure, place).await {
            self.restart_control_plane().await?;
        }
        Ok(true)
    }

    pub fn intact_rows(&self, nodes: &[Node]) -> BTreeSet<String> {
        nodes
            .iter()
            .filter(|node| self.failures.is_intact(node))
            .flat_map(|node| self.world.rows(&node.id))
            .collect()
    }

    /// An error unless each row is in the data of a node, or in a directory that is kept next to
    /// it.
    pub fn check_still_stored(&self, rows: &BTreeSet<String>) -> Result<()> {
        let list = |dir: PathBuf| {
            std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
        };
        let stored: BTreeSet<_> = list(self.world.fakes.data_dir().join("nodes"))
            .flat_map(list)
            .flat_map(|dir| read_log(&dir))
            .collect();
        let deleted: Vec<_> = rows.difference(&stored).collect();
        if deleted.is_empty() {
            Ok(())
        } else {
            fail(format!("the only copy of {deleted:?} was deleted"))
        }
    }

    /// Until the operation has ended or is stuck.
    async fn wait_for(&mut self, id: &OperationId) -> Result<OperationView> {
        let begun = Instant::now();
        while begun.elapsed() < OPERATION_TIMEOUT {
            let app = self.control.app.clone();
            let waited = tokio::select! {
                biased;
                _ = app.runner.fatal_error() => None,
                view = tokio::time::timeout(OBSERVE_EVERY, app.runner.wait(id)) => Some(view),
            };
            match waited {
                None => self.restart_control_plane().await?,
                Some(Ok(Ok(view)))
                    if view.status.is_final() || view.status == ExecutionStatus::Stuck =>
                {
                    self.failures.record(format!(
                        "  {} {:?}: {}",
                        view.kind,
                        view.status,
                        view.sentence.chars().take(200).collect::<String>()
                    ));
                    return Ok(view);
                }
                Some(_) => self.observe().await,
            }
        }
        fail(format!("an operation does not end: {}", self.app().runner.get(id).await?.sentence))
    }

    /// Lets Mainstay do what it does by itself.
    async fn settle(&mut self) -> Result<()> {
        self.observe().await;
        for task in ["fail_over", "resume_stuck", "verify_rewound", "bring_back"] {
            self.control.run_task(task).await.ok();
        }
        keep_running::once(self.app()).await.ok();
        loop {
            let active = self
                .app()
                .runner
                .list(OperationFilter { active_only: true, ..OperationFilter::default() }, None, 50)
                .await?
                .items;
            let Some(running) = active
                .into_iter()
                .find(|view| view.status != ExecutionStatus::Stuck && view.parent.is_none())
            else {
                break;
            };
            self.wait_for(&running.id).await?;
        }
        self.observe().await;
        Ok(())
    }

    async fn offered(&self) -> Result<(ClusterStatus, Vec<Remedy>)> {
        let view = clusters::show(self.app(), &cluster(self.app(), "shop").await?).await?;
        Ok((view.status, remedies::find(self.app(), &view).await?))
    }

    pub async fn repair(&mut self) -> Result<()> {
        self.note_recoverable().await?;
        let mut tried = Vec::<Remedy>::new();
        let mut waits = 0;
        while tried.len() <= MAX_REMEDIES && waits <= 2 * MAX_REMEDIES {
            self.settle().await?;
            let (status, offered) = self.offered().await?;
            if offered.is_empty() {
                return if status == ClusterStatus::Running {
                    Ok(())
                } else {
                    fail(format!("the cluster is {status:?} without a remedy"))
                };
            }
            let mut possible = vec![];
            for remedy in offered
                .iter()
                .filter(|remedy| !tried.iter().any(|earlier| earlier.is_same_as(remedy)))
            {
                possible.extend(self.can_follow(remedy).await.then_some(remedy));
            }
            let at = if self.is_careful { 0 } else { self.random.below(possible.len()) };
            let Some(remedy) = possible.get(at).copied() else {
                return fail(format!("no remedy is left of {:?}", titles(&offered)));
            };
            self.failures.record(format!(
                "{} ({}) as {}, of {:?}",
                remedy.title,
                remedy.describe_loss(),
                remedy.reason,
                titles(&offered)
            ));
            match remedy.known_action() {
                RemedyAction::Wait => waits += 1,
                _ => tried.push(remedy.clone()),
            }
            self.follow(remedy).await?;
        }
        fail("the remedies do not end".into())
    }

    /// It declines to bring back a host that is gone, and any other manual work.
    async fn can_follow(&self, remedy: &Remedy) -> bool {
        let Some(name) = remedy.target.as_ref().filter(|_| remedy.action == RemedyAction::Manual)
        else {
            return remedy.action != RemedyAction::Manual;
        };
        hosts::resolve(self.app(), name)
            .await
            .is_ok_and(|host| self.failures.lost_with(&host.id).is_empty())
    }

    async fn follow(&mut self, remedy: &Remedy) -> Result<()> {
        let app = self.control.app.clone();
        let target = remedy.target.as_deref().unwrap_or_default();
        let mut operation = None;
        match remedy.known_action() {
            RemedyAction::Wait => {
                let seconds = remedy.until.map_or(0.0, |until| until.seconds_since(app.now()));
                tokio::time::sleep(Duration::from_secs_f64(seconds.clamp(0.0, 2.0))).await;
            }
            RemedyAction::Manual => {
                self.world.hosts.reconnect(&hosts::resolve(&app, target).await?.id)
            }
            RemedyAction::RemoveHost => self.remove_host(target).await?,
            _ => {
                let choice = dto::PerformRemedy {
                    action: remedy.known_action(),
                    target: remedy.target.clone(),
                    loss: remedy.known_loss(),
                    loses_after: remedy.loses_after,
                };
                let performed =
                    remedies::repair_cluster(call(&app).await?, "shop".into(), choice).await;
                operation =
                    Some(started(performed.map_err(|e| e.context("the remedy was refused"))?)?);
            }
        }
        if let Some(id) = operation {
            self.wait_for(&id).await?;
        }
        let from = match remedy.known_loss() {
            RemedyLoss::None => return Ok(()),
            RemedyLoss::After | RemedyLoss::Unknown => remedy.loses_after.unwrap_or(Time(0)),
        };
        self.announced.push((from, mainstay_testkit::now()));
        Ok(())
    }

    /// All hosts share one agent, which must lose the nodes of this one.
    async fn remove_host(&self, name: &str) -> Result<()> {
        let app = self.app();
        let host = hosts::resolve(self.app(), name).await?;
        let agent = mainstay_rpc::AgentClient::local(self.world.socket())?;
        for node in topology(app, "shop")
            .await?
            .nodes
            .into_iter()
            .filter(|node| node.host == host.id_unless_first())
        {
            agent
                .perform(
                    "loss",
                    app.runner.last_generation().await?,
                    &RemoveNode { node: node.id },
                    |_| {},
                )
                .await?;
        }
        remove::remove(app, &host, true, Some(name)).await.map(drop)
    }

    async fn note_recoverable(&mut self) -> Result<()> {
        let topology = topology(self.app(), "shop").await?;
        let acks: Vec<_> =
            self.world.clients.acks(&topology.cluster.id).into_iter().map(|ack| ack.row).collect();
        let has_all = |rows: Vec<String>| acks.iter().all(|row| rows.contains(row));
        let is_kept = topology.nodes.iter().any(|node| {
            node.phase.is_none()
                && self.failures.is_intact(node)
                && has_all(self.world.rows(&node.id))
        });
        let is_decided =
            topology.cluster.setup.interrupted_by.is_none() && self.announced.is_empty();
        // Without a majority, nodes that vote need a restore.
        let has_majority = topology
            .nodes
            .iter()
            .filter(|node| self.failures.is_intact(node) && !self.world.rows(&node.id).is_empty())
            .count()
            * 2
            > topology.nodes.len();
        let votes = self.world.fakes.faults.is_on(mainstay_testkit::fake_engine::voters::VOTES);
        self.recoverable = if self.is_careful && is_kept && is_decided && (has_majority || !votes) {
            acks
        } else {
            vec![]
        };
        Ok(())
    }

    pub async fn check(&mut self) -> Result<()> {
        let app = self.app();
        let world = &self.world;
        let topology = topology(app, "shop").await?;
        let shop = &topology.cluster;
        let primary = topology.primary()?;
        let user = &topology.accounts.user;
        let before = world.clients.acks(&shop.id).len();
        // The first write may end a session on a former primary.
        [(); 2].iter().for_each(|()| world.clients.run_round("the end"));
        let engine = world.fakes.engine(&shop.engine);
        let acks = world.clients.acks(&shop.id);
        let rows = engine.read(&primary.id)?;
        let failed_over = shop
            .failover
            .as_ref()
            .zip(self.failures.first_at())
            .map(|(failover, from)| (from, failover.at));
        let is_announced = |ack: &Ack| {
            self.announced
                .iter()
                .chain(&failed_over)
                .any(|(from, to)| *from < ack.at && ack.at <= *to)
        };
        let lost: Vec<_> = acks.iter().filter(|ack| !rows.contains(&ack.row)).collect();
        let unannounced: Vec<_> =
            lost.iter().filter(|ack| !is_announced(ack)).map(|ack| &ack.row).collect();
        let given_up: Vec<_> = lost
            .iter()
            .filter(|ack| self.recoverable.contains(&ack.row))
            .map(|ack| &ack.row)
            .collect();
        let differing: Vec<_> = topology
            .nodes
            .iter()
            .filter(|node| world.rows(&node.id) != rows)
            .map(|node| &node.name)
            .collect();
        let is_trusted = |node: &Node| node.is_verified() && damaged_page(world, node).exists();
        let problems = [
            topology
                .nodes
                .iter()
                .any(is_trusted)
                .then(|| "a node with a damaged page counts as verified".into()),
            (acks.len() == before).then(|| "a new client cannot write".into()),
            (!engine.log_in(&primary.id, &user.user, user.password.reveal())?)
                .then(|| "the password does not work".into()),
            app.runner
                .lock_holder(shop.id.as_str())
                .await?
                .map(|holder| format!("{} still has the lock", holder.kind)),
            (!differing.is_empty()).then(|| format!("{differing:?} differ from the primary")),
            (!unannounced.is_empty())
                .then(|| format!("{unannounced:?} were lost without an announcement")),
            (!given_up.is_empty())
                .then(|| format!("{given_up:?} were lost, although an intact node had them")),
        ];
        let problems: Vec<String> =
            problems.into_iter().flatten().chain(world.clients.violations()).collect();
        if problems.is_empty() { Ok(()) } else { fail(problems.join("; ")) }
    }
}

fn titles(remedies: &[Remedy]) -> Vec<&str> {
    remedies.iter().map(|remedy| remedy.title.as_str()).collect()
}
