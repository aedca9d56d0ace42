//! Splits a byte stream into messages of the frontend/backend protocol, and builds the few that the
//! gateway itself exchanges with a node. `postgres_protocol` cannot do either: it needs whole
//! messages, and statements in UTF-8.
//!
//! A `PinReason` says why a session cannot move to the new primary.

use super::tags::{backend, frontend};
use bytes::BytesMut;
use fallible_iterator::FallibleIterator;
use mainstay_drivers::sessions::{Duplex, NO_ANSWER, PinReason, UNKNOWN_PROTOCOL};
use postgres_protocol::message::backend::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};

/// Stands for the tag of a client's first messages, which have none.
pub(super) const UNTAGGED: u8 = 0;
/// The SQLSTATE of a statement that ran into its timeout.
pub(super) const CANCELLED: &[u8] = b"57014";
/// The most that a node may send in one exchange, so that a session cannot fill the gateway's
/// memory.
const MAX_REPLY_BYTES: usize = 16 << 20;

/// Finds the message boundaries in one direction of a connection.
#[derive(Default)]
pub(super) struct Frames {
    /// The bytes of an incomplete header. A header has 5: the tag, and a length that counts its own
    /// 4 bytes and the body.
    header: Vec<u8>,
    /// The tag of the last message whose header was complete.
    pub(super) tag: u8,
    body_left: usize,
}

/// A part of a message's body.
pub(super) struct BodyFragment<'a> {
    pub(super) body: &'a [u8],
    pub(super) is_last: bool,
}

impl Frames {
    pub(super) fn is_between_messages(&self) -> bool {
        self.header.is_empty() && self.body_left == 0
    }

    /// Consumes the bytes that belong to the current message, or else to the next one.
    pub(super) fn take<'a>(
        &mut self,
        bytes: &mut &'a [u8],
        is_tagged: bool,
    ) -> Result<BodyFragment<'a>, PinReason> {
        if self.body_left == 0 {
            if self.header.is_empty() && !is_tagged {
                self.header.push(UNTAGGED);
            }
            let (header, rest) = bytes.split_at(bytes.len().min(5 - self.header.len()));
            self.header.extend_from_slice(header);
            *bytes = rest;
            let [tag, a, b, c, d] = self.header[..] else {
                return Ok(BodyFragment { body: &[], is_last: false });
            };
            self.body_left = (u32::from_be_bytes([a, b, c, d]) as usize)
                .checked_sub(4)
                .ok_or(UNKNOWN_PROTOCOL)?;
            self.tag = tag;
            self.header.clear();
        }
        let (body, rest) = bytes.split_at(bytes.len().min(self.body_left));
        *bytes = rest;
        self.body_left -= body.len();
        Ok(BodyFragment { body, is_last: self.body_left == 0 })
    }
}

/// Builds a message whose body is the concatenation of `parts`.
pub(super) fn message(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let head = if tag == UNTAGGED { &[][..] } else { &[tag] };
    [head, &(body.len() as u32 + 4).to_be_bytes(), &body].concat()
}

/// Builds the messages that run a statement, with parameters as text and results in binary form.
/// The statement has a name, as the unnamed one belongs to the client.
pub(super) fn statement_messages(statement: &[u8], parameters: &[&[u8]]) -> Vec<u8> {
    const NAME: &[u8] = b"mainstay: moving this session\0";
    let values: Vec<u8> = parameters
        .iter()
        .flat_map(|value| [&(value.len() as u32).to_be_bytes()[..], value].concat())
        .collect();
    // Bind has the portal, the statement, no parameter formats, the values, and one result format:
    // 1 for binary.
    let bind = message(
        frontend::BIND,
        &[b"\0", NAME, &[0; 2], &(parameters.len() as u16).to_be_bytes(), &values, &[0, 1, 0, 1]],
    );
    let close = || message(frontend::CLOSE, &[b"S", NAME]);
    // The first Close removes the statement that a failed run has left. The zeros of Parse end the
    // text and declare no types. Those of Execute select the unnamed portal and no row limit.
    [
        close(),
        message(frontend::PARSE, &[NAME, statement, &[0; 3]]),
        bind,
        message(frontend::EXECUTE, &[&[0; 5]]),
        close(),
    ]
    .concat()
}

/// The values of a row. NULL is an empty value.
pub(super) type Row = Vec<Vec<u8>>;

fn parse_row(body: &[u8]) -> Option<Row> {
    let mut framed = BytesMut::from(&message(backend::DATA_ROW, &[body])[..]);
    let Ok(Some(Message::DataRow(row))) = Message::parse(&mut framed) else { return None };
    row.ranges()
        .map(|range| Ok(row.buffer()[range.unwrap_or_default()].to_vec()))
        .collect::<Row>()
        .ok()
}

