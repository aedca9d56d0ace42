//! A marked value of a row and a marked password go through failing, slow and multi-line statements,
//! assertions, masking, imports and restores. Only admins may then find them.

use super::{Shop, field_values, for_sql_engines};
use crate::support::{Mainstay, decode_output};
use mainstay_api::{Endpoint, RouteAccess};
use mainstay_api_types::request::Method;
use mainstay_model::{Role, sensitive::HIDDEN};
use mainstay_testkit::until;
use serde_json::Value;
use std::{
    fs::File,
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    process::{Child, Command},
    sync::{Arc, Mutex},
};

const VALUE: &str = "marked-value";
const PASSWORD: &str = "marked-password";

for_sql_engines!(sql_values_reach_only_admins);

fn sql_values_reach_only_admins(engine: &'static str) {
    let Some(shop) = Shop::create(engine, &[]) else { return };
    let m = &shop.m;
    let audience = Audience::gather(m);
    let login = m.credentials("shop");
    shop.sql(&format!(
        "create table customers (id int primary key, email varchar(100) unique);
         insert into customers values (1, '{VALUE}')"
    ));
    let failing = shop.try_sql_as(&login, &format!("insert into customers values (2, '{VALUE}')"));
    assert!(failing.err.contains(VALUE), "{failing:?}");
    let sleep = if shop.is_postgres() { "pg_sleep" } else { "sleep" };
    let lines_like_a_log = format!(
        "a\n2027-01-05 10:00:00 0 [Note] {VALUE}\n2027-01-05 10:00:00.00 UTC [1] LOG:  {VALUE}\n# User@Host: {VALUE}\n"
    );
    shop.sql(&format!("select {sleep}(2.2), '{lines_like_a_log}' as dawdling"));
    let clause = if shop.is_postgres() { "password" } else { "identified by" };
    // The second statement fails, so that the server may log it.
    for _ in 0..2 {
        shop.try_sql_as(&login, &format!("create user web {clause} '{PASSWORD}'"));
    }
    let mut idle = shop.session(&login);
    assert_eq!(idle.query(&format!("select '{PASSWORD}'")).as_deref(), Some(PASSWORD));

    let backup = m.cli(&["backup", "create", "shop"])["id"].as_str().unwrap().to_string();
    let file = m.dir.join("statements.sql");
    let path = file.to_str().unwrap();
    let number = if shop.is_postgres() { "email::int" } else { "email" };
    std::fs::write(&file, format!("update customers set id = {number};\n")).unwrap();
    let copy = ["cluster", "copy", "shop", "--new", "staging", "--latest", "--run", path, "--yes"];
    assert_failure_quotes_value(m, &copy);

    m.cli(&["cluster", "create", "imported", "--engine", engine]);
    let insert = format!("INSERT INTO t VALUES ('{VALUE}');\n");
    let key = if shop.is_postgres() { "int" } else { "varchar(100) PRIMARY KEY" };
    std::fs::write(&file, format!("CREATE TABLE t (a {key});\n{insert}{insert}")).unwrap();
    assert_failure_quotes_value(m, &["migration", "start", "imported", "--file", path, "--yes"]);

    // The row of the backup is missing now, and another one has its unique value.
    shop.sql("update customers set id = 2");
    let rows = ["--missing-rows", "--table", "customers", "--to", "shop", "--yes"];
    m.try_cli(&[&["restore", "extract", backup.as_str()][..], &rows[..]].concat());

    test_with_assertions(m, &backup, "select email from customers");
    let seen = audience.assert_sees_no_marks(m);
    assert!(seen.contains("dawdling"), "an operator sees the shape of queries");
}

#[test]
fn valkey() {
    let Some(shop) = Shop::create("valkey", &["--set", "slowlog-log-slower-than=0"]) else {
        return;
    };
    let m = &shop.m;
    let audience = Audience::gather(m);
    let login = m.credentials("shop");
    m.redis("shop", &["SET", "customer", VALUE]);
    m.redis("shop", &["SET", "note", &format!("a\n1:M 05 Jan 2027 10:00:00.000 * {VALUE}")]);
    login.redis(&["INCRBY", "customer", VALUE]);
    login.redis(&["AUTH", "web", PASSWORD]);
    let backup = m.cli(&["backup", "create", "shop"])["id"].as_str().unwrap().to_string();
    let keys = ["--keys", "*", "--missing-keys", "--to", "shop", "--yes"];
    m.try_cli(&[&["restore", "extract", backup.as_str()][..], &keys[..]].concat());
    test_with_assertions(m, &backup, "GET customer");
    // The slow log keeps only its newest entries.
    m.redis("shop", &["SET", "customer", VALUE]);
    audience.assert_sees_no_marks(m);
}

/// Runs a restore test that passes and one that fails. `query` returns the marked value.
fn test_with_assertions(m: &Mainstay, backup: &str, query: &str) {
    let add = |name: &str, expect: &str| {
        m.cli(&[
            "cluster",
            "assertions",
            "shop",
            "--add",
            name,
            "--query",
            query,
            "--expect",
            expect,
        ]);
    };
    add("right", &format!("equals {VALUE}"));
    m.cli(&["backup", "test", backup]);
    add("wrong", "equals nobody");
    assert_failure_quotes_value(m, &["backup", "test", backup]);
}

/// The admin who runs the command gets the whole reason, without marks.
#[track_caller]
fn assert_failure_quotes_value(m: &Mainstay, args: &[&str]) {
    let output = m.try_cli(args);
    let text = format!("{output:?}");
    assert!(output.code != 0 && text.contains(VALUE) && !text.contains('⟦'), "{args:?}: {text}");
}

