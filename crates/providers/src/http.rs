//! The HTTP client of all providers: which addresses it connects to, what it repeats, and how it
//! words errors.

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
const MAX_BODY: usize = 64 << 20;
const MAX_MESSAGE: usize = 300;

/// Decides after which failures a request is repeated.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Effect {
    Read,
    Write,
    CreateMachine,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Cause {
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

pub struct Refusal {
    pub status: u16,
    pub cause: Cause,
    pub code: String,
    message: String,
}

impl Refusal {
    /// Without a `cause`, the status decides.
    pub fn new(status: u16, cause: Option<Cause>, code: &str, message: &str) -> Self {
        let cause = cause.unwrap_or(match status {
            401 => Cause::Credentials,
            403 => Cause::Permission,
            429 => Cause::RateLimit,
            408 | 500.. => Cause::Server,
            _ => Cause::Other,
        });
        Refusal { status, cause, code: code.into(), message: message.into() }
    }
}

/// The body of a success, or the provider's error.
pub type Reply = Result<Vec<u8>, Refusal>;

pub struct Request {
    pub effect: Effect,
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

pub struct Http {
    pub spec: ProviderSpec,
    read_refusal: fn(u16, &[u8]) -> Refusal,
}

impl Http {
    pub fn new(
        spec: &ProviderSpec,
        needs_access_key: bool,
        read_refusal: fn(u16, &[u8]) -> Refusal,
    ) -> Result<Self> {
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
        Ok(Http { spec: spec.clone(), read_refusal })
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

    /// Keeps this process from changing one firewall twice at once. It is static because an account
    /// may be opened many times.
    pub async fn lock_firewall(&self, region: Option<&str>) -> OwnedMutexGuard<()> {
        static LOCKS: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>> =
            Mutex::new(BTreeMap::new());
        let key = format!("{} {}", self.spec.account.id, region.unwrap_or_default());
        let lock = LOCKS.lock().entry(key).or_default().clone();
        lock.lock_owned().await
    }

    /// Keeps this process from deleting a key or a group that an order is about to name.
    pub async fn lock_orders(&self) -> OwnedMutexGuard<()> {
        self.lock_firewall(Some("(orders)")).await
    }

    pub async fn send(&self, request: &Request) -> Result<Reply> {
        let creates = request.effect == Effect::CreateMachine;
        let client = self
            .client(&request.url)
            .await
            .map_err(|e| if creates { not_ordered(e) } else { e })?;
        let mut retries = 0;
        let mut waited = 0u64;
        loop {
            let (outcome, is_repeatable) = match self.exchange(&client, request).await {
                Ok(Response { status: 200..=299, body, .. }) => return Ok(Ok(body)),
                Ok(Response { status, retry_after, body }) => {
                    let refusal = (self.read_refusal)(status, &body);
                    if refusal.cause == Cause::RateLimit {
                        // Hetzner names the time of its full recovery, but allows a request much
                        // sooner.
                        let seconds = retry_after.unwrap_or(waited).min(waited).max(1);
                        waited += seconds;
                        if waited > MAX_RATE_LIMIT_SECONDS {
                            let seconds = retry_after.unwrap_or(seconds);
                            return Err(self
                                .refused(&refusal)
                                .with_hint(format!("try again in {seconds} s"))
                                .with_retry_after(seconds));
                        }
                        sleep(Duration::from_secs(seconds)).await;
                        continue;
                    }
                    let is_repeatable = matches!(
                        (refusal.cause, request.effect),
                        (Cause::Busy, _) | (Cause::Server, Effect::Read)
                    );
                    (Ok(Err(refusal)), is_repeatable)
                }
                Err(e) if creates => return Err(may_exist(e)),
                Err(e) => (Err(e), request.effect == Effect::Read),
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
        let mut response = builder.send().await.map_err(|e| self.unreachable(&e))?;
        let mut body = vec![];
        while let Some(chunk) = response.chunk().await.map_err(|e| self.unreachable(&e))? {
            if body.len() + chunk.len() > MAX_BODY {
                return Err(self.unreadable("the reply is too large"));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(Response {
            status: response.status().as_u16(),
            retry_after: retry_after(response.headers(), Timestamp::now()),
            body,
        })
    }

    pub fn accept(&self, reply: Reply) -> Result<Vec<u8>> {
        reply.map_err(|refusal| self.refused(&refusal))
    }

    /// Does the same as `accept`, but returns `None` for a refusal with this cause.
    pub fn accept_unless(&self, cause: Cause, reply: Reply) -> Result<Option<Vec<u8>>> {
        match reply {
            Err(refusal) if refusal.cause == cause => Ok(None),
            reply => self.accept(reply).map(Some),
        }
    }

    /// Returns the ID from the reply to an order. The rest of the body is dropped, because it may
    /// hold a root password.
    pub fn created(
        &self,
        reply: Reply,
        region: &str,
        read_id: impl FnOnce(&[u8]) -> Option<String>,
    ) -> Result<String> {
        let refusal = match reply {
            Ok(body) => {
                return read_id(&body)
                    .ok_or_else(|| may_exist(self.unreadable("the ID of the machine is missing")));
            }
            Err(refusal) => refusal,
        };
        let e = self.refused(&refusal);
        let name = self.name();
        Err(match refusal.cause {
            Cause::Server | Cause::Exists => may_exist(e),
            Cause::Busy => not_ordered(e.with_code(ErrorCode::ProviderRefused)),
            Cause::SoldOut => e.with_hint(format!(
                "choose another plan from `mainstay provider plans {name} --region {}`",
                sanitize(region)
            )),
            _ => e,
        })
    }

    pub fn refused(&self, refusal: &Refusal) -> Error {
        let code = if refusal.code.is_empty() {
            format!("HTTP {}", refusal.status)
        } else {
            refusal.code.clone()
        };
        let detail = self.clean(&if refusal.message.is_empty() {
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
            Cause::Credentials => denied("rejected the credentials", replace),
            Cause::Permission => denied(
                "denied access",
                format!("Mainstay needs read and write access: grant it, or {replace}"),
            ),
            Cause::Quota => Error::conflict(
                ErrorCode::ProviderQuota,
                message("reports that a limit of the account is reached"),
            )
            .with_hint("ask the provider to raise the limit, or delete unused resources"),
            Cause::SoldOut => {
                Error::conflict(ErrorCode::SoldOut, message("reports that the plan is sold out"))
            }
            Cause::RateLimit => Error::new(
                ErrorKind::TooMany,
                ErrorCode::ProviderRateLimit,
                message("received too many requests"),
            ),
            Cause::Busy | Cause::Server => Error::unavailable(
                ErrorCode::ProviderUnreachable,
                message("is temporarily unavailable"),
            ),
            Cause::NotFound | Cause::Exists | Cause::Other => {
                Error::failed(ErrorCode::ProviderRefused, message("refused the request"))
            }
        }
    }

    pub fn unreadable(&self, reason: impl Display) -> Error {
        let message = format!(
            "provider {} sent an unexpected reply ({})",
            self.name(),
            self.clean(&reason.to_string())
        );
        let e = Error::failed(ErrorCode::ProviderProtocol, message);
        if self.spec.account.endpoint.is_some() {
            e.with_hint("check the endpoint of the provider")
        } else {
            e
        }
    }

    pub fn endless_list(&self) -> Error {
        self.unreadable(format!("a list has more than {MAX_PAGES} pages"))
    }

    pub fn no_image(&self, region: &str, architecture: &str) -> Error {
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

    fn unreachable(&self, e: &reqwest::Error) -> Error {
        let mut reason: &dyn std::error::Error = e;
        while let Some(inner) = reason.source() {
            reason = inner;
        }
        Error::unavailable(
            ErrorCode::ProviderUnreachable,
            format!(
                "provider {} did not answer ({})",
                self.name(),
                self.clean(&reason.to_string())
            ),
        )
    }

    /// Turns a provider's text into one short line. Long runs of base64 are left out: they may be a
    /// key that is quoted from the user data.
    pub fn clean(&self, text: &str) -> String {
        let is_key = |word: &str| {
            word.split(|c: char| !c.is_ascii_alphanumeric() && !"+/=_-".contains(c))
                .any(|run| run.len() >= 64)
        };
        let text = text.replace(self.spec.secret.reveal(), "…");
        let words: Vec<&str> =
            text.split_whitespace().map(|word| if is_key(word) { "…" } else { word }).collect();
        let line = words.join(" ");
        let mut printable =
            line.chars().filter(|c| matches!(c, '"' | '\'' | '\\') || c.escape_debug().len() == 1);
        let short: String = printable.by_ref().take(MAX_MESSAGE).collect();
        if printable.next().is_some() { short + "…" } else { short }
    }
}

fn parse_url(text: &str) -> Result<Url> {
    text.parse().map_err(|_| Error::invalid("endpoint", "the endpoint is not a valid URL"))
}

fn retry_after(headers: &HeaderMap, now: Timestamp) -> Option<u64> {
    let number = |name: &str| headers.get(name)?.to_str().ok()?.trim().parse::<u64>().ok();
    number("retry-after")
        .or_else(|| Some(number("ratelimit-reset")?.saturating_sub(now.as_second().unsigned_abs())))
}

fn may_exist(e: Error) -> Error {
    Error::unavailable(ErrorCode::ProviderUnreachable, e).with_hint("the machine may exist")
}

/// Marks an error of `create` after which no machine exists. A transient kind would mean that one
/// may exist.
pub fn not_ordered(e: Error) -> Error {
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
        effect: Effect,
        method: Method,
        url: Url,
        body: Option<&Value>,
    ) -> Result<Reply> {
        let mut headers =
            vec![("authorization", format!("Bearer {}", self.http.spec.secret.reveal()))];
        headers.extend(body.map(|_| ("content-type", "application/json".to_owned())));
        self.http
            .send(&Request { effect, method, url, headers, body: body.map(Value::to_string) })
            .await
    }

    /// Returns the object `key` of the reply, or `None` if the provider reports it as not found.
    pub async fn get<T: DeserializeOwned>(&self, path: &str, key: &str) -> Result<Option<T>> {
        let reply =
            self.send(Effect::Read, Method::GET, self.http.url(self.base, path)?, None).await?;
        self.http
            .accept_unless(Cause::NotFound, reply)?
            .map(|body| self.read(&body, key))
            .transpose()
    }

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
            let page = self.parse(
                &self.http.accept(self.send(Effect::Read, Method::GET, url, None).await?)?,
            )?;
            let items: Vec<T> = self.field(&page, key)?;
            let count = items.len();
            all.extend(items);
            if !(self.has_more)(&page, count, all.len())
                .ok_or_else(|| self.http.unreadable(format!("{key}: pagination is missing")))?
            {
                return Ok(all);
            }
        }
        Err(self.http.endless_list())
    }

    pub async fn write(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Reply> {
        self.send(Effect::Write, method, self.http.url(self.base, path)?, body).await
    }

    /// Deletes a resource. A missing one is not an error.
    pub async fn delete(&self, path: &str) -> Result<()> {
        self.http
            .accept_unless(Cause::NotFound, self.write(Method::DELETE, path, None).await?)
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
            .send(Effect::CreateMachine, Method::POST, self.http.url(self.base, path)?, Some(body))
            .await?;
        let id_of = |object: &Value| object["id"].as_u64().map(|id| id.to_string());
        let mut actions = vec![];
        let remote_id = self.http.created(reply, region, |body| {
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
        serde_json::from_slice(body).map_err(|_| self.http.unreadable("the reply is not JSON"))
    }

    fn field<T: DeserializeOwned>(&self, reply: &Value, key: &str) -> Result<T> {
        let value =
            reply.get(key).ok_or_else(|| self.http.unreadable(format!("\"{key}\" is missing")))?;
        T::deserialize(value).map_err(|e| self.http.unreadable(format!("{key}: {e}")))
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
        Http::new(&spec, needs_access_key, |status, _| Refusal::new(status, None, "", ""))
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
            (403, Some(Cause::Quota), ErrorKind::Conflict, ErrorCode::ProviderQuota),
            (500, Some(Cause::SoldOut), ErrorKind::Conflict, ErrorCode::SoldOut),
            (404, Some(Cause::NotFound), ErrorKind::Failed, ErrorCode::ProviderRefused),
            (423, Some(Cause::Busy), ErrorKind::Failed, ErrorCode::ProviderRefused),
            (409, Some(Cause::Exists), ErrorKind::Unavailable, ErrorCode::ProviderUnreachable),
            (502, None, ErrorKind::Unavailable, ErrorCode::ProviderUnreachable),
        ] {
            let e =
                http.created(Err(Refusal::new(status, cause, "", "")), "r", |_| None).unwrap_err();
            assert_eq!((e.kind, e.code), (kind, code), "{status}");
        }
        assert_eq!(
            http.created(Ok(vec![]), "r", |_| None).unwrap_err().kind,
            ErrorKind::Unavailable
        );
    }

    #[test]
    fn only_saved_credentials_can_be_replaced() {
        let mut http = opened(None, None, false).unwrap();
        for is_saved in [true, false] {
            http.spec.is_saved = is_saved;
            assert_eq!(
                http.refused(&Refusal::new(401, None, "", "")).message.contains("provider set"),
                is_saved
            );
        }
    }

    #[test]
    fn a_message_is_one_short_line_without_secrets() {
        let http = opened(None, None, false).unwrap();
        assert_eq!(
            http.clean(&format!("bad\n\x1b'token' s3cr3t {}", "A".repeat(70))),
            "bad 'token' … …"
        );
        assert_eq!(http.clean(&"word ".repeat(200)).chars().count(), MAX_MESSAGE + 1);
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
