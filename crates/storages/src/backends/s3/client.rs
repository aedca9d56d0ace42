//! Sends one signed request to an S3 server, with retries.
//!
//! Retryable statuses (429, 5xx), timeouts, resets and truncated bodies are retried with
//! exponential backoff and jitter: for `Limits::timeout` if the server is silent, and much longer
//! while it answers. Then the call fails with a transient error. Later calls retry only briefly
//! until one succeeds, so that cleaning up after a dead storage does not take hours. Only time
//! without progress counts, so a slow upload does not time out.

use super::{
    addressing::{
        S3Addressing, Target, bucket_region, is_location_reply, parse_endpoint, proxy_for,
        require_allowed_behind_proxy, supports_virtual_host,
    },
    as_of::BucketAsOf,
    listing::parse_page,
    login::{Login, Logins},
    multipart_journal::MultipartJournal,
    request::{BucketRequest, LARGE_TRANSFER_BYTES, Reply, retry_reason},
};
use crate::{
    backends::last_progress::LastProgress,
    pool,
    rate_limiter::{PIECE_BYTES, RateLimiter, TrafficClass},
};
use bytes::BytesMut;
use futures::{StreamExt, stream};
use mainstay_drivers::storage::{PathStyle, S3Location, StorageLocation, StorageSpec};
use mainstay_logins::sigv4::{CanonicalRequest, Signer};
use mainstay_model::{Error, ErrorCode, Result, Secret, error::sanitize};
use parking_lot::Mutex;
use reqwest::{Method, header::HeaderValue};
use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::{OnceCell, Semaphore, SemaphorePermit},
    time::Instant,
};

/// The timeouts and sizes of an S3 client.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// How long the server may be silent or unreachable before a request fails.
    pub timeout: Duration,
    /// How long a transfer is retried while the server answers with retryable errors, such as 503.
    pub busy_retry_time: Duration,
    /// The part size of multipart uploads, which larger objects use.
    pub part_bytes: usize,
    /// The most concurrent requests. Large and small requests each have this limit.
    pub max_requests: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            timeout: Duration::from_secs(60),
            busy_retry_time: Duration::from_secs(15 * 60),
            part_bytes: 32 << 20,
            max_requests: 8,
        }
    }
}

/// The client of one S3 storage, shared by all its repositories.
pub struct Client {
    /// The storage's name, for messages.
    pub name: String,
    pub location: S3Location,
    pub limits: Limits,
    /// Limits and counts all bytes that are sent and received.
    pub limiter: Arc<RateLimiter>,
    /// Records multipart uploads before they begin.
    pub journal: Option<MultipartJournal>,
    pub logins: Logins,
    pub is_proxied: bool,
    /// Set if the client shows the bucket read-only, as it was at an earlier time.
    pub past_view: Option<BucketAsOf>,
    http: reqwest::Client,
    handle: Handle,
    /// Large transfers may be throttled for hours. Small requests, such as those of the WAL
    /// archive, must not wait for them.
    large_permits: Semaphore,
    small_permits: Semaphore,
    /// Whether the server supports `DeleteObjects`. True until the server refuses it.
    pub supports_batch_delete: AtomicBool,
    addressing: OnceCell<S3Addressing>,
    /// Whether the server supports `If-None-Match` on writes. True until the server refuses it.
    supports_if_none_match: AtomicBool,
    /// When a request last ran out of retries; `None` if one has succeeded since.
    given_up_at: Mutex<Option<Instant>>,
}

/// One failed attempt to send a request.
struct FailedAttempt {
    /// When the attempt last sent or received anything.
    quiet_since: Instant,
    reason: String,
    retry_after: Option<Duration>,
    /// Whether the server answered with a retryable error, rather than not at all.
    is_busy: bool,
    /// The error to return at once, if a retry would not help.
    fatal_error: Option<Error>,
}

