//! The console's wire-protocol connection: logs in, and reads one message at a time. A message that
//! is too large to show is skipped as it arrives.

use async_trait::async_trait;
use bytes::{Buf, Bytes, BytesMut};
use fallible_iterator::FallibleIterator;
use mainstay_drivers::{Result, console::Interrupter};
use mainstay_model::{Error, ErrorCode, Secret};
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

/// The largest message that is held.
const HELD: usize = 2 << 20;
/// What each message begins with: its kind and its length.
const HEADER: usize = 5;
const CONNECT: Duration = Duration::from_secs(5);

pub(super) struct Login<'a> {
    pub address: SocketAddr,
    pub user: &'a str,
    pub database: &'a str,
    pub password: &'a Secret,
    pub whom: &'a str,
}

pub(super) struct Wire {
    stream: TcpStream,
    buffer: BytesMut,
    /// Bytes of a message that are still to be passed over, or passed on.
    over: usize,
    passes_on: bool,
    /// Whether output of `COPY` that is larger than what is held comes in parts.
    pub copies_in_parts: bool,
    status: u8,
    settings: HashMap<String, String>,
}

pub(super) enum WireEvent {
    Message(Message),
    /// A part of a row of `COPY`.
    Copied(Bytes),
    /// A message of so many bytes went by.
    TooLong(usize),
}

/// Both time-outs are of the session: a user may set others, and Mainstay's own limits hold all the
/// same. With the last the server itself ends what runs for somebody who is gone, however that
/// came.
const OPTIONS: &str = "-c statement_timeout=600000 -c idle_in_transaction_session_timeout=900000 -c client_connection_check_interval=5000";

pub(super) async fn connect(login: &Login<'_>) -> Result<(Wire, Cancel)> {
    let unreachable = |e: io::Error| {
        Error::unavailable(
            ErrorCode::EngineUnreachable,
            format!("node {} does not answer: {e}", login.whom),
        )
    };
    let late = |_| unreachable(io::ErrorKind::TimedOut.into());
    let stream = tokio::time::timeout(CONNECT, TcpStream::connect(login.address))
        .await
        .map_err(late)?
        .map_err(unreachable)?;
    let _ = stream.set_nodelay(true);
    let mut wire = Wire {
        stream,
        buffer: BytesMut::new(),
        over: 0,
        passes_on: false,
        copies_in_parts: false,
        status: b'I',
        settings: HashMap::new(),
    };
    let start = [
        ("user", login.user),
        ("database", login.database),
        ("client_encoding", "UTF8"),
        ("application_name", "mainstay terminal"),
        ("options", OPTIONS),
    ];
    wire.send(|out| frontend::startup_message(start, out)).await?;
    wire.log_in(login).await?;
    let cancel = wire.ready(login).await?;
    Ok((wire, cancel))
}

impl Wire {
    pub async fn send(
        &mut self,
        write: impl FnOnce(&mut BytesMut) -> io::Result<()>,
    ) -> Result<()> {
        let mut out = BytesMut::new();
        write(&mut out).map_err(Error::internal)?;
        self.stream.write_all(&out).await.map_err(lost)
    }

    /// The next message. May be dropped while it waits.
    pub async fn next(&mut self) -> Result<WireEvent> {
        loop {
            let part = self.buffer.split_to(self.over.min(self.buffer.len()));
            self.over -= part.len();
            if self.passes_on && !part.is_empty() {
                return Ok(WireEvent::Copied(part.freeze()));
            }
            if self.over == 0
                && let Some(came) = self.whole()?
            {
                return Ok(came);
            }
            self.buffer.reserve(16 << 10);
            if self.stream.read_buf(&mut self.buffer).await.map_err(lost)? == 0 {
                return Err(lost(io::ErrorKind::UnexpectedEof.into()));
            }
        }
    }

    fn whole(&mut self) -> Result<Option<WireEvent>> {
        let Some(header) = Header::parse(&self.buffer).map_err(lost)? else { return Ok(None) };
        let length = header.len() as usize + 1;
        if length > HELD {
            self.over = length;
            self.passes_on = header.tag() == COPY_DATA_TAG && self.copies_in_parts;
            if self.passes_on {
                self.buffer.advance(HEADER);
                self.over -= HEADER;
                return Ok(Some(WireEvent::Copied(Bytes::new())));
            }
            return Ok(Some(WireEvent::TooLong(length)));
        }
        let Some(message) = Message::parse(&mut self.buffer).map_err(lost)? else {
            return Ok(None);
        };
        match &message {
            Message::ReadyForQuery(ready) => self.status = ready.status(),
            Message::ParameterStatus(set) => {
                let name = set.name().map_err(lost)?;
                let value = set.value().map_err(lost)?;
                self.settings.insert(name.into(), value.into());
            }
            _ => {}
        }
        Ok(Some(WireEvent::Message(message)))
    }

