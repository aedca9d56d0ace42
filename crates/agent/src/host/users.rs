//! Keeps clusters apart on the machine: as root by a system user for each, else by a sandbox.
//!
//! Earlier versions ran every cluster as the user of its engine's package. A node whose directory
//! belongs to that user keeps it until `SwitchOsUser`, and so do nodes that are added beside it, as
//! some tools read the files of other nodes.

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

/// What a user of a cluster runs; the end of its name.
#[derive(Clone, Copy)]
pub(crate) enum Runs {
    Nodes,
    Companion,
    Pooler,
}

pub(crate) const ALL: [Runs; 3] = [Runs::Nodes, Runs::Companion, Runs::Pooler];
/// The exit code of `useradd` when the range of system users is used up, and the range that is used
/// then.
const NO_ID_LEFT: i32 = 4;
const MORE_IDS: [&str; 4] =
    ["-KSYS_UID_MIN=50000", "-KSYS_UID_MAX=59999", "-KSYS_GID_MIN=50000", "-KSYS_GID_MAX=59999"];

impl Agent {
    /// Several agents may share a machine, so the name has the installation in it.
    fn user_name(&self, cluster: &ClusterId, runs: Runs) -> String {
        let hash = hex::encode(Sha256::digest(format!("{} {cluster}", self.installation.id)));
        let suffix = match runs {
            Runs::Nodes => "",
            Runs::Companion => "-web",
            Runs::Pooler => "-pool",
        };
        format!("mainstay-{}{suffix}", &hash[..12])
    }

    pub(crate) fn own_user(&self, cluster: &ClusterId, runs: Runs) -> Option<Owner> {
        Owner::find(&self.user_name(cluster, runs))
    }

    /// The package's user, if a cluster may get its own in place of it.
    pub(crate) fn replaceable(&self, shared: Option<&str>) -> Option<Owner> {
        shared.filter(|_| is_root() && self.config.engine_user.is_none()).and_then(Owner::find)
    }

    pub(crate) fn stays_shared(&self, plan: &NodePlan, shared: &Owner) -> bool {
        match self.volumes.root_path(&plan.id) {
            root if root.exists() => shared.owns(&root),
            _ => self
                .registry
                .ids_of(&plan.cluster)
                .iter()
                .any(|node| shared.owns(&self.volumes.root_path(node))),
        }
    }

    /// Whether the node runs as the user of its package, although it may get its own.
    pub(crate) fn awaits_own_user(&self, node: &Node) -> bool {
        let Some(user) = &node.installed.user else { return false };
        is_root()
            && self.config.engine_user.is_none()
            && *user != self.user_name(&node.plan.cluster, Runs::Nodes)
    }

    /// The user that runs the node, and what else keeps it apart. `shared` is the user of its
    /// package.
    pub(crate) fn isolation(
        &self,
        plan: &NodePlan,
        shared: Option<String>,
    ) -> (Option<String>, Isolation) {
        let is_own = self
            .replaceable(shared.as_deref())
            .is_some_and(|shared| !self.stays_shared(plan, &shared));
        let own = |runs| {
            is_own
                .then(|| self.own_user(&plan.cluster, runs))
                .flatten()
                .map(|owner| owner.name().to_string())
        };
        let user = own(Runs::Nodes).or(shared);
        let mut sandbox = self.sandbox();
        if let Some(sandbox) = &mut sandbox {
            let paths = self
                .registry
                .ids_of(&plan.cluster)
                .into_iter()
                .map(|node| self.volumes.served(&node));
            sandbox.writable.extend(paths.flat_map(|paths| [paths.root, paths.sockets]));
        }
        let companion_user = own(Runs::Companion).or(user.clone());
        (
            user,
            Isolation { sandbox, companion_user, companion_dir: self.volumes.companion(&plan.id) },
        )
    }

