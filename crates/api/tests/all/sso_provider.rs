//! An OpenID Connect provider on loopback. It signs real tokens, makes the mistakes that a test
//! asks for, and can imitate the providers of several vendors.

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
};
use axum::{
    Json, Router,
    extract::State,
    http::{HeaderMap, StatusCode, Uri},
};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use parking_lot::{Mutex, MutexGuard};
use reqwest::Url;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::{
    collections::HashMap,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

pub const CLIENT_ID: &str = "mainstay";
pub const CLIENT_SECRET: &str = "the-client-secret";

type Parameters = HashMap<String, String>;
type Answer = (StatusCode, Value);

#[derive(Clone, Copy, PartialEq)]
pub enum Signing {
    Right,
    Unsigned,
    /// With another key, under the name of the published one.
    Forged,
    /// With a key that is not published.
    UnknownKey,
}

/// Whose behaviour the provider imitates, after that vendor's source or documentation.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Vendor {
    Standard,
    /// Each client gets its own subjects, no address is verified, more than 200 groups are left
    /// out, and UserInfo has no groups.
    Entra,
    /// A refresh token needs two parameters in place of a scope, and never changes. The only group
    /// is the domain in `hd`.
    Google,
    /// Only UserInfo has the groups. A blocked user is refreshed without an ID token.
    GitLab,
    /// A revoked token is an `invalid_request`, and a user who has left LDAP a server error. A
    /// sign-in revokes the person's earlier refresh token.
    Dex,
    /// No address is verified, and the key set is `{}` until a signing key is chosen.
    Authentik,
}

pub struct Realm {
    vendor: Vendor,
    pub client_id: String,
    pub has_signing_key: bool,
    issuer: String,
    key: EcdsaKeyPair,
    key_id: String,
    /// The claims of each person. A person who is not here is disabled.
    pub people: HashMap<String, Value>,
    /// Claims that replace those of every ID token. `null` removes one.
    pub overrides: Value,
    pub signing: Signing,
    pub is_down: bool,
    /// With the person and the request of each. A code can be used again, so that Mainstay itself
    /// must notice a replay.
    codes: HashMap<String, (String, Parameters)>,
    /// With the person of each. A refresh token works once, except at Google.
    pub refresh_tokens: HashMap<String, String>,
}

pub struct Provider {
    pub issuer: String,
    realm: Arc<Mutex<Realm>>,
    server: tokio::task::JoinHandle<()>,
}

impl Provider {
    pub async fn start(vendor: Vendor) -> Provider {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let realm = Arc::new(Mutex::new(Realm {
            vendor,
            client_id: CLIENT_ID.into(),
            has_signing_key: true,
            issuer: issuer.clone(),
            key: new_key(),
            key_id: random_word(),
            people: HashMap::new(),
            overrides: json!({}),
            signing: Signing::Right,
            is_down: false,
            codes: HashMap::new(),
            refresh_tokens: HashMap::new(),
        }));
        let router: Router = Router::new().fallback(answer).with_state(realm.clone());
        let server = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        Provider { issuer, realm, server }
    }

    pub fn realm(&self) -> MutexGuard<'_, Realm> {
        self.realm.lock()
    }

    /// Adds or replaces a person with a verified address. The subject follows from the name.
    pub fn put_person(&self, name: &str, groups: &[&str]) {
        let claims = json!({ "preferred_username": name, "email": format!("{name}@db.example"), "email_verified": true, "groups": groups });
        self.realm().people.insert(name.into(), claims);
    }

    pub fn rotate_key(&self) {
        let mut realm = self.realm();
        realm.key = new_key();
        realm.key_id = random_word();
    }

    /// A person signs in at the URL that Mainstay gave the browser. Returns what the browser takes
    /// back.
    pub fn approve(&self, location: &str, subject: &str) -> Value {
        let mut realm = self.realm();
        let query = location.strip_prefix(&format!("{}?", realm.authorization_endpoint())).unwrap();
        let request = parameters(query);
        assert_eq!(
            [&request["client_id"], &request["response_type"], &request["code_challenge_method"]],
            [realm.client_id.as_str(), "code", "S256"]
        );
        let code = random_word();
        let callback = json!({ "state": request["state"], "code": code });
        realm.codes.insert(code, (subject.into(), request));
        callback
    }

    /// Afterwards connections are refused.
    pub async fn stop(self) {
        self.server.abort();
        assert!(self.server.await.is_err());
    }
}

