//! SASL authentication with PLAIN, SCRAM or OAUTHBEARER.

use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use rsasl::prelude::{Mechname, SASLClient, SASLConfig};

use super::channel::Channel;
use super::failure::Failure;
use crate::connection::{Mechanism, Sasl};
use crate::oauth::token;

/// Maximum SCRAM iteration count, four times Kafka's. The broker chooses it, and hashing blocks the thread.
const MAX_ITERATIONS: u32 = 65_536;

/// Authenticates the channel. With SCRAM, this also verifies that the broker knows the password.
pub(crate) async fn authenticate(channel: &mut Channel, sasl: &Sasl) -> Result<(), Failure> {
    let name = sasl.mechanism.name();
    let handshake = SaslHandshakeRequest::default().with_mechanism(name.into());
    let code = channel.call(&handshake).await?.i16()?;
    Failure::check(code, Some(&format!("the listener does not accept SASL {name}")))?;
    if sasl.mechanism == Mechanism::OAuthBearer {
        return send_token(channel, sasl).await;
    }

    let config =
        SASLConfig::with_credentials(None, sasl.username.clone(), sasl.password.clone()).map_err(failed)?;
    let mechanism = Mechname::parse(name.as_bytes()).map_err(failed)?;
    let mut session = SASLClient::new(config).start_suggested(&[mechanism]).map_err(failed)?;
    let mut challenge = None;
    loop {
        let mut message = Vec::new();
        let state = session.step(challenge.as_deref(), &mut message).map_err(failed)?;
        if state.has_sent_message() {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
            let mut response = channel.call(&request).await?;
            response.status()?;
            let received = response.bytes()?;
            check_iterations(&received)?;
            challenge = Some(received);
        }
        if state.is_finished() {
            return Ok(());
        }
    }
}

/// The exchange of RFC 7628. Any challenge from the broker is an error report.
async fn send_token(channel: &mut Channel, sasl: &Sasl) -> Result<(), Failure> {
    let token = token::get(sasl).await.map_err(failed)?;
    let extensions = sasl.oauth.iter().flat_map(|oauth| &oauth.extensions);
    let extensions: String = extensions.map(|(key, value)| format!("{key}={value}\x01")).collect();
    let message = format!("n,,\x01auth=Bearer {}\x01{extensions}\x01", token.value);
    let mut response =
        channel.call(&SaslAuthenticateRequest::default().with_auth_bytes(message.into())).await?;
    response.status()?;
    let challenge = response.bytes()?;
    if challenge.is_empty() { Ok(()) } else { Err(failed(String::from_utf8_lossy(&challenge))) }
}

fn check_iterations(challenge: &[u8]) -> Result<(), Failure> {
    let challenge = String::from_utf8_lossy(challenge);
    let mut counts = challenge.split(',').filter_map(|attribute| attribute.strip_prefix("i="));
    if counts.all(|count| count.parse::<u32>().is_ok_and(|count| count <= MAX_ITERATIONS)) {
        return Ok(());
    }
    Err(failed(format!("the broker requires more than {MAX_ITERATIONS} SCRAM iterations")))
}

fn failed(error: impl ToString) -> Failure {
    Failure::Unauthenticated(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_iteration_count_is_bounded() {
        assert_eq!(check_iterations(b"r=nonce,s=c2FsdA==,i=16384"), Ok(()));
        assert_eq!(check_iterations(b""), Ok(()));
        assert!(check_iterations(b"r=nonce,s=c2FsdA==,i=4000000000").is_err());
    }
}
