//! What does not change about an engine.

use crate::{
    install::{Archive, Distribution, Packages},
    peers::PeerPorts,
    upgrade::same_series,
};
use mainstay_model::{build::plain, cluster::Mode, engine::EngineCategory, node::PositionUnit, route::ClientTls};
use serde::{Deserialize, Serialize};

/// What does not change about an engine.
#[derive(Debug, Clone)]
pub struct Info {
    /// As written in `--engine`.
    pub name: &'static str,
    pub title: &'static str,
    /// Where the catalogue shows it.
    pub category: EngineCategory,
    /// One sentence: what people choose it for.
    pub purpose: &'static str,
    pub default_port: u16,
    pub modes: &'static [Mode],
    /// One line: how to get it from its makers. With an `archive`, which file to download.
    pub install_hint: &'static str,
    pub packages: Packages,
    pub archive: Option<Archive>,
    /// How the storage should cut this engine's data.
    pub chunking: Chunking,
    /// URL scheme of `cluster credentials`: `postgresql`, `redis`.
    pub url_scheme: &'static str,
    /// The URL of a client that speaks TLS and verifies the server by the CA certificate in `ca.pem`; `{}` stands for
    /// what follows the scheme. Where a URL cannot name a file, `{ca}` stands for the certificate as a JSON string.
    pub tls_url: &'static str,
    /// A short URL that only encrypts, where `tls_url` contains the whole CA certificate.
    pub unverified_tls_url: &'static str,
    /// Whether clients cannot rely on a login in plain text, even where the cluster allows that.
    pub needs_tls: bool,
    /// Extension of `backup download`, `tar.zst` for a data directory.
    pub download_extension: &'static str,
    /// What was and was not tested, in whole sentences, as long as no tests run its real server.
    pub experimental: Option<&'static str>,
    /// What clients need besides the URL.
    pub login_note: Option<&'static str>,
    /// The setting with the URL at which users reach the engine. It must begin with `https://` if TLS is required.
    pub public_url_setting: Option<&'static str>,
    /// What follows a URL that names several hosts, if the engine's usual clients accept such a URL.
    pub multi_host_options: Option<&'static str>,
    /// How users set parameters that are not listed, for one database or role.
    pub other_parameters: Option<&'static str>,
    /// Settings that all nodes of a cluster must have alike, whatever their size.
    pub shared_settings: &'static [&'static str],
    /// Whether a backup is restored only with the very version that made it.
    pub is_pinned: bool,
    /// The oldest supported version, if people are likely to ask for an older one.
    pub oldest_version: Option<&'static str>,
    /// What the engine calls tables whose rows are in no backup.
    pub volatile_tables: Option<&'static str>,
    /// Whether the times in its log have no fractions of a second.
    pub logs_whole_seconds: bool,
    /// Other engines whose backups it restores too.
    pub reads_backups_of: &'static [&'static str],
    /// Whether a second server runs beside the primary, which gets a user of its own.
    pub has_companion: bool,
    pub clients: Clients,
    /// `None` if nodes that are equals, and those of an engine whose `clients` do not go by role, must be on one host.
    pub peer_ports: Option<PeerPorts>,
    /// Whether data has copies on some nodes only, so that two nodes may have all copies of it.
    pub partitions_data: bool,
    /// Whether a new database can be told how to sort text.
    pub sorts_by_locale: bool,
    /// How many leading numbers of two versions are the same if the later one serves the data of the earlier.
    pub series_numbers: usize,
    /// How many leading numbers of two versions are the same if the later one only fixes faults, and the earlier one still serves its
    /// data. `None` if no update is safe without a person.
    pub patch_numbers: Option<usize>,
    /// The first numbers of versions, and the day of their last fixes as their makers have published it.
    pub end_of_life: &'static [(&'static str, &'static str)],
    pub position_unit: PositionUnit,
    pub wire: WireProtocol,
    /// Whose client programs and libraries connect to it: the name of an engine.
    pub client_family: &'static str,
    /// What `backup download` writes, for people.
    pub download: &'static str,
}

