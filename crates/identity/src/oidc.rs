//! OpenID Connect: the authorization code flow with PKCE, and refreshes.
//!
//! The provider's endpoints and keys are read anew for each use, so that rotated keys count at
//! once.

mod claims;
mod http;

pub use claims::Identity;

use self::http::{ProviderHttp, printable, require_tls, unexpected_reply};
use mainstay_drivers::egress::EgressPolicy;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, Secret, sso::SsoSettings};
use openidconnect::{
    AdditionalClaims, AuthType, AuthorizationCode, ClaimsVerificationError, ClientId, ClientSecret,
    CsrfToken, DiscoveryError, EndpointMaybeSet, EndpointNotSet, EndpointSet, IdToken, IssuerUrl,
    Nonce, NonceVerifier, OAuth2TokenResponse, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl,
    RefreshToken, RequestTokenError, Scope, SignatureVerificationError,
    core::{
        CoreAuthenticationFlow, CoreClient, CoreClientAuthMethod, CoreErrorResponseType,
        CoreGenderClaim, CoreJweContentEncryptionAlgorithm, CoreJwsSigningAlgorithm,
        CoreProviderMetadata, CoreRequestTokenError, CoreSubjectIdentifierType, CoreTokenResponse,
    },
    http::Request,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{borrow::Cow, collections::HashMap};

/// The path of Google's authorization endpoint, which has no scope for refresh tokens.
const GOOGLE_AUTHORIZATION_PATH: &str = "/o/oauth2/v2/auth";
const CLIENT_SECRET_FIELD: &str = "client_secret";

type DiscoveredClient = CoreClient<
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointMaybeSet,
    EndpointMaybeSet,
>;
type WholeIdToken = IdToken<
    OtherClaims,
    CoreGenderClaim,
    CoreJweContentEncryptionAlgorithm,
    CoreJwsSigningAlgorithm,
>;

/// All other claims of an ID token, because the groups may be in any of them.
#[derive(Debug, Deserialize, Serialize)]
struct OtherClaims(HashMap<String, Value>);

impl AdditionalClaims for OtherClaims {}

/// The state that is kept from the start of a sign-in to its end.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Authorization {
    pub state: String,
    nonce: Secret,
    code_verifier: Secret,
    redirect_uri: String,
}

/// A reply of the token endpoint.
pub struct TokenReply(CoreTokenResponse);

impl TokenReply {
    pub fn refresh_token(&self) -> Option<Secret> {
        self.0.refresh_token().map(|token| Secret::new(token.secret()))
    }
}

/// An identity provider with its current endpoints and keys.
pub struct IdentityProvider {
    client: DiscoveredClient,
    http: ProviderHttp,
    settings: SsoSettings,
    supported_scopes: Vec<String>,
    is_google: bool,
    /// Whether each client gets another subject for the same person, as at Entra ID.
    has_pairwise_subjects: bool,
}

impl IdentityProvider {
    pub async fn discover(
        settings: &SsoSettings,
        secret: &Secret,
        egress: EgressPolicy,
    ) -> Result<Self> {
        let issuer = parse_issuer(&settings.issuer)?;
        let http = ProviderHttp::new(egress, settings.ca.as_deref())?;
        let metadata = read_metadata(&issuer, &http).await?;
        let token_endpoint = metadata
            .token_endpoint()
            .ok_or_else(|| unexpected_reply("it names no token endpoint"))?;
        require_tls(token_endpoint.url())?;
        require_tls(metadata.authorization_endpoint().url())?;
        let supported_scopes = metadata
            .scopes_supported()
            .into_iter()
            .flatten()
            .map(|scope| scope.as_str().to_string())
            .collect();
        let is_google = metadata.authorization_endpoint().url().path() == GOOGLE_AUTHORIZATION_PATH;
        let has_pairwise_subjects = matches!(
            metadata.subject_types_supported().as_slice(),
            [CoreSubjectIdentifierType::Pairwise]
        );
        let auth_type = auth_type(&metadata);
        let client_id = ClientId::new(settings.client_id.clone());
        let client_secret = ClientSecret::new(secret.reveal().to_string());
        let client: DiscoveredClient =
            CoreClient::from_provider_metadata(metadata, client_id, Some(client_secret));
        Ok(IdentityProvider {
            client: client.set_auth_type(auth_type),
            http,
            settings: settings.clone(),
            supported_scopes,
            is_google,
            has_pairwise_subjects,
        })
    }

