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
            if self.is_nested && self.string_left == 0 && self.header.is_empty() {
                while self.missing > 0
                    && let Some(length) = whole_string(&bytes[at..])
                {
                    (at, self.missing) = (at + length, self.missing - 1);
                }
                if at == bytes.len() || self.missing == 0 {
                    break;
                }
            }
            at += if self.string_left > 0 {
                self.take_string(bytes.len() - at)
            } else {
                self.take_line(&bytes[at..])?
            };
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
        let count = || {
            str::from_utf8(&self.header[1..])
                .ok()
                .and_then(|n| n.trim_end().parse::<i32>().ok())
                .ok_or(Unreadable)
        };
        let inside = match self
            .header
            .first()
            .filter(|kind| !self.is_client || self.is_nested || **kind == b'*')
        {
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

/// The length of the string that `bytes` begin with, if it is short and all there. Most of what
/// passes is arrays of these.
#[inline(always)]
fn whole_string(bytes: &[u8]) -> Option<usize> {
    let digit = |byte: u8| usize::from(byte - b'0');
    let length = match *bytes {
        [b'$', a @ b'0'..=b'9', b'\r', b'\n', ..] => 4 + digit(a),
        [b'$', a @ b'0'..=b'9', b @ b'0'..=b'9', b'\r', b'\n', ..] => 5 + 10 * digit(a) + digit(b),
        [b'$', a @ b'0'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', b'\r', b'\n', ..] => {
            6 + 100 * digit(a) + 10 * digit(b) + digit(c)
        }
        _ => return None,
    };
    (length + 2 <= bytes.len()).then_some(length + 2)
}

/// The words of a command, as far as its beginning has them.
pub(super) fn words(command: &[u8]) -> impl Iterator<Item = &[u8]> {
    let is_array = command.starts_with(b"*");
    let mut rest =
        if is_array { after_line(command).map_or(&[][..], |(_, rest)| rest) } else { command };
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_ends_at_the_same_byte_in_any_pieces() {
        let strings: String = [0, 9, 10, 99, 100, 999, 1000]
            .iter()
            .map(|n| format!("${n}\r\n{}\r\n", &"$1\r\n".repeat(250)[..*n]))
            .collect();
        let value = format!("*3\r\n*7\r\n{strings}$-1\r\n$2\r\nab\r\n");
        let bytes = format!("{value}$1\r\nx\r\n").into_bytes();
        for piece in (1..40).chain([bytes.len()]) {
            let mut frames = Frames::default();
            let mut at = 0;
            while at == 0 || !frames.is_between() {
                at += frames.take(&bytes[at..bytes.len().min(at + piece)]).ok().unwrap();
            }
            assert_eq!(at, value.len(), "pieces of {piece}");
        }
    }
}
