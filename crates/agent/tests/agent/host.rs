//! A test agent in its own async runtime, so that it can be killed like a process: its tasks are
//! dropped at their next await, while the fakes around it keep running.

use mainstay_agent::{Agent, AgentConfig};
use mainstay_drivers::runtime::InstanceId;
use mainstay_model::{ClusterId, Error, Result};
use mainstay_rpc::{AgentClient as Client, Verb};
use mainstay_testkit::FakeWorld;
use std::{
    sync::Arc,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

pub struct Host {
    pub world: FakeWorld,
    pub cluster: ClusterId,
    pub engine_user: Option<String>,
    process: Option<tokio::runtime::Runtime>,
    client: Option<Client>,
    agent: Option<Arc<Agent>>,
}

static SOCKET_COUNT: AtomicU64 = AtomicU64::new(0);

impl Host {
    pub async fn new() -> Host {
        let mut host = Host::stopped();
        host.start().await.unwrap();
        host
    }

    pub fn stopped() -> Host {
        let world = FakeWorld::new();
        Host {
            world,
            cluster: ClusterId::new(),
            engine_user: None,
            process: None,
            client: None,
            agent: None,
        }
    }

    fn config(&self) -> AgentConfig {
        AgentConfig {
            data_dir: self.world.data_dir(),
            engines: self.world.engines(),
            runtime: self.world.runtime.clone(),
            storages: self.world.storages.clone(),
            endpoint: self.world.endpoint.clone(),
            sealer: Arc::new(mainstay_testkit::FakeSealer),
            sockets_root: self.world.sockets_root(),
            engine_dirs: vec![],
            catalogue: Default::default(),
            engine_user: self.engine_user.clone(),
            clock: mainstay_testkit::now,
            version: "0.0.0".into(),
            stall: AgentConfig::STALL,
        }
    }

    /// Starts an agent on the world's data directory.
    pub async fn start(&mut self) -> Result<()> {
        let process = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        let socket = self
            .world
            .scratch()
            .join(format!("{}.sock", SOCKET_COUNT.fetch_add(1, Ordering::Relaxed)));
        let config = self.config();
        let opened = process
            .spawn(async move { Agent::open(config).await })
            .await
            .map_err(Error::internal)?;
        self.process = Some(process);
        let agent = opened?;
        self.agent = Some(agent.clone());
        let serving = socket.clone();
        self.process.as_ref().unwrap().spawn(async move {
            mainstay_rpc::serve(&serving, agent, std::future::pending()).await
        });
        while tokio::net::UnixStream::connect(&socket).await.is_err() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        self.client = Some(Client::local(socket)?);
        Ok(())
    }

    /// Kills the agent, like `kill -9`.
    pub async fn kill(&mut self) {
        self.agent = None;
        self.client = None;
        if let Some(process) = self.process.take() {
            let end = move || process.shutdown_timeout(Duration::from_millis(300));
            tokio::task::spawn_blocking(end).await.unwrap();
        }
    }

    pub fn agent(&self) -> &Arc<Agent> {
        self.agent.as_ref().unwrap()
    }

    pub fn client(&self) -> Client {
        self.client.clone().unwrap()
    }

    /// Performs a verb at generation 1.
    pub async fn perform<V: Verb>(&self, verb: V) -> Result<V::Reply> {
        self.perform_at(1, verb).await
    }

    pub async fn perform_at<V: Verb>(&self, generation: i64, verb: V) -> Result<V::Reply> {
        self.client().perform("op", generation, &verb, |_| {}).await
    }

    /// Performs a verb that must fail, and returns its error.
    pub async fn expect_error<V: Verb>(&self, verb: V) -> Error {
        match self.perform(verb).await {
            Err(e) => e,
            Ok(_) => panic!("{} succeeded", V::NAME),
        }
    }

    pub fn is_running(&self, id: impl std::fmt::Display) -> bool {
        self.world.runtime.processes().get(&InstanceId(id.to_string())).is_some_and(|p| p.runs())
    }

    /// Returns the IDs of the instances that run next to a node's data.
    pub fn isolated_instances(&self) -> Vec<String> {
        self.world
            .runtime
            .processes()
            .into_keys()
            .map(|id| id.0)
            .filter(|id| id.contains('.'))
            .collect()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if let Some(process) = self.process.take() {
            process.shutdown_background();
        }
    }
}
