//! Pages of long lists.
//!
//! A cursor contains the sort key of the last item, not a number. So items that are added or
//! deleted in the meantime never make another one appear twice or not at all. It also contains the
//! name of its list, so that the cursor of another list is refused.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use mainstay_model::{Error, ErrorCode, Result};
use serde::{Serialize, de::DeserializeOwned};

pub const MAX_LIMIT: u32 = 500;
pub const DEFAULT_LIMIT: u32 = 100;

#[derive(Debug, Clone, PartialEq)]
pub struct Page<T> {
    pub items: Vec<T>,
    /// The cursor of the next page; `None` on the last one.
    pub next: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Paging {
    /// The number of items on a page, from 1 to 500.
    pub limit: u32,
    pub cursor: Option<String>,
}

impl Default for Paging {
    fn default() -> Self {
        Paging { limit: DEFAULT_LIMIT, cursor: None }
    }
}

impl Paging {
    pub fn new(limit: Option<u32>, cursor: Option<String>) -> Result<Self> {
        let paging = Paging { limit: limit.unwrap_or(DEFAULT_LIMIT), cursor };
        paging.rows().map(|_| paging)
    }

    /// Returns how many rows to fetch: one more than the page holds, because that row shows whether
    /// there is a next page. Fails if the limit is out of range.
    pub(crate) fn rows(&self) -> Result<i64> {
        if (1..=MAX_LIMIT).contains(&self.limit) {
            return Ok(i64::from(self.limit) + 1);
        }
        Err(Error::invalid(
            "limit",
            format!("limit is {}, but must be 1 to {MAX_LIMIT}", self.limit),
        ))
    }

    /// Returns the sort key after which the page starts, or `None` for the first page. Fails unless
    /// the cursor belongs to the list with the name `list`.
    pub(crate) fn after<K: DeserializeOwned>(&self, list: &str) -> Result<Option<K>> {
        self.cursor.as_deref().map(|c| decode(list, c)).transpose()
    }
}

impl<T> Page<T> {
    /// Builds a page from as many rows as [`Paging::rows`] asked for. `key` returns an item's sort
    /// key, which goes into the cursor together with the name `list`.
    pub(crate) fn from_rows<K: Serialize>(
        mut items: Vec<T>,
        paging: &Paging,
        list: &str,
        key: impl Fn(&T) -> K,
    ) -> Self {
        let limit = paging.limit as usize;
        let has_more = items.len() > limit;
        items.truncate(limit);
        let next = items.last().filter(|_| has_more).map(|last| encode(list, &key(last)));
        Page { items, next }
    }
}

fn encode<K: Serialize>(list: &str, key: &K) -> String {
    // Serializing a tuple of strings and numbers cannot fail.
    URL_SAFE_NO_PAD.encode(serde_json::to_vec(&(list, key)).unwrap_or_default())
}

fn decode<K: DeserializeOwned>(list: &str, cursor: &str) -> Result<K> {
    let bad = || {
        Error::malformed("the cursor does not belong to this list; start without a cursor")
            .with_code(ErrorCode::InvalidCursor)
    };
    let bytes = URL_SAFE_NO_PAD.decode(cursor).map_err(|_| bad())?;
    let (name, key): (String, K) = serde_json::from_slice(&bytes).map_err(|_| bad())?;
    if name == list { Ok(key) } else { Err(bad()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::ErrorKind;

    #[test]
    fn only_a_lists_own_cursors_are_read() {
        let c = encode("backups", &(7i64, "bk_1"));
        assert_eq!(decode::<(i64, String)>("backups", &c), Ok((7, "bk_1".into())));
        for bad in [c.as_str(), "", "%%%", "e30", "../../etc/passwd"] {
            let e = decode::<(i64, String)>("audit", bad).expect_err(bad);
            assert_eq!((e.kind, e.code.as_str()), (ErrorKind::Malformed, "invalid_cursor"));
        }
    }

    #[test]
    fn limits_are_checked() {
        assert!(Paging::new(None, None).is_ok());
        assert!(Paging::new(Some(500), None).is_ok());
        for bad in [0, 501, u32::MAX] {
            assert_eq!(
                Paging::new(Some(bad), None).expect_err("limit").field.as_deref(),
                Some("limit")
            );
        }
    }

    #[test]
    fn the_last_page_has_no_next() {
        let paging = Paging { limit: 2, cursor: None };
        assert_eq!(Page::from_rows(vec![1, 2], &paging, "l", |i| *i).next, None);
        let page = Page::from_rows(vec![1, 2, 3], &paging, "l", |i| *i);
        assert_eq!((page.items, page.next.is_some()), (vec![1, 2], true));
    }
}
