//! Classifies connection failures as network, authentication or trust errors, based on librdkafka's message
//! text.

use std::time::{Duration, Instant};

use rdkafka::types::RDKafkaErrorCode as Code;

/// A classified connection failure with librdkafka's message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ConnectionFailure {
    pub(crate) kind: Kind,
    pub(crate) detail: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Unreachable,
    /// The broker rejected our SASL credentials or client certificate.
    Unauthenticated,
    /// We rejected the broker's certificate.
    Untrusted,
}

impl ConnectionFailure {
    pub(crate) fn of(code: Code, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        Self { kind: kind(code, &detail), detail }
    }
}

/// Whether a broker closed the connection because its renewed token names another principal. EKS Pod Identity causes
/// that at each refresh, with a new session name. The credentials are valid, and a new connection succeeds.
pub(crate) fn is_principal_change(detail: &str) -> bool {
    detail.contains("Cannot change principals during re-authentication")
}

/// Inspects the text as well as the code: connection log lines have no code, and one code is ambiguous.
fn kind(code: Code, detail: &str) -> Kind {
    let mentions = |text: &str| detail.contains(text);
    match code {
        // librdkafka also reports a connection that broke during setup as an authentication failure.
        _ if mentions("Local: Broker transport failure") => Kind::Unreachable,
        _ if is_principal_change(detail) => Kind::Unreachable,
        Code::Authentication
        | Code::SaslAuthenticationFailed
        | Code::UnsupportedSASLMechanism
        | Code::IllegalSASLState => Kind::Unauthenticated,
        _ if mentions("SASL authentication error")
            || mentions("SASL mechanism")
            || mentions("OAUTHBEARER") =>
        {
            Kind::Unauthenticated
        }
        // A TLS alert comes from the broker, so it means that our certificate is missing or rejected.
        _ if mentions("alert")
            && (mentions("certificate") || mentions("unknown ca") || mentions("bad certificate")) =>
        {
            Kind::Unauthenticated
        }
        Code::SSL => Kind::Untrusted,
        _ if mentions("certificate verify failed") || mentions("SSL handshake failed") => {
            // A disconnect during the handshake is a network failure, not a trust failure.
            if mentions("connection reset") || mentions("unexpected eof") || mentions("Disconnected") {
                Kind::Unreachable
            } else {
                Kind::Untrusted
            }
        }
        _ => Kind::Unreachable,
    }
}

/// The latest connection failure. One unreachable broker does not mask a recent authentication or trust
/// error.
#[derive(Debug, Default)]
pub(crate) struct LastFailure(Option<(ConnectionFailure, Instant)>);

/// How long an authentication or trust error takes precedence over network errors.
const AUTH_ERROR_PRECEDENCE: Duration = Duration::from_secs(10);

impl LastFailure {
    pub(crate) fn get(&self) -> Option<ConnectionFailure> {
        self.0.as_ref().map(|(failure, _)| failure.clone())
    }

    pub(crate) fn record(&mut self, failure: ConnectionFailure, now: Instant) {
        let keeps_previous = self.0.as_ref().is_some_and(|(previous, since)| {
            previous.kind != Kind::Unreachable
                && failure.kind == Kind::Unreachable
                && now - *since < AUTH_ERROR_PRECEDENCE
        });
        if !keeps_previous {
            self.0 = Some((failure, now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_failures_are_classified_by_code_and_message() {
        for (code, detail, expected) in [
            (
                Code::BrokerTransportFailure,
                "Connect to ipv4#10.0.0.1:1 failed: Connection refused",
                Kind::Unreachable,
            ),
            (
                Code::BrokerTransportFailure,
                "SASL authentication error: Authentication failed during authentication due to invalid credentials",
                Kind::Unauthenticated,
            ),
            (
                Code::Authentication,
                "SASL authentication error: SaslAuthenticateRequest failed: Local: Broker transport failure",
                Kind::Unreachable,
            ),
            (
                Code::BrokerTransportFailure,
                "SSL handshake failed: error:0A000086:SSL routines::certificate verify failed: broker certificate \
                 could not be verified, verify that ssl.ca.location is correctly configured",
                Kind::Untrusted,
            ),
            (
                Code::Authentication,
                "SASL authentication error: Cannot change principals during re-authentication from \
                 IAM.arn:aws:sts::1:assumed-role/shop/a: IAM.arn:aws:sts::1:assumed-role/shop/b",
                Kind::Unreachable,
            ),
            (
                Code::SSL,
                "ssl/record/rec_layer_s3.c: error:0A00045C:SSL routines::tlsv13 alert certificate required",
                Kind::Unauthenticated,
            ),
            (
                Code::BrokerTransportFailure,
                "SSL handshake failed: Disconnected: connection reset by peer",
                Kind::Unreachable,
            ),
        ] {
            assert_eq!(ConnectionFailure::of(code, detail).kind, expected, "{detail}");
        }
    }

    #[test]
    fn an_unreachable_broker_does_not_mask_a_recent_authentication_error() {
        let mut last = LastFailure::default();
        let start = Instant::now();
        let network_failure = || ConnectionFailure::of(Code::BrokerTransportFailure, "refused connection");
        last.record(network_failure(), start);
        last.record(ConnectionFailure::of(Code::Authentication, "wrong password"), start);
        last.record(network_failure(), start + AUTH_ERROR_PRECEDENCE / 2);
        assert_eq!(last.get().unwrap().kind, Kind::Unauthenticated);
        last.record(network_failure(), start + AUTH_ERROR_PRECEDENCE);
        assert_eq!(last.get().unwrap().kind, Kind::Unreachable);
    }
}
