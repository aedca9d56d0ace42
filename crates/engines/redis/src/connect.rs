//! Mainstay's own sessions, as the administrator on the node's private socket. So no password of
//! Mainstay crosses a network, and an isolated instance is reached the same way. Only multi-primary
//! and sharded clusters also connect to other nodes, at loopback addresses.

use crate::{
    dragonfly,
    info::Info,
    names::{ADMIN, socket},
};
use mainstay_drivers::{
    Result,
    engine::{Node, PROBE_TIMEOUT},
};
use mainstay_engine_support::{
    migrating::{SOURCE, said},
    unless_stopped,
};
use mainstay_model::{Error, ErrorCode, Secret};
use redis::{
    AsyncConnectionConfig, Client, Cmd, ConnectionAddr, ErrorKind, FromRedisValue,
    IntoConnectionInfo, Pipeline, RedisConnectionInfo, RedisError, RedisResult, ServerErrorKind,
    Value, aio::MultiplexedConnection,
};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

const ANSWER: Duration = Duration::from_secs(15);

/// Where a node is reached and as whom; no more than a backup's own threads need to know.
#[derive(Clone)]
pub(super) struct Access {
    pub name: String,
    pub socket: PathBuf,
    /// `None` for Dragonfly, which asks for no login at its socket, and has no users while it has
    /// no port.
    password: Option<Secret>,
}

impl Access {
    pub fn admin(node: &Node) -> Access {
        let password =
            (node.plan.engine != dragonfly::NAME).then(|| node.plan.accounts.admin.clone());
        Access { name: node.plan.name.clone(), socket: socket(node), password }
    }

    fn client(&self) -> RedisResult<Client> {
        let mut login = RedisConnectionInfo::default().set_skip_set_lib_name();
        if let Some(password) = &self.password {
            login = login.set_username(ADMIN).set_password(password.reveal());
        }
        Client::open(
            ConnectionAddr::Unix(self.socket.clone())
                .into_connection_info()?
                .set_redis_settings(login),
        )
    }

    /// `INFO` for threads that must not wait on the async side.
    pub fn info_blocking(&self) -> Result<Info> {
        let look = || {
            let mut link = self.client()?.get_connection_with_timeout(ANSWER)?;
            link.set_read_timeout(Some(ANSWER))?;
            redis::cmd("INFO").query::<String>(&mut link)
        };
        // Each signal to this process can interrupt a read that has a timeout, and the library
        // hides the kind of an I/O error.
        const RETRIES: usize = 20;
        let is_final = |reply: &RedisResult<String>| {
            !reply.as_ref().is_err_and(|e| e.is_io_error() && !e.is_timeout())
        };
        let reply = std::iter::repeat_with(look).take(RETRIES).find(is_final).unwrap_or_else(look);
        reply
            .map(|text| Info::parse(&text))
            .map_err(|e| reading(&self.name, "reading its state", &e))
    }
}

/// A session that says, where something fails, on which node and at what.
pub(super) struct Session {
    link: MultiplexedConnection,
    whom: String,
}

pub(super) async fn admin(node: &Node) -> Result<Session> {
    admin_within(node, ANSWER).await
}

/// One whose questions take as long as that.
pub(super) async fn admin_within(node: &Node, answer: Duration) -> Result<Session> {
    let link =
        link(node, ANSWER, answer).await.map_err(|e| reading(&node.plan.name, "logging in", &e))?;
    Ok(Session { link, whom: node.plan.name.clone() })
}

/// The administrator of another node of the cluster, at its address.
pub(super) async fn admin_at(
    node: &Node,
    other: &mainstay_drivers::engine::ClusterPeer,
) -> Result<Session> {
    let stream = tokio::net::TcpStream::connect((other.address, other.port)).await;
    let stream = stream.map_err(|_| {
        Error::unavailable(
            ErrorCode::NoServer,
            format!("{} does not accept connections", other.name),
        )
    })?;
    let login = RedisConnectionInfo::default()
        .set_username(ADMIN)
        .set_password(node.plan.accounts.admin.reveal())
        .set_skip_set_lib_name();
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(ANSWER))
        .set_response_timeout(Some(ANSWER));
    Session::over(&other.name, stream, &login, config).await
}

/// The administrator of a node that may rightly be stopped: `None` where there is no process.
pub(super) async fn admin_if_running(node: &Node) -> Result<Option<Session>> {
    unless_stopped(node, admin(node).await).await
}

/// The caller limits the time: a server that answers slowly does not hang.
pub(super) async fn try_admin(node: &Node) -> RedisResult<MultiplexedConnection> {
    link(node, PROBE_TIMEOUT, PROBE_TIMEOUT).await
}

async fn link(
    node: &Node,
    login: Duration,
    answer: Duration,
) -> RedisResult<MultiplexedConnection> {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(login))
        .set_response_timeout(Some(answer));
    let access = Access::admin(node);
    let opened = access.client()?.get_multiplexed_async_connection_with_config(&config).await;
    let may_be_full = opened.as_ref().is_err_and(may_be_full);
    if may_be_full && turns_away(&access.socket).await { Err(full()) } else { opened }
}

