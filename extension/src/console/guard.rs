//! Protects the grid from other web sites that are open in the same browser.
//!
//! Such a site can send requests to a loopback address, and the browser adds the user's certificate to them.

use super::{JSON, error};
use afdg_types::Reason;
use http::{HeaderMap, HeaderValue, Method, request::Parts, uri::Authority};
use std::net::IpAddr;
use tonic::Status;

const POLICIES: [(&str, &str); 6] = [
    // Trusted types without a policy make the browser refuse `innerHTML` and the like, so data can't become markup.
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    // Keeps agents' data off the browser's disk, and the files in step with the server.
    ("cache-control", "no-store"),
];

pub(super) fn add_policies(headers: &mut HeaderMap) {
    for (name, value) in POLICIES {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

/// Refuses unknown host names. A site could otherwise point its own name at this server (DNS rebinding).
pub(super) fn check_host(head: &Parts, allowed: &[String]) -> Result<(), Status> {
    let authority = authority(head).and_then(|text| text.parse::<Authority>().ok());
    let host = authority.as_ref().map_or("", Authority::host);
    let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let mut names = allowed.iter().map(String::as_str).chain(["localhost"]);
    if is_address || names.any(|name| name.eq_ignore_ascii_case(host)) {
        return Ok(());
    }
    let text = format!(
        "the console is not served under the name '{host}': use 'localhost' or an IP address, or add the name to \
         the extension's setting 'console_hosts'"
    );
    Err(error(Reason::AccessDenied, text))
}

/// Refuses requests of other sites' pages (cross-site request forgery).
pub(super) fn check_sender(head: &Parts) -> Result<(), Status> {
    // Browsers send `sec-fetch-site` only with TLS or to a loopback address. A proxy may have changed the host, so
    // that header takes precedence.
    let is_own_page = match (header(head, "sec-fetch-site"), header(head, "origin")) {
        (Some(site), _) => site == "same-origin",
        (None, Some(origin)) => {
            origin.split_once("://").is_some_and(|(_, host)| Some(host) == authority(head))
        }
        (None, None) => true,
    };
    // For this content type, another site needs the consent of a CORS preflight, which is refused here too.
    if is_own_page && head.method == Method::POST && header(head, "content-type") == Some(JSON) {
        return Ok(());
    }
    Err(error(Reason::AccessDenied, format!("the console accepts only POSTs of {JSON} from its own page")))
}

fn authority(head: &Parts) -> Option<&str> {
    head.uri.authority().map(Authority::as_str).or_else(|| header(head, "host"))
}

fn header<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    head.headers.get(name).map(|value| value.to_str().unwrap_or_default())
}
