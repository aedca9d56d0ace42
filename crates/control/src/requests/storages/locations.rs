//! Validates the address and credentials of a storage. Errors name the field.

use crate::plan::storages::location::address;
use mainstay_drivers::{
    egress::EgressPolicy,
    storage::{BorgLocation, PASSWORD_PREFIX, S3Location, SftpLocation, StorageLocation},
};
use mainstay_model::{Error, Result, Secret, backup::Check, error::sanitize, host_name};
use std::{net::SocketAddr, path::Path, time::Duration};

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// A fingerprint ranks after every kind of full host key.
const FINGERPRINT_RANK: usize = 9;

/// Returns the field that an error names if the location as a whole is wrong.
pub fn address_field(location: &StorageLocation) -> &'static str {
    match location {
        StorageLocation::Local { .. } | StorageLocation::Reflink { .. } => "path",
        StorageLocation::S3(_) => "endpoint",
        StorageLocation::Sftp(_) => "host",
        StorageLocation::Borg(_) => "repository",
    }
}

/// Returns the field that an error names if a check of the location has failed. A failed check that
/// is named like a setting points to that setting.
pub fn field_of_failure<'a>(location: &StorageLocation, checks: &'a [Check]) -> &'a str {
    const SETTINGS: [&str; 7] =
        ["access_key", "secret_key", "session_token", "bucket", "host_key", "ssh_key", "password"];
    let failed = || checks.iter().filter(|check| check.failed()).map(|check| check.name.as_str());
    let setting = failed().find(|name| SETTINGS.contains(name));
    setting.unwrap_or(match (location, failed().next()) {
        (StorageLocation::S3(_), Some("write" | "multipart")) => "access_key",
        (StorageLocation::S3(_), Some("lifecycle")) => "bucket",
        (StorageLocation::Sftp(_), Some("directory" | "write" | "space")) => "path",
        _ => address_field(location),
    })
}

pub fn validate(location: &StorageLocation, secret: Option<&Secret>) -> Result<()> {
    match location {
        StorageLocation::Local { path } | StorageLocation::Reflink { path } => {
            validate_directory("path", path).and(validate_no_secret(secret))
        }
        StorageLocation::S3(location) => validate_s3(location, secret),
        StorageLocation::Sftp(location) => validate_sftp(location, secret),
        StorageLocation::Borg(location) => validate_borg(location, secret),
    }
}

fn validate_no_secret(secret: Option<&Secret>) -> Result<()> {
    secret.map_or(Ok(()), |_| Err(Error::invalid("secret_key", "a directory needs no credentials")))
}

pub fn validate_directory(field: &str, path: &Path) -> Result<()> {
    let text = path.to_string_lossy();
    let is_plain = !text.contains('\0')
        && text.len() <= 1024
        && !path.components().any(|c| c.as_os_str() == "..");
    match path.is_absolute() && is_plain {
        true => Ok(()),
        false => Err(Error::invalid(
            field,
            format!("\"{}\" must be an absolute path without ..", sanitize(&text)),
        )),
    }
}

/// Accepts only visible ASCII characters without spaces.
fn validate_word(field: &str, text: &str, max_length: usize) -> Result<()> {
    match (1..=max_length).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_graphic()) {
        true => Ok(()),
        false => Err(Error::invalid(
            field,
            format!("must be 1 to {max_length} visible ASCII characters without spaces"),
        )),
    }
}

fn validate_s3(location: &S3Location, secret: Option<&Secret>) -> Result<()> {
    let invalid_endpoint = || {
        let message = format!(
            "\"{}\" must be http(s)://host[:port], without bucket or path",
            sanitize(&location.endpoint)
        );
        Error::invalid("endpoint", message)
    };
    let authority = location
        .endpoint
        .strip_prefix("https://")
        .or_else(|| location.endpoint.strip_prefix("http://"))
        .ok_or_else(invalid_endpoint)?;
    let authority = authority.strip_suffix('/').unwrap_or(authority);
    if authority.is_empty() || authority.contains(['/', '@', '?', '#']) {
        return Err(invalid_endpoint());
    }
    host_name::parse_with_port("endpoint", authority)?;
    let is_valid_bucket = (3..=63).contains(&location.bucket.len())
        && location.bucket.bytes().all(|b| b.is_ascii_alphanumeric() || b".-_".contains(&b))
        && !location.bucket.starts_with(['.', '-'])
        && !location.bucket.contains("..");
    if !is_valid_bucket {
        return Err(Error::invalid(
            "bucket",
            "a bucket name has 3 to 63 letters, digits, dots and dashes",
        ));
    }
    validate_prefix(&location.prefix)?;
    validate_word("access_key", &location.access_key, 256)?;
    if let Some(region) = &location.s3_region {
        validate_word("s3_region", region, 63)?;
    }
    let secret = secret
        .ok_or_else(|| Error::invalid("secret_key", "an S3 storage needs the secret access key"))?;
    let (key, token) = S3Location::split_secret(secret);
    validate_word("secret_key", key.reveal(), 1024)?;
    token.map_or(Ok(()), |token| validate_word("session_token", token.reveal(), 16_384))
}

