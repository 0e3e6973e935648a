//! Reads from the replica in a consumer's rack (KIP-392).

mod consumers;
mod protocols;
