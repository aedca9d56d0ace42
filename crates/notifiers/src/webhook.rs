//! Webhooks: one JSON POST per message, signed so that the receiver can verify who sent it and
//! when.
//!
//! The signature is over the time and the body: `Mainstay-Signature: t=<seconds>,v1=<hex of
//! HMAC-SHA256(secret, "<t>.<body>")>`. A receiver refuses old times, and drops a
//! `Mainstay-Delivery` it has seen before: messages come at least once.
//!
//! A channel for a chat service is a webhook too, but gets that service's payload, unsigned.

use crate::{MAX_INPUT_BYTES, TIMEOUT, chat};
use async_trait::async_trait;
use aws_lc_rs::hmac;
use mainstay_drivers::{
    egress::{EgressPolicy, EgressRoute},
    notifier::{ChatService, Notifier, SendReceipt, WebhookChannel},
    proxy,
};
use mainstay_model::{
    Error, ErrorCode, Result, Secret, Time, host_name, notification::Notification,
    text::reformat_times,
};
use reqwest::{
    Certificate, Client, ClientBuilder, Proxy, RequestBuilder, Response, Url, redirect::Policy,
};
use serde::Serialize;
use std::net::IpAddr;

pub const SIGNATURE_HEADER: &str = "mainstay-signature";
pub const DELIVERY_HEADER: &str = "mainstay-delivery";
pub const EVENT_HEADER: &str = "mainstay-event";

pub(crate) struct WebhookNotifier {
    name: String,
    url: Url,
    host: String,
    port: u16,
    certificates: Vec<Certificate>,
    /// The chat service whose payload is sent. `None` for a signed webhook.
    chat: Option<ChatService>,
    /// The signing key of a webhook, or the access token of ntfy. Other chat services have none.
    secret: Option<Secret>,
    egress: EgressPolicy,
}

/// The JSON body of a webhook. Fields are only ever added.
#[derive(Serialize)]
struct Body<'a> {
    /// The message's ID, which stays the same when it is sent again.
    delivery: &'a str,
    event: &'a str,
    at: Time,
    project: &'a str,
    cluster: Option<&'a str>,
    object_kind: &'a str,
    object: &'a str,
    good: bool,
    title: &'a str,
    text: &'a str,
    /// The dashboard's page for the object.
    link: Option<&'a str>,
    /// The section of the manual about a raised alert.
    manual_link: Option<&'a str>,
}

/// The value of [`SIGNATURE_HEADER`] for a body sent at a time.
pub fn sign(secret: &str, at: Time, body: &[u8]) -> String {
    let seconds = at.micros().div_euclid(1_000_000);
    let mut context =
        hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()));
    context.update(format!("{seconds}.").as_bytes());
    context.update(body);
    format!("t={seconds},v1={}", hex::encode(context.sign()))
}

impl WebhookNotifier {
    pub fn new(
        name: &str,
        spec: &WebhookChannel,
        secret: Option<Secret>,
        egress: EgressPolicy,
    ) -> Result<Self> {
        let (url, host, port) = parse_url(&spec.url)?;
        if spec.chat == Some(ChatService::Teams) && is_office_connector(&host) {
            let retired = "Microsoft has retired Office 365 connectors, and their URLs drop messages without an error; \
                           create a webhook with the Workflows app in Teams, and add a channel with its URL";
            return Err(Error::invalid("url", retired));
        }
        validate_secret(spec.chat, &url, secret.as_ref().map(Secret::reveal))?;
        let certificates = match &spec.ca {
            None => vec![],
            Some(pem) => match Certificate::from_pem_bundle(pem.as_bytes()) {
                Ok(all) if !all.is_empty() => all,
                _ => return Err(Error::invalid("ca", "this is not a PEM certificate")),
            },
        };
        Ok(WebhookNotifier {
            name: name.into(),
            url,
            host,
            port,
            certificates,
            chat: spec.chat,
            secret,
            egress,
        })
    }