/// A server without a free connection refuses before it was asked anything. The client's library
/// takes that for the answer to its login, or finds the connection gone.
fn may_be_full(e: &RedisError) -> bool {
    e.kind() == ErrorKind::AuthenticationFailed || e.kind() == ErrorKind::Io && !e.is_timeout()
}

/// Whether a connection is answered before it says anything.
async fn turns_away(socket: &Path) -> bool {
    let said = async {
        let mut said = String::new();
        tokio::net::UnixStream::connect(socket)
            .await
            .ok()?
            .take(100)
            .read_to_string(&mut said)
            .await
            .ok()?;
        Some(said.contains("max number of clients"))
    };
    // One that would let us in waits for us to speak.
    tokio::time::timeout(Duration::from_millis(200), said).await.ok().flatten().unwrap_or(false)
}

/// The code of the error of a server without a free connection.
pub(super) const FULL: &str = "MAXCLIENTS";

fn full() -> RedisError {
    let way_out = "there is no free connection, the clients use all of them; close connections in the application, or raise maxclients";
    redis::make_extension_error(FULL.into(), Some(way_out.into()))
}

impl Session {
    /// Logs in on a connection that is open.
    pub async fn over(
        whom: &str,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        login: &RedisConnectionInfo,
        config: AsyncConnectionConfig,
    ) -> Result<Session> {
        let (link, driver) = MultiplexedConnection::new_with_config(login, stream, config)
            .await
            .map_err(|e| reading(whom, "logging in", &e))?;
        // It ends with the session.
        tokio::spawn(driver);
        Ok(Session { link, whom: whom.into() })
    }

    /// How long an answer may take from now on.
    pub fn set_timeout(&mut self, answer: Duration) {
        self.link.set_response_timeout(answer);
    }

    pub async fn ask<T: FromRedisValue>(&mut self, doing: &str, cmd: &Cmd) -> Result<T> {
        cmd.query_async(&mut self.link).await.map_err(|e| reading(&self.whom, doing, &e))
    }

    /// Several commands in one go, answered in order.
    pub async fn ask_all<T: FromRedisValue>(&mut self, doing: &str, cmds: &Pipeline) -> Result<T> {
        cmds.query_async(&mut self.link).await.map_err(|e| reading(&self.whom, doing, &e))
    }

    /// The same, where an error with one of the `expected` codes is the answer `Nil`.
    pub async fn ask_each(
        &mut self,
        doing: &str,
        cmds: Vec<Cmd>,
        expected: &[&str],
    ) -> Result<Vec<Value>> {
        if cmds.is_empty() {
            return Ok(vec![]);
        }
        let mut all = redis::pipe();
        for cmd in cmds {
            all.add_command(cmd);
        }
        let answers: Vec<RedisResult<Value>> = self.ask_all(doing, all.ignore_errors()).await?;
        let judged = |e: RedisError| match e.code().is_some_and(|code| expected.contains(&code)) {
            true => Ok(Value::Nil),
            false => Err(reading(&self.whom, doing, &e)),
        };
        answers.into_iter().map(|answer| answer.or_else(judged)).collect()
    }

    pub async fn info(&mut self) -> Result<Info> {
        let text: String = self.ask("reading its state", &redis::cmd("INFO")).await?;
        Ok(Info::parse(&text))
    }
}

/// What a failure means to a caller. The server's words carry no values of ours.
fn reading(whom: &str, doing: &str, e: &RedisError) -> Error {
    if whom == SOURCE {
        let sentence = format!("{whom}, {doing}: {}", said(&e.to_string()));
        let is_away = e.is_timeout()
            || matches!(e.kind(), ErrorKind::Io | ErrorKind::Server(ServerErrorKind::BusyLoading));
        return if is_away {
            Error::unavailable(ErrorCode::SourceUnreachable, sentence)
        } else {
            Error::failed(ErrorCode::SourceRefused, sentence)
        };
    }
    let sentence = format!("node {whom}, {doing}: {e}");
    match e.kind() {
        _ if e.code() == Some(FULL) => Error::unavailable(
            ErrorCode::ConnectionsFull,
            format!("node {whom}: {}", e.detail().unwrap_or(FULL)),
        ),
        ErrorKind::AuthenticationFailed => Error::failed(
            ErrorCode::EngineLogin,
            format!("{sentence}; restart the node to repair its accounts"),
        ),
        ErrorKind::Server(ServerErrorKind::BusyLoading) => Error::unavailable(
            ErrorCode::EngineStarting,
            format!("{sentence}; it is still loading its data"),
        ),
        _ if e.is_timeout() => Error::timed_out(sentence),
        ErrorKind::Io => Error::unavailable(ErrorCode::EngineUnreachable, sentence),
        _ => Error::failed(ErrorCode::EngineRefused, sentence),
    }
}
