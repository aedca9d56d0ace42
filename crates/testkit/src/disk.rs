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

/// Mounted at [`Disk::path`] and gone with the value.
pub struct Disk {
    dir: tempfile::TempDir,
}

impl Disk {
    /// `kind` as `mkfs` names it. `None`, with a line that says so, where this machine cannot mount
    /// one.
    pub fn mount(kind: &str, mebibytes: u64) -> Option<Disk> {
        let options: &[&str] = if kind == "ext4" { &["-q", "-F"] } else { &["-q"] };
        Disk::mount_with(kind, mebibytes, options, None)
    }

    /// Like a thin volume, it has less room than it reports; see [`Disk::use_up_room`]. It has no
    /// journal, whose failure would make it read-only: only `fsync` tells of a write that was lost.
    pub fn thin(mebibytes: u64, room_mebibytes: u64) -> Option<Disk> {
        Disk::mount_with(
            "ext4",
            mebibytes,
            &["-q", "-F", "-O", "^has_journal", "-e", "continue"],
            Some(room_mebibytes),
        )
    }

    /// From now on, new data on a thin disk is accepted, and fails when it is written back.
    pub fn use_up_room(&self) {
        let mut filler =
            std::fs::File::create(self.below().join("filler")).expect("the disk is thin");
        while filler.write_all(&[1; 4096]).is_ok() {}
    }

    /// Where the image is.
    fn below(&self) -> PathBuf {
        self.dir.path().join("below")
    }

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
        std::fs::create_dir(disk.below()).ok()?;
        if let Some(room) = room_mebibytes
            && let Err(why) = run(Command::new("mount")
                .args(["-t", "tmpfs", "-o", &format!("size={room}m"), "tmpfs"])
                .arg(disk.below()))
        {
            return skipped(kind, &why);
        }
        let image = disk.below().join("image");
        let made = std::fs::File::create(&image).and_then(|f| f.set_len(mebibytes << 20));
        if let Err(e) = made.and_then(|()| std::fs::create_dir(disk.path())) {
            return skipped(kind, &e.to_string());
        }
        if let Err(why) = run(Command::new(format!("/sbin/mkfs.{kind}")).args(options).arg(&image))
        {
            return skipped(kind, &format!("scripts/setup.sh test installs mkfs.{kind}: {why}"));
        }
        match run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(disk.path())) {
            Ok(()) => Some(disk),
            Err(why) => skipped(kind, &why),
        }
    }

    pub fn path(&self) -> PathBuf {
        self.dir.path().join("m")
    }

    /// Bytes that are left, after everything written has reached the disk.
    pub fn free(&self) -> u64 {
        let _ = run(Command::new("sync").arg("-f").arg(self.path()));
        let said = Command::new("df").args(["--output=avail", "-B1"]).arg(self.path()).output();
        let text =
            said.map(|o| String::from_utf8_lossy(&o.stdout).into_owned()).unwrap_or_default();
        text.split_whitespace().last().and_then(|n| n.parse().ok()).unwrap_or(0)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        unmount(&self.path());
        unmount(&self.below());
    }
}

fn unmount(path: &Path) {
    for _ in 0..50 {
        match run(Command::new("umount").arg(path)) {
            Ok(()) => return,
            Err(why) if why.contains("not mounted") => return,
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

fn skipped(kind: &str, why: &str) -> Option<Disk> {
    crate::skipped(&format!("{kind} on a loop device: {}", why.trim()));
    None
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|e| e.to_string())?;
    match output.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}
