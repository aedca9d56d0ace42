//! The console's wire-protocol connection: logs in, and reads one message at a time. A message that
//! is too large to show is skipped as it arrives.

use async_trait::async_trait;
use bytes::{Buf, Bytes, BytesMut};
use fallible_iterator::FallibleIterator;
use mainstay_drivers::{
    Result,
    console::{Interrupter, no_free_connection},
    engine::Node,
};
use mainstay_model::{ActionKind, Error, ErrorCode, Secret};
use postgres_protocol::{
    authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256},
    message::{
        backend::{COPY_DATA_TAG, Header, Message},
        frontend,
    },
};
use std::{collections::HashMap, io, net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// The largest message that is buffered.
const MAX_MESSAGE_BYTES: usize = 2 << 20;
/// The size of a message's header, which has its tag and its length.
const HEADER_BYTES: usize = 5;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Login<'a> {
    pub address: SocketAddr,
    pub user: &'a str,
    pub database: &'a str,
    pub password: &'a Secret,
    pub node: &'a Node,
}

/// A connection to the server.
pub(super) struct WireConnection {
    stream: TcpStream,
    buffer: BytesMut,
    /// The remaining bytes of an oversized message, which are skipped or forwarded.
    oversized_remaining: usize,
    /// Whether those bytes are forwarded as [`WireEvent::Copied`].
    is_forwarding: bool,
    /// Whether an oversized row of `COPY` is forwarded in parts, instead of being skipped.
    pub copies_in_parts: bool,
    status: u8,
    /// The settings that the server has reported with `ParameterStatus` messages.
    settings: HashMap<String, String>,
}

pub(super) enum WireEvent {
    Message(Message),
    /// A part of a row of `COPY`.
    Copied(Bytes),
    /// A message of this many bytes was skipped.
    TooLong(usize),
}

/// The session's startup options. The timeouts are only defaults: a user may set others, and
/// Mainstay's own limits still apply. With the last option, the server cancels a statement whose
/// client has disconnected.
const OPTIONS: &str = "-c statement_timeout=600000 -c idle_in_transaction_session_timeout=900000 -c client_connection_check_interval=5000";

/// Connects and logs in. Returns the idle connection, and the key that cancels its statements.
pub(super) async fn connect(login: &Login<'_>) -> Result<(WireConnection, CancelKey)> {
    let unreachable = |e: io::Error| {
        Error::unavailable(
            ErrorCode::EngineUnreachable,
            format!("node {} does not answer: {e}", login.node.plan.name),
        )
    };
    let timed_out = |_| unreachable(io::ErrorKind::TimedOut.into());
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(login.address))
        .await
        .map_err(timed_out)?
        .map_err(unreachable)?;
    let _ = stream.set_nodelay(true);
    let mut wire = WireConnection {
        stream,
        buffer: BytesMut::new(),
        oversized_remaining: 0,
        is_forwarding: false,
        copies_in_parts: false,
        status: b'I',
        settings: HashMap::new(),
    };
    let parameters = [
        ("user", login.user),
        ("database", login.database),
        ("client_encoding", "UTF8"),
        ("application_name", "mainstay terminal"),
        ("options", OPTIONS),
    ];
    wire.send(|out| frontend::startup_message(parameters, out)).await?;
    wire.log_in(login).await?;
    let cancel = wire.wait_until_ready(login).await?;
    Ok((wire, cancel))
}

impl WireConnection {
    pub async fn send(
        &mut self,
        write: impl FnOnce(&mut BytesMut) -> io::Result<()>,
    ) -> Result<()> {
        let mut out = BytesMut::new();
        write(&mut out).map_err(Error::internal)?;
        self.stream.write_all(&out).await.map_err(connection_lost)
    }

    /// Returns the next message. The future is safe to cancel.
    pub async fn next(&mut self) -> Result<WireEvent> {
        loop {
            // First take what has arrived of an oversized message, to forward or discard it.
            let part = self.buffer.split_to(self.oversized_remaining.min(self.buffer.len()));
            self.oversized_remaining -= part.len();
            if self.is_forwarding && !part.is_empty() {
                return Ok(WireEvent::Copied(part.freeze()));
            }
            if self.oversized_remaining == 0
                && let Some(event) = self.parse_buffered()?
            {
                return Ok(event);
            }
            self.buffer.reserve(16 << 10);
            if self.stream.read_buf(&mut self.buffer).await.map_err(connection_lost)? == 0 {
                return Err(connection_lost(io::ErrorKind::UnexpectedEof.into()));
            }
        }
    }

    /// Parses the next message, if it is completely buffered or too large to buffer.
    fn parse_buffered(&mut self) -> Result<Option<WireEvent>> {
        let Some(header) = Header::parse(&self.buffer).map_err(connection_lost)? else {
            return Ok(None);
        };
        // The length in the header does not count the byte of the tag.
        let length = header.len() as usize + 1;
        if length > MAX_MESSAGE_BYTES {
            self.oversized_remaining = length;
            self.is_forwarding = header.tag() == COPY_DATA_TAG && self.copies_in_parts;
            if self.is_forwarding {
                self.buffer.advance(HEADER_BYTES);
                self.oversized_remaining -= HEADER_BYTES;
                return Ok(Some(WireEvent::Copied(Bytes::new())));
            }
            return Ok(Some(WireEvent::TooLong(length)));
        }
        let Some(message) = Message::parse(&mut self.buffer).map_err(connection_lost)? else {
            return Ok(None);
        };
        match &message {
            Message::ReadyForQuery(ready) => self.status = ready.status(),
            Message::ParameterStatus(parameter) => {
                let name = parameter.name().map_err(connection_lost)?;
                let value = parameter.value().map_err(connection_lost)?;
                self.settings.insert(name.into(), value.into());
            }
            _ => {}
        }
        Ok(Some(WireEvent::Message(message)))
    }

