//! Connects a client (browser or CLI) to the console of a node through the agent.
//!
//! The console is closed when the session, token, role or membership that it was opened with ends.
//! This is checked before each line, and every two seconds. Input is not stored: the audit log has
//! the user, the address, the duration and the number of statements.

use crate::{audit, auth::Caller};
use axum::extract::ws::{CloseFrame, Message, WebSocket};
use mainstay_control::{
    App,
    requests::{clusters::terminals::Terminal, people},
};
use mainstay_model::{
    AuditEntry, Error, ErrorCode, Role,
    cluster::Cluster,
    console::{ConsoleEnded, ConsoleInput, ConsoleOutput, STATEMENT_TIMEOUT_SECONDS},
};
use serde_json::json;
use std::{
    net::IpAddr,
    sync::Arc,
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
const LOOK: Duration = Duration::from_secs(2);
const PING: Duration = Duration::from_secs(20);
/// A client that sends nothing for this long, not even a pong, is disconnected.
const SILENCE: Duration = Duration::from_secs(70);
/// Timeout for sending one message.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for results in full: what reads the output of a script may pause, such as a pager.
const FULL_SEND_TIMEOUT: Duration = Duration::from_secs(STATEMENT_TIMEOUT_SECONDS);
/// Maximum number of lines per second. Further lines wait.
const LINES: u32 = 50;

pub struct TerminalSession {
    pub app: Arc<App>,
    pub shutdown: CancellationToken,
    pub caller: Caller,
    pub cluster: Cluster,
    pub peer: IpAddr,
    /// Whether the client is a script that takes results in full.
    pub full: bool,
    pub terminal: Terminal,
}

pub(crate) async fn hold(mut held: TerminalSession, mut socket: WebSocket) {
    let begun = Instant::now();
    let mut counted = TerminalStats::default();
    let shutdown = held.shutdown.clone();
    let ended = tokio::select! {
        ended = serve(&mut held, &mut socket, &mut counted) => ended,
        () = shutdown.cancelled() => ConsoleEnded::new(ErrorCode::ServerStops, "Mainstay is stopping; the databases keep running"),
    };
    let TerminalSession { app, caller, cluster, peer, terminal, .. } = held;
    let entry = entry(
        &app,
        &caller,
        &cluster,
        peer,
        &terminal.opened.node,
        begun.elapsed(),
        counted.statements,
        &ended,
    );
    // The engine's session ends first, so that nothing is running any more when the client is told.
    drop(terminal);
    if let Err(e) = audit::append(&app, &entry).await {
        tracing::error!("the end of a terminal could not be written to the audit: {e}");
    }
    let code = if ended.code == ErrorCode::ServerStops { 1001 } else { 1000 };
    let last = async {
        send(&mut socket, &ConsoleOutput::Ended(ended.clone())).await?;
        let frame = CloseFrame { code, reason: ended.code.as_str().into() };
        socket.send(Message::Close(Some(frame))).await.map_err(|_| gone())
    };
    let _ = timeout(Duration::from_secs(2), last).await;
}

#[derive(Default)]
struct TerminalStats {
    statements: u64,
}

/// The audit log entry for the end of a console, without the input.
#[allow(clippy::too_many_arguments, reason = "they are the entry")]
fn entry(
    app: &App,
    caller: &Caller,
    cluster: &Cluster,
    peer: IpAddr,
    node: &str,
    lasted: Duration,
    statements: u64,
    ended: &ConsoleEnded,
) -> AuditEntry {
    let seconds = lasted.as_secs();
    let detail =
        json!({ "node": node, "seconds": seconds, "statements": statements, "ended": ended.code });
    AuditEntry {
        actor: caller.actor.name.clone(),
        from: Some(peer.to_string()),
        ..AuditEntry::new(app.now(), "closeTerminal", detail).with_cluster(cluster)
    }
}

fn gone() -> ConsoleEnded {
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
        if self.lines > LINES {
            tokio::time::sleep(second.saturating_sub(self.since.elapsed())).await;
        }
    }
}

