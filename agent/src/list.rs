//! Lists of encoded items, stored in the rows of [`crate::row`].

use crate::{
    host::TurnFailure,
    row::{EntityKey, Head, Page, Row, head_key, page_key, page_prefix, paginate},
    store::Store,
};
use afdg_types::RequestDigest;
use bytes::Bytes;

/// Entities that are listed at once to be cleared.
const ENTITIES_AT_ONCE: usize = 256;
/// Lowest generation of a new list. New generations are even, and less than twice this number.
const NEW_GENERATION_MIN: u32 = 1 << 30;

/// Returns the generation of the lists that a turn creates. It is random, so that a cursor can tell a list from a deleted
/// one with the same key, of which no row is left.
fn new_generation(turn: &[u64]) -> u32 {
    let bytes: Vec<u8> = turn.iter().flat_map(|number| number.to_le_bytes()).collect();
    NEW_GENERATION_MIN | (RequestDigest::of(&bytes).0 as u32 % NEW_GENERATION_MIN) & !1
}

/// Appends an item. Writes the head and at most one page.
pub(crate) async fn push(store: &mut Store, entity: EntityKey<'_>, item: Bytes) -> Result<(), TurnFailure> {
    let mut head = store.head(entity).await?;
    let Some(length) = head.length.checked_add(1) else {
        return Err(TurnFailure::TooLarge(format!("entity '{entity}' holds no more items")));
    };
    if head.length == 0 && head.generation == 0 {
        head.generation = new_generation(&store.turn());
    }
    head.length = length;
    head.tail.push(item);
    put_head(store, entity, head)
}

pub(crate) async fn get(
    store: &Store,
    entity: EntityKey<'_>,
    index: u64,
) -> Result<Option<Bytes>, TurnFailure> {
    let head = store.head(entity).await?;
    Ok(run_at(store, entity, &head, index).await?.and_then(|run| run.into_iter().next()))
}

/// Returns the items from `index` to the end of their row, or `None` if `index` is past the end of the list.
pub(crate) async fn run_at(
    store: &Store,
    entity: EntityKey<'_>,
    head: &Head,
    index: u64,
) -> Result<Option<Vec<Bytes>>, TurnFailure> {
    if index >= head.length {
        return Ok(None);
    }
    if index >= head.tail_first {
        return Ok(Some(head.tail[(index - head.tail_first) as usize..].to_vec()));
    }
    let (first, page) = store.page_at(entity, head, index).await?;
    Ok(Some(page.items()[(index - first) as usize..].to_vec()))
}

/// Replaces the item at `index`. Returns `false` if there is none. Writes one row, or several if the new item
/// is so large that the row's items must be split.
pub(crate) async fn set(
    store: &mut Store,
    entity: EntityKey<'_>,
    index: u64,
    item: Bytes,
) -> Result<bool, TurnFailure> {
    let mut head = store.head(entity).await?;
    if index >= head.length {
        return Ok(false);
    }
    if index >= head.tail_first {
        let place = (index - head.tail_first) as usize;
        head.tail[place] = item;
        put_head(store, entity, head)?;
        return Ok(true);
    }
    let (first, page) = store.page_at(entity, &head, index).await?;
    let mut items = page.items().to_vec();
    items[(index - first) as usize] = item;
    put_pages(store, entity, head.generation, first, paginate(items))?;
    Ok(true)
}

/// Keeps the first `length` items. Deletes each page past them separately, so the turn's effect limit bounds
/// the number of pages. Use [`clear`] to remove all items.
pub(crate) async fn truncate(
    store: &mut Store,
    entity: EntityKey<'_>,
    length: u64,
) -> Result<(), TurnFailure> {
    let mut head = store.head(entity).await?;
    if length >= head.length {
        return Ok(());
    }
    if length == 0 && head.generation < u32::MAX {
        return clear_head(store, entity, head);
    }
    if length >= head.tail_first {
        head.tail.truncate((length - head.tail_first) as usize);
    } else {
        // The kept items of the first affected page become the tail.
        let (mut index, mut tail) = (length, Vec::new());
        while index < head.tail_first {
            let (first, page) = store.page_at(entity, &head, index).await?;
            if first < length {
                tail = page.items()[..(length - first) as usize].to_vec();
            }
            store.delete(page_key(entity, head.generation, first))?;
            index = first + page.items().len() as u64;
        }
        head.tail_first = length - tail.len() as u64;
        head.tail = tail;
    }
    head.length = length;
    put_head(store, entity, head)
}

/// Replaces all items with this one.
pub(crate) async fn replace(
    store: &mut Store,
    entity: EntityKey<'_>,
    item: Bytes,
) -> Result<(), TurnFailure> {
    let mut head = store.head(entity).await?;
    // Without pages, the head contains all items.
    if head.length <= 1 && head.tail_first == 0 {
        (head.length, head.tail) = (1, vec![item]);
        return put_head(store, entity, head);
    }
    clear(store, entity).await?;
    push(store, entity, item).await
}

/// Removes all items in one or two writes, regardless of their number.
pub(crate) async fn clear(store: &mut Store, entity: EntityKey<'_>) -> Result<(), TurnFailure> {
    truncate(store, entity, 0).await
}

/// Clears all entities of the agent.
pub(crate) async fn clear_all(store: &mut Store) -> Result<(), TurnFailure> {
    let mut last: Option<String> = None;
    loop {
        let after = last.as_deref().and_then(|last| EntityKey::new(last).ok());
        let found = store.entities("", after, ENTITIES_AT_ONCE).await?;
        for (key, _) in &found {
            if let Ok(entity) = EntityKey::new(key) {
                clear(store, entity).await?;
            }
        }
        match found.into_iter().next_back() {
            Some((key, _)) => last = Some(key),
            None => return Ok(()),
        }
    }
}

fn clear_head(store: &mut Store, entity: EntityKey<'_>, head: Head) -> Result<(), TurnFailure> {
    // A list that was cleared before has an odd generation, or a small one if an earlier release has cleared it.
    let is_first =
        head.generation == 0 || head.generation >= NEW_GENERATION_MIN && head.generation.is_multiple_of(2);
    if is_first && head.tail_first == 0 {
        return store.delete(head_key(entity));
    }
    // Rows of a dropped generation are deleted in the background, so its number must not be reused before. The
    // head remembers it until then.
    store.drop_prefix(page_prefix(entity, head.generation))?;
    put_head(store, entity, Head { generation: (head.generation + 1) | 1, ..Head::default() })
}

/// Moves full pages out of the tail and stores the head.
fn put_head(store: &mut Store, entity: EntityKey<'_>, mut head: Head) -> Result<(), TurnFailure> {
    let mut pages = paginate(std::mem::take(&mut head.tail));
    head.tail = pages.pop().unwrap_or_default();
    put_pages(store, entity, head.generation, head.tail_first, pages)?;
    head.tail_first = head.length - head.tail.len() as u64;
    store.put(head_key(entity), Row::Head(head))
}

fn put_pages(
    store: &mut Store,
    entity: EntityKey<'_>,
    generation: u32,
    mut first: u64,
    pages: Vec<Vec<Bytes>>,
) -> Result<(), TurnFailure> {
    for items in pages {
        let count = items.len() as u64;
        store.put(page_key(entity, generation, first), Row::Page(Page { items }))?;
        first += count;
    }
    Ok(())
}
