//! Keeps Mainstay from starting without its data, as when the disk of the data directory is mounted
//! late.
//!
//! The service notes outside the data directory that it has an installation there, and on which
//! mount point. Nothing else writes that marker, so a temporary data directory leaves nothing
//! behind.

use super::{data_dir, membership};
use mainstay_agent::{DATABASE_FILE, STANDBY_FILE};
use mainstay_cli::{
    output,
    service_marker::{Marker, marker_file, marker_of_service, read_marker},
};
use mainstay_model::{Error, ErrorCode, Result};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

/// The packages look for this text in the log.
const WAITING_LINE: &str = "Mainstay waits for its data:";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Whether the directory has an installation. An unreadable one counts, so that opening it reports
/// the real error.
pub fn has_installation(dir: &Path) -> bool {
    [DATABASE_FILE, STANDBY_FILE].iter().any(|file| dir.join(file).try_exists().unwrap_or(true))
        || membership::has_joined(dir)
}

/// Parses the second column of /etc/fstab or /proc/self/mounts.
fn mount_points(table: &str) -> Vec<PathBuf> {
    let entries = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    let unescape =
        |path: &str| path.replace("\\040", " ").replace("\\011", "\t").replace("\\134", "\\");
    entries
        .filter_map(|line| line.split_whitespace().nth(1))
        .map(|path| PathBuf::from(unescape(path)))
        .collect()
}

fn read_mount_points(file: &str) -> Option<Vec<PathBuf>> {
    std::fs::read(file).ok().map(|bytes| mount_points(&String::from_utf8_lossy(&bytes)))
}

struct DataDiskFacts {
    has_installation: bool,
    /// The mount point in the marker, if the marker is about this directory.
    marked: Option<PathBuf>,
    /// The mount points in /etc/fstab that the directory is on or below.
    expected: Vec<PathBuf>,
    /// The mount points that are mounted now, or `None` if they cannot be read.
    mounted: Option<Vec<PathBuf>>,
}

#[derive(Debug, PartialEq)]
enum MissingData {
    FstabMount(PathBuf),
    MarkedMount(PathBuf),
    Installation,
}

/// Decides what is missing. An installation below a mount point that is not mounted does not count:
/// it is an old copy, or the empty one that the package started with.
fn find_missing(facts: &DataDiskFacts) -> Option<MissingData> {
    // The root, which has no parent, is always mounted.
    let is_missing = |point: &&PathBuf| {
        point.parent().is_some()
            && facts.mounted.as_ref().is_some_and(|mounted| !mounted.contains(point))
    };
    if let Some(point) = facts.expected.iter().find(is_missing) {
        return Some(MissingData::FstabMount(point.clone()));
    }
    if let Some(point) = facts.marked.as_ref().filter(is_missing) {
        return Some(MissingData::MarkedMount(point.clone()));
    }
    (facts.marked.is_some() && !facts.has_installation).then_some(MissingData::Installation)
}

/// Returns why Mainstay must not start in this directory, and what to do.
pub fn explain_missing(dir: &Path) -> Option<String> {
    let given = std::path::absolute(dir).ok()?;
    let real = data_dir::resolve(dir).ok()?;
    let has_installation = has_installation(&real);
    let marker = read_marker().filter(|marker| marker.data_dir == given || marker.data_dir == real);
    // /etc/fstab is ignored if a person starts an existing installation by hand.
    let uses_fstab = !has_installation || marker.is_some() || marker_of_service().is_some();
    let fstab = read_mount_points("/etc/fstab").filter(|_| uses_fstab).unwrap_or_default();
    let mounts_above = fstab.into_iter().filter(|point| {
        point.is_absolute() && (given.starts_with(point) || real.starts_with(point))
    });
    let facts = DataDiskFacts {
        has_installation,
        marked: marker.map(|marker| marker.mount_point),
        expected: mounts_above.filter_map(|point| data_dir::resolve(&point).ok()).collect(),
        mounted: read_mount_points("/proc/self/mounts"),
    };
    find_missing(&facts).map(|missing| describe(&missing, &given))
}

fn describe(missing: &MissingData, dir: &Path) -> String {
    let file = marker_file();
    let dir = dir.display();
    let marker = file.display();
    match missing {
        MissingData::FstabMount(point) => format!(
            "the data directory {dir} is on a disk that /etc/fstab mounts at {}, and that disk is not mounted. Mount it; if the disk is \
             gone for good, remove its line from /etc/fstab",
            point.display()
        ),
        MissingData::MarkedMount(point) => format!(
            "the data directory {dir} was on a disk at {}, and that disk is not mounted. Mount it; to go on without the disk, with what \
             is in the directory now, delete {marker}",
            point.display()
        ),
        MissingData::Installation => format!(
            "the data directory {dir} had an installation of Mainstay, and its {DATABASE_FILE} is missing now. Mount the right disk, or use \
             `mainstay recover --control-plane`; to start an empty installation, delete {marker}"
        ),
    }
}

