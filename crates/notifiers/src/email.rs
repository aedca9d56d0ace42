//! E-mail over SMTP.
//!
//! `smtps://` uses TLS from the first byte, and `smtp://` requires STARTTLS. Plain text is allowed
//! only to a loopback address: that traffic cannot be intercepted, and local relays have no
//! matching certificate.

use crate::{MAX_INPUT_BYTES, TIMEOUT};
use async_trait::async_trait;
use lettre::{
    Message,
    message::{
        Mailbox, SinglePart,
        header::{HeaderName, HeaderValue},
    },
    transport::smtp::{
        Error as SmtpError,
        authentication::{Credentials, DEFAULT_MECHANISMS},
        client::{AsyncSmtpConnection, Certificate, TlsParameters},
        commands::{Data, Mail, Rcpt},
        extension::{ClientId, Extension, MailBodyParameter, MailParameter},
    },
};
use mainstay_drivers::{
    egress::EgressPolicy,
    notifier::{EmailChannel, Notifier, SendReceipt},
};
use mainstay_model::{
    Error, ErrorCode, Result, Secret, Time, error::sanitize, host_name, notification::Notification,
    text::reformat_times,
};
use std::{
    net::SocketAddr,
    time::{Duration, UNIX_EPOCH},
};
use tokio_rustls::rustls;

/// The limit of recipients of one message.
const MAX_RECIPIENTS: usize = 20;
/// The timeout of a whole SMTP session: greeting, TLS, login and message.
const SESSION_TIMEOUT: Duration = Duration::from_secs(20);
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);
const OFTEN_BLOCKED_PORTS: [u16; 2] = [25, 465];

pub(crate) struct EmailNotifier {
    name: String,
    server: Server,
    from: Mailbox,
    to: Vec<Mailbox>,
    login: Option<(String, Secret)>,
    /// A CA certificate to trust in addition to the usual ones.
    certificate: Option<Certificate>,
    egress: EgressPolicy,
}

#[derive(Debug, Clone, PartialEq)]
struct Server {
    host: String,
    port: u16,
    /// Whether TLS starts with the first byte, rather than with STARTTLS.
    uses_implicit_tls: bool,
}

impl EmailNotifier {
    pub fn new(
        name: &str,
        spec: &EmailChannel,
        secret: Option<Secret>,
        egress: EgressPolicy,
    ) -> Result<Self> {
        let server = parse_server(&spec.smtp)?;
        if spec.to.is_empty() || spec.to.len() > MAX_RECIPIENTS {
            return Err(Error::invalid(
                "to",
                format!("the recipients must be 1 to {MAX_RECIPIENTS} addresses"),
            ));
        }
        let login = match (&spec.username, secret) {
            (Some(user), Some(password)) if !user.is_empty() && user.len() <= MAX_INPUT_BYTES => {
                Some((user.clone(), password))
            }
            (None, None) => None,
            _ => {
                return Err(Error::invalid(
                    "username",
                    "enter both a user name and a password, or neither",
                ));
            }
        };
        let certificate = |pem: &String| {
            Certificate::from_pem(pem.as_bytes())
                .map_err(|_| Error::invalid("ca", "this is not a PEM certificate"))
        };
        Ok(EmailNotifier {
            name: name.into(),
            server,
            from: parse_mailbox("from", &spec.from)?,
            to: spec.to.iter().map(|a| parse_mailbox("to", a)).collect::<Result<_>>()?,
            login,
            certificate: spec.ca.as_ref().map(certificate).transpose()?,
            egress,
        })
    }

    /// Returns the TLS settings. `None` means plain text, which is used only for `smtp://` to a
    /// loopback address, and only if no CA certificate is configured.
    fn tls(&self, address: SocketAddr) -> Result<Option<TlsParameters>> {
        if !self.server.uses_implicit_tls
            && self.certificate.is_none()
            && address.ip().to_canonical().is_loopback()
        {
            return Ok(None);
        }
        let mut parameters = TlsParameters::builder(self.server.host.clone());
        let fallback = mainstay_https::fallback_roots()
            .filter_map(|der| Certificate::from_der(der.to_vec()).ok());
        for certificate in fallback.chain(self.certificate.clone()) {
            parameters = parameters.add_root_certificate(certificate);
        }
        parameters.build().map(Some).map_err(Error::internal)
    }

