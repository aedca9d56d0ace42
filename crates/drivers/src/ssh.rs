//! Making a machine a host over SSH.

use crate::{Result, progress::Progress};
use async_trait::async_trait;
use mainstay_model::{HostId, Secret, fleet::SshLogin};
use std::net::{IpAddr, SocketAddr};

#[derive(Debug, Clone)]
pub enum SignIn {
    /// A private key.
    Key(Secret),
    Password(Secret),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicKey {
    /// As in `authorized_keys`.
    pub line: String,
    pub fingerprint: String,
}

/// What a machine says of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MachineFacts {
    /// As `uname -m` has it.
    pub architecture: String,
    /// `None` with another C library.
    pub glibc: Option<String>,
    /// How far its clock is ahead.
    pub clock_seconds: i64,
    pub has_systemd: bool,
    /// Whether Mainstay is installed as a package.
    pub is_packaged: bool,
    /// Whether the installed program is the one of this process.
    pub has_program: bool,
    /// Whether its service runs that program.
    pub runs_program: bool,
    pub has_nodes: bool,
    /// As which it has joined this installation or another one.
    pub host: Option<HostId>,
}

/// The etcd that a machine has, or can get.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MachineEtcd {
    /// The version of the installed program.
    pub installed: Option<String>,
    pub has_apt: bool,
    /// The version that apt would install. `None` also while apt has no lists of packages.
    pub package: Option<String>,
}

#[derive(Debug, Clone)]
pub struct Joining {
    pub server: IpAddr,
    pub token: Secret,
    pub name: String,
    /// `None`: the one from which it reaches the server.
    pub address: Option<IpAddr>,
}

#[async_trait]
pub trait Ssh: Send + Sync {
    /// A private key.
    fn new_key(&self) -> Result<Secret>;

    fn public_key(&self, private: &Secret) -> Result<PublicKey>;

    /// Signs in only if the machine shows the host key of `to`. The error `HostKeyUnknown` or `HostKeyChanged` has the fingerprint of the
    /// machine's key as its choice. `SshRefused` is for a key or password that is not accepted.
    async fn connect(&self, to: &SshLogin, with: &SignIn, own: Vec<SocketAddr>) -> Result<Box<dyn Remote>>;
}

/// A connection to a machine. All but `authorize` and `revoke` needs root there, or `sudo` without a password.
#[async_trait]
pub trait Remote: Send + Sync {
    /// Of this machine, and of the other one.
    fn addresses(&self) -> (IpAddr, IpAddr);

    async fn facts(&self) -> Result<MachineFacts>;

    async fn etcd(&self) -> Result<MachineEtcd>;

    /// Lets the key sign in as this user.
    async fn authorize(&self, key: &PublicKey) -> Result<()>;

    /// Removes the lines with this key from the user's `authorized_keys`, and no other line.
    async fn revoke(&self, key: &PublicKey) -> Result<()>;

    async fn replace_host_key(&self, private: &Secret) -> Result<()>;

    /// Copies the program of this process, and adds its service. The program that was there is kept for [`Remote::roll_back`].
    async fn install(&self, progress: &Progress) -> Result<()>;

    async fn roll_back(&self) -> Result<()>;

    async fn join(&self, joining: &Joining) -> Result<()>;

    /// Starts the service, or starts it again.
    async fn restart(&self) -> Result<()>;

    /// The last error in the service's log, or else its last line.
    async fn log(&self) -> Result<String>;

    /// Stops Mainstay permanently, if the machine has joined as this host.
    async fn leave(&self, host: &HostId) -> Result<()>;
}
