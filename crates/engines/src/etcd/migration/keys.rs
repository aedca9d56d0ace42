//! Reads the keys and leases of a migration's source, or of a node.

use crate::{
    etcd::api::{call, encoded, log_in, number, range, root},
    http::{Api, elements, text},
    http_import::{SOURCE_READ_TIMEOUT, connect},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{Result, engine::Node, migration::SourceDatabase};
use mainstay_model::{Error, ErrorCode, error::sanitize};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::VecDeque;

/// The gRPC code with which a server without authentication answers a login.
const FAILED_PRECONDITION: u64 = 9;
/// The size that a page aims at. etcd limits only the number of keys.
const PAGE_BYTES: usize = 8 << 20;
const MOST_KEYS_PER_PAGE: usize = 10_000;

/// A server whose keys are read.
pub(super) enum Store<'a> {
    Node(&'a Node),
    Source(&'a SourceDatabase, Api),
}

/// One key with its value.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub key: Vec<u8>,
    /// In Base64.
    pub value: String,
    /// The ID of its lease, in decimal digits.
    pub lease: Option<String>,
    pub mod_revision: u64,
}

impl Entry {
    /// The key as it may appear in a message.
    pub fn name(&self) -> String {
        sanitize(&String::from_utf8_lossy(&self.key))
    }

    /// An upper bound of its size in a request.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.len() + 32
    }
}

async fn token(api: &Api, source: &SourceDatabase) -> Result<String> {
    if source.user.is_empty() {
        return Ok(String::new());
    }
    let anonymous = Api { authorization: String::new(), ..api.clone() };
    let answer = log_in(&anonymous, &source.user, &source.password).await?;
    if answer.status.is_success() || answer.body["code"] == FAILED_PRECONDITION {
        Ok(text(&answer.body["token"]).into())
    } else {
        Err(api.refused("logging in", &answer))
    }
}

fn unexpected() -> Error {
    Error::failed(ErrorCode::UnexpectedAnswer, "the server does not answer as etcd 3.4 or later")
}

impl<'a> Store<'a> {
    pub async fn log_in(source: &'a SourceDatabase) -> Result<Store<'a>> {
        let mut api = connect(source, String::new())?;
        api.authorization = token(&api, source).await?;
        Ok(Store::Source(source, api))
    }

    /// Makes a call. A source's token expires after minutes, and is then renewed.
    pub async fn call(&mut self, doing: &str, path: &str, body: Value) -> Result<Value> {
        match self {
            Store::Node(node) => call(&root(node), doing, path, body).await,
            Store::Source(source, api) => {
                let answer = api.fetch(Method::POST, &format!("/v3/{path}"), Some(&body)).await?;
                if answer.status.is_success() {
                    return Ok(answer.body);
                }
                if !answer.refuses_login() {
                    return Err(api.refused(doing, &answer));
                }
                api.authorization = token(api, source).await?;
                call(api, doing, path, body).await
            }
        }
    }

    /// Reads the keys from `first` on, as limited by the fields of `request`.
    async fn range(&mut self, first: &[u8], mut request: Value) -> Result<Value> {
        request["key"] = encoded(first).into();
        request["range_end"] = encoded([0]).into();
        let answer = if let Store::Node(node) = self {
            range(node, request, SOURCE_READ_TIMEOUT).await?
        } else {
            self.call("reading keys", "kv/range", request).await?
        };
        // Any other answer must not pass for a server without keys.
        if number(&answer["header"]["revision"]) == 0 { Err(unexpected()) } else { Ok(answer) }
    }

    /// Returns the number of keys and the current revision.
    pub async fn count(&mut self) -> Result<(u64, u64)> {
        let answer = self.range(&[0], json!({ "count_only": true })).await?;
        Ok((number(&answer["count"]), number(&answer["header"]["revision"])))
    }

    /// Returns a key that was written after this revision.
    pub async fn written_after(&mut self, revision: u64) -> Result<Option<Entry>> {
        let request = json!({ "min_mod_revision": revision.saturating_add(1), "limit": 1 });
        Ok(entries(&self.range(&[0], request).await?)?.pop_front())
    }

    /// Returns the TTL that a lease was granted with; `None` if the lease has ended.
    pub async fn lease_ttl(&mut self, id: &str) -> Result<Option<u64>> {
        let lease = self.call("reading a lease", "lease/timetolive", json!({ "ID": id })).await?;
        Ok(Some(number(&lease["grantedTTL"])).filter(|seconds| *seconds > 0))
    }

    /// Names the users other than `root`, which a migration leaves out.
    pub async fn users_note(&mut self) -> Option<String> {
        let which = match self.call("listing users", "auth/user/list", json!({})).await {
            Ok(all) => {
                let names: Vec<&str> =
                    elements(&all["users"]).map(text).filter(|name| *name != "root").collect();
                if names.is_empty() {
                    return None;
                }
                sanitize(&names.join(", "))
            }
            Err(_) => "this login cannot list them".into(),
        };
        Some(format!(
            "the source's users and roles are not copied ({which}); create users with `mainstay \
             db-user create`"
        ))
    }
}

fn entries(page: &Value) -> Result<VecDeque<Entry>> {
    let read = |found: &Value| -> Result<Entry> {
        Ok(Entry {
            key: STANDARD.decode(text(&found["key"])).map_err(|_| unexpected())?,
            value: text(&found["value"]).into(),
            lease: found["lease"].as_str().filter(|id| *id != "0").map(String::from),
            mod_revision: number(&found["mod_revision"]),
        })
    };
    elements(&page["kvs"]).map(read).collect()
}

/// Reads all keys of a server in their order, page by page.
pub(super) struct Scan {
    page: VecDeque<Entry>,
    /// Where the next page begins; `None` after the last one.
    next: Option<Vec<u8>>,
    limit: usize,
}

impl Scan {
    pub fn new() -> Scan {
        Scan { page: VecDeque::new(), next: Some(vec![0]), limit: 16 }
    }

    pub async fn next_entry(&mut self, store: &mut Store<'_>) -> Result<Option<Entry>> {
        if self.page.is_empty()
            && let Some(first) = self.next.take()
        {
            let answer = store.range(&first, json!({ "limit": self.limit })).await?;
            self.page = entries(&answer)?;
            if answer["more"] == true {
                let last = self.page.back().filter(|last| last.key >= first);
                self.next = Some([last.ok_or_else(unexpected)?.key.as_slice(), &[0]].concat());
                let bytes = self.page.iter().map(Entry::bytes).sum();
                self.limit = next_limit(self.page.len(), bytes);
            }
        }
        Ok(self.page.pop_front())
    }
}

/// Pages grow gradually, because the next keys may have much larger values.
fn next_limit(keys: usize, bytes: usize) -> usize {
    (PAGE_BYTES * keys / bytes.max(1)).min(keys * 4).clamp(1, MOST_KEYS_PER_PAGE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_grow_with_small_values_and_shrink_with_large_ones() {
        assert_eq!(next_limit(16, 1600), 64);
        assert_eq!(next_limit(8000, 800_000), MOST_KEYS_PER_PAGE);
        assert_eq!(next_limit(16, 32 << 20), 4);
        assert_eq!(next_limit(1, 20 << 20), 1);
    }

    #[test]
    fn fields_that_the_server_leaves_out_are_empty() {
        let page = json!({ "kvs": [{ "key": "/wA=", "mod_revision": "7" }] });
        let entry = &entries(&page).unwrap()[0];
        assert_eq!(entry.key, [255, 0]);
        assert_eq!(entry.value, "");
        assert_eq!(entry.lease, None);
    }
}