    /// Connects to exactly this address, and logs in. The certificate must match the server's host
    /// name.
    async fn connect(&self, address: SocketAddr) -> Result<AsyncSmtpConnection> {
        let tls = self.tls(address)?;
        let (implicit_tls, starttls) =
            if self.server.uses_implicit_tls { (tls, None) } else { (None, tls) };
        let client = ClientId::default();
        let connected = AsyncSmtpConnection::connect_tokio1(
            address,
            Some(TIMEOUT),
            &client,
            implicit_tls,
            None,
        )
        .await;
        let mut connection = connected.map_err(|e| self.smtp_error(e))?;
        if let Some(parameters) = starttls {
            connection.starttls(parameters, &client).await.map_err(|e| self.smtp_error(e))?;
        }
        if let Some((user, password)) = &self.login {
            let credentials = Credentials::new(user.clone(), password.reveal().into());
            connection
                .auth(DEFAULT_MECHANISMS, &credentials)
                .await
                .map_err(|e| self.smtp_error(e))?;
        }
        Ok(connection)
    }

    /// Sends the message to each recipient that the server accepts. The transports of lettre give
    /// up at the first refusal.
    async fn submit(
        &self,
        connection: &mut AsyncSmtpConnection,
        notification: &Notification,
    ) -> Result<SendReceipt> {
        self.send_mail_from(connection).await?;
        let mut accepted = vec![];
        let mut refusals: Vec<Error> = vec![];
        for to in &self.to {
            match self.send_rcpt_to(connection, to).await? {
                None => accepted.push(to.clone()),
                Some(refusal) => refusals.push(refusal.context(&to.email)),
            }
        }
        if accepted.is_empty() {
            // Prefer a transient refusal, so that the message is retried while any recipient may
            // still accept it.
            let index = refusals.iter().position(Error::is_transient).unwrap_or(0);
            return Err(refusals.swap_remove(index));
        }
        let message = self.build_message(notification, &accepted)?.formatted();
        connection.command(Data).await.map_err(|e| self.smtp_error(e))?;
        let response = connection.message(&message).await.map_err(|e| self.smtp_error(e))?;
        let words: Vec<&str> = response.message().collect();
        let answer =
            format!("{} {}", response.code(), sanitize(&words.join(" "))).trim_end().to_string();
        Ok(SendReceipt {
            response: answer,
            refusals: refusals.into_iter().map(|refusal| refusal.message).collect(),
        })
    }

    /// Sends `MAIL FROM`, and asks for UTF-8 if an address needs it and the server supports it. An
    /// error if the sender's address needs it and the server does not.
    async fn send_mail_from(&self, connection: &mut AsyncSmtpConnection) -> Result<()> {
        if !is_ascii(&self.from) && !supports_utf8(connection) {
            return Err(self.no_utf8_error());
        }
        let mut parameters = vec![];
        if supports_utf8(connection) && !(is_ascii(&self.from) && self.to.iter().all(is_ascii)) {
            parameters = vec![
                MailParameter::SmtpUtfEight,
                MailParameter::Body(MailBodyParameter::EightBitMime),
            ];
        }
        connection
            .command(Mail::new(Some(self.from.email.clone()), parameters))
            .await
            .map(drop)
            .map_err(|e| self.smtp_error(e))
    }

    /// Sends `RCPT TO`, and returns the refusal if the server refuses this recipient. An error
    /// concerns the connection, and so all recipients.
    async fn send_rcpt_to(
        &self,
        connection: &mut AsyncSmtpConnection,
        to: &Mailbox,
    ) -> Result<Option<Error>> {
        if !is_ascii(to) && !supports_utf8(connection) {
            return Ok(Some(self.no_utf8_error()));
        }
        match connection.command(Rcpt::new(to.email.clone(), vec![])).await {
            Ok(_) => Ok(None),
            Err(e) if e.status().is_some() => Ok(Some(self.smtp_error(e))),
            Err(e) => Err(self.smtp_error(e)),
        }
    }

    fn no_utf8_error(&self) -> Error {
        Error::failed(
            ErrorCode::SmtpRefused,
            format!("{} accepts only addresses with ASCII characters", self.target()),
        )
    }

