//! Appends a round's records for one partition in order, in as few batches as possible.

use vltava_model::batch::{Batch, BatchBuilder, ProducerStamp};
use vltava_model::{Offset, Refusal};

use super::outcome::BatchFailure;

/// Returns the first offset of each group. A rejected batch is bisected, so that an invalid record fails only its own
/// group. After any other failure nothing more is sent, because it could overtake the failed records.
pub async fn append_in_order<F: Future<Output = Result<Offset, BatchFailure>>>(
    groups: &[&BatchBuilder],
    mut stamp: ProducerStamp,
    batch_bytes_max: usize,
    mut append: impl FnMut(Batch) -> F,
) -> Vec<Result<Offset, BatchFailure>> {
    let mut results = Vec::with_capacity(groups.len());
    let mut count_max = groups.len();
    while let remaining @ [first, others @ ..] = &groups[results.len()..] {
        let mut batch = BatchBuilder::clone(first);
        let count = 1 + others
            .iter()
            .take(count_max - 1)
            .take_while(|it| batch.append_all(it, batch_bytes_max).is_ok())
            .count();
        match append(batch.producer(stamp).build_batch()).await {
            Ok(mut offset) => {
                for group in &remaining[..count] {
                    results.push(Ok(offset));
                    offset = Offset::new(offset.get() + u64::from(group.record_count()));
                    stamp.base_sequence = stamp.base_sequence.advance(group.record_count());
                }
                count_max = count_max.saturating_mul(2);
            }
            Err(failure) if failure.is_rejection() && count > 1 => count_max = count / 2,
            Err(failure) if failure.is_rejection() => results.push(Err(failure)),
            Err(failure) => {
                // A batch that was rejected after an attempt in doubt cannot be bisected, but may have valid groups.
                let is_retriable = failure.is_retriable || count > 1;
                results.resize(results.len() + count, Err(BatchFailure { is_retriable, ..failure.clone() }));
                let message =
                    format!("not sent, because earlier records failed: {}", failure.refusal.message);
                let refusal = Refusal { message, ..failure.refusal };
                results.resize(
                    groups.len(),
                    Err(BatchFailure { refusal, is_retriable: true, is_in_doubt: false }),
                );
            }
        }
    }
    results
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use vltava_model::batch::Compression;
    use vltava_model::{ErrorCode, ProducerEpoch, ProducerId, Sequence};

    use super::*;

    /// Each letter is a record, and each word a group. The log rejects `x`, and times out on `t`. Returns the stored
    /// batches, and each group's offset or whether it is in doubt.
    fn run(words: &str, batch_bytes_max: usize) -> (Vec<String>, Vec<Result<u64, bool>>) {
        let group = |word: &str| {
            let mut group = BatchBuilder::new(Compression::None);
            word.bytes().for_each(|letter| group.append(1, None, Some(&[letter; 100]), &[]).unwrap());
            group
        };
        let groups: Vec<_> = words.split(' ').map(group).collect();
        let mut log: Vec<String> = Vec::new();
        let append = |batch: Batch| {
            let end = log.concat().len();
            assert_eq!(batch.header().producer().unwrap().base_sequence.get() as usize, end);
            let letters: String =
                batch.records().unwrap().map(|it| char::from(it.unwrap().value.unwrap()[0])).collect();
            let is_timeout = letters.contains('t');
            std::future::ready(if is_timeout || letters.contains('x') {
                let refusal = Refusal::new(ErrorCode::InvalidRecord, "");
                Err(BatchFailure { refusal, is_retriable: is_timeout, is_in_doubt: is_timeout })
            } else {
                log.push(letters);
                Ok(Offset::new(end as u64))
            })
        };
        let stamp = ProducerStamp {
            id: ProducerId::new(1),
            epoch: ProducerEpoch::ZERO,
            base_sequence: Sequence::ZERO,
        };
        let results =
            append_in_order(&Vec::from_iter(&groups), stamp, batch_bytes_max, append).now_or_never().unwrap();
        (log, results.into_iter().map(|it| it.map(Offset::get).map_err(|it| it.is_in_doubt)).collect())
    }

    #[test]
    fn groups_share_batches_up_to_the_size_limit() {
        let (log, results) = run("ab c d ef", 400);
        assert_eq!(log, ["abc", "def"]);
        assert_eq!(results, [Ok(0), Ok(2), Ok(3), Ok(4)]);
    }

    #[test]
    fn an_invalid_record_fails_only_its_own_group() {
        let (log, results) = run("a b cx d e f", usize::MAX);
        assert_eq!(log.concat(), "abdef");
        assert_eq!(results, [Ok(0), Ok(1), Err(false), Ok(2), Ok(3), Ok(4)]);
    }

    #[test]
    fn nothing_overtakes_a_batch_that_timed_out() {
        let (log, results) = run("abc d te f", 400);
        assert_eq!(log, ["abc"]);
        assert_eq!(results, [Ok(0), Err(true), Err(true), Err(false)]);
    }
}
