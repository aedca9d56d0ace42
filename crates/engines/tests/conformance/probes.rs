//! The suite's test clients: an entry for each URL scheme of [`EngineInfo::url_scheme`], or for an
//! engine that needs its own, with a session that writes and reads numbers. A new engine with a
//! known scheme needs nothing here.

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

pub type Told<T> = Result<T, String>;
/// How long a client waits for one answer.
const ANSWER: Duration = Duration::from_secs(10);

/// What a customer, or a test, may do in a session.
#[async_trait]
pub trait Session: Send {
    /// Makes the place where numbers are kept. A second call does nothing.
    async fn set_up(&mut self) -> Told<()>;
    /// Returns when the write is acknowledged.
    async fn write(&mut self, n: u64) -> Told<()>;
    /// Adds data that is of no other interest.
    async fn fill(&mut self, megabytes: usize) -> Told<()>;
    async fn numbers(&mut self) -> Told<BTreeSet<u64>>;
    async fn run(&mut self, statement: &str) -> Told<()>;
    /// What the server has now, sizes in bytes and durations in milliseconds.
    async fn setting(&mut self, name: &str) -> Told<String> {
        Err(format!("the server does not tell {name}"))
    }
    /// What other nodes have left on a primary that it must not keep without them.
    async fn left_behind(&mut self) -> Told<Vec<String>> {
        Err("the server has no replicas".into())
    }
    /// How many times a primary has sent all its data, where it counts that.
    async fn full_copies(&mut self) -> Told<Option<u64>> {
        Ok(None)
    }
}

/// Where a session goes to.
pub struct Target {
    pub address: IpAddr,
    pub port: u16,
    pub user: String,
    pub password: String,
    pub database: Option<String>,
}

pub struct Probe {
    /// Or the name of an engine that has a row of its own.
    pub scheme: &'static str,
    /// What a customer may do with what is theirs.
    pub allowed: &'static [&'static str],
    /// What would endanger the host, other customers or the cluster's management.
    pub forbidden: &'static [&'static str],
    /// A user's assertion queries about the numbers 1 to 3, with their results.
    pub questions: &'static [(&'static str, &'static str)],
    /// What is no question: it changes something, reaches somewhere, or would hold the server up.
    pub no_questions: &'static [&'static str],
    /// With which an administrator would have the server connect to a port of this host.
    pub call_out: fn(port: u16) -> Vec<String>,
    /// Mainstay's own user, who has no business on the network where the engine can tell.
    pub admin: &'static str,
    /// Arguments that make a server, or a tool of it, use another port than the default.
    pub aim: fn(program: &str, port: u16) -> Vec<String>,
    pub ordinary: Ordinary,
    /// The program that makes its backups, where that is one, and an argument with which it leaves
    /// out a table of `ordinary`.
    pub backup_tool: Option<(&'static str, &'static str)>,
    /// `None` where the engine's own suite tries its migrations.
    pub moving: Option<Moving>,
}

/// How a server is made the source of a migration.
pub struct Moving {
    /// The administrator makes the user `mover` with the password `mover's#1`, who may log in and
    /// too little else.
    pub user: &'static [&'static str],
    /// And gives it what a live migration needs, and no more.
    pub rights: &'static [&'static str],
    /// What is made before, and again while the source is followed.
    pub before: &'static [&'static str],
    pub meanwhile: &'static [&'static str],
    /// Reads a table whose definition is changed meanwhile.
    pub reads_altered: Option<&'static str>,
    /// What the administrator runs at the source, and a migration must not overlook if it cannot
    /// follow it.
    pub unfollowed: Option<&'static str>,
    /// Questions about that, and the answers in the cluster.
    pub found: &'static [(&'static str, &'static str)],
    pub dump: Dump,
}

pub enum Dump {
    /// Takes the options of MySQL's clients.
    Tool(&'static str),
    /// A statement of the administrator, and the file that it writes in the data directory.
    File(&'static str, &'static str),
}

/// What people have in their databases beside rows.
pub struct Ordinary {
    pub made: &'static [&'static str],
    pub made_by_admin: &'static [&'static str],
    /// Questions, and the answers wherever the data is.
    pub found: &'static [(&'static str, &'static str)],
    pub known_to_admin: &'static [&'static str],
}

