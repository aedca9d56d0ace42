//! The event stream.

use crate::{feed::FeedEvent, handler::Http, shared::ApiState};
use axum::response::{
    IntoResponse, Response,
    sse::{Event, Sse},
};
use futures::StreamExt;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use serde_json::json;
use std::{collections::VecDeque, convert::Infallible, time::Duration};
use tokio::{
    sync::broadcast::{Receiver, error::RecvError},
    time::{Interval, interval},
};

const HEARTBEAT: Duration = Duration::from_secs(5);
/// Maximum number of clients. A browser needs one, however many tabs are open.
const MAX_LISTENERS: usize = 1_000;

struct Listener {
    shared: ApiState,
    /// The events that are sent before any live one: `hello`, and `reset` or the missed events.
    ready: VecDeque<Event>,
    live: Receiver<FeedEvent>,
    heartbeat: Interval,
}

/// Streams the changes in the caller's project as server-sent events, until the server stops.
pub(crate) async fn follow_changes(http: Http) -> Result<Response> {
    let project = http.call()?.project.id;
    let Http { shared, parts, .. } = http;
    if shared.feed.listeners() >= MAX_LISTENERS {
        return Err(Error::new(
            ErrorKind::Unavailable,
            ErrorCode::TooManyListeners,
            "too many clients follow the event stream; try again later",
        ));
    }
    let last_event_id =
        parts.headers.get("last-event-id").map(|value| value.to_str().unwrap_or("?"));
    let subscription = shared.feed.subscribe(&project, last_event_id);
    // The feed's task is idle without clients. Wait until it follows changes, so that an object
    // which the client reads after this response cannot change unnoticed.
    shared.feed.followed().await;
    // The client fetches again what it has read before this version.
    let version = shared.feed.missed_until(&project);
    let hello =
        json!({ "seq": subscription.at, "version": version, "server_time": shared.app.now() });
    // If the connection breaks after `hello`, the client must get the missed events again.
    let last_received = subscription.at - subscription.missed.len() as u64;
    let mut ready = VecDeque::from([Event::default()
        .id(shared.feed.id(last_received))
        .event("hello")
        .data(hello.to_string())]);
    if subscription.is_reset {
        ready.push_back(reset_event());
    }
    ready.extend(
        subscription.missed.into_iter().map(|feed_event| to_sse_event(&shared, &feed_event)),
    );
    let mut heartbeat = interval(HEARTBEAT);
    // Otherwise the first tick would come at once.
    heartbeat.reset();
    let shutdown = shared.shutdown.clone();
    let start = Listener { shared, ready, live: subscription.live, heartbeat };
    let events = futures::stream::unfold(start, |mut listener| async move {
        next_event(&mut listener).await.map(|event| (Ok::<_, Infallible>(event), listener))
    });
    let stream = events.take_until(shutdown.cancelled_owned());
    // Tells proxies not to buffer the response.
    Ok(([("x-accel-buffering", "no")], Sse::new(stream)).into_response())
}

fn reset_event() -> Event {
    Event::default().event("reset").data("{}")
}

fn to_sse_event(shared: &ApiState, feed_event: &FeedEvent) -> Event {
    let event = Event::default().data(&*feed_event.data);
    match feed_event.seq {
        Some(seq) => event.id(shared.feed.id(seq)),
        None => event,
    }
}

async fn next_event(listener: &mut Listener) -> Option<Event> {
    if let Some(event) = listener.ready.pop_front() {
        return Some(event);
    }
    tokio::select! {
        feed_event = listener.live.recv() => match feed_event {
            Ok(feed_event) => Some(to_sse_event(&listener.shared, &feed_event)),
            // The client was too slow and missed events.
            Err(RecvError::Lagged(_)) => {
                listener.live = listener.live.resubscribe();
                Some(reset_event())
            }
            Err(RecvError::Closed) => None,
        },
        _ = listener.heartbeat.tick() => Some(Event::default().event("heartbeat").data(json!({ "server_time": listener.shared.app.now() }).to_string())),
    }
}
