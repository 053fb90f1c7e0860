//! Answers the requests of a peer that copies or repairs segments.

use super::CopiesOut;
use crate::{RowStore, SegmentError, codec, row_store::CopiedRange, segments::PART_BYTES};
use afdg_proto::pb::internal::{ListSegmentsResponse, ReadSegmentRequest, ReadSegmentResponse};
use afdg_types::{
    Rows,
    segments::{SEGMENTS, SegmentId},
};
use bytes::Bytes;

/// Maximum number of segments in one response.
const PAGE_ROWS_MAX: usize = if cfg!(test) { 3 } else { 1_024 };

/// Returns the rows of the segments from a key on.
pub fn list(rows: &RowStore, from: Bytes) -> Result<ListSegmentsResponse, String> {
    let meta = rows.mark().unwrap_or_default();
    let from = from.max(Bytes::from_static(&[SEGMENTS]));
    let mut rows =
        rows.scan(&from, Some(&[SEGMENTS + 1]), PAGE_ROWS_MAX + 1).map_err(|error| error.to_string())?;
    let to = rows.get(PAGE_ROWS_MAX).map(|(key, _)| key.clone());
    rows.truncate(PAGE_ROWS_MAX);
    Ok(ListSegmentsResponse { meta, range: codec::encode_range(&CopiedRange { from, to, rows }) })
}

/// Returns a part of a segment.
pub async fn read(
    rows: &RowStore,
    copies: &CopiesOut,
    request: ReadSegmentRequest,
) -> Result<ReadSegmentResponse, String> {
    let (id, _) = SegmentId::from_key(&request.key).ok_or("the key of the segment is malformed")?;
    let files = rows.segments().ok_or("the group has no segments")?;
    let length = request.length.min(PART_BYTES) as usize;
    if request.is_suspect {
        files.report_damage(id);
    }
    if request.is_paced {
        copies.pace(length).await;
    } else {
        copies.prolong(request.group, request.receiver);
    }
    match files.read_for_peer(id, request.position, length).await {
        Ok((content, is_beyond_repair)) => {
            Ok(ReadSegmentResponse { content, is_beyond_repair, is_deleted: false })
        }
        Err(SegmentError::Deleted) => Ok(ReadSegmentResponse { is_deleted: true, ..Default::default() }),
        Err(error) => Err(error.to_string()),
    }
}
