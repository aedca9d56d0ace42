//! Parses and checks query strings and JSON bodies, and hides a body's secrets for the audit log.

use crate::Endpoint;
use axum::{
    body::Bytes,
    http::{HeaderMap, Uri, header},
};
use mainstay_control::requests::call::Query;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Reads a JSON body. An empty one is read as `{}`, so that requests without arguments need none.
pub fn read<T: DeserializeOwned>(headers: &HeaderMap, bytes: &[u8]) -> Result<T> {
    if bytes.is_empty() {
        return parse(b"{}");
    }
    require_json(headers)?;
    parse(bytes)
}

/// Checks the body on a route that takes none: it must be empty, `null` or an empty object.
pub fn nothing(headers: &HeaderMap, bytes: &Bytes) -> Result<()> {
    if bytes.is_empty() {
        return Ok(());
    }
    require_json(headers)?;
    match parse::<Value>(bytes)? {
        Value::Null => Ok(()),
        Value::Object(fields) => fields
            .keys()
            .next()
            .map_or(Ok(()), |field| Err(unknown(field, "no fields are allowed here"))),
        _ => Err(Error::invalid("body", "no request body is allowed here")),
    }
}

fn require_json(headers: &HeaderMap) -> Result<()> {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|v| v.to_str().ok()).unwrap_or_default();
    if kind.split(';').next().unwrap_or_default().trim().eq_ignore_ascii_case("application/json") {
        return Ok(());
    }
    Err(Error::new(
        ErrorKind::Invalid,
        ErrorCode::UnsupportedMediaType,
        "send the request body as application/json",
    ))
}

/// The request body for the audit log. Values of fields that may be secret are hidden.
pub fn shown(body: &Value) -> Value {
    let mut value = body.clone();
    hide_secrets(&mut value);
    value
}

fn hide_secrets(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for (name, inner) in fields {
                let name = name.to_ascii_lowercase();
                // The name of an application's own parameter has a dot. A value such as `off` is
                // too short to be a secret.
                let may_be_custom =
                    name.contains('.') && inner.as_str().is_some_and(|text| text.len() > 5);
                // The query of an assertion and its expected result may have values of rows.
                let may_be_secret = ["script", "query", "expect"].contains(&name.as_str())
                    || may_be_custom
                    || ["password", "secret", "token", "key", "credential", "url"]
                        .iter()
                        .any(|word| name.contains(word));
                match may_be_secret {
                    true => *inner = Value::from("(hidden)"),
                    false => hide_secrets(inner),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(hide_secrets),
        _ => {}
    }
}

/// Parses a JSON body. Syntax errors and invalid fields have different codes. Values are not
/// repeated in the message, as they may be secrets in the wrong field.
fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    let mut json = serde_json::Deserializer::from_slice(bytes);
    let value = serde_path_to_error::deserialize(&mut json).map_err(|e| {
        let path = e.path().to_string();
        let inside = e.into_inner();
        if inside.is_data() { explain(&path, &inside.to_string()) } else { not_json(&inside) }
    })?;
    json.end().map_err(|e| not_json(&e))?;
    Ok(value)
}

fn not_json(e: &serde_json::Error) -> Error {
    Error::malformed(format!("the request body is not valid JSON: {e}"))
}

/// Turns serde's error `message` about the value at `path` into an error for users. It depends on
/// serde's wording, which puts the field's name in backticks.
fn explain(path: &str, message: &str) -> Error {
    let message = message.rsplit_once(" at line ").map_or(message, |(m, _)| m);
    let quoted = message.split('`').nth(1).unwrap_or_default();
    let expected = message.rsplit_once("expected ").map(|(_, e)| e);
    if message.starts_with("unknown field") {
        let known =
            expected.map_or("no fields are allowed here".into(), |e| format!("expected {e}"));
        return unknown(&field_path(path, quoted), &known);
    }
    if message.starts_with("missing field") {
        return Error::invalid(&field_path(path, quoted), "this field is required");
    }
    if message.starts_with("duplicate field") {
        return Error::invalid(&field_path(path, quoted), "this field is given twice");
    }
    // The path may have a key of a map, which the user has chosen.
    let field = &mainstay_model::error::sanitize(if path == "." { "body" } else { path });
    Error::invalid(
        field,
        expected.map_or_else(|| "invalid value".into(), |e| format!("expected {}", in_words(e))),
    )
}

fn unknown(field: &str, known: &str) -> Error {
    let field = mainstay_model::error::sanitize(field);
    Error::invalid(&field, format!("unknown field \"{field}\": {known}"))
        .with_code(ErrorCode::UnknownField)
}

/// Full path of a field. Some errors are reported for the field, some for the object that contains
/// it.
fn field_path(path: &str, field: &str) -> String {
    match path {
        "." => field.into(),
        p if p == field || p.ends_with(&format!(".{field}")) => p.into(),
        p => format!("{p}.{field}"),
    }
}

/// Translates serde's name of an expected type, such as `u16`, into words for users.
fn in_words(expected: &str) -> String {
    let range = |min: i128, max: i128| format!("a whole number from {min} to {max}");
    match expected {
        "u8" => range(0, u8::MAX.into()),
        "u16" => range(0, u16::MAX.into()),
        "u32" => range(0, u32::MAX.into()),
        "u64" => range(0, u64::MAX.into()),
        "i64" => range(i64::MIN.into(), i64::MAX.into()),
        "a boolean" => "true or false".into(),
        "a map" => "an object".into(),
        "a sequence" => "a list".into(),
        e if e.starts_with("struct ") => "an object".into(),
        e => e.into(),
    }
}

