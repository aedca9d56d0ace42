//! Manages the directories of nodes. Only this code deletes or renames anything in them.
//!
//! A node's root directory belongs to the engine's OS user, which an attacker may control. So every
//! step uses an opened directory and a plain file name, and follows no symbolic links. A directory
//! is first renamed into one of the agent's own and then deleted, so that an interrupted deletion
//! never leaves part of a database under a valid name.
//!
//! Each root has an identity file. If it is missing or wrong, or the data is gone, a disk is
//! probably not mounted. Then the node is refused, and never initialized again.

use crate::host::{
    files::{create_dir_with_mode, error_at},
    owner::Owner,
    tree::has_no_files,
};
use mainstay_drivers::{
    engine::{NodePaths, NodePlan},
    files,
};
use mainstay_model::{ClusterId, Error, ErrorCode, NodeId, Result};
use rustix::{
    fs::{AtFlags, Mode, OFlags, RenameFlags},
    io::Errno,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::{
    fs::File,
    io::{Read, Write},
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

pub(crate) const DATA_DIR_NAME: &str = "data";
/// The directory for WAL that is to be archived, with a subdirectory for each cluster.
const SPOOLS_DIR: &str = "logs";
const RESERVED_NAMES: [&str; 3] = [DATA_DIR_NAME, "run", "log"];
const IDENTITY_FILE: &str = "identity.json";
/// Paths of Unix sockets can have 107 bytes. The rest is for the engine's file name.
const MAX_SOCKET_PATH_BYTES: usize = 90;
/// The longest file name of an engine's socket: `.s.PGSQL.65535`.
const MAX_SOCKET_NAME_BYTES: usize = 14;
const PRIVATE_MODE: Mode = Mode::RWXU;
const OPEN_DIRECTORY: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// The name of a directory next to `data`. It is neither a path nor one of Mainstay's own names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Label(String);

impl Label {
    pub fn parse(text: &str) -> Result<Label> {
        let is_allowed =
            |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"._-".contains(b);
        let is_allowed_first = |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit();
        let is_valid = (1..=81).contains(&text.len())
            && text.as_bytes().first().is_some_and(is_allowed_first)
            && text.bytes().all(|b| is_allowed(&b));
        if !is_valid || RESERVED_NAMES.contains(&text) || text.starts_with(IDENTITY_FILE) {
            let shown = mainstay_model::error::sanitize(text);
            let message = format!(
                "\"{shown}\" is not a valid directory name; use lower-case letters, digits, dots and dashes"
            );
            return Err(Error::invalid("label", message).with_code(ErrorCode::InvalidLabel));
        }
        Ok(Label(text.into()))
    }
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The state of a directory in a node's root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DirectoryState {
    Missing,
    /// An empty directory, or one with only the files of a new file system.
    Empty,
    NonEmpty,
}

/// Identifies the node that owns the root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Identity {
    node: NodeId,
    cluster: ClusterId,
    engine: String,
    version: String,
    installation: String,
}

/// The directories of this host's nodes. `installation` is the ID that their identity files must
/// have.
#[derive(Debug, Clone)]
pub(crate) struct Volumes {
    data_dir: PathBuf,
    sockets_root: PathBuf,
    installation: String,
}

/// A node's opened root directory. It stays the same directory even if its path changes.
pub(crate) struct Root {
    fd: OwnedFd,
    path: PathBuf,
    /// The agent's directory into which entries are moved before they are deleted.
    trash_dir: PathBuf,
}

impl Volumes {
    pub fn open(data_dir: PathBuf, sockets_root: PathBuf, installation: String) -> Result<Volumes> {
        for (dir, mode) in [
            (&data_dir, 0o711),
            (&data_dir.join("nodes"), 0o711),
            (&data_dir.join(SPOOLS_DIR), 0o711),
            (&data_dir.join("tmp"), 0o700),
            (&sockets_root, 0o711),
        ] {
            create_dir_with_mode(dir, mode)?;
        }
        Ok(Volumes { data_dir, sockets_root, installation })
    }

    pub fn root_path(&self, node: &NodeId) -> PathBuf {
        self.data_dir.join("nodes").join(node.as_str())
    }

    /// Returns the directory of a node's companion server. That server has another user, who cannot
    /// enter the node's root.
    pub fn companion_dir(&self, node: &NodeId) -> PathBuf {
        self.data_dir.join("companions").join(node.as_str())
    }

    /// Returns the directories of a node.
    pub fn node_paths(&self, node: &NodeId) -> NodePaths {
        let root = self.root_path(node);
        NodePaths {
            data: root.join(DATA_DIR_NAME),
            run: root.join("run"),
            log: root.join("log"),
            sockets: self.sockets_dir(node.as_str()),
            root,
        }
    }

    /// Returns the directories of an instance that runs on `label`, next to the node's data. It
    /// shares no files with the node.
    pub fn staging_paths(&self, node: &NodeId, label: &Label) -> NodePaths {
        let live = self.node_paths(node);
        let subdirectory = format!("beside-{}", label.as_str());
        NodePaths {
            data: live.root.join(label.as_str()),
            run: live.run.join(&subdirectory),
            log: live.log.join(&subdirectory),
            sockets: self.sockets_dir(&format!("{node}.{}", label.as_str())),
            root: live.root,
        }
    }

    /// Returns a short path for sockets, which is different for every data directory.
    fn sockets_dir(&self, name: &str) -> PathBuf {
        let mut hash = Sha256::new();
        hash.update(self.data_dir.as_os_str().as_encoded_bytes());
        hash.update([0]);
        hash.update(name);
        self.sockets_root.join(&hex::encode(hash.finalize())[..12])
    }

    /// Opens the node's root directory. Returns `None` if it does not exist.
    pub fn root(&self, node: &NodeId) -> Result<Option<Root>> {
        let path = self.root_path(node);
        let nodes = rustix::fs::open(self.data_dir.join("nodes"), OPEN_DIRECTORY, Mode::empty())
            .map_err(|e| error_at(&path, e.into()))?;
        match rustix::fs::openat(&nodes, node.as_str(), OPEN_DIRECTORY, Mode::empty()) {
            Ok(fd) => Ok(Some(Root { fd, path, trash_dir: self.data_dir.join("tmp") })),
            Err(Errno::NOENT) => Ok(None),
            Err(e) => Err(error_at(&path, e.into())),
        }
    }

    /// Opens the directory of the WAL spools.
    pub fn spools(&self) -> Result<Root> {
        let path = self.data_dir.join(SPOOLS_DIR);
        let fd = rustix::fs::open(&path, OPEN_DIRECTORY, Mode::empty())
            .map_err(|e| error_at(&path, e.into()))?;
        Ok(Root { fd, path, trash_dir: self.data_dir.join("tmp") })
    }

    /// Opens the root of an existing node. Fails if it is missing or belongs to another node.
    pub fn verified_root(&self, plan: &NodePlan) -> Result<Root> {
        let missing = || {
            self.foreign_directory_error(
                plan,
                "it does not exist; mount the volume that contains it",
            )
        };
        let root = self.root(&plan.id)?.ok_or_else(missing)?;
        self.require_identity(&root, plan)?;
        Ok(root)
    }

    /// Creates the node's missing directories. If the node is `initialised` and its data is gone,
    /// this is an error.
    pub fn prepare(&self, plan: &NodePlan, owner: Option<&Owner>, initialised: bool) -> Result<()> {
        if let Some(owner) = owner {
            owner.require_access(&self.data_dir.join("nodes"))?;
            owner.require_access(&self.sockets_root)?;
        }
        let root = self.ensure_root(plan, owner, initialised)?;
        // If `run` has another owner, the node's OS user has changed.
        if let Some(owner) = owner.filter(|owner| {
            files::exists(root.path.join("run")) && !owner.owns(&root.path.join("run"))
        }) {
            self.change_owner(&root, &plan.id, owner)?;
        }
        root.ensure_dir("run", owner)?;
        root.ensure_dir("log", owner)?;
        if initialised {
            self.require_data_in_root(&root, plan)?;
        } else {
            root.ensure_dir(DATA_DIR_NAME, owner)?;
        }
        self.prepare_sockets(&self.node_paths(&plan.id).sockets, owner)
    }

    /// Gives all of the node's files to `owner`. `run` changes last, so that an interrupted change
    /// is done again.
    fn change_owner(&self, root: &Root, node: &NodeId, owner: &Owner) -> Result<()> {
        root.set_owner(owner)?;
        remove_tree(&self.node_paths(node).sockets)?;
        let mut names: Vec<_> = files::read_dir(&root.path)?
            .map(|entry| Ok(entry?.file_name()))
            .collect::<Result<_>>()?;
        names.sort_by_key(|name| name == "run");
        names
            .iter()
            .filter(|name| *name != IDENTITY_FILE)
            .try_for_each(|name| owner.take_ownership(&root.path.join(name)))
    }

    /// Creates the directories of an instance that runs on `label`, except the data directory
    /// itself.
    pub fn prepare_staging(
        &self,
        plan: &NodePlan,
        label: &Label,
        owner: Option<&Owner>,
    ) -> Result<NodePaths> {
        let paths = self.staging_paths(&plan.id, label);
        let root = self.verified_root(plan)?;
        let subdirectory = format!("beside-{}", label.as_str());
        for parent in ["run", "log"] {
            root.ensure_dir(parent, owner)?;
            make_dir(&root.open(parent)?, &subdirectory, owner)
                .map_err(|e| error_at(&paths.run, e))?;
        }
        self.prepare_sockets(&paths.sockets, owner)?;
        Ok(paths)
    }

    /// Deletes what [`Volumes::prepare_staging`] created.
    pub fn remove_staging(&self, node: &NodeId, label: &Label) -> Result<()> {
        let paths = self.staging_paths(node, label);
        if let Some(root) = self.root(node)? {
            let subdirectory = format!("beside-{}", label.as_str());
            for parent in ["run", "log"] {
                if root.dir_state(parent)? != DirectoryState::Missing {
                    Root {
                        fd: root.open(parent)?,
                        path: root.path.join(parent),
                        trash_dir: root.trash_dir.clone(),
                    }
                    .discard(&subdirectory)?;
                }
            }
        }
        remove_tree(&paths.sockets)
    }

    /// Opens the node's root, and creates it and its identity file for a new node. Fails if the
    /// root belongs to another node, has data without an identity, or is incomplete although the
    /// node is `initialised`.
    fn ensure_root(
        &self,
        plan: &NodePlan,
        owner: Option<&Owner>,
        initialised: bool,
    ) -> Result<Root> {
        if let Some(root) = self.root(&plan.id)? {
            match root.read_identity()? {
                Some(_) => self.require_identity(&root, plan)?,
                None if initialised => {
                    return Err(self.foreign_directory_error(
                        plan,
                        "its identity file is missing; mount the volume that contains it",
                    ));
                }
                None if root.dir_state(DATA_DIR_NAME)? == DirectoryState::NonEmpty => {
                    return Err(self.foreign_directory_error(
                        plan,
                        "it contains data, but no identity file; move the data away",
                    ));
                }
                None => root.write_identity(&self.identity(plan))?,
            }
            return Ok(root);
        }
        if initialised {
            return Err(self.foreign_directory_error(
                plan,
                "it does not exist; mount the volume that contains it",
            ));
        }
        let path = self.root_path(&plan.id);
        let nodes = rustix::fs::open(self.data_dir.join("nodes"), OPEN_DIRECTORY, Mode::empty())
            .map_err(|e| error_at(&path, e.into()))?;
        let fd = make_dir(&nodes, plan.id.as_str(), owner).map_err(|e| error_at(&path, e))?;
        let root = Root { fd, path, trash_dir: self.data_dir.join("tmp") };
        root.write_identity(&self.identity(plan))?;
        rustix::fs::fsync(&nodes).map_err(|e| error_at(&root.path, e.into()))?;
        Ok(root)
    }

    fn identity(&self, plan: &NodePlan) -> Identity {
        Identity {
            node: plan.id.clone(),
            cluster: plan.cluster.clone(),
            engine: plan.engine.clone(),
            version: plan.version.clone(),
            installation: self.installation.clone(),
        }
    }

    /// Fails unless the root belongs to this node. Only the version may differ, after an upgrade.
    fn require_identity(&self, root: &Root, plan: &NodePlan) -> Result<()> {
        let wanted = self.identity(plan);
        match root.read_identity()? {
            Some(found)
                if (Identity { version: wanted.version.clone(), ..found.clone() }) == wanted =>
            {
                Ok(())
            }
            Some(found) => {
                let owner_note = format!(
                    "its identity file names node {} of cluster {} ({})",
                    found.node, found.cluster, found.engine
                );
                Err(self.foreign_directory_error(
                    plan,
                    &format!(
                        "{owner_note}, of installation {}; move the data away",
                        mainstay_model::error::sanitize(&found.installation)
                    ),
                ))
            }
            None => Err(self.foreign_directory_error(
                plan,
                "its identity file is missing; mount the volume that contains it",
            )),
        }
    }

    /// Fails if the database is gone, with or without the node's root.
    pub fn require_data(&self, plan: &NodePlan) -> Result<()> {
        let missing = || {
            self.foreign_directory_error(
                plan,
                "it does not exist; mount the volume that contains it",
            )
            .with_code(ErrorCode::DataMissing)
        };
        self.require_data_in_root(&self.root(&plan.id)?.ok_or_else(missing)?, plan)
    }

    /// Fails if the data directory is missing or has no files.
    pub fn require_data_in_root(&self, root: &Root, plan: &NodePlan) -> Result<()> {
        let path = root.path.join(DATA_DIR_NAME);
        if root.dir_state(DATA_DIR_NAME)? == DirectoryState::NonEmpty && !has_no_files(&path) {
            return Ok(());
        }
        let message = format!(
            "the data of {} is missing: {} is empty, or its volume is not mounted",
            plan.name,
            path.display()
        );
        Err(Error::integrity(message).with_code(ErrorCode::DataMissing))
    }

    fn foreign_directory_error(&self, plan: &NodePlan, reason: &str) -> Error {
        let path = self.root_path(&plan.id);
        Error::integrity(format!(
            "{} is not the data directory of {}: {reason}",
            path.display(),
            plan.name
        ))
        .with_code(ErrorCode::ForeignDirectory)
    }

    /// Creates the directory for an instance's Unix sockets. Fails if their paths would be too
    /// long.
    fn prepare_sockets(&self, dir: &Path, owner: Option<&Owner>) -> Result<()> {
        let bytes = dir.as_os_str().len() + 1 + MAX_SOCKET_NAME_BYTES;
        if bytes > MAX_SOCKET_PATH_BYTES {
            let message = format!(
                "sockets in {} would have paths of {bytes} bytes, but only {MAX_SOCKET_PATH_BYTES} are possible",
                dir.display()
            );
            return Err(Error::failed(
                ErrorCode::SocketsPathTooLong,
                format!("{message}; choose a shorter XDG_RUNTIME_DIR"),
            ));
        }
        // An engine cannot replace the lock files that another OS user has left.
        if owner.is_some_and(|owner| !owner.owns(dir)) {
            remove_tree(dir)?;
        }
        // This directory is empty after a reboot.
        create_dir_with_mode(&self.sockets_root, 0o711)?;
        let parent = rustix::fs::open(&self.sockets_root, OPEN_DIRECTORY, Mode::empty())
            .map_err(|e| error_at(&self.sockets_root, e.into()))?;
        let name = dir.file_name().unwrap_or_default();
        make_dir(&parent, name, owner).map(drop).map_err(|e| error_at(dir, e))
    }

    /// Deletes everything of a node. A directory with another identity is not deleted.
    pub fn remove(&self, node: &NodeId, plan: Option<&NodePlan>) -> Result<()> {
        remove_tree(&self.sockets_dir(node.as_str()))?;
        remove_tree(&self.companion_dir(node))?;
        let Some(root) = self.root(node)? else { return Ok(()) };
        let is_ours = match root.read_identity()? {
            Some(found) => found.node == *node && found.installation == self.installation,
            // A root without an identity file counts as the agent's own only if it has no data.
            None => plan.is_some() && root.dir_state(DATA_DIR_NAME)? != DirectoryState::NonEmpty,
        };
        if !is_ours {
            let path = root.path.display();
            let message = format!(
                "{path} was not deleted: its identity file is missing or belongs to another node; check the directory and delete it \
                 yourself"
            );
            return Err(Error::integrity(message).with_code(ErrorCode::ForeignDirectory));
        }
        let nodes = self.data_dir.join("nodes");
        let parent = rustix::fs::open(&nodes, OPEN_DIRECTORY, Mode::empty())
            .map_err(|e| error_at(&nodes, e.into()))?;
        Root { fd: parent, path: nodes, trash_dir: self.data_dir.join("tmp") }
            .discard(node.as_str())
    }

    /// Lists the directories whose deletion a crash interrupted.
    pub fn interrupted_deletions(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.data_dir.join("tmp")).into_iter().flatten().flatten();
        entries
            .filter(|e| e.file_name().to_str().is_some_and(is_trash_name))
            .map(|e| e.path())
            .collect()
    }
}

