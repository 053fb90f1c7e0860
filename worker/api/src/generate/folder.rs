//! Reads the files on disk.
//!
//! Each file is parsed on its own. The folder need not compile yet: an author may just have copied a type into a
//! hand-written file, or imported a message that is not generated yet.

use super::{
    model::{
        Container, EVENTS_NOTE, Field, FieldType, Item, Message, PUBLISHES_NOTE, Part, Role, SHARED_NOTE,
        Service, Signature,
    },
    names::{built_in_file, short_name},
};
use crate::{ApiError, ProtoFile, hello::JsonShape, text::doc_at};
use afdg_agent_build::reading::{self, OPTIONS_PROTO_NAME};
use afdg_plain_json::JsonOptions;
use afdg_types::marks;
use prost_reflect::prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto, ServiceDescriptorProto, UninterpretedOption,
    field_descriptor_proto::{Label, Type},
};
use prost_reflect::{DynamicMessage, MessageDescriptor};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::LazyLock,
};

const RESTORE: &str = "the file records the field numbers, so repair it or restore it from version control";

/// The numbers of fields in `descriptor.proto`, which form the paths of source locations.
const FILE_MESSAGES: i32 = 4;
const FILE_SERVICES: i32 = 6;
const MESSAGE_FIELDS: i32 = 2;

/// The definitions of the generated files, and the names in the others.
#[derive(Default)]
pub(super) struct Folder {
    /// The generated files by package and part.
    pub(super) files: BTreeMap<(String, Part), GeneratedFile>,
    pub(super) services: BTreeMap<String, Service>,
    pub(super) messages: BTreeMap<String, Message>,
    /// The messages that are in a [`Part::Shared`].
    pub(super) shared: BTreeSet<String>,
    pub(super) hand_written: HandWritten,
}

pub(super) struct GeneratedFile {
    pub(super) name: String,
    /// Lines such as `option go_package = "...";`, which authors may add.
    pub(super) options: Vec<String>,
}

#[derive(Default)]
pub(super) struct HandWritten {
    pub(super) file_names: BTreeSet<String>,
    pub(super) services: BTreeSet<String>,
    /// The file of each message.
    pub(super) messages: BTreeMap<String, String>,
    /// The short names of all messages that the files refer to, and of the requests among them.
    pub(super) used: BTreeSet<String>,
    pub(super) requests: BTreeSet<String>,
}

impl Folder {
    pub(super) fn read(path: &Path, files: &[ProtoFile]) -> Result<Self, ApiError> {
        let mut folder = Self::default();
        let files = files.iter().filter(|file| file.name != OPTIONS_PROTO_NAME);
        let mut findings: Vec<_> = files.filter_map(|file| folder.add(file).err()).collect();
        if findings.is_empty() {
            findings = folder.missing_messages();
        }
        ApiError::check(findings.iter().map(|finding| format!("in {}: {finding}", path.display())))?;
        Ok(folder)
    }

    /// Returns the hand-written or built-in file that defines a message.
    pub(super) fn external_file(&self, message: &str) -> Option<&str> {
        built_in_file(message).or_else(|| self.hand_written.messages.get(message).map(String::as_str))
    }

    fn add(&mut self, file: &ProtoFile) -> Result<(), String> {
        let name = &file.name;
        if file.text.trim().is_empty() {
            return Err(format!("{name} is empty; restore it from version control, or delete it"));
        }
        // Only the `Debug` output of this error contains the file, line and column.
        let parsed = protox::file::File::from_source(name, &file.text).map_err(|error| {
            if file.text.lines().any(|line| line.starts_with("<<<<<<<")) {
                format!("{name} has a merge conflict; resolve it, and keep the numbers of deployed fields")
            } else if file.is_generated() {
                format!("{error:?}; {RESTORE}")
            } else {
                format!("{error:?}")
            }
        })?;
        if file.is_generated() {
            let source = Source { text: &file.text, parsed: parsed.file_descriptor_proto() };
            return self.add_generated(name, &source).map_err(|cause| format!("{name} {cause}; {RESTORE}"));
        }
        self.hand_written.add(name, parsed.file_descriptor_proto());
        Ok(())
    }

