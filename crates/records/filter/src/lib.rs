//! Which records a search returns. Brokers run it on batches, and clients on the records that they have decoded. It does
//! no I/O.
//!
//! | module | contents |
//! |---|---|
//! | `filter` | the conditions, and one record against them |
//! | `batch` | one batch, searched as a whole before its records are read |
//! | `text_finder` | a text in each of its spellings |
//! | `spelling` | normalizes JSON escapes and whitespace |
//! | `path` | the JSON path syntax |
//! | [`times`] | decoded dates and times as instants |
//! | `decimals` | the exact order of decimals |
//! | `fields` | conditions on fields of JSON |
//! | [`json`], `members` | find one field, or several with one parse |

mod batch;
mod decimals;
mod fields;
mod filter;
pub mod json;
mod members;
mod path;
mod spelling;
#[cfg(test)]
mod tests;
mod text_finder;
pub mod times;

pub use batch::BatchSearch;
pub use decimals::decimal_key;
pub use fields::{parse_field, parse_header};
pub use filter::{Counts, Filter, FilterError, OPERANDS_MAX, RecordParts, TEXT_BYTES_MAX};
pub use members::{Members, Outline};
pub use path::{JsonPath, PathError};

/// The filter semantics that a broker reports in its search responses.
pub const FILTER_VERSION: u32 = 1;