    /// Returns the first address of the host that accepts a connection.
    async fn reachable_address(&self) -> Result<SocketAddr> {
        let addresses = self.egress.resolve("smtp", &self.server.host, self.server.port).await?;
        let connected = tokio::time::timeout(TIMEOUT, async {
            let mut last = None;
            for address in addresses {
                match tokio::net::TcpStream::connect(address).await {
                    Ok(_) => return Ok(address),
                    Err(e) => last = Some(e),
                }
            }
            Err(last.map_or_else(String::new, |e| e.to_string()))
        });
        match connected.await {
            Ok(Ok(address)) => Ok(address),
            Ok(Err(reason)) => Err(Error::unavailable(
                ErrorCode::SmtpUnreachable,
                format!("{} cannot be reached: {reason}", self.target()),
            )),
            Err(_) => Err(self.connect_timeout_error()),
        }
    }

    fn connect_timeout_error(&self) -> Error {
        let port = self.server.port;
        if !OFTEN_BLOCKED_PORTS.contains(&port) {
            return self.timed_out();
        }
        self.timed_out().with_hint(format!("many hosting providers block outgoing port {port}, so try STARTTLS with smtp://HOST:587"))
    }

    fn timed_out(&self) -> Error {
        Error::timed_out(format!("{} did not answer in time", self.target()))
    }

    fn build_message(
        &self,
        notification: &Notification,
        recipients: &[Mailbox],
    ) -> Result<Message> {
        let header = |name: &'static str, value: &str| {
            HeaderValue::new(HeaderName::new_from_ascii_str(name), value.into())
        };
        // A title may contain text from users, and a line break in it would begin another header.
        let mut builder = Message::builder()
            .from(self.from.clone())
            .subject(format!("[Mainstay] {}", one_line(&notification.title)))
            .date(
                UNIX_EPOCH
                    + Duration::from_micros(u64::try_from(notification.at.micros()).unwrap_or(0)),
            )
            .message_id(Some(format!("<{}@mainstay>", notification.id)))
            .raw_header(header("Auto-Submitted", "auto-generated"))
            .raw_header(header("Mainstay-Delivery", notification.id.as_str()))
            .raw_header(header("Mainstay-Event", notification.kind.as_str()));
        for to in recipients {
            builder = builder.to(to.clone());
        }
        let cluster_line =
            notification.cluster.as_ref().map(|c| format!("Cluster: {c}\r\n")).unwrap_or_default();
        let text = to_mail_lines(&reformat_times(&notification.text, Time::format_utc));
        let link = notification.link.as_ref().map(|link| format!("{link}\r\n")).unwrap_or_default();
        let manual = notification
            .manual_link
            .as_ref()
            .map(|link| format!("Manual: {link}\r\n"))
            .unwrap_or_default();
        let body = format!(
            "{text}\r\n\r\n{link}{manual}{cluster_line}{}: {}\r\nTime: {}\r\n",
            capitalize(&notification.object_kind),
            notification.object,
            notification.at.format_utc()
        );
        builder.singlepart(SinglePart::plain(body)).map_err(|e| {
            Error::failed(ErrorCode::MailNotMade, format!("could not create the message: {e}"))
        })
    }

    async fn with_timeout<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::time::timeout(SESSION_TIMEOUT, work).await.unwrap_or_else(|_| Err(self.timed_out()))
    }

    /// Converts an error of lettre. The kind of the result says whether a later attempt may work:
    /// `unavailable` and `timed_out` are transient, and `failed` is not.
    fn smtp_error(&self, e: SmtpError) -> Error {
        // Some layers repeat their cause and others hide it, so report the root cause.
        let mut reason: &dyn std::error::Error = &e;
        while let Some(inner) = reason.source() {
            reason = inner;
        }
        let reason = sanitize(&reason.to_string());
        let target = self.target();
        match e.status() {
            Some(code) if e.is_permanent() => Error::failed(
                ErrorCode::MailRefused,
                format!("{target} refused the message: {code} {reason}"),
            ),
            Some(code) => Error::unavailable(
                ErrorCode::MailPutOff,
                format!("{target} temporarily refused the message: {code} {reason}"),
            ),
            None if e.is_timeout() => self.timed_out(),
            // A certificate can be renewed, so the message stays in the queue.
            None if is_bad_certificate(&e) => Error::unavailable(
                ErrorCode::SmtpTls,
                format!(
                    "the certificate of {target} is not trusted: {reason}; to trust another CA certificate, use --ca-file"
                ),
            ),
            None if e.is_tls() => Error::failed(
                ErrorCode::SmtpTls,
                format!(
                    "the TLS connection to {target} failed: {reason}; to trust another CA certificate, use --ca-file"
                ),
            ),
            None if e.is_client() => Error::failed(
                ErrorCode::SmtpRefused,
                format!("{target} does not support a required feature: {reason}"),
            ),
            None => Error::unavailable(
                ErrorCode::SmtpUnreachable,
                format!("the connection to {target} was lost: {reason}"),
            ),
        }
    }
}

