//! Decides which events are printed, and copies handlers' lines to their node's log.

use super::scope::{may_be_handlers, with_scope_of};
use std::fmt;
use tracing::{
    Event, Level, Metadata,
    level_filters::LevelFilter,
    span::{Attributes, Id, Record},
    subscriber::Interest,
};
use tracing_subscriber::{
    EnvFilter, Layer, Registry,
    filter::{ParseError, Targets},
    fmt::{
        FormatFields,
        format::{DefaultFields, Writer},
    },
    layer::Context,
};

/// Beginning of the directive that replaces a filter's default level for handlers' lines.
const HANDLERS_DIRECTIVE: &str = "afdg_handlers=";
/// The most verbose level that a node keeps, whatever the filter prints.
const KEPT_LEVEL: Level = Level::INFO;
/// Maximum length of the text of a line that a node keeps, without the ellipsis.
pub(super) const TEXT_BYTES_MAX: usize = 1_024;

/// An [`EnvFilter`] that also knows handlers' lines.
pub(super) struct LineFilter {
    printed: EnvFilter,
    /// Replaces `printed` for handlers' lines, if the filter has [`HANDLERS_DIRECTIVE`].
    handlers: Option<Targets>,
}

impl LineFilter {
    pub(super) fn parse(filter: &str) -> Result<Self, ParseError> {
        let printed = EnvFilter::try_new(filter)?;
        let directives = || filter.split(',').map(str::trim);
        let level = directives().rev().find_map(|directive| directive.strip_prefix(HANDLERS_DIRECTIVE));
        let handlers = level.and_then(|level| level.parse::<LevelFilter>().ok()).map(|level| {
            // Directives that name a target still apply.
            let targets = directives().filter_map(|directive| directive.parse::<Targets>().ok()).flatten();
            targets.collect::<Targets>().with_default(level)
        });
        Ok(Self { printed, handlers })
    }

    /// Returns `true` if a handler's line is needed even if `printed` rejects it.
    fn needs_line(&self, event: &Metadata<'_>) -> bool {
        *event.level() <= KEPT_LEVEL || self.handlers_directive_prints(event) == Some(true)
    }

    /// Returns `None` if the filter has no [`HANDLERS_DIRECTIVE`].
    fn handlers_directive_prints(&self, event: &Metadata<'_>) -> Option<bool> {
        self.handlers.as_ref().map(|handlers| handlers.would_enable(event.target(), event.level()))
    }
}

impl Layer<Registry> for LineFilter {
    /// `tracing` caches the answer. The grid's own events keep their interest, so those that are disabled stay free.
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        let interest = Layer::<Registry>::register_callsite(&self.printed, metadata);
        if interest.is_never() && may_be_handlers(metadata) && self.needs_line(metadata) {
            return Interest::sometimes();
        }
        interest
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        // `printed` takes the handlers' directive for that of a crate, so its hint includes their level.
        self.printed.max_level_hint().map(|hint| hint.max(LevelFilter::from_level(KEPT_LEVEL)))
    }

    fn enabled(&self, metadata: &Metadata<'_>, context: Context<'_, Registry>) -> bool {
        self.printed.enabled(metadata, context)
            || with_scope_of(metadata, |_| self.needs_line(metadata)) == Some(true)
    }

    /// Keeps a handler's line here, because `on_event` sees only the events that are printed.
    fn event_enabled(&self, event: &Event<'_>, context: Context<'_, Registry>) -> bool {
        let metadata = event.metadata();
        let is_printed = with_scope_of(metadata, |scope| {
            if scope.is_replaying() {
                return false;
            }
            if *metadata.level() <= KEPT_LEVEL {
                scope.keep(*metadata.level(), text_of(event));
            }
            self.handlers_directive_prints(metadata)
                .unwrap_or_else(|| self.printed.enabled(metadata, context))
        });
        is_printed.unwrap_or(true)
    }

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, Registry>) {
        self.printed.on_new_span(attributes, id, context);
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, Registry>) {
        self.printed.on_record(id, values, context);
    }

    fn on_enter(&self, id: &Id, context: Context<'_, Registry>) {
        self.printed.on_enter(id, context);
    }

    fn on_exit(&self, id: &Id, context: Context<'_, Registry>) {
        self.printed.on_exit(id, context);
    }

    fn on_close(&self, id: Id, context: Context<'_, Registry>) {
        self.printed.on_close(id, context);
    }
}

/// Returns an event's message and fields, truncated to [`TEXT_BYTES_MAX`].
fn text_of(event: &Event<'_>) -> String {
    let mut text = Truncating::default();
    // If a value fails to format itself, the text before it is still useful.
    let _ = DefaultFields::new().format_fields(Writer::new(&mut text), event);
    text.text
}

/// Returns a text, truncated to [`TEXT_BYTES_MAX`].
pub(super) fn truncated(whole: &str) -> String {
    let mut text = Truncating::default();
    let _ = fmt::Write::write_str(&mut text, whole);
    text.text
}

#[derive(Default)]
struct Truncating {
    text: String,
    is_full: bool,
}

impl fmt::Write for Truncating {
    fn write_str(&mut self, more: &str) -> fmt::Result {
        if self.is_full {
            return Ok(());
        }
        let room = more.len().min(TEXT_BYTES_MAX - self.text.len());
        let end = (0..=room).rfind(|end| more.is_char_boundary(*end)).unwrap_or(0);
        self.text.push_str(&more[..end]);
        if end < more.len() {
            self.is_full = true;
            self.text.push('…');
        }
        Ok(())
    }
}
