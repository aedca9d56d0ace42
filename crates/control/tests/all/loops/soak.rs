//! Random, overlapping requests with random faults, crashes and cancellations. In a following
//! period without faults, every operation must finish and all invariants must hold.
//!
//! `MAINSTAY_SEED` repeats the decisions of a run. `MAINSTAY_SOAK_VERBS` sets the number of
//! requests: 100, or 5000 with `make soak`.

use crate::loops::seeded_random::SeededRandom;
use async_trait::async_trait;
use mainstay_control::{
    App,
    requests::{
        backups,
        clusters::{self, Deletion, create},
        nodes,
        restores::{self, RestoreRequest},
    },
};
use mainstay_model::{
    ClusterId, Error, ErrorKind, OperationId, Result, Time,
    backup::Backup,
    cluster::{Cluster, DesiredState},
};
use mainstay_operations::{
    ExecutionStatus, FaultAction, FaultInjector, FaultPoint, FaultTiming, OperationFilter,
    OperationView,
};
use mainstay_store::{Paging, restores::RestoreFilter};
use mainstay_world::{
    Ack, ControlPlane, World, add_node, allow_only, change_password, cluster_request, fast_retries,
    kept_backup, project, test_actor, topology,
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

/// Faults of the runner: any step may fail, any reply get lost, any moment be the last.
struct Chaos {
    calm: AtomicBool,
    random: Mutex<SeededRandom>,
}

#[async_trait]
impl FaultInjector for Chaos {
    async fn fault_at(&self, point: FaultPoint) -> FaultAction {
        if self.calm.load(Ordering::SeqCst) {
            return FaultAction::Proceed;
        }
        let mut random = self.random.lock().unwrap();
        match point.when {
            _ if random.one_in(150) => FaultAction::Crash,
            FaultTiming::BeforeStep if random.one_in(60) => {
                FaultAction::Fail(Error::failed("chaos".into(), "a step failed"))
            }
            FaultTiming::AfterEffectBeforeRecord | FaultTiming::AfterCommit
                if random.one_in(60) =>
            {
                FaultAction::LoseReply
            }
            _ => FaultAction::Proceed,
        }
    }
}

struct Soak {
    world: World,
    control: ControlPlane,
    chaos: Arc<Chaos>,
    random: SeededRandom,
    log: Vec<String>,
}

const NAMES: [&str; 4] = ["one", "two", "three", "four"];
/// Where the outside may fail.
const POINTS: [&str; 16] = [
    "endpoint.set",
    "endpoint.remove",
    "engine.accounts",
    "engine.bootstrap",
    "engine.capture",
    "engine.configure",
    "engine.follow",
    "engine.join",
    "engine.leave",
    "engine.promote",
    "engine.stop_writes",
    "runtime.ensure",
    "runtime.stop",
    "storage.get",
    "storage.publish",
    "storage.put",
];

impl Soak {
    async fn new(seed: u64) -> Result<Soak> {
        let world = World::new().await?;
        let chaos = Arc::new(Chaos {
            calm: AtomicBool::new(true),
            random: Mutex::new(SeededRandom(!seed)),
        });
        let control = Self::start(&world, &chaos).await?;
        for (name, engine) in [("one", "memo"), ("two", "ledger")] {
            let cluster = control.deploy(name, engine, 1).await?;
            world.write(&cluster, "a")?;
            control.back_up(&cluster).await?;
        }
        Ok(Soak { world, control, chaos, random: SeededRandom(seed), log: vec![] })
    }

    async fn start(world: &World, chaos: &Arc<Chaos>) -> Result<ControlPlane> {
        let mut options = fast_retries();
        options.faults = chaos.clone();
        world.start_control_with(options).await
    }

    fn app(&self) -> &App {
        &self.control.app
    }

    /// A new control plane takes over from one that died; the agent may have died with it.
    async fn reboot(&mut self) -> Result<()> {
        self.control.app.runner.stopped().await;
        if self.random.one_in(2) {
            self.world.kill_agent().await;
            self.world.start_agent().await?;
        }
        self.control = Self::start(&self.world, &self.chaos).await?;
        Ok(())
    }

    /// Until it has ended, or it or a child of it is stuck, whoever dies meanwhile.
    async fn drive(&mut self, id: &OperationId) -> Result<OperationView> {
        let begun = Instant::now();
        loop {
            let app = self.control.app.clone();
            let view = tokio::select! {
                biased;
                _ = app.runner.fatal_error() => None,
                view = tokio::time::timeout(Duration::from_millis(100), app.runner.wait(id)) => Some(view),
            };
            match view {
                None => self.reboot().await?,
                Some(Err(_)) if begun.elapsed() > Duration::from_secs(20) => {
                    return Err(Error::timed_out(format!("{:?}", app.runner.get(id).await?)));
                }
                Some(Err(_)) => {
                    let all = app.runner.list(OperationFilter::default(), None, 1000).await?.items;
                    let key = app.runner.get(id).await?.cluster_key;
                    if let Some(stuck) = all
                        .into_iter()
                        .find(|v| v.status == ExecutionStatus::Stuck && v.cluster_key == key)
                    {
                        return Ok(stuck);
                    }
                }
                Some(Ok(view)) => {
                    let view = view?;
                    if view.status.is_final() || view.status == ExecutionStatus::Stuck {
                        return Ok(view);
                    }
                }
            }
        }
    }

    async fn random_step(&mut self) -> Result<()> {
        if self.random.one_in(2) {
            let point = POINTS[self.random.below(POINTS.len())];
            let faults = &self.world.fakes.faults;
            match self.random.below(3) {
                0 => faults.lose_reply(point),
                1 => {
                    faults.fail(point, 1, Error::unavailable("chaos".into(), "it does not answer"))
                }
                _ => faults.fail(point, 1, Error::failed("chaos".into(), "it is broken")),
            }
        }
        let verb = self.random.below(VERBS.len());
        let submitted = self.verb(VERBS[verb]).await;
        self.log.push(format!("{} {:?}", VERBS[verb], submitted.as_ref().map_err(|e| &e.message)));
        let id = match submitted {
            Ok(Some(id)) => id,
            Ok(None) => return Ok(()),
            Err(e) if matches!(e.kind, ErrorKind::Internal | ErrorKind::Integrity) => {
                return Err(e);
            }
            // Refused: somebody holds it, it is stopped, there is nothing to do it to.
            Err(_) => return Ok(()),
        };
        if self.random.one_in(8) {
            tokio::time::sleep(Duration::from_millis(self.random.below(15) as u64)).await;
            let _ = self.app().runner.cancel(&id, "soak").await;
        }
        if self.random.one_in(12) {
            tokio::time::sleep(Duration::from_millis(self.random.below(10) as u64)).await;
            self.world.kill_agent().await;
            self.world.start_agent().await?;
        }
        // The next verb comes while this one is under way.
        if self.random.one_in(6) {
            return Ok(());
        }
        let view = self.drive(&id).await?;
        self.log.push(format!("    {:?} {}", view.status, view.sentence));
        if view.status == ExecutionStatus::Stuck && self.random.one_in(2) {
            let _ = self.app().runner.retry(&view.id, "soak").await;
        }
        Ok(())
    }

    async fn clusters(&self) -> Result<Vec<Cluster>> {
        let project = project(self.app()).await?.id;
        let page = clusters::list(self.app(), &project, false, &Paging::new(None, None)?).await?;
        Ok(page.items.into_iter().map(|v| v.cluster).collect())
    }

    async fn verb(&mut self, verb: &str) -> Result<Option<OperationId>> {
        let app = self.control.app.clone();
        let by = test_actor();
        let all = self.clusters().await?;
        let project = project(&app).await?;
        let backups: Vec<Backup> = self.world.backups().await?;
        let name = NAMES[self.random.below(NAMES.len())];
        if verb == "create" {
            let engine = if self.random.one_in(2) { "memo" } else { "ledger" };
            let replicas = self.random.below(3) as u32;
            return Ok(Some(
                create::create(&app, &by, &project, cluster_request(name, engine, replicas))
                    .await?
                    .1,
            ));
        }
        if let "verify" | "drill" | "delete_backup" | "restore_new" | "restore_in_place" = verb {
            let Some(backup) = self.random.choose(&backups) else { return Ok(None) };
            let restore = match verb {
                "verify" => return backups::verify(&app, &by, &backup).await.map(Some),
                "drill" => return backups::start_restore_test(&app, &by, &backup).await.map(Some),
                "delete_backup" => return backups::delete(&app, &by, &backup).await.map(Some),
                "restore_new" => {
                    RestoreRequest { new: Some(name.into()), ..RestoreRequest::default() }
                }
                _ => RestoreRequest {
                    to: Some(name.into()),
                    confirm: Some(name.into()),
                    ..RestoreRequest::default()
                },
            };
            let request = RestoreRequest { backup: Some(backup.id.to_string()), ..restore };
            let hash = restores::plan(&app, &project.id, &request).await?.hash;
            return Ok(Some(restores::run(&app, &by, &project.id, &request, &hash).await?.1));
        }
        if verb == "undo_restore" {
            let made = restores::list(&app, &RestoreFilter::default(), &Paging::new(None, None)?)
                .await?
                .items;
            let Some(restore) = self.random.choose(&made) else { return Ok(None) };
            return restores::undo(&app, &by, &restore).await.map(Some);
        }
        let Some(cluster) = self.random.choose(&all) else { return Ok(None) };
        self.submit_for_cluster(verb, &app, &cluster).await.map(Some)
    }

    async fn submit_for_cluster(
        &mut self,
        verb: &str,
        app: &App,
        cluster: &Cluster,
    ) -> Result<OperationId> {
        let by = test_actor();
        let shop = topology(app, cluster.name.as_str()).await?;
        let names: Vec<String> = shop.nodes.iter().map(|n| n.name.clone()).collect();
        let node = self.random.choose(&names).unwrap_or_default();
        match verb {
            "back_up" => Ok(backups::create(app, &by, cluster, kept_backup()).await?.1),
            "stop" => clusters::stop(app, &by, cluster).await,
            "start" => clusters::start(app, &by, cluster).await,
            "restart" => clusters::restart(app, &by, cluster).await,
            "rotate" => change_password(app, cluster).await,
            "configure" => {
                let pages = self.random.below(1000) + 1;
                clusters::configure(
                    app,
                    &by,
                    cluster,
                    [("pages".to_string(), Some(pages.to_string()))].into(),
                )
                .await
            }
            "allow" => allow_only(app, cluster, &["127.0.0.0/8"]).await,
            "add_node" => add_node(app, cluster).await,
            "remove_node" => nodes::remove(app, &by, cluster, &node, Some(&node)).await,
            "promote" => nodes::promote(app, &by, cluster, &node, false, Some(&node)).await,
            "reboot" => nodes::reboot(app, &by, cluster, &node).await,
            "resync" => nodes::resync(app, &by, cluster, &[], Some(cluster.name.as_str())).await,
            "delete" => {
                let how = Deletion {
                    skip_final_backup: self.random.one_in(3),
                    delete_backups: self.random.one_in(2),
                    confirm: Some(cluster.name.to_string()),
                    ..Deletion::default()
                };
                clusters::delete(app, &by, cluster, how).await
            }
            other => Err(Error::internal(format!("no verb {other}"))),
        }
    }

    /// Stops injecting faults, retries stuck operations, and waits until all have ended.
    async fn finish_without_faults(&mut self) -> Result<()> {
        self.chaos.calm.store(true, Ordering::SeqCst);
        self.world.fakes.faults.clear();
        if tokio::time::timeout(Duration::ZERO, self.control.app.runner.fatal_error()).await.is_ok()
        {
            self.reboot().await?;
        }
        for _ in 0..4 {
            let all = self.app().runner.list(OperationFilter::default(), None, 1000).await?.items;
            // Parents come after the children they wait for.
            let mut active: Vec<OperationView> =
                all.into_iter().filter(|v| v.status.is_active()).collect();
            active.sort_by_key(|v| v.parent.is_none());
            if active.is_empty() {
                return Ok(());
            }
            for view in active {
                let now = self.app().runner.get(&view.id).await?;
                if now.status == ExecutionStatus::Stuck {
                    self.app().runner.retry(&view.id, "soak").await?;
                }
                let end = self.drive(&view.id).await?;
                self.log.push(format!("lull: {} {:?} {}", end.kind, end.status, end.sentence));
            }
        }
        let all = self.app().runner.list(OperationFilter::default(), None, 1000).await?.items;
        let left: Vec<_> = all
            .into_iter()
            .filter(|v| v.status.is_active())
            .map(|v| (v.kind, v.sentence))
            .collect();
        if left.is_empty() {
            Ok(())
        } else {
            Err(Error::failed("left".into(), format!("not ended in the lull: {left:?}")))
        }
    }

    /// Writes up to the end of a restore that worked were given up by it, or stand aside.
    async fn discarded_until(&self) -> Result<BTreeMap<ClusterId, Time>> {
        let mut until = BTreeMap::new();
        for view in self.app().runner.list(OperationFilter::default(), None, 1000).await?.items {
            let restores = ["restore_in_place", "undo_restore"].contains(&view.kind.as_str())
                && view.status == ExecutionStatus::Succeeded;
            let cluster = view.cluster_key.as_deref().and_then(ClusterId::parse);
            if let (true, Some(cluster), Some(at)) = (restores, cluster, view.finished_at) {
                let latest = until.entry(cluster).or_insert(at);
                *latest = (*latest).max(at);
            }
        }
        Ok(until)
    }

    /// Everything serves again, every backup that counts can be read, and nothing is wrong.
    async fn check_world(&mut self) -> Result<()> {
        let app = self.control.app.clone();
        let by = test_actor();
        for cluster in
            self.clusters().await?.iter().filter(|c| c.desired_state == DesiredState::Stopped)
        {
            self.control.await_success(&clusters::start(&app, &by, cluster).await?).await?;
        }
        for backup in self.world.backups().await?.iter().filter(|b| b.is_restorable()) {
            self.control.await_success(&backups::verify(&app, &by, backup).await?).await?;
        }
        let until = self.discarded_until().await?;
        let excused = |a: &Ack| until.get(&a.cluster).is_some_and(|t| a.at <= *t);
        let faults = self.world.violations(excused).await?;
        if faults.is_empty() {
            Ok(())
        } else {
            Err(Error::failed("faults".into(), faults.join("\n")))
        }
    }

    async fn run(&mut self, verbs: usize) -> Result<()> {
        // Several checks, so that a violation is found near its cause.
        for _ in 0..verbs.div_ceil(20) {
            self.chaos.calm.store(false, Ordering::SeqCst);
            for _ in 0..20.min(verbs) {
                self.random_step().await?;
            }
            self.finish_without_faults().await?;
            self.check_world().await?;
            self.log.clear();
        }
        Ok(())
    }
}

const VERBS: [&str; 21] = [
    "create",
    "delete",
    "stop",
    "start",
    "start",
    "restart",
    "rotate",
    "configure",
    "allow",
    "add_node",
    "remove_node",
    "promote",
    "reboot",
    "resync",
    "back_up",
    "verify",
    "drill",
    "delete_backup",
    "restore_in_place",
    "restore_new",
    "undo_restore",
];

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[tokio::test]
async fn whatever_happens_a_lull_mends_it() {
    let seed = mainstay_testkit::next_seed();
    let mut soak = Soak::new(seed).await.unwrap();
    let verbs =
        number("MAINSTAY_SOAK_VERBS").unwrap_or(if mainstay_testkit::soaks() { 5000 } else { 100 })
            as usize;
    if let Err(e) = soak.run(verbs).await {
        panic!(
            "MAINSTAY_SEED={seed}: {}: {} {:?}\n{}",
            e.code,
            e.message,
            e.internal_detail,
            soak.log.join("\n")
        );
    }
}
