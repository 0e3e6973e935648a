//! The inner side of a hash join. SQLite asks for it once for each row of the outer side, so it is read once and kept, with an
//! index.

use std::collections::HashMap;
use std::sync::Arc;

use crate::conditions::Condition;
use crate::source::{BoxError, Chunks, Row};
use crate::statement::Run;

/// Of a row with its place in the index, besides its bytes.
const ROW_BYTES: usize = 320;
const HEADER_BYTES: usize = 96;

/// Of the conditions that are joins, in their order.
pub type JoinKey = Vec<Vec<u8>>;

pub struct Kept {
    rows: HashMap<JoinKey, Arc<Vec<Row>>>,
    pub bytes: usize,
}

/// `None` if the row joins nothing.
pub fn key_of(row: &Row, conditions: &[Condition], run: &Run) -> Option<JoinKey> {
    conditions.iter().filter(|it| it.is_join).map(|it| it.bucket(it.column.of(row, run).get(), run)).collect()
}

impl Kept {
    /// `None` if it takes more than `bytes_max`.
    pub fn read(
        chunks: Chunks,
        conditions: &[Condition],
        run: &Run,
        bytes_max: usize,
    ) -> Result<Option<Self>, BoxError> {
        let mut kept = Self { rows: HashMap::new(), bytes: 0 };
        for chunk in chunks {
            for row in chunk? {
                let length = |part: &Option<bytes::Bytes>| part.as_ref().map_or(0, bytes::Bytes::len);
                let headers: usize =
                    row.headers.iter().map(|it| HEADER_BYTES + it.key.len() + length(&it.value)).sum();
                // Also of rows that join nothing: they share their memory with the others.
                kept.bytes += ROW_BYTES + length(&row.key) + length(&row.value) + headers;
                run.note_row();
                if let Some(key) = key_of(&row, conditions, run) {
                    let rows = kept.rows.entry(key).or_insert_with(|| Arc::new(Vec::with_capacity(1)));
                    Arc::make_mut(rows).push(row);
                }
            }
            if kept.bytes > bytes_max {
                return Ok(None);
            }
        }
        Ok(Some(kept))
    }

    pub fn rows(&self, key: &JoinKey) -> Option<Arc<Vec<Row>>> {
        self.rows.get(key).cloned()
    }
}
