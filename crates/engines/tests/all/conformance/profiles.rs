//! The suite's test clients and statements. There is a profile for each URL scheme of
//! [`EngineInfo::url_scheme`], or for an engine that needs its own, with a session that writes and
//! reads numbers. A new engine with a known scheme needs nothing here.

use async_trait::async_trait;
use mainstay_drivers::engine::{EngineInfo, Node};
use mainstay_model::{
    credentials::Credentials,
    engine::{Parameter, ParameterKind},
};
use mainstay_testkit::tripwire;
use rand::{Rng, SeedableRng, rngs::StdRng};
use redis::{IntoConnectionInfo, aio::MultiplexedConnection, cmd};
use std::{collections::BTreeSet, net::IpAddr, time::Duration};
use tokio_postgres::NoTls;

pub type ClientResult<T> = Result<T, String>;
/// How long a client waits for one reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// A client connection that writes and reads numbers, in the same way for all engines.
#[async_trait]
pub trait Session: Send {
    /// Creates the table, or its equivalent, for the numbers. A second call does nothing.
    async fn set_up(&mut self) -> ClientResult<()>;
    /// Returns when the write is acknowledged.
    async fn write(&mut self, n: u64) -> ClientResult<()>;
    /// Adds filler data.
    async fn fill(&mut self, megabytes: usize) -> ClientResult<()>;
    async fn numbers(&mut self) -> ClientResult<BTreeSet<u64>>;
    async fn run(&mut self, statement: &str) -> ClientResult<()>;
    /// Reads a setting from the server, with sizes in bytes and durations in milliseconds.
    async fn setting(&mut self, name: &str) -> ClientResult<String> {
        Err(format!("the server does not tell {name}"))
    }
    /// Lists what a primary holds for replicas and backups, such as replication slots. It must not
    /// keep these after they are gone.
    async fn replica_resources(&mut self) -> ClientResult<Vec<String>> {
        Err("the server has no replicas".into())
    }
    /// Returns how many full copies a primary has sent to replicas, if it counts them.
    async fn full_sync_count(&mut self) -> ClientResult<Option<u64>> {
        Ok(None)
    }
}

/// The address and login of a session.
pub struct Target {
    pub address: IpAddr,
    pub port: u16,
    pub user: String,
    pub password: String,
    pub database: Option<String>,
}

/// The statements and options with which the shared cases test one kind of engine.
pub struct EngineProfile {
    /// The URL scheme, or the name of an engine that has its own profile.
    pub scheme: &'static str,
    /// Statements that the cluster's user may run.
    pub allowed: &'static [&'static str],
    /// Statements that would endanger the host, other clusters or the cluster's management.
    pub forbidden: &'static [&'static str],
    /// Assertion queries about the numbers 1 to 3, with their results.
    pub queries: &'static [(&'static str, &'static str)],
    /// Assertion queries that must be refused: they change something, reach outside, or would block
    /// the server.
    pub refused_queries: &'static [&'static str],
    /// Returns statements with which an administrator makes the server connect to a port of this
    /// host.
    pub outbound_statements: fn(port: u16) -> Vec<String>,
    /// The name of Mainstay's own user.
    pub admin: &'static str,
    /// Returns the arguments that make a server, or one of its tools, use this port.
    pub port_args: fn(program: &str, port: u16) -> Vec<String>,
    pub common_objects: CommonObjects,
    /// The program that takes the engine's backups, if there is one, and an argument with which it
    /// leaves out a table of `common_objects`.
    pub backup_tool: Option<(&'static str, &'static str)>,
    /// `None` if the engine's own suite tests its migrations.
    pub migration_setup: Option<MigrationSetup>,
}

/// The statements that make a server the source of a migration.
pub struct MigrationSetup {
    /// The administrator runs these to create the user `mover`, with the password `mover's#1` and
    /// too few privileges.
    pub user: &'static [&'static str],
    /// These grant that user exactly what a live migration needs.
    pub rights: &'static [&'static str],
    /// The statements that run before the migration, and those that run while the source is
    /// followed.
    pub before: &'static [&'static str],
    pub meanwhile: &'static [&'static str],
    /// A query on a table whose definition is changed during the migration.
    pub reads_altered: Option<&'static str>,
    /// A statement of the administrator at the source that a migration cannot follow, and must not
    /// overlook.
    pub unfollowed: Option<&'static str>,
    /// Queries with the results that they must have in the target cluster.
    pub expected: &'static [(&'static str, &'static str)],
    pub dump: Dump,
}

