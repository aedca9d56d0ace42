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
};
use mainstay_engine_support::served_instance;
use mainstay_model::{Error, ErrorCode, Secret};
use std::{ops::Deref, time::Duration};
use tokio::{task::JoinHandle, time::Instant};
use tokio_postgres::{
    Client, Config, NoTls,
    error::SqlState,
    types::{WasNull, WrongType},
};

/// A connected client. Dropping it says good-bye, and the server lets go of everything the session
/// holds: a running base backup, temporary slots. One that is still busy is cut off.
pub struct Session {
    client: Client,
    pump: Option<JoinHandle<()>>,
}

/// What a server may take to hear of a good-bye. A connection that is cut before leaves two lines
/// in its log.
const GOOD_BYE: Duration = Duration::from_millis(200);

impl Session {
    /// How a connection ended is told to whoever waits for an answer on it.
    fn new(
        client: Client,
        connection: impl Future<Output = std::result::Result<(), tokio_postgres::Error>>
        + Send
        + 'static,
    ) -> Session {
        Session { client, pump: Some(tokio::spawn(async move { drop(connection.await) })) }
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
        let Some(mut pump) = self.pump.take() else { return };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return pump.abort() };
        // The client is gone by the time this runs, and with nothing left to ask the connection
        // ends by itself.
        runtime.spawn(async move {
            if tokio::time::timeout(GOOD_BYE, &mut pump).await.is_err() {
                pump.abort();
            }
        });
    }
}

/// The administrator on the node's own socket.
pub(super) async fn admin(node: &Node) -> Result<Session> {
    try_admin(node).await.map_err(|e| reading(&format!("node {}", node.plan.name), &e))
}

/// The administrator with what the server itself has for a session, to be asked for that.
pub(super) async fn as_configured(node: &Node) -> Result<Session> {
    wait_for_start(node).await;
    let mut config = admin_config(node, "postgres");
    open(config.options("")).await.map_err(|e| reading(&format!("node {}", node.plan.name), &e))
}

/// The administrator in a database that a person named.
pub(super) async fn admin_named(node: &Node, database: &str) -> Result<Session> {
    open(&admin_config(node, database)).await.map_err(|e| match e.code() {
        Some(&SqlState::INVALID_CATALOG_NAME) => Error::not_found("database", database),
        _ => reading(&format!("node {}", node.plan.name), &e),
    })
}

async fn enter(
    node: &Node,
    database: &Name,
) -> std::result::Result<Session, tokio_postgres::Error> {
    wait_for_start(node).await;
    open_in(node, database, admin_config(node, "postgres")).await
}

/// Another role than the administrator. Only the socket of an isolated instance lets it in.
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
        .options(session_options::tool(&node.installed.version));
    open_in(node, database, config)
        .await
        .map_err(|e| reading(&format!("node {}", node.plan.name), &e))
}

/// For what has to be the first statement of a session.
pub(super) async fn first_in(
    node: &Node,
    database: &Name,
    statement: &str,
) -> std::result::Result<(), tokio_postgres::Error> {
    enter(node, database).await?.batch_execute(statement).await
}

/// The administrator in one of the node's databases, or `None` where it was dropped meanwhile. Text
/// comes out as the database has it, which need not be UTF-8: names are asked for as bytes.
pub(super) async fn admin_in(node: &Node, database: &Name) -> Result<Option<Session>> {
    let session = match enter(node, database).await {
        Ok(session) => session,
        Err(e) if e.code() == Some(&SqlState::INVALID_CATALOG_NAME) => return Ok(None),
        Err(e) => return Err(reading(&format!("node {}", node.plan.name), &e)),
    };
    session
        .batch_execute("SET client_encoding = 'SQL_ASCII'")
        .await
        .map_err(sql("setting the client encoding"))?;
    Ok(Some(session))
}

