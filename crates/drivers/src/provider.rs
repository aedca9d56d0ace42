//! Providers: accounts in which Mainstay rents machines.
//!
//! An error of [`Provider::create`] with a transient kind other than `TooMany` means that the
//! machine may exist. Every other error means that the provider has refused.

use crate::Result;
use async_trait::async_trait;
use mainstay_model::{
    MachineId, Secret,
    provider::{MachinePlan, ProviderAccount, ProviderRegion},
};
use std::{
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
    sync::Arc,
};

/// The name of the label on every cloud resource that Mainstay creates. Its value is
/// [`ProviderSpec::installation`].
pub const INSTALLATION_LABEL: &str = "mainstay-installation";
/// The name of the label on a rented machine and its disk. Its value is a [`MachineId`].
pub const MACHINE_LABEL: &str = "mainstay-machine";

/// All that is needed to call a cloud provider's API for one account.
#[derive(Debug, Clone)]
pub struct ProviderSpec {
    /// The account's settings, such as the kind of provider and its API URL, without the secret.
    pub account: ProviderAccount,
    /// The API token, or the secret key that belongs to the access key.
    pub secret: Secret,
    /// Identifies this installation of Mainstay, in lower-case letters and digits.
    pub installation: String,
    /// Mainstay's own addresses, which are never connected to.
    pub own_addresses: Vec<SocketAddr>,
    /// Whether the account is already stored in Mainstay, not just being added. Only then can an
    /// error advise changing its credentials.
    pub is_saved: bool,
}

/// The order for one machine at a cloud provider.
#[derive(Debug, Clone)]
pub struct NewMachine {
    /// Mainstay's own ID for the machine, which goes into its label.
    pub id: MachineId,
    /// The name of the machine's host. The machine's name at the provider begins with it.
    pub name: String,
    /// The provider's name of the region to create the machine in.
    pub region: String,
    /// The machine type (size) to order.
    pub plan: MachinePlan,
    /// The firewall's ID, as [`Provider::set_firewall`] returned it.
    pub firewall: String,
    /// The cloud-init configuration for the machine's first boot.
    pub user_data: Secret,
    /// The machine's placement group or zone; see [`SpreadStrategy`].
    pub placement: Option<String>,
    /// An SSH public key whose private key nobody has. Some providers give root an expired password
    /// unless the order names a key.
    pub root_key: String,
}

/// An order for a machine that the provider has accepted.
#[derive(Debug, Clone)]
pub struct AcceptedOrder {
    /// The provider's ID of the new machine.
    pub remote_id: String,
    /// The IDs of the provider's asynchronous actions for the order, for [`Provider::has_started`].
    pub actions: Vec<String>,
}

/// How a provider keeps machines on different physical servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SpreadStrategy {
    /// Placement groups of at most this many machines, each on a different server. A group is
    /// created with its first machine.
    Groups(usize),
    /// Machines in different zones are on different servers.
    Zones(Vec<String>),
    /// The provider offers no way to keep machines on different servers.
    Unsupported,
}

/// A machine as the provider shows it now.
#[derive(Debug, Clone, PartialEq)]
pub struct FoundMachine {
    /// The provider's ID of the machine.
    pub remote_id: String,
    /// The machine's name at the provider.
    pub name: String,
    /// The provider's name of the region that the machine is in.
    pub region: String,
    /// The provider's name of the machine type (size).
    pub plan: String,
    /// The machine's state, in the provider's own terms.
    pub state: String,
    /// The machine's public IPv4 address, if it has one.
    pub address: Option<IpAddr>,
    /// Mainstay's ID of the machine, taken from its label or else from its name.
    pub machine: Option<MachineId>,
    /// Whether the machine has the provider labels (tags) with this installation's ID and with its
    /// own ID, which show that this installation created it.
    pub is_labelled: bool,
}

/// Allows incoming TCP connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FirewallRule {
    /// The TCP ports that the rule opens.
    pub ports: RangeInclusive<u16>,
    /// The networks that may connect, IPv4 or IPv6, such as `192.0.2.7/32`. At least one.
    pub sources: Vec<String>,
}

/// The API client for one account at a cloud provider, where Mainstay rents machines.
#[async_trait]
pub trait Provider: Send + Sync {
    /// Lists the provider's regions, in which machines can be ordered.
    async fn regions(&self) -> Result<Vec<ProviderRegion>>;

    /// Lists the region's machine types, including sold-out ones, which have `unavailable` set.
    async fn plans(&self, region: &str) -> Result<Vec<MachinePlan>>;

    /// The provider's name for the image that new machines get. An error if there is none.
    async fn image(&self, region: &str, architecture: &str) -> Result<String>;

    /// Lists this installation's existing machines, in one region or in all.
    async fn list_machines(&self, region: Option<&str>) -> Result<Vec<FoundMachine>>;

    /// One machine, whatever its labels are. `None` if it is gone.
    async fn get_machine(&self, region: &str, remote_id: &str) -> Result<Option<FoundMachine>>;

    /// Lists the disks and addresses in all regions that have this installation's label but belong
    /// to no machine, such as `volume 17`.
    async fn orphaned_resources(&self) -> Result<Vec<String>>;

    /// How machines of this type in this region can be kept on different physical servers.
    async fn spread_strategy(&self, region: &str, plan: &str) -> Result<SpreadStrategy>;

    /// Fails if ordering this many machines is known not to work while the firewall has these
    /// rules; each machine adds one source to them. Possible obstacles are returned as warnings.
    async fn check_order(&self, _rules: &[FirewallRule], _machines: usize) -> Result<Vec<String>> {
        Ok(vec![])
    }

    /// Orders a machine, with labels and firewall. Sends at most one request that may create one.
    async fn create(&self, new: &NewMachine) -> Result<AcceptedOrder>;

    /// Whether the provider has finished the asynchronous `actions` that create an ordered machine.
    /// The error `MachineSilent` means that one has failed.
    async fn has_started(&self, _actions: &[String]) -> Result<bool> {
        Ok(true)
    }

    /// Deletes the placement groups and SSH keys that `create` has added and that no machine needs
    /// any more.
    async fn clean_up(&self) -> Result<()> {
        Ok(())
    }

    /// Requests the machine's deletion. Succeeds if it is already gone or being deleted.
    async fn destroy(&self, region: &str, remote_id: &str) -> Result<()>;

    /// Creates the firewall of this installation if there is none, gives it exactly these rules,
    /// and returns its ID. All outgoing traffic is allowed. A provider may have one firewall for
    /// all regions.
    async fn set_firewall(&self, region: &str, rules: &[FirewallRule]) -> Result<String>;

    /// Whether this installation's firewall exists. It is not visible with the credentials of
    /// another account.
    async fn has_firewall(&self, region: &str) -> Result<bool>;
}

/// Creates the API clients for cloud provider accounts.
pub trait ProviderFactory: Send + Sync {
    /// Creates the API client for the account in `spec`. Fails if the spec is malformed. Sends no
    /// request.
    fn open(&self, spec: &ProviderSpec) -> Result<Arc<dyn Provider>>;
}
