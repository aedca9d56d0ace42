//! Each kind of login searches the copy, on each of its ports. An empty script shows that each of
//! these searches can find the marker.

use super::{MARKER, SCRIPT, Shop};
use crate::support::{Credentials, clients::run_when_unlocked, decode_output};
use mainstay_testkit::until;
use serde_json::Value;
use std::path::Path;

const ACCESS_LEVELS: [&str; 4] = ["read-only", "read-write", "owner", "replication"];

/// What each search has found, after the name of the search.
type Findings = Vec<(String, Vec<String>)>;

fn user_name(origin: &str, access: &str) -> String {
    format!("{origin}_{}", access.replace('-', "_"))
}

fn at_port(login: &Credentials, endpoint: &Value) -> Credentials {
    Credentials { port: endpoint["port"].as_u64().unwrap() as u16, ..login.clone() }
}

impl Shop {
    /// Returns the password that `user` has on `cluster`, for the endpoint of the copy.
    fn login_to_copy(&self, cluster: &str, user: &str) -> Credentials {
        let shown = self.m.cli(&["db-user", "credentials", cluster, user]);
        let password = shown["password"].as_str().unwrap().into();
        Credentials { user: user.into(), password, ..self.m.credentials("staging") }
    }

    /// Returns the lines with the marker that the replication protocol delivers.
    fn search_binary_log(&self, login: &Credentials) -> Vec<String> {
        let logs = self.run(login, "SHOW BINARY LOGS");
        let first = logs.split_whitespace().next().unwrap();
        let program = if self.engine == "mysql" { "mysqlbinlog" } else { "mariadb-binlog" };
        let mut client = self.client(program, login);
        client.args(["--read-from-remote-server", "--to-last-log", "--verbose", first]);
        let events = decode_output(client.output().unwrap());
        assert_eq!(events.code, 0, "{}", events.err);
        assert!(events.out.contains("'person'"), "the binary log has no row");
        events.out.lines().filter(|line| line.contains(MARKER)).map(String::from).collect()
    }

    /// Searches as the user of the source with this access, and as one that is made on the copy.
    fn search_with_access(&self, access: &str, findings: &mut Findings) {
        let inherited = user_name("old", access);
        let made = user_name("new", access);
        let enable = ["db-user", "enable", "staging", &inherited];
        let create = ["db-user", "create", "staging", &made, "--access", access];
        let is_replication = access == "replication";
        if is_replication && self.is_postgres() {
            for refused in [self.m.try_cli(&enable), self.m.try_cli(&create)] {
                assert!(refused.err.contains("masked copy"), "{refused:?}");
            }
        } else {
            run_when_unlocked(&self.m, &enable);
            run_when_unlocked(&self.m, &create);
            for user in [&inherited, &made] {
                let login = self.login_to_copy("staging", user);
                findings.push((user.clone(), self.search_as(&login, false)));
                if is_replication {
                    findings.push((format!("{user}, binary log"), self.search_binary_log(&login)));
                }
            }
        }
        let of_source = self.send(&self.login_to_copy("shop", &inherited), "SELECT 1", &[]);
        assert_ne!(of_source.code, 0, "the source's password of {inherited} works on the copy");
    }

    /// Searches through the read-only endpoint and the pooler.
    fn search_other_ports(&self, findings: &mut Findings) {
        run_when_unlocked(&self.m, &["node", "add", "staging"]);
        let shown = self.m.cli(&["cluster", "show", "staging"]);
        let mut ports = vec![("read-only endpoint", shown["endpoints"]["read_only"].clone())];
        if self.is_postgres() && Path::new("/usr/sbin/pgbouncer").exists() {
            run_when_unlocked(&self.m, &["cluster", "pooling", "staging", "on"]);
            let shown = self.m.cli(&["cluster", "show", "staging"]);
            ports.push(("pooler", shown["pooling"]["endpoint"].clone()));
        } else if self.is_postgres() {
            mainstay_testkit::missing("connection pooling: pgbouncer is not installed");
        }
        let reader = self.login_to_copy("staging", &user_name("old", "read-only"));
        for user in [self.m.credentials("staging"), reader] {
            for (port, endpoint) in &ports {
                let login = at_port(&user, endpoint);
                until("the port serves", || self.send(&login, "SELECT 1", &[]).code == 0);
                findings.push((format!("{}, {port}", login.user), self.search_as(&login, false)));
            }
        }
    }
}

fn search_as_each_login(engine: &'static str, script: &str) {
    let Some(shop) = Shop::create(engine, &[]) else { return };
    for access in ACCESS_LEVELS {
        let user = user_name("old", access);
        run_when_unlocked(&shop.m, &["db-user", "create", "shop", &user, "--access", access]);
    }
    run_when_unlocked(&shop.m, &["backup", "create", "shop"]);
    let made = shop.copy("staging", script, &["--allow-no-changes"]);
    assert_eq!(made.code, 0, "{made:?}");
    // The binary log gets the whole row.
    shop.run(&shop.m.credentials("staging"), "UPDATE people SET runs = 1");

    let mut findings = vec![];
    for access in ACCESS_LEVELS {
        shop.search_with_access(access, &mut findings);
    }
    shop.search_other_ports(&mut findings);
    for (search, found) in findings {
        assert_eq!(!found.is_empty(), script.is_empty(), "{search}: {found:?}");
    }
}

macro_rules! for_engines {
    ($($engine:ident),*) => {$(
        mod $engine {
            #[test]
            fn none_finds_a_masked_value() {
                super::search_as_each_login(stringify!($engine), super::SCRIPT);
            }

            #[test]
            fn each_finds_it_after_an_empty_script() {
                super::search_as_each_login(stringify!($engine), "");
            }
        }
    )*};
}

for_engines!(postgres, mariadb, mysql);
