//! Combines a draft with what else the generated files have, and assigns the definitions to files.

use super::{
    draft::Draft,
    folder::Folder,
    model::{Message, Part, Role, Service},
    names::{free_name, package_of, short_name},
    numbers, render,
};
use crate::{ApiError, ProtoFile};
use afdg_agent_build::reading::OPTIONS_PROTO_NAME;
use std::collections::{BTreeMap, BTreeSet};

type Messages = BTreeMap<String, Message>;

/// The definitions of all generated files.
struct Layout<'a> {
    old: &'a Folder,
    services: BTreeMap<String, Service>,
    messages: Messages,
    /// The messages that belong in a [`Part::Shared`].
    shared: BTreeSet<String>,
}

/// Returns all generated files.
pub(super) fn files(mut draft: Draft, old: &Folder) -> Result<Vec<ProtoFile>, ApiError> {
    let mut services = old.services.clone();
    services
        .retain(|name, _| !draft.services.contains_key(name) && !old.hand_written.services.contains(name));
    let by_hand = old.messages.keys().filter(|name| old.hand_written.used.contains(short_name(name)));
    let by_hand: Vec<_> = by_hand.cloned().collect();
    let pinned = reachable(services.values().flat_map(Service::messages).chain(&by_hand), &old.messages);
    let replaced = numbers::assign(&mut draft, old, &pinned)?;
    mark_record_keys(&mut draft, old, &services)?;
    services.append(&mut draft.services);

    let mut messages = old.messages.clone();
    messages.append(&mut draft.messages);
    messages.retain(|name, _| old.external_file(name).is_none());
    // Topics may still have records of a message that nothing publishes any more.
    let retired = old.shared.iter().filter(|name| !replaced.contains(*name));
    let used =
        reachable(services.values().flat_map(Service::messages).chain(&by_hand).chain(retired), &messages);
    messages.retain(|name, _| used.contains(name));

    let of_services =
        services.iter().flat_map(|(name, service)| service.messages().map(move |used| (name, used)));
    let of_messages =
        messages.iter().flat_map(|(name, message)| message.nested().map(move |used| (name, used)));
    let foreign = of_services.chain(of_messages).filter(|(user, used)| package_of(user) != package_of(used));
    let shared =
        reachable(foreign.map(|(_, used)| used).chain(&draft.in_topics).chain(&old.shared), &messages);
    let layout = Layout { old, services, messages, shared };
    layout.check_shared()?;
    Ok(layout.render())
}

/// Returns those of `messages` that are among `roots` or within them.
fn reachable<'a>(roots: impl Iterator<Item = &'a String>, messages: &'a Messages) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut to_visit: Vec<_> = roots.collect();
    while let Some(name) = to_visit.pop() {
        if let Some(message) = messages.get(name)
            && found.insert(name.clone())
        {
            to_visit.extend(message.nested());
        }
    }
    found
}

/// Marks the key fields of subscribed messages. A message keeps its key if only `kept` or hand-written types take it.
fn mark_record_keys(
    draft: &mut Draft,
    old: &Folder,
    kept: &BTreeMap<String, Service>,
) -> Result<(), ApiError> {
    let mut findings = Vec::new();
    for (name, message) in &mut draft.messages {
        let takes = |service: &Service| service.methods.values().any(|method| method.request == *name);
        let other = kept.iter().find(|(_, service)| takes(service)).map(|(other, _)| other);
        let is_taken = other.is_some() || old.hand_written.requests.contains(short_name(name));
        let mut before =
            old.messages.get(name).filter(|_| is_taken).into_iter().flat_map(|before| &before.fields);
        let before = before.find(|field| field.role == Role::DataAndKey).map(|field| &field.name);
        let wanted = draft.record_keys.get(name);
        let key = wanted.map_or(before, |wanted| wanted.field.as_ref());
        if let Some((wanted, other)) = wanted.zip(other).filter(|_| key != before) {
            findings.push(format!(
                "{} subscribes to {name} with another key than {other}; a message has one key field, so give both the \
                 same `key`, and run `afdg proto` with the files of both",
                wanted.method
            ));
        }
        for field in message.fields.iter_mut().filter(|field| !field.is_added()) {
            field.role = if key == Some(&field.name) { Role::DataAndKey } else { Role::Data };
            field.is_optional &= field.role == Role::Data;
        }
    }
    ApiError::check(findings)
}