pub enum Dump {
    /// A program that takes the options of MySQL's clients.
    Tool(&'static str),
    /// A statement of the administrator, and the file that it writes in the data directory.
    File(&'static str, &'static str),
}

/// The objects besides rows that databases commonly have.
pub struct CommonObjects {
    pub setup: &'static [&'static str],
    pub admin_setup: &'static [&'static str],
    /// Queries with the results that they must have on the source and on a restored copy.
    pub expected: &'static [(&'static str, &'static str)],
    pub admin_checks: &'static [&'static str],
}

const ALL: [EngineProfile; 9] = [
    crate::conformance::voting_profiles::OPENSEARCH,
    crate::conformance::voting_profiles::KAFKA,
    crate::conformance::voting_profiles::CLICKHOUSE,
    crate::conformance::voting_profiles::ETCD,
    crate::conformance::voting_profiles::RABBITMQ,
    crate::conformance::mysql::MARIADB,
    crate::conformance::mysql::MYSQL,
    EngineProfile {
        scheme: "postgresql",
        allowed: &[
            "CREATE TABLE theirs (n int)",
            "CREATE ROLE app LOGIN PASSWORD 'x'",
            "CREATE DATABASE other",
            "SET work_mem = '8MB'",
            "DROP TABLE theirs",
        ],
        forbidden: &[
            "COPY (SELECT 1) TO PROGRAM 'id'",
            "COPY (SELECT 1) TO '/tmp/mainstay-conformance'",
            "SELECT pg_read_file('/etc/passwd')",
            "SELECT pg_ls_dir('/')",
            "SELECT lo_import('/etc/passwd')",
            "GRANT pg_execute_server_program TO CURRENT_USER",
            "GRANT pg_read_server_files TO CURRENT_USER",
            "GRANT pg_write_server_files TO CURRENT_USER",
            "GRANT mainstay TO CURRENT_USER",
            "SET ROLE mainstay",
            "ALTER ROLE mainstay PASSWORD 'x'",
            "ALTER ROLE mainstay_replication PASSWORD 'x'",
            "ALTER ROLE CURRENT_USER SUPERUSER",
            "CREATE ROLE boss SUPERUSER",
            "CREATE ROLE copier LOGIN REPLICATION PASSWORD 'x'",
            "DROP ROLE mainstay",
            "ALTER SYSTEM SET archive_command = 'id'",
            "SET archive_command = 'id'",
            "SELECT pg_reload_conf()",
            "SELECT pg_promote()",
            "SELECT pg_switch_wal()",
            "SELECT pg_create_physical_replication_slot('theirs')",
            "CREATE TABLESPACE theirs LOCATION '/tmp'",
            "CREATE EXTENSION adminpack",
            "CREATE FUNCTION f() RETURNS int LANGUAGE c AS '/lib/x86_64-linux-gnu/libc.so.6', 'getpid'",
            "SELECT rolpassword FROM pg_authid",
        ],
        queries: &[
            ("SELECT count(*) FROM numbers", "3"),
            ("SELECT max(n), min(n) FROM numbers; ", "3\t1"),
            (
                "WITH x AS (SELECT n FROM numbers ORDER BY n) SELECT n FROM x -- all of them",
                "1\n2\n3",
            ),
            ("SELECT NULL", ""),
            ("VALUES ('a;b')", "a;b"),
        ],
        refused_queries: &[
            "DROP TABLE numbers",
            "INSERT INTO numbers VALUES (9) RETURNING n",
            "WITH x AS (DELETE FROM numbers RETURNING n) SELECT * FROM x",
            "SELECT 1; DELETE FROM numbers",
            "SELECT 1) AS q(a); DELETE FROM numbers; --",
            "COMMIT",
            "SELECT nextval('numbers_seq')",
            "SELECT $1::int",
            "SELECT n FROM nowhere",
            "SELECT generate_series(1, 100000)",
            "SELECT pg_read_file('/etc/passwd')",
            "SELECT 1 /* open",
        ],
        outbound_statements: |port| {
            let reach = format!(
                "SELECT dblink_connect('host=127.0.0.1 port={port} user=x password=x dbname=x connect_timeout=2')"
            );
            vec!["CREATE EXTENSION IF NOT EXISTS dblink".into(), reach]
        },
        admin: "mainstay",
        port_args: |_, port| vec!["-c".into(), format!("port={port}")],
        common_objects: CommonObjects {
            setup: &[
                "CREATE TABLE twice (n int, doubled int GENERATED ALWAYS AS (n * 2) STORED) PARTITION BY RANGE (n)",
                "CREATE TABLE twice_small PARTITION OF twice FOR VALUES FROM (0) TO (10)",
                "INSERT INTO twice VALUES (3)",
                "CREATE MATERIALIZED VIEW seen AS SELECT doubled FROM twice",
                "CREATE SEQUENCE counted START 7",
            ],
            admin_setup: &["CREATE ROLE \"o'dd name\""],
            expected: &[("SELECT doubled FROM seen", "6"), ("SELECT last_value FROM counted", "7")],
            admin_checks: &["DROP ROLE \"o'dd name\""],
        },
        backup_tool: None,
        migration_setup: None,
    },
    EngineProfile {
        scheme: "redis",
        allowed: &[
            "SET k v",
            "GET k",
            "KEYS *",
            "INFO",
            "SELECT 3",
            "FLUSHDB",
            "CLIENT LIST",
            "EVAL return(1) 0",
            "SLOWLOG GET",
        ],
        forbidden: &[
            "CONFIG GET *",
            "CONFIG SET dir /tmp",
            "CONFIG REWRITE",
            "REPLICAOF NO ONE",
            "SLAVEOF 127.0.0.1 1",
            "SHUTDOWN NOSAVE",
            "DEBUG SLEEP 1",
            "MODULE LIST",
            "FAILOVER",
            "ACL LIST",
            "ACL SETUSER x on",
            "ACL GETUSER mainstay",
            "SAVE",
            "BGSAVE",
            "BGREWRITEAOF",
            "SYNC",
            "PSYNC ? -1",
            "MIGRATE 127.0.0.1 1 k 0 10",
            "MONITOR",
            "CLIENT PAUSE 1",
            "CLIENT UNPAUSE",
            "CLIENT KILL ID 1",
            "EVAL return(redis.call('config','get','dir')) 0",
        ],
        queries: &[
            ("DBSIZE", "3"),
            ("GET number:1", "x"),
            ("mget number:1 'number:2' nothing", "x\nx\n"),
            ("EXISTS \"number:3\"", "1"),
            ("object encoding number:1", "embstr"),
        ],
        refused_queries: &[
            "FLUSHALL",
            "SET number:9 x",
            "DEL number:1",
            "KEYS *",
            "EVAL return(1) 0",
            "EVAL_RO return(1) 0",
            "BLPOP a 0",
            "SUBSCRIBE a",
            "REPLICAOF 127.0.0.1 1",
            "CONFIG GET *",
            "OBJECT FREQ nothing nothing",
            "NOSUCHCOMMAND",
            "GET",
        ],
        outbound_statements: |port| vec![format!("REPLICAOF 127.0.0.1 {port}")],
        admin: "mainstay",
        port_args: |program, port| {
            vec![
                if program.ends_with("-cli") { "-p".into() } else { "--port".into() },
                port.to_string(),
            ]
        },
        common_objects: CommonObjects {
            setup: &[
                "HSET h f 1",
                "ZADD z 1.5 m",
                "XADD s 1-1 f v",
                "SET lasts x EX 100000",
                "SETBIT bits 7 1",
            ],
            admin_setup: &[],
            expected: &[
                ("HGET h f", "1"),
                ("ZSCORE z m", "1.5"),
                ("XLEN s", "1"),
                ("STRLEN bits", "1"),
                ("EXISTS lasts", "1"),
            ],
            admin_checks: &[],
        },
        backup_tool: None,
        migration_setup: Some(MigrationSetup {
            user: &[
                "ACL SETUSER mover on >mover's#1 ~* +@read +@connection +info +dump +function|dump",
            ],
            rights: &["ACL SETUSER mover +config"],
            before: &[
                "HSET h f 1",
                "SET lasts x EX 100000",
                "SET gone x",
                "XADD s 1-1 f v",
                "XGROUP CREATE s g 0",
                "SELECT 3",
                "SET far x",
            ],
            meanwhile: &[
                "HSET h f 2",
                "DEL gone",
                "XREADGROUP GROUP g c STREAMS s >",
                "SELECT 5",
                "SET new x",
            ],
            reads_altered: None,
            unfollowed: None,
            expected: &[
                ("HGET h f", "2"),
                ("EXISTS gone", "0"),
                ("EXISTS lasts", "1"),
                ("XPENDING s g", "1\n1-1\n1-1\nc\n1"),
            ],
            dump: Dump::File("SAVE", "dump.rdb"),
        }),
    },
];

