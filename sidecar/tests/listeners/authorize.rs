//! `replicate.authorize`: only requests that a forward-auth endpoint allows are ordered.

use axum::Router;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use decree_wire::document::Reads;
use http::{HeaderMap, StatusCode};
use serde_json::json;

use super::agent::{replicating, serve_application, start};
use super::http::send;

const ALICE: (&str, &str) = ("authorization", "Bearer alice");

/// Lets Alice PUT to `/v1/mine`.
async fn check(headers: HeaderMap) -> Response {
    let all = |name| headers.get_all(name).iter().map(|value| value.to_str().unwrap()).collect::<Vec<_>>();
    assert_eq!((all("x-forwarded-uri"), all("x-forwarded-method")), (all("x-original-uri"), vec!["PUT"]));
    assert_eq!((all("x-forwarded-for"), all("if-match"), all("x-user")), (vec!["127.0.0.1"], vec![], vec![]));
    match (all("authorization").as_slice(), all("x-forwarded-uri").as_slice()) {
        (["Bearer alice"], ["/v1/mine?a=1"]) => [("x-user", "alice"), ("x-other", "1")].into_response(),
        (["Bearer alice"], _) => StatusCode::FORBIDDEN.into_response(),
        _ => (StatusCode::UNAUTHORIZED, [("www-authenticate", "Bearer")], "log in").into_response(),
    }
}

async fn application() -> u16 {
    let echo = |headers: HeaderMap| async move { format!("{:?}", headers.get("x-user")) };
    let broken = || async { StatusCode::INTERNAL_SERVER_ERROR };
    serve_application(
        Router::new().route("/auth", get(check)).route("/echo", get(echo)).route("/broken", get(broken)),
    )
    .await
}

#[tokio::test]
async fn the_auth_endpoint_allows_or_denies_a_request_and_supplies_its_identity() {
    let port = application().await;
    for mut endpoint in [json!({"path": "/auth"}), json!({"url": format!("http://127.0.0.1:{port}/auth")})] {
        let agent = start(replicating(Reads::Local), port).await;
        endpoint["identityHeaders"] = json!(["X-User", "X-Role"]);
        endpoint["credentialHeaders"] = json!(["X-Api-Key"]);
        agent.set_proxy(json!({"authorize": endpoint})).await;
        let url = |path: &str| format!("{}{path}", agent.replicate);
        let headers = [
            ("idempotency-key", "k"),
            ("if-match", "1"),
            ("x-api-key", "secret"),
            ("x-user", "root"),
            ("x_user", "root"),
            ("x-role", "admin"),
            ("connection", "x-user"),
            ("x-forwarded-uri", "/v1/mine?a=1"),
            ALICE,
        ];
        assert_eq!(send("PUT", &url("/v1/other"), &headers, "1").await.status, 403);
        assert_eq!(send("PUT", &url("/v1/mine?a=1"), &headers, "1").await.status, 200);
        let repeat = send("PUT", &url("/v1/mine?a=1"), &headers[..1], "1").await;
        assert_eq!((repeat.status.as_u16(), repeat.text()), (401, "log in"));
        assert_eq!(repeat.header("www-authenticate"), Some("Bearer"));

        let [command] = agent.commands().await.try_into().unwrap();
        let stored = command.request.unwrap().headers;
        let identity: Vec<_> =
            stored.iter().filter(|(name, _)| name.starts_with('x') && !name.contains("forwarded")).collect();
        assert_eq!(identity, [&("x-user".to_owned(), "alice".into())]);
        assert!(stored.iter().all(|(name, _)| name != "authorization"), "{stored:?}");
        assert_eq!(send("GET", &url("/echo"), &[("x-user", "root")], "").await.text(), "None");
    }
}

#[tokio::test]
async fn nothing_is_ordered_if_the_endpoint_fails() {
    let agent = start(replicating(Reads::Local), application().await).await;
    // Bound but not listening, so that it refuses connections.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    for (endpoint, cause) in [
        (json!({"path": "/broken"}), "status 500"),
        (json!({"path": "/misspelled"}), "status 404"),
        (json!({"url": format!("http://{}/", closed.local_addr().unwrap())}), "refused"),
    ] {
        agent.set_proxy(json!({"authorize": endpoint})).await;
        let response = send("PUT", &format!("{}/v1/mine?a=1", agent.replicate), &[ALICE], "1").await;
        assert_eq!((response.status.as_u16(), response.problem().as_str()), (502, "authorization-failed"));
        assert!(response.text().contains(cause), "{}", response.text());
    }
    assert_eq!(agent.commands().await, []);
}
