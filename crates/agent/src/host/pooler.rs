//! This host's connection pooler of a cluster: a process like an engine, which outlives the agent.
//! It runs only while the gateway has its ports.

use crate::{
    agent::{Agent, CallContext},
    host::{
        files::{blocking, create_dir_with_mode},
        users::Runs,
    },
    node::volumes::remove_tree,
};
use mainstay_drivers::{
    pooler::Pooler,
    progress::Progress,
    runtime::{InstanceId, InstanceSpec, InstanceState},
};
use mainstay_model::{ClusterId, Error, ErrorCode, Result, Secret, cluster::SocketAddress};
use mainstay_rpc::verbs::{CheckPooler, Done, EnsurePooler, GetPoolerUsers};
use std::{path::PathBuf, time::Duration};
use tokio::{net::TcpStream, time::sleep};

/// What the IDs of their instances begin with.
pub const POOLER: &str = "pooler-";
const STARTS_WITHIN_MS: u64 = 5000;

fn instance(cluster: &ClusterId) -> InstanceId {
    InstanceId(format!("{POOLER}{cluster}"))
}

impl Agent {
    fn pooler(&self, engine: &str) -> Result<&dyn Pooler> {
        let engine = self.engine(engine)?;
        engine.capabilities().pooler.ok_or_else(|| {
            Error::conflict(
                ErrorCode::NoPooler,
                format!("{} has no connection pooling in Mainstay", engine.info().title),
            )
        })
    }

    pub(crate) fn pooler_dir(&self, cluster: &ClusterId) -> PathBuf {
        self.config.data_dir.join("poolers").join(cluster.as_str())
    }

    pub(crate) async fn check_pooler(&self, verb: CheckPooler, _: &CallContext) -> Result<Done> {
        self.pooler(&verb.engine)?.find_program(&self.config.engine_dirs).map(|_| Done {})
    }

    pub(crate) async fn get_pooler_users(
        &self,
        verb: GetPoolerUsers,
        _: &CallContext,
    ) -> Result<Secret> {
        self.pooler(&verb.plan.engine)?.read_users(&self.node(&verb.plan).await?).await
    }

    pub(crate) async fn ensure_pooler(
        &self,
        verb: EnsurePooler,
        context: &CallContext,
    ) -> Result<Done> {
        let id = instance(&verb.cluster);
        let dir = self.pooler_dir(&verb.cluster);
        let runtime = &self.config.runtime;
        let _lock = self.locks.hold(id.0.clone(), &context.progress).await?;
        let status = self.config.endpoint.route_statuses().await?.remove(verb.cluster.as_str());
        if !status
            .is_some_and(|status| status.listens.contains(&verb.pooling.route.pooler_upstream))
        {
            let message = "the gateway has no pooled port yet; if this lasts after an upgrade of Mainstay, run `mainstay host replace-gateway`";
            return Err(Error::conflict(ErrorCode::NoPooledRoute, message));
        }
        let pooler = self.pooler(&verb.engine)?;
        let shared = self.installed(self.engine(&verb.engine)?.as_ref(), &verb.version).await?.user;
        let program = pooler.find_program(&self.config.engine_dirs)?;
        let mut files = pooler.config_files(&dir, &verb.pooling, verb.users.as_ref());
        let all = self.config.data_dir.join("poolers");
        let files = blocking(move || {
            files.retain(|file| {
                mainstay_drivers::files::read(&file.path).ok().as_ref() != Some(&file.content)
            });
            create_dir_with_mode(&all, 0o711).map(|()| files)
        });
        let changed = files.await?;
        let runs = runtime.inspect(&id).await?.state == InstanceState::Running;
        if runs && changed.is_empty() {
            return Ok(Done {});
        }
        let user = self.pooler_user(&verb.cluster, shared, runs).await?;
        runtime.put_dir(user.as_deref(), &dir, 0o700).await?;
        runtime.put_files(user.as_deref(), changed).await?;
        if runs {
            return runtime.reload(&id).await.map(|()| Done {});
        }
        let spec = pooler.instance_spec(
            program,
            &dir,
            user,
            self.config.data_dir.join(format!("agent/{id}.log")),
        );
        runtime
            .ensure_running(
                &id,
                &InstanceSpec { sandbox: self.sandbox(), ..spec }.with_access(&dir),
            )
            .await?;
        match listens(&verb.pooling.route.pooler).await {
            true => Ok(Done {}),
            false => Err(Error::failed(
                ErrorCode::PoolerDown,
                format!("the pooler does not start: {}", runtime.logs(&id, 1).await?.concat()),
            )),
        }
    }

    /// One that an earlier version started keeps the package's user until it starts again.
    async fn pooler_user(
        &self,
        cluster: &ClusterId,
        shared: Option<String>,
        runs: bool,
    ) -> Result<Option<String>> {
        let dir = self.pooler_dir(cluster);
        let Some(shared) =
            self.replaceable(shared.as_deref()).filter(|shared| !(runs && shared.owns(&dir)))
        else {
            return Ok(shared);
        };
        let owner = match self.create_user(cluster, Runs::Pooler).await {
            // Clients depend on this pooler, and it has never had another user.
            Err(e) if shared.owns(&dir) => {
                tracing::warn!("the pooler of {cluster} keeps the user {}: {e}", shared.name());
                shared
            }
            created => created?,
        };
        self.allow_user(cluster, &owner).await;
        blocking(move || owner.take(&dir).map(|()| Some(owner.name().into()))).await
    }

    pub(crate) async fn remove_pooler(&self, cluster: &ClusterId) -> Result<()> {
        let id = instance(cluster);
        let dir = self.pooler_dir(cluster);
        if !dir.exists() {
            return Ok(());
        }
        let _lock = self.locks.hold(id.0.clone(), &Progress::default()).await?;
        self.config.runtime.remove(&id).await?;
        let log = self.config.data_dir.join(format!("agent/{id}.log"));
        blocking(move || {
            crate::host::files::remove_file(&log)
                .and_then(|()| if dir.exists() { remove_tree(&dir) } else { Ok(()) })
        })
        .await?;
        self.delete_users(cluster, &[Runs::Pooler]).await
    }
}

async fn listens(at: &SocketAddress) -> bool {
    for _ in 0..STARTS_WITHIN_MS / 20 {
        if TcpStream::connect((at.host.as_str(), at.port)).await.is_ok() {
            return true;
        }
        sleep(Duration::from_millis(20)).await;
    }
    false
}
