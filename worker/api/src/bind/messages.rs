//! Finds the protobuf messages of records and events, which no rpc names.

use super::{ADVICE_WITHOUT_FILE, Binder};
use crate::{BoundMethod, Codec, hello::TypeShape};
use prost_reflect::MessageDescriptor;

impl<'a> Binder<'a> {
    /// Returns an entry for each message of the hello. `methods` follows [`Hello::methods`](crate::Hello::methods).
    pub(super) fn messages(&mut self, methods: &[Result<BoundMethod, String>]) -> Vec<Result<Codec, String>> {
        let hello = self.hello;
        let mut subscribed: Vec<Vec<&BoundMethod>> = vec![Vec::new(); hello.messages.len()];
        for ((_, method), bound) in hello.methods().zip(methods) {
            if let (Some(_), Ok(bound)) = (&method.subscribe, bound) {
                subscribed[method.request].push(bound);
            }
        }
        subscribed.iter().enumerate().map(|(index, subscribers)| self.message(index, subscribers)).collect()
    }

    fn message(&mut self, index: usize, subscribers: &[&BoundMethod]) -> Result<Codec, String> {
        let hosted = || self.hello.types.iter().filter(|shape| shape.hosted);
        // Events come first: they are stored with their name, which another publisher must not change.
        let emitting =
            hosted().filter(|shape| shape.events.as_ref().is_some_and(|events| events.message == index));
        let writers: Vec<_> =
            emitting.chain(hosted().filter(|shape| shape.publishes.contains(&index))).collect();
        let Some(writer) = writers.first() else {
            return match subscribers.first() {
                Some(subscriber) => Ok(subscriber.request.clone()),
                None => self.unused_message(index),
            };
        };
        let subject = self.subject(writer, None);
        let found =
            self.find_message(index, &writers).map_err(|problem| vec![format!("{subject}: {problem}")]);
        let codec = found.and_then(|message| {
            Codec::new(&self.hello.messages, index, &message).map_err(|mismatches| {
                mismatches.iter().map(|mismatch| self.finding(writer, &subject, mismatch)).collect()
            })
        });
        let codec = codec.map_err(|findings| self.report(writer, findings))?;
        for BoundMethod { type_index, agent_type, name, request, .. } in subscribers {
            let (published, subscribed) = (codec.full_name(), request.full_name());
            if published != subscribed && self.is_newest_handler(&self.hello.types[*type_index], name) {
                self.findings.push(format!(
                    "{agent_type}.{name}: the method takes records of {subscribed}, but {subject} publishes the same class as \
                     {published}; give the class one of these full names, and use that message in both places"
                ));
            }
        }
        Ok(codec)
    }

    /// Binds a message that no hosted type needs for records or events. A test may still publish or read it.
    fn unused_message(&self, index: usize) -> Result<Codec, String> {
        let message = self.find_message(index, &[])?;
        Codec::new(&self.hello.messages, index, &message).map_err(|mismatches| {
            let lines =
                mismatches.iter().map(|mismatch| format!("{}; edit the code or that file", mismatch.text));
            lines.collect::<Vec<_>>().join("\n")
        })
    }

    /// Finds a message by its full name, or else in the package of one of its `users`, or else by a unique name.
    fn find_message(&self, index: usize, users: &[&'a TypeShape]) -> Result<MessageDescriptor, String> {
        let (pool, folder) = (self.protos.pool(), self.protos.folder().display());
        let name = self.hello.messages[index].name.as_deref();
        let name = name.ok_or("a message without a name can't be a record or an event; give it one")?;
        let advice = if users.iter().any(|shape| self.is_generated(shape)) {
            ADVICE_WITHOUT_FILE
        } else {
            "add it to the .proto file of the type that publishes it"
        };
        let missing = || format!("no .proto file in {folder} has the message {name}; {advice}");
        if name.contains('.') {
            return pool.get_message_by_name(name).ok_or_else(missing);
        }
        let packages = users.iter().filter_map(|shape| Some(shape.name.rsplit_once('.')?.0));
        let near = packages.filter_map(|package| pool.get_message_by_name(&format!("{package}.{name}")));
        // A hand-written message comes first, as it does for generating.
        if let Some(message) =
            near.min_by_key(|message| self.protos.is_generated(message.parent_file().name()))
        {
            return Ok(message);
        }
        // A class named `Record` or `Value` is the author's own.
        let own = pool
            .all_messages()
            .filter(|message| !matches!(message.package_name(), "afdg" | "google.protobuf"));
        match &own.filter(|message| message.name() == name && !message.is_map_entry()).collect::<Vec<_>>()[..]
        {
            [] => Err(missing()),
            [message] => Ok(message.clone()),
            several => {
                let names: Vec<_> = several.iter().map(MessageDescriptor::full_name).collect();
                Err(format!(
                    "the message {name} could be {}; give it its full name in the code",
                    names.join(" or ")
                ))
            }
        }
    }
}
