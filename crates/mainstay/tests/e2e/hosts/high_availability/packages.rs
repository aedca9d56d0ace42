//! Copies of PostgreSQL 17 and etcd that a test can update, as a package manager would.

use super::Installation;
use crate::support::{
    binary,
    fleet::{FIRST_HOST, Fleet},
    minio::Minio,
    unpacked_dir,
};
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

const COPIED: [&str; 2] = ["etcd", "postgresql17"];
const PROGRAMS: [&str; 2] =
    ["etcd/usr/bin/etcd", "postgresql17/usr/lib/postgresql/17/bin/postgres"];
/// Each node looks for replaced files twice a minute.
const NOTICED_AFTER: Duration = Duration::from_secs(35);

pub(super) struct Packages {
    copies: tempfile::TempDir,
    others: Vec<PathBuf>,
}

impl Packages {
    /// `others` are further engines, which are not copied.
    pub fn copy(others: &[&str]) -> Option<Packages> {
        let find = |names: &[&str]| -> Option<Vec<_>> {
            names.iter().map(|name| unpacked_dir(name)).collect()
        };
        // Files in `/dev/shm`, where tests may have their directories, never count as those of a package.
        let copies = tempfile::tempdir_in("/var/tmp").unwrap();
        fs::set_permissions(&copies, fs::Permissions::from_mode(0o755)).unwrap();
        let copied = Command::new("cp").arg("-a").args(find(&COPIED)?).arg(copies.path()).status();
        assert!(copied.unwrap().success());
        Some(Packages { copies, others: find(others)? })
    }

    pub fn flags(&self) -> Vec<String> {
        let copies = COPIED.map(|name| self.copies.path().join(name));
        let dirs = copies.iter().chain(&self.others);
        dirs.map(|dir| format!("--engine-dir={}", dir.display())).collect()
    }

    /// Replaces the programs, and waits until Mainstay knows that.
    pub fn update(&self) {
        for program in PROGRAMS.map(|program| self.copies.path().join(program)) {
            let new = program.with_extension("new");
            fs::copy(&program, &new).unwrap();
            fs::rename(new, program).unwrap();
        }
        std::thread::sleep(NOTICED_AFTER);
    }

    /// Counts the processes that run a replaced file of etcd, and of PostgreSQL.
    pub fn count_outdated(&self) -> [usize; 2] {
        PROGRAMS.map(|program| {
            let deleted = format!("{} (deleted)", self.copies.path().join(program).display());
            let processes = fs::read_dir("/proc").unwrap().flatten();
            let files = processes.filter_map(|it| fs::read_link(it.path().join("exe")).ok());
            files.filter(|file| *file == Path::new(&deleted)).count()
        })
    }
}

impl Installation {
    /// Starts three hosts without a cluster. The data directory of `b` is below `disk`, if given.
    pub(super) fn with_packages(
        packages: &Packages,
        disk: Option<PathBuf>,
    ) -> Option<Installation> {
        let flags = packages.flags();
        let flags = Vec::from_iter(flags.iter().map(String::as_str));
        let fleet =
            Fleet::start_program(binary(), &flags, &["--endpoint-address", FIRST_HOST], disk)?;
        Some(Installation::new(fleet, Minio::start_at(FIRST_HOST)?))
    }
}
