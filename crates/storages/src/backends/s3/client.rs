//! Sends one signed request to an S3 server, with retries.
//!
//! Retryable statuses (429, 5xx), timeouts, resets and truncated bodies are retried with
//! exponential backoff and jitter: for `Limits::timeout` if the server is silent, and much longer
//! while it answers. Then the call fails with a transient error. Later calls retry only briefly
//! until one succeeds, so that cleaning up after a dead storage does not take hours. Only time
//! without progress counts, so a slow upload does not time out.

use super::{
    addressing::{
        S3Addressing, Target, admit_behind_proxy, can_be_a_host, endpoint, is_location, proxy_of,
        region_of,
    },
    as_of::BucketAsOf,
    listing::page,
    login::{Login, Logins},
    multipart_journal::MultipartJournal,
    request::{BucketRequest, LARGE, Reply, later},
};
use crate::{
    backends::last_progress::LastProgress,
    pool,
    rate_limiter::{PIECE, RateLimiter, TrafficClass},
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

/// How long, how much, how many.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// How long a storage may be without a good answer.
    pub timeout: Duration,
    /// How long a transfer waits for a storage that answers "later".
    pub busy: Duration,
    /// Objects larger than this go up in parts of this size.
    pub part: usize,
    /// Requests under way at a time: so many large ones, and as many small ones.
    pub requests: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            timeout: Duration::from_secs(60),
            busy: Duration::from_secs(15 * 60),
            part: 32 << 20,
            requests: 8,
        }
    }
}

pub struct Client {
    /// The storage's name, for people.
    pub name: String,
    pub place: S3Location,
    pub limits: Limits,
    /// All that is sent and received passes it.
    pub pace: Arc<RateLimiter>,
    /// Where uploads in parts are noted before they begin.
    pub begun: Option<MultipartJournal>,
    pub logins: Logins,
    pub is_proxied: bool,
    pub past: Option<BucketAsOf>,
    http: reqwest::Client,
    handle: Handle,
    /// Large transfers may be throttled for hours. Small requests, such as those of the WAL
    /// archive, must not wait for them.
    large: Semaphore,
    small: Semaphore,
    /// Whether the server takes `DeleteObjects`, as far as is known.
    pub deletes_batches: AtomicBool,
    door: OnceCell<S3Addressing>,
    /// Whether the server knows `If-None-Match` on writes, as far as is known.
    conditional: AtomicBool,
    /// Since when nothing succeeds, once the storage was given up.
    given_up: Mutex<Option<Instant>>,
}

/// An attempt that came to nothing.
struct FailedAttempt {
    quiet_since: Instant,
    why: String,
    pause: Option<Duration>,
    /// The server answered "later".
    is_busy: bool,
    /// Asking again would not help.
    last_word: Option<Error>,
}

impl Client {
    /// To be called on the runtime that will carry the requests.
    pub fn new(
        name: &str,
        place: &S3Location,
        secret: Option<&Secret>,
        limits: Limits,
        pace: Arc<RateLimiter>,
    ) -> Result<Self> {
        let secret = secret.ok_or_else(|| {
            Error::invalid("secret_key", format!("storage {name} has no secret access key; remove it and add it again with its secret key"))
        })?;
        Ok(Client {
            name: name.to_owned(),
            http: super::addressing::http(place, limits.timeout / 6)?,
            is_proxied: proxy_of(&endpoint(&place.endpoint)?).is_some(),
            past: place.as_of.map(BucketAsOf::new).transpose()?,
            place: place.clone(),
            limits,
            pace,
            begun: None,
            logins: Logins::new(Login::new(place, secret)),
            handle: Handle::current(),
            large: Semaphore::new(limits.requests),
            small: Semaphore::new(limits.requests),
            deletes_batches: AtomicBool::new(true),
            door: OnceCell::new(),
            conditional: AtomicBool::new(true),
            given_up: Mutex::default(),
        })
    }

    pub fn noting(self, begun: Option<MultipartJournal>) -> Self {
        Client { begun, ..self }
    }

    /// Takes the place of the storage's `earlier` client, which may still be at work.
    pub fn following(mut self, earlier: Option<&Client>) -> Self {
        if let Some(earlier) = earlier {
            self.logins.follow(&earlier.logins);
        }
        self
    }

    /// What is under way goes on with the credentials of `spec`.
    pub fn renew(&self, spec: &StorageSpec) {
        if let (StorageLocation::S3(place), Some(secret)) = (&spec.place, &spec.secret) {
            self.logins.replace(&Login::new(place, secret));
        }
    }