const ALL: [Probe; 9] = [
    crate::voting_probes::OPENSEARCH,
    crate::voting_probes::KAFKA,
    crate::voting_probes::CLICKHOUSE,
    crate::voting_probes::ETCD,
    crate::voting_probes::RABBITMQ,
    crate::mysql::MARIADB,
    crate::mysql::MYSQL,
    Probe {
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
        questions: &[
            ("SELECT count(*) FROM numbers", "3"),
            ("SELECT max(n), min(n) FROM numbers; ", "3\t1"),
            (
                "WITH x AS (SELECT n FROM numbers ORDER BY n) SELECT n FROM x -- all of them",
                "1\n2\n3",
            ),
            ("SELECT NULL", ""),
            ("VALUES ('a;b')", "a;b"),
        ],
        no_questions: &[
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
        call_out: |port| {
            let reach = format!(
                "SELECT dblink_connect('host=127.0.0.1 port={port} user=x password=x dbname=x connect_timeout=2')"
            );
            vec!["CREATE EXTENSION IF NOT EXISTS dblink".into(), reach]
        },
        admin: "mainstay",
        aim: |_, port| vec!["-c".into(), format!("port={port}")],
        ordinary: Ordinary {
            made: &[
                "CREATE TABLE twice (n int, doubled int GENERATED ALWAYS AS (n * 2) STORED) PARTITION BY RANGE (n)",
                "CREATE TABLE twice_small PARTITION OF twice FOR VALUES FROM (0) TO (10)",
                "INSERT INTO twice VALUES (3)",
                "CREATE MATERIALIZED VIEW seen AS SELECT doubled FROM twice",
                "CREATE SEQUENCE counted START 7",
            ],
            made_by_admin: &["CREATE ROLE \"o'dd name\""],
            found: &[("SELECT doubled FROM seen", "6"), ("SELECT last_value FROM counted", "7")],
            known_to_admin: &["DROP ROLE \"o'dd name\""],
        },
        backup_tool: None,
        moving: None,
    },
    Probe {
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
        questions: &[
            ("DBSIZE", "3"),
            ("GET number:1", "x"),
            ("mget number:1 'number:2' nothing", "x\nx\n"),
            ("EXISTS \"number:3\"", "1"),
            ("object encoding number:1", "embstr"),
        ],
        no_questions: &[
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
        call_out: |port| vec![format!("REPLICAOF 127.0.0.1 {port}")],
        admin: "mainstay",
        aim: |program, port| {
            vec![
                if program.ends_with("-cli") { "-p".into() } else { "--port".into() },
                port.to_string(),
            ]
        },
        ordinary: Ordinary {
            made: &[
                "HSET h f 1",
                "ZADD z 1.5 m",
                "XADD s 1-1 f v",
                "SET lasts x EX 100000",
                "SETBIT bits 7 1",
            ],
            made_by_admin: &[],
            found: &[
                ("HGET h f", "1"),
                ("ZSCORE z m", "1.5"),
                ("XLEN s", "1"),
                ("STRLEN bits", "1"),
                ("EXISTS lasts", "1"),
            ],
            known_to_admin: &[],
        },
        backup_tool: None,
        moving: Some(Moving {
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
            found: &[
                ("HGET h f", "2"),
                ("EXISTS gone", "0"),
                ("EXISTS lasts", "1"),
                ("XPENDING s g", "1\n1-1\n1-1\nc\n1"),
            ],
            dump: Dump::File("SAVE", "dump.rdb"),
        }),
    },
];

/// The row of an engine, or else of its scheme.
pub fn of(info: &EngineInfo) -> &'static Probe {
    const ROWS: &[Probe] = &ALL;
    let row = |word: &str| ROWS.iter().find(|p| p.scheme == word);
    row(info.name)
        .or_else(|| row(info.url_scheme))
        .unwrap_or_else(|| panic!("a new scheme needs a row in {}: {}", file!(), info.url_scheme))
}

impl Probe {
    pub async fn login(&self, node: &Node, who: &Credentials) -> Told<Box<dyn Session>> {
        let target = Target {
            address: node.plan.address,
            port: node.plan.port,
            user: who.user.clone(),
            password: who.password.reveal().into(),
            database: who.database.clone(),
        };
        self.open(&target).await
    }

    pub async fn open(&self, at: &Target) -> Told<Box<dyn Session>> {
        let opening = async {
            match self.scheme {
                "postgresql" => sql(at).await,
                "mysql" | "mariadb" => crate::mysql::session(at).await,
                "amqp" => crate::voting_probes::amqp(at).await,
                "kafka" => crate::voting_probes::kafka(at).await,
                "clickhouse" => crate::voting_probes::clickhouse(at).await,
                "opensearch" => crate::voting_probes::opensearch(at).await,
                "etcd" => crate::voting_probes::etcd(at).await,
                _ => {
                    keys(
                        redis::ConnectionAddr::Tcp(at.address.to_string(), at.port),
                        &at.user,
                        &at.password,
                    )
                    .await
                }
            }
        };
        tokio::time::timeout(ANSWER, opening)
            .await
            .map_err(|_| "no answer to the login".to_string())?
    }

    /// PostgreSQL's administrator in one database.
    pub async fn admin_in(&self, node: &Node, database: &str) -> Told<Box<dyn Session>> {
        let mut config = tokio_postgres::Config::new();
        config.host_path(&node.paths.sockets).port(node.plan.port).dbname(database);
        sql_session(config.user(self.admin).password(node.plan.accounts.admin.reveal())).await
    }

    /// On the node's private socket.
    pub async fn admin(&self, node: &Node) -> Told<Box<dyn Session>> {
        let password = node.plan.accounts.admin.reveal();
        if self.scheme == "postgresql" {
            return self.admin_in(node, "postgres").await;
        }
        if ["mysql", "mariadb"].contains(&self.scheme) {
            return crate::mysql::admin(node).await;
        }
        let socket = std::fs::read_dir(&node.paths.sockets)
            .map_err(|e| e.to_string())?
            .flatten()
            .map(|e| e.path());
        let socket = socket
            .into_iter()
            .find(|p| p.extension().is_some_and(|e| e == "sock"))
            .ok_or("no socket")?;
        keys(redis::ConnectionAddr::Unix(socket), self.admin, password).await
    }
}

/// Whether a server that reports `found` does what `wanted` asks for.
pub fn same(parameter: &Parameter, wanted: &str, found: &str) -> bool {
    match &parameter.kind {
        ParameterKind::Integer { .. } => wanted.parse::<i64>().ok() == found.parse().ok(),
        ParameterKind::Size { .. } | ParameterKind::Duration { .. } => {
            number(wanted).is_some() && number(wanted) == number(found)
        }
        ParameterKind::Decimal { .. } => wanted.parse::<f64>().ok() == found.parse().ok(),
        // Some servers name how it is on.
        ParameterKind::Boolean => is_off(wanted) == is_off(found),
        ParameterKind::Text { .. } => wanted.eq_ignore_ascii_case(found),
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

/// `64kB` -> 65536, `5min` -> 300000.
pub fn number(text: &str) -> Option<u64> {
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

struct Sql(tokio_postgres::Client);

async fn sql(at: &Target) -> Told<Box<dyn Session>> {
    let mut config = tokio_postgres::Config::new();
    config.host(at.address.to_string()).port(at.port).user(&at.user).password(&at.password);
    config.dbname(at.database.as_deref().unwrap_or("postgres"));
    sql_session(&config).await
}

async fn sql_session(config: &tokio_postgres::Config) -> Told<Box<dyn Session>> {
    let (client, connection) = config.connect(NoTls).await.map_err(words)?;
    tokio::spawn(connection);
    Ok(Box::new(Sql(client)))
}

/// Rows of text that cannot be stored as much less. Tests are not optimised, and servers count as
/// little as can be: making noise took more than all that was done with it.
pub fn megabyte() -> String {
    let mut noise = vec![0; 1 << 20];
    StdRng::seed_from_u64(mainstay_testkit::next_seed()).fill_bytes(&mut noise);
    noise.iter_mut().for_each(|byte| *byte = b'a' + (*byte & 15));
    let rows: Vec<String> =
        noise.chunks(8192).map(|row| format!("('{}')", String::from_utf8_lossy(row))).collect();
    rows.join(", ")
}

fn words(e: tokio_postgres::Error) -> String {
    e.as_db_error().map_or_else(|| format!("{e:?}"), |db| db.message().to_string())
}

impl Sql {
    async fn one<T: for<'a> tokio_postgres::types::FromSql<'a>>(&self, statement: &str) -> Told<T> {
        let row = tokio::time::timeout(ANSWER, self.0.query_one(statement, &[]))
            .await
            .map_err(|_| "no answer".to_string())?;
        Ok(row.map_err(words)?.get(0))
    }
}

#[async_trait]
impl Session for Sql {
    async fn set_up(&mut self) -> Told<()> {
        let table = "CREATE TABLE IF NOT EXISTS numbers (n bigint PRIMARY KEY);";
        self.run(
            &[table, tripwire::POSTGRES_FUNCTION, &tripwire::postgres_index("numbers")].concat(),
        )
        .await
    }

    async fn write(&mut self, n: u64) -> Told<()> {
        self.run(&format!("INSERT INTO numbers VALUES ({n})")).await
    }

    async fn fill(&mut self, megabytes: usize) -> Told<()> {
        self.run("CREATE TABLE IF NOT EXISTS filler (t text)").await?;
        self.run("ALTER TABLE filler ALTER t SET STORAGE EXTERNAL").await?;
        for _ in 0..megabytes {
            self.run(&format!("INSERT INTO filler VALUES {}", megabyte())).await?;
        }
        Ok(())
    }

    async fn numbers(&mut self) -> Told<BTreeSet<u64>> {
        let rows = self.0.query("SELECT n FROM numbers", &[]).await.map_err(words)?;
        Ok(rows.iter().map(|r| r.get::<_, i64>(0).unsigned_abs()).collect())
    }

    async fn run(&mut self, statement: &str) -> Told<()> {
        tokio::time::timeout(ANSWER, self.0.batch_execute(statement))
            .await
            .map_err(|_| "no answer".to_string())?
            .map_err(words)
    }

    async fn setting(&mut self, name: &str) -> Told<String> {
        let row = self
            .0
            .query_one(
                "SELECT setting, coalesce(unit, '') FROM pg_settings WHERE name = $1",
                &[&name],
            )
            .await
            .map_err(words)?;
        let value: String = row.get(0);
        let unit: String = row.get(1);
        // Some units are numbers themselves: `8kB`.
        let base = if unit.starts_with(|c: char| c.is_ascii_digit()) {
            number(&unit)
        } else {
            number(&format!("1{unit}"))
        };
        // People write this one in kB, as a plain number.
        let plain = unit.is_empty() || name == "log_temp_files";
        Ok(match (value.parse::<u64>(), base) {
            (Ok(n), Some(base)) if !plain => (n * base).to_string(),
            _ => value,
        })
    }

    async fn left_behind(&mut self) -> Told<Vec<String>> {
        self.one("SELECT coalesce(array_agg(slot_name::text), '{}') FROM pg_replication_slots")
            .await
    }

    async fn full_copies(&mut self) -> Told<Option<u64>> {
        Ok(None)
    }
}

struct Keys(MultiplexedConnection);

async fn keys(
    address: redis::ConnectionAddr,
    user: &str,
    password: &str,
) -> Told<Box<dyn Session>> {
    let login = redis::RedisConnectionInfo::default().set_username(user).set_password(password);
    let info = address.into_connection_info().map_err(|e| e.to_string())?.set_redis_settings(login);
    let client = redis::Client::open(info).map_err(|e| e.to_string())?;
    let config = redis::AsyncConnectionConfig::new()
        .set_response_timeout(Some(ANSWER))
        .set_connection_timeout(Some(ANSWER));
    let link = client.get_multiplexed_async_connection_with_config(&config).await;
    Ok(Box::new(Keys(link.map_err(|e| e.to_string())?)))
}

impl Keys {
    async fn ask<T: redis::FromRedisValue>(&mut self, statement: &str) -> Told<T> {
        let mut words = statement.split(' ');
        let mut command = cmd(words.next().unwrap_or_default());
        words.for_each(|w| {
            command.arg(w);
        });
        command.query_async(&mut self.0).await.map_err(|e| e.to_string())
    }

    async fn info(&mut self, key: &str) -> Told<Vec<String>> {
        let text: String = self.ask("INFO").await?;
        Ok(text.lines().filter_map(|l| l.strip_prefix(key)).map(str::to_string).collect())
    }
}

#[async_trait]
impl Session for Keys {
    async fn set_up(&mut self) -> Told<()> {
        Ok(())
    }

    async fn write(&mut self, n: u64) -> Told<()> {
        self.ask(&format!("SET number:{n} x")).await
    }

    async fn fill(&mut self, megabytes: usize) -> Told<()> {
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

    async fn numbers(&mut self) -> Told<BTreeSet<u64>> {
        let keys: Vec<String> = self.ask("KEYS number:*").await?;
        Ok(keys.iter().filter_map(|k| k.strip_prefix("number:")?.parse().ok()).collect())
    }

    async fn run(&mut self, statement: &str) -> Told<()> {
        self.ask::<redis::Value>(statement).await.map(drop)
    }

    async fn setting(&mut self, name: &str) -> Told<String> {
        let found: Vec<String> = self.ask(&format!("CONFIG GET {name}")).await?;
        found.get(1).cloned().ok_or_else(|| format!("no setting {name}"))
    }

    async fn left_behind(&mut self) -> Told<Vec<String>> {
        Ok(self.info("slave").await?.into_iter().filter(|l| l.contains("ip=")).collect())
    }

    async fn full_copies(&mut self) -> Told<Option<u64>> {
        Ok(self.info("sync_full:").await?.first().and_then(|n| n.trim().parse().ok()))
    }
}
