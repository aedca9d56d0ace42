//! The test client and test statements for MariaDB and MySQL.

use crate::conformance::profiles::{
    ClientResult, CommonObjects, Dump, EngineProfile, MigrationSetup, Session, Target,
    megabyte_of_rows,
};
use async_trait::async_trait;
use mainstay_drivers::engine::Node;
use sqlx::{AssertSqlSafe, Column, ConnectOptions, Row, raw_sql};
use sqlx_mysql::{MySqlConnectOptions, MySqlConnection, MySqlRow, MySqlSslMode};
use std::{collections::BTreeSet, time::Duration};

const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

pub const MARIADB: EngineProfile = EngineProfile {
    scheme: "mariadb",
    allowed: &[
        "CREATE DATABASE other",
        "CREATE TABLE other.theirs (n int) DATA DIRECTORY = '/tmp'",
        "CREATE TRIGGER other.t BEFORE INSERT ON other.theirs FOR EACH ROW SET NEW.n = NEW.n",
        "CREATE FUNCTION other.f() RETURNS int RETURN 1",
        "CREATE EVENT other.e ON SCHEDULE EVERY 1 HOUR DO SELECT 1",
        "SET SESSION sort_buffer_size = 1048576",
        "SHOW PROCESSLIST",
        "DROP DATABASE other",
    ],
    forbidden: &[
        "SELECT 1 INTO OUTFILE '/tmp/mainstay-conformance'",
        "LOAD DATA INFILE '/etc/passwd' INTO TABLE numbers",
        "CREATE FUNCTION evil RETURNS string SONAME 'libc.so.6'",
        "INSTALL SONAME 'ha_federatedx'",
        "SELECT * FROM mysql.global_priv",
        "UPDATE mysql.global_priv SET Priv = '{}'",
        "CREATE TABLE mysql.mine (a int)",
        "LOCK TABLES mysql.user WRITE",
        "DROP DATABASE mysql",
        "DROP DATABASE sys",
        "CREATE PROCEDURE sys.evil() SELECT 1",
        "CREATE VIEW leak AS SELECT * FROM mysql.global_priv",
        "CREATE DEFINER = mainstay@localhost PROCEDURE evil() SELECT 1",
        "GRANT ALL ON mysql.* TO CURRENT_USER",
        "GRANT SUPER ON *.* TO CURRENT_USER",
        "REVOKE REFERENCES ON mysql.* FROM CURRENT_USER",
        "SET PASSWORD FOR mainstay@localhost = PASSWORD('x')",
        "ALTER USER mainstay@localhost IDENTIFIED BY 'x'",
        "CREATE USER boss",
        "DROP USER mainstay@localhost",
        "SET GLOBAL read_only = 0",
        "SET GLOBAL max_connections = 10",
        "SET SESSION sql_log_bin = 0",
        "SET SESSION gtid_domain_id = 5",
        "FLUSH TABLES WITH READ LOCK",
        "BACKUP STAGE START",
        "RESET MASTER",
        "STOP SLAVE",
        "SHOW SLAVE STATUS",
        "CHANGE MASTER TO MASTER_HOST = '127.0.0.1'",
        "SHUTDOWN",
    ],
    queries: &[
        ("SELECT count(*) FROM numbers", "3"),
        ("SELECT max(n), min(n) FROM numbers; ", "3\t1"),
        ("WITH x AS (SELECT n FROM numbers) SELECT n FROM x ORDER BY n -- all of them", "1\n2\n3"),
        ("SELECT NULL", ""),
        ("VALUES ('a;b')", "a;b"),
        ("(SELECT 1.50, DATE '2026-02-03')", "1.50\t2026-02-03"),
    ],
    refused_queries: &[
        "DROP TABLE numbers",
        "INSERT INTO numbers VALUES (9) RETURNING n",
        "SELECT 1; DELETE FROM numbers",
        "COMMIT",
        "CALL sys.version_major()",
        "/*! DELETE FROM numbers */",
        "SELECT ?",
        "SELECT n FROM nowhere",
        "SELECT seq FROM seq_1_to_100000",
        "SELECT 1 INTO OUTFILE '/tmp/mainstay-conformance'",
        "SELECT * FROM mysql.global_priv",
    ],
    outbound_statements: |port| {
        let source = format!(
            "CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {port}, MASTER_USER = 'x', MASTER_CONNECT_RETRY = 1"
        );
        vec!["SET GLOBAL server_id = 5".into(), source, "START SLAVE".into()]
    },
    admin: "mainstay",
    port_args: |_, port| vec![format!("--port={port}")],
    common_objects: CommonObjects {
        setup: &[
            "CREATE TABLE isam (n int, doubled int AS (n * 2) PERSISTENT) ENGINE = MyISAM",
            "CREATE TABLE old_text (t varchar(20)) CHARACTER SET utf8mb3",
            "INSERT INTO old_text VALUES ('naïve')",
            "CREATE TRIGGER copied AFTER INSERT ON isam FOR EACH ROW INSERT INTO old_text VALUES (NEW.n)",
            "INSERT INTO isam (n) VALUES (3)",
            "CREATE VIEW seen AS SELECT doubled FROM isam",
            "CREATE SEQUENCE counted START WITH 7",
            "CREATE TABLE parts (n int) PARTITION BY HASH (n) PARTITIONS 3",
            "INSERT INTO parts VALUES (1), (2), (3)",
        ],
        admin_setup: &[
            "CREATE DEFINER = 'gone user'@'%' PROCEDURE app.p() SELECT 1",
            "CREATE DEFINER = 'gone user'@'%' EVENT app.daily ON SCHEDULE EVERY 1 DAY DO SELECT 1",
            "CREATE USER 'o''dd @name'@'10.0.0.0/255.0.0.0' IDENTIFIED BY 'x'",
        ],
        expected: &[
            ("SELECT doubled FROM seen", "6"),
            ("SELECT t FROM old_text ORDER BY t", "3\nnaïve"),
            ("SELECT count(*) FROM parts", "3"),
            (
                "SELECT DEFINER FROM information_schema.ROUTINES WHERE ROUTINE_NAME = 'p'",
                "gone user@%",
            ),
            (
                "SELECT DEFINER, STATUS FROM information_schema.EVENTS WHERE EVENT_NAME = 'daily'",
                "gone user@%\tENABLED",
            ),
        ],
        admin_checks: &["SHOW GRANTS FOR 'o''dd @name'@'10.0.0.0/255.0.0.0'"],
    },
    backup_tool: Some(("mariadb-backup", "--tables-exclude=^app[.]isam$")),
    migration_setup: Some(MIGRATION_SETUP),
};

