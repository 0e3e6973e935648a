//! A topic as a virtual table. SQLite offers conditions, the table makes a plan of them, and a cursor runs one plan.

use std::borrow::Cow;
use std::cell::{OnceCell, RefCell};
use std::ffi::{CStr, CString, c_int};
use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};

use fallible_streaming_iterator::FallibleStreamingIterator;
use rusqlite::types::Value;
use rusqlite::vtab::{
    Context, Filters, IndexConstraintOp, IndexInfo, Module, VTab, VTabConnection, VTabCursor,
};
use rusqlite::{Connection, Result, ffi};
use vltava_filter::Outline;
use vltava_model::locking::MutexExt;
use vltava_proto::v1::{Comparison, SearchOutput};

use crate::columns::{Cell, Column, Topic};
use crate::conditions::{self, CONDITIONS_MAX, Condition, NumericRange, Operator};
use crate::conversions::owned;
use crate::decimals;
use crate::join_keys::bucket;
use crate::kept::{self, JoinKey, Kept};
use crate::source::{Chunks, Row, RowOrder};
use crate::statement::{QueryError, Run};

/// Every scan is said to have so many rows. Then only the size of a join's inner side counts, and the smaller one is kept.
const ESTIMATED_ROWS: i64 = 1_000_000;
const OFFSET_BITS: u32 = 44;

#[repr(C)]
struct Table {
    base: ffi::sqlite3_vtab,
    topic: Arc<Topic>,
    columns: Vec<Column>,
    run: Arc<Run>,
    plans: Mutex<Vec<Plan>>,
}

struct Plan {
    conditions: Arc<[Condition]>,
    access: ScanShape,
    /// Those of its first run, while they are the same in every run; these go to the brokers. Never those of a join.
    constants: Option<Vec<Option<Vec<Value>>>>,
    kept: Option<Kept>,
}

/// How a plan wants its rows.
#[derive(Clone, Copy)]
struct ScanShape {
    order: RowOrder,
    output: SearchOutput,
}

#[repr(C)]
struct Cursor<'a> {
    base: ffi::sqlite3_vtab_cursor,
    table: &'a Table,
    rows: Arc<Vec<Row>>,
    at: usize,
    /// The rest, unless `rows` are kept ones; with what each row has to join.
    stream: Option<(Chunks, Arc<[Condition]>, JoinKey)>,
    order: RowOrder,
    is_on_row: bool,
    /// The current row's last joined column and its value. A join reads it several times, and parsing JSON is slow.
    joined: RefCell<Option<(usize, Value)>>,
    /// Where the fields of the current row are.
    outline: OnceCell<Outline>,
}

pub fn register(connection: &Connection, topic: &Arc<Topic>, run: &Arc<Run>) -> Result<()> {
    const MODULE: Module<Table> = Module::eponymous_only_module();
    connection.create_module(
        topic.sample.topic.as_str(),
        &MODULE,
        Some(AssertUnwindSafe((topic.clone(), run.clone()))),
    )
}

fn operator(offered: &IndexConstraintOp) -> Option<Operator> {
    Some(match offered {
        IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_EQ => Operator::Compare(Comparison::Equal),
        IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_LT => Operator::Compare(Comparison::Less),
        IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_LE => Operator::Compare(Comparison::AtMost),
        IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_GT => Operator::Compare(Comparison::Greater),
        IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_GE => Operator::Compare(Comparison::AtLeast),
        IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_LIKE => Operator::Like,
        IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_GLOB => Operator::Glob,
        _ => return None,
    })
}

