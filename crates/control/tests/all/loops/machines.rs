//! Machines at providers: after any fault, every running machine has a row in the store, and every
//! row has its machine.

use crate::loops::{
    MEMO,
    scenario::{Scenario, check_failed},
};
use async_trait::async_trait;
use mainstay_api_types::{AddProvider, MachineOrder};
use mainstay_control::{
    Actor, App,
    ops::{
        clusters::{create_cluster::CreateCluster, delete::cluster::DeleteCluster},
        hosts::{
            add_host::AddHost,
            destroy_machine::DestroyMachine,
            on_machines::{self, OnMachines},
            upgrade_hosts::UpgradeHosts,
            with_machines::WithMachines,
        },
        nodes::{
            add_node::{self, AddNode},
            remove_node::RemoveNode,
        },
        submit,
    },
    plan,
    requests::{
        clusters::{self, Deletion, create},
        hosts::{
            self, destruction,
            machines::{self, PlannedRental, SpreadRule},
            provider_accounts, remove, upgrade,
        },
        nodes,
    },
    services,
};
use mainstay_model::{
    AllowEntry, Error, ErrorCode, NodeId, OperationId, Result, Secret, cluster::SocketAddress,
};
use mainstay_operations::{ExecutionStatus, LockMode, Operation};
use mainstay_world::{
    ControlPlane, World, await_end, call, cluster, cluster_request, project, start, test_actor,
};

pub async fn open(world: &World, app: &App) -> Result<()> {
    world.allow_hosts(app).await?;
    let request = AddProvider {
        name: "cloud".into(),
        kind: "hetzner".into(),
        token: Some(Secret::new("t")),
        ..Default::default()
    };
    provider_accounts::add_provider(call(app).await?, request).await.map(drop)
}

async fn order(app: &App, count: usize) -> Result<PlannedRental> {
    let order = MachineOrder {
        provider: "cloud".into(),
        region: "here".into(),
        plan: "small".into(),
        price_per_month: None,
        no_etcd: true,
    };
    machines::plan(app, &order, count, None, &SpreadRule::InRowsOf(count)).await
}

pub async fn add_host(app: &App) -> Result<OperationId> {
    let state = order(app, 1).await?.hosts.remove(0);
    let subject = submit::subject_of(&project(app).await?.id, "", &format!("host {}", state.name));
    let by = test_actor().name;
    let addition = submit::submission::<AddHost>(&state, Some(subject), LockMode::Exclusive, &by)?;
    app.runner.submit(addition).await
}

async fn destroy(app: &App) -> Result<OperationId> {
    let machine = services::hosts::providers::machines(app).await?.remove(0);
    machines::destroy(&call(app).await?, &machine).await
}

/// Checks the number of running machines, their rows and hosts, and that none was created twice.
async fn check_machines(world: &World, app: &App, allowed: &[usize]) -> Result<()> {
    let running = world.cloud.running().len();
    let rows = services::hosts::providers::machines(app).await?.len();
    let hosts = services::hosts::all(app).await?;
    let ready = hosts.iter().filter(|host| host.ssh.is_some() && !host.drained).count();
    let created = world.cloud.account.lock().machines.len();
    let is_exact = allowed.contains(&running)
        && [rows, ready, hosts.len() - 1] == [running; 3]
        && allowed.iter().max() >= Some(&created);
    if is_exact {
        Ok(())
    } else {
        check_failed(format!("{created} created, {running} run, {rows} rows, hosts {hosts:?}"))
    }
}

#[derive(Clone, Copy)]
pub enum Rented {
    Host,
    Cluster,
    Node,
    Upgrade,
    Destroy,
}

