//! Reads a person from the claims of an ID token and of the UserInfo endpoint.

use serde_json::{Map, Value};

const MAX_GROUPS: usize = 1000;
/// These claims say nothing about the person, and `_claim_sources` can hold an access token.
const HIDDEN_CLAIMS: [&str; 4] = ["nonce", "at_hash", "c_hash", "_claim_sources"];

/// A person as the provider describes them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub subject: String,
    /// Entra ID's tenant and object ID, which are the same for all clients.
    pub object_id: Option<String>,
    pub name: Option<String>,
    /// An address that the provider has not verified is left out.
    pub verified_email: Option<String>,
    pub groups: Vec<String>,
    /// Whether the provider refers to another service in place of listing the groups.
    pub omits_groups: bool,
    /// The claims that arrived, for an administrator who tests the settings.
    pub claims: Map<String, Value>,
}

/// Builds the identity. If several sources have the same claim, the first one counts.
pub(super) fn identity(subject: &str, sources: &[Value], groups_claim: &str) -> Identity {
    let text = |name: &str| sources.iter().find_map(|claims| claims[name].as_str());
    let is_verified =
        |claims: &&Value| claims["email_verified"] == true || claims["email_verified"] == "true";
    let verified_email =
        sources.iter().filter(is_verified).find_map(|claims| claims["email"].as_str());
    let groups = sources.iter().find_map(|claims| groups(claims, groups_claim));
    let refers_elsewhere = |claims: &Value| claims["_claim_names"][groups_claim].is_string();
    Identity {
        subject: subject.into(),
        object_id: None,
        name: ["preferred_username", "name", "email"].into_iter().find_map(text).map(String::from),
        verified_email: verified_email.map(String::from),
        omits_groups: groups.is_none() && sources.iter().any(refers_elsewhere),
        groups: groups.unwrap_or_default(),
        claims: merge(sources),
    }
}

fn merge(sources: &[Value]) -> Map<String, Value> {
    let all = sources.iter().rev().filter_map(Value::as_object).flatten();
    all.filter(|(name, value)| !value.is_null() && !HIDDEN_CLAIMS.contains(&name.as_str()))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// Returns Entra ID's tenant and object ID, if the ID token has both.
pub(super) fn object_id(id_token: &Value) -> Option<String> {
    let text = |name: &str| id_token[name].as_str().filter(|text| !text.is_empty());
    Some(format!("{}/{}", text("tid")?, text("oid")?))
}

/// Returns the groups, or `None` if the claim is missing. `name` is first tried whole, as it may be
/// a URL, and then as a path such as `realm_access.roles`.
pub(super) fn groups(claims: &Value, name: &str) -> Option<Vec<String>> {
    let nested = || name.split('.').try_fold(claims, |outer, part| outer.get(part));
    match claims.get(name).or_else(nested)? {
        Value::String(group) => Some(vec![group.clone()]),
        Value::Array(groups) => Some(
            groups.iter().filter_map(Value::as_str).take(MAX_GROUPS).map(String::from).collect(),
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn groups_are_found_by_name_or_path() {
        let claims = json!({ "groups": ["a", 1, "b"], "team": "c", "realm_access": { "roles": ["d"] }, "https://x.example/roles": ["e"] });
        for (name, expected) in [
            ("groups", Some("a b")),
            ("team", Some("c")),
            ("realm_access.roles", Some("d")),
            ("https://x.example/roles", Some("e")),
            ("realm_access", None),
            ("missing", None),
        ] {
            assert_eq!(
                groups(&claims, name).map(|found| found.join(" ")).as_deref(),
                expected,
                "{name}"
            );
        }
    }

    #[test]
    fn an_address_counts_only_with_its_own_verification() {
        let email = |sources: &[Value]| identity("1", sources, "groups").verified_email;
        assert_eq!(
            email(&[json!({ "email": "a@db.example", "email_verified": "true" })]).as_deref(),
            Some("a@db.example")
        );
        assert_eq!(email(&[json!({ "email": "a@db.example", "email_verified": false })]), None);
        assert_eq!(
            email(&[json!({ "email": "a@db.example" }), json!({ "email_verified": true })]),
            None
        );
    }
}
