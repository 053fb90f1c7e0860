//! The `Scatter` stream: returns one page for each request of the client.

use super::{RegionService, to_status};
use crate::scatter;
use afdg_proto::pb::internal::{ScatterRequest, ScatterResponse, ScatterStart};
use afdg_types::GridError;
use futures::{StreamExt, stream::BoxStream};
use std::time::Duration;
use tonic::{Status, Streaming};

/// Timeout for the first message of a scatter's request stream.
const STREAM_BEGINS_WITHIN: Duration = Duration::from_secs(5);

pub(super) type Pages = BoxStream<'static, Result<ScatterResponse, Status>>;
type Asked = BoxStream<'static, ()>;

impl RegionService {
    pub(super) async fn start_scatter(&self, requests: Streaming<ScatterRequest>) -> Result<Pages, Status> {
        let permit = self.scatters.enter().map_err(to_status)?;
        let (start, requests) = begun(requests).await?;
        let handle = self.serving(start.region).map_err(to_status)?;
        let pages = scatter::pages(handle, self.here.clone(), start, requests, permit);
        let pages = pages.map_err(to_status)?;
        Ok(pages.map(|page| page.map_err(to_status)).boxed())
    }
}

/// Reads the first message of a scatter's request stream. Returns the scatter's parameters, and a stream with
/// one item for each page that the client requests.
async fn begun(mut requests: Streaming<ScatterRequest>) -> Result<(ScatterStart, Asked), Status> {
    let first = tokio::time::timeout(STREAM_BEGINS_WITHIN, requests.message()).await;
    let first = first.map_err(|_| to_status(GridError::malformed("start", "it has not come")))??;
    let start = first.and_then(|first| first.start);
    let start = start.ok_or_else(|| to_status(GridError::malformed("start", "it is missing")))?;
    let further = requests.take_while(|request| std::future::ready(request.is_ok())).map(|_| ());
    Ok((start, futures::stream::iter([()]).chain(further).boxed()))
}