/// Parameters that are `true` or `false`.
const SWITCHES: [&str; 5] = ["dry_run", "allow_data_loss", "deleted", "active", "refused"];

pub fn read_query(uri: &Uri) -> Result<Query> {
    let read = axum::extract::Query::<Vec<(String, String)>>::try_from_uri(uri);
    read.map(|axum::extract::Query(pairs)| Query(pairs))
        .map_err(|_| Error::malformed("the query string is invalid"))
}

/// Fails for a parameter that is repeated, and for a switch that is neither `true` nor `false`.
/// Unknown parameters are refused: a misspelled `dry_run` must not change anything.
pub fn check_query(query: &Query, endpoint: &Endpoint) -> Result<()> {
    for (i, (name, value)) in query.0.iter().enumerate() {
        let shown = mainstay_model::error::sanitize(name);
        if !endpoint.takes(name) {
            let known: Vec<&str> =
                std::iter::once("project").chain(endpoint.query.iter().map(|(n, _)| *n)).collect();
            let message =
                format!("unknown parameter \"{shown}\"; allowed are {}", known.join(", "));
            return Err(Error::invalid(&shown, message).with_code(ErrorCode::UnknownParameter));
        }
        if query.0[..i].iter().any(|(other, _)| other == name) {
            return Err(Error::invalid(&shown, "this parameter is given twice"));
        }
        if SWITCHES.contains(&name.as_str()) && !matches!(value.as_str(), "true" | "false") {
            return Err(Error::invalid(&shown, "expected true or false"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use {crate::endpoint::Method, crate::endpoint::VIEWER};
    use {
        mainstay_api_types::CreateBackup, mainstay_api_types::CreateCluster,
        mainstay_api_types::SetAllowList,
    };

    fn refused<T: DeserializeOwned>(body: &str) -> Error {
        parse::<T>(body.as_bytes()).err().unwrap_or_else(|| panic!("taken: {body}"))
    }

    #[test]
    fn syntax_is_malformed() {
        for body in [
            "{",
            r#"{"name":"a","engine":"e"}{}"#,
            "{\"name\":\"a\"",
            "nul",
            "\u{0}",
            "{\"name\":\"\u{1}\"}",
        ] {
            assert_eq!(refused::<CreateCluster>(body).kind, ErrorKind::Malformed, "{body:?}");
        }
        assert_eq!(refused::<Value>(&"[".repeat(10_000)).kind, ErrorKind::Malformed);
    }

    #[test]
    fn fields_are_named() {
        let rows = [
            (r#"{"name":"a","engine":"e","epoch":3}"#, "unknown_field", "epoch"),
            (r#"{"engine":"e"}"#, "invalid_field", "name"),
            (r#"{"name":7,"engine":"e"}"#, "invalid_field", "name"),
            (r#"{"name":"a","engine":"e","replicas":-1}"#, "invalid_field", "replicas"),
            (r#"{"name":"a","engine":"e","replicas":1.5}"#, "invalid_field", "replicas"),
            (r#"{"name":"a","engine":"e","replicas":99999999999}"#, "invalid_field", "replicas"),
            (r#"{"name":"a","engine":"e","mode":"big"}"#, "invalid_field", "mode"),
            (r#"{"name":"a","name":"b","engine":"e"}"#, "invalid_field", "name"),
            (r#"{"name":"a","engine":"e","settings":{"a":1}}"#, "invalid_field", "settings.a"),
            ("[]", "invalid_field", "body"),
            ("7", "invalid_field", "body"),
        ];
        for (body, code, field) in rows {
            let e = refused::<CreateCluster>(body);
            assert_eq!(
                (e.kind, e.code.as_str(), e.field.as_deref()),
                (ErrorKind::Invalid, code, Some(field)),
                "{body}: {e}"
            );
        }
        let e =
            refused::<SetAllowList>(r#"{"allow_list":[{"cidr":"::1"},{"cidr":"::1","port":1}]}"#);
        assert_eq!(
            (e.code.as_str(), e.field.as_deref()),
            ("unknown_field", Some("allow_list[1].port"))
        );
        assert_eq!(refused::<CreateBackup>(r#"{"keep":"yes"}"#).message, "expected true or false");
    }

    #[test]
    fn what_was_sent_is_not_quoted_back() {
        for body in [
            r#"{"name":"a","engine":"e","replicas":"hunter2"}"#,
            r#"{"name":"a","engine":"e","mode":"hunter2"}"#,
        ] {
            let e = refused::<CreateCluster>(body);
            assert!(!format!("{e:?}").contains("hunter2"), "{e:?}");
        }
    }

    #[test]
    fn secrets_are_left_out_of_the_audit() {
        let body = serde_json::json!({ "name": "a", "secret_key": "hunter2", "list": [{ "password": { "x": "hunter2" } }] });
        assert_eq!(
            shown(&body),
            serde_json::json!({ "name": "a", "secret_key": "(hidden)", "list": [{ "password": "(hidden)" }] })
        );
    }

    #[test]
    fn only_parameters_that_are_taken_are_taken() {
        let list = Endpoint::new(Method::Get, "/x", "x", "", VIEWER)
            .query(&[("limit", ""), ("dry_run", "")]);
        let check = |query: &str| {
            check_query(&read_query(&format!("/x?{query}").parse().unwrap()).unwrap(), &list)
        };
        assert!(check("limit=3&project=a&dry_run=true").is_ok());
        for (query, field) in [
            ("dryrun=true", "dryrun"),
            ("dry_run=yes", "dry_run"),
            ("dry_run", "dry_run"),
            ("limit=1&limit=2", "limit"),
        ] {
            assert_eq!(check(query).unwrap_err().field.as_deref(), Some(field), "{query}");
        }
    }
}
