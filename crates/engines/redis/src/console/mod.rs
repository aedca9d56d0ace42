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
    connect::{admin, admin_at},
    names::socket,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    console::{Console, ConsoleSession, ConsoleSink, Interrupter},
    engine::{ClusterPeer, Node},
};
use mainstay_model::{
    Error, ErrorCode,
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

const LOGIN: Duration = Duration::from_secs(5);
const REDIRECTS: usize = 5;
/// Commands that look as if they were about all keys.
const OF_ONE_SHARD: [&str; 7] =
    ["dbsize", "flushall", "flushdb", "function", "keys", "scan", "script"];

#[async_trait]
impl Console for RedisFamily {
    fn language(&self) -> ConsoleLanguage {
        ConsoleLanguage::Commands
    }

    async fn open(&self, node: &Node) -> Result<Box<dyn ConsoleSession>> {
        let late = |_| {
            Error::unavailable(
                ErrorCode::EngineUnreachable,
                format!("node {} does not answer", node.plan.name),
            )
        };
        tokio::time::timeout(LOGIN, open(self, node)).await.map_err(late)?
    }
}

async fn open(family: &RedisFamily, node: &Node) -> Result<Box<dyn ConsoleSession>> {
    let info = admin(node).await?.info().await?;
    let mut link = Link::log_in(node, None).await?;
    let id = link.id(node).await?;
    let opened = ConsoleOpened {
        node: node.plan.name.clone(),
        engine: node.plan.engine.clone(),
        version: info
            .text(family.flavour.version_field)
            .unwrap_or(&node.installed.version)
            .to_string(),
        user: node.plan.accounts.user.user.clone(),
        database: None,
        language: ConsoleLanguage::Commands,
        writable: info.role() == Some(NodeRole::Primary),
    };
    let handle = Arc::new(Handle {
        node: node.clone(),
        at: Mutex::new((None, id)),
        runs_script: AtomicBool::new(false),
    });
    let about = guard::CommandGuardContext {
        cluster: node.plan.cluster_name.to_string(),
        node: node.plan.name.clone(),
    };
    Ok(Box::new(RedisConsole { link, opened, about, handle, database: 0, queues: false }))
}

/// A connection of the cluster's user.
struct Link {
    reader: Reader<BufReader<Box<dyn AsyncRead + Send + Unpin>>>,
    writer: Box<dyn AsyncWrite + Send + Unpin>,
}

impl Link {
    /// At `other`, or without one at the node itself.
    async fn log_in(node: &Node, other: Option<&ClusterPeer>) -> Result<Link> {
        let unreachable = |e| {
            Error::unavailable(
                ErrorCode::EngineUnreachable,
                format!("node {} does not answer: {e}", node.plan.name),
            )
        };
        let (reader, writer): (
            Box<dyn AsyncRead + Send + Unpin>,
            Box<dyn AsyncWrite + Send + Unpin>,
        ) = match other {
            None => {
                let (reader, writer) =
                    UnixStream::connect(socket(node)).await.map_err(unreachable)?.into_split();
                (Box::new(reader), Box::new(writer))
            }
            Some(other) => {
                let (reader, writer) = TcpStream::connect((other.address, other.port))
                    .await
                    .map_err(unreachable)?
                    .into_split();
                (Box::new(reader), Box::new(writer))
            }
        };
        let mut link = Link { reader: Reader::new(BufReader::new(reader)), writer };
        let user = &node.plan.accounts.user;
        match link.ask(&["AUTH", &user.user, user.password.reveal()]).await? {
            ConsoleValue::Status(_) => {}
            _ => {
                let why = format!(
                    "node {} rejected the login of its user; set a new password with `mainstay cluster rotate`",
                    node.plan.name
                );
                return Err(Error::failed(ErrorCode::EngineLogin, why));
            }
        }
        link.ask(&["CLIENT", "SETNAME", "mainstay-terminal"]).await?;
        Ok(link)
    }

    async fn id(&mut self, node: &Node) -> Result<i64> {
        match self.ask(&["CLIENT", "ID"]).await? {
            ConsoleValue::Integer(id) => Ok(id),
            _ => Err(Error::failed(
                ErrorCode::EngineRefused,
                format!("node {} does not report the id of a connection", node.plan.name),
            )),
        }
    }

    async fn ask(&mut self, words: &[&str]) -> Result<ConsoleValue> {
        let words: Vec<Vec<u8>> = words.iter().map(|w| w.as_bytes().to_vec()).collect();
        Ok(self.say(&words, false).await?.0)
    }

    /// The answer, and a sentence where not all of it is shown.
    async fn say(
        &mut self,
        words: &[Vec<u8>],
        is_full: bool,
    ) -> Result<(ConsoleValue, Option<String>)> {
        let mut out = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            out.extend(format!("${}\r\n", word.len()).into_bytes());
            out.extend(word);
            out.extend(b"\r\n");
        }
        self.writer.write_all(&out).await.map_err(reply::lost)?;
        self.reader.read(is_full).await
    }
}

