//! Providers, and the machines that Mainstay rents from them.

use crate::{HostId, MachineId, ProviderId, Time, size_plan::SizePlan};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The default limit on the machines that Mainstay may rent through one provider account.
pub const DEFAULT_MAX_MACHINES: u32 = 10;
/// Converts an hourly price to a monthly one, for providers that publish only the former.
pub const HOURS_PER_MONTH: f64 = 730.0;

/// An account at a cloud provider. Its token or secret key is kept with the secrets.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProviderAccount {
    pub id: ProviderId,
    /// The name by which users refer to this cloud account in Mainstay.
    pub name: String,
    /// The name of the provider's driver, such as `hetzner`.
    pub kind: String,
    /// Overrides the URL of the provider's API.
    pub endpoint: Option<String>,
    /// The ID of the access key. `None` for a provider that takes a token.
    pub access_key: Option<String>,
    /// The operating system image of new machines. `None` means the newest Debian.
    pub image: Option<String>,
    /// Public keys with which people sign in to new machines.
    pub ssh_keys: Vec<String>,
    /// The most machines that Mainstay may have in this account.
    pub max_machines: u32,
    pub created_at: Time,
}

/// A location where a provider has machines.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ProviderRegion {
    /// Name of the region at the provider, such as `fsn1`.
    pub name: String,
    /// Display name of the region.
    pub title: String,
}

/// What one machine costs, with its IPv4 address and its disk, and without traffic.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Price {
    /// Price of one hour.
    pub per_hour: f64,
    /// Price of one month.
    pub per_month: f64,
    /// Currency, such as `EUR`.
    pub currency: String,
    /// Whether the price includes VAT.
    pub includes_vat: bool,
}

impl Price {
    /// Formats the total price of `machines` machines. `None` means that the provider gives no
    /// price.
    pub fn format_total(price: Option<&Price>, machines: usize) -> String {
        let Some(Price { per_hour, per_month, currency, includes_vat }) = price else {
            return "an unknown amount".into();
        };
        let hour = per_hour * machines as f64;
        let month = per_month * machines as f64;
        let vat = if *includes_vat { "with" } else { "without" };
        format!("{month:.2} {currency} per month ({hour:.4} per hour, {vat} VAT)")
    }
}

/// A size of machine that a provider offers in a region.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct MachinePlan {
    /// Name of the plan at the provider, such as `cx23`.
    pub name: String,
    /// Number of CPUs.
    pub cpus: u64,
    /// Memory in bytes.
    pub memory_bytes: u64,
    /// Disk space in bytes.
    pub storage_bytes: u64,
    /// Kind of processor: `x86_64` or `aarch64`.
    pub architecture: String,
    /// Price of one machine. `null` if it is unknown.
    pub price: Option<Price>,
    /// Why the plan cannot be chosen now, such as `sold out`. `null` if it can.
    pub unavailable: Option<String>,
}

impl MachinePlan {
    /// The size plan of a node that has the whole machine for itself.
    pub fn node_size(&self) -> SizePlan {
        let MachinePlan { name, cpus, memory_bytes, storage_bytes, .. } = self.clone();
        let price_per_hour = None;
        let price_per_month = None;
        let unavailable = None;
        SizePlan {
            title: name.clone(),
            name,
            cpus,
            memory_bytes,
            storage_bytes,
            shared: false,
            price_per_hour,
            price_per_month,
            unavailable,
        }
    }
}

/// A rented machine. The record is stored before the machine is ordered, and kept until the
/// provider confirms that it is gone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Machine {
    /// Mainstay's own ID of the rented machine. The provider's is `remote_id`.
    pub id: MachineId,
    /// The provider account through which the machine is rented.
    pub provider: ProviderId,
    /// The rented machine's name, which it also gets as a host.
    pub name: String,
    /// The provider's name of the region that the machine is in.
    pub region: String,
    /// The machine's size and price, as they were when it was ordered.
    pub plan: MachinePlan,
    /// The host ID with which the machine joins the installation.
    pub host: HostId,
    /// When the machine was last ordered. `None` if it never was, or if the provider refused the
    /// order.
    pub requested_at: Option<Time>,
    /// The provider's ID of the machine.
    pub remote_id: Option<String>,
    /// The machine's IP address. `None` until the provider has reported it.
    pub address: Option<IpAddr>,
    /// The provider's placement group or zone that the machine was ordered in, to keep machines on
    /// different physical servers.
    #[serde(default)]
    pub placement: Option<String>,
    /// The IDs of the provider's asynchronous jobs that create and start the machine.
    #[serde(default)]
    pub actions: Vec<String>,
    /// Whether the provider has reported that one of the `actions` failed.
    #[serde(default)]
    pub has_failed_to_start: bool,
    /// Whether the machine has joined as a host.
    pub is_set_up: bool,
    pub created_at: Time,
}

impl Machine {
    /// Whether a machine that the provider lists is this one: by `remote_id` once that is known, as
    /// a clone has the same labels, and before that by the `label` with Mainstay's ID.
    pub fn matches(&self, label: Option<&MachineId>, remote_id: &str) -> bool {
        self.remote_id.as_ref().map_or(label == Some(&self.id), |own| own == remote_id)
    }

    /// The machine's price per month and per hour, as text for users.
    pub fn format_cost(&self) -> String {
        Price::format_total(self.plan.price.as_ref(), 1)
    }
}

/// Status of a machine: `creating` (it is not a host yet); `in_use` (its host has nodes); `idle`
/// (its host has no nodes); `no_host` (its host was removed, and it is still paid for); `missing`
/// (the provider does not list it); `foreign` (it has the label of this installation, but Mainstay
/// has no record of it); `unknown` (the provider could not be asked).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MachineStatus {
    Creating,
    InUse,
    /// The machine's host has no nodes.
    Idle,
    /// The machine's host was removed, and the machine is still paid for.
    NoHost,
    /// The provider does not list the machine.
    Missing,
    /// The machine has the label of this installation, but Mainstay has no record of it.
    Foreign,
    /// The provider could not be asked.
    Unknown,
}
