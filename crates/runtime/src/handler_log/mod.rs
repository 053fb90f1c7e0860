//! The lines that handlers log with `tracing`.
//!
//! A [`HandlerScope`] names the message whose handler a thread is polling. The subscriber of
//! [`init_tracing`](crate::process::init_tracing) adds these names to each line, and copies the line to the node's
//! [`HandlerLog`]. A turn needs no span, so a handler that logs nothing pays almost nothing. Other subscribers get the
//! events unchanged.

mod filter;
mod format;
mod ring;
mod scope;

pub use ring::{HandlerLine, HandlerLog, Handling, ReleaseLog, ReleaseName};
pub use scope::{HandlerScope, set_replaying};

use filter::LineFilter;
use format::LineFormat;
use tracing::Dispatch;
use tracing_subscriber::{
    fmt::{self, MakeWriter},
    prelude::*,
};

/// The format of a process's log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Style {
    Text { has_colours: bool },
    Json,
}

/// Returns the subscriber of a process. Fails if the filter is invalid.
pub(crate) fn subscriber<W>(filter: &str, style: Style, writer: W) -> Result<Dispatch, String>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let filter =
        LineFilter::parse(filter).map_err(|error| format!("the log filter '{filter}' is wrong: {error}"))?;
    let registry = tracing_subscriber::registry().with(filter);
    Ok(match style {
        Style::Json => {
            let layer = fmt::layer().json().event_format(LineFormat::json());
            Dispatch::new(registry.with(layer.with_writer(writer)))
        }
        Style::Text { has_colours } => {
            // The format adds the colours. The layer would also add them to the fields of a handler's spans.
            let layer = fmt::layer().with_ansi(false).event_format(LineFormat::text(has_colours));
            Dispatch::new(registry.with(layer.with_writer(writer)))
        }
    })
}

#[cfg(test)]
mod tests;
