//! Hands OAUTHBEARER tokens to a client. rdkafka does that only from a blocking callback.

use std::collections::BTreeMap;
use std::ffi::{CString, c_char};
use std::time::{SystemTime, UNIX_EPOCH};

use rdkafka::ClientContext;
use rdkafka::bindings as c;
use rdkafka::client::Client;
use rdkafka::types::RDKafkaErrorCode as Code;

use super::error::{strings, text};

/// Sets the token for new connections and for reauthentication.
pub(crate) fn set_token<C: ClientContext>(
    client: &Client<C>,
    token: &str,
    expires: SystemTime,
    principal: &str,
    extensions: &BTreeMap<String, String>,
) -> Result<(), String> {
    let c_string =
        |text: &str| CString::new(text).map_err(|_| "the credentials contain a NUL byte".to_owned());
    let token = c_string(token)?;
    let principal = c_string(principal)?;
    let expires_ms = expires.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let extensions = strings(extensions).map_err(|error| error.detail)?;
    let mut pointers: Vec<_> =
        extensions.iter().flat_map(|(key, value)| [key.as_ptr(), value.as_ptr()]).collect();
    let mut message: [c_char; 256] = [0; 256];
    // SAFETY: every pointer outlives the call, which copies the strings and terminates the message.
    unsafe {
        let code = c::rd_kafka_oauthbearer_set_token(
            client.native_ptr(),
            token.as_ptr(),
            i64::try_from(expires_ms).unwrap_or(i64::MAX),
            principal.as_ptr(),
            pointers.as_mut_ptr(),
            pointers.len(),
            message.as_mut_ptr(),
            message.len(),
        );
        if Code::from(code) == Code::NoError { Ok(()) } else { Err(text(message.as_ptr())) }
    }
}

/// Makes the client report an authentication error.
pub(crate) fn set_token_failure<C: ClientContext>(client: &Client<C>, reason: &str) {
    let reason = CString::new(reason.replace('\0', " ")).unwrap_or_default();
    // SAFETY: the client and the string outlive the call.
    unsafe { c::rd_kafka_oauthbearer_set_token_failure(client.native_ptr(), reason.as_ptr()) };
}
