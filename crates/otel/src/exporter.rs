//! Sends spans to a collector, by OTLP over HTTP.

use std::env;

use opentelemetry::propagation::TextMapCompositePropagator;
use opentelemetry::{Key, global};
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::{BaggagePropagator, TraceContextPropagator};
use opentelemetry_sdk::trace::SdkTracerProvider;

use crate::http::Client;
use crate::recorder::instrument;

/// Exports spans until it is dropped. Dropping it sends the last ones, and waits 5 s at most.
#[derive(Debug)]
#[must_use = "spans are exported only while this value lives"]
pub struct Exporter(Option<SdkTracerProvider>);

/// Sets OpenTelemetry's global tracer provider and the W3C propagators, and calls [`instrument`].
///
/// The standard variables configure it, such as `OTEL_EXPORTER_OTLP_ENDPOINT`, `OTEL_TRACES_SAMPLER` and
/// `OTEL_SDK_DISABLED`. `service` is the name of the service unless they give another. They cannot choose gRPC or other
/// propagators.
///
/// # Errors
/// When the variables are invalid.
pub fn export(service: &str) -> Result<Exporter, ExporterBuildError> {
    let is = |name, expected| env::var(name).is_ok_and(|value| value.eq_ignore_ascii_case(expected));
    if is("OTEL_SDK_DISABLED", "true") || is("OTEL_TRACES_EXPORTER", "none") {
        return Ok(Exporter(None));
    }
    let exporter = SpanExporter::builder().with_http().with_http_client(Client::new()).build()?;
    let provider =
        SdkTracerProvider::builder().with_resource(resource(service)).with_batch_exporter(exporter).build();
    global::set_tracer_provider(provider.clone());
    global::set_text_map_propagator(TextMapCompositePropagator::new(vec![
        Box::new(TraceContextPropagator::new()),
        Box::new(BaggagePropagator::new()),
    ]));
    instrument();
    Ok(Exporter(Some(provider)))
}

fn resource(service: &str) -> Resource {
    let detected = Resource::builder().build();
    match detected.get(&Key::new("service.name")) {
        Some(name) if !name.as_str().starts_with("unknown_service") => detected,
        _ => Resource::builder().with_service_name(service.to_owned()).build(),
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.0.as_ref().map(SdkTracerProvider::shutdown) {
            tracing::warn!("Cannot export the last spans: {error}");
        }
    }
}
