//! Finds the agent types among the services of compiled `.proto` files, and validates them.

use crate::Error;
use prost_reflect::{
    Cardinality, DescriptorPool, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind,
    MessageDescriptor, MethodDescriptor, ServiceDescriptor, Value,
};
use std::collections::{BTreeMap, BTreeSet};

/// Agent types by their full names.
#[derive(Clone, Debug, Default)]
pub struct Agents {
    types: BTreeMap<String, AgentType>,
    files: BTreeMap<String, BTreeSet<String>>,
}

/// The AFDG options of an agent type.
#[derive(Clone, Debug)]
pub struct AgentType {
    /// By the names of the rpcs.
    pub methods: BTreeMap<String, Method>,
    /// `send_attempts_max`, `send_retry_ms_min`, `send_retry_ms_max`. 0 means the default.
    pub send_retry: [u32; 3],
    /// `(afdg.reentrant) = CALL_CHAIN`.
    pub reentrant: bool,
    /// `release_while_waiting`.
    pub releases: bool,
}

/// The AFDG options of a method.
#[derive(Clone, Debug)]
pub struct Method {
    /// `(afdg.read_only)`, or the method streams.
    pub read_only: bool,
    /// `None` if the request has no field for the key.
    pub key: Option<Key>,
    /// Full name of the request message.
    pub request: String,
    /// Full name of the response message.
    pub response: String,
    /// `Some` if the method streams its responses.
    pub stream: Option<Stream>,
}

/// The names of a streaming method's fields with the option `(afdg.cursor)`.
#[derive(Clone, Debug)]
pub struct Stream {
    /// The field of the request.
    pub request_cursor: Option<String>,
    /// The field of the response.
    pub response_cursor: Option<String>,
}

/// A field with the option `(afdg.key)`.
#[derive(Clone, Debug)]
pub struct Key {
    /// The name of the field.
    pub field: String,
    /// The number of the field.
    pub number: u32,
}

/// The options of `afdg/options.proto`. All are `None` if no file imports it, and some if a descriptor set has an older
/// version.
struct Options {
    agent: Option<ExtensionDescriptor>,
    read_only: Option<ExtensionDescriptor>,
    key: Option<ExtensionDescriptor>,
    cursor: Option<ExtensionDescriptor>,
    reentrant: Option<ExtensionDescriptor>,
}

/// Options of `afdg.AgentOptions` for retrying sends, with their maximum values.
const SEND_RETRY_OPTIONS: [(&str, u32); 3] =
    [("send_attempts_max", 1_000), ("send_retry_ms_min", 86_400_000), ("send_retry_ms_max", 86_400_000)];

/// Value of `afdg.Reentrancy`.
const CALL_CHAIN: i32 = 1;

impl Agents {
    /// Returns the agent types in `pool`, except those of packages for which `is_extern` returns `true`.
    /// Fails if one of them is invalid.
    pub(crate) fn read(pool: &DescriptorPool, is_extern: impl Fn(&str) -> bool) -> Result<Self, Error> {
        // Options are extensions of the messages in `google/protobuf/descriptor.proto`.
        let options = Options {
            agent: pool.get_extension_by_name("afdg.agent"),
            read_only: pool.get_extension_by_name("afdg.read_only"),
            key: pool.get_extension_by_name("afdg.key"),
            cursor: pool.get_extension_by_name("afdg.cursor"),
            reentrant: pool.get_extension_by_name("afdg.reentrant"),
        };
        let mut agents = Agents::default();
        // The request messages of all agent types, by their full names.
        let mut requests = BTreeMap::new();
        for file in pool.files().filter(|file| !is_extern(file.package_name())) {
            for service in file.services().filter(|service| options.is_agent(service)) {
                agents.add(&options, &file, &service)?;
                for method in service.methods() {
                    let request = method.input();
                    requests.insert(request.full_name().to_owned(), request);
                }
            }
        }
        options.refuse_nested_keys(&requests)?;
        Ok(agents)
    }

