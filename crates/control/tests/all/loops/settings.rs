//! Changing a cluster's configuration: engine settings, allow list, TLS, endpoint, pooling and
//! password. Also recovery keys.

use crate::loops::{
    backups::oldest,
    clusters::State,
    scenario::{Scenario, Shop, check_failed},
};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    ops::{
        clusters::{configure, move_endpoint, rotate_password, set_allow_list, set_tls},
        restores::set_recovery_keys::SetRecoveryKeys,
    },
    requests::{clusters, people::projects, restores::recovery_keys},
    services::{self, backups},
};
use mainstay_drivers::storage::RepositoryKeys;
use mainstay_model::{OperationId, Result, Secret};
use mainstay_operations::Operation;
use mainstay_rpc::verbs::CheckKey;
use mainstay_world::{
    ControlPlane, World, allow_only, call, change_password, cluster, project, start, test_actor,
    topology,
};
use std::sync::{Arc, Mutex};

#[derive(Clone)]
pub struct Configure(pub Shop);

#[async_trait(?Send)]
impl Scenario for Configure {
    fn kind(&self) -> &'static str {
        configure::Configure::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let (cluster, _) = self.0.open(world, control).await?;
        let before = [("pages".to_string(), Some("50".to_string()))].into();
        control
            .await_success(
                &clusters::configure(&control.app, &test_actor(), &cluster, before).await?,
            )
            .await
            .map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let changes =
            [("pages".to_string(), None), ("shelves".to_string(), Some("20".to_string()))].into();
        clusters::configure(app, &test_actor(), &cluster(app, "shop").await?, changes).await
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        // What needs a restart is not in the file before: a server that crashes comes back as it
        // was.
        let wanted = if succeeded { "" } else { "pages = 50\n" };
        for node in topology(app, "shop").await?.nodes {
            let file =
                world.fakes.data_dir().join("nodes").join(node.id.as_str()).join("run/fake.conf");
            let has = std::fs::read_to_string(file)?;
            if has != wanted {
                return check_failed(format!("{} has {has:?}", node.name));
            }
        }
        Ok(())
    }
}

#[derive(Clone)]
pub struct SetAllowList(pub Shop, pub State);

#[async_trait(?Send)]
impl Scenario for SetAllowList {
    fn kind(&self) -> &'static str {
        set_allow_list::SetAllowList::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let (cluster, _) = self.0.open(world, control).await?;
        control.await_success(&allow_only(&control.app, &cluster, &["10.0.0.0/8"]).await?).await?;
        if self.1 == State::Stopped {
            control
                .await_success(&clusters::stop(&control.app, &test_actor(), &cluster).await?)
                .await?;
        }
        Ok(())
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let list = &["127.0.0.0/8", "10.1.0.0/16"];
        allow_only(app, &cluster(app, "shop").await?, list).await
    }
}

#[derive(Clone)]
pub struct RequireTls(pub Shop);

#[async_trait(?Send)]
impl Scenario for RequireTls {
    fn kind(&self) -> &'static str {
        set_tls::SetTls::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let request = dto::SetTls { require_tls: true };
        start(clusters::tls::set_tls(call(app).await?, "shop".into(), request)).await
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let shop = cluster(app, "shop").await?;
        let saved = shop.setup.require_tls;
        let applied = world.fakes.endpoint.routes()[&shop.id].require_tls;
        if saved == succeeded && applied == succeeded {
            Ok(())
        } else {
            check_failed(format!("required TLS: saved {saved}, applied {applied}"))
        }
    }
}

/// Deployed when endpoints were opened elsewhere.
#[derive(Clone)]
pub struct MoveEndpoint(pub Shop);

const ELSEWHERE: &str = "192.0.2.9";

#[async_trait(?Send)]
impl Scenario for MoveEndpoint {
    fn kind(&self) -> &'static str {
        move_endpoint::MoveEndpoint::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let (cluster, _) = self.0.open(world, control).await?;
        let cluster = clusters::update_switches(&control.app, &cluster, |c| {
            c.read_write.host = ELSEWHERE.into()
        })
        .await?;
        // Which has the gateway told.
        control
            .await_success(&allow_only(&control.app, &cluster, &["127.0.0.0/8"]).await?)
            .await
            .map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        start(clusters::endpoint::move_endpoint(call(app).await?, "shop".into())).await
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let shop = cluster(app, "shop").await?;
        let told = world.fakes.endpoint.routes()[&shop.id].read_write.listen.clone();
        match (shop.read_write.host == ELSEWHERE) == succeeded || told != shop.read_write {
            true => {
                check_failed(format!("it is at {}, the gateway listens at {told}", shop.read_write))
            }
            false => Ok(()),
        }
    }
}

/// The fake engines have no pooler to turn on.
#[derive(Clone)]
pub struct PoolingOff(pub Shop);

