//! One connection to an engine, without retries.

use crate::history::{NodeContents, WriteOutcome, is_transfer};
use sqlx::{AssertSqlSafe, ConnectOptions, Row, raw_sql};
use sqlx_mysql::{MySqlConnectOptions, MySqlConnection, MySqlDatabaseError, MySqlSslMode};
use std::{net::SocketAddr, path::PathBuf};
use tokio_postgres::{NoTls, SimpleQueryMessage};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Engine {
    Postgres,
    /// MariaDB too.
    Mysql,
    /// Valkey too.
    Redis,
}

#[derive(Clone)]
pub struct Login {
    pub engine: Engine,
    pub user: String,
    pub password: String,
    pub database: String,
}

#[derive(Debug, Clone)]
pub struct NodeAddress {
    pub address: SocketAddr,
    /// The network namespace from which the client connects.
    pub namespace: Option<PathBuf>,
}

pub(crate) struct ClientFailure {
    pub(crate) text: String,
    /// The server has said that it did not execute it.
    is_refusal: bool,
}

fn trouble(error: impl ToString) -> ClientFailure {
    ClientFailure { text: error.to_string(), is_refusal: false }
}

const SCRIPT: &str = "
redis.call('rpush', KEYS[1], ARGV[1] .. ' ' .. ARGV[2])
if ARGV[3] == '1' then redis.call('hincrby', KEYS[2], 2 * ARGV[1], -1) redis.call('hincrby', KEYS[2], 2 * ARGV[1] + 1, 1) end
return string.match(redis.call('info', 'server'), 'run_id:(%w%w%w%w%w%w)')";

pub(crate) enum Database {
    Postgres(tokio_postgres::Client),
    Mysql(MySqlConnection),
    Redis(redis::aio::MultiplexedConnection),
}

impl Database {
    pub(crate) async fn connect(login: &Login, to: SocketAddr) -> Result<Database, ClientFailure> {
        let host = to.ip().to_string();
        let Login { user, password, database, .. } = login;
        Ok(match login.engine {
            Engine::Postgres => {
                let mut config = tokio_postgres::Config::new();
                let config = config
                    .host(host)
                    .port(to.port())
                    .user(user)
                    .password(password)
                    .dbname(database);
                let (client, connection) = config.connect(NoTls).await.map_err(trouble)?;
                tokio::spawn(connection);
                Database::Postgres(client)
            }
            Engine::Mysql => {
                let options = MySqlConnectOptions::new()
                    .host(&host)
                    .port(to.port())
                    .username(user)
                    .password(password)
                    .database(database);
                Database::Mysql(
                    options.ssl_mode(MySqlSslMode::Preferred).connect().await.map_err(trouble)?,
                )
            }
            Engine::Redis => {
                let config = redis::AsyncConnectionConfig::new()
                    .set_response_timeout(None)
                    .set_connection_timeout(None);
                let client = redis::Client::open((host, to.port())).map_err(trouble)?;
                let mut connection = client
                    .get_multiplexed_async_connection_with_config(&config)
                    .await
                    .map_err(trouble)?;
                redis::cmd("AUTH")
                    .arg(user)
                    .arg(password)
                    .exec_async(&mut connection)
                    .await
                    .map_err(trouble)?;
                Database::Redis(connection)
            }
        })
    }

    /// The first column of all rows.
    async fn sql(&mut self, text: String) -> Result<Vec<String>, ClientFailure> {
        match self {
            Database::Postgres(client) => {
                let refusal = |e: tokio_postgres::Error| ClientFailure {
                    is_refusal: e.as_db_error().is_some_and(|e| e.severity() == "ERROR"),
                    ..trouble(e)
                };
                let first = |message: &SimpleQueryMessage| match message {
                    SimpleQueryMessage::Row(row) => row
                        .try_get(0)
                        .map(|text| text.map(String::from))
                        .map_err(trouble)
                        .transpose(),
                    _ => None,
                };
                client
                    .simple_query(&text)
                    .await
                    .map_err(refusal)?
                    .iter()
                    .filter_map(first)
                    .collect()
            }
            Database::Mysql(connection) => {
                let number = |e: &sqlx::Error| {
                    Some(e.as_database_error()?.try_downcast_ref::<MySqlDatabaseError>()?.number())
                };
                let refusal = |e: sqlx::Error| ClientFailure {
                    is_refusal: number(&e) == Some(1290),
                    ..trouble(e)
                };
                let rows =
                    raw_sql(AssertSqlSafe(text)).fetch_all(connection).await.map_err(refusal)?;
                rows.iter().map(|row| row.try_get_unchecked(0).map_err(trouble)).collect()
            }
            Database::Redis(_) => Ok(vec![]),
        }
    }

