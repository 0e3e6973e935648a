//! The bodies of Raft calls.
//!
//! A body is `header length u32, little-endian | header, JSON | raw bytes`. Headers are small; entries and
//! snapshot chunks follow raw, as the log stores them. Malformed bytes from a peer never cause a panic.

use bytes::{BufMut, Bytes, BytesMut};
use openraft::error::SnapshotMismatch;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, VoteRequest, VoteResponse,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use vltava_raft_store::{
    LogEntry, Position, RaftSnapshotMeta, RaftVote, TypeConfig, VoteRecord, VoterId, decode_entry,
    encode_entry,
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
    meta: RaftSnapshotMeta,
    offset: u64,
    done: bool,
}

#[derive(Serialize, Deserialize)]
enum AppendReply {
    Success,
    Partial(Option<Position>),
    Conflict,
    HigherVote(VoteRecord),
}

#[derive(Serialize, Deserialize)]
struct VoteReply {
    vote: VoteRecord,
    granted: bool,
    last: Option<Position>,
}

#[derive(Serialize, Deserialize)]
enum SnapshotReply {
    Received(VoteRecord),
    /// The receiver expects another offset: restart the snapshot.
    Mismatch(SnapshotMismatch),
}

/// The response to a snapshot chunk.
pub(crate) enum ChunkResponse {
    /// With the receiver's vote.
    Received(RaftVote),
    /// It wants the snapshot from its beginning.
    Mismatch(SnapshotMismatch),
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

pub(crate) fn encode_append_reply(reply: &AppendEntriesResponse<VoterId>) -> Bytes {
    let reply = match reply {
        AppendEntriesResponse::Success => AppendReply::Success,
        AppendEntriesResponse::PartialSuccess(last) => AppendReply::Partial(last.map(Into::into)),
        AppendEntriesResponse::Conflict => AppendReply::Conflict,
        AppendEntriesResponse::HigherVote(vote) => AppendReply::HigherVote((*vote).into()),
    };
    frame(&reply, &[])
}

pub(crate) fn decode_append_reply(body: Bytes) -> Result<AppendEntriesResponse<VoterId>, WireError> {
    Ok(match unframe_plain(body)? {
        AppendReply::Success => AppendEntriesResponse::Success,
        AppendReply::Partial(last) => AppendEntriesResponse::PartialSuccess(last.map(Into::into)),
        AppendReply::Conflict => AppendEntriesResponse::Conflict,
        AppendReply::HigherVote(vote) => AppendEntriesResponse::HigherVote(vote.into()),
    })
}

pub(crate) fn encode_vote(rpc: &VoteRequest<VoterId>) -> Bytes {
    frame(&VoteHeader { vote: rpc.vote.into(), last: rpc.last_log_id.map(Into::into) }, &[])
}

pub(crate) fn decode_vote(body: Bytes) -> Result<VoteRequest<VoterId>, WireError> {
    let header: VoteHeader = unframe_plain(body)?;
    Ok(VoteRequest { vote: header.vote.into(), last_log_id: header.last.map(Into::into) })
}

pub(crate) fn encode_vote_reply(reply: &VoteResponse<VoterId>) -> Bytes {
    let vote = reply.vote.into();
    let granted = reply.vote_granted;
    frame(&VoteReply { vote, granted, last: reply.last_log_id.map(Into::into) }, &[])
}

pub(crate) fn decode_vote_reply(body: Bytes) -> Result<VoteResponse<VoterId>, WireError> {
    let VoteReply { vote, granted, last } = unframe_plain(body)?;
    Ok(VoteResponse { vote: vote.into(), vote_granted: granted, last_log_id: last.map(Into::into) })
}

pub(crate) fn encode_chunk(rpc: &InstallSnapshotRequest<TypeConfig>) -> Bytes {
    let header =
        SnapshotHeader { vote: rpc.vote.into(), meta: rpc.meta.clone(), offset: rpc.offset, done: rpc.done };
    frame(&header, &[&rpc.data])
}

pub(crate) fn decode_chunk(body: Bytes) -> Result<InstallSnapshotRequest<TypeConfig>, WireError> {
    let (header, data) = unframe::<SnapshotHeader>(body)?;
    let SnapshotHeader { vote, meta, offset, done } = header;
    Ok(InstallSnapshotRequest { vote: vote.into(), meta, offset, data: data.into(), done })
}

pub(crate) fn encode_chunk_response(response: ChunkResponse) -> Bytes {
    frame(
        &match response {
            ChunkResponse::Received(vote) => SnapshotReply::Received(vote.into()),
            ChunkResponse::Mismatch(mismatch) => SnapshotReply::Mismatch(mismatch),
        },
        &[],
    )
}

pub(crate) fn decode_chunk_response(body: Bytes) -> Result<ChunkResponse, WireError> {
    Ok(match unframe_plain(body)? {
        SnapshotReply::Received(vote) => ChunkResponse::Received(vote.into()),
        SnapshotReply::Mismatch(mismatch) => ChunkResponse::Mismatch(mismatch),
    })
}

/// Tries every decoder on a body, and returns how many accepted it.
#[doc(hidden)]
pub fn decode_any(body: Bytes) -> usize {
    let accepted = [
        decode_append(body.clone()).is_ok(),
        decode_append_reply(body.clone()).is_ok(),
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
    use vltava_raft_store::{Command, RaftEntry};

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
        let request = VoteRequest { vote: vote(), last_log_id: None };
        assert_eq!(decode_vote(encode_vote(&request)).unwrap(), request);
        let reply = VoteResponse {
            vote: vote(),
            vote_granted: true,
            last_log_id: Some(Position { term: 1, index: 2 }.into()),
        };
        assert_eq!(decode_vote_reply(encode_vote_reply(&reply)).unwrap(), reply);
        let chunk = InstallSnapshotRequest::<TypeConfig> {
            vote: vote(),
            meta: RaftSnapshotMeta { snapshot_id: "s".into(), ..RaftSnapshotMeta::default() },
            offset: 1 << 20,
            data: vec![1, 2, 3],
            done: true,
        };
        assert_eq!(decode_chunk(encode_chunk(&chunk)).unwrap(), chunk);
        let responses = [
            AppendEntriesResponse::Success,
            AppendEntriesResponse::PartialSuccess(None),
            AppendEntriesResponse::Conflict,
            AppendEntriesResponse::HigherVote(vote()),
        ];
        for response in responses {
            assert_eq!(decode_append_reply(encode_append_reply(&response)).unwrap(), response);
        }
        let received = decode_chunk_response(encode_chunk_response(ChunkResponse::Received(vote()))).unwrap();
        assert!(matches!(received, ChunkResponse::Received(it) if it == vote()));
    }
}
