//! Limits of request fields and query parameters beyond their types, for the OpenAPI document:
//! lengths, patterns, ranges and allowed values. The limits are enforced elsewhere.

use FieldConstraint::{Form, Length, Range};
use mainstay_model::{
    name,
    user::{MAX_PASSWORD_CHARS, MIN_PASSWORD_CHARS},
};
use std::collections::BTreeMap;
use utoipa::openapi::{RefOr, Schema, schema::ArrayItems};

#[derive(Clone, Copy)]
enum FieldConstraint {
    /// A regular expression that the text must match.
    Form(&'static str),
    /// The least and the greatest number of characters.
    Length(usize, usize),
    Range(isize, isize),
}

const DAYS: FieldConstraint = Range(1, 36_500);
const PATH: FieldConstraint = Length(1, 1024);
/// Visible ASCII characters, without spaces.
const WORD: FieldConstraint = Form("^[!-~]+$");

/// Schema, field and limit. For a list, the limit applies to its items.
const ROWS: [(&str, &str, FieldConstraint); 43] = [
    ("CreateCluster", "name", Form(name::PATTERN)),
    ("CreateProject", "name", Form(name::PATTERN)),
    ("CreateToken", "name", Form(name::PATTERN)),
    ("CreateGroup", "name", Form(name::PATTERN)),
    ("AddStorage", "name", Form(name::PATTERN)),
    ("AddNotifier", "name", Form(name::PATTERN)),
    ("AddRecoveryKey", "name", Form(name::PATTERN)),
    ("Assertion", "name", Form(name::PATTERN)),
    ("SetSchedule", "name", Form(name::PATTERN)),
    ("UndeleteCluster", "as", Form(name::PATTERN)),
    ("RestoreRequest", "new", Form(name::PATTERN)),
    ("Recover", "as", Form(name::PATTERN)),
    ("CreateCluster", "replicas", Range(0, 7)),
    ("CreateBackup", "description", Length(0, 500)),
    ("CreateBackup", "retention_days", DAYS),
    ("SetSchedule", "retention_days", DAYS),
    ("SetSchedule", "keep_last", Range(1, 100_000)),
    ("SetSchedule", "hours", Range(0, 23)),
    ("SetSchedule", "times", Form("^([01]?[0-9]|2[0-3])(:[0-5][0-9])?$")),
    ("SetBackupPolicy", "manual_keep_last", Range(1, 1000)),
    ("SetBackupPolicy", "min_keep", Range(1, 1000)),
    ("SetPointInTime", "keep_days", Range(1, 3650)),
    ("CreateToken", "expires", Range(1, 3650)),
    ("Invite", "expires", Range(1, 30)),
    ("AddStorage", "endpoint", Form("^https?://[^/@?#]+/?$")),
    ("AddStorage", "bucket", Length(3, 63)),
    ("AddStorage", "access_key", WORD),
    ("AddStorage", "host", Length(1, 255)),
    ("AddStorage", "port", Range(1, 65_535)),
    ("AddStorage", "user", WORD),
    ("AddStorage", "path", PATH),
    ("AddStorage", "region", Length(1, 64)),
    ("AddStorage", "bandwidth", Range(100_000, 1_000_000_000_000)),
    ("AddStorage", "parallel", Range(1, 1000)),
    ("AddStorage", "read_budget", Range(0, 31)),
    ("PatchStorage", "read_budget", Range(0, 31)),
    ("PatchStorage", "bandwidth", Range(100_000, 1_000_000_000_000)),
    ("PatchStorage", "parallel", Range(1, 1000)),
    ("AddNotifier", "url", Form("^https?://")),
    ("AddNotifier", "smtp", Form("^smtps?://")),
    ("SignIn", "password", Length(0, MAX_PASSWORD_CHARS)),
    ("AcceptLink", "password", Length(0, MAX_PASSWORD_CHARS)),
    ("ChangePassword", "new", Length(MIN_PASSWORD_CHARS, MAX_PASSWORD_CHARS)),
];

/// Pattern of a query parameter, the same for all routes.
pub fn of_parameter(name: &str) -> Option<&'static str> {
    Some(match name {
        "limit" => "^([1-9][0-9]?|[1-4][0-9]{2}|500)$",
        "count" => "^([1-9][0-9]?|100)$",
        "dry_run" | "allow_data_loss" | "deleted" => "^(true|false)$",
        "format" => "^(csv|json)$",
        "result" => "^(done|refused|failed)$",
        _ => return None,
    })
}

/// Adds the limits of [`ROWS`] to the schemas. A row whose schema or field is missing is skipped.
pub fn apply(schemas: &mut BTreeMap<String, RefOr<Schema>>) {
    for (schema, field, bound) in ROWS {
        let Some(RefOr::T(Schema::Object(request))) = schemas.get_mut(schema) else { continue };
        if let Some(RefOr::T(property)) = request.properties.get_mut(field) {
            constrain(property, bound);
        }
    }
}

fn constrain(property: &mut Schema, bound: FieldConstraint) {
    match property {
        Schema::Object(value) => match bound {
            Form(pattern) => value.pattern = Some(pattern.into()),
            Length(min, max) => {
                (value.min_length, value.max_length) = (Some(min).filter(|min| *min > 0), Some(max))
            }
            Range(min, max) => {
                (value.minimum, value.maximum) = (Some(min.into()), Some(max.into()))
            }
        },
        Schema::Array(list) => {
            if let ArrayItems::RefOrSchema(items) = &mut list.items
                && let RefOr::T(item) = items.as_mut()
            {
                constrain(item, bound);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bound_is_in_the_document() {
        let document = serde_json::to_value(crate::openapi()).unwrap();
        for (schema, field, _) in ROWS {
            let property = &document["components"]["schemas"][schema]["properties"][field];
            let held = if property["items"].is_object() { &property["items"] } else { property };
            let told = ["pattern", "maxLength", "maximum"].iter().any(|word| !held[word].is_null());
            assert!(told, "{schema}.{field}: {property}");
        }
    }
}
