//! `mainstay cluster tls` and `mainstay cluster connections`

use crate::{
    args::connections::{Connections, Tls, TlsMode},
    exit::{Exit, Failure, Outcome},
    output::{Show, grid, local_time, note_warnings, or_dash, text_or_dash, variant_name, yes_no},
    session::Session,
};
use mainstay_api_types::{
    ClusterTls, ConnectionEntry, ConnectionLog, ConnectionOutcome, LoginEntry, PlainTextClient,
    SetTls, routes,
};

pub(crate) async fn tls(session: &Session, args: Tls) -> Outcome<()> {
    let name = &args.cluster.name;
    if let Some(mode) = args.mode {
        let request = routes::set_tls(name, &SetTls { require_tls: mode == TlsMode::Require });
        if mode == TlsMode::Require {
            session.confirm_with_warnings(&request, name).await?;
        }
        session.perform(request).await?;
    }
    let state = session.get(routes::show_tls(name)).await?;
    session.show(&state)?;
    note_warnings(&state.warnings);
    if args.mode == Some(TlsMode::Require) && !state.enforced {
        let message = "the setting is saved, but not every host has confirmed it; a host that does not answer gets it when it is back";
        return Err(Failure::new(Exit::Failed, message));
    }
    Ok(())
}

pub(crate) async fn log(session: &Session, args: Connections) -> Outcome<()> {
    let query = [
        ("address", args.address),
        ("refused", args.refused.then(|| "true".into())),
        ("lines", args.lines.map(|lines| lines.to_string())),
    ];
    let request = routes::show_connection_log(&args.cluster.name).with_optional_query(&query);
    let log = session.get(request).await?;
    session.show(&log)?;
    note_warnings(&log.warnings);
    Ok(())
}

impl Show for ClusterTls {
    fn to_text(&self) -> String {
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
                or_dash(client.last_at, local_time),
            ]
        };
        let clients = grid(
            &["address", "open connections", "last let through"],
            self.plain_text_clients.iter().map(cells),
        );
        format!("{state}\n\nclients without TLS, now or in the last 7 days:\n{clients}")
    }
}

const FAILED_LOGINS: &str = "a connection with a failed login counts as let through, not as refused; look for failed logins with `mainstay node logs CLUSTER NODE`";

impl Show for ConnectionLog {
    fn to_text(&self) -> String {
        let connections = format!("{}\n\n{FAILED_LOGINS}", connections_table(&self.entries));
        match self.logins.as_deref() {
            None => format!("{connections}\n\nthe logins of this cluster are not recorded"),
            Some([]) => connections,
            Some(logins) => format!("{connections}\n\nlogins:\n{}", logins_table(logins)),
        }
    }
}

fn logins_table(logins: &[LoginEntry]) -> String {
    let cells = |entry: &LoginEntry| {
        vec![
            local_time(entry.last_at),
            entry.count.to_string(),
            text_or_dash(&entry.user),
            entry.address.clone(),
            variant_name(&entry.endpoint).replace('_', "-"),
            entry.host.clone(),
            String::from(if entry.user.is_some() { "logged in" } else { "unknown" }),
        ]
    };
    grid(
        &["last at", "logins", "user", "address", "endpoint", "host", "result"],
        logins.iter().map(cells),
    )
}

fn connections_table(entries: &[ConnectionEntry]) -> String {
    if entries.is_empty() {
        return "no matching connections are in the log".into();
    }
    let cells = |entry: &ConnectionEntry| {
        vec![
            local_time(entry.last_at),
            entry.count.to_string(),
            entry.address.clone(),
            variant_name(&entry.endpoint).replace('_', "-"),
            entry.host.clone(),
            or_dash(entry.tls, yes_no),
            entry.outcome.text(describe_outcome).into(),
        ]
    };
    grid(
        &["last at", "connections", "address", "endpoint", "host", "TLS", "result"],
        entries.iter().map(cells),
    )
}

fn describe_outcome(outcome: ConnectionOutcome) -> &'static str {
    match outcome {
        ConnectionOutcome::Accepted => "let through",
        ConnectionOutcome::NotAllowed => "refused: not in the allow-list",
        ConnectionOutcome::TlsRequired => "refused: TLS is required",
        ConnectionOutcome::HandshakeFailed => "TLS handshake failed",
        ConnectionOutcome::Unavailable => "refused: no node was available",
        ConnectionOutcome::TooManyConnections => "refused: too many connections",
    }
}
