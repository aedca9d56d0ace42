//! The static properties of an engine.

use crate::{
    install::{Distribution, DistroPackages, VendorArchive},
    peers::PeerPorts,
    upgrade::same_series,
};
use mainstay_model::{
    build::plain_version, cluster::ClusterMode, engine::EngineCategory,
    migration::MigrationProfile, node::PositionUnit, route::ClientTls,
};
use serde::{Deserialize, Serialize};

/// The static properties of an engine.
#[derive(Debug, Clone)]
pub struct EngineInfo {
    /// The engine's identifier, as written in `--engine`.
    pub name: &'static str,
    /// The engine's display name, such as `PostgreSQL`.
    pub title: &'static str,
    /// The URLs, words and files of a migration, for an engine that has that capability.
    pub migration: fn() -> MigrationProfile,
    /// The section of the catalogue that lists the engine.
    pub category: EngineCategory,
    /// One sentence for users on what the engine is typically used for.
    pub purpose: &'static str,
    pub default_port: u16,
    /// The cluster modes (topologies) that the engine supports.
    pub modes: &'static [ClusterMode],
    /// One line for users on how to get the engine from its vendor. If `archive` is set, it says
    /// which file to download.
    pub install_hint: &'static str,
    /// The Linux distribution packages that provide the engine.
    pub packages: DistroPackages,
    /// The layout of the vendor's `.tar.gz`, if the engine can be installed from one.
    pub archive: Option<VendorArchive>,
    /// How storages should split this engine's data into chunks.
    pub chunking: Chunking,
    /// URL scheme of `cluster credentials`: `postgresql`, `redis`.
    pub url_scheme: &'static str,
    /// The URL template for a client that uses TLS and verifies the server with the CA certificate
    /// in `ca.pem`; `{}` stands for everything after the scheme. Where a URL cannot name a file,
    /// `{ca}` stands for the certificate as a JSON string.
    pub tls_url: &'static str,
    /// A short URL template that encrypts without verifying the server, for engines whose `tls_url`
    /// embeds the whole CA certificate, or fails without `ca.pem`.
    pub unverified_tls_url: &'static str,
    /// The file extension of `backup download`: `tar.zst` for a data directory.
    pub download_extension: &'static str,
    /// Marks an engine whose real server no tests run. The text says, in whole sentences, what was
    /// and was not tested.
    pub experimental: Option<&'static str>,
    /// A note for users on what clients need besides the URL.
    pub login_note: Option<&'static str>,
    /// The name of the setting that holds the engine's public URL, which must begin with `https://`
    /// if TLS is required.
    pub public_url_setting: Option<&'static str>,
    /// The suffix of a URL with several hosts, such as `?connect_timeout=3`. `None` if the usual
    /// clients accept no such URL.
    pub multi_host_options: Option<&'static str>,
    /// A hint for users on how to set parameters that Mainstay does not list, such as for one
    /// database or role.
    pub other_parameters: Option<&'static str>,
    /// Settings that must have the same value on all nodes of a cluster, whatever their size.
    pub shared_settings: &'static [&'static str],
    /// Whether a backup can be restored only with exactly the version that made it.
    pub needs_exact_version: bool,
    /// The oldest supported version, if people are likely to ask for an older one.
    pub oldest_version: Option<&'static str>,
    /// The engine's term for tables whose rows are in no backup, such as `unlogged tables`.
    pub volatile_tables: Option<&'static str>,
    /// Whether the timestamps in the engine's WAL have a resolution of one second.
    pub logs_whole_seconds: bool,
    /// Whether the server can acknowledge a write that is not in its files yet, so that killing it
    /// may lose writes.
    pub delays_writes: bool,
    /// Other engines whose backups this engine can restore.
    pub reads_backups_of: &'static [&'static str],
    /// Whether a second server process (the companion), with its own OS user, runs beside the
    /// primary, as Keycloak's database does.
    pub has_companion: bool,
    /// Which nodes clients connect to: by role, only the primary, or every node.
    pub clients: ClientRouting,
    /// The ports that nodes use among themselves, which are tunnelled between hosts. With `None`, a
    /// multi-primary cluster, or one whose `clients` is not `ByRole`, must be on one host.
    pub peer_ports: Option<PeerPorts>,
    /// Whether each piece of data is on only some nodes, so that two nodes may hold all its copies.
    pub partitions_data: bool,
    /// Whether a new database can be given a locale for sorting text.
    pub sorts_by_locale: bool,
    /// Whether the data can have scheduled jobs, which the checks of a restore turn off in a copy.
    pub has_jobs: bool,
    /// Whether clients follow changes by a revision number, which must therefore never go back.
    pub has_revisions: bool,
    /// How many leading version numbers must match for a newer version to run on an older one's
    /// data: 1 for PostgreSQL's `15.18`.
    pub series_numbers: usize,
    /// How many leading version numbers must match for an update to be a pure bug-fix release that
    /// can be rolled back. `None` if no update is safe to apply automatically.
    pub patch_numbers: Option<usize>,
    /// Version prefixes, each with the end-of-life date that the vendor has published.
    pub end_of_life: &'static [(&'static str, &'static str)],
    /// The unit of the engine's replication positions: bytes, transactions or changes.
    pub position_unit: PositionUnit,
    /// The details of the engine's client protocol that the gateway needs.
    pub wire: WireProtocol,
    /// A second protocol of the engine, for which a cluster can get an extra endpoint.
    pub extra_endpoint: Option<ExtraEndpoint>,
    /// The name of the engine whose client programs and libraries work with this one, such as
    /// `redis`.
    pub client_family: &'static str,
    /// Describes for users what `backup download` writes.
    pub download_description: &'static str,
}

