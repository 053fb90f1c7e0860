//! The entities that an agent type declares, with the types of their items.

use crate::{context::check_signal_position, host::ItemCheck, item, promise::Settled};
use afdg_types::{
    access::fits,
    waits::{SIGNAL_ENTITY_PREFIX, has_promised_items},
};
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, IgnoredAny},
};
use std::{marker::PhantomData, sync::Arc};

/// The declarations of one agent type. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Declared(Option<Arc<Vec<Declaration>>>);

#[derive(Clone)]
struct Declaration {
    pattern: String,
    check: fn(&[u8]) -> ItemCheck,
    with_integers: fn(&[u8]) -> Option<Vec<u8>>,
}

impl Declared {
    pub fn add<T: DeserializeOwned>(&mut self, pattern: &str) {
        let pattern = pattern.to_owned();
        self.push(Declaration { pattern, check: check::<T>, with_integers: item::with_integers::<T> });
    }

    /// Declares an entity whose items a function checks.
    pub fn add_checked(&mut self, pattern: &str, check: fn(&[u8]) -> ItemCheck) {
        self.push(Declaration { pattern: pattern.to_owned(), check, with_integers: |_| None });
    }

    fn push(&mut self, declaration: Declaration) {
        Arc::make_mut(self.0.get_or_insert_default()).push(declaration);
    }

    pub fn check(&self, entity: &str, item: &[u8]) -> ItemCheck {
        match self.find(entity) {
            Some(declaration) => (declaration.check)(item),
            None if self.0.is_none() => ItemCheck::Unchecked,
            None if has_promised_items(entity) => {
                checked(item::decode::<Settled<IgnoredAny>>(item).map(drop))
            }
            None if entity.starts_with(SIGNAL_ENTITY_PREFIX) => checked(check_signal_position(item)),
            None => ItemCheck::Undeclared,
        }
    }

    /// Returns the error with which the entity's declared type fails to decode the item.
    pub fn error(&self, entity: &str, item: &[u8]) -> Option<String> {
        if let ItemCheck::Unreadable { error } = self.check(entity, item) { Some(error) } else { None }
    }

    /// See [`item::with_integers`].
    pub fn with_integers(&self, entity: &str, item: &[u8]) -> Option<Vec<u8>> {
        (self.find(entity)?.with_integers)(item)
    }

    fn find(&self, entity: &str) -> Option<&Declaration> {
        // A pattern such as `*` is not meant for named promises and signals.
        let is_own = has_promised_items(entity) || entity.starts_with(SIGNAL_ENTITY_PREFIX);
        let declarations = self.0.as_ref().filter(|_| !is_own)?;
        declarations.iter().find(|declaration| fits(&declaration.pattern, entity))
    }
}

fn checked(decoded: Result<(), String>) -> ItemCheck {
    match decoded {
        Ok(()) => ItemCheck::Readable { ignored: Vec::new() },
        Err(error) => ItemCheck::Unreadable { error },
    }
}

fn check<T: DeserializeOwned>(item: &[u8]) -> ItemCheck {
    match item::decode::<IgnoredFields<T>>(item) {
        Ok(IgnoredFields(ignored, _)) => ItemCheck::Readable { ignored },
        Err(error) => ItemCheck::Unreadable { error },
    }
}

/// Decodes a `T`, and keeps only the paths of the fields that it has ignored.
struct IgnoredFields<T>(Vec<String>, PhantomData<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for IgnoredFields<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let mut ignored = Vec::new();
        serde_ignored::deserialize::<_, _, T>(input, |field| ignored.push(field.to_string()))?;
        Ok(Self(ignored, PhantomData))
    }
}
