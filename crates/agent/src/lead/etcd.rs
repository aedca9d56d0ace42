//! Runs this host's member of etcd. Like an engine, it is a process that outlives the agent. It
//! uses mutual TLS with the host's own certificate. Its data is never backed up, as an old leader
//! key is worse than none.

use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
    lead::state::Setup,
    node::volumes::remove_tree,
};
use mainstay_drivers::runtime::{InstanceId, InstanceSpec, InstanceState, Signal, StopMode};
use mainstay_gateway::Identity;
use mainstay_model::{
    Error, ErrorCode, Result, build,
    fleet::HOST_COMMON_NAME,
    leader::{ETCD_PEER_PORT, ETCD_PORT},
};
use mainstay_rpc::verbs::{Done, RestartEtcd};
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

const ETCD_INSTANCE_ID: &str = "etcd";

impl Agent {
    /// Finds the program of etcd: in the directories of unpacked packages, on the machine, or in a
    /// build.
    pub(crate) fn etcd_program(&self) -> Option<PathBuf> {
        let unpacked = self.config.engine_dirs.iter().map(|dir| dir.join("usr/bin/etcd"));
        // Builds come last, oldest first, so that installing one for clusters does not change the
        // program of a member.
        let mut builds = self.installed_builds();
        builds.sort_by(|a, b| build::compare_versions(&a.version, &b.version));
        let builds = builds.iter().map(|build| self.installs.home(build).join("usr/bin/etcd"));
        unpacked
            .chain(["/usr/local/bin/etcd".into(), "/usr/bin/etcd".into()])
            .chain(builds)
            .find(|program| program.is_file())
    }

    /// Whether this host is a member of etcd, with the program from this directory.
    pub(crate) fn runs_etcd_from(&self, dir: &Path) -> bool {
        let setup = self.failover.setup.lock().clone();
        let is_member =
            setup.own.as_ref().is_some_and(|own_host| setup.coordination.etcd.contains(own_host));
        is_member && self.etcd_program().is_some_and(|program| program.starts_with(dir))
    }

    /// Starts etcd if this host is a member, and removes it otherwise.
    pub(crate) async fn reconcile_etcd(&self) -> Result<()> {
        let setup = self.failover.setup.lock().clone();
        let id = InstanceId(ETCD_INSTANCE_ID.into());
        if !setup.own.as_ref().is_some_and(|own_host| setup.coordination.etcd.contains(own_host)) {
            return self.remove_etcd().await;
        }
        // A machine that lacks this host's address may be a clone of the host. It has the member's
        // name and data, and would vote in its place.
        if self.config.runtime.inspect(&id).await?.state != InstanceState::Running
            && self.missing_address().is_none()
        {
            let identity = Identity::of(&self.config.data_dir);
            let removed = setup.coordination.removed.clone();
            let revocation_list = blocking(move || identity.revoke(&removed)).await?;
            let pid = self
                .config
                .runtime
                .ensure_running(&id, &self.etcd_spec(&setup, revocation_list)?)
                .await?
                .pid;
            if let Some(etcd_pid) = pid.and_then(rustix::process::Pid::from_raw) {
                mainstay_drivers::priority::favour_session(etcd_pid);
            }
        }
        Ok(())
    }

    pub(crate) async fn is_etcd_outdated(&self) -> bool {
        let id = InstanceId(ETCD_INSTANCE_ID.into());
        self.config.runtime.replaced_files(&id).await.is_ok_and(|files| !files.is_empty())
    }

    /// A member that is asked to stop first hands its leadership of etcd to another one.
    pub(crate) async fn restart_etcd(&self, _: RestartEtcd, _: &CallContext) -> Result<Done> {
        let _lock = self.failover.setup_lock.lock().await;
        if self.is_etcd_outdated().await {
            let id = InstanceId(ETCD_INSTANCE_ID.into());
            self.config.runtime.stop(&id, StopMode::Graceful).await?;
        }
        self.reconcile_etcd().await.map(|()| Done {})
    }

