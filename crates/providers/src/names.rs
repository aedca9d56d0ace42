//! Names and notations that are the same at all providers.

use mainstay_drivers::provider::NewMachine;
use mainstay_model::{Error, MachineId, Result, error::sanitize, provider::ProviderRegion};
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    ops::RangeInclusive,
};

pub const MIB: u64 = 1 << 20;
pub const GIB: u64 = 1 << 30;
pub const X86_64: &str = "x86_64";
pub const AARCH64: &str = "aarch64";
pub const SOLD_OUT: &str = "sold out";

/// The maximum length of one label of a host name.
const MAX_NAME: usize = 63;

/// The machine's name at the provider. It ends with the IDs of the installation and the machine, so
/// that [`machine_id_from_name`] can identify a machine that has no labels.
pub fn machine_name(installation: &str, new: &NewMachine) -> String {
    let suffix = format!("-{installation}-{}", new.id.as_str().replace('_', "-"));
    let host = new.name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' });
    host.take(MAX_NAME.saturating_sub(suffix.len())).chain(suffix.chars()).collect()
}

pub fn machine_id_from_name(installation: &str, name: &str) -> Option<MachineId> {
    let (_, id) = name.rsplit_once(&format!("-{installation}-"))?;
    MachineId::parse(&id.replace('-', "_"))
}

/// Returns Mainstay's ID of a provider's machine, from its label or else from its name, and whether
/// the machine has the labels of both the installation and the machine.
pub fn identify_machine(
    installation: &str,
    name: &str,
    has_installation_label: bool,
    machine_label: Option<&str>,
) -> (Option<MachineId>, bool) {
    match machine_label.and_then(MachineId::parse) {
        Some(id) => (Some(id), has_installation_label),
        None => (machine_id_from_name(installation, name), false),
    }
}

pub fn firewall_name(installation: &str) -> String {
    format!("mainstay-{installation}")
}

/// The name of the one SSH key that all orders of an installation use.
pub fn ssh_key_name(installation: &str) -> String {
    format!("mainstay-{installation}")
}

pub fn port_range(ports: &RangeInclusive<u16>) -> String {
    if ports.start() == ports.end() {
        ports.start().to_string()
    } else {
        format!("{}-{}", ports.start(), ports.end())
    }
}

/// Clears the host bits. Hetzner refuses them, and EC2 removes them, so that the rule would never
/// compare equal.
pub fn canonical_network(network: &str) -> String {
    let read = || {
        let (address, prefix) = network.split_once('/')?;
        let prefix: u32 = prefix.parse().ok()?;
        let address: IpAddr = match address.parse::<IpAddr>().ok()? {
            IpAddr::V4(v4) => {
                Ipv4Addr::from(u32::from(v4) & !u32::MAX.checked_shr(prefix).unwrap_or(0)).into()
            }
            IpAddr::V6(v6) => {
                Ipv6Addr::from(u128::from(v6) & !u128::MAX.checked_shr(prefix).unwrap_or(0)).into()
            }
        };
        Some(format!("{address}/{prefix}"))
    };
    read().unwrap_or_else(|| network.into())
}

pub fn canonical_networks(networks: &[String]) -> Vec<String> {
    let mut all: Vec<String> = networks.iter().map(|network| canonical_network(network)).collect();
    all.sort();
    all.dedup();
    all
}

/// Parses a provider's ID. It becomes part of a URL, where anything but a number could name another
/// resource.
pub fn parse_numeric_id(id: &str) -> Result<u64> {
    id.parse().map_err(|_| {
        Error::internal(format!("the provider's ID \"{}\" is not a number", sanitize(id)))
    })
}

pub fn validate_region(account: &str, regions: &[ProviderRegion], region: &str) -> Result<()> {
    if regions.iter().any(|known| known.name == region) {
        Ok(())
    } else {
        Err(unknown_region_error(account, region))
    }
}

pub fn unknown_region_error(account: &str, region: &str) -> Error {
    Error::invalid("region", format!("provider {account} has no region \"{}\"", sanitize(region)))
        .with_hint(format!("`mainstay provider regions {account}` lists the regions"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{Secret, provider::MachinePlan};

    const INSTALLATION: &str = "abcdef012345";

    fn new_machine(name: &str) -> NewMachine {
        let architecture = X86_64.into();
        let price = None;
        let unavailable = None;
        let plan = MachinePlan {
            name: "small".into(),
            cpus: 1,
            memory_bytes: GIB,
            storage_bytes: GIB,
            architecture,
            price,
            unavailable,
        };
        NewMachine {
            id: MachineId::new(),
            name: name.into(),
            region: "r".into(),
            plan,
            firewall: "1".into(),
            user_data: Secret::new(""),
            placement: None,
            root_key: String::new(),
        }
    }

    #[test]
    fn a_name_fits_and_holds_the_id() {
        let new = new_machine(&"db_1.a".repeat(10));
        let name = machine_name(INSTALLATION, &new);
        assert!(name.len() == 63, "{name}");
        assert!(name.starts_with("db-1-adb-1-a"), "{name}");
        assert_eq!(machine_id_from_name(INSTALLATION, &name), Some(new.id));
        assert_eq!(machine_id_from_name("000000000000", &name), None);
    }

    #[test]
    fn only_both_labels_make_a_machine_labelled() {
        let new = new_machine("db");
        let name = machine_name(INSTALLATION, &new);
        let id = Some(new.id.as_str());
        for (installation, machine, is_labelled) in
            [(true, id, true), (false, id, false), (true, None, false), (true, Some("x"), false)]
        {
            assert_eq!(
                identify_machine(INSTALLATION, &name, installation, machine),
                (Some(new.id.clone()), is_labelled)
            );
        }
    }

    #[test]
    fn networks_lose_their_host_bits() {
        for (given, canonical) in [
            ("10.1.2.3/8", "10.0.0.0/8"),
            ("10.1.2.3/32", "10.1.2.3/32"),
            ("10.1.2.3/0", "0.0.0.0/0"),
            ("2001:0DB8::1/64", "2001:db8::/64"),
        ] {
            assert_eq!(canonical_network(given), canonical);
        }
    }
}
