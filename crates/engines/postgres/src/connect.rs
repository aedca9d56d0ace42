//! Mainstay's own SQL sessions. The administrator logs in only through the private socket. The
//! replication role is the only account of Mainstay that another node can use over the network.

use crate::{
    access::{ADMIN, REPLICATION, port, socket},
    cells::Cells,
    names::{Name, RawNameStream},
    session_options,
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Exposure, Node},
    files::{self, unblocked},
    runtime::InstanceState,
    wait::Wait,
};
use mainstay_engine_support::served_instance;
use mainstay_model::{Error, ErrorCode, Secret, Sensitive};
use std::{ops::Deref, time::Duration};
use tokio::task::JoinHandle;
use tokio_postgres::{
    Client, Config, NoTls,
    error::SqlState,
    types::{WasNull, WrongType},
};

/// A connected client. Dropping it closes the connection, and the server then releases what the
/// session holds, such as a running base backup or temporary slots. A connection that is still busy
/// is aborted.
pub struct Session {
    client: Client,
    connection_task: Option<JoinHandle<()>>,
}

/// How long a connection may take to close cleanly. An aborted one leaves two lines in the server's
/// log.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

impl Session {
    /// Runs `connection` in a task. Its result is dropped, as each pending query reports the error
    /// itself.
    fn new(
        client: Client,
        connection: impl Future<Output = std::result::Result<(), tokio_postgres::Error>>
        + Send
        + 'static,
    ) -> Session {
        Session {
            client,
            connection_task: Some(tokio::spawn(async move { drop(connection.await) })),
        }
    }
}

impl Deref for Session {
    type Target = Client;
    fn deref(&self) -> &Client {
        &self.client
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let Some(mut connection_task) = self.connection_task.take() else { return };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return connection_task.abort();
        };
        // By the time this task runs, the client is dropped. The connection then closes by itself,
        // unless a query is pending.
        runtime.spawn(async move {
            if tokio::time::timeout(CLOSE_TIMEOUT, &mut connection_task).await.is_err() {
                connection_task.abort();
            }
        });
    }
}

/// Connects as the administrator to the database `postgres`, through the private socket.
pub(super) async fn connect_admin(node: &Node) -> Result<Session> {
    try_connect_admin(node)
        .await
        .map_err(|e| connect_error(&format!("node {}", node.plan.name), &e))
}

/// Connects as the administrator without startup options, so that the session shows the server's
/// own settings.
pub(super) async fn connect_without_options(node: &Node) -> Result<Session> {
    wait_for_start(node).await;
    let mut config = admin_config(node, "postgres");
    open(config.options(""))
        .await
        .map_err(|e| connect_error(&format!("node {}", node.plan.name), &e))
}

/// Connects as the administrator to a database that a user has named. Fails if it does not exist.
pub(super) async fn connect_admin_by_name(node: &Node, database: &str) -> Result<Session> {
    open(&admin_config(node, database)).await.map_err(|e| match e.code() {
        Some(&SqlState::INVALID_CATALOG_NAME) => Error::not_found("database", database),
        _ => connect_error(&format!("node {}", node.plan.name), &e),
    })
}

async fn try_connect_admin_to(
    node: &Node,
    database: &Name,
) -> std::result::Result<Session, tokio_postgres::Error> {
    wait_for_start(node).await;
    open_in(node, database, admin_config(node, "postgres")).await
}

/// Connects as another role than the administrator. Only the socket of an isolated instance allows
/// that.
pub(super) async fn log_in_on_socket(
    node: &Node,
    database: &Name,
    role: &str,
    password: &Secret,
) -> Result<Session> {
    let mut config = admin_config(node, "postgres");
    config
        .user(role)
        .password(password.reveal())
        .options(session_options::for_tools(&node.installed.version));
    open_in(node, database, config)
        .await
        .map_err(|e| connect_error(&format!("node {}", node.plan.name), &e))
}

/// Runs a statement that must be the first of its session.
pub(super) async fn run_as_first_statement(
    node: &Node,
    database: &Name,
    statement: &str,
) -> std::result::Result<(), tokio_postgres::Error> {
    try_connect_admin_to(node, database).await?.batch_execute(statement).await
}

