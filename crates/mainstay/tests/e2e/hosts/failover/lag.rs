//! Lagging replicas and a consumer of the binary log, for MariaDB and MySQL.

use crate::support::{Credentials, Session, fleet::Fleet, unpacked_dir};
use std::{
    process::{Child, Command, Stdio},
    thread::sleep,
    time::Duration,
};

fn program(engine: &str, name: &str) -> String {
    unpacked_dir(engine).unwrap().join("usr/bin").join(name).display().to_string()
}

fn log_in(mut command: Command, login: &Credentials) -> Command {
    command.args(["--no-defaults", "-h", &login.host, "-P", &login.port.to_string()]);
    command.args(["-u", &login.user]).env("MYSQL_PWD", &login.password);
    command
}

fn session(client: Command, login: &Credentials) -> Session {
    let mut client = log_in(client, login);
    client.args(["--unbuffered", "-N", &login.database]);
    Session::spawn(client)
}

pub fn run_sql(engine: &str, login: &Credentials, sql: &str) -> bool {
    let client = Command::new(program(engine, engine));
    session(client, login).query(&format!("{sql}; select 1")).is_some()
}

/// Creates the table and the user that [`Lag::start`] needs, and returns that user's login.
pub fn prepare_lag(Fleet { m, .. }: &Fleet, engine: &str) -> Credentials {
    let login = m.credentials(engine);
    assert!(run_sql(engine, &login, "create table locked (id serial primary key)"));
    let created = m.cli(&["db-user", "create", engine, "feed", "--access", "replication"]);
    let password = created["password"].as_str().unwrap().into();
    Credentials { user: "feed".into(), password, ..login }
}

/// Until this is dropped, readers' locks keep both replicas from applying anything, and a consumer
/// reads the binary log.
pub struct Lag {
    _readers: Vec<Session>,
    consumer: Child,
}

impl Lag {
    /// The cluster is named after its engine, and has its primary on `b`.
    pub fn start(Fleet { m, c, .. }: &Fleet, engine: &str, feed: &Credentials) -> Lag {
        let login = m.credentials(engine);
        let client = program(engine, engine);
        let clients = [c.command(&client), Command::new(&client)];
        let lock = |(client, node): (Command, &serde_json::Value)| {
            let host = node["address"].as_str().unwrap().into();
            let port = node["port"].as_u64().unwrap() as u16;
            let mut reader = session(client, &Credentials { host, port, ..login.clone() });
            assert!(reader.query("lock tables locked read; select 1").is_some());
            reader
        };
        let readers = clients.into_iter().zip(&m.nodes(engine)[1..]).map(lock).collect();
        assert!(run_sql(engine, &login, "insert into locked values ()"));

        let tool = if engine == "mysql" { "mysqlbinlog" } else { "mariadb-binlog" };
        let mut consumer = log_in(Command::new(program(engine, tool)), feed);
        consumer.args(["--read-from-remote-server", "--stop-never", ""]).stdout(Stdio::null());
        Lag { _readers: readers, consumer: consumer.spawn().unwrap() }
    }

    /// Lets the replicas fall further behind, and asserts that the consumers still read.
    pub fn grow(all: &mut [Lag]) {
        sleep(Duration::from_secs(5));
        for lag in all {
            assert!(lag.consumer.try_wait().unwrap().is_none(), "the consumer has ended");
        }
    }
}

impl Drop for Lag {
    fn drop(&mut self) {
        let _ = self.consumer.kill();
        let _ = self.consumer.wait();
    }
}