    /// Waits for `work` on a thread that may block: one of the storages' own, never a worker of the
    /// runtime (there it panics).
    pub fn wait<T>(&self, work: impl Future<Output = T>) -> T {
        self.handle.block_on(work)
    }

    pub fn is_conditional(&self) -> bool {
        self.conditional.load(Ordering::Relaxed)
    }

    pub fn forget_conditional(&self) {
        self.conditional.store(false, Ordering::Relaxed);
    }

    pub async fn door(&self) -> Result<&S3Addressing> {
        self.door.get_or_try_init(|| find_door(self)).await
    }

    /// The answer, whatever it says, as long as it is one.
    pub async fn send(&self, ask: &BucketRequest) -> Result<Reply> {
        match &self.past {
            Some(past) => past.send(self, ask).await,
            None => self.send_as_is(ask).await,
        }
    }

    /// To the bucket as it is now.
    pub async fn send_as_is(&self, ask: &BucketRequest) -> Result<Reply> {
        let door = self.door().await?;
        let reply = self.send_to(door, ask, self.current_timeout()).await?;
        let is_plain_read = matches!(ask.method, Method::GET | Method::HEAD)
            && !ask.key.is_empty()
            && ask.query.is_empty();
        match is_plain_read
            && matches!(
                (reply.status, reply.code().as_str()),
                (403, "" | "AccessDenied") | (400, "")
            ) {
            true => self.explained(door, &ask.key, reply).await,
            false => Ok(reply),
        }
    }

    /// Some servers answer 403 for a missing object, and no refusal of a `HEAD` has a reason. A
    /// list of that key tells both.
    async fn explained(&self, door: &S3Addressing, key: &str, refused: Reply) -> Result<Reply> {
        let ask = BucketRequest::new(Method::GET, "")
            .query("list-type", "2")
            .query("max-keys", "1")
            .query("prefix", key);
        let list = self.send_to(door, &ask, self.current_timeout()).await?;
        let mut found = Vec::new();
        match page(&list.body, &mut found) {
            Ok(next) if found.first().map_or(next.is_none(), |first| first.key != key) => {
                Ok(Reply::missing())
            }
            Err(_) if matches!(list.status, 400 | 403) && refused.body.is_empty() => Ok(list),
            _ => Ok(refused),
        }
    }

    /// Without trying again.
    pub async fn once(&self, ask: &BucketRequest) -> Result<Reply> {
        self.send_to(self.door().await?, ask, Duration::ZERO).await
    }

    /// The same as `send`, where anything but success is an error.
    pub async fn must(&self, doing: &str, ask: &BucketRequest) -> Result<Reply> {
        let reply = self.send(ask).await?;
        if reply.is_good() { Ok(reply) } else { Err(self.refusal(doing, &ask.key, &reply)) }
    }

    pub async fn send_to(
        &self,
        door: &S3Addressing,
        ask: &BucketRequest,
        timeout: Duration,
    ) -> Result<Reply> {
        let payload = ask.payload();
        let ask = &if ask.method == Method::PUT { ask.summed() } else { ask.clone() };
        let mut quiet_since: Option<Instant> = None;
        let mut failing_since: Option<Instant> = None;
        // Those who ask a small question give up after a minute, and so do shortened attempts.
        let busy = if timeout < self.limits.timeout || pool::is_asking() {
            timeout
        } else {
            self.limits.busy
        };
        let mut attempts = 0;
        loop {
            attempts += 1;
            let miss = match self.attempt(door, ask, &payload).await {
                Ok(reply) => {
                    self.note(true);
                    return Ok(Reply { attempts, ..reply });
                }
                Err(miss) => miss,
            };
            if let Some(e) = miss.last_word {
                return Err(e.context(format!("storage {}", self.name)));
            }
            let since = *failing_since.get_or_insert(miss.quiet_since);
            quiet_since = (!miss.is_busy).then(|| quiet_since.unwrap_or(miss.quiet_since));
            let pause = miss.pause.unwrap_or_else(|| self.pause(attempts));
            if since.elapsed() + pause >= busy
                || quiet_since.is_some_and(|quiet| quiet.elapsed() + pause >= timeout)
            {
                // That a question got no answer in time must not cut short the transfers that may
                // still wait.
                if !miss.is_busy || busy >= self.limits.busy {
                    self.note(false);
                }
                return Err(self.gone(&door.host, since.elapsed(), &miss.why));
            }
            tracing::debug!("storage {}: {}; retrying", self.name, miss.why);
            tokio::time::sleep(pause).await;
        }
    }

