//! Checks a request, and rewrites it in protobuf's mapping.
//!
//! Values of the wrong kind and unknown members are copied, so that the conversion reports them.

use crate::{
    DECIMAL, Dialect, Form,
    form::{DEPTH_MAX, Element, FieldForm, MessageForm},
    text::{Member, begin_member, content, is_empty, is_number, items, members, separate},
};
use afdg_types::{limits::MESSAGE_BYTES_MAX, marks};
use serde::de::IgnoredAny;
use std::{borrow::Cow, fmt::Display};

/// An error lists this many of a field's possible values.
const SHOWN_VALUES_MAX: usize = 12;

/// A request in protobuf's mapping.
#[derive(Debug)]
pub struct Read<'a> {
    pub json: Cow<'a, str>,
    /// Encoded marks, which have to follow the encoded message.
    pub marks: Vec<u8>,
}

/// Why the code would refuse a request.
#[derive(Debug)]
pub struct Problem {
    /// Such as `items.2.cents`. Empty for the request as a whole.
    pub path: String,
    pub text: String,
}

struct Reader<'f> {
    messages: &'f [MessageForm],
    dialect: Dialect,
    path: String,
    depth: usize,
    out: String,
    /// An unchanged request is passed on as it is, so that errors name its own lines and columns.
    is_changed: bool,
    marks: Vec<u8>,
}

impl Form {
    /// Rewrites a request. A text that is no JSON stays as it is.
    pub fn read<'a>(&self, json: &'a str, dialect: Dialect) -> Result<Read<'a>, Problem> {
        if self.messages.is_empty() || serde_json::from_str::<IgnoredAny>(json).is_err() {
            return Ok(Read { json: json.into(), marks: Vec::new() });
        }
        let (path, out, marks) = (String::new(), String::with_capacity(json.len()), Vec::new());
        let mut reader =
            Reader { messages: &self.messages, dialect, path, depth: 0, out, is_changed: false, marks };
        match reader.message(&self.messages[0], json.trim()) {
            Ok(()) if reader.is_changed => Ok(Read { json: reader.out.into(), marks: reader.marks }),
            Ok(()) => Ok(Read { json: json.into(), marks: reader.marks }),
            Err(text) => Err(Problem { path: reader.path, text }),
        }
    }
}

impl<'f> Reader<'f> {
    fn message(&mut self, form: &'f MessageForm, value: &str) -> Result<(), String> {
        let is_plain = self.dialect == Dialect::Plain;
        if is_plain && form.json.unwrap {
            let field = match form.wrapped() {
                Some(field) => field,
                None => self.member_for(form, value).ok_or("it fits none of the field's types")?,
            };
            self.is_changed = true;
            return self.object(form, [Member { name: field.descriptor.name().into(), value }].into_iter());
        }
        if !value.starts_with('{') {
            self.out.push_str(value);
            return Ok(());
        }
        if !is_plain || form.json.tag.is_empty() || is_oneof(form, value) {
            return self.object(form, members(value));
        }
        let (field, variant) = self.variant_for(form, value)?;
        // The agent's key and the cursor stand beside the oneof.
        let is_outer =
            |member: &Member| is_beside_oneof(form, &member.name) && variant.field(&member.name).is_none();
        let is_only_tag =
            |member: &Member| member.name == form.json.tag && variant.field(&member.name).is_none();
        let mut inner = String::from("{");
        for member in members(value).filter(|member| !is_outer(member) && !is_only_tag(member)) {
            begin_member(&mut inner, &member.name);
            inner.push_str(member.value);
        }
        inner.push('}');
        self.is_changed = true;
        let chosen = Member { name: field.descriptor.name().into(), value: &inner };
        self.object(form, members(value).filter(is_outer).chain([chosen]).collect::<Vec<_>>().into_iter())
    }