#[async_trait(?Send)]
impl Scenario for Rented {
    fn kind(&self) -> &'static str {
        match self {
            Rented::Host => AddHost::KIND,
            Rented::Cluster => OnMachines::<CreateCluster>::KIND,
            Rented::Node => OnMachines::<AddNode>::KIND,
            Rented::Upgrade => UpgradeHosts::KIND,
            Rented::Destroy => DestroyMachine::KIND,
        }
    }

    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let app = &*control.app;
        open(world, app).await?;
        match self {
            Rented::Host | Rented::Cluster => Ok(()),
            Rented::Node => MEMO.open(world, control).await.map(drop),
            Rented::Upgrade => {
                control.await_success(&add_host(app).await?).await?;
                let facts = &mut world.cloud.account.lock().machines[0].facts;
                (facts.has_same_binary, facts.runs_program) = (false, false);
                Ok(())
            }
            Rented::Destroy => {
                control.await_success(&add_host(app).await?).await?;
                remove::remove(
                    app,
                    &hosts::resolve(app, "cloud-here-1").await?,
                    false,
                    Some("cloud-here-1"),
                )
                .await
                .map(drop)
            }
        }
    }

    async fn submit(&self, app: &App) -> Result<OperationId> {
        let by = test_actor();
        let project = project(app).await?;
        match self {
            Rented::Host => add_host(app).await,
            Rented::Upgrade => {
                start(upgrade::upgrade_hosts(call(app).await?, Default::default())).await
            }
            Rented::Destroy => destroy(app).await,
            // The requests would refuse these engines, which have no builds.
            Rented::Cluster => {
                let new = cluster_request("shop", "memo", 0);
                let planned =
                    (create::plan_create(app, &project, &new).await?.0, Some(order(app, 1).await?));
                Ok(create::submit_planned(app, &by, &project, new, planned).await?.1)
            }
            Rented::Node => {
                let shop = cluster(app, "shop").await?;
                let hosts = order(app, 1).await?.hosts;
                let then = add_node::State {
                    cluster: shop.id.clone(),
                    node: NodeId::new(),
                    host: Some(hosts[0].host.clone()),
                    default_port: shop.read_write.port,
                    placing: Default::default(),
                    mode_before: shop.mode,
                    had_read_only: false,
                    size: None,
                    shard: None,
                };
                let state = on_machines::State { hosts, nodes: vec![], is_placed: false, then };
                let subject = Some(submit::subject(&shop));
                let lock = OnMachines::<AddNode>::LOCK;
                let submission =
                    submit::submission::<OnMachines<AddNode>>(&state, subject, lock, &by.name)?;
                app.runner.submit(submission).await
            }
        }
    }

    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        match (self, succeeded) {
            (Rented::Upgrade, true) if !world.cloud.running()[0].facts.runs_program => {
                check_failed("it runs the old program")
            }
            (Rented::Destroy, _)
                if world.cloud.running().len()
                    + services::hosts::providers::machines(app).await?.len()
                    > 0 =>
            {
                check_failed("it is left")
            }
            (Rented::Destroy, _) => Ok(()),
            (Rented::Upgrade, _) | (_, true) => check_machines(world, app, &[1]).await,
            (_, false) if matches!(self, Rented::Host) && !world.cloud.running().is_empty() => {
                check_failed("a machine is left")
            }
            (_, false) => check_machines(world, app, &[0, 1]).await,
        }
    }
}

fn administrator() -> Actor {
    Actor { administrator: true, ..test_actor() }
}

async fn planned_deletion(app: &App) -> Result<Deletion> {
    let machines =
        destruction::plan_with_cluster(app, &administrator(), &cluster(app, "shop").await?).await?;
    // The world's one agent cannot stream a backup from one host to another.
    Ok(Deletion {
        machines: Some(machines),
        skip_final_backup: true,
        confirm: Some("shop".into()),
        ..Deletion::default()
    })
}

/// Its machine is destroyed with it.
#[derive(Clone, Copy)]
pub enum Vacated {
    Cluster,
    Node,
}

#[async_trait(?Send)]
impl Scenario for Vacated {
    fn kind(&self) -> &'static str {
        match self {
            Vacated::Cluster => WithMachines::<DeleteCluster>::KIND,
            Vacated::Node => WithMachines::<RemoveNode>::KIND,
        }
    }

    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let rented = if matches!(self, Vacated::Cluster) { Rented::Cluster } else { Rented::Node };
        rented.prepare(world, control).await?;
        control.await_success(&rented.submit(&control.app).await?).await.map(drop)
    }

    async fn submit(&self, app: &App) -> Result<OperationId> {
        let shop = cluster(app, "shop").await?;
        match self {
            Vacated::Cluster => {
                clusters::delete(app, &administrator(), &shop, planned_deletion(app).await?).await
            }
            Vacated::Node => {
                let topology = services::clusters::topology::load(app, &shop.id).await?;
                let (machines, _) = destruction::plan_with_node(
                    app,
                    &administrator(),
                    nodes::find(&topology, "shop-2")?,
                )
                .await?;
                nodes::remove_with(
                    app,
                    &administrator(),
                    &shop,
                    "shop-2",
                    nodes::Removal {
                        confirm: Some("shop-2"),
                        allow_data_loss: false,
                        machines: Some(machines),
                    },
                )
                .await
            }
        }
    }

    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        match (succeeded, world.cloud.running().is_empty()) {
            (true, true) => check_machines(world, app, &[0, 1]).await,
            (true, false) => check_failed("the machine is left"),
            (false, _) => Ok(()),
        }
    }
}