#[async_trait(?Send)]
impl Scenario for PoolingOff {
    fn kind(&self) -> &'static str {
        mainstay_control::ops::clusters::set_pooling::SetPooling::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        use mainstay_model::{
            cluster::SocketAddress,
            pooling::{PoolMode, PooledRoute, Pooling},
        };
        let (cluster, _) = self.0.open(world, control).await?;
        let [listen, pooler, pooler_upstream] =
            [1, 2, 3].map(|port| SocketAddress { port, ..cluster.read_write.clone() });
        let pooling = Pooling {
            mode: PoolMode::Session,
            size: 5,
            route: PooledRoute { listen, pooler, pooler_upstream },
        };
        let cluster =
            clusters::update_switches(&control.app, &cluster, |c| c.setup.pooling = Some(pooling))
                .await?;
        // Which has the gateway told.
        control
            .await_success(&allow_only(&control.app, &cluster, &["127.0.0.0/8"]).await?)
            .await
            .map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let off = dto::SetPooling::default();
        start(clusters::pooling::set_pooling(call(app).await?, "shop".into(), off)).await
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let shop = cluster(app, "shop").await?;
        let is_off = [
            shop.setup.pooling.is_none(),
            world.fakes.endpoint.routes()[&shop.id].pooled.is_none(),
        ];
        if is_off == [succeeded; 2] {
            Ok(())
        } else {
            check_failed(format!("off in the store and in the gateway: {is_off:?}"))
        }
    }
}

/// The fake engines have no extra endpoint to turn on.
#[derive(Clone)]
pub struct ExtraEndpointOff(pub Shop);

#[async_trait(?Send)]
impl Scenario for ExtraEndpointOff {
    fn kind(&self) -> &'static str {
        mainstay_control::ops::clusters::set_extra_endpoint::SetExtraEndpoint::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let (cluster, _) = self.0.open(world, control).await?;
        let cluster =
            clusters::update_switches(&control.app, &cluster, |c| c.setup.extra_port = Some(1))
                .await?;
        // A new allow-list sends the route to the gateway.
        let list = &["127.0.0.0/8"];
        let operation = allow_only(&control.app, &cluster, list).await?;
        control.await_success(&operation).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let off = dto::SetExtraEndpoint { enabled: false };
        start(clusters::extra_endpoint::set_extra_endpoint(call(app).await?, "shop".into(), off))
            .await
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let shop = cluster(app, "shop").await?;
        let is_off = [
            shop.setup.extra_port.is_none(),
            world.fakes.endpoint.routes()[&shop.id].extra.is_none(),
        ];
        if is_off == [succeeded; 2] {
            Ok(())
        } else {
            check_failed(format!("off in the store and in the gateway: {is_off:?}"))
        }
    }
}

/// Remembers the password from before.
#[derive(Clone)]
pub struct Rotate(pub Shop, pub Arc<Mutex<String>>);

#[async_trait(?Send)]
impl Scenario for Rotate {
    fn kind(&self) -> &'static str {
        rotate_password::Rotate::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await?;
        *self.1.lock().unwrap() =
            topology(&control.app, "shop").await?.accounts.user.password.reveal().into();
        Ok(())
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        change_password(app, &cluster(app, "shop").await?).await
    }
    /// That today's password opens the primary is true of every world.
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let shop = topology(app, "shop").await?;
        let before = self.1.lock().unwrap().clone();
        for node in &shop.nodes {
            let opens = |password: &str| {
                world.fakes.engine(self.0.engine).log_in(
                    &node.id,
                    &shop.accounts.user.user,
                    password,
                )
            };
            if opens(&before)? == succeeded || !opens(shop.accounts.user.password.reveal())? {
                return check_failed(format!(
                    "the old password opens {} {}, the new one {}",
                    node.name,
                    opens(&before)?,
                    !succeeded
                ));
            }
        }
        Ok(())
    }
}

/// The first recovery key replaced, with one beside it.
#[derive(Clone)]
pub struct Keys(pub Shop);

/// Whether the key alone opens the cluster's repository.
async fn opens(app: &App, key: &Secret) -> Result<bool> {
    let (mut repository, _) = backups::good_copy(app, &oldest(app).await?, None).await?;
    repository.keys = RepositoryKeys { own: key.clone(), recovery: vec![] };
    match app.agent.call(&CheckKey { repository }).await {
        Ok(_) => Ok(true),
        Err(e) if e.code == "wrong_key" => Ok(false),
        Err(e) => Err(e),
    }
}

#[async_trait(?Send)]
impl Scenario for Keys {
    fn kind(&self) -> &'static str {
        SetRecoveryKeys::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await?;
        let request = dto::AddRecoveryKey { name: "safe".into() };
        let added =
            recovery_keys::add_recovery_key(call(&control.app).await?, "default".into(), request)
                .await?;
        control.await_success(&OperationId::parse(&added.operation).unwrap()).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let project = project(app).await?;
        let old = projects::recovery_key(app, &project.id).await?;
        let mut tx = app.store.begin_write().await?;
        mainstay_store::kv::put(&mut tx, "test/old-key", old.reveal()).await?;
        mainstay_store::commit(tx).await?;
        let rotated =
            recovery_keys::rotate_recovery_key(call(app).await?, "default".into()).await?;
        Ok(OperationId::parse(&rotated.operation).unwrap())
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        let project = project(app).await?.id;
        let old = mainstay_store::kv::get(&mut *app.store.read().await?, "test/old-key")
            .await?
            .unwrap_or_default();
        let mut all = vec![];
        for key in services::restores::recovery_keys::all(app, &project).await? {
            all.push(opens(app, &key).await?);
        }
        let view = recovery_keys::list_recovery_keys(call(app).await?, "default".into()).await?;
        let old = opens(app, &Secret::new(old)).await?;
        let wrongly = match succeeded {
            true => all != [true, true] || old || !view.in_place,
            // What was done of it stays done; that it is not everywhere is known.
            false => !all[1] || view.in_place,
        };
        if wrongly {
            check_failed(format!(
                "keys open {all:?}, the old one {old}, in place {}",
                view.in_place
            ))
        } else {
            Ok(())
        }
    }
}
