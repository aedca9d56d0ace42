//! Tokens search the API. One that is limited to copies tries every route on every object. That of
//! an admin, who may read the source and the files of any backup, tries the routes of the copy.

use super::{MARKER, SCRIPT, Shop};
use crate::support::{CommandOutput, Credentials, clients::run_when_unlocked, decode_output};
use serde_json::{Value, json};
use std::{fs::File, process::Command};

const API: &str = "/api/v1";

/// A `GET` route of the server's OpenAPI document.
struct Route {
    /// The path below [`API`], with the query that selects the table `people`.
    path: String,
    is_stream: bool,
}

impl Shop {
    pub(super) fn admin_token(&self) -> String {
        std::fs::read_to_string(self.m.data().join("admin.token")).unwrap().trim().into()
    }

    /// Returns the status and the body. `flags` are for `curl`.
    pub(super) fn request(&self, token: &str, path: &str, flags: &[&str]) -> (u16, String) {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--max-time", "60", "--oauth2-bearer", token]);
        curl.args(["--write-out", "\n%{http_code}"]).args(flags);
        let answer =
            decode_output(curl.arg(format!("{}{API}{path}", self.m.url)).output().unwrap());
        let (body, status) = answer.out.rsplit_once('\n').unwrap();
        assert_ne!(status, "000", "{path} gave no answer");
        (status.parse().unwrap(), body.into())
    }

    fn get(&self, token: &str, path: &str) -> Value {
        let (status, body) = self.request(token, path, &[]);
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str(&body).unwrap()
    }

    fn ids(&self, list: &str) -> Vec<String> {
        let page = self.get(&self.admin_token(), list);
        let items = page["items"].as_array().unwrap();
        items.iter().map(|item| item["id"].as_str().unwrap().into()).collect()
    }

    fn routes(&self) -> Vec<Route> {
        let document = self.get(&self.admin_token(), "/openapi.json");
        let mut routes = vec![];
        for (path, methods) in document["paths"].as_object().unwrap() {
            let Some(get) = methods.get("get") else { continue };
            let mut parameters = get["parameters"].as_array().into_iter().flatten();
            let takes_table = parameters.any(|one| one["in"] == "query" && one["name"] == "name");
            let query = if takes_table { "?name=people" } else { "" };
            routes.push(Route {
                path: format!("{}{query}", path.strip_prefix(API).unwrap()),
                is_stream: get["responses"].to_string().contains("text/event-stream"),
            });
        }
        assert!(routes.len() > 90, "the document has only {} routes", routes.len());
        routes
    }

    fn command_with(&self, token: &str, args: &[&str], input: &str) -> CommandOutput {
        let mut command = self.m.command(args);
        command.env("MAINSTAY_TOKEN", token);
        decode_output(
            command.stdin(File::open(self.file("input.sql", input)).unwrap()).output().unwrap(),
        )
    }

    /// Returns the requests whose answer has the marker. `targets` gets the path of a route up to
    /// its first parameter, and returns the objects to try.
    fn search_routes(&self, token: &str, targets: impl Fn(&str) -> Vec<String>) -> Vec<String> {
        let mut found = vec![];
        for route in self.routes() {
            let list = route.path.split_once("/{").map_or("", |(list, _)| list);
            // A stream of events need not end.
            let flags: &[&str] = if route.is_stream { &["--max-time", "5"] } else { &[] };
            for target in targets(list) {
                let path = route.path.replace("{node}", &format!("{target}-1"));
                let parts = path.split('/');
                let parts =
                    parts.map(|part| if part.starts_with('{') { target.as_str() } else { part });
                let path = Vec::from_iter(parts).join("/");
                if self.request(token, &path, flags).1.contains(MARKER) {
                    found.push(path);
                }
            }
        }
        found
    }

    /// Uses the two ways to the rows that are no plain `GET`: the terminal, and the login.
    fn search_rows(&self, token: &str, copy: &str) -> Vec<String> {
        let shown = self.get(token, &format!("/clusters/{copy}/credentials"));
        let password = shown["password"].as_str().unwrap().into();
        let mut found = self.search_as(&Credentials { password, ..self.m.credentials(copy) }, true);
        let terminal =
            self.command_with(token, &["cluster", "connect", copy], "SELECT * FROM people;");
        if format!("{terminal:?}").contains(MARKER) {
            found.push("terminal".into());
        }
        found
    }