    /// Builds a client that uses only this route.
    fn client(&self, route: EgressRoute) -> Result<Client> {
        let builder: ClientBuilder = Client::builder()
            .redirect(Policy::none())
            .no_proxy()
            .timeout(TIMEOUT)
            .connect_timeout(TIMEOUT)
            .pool_max_idle_per_host(0)
            .user_agent(concat!("Mainstay/", env!("CARGO_PKG_VERSION")));
        let builder = match route {
            EgressRoute::Direct(addresses) => builder.resolve_to_addrs(&self.host, &addresses),
            EgressRoute::Proxy(proxy_url) => builder.proxy(
                Proxy::all(proxy_url.reveal())
                    .map_err(|_| proxy::invalid_url_error(self.url.scheme()))?,
            ),
        };
        let builder = mainstay_https::trust(builder, self.certificates.iter().cloned());
        builder.build().map_err(|e| Error::internal(e.without_url()))
    }

    async fn route(&self) -> Result<EgressRoute> {
        self.egress.route("url", self.url.scheme(), &self.host, self.port).await
    }

    /// Sends the notification once: as a signed webhook, or in the format of the chat service.
    async fn post(
        &self,
        client: &Client,
        notification: &Notification,
        now: Time,
    ) -> Result<Response> {
        let secret = self.secret.as_ref().map(Secret::reveal);
        let request = match self.chat {
            None => with_signed_body(
                client.post(self.url.clone()),
                notification,
                secret.unwrap_or_default(),
                now,
            )?,
            Some(chat) => {
                let mut url = self.url.clone();
                if chat == ChatService::Ntfy {
                    // ntfy takes JSON at the URL without the topic, which is in the body instead.
                    url.set_path(
                        self.url
                            .path()
                            .trim_end_matches('/')
                            .strip_suffix(topic(&self.url))
                            .unwrap_or_default(),
                    );
                }
                let request = client
                    .post(url)
                    .body(chat::payload(chat, notification, topic(&self.url)).to_string());
                match secret {
                    Some(token) => request.bearer_auth(token),
                    None => request,
                }
            }
        };
        request
            .header("content-type", "application/json")
            .send()
            .await
            .map_err(|e| request_error(&self.target(), e))
    }
}

/// Checks that the secret suits the kind of channel, and that an ntfy URL ends with a topic.
fn validate_secret(chat: Option<ChatService>, url: &Url, secret: Option<&str>) -> Result<()> {
    let refused = |message: &str| Err(Error::invalid("secret", message));
    match (chat, secret) {
        (None, None) => refused("a webhook needs a secret to sign its messages"),
        (None, Some(secret)) if !(16..=256).contains(&secret.len()) => {
            refused("the secret of a webhook must have 16 to 256 bytes")
        }
        (Some(ChatService::Ntfy), _) if topic(url).is_empty() => {
            Err(Error::invalid("url", "the URL must end with the topic: https://ntfy.sh/TOPIC"))
        }
        (Some(ChatService::Ntfy), Some(token))
            if !token.bytes().all(|byte| byte.is_ascii_graphic()) =>
        {
            refused("this is not an access token of ntfy")
        }
        (Some(ChatService::Slack | ChatService::Discord | ChatService::Teams), Some(_)) => {
            refused("this service needs no secret besides its URL")
        }
        _ => Ok(()),
    }
}

fn is_office_connector(host: &str) -> bool {
    let host = host.trim_end_matches('.');
    host.ends_with(".webhook.office.com")
        || ["webhook.office.com", "outlook.office.com", "outlook.office365.com"].contains(&host)
}

/// Returns ntfy's topic: the last part of the path.
fn topic(url: &Url) -> &str {
    url.path().trim_end_matches('/').rsplit('/').next().unwrap_or_default()
}

/// Parses the URL, with its host and port. An error does not quote it, because it may hold a
/// secret.
fn parse_url(text: &str) -> Result<(Url, String, u16)> {
    let invalid = |reason: &str| {
        Error::invalid("url", format!("expected http(s)://host[:port]/path: {reason}"))
    };
    if text.len() > MAX_INPUT_BYTES {
        return Err(invalid("the URL is too long"));
    }
    let url: Url = text.parse().map_err(|_| invalid("the URL is not valid"))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(invalid("the URL must start with http:// or https://"));
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(invalid(
            "the URL must not contain a user name or password; messages are signed instead",
        ));
    }
    let port = url
        .port_or_known_default()
        .filter(|p| *p != 0)
        .ok_or_else(|| invalid("port 0 is not valid"))?;
    // Brackets are the URL's way to write an IPv6 address, not a part of it.
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_string();
    // Check an IP address as it was typed, because the URL parser also turns other numbers into
    // addresses.
    let typed = if host.parse::<IpAddr>().is_ok() { host_name::url_authority(text) } else { &host };
    host_name::parse_with_port("url", typed).map_err(|_| invalid("the host name is not valid"))?;
    Ok((url, host, port))
}

