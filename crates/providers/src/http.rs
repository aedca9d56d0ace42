//! The HTTP client of all providers: which addresses it connects to, what it repeats, and how it
//! words errors.
//!
//! Requests return a nested result. The outer error means that no usable reply arrived. The inner
//! one, an [`ApiError`], is the provider's refusal, which the caller may inspect. An order is a
//! request that creates a machine: it is not repeated if it may have succeeded, as that could rent
//! a second one.

use jiff::Timestamp;
use mainstay_drivers::{
    egress::{EgressPolicy, EgressRoute, host_and_port},
    provider::{AcceptedOrder, ProviderSpec},
    proxy,
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Result,
    error::{ErrorKind, sanitize},
};
use parking_lot::Mutex;
use reqwest::{Certificate, Client, Method, Proxy, Url, header::HeaderMap, redirect::Policy};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{collections::BTreeMap, fmt::Display, sync::Arc, time::Duration};
use tokio::{sync::OwnedMutexGuard, time::sleep};

pub const MAX_PAGES: u32 = 200;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(60);
const RETRIES: u32 = 2;
const RETRY_PAUSE: Duration = Duration::from_millis(400);
const MAX_RATE_LIMIT_SECONDS: u64 = 30;
const MAX_BODY_BYTES: usize = 64 << 20;
const MAX_MESSAGE_CHARS: usize = 300;

/// Decides after which failures a request is repeated.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum RequestKind {
    Read,
    Write,
    CreateMachine,
}

/// Why a provider refused a request.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum ErrorCause {
    Credentials,
    Permission,
    Quota,
    SoldOut,
    RateLimit,
    /// Only the provider's own error code means this: a bare 404 may come from any server.
    NotFound,
    Exists,
    /// Nothing was done, and the same request may work soon.
    Busy,
    /// It is unknown whether anything was done.
    Server,
    Other,
}

pub struct ApiError {
    pub status: u16,
    pub cause: ErrorCause,
    pub code: String,
    message: String,
}

impl ApiError {
    /// Without a `cause`, the status decides.
    pub fn new(status: u16, cause: Option<ErrorCause>, code: &str, message: &str) -> Self {
        let cause = cause.unwrap_or(match status {
            401 => ErrorCause::Credentials,
            403 => ErrorCause::Permission,
            429 => ErrorCause::RateLimit,
            408 | 500.. => ErrorCause::Server,
            _ => ErrorCause::Other,
        });
        ApiError { status, cause, code: code.into(), message: message.into() }
    }
}

/// The body of a success, or the provider's error.
pub type Reply = Result<Vec<u8>, ApiError>;

pub struct Request {
    pub kind: RequestKind,
    pub method: Method,
    pub url: Url,
    pub headers: Vec<(&'static str, String)>,
    pub body: Option<String>,
}

struct Response {
    status: u16,
    retry_after: Option<u64>,
    body: Vec<u8>,
}

/// The credentials that a provider takes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum AuthScheme {
    Token,
    AccessKey,
}

pub struct Http {
    pub spec: ProviderSpec,
    parse_api_error: fn(u16, &[u8]) -> ApiError,
}

impl Http {
    pub fn new(
        spec: &ProviderSpec,
        auth: AuthScheme,
        parse_api_error: fn(u16, &[u8]) -> ApiError,
    ) -> Result<Self> {
        let needs_access_key = auth == AuthScheme::AccessKey;
        if let Some(endpoint) = &spec.account.endpoint {
            host_and_port("endpoint", endpoint)?;
            parse_url(endpoint)?;
        }
        let is_word =
            |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        let problem = match (spec.account.access_key.as_deref(), needs_access_key) {
            (None, true) => Some("this kind of provider needs an access key and its secret key"),
            (Some(key), true) if !is_word(key) => {
                Some("the access key must be one word of ASCII characters")
            }
            (Some(_), false) => Some("this kind of provider needs a token and no access key"),
            _ => None,
        };
        if let Some(problem) = problem {
            return Err(Error::invalid("access_key", problem));
        }
        if !is_word(spec.secret.reveal()) {
            let (field, noun) =
                if needs_access_key { ("secret_key", "secret key") } else { ("token", "token") };
            return Err(Error::invalid(
                field,
                format!("the {noun} must be one word of ASCII characters"),
            ));
        }
        Ok(Http { spec: spec.clone(), parse_api_error })
    }

