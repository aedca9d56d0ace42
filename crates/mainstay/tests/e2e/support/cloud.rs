//! Runs Mainstay and the test's thread in the isolated network of the mock cloud in `tests/cloud`.

use crate::support::{CommandOutput, Mainstay, binary, clients::repository_root, decode_output};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::{Value, json};
use std::{
    fs::File,
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    os::{fd::AsFd, unix::fs::PermissionsExt},
    path::Path,
    process::{Child, Command, Stdio},
};

/// The address of the host that runs Mainstay.
pub const FIRST_HOST: &str = "203.0.113.1";

/// The process of the mock cloud. Dropping it returns the thread to its original network.
struct Mock {
    process: Child,
    original_network: File,
    dir: tempfile::TempDir,
}

impl Drop for Mock {
    fn drop(&mut self) {
        drop(self.process.stdin.take());
        let _ = self.process.wait();
        let _ = move_into_link_name_space(
            self.original_network.as_fd(),
            Some(LinkNameSpaceType::Network),
        );
        self.dir.disable_cleanup(std::thread::panicking());
    }
}

/// Mainstay and the mock of one provider.
pub struct Cloud {
    pub m: Mainstay,
    kind: &'static str,
    /// The mock's description of itself: its endpoints, tokens, region and plan.
    facts: Value,
    _mock: Mock,
}

