//! Reads a broker's users. Passwords are compared with the stored hashes, so a check causes no
//! failed login.

use super::api::{delete, get};
use crate::http::{Api, elements, encode_name, text};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::Result;
use serde_json::Value;
use sha2::{Digest, Sha256, Sha512};

/// The key of a user's connection limit. 0 refuses all connections, and -1 is no limit.
pub(super) const MAX_CONNECTIONS: &str = "max-connections";

/// Lists the users, with their hashes, tags and limits.
pub(super) async fn list(api: &Api) -> Result<Value> {
    get(api, "listing users", "users").await
}

pub(super) fn find<'a>(users: &'a Value, name: &str) -> Option<&'a Value> {
    elements(users).find(|user| user["name"] == name)
}

/// Whether the password matches the user's hash. An MD5 hash, from before RabbitMQ 3.6, never
/// matches.
pub(super) fn has_password(user: &Value, password: &str) -> bool {
    let stored = STANDARD.decode(text(&user["password_hash"])).unwrap_or_default();
    let Some((salt, hash)) = stored.split_at_checked(4) else { return false };
    let salted = [salt, password.as_bytes()].concat();
    match text(&user["hashing_algorithm"]) {
        "rabbit_password_hashing_sha256" => Sha256::digest(salted).iter().eq(hash),
        "rabbit_password_hashing_sha512" => Sha512::digest(salted).iter().eq(hash),
        _ => false,
    }
}

/// Closes the user's connections on all nodes.
pub(super) async fn close_connections(api: &Api, name: &str) -> Result<()> {
    let path = format!("connections/username/{}", encode_name(name));
    delete(api, "closing the connections of a user", &path).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_password_is_recognised_by_its_hash() {
        let user = |hash: &str| json!({ "password_hash": hash, "hashing_algorithm": "rabbit_password_hashing_sha256" });
        let known = user("kI3GCqW5JLMJa4iX1lo7X4D6XbYqlLgxIs30+P6tENUV2POR");
        assert!(has_password(&known, "test12"));
        assert!(!has_password(&known, "test13"));
        assert!(!has_password(&user(""), ""));
    }
}
