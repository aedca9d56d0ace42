//! `Idempotency-Key` of a POST: a repeated request is executed once and gets the same response.

use axum::{
    body::{Body, Bytes, to_bytes},
    http::{HeaderValue, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use mainstay_control::{Actor, App};
use mainstay_model::{Error, ErrorCode, Result};
use mainstay_store as store;
use mainstay_store::idempotency::IdempotencyStatus;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Maximum size of a stored response in bytes. Responses are usually a few kilobytes.
const MAX_RESPONSE_BYTES: usize = 4 * 1024 * 1024;

/// A client's key. It is valid for one actor (token or user) and for one request, whose hash is
/// `fingerprint`.
pub struct Key {
    key: String,
    actor: String,
    fingerprint: String,
}

/// A stored response. Its status has its own column.
#[derive(Serialize, Deserialize)]
struct StoredResponse {
    location: Option<String>,
    body: String,
}

/// The idempotency key of the request, if it has one.
pub fn key(parts: &Parts, body: &Bytes, actor: &Actor) -> Result<Option<Key>> {
    let Some(value) = parts.headers.get("idempotency-key") else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    if text.is_empty() || text.len() > 200 || !text.bytes().all(|b| b.is_ascii_graphic()) {
        return Err(Error::invalid("Idempotency-Key", "1 to 200 visible ASCII characters"));
    }
    let user_id = actor.signed_in.as_ref().map(|p| p.user_id().to_string());
    let actor = actor
        .token
        .as_ref()
        .map(ToString::to_string)
        .or(user_id)
        .unwrap_or_else(|| actor.name.clone());
    Ok(Some(Key { key: text.into(), actor, fingerprint: fingerprint(parts, body) }))
}

/// Hash of everything that defines the request.
fn fingerprint(parts: &Parts, body: &Bytes) -> String {
    let if_match = parts.headers.get(header::IF_MATCH).map(|v| v.as_bytes()).unwrap_or_default();
    let mut hasher = Sha256::new();
    for part in [parts.uri.to_string().as_bytes(), if_match, body] {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    hex::encode(hasher.finalize())
}

impl Key {
    /// Returns the stored response of a repeated request. For a new key, it marks the key as in
    /// progress and returns `None`: the caller must then run the request and call [`Key::finish`].
    pub async fn begin(&self, app: &App) -> Result<Option<Response>> {
        let mut tx = app.store.begin_write().await?;
        let begin = store::idempotency::begin(
            &mut tx,
            &self.key,
            &self.actor,
            &self.fingerprint,
            app.now(),
        )
        .await?;
        store::commit(tx).await?;
        match begin {
            IdempotencyStatus::New => Ok(None),
            IdempotencyStatus::Replay { status, body } => {
                let plain = app.store.sealer().open(&self.actor, &self.key, &body)?;
                let stored = serde_json::from_slice(&plain)
                    .map_err(|e| Error::internal(format!("a kept answer does not read: {e}")))?;
                Ok(Some(replay(status, stored)))
            }
            IdempotencyStatus::InProgress => Err(Error::conflict(
                ErrorCode::IdempotencyInProgress,
                "a request with this key is still running; send it again later to get its response",
            )),
            IdempotencyStatus::Mismatch => {
                let message = "this key was used for another request; use a new key";
                Err(Error::invalid("Idempotency-Key", message)
                    .with_code(ErrorCode::IdempotencyMismatch))
            }
        }
    }

    /// Stores the response encrypted, as it may contain a token. A refused or failed request
    /// changed nothing, so its key can be used again.
    pub async fn finish(&self, app: &App, response: Response) -> Result<Response> {
        if !response.status().is_success() {
            let mut tx = app.store.begin_write().await?;
            store::idempotency::abandon(&mut tx, &self.key, &self.actor).await?;
            store::commit(tx).await?;
            return Ok(response);
        }
        let (parts, body) = response.into_parts();
        let bytes = to_bytes(body, MAX_RESPONSE_BYTES).await.map_err(Error::internal)?;
        let stored = StoredResponse {
            location: parts
                .headers
                .get(header::LOCATION)
                .and_then(|v| v.to_str().ok())
                .map(String::from),
            body: String::from_utf8_lossy(&bytes).into_owned(),
        };
        let plain = serde_json::to_vec(&stored).map_err(Error::internal)?;
        let sealed = app.store.sealer().seal(&self.actor, &self.key, &plain)?;
        let mut tx = app.store.begin_write().await?;
        store::idempotency::finish(
            &mut tx,
            &self.key,
            &self.actor,
            i64::from(parts.status.as_u16()),
            &sealed,
        )
        .await?;
        store::commit(tx).await?;
        Ok(Response::from_parts(parts, Body::from(bytes)))
    }
}

fn replay(status: i64, stored: StoredResponse) -> Response {
    let status = u16::try_from(status)
        .ok()
        .and_then(|s| StatusCode::from_u16(s).ok())
        .unwrap_or(StatusCode::OK);
    let mut response = (status, stored.body).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert("idempotency-replayed", HeaderValue::from_static("true"));
    if let Some(location) = stored.location.and_then(|l| HeaderValue::from_str(&l).ok()) {
        headers.insert(header::LOCATION, location);
    }
    response
}
