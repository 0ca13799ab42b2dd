//! An application that serves only HTTPS is reported as such.

use axum::Router;
use decree_sidecar::app::http::{HttpApp, Settings};
use decree_sidecar::app::{App, HealthError};
use http::StatusCode;

use crate::support::authority::Authority;
use crate::support::replica::app_settings;
use crate::support::web;

fn client(port: u16) -> HttpApp {
    HttpApp::new(Settings { health_path: Some("/health".into()), ..app_settings(port) })
}

#[tokio::test]
async fn a_failed_health_check_reports_tls_only_if_the_port_expects_it() {
    let router = Router::new().fallback(StatusCode::BAD_REQUEST);
    let port = web::serve_tls(router.clone(), &Authority::new("application")).await.port();
    assert_eq!(client(port).healthy().await, Err(HealthError::Tls { port }));
    let plain = client(web::serve(router).await.port()).healthy().await;
    assert!(matches!(plain, Err(HealthError::Unhealthy { .. })), "{plain:?}");
}