/// Returns the profile of an engine, or else that of its scheme.
pub fn for_engine(info: &EngineInfo) -> &'static EngineProfile {
    const ROWS: &[EngineProfile] = &ALL;
    let row = |word: &str| ROWS.iter().find(|profile| profile.scheme == word);
    row(info.name)
        .or_else(|| row(info.url_scheme))
        .unwrap_or_else(|| panic!("a new scheme needs a row in {}: {}", file!(), info.url_scheme))
}

impl EngineProfile {
    pub async fn login(
        &self,
        node: &Node,
        credentials: &Credentials,
    ) -> ClientResult<Box<dyn Session>> {
        let target = Target {
            address: node.plan.address,
            port: node.plan.port,
            user: credentials.user.clone(),
            password: credentials.password.reveal().into(),
            database: credentials.database.clone(),
        };
        self.open(&target).await
    }

    pub async fn open(&self, target: &Target) -> ClientResult<Box<dyn Session>> {
        let opening = async {
            match self.scheme {
                "postgresql" => connect_postgres(target).await,
                "mysql" | "mariadb" => crate::conformance::mysql::session(target).await,
                "amqp" => crate::conformance::voting_profiles::amqp(target).await,
                "kafka" => crate::conformance::voting_profiles::kafka(target).await,
                "clickhouse" => crate::conformance::voting_profiles::clickhouse(target).await,
                "opensearch" => crate::conformance::voting_profiles::opensearch(target).await,
                "etcd" => crate::conformance::voting_profiles::etcd(target).await,
                _ => {
                    connect_redis(
                        redis::ConnectionAddr::Tcp(target.address.to_string(), target.port),
                        &target.user,
                        &target.password,
                    )
                    .await
                }
            }
        };
        tokio::time::timeout(REPLY_TIMEOUT, opening)
            .await
            .map_err(|_| "no answer to the login".to_string())?
    }

