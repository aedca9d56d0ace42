//! Connects a client (browser or CLI) to the console of a node through the agent.
//!
//! The console is closed when the session, token, role or membership that it was opened with ends.
//! This is checked before each line, and every two seconds. Input is not stored: the audit log has
//! the user, the address, the duration and the number of statements.

use crate::audit;
use axum::extract::ws::{CloseFrame, Message, WebSocket, close_code};
use mainstay_control::requests::{call::Call, clusters::terminals::Terminal, people};
use mainstay_model::{
    AuditEntry, Error, ErrorCode, Role,
    cluster::Cluster,
    console::{ConsoleEnded, ConsoleInput, ConsoleOutput, STATEMENT_TIMEOUT_SECONDS},
    sensitive,
};
use serde_json::json;
use std::{
    net::IpAddr,
    time::{Duration, Instant},
};
use tokio::{
    sync::mpsc,
    time::{Interval, MissedTickBehavior, interval, timeout},
};
use tokio_tungstenite::tungstenite;
use tokio_util::sync::CancellationToken;

/// WebSocket subprotocol.
pub const PROTOCOL: &str = "mainstay.terminal.v1";
/// Interval for checking access.
const ACCESS_CHECK_INTERVAL: Duration = Duration::from_secs(2);
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// A client that sends nothing for this long, not even a pong, is disconnected.
const MAX_SILENCE: Duration = Duration::from_secs(70);
/// Timeout for sending one message.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for a script that takes results in full. Its reader, such as a pager, may pause.
const FULL_SEND_TIMEOUT: Duration = Duration::from_secs(STATEMENT_TIMEOUT_SECONDS);
/// Maximum number of lines per second. Further lines wait.
const MAX_LINES_PER_SECOND: u32 = 50;

pub struct TerminalSession {
    pub shutdown: CancellationToken,
    pub call: Call,
    pub cluster: Cluster,
    pub peer: IpAddr,
    /// Whether the client is a script that takes results in full.
    pub full: bool,
    pub terminal: Terminal,
}

/// Serves a console until it ends, writes its audit entry, and tells the client why it ended.
pub(crate) async fn run(mut session: TerminalSession, mut socket: WebSocket) {
    let started_at = Instant::now();
    let mut stats = TerminalStats::default();
    let shutdown = session.shutdown.clone();
    let ended = tokio::select! {
        ended = serve(&mut session, &mut socket, &mut stats) => ended,
        () = shutdown.cancelled() => ConsoleEnded::new(ErrorCode::ServerStops, "Mainstay is stopping; the databases keep running"),
    };
    let TerminalSession { call, cluster, peer, terminal, .. } = session;
    let entry = closing_audit_entry(
        &call,
        &cluster,
        peer,
        &terminal.opened.node,
        started_at.elapsed(),
        stats.statements,
        &ended,
    );
    // The engine's session ends first, so that nothing is running any more when the client is told.
    drop(terminal);
    if let Err(e) = audit::append(&call.app, &entry).await {
        tracing::error!("the end of a terminal could not be written to the audit: {e}");
    }
    let code =
        if ended.code == ErrorCode::ServerStops { close_code::AWAY } else { close_code::NORMAL };
    let farewell = async {
        send(&mut socket, &ConsoleOutput::Ended(ended.clone())).await?;
        let frame = CloseFrame { code, reason: ended.code.as_str().into() };
        socket.send(Message::Close(Some(frame))).await.map_err(|_| closed())
    };
    let _ = timeout(Duration::from_secs(2), farewell).await;
}

#[derive(Default)]
struct TerminalStats {
    statements: u64,
}

/// The audit log entry for the end of a console, without the input.
fn closing_audit_entry(
    call: &Call,
    cluster: &Cluster,
    peer: IpAddr,
    node: &str,
    duration: Duration,
    statements: u64,
    ended: &ConsoleEnded,
) -> AuditEntry {
    let seconds = duration.as_secs();
    let detail =
        json!({ "node": node, "seconds": seconds, "statements": statements, "ended": ended.code });
    AuditEntry {
        actor: call.actor.name.clone(),
        actor_id: audit::actor_id(&call.actor),
        from: Some(peer.to_string()),
        ..AuditEntry::new(call.app.now(), "closeTerminal", detail).with_cluster(cluster)
    }
}

fn closed() -> ConsoleEnded {
    ConsoleEnded::new(ErrorCode::Closed, "ended")
}

/// Rate limit for lines.
struct LineRateLimit {
    since: Instant,
    lines: u32,
}

impl LineRateLimit {
    async fn wait(&mut self) {
        let second = Duration::from_secs(1);
        if self.since.elapsed() >= second {
            *self = LineRateLimit { since: Instant::now(), lines: 0 };
        }
        self.lines += 1;
        if self.lines > MAX_LINES_PER_SECOND {
            tokio::time::sleep(second.saturating_sub(self.since.elapsed())).await;
        }
    }
}

