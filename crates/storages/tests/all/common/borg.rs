//! Borg repositories for tests, in a temporary directory or behind a private sshd.

use super::{OWN_PASSWORD, RECOVERY_PASSWORD};
use mainstay_drivers::{engine::Chunking, storage::*};
use mainstay_model::{ClusterId, ProjectId, Secret, StorageId};
use mainstay_storages::{Borg, OpenStorages};
use mainstay_testkit::servers::SshServer;
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Output},
};

#[expect(clippy::disallowed_methods, reason = "the tests compare with the real programs")]
pub fn command(program: &str) -> Command {
    Command::new(program)
}

pub fn is_installed(program: &str) -> bool {
    let is_found = ["/usr/local/bin", "/usr/bin", "/bin", "/usr/sbin"]
        .iter()
        .any(|dir| Path::new(dir).join(program).exists());
    if !is_found {
        mainstay_testkit::missing(&format!("Borg: {program} is not installed"));
    }
    is_found
}

pub fn output_text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// Returns a `Borg` as an agent has it, with its runtime and its caches in `dir`.
pub fn borg_runner(dir: &Path) -> Borg {
    let runtime = (mainstay_runtimes::all()[0].open)(dir.join("runtime")).unwrap();
    Borg::new(runtime, dir.join("borg"))
}

pub fn storages(dir: &Path) -> OpenStorages {
    OpenStorages::new().with_borg(borg_runner(dir))
}

pub fn reference_to(
    location: BorgLocation,
    secret: Option<Secret>,
    chunking: Chunking,
) -> RepositoryRef {
    RepositoryRef {
        storage: StorageSpec {
            id: StorageId::new(),
            name: "far".into(),
            place: StorageLocation::Borg(location),
            secret,
            limits: Default::default(),
            edition: 1,
            holds_backups: false,
        },
        project: ProjectId::new(),
        cluster: ClusterId::new(),
        chunking,
        keys: RepositoryKeys { own: Secret::new(OWN_PASSWORD), recovery: vec![] },
    }
}

/// Adds a recovery key. Only tests about keys do so, as its key repository costs five more runs of
/// Borg.
pub fn with_recovery(reference: RepositoryRef) -> RepositoryRef {
    let keys = RepositoryKeys { recovery: vec![Secret::new(RECOVERY_PASSWORD)], ..reference.keys };
    RepositoryRef { keys, ..reference }
}

pub fn in_directory(path: &Path, chunking: Chunking) -> RepositoryRef {
    reference_to(
        BorgLocation { repository: path.to_str().unwrap().into(), host_key: None },
        None,
        chunking,
    )
}

pub fn repository_dir(reference: &RepositoryRef) -> PathBuf {
    let StorageLocation::Borg(location) = &reference.storage.place else {
        panic!("no Borg repository")
    };
    Path::new(&location.repository)
        .join(reference.project.as_str())
        .join(reference.cluster.as_str())
}

/// Runs `borg` as a user would, with separate caches.
pub fn run_borg(dir: &Path, args: &[&str]) -> Output {
    let mut borg = command("borg");
    borg.args(args)
        .env("BORG_BASE_DIR", dir.join("person"))
        .env("BORG_PASSPHRASE", OWN_PASSWORD)
        .env("BORG_RELOCATED_REPO_ACCESS_IS_OK", "yes");
    borg.env("BORG_SELFTEST", "disabled");
    borg.output().unwrap()
}

/// An OpenSSH server on which the key `user` can run `borg serve` below `repositories`.
pub struct Sshd(SshServer);

impl std::ops::Deref for Sshd {
    type Target = SshServer;
    fn deref(&self) -> &SshServer {
        &self.0
    }
}

impl Sshd {
    pub fn start(append_only: bool) -> Option<Sshd> {
        if !is_installed("ssh") || !is_installed("borg") {
            return None;
        }
        let flag = if append_only { " --append-only" } else { "" };
        SshServer::start(&[(
            "user",
            &format!("BORG_SELFTEST=disabled borg serve --restrict-to-path DIR/repositories{flag}"),
        )])
        .map(Sshd)
    }

    pub fn location(&self, host_key: &str) -> BorgLocation {
        BorgLocation {
            repository: format!(
                "ssh://{}@{}{}",
                SshServer::user(),
                self.address,
                self.file("repositories")
            ),
            host_key: Some(self.public_key(host_key)),
        }
    }

    pub fn reference(&self, chunking: Chunking) -> RepositoryRef {
        reference_to(self.location("host"), Some(self.key("user")), chunking)
    }
}

/// Returns the pid and the command line of each process whose command line contains `part`.
pub fn processes_with(part: &str) -> Vec<(i32, String)> {
    let mut processes = Vec::new();
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|n| n.parse().ok()) else { continue };
        let line = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line).replace('\0', " ");
        if line.contains(part) {
            processes.push((pid, line));
        }
    }
    processes
}

pub fn mode_of(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o7777
}
