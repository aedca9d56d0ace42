//! Providers, their machines, and hosts that Mainstay sets up.

pub use mainstay_model::provider::{MachinePlan, MachineStatus, Price, ProviderRegion};
use mainstay_model::{Action, Secret, Time, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// An account at a provider, in which Mainstay rents machines. Providers are shared by all
/// projects.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Provider {
    /// ID of the provider.
    pub id: String,
    /// Name of the provider.
    pub name: String,
    /// Type of the provider.
    pub kind: String,
    /// Whether this type was tested only against its published API description, and not with a real
    /// account.
    pub experimental: bool,
    /// URL of the API. `null` for the provider's own.
    pub endpoint: Option<String>,
    /// ID of the access key. `null` for a provider that takes a token.
    pub access_key: Option<String>,
    /// Image of new machines. `null` for the newest Debian.
    pub image: Option<String>,
    /// Public keys with which people sign in to new machines, as the user `admin`.
    pub ssh_public_keys: Vec<String>,
    /// Number of machines that Mainstay has there.
    pub machine_count: u32,
    /// Largest number of machines that Mainstay may have there.
    pub max_machines: u32,
    /// Time when the provider was added.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
}

/// A new provider. Its credentials are tried before it is saved.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddProvider {
    /// Name of the provider.
    pub name: String,
    /// Type of the provider.
    pub kind: String,
    /// API token with read and write access, for `hetzner` and `digitalocean`. It is stored
    /// encrypted and never shown.
    #[serde(default)]
    #[schema(value_type = Option<String>)]
    pub token: Option<Secret>,
    /// ID of the access key, for `ec2`.
    #[serde(default)]
    pub access_key: Option<String>,
    /// Secret access key, for `ec2`. It is stored encrypted and never shown.
    #[serde(default)]
    #[schema(value_type = Option<String>)]
    pub secret_key: Option<Secret>,
    /// URL of the API. Default: the provider's own.
    #[serde(default)]
    pub endpoint: Option<String>,
    /// Image of new machines; it needs cloud-init, systemd and apt. Default: the newest Debian.
    #[serde(default)]
    pub image: Option<String>,
    /// Public keys with which people sign in to new machines, as the user `admin`. Default: none.
    #[serde(default)]
    pub ssh_public_keys: Vec<String>,
    /// Largest number of machines that Mainstay may have there. Default: 10.
    #[serde(default)]
    pub max_machines: Option<u32>,
}

/// Changes to a provider. Fields that are left out do not change.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeProvider {
    /// New API token. It must be one of the same account.
    #[serde(default)]
    #[schema(value_type = Option<String>)]
    pub token: Option<Secret>,
    /// ID of the new access key. It must be one of the same account.
    #[serde(default)]
    pub access_key: Option<String>,
    /// New secret access key.
    #[serde(default)]
    #[schema(value_type = Option<String>)]
    pub secret_key: Option<Secret>,
    /// Image of new machines. An empty string means the newest Debian.
    #[serde(default)]
    pub image: Option<String>,
    /// Public keys with which people sign in to new machines, in place of the current ones.
    #[serde(default)]
    pub ssh_public_keys: Option<Vec<String>>,
    /// Largest number of machines that Mainstay may have there.
    #[serde(default)]
    pub max_machines: Option<u32>,
}

/// How to remove a provider.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveProvider {
    /// Name of the provider, as confirmation.
    #[serde(default)]
    pub confirm: Option<String>,
    /// Whether to remove it although it has machines. They keep running and costing money, and
    /// their firewall is no longer updated. Default: `false`.
    #[serde(default)]
    pub keep_machines: bool,
}

/// Result of trying the calls of a provider that change nothing.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ProviderCheck {
    /// Whether all calls succeeded. Whether the credentials may create machines is not checked.
    pub ok: bool,
    /// The calls, in order.
    pub calls: Vec<ProviderCall>,
}

/// One call of a provider.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ProviderCall {
    /// What was asked for.
    pub name: String,
    /// Whether the call succeeded.
    pub ok: bool,
    /// What was found, or the error.
    pub sentence: String,
}

