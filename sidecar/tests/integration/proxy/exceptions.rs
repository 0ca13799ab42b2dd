//! `rules[].except`: reads that share a path with writes bypass the log.

use axum::Router;
use serde_json::json;

use super::fixture::Proxied;

#[test]
fn an_exempt_request_is_forwarded_and_any_other_is_ordered_with_its_body_unchanged() {
    let except = json!([{"json": "/method", "in": ["list"]}, {"header": "Rpc-Method", "in": ["list"]}]);
    let settings = json!({"rules": [{"methods": ["POST"], "pathPrefix": "/w", "except": except}]});
    let proxied = Proxied::start(Router::new().fallback(async |body: String| body), &settings);
    let json = ("content-type", "application/json");
    let header = ("rpc-method", "list");
    for (headers, body, is_ordered) in [
        (&[json][..], r#"{ "method":"list" }"#, false),
        (&[json, ("decree-read", "barrier")], r#"{"method": "list"}"#, false),
        (&[header], "anything", false),
        (&[json], r#"{ "method":"add" }"#, true),
        (&[json], r#"[{"method": "list"}]"#, true),
        (&[header, ("content-type", "application/x-www-form-urlencoded")], "_method=DELETE", true),
    ] {
        let response = proxied.post("/w", headers, body);
        assert_eq!((response.status, response.body.as_str()), (200, body));
        assert_eq!(response.header("decree-position").is_some(), is_ordered, "{headers:?} {body}");
    }
    let oversized = format!(r#"{{"method": "list", "a": "{}"}}"#, "x".repeat(1 << 20));
    assert_eq!(proxied.post("/w", &[json], &oversized).status, 413);
}
