//! An OpenID Connect provider on loopback. It signs real tokens, and makes the mistakes that a test
//! asks for.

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

#[derive(Clone, Copy, PartialEq)]
pub enum Signing {
    Right,
    Unsigned,
    /// With another key, under the name of the published one.
    Forged,
    /// With a key that is not published.
    UnknownKey,
}

pub struct Realm {
    issuer: String,
    key: EcdsaKeyPair,
    key_id: String,
    /// The claims of each subject. A person who is not here is disabled.
    pub people: HashMap<String, Value>,
    /// Claims that replace those of every ID token. `null` removes one.
    pub overrides: Value,
    pub signing: Signing,
    pub is_down: bool,
    /// With the subject and the request of each. A code can be used again, so that Mainstay itself
    /// must notice a replay.
    codes: HashMap<String, (String, Parameters)>,
    /// With the subject of each. A refresh token works once.
    refresh_tokens: HashMap<String, String>,
}

pub struct Provider {
    pub issuer: String,
    realm: Arc<Mutex<Realm>>,
    server: tokio::task::JoinHandle<()>,
}

impl Provider {
    pub async fn start() -> Provider {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let realm = Arc::new(Mutex::new(Realm {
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

    /// Adds or replaces a person with a verified address. The name is also the subject.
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
        let query = location.strip_prefix(&format!("{}/authorize?", self.issuer)).unwrap();
        let request = parameters(query);
        assert_eq!(
            [&request["client_id"], &request["response_type"], &request["code_challenge_method"]],
            [CLIENT_ID, "code", "S256"]
        );
        let code = random_word();
        let callback = json!({ "state": request["state"], "code": code });
        self.realm().codes.insert(code, (subject.into(), request));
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
    let client = format!("Basic {}", STANDARD.encode(format!("{CLIENT_ID}:{CLIENT_SECRET}")));
    let (status, reply) = match uri.path() {
        _ if realm.is_down => (StatusCode::SERVICE_UNAVAILABLE, json!({})),
        "/.well-known/openid-configuration" => (StatusCode::OK, realm.configuration()),
        "/keys" => (StatusCode::OK, realm.keys()),
        "/token" if login != client => {
            (StatusCode::UNAUTHORIZED, json!({ "error": "invalid_client" }))
        }
        "/token" => match realm.tokens(&parameters(&body)) {
            Some(tokens) => (StatusCode::OK, tokens),
            None => (StatusCode::BAD_REQUEST, json!({ "error": "invalid_grant" })),
        },
        "/userinfo" => (StatusCode::OK, realm.claims(login.trim_start_matches("Bearer ")).unwrap()),
        _ => (StatusCode::NOT_FOUND, json!({})),
    };
    (status, Json(reply))
}

impl Realm {
    fn configuration(&self) -> Value {
        let issuer = &self.issuer;
        json!({
            "issuer": issuer,
            "authorization_endpoint": format!("{issuer}/authorize"),
            "token_endpoint": format!("{issuer}/token"),
            "userinfo_endpoint": format!("{issuer}/userinfo"),
            "jwks_uri": format!("{issuer}/keys"),
            "scopes_supported": ["openid", "profile", "email", "offline_access"],
            "response_types_supported": ["code"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["ES256", "none"],
        })
    }

    fn keys(&self) -> Value {
        let point: &[u8] = self.key.public_key().as_ref();
        let x = URL_SAFE_NO_PAD.encode(&point[1..33]);
        let y = URL_SAFE_NO_PAD.encode(&point[33..]);
        json!({ "keys": [{ "kty": "EC", "crv": "P-256", "use": "sig", "kid": self.key_id, "x": x, "y": y }] })
    }

    fn claims(&self, subject: &str) -> Option<Value> {
        let mut claims = self.people.get(subject)?.clone();
        claims["sub"] = json!(subject);
        Some(claims)
    }

    /// The access token is the subject.
    fn tokens(&mut self, form: &Parameters) -> Option<Value> {
        let (subject, nonce) = if form["grant_type"] == "refresh_token" {
            (self.refresh_tokens.remove(&form["refresh_token"])?, None)
        } else {
            let (subject, request) = self.codes.get(&form["code"])?;
            let challenge =
                URL_SAFE_NO_PAD.encode(Sha256::digest(form["code_verifier"].as_bytes()));
            if challenge != request["code_challenge"]
                || form["redirect_uri"] != request["redirect_uri"]
            {
                return None;
            }
            (subject.clone(), Some(request["nonce"].clone()))
        };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let standard = json!({ "iss": self.issuer, "aud": CLIENT_ID, "iat": now, "exp": now + 300, "nonce": nonce });
        let mut claims = self.claims(&subject)?.as_object()?.clone();
        claims.extend(standard.as_object()?.clone());
        claims.extend(self.overrides.as_object()?.clone());
        claims.retain(|_, value| !value.is_null());
        let refresh_token = random_word();
        self.refresh_tokens.insert(refresh_token.clone(), subject.clone());
        let id_token = self.sign(&Value::Object(claims));
        Some(
            json!({ "token_type": "Bearer", "access_token": subject, "refresh_token": refresh_token, "id_token": id_token }),
        )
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

fn new_key() -> EcdsaKeyPair {
    EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap()
}

fn random_word() -> String {
    hex::encode(rand::random::<[u8; 12]>())
}

fn parameters(query: &str) -> Parameters {
    Url::parse(&format!("http://localhost/?{query}")).unwrap().query_pairs().into_owned().collect()
}
