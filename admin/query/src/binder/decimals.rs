//! Keeps decimals exact. They are text, so the binder has to uphold three rules:
//!
//! - An expression of the decimal type yields no numbers, which SQLite would sort before all text.
//! - A decimal column has the decimal collation, except for a field, because SQLite loses the collation of a hidden column.
//!   Fields and other expressions get it where they need it.
//! - Whatever shares an expression or a column with a decimal becomes a decimal. Before it enters an expression of another
//!   type, it becomes a number or its original value.

use std::sync::atomic::Ordering::Relaxed;

use vltava_model::value_types::ValueType;

use super::{Affinity, Operand, Type};
use crate::decimals::{self, COLLATION, NUMBER_MARK};
use crate::sample::Profile;
use crate::syntax::{Expr, Relation};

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
            self.of_type = Type { is_from_decimal: true, ..Type::of(Profile::number()) };
        }
    }

    /// Turns the numbers that have become decimals back into numbers, and NaN and infinities into strings.
    pub fn restore_original(&mut self) {
        if self.is_decimal() {
            self.apply("vltava_original", "");
        } else if self.has_type(ValueType::Float) {
            self.restore_stored_number();
        }
    }

    pub fn passes_as_decimal(&self) -> bool {
        self.is_decimal() || self.is_null || self.literal.is_some()
    }

    pub fn become_decimal(&mut self, of_type: &Type) {
        self.make_decimal();
        self.of_type = of_type.clone();
    }

    fn make_decimal(&mut self) {
        if self.passes_as_decimal() {
            return;
        }
        // SQLite would round a long literal.
        let literal = self.sql.replace(|it: char| it.is_whitespace() || matches!(it, '(' | ')'), "");
        if let Some(mut digits) = decimals::plain_notation(&literal) {
            if literal.contains(['.', 'e', 'E']) && !digits.contains('.') {
                digits += ".0";
            }
            self.sql = format!("'{digits}{NUMBER_MARK}'");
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

/// The type of a value that comes from one of `branches`. `None` unless one of them is a decimal.
pub(super) fn common_type(branches: &[&Operand]) -> Option<Type> {
    let decimal = branches.iter().find(|it| it.is_decimal())?;
    let has_text =
        branches.iter().any(|it| !it.passes_as_decimal() && it.of_type.profile.has_text.load(Relaxed));
    Some(if has_text {
        Type::of(Profile { value_type: Some(ValueType::Decimal), ..Profile::text() })
    } else {
        Type { affinity: Affinity::None, ..decimal.of_type.clone() }
    })
}

/// If one of `branches` is a decimal, converts the others and returns their common type.
pub(super) fn unify<'a>(branches: impl IntoIterator<Item = &'a mut Operand>) -> Option<Type> {
    let branches: Vec<_> = branches.into_iter().collect();
    let of_type = common_type(&branches.iter().map(|it| &**it).collect::<Vec<_>>())?;
    for branch in branches {
        branch.become_decimal(&of_type);
    }
    Some(of_type)
}

/// The type of a number that is computed from `operands`.
pub(super) fn computed_type(operands: &[Operand]) -> Type {
    Type {
        is_from_decimal: operands.iter().any(|it| it.of_type.is_from_decimal),
        ..Type::of(Profile::number())
    }
}

/// Converts the operands of a chain of arithmetic operators, which `sql` contains as `expr`.
pub(super) fn compute(sql: &str, expr: &Expr, operands: &mut [Operand]) {
    operands.iter_mut().for_each(Operand::round_decimal);
    let is_division = |pair: &[Expr]| {
        crate::text::tokens(&sql[pair[0].span.end..pair[1].span.start]).any(|(_, token)| token == "/")
    };
    let divided = expr.children.windows(2).rposition(is_division).map_or(0, |at| at + 2);
    for operand in operands[..divided].iter_mut().filter(|it| it.of_type.is_from_decimal) {
        operand.apply("cast", " as real");
    }
}

/// Converts the arguments that `printf` formats as reals, so that it cannot round them without a warning.
pub(super) fn round_formatted(arguments: &mut [Operand]) {
    let [Operand { literal: Some(format), .. }, values @ ..] = arguments else { return };
    let mut values = values.iter_mut();
    for directive in format.replace("%%", "").split('%').skip(1) {
        let Some(at) = directive.find(|it: char| it.is_ascii_alphabetic() && it != 'l') else { return };
        if let Some(value) = values.nth(directive[..at].matches('*').count())
            && directive[at..].starts_with(['e', 'E', 'f', 'g', 'G'])
        {
            value.round_decimal();
        }
    }
}
