//! The hosts of an installation, and how their gateways reach each other's nodes.

use crate::{
    ClusterId, Error, HostId, NodeId, Result, Secret, Time, cluster::SocketAddress, error::sanitize,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

/// An extra DNS name that marks every certificate whose private key an engine holds. Mainstay's own
/// clients trust no server that presents it, so that an engine cannot pose as the API.
pub const NODE_MARKER_NAME: &str = "node.mainstay.invalid";
/// The common name in the certificates of hosts, and in no others.
pub const HOST_COMMON_NAME: &str = "Mainstay host";

/// The port on which agents accept calls.
pub const AGENT_PORT: u16 = 8421;
/// The port on which a gateway accepts tunnels to the nodes of its host.
pub const TUNNEL_PORT: u16 = 8424;

/// The port of a host's plain HTTP health check, which says whether clients should be sent to the
/// host.
pub const HEALTH_PORT: u16 = 8425;

const MAX_LABELS: usize = 32;
/// The length of an SSH host key's fingerprint: `SHA256:` and 43 characters of Base64.
const FINGERPRINT_BYTES: usize = 50;

/// A machine with an agent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Host {
    pub id: HostId,
    /// The host's name. Empty for the control-plane host until it is given one; until then it has
    /// the name of its machine.
    pub name: String,
    /// The address at which other hosts reach this host. The first host has none until it is given
    /// one.
    pub address: Option<IpAddr>,
    /// The host's region, if one is set. The nodes of a cluster are spread over regions.
    pub region: Option<String>,
    /// The address to listen on, if `address` is on none of the host's interfaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen_address: Option<IpAddr>,
    /// The SSH login at which the host accepts Mainstay's own key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ssh: Option<SshLogin>,
    /// Free-form labels for the user's own purposes.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Whether the host is drained, and so gets no new nodes.
    pub drained: bool,
    /// Whether the host may take over the control plane, and so become the first host.
    #[serde(default)]
    pub standby: bool,
    /// The public key and certificate expiry of a host that joined the installation. `None` for the
    /// host that runs the control plane.
    pub member: Option<HostIdentity>,
    /// Former primaries on this host that must still be fenced (kept from running), because they
    /// were replaced while the host did not answer. Each has that promotion's fencing token.
    #[serde(default)]
    pub to_fence: Vec<(NodeId, i64)>,
    pub joined_at: Time,
}

/// The user, address and host key with which Mainstay connects to a machine over SSH.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SshLogin {
    pub user: String,
    /// The machine's host name or IP address.
    pub host: String,
    pub port: u16,
    /// The fingerprint of the SSH host key, such as `SHA256:…`.
    pub fingerprint: Option<String>,
}

impl SshLogin {
    /// Parses `[ssh://][USER@]HOST[:PORT]`. `fingerprint` may be a whole output line of
    /// `ssh-keygen -l`.
    pub fn parse(text: &str, fingerprint: Option<&str>) -> Result<SshLogin> {
        let text = text
            .trim()
            .trim_start_matches("ssh://")
            .trim_start_matches("ssh ")
            .trim_end_matches('/');
        let (user, rest) = text.split_once('@').unwrap_or(("root", text));
        if user.is_empty()
            || !user.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
        {
            return Err(Error::invalid(
                "ssh",
                format!(
                    "\"{}\" is not a user name; write USER@HOST, such as root@192.0.2.7",
                    sanitize(user)
                ),
            ));
        }
        let (host, port) = crate::host_name::parse_with_port("ssh", rest)?;
        let parse_fingerprint = |text: &str| {
            let word = text
                .split_whitespace()
                .map(|word| word.trim_matches(['"', '\'', '.', '=']))
                .find(|word| word.starts_with("SHA256:"));
            let why = "a fingerprint is SHA256: and 43 characters, as `ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub` prints it";
            word.filter(|word| word.len() == FINGERPRINT_BYTES)
                .map(String::from)
                .ok_or_else(|| Error::invalid("fingerprint", why))
        };
        Ok(SshLogin {
            user: user.into(),
            host,
            port: port.unwrap_or(22),
            fingerprint: fingerprint.map(parse_fingerprint).transpose()?,
        })
    }
}

impl std::fmt::Display for SshLogin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.port {
            22 => write!(f, "{}@{}", self.user, self.host),
            port => write!(f, "{}@{}", self.user, SocketAddress { host: self.host.clone(), port }),
        }
    }
}

