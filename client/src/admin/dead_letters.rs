//! Admin calls for the dead letters of share groups, which their coordinators serve.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use vltava_model::ErrorCode;
use vltava_proto::v1::dead_letters_client::DeadLettersClient;
use vltava_proto::v1::*;

use super::{Admin, CallKind, call};
use crate::backoff::Backoff;
use crate::channel::MAX_MESSAGE_BYTES;
use crate::error::ClientError;

/// Offsets of one request.
const OFFSETS_MAX: usize = 1_000;

/// Iterates over the dead letters that are neither redriven nor discarded, one partition at a time.
///
/// # Examples
/// ```no_run
/// # use vltava_client::{Admin, DeadLetterScan};
/// # async fn run(admin: Admin) -> Result<(), Box<dyn std::error::Error>> {
/// let ranges = admin.describe_dead_letters("workers").await?.ranges;
/// let mut scan = DeadLetterScan::new(admin.clone(), ranges, Default::default());
/// while let Some((partition, letters)) = scan.next(100).await? {
///     let offsets: Vec<u64> = letters.iter().map(|letter| letter.offset).collect();
///     for result in admin.redrive_dead_letters(&partition, &offsets, None).await? {
///         if let Some(error) = result.error {
///             eprintln!("cannot redrive offset {}: {}", result.offset, error.message);
///         }
///     }
/// }
/// # Ok(())
/// # }
/// ```
pub struct DeadLetterScan {
    admin: Admin,
    ranges: VecDeque<DeadLetterRange>,
    filter: DeadLetterFilter,
    with_records: bool,
}

impl DeadLetterScan {
    /// Creates a scan of the `ranges` from [`Admin::describe_dead_letters`], or of parts of them. The ranges
    /// are fixed, so the scan ends even if redriven records are dead-lettered again.
    pub fn new(admin: Admin, ranges: Vec<DeadLetterRange>, filter: DeadLetterFilter) -> Self {
        let ranges = ranges.into_iter().filter(|range| range.start_offset < range.end_offset).collect();
        Self { admin, ranges, filter, with_records: false }
    }

    /// Includes each dead letter's record in the results.
    #[must_use]
    pub fn with_records(mut self) -> Self {
        self.with_records = true;
        self
    }

    /// The ranges that remain to be scanned.
    pub fn ranges(&self) -> impl Iterator<Item = &DeadLetterRange> {
        self.ranges.iter()
    }

    /// The number of offsets that remain to be scanned.
    pub fn offsets_left(&self) -> u64 {
        self.ranges().map(|range| range.end_offset - range.start_offset).fold(0, u64::saturating_add)
    }

    /// Returns up to `limit` dead letters of one partition, and at most 1,000. A page can be empty; only
    /// `None` marks the end.
    ///
    /// # Errors
    /// Fails if the coordinator or a partition's leader is unreachable. Call it again to resume the scan.
    ///
    /// # Cancel safety
    /// This method is cancel safe. The scan advances only when a page is returned.
    pub async fn next(
        &mut self,
        limit: usize,
    ) -> Result<Option<(DeadLetterPartition, Vec<DeadLetter>)>, ClientError> {
        let Some(range) = self.ranges.front_mut() else { return Ok(None) };
        let request = ListDeadLettersRequest {
            range: Some(range.clone()),
            filter: Some(self.filter.clone()),
            limit: limit.clamp(1, OFFSETS_MAX) as u32,
            with_records: self.with_records,
        };
        let admin = &self.admin;
        let list = || async {
            call!(admin, DeadLettersClient, list_dead_letters, request.clone(), CallKind::ReadOnly)
        };
        let response = admin.while_leaders_change(admin.retry_timeout, list).await?;
        let partition = range.partition.clone().unwrap_or_default();
        range.start_offset = response.next_offset;
        self.ranges.pop_front_if(|range| range.start_offset >= range.end_offset);
        Ok(Some((partition, response.dead_letters)))
    }
}