/// Whether the server's certificate was rejected. lettre reports a failed handshake as a connection
/// error, with the error of rustls inside an I/O error.
fn is_bad_certificate(e: &SmtpError) -> bool {
    let mut cause = std::error::Error::source(e);
    while let Some(error) = cause {
        if let Some(inner) =
            error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref)
        {
            return matches!(
                inner.downcast_ref::<rustls::Error>(),
                Some(rustls::Error::InvalidCertificate(_))
            );
        }
        cause = error.source();
    }
    false
}

/// Parses `smtps://host[:port]` or `smtp://host[:port]`.
fn parse_server(text: &str) -> Result<Server> {
    let invalid = |reason: &str| {
        Error::invalid(
            "smtp",
            format!("expected smtps://host[:port], or smtp://host[:port] for STARTTLS: {reason}"),
        )
    };
    let (uses_implicit_tls, rest) = match text.split_once("://") {
        Some(("smtps", rest)) => (true, rest),
        Some(("smtp", rest)) => (false, rest),
        _ => return Err(invalid("the address must start with smtps:// or smtp://")),
    };
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    if rest.contains('@') {
        return Err(invalid("enter the user name and password separately"));
    }
    let (host, port) = host_name::parse_with_port("smtp", rest)?;
    Ok(Server {
        host,
        port: port.unwrap_or(if uses_implicit_tls { 465 } else { 587 }),
        uses_implicit_tls,
    })
}

fn parse_mailbox(field: &str, text: &str) -> Result<Mailbox> {
    let is_valid = text.len() <= 320 && !text.chars().any(char::is_control);
    let parsed = is_valid.then(|| text.parse().ok()).flatten();
    parsed.ok_or_else(|| {
        Error::invalid(field, format!("\"{}\" is not an e-mail address", sanitize(text)))
    })
}

fn is_ascii(mailbox: &Mailbox) -> bool {
    mailbox.email.user().is_ascii() && mailbox.email.domain().is_ascii()
}

fn supports_utf8(connection: &AsyncSmtpConnection) -> bool {
    connection.server_info().supports_feature(Extension::SmtpUtfEight)
}

fn one_line(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(200).collect()
}

/// Ends each line with CRLF, and replaces other control characters. Some servers refuse a message
/// with a bare CR or a NUL, and others take a dot between two CRs for its end.
fn to_mail_lines(text: &str) -> String {
    let clean = |line: &str| line.replace(|c: char| c.is_control() && c != '\t', " ");
    text.lines().map(clean).collect::<Vec<_>>().join("\r\n")
}

fn capitalize(word: &str) -> String {
    let mut chars = word.chars();
    chars.next().map(|c| c.to_uppercase().chain(chars).collect()).unwrap_or_default()
}

#[async_trait]
impl Notifier for EmailNotifier {
    fn name(&self) -> &str {
        &self.name
    }

    fn target(&self) -> String {
        let Server { host, port, uses_implicit_tls } = &self.server;
        let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
        format!("{}://{host}:{port}", if *uses_implicit_tls { "smtps" } else { "smtp" })
    }

    async fn check(&self) -> Result<()> {
        let address = self.reachable_address().await?;
        let session = async {
            let mut connection = self.connect(address).await?;
            let is_connected = connection.test_connected().await;
            connection.abort().await;
            Ok(is_connected)
        };
        match self.with_timeout(session).await? {
            true => Ok(()),
            false => Err(Error::unavailable(
                ErrorCode::SmtpUnreachable,
                format!("{} closed the connection", self.target()),
            )),
        }
    }

