//! A Mainstay in the network of the mock cloud in `tests/cloud`, which has no way out. The test's
//! thread is there too.

use crate::support::{Mainstay, Said, binary, clients::project, said};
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

pub const FIRST: &str = "203.0.113.1";

struct Mock {
    process: Child,
    outside: File,
    dir: tempfile::TempDir,
}

impl Drop for Mock {
    fn drop(&mut self) {
        drop(self.process.stdin.take());
        let _ = self.process.wait();
        let _ = move_into_link_name_space(self.outside.as_fd(), Some(LinkNameSpaceType::Network));
        self.dir.disable_cleanup(std::thread::panicking());
    }
}

pub struct Cloud {
    pub m: Mainstay,
    kind: &'static str,
    facts: Value,
    _mock: Mock,
}

pub fn http(url: &str, token: &str, body: Option<&Value>) -> Option<Value> {
    let (authority, path) = url.strip_prefix("http://")?.split_once('/')?;
    let mut stream = TcpStream::connect(authority).ok()?;
    let mut reply = String::new();
    let (method, body) = body.map_or(("GET", String::new()), |body| ("POST", body.to_string()));
    let head = format!(
        "Host: {authority}\r\nAuthorization: Bearer {token}\r\nContent-Length: {}\r\nConnection: close",
        body.len()
    );
    stream
        .write_all(format!("{method} /{path} HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes())
        .ok()?;
    stream.read_to_string(&mut reply).ok()?;
    serde_json::from_str(reply.split_once("\r\n\r\n")?.1).ok()
}

#[track_caller]
pub fn refused(said: Said, texts: &[&str]) {
    assert!(said.code != 0, "{texts:?}: {said:?}");
    assert!(texts.iter().all(|text| said.err.contains(text)), "{texts:?}: {said:?}");
}

impl Cloud {
    /// Without `has_program`, Mainstay is uploaded to each machine.
    pub fn start(kind: &'static str, has_program: bool, flags: &[&str]) -> Option<Cloud> {
        if !rustix::process::geteuid().is_root()
            || ["/usr/bin/sudo", "/usr/sbin/nft"].iter().any(|program| !Path::new(program).exists())
        {
            mainstay_testkit::skipped("the mock cloud needs root, sudo and nftables");
            return None;
        }
        // Without it, Mainstay would install this machine's package.
        let etcd = project()
            .join(".deps/etcd")
            .canonicalize()
            .expect("scripts/setup.sh test unpacks etcd");
        let dir = tempfile::Builder::new()
            .permissions(std::fs::Permissions::from_mode(0o755))
            .tempdir()
            .unwrap();
        let mut command = Command::new("python3");
        command
            .arg(project().join("tests/cloud/cloud.py"))
            .args(["--kind", kind, "--dir"])
            .arg(dir.path());
        command
            .args(has_program.then_some(["--program", binary()]).into_iter().flatten())
            .env("MAINSTAY_ENGINE_DIRS", &etcd);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let mock = Mock { process, outside: File::open("/proc/thread-self/ns/net").unwrap(), dir };
        let facts: Value = serde_json::from_str(&line).expect("the mock has started");
        let inside = File::open(facts["namespace"].as_str().unwrap()).unwrap();
        move_into_link_name_space(inside.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        Some(Cloud {
            m: Mainstay::start_with(&[&["--engine-dir", etcd.to_str().unwrap()], flags].concat()),
            kind,
            facts,
            _mock: mock,
        })
    }

    /// With the provider `cloud`.
    pub fn with_provider(kind: &'static str, flags: &[&str]) -> Option<Cloud> {
        let cloud = Cloud::start(kind, true, &[&["--host-address", FIRST], flags].concat())?;
        let added = cloud.add_provider("token");
        assert_eq!(added.code, 0, "{added:?}");
        Some(cloud)
    }

    pub fn fact(&self, name: &str) -> &str {
        self.facts[name].as_str().unwrap_or_default()
    }

    pub fn is_described(&self) -> bool {
        self.facts["described"] == true
    }

    /// The flags for one of the mock's tokens.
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

    pub fn add_provider(&self, token: &str) -> Said {
        let image = Some(self.fact("image"))
            .filter(|image| !image.is_empty())
            .map(|image| format!("--image {image}"))
            .unwrap_or_default();
        self.say(&format!(
            "provider add cloud --kind {} --endpoint {} {} {image}",
            self.kind,
            self.fact("endpoint"),
            self.credentials(token)
        ))
    }

    /// The flags for a new machine.
    pub fn order(&self) -> String {
        format!("--provider cloud --region {} --plan {}", self.fact("region"), self.fact("plan"))
    }

    /// Without the keys and known hosts of whoever runs the tests.
    pub fn say(&self, line: &str) -> Said {
        said(
            self.m
                .command(&line.split_whitespace().collect::<Vec<_>>())
                .env("HOME", &self.m.dir)
                .args(["--output", "json"])
                .output()
                .unwrap(),
        )
    }

    #[track_caller]
    pub fn cli(&self, line: &str) -> Value {
        let said = self.say(line);
        assert_eq!(said.code, 0, "{line}: {said:?}\n{}", self.m.log());
        if said.out.trim().is_empty() { Value::Null } else { said.json() }
    }

    pub fn control(&self, call: &str, body: Value) -> Value {
        http(&format!("{}/{call}", self.fact("control")), "", Some(&body)).unwrap()
    }

    pub fn state(&self) -> Value {
        http(&format!("{}/state", self.fact("control")), "", None).unwrap()
    }

    /// Those that Mainstay has created, and that are not gone.
    pub fn running(&self) -> Vec<Value> {
        self.state()["machines"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|m| m["is_bystander"] == false && m["gone"] == false)
            .cloned()
            .collect()
    }

    /// So many machines run, Mainstay shows exactly those, and no request was wrong.
    #[track_caller]
    pub fn has(&self, count: usize) {
        let state = self.state();
        let shown = self.cli("provider machines");
        assert_eq!((&state["violations"], &state["touched_bystanders"]), (&json!([]), &json!([])));
        let ids = |all: &[Value], field: &str| {
            all.iter()
                .map(|m| m[field].to_string().replace('"', ""))
                .collect::<std::collections::BTreeSet<_>>()
        };
        assert_eq!(
            ids(shown.as_array().unwrap(), "remote_id"),
            ids(&self.running(), "id"),
            "{shown}"
        );
        assert_eq!(shown.as_array().unwrap().len(), count, "{shown}");
    }
}
