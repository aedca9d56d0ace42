//! Converts the error responses of S3 servers into Mainstay's errors, with advice.

use super::{
    client::Client,
    request::{Reply, describe_reply},
    xml,
};
use mainstay_model::{Error, ErrorCode, ErrorKind, error::sanitize};

impl Client {
    /// Converts an error response into an error with advice. `action` is a word such as "reading".
    pub fn response_error(&self, action: &str, key: &str, reply: &Reply) -> Error {
        let code = reply.code();
        let bucket = &self.location.bucket;
        let name = &self.name;
        let subject =
            if key.is_empty() { format!("bucket {bucket}") } else { format!("{bucket}/{key}") };
        let context = format!("{action} {subject} in storage {name}");
        let answer = describe_reply(reply);
        let failed = |code, reason: &str| Error::failed(code, format!("{context}: {reason}"));
        match (reply.status, code.as_str()) {
            (300..=399, _)
            | (
                _,
                "PermanentRedirect" | "TemporaryRedirect" | "IllegalLocationConstraintException",
            ) => {
                let target = redirect_target(reply)
                    .map_or("elsewhere".into(), |endpoint| format!("at {}", sanitize(&endpoint)));
                let advice = "add the storage with that endpoint, or with the region of the bucket";
                failed(
                    ErrorCode::StorageElsewhere,
                    &format!("the server says that the bucket is {target}; {advice}"),
                )
            }
            (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "InvalidSecurity")
            | (_, "ExpiredToken" | "InvalidToken" | "InvalidTokenId" | "TokenRefreshRequired")
            | (401, _) => Error::forbidden(format!(
                "{context}: {}",
                self.logins.current().rejection_message(&code)
            ))
            .with_code(ErrorCode::DestinationAuth),
            (_, "RequestTimeTooSkewed") => failed(
                ErrorCode::ClockSkew,
                "the clocks of this host and the server differ too much; set both with NTP",
            ),
            (_, "NoSuchBucket") => failed(
                ErrorCode::NoBucket,
                "the bucket does not exist; create it, or use another one",
            ),
            (_, "InvalidObjectState") => failed(
                ErrorCode::StorageRefused,
                &format!(
                    "the object is in an archive tier ({answer}); restore the objects at the provider, and turn archiving off"
                ),
            ),
            (507, _)
            | (
                _,
                "QuotaExceeded"
                | "XMinioStorageFull"
                | "XMinioAdminBucketQuotaExceeded"
                | "InsufficientStorage",
            ) => Error::new(
                ErrorKind::NoSpace,
                ErrorCode::NoSpace,
                format!("{context}: no space left; free some space, or raise the quota"),
            ),
            (404 | 416, _) => Error::integrity(format!(
                "{context}: the object is missing or was changed ({}); backups that need it are damaged",
                reply.status
            )),
            (403 | 407, "") if self.is_proxied => failed(
                ErrorCode::StorageRefused,
                &format!(
                    "the proxy or the server answered {answer}; check the proxy's rules and login, or add the host to no_proxy"
                ),
            ),
            // Backblaze B2 gives the same code when a spending cap is reached.
            (403, "" | "AccessDenied") => Error::forbidden(format!(
                "{context}: access was denied ({answer}); check that the access key may list, read, write and delete there, and that \
                 the account has not reached a spending limit"
            )),
            (403, _) => Error::forbidden(format!(
                "{context}: the server answered {answer}; check the account and the bucket at the provider"
            )),
            _ => failed(ErrorCode::StorageRefused, &format!("the server answered {answer}")),
        }
    }

    /// Like `response_error`, and names the extra permissions that old versions need.
    pub fn version_error(&self, action: &str, key: &str, reply: &Reply) -> Error {
        let mut error = self.response_error(action, key, reply);
        if error.code == ErrorCode::Forbidden {
            error.message.push_str(
                "; old versions need the permissions s3:ListBucketVersions and s3:GetObjectVersion",
            );
        }
        error
    }
}

/// Returns the endpoint to which a reply redirects.
fn redirect_target(reply: &Reply) -> Option<String> {
    let from_body = xml::parse(&reply.body, |root| xml::text(root, "Endpoint"))
        .ok()
        .filter(|endpoint| !endpoint.is_empty());
    from_body.or_else(|| Some(reply.header("location")?.to_owned()))
}