/// Connects as the administrator to a database. Returns `None` if it was dropped meanwhile. The
/// session returns text in the database's encoding, which need not be UTF-8, so callers read names
/// as bytes.
pub(super) async fn connect_admin_to(node: &Node, database: &Name) -> Result<Option<Session>> {
    let session = match try_connect_admin_to(node, database).await {
        Ok(session) => session,
        Err(e) if e.code() == Some(&SqlState::INVALID_CATALOG_NAME) => return Ok(None),
        Err(e) => return Err(connect_error(&format!("node {}", node.plan.name), &e)),
    };
    session
        .batch_execute("SET client_encoding = 'SQL_ASCII'")
        .await
        .map_err(sql("setting the client encoding"))?;
    Ok(Some(session))
}

/// Connects to a database whose name need not be valid UTF-8.
async fn open_in(
    node: &Node,
    database: &Name,
    mut config: Config,
) -> std::result::Result<Session, tokio_postgres::Error> {
    if let Some(name) = database.as_str() {
        return open(config.dbname(name)).await;
    }
    config.dbname(database.placeholder());
    match tokio::net::UnixStream::connect(socket(node)).await {
        Ok(stream) => {
            let (client, connection) =
                config.connect_raw(RawNameStream::new(stream, database.clone()), NoTls).await?;
            Ok(Session::new(client, connection))
        }
        // A normal connection attempt fails too, and returns the error in the client's own type.
        Err(_) => open(&config).await,
    }
}

/// Connects read-only as the cluster's user to the cluster's database. A node that listens for
/// clients is reached over the network, as its private socket admits only the administrator. An
/// isolated instance has only that socket.
pub(super) async fn connect_read_only(node: &Node, timeout: Duration) -> Result<Session> {
    connect_read_only_to(node, cluster_database(node), timeout).await
}

/// The cluster's own database, which is created with the cluster.
pub(super) fn cluster_database(node: &Node) -> &str {
    let user = &node.plan.accounts.user;
    user.database.as_deref().unwrap_or(&user.user)
}

pub(super) async fn connect_read_only_to(
    node: &Node,
    database: &str,
    timeout: Duration,
) -> Result<Session> {
    let limits = format!(
        "-c default_transaction_read_only=on -c statement_timeout={} -c lock_timeout=5000 -c client_min_messages=warning \
         -c idle_in_transaction_session_timeout=60000",
        timeout.as_millis()
    );
    log_in_as_user(node, database, &limits).await
}

/// Connects as the cluster's user, with write access. A statement fails if row-level security would
/// hide rows from it.
pub async fn as_owner(node: &Node) -> Result<Session> {
    connect_owner_to(node, cluster_database(node)).await
}

pub(super) async fn connect_owner_to(node: &Node, database: &str) -> Result<Session> {
    log_in_as_user(
        node,
        database,
        "-c statement_timeout=0 -c client_min_messages=warning -c row_security=off",
    )
    .await
}

async fn log_in_as_user(node: &Node, database: &str, options: &str) -> Result<Session> {
    let user = &node.plan.accounts.user;
    let mut config = Config::new();
    match node.exposure {
        Exposure::Served => config.host(node.plan.address.to_string()),
        Exposure::Isolated => config.host_path(&node.paths.sockets),
    };
    config
        .port(port(node))
        .user(&user.user)
        .password(user.password.reveal())
        .application_name("mainstay assertions");
    config.dbname(database).connect_timeout(Duration::from_secs(5));
    config.options(format!("{} {options}", session_options::for_user(&node.installed.version)));
    match open(&config).await {
        Ok(session) => Ok(session),
        Err(e) if e.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {
            let error = sql("logging in as the cluster's user")(e);
            Err(match grant_of_database_owner(node, database).await {
                Some(grant) => error.with_hint(format!("run as that user: {grant}")),
                None => error,
            })
        }
        Err(e) => Err(connect_error(&format!("node {}", node.plan.name), &e)),
    }
}

/// Returns the statement that lets the cluster's user into a database whose owner keeps others out.
async fn grant_of_database_owner(node: &Node, database: &str) -> Option<String> {
    const GRANT: &str = "
        SELECT CASE
            WHEN pg_has_role($2::name, datdba, 'USAGE')
                THEN format('GRANT CONNECT ON DATABASE %I TO CURRENT_USER', datname)
            ELSE format('GRANT %s TO CURRENT_USER', datdba::regrole)
        END
        FROM pg_database
        WHERE datname = $1 AND NOT has_database_privilege($2, oid, 'CONNECT')";
    let user = &node.plan.accounts.user.user;
    let admin = connect_admin(node).await.ok()?;
    let grant: Option<String> = admin.query_opt_scalar(GRANT, &[&database, user]).await.ok()?;
    Some(grant?.replace(char::is_control, "?"))
}

