//! Builds a rustls configuration from the connection's PEM settings.

use rustls::ClientConfig;

use crate::connection::Tls;

/// Returns the configuration, or what is wrong with the settings. Blocks if it must read the system's CA bundle.
pub(crate) fn config(tls: &Tls) -> Result<ClientConfig, String> {
    let roots = decree_tls::roots(tls.ca.as_deref()).map_err(|error| format!("CA bundle: {error}"))?;
    if roots.is_empty() {
        return Err("the CA bundle has no valid certificate".into());
    }
    let builder = decree_tls::builder(roots);
    let Some(client) = &tls.client else { return Ok(builder.with_no_client_auth()) };
    let key =
        decree_tls::private_key(&client.key).map_err(|_| "the client key is not an unencrypted PEM key")?;
    let invalid = |error: &dyn std::error::Error| format!("client certificate: {error}");
    let chain = decree_tls::certificates(&client.certificate).map_err(|error| invalid(&error))?;
    builder.with_client_auth_cert(chain, key).map_err(|error| invalid(&error))
}