impl Table {
    fn plans(&self) -> MutexGuard<'_, Vec<Plan>> {
        self.plans.locked()
    }

    fn access(&self, info: &IndexInfo) -> ScanShape {
        let has_joins = self.run.has_joins.load(Relaxed);
        let mut terms = info.order_bys().map(|term| {
            (usize::try_from(term.column()).ok().and_then(|it| self.columns.get(it)), term.is_order_by_desc())
        });
        // In a join, SQLite would stream the table that has the order, and keep the other one whatever its size.
        let order = match (terms.next().filter(|_| !has_joins), terms.next()) {
            (Some((Some(Column::Offset), false)), None) => RowOrder::LowestOffsetFirst,
            (Some((Some(Column::Offset), true)), None) => RowOrder::HighestOffsetFirst,
            _ => RowOrder::ByPartition,
        };
        // The last bit stands for all further columns.
        let is_used = |index: usize| info.col_used() & (1 << index.min(63)) != 0;
        let mut used = self.columns.iter().enumerate().filter(|(index, _)| is_used(*index));
        let output = if info.col_used() == 0 && !has_joins && !self.run.has_rowid.load(Relaxed) {
            SearchOutput::Nothing
        } else if used.any(|(_, column)| column.reads_value()) {
            SearchOutput::Records
        } else {
            SearchOutput::WithoutValues
        };
        ScanShape { order, output }
    }

    fn search<'a>(
        &self,
        access: ScanShape,
        conditions: impl Iterator<Item = (&'a Condition, &'a Vec<Value>)>,
    ) -> Result<Chunks, QueryError> {
        let mut ranges = Vec::new();
        let mut searched = Vec::new();
        for (condition, values) in conditions {
            match NumericRange::of(condition, values) {
                Some(range) => ranges.push(range),
                None => searched.push((condition, values)),
            }
        }
        let mut selection = conditions::selection(
            &self.topic.sample.offsets,
            searched.into_iter(),
            self.run.coercions.get().copied().unwrap_or_default(),
        );
        selection.order = access.order;
        selection.filter.set_output(access.output);
        let topic = self.topic.clone();
        let run = self.run.clone();
        let chunks = run.engine.topics.search(&topic.sample.topic, selection).map_err(QueryError::Other)?;
        Ok(Box::new(chunks.map(move |chunk| {
            let mut rows = chunk?;
            for range in &ranges {
                // Nulls are counted per record only while a cursor is on a row.
                run.note_cursor(access.order, true);
                rows.retain(|row| {
                    run.note_row();
                    range.may_match(row, &run)
                });
                run.note_cursor(access.order, false);
            }
            topic.time_paths.check(&rows, &run);
            topic.number_paths.observe(&rows);
            Ok(rows)
        })))
    }

    /// The rows that join `key`; `None` if the plan's rows are not kept, and have to be searched for.
    fn kept_rows(
        &self,
        plan: &mut Plan,
        operands: &[Vec<Value>],
        key: Option<&JoinKey>,
    ) -> Result<Option<Arc<Vec<Row>>>, QueryError> {
        let Plan { conditions, access, constants, kept } = plan;
        let is_first = constants.is_none();
        let constants = constants.get_or_insert_with(|| {
            conditions
                .iter()
                .zip(operands)
                .map(|(it, values)| (!it.is_join).then(|| values.clone()))
                .collect()
        });
        for (constant, values) in constants.iter_mut().zip(operands) {
            if constant.take_if(|constant| constant != values).is_some() {
                self.run.release(kept.take().map_or(0, |kept| kept.bytes));
            }
        }
        if kept.is_none() && (!is_first || self.run.is_looping()) {
            let chunks = self.search(
                *access,
                conditions.iter().zip(&*constants).filter_map(|(it, values)| Some((it, values.as_ref()?))),
            )?;
            *kept = Kept::read(chunks, conditions, &self.run, self.run.room()).map_err(QueryError::Other)?;
            match kept {
                Some(kept) => self.run.hold(kept.bytes),
                // It may be a subquery that runs only once.
                None if is_first => {}
                None => {
                    return Err(QueryError::JoinTooLarge {
                        topic: self.topic.sample.topic.clone(),
                        bytes_max: self.run.engine.kept_bytes_max,
                    });
                }
            }
        }
        Ok(kept.as_ref().map(|kept| key.and_then(|key| kept.rows(key)).unwrap_or_default()))
    }
}

