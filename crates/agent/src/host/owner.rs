//! The OS user that owns a node's files. With root rights, engines run as a [user of their
//! own](super::users) and own their files. Otherwise everything belongs to Mainstay's own user.

use mainstay_drivers::files;
use mainstay_model::{Error, ErrorCode, Result, text::shell_word};
use nix::unistd::User;
use rustix::fs::{Gid, Uid};
use std::{os::unix::fs::MetadataExt, path::Path};

/// An OS user with its main group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Owner {
    name: String,
    uid: u32,
    gid: u32,
}

pub(crate) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

impl Owner {
    /// Returns the user `name` if this process may change the owner of files, else `None`.
    pub fn for_user(name: Option<&str>) -> Result<Option<Owner>> {
        let Some(name) = name.filter(|_| is_root()) else { return Ok(None) };
        Owner::find(name).map(Some).ok_or_else(|| no_such_user(name))
    }

    pub fn find(name: &str) -> Option<Owner> {
        User::from_name(name).ok()?.map(|user| Owner {
            name: user.name,
            uid: user.uid.as_raw(),
            gid: user.gid.as_raw(),
        })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether this user owns the directory. Use it only for a directory whose parent no engine can
    /// change.
    pub fn owns(&self, dir: &Path) -> bool {
        dir.symlink_metadata().is_ok_and(|metadata| metadata.uid() == self.uid)
    }

    /// Makes this user the owner of a directory and its content, unless it already owns the
    /// directory itself. The call can be repeated.
    pub fn take_ownership(&self, dir: &Path) -> Result<()> {
        if self.owns(dir) || !files::exists(dir) {
            return Ok(());
        }
        files::chown_all(dir, self.uid, self.gid).map_err(|e| Error::from(e).context(dir.display()))
    }

    pub fn uid(&self) -> u32 {
        self.uid
    }

    pub fn ids(&self) -> (Option<Uid>, Option<Gid>) {
        (Some(Uid::from_raw(self.uid)), Some(Gid::from_raw(self.gid)))
    }

    /// Fails if this user cannot access the path, and names the command that fixes it. Only the
    /// user's main group counts, as a runtime may not set the others.
    pub fn require_access(&self, path: &Path) -> Result<()> {
        let mut dirs: Vec<_> = path.ancestors().collect();
        dirs.reverse();
        match dirs.into_iter().find(|dir| dir.exists() && !self.can_enter(dir)) {
            None => Ok(()),
            Some(blocked) => Err(self.access_error(blocked)),
        }
    }

    fn can_enter(&self, dir: &Path) -> bool {
        let Ok(metadata) = dir.metadata() else { return false };
        // The bit of the owner, of the group or of others applies, whichever matches first.
        let execute_bit = match (metadata.uid() == self.uid, metadata.gid() == self.gid) {
            (true, _) => 0o100,
            (_, true) => 0o010,
            _ => 0o001,
        };
        self.uid == 0 || metadata.mode() & execute_bit != 0
    }

    fn access_error(&self, dir: &Path) -> Error {
        let mode_change =
            if dir.metadata().is_ok_and(|m| m.gid() == self.gid) { "g+x" } else { "o+x" };
        let message = format!(
            "the database runs as user \"{}\", which has no access to {}; run: chmod {mode_change} {}",
            self.name,
            dir.display(),
            shell_word(&dir.to_string_lossy())
        );
        Error::new(mainstay_model::ErrorKind::Forbidden, ErrorCode::UnreachableDirectory, message)
    }
}

fn no_such_user(name: &str) -> Error {
    let name = mainstay_model::error::sanitize(name);
    Error::invalid(
        "engine_user",
        format!(
            "this host has no user \"{name}\"; run: useradd --system {name}, or choose another user with --engine-user"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_shut_parent_is_named_with_the_command_that_opens_it() {
        let top = tempfile::tempdir().unwrap();
        let blocked = top.path().join("it's shut");
        let inner = blocked.join("inner");
        std::fs::create_dir_all(&inner).unwrap();
        std::fs::set_permissions(top.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        std::fs::set_permissions(&blocked, std::fs::Permissions::from_mode(0o700)).unwrap();
        let stranger = Owner { name: "stranger".into(), uid: 4_000_001, gid: 4_000_001 };
        let e = stranger.require_access(&inner).unwrap_err();
        assert!(
            e.message.ends_with(&format!(
                "run: chmod o+x '{}'",
                blocked.to_string_lossy().replace('\'', "'\\''")
            )),
            "{}",
            e.message
        );
        std::fs::set_permissions(&blocked, std::fs::Permissions::from_mode(0o711)).unwrap();
        stranger.require_access(&inner).unwrap();
    }
}
