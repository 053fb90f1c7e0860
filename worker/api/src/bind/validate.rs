//! Checks a hello by itself. Afterwards, its indices are in range and its names are fit for `.proto` files.

use crate::{
    ApiError, Hello,
    hello::{Kind, MessageShape, MethodShape, PROTOCOL, TypeShape, speaks},
    text::is_identifier,
};
use afdg_types::{AgentRef, limits::TYPE_VERSIONS_MAX};
use std::collections::BTreeSet;

struct Validator<'a> {
    hello: &'a Hello,
    findings: Vec<String>,
}

pub(crate) fn validate(hello: &Hello) -> Result<(), ApiError> {
    if !speaks(hello.protocol) {
        return Err(ApiError::new(format!(
            "the SDK {:?} speaks version {} of the worker protocol, but this program speaks version {PROTOCOL}; install the \
             same release of both",
            hello.sdk, hello.protocol
        )));
    }
    let mut validator = Validator { hello, findings: Vec::new() };
    for (index, message) in hello.messages.iter().enumerate() {
        validator.message(index, message);
    }
    for shape in &hello.types {
        validator.agent_type(shape);
    }
    ApiError::check(validator.findings)
}

impl<'a> Validator<'a> {
    fn message(&mut self, index: usize, message: &MessageShape) {
        let subject = message.name.clone().unwrap_or_else(|| format!("message {index}"));
        let mut names = BTreeSet::new();
        for field in &message.fields {
            let subject = format!("the field '{}' of {subject}", field.name);
            if !names.insert(&field.name) {
                self.add(&subject, "it is declared twice; rename one");
            }
            let element = match &field.kind {
                Kind::Map(key, _) if !matches!(**key, Kind::String | Kind::Int) => {
                    self.add(&subject, "the keys of a map are strings or integers; use one of these");
                    continue;
                }
                Kind::List(item) | Kind::Map(_, item) => item,
                single => single,
            };
            match element {
                Kind::List(_) | Kind::Map(..) => {
                    self.add(
                        &subject,
                        "a list or a map can't contain another; wrap the inner one in a message",
                    );
                }
                Kind::Message(index) => drop(self.shape(&subject, *index)),
                _ => {}
            }
        }
    }

    fn agent_type(&mut self, shape: &TypeShape) {
        let name = &shape.name;
        if let Err(error) = AgentRef::new(name, "key") {
            self.add(name, &error.to_string());
        } else if shape.hosted && !name.contains('.') {
            self.add(name, &format!("the name has no package; write one such as \"shop.v1.{name}\""));
        }
        let mut names = BTreeSet::new();
        for method in &shape.methods {
            let subject = format!("{name}.{}", method.name);
            if !names.insert(&method.name) {
                self.add(&subject, "the method is declared twice; rename one");
            }
            self.method(&subject, method, shape.hosted);
        }
        if shape.hosted {
            self.versions(shape);
            let events = shape.events.as_ref().map(|events| &events.message);
            for index in shape.publishes.iter().chain(events) {
                self.named_shape(name, *index);
            }
        }
    }

    fn versions(&mut self, shape: &TypeShape) {
        let (name, version) = (&shape.name, shape.version);
        let versions = self.hello.types.iter().filter(|other| other.hosted && other.name == *name);
        if version == 0 {
            self.add(name, "the version is 0; count from 1");
        }
        if versions.clone().filter(|other| other.version == version).count() > 1 {
            self.add(
                name,
                &format!("version {version} is hosted twice; remove one, or give it another version"),
            );
        }
        if versions.count() > TYPE_VERSIONS_MAX {
            self.add(name, &format!("more than {TYPE_VERSIONS_MAX} versions are hosted; remove the oldest"));
        }
    }

    fn method(&mut self, subject: &str, method: &MethodShape, is_hosted: bool) {
        if !is_identifier(&method.name) {
            self.add(
                subject,
                "a method's name has ASCII letters, digits and '_', and begins with no digit; rename it",
            );
        }
        self.shape(subject, method.request);
        self.shape(subject, method.response);
        let name_of =
            |index: usize| self.hello.messages.get(index).and_then(|message| message.name.as_deref());
        let has_http_messages = [method.request, method.response].map(name_of)
            == [Some("afdg.HttpRequest"), Some("afdg.HttpResponse")];
        if method.http.is_some() && (!has_http_messages || method.streams || method.subscribe.is_some()) {
            self.add(subject, "an HTTP method takes an HttpRequest and returns an HttpResponse; it neither streams nor subscribes");
        }
        let Some(subscribe) = method.subscribe.as_ref().filter(|_| is_hosted) else { return };
        for (option, given, [one, other]) in [
            ("format", &subscribe.format, ["protobuf", "json"]),
            ("from", &subscribe.from, ["beginning", "end"]),
        ] {
            if let Some(given) = given.as_deref().filter(|given| ![one, other].contains(given)) {
                self.add(
                    subject,
                    &format!("the subscription's `{option}` is {given:?}; use {one:?} or {other:?}"),
                );
            }
        }
        if let (Some(request), Some(key)) = (self.named_shape(subject, method.request), &subscribe.key)
            && !request
                .fields
                .iter()
                .any(|field| field.name == *key && matches!(field.kind, Kind::String | Kind::Enum(_)))
        {
            self.add(
                subject,
                &format!("the subscription's key is {key:?}; name a string field of the request"),
            );
        }
    }

    /// Returns the message of a record or an event.
    fn named_shape(&mut self, subject: &str, index: usize) -> Option<&'a MessageShape> {
        let shape = self.shape(subject, index)?;
        match &shape.name {
            None => self.add(subject, "the message of a record or an event has no name; give it one"),
            Some(name) if !name.split('.').all(is_identifier) => self.add(
                subject,
                &format!("{name:?} can't be the name of a record or an event; use one such as \"shop.v1.OrderPlaced\""),
            ),
            Some(_) => {}
        }
        Some(shape)
    }

    fn shape(&mut self, subject: &str, index: usize) -> Option<&'a MessageShape> {
        let shape = self.hello.messages.get(index);
        if shape.is_none() {
            self.add(subject, &format!("the hello lacks message {index}; report this defect of the SDK"));
        }
        shape
    }

    fn add(&mut self, subject: &str, problem: &str) {
        self.findings.push(format!("{subject}: {problem}"));
    }
}