impl EngineInfo {
    /// Defaults for the fields that an engine does not set.
    pub const DEFAULT: EngineInfo = EngineInfo {
        name: "",
        title: "",
        migration: MigrationProfile::default,
        category: EngineCategory::Infrastructure,
        purpose: "",
        default_port: 0,
        modes: &[ClusterMode::Single],
        install_hint: "",
        packages: DistroPackages::NONE,
        archive: None,
        chunking: Chunking::ContentDefined,
        url_scheme: "http",
        tls_url: "",
        unverified_tls_url: "",
        download_extension: "tar.zst",
        experimental: None,
        login_note: None,
        public_url_setting: None,
        multi_host_options: None,
        other_parameters: None,
        shared_settings: &[],
        needs_exact_version: false,
        oldest_version: None,
        volatile_tables: None,
        logs_whole_seconds: false,
        delays_writes: false,
        reads_backups_of: &[],
        has_companion: false,
        clients: ClientRouting::ByRole,
        peer_ports: None,
        partitions_data: false,
        sorts_by_locale: false,
        has_jobs: false,
        has_revisions: false,
        series_numbers: 1,
        patch_numbers: None,
        end_of_life: &[],
        position_unit: PositionUnit::Bytes,
        wire: WireProtocol::PLAIN,
        extra_endpoint: None,
        client_family: "",
        download_description: "one .tar.zst file of the data directory",
    };

    /// How to install the engine on this distribution. `has_builds` says whether Mainstay has
    /// builds of it.
    pub fn install_advice(
        &self,
        distribution: Option<Distribution>,
        has_builds: bool,
    ) -> InstallAdvice {
        let own = has_builds.then(|| format!("mainstay engine install {}", self.name));
        let commands: Vec<String> =
            own.into_iter().chain(self.packages.install_command(distribution)).collect();
        let hint = match (commands.is_empty(), self.archive) {
            (false, _) => format!("run `{}`", commands.join("` or `")),
            (true, Some(_)) => {
                format!("{}, and run `mainstay engine install --from FILE`", self.install_hint)
            }
            (true, None) => self.install_hint.into(),
        };
        InstallAdvice { command: commands.into_iter().next().unwrap_or_default(), hint }
    }

    /// Whether version `to` runs on the unchanged data of version `from`, so that the upgrade is
    /// only a restart.
    pub fn is_data_compatible(&self, from: &str, to: &str) -> bool {
        if self.needs_exact_version {
            plain_version(from) == plain_version(to)
        } else {
            same_series(from, to, self.series_numbers)
        }
    }
}

/// How to install an engine on one machine.
#[derive(Debug, PartialEq, Eq)]
pub struct InstallAdvice {
    /// The install command, which can be pasted into a shell. Empty if there is none.
    pub command: String,
    /// The installation instructions, as text for users.
    pub hint: String,
}

/// A second protocol of an engine. Every serving node listens for it at its own address, on the
/// port that [`node_port`](mainstay_model::extra_endpoint::node_port) returns.
#[derive(Debug, Clone)]
pub struct ExtraEndpoint {
    /// What the endpoint serves, in lower case: `management page`.
    pub title: &'static str,
    /// The port that clients of this protocol expect.
    pub default_port: u16,
    /// The scheme of its URLs without TLS.
    pub url_scheme: &'static str,
    /// The template of its URLs with TLS; `{}` stands for everything after the scheme.
    pub tls_url: &'static str,
    /// Whether additional database users can log in there, besides the cluster's own user.
    pub admits_db_users: bool,
    /// The error messages for refused clients. Its other fields are not used: TLS begins with the
    /// client's first byte.
    pub wire: WireProtocol,
}

