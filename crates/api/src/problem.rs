//! Converts errors to responses.
//!
//! This takes two steps. A handler returns a [`Fault`], whose response has no body, and carries the
//! error as an extension that middleware can read. The outermost middleware then calls [`render`],
//! which writes the problem document. A remedy is a suggested repair of a cluster.

use axum::{
    body::Body,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use mainstay_api_types::{Problem, Remedy};
use mainstay_model::{Action, Error, ErrorCode, ErrorKind, Message, remedy};

/// Returns the error that a response carries, until [`render`] has consumed it.
pub fn fault(response: &Response) -> Option<&Error> {
    response.extensions().get::<ErrorExtension>().map(|c| &c.0)
}

/// An error to be returned. The middleware adds the request ID.
#[derive(Debug)]
pub struct Fault(pub Error);

impl From<Error> for Fault {
    fn from(e: Error) -> Self {
        Fault(e)
    }
}

pub type Answer<T = Response> = std::result::Result<T, Fault>;

pub fn status(error: &Error) -> StatusCode {
    match (error.kind, &error.code) {
        (_, ErrorCode::WrongHost) => StatusCode::MISDIRECTED_REQUEST,
        (_, ErrorCode::MethodNotAllowed) => StatusCode::METHOD_NOT_ALLOWED,
        (_, ErrorCode::UnsupportedMediaType) => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        (kind, _) => status_for_kind(kind),
    }
}

fn status_for_kind(kind: ErrorKind) -> StatusCode {
    match kind {
        ErrorKind::Malformed => StatusCode::BAD_REQUEST,
        ErrorKind::Invalid => StatusCode::UNPROCESSABLE_ENTITY,
        ErrorKind::Unauthenticated => StatusCode::UNAUTHORIZED,
        ErrorKind::Forbidden => StatusCode::FORBIDDEN,
        ErrorKind::NotFound => StatusCode::NOT_FOUND,
        ErrorKind::Conflict => StatusCode::CONFLICT,
        ErrorKind::Stale => StatusCode::PRECONDITION_FAILED,
        ErrorKind::PreconditionRequired => StatusCode::PRECONDITION_REQUIRED,
        ErrorKind::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        ErrorKind::TooMany => StatusCode::TOO_MANY_REQUESTS,
        ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        ErrorKind::TimedOut => StatusCode::GATEWAY_TIMEOUT,
        ErrorKind::NoSpace => StatusCode::INSUFFICIENT_STORAGE,
        ErrorKind::Integrity | ErrorKind::Failed | ErrorKind::Internal => {
            StatusCode::INTERNAL_SERVER_ERROR
        }
    }
}

/// The final response: errors of handlers and of the framework become a problem document with the
/// request ID. A page for a browser explains its own status.
pub fn render(mut response: Response, request_id: &str) -> Response {
    if let Some(ErrorExtension(error)) = response.extensions_mut().remove::<ErrorExtension>() {
        let remedies = response
            .extensions_mut()
            .remove::<OfferedRemedies>()
            .map(|offered| offered.0)
            .unwrap_or_default();
        let mut problem = answer(&error, remedies, request_id);
        let allow = response.headers_mut().remove(header::ALLOW);
        problem.headers_mut().extend(allow.map(|a| (header::ALLOW, a)));
        return problem;
    }
    let status = response.status();
    let kind = response.headers().get(header::CONTENT_TYPE);
    let is_page = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
    if is_page || !(status.is_client_error() || status.is_server_error()) {
        return response;
    }
    answer(&refused_by_framework(status), vec![], request_id)
}

fn refused_by_framework(status: StatusCode) -> Error {
    if status.is_server_error() {
        return Error::internal(format!("the framework answered {status}"));
    }
    Error::malformed("the request is invalid; its URL may contain bytes that are not UTF-8")
}

/// Creates the problem document. Server errors are logged here, once.
fn answer(error: &Error, remedies: Vec<Remedy>, request_id: &str) -> Response {
    let status = status(error);
    if status.is_server_error() {
        tracing::error!(
            request_id,
            code = error.code.as_str(),
            inside = error.internal_detail,
            "a request failed: {error}"
        );
    }
    // The message of `OperationInProgress` already says what to do, so it gets no further advice.
    let advice = remedy::advice(&remedies).filter(|_| error.code != ErrorCode::OperationInProgress);
    let mut parts = vec![Message::from(error)];
    if let Some(advice) = advice {
        let offered: Vec<_> = remedies.iter().flat_map(|remedy| remedy.actions.clone()).collect();
        parts.push(Message::quoting(advice, &offered));
    }
    let whole = Message::join(&parts, "; ");
    let Message { text: detail, actions, times } =
        Message::new(plain(&whole), whole.actions.into_iter().map(plain_action)).with_times();
    let problem = Problem {
        r#type: format!("about:blank#{}", error.code),
        title: status.canonical_reason().unwrap_or("Error").into(),
        status: status.as_u16(),
        detail,
        actions,
        times,
        code: error.code.to_string(),
        request_id: request_id.into(),
        field: error.field.as_deref().map(plain),
        operation: error.operation.clone(),
        choices: error.choices.iter().map(|c| plain(c)).collect(),
        install: error.install.as_deref().cloned(),
        vulnerabilities: error.vulnerabilities.clone(),
        remedies,
    };
    let body = serde_json::to_vec(&problem).unwrap_or_default();
    let mut response = (status, Body::from(body)).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
    match status {
        StatusCode::TOO_MANY_REQUESTS => {
            _ = headers.insert(header::RETRY_AFTER, error.retry_after.unwrap_or(60).into());
        }
        StatusCode::SERVICE_UNAVAILABLE => {
            _ = headers.insert(header::RETRY_AFTER, error.retry_after.unwrap_or(5).into());
        }
        StatusCode::UNAUTHORIZED => {
            _ = headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        _ => {}
    }
    response
}

/// Replaces control characters other than line breaks, and direction marks, as messages may contain
/// text from clients.
fn plain(text: &str) -> String {
    text.chars()
        .map(|c| if c.is_control() && c != '\n' || is_direction_mark(c) { '\u{fffd}' } else { c })
        .collect()
}

fn plain_action(action: Action) -> Action {
    Action {
        cluster: action.cluster.as_deref().map(plain),
        target: action.target.as_deref().map(plain),
        command: plain(&action.command),
        ..action
    }
}

/// Characters that change the text direction.
fn is_direction_mark(c: char) -> bool {
    matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{200e}' | '\u{200f}')
}

impl IntoResponse for Fault {
    /// Passed to the middleware, which adds the request ID and creates the response.
    fn into_response(self) -> Response {
        let mut response = status(&self.0).into_response();
        response.extensions_mut().insert(ErrorExtension(self.0));
        response
    }
}

/// The remedies of a refusal, for its problem document.
#[derive(Debug, Clone)]
pub struct OfferedRemedies(pub Vec<Remedy>);

/// The error of a response that is not rendered yet.
#[derive(Debug, Clone)]
pub struct ErrorExtension(pub Error);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_a_status_that_is_an_error() {
        for kind in ErrorKind::ALL {
            assert!(status_for_kind(kind).as_u16() >= 400, "{kind:?}");
        }
    }

    #[test]
    fn what_is_quoted_steers_nothing() {
        assert_eq!(plain("a\x1b[31m\u{202e}b\r"), "a\u{fffd}[31m\u{fffd}b\u{fffd}");
    }
}
