//! Asks the CA when a certificate should be renewed (ARI, RFC 9773). A CA moves that time forward
//! when it revokes the certificate.

use super::{
    client::{Client, JsonReply},
    record::{IssuedCertificate, RenewalAdvice},
    settings::Settings,
};
use instant_acme::CertificateIdentifier;
use jiff::Timestamp;
use mainstay_model::Time;
use rustls::pki_types::{CertificateDer, Der, pem::PemObject};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use x509_parser::{extensions::ParsedExtension, parse_x509_certificate};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Directory {
    renewal_info: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RenewalInfo {
    suggested_window: Window,
}

#[derive(Deserialize)]
struct Window {
    start: Timestamp,
    end: Timestamp,
}

/// Asks the CA that issued the certificate when to renew it. The error says why that is unknown.
pub async fn fetch_renewal_advice(
    settings: &Settings,
    issued: &IssuedCertificate,
    now: Time,
) -> Result<RenewalAdvice, String> {
    let client = Client::new(settings.directory_ca.as_deref()).map_err(|e| e.reason)?;
    let directory: JsonReply<Directory> = client.get_json(&issued.directory, now).await?;
    let Some(base) = directory.body.renewal_info else {
        return Ok(RenewalAdvice { renew_at: None, ask_again_at: None });
    };
    let id = certificate_id(&issued.chain).ok_or("the certificate names no key of its issuer")?;
    let url = format!("{}/{id}", base.trim_end_matches('/'));
    let reply: JsonReply<RenewalInfo> = client.get_json(&url, now).await?;
    let renew_at = choose_time(&reply.body.suggested_window, &id)
        .ok_or("the suggested window does not end after its start")?;
    Ok(RenewalAdvice { renew_at: Some(renew_at), ask_again_at: reply.retry_at })
}

/// The ID consists of the issuer's key identifier and the serial number.
fn certificate_id(chain: &str) -> Option<String> {
    let der = CertificateDer::from_pem_slice(chain.as_bytes()).ok()?;
    let (_, certificate) = parse_x509_certificate(&der).ok()?;
    let issuer_key = certificate.extensions().iter().find_map(|extension| {
        match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(issuer) => issuer.key_identifier.as_ref(),
            _ => None,
        }
    })?;
    let serial = Der::from_slice(certificate.raw_serial());
    Some(CertificateIdentifier::new(Der::from_slice(issuer_key.0), serial).to_string())
}

/// A CA wants renewals spread over the window. The time follows from the certificate's ID, because
/// a new random choice at each check would favour early times.
fn choose_time(window: &Window, id: &str) -> Option<Time> {
    let start = Time::from(window.start).micros();
    let length = Time::from(window.end).micros() - start;
    let share = f64::from(Sha256::digest(id.as_bytes())[0]) / 256.0;
    (length > 0).then(|| Time::from_micros(start + (length as f64 * share) as i64))
}

#[cfg(test)]
mod tests {
    use super::{super::settings::Challenge, *};
    use mainstay_model::Secret;
    use rcgen::{CertificateParams, KeyIdMethod, KeyPair, SerialNumber};
    use rustls::{
        ServerConfig, ServerConnection, StreamOwned, crypto::aws_lc_rs::default_provider,
        pki_types::PrivatePkcs8KeyDer,
    };
    use serde_json::{Value, json};
    use std::{
        io::{BufRead, BufReader, Write},
        net::TcpListener,
        sync::Arc,
    };

    const NOW: Time = Time::from_micros(1_800_000_000_000_000);
    /// The ID of the example in section 4.1 of RFC 9773.
    const ID: &str = "aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE";

    fn example_certificate() -> String {
        let issuer_key = hex::decode("69885B6B87464041E1B37B847BA0AE2CDE01C8D4").unwrap();
        let mut params = CertificateParams::new(vec!["db.test".to_string()]).unwrap();
        params.serial_number = Some(SerialNumber::from_slice(&[0x87, 0x65, 0x43, 0x21]));
        params.key_identifier_method = KeyIdMethod::PreSpecified(issuer_key);
        params.use_authority_key_identifier_extension = true;
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
    }

    /// Starts a CA that knows only the certificate [`ID`]. Without a window, it offers no ARI.
    fn start_ca(window: Option<Value>) -> Settings {
        let https = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_string()]).unwrap();
        let key = PrivatePkcs8KeyDer::from(https.signing_key.serialize_der());
        let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![https.cert.der().clone()], key.into())
            .unwrap();
        let config = Arc::new(config);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let base = format!("https://{}", listener.local_addr().unwrap());
        let directory = json!({ "renewalInfo": window.is_some().then(|| format!("{base}/ari")) });
        let info = json!({ "suggestedWindow": window });
        std::thread::spawn(move || {
            for socket in listener.incoming() {
                let connection = ServerConnection::new(config.clone()).unwrap();
                let mut stream = StreamOwned::new(connection, socket.unwrap());
                let lines = BufReader::new(&mut stream).lines().map(Result::unwrap);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let (status, body) = match head[0].split(' ').nth(1).unwrap() {
                    "/dir" => (200, directory.to_string()),
                    path if path.strip_prefix("/ari/") == Some(ID) => (200, info.to_string()),
                    _ => (404, String::new()),
                };
                let reply = format!(
                    "HTTP/1.1 {status} X\r\nConnection: close\r\nRetry-After: 21600\r\n\
                     Content-Length: {}\r\n\r\n{body}",
                    body.len()
                );
                stream.write_all(reply.as_bytes()).unwrap();
                stream.flush().unwrap();
            }
        });
        Settings {
            name: "db.test".into(),
            directory: format!("{base}/dir"),
            directory_ca: Some(https.cert.pem()),
            email: None,
            challenge: Challenge::TlsAlpn,
        }
    }

    async fn ask_ca(window: Option<Value>) -> Result<RenewalAdvice, String> {
        let settings = start_ca(window);
        let issued = IssuedCertificate {
            directory: settings.directory.clone(),
            chain: example_certificate(),
            key: Secret::new(""),
            at: NOW,
            until: NOW.plus_days(90),
            suggested_renewal: None,
            next_check: None,
        };
        fetch_renewal_advice(&settings, &issued, NOW).await
    }

    #[tokio::test]
    async fn the_advice_is_a_time_in_the_window_of_the_ca() {
        let window = json!({ "start": "2027-02-02T04:00:00Z", "end": "2027-02-03T04:00:00Z" });
        let start = Time::parse("2027-02-02T04:00:00Z").unwrap();
        let advice = ask_ca(Some(window)).await.unwrap();
        assert!((start..start.plus_days(1)).contains(&advice.renew_at.unwrap()), "{advice:?}");
        assert_eq!(advice.ask_again_at, Some(NOW.plus_seconds(21_600)));
    }

    #[tokio::test]
    async fn a_ca_without_renewal_information_suggests_no_time() {
        assert_eq!(ask_ca(None).await.unwrap().renew_at, None);
    }

    #[tokio::test]
    async fn an_invalid_window_is_an_error() {
        let reversed = json!({ "start": "2027-02-03T04:00:00Z", "end": "2027-02-02T04:00:00Z" });
        for window in [reversed, json!({ "start": "soon" })] {
            assert!(ask_ca(Some(window)).await.is_err());
        }
    }
}
