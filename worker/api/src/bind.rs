//! Compares a hello with the `.proto` files, and collects all differences.
//!
//! The code may know less than a file: fewer fields, enum values, topics and indexes. So an older version of a type binds
//! to the file of a newer one.

mod messages;
mod notes;
mod options;
#[cfg(test)]
pub(crate) mod tests;
mod validate;

pub(crate) use validate::validate;

use crate::{
    ApiError, BoundMethod, Codec, Hello, HostedType, Protos, Strictness,
    codec::{Mismatch, Usage},
    hello::{MethodShape, TypeShape},
};
use afdg_agent::host::{MethodDescription, Reentrancy, SendRetry, TypeDescription};
use afdg_agent_build::reading::{AgentType, option};
use afdg_declarations::Declarations;
use prost_reflect::{MethodDescriptor, ServiceDescriptor};

const ADVICE_WITHOUT_FILE: &str =
    "run `afdg proto FILE` with the program's file, or name another folder with --proto";

/// The result of a binding. An error in it counts only if the program uses that entry.
#[derive(Clone, Debug)]
pub(crate) struct Bound {
    pub(crate) hosted: Vec<HostedType>,
    /// Follows [`Hello::methods`].
    pub(crate) methods: Vec<Result<BoundMethod, String>>,
    /// Follows [`Hello::messages`].
    pub(crate) messages: Vec<Result<Codec, String>>,
}

struct Binder<'a> {
    hello: &'a Hello,
    protos: &'a Protos,
    strictness: Strictness,
    /// The differences that fail the binding.
    findings: Vec<String>,
}

/// A type of the code, and the service with its name.
struct Pair<'a> {
    /// The position in [`Hello::types`].
    index: usize,
    shape: &'a TypeShape,
    service: ServiceDescriptor,
    options: &'a AgentType,
}

pub(crate) fn bind(hello: &Hello, protos: &Protos, strictness: Strictness) -> Result<Bound, ApiError> {
    validate(hello)?;
    let mut binder = Binder { hello, protos, strictness, findings: Vec::new() };
    let (mut hosted, mut methods) = (Vec::new(), Vec::new());
    for (index, shape) in hello.types.iter().enumerate() {
        match binder.pair(index, shape) {
            Ok(pair) => {
                methods.extend(shape.methods.iter().map(|method| binder.method(&pair, method)));
                hosted.extend(shape.hosted.then(|| binder.host(&pair)));
            }
            Err(advice) => methods.extend(shape.methods.iter().map(|_| Err(advice.clone()))),
        }
    }
    let messages = binder.messages(&methods);
    ApiError::check(binder.findings)?;
    let mut bound = Bound { hosted, methods, messages };
    notes::describe(hello, protos, &mut bound);
    Ok(bound)
}

impl<'a> Binder<'a> {
    fn pair(&mut self, index: usize, shape: &'a TypeShape) -> Result<Pair<'a>, String> {
        let (name, folder) = (&shape.name, self.protos.folder().display());
        let Some(service) = self.protos.pool().get_service_by_name(name) else {
            if !shape.hosted {
                return Err(format!(
                    "{name} can't be called, because no .proto file in {folder} has it; copy its file there"
                ));
            }
            let finding =
                format!("{name}: no .proto file in {folder} has this type; {}", ADVICE_WITHOUT_FILE);
            self.findings.push(finding.clone());
            return Err(finding);
        };
        let Some(options) = self.protos.agents().agent_type(name) else {
            let file = service.parent_file();
            let finding = format!(
                "{name}: the service in {} is no agent type; add `option (afdg.agent) = {{}};`",
                file.name()
            );
            return Err(self.report(shape, vec![finding]));
        };
        Ok(Pair { index, shape, service, options })
    }

    fn method(&mut self, pair: &Pair, method: &MethodShape) -> Result<BoundMethod, String> {
        self.compare_method(pair, method).map_err(|mismatches| {
            let subject = self.subject(pair.shape, Some(method));
            let findings = mismatches.iter().map(|mismatch| self.finding(pair.shape, &subject, mismatch));
            self.report(pair.shape, findings.collect())
        })
    }

    fn compare_method(&self, pair: &Pair, method: &MethodShape) -> Result<BoundMethod, Vec<Mismatch>> {
        let missing = || vec![pair.mismatch(format!("the method is missing in {}", pair.file()))];
        let rpc = pair.rpc(&method.name).ok_or_else(missing)?;
        let mut differences = options::of_method(pair, method, &rpc);
        // A mock need not repeat the subscriptions of its type.
        let may_be_mock = self.strictness == Strictness::Test && method.subscribe.is_none();
        if self.is_newest_handler(pair.shape, &method.name) && !may_be_mock {
            differences.extend(options::of_subscription(
                pair,
                method,
                &self.hello.messages[method.request],
                &rpc,
            ));
        }
        let may_be_mock = self.strictness == Strictness::Test && method.http.is_none();
        if self.is_newest_handler(pair.shape, &method.name) && !may_be_mock {
            differences.extend(options::of_http(pair, method, &rpc));
        }
        if self.is_generated(pair.shape) {
            differences.extend(options::of_generated_fields(pair, method, &self.hello.messages, &rpc));
        }
        let mut mismatches: Vec<_> = differences.into_iter().map(|text| pair.mismatch(text)).collect();
        let codecs =
            [(method.request, rpc.input()), (method.response, rpc.output())].map(|(index, message)| {
                Codec::new(&self.hello.messages, index, &message).map_err(|found| mismatches.extend(found))
            });
        let is_subscribed = option(&rpc.options(), rpc.parent_pool(), "afdg.subscribe").is_some();
        match codecs {
            [Ok(request), Ok(response)] if mismatches.is_empty() => Ok(BoundMethod {
                type_index: pair.index,
                agent_type: pair.shape.name.clone(),
                name: method.name.clone(),
                streams: method.streams,
                request: request.with_usage(if is_subscribed { Usage::Record } else { Usage::Request }),
                response,
            }),
            _ => Err(mismatches),
        }
    }

    /// Describes a hosted version. The newest one must also have the options of the service.
    fn host(&mut self, pair: &Pair) -> HostedType {
        let (shape, description) = (pair.shape, pair.describe(self.protos));
        if self.is_newest(shape) {
            let mut differences = options::of_service(pair);
            if self.strictness == Strictness::Server {
                differences.extend(self.missing_handlers(pair));
            }
            let subject = self.subject(shape, None);
            for text in differences {
                self.findings.push(self.finding(shape, &subject, &pair.mismatch(text)));
            }
            if let Err(error) = Declarations::of(&shape.name, &description.descriptors) {
                self.findings.push(format!("in {}: {error}", pair.file()));
            }
        }
        HostedType { index: pair.index, description, releases: shape.releases }
    }

    fn missing_handlers(&self, pair: &Pair) -> Vec<String> {
        let handlers = || self.versions(pair.shape).flat_map(|version| &version.methods);
        let missing = pair.service.methods().filter(|rpc| handlers().all(|method| method.name != rpc.name()));
        missing
            .map(|rpc| format!("the method {} is in {}, but the code lacks it", rpc.name(), pair.file()))
            .collect()
    }

    /// Returns all hosted versions of a type.
    fn versions(&self, shape: &TypeShape) -> impl Iterator<Item = &'a TypeShape> {
        self.hello.types.iter().filter(|other| other.hosted && other.name == shape.name)
    }

