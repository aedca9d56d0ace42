//! Opens the control plane of a data directory.

use super::{
    config::Config, control_plane_config::ControlPlaneConfig, data_dir::local_storage, network,
    pause_points::PausePoints, serving::ServedAgent, tls,
};
use mainstay_control::{
    App, AppDependencies, ControlOptions,
    plan::{clusters::plans_file, monitoring::certificate::Certificate},
    requests::hosts,
};
use mainstay_gateway::Authority;
use mainstay_model::Result;
use mainstay_operations::{RunnerOptions, SystemClock};
use mainstay_store::Store;
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
    sync::Arc,
};

/// Builds the control plane on `store` and this process's agent. It starts neither operations nor
/// background tasks. `listen` is the address that the API has bound, `certificate` is `None` for
/// plain HTTP, and `control_plane` is set if the store is or was in PostgreSQL.
pub(super) async fn open_app(
    config: &Config,
    data_dir: &Path,
    listen: SocketAddr,
    certificate: Option<Certificate>,
    store: Store,
    served_agent: &ServedAgent,
    control_plane: Option<&ControlPlaneConfig>,
) -> Result<Arc<App>> {
    let options = ControlOptions {
        dashboard_url: Some(
            config.public_url.clone().unwrap_or_else(|| local_url(listen, certificate.is_some())),
        ),
        certificate,
        ca_certificate: std::fs::read_to_string(Authority::certificate_file(&tls::authority_dir(
            data_dir,
        )))
        .ok(),
        endpoint_address: config.endpoint_address,
        shared_address: config.shared_address.clone(),
        wal_spool_bytes: config.log_spool_bytes,
        own_addresses: vec![listen],
        protects_by_default: config.protects_by_default,
        default_storage: local_storage(data_dir),
        default_storage_host: control_plane.and_then(ControlPlaneConfig::default_storage_host),
        other_host_dir: served_agent.other_host_dir.clone(),
        plans_file: Some(data_dir.join(plans_file::NAME)),
        self_backup_dir: Some(data_dir.join(mainstay_agent::SELF_BACKUP_DIR)),
        copy_retry_seconds: config.copy_again_after.into(),
        storage_roots: config.storage_roots.clone(),
        lease_ms: config.lease_ms,
        machine_timeout: config
            .machine_timeout
            .unwrap_or(ControlOptions::default().machine_timeout),
        external_etcd: config.etcd.clone(),
        standby_secret: control_plane
            .filter(|control_plane| control_plane.shared.url.is_some())
            .map(|control_plane| control_plane.own.shared.clone()),
        ..ControlOptions::default()
    };
    let agent = mainstay_rpc::AgentClient::local(served_agent.socket.clone())?;
    let notifiers = Arc::new(mainstay_notifiers::OpenNotifiers);
    let providers = Arc::new(mainstay_providers::OpenProviders);
    let ssh = Arc::new(mainstay_providers::OpenSsh);
    let clock = Arc::new(SystemClock);
    let mut runner_options = RunnerOptions::default();
    if let Some(dir) = &config.pause_dir {
        runner_options.faults = Arc::new(PausePoints(dir.clone()));
    }
    let parts =
        AppDependencies { store, agent, clock, options, runner_options, notifiers, providers, ssh };
    let app = App::open(parts).await?;
    hosts::open(
        &app,
        Arc::new(network::Hosts {
            data_dir: data_dir.into(),
            endpoint_names: config.shared_address.names(),
        }),
        config.host_address,
        config.host_listen_address,
    )
    .await?;
    // A claim is the rank of this control plane, by which it notices that another one has replaced
    // it.
    hosts::claims::enforce_stored_claim(&app, served_agent.claims.clone()).await?;
    Ok(app)
}

/// Returns the URL at which this machine reaches the server.
pub(super) fn local_url(address: SocketAddr, tls: bool) -> String {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    format!("{}://{}", if tls { "https" } else { "http" }, SocketAddr::new(ip, address.port()))
}