/// Validates the prefix of the keys in a bucket. It may be empty.
fn validate_prefix(text: &str) -> Result<()> {
    let is_valid_part = |p: &str| {
        !p.is_empty()
            && p != "."
            && p != ".."
            && p.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
    };
    match text.is_empty() || text.len() <= 256 && text.split('/').all(is_valid_part) {
        true => Ok(()),
        false => Err(Error::invalid(
            "prefix",
            "only letters, digits, dots, dashes and underscores are allowed, with single slashes in between, but not at the start or \
             end",
        )),
    }
}

fn validate_sftp(location: &SftpLocation, secret: Option<&Secret>) -> Result<()> {
    host_name::parse("host", &location.host)?;
    validate_word("user", &location.user, 64)?;
    if location.port == 0 {
        return Err(Error::invalid("port", "the port must be 1 to 65535"));
    }
    validate_remote_path(&location.path)?;
    validate_host_key(&location.host_key)?;
    let none = || {
        Error::invalid(
            "ssh_key",
            "an SFTP storage needs a private key (OpenSSH, PEM) or a password: --ssh-key-file or --password-file",
        )
    };
    let secret = secret.ok_or_else(none)?;
    match secret.reveal().strip_prefix(PASSWORD_PREFIX) {
        Some(password) => validate_password(password),
        None => validate_private_key(secret),
    }
}

fn validate_password(password: &str) -> Result<()> {
    match (1..=1024).contains(&password.len()) && !password.contains(char::is_control) {
        true => Ok(()),
        false => {
            Err(Error::invalid("password", "the password must be 1 to 1024 bytes on one line"))
        }
    }
}

/// A directory on another machine: absolute, or relative to the user's home.
fn validate_remote_path(path: &str) -> Result<()> {
    let is_plain = !path.contains(char::is_control)
        && path.len() <= 1024
        && !path.split('/').any(|part| part == "..");
    match is_plain && !path.is_empty() && !path.starts_with('~') {
        true => Ok(()),
        false => Err(Error::invalid(
            "path",
            format!("\"{}\" must be a directory path without ..", sanitize(path)),
        )),
    }
}

/// Shortens `~/backups` and `./backups` to `backups`. The home directory itself becomes `.`.
pub fn normalize_sftp_path(text: &str) -> String {
    let text = text.trim();
    let rest = text.strip_prefix("~/").or_else(|| text.strip_prefix("./")).unwrap_or(text);
    if rest.is_empty() || rest == "~" { ".".into() } else { rest.into() }
}

/// Accepts a host key as the user has it: the output of ssh-keyscan, lines of known_hosts, a `.pub`
/// file, or a fingerprint. Of several keys, it takes the one that ssh prefers.
pub fn normalize_host_key(text: &str) -> Result<String> {
    let rank = |kind: &str| {
        ["ssh-ed25519", "ecdsa-sha2-", "ssh-rsa", "rsa-sha2-", "ssh-"]
            .iter()
            .position(|k| kind.starts_with(k))
    };
    let mut found: Vec<(usize, String)> = vec![];
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with(['#', '@'])) {
        let words: Vec<&str> = line.split_whitespace().collect();
        if let Some(fingerprint) = words.iter().find(|word| is_fingerprint(word)) {
            found.push((FINGERPRINT_RANK, fingerprint.trim_end_matches('=').to_owned()));
        }
        // A full key is its kind, followed by base64 that begins with `AAAA`.
        found.extend(words.windows(2).find_map(|w| {
            Some((rank(w[0]).filter(|_| w[1].starts_with("AAAA"))?, format!("{} {}", w[0], w[1])))
        }));
    }
    let best = found.into_iter().min().map(|(_, key)| key);
    // Without a key, the validation of the whole text reports what is wrong.
    let key = best.unwrap_or_else(|| text.trim().to_owned());
    validate_host_key(&key).map(|()| key)
}

/// Whether the word is `SHA256:` and a hash, whose 32 bytes are 43 characters in base64.
fn is_fingerprint(word: &str) -> bool {
    let base64 = |b: u8| b.is_ascii_alphanumeric() || b"+/".contains(&b);
    word.strip_prefix("SHA256:")
        .map(|hash| hash.trim_end_matches('='))
        .is_some_and(|hash| hash.len() == 43 && hash.bytes().all(base64))
}