impl Client {
    /// Must be called on the runtime that will send the requests.
    pub fn new(
        name: &str,
        location: &S3Location,
        secret: Option<&Secret>,
        limits: Limits,
        limiter: Arc<RateLimiter>,
    ) -> Result<Self> {
        let secret = secret.ok_or_else(|| {
            Error::invalid("secret_key", format!("storage {name} has no secret access key; remove it and add it again with its secret key"))
        })?;
        Ok(Client {
            name: name.to_owned(),
            http: super::addressing::http_client(location, limits.timeout / 6)?,
            is_proxied: proxy_for(&parse_endpoint(&location.endpoint)?).is_some(),
            past_view: location.as_of.map(BucketAsOf::new).transpose()?,
            location: location.clone(),
            limits,
            limiter,
            journal: None,
            logins: Logins::new(Login::new(location, secret)),
            handle: Handle::current(),
            large_permits: Semaphore::new(limits.max_requests),
            small_permits: Semaphore::new(limits.max_requests),
            supports_batch_delete: AtomicBool::new(true),
            addressing: OnceCell::new(),
            supports_if_none_match: AtomicBool::new(true),
            given_up_at: Mutex::default(),
        })
    }

    pub fn with_journal(self, journal: Option<MultipartJournal>) -> Self {
        Client { journal, ..self }
    }

    /// Links this client to the storage's `earlier` one, which may still be in use, so that new
    /// credentials reach both.
    pub fn replacing(mut self, earlier: Option<&Client>) -> Self {
        if let Some(earlier) = earlier {
            self.logins.link_earlier(&earlier.logins);
        }
        self
    }

    /// Switches to the credentials of `spec`, also for transfers in progress.
    pub fn update_credentials(&self, spec: &StorageSpec) {
        if let (StorageLocation::S3(location), Some(secret)) = (&spec.place, &spec.secret) {
            self.logins.replace(&Login::new(location, secret));
        }
    }