impl Info {
    /// For what an engine does not name.
    pub const DEFAULT: Info = Info {
        name: "",
        title: "",
        category: EngineCategory::Infrastructure,
        purpose: "",
        default_port: 0,
        modes: &[Mode::Single],
        install_hint: "",
        packages: Packages::NONE,
        archive: None,
        chunking: Chunking::ContentDefined,
        url_scheme: "http",
        tls_url: "",
        unverified_tls_url: "",
        needs_tls: false,
        download_extension: "tar.zst",
        experimental: None,
        login_note: None,
        public_url_setting: None,
        multi_host_options: None,
        other_parameters: None,
        shared_settings: &[],
        is_pinned: false,
        oldest_version: None,
        volatile_tables: None,
        logs_whole_seconds: false,
        reads_backups_of: &[],
        has_companion: false,
        clients: Clients::ByRole,
        peer_ports: None,
        partitions_data: false,
        sorts_by_locale: false,
        series_numbers: 1,
        patch_numbers: None,
        end_of_life: &[],
        position_unit: PositionUnit::Bytes,
        wire: WireProtocol::PLAIN,
        client_family: "",
        download: "one .tar.zst file of the data directory",
    };

    pub fn advice(&self, here: Option<Distribution>, has_builds: bool) -> Advice {
        let own = has_builds.then(|| format!("mainstay engine install {}", self.name));
        let commands: Vec<String> = own.into_iter().chain(self.packages.command(here)).collect();
        let hint = match (commands.is_empty(), self.archive) {
            (false, _) => format!("run `{}`", commands.join("` or `")),
            (true, Some(_)) => format!("{}, and run `mainstay engine install --from FILE`", self.install_hint),
            (true, None) => self.install_hint.into(),
        };
        Advice { command: commands.into_iter().next().unwrap_or_default(), hint }
    }

    /// Whether a server of `to` serves the data of `from` as they are, so that a restart is the whole upgrade.
    pub fn serves_data_of(&self, from: &str, to: &str) -> bool {
        if self.is_pinned { plain(from) == plain(to) } else { same_series(from, to, self.series_numbers) }
    }
}

/// How to get an engine on one machine.
#[derive(Debug, PartialEq, Eq)]
pub struct Advice {
    /// To be copied as it is, or empty.
    pub command: String,
    pub hint: String,
}

/// What an endpoint has to know of an engine's protocol.
#[derive(Debug, Clone)]
pub struct WireProtocol {
    /// The code after the length of a first message that cancels a query of another connection. The endpoint sends that to all nodes.
    pub cancel_request_code: Option<u32>,
    /// An error for a client that has not logged in, in its protocol. Empty where that has none.
    pub refusal: fn(&str) -> Vec<u8>,
    /// The same for a client that has sent its first message in plain text.
    pub plain_text_refusal: fn(&str) -> Vec<u8>,
    /// How its clients ask for TLS. The endpoint speaks it with them; the engine's nodes get plain text.
    pub client_tls: fn() -> ClientTls,
}

impl WireProtocol {
    pub const PLAIN: WireProtocol =
        WireProtocol { cancel_request_code: None, refusal: |_| vec![], plain_text_refusal: |_| vec![], client_tls: ClientTls::default };
    pub const HTTP: WireProtocol = WireProtocol {
        plain_text_refusal: forbidden,
        client_tls: || ClientTls { protocols: vec!["http/1.1".into()], ..ClientTls::default() },
        ..Self::PLAIN
    };
}

fn forbidden(why: &str) -> Vec<u8> {
    format!("HTTP/1.1 403 Forbidden\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{why}\n", why.len() + 1)
        .into()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Chunking {
    /// Cut at every `n` bytes: for page files and streams without insertions.
    Fixed(u32),
    /// Content-defined, about 1 MiB: for dumps.
    ContentDefined,
}

/// Which nodes clients connect to. Except with `ByRole`, a cluster has no read-only endpoint.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Clients {
    /// The read-write endpoint leads to the primary, the read-only one to the others.
    #[default]
    ByRole,
    /// Replicas serve nobody.
    PrimaryOnly,
    /// The endpoint tells them of all nodes, each of which has an endpoint of its own.
    EveryNode,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_package_is_named_only_where_it_fits() {
        let packages = Packages { names: "memo-server", on: &[Distribution::Debian13] };
        let info = Info { name: "memo", install_hint: "download it", packages, archive: Some(Archive::DEFAULT), ..Info::DEFAULT };
        let on = |os_release, has_builds| info.advice(Distribution::read(os_release), has_builds);
        let debian13 = "NAME=\"Debian GNU/Linux\"\nVERSION_ID=\"13\"\nID=debian\n";
        assert_eq!(on(debian13, false).command, "sudo apt install memo-server");
        assert_eq!(on(debian13, true).hint, "run `mainstay engine install memo` or `sudo apt install memo-server`");
        for other in ["VERSION_ID=\"12\"\nID=debian", "ID=\"rocky\"\nID_LIKE=debian\nVERSION_ID=13", "ID=debian", ""] {
            assert_eq!(
                on(other, false),
                Advice { command: String::new(), hint: "download it, and run `mainstay engine install --from FILE`".into() }
            );
        }
    }
}
