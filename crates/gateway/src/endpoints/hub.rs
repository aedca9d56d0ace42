//! All clusters of this gateway, and the order in which changes to them happen.
//!
//! A gateway that a newer one has replaced is *draining*: it keeps its open connections, but
//! listens nowhere and writes no files.

use super::listeners::Listeners;
use crate::{
    certificates::server::Certificates,
    routing::{
        cluster::Cluster, connection_log::ConnectionLog, policy::validate, state_file::SavedRoutes,
    },
    transport::tunnels::Network,
};
use mainstay_drivers::engine::Engine;
use mainstay_model::{
    ClusterId, Error, ErrorCode, Result, Time,
    connection::ConnectionReport,
    fleet::{TunnelConfig, TunnelProblems},
    route::{ClusterRoute, MovedSessions, PasswordVerifiers, RouteStatus},
};
use parking_lot::Mutex;
use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};
use tokio::{sync::Semaphore, task::spawn_blocking, time::sleep};

/// The longest wait for sessions to pause. It is below the timeout of a call.
const MAX_PAUSE_MS: u64 = 10_000;
/// A crash of the gateway or its host loses at most this much of the connection logs.
const SAVE_LOGS_INTERVAL: Duration = Duration::from_secs(300);

pub(crate) struct Hub {
    clusters: Mutex<BTreeMap<ClusterId, Arc<Listeners>>>,
    /// This lock serializes changes. Reads do not need it.
    saved: tokio::sync::Mutex<SavedRoutes>,
    /// Each session of any cluster holds one permit.
    permits: Arc<Semaphore>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) network: Arc<Network>,
    engines: Arc<[Arc<dyn Engine>]>,
    log_dir: PathBuf,
    clock: fn() -> Time,
}

impl Hub {
    pub(crate) fn new(
        saved: SavedRoutes,
        max_sessions: usize,
        certificates: Arc<Certificates>,
        network: Arc<Network>,
        engines: Vec<Arc<dyn Engine>>,
        log_dir: PathBuf,
        clock: fn() -> Time,
    ) -> Self {
        let permits = Arc::new(Semaphore::new(max_sessions.min(Semaphore::MAX_PERMITS)));
        Hub {
            clusters: Mutex::default(),
            saved: tokio::sync::Mutex::new(saved),
            permits,
            certificates,
            network,
            engines: engines.into(),
            log_dir,
            clock,
        }
    }

    /// Opens the endpoints of these routes, and the tunnels.
    pub(crate) async fn restore(&self, routes: Vec<ClusterRoute>) {
        for route in routes {
            self.open(route).await;
        }
        self.network.listen_now().await;
    }

    /// Opens the routes and tunnels of the replaced gateway.
    pub(crate) async fn inherit(
        &self,
        routes: Vec<ClusterRoute>,
        tunnels: TunnelConfig,
    ) -> Result<()> {
        routes.iter().try_for_each(validate)?;
        self.saved.lock().await.inherit(&routes);
        self.network.inherit(tunnels);
        self.restore(routes).await;
        Ok(())
    }

    pub(crate) fn routes(&self) -> Vec<ClusterRoute> {
        self.clusters.lock().values().map(|listeners| listeners.cluster.route()).collect()
    }

    /// Leaves addresses and files to the gateway that has replaced this one. Open connections
    /// continue. In a draining gateway, `listen` and `listen_now` close all listeners.
    pub(crate) async fn begin_draining(&self) {
        self.network.listening.begin_draining();
        let mut saved = self.saved.lock().await;
        saved.stop_writing();
        let clusters: Vec<_> = self.clusters.lock().values().cloned().collect();
        for listeners in clusters {
            listeners.listen().await;
        }
        self.network.listen_now().await;
    }

    /// Applies `route`. On return, the listeners match it, and every session that it does not admit
    /// has ended.
    pub(crate) async fn set(&self, route: ClusterRoute) -> Result<RouteStatus> {
        validate(&route)?;
        let cluster = self.change(route).await?;
        cluster.wait_for_old_sessions().await?;
        Ok(cluster.status())
    }

    /// Saves and activates the route, without waiting for old sessions. An unchanged route has no
    /// effect, and one of an older generation is refused.
    async fn change(&self, route: ClusterRoute) -> Result<Arc<Cluster>> {
        let mut saved = self.saved.lock().await;
        let Some(listeners) = self.find(&route.cluster) else {
            saved.put(&route).await?;
            return Ok(self.open(route).await);
        };
        let cluster = listeners.cluster.clone();
        let current = cluster.route();
        if current == route {
            return Ok(cluster);
        }
        if route.generation < current.generation {
            let message = format!(
                "generation {} of {} is older than {}, which is active",
                route.generation, current.cluster, current.generation
            );
            return Err(Error::conflict(ErrorCode::StaleGeneration, message));
        }
        saved.put(&route).await?;
        tracing::info!("{} is now controlled by generation {}", route.cluster, route.generation);
        cluster.publish(route, None);
        listeners.listen().await;
        Ok(cluster)
    }

