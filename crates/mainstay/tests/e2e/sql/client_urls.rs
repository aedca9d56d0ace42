//! The printed URL of MySQL and MariaDB, with the real SQLAlchemy, mysql2 and Knex.

use crate::support::{
    CommandOutput, Mainstay,
    clients::{self, repository_root},
    decode_output,
};
use mainstay_testkit::{missing, until};
use serde_json::Value;
use std::{
    path::PathBuf,
    process::{Command, Stdio},
};

const TLS_QUERY: &str = "SELECT IF(VARIABLE_VALUE = '', 'plain', 'tls') AS seen
    FROM performance_schema.session_status WHERE VARIABLE_NAME = 'Ssl_cipher'";
const NODE_QUERY: &str = "SELECT @@report_host AS seen";

const MYSQL2: &str = "const { DATABASE_URL, QUERY } = process.env;
require('mysql2/promise').createConnection(DATABASE_URL)
  .then((connection) => connection.query(QUERY))
  .then(([rows]) => { console.log(rows[0].seen); process.exit(0); });";
const KNEX: &str = "const { DATABASE_URL, QUERY } = process.env;
require('knex')({ client: 'mysql2', connection: DATABASE_URL }).raw(QUERY)
  .then(([rows]) => { console.log(rows[0].seen); process.exit(0); });";
const SQLALCHEMY: &str = "import os, sqlalchemy
url = os.environ['DATABASE_URL'].replace('mysql:', 'mysql+pymysql:', 1)
with sqlalchemy.create_engine(url).connect() as connection:
    print(connection.exec_driver_sql(os.environ['QUERY']).scalar())";

/// The cluster `shop` with a replica, and an application's libraries.
struct Application {
    m: Mainstay,
    libraries: PathBuf,
}

impl Application {
    fn create(engine: &'static str, flags: &[&str]) -> Option<Application> {
        let libraries = repository_root().join(".deps/app-clients/opt/clients");
        if !libraries.join("python/sqlalchemy").exists() {
            missing("SQLAlchemy is not installed; scripts/setup.sh test app-clients installs it");
            return None;
        }
        let m = clients::start_with_engine(engine)?;
        let create: &[&str] = &["cluster", "create", "shop", "--engine", engine, "--replicas", "1"];
        m.cli(&[create, flags].concat());
        std::fs::copy(m.data().join("tls/ca.pem"), m.dir.join("ca.pem")).unwrap();
        Some(Application { m, libraries })
    }

    fn run(&self, program: &str, url: &str, query: &str) -> CommandOutput {
        let (interpreter, flag) =
            if program == SQLALCHEMY { ("python3", "-c") } else { ("node", "-e") };
        let mut command = Command::new("timeout");
        command.args(["60", interpreter, flag, program]).current_dir(&self.m.dir);
        command.env("NODE_PATH", self.libraries.join("node_modules"));
        command.env("PYTHONPATH", self.libraries.join("python"));
        command.env("DATABASE_URL", url).env("QUERY", query);
        decode_output(command.stdin(Stdio::null()).output().unwrap())
    }

    /// SQLAlchemy is last, because its login over TLS would fill the server's cache for the others.
    #[track_caller]
    fn assert_all_reach(&self, url: &str, node: &str) {
        for program in [MYSQL2, KNEX, SQLALCHEMY] {
            let seen = self.run(program, url, NODE_QUERY);
            assert_eq!(seen.out.trim(), node, "{program}: {}", seen.err);
            assert!(!seen.err.contains("invalid configuration option"), "{}", seen.err);
        }
    }

    fn promote(&self, node: &str) {
        self.m.cli(&["node", "promote", "shop", node, "--yes"]);
    }

    fn url(&self) -> String {
        url_in(&self.m.cli(&["cluster", "credentials", "shop"]))
    }
}

fn url_in(credentials: &Value) -> String {
    credentials["url"].as_str().unwrap().to_string()
}

#[test]
fn mysql_has_a_plain_url_that_works_after_a_promotion_and_a_restart() {
    let Some(app) = Application::create("mysql", &[]) else { return };
    let url = app.url();
    assert!(!url.contains('?'), "{url}");
    app.assert_all_reach(&url, "shop-1");
    // Without TLS, mysql2 depends on the cache that this test is about.
    assert_eq!(app.run(MYSQL2, &url, TLS_QUERY).out.trim(), "plain");
    let reader = app.m.cli(&["db-user", "create", "shop", "reader", "--access", "read-only"]);
    app.assert_all_reach(&url_in(&reader), "shop-1");

    app.promote("shop-2");
    app.assert_all_reach(&url, "shop-2");
    app.assert_all_reach(&url_in(&reader), "shop-2");

    app.m.cli(&["cluster", "stop", "shop", "--yes"]);
    app.m.cli(&["cluster", "start", "shop"]);
    app.assert_all_reach(&url, "shop-2");

    app.m.cli(&["cluster", "rotate", "shop"]);
    let rotated = app.url();
    app.assert_all_reach(&rotated, "shop-2");
    let endpoints = app.m.cli(&["cluster", "show", "shop"])["endpoints"].clone();
    let address = |name: &str| {
        format!("@{}:{}/", endpoints[name]["host"].as_str().unwrap(), endpoints[name]["port"])
    };
    let read_only = rotated.replace(&address("read_write"), &address("read_only"));
    until("the replica accepts the new password without TLS", || {
        app.run(MYSQL2, &read_only, NODE_QUERY).out.trim() == "shop-1"
    });
}

fn check_required_tls(engine: &'static str) {
    let Some(app) = Application::create(engine, &["--require-tls"]) else { return };
    let url = app.url();
    app.assert_all_reach(&url, "shop-1");
    app.promote("shop-2");
    app.assert_all_reach(&url, "shop-2");

    let other = rcgen::generate_simple_self_signed(vec!["other.test".to_string()]).unwrap();
    std::fs::write(app.m.dir.join("ca.pem"), other.cert.pem()).unwrap();
    let refused = app.run(SQLALCHEMY, &url, NODE_QUERY);
    assert!(refused.err.contains("certificate verify failed"), "{refused:?}");
}

#[test]
fn mysql_with_required_tls_has_one_url_for_all() {
    check_required_tls("mysql");
}

#[test]
fn mariadb_with_required_tls_has_one_url_for_all() {
    check_required_tls("mariadb");
}
