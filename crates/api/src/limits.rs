//! The limits of all request bodies. They are checked before a handler runs, so that no code does
//! costly work on a huge text or list, or repeats it in a message. Many fields have lower limits of
//! their own.

use axum::body::{Body, Bytes};
use futures::StreamExt;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, error::sanitize};
use serde_json::Value;

const MAX_BODY_BYTES: usize = 1 << 20;
const MAX_TEXT_BYTES: usize = 64 << 10;
/// The limit for the name of a field, setting, label or option.
const MAX_NAME_BYTES: usize = 1 << 10;
/// The limit for the items of a list, and for the fields of an object.
const MAX_ITEMS: usize = 2_000;
/// The fields whose texts may fill the whole body: files and queries.
const LONG_FIELDS: [&str; 6] = ["script", "data", "ca", "statement", "values", "query"];

/// Returns the error for a body that goes on after `start`. It names the field that is cut there.
fn too_large_error(start: &[u8]) -> Error {
    let mut json = serde_json::Deserializer::from_slice(start);
    let cut = serde_path_to_error::deserialize::<_, Value>(&mut json).err();
    // The path ends with `?` if the cut is in the name of a field.
    let path = cut.map(|e| sanitize(e.path().to_string().trim_end_matches(['.', '?'])));
    let field = path.filter(|path| !path.is_empty());
    let message = format!(
        "the request is larger than {} MiB, and reaches that limit in {}; send less",
        MAX_BODY_BYTES >> 20,
        field.as_deref().unwrap_or("its body")
    );
    Error { field, ..Error::new(ErrorKind::TooLarge, ErrorCode::TooLarge, message) }
}

/// Reads a request's body, and stops at the limit.
pub(crate) async fn read_body(content: Body) -> Result<Bytes> {
    let mut bytes = vec![];
    let mut parts = content.into_data_stream();
    while let Some(part) = parts.next().await {
        let cut_off = |e| Error::malformed("the request body is cut off").with_internal_detail(e);
        bytes.extend_from_slice(&part.map_err(cut_off)?);
        if bytes.len() > MAX_BODY_BYTES {
            return Err(too_large_error(&bytes[..MAX_BODY_BYTES]));
        }
    }
    Ok(bytes.into())
}

/// Fails if a text, name or list in a body is too long.
pub fn check(body: &Value) -> Result<()> {
    check_value(body, "", MAX_TEXT_BYTES)
}

/// `path` names the value, and is empty for the body itself.
fn check_value(value: &Value, path: &str, max_text: usize) -> Result<()> {
    let refusal = |problem: String| {
        let field = if path.is_empty() { "body".into() } else { sanitize(path) };
        Err(Error::invalid(&field, format!("{field} {problem}")))
    };
    let too_many =
        |count: usize| format!("has {count} entries, but at most {MAX_ITEMS} are allowed");
    match value {
        Value::String(text) if text.len() > max_text => {
            refusal(format!("has {} bytes, but at most {max_text} are allowed", text.len()))
        }
        Value::Array(items) if items.len() > MAX_ITEMS => refusal(too_many(items.len())),
        Value::Object(fields) if fields.len() > MAX_ITEMS => refusal(too_many(fields.len())),
        Value::Array(items) => items.iter().try_for_each(|item| check_value(item, path, max_text)),
        Value::Object(fields) => fields.iter().try_for_each(|(name, inner)| {
            if name.len() > MAX_NAME_BYTES {
                return refusal(format!(
                    "has a name of {} bytes, \"{}\", but at most {MAX_NAME_BYTES} are allowed",
                    name.len(),
                    sanitize(name)
                ));
            }
            let is_long = LONG_FIELDS.contains(&name.as_str());
            let inner_path =
                if path.is_empty() { name.clone() } else { format!("{}.{name}", sanitize(path)) };
            check_value(inner, &inner_path, if is_long { MAX_BODY_BYTES } else { MAX_TEXT_BYTES })
        }),
        _ => Ok(()),
    }
}
