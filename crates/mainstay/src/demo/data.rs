//! Writes, damages and compares the demo's data through the endpoints, as a client would.

use mainstay_api_types::Credentials;
use mainstay_model::{Error, ErrorCode, Result};
use std::hash::{DefaultHasher, Hash, Hasher};
use tokio_postgres::NoTls;

/// A summary of the data that is short enough to print, and changes if one row does.
#[derive(Debug, PartialEq, Eq)]
pub struct Fingerprint {
    count: u64,
    unit: &'static str,
    checksum: String,
}

impl std::fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} {} (checksum {})",
            self.count,
            self.unit,
            &self.checksum[..8.min(self.checksum.len())]
        )
    }
}

/// The kind of demo data: rows of a PostgreSQL table, or keys in Redis or Valkey.
#[derive(Debug, Clone, Copy)]
pub enum Data {
    Rows,
    Keys,
}

/// The number of keys in one request.
const CHUNK: u32 = 1_000;

impl Data {
    pub fn for_engine(engine: &str) -> Data {
        if engine == "postgres" { Data::Rows } else { Data::Keys }
    }

    pub async fn write(self, credentials: &Credentials, rows: u32) -> Result<()> {
        match self {
            Data::Rows => {
                let insert = format!(
                    "create table orders(id int primary key, customer text not null, cents int not null);
                     insert into orders select g, md5(g::text), (g * 7919) % 100000 from generate_series(1, {rows}) g"
                );
                Sql::connect(credentials).await?.run(&insert).await
            }
            Data::Keys => {
                let mut connection = connect_redis(credentials).await?;
                for first in (0..rows).step_by(CHUNK as usize) {
                    let mut pipe = redis::pipe();
                    for n in first..rows.min(first + CHUNK) {
                        pipe.set(key(n), format!("cart of customer {}", n.wrapping_mul(7919)))
                            .ignore();
                    }
                    pipe.query_async::<()>(&mut connection).await.map_err(redis_error)?;
                }
                Ok(())
            }
        }
    }

    /// Damages the data in a way that replication copies to every replica.
    pub async fn damage(self, credentials: &Credentials, rows: u32) -> Result<()> {
        match self {
            Data::Rows => {
                Sql::connect(credentials)
                    .await?
                    .run(&format!(
                        "delete from orders where id > {}; update orders set cents = 0",
                        rows / 10
                    ))
                    .await
            }
            Data::Keys => redis::cmd("FLUSHALL")
                .query_async(&mut connect_redis(credentials).await?)
                .await
                .map_err(redis_error),
        }
    }

    pub async fn fingerprint(self, credentials: &Credentials, rows: u32) -> Result<Fingerprint> {
        match self {
            Data::Rows => Sql::connect(credentials).await?.fingerprint().await,
            Data::Keys => fingerprint_keys(credentials, rows).await,
        }
    }
}

fn key(n: u32) -> String {
    format!("cart:{n}")
}

async fn connect_redis(credentials: &Credentials) -> Result<redis::aio::MultiplexedConnection> {
    let url = format!(
        "redis://{}:{}@{}:{}/",
        credentials.user, credentials.password, credentials.host, credentials.port
    );
    redis::Client::open(url)
        .map_err(redis_error)?
        .get_multiplexed_async_connection()
        .await
        .map_err(redis_error)
}

async fn fingerprint_keys(credentials: &Credentials, rows: u32) -> Result<Fingerprint> {
    let mut connection = connect_redis(credentials).await?;
    let count: u64 =
        redis::cmd("DBSIZE").query_async(&mut connection).await.map_err(redis_error)?;
    let mut hasher = DefaultHasher::new();
    for first in (0..rows).step_by(CHUNK as usize) {
        let mut get = redis::cmd("MGET");
        (first..rows.min(first + CHUNK)).for_each(|n| {
            get.arg(key(n));
        });
        let values: Vec<Option<String>> =
            get.query_async(&mut connection).await.map_err(redis_error)?;
        values.hash(&mut hasher);
    }
    Ok(Fingerprint { count, unit: "keys", checksum: format!("{:016x}", hasher.finish()) })
}

fn redis_error(e: redis::RedisError) -> Error {
    Error::failed(ErrorCode::DemoClient, format!("a command of the demo failed: {e}"))
}

pub struct Sql(tokio_postgres::Client);

impl Sql {
    pub async fn connect(credentials: &Credentials) -> Result<Sql> {
        let mut config = tokio_postgres::Config::new();
        config
            .host(&credentials.host)
            .port(credentials.port)
            .user(&credentials.user)
            .password(&credentials.password);
        config.dbname(credentials.database.as_deref().unwrap_or(&credentials.user));
        let (client, connection) = config.connect(NoTls).await.map_err(sql_error)?;
        // This task ends when the client is dropped. If it fails, the client's queries fail too.
        tokio::spawn(connection);
        Ok(Sql(client))
    }

    /// Returns the number of rows that the statement has written.
    pub async fn count(&self, sql: &str) -> Result<u64> {
        self.0.execute(sql, &[]).await.map_err(sql_error)
    }

    pub async fn run(&self, sql: &str) -> Result<()> {
        self.0.batch_execute(sql).await.map_err(sql_error)
    }

    pub async fn fingerprint(&self) -> Result<Fingerprint> {
        let sql = "select count(*), coalesce(md5(string_agg(md5(o::text), '' order by id)), '') from orders o";
        let row = self.0.query_one(sql, &[]).await.map_err(sql_error)?;
        let count: i64 = row.try_get(0).map_err(sql_error)?;
        Ok(Fingerprint {
            count: count.unsigned_abs(),
            unit: "rows",
            checksum: row.try_get(1).map_err(sql_error)?,
        })
    }
}

fn sql_error(e: tokio_postgres::Error) -> Error {
    let reason =
        e.as_db_error().map_or_else(|| e.to_string(), |db_error| db_error.message().to_string());
    Error::failed(ErrorCode::DemoClient, format!("an SQL statement of the demo failed: {reason}"))
}
