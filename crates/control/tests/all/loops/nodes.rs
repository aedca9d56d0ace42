//! Adding, removing, restarting, moving, promoting and resyncing nodes.

use crate::loops::scenario::{Scenario, Shop, check_failed};
use async_trait::async_trait;
use mainstay_control::{
    App,
    ops::{
        clusters::start_stop::restart_node::RestartNode,
        nodes::{
            add_node::AddNode,
            move_node,
            promote::{self, forced},
            remove_node::RemoveNode,
            resync, resync_node,
        },
        submit,
    },
    requests::nodes,
};
use mainstay_drivers::rewind::UNVERIFIED_FILE;
use mainstay_model::{NodeId, OperationId, Result, backup::BackupKind};
use mainstay_operations::{LockMode, Operation};
use mainstay_world::{Ack, ControlPlane, World, add_node, cluster, test_actor, topology};

#[derive(Clone)]
pub struct Add(pub Shop);

#[async_trait(?Send)]
impl Scenario for Add {
    fn kind(&self) -> &'static str {
        AddNode::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        add_node(app, &cluster(app, "shop").await?).await
    }
}

#[derive(Clone)]
pub struct Remove(pub Shop);

#[async_trait(?Send)]
impl Scenario for Remove {
    fn kind(&self) -> &'static str {
        RemoveNode::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        nodes::remove(app, &test_actor(), &cluster(app, "shop").await?, "shop-2", Some("shop-2"))
            .await
    }
}

#[derive(Clone)]
pub struct Restart(pub Shop, pub &'static str);

#[async_trait(?Send)]
impl Scenario for Restart {
    fn kind(&self) -> &'static str {
        RestartNode::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        nodes::reboot(app, &test_actor(), &cluster(app, "shop").await?, self.1).await
    }
}

#[derive(Clone)]
pub struct Promote(pub Shop);

#[async_trait(?Send)]
impl Scenario for Promote {
    fn kind(&self) -> &'static str {
        promote::Promote::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        nodes::promote(
            app,
            &test_actor(),
            &cluster(app, "shop").await?,
            "shop-2",
            false,
            Some("shop-2"),
        )
        .await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::Promotion)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let primary = topology(app, "shop").await?.primary()?.name.clone();
        let wanted = if succeeded { "shop-2" } else { "shop-1" };
        let made = world
            .backups()
            .await?
            .iter()
            .filter(|b| b.kind == BackupKind::Promotion && b.is_good())
            .count();
        if primary != wanted || made != usize::from(succeeded) {
            let all = world.backups().await?;
            return check_failed(format!(
                "{primary} leads, with {made} good backups after the promotion: {all:?}"
            ));
        }
        Ok(())
    }
}

/// To the same host, as there is only one.
#[derive(Clone)]
pub struct Move(pub Shop);

#[async_trait(?Send)]
impl Scenario for Move {
    fn kind(&self) -> &'static str {
        move_node::MoveNode::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let shop = topology(app, "shop").await?;
        let cluster = &shop.cluster;
        let primary = shop.primary()?.id.clone();
        let moves = vec![move_node::Move { old: primary.clone(), new: NodeId::new(), to: None }];
        let mode = cluster.mode;
        let default_port = cluster.read_write.port;
        let state = move_node::State {
            cluster: cluster.id.clone(),
            moves,
            primary,
            mode,
            had_read_only: false,
            default_port,
            allows_data_loss: false,
            moves_only_replicas: false,
        };
        app.runner
            .submit(submit::submission::<move_node::MoveNode>(
                &state,
                Some(submit::subject(cluster)),
                LockMode::Exclusive,
                "test",
            )?)
            .await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::Promotion)
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        let names: Vec<String> =
            topology(app, "shop").await?.nodes.into_iter().map(|node| node.name).collect();
        if names == [if succeeded { "shop-2" } else { "shop-1" }] {
            Ok(())
        } else {
            check_failed(format!("the nodes are {names:?}"))
        }
    }
}

