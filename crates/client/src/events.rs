//! Server-sent events of an operation.

use futures::StreamExt;
use mainstay_api_types::Operation;
use mainstay_model::{Error, Result};
use reqwest::Response;
use std::pin::Pin;

/// The size limit of an event. An operation has a few kilobytes.
const MAX_EVENT: usize = 1024 * 1024;

/// The stream of an operation's states. Each event has the whole operation as JSON.
pub struct Events {
    bytes: Pin<Box<dyn futures::Stream<Item = reqwest::Result<bytes::Bytes>> + Send>>,
    buffer: Vec<u8>,
}

impl Events {
    pub(crate) fn new(response: Response) -> Self {
        Events { bytes: Box::pin(response.bytes_stream()), buffer: Vec::new() }
    }

    /// Returns the next state, or `None` when the stream has ended. That does not mean that the
    /// operation has ended: check the last state, and watch again if needed.
    pub async fn next(&mut self) -> Result<Option<Operation>> {
        loop {
            while let Some(event) = self.take_event() {
                if let Some(data) = event_data(&event) {
                    return serde_json::from_str(&data).map(Some).map_err(|e| {
                        Error::internal(format!("cannot read an event of the server: {e}"))
                    });
                }
            }
            if self.buffer.len() > MAX_EVENT {
                return Err(Error::internal("an event of the server is too long"));
            }
            match self.bytes.next().await {
                Some(Ok(chunk)) => self.buffer.extend_from_slice(&chunk),
                Some(Err(_)) | None => return Ok(None),
            }
        }
    }

    /// Removes the first complete event from the buffer. An empty line ends an event.
    fn take_event(&mut self) -> Option<String> {
        let end = self.buffer.windows(2).position(|w| w == b"\n\n")?;
        let event: Vec<u8> = self.buffer.drain(..end + 2).collect();
        Some(String::from_utf8_lossy(&event).into_owned())
    }
}

/// Returns the data of an event, or `None` for a comment (a keep-alive).
fn event_data(event: &str) -> Option<String> {
    let lines: Vec<&str> = event
        .lines()
        .filter_map(|line| line.strip_prefix("data:"))
        .map(|line| line.strip_prefix(' ').unwrap_or(line))
        .collect();
    (!lines.is_empty()).then(|| lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::event_data;

    #[test]
    fn data_lines_are_joined_and_comments_skipped() {
        assert_eq!(event_data(": keep-alive\n\n"), None);
        assert_eq!(
            event_data("event: x\ndata: {\"a\":\ndata: 1}\n\n").as_deref(),
            Some("{\"a\":\n1}")
        );
    }
}