    pub(crate) async fn prepare(&mut self, run: u64, clients: u64) -> Result<(), ClientFailure> {
        let accounts: Vec<_> = (0..2 * clients).map(|id| format!("({id}, 0)")).collect();
        let tables = format!(
            "CREATE TABLE checker_log_{run} (place serial PRIMARY KEY, client bigint, number bigint);
             CREATE TABLE checker_accounts_{run} (id bigint PRIMARY KEY, balance bigint);
             INSERT INTO checker_accounts_{run} VALUES {}",
            accounts.join(", ")
        );
        self.sql(tables).await.map(drop)
    }

    /// Also says whether the connection can be used again.
    pub(crate) async fn write(
        &mut self,
        run: u64,
        client: u64,
        number: u64,
    ) -> (WriteOutcome, bool) {
        let insert =
            format!("INSERT INTO checker_log_{run} (client, number) VALUES ({client}, {number})");
        let who = if matches!(self, Database::Mysql(_)) {
            "SELECT concat(@@GLOBAL.server_id)"
        } else {
            "SHOW cluster_name"
        };
        let answer = match self {
            Database::Redis(connection) => {
                let mut command = redis::cmd("EVAL");
                command
                    .arg(SCRIPT)
                    .arg(2)
                    .arg(&keys(run))
                    .arg(client)
                    .arg(number)
                    .arg(u8::from(is_transfer(number)));
                let refusal = |e: redis::RedisError| ClientFailure {
                    is_refusal: matches!(e.code(), Some("READONLY" | "LOADING" | "MISCONF")),
                    ..trouble(e)
                };
                command.query_async(connection).await.map(|node| vec![node]).map_err(refusal)
            }
            _ if is_transfer(number) => {
                let pay = |id, amount| {
                    format!(
                        "UPDATE checker_accounts_{run} SET balance = balance + {amount} WHERE id = {id}"
                    )
                };
                for statement in
                    [format!("BEGIN; {insert}"), pay(2 * client, -1), pay(2 * client + 1, 1)]
                {
                    if let Err(e) = self.sql(statement).await {
                        return (
                            WriteOutcome::Failed(e.text),
                            e.is_refusal && self.sql("ROLLBACK".into()).await.is_ok(),
                        );
                    }
                }
                self.sql(format!("{who}; COMMIT")).await
            }
            _ => self.sql(format!("{insert}; {who}")).await,
        };
        match answer {
            Ok(mut node) => (WriteOutcome::Acknowledged(node.pop().unwrap_or_default()), true),
            Err(e) if e.is_refusal => {
                (WriteOutcome::Failed(e.text), self.sql("ROLLBACK".into()).await.is_ok())
            }
            Err(e) => (WriteOutcome::Unknown(e.text), false),
        }
    }

    pub(crate) async fn read(&mut self, run: u64) -> Result<NodeContents, ClientFailure> {
        let (log, accounts): (Vec<String>, Vec<String>) = match self {
            Database::Redis(connection) => {
                let [log, accounts] = keys(run);
                let mut both = redis::pipe();
                let (log, accounts): (_, Vec<(String, String)>) = both
                    .lrange(log, 0, -1)
                    .hgetall(accounts)
                    .query_async(connection)
                    .await
                    .map_err(trouble)?;
                (log, accounts.iter().map(|(id, balance)| format!("{id} {balance}")).collect())
            }
            _ => (
                self.sql(format!(
                    "SELECT concat(client, ' ', number) FROM checker_log_{run} ORDER BY place"
                ))
                .await?,
                self.sql(format!("SELECT concat(id, ' ', balance) FROM checker_accounts_{run}"))
                    .await?,
            ),
        };
        Ok(NodeContents {
            log: log.iter().map(pair).collect::<Result<_, _>>()?,
            accounts: accounts.iter().map(pair).collect::<Result<_, _>>()?,
        })
    }
}

fn keys(run: u64) -> [String; 2] {
    ["log", "accounts"].map(|what| format!("checker:{what}:{run}"))
}

fn pair<T: std::str::FromStr>(text: impl AsRef<str>) -> Result<(u64, T), ClientFailure> {
    let read =
        text.as_ref().split_once(' ').and_then(|(a, b)| Some((a.parse().ok()?, b.parse().ok()?)));
    read.ok_or_else(|| trouble(format!("the checker did not write {:?}", text.as_ref())))
}
