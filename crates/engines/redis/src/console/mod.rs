//! The console: runs a user's commands as the cluster's user.
//!
//! The server enforces that user's ACL. Commands that it would deny are refused here first, with
//! the `mainstay` command to use instead, as are the few that would change the connection's
//! protocol. Replies are parsed here, because they can be of any size.

mod guard;
mod reply;
mod words;

use crate::{
    RedisFamily, cluster,
    connect::{admin_session, peer_admin_session},
    names::socket,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    console::{Console, ConsoleSession, ConsoleSink, Interrupter},
    engine::{ClusterPeer, Node},
};
use mainstay_model::{
    ActionKind, Error, ErrorCode,
    console::{
        ConsoleDone, ConsoleError, ConsoleLanguage, ConsoleOpened, ConsoleOutput, ConsolePrompt,
        ConsoleValue,
    },
    node::NodeRole,
};
use parking_lot::Mutex;
use redis::cmd;
use reply::Reader;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader},
    net::{TcpStream, UnixStream},
};

const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_REDIRECTS: usize = 5;
/// Commands that seem to cover the whole cluster, but reach only one shard.
const SINGLE_SHARD_COMMANDS: [&str; 7] =
    ["dbsize", "flushall", "flushdb", "function", "keys", "scan", "script"];

#[async_trait]
impl Console for RedisFamily {
    fn language(&self) -> ConsoleLanguage {
        ConsoleLanguage::Commands
    }

    async fn open(&self, node: &Node) -> Result<Box<dyn ConsoleSession>> {
        let timed_out = |_| {
            Error::unavailable(
                ErrorCode::EngineUnreachable,
                format!("node {} does not answer", node.plan.name),
            )
        };
        tokio::time::timeout(LOGIN_TIMEOUT, open(self, node)).await.map_err(timed_out)?
    }
}

async fn open(family: &RedisFamily, node: &Node) -> Result<Box<dyn ConsoleSession>> {
    let info = admin_session(node).await?.info().await?;
    let mut connection = Connection::log_in(node, None).await?;
    let id = connection.client_id(node).await?;
    let opened = ConsoleOpened {
        node: node.plan.name.clone(),
        engine: node.plan.engine.clone(),
        version: info
            .text(family.flavour.version_field)
            .unwrap_or(&node.installed.version)
            .to_string(),
        user: node.plan.accounts.user.user.clone(),
        database: None,
        language: ConsoleLanguage::Commands.into(),
        writable: info.role() == Some(NodeRole::Primary),
    };
    let interrupter = Arc::new(CommandInterrupter {
        node: node.clone(),
        client: Mutex::new((None, id)),
        runs_script: AtomicBool::new(false),
    });
    let guard_context = guard::CommandGuardContext {
        cluster: node.plan.cluster_name.to_string(),
        node: node.plan.name.clone(),
    };
    Ok(Box::new(RedisConsole {
        connection,
        opened,
        guard_context,
        interrupter,
        database: 0,
        is_in_multi: false,
    }))
}

/// A connection of the cluster's user.
struct Connection {
    reader: Reader<BufReader<Box<dyn AsyncRead + Send + Unpin>>>,
    writer: Box<dyn AsyncWrite + Send + Unpin>,
}

impl Connection {
    /// Logs in on `peer`, or else on the node itself.
    async fn log_in(node: &Node, peer: Option<&ClusterPeer>) -> Result<Connection> {
        let unreachable = |e| {
            Error::unavailable(
                ErrorCode::EngineUnreachable,
                format!("node {} does not answer: {e}", node.plan.name),
            )
        };
        let (reader, writer): (
            Box<dyn AsyncRead + Send + Unpin>,
            Box<dyn AsyncWrite + Send + Unpin>,
        ) = match peer {
            None => {
                let (reader, writer) =
                    UnixStream::connect(socket(node)).await.map_err(unreachable)?.into_split();
                (Box::new(reader), Box::new(writer))
            }
            Some(peer) => {
                let (reader, writer) = TcpStream::connect((peer.address, peer.port))
                    .await
                    .map_err(unreachable)?
                    .into_split();
                (Box::new(reader), Box::new(writer))
            }
        };
        let mut connection = Connection { reader: Reader::new(BufReader::new(reader)), writer };
        let user = &node.plan.accounts.user;
        match connection.query(&["AUTH", &user.user, user.password.reveal()]).await? {
            ConsoleValue::Status(_) => {}
            _ => {
                let rotate =
                    ActionKind::RotateCredentials.on(&node.plan.cluster_name).without_names();
                let message = format!(
                    "node {} rejected the login of its user; set a new password with {rotate}",
                    node.plan.name
                );
                return Err(Error::failed(ErrorCode::EngineLogin, message).with_action(rotate));
            }
        }
        connection.query(&["CLIENT", "SETNAME", "mainstay-terminal"]).await?;
        Ok(connection)
    }

