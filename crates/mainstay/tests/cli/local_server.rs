//! The CLI with a real server that it finds by its data directory.

use crate::support::{BIN, CommandOutput, command, decode_output};
use std::{
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

/// `up` and its way out, whatever the test does.
struct Up {
    child: Child,
    data: PathBuf,
    home: tempfile::TempDir,
}

impl Up {
    fn start() -> Up {
        let home = tempfile::Builder::new()
            .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o755))
            .tempdir()
            .unwrap();
        let data = home.path().join("data");
        let child = Up::spawn(home.path(), &data, "127.0.0.1:0");
        Up { child, data, home }
    }
    /// Returns once it serves.
    fn spawn(home: &Path, data: &Path, listen: &str) -> Child {
        let mut c = command(home);
        c.args(["up", "--listen", listen, "--data-dir"])
            .arg(data)
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut child = c.spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        assert!(line.contains("http://127.0.0.1:"), "{line:?}");
        child
    }
    /// Killed at once, away for a while, and back at the same address.
    fn fall_and_rise(&mut self, away: Duration) {
        let known: serde_json::Value =
            serde_json::from_slice(&std::fs::read(self.data.join("server.json")).unwrap()).unwrap();
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        std::thread::sleep(away);
        self.child = Up::spawn(
            self.home.path(),
            &self.data,
            known["server"].as_str().unwrap().strip_prefix("http://").unwrap(),
        );
    }
    fn try_cli(&self, args: &[&str]) -> CommandOutput {
        decode_output(
            &command(self.home.path())
                .args(args)
                .arg("--data-dir")
                .arg(&self.data)
                .output()
                .unwrap(),
        )
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        let _ =
            Command::new(BIN).args(["down", "--engines", "--data-dir"]).arg(&self.data).output();
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn a_server_of_this_machine_is_found_and_kept_to_one() {
    let up = Up::start();
    let s = up.try_cli(&["cluster", "list", "--output", "json"]);
    assert_eq!((s.code, s.out.trim()), (0, "[]"), "{}", s.err);
    let s = up.try_cli(&["cluster", "list"]);
    assert!(s.code == 0, "{} {}", s.out, s.err);
    assert!(s.out.is_empty(), "{} {}", s.out, s.err);
    assert!(s.err.contains("no clusters"), "{} {}", s.out, s.err);
    for form in ["table", "json", "yaml"] {
        let s = up.try_cli(&["storage", "list", "--output", form]);
        assert!(s.code == 0, "{form}: {} {}", s.out, s.err);
        assert!(s.out.contains("local"), "{form}: {} {}", s.out, s.err);
    }
    assert_eq!(up.try_cli(&["cluster", "show", "nobody"]).code, 3);
    assert_eq!(up.try_cli(&["cluster", "list", "--token", "mst_wrong"]).code, 5);
    let s = up.try_cli(&["cluster", "create", "abc", "--engine", "x\x1b[0m", "--output", "json"]);
    assert!(s.code == 2, "{} {}", s.code, s.err);
    assert!(s.out.is_empty(), "{} {}", s.code, s.err);
    assert!(!s.err.contains('\x1b'), "{} {}", s.code, s.err);
    assert_eq!(
        up.try_cli(&["storage", "add", "Bad Name", "--kind", "local", "--path", "/x"]).code,
        2
    );
    let s = up.try_cli(&["audit", "verify"]);
    assert_eq!(s.code, 0, "{}", s.err);

    let second = decode_output(
        &command(up.home.path())
            .args(["up", "--listen", "127.0.0.1:0", "--data-dir"])
            .arg(&up.data)
            .output()
            .unwrap(),
    );
    assert!(second.code == 4, "{} {}", second.code, second.err);
    assert!(second.err.contains(&up.child.id().to_string()), "{} {}", second.code, second.err);
}

#[test]
fn a_token_is_shown_once_and_a_key_written_once() {
    let up = Up::start();
    let s = up.try_cli(&[
        "token",
        "create",
        "nightly",
        "--role",
        "viewer",
        "--expires",
        "3",
        "--output",
        "json",
    ]);
    let created: serde_json::Value = serde_json::from_str(&s.out).unwrap();
    let token = created["token"].as_str().unwrap();
    assert_eq!(up.try_cli(&["cluster", "list", "--token", token]).code, 0);
    assert_eq!(
        up.try_cli(&[
            "storage", "add", "second", "--kind", "local", "--path", "/x", "--token", token
        ])
        .code,
        5
    );
    assert!(!up.try_cli(&["token", "list", "--output", "json"]).out.contains(token));
    let of_project = up.try_cli(&["token", "list", "--project", "default"]).out;
    assert!(of_project.contains("nightly"), "{of_project}");
    assert!(!of_project.contains("administrator"), "{of_project}");
    assert_eq!(up.try_cli(&["token", "revoke", created["id"].as_str().unwrap()]).code, 0);
    assert_eq!(up.try_cli(&["cluster", "list", "--token", token]).code, 5);

    let file = up.home.path().join("recovery.key");
    let key = |up: &Up| {
        up.try_cli(&["project", "recovery-key", "default", "--file", file.to_str().unwrap()])
    };
    assert_eq!(key(&up).code, 0);
    let first = std::fs::read(&file).unwrap();
    assert!(first.len() > 24);
    assert_eq!(
        std::os::unix::fs::PermissionsExt::mode(&file.metadata().unwrap().permissions()) & 0o777,
        0o600
    );
    assert_eq!(key(&up).code, 4, "an existing file is not overwritten");
    assert_eq!(std::fs::read(&file).unwrap(), first);
}

#[test]
fn a_key_inside_the_data_directory_gets_a_warning() {
    let up = Up::start();
    for (name, command) in
        [("key", "project recovery-key default --file"), ("kit", "backup control-plane --save-kit")]
    {
        for (dir, warns) in [(up.data.as_path(), true), (up.home.path(), false)] {
            let file = dir.join(format!("saved.{name}"));
            let s = up.try_cli(&command.split(' ').chain(file.to_str()).collect::<Vec<_>>());
            assert_eq!(
                (s.code, s.err.contains("inside the data directory")),
                (0, warns),
                "{command}: {}",
                s.err
            );
        }
    }
}

#[test]
fn a_waiting_verb_outlives_its_server() {
    let mut up = Up::start();
    let engine = mainstay_engines::all()[0].info().name;
    // A deployment may be done before the server falls: then another one is tried.
    for name in ["one", "two", "three"] {
        let mut c = command(up.home.path());
        c.args([
            "cluster",
            "create",
            name,
            "--replicas",
            "2",
            "--output",
            "json",
            "--engine",
            engine,
            "--data-dir",
        ])
        .arg(&up.data);
        let mut waiting = c.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        // The server lists an operation before it has answered the request. A step is printed only
        // after the answer.
        let mut lines = BufReader::new(waiting.stderr.take().unwrap()).lines().map(Result::unwrap);
        let is_step = |line: &String| line.starts_with(|c: char| c.is_ascii_digit());
        let _ = lines.by_ref().find(is_step);
        up.fall_and_rise(Duration::from_millis(1500));
        let err = lines.collect::<Vec<_>>().join("\n");
        let s = CommandOutput { err, ..decode_output(&waiting.wait_with_output().unwrap()) };
        let cluster: serde_json::Value =
            serde_json::from_str(&s.out).unwrap_or_else(|e| panic!("{e}: {} {}", s.code, s.err));
        assert!(s.code == 0, "{} {cluster}", s.code);
        assert!(cluster["status"] == "running", "{} {cluster}", s.code);
        if s.err.contains("connection to the server was lost") {
            return;
        }
    }
    panic!("no deployment was under way when its server fell");
}

#[test]
fn a_dry_run_does_nothing() {
    let up = Up::start();
    let s = up.try_cli(&[
        "storage",
        "add",
        "second",
        "--kind",
        "local",
        "--path",
        "/x",
        "--dry-run",
        "--output",
        "json",
    ]);
    assert!(s.code == 0, "{} {}", s.out, s.err);
    assert!(s.out.contains("would add"), "{} {}", s.out, s.err);
    let s = up.try_cli(&["token", "create", "abc", "--role", "viewer", "--dry-run"]);
    assert_eq!(s.code, 0);
    assert!(!up.try_cli(&["storage", "list", "--output", "json"]).out.contains("second"));
    assert!(!up.try_cli(&["token", "list", "--output", "json"]).out.contains("abc"));
}

#[test]
fn a_token_is_revoked_by_its_name() {
    let up = Up::start();
    let s = up.try_cli(&[
        "token",
        "create",
        "ci",
        "--role",
        "Owner",
        "--expires",
        "never",
        "--output",
        "JSON",
    ]);
    assert_eq!(s.code, 0, "{}", s.err);
    let s = up.try_cli(&["token", "revoke", "ci", "--output", "json"]);
    let token: serde_json::Value = serde_json::from_str(&s.out).unwrap();
    assert!(token["role"] == "owner", "{token}");
    assert!(token["expires_at"].is_null(), "{token}");
    assert!(token["revoked_at"].is_string(), "{token}");
}

#[test]
fn messages_name_the_project() {
    let up = Up::start();
    assert_eq!(up.try_cli(&["project", "create", "store"]).code, 0);
    let s = up.try_cli(&["cluster", "show", "shop"]);
    assert!(s.code == 3, "{}", s.err);
    assert!(s.err.contains("in project default; choose another with --project"), "{}", s.err);
    let s = up.try_cli(&["cluster", "list", "--project", "store"]);
    assert!(s.err.contains("in project store"), "{}", s.err);
    assert!(s.err.contains("mainstay --project store cluster create"), "{}", s.err);

    let s = up.try_cli(&["token", "create", "reader", "--role", "viewer", "--output", "json"]);
    let created: serde_json::Value = serde_json::from_str(&s.out).unwrap();
    assert_eq!(
        up.try_cli(&["cluster", "list", "--token", created["token"].as_str().unwrap()]).err.trim(),
        "no clusters"
    );
}

#[test]
fn the_first_sso_set_names_all_missing_options() {
    let up = Up::start();
    for (given, missing) in [
        ("--name=Staff", "add --issuer, --client-id, --client-secret-file\n"),
        ("--client-id=mainstay", "add --issuer, --client-secret-file\n"),
    ] {
        let s = up.try_cli(&["sso", "set", given]);
        assert_eq!(s.code, 2, "{given}: {}", s.err);
        assert!(s.err.contains(missing), "{given}: {}", s.err);
    }
}
