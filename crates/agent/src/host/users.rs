//! Isolates clusters from each other: as root with a system user for each cluster, otherwise with a
//! sandbox.
//!
//! Earlier versions ran every cluster as the user of its engine's package. A node whose directory
//! belongs to that user keeps the user until `SwitchOsUser`. So do nodes that are added to its
//! cluster on this host, as some tools read the files of other nodes.
//!
//! A companion is a second server that some engines run beside each node, such as a web interface.

use crate::{
    agent::Agent,
    host::owner::{Owner, is_root},
};
use mainstay_drivers::{
    engine::{Isolation, Node, NodePlan},
    progress::Progress,
    runtime::{Sandbox, ToolCommand},
};
use mainstay_model::{ClusterId, Error, ErrorCode, Result};
use nix::unistd::{User, geteuid};
use sha2::{Digest, Sha256};
use std::{path::Path, time::Duration};

/// The kind of process that a cluster's OS user runs. It decides the suffix of the user's name.
#[derive(Clone, Copy)]
pub(crate) enum UserKind {
    Nodes,
    Companion,
    Pooler,
}

pub(crate) const ALL_KINDS: [UserKind; 3] =
    [UserKind::Nodes, UserKind::Companion, UserKind::Pooler];
/// The exit code of `useradd` when the range of system users is used up.
const EXIT_NO_ID_LEFT: i32 = 4;
/// The arguments with which `useradd` is tried again then.
const FALLBACK_ID_RANGE: [&str; 4] =
    ["-KSYS_UID_MIN=50000", "-KSYS_UID_MAX=59999", "-KSYS_GID_MIN=50000", "-KSYS_GID_MAX=59999"];

impl Agent {
    /// Derives the name of a cluster's user. It depends on the installation too, as several agents
    /// may share a machine.
    fn user_name(&self, cluster: &ClusterId, kind: UserKind) -> String {
        let hash = hex::encode(Sha256::digest(format!("{} {cluster}", self.installation.id)));
        let suffix = match kind {
            UserKind::Nodes => "",
            UserKind::Companion => "-web",
            UserKind::Pooler => "-pool",
        };
        format!("mainstay-{}{suffix}", &hash[..12])
    }

    pub(crate) fn cluster_user(&self, cluster: &ClusterId, kind: UserKind) -> Option<Owner> {
        Owner::find(&self.user_name(cluster, kind))
    }

    /// Returns the package's user, if clusters may get their own users in place of it.
    pub(crate) fn replaceable_package_user(&self, package_user: Option<&str>) -> Option<Owner> {
        package_user
            .filter(|_| is_root() && self.config.engine_user.is_none())
            .and_then(Owner::find)
    }

    /// Whether the node's directory belongs to the package's user. For a new node, the other nodes
    /// of its cluster decide.
    pub(crate) fn keeps_package_user(&self, plan: &NodePlan, package_user: &Owner) -> bool {
        match self.volumes.root_path(&plan.id) {
            root if root.exists() => package_user.owns(&root),
            _ => self
                .registry
                .ids_of(&plan.cluster)
                .iter()
                .any(|node| package_user.owns(&self.volumes.root_path(node))),
        }
    }

    /// Whether the node runs as the user of its package, although it may get its cluster's user.
    pub(crate) fn needs_user_switch(&self, node: &Node) -> bool {
        let Some(user) = &node.installed.user else { return false };
        is_root()
            && self.config.engine_user.is_none()
            && *user != self.user_name(&node.plan.cluster, UserKind::Nodes)
    }

    /// Returns the OS user that runs the node, and the rest of its isolation.
    pub(crate) fn isolation(
        &self,
        plan: &NodePlan,
        package_user: Option<String>,
    ) -> (Option<String>, Isolation) {
        let has_cluster_user = self
            .replaceable_package_user(package_user.as_deref())
            .is_some_and(|package_user| !self.keeps_package_user(plan, &package_user));
        let cluster_user = |kind| {
            has_cluster_user
                .then(|| self.cluster_user(&plan.cluster, kind))
                .flatten()
                .map(|owner| owner.name().to_string())
        };
        let user = cluster_user(UserKind::Nodes).or(package_user);
        let mut sandbox = self.sandbox();
        if let Some(sandbox) = &mut sandbox {
            let paths = self
                .registry
                .ids_of(&plan.cluster)
                .into_iter()
                .map(|node| self.volumes.node_paths(&node));
            sandbox.writable.extend(paths.flat_map(|paths| [paths.root, paths.sockets]));
        }
        let companion_user = cluster_user(UserKind::Companion).or(user.clone());
        (
            user,
            Isolation {
                sandbox,
                companion_user,
                companion_dir: self.volumes.companion_dir(&plan.id),
            },
        )
    }