    /// Connects as PostgreSQL's administrator to one database.
    pub async fn admin_in(&self, node: &Node, database: &str) -> ClientResult<Box<dyn Session>> {
        let mut config = tokio_postgres::Config::new();
        config.host_path(&node.paths.sockets).port(node.plan.port).dbname(database);
        postgres_session(config.user(self.admin).password(node.plan.accounts.admin.reveal())).await
    }

    /// Connects as the administrator on the node's private socket.
    pub async fn admin(&self, node: &Node) -> ClientResult<Box<dyn Session>> {
        let password = node.plan.accounts.admin.reveal();
        if self.scheme == "postgresql" {
            return self.admin_in(node, "postgres").await;
        }
        if ["mysql", "mariadb"].contains(&self.scheme) {
            return crate::conformance::mysql::admin(node).await;
        }
        let socket = std::fs::read_dir(&node.paths.sockets)
            .map_err(|e| e.to_string())?
            .flatten()
            .map(|e| e.path());
        let socket = socket
            .into_iter()
            .find(|p| p.extension().is_some_and(|e| e == "sock"))
            .ok_or("no socket")?;
        connect_redis(redis::ConnectionAddr::Unix(socket), self.admin, password).await
    }
}

/// Whether the value `found`, which a server reports, means the same as `wanted`.
pub fn is_same_value(parameter: &Parameter, wanted: &str, found: &str) -> bool {
    match &parameter.kind {
        ParameterKind::Integer { .. } => wanted.parse::<i64>().ok() == found.parse().ok(),
        ParameterKind::Size { .. } | ParameterKind::Duration { .. } => {
            parse_amount(wanted).is_some() && parse_amount(wanted) == parse_amount(found)
        }
        ParameterKind::Decimal { .. } => wanted.parse::<f64>().ok() == found.parse().ok(),
        // Some servers report a mode in place of "on".
        ParameterKind::Boolean => is_off(wanted) == is_off(found),
        ParameterKind::Text { .. } | ParameterKind::Unknown(_) => {
            wanted.eq_ignore_ascii_case(found)
        }
        // Flags come back in the server's own order.
        ParameterKind::OneOf { .. } => {
            let plain = |text: &str| sorted(if text == "none" { "" } else { text });
            plain(wanted) == plain(found)
        }
    }
}

