//! Turns hellos into services, and into messages without numbers.
//!
//! Several of the authors' messages can end up in one: those of a type's versions, and equal ones of different types.
//! Each is *merged* into its target. The newest versions come first, so they decide on names, comments and options.

use super::{
    fields,
    folder::Folder,
    identities::{ShapeId, hosted_types, identities, in_package},
    model::{Container, Field, FieldType, Item, Message, Role, Service, Signature},
    names::{HTTP_REQUEST, RECORD, TIMESTAMP, VALUE, check_full_name, field_name, package_of, short_name},
    render,
};
use crate::{
    ApiError, Hello,
    hello::{FieldShape, MessageShape, MethodShape, TypeShape},
    text::is_identifier,
};
use heck::ToUpperCamelCase;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// The definitions that the workers' types require in generated files.
#[derive(Default)]
pub(super) struct Draft {
    pub(super) services: BTreeMap<String, Service>,
    pub(super) messages: BTreeMap<String, Message>,
    /// The messages that are published or subscribed to.
    pub(super) in_topics: BTreeSet<String>,
    /// For each subscribed message, the field that selects the agent.
    pub(super) record_keys: BTreeMap<String, RecordKey>,
    /// The former names of event messages.
    pub(super) former_names: BTreeMap<String, Vec<String>>,
    /// The names that older versions give their events, each with the newest name. Both get the same fields.
    pub(super) former_events: BTreeMap<String, String>,
}

pub(super) struct RecordKey {
    pub(super) field: Option<String>,
    /// The first subscribed method, with its type.
    pub(super) method: String,
}

/// One version of a type, with the index of its hello.
#[derive(Clone, Copy)]
struct Owner<'a> {
    hello: usize,
    shape: &'a TypeShape,
}

/// The names and types of a message's fields, without the names of nested messages.
type Outline = BTreeSet<(String, String)>;

struct Drafter<'a> {
    hellos: &'a [&'a Hello],
    old: &'a Folder,
    identities: BTreeMap<ShapeId, String>,
    draft: Draft,
    /// For each target, what the types and their versions have merged into it.
    outlines: BTreeMap<String, BTreeMap<(&'a str, u32), Outline>>,
    merged: BTreeSet<(String, ShapeId, &'a str, u32)>,
    /// The messages that are being merged, so that an unnamed one can contain itself.
    parents: Vec<(ShapeId, String)>,
    findings: Vec<String>,
}

pub(super) fn draft(hellos: &[&Hello], old: &Folder) -> Result<Draft, ApiError> {
    let mut drafter = Drafter {
        hellos,
        old,
        identities: identities(hellos, old),
        draft: Draft::default(),
        outlines: BTreeMap::new(),
        merged: BTreeSet::new(),
        parents: Vec::new(),
        findings: Vec::new(),
    };
    let mut types = BTreeMap::<&str, Vec<Owner<'_>>>::new();
    for (index, hello) in hellos.iter().enumerate() {
        for shape in hosted_types(hello) {
            types.entry(&shape.name).or_default().push(Owner { hello: index, shape });
        }
    }
    for versions in types.values_mut() {
        versions.sort_by_key(|owner| Reverse(owner.shape.version));
        drafter.add_record_keys(versions);
        drafter.findings.extend(changed_methods(versions));
    }
    types.retain(|name, _| !old.hand_written.services.contains(*name));
    let invalid = types.keys().filter_map(|name| Some((name, check_full_name(name).err()?)));
    ApiError::check(invalid.map(|(name, rule)| format!("the agent type `{name}` {rule}")))?;
    for age in 0..types.values().map(Vec::len).max().unwrap_or(0) {
        for owner in types.values().filter_map(|versions| versions.get(age)) {
            drafter.add_version(*owner);
        }
    }
    drafter.check_messages();
    let Drafter { mut draft, findings, .. } = drafter;
    for (versions, service) in types.values().zip(draft.services.values_mut()) {
        let methods: Vec<_> = methods_of(versions).map(|(_, method)| method).collect();
        service.text = render::service(versions[0].shape, &methods, service);
    }
    ApiError::check(findings)?;
    Ok(draft)
}

/// Returns each method of a type once, from the newest version that has it.
fn methods_of<'a>(versions: &[Owner<'a>]) -> impl Iterator<Item = (Owner<'a>, &'a MethodShape)> {
    let mut seen = BTreeSet::new();
    let all = versions.iter().flat_map(|owner| owner.shape.methods.iter().map(|method| (*owner, method)));
    all.filter(move |(_, method)| seen.insert(&method.name))
}

