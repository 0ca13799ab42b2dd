//! Serves an axum router on loopback, with or without TLS.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio_rustls::TlsAcceptor;

use super::authority::Authority;
use super::ports::{free_port, listen_async};

/// A server on a thread of its own. Dropping it closes its port and connections, as a process exit would.
pub(crate) struct Server {
    address: SocketAddr,
    _runtime: Runtime,
}

impl Server {
    /// Serves plain HTTP on a port that no other test gets, even after the drop.
    pub(crate) fn start(router: Router) -> Self {
        Self::at(free_port(), router)
    }

    pub(crate) fn at(port: u16, router: Router) -> Self {
        Self::with(async { serve_on(listen_async(port), router) })
    }

    /// Runs a future such as [`serve_tls`], which spawns the server's tasks and returns its address.
    pub(crate) fn with(start: impl Future<Output = SocketAddr>) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        Self { address: runtime.block_on(start), _runtime: runtime }
    }

    pub(crate) fn port(&self) -> u16 {
        self.address.port()
    }

    /// The origin of a plain HTTP server.
    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

/// Serves plain HTTP until the current runtime stops.
pub(crate) async fn serve(router: Router) -> SocketAddr {
    serve_on(TcpListener::bind("127.0.0.1:0").await.unwrap(), router)
}

fn serve_on(listener: TcpListener, router: Router) -> SocketAddr {
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        axum::serve(listener, router.into_make_service_with_connect_info::<SocketAddr>()).await
    });
    address
}

/// Serves HTTPS, one connection at a time, with a certificate for `localhost` from `serving`.
pub(crate) async fn serve_tls(router: Router, serving: &Authority) -> SocketAddr {
    let (certificate, key) = serving.sign_host("localhost");
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    let provider = decree_tls::provider();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let Ok(stream) = acceptor.accept(stream).await else { continue };
            let service = hyper_util::service::TowerToHyperService::new(router.clone());
            let io = hyper_util::rt::TokioIo::new(stream);
            let _ = hyper::server::conn::http1::Builder::new().serve_connection(io, service).await;
        }
    });
    address
}