/// A machine at a provider.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Machine {
    /// ID of the machine. For the status `foreign`, the provider's ID.
    pub id: String,
    /// Name of the machine.
    pub name: String,
    /// Name of the provider.
    pub provider: String,
    /// Region at the provider.
    pub region: String,
    /// Plan at the provider.
    pub plan: String,
    /// Price of the machine when it was created. `null` if it is unknown.
    pub price: Option<Price>,
    /// Status of the machine.
    #[schema(value_type = MachineStatus)]
    pub status: OpenEnum<MachineStatus>,
    /// What is wrong with the machine and what to do. `null` if nothing is.
    pub status_reason: Option<String>,
    /// What `status_reason` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub status_reason_actions: Vec<Action>,
    /// The RFC 3339 times in `status_reason`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub status_reason_times: Vec<String>,
    /// The provider's ID for the machine. `null` until the provider has told it.
    pub remote_id: Option<String>,
    /// Public IP address of the machine. `null` until it has one.
    pub address: Option<String>,
    /// Name of the host that runs on the machine. `null` if there is none.
    pub host: Option<String>,
}

/// The machine at a provider that a host runs on.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct HostMachine {
    /// ID of the machine.
    pub id: String,
    /// Name of the provider.
    pub provider: String,
    /// Plan at the provider.
    pub plan: String,
    /// Price of the machine when it was created. `null` if it is unknown.
    pub price: Option<Price>,
}

/// Machines to rent, one for each new node or host. Only administrators can do that.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MachineOrder {
    /// Name or ID of the provider.
    pub provider: String,
    /// Region, as listed by `GET /providers/{id}/regions`.
    pub region: String,
    /// Plan, as listed by `GET /providers/{id}/plans`.
    pub plan: String,
    /// Monthly price of one machine as you saw it. The request fails with 412 if the price is
    /// another one now. Default: any price.
    #[serde(default)]
    pub price_per_month: Option<f64>,
    /// Whether etcd, which failover between hosts needs, is not installed. Default: `false`.
    #[serde(default)]
    pub no_etcd: bool,
}

/// How Mainstay reaches a machine over SSH. It signs in with its own key. A key or password that is
/// given here is used once, to add Mainstay's key to the user's `authorized_keys`, and is not
/// stored.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SshAccess {
    /// `USER@HOST` or `USER@HOST:PORT`. The user is root, or can use `sudo` without a password.
    pub login: String,
    /// Fingerprint of the machine's host key, such as `SHA256:…`. Without it, the request fails
    /// with the code `host_key_unknown`, and `choices` has the fingerprint that the machine shows.
    #[serde(default)]
    pub fingerprint: Option<String>,
    /// Private key without a passphrase. Default: none.
    #[serde(default)]
    #[schema(value_type = Option<String>)]
    pub ssh_key: Option<Secret>,
    /// Password of the user. Default: none.
    #[serde(default)]
    #[schema(value_type = Option<String>)]
    pub password: Option<Secret>,
}

/// A host that Mainstay sets up: on a machine of yours (`ssh`), or on a new one (`machine`).
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddHost {
    /// Name of the host.
    pub name: String,
    /// How to reach the machine. Default: none, with `machine`.
    #[serde(default)]
    pub ssh: Option<SshAccess>,
    /// The machine to rent. Default: none, with `ssh`.
    #[serde(default)]
    pub machine: Option<MachineOrder>,
    /// With `ssh`: IP address at which other hosts reach the machine. It need not be on an
    /// interface there. Default: the address of `ssh` if both it and the first host's are public,
    /// otherwise the address from which the machine reaches the first host.
    #[serde(default)]
    pub address: Option<String>,
    /// With `ssh`: region of the host. Default: none.
    #[serde(default)]
    pub region: Option<String>,
    /// Labels of the host. Default: none.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Whether etcd, which failover between hosts needs, is not installed on this host and the
    /// first one. Default: `false`.
    #[serde(default)]
    pub no_etcd: bool,
}

/// Which hosts get the first host's version of Mainstay.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UpgradeHosts {
    /// Names or IDs of the hosts. Default: all hosts that have an SSH login.
    #[serde(default)]
    pub hosts: Vec<String>,
}

/// The key with which Mainstay signs in to machines.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SshKey {
    /// The public key, as a line for `authorized_keys`.
    pub public_key: String,
}
