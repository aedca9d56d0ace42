//! The marker file in which the system service records its data directory and that directory's
//! mount point. The file is outside the data directory, so it can be read while the disk is missing.

use crate::data_dir;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The variable with the marker's path, which the systemd unit sets to [`DEFAULT_MARKER`]. It is
/// not a flag, so that the unit can also start an older program.
pub const SERVICE_MARKER: &str = "MAINSTAY_SERVICE_MARKER";
pub const DEFAULT_MARKER: &str = "/etc/mainstay/installation.json";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Marker {
    /// The path as it was given, which may be a link to the disk.
    pub data_dir: PathBuf,
    pub mount_point: PathBuf,
}

/// Returns the marker's path if this process is the service.
pub fn marker_of_service() -> Option<PathBuf> {
    std::env::var_os(SERVICE_MARKER).filter(|path| !path.is_empty()).map(PathBuf::from)
}

pub fn marker_file() -> PathBuf {
    marker_of_service().unwrap_or_else(|| DEFAULT_MARKER.into())
}

pub fn read_marker() -> Option<Marker> {
    serde_json::from_slice(&std::fs::read(marker_file()).ok()?).ok()
}

/// Returns the data directory that a command means: the named one, or else the one that the service
/// of this machine used last.
pub fn local_data_dir(named: Option<&Path>) -> PathBuf {
    named
        .map(PathBuf::from)
        .or_else(|| Some(read_marker()?.data_dir))
        .unwrap_or_else(data_dir::default_path)
}
