//! The parts of the data directory that both the command line and the server use.

use mainstay_client::LeaderRoute;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use std::{
    fs::{File, OpenOptions},
    io::Write,
    net::IpAddr,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

/// The file that a host has if it can run the control plane as a standby. The agent writes it.
pub const STANDBY: &str = "agent/standby.json";

/// Returns `$XDG_DATA_HOME/mainstay`, or `/var/lib/mainstay` for root.
pub fn default_path() -> PathBuf {
    if rustix::process::geteuid().is_root() {
        return "/var/lib/mainstay".into();
    }
    let home = || {
        PathBuf::from(std::env::var_os("HOME").unwrap_or_else(|| "/".into())).join(".local/share")
    };
    std::env::var_os("XDG_DATA_HOME")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute())
        .unwrap_or_else(home)
        .join("mainstay")
}

pub fn membership_file(data_dir: &Path) -> PathBuf {
    data_dir.join("agent/membership.json")
}

/// Whether this machine has joined an installation as one of its hosts.
pub fn has_joined(data_dir: &Path) -> bool {
    membership_file(data_dir).exists()
}

/// Reads what the command line on a joined host needs to reach the leading host.
pub(crate) fn leader_route(data_dir: &Path) -> Result<LeaderRoute> {
    let read = |name: &str| {
        let file = data_dir.join("agent/identity").join(name);
        std::fs::read(&file).map_err(|e| Error::from(e).context(file.display()))
    };
    let identity = [read("chain.pem")?, read("key.pem")?].join(&b'\n');
    let data_dir = data_dir.to_owned();
    let find_address = Box::new(move || leader_address(&data_dir));
    Ok(LeaderRoute { identity, ca: read("ca.pem")?, find_address })
}

/// Returns the address that the control plane last gave the agent, or else the one that it joined.
fn leader_address(data_dir: &Path) -> Option<IpAddr> {
    let read = |file: PathBuf, pointer: &str| {
        let json: serde_json::Value = serde_json::from_slice(&std::fs::read(file).ok()?).ok()?;
        json.pointer(pointer)?.as_str()?.parse().ok()
    };
    read(data_dir.join("agent/lead/setup.json"), "/coordination/first")
        .or_else(|| read(membership_file(data_dir), "/first_host"))
}

/// Writes a file atomically. It has the mode 0600 from its creation.
pub fn write_secret(path: &Path, content: &[u8]) -> Result<()> {
    // The directory may be the user's, so the temporary name must not be that of another file.
    let tmp = path.with_added_extension("mainstay-new");
    let _ = std::fs::remove_file(&tmp);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&tmp)?;
    file.write_all(content)?;
    file.sync_all()?;
    std::fs::rename(&tmp, path)?;
    let parent = path.parent().ok_or_else(|| {
        Error::new(ErrorKind::Internal, ErrorCode::Internal, "a file without a directory")
    })?;
    File::open(parent)?.sync_all()?;
    Ok(())
}
