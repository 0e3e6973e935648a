//! SQL over topics. SQLite runs a statement in the process that asks, and each topic is a virtual table whose conditions go to
//! the brokers' search. Records come from a [`Topics`], so the crate knows no cluster.
//!
//! | module | contents |
//! |---|---|
//! | `source` | what it needs from a cluster |
//! | `statement` | runs one statement: finds its tables and fields, explains its errors |
//! | `text` | reads SQL as far as quotes, comments and numbers go |
//! | `permitted` | what a statement may do |
//! | `columns` | a topic's columns, and their values |
//! | `table` | the virtual table: plans, and cursors |
//! | `conditions` | turns conditions into a search |
//! | `kept` | the inner side of a join |
//! | `functions` | `->>`, `->` and `json_extract` that do not fail, and their counts |
//! | `times` | timestamps as text that compares as time |

mod columns;
mod conditions;
mod functions;
mod kept;
mod math;
mod permitted;
mod source;
mod statement;
mod table;
#[cfg(test)]
mod tests;
mod text;
mod times;

pub use columns::OWN_COLUMNS;
pub use functions::Nulls;
pub use rusqlite::types::ValueRef as Value;
pub use source::{BoxError, Chunks, Row, Selection, Topics};
pub use statement::{Engine, Output, QueryError};
pub use text::statement_end;
