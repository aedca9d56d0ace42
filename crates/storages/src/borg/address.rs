//! Parses the address of a Borg storage, and validates the user input that becomes part of a
//! command's arguments.
//!
//! Borg expands `{...}` in repository names and reads `::` as the start of an archive name; ssh
//! reads a leading dash as an option. An address may contain none of these.

use crate::backends::sftp;
use mainstay_drivers::storage::BorgLocation;
use mainstay_model::{Error, Result, host_name};
use std::path::{Component, Path, PathBuf};

/// Where a storage is. Over SSH, `base` is its whole URL, and `host_key` is the pinned key or the
/// fingerprint of that key.
pub enum Address {
    Local(PathBuf),
    Ssh { base: String, user: String, host: String, port: u16, host_key: String },
}

fn invalid_address(reason: &str) -> Error {
    Error::invalid(
        "repository",
        format!("{reason}; use ssh://user@host[:port]/path or an absolute directory"),
    )
}

impl Address {
    pub fn parse(location: &BorgLocation) -> Result<Address> {
        let text = location.repository.trim_end_matches('/');
        if text.contains(['{', '}']) || text.chars().any(char::is_control) {
            return Err(invalid_address(
                "the address of a repository cannot contain braces or control characters",
            ));
        }
        match text.strip_prefix("ssh://") {
            Some(rest) => Self::parse_ssh(rest, location.host_key.as_deref()),
            None if text.contains("://") => {
                Err(invalid_address("only ssh:// addresses are supported"))
            }
            None => Ok(Address::Local(parse_path(text)?)),
        }
    }

    fn parse_ssh(rest: &str, host_key: Option<&str>) -> Result<Address> {
        let (authority, path) =
            rest.split_once('/').ok_or_else(|| invalid_address("the address has no path"))?;
        let path = parse_remote_path(path)?;
        let (user, host_and_port) =
            authority.rsplit_once('@').ok_or_else(|| invalid_address("the address has no user"))?;
        let (host, port) = host_name::parse_with_port("repository", host_and_port)?;
        let port = port.unwrap_or(22);
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        if user.is_empty() || user.starts_with('-') || !user.chars().all(is_plain) {
            return Err(invalid_address("the user name has invalid characters"));
        }
        let url_host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
        let base = format!("ssh://{user}@{url_host}:{port}{path}");
        Ok(Address::Ssh {
            base,
            user: user.to_owned(),
            host,
            port,
            host_key: parse_host_key(host_key)?,
        })
    }

    /// Returns the URL of a repository in this storage, as Borg takes it.
    pub fn url(&self, relative_path: &str) -> String {
        match self {
            Address::Local(path) => path.join(relative_path).to_string_lossy().into_owned(),
            Address::Ssh { base, .. } => format!("{base}/{relative_path}"),
        }
    }

    /// Returns the host, the port, and the pinned host key or fingerprint. `None` for a local
    /// directory.
    pub fn pinned_host(&self) -> Option<(&str, u16, &str)> {
        let Address::Ssh { host, port, host_key, .. } = self else { return None };
        Some((host, *port, host_key))
    }

    /// Returns the line for `known_hosts` that allows only this key. `None` for a local directory.
    pub fn known_hosts_line(&self, host_key: &str) -> Option<String> {
        let Address::Ssh { host, port, .. } = self else { return None };
        match port {
            22 => Some(format!("{host} {host_key}\n")),
            _ => Some(format!("[{host}]:{port} {host_key}\n")),
        }
    }

    /// Returns the arguments with which ssh logs in. `None` for a local directory.
    pub fn ssh_args(&self) -> Option<Vec<String>> {
        let Address::Ssh { user, host, port, .. } = self else { return None };
        Some(vec!["-p".into(), port.to_string(), "-l".into(), user.clone(), host.clone()])
    }

    pub fn is_remote(&self) -> bool {
        matches!(self, Address::Ssh { .. })
    }

    /// Returns `false` if a local directory has no repository at `url`. This saves a run of Borg.
    pub fn may_exist(&self, url: &str) -> bool {
        match self {
            Address::Local(_) => Path::new(url).join("config").exists(),
            Address::Ssh { .. } => true,
        }
    }
}

/// Parses the path that follows the slash after the host. Borg takes `/./path` as relative to the
/// login directory.
fn parse_remote_path(text: &str) -> Result<String> {
    if text == "." {
        return Ok("/.".into());
    }
    let (prefix, rest) = text.strip_prefix("./").map_or(("", text), |rest| ("/.", rest));
    Ok(format!("{prefix}{}", parse_path(&format!("/{rest}"))?.display()))
}

