//! Converts an author's fields to protobuf's.

use super::{
    model::{Container, Field, FieldType, Item, Message, Role},
    names::{TIMESTAMP, VALUE, collision_key, default_json_name, field_name},
};
use crate::hello::{Absent, FieldShape, JsonShape, Kind, MessageShape};

/// Returns the field without a number, and the index of its message, if it has one. The caller names that message.
///
/// Python needs `from_` for the keyword `from`. Its clients drop that underscore, so JSON does too.
pub(super) fn convert(shape: &FieldShape, is_python: bool) -> (Field, Option<usize>) {
    let (container, item) = match &shape.kind {
        Kind::List(item) => (Container::List, &**item),
        Kind::Map(key, value) => {
            (Container::Map(if **key == Kind::Int { "int64" } else { "string" }), &**value)
        }
        single => (Container::Single, single),
    };
    let name = field_name(&shape.name);
    let has_usual_name = shape.name == name
        || shape.name == default_json_name(&name)
        || (is_python && shape.name.strip_suffix('_') == Some(&name));
    let field = Field {
        name,
        number: 0,
        kind: FieldType { container, item: item_of(item) },
        is_optional: container == Container::Single && shape.absent != Absent::Zero,
        oneof: shape.oneof.as_deref().map(field_name),
        json_name: (!has_usual_name).then(|| shape.name.clone()),
        role: Role::Data,
        doc: doc(&shape.doc, item),
        former_names: shape.rules.other_names.iter().map(|name| field_name(name)).collect(),
    };
    (field, if let Kind::Message(index) = item { Some(*index) } else { None })
}

/// Returns the option `(afdg.json)` of a message.
pub(super) fn json_of(shape: &MessageShape) -> Option<JsonShape> {
    let mut json = shape.json.clone()?;
    json.cases.values_mut().for_each(|name| *name = field_name(name));
    Some(json)
}

/// Returns `true` if a message or one within it has a field that needs marks.
pub(super) fn needs_marks(shapes: &[MessageShape], index: usize) -> bool {
    let (mut found, mut visited) = (vec![index], 0);
    while let Some(&index) = found.get(visited) {
        visited += 1;
        for field in &shapes[index].fields {
            if field.needs_marks() {
                return true;
            }
            found.extend(convert(field, false).1.filter(|nested| !found.contains(nested)));
        }
    }
    false
}

fn item_of(kind: &Kind) -> Item {
    match kind {
        Kind::Bool => Item::Scalar("bool"),
        Kind::Int => Item::Scalar("int64"),
        Kind::Float => Item::Scalar("double"),
        Kind::String | Kind::Enum(_) => Item::Scalar("string"),
        Kind::Bytes => Item::Scalar("bytes"),
        Kind::Time => Item::Message(TIMESTAMP.to_owned()),
        Kind::Json => Item::Message(VALUE.to_owned()),
        // A valid hello has no lists or maps as items.
        Kind::Message(_) | Kind::List(_) | Kind::Map(..) => Item::Message(String::new()),
    }
}

/// An enum becomes a `string`, so only the comment tells its values.
fn doc(doc: &str, item: &Kind) -> String {
    let Kind::Enum(values) = item else { return doc.to_owned() };
    let values: Vec<_> = values.iter().map(|value| format!("{value:?}")).collect();
    format!("{}\nOne of {}.", doc.trim_end(), values.join(", "))
}

/// Returns the key field or the cursor field. It gets its name with its number.
pub(super) fn added(role: Role) -> Field {
    Field {
        name: String::new(),
        number: 0,
        kind: FieldType::STRING,
        is_optional: false,
        oneof: None,
        json_name: None,
        role,
        doc: String::new(),
        former_names: Vec::new(),
    }
}

/// Returns the finding for two fields of a message that protobuf can't tell apart.
pub(super) fn collision(name: &str, message: &Message) -> Option<String> {
    let fields: Vec<_> = message.fields.iter().filter(|field| !field.is_added()).collect();
    let mut pairs =
        fields.iter().enumerate().flat_map(|(at, one)| fields[..at].iter().map(move |other| (*other, *one)));
    let (one, other) = pairs.find(|(one, other)| collision_key(&one.name) == collision_key(&other.name))?;
    let [one, other] = [one, other].map(|field| field.json_name.as_ref().unwrap_or(&field.name));
    Some(too_similar(name, one, other))
}

pub(super) fn too_similar(message: &str, one: &str, other: &str) -> String {
    format!(
        "{message} has the fields `{one}` and `{other}`, which protobuf can't tell apart because it ignores case and \
         punctuation; rename one"
    )
}