/// The data that a standby host stores, so that it can take over the control plane from the first
/// host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StandbyConfig {
    /// The standby host's own ID.
    pub host: HostId,
    /// The standby host's name.
    pub name: String,
    /// The address at which other hosts reach the standby host.
    pub address: IpAddr,
    /// The configuration that all standby hosts share, as JSON: the credentials of Mainstay's own
    /// database, the CA and the command-line flags. Only the code that starts a control plane
    /// parses it.
    pub shared: Secret,
}

/// The identity of a host that joined the installation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HostIdentity {
    /// The host's public key, hexadecimal. The private key never leaves the host.
    pub public_key: String,
    /// When the host's certificate expires.
    pub certificate_until: Time,
}

impl Host {
    /// The host's ID, or `None` for the host that runs the control plane, as `Node::host` stores
    /// it.
    pub fn id_unless_first(&self) -> Option<HostId> {
        self.member.as_ref().map(|_| self.id.clone())
    }

    /// The address that the host listens on.
    pub fn local_address(&self) -> Option<IpAddr> {
        self.listen_address.or(self.address)
    }
}

/// State of the control plane's high availability: `off`; `turning_on`; `on` (Mainstay's own
/// database is in a cluster on its hosts); `turning_off`; `external` (it is in a PostgreSQL server
/// that `--store-file` names).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HighAvailabilityState {
    Off,
    TurningOn,
    On,
    TurningOff,
    External,
}

/// Status of a host: `ready`; `drained` (it gets no new nodes); `unreachable` (its agent does not
/// answer); `unknown` (not checked yet).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HostStatus {
    Ready,
    Drained,
    Unreachable,
    Unknown,
}

/// The token that lets one machine join the installation as a host, and tells it which server to
/// trust.
#[derive(Debug, Clone, PartialEq)]
pub struct JoinToken {
    /// SHA-256 of the CA's certificate, hexadecimal.
    pub fingerprint: String,
    /// The secret with which the machine proves that it may join.
    pub secret: Secret,
}

impl JoinToken {
    /// The token as text for the user, including its secret: `msj_FINGERPRINT_SECRET`.
    pub fn reveal(&self) -> String {
        format!("msj_{}_{}", self.fingerprint, self.secret.reveal())
    }

    /// Parses a token. Ignores whitespace and quotes, because a terminal or an e-mail may have
    /// wrapped the line.
    pub fn parse(text: &str) -> Result<JoinToken> {
        let text: String = text
            .chars()
            .filter(|c| !c.is_whitespace() && !matches!(c, '"' | '\'' | '\u{feff}'))
            .collect();
        match text.split('_').collect::<Vec<_>>()[..] {
            ["msj", fingerprint, secret] if fingerprint.len() == 64 && !secret.is_empty() => {
                Ok(JoinToken { fingerprint: fingerprint.into(), secret: Secret::new(secret) })
            }
            _ => Err(Error::invalid(
                "token",
                "this is not a complete host token; `mainstay host token` prints one that begins with msj_",
            )),
        }
    }
}

/// The tunnel configuration of one host's gateway. A node has the same loopback address on every
/// host that needs it. On hosts where the node does not run, the gateway listens at that address
/// and forwards connections to the gateway of the node's host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TunnelConfig {
    /// The address at which the gateway accepts tunnels from other gateways. `None` if there is no
    /// other host.
    pub listen: Option<SocketAddr>,
    /// The nodes on other hosts to which this gateway forwards connections.
    #[serde(rename = "far")]
    pub outbound: Vec<OutboundTunnel>,
    /// The nodes on this host that other hosts may reach through this gateway.
    #[serde(rename = "near")]
    pub inbound: Vec<InboundTunnel>,
    /// Nodes that also have ports for traffic within their cluster. The host's agent turns these
    /// into entries of `outbound` and `inbound`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<MultiPortNode>,
    /// The installation's floating IP address, if it has one. Endpoints that are open to other
    /// machines listen on it too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floating: Option<IpAddr>,
}

/// A DNS name or floating IP address through which clients reach the endpoints without naming one
/// host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedAddress {
    /// A DNS name by which clients reach the endpoints, if one is configured.
    pub name: Option<String>,
    /// A floating IP address. Endpoints that are open to other machines listen on it too, on every
    /// host, whether or not the host has the address now.
    pub floating: Option<IpAddr>,
}

