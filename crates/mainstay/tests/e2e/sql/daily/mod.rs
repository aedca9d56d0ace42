//! Daily work with real engines: users, activity, logs, browsing and resizing.

mod activity;
mod change_capture;
mod debezium;
mod disk_space;
mod dumps;
mod health;
mod keys;
mod myisam;
mod overlap;
mod privileges;
mod resize;
mod rows;
mod slow_queries;
mod user_changes;
mod users;

use crate::support::{
    Credentials, Mainstay, Said, Session,
    clients::{self, project},
    said,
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
        let (m, own): (_, &[&str]) = match engine {
            "postgres" => (crate::storage::pitr::seventeen()?, &["--version", "17"]),
            "mariadb" => (clients::with(engine)?, &["--set", "innodb_log_file_size=32MB"]),
            _ => (clients::with(engine)?, &[]),
        };
        m.cli(&[&["cluster", "create", "shop", "--engine", engine], own, flags].concat());
        Some(Shop { m, engine })
    }

    fn is_postgres(&self) -> bool {
        self.engine == "postgres"
    }

    fn client(&self, login: &Credentials) -> Command {
        if self.is_postgres() {
            return login.psql_command();
        }
        let mut client =
            Command::new(project().join(format!(".deps/{0}/usr/bin/{0}", self.engine)));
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

    fn say(&self, login: &Credentials, sql: &str) -> Said {
        said(
            self.client(login)
                .args([if self.is_postgres() { "-c" } else { "-e" }, sql])
                .stdin(Stdio::null())
                .output()
                .unwrap(),
        )
    }

    #[track_caller]
    fn may(&self, login: &Credentials, sql: &str) -> String {
        let said = self.say(login, sql);
        assert_eq!(said.code, 0, "{} in {}: {sql}: {said:?}", login.user, login.database);
        said.out.trim().into()
    }

    #[track_caller]
    fn may_not(&self, login: &Credentials, sql: &str) {
        let said = self.say(login, sql);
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
        .any(|why| said.err.contains(why));
        assert!(said.code != 0, "{} in {}: {sql}: {said:?}", login.user, login.database);
        assert!(is_refused, "{} in {}: {sql}: {said:?}", login.user, login.database);
    }

    /// As the cluster's user.
    #[track_caller]
    fn sql(&self, sql: &str) -> String {
        self.may(&self.m.credentials("shop"), sql)
    }

    fn session(&self, login: &Credentials) -> Session {
        Session::of(self.client(login))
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

/// The field of each item.
fn each(items: &Value, field: &str) -> Vec<String> {
    items
        .as_array()
        .unwrap_or_else(|| panic!("{items}"))
        .iter()
        .map(|item| item[field].as_str().unwrap_or_default().into())
        .collect()
}

#[track_caller]
fn is_refused(m: &Mainstay, args: &[&str], why: &str) {
    let said = m.say(args);
    assert!(said.code != 0, "{args:?}: {said:?}");
    assert!(said.err.contains(why), "{args:?}: {said:?}");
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
