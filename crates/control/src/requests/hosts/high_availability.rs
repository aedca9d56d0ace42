//! The control plane's high availability: Mainstay's own database in the *system cluster*, on three
//! of its hosts, which are standbys. The requests only record the wish. The task
//! `high_availability` and the server's process carry it out.

pub mod database;
pub mod status;
pub mod turn_on;

use crate::{
    App,
    services::hosts::{
        self,
        system_cluster::{self, Phase, SystemCluster},
    },
};
use mainstay_model::{ActionKind, Error, ErrorCode, Result};
use mainstay_store as store;

/// Has the database moved back to a file, on the host that had it unless that was removed.
pub async fn turn_off(app: &App) -> Result<()> {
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
