//! `mainstay host take-over`

use crate::{
    exit::{Exit, Failure, Outcome},
    output::note,
    session::Session,
};
use mainstay_api_types::{Confirm, routes};
use mainstay_drivers::wait::Wait;
use mainstay_model::fleet::HostStatus;
use std::time::Duration;

const RESTART_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) async fn run(session: &Session) -> Outcome<()> {
    let hosts = session.list(routes::list_hosts()).await?;
    let first = hosts
        .into_iter()
        .find(|host| host.first)
        .ok_or_else(|| Failure::new(Exit::Failed, "the server names no first host"))?;
    note(format!(
        "the Mainstay on {} takes the hosts and storages back, and the other Mainstay stops changing them. Settings of the other Mainstay, \
         and writes to the databases on its machine, are not carried over",
        first.name
    ));
    session.confirm_without_plan(&first.name).await?;
    let request = routes::take_over(&Confirm { confirm: Some(first.name.clone()) });
    session.send_or_describe(request, "make this Mainstay lead again").await?;
    let mut wait = Wait::new(RESTART_TIMEOUT, POLL_INTERVAL);
    while wait.tick().await {
        // The status of the first host is unknown until Mainstay has restarted.
        let current = session.client.send(&routes::show_host(&first.id)).await.ok();
        let has_restarted = |status: HostStatus| status != HostStatus::Unknown;
        if let Some(host) = current.filter(|host| host.status.known().is_some_and(has_restarted)) {
            note("this Mainstay leads again; check its backups with `mainstay doctor`");
            return session.show(&host);
        }
    }
    Err(Failure::new(
        Exit::Unreachable,
        "Mainstay restarts to take over, and does not lead yet; see its log and `mainstay status`",
    ))
}