/// Validates a Borg repository: a directory without credentials, or an `ssh://` address with a host
/// key and a private key.
fn validate_borg(location: &BorgLocation, secret: Option<&Secret>) -> Result<()> {
    let Some(address) = location.repository.strip_prefix("ssh://") else {
        validate_directory("repository", Path::new(&location.repository))?;
        return match (&location.host_key, secret) {
            (Some(_), _) => Err(Error::invalid(
                "host_key",
                "a repository in a directory needs no host key; leave it empty",
            )),
            (_, Some(_)) => {
                Err(Error::invalid("ssh_key", "a repository in a directory needs no credentials"))
            }
            _ => Ok(()),
        };
    };
    validate_word("repository", address, 1024)?;
    // A name with a leading dash would be an option of ssh.
    let login = address
        .split_once('/')
        .filter(|(_, path)| !path.is_empty())
        .and_then(|(login, _)| login.rsplit_once('@'));
    let (_, at) =
        login.filter(|(user, _)| !user.is_empty() && !user.starts_with('-')).ok_or_else(|| {
            Error::invalid(
                "repository",
                "the repository must be ssh://user@host[:port]/path or an absolute directory",
            )
        })?;
    host_name::parse_with_port("repository", at)?;
    validate_host_key(location.host_key.as_deref().ok_or_else(|| {
        Error::invalid("host_key", "a repository over SSH needs the public key of the host")
    })?)?;
    validate_private_key(secret.ok_or_else(|| {
        Error::invalid("ssh_key", "a repository over SSH needs a private key (OpenSSH, PEM)")
    })?)
}

/// `ssh-ed25519 AAAA…` as in `known_hosts`, or its fingerprint.
fn validate_host_key(text: &str) -> Result<()> {
    if is_fingerprint(text) {
        return Ok(());
    }
    let mut words = text.split_whitespace();
    let kind = words.next().unwrap_or_default();
    let key = words.next().unwrap_or_default();
    let base64 = |b: u8| b.is_ascii_alphanumeric() || b"+/=".contains(&b);
    let is_known_kind = kind.starts_with("ssh-") || kind.starts_with("ecdsa-sha2-");
    match is_known_kind
        && !text.contains(char::is_control)
        && key.starts_with("AAAA")
        && key.bytes().all(base64)
        && text.len() <= 2048
    {
        true => Ok(()),
        false => {
            let why = "not a valid host key; use the output of `ssh-keyscan HOST`, a line of known_hosts, or the fingerprint (SHA256:…) \
                       from your provider";
            Err(Error::invalid("host_key", why))
        }
    }
}

fn validate_private_key(key: &Secret) -> Result<()> {
    let text = key.reveal().trim();
    match text.starts_with("-----BEGIN ") && text.ends_with("-----") && text.len() <= 32 << 10 {
        true => Ok(()),
        false => Err(Error::invalid("ssh_key", "not a valid private key (OpenSSH, PEM)")),
    }
}

