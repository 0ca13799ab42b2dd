//! Calls to upstreams through a proxy, and with an AWS signature.

use axum::Router;
use axum::extract::Request;
use axum::routing::get;
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::support::client::request;
use crate::support::member::{Member, Members};
use crate::support::web;
use crate::wait::until;

fn agent(url: &str, egress: &Value, environment: Vec<(&'static str, String)>) -> Members {
    let upstream = json!({"name": "llm", "url": url, "timeoutMs": 30_000});
    let mut group = Members::with_features(1, &json!({"upstreams": [upstream]}));
    group.all[0].put("key.json", r#"{"id": "first", "secret": "secret"}"#);
    group.all[0].extend("upstreamEgress", json!({"llm": egress}));
    group.all[0].environment = environment;
    group.running()
}

#[test]
fn only_an_upstream_with_the_setting_uses_the_proxy() {
    let runtime = Runtime::new().unwrap();
    let (seen, received) = watch::channel(Vec::new());
    let refuse = move |request: Request| async move {
        seen.send_modify(|seen| seen.push(format!("{} {}", request.method(), request.uri())));
        StatusCode::FORBIDDEN
    };
    let proxy = runtime.block_on(web::serve(Router::new().fallback(refuse)));
    // This form of the loopback address is not exempt, and keeps a direct connection on this test's server.
    let host = format!("[::ffff:127.0.0.1]:{}", proxy.port());
    for (use_proxy, no_proxy, tunnels) in [(false, "", 0), (true, "*", 0), (true, "", 1)] {
        let environment = vec![("HTTPS_PROXY", proxy.to_string()), ("NO_PROXY", no_proxy.into())];
        let group = agent(&format!("https://{host}"), &json!({"useProxy": use_proxy}), environment);
        let response = group.all[0].call("GET", "/v1/upstreams/llm", "");
        assert_eq!(*received.borrow(), vec![format!("CONNECT {host}"); tunnels], "{response:?}");
    }
}

fn hmac(key: &[u8], text: &str) -> Vec<u8> {
    let padded = |pad: u8| (0..64).map(|index| key.get(index).unwrap_or(&0) ^ pad).collect::<Vec<u8>>();
    let inner = Sha256::new_with_prefix(padded(0x36)).chain_update(text).finalize();
    Sha256::new_with_prefix(padded(0x5c)).chain_update(inner).finalize().to_vec()
}

/// Verifies the signature of the request in [`invoke`], and responds with its key ID and session token.
async fn bedrock(headers: HeaderMap, body: String) -> String {
    let header = |name: &str| headers.get(name).map_or("none", |value| value.to_str().unwrap());
    let field = |name: &str| {
        header("authorization").split([' ', ',']).find_map(|part| part.strip_prefix(name)).unwrap()
    };
    let names = field("SignedHeaders=");
    let date = header("x-amz-date");
    let lines: Vec<_> = names.split(';').map(|name| format!("{name}:{}\n", header(name))).collect();
    let canonical = format!(
        "POST\n/model/v1%253A0/invoke\na=x%20y&b=1\n{}\n{names}\n{:x}",
        lines.concat(),
        Sha256::digest(body)
    );
    let scope = format!("{}/eu-west-1/bedrock/aws4_request", &date[..8]);
    let key = scope.split('/').fold(b"AWS4secret".to_vec(), |key, part| hmac(&key, part));
    let text = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{:x}", Sha256::digest(canonical));
    assert_eq!(field("Signature="), hex::encode(hmac(&key, &text)));
    format!("{} {}", field("Credential=").split('/').next().unwrap(), header("x-amz-security-token"))
}

fn invoke(member: &Member) -> String {
    let headers =
        ["authorization", "x-amz-date", "x-amz-security-token", "x-amz-target"].map(|name| (name, "own"));
    request(member.api(), "POST", "/v1/upstreams/llm/v1%3A0/invoke?b=1&a=x%20y", &headers, "{}").body
}

/// An agent that signs its calls, with the variables of EKS Pod Identity. Every AWS endpoint is a local server.
fn signing(runtime: &Runtime, access_key: Option<&str>, token_file: &str) -> Members {
    let credentials = json!({"AccessKeyId": "role", "SecretAccessKey": "secret", "Token": "session", "Expiration": "2100-01-01T00:00:00Z"});
    let router = Router::new()
        .route("/credentials", get(credentials.to_string()))
        .route("/model/{id}/invoke", axum::routing::post(bedrock));
    let url = format!("http://{}", runtime.block_on(web::serve(router)));
    let environment = vec![
        ("AWS_METADATA_ENDPOINT", url.clone()),
        ("AWS_ENDPOINT_URL_STS", url.clone()),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("{url}/credentials")),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token_file.into()),
    ];
    let sigv4 = json!({"service": "bedrock", "region": "eu-west-1", "accessKey": access_key});
    agent(&format!("{url}/model"), &json!({"sigv4": sigv4}), environment)
}

#[test]
fn a_call_is_signed_with_the_current_access_key() {
    let runtime = Runtime::new().unwrap();
    let group = signing(&runtime, Some("key.json"), "");
    let member = &group.all[0];
    assert_eq!(invoke(member), "first none");
    member.put("key.json", r#"{"id": "broken\n", "secret": "secret"}"#);
    until("the key is refused", || invoke(member).contains("control character"));
    member.put("key.json", r#"{"id": "second", "secret": "secret", "sessionToken": "token"}"#);
    until("the new key is used", || invoke(member) == "second token");
}

#[test]
fn without_an_access_key_a_call_is_signed_with_the_pods_identity() {
    let runtime = Runtime::new().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let token = directory.path().join("token");
    let group = signing(&runtime, None, token.to_str().unwrap());
    assert!(invoke(&group.all[0]).contains("cannot get AWS credentials"));
    assert_eq!(group.all[0].status()["upstreams"][0]["failures"], 1);
    std::fs::write(token, "token").unwrap();
    assert_eq!(invoke(&group.all[0]), "role session");
}
