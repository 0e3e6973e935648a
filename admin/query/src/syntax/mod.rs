//! The outline of a `select` that SQLite has already accepted. Nodes refer to the statement's text, so whatever the binder
//! does not rewrite reaches SQLite unchanged.

mod expressions;
mod parser;
mod selects;

use std::ops::Range;

pub use self::parser::{DEPTH_MAX, parse};

pub type Span = Range<usize>;

#[derive(Default)]
pub struct Select {
    pub span: Span,
    pub common_tables: Vec<CommonTable>,
    /// The arms of a compound. Each row of `values` is an arm.
    pub arms: Vec<Arm>,
    pub order: Vec<Expr>,
    pub limit: Vec<Expr>,
}

pub struct CommonTable {
    pub name: String,
    pub columns: Vec<String>,
    pub select: Select,
    /// The names of the tables that it reads.
    pub tables: Vec<String>,
}

#[derive(Default)]
pub struct Arm {
    /// Empty for a row of `values`.
    pub span: Span,
    pub is_distinct: bool,
    pub is_values: bool,
    pub results: Vec<ResultColumn>,
    pub results_end: usize,
    pub sources: Vec<Source>,
    pub joins: Vec<Join>,
    pub filter: Option<Expr>,
    pub groups: Vec<Expr>,
    /// The expressions of `having` and `window`.
    pub others: Vec<Expr>,
}

pub enum ResultColumn {
    Star { span: Span, table: Option<String> },
    Expr { expr: Expr, alias: Option<String> },
}

pub struct Source {
    /// Excludes the alias.
    pub span: Span,
    pub kind: SourceKind,
    pub alias: Option<String>,
    /// Identifies the innermost parenthesized join, outside which SQLite does not expose hidden columns.
    pub group: usize,
    pub group_alias: Option<String>,
}

pub enum SourceKind {
    Table(String),
    Function { name: String, arguments: Vec<Expr> },
    Subquery(Select),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum JoinKind {
    Inner,
    /// An inner join whose tables SQLite does not swap.
    Cross,
    Left,
    Right,
    Full,
}

pub struct Join {
    pub kind: JoinKind,
    /// Indexes of sources.
    pub left: Range<usize>,
    pub right: Range<usize>,
    pub group: usize,
    pub natural: Option<Span>,
    pub on: Option<Expr>,
    pub using: Vec<String>,
    /// The `on` or `using` clause, or the position where it would be.
    pub constraint: Span,
}

pub struct Expr {
    pub span: Span,
    pub kind: ExprKind,
    pub children: Vec<Expr>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// `=`, the only operator that joins a number with its text.
    Equal,
    /// `!=`, `is` and `in`.
    Identity,
    /// `<`, `between` and the like.
    Order,
}

pub enum ExprKind {
    Number,
    Text(String),
    Null,
    Column {
        table: Option<String>,
        name: String,
    },
    Parentheses,
    /// Compares the first child with each of the others.
    Comparison(Relation),
    /// The right side of `x in table`, with its name if that is unqualified.
    Table(Option<String>),
    /// `case x when …`, whose children are `x`, the pairs of `when` and `then`, and `else`.
    CaseOf,
    /// `case when …`, with the same children except `x`.
    Case,
    Concatenation,
    /// `like`, `glob` and `regexp`.
    Pattern,
    /// Includes `->` and `->>`. Children beyond the arguments belong to `filter`, `over` and `order by`.
    Call {
        name: String,
        arguments: usize,
    },
    /// A term of `order by` in a window or an aggregate.
    SortKey,
    /// A sort key of a named window that can be used with a `range` frame.
    RangeKey,
    /// A term of `group by` or `partition by`.
    GroupKey,
    Cast(String),
    Collate,
    Plus,
    Arithmetic,
    /// Includes its parentheses.
    Subquery(Box<Select>),
    Other,
}
