//! The bodies of Raft calls.
//!
//! A body is `header length u32, little-endian | header, JSON | raw bytes`. Headers are small; entries and
//! snapshot chunks follow raw, as the log stores them. Malformed bytes from a peer never cause a panic.

use bytes::{BufMut, Bytes, BytesMut};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use vltava_raft_store::{
    LogEntry, Position, RaftVote, SnapshotMetaRecord, TypeConfig, VoteRecord, decode_entry, encode_entry,
};

/// The largest header, in bytes: far above what the largest AppendEntries call needs.
const MAX_HEADER_BYTES: usize = 4 << 20;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("malformed Raft message: {0}")]
pub(crate) struct WireError(String);

fn error(what: impl ToString) -> WireError {
    WireError(what.to_string())
}

#[derive(Serialize, Deserialize)]
struct AppendHeader {
    vote: VoteRecord,
    previous: Option<Position>,
    committed: Option<Position>,
    /// Term, index and length of each entry.
    entries: Vec<(u64, u64, u32)>,
}

#[derive(Serialize, Deserialize)]
struct VoteHeader {
    vote: VoteRecord,
    last: Option<Position>,
}

#[derive(Serialize, Deserialize)]
struct SnapshotHeader {
    vote: VoteRecord,
    meta: SnapshotMetaRecord,
    offset: u64,
    done: bool,
}

#[derive(Serialize, Deserialize)]
enum AppendReply {
    Success,
    Conflict,
    HigherVote(VoteRecord),
}

#[derive(Serialize, Deserialize)]
struct VoteReply {
    vote: VoteRecord,
    granted: bool,
    last: Option<Position>,
}

/// A part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotChunk {
    pub vote: RaftVote,
    pub meta: SnapshotMetaRecord,
    pub offset: u64,
    pub data: Bytes,
    /// Whether it is the last.
    pub done: bool,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ChunkResponse {
    /// With the receiver's vote.
    Received(VoteRecord),
    Mismatch(SnapshotMismatch),
}

