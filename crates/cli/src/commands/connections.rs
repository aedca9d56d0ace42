//! `mainstay cluster tls` and `mainstay cluster connections`

use crate::{
    args::connections::{Connections, Tls, TlsMode},
    exit::{Exit, Failure, Outcome},
    input,
    output::{Show, grid, local, note, or_dash, word, yes_no},
    session::Session,
};
use mainstay_api_types::{
    ClusterTls, ConnectionEntry, ConnectionLog, ConnectionOutcome, PlainTextClient, SetTls, routes,
};

pub(crate) async fn tls(s: &Session, a: Tls) -> Outcome {
    let name = &a.cluster.name;
    if let Some(mode) = a.mode {
        let ask = routes::set_tls(name, &SetTls { require_tls: mode == TlsMode::Require });
        if mode == TlsMode::Require {
            s.confirm_warned(&ask, name).await?;
        }
        if s.perform(ask).await?.is_none() {
            return Ok(Exit::Done);
        }
    }
    let state = s.get(routes::show_tls(name)).await?;
    s.show(&state)?;
    state.warnings.iter().for_each(|warning| note(format!("warning: {warning}")));
    if a.mode == Some(TlsMode::Require) && !state.enforced {
        let sentence = "the setting is saved, but not every host has confirmed it; a host that does not answer gets it when it is back";
        return Err(Failure::new(Exit::Failed, sentence));
    }
    Ok(Exit::Done)
}

pub(crate) async fn log(s: &Session, a: Connections) -> Outcome {
    let query = [
        ("address", a.address),
        ("refused", a.refused.then(|| "true".into())),
        ("lines", a.lines.map(|lines| lines.to_string())),
    ];
    let log = s
        .get(routes::show_connection_log(&a.cluster.name).with_query(&input::pairs(&query)))
        .await?;
    s.show(&log)?;
    log.warnings.iter().for_each(|warning| note(format!("warning: {warning}")));
    Ok(Exit::Done)
}

impl Show for ClusterTls {
    fn people(&self) -> String {
        let state = match (self.require_tls, self.enforced) {
            (true, true) => "TLS is required: every endpoint refuses clients without it",
            (true, false) => {
                "TLS is required, but not every host confirms that it refuses clients without it"
            }
            (false, _) => "TLS is optional: clients can connect without it",
        };
        if self.plain_text_clients.is_empty() {
            return format!("{state}\n\nno client without TLS is known, now or in the last 7 days");
        }
        let cells = |client: &PlainTextClient| {
            vec![
                client.address.to_string(),
                client.open.to_string(),
                or_dash(client.last_at, local),
            ]
        };
        let clients = grid(
            &["address", "open connections", "last accepted"],
            self.plain_text_clients.iter().map(cells),
        );
        format!("{state}\n\nclients without TLS, now or in the last 7 days:\n{clients}")
    }
}

impl Show for ConnectionLog {
    fn people(&self) -> String {
        if self.entries.is_empty() {
            return "no matching connections are in the log".into();
        }
        let cells = |entry: &ConnectionEntry| {
            vec![
                local(entry.last_at),
                entry.count.to_string(),
                entry.address.clone(),
                word(&entry.endpoint).replace('_', "-"),
                entry.host.clone(),
                or_dash(entry.tls, yes_no),
                outcome(entry.outcome).into(),
            ]
        };
        grid(
            &["last at", "connections", "address", "endpoint", "host", "TLS", "result"],
            self.entries.iter().map(cells),
        )
    }
}

fn outcome(outcome: ConnectionOutcome) -> &'static str {
    match outcome {
        ConnectionOutcome::Accepted => "accepted",
        ConnectionOutcome::NotAllowed => "refused: not in the allow-list",
        ConnectionOutcome::TlsRequired => "refused: TLS is required",
        ConnectionOutcome::HandshakeFailed => "TLS handshake failed",
        ConnectionOutcome::Unavailable => "refused: no node was available",
        ConnectionOutcome::TooManyConnections => "refused: too many connections",
    }
}
