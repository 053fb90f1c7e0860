//! Reads the standard variables of OpenTelemetry
//! (<https://opentelemetry.io/docs/specs/otel/configuration/sdk-environment-variables/>).
//!
//! Platforms inject these variables into every process. So a value that can't be used causes a warning and never an
//! error, and AFDG's own settings win. Warnings don't repeat endpoints or headers, which may contain secrets.
//!
//! The OpenTelemetry crates read only `OTEL_EXPORTER_OTLP_COMPRESSION` for us. They lack the variables for certificates
//! and `OTEL_SDK_DISABLED`, don't decode attributes, lose the headers if the variable for traces is empty, allocate a
//! queue of any size, and ignore an unusable value without a warning.

use super::Collector;
use crate::Settings;
use afdg_runtime::read_text;
use percent_encoding::percent_decode_str;
use std::{fmt::Display, fs::File, ops::RangeInclusive, time::Duration};
use tonic::{
    metadata::{AsciiMetadataKey, AsciiMetadataValue},
    transport::{Certificate, Identity},
};

/// Spans that wait for their export. Further ones are dropped.
const QUEUE_SPANS_DEFAULT: usize = 8_192;
/// The queue's memory is allocated at the start.
const QUEUE_SPANS_MAX: u32 = 262_144;
const BATCH_SPANS_DEFAULT: usize = 512;
/// Longest time that a span waits for others to fill a batch.
const EXPORT_EVERY_DEFAULT: Duration = Duration::from_secs(1);
/// Timeout for connecting to the collector, and for one request.
const EXPORT_TIME_DEFAULT: Duration = Duration::from_secs(10);
/// The specification's endpoint. Used only if `OTEL_TRACES_EXPORTER` asks for an export.
const ENDPOINT_DEFAULT: &str = "http://localhost:4317";

/// The details of the export, which have no settings of AFDG.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ExportOptions {
    /// Attributes of the process. A later one replaces an earlier one of the same name.
    pub resource: Vec<(String, String)>,
    /// The values are marked as sensitive, so that `Debug` hides them.
    pub headers: Vec<(AsciiMetadataKey, AsciiMetadataValue)>,
    pub timeout: Duration,
    pub queue_spans: usize,
    pub batch_spans: usize,
    pub export_every: Duration,
    pub authority: Option<Variable>,
    pub client_certificate: Option<Variable>,
    pub client_key: Option<Variable>,
}