async fn answer(
    State(realm): State<Arc<Mutex<Realm>>>,
    uri: Uri,
    headers: HeaderMap,
    body: String,
) -> (StatusCode, Json<Value>) {
    let mut realm = realm.lock();
    let login = headers.get("authorization").map_or("", |value| value.to_str().unwrap());
    let client =
        format!("Basic {}", STANDARD.encode(format!("{}:{CLIENT_SECRET}", realm.client_id)));
    let (status, reply) = match uri.path() {
        _ if realm.is_down => (StatusCode::SERVICE_UNAVAILABLE, json!({})),
        "/.well-known/openid-configuration" => (StatusCode::OK, realm.configuration()),
        "/keys" if !realm.has_signing_key => (StatusCode::OK, json!({})),
        "/keys" => (StatusCode::OK, realm.keys()),
        "/token" if login != client => refusal(StatusCode::UNAUTHORIZED, "invalid_client"),
        "/token" => realm.grant(&parameters(&body)),
        "/userinfo" => realm.user_info(login.trim_start_matches("Bearer ")),
        _ => (StatusCode::NOT_FOUND, json!({})),
    };
    (status, Json(reply))
}

impl Realm {
    fn configuration(&self) -> Value {
        let issuer = &self.issuer;
        let scopes: &[&str] = match self.vendor {
            Vendor::Google | Vendor::GitLab => &["openid", "profile", "email"],
            Vendor::Dex => &["openid", "profile", "email", "groups", "offline_access"],
            _ => &["openid", "profile", "email", "offline_access"],
        };
        let subject_type = if self.vendor == Vendor::Entra { "pairwise" } else { "public" };
        json!({
            "issuer": issuer,
            "authorization_endpoint": self.authorization_endpoint(),
            "token_endpoint": format!("{issuer}/token"),
            "userinfo_endpoint": format!("{issuer}/userinfo"),
            "jwks_uri": format!("{issuer}/keys"),
            "scopes_supported": scopes,
            "response_types_supported": ["code"],
            "subject_types_supported": [subject_type],
            "id_token_signing_alg_values_supported": ["ES256", "none"],
        })
    }

    fn authorization_endpoint(&self) -> String {
        let path = if self.vendor == Vendor::Google { "o/oauth2/v2/auth" } else { "authorize" };
        format!("{}/{path}", self.issuer)
    }

    fn keys(&self) -> Value {
        let point: &[u8] = self.key.public_key().as_ref();
        let x = URL_SAFE_NO_PAD.encode(&point[1..33]);
        let y = URL_SAFE_NO_PAD.encode(&point[33..]);
        json!({ "keys": [{ "kty": "EC", "crv": "P-256", "use": "sig", "kid": self.key_id, "x": x, "y": y }] })
    }

    /// The claims that the ID token and UserInfo share. `None` for a disabled person.
    fn claims(&self, person: &str) -> Option<Value> {
        let mut claims = self.people.get(person)?.clone();
        claims["sub"] = json!(person);
        match self.vendor {
            Vendor::Entra => {
                claims["sub"] = json!(format!("{person}-at-{}", self.client_id));
                claims["email_verified"] = Value::Null;
            }
            Vendor::Google => {
                let groups = claims["groups"].take();
                claims["hd"] = groups[0].clone();
            }
            Vendor::Authentik => claims["email_verified"] = json!(false),
            _ => {}
        }
        Some(claims)
    }

    fn user_info(&self, person: &str) -> Answer {
        let Some(mut claims) = self.claims(person) else {
            return refusal(StatusCode::UNAUTHORIZED, "invalid_token");
        };
        if self.vendor == Vendor::Entra {
            claims["groups"] = Value::Null;
        }
        (StatusCode::OK, claims)
    }

