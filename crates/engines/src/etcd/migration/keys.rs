//! Reads the keys and leases of a migration's source, or of a node.

use crate::{
    etcd::api::{call, encode_key, log_in, parse_number, read_range, root_api},
    http::{Api, elements, text},
    http_import::{SOURCE_READ_TIMEOUT, connect},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{Result, engine::Node, migration::SourceDatabase};
use mainstay_model::{ActionKind, Error, ErrorCode, error::sanitize};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::VecDeque;

/// The gRPC code with which a server without authentication answers a login.
const FAILED_PRECONDITION: u64 = 9;
/// The target size of a page. etcd can limit only the number of keys in a response.
const PAGE_BYTES: usize = 8 << 20;
const MAX_KEYS_PER_PAGE: usize = 10_000;

/// A server whose keys are read.
pub(super) enum Store<'a> {
    Node(&'a Node),
    Source(&'a SourceDatabase, Api),
}

/// One key with its value.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub key: Vec<u8>,
    /// The value in Base64.
    pub value: String,
    /// The ID of its lease, in decimal digits.
    pub lease: Option<String>,
    pub mod_revision: u64,
}

impl Entry {
    /// Returns the key in a form that is safe to show in a message.
    pub fn name(&self) -> String {
        sanitize(&String::from_utf8_lossy(&self.key))
    }

    /// Returns an upper bound of the entry's size in a request, with 32 bytes for its encoding.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.len() + 32
    }
}

/// Logs in to the source. The token is empty if the source has no user or no authentication.
async fn fetch_token(api: &Api, source: &SourceDatabase) -> Result<String> {
    if source.user.is_empty() {
        return Ok(String::new());
    }
    let anonymous = Api { authorization: String::new(), ..api.clone() };
    let response = log_in(&anonymous, &source.user, &source.password).await?;
    if response.status.is_success() || response.body["code"] == FAILED_PRECONDITION {
        Ok(text(&response.body["token"]).into())
    } else {
        Err(api.refusal_error("logging in", &response))
    }
}

fn unexpected_response() -> Error {
    Error::failed(ErrorCode::UnexpectedAnswer, "the server does not answer as etcd 3.4 or later")
}

