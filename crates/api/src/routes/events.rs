//! The event stream.

use crate::{auth::Caller, feed::FeedEvent, problem::Answer, shared::ApiState};
use axum::{
    Extension,
    extract::State,
    http::HeaderMap,
    response::{
        IntoResponse,
        sse::{Event, Sse},
    },
};
use futures::StreamExt;
use mainstay_model::{Error, ErrorCode, ErrorKind};
use serde_json::json;
use std::{collections::VecDeque, convert::Infallible, time::Duration};
use tokio::{
    sync::broadcast::{Receiver, error::RecvError},
    time::{Interval, interval},
};

const HEARTBEAT: Duration = Duration::from_secs(15);
/// Maximum number of clients. A browser needs one, however many tabs are open.
const LISTENERS: usize = 1_000;

struct Listener {
    s: ApiState,
    ready: VecDeque<Event>,
    live: Receiver<FeedEvent>,
    heart: Interval,
}

pub(crate) async fn follow(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    headers: HeaderMap,
) -> Answer {
    if s.feed.listeners() >= LISTENERS {
        return Err(Error::new(
            ErrorKind::Unavailable,
            ErrorCode::TooManyListeners,
            "too many clients follow the event stream; try again later",
        )
        .into());
    }
    let last = headers.get("last-event-id").map(|v| v.to_str().unwrap_or("?"));
    let from = s.feed.subscribe(&c.project.id, last);
    // Wait for the task first: objects that the client reads after the response must not change
    // unnoticed.
    s.feed.followed().await;
    let hello = json!({ "seq": from.at, "server_time": s.app.now() });
    let mut ready = VecDeque::from([Event::default()
        .id(s.feed.id(from.at))
        .event("hello")
        .data(hello.to_string())]);
    if from.is_reset {
        ready.push_back(reset());
    }
    ready.extend(from.missed.into_iter().map(|told| event(&s, &told)));
    let mut heart = interval(HEARTBEAT);
    heart.reset();
    let shutdown = s.shutdown.clone();
    let start = Listener { s, ready, live: from.live, heart };
    let events = futures::stream::unfold(start, |mut l| async move {
        next(&mut l).await.map(|event| (Ok::<_, Infallible>(event), l))
    });
    let stream = events.take_until(shutdown.cancelled_owned());
    // Tells proxies not to buffer the response.
    Ok(([("x-accel-buffering", "no")], Sse::new(stream)).into_response())
}

fn reset() -> Event {
    Event::default().event("reset").data("{}")
}

fn event(s: &ApiState, told: &FeedEvent) -> Event {
    let event = Event::default().data(&*told.data);
    match told.seq {
        Some(seq) => event.id(s.feed.id(seq)),
        None => event,
    }
}

async fn next(l: &mut Listener) -> Option<Event> {
    if let Some(event) = l.ready.pop_front() {
        return Some(event);
    }
    tokio::select! {
        told = l.live.recv() => match told {
            Ok(told) => Some(event(&l.s, &told)),
            // The client was too slow and missed events.
            Err(RecvError::Lagged(_)) => {
                l.live = l.live.resubscribe();
                Some(reset())
            }
            Err(RecvError::Closed) => None,
        },
        _ = l.heart.tick() => Some(Event::default().event("heartbeat").data(json!({ "server_time": l.s.app.now() }).to_string())),
    }
}