    /// `I`, `T` in a transaction, `E` in one that failed.
    pub fn status(&self) -> u8 {
        self.status
    }

    pub fn setting(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    /// A password in the clear or hashed the old way is never sent.
    async fn log_in(&mut self, login: &Login<'_>) -> Result<()> {
        let mut scram = None;
        loop {
            let WireEvent::Message(message) = self.next().await? else { return Err(unexpected()) };
            match message {
                Message::AuthenticationOk => return Ok(()),
                Message::AuthenticationSasl(body) => {
                    let offered: Vec<String> =
                        body.mechanisms().map(|m| Ok(m.to_string())).collect().map_err(lost)?;
                    if !offered.iter().any(|m| m == SCRAM_SHA_256) {
                        return Err(unexpected());
                    }
                    let begun = ScramSha256::new(
                        login.password.reveal().as_bytes(),
                        ChannelBinding::unsupported(),
                    );
                    self.send(|out| {
                        frontend::sasl_initial_response(SCRAM_SHA_256, begun.message(), out)
                    })
                    .await?;
                    scram = Some(begun);
                }
                Message::AuthenticationSaslContinue(body) => {
                    let scram = scram.as_mut().ok_or_else(unexpected)?;
                    // Thousands of rounds of hashing, once for each terminal.
                    scram.update(body.data()).map_err(|_| unexpected())?;
                    self.send(|out| frontend::sasl_response(scram.message(), out)).await?;
                }
                Message::AuthenticationSaslFinal(body) => {
                    scram
                        .as_mut()
                        .ok_or_else(unexpected)?
                        .finish(body.data())
                        .map_err(|_| unexpected())?;
                }
                Message::ErrorResponse(body) => {
                    return Err(refused(login.whom, &super::describe::failure(body.fields(), "")));
                }
                Message::NoticeResponse(_) => {}
                _ => return Err(unexpected()),
            }
        }
    }

    async fn ready(&mut self, login: &Login<'_>) -> Result<Cancel> {
        let mut cancel = Cancel { address: login.address, process: 0, secret: 0 };
        loop {
            match self.next().await? {
                WireEvent::Message(Message::BackendKeyData(key)) => {
                    (cancel.process, cancel.secret) = (key.process_id(), key.secret_key())
                }
                WireEvent::Message(Message::ReadyForQuery(_)) => return Ok(cancel),
                WireEvent::Message(Message::ErrorResponse(body)) => {
                    return Err(refused(login.whom, &super::describe::failure(body.fields(), "")));
                }
                _ => {}
            }
        }
    }
}

fn refused(whom: &str, said: &mainstay_model::console::ConsoleError) -> Error {
    let text = format!("node {whom} accepts no connections: {}", said.message);
    match said.code.as_deref() {
        // Starting, stopping, or full.
        Some("57P03" | "57P01" | "53300") => Error::unavailable(ErrorCode::EngineBusy, text),
        _ => Error::failed(
            ErrorCode::EngineLogin,
            format!("{text}; set a new password with `mainstay cluster rotate`"),
        ),
    }
}

fn unexpected() -> Error {
    Error::failed(
        ErrorCode::EngineLogin,
        "the server requires a login method that Mainstay does not support",
    )
}

fn lost(e: io::Error) -> Error {
    let why = if e.kind() == io::ErrorKind::UnexpectedEof {
        "the connection was closed".into()
    } else {
        e.to_string()
    };
    Error::unavailable(ErrorCode::EngineLost, why)
}

/// What a running statement is ended with, over a connection of its own.
pub(super) struct Cancel {
    address: SocketAddr,
    process: i32,
    secret: i32,
}

#[async_trait]
impl Interrupter for Cancel {
    async fn interrupt(&self) -> Result<()> {
        let asking = async {
            let mut stream = TcpStream::connect(self.address).await?;
            let mut out = BytesMut::new();
            frontend::cancel_request(self.process, self.secret, &mut out);
            stream.write_all(&out).await?;
            // Closed when it was passed on: what is asked after this is not hit by it.
            stream.read_to_end(&mut Vec::new()).await.map(drop)
        };
        match tokio::time::timeout(CONNECT, asking).await {
            Ok(asked) => asked.map_err(lost),
            Err(_) => Err(Error::timed_out("the server did not accept the cancel request")),
        }
    }
}
