//! The engine's own client, and the writer. A row is a number: in the table `w`, or the name of a
//! key.

use super::model::Data;
use crate::support::{Credentials, Resp, Session, clients::repository_root, decode_output};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    process::{Command, Stdio},
    time::Duration,
};

#[derive(Clone, Copy, PartialEq)]
pub enum Engine {
    Postgres,
    Mariadb,
    Valkey,
}

impl Engine {
    pub fn name(self) -> &'static str {
        match self {
            Engine::Postgres => "postgres",
            Engine::Mariadb => "mariadb",
            Engine::Valkey => "valkey",
        }
    }
}

#[derive(Clone)]
pub struct Client {
    pub engine: Engine,
    pub login: Credentials,
}

impl Client {
    /// Returns a client with the user and password that a command has printed.
    pub fn as_user(&self, shown: &Value) -> Client {
        let login = Credentials {
            user: super::text(&shown["user"]),
            password: super::text(&shown["password"]),
            ..self.login.clone()
        };
        Client { login, ..*self }
    }

    pub fn in_database(&self, database: &str) -> Client {
        Client { login: Credentials { database: database.into(), ..self.login.clone() }, ..*self }
    }

    pub fn at(&self, host: &Value, port: &Value) -> Client {
        Client {
            login: Credentials {
                host: super::text(host),
                port: port.as_u64().unwrap() as u16,
                ..self.login.clone()
            },
            ..*self
        }
    }

    fn command(&self) -> Command {
        let Credentials { user, password, database, host, port } = &self.login;
        if self.engine == Engine::Postgres {
            let mut command = self.login.psql_command();
            command.args(["-F", "\t"]);
            return command;
        }
        let mut command = Command::new(repository_root().join(".deps/mariadb/usr/bin/mariadb"));
        command.args([
            "--no-defaults",
            "-N",
            "--unbuffered",
            "--skip-reconnect",
            "--skip-ssl",
            "--connect-timeout=12",
        ]);
        command
            .args(["-u", user, "-h", host, "-P", &port.to_string(), database])
            .env("MYSQL_PWD", password);
        command
    }

    /// Runs SQL, or a command of Valkey.
    fn query(&self, query: &str) -> Result<String, String> {
        let output = match self.engine {
            Engine::Valkey => {
                self.login.redis(&Vec::from_iter(["-e"].into_iter().chain(query.split(' '))))
            }
            Engine::Postgres => decode_output(
                self.command().args(["-c", query]).stdin(Stdio::null()).output().unwrap(),
            ),
            Engine::Mariadb => decode_output(
                self.command().args(["-e", query]).stdin(Stdio::null()).output().unwrap(),
            ),
        };
        if output.code == 0 {
            Ok(output.out)
        } else {
            Err(format!("{query} as {}: {output:?}", self.login.user))
        }
    }

    pub fn create_table(&self) {
        if self.engine != Engine::Valkey {
            self.query("create table w (n bigint primary key)").unwrap();
        }
    }

    pub fn insert(&self, row: u64) {
        let query = match self.engine {
            Engine::Valkey => format!("SET {row} x"),
            _ => format!("insert into w values ({row})"),
        };
        self.query(&query).unwrap();
    }

    pub fn rows(&self) -> Result<BTreeSet<u64>, String> {
        self.numbers(if self.engine == Engine::Valkey { "KEYS *" } else { "select n from w" })
    }

    /// Drops a table like `w`, and returns the rows that it had.
    pub fn take_table(&self, table: &str) -> BTreeSet<u64> {
        let rows = self.numbers(&format!("select n from {table}")).unwrap();
        self.query(&format!("drop table {table}")).unwrap();
        rows
    }

    fn numbers(&self, query: &str) -> Result<BTreeSet<u64>, String> {
        let rows = self.query(query)?;
        rows.split_whitespace()
            .map(|row| row.parse().map_err(|_| format!("nobody wrote the row {row}")))
            .collect()
    }

    pub fn try_read(&self) -> Result<String, String> {
        self.query(if self.engine == Engine::Valkey {
            "EXISTS none"
        } else {
            "select n from w where n < 0"
        })
    }

    /// Runs a statement that needs the right to write and changes nothing.
    pub fn try_write(&self) -> Result<String, String> {
        self.query(if self.engine == Engine::Valkey {
            "DEL none"
        } else {
            "delete from w where n < 0"
        })
    }

    /// Returns all databases except the system's and that of the login.
    pub fn other_databases(&self) -> Vec<String> {
        let query = match self.engine {
            Engine::Postgres => "select datname from pg_database where not datistemplate",
            Engine::Mariadb => "show databases",
            Engine::Valkey => return vec![],
        };
        let skipped = [
            "postgres",
            "mysql",
            "sys",
            "information_schema",
            "performance_schema",
            &self.login.database,
        ];
        let names: BTreeSet<String> = self
            .query(query)
            .unwrap()
            .lines()
            .filter(|name| !skipped.contains(name))
            .map(String::from)
            .collect();
        names.into_iter().collect()
    }

    /// The settings in force. Valkey refuses `CONFIG` to clients, and shows only a few of them in
    /// `INFO`.
    pub fn settings(&self) -> Result<BTreeMap<String, String>, String> {
        let lines = match self.engine {
            Engine::Postgres => {
                self.query("select name, current_setting(name) from pg_settings")?
            }
            Engine::Mariadb => self.query("show global variables")?,
            Engine::Valkey => self.query("INFO")?.replace(':', "\t").replace('_', "-"),
        };
        Ok(lines
            .lines()
            .filter_map(|line| line.split_once('\t'))
            .map(|(name, value)| (name.into(), value.trim().into()))
            .collect())
    }
}

/// Writes one row after the other. It keeps its connection from step to step, for as long as the
/// cluster does.
#[derive(Default)]
pub struct Writer {
    pub next_row: u64,
    sql: Option<Session>,
    valkey: Option<Resp>,
}

impl Writer {
    /// Adds the next row to `data`, and says whether the cluster has acknowledged it.
    pub fn write(&mut self, client: &Client, data: &mut Data) -> bool {
        let row = self.next_row;
        self.next_row += 1;
        if self.send(client, row) {
            data.rows.insert(row);
            return true;
        }
        self.sql = None;
        self.valkey = None;
        data.uncertain_rows.insert(row);
        false
    }

    fn send(&mut self, client: &Client, row: u64) -> bool {
        if client.engine == Engine::Valkey {
            self.valkey = self.valkey.take().or_else(|| Resp::connect(&client.login).ok());
            return self.valkey.as_mut().is_some_and(|session| {
                session.call(&["SET", &row.to_string(), "x"]).is_ok_and(|r| r == "+OK")
            });
        }
        let session = self.sql.get_or_insert_with(|| {
            let mut command = client.command();
            command.stderr(Stdio::null());
            Session::spawn(command)
        });
        session.query(&format!("insert into w values ({row}); select {row}"))
            == Some(row.to_string())
    }

    /// Writes for as long as `work` takes.
    pub fn during<T: Send>(
        &mut self,
        client: &Client,
        data: &mut Data,
        work: impl FnOnce() -> T + Send,
    ) -> T {
        std::thread::scope(|scope| {
            let this = std::thread::current();
            let working = scope.spawn(move || {
                let result = work();
                this.unpark();
                result
            });
            while !working.is_finished() {
                // After an error, each attempt starts a process.
                let pause = if self.write(client, data) { 15 } else { 150 };
                std::thread::park_timeout(Duration::from_millis(pause));
            }
            working.join().unwrap()
        })
    }
}
