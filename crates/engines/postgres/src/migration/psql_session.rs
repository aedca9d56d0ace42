//! A `psql` session that stays open between queries, to hold locks and snapshots while work is done
//! on the other server.

use super::login::{self, CLUSTER, Login};
use mainstay_drivers::{
    Result,
    engine::Node,
    runtime::{ToolOutput, ToolStreams},
};
use mainstay_engine_support::migrating::SOURCE;
use mainstay_model::Error;
use serde::de::DeserializeOwned;
use std::{fs::File, io, os::fd::OwnedFd};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::unix::pipe::{Receiver, Sender},
    task::JoinHandle,
};

/// The line that `psql` echoes after each result.
const END_MARKER: &str = "end-of-answer\n";
const MAX_RESULT_BYTES: u64 = 64 << 20;

/// A running `psql`. The first error ends the session, and so does dropping it. The server then
/// rolls back.
pub(super) struct PsqlSession {
    psql: JoinHandle<Result<ToolOutput>>,
    input: Sender,
    output: BufReader<Receiver>,
    server_name: &'static str,
}

impl PsqlSession {
    pub async fn open(node: &Node, login: Login, server_name: &'static str) -> Result<PsqlSession> {
        let (stdin, input) = io::pipe()?;
        let (output, stdout) = io::pipe()?;
        let streams = ToolStreams {
            input: Some(File::from(OwnedFd::from(stdin))),
            output: Some(File::from(OwnedFd::from(stdout))),
        };
        let input = Sender::from_owned_fd(input.into())?;
        let output = BufReader::new(Receiver::from_owned_fd(output.into())?);
        let runtime = node.runtime.clone();
        let exec = login::psql(login, &["-f", "-"]).command(node)?;
        let psql = tokio::spawn(async move { runtime.exec_with_streams(exec, streams).await });
        let mut session = PsqlSession { psql, input, output, server_name };
        session.query_text(login::SESSION_SETUP).await?;
        Ok(session)
    }

    /// Runs the statements, and returns one line for each row. The last statement must end with a
    /// semicolon too.
    pub async fn query_text(&mut self, statements: &str) -> Result<String> {
        let sent = format!("{}\n\\echo {END_MARKER}", login::require_no_nul(statements)?);
        let mut output = (&mut self.output).take(MAX_RESULT_BYTES);
        let mut result = vec![];
        // This yields the length of the result before the marker, or `None` if the output ends
        // first.
        let reading = async {
            loop {
                let start = result.len();
                if output.read_until(b'\n', &mut result).await? == 0 {
                    return Ok::<_, io::Error>(None);
                }
                if result[start..] == *END_MARKER.as_bytes() {
                    return Ok(Some(start));
                }
            }
        };
        // A write fails only if `psql` has ended, and its output then says why.
        let (_, length) = tokio::join!(self.input.write_all(sent.as_bytes()), reading);
        match length? {
            Some(length) => Ok(String::from_utf8_lossy(&result[..length]).trim().to_string()),
            None if output.limit() == 0 => {
                Err(login::unreadable_reply_error(self.server_name, "the answer is too long"))
            }
            None => Err(login::psql_error(
                (&mut self.psql).await.map_err(Error::internal)??,
                self.server_name,
            )),
        }
    }

    /// Runs a query, and parses its result as JSON.
    pub async fn query_json<T: DeserializeOwned>(&mut self, query: &str) -> Result<T> {
        serde_json::from_str(&self.query_text(query).await?)
            .map_err(|e| login::unreadable_reply_error(self.server_name, e))
    }
}

/// A session on each side. They are reused because a login takes longer than most queries, which
/// matters while writes pause.
pub(super) struct SessionPair {
    pub source: PsqlSession,
    pub cluster: PsqlSession,
}

impl SessionPair {
    pub async fn open(node: &Node, from: &Login) -> Result<SessionPair> {
        let (source, cluster) = tokio::try_join!(
            PsqlSession::open(node, from.clone(), SOURCE),
            PsqlSession::open(node, login::target(node), CLUSTER)
        )?;
        Ok(SessionPair { source, cluster })
    }

    /// Runs the statements on both sides, and discards their results.
    pub async fn query_text(&mut self, statements: &str) -> Result<()> {
        tokio::try_join!(self.source.query_text(statements), self.cluster.query_text(statements))
            .map(drop)
    }

    /// Runs a query on both sides, and returns the results of the source and of the cluster.
    pub async fn query_json<T: DeserializeOwned>(&mut self, query: &str) -> Result<(T, T)> {
        tokio::try_join!(self.source.query_json(query), self.cluster.query_json(query))
    }
}

impl Drop for PsqlSession {
    fn drop(&mut self) {
        self.psql.abort();
    }
}
