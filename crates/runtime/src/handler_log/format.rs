//! Adds the agent, the method and the message's id to the lines of handlers.

use super::{
    ReleaseName,
    scope::{HandlerScope, with_scope_of},
};
use serde_json::Value;
use std::fmt;
use tracing::{Event, Subscriber};
use tracing_subscriber::{
    fmt::{
        FmtContext, FormatEvent, FormatFields,
        format::{Format, Full, Json, Writer},
    },
    registry::LookupSpan,
};

/// One of the formats of `tracing_subscriber`, extended for handlers' lines.
pub(super) struct LineFormat<F> {
    others: Format<F>,
    /// Without colours, whose codes would be escaped.
    handlers: Format<F>,
    /// Writes a handler's line, given the output of `handlers` without its line break.
    finish: fn(&mut Writer<'_>, &str, &HandlerScope) -> fmt::Result,
}

impl LineFormat<Full> {
    pub(super) fn text(has_colours: bool) -> Self {
        let plain = tracing_subscriber::fmt::format();
        Self { others: plain.clone().with_ansi(has_colours), handlers: plain, finish: finish_text }
    }
}

impl LineFormat<Json> {
    pub(super) fn json() -> Self {
        let json = tracing_subscriber::fmt::format().json();
        Self { others: json.clone(), handlers: json, finish: finish_json }
    }
}

impl<S, N, F> FormatEvent<S, N> for LineFormat<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    Format<F>: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let written = with_scope_of(event.metadata(), |scope| -> fmt::Result {
            let mut line = String::new();
            self.handlers.format_event(context, Writer::new(&mut line), event)?;
            (self.finish)(&mut writer, line.strip_suffix('\n').unwrap_or(&line), scope)
        });
        written.unwrap_or_else(|| self.others.format_event(context, writer, event))
    }
}

/// Escapes the line, so that users' text can't forge another one.
fn finish_text(writer: &mut Writer<'_>, line: &str, scope: &HandlerScope) -> fmt::Result {
    for character in line.chars() {
        // The separators of lines and paragraphs, and the characters that change the direction of text.
        if character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            write!(writer, "{}", character.escape_default())?;
        } else {
            writer.write_char(character)?;
        }
    }
    let (agent, method) = (scope.agent().as_str(), scope.method().escape_debug());
    write!(writer, " agent={agent:?} method={method} message_id={}", scope.message_id())?;
    if let Some(ReleaseName { app, number }) = scope.release() {
        write!(writer, " app={app} release={number}")?;
    }
    writeln!(writer)
}

/// Adds the names beside `fields`, where they can't collide with the event's own.
fn finish_json(writer: &mut Writer<'_>, line: &str, scope: &HandlerScope) -> fmt::Result {
    let members = line.strip_suffix('}').ok_or(fmt::Error)?;
    let (agent, method) = (Value::from(scope.agent().as_str()), Value::from(scope.method()));
    write!(writer, r#"{members},"agent":{agent},"method":{method},"message_id":"{}""#, scope.message_id())?;
    if let Some(ReleaseName { app, number }) = scope.release() {
        write!(writer, r#","app":{},"release":{number}"#, Value::from(&**app))?;
    }
    writeln!(writer, "}}")
}
