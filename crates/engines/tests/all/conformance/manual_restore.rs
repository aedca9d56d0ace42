//! Tests a restore without Mainstay, using only restic, a recovery key and the commands that a
//! backup prints. The commands run as printed, with the placeholders filled in and a port reserved
//! for the test.

use crate::conformance::{
    fixture::*,
    profiles::{Session, Target},
};
use mainstay_drivers::{
    engine::Node,
    runtime::{InstanceId, InstanceSpec, Signal, ToolCommand, ToolOutput, ToolStreams},
};
use std::{
    fs::File,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    time::Duration,
};

/// A person who runs the printed commands, and knows the restored directory and the port to use.
struct Person<'a> {
    fixture: &'a Fixture,
    dir: PathBuf,
    port: u16,
    server: PathBuf,
    instance: InstanceId,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_person_with_restic_alone_gets_the_data_back() {
    if !on_path("restic") {
        return missing("restic is not installed; apt install restic");
    }
    on_all_engines(Range::All, async |fixture| {
        if fixture.backups().caveat().is_some()
            || ["opensearch", "kafka", "clickhouse"].contains(&fixture.engine.info().name)
        {
            return skipped(&format!(
                "the steps by hand of {}: they need its package's own service",
                fixture.engine.info().title
            ));
        }
        let node = fixture.primary("by-hand").await;
        let mut client = fixture.client(&node).await;
        client.set_up().await.unwrap();
        for n in 0..30 {
            client.write(n).await.unwrap();
        }
        let stored = fixture.backup(&node).await;
        client.write(30).await.unwrap();
        fixture.stop(&node).await;

        let key = fixture.dir.path().join("recovery-key");
        std::fs::write(&key, RECOVERY_KEY).unwrap();
        let person = Person {
            fixture,
            dir: fixture.dir.path().join("by-hand"),
            port: reserve_port(Ipv4Addr::LOCALHOST),
            server: fixture.engine.server().unwrap().service(&node).spec.program,
            instance: InstanceId("by-hand".into()),
        };
        let key = key.to_str().unwrap();
        let dir = person.dir.to_str().unwrap();
        for line in fixture.storage.manual_commands(&stored.snapshot, key, dir) {
            person.run(&line).await;
        }
        for line in fixture.backups().manual_steps(&fixture.installed.version) {
            person.run(&line.replace("DIR", dir)).await;
        }
        let numbers = person.session(&node).await.numbers().await.unwrap();
        assert_eq!(numbers, (0..30).collect());
        person.session(&node).await.write(100).await.expect("it takes writes");
    })
    .await;
}

