//! Listing an agent's entities page by page.

use super::{Stored, turn};
use crate::{
    AgentType, Call, Context, ENTITIES_LISTED_MAX, EntityPage,
    host::{
        MethodDescription, Reentrancy, SendRetry, Turn, TurnBounds, TurnFailure, TurnView, TypeDescription,
    },
    native::{Handlers, Reply, decode, encode},
    row::Row,
    testing::TestGrid,
};
use afdg_types::{AgentRef, CallError};
use async_trait::async_trait;
use bytes::Bytes;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

async fn all_pages(context: &mut Context, prefix: &str, limit: usize) -> Vec<String> {
    let (mut keys, mut after) = (Vec::new(), None);
    loop {
        let page = context.entities_page(prefix, after.as_deref(), limit).await.unwrap();
        assert!(after.is_none() || !page.keys.is_empty(), "an empty page was announced");
        keys.extend(page.keys);
        after = page.next;
        if after.is_none() {
            return keys;
        }
    }
}

async fn with_keys(keys: impl IntoIterator<Item = String>) -> Stored {
    let mut stored = Stored::default();
    let mut context = stored.turn();
    for key in keys {
        context.entity(&key).push(&1).await.unwrap();
    }
    stored.commit(context);
    stored
}

fn text(random: &mut StdRng, letters_max: usize) -> String {
    let letters = random.random_range(0..=letters_max);
    (0..letters).map(|_| ['\0', '\u{1}', 'a', 'ü'][random.random_range(0..4)]).collect()
}

#[tokio::test]
async fn pages_match_a_sorted_set_before_and_after_the_commit() {
    for seed in 0..10 {
        let random = &mut StdRng::seed_from_u64(seed);
        let (mut stored, mut model) = (Stored::default(), BTreeSet::new());
        for _ in 0..4 {
            let mut context = stored.turn();
            for _ in 0..random.random_range(0..200) {
                let key = Some(text(random, 4)).filter(|key| !key.is_empty()).unwrap_or("a".repeat(255));
                // Long lists have pages, and leave an empty head when they are cleared.
                let items = [0, 0, 1, 1, 1, 40][random.random_range(0..6)];
                context.entity(&key).clear().await.unwrap();
                model.remove(&key);
                for item in 0..items {
                    context.entity(&key).push(&item).await.unwrap();
                    model.insert(key.clone());
                }
            }
            for _ in 0..20 {
                let (prefix, after, limit) = (text(random, 2), text(random, 5), random.random_range(1..40));
                let matching = model.iter().filter(|key| key.starts_with(&prefix) && **key > after);
                let keys: Vec<_> = matching.clone().take(limit).cloned().collect();
                let next = keys.last().filter(|_| matching.count() > limit).cloned();
                let page = context.entities_page(&prefix, Some(&after), limit).await.unwrap();
                assert_eq!(page, EntityPage { keys, next }, "seed {seed}: {prefix:?} after {after:?}");
            }
            let expected = Vec::from_iter(model.iter().cloned());
            assert_eq!(all_pages(&mut context, "", 17).await, expected, "seed {seed}");
            assert_eq!(context.entities("").await.unwrap(), expected, "seed {seed}");
            stored.commit(context);
        }
    }
}

#[tokio::test]
async fn a_key_that_equals_the_prefix_and_odd_arguments_are_handled() {
    let mut context = with_keys(["o", "o/", "o/10", "o/9", "p"].map(str::to_owned)).await.turn();
    for limit in [0, 1, 3, usize::MAX] {
        assert_eq!(all_pages(&mut context, "o/", limit).await, ["o/", "o/10", "o/9"]);
    }
    let long = "o".repeat(300);
    assert_eq!(context.entities_page("", Some(&long), 9).await.unwrap().keys, ["p"]);
    assert_eq!(context.entities_page(&long, None, 9).await.unwrap(), EntityPage::default());
}

/// `Add` creates an entity. Both methods respond with all keys.
struct Lister;

#[async_trait]
impl Handlers for Lister {
    async fn handle(
        &self,
        context: &mut Context,
        method: &str,
        request: Bytes,
    ) -> Result<Reply, TurnFailure> {
        if method == "Add" {
            context.entity(&decode::<String>(request, "test.v1.Text")?).push(&1).await.unwrap();
        }
        Ok(encode(Ok(all_pages(context, "", 1).await.join(" "))))
    }
}

