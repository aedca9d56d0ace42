//! A terminal: the WebSocket of a node's console.

use crate::{Client, problem, unreachable};
use futures::{SinkExt, StreamExt};
use mainstay_api_types::{
    ConsoleError, ConsoleInput, ConsoleOutput,
    request::{ConsoleSocket, Request},
};
use mainstay_model::{Error, ErrorCode, Result, open_enum::OpenObject};
use reqwest::{Upgraded, Version};
use std::time::Duration;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Message,
        handshake::{client::generate_key, derive_accept_key},
        protocol::Role,
    },
};

const PROTOCOL: &str = "mainstay.terminal.v1";
/// The server sends a keep-alive every 20 seconds.
const READ_TIMEOUT: Duration = Duration::from_secs(75);

pub struct Terminal {
    socket: WebSocketStream<Upgraded>,
}

impl Client {
    /// Opens a console. If the server refuses, this returns its error.
    pub async fn terminal(&self, request: &Request<ConsoleSocket>) -> Result<Terminal> {
        let key = generate_key();
        let request = self.request(request).version(Version::HTTP_11);
        let request = request
            .header("Connection", "Upgrade")
            .header("Upgrade", "websocket")
            .header("Sec-WebSocket-Version", "13");
        let request =
            request.header("Sec-WebSocket-Key", &key).header("Sec-WebSocket-Protocol", PROTOCOL);
        let response = request.send().await.map_err(unreachable)?;
        if response.status().as_u16() != 101 {
            problem::check(response).await?;
            return Err(not_a_console());
        }
        let is_accepted = response
            .headers()
            .get("sec-websocket-accept")
            .is_some_and(|v| v.as_bytes() == derive_accept_key(key.as_bytes()).as_bytes());
        if !is_accepted {
            return Err(not_a_console());
        }
        let upgraded = response.upgrade().await.map_err(unreachable)?;
        Ok(Terminal {
            socket: WebSocketStream::from_raw_socket(upgraded, Role::Client, None).await,
        })
    }
}

fn not_a_console() -> Error {
    Error::unavailable(
        ErrorCode::UnexpectedAnswer,
        "the server did not open a console; is it a Mainstay server?",
    )
}

fn connection_lost() -> Error {
    Error::unavailable(
        ErrorCode::ServerUnreachable,
        "the connection to Mainstay was lost; the database keeps running, and an open transaction was rolled back",
    )
}

/// Parses a message of the console. One that this version does not know becomes an error of the
/// statement, as it may report a failure or hold a part of the result. The console stays open.
fn parse_output(text: &str) -> Result<ConsoleOutput> {
    let output: OpenObject<ConsoleOutput> = serde_json::from_str(text)
        .map_err(|e| Error::internal(format!("cannot read the answer of the console: {e}")))?;
    Ok(match output {
        OpenObject::Known(output) => output,
        OpenObject::Unknown(json) => ConsoleOutput::Error(ConsoleError {
            message: format!("this version does not know a message of the console: {json}"),
            ..ConsoleError::default()
        }),
    })
}

impl Terminal {
    /// Sends a line or another input to the console.
    pub async fn tell(&mut self, input: &ConsoleInput) -> Result<()> {
        let text = serde_json::to_string(input).map_err(Error::internal)?;
        self.socket.send(Message::text(text)).await.map_err(|_| connection_lost())
    }

    /// Returns the next output, or `None` when the console has closed. This is cancel safe.
    pub async fn next(&mut self) -> Result<Option<ConsoleOutput>> {
        loop {
            match tokio::time::timeout(READ_TIMEOUT, self.socket.next()).await {
                Ok(Some(Ok(Message::Text(text)))) => return parse_output(&text).map(Some),
                Ok(Some(Ok(Message::Close(_))) | None) => return Ok(None),
                Ok(Some(Ok(_))) => {}
                Ok(Some(Err(_))) | Err(_) => return Err(connection_lost()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_of_a_later_version_is_an_error_of_the_statement() {
        for text in [r#"{"type":"later"}"#, r#"{"type":"reply","value":{"kind":"later"}}"#] {
            let output = parse_output(text).unwrap();
            assert!(matches!(output, ConsoleOutput::Error(e) if e.message.contains("later")));
        }
        let notice = parse_output(r#"{"type":"notice","text":"careful"}"#).unwrap();
        assert_eq!(notice, ConsoleOutput::notice("careful"));
        assert!(parse_output("<html>").is_err());
    }
}
