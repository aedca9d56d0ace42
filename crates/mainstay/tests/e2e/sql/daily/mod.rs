//! Daily work with real engines: users, activity, logs, browsing and resizing.

mod activity;
mod binary_log;
mod change_capture;
mod debezium;
mod disk_space;
mod dumps;
mod expiry;
mod health;
mod keys;
mod logins;
mod marked_values;
mod overlap;
mod privileges;
mod resize;
mod rows;
mod slow_queries;
mod storage_engines;
mod user_changes;
mod users;
mod volatile_data;

use crate::support::{
    CommandOutput, Credentials, Mainstay, Session,
    clients::{self, repository_root},
    decode_output,
};
use serde_json::Value;
use std::process::{Command, Stdio};

/// The cluster `shop` of an SQL engine.
struct Shop {
    m: Mainstay,
    engine: &'static str,
}

impl Shop {
    fn create(engine: &'static str, flags: &[&str]) -> Option<Shop> {
        let (m, engine_flags): (_, &[&str]) = match engine {
            "postgres" | "timescaledb" => {
                (crate::storage::pitr::start_with_postgres17()?, &["--version", "17"])
            }
            "mariadb" => {
                (clients::start_with_engine(engine)?, &["--set", "innodb_log_file_size=32MB"])
            }
            _ => (clients::start_with_engine(engine)?, &[]),
        };
        m.cli(&[&["cluster", "create", "shop", "--engine", engine], engine_flags, flags].concat());
        Some(Shop { m, engine })
    }

    fn is_postgres(&self) -> bool {
        matches!(self.engine, "postgres" | "timescaledb")
    }

    fn client(&self, login: &Credentials) -> Command {
        if self.is_postgres() {
            return login.psql_command();
        }
        let mut client =
            Command::new(repository_root().join(format!(".deps/{0}/usr/bin/{0}", self.engine)));
        client.args([
            "--no-defaults",
            "--default-character-set=utf8mb4",
            "-N",
            "--unbuffered",
            "-u",
            &login.user,
            "-h",
            &login.host,
        ]);
        client
            .args(["-P", &login.port.to_string(), &login.database])
            .env("MYSQL_PWD", &login.password);
        client.args((self.engine == "mysql").then_some("--get-server-public-key"));
        client
    }

    /// Runs SQL as `login`. The statement may fail.
    fn try_sql_as(&self, login: &Credentials, sql: &str) -> CommandOutput {
        decode_output(
            self.client(login)
                .args([if self.is_postgres() { "-c" } else { "-e" }, sql])
                .stdin(Stdio::null())
                .output()
                .unwrap(),
        )
    }

    /// Runs SQL that must succeed as `login`, and returns its output.
    #[track_caller]
    fn sql_as(&self, login: &Credentials, sql: &str) -> String {
        let output = self.try_sql_as(login, sql);
        assert_eq!(output.code, 0, "{} in {}: {sql}: {output:?}", login.user, login.database);
        output.out.trim().into()
    }

    /// Asserts that the SQL fails because `login` lacks the right to run it.
    #[track_caller]
    fn assert_denied(&self, login: &Credentials, sql: &str) {
        let output = self.try_sql_as(login, sql);
        let is_refused = [
            "denied",
            "must be owner",
            "read-only transaction",
            "READ ONLY",
            "rejects",
            "authentication failed",
            "locked",
        ]
        .iter()
        .any(|reason| output.err.contains(reason));
        assert!(output.code != 0, "{} in {}: {sql}: {output:?}", login.user, login.database);
        assert!(is_refused, "{} in {}: {sql}: {output:?}", login.user, login.database);
    }

    /// Runs SQL that must succeed as the cluster's user.
    #[track_caller]
    fn sql(&self, sql: &str) -> String {
        self.sql_as(&self.m.credentials("shop"), sql)
    }

    fn session(&self, login: &Credentials) -> Session {
        Session::spawn(self.client(login))
    }
}

fn login(shown: &Value) -> Credentials {
    let text = |key: &str| shown[key].as_str().unwrap_or_default().to_string();
    let port = shown["port"].as_u64().unwrap() as u16;
    Credentials {
        user: text("user"),
        password: text("password"),
        database: text("database"),
        host: text("host"),
        port,
    }
}

fn create_user(m: &Mainstay, name: &str, access: &str, flags: &[&str]) -> Credentials {
    let shown = m.cli(&[&["db-user", "create", "shop", name, "--access", access], flags].concat());
    assert!(
        shown["url"].as_str().unwrap().contains(shown["password"].as_str().unwrap()),
        "{shown}"
    );
    login(&shown)
}

/// Returns the value of `field` in each item.
fn field_values(items: &Value, field: &str) -> Vec<String> {
    items
        .as_array()
        .unwrap_or_else(|| panic!("{items}"))
        .iter()
        .map(|item| item[field].as_str().unwrap_or_default().into())
        .collect()
}

#[track_caller]
fn assert_refused(m: &Mainstay, args: &[&str], reason: &str) {
    let output = m.try_cli(args);
    assert!(output.code != 0, "{args:?}: {output:?}");
    assert!(output.err.contains(reason), "{args:?}: {output:?}");
}

/// A test for each SQL engine.
macro_rules! for_sql_engines {
    ($test:ident) => {
        #[test]
        fn postgres() {
            $test("postgres");
        }
        #[test]
        fn mariadb() {
            $test("mariadb");
        }
        #[test]
        fn mysql() {
            $test("mysql");
        }
    };
}
use for_sql_engines;
