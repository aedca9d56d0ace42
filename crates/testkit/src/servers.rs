//! Programs that tests of several crates talk to: each a child of the test, on loopback, and gone
//! with it.
#![allow(clippy::disallowed_methods, reason = "tests need real servers")]

use crate::{missing, reserve_port, until};
use mainstay_model::Secret;
use std::{
    fs,
    io::{Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    path::Path,
    process::{Child, Command, Stdio},
};

fn reserve_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, reserve_port(Ipv4Addr::LOCALHOST)).into()
}

/// Waits until the child listens there. `false` if it ends before.
fn listens(child: &mut Child, address: SocketAddr) -> bool {
    until("the server listens", || {
        if child.try_wait().unwrap().is_some() {
            Ok(false)
        } else {
            TcpStream::connect(address).map(|_| true)
        }
    })
}

fn end(child: &mut Child) {
    let _ = child.kill();
    let _ = child.wait();
}

/// One member of etcd, without TLS.
pub struct EtcdServer {
    server: Child,
    _dir: tempfile::TempDir,
    pub address: SocketAddr,
}

impl EtcdServer {
    pub fn start(flags: &[&str]) -> Option<EtcdServer> {
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.deps/etcd/usr/bin/etcd");
        if !program.exists() {
            missing("etcd; scripts/fetch.sh etcd .deps/etcd installs it");
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        let address = reserve_address();
        let clients = format!("http://{address}");
        let peers = format!("http://{}", reserve_address());
        let mut run = Command::new(program);
        run.args([
            "--listen-client-urls",
            &clients,
            "--advertise-client-urls",
            &clients,
            "--listen-peer-urls",
            &peers,
        ]);
        run.args(flags).arg("--data-dir").arg(dir.path());
        let mut server =
            run.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        assert!(listens(&mut server, address), "etcd does not listen at {address}");
        Some(EtcdServer { server, _dir: dir, address })
    }
}

impl Drop for EtcdServer {
    fn drop(&mut self) {
        end(&mut self.server);
    }
}

/// moto's S3 server, which knows versions and object lock and checks no signatures. What it holds
/// is in its memory.
pub struct Moto {
    server: Child,
    pub address: SocketAddr,
}

impl Moto {
    /// `None`, with a line that says so, where it is not installed.
    pub fn start() -> Option<Moto> {
        let program =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.deps/moto/bin/moto_server");
        if !program.exists() {
            missing("S3: no server; scripts/fetch.sh moto .deps/moto installs one");
            return None;
        }
        let address = reserve_address();
        let mut run = Command::new(program);
        run.args(["-H", &address.ip().to_string(), "-p", &address.port().to_string()]);
        let mut server =
            run.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        assert!(listens(&mut server, address), "the S3 server does not listen at {address}");
        Some(Moto { server, address })
    }

    /// The whole answer, with its head.
    pub fn ask(&self, method: &str, path: &str) -> String {
        self.ask_with(method, path, "")
    }

