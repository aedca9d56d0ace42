//! Messages of the frontend/backend protocol: where they end in bytes that come in any pieces, and
//! the few that the gateway exchanges with a node itself. `postgres_protocol` cannot frame or write
//! these: it needs whole messages, and statements in UTF-8.

use bytes::BytesMut;
use fallible_iterator::FallibleIterator;
use mainstay_drivers::sessions::{Duplex, NO_ANSWER, PinReason, UNKNOWN_PROTOCOL};
use postgres_protocol::message::backend::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};

/// Stands for the tag of a client's first messages, which have none.
pub(super) const UNTAGGED: u8 = 0;
/// The SQLSTATE of a statement that ran into its timeout.
pub(super) const CANCELLED: &[u8] = b"57014";
/// All that a node may answer at once, so that a session cannot fill the gateway's memory.
const MOST_ANSWERED_BYTES: usize = 16 << 20;

#[derive(Default)]
pub(super) struct Frames {
    header: Vec<u8>,
    pub(super) tag: u8,
    body_left: usize,
}

/// A part of a message's body.
pub(super) struct BodyFragment<'a> {
    pub(super) body: &'a [u8],
    pub(super) is_last: bool,
}

impl Frames {
    pub(super) fn is_between(&self) -> bool {
        self.header.is_empty() && self.body_left == 0
    }

    /// Takes from `bytes` what belongs to the message under way, or else to the next one.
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
        (*bytes, self.body_left) = (rest, self.body_left - body.len());
        Ok(BodyFragment { body, is_last: self.body_left == 0 })
    }
}

pub(super) fn message(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let head = if tag == UNTAGGED { &[][..] } else { &[tag] };
    [head, &(body.len() as u32 + 4).to_be_bytes(), &body].concat()
}

/// Runs a statement with parameters as text and results in binary form. It has a name, as the
/// unnamed one is the client's.
pub(super) fn run(statement: &[u8], parameters: &[&[u8]]) -> Vec<u8> {
    const NAME: &[u8] = b"mainstay: moving this session\0";
    let values: Vec<u8> = parameters
        .iter()
        .flat_map(|value| [&(value.len() as u32).to_be_bytes()[..], value].concat())
        .collect();
    let bind = message(
        b'B',
        &[b"\0", NAME, &[0; 2], &(parameters.len() as u16).to_be_bytes(), &values, &[0, 1, 0, 1]],
    );
    let close = || message(b'C', &[b"S", NAME]);
    [close(), message(b'P', &[NAME, statement, &[0; 3]]), bind, message(b'E', &[&[0; 5]]), close()]
        .concat()
}

/// NULL is empty.
pub(super) type Row = Vec<Vec<u8>>;

fn columns(body: &[u8]) -> Option<Row> {
    let mut framed = BytesMut::from(&message(b'D', &[body])[..]);
    let Ok(Some(Message::DataRow(row))) = Message::parse(&mut framed) else { return None };
    row.ranges()
        .map(|range| Ok(row.buffer()[range.unwrap_or_default()].to_vec()))
        .collect::<Row>()
        .ok()
}

#[derive(Default)]
pub(super) struct NodeReply {
    pub(super) rows: Vec<Row>,
    /// Two for each statement that was described: of its parameters, and of its result.
    pub(super) descriptions: Vec<Vec<u8>>,
}

/// A node, while the client waits.
pub(super) struct NodeExchange<'a> {
    node: BufReader<&'a mut dyn Duplex>,
    room: usize,
}

impl<'a> NodeExchange<'a> {
    pub(super) fn with(node: &'a mut dyn Duplex) -> NodeExchange<'a> {
        NodeExchange { node: BufReader::new(node), room: MOST_ANSWERED_BYTES }
    }

    pub(super) async fn say(&mut self, bytes: &[u8]) -> Result<(), PinReason> {
        self.node.write_all(bytes).await.and(self.node.flush().await).map_err(|_| NO_ANSWER)
    }

    /// The next message that is no notice and no parameter status.
    pub(super) async fn hear(&mut self) -> Result<(u8, Vec<u8>), PinReason> {
        loop {
            let tag = self.node.read_u8().await.map_err(|_| NO_ANSWER)?;
            let length = self.node.read_u32().await.map_err(|_| NO_ANSWER)? as usize;
            self.room = self
                .room
                .checked_sub(length)
                .ok_or("more than 16 MB of statements and functions")?;
            let mut body = vec![0; length.checked_sub(4).ok_or(UNKNOWN_PROTOCOL)?];
            self.node.read_exact(&mut body).await.map_err(|_| NO_ANSWER)?;
            if !matches!(tag, b'N' | b'S' | b'v') {
                return Ok((tag, body));
            }
        }
    }

    /// Sends messages as one transaction. The inner error is the SQLSTATE of the one that failed.
    pub(super) async fn ask(
        &mut self,
        messages: &[u8],
    ) -> Result<Result<NodeReply, Vec<u8>>, PinReason> {
        self.say(&[messages, &message(b'S', &[])].concat()).await?;
        let mut answer = NodeReply::default();
        let mut failure = None;
        loop {
            match self.hear().await? {
                (b'D', body) => answer.rows.push(columns(&body).ok_or(UNKNOWN_PROTOCOL)?),
                (b't' | b'T' | b'n', body) => answer.descriptions.push(body),
                (b'E', body) => {
                    failure = Some(
                        body.split(|byte| *byte == 0)
                            .find_map(|field| field.strip_prefix(b"C"))
                            .unwrap_or_default()
                            .to_vec(),
                    );
                }
                (b'1' | b'2' | b'3' | b'C', _) => {}
                (b'Z', status) if status == b"I" => return Ok(failure.map_or(Ok(answer), Err)),
                (b'A', _) => return Err("LISTEN"),
                _ => return Err(UNKNOWN_PROTOCOL),
            }
        }
    }

    /// All must succeed. Returns their descriptions.
    pub(super) async fn ask_each(
        &mut self,
        requests: &[Vec<u8>],
        obstacle: PinReason,
    ) -> Result<Vec<Vec<u8>>, PinReason> {
        let mut descriptions = vec![];
        // So few at once that they or their answers fit into the connection's buffers while nobody
        // reads.
        for some in requests.chunks(50) {
            descriptions
                .extend(self.ask(&some.concat()).await?.map_err(|_| obstacle)?.descriptions);
        }
        Ok(descriptions)
    }

    /// An error if the node has sent more than was heard: the client would miss it.
    pub(super) fn end(self) -> Result<(), PinReason> {
        self.node.buffer().is_empty().then_some(()).ok_or(UNKNOWN_PROTOCOL)
    }
}