/// Sends a `GET`, or a `POST` if there is a body, and returns the JSON response.
pub fn http(url: &str, token: &str, body: Option<&Value>) -> Option<Value> {
    let (authority, path) = url.strip_prefix("http://")?.split_once('/')?;
    let mut stream = TcpStream::connect(authority).ok()?;
    let mut reply = String::new();
    let (method, body) = body.map_or(("GET", String::new()), |body| ("POST", body.to_string()));
    let head = format!(
        "Host: {authority}\r\nAuthorization: Bearer {token}\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close",
        body.len()
    );
    stream
        .write_all(format!("{method} /{path} HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes())
        .ok()?;
    stream.read_to_string(&mut reply).ok()?;
    serde_json::from_str(reply.split_once("\r\n\r\n")?.1).ok()
}

/// Asserts that the command failed, and that its error contains all of `texts`.
#[track_caller]
pub fn assert_refused(output: CommandOutput, texts: &[&str]) {
    assert!(output.code != 0, "{texts:?}: {output:?}");
    assert!(texts.iter().all(|text| output.err.contains(text)), "{texts:?}: {output:?}");
}

impl Cloud {
    /// Starts the mock and Mainstay. Without `has_program`, new machines lack the binary, so that
    /// Mainstay must upload it.
    pub fn start(kind: &'static str, has_program: bool, flags: &[&str]) -> Option<Cloud> {
        if !rustix::process::geteuid().is_root()
            || ["/usr/bin/sudo", "/usr/sbin/nft"].iter().any(|program| !Path::new(program).exists())
        {
            mainstay_testkit::skipped("the mock cloud needs root, sudo and nftables");
            return None;
        }
        // Without an unpacked etcd, Mainstay would install this machine's package.
        let etcd = repository_root()
            .join(".deps/etcd")
            .canonicalize()
            .expect("scripts/setup.sh test unpacks etcd");
        let dir = tempfile::Builder::new()
            .permissions(std::fs::Permissions::from_mode(0o755))
            .tempdir()
            .unwrap();
        let mut command = Command::new("python3");
        command
            .arg(repository_root().join("tests/cloud/cloud.py"))
            .args(["--kind", kind, "--dir"])
            .arg(dir.path());
        command
            .args(has_program.then_some(["--program", binary()]).into_iter().flatten())
            .env("MAINSTAY_ENGINE_DIRS", &etcd);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let mock = Mock {
            process,
            original_network: File::open("/proc/thread-self/ns/net").unwrap(),
            dir,
        };
        let facts: Value = serde_json::from_str(&line).expect("the mock has started");
        let mock_network = File::open(facts["namespace"].as_str().unwrap()).unwrap();
        move_into_link_name_space(mock_network.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        Some(Cloud {
            m: Mainstay::start_with(&[&["--engine-dir", etcd.to_str().unwrap()], flags].concat()),
            kind,
            facts,
            _mock: mock,
        })
    }

    /// Starts the mock and Mainstay, and adds the mock as the provider `cloud`.
    pub fn with_provider(kind: &'static str, flags: &[&str]) -> Option<Cloud> {
        let cloud = Cloud::start(kind, true, &[&["--host-address", FIRST_HOST], flags].concat())?;
        let added = cloud.add_provider("token");
        assert_eq!(added.code, 0, "{added:?}");
        Some(cloud)
    }

    /// Returns a field of the mock's description, or an empty string.
    pub fn fact(&self, name: &str) -> &str {
        self.facts[name].as_str().unwrap_or_default()
    }

    /// Whether the mock checks requests against the provider's published API description.
    pub fn is_described(&self) -> bool {
        self.facts["described"] == true
    }

    /// Returns the credential flags of `provider add` for one of the mock's tokens.
    pub fn credentials(&self, token: &str) -> String {
        let file = self.m.dir.join(token);
        std::fs::write(
            &file,
            format!("\u{feff}{}\r\n", self.facts[token].as_str().unwrap_or(token)),
        )
        .unwrap();
        match self.fact("access_key") {
            "" => format!("--token-file {}", file.display()),
            key => format!("--access-key {key} --secret-key-file {}", file.display()),
        }
    }

    pub fn add_provider(&self, token: &str) -> CommandOutput {
        let image = Some(self.fact("image"))
            .filter(|image| !image.is_empty())
            .map(|image| format!("--image {image}"))
            .unwrap_or_default();
        self.try_cli(&format!(
            "provider add cloud --kind {} --endpoint {} {} {image}",
            self.kind,
            self.fact("endpoint"),
            self.credentials(token)
        ))
    }

    /// Returns the flags that order a new machine.
    pub fn machine_flags(&self) -> String {
        format!("--provider cloud --region {} --plan {}", self.fact("region"), self.fact("plan"))
    }

    /// Runs a command line without the SSH keys and known hosts of the user who runs the tests.
    pub fn try_cli(&self, line: &str) -> CommandOutput {
        decode_output(
            self.m
                .command(&line.split_whitespace().collect::<Vec<_>>())
                .env("HOME", &self.m.dir)
                .args(["--output", "json"])
                .output()
                .unwrap(),
        )
    }

    /// Runs a command line that must succeed, and returns its JSON output.
    #[track_caller]
    pub fn cli(&self, line: &str) -> Value {
        let output = self.try_cli(line);
        assert_eq!(output.code, 0, "{line}: {output:?}\n{}", self.m.log());
        if output.out.trim().is_empty() { Value::Null } else { output.json() }
    }

    /// Calls the mock's control API, for example to inject a fault.
    pub fn control(&self, call: &str, body: Value) -> Value {
        http(&format!("{}/{call}", self.fact("control")), "", Some(&body)).unwrap()
    }

    /// Returns the mock's machines and its record of wrong requests.
    pub fn state(&self) -> Value {
        http(&format!("{}/state", self.fact("control")), "", None).unwrap()
    }

    /// Returns the machines that Mainstay has created and that still exist.
    pub fn running_machines(&self) -> Vec<Value> {
        self.state()["machines"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|machine| machine["is_bystander"] == false && machine["gone"] == false)
            .cloned()
            .collect()
    }

    /// Asserts that `count` machines run, that Mainstay shows exactly those, and that no request
    /// was invalid or touched a foreign machine.
    #[track_caller]
    pub fn assert_machine_count(&self, count: usize) {
        let state = self.state();
        let shown = self.cli("provider machines");
        assert_eq!((&state["violations"], &state["touched_bystanders"]), (&json!([]), &json!([])));
        let ids = |machines: &[Value], field: &str| {
            machines
                .iter()
                .map(|machine| machine[field].to_string().replace('"', ""))
                .collect::<std::collections::BTreeSet<_>>()
        };
        assert_eq!(
            ids(shown.as_array().unwrap(), "remote_id"),
            ids(&self.running_machines(), "id"),
            "{shown}"
        );
        assert_eq!(shown.as_array().unwrap().len(), count, "{shown}");
    }
}
