//! Changes of committed offsets from outside a group, and their audit log lines.

use vltava_broker_core::requests::{Caller, Operation, Resource};
use vltava_coordinator::{Commit, CommitOffset, GroupId};
use vltava_model::{ErrorCode, Offset, Refusal};

use super::{GroupCoordinators, requests};

/// Partitions in one line of the audit log.
const CHANGES_PER_LINE: usize = 50;

/// Writes changes of a group's offsets to the audit log.
pub fn log(caller: &Caller, request: &str, group: &GroupId, changes: &[String]) {
    let group = Resource::Group(group.as_str()).to_string();
    for changes in changes.chunks(CHANGES_PER_LINE) {
        caller.log_change(request, &group, &changes.join("; "));
    }
}

/// Describes a partition's offset before and after a change.
pub fn describe_change(partition: &str, before: Option<u64>, after: Option<u64>) -> String {
    format!("offset of {partition}: {} -> {}", format_offset(before), format_offset(after))
}

fn format_offset(offset: Option<u64>) -> String {
    offset.map_or_else(|| "(none)".to_owned(), |offset| offset.to_string())
}

/// Commits offsets of a locally coordinated group: one result for each, in order. Members commit their
/// progress this way, but Kafka's tools also reset offsets with it, and consumers without a group commit
/// constantly. So the audit log gets every commit from outside that rewinds, and only the first of a series
/// of others.
///
/// # Errors
/// When the group is coordinated elsewhere or unavailable; the inner error rejects the whole commit.
pub async fn commit(
    groups: &GroupCoordinators,
    caller: &Caller,
    group: &GroupId,
    commit: Commit,
) -> Result<Result<Vec<Result<(), ErrorCode>>, ErrorCode>, Refusal> {
    let id = group.clone();
    let is_from_outside = commit.is_from_outside();
    let committed = requests::ask_any(groups, caller, Operation::Read, group, move |turn| {
        let change = |offset: &CommitOffset| {
            let before = turn.groups.committed(&id, &offset.key).map(|before| before.offset);
            (format!("{}-{}", offset.key.topic, offset.key.partition), before, offset.offset)
        };
        let changes: Vec<_> =
            if is_from_outside { commit.offsets.iter().map(change).collect() } else { Vec::new() };
        let results = turn.groups.commit(&mut turn.context, &id, commit, turn.output)?;
        Ok::<_, ErrorCode>((results, changes))
    });
    let (results, changes) = match committed.await? {
        Ok(committed) => committed,
        Err(code) => return Ok(Err(code)),
    };
    let done = changes.into_iter().zip(&results).filter(|(_, result)| result.is_ok());
    log_commit(caller, group, done.map(|(change, _)| change).collect());
    Ok(Ok(results))
}

fn log_commit(caller: &Caller, group: &GroupId, changes: Vec<(String, Option<Offset>, Option<Offset>)>) {
    // `None` sorts below any offset: deleting one restarts the group.
    let is_rewind = changes.iter().any(|(_, before, after)| after < before);
    let changes = changes.into_iter();
    let changes = changes.map(|(partition, before, after)| {
        describe_change(&partition, before.map(Offset::get), after.map(Offset::get))
    });
    let changes: Vec<String> = changes.collect();
    match is_rewind {
        true => log(caller, "offset_commit", group, &changes),
        false if changes.is_empty() => {}
        false => {
            let shown = &changes[..changes.len().min(CHANGES_PER_LINE)];
            let group = Resource::Group(group.as_str()).to_string();
            caller.log_change_of_series("offset_commit", &group, &shown.join("; "));
        }
    }
}
