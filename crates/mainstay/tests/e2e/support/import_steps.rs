//! The steps of an import from a server that Mainstay does not manage, into the cluster `new`.

use crate::support::{
    CommandOutput, Credentials, Mainstay, binary, clients::run_when_unlocked, decode_output,
    lose_data_dir, unpacked_dir,
};
use mainstay_testkit::{reserve_port, saw, until};
use serde_json::Value;
use std::{
    path::PathBuf,
    process::{Child, Command, Stdio},
};
use tempfile::TempDir;

/// The password at the source.
pub const PASSWORD: &str = "old-secret-1";

/// A process that is killed when the value is dropped.
pub struct Server(pub Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// A Mainstay whose cluster `new` is the target of an import.
pub struct Import {
    pub m: Mainstay,
    /// The TLS flags for the connection to the source.
    pub tls: Vec<String>,
    engine_dir: PathBuf,
    pauses: TempDir,
}

impl Import {
    /// Starts Mainstay with an off-site storage, and creates the cluster.
    pub fn prepare(engine: &str, replicas: &str) -> Option<Import> {
        let dir = unpacked_dir(engine)?;
        let pauses = tempfile::tempdir().unwrap();
        let m = Mainstay::start_with(&[
            "--engine-dir",
            dir.to_str().unwrap(),
            "--pause-dir",
            pauses.path().to_str().unwrap(),
        ]);
        let cloud = m.dir.join("cloud");
        let location = ["--kind", "local", "--offsite", "yes", "--path", cloud.to_str().unwrap()];
        m.cli(&[&["storage", "add", "cloud"][..], &location].concat());
        m.cli(&["backup", "control-plane", "--save-kit", m.dir.join("kit").to_str().unwrap()]);
        m.cli(&["cluster", "create", "new", "--engine", engine, "--replicas", replicas]);
        Some(Import { m, tls: vec![], engine_dir: dir, pauses })
    }

    /// Runs `mainstay migration` with these words, for the source at `from`.
    pub fn run(&self, words: &[&str], from: &str, password: &str) -> CommandOutput {
        let file = self.m.dir.join("password");
        std::fs::write(&file, password).unwrap();
        let mut args = vec!["migration"];
        args.extend(words);
        args.extend(["new", "--from", from, "--password-file", file.to_str().unwrap()]);
        args.extend(self.tls.iter().map(String::as_str));
        self.m.try_cli(&args)
    }

    /// Asserts that the check fails with these words.
    #[track_caller]
    pub fn assert_check_fails(&self, from: &str, password: &str, words: &str) {
        let checked = self.run(&["check"], from, password);
        assert_eq!(checked.code, 1, "{checked:?}");
        assert!(checked.out.contains(words), "{checked:?}");
    }

    /// Asserts that a wrong password and a closed port are refused. `login` is the URL of the
    /// source without its address.
    pub fn assert_refuses_wrong_logins(&self, login: &str, port: u16) {
        self.assert_check_fails(&format!("{login}@127.0.0.1:{port}"), "wrong", "logging in");
        let closed = format!("{login}@127.0.0.1:{}", reserve_port([127, 0, 0, 1]));
        self.assert_check_fails(&closed, PASSWORD, "the source does not accept connections");
    }

    /// Kills Mainstay when the data is copied, and lets `write` change the source. The copy is then
    /// repeated, and the comparison has to notice the change and empty the cluster.
    pub fn assert_interruption_is_safe(&mut self, from: &str, write: impl FnOnce()) {
        std::fs::write(self.pauses.path().join("migrate.copy.done"), "").unwrap();
        let started = self.run(&["start", "--yes", "--no-wait"], from, PASSWORD);
        assert_eq!(started.code, 0, "{started:?}");
        let show = ["migration", "show", "new"];
        until("the data is copied", || {
            let shown = saw(self.m.cli(&show));
            assert!(shown["finished_at"].is_null(), "{shown}");
            std::fs::remove_file(self.pauses.path().join("paused")).is_ok()
        });
        self.m.kill();
        write();
        self.m.up();
        let ended = until("the migration has ended", || {
            Some(saw(self.m.cli(&show))).filter(|shown| !shown["finished_at"].is_null())
        });
        assert_eq!(ended["status"], "failed", "{ended}");
        assert!(ended.to_string().contains("the source changed"), "{ended}");
        until("the cluster is empty", || saw(self.run(&["check"], from, PASSWORD)).code == 0);
    }

    /// Runs an import that must succeed, and returns its summary.
    pub fn assert_succeeds(&self, from: &str) -> Value {
        let done = self.run(&["start", "--yes"], from, PASSWORD);
        assert_eq!(done.code, 0, "{done:?}");
        self.assert_check_fails(from, PASSWORD, "create a new cluster");
        let summary = done.json();
        assert_eq!(summary["source_effect"], "unchanged", "{summary}");
        assert_eq!(summary["to_allow_writes"], Value::Null, "{summary}");
        assert_eq!(summary["paused_seconds"], Value::Null, "{summary}");
        assert!(!self.m.log().contains(PASSWORD), "the password is in the log");
        summary
    }

    /// Adds a user who may read and write only `keys`.
    pub fn add_user(&self, keys: &str) -> Credentials {
        let create = ["db-user", "create", "new", "web", "--access", "read-write", "--keys", keys];
        run_when_unlocked(&self.m, &create);
        let login = self.m.cli(&["db-user", "credentials", "new", "web"]);
        Credentials {
            user: login["user"].as_str().unwrap().into(),
            password: login["password"].as_str().unwrap().into(),
            ..self.m.credentials("new")
        }
    }

    /// Backs up to the off-site storage, loses the data directory, and recovers everything.
    pub fn lose_and_recover_machine(&mut self) {
        run_when_unlocked(&self.m, &["backup", "create", "new", "--storage", "cloud"]);
        self.m.cli(&["backup", "control-plane", "--now"]);
        lose_data_dir(&mut self.m);
        let mut recover = Command::new(binary());
        recover.args(["recover", "--all", "--yes", "--key"]).arg(self.m.dir.join("kit"));
        recover.arg("--data-dir").arg(self.m.data()).arg("--engine-dir").arg(&self.engine_dir);
        let recovered = decode_output(recover.stdin(Stdio::null()).output().unwrap());
        assert_eq!(recovered.code, 0, "{recovered:?}");
        self.m.up();
    }
}