    /// Returns the scopes to request. Providers refuse unknown scopes, so those for groups and
    /// refresh tokens are included only if the provider supports them.
    pub fn default_scopes(&self) -> Vec<String> {
        let offered = ["groups", "offline_access"]
            .into_iter()
            .filter(|scope| self.supported_scopes.iter().any(|known| known == scope));
        ["profile", "email"].into_iter().chain(offered).map(String::from).collect()
    }

    /// Starts a sign-in. Returns the URL for the browser, and the state to keep until it comes
    /// back. The parameter `state` begins with `state_prefix`.
    pub fn authorize(
        &self,
        redirect_uri: &str,
        state_prefix: &str,
    ) -> Result<(String, Authorization)> {
        let state = CsrfToken::new(format!("{state_prefix}{}", CsrfToken::new_random().secret()));
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let mut request = self
            .client
            .authorize_url(
                CoreAuthenticationFlow::AuthorizationCode,
                move || state,
                Nonce::new_random,
            )
            .add_scopes(self.settings.scopes.iter().cloned().map(Scope::new))
            .set_pkce_challenge(challenge)
            .set_redirect_uri(Cow::Owned(parse_redirect_uri(redirect_uri)?));
        if self.is_google {
            // Google issues a refresh token only at a sign-in in which the person consents to it.
            request = request
                .add_extra_param("access_type", "offline")
                .add_extra_param("prompt", "consent");
        }
        let (url, state, nonce) = request.url();
        let authorization = Authorization {
            state: state.secret().clone(),
            nonce: Secret::new(nonce.secret()),
            code_verifier: Secret::new(verifier.secret()),
            redirect_uri: redirect_uri.into(),
        };
        Ok((url.to_string(), authorization))
    }

    /// Exchanges the code of a sign-in for the person, and for a refresh token if the provider
    /// issues one.
    pub async fn sign_in(
        &self,
        authorization: &Authorization,
        code: &Secret,
    ) -> Result<(Identity, Option<Secret>)> {
        let request = self
            .client
            .exchange_code(AuthorizationCode::new(code.reveal().to_string()))
            .map_err(Error::internal)?;
        let request = request.set_pkce_verifier(PkceCodeVerifier::new(
            authorization.code_verifier.reveal().to_string(),
        ));
        let request =
            request.set_redirect_uri(Cow::Owned(parse_redirect_uri(&authorization.redirect_uri)?));
        let reply =
            TokenReply(request.request_async(&self.http).await.map_err(token_request_error)?);
        let nonce = Nonce::new(authorization.nonce.reveal().to_string());
        let claims = self
            .verified_claims(&reply, &nonce)?
            .ok_or_else(|| unexpected_reply("it has no ID token"))?;
        let subject = claims["sub"].as_str().unwrap_or_default().to_string();
        if subject.is_empty() || subject.len() > 255 || subject.contains(char::is_control) {
            return Err(invalid_token_error("its subject is not valid"));
        }
        let identity =
            self.complete_identity(&subject, Some(claims), &reply).await?.ok_or_else(|| {
                refused_by_provider("its UserInfo endpoint does not accept the access token")
            })?;
        Ok((identity, reply.refresh_token()))
    }

    /// Uses a refresh token. Returns `None` if the provider has withdrawn it, because the person is
    /// disabled or the session there has ended.
    pub async fn refresh(&self, token: &Secret) -> Result<Option<TokenReply>> {
        let token = RefreshToken::new(token.reveal().to_string());
        let request = self.client.exchange_refresh_token(&token).map_err(Error::internal)?;
        match request.request_async(&self.http).await {
            Ok(reply) => Ok(Some(TokenReply(reply))),
            Err(RequestTokenError::ServerResponse(e)) if is_token_revoked(e.error()) => Ok(None),
            Err(e) => Err(token_request_error(e)),
        }
    }

    /// Returns the person after a refresh, whose ID token is optional and needs no nonce. Returns
    /// `None` if the UserInfo endpoint refuses the new access token, which is how GitLab reports a
    /// blocked user.
    pub async fn refreshed_identity(
        &self,
        subject: &str,
        reply: &TokenReply,
    ) -> Result<Option<Identity>> {
        let claims = self.verified_claims(reply, accept_any_nonce)?;
        self.complete_identity(subject, claims, reply).await
    }

