//! After any two failures, the remedies alone bring a cluster back, and lose only the writes that
//! they announced.
//!
//! A seed chooses an operation, the steps at which two failures happen, and what the operator
//! decides. `MAINSTAY_SEED` is the first seed, and `MAINSTAY_REMEDY_SEEDS` says how many run for
//! each topology: 25, or 625 with `make soak`.

mod failures;
mod operator;

use crate::loops::{nodes::force_promotion, rewinds::damaged_page, seeded_random::SeededRandom};
use failures::Failure;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    requests::{
        self,
        clusters::{self, create},
        nodes,
        restores::{self, RestoreRequest},
    },
    tasks::clusters::keep_running,
};
use mainstay_model::{
    Error, OperationId, Result,
    backup::Backup,
    cluster::{Cluster, ClusterMode},
};
use mainstay_testkit::fake_engine::voters::VOTES;
use mainstay_world::{
    ControlPlane, Saved, World, add_node, await_end, change_password, cluster, cluster_request,
    kept_backup, project, test_actor, topology,
};
use operator::Operator;
use std::{sync::Arc, time::Duration};

const SEEDS: u64 = 25;
/// The requests that delete the data of a node, and accept no loss.
const RESYNC: usize = 3;
const REMOVE: usize = 5;

#[derive(Debug, Clone, Copy)]
struct Shape {
    engine: &'static str,
    replicas: u32,
    is_multi_primary: bool,
    votes: bool,
    /// Whether `shop-2` was rewound and is not verified yet. Half of the seeds damage it.
    is_rewound: bool,
}

const fn replicated(engine: &'static str, replicas: u32) -> Shape {
    Shape { engine, replicas, is_multi_primary: false, votes: false, is_rewound: false }
}

macro_rules! shapes {
    ($($name:ident: $shape:expr;)*) => {$(
        #[tokio::test]
        async fn $name() {
            all_seeds($shape).await;
        }
    )*};
}

shapes! {
    one_node_in_memory: replicated("memo", 0);
    one_node_with_wal: replicated("ledger", 0);
    two_nodes_in_memory: replicated("memo", 1);
    two_nodes_with_wal: replicated("ledger", 1);
    three_nodes_in_memory: replicated("memo", 2);
    three_nodes_with_wal: replicated("ledger", 2);
    two_nodes_after_a_rewind: Shape { is_rewound: true, ..replicated("ledger", 1) };
    three_nodes_after_a_rewind: Shape { is_rewound: true, ..replicated("ledger", 2) };
    three_primaries: Shape { is_multi_primary: true, ..replicated("memo", 2) };
    three_voters: Shape { is_multi_primary: true, votes: true, ..replicated("memo", 2) };
}

async fn all_seeds(shape: Shape) {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let first = number("MAINSTAY_SEED").unwrap_or(1);
    let seeds = first
        ..first
            + number("MAINSTAY_REMEDY_SEEDS").unwrap_or(if mainstay_testkit::soaks() {
                625
            } else {
                SEEDS
            });
    let (world, saved, backup) = prepare(shape).await.unwrap();
    let mut failed = vec![];
    for seed in seeds {
        world.reset_to(&saved).await.unwrap();
        world.hosts.reconnect_all();
        world.fakes.faults.switch(VOTES, shape.votes);
        // Shapes with the same seed get different stories.
        let salt = u64::from(shape.replicas) * 8
            + shape.engine.len() as u64 * 64
            + u64::from(shape.is_multi_primary)
            + u64::from(shape.votes)
            + u64::from(shape.is_rewound) * 4;
        let mut operator = Operator::new(&world, SeededRandom(seed * 1000 + salt)).await.unwrap();
        if shape.is_rewound && seed.is_multiple_of(2) {
            let nodes = topology(operator.app(), "shop").await.unwrap().nodes;
            std::fs::write(damaged_page(&world, &nodes[1]), "").unwrap();
            operator.failures.record("shop-2 has a damaged page".into());
        }
        let outcome = play(&mut operator, &backup).await;
        let log = operator.finish().await;
        failed.extend(
            outcome.err().map(|e| format!("MAINSTAY_SEED={seed}: {e}\n  {}", log.join("\n  "))),
        );
    }
    assert!(failed.is_empty(), "{} seeds failed\n{}", failed.len(), failed.join("\n"));
}

#[tokio::test]
async fn a_replica_that_missed_an_abandoned_rotation_gets_the_password_when_it_returns() {
    let (world, saved, _) = prepare(replicated("memo", 1)).await.unwrap();
    world.reset_to(&saved).await.unwrap();
    let control = world.start_control().await.unwrap();
    let app = &control.app;
    let settle = async || {
        for task in ["hosts", "observe"] {
            control.run_task(task).await.unwrap();
        }
        keep_running::once(app).await.unwrap();
        let shop = cluster(app, "shop").await.unwrap();
        if let Some(start) = app.runner.lock_holder(shop.id.as_str()).await.unwrap() {
            control.await_success(&start.id).await.unwrap();
        }
    };
    settle().await;
    // The step fails and so does its undo, which leaves the new password stored.
    world.fakes.faults.fail("engine.accounts", 20, Error::failed("broken".into(), "it is broken"));
    let shop = cluster(app, "shop").await.unwrap();
    let rotation = change_password(app, &shop).await.unwrap();
    await_end(&app.runner, &rotation).await.unwrap();
    world.fakes.faults.clear();
    app.runner.abandon(&rotation, "test").await.unwrap();

    let topology = topology(app, "shop").await.unwrap();
    let replica = topology.replicas().next().unwrap();
    let user = &topology.accounts.user;
    let engine = world.fakes.engine("memo");
    let password_works = || engine.log_in(&replica.id, &user.user, user.password.reveal()).unwrap();
    world.hosts.silence(replica.host.as_ref().unwrap());
    settle().await;
    assert!(!password_works());

    world.hosts.reconnect_all();
    settle().await;
    assert!(password_works());
    control.close().await;
}