#[tokio::test]
async fn handlers_list_pages_in_a_test_grid() {
    let method = |name: &str| MethodDescription {
        name: name.to_owned(),
        read_only: name == "List",
        key_field: None,
        request: "test.v1.Text".to_owned(),
        response: "test.v1.Text".to_owned(),
    };
    let description = TypeDescription {
        name: "test.v1.Agent".to_owned(),
        descriptors: Bytes::new(),
        methods: ["Add", "List"].map(method).into(),
        send_retry: SendRetry::default(),
        reentrancy: Reentrancy::None,
        is_eager: false,
        version: 1,
    };
    let grid = TestGrid::new([AgentType::new(description, Lister)]);
    for (method, key, keys) in [("Add", "9", "9"), ("Add", "10", "10 9"), ("List", "", "10 9")] {
        let call = Call::<String>::new("test.v1.Agent", "a", method, &key.to_owned());
        assert_eq!(grid.call(call).await.unwrap(), keys);
    }
}

/// Counts the rows that scans return.
struct Counting(Arc<dyn TurnView>, AtomicUsize);

#[async_trait]
impl TurnView for Counting {
    async fn row(&self, key: &[u8]) -> Result<Option<Arc<Row>>, TurnFailure> {
        self.0.row(key).await
    }

    async fn last_row_at_or_before(
        &self,
        from: &[u8],
        at: &[u8],
    ) -> Result<Option<(Bytes, Arc<Row>)>, TurnFailure> {
        self.0.last_row_at_or_before(from, at).await
    }

    async fn rows(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Arc<Row>)>, TurnFailure> {
        self.0.rows(from, to, limit).await.inspect(|rows| _ = self.1.fetch_add(rows.len(), Relaxed))
    }

    fn may_write(&self, agent_type: &str, method: &str) -> bool {
        self.0.may_write(agent_type, method)
    }

    async fn call(
        &self,
        ordinal: u32,
        agent: AgentRef,
        method: &str,
        request: Bytes,
    ) -> Result<Bytes, CallError> {
        self.0.call(ordinal, agent, method, request).await
    }
}

#[tokio::test]
async fn a_read_only_turn_lists_any_number_of_keys_at_the_cost_of_its_pages() {
    let keys: BTreeSet<_> = (0..ENTITIES_LISTED_MAX + 500).map(|number| format!("order/{number}")).collect();
    let view = Arc::new(Counting(with_keys(keys.clone()).await.view(), AtomicUsize::new(0)));
    let mut context = Context::new(&turn("List", true), view.clone());
    let page = context.entities_page("order/", Some("order/5"), 3).await.unwrap();
    assert_eq!(page.keys, ["order/50", "order/500", "order/5000"]);
    assert!(view.1.load(Relaxed) < 300, "{:?} rows were read", view.1);
    assert_eq!(all_pages(&mut context, "", usize::MAX).await, Vec::from_iter(keys));
    assert!(view.1.load(Relaxed) < 2 * ENTITIES_LISTED_MAX, "{:?} rows were read", view.1);
}

#[tokio::test]
async fn listed_keys_count_towards_the_memory_of_the_turn() {
    let stored = with_keys((0..20).map(|number| format!("{number:0100}"))).await;
    let bounds = TurnBounds { memory_bytes_max: 1_500, ..TurnBounds::default() };
    let mut context = Context::new(&Turn { bounds, ..turn("List", true) }, stored.view());
    let first = context.entities_page("", None, 10).await.unwrap();
    let error = context.entities_page("", first.next.as_deref(), 10).await.unwrap_err();
    assert!(error.message.contains("spread the work"), "{error}");
}

/// The journals of suspended handlers contain these reads.
#[tokio::test]
async fn a_whole_listing_reads_the_rows_that_earlier_releases_have_read() {
    let mut stored = with_keys((10..30).map(|number| format!("e{number}"))).await;
    let mut context = stored.turn();
    for item in 0..40 {
        context.entity("a").push(&item).await.unwrap();
    }
    stored.commit(context);
    let view = Arc::new(Counting(stored.view(), AtomicUsize::new(0)));
    let mut context = Context::new(&turn("List", true), view.clone());
    assert_eq!(context.entities("").await.unwrap().len(), 21);
    // The first batch is abandoned at the first page of `a`.
    assert_eq!(view.1.load(Relaxed), 16 + 20);
}