    /// Verifies the ID token and returns its claims, or `None` if the reply has none.
    fn verified_claims(
        &self,
        reply: &TokenReply,
        nonce: impl NonceVerifier,
    ) -> Result<Option<Value>> {
        let Some(token) = reply.0.extra_fields().id_token() else { return Ok(None) };
        let token: WholeIdToken =
            token.to_string().parse().map_err(|_| invalid_token_error("it is not readable"))?;
        // Further audiences are allowed if the token says that it was issued to Mainstay.
        let verifier = self.client.id_token_verifier().set_other_audience_verifier_fn(|_| true);
        let claims = token.claims(&verifier, nonce).map_err(verification_error)?;
        let is_ours = match claims.authorized_party() {
            Some(party) => party.as_str() == self.settings.client_id,
            None => claims.audiences().len() == 1,
        };
        if !is_ours {
            return Err(invalid_token_error("it is for another audience"));
        }
        serde_json::to_value(claims).map(Some).map_err(Error::internal)
    }

    /// Adds the claims that the ID token lacks from the UserInfo endpoint. Returns `None` if that
    /// refuses the access token.
    async fn complete_identity(
        &self,
        subject: &str,
        id_token: Option<Value>,
        reply: &TokenReply,
    ) -> Result<Option<Identity>> {
        let groups_claim = &self.settings.groups_claim;
        let is_complete = id_token.as_ref().is_some_and(|all| {
            claims::groups(all, groups_claim).is_some() && all["email"].is_string()
        });
        // The object ID is read only at providers with pairwise subjects, such as Entra ID.
        // At other providers, people may be able to choose the claims that it is made of.
        let object_id =
            id_token.as_ref().filter(|_| self.has_pairwise_subjects).and_then(claims::object_id);
        let mut sources: Vec<Value> = id_token.into_iter().collect();
        if !is_complete && let Some(url) = self.client.user_info_url() {
            let Some(user_info) = self.user_info(url.url().as_str(), reply).await? else {
                return Ok(None);
            };
            sources.push(user_info);
        }
        if sources.is_empty() {
            return Err(unexpected_reply("it has no ID token, and there is no UserInfo endpoint"));
        }
        if sources.iter().any(|source| source["sub"].as_str() != Some(subject)) {
            return Err(unexpected_reply("it describes another person"));
        }
        Ok(Some(Identity { object_id, ..claims::identity(subject, &sources, groups_claim) }))
    }

    /// Returns `None` if the endpoint refuses the access token.
    async fn user_info(&self, url: &str, reply: &TokenReply) -> Result<Option<Value>> {
        let request = Request::get(url)
            .header("accept", "application/json")
            .header("authorization", format!("Bearer {}", reply.0.access_token().secret()))
            .body(Vec::new())
            .map_err(|_| unexpected_reply("its access token is not valid"))?;
        let response = self.http.send(request).await?;
        if response.status().as_u16() == 401 {
            return Ok(None);
        }
        if !response.status().is_success() {
            return Err(unexpected_reply(&format!(
                "the UserInfo endpoint answers with HTTP status {}",
                response.status().as_u16()
            )));
        }
        serde_json::from_slice(response.body())
            .map(Some)
            .map_err(|_| unexpected_reply("the UserInfo endpoint does not answer in JSON"))
    }
}

/// Reads the provider's configuration and keys.
async fn read_metadata(issuer: &IssuerUrl, http: &ProviderHttp) -> Result<CoreProviderMetadata> {
    let error = match CoreProviderMetadata::discover_async(issuer.clone(), http).await {
        Ok(metadata) => return Ok(metadata),
        Err(error) => error,
    };
    // The error does not say which of the two documents was not readable.
    if matches!(error, DiscoveryError::Parse(_)) && has_configuration(issuer, http).await? {
        return Err(unexpected_reply(
            "it publishes no signing key; choose one for Mainstay's client at the provider",
        ));
    }
    Err(discovery_error(error))
}

async fn has_configuration(issuer: &IssuerUrl, http: &ProviderHttp) -> Result<bool> {
    let url = issuer.join(".well-known/openid-configuration").map_err(Error::internal)?;
    let request = Request::get(url.as_str()).body(Vec::new()).map_err(Error::internal)?;
    let response = http.send(request).await?;
    Ok(serde_json::from_slice::<CoreProviderMetadata>(response.body()).is_ok())
}

/// The standard's error for a withdrawn refresh token is `invalid_grant`. Dex sends
/// `invalid_request`, and Entra ID `interaction_required` if a policy demands a new sign-in.
fn is_token_revoked(error: &CoreErrorResponseType) -> bool {
    match error {
        CoreErrorResponseType::InvalidGrant | CoreErrorResponseType::InvalidRequest => true,
        CoreErrorResponseType::Extension(code) => code == "interaction_required",
        _ => false,
    }
}

/// Whether the provider refused Mainstay's client ID or secret, which says nothing about a person.
pub fn is_client_refused(error: &Error) -> bool {
    error.field.as_deref() == Some(CLIENT_SECRET_FIELD)
}