impl SharedAddress {
    /// Validates and normalizes the DNS name and the floating address.
    pub fn new(name: Option<&str>, floating: Option<IpAddr>) -> Result<SharedAddress> {
        let name =
            name.map(|name| crate::host_name::parse("endpoint_name", name.trim())).transpose()?;
        let name = name.map(|name| name.trim_end_matches('.').to_ascii_lowercase());
        // Names under `.invalid` are reserved for the roles of hosts.
        if let Some(name) = name.as_ref().filter(|name| name.rsplit('.').next() == Some("invalid"))
        {
            return Err(Error::invalid(
                "endpoint_name",
                format!(
                    "{name} cannot be resolved; use a name of your DNS, such as db.example.com"
                ),
            ));
        }
        Ok(SharedAddress {
            name,
            floating: floating
                .map(|address| check_reachable("floating_address", address))
                .transpose()?,
        })
    }

    /// The names that certificates must be valid for. URLs use the first one.
    pub fn names(&self) -> Vec<String> {
        self.name.iter().cloned().chain(self.floating.map(|address| address.to_string())).collect()
    }

    /// The endpoint with the shared name or address as its host. Unchanged if there is none, or if
    /// the endpoint is on loopback.
    pub fn apply_to(&self, endpoint: &SocketAddress) -> SocketAddress {
        let host = if endpoint.is_local() { None } else { self.names().into_iter().next() };
        SocketAddress { host: host.unwrap_or_else(|| endpoint.host.clone()), port: endpoint.port }
    }
}

/// A node whose engine listens on extra ports for traffic within its cluster, which need tunnels
/// too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MultiPortNode {
    /// The name of the node's engine.
    pub engine: String,
    /// The ID of the node whose extra ports need tunnels.
    pub node: NodeId,
    /// The node's loopback address with its main port, as in the node's outbound or inbound tunnel.
    pub address: SocketAddr,
}

/// A tunnel from this host's gateway to a node on another host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutboundTunnel {
    /// The ID of the cluster of the node that the tunnel leads to.
    pub cluster: ClusterId,
    /// The ID of the node on another host that the tunnel leads to.
    pub node: NodeId,
    /// The node's loopback address, at which this host's gateway listens.
    pub address: SocketAddr,
    /// The host on which the node runs.
    pub host: HostId,
    /// The tunnel address of the gateway on the node's host.
    pub gateway: SocketAddr,
}

/// A node on this host, and the hosts that may connect to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InboundTunnel {
    /// The node's loopback address on this host.
    pub address: SocketAddr,
    /// The hosts that may connect to the node.
    pub from: Vec<HostId>,
}

/// The addresses that a gateway cannot listen on, and why.
pub type TunnelProblems = BTreeMap<SocketAddr, String>;

/// Validates the name of a host or region, or a label's key, and returns it in lower case. A name
/// that has the form of a host ID is refused.
pub fn parse_name(field: &str, text: &str) -> Result<String> {
    let word = text.trim().to_ascii_lowercase();
    let is_inner_byte = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'.' || b == b'_';
    let fits = word.len() <= 63
        && word.bytes().all(is_inner_byte)
        && word.starts_with(|c: char| c.is_ascii_alphanumeric());
    if fits && HostId::parse(&word).is_none() {
        return Ok(word);
    }
    let why = format!(
        "\"{}\" is not valid; use up to 63 letters, digits, dots and hyphens, such as db-2 or eu-west",
        sanitize(text)
    );
    Err(Error::invalid(field, why))
}

/// Validates and normalizes the labels of a host.
pub fn normalize_labels(given: BTreeMap<String, String>) -> Result<BTreeMap<String, String>> {
    if given.len() > MAX_LABELS {
        return Err(Error::invalid(
            "labels",
            format!("a host can have at most {MAX_LABELS} labels"),
        ));
    }
    let check_label = |(key, value): (String, String)| match value.chars().count() <= 200
        && !value.contains(char::is_control)
    {
        true => Ok((parse_name("labels", &key)?, value.trim().to_string())),
        false => Err(Error::invalid(
            "labels",
            format!(
                "the value of \"{}\" must be one line of at most 200 characters",
                sanitize(&key)
            ),
        )),
    };
    given.into_iter().map(check_label).collect()
}

/// Returns the address in canonical form, or an error if other machines could not reach it
/// (loopback, link-local, multicast).
pub fn check_reachable(field: &str, address: IpAddr) -> Result<IpAddr> {
    let address = address.to_canonical();
    let is_local = match address {
        IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast() || v4.octets()[0] == 0,
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    };
    if is_local || address.is_loopback() || address.is_unspecified() || address.is_multicast() {
        return Err(Error::invalid(
            field,
            format!(
                "other machines cannot reach {address}; use this machine's address in their network"
            ),
        ));
    }
    Ok(address)
}