    fn add_generated(&mut self, name: &str, source: &Source<'_>) -> Result<(), String> {
        let package = source.parsed.package();
        if package.is_empty() {
            return Err("has no package".to_owned());
        }
        let is_shared = source.text.lines().take(3).any(|line| line.trim_end() == SHARED_NOTE);
        let part = if is_shared { Part::Shared } else { Part::Main };
        let options =
            source.text.lines().filter(|line| line.starts_with("option ") && !line.contains("afdg."));
        let file = GeneratedFile { name: name.to_owned(), options: options.map(str::to_owned).collect() };
        if let Some(other) = self.files.insert((package.to_owned(), part), file) {
            return Err(format!("is for the package {package}, as {} is, so delete the copy", other.name));
        }
        for (index, service) in (0..).zip(&source.parsed.service) {
            let name = source.full_name(service.name());
            if self.services.insert(name.clone(), source.service(index, service)).is_some() {
                return Err(format!("defines {name} twice"));
            }
        }
        for (index, message) in (0..).zip(&source.parsed.message_type) {
            let name = source.full_name(message.name());
            if self.messages.insert(name.clone(), source.message(index, message, part)?).is_some() {
                return Err(format!("defines {name} twice"));
            }
            self.shared.extend(is_shared.then_some(name));
        }
        Ok(())
    }

    /// Generating a missing message again could give its fields other numbers.
    fn missing_messages(&self) -> Vec<String> {
        let of_services =
            self.services.iter().map(|(name, service)| (name, Vec::from_iter(service.messages())));
        let of_messages =
            self.messages.iter().map(|(name, message)| (name, Vec::from_iter(message.nested())));
        let mut findings = Vec::new();
        for (user, used) in of_services.chain(of_messages) {
            let missing =
                |name: &&String| !self.messages.contains_key(*name) && self.external_file(name).is_none();
            findings.extend(used.into_iter().filter(missing).map(|name| {
                format!(
                    "{user} uses the message {name}, which no file defines; restore the message from version control, \
                     or delete the lines that use it if it was never deployed"
                )
            }));
        }
        findings
    }
}

impl HandWritten {
    fn add(&mut self, name: &str, file: &FileDescriptorProto) {
        self.file_names.insert(name.to_owned());
        for service in &file.service {
            self.services.insert(format!("{}.{}", file.package(), service.name()));
            for method in &service.method {
                self.requests.insert(short_name(method.input_type()).to_owned());
                self.used.extend(
                    [method.input_type(), method.output_type()].map(|name| short_name(name).to_owned()),
                );
            }
        }
        self.add_messages(name, file.package(), &file.message_type);
    }

    fn add_messages(&mut self, file: &str, scope: &str, messages: &[DescriptorProto]) {
        for message in messages {
            let name = format!("{scope}.{}", message.name());
            self.used.extend(message.field.iter().map(|field| short_name(field.type_name()).to_owned()));
            self.add_messages(file, &name, &message.nested_type);
            self.messages.insert(name, file.to_owned());
        }
    }
}

/// A generated file.
struct Source<'a> {
    text: &'a str,
    parsed: &'a FileDescriptorProto,
}