    fn add(
        &mut self,
        options: &Options,
        file: &FileDescriptor,
        service: &ServiceDescriptor,
    ) -> Result<(), Error> {
        let package = file.package_name();
        if package.is_empty() {
            let (service, file) = (service.full_name().to_owned(), file.name().to_owned());
            return Err(Error::NoPackage { service, file });
        }
        let methods =
            service.methods().map(|method| Ok((method.name().to_owned(), options.method(&method)?)));
        let methods = methods.collect::<Result<_, Error>>()?;
        let send_retry = options.send_retry(service)?;
        let reentrant = options.is_reentrant(service)?;
        let agent_type = AgentType { methods, send_retry, reentrant, releases: options.releases(service) };
        self.types.insert(service.full_name().to_owned(), agent_type);
        self.files.entry(package.to_owned()).or_default().insert(file.name().to_owned());
        Ok(())
    }

    /// Returns the agent type with this name, or `None` if the service is not an agent type.
    pub fn agent_type(&self, service: &str) -> Option<&AgentType> {
        self.types.get(service)
    }

    /// Returns the packages with agent types, each with the files that declare them.
    pub fn files(&self) -> impl Iterator<Item = (&str, &BTreeSet<String>)> {
        self.files.iter().map(|(package, files)| (package.as_str(), files))
    }
}

impl Options {
    fn is_agent(&self, service: &ServiceDescriptor) -> bool {
        self.agent.as_ref().is_some_and(|agent| service.options().has_extension(agent))
    }

    fn is_reentrant(&self, service: &ServiceDescriptor) -> Result<bool, Error> {
        let Some(reentrant) = &self.reentrant else { return Ok(false) };
        match service.options().get_extension(reentrant).as_enum_number() {
            None | Some(0) => Ok(false),
            Some(CALL_CHAIN) => Ok(true),
            Some(given) => Err(Error::UnknownReentrancy { service: service.full_name().to_owned(), given }),
        }
    }

    fn releases(&self, service: &ServiceDescriptor) -> bool {
        let value = |agent| {
            service
                .options()
                .get_extension(agent)
                .as_message()?
                .get_field_by_name("release_while_waiting")?
                .as_bool()
        };
        self.agent.as_ref().and_then(value).unwrap_or(false)
    }

    fn send_retry(&self, service: &ServiceDescriptor) -> Result<[u32; 3], Error> {
        let Some(agent) = &self.agent else { return Ok([0; 3]) };
        let options = service.options();
        let value = options.get_extension(agent);
        let mut found = [0; 3];
        for (index, (name, max)) in SEND_RETRY_OPTIONS.into_iter().enumerate() {
            let given = value.as_message().and_then(|message| message.get_field_by_name(name)?.as_u32());
            found[index] = given.unwrap_or(0);
            if found[index] > max {
                let (service, given) = (service.full_name().to_owned(), found[index]);
                return Err(Error::OptionTooLarge { service, option: name, given, max });
            }
        }
        Ok(found)
    }

    /// Reads the options of a method. Fails if the method streams its requests.
    fn method(&self, method: &MethodDescriptor) -> Result<Method, Error> {
        if method.is_client_streaming() {
            return Err(Error::Streaming { method: method.full_name().to_owned(), streamed: "requests" });
        }
        let stream = method.is_server_streaming().then(|| self.stream(method)).transpose()?;
        let is_set =
            |option: &ExtensionDescriptor| *method.options().get_extension(option) == Value::Bool(true);
        Ok(Method {
            read_only: stream.is_some() || self.read_only.as_ref().is_some_and(is_set),
            key: self.key_of(&method.input())?,
            request: method.input().full_name().to_owned(),
            response: method.output().full_name().to_owned(),
            stream,
        })
    }

    fn stream(&self, method: &MethodDescriptor) -> Result<Stream, Error> {
        Ok(Stream {
            request_cursor: self.cursor_of(&method.input()).map_err(Error::Proto)?,
            response_cursor: self.cursor_of(&method.output()).map_err(Error::Proto)?,
        })
    }

