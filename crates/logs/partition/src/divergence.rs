//! Compares a follower's log with its leader's, and finds the offset where they diverge.
//!
//! By leader epochs alone, never by the high watermark: a follower's watermark lags, so truncating to it
//! would lose committed records.

use vltava_model::seeded::{SeededBug, seeded};

use crate::context::Context;
use crate::effect::SubscribeReply;
use crate::event::FollowerSubscribe;

/// Finds the offset where a follower's log diverges from this one, by leader epochs alone (KIP-101, KIP-279).
pub(crate) fn compare_logs(ctx: &Context, request: &FollowerSubscribe) -> SubscribeReply {
    let offsets = ctx.log.offsets();
    // A log can only begin with a whole batch, even if the log start lies inside one.
    let begin = request.first_batch.min(offsets.log_start);
    let accepted = SubscribeReply::Accepted {
        from: request.log_end,
        high_watermark: offsets.high_watermark,
        log_start: offsets.log_start,
    };
    if request.log_end < begin {
        return SubscribeReply::StartAt(begin);
    }
    let is_empty = request.log_start == request.log_end;
    // An empty follower obeys any `StartAt`, although its log start was committed. If this log ends below that, the follower
    // must learn the end instead, so that it halts as it does before any truncation of committed records.
    let nothing_shared = match request.defended_end > offsets.log_end {
        true => SubscribeReply::Diverging {
            epoch: request.last_epoch.unwrap_or(request.leader_epoch),
            end: offsets.log_end,
        },
        false => SubscribeReply::StartAt(begin),
    };
    let Some(last) = request.last_epoch else {
        // An empty log cannot diverge, but it must end at an offset from which the leader can send.
        let is_within_batch = request.log_end > begin && request.log_end <= offsets.log_start;
        let is_servable = is_empty && request.log_end <= offsets.log_end && !is_within_batch;
        return if is_servable { accepted } else { nothing_shared };
    };
    match ctx.log.epochs().end_of(last, offsets.log_end) {
        Some(found)
            if (found.epoch == last || seeded(SeededBug::ComparesEndsOnly))
                && found.end >= request.log_end =>
        {
            accepted
        }
        // An empty log's epoch proves nothing: a follower with a full disk deletes its records without comparing them.
        Some(found) if is_empty && found.end < request.log_end => nothing_shared,
        Some(found) => SubscribeReply::Diverging { epoch: found.epoch, end: found.end },
        // All of the leader's epochs are newer than the follower's: nothing is shared above the log start.
        None if request.log_end == begin => accepted,
        None => nothing_shared,
    }
}