    /// Applies the tunnel table, and moves the listeners if the floating address has changed.
    pub(crate) async fn set_tunnels(&self, table: TunnelConfig) -> Result<TunnelProblems> {
        let before = self.network.floating();
        let problems = self.network.set(table).await?;
        if self.network.floating() != before {
            let _no_changes = self.saved.lock().await;
            let clusters: Vec<_> = self.clusters.lock().values().cloned().collect();
            for listeners in clusters {
                listeners.listen().await;
            }
        }
        Ok(problems)
    }

    /// Removes a cluster and ends its sessions. An unknown cluster is not an error.
    pub(crate) async fn remove(&self, id: &ClusterId) -> Result<()> {
        let mut saved = self.saved.lock().await;
        saved.remove(id).await?;
        self.certificates.nodes.remove_cluster(id);
        let Some(listeners) = self.clusters.lock().remove(id) else { return Ok(()) };
        listeners.close().await;
        if !self.network.listening.is_draining() {
            listeners.cluster.log.delete();
        }
        drop(saved);
        tracing::info!("{id} is no longer served");
        listeners.cluster.wait_for_old_sessions().await
    }

    /// Makes the cluster's sessions leave the old primary, and waits at most `within_ms` for that.
    /// It is no error if some have not left by then. Routes can change during the wait.
    pub(crate) async fn pause_sessions(
        &self,
        id: &ClusterId,
        verifiers: PasswordVerifiers,
        within_ms: u64,
    ) -> Result<()> {
        let cluster =
            self.find(id).ok_or_else(|| Error::not_found("route", id.as_str()))?.cluster.clone();
        let no_changes = self.saved.lock().await;
        let pause = cluster.begin_pause(verifiers)?;
        drop(no_changes);
        cluster.wait_until_paused(&pause, Duration::from_millis(within_ms.min(MAX_PAUSE_MS))).await;
        let no_changes = self.saved.lock().await;
        cluster.end_pause(&pause);
        drop(no_changes);
        Ok(())
    }

    /// Returns the counts of the cluster's last pause, or `None` if it has had none.
    pub(crate) async fn moved_sessions(&self, id: &ClusterId) -> Option<MovedSessions> {
        Some(self.find(id)?.cluster.move_counts()?.result().await)
    }

    pub(crate) fn status(&self) -> BTreeMap<ClusterId, RouteStatus> {
        self.clusters
            .lock()
            .iter()
            .map(|(id, listeners)| (id.clone(), listeners.cluster.status()))
            .collect()
    }

    pub(crate) fn connections(&self, id: &ClusterId) -> ConnectionReport {
        let has_certificate = self.certificates.has_certificate();
        let tunnels = self.network.ends.items();
        let (open, log) = self
            .find(id)
            .map(|found| (found.cluster.connections.items(), found.cluster.log.entries()))
            .unwrap_or_default();
        let logins = self
            .find(id)
            .filter(|found| found.cluster.login_reader().is_some())
            .map(|found| found.cluster.log.logins());
        ConnectionReport { has_certificate, open, log, tunnels, logins }
    }

    /// Saves the connection logs for as long as it is polled.
    pub(crate) async fn keep_saving_logs(&self) {
        loop {
            sleep(SAVE_LOGS_INTERVAL).await;
            self.save_logs().await;
        }
    }

    pub(crate) async fn save_logs(&self) {
        let clusters: Vec<_> = self.clusters.lock().values().cloned().collect();
        self.save_logs_of(clusters).await;
    }

    /// Does nothing in a draining gateway, because the files belong to the serving one.
    async fn save_logs_of(&self, clusters: Vec<Arc<Listeners>>) {
        if self.network.listening.is_draining() {
            return;
        }
        if let Err(error) = spawn_blocking(move || {
            clusters.iter().for_each(|listeners| listeners.cluster.log.save())
        })
        .await
        {
            tracing::error!("the connection logs were not saved: {error}");
        }
    }

    /// Ends all sessions and listeners. The saved routes stay.
    pub(crate) async fn close(&self) {
        let _no_changes = self.saved.lock().await;
        let clusters = std::mem::take(&mut *self.clusters.lock());
        for listeners in clusters.values() {
            listeners.close().await;
        }
        for listeners in clusters.values() {
            if let Err(error) = listeners.cluster.wait_for_old_sessions().await {
                tracing::warn!("{error}");
            }
        }
        self.save_logs_of(clusters.into_values().collect()).await;
    }

    async fn open(&self, route: ClusterRoute) -> Arc<Cluster> {
        let id = route.cluster.clone();
        tracing::info!("{id} is served at {}", route.read_write.listen);
        let log = ConnectionLog::open(self.log_dir.join(format!("{id}.json")), self.clock);
        let cluster = Cluster::new(
            route,
            log,
            self.permits.clone(),
            self.certificates.clone(),
            self.network.clone(),
            self.engines.clone(),
        );
        let listeners = Listeners::new(cluster.clone());
        listeners.listen().await;
        self.clusters.lock().insert(id, Arc::new(listeners));
        cluster
    }

    fn find(&self, id: &ClusterId) -> Option<Arc<Listeners>> {
        self.clusters.lock().get(id).cloned()
    }
}
