//! The control plane's high availability: Mainstay's own database in the *system cluster*, on three
//! of its hosts, which are standbys. The requests only record the wish. The task
//! `high_availability` and the server's process carry it out.

pub mod database;
pub mod status;
pub mod turn_on;

use crate::{
    App,
    plan::{clusters::windows, hosts::high_availability::NodeFacts},
    requests::{
        call::{Call, Reply},
        clusters::view::{last_maintenance, maintenance_window},
    },
    services::hosts::{
        self,
        system_cluster::{self, Phase, SystemCluster},
    },
};
use mainstay_api_types as dto;
use mainstay_model::{ActionKind, Error, ErrorCode, Result, build::plain_version, node::NodeRole};
use mainstay_store as store;

pub async fn show_high_availability(call: Call) -> Result<dto::HighAvailability> {
    let view = status::show(&call.app).await?;
    let host_view = |node: &NodeFacts| {
        let host = node.host.clone()?;
        let role = if node.is_primary { NodeRole::Primary } else { NodeRole::Replica };
        Some(dto::HighAvailabilityHost {
            leads: host == view.leader,
            host,
            role: role.into(),
            problem: node.problem().map(Into::into),
        })
    };
    let hosts = view.nodes.iter().filter_map(host_view).collect();
    let cluster = view.cluster.as_ref();
    Ok(dto::HighAvailability {
        state: view.state.into(),
        ready: view.is_ready,
        sentence: view.sentence.text,
        actions: view.sentence.actions,
        failure: view.failure,
        moves_to: view.moves_to,
        hosts,
        version: cluster.map(|cluster| plain_version(&cluster.version).into()),
        maintenance_window: cluster.and_then(|cluster| {
            maintenance_window(cluster, windows::upcoming(cluster, call.app.now()))
        }),
        last_maintenance: cluster.and_then(last_maintenance),
    })
}

pub async fn change_high_availability(
    call: Call,
    request: dto::ChangeHighAvailability,
) -> Result<Reply> {
    call.on("control_plane", "high_availability", "high availability");
    let dto::ChangeHighAvailability { enabled, window, time_zone } = request;
    let change = (window.is_some() || time_zone.is_some()).then_some(dto::SetMaintenanceWindow {
        window,
        time_zone,
        auto_upgrade: Some(true),
        weekly_restart: None,
    });
    let warnings = match enabled {
        true => turn_on::run(&call.app, &call.actor, change.as_ref()).await?,
        false if change.is_some() => {
            return Err(Error::invalid("window", "a window needs high availability to be on"));
        }
        false => turn_off(&call.app).await.map(|()| vec![])?,
    };
    Ok(Reply::data(show_high_availability(call).await?)?.warn(warnings))
}

/// Has the database moved back to a file, on the host that has the storage `local`.
async fn turn_off(app: &App) -> Result<()> {
    let Some(record) = system_cluster::load(app).await? else {
        return turn_on::require_database_in_file(app);
    };
    let home = hosts::all(app).await?.into_iter().find(|host| host.id == record.home);
    if let Some(home) =
        home.filter(|home| app.agent.is_unreachable(home.id_unless_first().as_ref()))
    {
        let remove = ActionKind::RemoveGoneHost.target(&home.name);
        let why = format!(
            "Mainstay's database returns to host {}, which does not answer; start it, or if it is \
             permanently lost, run {remove}",
            home.name
        );
        return Err(Error::conflict(ErrorCode::HostUnreachable, why).with_action(remove));
    }
    let mut tx = app.store.begin_write().await?;
    system_cluster::set_failure(&mut tx, None).await?;
    match system_cluster::read(&mut tx).await? {
        Some(record) if record.has_database() => {
            SystemCluster { phase: Phase::Leaving, ..record }.save(&mut tx).await?;
        }
        Some(record) if record.phase == Phase::Preparing => {
            system_cluster::give_up(&mut tx).await?
        }
        _ => {}
    }
    store::commit(tx).await
}
