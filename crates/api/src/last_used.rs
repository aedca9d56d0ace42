//! When each token and session was last used.

use mainstay_control::{Actor, App, requests::people};
use mainstay_model::{Result, Time};
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc};

/// When the use of each token and session was last recorded. Once a minute is enough, so that reads
/// do not cause writes.
#[derive(Default)]
pub struct LastUsedCache(Mutex<HashMap<String, Time>>);

const TOUCH_SECONDS: i64 = 60;

impl LastUsedCache {
    /// Recorded in the background: it must not delay a request or fail it if the disk is full.
    pub(crate) fn note(&self, app: &Arc<App>, actor: &Actor) {
        let session = actor.signed_in.as_ref().map(|p| p.session.id.to_string());
        let Some(key) = actor.token.as_ref().map(ToString::to_string).or(session) else { return };
        let now = app.now();
        if self.0.lock().get(&key).is_some_and(|last| now < last.plus_seconds(TOUCH_SECONDS)) {
            return;
        }
        self.0.lock().insert(key.clone(), now);
        let app = app.clone();
        let actor = actor.clone();
        tokio::spawn(async move {
            if let Err(e) = write_touch(&app, &actor, now).await {
                tracing::debug!("the use of {key} could not be noted: {e}");
            }
        });
    }
}

async fn write_touch(app: &App, actor: &Actor, now: Time) -> Result<()> {
    if let Some(person) = &actor.signed_in {
        return people::touch_session(app, person.session_id()).await;
    }
    let Some(token) = &actor.token else { return Ok(()) };
    let mut tx = app.store.begin_write().await?;
    mainstay_store::tokens::touch(&mut tx, token, now).await?;
    mainstay_store::commit(tx).await
}