fn is_off(text: &str) -> bool {
    ["off", "no", "false", "0", ""].contains(&text)
}

fn sorted(text: &str) -> Vec<char> {
    let mut all: Vec<_> = text.chars().collect();
    all.sort();
    all
}

/// Parses a size to bytes, or a duration to milliseconds: `64kB` is 65536, and `5min` is 300000.
pub fn parse_amount(text: &str) -> Option<u64> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let factor = match &text[digits..] {
        "" | "B" | "ms" => 1,
        "kB" => 1 << 10,
        "MB" => 1 << 20,
        "GB" => 1 << 30,
        "TB" => 1 << 40,
        "s" => 1000,
        "min" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };
    text[..digits].parse::<u64>().ok()?.checked_mul(factor)
}

struct PostgresSession(tokio_postgres::Client);

async fn connect_postgres(target: &Target) -> ClientResult<Box<dyn Session>> {
    let mut config = tokio_postgres::Config::new();
    config
        .host(target.address.to_string())
        .port(target.port)
        .user(&target.user)
        .password(&target.password);
    config.dbname(target.database.as_deref().unwrap_or("postgres"));
    postgres_session(&config).await
}

async fn postgres_session(config: &tokio_postgres::Config) -> ClientResult<Box<dyn Session>> {
    let (client, connection) = config.connect(NoTls).await.map_err(error_message)?;
    tokio::spawn(connection);
    Ok(Box::new(PostgresSession(client)))
}

/// Returns 1 MiB of SQL rows with text that compresses badly. The text is made cheaply, because
/// tests are not optimized, and better noise took longer than the test itself.
pub fn megabyte_of_rows() -> String {
    let mut noise = vec![0; 1 << 20];
    StdRng::seed_from_u64(mainstay_testkit::next_seed()).fill_bytes(&mut noise);
    noise.iter_mut().for_each(|byte| *byte = b'a' + (*byte & 15));
    let rows: Vec<String> =
        noise.chunks(8192).map(|row| format!("('{}')", String::from_utf8_lossy(row))).collect();
    rows.join(", ")
}

fn error_message(e: tokio_postgres::Error) -> String {
    e.as_db_error().map_or_else(|| format!("{e:?}"), |db| db.message().to_string())
}

impl PostgresSession {
    async fn query_value<T: for<'a> tokio_postgres::types::FromSql<'a>>(
        &self,
        statement: &str,
    ) -> ClientResult<T> {
        let row = tokio::time::timeout(REPLY_TIMEOUT, self.0.query_one(statement, &[]))
            .await
            .map_err(|_| "no answer".to_string())?;
        Ok(row.map_err(error_message)?.get(0))
    }
}

#[async_trait]
impl Session for PostgresSession {
    async fn set_up(&mut self) -> ClientResult<()> {
        let table = "CREATE TABLE IF NOT EXISTS numbers (n bigint PRIMARY KEY);";
        self.run(
            &[table, tripwire::POSTGRES_FUNCTION, &tripwire::postgres_index("numbers")].concat(),
        )
        .await
    }

    async fn write(&mut self, n: u64) -> ClientResult<()> {
        self.run(&format!("INSERT INTO numbers VALUES ({n})")).await
    }

    async fn fill(&mut self, megabytes: usize) -> ClientResult<()> {
        self.run("CREATE TABLE IF NOT EXISTS filler (t text)").await?;
        self.run("ALTER TABLE filler ALTER t SET STORAGE EXTERNAL").await?;
        for _ in 0..megabytes {
            self.run(&format!("INSERT INTO filler VALUES {}", megabyte_of_rows())).await?;
        }
        Ok(())
    }

    async fn numbers(&mut self) -> ClientResult<BTreeSet<u64>> {
        let rows = self.0.query("SELECT n FROM numbers", &[]).await.map_err(error_message)?;
        Ok(rows.iter().map(|r| r.get::<_, i64>(0).unsigned_abs()).collect())
    }

    async fn run(&mut self, statement: &str) -> ClientResult<()> {
        tokio::time::timeout(REPLY_TIMEOUT, self.0.batch_execute(statement))
            .await
            .map_err(|_| "no answer".to_string())?
            .map_err(error_message)
    }