#[tokio::test]
async fn a_machine_that_gets_a_duty_after_the_request_stays() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let app = &*control.app;
    Vacated::Cluster.prepare(&world, &control).await.unwrap();
    let shop = cluster(app, "shop").await.unwrap();
    let owner = Actor { administrator: false, ..test_actor() };
    assert!(
        destruction::plan_with_cluster(app, &owner, &shop)
            .await
            .unwrap_err()
            .message
            .contains("only an administrator")
    );
    let how = planned_deletion(app).await.unwrap();
    assert_eq!(how.machines.as_ref().unwrap().destroyed.len(), 1);

    let mut host = hosts::resolve(app, "cloud-here-1").await.unwrap();
    host.standby = true;
    let mut tx = app.store.begin_write().await.unwrap();
    mainstay_store::hosts::put(&mut tx, &host).await.unwrap();
    mainstay_store::commit(tx).await.unwrap();
    let view =
        await_end(&app.runner, &clusters::delete(app, &administrator(), &shop, how).await.unwrap())
            .await
            .unwrap();
    assert_eq!(view.status, ExecutionStatus::Succeeded, "{:?}", view.error);
    assert!(
        format!("{:?}", view.output).contains("cloud-here-1 stays, because it is a standby"),
        "{:?}",
        view.output
    );
    check_machines(&world, app, &[1]).await.unwrap();
}

#[tokio::test]
async fn a_machine_with_a_backup_storage_is_not_destroyed() {
    let (_world, control) = opened().await;
    let app = &*control.app;
    control.await_success(&add_host(app).await.unwrap()).await.unwrap();
    let machine = services::hosts::providers::machines(app).await.unwrap().remove(0);
    machines::require_destroyable(app, &machine).await.unwrap();

    // No task runs in this world, so nothing connects to the address.
    let mut tx = app.store.begin_write().await.unwrap();
    let mut storage = mainstay_store::storages::all(&mut tx).await.unwrap().remove(0);
    storage.place = serde_json::json!({ "kind": "borg", "repository": format!("ssh://borg@{}/vault", machine.address.unwrap()) });
    mainstay_store::storages::update(&mut tx, &storage).await.unwrap();
    mainstay_store::commit(tx).await.unwrap();
    let as_host = machines::require_destroyable(app, &machine).await.unwrap_err();
    assert!(
        as_host.message.contains(&format!("the backup storage {} is on it", storage.name)),
        "{as_host}"
    );

    remove::remove(
        app,
        &hosts::resolve(app, "cloud-here-1").await.unwrap(),
        false,
        Some("cloud-here-1"),
    )
    .await
    .unwrap();
    let plan =
        machines::destroy_machine(call(app).await.unwrap(), machine.name, Default::default());
    assert_eq!(plan.await.map(drop).unwrap_err().message, as_host.message);
}

async fn opened() -> (World, ControlPlane) {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    open(&world, &control.app).await.unwrap();
    (world, control)
}

#[tokio::test]
async fn a_create_without_an_answer_gives_one_machine() {
    for was_done in [true, false] {
        let (world, control) = opened().await;
        match was_done {
            true => world.fakes.faults.lose_reply("provider.create"),
            false => world.fakes.faults.fail(
                "provider.create",
                1,
                Error::unavailable(ErrorCode::ProviderUnreachable, "lost"),
            ),
        }
        control.await_success(&add_host(&control.app).await.unwrap()).await.unwrap();
        check_machines(&world, &control.app, &[1]).await.unwrap();
        assert_eq!(world.fakes.faults.visits("provider.create"), if was_done { 1 } else { 2 });
    }
}

#[tokio::test]
async fn a_host_whose_restart_fails_gets_its_previous_program_again() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    Rented::Upgrade.prepare(&world, &control).await.unwrap();
    world.fakes.faults.switch("ssh.restart_fails", true);
    let view = await_end(&control.app.runner, &Rented::Upgrade.submit(&control.app).await.unwrap())
        .await
        .unwrap();
    assert!(view.error.unwrap().message.contains("previous version again"));
    assert!(!world.cloud.running()[0].facts.has_same_binary);
}

