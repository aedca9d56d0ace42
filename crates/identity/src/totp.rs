//! Time-based one-time codes (RFC 6238) as every authenticator app makes them: SHA-1, six digits,
//! 30 seconds.

use mainstay_model::{Error, Result, Secret, Time};
use qrcode::{QrCode, render::svg};
use totp_rs::{Builder, Totp};

pub const DIGITS: usize = 6;

/// Generates 160 random bits, in base32.
pub fn new_secret() -> Secret {
    Secret::new(totp_rs::Secret::new_stack(rand::random()).to_base32())
}

/// Returns the time step of the code, if it is the current step or next to it.
pub fn step_of(secret: &Secret, code: &str, now: Time) -> Result<Option<u64>> {
    Ok(build(builder(secret)?)?.check(code, unix_seconds(now)))
}

/// The code that an app shows at this time.
pub fn code_at(secret: &Secret, at: Time) -> Result<String> {
    Ok(build(builder(secret)?)?.generate(unix_seconds(at)).to_string())
}

/// Returns the `otpauth://` URI that sets up an app. `host` distinguishes several installations in
/// the app.
pub fn uri(secret: &Secret, host: &str, account: &str) -> Result<Secret> {
    // A colon separates the two parts of the label.
    let issuer = format!("Mainstay {host}").replace(':', "-");
    let named = builder(secret)?
        .with_issuer(Some(issuer.trim()))
        .with_account_name(account.replace(':', "-"));
    build(named)?.to_url().map(Secret::new).map_err(Error::internal)
}

pub fn qr_svg(uri: &Secret) -> Result<Secret> {
    let code = QrCode::new(uri.reveal()).map_err(Error::internal)?;
    Ok(Secret::new(code.render::<svg::Color<'_>>().build()))
}

fn builder(secret: &Secret) -> Result<Builder> {
    let bytes = totp_rs::Secret::try_from_base32(secret.reveal());
    let bytes =
        bytes.map_err(|_| Error::integrity("the secret of the second factor is not readable"))?;
    Ok(Builder::new().with_secret(bytes))
}

fn build(builder: Builder) -> Result<Totp> {
    builder.build().map_err(Error::internal)
}

fn unix_seconds(at: Time) -> u64 {
    u64::try_from(at.micros() / 1_000_000).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The secret of the examples in RFC 6238.
    const SECRET: &str = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";

    #[test]
    fn the_codes_are_those_of_the_standard() {
        let secret = Secret::new(SECRET);
        let at = Time::from_micros(0).plus_seconds(1_111_111_109);
        assert_eq!(code_at(&secret, at).unwrap(), "081804");
        for (later, step) in [
            (-60, None),
            (-30, Some(37_037_036)),
            (0, Some(37_037_036)),
            (30, Some(37_037_036)),
            (60, None),
        ] {
            assert_eq!(
                step_of(&secret, "081804", at.plus_seconds(later)).unwrap(),
                step,
                "{later}"
            );
        }
    }

    #[test]
    fn any_name_fits_into_the_address() {
        let address = uri(&Secret::new(SECRET), "::1", "a:b&c@db.example").unwrap();
        assert!(address.reveal().starts_with("otpauth://totp/Mainstay"));
        assert!(address.reveal().contains(&format!("?secret={SECRET}&")));
        assert!(qr_svg(&address).unwrap().reveal().contains("<svg"));
    }
}