    /// The transaction status: `I` if idle, `T` in a transaction, `E` in a failed one.
    pub fn status(&self) -> u8 {
        self.status
    }

    pub fn setting(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    /// Logs in with SCRAM. A password is never sent in plain text or as an MD5 hash.
    async fn log_in(&mut self, login: &Login<'_>) -> Result<()> {
        let mut scram = None;
        loop {
            let WireEvent::Message(message) = self.next().await? else {
                return Err(unsupported_login());
            };
            match message {
                Message::AuthenticationOk => return Ok(()),
                Message::AuthenticationSasl(body) => {
                    let offered: Vec<String> = body
                        .mechanisms()
                        .map(|m| Ok(m.to_string()))
                        .collect()
                        .map_err(connection_lost)?;
                    if !offered.iter().any(|m| m == SCRAM_SHA_256) {
                        return Err(unsupported_login());
                    }
                    let exchange = ScramSha256::new(
                        login.password.reveal().as_bytes(),
                        ChannelBinding::unsupported(),
                    );
                    self.send(|out| {
                        frontend::sasl_initial_response(SCRAM_SHA_256, exchange.message(), out)
                    })
                    .await?;
                    scram = Some(exchange);
                }
                Message::AuthenticationSaslContinue(body) => {
                    let scram = scram.as_mut().ok_or_else(unsupported_login)?;
                    // This blocks for thousands of rounds of hashing, but only once for each
                    // terminal.
                    scram.update(body.data()).map_err(|_| unsupported_login())?;
                    self.send(|out| frontend::sasl_response(scram.message(), out)).await?;
                }
                Message::AuthenticationSaslFinal(body) => {
                    scram
                        .as_mut()
                        .ok_or_else(unsupported_login)?
                        .finish(body.data())
                        .map_err(|_| unsupported_login())?;
                }
                Message::ErrorResponse(body) => {
                    return Err(login_error(
                        login.node,
                        &super::describe::parse_error(body.fields(), ""),
                    ));
                }
                Message::NoticeResponse(_) => {}
                _ => return Err(unsupported_login()),
            }
        }
    }

    /// Waits for the first ReadyForQuery, and returns the cancel key that precedes it.
    async fn wait_until_ready(&mut self, login: &Login<'_>) -> Result<CancelKey> {
        let mut cancel = CancelKey { address: login.address, process_id: 0, secret: 0 };
        loop {
            match self.next().await? {
                WireEvent::Message(Message::BackendKeyData(key)) => {
                    cancel.process_id = key.process_id();
                    cancel.secret = key.secret_key();
                }
                WireEvent::Message(Message::ReadyForQuery(_)) => return Ok(cancel),
                WireEvent::Message(Message::ErrorResponse(body)) => {
                    return Err(login_error(
                        login.node,
                        &super::describe::parse_error(body.fields(), ""),
                    ));
                }
                _ => {}
            }
        }
    }
}

fn login_error(node: &Node, error: &mainstay_model::console::ConsoleError) -> Error {
    let text = format!("node {} accepts no connections: {}", node.plan.name, error.message);
    match error.code.as_deref() {
        // The server is starting or stopping.
        Some("57P03" | "57P01") => Error::unavailable(ErrorCode::EngineBusy, text),
        Some("53300") => no_free_connection(node),
        _ => {
            let rotate = ActionKind::RotateCredentials.action();
            let message = format!("{text}; set a new password with {rotate}");
            Error::failed(ErrorCode::EngineLogin, message).with_action(rotate)
        }
    }
}

fn unsupported_login() -> Error {
    Error::failed(
        ErrorCode::EngineLogin,
        "the server requires a login method that Mainstay does not support",
    )
}

fn connection_lost(e: io::Error) -> Error {
    let reason = if e.kind() == io::ErrorKind::UnexpectedEof {
        "the connection was closed".into()
    } else {
        e.to_string()
    };
    Error::unavailable(ErrorCode::EngineLost, reason)
}

/// The key that cancels a running statement, which is sent over a separate connection.
pub(super) struct CancelKey {
    address: SocketAddr,
    process_id: i32,
    secret: i32,
}

#[async_trait]
impl Interrupter for CancelKey {
    async fn interrupt(&self) -> Result<()> {
        let request = async {
            let mut stream = TcpStream::connect(self.address).await?;
            let mut out = BytesMut::new();
            frontend::cancel_request(self.process_id, self.secret, &mut out);
            stream.write_all(&out).await?;
            // The server closes the connection once it has passed the request on, so no later
            // statement is cancelled.
            stream.read_to_end(&mut Vec::new()).await.map(drop)
        };
        match tokio::time::timeout(CONNECT_TIMEOUT, request).await {
            Ok(result) => result.map_err(connection_lost),
            Err(_) => Err(Error::timed_out("the server did not accept the cancel request")),
        }
    }
}
