//! Tells whether plain HTTP requests fail because the application's port expects TLS.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use decree_tls::unverified;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::app::loopback::{self, Origin};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);

/// Tries a handshake only after a suspicious failure, because a plain server logs it as a malformed request.
#[derive(Debug, Default)]
pub(super) struct TlsDetector {
    /// The port is known to serve plain HTTP.
    is_plain: AtomicBool,
    is_suspected: AtomicBool,
}

impl TlsDetector {
    /// Records the status of a response, or `None` for a connection that closed without one. TLS servers either close
    /// the connection or respond 400.
    pub(super) fn observe(&self, status: Option<u16>) {
        let flag = if matches!(status, None | Some(400)) { &self.is_suspected } else { &self.is_plain };
        flag.store(true, Ordering::Relaxed);
    }

    pub(super) async fn expects_tls(&self, port: u16) -> bool {
        if self.is_plain.load(Ordering::Relaxed) || !self.is_suspected.load(Ordering::Relaxed) {
            return false;
        }
        let config = unverified();
        let Ok(stream) = loopback::connect(port, Origin::Sidecar).await else { return false };
        let Ok(config) = config else { return false };
        let name = IpAddr::from(Ipv4Addr::LOCALHOST).into();
        let handshake = TlsConnector::from(Arc::new(config)).connect(name, stream);
        let is_tls = match timeout(HANDSHAKE_TIMEOUT, handshake).await {
            Ok(Ok(_)) => true,
            // A server that wants a client certificate or a host name still replies in TLS.
            Ok(Err(error)) => {
                let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
                matches!(cause, Some(rustls::Error::AlertReceived(_)))
            }
            Err(_) => false,
        };
        self.is_plain.store(!is_tls, Ordering::Relaxed);
        is_tls
    }
}
