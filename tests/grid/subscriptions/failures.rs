//! Records that fail or can't be decoded, and their retries after the program was fixed.

use super::{
    api::{Api, entry, signature},
    size, start,
    tally::{POISON, TALLY, program, program_with_defect},
};
use crate::changes::deploy;
use afdg_agent::{
    NativeHost, async_trait,
    host::{AgentHost, SendRetry, Turn, TurnFailure, TurnOutput, TurnView, TypeDescription},
};
use afdg_client::Record;
use afdg_proto::pb::admin::{
    DeadLetter, ListDeadLettersRequest, SettleDeadLettersRequest, dead_letters_client::DeadLettersClient,
    settle_dead_letters_request::Action,
};
use afdg_tests::{eventually, until};
use anyhow::{Result, ensure};
use bytes::Bytes;
use std::{path::Path, sync::Arc};

const PROTO: &str = include_str!("../../proto/tally/v1/tally.proto");

/// A program whose tallies refuse [`POISON`], give up after two attempts, and expect protobuf in the topic `json`.
struct Faulty {
    host: Arc<NativeHost>,
    descriptors: Bytes,
}

impl Faulty {
    fn new() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        std::fs::write(folder.path().join("tally.proto"), PROTO.replace("format: JSON", "format: PROTOBUF"))?;
        let imports = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto");
        let mut compiler = protox::Compiler::new([folder.path(), imports.as_path()])?;
        compiler.include_imports(true).open_file("tally.proto")?;
        Ok(Self { host: program_with_defect(), descriptors: compiler.encode_file_descriptor_set().into() })
    }
}

#[async_trait]
impl AgentHost for Faulty {
    fn types(&self) -> Vec<TypeDescription> {
        let mut types = self.host.types();
        for tally in types.iter_mut().filter(|one| one.name == TALLY) {
            (tally.descriptors, tally.send_retry) = (self.descriptors.clone(), SendRetry::new(2, 10, 10));
        }
        types
    }

    async fn run(&self, turn: Turn, view: Arc<dyn TurnView>) -> Result<TurnOutput, TurnFailure> {
        self.host.run(turn, view).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_record_delays_only_its_agent() -> Result<()> {
    let (mut grid, api, _folder) = start(program_with_defect(), size(1, 1)).await?;
    let records = vec![entry("ann", 1), entry("ann", POISON), entry("ann", 2), entry("bob", 3)];
    api.publish("entries", 0, records).await?;
    api.until_pending(TALLY, "entries", 2).await?;
    api.publish("entries", 0, vec![entry("ann", 4), entry("bob", 5)]).await?;
    api.until_pending(TALLY, "entries", 3).await?;
    assert_eq!((api.numbers("ann").await?, api.numbers("bob").await?), (vec![1], vec![3, 5]));

    deploy(&mut grid, &["node-1"], &program()).await?;
    assert_eq!(api.check_entries().await?, 6);
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_of_records_are_retried_after_the_program_was_fixed() -> Result<()> {
    let (mut grid, api, _folder) = start(Arc::new(Faulty::new()?), size(1, 2)).await?;
    api.publish("entries", 0, vec![entry("ann", POISON), entry("ann", 1), entry("di", 2)]).await?;
    let (keyed, keyless) = (Record::new(r#"{"number":3}"#), Record::new(r#"{"agent":"cy","number":4}"#));
    api.publish("json", 0, vec![keyed.with_key("bob"), keyless, entry("bob", 5)]).await?;
    let mut letters = until_dead_letters(&api, 3).await?;
    let expected = [
        "$record:json:0 $record REQUEST_MALFORMED json/0/1",
        "ann OnEntry DEFECT entries/0/0",
        "bob $record REQUEST_MALFORMED json/0/0",
    ];
    assert_eq!(Vec::from_iter(letters.iter().map(describe)), expected);
    for topic in ["entries", "json"] {
        api.until_delivered(topic).await?;
    }
    for (key, number) in [("ann", 1), ("di", 2), ("bob", 5)] {
        assert_eq!(api.numbers(key).await?, [number], "{key}");
    }

    // A retry before the fix loses nothing.
    retry(&api, &letters).await?;
    letters = until_dead_letters(&api, 3).await?;
    assert_eq!(Vec::from_iter(letters.iter().map(describe)), expected);

    // A pause saves the reader's position. The fixed program would route a repeated record to another agent.
    api.set_paused("json", true).await?;
    api.set_paused("json", false).await?;
    deploy(&mut grid, &["node-1"], &program()).await?;
    retry(&api, &letters).await?;
    for (key, numbers) in [("ann", vec![1, POISON]), ("bob", vec![5, 3]), ("cy", vec![4])] {
        until(&format!("{key} has {numbers:?}"), async || Ok(api.numbers(key).await? == numbers)).await?;
    }
    let retried = api.notes(TALLY, "cy").await?.remove(0);
    assert_eq!((retried.topic.as_str(), retried.offset), ("json", 1));
    until_dead_letters(&api, 0).await?;
    grid.stop().await;
    Ok(())
}

/// Waits until there are `count` dead letters, and returns them in the order of their agents.
async fn until_dead_letters(api: &Api, count: usize) -> Result<Vec<DeadLetter>> {
    let mut client = DeadLettersClient::new(api.channel.clone());
    eventually(async || {
        let (mut letters, mut request) = (Vec::new(), ListDeadLettersRequest::default());
        loop {
            let page = client.list_dead_letters(request.clone()).await?.into_inner();
            letters.extend(page.letters);
            if page.next_page_token.is_empty() {
                break;
            }
            request.page_token = page.next_page_token;
        }
        ensure!(letters.len() == count, "there are {letters:?}");
        letters.sort_by_cached_key(describe);
        Ok(letters)
    })
    .await
}

fn describe(letter: &DeadLetter) -> String {
    let key = letter.agent.split_once('/').map_or("", |(_, key)| key);
    let record = letter.record.clone().unwrap_or_default();
    format!(
        "{key} {} {} {}/{}/{}",
        letter.method, letter.reason, record.topic, record.partition, record.offset
    )
}

async fn retry(api: &Api, letters: &[DeadLetter]) -> Result<()> {
    let (names, (actor, reason)) = (letters.iter().map(|letter| letter.name.clone()).collect(), signature());
    let request =
        SettleDeadLettersRequest { names, action: Action::Retry.into(), actor, reason, ..Default::default() };
    let settled = DeadLettersClient::new(api.channel.clone()).settle_dead_letters(request).await?;
    assert_eq!(settled.into_inner().settled as usize, letters.len());
    Ok(())
}