impl Admin {
    /// Returns the offset ranges of the dead letters of a share group, for a [`DeadLetterScan`].
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND` when there is no such share group; when its coordinator can't be reached.
    pub async fn describe_dead_letters(
        &self,
        group: &str,
    ) -> Result<DescribeDeadLettersResponse, ClientError> {
        let request = DescribeDeadLettersRequest { group_id: group.to_owned() };
        let describe = || async {
            call!(self, DeadLettersClient, describe_dead_letters, request.clone(), CallKind::ReadOnly)
        };
        self.while_leaders_change(self.retry_timeout, describe).await
    }

    /// Sends the records of dead letters back into their topics, for this group alone, or else to the topic `to`.
    /// `offsets` are in ascending order; check each result for an error. After a failure it can be repeated: no record
    /// is sent twice.
    ///
    /// # Errors
    /// When the coordinator or a partition's leader can't be reached, or `to` can't be written.
    pub async fn redrive_dead_letters(
        &self,
        partition: &DeadLetterPartition,
        offsets: &[u64],
        to: Option<&str>,
    ) -> Result<Vec<DeadLetterResult>, ClientError> {
        let redrive = |offsets| async move {
            let target_topic = to.unwrap_or_default().to_owned();
            let request =
                RedriveDeadLettersRequest { partition: Some(partition.clone()), offsets, target_topic };
            call!(self, DeadLettersClient, redrive_dead_letters, request, CallKind::Idempotent)
        };
        self.for_all_offsets(offsets, redrive).await
    }

    /// Marks dead letters as done, without sending their records. `offsets` are in ascending order; check each result
    /// for an error.
    ///
    /// # Errors
    /// When the coordinator or the partition's leader can't be reached.
    pub async fn discard_dead_letters(
        &self,
        partition: &DeadLetterPartition,
        offsets: &[u64],
    ) -> Result<Vec<DeadLetterResult>, ClientError> {
        let discard = |offsets| async move {
            let request = DiscardDeadLettersRequest { partition: Some(partition.clone()), offsets };
            call!(self, DeadLettersClient, discard_dead_letters, request, CallKind::Idempotent)
        };
        self.for_all_offsets(offsets, discard).await
    }

    /// A call handles only the first of its offsets.
    async fn for_all_offsets<F>(
        &self,
        offsets: &[u64],
        call: impl Fn(Vec<u64>) -> F,
    ) -> Result<Vec<DeadLetterResult>, ClientError>
    where
        F: Future<Output = Result<DeadLetterResults, ClientError>>,
    {
        let mut results = Vec::with_capacity(offsets.len());
        while results.len() < offsets.len() {
            let rest = &offsets[results.len()..offsets.len().min(results.len() + OFFSETS_MAX)];
            let response = self.while_leaders_change(self.timeout, || call(rest.to_vec())).await?;
            if response.results.is_empty() {
                return Err(ClientError::new(ErrorCode::UnknownServerError, "the response is empty"));
            }
            results.extend(response.results);
        }
        Ok(results)
    }

    /// Repeats a call that has reached the coordinator, and failed behind it for a reason that may pass.
    async fn while_leaders_change<T, F>(
        &self,
        limit: Duration,
        call: impl Fn() -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let deadline = Instant::now() + limit;
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        let mut wait = None;
        loop {
            match call().await {
                Err(error) if may_pass(&error) && Instant::now() < deadline => {
                    wait.get_or_insert_with(|| self.client.wait_for("handling dead letters")).because(&error);
                    backoff.wait().await;
                }
                result => return result,
            }
        }
    }
}

/// A topic that does not exist is worth a retry only for a broker that is behind.
fn may_pass(error: &ClientError) -> bool {
    use ErrorCode::{NetworkException, UnknownTopicId, UnknownTopicOrPartition};
    error.is_retriable()
        && !matches!(error.code(), NetworkException | UnknownTopicId | UnknownTopicOrPartition)
}
