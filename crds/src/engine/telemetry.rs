//! `spec.telemetry`: trace export with OpenTelemetry.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::kafka::SecretName;
use super::tls::ClientTls;

/// Trace export. For other settings, put `OTEL_*` variables in `sidecar.env`.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Telemetry {
    /// The collector or trace backend that receives the spans.
    pub otlp: Otlp,
    /// The share of new traces to sample, from 0 to 1. A trace that the client started keeps the client's
    /// decision. Default: as `OTEL_TRACES_SAMPLER` specifies, or else 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1))]
    pub sample_ratio: Option<f64>,
}

/// An OTLP receiver.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Otlp {
    /// The receiver's base URL, for example `http://otel:4317`.
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^https?://[^/@?# ]+(/[^?# ]*)?$')")
        .message("telemetry.otlp.endpoint must be http://HOST[:PORT] or https://HOST[:PORT], for example http://otel:4317"))]
    pub endpoint: String,
    // `kubectl explain` shows the enum's doc comment instead of this one.
    /// The OTLP transport.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<Protocol>,
    /// Headers to send with each export, such as an API key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<Headers>,
    /// Certificates for an `https://` endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
}

/// The OTLP transport: `grpc` or `http/protobuf`. Default: the value of `OTEL_EXPORTER_OTLP_PROTOCOL`. Without
/// that, it is `http/protobuf` if the endpoint has port 4318 or a path, and otherwise `grpc`.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    /// OTLP over gRPC.
    #[serde(rename = "grpc")]
    Grpc,
    /// OTLP over HTTP, encoded as Protocol Buffers.
    #[serde(rename = "http/protobuf")]
    Http,
}

/// Request headers from a Secret.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Headers {
    /// Secret in the engine's namespace. Each key is a header name, and its value is the header value.
    pub secret: SecretName,
}