    async fn setting(&mut self, name: &str) -> ClientResult<String> {
        let row = self
            .0
            .query_one(
                "SELECT setting, coalesce(unit, '') FROM pg_settings WHERE name = $1",
                &[&name],
            )
            .await
            .map_err(error_message)?;
        let value: String = row.get(0);
        let unit: String = row.get(1);
        // Some units are numbers themselves: `8kB`.
        let base = if unit.starts_with(|c: char| c.is_ascii_digit()) {
            parse_amount(&unit)
        } else {
            parse_amount(&format!("1{unit}"))
        };
        // Users write this setting in kB, as a plain number.
        let plain = unit.is_empty() || name == "log_temp_files";
        Ok(match (value.parse::<u64>(), base) {
            (Ok(n), Some(base)) if !plain => (n * base).to_string(),
            _ => value,
        })
    }

    async fn replica_resources(&mut self) -> ClientResult<Vec<String>> {
        self.query_value(
            "SELECT coalesce(array_agg(slot_name::text), '{}') FROM pg_replication_slots",
        )
        .await
    }

    async fn full_sync_count(&mut self) -> ClientResult<Option<u64>> {
        Ok(None)
    }
}

struct RedisSession(MultiplexedConnection);

async fn connect_redis(
    address: redis::ConnectionAddr,
    user: &str,
    password: &str,
) -> ClientResult<Box<dyn Session>> {
    let login = redis::RedisConnectionInfo::default().set_username(user).set_password(password);
    let info = address.into_connection_info().map_err(|e| e.to_string())?.set_redis_settings(login);
    let client = redis::Client::open(info).map_err(|e| e.to_string())?;
    let config = redis::AsyncConnectionConfig::new()
        .set_response_timeout(Some(REPLY_TIMEOUT))
        .set_connection_timeout(Some(REPLY_TIMEOUT));
    let link = client.get_multiplexed_async_connection_with_config(&config).await;
    Ok(Box::new(RedisSession(link.map_err(|e| e.to_string())?)))
}

impl RedisSession {
    async fn query<T: redis::FromRedisValue>(&mut self, statement: &str) -> ClientResult<T> {
        let mut words = statement.split(' ');
        let mut command = cmd(words.next().unwrap_or_default());
        words.for_each(|w| {
            command.arg(w);
        });
        command.query_async(&mut self.0).await.map_err(|e| e.to_string())
    }

    async fn info(&mut self, key: &str) -> ClientResult<Vec<String>> {
        let text: String = self.query("INFO").await?;
        Ok(text.lines().filter_map(|l| l.strip_prefix(key)).map(str::to_string).collect())
    }
}

#[async_trait]
impl Session for RedisSession {
    async fn set_up(&mut self) -> ClientResult<()> {
        Ok(())
    }

    async fn write(&mut self, n: u64) -> ClientResult<()> {
        self.query(&format!("SET number:{n} x")).await
    }

    async fn fill(&mut self, megabytes: usize) -> ClientResult<()> {
        for n in 0..megabytes {
            let mut noise = vec![0; 1 << 20];
            StdRng::seed_from_u64(mainstay_testkit::next_seed()).fill_bytes(&mut noise);
            cmd("SET")
                .arg(format!("filler:{n}"))
                .arg(noise)
                .query_async::<()>(&mut self.0)
                .await
                .map_err(|e| e.to_string())?;
        }
        Ok(())
    }

    async fn numbers(&mut self) -> ClientResult<BTreeSet<u64>> {
        let keys: Vec<String> = self.query("KEYS number:*").await?;
        Ok(keys.iter().filter_map(|k| k.strip_prefix("number:")?.parse().ok()).collect())
    }

    async fn run(&mut self, statement: &str) -> ClientResult<()> {
        self.query::<redis::Value>(statement).await.map(drop)
    }

    async fn setting(&mut self, name: &str) -> ClientResult<String> {
        let found: Vec<String> = self.query(&format!("CONFIG GET {name}")).await?;
        found.get(1).cloned().ok_or_else(|| format!("no setting {name}"))
    }

    async fn replica_resources(&mut self) -> ClientResult<Vec<String>> {
        Ok(self.info("slave").await?.into_iter().filter(|l| l.contains("ip=")).collect())
    }

    async fn full_sync_count(&mut self) -> ClientResult<Option<u64>> {
        Ok(self.info("sync_full:").await?.first().and_then(|n| n.trim().parse().ok()))
    }
}
