//! Every request on each fake engine either succeeds or is refused before an operation starts. A
//! request that an engine does not support never leaves the cluster locked.

use crate::loops::scenario::Shop;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    requests::{
        backups, clusters, nodes,
        restores::{self, RestoreRequest},
    },
};
use mainstay_model::{ErrorKind, OperationId, Result, cluster::Cluster};
use mainstay_operations::{ExecutionStatus, OperationFilter};
use mainstay_world::{
    World, add_node, await_end, change_password, cluster, kept_backup, set_pitr, test_actor,
};

const VERBS: [&str; 14] = [
    "pitr off",
    "pitr on",
    "restore to a moment",
    "pitr off again",
    "back up",
    "rotate",
    "configure",
    "promote",
    "reboot",
    "add node",
    "resync",
    "restart",
    "stop",
    "start",
];

/// Submits the request that `verb` names, and returns its operation.
async fn submit_verb(app: &App, verb: &str, shop: &Cluster) -> Result<OperationId> {
    let by = test_actor();
    match verb {
        "pitr on" => {
            set_pitr(app, shop, &dto::SetPointInTime { on: true, ..Default::default() }).await
        }
        "pitr off" | "pitr off again" => set_pitr(app, shop, &dto::SetPointInTime::default()).await,
        "restore to a moment" => {
            let to = Some("shop".into());
            let until = Some(app.now().to_string());
            let request = RestoreRequest {
                to,
                until,
                from_cluster: Some("shop".into()),
                ..RestoreRequest::default()
            };
            let hash = restores::plan(app, &shop.project, &request).await?.hash;
            let request = RestoreRequest { confirm: Some("shop".into()), ..request };
            Ok(restores::run(app, &by, &shop.project, &request, &hash).await?.1)
        }
        "back up" => Ok(backups::create(app, &by, shop, kept_backup()).await?.1),
        "rotate" => change_password(app, shop).await,
        "configure" => {
            clusters::configure(
                app,
                &by,
                shop,
                [("pages".to_string(), Some("7".to_string()))].into(),
            )
            .await
        }
        "promote" => nodes::promote(app, &by, shop, "shop-2", false, Some("shop-2")).await,
        "reboot" => nodes::reboot(app, &by, shop, "shop-1").await,
        "add node" => add_node(app, shop).await,
        "resync" => nodes::resync(app, &by, shop, &[], Some("shop")).await,
        "restart" => clusters::restart(app, &by, shop).await,
        "stop" => clusters::stop(app, &by, shop).await,
        "start" => clusters::start(app, &by, shop).await,
        other => unreachable!("{other}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_verb_on_every_engine_is_done_or_refused() {
    for engine in ["memo", "ledger"] {
        let world = World::new().await.unwrap();
        let control = world.start_control().await.unwrap();
        Shop { engine, replicas: 1 }.open(&world, &control).await.unwrap();
        for verb in VERBS {
            let shop = cluster(&control.app, "shop").await.unwrap();
            match submit_verb(&control.app, verb, &shop).await {
                Ok(id) => {
                    let end = await_end(&control.app.runner, &id).await.unwrap();
                    assert_eq!(end.status, ExecutionStatus::Succeeded, "{engine}, {verb}: {end:?}");
                }
                Err(e) => assert!(
                    matches!(
                        e.kind,
                        ErrorKind::Conflict | ErrorKind::Invalid | ErrorKind::NotFound
                    ),
                    "{engine}, {verb}: {e:?}"
                ),
            }
            let filter = OperationFilter {
                cluster_key: Some(shop.id.to_string()),
                active_only: true,
                ..OperationFilter::default()
            };
            let left = control.app.runner.list(filter, None, 10).await.unwrap().items;
            assert!(left.is_empty(), "{engine}, {verb}: {left:?}");
        }
        control.close().await;
    }
}
