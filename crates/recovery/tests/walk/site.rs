//! An installation on the fake world, as the walk sees it.

use crate::{commands, machine::Machine, storages::Buckets};
use mainstay_control::{
    requests::{
        self, clusters,
        people::projects,
        restores::{
            control_plane_kit,
            disaster::{GroupChoice, Options},
        },
    },
    services::{
        backups::wal_archiver,
        clusters::topology::{self, Topology},
    },
};
use mainstay_model::{
    Error, OperationId, Result,
    cluster::{ClusterStatus, DesiredState},
};
use mainstay_recovery::Kit;
use mainstay_store as store;
use mainstay_testkit::machine_loss::{
    Administration, Attempt, Change, Content, Failure, Installation, Login, Report, SECOND_PROJECT,
    Status, Target,
};
use mainstay_world::{call, project, start, test_actor};
use std::sync::{Arc, atomic::Ordering};
use tokio::runtime::Runtime;

pub struct FakeSite {
    engine: &'static str,
    buckets: Arc<Buckets>,
    machine: Option<Machine>,
    aside: Option<Machine>,
    kits: Vec<Kit>,
    runtime: Runtime,
}

impl FakeSite {
    pub fn new(engine: &'static str) -> FakeSite {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let buckets = Arc::new(Buckets::new());
        let set_up = async {
            let mut machine = Machine::new(&buckets).await?;
            machine.start().await?;
            let app = machine.app();
            commands::add_bucket(app, &buckets, &project(app).await?.id).await?;
            Ok::<_, Error>(machine)
        };
        let machine = Some(runtime.block_on(set_up).unwrap());
        FakeSite { engine, buckets, machine, aside: None, kits: vec![], runtime }
    }

    fn machine(&self) -> &Machine {
        self.machine.as_ref().expect("there is a machine")
    }

    fn topology(&self, target: &Target) -> Topology {
        let app = self.machine().app();
        let load = async { topology::load(app, &commands::resolve(app, target).await?.id).await };
        self.runtime.block_on(load).unwrap()
    }

    /// It does not start Mainstay, so a recovery stays an attempt.
    pub fn rows_on_disk(&self, target: &Target) -> Vec<u64> {
        let world = &self.machine().world;
        let read = async { store::clusters::all_alive(&mut *world.store().read().await?).await };
        let clusters = self.runtime.block_on(read).unwrap();
        let cluster = clusters.iter().find(|cluster| cluster.name.as_str() == target.name).unwrap();
        world
            .rows(cluster.primary.as_ref().unwrap())
            .iter()
            .map(|row| row.parse().unwrap())
            .collect()
    }

    /// Gives Mainstay's own backup the rows that the cluster had when its creation began.
    pub fn back_itself_up_as_creating(&mut self, target: &Target) {
        let Topology { mut cluster, nodes, .. } = self.topology(target);
        let machine = self.machine.as_mut().unwrap();
        let back_up = async {
            let mut tx = machine.app().store.begin_write().await?;
            cluster.phase = Some(ClusterStatus::Creating);
            cluster.read_write.host.clear();
            store::clusters::update(&mut tx, &cluster).await?;
            for mut node in nodes {
                node.address.host.clear();
                store::nodes::update(&mut tx, &node).await?;
            }
            store::commit(tx).await?;
            machine.back_itself_up(true).await
        };
        self.runtime.block_on(back_up).unwrap();
    }

    fn finish(&self, operation: &OperationId) -> Result<(), Failure> {
        let done = self.runtime.block_on(self.machine().control().await_success(operation));
        done.map(drop).map_err(|e| Failure::Failed(format!("{e}: {:?}", e.internal_detail)))
    }
}

fn refused(e: Error) -> Failure {
    Failure::Refused(e.to_string())
}

fn options(attempt: &Attempt) -> Options {
    Options {
        until: attempt.until,
        allow_data_loss: attempt.allow_data_loss.clone(),
        groups: attempt.keeps_groups.then_some(GroupChoice::Together),
        ..Options::default()
    }
}

fn with_exit_code(result: Result<Report>) -> Report {
    let report =
        result.unwrap_or_else(|e| Report { error: Some(e.to_string()), ..Report::default() });
    Report { is_success: report.error.is_none() && report.failed.is_empty(), ..report }
}

impl Installation for FakeSite {
    fn supports_pitr(&self) -> bool {
        self.engine == "ledger"
    }

    fn change(&mut self, cluster: &Target, change: &Change) -> Result<String, Failure> {
        let submit = commands::submit(self.machine().app(), self.engine, cluster, change);
        let (operation, id) = self.runtime.block_on(submit).map_err(refused)?;
        self.finish(&operation).map(|()| id)
    }

