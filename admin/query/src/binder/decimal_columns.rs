//! Gives a result column that has decimals the same representation in all arms of a `select`.

use super::alternatives::wrap_arm;
use super::selects::Role;
use super::{Affinity, Binder, Edit, NamedOperand, Operand, Type, decimals};
use crate::syntax::{Arm, Select};

/// `types` has an entry for each column, which is set for those with decimals.
fn convert_arm(arm: &Arm, results: &mut [NamedOperand], types: &[Option<Type>], edits: &mut Vec<Edit>) {
    // The arm's own clauses can refer to its results, and must see them unconverted.
    let has_clauses = !arm.sources.is_empty() || arm.filter.is_some() || !arm.others.is_empty();
    let is_wrapped = has_clauses
        && results
            .iter()
            .zip(types)
            .any(|(it, of_type)| of_type.is_some() && !it.operand.passes_as_decimal());
    let mut wrapped = Vec::new();
    for (index, (result, of_type)) in results.iter_mut().zip(types).enumerate() {
        let inner = &mut result.operand;
        let mut outer = Operand { sql: format!("c{index}"), ..Operand::default() };
        if let Some(of_type) = of_type {
            if is_wrapped {
                outer.become_decimal(of_type);
                outer.collate_decimal();
            } else {
                inner.become_decimal(of_type);
            }
            inner.collate_decimal();
            inner.of_type = of_type.clone();
        }
        wrapped.push(NamedOperand { name: result.name.clone(), operand: outer });
    }
    if is_wrapped {
        edits.extend(wrap_arm(arm, &wrapped));
    }
}

impl Binder<'_> {
    /// `arms` holds the results of each arm, and `columns` those of the whole `select`.
    pub fn unify_decimal_columns(
        &self,
        select: &Select,
        role: Role<'_>,
        arms: &mut [Vec<NamedOperand>],
        columns: &mut [NamedOperand],
        edits: &mut Vec<Edit>,
    ) {
        let is_recursive = select.arms.iter().any(|arm| self.is_recursive(arm, role));
        let mut types = vec![None; columns.len()];
        for (index, column) in columns.iter_mut().enumerate() {
            let results: Vec<_> = arms.iter().filter_map(|it| Some(&it.get(index)?.operand)).collect();
            let Some(mut of_type) = decimals::common_type(&results) else { continue };
            let is_mixed = !results.iter().all(|it| it.passes_as_decimal());
            // A recursive arm has been bound with the types of the earlier ones.
            if is_recursive && (is_mixed || !results[0].is_decimal()) {
                self.run.warn("a recursive table mixes decimals with other types, so they are rounded to floating-point numbers and equal no text");
                for result in arms.iter_mut().filter_map(|it| it.get_mut(index)) {
                    result.operand.round_decimal();
                    result.operand.end_decimal_collation();
                }
                column.operand.of_type = Type { affinity: Affinity::Mixed, ..Type::default() };
                continue;
            }
            let first = results[0].of_type.affinity;
            let is_uniform = !is_mixed && results.iter().all(|it| it.of_type.affinity == first);
            of_type.affinity = if is_uniform { first } else { Affinity::Mixed };
            column.operand.of_type = of_type.clone();
            types[index] = Some(of_type);
        }
        for (arm, results) in select.arms.iter().zip(arms) {
            convert_arm(arm, results, &types, edits);
        }
    }
}