async fn open_in(
    node: &Node,
    database: &Name,
    mut config: Config,
) -> std::result::Result<Session, tokio_postgres::Error> {
    if let Some(name) = database.as_str() {
        return open(config.dbname(name)).await;
    }
    config.dbname(database.stand_in());
    match tokio::net::UnixStream::connect(socket(node)).await {
        Ok(stream) => {
            let (client, connection) =
                config.connect_raw(RawNameStream::new(stream, database.clone()), NoTls).await?;
            Ok(Session::new(client, connection))
        }
        // The ordinary way says in its own words what is wrong.
        Err(_) => open(&config).await,
    }
}

/// The cluster's user in the cluster's database, able to write nothing. On a served node over the
/// network as any client of it, for the private socket is the administrator's; on an isolated one
/// there is only that socket.
pub(super) async fn as_user(node: &Node, within: Duration) -> Result<Session> {
    as_user_in(node, own_database(node), within).await
}

pub(super) fn own_database(node: &Node) -> &str {
    let user = &node.plan.accounts.user;
    user.database.as_deref().unwrap_or(&user.user)
}

pub(super) async fn as_user_in(node: &Node, database: &str, within: Duration) -> Result<Session> {
    let limits = format!(
        "-c default_transaction_read_only=on -c statement_timeout={} -c lock_timeout=5000 -c client_min_messages=warning \
         -c idle_in_transaction_session_timeout=60000",
        within.as_millis()
    );
    log_in_as_user(node, database, &limits).await
}

/// The same, able to change what it owns. Statements from which policies would hide rows fail.
pub async fn as_owner(node: &Node) -> Result<Session> {
    as_owner_in(node, own_database(node)).await
}

pub(super) async fn as_owner_in(node: &Node, database: &str) -> Result<Session> {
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
    config.options(options);
    open(&config).await.map_err(|e| reading(&format!("node {}", node.plan.name), &e))
}

pub(super) async fn try_admin(node: &Node) -> std::result::Result<Session, tokio_postgres::Error> {
    wait_for_start(node).await;
    open(&admin_config(node, "postgres")).await
}

/// What a server that takes no logins yet says of itself in its lock file. Each login that comes
/// too early leaves a line `FATAL` in its log, where people look for what is wrong.
pub(super) async fn takes_no_logins(node: &Node) -> bool {
    let lock = unblocked::read_to_string(node.paths.data.join("postmaster.pid")).await;
    let starts = match lock {
        // The line comes last, a moment after the server listens. One that was killed left the file
        // as it was.
        Ok(said) => said.lines().nth(7).is_none_or(|status| status.trim() == "starting"),
        Err(_) => files::is_file(node.paths.data.join("PG_VERSION")),
    };
    starts
        && matches!(node.runtime.inspect(&served_instance(node)).await, Ok(i) if matches!(i.state, InstanceState::Running))
}

