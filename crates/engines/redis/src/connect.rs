//! Mainstay's own sessions, as the administrator on the node's private socket. So no password of
//! Mainstay crosses a network, and an isolated instance is reached the same way. Only multi-primary
//! and sharded clusters, and the backup of a replica, also connect to other nodes, at loopback
//! addresses.

use crate::{
    dragonfly,
    info::Info,
    names::{ADMIN_USER, socket},
};
use mainstay_drivers::{
    Result,
    engine::{Node, PROBE_TIMEOUT},
};
use mainstay_engine_support::{
    migrating::{SOURCE, sanitize_server_message},
    unless_stopped,
};
use mainstay_model::{Error, ErrorCode, Secret};
use redis::{
    AsyncConnectionConfig, Client, Cmd, ConnectionAddr, ErrorKind, FromRedisValue,
    IntoConnectionInfo, Pipeline, RedisConnectionInfo, RedisError, RedisResult, ServerErrorKind,
    Value, aio::MultiplexedConnection,
};
use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

const REPLY_TIMEOUT: Duration = Duration::from_secs(15);

/// A node's socket and login. The blocking threads of a backup need no more than this.
#[derive(Clone)]
pub(super) struct Access {
    pub name: String,
    pub socket: PathBuf,
    /// `None` for Dragonfly, which needs no login on its socket, and has no users while it has no
    /// port.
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
            login = login.set_username(ADMIN_USER).set_password(password.reveal());
        }
        Client::open(
            ConnectionAddr::Unix(self.socket.clone())
                .into_connection_info()?
                .set_redis_settings(login),
        )
    }

    /// Runs `INFO` on a new blocking connection, for threads that must not wait for the async
    /// runtime.
    pub fn info_blocking(&self) -> Result<Info> {
        let query_info = || {
            let mut connection = self.client()?.get_connection_with_timeout(REPLY_TIMEOUT)?;
            connection.set_read_timeout(Some(REPLY_TIMEOUT))?;
            redis::cmd("INFO").query::<String>(&mut connection)
        };
        // Each signal to this process can interrupt a read that has a timeout, and the library
        // hides the kind of an I/O error.
        const MAX_ATTEMPTS: usize = 20;
        let is_final = |reply: &RedisResult<String>| {
            !reply.as_ref().is_err_and(|e| e.is_io_error() && !e.is_timeout())
        };
        let reply = std::iter::repeat_with(query_info)
            .take(MAX_ATTEMPTS)
            .find(is_final)
            .unwrap_or_else(query_info);
        reply
            .map(|text| Info::parse(&text))
            .map_err(|e| convert_error(&self.name, "reading its state", &e))
    }
}

/// A connection whose errors name the server and the action that failed.
pub(super) struct Session {
    connection: MultiplexedConnection,
    server_name: String,
}

/// Logs in as the administrator on the node's socket.
pub(super) async fn admin_session(node: &Node) -> Result<Session> {
    admin_session_with_timeout(node, REPLY_TIMEOUT).await
}

/// Like [`admin_session`], for commands whose reply may take up to `reply_timeout`.
pub(super) async fn admin_session_with_timeout(
    node: &Node,
    reply_timeout: Duration,
) -> Result<Session> {
    let connection = open_connection(node, REPLY_TIMEOUT, reply_timeout)
        .await
        .map_err(|e| convert_error(&node.plan.name, "logging in", &e))?;
    Ok(Session { connection, server_name: node.plan.name.clone() })
}

/// Logs in as the administrator of another node of the cluster, over TCP.
pub(super) async fn peer_admin_session(
    node: &Node,
    peer: &mainstay_drivers::engine::ClusterPeer,
) -> Result<Session> {
    admin_session_at(node, &peer.name, (peer.address, peer.port)).await
}

/// Like [`peer_admin_session`], for a node of which only the address is known.
pub(super) async fn admin_session_at(
    node: &Node,
    name: &str,
    address: (IpAddr, u16),
) -> Result<Session> {
    let stream = tokio::net::TcpStream::connect(address).await;
    let stream = stream.map_err(|_| {
        Error::unavailable(ErrorCode::NoServer, format!("{name} does not accept connections"))
    })?;
    let login = RedisConnectionInfo::default()
        .set_username(ADMIN_USER)
        .set_password(node.plan.accounts.admin.reveal())
        .set_skip_set_lib_name();
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(REPLY_TIMEOUT))
        .set_response_timeout(Some(REPLY_TIMEOUT));
    Session::log_in(name, stream, &login, config).await
}

/// Like [`admin_session`], but returns `None` if the node has no running process.
pub(super) async fn admin_session_if_running(node: &Node) -> Result<Option<Session>> {
    unless_stopped(node, admin_session(node).await).await
}

/// Connects for a probe, which inspects the library's error. The caller limits the total time,
/// because a server that replies slowly does not hang.
pub(super) async fn connect_for_probe(node: &Node) -> RedisResult<MultiplexedConnection> {
    open_connection(node, PROBE_TIMEOUT, PROBE_TIMEOUT).await
}

async fn open_connection(
    node: &Node,
    login_timeout: Duration,
    reply_timeout: Duration,
) -> RedisResult<MultiplexedConnection> {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(login_timeout))
        .set_response_timeout(Some(reply_timeout));
    let access = Access::admin(node);
    let opened = access.client()?.get_multiplexed_async_connection_with_config(&config).await;
    if opened.as_ref().is_err_and(may_be_max_clients)
        && refuses_with_max_clients(&access.socket).await
    {
        Err(max_clients_error())
    } else {
        opened
    }
}

