//! The console of a node: a WebSocket to its database engine.

use crate::{
    auth::{Caller, Visitor, too_many_openings},
    body::Query,
    endpoint::{ADMIN, Endpoint, Method::*, Noun},
    problem::Answer,
    routes::{nodes::topology, on_cluster::find},
    shared::Shared,
    terminal::{self, Held, PROTOCOL},
};
use axum::{
    Extension,
    extract::{
        Path, State,
        ws::{WebSocketUpgrade, rejection::WebSocketUpgradeRejection},
    },
    response::Response,
};
use mainstay_api_types as dto;
use mainstay_control::requests::{nodes, terminals};
use mainstay_model::{Error, ErrorCode, console::STATEMENT_BYTES};

/// Maximum size of a message. Larger ones close the connection.
const MESSAGE: usize = 4 * STATEMENT_BYTES;

pub fn routes() -> Noun {
    Noun::new("terminal").route(
        Endpoint::new(Get, "/clusters/{id}/nodes/{node}/terminal", "openTerminal", "Open a console on a node", ADMIN)
            .query(&[
                (
                    "confirm",
                    "`true`: ask for confirmation before a statement that deletes a whole table, schema or database, such as \
                     `DROP TABLE`, `TRUNCATE`, `DELETE` without `WHERE`, or `FLUSHALL`.",
                ),
                ("database", "Database to connect to. Default: the one in the cluster's connection URL."),
                ("full", "`true`: send results in full, and the output of `COPY … TO STDOUT` as `data`."),
            ])
            .status(101)
            .reply::<dto::ConsoleSaid>()
            .speaks::<dto::ConsoleAsked>()
            .audited(),
        open,
    )
}

type Upgrade = Result<WebSocketUpgrade, WebSocketUpgradeRejection>;

async fn open(
    State(s): State<Shared>,
    Extension(c): Extension<Caller>,
    Extension(v): Extension<Visitor>,
    Path((id, node)): Path<(String, String)>,
    q: Query,
    upgrade: Upgrade,
) -> Answer<Response> {
    let cluster = find(&s, &c, &id).await?;
    nodes::find(&topology(&s, &cluster).await?, &node)?;
    terminals::check(&s.app, &cluster, &node).await?;
    let plain = |_| {
        Error::malformed("this route requires a WebSocket connection; use `mainstay cluster connect`").with_code(ErrorCode::NotAWebsocket)
    };
    let upgrade = upgrade.map_err(plain)?;
    if let Some(wait) = s.openings.note(c.actor.name.clone()) {
        return Err(too_many_openings(wait).into());
    }
    let wanted = terminals::Use { asks: q.is_true("confirm"), full: q.is_true("full") };
    let terminal = terminals::open(&s.app, &c.actor, &cluster, &node, q.get("database"), wanted).await?;
    let held = Held { app: s.app.clone(), shutdown: s.shutdown.clone(), caller: c, cluster, peer: v.peer, full: wanted.full, terminal };
    let tracker = s.app.terminals.held.clone();
    let upgrade = upgrade.protocols([PROTOCOL]).max_message_size(MESSAGE).max_frame_size(MESSAGE);
    Ok(upgrade.on_upgrade(move |socket| tracker.track_future(terminal::hold(held, socket))))
}
