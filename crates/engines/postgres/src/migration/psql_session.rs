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

/// The line that follows each answer.
const END: &str = "end-of-answer\n";
const MOST_BYTES: u64 = 64 << 20;

/// The first error ends the session, and so does dropping it. The server then rolls back.
pub(super) struct PsqlSession {
    psql: JoinHandle<Result<ToolOutput>>,
    input: Sender,
    output: BufReader<Receiver>,
    whom: &'static str,
}

impl PsqlSession {
    pub async fn open(node: &Node, login: Login, whom: &'static str) -> Result<PsqlSession> {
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
        let mut dialogue = PsqlSession { psql, input, output, whom };
        dialogue.ask(login::FIRST).await?;
        Ok(dialogue)
    }

    /// What the statements return: one line a row. The last one ends with a semicolon too.
    pub async fn ask(&mut self, statements: &str) -> Result<String> {
        let sent = format!("{}\n\\echo {END}", login::without_nul(statements)?);
        let mut output = (&mut self.output).take(MOST_BYTES);
        let mut answer = vec![];
        let reading = async {
            loop {
                let start = answer.len();
                if output.read_until(b'\n', &mut answer).await? == 0 {
                    return Ok::<_, io::Error>(None);
                }
                if answer[start..] == *END.as_bytes() {
                    return Ok(Some(start));
                }
            }
        };
        // A write fails only if the tool has ended, which says why.
        let (_, length) = tokio::join!(self.input.write_all(sent.as_bytes()), reading);
        match length? {
            Some(length) => Ok(String::from_utf8_lossy(&answer[..length]).trim().to_string()),
            None if output.limit() == 0 => {
                Err(login::not_understood(self.whom, "the answer is too long"))
            }
            None => {
                Err(login::failure((&mut self.psql).await.map_err(Error::internal)??, self.whom))
            }
        }
    }

    /// The answer is JSON.
    pub async fn read<T: DeserializeOwned>(&mut self, question: &str) -> Result<T> {
        serde_json::from_str(&self.ask(question).await?)
            .map_err(|e| login::not_understood(self.whom, e))
    }
}

/// A session on each side. A login takes longer than most questions, which counts while writes
/// pause.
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

    pub async fn ask(&mut self, statements: &str) -> Result<()> {
        tokio::try_join!(self.source.ask(statements), self.cluster.ask(statements)).map(drop)
    }

    /// The answers of the source and of the cluster.
    pub async fn read<T: DeserializeOwned>(&mut self, question: &str) -> Result<(T, T)> {
        tokio::try_join!(self.source.read(question), self.cluster.read(question))
    }
}

impl Drop for PsqlSession {
    fn drop(&mut self) {
        self.psql.abort();
    }
}
