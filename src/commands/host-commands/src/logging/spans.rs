//! Ends a log line with the fields of the request, reconciled key, session or Pod that it is about.
//!
//! Code opens such a span with `error_span!(target: "barque_span", parent: None, ..)`, so that it is
//! enabled at every level. Most spans log nothing, so their values are only copied until a line needs
//! them. `tracing-subscriber` would format them at once, and print them before the message, where
//! readers of the log expect the target.

use std::fmt;

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, format};
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::registry::LookupSpan;

/// The target of Barque's spans. Those of libraries are left to `tracing-subscriber`.
pub(super) const TARGET: &str = "barque_span";

/// The fields of one of Barque's spans.
#[derive(Default)]
struct Values(Vec<(&'static str, String)>);

impl Visit for Values {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.push((field.name(), value.to_owned()));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0.push((field.name(), format!("{value:?}")));
    }
}

/// Keeps the values of Barque's spans, and leaves other spans and all events to a `fmt` layer.
pub(super) struct Deferred<L>(pub L);

impl<S: Subscriber + for<'a> LookupSpan<'a>, L: Layer<S>> Layer<S> for Deferred<L> {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        if attributes.metadata().target() != TARGET {
            self.0.on_new_span(attributes, id, context);
        } else if let Some(span) = context.span(id) {
            let mut values = Values::default();
            attributes.record(&mut values);
            span.extensions_mut().insert(values);
        }
    }

    fn on_record(&self, id: &Id, record: &Record<'_>, context: Context<'_, S>) {
        if let Some(span) = context.span(id)
            && let Some(values) = span.extensions_mut().get_mut::<Values>()
        {
            record.record(values);
            return;
        }
        self.0.on_record(id, record, context);
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        self.0.on_event(event, context);
    }
}

/// The format of a line: that of `tracing-subscriber`, with the span's fields after the event's own.
#[derive(Clone, Copy)]
pub(super) enum Line {
    Text,
    Json,
}

impl<S, N> FormatEvent<S, N> for Line
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        // Barque's spans have no parent. The JSON format lists the current spans, whatever the event's parent is.
        let scope = match self {
            Self::Text => context.event_scope(),
            Self::Json => context.lookup_current().map(|span| span.scope()),
        };
        let root = scope.and_then(|scope| scope.from_root().next());
        let Some(span) = root.filter(|span| span.metadata().target() == TARGET) else {
            return match self {
                Self::Text => format().format_event(context, writer, event),
                Self::Json => format().json().format_event(context, writer, event),
            };
        };
        let own = event.metadata().fields();
        let mut added = span.extensions().get::<Values>().map_or_else(Vec::new, |values| values.0.clone());
        added.retain(|(name, _)| own.field(*name).is_none());
        let mut line = String::new();
        match self {
            Self::Text => {
                format().format_event(context, Writer::new(&mut line), event)?;
                write_text(&mut writer, &line, span.name(), &added)
            }
            Self::Json => {
                let json = format().json().with_current_span(false).with_span_list(false);
                json.format_event(context, Writer::new(&mut line), event)?;
                write_json(&mut writer, &line, &added)
            }
        }
    }
}

/// Writes `TIME LEVEL span: target: message` without the span's name, and with the added fields.
fn write_text(writer: &mut Writer<'_>, line: &str, span: &str, added: &[(&str, String)]) -> fmt::Result {
    let line = line.strip_suffix('\n').unwrap_or(line);
    let (start, rest) = line.split_once(format!("{span}:").as_str()).unwrap_or((line, ""));
    write!(writer, "{start}{}", rest.trim_start())?;
    for (name, value) in added {
        write!(writer, " {name}={value:?}")?;
    }
    writer.write_char('\n')
}

/// Writes a line with the added fields at the end of its `fields`, which only `target` follows.
fn write_json(writer: &mut Writer<'_>, line: &str, added: &[(&str, String)]) -> fmt::Result {
    let Some(end) = line.rfind(r#"},"target":"#) else { return writer.write_str(line) };
    let (start, rest) = line.split_at(end);
    writer.write_str(start)?;
    let mut separator = if start.ends_with('{') { "" } else { "," };
    for (name, value) in added {
        write!(writer, r#"{separator}"{name}":{}"#, serde_json::Value::from(value.as_str()))?;
        separator = ",";
    }
    writer.write_str(rest)
}
