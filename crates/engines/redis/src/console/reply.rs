//! Reads a RESP2 reply as a stream. The part beyond the display limits is read and discarded, so
//! that the connection stays in sync.

use mainstay_drivers::Result;
use mainstay_model::{
    Error, ErrorCode,
    console::{ConsoleOutput, ConsoleValue, MAX_SHOWN_BYTES, MAX_SHOWN_ROWS, MAX_VALUE_CHARS},
};
use std::{io, pin::Pin};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

/// Lists that are nested more deeply are read, but not shown.
const MAX_SHOWN_DEPTH: usize = 16;
/// Lists that are nested more deeply are an error. A script can return any depth.
const MAX_DEPTH: usize = 128;
/// The most values of a reply that is shown in full. Together they have at most
/// [`MAX_SHOWN_BYTES`], because the reply goes to the client in one message.
const MAX_FULL_VALUES: usize = 50_000;
/// A longer line is not valid RESP.
const MAX_LINE_BYTES: usize = 64 << 10;

pub(super) struct Reader<R> {
    stream: R,
    budget: DisplayBudget,
}

/// How much of one reply may still be shown.
#[derive(Default)]
struct DisplayBudget {
    /// How many more values, and how many more bytes, may be shown.
    values: usize,
    bytes: usize,
    /// The most bytes of one value.
    value_bytes: usize,
    /// How many values are shown so far, of the `values_read`.
    shown: u64,
    values_read: u64,
    /// Whether the reply gets a notice. Once this is set, no further value is shown.
    is_truncated: bool,
}

impl DisplayBudget {
    /// Counts a value of this size, and returns whether it may be shown.
    fn take(&mut self, bytes: usize) -> bool {
        self.values_read += 1;
        if self.is_truncated || self.values == 0 || bytes > self.bytes {
            self.is_truncated = true;
            return false;
        }
        self.values -= 1;
        self.bytes -= bytes;
        self.shown += 1;
        true
    }

    fn truncation_notice(&self) -> Option<String> {
        self.is_truncated.then(|| match self.shown == self.values_read {
            true => format!("truncated: a value is larger than {} KiB", self.value_bytes >> 10),
            false => format!(
                "truncated: {} of {} values are shown; request fewer",
                self.shown, self.values_read
            ),
        })
    }
}

pub(super) fn connection_lost(e: io::Error) -> Error {
    let reason = if e.kind() == io::ErrorKind::UnexpectedEof {
        "the connection was closed".into()
    } else {
        e.to_string()
    };
    Error::unavailable(ErrorCode::EngineLost, reason)
}

fn protocol_error() -> Error {
    Error::unavailable(ErrorCode::EngineLost, "the server's answer is not readable")
}

/// The future that reads one value. It is boxed, because lists contain lists.
type ValueFuture<'a> = Pin<Box<dyn Future<Output = Result<Option<ConsoleValue>>> + Send + 'a>>;

impl<R: AsyncBufRead + Unpin + Send> Reader<R> {
    pub fn new(stream: R) -> Self {
        Reader { stream, budget: DisplayBudget::default() }
    }

    /// Reads one reply. Returns it, and a notice if it is truncated. With `wants_full_output`,
    /// no value is shortened without that notice.
    pub async fn read(
        &mut self,
        wants_full_output: bool,
    ) -> Result<(ConsoleValue, Option<String>)> {
        let (values, value_bytes) = if wants_full_output {
            (MAX_FULL_VALUES, MAX_SHOWN_BYTES)
        } else {
            (MAX_SHOWN_ROWS, MAX_VALUE_CHARS)
        };
        self.budget = DisplayBudget {
            values,
            bytes: MAX_SHOWN_BYTES,
            value_bytes,
            ..DisplayBudget::default()
        };
        let value = self.read_value(0).await?.unwrap_or(ConsoleValue::Nil);
        Ok((value, self.budget.truncation_notice()))
    }

    /// Waits until the connection ends, and returns that as an error.
    pub async fn closed(&mut self) -> Result<ConsoleOutput> {
        match self.stream.fill_buf().await {
            Ok([]) => Err(connection_lost(io::ErrorKind::UnexpectedEof.into())),
            Ok(_) => Err(protocol_error()),
            Err(e) => Err(connection_lost(e)),
        }
    }