/// The receiver lacks the bytes before a chunk, and wants the snapshot from its beginning.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("the first {} bytes of snapshot {} have not arrived", got.offset, got.id)]
pub(crate) struct SnapshotMismatch {
    pub expect: ChunkPosition,
    pub got: ChunkPosition,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChunkPosition {
    /// The snapshot's id.
    pub id: String,
    pub offset: u64,
}

fn frame(header: &impl Serialize, raw: &[&[u8]]) -> Bytes {
    let header =
        serde_json::to_vec(header).expect("a header has only string keys, and writing to memory can't fail");
    let mut body =
        BytesMut::with_capacity(4 + header.len() + raw.iter().map(|part| part.len()).sum::<usize>());
    body.put_u32_le(u32::try_from(header.len()).expect("a header is small"));
    body.put_slice(&header);
    for part in raw {
        body.put_slice(part);
    }
    body.freeze()
}

fn unframe<H: DeserializeOwned>(body: Bytes) -> Result<(H, Bytes), WireError> {
    let length = body.first_chunk::<4>().map(|length| u32::from_le_bytes(*length) as usize);
    let length = length.filter(|length| *length <= MAX_HEADER_BYTES).ok_or_else(|| error("no head"))?;
    let end = 4 + length;
    let header = body.get(4..end).ok_or_else(|| error("the header is truncated"))?;
    let header = serde_json::from_slice(header).map_err(error)?;
    Ok((header, body.slice(end..)))
}

fn unframe_plain<H: DeserializeOwned>(body: Bytes) -> Result<H, WireError> {
    let (header, rest) = unframe(body)?;
    if rest.is_empty() { Ok(header) } else { Err(error("bytes after the message")) }
}

pub(crate) fn encode_append(rpc: &AppendEntriesRequest<TypeConfig>) -> Bytes {
    let encoded: Vec<LogEntry> = rpc.entries.iter().map(encode_entry).collect();
    let entries = encoded.iter().map(|entry| {
        let length = u32::try_from(entry.bytes.len()).expect("an entry is far below 4 GiB");
        (entry.position.term, entry.position.index, length)
    });
    let header = AppendHeader {
        vote: rpc.vote.into(),
        previous: rpc.prev_log_id.map(Into::into),
        committed: rpc.leader_commit.map(Into::into),
        entries: entries.collect(),
    };
    let raw: Vec<&[u8]> = encoded.iter().map(|entry| &entry.bytes[..]).collect();
    frame(&header, &raw)
}

/// Decodes AppendEntries; commands share the body's bytes. The entries follow each other without a gap.
pub(crate) fn decode_append(body: Bytes) -> Result<AppendEntriesRequest<TypeConfig>, WireError> {
    let (header, mut rest) = unframe::<AppendHeader>(body)?;
    let mut last = header.previous;
    let mut entries = Vec::with_capacity(header.entries.len());
    for (term, index, length) in header.entries {
        let position = Position { term, index };
        let follows = match last {
            None => index == 0,
            Some(last) => last.index.checked_add(1) == Some(index) && last.term <= term,
        };
        if !follows {
            return Err(error(format!("entry {position} does not follow {last:?}")));
        }
        if rest.len() < length as usize {
            return Err(error("an entry is truncated"));
        }
        let entry = LogEntry { position, bytes: rest.split_to(length as usize) };
        entries.push(decode_entry(&entry).map_err(error)?);
        last = Some(position);
    }
    if !rest.is_empty() {
        return Err(error("bytes after the entries"));
    }
    Ok(AppendEntriesRequest {
        vote: header.vote.into(),
        prev_log_id: header.previous.map(Into::into),
        entries,
        leader_commit: header.committed.map(Into::into),
    })
}

pub(crate) fn encode_append_reply(reply: &AppendResult<TypeConfig>) -> Bytes {
    let reply = match reply {
        Ok(_) => AppendReply::Success,
        Err(AppendError::Conflict { .. }) => AppendReply::Conflict,
        Err(AppendError::HigherVote(vote)) => AppendReply::HigherVote((*vote).into()),
    };
    frame(&reply, &[])
}

/// The positions of a reply are those of its request.
pub(crate) fn decode_append_reply(
    body: Bytes,
    request: &AppendEntriesRequest<TypeConfig>,
) -> Result<AppendResult<TypeConfig>, WireError> {
    Ok(match unframe_plain(body)? {
        AppendReply::Success => Ok(request.last_log_id()),
        AppendReply::Conflict => {
            let log_id = request.prev_log_id.ok_or_else(|| error("a conflict before the first entry"))?;
            Err(AppendError::Conflict { log_id, hint: None })
        }
        AppendReply::HigherVote(vote) => Err(AppendError::HigherVote(vote.into())),
    })
}

pub(crate) fn encode_vote(rpc: &VoteRequest<TypeConfig>) -> Bytes {
    frame(&VoteHeader { vote: rpc.vote.into(), last: rpc.last_log_id.map(Into::into) }, &[])
}

pub(crate) fn decode_vote(body: Bytes) -> Result<VoteRequest<TypeConfig>, WireError> {
    let header: VoteHeader = unframe_plain(body)?;
    Ok(VoteRequest::new(header.vote.into(), header.last.map(Into::into)))
}

pub(crate) fn encode_vote_reply(reply: &VoteResponse<TypeConfig>) -> Bytes {
    let vote = reply.vote.into();
    let granted = reply.vote_granted;
    frame(&VoteReply { vote, granted, last: reply.last_log_id.map(Into::into) }, &[])
}

pub(crate) fn decode_vote_reply(body: Bytes) -> Result<VoteResponse<TypeConfig>, WireError> {
    let VoteReply { vote, granted, last } = unframe_plain(body)?;
    Ok(VoteResponse { vote: vote.into(), vote_granted: granted, last_log_id: last.map(Into::into) })
}

pub(crate) fn encode_chunk(chunk: SnapshotChunk) -> Bytes {
    let SnapshotChunk { vote, meta, offset, data, done } = chunk;
    frame(&SnapshotHeader { vote: vote.into(), meta, offset, done }, &[&data])
}

pub(crate) fn decode_chunk(body: Bytes) -> Result<SnapshotChunk, WireError> {
    let (SnapshotHeader { vote, meta, offset, done }, data) = unframe(body)?;
    // openraft would panic.
    if meta.last_log_id.is_some_and(|last| last.leader_id.term > vote.term) {
        return Err(error("the snapshot is of a later term than its sender"));
    }
    Ok(SnapshotChunk { vote: vote.into(), meta, offset, data, done })
}

pub(crate) fn encode_chunk_response(response: &ChunkResponse) -> Bytes {
    frame(response, &[])
}

pub(crate) fn decode_chunk_response(body: Bytes) -> Result<ChunkResponse, WireError> {
    unframe_plain(body)
}

/// Tries every decoder on a body, and returns how many accepted it.
#[doc(hidden)]
pub fn decode_any(body: Bytes) -> usize {
    let accepted = [
        decode_append(body.clone()).is_ok(),
        unframe_plain::<AppendReply>(body.clone()).is_ok(),
        decode_vote(body.clone()).is_ok(),
        decode_vote_reply(body.clone()).is_ok(),
        decode_chunk(body.clone()).is_ok(),
        decode_chunk_response(body).is_ok(),
    ];
    accepted.into_iter().filter(|accepted| *accepted).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::EntryPayload;
    use vltava_raft_store::{Command, RaftEntry, RaftSnapshotMeta, VoterId};

    fn vote() -> RaftVote {
        VoteRecord { term: 7, voted_for: Some(VoterId::new(2, 5)), committed: true }.into()
    }

    fn append() -> AppendEntriesRequest<TypeConfig> {
        let entry = |index, payload| RaftEntry { log_id: Position { term: 7, index }.into(), payload };
        AppendEntriesRequest {
            vote: vote(),
            prev_log_id: Some(Position { term: 6, index: 40 }.into()),
            entries: vec![
                entry(41, EntryPayload::Blank),
                entry(42, EntryPayload::Normal(Command(Bytes::from_static(b"facts")))),
                entry(43, EntryPayload::Normal(Command(vec![9; 10_000].into()))),
            ],
            leader_commit: Some(Position { term: 6, index: 39 }.into()),
        }
    }

    #[test]
    fn entries_round_trip_with_little_overhead() {
        let sent = append();
        let body = encode_append(&sent);
        assert!(body.len() < 10_000 + 600, "{}", body.len());
        let read = decode_append(body).unwrap();
        assert_eq!(format!("{read:?}"), format!("{sent:?}"));
        assert_eq!(read.entries, sent.entries);
    }

    #[test]
    fn truncated_and_corrupted_bodies_never_panic() {
        let body = encode_append(&append());
        for length in 0..body.len().min(700) {
            assert!(decode_append(body.slice(..length)).is_err(), "cut to {length}");
        }
        for position in 0..700 {
            let mut changed = body.to_vec();
            changed[position] ^= 0x55;
            let _ = decode_append(changed.into());
        }
        let mut longer = body.to_vec();
        longer.push(0);
        assert!(decode_append(longer.into()).is_err());
        assert!(decode_vote(Bytes::from_static(&[255, 255, 255, 255, 1])).is_err());
    }

    #[test]
    fn entries_with_a_gap_are_refused() {
        let mut sent = append();
        sent.entries.remove(1);
        assert!(decode_append(encode_append(&sent)).is_err());
        let mut sent = append();
        sent.prev_log_id = None;
        assert!(decode_append(encode_append(&sent)).is_err());
    }

    #[test]
    fn votes_chunks_and_responses_round_trip() {
        let request = VoteRequest::new(vote(), None);
        assert_eq!(decode_vote(encode_vote(&request)).unwrap(), request);
        let reply = VoteResponse {
            vote: vote(),
            vote_granted: true,
            last_log_id: Some(Position { term: 1, index: 2 }.into()),
        };
        assert_eq!(decode_vote_reply(encode_vote_reply(&reply)).unwrap(), reply);
        let chunk = |term| {
            let meta = RaftSnapshotMeta {
                last_log_id: Some(Position { term, index: 9 }.into()),
                ..Default::default()
            };
            let meta = SnapshotMetaRecord::new(&meta, &[]);
            SnapshotChunk {
                vote: vote(),
                meta,
                offset: 1 << 20,
                data: Bytes::from_static(&[1, 2, 3]),
                done: true,
            }
        };
        assert_eq!(decode_chunk(encode_chunk(chunk(7))).unwrap(), chunk(7));
        assert!(decode_chunk(encode_chunk(chunk(8))).is_err());
        let request = append();
        let responses = [
            Ok(Some(Position { term: 7, index: 43 }.into())),
            Err(AppendError::Conflict { log_id: request.prev_log_id.unwrap(), hint: None }),
            Err(AppendError::HigherVote(vote())),
        ];
        for response in responses {
            assert_eq!(decode_append_reply(encode_append_reply(&response), &request).unwrap(), response);
        }
        let received = ChunkResponse::Received(vote().into());
        assert_eq!(decode_chunk_response(encode_chunk_response(&received)).unwrap(), received);
    }
}