    fn search_as_limited(&self, token: &str, copy: &str) -> Vec<String> {
        let mut found = self.search_routes(token, |list| match list {
            "/clusters" => vec![copy.into(), "shop".into()],
            "/backups" | "/restores" | "/operations" => self.ids(list),
            "/opened-backups" => self.ids("/operations"),
            _ => vec!["default".into()],
        });
        found.extend(self.search_rows(token, copy));
        found
    }

    fn search_as_admin(&self, copy: &str) -> Vec<String> {
        let token = self.admin_token();
        let mut found = self.search_routes(&token, |list| match list {
            "/clusters" => vec![copy.into()],
            "/operations" => self.ids(&format!("/operations?cluster={copy}")),
            _ => vec![],
        });
        found.extend(self.search_rows(&token, copy));
        found
    }

    /// Creates a limited token, and the copy `shop-pr-NAME` with it. Returns the token.
    fn copy_with_token(&self, name: &str, script: &str) -> String {
        let script = self.file("mask.sql", script);
        let limits = ["--copies-of", "shop", "--run", &script, "--allow-no-changes"];
        let created = self.m.cli(&[&["token", "create", name][..], &limits[..]].concat());
        let token = created["token"].as_str().unwrap();
        let copy = format!("shop-pr-{name}");
        let made = self.command_with(token, &["cluster", "copy", "shop", "--new", &copy], "");
        assert_eq!(made.code, 0, "{made:?}");
        token.into()
    }

    /// The files of each backup have original values, so the token must not get at any.
    fn assert_no_way_to_backups(&self, token: &str, copy: &str) {
        let mut requests = vec![
            (format!("/clusters/{copy}/backups"), json!({})),
            (format!("/clusters/{copy}/copy"), json!({ "name": "shop-pr-again" })),
        ];
        for backup in self.ids("/backups") {
            let download = self.request(token, &format!("/backups/{backup}/download"), &[]);
            assert_eq!(download.0, 403, "{download:?}");
            let into_copy = json!({ "backup": backup, "to": copy, "confirm": copy });
            requests.extend([
                ("/restores".to_string(), json!({ "backup": backup, "new": "shop-pr-raw" })),
                ("/restores".to_string(), into_copy.clone()),
                ("/restores/extract".to_string(), into_copy),
                ("/opened-backups".to_string(), json!({ "backup": backup })),
            ]);
        }
        for operation in self.ids("/operations") {
            let query = json!({ "query": "SELECT * FROM people" });
            requests.push((format!("/opened-backups/{operation}/query"), query));
        }
        for (path, body) in requests {
            let (status, answer) = self.request(token, &path, &["--json", &body.to_string()]);
            assert_eq!(status, 403, "{path} with {body}: {answer}");
        }
    }
}

fn no_answer_has_the_marker(engine: &'static str) {
    let Some(shop) = Shop::create(engine, &[]) else { return };
    run_when_unlocked(&shop.m, &["backup", "create", "shop"]);

    // A token cannot have an empty script.
    let token = shop.copy_with_token("plain", "SELECT 1");
    assert_ne!(shop.search_as_limited(&token, "shop-pr-plain"), [""; 0]);
    let found = shop.search_as_admin("shop-pr-plain");
    for way in ["/clusters/shop-pr-plain/data/rows?name=people", "terminal"] {
        assert!(found.iter().any(|one| one == way), "{way}: {found:?}");
    }

    let token = shop.copy_with_token("masked", SCRIPT);
    let copy = "shop-pr-masked";
    run_when_unlocked(&shop.m, &["backup", "create", copy]);
    let open = json!({ "backup": shop.m.cli(&["backup", "list", "shop"])[0]["id"] }).to_string();
    let opened = shop.request(&shop.admin_token(), "/opened-backups", &["--json", &open]);
    assert_eq!(opened.0, 202, "{opened:?}");
    assert_eq!(shop.search_as_admin(copy), [""; 0]);
    assert_eq!(shop.search_as_limited(&token, copy), [""; 0]);
    shop.assert_no_way_to_backups(&token, copy);
}

#[test]
fn postgres() {
    no_answer_has_the_marker("postgres");
}

#[test]
fn mariadb() {
    no_answer_has_the_marker("mariadb");
}

#[test]
fn mysql() {
    no_answer_has_the_marker("mysql");
}
