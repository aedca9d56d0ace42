//! Query parameters, and the pages of lists.

use mainstay_api_types as dto;
use mainstay_model::{Error, ErrorCode, Result, Time, time_input};
use mainstay_store::{Page, Paging};
use serde::de::DeserializeOwned;

/// Query parameters by name. The API has refused those that the route does not take.
#[derive(Debug, Clone, Default)]
pub struct Query(pub Vec<(String, String)>);

impl Query {
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub fn is_true(&self, name: &str) -> bool {
        matches!(self.get(name), Some("true" | "1" | "yes"))
    }

    pub fn number(&self, name: &str) -> Result<Option<u64>> {
        let not_a_number = |_| Error::invalid(name, "expected a whole number, 0 or more");
        self.get(name).map(|value| value.parse().map_err(not_a_number)).transpose()
    }

    pub fn time(&self, name: &str, now: Time) -> Result<Option<Time>> {
        let read = |text: &str| time_input::parse(text, now, None).map(|at| at.timestamp().into());
        self.get(name)
            .map(read)
            .transpose()
            .map_err(|e| e.with_field(name).with_code(ErrorCode::InvalidField))
    }

    /// An enum value, in the same form as in JSON. The error does not repeat the value.
    pub fn word<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let invalid = |e: serde_json::Error| match e.to_string().rsplit_once("expected ") {
            Some((_, values)) => Error::invalid(name, format!("expected {values}")),
            None => Error::invalid(name, "invalid value"),
        };
        self.get(name)
            .map(|value| serde_json::from_value(value.into()).map_err(invalid))
            .transpose()
    }

    pub fn paging(&self) -> Result<Paging> {
        let limit = self.number("limit")?.map(|n| u32::try_from(n).unwrap_or(u32::MAX));
        Paging::new(limit, self.get("cursor").map(String::from))
    }

    /// Cuts the requested page out of a complete list. The cursor is the `key` of the last item of
    /// the previous page.
    pub fn page<T>(&self, items: Vec<T>, key: impl Fn(&T) -> &str) -> Result<dto::List<T>> {
        let paging = self.paging()?;
        let limit = paging.limit as usize;
        let invalid_cursor = || {
            let message =
                "the cursor is invalid or its object was deleted; start again without a cursor";
            Error::malformed(message).with_code(ErrorCode::InvalidCursor)
        };
        let start = match &paging.cursor {
            None => 0,
            Some(cursor) => {
                items.iter().position(|item| key(item) == cursor).ok_or_else(invalid_cursor)? + 1
            }
        };
        let has_more = items.len() > start + limit;
        let items: Vec<T> = items.into_iter().skip(start).take(limit).collect();
        let next = items.last().filter(|_| has_more).map(|last| key(last).to_string());
        Ok(dto::List { items, next })
    }
}

/// Converts a page that the store has returned.
pub fn list<T, U>(page: Page<T>, view: impl FnMut(T) -> U) -> dto::List<U> {
    dto::List { items: page.items.into_iter().map(view).collect(), next: page.next }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::ErrorKind;

    #[test]
    fn a_complete_list_is_cut_into_pages() {
        let read = |pairs: &[(&str, &str)]| {
            let query =
                Query(pairs.iter().map(|&(key, value)| (key.into(), value.into())).collect());
            query.page(vec!["a", "b", "c"], |item| item).map(|list| (list.items, list.next))
        };
        assert_eq!(read(&[]).unwrap(), (vec!["a", "b", "c"], None));
        assert_eq!(read(&[("limit", "2")]).unwrap(), (vec!["a", "b"], Some("b".into())));
        assert_eq!(read(&[("limit", "2"), ("cursor", "b")]).unwrap(), (vec!["c"], None));
        assert_eq!(read(&[("cursor", "x")]).unwrap_err().kind, ErrorKind::Malformed);
        assert_eq!(read(&[("limit", "0")]).unwrap_err().field.as_deref(), Some("limit"));
    }
}
