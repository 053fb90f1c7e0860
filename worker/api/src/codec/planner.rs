//! Compares the messages of the code with those of the files, and compiles their [`Plan`].

use super::{
    plan::{CONTENT, Element, FieldPlan, MapKey, MessagePlan, Plan, Repetition},
    scalar::Scalar,
};
use crate::hello::{Absent, FieldShape, Kind, MessageShape};
use afdg_plain_json::Note;
use heck::ToSnakeCase;
use prost::Message;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind as ProtoKind, MessageDescriptor};
use std::collections::BTreeMap;

/// A difference between the code and a file.
#[derive(Debug)]
pub(crate) struct Mismatch {
    /// The name of the `.proto` file.
    pub(crate) file: String,
    pub(crate) text: String,
}

struct Planner {
    /// The index of a shape and its message, for each entry of [`Plan::messages`].
    pairs: Vec<(usize, MessageDescriptor)>,
    indices: BTreeMap<(usize, String), usize>,
    mismatches: Vec<Mismatch>,
}

/// Returns the protobuf field that fits a field of the code with this name. Snake case comes last, because it drops
/// punctuation.
pub(crate) fn find_field(message: &MessageDescriptor, name: &str) -> Option<FieldDescriptor> {
    (message.get_field_by_name(name))
        .or_else(|| message.get_field_by_json_name(name))
        .or_else(|| message.get_field_by_name(&name.to_snake_case()))
}

pub(super) fn plan(
    shapes: &[MessageShape],
    index: usize,
    message: &MessageDescriptor,
) -> Result<Plan, Vec<Mismatch>> {
    let mut planner = Planner { pairs: Vec::new(), indices: BTreeMap::new(), mismatches: Vec::new() };
    planner.enqueue(index, message);
    let mut messages = Vec::new();
    while let Some((index, message)) = planner.pairs.get(messages.len()).cloned() {
        messages.push(planner.message(&shapes[index], &message));
    }
    if !planner.mismatches.is_empty() {
        return Err(planner.mismatches);
    }
    let has_tracked_fields =
        messages.iter().flat_map(|message| &message.fields).any(|field| field.is_tracked);
    Ok(Plan {
        full_name: message.full_name().to_owned(),
        messages,
        key: key_number(message),
        has_tracked_fields,
    })
}

impl Planner {
    /// Returns the index that the pair's plan will have.
    fn enqueue(&mut self, shape: usize, message: &MessageDescriptor) -> usize {
        *self.indices.entry((shape, message.full_name().to_owned())).or_insert_with(|| {
            self.pairs.push((shape, message.clone()));
            self.pairs.len() - 1
        })
    }

    fn message(&mut self, shape: &MessageShape, message: &MessageDescriptor) -> MessagePlan {
        let file = message.parent_file().name().to_owned();
        let mut fields = Vec::new();
        let mut found: Vec<(&FieldShape, FieldDescriptor)> = Vec::new();
        for code in &shape.fields {
            let planned =
                find_field(message, &code.name).ok_or_else(|| "is missing".to_owned()).and_then(|field| {
                    found
                        .iter()
                        .try_for_each(|(other, other_field)| check_pair(code, &field, other, other_field))?;
                    found.push((code, field.clone()));
                    self.field(code, &field)
                });
            match planned {
                Ok(field) => fields.push(field),
                Err(problem) => {
                    let text =
                        format!("the field '{}' of {} {problem} in {file}", code.name, message.full_name());
                    self.mismatches.push(Mismatch { file: file.clone(), text });
                }
            }
        }
        fields.sort_by_key(|field| (field.group, field.number));
        let all = message.fields().map(|field| (field.number(), group_of(&field)));
        let mut groups: Vec<_> =
            all.filter(|(_, group)| fields.iter().any(|field| field.group == *group)).collect();
        groups.sort_unstable();
        let note = |(code, field): &(&FieldShape, FieldDescriptor)| {
            (field.full_name().to_owned(), note_of(code, field))
        };
        let (notes, descriptor) = (found.iter().map(note).collect(), message.clone());
        MessagePlan { fields, groups, is_wrapper: shape.is_wrapper(), descriptor, notes }
    }

