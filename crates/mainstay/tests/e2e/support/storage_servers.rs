//! Storage servers for tests: an S3 server behind a proxy that can cut connections, and an OpenSSH
//! server for Borg and SFTP. Both listen on loopback and stop when the test ends.

use crate::support::{CommandOutput, decode_output};
use mainstay_testkit::servers::{Moto, SshServer};
use std::{
    io::Write,
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

pub const ACCESS: &str = "AKIAEXAMPLE";
pub const SECRET: &str = "a/secret+access=key-of-the-end-to-end-suite";
const BUCKET: &str = "backups";

/// A bucket on moto's S3 server. The server keeps its objects in memory, so an outage is simulated
/// by a proxy in front of it.
pub struct Bucket {
    server: Moto,
    proxy: Proxy,
    secret: PathBuf,
}

impl Bucket {
    pub fn start(dir: &Path) -> Option<Bucket> {
        let server = Moto::start()?;
        server.bucket(BUCKET, false);
        let secret = dir.join("s3-secret");
        std::fs::write(&secret, SECRET).unwrap();
        Some(Bucket { proxy: Proxy::start(server.address), server, secret })
    }

    /// Cuts all connections, and closes new ones until [`Bucket::unblock`].
    pub fn block(&self) {
        self.proxy.is_blocked.store(true, Ordering::SeqCst);
        for stream in self.proxy.connections.lock().unwrap().drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    pub fn unblock(&self) {
        self.proxy.is_blocked.store(false, Ordering::SeqCst);
    }

    /// Returns the number of multipart uploads that were neither completed nor aborted.
    pub fn unfinished_uploads(&self) -> usize {
        self.server.request("GET", &format!("{BUCKET}?uploads")).matches("<UploadId>").count()
    }

    /// Returns the flags of `storage add` and of `recover`.
    pub fn flags(&self) -> Vec<String> {
        let endpoint = format!("http://{}", self.proxy.address);
        let secret = self.secret.display().to_string();
        [
            "--kind",
            "s3",
            "--endpoint",
            &endpoint,
            "--bucket",
            BUCKET,
            "--prefix",
            "deep/er",
            "--path-style",
            "on",
        ]
        .into_iter()
        .chain(["--access-key", ACCESS, "--secret-key-file", &secret])
        .map(String::from)
        .collect()
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        self.proxy.stop();
    }
}

/// A TCP proxy that closes every new connection while it is blocked.
struct Proxy {
    address: SocketAddr,
    is_blocked: Arc<AtomicBool>,
    is_stopped: Arc<AtomicBool>,
    connections: Arc<Mutex<Vec<TcpStream>>>,
}

impl Proxy {
    fn start(target: SocketAddr) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Proxy {
            address: listener.local_addr().unwrap(),
            is_blocked: Arc::default(),
            is_stopped: Arc::default(),
            connections: Arc::default(),
        };
        let is_blocked = proxy.is_blocked.clone();
        let is_stopped = proxy.is_stopped.clone();
        let connections = proxy.connections.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if is_stopped.load(Ordering::SeqCst) {
                    return;
                }
                if !is_blocked.load(Ordering::SeqCst)
                    && let Ok(upstream) = TcpStream::connect(target)
                {
                    connections
                        .lock()
                        .unwrap()
                        .extend([stream.try_clone().unwrap(), upstream.try_clone().unwrap()]);
                    forward(stream, upstream);
                }
            }
        });
        proxy
    }

    fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(self.address);
    }
}

/// Copies bytes in both directions until one side closes.
fn forward(client: TcpStream, upstream: TcpStream) {
    for (mut from, mut to) in
        [(client.try_clone().unwrap(), upstream.try_clone().unwrap()), (upstream, client)]
    {
        std::thread::spawn(move || {
            let _ = std::io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Both);
            let _ = from.shutdown(Shutdown::Both);
        });
    }
}

/// An OpenSSH server with one key for `borg serve` and another for SFTP.
pub struct SshHost(SshServer);

impl SshHost {
    /// Starts the server. If Borg or OpenSSH is not installed, it is reported as missing and `None`
    /// is returned.
    pub fn start() -> Option<SshHost> {
        if !Path::new("/usr/bin/borg").exists() {
            mainstay_testkit::missing("Borg over ssh: no borg on this machine");
            return None;
        }
        let server = SshServer::start(&[
            ("borg", "BORG_SELFTEST=disabled borg serve --restrict-to-path DIR/vault"),
            ("sftp", "internal-sftp"),
        ])?;
        let known =
            format!("[127.0.0.1]:{} {}\n", server.address.port(), server.public_key("host"));
        std::fs::write(server.file("known_hosts"), known).unwrap();
        Some(SshHost(server))
    }

    pub fn stop(&mut self) {
        self.0.stop();
    }

    pub fn listen(&mut self) -> bool {
        self.0.listen()
    }

    pub fn borg_flags(&self) -> Vec<String> {
        let server = &self.0;
        let repository =
            format!("ssh://{}@{}{}", SshServer::user(), server.address, server.file("vault"));
        [
            "--kind",
            "borg",
            "--repository",
            &repository,
            "--host-key",
            &server.public_key("host"),
            "--ssh-key-file",
            &server.file("borg"),
        ]
        .map(String::from)
        .to_vec()
    }

    pub fn sftp_flags(&self) -> Vec<String> {
        let server = &self.0;
        let port = server.address.port().to_string();
        let path = server.file("attic");
        [
            "--kind",
            "sftp",
            "--host",
            "127.0.0.1",
            "--port",
            &port,
            "--user",
            &SshServer::user(),
            "--path",
            &path,
        ]
        .into_iter()
        .chain(["--host-key", &server.public_key("host"), "--ssh-key-file", &server.file("sftp")])
        .map(String::from)
        .collect()
    }

    /// Returns the text that replaces `SSH_KEY_FILE` in a printed command.
    pub fn identity(&self, key: &str) -> String {
        format!("{} -o UserKnownHostsFile={}", self.0.file(key), self.0.file("known_hosts"))
    }
}

/// Runs commands in a shell as a user would, with its own home, `input` on standard input, and a
/// timeout of five minutes.
pub fn run_in_shell(home: &Path, commands: &[String], input: &str) -> CommandOutput {
    std::fs::create_dir_all(home).unwrap();
    let mut shell = Command::new("timeout");
    shell
        .args(["300", "bash", "-e", "-c", &commands.join("\n")])
        .current_dir(home)
        .env("HOME", home)
        .env("BORG_BASE_DIR", home);
    for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "RESTIC_PASSWORD", "BORG_PASSPHRASE"]
    {
        shell.env_remove(name);
    }
    let mut child =
        shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let _ = child.stdin.take().unwrap().write_all(format!("{input}\n").as_bytes());
    decode_output(child.wait_with_output().unwrap())
}