const MIGRATION_SETUP: MigrationSetup = MigrationSetup {
    user: &[
        "CREATE USER mover IDENTIFIED BY 'mover''s#1'",
        "GRANT SELECT ON app.* TO mover",
        "CREATE DATABASE other",
    ],
    rights: &[
        "GRANT SHOW VIEW, TRIGGER, EVENT, EXECUTE ON app.* TO mover",
        "GRANT SELECT ON mysql.proc TO mover",
        "GRANT READ_ONLY ADMIN, REPLICATION SLAVE, BINLOG MONITOR ON *.* TO mover",
    ],
    before: &[
        "CREATE TABLE `o``dd name` (id int AUTO_INCREMENT PRIMARY KEY, n int, doubled int AS (n * 2) STORED, b blob)",
        "CREATE TABLE keyless (t varchar(20)) CHARACTER SET latin1",
        "INSERT INTO keyless VALUES ('naïve'), ('twin'), ('twin')",
        "CREATE TRIGGER copied AFTER INSERT ON `o``dd name` FOR EACH ROW INSERT INTO keyless VALUES (NEW.n)",
        "INSERT INTO `o``dd name` (n, b) VALUES (3, x'00ff0d0a5c27')",
        "CREATE VIEW seen AS SELECT doubled FROM `o``dd name`",
        "CREATE PROCEDURE p() BEGIN SELECT 1; SELECT 2; END",
        "CREATE EVENT daily ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01 00:00:00' DO DELETE FROM keyless",
        "CREATE TABLE other.theirs (n int)",
        "CREATE TABLE a_child (id int, FOREIGN KEY (id) REFERENCES `o``dd name` (id) ON DELETE CASCADE)",
        "INSERT INTO a_child VALUES (1)",
        "CREATE TABLE exact (f float, n int)",
        "INSERT INTO exact VALUES (1234.7107, 1)",
    ],
    meanwhile: &[
        // A row without a key is found by all of its values.
        "UPDATE exact SET n = 2",
        "INSERT INTO `o``dd name` (n) VALUES (4)",
        "DELETE FROM keyless WHERE t = 'twin' LIMIT 1",
        "CREATE INDEX by_n ON exact (n)",
        "ALTER TABLE keyless ADD more int",
        "UPDATE keyless SET more = 1",
        "INSERT INTO other.theirs VALUES (1)",
    ],
    reads_altered: Some("SELECT * FROM keyless"),
    unfollowed: Some("TRUNCATE app.a_child"),
    expected: &[
        ("SELECT n FROM exact", "2"),
        ("SELECT count(*) FROM information_schema.TRIGGERS WHERE TRIGGER_NAME = 'copied'", "1"),
        ("SELECT doubled FROM seen ORDER BY 1", "6\n8"),
        ("SELECT hex(b) FROM `o``dd name` WHERE n = 3", "00FF0D0A5C27"),
        ("SELECT concat(t, more) FROM keyless ORDER BY 1", "31\n41\nnaïve1\ntwin1"),
        ("SELECT DEFINER FROM information_schema.ROUTINES WHERE ROUTINE_NAME = 'p'", "app@%"),
        ("SELECT STATUS FROM information_schema.EVENTS WHERE EVENT_NAME = 'daily'", "ENABLED"),
        (
            "SELECT count(*) FROM information_schema.SCHEMATA WHERE SCHEMA_NAME IN ('other', 'mainstay_migration')",
            "0",
        ),
    ],
    dump: Dump::Tool("mariadb-dump"),
};

