//! Keeps decimals exact. They are text, so the binder has to uphold three rules:
//!
//! - An expression of the decimal type yields no numbers, which SQLite would sort before all text.
//! - A decimal column has the decimal collation, except for a field, because SQLite loses the collation of a hidden column.
//!   Fields and other expressions get it where they need it.
//! - A decimal becomes a number before it enters an expression of another type, unless that is an operation on text.

use vltava_model::value_types::ValueType;

use super::{Affinity, NamedOperand, Operand, Type};
use crate::decimals::{self, COLLATION};
use crate::sample::Profile;
use crate::syntax::Relation;

impl Operand {
    pub fn is_decimal(&self) -> bool {
        self.has_type(ValueType::Decimal)
    }

    fn is_decimal_column(&self) -> bool {
        self.is_decimal() && self.column.is_some()
    }

    /// Makes a decimal sort and group as a number.
    pub fn collate_decimal(&mut self) {
        if self.is_decimal() && (self.column.is_none() || self.is_field) {
            self.sql = format!("({}) collate {COLLATION}", self.sql);
            self.has_decimal_collation = true;
        }
    }

    /// SQLite passes an explicit collation on to all enclosing expressions, where it would make `'1.10'` equal `'1.1'`.
    pub fn end_decimal_collation(&mut self) {
        if self.has_decimal_collation && !self.is_decimal() && !self.has_collation {
            self.sql = format!("(({}) collate binary)", self.sql);
        }
    }

    pub fn round_decimal(&mut self) {
        if self.is_decimal() {
            self.apply("vltava_number", "");
            self.of_type = Type::of(Profile::number());
        }
    }

    pub fn make_decimal(&mut self) {
        if self.is_decimal() || self.is_null || self.literal.is_some() {
            return;
        }
        // SQLite would round a long literal.
        let compact: String = self.sql.split_whitespace().collect();
        let literal = compact.trim_start_matches(['(', '+']).trim_end_matches(')');
        if let Some(mut digits) = decimals::plain_notation(literal) {
            if literal.contains(['.', 'e', 'E']) && !digits.contains('.') {
                digits += ".0";
            }
            self.sql = format!("'{digits}'");
        } else {
            self.apply("vltava_decimal", "");
        }
    }
}

/// Rewrites the operands of a comparison, of which at least one is a decimal. `may_collate` is false where an
/// enclosing expression would inherit a collation.
pub(super) fn compare(relation: Relation, operands: &mut [&mut Operand], may_collate: bool) {
    // Unlike a key, a collated column lets the table apply the condition early.
    let uses_column = match &*operands {
        [_, right] if relation != Relation::Identity && right.is_decimal_column() => true,
        all => all[0].is_decimal_column(),
    };
    let is_collated = may_collate
        && uses_column
        && operands.iter().all(|it| !it.has_collation && (it.is_decimal_column() || it.sources.is_empty()));
    for operand in operands.iter_mut().filter(|it| !it.is_null) {
        operand.make_decimal();
        if is_collated {
            operand.collate_decimal();
        } else {
            operand.apply("vltava_decimal_key", "");
        }
    }
}

/// Whether a collation that the binder has added precedes, and so overrides, one that the user has written.
pub(super) fn hides_collation(operands: &[Operand]) -> bool {
    operands
        .iter()
        .position(|it| it.has_collation)
        .is_some_and(|at| operands[..at].iter().any(|it| it.has_decimal_collation))
}

/// For the arguments of a function such as `coalesce`, whose result has the type of the first one.
pub(super) fn follow_first<'a>(operands: impl IntoIterator<Item = &'a mut Operand>) {
    let mut operands = operands.into_iter();
    if operands.next().is_some_and(|it| it.is_decimal()) {
        operands.for_each(Operand::make_decimal);
    } else {
        operands.for_each(Operand::round_decimal);
    }
}

/// How the rows of a `select` are used.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RowUse {
    Printed,
    Compared,
    /// Later arms have been bound with the types of the first one.
    Recursive,
}

/// Gives one result column the same representation in all arms, and returns its type. `None` if it has no decimals.
pub(super) fn unify_column(arms: &mut [Vec<NamedOperand>], index: usize, row_use: RowUse) -> Option<Type> {
    let mut results: Vec<_> =
        arms.iter_mut().filter_map(|it| Some(&mut it.get_mut(index)?.operand)).collect();
    let decimal = results.iter().find(|it| it.is_decimal())?.of_type.clone();
    let is_decimal = results.iter().all(|it| it.is_decimal() || it.is_null || it.literal.is_some())
        && (row_use != RowUse::Recursive || results[0].is_decimal());
    let is_uniform = results.iter().all(|it| it.of_type.affinity == decimal.affinity);
    for result in &mut results {
        if is_decimal {
            result.of_type = decimal.clone();
        } else if row_use != RowUse::Printed {
            result.round_decimal();
            result.end_decimal_collation();
        }
        result.collate_decimal();
    }
    let affinity = if is_decimal && is_uniform { decimal.affinity } else { Affinity::Mixed };
    Some(Type { affinity, ..if is_decimal { decimal } else { Type::default() } })
}