impl Layout<'_> {
    fn check_shared(&self) -> Result<(), ApiError> {
        let mut findings = Vec::new();
        let mut imports = BTreeMap::<&str, BTreeMap<&str, &str>>::new();
        for (name, message) in self.messages.iter().filter(|(name, _)| self.shared.contains(*name)) {
            if message.fields.iter().any(|field| field.role == Role::Key) {
                findings.push(format!(
                    "{name} is the name of a generated request, and of a message that a topic or another package uses; \
                     rename that message"
                ));
            }
            let others =
                message.nested().filter(|used| self.shared.contains(*used)).map(|used| package_of(used));
            let package = package_of(name);
            imports
                .entry(package)
                .or_default()
                .extend(others.filter(|other| *other != package).map(|other| (other, &**name)));
        }
        for (package, direct) in &imports {
            let cyclic = direct.iter().find(|(other, _)| leads_to(&imports, other, package));
            findings.extend(cyclic.map(|(other, message)| {
                format!(
                    "{message} contains a message of {other}, whose messages contain one of {package}, but .proto files \
                     can't import each other; give these messages full names in one package"
                )
            }));
        }
        ApiError::check(findings)
    }

    fn render(&self) -> Vec<ProtoFile> {
        let of_services = self.services.keys().map(|name| (package_of(name), Part::Main));
        let of_messages = self.messages.keys().map(|name| self.place(name));
        // A file that has lost all definitions stays, because a hand-written one may import it.
        let on_disk = self.old.files.keys().map(|(package, part)| (package.as_str(), *part));
        let places: BTreeSet<_> = of_services.chain(of_messages).chain(on_disk).collect();
        let mut names = BTreeMap::new();
        for &place in &places {
            let name = self.file_name(place, &names);
            names.insert(place, name);
        }
        names
            .iter()
            .map(|(place, name)| ProtoFile { name: name.clone(), text: self.text(*place, &names) })
            .collect()
    }

    fn place<'n>(&self, message: &'n str) -> (&'n str, Part) {
        (package_of(message), if self.shared.contains(message) { Part::Shared } else { Part::Main })
    }

    /// Returns a name such as `bank/v1/bank.proto`, or `bank/v1/bank_generated.proto` if another file has that one.
    fn file_name(&self, (package, part): (&str, Part), named: &BTreeMap<(&str, Part), String>) -> String {
        if let Some(file) = self.old.files.get(&(package.to_owned(), part)) {
            return file.name.clone();
        }
        let is_version =
            |word: &&str| word.strip_prefix('v').is_some_and(|rest| rest.starts_with(char::is_numeric));
        let stem = match part {
            Part::Main => package.rsplit('.').find(|word| !is_version(word)).unwrap_or("agents"),
            Part::Shared => "events",
        };
        let path = |stem: &str| format!("{}/{}.proto", package.replace('.', "/"), stem.to_ascii_lowercase());
        let generated = self.old.files.values().map(|file| &file.name).chain(named.values());
        let taken: Vec<_> = generated.chain(&self.old.hand_written.file_names).collect();
        path(&free_name(stem, &format!("{stem}_generated"), |stem| taken.contains(&&path(stem))))
    }

    fn text(&self, place: (&str, Part), names: &BTreeMap<(&str, Part), String>) -> String {
        let (package, part) = place;
        let services = self.services.iter().filter(|(name, _)| (package_of(name), Part::Main) == place);
        let services: Vec<_> = services.map(|(_, service)| service).collect();
        let messages: Vec<_> = self.messages.iter().filter(|(name, _)| self.place(name) == place).collect();
        let mut imports = BTreeSet::new();
        let mut fields = messages.iter().flat_map(|(_, message)| &message.fields);
        let has_json = messages.iter().any(|(_, message)| message.json.is_some());
        if !services.is_empty() || has_json || fields.any(|field| field.role != Role::Data) {
            imports.insert(OPTIONS_PROTO_NAME);
        }
        let of_services = services.iter().flat_map(|service| service.method_messages());
        for used in of_services.chain(messages.iter().flat_map(|(_, message)| message.nested())) {
            let generated = names.get(&self.place(used)).filter(|_| self.place(used) != place);
            imports.extend(self.old.external_file(used).or(generated.map(String::as_str)));
        }
        let options = self.old.files.get(&(package.to_owned(), part)).map(|file| &file.options[..]);
        let mut blocks = vec![render::preamble(package, part, &imports, options.unwrap_or_default())];
        blocks.extend(services.iter().map(|service| service.text.clone()));
        blocks.extend(messages.iter().map(|(name, message)| render::message(name, message)));
        blocks.join("\n")
    }
}

/// Returns `true` if the package `from` imports `to`, directly or not.
fn leads_to(imports: &BTreeMap<&str, BTreeMap<&str, &str>>, from: &str, to: &str) -> bool {
    let (mut seen, mut to_visit) = (BTreeSet::new(), vec![from]);
    while let Some(package) = to_visit.pop() {
        if seen.insert(package) {
            to_visit.extend(imports.get(package).into_iter().flat_map(BTreeMap::keys));
        }
    }
    seen.contains(to)
}