impl Source<'_> {
    fn full_name(&self, name: &str) -> String {
        match name.contains('.') {
            true => name.trim_start_matches('.').to_owned(),
            false => format!("{}.{name}", self.parsed.package()),
        }
    }

    fn service(&self, index: i32, service: &ServiceDescriptorProto) -> Service {
        let lines: Vec<_> = self.text.lines().collect();
        let mut locations = self.parsed.source_code_info.iter().flat_map(|info| &info.location);
        let location = locations.find(|location| location.path == [FILE_SERVICES, index]);
        let (first, last) = match location.map(|location| &location.span[..]) {
            Some(&[first, _, last, _]) => (first as usize, last as usize),
            Some(&[line, _, _]) => (line as usize, line as usize),
            _ => (0, 0),
        };
        let comment_lines = lines.iter().take(first).rev().take_while(|line| line.starts_with("//")).count();
        let lines = lines.get(first - comment_lines..=last).unwrap_or_default();
        let notes =
            |note| lines.iter().filter_map(move |line| Some(line.trim().strip_prefix(note)?.to_owned()));
        let methods = service.method.iter().map(|method| {
            let (request, response) =
                (self.full_name(method.input_type()), self.full_name(method.output_type()));
            (method.name().to_owned(), Signature { request, response })
        });
        Service {
            text: lines.join("\n") + "\n",
            methods: methods.collect(),
            events: notes(EVENTS_NOTE).next(),
            publishes: notes(PUBLISHES_NOTE).collect(),
        }
    }

    fn message(&self, index: i32, parsed: &DescriptorProto, part: Part) -> Result<Message, String> {
        let mut message = Message {
            doc: doc_at(self.parsed, &[FILE_MESSAGES, index]),
            fields: Vec::new(),
            reserved_numbers: parsed
                .reserved_range
                .iter()
                .map(|range| range.start()..=range.end() - 1)
                .collect(),
            reserved_names: parsed.reserved_name.clone(),
            json: json_of(parsed)?,
            has_marks: false,
        };
        for (position, field) in (0..).zip(&parsed.field) {
            let (name, number) = (field.name(), field.number());
            if number == marks::FIELD as i32 {
                message.has_marks = true;
                continue;
            }
            if message.reserves(number) || message.fields.iter().any(|other| other.number == number) {
                return Err(format!("uses the number {number} twice in {}", parsed.name()));
            }
            if message.fields.iter().any(|other| other.name == name) {
                return Err(format!("has the field {}.{name} twice", parsed.name()));
            }
            let oneof = field.oneof_index.and_then(|index| parsed.oneof_decl.get(index as usize));
            message.fields.push(Field {
                name: name.to_owned(),
                number,
                kind: self.field_type(field, parsed),
                is_optional: field.proto3_optional(),
                oneof: oneof.filter(|_| !field.proto3_optional()).map(|oneof| oneof.name().to_owned()),
                json_name: field.json_name.clone(),
                role: role(field, part),
                doc: doc_at(self.parsed, &[FILE_MESSAGES, index, MESSAGE_FIELDS, position]),
                former_names: Vec::new(),
            });
        }
        Ok(message)
    }

    fn field_type(&self, field: &FieldDescriptorProto, parent: &DescriptorProto) -> FieldType {
        let item = |field: &FieldDescriptorProto| match &field.type_name {
            Some(name) => Item::Message(self.full_name(name)),
            None => Item::Scalar(scalar_name(field.r#type())),
        };
        let entry = parent.nested_type.iter().find(|entry| entry.name() == field.type_name());
        match entry.map(|entry| &entry.field[..]) {
            Some([key, value]) => {
                FieldType { container: Container::Map(scalar_name(key.r#type())), item: item(value) }
            }
            _ if field.label() == Label::Repeated => {
                FieldType { container: Container::List, item: item(field) }
            }
            _ => FieldType { container: Container::Single, item: item(field) },
        }
    }
}

/// Returns the option `(afdg.json)` of a message that is parsed, but not compiled.
fn json_of(message: &DescriptorProto) -> Result<Option<JsonShape>, String> {
    static DESCRIPTOR: LazyLock<Option<MessageDescriptor>> = LazyLock::new(|| {
        let mut compiler = reading::compiler(None::<protox::file::GoogleFileResolver>);
        compiler.open_file(OPTIONS_PROTO_NAME).ok()?.descriptor_pool().get_message_by_name("afdg.JsonOptions")
    });
    let mut options = message.options.iter().flat_map(|options| &options.uninterpreted_option);
    let Some(option) = options.find(|option| has_name(option, "afdg.json")) else { return Ok(None) };
    let parse = |descriptor| DynamicMessage::parse_text_format(descriptor, option.aggregate_value()).ok();
    let parsed = DESCRIPTOR.clone().and_then(parse).and_then(|parsed| parsed.transcode_to().ok());
    let JsonOptions { unwrap, tag, cases } =
        parsed.ok_or_else(|| format!("has an invalid option (afdg.json) in {}", message.name()))?;
    Ok(Some(JsonShape { unwrap, tag, cases }))
}

fn has_name(option: &UninterpretedOption, name: &str) -> bool {
    option.name.iter().any(|part| part.name_part.trim_start_matches('.') == name)
}

fn role(field: &FieldDescriptorProto, part: Part) -> Role {
    let options = field.options.iter().flat_map(|options| &options.uninterpreted_option);
    if options.clone().any(|option| has_name(option, "afdg.cursor")) {
        Role::Cursor
    } else if !options.clone().any(|option| has_name(option, "afdg.key")) {
        Role::Data
    } else if part == Part::Shared {
        // Subscribed messages are always shared, and requests with an added key never are.
        Role::DataAndKey
    } else {
        Role::Key
    }
}

fn scalar_name(scalar: Type) -> &'static str {
    match scalar {
        Type::Bool => "bool",
        Type::Bytes => "bytes",
        Type::Double => "double",
        Type::Fixed32 => "fixed32",
        Type::Fixed64 => "fixed64",
        Type::Float => "float",
        Type::Int32 => "int32",
        Type::Int64 => "int64",
        Type::Sfixed32 => "sfixed32",
        Type::Sfixed64 => "sfixed64",
        Type::Sint32 => "sint32",
        Type::Sint64 => "sint64",
        Type::String => "string",
        Type::Uint32 => "uint32",
        Type::Uint64 => "uint64",
        Type::Enum | Type::Group | Type::Message => "message",
    }
}