    /// Blocks on `work`. Must be called on a thread of the storage pool, as it panics on a worker
    /// of the runtime.
    pub fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        self.handle.block_on(work)
    }

    pub fn supports_conditional_writes(&self) -> bool {
        self.supports_if_none_match.load(Ordering::Relaxed)
    }

    pub fn disable_conditional_writes(&self) {
        self.supports_if_none_match.store(false, Ordering::Relaxed);
    }

    /// Returns the addressing style and region, which the first call detects.
    pub async fn addressing(&self) -> Result<&S3Addressing> {
        self.addressing.get_or_try_init(|| detect_addressing(self)).await
    }

    /// Sends the request with retries, and returns the reply even if it has an error status.
    pub async fn send(&self, request: &BucketRequest) -> Result<Reply> {
        match &self.past_view {
            Some(past_view) => past_view.send(self, request).await,
            None => self.send_current(request).await,
        }
    }

    /// Like `send`, but always to the bucket's current state, even if the client shows an earlier
    /// time.
    pub async fn send_current(&self, request: &BucketRequest) -> Result<Reply> {
        let addressing = self.addressing().await?;
        let reply = self.send_to(addressing, request, self.current_timeout()).await?;
        let is_plain_read = matches!(request.method, Method::GET | Method::HEAD)
            && !request.key.is_empty()
            && request.query.is_empty();
        let needs_explanation = is_plain_read
            && matches!(
                (reply.status, reply.code().as_str()),
                (403, "" | "AccessDenied") | (400, "")
            );
        match needs_explanation {
            true => self.explain_denial(addressing, &request.key, reply).await,
            false => Ok(reply),
        }
    }

    /// Lists `key` to find out why reading it was denied. Some servers answer 403 for a missing
    /// object, and the reply to a `HEAD` has no body with a reason. Returns a 404 if the key does
    /// not exist, the listing's reply if only that can give a reason, and otherwise `denied`.
    async fn explain_denial(
        &self,
        addressing: &S3Addressing,
        key: &str,
        denied: Reply,
    ) -> Result<Reply> {
        let request = BucketRequest::new(Method::GET, "")
            .query("list-type", "2")
            .query("max-keys", "1")
            .query("prefix", key);
        let listing = self.send_to(addressing, &request, self.current_timeout()).await?;
        let mut objects = Vec::new();
        match parse_page(&listing.body, &mut objects) {
            // An existing key would be the first one with this prefix.
            Ok(next) if objects.first().map_or(next.is_none(), |first| first.key != key) => {
                Ok(Reply::missing())
            }
            Err(_) if matches!(listing.status, 400 | 403) && denied.body.is_empty() => Ok(listing),
            _ => Ok(denied),
        }
    }

    /// Sends the request without retries.
    pub async fn send_once(&self, request: &BucketRequest) -> Result<Reply> {
        self.send_to(self.addressing().await?, request, Duration::ZERO).await
    }

    /// Like `send`, but returns an error unless the status is a success.
    pub async fn send_ok(&self, action: &str, request: &BucketRequest) -> Result<Reply> {
        let reply = self.send(request).await?;
        if reply.is_success() {
            Ok(reply)
        } else {
            Err(self.response_error(action, &request.key, &reply))
        }
    }

    /// Sends the request with this addressing and with retries. It gives up when the server has
    /// been silent for `timeout`, or when attempts have failed for [`Limits::busy_retry_time`].
    pub async fn send_to(
        &self,
        addressing: &S3Addressing,
        request: &BucketRequest,
        timeout: Duration,
    ) -> Result<Reply> {
        let payload = request.payload_hash();
        let request =
            &if request.method == Method::PUT { request.with_md5() } else { request.clone() };
        // `quiet_since` starts again at each answer of a busy server; `failing_since` never does.
        let mut quiet_since: Option<Instant> = None;
        let mut failing_since: Option<Instant> = None;
        // Short jobs (`PoolLane::Quick`) and callers with a shortened timeout do not wait longer
        // for a busy server.
        let busy_timeout = if timeout < self.limits.timeout || pool::is_in_quick_lane() {
            timeout
        } else {
            self.limits.busy_retry_time
        };
        let mut attempts = 0;
        loop {
            attempts += 1;
            let failure = match self.attempt(addressing, request, &payload).await {
                Ok(reply) => {
                    self.record_outcome(true);
                    return Ok(Reply { attempts, ..reply });
                }
                Err(failure) => failure,
            };
            if let Some(e) = failure.fatal_error {
                return Err(e.context(format!("storage {}", self.name)));
            }
            let since = *failing_since.get_or_insert(failure.quiet_since);
            quiet_since = (!failure.is_busy).then(|| quiet_since.unwrap_or(failure.quiet_since));
            let pause = failure.retry_after.unwrap_or_else(|| self.backoff(attempts));
            if since.elapsed() + pause >= busy_timeout
                || quiet_since.is_some_and(|since| since.elapsed() + pause >= timeout)
            {
                // A short request that gives up on a busy server must not shorten the timeout of
                // transfers that may still wait.
                if !failure.is_busy || busy_timeout >= self.limits.busy_retry_time {
                    self.record_outcome(false);
                }
                return Err(self.unreachable_error(
                    &addressing.host,
                    since.elapsed(),
                    &failure.reason,
                ));
            }
            tracing::debug!("storage {}: {}; retrying", self.name, failure.reason);
            tokio::time::sleep(pause).await;
        }
    }

    fn record_outcome(&self, succeeded: bool) {
        let mut given_up_at = self.given_up_at.lock();
        *given_up_at = if succeeded { None } else { Some(Instant::now()) };
    }

    /// Returns the timeout, which is much shorter for a while after a request ran out of retries.
    fn current_timeout(&self) -> Duration {
        let given_up_at = *self.given_up_at.lock();
        match given_up_at {
            Some(at) if at.elapsed() < self.limits.timeout => self.limits.timeout / 20,
            _ => self.limits.timeout,
        }
    }

    /// Returns the pause before the next attempt. It doubles from a 600th of the timeout to a
    /// tenth, and half of it is random.
    fn backoff(&self, attempts: u32) -> Duration {
        let backoff = (self.limits.timeout / 600) * 2u32.pow(attempts.min(6));
        backoff.mul_f64(0.5 + rand::random::<f64>() / 2.0)
    }

    /// Sends the request once. A retryable status, or no progress for a third of the timeout, is a
    /// failed attempt. `payload` is the hash of the body.
    async fn attempt(
        &self,
        addressing: &S3Addressing,
        request: &BucketRequest,
        payload: &str,
    ) -> Result<Reply, FailedAttempt> {
        let permits = if request.is_large() { &self.large_permits } else { &self.small_permits };
        let permit = permits.acquire().await.ok();
        let last_progress = LastProgress::new();
        let failed = |reason: String| FailedAttempt {
            quiet_since: last_progress.last(),
            reason,
            retry_after: None,
            is_busy: false,
            fatal_error: None,
        };
        let reply = tokio::select! {
            reply = self.exchange(addressing, request, payload, &last_progress, permit) => {
                reply.map_err(|(reason, fatal_error)| FailedAttempt { fatal_error, ..failed(reason) })?
            }
            () = last_progress.stalled(self.limits.timeout / 3) => return Err(failed("no answer".into())),
        };
        match retry_reason(request, &reply) {
            None => Ok(reply),
            Some(reason) => {
                // Count one byte, so that stall detection sees the reply as progress even if it has
                // no body.
                self.limiter.count_transferred(1);
                let retry_after = reply
                    .header("retry-after")
                    .and_then(|value| value.parse().ok())
                    .map(Duration::from_secs);
                Err(FailedAttempt {
                    retry_after: retry_after.map(|duration| duration.min(self.limits.timeout / 6)),
                    is_busy: true,
                    ..failed(reason)
                })
            }
        }
    }

    /// Signs and sends the request, and reads the reply. The error is the reason for the failure,
    /// and the fatal error if a retry would not help.
    async fn exchange(
        &self,
        addressing: &S3Addressing,
        request: &BucketRequest,
        payload: &str,
        last_progress: &LastProgress,
        mut permit: Option<SemaphorePermit<'_>>,
    ) -> Result<Reply, (String, Option<Error>)> {
        let Target { url, path } = addressing
            .target(&request.key, &request.query_text())
            .map_err(|e| (e.message.clone(), Some(e)))?;
        // Without TLS, nothing else protects against a name that now resolves to another address.
        if self.is_proxied && url.scheme() == "http" {
            require_allowed_behind_proxy(&url)
                .await
                .map_err(|e| (e.message.clone(), Some(e).filter(|e| !e.is_transient())))?;
        }
        let Login { access_key, secret, token } = self.logins.current();
        let token = token.map(|token| ("x-amz-security-token", token.reveal().to_owned()));
        let headers: Vec<_> = request.headers.iter().cloned().chain(token).collect();
        let signer = Signer {
            access_key: &access_key,
            secret: &secret,
            region: &addressing.region,
            service: "s3",
        };
        let query = request.query_text();
        let canonical = CanonicalRequest {
            method: request.method.as_str(),
            host: &addressing.host,
            path: &path,
            query: &query,
            headers: &headers,
            payload,
        };
        let signed = signer.headers(&canonical, jiff::Timestamp::now());
        let mut http_request = self.http.request(request.method.clone(), url);
        for (name, value) in headers.iter().chain(&signed) {
            http_request = http_request.header(*name, value);
        }
        if matches!(request.method, Method::PUT | Method::POST) {
            http_request = http_request
                .header("content-length", request.size())
                .body(throttled_body(request, last_progress, &self.limiter));
        }
        let mut response = http_request.send().await.map_err(describe_error)?;
        self.limiter.meter.add(request.billing_class());
        last_progress.touch();
        let status = response.status().as_u16();
        let headers = response.headers().clone();
        let is_large = |received: usize| {
            received > LARGE_TRANSFER_BYTES
                || headers
                    .get("content-length")
                    .and_then(parse_length)
                    .is_some_and(|n| n > LARGE_TRANSFER_BYTES)
        };
        let mut body = BytesMut::new();
        while let Some(piece) = response.chunk().await.map_err(describe_error)? {
            last_progress.touch();
            if is_large(body.len()) && !request.is_large() {
                // The response turns out to be large. Waiting for a large permit now would leave
                // the connection idle until the server closes it.
                drop(permit.take());
            }
            self.limiter
                .acquire_as(traffic_class(is_large(body.len())), piece.len(), || {
                    last_progress.touch()
                })
                .await;
            last_progress.touch();
            // The minimum leaves room for an error message when only a few bytes were requested.
            if body.len() + piece.len() > request.max_response_bytes.max(64 << 10) {
                return Err((
                    format!("the answer has more than {} bytes", request.max_response_bytes),
                    None,
                ));
            }
            self.limiter.meter.count_received(piece.len());
            body.extend_from_slice(&piece);
        }
        // `send_to` fills in the number of attempts.
        Ok(Reply { status, headers, body: body.freeze(), attempts: 0 })
    }

    fn unreachable_error(&self, host: &str, elapsed: Duration, reason: &str) -> Error {
        let through = if self.is_proxied { " through the proxy" } else { "" };
        let message = format!(
            "storage {} did not answer correctly for {} s ({host}{through}: {}); check that it is running and reachable from this host",
            self.name,
            elapsed.as_secs(),
            reason
        );
        Error::unavailable(ErrorCode::StorageUnreachable, message)
    }
}

