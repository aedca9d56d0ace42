//! The console of a node: a WebSocket to its database engine.

use crate::{
    auth::{Caller, Visitor, too_many_openings},
    body::Query,
    problem::Answer,
    routes::{nodes::topology, on_cluster::find},
    shared::ApiState,
    terminal::{self, PROTOCOL, TerminalSession},
};
use axum::{
    Extension,
    extract::{
        Path, State,
        ws::{WebSocketUpgrade, rejection::WebSocketUpgradeRejection},
    },
    response::Response,
};
use mainstay_control::requests::{clusters::terminals, nodes};
use mainstay_model::{Error, ErrorCode, console::MAX_STATEMENT_BYTES};

/// Maximum size of a message. Larger ones close the connection.
const MAX_MESSAGE_BYTES: usize = 4 * MAX_STATEMENT_BYTES;

type Upgrade = Result<WebSocketUpgrade, WebSocketUpgradeRejection>;

pub(crate) async fn open(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Extension(v): Extension<Visitor>,
    Path((id, node)): Path<(String, String)>,
    q: Query,
    upgrade: Upgrade,
) -> Answer<Response> {
    let cluster = find(&s, &c, &id).await?;
    nodes::find(&topology(&s, &cluster).await?, &node)?;
    terminals::check(&s.app, &cluster, &node).await?;
    let not_a_websocket = |_| {
        Error::malformed(
            "this route requires a WebSocket connection; use `mainstay cluster connect`",
        )
        .with_code(ErrorCode::NotAWebsocket)
    };
    let upgrade = upgrade.map_err(not_a_websocket)?;
    if let Some(wait) = s.openings.note(c.actor.name.clone()) {
        return Err(too_many_openings(wait).into());
    }
    let options =
        terminals::TerminalOptions { asks: q.is_true("confirm"), full: q.is_true("full") };
    let terminal =
        terminals::open(&s.app, &c.actor, &cluster, &node, q.get("database"), options).await?;
    let session = TerminalSession {
        app: s.app.clone(),
        shutdown: s.shutdown.clone(),
        caller: c,
        cluster,
        peer: v.peer,
        full: options.full,
        terminal,
    };
    let tracker = s.app.terminals.connections.clone();
    let upgrade = upgrade
        .protocols([PROTOCOL])
        .max_message_size(MAX_MESSAGE_BYTES)
        .max_frame_size(MAX_MESSAGE_BYTES);
    Ok(upgrade.on_upgrade(move |socket| tracker.track_future(terminal::run(session, socket))))
}
