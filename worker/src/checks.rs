//! Asks a worker whether its code can read a stored item, or the value of a promise.

use crate::{
    errors::{lossy_text, shortened},
    items::{first_value, settled_value, storable},
    losses::Interruption,
    round::decode_event,
    worker::Run,
};
use afdg_agent::{
    encoded::check_signal_position,
    events::{EVENTS_ENTITY, STATE_ENTITY, VERSION_ENTITY},
    host::ItemCheck,
    item,
};
use afdg_types::{
    access::fits,
    limits::REJECTION_BYTES_MAX,
    waits::{SIGNAL_ENTITY_PREFIX, has_promised_items},
};
use afdg_worker_api::{
    Api,
    hello::TypeShape,
    wire::{Reader, WireError, Writer},
};

#[derive(Clone, Copy)]
pub(crate) enum Question<'a> {
    Item {
        entity: &'a str,
        item: &'a [u8],
    },
    /// The value is JSON.
    Promise {
        label: &'a str,
        value: &'a [u8],
    },
}

pub(crate) struct Checked {
    pub result: ItemCheck,
    /// The item as the code would store it, if the code can read only that form.
    pub adapted: Option<Vec<u8>>,
}

impl Checked {
    pub fn unreadable(error: String) -> Self {
        Self { result: ItemCheck::Unreadable { error }, adapted: None }
    }

    pub fn into_result(self) -> Result<(), String> {
        match self.result {
            // The decoder may quote the whole value.
            ItemCheck::Unreadable { error } => Err(shortened(error, REJECTION_BYTES_MAX)),
            _ => Ok(()),
        }
    }
}

/// Checks a value against the declarations of the type with this index.
pub(crate) async fn ask(
    mut run: Run,
    type_index: usize,
    question: Question<'_>,
) -> Result<Checked, Interruption> {
    let api = std::sync::Arc::clone(&run.worker.api);
    let shape = &api.hello().types[type_index];
    let (kind, patterns, name, value) = match question {
        Question::Item { entity, item } => ("item", &shape.entities, entity, first_value(item)),
        Question::Promise { label, value } => ("promise", &shape.promises, label, value),
    };
    let without_worker = |result| Ok(Checked { result, adapted: None });
    if let Question::Item { entity, item } = question
        && let Some(result) = check_own_entity(&api, shape, entity, item)
    {
        let readable = ItemCheck::Readable { ignored: Vec::new() };
        return without_worker(result.map_or_else(|error| ItemCheck::Unreadable { error }, |()| readable));
    }
    let Some(index) = patterns.iter().position(|pattern| fits(pattern, name)) else {
        return without_worker(ItemCheck::Undeclared);
    };
    let write = |out: &mut Writer, number| {
        out.list(6).text("check").unsigned(number).unsigned(type_index as u64);
        out.text(kind).unsigned(index as u64).bytes(value);
    };
    let answer = run.ask(None, &write).await?;
    Ok(read_answer(&answer.bytes).unwrap_or_else(|error| Checked::unreadable(error.to_string())))
}

/// Checks the entities of events, named promises and signals, whose form the grid defines. Returns `None` for all others.
fn check_own_entity(api: &Api, shape: &TypeShape, entity: &str, item: &[u8]) -> Option<Result<(), String>> {
    let is_value = || Reader::new(item).value().map(drop).map_err(|error| error.to_string());
    if entity.starts_with(SIGNAL_ENTITY_PREFIX) {
        return Some(check_signal_position(item));
    }
    if has_promised_items(entity) {
        let is_rejection = item::decode::<std::collections::BTreeMap<String, String>>(item)
            .is_ok_and(|fields| fields.keys().eq(["rejection"]));
        return Some(if is_rejection {
            Ok(())
        } else {
            settled_value(item).map(drop).map_err(|error| error.0)
        });
    }
    let events = shape.events.as_ref()?;
    match entity {
        EVENTS_ENTITY => Some(decode_event(api, events, item).map(drop)),
        STATE_ENTITY => Some(is_value()),
        VERSION_ENTITY => Some(item::decode::<u32>(item).map(drop)),
        _ => None,
    }
}

fn read_answer(answer: &[u8]) -> Result<Checked, WireError> {
    let mut input = Reader::new(answer);
    let (error, ignored) = (input.optional(lossy_text)?, input.each(lossy_text)?);
    let adapted = input.optional(Reader::bytes)?.and_then(|item| storable(item).ok()).map(Vec::from);
    let error =
        error.or_else(|| adapted.as_ref().map(|_| "it has a float in place of an integer".to_owned()));
    let result = error.map_or(ItemCheck::Readable { ignored }, |error| ItemCheck::Unreadable { error });
    Ok(Checked { result, adapted })
}
