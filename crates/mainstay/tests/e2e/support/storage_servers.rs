//! Storage servers for tests: an S3 server behind a proxy that can cut connections, and an OpenSSH
//! server for Borg and SFTP. Both listen on loopback and stop when the test ends.

use crate::support::{Said, said};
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

/// A bucket of moto's S3 server. What it holds is in its memory, so it is the way to it that
/// breaks.
pub struct Bucket {
    server: Moto,
    door: Door,
    secret: PathBuf,
}

impl Bucket {
    pub fn start(dir: &Path) -> Option<Bucket> {
        let server = Moto::start()?;
        server.bucket(BUCKET, false);
        let secret = dir.join("s3-secret");
        std::fs::write(&secret, SECRET).unwrap();
        Some(Bucket { door: Door::open(server.address), server, secret })
    }

    pub fn shut(&self) {
        self.door.shut.store(true, Ordering::SeqCst);
        for stream in self.door.passing.lock().unwrap().drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    pub fn reopen(&self) {
        self.door.shut.store(false, Ordering::SeqCst);
    }

    /// Uploads in parts that were begun and neither ended nor aborted.
    pub fn unfinished_uploads(&self) -> usize {
        self.server.ask("GET", &format!("{BUCKET}?uploads")).matches("<UploadId>").count()
    }

    /// The flags of `storage add` and of `recover`.
    pub fn flags(&self) -> Vec<String> {
        let endpoint = format!("http://{}", self.door.address);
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
        self.door.end();
    }
}

/// Passes bytes on, or, shut, lets nobody in.
struct Door {
    address: SocketAddr,
    shut: Arc<AtomicBool>,
    over: Arc<AtomicBool>,
    passing: Arc<Mutex<Vec<TcpStream>>>,
}

impl Door {
    fn open(to: SocketAddr) -> Door {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let door = Door {
            address: listener.local_addr().unwrap(),
            shut: Arc::default(),
            over: Arc::default(),
            passing: Arc::default(),
        };
        let shut = door.shut.clone();
        let over = door.over.clone();
        let passing = door.passing.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if over.load(Ordering::SeqCst) {
                    return;
                }
                if !shut.load(Ordering::SeqCst)
                    && let Ok(beyond) = TcpStream::connect(to)
                {
                    passing
                        .lock()
                        .unwrap()
                        .extend([stream.try_clone().unwrap(), beyond.try_clone().unwrap()]);
                    pass(stream, beyond);
                }
            }
        });
        door
    }

    fn end(&self) {
        self.over.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(self.address);
    }
}

fn pass(one: TcpStream, other: TcpStream) {
    for (mut from, mut to) in [(one.try_clone().unwrap(), other.try_clone().unwrap()), (other, one)]
    {
        std::thread::spawn(move || {
            let _ = std::io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Both);
            let _ = from.shutdown(Shutdown::Both);
        });
    }
}

/// An OpenSSH server where one key leads to `borg serve`, another to SFTP.
pub struct SshHost(SshServer);

impl SshHost {
    /// `None` where it cannot be had; that is said.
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

    /// What a person puts where a printed command says `SSH_KEY_FILE`.
    pub fn identity(&self, key: &str) -> String {
        format!("{} -o UserKnownHostsFile={}", self.0.file(key), self.0.file("known_hosts"))
    }
}

/// A person's shell, with a home of its own and what they type. They do not wait for ever.
pub fn by_hand(home: &Path, commands: &[String], typed: &str) -> Said {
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
    let _ = child.stdin.take().unwrap().write_all(format!("{typed}\n").as_bytes());
    said(child.wait_with_output().unwrap())
}
