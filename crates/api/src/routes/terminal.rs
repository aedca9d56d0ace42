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

/// Opens a console on the node, and upgrades the connection to a WebSocket that serves it.
pub(crate) async fn open(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Extension(visitor): Extension<Visitor>,
    Path((id, node)): Path<(String, String)>,
    query: Query,
    upgrade: Upgrade,
) -> Answer<Response> {
    let cluster = find(&shared, &caller, &id).await?;
    // These two calls only validate the node, so that its errors come before that of the upgrade.
    nodes::find(&topology(&shared, &cluster).await?, &node)?;
    terminals::resolve_node(&shared.app, &cluster, &node).await?;
    let not_a_websocket = |_| {
        Error::malformed(
            "this route requires a WebSocket connection; use `mainstay cluster connect`",
        )
        .with_code(ErrorCode::NotAWebsocket)
    };
    let upgrade = upgrade.map_err(not_a_websocket)?;
    if let Some(wait) = shared.openings.note(caller.actor.name.clone()) {
        return Err(too_many_openings(wait).into());
    }
    let options =
        terminals::TerminalOptions { asks: query.is_true("confirm"), full: query.is_true("full") };
    let terminal = terminals::open(
        &shared.app,
        &caller.actor,
        &cluster,
        &node,
        query.get("database"),
        options,
    )
    .await?;
    let session = TerminalSession {
        app: shared.app.clone(),
        shutdown: shared.shutdown.clone(),
        caller,
        cluster,
        peer: visitor.peer,
        full: options.full,
        terminal,
    };
    // At shutdown, the server waits for the tracked connections.
    let tracker = shared.app.terminals.connections.clone();
    let upgrade = upgrade
        .protocols([PROTOCOL])
        .max_message_size(MAX_MESSAGE_BYTES)
        .max_frame_size(MAX_MESSAGE_BYTES);
    Ok(upgrade.on_upgrade(move |socket| tracker.track_future(terminal::run(session, socket))))
}
