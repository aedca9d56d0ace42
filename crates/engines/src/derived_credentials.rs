//! Tokens and certificates that every node of a cluster can create and verify, because their keys
//! are derived from the cluster's secret.

use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use mainstay_drivers::engine::Node;
use mainstay_engine_support::derive_secret;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
};
use serde_json::Value;

/// The PKCS #8 bytes that precede the 32 bytes of an Ed25519 key.
pub(crate) const ED25519_KEY_PREFIX: &[u8] =
    b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// The PKCS #8 bytes that precede the 32 bytes of a P-256 key.
pub(crate) const P256_KEY_PREFIX: &[u8] =
    b"\x30\x41\x02\x01\x00\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x04\x27\x30\x25\x02\x01\x01\x04\x20";

/// Returns the HMAC key that signs the cluster's tokens.
pub(crate) fn token_key(node: &Node) -> String {
    hex::encode(derive_secret(node, "tokens"))
}

/// Returns a JWT with these claims that is valid for five minutes.
pub(crate) fn sign_token(node: &Node, mut claims: Value) -> String {
    claims["exp"] = (jiff::Timestamp::now().as_second() + 300).into();
    let signing_input = [r#"{"alg":"HS256","typ":"JWT"}"#, &claims.to_string()]
        .map(|part| URL_SAFE_NO_PAD.encode(part))
        .join(".");
    let signature = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, token_key(node).as_bytes()),
        signing_input.as_bytes(),
    );
    format!("{signing_input}.{}", URL_SAFE_NO_PAD.encode(signature))
}

/// Returns the cluster's CA certificate, and the node's certificate and key for `name`, in PEM.
/// `key_prefix` is [`ED25519_KEY_PREFIX`] or [`P256_KEY_PREFIX`].
pub(crate) fn derive_certificates(
    node: &Node,
    name: &str,
    key_prefix: &[u8],
) -> Result<[String; 3], rcgen::Error> {
    let derive_key = |key_prefix: &[u8], purpose: &str| {
        KeyPair::try_from([key_prefix, &derive_secret(node, purpose)].concat())
    };
    let ca_key = derive_key(ED25519_KEY_PREFIX, "ca")?;
    let leaf_key = derive_key(key_prefix, name)?;
    let mut ca = CertificateParams::default();
    ca.distinguished_name.push(DnType::CommonName, "nodes");
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // Connections between loopback addresses come from 127.0.0.1, and etcd compares that with the
    // certificate.
    let mut leaf = CertificateParams::new([node.plan.address.to_string(), "127.0.0.1".into()])?;
    leaf.distinguished_name.push(DnType::CommonName, name);
    leaf.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let certificate = leaf.signed_by(&leaf_key, &Issuer::from_params(&ca, &ca_key))?;
    Ok([ca.self_signed(&ca_key)?.pem(), certificate.pem(), leaf_key.serialize_pem()])
}
