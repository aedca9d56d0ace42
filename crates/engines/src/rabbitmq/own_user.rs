//! The user with which Mainstay logs in to the management API.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::engine::Node;
use mainstay_engine_support::derive_secret;
use serde_json::json;
use sha2::{Digest, Sha256};

pub(super) const OWN_USER: &str = "mainstay";

pub(super) fn own_password(node: &Node) -> String {
    hex::encode(derive_secret(node, "management"))
}

/// Returns the definitions that create Mainstay's user. A broker that imports definitions at its
/// start does not create the user `guest`.
pub(super) fn definitions_json(node: &Node) -> String {
    let salt = &derive_secret(node, "salt")[..4];
    let hash = STANDARD
        .encode([salt, &Sha256::digest([salt, own_password(node).as_bytes()].concat())].concat());
    let algorithm = "rabbit_password_hashing_sha256";
    json!({ "users": [{ "name": OWN_USER, "password_hash": hash, "hashing_algorithm": algorithm, "tags": ["administrator"] }] }).to_string()
}