fn ticker(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Relays input and output, checks the caller's access and pings the client, until the console
/// ends. Returns why it ended. An `Err` in the loop is that reason, and not always a failure.
async fn serve(
    session: &mut TerminalSession,
    socket: &mut WebSocket,
    stats: &mut TerminalStats,
) -> ConsoleEnded {
    let first = ConsoleOutput::Opened(session.terminal.opened.clone());
    if let Err(ended) = send(socket, &first).await {
        return ended;
    }
    let mut access_checks = ticker(ACCESS_CHECK_INTERVAL);
    let mut pings = ticker(PING_INTERVAL);
    let (interrupt_errors, mut failed_interrupts) = mpsc::channel(4);
    let mut last_contact = Instant::now();
    let mut rate_limit = LineRateLimit { since: Instant::now(), lines: 0 };
    let send_timeout = if session.full { FULL_SEND_TIMEOUT } else { SEND_TIMEOUT };
    loop {
        let step = tokio::select! {
            output = session.terminal.next() => match output {
                Ok(Some(ConsoleOutput::Ended(ended))) => Err(ended),
                Ok(Some(output)) => {
                    stats.statements += u64::from(output.ends_statement());
                    let sent = send_within(socket, &output, send_timeout).await;
                    // A client that takes output is alive, even if it has no time to send a pong.
                    last_contact = Instant::now();
                    sent
                }
                Ok(None) => Err(closed()),
                Err(e) => Err(ConsoleEnded::new(ErrorCode::NodeGone, e.message)),
            },
            message = socket.recv() => {
                last_contact = Instant::now();
                handle_message(session, socket, &mut rate_limit, &interrupt_errors, message).await
            }
            Some(e) = failed_interrupts.recv() => send(socket, &ConsoleOutput::notice(format!("not interrupted: {e}"))).await,
            _ = access_checks.tick() => match has_access(session).await {
                Ok(false) => Err(not_allowed()),
                // If access cannot be checked now, it is checked with the next line.
                Ok(true) | Err(_) => Ok(()),
            },
            _ = pings.tick() => match last_contact.elapsed() < MAX_SILENCE {
                true => timeout(SEND_TIMEOUT, socket.send(Message::Ping(Default::default()))).await.map(drop).map_err(|_| closed()),
                false => Err(ConsoleEnded::new(ErrorCode::Failed, "the client stopped responding")),
            },
        };
        if let Err(ended) = step {
            return ended;
        }
    }
}

fn not_allowed() -> ConsoleEnded {
    ConsoleEnded::new(
        ErrorCode::NotAllowed,
        "the session, API token or role that the console was opened with has ended",
    )
}

async fn has_access(session: &mut TerminalSession) -> Result<bool, Error> {
    let Call { app, actor, project, .. } = &session.call;
    people::is_still_authorized(app, actor, &project.id, Role::Admin).await
}

async fn send(socket: &mut WebSocket, output: &ConsoleOutput) -> Result<(), ConsoleEnded> {
    send_within(socket, output, SEND_TIMEOUT).await
}

async fn send_within(
    socket: &mut WebSocket,
    output: &ConsoleOutput,
    send_timeout: Duration,
) -> Result<(), ConsoleEnded> {
    let text = serde_json::to_string(output)
        .map_err(|_| ConsoleEnded::new(ErrorCode::Failed, "a response could not be written"))?;
    // Only admins have a terminal, so the sensitive text in messages is revealed.
    let is_message = matches!(
        output,
        ConsoleOutput::Error(_) | ConsoleOutput::Notice { .. } | ConsoleOutput::Ended(_)
    );
    let text = if is_message { sensitive::reveal(&text) } else { text };
    match timeout(send_timeout, socket.send(Message::Text(text.into()))).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err(closed()),
        Err(_) => Err(ConsoleEnded::new(ErrorCode::Failed, "the client stopped reading")),
    }
}

/// Handles one message from the client.
async fn handle_message(
    session: &mut TerminalSession,
    socket: &mut WebSocket,
    rate_limit: &mut LineRateLimit,
    interrupt_errors: &mpsc::Sender<Error>,
    message: Option<Result<Message, axum::Error>>,
) -> Result<(), ConsoleEnded> {
    let text = match message {
        Some(Ok(Message::Text(text))) => text,
        Some(Ok(Message::Ping(_) | Message::Pong(_))) => return Ok(()),
        Some(Ok(Message::Binary(_))) => {
            return send(socket, &ConsoleOutput::refused("send messages as JSON in text frames"))
                .await;
        }
        Some(Ok(Message::Close(_))) | None => return Err(closed()),
        Some(Err(e)) => {
            let cause = e.into_inner();
            let is_too_large = matches!(
                cause.downcast_ref::<tungstenite::Error>(),
                Some(tungstenite::Error::Capacity(_))
            );
            return Err(if is_too_large {
                ConsoleEnded::new(
                    ErrorCode::TooLarge,
                    "a message was larger than the limit for statements",
                )
            } else {
                closed()
            });
        }
    };
    let Ok(input) = serde_json::from_str::<ConsoleInput>(&text) else {
        return send(
            socket,
            &ConsoleOutput::refused(
                "expected {\"type\": \"line\", \"text\": …} or {\"type\": \"cancel\"}",
            ),
        )
        .await;
    };
    match input {
        ConsoleInput::Cancel => {
            let line = session.terminal.line.clone();
            let interrupt_errors = interrupt_errors.clone();
            // This runs in the background, as the output of the interrupted statement must still be read.
            tokio::spawn(async move {
                if let Err(e) = line.interrupt().await {
                    let _ = interrupt_errors.try_send(e);
                }
            });
            Ok(())
        }
        ConsoleInput::Line { text } => {
            rate_limit.wait().await;
            match has_access(session).await {
                Ok(true) => {}
                Ok(false) => return Err(not_allowed()),
                Err(_) => {
                    return send(
                        socket,
                        &ConsoleOutput::refused(
                            "your permissions could not be checked; enter the line again",
                        ),
                    )
                    .await;
                }
            }
            match session.terminal.line.send_line(text).await {
                Ok(()) => Ok(()),
                // The end of the console is reported separately.
                Err(e) if e.code == ErrorCode::ConsoleEnded => Ok(()),
                Err(e) => send(socket, &ConsoleOutput::refused(e.message)).await,
            }
        }
    }
}