    pub fn name(&self) -> &str {
        &self.spec.account.name
    }

    pub fn url(&self, default_base: &str, path: &str) -> Result<Url> {
        parse_url(&format!(
            "{}{path}",
            self.spec.account.endpoint.as_deref().unwrap_or(default_base).trim_end_matches('/')
        ))
    }

    /// Keeps this process from changing one firewall twice at once. `region` is `None` if one
    /// firewall serves all regions. The locks are static because an account may be opened many
    /// times.
    pub async fn lock_firewall(&self, region: Option<&str>) -> OwnedMutexGuard<()> {
        static LOCKS: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>> =
            Mutex::new(BTreeMap::new());
        let key = format!("{} {}", self.spec.account.id, region.unwrap_or_default());
        let lock = LOCKS.lock().entry(key).or_default().clone();
        lock.lock_owned().await
    }

    /// Keeps this process from deleting a key or a group that an order is about to name. It uses
    /// the table of firewall locks, with a key that is no region.
    pub async fn lock_orders(&self) -> OwnedMutexGuard<()> {
        self.lock_firewall(Some("(orders)")).await
    }

    /// Sends the request, and repeats it where that is safe. Every kind waits out a short rate
    /// limit. Reads and writes are repeated if the provider is busy, and reads also after a server
    /// or network error. An order is repeated only after a rate limit.
    pub async fn send(&self, request: &Request) -> Result<Reply> {
        let creates = request.kind == RequestKind::CreateMachine;
        let client = self
            .client(&request.url)
            .await
            .map_err(|e| if creates { mark_not_ordered(e) } else { e })?;
        let mut retries = 0;
        let mut waited = 0u64;
        loop {
            let (outcome, is_repeatable) = match self.exchange(&client, request).await {
                Ok(Response { status: 200..=299, body, .. }) => return Ok(Ok(body)),
                Ok(Response { status, retry_after, body }) => {
                    let refusal = (self.parse_api_error)(status, &body);
                    if refusal.cause == ErrorCause::RateLimit {
                        // Wait 1, 1, 2, 4, … seconds, and no longer than the provider asks: Hetzner
                        // names the time of its full recovery, but allows a request much sooner.
                        let seconds = retry_after.unwrap_or(waited).min(waited).max(1);
                        waited += seconds;
                        if waited > MAX_RATE_LIMIT_SECONDS {
                            let seconds = retry_after.unwrap_or(seconds);
                            return Err(self
                                .refusal_error(&refusal)
                                .with_hint(format!("try again in {seconds} s"))
                                .with_retry_after(seconds));
                        }
                        sleep(Duration::from_secs(seconds)).await;
                        continue;
                    }
                    let is_repeatable = matches!(
                        (refusal.cause, request.kind),
                        (ErrorCause::Busy, _) | (ErrorCause::Server, RequestKind::Read)
                    );
                    (Ok(Err(refusal)), is_repeatable)
                }
                Err(e) if creates => return Err(mark_may_exist(e)),
                Err(e) => (Err(e), request.kind == RequestKind::Read),
            };
            if creates || !is_repeatable || retries == RETRIES {
                return outcome;
            }
            retries += 1;
            sleep(RETRY_PAUSE * retries).await;
        }
    }

    /// Builds a client that connects only to the checked addresses, or to the proxy.
    async fn client(&self, url: &Url) -> Result<Client> {
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let port = url.port_or_known_default().unwrap_or_default();
        let egress = EgressPolicy::new(self.spec.own_addresses.clone());
        let route = egress
            .route("endpoint", url.scheme(), host, port)
            .await
            .map_err(|e| e.context(format!("provider {}", self.name())))?;
        let builder = Client::builder()
            .redirect(Policy::none())
            .retry(reqwest::retry::never())
            .no_proxy()
            .timeout(TIMEOUT)
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_max_idle_per_host(0)
            .user_agent(concat!("Mainstay/", env!("CARGO_PKG_VERSION")));
        let builder = match route {
            EgressRoute::Direct(addresses) => builder.resolve_to_addrs(host, &addresses),
            EgressRoute::Proxy(proxy_url) => builder.proxy(
                Proxy::all(proxy_url.reveal())
                    .map_err(|_| proxy::invalid_url_error(url.scheme()))?,
            ),
        };
        // Reading the system's certificates takes longer than a local request.
        let builder = if url.scheme() == "http" {
            builder.tls_certs_only(Vec::<Certificate>::new())
        } else {
            mainstay_https::trust(builder, [])
        };
        builder.build().map_err(|e| Error::internal(e.without_url()))
    }