/// Waits until the data is there if this is the service; other starts fail at once. It holds no
/// lock meanwhile, so that `mainstay recover` can restore the data.
pub(crate) async fn wait(dir: &Path) -> Result<()> {
    let mut printed = None;
    while let Some(reason) = explain_missing(dir) {
        if marker_of_service().is_none() {
            return Err(Error::conflict(ErrorCode::DataDirLost, reason));
        }
        if printed.as_ref() != Some(&reason) {
            let _ = output::write(&format!("{WAITING_LINE} {reason}"));
            printed = Some(reason);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Writes the marker if this is the service and the directory has an installation. A failure is
/// only logged, so that it keeps no database from starting.
pub fn update_marker(dir: &Path) {
    let Some(file) = marker_of_service().filter(|_| has_installation(dir)) else { return };
    if let Err(e) = write_marker(&file, dir) {
        tracing::warn!(
            "{} could not be written, so only /etc/fstab tells Mainstay to wait for its disk: {e}",
            file.display()
        );
    }
}

fn write_marker(file: &Path, dir: &Path) -> Result<()> {
    let real = dir.canonicalize()?;
    let mounted = read_mount_points("/proc/self/mounts").unwrap_or_default();
    let deepest = mounted
        .into_iter()
        .filter(|point| real.starts_with(point))
        .max_by_key(|point| point.components().count());
    let marker = Marker {
        data_dir: std::path::absolute(dir)?,
        mount_point: deepest.unwrap_or_else(|| "/".into()),
    };
    if read_marker().as_ref() == Some(&marker) {
        return Ok(());
    }
    file.parent().map(std::fs::create_dir_all).transpose()?;
    data_dir::write_secret(file, &serde_json::to_vec(&marker).map_err(Error::internal)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_cli::service_marker::{DEFAULT_MARKER, SERVICE_MARKER};

    #[test]
    fn mainstay_starts_only_where_no_data_is_missing() {
        let paths = |paths: &[&str]| paths.iter().map(PathBuf::from).collect::<Vec<_>>();
        for (has_installation, marked, expected, mounted, missing) in [
            (false, None, vec!["/"], vec![], None),
            (
                false,
                None,
                vec!["/", "/srv"],
                vec!["/"],
                Some(MissingData::FstabMount("/srv".into())),
            ),
            (false, None, vec!["/srv"], vec!["/", "/srv"], None),
            (
                true,
                Some("/"),
                vec!["/srv"],
                vec!["/"],
                Some(MissingData::FstabMount("/srv".into())),
            ),
            (true, Some("/srv"), vec![], vec!["/"], Some(MissingData::MarkedMount("/srv".into()))),
            (false, Some("/srv"), vec![], vec!["/", "/srv"], Some(MissingData::Installation)),
            // The data was moved to a disk of its own.
            (true, Some("/"), vec![], vec!["/", "/srv"], None),
        ] {
            let facts = DataDiskFacts {
                has_installation,
                marked: marked.map(PathBuf::from),
                expected: paths(&expected),
                mounted: Some(paths(&mounted)),
            };
            assert_eq!(
                find_missing(&facts),
                missing,
                "{has_installation} {marked:?} {expected:?} {mounted:?}"
            );
        }
    }

    #[test]
    fn fstab_is_read_without_its_comments() {
        let fstab = " # /dev/vda /old ext4\n\nUUID=1\t/my\\040disk/ ext4 nofail 0 0\n";
        assert_eq!(mount_points(fstab), [PathBuf::from("/my disk")]);
    }

    #[test]
    fn packages_know_the_marker_and_the_line_that_says_it_waits() {
        assert!(
            include_str!("../../../../packaging/mainstay.service")
                .contains(&format!("{SERVICE_MARKER}={DEFAULT_MARKER}"))
        );
        assert!(include_str!("../../../../packaging/deb/postrm").contains(DEFAULT_MARKER));
        assert!(include_str!("../../../../packaging/install.sh").contains(DEFAULT_MARKER));
        assert!(include_str!("../../../../packaging/started.sh").contains(WAITING_LINE));
    }
}