    /// The error continues the sentence "the field NAME ... in FILE".
    fn field(&mut self, code: &FieldShape, field: &FieldDescriptor) -> Result<FieldPlan, String> {
        let Some((repetition, element)) = self.content(&code.kind, field) else {
            return Err(format!("is {} in the code, but {}", code_type(&code.kind), proto_type(field)));
        };
        check_enum(&code.kind, &element)?;
        let has_presence = field.supports_presence();
        let absent = match code.absent {
            _ if !has_presence || matches!(code.kind, Kind::List(_) | Kind::Map(..)) => Absent::Zero,
            Absent::Zero if code.oneof.is_some() => Absent::Omit,
            absent => absent,
        };
        let (name, number, group) = (code.name.clone(), field.number(), group_of(field));
        Ok(FieldPlan {
            name,
            proto_name: field.name().to_owned(),
            number,
            group,
            repetition,
            element,
            has_presence,
            absent,
            // Protobuf has no `Value` for nil.
            is_required: is_required(code, field) && has_presence && code.kind != Kind::Json,
            is_tracked: code.rules.tracked,
            needs_marks: needs_marks(code, field),
            has_own_default: code.rules.has_own_default,
            default: default_of(field),
        })
    }

    /// Returns `None` if the types don't fit.
    fn content(&mut self, kind: &Kind, field: &FieldDescriptor) -> Option<(Repetition, Element)> {
        let proto = field.kind();
        match kind {
            _ if field.is_group() => None,
            Kind::List(item) if field.is_list() => {
                Some((Repetition::List { is_packed: field.is_packed() }, self.element(item, &proto)?))
            }
            Kind::Map(key, value) if field.is_map() => {
                let entry = proto.as_message()?;
                let (scalar, is_text) =
                    (Scalar::of(&entry.map_entry_key_field().kind())?, **key == Kind::String);
                let key = (is_text || matches!(scalar, Scalar::Integer(_)))
                    .then_some(MapKey { scalar, is_text })?;
                Some((Repetition::Map(key), self.element(value, &entry.map_entry_value_field().kind())?))
            }
            _ if field.is_list() || field.is_map() => None,
            _ => Some((Repetition::Single, self.element(kind, &proto)?)),
        }
    }

    fn element(&mut self, kind: &Kind, proto: &ProtoKind) -> Option<Element> {
        let ProtoKind::Message(message) = proto else { return scalar(kind, proto).map(Element::Scalar) };
        match (kind, message.full_name().strip_prefix("google.protobuf.")) {
            (Kind::Message(shape), _) => Some(Element::Message(self.enqueue(*shape, message))),
            (Kind::Time, Some("Timestamp")) => Some(Element::Timestamp),
            (Kind::Json, Some("Value")) => Some(Element::Value),
            (Kind::Json, Some("Struct")) => Some(Element::Struct),
            (Kind::Json, Some("ListValue")) => Some(Element::ListValue),
            (Kind::Map(key, value), Some("Struct")) if (&**key, &**value) == (&Kind::String, &Kind::Json) => {
                Some(Element::Struct)
            }
            (Kind::List(item), Some("ListValue")) if **item == Kind::Json => Some(Element::ListValue),
            _ if message.parent_file().name() == "google/protobuf/wrappers.proto" => {
                scalar(kind, &message.get_field(CONTENT)?.kind()).map(Element::Wrapper)
            }
            _ => None,
        }
    }
}

fn note_of(code: &FieldShape, field: &FieldDescriptor) -> Note {
    let item = match &code.kind {
        Kind::List(item) | Kind::Map(_, item) => item,
        single => single,
    };
    Note {
        is_required: is_required(code, field),
        values: if let Kind::Enum(values) = item { values.clone() } else { Vec::new() },
        format: code.rules.format.clone(),
        is_tracked: needs_marks(code, field),
        has_own_default: code.rules.has_own_default,
        other_names: code.rules.other_names.clone(),
        ..Note::default()
    }
}

/// The grid fills in the key and the cursor, so no caller has to.
fn is_required(code: &FieldShape, field: &FieldDescriptor) -> bool {
    let is_marked = |name| {
        let option = field.parent_pool().get_extension_by_name(name);
        option.is_some_and(|option| field.options().has_extension(&option))
    };
    code.rules.required && code.oneof.is_none() && !is_marked("afdg.key") && !is_marked("afdg.cursor")
}

/// A field of a hand-written file may have its zero in place of null.
fn needs_marks(code: &FieldShape, field: &FieldDescriptor) -> bool {
    code.needs_marks() && (field.supports_presence() || field.is_list() || field.is_map())
}

