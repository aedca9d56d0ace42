//! Setting up a machine as a host over SSH.

use crate::{Result, progress::Progress};
use async_trait::async_trait;
use mainstay_model::{HostId, Secret, fleet::SshLogin};
use std::net::{IpAddr, SocketAddr};

/// The secret for an SSH login.
#[derive(Debug, Clone)]
pub enum SshCredential {
    /// A private key.
    Key(Secret),
    Password(Secret),
}

/// The public half of an SSH key with which Mainstay logs in to machines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SshPublicKey {
    /// The public key as a line of `authorized_keys`.
    pub line: String,
    /// The key's fingerprint, as `ssh-keygen -l` shows it: `SHA256:…`.
    pub fingerprint: String,
}

/// The state of a machine, as read over SSH.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MachineInspection {
    /// The output of `uname -m`.
    pub architecture: String,
    /// The glibc version; `None` with another C library.
    pub glibc: Option<String>,
    /// How many seconds the machine's clock is ahead of the local one; negative if it is behind.
    pub clock_skew_seconds: i64,
    pub has_systemd: bool,
    /// Whether Mainstay is installed as a package.
    pub is_packaged: bool,
    /// Whether the installed Mainstay binary is the same as that of this process.
    pub has_same_binary: bool,
    /// Whether the machine's Mainstay service is running the same binary as this process.
    pub runs_program: bool,
    /// Whether Mainstay's data directory on the machine has records of database nodes.
    pub has_nodes: bool,
    /// The machine's host ID, if it has joined this or another installation of Mainstay.
    pub host: Option<HostId>,
}

/// The etcd that a machine has installed, or can install.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MachineEtcd {
    /// The version of the installed etcd; `None` if there is none.
    pub installed: Option<String>,
    /// Whether the machine has the `apt` package manager.
    pub has_apt: bool,
    /// The version that apt would install. `None` also while apt has no lists of packages.
    pub package: Option<String>,
}

/// The arguments with which a machine joins an installation.
#[derive(Debug, Clone)]
pub struct JoinArguments {
    /// The address of the control-plane host to join.
    pub server: IpAddr,
    /// The join token that admits the machine as a host.
    pub token: Secret,
    /// The name that the machine gets as a host.
    pub name: String,
    /// The machine's own address. `None` is the address from which it reaches `server`.
    pub address: Option<IpAddr>,
}

/// Generates SSH keys, and connects to machines that are to be set up as hosts.
#[async_trait]
pub trait SshClient: Send + Sync {
    /// Generates a private key.
    fn generate_key(&self) -> Result<Secret>;

    /// Derives the public key and its fingerprint from a private key.
    fn public_key(&self, private: &Secret) -> Result<SshPublicKey>;

    /// Opens an SSH connection, and signs in only if the machine's host key has the fingerprint in
    /// `to`. The errors `HostKeyUnknown` and `HostKeyChanged` carry the actual fingerprint in
    /// `choices`. `SshRefused` means a rejected key or password. `own` are Mainstay's own
    /// addresses, which are refused.
    async fn connect(
        &self,
        to: &SshLogin,
        credential: &SshCredential,
        own: Vec<SocketAddr>,
    ) -> Result<Box<dyn RemoteMachine>>;
}

/// An SSH connection to a machine. All methods but `authorize` and `revoke` need root there, or
/// `sudo` without a password.
#[async_trait]
pub trait RemoteMachine: Send + Sync {
    /// The local and the remote address of the connection.
    fn addresses(&self) -> (IpAddr, IpAddr);

    /// Reads the machine's architecture, clock and state of Mainstay. Changes nothing.
    async fn inspect(&self) -> Result<MachineInspection>;

    /// Reads which etcd version the machine has installed, or could install.
    async fn inspect_etcd(&self) -> Result<MachineEtcd>;

    /// Adds the key to the user's `authorized_keys`.
    async fn authorize(&self, key: &SshPublicKey) -> Result<()>;

    /// Removes the lines with this key from the user's `authorized_keys`, and no other line.
    async fn revoke(&self, key: &SshPublicKey) -> Result<()>;

    /// Installs `private` as the machine's Ed25519 SSH host key, and reloads its SSH server.
    async fn replace_host_key(&self, private: &Secret) -> Result<()>;

    /// Copies the binary of this process to the machine, and adds its service. The previous binary
    /// is kept for [`RemoteMachine::roll_back`].
    async fn install(&self, progress: &Progress) -> Result<()>;

    /// Puts back the Mainstay binary that `install` replaced, and restarts the service.
    async fn roll_back(&self) -> Result<()>;

    /// Runs `mainstay agent join` on the machine, which registers it as a host of the installation.
    async fn join(&self, joining: &JoinArguments) -> Result<()>;

    /// Starts or restarts Mainstay's service on the machine.
    async fn restart(&self) -> Result<()>;

    /// The last error in the log of Mainstay's service, or else that log's last line.
    async fn last_log_message(&self) -> Result<String>;

    /// Disables Mainstay's service on the machine, and stops it and its database servers. Does
    /// nothing unless the machine has joined as `host`.
    async fn leave(&self, host: &HostId) -> Result<()>;
}
