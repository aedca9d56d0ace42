//! `mainstay host take-over`

use crate::{
    exit::{Exit, Failure, Outcome},
    output::note,
    session::Session,
};
use mainstay_api_types::{Confirm, routes};
use mainstay_model::fleet::HostStatus;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const RESTARTS_WITHIN: Duration = Duration::from_secs(60);

pub(crate) async fn run(s: &Session) -> Outcome<()> {
    let hosts = s.list(routes::list_hosts()).await?;
    let first = hosts
        .into_iter()
        .find(|host| host.first)
        .ok_or_else(|| Failure::new(Exit::Failed, "the server names no first host"))?;
    note(format!(
        "the Mainstay on {} takes the hosts and storages back, and the other Mainstay stops changing them. Settings of the other Mainstay, \
         and writes to the databases on its machine, are not carried over",
        first.name
    ));
    s.confirm_shown(&first.name).await?;
    let ask = routes::take_over(&Confirm { confirm: Some(first.name.clone()) });
    if s.unchecked(ask, "make this Mainstay lead again").await?.is_none() {
        return Ok(());
    }
    let deadline = Instant::now() + RESTARTS_WITHIN;
    while Instant::now() < deadline {
        sleep(Duration::from_millis(500)).await;
        // The status of the first host is unknown until Mainstay has restarted.
        let shown = s.client.send(&routes::show_host(&first.id)).await.ok();
        if let Some(host) = shown.filter(|host| host.status != HostStatus::Unknown) {
            note("this Mainstay leads again; check its backups with `mainstay doctor`");
            return s.show(&host);
        }
    }
    Err(Failure::new(
        Exit::Unreachable,
        "Mainstay restarts to take over, and does not lead yet; see its log and `mainstay status`",
    ))
}