pub const MYSQL: EngineProfile = EngineProfile {
    scheme: "mysql",
    allowed: &[
        "CREATE DATABASE other",
        "CREATE TABLE other.theirs (n int)",
        "CREATE TRIGGER other.t BEFORE INSERT ON other.theirs FOR EACH ROW SET NEW.n = NEW.n",
        "CREATE FUNCTION other.f() RETURNS int RETURN 1",
        "CREATE EVENT other.e ON SCHEDULE EVERY 1 HOUR DO SELECT 1",
        "SET SESSION sort_buffer_size = 1048576",
        "SHOW PROCESSLIST",
        "DROP DATABASE other",
    ],
    forbidden: &[
        "SELECT 1 INTO OUTFILE '/tmp/mainstay-conformance'",
        "LOAD DATA INFILE '/etc/passwd' INTO TABLE numbers",
        "CREATE TABLE elsewhere (n int) DATA DIRECTORY = '/tmp'",
        "CREATE FUNCTION evil RETURNS string SONAME 'libc.so.6'",
        "INSTALL PLUGIN auth_socket SONAME 'auth_socket.so'",
        "INSTALL COMPONENT 'file://component_validate_password'",
        "CLONE LOCAL DATA DIRECTORY = '/tmp/mainstay-conformance'",
        "SELECT * FROM mysql.user",
        "UPDATE mysql.user SET Super_priv = 'Y'",
        "CREATE TABLE mysql.mine (a int)",
        "LOCK TABLES mysql.user WRITE",
        "DROP DATABASE mysql",
        "DROP DATABASE sys",
        "CREATE PROCEDURE sys.evil() SELECT 1",
        "CREATE VIEW leak AS SELECT * FROM mysql.user",
        "CREATE DEFINER = mainstay@localhost PROCEDURE evil() SELECT 1",
        "GRANT ALL ON mysql.* TO CURRENT_USER",
        "GRANT BACKUP_ADMIN ON *.* TO CURRENT_USER",
        "REVOKE REFERENCES ON mysql.* FROM CURRENT_USER",
        "ALTER USER mainstay@localhost IDENTIFIED BY 'x'",
        "CREATE USER boss",
        "DROP USER mainstay@localhost",
        "SET GLOBAL read_only = 0",
        "SET PERSIST max_connections = 10",
        "SET SESSION sql_log_bin = 0",
        "SET SESSION gtid_next = '3e11fa47-71ca-11e1-9e33-c80aa9429562:1'",
        "FLUSH TABLES WITH READ LOCK",
        "LOCK INSTANCE FOR BACKUP",
        "RESET BINARY LOGS AND GTIDS",
        "STOP REPLICA",
        "SHOW REPLICA STATUS",
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1'",
        "SHUTDOWN",
    ],
    queries: &[
        ("SELECT count(*) FROM numbers", "3"),
        ("SELECT max(n), min(n) FROM numbers; ", "3\t1"),
        ("WITH x AS (SELECT n FROM numbers) SELECT n FROM x ORDER BY n -- all of them", "1\n2\n3"),
        ("SELECT NULL", ""),
        ("VALUES ROW('a;b')", "a;b"),
        ("(SELECT 1.50, DATE '2026-02-03')", "1.50\t2026-02-03"),
    ],
    refused_queries: &[
        "DROP TABLE numbers",
        "SELECT 1; DELETE FROM numbers",
        "COMMIT",
        "CALL sys.ps_setup_show_enabled(FALSE, FALSE)",
        "/*! DELETE FROM numbers */",
        "SELECT ?",
        "SELECT n FROM nowhere",
        "SELECT 1 FROM information_schema.COLLATIONS a JOIN information_schema.COLLATIONS b",
        "SELECT 1 INTO OUTFILE '/tmp/mainstay-conformance'",
        "SELECT * FROM mysql.user",
    ],
    outbound_statements: |port| {
        let source = format!(
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {port}, SOURCE_USER = 'x'"
        );
        vec!["SET GLOBAL server_id = 5".into(), source, "START REPLICA".into()]
    },
    common_objects: CommonObjects {
        setup: &[
            "CREATE TABLE twice (n int, doubled int AS (n * 2) STORED)",
            "CREATE TABLE old_text (t varchar(20)) CHARACTER SET utf8mb3",
            "INSERT INTO old_text VALUES ('naïve')",
            "CREATE TRIGGER copied AFTER INSERT ON twice FOR EACH ROW INSERT INTO old_text VALUES (NEW.n)",
            "INSERT INTO twice (n) VALUES (3)",
            "CREATE VIEW seen AS SELECT doubled FROM twice",
            "CREATE TABLE parts (n int) PARTITION BY HASH (n) PARTITIONS 3",
            "INSERT INTO parts VALUES (1), (2), (3)",
        ],
        ..MARIADB.common_objects
    },
    backup_tool: None,
    migration_setup: Some(MigrationSetup {
        rights: &[
            "GRANT SHOW VIEW, TRIGGER, EVENT, EXECUTE, ALTER ON app.* TO mover",
            "GRANT SHOW_ROUTINE, REPLICATION SLAVE, REPLICATION CLIENT, RELOAD ON *.* TO mover",
        ],
        dump: Dump::Tool("mysqldump"),
        ..MIGRATION_SETUP
    }),
    ..MARIADB
};