struct RedisConsole {
    link: Link,
    opened: ConsoleOpened,
    about: guard::CommandGuardContext,
    handle: Arc<Handle>,
    database: u32,
    /// Between `MULTI` and `EXEC`.
    queues: bool,
}

#[async_trait]
impl ConsoleSession for RedisConsole {
    fn greeting(&self) -> ConsoleOpened {
        self.opened.clone()
    }

    fn prompt(&self) -> ConsolePrompt {
        let database =
            if self.database == 0 { String::new() } else { format!("[{}]", self.database) };
        let queues = if self.queues { "(TX)" } else { "" };
        ConsolePrompt {
            text: format!("{}{database}{queues}> ", self.opened.node),
            more: false,
            in_transaction: self.queues,
            confirm: None,
        }
    }

    fn push_line(&mut self, line: &str) -> Result<Vec<String>> {
        Ok(if line.trim().is_empty() { vec![] } else { vec![line.trim().to_string()] })
    }

    fn clear_input(&mut self) {}

    fn is_destructive(&self, statement: &str) -> bool {
        words::split(statement).is_ok_and(|words| guard::deletes(&words))
    }

    async fn run(&mut self, statement: &str, to: &mut dyn ConsoleSink) -> Result<()> {
        let words = match words::split(statement) {
            Ok(words) => words,
            Err(why) => return to.send(ConsoleOutput::refused(why)).await,
        };
        let name = String::from_utf8_lossy(&words[0]).to_ascii_lowercase();
        match name.as_str() {
            "exit" | "quit" => return Err(Error::conflict(ErrorCode::ConsoleQuit, "ended")),
            "help" if words.len() == 1 => return guard::help(to).await,
            _ => {}
        }
        if let Some(why) = guard::refuses(&self.about, &words) {
            return to.send(ConsoleOutput::refused(why)).await;
        }
        let begun = Instant::now();
        self.handle.runs_script.store(guard::is_script(&name), Ordering::Release);
        let said = self.send(&words, to.wants_full_output()).await;
        self.handle.runs_script.store(false, Ordering::Release);
        let (value, cut) = said?;
        self.note(&name, &words, &value);
        if let ConsoleValue::Error(message) = value {
            let code = message.split_whitespace().next().map(String::from);
            return to
                .send(ConsoleOutput::Error(ConsoleError {
                    message,
                    code,
                    ..ConsoleError::default()
                }))
                .await;
        }
        if cluster::is_member(&self.handle.node) && OF_ONE_SHARD.contains(&name.as_str()) {
            let text = format!(
                "this reached only the shard of {}; for another shard, open a terminal on one of its nodes",
                self.opened.node
            );
            to.send(ConsoleOutput::Notice { text }).await?;
        }
        to.send(ConsoleOutput::Reply { value }).await?;
        to.send(ConsoleOutput::Done(ConsoleDone {
            cut,
            seconds: begun.elapsed().as_secs_f64(),
            ..ConsoleDone::default()
        }))
        .await
    }