// SAFETY: only `base` has pointers, which are SQLite's, and a connection is used by one thread at a time.
unsafe impl Send for Table {}

// SAFETY: the struct is `repr(C)`, and begins with SQLite's part.
unsafe impl VTab for Table {
    type Aux = AssertUnwindSafe<(Arc<Topic>, Arc<Run>)>;
    type Cursor<'a> = Cursor<'a>;

    fn connect(
        _: &mut VTabConnection,
        aux: Option<&Self::Aux>,
        _: &str,
        _: &str,
        _: &str,
        _: &[&str],
    ) -> Result<(Cow<'static, CStr>, Self)> {
        let (topic, run) = aux.expect("registered with its topic").0.clone();
        let declaration = CString::new(topic.declaration())?;
        let keys = topic.columns.iter().map(|column| Column::JoinKey(Box::new(column.clone())));
        let columns = topic.columns.iter().cloned().chain(keys).collect();
        Ok((
            declaration.into(),
            Self { base: ffi::sqlite3_vtab::default(), topic, columns, run, plans: Mutex::default() },
        ))
    }

    fn best_index(&self, info: &mut IndexInfo) -> Result<bool> {
        let usable = |it: rusqlite::vtab::IndexConstraint<'_>| {
            let column = self.columns.get(usize::try_from(it.column()).ok()?).filter(|_| it.is_usable())?;
            Some((column.clone(), operator(&it.operator())?))
        };
        let offered: Vec<_> = info.constraints().take(CONDITIONS_MAX).map(usable).collect();
        let (mut conditions, mut share) = (Vec::new(), 1.0);
        for (place, (column, mut operator)) in
            offered.into_iter().enumerate().filter_map(|(place, it)| Some((place, it?)))
        {
            let collation = if column.is_decimal() { decimals::COLLATION } else { "binary" };
            if matches!(operator, Operator::Compare(_))
                && !info.collation(place)?.eq_ignore_ascii_case(collation)
            {
                continue;
            }
            let is_equality = operator == Operator::Compare(Comparison::Equal);
            if is_equality && info.is_in_constraint(place)? {
                info.set_in_constraint(place, true)?;
                operator = Operator::In;
            }
            let is_join = is_equality && operator != Operator::In && info.rhs_value(place)?.is_none();
            share *= if is_join {
                1.0
            } else if is_equality {
                0.01
            } else {
                0.3
            };
            let mut usage = info.constraint_usage(place);
            // The cursor compares buckets exactly, so SQLite need not compute both of them again.
            usage.set_omit(is_join && matches!(column, Column::JoinKey(_)));
            conditions.push(Condition { column, operator, is_join });
            usage.set_argv_index(conditions.len() as c_int);
        }
        let size =
            self.topic.sample.offsets.iter().map(|it| it.end.saturating_sub(it.start) as f64).sum::<f64>()
                + 1000.0;
        let is_join = conditions.iter().any(|it| it.is_join);
        // Two scans always cost more than one, or SQLite would read the topic once for each side of an `or`.
        info.set_estimated_cost(if is_join { size * share + 1.0 } else { size * (8.0 + 2.0 * share) });
        info.set_estimated_rows(if is_join { 1 } else { ESTIMATED_ROWS });
        let access = self.access(info);
        info.set_order_by_consumed(access.order != RowOrder::ByPartition);
        let mut plans = self.plans();
        info.set_idx_num(plans.len() as c_int);
        plans.push(Plan { conditions: conditions.into(), access, constants: None, kept: None });
        Ok(true)
    }

    fn open(&self) -> Result<Cursor<'_>> {
        Ok(Cursor {
            base: ffi::sqlite3_vtab_cursor::default(),
            table: self,
            rows: Arc::default(),
            at: 0,
            stream: None,
            order: RowOrder::ByPartition,
            is_on_row: false,
            joined: RefCell::default(),
            outline: OnceCell::new(),
        })
    }
}