    fn ask_with(&self, method: &str, path: &str, header: &str) -> String {
        let mut stream = TcpStream::connect(self.address).unwrap();
        let signed = "AWS4-HMAC-SHA256 Credential=AK/20260101/us-east-1/s3/aws4_request, SignedHeaders=host, Signature=0";
        let head = format!(
            "{method} /{path} HTTP/1.1\r\nHost: {}\r\nAuthorization: {signed}\r\n{header}Content-Length: 0\r\nConnection: close\r\n\r\n",
            self.address
        );
        stream.write_all(head.as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    pub fn bucket(&self, name: &str, locks: bool) {
        let header = if locks { "x-amz-bucket-object-lock-enabled: true\r\n" } else { "" };
        let made = self.ask_with("PUT", name, header);
        assert!(made.starts_with("HTTP/1.1 200"), "{made}");
    }
}

impl Drop for Moto {
    fn drop(&mut self) {
        end(&mut self.server);
    }
}

/// OpenSSH's server, with a directory of its own for keys and for what clients leave.
pub struct SshServer {
    pub dir: tempfile::TempDir,
    pub address: SocketAddr,
    server: Option<Child>,
}

impl SshServer {
    /// Lets in each key of `users`, to the one command that is named with it or, without, to
    /// anything; `DIR` in it stands for the server's directory. The key `other` exists and is not
    /// let in. `None`, with a line that says so, where OpenSSH is not installed.
    pub fn start(users: &[(&str, &str)]) -> Option<SshServer> {
        if !Path::new("/usr/sbin/sshd").exists() {
            missing("SSH: sshd is not installed");
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("home")).unwrap();
        let mut server = SshServer { dir, address: reserve_address(), server: None };
        for name in ["host", "other"].into_iter().chain(users.iter().map(|(name, _)| *name)) {
            let mut make = Command::new("ssh-keygen");
            make.args(["-q", "-t", "ed25519", "-N", "", "-C", name, "-f"])
                .arg(server.dir.path().join(name));
            assert!(make.status().unwrap().success());
        }
        let line = |(name, command): &(&str, &str)| match *command {
            "" => server.public_key(name) + "\n",
            _ => format!(
                "command=\"{}\",restrict {}\n",
                command.replace("DIR/", &server.file("")),
                server.public_key(name)
            ),
        };
        fs::write(server.file("authorized"), users.iter().map(line).collect::<String>()).unwrap();
        // sshd does not start as root without it.
        let _ = fs::create_dir_all("/run/sshd");
        assert!(
            server.listen(),
            "sshd does not start: {}",
            fs::read_to_string(server.file("log")).unwrap_or_default()
        );
        Some(server)
    }

    /// At the address it had before.
    pub fn listen(&mut self) -> bool {
        // A home without the user's shell profile, which each session would run, and a key exchange
        // that takes no time.
        let config = format!(
            "ListenAddress {1}\nHostKey {0}/host\nAuthorizedKeysFile {0}/authorized\nPidFile none\nStrictModes no\nUsePAM no\n\
             PasswordAuthentication no\nKbdInteractiveAuthentication no\nPermitRootLogin prohibit-password\nMaxStartups 100\n\
             SetEnv HOME={0}/home\nKexAlgorithms curve25519-sha256\nSubsystem sftp internal-sftp -d {0}/home\n",
            self.dir.path().display(),
            self.address
        );
        fs::write(self.file("sshd_config"), config).unwrap();
        let log = fs::File::create(self.file("log")).unwrap();
        let mut run = Command::new("/usr/sbin/sshd");
        let mut child = run
            .args(["-D", "-e", "-f", &self.file("sshd_config")])
            .stdin(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        let listens = listens(&mut child, self.address);
        self.server = listens.then_some(child);
        listens
    }

    /// The server and all connections it has.
    pub fn stop(&mut self) {
        let Some(mut server) = self.server.take() else { return };
        let sessions = children(server.id());
        end(&mut server);
        for pid in
            sessions.into_iter().filter_map(|pid| rustix::process::Pid::from_raw(pid.cast_signed()))
        {
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
        }
    }

    /// Who logs in: a server that is not root's knows nobody else.
    pub fn user() -> String {
        String::from_utf8(Command::new("id").arg("-un").output().unwrap().stdout)
            .unwrap()
            .trim()
            .into()
    }

    pub fn file(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().into()
    }

    pub fn public_key(&self, name: &str) -> String {
        fs::read_to_string(self.file(&format!("{name}.pub"))).unwrap().trim().into()
    }

    pub fn key(&self, name: &str) -> Secret {
        Secret::new(fs::read_to_string(self.file(name)).unwrap())
    }
}

impl Drop for SshServer {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Of a process, at any depth, by what /proc says of parents.
fn children(of: u32) -> Vec<u32> {
    let mut all = Vec::new();
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|n| n.parse::<u32>().ok()) else {
            continue;
        };
        let stat = fs::read_to_string(entry.path().join("stat")).unwrap_or_default();
        let parent = stat
            .rsplit(')')
            .next()
            .and_then(|rest| rest.split_whitespace().nth(1)?.parse::<u32>().ok());
        all.extend(parent.map(|parent| (pid, parent)));
    }
    let mut found = vec![of];
    let mut at = 0;
    while at < found.len() {
        let parent = found[at];
        found.extend(all.iter().filter(|(_, p)| *p == parent).map(|(pid, _)| *pid));
        at += 1;
    }
    found.split_off(1)
}
