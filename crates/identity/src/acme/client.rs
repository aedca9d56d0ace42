//! HTTPS to the CA. Unlike the client of `instant-acme`, it uses the proxy variables, reads a file
//! with several certificates, and keeps the `Retry-After` of a refusal.

use super::failure::{Failure, root_cause, sanitize_excerpt};
use bytes::Bytes;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use jiff::fmt::rfc2822::DateTimeParser;
use mainstay_model::Time;
use openidconnect::http;
use parking_lot::Mutex;
use reqwest::{
    Body, Certificate, ClientBuilder,
    header::{RETRY_AFTER, USER_AGENT},
    redirect::Policy,
};
use serde::de::DeserializeOwned;
use std::{pin::Pin, sync::Arc, time::Duration};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) struct Client {
    http: reqwest::Client,
    /// The header `Retry-After` of the last refusal, shared by all clones.
    retry_after: Arc<Mutex<Option<String>>>,
}

pub(super) struct JsonReply<T> {
    pub body: T,
    /// The time that the header `Retry-After` names.
    pub retry_at: Option<Time>,
}

impl Client {
    /// `trusted` holds PEM certificates that replace the system's.
    pub(super) fn new(trusted: Option<&str>) -> Result<Client, Failure> {
        let built = match trusted {
            Some(pem) => Certificate::from_pem_bundle(pem.as_bytes())
                .and_then(|roots| builder().tls_certs_only(roots).build()),
            None => mainstay_https::trust(builder(), []).build(),
        };
        let unusable = |e| {
            Failure::new(format!(
                "HTTPS to the CA cannot be set up ({e}); check the file of --acme-directory-ca"
            ))
        };
        Ok(Client { http: built.map_err(unusable)?, retry_after: Arc::default() })
    }

    /// The time that the last refusal named for another attempt.
    pub(super) fn retry_at(&self, now: Time) -> Option<Time> {
        self.retry_after.lock().as_deref().and_then(|header| parse_retry_after(header, now))
    }

    /// Reads a resource that needs no account. The error has no URL, which may contain a secret.
    pub(super) async fn get_json<T: DeserializeOwned>(
        &self,
        url: &str,
        now: Time,
    ) -> Result<JsonReply<T>, String> {
        let failed = |e: reqwest::Error| sanitize_excerpt(&root_cause(&e.without_url()));
        let agent = concat!("Mainstay/", env!("CARGO_PKG_VERSION"));
        let sent = self.http.get(url).header(USER_AGENT, agent).send().await;
        let response = sent.and_then(reqwest::Response::error_for_status).map_err(failed)?;
        let header = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let retry_at = header.and_then(|header| parse_retry_after(header, now));
        let body = response.json().await.map_err(failed)?;
        Ok(JsonReply { body, retry_at })
    }

    async fn send(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> reqwest::Result<BytesResponse> {
        let request = reqwest::Request::try_from(request.map(Body::wrap))?;
        let response = self.http.execute(request).await?;
        if !response.status().is_success() {
            let header = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
            *self.retry_after.lock() = header.map(String::from);
        }
        Ok(BytesResponse::from(http::Response::<Body>::from(response)))
    }
}

impl HttpClient for Client {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let client = self.clone();
        Box::pin(async move {
            client.send(request).await.map_err(|e| Error::Other(Box::new(e.without_url())))
        })
    }
}

fn builder() -> ClientBuilder {
    reqwest::Client::builder()
        .https_only(true)
        .http1_only()
        .redirect(Policy::none())
        .timeout(REQUEST_TIMEOUT)
}

/// Parses the header, which has seconds or a date.
fn parse_retry_after(header: &str, now: Time) -> Option<Time> {
    match header.parse::<i64>() {
        Ok(seconds) => Some(now.plus_seconds(seconds)),
        Err(_) => DateTimeParser::new().parse_timestamp(header).ok().map(Time::from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        let now = Time::parse("2027-01-01T00:00:00Z").unwrap();
        let in_an_hour = Some(now.plus_seconds(3600));
        for (header, time) in
            [("3600", in_an_hour), ("Fri, 01 Jan 2027 01:00:00 GMT", in_an_hour), ("soon", None)]
        {
            assert_eq!(parse_retry_after(header, now), time, "{header}");
        }
    }
}