#[async_trait]
impl Notifier for WebhookNotifier {
    fn name(&self) -> &str {
        &self.name
    }

    /// Leaves out the path, which may be a secret.
    fn target(&self) -> String {
        let rest = if self.url.path() == "/" && self.url.query().is_none() { "" } else { "/…" };
        format!("{}{rest}", self.url.origin().ascii_serialization())
    }

    async fn check(&self) -> Result<()> {
        let addresses = match self.route().await? {
            EgressRoute::Direct(addresses) => addresses,
            // Only a request shows that the proxy reaches the host. The path is left out, so that
            // nothing is triggered.
            route @ EgressRoute::Proxy(_) => {
                let request = self.client(route)?.head(self.url.origin().ascii_serialization());
                return request
                    .send()
                    .await
                    .map(drop)
                    .map_err(|e| request_error(&self.target(), e));
            }
        };
        let connect =
            tokio::time::timeout(TIMEOUT, tokio::net::TcpStream::connect(addresses.as_slice()));
        match connect.await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(e)) => Err(Error::unavailable(
                ErrorCode::WebhookUnreachable,
                format!("{} does not answer: {e}", self.target()),
            )),
            Err(_) => Err(timed_out(&self.target())),
        }
    }

    async fn send(&self, notification: &Notification, now: Time) -> Result<SendReceipt> {
        let client = self.client(self.route().await?)?;
        let mut response = self.post(&client, notification, now).await?;
        // Chat services have undocumented rules for links, and refuse the whole message for a link
        // that breaks one.
        if response.status().as_u16() == 400 && self.chat.is_some() && notification.link.is_some() {
            let plain = Notification { link: None, manual_link: None, ..notification.clone() };
            response = self.post(&client, &plain, now).await?;
        }
        // The body of the response is ignored: it could reveal internal services to the user who
        // entered the address.
        let status = response.status();
        let answer = require_success(&self.target(), status.as_u16(), &status.to_string())?;
        Ok(SendReceipt { response: answer, refusals: vec![] })
    }
}

fn with_signed_body(
    request: RequestBuilder,
    notification: &Notification,
    secret: &str,
    now: Time,
) -> Result<RequestBuilder> {
    let body = serde_json::to_vec(&Body {
        delivery: notification.id.as_str(),
        event: notification.kind.as_str(),
        at: notification.at,
        project: notification.project.as_str(),
        cluster: notification.cluster.as_deref(),
        object_kind: &notification.object_kind,
        object: &notification.object,
        good: notification.needs_no_action,
        title: &notification.title,
        text: &reformat_times(&notification.text, Time::format_utc),
        link: notification.link.as_deref(),
        manual_link: notification.manual_link.as_deref(),
    })
    .map_err(Error::internal)?;
    Ok(request
        .header(DELIVERY_HEADER, notification.id.as_str())
        .header(EVENT_HEADER, notification.kind.as_str())
        .header(SIGNATURE_HEADER, sign(secret, now, &body))
        .body(body))
}

/// Returns the status line of a 2xx response. Any other status is an error, which is transient for
/// timeouts, rate limits and server errors.
fn require_success(target: &str, code: u16, status_line: &str) -> Result<String> {
    let refused = |reason: &str| {
        Err(Error::failed(
            ErrorCode::WebhookRefused,
            format!("{target} answered {status_line}{reason}"),
        ))
    };
    match code {
        200..=299 => Ok(status_line.into()),
        300..=399 => refused("; redirects are not followed, so use the address of the redirect"),
        408 | 425 | 429 | 500..=599 => Err(Error::unavailable(
            ErrorCode::WebhookFailed,
            format!("{target} answered {status_line}"),
        )),
        _ => refused(""),
    }
}