#[tokio::test]
async fn if_one_machine_is_refused_the_others_are_destroyed() {
    let (world, control) = opened().await;
    let app = &*control.app;
    let new = cluster_request("shop", "memo", 2);
    world.fakes.faults.fail(
        "provider.create",
        1,
        Error::conflict(ErrorCode::ProviderQuota, "no more"),
    );
    let project = project(app).await.unwrap();
    let planned = (
        create::plan_create(app, &project, &new).await.unwrap().0,
        Some(order(app, 3).await.unwrap()),
    );
    let view = await_end(
        &app.runner,
        &create::submit_planned(app, &test_actor(), &project, new, planned).await.unwrap().1,
    )
    .await
    .unwrap();
    assert_eq!(
        (view.status, view.error.unwrap().code),
        (ExecutionStatus::Failed, ErrorCode::ProviderQuota)
    );
    check_machines(&world, app, &[0, 2]).await.unwrap();
    assert!(world.cloud.running().is_empty());
    assert!(cluster(app, "shop").await.is_err());
}

#[tokio::test]
async fn a_row_stays_unless_the_right_account_says_that_the_machine_is_gone() {
    for code in [ErrorCode::MachineInUse, ErrorCode::MachineNotOurs, ErrorCode::ProviderCredentials]
    {
        let (world, control) = opened().await;
        let app = &*control.app;
        control.await_success(&add_host(app).await.unwrap()).await.unwrap();
        if code != ErrorCode::MachineInUse {
            remove::remove(
                app,
                &hosts::resolve(app, "cloud-here-1").await.unwrap(),
                false,
                Some("cloud-here-1"),
            )
            .await
            .unwrap();
            let account = &mut *world.cloud.account.lock();
            match code {
                ErrorCode::MachineNotOurs => account.machines[0].found.is_labelled = false,
                _ => (account.machines, account.firewall) = (vec![], None),
            }
        }
        let view = await_end(&app.runner, &destroy(app).await.unwrap()).await.unwrap();
        assert_eq!((view.status, view.error.unwrap().code), (ExecutionStatus::Stuck, code));
        assert_eq!(
            (
                world.fakes.faults.visits("provider.destroy"),
                services::hosts::providers::machines(app).await.unwrap().len()
            ),
            (0, 1)
        );
    }
}

#[tokio::test]
async fn the_firewall_opens_endpoints_only_to_their_allow_lists() {
    let (_world, control) = opened().await;
    let app = &*control.app;
    let mut shop = control.deploy("shop", "memo", 0).await.unwrap();
    control.await_success(&add_host(app).await.unwrap()).await.unwrap();
    let hosts = services::hosts::all(app).await.unwrap();
    let machines = services::hosts::providers::machines(app).await.unwrap();
    let rules = |shop: &_| {
        let all = plan::hosts::machines::firewall_rules(&hosts, &machines, [shop].into_iter());
        all.iter()
            .map(|rule| format!("{:?} {}", rule.ports, rule.sources.join(" ")))
            .collect::<Vec<_>>()
    };
    let between = ["22..=22 203.0.113.1/32", "8421..=8424 203.0.113.1/32 203.0.113.10/32"];
    shop.allow_list = vec![AllowEntry::parse("198.51.100.0/24", "", 0).unwrap()];
    assert_eq!(rules(&shop), between, "a loopback endpoint");
    let at = |port| SocketAddress { host: "203.0.113.1".into(), port };
    (shop.read_write, shop.read_only) = (at(5432), Some(at(5433)));
    assert_eq!(rules(&shop), [between[0], "5432..=5433 198.51.100.0/24", between[1]]);
    shop.allow_list.clear();
    assert_eq!(rules(&shop), between, "an empty list");
}

#[tokio::test]
async fn a_machine_without_nodes_is_told_after_an_hour_unless_it_is_drained() {
    let (world, control) = opened().await;
    let app = &*control.app;
    control.await_success(&add_host(app).await.unwrap()).await.unwrap();
    let alerts = async || {
        mainstay_control::tasks::hosts::providers::check_unused_machines(app).await.unwrap();
        mainstay_store::alerts::all_open(&mut world.store().read().await.unwrap())
            .await
            .unwrap()
            .len()
    };
    assert_eq!(alerts().await, 0);
    let mut machine = services::hosts::providers::machines(app).await.unwrap().remove(0);
    machine.created_at = machine.created_at.plus_days(-1);
    let mut tx = app.store.begin_write().await.unwrap();
    mainstay_store::machines::put(&mut tx, &machine).await.unwrap();
    mainstay_store::commit(tx).await.unwrap();
    assert_eq!(alerts().await, 1);
    hosts::drain_host(call(app).await.unwrap(), machine.name).await.unwrap();
    assert_eq!(alerts().await, 0);
}