/// What the gateway needs to know about an engine's wire protocol.
#[derive(Debug, Clone)]
pub struct WireProtocol {
    /// The code that marks a connection's first message as a request to cancel another connection's
    /// query, like PostgreSQL's `CancelRequest`. It follows the length. The gateway sends such a
    /// request to all nodes.
    pub cancel_request_code: Option<u32>,
    /// Encodes an error message for a client that has not logged in. Returns nothing if the
    /// protocol has no such message.
    pub refusal: fn(&str) -> Vec<u8>,
    /// Encodes the error message for a client that has sent its first message in plain text
    /// although TLS is required. Returns nothing if the protocol has no such message.
    pub plain_text_refusal: fn(&str) -> Vec<u8>,
    /// How clients negotiate TLS. The gateway terminates it; the nodes get plain text.
    pub client_tls: fn() -> ClientTls,
    /// `None` if the gateway does not record the logins of this protocol.
    pub read_login: Option<LoginReader>,
}

/// Reads a login from the first bytes of a session: those that the client has sent so far, and
/// those that the node has. Either may end within a message, and a greeting may be missing.
pub type LoginReader = fn(&[u8], &[u8]) -> LoginProgress;

/// What the first bytes of a session say about its login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginProgress {
    Pending,
    /// The server has accepted the user with this name.
    Accepted(String),
    Refused,
    /// The user or the outcome cannot be known, for example because only the node decrypts them.
    Unreadable,
}

impl WireProtocol {
    /// The default: a protocol without cancel requests, whose refused clients get no error message.
    pub const PLAIN: WireProtocol = WireProtocol {
        cancel_request_code: None,
        refusal: |_| vec![],
        plain_text_refusal: |_| vec![],
        client_tls: ClientTls::default,
        read_login: None,
    };
    /// HTTP/1.1. Where TLS is required, a plain-text client gets a 403 response.
    pub const HTTP: WireProtocol = WireProtocol {
        plain_text_refusal: http_forbidden,
        client_tls: || ClientTls { protocols: vec!["http/1.1".into()], ..ClientTls::default() },
        ..Self::PLAIN
    };
}

fn http_forbidden(why: &str) -> Vec<u8> {
    format!("HTTP/1.1 403 Forbidden\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{why}\n", why.len() + 1)
        .into()
}

/// How a storage splits files into chunks for deduplication.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Chunking {
    /// Chunks of this many bytes: for page files and streams without insertions.
    Fixed(u32),
    /// Content-defined, about 1 MiB: for dumps.
    ContentDefined,
}

/// Which nodes clients connect to. Except with `ByRole`, a cluster has no read-only endpoint.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientRouting {
    /// The read-write endpoint routes to the primary, the read-only one to the others.
    #[default]
    ByRole,
    /// Clients connect only to the primary.
    PrimaryOnly,
    /// Clients discover all nodes through the endpoint, and each node has an endpoint of its own.
    EveryNode,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_package_is_named_only_where_it_fits() {
        let packages =
            DistroPackages { names: "memo-server", distributions: &[Distribution::Debian13] };
        let info = EngineInfo {
            name: "memo",
            install_hint: "download it",
            packages,
            archive: Some(VendorArchive::DEFAULT),
            ..EngineInfo::DEFAULT
        };
        let on = |os_release, has_builds| {
            info.install_advice(Distribution::from_os_release(os_release), has_builds)
        };
        let debian13 = "NAME=\"Debian GNU/Linux\"\nVERSION_ID=\"13\"\nID=debian\n";
        assert_eq!(on(debian13, false).command, "sudo apt install memo-server");
        assert_eq!(
            on(debian13, true).hint,
            "run `mainstay engine install memo` or `sudo apt install memo-server`"
        );
        for other in [
            "VERSION_ID=\"12\"\nID=debian",
            "ID=\"rocky\"\nID_LIKE=debian\nVERSION_ID=13",
            "ID=debian",
            "",
        ] {
            assert_eq!(
                on(other, false),
                InstallAdvice {
                    command: String::new(),
                    hint: "download it, and run `mainstay engine install --from FILE`".into()
                }
            );
        }
    }
}