    fn administer(&mut self, task: Administration) -> Result<(), Failure> {
        let app = self.machine().app();
        let by = &test_actor();
        let submit = async {
            match task {
                Administration::CreateProject => {
                    let project = projects::create(app, by, SECOND_PROJECT).await?;
                    commands::add_bucket(app, &self.buckets, &project.id).await.map(|_| None)
                }
                Administration::RotateKitKey => {
                    let reply =
                        control_plane_kit::rotate_control_plane_key(call(app).await?).await?;
                    let requests::call::Content::Operation(id, _) = reply.content else {
                        panic!("no operation")
                    };
                    Ok(Some(id))
                }
                Administration::Rekey => {
                    let bucket = commands::bucket(app).await?;
                    start(requests::storages::rekey::rekey_storage(
                        call(app).await?,
                        bucket.id.to_string(),
                    ))
                    .await
                    .map(Some)
                }
                Administration::MoveBucket => {
                    commands::move_bucket(self.machine().control(), &self.buckets)
                        .await
                        .map(|()| None)
                }
            }
        };
        let operation = self.runtime.block_on(submit).map_err(refused)?;
        operation.map_or(Ok(()), |operation| self.finish(&operation))
    }

    fn save_kit(&mut self) {
        let app = self.machine().app();
        let (_, kit) = self.runtime.block_on(control_plane_kit::make(app)).unwrap();
        self.runtime.block_on(control_plane_kit::confirm_saved(app, &kit.key)).unwrap();
        let offsite = kit.storages.into_iter().filter(|(row, _)| row.offsite == Some(true));
        let storages = offsite.map(|(_, spec)| spec).collect();
        self.kits.push(Kit { key: kit.key, made_at: Some(kit.made_at), storages });
    }

    fn set_storages_down(&mut self, is_down: bool) {
        self.buckets.are_down.store(is_down, Ordering::Relaxed);
    }

    fn wait(&mut self) {
        self.runtime.block_on(self.machine.as_mut().unwrap().tick()).unwrap();
    }

    fn write(&mut self, cluster: &Target, row: u64) {
        let cluster = self.topology(cluster).cluster;
        self.machine().world.write(&cluster, &row.to_string()).unwrap();
        if cluster.pitr.is_some() {
            // The fake engine dates a row when its WAL is received.
            let receive = wal_archiver::ensure_archiving(self.machine().app(), &cluster);
            self.runtime.block_on(receive).unwrap();
        }
    }

    fn content(&mut self, cluster: &Target) -> Content {
        Content {
            rows: self.rows_on_disk(cluster),
            version: self.topology(cluster).cluster.version,
        }
    }

    fn login(&mut self, cluster: &Target, user: Option<&str>) -> Login {
        let accounts = self.topology(cluster).accounts;
        let (user, password) = match user {
            Some(name) => (name, &accounts.find(name).unwrap().password),
            None => (accounts.user.user.as_str(), &accounts.user.password),
        };
        Login { user: user.into(), password: password.reveal().into() }
    }

    fn accepts(&mut self, cluster: &Target, login: &Login) -> bool {
        let primary = self.topology(cluster).cluster.primary.unwrap();
        let engine = self.machine().world.fakes.engine(self.engine);
        engine.log_in(&primary, &login.user, &login.password).unwrap()
    }

    fn status(&mut self) -> Vec<Status> {
        let app = self.machine().app();
        let list = async {
            let clusters = store::clusters::all_alive(&mut *app.store.read().await?).await?;
            let mut all = vec![];
            for cluster in clusters {
                let view = clusters::view_from_last_probes(app, cluster).await?;
                all.push(Status {
                    name: view.cluster.name.to_string(),
                    is_stopped: view.cluster.desired_state == DesiredState::Stopped,
                    promise: view.offsite.ok().map(|point| point.at),
                });
            }
            Ok::<_, Error>(all)
        };
        self.runtime.block_on(list).unwrap()
    }

    fn rehearse(&mut self, attempt: &Attempt) -> Report {
        let before = self.buckets.repositories.published();
        let options = options(attempt);
        let rehearsal = Machine::rehearse(&self.buckets, &self.kits[attempt.kit], &options);
        let report = with_exit_code(self.runtime.block_on(rehearsal));
        assert_eq!(self.buckets.repositories.published(), before, "the rehearsal has written");
        report
    }

    fn destroy_machine(&mut self) {
        if let Some(machine) = self.machine.take() {
            self.runtime.block_on(machine.destroy());
        }
    }

    fn recover(&mut self, attempt: &Attempt) -> Report {
        let options = options(attempt);
        let recovery = Machine::recover(&self.buckets, &self.kits[attempt.kit], &options);
        with_exit_code(self.runtime.block_on(recovery).map(|(machine, report)| {
            self.machine = Some(machine);
            report
        }))
    }

    fn start(&mut self) {
        self.runtime.block_on(self.machine.as_mut().unwrap().start()).unwrap();
    }

    fn set_machine_aside(&mut self) {
        self.aside = self.machine.take();
        self.runtime.block_on(self.aside.as_mut().unwrap().stop());
    }

    fn take_machine_back(&mut self) {
        self.machine = self.aside.take();
        self.start();
    }
}
