//! Joins spans to the traces of other processes, with OpenTelemetry's global propagator.

use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry::Context;
use opentelemetry::global::get_text_map_propagator;
use opentelemetry::propagation::{Extractor, Injector};
use opentelemetry::trace::TraceContextExt;
use tracing::{Span, debug};
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// Makes the span of an attempt the parent of the server's span. If a filter disables it, the
/// current span of the application takes its place. Without either, the headers stay as they are.
pub(super) fn inject(attempt: &Span, headers: &mut HeaderMap) {
    let mut context = attempt.context();
    if !has_span(&context) {
        context = Context::current();
    }

    if has_span(&context) {
        get_text_map_propagator(|propagator| {
            propagator.inject_context(&context, &mut Headers(&mut *headers));
        });
    }
}

fn has_span(context: &Context) -> bool {
    context.span().span_context().is_valid()
}

/// Makes the caller's span the parent of the span of a served request.
#[cfg(feature = "tower")]
pub(super) fn set_parent(server: &Span, headers: &HeaderMap) {
    // Fails only if the span is not exported.
    let _ = server.set_parent(get_text_map_propagator(|propagator| {
        propagator.extract(&Headers(headers))
    }));
}

struct Headers<H>(H);

impl Injector for Headers<&mut HeaderMap> {
    fn set(&mut self, key: &str, value: String) {
        match (
            HeaderName::try_from(key),
            HeaderValue::from_bytes(value.as_bytes()),
        ) {
            (Ok(name), Ok(value)) if value.is_empty() => drop(self.0.remove(name)),
            (Ok(name), Ok(value)) => drop(self.0.insert(name, value)),
            _ => debug!(
                key,
                "the trace propagator produced an invalid header; leaving it out"
            ),
        }
    }
}

impl Extractor for Headers<&HeaderMap> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.to_str().ok()
    }

    fn get_all(&self, key: &str) -> Option<Vec<&str>> {
        let values = self
            .0
            .get_all(key)
            .iter()
            .filter_map(|value| value.to_str().ok());
        self.0.contains_key(key).then(|| values.collect())
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(HeaderName::as_str).collect()
    }
}