    fn object<'a>(
        &mut self,
        form: &'f MessageForm,
        members: impl Iterator<Item = Member<'a>>,
    ) -> Result<(), String> {
        let (mut given, mut unknown) = (Vec::new(), None);
        self.out.push('{');
        for Member { name, value } in members {
            let Some(field) = form.field(&name) else {
                begin_member(&mut self.out, &name);
                self.out.push_str(value);
                unknown.get_or_insert(name);
                continue;
            };
            let is_other_name = name != field.descriptor.name() && name != field.descriptor.json_name();
            self.is_changed |= is_other_name;
            begin_member(&mut self.out, if is_other_name { field.descriptor.json_name() } else { &name });
            let is_null = value == "null" && (field.element != Element::Value || field.is_collection());
            let is_blank = if field.is_collection() { is_empty(value) } else { is_null };
            let number = field.descriptor.number();
            if (!is_null || (is_blank && field.note.is_tracked)) && !given.contains(&number) {
                given.push(number);
            }
            self.within(field.descriptor.name(), |this| {
                if is_blank && field.note.is_tracked && field.is_marked_if_given(&this.messages[0]) {
                    this.mark("")?;
                }
                if is_null { this.copy(value) } else { this.field(field, value) }
            })?;
        }
        self.out.push('}');
        let mut absent = form.fields.iter().filter(|field| !given.contains(&field.descriptor.number()));
        absent.try_for_each(|field| self.absent(field, unknown.as_deref()))
    }

    /// `unknown` is the name of a member that is no field, and so may be a misspelling.
    fn absent(&mut self, field: &FieldForm, unknown: Option<&str>) -> Result<(), String> {
        let may_be_zero = self.dialect == Dialect::Generated && !field.descriptor.supports_presence();
        if field.note.is_required && !may_be_zero {
            marks::enter(&mut self.path, field.descriptor.name());
            let hint = unknown.map(|name| format!(", and there is no field '{}'", name.escape_debug()));
            return Err(format!("it is required{}", hint.unwrap_or_default()));
        }
        if field.note.is_tracked && !field.is_marked_if_given(&self.messages[0]) {
            return self.within(field.descriptor.name(), |this| this.mark(&marks::LEFT_OUT.to_string()));
        }
        Ok(())
    }

    fn field(&mut self, field: &'f FieldForm, value: &str) -> Result<(), String> {
        if field.descriptor.is_list() && value.starts_with('[') {
            self.out.push('[');
            for (index, item) in items(value).enumerate() {
                separate(&mut self.out);
                self.within(index, |this| this.element(field, item))?;
            }
            self.copy("]")
        } else if field.descriptor.is_map() && value.starts_with('{') {
            self.out.push('{');
            for Member { name, value } in members(value) {
                begin_member(&mut self.out, &name);
                self.within(name, |this| this.element(field, value))?;
            }
            self.copy("}")
        } else if field.is_collection() {
            self.copy(value)
        } else {
            self.element(field, value)
        }
    }

    fn element(&mut self, field: &'f FieldForm, value: &str) -> Result<(), String> {
        let values = &field.note.values;
        match field.element {
            Element::Message(index) if self.depth < DEPTH_MAX => self.message(&self.messages[index], value),
            Element::Text if field.note.format == DECIMAL && is_number(value) => {
                self.is_changed = true;
                self.copy(&format!("\"{value}\""))
            }
            Element::Text if value.starts_with('"') && !values.is_empty() && !allows(field, value) => {
                Err(format!("it must be {}", one_of(values.iter())))
            }
            _ => self.copy(value),
        }
    }

    /// Returns the member of a union with a tag that an object stands for.
    fn variant_for(
        &mut self,
        form: &'f MessageForm,
        object: &str,
    ) -> Result<(&'f FieldForm, &'f MessageForm), String> {
        let tag = &form.json.tag;
        let mut variants = form.members().filter_map(|field| Some((field, self.form_of(field)?)));
        let found = match members(object).find(|member| member.name == *tag) {
            Some(Member { value, .. }) => {
                let name = form.json.cases.get(&*content(value));
                variants.find(|(field, _)| name.is_some_and(|name| name == field.descriptor.name()))
            }
            // Without its tag, the object has to fit exactly one.
            None => only(variants.filter(|(_, variant)| fits(variant, object, form))),
        };
        found.ok_or_else(|| {
            marks::enter(&mut self.path, tag);
            format!("it must be {}", one_of(form.json.cases.keys()))
        })
    }

    /// Returns the member of a union without a tag that has this kind of value.
    fn member_for(&self, form: &'f MessageForm, value: &str) -> Option<&'f FieldForm> {
        let first = |test: &dyn Fn(&FieldForm) -> bool| form.members().find(|field| test(field));
        let of_kind = |element: Element| first(&|field| field.element == element);
        let wrapper = |test: fn(&FieldForm) -> bool| {
            first(&|field| self.form_of(field).and_then(MessageForm::wrapped).is_some_and(test))
        };
        let found = match value.as_bytes().first()? {
            b't' | b'f' => of_kind(Element::Bool),
            b'[' => wrapper(|field| field.descriptor.is_list()),
            b'{' => {
                let is_object =
                    |field: &&FieldForm| self.form_of(field).is_some_and(|inner| !inner.json.unwrap);
                let objects = || form.members().filter(is_object);
                let is_fit =
                    |field: &&FieldForm| self.form_of(field).is_some_and(|inner| fits(inner, value, form));
                (only(objects().filter(is_fit)))
                    .or_else(|| wrapper(|field| field.descriptor.is_map()))
                    .or_else(|| only(objects()))
            }
            b'"' => {
                let is_text =
                    |field: &FieldForm| field.element == Element::Text && field.note.values.is_empty();
                (first(&|field| allows(field, value)))
                    .or_else(|| first(&|field| is_text(field) && field.note.format.is_empty()))
                    .or_else(|| of_kind(Element::Time).filter(|_| value.contains(':')))
                    .or_else(|| first(&is_text))
                    .or_else(|| {
                        first(&|field| {
                            matches!(field.element, Element::Text | Element::Time | Element::Other)
                        })
                    })
            }
            _ if is_number(value) => (of_kind(Element::Integer).filter(|_| !value.contains(['.', 'e', 'E'])))
                .or_else(|| of_kind(Element::Float))
                .or_else(|| first(&|field| field.note.format == DECIMAL))
                .or_else(|| of_kind(Element::Integer)),
            _ => None,
        };
        found.or_else(|| of_kind(Element::Value))
    }

    fn form_of(&self, field: &FieldForm) -> Option<&'f MessageForm> {
        if let Element::Message(index) = field.element { self.messages.get(index) } else { None }
    }

    /// Adds a step to the path. After an error, the path leads to its cause.
    fn within(
        &mut self,
        step: impl Display,
        read: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let before = marks::enter(&mut self.path, step);
        self.depth += 1;
        read(self)?;
        self.depth -= 1;
        self.path.truncate(before);
        Ok(())
    }

    fn mark(&mut self, prefix: &str) -> Result<(), String> {
        marks::append(&mut self.marks, &format!("{prefix}{}", self.path));
        if self.marks.len() > MESSAGE_BYTES_MAX {
            return Err(format!("the encoded message exceeds the limit of {MESSAGE_BYTES_MAX} bytes"));
        }
        Ok(())
    }

    fn copy(&mut self, text: &str) -> Result<(), String> {
        self.out.push_str(text);
        Ok(())
    }
}

