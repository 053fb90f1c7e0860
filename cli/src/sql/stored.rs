//! The decimals and times within the items of an agent type. They are stored as text, so only the code can tell them.

use super::datum::{Datum, time_in_utc};
use afdg_plain_json::{DECIMAL, Note, StoredType, TIME};
use afdg_types::access::fits;
use jiff::fmt::temporal::Pieces;
use prost_reflect::DescriptorPool;

/// See [`Note::stored`].
#[derive(Default)]
pub struct StoredTypes(Vec<StoredType>);

impl StoredTypes {
    pub fn of(pool: &DescriptorPool, agent_type: &str) -> Self {
        Self(
            pool.get_service_by_name(agent_type)
                .map(|service| Note::of(&service.options()).stored)
                .unwrap_or_default(),
        )
    }

    /// Returns an item with its decimals and times, or `None` if its entity has none.
    pub fn convert(&self, entity: &str, item: &[u8]) -> Option<Datum> {
        let types = self.parts(&[self.0.first()?], entity);
        (!types.is_empty()).then(|| {
            let mut datum = Datum::of_item(item);
            self.apply(&types, &mut datum);
            datum.packed()
        })
    }

    /// A part of a union has several types.
    fn apply(&self, types: &[&StoredType], datum: &mut Datum) {
        let has = |format: &str| types.iter().any(|one| one.format == format);
        match datum {
            _ if types.is_empty() => {}
            Datum::Text(text) => {
                let decimal = || has(DECIMAL).then(|| Datum::of_decimal(text)).flatten();
                if let Some(converted) = has(TIME).then(|| zoned_time(text)).flatten().or_else(decimal) {
                    *datum = converted;
                }
            }
            Datum::List(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    self.apply(&self.parts(types, &index.to_string()), item);
                }
            }
            Datum::Object(entries) | Datum::Map(entries) => {
                entries.iter_mut().for_each(|(name, value)| self.apply(&self.parts(types, name), value));
            }
            _ => {}
        }
    }

    fn parts(&self, types: &[&StoredType], name: &str) -> Vec<&StoredType> {
        let parts = types.iter().flat_map(|one| &one.parts).filter(|part| fits(&part.name, name));
        let indexes = std::collections::BTreeSet::from_iter(parts.map(|part| part.index as usize));
        indexes.into_iter().filter_map(|index| self.0.get(index)).collect()
    }
}

fn zoned_time(text: &str) -> Option<Datum> {
    let has_offset = Pieces::parse(text).ok()?.offset().is_some();
    time_in_utc(text).filter(|_| has_offset).map(|time| Datum::ZonedTime(format!("{time}Z")))
}
