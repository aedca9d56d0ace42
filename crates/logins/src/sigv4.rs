//! Signs requests with AWS Signature Version 4, which EC2 and all S3-compatible servers require.
//!
//! Mainstay builds and signs its own requests, because it must list unfinished uploads, read the
//! server's clock and find out which features a bucket has. The client libraries do not offer that.

use aws_lc_rs::hmac;
use jiff::{Timestamp, tz::TimeZone};
use mainstay_model::Secret;
use sha2::{Digest, Sha256};
use std::fmt::Write;

pub const EMPTY_PAYLOAD_SHA256: &str =
    "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

pub struct Signer<'a> {
    pub access_key: &'a str,
    pub secret: &'a Secret,
    pub region: &'a str,
    pub service: &'a str,
}

/// The parts of a request that are signed. `path` and `query` are already encoded, the query is
/// sorted by name, and the names of `headers` are in lower case.
pub struct CanonicalRequest<'a> {
    pub method: &'a str,
    pub host: &'a str,
    pub path: &'a str,
    pub query: &'a str,
    pub headers: &'a [(&'static str, String)],
    /// The value of `x-amz-content-sha256`, usually the SHA-256 of the body in hexadecimal.
    pub payload: &'a str,
}

impl Signer<'_> {
    /// Returns the headers to add to the request, including its signature.
    pub fn headers(
        &self,
        request: &CanonicalRequest,
        now: Timestamp,
    ) -> Vec<(&'static str, String)> {
        let now = now.to_zoned(TimeZone::UTC);
        let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
        let day = now.strftime("%Y%m%d").to_string();
        let mut added = vec![
            ("x-amz-content-sha256", request.payload.to_owned()),
            ("x-amz-date", time.clone()),
        ];
        let mut signed_headers: Vec<(&str, &str)> = vec![("host", request.host)];
        signed_headers.extend(request.headers.iter().chain(&added).map(|(n, v)| (*n, v.trim())));
        signed_headers.sort_unstable();
        let names = signed_headers.iter().map(|(n, _)| *n).collect::<Vec<_>>().join(";");
        let mut canonical = format!("{}\n{}\n{}\n", request.method, request.path, request.query);
        for (name, value) in &signed_headers {
            let _ = writeln!(canonical, "{name}:{value}");
        }
        let _ = write!(canonical, "\n{names}\n{}", request.payload);
        let scope = format!("{day}/{}/{}/aws4_request", self.region, self.service);
        let string_to_sign = format!(
            "AWS4-HMAC-SHA256\n{time}\n{scope}\n{}",
            hex::encode(Sha256::digest(&canonical))
        );
        let signature = hex::encode(hmac_sha256(&self.signing_key(&day), &string_to_sign));
        let credential = format!("{}/{scope}", self.access_key);
        added.push(("authorization", format!("AWS4-HMAC-SHA256 Credential={credential},SignedHeaders={names},Signature={signature}")));
        added
    }

    fn signing_key(&self, day: &str) -> Vec<u8> {
        let seed = format!("AWS4{}", self.secret.reveal());
        [day, self.region, self.service, "aws4_request"]
            .iter()
            .fold(seed.into_bytes(), |key, part| hmac_sha256(&key, part))
    }
}

fn hmac_sha256(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of the signature's own documentation.
    #[test]
    fn signs_as_documented() {
        let secret = Secret::new("wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY");
        let signer = Signer {
            access_key: "AKIAIOSFODNN7EXAMPLE",
            secret: &secret,
            region: "us-east-1",
            service: "s3",
        };
        let headers = [("range", "bytes=0-9".to_owned())];
        let request = CanonicalRequest {
            method: "GET",
            host: "examplebucket.s3.amazonaws.com",
            path: "/test.txt",
            query: "",
            headers: &headers,
            payload: EMPTY_PAYLOAD_SHA256,
        };
        let signed = signer.headers(&request, "2013-05-24T00:00:00Z".parse().unwrap());
        let (_, authorization) = signed.iter().find(|(n, _)| *n == "authorization").unwrap();
        assert!(
            authorization
                .ends_with("f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"),
            "{authorization}"
        );
    }
}
