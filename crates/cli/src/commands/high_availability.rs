//! `mainstay control-plane ha …`

use crate::{
    args::high_availability::{HaVerb, Verb},
    exit::{Exit, Failure, Outcome},
    output::{Show, clean, grid, note, text_or_dash, variant_name, yes_no},
    session::Session,
};
use mainstay_api_types::{ChangeHighAvailability, HighAvailability, routes};
use mainstay_drivers::wait::Wait;
use mainstay_model::{Error, fleet::HighAvailabilityState as State};
use std::time::Duration;

/// How long the state may stay the same, or the server be away.
const TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) async fn run(session: &Session, verb: Verb) -> Outcome<()> {
    match verb {
        Verb::Ha(HaVerb::Show) => session.get_and_show(routes::show_high_availability()).await,
        Verb::Ha(HaVerb::On { window, time_zone }) => {
            change(session, ChangeHighAvailability { enabled: true, window, time_zone }).await
        }
        Verb::Ha(HaVerb::Off) => {
            let off = ChangeHighAvailability { enabled: false, window: None, time_zone: None };
            change(session, off).await
        }
        Verb::Rescue => Err(Error::internal("the binary runs a rescue itself").into()),
    }
}

async fn change(session: &Session, change: ChangeHighAvailability) -> Outcome<()> {
    let enabled = change.enabled;
    let request = routes::change_high_availability(&change);
    let action = match enabled {
        true => "move Mainstay's database to a PostgreSQL cluster on three hosts",
        false => "move Mainstay's database back to a file",
    };
    let begun = session.send_or_plan(request, action).await?;
    // A standby loses its access to the API when high availability ends.
    let loses_access = !enabled && session.client.is_of_leader();
    let leader = begun.hosts.iter().find(|host| host.leads).map(|host| &host.host);
    if let Some(host) = begun.moves_to.as_ref().or(leader.filter(|_| loses_access)) {
        note(format!(
            "the control plane will run on host {}; follow it there with `mainstay control-plane ha show`",
            clean(host)
        ));
    }
    if session.common.no_wait || begun.moves_to.is_some() || loses_access {
        return session.show(&begun);
    }
    session.show(&wait_for_change(session, begun, enabled).await?)
}

/// Prints the steps until the change has ended. The server restarts on the way.
async fn wait_for_change(
    session: &Session,
    mut current: HighAvailability,
    enabled: bool,
) -> Outcome<HighAvailability> {
    let mut wait = Wait::new(TIMEOUT, POLL_INTERVAL);
    let mut printed = String::new();
    // If high availability was on already, `ha on` does not wait until the standbys are ready.
    let was_on = current.state.known() == Some(State::On);
    loop {
        if let Some(failure) = current.failure {
            return Err(Failure::new(Exit::Failed, clean(&failure)));
        }
        let is_done = match enabled {
            true => was_on || current.ready,
            false => current.state.known() == Some(State::Off),
        };
        if is_done {
            return Ok(current);
        }
        let step = match current.state.known() {
            Some(State::On) => "waiting for the standbys",
            _ => &current.sentence,
        };
        if step != printed {
            note(clean(step));
            printed = step.into();
            wait.reset();
        }
        if !wait.tick().await {
            let why = format!(
                "the change has not ended yet, and continues: {}. Follow it with `mainstay \
                 control-plane ha show`",
                clean(&current.sentence)
            );
            return Err(Failure::new(Exit::TimedOut, why));
        }
        // The server restarts during the change, so a failed request is only repeated.
        current = session.client.send(&routes::show_high_availability()).await.unwrap_or(current);
    }
}

impl Show for HighAvailability {
    fn to_text(&self) -> String {
        let host_cells = |host: &mainstay_api_types::HighAvailabilityHost| {
            let problem = text_or_dash(&host.problem);
            vec![host.host.clone(), yes_no(host.leads), variant_name(&host.role), problem]
        };
        let header = ["host", "leads", "database", "problem"];
        let hosts =
            (!self.hosts.is_empty()).then(|| grid(&header, self.hosts.iter().map(host_cells)));
        let failure = self.failure.as_ref().map(|failure| format!("last change: {failure}"));
        let patches = self.version.as_ref().map(|version| {
            let window = self.maintenance_window.as_ref();
            let window = window.map(|at| format!(", patched {} ({})", at.window, at.time_zone));
            let last = self.last_maintenance.as_ref();
            let last = last.map(|last| format!("; last window: {}", last.sentence));
            let [window, last] = [window, last].map(Option::unwrap_or_default);
            clean(&format!("PostgreSQL {version}{window}{last}"))
        });
        let parts = [Some(clean(&self.sentence)), failure.as_deref().map(clean), hosts, patches];
        parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
    }
}
