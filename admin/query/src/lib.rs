//! SQL over topics. SQLite runs a statement in the process that asks, and each topic is a virtual table whose conditions go to
//! the brokers' search. Records come from a [`Topics`], so the crate knows no cluster.
//!
//! | module | contents |
//! |---|---|
//! | `source` | what it needs from a cluster |
//! | `statement`, `advice`, `results` | run one statement, explain its errors, and present its result |
//! | `text`, `syntax` | the tokens and the outline of a statement |
//! | `sample` | infers fields and their types |
//! | `binder` | rewrites joins and typed comparisons into plain SQL |
//! | `permitted` | what a statement may do |
//! | `columns` | a topic's columns, and their values |
//! | `table` | the virtual table: plans, and cursors |
//! | `conditions` | turns conditions into a search |
//! | `kept` | the inner side of a join |
//! | `functions` | `->>`, `->` and `json_extract` that do not fail, and their counts |
//! | `times`, `conversions`, `decimals`, `join_keys` | the functions that rewritten statements call |
//! | `time_paths`, `number_paths` | notice a change of the time unit or the numeric type at a JSON path |
//! | `math`, `percentiles` | functions that the bundled SQLite lacks |

mod advice;
mod binder;
mod columns;
mod conditions;
mod conversions;
mod decimals;
mod functions;
mod join_keys;
mod kept;
mod math;
mod number_paths;
mod percentiles;
mod permitted;
mod results;
mod sample;
mod source;
mod statement;
mod syntax;
mod table;
#[cfg(test)]
mod tests;
mod text;
mod time_paths;
mod times;

pub use columns::OWN_COLUMNS;
pub use functions::Nulls;
pub use results::{Output, ResultValue};
pub use rusqlite::types::ValueRef as Value;
pub use source::{BoxError, Chunks, Row, RowOrder, Selection, Topics};
pub use statement::{Engine, QueryError, Summary};
pub use text::statement_end;