fn every(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

async fn serve(
    held: &mut TerminalSession,
    socket: &mut WebSocket,
    counted: &mut TerminalStats,
) -> ConsoleEnded {
    let first = ConsoleOutput::Opened(held.terminal.opened.clone());
    if let Err(ended) = send(socket, &first).await {
        return ended;
    }
    let mut looks = every(LOOK);
    let mut pings = every(PING);
    let (troubles, mut trouble) = mpsc::channel(4);
    let mut heard = Instant::now();
    let mut pace = LineRateLimit { since: Instant::now(), lines: 0 };
    let send_timeout = if held.full { FULL_SEND_TIMEOUT } else { SEND_TIMEOUT };
    loop {
        let step = tokio::select! {
            said = held.terminal.next() => match said {
                Ok(Some(ConsoleOutput::Ended(ended))) => Err(ended),
                Ok(Some(said)) => {
                    counted.statements += u64::from(said.ends_statement());
                    let sent = send_within(socket, &said, send_timeout).await;
                    // A client that takes output is there, although it has no time to say so.
                    heard = Instant::now();
                    sent
                }
                Ok(None) => Err(gone()),
                Err(e) => Err(ConsoleEnded::new(ErrorCode::NodeGone, e.message)),
            },
            message = socket.recv() => {
                heard = Instant::now();
                told(held, socket, &mut pace, &troubles, message).await
            }
            Some(e) = trouble.recv() => send(socket, &ConsoleOutput::notice(format!("not interrupted: {e}"))).await,
            _ = looks.tick() => match may(held).await {
                Ok(false) => Err(not_allowed()),
                // If access cannot be checked now, it is checked with the next line.
                Ok(true) | Err(_) => Ok(()),
            },
            _ = pings.tick() => match heard.elapsed() < SILENCE {
                true => timeout(SEND_TIMEOUT, socket.send(Message::Ping(Default::default()))).await.map(drop).map_err(|_| gone()),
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

async fn may(held: &mut TerminalSession) -> Result<bool, Error> {
    people::stays(&held.app, &held.caller.actor, &held.caller.project.id, Role::Admin).await
}

async fn send(socket: &mut WebSocket, said: &ConsoleOutput) -> Result<(), ConsoleEnded> {
    send_within(socket, said, SEND_TIMEOUT).await
}

async fn send_within(
    socket: &mut WebSocket,
    said: &ConsoleOutput,
    send_timeout: Duration,
) -> Result<(), ConsoleEnded> {
    let text = serde_json::to_string(said)
        .map_err(|_| ConsoleEnded::new(ErrorCode::Failed, "a response could not be written"))?;
    match timeout(send_timeout, socket.send(Message::Text(text.into()))).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err(gone()),
        Err(_) => Err(ConsoleEnded::new(ErrorCode::Failed, "the client stopped reading")),
    }
}

/// Handles one message from the client.
async fn told(
    held: &mut TerminalSession,
    socket: &mut WebSocket,
    pace: &mut LineRateLimit,
    troubles: &mpsc::Sender<Error>,
    message: Option<Result<Message, axum::Error>>,
) -> Result<(), ConsoleEnded> {
    let text = match message {
        Some(Ok(Message::Text(text))) => text,
        Some(Ok(Message::Ping(_) | Message::Pong(_))) => return Ok(()),
        Some(Ok(Message::Binary(_))) => {
            return send(socket, &ConsoleOutput::refused("send messages as JSON in text frames"))
                .await;
        }
        Some(Ok(Message::Close(_))) | None => return Err(gone()),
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
                gone()
            });
        }
    };
    let Ok(asked) = serde_json::from_str::<ConsoleInput>(&text) else {
        return send(
            socket,
            &ConsoleOutput::refused(
                "expected {\"type\": \"line\", \"text\": …} or {\"type\": \"cancel\"}",
            ),
        )
        .await;
    };
    match asked {
        ConsoleInput::Cancel => {
            let line = held.terminal.line.clone();
            let troubles = troubles.clone();
            // In the background, as the output of the interrupted statement must still be read.
            tokio::spawn(async move {
                if let Err(e) = line.interrupt().await {
                    let _ = troubles.try_send(e);
                }
            });
            Ok(())
        }
        ConsoleInput::Line { text } => {
            pace.wait().await;
            match may(held).await {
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
            match held.terminal.line.tell(text).await {
                Ok(()) => Ok(()),
                // The end of the console is reported separately.
                Err(e) if e.code == ErrorCode::ConsoleEnded => Ok(()),
                Err(e) => send(socket, &ConsoleOutput::refused(e.message)).await,
            }
        }
    }
}
