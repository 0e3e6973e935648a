//! Divides a request's records among the partitions. The result depends only on the arguments, so a retry with a
//! token gives each partition the same records.

use std::collections::BTreeMap;

use vltava_broker_grpc::plain::RecordsError;
use vltava_model::batch::{BatchBuilder, Compression, RecordHeader, record_len_bound};
use vltava_model::key_hash::partition_of_key;
use vltava_model::{PartitionIndex, Refusal};
use vltava_proto::v1::PlainRecords;

use super::screening::RecordScreen;

/// Records without a key move to the next partition after this many bytes of values.
const STICKY_BYTES: usize = 256 << 10;

/// Records of one request for one partition, which are stored or rejected together.
pub struct RecordGroup {
    pub partition: PartitionIndex,
    pub records: BatchBuilder,
    /// Their positions in the request.
    pub indexes: Vec<u32>,
    pub has_client_timestamps: bool,
    /// Why they are not sent. `records` is then empty.
    pub refusal: Option<Refusal>,
}

impl RecordGroup {
    fn new(partition: PartitionIndex) -> Self {
        Self {
            partition,
            records: BatchBuilder::new(Compression::None),
            indexes: Vec::new(),
            has_client_timestamps: false,
            refusal: None,
        }
    }
}

pub struct Partitioner<'a> {
    pub partition_count: u32,
    pub first_keyless_partition: u32,
    /// Records without a key avoid the other partitions, unless none is available.
    pub is_available: &'a dyn Fn(PartitionIndex) -> bool,
    /// A group is larger only if it has a single record.
    pub group_bytes_max: usize,
}

impl Partitioner<'_> {
    /// Returns each partition's groups in order. Records without a timestamp get `now_ms`.
    pub fn divide(
        &self,
        records: &PlainRecords,
        mut screen: Option<RecordScreen<'_>>,
        now_ms: i64,
    ) -> Result<Vec<RecordGroup>, RecordsError> {
        let mut groups = Vec::new();
        let mut open = BTreeMap::new();
        let mut rejected = BTreeMap::new();
        let mut sticky = self.next_available(self.first_keyless_partition);
        let mut sticky_bytes = 0;
        for (index, record) in (0..).zip(records.records()) {
            let mut record = record?;
            let headers = std::mem::take(&mut record.headers);
            let key = record.key.as_deref();
            let value = record.value.as_deref();
            let partition = key.map_or(sticky, |key| partition_of_key(key, self.partition_count));
            if key.is_none() {
                sticky_bytes += value.map_or(0, <[u8]>::len);
                if sticky_bytes >= STICKY_BYTES {
                    sticky = self.next_available(sticky.get() + 1);
                    sticky_bytes = 0;
                }
            }
            let headers: Vec<_> = headers.into_iter().map(|it| RecordHeader::new(it.key, it.value)).collect();
            if let Some(screen) = &mut screen
                && let Some(rejection) = screen.check(&record, &headers)?
            {
                let group = rejected.entry((rejection, partition)).or_insert_with(|| RecordGroup {
                    refusal: Some(screen.refusal(rejection, index)),
                    ..RecordGroup::new(partition)
                });
                group.indexes.push(index);
                continue;
            }
            let group = open.entry(partition).or_insert_with(|| RecordGroup::new(partition));
            let bytes = group.records.encoded_len_estimate() + record_len_bound(key, value, &headers);
            if bytes > self.group_bytes_max && !group.records.is_empty() {
                groups.push(std::mem::replace(group, RecordGroup::new(partition)));
            }
            group.records.append(record.timestamp_ms.unwrap_or(now_ms), key, value, &headers)?;
            group.has_client_timestamps |= record.timestamp_ms.is_some();
            group.indexes.push(index);
        }
        groups.extend(open.into_values().chain(rejected.into_values()));
        Ok(groups)
    }

    fn next_available(&self, from: u32) -> PartitionIndex {
        let nth = |step| PartitionIndex::new((from + step) % self.partition_count);
        (0..self.partition_count).map(nth).find(|it| (self.is_available)(*it)).unwrap_or(nth(0))
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::configs::{CleanupPolicy, TopicConfig};
    use vltava_proto::v1::Record;

    use super::*;

    const ALL: Partitioner<'_> = Partitioner {
        partition_count: 4,
        first_keyless_partition: 3,
        is_available: &|_| true,
        group_bytes_max: usize::MAX,
    };

    fn divide(
        partitioner: &Partitioner<'_>,
        key: Option<&'static str>,
        sizes: &[usize],
    ) -> Vec<(u32, Vec<u32>)> {
        let record = |size: &usize| Record {
            key: key.map(Into::into),
            value: Some(vec![0; *size].into()),
            ..Record::default()
        };
        let groups = partitioner.divide(&sizes.iter().map(record).collect(), None, 1).unwrap();
        groups.into_iter().map(|group| (group.partition.get(), group.indexes)).collect()
    }

    #[test]
    fn a_key_keeps_its_partition_and_its_order_across_groups() {
        // Kafka's murmur2 of "abc" is 479470107.
        let small = Partitioner {
            group_bytes_max: 1000,
            first_keyless_partition: 0,
            is_available: &|it| it.get() == 0,
            ..ALL
        };
        assert_eq!(
            divide(&small, Some("abc"), &[300, 300, 5000, 300]),
            [(3, vec![0, 1]), (3, vec![2]), (3, vec![3])]
        );
    }

    #[test]
    fn an_invalid_record_fails_alone_and_no_record_of_its_key_overtakes_it() {
        let record = |(key, size): (Option<&'static str>, usize)| Record {
            key: key.map(Into::into),
            value: Some(vec![0; size].into()),
            ..Record::default()
        };
        let (a, b) = (Some("a"), Some("b"));
        // Record 5 fills a batch exactly.
        let mut records = [(a, 1), (a, 930), (b, 1), (a, 1), (None, 1), (b, 929), (b, 1), (b, 1)].map(record);
        records[6].timestamp_ms = Some(12);
        let cleanup = CleanupPolicy { delete: false, compact: true };
        let config = TopicConfig { cleanup, timestamp_after_max_ms: 10, ..TopicConfig::default() };
        let screen = RecordScreen::new(&config, 1000, Some(1));
        let single = Partitioner { partition_count: 1, ..ALL };
        let groups = single.divide(&records.into_iter().collect(), Some(screen), 1).unwrap();
        let outcomes: Vec<_> =
            groups.iter().map(|it| (it.refusal.as_ref().map(|it| it.code.name()), &it.indexes[..])).collect();
        let expected = [
            (None, &[0, 2, 5][..]),
            (Some("MESSAGE_TOO_LARGE"), &[1]),
            (Some("INVALID_RECORD"), &[4]),
            (Some("INVALID_TIMESTAMP"), &[6]),
            (Some("OPERATION_NOT_ATTEMPTED"), &[3, 7]),
        ];
        assert_eq!(outcomes, expected);
    }

    #[test]
    fn records_without_a_key_fill_one_available_partition_after_another() {
        let sizes = [1, 256 << 10, 1];
        assert_eq!(divide(&ALL, None, &sizes), [(0, vec![2]), (3, vec![0, 1])]);
        let some = Partitioner { is_available: &|it| [1, 2].contains(&it.get()), ..ALL };
        assert_eq!(divide(&some, None, &sizes), [(1, vec![0, 1]), (2, vec![2])]);
        assert_eq!(divide(&Partitioner { is_available: &|_| false, ..ALL }, None, &[1]), [(3, vec![0])]);
    }
}