    /// Reads one value. Returns `None` if the budget has no room to show it.
    fn read_value(&mut self, depth: usize) -> ValueFuture<'_> {
        Box::pin(async move {
            let line = self.read_line().await?;
            let (kind, rest) = line.split_at_checked(1).ok_or_else(protocol_error)?;
            let number = || rest.parse::<i64>().map_err(|_| protocol_error());
            match kind {
                "+" => Ok(self.budget.take(rest.len()).then(|| ConsoleValue::Status(rest.into()))),
                "-" => Ok(self.budget.take(rest.len()).then(|| ConsoleValue::Error(rest.into()))),
                ":" => {
                    let n = number()?;
                    Ok(self.budget.take(8).then_some(ConsoleValue::Integer(n)))
                }
                "$" => match number()? {
                    -1 => Ok(self.budget.take(0).then_some(ConsoleValue::Nil)),
                    n => {
                        self.read_bulk_string(usize::try_from(n).map_err(|_| protocol_error())?)
                            .await
                    }
                },
                "*" => match number()? {
                    -1 => Ok(self.budget.take(0).then_some(ConsoleValue::Nil)),
                    n => {
                        self.read_list(usize::try_from(n).map_err(|_| protocol_error())?, depth)
                            .await
                    }
                },
                _ => Err(protocol_error()),
            }
        })
    }

    async fn read_line(&mut self) -> Result<String> {
        let mut bytes = Vec::new();
        let n = (&mut self.stream)
            .take(MAX_LINE_BYTES as u64)
            .read_until(b'\n', &mut bytes)
            .await
            .map_err(connection_lost)?;
        match bytes.strip_suffix(b"\r\n") {
            Some(line) => Ok(String::from_utf8_lossy(line).into_owned()),
            None if n == MAX_LINE_BYTES => Err(protocol_error()),
            None => Err(connection_lost(io::ErrorKind::UnexpectedEof.into())),
        }
    }

    async fn read_list(&mut self, length: usize, depth: usize) -> Result<Option<ConsoleValue>> {
        let mut items = Vec::new();
        if depth >= MAX_DEPTH {
            return Err(Error::unavailable(
                ErrorCode::EngineLost,
                "the answer has too many nested lists",
            ));
        }
        if depth >= MAX_SHOWN_DEPTH {
            self.budget.is_truncated = true;
        }
        for _ in 0..length {
            items.extend(self.read_value(depth + 1).await?);
        }
        // A list is left out if the truncation has removed all of its items.
        let shown = length == 0 || !items.is_empty() || !self.budget.is_truncated;
        Ok(shown.then_some(ConsoleValue::List(items)))
    }

    async fn read_bulk_string(&mut self, length: usize) -> Result<Option<ConsoleValue>> {
        let kept_bytes = length.min(self.budget.value_bytes);
        let mut bytes = vec![0; kept_bytes];
        self.stream.read_exact(&mut bytes).await.map_err(connection_lost)?;
        self.discard(length - kept_bytes).await?;
        let mut end = [0; 2];
        self.stream.read_exact(&mut end).await.map_err(connection_lost)?;
        if &end != b"\r\n" {
            return Err(protocol_error());
        }
        let fits = self.budget.take(kept_bytes);
        // Only full output has the higher limit, and only there a shortened value needs the notice.
        let wants_full_output = self.budget.value_bytes > MAX_VALUE_CHARS;
        self.budget.is_truncated |= kept_bytes < length && wants_full_output;
        Ok(fits.then(|| to_console_value(bytes, length)))
    }

    async fn discard(&mut self, mut remaining: usize) -> Result<()> {
        while remaining > 0 {
            let available =
                self.stream.fill_buf().await.map_err(connection_lost)?.len().min(remaining);
            if available == 0 {
                return Err(connection_lost(io::ErrorKind::UnexpectedEof.into()));
            }
            self.stream.consume(available);
            remaining -= available;
        }
        Ok(())
    }
}

