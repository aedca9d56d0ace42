//! Users, their sessions, and links that can be used once.

use crate::{
    Error, LinkId, ProjectId, Result, Role, SessionId, Time, TokenId, UserId, error::sanitize,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::net::IpAddr;

pub const MIN_PASSWORD_CHARS: usize = 12;
/// The maximum length of a password, in characters. Longer passwords would only cost time.
pub const MAX_PASSWORD_CHARS: usize = 1024;
const MAX_NAME_CHARS: usize = 64;
const MAX_EMAIL_BYTES: usize = 254;
/// The maximum size of a user's preferences as JSON, in bytes.
const MAX_PREFERENCES_BYTES: usize = 8 * 1024;

/// A person who signs in to Mainstay. The store keeps the password separately.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    pub id: UserId,
    pub name: String,
    pub email: String,
    /// An administrator of the whole installation, who may see and do everything.
    pub administrator: bool,
    pub created_at: Time,
    /// When the user was disabled. `None` if the user is enabled.
    #[serde(default)]
    pub disabled_at: Option<Time>,
    /// When the user was last active. `None` if never.
    #[serde(default)]
    pub last_seen_at: Option<Time>,
    /// When the user last signed in. `None` if that was before Mainstay recorded it.
    #[serde(default)]
    pub signed_in_at: Option<Time>,
    /// The user's dashboard preferences. The server does not interpret them.
    #[serde(default)]
    pub preferences: Map<String, Value>,
    /// The addresses that the user has signed in from, newest first. Failed sign-ins from other
    /// addresses do not lock these out.
    #[serde(default)]
    pub signed_in_from: Vec<IpAddr>,
}

const MAX_ADDRESSES: usize = 20;

impl User {
    /// Records the time, puts the address first in `signed_in_from`, and keeps the newest 20.
    pub fn record_sign_in(&mut self, from: IpAddr, at: Time) {
        self.signed_in_at = Some(at);
        self.signed_in_from.retain(|known| *known != from);
        self.signed_in_from.insert(0, from);
        self.signed_in_from.truncate(MAX_ADDRESSES);
    }
}

/// A user's session, which begins with a sign-in to Mainstay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserSession {
    /// The ID of this sign-in session. It is not the secret that the client sends.
    pub id: SessionId,
    /// The ID of the Mainstay user who signed in.
    pub user: UserId,
    pub created_at: Time,
    /// When the session was last used.
    pub last_seen_at: Time,
    pub expires_at: Time,
    /// The client address at sign-in.
    pub from: String,
    /// The browser's `User-Agent`.
    pub user_agent: String,
}

/// Purpose of a link: `first` (create the first administrator), `invitation` (join a project) or
/// `password` (set a new password).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LinkKind {
    /// Creates the first administrator.
    First,
    /// Adds a member to a project.
    Invitation,
    /// Sets a new password.
    Password,
}

/// A single-use link for the first administrator, an invitation or a new password. It is deleted
/// when it is used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OneTimeLink {
    pub id: LinkId,
    /// Whether the link creates the first administrator, invites to a project, or sets a password.
    pub kind: LinkKind,
    /// The project that an invitation is for. `None` for other links.
    pub project: Option<ProjectId>,
    /// The role that an invitation gives. `None` for other links.
    pub role: Option<Role>,
    /// The e-mail address of the person who is invited, or whose password the link sets.
    pub email: Option<String>,
    /// The user whose password the link sets. `None` for other links.
    pub user: Option<UserId>,
    pub created_at: Time,
    pub expires_at: Time,
    /// The name of whoever created the link.
    pub made_by: String,
    /// The user who created the link, directly or through a token. The link works only while that
    /// user could create it.
    #[serde(default)]
    pub creator: Option<UserId>,
    /// The token with which the link was created. The link ends with it.
    #[serde(default)]
    pub token: Option<TokenId>,
}

/// Parses a user name. It must not contain `@`, so that it cannot be an e-mail address.
pub fn parse_name(text: &str) -> Result<String> {
    let text = text.trim();
    let fits = !text.is_empty()
        && text.chars().count() <= MAX_NAME_CHARS
        && !text.contains('@')
        && is_plain(text);
    if fits {
        Ok(text.into())
    } else {
        Err(Error::invalid(
            "name",
            format!(
                "the name must be 1 to {MAX_NAME_CHARS} characters, without @ and control characters"
            ),
        ))
    }
}

/// Validates an e-mail address, and returns it trimmed.
pub fn parse_email(text: &str) -> Result<String> {
    let text = text.trim();
    let parts = text
        .split_once('@')
        .filter(|(user, host)| !user.is_empty() && host.len() >= 3 && !host.contains('@'));
    let fits = parts.is_some()
        && text.len() <= MAX_EMAIL_BYTES
        && is_plain(text)
        && !text.contains(char::is_whitespace);
    if fits {
        Ok(text.into())
    } else {
        Err(Error::invalid(
            "email",
            format!("\"{}\" is not a valid e-mail address", sanitize(text)),
        ))
    }
}

/// Validates the length of a password. The error never contains the password.
pub fn check_password(text: &str) -> Result<()> {
    let length = text.chars().count();
    if (MIN_PASSWORD_CHARS..=MAX_PASSWORD_CHARS).contains(&length) {
        return Ok(());
    }
    Err(Error::invalid(
        "password",
        format!("the password must be {MIN_PASSWORD_CHARS} to {MAX_PASSWORD_CHARS} characters"),
    ))
}

/// Validates the size of a user's preferences.
pub fn check_preferences(map: Map<String, Value>) -> Result<Map<String, Value>> {
    let bytes = serde_json::to_vec(&map).map_err(Error::internal)?.len();
    if bytes > MAX_PREFERENCES_BYTES {
        return Err(Error::invalid(
            "preferences",
            format!("{bytes} bytes are too many; at most {MAX_PREFERENCES_BYTES} are allowed"),
        ));
    }
    Ok(map)
}

/// Normalizes a user name or e-mail address for comparison.
pub fn lookup_key(text: &str) -> String {
    text.trim().to_lowercase()
}

/// Whether the text has no control characters, zero-width characters or changes of text direction.
fn is_plain(text: &str) -> bool {
    !text.chars().any(|c| c.is_control() || matches!(c, '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_addresses_are_told_apart() {
        assert_eq!(parse_name(" Ada Lovelace "), Ok("Ada Lovelace".into()));
        for bad in ["", "  ", "a@b.example", "a\nb", "a\u{202e}b", &"x".repeat(65)] {
            assert_eq!(parse_name(bad).unwrap_err().field.as_deref(), Some("name"), "{bad:?}");
        }
        assert_eq!(parse_email("ada@db.example"), Ok("ada@db.example".into()));
        for bad in [
            "",
            "ada",
            "@db.example",
            "ada@",
            "a b@db.example",
            "a@b@c.example",
            "a@db.example\n\0",
        ] {
            assert_eq!(parse_email(bad).unwrap_err().field.as_deref(), Some("email"), "{bad:?}");
        }
    }

    #[test]
    fn passwords_are_long_enough_and_never_quoted() {
        assert!(check_password("correct horse").is_ok());
        assert!(check_password(&"é".repeat(12)).is_ok());
        let e = check_password("hunter2").unwrap_err();
        assert!(!format!("{e:?}").contains("hunter2"), "{e:?}");
        assert!(check_password(&"x".repeat(1025)).is_err());
    }
}
