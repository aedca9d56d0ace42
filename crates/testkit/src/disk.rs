//! A loop-mounted file system for one test, for behaviour that needs a real file system.

#![allow(
    clippy::disallowed_methods,
    reason = "a test's disk is made by the tools a person would use"
)]

use std::{
    io::Write,
    path::{Path, PathBuf},
    process::Command,
};

/// A file system that is mounted at [`Disk::path`] until the value is dropped.
pub struct Disk {
    dir: tempfile::TempDir,
}

impl Disk {
    /// Creates and mounts a file system of the `mkfs` type `kind`. If this machine cannot mount
    /// one, the test is reported as skipped and `None` is returned.
    pub fn mount(kind: &str, mebibytes: u64) -> Option<Disk> {
        let options: &[&str] = if kind == "ext4" { &["-q", "-F"] } else { &["-q"] };
        Disk::mount_with(kind, mebibytes, options, None)
    }

    /// Mounts a thin volume, which has less space than it reports; see [`Disk::use_up_room`]. It
    /// has no journal, whose failure would make it read-only, so only `fsync` reports a lost write.
    pub fn thin(mebibytes: u64, room_mebibytes: u64) -> Option<Disk> {
        Disk::mount_with(
            "ext4",
            mebibytes,
            &["-q", "-F", "-O", "^has_journal", "-e", "continue"],
            Some(room_mebibytes),
        )
    }

    /// Fills the backing store of a thin disk. New data is still accepted, and fails on writeback.
    pub fn use_up_room(&self) {
        let mut filler =
            std::fs::File::create(self.backing_dir().join("filler")).expect("the disk is thin");
        while filler.write_all(&[1; 4096]).is_ok() {}
    }

    /// Returns the directory that holds the image file.
    fn backing_dir(&self) -> PathBuf {
        self.dir.path().join("below")
    }

    /// Creates an image file, formats it with the `mkfs` options `options`, and mounts it. With
    /// `room_mebibytes`, the sparse image is on a tmpfs of that size, which makes the disk thin.
    fn mount_with(
        kind: &str,
        mebibytes: u64,
        options: &[&str],
        room_mebibytes: Option<u64>,
    ) -> Option<Disk> {
        if !is_root() {
            return skipped(kind, "only root may mount");
        }
        let disk = Disk { dir: tempfile::tempdir().ok()? };
        std::fs::create_dir(disk.backing_dir()).ok()?;
        if let Some(room) = room_mebibytes
            && let Err(reason) = run(Command::new("mount")
                .args(["-t", "tmpfs", "-o", &format!("size={room}m"), "tmpfs"])
                .arg(disk.backing_dir()))
        {
            return skipped(kind, &reason);
        }
        let image = disk.backing_dir().join("image");
        let created = std::fs::File::create(&image).and_then(|f| f.set_len(mebibytes << 20));
        if let Err(e) = created.and_then(|()| std::fs::create_dir(disk.path())) {
            return skipped(kind, &e.to_string());
        }
        if let Err(reason) =
            run(Command::new(format!("/sbin/mkfs.{kind}")).args(options).arg(&image))
        {
            return skipped(kind, &format!("scripts/setup.sh test installs mkfs.{kind}: {reason}"));
        }
        match run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(disk.path())) {
            Ok(()) => Some(disk),
            Err(reason) => skipped(kind, &reason),
        }
    }

    pub fn path(&self) -> PathBuf {
        self.dir.path().join("m")
    }

    /// Syncs the file system, and returns its free bytes.
    pub fn free(&self) -> u64 {
        let _ = run(Command::new("sync").arg("-f").arg(self.path()));
        let output = Command::new("df").args(["--output=avail", "-B1"]).arg(self.path()).output();
        let text =
            output.map(|o| String::from_utf8_lossy(&o.stdout).into_owned()).unwrap_or_default();
        text.split_whitespace().last().and_then(|n| n.parse().ok()).unwrap_or(0)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        unmount(&self.path());
        unmount(&self.backing_dir());
    }
}

fn unmount(path: &Path) {
    for _ in 0..50 {
        match run(Command::new("umount").arg(path)) {
            Ok(()) => return,
            Err(reason) if reason.contains("not mounted") => return,
            Err(_) => std::thread::sleep(std::time::Duration::from_millis(100)),
        }
    }
    // A part of the test may still have a file open; the disk is removed when that is closed.
    let _ = run(Command::new("umount").arg("-l").arg(path));
}

fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt;
    std::fs::metadata(Path::new("/proc/self")).is_ok_and(|m| m.uid() == 0)
}

fn skipped(kind: &str, reason: &str) -> Option<Disk> {
    crate::skipped(&format!("{kind} on a loop device: {}", reason.trim()));
    None
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|e| e.to_string())?;
    match output.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}
