//! SASL OAUTHBEARER for librdkafka clients. Its own OIDC support needs libcurl, so Decree fetches the tokens.

mod aws_iam;
mod http;
pub(crate) mod token;

use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use rdkafka::ClientContext;
use rdkafka::client::Client;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use crate::connection::{Connection, Mechanism, Sasl};
use crate::{client, native};

/// The longest wait before a task notices that its client is gone.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Delay after a failed token request.
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// Supplies a client with tokens for as long as its `owner` exists. Does nothing with another mechanism.
pub(crate) fn keep_authenticated<T: Send + Sync + 'static, C: ClientContext + 'static>(
    connection: &Connection,
    owner: &Arc<T>,
    client: fn(&T) -> &Client<C>,
) {
    let sasl = connection.sasl.as_ref().filter(|sasl| sasl.mechanism == Mechanism::OAuthBearer);
    if let Some(sasl) = sasl
        && let Ok(runtime) = tokio::runtime::Handle::try_current()
    {
        runtime.spawn(supply_tokens(sasl.clone(), Arc::downgrade(owner), client));
    }
}

async fn supply_tokens<T: Send + Sync + 'static, C: ClientContext + 'static>(
    sasl: Sasl,
    owner: Weak<T>,
    client_of: fn(&T) -> &Client<C>,
) {
    let extensions = sasl.oauth.as_ref().map(|oauth| oauth.extensions.clone()).unwrap_or_default();
    // With a pod's AWS identity there is no user name.
    let principal = if sasl.username.is_empty() { "decree" } else { &sasl.username };
    while owner.strong_count() > 0 {
        let token = token::get(&sasl).await;
        let Some(alive) = owner.upgrade() else { return };
        let supplied = token.and_then(|token| {
            native::set_token(client_of(&alive), &token.value, token.expires, principal, &extensions)?;
            Ok(token.refresh)
        });
        if let Err(reason) = &supplied {
            // The previous token stays in use until it expires.
            native::set_token_failure(client_of(&alive), reason);
            // librdkafka reports this on a queue that an admin client never polls.
            client_of(&alive).context().error(KafkaError::Global(RDKafkaErrorCode::Authentication), reason);
        }
        // This may have become the last reference.
        client::close(alive);
        let until = |refresh: SystemTime| refresh.duration_since(SystemTime::now()).unwrap_or_default();
        tokio::time::sleep(supplied.map_or(RETRY_DELAY, until).min(CHECK_INTERVAL)).await;
    }
}