/// Whether the address is public: machines in other networks can connect to it.
pub fn is_public(address: IpAddr) -> bool {
    let is_private = match address {
        // Also 100.64.0.0/10, which carriers and VPNs use.
        IpAddr::V4(v4) => v4.is_private() || (v4.octets()[0] == 100 && v4.octets()[1] & 0xc0 == 64),
        IpAddr::V6(v6) => v6.is_unique_local(),
    };
    !is_private && check_reachable("address", address).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_read_as_meant() {
        assert_eq!(parse_name("name", " DB-2.Example ").as_deref(), Ok("db-2.example"));
        for bad in ["", "-a", "a b", "ü", &"a".repeat(64), HostId::new().as_str()] {
            assert_eq!(
                parse_name("name", bad).unwrap_err().field.as_deref(),
                Some("name"),
                "{bad}"
            );
        }
    }

    #[test]
    fn a_token_survives_being_copied() {
        let token = JoinToken { fingerprint: "ab".repeat(32), secret: Secret::new("Secret2") };
        let text = token.reveal();
        assert_eq!(
            JoinToken::parse(&format!(" '{}\r\n{}'\n", &text[..40], &text[40..])),
            Ok(token)
        );
        assert!(
            [&text[..60], &text[4..], ""].into_iter().all(|bad| JoinToken::parse(bad).is_err())
        );
    }

    #[test]
    fn a_shared_name_is_for_endpoints_that_other_machines_reach() {
        let at = |host: &str| SocketAddress { host: host.into(), port: 5432 };
        let floating = Some([10, 0, 0, 9].into());
        let both = SharedAddress::new(Some(" DB.Example.com. "), floating).unwrap();
        assert_eq!(
            [both.apply_to(&at("10.0.0.1")), both.apply_to(&at("127.64.0.2"))],
            [at("db.example.com"), at("127.64.0.2")]
        );
        assert_eq!(
            SharedAddress::new(None, floating).unwrap().apply_to(&at("10.0.0.1")),
            at("10.0.0.9")
        );
        for bad in [
            "control.mainstay.invalid",
            "Control.Mainstay.INVALID.",
            "*.example.com",
            "db:5432",
            "",
        ] {
            assert_eq!(
                SharedAddress::new(Some(bad), None).unwrap_err().field.as_deref(),
                Some("endpoint_name"),
                "{bad}"
            );
        }
    }

    #[test]
    fn a_login_is_read_as_people_write_it() {
        let read = |text| SshLogin::parse(text, None).map(|login| login.to_string()).ok();
        for (text, login) in [
            ("db2", "root@db2"),
            (" ssh ada@10.0.0.2 ", "ada@10.0.0.2"),
            ("ssh://a.b@[fd00::2]:2222/", "a.b@[fd00::2]:2222"),
        ] {
            assert_eq!(read(text).as_deref(), Some(login));
        }
        assert!(
            ["", "@db", "root@", "a b@db", "root:secret@db", "root@db:0", "root@db;id"]
                .into_iter()
                .all(|bad| read(bad).is_none())
        );
        let print = format!("SHA256:{}", "a".repeat(43));
        let of = |text: &str| SshLogin::parse("db", Some(text)).map(|login| login.fingerprint);
        for text in [
            format!("{print}="),
            format!("256 {print} root@db (ED25519)\n"),
            format!("ED25519 key fingerprint is {print}."),
        ] {
            assert_eq!(of(&text), Ok(Some(print.clone())));
        }
        assert!([&print[..40], "MD5:aa:bb", ""].into_iter().all(|bad| of(bad).is_err()));
    }

    #[test]
    fn private_networks_are_not_public() {
        let public = [
            "10.0.0.1",
            "172.16.0.1",
            "192.168.1.1",
            "100.100.0.1",
            "fd00::1",
            "127.0.0.1",
            "203.0.113.5",
            "100.128.0.1",
        ];
        assert_eq!(
            public.map(|text| is_public(text.parse().unwrap())),
            [false, false, false, false, false, false, true, true]
        );
    }

    #[test]
    fn only_addresses_that_others_reach() {
        let judged = |text: &str| {
            check_reachable("address", text.parse().unwrap()).map(|a| a.to_string()).ok()
        };
        assert_eq!(
            [judged("::ffff:10.0.0.2"), judged("fd00::2")],
            [Some("10.0.0.2".into()), Some("fd00::2".into())]
        );
        for bad in [
            "127.0.0.1",
            "::1",
            "::ffff:127.0.0.1",
            "0.0.0.0",
            "0.1.2.3",
            "::",
            "169.254.169.254",
            "fe80::1",
            "224.0.0.1",
        ] {
            assert_eq!(judged(bad), None, "{bad}");
        }
    }
}