fn accept_any_nonce(_: Option<&Nonce>) -> std::result::Result<(), String> {
    Ok(())
}

fn parse_issuer(text: &str) -> Result<IssuerUrl> {
    let invalid = || {
        Error::invalid(
            "issuer",
            "the issuer must be a URL such as https://login.example.com, without a login or a query",
        )
    };
    if text.contains(['@', '?', '#']) || text.contains(char::is_whitespace) {
        return Err(invalid());
    }
    if text.contains("/.well-known/") {
        return Err(Error::invalid(
            "issuer",
            "the issuer is the part of the URL before /.well-known/",
        ));
    }
    let issuer = IssuerUrl::new(text.to_string()).map_err(|_| invalid())?;
    require_tls(issuer.url())?;
    Ok(issuer)
}

fn parse_redirect_uri(text: &str) -> Result<RedirectUrl> {
    RedirectUrl::new(text.to_string()).map_err(Error::internal)
}

/// Chooses how the client secret is sent. HTTP Basic is the standard's default.
fn auth_type(metadata: &CoreProviderMetadata) -> AuthType {
    let supports = |method: CoreClientAuthMethod| {
        metadata.token_endpoint_auth_methods_supported().is_some_and(|all| all.contains(&method))
    };
    let needs_body = supports(CoreClientAuthMethod::ClientSecretPost)
        && !supports(CoreClientAuthMethod::ClientSecretBasic);
    if needs_body { AuthType::RequestBody } else { AuthType::BasicAuth }
}

fn discovery_error(e: DiscoveryError<Error>) -> Error {
    match e {
        DiscoveryError::Request(e) => e,
        DiscoveryError::Response(_, _, reason) | DiscoveryError::Validation(reason) => {
            unexpected_reply(&reason)
        }
        DiscoveryError::Parse(e) => {
            unexpected_reply(&format!("its configuration is not readable: {e}"))
        }
        other => unexpected_reply(&other.to_string()),
    }
}

/// Converts the error. The reply itself is never quoted, as it may hold tokens.
fn token_request_error(e: CoreRequestTokenError<Error>) -> Error {
    match e {
        RequestTokenError::Request(e) => e,
        RequestTokenError::ServerResponse(e) => {
            let refusal = refused_by_provider(&e.to_string());
            match e.error() {
                CoreErrorResponseType::InvalidClient
                | CoreErrorResponseType::UnauthorizedClient => refusal
                    .with_hint("an administrator must check Mainstay's client ID and client secret")
                    .with_field(CLIENT_SECRET_FIELD),
                _ => refusal.with_hint("sign in again, or tell an administrator"),
            }
        }
        RequestTokenError::Parse(..) => {
            unexpected_reply("the token endpoint sent no readable tokens")
        }
        RequestTokenError::Other(reason) => unexpected_reply(&reason),
    }
}

/// `reason` is the provider's own error.
pub fn refused_by_provider(reason: &str) -> Error {
    Error::new(
        ErrorKind::Unauthenticated,
        ErrorCode::SsoRefused,
        format!("the identity provider refused the sign-in: {}", printable(reason)),
    )
}

fn verification_error(e: ClaimsVerificationError) -> Error {
    match e {
        ClaimsVerificationError::Expired(_) => invalid_token_error(
            "it has expired, or the clock of Mainstay or of the provider is wrong",
        ),
        ClaimsVerificationError::InvalidAudience(_) => {
            invalid_token_error("it is for another audience")
        }
        ClaimsVerificationError::InvalidIssuer(_) => {
            invalid_token_error("it is from another issuer")
        }
        ClaimsVerificationError::InvalidNonce(_) => {
            invalid_token_error("it belongs to another sign-in")
        }
        ClaimsVerificationError::SignatureVerification(SignatureVerificationError::NoSignature) => {
            invalid_token_error("it is not signed")
        }
        ClaimsVerificationError::SignatureVerification(
            SignatureVerificationError::NoMatchingKey,
        ) => invalid_token_error("it is signed with a key that the provider does not publish"),
        ClaimsVerificationError::SignatureVerification(reason) => {
            invalid_token_error(&format!("its signature is not valid ({reason})"))
        }
        other => invalid_token_error(&other.to_string()),
    }
}

fn invalid_token_error(reason: &str) -> Error {
    let message = format!(
        "the identity provider's ID token was refused: {}; sign in again, or tell an administrator",
        printable(reason)
    );
    Error::new(ErrorKind::Unauthenticated, ErrorCode::SsoTokenInvalid, message)
}
