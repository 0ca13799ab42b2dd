//! Builds the OTLP exporter. The SDK batches spans on its own thread and drops them when its queue is full, so
//! a slow or missing collector never delays a request.

use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use bytes::Bytes;
use decree_wire::document::features::{OtlpProtocol, Ratio};
use http::{HeaderMap, Request, Response, Uri};
use opentelemetry::KeyValue;
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::tonic_types::transport::{Certificate, ClientTlsConfig, Identity};
use opentelemetry_otlp::{Protocol, WithExportConfig, WithHttpConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::resource::{EnvResourceDetector, TelemetryResourceDetector};
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider, SpanData, SpanExporter};
use tokio::runtime::Handle;

use super::health::ExportHealth;
use super::ids::Ids;
use super::settings::Settings;
use crate::util::https::{self, HttpsClient};

/// Size limit for a collector's response.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
const SCHEME_ADVICE: &str =
    ". The endpoint has no scheme, so TLS is used. For a collector without TLS, start it with http://";

/// Builds the provider. Must be called inside the Tokio runtime that is to perform the exports.
pub(super) fn provider(settings: &Settings, health: &ExportHealth) -> Result<SdkTracerProvider, String> {
    let advice = if settings.assumes_tls { SCHEME_ADVICE } else { "" };
    let exporter = match settings.protocol {
        OtlpProtocol::Grpc => grpc(settings),
        OtlpProtocol::Http => http(settings),
    }
    .map_err(|error| format!("{error}{advice}"))?;
    let mut builder = SdkTracerProvider::builder()
        .with_batch_exporter(Monitored { exporter, health: health.clone(), advice })
        .with_id_generator(Ids::default())
        .with_resource(resource(settings));
    if let Some(Ratio(ratio)) = settings.sample_ratio {
        builder = builder.with_sampler(Sampler::parent_based(Sampler::TraceIdRatioBased(ratio)));
    }
    Ok(builder.build())
}

/// Later sources override earlier ones.
fn resource(settings: &Settings) -> Resource {
    Resource::builder_empty()
        .with_attributes(settings.resource.iter().map(|(key, value)| KeyValue::new(*key, value.clone())))
        .with_detectors(&[Box::new(TelemetryResourceDetector), Box::new(EnvResourceDetector::new())])
        .with_attributes(settings.service_name.clone().map(|name| KeyValue::new("service.name", name)))
        .build()
}

fn grpc(
    Settings { endpoint, headers, tls, .. }: &Settings,
) -> Result<opentelemetry_otlp::SpanExporter, String> {
    let headers = headers.clone();
    // The SDK lets `OTEL_EXPORTER_OTLP_HEADERS` override the headers of its builder, but runs this afterward.
    let set_headers = move |mut request: tonic::Request<()>| -> Result<tonic::Request<()>, tonic::Status> {
        let sent: &mut HeaderMap = request.metadata_mut().as_mut();
        sent.extend(headers.clone());
        Ok(request)
    };
    let mut builder = opentelemetry_otlp::SpanExporter::builder()
        .with_tonic()
        .with_endpoint(endpoint)
        .with_interceptor(set_headers);
    if !endpoint.starts_with("http://") {
        let mut config = match &tls.ca {
            Some(ca) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca)),
            None => ClientTlsConfig::new().with_native_roots(),
        };
        if let Some(client) = &tls.client {
            config = config.identity(Identity::from_pem(&client.certificate, &client.key));
        }
        builder = builder.with_tls_config(config);
    }
    builder.build().map_err(|error| error.to_string())
}

fn http(settings: &Settings) -> Result<opentelemetry_otlp::SpanExporter, String> {
    let url: Uri = settings.endpoint.parse().map_err(|error| format!("the endpoint is invalid: {error}"))?;
    let client = https::client(&url, &settings.tls)?;
    opentelemetry_otlp::SpanExporter::builder()
        .with_http()
        .with_protocol(Protocol::HttpBinary)
        .with_endpoint(&settings.endpoint)
        .with_http_client(RuntimeClient {
            client,
            headers: settings.headers.clone(),
            runtime: Handle::current(),
            timeout: settings.timeout,
        })
        .build()
        .map_err(|error| error.to_string())
}

/// Sends requests on the sidecar's runtime, because the SDK's export thread has none.
#[derive(Debug)]
struct RuntimeClient {
    client: HttpsClient,
    /// These replace the headers of the same name from `OTEL_EXPORTER_OTLP_HEADERS`.
    headers: HeaderMap,
    runtime: Handle,
    timeout: Duration,
}

#[async_trait]
impl HttpClient for RuntimeClient {
    async fn send_bytes(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        request.headers_mut().extend(self.headers.clone());
        let client = self.client.clone();
        let timeout = self.timeout;
        let exchange = async move {
            let response = client.request(request.map(Body::from)).await;
            let (parts, body) = response.map_err(|error| https::describe(&error))?.into_parts();
            let body = axum::body::to_bytes(Body::new(body), MAX_RESPONSE_BYTES).await?;
            Ok(Response::from_parts(parts, body))
        };
        self.runtime.spawn(async move { tokio::time::timeout(timeout, exchange).await }).await??
    }
}

/// Records the result of each export.
#[derive(Debug)]
struct Monitored {
    exporter: opentelemetry_otlp::SpanExporter,
    health: ExportHealth,
    /// Follows each error.
    advice: &'static str,
}

impl SpanExporter for Monitored {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let result = self.exporter.export(batch).await;
        self.health.record(result.as_ref().err().map(|error| format!("{error}{}", self.advice)));
        result
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}
