//! Providers: accounts in which Mainstay rents machines.
//!
//! An error of [`Provider::create`] with a transient kind other than `TooMany` means that the machine may exist. Every other error means
//! that the provider has refused.

use crate::Result;
use async_trait::async_trait;
use mainstay_model::{
    MachineId, Secret,
    provider::{Account, MachinePlan, ProviderRegion},
};
use std::{
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
    sync::Arc,
};

/// On everything that Mainstay creates. Its value is [`ProviderSpec::installation`].
pub const INSTALLATION_LABEL: &str = "mainstay-installation";
/// On a machine and its disk. Its value is a [`MachineId`].
pub const MACHINE_LABEL: &str = "mainstay-machine";

#[derive(Debug, Clone)]
pub struct ProviderSpec {
    pub account: Account,
    /// The token, or the secret key that belongs to the access key.
    pub secret: Secret,
    /// Lower-case letters and digits.
    pub installation: String,
    /// Mainstay's own addresses, which are never connected to.
    pub own_addresses: Vec<SocketAddr>,
    /// Whether Mainstay has stored the account. Only then can an error advise changing its credentials.
    pub is_saved: bool,
}

#[derive(Debug, Clone)]
pub struct NewMachine {
    pub id: MachineId,
    /// Of its host. The name at the provider begins with it.
    pub name: String,
    pub region: String,
    pub plan: MachinePlan,
    /// As [`Provider::set_firewall`] returned it.
    pub firewall: String,
    /// A cloud-config.
    pub user_data: Secret,
    /// Its group or zone; see [`Spread`].
    pub placement: Option<String>,
    /// A public key whose private key nobody has. Some providers give root an expired password unless the order names a key.
    pub root_key: String,
}

/// An order that the provider has accepted.
#[derive(Debug, Clone)]
pub struct AcceptedOrder {
    pub remote_id: String,
    /// The IDs of what the provider does afterwards, for [`Provider::has_started`].
    pub actions: Vec<String>,
}

/// How a provider keeps machines on different physical servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Spread {
    /// The machines of a group are apart. A group takes so many, and is created with the first one.
    Groups(usize),
    /// Machines in different zones are apart.
    Zones(Vec<String>),
    Unsupported,
}

/// A machine as the provider shows it now.
#[derive(Debug, Clone, PartialEq)]
pub struct FoundMachine {
    pub remote_id: String,
    pub name: String,
    pub region: String,
    pub plan: String,
    /// The provider's own word.
    pub state: String,
    /// Its public IPv4 address.
    pub address: Option<IpAddr>,
    /// By its label, or else by its name.
    pub machine: Option<MachineId>,
    /// Whether it has both labels, that of this installation and that of `machine`.
    pub is_labelled: bool,
}

/// Lets TCP connections in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FirewallRule {
    pub ports: RangeInclusive<u16>,
    /// IPv4 or IPv6 networks, such as `192.0.2.7/32`. At least one.
    pub sources: Vec<String>,
}

#[async_trait]
pub trait Provider: Send + Sync {
    async fn regions(&self) -> Result<Vec<ProviderRegion>>;

    /// Also those that are sold out, with `unavailable` set.
    async fn plans(&self, region: &str) -> Result<Vec<MachinePlan>>;

    /// The provider's name for the image that new machines get. An error if there is none.
    async fn image(&self, region: &str, architecture: &str) -> Result<String>;

    /// The machines of this installation that are not gone, in one region or in all.
    async fn find(&self, region: Option<&str>) -> Result<Vec<FoundMachine>>;

    /// One machine, whatever its labels are. `None` if it is gone.
    async fn get(&self, region: &str, remote_id: &str) -> Result<Option<FoundMachine>>;

    /// Disks and addresses in all regions that have the label of this installation and belong to no machine, such as `volume 17`.
    async fn leftovers(&self) -> Result<Vec<String>>;

    async fn spread(&self, region: &str, plan: &str) -> Result<Spread>;

    /// What is known to hinder an order of so many machines, while the firewall has these rules. Each machine needs one more source.
    /// What may be no obstacle is returned as a warning.
    async fn check_order(&self, _rules: &[FirewallRule], _machines: usize) -> Result<Vec<String>> {
        Ok(vec![])
    }

    /// Sends at most one request that may create a machine, with labels and firewall.
    async fn create(&self, new: &NewMachine) -> Result<AcceptedOrder>;

    /// Whether the actions of an order have ended well. The error `MachineSilent` says that one has failed.
    async fn has_started(&self, _actions: &[String]) -> Result<bool> {
        Ok(true)
    }

    /// Deletes the groups and SSH keys that `create` has added and that no machine needs any more.
    async fn clean_up(&self) -> Result<()> {
        Ok(())
    }

    /// Asks for that. A machine that is gone, or on its way, is a success.
    async fn destroy(&self, region: &str, remote_id: &str) -> Result<()>;

    /// Creates the firewall of this installation if there is none, gives it exactly these rules, and returns its ID. All outgoing
    /// traffic is allowed. A provider may have one firewall for all regions.
    async fn set_firewall(&self, region: &str, rules: &[FirewallRule]) -> Result<String>;

    /// The credentials of another account do not see it.
    async fn has_firewall(&self, region: &str) -> Result<bool>;
}

pub trait Providers: Send + Sync {
    /// Refuses what is not well-formed, and asks nobody.
    fn open(&self, spec: &ProviderSpec) -> Result<Arc<dyn Provider>>;
}
