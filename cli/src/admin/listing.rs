//! The output of commands that list things.
//!
//! A command declares its table and its JSON in a [`Listing`], and fetches its items into a [`Found`]. [`Listing::print`]
//! handles the output format, an empty result, `--limit` and missing regions. Only `agent list` and `agent events` print
//! page by page instead, because their results may not fit into memory.

use super::{gaps::Gaps, pager::Pager};
use crate::{
    arguments::Format,
    client::{Client, response_of_read},
    failure::tell,
    output::{Output, Table, grouped},
};
use afdg_client::internal::{Page, PageRequest};
use serde_json::{Value, json};
use tonic::{Response, Status};

/// The declaration of a listing's output.
pub struct Listing<'a, T> {
    table: &'a dyn Fn(&[T]) -> Table,
    json: &'a dyn Fn(&T) -> Value,
    layout: JsonLayout,
    /// Replaces a table without rows.
    when_empty: Option<&'a str>,
    /// Describes a result that has ended at its limit, from the number of items that are shown.
    when_cut: fn(usize) -> String,
}

enum JsonLayout {
    Lines,
    Array,
    /// An object with the items in this field, `more` and `silent_regions`.
    Object(&'static str),
}

/// The items of a listing, and what they lack.
pub struct Found<T> {
    pub items: Vec<T>,
    /// Further items are beyond the limit.
    pub has_more: bool,
    pub gaps: Gaps,
}

impl<'a, T> Listing<'a, T> {
    /// Declares a listing whose JSON has one item per line.
    pub const fn lines(table: &'a dyn Fn(&[T]) -> Table, json: &'a dyn Fn(&T) -> Value) -> Self {
        Self { table, json, layout: JsonLayout::Lines, when_empty: Some("none found"), when_cut: only_first }
    }

    /// Declares a listing whose JSON is one array. Without items, its table shows the header.
    pub const fn array(table: &'a dyn Fn(&[T]) -> Table, json: &'a dyn Fn(&T) -> Value) -> Self {
        Self { layout: JsonLayout::Array, when_empty: None, ..Self::lines(table, json) }
    }

    /// Puts the JSON of the items into a field of an object, beside `more` and `silent_regions`.
    pub const fn in_field(self, name: &'static str) -> Self {
        Self { layout: JsonLayout::Object(name), ..self }
    }

    pub const fn when_empty(self, text: &'a str) -> Self {
        Self { when_empty: Some(text), ..self }
    }

    pub const fn when_cut(self, when_cut: fn(usize) -> String) -> Self {
        Self { when_cut, ..self }
    }

    /// Prints the items, and returns the exit code. Fails afterwards if regions are missing.
    pub fn print(
        &self,
        found: impl Into<Found<T>>,
        format: Format,
        output: &mut Output,
    ) -> anyhow::Result<u8> {
        let Found { items, has_more, gaps } = found.into();
        let mut values = items.iter().map(self.json);
        match format {
            Format::Json => match self.layout {
                JsonLayout::Lines => values.try_for_each(|value| output.json_line(&value))?,
                JsonLayout::Array => output.json(&Value::from_iter(values))?,
                JsonLayout::Object(name) => output.json(
                    &json!({name: Value::from_iter(values), "more": has_more, "silent_regions": gaps.silent}),
                )?,
            },
            Format::Table => match self.when_empty.filter(|_| items.is_empty()) {
                None => output.table(&(self.table)(&items))?,
                Some(text) if gaps.silent.is_empty() => output.prose(text)?,
                // The missing regions may have items.
                Some(_) => {}
            },
        }
        if has_more {
            tell((self.when_cut)(items.len()));
        }
        gaps.check()
    }
}

impl<T> Found<T> {
    /// Fetches pages until they have more than `limit` items. Continues after regions that don't respond. An error says
    /// that `action` has failed.
    pub async fn fetch<Q: PageRequest<Page: Page<Item = T>>>(
        client: &Client,
        action: &str,
        request: Q,
        limit: usize,
        send: impl AsyncFn(Q) -> Result<Response<Q::Page>, Status>,
    ) -> anyhow::Result<Self> {
        let mut pager = Pager::new(request);
        let items = response_of_read(pager.items(limit, send).await, client, action)?;
        Ok(Self::first(items, limit, pager.gaps))
    }

    /// Keeps the first `limit` items.
    pub fn first(mut items: Vec<T>, limit: usize, gaps: Gaps) -> Self {
        let has_more = items.len() > limit;
        items.truncate(limit);
        Self { items, has_more, gaps }
    }

    /// Returns the items. Fails if regions are missing.
    pub fn without_gaps(self) -> anyhow::Result<Vec<T>> {
        self.gaps.check().map(|_| self.items)
    }
}

impl<T> From<Vec<T>> for Found<T> {
    fn from(items: Vec<T>) -> Self {
        Self { items, has_more: false, gaps: Gaps::default() }
    }
}

/// Returns the number of items that `--limit` allows, where 0 means all.
pub fn limit_of(limit: usize) -> usize {
    if limit == 0 { usize::MAX } else { limit }
}

/// Says that a listing has ended at its limit, after `shown` items.
pub fn only_first(shown: usize) -> String {
    format!("only the first {} are shown; use --limit 0 to list all", grouped(shown as u64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::testing::printed;

    const LINES: Listing<u8> = Listing::lines(&table, &|number| json!(number));

    fn table(numbers: &[u8]) -> Table {
        Table::of(numbers).column("#NUMBER", |number| number).build()
    }

    fn shown(listing: Listing<u8>, found: Found<u8>, format: Format) -> String {
        printed(|output| {
            let has_gaps = !found.gaps.silent.is_empty();
            assert_eq!(listing.print(found, format, output).is_err(), has_gaps);
            Ok(())
        })
    }

    #[test]
    fn each_format_shows_the_items_up_to_the_limit_although_a_region_is_missing() {
        let found = || Found::first(vec![1, 2, 3], 2, Gaps { silent: vec![7] });
        let json = |listing| serde_json::from_str::<Value>(&shown(listing, found(), Format::Json)).unwrap();
        assert_eq!(shown(LINES, found(), Format::Table), "NUMBER\n     1\n     2\n");
        assert_eq!(shown(LINES, found(), Format::Json), "1\n2\n");
        assert_eq!(json(Listing::array(LINES.table, LINES.json)), json!([1, 2]));
        assert_eq!(json(LINES.in_field("all")), json!({"all": [1, 2], "more": true, "silent_regions": [7]}));
    }

    #[test]
    fn only_a_complete_table_claims_that_nothing_was_found() {
        assert_eq!(shown(LINES, Vec::new().into(), Format::Table), "none found\n");
        assert_eq!(shown(LINES, Vec::new().into(), Format::Json), "");
        assert_eq!(shown(LINES, Found::first(Vec::new(), 1, Gaps { silent: vec![7] }), Format::Table), "");
    }
}