/// Like [`connect_admin`], but returns the client's own error, so that callers can check its
/// SQLSTATE.
pub(super) async fn try_connect_admin(
    node: &Node,
) -> std::result::Result<Session, tokio_postgres::Error> {
    wait_for_start(node).await;
    open(&admin_config(node, "postgres")).await
}

/// Whether the server is running but accepts no logins yet, according to `postmaster.pid`. Each
/// login that comes too early would leave a misleading `FATAL` line in the server's log.
pub(super) async fn is_starting(node: &Node) -> bool {
    let pid_file = unblocked::read_to_string(node.paths.data.join("postmaster.pid")).await;
    let reports_starting = match pid_file {
        // The status is the eighth line, which the server writes shortly after it begins to listen.
        Ok(content) => content.lines().nth(7).is_none_or(|status| status.trim() == "starting"),
        // A server that was just started on an initialised directory has no such file yet.
        Err(_) => files::is_file(node.paths.data.join("PG_VERSION")),
    };
    if !reports_starting {
        return false;
    }
    // A killed server leaves the file unchanged, so the process must be running too.
    let instance = node.runtime.inspect(&served_instance(node)).await;
    instance.is_ok_and(|instance| instance.state == InstanceState::Running)
}

/// Whether an isolated instance is still replaying its WAL, according to `postmaster.pid`. Each
/// refused login would take a process, and time from the replay.
pub(super) async fn is_replaying(node: &Node) -> bool {
    let pid_file = unblocked::read_to_string(node.paths.data.join("postmaster.pid")).await;
    pid_file.is_ok_and(|content| content.lines().nth(7).map(str::trim) == Some("standby"))
}

/// Waits up to one second for a starting server. After that, as in a long recovery, the caller
/// connects anyway and gets the server's reason for refusing.
async fn wait_for_start(node: &Node) {
    let mut wait = Wait::new(Duration::from_secs(1), Duration::from_millis(20));
    while node.exposure == Exposure::Served && is_starting(node).await {
        if !wait.tick().await {
            break;
        }
    }
}

/// Connects to another node as the replication role, which can manage slots but not read user data.
pub(super) async fn connect_peer(node: &Node, upstream: &ClusterPeer) -> Result<Session> {
    let mut config = Config::new();
    config
        .host(upstream.address.to_string())
        .port(upstream.port)
        .user(REPLICATION)
        .dbname("postgres");
    config.password(node.plan.accounts.replication.reveal()).application_name(&node.plan.name);
    config.options(session_options::for_replication(&node.installed.version));
    config.connect_timeout(Duration::from_secs(5));
    open(&config).await.map_err(|e| connect_error(&format!("node {}", upstream.name), &e))
}

fn admin_config(node: &Node, database: &str) -> Config {
    let mut config = Config::new();
    config.host_path(&node.paths.sockets).port(port(node)).user(ADMIN).dbname(database);
    config.password(node.plan.accounts.admin.reveal()).application_name("mainstay");
    config.options(session_options::for_admin(&node.installed.version));
    config.connect_timeout(Duration::from_secs(2));
    config
}

/// Connects, and retries briefly if no connection is free, as one of Mainstay's own may be closing.
async fn open(config: &Config) -> std::result::Result<Session, tokio_postgres::Error> {
    let mut retries = 0;
    loop {
        match config.connect(NoTls).await {
            Ok((client, connection)) => return Ok(Session::new(client, connection)),
            Err(e) if e.code() == Some(&SqlState::TOO_MANY_CONNECTIONS) && retries < 5 => {
                tokio::time::sleep(CLOSE_TIMEOUT / 2).await
            }
            Err(e) => return Err(e),
        }
        retries += 1;
    }
}

