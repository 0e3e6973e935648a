//! Turns keys and values in Avro, Protobuf and JSON Schema into JSON, with the schemas of a registry that has Confluent's
//! HTTP interface.
//!
//! | module | contents |
//! |---|---|
//! | `decoder` | one record; the schemas that are kept |
//! | `wire` | how a record names its schemas |
//! | `registry` | fetches a schema with all that it refers to |
//! | `avro`, `protobuf` | one format each |

mod avro;
mod decoder;
mod protobuf;
mod registry;
#[cfg(test)]
mod tests;
mod wire;

pub use decoder::Decoder;

/// Of one decoded key or value. A few bytes can stand for any number of nulls.
const JSON_BYTES_MAX: usize = 64 << 20;