    /// Returns the sandbox for engines, or `None` as root. It hides parts of the home directory,
    /// which may hold the tokens of the command line.
    pub(crate) fn sandbox(&self) -> Option<Sandbox> {
        let uid = geteuid();
        if uid.is_root() {
            return None;
        }
        let private = User::from_uid(uid)
            .into_iter()
            .flatten()
            .flat_map(|user| [".config", ".ssh"].map(|name| user.dir.join(name)));
        // A rehearsal may run inside the data directory of another installation.
        let outermost = self
            .config
            .data_dir
            .ancestors()
            .filter(|dir| dir.join("agent/instances").exists())
            .last();
        let hidden =
            [outermost.unwrap_or(&self.config.data_dir).into(), self.config.sockets_root.clone()]
                .into_iter()
                .chain(private)
                .collect();
        let readable =
            self.config.engine_dirs.iter().cloned().chain([self.installs.dir().into()]).collect();
        Some(Sandbox { hidden, readable, writable: vec![] })
    }

    /// Creates the cluster's users, unless the node runs as the package's user. Call it before the
    /// node's directory is created.
    pub(crate) async fn ensure_users(&self, plan: &NodePlan) -> Result<()> {
        let installed =
            self.installed_engine(self.engine(&plan.engine)?.as_ref(), &plan.version).await?;
        let Some(package_user) = self.replaceable_package_user(installed.user.as_deref()) else {
            return Ok(());
        };
        if !self.keeps_package_user(plan, &package_user) {
            self.create_users(plan).await?;
        }
        Ok(())
    }

    /// Creates the OS users of the cluster's nodes and companions, and returns that of the nodes.
    pub(crate) async fn create_users(&self, plan: &NodePlan) -> Result<Owner> {
        if self.engine(&plan.engine)?.info().has_companion {
            self.create_user(&plan.cluster, UserKind::Companion).await?;
        }
        self.create_user(&plan.cluster, UserKind::Nodes).await
    }

    /// Returns the cluster's user of this kind, and creates it if it does not exist.
    pub(crate) async fn create_user(&self, cluster: &ClusterId, kind: UserKind) -> Result<Owner> {
        let _lock = self.locks.acquire(format!("{cluster}/users"), &Progress::default()).await?;
        if let Some(owner) = self.cluster_user(cluster, kind) {
            return Ok(owner);
        }
        let name = self.user_name(cluster, kind);
        let comment = format!("Mainstay {cluster}");
        // The home directory is not used. It shows which installation the user belongs to.
        let home = self.config.data_dir.to_string_lossy().replace([':', '\n'], "_");
        let args = [
            "--system",
            "--user-group",
            "--no-create-home",
            "--home-dir",
            &home,
            "--shell=/usr/sbin/nologin",
            "--comment",
            &comment,
            &name,
        ];
        // Success is judged by whether the user exists afterwards, so the output is only for the
        // error.
        let stderr = self.add_user(&args).await.unwrap_or_else(|e| e.message);
        let owner = Owner::find(&name).ok_or_else(|| creation_error(&name, &stderr))?;
        self.allow_user_in_firewall(cluster, &owner).await;
        Ok(owner)
    }

    /// Runs `useradd`, and returns its error output.
    async fn add_user(&self, args: &[&str]) -> Result<String> {
        let mut output = self.config.runtime.exec(user_tool("useradd", args)).await?;
        if output.status == EXIT_NO_ID_LEFT {
            output = self
                .config
                .runtime
                .exec(user_tool("useradd", &[&FALLBACK_ID_RANGE[..], args].concat()))
                .await?;
        }
        Ok(output.stderr)
    }

    /// Deletes users of a cluster after their files were deleted. The users of nodes and companions
    /// stay while the cluster has a node on this host.
    pub(crate) async fn delete_users(&self, cluster: &ClusterId, kinds: &[UserKind]) -> Result<()> {
        let _lock = self.locks.acquire(format!("{cluster}/users"), &Progress::default()).await?;
        let unused = kinds.iter().filter(|kind| {
            is_root()
                && (matches!(kind, UserKind::Pooler) || self.registry.ids_of(cluster).is_empty())
        });
        for owner in Vec::from_iter(unused.filter_map(|kind| self.cluster_user(cluster, *kind))) {
            let output = self.config.runtime.exec(user_tool("userdel", &[owner.name()])).await;
            let failure = match output {
                Ok(output) if output.status == 0 => None,
                Ok(output) => Some(output.stderr),
                Err(e) => Some(e.message),
            };
            if let Some(reason) = failure {
                tracing::warn!(
                    "the user {0} is no longer used; delete it with `userdel {0}`: {1}",
                    owner.name(),
                    reason.trim()
                );
            }
        }
        Ok(())
    }
}

fn creation_error(name: &str, reason: &str) -> Error {
    let message = format!(
        "the cluster needs a system user of its own, but `useradd {name}` failed: {}",
        reason.trim()
    );
    Error::failed(ErrorCode::NoSuchUser, message)
        .with_hint("repair that on the host, or start Mainstay there with --engine-user to let all clusters share one user")
}

/// Builds the command for `useradd` or `userdel`. The timeout allows for their wait for the lock on
/// the list of users.
fn user_tool(name: &str, args: &[&str]) -> ToolCommand {
    let dir = ["/usr/sbin", "/sbin"]
        .into_iter()
        .map(Path::new)
        .find(|dir| dir.join(name).exists())
        .unwrap_or(Path::new("/usr/bin"));
    ToolCommand { timeout: Duration::from_secs(60), ..ToolCommand::new(dir.join(name), args) }
}
