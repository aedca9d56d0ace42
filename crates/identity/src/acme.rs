//! Gets the certificate for the public name from a CA, with ACME (RFC 8555).

mod certificates;
mod client;
mod failure;
mod http_challenge;
mod record;
mod renewal_info;
mod settings;

pub use certificates::{CHALLENGE_PROTOCOL, Certificates};
pub use failure::Failure;
pub use record::{IssuedCertificate, Record, RenewalAdvice};
pub use renewal_info::fetch_renewal_advice;
pub use settings::{Challenge, Flags, Settings};

use client::Client;
use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, ChallengeType, Error, Identifier, NewAccount,
    NewOrder, Order, OrderStatus, RetryPolicy,
};
use mainstay_model::{Secret, Time};
use std::{
    net::{IpAddr, SocketAddr},
    sync::OnceLock,
    time::Duration,
};

const ORDER_TIMEOUT: Duration = Duration::from_secs(300);
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(120));
/// A certificate that expires sooner would be ordered again in an endless loop.
const SHORTEST_LIFETIME_SECONDS: i64 = 5;

/// Orders a certificate and starts serving it. A new account is saved in `record`, even if the
/// order fails. The HTTP challenge is answered at `address`, and only during this call.
pub async fn order(
    record: &mut Record,
    certificates: &Certificates,
    address: IpAddr,
    clock: fn() -> Time,
) -> Result<IssuedCertificate, Failure> {
    let settings = &record.settings;
    let client = Client::new(settings.directory_ca.as_deref())?;
    let listener = match settings.challenge {
        Challenge::Http(port) => {
            Some(http_challenge::listen(SocketAddr::new(address, port)).await?)
        }
        Challenge::TlsAlpn => None,
    };
    let exchange = Exchange { settings, client, certificates, http_answer: OnceLock::new() };
    let ordered = tokio::select! {
        ordered = tokio::time::timeout(ORDER_TIMEOUT, exchange.run(&mut record.account)) => ordered.unwrap_or(Err(Error::Timeout(None))),
        never = http_challenge::serve(listener, &exchange.http_answer) => match never {},
    };
    certificates.end_challenge();
    let now = clock();
    let failed = |e: Error| Failure {
        reason: failure::explain(&e, settings),
        retry_at: exchange.client.retry_at(now),
    };
    let (chain, key) = ordered.map_err(failed)?;
    let public = certificates.read(&chain, &key)?;
    let until = public.until;
    if until < now.plus_seconds(SHORTEST_LIFETIME_SECONDS) {
        return Err(Failure::new(format!(
            "the new certificate is valid only until {until}; check the clock of this machine"
        )));
    }
    certificates.serve(public);
    Ok(IssuedCertificate {
        directory: settings.directory.clone(),
        chain,
        key,
        at: now,
        until,
        suggested_renewal: None,
        next_check: None,
    })
}

/// The requests of one order.
struct Exchange<'a> {
    settings: &'a Settings,
    client: Client,
    certificates: &'a Certificates,
    /// The key authorization that the HTTP listener serves, once the CA has set the challenge.
    http_answer: OnceLock<String>,
}

impl Exchange<'_> {
    /// Returns the chain and its key, as PEM.
    async fn run(&self, account: &mut Option<Secret>) -> Result<(String, Secret), Error> {
        let mut order = self.create_order(account).await?;
        self.answer_challenge(&mut order).await?;
        if order.poll_ready(&POLLING).await? != OrderStatus::Ready {
            return Err(validation_error(&mut order).await?);
        }
        let key = Secret::new(order.finalize().await?);
        let chain = order.poll_certificate(&POLLING).await?;
        Ok((chain, key))
    }

    /// Creates an order. It first creates an account if there is none, or if the CA does not know
    /// the stored one.
    async fn create_order(&self, stored: &mut Option<Secret>) -> Result<Order, Error> {
        let identifiers = [Identifier::Dns(self.settings.name.clone())];
        let new_order = NewOrder::new(&identifiers);
        let credentials = stored
            .as_ref()
            .and_then(|json| serde_json::from_str::<AccountCredentials>(json.reveal()).ok());
        if let Some(credentials) = credentials {
            let builder = Account::builder_with_http(Box::new(self.client.clone()));
            let account = builder.from_credentials(credentials).await?;
            match account.new_order(&new_order).await {
                Err(Error::Api(problem))
                    if failure::problem_type(&problem) == "accountDoesNotExist" => {}
                result => return result,
            }
        }
        let mailto = self.settings.email.as_ref().map(|email| format!("mailto:{email}"));
        let contact = mailto.as_deref();
        let new_account = NewAccount {
            contact: contact.as_slice(),
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let builder = Account::builder_with_http(Box::new(self.client.clone()));
        let (account, credentials) =
            builder.create(&new_account, self.settings.directory.clone(), None).await?;
        *stored = Some(Secret::new(serde_json::to_string(&credentials)?));
        account.new_order(&new_order).await
    }

    /// Starts serving the answer to the CA's challenge, and tells the CA that it can check it.
    async fn answer_challenge(&self, order: &mut Order) -> Result<(), Error> {
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            // A CA remembers a validation for a while.
            if authorization.status != AuthorizationStatus::Pending {
                continue;
            }
            let (kind, name) = match self.settings.challenge {
                Challenge::TlsAlpn => (ChallengeType::TlsAlpn01, "TLS-ALPN-01"),
                Challenge::Http(_) => (ChallengeType::Http01, "HTTP-01"),
            };
            let mut challenge = authorization.challenge(kind).ok_or(Error::Unsupported(name))?;
            let answer = challenge.key_authorization();
            match self.settings.challenge {
                Challenge::TlsAlpn => self
                    .certificates
                    .begin_challenge(answer.digest().as_ref())
                    .map_err(Error::Other)?,
                Challenge::Http(_) => {
                    self.http_answer.get_or_init(|| answer.as_str().to_string());
                }
            }
            challenge.set_ready().await?;
        }
        Ok(())
    }
}

/// Finds out why an order is invalid. Some CAs report that only in the challenge. `Ok` holds that
/// reason, and `Err` means that it could not be fetched.
async fn validation_error(order: &mut Order) -> Result<Error, Error> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let state = authorization.refresh().await?;
        if let Some(problem) = state.challenges.iter().find_map(|challenge| challenge.error.clone())
        {
            return Ok(Error::Api(problem));
        }
    }
    Ok(Error::Str("the reason why the order is invalid"))
}