impl<'a> Store<'a> {
    pub async fn log_in(source: &'a SourceDatabase) -> Result<Store<'a>> {
        let mut api = connect(source, String::new())?;
        api.authorization = fetch_token(&api, source).await?;
        Ok(Store::Source(source, api))
    }

    /// Calls the v3 API. A source's token expires after some minutes, and is then renewed.
    pub async fn call(&mut self, action: &str, path: &str, body: Value) -> Result<Value> {
        match self {
            Store::Node(node) => call(&root_api(node), action, path, body).await,
            Store::Source(source, api) => {
                let response = api.fetch(Method::POST, &format!("/v3/{path}"), Some(&body)).await?;
                if response.status.is_success() {
                    return Ok(response.body);
                }
                if !response.refuses_login() {
                    return Err(api.refusal_error(action, &response));
                }
                api.authorization = fetch_token(api, source).await?;
                call(api, action, path, body).await
            }
        }
    }

    /// Reads the keys from `first` on, as limited by the fields of `request`.
    async fn range(&mut self, first: &[u8], mut request: Value) -> Result<Value> {
        request["key"] = encode_key(first).into();
        request["range_end"] = encode_key([0]).into();
        let response = if let Store::Node(node) = self {
            read_range(node, request, SOURCE_READ_TIMEOUT).await?
        } else {
            self.call("reading keys", "kv/range", request).await?
        };
        // A response without a revision is not from etcd, and must not look like an empty server.
        if parse_number(&response["header"]["revision"]) == 0 {
            Err(unexpected_response())
        } else {
            Ok(response)
        }
    }

    /// Returns the number of keys and the current revision.
    pub async fn count_and_revision(&mut self) -> Result<(u64, u64)> {
        let response = self.range(&[0], json!({ "count_only": true })).await?;
        Ok((parse_number(&response["count"]), parse_number(&response["header"]["revision"])))
    }

    /// Returns a key that was written after this revision. The filter `min_mod_revision` is not
    /// used, because with it etcd loads all values into memory before it applies the limit.
    pub async fn find_written_after(&mut self, revision: u64) -> Result<Option<Entry>> {
        let mut scan = KeyScan::new();
        while let Some(entry) = scan.next_entry(self).await? {
            if entry.mod_revision > revision {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    /// Returns the TTL that a lease was granted with; `None` if the lease has ended.
    pub async fn lease_ttl(&mut self, id: &str) -> Result<Option<u64>> {
        let lease = self.call("reading a lease", "lease/timetolive", json!({ "ID": id })).await?;
        Ok(Some(parse_number(&lease["grantedTTL"])).filter(|seconds| *seconds > 0))
    }

    /// Returns a note that names the users other than `root`, which a migration does not copy.
    pub async fn users_note(&mut self) -> Option<String> {
        let user_list = match self.call("listing users", "auth/user/list", json!({})).await {
            Ok(response) => {
                let names: Vec<&str> =
                    elements(&response["users"]).map(text).filter(|name| *name != "root").collect();
                if names.is_empty() {
                    return None;
                }
                sanitize(&names.join(", "))
            }
            Err(_) => "this login cannot list them".into(),
        };
        let create = ActionKind::CreateDbUser.action();
        Some(format!(
            "the source's users and roles are not copied ({user_list}); create users with {create}"
        ))
    }
}

fn parse_entries(page: &Value) -> Result<VecDeque<Entry>> {
    let parse_entry = |pair: &Value| -> Result<Entry> {
        Ok(Entry {
            key: STANDARD.decode(text(&pair["key"])).map_err(|_| unexpected_response())?,
            value: text(&pair["value"]).into(),
            lease: pair["lease"].as_str().filter(|id| *id != "0").map(String::from),
            mod_revision: parse_number(&pair["mod_revision"]),
        })
    };
    elements(&page["kvs"]).map(parse_entry).collect()
}

/// Reads all keys of a server in their order, page by page.
pub(super) struct KeyScan {
    page: VecDeque<Entry>,
    /// The first key of the next page, or `None` after the last page.
    next_key: Option<Vec<u8>>,
    /// The most keys that the next page may have.
    limit: usize,
}

impl KeyScan {
    pub fn new() -> KeyScan {
        KeyScan { page: VecDeque::new(), next_key: Some(vec![0]), limit: 16 }
    }

    pub async fn next_entry(&mut self, store: &mut Store<'_>) -> Result<Option<Entry>> {
        if self.page.is_empty()
            && let Some(first) = self.next_key.take()
        {
            let response = store.range(&first, json!({ "limit": self.limit })).await?;
            self.page = parse_entries(&response)?;
            if response["more"] == true {
                // The next page starts right after the last key, at that key plus a zero byte. A
                // page that does not advance is an error, because the scan would never end.
                let last = self.page.back().filter(|last| last.key >= first);
                self.next_key =
                    Some([last.ok_or_else(unexpected_response)?.key.as_slice(), &[0]].concat());
                let bytes = self.page.iter().map(Entry::bytes).sum();
                self.limit = next_limit(self.page.len(), bytes);
            }
        }
        Ok(self.page.pop_front())
    }
}

/// Returns the key limit of the next page. Pages grow gradually, because the next keys may have
/// much larger values.
fn next_limit(keys: usize, bytes: usize) -> usize {
    (PAGE_BYTES * keys / bytes.max(1)).min(keys * 4).clamp(1, MAX_KEYS_PER_PAGE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_server::serve;
    use mainstay_model::{Secret, migration::SourceTls};

    #[test]
    fn pages_grow_with_small_values_and_shrink_with_large_ones() {
        assert_eq!(next_limit(16, 1600), 64);
        assert_eq!(next_limit(8000, 800_000), MAX_KEYS_PER_PAGE);
        assert_eq!(next_limit(16, 32 << 20), 4);
        assert_eq!(next_limit(1, 20 << 20), 1);
    }

    #[test]
    fn fields_that_the_server_leaves_out_are_empty() {
        let page = json!({ "kvs": [{ "key": "/wA=", "mod_revision": "7" }] });
        let entry = &parse_entries(&page).unwrap()[0];
        assert_eq!(entry.key, [255, 0]);
        assert_eq!(entry.value, "");
        assert_eq!(entry.lease, None);
    }

    #[tokio::test]
    async fn a_later_write_is_found_page_by_page() {
        let api = serve(|_, request| {
            assert!(request["min_mod_revision"].is_null(), "{request}");
            let first = STANDARD.decode(text(&request["key"])).unwrap();
            let limit = request["limit"].as_u64().unwrap() as usize;
            let mut pairs = vec![];
            for number in 0..100 {
                let key = format!("/pods/{number:02}").into_bytes();
                let revision = if number == 90 { "8" } else { "5" };
                if key >= first {
                    pairs.push(json!({ "key": STANDARD.encode(key), "mod_revision": revision }));
                }
            }
            let more = pairs.len() > limit;
            pairs.truncate(limit);
            (200, json!({ "header": { "revision": "9" }, "kvs": pairs, "more": more }))
        })
        .await;
        let source = SourceDatabase {
            host: "127.0.0.1".into(),
            address: [127, 0, 0, 1].into(),
            port: 0,
            database: String::new(),
            user: String::new(),
            password: Secret::new(""),
            tls: SourceTls::Off,
            ca: None,
            max_retained: None,
            options: Default::default(),
        };
        let mut store = Store::Source(&source, api);
        assert_eq!(store.find_written_after(7).await.unwrap().unwrap().name(), "/pods/90");
        assert!(store.find_written_after(8).await.unwrap().is_none());
    }
}