/// Returns the findings for methods that are of another kind in an older version. A file can only say one.
fn changed_methods(versions: &[Owner<'_>]) -> Vec<String> {
    let effects = |method: &MethodShape| match (method.streams, method.read_only, method.transaction) {
        (true, ..) => "streams",
        (false, true, false) => "is read-only",
        (false, true, true) => "is a read-only transaction",
        (false, false, false) => "may write",
        (false, false, true) => "is a transaction",
    };
    let kind = |method: &MethodShape| {
        format!("{}{}", if method.internal { "is internal and " } else { "" }, effects(method))
    };
    let mut findings = Vec::new();
    for (newest, method) in methods_of(versions) {
        for Owner { shape, .. } in versions {
            let older =
                shape.methods.iter().find(|older| older.name == method.name && kind(older) != kind(method));
            findings.extend(older.map(|older| {
                let (name, version) = (&method.name, newest.shape.version);
                format!(
                    "{}.{name} {} in version {version}, but {} in version {}; change it in both, or give the newer method a \
                     new name",
                    shape.name,
                    kind(method),
                    kind(older),
                    shape.version
                )
            }));
        }
    }
    findings
}

impl<'a> Drafter<'a> {
    /// The option `(afdg.key)` belongs to the message, so all of its subscribers must agree.
    fn add_record_keys(&mut self, versions: &[Owner<'a>]) {
        for (owner, method) in methods_of(versions) {
            let Some(subscribe) = &method.subscribe else { continue };
            let Some(name) = self.identities.get(&(owner.hello, method.request)) else { continue };
            let method = format!("{}.{}", owner.shape.name, method.name);
            let field = subscribe.key.as_deref().map(field_name);
            if name == RECORD && field.is_some() {
                self.findings
                    .push(format!("{method} takes raw records, which have no key field; remove `key`"));
            }
            if self.old.external_file(name).is_some() {
                continue;
            }
            let own = RecordKey { field: field.clone(), method: method.clone() };
            let first = self.draft.record_keys.entry(name.clone()).or_insert(own);
            if first.field != field {
                self.findings.push(format!(
                    "{} and {method} subscribe to {name} with different keys; a message has one key field, so give \
                     both the same `key`, or publish a second message",
                    first.method
                ));
            }
        }
    }

    fn add_version(&mut self, owner: Owner<'a>) {
        let shape = owner.shape;
        let mut service = self.draft.services.remove(&shape.name).unwrap_or_default();
        for method in &shape.methods {
            let signature = self.add_method(owner, method, service.methods.get(&method.name));
            service.methods.insert(method.name.clone(), signature);
        }
        if let Some(events) = &shape.events {
            let name = self.identity(owner, events.message);
            // An older version's events are in the same list, so they must have the same numbers.
            let newest = service.events.get_or_insert(name.clone()).clone();
            let former = events.former_names.iter().map(|former| in_package(former, package_of(&name)));
            self.draft.former_names.entry(newest.clone()).or_default().extend(former);
            self.merge(owner, events.message, &newest, &[]);
            if name != newest && self.old.external_file(&name).is_none() {
                self.draft.former_events.insert(name.clone(), newest);
                service.publishes.push(name);
            }
        }
        for &index in &shape.publishes {
            let name = self.identity(owner, index);
            self.merge(owner, index, &name, &[]);
            service.publishes.push(name);
        }
        service.publishes.sort();
        service.publishes.dedup();
        self.draft.services.insert(shape.name.clone(), service);
    }

    /// Merges a method's messages into those of a `newer` version of the method, or else into their own.
    fn add_method(&mut self, owner: Owner<'a>, method: &MethodShape, newer: Option<&Signature>) -> Signature {
        let prefix = format!("{}{}", owner.shape.name, method.name.to_upper_camel_case());
        let request = match (newer, &method.subscribe) {
            (Some(newer), _) => newer.request.clone(),
            (None, Some(_)) => self.identity(owner, method.request),
            (None, None) if method.http.is_some() => HTTP_REQUEST.to_owned(),
            (None, None) => format!("{prefix}Request"),
        };
        let named = if method.streams { None } else { self.own_name(owner, method.response, &prefix) };
        let response = newer.map(|newer| newer.response.clone()).or(named);
        let response = response.unwrap_or_else(|| format!("{prefix}Response"));
        let cursor = method.streams.then_some(Role::Cursor);
        let key =
            (!self.draft.in_topics.contains(&request) && method.subscribe.is_none()).then_some(Role::Key);
        self.merge(owner, method.request, &request, &Vec::from_iter(key.into_iter().chain(cursor)));
        self.merge(owner, method.response, &response, cursor.as_slice());
        Signature { request, response }
    }

    /// Returns the name of a message that is published or subscribed to.
    fn identity(&mut self, owner: Owner<'a>, index: usize) -> String {
        // A valid hello has a name for each such message.
        let name = self.identities.get(&(owner.hello, index)).cloned().unwrap_or_default();
        self.draft.in_topics.insert(name.clone());
        name
    }

    /// Returns the full name of a named message that the definition `user` refers to.
    fn own_name(&self, owner: Owner<'a>, index: usize, user: &str) -> Option<String> {
        if let Some(identity) = self.identities.get(&(owner.hello, index)) {
            return Some(identity.clone());
        }
        let name = self.hellos[owner.hello].messages[index].name.as_deref()?;
        // Generic classes and titles have names such as `Page[Item]` and `Order line`.
        let is_loose = name.is_ascii() && !name.contains('.') && !is_identifier(name);
        let name = if is_loose { name.to_upper_camel_case() } else { name.to_owned() };
        Some(in_package(&name, package_of(user)))
    }

    /// Adds the fields of an author's message to `target`, and the key and cursor fields in `added`.
    fn merge(&mut self, owner: Owner<'a>, index: usize, target: &str, added: &[Role]) {
        if self.old.external_file(target).is_some() {
            return;
        }
        let (type_name, version) = (owner.shape.name.as_str(), owner.shape.version);
        let shape = &self.hellos[owner.hello].messages[index];
        let new = || Message { doc: shape.doc.clone(), json: fields::json_of(shape), ..Message::default() };
        let message = self.draft.messages.entry(target.to_owned()).or_insert_with(new);
        // An older version may have a member that the newest one lacks.
        if let Some((json, own)) = message.json.as_mut().zip(fields::json_of(shape)) {
            json.cases = own.cases.into_iter().chain(std::mem::take(&mut json.cases)).collect();
        }
        message.has_marks |=
            added.contains(&Role::Key) && fields::needs_marks(&self.hellos[owner.hello].messages, index);
        for field in added.iter().copied().map(fields::added) {
            if message.counterpart(&field).is_none() {
                message.fields.push(field);
            }
        }
        if !self.merged.insert((target.to_owned(), (owner.hello, index), type_name, version)) {
            return;
        }
        let outline = self.outline(target, shape);
        let first = self.outlines.entry(target.to_owned()).or_default().entry((type_name, version));
        if *first.or_insert_with(|| outline.clone()) != outline {
            return self.findings.push(two_messages(target, type_name));
        }
        // A request is no substitute for the author's message, because it has a key.
        let depth = self.parents.len();
        self.parents.extend(added.is_empty().then(|| ((owner.hello, index), target.to_owned())));
        for field in &shape.fields {
            self.merge_field(owner, target, field);
        }
        self.parents.truncate(depth);
    }

    fn outline(&mut self, target: &str, shape: &MessageShape) -> Outline {
        let mut authors_names = BTreeMap::new();
        let mut outline = Outline::new();
        for given in &shape.fields {
            let (field, _) = fields::convert(given, false);
            if let Some(other) = authors_names.insert(field.name.clone(), &given.name) {
                self.findings.push(fields::too_similar(target, other, &given.name));
            }
            if field.oneof.is_some() && field.kind.container != Container::Single {
                let name = &given.name;
                self.findings
                    .push(format!("{target}.{name} is a list or a map within a oneof; wrap it in a message"));
            }
            outline.insert((field.name, field.kind.to_string()));
        }
        outline
    }

    fn merge_field(&mut self, owner: Owner<'a>, target: &str, shape: &FieldShape) {
        let (mut field, nested) = fields::convert(shape, self.hellos[owner.hello].sdk.starts_with("python"));
        let known = self.draft.messages.get(target).and_then(|message| message.counterpart(&field));
        let known = known.map(|known| known.kind.clone());
        if let Some(index) = nested {
            let known_name = known
                .as_ref()
                .and_then(FieldType::message)
                .filter(|name| *name != TIMESTAMP && *name != VALUE);
            let name = known_name.cloned().unwrap_or_else(|| self.nested_name(owner, index, target, &field));
            field.kind.item = Item::Message(name);
        }
        let kind = field.kind.clone();
        let Some(message) = self.draft.messages.get_mut(target) else { return };
        match message.fields.iter_mut().find(|known| known.is_same(&field)) {
            None => message.fields.push(field),
            Some(known) if known.oneof.is_some() != field.oneof.is_some() => self.findings.push(format!(
                "{target}.{} is in a oneof in one message or version, but not in another; give one of the fields a new name",
                field.name
            )),
            Some(known) if known.kind == kind => known.is_optional |= field.is_optional,
            Some(known) => {
                return self.findings.push(format!(
                    "{target}.{} is `{}` in one message or version, and `{kind}` in another; give one of the fields \
                     a new name",
                    field.name, known.kind
                ));
            }
        }
        if let (Some(index), Some(name)) = (nested, kind.message()) {
            self.merge(owner, index, name, &[]);
        }
    }

    fn nested_name(&self, owner: Owner<'a>, index: usize, parent: &str, field: &Field) -> String {
        let ancestor = self.parents.iter().find(|(id, _)| *id == (owner.hello, index));
        let name = self.own_name(owner, index, parent).or_else(|| ancestor.map(|(_, name)| name.clone()));
        name.unwrap_or_else(|| format!("{parent}{}", field.name.to_upper_camel_case()))
    }

    fn check_messages(&mut self) {
        for (name, outlines) in &self.outlines {
            if let Err(rule) = check_full_name(name) {
                self.findings.push(format!("the message `{name}` {rule}"));
            }
            let is_type =
                self.draft.services.contains_key(name) || self.old.hand_written.services.contains(name);
            if is_type {
                self.findings.push(format!(
                    "{name} is the name of an agent type and of a message; rename the message, for example to {}Info",
                    short_name(name)
                ));
            }
            // Types agree if any of their versions do.
            let of_type =
                |name| outlines.iter().filter(move |((owner, _), _)| *owner == name).map(|(_, own)| own);
            let Some((first, _)) = outlines.keys().next() else { continue };
            let differs = |other| of_type(other).all(|own| of_type(*first).all(|outline| outline != own));
            if let Some((other, _)) = outlines.keys().find(|(other, _)| differs(other)) {
                self.findings.push(two_messages(name, &format!("{first} and {other}")));
            }
        }
        for (name, key) in &self.draft.record_keys {
            let (Some(message), Some(field)) = (self.draft.messages.get(name), &key.field) else { continue };
            let is_fit = |known: &Field| {
                known.name == *field && known.oneof.is_none() && known.kind == FieldType::STRING
            };
            if !message.fields.iter().any(is_fit) {
                self.findings.push(format!(
                    "{} subscribes with the key `{field}`, but {name} has no such text field outside of a oneof; name \
                     a field that has the agent's key",
                    key.method
                ));
            }
        }
    }
}

fn two_messages(name: &str, users: &str) -> String {
    format!(
        "two different messages of {users} have the name {name}; rename one, or use the same one in both places"
    )
}
