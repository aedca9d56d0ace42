//! Converts the error responses of S3 servers into Mainstay's errors, with advice.

use super::{
    client::Client,
    request::{Reply, answer},
    xml,
};
use mainstay_model::{Error, ErrorCode, ErrorKind, error::sanitize};

impl Client {
    /// What a refusal means and what to do about it.
    pub fn refusal(&self, doing: &str, key: &str, reply: &Reply) -> Error {
        let code = reply.code();
        let bucket = &self.place.bucket;
        let name = &self.name;
        let what =
            if key.is_empty() { format!("bucket {bucket}") } else { format!("{bucket}/{key}") };
        let head = format!("{doing} {what} in storage {name}");
        let answer = answer(reply);
        let failed = |code, why: &str| Error::failed(code, format!("{head}: {why}"));
        match (reply.status, code.as_str()) {
            (300..=399, _)
            | (
                _,
                "PermanentRedirect" | "TemporaryRedirect" | "IllegalLocationConstraintException",
            ) => {
                let there = elsewhere(reply)
                    .map_or("elsewhere".into(), |endpoint| format!("at {}", sanitize(&endpoint)));
                let advice = "add the storage with that endpoint, or with the region of the bucket";
                failed(
                    ErrorCode::StorageElsewhere,
                    &format!("the server says that the bucket is {there}; {advice}"),
                )
            }
            (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "InvalidSecurity")
            | (_, "ExpiredToken" | "InvalidToken" | "InvalidTokenId" | "TokenRefreshRequired")
            | (401, _) => {
                Error::forbidden(format!("{head}: {}", self.logins.current().rejection(&code)))
                    .with_code(ErrorCode::DestinationAuth)
            }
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
                format!("{head}: no space left; free some space, or raise the quota"),
            ),
            (404 | 416, _) => Error::integrity(format!(
                "{head}: the object is missing or was changed ({}); backups that need it are damaged",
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
                "{head}: access was denied ({answer}); check that the access key may list, read, write and delete there, and that \
                 the account has not reached a spending limit"
            )),
            (403, _) => Error::forbidden(format!(
                "{head}: the server answered {answer}; check the account and the bucket at the provider"
            )),
            _ => failed(ErrorCode::StorageRefused, &format!("the server answered {answer}")),
        }
    }

    /// Old versions need permissions of their own.
    pub fn version_refusal(&self, doing: &str, key: &str, reply: &Reply) -> Error {
        let mut refusal = self.refusal(doing, key, reply);
        if refusal.code == ErrorCode::Forbidden {
            refusal.message.push_str(
                "; old versions need the permissions s3:ListBucketVersions and s3:GetObjectVersion",
            );
        }
        refusal
    }
}

/// Where a server that sends us elsewhere says the bucket is.
fn elsewhere(reply: &Reply) -> Option<String> {
    let said = xml::parse(&reply.body, |root| xml::text(root, "Endpoint"))
        .ok()
        .filter(|endpoint| !endpoint.is_empty());
    said.or_else(|| Some(reply.header("location")?.to_owned()))
}
