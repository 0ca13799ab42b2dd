//! Combines the sidecar configuration with the `OTEL_*` variables that choose whether and where to export. The
//! SDK reads the other variables itself.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use decree_kafka::Tls;
use decree_wire::document::features::{OtlpProtocol, Ratio, Telemetry};
use http::{HeaderMap, Uri};

const HTTP_PORT: u16 = 4318;
const HTTP_PATH: &str = "/v1/traces";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The process's non-empty `OTEL_*` variables.
#[derive(Debug)]
pub(crate) struct Environment(BTreeMap<String, String>);

impl Environment {
    pub(crate) fn read() -> Self {
        let text =
            std::env::vars_os().filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?)));
        Self(text.filter(|(name, value)| name.starts_with("OTEL_") && !value.is_empty()).collect())
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// An exporter option. The variable for traces overrides the general one.
    fn exporter(&self, option: &str) -> Option<&str> {
        let specific = self.get(&format!("OTEL_EXPORTER_OTLP_TRACES_{option}"));
        specific.or_else(|| self.get(&format!("OTEL_EXPORTER_OTLP_{option}")))
    }

    /// The scheme for an endpoint that has none. Headers leave the pod unencrypted only on request.
    fn default_scheme(&self, endpoint: &str) -> &'static str {
        let insecure = self.exporter("INSECURE").map(|value| value.eq_ignore_ascii_case("true"));
        if insecure.unwrap_or_else(|| is_loopback(endpoint)) { "http" } else { "https" }
    }

    fn disables_tracing(&self) -> bool {
        let is = |name, value: &str| self.get(name).is_some_and(|set| set.eq_ignore_ascii_case(value));
        is("OTEL_SDK_DISABLED", "true") || is("OTEL_TRACES_EXPORTER", "none")
    }
}

/// Everything that an exporter is built from.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Settings {
    /// The complete URL.
    pub(super) endpoint: String,
    /// The endpoint was given without a scheme, and TLS is used.
    pub(super) assumes_tls: bool,
    pub(super) protocol: OtlpProtocol,
    pub(super) timeout: Duration,
    pub(super) sample_ratio: Option<Ratio>,
    /// `OTEL_SERVICE_NAME`.
    pub(super) service_name: Option<String>,
    pub(crate) headers: HeaderMap,
    pub(crate) tls: Tls,
    /// Resource attributes, which the environment may override.
    pub(crate) resource: Vec<(&'static str, String)>,
}

impl Settings {
    /// Returns `None` if tracing is off. The configuration takes precedence over the environment, except that
    /// the environment can turn tracing off.
    pub(crate) fn resolve(configured: Option<&Telemetry>, environment: &Environment) -> Option<Self> {
        if environment.disables_tracing() {
            return None;
        }
        let otlp = configured.map(|telemetry| &telemetry.otlp);
        let base = otlp.map(|otlp| otlp.endpoint.as_str()).or_else(|| environment.exporter("ENDPOINT"))?;
        let base = base.trim();
        let added_scheme = (!base.contains("://")).then(|| environment.default_scheme(base));
        let base = added_scheme.map_or_else(|| base.to_owned(), |scheme| format!("{scheme}://{base}"));
        let from_environment = environment.exporter("PROTOCOL").map(|name| match name {
            "grpc" => OtlpProtocol::Grpc,
            _ => OtlpProtocol::Http,
        });
        let protocol =
            otlp.and_then(|otlp| otlp.protocol).or(from_environment).unwrap_or_else(|| infer(&base));
        let is_complete = protocol == OtlpProtocol::Grpc
            || otlp.is_none() && environment.get("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT").is_some();
        let timeout_ms = environment.exporter("TIMEOUT").and_then(|ms| ms.parse().ok());
        Some(Self {
            endpoint: if is_complete {
                base
            } else {
                format!("{}{HTTP_PATH}", base.trim_end_matches('/').trim_end_matches(HTTP_PATH))
            },
            assumes_tls: added_scheme == Some("https"),
            protocol,
            timeout: timeout_ms.map_or(DEFAULT_TIMEOUT, Duration::from_millis),
            sample_ratio: configured.and_then(|telemetry| telemetry.sample_ratio),
            service_name: environment.get("OTEL_SERVICE_NAME").map(str::to_owned),
            headers: HeaderMap::new(),
            tls: Tls::default(),
            resource: Vec::new(),
        })
    }
}

