//! Liveness settings that the injector passes to the sidecar: the application's original probe and its
//! restart scope.

use serde::{Deserialize, Serialize};

/// Path on [`crate::pod::port::HEALTH`] that serves the application container's liveness probe.
pub const PATH: &str = "/application/livez";

/// Failure threshold of the injected liveness probe, which runs every second.
///
/// It must exceed the kubelet's initial 10-second backoff. A restarting sidecar refuses connections for that
/// long, which must not restart the application.
pub const FAILURES: u32 = 12;

/// Number of consecutive probes that the sidecar fails after the application fails its own check.
///
/// It is slightly above [`FAILURES`] because a response may be lost. The count then resets, so that the next
/// application instance gets its full startup time.
pub const REPORTED_FAILURES: u32 = FAILURES + 3;

/// What must restart to reset the application's state. The value of [`crate::pod::env::RESTART`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Restart {
    /// Only the container. The kubelet restarts it when [`PATH`] fails.
    Container,
    /// The whole pod. Needed if the sidecar does not serve the container's probe, the container would not be
    /// restarted, or it writes to a volume that outlives it.
    #[default]
    Pod,
}

impl Restart {
    /// All variants.
    pub const ALL: [Self; 2] = [Self::Container, Self::Pod];

    /// Returns the value used in the environment variable.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Container => "Container",
            Self::Pod => "Pod",
        }
    }
}

impl std::fmt::Display for Restart {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Error from parsing a [`Restart`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid restart scope {0:?}: expected Container or Pod")]
pub struct UnknownRestart(String);

impl std::str::FromStr for Restart {
    type Err = UnknownRestart;

    fn from_str(text: &str) -> Result<Self, UnknownRestart> {
        let found = Self::ALL.into_iter().find(|restart| restart.as_str() == text);
        found.ok_or_else(|| UnknownRestart(text.to_owned()))
    }
}

/// The application's original liveness probe, with defaults filled in. The value of
/// [`crate::pod::env::LIVENESS`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Liveness {
    /// The probe action.
    #[serde(flatten)]
    pub check: Check,
    /// Interval between checks.
    pub period_seconds: u32,
    /// Timeout of each check.
    pub timeout_seconds: u32,
    /// Consecutive failures after which the container is restarted.
    pub failure_threshold: u32,
    /// Consecutive successes needed after a failure. The API server allows only 1 for liveness probes.
    pub success_threshold: u32,
}

impl std::str::FromStr for Liveness {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Self, serde_json::Error> {
        serde_json::from_str(text)
    }
}

/// A probe action, with the same semantics as in the kubelet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Check {
    /// An HTTP GET that succeeds with status 200 to 399.
    HttpGet(HttpGet),
    /// A TCP connection check.
    TcpSocket(TcpSocket),
}

/// An HTTP GET that succeeds with status 200 to 399. As in the kubelet, certificates are not verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HttpGet {
    /// Path and query.
    pub path: String,
    /// The port number.
    pub port: u16,
    /// HTTP or HTTPS.
    #[serde(default)]
    pub scheme: Scheme,
    /// Host to connect to. Defaults to the pod's IP ([`crate::pod::env::IP`]).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Request headers, in order. A `Host` header overrides the default.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<(String, String)>,
}

/// A TCP connection check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TcpSocket {
    /// The port number.
    pub port: u16,
    /// Host to connect to. Defaults to the pod's IP ([`crate::pod::env::IP`]).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

/// The URL scheme of an HTTP probe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Scheme {
    /// Plain HTTP.
    #[default]
    Http,
    /// HTTPS without certificate verification.
    Https,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_liveness_probe_round_trips_through_its_json_form() {
        let http = Liveness {
            check: Check::HttpGet(HttpGet {
                path: "/health?full".to_owned(),
                port: 8181,
                scheme: Scheme::Https,
                host: None,
                headers: vec![("X-Probe".to_owned(), "1".to_owned())],
            }),
            period_seconds: 10,
            timeout_seconds: 1,
            failure_threshold: 3,
            success_threshold: 1,
        };
        let text = serde_json::to_string(&http).unwrap();
        assert_eq!(
            text,
            r#"{"httpGet":{"path":"/health?full","port":8181,"scheme":"HTTPS","headers":[["X-Probe","1"]]},"periodSeconds":10,"timeoutSeconds":1,"failureThreshold":3,"successThreshold":1}"#
        );
        assert_eq!(text.parse::<Liveness>().unwrap(), http);

        let tcp = r#"{"tcpSocket":{"port":1},"periodSeconds":1,"timeoutSeconds":1,"failureThreshold":1,"successThreshold":1}"#;
        let check = Check::TcpSocket(TcpSocket { port: 1, host: None });
        assert_eq!(tcp.parse::<Liveness>().unwrap().check, check);
    }

    #[test]
    fn a_restart_scope_round_trips_and_is_case_sensitive() {
        for restart in Restart::ALL {
            assert_eq!(restart.to_string().parse(), Ok(restart));
        }
        assert!("container".parse::<Restart>().is_err());
    }
}