/// A moment, not the whole start: who replays much log is asked anyway, and says why it refuses.
async fn wait_for_start(node: &Node) {
    let deadline = Instant::now() + Duration::from_secs(1);
    while node.exposure == Exposure::Served
        && Instant::now() < deadline
        && takes_no_logins(node).await
    {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The replication role on a peer. It may look at slots, and nothing of the user's.
pub(super) async fn peer(node: &Node, upstream: &ClusterPeer) -> Result<Session> {
    let mut config = Config::new();
    config
        .host(upstream.address.to_string())
        .port(upstream.port)
        .user(REPLICATION)
        .dbname("postgres");
    config.password(node.plan.accounts.replication.reveal()).application_name(&node.plan.name);
    config.options(session_options::replication(&node.installed.version));
    config.connect_timeout(Duration::from_secs(5));
    open(&config).await.map_err(|e| reading(&format!("node {}", upstream.name), &e))
}

fn admin_config(node: &Node, database: &str) -> Config {
    let mut config = Config::new();
    config.host_path(&node.paths.sockets).port(port(node)).user(ADMIN).dbname(database);
    config.password(node.plan.accounts.admin.reveal()).application_name("mainstay");
    config.options(session_options::administrator(&node.installed.version));
    config.connect_timeout(Duration::from_secs(2));
    config
}

/// Where no connection is free one of our own may be on its way out.
async fn open(config: &Config) -> std::result::Result<Session, tokio_postgres::Error> {
    let mut tries = 0;
    loop {
        match config.connect(NoTls).await {
            Ok((client, connection)) => return Ok(Session::new(client, connection)),
            Err(e) if e.code() == Some(&SqlState::TOO_MANY_CONNECTIONS) && tries < 5 => {
                tokio::time::sleep(GOOD_BYE / 2).await
            }
            Err(e) => return Err(e),
        }
        tries += 1;
    }
}

/// What a failed connect means to a caller.
fn reading(whom: &str, e: &tokio_postgres::Error) -> Error {
    let said = words(e);
    match e.code() {
        Some(&SqlState::CANNOT_CONNECT_NOW) => Error::unavailable(
            ErrorCode::EngineStarting,
            format!("{whom} is still starting: {said}"),
        ),
        Some(&SqlState::INVALID_PASSWORD | &SqlState::INVALID_AUTHORIZATION_SPECIFICATION) => {
            Error::failed(
                ErrorCode::EngineLogin,
                format!(
                    "{whom} rejected Mainstay's login: {said}; restart the node to repair its accounts"
                ),
            )
        }
        Some(&SqlState::TOO_MANY_CONNECTIONS) => {
            let way_out = "close connections in the application, or raise max_connections and restart the cluster";
            Error::unavailable(
                ErrorCode::ConnectionsFull,
                format!(
                    "{whom} has no free connections; the clients use all of them ({said}); {way_out}"
                ),
            )
        }
        _ => Error::unavailable(
            ErrorCode::EngineUnreachable,
            format!("{whom} does not answer: {said}"),
        ),
    }
}

/// A statement that failed. The server's words carry no values of ours.
pub fn sql(doing: &str) -> impl Fn(tokio_postgres::Error) -> Error {
    move |e| match e.as_db_error() {
        Some(_) => Error::failed(ErrorCode::EngineRefused, format!("{doing}: {}", words(&e))),
        None if is_unexpected(&e) => Error::failed(
            ErrorCode::EngineRefused,
            format!("{doing}: PostgreSQL sent an unexpected reply: {}", words(&e)),
        ),
        None => Error::unavailable(
            ErrorCode::EngineLost,
            format!("{doing}: lost the connection to PostgreSQL: {}", words(&e)),
        ),
    }
}

/// A value that is NULL or of another type than expected. The connection is intact, and trying
/// again changes nothing.
fn is_unexpected(e: &tokio_postgres::Error) -> bool {
    std::error::Error::source(e)
        .is_some_and(|source| source.is::<WasNull>() || source.is::<WrongType>())
}

fn words(e: &tokio_postgres::Error) -> String {
    use std::error::Error as _;
    match (e.as_db_error(), e.source()) {
        (Some(db), _) => db.message().to_string(),
        (None, Some(source)) => source.to_string(),
        (None, None) => e.to_string(),
    }
}

/// An SQL identifier in quotes.
pub(super) fn ident(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// An SQL string constant that means the same whatever `standard_conforming_strings` says.
pub(super) fn literal(text: &str) -> String {
    let quoted = format!("'{}'", text.replace('\'', "''"));
    if text.contains('\\') { format!(" E{}", quoted.replace('\\', "\\\\")) } else { quoted }
}

/// Every database that holds data of users, in the order of their names.
pub(super) async fn databases(session: &Session) -> Result<Vec<(u32, Name)>> {
    const DATABASES: &str = "SELECT oid, textsend(datname::text) FROM pg_database
                              WHERE datallowconn AND datconnlimit <> -2 AND NOT datistemplate ORDER BY datname";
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