fn timed_out(target: &str) -> Error {
    Error::timed_out(format!("{target} did not answer within {} s", TIMEOUT.as_secs()))
}

fn request_error(target: &str, e: reqwest::Error) -> Error {
    if e.is_timeout() {
        return timed_out(target);
    }
    // The root cause is the most useful one to a user.
    let mut reason: &dyn std::error::Error = &e;
    while let Some(inner) = reason.source() {
        reason = inner;
    }
    let reason = reason.to_string();
    Error::unavailable(
        ErrorCode::WebhookUnreachable,
        format!("{target} cannot be reached: {reason}"),
    )
    .with_internal_detail(e.without_url())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened(url: &str) -> Result<WebhookNotifier> {
        let spec = WebhookChannel { url: url.into(), ca: None, chat: None };
        WebhookNotifier::new(
            "ops",
            &spec,
            Some(Secret::new("0123456789abcdef")),
            EgressPolicy::default(),
        )
    }

    #[test]
    fn a_signature_is_what_any_hmac_makes() {
        // printf '1700000000.{}' | openssl dgst -sha256 -hmac 0123456789abcdef
        let signed = sign("0123456789abcdef", Time::from_micros(1_700_000_000_999_999), b"{}");
        assert_eq!(
            signed,
            "t=1700000000,v1=e4f8e2ecae2295b2ddb2f0b5584c8275e226c0ebe9b3b819e70156bb67122e3e"
        );
    }

    #[test]
    fn only_plain_addresses_are_taken() {
        for bad in [
            "",
            "ftp://a/",
            "file:///etc/passwd",
            "unix:/run/x",
            "http://",
            "http://user@host/",
            "http://u:p@host/",
            "host:80",
            "http://h:0/",
            "http://2852039166/",
            "http://0xa9.0xfe.0xa9.0xfe/",
            "http://0/",
        ] {
            assert_eq!(opened(bad).err().and_then(|e| e.field), Some("url".into()), "{bad}");
        }
    }

    #[test]
    fn teams_needs_the_url_of_a_workflow() {
        for (url, is_refused) in [
            ("https://Contoso.webhook.office.com/webhookb2/a", true),
            ("https://outlook.office.com/webhook/a", true),
            ("https://prod-05.westeurope.logic.azure.com/workflows/a", false),
        ] {
            let spec = WebhookChannel { url: url.into(), ca: None, chat: Some(ChatService::Teams) };
            let refusal = WebhookNotifier::new("ops", &spec, None, EgressPolicy::default()).err();
            assert_eq!(
                refusal.is_some_and(|e| e.message.contains("Workflows")),
                is_refused,
                "{url}"
            );
        }
    }

    #[test]
    fn a_target_does_not_tell_the_path() {
        assert_eq!(
            opened("https://hooks.example.com/T0/secret?x=1").unwrap().target(),
            "https://hooks.example.com/…"
        );
        assert_eq!(opened("http://127.0.0.1:9000").unwrap().target(), "http://127.0.0.1:9000");
    }

    /// This only runs the check, so nothing connects even if the check is wrong.
    #[test]
    fn forbidden_addresses_are_refused() {
        for bad in ["http://169.254.169.254/latest", "http://[::ffff:a9fe:a9fe]/"] {
            let (_, host, port) = parse_url(bad).unwrap();
            let e = EgressPolicy::default()
                .check_address("url", std::net::SocketAddr::new(host.parse().unwrap(), port))
                .expect_err(bad);
            assert_eq!(e.code, "address_blocked", "{bad}: {e}");
        }
    }

    #[test]
    fn what_makes_sense_to_try_again() {
        assert_eq!(require_success("x", 204, "204 No Content").as_deref(), Ok("204 No Content"));
        for again in [408, 429, 500, 503] {
            assert!(require_success("x", again, "").unwrap_err().is_transient(), "{again}");
        }
        for never in [301, 302, 400, 401, 403, 404, 410, 413] {
            assert!(!require_success("x", never, "").unwrap_err().is_transient(), "{never}");
        }
    }
}