    fn is_newest(&self, shape: &TypeShape) -> bool {
        self.versions(shape).all(|other| other.version <= shape.version)
    }

    /// Returns `true` if the type is hosted, and no newer version has the method.
    fn is_newest_handler(&self, shape: &TypeShape, method: &str) -> bool {
        let newer = self.versions(shape).filter(|other| other.version > shape.version);
        shape.hosted && newer.flat_map(|other| &other.methods).all(|other| other.name != method)
    }

    /// Returns `true` if `afdg proto` writes the type's service from this program.
    fn is_generated(&self, shape: &TypeShape) -> bool {
        let service = self.protos.pool().get_service_by_name(&shape.name);
        shape.hosted && service.is_none_or(|service| self.protos.is_generated(service.parent_file().name()))
    }

    /// Returns the start of a finding, such as `bank.v1.Wallet.Add`.
    fn subject(&self, shape: &TypeShape, method: Option<&MethodShape>) -> String {
        let mut subject = shape.name.clone();
        if let Some(method) = method {
            subject = format!("{subject}.{}", method.name);
        }
        if shape.hosted && self.versions(shape).count() > 1 {
            subject = format!("{subject} (version {})", shape.version);
        }
        subject
    }

    fn finding(&self, shape: &TypeShape, subject: &str, mismatch: &Mismatch) -> String {
        let Mismatch { file, text } = mismatch;
        let advice = if file.starts_with("google/protobuf/") || file.starts_with("afdg/") {
            "change the code"
        } else if !self.protos.is_generated(file) {
            "edit the code or that file"
        } else if !self.is_generated(shape) {
            "update the declaration with `afdg generate`, or that file with `afdg proto FILE` in its own program"
        } else if self.is_newest(shape) {
            "run `afdg proto FILE` with the program's file to update it"
        } else {
            "run `afdg proto FILE` with the program's file, and make this version agree with the newer ones"
        };
        format!("{subject}: {text}; {advice}")
    }

    /// Fails the binding, unless a test only calls the type. Returns the error for such calls.
    fn report(&mut self, shape: &TypeShape, findings: Vec<String>) -> String {
        let text = findings.join("\n");
        if shape.hosted || self.strictness == Strictness::Server {
            self.findings.extend(findings);
        }
        text
    }
}

impl Pair<'_> {
    fn file(&self) -> String {
        self.service.parent_file().name().to_owned()
    }

    fn rpc(&self, name: &str) -> Option<MethodDescriptor> {
        self.service.methods().find(|rpc| rpc.name() == name)
    }

    fn mismatch(&self, text: String) -> Mismatch {
        Mismatch { file: self.file(), text }
    }

    /// Returns what the generated Rust code registers for the service, with the methods of this version.
    fn describe(&self, protos: &Protos) -> TypeDescription {
        let Self { shape, service, options, .. } = self;
        let own =
            service.methods().filter(|rpc| shape.methods.iter().any(|method| method.name == rpc.name()));
        let methods = own.filter_map(|rpc| {
            let method = options.methods.get(rpc.name())?;
            Some(MethodDescription {
                name: rpc.name().to_owned(),
                read_only: method.read_only,
                key_field: method.key.as_ref().map(|key| key.number),
                request: method.request.clone(),
                response: method.response.clone(),
            })
        });
        let [attempts_max, pause_ms_min, pause_ms_max] = options.send_retry;
        TypeDescription {
            name: shape.name.clone(),
            descriptors: protos.descriptors(service.package_name()),
            methods: methods.collect(),
            send_retry: SendRetry::new(attempts_max, pause_ms_min, pause_ms_max),
            // An older version keeps the behaviour for which its handlers were written.
            reentrancy: if shape.reentrant { Reentrancy::CallChain } else { Reentrancy::None },
            version: shape.version,
            is_eager: shape.eager,
        }
    }
}