    /// `None` as root. The home directory may have the tokens of the command line.
    pub(crate) fn sandbox(&self) -> Option<Sandbox> {
        let me = Some(geteuid()).filter(|me| !me.is_root())?;
        let private = User::from_uid(me)
            .into_iter()
            .flatten()
            .flat_map(|me| [".config", ".ssh"].map(|name| me.dir.join(name)));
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

    /// Creates the users of a node that is to have its own, or fails. Call it before the node's
    /// directory is created.
    pub(crate) async fn ensure_users(&self, plan: &NodePlan) -> Result<()> {
        let installed = self.installed(self.engine(&plan.engine)?.as_ref(), &plan.version).await?;
        let Some(shared) = self.replaceable(installed.user.as_deref()) else { return Ok(()) };
        if !self.stays_shared(plan, &shared) {
            self.create_users(plan).await?;
        }
        Ok(())
    }

    pub(crate) async fn create_users(&self, plan: &NodePlan) -> Result<Owner> {
        if self.engine(&plan.engine)?.info().has_companion {
            self.create_user(&plan.cluster, Runs::Companion).await?;
        }
        self.create_user(&plan.cluster, Runs::Nodes).await
    }

    pub(crate) async fn create_user(&self, cluster: &ClusterId, runs: Runs) -> Result<Owner> {
        let _lock = self.locks.hold(format!("{cluster}/users"), &Progress::default()).await?;
        if let Some(owner) = self.own_user(cluster, runs) {
            return Ok(owner);
        }
        let name = self.user_name(cluster, runs);
        let comment = format!("Mainstay {cluster}");
        // The home directory is not used. It tells whose user this is.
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
        let said = self.add_user(&args).await.unwrap_or_else(|e| e.message);
        let owner = Owner::find(&name).ok_or_else(|| not_created(&name, &said))?;
        self.allow_user(cluster, &owner).await;
        Ok(owner)
    }

    /// Returns what `useradd` wrote about errors.
    async fn add_user(&self, args: &[&str]) -> Result<String> {
        let mut out = self.config.runtime.exec(user_tool("useradd", args)).await?;
        if out.status == NO_ID_LEFT {
            out = self
                .config
                .runtime
                .exec(user_tool("useradd", &[&MORE_IDS[..], args].concat()))
                .await?;
        }
        Ok(out.stderr)
    }

    /// Call it when their files are gone. Those of nodes stay while the cluster has a node here.
    pub(crate) async fn delete_users(&self, cluster: &ClusterId, which: &[Runs]) -> Result<()> {
        let _lock = self.locks.hold(format!("{cluster}/users"), &Progress::default()).await?;
        let unused = which.iter().filter(|runs| {
            is_root() && (matches!(runs, Runs::Pooler) || self.registry.ids_of(cluster).is_empty())
        });
        for owner in Vec::from_iter(unused.filter_map(|runs| self.own_user(cluster, *runs))) {
            let out = self.config.runtime.exec(user_tool("userdel", &[owner.name()])).await;
            if let Some(reason) =
                out.map_or_else(|e| Some(e.message), |out| (out.status != 0).then_some(out.stderr))
            {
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

fn not_created(name: &str, reason: &str) -> Error {
    let message = format!(
        "the cluster needs a system user of its own, but `useradd {name}` failed: {}",
        reason.trim()
    );
    Error::failed(ErrorCode::NoSuchUser, message)
        .with_hint("repair that on the host, or start Mainstay there with --engine-user to let all clusters share one user")
}

/// They wait for a lock on the list of users.
fn user_tool(name: &str, args: &[&str]) -> ToolCommand {
    let dir = ["/usr/sbin", "/sbin"]
        .into_iter()
        .map(Path::new)
        .find(|dir| dir.join(name).exists())
        .unwrap_or(Path::new("/usr/bin"));
    ToolCommand { timeout: Duration::from_secs(60), ..ToolCommand::new(dir.join(name), args) }
}