fn is_loopback(endpoint: &str) -> bool {
    let Ok(url) = format!("http://{endpoint}").parse::<Uri>() else { return false };
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Guesses the protocol from the standard ports. A gRPC endpoint has no path.
fn infer(endpoint: &str) -> OtlpProtocol {
    let is_http = |url: Uri| url.port_u16() == Some(HTTP_PORT) || url.path().len() > 1;
    if endpoint.parse().is_ok_and(is_http) { OtlpProtocol::Http } else { OtlpProtocol::Grpc }
}

#[cfg(test)]
mod tests {
    use decree_wire::document::features::Otlp;
    use decree_wire::document::features::OtlpProtocol::{Grpc, Http};

    use super::*;

    fn resolved(endpoint: Option<&str>, variables: &[(&str, &str)]) -> Option<(String, OtlpProtocol)> {
        let otlp = endpoint.map(|endpoint| Otlp { endpoint: endpoint.into(), ..Otlp::default() });
        let telemetry = otlp.map(|otlp| Telemetry { otlp, sample_ratio: None });
        let variables = variables.iter().map(|(name, value)| (format!("OTEL_{name}"), (*value).to_owned()));
        let settings = Settings::resolve(telemetry.as_ref(), &Environment(variables.collect()))?;
        Some((settings.endpoint, settings.protocol))
    }

    #[test]
    fn the_configuration_takes_precedence_over_the_environment() {
        let general = ("EXPORTER_OTLP_ENDPOINT", "http://env:4318/");
        let specific = ("EXPORTER_OTLP_TRACES_ENDPOINT", "http://env/spans");
        let http = ("EXPORTER_OTLP_PROTOCOL", "http/protobuf");
        for (configured, variables, endpoint, protocol) in [
            (Some("http://otel:4317"), &[general, specific][..], "http://otel:4317", Grpc),
            (Some("http://otel:4318"), &[], "http://otel:4318/v1/traces", Http),
            (Some("https://vendor/otlp"), &[], "https://vendor/otlp/v1/traces", Http),
            (Some("http://otel/v1/traces"), &[], "http://otel/v1/traces", Http),
            (Some("http://otel/v1/traces/"), &[], "http://otel/v1/traces", Http),
            (Some("http://otel:80"), &[http], "http://otel:80/v1/traces", Http),
            (None, &[general], "http://env:4318/v1/traces", Http),
            (None, &[general, specific], "http://env/spans", Http),
        ] {
            assert_eq!(resolved(configured, variables), Some((endpoint.into(), protocol)));
        }
    }

    #[test]
    fn tracing_is_off_without_an_endpoint_or_when_disabled() {
        assert_eq!(resolved(None, &[("SERVICE_NAME", "x")]), None);
        assert_eq!(resolved(Some("http://otel"), &[("SDK_DISABLED", "True")]), None);
        assert_eq!(resolved(Some("http://otel"), &[("TRACES_EXPORTER", "none")]), None);
    }

    #[test]
    fn an_endpoint_without_a_scheme_uses_tls_unless_it_is_insecure_or_on_loopback() {
        for (given, insecure, endpoint, protocol) in [
            ("otel:4317", None, "https://otel:4317", Grpc),
            ("otel:4317", Some("true"), "http://otel:4317", Grpc),
            ("otel:4318", Some("True"), "http://otel:4318/v1/traces", Http),
            (" vendor/otlp\n", None, "https://vendor/otlp/v1/traces", Http),
            ("127.0.0.1:4318", None, "http://127.0.0.1:4318/v1/traces", Http),
            ("[::1]:4317", None, "http://[::1]:4317", Grpc),
            ("localhost:4317", Some("false"), "https://localhost:4317", Grpc),
            ("https://otel:4317", Some("true"), "https://otel:4317", Grpc),
        ] {
            let mut variables = vec![("EXPORTER_OTLP_ENDPOINT", given)];
            variables.extend(insecure.map(|value| ("EXPORTER_OTLP_INSECURE", value)));
            assert_eq!(resolved(None, &variables), Some((endpoint.into(), protocol)));
        }
    }
}