    async fn exchange(&self, client: &Client, request: &Request) -> Result<Response> {
        let mut builder = client.request(request.method.clone(), request.url.clone());
        for (name, value) in &request.headers {
            builder = builder.header(*name, value.as_str());
        }
        if let Some(body) = &request.body {
            builder = builder.body(body.clone());
        }
        let mut response = builder.send().await.map_err(|e| self.unreachable_error(&e))?;
        let mut body = vec![];
        while let Some(chunk) = response.chunk().await.map_err(|e| self.unreachable_error(&e))? {
            if body.len() + chunk.len() > MAX_BODY_BYTES {
                return Err(self.unexpected_reply_error("the reply is too large"));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(Response {
            status: response.status().as_u16(),
            retry_after: retry_after(response.headers(), Timestamp::now()),
            body,
        })
    }

    pub fn require_success(&self, reply: Reply) -> Result<Vec<u8>> {
        reply.map_err(|refusal| self.refusal_error(&refusal))
    }

    /// Does the same as `require_success`, but returns `None` for a refusal with this cause.
    pub fn require_success_unless(
        &self,
        cause: ErrorCause,
        reply: Reply,
    ) -> Result<Option<Vec<u8>>> {
        match reply {
            Err(refusal) if refusal.cause == cause => Ok(None),
            reply => self.require_success(reply).map(Some),
        }
    }

    /// Returns the ID from the reply to an order. The rest of the body is dropped, because it may
    /// hold a root password.
    pub fn created_machine_id(
        &self,
        reply: Reply,
        region: &str,
        read_id: impl FnOnce(&[u8]) -> Option<String>,
    ) -> Result<String> {
        let refusal = match reply {
            Ok(body) => {
                return read_id(&body).ok_or_else(|| {
                    mark_may_exist(self.unexpected_reply_error("the ID of the machine is missing"))
                });
            }
            Err(refusal) => refusal,
        };
        let e = self.refusal_error(&refusal);
        let name = self.name();
        Err(match refusal.cause {
            ErrorCause::Server | ErrorCause::Exists => mark_may_exist(e),
            ErrorCause::Busy => mark_not_ordered(e.with_code(ErrorCode::ProviderRefused)),
            ErrorCause::SoldOut => e.with_hint(format!(
                "choose another plan from `mainstay provider plans {name} --region {}`",
                sanitize(region)
            )),
            _ => e,
        })
    }

    pub fn refusal_error(&self, refusal: &ApiError) -> Error {
        let code = if refusal.code.is_empty() {
            format!("HTTP {}", refusal.status)
        } else {
            refusal.code.clone()
        };
        let detail = self.sanitize_message(&if refusal.message.is_empty() {
            code
        } else {
            format!("{code}: {}", refusal.message)
        });
        let name = self.name();
        let message = |problem: &str| format!("provider {name} {problem} ({detail})");
        let flags = if self.spec.account.access_key.is_some() {
            "--access-key ID --secret-key-file FILE"
        } else {
            "--token-file FILE"
        };
        let change = ActionKind::ChangeProvider.target(name).with_args(flags);
        let replace = format!("replace the credentials with {change}");
        let denied = |problem: &str, hint: String| {
            let e = Error::conflict(ErrorCode::ProviderCredentials, message(problem));
            if self.spec.is_saved { e.with_hint(hint).with_action(change.clone()) } else { e }
        };
        match refusal.cause {
            ErrorCause::Credentials => denied("rejected the credentials", replace),
            ErrorCause::Permission => denied(
                "denied access",
                format!("Mainstay needs read and write access: grant it, or {replace}"),
            ),
            ErrorCause::Quota => Error::conflict(
                ErrorCode::ProviderQuota,
                message("reports that a limit of the account is reached"),
            )
            .with_hint("ask the provider to raise the limit, or delete unused resources"),
            ErrorCause::SoldOut => {
                Error::conflict(ErrorCode::SoldOut, message("reports that the plan is sold out"))
            }
            ErrorCause::RateLimit => Error::new(
                ErrorKind::TooMany,
                ErrorCode::ProviderRateLimit,
                message("received too many requests"),
            ),
            ErrorCause::Busy | ErrorCause::Server => Error::unavailable(
                ErrorCode::ProviderUnreachable,
                message("is temporarily unavailable"),
            ),
            ErrorCause::NotFound | ErrorCause::Exists | ErrorCause::Other => {
                Error::failed(ErrorCode::ProviderRefused, message("refused the request"))
            }
        }
    }

    pub fn unexpected_reply_error(&self, reason: impl Display) -> Error {
        let message = format!(
            "provider {} sent an unexpected reply ({})",
            self.name(),
            self.sanitize_message(&reason.to_string())
        );
        let e = Error::failed(ErrorCode::ProviderProtocol, message);
        if self.spec.account.endpoint.is_some() {
            e.with_hint("check the endpoint of the provider")
        } else {
            e
        }
    }

    pub fn endless_list_error(&self) -> Error {
        self.unexpected_reply_error(format!("a list has more than {MAX_PAGES} pages"))
    }

    pub fn no_image_error(&self, region: &str, architecture: &str) -> Error {
        let name = self.name();
        let wanted = format!("for {} in {}", sanitize(architecture), sanitize(region));
        let e = match &self.spec.account.image {
            Some(image) => Error::invalid(
                "image",
                format!("provider {name} has no image \"{}\" {wanted}", sanitize(image)),
            ),
            None => Error::failed(
                ErrorCode::ProviderRefused,
                format!("provider {name} has no Debian image {wanted}"),
            ),
        };
        let change = ActionKind::ChangeProvider.target(name).with_args("--image IMAGE");
        e.with_hint(format!("choose an image with {change}")).with_action(change)
    }

    fn unreachable_error(&self, e: &reqwest::Error) -> Error {
        let mut reason: &dyn std::error::Error = e;
        while let Some(inner) = reason.source() {
            reason = inner;
        }
        Error::unavailable(
            ErrorCode::ProviderUnreachable,
            format!(
                "provider {} did not answer ({})",
                self.name(),
                self.sanitize_message(&reason.to_string())
            ),
        )
    }

    /// Turns a provider's text into one short line. Long runs of base64 are left out: they may be a
    /// key that is quoted from the user data.
    pub fn sanitize_message(&self, text: &str) -> String {
        let is_key = |word: &str| {
            word.split(|c: char| !c.is_ascii_alphanumeric() && !"+/=_-".contains(c))
                .any(|run| run.len() >= 64)
        };
        let text = text.replace(self.spec.secret.reveal(), "…");
        let words: Vec<&str> =
            text.split_whitespace().map(|word| if is_key(word) { "…" } else { word }).collect();
        let line = words.join(" ");
        // `escape_debug` leaves printable characters as they are, except for these three.
        let mut printable =
            line.chars().filter(|c| matches!(c, '"' | '\'' | '\\') || c.escape_debug().len() == 1);
        let short: String = printable.by_ref().take(MAX_MESSAGE_CHARS).collect();
        if printable.next().is_some() { short + "…" } else { short }
    }
}

fn parse_url(text: &str) -> Result<Url> {
    text.parse().map_err(|_| Error::invalid("endpoint", "the endpoint is not a valid URL"))
}

/// The seconds to wait, from `Retry-After`, or else from the Unix time in `RateLimit-Reset`.
fn retry_after(headers: &HeaderMap, now: Timestamp) -> Option<u64> {
    let number = |name: &str| headers.get(name)?.to_str().ok()?.trim().parse::<u64>().ok();
    number("retry-after")
        .or_else(|| Some(number("ratelimit-reset")?.saturating_sub(now.as_second().unsigned_abs())))
}

/// Marks an error of `create` after which the machine may exist, by giving it a transient kind.
fn mark_may_exist(e: Error) -> Error {
    Error::unavailable(ErrorCode::ProviderUnreachable, e).with_hint("the machine may exist")
}

/// Marks an error of `create` after which no machine exists. A transient kind would mean that one
/// may exist.
pub fn mark_not_ordered(e: Error) -> Error {
    match e.kind {
        ErrorKind::Unavailable | ErrorKind::TimedOut => Error { kind: ErrorKind::Failed, ..e }
            .with_hint("no machine was created; try again later"),
        _ => e,
    }
}

/// An API with JSON, a bearer token and numbered pages.
pub struct JsonApi {
    pub http: Http,
    pub base: &'static str,
    pub per_page: u32,
    /// Whether more pages follow, given a page, its item count and the total so far. It returns
    /// `None` if the page has no pagination.
    pub has_more: fn(&Value, usize, usize) -> Option<bool>,
}

impl JsonApi {
    async fn send(
        &self,
        kind: RequestKind,
        method: Method,
        url: Url,
        body: Option<&Value>,
    ) -> Result<Reply> {
        let mut headers =
            vec![("authorization", format!("Bearer {}", self.http.spec.secret.reveal()))];
        headers.extend(body.map(|_| ("content-type", "application/json".to_owned())));
        self.http
            .send(&Request { kind, method, url, headers, body: body.map(Value::to_string) })
            .await
    }

    /// Returns the object `key` of the reply, or `None` if the provider reports it as not found.
    pub async fn get<T: DeserializeOwned>(&self, path: &str, key: &str) -> Result<Option<T>> {
        let reply = self
            .send(RequestKind::Read, Method::GET, self.http.url(self.base, path)?, None)
            .await?;
        self.http
            .require_success_unless(ErrorCause::NotFound, reply)?
            .map(|body| self.read(&body, key))
            .transpose()
    }

    /// Returns the items of the array `key` from all pages.
    pub async fn list<T: DeserializeOwned>(
        &self,
        path: &str,
        key: &str,
        query: &[(&str, &str)],
    ) -> Result<Vec<T>> {
        let mut all = vec![];
        for number in 1..=MAX_PAGES {
            let mut url = self.http.url(self.base, path)?;
            url.query_pairs_mut().extend_pairs(query).append_pair("page", &number.to_string());
            url.query_pairs_mut().append_pair("per_page", &self.per_page.to_string());
            let page =
                self.parse(&self.http.require_success(
                    self.send(RequestKind::Read, Method::GET, url, None).await?,
                )?)?;
            let items: Vec<T> = self.field(&page, key)?;
            let count = items.len();
            all.extend(items);
            if !(self.has_more)(&page, count, all.len()).ok_or_else(|| {
                self.http.unexpected_reply_error(format!("{key}: pagination is missing"))
            })? {
                return Ok(all);
            }
        }
        Err(self.http.endless_list_error())
    }

    pub async fn write(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Reply> {
        self.send(RequestKind::Write, method, self.http.url(self.base, path)?, body).await
    }

    /// Deletes a resource. A missing one is not an error.
    pub async fn delete(&self, path: &str) -> Result<()> {
        self.http
            .require_success_unless(
                ErrorCause::NotFound,
                self.write(Method::DELETE, path, None).await?,
            )
            .map(drop)
    }

    /// Orders a machine. Returns the ID of the object `key` of the reply, and the IDs of Hetzner's
    /// actions.
    pub async fn create_machine(
        &self,
        path: &str,
        key: &str,
        region: &str,
        body: &Value,
    ) -> Result<AcceptedOrder> {
        let reply = self
            .send(
                RequestKind::CreateMachine,
                Method::POST,
                self.http.url(self.base, path)?,
                Some(body),
            )
            .await?;
        let id_of = |object: &Value| object["id"].as_u64().map(|id| id.to_string());
        let mut actions = vec![];
        let remote_id = self.http.created_machine_id(reply, region, |body| {
            let body: Value = serde_json::from_slice(body).ok()?;
            actions.extend(id_of(&body["action"]));
            actions.extend(body["next_actions"].as_array().into_iter().flatten().filter_map(id_of));
            id_of(&body[key])
        })?;
        Ok(AcceptedOrder { remote_id, actions })
    }

    pub fn read<T: DeserializeOwned>(&self, body: &[u8], key: &str) -> Result<T> {
        self.field(&self.parse(body)?, key)
    }

    fn parse(&self, body: &[u8]) -> Result<Value> {
        serde_json::from_slice(body)
            .map_err(|_| self.http.unexpected_reply_error("the reply is not JSON"))
    }

    fn field<T: DeserializeOwned>(&self, reply: &Value, key: &str) -> Result<T> {
        let value = reply
            .get(key)
            .ok_or_else(|| self.http.unexpected_reply_error(format!("\"{key}\" is missing")))?;
        T::deserialize(value).map_err(|e| self.http.unexpected_reply_error(format!("{key}: {e}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{ProviderId, Secret, Time, provider::ProviderAccount};

    fn opened(
        endpoint: Option<&str>,
        access_key: Option<&str>,
        needs_access_key: bool,
    ) -> Result<Http> {
        let account = ProviderAccount {
            id: ProviderId::new(),
            name: "cloud".into(),
            kind: "any".into(),
            endpoint: endpoint.map(Into::into),
            access_key: access_key.map(Into::into),
            image: None,
            ssh_keys: vec![],
            max_machines: 1,
            created_at: Time::from_micros(0),
        };
        let spec = ProviderSpec {
            account,
            secret: Secret::new("s3cr3t"),
            installation: "abcdef012345".into(),
            own_addresses: vec![],
            is_saved: true,
        };
        let auth = if needs_access_key { AuthScheme::AccessKey } else { AuthScheme::Token };
        Http::new(&spec, auth, |status, _| ApiError::new(status, None, "", ""))
    }

    #[test]
    fn a_malformed_account_is_refused() {
        for (endpoint, key, needs_key, field) in [
            (Some("host:80"), None, false, "endpoint"),
            (None, None, true, "access_key"),
            (None, Some("AK"), false, "access_key"),
        ] {
            assert_eq!(
                opened(endpoint, key, needs_key).err().and_then(|e| e.field).as_deref(),
                Some(field)
            );
        }
    }

    #[test]
    fn a_create_is_transient_only_if_the_machine_may_exist() {
        let http = opened(None, None, false).unwrap();
        for (status, cause, kind, code) in [
            (401, None, ErrorKind::Conflict, ErrorCode::ProviderCredentials),
            (403, Some(ErrorCause::Quota), ErrorKind::Conflict, ErrorCode::ProviderQuota),
            (500, Some(ErrorCause::SoldOut), ErrorKind::Conflict, ErrorCode::SoldOut),
            (404, Some(ErrorCause::NotFound), ErrorKind::Failed, ErrorCode::ProviderRefused),
            (423, Some(ErrorCause::Busy), ErrorKind::Failed, ErrorCode::ProviderRefused),
            (409, Some(ErrorCause::Exists), ErrorKind::Unavailable, ErrorCode::ProviderUnreachable),
            (502, None, ErrorKind::Unavailable, ErrorCode::ProviderUnreachable),
        ] {
            let e = http
                .created_machine_id(Err(ApiError::new(status, cause, "", "")), "r", |_| None)
                .unwrap_err();
            assert_eq!((e.kind, e.code), (kind, code), "{status}");
        }
        assert_eq!(
            http.created_machine_id(Ok(vec![]), "r", |_| None).unwrap_err().kind,
            ErrorKind::Unavailable
        );
    }

    #[test]
    fn only_saved_credentials_can_be_replaced() {
        let mut http = opened(None, None, false).unwrap();
        for is_saved in [true, false] {
            http.spec.is_saved = is_saved;
            assert_eq!(
                http.refusal_error(&ApiError::new(401, None, "", ""))
                    .message
                    .contains("provider set"),
                is_saved
            );
        }
    }

    #[test]
    fn a_message_is_one_short_line_without_secrets() {
        let http = opened(None, None, false).unwrap();
        assert_eq!(
            http.sanitize_message(&format!("bad\n\x1b'token' s3cr3t {}", "A".repeat(70))),
            "bad 'token' … …"
        );
        assert_eq!(
            http.sanitize_message(&"word ".repeat(200)).chars().count(),
            MAX_MESSAGE_CHARS + 1
        );
    }

    #[test]
    fn retry_after_counts_before_the_reset_time() {
        let mut headers = HeaderMap::new();
        let now = Timestamp::from_second(1000).unwrap();
        headers.insert("ratelimit-reset", "1007".parse().unwrap());
        assert_eq!(retry_after(&headers, now), Some(7));
        headers.insert("retry-after", "2".parse().unwrap());
        assert_eq!(retry_after(&headers, now), Some(2));
    }
}