/// The prefix of the name that a directory has in `tmp` while it is deleted.
const REMOVED_PREFIX: &str = "removed-";

/// Whether [`Root::discard`] gave this name. `tmp` may have been a directory of the user before.
fn is_trash_name(name: &str) -> bool {
    name.strip_prefix(REMOVED_PREFIX)
        .is_some_and(|id| id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

impl Root {
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Changes the owner of the directory itself, and not of its content.
    pub fn set_owner(&self, owner: &Owner) -> Result<()> {
        let (uid, gid) = owner.ids();
        rustix::fs::fchown(&self.fd, uid, gid)
            .and_then(|()| rustix::fs::fsync(&self.fd))
            .map_err(|e| error_at(&self.path, e.into()))
    }

    /// Returns the state of the directory `name`. Fails if it is not a directory.
    pub fn dir_state(&self, name: &str) -> Result<DirectoryState> {
        let fd = match rustix::fs::openat(&self.fd, name, OPEN_DIRECTORY, Mode::empty()) {
            Ok(fd) => fd,
            Err(Errno::NOENT) => return Ok(DirectoryState::Missing),
            Err(e) => return Err(self.error_at_entry(name, e)),
        };
        for entry in rustix::fs::Dir::new(fd).map_err(|e| self.error_at_entry(name, e))? {
            let entry = entry.map_err(|e| self.error_at_entry(name, e))?;
            if ![b".".as_slice(), b"..", b"lost+found"].contains(&entry.file_name().to_bytes()) {
                return Ok(DirectoryState::NonEmpty);
            }
        }
        Ok(DirectoryState::Empty)
    }

    /// Creates the directory `name`, or corrects its owner and mode.
    pub fn ensure_dir(&self, name: &str, owner: Option<&Owner>) -> Result<()> {
        make_dir(&self.fd, name, owner).map(drop).map_err(|e| error_at(&self.path.join(name), e))
    }

    pub fn open(&self, name: &str) -> Result<OwnedFd> {
        rustix::fs::openat(&self.fd, name, OPEN_DIRECTORY, Mode::empty())
            .map_err(|e| self.error_at_entry(name, e))
    }

    /// Renames durably. Never replaces anything with content.
    pub fn rename(&self, from: &str, to: &str) -> Result<()> {
        rustix::fs::renameat_with(&self.fd, from, &self.fd, to, RenameFlags::NOREPLACE)
            .map_err(|e| self.error_at_entry(from, e))?;
        rustix::fs::fsync(&self.fd).map_err(|e| self.error_at_entry(to, e))
    }

    /// Deletes the directory `name` if it is empty.
    pub fn remove_empty(&self, name: &str) -> Result<()> {
        rustix::fs::unlinkat(&self.fd, name, AtFlags::REMOVEDIR)
            .map_err(|e| self.error_at_entry(name, e))
    }

    /// Deletes `name` with its content. Succeeds if it does not exist.
    pub fn discard(&self, name: &str) -> Result<()> {
        let trash = rustix::fs::open(&self.trash_dir, OPEN_DIRECTORY, Mode::empty())
            .map_err(|e| error_at(&self.trash_dir, e.into()))?;
        let trash_name = format!("{REMOVED_PREFIX}{:016x}", rand::random::<u64>());
        match rustix::fs::renameat(&self.fd, name, &trash, trash_name.as_str()) {
            Ok(()) => rustix::fs::fsync(&self.fd).map_err(|e| self.error_at_entry(name, e))?,
            Err(Errno::NOENT) => return Ok(()),
            // A mount point cannot be renamed, but its content can be deleted.
            Err(Errno::XDEV | Errno::BUSY) => {
                return files::remove_dir_all(self.path.join(name))
                    .map_err(|e| error_at(&self.path.join(name), e));
            }
            Err(e) => return Err(self.error_at_entry(name, e)),
        }
        remove_tree(&self.trash_dir.join(trash_name))
    }

    /// Returns `None` if there is no identity file. The engine's user could replace that file, so
    /// the read follows no link, does not block on a pipe, and is limited in size.
    fn read_identity(&self) -> Result<Option<Identity>> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let fd = match rustix::fs::openat(&self.fd, IDENTITY_FILE, flags, Mode::empty()) {
            Ok(fd) => fd,
            Err(Errno::NOENT) => return Ok(None),
            Err(e) => return Err(self.error_at_entry(IDENTITY_FILE, e)),
        };
        let mut text = String::new();
        File::from(fd)
            .take(64 * 1024)
            .read_to_string(&mut text)
            .map_err(|e| error_at(&self.path.join(IDENTITY_FILE), e))?;
        let damaged = |e| {
            Error::integrity(format!("{} is damaged", self.path.join(IDENTITY_FILE).display()))
                .with_internal_detail(e)
        };
        serde_json::from_str(&text).map(Some).map_err(damaged)
    }

    fn write_identity(&self, identity: &Identity) -> Result<()> {
        let path = self.path.join(IDENTITY_FILE);
        let temporary_name = "identity.json.new";
        let bytes = serde_json::to_vec_pretty(identity).map_err(Error::internal)?;
        let _ = rustix::fs::unlinkat(&self.fd, temporary_name, AtFlags::empty());
        let flags =
            OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let write = || -> std::io::Result<()> {
            let mut file = File::from(rustix::fs::openat(
                &self.fd,
                temporary_name,
                flags,
                Mode::from_raw_mode(0o644),
            )?);
            file.write_all(&bytes)?;
            file.sync_all()?;
            rustix::fs::renameat(&self.fd, temporary_name, &self.fd, IDENTITY_FILE)?;
            Ok(rustix::fs::fsync(&self.fd)?)
        };
        write().map_err(|e| error_at(&path, e))
    }

    fn error_at_entry(&self, name: &str, e: Errno) -> Error {
        let path = self.path.join(name);
        match e {
            Errno::LOOP | Errno::NOTDIR => Error::integrity(format!(
                "{} is not a normal directory; check it and move it away",
                path.display()
            )),
            Errno::BUSY => Error::failed(
                ErrorCode::MountPoint,
                format!(
                    "{} is a mount point; mount the directory of the node instead",
                    path.display()
                ),
            ),
            e => error_at(&path, e.into()),
        }
    }
}

/// Creates `name` in `parent` with the mode 0700, if necessary, and sets its owner.
pub(crate) fn make_dir(
    parent: &OwnedFd,
    name: impl rustix::path::Arg + Copy,
    owner: Option<&Owner>,
) -> std::io::Result<OwnedFd> {
    match rustix::fs::mkdirat(parent, name, PRIVATE_MODE) {
        Ok(()) | Err(Errno::EXIST) => {}
        Err(e) => return Err(e.into()),
    }
    let fd = rustix::fs::openat(parent, name, OPEN_DIRECTORY, Mode::empty())?;
    if let Some(owner) = owner {
        let (uid, gid) = owner.ids();
        rustix::fs::fchown(&fd, uid, gid)?;
    }
    rustix::fs::fchmod(&fd, PRIVATE_MODE)?;
    Ok(fd)
}

/// Deletes a directory with its content. Symbolic links are not followed. Succeeds if it does not
/// exist.
pub(crate) fn remove_tree(path: &Path) -> Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(e) if e.kind() == std::io::ErrorKind::NotADirectory => {
            std::fs::remove_file(path).map_err(|e| error_at(path, e))
        }
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(error_at(path, e)),
        _ => Ok(()),
    }
}
