//! Finds where values of RESP 2 and 3 end, in bytes that come in any pieces. It keeps none of them.

/// A header is a letter and a number.
const LONGEST_HEADER: usize = 24;

#[derive(Default)]
pub(super) struct Frames {
    /// Clients send arrays of strings, or plain lines.
    is_client: bool,
    /// How many values are missing of the one under way, those inside it included.
    missing: u64,
    is_nested: bool,
    header: Vec<u8>,
    /// Of a string, with its line end.
    string_left: usize,
}

pub(super) struct Unreadable;

impl Frames {
    pub(super) fn of_client() -> Frames {
        Frames { is_client: true, ..Frames::default() }
    }

    pub(super) fn is_between(&self) -> bool {
        self.missing == 0
    }

    /// How many bytes belong to the value under way, or else to the next one.
    pub(super) fn take(&mut self, bytes: &[u8]) -> Result<usize, Unreadable> {
        if self.is_between() {
            (self.missing, self.is_nested) = (1, false);
        }
        let mut at = 0;
        while at < bytes.len() && self.missing > 0 {
            at += if self.string_left > 0 { self.take_string(bytes.len() - at) } else { self.take_line(&bytes[at..])? };
        }
        Ok(at)
    }

    fn take_string(&mut self, there: usize) -> usize {
        let taken = there.min(self.string_left);
        self.string_left -= taken;
        self.missing -= u64::from(self.string_left == 0);
        taken
    }

    fn take_line(&mut self, bytes: &[u8]) -> Result<usize, Unreadable> {
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let line = &bytes[..end.unwrap_or(bytes.len())];
        self.header.extend_from_slice(&line[..line.len().min(LONGEST_HEADER - self.header.len())]);
        let Some(end) = end else { return Ok(bytes.len()) };
        let count = || str::from_utf8(&self.header[1..]).ok().and_then(|n| n.trim_end().parse::<i32>().ok()).ok_or(Unreadable);
        let inside = match self.header.first().filter(|kind| !self.is_client || self.is_nested || **kind == b'*') {
            Some(b'$' | b'=' | b'!') => {
                self.string_left = usize::try_from(count()?).map_or(0, |length| length + 2);
                u64::from(self.string_left > 0)
            }
            Some(b'*' | b'~' | b'>') => u64::try_from(count()?).unwrap_or(0),
            Some(b'%') => 2 * u64::try_from(count()?).unwrap_or(0),
            // Attributes precede the value that they describe.
            Some(b'|') => 2 * u64::try_from(count()?).unwrap_or(0) + 1,
            _ => 0,
        };
        (self.missing, self.is_nested) = (self.missing.saturating_add(inside) - 1, true);
        self.header.clear();
        Ok(end + 1)
    }
}

/// The words of a command, as far as its beginning has them.
pub(super) fn words(command: &[u8]) -> impl Iterator<Item = &[u8]> {
    let is_array = command.starts_with(b"*");
    let mut rest = if is_array { after_line(command).map_or(&[][..], |(_, rest)| rest) } else { command };
    std::iter::from_fn(move || {
        let (length, from) = if is_array {
            let (header, from) = after_line(rest)?;
            (str::from_utf8(header.get(1..)?).ok()?.trim_end().parse().ok()?, from)
        } else {
            let from = rest.trim_ascii_start();
            (from.iter().position(u8::is_ascii_whitespace)?, from)
        };
        rest = from.get(length..)?.get(if is_array { 2 } else { 0 }..)?;
        Some(&from[..length])
    })
}

fn after_line(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    bytes.iter().position(|byte| *byte == b'\n').map(|end| (&bytes[..end], &bytes[end + 1..]))
}
