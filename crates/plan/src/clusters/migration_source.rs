//! Translates the scheme and the options of a migration source's URL for an engine.

use mainstay_model::{
    Error, Result,
    error::sanitize,
    migration::{MigrationCheck, MigrationProfile, SourceTls},
};
use std::collections::BTreeMap;

const MAX_OPTIONS: usize = 32;
const MAX_OPTION_BYTES: usize = 1024;
/// An option with one of these words in its name would put a secret into the journal.
const SECRET_WORDS: [&str; 4] = ["password", "secret", "token", "jaas"];

/// How to connect to a source.
#[derive(Debug, PartialEq, Eq)]
pub struct SourceConnection {
    /// The port if the user has named none. `None` is the engine's default port.
    pub default_port: Option<u16>,
    /// The encryption that the user or the scheme has chosen.
    pub tls: SourceTls,
    /// The options that the engine gets.
    pub options: BTreeMap<String, String>,
    /// Warnings about effects that the user may not expect.
    pub warnings: Vec<MigrationCheck>,
}

/// Derives the port, the encryption and the options from what the user has typed and the engine's
/// `profile`. An explicit `tls` wins over the scheme, but may not turn off the TLS that the scheme
/// asks for. Without either, the source's certificate is verified.
pub fn connection(
    profile: &MigrationProfile,
    scheme: Option<&str>,
    tls: Option<SourceTls>,
    options: &BTreeMap<String, String>,
) -> Result<SourceConnection> {
    let unknown = |name: &str| {
        let known: Vec<String> = profile.schemes.iter().map(|s| format!("{}://", s.name)).collect();
        let why = format!(
            "this cluster cannot import from {}://; use {}",
            sanitize(name),
            known.join(" or ")
        );
        Error::invalid("scheme", why)
    };
    let find = |name: &str| {
        let found = profile.schemes.iter().find(|known| known.name.eq_ignore_ascii_case(name));
        found.ok_or_else(|| unknown(name))
    };
    // If the engine declares no schemes, any scheme is accepted and ignored.
    let scheme = scheme.filter(|_| !profile.schemes.is_empty()).map(find).transpose()?;
    let mut warnings = vec![];
    let tls = match (scheme.and_then(|scheme| scheme.encrypted), tls) {
        (Some(true), Some(SourceTls::Off)) => {
            let why =
                "the scheme of the URL asks for TLS, but encryption is off; change one of them";
            return Err(Error::invalid("tls", why));
        }
        (_, Some(chosen)) => chosen,
        (Some(false), None) => {
            warnings.push(MigrationCheck::warning(
                "encryption",
                "the scheme of the URL asks for no TLS, so password and data are sent unencrypted",
                "if the source has TLS, use its scheme and port for TLS",
            ));
            SourceTls::Off
        }
        (_, None) => SourceTls::Verify,
    };
    let mut options = options.clone();
    // The URLs of hosting providers have options such as `sslmode`, and people paste them.
    // Options that are ignored are not stored, so none of them is refused.
    if profile.takes_options {
        validate(&options)?;
    } else if !options.is_empty() {
        let names: Vec<String> =
            options.keys().take(MAX_OPTIONS).map(|name| sanitize(name)).collect();
        warnings.push(MigrationCheck::warning(
            "options",
            format!("this engine has no options, so these are ignored: {}", names.join(", ")),
            "for encryption, use --tls and --ca-file",
        ));
        options.clear();
    }
    let default_port = scheme.or(profile.schemes.first()).map(|scheme| scheme.port);
    Ok(SourceConnection { default_port, tls, options, warnings })
}

fn validate(options: &BTreeMap<String, String>) -> Result<()> {
    let invalid = |why: String| Err(Error::invalid("options", why));
    if options.len() > MAX_OPTIONS {
        return invalid(format!("a source can have at most {MAX_OPTIONS} options"));
    }
    let is_line = |text: &str| text.len() <= MAX_OPTION_BYTES && !text.contains(char::is_control);
    for (name, value) in options {
        if name.is_empty() || !is_line(name) || !is_line(value) {
            return invalid(format!(
                "each option needs a name, and must be one line of at most {MAX_OPTION_BYTES} bytes"
            ));
        }
        let lower = name.to_lowercase();
        if SECRET_WORDS.iter().any(|word| lower.contains(word)) {
            return invalid(format!(
                "the option {} may hold a secret, and options are stored unencrypted; remove it, \
                 and give the password with --password-file",
                sanitize(name)
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::migration::SourceScheme;

    fn broker() -> MigrationProfile {
        let schemes = [("mq", 1, Some(false)), ("mqs", 2, Some(true)), ("broker", 3, None)]
            .map(|(name, port, encrypted)| SourceScheme { name: name.into(), port, encrypted });
        MigrationProfile { schemes: schemes.into(), takes_options: true, ..Default::default() }
    }

    fn option(name: &str, value: &str) -> BTreeMap<String, String> {
        BTreeMap::from([(name.to_string(), value.to_string())])
    }

    #[test]
    fn a_scheme_sets_the_defaults() {
        use SourceTls::{Off, Require, Verify};
        for (scheme, chosen, port, tls, warnings) in [
            (None, None, 1, Verify, 0),
            (Some("mq"), None, 1, Off, 1),
            (Some("mq"), Some(Verify), 1, Verify, 0),
            (Some("MQS"), None, 2, Verify, 0),
            (Some("mqs"), Some(Require), 2, Require, 0),
            (Some("broker"), None, 3, Verify, 0),
            (Some("broker"), Some(Off), 3, Off, 0),
        ] {
            let found = connection(&broker(), scheme, chosen, &BTreeMap::new()).unwrap();
            let found = (found.default_port, found.tls, found.warnings.len());
            assert_eq!(found, (Some(port), tls, warnings), "{scheme:?} {chosen:?}");
        }
    }

    #[test]
    fn a_foreign_or_contradicted_scheme_is_refused() {
        let none = BTreeMap::new();
        let foreign = connection(&broker(), Some("http"), None, &none).unwrap_err();
        assert!(foreign.message.contains("mq:// or mqs://"), "{foreign}");
        let plain = connection(&broker(), Some("mqs"), Some(SourceTls::Off), &none).unwrap_err();
        assert_eq!(plain.field.as_deref(), Some("tls"));
    }

    #[test]
    fn an_engine_without_schemes_and_options_keeps_tls_and_warns() {
        let options = option("sslpassword", "hunter2");
        let found = connection(&MigrationProfile::default(), Some("http"), None, &options).unwrap();
        assert_eq!((found.default_port, found.tls), (None, SourceTls::Verify));
        assert_eq!(found.options, BTreeMap::new());
        assert!(found.warnings[0].detail.ends_with("ignored: sslpassword"), "{found:?}");
    }

    #[test]
    fn options_are_lines_without_secrets() {
        let read = |options: &BTreeMap<String, String>| connection(&broker(), None, None, options);
        let good = option("mechanism", "PLAIN");
        assert_eq!(read(&good).unwrap().options, good);
        for bad in [option("", "x"), option("a", "b\nc=d"), option("sasl.Password", "hunter2")] {
            let refusal = read(&bad).unwrap_err();
            assert!(!refusal.message.contains("hunter2"), "{refusal}");
        }
    }
}
