//! Converts messages from and to JSON: small ones at once, large ones outside the threads that serve clients.

use super::{
    body::{Content, too_large},
    failure::Failure,
    media::Format,
};
use crate::{
    config::{HTTP_CONVERSIONS_MAX, HTTP_INLINE_BYTES_MAX},
    memory::holding,
    request_json,
    response_json::{self, JSON_BYTES_MAX, Names},
};
use afdg_plain_json::{Dialect, Form};
use afdg_runtime::{Blocking, blocking};
use afdg_types::{GridError, Reason, limits::MESSAGE_BYTES_MAX};
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(super) struct Converter {
    permits: Arc<Semaphore>,
    threads: Arc<dyn Blocking>,
}

impl Converter {
    pub(super) fn new(threads: Arc<dyn Blocking>) -> Self {
        Self { permits: Arc::new(Semaphore::new(HTTP_CONVERSIONS_MAX)), threads }
    }

    /// Returns a request in the binary format. It keeps the content's reservation.
    pub(super) async fn request(
        &self,
        form: &Form,
        (format, dialect): (Format, Dialect),
        content: Content,
    ) -> Result<Bytes, Failure> {
        let encoded = match format {
            Format::Proto => holding(content.bytes.into(), content.reservation),
            Format::Json => {
                let (form, bytes) = (form.clone(), content.bytes.len());
                let convert = move || {
                    let encoded = from_json(&form, dialect, content.json_object()?);
                    encoded.map(|encoded| holding(encoded, content.reservation))
                };
                self.run(bytes, convert).await??
            }
        };
        if encoded.len() > MESSAGE_BYTES_MAX { Err(too_large(MESSAGE_BYTES_MAX)) } else { Ok(encoded) }
    }

    /// Returns the response to a message that has taken effect.
    pub(super) async fn response(
        &self,
        form: &Form,
        (format, dialect): (Format, Dialect),
        encoded: Bytes,
    ) -> Result<Bytes, GridError> {
        if format == Format::Proto {
            return Ok(encoded);
        }
        let form = form.clone();
        let json = self.run(encoded.len(), move || to_json(&form, dialect, encoded)).await?;
        json.map_err(|problem| not_json(&problem))
    }

    /// Runs `work` on a thread, once a permit is free.
    pub(super) async fn on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, GridError> {
        // Boxed, so that the futures of small requests stay small.
        Box::pin(async { self.with_permit(self.permit().await?, work).await }).await
    }

    pub(super) async fn permit(&self) -> Result<OwnedSemaphorePermit, GridError> {
        Arc::clone(&self.permits).acquire_owned().await.map_err(internal)
    }

    pub(super) async fn with_permit<T: Send + 'static>(
        &self,
        permit: OwnedSemaphorePermit,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, GridError> {
        let done = blocking(&self.threads, move || {
            // The work continues if the request is cancelled, and so must the permit.
            let _permit = permit;
            work()
        });
        done.await.map_err(internal)
    }

    /// Runs `work`, whose input has `bytes`.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, GridError> {
        if bytes <= HTTP_INLINE_BYTES_MAX { Ok(work()) } else { self.on_thread(work).await }
    }
}

pub(super) fn from_json(form: &Form, dialect: Dialect, json: &str) -> Result<Bytes, GridError> {
    match request_json::encode(form, dialect, json) {
        Ok(encoded) => Ok(encoded.into()),
        Err(error) => {
            let text = format!("the request is not the JSON of a {}: {error}", form.descriptor().full_name());
            Err(GridError::malformed("request", text))
        }
    }
}

pub(super) fn to_json(form: &Form, dialect: Dialect, encoded: Bytes) -> Result<Bytes, String> {
    let json = response_json::decode(form.descriptor().clone(), encoded.clone(), Names::Canonical)?;
    let json = form.write(String::from_utf8(json).map_err(|error| error.to_string())?, &encoded, dialect);
    if json.len() > JSON_BYTES_MAX {
        return Err(format!("its JSON has more than {JSON_BYTES_MAX} bytes"));
    }
    Ok(json.into())
}

/// Returns the error for a response that [`to_json`] has refused.
pub(super) fn not_json(problem: &str) -> GridError {
    let text = format!(
        "the handler has succeeded, but its response can't be converted to JSON: {problem}; use the binary format"
    );
    GridError::new(Reason::Internal, text)
}

fn internal(cause: impl std::fmt::Display) -> GridError {
    GridError::new(Reason::Internal, format!("the conversion has failed: {cause}"))
}