fn parse_path(text: &str) -> Result<PathBuf> {
    let path = Path::new(text);
    let is_plain =
        path.components().all(|c| matches!(c, Component::RootDir | Component::Normal(_)));
    match path.is_absolute() && is_plain && path != Path::new("/") && !text.contains("::") {
        true => Ok(path.components().collect()),
        false => Err(invalid_address("the path must be absolute and below /, without .. and ::")),
    }
}

/// Accepts a fingerprint, or one public key as `<type> <data>`, and drops a comment after it. A
/// line that starts like a comment, a marker or a hashed host of `known_hosts` is refused.
fn parse_host_key(key: Option<&str>) -> Result<String> {
    let invalid = || {
        let reason = "a repository over SSH needs the public key of the host, in the format of known_hosts (ssh-ed25519 AAAA…); get it with \
                   ssh-keyscan HOST and compare it with the key on the host";
        Error::invalid("host_key", reason)
    };
    let words: Vec<&str> = key.ok_or_else(invalid)?.split_whitespace().collect();
    let is_one_line = key.is_some_and(|k| k.trim().lines().count() == 1);
    match words[..] {
        [fingerprint] if sftp::is_fingerprint(fingerprint) => Ok(fingerprint.to_owned()),
        [kind, data, ..] if is_one_line && !kind.starts_with(['#', '@', '|']) => {
            Ok(format!("{kind} {data}"))
        }
        _ => Err(invalid()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(repository: &str) -> Result<Address> {
        Address::parse(&BorgLocation {
            repository: repository.into(),
            host_key: Some("ssh-ed25519 AAAA me@there".into()),
        })
    }

    #[test]
    fn addresses_are_plain() {
        for bad in [
            "",
            "/",
            "relative",
            "/a/../b",
            "/a::b",
            "/{now}",
            "http://x/y",
            "ssh://host/path",
            "ssh://u@host",
            "ssh://u@-oProxyCommand=x/p",
            "ssh://-l@host/p",
            "ssh://u@h:0/p",
            "ssh://u@h:port/p",
            "ssh://u@h/",
            "/a\nb",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        assert_eq!(parse("/srv/borg/").unwrap().url("p/c"), "/srv/borg/p/c");
        assert_eq!(parse("ssh://u@h/srv").unwrap().url("p/c"), "ssh://u@h:22/srv/p/c");
        assert_eq!(
            parse("ssh://u@h:2222/srv").unwrap().known_hosts_line("ssh-ed25519 AAAA").unwrap(),
            "[h]:2222 ssh-ed25519 AAAA\n"
        );
        assert_eq!(parse("ssh://u@[::1]:23/srv").unwrap().url("c"), "ssh://u@[::1]:23/srv/c");
    }

    #[test]
    fn a_dot_after_the_host_means_the_login_directory() {
        let url = |repository: &str| parse(repository).unwrap().url("c");
        assert_eq!(url("ssh://u@h:23/./backups/"), "ssh://u@h:23/./backups/c");
        assert_eq!(url("ssh://u@h:23/./"), "ssh://u@h:23/./c");
        assert_eq!(url("ssh://u@h:23/srv/./borg"), "ssh://u@h:23/srv/borg/c");
        assert_eq!(url("/./srv"), "/srv/c");
        assert!(parse("ssh://u@h/./../other").is_err());
    }

    #[test]
    fn a_stored_address_keeps_its_meaning() {
        use mainstay_drivers::storage::StorageLocation;
        let location = |repository: &str| {
            StorageLocation::Borg(BorgLocation { repository: repository.into(), host_key: None })
        };
        for repository in ["ssh://u@h/./srv", "ssh://u@h/././srv", "ssh://u@h/srv"] {
            let old = serde_json::json!({ "kind": "borg", "repository": repository });
            let read: StorageLocation = serde_json::from_value(old).unwrap();
            assert_eq!(read, location("ssh://u@h/srv"));
            let new = serde_json::to_value(location(repository)).unwrap();
            let read: StorageLocation = serde_json::from_value(new).unwrap();
            assert_eq!(read, location(repository));
        }
    }

    #[test]
    fn without_the_hosts_key_nobody_is_believed() {
        let location = |host_key: Option<&str>| BorgLocation {
            repository: "ssh://u@h/srv".into(),
            host_key: host_key.map(String::from),
        };
        for bad in [
            None,
            Some(""),
            Some("AAAA"),
            Some("ssh-ed25519 A\n* ssh-rsa B"),
            Some("@cert-authority * ssh-rsa B"),
        ] {
            assert_eq!(
                Address::parse(&location(bad)).err().unwrap().field.as_deref(),
                Some("host_key"),
                "{bad:?}"
            );
        }
    }
}