    fn id_token(&self, person: &str, nonce: Option<&str>) -> Option<String> {
        let mut claims = self.claims(person)?;
        if self.vendor == Vendor::GitLab {
            claims["groups"] = Value::Null;
        }
        if self.vendor == Vendor::Entra {
            claims["tid"] = json!("the-tenant");
            claims["oid"] = json!(person);
            if claims["groups"].as_array().is_some_and(|groups| groups.len() > 200) {
                claims["groups"] = Value::Null;
                claims["_claim_names"] = json!({ "groups": "src1" });
            }
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let standard = json!({ "iss": self.issuer, "aud": self.client_id, "iat": now, "exp": now + 300, "nonce": nonce });
        let mut claims = claims.as_object()?.clone();
        claims.extend(standard.as_object()?.clone());
        claims.extend(self.overrides.as_object()?.clone());
        claims.retain(|_, value| !value.is_null());
        Some(self.sign(&Value::Object(claims)))
    }

    fn grant(&mut self, form: &Parameters) -> Answer {
        if form["grant_type"] == "refresh_token" {
            return self.refresh(&form["refresh_token"]);
        }
        self.redeem(form).unwrap_or_else(|| refusal(StatusCode::BAD_REQUEST, "invalid_grant"))
    }

    fn redeem(&mut self, form: &Parameters) -> Option<Answer> {
        let (person, request) = self.codes.get(&form["code"])?.clone();
        let challenge = URL_SAFE_NO_PAD.encode(Sha256::digest(form["code_verifier"].as_bytes()));
        if challenge != request["code_challenge"] || form["redirect_uri"] != request["redirect_uri"]
        {
            return None;
        }
        let id_token = self.id_token(&person, Some(request["nonce"].as_str()))?;
        let has = |name: &str, word: &str| {
            request.get(name).is_some_and(|words| words.split(' ').any(|sent| sent == word))
        };
        let is_offline = match self.vendor {
            Vendor::Google => has("access_type", "offline") && has("prompt", "consent"),
            Vendor::GitLab => true,
            _ => has("scope", "offline_access"),
        };
        if self.vendor == Vendor::Dex {
            self.refresh_tokens.retain(|_, owner| *owner != person);
        }
        Some(self.tokens(&person, Some(id_token), is_offline))
    }

    fn refresh(&mut self, token: &str) -> Answer {
        let is_dex = self.vendor == Vendor::Dex;
        let Some(person) = self.refresh_tokens.get(token).cloned() else {
            let error = if is_dex { "invalid_request" } else { "invalid_grant" };
            return refusal(StatusCode::BAD_REQUEST, error);
        };
        let id_token = self.id_token(&person, None);
        if id_token.is_none() && is_dex {
            return refusal(StatusCode::INTERNAL_SERVER_ERROR, "invalid_request");
        }
        if id_token.is_none() && self.vendor != Vendor::GitLab {
            return refusal(StatusCode::BAD_REQUEST, "invalid_grant");
        }
        let rotates = self.vendor != Vendor::Google;
        if rotates {
            self.refresh_tokens.remove(token);
        }
        self.tokens(&person, id_token, rotates)
    }

    /// The access token is the person's name.
    fn tokens(&mut self, person: &str, id_token: Option<String>, is_offline: bool) -> Answer {
        let mut reply = json!({ "token_type": "Bearer", "access_token": person });
        if let Some(id_token) = id_token {
            reply["id_token"] = json!(id_token);
        }
        if is_offline {
            let refresh_token = random_word();
            reply["refresh_token"] = json!(refresh_token);
            self.refresh_tokens.insert(refresh_token, person.into());
        }
        (StatusCode::OK, reply)
    }

    fn sign(&self, claims: &Value) -> String {
        let header = match self.signing {
            Signing::Unsigned => json!({ "alg": "none" }),
            Signing::UnknownKey => json!({ "alg": "ES256", "kid": "unknown" }),
            Signing::Right | Signing::Forged => json!({ "alg": "ES256", "kid": self.key_id }),
        };
        let text = format!(
            "{}.{}",
            URL_SAFE_NO_PAD.encode(header.to_string()),
            URL_SAFE_NO_PAD.encode(claims.to_string())
        );
        let signature = |key: &EcdsaKeyPair| {
            URL_SAFE_NO_PAD.encode(key.sign(&SystemRandom::new(), text.as_bytes()).unwrap())
        };
        match self.signing {
            Signing::Right => format!("{text}.{}", signature(&self.key)),
            Signing::Unsigned => format!("{text}."),
            Signing::Forged | Signing::UnknownKey => format!("{text}.{}", signature(&new_key())),
        }
    }
}

fn refusal(status: StatusCode, error: &str) -> Answer {
    (status, json!({ "error": error }))
}

fn new_key() -> EcdsaKeyPair {
    EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap()
}

fn random_word() -> String {
    hex::encode(rand::random::<[u8; 12]>())
}

fn parameters(query: &str) -> Parameters {
    Url::parse(&format!("http://localhost/?{query}")).unwrap().query_pairs().into_owned().collect()
}
