//! A cluster whose data is lost is started without it.

use crate::loops::scenario::{Scenario, Shop, check_failed};
use async_trait::async_trait;
use mainstay_control::{
    App,
    ops::clusters::start_stop::start_empty,
    requests::clusters::{self, start_empty::start},
};
use mainstay_model::{OperationId, Result};
use mainstay_operations::Operation;
use mainstay_rpc::verbs::RemoveNode;
use mainstay_world::{Ack, ControlPlane, World, test_actor, topology};

#[derive(Clone)]
pub struct StartEmpty(pub Shop);

#[async_trait(?Send)]
impl Scenario for StartEmpty {
    fn kind(&self) -> &'static str {
        start_empty::StartEmpty::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await?;
        let app = &control.app;
        control
            .await_success(
                &clusters::stop(app, &test_actor(), &topology(app, "shop").await?.cluster).await?,
            )
            .await?;
        assert_eq!(self.submit(app).await.unwrap_err().code.as_str(), "has_data");
        let generation = app.runner.last_generation().await?;
        for node in topology(app, "shop").await?.nodes {
            app.agent
                .perform(
                    OperationId::new().as_str(),
                    generation,
                    &RemoveNode { node: node.id },
                    |_| {},
                )
                .await?;
        }
        Ok(())
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        start(app, &test_actor(), &topology(app, "shop").await?.cluster, Some("shop")).await
    }
    fn may_lose(&self, world: &World, ack: &Ack) -> bool {
        !world.is_live(ack)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let rows = world.rows(&topology(app, "shop").await?.primary()?.id);
        if succeeded && rows.iter().any(|row| row == "a") {
            check_failed(format!("not empty: {rows:?}"))
        } else {
            Ok(())
        }
    }
}