/// Converts the first `bytes` of a string of this `length` to text, or to escaped bytes.
fn to_console_value(mut bytes: Vec<u8>, length: usize) -> ConsoleValue {
    let more =
        if bytes.len() < length { format!("… ({length} bytes in total)") } else { String::new() };
    if !more.is_empty() {
        // Do not cut within a character.
        let whole = std::str::from_utf8(&bytes).map_or_else(
            |e| if e.error_len().is_none() { e.valid_up_to() } else { bytes.len() },
            str::len,
        );
        bytes.truncate(whole);
    }
    match String::from_utf8(bytes) {
        Ok(text) => ConsoleValue::Text(text + &more),
        Err(e) => ConsoleValue::Bytes(escape(e.as_bytes()) + &more),
    }
}

/// Escapes bytes as `redis-cli` does, without the quotes.
fn escape(bytes: &[u8]) -> String {
    let mut out = String::new();
    for byte in bytes {
        match byte {
            b'\\' | b'"' => out.extend(['\\', *byte as char]),
            b'\n' => out.push_str("\\n"),
            b'\r' => out.push_str("\\r"),
            b'\t' => out.push_str("\\t"),
            b' '..=b'~' => out.push(*byte as char),
            _ => out.push_str(&format!("\\x{byte:02x}")),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use ConsoleValue::*;

    async fn read(bytes: &[u8]) -> Result<(ConsoleValue, Option<String>)> {
        Reader::new(bytes).read(false).await
    }

    #[tokio::test]
    async fn answers_are_read_as_what_they_are() {
        for (bytes, value) in [
            (&b"+OK\r\n"[..], Status("OK".into())),
            (b"-ERR no\r\n", Error("ERR no".into())),
            (b":-7\r\n", Integer(-7)),
            (b"$-1\r\n", Nil),
            (b"$0\r\n\r\n", Text(String::new())),
            (b"$4\r\n\xc3\xa4\r\n\r\n", Text("ä\r\n".into())),
            (b"$3\r\na\x00\xff\r\n", Bytes("a\\x00\\xff".into())),
            (b"*-1\r\n", Nil),
            (b"*0\r\n", List(vec![])),
            (
                b"*2\r\n:1\r\n*1\r\n-E x\r\n",
                List(vec![Integer(1), List(vec![Error("E x".into())])]),
            ),
        ] {
            assert_eq!(read(bytes).await.unwrap(), (value, None), "{bytes:?}");
        }
        for broken in
            [&b""[..], b"+OK", b"$5\r\nab", b"!x\r\n", b"*x\r\n", b"$-2\r\n", b"\r\n", b"$1\r\nabc"]
        {
            assert!(read(broken).await.is_err(), "{broken:?}");
        }
    }

    #[tokio::test]
    async fn what_is_too_much_is_read_to_its_end_and_not_shown() {
        let many = [b"*1500\r\n".to_vec(), b":1\r\n".repeat(1500), b"+NEXT\r\n".to_vec()].concat();
        let mut reader = Reader::new(many.as_slice());
        let (value, cut) = reader.read(false).await.unwrap();
        assert!(matches!(value, List(items) if items.len() == MAX_SHOWN_ROWS));
        assert_eq!(cut.as_deref(), Some("truncated: 1000 of 1500 values are shown; request fewer"));
        assert_eq!(reader.read(false).await.unwrap(), (Status("NEXT".into()), None));
        let long = [
            format!("${}\r\n", 3 << 20).into_bytes(),
            vec![b'x'; 3 << 20],
            b"\r\n+NEXT\r\n".to_vec(),
        ]
        .concat();
        let mut reader = Reader::new(long.as_slice());
        let (value, _) = reader.read(false).await.unwrap();
        assert!(
            matches!(value, Text(text) if text.len() < MAX_VALUE_CHARS + 100 && text.ends_with("(3145728 bytes in total)"))
        );
        assert_eq!(reader.read(false).await.unwrap().0, Status("NEXT".into()));
        let mut reader = Reader::new(many.as_slice());
        assert!(
            matches!(reader.read(true).await.unwrap(), (List(items), None) if items.len() == 1500),
            "in full"
        );
        let mut reader = Reader::new(long.as_slice());
        assert_eq!(
            reader.read(true).await.unwrap().1.as_deref(),
            Some("truncated: a value is larger than 1024 KiB")
        );
        let deep = [b"*1\r\n".repeat(40), b":1\r\n".to_vec()].concat();
        assert!(read(&deep).await.unwrap().1.is_some());
    }
}