#[track_caller]
fn assert_no_marks(place: &str, text: &str) {
    assert!(!text.contains(VALUE) && !text.contains(PASSWORD), "{place}: {text}");
}

/// Everybody who may not see data: a viewer, an operator, a chat, and a client of the event stream.
struct Audience {
    viewer: String,
    operator: String,
    chat: Arc<Mutex<String>>,
    follower: Child,
}

impl Audience {
    fn gather(m: &Mainstay) -> Audience {
        let [viewer, operator] = ["viewer", "operator"].map(|role| {
            m.cli(&["token", "create", role, "--role", role])["token"].as_str().unwrap().to_string()
        });
        let (url, chat) = serve_chat();
        m.cli(&["notifier", "add", "team", "--kind", "slack", "--url", &url]);
        let events = File::create(m.dir.join("events")).unwrap();
        let follower = curl(m, &operator, "/api/v1/events").stdout(events).spawn().unwrap();
        Audience { viewer, operator, chat, follower }
    }

    /// Returns all that the operator has seen.
    fn assert_sees_no_marks(&self, m: &Mainstay) -> String {
        let admin = std::fs::read_to_string(m.data().join("admin.token")).unwrap();
        let as_admin = |path: &str| get(m, admin.trim(), &format!("/api/v1{path}"));
        for path in ["/clusters/shop/nodes/shop-1/logs/download", "/clusters/shop/drills"] {
            assert!(as_admin(path).contains(VALUE), "an admin finds the value in {path}");
        }
        let audit = as_admin("/audit/export");
        assert!(audit.contains("setAssertions"), "{audit}");
        assert_no_marks("the audit log", &audit);

        let endpoints = mainstay_api::endpoints();
        // The follower reads the event stream, which has no end.
        let readable = endpoints.iter().filter(|e| e.method == Method::Get && e.path != "/events");
        let paths = readable.flat_map(|endpoint| paths_of(endpoint, &as_admin));
        let mut seen = String::new();
        for path in paths.map(|path| format!("/api/v1{path}")).chain(["/metrics".to_string()]) {
            assert_no_marks(&format!("{path} for a viewer"), &get(m, &self.viewer, &path));
            let reply = get(m, &self.operator, &path);
            assert_no_marks(&format!("{path} for an operator"), &reply);
            seen += &reply;
        }
        assert!(seen.contains("assertion:wrong") && seen.contains(HIDDEN), "no result was read");

        let chat = || self.chat.lock().unwrap().clone();
        until("the chat has the failed test", || chat().contains("the restore test failed"));
        assert_no_marks("the chat", &chat());
        let events = || std::fs::read_to_string(m.dir.join("events")).unwrap_or_default();
        until("the event stream has a failure", || events().contains(HIDDEN));
        assert_no_marks("the event stream", &events());
        seen
    }
}

impl Drop for Audience {
    fn drop(&mut self) {
        let _ = self.follower.kill();
        let _ = self.follower.wait();
    }
}

/// Returns the route's path for each object that it can name. `as_admin` reads the lists of objects.
fn paths_of(endpoint: &Endpoint, as_admin: &dyn Fn(&str) -> String) -> Vec<String> {
    let listed = |path: &str, list: &str, field: &str| {
        let reply: Value = serde_json::from_str(&as_admin(path)).unwrap_or_default();
        if reply[list].is_array() { field_values(&reply[list], field) } else { vec![] }
    };
    let is_refused = match endpoint.need {
        RouteAccess::Role(role) => role > Role::Operator,
        need => need == RouteAccess::Administrator,
    };
    let mut paths = vec![endpoint.path.to_string()];
    for placeholder in endpoint.path.split('/').filter(|part| part.starts_with('{')) {
        let (before, _) = endpoint.path.split_once(placeholder).unwrap();
        let values = match placeholder {
            _ if is_refused => vec!["shop".to_string()],
            "{id}" => listed(before.trim_end_matches('/'), "items", "id"),
            "{name}" => listed(before.trim_end_matches('/'), "items", "name"),
            "{node}" => vec!["shop-1".to_string()],
            "{query}" => listed("/clusters/shop/top-queries", "queries", "id"),
            _ => panic!("add the values of {placeholder} in {} to this test", endpoint.path),
        };
        let mut filled = vec![];
        for path in &paths {
            filled.extend(values.iter().map(|value| path.replace(placeholder, value)));
        }
        paths = filled;
    }
    paths
}

fn curl(m: &Mainstay, token: &str, path: &str) -> Command {
    let mut command = Command::new("curl");
    command.args(["--silent", "--no-buffer", "--noproxy", "*", "--oauth2-bearer", token]);
    command.arg(format!("{}{path}", m.url));
    command
}

fn get(m: &Mainstay, token: &str, path: &str) -> String {
    let output = decode_output(curl(m, token, path).args(["--max-time", "60"]).output().unwrap());
    assert_eq!(output.code, 0, "{path}: {output:?}");
    output.out
}

/// Starts a receiver of webhooks. Returns its URL, and the bodies that it gets.
fn serve_chat() -> (String, Arc<Mutex<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/hook", listener.local_addr().unwrap());
    let bodies = Arc::new(Mutex::new(String::new()));
    let received = bodies.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut request = BufReader::new(stream);
            let lines = request.by_ref().lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let length = head.iter().find_map(|line| {
                line.to_lowercase().strip_prefix("content-length: ")?.parse::<u64>().ok()
            });
            let mut body = String::new();
            let _ = request.by_ref().take(length.unwrap_or(0)).read_to_string(&mut body);
            received.lock().unwrap().push_str(&body);
            let reply = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
            let _ = request.get_mut().write_all(reply);
        }
    });
    (url, bodies)
}