    async fn client_id(&mut self, node: &Node) -> Result<i64> {
        match self.query(&["CLIENT", "ID"]).await? {
            ConsoleValue::Integer(id) => Ok(id),
            _ => Err(Error::failed(
                ErrorCode::EngineRefused,
                format!("node {} does not report the id of a connection", node.plan.name),
            )),
        }
    }

    async fn query(&mut self, words: &[&str]) -> Result<ConsoleValue> {
        let words: Vec<Vec<u8>> = words.iter().map(|word| word.as_bytes().to_vec()).collect();
        Ok(self.exchange(&words, false).await?.0)
    }

    /// Sends a command. Returns the reply, and a notice if it is truncated.
    async fn exchange(
        &mut self,
        words: &[Vec<u8>],
        wants_full_output: bool,
    ) -> Result<(ConsoleValue, Option<String>)> {
        let mut request = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            request.extend(format!("${}\r\n", word.len()).into_bytes());
            request.extend(word);
            request.extend(b"\r\n");
        }
        self.writer.write_all(&request).await.map_err(reply::connection_lost)?;
        self.reader.read(wants_full_output).await
    }
}

struct RedisConsole {
    connection: Connection,
    opened: ConsoleOpened,
    guard_context: guard::CommandGuardContext,
    interrupter: Arc<CommandInterrupter>,
    database: u32,
    /// Whether the session is between `MULTI` and `EXEC`.
    is_in_multi: bool,
}

#[async_trait]
impl ConsoleSession for RedisConsole {
    fn greeting(&self) -> ConsoleOpened {
        self.opened.clone()
    }

    fn prompt(&self) -> ConsolePrompt {
        let database =
            if self.database == 0 { String::new() } else { format!("[{}]", self.database) };
        let transaction = if self.is_in_multi { "(TX)" } else { "" };
        ConsolePrompt {
            text: format!("{}{database}{transaction}> ", self.opened.node),
            more: false,
            in_transaction: self.is_in_multi,
            confirm: None,
        }
    }

    fn push_line(&mut self, line: &str) -> Result<Vec<String>> {
        Ok(if line.trim().is_empty() { vec![] } else { vec![line.trim().to_string()] })
    }

    /// Does nothing: each line is a whole command, so no input is buffered.
    fn clear_input(&mut self) {}

    fn is_destructive(&self, statement: &str) -> bool {
        words::split(statement).is_ok_and(|words| guard::is_destructive(&words))
    }

    async fn run(&mut self, statement: &str, sink: &mut dyn ConsoleSink) -> Result<()> {
        let words = match words::split(statement) {
            Ok(words) => words,
            Err(reason) => return sink.send(ConsoleOutput::refused(reason)).await,
        };
        let name = String::from_utf8_lossy(&words[0]).to_ascii_lowercase();
        match name.as_str() {
            "exit" | "quit" => return Err(Error::conflict(ErrorCode::ConsoleQuit, "ended")),
            "help" if words.len() == 1 => return guard::help(sink).await,
            _ => {}
        }
        if let Some(reason) = guard::refusal_reason(&self.guard_context, &words) {
            return sink.send(ConsoleOutput::refused(reason)).await;
        }
        let started = Instant::now();
        self.interrupter.runs_script.store(guard::is_script(&name), Ordering::Release);
        let result = self.send(&words, sink.wants_full_output()).await;
        self.interrupter.runs_script.store(false, Ordering::Release);
        let (value, truncation_notice) = result?;
        self.update_prompt_state(&name, &words, &value);
        if let ConsoleValue::Error(message) = value {
            let code = message.split_whitespace().next().map(String::from);
            return sink
                .send(ConsoleOutput::Error(ConsoleError {
                    message,
                    code,
                    ..ConsoleError::default()
                }))
                .await;
        }
        if cluster::is_member(&self.interrupter.node)
            && SINGLE_SHARD_COMMANDS.contains(&name.as_str())
        {
            let text = format!(
                "this reached only the shard of {}; for another shard, open a terminal on one of its nodes",
                self.opened.node
            );
            sink.send(ConsoleOutput::Notice { text }).await?;
        }
        sink.send(ConsoleOutput::Reply { value }).await?;
        sink.send(ConsoleOutput::Done(ConsoleDone {
            cut: truncation_notice,
            seconds: started.elapsed().as_secs_f64(),
            ..ConsoleDone::default()
        }))
        .await
    }