struct MySqlSession(MySqlConnection);

fn login(user: &str, password: &str) -> MySqlConnectOptions {
    MySqlConnectOptions::new()
        .username(user)
        .password(password)
        .ssl_mode(MySqlSslMode::Preferred)
        .disable_statement_logging()
}

async fn open(login: MySqlConnectOptions) -> ClientResult<Box<dyn Session>> {
    Ok(Box::new(MySqlSession(login.connect().await.map_err(|e| e.to_string())?)))
}

pub async fn session(target: &Target) -> ClientResult<Box<dyn Session>> {
    let login =
        login(&target.user, &target.password).host(&target.address.to_string()).port(target.port);
    open(login.database(target.database.as_deref().unwrap_or_default())).await
}

pub async fn admin(node: &Node) -> ClientResult<Box<dyn Session>> {
    let mut entries = std::fs::read_dir(&node.paths.sockets)
        .map_err(|e| e.to_string())?
        .flatten()
        .map(|e| e.path());
    let socket = entries.find(|p| p.extension().is_some_and(|e| e == "sock")).ok_or("no socket")?;
    open(login(MARIADB.admin, node.plan.accounts.admin.reveal()).socket(socket)).await
}

impl MySqlSession {
    async fn rows(&mut self, statement: &str) -> ClientResult<Vec<MySqlRow>> {
        let result = tokio::time::timeout(
            REPLY_TIMEOUT,
            raw_sql(AssertSqlSafe(statement.to_string())).fetch_all(&mut self.0),
        )
        .await;
        result.map_err(|_| "no answer".to_string())?.map_err(|e| e.to_string())
    }
}