    async fn send(&self, notification: &Notification, _: Time) -> Result<SendReceipt> {
        let address = self.reachable_address().await?;
        let session = async {
            let mut connection = self.connect(address).await?;
            let sent = self.submit(&mut connection, notification).await;
            // A server that does not answer the QUIT has the message anyway.
            let _ = tokio::time::timeout(QUIT_TIMEOUT, connection.abort()).await;
            sent
        };
        self.with_timeout(session).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{NotificationId, ProjectId, notification::NotificationKind};

    fn spec() -> EmailChannel {
        EmailChannel {
            smtp: "smtps://mail.example.com".into(),
            from: "Mainstay <m@example.com>".into(),
            to: vec!["a@example.com".into()],
            username: None,
            ca: None,
        }
    }

    fn opened(spec: EmailChannel) -> Result<EmailNotifier> {
        EmailNotifier::new("ops", &spec, None, EgressPolicy::default())
    }

    #[test]
    fn servers() {
        let is = |text: &str, host: &str, port, uses_implicit_tls| {
            assert_eq!(
                parse_server(text).unwrap(),
                Server { host: host.into(), port, uses_implicit_tls },
                "{text}"
            )
        };
        is("smtps://mail.example.com", "mail.example.com", 465, true);
        is("smtp://mail.example.com/", "mail.example.com", 587, false);
        is("smtp://127.0.0.1:2525", "127.0.0.1", 2525, false);
        is("smtps://[fd00::1]:25", "fd00::1", 25, true);
        is("smtp://[::1]", "::1", 587, false);
        for bad in [
            "",
            "mail.example.com",
            "http://a",
            "smtp://",
            "smtp://a:0",
            "smtp://a:99999",
            "smtp://u:p@a",
            "smtp://a b",
            "smtp://a\r\nb",
            "smtp://[::1",
            "smtp://0x7f.1",
        ] {
            assert_eq!(parse_server(bad).unwrap_err().field.as_deref(), Some("smtp"), "{bad}");
        }
    }

    #[test]
    fn a_timeout_names_a_port_that_is_often_blocked() {
        for (smtp, has_hint) in [
            ("smtps://mail.example.com", true),
            ("smtp://mail.example.com:25", true),
            ("smtp://mail.example.com", false),
        ] {
            let e = opened(EmailChannel { smtp: smtp.into(), ..spec() })
                .unwrap()
                .connect_timeout_error();
            assert_eq!(e.message.contains("block outgoing port"), has_hint, "{e}");
        }
    }

    #[test]
    fn addresses_and_login() {
        for bad in ["", "nobody", "a@b\r\nBcc: c@d", "a@b, c@d", "a@b\0"] {
            assert_eq!(
                opened(EmailChannel { to: vec![bad.into()], ..spec() }).err().and_then(|e| e.field),
                Some("to".into()),
                "{bad}"
            );
            assert_eq!(
                opened(EmailChannel { from: bad.into(), ..spec() }).err().and_then(|e| e.field),
                Some("from".into()),
                "{bad}"
            );
        }
        assert!(opened(EmailChannel { to: vec![], ..spec() }).is_err());
        assert!(
            opened(EmailChannel { username: Some("u".into()), ..spec() }).is_err(),
            "no password"
        );
        assert!(
            EmailNotifier::new("ops", &spec(), Some(Secret::new("p")), EgressPolicy::default())
                .is_err(),
            "no user"
        );
    }

    #[test]
    fn a_title_stays_in_its_header() {
        let notification = Notification {
            link: None,
            manual_link: Some("http://db1/docs/run/alerts#node_down".into()),
            id: NotificationId::new(),
            project: ProjectId::new(),
            kind: NotificationKind::BackupFailed,
            at: Time::from_micros(1_795_000_000_000_000),
            cluster: Some("shop".into()),
            object_kind: "backup".into(),
            object: "bk_1".into(),
            needs_no_action: false,
            title: "shop\r\nBcc: evil@example.com\r\n\r\n<b>naïve</b>".into(),
            text: "down since 2026-12-23T16:50:22.155316Z\n.\nsecond\r.\r\0\x1bthird".into(),
        };
        let notifier = opened(spec()).unwrap();
        let text = String::from_utf8(
            notifier.build_message(&notification, &notifier.to).unwrap().formatted(),
        )
        .unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        let names: Vec<_> = head
            .lines()
            .filter(|l| !l.starts_with(' '))
            .filter_map(|l| l.split_once(':'))
            .map(|(n, _)| n.to_ascii_lowercase())
            .collect();
        assert!(!names.contains(&"bcc".into()), "{head}");
        assert!(names.contains(&"subject".into()), "{head}");
        assert!(head.contains("MIME-Version: 1.0"), "{head}");
        assert!(head.contains("Content-Type: text/plain; charset=utf-8"), "{head}");
        assert!(head.contains(&format!("Message-ID: <{}@mainstay>", notification.id)), "{head}");
        assert!(body.contains("down since 2026-12-23 16:50:22 UTC"), "{body}");
        assert!(body.contains("second .   third"), "{body:?}");
        assert!(body.contains("Manual: http://db1/docs/run/alerts#node_down"), "{body}");
    }
}
