//! Messages of the frontend/backend protocol: where they end in bytes that come in any pieces, and the few that the gateway
//! exchanges with a node itself.

use mainstay_drivers::sessions::{Duplex, NO_ANSWER, Obstacle, UNKNOWN_PROTOCOL};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};

/// Stands for the tag of a client's first messages, which have none.
pub(super) const UNTAGGED: u8 = 0;
/// All that a node may answer at once, so that a session cannot fill the gateway's memory.
const MOST_ANSWERED_BYTES: usize = 16 << 20;

#[derive(Default)]
pub(super) struct Frames {
    header: Vec<u8>,
    pub(super) tag: u8,
    body_left: usize,
}

/// A part of a message's body.
pub(super) struct Piece<'a> {
    pub(super) body: &'a [u8],
    pub(super) is_last: bool,
}

impl Frames {
    pub(super) fn is_between(&self) -> bool {
        self.header.is_empty() && self.body_left == 0
    }

    /// Takes from `bytes` what belongs to the message under way, or else to the next one.
    pub(super) fn take<'a>(&mut self, bytes: &mut &'a [u8], is_tagged: bool) -> Result<Piece<'a>, Obstacle> {
        if self.body_left == 0 {
            if self.header.is_empty() && !is_tagged {
                self.header.push(UNTAGGED);
            }
            let (header, rest) = bytes.split_at(bytes.len().min(5 - self.header.len()));
            self.header.extend_from_slice(header);
            *bytes = rest;
            let [tag, a, b, c, d] = self.header[..] else { return Ok(Piece { body: &[], is_last: false }) };
            self.body_left = (u32::from_be_bytes([a, b, c, d]) as usize).checked_sub(4).ok_or(UNKNOWN_PROTOCOL)?;
            self.tag = tag;
            self.header.clear();
        }
        let (body, rest) = bytes.split_at(bytes.len().min(self.body_left));
        (*bytes, self.body_left) = (rest, self.body_left - body.len());
        Ok(Piece { body, is_last: self.body_left == 0 })
    }
}

pub(super) fn message(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let head = if tag == UNTAGGED { &[][..] } else { &[tag] };
    [head, &(body.len() as u32 + 4).to_be_bytes(), &body].concat()
}

/// A node, while the client waits.
pub(super) struct Talk<'a> {
    node: BufReader<&'a mut dyn Duplex>,
    room: usize,
}

impl<'a> Talk<'a> {
    pub(super) fn with(node: &'a mut dyn Duplex) -> Talk<'a> {
        Talk { node: BufReader::new(node), room: MOST_ANSWERED_BYTES }
    }

    pub(super) async fn say(&mut self, bytes: &[u8]) -> Result<(), Obstacle> {
        self.node.write_all(bytes).await.and(self.node.flush().await).map_err(|_| NO_ANSWER)
    }

    /// The next message that is no notice and no parameter status.
    pub(super) async fn hear(&mut self) -> Result<(u8, Vec<u8>), Obstacle> {
        loop {
            let tag = self.node.read_u8().await.map_err(|_| NO_ANSWER)?;
            let length = self.node.read_u32().await.map_err(|_| NO_ANSWER)? as usize;
            self.room = self.room.checked_sub(length).ok_or("too many prepared statements")?;
            let mut body = vec![0; length.checked_sub(4).ok_or(UNKNOWN_PROTOCOL)?];
            self.node.read_exact(&mut body).await.map_err(|_| NO_ANSWER)?;
            if !matches!(tag, b'N' | b'S' | b'v') {
                return Ok((tag, body));
            }
        }
    }

    /// Sends messages that end with a `Sync`, and says whether all succeeded.
    pub(super) async fn run(&mut self, messages: &[u8]) -> Result<bool, Obstacle> {
        self.say(&[messages, &message(b'S', &[])].concat()).await?;
        let mut has_failed = false;
        loop {
            match self.hear().await?.0 {
                b'Z' => return Ok(!has_failed),
                tag => has_failed |= tag == b'E',
            }
        }
    }

    /// An error if the node has sent more than was heard: the client would miss it.
    pub(super) fn end(self) -> Result<(), Obstacle> {
        self.node.buffer().is_empty().then_some(()).ok_or(UNKNOWN_PROTOCOL)
    }
}