fn parse_length(header: &HeaderValue) -> Option<usize> {
    header.to_str().ok()?.parse().ok()
}

fn traffic_class(is_large: bool) -> TrafficClass {
    if is_large { TrafficClass::Bulk } else { TrafficClass::Express }
}

/// Returns the request's body as a stream of small, rate-limited pieces. Each piece counts as
/// progress when it is sent.
fn throttled_body(
    request: &BucketRequest,
    last_progress: &LastProgress,
    limiter: &Arc<RateLimiter>,
) -> reqwest::Body {
    let mut pieces = Vec::new();
    for piece in &request.body {
        let mut rest = piece.clone();
        while !rest.is_empty() {
            pieces.push(rest.split_to(rest.len().min(PIECE_BYTES)));
        }
    }
    let class = traffic_class(request.is_large());
    let last_progress = last_progress.clone();
    let limiter = limiter.clone();
    reqwest::Body::wrap_stream(stream::iter(pieces).then(move |piece| {
        let last_progress = last_progress.clone();
        let limiter = limiter.clone();
        async move {
            limiter.acquire_as(class, piece.len(), || last_progress.touch()).await;
            last_progress.touch();
            limiter.meter.count_sent(piece.len());
            Ok::<_, Infallible>(piece)
        }
    }))
}

