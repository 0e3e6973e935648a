//! Which records a search returns. Brokers run it on batches, and clients on the records that they have decoded. It does
//! no I/O.
//!
//! | module | contents |
//! |---|---|
//! | `filter` | the conditions, and one record against them |
//! | `batch` | one batch, searched as a whole before its records are read |
//! | `text_finder` | a text in each of its spellings |
//! | `fields` | conditions on fields of JSON |
//! | [`json`] | finds a field |

mod batch;
mod fields;
mod filter;
pub mod json;
#[cfg(test)]
mod tests;
mod text_finder;

pub use batch::BatchSearch;
pub use fields::{parse_field, parse_header};
pub use filter::{Counts, Filter, FilterError, OPERANDS_MAX, RecordParts, TEXT_BYTES_MAX};
