//! Converts the API's problem documents back into errors: the reverse of the server's mapping from
//! errors to HTTP statuses.

use mainstay_api_types::Problem;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use reqwest::Response;

/// Returns a successful response unchanged, and converts any other to the error in its body.
pub async fn check(response: Response) -> Result<Response> {
    if response.status().is_success() {
        return Ok(response);
    }
    let status = response.status().as_u16();
    let bytes = response.bytes().await.unwrap_or_default();
    Err(parse_error(status, &bytes))
}

fn parse_error(status: u16, body: &[u8]) -> Error {
    match serde_json::from_slice::<Problem>(body) {
        Ok(problem) => Error {
            field: problem.field,
            operation: problem.operation,
            choices: problem.choices,
            actions: problem.actions,
            install: problem.install.map(Box::new),
            vulnerabilities: problem.vulnerabilities,
            ..Error::new(
                error_kind(status, &problem.code),
                problem.code.as_str().into(),
                problem.detail,
            )
        },
        Err(_) => Error::new(
            error_kind(status, ""),
            ErrorCode::UnexpectedAnswer,
            format!("the server answered {status} without a reason; is it a Mainstay server?"),
        ),
    }
}

/// A few kinds share a status and are told apart by their code.
fn error_kind(status: u16, code: &str) -> ErrorKind {
    match (status, code) {
        (_, "integrity" | "backup_damaged") => ErrorKind::Integrity,
        (_, "timed_out") => ErrorKind::TimedOut,
        (400, _) => ErrorKind::Malformed,
        (401, _) => ErrorKind::Unauthenticated,
        (403, _) => ErrorKind::Forbidden,
        (404, _) => ErrorKind::NotFound,
        (409, _) => ErrorKind::Conflict,
        (412, _) => ErrorKind::Stale,
        (413, _) => ErrorKind::TooLarge,
        (405 | 415 | 421 | 422, _) => ErrorKind::Invalid,
        (428, _) => ErrorKind::PreconditionRequired,
        (429, _) => ErrorKind::TooMany,
        (502..=504, _) => ErrorKind::Unavailable,
        (507, _) => ErrorKind::NoSpace,
        (_, "internal") => ErrorKind::Internal,
        _ => ErrorKind::Failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_reads_back() {
        let body = br#"{"type":"about:blank","title":"Conflict","status":409,"detail":"busy","code":"operation_in_progress","request_id":"r","operation":"op_1"}"#;
        let e = parse_error(409, body);
        assert_eq!(
            (e.kind, e.code.as_str(), e.operation.as_deref()),
            (ErrorKind::Conflict, "operation_in_progress", Some("op_1"))
        );
    }

    #[test]
    fn a_problem_keeps_its_actions() {
        let action = mainstay_model::ActionKind::RepairCluster.on("shop");
        let body = serde_json::json!({
            "type": "about:blank", "title": "Conflict", "status": 409, "detail": "no primary",
            "code": "no_primary", "request_id": "r", "actions": [&action],
        });
        assert_eq!(parse_error(409, body.to_string().as_bytes()).actions, [action]);
    }

    #[test]
    fn an_answer_of_something_else_is_named_as_such() {
        assert_eq!(parse_error(500, b"<html>").code, "unexpected_answer");
    }
}
