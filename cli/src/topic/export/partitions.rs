//! Runs one writer per partition, and starts again if the topic is recreated.

use super::{
    exporter::{Exporter, View},
    usage_if_invalid,
    writer::{PartitionFailure, Shared, Writer},
};
use afdg_backup::archive::TopicArchive;
use futures::{StreamExt, stream::FuturesUnordered};
use std::pin::pin;
use tokio::sync::watch;

#[derive(PartialEq)]
enum End {
    Stopped,
    TopicDeleted,
}

pub async fn run(exporter: &Exporter<'_>) -> anyhow::Result<()> {
    let (name, mut has_begun) = (&exporter.args.topic, false);
    while let Some(view) = exporter.wait_for_topic().await? {
        let first_offsets = view.partitions.iter().map(|state| state.first_offset).collect();
        let archive = match exporter.archive.topic(name, view.topic.id, first_offsets).await {
            Ok(archive) => archive,
            // At the start, wrong settings are more likely than an outage.
            Err(error) if !has_begun => return Err(usage_if_invalid(error)),
            Err(error) => {
                exporter.wait_out(error.into()).await?;
                continue;
            }
        };
        has_begun = true;
        exporter.report.begin(archive.folder());
        if export(exporter, &archive, view).await? == End::Stopped {
            break;
        }
        exporter.report.warn(format_args!(
            "the topic was deleted; {} lacks any records that were not exported by then",
            archive.folder()
        ));
    }
    Ok(())
}

async fn export(exporter: &Exporter<'_>, archive: &TopicArchive<'_>, view: View) -> anyhow::Result<End> {
    let (id, shared) = (view.topic.id, Shared::new(exporter, archive, view.topic.id));
    let views = watch::Sender::new(view);
    let (mut writers, mut started, mut failures) = (FuturesUnordered::new(), 0, Vec::new());
    let (mut next_view, mut refresh) =
        (pin!(exporter.next_view()), pin!(exporter.lines.refresh(exporter.client)));
    let end = loop {
        let (count, is_last) = (views.borrow().partitions.len() as u32, views.borrow().is_last);
        writers.extend((started..count).map(|index| Writer::new(&shared, index).run(views.subscribe())));
        started = started.max(count);
        if is_last && writers.is_empty() {
            break End::Stopped;
        }
        tokio::select! {
            Some(result) = writers.next() => {
                let Err(error) = result else { continue };
                // The other partitions are written first, so that retention does not delete their records too.
                failures.push(error.downcast::<PartitionFailure>()?);
                exporter.stop();
            }
            view = &mut next_view, if !is_last => {
                let Some(view) = view?.filter(|view| view.topic.id == id) else { break End::TopicDeleted };
                views.send_replace(view);
                next_view.set(exporter.next_view());
            }
            () = &mut refresh => {}
        }
    };
    match (failures.iter().min_by_key(|failure| failure.partition), failures.len()) {
        (None, _) => Ok(end),
        (Some(only), 1) => anyhow::bail!("{only}"),
        (Some(first), count) => anyhow::bail!("{count} partitions can't be exported; {first}"),
    }
}
