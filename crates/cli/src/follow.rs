//! Follows an operation until it ends, and reconnects if the connection is lost. Operations are
//! durable, so a restart of the server only pauses them.

use crate::{
    exit::{Exit, Failure, Outcome},
    progress::Progress,
};
use mainstay_api_types::Operation;
use mainstay_client::Client;
use mainstay_model::{Error, Result};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long a server may be away before it is given up.
const AWAY: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(300);
/// A stream that says nothing for this long is opened anew: the current state comes first.
const SILENCE: Duration = Duration::from_secs(45);

/// The operation once it is over, well or not.
pub(crate) async fn to_the_end(client: &Client, last: Operation) -> Outcome<Operation> {
    until(client, last, &|_| false).await
}

type Reached<'a> = &'a (dyn Fn(&Operation) -> bool + Sync);

/// The operation once it is over, or has reached what the caller waits for.
pub(crate) async fn until(
    client: &Client,
    mut last: Operation,
    reached: Reached<'_>,
) -> Outcome<Operation> {
    let mut progress = Progress::default();
    progress.show(&last);
    let mut away_since: Option<Instant> = None;
    while !last.status.is_over() && !reached(&last) {
        match until_cut(client, &mut last, &mut progress, reached).await {
            Ok(true) => away_since = None,
            Ok(false) => sleep(PAUSE).await,
            Err(e) if e.is_transient() => {
                let since = *away_since.get_or_insert_with(|| {
                    progress.say("the connection to the server was lost; reconnecting");
                    Instant::now()
                });
                if since.elapsed() > AWAY {
                    return Err(given_up(client, &last));
                }
                sleep(PAUSE).await;
            }
            Err(e) => return Err(e.into()),
        }
    }
    Ok(last)
}

/// Follows one stream; says whether it brought anything.
async fn until_cut(
    client: &Client,
    last: &mut Operation,
    progress: &mut Progress,
    reached: Reached<'_>,
) -> Result<bool> {
    let mut events = client.watch(&last.id).await?;
    let mut heard = false;
    loop {
        match timeout(SILENCE, events.next()).await {
            Ok(Ok(Some(o))) => *last = o,
            Ok(Ok(None)) | Err(_) => return Ok(heard),
            Ok(Err(e)) => return Err(Error { kind: mainstay_model::ErrorKind::Unavailable, ..e }),
        }
        heard = true;
        progress.show(last);
        if last.status.is_over() || reached(last) {
            return Ok(true);
        }
    }
}

fn given_up(client: &Client, o: &Operation) -> Failure {
    let why = format!(
        "no answer from {} for {} s; operation {id} continues when the server runs again; to follow it: mainstay operation watch {id}",
        client.server(),
        AWAY.as_secs(),
        id = o.id
    );
    Failure::new(Exit::Unreachable, why)
}
