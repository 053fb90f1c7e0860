//! Writes errors as the Connect protocol defines them.

use super::{JSON, media, response};
use crate::{access::Who, grpc::grid::message_of};
use afdg_proto::status::{of_grid_error, to_call_error};
use afdg_types::{CallError, GridError, Retry};
use data_encoding::BASE64_NOPAD;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use serde_json::{Value, json};
use std::time::Duration;
use tonic::{Code, Status, body::Body};
use tonic_types::StatusExt;

/// Connect's name and HTTP status of each gRPC code, from the code 1 on.
pub(super) const CODES: [(&str, u16); 16] = [
    ("canceled", 499),
    ("unknown", 500),
    ("invalid_argument", 400),
    ("deadline_exceeded", 504),
    ("not_found", 404),
    ("already_exists", 409),
    ("permission_denied", 403),
    ("resource_exhausted", 429),
    ("failed_precondition", 400),
    ("aborted", 409),
    ("out_of_range", 400),
    ("unimplemented", 501),
    ("internal", 500),
    ("unavailable", 503),
    ("data_loss", 500),
    ("unauthenticated", 401),
];
const ERROR_INFO: &str = "google.rpc.ErrorInfo";

/// The error of a request.
#[derive(Debug)]
pub(super) struct Failure {
    status: Status,
    /// Replaces the HTTP status of the code. Connect clients take the code from the body.
    http: Option<StatusCode>,
    header: Option<(HeaderName, &'static str)>,
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self { status, http: None, header: None }
    }
}

impl From<GridError> for Failure {
    fn from(error: GridError) -> Self {
        of_grid_error(&error).into()
    }
}

impl Failure {
    /// Returns a failure for which HTTP has a more exact status than Connect.
    pub(super) fn with_http(error: impl Into<Self>, http: StatusCode) -> Self {
        Self { http: Some(http), ..error.into() }
    }

    /// Returns the failure for a compression that the port lacks. Connect prescribes the code `unimplemented`.
    pub(super) fn of_encoding(field: &str) -> Self {
        let error = GridError::malformed(field, format!("{field} is 'gzip', 'identity' or absent"));
        let details = of_grid_error(&error).get_error_details();
        Self::from(Status::with_error_details(Code::Unimplemented, error.message, details))
            .with_header(header::ACCEPT_ENCODING, "gzip")
    }

    pub(super) fn screened_for(self, who: &Who) -> Self {
        Self { status: who.screen(self.status), ..self }
    }

    pub(super) fn with_header(self, name: HeaderName, value: &'static str) -> Self {
        Self { header: Some((name, value)), ..self }
    }

    /// Returns `true` if the client uses the wrong protocol for the path, and so may not understand a stream.
    pub(super) fn is_of_protocol(&self) -> bool {
        matches!(self.http, Some(StatusCode::METHOD_NOT_ALLOWED | StatusCode::UNSUPPORTED_MEDIA_TYPE))
    }

    /// Returns `true` if the same request may succeed later.
    pub(super) fn is_transient(&self) -> bool {
        match to_call_error(&self.status) {
            CallError::Grid(error) => error.retry() != Retry::Never,
            CallError::Agent(error) => self.status.code() == Code::Unavailable && !error.is_final(),
        }
    }

    pub(super) fn retry_after(&self) -> Option<Duration> {
        self.status.get_details_retry_info()?.retry_delay
    }

    /// Returns Connect's `Error`, in one line. The first detail is the `ErrorInfo`, with a readable copy in `debug`.
    pub(super) fn to_json(&self) -> String {
        let mut details = Vec::new();
        for any in message_of(&self.status).details {
            let name = any.type_url.rsplit('/').next().unwrap_or_default();
            let mut detail = json!({ "type": name, "value": BASE64_NOPAD.encode(&any.value) });
            if name == ERROR_INFO
                && let Some(info) = self.status.get_details_error_info()
            {
                detail["debug"] =
                    json!({ "reason": info.reason, "domain": info.domain, "metadata": info.metadata });
                details.insert(0, detail);
            } else {
                details.push(detail);
            }
        }
        // Formatted by hand, so that the message precedes the details.
        let (message, details) = (Value::from(self.status.message()), Value::from(details));
        format!(r#"{{"code":"{}","message":{message},"details":{details}}}"#, self.code().0)
    }

    /// `request` has the headers of the request.
    pub(super) fn into_response(mut self, request: &HeaderMap) -> Response<Body> {
        // Other clients expect the status of RFC 9110, and would repeat their request after a 501.
        if self.header.as_ref().is_some_and(|(name, _)| name == header::ACCEPT_ENCODING)
            && !media::is_connect(request)
        {
            self.http = Some(StatusCode::UNSUPPORTED_MEDIA_TYPE);
        }
        let mut response = response(JSON, self.to_json().into());
        let of_code = StatusCode::from_u16(self.code().1).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        *response.status_mut() = self.http.unwrap_or(of_code);
        let headers = response.headers_mut();
        if let Some(wait) = self.retry_after() {
            let seconds = u64::try_from(wait.as_millis().div_ceil(1_000)).unwrap_or(u64::MAX);
            headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        if self.status.code() == Code::Unauthenticated {
            // As in RFC 6750, section 3.1.
            let has_token = request.contains_key(header::AUTHORIZATION);
            let challenge = if has_token { r#"Bearer error="invalid_token""# } else { "Bearer" };
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        }
        if let Some((name, value)) = self.header {
            headers.insert(name, HeaderValue::from_static(value));
        }
        // The id of the message, if it has one.
        headers.extend(self.status.metadata().clone().into_headers());
        response
    }

    fn code(&self) -> (&'static str, u16) {
        let index = (self.status.code() as usize).checked_sub(1);
        index.and_then(|index| CODES.get(index).copied()).unwrap_or(("unknown", 500))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::Reason;
    use prost::Message;

    #[test]
    fn the_codes_are_in_the_order_of_grpc() {
        for code in afdg_types::Code::ALL {
            let failure = Failure::from(Status::new(Code::from_i32(code as i32), ""));
            assert_eq!(failure.code().0, code.to_string().to_lowercase().replace("cancelled", "canceled"));
        }
    }

    #[test]
    fn an_error_has_its_reason_for_programs_and_for_people() {
        let failure = Failure::from(GridError::new(Reason::Overloaded, "a \"b\"\n").retry_after_ms(1_200));
        let json: Value = serde_json::from_str(&failure.to_json()).unwrap();
        assert_eq!(json["code"], "resource_exhausted");
        assert_eq!(json["message"], "a \"b\"\n");
        let first = &json["details"][0];
        assert_eq!(first["type"], ERROR_INFO);
        assert_eq!(first["debug"]["reason"], "OVERLOADED");
        let value = BASE64_NOPAD.decode(first["value"].as_str().unwrap().as_bytes()).unwrap();
        assert_eq!(tonic_types::pb::ErrorInfo::decode(value.as_slice()).unwrap().reason, "OVERLOADED");
        assert!(failure.is_transient());
        let response = failure.into_response(&HeaderMap::new());
        assert_eq!(response.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(response.headers()[header::RETRY_AFTER], "2");
    }
}
