//! `authorize.jwt`, with an issuer and a mock of the API server on loopback.

use std::sync::Arc;

use axum::routing::get;
use axum::{Json, Router};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use http::{HeaderMap, StatusCode};
use jsonwebtoken::get_current_timestamp;
use parking_lot::Mutex;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};

use super::fixture::Proxied;
use crate::support::authority::Authority;
use crate::support::client::request;
use crate::support::web::{Server, serve_tls};
use crate::wait::until;

const DISCOVERY: &str = "/.well-known/openid-configuration";
const WRITER: &str = "system:serviceaccount:shop:writer";
const NO_KEYS: &str =
    "the request was not ordered, because the issuer's keys are unavailable; the sidecar's log says why";
const UNSIGNED: &str =
    "the token is not signed with any key that the sidecar can use; its log has the details";

struct Key {
    id: &'static str,
    pair: EcdsaKeyPair,
}

impl Key {
    fn new(id: &'static str) -> Self {
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let random = SystemRandom::new();
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        Self { id, pair: EcdsaKeyPair::from_pkcs8(algorithm, pkcs8.as_ref(), &random).unwrap() }
    }

    fn jwks(&self) -> Value {
        let (x, y) = self.pair.public_key().as_ref()[1..].split_at(32);
        let x = BASE64.encode(x);
        let y = BASE64.encode(y);
        let key = json!({"use": "sig", "kty": "EC", "kid": self.id, "crv": "P-256", "alg": "ES256", "x": x, "y": y});
        json!({"keys": [{"kty": "EC", "kid": "coin", "crv": "secp256k1"}, key]})
    }

    fn sign(&self, claims: &Value) -> String {
        self.sign_as(&json!({"alg": "ES256", "kid": self.id}), claims)
    }

    fn sign_as(&self, header: &Value, claims: &Value) -> String {
        let message = encode(header, claims);
        let signature = self.pair.sign(&SystemRandom::new(), message.as_bytes()).unwrap();
        format!("{message}.{}", BASE64.encode(signature))
    }
}

fn encode(header: &Value, claims: &Value) -> String {
    [header, claims].map(|part| BASE64.encode(part.to_string())).join(".")
}

fn claims(issuer: &str) -> Value {
    json!({"iss": issuer, "sub": WRITER, "aud": ["other", "policy"], "exp": get_current_timestamp() + 3600})
}

/// An HTTPS server with its own CA.
struct HttpsServer {
    port: u16,
    ca: String,
    _server: Server,
}

impl HttpsServer {
    fn start(router: Router) -> Self {
        let authority = Authority::new("issuer");
        let server = Server::with(serve_tls(router, &authority));
        Self { port: server.port(), ca: authority.certificate, _server: server }
    }
}