/// Returns the innermost cause, as the outer ones only repeat the URL. Also returns Mainstay's own
/// error among the causes, if there is a permanent one.
fn describe_error(e: reqwest::Error) -> (String, Option<Error>) {
    let mut cause: &(dyn std::error::Error + 'static) = &e;
    let mut fatal_error = None;
    loop {
        fatal_error = fatal_error
            .or_else(|| cause.downcast_ref::<Error>().filter(|e| !e.is_transient()).cloned());
        match cause.source() {
            Some(inner) => cause = inner,
            None => return (sanitize(&cause.to_string()), fatal_error),
        }
    }
}

/// Finds the addressing style and the region by asking for the bucket's location.
async fn detect_addressing(client: &Client) -> Result<S3Addressing> {
    let location = &client.location;
    if client.is_proxied {
        require_allowed_behind_proxy(&parse_endpoint(&location.endpoint)?).await?;
    }
    let configured_region = location.s3_region.as_deref();
    // The addressing styles to try, in order: `true` is path style, `false` virtual-host style.
    let styles: &[bool] = match location.path_style {
        PathStyle::On => &[true],
        PathStyle::Off => &[false],
        PathStyle::Auto if supports_virtual_host(location)? => &[false, true],
        PathStyle::Auto => &[true],
    };
    if let (Some(_), [is_path_style]) = (configured_region, styles) {
        return S3Addressing::new(location, *is_path_style, configured_region);
    }
    let mut result = Err(Error::internal("no style to try"));
    for (attempt, is_path_style) in styles.iter().enumerate() {
        // Use a shorter timeout if there is another style to try.
        let timeout = if attempt + 1 < styles.len() {
            client.limits.timeout / 10
        } else {
            client.limits.timeout
        };
        let addressing = S3Addressing::new(location, *is_path_style, configured_region)?;
        result = request_location(client, addressing, timeout).await;
        if result.is_ok() {
            return result;
        }
    }
    result
}

/// Sends `GetBucketLocation` with this addressing. Returns the addressing with the bucket's region,
/// or an error if it does not work.
async fn request_location(
    client: &Client,
    addressing: S3Addressing,
    timeout: Duration,
) -> Result<S3Addressing> {
    let request = BucketRequest::new(Method::GET, "").query("location", "");
    let reply = client.send_to(&addressing, &request, timeout).await?;
    if let Some(region) = bucket_region(&reply)
        && client.location.s3_region.is_none()
    {
        return S3Addressing::new(&client.location, addressing.is_path_style(), Some(&region));
    }
    // The bucket may be missing, or the reply may come from a server that is not S3. A 403 is
    // ambiguous, so path style is preferred unless it is turned off.
    let is_denied = reply.status == 403 && client.location.path_style == PathStyle::Off;
    let is_understood = is_denied || reply.is_success() && is_location_reply(&reply);
    let is_wrong_style = !addressing.is_path_style() && !is_understood;
    if is_wrong_style || reply.status == 404 {
        return Err(client.response_error("finding", "", &reply));
    }
    // In path style, even a 403 or a 501 shows that the server understands the style.
    Ok(addressing)
}
