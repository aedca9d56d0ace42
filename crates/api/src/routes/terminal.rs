//! The console of a node: a WebSocket to its database engine.

use crate::{
    auth::too_many_openings,
    handler::Http,
    terminal::{self, PROTOCOL, TerminalSession},
};
use axum::{
    extract::{FromRequestParts, ws::WebSocketUpgrade},
    response::Response,
};
use mainstay_control::requests::{clusters::terminals, nodes::lookup};
use mainstay_model::{Error, ErrorCode, Result, console::MAX_STATEMENT_BYTES};

/// Maximum size of a message. Larger ones close the connection.
const MAX_MESSAGE_BYTES: usize = 4 * MAX_STATEMENT_BYTES;

/// Opens a console on the node, and upgrades the connection to a WebSocket that serves it.
pub(crate) async fn open_terminal(http: Http, id: String, node: String) -> Result<Response> {
    let call = http.call()?;
    let Http { shared, visitor, mut parts, .. } = http;
    let cluster = call.cluster(&id).await?;
    // These two calls only validate the node, so that its errors come before that of the upgrade.
    lookup::find(&lookup::topology(&call.app, &cluster).await?, &node)?;
    terminals::resolve_node(&call.app, &cluster, &node).await?;
    let not_a_websocket = |_| {
        Error::malformed(
            "this route requires a WebSocket connection; use `mainstay cluster connect`",
        )
        .with_code(ErrorCode::NotAWebsocket)
    };
    let upgrade = WebSocketUpgrade::from_request_parts(&mut parts, &()).await;
    let upgrade = upgrade.map_err(not_a_websocket)?;
    if let Some(wait) = shared.openings.note(call.actor.name.clone()) {
        return Err(too_many_openings(wait));
    }
    let options = terminals::TerminalOptions {
        asks: call.query.is_true("confirm"),
        full: call.query.is_true("full"),
    };
    let database = call.query.get("database");
    let terminal =
        terminals::open(&call.app, &call.actor, &cluster, &node, database, options).await?;
    let session = TerminalSession {
        shutdown: shared.shutdown.clone(),
        call,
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