impl Person<'_> {
    /// Runs one printed command line.
    async fn run(&self, line: &str) {
        let mut words = split_words(line);
        if words.is_empty() {
            return;
        }
        let mut user = None;
        if words[0] == "runuser" {
            assert!(words[1] == "-u", "{line}");
            assert!(words[3] == "--", "{line}");
            user = Some(words[2].clone())
                .filter(|name| has_user(name))
                .or_else(|| self.fixture.installed.user.clone());
            words.drain(..4);
        }
        let program = self.program(&words.remove(0));
        let is_server = program.file_name() == self.server.file_name();
        if program.parent() == self.server.parent()
            && (is_server || program.to_string_lossy().ends_with("-cli"))
        {
            // The default port may be in use on this machine.
            let port_args = (self.fixture.profile.port_args)(&program.to_string_lossy(), self.port);
            let position = if is_server { words.len() } else { 0 };
            words.splice(position..position, port_args);
        }
        let input = take_stdin_file(&mut words);
        if program.ends_with("chown") {
            self.replace_missing_owner(&mut words);
        }
        if is_server {
            self.serve(program, words, user).await
        } else {
            self.run_to_end(line, program, words, user, input).await
        }
    }

    /// Replaces an owner that does not exist, because an unpacked package has created no OS user.
    fn replace_missing_owner(&self, words: &mut [String]) {
        for word in words {
            let Some(name) = word.strip_suffix(':') else { continue };
            if !has_user(name) {
                *word = format!("{}:", self.fixture.installed.user.as_deref().unwrap_or("root"));
            }
        }
    }

    fn program(&self, name: &str) -> PathBuf {
        let bin_dir = &self.fixture.installed.bin_dir;
        let places =
            [bin_dir.clone(), bin_dir.with_file_name("bin"), "/usr/bin".into(), "/bin".into()];
        // The programs of an unpacked package are not at their installed paths.
        let unpacked =
            Path::new(name).file_name().map(|file| self.fixture.installed.bin_dir.join(file));
        let found = places.iter().map(|p| p.join(name)).chain(unpacked).find(|p| p.is_file());
        found.unwrap_or_else(|| panic!("there is no {name}"))
    }

    fn env(&self) -> std::collections::BTreeMap<String, String> {
        let mut env = self.fixture.installed.env.clone();
        env.insert("PATH".into(), "/usr/bin:/bin".into());
        env.insert(
            "RESTIC_CACHE_DIR".into(),
            self.fixture.dir.path().join("restic-cache").to_string_lossy().into_owned(),
        );
        env
    }

    async fn run_to_end(
        &self,
        line: &str,
        program: PathBuf,
        args: Vec<String>,
        user: Option<String>,
        input: Option<File>,
    ) {
        let exec = ToolCommand {
            env: self.env(),
            user,
            timeout: Duration::from_secs(60),
            ..ToolCommand::new(program, args)
        };
        let ToolOutput { status, stdout, stderr } = self
            .fixture
            .runtime
            .exec_with_streams(exec, ToolStreams { input, output: None })
            .await
            .unwrap();
        assert_eq!(status, 0, "{line}: {}{stderr}", String::from_utf8_lossy(&stdout));
    }

    async fn serve(&self, program: PathBuf, args: Vec<String>, user: Option<String>) {
        let log_dir = self.fixture.dir.path().join("by-hand-log");
        self.fixture.runtime.put_dir(user.as_deref(), &log_dir, 0o700).await.unwrap();
        let spec = InstanceSpec {
            program,
            args,
            env: self.env(),
            working_dir: "/".into(),
            user,
            log_file: log_dir.join("log"),
            stop_signal: Signal::Int,
            grace: Duration::from_secs(10),
            restarts: 0,
            offline: false,
            background: false,
            lock_files: vec![],
            slow_log_file: None,
            sandbox: None,
        };
        self.fixture.runtime.ensure_running(&self.instance, &spec).await.unwrap();
        let address: IpAddr = Ipv4Addr::LOCALHOST.into();
        eventually("the server listens", async || {
            let state = self.fixture.runtime.inspect(&self.instance).await.unwrap().state;
            let log =
                self.fixture.runtime.logs(&self.instance, 20).await.unwrap_or_default().join("\n");
            assert_eq!(state, mainstay_drivers::runtime::InstanceState::Running, "{log}");
            std::net::TcpStream::connect((address, self.port)).is_ok()
        })
        .await;
    }

    /// Connects with the password that the cluster had at the time of the backup.
    async fn session(&self, node: &Node) -> Box<dyn Session> {
        let user = &node.plan.accounts.user;
        let target = Target {
            address: Ipv4Addr::LOCALHOST.into(),
            port: self.port,
            user: user.user.clone(),
            password: user.password.reveal().into(),
            database: user.database.clone(),
        };
        let mut opened = self.fixture.profile.open(&target).await;
        for _ in 0..200 {
            if opened.is_ok() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
            opened = self.fixture.profile.open(&target).await;
        }
        let log =
            self.fixture.runtime.logs(&self.instance, 20).await.unwrap_or_default().join("\n");
        opened.unwrap_or_else(|e| panic!("{e}\n{log}"))
    }
}

fn on_path(name: &str) -> bool {
    ["/usr/bin", "/usr/local/bin"].iter().any(|dir| Path::new(dir).join(name).is_file())
}

fn has_user(name: &str) -> bool {
    std::fs::read_to_string("/etc/passwd")
        .unwrap()
        .lines()
        .any(|l| l.split(':').next() == Some(name))
}

/// Removes a final `< FILE` from the words, and opens that file.
fn take_stdin_file(words: &mut Vec<String>) -> Option<File> {
    let at = words.iter().position(|w| w == "<")?;
    let file = words.drain(at..).nth(1).expect("a file follows");
    Some(File::open(file).unwrap())
}

/// Splits a command into words as a shell does. A line that starts with `#` is a comment.
fn split_words(line: &str) -> Vec<String> {
    let mut words = vec![];
    let mut word = None::<String>;
    let mut quoted = false;
    if line.starts_with('#') {
        return words;
    }
    for c in line.chars() {
        match c {
            '\'' => {
                quoted = !quoted;
                word.get_or_insert_default();
            }
            ' ' if !quoted => words.extend(word.take()),
            c => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}