/// Converts the error of a connection attempt. `server` names the node in the message.
fn connect_error(server: &str, e: &tokio_postgres::Error) -> Error {
    let detail = error_text(e);
    match e.code() {
        Some(&SqlState::CANNOT_CONNECT_NOW) => Error::unavailable(
            ErrorCode::EngineStarting,
            format!("{server} is still starting: {detail}"),
        ),
        Some(&SqlState::INVALID_PASSWORD | &SqlState::INVALID_AUTHORIZATION_SPECIFICATION) => {
            Error::failed(
                ErrorCode::EngineLogin,
                format!(
                    "{server} rejected Mainstay's login: {detail}; restart the node to repair its accounts"
                ),
            )
        }
        Some(&SqlState::TOO_MANY_CONNECTIONS) => {
            let hint = "close connections in the application, or raise max_connections and restart the cluster";
            Error::unavailable(
                ErrorCode::ConnectionsFull,
                format!(
                    "{server} has no free connections; the clients use all of them ({detail}); {hint}"
                ),
            )
        }
        _ => Error::unavailable(
            ErrorCode::EngineUnreachable,
            format!("{server} does not answer: {detail}"),
        ),
    }
}

/// Returns a converter for the error of a statement, with `action` as the start of the message. The
/// server's messages have none of the values that Mainstay sent.
pub fn sql(action: &str) -> impl Fn(tokio_postgres::Error) -> Error {
    move |e| match e.as_db_error() {
        Some(_) => Error::failed(ErrorCode::EngineRefused, format!("{action}: {}", error_text(&e))),
        None if is_unexpected(&e) => Error::failed(
            ErrorCode::EngineRefused,
            format!("{action}: PostgreSQL sent an unexpected reply: {}", error_text(&e)),
        ),
        None => Error::unavailable(
            ErrorCode::EngineLost,
            format!("{action}: lost the connection to PostgreSQL: {}", error_text(&e)),
        ),
    }
}

/// Whether a value was NULL or of an unexpected type. The connection is intact, and a retry would
/// not help.
fn is_unexpected(e: &tokio_postgres::Error) -> bool {
    std::error::Error::source(e)
        .is_some_and(|source| source.is::<WasNull>() || source.is::<WrongType>())
}

/// Returns the server's message. It is sensitive, unless its SQLSTATE says that it is about a login,
/// a lock, the server's state or its files.
pub(super) fn server_message(error: &tokio_postgres::error::DbError) -> String {
    const WITHOUT_VALUES: [&str; 10] =
        ["08", "28", "3D", "40", "53", "55P03", "57", "58", "XX001", "XX002"];
    match WITHOUT_VALUES.iter().any(|start| error.code().code().starts_with(start)) {
        true => error.message().into(),
        false => Sensitive(error.message()).to_string(),
    }
}

fn error_text(e: &tokio_postgres::Error) -> String {
    use std::error::Error as _;
    match (e.as_db_error(), e.source()) {
        (Some(db), _) => server_message(db),
        (None, Some(source)) => source.to_string(),
        (None, None) => e.to_string(),
    }
}

/// Quotes an SQL identifier.
pub(super) fn ident(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes an SQL string constant, so that it has the same meaning with any value of
/// `standard_conforming_strings`.
pub(super) fn literal(text: &str) -> String {
    let quoted = format!("'{}'", text.replace('\'', "''"));
    if text.contains('\\') { format!(" E{}", quoted.replace('\\', "\\\\")) } else { quoted }
}

/// Lists the OID and name of each database that can have user data, sorted by name. The connection
/// limit -2 marks a database whose `DROP` was interrupted.
pub(super) async fn list_databases(session: &Session) -> Result<Vec<(u32, Name)>> {
    const DATABASES: &str = "
        SELECT oid, textsend(datname::text)
        FROM pg_database
        WHERE datallowconn AND datconnlimit <> -2 AND NOT datistemplate
        ORDER BY datname";
    let rows = session.query(DATABASES, &[]).await.map_err(sql("listing the databases"))?;
    rows.iter().map(|row| Ok((row.cell(0)?, Name::new(row.cell(1)?)))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostile_names_stay_inside_their_quotes() {
        assert_eq!(ident("a\"; DROP ROLE x; --"), "\"a\"\"; DROP ROLE x; --\"");
        assert_eq!(literal("o'clock"), "'o''clock'");
        assert_eq!(literal(r"\'; DROP"), r" E'\\''; DROP'");
    }
}