/// A cluster with one node on each of several hosts, and a backup.
async fn prepare(shape: Shape) -> Result<(Arc<World>, Saved, Backup)> {
    let world = Arc::new(World::new().await?);
    world.fakes.faults.switch(VOTES, shape.votes);
    world.relay_storages().await?;
    let control = world.start_control().await?;
    crate::loops::machines::open(&world, &control.app).await?;
    let mut hosts = vec![];
    for number in 1..=shape.replicas + 1 {
        control.await_success(&crate::loops::machines::add_host(&control.app).await?).await?;
        hosts.push(format!("cloud-here-{number}"));
    }
    let mode = shape.is_multi_primary.then_some(ClusterMode::MultiPrimary);
    let new =
        dto::CreateCluster { hosts, mode, ..cluster_request("shop", shape.engine, shape.replicas) };
    control
        .await_success(
            &create::create(&control.app, &test_actor(), &project(&control.app).await?, new)
                .await?
                .1,
        )
        .await?;
    let shop = cluster(&control.app, "shop").await?;
    world.write(&shop, "a")?;
    let backup = control.back_up(&shop).await?;
    if shape.is_rewound {
        rewind_second_node(&control).await?;
    }
    control.close().await;
    *world.stall_timeout.lock() = Some(Duration::from_millis(300));
    let saved = world.save().await?;
    Ok((world, saved, backup))
}

/// `shop-1` is the primary again afterwards.
async fn rewind_second_node(control: &ControlPlane) -> Result<()> {
    let app = &control.app;
    let by = &test_actor();
    let shop = cluster(app, "shop").await?;
    control
        .await_success(&nodes::promote(app, by, &shop, "shop-2", false, Some("shop-2")).await?)
        .await?;
    control.await_success(&force_promotion(app, "shop-1").await?).await?;
    let shop = cluster(app, "shop").await?;
    control.await_success(&nodes::rebuild(app, by, &shop, &[], Some("shop"), true).await?).await?;
    assert!(!topology(app, "shop").await?.nodes[1].is_verified());
    Ok(())
}

async fn play(operator: &mut Operator, backup: &Backup) -> Result<()> {
    let nodes = topology(operator.app(), "shop").await?.nodes;
    let failures = [(); 2].map(|()| Failure::choose(&mut operator.random, &nodes, backup));
    let steps = [(); 2].map(|()| operator.random.below(16));
    operator.observe().await;
    operator.failures.arm(steps.into_iter().zip(failures).collect());
    if operator.random.one_in(3) {
        operator.inject_next("before the request").await?;
        operator.observe().await;
    }
    let shop = cluster(operator.app(), "shop").await?;
    let choice = operator.random.below(12);
    let intact = operator.intact_rows(&nodes);
    let injected = operator.failures.injected();
    if let Some(Ok(id)) = request(operator.app(), &shop, backup, choice).await {
        operator.run_to_end(&id).await?;
    }
    if [RESYNC, REMOVE].contains(&choice) && operator.failures.injected() == injected {
        operator.check_still_stored(&intact)?;
    }
    while operator.inject_next("between operations").await? {}
    operator.repair().await?;
    operator.check().await
}

/// `None` stands for no operation.
async fn request(
    app: &App,
    shop: &Cluster,
    backup: &Backup,
    choice: usize,
) -> Option<Result<OperationId>> {
    let by = &test_actor();
    Some(match choice {
        0 => clusters::restart(app, by, shop).await,
        1 => change_password(app, shop).await,
        2 => nodes::promote(app, by, shop, "shop-2", false, Some("shop-2")).await,
        RESYNC => nodes::resync(app, by, shop, &["shop-2".into()], Some("shop")).await,
        4 => add_node(app, shop).await,
        REMOVE => nodes::remove(app, by, shop, "shop-2", Some("shop-2")).await,
        6 => requests::backups::create(app, by, shop, kept_backup()).await.map(|(_, id)| id),
        7 | 8 => restore(app, shop, backup, choice == 8).await,
        9 => nodes::reboot(app, by, shop, "shop-1").await,
        _ => return None,
    })
}

async fn restore(app: &App, shop: &Cluster, backup: &Backup, delta: bool) -> Result<OperationId> {
    let backup = Some(backup.id.to_string());
    let name = Some(shop.name.to_string());
    let request = RestoreRequest {
        backup,
        to: name.clone(),
        confirm: name,
        delta,
        ..RestoreRequest::default()
    };
    let hash = restores::plan(app, &shop.project, &request).await?.hash;
    Ok(restores::run(app, &test_actor(), &shop.project, &request, &hash).await?.1)
}
