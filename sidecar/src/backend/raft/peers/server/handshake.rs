//! The server side of the TLS handshake. Yields an authenticated caller or a rejection within a fixed time.

use std::net::SocketAddr;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::backend::raft::peers::caller::Caller;
use crate::backend::raft::peers::identity::Identity;
use crate::backend::raft::peers::rejection::{Reason, Refusal};
use crate::backend::raft::peers::{HANDSHAKE_TIMEOUT, error_chain};

/// A connection from an authenticated caller.
#[derive(Debug)]
pub(super) struct Authenticated {
    pub(super) stream: TlsStream<TcpStream>,
    pub(super) remote: SocketAddr,
    pub(super) caller: Caller,
    pub(super) chain: Vec<CertificateDer<'static>>,
}

/// The authenticated connection, or the rejected address and the reason.
pub(super) type HandshakeResult = Result<Authenticated, (SocketAddr, Refusal)>;

pub(super) async fn authenticate(
    stream: TcpStream,
    remote: SocketAddr,
    identity: Arc<Identity>,
) -> HandshakeResult {
    let refuse = |reason, message| Err((remote, Refusal { reason, claimed: None, message }));
    // If the peer has already closed the socket, the handshake fails anyway.
    let _ = stream.set_nodelay(true);
    let (config, verifier) = match identity.server() {
        Ok(server) => server,
        Err(error) => return refuse(Reason::Handshake, error_chain(&error)),
    };
    let accepted = timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(Arc::new(config)).accept(stream)).await;
    if let Some(Err(refusal)) = verifier.result() {
        return Err((remote, refusal));
    }
    match (accepted, verifier.result()) {
        (Ok(Ok(stream)), Some(Ok(caller))) => {
            let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
            let chain = chain.iter().map(|certificate| certificate.clone().into_owned()).collect();
            Ok(Authenticated { stream, remote, caller, chain })
        }
        (Ok(Ok(_)), _) => refuse(Reason::NoCertificate, "the peer presented no certificate".into()),
        (Ok(Err(error)), _) => refuse(reason(&error), error_chain(&error)),
        (Err(_), _) => {
            refuse(Reason::Handshake, format!("the TLS handshake timed out after {HANDSHAKE_TIMEOUT:?}"))
        }
    }
}

fn reason(error: &std::io::Error) -> Reason {
    let error = error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>());
    match error {
        Some(rustls::Error::NoCertificatesPresented) => Reason::NoCertificate,
        _ => Reason::Handshake,
    }
}
