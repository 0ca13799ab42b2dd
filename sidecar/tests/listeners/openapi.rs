//! `docs/reference/openapi.yaml` has exactly the routes of the local API. The CLI's tests check its schemas.

use std::collections::{BTreeMap, BTreeSet};

use axum::Router;
use axum::body::Body;
use decree_sidecar::server::api;
use decree_sidecar::server::body::BodyBudget;
use http::{Request, StatusCode, header};
use serde_yaml::Value;
use tower::ServiceExt;

use super::agent::{apply, start};

/// The methods that OpenAPI can describe.
const METHODS: [&str; 8] = ["delete", "get", "head", "options", "patch", "post", "put", "trace"];

/// The methods of each path.
type Routes = BTreeMap<String, BTreeSet<String>>;

fn documented_routes() -> Routes {
    // Unlike a JSON value, this type rejects duplicate keys, as client generators do.
    let file: Value = serde_yaml::from_str(include_str!("../../../docs/reference/openapi.yaml")).unwrap();
    let mut routes = Routes::new();
    for (path, item) in file["paths"].as_mapping().unwrap() {
        // HEAD comes with every GET.
        let is_listed =
            |method: &&str| item[*method].is_mapping() || (*method == "head" && item["get"].is_mapping());
        routes.insert(
            path.as_str().unwrap().to_owned(),
            METHODS.into_iter().filter(is_listed).map(str::to_owned).collect(),
        );
    }
    routes
}

async fn served_routes(router: &Router) -> Routes {
    // A router lists its paths only in its debug output.
    let debug = format!("{router:?}");
    let paths =
        debug.split('"').filter(|text| text.starts_with('/') && *text != "/" && !text.contains("fallback"));
    let mut routes = Routes::new();
    for path in paths {
        routes.insert(
            path.replace("{*", "{"),
            allowed_methods(router, &path.replace(['{', '*', '}'], "")).await,
        );
    }
    routes
}

/// Sends an unknown method, which only a route for all methods accepts.
async fn allowed_methods(router: &Router, path: &str) -> BTreeSet<String> {
    let request = Request::builder().method("UNKNOWN").uri(path).body(Body::empty()).unwrap();
    let response = router.clone().oneshot(request).await.unwrap();
    if response.status() != StatusCode::METHOD_NOT_ALLOWED {
        return METHODS.map(str::to_owned).into();
    }
    response.headers()[header::ALLOW].to_str().unwrap().split(',').map(str::to_lowercase).collect()
}

#[tokio::test]
async fn the_file_and_the_routers_have_the_same_paths_and_methods() {
    let running = start(apply(), 1).await;
    let (tcp, socket) = api::routers(running.agent.clone(), BodyBudget::default());
    let mut documented = documented_routes();
    assert_eq!(served_routes(&socket).await, documented);
    documented.remove("/v1/drain");
    assert_eq!(served_routes(&tcp).await, documented);
}
