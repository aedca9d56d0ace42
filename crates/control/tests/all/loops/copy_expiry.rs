//! Copies of clusters that expire.

use crate::loops::object_lock::ShiftedClock;
use mainstay_control::requests::{
    clusters::{
        self, copy_expiry,
        test_copies::{self, NewCopy},
    },
    restores::{self, RestoreRequest, recycle_bin},
};
use mainstay_model::cluster::Cluster;
use mainstay_world::{ControlPlane, World, call, cluster, start, test_actor};
use std::sync::{Arc, atomic::Ordering};

const HOUR: i64 = 3600;
const DAY: i64 = 86_400;

struct Scene {
    control: ControlPlane,
    world: World,
    clock: Arc<ShiftedClock>,
    shop: Cluster,
}

impl Scene {
    async fn new() -> Scene {
        let world = World::new().await.unwrap();
        let clock = Arc::new(ShiftedClock::default());
        world.set_clock(clock.clone());
        let control = world.start_control().await.unwrap();
        world.clients.set_idle(true);
        let shop = control.deploy("shop", "ledger", 0).await.unwrap();
        control.back_up(&shop).await.unwrap();
        Scene { control, world, clock, shop }
    }

    async fn copy(&self, name: &str, days: i64) -> Cluster {
        let new =
            NewCopy { name: name.into(), lifetime_seconds: Some(days * DAY), ..NewCopy::default() };
        let (_, operation) =
            Box::pin(test_copies::create(&self.control.app, &test_actor(), &self.shop, &new))
                .await
                .unwrap();
        self.control.await_success(&operation).await.unwrap();
        cluster(&self.control.app, name).await.unwrap()
    }

    /// Lets the days and the hour of grace pass, and returns the names of the clusters that are
    /// left.
    async fn after(&self, days: i64) -> Vec<String> {
        self.after_jump(days * DAY).await;
        self.after_jump(HOUR).await
    }

    async fn after_jump(&self, seconds: i64) -> Vec<String> {
        let app = &self.control.app;
        self.clock.0.fetch_add(seconds, Ordering::SeqCst);
        self.control.run_task("expire_copies").await.unwrap();
        let active =
            mainstay_operations::OperationFilter { active_only: true, ..Default::default() };
        for operation in app.runner.list(active, None, 100).await.unwrap().items {
            self.control.await_success(&operation.id).await.unwrap();
        }
        self.control.run_task("prune_history").await.unwrap();
        let left = mainstay_store::clusters::all_alive(&mut app.store.read().await.unwrap())
            .await
            .unwrap();
        left.iter().map(|cluster| cluster.name.to_string()).collect()
    }

    /// Counts the rows of each table. The newest operations are always kept, so those are left out.
    async fn rows(&self) -> Vec<(String, i64)> {
        let pool = self.control.app.store.pool();
        let sql = "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'operation%' ORDER BY name";
        let tables: Vec<String> = sqlx::query_scalar(sql).fetch_all(pool).await.unwrap();
        let mut counts = vec![];
        for table in tables {
            let count: i64 =
                sqlx::query_scalar(sqlx::AssertSqlSafe(format!("SELECT count(*) FROM {table}")))
                    .fetch_one(pool)
                    .await
                    .unwrap();
            counts.push((table, count));
        }
        counts
    }
}

#[tokio::test]
async fn a_clock_that_is_wrong_for_a_while_deletes_nothing() {
    let s = Scene::new().await;
    s.copy("young", 7).await;
    for seconds in [30 * DAY, HOUR / 2, -30 * DAY, DAY] {
        assert_eq!(s.after_jump(seconds).await, ["shop", "young"]);
    }
    s.control.close().await;
}

#[tokio::test]
async fn expiry_survives_a_restart_and_can_be_changed() {
    let mut s = Scene::new().await;
    s.copy("due", 1).await;
    let repeated = s.copy("repeated", 1).await;
    assert_eq!(s.copy("repeated", 3).await.id, repeated.id);
    s.copy("repeated", 1).await;
    copy_expiry::set(&s.control.app, &s.copy("kept", 1).await, None).await.unwrap();
    assert_eq!(s.copy("kept", 1).await.expires_at(), None);
    let protected =
        clusters::update_switches(&s.control.app, &s.copy("protected", 1).await, |row| {
            row.protected = true
        })
        .await
        .unwrap();
    assert_eq!(
        copy_expiry::set(&s.control.app, &s.shop, Some(1)).await.unwrap_err().code,
        "no_copy"
    );

    s.control.stop().await;
    s.control = s.world.start_control().await.unwrap();
    assert_eq!(s.after(2).await, ["shop", "repeated", "kept", "protected"]);
    clusters::update_switches(&s.control.app, &protected, |row| row.protected = false)
        .await
        .unwrap();
    assert_eq!(s.after(2).await, ["shop", "kept"]);
    s.control.close().await;
}

#[tokio::test]
async fn what_is_restored_from_a_copy_does_not_expire() {
    let s = Scene::new().await;
    let app = &s.control.app;
    let project = &s.shop.project;
    let backup = Some(s.control.back_up(&s.copy("first", 1).await).await.unwrap().id.to_string());
    s.copy("second", 1).await;
    let into_expiring = RestoreRequest {
        backup: backup.clone(),
        to: Some("second".into()),
        ..RestoreRequest::default()
    };
    assert!(
        restores::plan(app, project, &into_expiring)
            .await
            .unwrap_err()
            .message
            .contains("will be deleted")
    );
    let request =
        RestoreRequest { backup, new: Some("restored".into()), ..RestoreRequest::default() };
    let hash = restores::plan(app, project, &request).await.unwrap().hash;
    s.control
        .await_success(
            &restores::run(app, &test_actor(), project, &request, &hash).await.unwrap().1,
        )
        .await
        .unwrap();
    s.after(2).await;
    assert_eq!(s.after(2).await, ["shop", "restored"]);

    let call = call(app).await.unwrap();
    let undelete = recycle_bin::undelete_cluster(call, "first".into(), Default::default());
    s.control.await_success(&start(undelete).await.unwrap()).await.unwrap();
    assert_eq!(s.after(2).await, ["shop", "first", "restored"]);
    s.control.close().await;
}

#[tokio::test]
async fn expired_copies_leave_no_rows() {
    let s = Scene::new().await;
    let mut counts = vec![];
    for round in 0..2 {
        for number in 0..3 {
            s.copy(&format!("pr-{round}-{number}"), 1).await;
        }
        for days in [2, 2, 91, 1, 1] {
            assert_eq!(s.after(days).await, ["shop"]);
        }
        counts.push(s.rows().await);
    }
    assert_eq!(counts[0], counts[1]);
    s.control.close().await;
}