/// Whether a failed login may mean that `maxclients` is reached. Such a server sends an error at
/// once, which the library takes for the reply to its login, or it finds the connection closed.
fn may_be_max_clients(e: &RedisError) -> bool {
    e.kind() == ErrorKind::AuthenticationFailed || e.kind() == ErrorKind::Io && !e.is_timeout()
}

/// Whether the server greets a new connection with "max number of clients reached".
async fn refuses_with_max_clients(socket: &Path) -> bool {
    let reading_greeting = async {
        let mut greeting = String::new();
        tokio::net::UnixStream::connect(socket)
            .await
            .ok()?
            .take(100)
            .read_to_string(&mut greeting)
            .await
            .ok()?;
        Some(greeting.contains("max number of clients"))
    };
    // A server that accepts the connection sends nothing before a command.
    tokio::time::timeout(Duration::from_millis(200), reading_greeting)
        .await
        .ok()
        .flatten()
        .unwrap_or(false)
}

/// The error code that is used here for a server without a free connection.
pub(super) const MAX_CLIENTS_CODE: &str = "MAXCLIENTS";

fn max_clients_error() -> RedisError {
    let message = "there is no free connection, the clients use all of them; close connections in the application, or raise maxclients";
    redis::make_extension_error(MAX_CLIENTS_CODE.into(), Some(message.into()))
}

impl Session {
    /// Logs in on an open stream.
    pub async fn log_in(
        server_name: &str,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        login: &RedisConnectionInfo,
        config: AsyncConnectionConfig,
    ) -> Result<Session> {
        let (connection, driver) = MultiplexedConnection::new_with_config(login, stream, config)
            .await
            .map_err(|e| convert_error(server_name, "logging in", &e))?;
        // The task ends when the session is dropped.
        tokio::spawn(driver);
        Ok(Session { connection, server_name: server_name.into() })
    }

    /// Sets how long each reply may take from now on.
    pub fn set_timeout(&mut self, reply_timeout: Duration) {
        self.connection.set_response_timeout(reply_timeout);
    }

    /// Runs one command. `action` describes it in errors, as in "reading its state".
    pub async fn query<T: FromRedisValue>(&mut self, action: &str, command: &Cmd) -> Result<T> {
        command
            .query_async(&mut self.connection)
            .await
            .map_err(|e| convert_error(&self.server_name, action, &e))
    }

    /// Sends several commands at once, and returns their replies in order.
    pub async fn query_pipeline<T: FromRedisValue>(
        &mut self,
        action: &str,
        commands: &Pipeline,
    ) -> Result<T> {
        commands
            .query_async(&mut self.connection)
            .await
            .map_err(|e| convert_error(&self.server_name, action, &e))
    }

    /// Like [`Session::query_pipeline`], but an error with one of the `expected` codes becomes the
    /// reply `Nil`.
    pub async fn query_each(
        &mut self,
        action: &str,
        commands: Vec<Cmd>,
        expected: &[&str],
    ) -> Result<Vec<Value>> {
        if commands.is_empty() {
            return Ok(vec![]);
        }
        let mut pipeline = redis::pipe();
        for command in commands {
            pipeline.add_command(command);
        }
        let replies: Vec<RedisResult<Value>> =
            self.query_pipeline(action, pipeline.ignore_errors()).await?;
        let nil_if_expected =
            |e: RedisError| match e.code().is_some_and(|code| expected.contains(&code)) {
                true => Ok(Value::Nil),
                false => Err(convert_error(&self.server_name, action, &e)),
            };
        replies.into_iter().map(|reply| reply.or_else(nil_if_expected)).collect()
    }

    pub async fn info(&mut self) -> Result<Info> {
        let text: String = self.query("reading its state", &redis::cmd("INFO")).await?;
        Ok(Info::parse(&text))
    }
}

/// Converts an error of the library, and classifies it as transient or not. The server's message
/// contains none of the values that were sent. The name [`SOURCE`] stands for the source of a
/// migration, which is not a node: its messages are sanitized, and its errors have other codes.
fn convert_error(server_name: &str, action: &str, e: &RedisError) -> Error {
    if server_name == SOURCE {
        let message =
            format!("{server_name}, {action}: {}", sanitize_server_message(&e.to_string()));
        let is_unreachable = e.is_timeout()
            || matches!(e.kind(), ErrorKind::Io | ErrorKind::Server(ServerErrorKind::BusyLoading));
        return if is_unreachable {
            Error::unavailable(ErrorCode::SourceUnreachable, message)
        } else {
            Error::failed(ErrorCode::SourceRefused, message)
        };
    }
    let message = format!("node {server_name}, {action}: {e}");
    match e.kind() {
        _ if e.code() == Some(MAX_CLIENTS_CODE) => Error::unavailable(
            ErrorCode::ConnectionsFull,
            format!("node {server_name}: {}", e.detail().unwrap_or(MAX_CLIENTS_CODE)),
        ),
        ErrorKind::AuthenticationFailed => Error::failed(
            ErrorCode::EngineLogin,
            format!("{message}; restart the node to repair its accounts"),
        ),
        ErrorKind::Server(ServerErrorKind::BusyLoading) => Error::unavailable(
            ErrorCode::EngineStarting,
            format!("{message}; it is still loading its data"),
        ),
        _ if e.is_timeout() => Error::timed_out(message),
        ErrorKind::Io => Error::unavailable(ErrorCode::EngineUnreachable, message),
        _ => Error::failed(ErrorCode::EngineRefused, message),
    }
}