/// Unlike a user's request, it also replaces a primary that is healthy.
pub async fn force_promotion(app: &App, node: &str) -> Result<OperationId> {
    let shop = topology(app, "shop").await?;
    let state =
        forced::State::new(&shop.cluster.id, &nodes::find(&shop, node)?.id, &shop.primary()?.id);
    let subject = Some(submit::subject(&shop.cluster));
    app.runner
        .submit(submit::submission::<forced::ForcePromote>(
            &state,
            subject,
            LockMode::Exclusive,
            "test",
        )?)
        .await
}

/// The primary is there, and is taken for one that is not: what is undone must leave it as it was.
#[derive(Clone)]
pub struct Force(pub Shop);

#[async_trait(?Send)]
impl Scenario for Force {
    fn kind(&self) -> &'static str {
        forced::ForcePromote::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        force_promotion(app, "shop-2").await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::Promotion)
    }
    fn may_lose(&self, world: &World, ack: &Ack) -> bool {
        !world.is_live(ack)
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        let shop = topology(app, "shop").await?;
        let primary = shop.primary()?.name.as_str();
        let wanted = if succeeded { "shop-2" } else { "shop-1" };
        let fenced = nodes::find(&shop, "shop-1")?.is_fenced();
        if primary != wanted || fenced != succeeded {
            return check_failed(format!("{primary} leads, and shop-1 is fenced: {fenced}"));
        }
        Ok(())
    }
}

#[derive(Clone)]
pub struct Resync(pub Shop);

#[async_trait(?Send)]
impl Scenario for Resync {
    fn kind(&self) -> &'static str {
        resync::Resync::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        nodes::resync(app, &test_actor(), &cluster(app, "shop").await?, &[], Some("shop")).await
    }
}

/// A former primary is rewound. Whatever fails, it ends as a replica or stays fenced.
#[derive(Clone)]
pub struct Rewind(pub Shop);

#[async_trait(?Send)]
impl Scenario for Rewind {
    fn kind(&self) -> &'static str {
        resync_node::ResyncNode::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await?;
        control.await_success(&Force(self.0).submit(&control.app).await?).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let shop = topology(app, "shop").await?;
        let state = resync_node::State {
            rewinds: true,
            ..resync_node::State::new(&shop.cluster.id, &nodes::find(&shop, "shop-1")?.id)
        };
        let subject = Some(submit::subject(&shop.cluster));
        app.runner
            .submit(submit::submission::<resync_node::ResyncNode>(
                &state,
                subject,
                LockMode::Exclusive,
                "test",
            )?)
            .await
    }
    /// A fenced node keeps rewound data, which has another role, no slots and the mark that it is
    /// unverified. Its rows are still compared.
    fn comparable(&self, snapshot: String) -> String {
        match snapshot.contains("Some(Fenced)") {
            true => snapshot
                .replace("replica of shop-2", "primary")
                .replace(r#"slots ["shop-2"]"#, "slots []")
                .replace(&format!("path data/nodes/nd1/data/{UNVERIFIED_FILE}\n"), ""),
            false => snapshot,
        }
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        let is_fenced = nodes::find(&topology(app, "shop").await?, "shop-1")?.is_fenced();
        if is_fenced == succeeded {
            check_failed(format!("shop-1 is fenced: {is_fenced}"))
        } else {
            Ok(())
        }
    }
}

#[derive(Clone)]
pub struct ResyncNode(pub Shop);

#[async_trait(?Send)]
impl Scenario for ResyncNode {
    fn kind(&self) -> &'static str {
        resync_node::ResyncNode::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let shop = topology(app, "shop").await?;
        let state = resync_node::State::new(&shop.cluster.id, &nodes::find(&shop, "shop-2")?.id);
        let subject = Some(submit::subject(&shop.cluster));
        app.runner
            .submit(submit::submission::<resync_node::ResyncNode>(
                &state,
                subject,
                LockMode::Exclusive,
                "test",
            )?)
            .await
    }
}