impl Cursor<'_> {
    fn start(&mut self, plan: usize, arguments: &Filters<'_>) -> Result<(), QueryError> {
        let (table, mut plans) = (self.table, self.table.plans());
        let (plan, mut operands, mut key) = (&mut plans[plan], Vec::new(), Some(JoinKey::new()));
        for (place, (condition, argument)) in plan.conditions.iter().zip(arguments.iter()).enumerate() {
            operands.push(match condition.operator {
                Operator::In => {
                    let (mut list, mut values) = (arguments.in_values(place)?, Vec::new());
                    while let Some(value) = list.next()? {
                        values.push(owned(value.get_raw()));
                    }
                    values
                }
                _ => vec![owned(argument)],
            });
            if condition.is_join {
                key = key.zip(condition.bucket(argument, &table.run)).map(|(mut key, part)| {
                    key.push(part);
                    key
                });
            }
        }
        self.order = plan.access.order;
        let rows = table.kept_rows(plan, &operands, key.as_ref())?;
        if let Some(key) = key.filter(|_| rows.is_none()) {
            let chunks = table.search(plan.access, plan.conditions.iter().zip(&operands))?;
            self.stream = Some((chunks, plan.conditions.clone(), key));
        }
        (self.rows, self.at) = (rows.unwrap_or_default(), 0);
        self.settle()
    }

    /// Goes on until it is on a row, or at the end.
    fn settle(&mut self) -> Result<(), QueryError> {
        *self.joined.get_mut() = None;
        self.outline.take();
        let run = &self.table.run;
        while self.at >= self.rows.len()
            && let Some((chunks, conditions, key)) = &mut self.stream
            && let Some(chunk) = chunks.next()
        {
            let mut rows = chunk.map_err(QueryError::Other)?;
            rows.retain(|row| key.is_empty() || kept::key_of(row, conditions, run).as_ref() == Some(key));
            (self.rows, self.at) = (Arc::new(rows), 0);
        }
        self.set_on_row(self.at < self.rows.len());
        self.table.run.note_row();
        Ok(())
    }

    fn set_on_row(&mut self, is_on_row: bool) {
        if std::mem::replace(&mut self.is_on_row, is_on_row) != is_on_row {
            self.table.run.note_cursor(self.order, is_on_row);
        }
    }
}

impl Drop for Cursor<'_> {
    fn drop(&mut self) {
        self.set_on_row(false);
    }
}

// SAFETY: the struct is `repr(C)`, and begins with SQLite's part.
unsafe impl VTabCursor for Cursor<'_> {
    fn filter(&mut self, plan: c_int, _: Option<&CStr>, arguments: &Filters<'_>) -> Result<()> {
        self.set_on_row(false);
        self.stream = None;
        self.start(plan as usize, arguments).map_err(|error| self.table.run.fail(error))
    }

    fn next(&mut self) -> Result<()> {
        self.at += 1;
        self.settle().map_err(|error| self.table.run.fail(error))
    }

    fn eof(&self) -> bool {
        !self.is_on_row
    }

    fn column(&self, result: &mut Context, column: c_int) -> Result<()> {
        let Table { topic, run, .. } = self.table;
        let index = column as usize % topic.columns.len();
        let is_join_key = index != column as usize;
        let mut joined = self.joined.borrow_mut();
        let read = || {
            topic.columns[index].read(&self.rows[self.at], run, &|value, path| {
                topic.members.lookup(value, self.outline.get_or_init(|| topic.members.outline(value)), path)
            })
        };
        if is_join_key && joined.as_ref().is_none_or(|(cached, _)| *cached != index) {
            *joined = Some((index, owned(read().get())));
        }
        let cell = match &*joined {
            Some((_, value)) if is_join_key => Cell::Owned(bucket(value.into()).into()),
            Some((cached, value)) if *cached == index => Cell::Borrowed(value.into()),
            _ => read(),
        };
        result.set_result(cell.get())
    }

    fn rowid(&self) -> Result<i64> {
        let row = &self.rows[self.at];
        Ok(((u64::from(row.partition) << OFFSET_BITS) ^ row.offset).cast_signed())
    }
}