    /// Returns the name of the message's field with the option `(afdg.cursor)`, if there is one.
    fn cursor_of(&self, message: &MessageDescriptor) -> Result<Option<String>, String> {
        let has = |field: &FieldDescriptor, option: Option<&ExtensionDescriptor>| {
            option.is_some_and(|option| *field.options().get_extension(option) == Value::Bool(true))
        };
        let mut marked = message.fields().filter(|field| has(field, self.cursor.as_ref()));
        let Some(field) = marked.next() else { return Ok(None) };
        if let Some(second) = marked.next() {
            return Err(format!(
                "{} marks both '{}' and '{}' as (afdg.cursor); a message has one cursor",
                message.full_name(),
                field.name(),
                second.name()
            ));
        }
        let name = field.full_name();
        if has(&field, self.key.as_ref()) {
            return Err(format!("{name} is marked both (afdg.key) and (afdg.cursor); use two fields"));
        }
        match not_a_plain_string(&field) {
            Some(kind) => Err(format!(
                "{name} is marked (afdg.cursor) but is {kind}; a cursor is a plain string field: not optional, \
                 repeated or in a oneof"
            )),
            None => Ok(Some(field.name().to_owned())),
        }
    }

    /// Returns the message's field with the option `(afdg.key)`, if there is one.
    fn key_of(&self, message: &MessageDescriptor) -> Result<Option<Key>, Error> {
        let Some(option) = &self.key else { return Ok(None) };
        let is_key = |field: &FieldDescriptor| *field.options().get_extension(option) == Value::Bool(true);
        let mut marked = message.fields().filter(is_key);
        let Some(field) = marked.next() else { return Ok(None) };
        if let Some(second) = marked.next() {
            return Err(Error::KeyTwice {
                message: message.full_name().to_owned(),
                first: field.name().to_owned(),
                second: second.name().to_owned(),
            });
        }
        match not_a_plain_string(&field) {
            Some(kind) => Err(Error::KeyNotString { field: field.full_name().to_owned(), kind }),
            None => Ok(Some(Key { field: field.name().to_owned(), number: field.number() })),
        }
    }
}

impl Options {
    /// Refuses key fields in messages nested inside a request, since they would be ignored. A nested message
    /// may have a key field if it is also a request itself.
    fn refuse_nested_keys(&self, requests: &BTreeMap<String, MessageDescriptor>) -> Result<(), Error> {
        let Some(option) = &self.key else { return Ok(()) };
        let mut seen: BTreeSet<String> = requests.keys().cloned().collect();
        let mut to_visit: Vec<_> = requests.values().map(|request| (request, request.clone())).collect();
        while let Some((request, message)) = to_visit.pop() {
            let field_types = message.fields().filter_map(|field| match field.kind() {
                Kind::Message(nested) => Some(nested),
                _ => None,
            });
            for nested in field_types.chain(message.child_messages()) {
                if !seen.insert(nested.full_name().to_owned()) {
                    continue;
                }
                let is_key =
                    |field: &FieldDescriptor| *field.options().get_extension(option) == Value::Bool(true);
                let key = nested.fields().find(is_key);
                if let Some(key) = key {
                    return Err(Error::KeyInside {
                        field: key.full_name().to_owned(),
                        message: nested.full_name().to_owned(),
                        request: request.full_name().to_owned(),
                    });
                }
                to_visit.push((request, nested));
            }
        }
        Ok(())
    }
}

/// Returns how the field differs from a plain string, such as `a repeated string`, or `None` if it is one.
fn not_a_plain_string(field: &FieldDescriptor) -> Option<String> {
    let kind = match field.kind() {
        Kind::Message(message) => message.full_name().to_owned(),
        Kind::Enum(values) => values.full_name().to_owned(),
        scalar => format!("{scalar:?}").to_lowercase(),
    };
    let is_optional_string = field.kind() == Kind::String
        && field.cardinality() == Cardinality::Optional
        && field.supports_presence();
    // Descriptors of `proto3` represent an optional field as a oneof with a single field.
    if field.cardinality() == Cardinality::Repeated {
        Some(format!("a repeated {kind}"))
    } else if field.containing_oneof().is_some() || is_optional_string {
        Some(format!("an optional {kind} or one in a oneof"))
    } else {
        (field.kind() != Kind::String).then(|| format!("of type {kind}"))
    }
}