    /// A server says nothing between commands to one that did not subscribe.
    async fn wait_for_message(&mut self) -> Result<ConsoleOutput> {
        self.link.reader.closed().await
    }

    fn interrupter(&self) -> Arc<dyn Interrupter> {
        self.handle.clone()
    }
}

impl RedisConsole {
    /// A terminal that may write follows a key to its shard and stays there, as `redis-cli -c`
    /// does.
    async fn send(
        &mut self,
        words: &[Vec<u8>],
        is_full: bool,
    ) -> Result<(ConsoleValue, Option<String>)> {
        let mut said = self.link.say(words, is_full).await?;
        let node = self.handle.node.clone();
        for _ in 0..REDIRECTS {
            let ConsoleValue::Error(message) = &said.0 else { break };
            let Some((kind @ ("MOVED" | "ASK"), place)) =
                message.split_once(' ').filter(|_| self.opened.writable && !self.queues)
            else {
                break;
            };
            let Some(port) = place.rsplit(':').next().and_then(|port| port.parse().ok()) else {
                break;
            };
            let other = cluster::node_at(&node, port);
            if other.is_none() && port != node.plan.port {
                break;
            }
            let Ok(Ok(mut link)) = tokio::time::timeout(LOGIN, Link::log_in(&node, other)).await
            else {
                break;
            };
            let id = link.id(&node).await?;
            if kind == "ASK" {
                link.ask(&["ASKING"]).await?;
            }
            *self.handle.at.lock() = (other.cloned(), id);
            (self.link, self.opened.node) =
                (link, other.map_or(&node.plan.name, |other| &other.name).clone());
            said = self.link.say(words, is_full).await?;
        }
        Ok(said)
    }

    /// What the prompt shows.
    fn note(&mut self, name: &str, words: &[Vec<u8>], value: &ConsoleValue) {
        let good = !matches!(value, ConsoleValue::Error(_));
        match name {
            "multi" if good => self.queues = true,
            // An `EXEC` that fails has ended the transaction too.
            "exec" | "discard" => self.queues = false,
            "select" if good && !self.queues => {
                self.database = words
                    .get(1)
                    .and_then(|w| String::from_utf8_lossy(w).parse().ok())
                    .unwrap_or(self.database);
            }
            _ => {}
        }
    }
}

/// A way to the command that runs.
struct Handle {
    node: Node,
    /// The other node that the terminal was sent to, and the ID of its connection.
    at: Mutex<(Option<ClusterPeer>, i64)>,
    runs_script: AtomicBool,
}

#[async_trait]
impl Interrupter for Handle {
    /// One that waits (`BLPOP`, `WAIT`) is let go; a script is killed as its user may do, where it
    /// has not written. Everything else is over before anybody could ask.
    async fn interrupt(&self) -> Result<()> {
        let (other, id) = self.at.lock().clone();
        if self.runs_script.load(Ordering::Acquire) {
            return self.kill_script(other.as_ref()).await;
        }
        let mut session = match &other {
            Some(other) => admin_at(&self.node, other).await?,
            None => admin(&self.node).await?,
        };
        let mut unblock = cmd("CLIENT");
        unblock.arg("UNBLOCK").arg(id).arg("ERROR");
        session.ask::<i64>("cancelling a command", &unblock).await.map(drop)
    }
}

impl Handle {
    async fn kill_script(&self, other: Option<&ClusterPeer>) -> Result<()> {
        let asking = async {
            let mut link = Link::log_in(&self.node, other).await?;
            // A server that runs a script listens only when it has run for a while.
            for kind in ["SCRIPT", "FUNCTION"] {
                link.ask(&[kind, "KILL"]).await?;
            }
            Ok(())
        };
        let late = |_| Error::timed_out("the server does not answer while the script is running");
        tokio::time::timeout(Duration::from_secs(10), asking).await.map_err(late)?
    }
}
