//! Explains a failed request, and names the variables that can fix it.
//!
//! The body of an S3 error may repeat the request with its session token, and the query of a request for credentials
//! contains a token. So a failure keeps only the error's code and message, and the URL without its query.

use crate::Error;
use http::{HeaderMap, StatusCode};
use std::{error::Error as StdError, fmt, iter::successors};

/// Longest part of a store's message that is shown.
const MESSAGE_CHARS_MAX: usize = 300;

#[derive(Debug)]
pub(crate) struct Failure {
    /// The method and the URL.
    pub(super) request: String,
    pub(super) cause: Cause,
    pub(super) advice: String,
}

#[derive(Debug)]
pub(super) enum Cause {
    Refused(Refusal),
    NoResponse(String),
}

/// A response with an error.
#[derive(Debug)]
pub(super) struct Refusal {
    pub status: StatusCode,
    /// S3's name of the error. Empty if the response has none.
    pub code: String,
    message: String,
    /// The bucket's region, if the response names it.
    region: Option<String>,
}

impl Failure {
    /// Returns the failed request that has caused `error`.
    pub fn of(error: &Error) -> Option<&Self> {
        let Error::Store(error) = error else { return None };
        Self::below(error)
    }

    pub fn below(error: &object_store::Error) -> Option<&Self> {
        successors(error.source(), |&cause| cause.source()).find_map(|cause| cause.downcast_ref())
    }

    /// Returns the status of the response, if there was one.
    pub fn status(&self) -> Option<u16> {
        let Cause::Refused(refusal) = &self.cause else { return None };
        Some(refusal.status.as_u16())
    }

    /// Returns `true` if the store may have refused the request because of a header that it does not know. Stores have
    /// no common code for that, and some leave such a header out of the signature.
    pub fn may_refuse_a_header(&self) -> bool {
        let Cause::Refused(Refusal { status, code, .. }) = &self.cause else { return false };
        let is_damage = code == "BadDigest" || code.ends_with("Mismatch");
        code == "SignatureDoesNotMatch" || (matches!(status.as_u16(), 400 | 501) && !is_damage)
    }

    /// Returns `true` if a policy or a lock forbids this request, while others may succeed.
    pub fn is_denial(&self) -> bool {
        let Cause::Refused(refusal) = &self.cause else { return false };
        refusal.is_about_a_lock()
            || (refusal.status == StatusCode::FORBIDDEN && refusal.wrong_variables().is_none())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Cause::NoResponse(why) => write!(f, "{} failed: {why}", self.request)?,
            Cause::Refused(Refusal { status, code, message, .. }) => {
                let code = if code.is_empty() { status.canonical_reason().unwrap_or_default() } else { code };
                write!(f, "{} was answered with {} {code}", self.request, status.as_u16())?;
                if !message.is_empty() {
                    write!(f, " ({message})")?;
                }
            }
        }
        if self.advice.is_empty() { Ok(()) } else { write!(f, "; {}", self.advice) }
    }
}

impl StdError for Failure {}

impl Refusal {
    /// Reads a response. Hides `secrets`, in case the store's message repeats one.
    pub fn new(status: StatusCode, headers: &HeaderMap, body: &str, secrets: &[String]) -> Self {
        let element = |name: &str| {
            let text = body.split_once(&format!("<{name}>"))?.1.split_once('<')?.0;
            let text = secrets.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "(hidden)"));
            let words: Vec<_> = text.split_whitespace().collect();
            Some(words.join(" ").chars().take(MESSAGE_CHARS_MAX).collect::<String>())
        };
        let region = headers.get("x-amz-bucket-region").and_then(|region| region.to_str().ok());
        Self {
            status,
            code: element("Code").unwrap_or_default(),
            message: element("Message").unwrap_or_default(),
            region: element("Region").or(region.map(str::to_owned)),
        }
    }

    /// Returns what the user can do. `route` names the variables that decide where requests go.
    pub fn advice(&self, route: &str) -> String {
        if let Some(variables) = self.wrong_variables() {
            return format!("check {variables}");
        }
        match (self.status.as_u16(), self.code.as_str()) {
            (301 | 307, _)
            | (_, "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException" | "InvalidRegion") => {
                format!("set AWS_REGION to {}", self.region.as_deref().unwrap_or("the bucket's region"))
            }
            (_, "NoSuchBucket" | "InvalidBucketName") => format!("check the location's bucket, and {route}"),
            _ if self.is_about_a_lock() => String::new(),
            (401 | 403, _) => {
                "check the permissions of AWS_ACCESS_KEY_ID or of the machine's role".to_owned()
            }
            (300..400 | 404 | 405 | 407 | 502, _) | (400, "") => format!("check {route}"),
            _ => String::new(),
        }
    }

    fn wrong_variables(&self) -> Option<&'static str> {
        match self.code.as_str() {
            "InvalidAccessKeyId" => Some("AWS_ACCESS_KEY_ID, and AWS_SESSION_TOKEN if the key is temporary"),
            "SignatureDoesNotMatch" => Some("AWS_SECRET_ACCESS_KEY and AWS_REGION"),
            "ExpiredToken" | "InvalidToken" | "InvalidTokenId" => Some("AWS_SESSION_TOKEN"),
            "RequestTimeTooSkewed" => Some("this machine's clock"),
            _ => None,
        }
    }

    /// Stores refuse the deletion of a locked object with various statuses and codes.
    fn is_about_a_lock(&self) -> bool {
        let text = format!("{} {}", self.code, self.message).to_lowercase();
        ["objectlock", "object lock", "locked", "retention", "worm", "legal hold"]
            .iter()
            .any(|word| text.contains(word))
    }
}
