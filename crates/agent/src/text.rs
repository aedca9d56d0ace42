//! Cleans the output of engines: a log line may contain terminal commands, and a database error may
//! quote a statement with a password.

use mainstay_model::Error;
use serde_json::Value;

/// Longer lines are truncated.
const MAX_LINE_BYTES: usize = 2_000;

/// Removes terminal commands, control characters and characters that change the direction of text.
pub(crate) fn clean(line: &str) -> String {
    clean_up_to(line, MAX_LINE_BYTES)
}

/// Cleans each line like [`clean`], but keeps the line breaks and truncates nothing.
pub(crate) fn clean_lines(text: &str) -> String {
    text.lines().map(|line| clean_up_to(line, usize::MAX)).collect::<Vec<_>>().join("\n")
}

fn clean_up_to(line: &str, max_bytes: usize) -> String {
    let mut cleaned = String::with_capacity(line.len().min(max_bytes));
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match c {
            '\x1b' => skip_escape_sequence(&mut chars),
            '\t' | '\n' => cleaned.push(' '),
            c if c.is_control() || is_direction_mark(c) => {}
            c => cleaned.push(c),
        }
        if cleaned.len() >= max_bytes {
            cleaned.push('…');
            break;
        }
    }
    cleaned
}

/// Skips the rest of an escape sequence: `[ … letter`, `] … BEL`, or one character.
fn skip_escape_sequence(chars: &mut std::str::Chars<'_>) {
    match chars.next() {
        Some('[') => {
            chars.find(|c| ('\x40'..='\x7e').contains(c));
        }
        Some(']' | 'P' | '^' | '_') => {
            chars.find(|c| matches!(c, '\x07' | '\\'));
        }
        _ => {}
    }
}

fn is_direction_mark(c: char) -> bool {
    matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

const MIN_SECRET_BYTES: usize = 6;
/// Fields of a verb's arguments that contain secrets.
const SECRET_FIELDS: [&str; 7] =
    ["password", "admin", "replication", "own", "recovery", "secret", "key"];

/// Cleans an error for the reply, and removes all secrets of the call from it.
pub(crate) fn sanitize_error(mut error: Error, arguments: &str) -> Error {
    let arguments = serde_json::from_str(arguments).unwrap_or(Value::Null);
    let mut secrets = vec![];
    collect_secrets(&arguments, false, &mut secrets);
    error.message = redact(&error.message, &secrets);
    // A command that the text no longer quotes may have contained a secret.
    error.actions.retain(|action| error.message.contains(&action.command));
    error.internal_detail = error.internal_detail.map(|detail| redact(&detail, &secrets));
    error
}

fn redact(text: &str, secrets: &[&str]) -> String {
    secrets.iter().fold(clean(text), |text, secret| text.replace(secret, "•••"))
}

/// Adds the secret strings in `value` to `secrets`. `is_secret` says whether `value` belongs to one
/// of the [`SECRET_FIELDS`]. The fields of a nested object are judged by their own names.
fn collect_secrets<'a>(value: &'a Value, is_secret: bool, secrets: &mut Vec<&'a str>) {
    match value {
        // A shorter string is not a generated password, and redacting it would make the text
        // unreadable.
        Value::String(text) if is_secret && text.len() >= MIN_SECRET_BYTES => secrets.push(text),
        Value::Array(items) => {
            items.iter().for_each(|inner| collect_secrets(inner, is_secret, secrets))
        }
        Value::Object(fields) => fields.iter().for_each(|(key, inner)| {
            collect_secrets(inner, SECRET_FIELDS.contains(&key.as_str()), secrets)
        }),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_drivers::storage::RepositoryKeys;
    use {
        mainstay_model::Secret, mainstay_model::credentials::Accounts,
        mainstay_model::credentials::Credentials,
    };

    #[test]
    fn terminal_commands_and_control_bytes_are_gone() {
        assert_eq!(clean("a\x1b[31mred\x1b[0m\tb\x07\x00\u{202e}c\r"), "ared bc");
        assert_eq!(clean("\x1b]52;c;aGk=\x07after"), "after");
        assert!(clean(&"x".repeat(1_000_000)).len() < MAX_LINE_BYTES + 10);
    }

    #[test]
    fn every_secret_of_a_call_is_taken_out_of_its_error() {
        let user = Credentials {
            user: "app".into(),
            password: Secret::new("user-secret"),
            database: None,
        };
        let accounts = Accounts {
            user,
            admin: Secret::new("admin-secret"),
            replication: Secret::new("link-secret"),
            users: vec![],
        };
        let keys = RepositoryKeys {
            own: Secret::new("own-secret"),
            recovery: vec![Secret::new("recovery-secret")],
        };
        let arguments =
            serde_json::json!({"plan": {"accounts": accounts}, "repository": {"keys": keys, "storage": {"secret": "storage-secret"}}})
                .to_string();
        let text = "user-secret admin-secret link-secret own-secret recovery-secret storage-secret";
        let error =
            sanitize_error(Error::failed("x".into(), text).with_internal_detail(text), &arguments);
        assert!(!error.message.contains("secret"), "{}", error.message);
        assert!(!error.internal_detail.unwrap().contains("secret"), "{}", error.message);
    }

    #[test]
    fn an_error_keeps_the_actions_that_its_text_still_quotes() {
        let start = mainstay_model::ActionKind::StartCluster.on("shop");
        let leaking = start.clone().with_args("a-long-generated-password");
        let error = Error::forbidden(format!("run {start} or {leaking}"))
            .with_actions([start.clone(), leaking]);
        let sanitized = sanitize_error(error, r#"{"password": "a-long-generated-password"}"#);
        assert_eq!(sanitized.actions, [start]);
    }
}