impl ExportOptions {
    /// Reads the certificates for a collector with TLS.
    pub fn certificates(&self) -> Result<(Option<Certificate>, Option<Identity>), String> {
        let read = |file: &Option<Variable>| {
            let Some(Variable { name, value }) = file else { return Ok(None) };
            File::open(value)
                .and_then(read_text)
                .map(Some)
                .map_err(|error| format!("the file in {name} can't be read: {error}"))
        };
        let identity = read(&self.client_certificate)?.zip(read(&self.client_key)?);
        Ok((
            read(&self.authority)?.map(Certificate::from_pem),
            identity.map(|(certificate, key)| Identity::from_pem(certificate, key)),
        ))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Variable {
    pub name: String,
    pub value: String,
}

impl Variable {
    pub fn source(&self) -> String {
        format!("environment {}", self.name)
    }

    fn is(&self, word: &str) -> bool {
        self.value.eq_ignore_ascii_case(word)
    }

    fn lists(&self, word: &str) -> bool {
        self.value.split(',').any(|one| one.trim().eq_ignore_ascii_case(word))
    }
}

/// Reads variables, and records the values and sources for `afdg config show`.
pub(super) struct Otel<'a, 'b> {
    pub settings: &'a mut Settings<'b>,
    pub warnings: Vec<String>,
}

impl Otel<'_, '_> {
    /// Returns the collector or `None`, and the variable that has decided it. For a server without its own endpoint.
    pub fn collector(&mut self) -> Option<(Option<Collector>, Variable)> {
        if let Some(switch) = self.switch() {
            return Some((None, switch));
        }
        let Some(endpoint) = self.of_exporter("ENDPOINT") else {
            let exporter = self.get("OTEL_TRACES_EXPORTER").filter(|exporter| exporter.lists("otlp"))?;
            return Some((ENDPOINT_DEFAULT.parse().ok(), exporter));
        };
        let scheme = match self.of_exporter("INSECURE") {
            _ if endpoint.value.contains("://") => "",
            Some(insecure) if self.parse_flag(&insecure) => "http://",
            _ => "https://",
        };
        let collector = format!("{scheme}{}", endpoint.value).parse();
        let collector =
            collector.map_err(|problem| self.warn(&endpoint, format!("{problem}; traces are off")));
        Some((collector.ok(), endpoint))
    }

    /// Warns of a variable that would turn traces off if the server had no endpoint of its own.
    pub fn ignore_switch(&mut self, setting: &str) {
        let known = self.warnings.len();
        if let Some(switch) = self.switch() {
            self.warnings.truncate(known);
            self.warn(
                &switch,
                format!("is ignored, because {setting} is set: traces are exported with OTLP over gRPC"),
            );
        }
    }

    /// Returns the sampler's ratio, whether it follows a client's decision, and the variable that has set the ratio.
    pub fn sampler(&mut self) -> Option<(f64, bool, Variable)> {
        let sampler = self.get("OTEL_TRACES_SAMPLER")?;
        let name = sampler.value.to_ascii_lowercase();
        let root = name.strip_prefix("parentbased_");
        let (ratio, source) = match (root.unwrap_or(&name), self.get("OTEL_TRACES_SAMPLER_ARG")) {
            ("always_on", _) | ("traceidratio", None) => (1.0, sampler),
            ("always_off", _) => (0.0, sampler),
            ("traceidratio", Some(argument)) => match argument.value.parse() {
                Ok(ratio) if (0.0..=1.0).contains(&ratio) => (ratio, argument),
                _ => {
                    self.warn(&argument, "is ignored: it must be between 0 and 1");
                    (1.0, sampler)
                }
            },
            _ => {
                let known = "always_on, always_off and traceidratio, each also after parentbased_";
                self.warn(&sampler, format!("is ignored: AFDG has {known}"));
                return None;
            }
        };
        Some((ratio, root.is_some(), source))
    }

    pub fn export_options(&mut self) -> ExportOptions {
        if let Some(propagators) = self.get("OTEL_PROPAGATORS").filter(|all| !all.lists("tracecontext")) {
            self.warn(&propagators, "is ignored: AFDG reads only the header traceparent");
        }
        let ms = |ms: u32| Duration::from_millis(ms.into());
        let timeout = self.number("timeout_ms", self.of_exporter("TIMEOUT"), 0..=u32::MAX);
        let every = self.number("export_every_ms", self.get("OTEL_BSP_SCHEDULE_DELAY"), 1..=u32::MAX);
        let queue = self.number("queue_spans", self.get("OTEL_BSP_MAX_QUEUE_SIZE"), 1..=QUEUE_SPANS_MAX);
        let batch =
            self.number("batch_spans", self.get("OTEL_BSP_MAX_EXPORT_BATCH_SIZE"), 1..=QUEUE_SPANS_MAX);
        let (client_certificate, client_key) = (self.file("CLIENT_CERTIFICATE"), self.file("CLIENT_KEY"));
        if let (Some(one), None) | (None, Some(one)) = (&client_certificate, &client_key) {
            self.warn(one, "is ignored: a client needs both a certificate and a key");
        }
        ExportOptions {
            resource: self.resource(),
            headers: self.headers(),
            // Zero means no limit.
            timeout: timeout
                .map_or(EXPORT_TIME_DEFAULT, |limit| ms(if limit == 0 { u32::MAX } else { limit })),
            queue_spans: queue.map_or(QUEUE_SPANS_DEFAULT, |spans| spans as usize),
            batch_spans: batch.map_or(BATCH_SPANS_DEFAULT, |spans| spans as usize),
            export_every: every.map_or(EXPORT_EVERY_DEFAULT, ms),
            authority: self.file("CERTIFICATE"),
            client_certificate,
            client_key,
        }
    }

    /// Returns the variable that turns the export off, or asks for one that AFDG lacks.
    fn switch(&mut self) -> Option<Variable> {
        if let Some(disabled) = self.get("OTEL_SDK_DISABLED").filter(|disabled| self.parse_flag(disabled)) {
            return Some(disabled);
        }
        if let Some(exporter) = self.get("OTEL_TRACES_EXPORTER").filter(|all| !all.lists("otlp")) {
            if exporter.lists("none") {
                return Some(exporter);
            } else if ["zipkin", "jaeger", "console", "logging", "otlp/stdout"]
                .iter()
                .any(|name| exporter.lists(name))
            {
                self.warn(&exporter, "names an exporter that AFDG lacks, so traces are off: use otlp");
                return Some(exporter);
            }
            self.warn(&exporter, "is ignored: it must be otlp or none");
        }
        let protocol = self.of_exporter("PROTOCOL").filter(|protocol| !protocol.is("grpc"))?;
        if protocol.value.to_ascii_lowercase().starts_with("http") {
            self.warn(
                &protocol,
                "asks for HTTP, so traces are off: use grpc, and the collector's port for it (4317)",
            );
            return Some(protocol);
        }
        self.warn(&protocol, "is ignored: it must be grpc");
        None
    }

    fn resource(&mut self) -> Vec<(String, String)> {
        let mut resource = Vec::new();
        if let Some(attributes) = self.get("OTEL_RESOURCE_ATTRIBUTES") {
            resource = self.pairs(&attributes, |name, value| Some((decoded(name), decoded(value))));
            self.note("resource_attributes", &attributes.value, &attributes);
        }
        if let Some(name) = self.get("OTEL_SERVICE_NAME") {
            self.note("service_name", &name.value, &name);
            resource.push(("service.name".to_owned(), name.value));
        }
        resource
    }

    fn headers(&mut self) -> Vec<(AsciiMetadataKey, AsciiMetadataValue)> {
        let Some(headers) = self.of_exporter("HEADERS") else { return Vec::new() };
        self.note("headers", "(hidden)", &headers);
        self.pairs(&headers, |name, value| {
            let mut value = AsciiMetadataValue::try_from(decoded(value).as_bytes()).ok()?;
            value.set_sensitive(true);
            Some((name.parse().ok()?, value))
        })
    }

    /// Parses `NAME=VALUE,NAME=VALUE`, and skips invalid entries.
    fn pairs<T>(&mut self, list: &Variable, parse: impl Fn(&str, &str) -> Option<T>) -> Vec<T> {
        let mut pairs = Vec::new();
        for (index, entry) in list.value.split(',').enumerate().filter(|(_, entry)| !entry.trim().is_empty())
        {
            let pair = entry.split_once('=').filter(|(name, _)| !name.trim().is_empty());
            match pair.and_then(|(name, value)| parse(name.trim(), value.trim())) {
                Some(pair) => pairs.push(pair),
                None => self.warn(
                    list,
                    format!("has an entry that is not NAME=VALUE: number {} is ignored", index + 1),
                ),
            }
        }
        pairs
    }

    fn number(&mut self, name: &str, variable: Option<Variable>, range: RangeInclusive<u32>) -> Option<u32> {
        let variable = variable?;
        let number = variable.value.parse().ok().filter(|number| range.contains(number));
        match number {
            Some(_) => self.note(name, &variable.value, &variable),
            None => self.warn(
                &variable,
                format!("is ignored: it must be a number from {} to {}", range.start(), range.end()),
            ),
        }
        number
    }

    fn file(&mut self, option: &str) -> Option<Variable> {
        self.of_exporter(option).inspect(|file| self.note(&option.to_ascii_lowercase(), &file.value, file))
    }

    fn parse_flag(&mut self, variable: &Variable) -> bool {
        if !variable.is("true") && !variable.is("false") {
            self.warn(variable, "is ignored: it must be true or false");
        }
        variable.is("true")
    }

    /// Returns an option of the exporter. The variable for traces overrides the one for all signals.
    fn of_exporter(&self, option: &str) -> Option<Variable> {
        ["TRACES_", ""].iter().find_map(|signal| self.get(&format!("OTEL_EXPORTER_OTLP_{signal}{option}")))
    }

    fn get(&self, name: &str) -> Option<Variable> {
        let value = self.settings.variable(name)?.trim().to_owned();
        (!value.is_empty()).then(|| Variable { name: name.to_owned(), value })
    }

    fn note(&mut self, name: &str, value: &str, variable: &Variable) {
        self.settings.note(&format!("otel.{name}"), value.to_owned(), variable.source());
    }

    fn warn(&mut self, variable: &Variable, problem: impl Display) {
        self.warnings.push(format!("{} {problem}", variable.name));
    }
}

/// Returns a text that is not validly percent-encoded, such as `50%`, as it is.
fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8().map_or_else(|_| text.to_owned(), String::from)
}
