//! Runs this host's connection pooler of a cluster. Like an engine, the pooler is a process that
//! outlives the agent. It runs only while the gateway listens on the pooled ports.

use crate::{
    agent::{Agent, CallContext},
    host::{
        files::{blocking, create_dir_with_mode},
        users::UserKind,
    },
    node::volumes::remove_tree,
};
use mainstay_drivers::{
    pooler::Pooler,
    progress::Progress,
    runtime::{InstanceId, InstanceSpec, InstanceState},
    wait::Wait,
};
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, Result, Secret, build::build_ids,
    cluster::SocketAddress,
};
use mainstay_rpc::verbs::{CheckPooler, Done, EnsurePooler, GetPoolerUsers};
use std::{path::PathBuf, time::Duration};
use tokio::net::TcpStream;

/// The prefix of the instance IDs of poolers.
pub const POOLER_ID_PREFIX: &str = "pooler-";
const START_TIMEOUT: Duration = Duration::from_secs(15);
const START_POLL_INTERVAL: Duration = Duration::from_millis(20);

fn pooler_id(cluster: &ClusterId) -> InstanceId {
    InstanceId(format!("{POOLER_ID_PREFIX}{cluster}"))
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
        self.pooler(&verb.engine)?.find_program(&self.engine_dirs()).map(|_| Done {})
    }

    pub(crate) async fn get_pooler_users(
        &self,
        verb: GetPoolerUsers,
        _: &CallContext,
    ) -> Result<Secret> {
        self.pooler(&verb.plan.engine)?.read_users(&self.node(&verb.plan).await?).await
    }

    /// Starts the cluster's pooler, or reloads it if its configuration files have changed. The
    /// gateway must listen on the pooled ports already.
    pub(crate) async fn ensure_pooler(
        &self,
        verb: EnsurePooler,
        context: &CallContext,
    ) -> Result<Done> {
        let id = pooler_id(&verb.cluster);
        let dir = self.pooler_dir(&verb.cluster);
        let runtime = &self.config.runtime;
        let _lock = self.locks.acquire(id.0.clone(), &context.progress).await?;
        let status = self.config.endpoint.route_statuses().await?.remove(verb.cluster.as_str());
        let has_pooled_port = status
            .is_some_and(|status| status.listens.contains(&verb.pooling.route.pooler_upstream));
        if !has_pooled_port {
            let replace = ActionKind::ReplaceGateway.action();
            let message = format!(
                "the gateway has no pooled port yet; if this lasts after an upgrade of Mainstay, run {replace}"
            );
            return Err(Error::conflict(ErrorCode::NoPooledRoute, message).with_action(replace));
        }
        let pooler = self.pooler(&verb.engine)?;
        let package_user =
            self.installed_engine(self.engine(&verb.engine)?.as_ref(), &verb.version).await?.user;
        // The program is searched first in the configured directories and the cluster's own builds,
        // then on the machine, and last in the other builds.
        let own_builds =
            build_ids(&verb.version).into_iter().filter_map(|id| self.find_build(id).ok());
        let homes = own_builds.map(|build| self.installs.home(&build));
        let preferred: Vec<PathBuf> =
            self.config.engine_dirs.iter().cloned().chain(homes).collect();
        let newest_first = || Vec::from_iter(self.engine_dirs().into_iter().rev());
        let program =
            pooler.find_program(&preferred).or_else(|_| pooler.find_program(&newest_first()))?;
        let mut files = pooler.config_files(&dir, &verb.pooling, verb.users.as_ref());
        let poolers_dir = self.config.data_dir.join("poolers");
        let finding_changed_files = blocking(move || {
            files.retain(|file| {
                mainstay_drivers::files::read(&file.path).ok().as_ref() != Some(&file.content)
            });
            create_dir_with_mode(&poolers_dir, 0o711).map(|()| files)
        });
        let changed = finding_changed_files.await?;
        let is_running = runtime.inspect(&id).await?.state == InstanceState::Running;
        if is_running && changed.is_empty() {
            return Ok(Done {});
        }
        let user = self.pooler_user(&verb.cluster, package_user, is_running).await?;
        runtime.put_dir(user.as_deref(), &dir, 0o700).await?;
        runtime.put_files(user.as_deref(), changed).await?;
        if is_running {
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
        match wait_until_listening(&verb.pooling.route.pooler).await {
            true => Ok(Done {}),
            false => Err(Error::failed(
                ErrorCode::PoolerDown,
                format!("the pooler does not start: {}", runtime.logs(&id, 1).await?.concat()),
            )),
        }
    }

    /// Returns the OS user of the pooler, and creates it if necessary. A pooler that an earlier
    /// version started keeps the package's user until it restarts.
    async fn pooler_user(
        &self,
        cluster: &ClusterId,
        package_user: Option<String>,
        is_running: bool,
    ) -> Result<Option<String>> {
        let dir = self.pooler_dir(cluster);
        let Some(package_user) = self
            .replaceable_package_user(package_user.as_deref())
            .filter(|package_user| !(is_running && package_user.owns(&dir)))
        else {
            return Ok(package_user);
        };
        let owner = match self.create_user(cluster, UserKind::Pooler).await {
            // Clients depend on this pooler, and it has never had another user.
            Err(e) if package_user.owns(&dir) => {
                tracing::warn!(
                    "the pooler of {cluster} keeps the user {}: {e}",
                    package_user.name()
                );
                package_user
            }
            created => created?,
        };
        self.allow_user_in_firewall(cluster, &owner).await;
        blocking(move || owner.take_ownership(&dir).map(|()| Some(owner.name().into()))).await
    }

    /// Stops the cluster's pooler, and deletes its files and its OS user. Does nothing if there is
    /// none.
    pub(crate) async fn remove_pooler(&self, cluster: &ClusterId) -> Result<()> {
        let id = pooler_id(cluster);
        let dir = self.pooler_dir(cluster);
        if !dir.exists() {
            return Ok(());
        }
        let _lock = self.locks.acquire(id.0.clone(), &Progress::default()).await?;
        self.config.runtime.remove(&id).await?;
        let log = self.config.data_dir.join(format!("agent/{id}.log"));
        blocking(move || {
            crate::host::files::remove_file(&log)
                .and_then(|()| if dir.exists() { remove_tree(&dir) } else { Ok(()) })
        })
        .await?;
        self.delete_users(cluster, &[UserKind::Pooler]).await
    }
}

/// Returns `false` if the pooler does not listen in time.
async fn wait_until_listening(address: &SocketAddress) -> bool {
    let mut wait = Wait::new(START_TIMEOUT, START_POLL_INTERVAL);
    while TcpStream::connect((address.host.as_str(), address.port)).await.is_err() {
        if !wait.tick().await {
            return false;
        }
    }
    true
}
