//! Finds where RESP2 and RESP3 values end, in bytes that arrive in pieces of any size. It does not
//! store the values.

/// A header is a type character and a number.
const MAX_HEADER_BYTES: usize = 24;

#[derive(Default)]
pub(super) struct Frames {
    /// Whether this parses a client's bytes: arrays of strings, or inline commands.
    is_client: bool,
    /// How many values are needed to complete the current one, including nested values.
    missing_values: u64,
    /// Whether the first line of the current value was read, so that further lines are its parts.
    is_nested: bool,
    /// The beginning of the current line, which may arrive in pieces.
    header: Vec<u8>,
    /// The remaining bytes of the current string, including its line end.
    string_left: usize,
}

pub(super) struct Unreadable;

impl Frames {
    pub(super) fn for_client() -> Frames {
        Frames { is_client: true, ..Frames::default() }
    }

    /// Whether the last value is complete and the next one has not begun.
    pub(super) fn is_between_values(&self) -> bool {
        self.missing_values == 0
    }

    /// Consumes the bytes that belong to the current value, or else to the next one, and returns
    /// their number.
    pub(super) fn take(&mut self, bytes: &[u8]) -> Result<usize, Unreadable> {
        if self.is_between_values() {
            self.missing_values = 1;
            self.is_nested = false;
        }
        let mut position = 0;
        while position < bytes.len() && self.missing_values > 0 {
            if self.is_nested && self.string_left == 0 && self.header.is_empty() {
                while self.missing_values > 0
                    && let Some(length) = complete_string_length(&bytes[position..])
                {
                    position += length;
                    self.missing_values -= 1;
                }
                if position == bytes.len() || self.missing_values == 0 {
                    break;
                }
            }
            position += if self.string_left > 0 {
                self.take_string(bytes.len() - position)
            } else {
                self.take_line(&bytes[position..])?
            };
        }
        Ok(position)
    }

    fn take_string(&mut self, available: usize) -> usize {
        let taken = available.min(self.string_left);
        self.string_left -= taken;
        self.missing_values -= u64::from(self.string_left == 0);
        taken
    }

    /// Consumes the bytes up to the end of the line, and returns their number. A complete line
    /// counts as one value, and adds the values that it announces. A string's content is one.
    fn take_line(&mut self, bytes: &[u8]) -> Result<usize, Unreadable> {
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let line = &bytes[..end.unwrap_or(bytes.len())];
        self.header
            .extend_from_slice(&line[..line.len().min(MAX_HEADER_BYTES - self.header.len())]);
        let Some(end) = end else { return Ok(bytes.len()) };
        let count = || {
            str::from_utf8(&self.header[1..])
                .ok()
                .and_then(|n| n.trim_end().parse::<i32>().ok())
                .ok_or(Unreadable)
        };
        // The first byte is the type: `$`, `=` and `!` are strings, `*`, `~` and `>` lists, and `%`
        // is a map. Any other line, and a client's inline command, is a whole value.
        let nested_values = match self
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
        self.missing_values = self.missing_values.saturating_add(nested_values) - 1;
        self.is_nested = true;
        self.header.clear();
        Ok(end + 1)
    }
}

/// Returns the length of the string that `bytes` begin with, if it is short and complete. This is
/// the fast path, as most traffic is arrays of such strings.
#[inline(always)]
fn complete_string_length(bytes: &[u8]) -> Option<usize> {
    // The header is `$`, one to three digits and CRLF. Another CRLF follows the content.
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

/// Returns the complete words in the beginning of a command, which is either an array of strings or
/// an inline command with spaces between its words.
pub(super) fn words(command: &[u8]) -> impl Iterator<Item = &[u8]> {
    let is_array = command.starts_with(b"*");
    let mut rest =
        if is_array { split_line(command).map_or(&[][..], |(_, rest)| rest) } else { command };
    std::iter::from_fn(move || {
        let (length, word_start) = if is_array {
            let (header, word_start) = split_line(rest)?;
            (str::from_utf8(header.get(1..)?).ok()?.trim_end().parse().ok()?, word_start)
        } else {
            let word_start = rest.trim_ascii_start();
            (word_start.iter().position(u8::is_ascii_whitespace)?, word_start)
        };
        rest = word_start.get(length..)?.get(if is_array { 2 } else { 0 }..)?;
        Some(&word_start[..length])
    })
}

fn split_line(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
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
            let mut position = 0;
            while position == 0 || !frames.is_between_values() {
                position +=
                    frames.take(&bytes[position..bytes.len().min(position + piece)]).ok().unwrap();
            }
            assert_eq!(position, value.len(), "pieces of {piece}");
        }
    }
}