/// Fails if the address is one of Mainstay's own, or one that is not allowed. The agent checks
/// again at each connection, as a DNS name may change.
pub async fn validate_egress(location: &StorageLocation, own: &[SocketAddr]) -> Result<()> {
    let Some((host, port)) = address(location) else { return Ok(()) };
    let found =
        tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host((host.as_str(), port))).await;
    // If a name has no address, the check of the storage gives a better error.
    let Ok(Ok(found)) = found else { return Ok(()) };
    let outgoing = EgressPolicy::new(own.to_vec());
    for address in found {
        outgoing.check_address(address_field(location), address).map_err(|e| {
            e.context(format!("{} cannot be used as a storage address", sanitize(&host)))
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_drivers::storage::PathStyle;

    fn bucket(endpoint: &str) -> S3Location {
        S3Location {
            endpoint: endpoint.into(),
            bucket: "backups".into(),
            prefix: "a/b".into(),
            s3_region: None,
            path_style: PathStyle::Auto,
            access_key: "AK".into(),
            ca: None,
            as_of: None,
        }
    }

    fn fault(location: StorageLocation, secret: Option<&str>) -> Option<String> {
        validate(&location, secret.map(Secret::new).as_ref()).err().and_then(|e| e.field)
    }

    #[test]
    fn every_fault_names_its_field() {
        let good = bucket("https://s3.example.com:9000");
        assert_eq!(fault(StorageLocation::S3(good.clone()), Some("s")), None);
        assert_eq!(fault(StorageLocation::S3(good.clone()), None).as_deref(), Some("secret_key"));
        for endpoint in [
            "s3.example.com",
            "https://u:p@h",
            "https://h/b",
            "https://",
            "ftp://h",
            "http://0x7f.1",
            "http://2130706433:9000",
        ] {
            assert_eq!(
                fault(StorageLocation::S3(bucket(endpoint)), Some("s")).as_deref(),
                Some("endpoint"),
                "{endpoint}"
            );
        }
        for prefix in ["/a", "a/", "a//b", "../a", "a b"] {
            assert_eq!(
                fault(
                    StorageLocation::S3(S3Location { prefix: prefix.into(), ..good.clone() }),
                    Some("s")
                )
                .as_deref(),
                Some("prefix")
            );
        }
        assert_eq!(
            fault(StorageLocation::S3(S3Location { bucket: "a/b".into(), ..good }), Some("s"))
                .as_deref(),
            Some("bucket")
        );
        let borg = |repository: &str, host_key: Option<&str>| {
            StorageLocation::Borg(BorgLocation {
                repository: repository.into(),
                host_key: host_key.map(Into::into),
            })
        };
        assert_eq!(fault(borg("/srv/borg", None), None), None);
        assert_eq!(fault(borg("srv", None), None).as_deref(), Some("repository"));
        assert_eq!(
            fault(borg("ssh://-oProxyCommand=x@h/p", None), None).as_deref(),
            Some("repository")
        );
        assert_eq!(fault(borg("ssh://u@h/p", None), None).as_deref(), Some("host_key"));
        assert_eq!(
            fault(borg("ssh://u@h/p", Some("ssh-ed25519 AAAAC3Nz")), None).as_deref(),
            Some("ssh_key")
        );
    }

    #[test]
    fn host_keys_are_taken_as_people_have_them() {
        const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5";
        const PRINT: &str = "SHA256:uNiVztksCsDhcc0u9e8BrfJXVGDX8K3jXtrRpIAwSPE";
        for (given, kept) in [
            (KEY.into(), KEY),
            (format!("{KEY} root@attic\n"), KEY),
            (
                format!(
                    "# attic:22 SSH-2.0-OpenSSH_9.2\nattic ssh-rsa AAAAB3Nz\n[attic]:23 {KEY}\nattic ecdsa-sha2-nistp256 AAAAE2Vj"
                ),
                KEY,
            ),
            (format!("|1|F1E1KeoE/eEWhi10WpGv4OdiO6Y=|3988QV0VE8wmZL7suNrYQLITLCg= {KEY}"), KEY),
            (PRINT.into(), PRINT),
            (format!("256 {PRINT}= attic (ED25519)"), PRINT),
        ] {
            assert_eq!(normalize_host_key(&given).as_deref(), Ok(kept), "{given}");
        }
        for invalid_key in [
            "",
            "attic",
            "ssh-ed25519",
            "MD5:00:11",
            "SHA256:short",
            "@cert-authority * ssh-rsa AAAA",
        ] {
            assert_eq!(
                normalize_host_key(invalid_key).unwrap_err().field.as_deref(),
                Some("host_key"),
                "{invalid_key}"
            );
        }
    }

    #[test]
    fn sftp_takes_paths_and_passwords_as_providers_have_them() {
        let at = |path: &str| {
            let host_key = "ssh-ed25519 AAAAC3Nz".into();
            StorageLocation::Sftp(SftpLocation {
                host: "attic".into(),
                port: 23,
                user: "u1".into(),
                path: normalize_sftp_path(path),
                host_key,
            })
        };
        for (path, kept) in [
            ("backups", "backups"),
            ("~/backups", "backups"),
            ("./a/b", "a/b"),
            ("~", "."),
            ("/srv/b", "/srv/b"),
        ] {
            assert_eq!(normalize_sftp_path(path), kept);
            assert_eq!(fault(at(path), Some("password:s3cret with spaces")), None, "{path}");
        }
        assert_eq!(fault(at("a/../.."), Some("password:x")).as_deref(), Some("path"));
        assert_eq!(fault(at("~root/x"), Some("password:x")).as_deref(), Some("path"));
        assert_eq!(fault(at("a"), Some("password:two\nlines")).as_deref(), Some("password"));
        assert_eq!(
            fault(at("a"), Some("ssh-ed25519 AAAA a public key")).as_deref(),
            Some("ssh_key")
        );
        assert_eq!(fault(at("a"), None).as_deref(), Some("ssh_key"));
    }

    #[tokio::test]
    async fn our_own_ports_are_refused() {
        let own = ["127.0.0.1:8420".parse().unwrap()];
        assert_eq!(
            validate_egress(&StorageLocation::S3(bucket("http://127.0.0.1:9000")), &own).await,
            Ok(())
        );
        let error = validate_egress(&StorageLocation::S3(bucket("http://127.0.0.1:8420")), &own)
            .await
            .unwrap_err();
        assert_eq!(
            (error.code.as_str(), error.field.as_deref()),
            ("address_blocked", Some("endpoint"))
        );
    }
}
