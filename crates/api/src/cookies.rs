//! Reads and writes the cookies of a session and of a pending single sign-on. In all functions,
//! `secure` says whether browsers connect with HTTPS.

use axum::http::{HeaderMap, HeaderValue, header};
use mainstay_model::Secret;

/// Header that our page sends with each change. A page of another site cannot send it: custom
/// headers need CORS permission, which is never given.
pub const CSRF: &str = "x-mainstay-csrf";

/// Returns the name of the session cookie. The prefix `__Host-` binds the cookie to HTTPS and to
/// this host, so that no other service of the domain can replace it.
fn name(secure: bool) -> &'static str {
    if secure { "__Host-mainstay" } else { "mainstay_session" }
}

/// The cookie that holds a sign-in while the browser is at the identity provider.
fn sso_name(secure: bool) -> &'static str {
    if secure { "__Host-mainstay-sso" } else { "mainstay_sso" }
}

pub fn session(headers: &HeaderMap, secure: bool) -> Option<Secret> {
    read(headers, name(secure), 256)
}

pub fn pending_sso(headers: &HeaderMap, secure: bool) -> Option<Secret> {
    read(headers, sso_name(secure), 4096)
}

/// Returns the value of the cookie `name`, unless it is empty or longer than `most_bytes`.
fn read(headers: &HeaderMap, name: &str, most_bytes: usize) -> Option<Secret> {
    let texts = headers.get_all(header::COOKIE).into_iter().filter_map(|v| v.to_str().ok());
    let mut pairs =
        texts.flat_map(|text| text.split(';')).filter_map(|pair| pair.trim().split_once('='));
    let (_, value) = pairs.find(|(key, _)| *key == name)?;
    (!value.is_empty() && value.len() <= most_bytes).then(|| Secret::new(value))
}

fn cookie(name: &str, value: &str, seconds: i64, secure: bool) -> HeaderValue {
    let end = if secure { "; Secure" } else { "" };
    let text = format!("{name}={value}; Path=/; HttpOnly; SameSite=Strict; Max-Age={seconds}{end}");
    HeaderValue::from_str(&text).unwrap_or_else(|_| HeaderValue::from_static(""))
}

/// Returns the `Set-Cookie` value for a new session that lasts `seconds`.
pub fn begun(secret: &Secret, seconds: i64, secure: bool) -> HeaderValue {
    let mut value = cookie(name(secure), secret.reveal(), seconds, secure);
    value.set_sensitive(true);
    value
}

/// Returns the `Set-Cookie` value that deletes the session cookie.
pub fn ended(secure: bool) -> HeaderValue {
    cookie(name(secure), "", 0, secure)
}

/// Returns the `Set-Cookie` value for the encrypted state of a sign-in. Zero `seconds` delete it.
pub fn set_pending_sso(sealed: &str, seconds: i64, secure: bool) -> HeaderValue {
    cookie(sso_name(secure), sealed, seconds, secure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cookie_of_the_scheme_counts() {
        let headers = HeaderMap::from_iter([
            (header::COOKIE, HeaderValue::from_static("other=1; mainstay_session=plain")),
            (header::COOKIE, HeaderValue::from_static("__Host-mainstay=secure")),
        ]);
        let of = |secure| session(&headers, secure).map(|s| s.reveal().to_string());
        assert_eq!((of(false), of(true)), (Some("plain".into()), Some("secure".into())));
        assert_eq!(session(&HeaderMap::new(), false), None);
    }

    #[test]
    fn a_script_never_sees_it_and_no_other_site_sends_it() {
        let plain = begun(&Secret::new("x"), 60, false);
        assert_eq!(
            plain.to_str().unwrap(),
            "mainstay_session=x; Path=/; HttpOnly; SameSite=Strict; Max-Age=60"
        );
        let secure = begun(&Secret::new("x"), 60, true);
        assert_eq!(
            secure.to_str().unwrap(),
            "__Host-mainstay=x; Path=/; HttpOnly; SameSite=Strict; Max-Age=60; Secure"
        );
        assert!(ended(true).to_str().unwrap().contains("Max-Age=0"));
    }
}
