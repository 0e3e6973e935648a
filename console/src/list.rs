//! Filters, sorts and paginates lists on the server, so that a browser never receives a whole cluster.

use std::cmp::Ordering;

use serde::Serialize;
use vltava_health::permissions::{MissingPermission, Resource};
use vltava_model::access::AclOperation;
use vltava_model::topic_name::RESERVED;

use crate::query::Query;
use crate::response::ApiError;
use crate::sessions::BrowserSession;

/// Rows of a page.
const ROWS: usize = 100;

/// The columns by which a list can be sorted, with a function that returns a row's value. The filter searches
/// the text columns.
pub type Columns<T> = &'static [(&'static str, fn(&T) -> Cell<'_>)];

/// A value to sort by.
#[derive(Clone, Copy, Debug)]
pub enum Cell<'a> {
    Text(&'a str),
    /// A topic's name. Rows of internal topics come last, whatever a list is sorted by.
    Topic(&'a str),
    /// `None` is unknown, and comes last.
    Number(Option<u64>),
}

pub fn count(number: usize) -> Cell<'static> {
    Cell::Number(Some(number as u64))
}

/// A page of a list. `about` has facts about the list as a whole.
#[derive(Serialize, Debug)]
pub struct Page<T, A = ()> {
    about: A,
    /// Why the list lacks rows or values, if it does.
    incomplete: Option<String>,
    /// Set if the list is empty, and the user may not see everything that could be in it.
    hidden: Option<MissingPermission>,
    /// Rows without the filter.
    total: usize,
    /// Rows with the filter.
    matching: usize,
    /// Number of the page, from 0.
    page: usize,
    pub rows: Vec<T>,
}

/// Applies the parameters `filter`, `sort` (a column's name; `-` before it sorts in descending order) and
/// `page`. The sort is stable.
///
/// # Errors
/// When there is no such column, or the page is no number.
pub fn page<T: 'static>(mut rows: Vec<T>, columns: Columns<T>, query: &Query) -> Result<Page<T>, ApiError> {
    let total = rows.len();
    if let Some(filter) = query.get("filter") {
        let filter = filter.to_lowercase();
        let has = |row: &T| {
            columns.iter().any(
                |(_, cell)| matches!(cell(row), Cell::Text(text) | Cell::Topic(text) if text.to_lowercase().contains(&filter)),
            )
        };
        rows.retain(has);
    }
    if let Some(sort) = query.get("sort") {
        let (name, descends) = sort.strip_prefix('-').map_or((sort, false), |name| (name, true));
        let column = columns.iter().find(|(column, _)| *column == name);
        let (_, cell) =
            column.ok_or_else(|| ApiError::InvalidRequest(format!("there is no column `{name}`")))?;
        rows.sort_by(|a, b| compare(cell(a), cell(b), descends));
    }
    let is_internal = |row: &T| {
        columns.iter().any(|(_, cell)| matches!(cell(row), Cell::Topic(name) if RESERVED.contains(&name)))
    };
    let (internal, mut rows): (Vec<T>, Vec<T>) = rows.into_iter().partition(is_internal);
    rows.extend(internal);
    let (matching, page) = (rows.len(), query.parsed::<usize>("page")?.unwrap_or(0));
    let rows = rows.into_iter().skip(page.saturating_mul(ROWS)).take(ROWS).collect();
    Ok(Page { about: (), incomplete: None, hidden: None, total, matching, page, rows })
}

/// Unknown numbers come last in both directions.
fn compare(a: Cell<'_>, b: Cell<'_>, descends: bool) -> Ordering {
    let order = match (a, b) {
        (Cell::Number(None), Cell::Number(Some(_))) => return Ordering::Greater,
        (Cell::Number(Some(_)), Cell::Number(None)) => return Ordering::Less,
        (Cell::Number(a), Cell::Number(b)) => a.cmp(&b),
        (Cell::Text(a) | Cell::Topic(a), Cell::Text(b) | Cell::Topic(b)) => a.cmp(b),
        (Cell::Text(_) | Cell::Topic(_), Cell::Number(_))
        | (Cell::Number(_), Cell::Text(_) | Cell::Topic(_)) => Ordering::Equal,
    };
    if descends { order.reverse() } else { order }
}

impl<T> Page<T> {
    /// Adds facts about the list.
    pub fn with_about<A>(self, about: A) -> Page<T, A> {
        let Self { incomplete, hidden, total, matching, page, rows, .. } = self;
        Page { about, incomplete, hidden, total, matching, page, rows }
    }
}

impl<T, A> Page<T, A> {
    /// Adds the reason why the list is incomplete, if it is.
    pub fn with_incomplete(self, incomplete: Option<String>) -> Self {
        Self { incomplete, ..self }
    }

    /// Tells an empty list from one that the user may not see. `all` stands for everything that it could list.
    pub async fn with_hidden(self, session: &BrowserSession, all: Resource<'_>) -> Result<Self, ApiError> {
        let hidden = if self.total == 0 { session.missing(AclOperation::Describe, all).await? } else { None };
        Ok(Self { hidden, ..self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Row = (&'static str, Option<u64>);
    const COLUMNS: Columns<Row> = &[("name", |row| Cell::Topic(row.0)), ("lag", |row| Cell::Number(row.1))];

    fn names(query: &str) -> Vec<&'static str> {
        let rows =
            vec![("Orders", Some(3)), ("audit", None), ("invoices", Some(7)), ("order-items", Some(3))];
        page(rows, COLUMNS, &Query::parse(query)).unwrap().rows.iter().map(|row| row.0).collect()
    }

    #[test]
    fn rows_are_found_and_sorted() {
        assert_eq!(names(""), ["Orders", "audit", "invoices", "order-items"]);
        assert_eq!(names("filter=ORDER"), ["Orders", "order-items"]);
        assert_eq!(names("sort=-name"), ["order-items", "invoices", "audit", "Orders"]);
        assert_eq!(names("sort=lag"), ["Orders", "order-items", "invoices", "audit"]);
        assert_eq!(names("sort=-lag"), ["invoices", "Orders", "order-items", "audit"], "unknown comes last");
        assert!(page(Vec::new(), COLUMNS, &Query::parse("sort=size")).is_err());
    }

    #[test]
    fn internal_topics_come_last() {
        for query in ["", "sort=name", "sort=-lag"] {
            let rows = vec![("__consumer_offsets", Some(9)), ("a", Some(1))];
            assert_eq!(page(rows, COLUMNS, &Query::parse(query)).unwrap().rows[0].0, "a", "{query}");
        }
    }

    #[test]
    fn a_page_has_a_hundred_rows() {
        let ask = |query| page(vec![("t", None); 250], COLUMNS, &Query::parse(query)).unwrap();
        let last = ask("page=2");
        assert_eq!((last.rows.len(), last.matching, last.total, last.page), (50, 250, 250, 2));
        assert!(ask("page=18446744073709551615").rows.is_empty());
    }
}
