//! Rewrites a message that is in protobuf's mapping, with default values, for its reader.

use crate::{
    Dialect, Form,
    form::{DEPTH_MAX, Element, FieldForm, MessageForm},
    text::{Member, begin_member, is_empty, items, members, push_string, separate},
};
use afdg_types::marks;
use std::{collections::BTreeSet, fmt::Display};

struct Writer<'f> {
    messages: &'f [MessageForm],
    is_plain: bool,
    marks: BTreeSet<&'f str>,
    path: String,
    depth: usize,
    out: String,
}

impl Form {
    /// Rewrites the JSON of the message `encoded`. The result has no spaces between its values, unless it is `json` itself.
    pub fn write(&self, json: String, encoded: &[u8], dialect: Dialect) -> String {
        let is_plain = dialect == Dialect::Plain && self.has_plain_parts();
        let mut fields = self.messages.iter().flat_map(|message| &message.fields);
        if !is_plain && !fields.any(|field| field.note.is_tracked) {
            return json;
        }
        let (marks, out) = (marks::of(encoded).collect(), String::with_capacity(json.len()));
        let mut writer =
            Writer { messages: &self.messages, is_plain, marks, path: String::new(), depth: 0, out };
        writer.message(&self.messages[0], &json);
        writer.out
    }
}

impl<'f> Writer<'f> {
    fn message(&mut self, form: &'f MessageForm, object: &str) {
        let is_set = |member: &Member| member.value != "null";
        let known = |member| with_field(form, member);
        if self.is_plain && form.json.unwrap {
            let Some((field, value)) = members(object).filter(is_set).find_map(known) else {
                return self.out.push_str("null");
            };
            // Otherwise, `5` could not be told from `"5"`.
            if field.is_in_oneof && field.element == Element::Integer {
                return self.out.push_str(value.trim_matches('"'));
            }
            return self.within(field.descriptor.name(), |this| this.field(field, value));
        }
        self.out.push('{');
        let has_tag = self.is_plain && !form.json.tag.is_empty();
        let chosen = members(object)
            .filter(|_| has_tag)
            .filter(is_set)
            .filter_map(known)
            .find(|(field, _)| field.is_in_oneof);
        match chosen.map(|(field, value)| (field, field.element, value)) {
            Some((field, Element::Message(index), value)) => {
                let (variant, tag) = (&self.messages[index], &form.json.tag);
                let case = form.json.cases.iter().find(|(_, name)| *name == field.descriptor.name());
                if let Some((text, _)) = case.filter(|_| variant.field(tag).is_none()) {
                    begin_member(&mut self.out, tag);
                    push_string(&mut self.out, text);
                }
                self.within(field.descriptor.name(), |this| this.fields(variant, members(value)));
                let is_outer = |member: &Member| {
                    form.field(&member.name).is_some_and(|field| !field.is_in_oneof)
                        && variant.field(&member.name).is_none()
                };
                self.fields(form, members(object).filter(is_outer));
            }
            _ => self.fields(form, members(object)),
        }
        self.out.push('}');
    }

    fn fields<'a>(&mut self, form: &'f MessageForm, members: impl Iterator<Item = Member<'a>>) {
        let mut written = Vec::new();
        for Member { name, value } in members {
            let Some(field) = form.field(&name) else {
                begin_member(&mut self.out, &name);
                self.out.push_str(value);
                continue;
            };
            written.push(field.descriptor.number());
            self.within(field.descriptor.name(), |this| {
                let is_blank = field.note.is_tracked && field.is_collection() && is_empty(value);
                if field.descriptor.number() != marks::FIELD && (!is_blank || this.is_given(field)) {
                    begin_member(&mut this.out, &name);
                    this.field(field, value);
                }
            });
        }
        let tracked = form.fields.iter().filter(|field| field.note.is_tracked && !field.is_collection());
        for field in tracked.filter(|field| !written.contains(&field.descriptor.number())) {
            self.within(field.descriptor.name(), |this| {
                if this.is_given(field) {
                    begin_member(&mut this.out, field.descriptor.json_name());
                    this.out.push_str("null");
                }
            });
        }
    }

    fn field(&mut self, field: &'f FieldForm, value: &str) {
        let form = match field.element {
            Element::Message(index) if self.depth < DEPTH_MAX && value != "null" => &self.messages[index],
            _ => return self.out.push_str(value),
        };
        if field.descriptor.is_list() {
            self.out.push('[');
            for (index, item) in items(value).enumerate() {
                separate(&mut self.out);
                self.within(index, |this| this.message(form, item));
            }
            self.out.push(']');
        } else if field.descriptor.is_map() {
            self.out.push('{');
            for Member { name, value } in members(value) {
                begin_member(&mut self.out, &name);
                self.within(name, |this| this.message(form, value));
            }
            self.out.push('}');
        } else {
            self.message(form, value);
        }
    }

    /// Returns `true` if the current field, which has no content, is empty or null instead of absent.
    fn is_given(&self, field: &FieldForm) -> bool {
        match field.is_marked_if_given(&self.messages[0]) {
            true => self.marks.contains(self.path.as_str()),
            false => !self.marks.contains(format!("{}{}", marks::LEFT_OUT, self.path).as_str()),
        }
    }

    fn within(&mut self, step: impl Display, write: impl FnOnce(&mut Self)) {
        let before = marks::enter(&mut self.path, step);
        self.depth += 1;
        write(self);
        self.depth -= 1;
        self.path.truncate(before);
    }
}

fn with_field<'f, 'a>(form: &'f MessageForm, member: Member<'a>) -> Option<(&'f FieldForm, &'a str)> {
    Some((form.field(&member.name)?, member.value))
}