fn scalar(kind: &Kind, proto: &ProtoKind) -> Option<Scalar> {
    match (kind, Scalar::of(proto)?) {
        (Kind::Enum(names), Scalar::Enum(mut values)) => {
            // Payloads get the first alias of an enum value, so the names that the code declares come first.
            values.sort_by_key(|(name, _)| !names.contains(name));
            Some(Scalar::Enum(values))
        }
        (Kind::Bool, scalar @ Scalar::Bool)
        | (Kind::Int, scalar @ Scalar::Integer(_))
        | (Kind::Float, scalar @ (Scalar::Float | Scalar::Double))
        | (Kind::String | Kind::Enum(_), scalar @ (Scalar::String | Scalar::Enum(_)))
        | (Kind::Bytes, scalar @ Scalar::Bytes) => Some(scalar),
        _ => None,
    }
}

/// Fails if the code has a value that the protobuf enum lacks.
fn check_enum(kind: &Kind, element: &Element) -> Result<(), String> {
    let kind = match kind {
        Kind::List(item) | Kind::Map(_, item) => item,
        single => single,
    };
    let (Kind::Enum(names), Element::Scalar(Scalar::Enum(values))) = (kind, element) else { return Ok(()) };
    let missing: Vec<_> =
        names.iter().filter(|name| values.iter().all(|(known, _)| known != *name)).collect();
    if missing.is_empty() { Ok(()) } else { Err(format!("has the values {missing:?} in the code, but not")) }
}

/// Fails if two fields of the code are related in another way than their protobuf fields.
fn check_pair(
    code: &FieldShape,
    field: &FieldDescriptor,
    other: &FieldShape,
    other_field: &FieldDescriptor,
) -> Result<(), String> {
    let is_required = |code: &FieldShape| code.absent == Absent::Zero && code.oneof.is_none();
    let shares_oneof = group_of(field) == group_of(other_field);
    let name = &other.name;
    if field == other_field {
        Err(format!("and the field '{name}' are both '{}'", field.name()))
    } else if code.oneof.is_some() && code.oneof == other.oneof && !shares_oneof {
        Err(format!("shares a oneof with '{name}' in the code, but not"))
    } else if shares_oneof && (is_required(code) || is_required(other)) {
        Err(format!("and the field '{name}' must both be optional in the code, because they share a oneof"))
    } else {
        Ok(())
    }
}

fn group_of(field: &FieldDescriptor) -> u32 {
    let lowest =
        field.containing_oneof().and_then(|oneof| oneof.fields().map(|member| member.number()).min());
    lowest.unwrap_or(field.number())
}

fn default_of(field: &FieldDescriptor) -> Vec<u8> {
    let mut message = DynamicMessage::new(field.parent_message().clone());
    if field.field_descriptor_proto().default_value.is_some() || field.kind().as_enum().is_some() {
        message.set_field(field, field.default_value());
    }
    message.encode_to_vec()
}

fn key_number(message: &MessageDescriptor) -> Option<u32> {
    let option = message.parent_pool().get_extension_by_name("afdg.key")?;
    let key =
        message.fields().find(|field| field.options().get_extension(&option).as_bool() == Some(true))?;
    (key.kind() == ProtoKind::String && !key.is_list() && !key.supports_presence()).then(|| key.number())
}

fn code_type(kind: &Kind) -> String {
    match kind {
        Kind::Bool => "a boolean".to_owned(),
        Kind::Int => "an integer".to_owned(),
        Kind::Float => "a float".to_owned(),
        Kind::String => "a string".to_owned(),
        Kind::Bytes => "bytes".to_owned(),
        Kind::Time => "a time".to_owned(),
        Kind::Json => "a JSON value".to_owned(),
        Kind::Enum(_) => "an enum".to_owned(),
        Kind::Message(_) => "a message".to_owned(),
        Kind::List(item) => format!("a list with {} as item", code_type(item)),
        Kind::Map(key, value) => format!("a map from {} to {}", code_type(key), code_type(value)),
    }
}

fn proto_type(field: &FieldDescriptor) -> String {
    match field.kind() {
        ProtoKind::Message(entry) if field.is_map() => {
            let (key, value) = (entry.map_entry_key_field(), entry.map_entry_value_field());
            format!("map<{}, {}>", proto_type(&key), proto_type(&value))
        }
        _ if field.is_group() => "a group, which is not supported,".to_owned(),
        // `Debug` prints a scalar's or a message's name as in a file.
        kind if field.is_list() => format!("repeated {kind:?}"),
        kind => format!("{kind:?}"),
    }
}
