//! A private directory for one run of Borg: its pipes, its SSH key, and the empty tree that a
//! backup is fed through. It is deleted after the run; the leftovers of a crash are deleted at the
//! next start.

use super::{address::Address, pipe};
use mainstay_model::{Error, ErrorCode, Result, Secret};
use std::{
    fs::{self, DirBuilder, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

pub struct RunDirectory {
    path: PathBuf,
    /// The arguments with which ssh logs in; `None` for a local repository.
    pub ssh_args: Option<Vec<String>>,
}

pub fn create_private_dir(path: &Path) -> Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(|e| run_dir_error("making", path, &e))
}

pub fn run_dir_error(action: &str, path: &Path, e: &io::Error) -> Error {
    Error::failed(ErrorCode::BorgRoom, format!("{action} {}: {e}", path.display()))
}

impl RunDirectory {
    /// Creates a directory in `runs_dir`, with the SSH key and `known_hosts` if the repository is
    /// remote.
    pub fn open(
        runs_dir: &Path,
        address: &Address,
        host_key: &str,
        login: Option<&Secret>,
    ) -> Result<RunDirectory> {
        let run_dir = RunDirectory {
            path: runs_dir.join(format!("{:016x}", rand::random::<u64>())),
            ssh_args: address.ssh_args(),
        };
        create_private_dir(&run_dir.working_dir())?;
        if let Some(known_hosts) = address.known_hosts_line(host_key) {
            let key = login.ok_or_else(|| {
                Error::invalid(
                    "ssh_key",
                    "a repository over SSH needs a private key; set one with --ssh-key-file",
                )
            })?;
            run_dir.write("known_hosts", known_hosts.as_bytes())?;
            // ssh refuses a key file that does not end with a newline.
            run_dir.write("key", format!("{}\n", key.reveal().trim()).as_bytes())?;
        }
        Ok(run_dir)
    }

    fn write(&self, name: &str, content: &[u8]) -> Result<()> {
        let path = self.path.join(name);
        let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        opened
            .and_then(|mut file| file.write_all(content))
            .map_err(|e| run_dir_error("writing", &path, &e))
    }

    /// Returns Borg's working directory. The pipes are in its parent, such as `../paths`.
    pub fn working_dir(&self) -> PathBuf {
        self.path.join("tree")
    }

    /// Reads a file that Borg has written as `../<name>`.
    pub fn read(&self, name: &str) -> Result<String> {
        let path = self.path.join(name);
        fs::read_to_string(&path).map_err(|e| run_dir_error("reading", &path, &e))
    }

    /// Creates a named pipe, which Borg can open as `../<name>`.
    pub fn pipe(&self, name: &str) -> Result<PathBuf> {
        let path = self.path.join(name);
        pipe::create(&path, 0o600).map_err(|e| run_dir_error("making", &path, &e))?;
        Ok(path)
    }
}

impl Drop for RunDirectory {
    fn drop(&mut self) {
        if let Err(e) = fs::remove_dir_all(&self.path) {
            tracing::warn!("{} was not deleted: {e}", self.path.display());
        }
    }
}