    fn note(&self, good: bool) {
        let mut given_up = self.given_up.lock();
        *given_up = if good { None } else { Some(Instant::now()) };
    }

    fn current_timeout(&self) -> Duration {
        let given_up = *self.given_up.lock();
        match given_up {
            Some(at) if at.elapsed() < self.limits.timeout => self.limits.timeout / 20,
            _ => self.limits.timeout,
        }
    }

    /// The backoff doubles from a 600th of the timeout to a tenth, and half of it is random.
    fn pause(&self, attempts: u32) -> Duration {
        let whole = (self.limits.timeout / 600) * 2u32.pow(attempts.min(6));
        whole.mul_f64(0.5 + rand::random::<f64>() / 2.0)
    }

    async fn attempt(
        &self,
        door: &S3Addressing,
        ask: &BucketRequest,
        payload: &str,
    ) -> Result<Reply, FailedAttempt> {
        let turn = if ask.is_large() { &self.large } else { &self.small }.acquire().await.ok();
        let beat = LastProgress::new();
        let missed = |why: String| FailedAttempt {
            quiet_since: beat.last(),
            why,
            pause: None,
            is_busy: false,
            last_word: None,
        };
        let answer = tokio::select! {
            answer = self.exchange(door, ask, payload, &beat, turn) => {
                answer.map_err(|(why, last_word)| FailedAttempt { last_word, ..missed(why) })?
            }
            () = beat.stalled(self.limits.timeout / 3) => return Err(missed("no answer".into())),
        };
        match later(ask, &answer) {
            None => Ok(answer),
            Some(why) => {
                // An answer is a sign of life for those who watch the storage, also without a body.
                self.pace.count(1);
                let asked = answer
                    .header("retry-after")
                    .and_then(|v| v.parse().ok())
                    .map(Duration::from_secs);
                Err(FailedAttempt {
                    pause: asked.map(|d| d.min(self.limits.timeout / 6)),
                    is_busy: true,
                    ..missed(why)
                })
            }
        }
    }

    async fn exchange(
        &self,
        door: &S3Addressing,
        ask: &BucketRequest,
        payload: &str,
        beat: &LastProgress,
        mut turn: Option<SemaphorePermit<'_>>,
    ) -> Result<Reply, (String, Option<Error>)> {
        let Target { url, path } =
            door.target(&ask.key, &ask.query_text()).map_err(|e| (e.message.clone(), Some(e)))?;
        // Without TLS, nothing else keeps a name from changing its meaning.
        if self.is_proxied && url.scheme() == "http" {
            admit_behind_proxy(&url)
                .await
                .map_err(|e| (e.message.clone(), Some(e).filter(|e| !e.is_transient())))?;
        }
        let Login { access_key, secret, token } = self.logins.current();
        let token = token.map(|token| ("x-amz-security-token", token.reveal().to_owned()));
        let asked: Vec<_> = ask.headers.iter().cloned().chain(token).collect();
        let signer = Signer {
            access_key: &access_key,
            secret: &secret,
            region: &door.region,
            service: "s3",
        };
        let query = ask.query_text();
        let what = CanonicalRequest {
            method: ask.method.as_str(),
            host: &door.host,
            path: &path,
            query: &query,
            headers: &asked,
            payload,
        };
        let signed = signer.headers(&what, jiff::Timestamp::now());
        let mut request = self.http.request(ask.method.clone(), url);
        for (name, value) in asked.iter().chain(&signed) {
            request = request.header(*name, value);
        }
        if matches!(ask.method, Method::PUT | Method::POST) {
            request =
                request.header("content-length", ask.size()).body(moving(ask, beat, &self.pace));
        }
        let mut response = request.send().await.map_err(plain)?;
        self.pace.meter.add(ask.billed());
        beat.touch();
        let status = response.status().as_u16();
        let headers = response.headers().clone();
        let is_large = |received: usize| {
            received > LARGE
                || headers.get("content-length").and_then(length).is_some_and(|n| n > LARGE)
        };
        let mut body = BytesMut::new();
        while let Some(piece) = response.chunk().await.map_err(plain)? {
            beat.touch();
            if is_large(body.len()) && !ask.is_large() {
                // To wait for a turn among the large ones would leave the connection idle until the
                // server closes it.
                drop(turn.take());
            }
            self.pace.pass_in(lane(is_large(body.len())), piece.len(), || beat.touch()).await;
            beat.touch();
            if body.len() + piece.len() > ask.most.max(64 << 10) {
                return Err((format!("the answer has more than {} bytes", ask.most), None));
            }
            self.pace.meter.received(piece.len());
            body.extend_from_slice(&piece);
        }
        Ok(Reply { status, headers, body: body.freeze(), attempts: 0 })
    }