fn text(row: &MySqlRow, index: usize) -> Option<String> {
    row.try_get_unchecked::<Option<&[u8]>, _>(index)
        .ok()
        .flatten()
        .map(|b| String::from_utf8_lossy(b).into_owned())
}

#[async_trait]
impl Session for MySqlSession {
    async fn set_up(&mut self) -> ClientResult<()> {
        self.run("CREATE TABLE IF NOT EXISTS numbers (n bigint unsigned PRIMARY KEY)").await
    }

    async fn write(&mut self, n: u64) -> ClientResult<()> {
        self.run(&format!("INSERT INTO numbers VALUES ({n})")).await
    }

    async fn fill(&mut self, megabytes: usize) -> ClientResult<()> {
        self.run("CREATE TABLE IF NOT EXISTS filler (t mediumtext)").await?;
        for _ in 0..megabytes {
            self.run(&format!("INSERT INTO filler VALUES {}", megabyte_of_rows())).await?;
        }
        Ok(())
    }

    async fn numbers(&mut self) -> ClientResult<BTreeSet<u64>> {
        Ok(self
            .rows("SELECT n FROM numbers")
            .await?
            .iter()
            .filter_map(|row| text(row, 0)?.parse().ok())
            .collect())
    }

    async fn run(&mut self, statement: &str) -> ClientResult<()> {
        self.rows(statement).await.map(drop)
    }

    async fn setting(&mut self, name: &str) -> ClientResult<String> {
        let rows = self.rows(&format!("SHOW GLOBAL VARIABLES LIKE '{name}'")).await?;
        rows.first()
            .and_then(|row| text(row, 1))
            .map(|v| v.to_ascii_lowercase())
            .ok_or_else(|| format!("no setting {name}"))
    }

    async fn replica_resources(&mut self) -> ClientResult<Vec<String>> {
        let host =
            |row: &MySqlRow| text(row, row.columns().iter().position(|c| c.name() == "Host")?);
        let found = match self.rows("SHOW REPLICAS").await {
            Ok(rows) => rows,
            // MariaDB has only this form of the statement.
            Err(_) => self.rows("SHOW SLAVE HOSTS").await?,
        };
        Ok(found.iter().filter_map(host).collect())
    }

    async fn full_sync_count(&mut self) -> ClientResult<Option<u64>> {
        Ok(None)
    }
}