    /// Stops etcd, which closes its connections. [`Agent::reconcile_etcd`] starts it again.
    pub(crate) async fn stop_etcd(&self) -> Result<()> {
        self.config.runtime.stop(&InstanceId(ETCD_INSTANCE_ID.into()), StopMode::Kill).await
    }

    /// Stops etcd, and deletes its data.
    pub(crate) async fn remove_etcd(&self) -> Result<()> {
        self.stop_etcd().await?;
        let data = self.etcd_data_dir();
        blocking(move || if data.exists() { remove_tree(&data) } else { Ok(()) }).await
    }

    fn etcd_data_dir(&self) -> PathBuf {
        self.config.data_dir.join("agent/etcd")
    }

    /// Builds the command line of this host's member. The data directory and the cluster's token
    /// include the incarnation, a number that grows each time etcd is rebuilt, so that no old data
    /// is used.
    fn etcd_spec(
        &self,
        Setup { own: own_host, coordination, .. }: &Setup,
        revocation_list: Option<PathBuf>,
    ) -> Result<InstanceSpec> {
        let url = |host, port| {
            coordination
                .hosts
                .get(host)
                .map(|ip| format!("https://{}", SocketAddr::new(*ip, port)))
                .unwrap_or_default()
        };
        let own_host = own_host.as_ref().ok_or_else(|| Error::internal("this host has no ID"))?;
        let initial_cluster: Vec<String> = coordination
            .etcd
            .iter()
            .map(|host| format!("{host}={}", url(host, ETCD_PEER_PORT)))
            .collect();
        let mut args = vec![
            format!("--name={own_host}"),
            format!("--data-dir={}/{}", self.etcd_data_dir().display(), coordination.incarnation),
            format!("--initial-cluster={}", initial_cluster.join(",")),
            format!("--initial-cluster-token=mainstay-{}", coordination.incarnation),
        ];
        for (side, advertise, port) in
            [("client", "advertise", ETCD_PORT), ("peer", "initial-advertise", ETCD_PEER_PORT)]
        {
            let listen = coordination.listen.map_or_else(
                || url(own_host, port),
                |ip| format!("https://{}", SocketAddr::new(ip, port)),
            );
            args.extend([
                format!("--listen-{side}-urls={listen}"),
                format!("--{advertise}-{side}-urls={}", url(own_host, port)),
            ]);
        }
        let [chain, key, ca] =
            Identity::of(&self.config.data_dir).files().map(|file| file.display().to_string());
        for side in ["", "peer-"] {
            args.extend([
                format!("--{side}cert-file={chain}"),
                format!("--{side}key-file={key}"),
                format!("--{side}trusted-ca-file={ca}"),
            ]);
            args.push(format!("--{side}client-cert-auth"));
        }
        // Engines hold certificates of the same CA for the addresses of hosts, so the common name
        // is checked too. The check also applies to the members that this one calls.
        args.push(format!("--peer-cert-allowed-cn={HOST_COMMON_NAME}"));
        args.extend(revocation_list.iter().flat_map(|file| {
            ["client", "peer"].map(|side| format!("--{side}-crl-file={}", file.display()))
        }));
        let fixed = "--auto-compaction-mode=periodic --auto-compaction-retention=10m --pre-vote --logger=zap --log-level=error";
        args.extend(fixed.split(' ').map(String::from));
        Ok(InstanceSpec {
            program: self.etcd_program().ok_or_else(|| {
                Error::conflict(
                    ErrorCode::NoEtcd,
                    "etcd is not installed; `mainstay engine show etcd` says how to install it",
                )
            })?,
            args,
            env: Default::default(),
            working_dir: self.config.data_dir.clone(),
            user: None,
            log_file: self.config.data_dir.join("agent/etcd.log"),
            stop_signal: Signal::Term,
            grace: Duration::from_secs(2),
            restarts: 0,
            offline: false,
            background: false,
            lock_files: vec![],
            slow_log_file: None,
            sandbox: None,
        })
    }
}
