//! The event stream of an operation.

use crate::handler::Http;
use axum::response::{
    IntoResponse, Response, Sse,
    sse::{Event, KeepAlive},
};
use futures::StreamExt;
use mainstay_control::requests::operations;
use mainstay_model::Result;
use std::{convert::Infallible, time::Duration};

/// Sends the operation as a server-sent event whenever it changes.
pub(crate) async fn watch_operation(http: Http, id: String) -> Result<Response> {
    let changes = operations::watch(http.call()?, &id).await?;
    let events =
        changes.take_until(http.shared.shutdown.clone().cancelled_owned()).map(|operation| {
            Ok::<_, Infallible>(Event::default().json_data(operation).unwrap_or_default())
        });
    let keep_alive = KeepAlive::new().interval(Duration::from_secs(15));
    Ok(Sse::new(events).keep_alive(keep_alive).into_response())
}