/// Responds with the identities and credentials that the application received.
async fn echo(headers: HeaderMap) -> String {
    let selected = headers
        .iter()
        .filter(|(name, _)| name.as_str().ends_with("user") || name.as_str() == "authorization");
    selected.map(|(name, value)| format!("{name}={}", value.to_str().unwrap())).collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn assert_write(proxied: &Proxied, token: &str, status: u16, text: &str) {
    let response = proxied.post("/w", &[("authorization", format!("Bearer {token}").as_str())], "");
    assert_eq!(response.status, status, "{text}: {}", response.body);
    assert!(response.body.contains(text), "{text}: {}", response.body);
    assert_eq!(response.header("decree-position").is_some(), status == 200, "{text}");
}

/// Checks that the sidecar logs `details`, and tells the client no more than `text`.
#[track_caller]
fn assert_reported(proxied: &Proxied, token: &str, status: u16, text: &str, details: &str) {
    let response = proxied.post("/w", &[("authorization", format!("Bearer {token}").as_str())], "");
    assert_eq!(response.status, status, "{details}: {}", response.body);
    assert_eq!(response.json()["detail"], text);
    until(&format!("the log has {details}"), || {
        let output = proxied.member().output();
        let mut lines = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.any(|line| line["message"].as_str().is_some_and(|message| message.contains(details)))
    });
}

#[test]
fn only_a_valid_service_account_token_writes_and_no_client_can_set_the_subject() {
    let key = Key::new("a");
    let issuer = "the cluster's issuer";
    let protected = |body: Value| {
        get(move |headers: HeaderMap| async move {
            let is_pod = headers.get("authorization").is_some_and(|value| value == "Bearer of-the-pod");
            is_pod.then_some(Json(body)).ok_or(StatusCode::UNAUTHORIZED)
        })
    };
    let router = Router::new().route(DISCOVERY, protected(json!({"issuer": issuer, "jwks_uri": ""})));
    let api_server = HttpsServer::start(router.route("/openid/v1/jwks", protected(key.jwks())));
    let directory = tempfile::tempdir().unwrap();
    let settings =
        json!({"jwt": {"audiences": ["policy"], "subjects": [WRITER, "system:serviceaccount:ci:*"]}});
    let proxied = Proxied::start_with(Router::new().fallback(echo), &settings, |member| {
        member.environment.extend([
            ("KUBERNETES_SERVICE_HOST", "localhost".to_owned()),
            ("KUBERNETES_SERVICE_PORT", api_server.port.to_string()),
            ("DECREE_SERVICE_ACCOUNT_DIR", directory.path().display().to_string()),
        ]);
    });
    let valid = claims(issuer);
    let token = key.sign(&valid);
    assert_reported(&proxied, &token, 502, NO_KEYS, "recreate the pod");
    std::fs::write(directory.path().join("ca.crt"), &api_server.ca).unwrap();
    std::fs::write(directory.path().join("token"), "of-the-pod\n").unwrap();

    let bearer = format!("Bearer {token}");
    let headers = [
        ("authorization", bearer.as_str()),
        ("idempotency-key", "k"),
        ("x-forwarded-user", "root"),
        ("x_forwarded_user", "root"),
    ];
    assert_eq!(proxied.post("/w", &headers, "").body, format!("x-forwarded-user={WRITER}"));
    let repeat = proxied.post("/w", &headers[1..], "");
    assert_eq!((repeat.status, repeat.header("www-authenticate")), (401, Some("Bearer")));
    let read = request(proxied.member().proxy(), "GET", "/", &headers[2..], "");
    assert_eq!((read.status, read.body.as_str()), (200, ""));

    let with = |claim: &str, value: Value| {
        let mut changed = valid.clone();
        changed[claim] = value;
        key.sign(&changed)
    };
    for (token, status, text) in [
        (with("sub", json!("system:serviceaccount:ci:job")), 200, "=system:serviceaccount:ci:job"),
        (with("sub", json!(format!("{WRITER}2"))), 403, "subject-not-allowed"),
        (with("sub", json!("system:serviceaccount:ci:a\r\nb")), 401, "a header cannot carry"),
        (with("exp", json!(get_current_timestamp() - 3600)), 401, "has expired"),
        (with("nbf", json!(get_current_timestamp() + 3600)), 401, "not valid yet"),
        (format!("{}.", encode(&json!({"alg": "ES256"}), &valid)), 401, "not signed with any key"),
        (format!("{}.", encode(&json!({"alg": "none"}), &valid)), 401, "public-key signature"),
        (key.sign_as(&json!({"alg": "HS256"}), &valid), 401, "public-key signature"),
        (key.sign_as(&json!({"alg": "ES256", "crit": ["x"]}), &valid), 401, "extension"),
        ("opaque".to_owned(), 401, "not a JWT"),
    ] {
        assert_write(&proxied, &token, status, text);
    }
    for (claim, value, found, needed) in [
        ("aud", json!("api://policy"), r#"aud "api://policy""#, r#"one of the audiences ["policy"]"#),
        ("aud", Value::Null, "no aud", r#"one of the audiences ["policy"]"#),
        ("iss", json!("other"), r#"iss "other""#, r#"the issuer "the cluster's issuer""#),
        ("iss", json!(1), "iss 1", r#"the issuer "the cluster's issuer""#),
        ("iss", Value::Null, "no iss", r#"the issuer "the cluster's issuer""#),
        ("sub", Value::Null, "no sub", "a string"),
        ("exp", Value::Null, "no exp", "a Unix time"),
    ] {
        let text = format!("the token has {found}; the sidecar's log says what it needs");
        assert_reported(&proxied, &with(claim, value), 401, &text, &format!("{found}, but needs {needed}"));
    }
    for (token, details) in [
        (Key::new("a").sign(&valid), r#"no key verifies the signature: key "a" is for [ES256]"#),
        (format!("{token}!"), r#"no key verifies the signature: key "a" is for [ES256]"#),
        (Key::new("coin").sign(&valid), r#"signature: key "coin" has the curve "secp256k1""#),
        (
            Key::new("b").sign(&claims("other")),
            r#"kid "b" and, unverified, iss "other". For the issuer "the cluster's issuer", the key set has no such key"#,
        ),
    ] {
        assert_reported(&proxied, &token, 401, UNSIGNED, details);
    }
    let output = proxied.member().output();
    assert_eq!(output.matches("cannot use every key").count(), 1, "{output}");
    assert!(token.split('.').all(|part| !output.contains(part)), "{output}");
}

#[test]
fn keys_follow_a_rotation_and_outlast_an_outage_but_not_a_change_of_issuer() {
    let old = Key::new("old");
    let new = Key::new("new");
    let published = Arc::new(Mutex::new(None::<Value>));
    let shared = Arc::clone(&published);
    let keys =
        move || std::future::ready(shared.lock().clone().map(Json).ok_or(StatusCode::SERVICE_UNAVAILABLE));
    let discovery = |headers: HeaderMap| async move {
        let issuer = format!("https://{}/", headers["host"].to_str().unwrap());
        Json(json!({"issuer": issuer, "jwks_uri": format!("{issuer}keys")}))
    };
    let server = HttpsServer::start(Router::new().route(DISCOVERY, get(discovery)).route("/keys", get(keys)));
    let issuer = format!("https://localhost:{}/", server.port);
    let mut settings = json!({"jwt": {
        "audiences": ["policy"], "subjects": ["*"], "issuer": issuer, "subjectHeader": "X-User", "tls": {"ca": "id.crt"},
    }});
    let proxied = Proxied::start_with(Router::new().fallback(echo), &settings, |member| {
        member.put("id.crt", &server.ca)
    });
    let [old_token, new_token] = [&old, &new].map(|key| key.sign(&claims(&issuer)));

    assert_reported(&proxied, &old_token, 502, NO_KEYS, "status 503");
    *published.lock() = Some(old.jwks());
    assert_write(&proxied, &old_token, 200, &format!("x-user={WRITER}"));

    *published.lock() = None;
    assert_write(&proxied, &new_token, 502, NO_KEYS);
    assert_write(&proxied, &old_token, 200, WRITER);

    *published.lock() = Some(new.jwks());
    assert_write(&proxied, &new_token, 200, WRITER);
    assert_write(&proxied, &old_token, 401, "not signed with any key");

    settings["jwt"]["issuer"] = "renamed".into();
    settings["jwt"]["jwksUrl"] = format!("{issuer}keys").into();
    proxied.member().extend("proxies", json!({"a": settings}));
    let bearer = format!("Bearer {}", new.sign(&claims("renamed")));
    until("the new issuer is accepted", || {
        proxied.post("/w", &[("authorization", bearer.as_str())], "").status == 200
    });
    assert_write(&proxied, &new_token, 401, "the token has iss");
}
