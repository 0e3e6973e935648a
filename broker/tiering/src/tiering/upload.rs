//! Copies a range of the leader's log into one object. The replicas' segments end at different offsets, so it reads
//! batches, which also verifies them, and not files.

use std::ops::Range;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};
use vltava_commitlog::log::LogReader;
use vltava_model::Offset;
use vltava_remote_log::layout::ObjectId;
use vltava_remote_log::{RemoteSegment, SegmentUpload, UploadError, UploadedSegment};

use super::replica::{TieredReplica, TieringError};

const READ_BYTES: usize = 1 << 20;

pub type UploadResult = Result<UploadedSegment, TieringError>;

/// Begins an upload of stable records. It ends early, and frees its parts in the store, if the receiver is dropped.
pub fn spawn(
    replica: TieredReplica,
    offsets: Range<Offset>,
    last_append_ms: i64,
) -> oneshot::Receiver<UploadResult> {
    let (mut sender, receiver) = oneshot::channel();
    let store = replica.remote.store.clone();
    let work = async move {
        let id = ObjectId { base: offsets.start, epoch: replica.epoch, random: rand::random() };
        let mut upload = SegmentUpload::new(replica.remote.store.clone(), &replica.folder, id);
        let copied = replica.remote.uploads.run(async {
            copy(&replica, &mut upload, offsets.end).await?;
            Ok(upload.finish(last_append_ms).await?)
        });
        let result = tokio::select! {
            biased;
            () = sender.closed() => None,
            result = copied => Some(result),
        };
        if !matches!(result, Some(Ok(_))) {
            upload.abort().await;
        }
        if let Some(result) = result {
            // An object that nobody takes is an orphan, and is deleted as one.
            let _ = sender.send(result);
        }
    };
    // Reading and checksumming also run on the store's threads. The outer task ends them when the broker stops.
    tokio::spawn(async move { store.run(work).await });
    receiver
}

/// Uploads the records of a segment that the manifest lists, under its name.
pub async fn reupload(replica: &TieredReplica, segment: &RemoteSegment) -> Result<(), TieringError> {
    let mut upload = SegmentUpload::new(replica.remote.store.clone(), &replica.folder, segment.id);
    let copied = replica.remote.uploads.run(async {
        copy(replica, &mut upload, segment.end).await?;
        upload.finish_as(segment).await?.then_some(()).ok_or(TieringError::OtherBatches)
    });
    let result = copied.await;
    if result.is_err() {
        upload.abort().await;
    }
    result
}

async fn copy(replica: &TieredReplica, upload: &mut SegmentUpload, end: Offset) -> Result<(), TieringError> {
    let mut reserved_until = Instant::now();
    while upload.end() < end {
        let from = upload.end();
        let read = move |reader: &LogReader| loop {
            let removals = reader.removals();
            let read = reader.for_background().read(from, READ_BYTES, end)?;
            if let Some(aborted) = reader.aborted(removals, from, read.end) {
                return Ok((read.bytes, aborted));
            }
        };
        let (batches, aborted) = replica.read(read).await?;
        if batches.is_empty() {
            return Err(UploadError::NotNext(from).into());
        }
        // Reserved before the last reservation ends, or the time for reading would be added to each pause.
        let send_at = reserved_until;
        reserved_until =
            replica.remote.upload_rate.reserve(batches.len(), replica.remote.config.copy_bytes_per_second);
        sleep_until(send_at).await;
        upload.push(batches, &aborted).await?;
    }
    sleep_until(reserved_until).await;
    Ok(())
}
