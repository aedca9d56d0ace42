//! Follows an operation until it ends, and reconnects if the connection is lost. Operations are
//! durable, so a restart of the server only pauses them.

use crate::{
    exit::{Exit, Failure, Outcome},
    progress::Progress,
};
use mainstay_api_types::{Operation, OperationStatus};
use mainstay_client::Client;
use mainstay_drivers::wait::Wait;
use mainstay_model::{Error, Result};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long the server may be unreachable before the command gives up.
const MAX_OUTAGE: Duration = Duration::from_secs(60);
const RECONNECT_INTERVAL: Duration = Duration::from_millis(300);
const UNKNOWN_STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// A stream that is silent for this long is reopened. Each stream starts with the current state.
const MAX_SILENCE: Duration = Duration::from_secs(45);

/// Waits until the operation has ended, successfully or not, and returns it.
pub(crate) async fn until_ended(client: &Client, last: Operation) -> Outcome<Operation> {
    until_reached(client, last, &|_| false).await
}

/// Waits until the operation has ended, and fails unless it has succeeded.
pub(crate) async fn until_succeeded(client: &Client, last: Operation) -> Outcome<Operation> {
    let ended = until_ended(client, last).await?;
    if ended.status == OperationStatus::Succeeded {
        Ok(ended)
    } else {
        Err(Failure::from_operation(&ended))
    }
}

/// A condition on the operation that ends the wait before the operation has ended.
type Reached<'a> = &'a (dyn Fn(&Operation) -> bool + Sync);

/// Waits until the operation has ended or `reached` is true, and returns it.
pub(crate) async fn until_reached(
    client: &Client,
    mut last: Operation,
    reached: Reached<'_>,
) -> Outcome<Operation> {
    let mut progress = Progress::default();
    progress.show(&last);
    // This is set from the first failed connection until a stream delivers an event again.
    let mut outage: Option<Wait> = None;
    while !last.is_over() && !reached(&last) {
        match follow_stream(client, &mut last, &mut progress, reached).await {
            // The server may end each stream at once at a status that this version does not know.
            Ok(true) if last.status.known().is_none() && !last.is_over() => {
                outage = None;
                sleep(UNKNOWN_STATUS_INTERVAL).await;
            }
            Ok(true) => outage = None,
            Ok(false) => sleep(RECONNECT_INTERVAL).await,
            Err(e) if e.is_transient() => {
                let wait = outage.get_or_insert_with(|| {
                    progress.note("the connection to the server was lost; reconnecting");
                    Wait::new(MAX_OUTAGE, RECONNECT_INTERVAL)
                });
                if !wait.tick().await {
                    return Err(server_unreachable(client, &last));
                }
            }
            Err(e) => return Err(e.into()),
        }
    }
    Ok(last)
}

/// Follows one stream until it ends or falls silent, and keeps the newest state in `last`. Returns
/// whether it delivered any event. An unreadable event counts as a lost connection.
async fn follow_stream(
    client: &Client,
    last: &mut Operation,
    progress: &mut Progress,
    reached: Reached<'_>,
) -> Result<bool> {
    let mut events = client.watch(&last.id).await?;
    let mut has_events = false;
    loop {
        match timeout(MAX_SILENCE, events.next()).await {
            Ok(Ok(Some(operation))) => *last = operation,
            Ok(Ok(None)) | Err(_) => return Ok(has_events),
            Ok(Err(e)) => return Err(Error { kind: mainstay_model::ErrorKind::Unavailable, ..e }),
        }
        has_events = true;
        progress.show(last);
        if last.is_over() || reached(last) {
            return Ok(true);
        }
    }
}

fn server_unreachable(client: &Client, operation: &Operation) -> Failure {
    let message = format!(
        "no answer from {} for {} s; operation {id} continues when the server runs again; to follow it: mainstay operation watch {id}",
        client.server(),
        MAX_OUTAGE.as_secs(),
        id = operation.id
    );
    Failure::new(Exit::Unreachable, message)
}
