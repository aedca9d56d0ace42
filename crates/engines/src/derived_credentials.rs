//! Tokens and certificates that all nodes of a cluster can make and check, as their keys are
//! derived from its secret.

use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use mainstay_drivers::engine::Node;
use mainstay_engine_support::derived;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
};
use serde_json::Value;

/// What precedes the 32 bytes of a key in PKCS #8.
pub(crate) const ED25519: &[u8] =
    b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
pub(crate) const P256: &[u8] =
    b"\x30\x41\x02\x01\x00\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x04\x27\x30\x25\x02\x01\x01\x04\x20";

pub(crate) fn token_key(node: &Node) -> String {
    hex::encode(derived(node, "tokens"))
}

/// A JWT with these claims, for five minutes.
pub(crate) fn token(node: &Node, mut claims: Value) -> String {
    claims["exp"] = (jiff::Timestamp::now().as_second() + 300).into();
    let signed = [r#"{"alg":"HS256","typ":"JWT"}"#, &claims.to_string()]
        .map(|part| URL_SAFE_NO_PAD.encode(part))
        .join(".");
    let signature = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, token_key(node).as_bytes()),
        signed.as_bytes(),
    );
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
}

/// The CA of the cluster, and the certificate and key of `name` at the node, in PEM.
pub(crate) fn certificates(
    node: &Node,
    name: &str,
    kind: &[u8],
) -> Result<[String; 3], rcgen::Error> {
    let key =
        |kind: &[u8], purpose: &str| KeyPair::try_from([kind, &derived(node, purpose)].concat());
    let ca_key = key(ED25519, "ca")?;
    let own_key = key(kind, name)?;
    let mut ca = CertificateParams::default();
    ca.distinguished_name.push(DnType::CommonName, "nodes");
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // Connections between loopback addresses come from 127.0.0.1, and etcd compares that with the
    // certificate.
    let mut own = CertificateParams::new([node.plan.address.to_string(), "127.0.0.1".into()])?;
    own.distinguished_name.push(DnType::CommonName, name);
    own.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let signed = own.signed_by(&own_key, &Issuer::from_params(&ca, &ca_key))?;
    Ok([ca.self_signed(&ca_key)?.pem(), signed.pem(), own_key.serialize_pem()])
}