    /// Returns only when the connection ends. A server sends nothing between commands to a client
    /// that has not subscribed.
    async fn wait_for_message(&mut self) -> Result<ConsoleOutput> {
        self.connection.reader.closed().await
    }

    fn interrupter(&self) -> Arc<dyn Interrupter> {
        self.interrupter.clone()
    }
}

impl RedisConsole {
    /// Sends a command. A writable terminal follows a redirection to the key's shard and stays
    /// there, as `redis-cli -c` does.
    async fn send(
        &mut self,
        words: &[Vec<u8>],
        wants_full_output: bool,
    ) -> Result<(ConsoleValue, Option<String>)> {
        let mut result = self.connection.exchange(words, wants_full_output).await?;
        let node = self.interrupter.node.clone();
        for _ in 0..MAX_REDIRECTS {
            let ConsoleValue::Error(message) = &result.0 else { break };
            if !self.opened.writable || self.is_in_multi {
                break;
            }
            // A redirection is `MOVED slot host:port`. If it cannot be followed, the user sees it.
            let Some((kind @ ("MOVED" | "ASK"), address)) = message.split_once(' ') else {
                break;
            };
            let Some(port) = address.rsplit(':').next().and_then(|port| port.parse().ok()) else {
                break;
            };
            let peer = cluster::peer_with_port(&node, port);
            if peer.is_none() && port != node.plan.port {
                break;
            }
            let Ok(Ok(mut connection)) =
                tokio::time::timeout(LOGIN_TIMEOUT, Connection::log_in(&node, peer)).await
            else {
                break;
            };
            let id = connection.client_id(&node).await?;
            if kind == "ASK" {
                connection.query(&["ASKING"]).await?;
            }
            *self.interrupter.client.lock() = (peer.cloned(), id);
            self.connection = connection;
            self.opened.node = peer.map_or(&node.plan.name, |peer| &peer.name).clone();
            result = self.connection.exchange(words, wants_full_output).await?;
        }
        Ok(result)
    }

    /// Tracks the transaction and the selected database, which the prompt shows.
    fn update_prompt_state(&mut self, name: &str, words: &[Vec<u8>], value: &ConsoleValue) {
        let succeeded = !matches!(value, ConsoleValue::Error(_));
        match name {
            "multi" if succeeded => self.is_in_multi = true,
            // An `EXEC` that fails has ended the transaction too.
            "exec" | "discard" => self.is_in_multi = false,
            "select" if succeeded && !self.is_in_multi => {
                self.database = words
                    .get(1)
                    .and_then(|word| String::from_utf8_lossy(word).parse().ok())
                    .unwrap_or(self.database);
            }
            _ => {}
        }
    }
}

/// Interrupts the running command from another connection.
struct CommandInterrupter {
    node: Node,
    /// The peer that the terminal was redirected to, if any, and the client ID of its connection.
    client: Mutex<(Option<ClusterPeer>, i64)>,
    runs_script: AtomicBool,
}

#[async_trait]
impl Interrupter for CommandInterrupter {
    /// Unblocks a blocking command (`BLPOP`, `WAIT`), or kills a script as the cluster's user,
    /// which works only if it has not written. All other commands end too soon to be interrupted.
    async fn interrupt(&self) -> Result<()> {
        let (peer, id) = self.client.lock().clone();
        if self.runs_script.load(Ordering::Acquire) {
            return self.kill_script(peer.as_ref()).await;
        }
        let mut session = match &peer {
            Some(peer) => peer_admin_session(&self.node, peer).await?,
            None => admin_session(&self.node).await?,
        };
        let mut unblock = cmd("CLIENT");
        unblock.arg("UNBLOCK").arg(id).arg("ERROR");
        session.query::<i64>("cancelling a command", &unblock).await.map(drop)
    }
}

impl CommandInterrupter {
    async fn kill_script(&self, peer: Option<&ClusterPeer>) -> Result<()> {
        let killing = async {
            let mut connection = Connection::log_in(&self.node, peer).await?;
            // A server that runs a script accepts commands only after `busy-reply-threshold`.
            for kind in ["SCRIPT", "FUNCTION"] {
                connection.query(&[kind, "KILL"]).await?;
            }
            Ok(())
        };
        let timed_out =
            |_| Error::timed_out("the server does not answer while the script is running");
        tokio::time::timeout(Duration::from_secs(10), killing).await.map_err(timed_out)?
    }
}
