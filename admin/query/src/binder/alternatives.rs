//! Gives one type to a value that comes from one of several expressions, as in `case`, `coalesce` and `union`.

use std::sync::Arc;

use super::selects::Role;
use super::{Affinity, Binder, Edit, NamedOperand, Operand, Type, decimals};
use crate::syntax::{Arm, ExprKind, Select, SourceKind};
use crate::text::quote;
use crate::times::Scale;

/// Converts the times among `branches` to one scale. `None` unless the result is a time.
pub(super) fn unify_times(mut branches: Vec<&mut Operand>) -> Option<Type> {
    branches.retain(|it| !it.is_null);
    let scales: Vec<_> = branches.iter().filter_map(|it| it.of_type.time).collect();
    let mut target = Scale::common(scales.iter().copied())?;
    if !target.is_ordered() && scales.iter().any(|it| *it != target) {
        target = Scale::Record;
    }
    branches.iter_mut().for_each(|it| it.round_decimal());
    let has_untyped_values =
        branches.iter().any(|it| it.of_type.time.is_none() || it.of_type.has_untyped_values);
    let model = branches.iter().find(|it| it.of_type.time == Some(target));
    let profile = model.map(|it| it.of_type.profile.clone()).unwrap_or_default();
    for branch in branches.iter_mut().filter(|it| it.of_type.time.is_some_and(|scale| scale != target)) {
        branch.convert_time(target);
        branch.of_type.profile = profile.clone();
    }
    // The text of a record's timestamp already compares well with other text.
    (target != Scale::Record || !has_untyped_values).then(|| Type {
        time: Some(target),
        has_untyped_values,
        profile,
        ..Type::default()
    })
}

/// The type of `case` or `iif`, from the pairs of a condition and a result, and an optional last result.
pub(super) fn unify_results(operands: &mut [Operand]) -> Type {
    let is_from_decimal =
        operands.chunks(2).filter_map(<[Operand]>::last).any(|it| it.of_type.is_from_decimal);
    unify(operands.chunks_mut(2).filter_map(<[Operand]>::last_mut).collect())
        .unwrap_or_else(|| Type { is_from_decimal, ..Type::default() })
}

/// `None` unless the branches share a type of a schema. A string literal counts as a default of that type.
pub(super) fn unify(mut branches: Vec<&mut Operand>) -> Option<Type> {
    if branches.iter().any(|it| it.of_type.time.is_some()) {
        return unify_times(branches);
    }
    if let Some(of_type) = decimals::unify(branches.iter_mut().map(|it| &mut **it)) {
        return Some(of_type);
    }
    let mut typed = branches.iter().filter(|it| !it.is_null && it.literal.is_none());
    let profile = typed.next()?.of_type.profile.clone();
    let value_type = profile.value_type?;
    typed.all(|it| it.has_type(value_type)).then(|| Type::of(profile))
}

fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

/// Selects `results` from the arm, whose columns they call `c0`, `c1` and so on.
pub(super) fn wrap_arm(arm: &Arm, results: &[NamedOperand]) -> [Edit; 2] {
    let names = list((0..results.len()).map(|index| format!("c{index}")));
    let converted = list(results.iter().map(|it| format!("{} as {}", it.operand.sql, quote(&it.name))));
    [
        Edit {
            span: arm.span.start..arm.span.start,
            sql: format!("select {converted} from (with vltava_arm({names}) as ("),
        },
        Edit { span: arm.span.end..arm.span.end, sql: ") select * from vltava_arm)".to_owned() },
    ]
}

impl Binder<'_> {
    /// Brings the times in each column of a compound to one scale. `arms` holds the results of each arm.
    pub fn unify_arms(
        &self,
        select: &Select,
        role: Role<'_>,
        mut arms: Vec<Vec<NamedOperand>>,
        columns: &mut [NamedOperand],
        edits: &mut Vec<Edit>,
    ) {
        for (index, result) in arms.iter_mut().flat_map(|it| it.iter_mut().enumerate()) {
            result.operand.sql = format!("c{index}");
        }
        let types: Vec<_> = (0..columns.len())
            .map(|index| {
                unify_times(arms.iter_mut().filter_map(|it| Some(&mut it.get_mut(index)?.operand)).collect())
            })
            .collect();
        let mut wrappers = Vec::new();
        for (arm, results) in select.arms.iter().zip(&arms) {
            let names = list((0..results.len()).map(|index| format!("c{index}")));
            if names == list(results.iter().map(|it| it.operand.sql.clone())) {
                continue;
            }
            if !self.can_wrap_arm(select, arm, role, columns) {
                self.run.warn("this compound mixes times of different units, and does not convert them: apply datetime() to each");
                return;
            }
            wrappers.extend(wrap_arm(arm, results));
        }
        for (column, of_type) in columns.iter_mut().zip(types) {
            let Some(mut of_type) = of_type else { continue };
            // The numbers of another arm must not be shown as dates.
            if of_type.has_untyped_values {
                of_type.profile = Arc::default();
            }
            of_type.affinity =
                if wrappers.is_empty() { column.operand.of_type.affinity } else { Affinity::Mixed };
            column.operand.of_type = of_type;
        }
        edits.extend(wrappers);
    }

    pub fn is_recursive(&self, arm: &Arm, role: Role<'_>) -> bool {
        arm.sources.iter().any(|source| match (&source.kind, role) {
            (SourceKind::Table(name), Role::CommonTable { index, .. }) => {
                name.eq_ignore_ascii_case(&self.common_tables[index].name)
            }
            _ => false,
        })
    }

    /// A subquery cannot hold a recursive reference, and hides the arm's tables from `order by`.
    fn can_wrap_arm(&self, select: &Select, arm: &Arm, role: Role<'_>, columns: &[NamedOperand]) -> bool {
        let orders_by_results = select.order.iter().all(|term| match &term.kind {
            ExprKind::Column { table: None, name } => {
                columns.iter().any(|it| it.name.eq_ignore_ascii_case(name))
            }
            kind => matches!(kind, ExprKind::Number),
        });
        !arm.is_values && !self.is_recursive(arm, role) && orders_by_results
    }
}
