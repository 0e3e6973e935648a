//! The parameters of a request for records.

use std::collections::BTreeMap;

use vltava_model::key_hash::partition_of_key;
use vltava_schemas::Format;

use super::OffsetRange;
use super::merge::Direction;
use crate::query::Query;
use crate::response::ApiError;

/// Records of one response.
const LIMIT_MAX: usize = 500;

/// Where reading begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// With the last record, reading backwards.
    Newest,
    /// With the first one.
    Oldest,
    /// With this offset, in each partition.
    Offset(u64),
    /// With the first record of this timestamp or a later one, in milliseconds since 1970.
    Time(i64),
}

#[derive(PartialEq, Eq, Debug)]
pub struct RecordsRequest {
    /// `topic`.
    pub topic: String,
    /// `start=newest`, `oldest`, `offset` with `offset=`, or `time` with `time=`.
    pub start: Start,
    /// `partition`; `None` for all.
    partition: Option<u32>,
    /// `key`: only records with this key.
    pub key: Option<String>,
    /// `everywhere=true`: search all partitions for the key, not only the one to which Kafka's clients send
    /// it.
    everywhere: bool,
    /// `limit`: with 0, only the ends of the partitions are looked up.
    pub limit: usize,
    /// `at`: the offsets by partition where the previous response ended.
    pub at: Option<BTreeMap<u32, u64>>,
    /// `after`: the `tail` of an earlier response, to read only what was written since.
    pub after: BTreeMap<u32, u64>,
    /// `whole=true`: one record without truncation, and with its stored bytes.
    pub is_whole: bool,
}

impl RecordsRequest {
    pub fn parse(query: &Query) -> Result<Self, ApiError> {
        let start = match query.get("start") {
            None | Some("newest") => Start::Newest,
            Some("oldest") => Start::Oldest,
            Some("offset") => Start::Offset(query.parsed("offset")?.unwrap_or(0)),
            Some("time") => Start::Time(query.parsed("time")?.unwrap_or(0)),
            Some(other) => {
                let message = format!("invalid start position `{other}`: use newest, oldest, offset or time");
                return Err(ApiError::InvalidRequest(message));
            }
        };
        let offsets = |name: &str| {
            let invalid = |text| ApiError::invalid(format!("`{name}` is not of the form 0:12,1:7: `{text}`"));
            query.get(name).map(|text| parse_offsets(text).ok_or_else(|| invalid(text))).transpose()
        };
        let is_whole = query.get("whole").is_some();
        Ok(Self {
            topic: query.required("topic")?.to_owned(),
            start,
            partition: query.parsed("partition")?,
            key: query.get("key").map(str::to_owned),
            everywhere: query.get("everywhere").is_some(),
            limit: query.parsed("limit")?.unwrap_or(50).min(if is_whole { 1 } else { LIMIT_MAX }),
            at: offsets("at")?,
            after: offsets("after")?.unwrap_or_default(),
            is_whole,
        })
    }

    /// The partitions to read, of a topic with `count`; and the partition of the key, if only that one is
    /// searched.
    ///
    /// # Errors
    /// When the topic has no such partition.
    pub fn partitions(
        &self,
        count: usize,
        key_format: &Format,
    ) -> Result<(std::ops::Range<u32>, Option<u32>), ApiError> {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        match (self.partition, &self.key) {
            (Some(partition), _) if partition < count => Ok((partition..partition + 1, None)),
            (Some(partition), _) => Err(ApiError::InvalidRequest(format!(
                "{} has {count} partitions, numbered from 0, and no partition {partition}",
                self.topic
            ))),
            (None, Some(key)) if !self.everywhere && count > 1 => {
                let encoded = key_format.encode(key);
                let partition = partition_of_key(encoded.as_deref().unwrap_or(key.as_bytes()), count).get();
                Ok((partition..partition + 1, Some(partition)))
            }
            (None, _) => Ok((0..count, None)),
        }
    }

    pub fn direction(&self) -> Direction {
        if self.start == Start::Newest { Direction::Backwards } else { Direction::Forwards }
    }
}

/// Parses `PARTITION:OFFSET,...`.
fn parse_offsets(text: &str) -> Option<BTreeMap<u32, u64>> {
    let parse = |pair: &str| {
        let (partition, offset) = pair.split_once(':')?;
        Some((partition.parse().ok()?, offset.parse().ok()?))
    };
    text.split(',').map(parse).collect()
}

/// The parameter `at` of the next request; `None` when nothing is left to read.
pub fn format_offsets(remaining: &BTreeMap<u32, OffsetRange>, direction: Direction) -> Option<String> {
    let unread = remaining.iter().filter(|(_, range)| range.start < range.end);
    let offsets = unread.map(|(partition, range)| match direction {
        Direction::Forwards => format!("{partition}:{}", range.start),
        Direction::Backwards => format!("{partition}:{}", range.end),
    });
    let offsets = offsets.collect::<Vec<_>>().join(",");
    (!offsets.is_empty()).then_some(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(query: &str) -> RecordsRequest {
        RecordsRequest::parse(&Query::parse(query)).unwrap()
    }

    #[test]
    fn a_request_says_where_to_begin() {
        assert_eq!(read("topic=t").start, Start::Newest);
        assert_eq!(read("topic=t&start=offset&offset=7&limit=100000").limit, LIMIT_MAX);
        assert_eq!(read("topic=t&start=time&time=-5").start, Start::Time(-5));
        for wrong in
            ["", "topic=t&start=middle", "topic=t&start=offset&offset=x", "topic=t&at=0", "topic=t&at=0:1,"]
        {
            assert!(RecordsRequest::parse(&Query::parse(wrong)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_key_leads_to_its_partition() {
        let partitions = |query: &str, count| read(query).partitions(count, &Format::Auto).unwrap();
        assert_eq!(partitions("topic=t", 3), (0..3, None));
        assert_eq!(partitions("topic=t&partition=2", 3), (2..3, None));
        // The hash of `foobar` is -790332482.
        assert_eq!(partitions("topic=t&key=foobar", 10), (6..7, Some(6)));
        assert_eq!(partitions("topic=t&key=foobar&everywhere=true", 10), (0..10, None));
        assert_eq!(partitions("topic=t&key=foobar", 1), (0..1, None), "there is no other one");
        assert!(read("topic=t&partition=3").partitions(3, &Format::Auto).is_err());
    }

    #[test]
    fn the_next_request_goes_on_where_this_one_ended() {
        let rest = [
            (0, OffsetRange { start: 4, end: 9 }),
            (1, OffsetRange { start: 5, end: 5 }),
            (7, OffsetRange { start: 0, end: 2 }),
        ];
        let at = |direction| {
            read(&format!("topic=t&at={}", format_offsets(&rest.into(), direction).unwrap())).at.unwrap()
        };
        assert_eq!(at(Direction::Forwards), [(0, 4), (7, 0)].into());
        assert_eq!(at(Direction::Backwards), [(0, 9), (7, 2)].into());
        assert_eq!(format_offsets(&[rest[1]].into(), Direction::Forwards), None);
    }
}