    fn gone(&self, host: &str, quiet: Duration, why: &str) -> Error {
        let through = if self.is_proxied { " through the proxy" } else { "" };
        let message = format!(
            "storage {} did not answer correctly for {} s ({host}{through}: {}); check that it is running and reachable from this host",
            self.name,
            quiet.as_secs(),
            why
        );
        Error::unavailable(ErrorCode::StorageUnreachable, message)
    }
}

fn length(header: &HeaderValue) -> Option<usize> {
    header.to_str().ok()?.parse().ok()
}

fn lane(is_large: bool) -> TrafficClass {
    if is_large { TrafficClass::Bulk } else { TrafficClass::Express }
}

/// The body in small pieces, at the storage's pace, each of them a sign of life when it is taken.
fn moving(ask: &BucketRequest, beat: &LastProgress, pace: &Arc<RateLimiter>) -> reqwest::Body {
    let mut small = Vec::new();
    for piece in &ask.body {
        let mut rest = piece.clone();
        while !rest.is_empty() {
            small.push(rest.split_to(rest.len().min(PIECE)));
        }
    }
    let lane = lane(ask.is_large());
    let beat = beat.clone();
    let pace = pace.clone();
    reqwest::Body::wrap_stream(stream::iter(small).then(move |piece| {
        let beat = beat.clone();
        let pace = pace.clone();
        async move {
            pace.pass_in(lane, piece.len(), || beat.touch()).await;
            beat.touch();
            pace.meter.sent(piece.len());
            Ok::<_, Infallible>(piece)
        }
    }))
}

/// The innermost cause: the outer ones only repeat the URL. And our own word, where it is a
/// refusal.
fn plain(e: reqwest::Error) -> (String, Option<Error>) {
    let mut cause: &(dyn std::error::Error + 'static) = &e;
    let mut own = None;
    loop {
        own = own.or_else(|| cause.downcast_ref::<Error>().filter(|e| !e.is_transient()).cloned());
        match cause.source() {
            Some(inner) => cause = inner,
            None => return (sanitize(&cause.to_string()), own),
        }
    }
}

/// Finds the addressing style and the region by asking for the bucket's location.
async fn find_door(client: &Client) -> Result<S3Addressing> {
    let place = &client.place;
    if client.is_proxied {
        admit_behind_proxy(&endpoint(&place.endpoint)?).await?;
    }
    let given = place.s3_region.as_deref();
    let styles: &[bool] = match place.path_style {
        PathStyle::On => &[true],
        PathStyle::Off => &[false],
        PathStyle::Auto if can_be_a_host(place)? => &[false, true],
        PathStyle::Auto => &[true],
    };
    if let (Some(_), [style]) = (given, styles) {
        return S3Addressing::new(place, *style, given);
    }
    let mut last = Err(Error::internal("no style to try"));
    for (n, style) in styles.iter().enumerate() {
        // An address style that gets no answer is given up sooner.
        let timeout =
            if n + 1 < styles.len() { client.limits.timeout / 10 } else { client.limits.timeout };
        let door = S3Addressing::new(place, *style, given)?;
        last = ask_location(client, door, timeout).await;
        if last.is_ok() {
            return last;
        }
    }
    last
}

async fn ask_location(
    client: &Client,
    door: S3Addressing,
    timeout: Duration,
) -> Result<S3Addressing> {
    let question = BucketRequest::new(Method::GET, "").query("location", "");
    let reply = client.send_to(&door, &question, timeout).await?;
    if let Some(region) = region_of(&reply).filter(|_| client.place.s3_region.is_none()) {
        return S3Addressing::new(&client.place, door.is_path_style(), Some(&region));
    }
    // A bucket that is not there, or a page of something that is no S3 server at all. A refusal may
    // be either's; where there is a choice the path is the safer one.
    let refused = reply.status == 403 && client.place.path_style == PathStyle::Off;
    let knows = refused || reply.is_good() && is_location(&reply);
    let virtual_miss = !door.is_path_style() && !knows;
    if virtual_miss || reply.status == 404 {
        return Err(client.refusal("finding", "", &reply));
    }
    // 403 and 501 to this question still mean that the style is understood.
    Ok(door)
}
