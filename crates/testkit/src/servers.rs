//! Real servers that the tests of several crates use. Each is a child process that listens on
//! loopback and is killed when its value is dropped.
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

/// Waits until the child listens at `address`. Returns `false` if it exits first.
fn wait_until_listening(child: &mut Child, address: SocketAddr) -> bool {
    until("the server listens", || {
        if child.try_wait().unwrap().is_some() {
            Ok(false)
        } else {
            TcpStream::connect(address).map(|_| true)
        }
    })
}

fn kill_and_wait(child: &mut Child) {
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
    /// Starts the server with these extra flags. If etcd is not installed, it is reported as
    /// missing and `None` is returned.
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
        let mut command = Command::new(program);
        command.args([
            "--listen-client-urls",
            &clients,
            "--advertise-client-urls",
            &clients,
            "--listen-peer-urls",
            &peers,
        ]);
        command.args(flags).arg("--data-dir").arg(dir.path());
        let mut server = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        assert!(wait_until_listening(&mut server, address), "etcd does not listen at {address}");
        Some(EtcdServer { server, _dir: dir, address })
    }
}

impl Drop for EtcdServer {
    fn drop(&mut self) {
        kill_and_wait(&mut self.server);
    }
}

/// The S3 server of moto. It supports versioning and object lock, checks no signatures, and keeps
/// its objects in memory.
pub struct Moto {
    server: Child,
    pub address: SocketAddr,
}

impl Moto {
    /// Starts the server. If moto is not installed, it is reported as missing and `None` is
    /// returned.
    pub fn start() -> Option<Moto> {
        let program =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.deps/moto/bin/moto_server");
        if !program.exists() {
            missing("S3: no server; scripts/fetch.sh moto .deps/moto installs one");
            return None;
        }
        let address = reserve_address();
        let mut command = Command::new(program);
        command.args(["-H", &address.ip().to_string(), "-p", &address.port().to_string()]);
        let mut server = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        assert!(
            wait_until_listening(&mut server, address),
            "the S3 server does not listen at {address}"
        );
        Some(Moto { server, address })
    }

    /// Sends a request without a body, and returns the whole response with its headers.
    pub fn request(&self, method: &str, path: &str) -> String {
        self.request_with_header(method, path, "")
    }

    fn request_with_header(&self, method: &str, path: &str, header: &str) -> String {
        let mut stream = TcpStream::connect(self.address).unwrap();
        let signed = "AWS4-HMAC-SHA256 Credential=AK/20260101/us-east-1/s3/aws4_request, SignedHeaders=host, Signature=0";
        let head = format!(
            "{method} /{path} HTTP/1.1\r\nHost: {}\r\nAuthorization: {signed}\r\n{header}Content-Length: 0\r\nConnection: close\r\n\r\n",
            self.address
        );
        stream.write_all(head.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    }

    /// Creates a bucket, with object lock if `locks` is set.
    pub fn bucket(&self, name: &str, locks: bool) {
        let header = if locks { "x-amz-bucket-object-lock-enabled: true\r\n" } else { "" };
        let response = self.request_with_header("PUT", name, header);
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    }
}

impl Drop for Moto {
    fn drop(&mut self) {
        kill_and_wait(&mut self.server);
    }
}

/// An OpenSSH server, with a temporary directory for its keys and for the clients' files.
pub struct SshServer {
    pub dir: tempfile::TempDir,
    pub address: SocketAddr,
    server: Option<Child>,
}

impl SshServer {
    /// Generates and authorizes a key for each `(name, command)` in `users`. A command that is not
    /// empty is forced, and `DIR` in it stands for the server's directory. The key `other` is
    /// generated but not authorized. If OpenSSH is not installed, it is reported as missing and
    /// `None` is returned.
    pub fn start(users: &[(&str, &str)]) -> Option<SshServer> {
        if !Path::new("/usr/sbin/sshd").exists() {
            missing("SSH: sshd is not installed");
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("home")).unwrap();
        let mut server = SshServer { dir, address: reserve_address(), server: None };
        for name in ["host", "other"].into_iter().chain(users.iter().map(|(name, _)| *name)) {
            let mut keygen = Command::new("ssh-keygen");
            keygen
                .args(["-q", "-t", "ed25519", "-N", "", "-C", name, "-f"])
                .arg(server.dir.path().join(name));
            assert!(keygen.status().unwrap().success());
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

    /// Starts `sshd`, always at the same address, and returns whether it listens.
    pub fn listen(&mut self) -> bool {
        // An empty home keeps the user's shell profile out of each session. The key exchange is a
        // fast one.
        let config = format!(
            "ListenAddress {1}\nHostKey {0}/host\nAuthorizedKeysFile {0}/authorized\nPidFile none\nStrictModes no\nUsePAM no\n\
             PasswordAuthentication no\nKbdInteractiveAuthentication no\nPermitRootLogin prohibit-password\nMaxStartups 100\n\
             SetEnv HOME={0}/home\nKexAlgorithms curve25519-sha256\nSubsystem sftp internal-sftp -d {0}/home\n",
            self.dir.path().display(),
            self.address
        );
        fs::write(self.file("sshd_config"), config).unwrap();
        let log = fs::File::create(self.file("log")).unwrap();
        let mut command = Command::new("/usr/sbin/sshd");
        let mut child = command
            .args(["-D", "-e", "-f", &self.file("sshd_config")])
            .stdin(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        let is_listening = wait_until_listening(&mut child, self.address);
        self.server = is_listening.then_some(child);
        is_listening
    }

    /// Kills the server and all its sessions.
    pub fn stop(&mut self) {
        let Some(mut server) = self.server.take() else { return };
        let sessions = descendants(server.id());
        kill_and_wait(&mut server);
        for pid in
            sessions.into_iter().filter_map(|pid| rustix::process::Pid::from_raw(pid.cast_signed()))
        {
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
        }
    }

    /// Returns the user who runs the tests. Without root, `sshd` cannot log in any other user.
    pub fn user() -> String {
        String::from_utf8(Command::new("id").arg("-un").output().unwrap().stdout)
            .unwrap()
            .trim()
            .into()
    }

    /// Returns the path of a file in the server's directory.
    pub fn file(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().into()
    }

    pub fn public_key(&self, name: &str) -> String {
        fs::read_to_string(self.file(&format!("{name}.pub"))).unwrap().trim().into()
    }

    /// Returns the private key `name`.
    pub fn key(&self, name: &str) -> Secret {
        Secret::new(fs::read_to_string(self.file(name)).unwrap())
    }
}

impl Drop for SshServer {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Returns the IDs of all descendants of a process, from `/proc`.
fn descendants(root: u32) -> Vec<u32> {
    let mut parents = Vec::new();
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|n| n.parse::<u32>().ok()) else {
            continue;
        };
        let stat = fs::read_to_string(entry.path().join("stat")).unwrap_or_default();
        // The line is `pid (name) state parent ...`, and the name may contain spaces.
        let parent = stat
            .rsplit(')')
            .next()
            .and_then(|rest| rest.split_whitespace().nth(1)?.parse::<u32>().ok());
        parents.extend(parent.map(|parent| (pid, parent)));
    }
    let mut found = vec![root];
    let mut index = 0;
    while index < found.len() {
        let parent = found[index];
        found.extend(parents.iter().filter(|(_, p)| *p == parent).map(|(pid, _)| *pid));
        index += 1;
    }
    found.split_off(1)
}