#[derive(Default)]
pub(super) struct NodeReply {
    pub(super) rows: Vec<Row>,
    /// Two for each described statement: that of its parameters, and that of its result.
    pub(super) descriptions: Vec<Vec<u8>>,
}

/// The gateway's own use of a session's connection to a node, while the client waits.
pub(super) struct NodeExchange<'a> {
    node: BufReader<&'a mut dyn Duplex>,
    remaining_bytes: usize,
}

impl<'a> NodeExchange<'a> {
    pub(super) fn new(node: &'a mut dyn Duplex) -> NodeExchange<'a> {
        NodeExchange { node: BufReader::new(node), remaining_bytes: MAX_REPLY_BYTES }
    }

    pub(super) async fn send(&mut self, bytes: &[u8]) -> Result<(), PinReason> {
        self.node.write_all(bytes).await.and(self.node.flush().await).map_err(|_| NO_ANSWER)
    }

    /// Receives the next message, and skips notices and parameter statuses.
    pub(super) async fn receive(&mut self) -> Result<(u8, Vec<u8>), PinReason> {
        loop {
            let tag = self.node.read_u8().await.map_err(|_| NO_ANSWER)?;
            let length = self.node.read_u32().await.map_err(|_| NO_ANSWER)? as usize;
            self.remaining_bytes = self
                .remaining_bytes
                .checked_sub(length)
                .ok_or("more than 16 MB of statements and functions")?;
            let mut body = vec![0; length.checked_sub(4).ok_or(UNKNOWN_PROTOCOL)?];
            self.node.read_exact(&mut body).await.map_err(|_| NO_ANSWER)?;
            if !matches!(
                tag,
                backend::NOTICE_RESPONSE
                    | backend::PARAMETER_STATUS
                    | backend::NEGOTIATE_PROTOCOL_VERSION
            ) {
                return Ok((tag, body));
            }
        }
    }

    /// Sends messages as one transaction. The inner error is the SQLSTATE of the message that
    /// failed.
    pub(super) async fn execute(
        &mut self,
        messages: &[u8],
    ) -> Result<Result<NodeReply, Vec<u8>>, PinReason> {
        self.send(&[messages, &message(frontend::SYNC, &[])].concat()).await?;
        let mut reply = NodeReply::default();
        let mut failure = None;
        loop {
            match self.receive().await? {
                (backend::DATA_ROW, body) => {
                    reply.rows.push(parse_row(&body).ok_or(UNKNOWN_PROTOCOL)?)
                }
                (
                    backend::PARAMETER_DESCRIPTION | backend::ROW_DESCRIPTION | backend::NO_DATA,
                    body,
                ) => reply.descriptions.push(body),
                (backend::ERROR_RESPONSE, body) => {
                    failure = Some(
                        body.split(|byte| *byte == 0)
                            .find_map(|field| field.strip_prefix(b"C"))
                            .unwrap_or_default()
                            .to_vec(),
                    );
                }
                (
                    backend::PARSE_COMPLETE
                    | backend::BIND_COMPLETE
                    | backend::CLOSE_COMPLETE
                    | backend::COMMAND_COMPLETE,
                    _,
                ) => {}
                (backend::READY_FOR_QUERY, status) if status == b"I" => {
                    return Ok(failure.map_or(Ok(reply), Err));
                }
                (backend::NOTIFICATION_RESPONSE, _) => return Err("LISTEN"),
                _ => return Err(UNKNOWN_PROTOCOL),
            }
        }
    }

    /// Sends the requests and returns their descriptions. Fails with `pin_reason` if any request
    /// fails.
    pub(super) async fn execute_all(
        &mut self,
        requests: &[Vec<u8>],
        pin_reason: PinReason,
    ) -> Result<Vec<Vec<u8>>, PinReason> {
        let mut descriptions = vec![];
        // A batch is so small that its requests or their replies fit into the connection's buffers
        // while nobody reads.
        for batch in requests.chunks(50) {
            descriptions
                .extend(self.execute(&batch.concat()).await?.map_err(|_| pin_reason)?.descriptions);
        }
        Ok(descriptions)
    }

    /// Fails if the node has sent bytes that were not read, as the client would miss them.
    pub(super) fn finish(self) -> Result<(), PinReason> {
        self.node.buffer().is_empty().then_some(()).ok_or(UNKNOWN_PROTOCOL)
    }
}