/// Returns `true` if a union with a tag is written in protobuf's mapping, which is accepted too.
fn is_oneof(form: &MessageForm, object: &str) -> bool {
    let chosen = only(members(object).filter(|member| !is_beside_oneof(form, &member.name)));
    chosen.is_some_and(|member| member.value.starts_with('{') && form.field(&member.name).is_some())
}

fn is_beside_oneof(form: &MessageForm, name: &str) -> bool {
    form.field(name).is_some_and(|field| !field.is_in_oneof)
}

/// Returns `true` if an object has the required fields of a member of `union`, and no unknown ones.
fn fits(variant: &MessageForm, object: &str, union: &MessageForm) -> bool {
    let mut given = Vec::new();
    for Member { name, .. } in members(object) {
        match variant.field(&name).map(|field| field.descriptor.number()) {
            Some(number) if !given.contains(&number) => given.push(number),
            None if !is_beside_oneof(union, &name) => return false,
            _ => {}
        }
    }
    variant.fields.iter().all(|field| !field.note.is_required || given.contains(&field.descriptor.number()))
}

fn allows(field: &FieldForm, string: &str) -> bool {
    let text = content(string);
    field.note.values.iter().any(|value| *value == text)
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

fn one_of<'a>(values: impl ExactSizeIterator<Item = &'a String>) -> String {
    let more = if values.len() > SHOWN_VALUES_MAX { ", …" } else { "" };
    let shown: Vec<_> = values.take(SHOWN_VALUES_MAX).map(|value| format!("{value:?}")).collect();
    format!("{}{}{more}", if shown.len() > 1 { "one of " } else { "" }, shown.join(", "))
}
