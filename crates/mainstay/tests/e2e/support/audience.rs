//! Searches every `GET` route, the events, the notifications and the metrics for a marked value and
//! a marked password of the cluster `shop`. Only admins may find them.

use super::{Credentials, Mainstay, decode_output};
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

pub const VALUE: &str = "marked-value";
pub const PASSWORD: &str = "marked-password";

fn add_assertion(m: &Mainstay, name: &str, query: &str, expected: &str) {
    let expect = format!("equals {expected}");
    m.cli(&["cluster", "assertions", "shop", "--add", name, "--query", query, "--expect", &expect]);
}

/// Runs a restore test that passes and one that fails. `query` returns the marked value.
pub fn test_with_assertions(m: &Mainstay, backup: &str, query: &str) {
    add_assertion(m, "right", query, VALUE);
    m.cli(&["backup", "test", backup]);
    fail_assertion(m, backup, query, "nobody");
}

/// Runs a restore test that fails. The marked value is `expected`, or in the result of `query`.
pub fn fail_assertion(m: &Mainstay, backup: &str, query: &str, expected: &str) {
    add_assertion(m, "wrong", query, expected);
    assert_failure_quotes_value(m, &["backup", "test", backup]);
}

/// Without this, a search of the log by a lower role would prove nothing.
#[track_caller]
pub fn assert_log_has_value(m: &Mainstay) {
    until("an admin finds the value in the log", || {
        get_as_admin(m, "/clusters/shop/nodes/shop-1/logs/download").contains(VALUE)
    });
}

/// The admin who runs the command gets the whole reason, without marks.
#[track_caller]
pub fn assert_failure_quotes_value(m: &Mainstay, args: &[&str]) {
    let output = m.try_cli(args);
    let text = format!("{output:?}");
    assert!(output.code != 0 && text.contains(VALUE) && !text.contains('⟦'), "{args:?}: {text}");
}

/// Everybody who may not see data: a viewer, an operator, a chat, and a client of the event stream.
pub struct Audience {
    viewer: String,
    operator: String,
    chat: Arc<Mutex<String>>,
    follower: Child,
    /// The texts that the audience must not find.
    marks: Vec<String>,
}

impl Audience {
    pub fn gather(m: &Mainstay) -> Audience {
        let [viewer, operator] = ["viewer", "operator"].map(|role| {
            m.cli(&["token", "create", role, "--role", role])["token"].as_str().unwrap().to_string()
        });
        let (url, chat) = serve_chat();
        m.cli(&["notifier", "add", "team", "--kind", "slack", "--url", &url]);
        let events = File::create(m.dir.join("events")).unwrap();
        let follower = curl(m, &operator, "/api/v1/events").stdout(events).spawn().unwrap();
        let marks = vec![VALUE.to_string(), PASSWORD.to_string()];
        Audience { viewer, operator, chat, follower, marks }
    }

    /// Creates a database user, whose password is a mark from then on.
    pub fn mark_new_user(&mut self, m: &Mainstay) -> Credentials {
        let shown = m.cli(&["db-user", "create", "shop", "worker", "--access", "read-write"]);
        let password = shown["password"].as_str().unwrap().to_string();
        self.marks.push(password.clone());
        Credentials { user: "worker".into(), password, ..m.credentials("shop") }
    }

    #[track_caller]
    fn assert_no_marks(&self, place: &str, text: &str) {
        assert!(!self.marks.iter().any(|mark| text.contains(mark)), "{place}: {text}");
    }

    /// Returns all that the operator has seen.
    pub fn assert_sees_no_marks(&self, m: &Mainstay) -> String {
        let as_admin = |path: &str| get_as_admin(m, path);
        assert!(as_admin("/clusters/shop/drills").contains(VALUE), "an admin finds the value");
        let audit = as_admin("/audit/export");
        assert!(audit.contains("setAssertions"), "{audit}");
        self.assert_no_marks("the audit log", &audit);

        let endpoints = mainstay_api::endpoints();
        // The follower reads the event stream, which has no end.
        let readable = endpoints.iter().filter(|e| e.method == Method::Get && e.path != "/events");
        let paths = readable.flat_map(|endpoint| paths_of(endpoint, &as_admin));
        let mut seen = String::new();
        for path in paths.map(|path| format!("/api/v1{path}")).chain(["/metrics".to_string()]) {
            self.assert_no_marks(&format!("{path} for a viewer"), &get(m, &self.viewer, &path));
            let reply = get(m, &self.operator, &path);
            self.assert_no_marks(&format!("{path} for an operator"), &reply);
            seen += &reply;
        }
        assert!(seen.contains("assertion:wrong") && seen.contains(HIDDEN), "no result was read");

        let chat = || self.chat.lock().unwrap().clone();
        until("the chat has the failed test", || chat().contains("the restore test failed"));
        self.assert_no_marks("the chat", &chat());
        let events = || std::fs::read_to_string(m.dir.join("events")).unwrap_or_default();
        until("the event stream has a failure", || events().contains(HIDDEN));
        self.assert_no_marks("the event stream", &events());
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
        let items = reply[list].as_array().into_iter().flatten();
        Vec::from_iter(items.map(|item| item[field].as_str().unwrap_or_default().to_string()))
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

fn get_as_admin(m: &Mainstay, path: &str) -> String {
    let token = std::fs::read_to_string(m.data().join("admin.token")).unwrap();
    get(m, token.trim(), &format!("/api/v1{path}"))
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
