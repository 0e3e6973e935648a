//! Makes a number equal its text in joins, because a key is text and the field that refers to it is often a number.
//!
//! `a = b` becomes `bucket(a) = bucket(b) and (same(a, b) or a = b)`. The second part defines the result. The first one lets
//! SQLite use an index.

use std::ops::Range;

use super::comparisons::ignore_json_layout;
use super::scope::{Source, SourceColumn};
use super::{Affinity, Binder, Edit, Operand, decimals};
use crate::syntax::{Join, JoinKind, Relation};
use crate::text::quote;

/// Whether SQLite's own `=` already has the meaning of a join.
fn is_native(left: &Operand, right: &Operand) -> bool {
    !left.is_decimal()
        && !right.is_decimal()
        && matches!(
            (left.of_type.affinity, right.of_type.affinity),
            (Affinity::Text, Affinity::Text) | (Affinity::Numeric, _) | (_, Affinity::Numeric)
        )
}

fn find<'a>(sources: &'a mut [Source], side: &Range<usize>, name: &str) -> Option<&'a mut SourceColumn> {
    sources[side.clone()]
        .iter_mut()
        .flat_map(|it| &mut it.columns)
        .find(|it| it.name.eq_ignore_ascii_case(name))
}

fn shared_names(sources: &[Source], join: &Join) -> Vec<String> {
    if join.natural.is_none() {
        return join.using.clone();
    }
    let visible = |side: &Range<usize>| {
        sources[side.clone()]
            .iter()
            .flat_map(|it| &it.columns)
            .filter(|it| !it.is_hidden && !it.is_merged_away)
    };
    visible(&join.right)
        .filter(|right| visible(&join.left).any(|left| left.name.eq_ignore_ascii_case(&right.name)))
        .map(|it| it.name.clone())
        .collect()
}

/// Merges the two columns of `using (name)`, and returns the operands that it compares.
fn merge(sources: &mut [Source], join: &Join, name: &str) -> Option<[Operand; 2]> {
    let right = find(sources, &join.right, name)?;
    right.is_merged_away = true;
    let right = right.merged.as_ref().unwrap_or(&right.operand).clone();
    let left = find(sources, &join.left, name)?;
    let pair = [left.merged.as_ref().unwrap_or(&left.operand).clone(), right];
    left.merged = Some(match join.kind {
        JoinKind::Inner | JoinKind::Cross | JoinKind::Left => pair[0].clone(),
        JoinKind::Right => pair[1].clone(),
        JoinKind::Full => {
            let mut pair = pair.clone();
            decimals::unify(&mut pair);
            let mut either = Operand::combining(format!("coalesce({}, {})", pair[0].sql, pair[1].sql), &pair);
            either.of_type = pair[0].of_type.clone();
            either
        }
    });
    Some(pair)
}

impl Binder<'_> {
    /// Whether an `=` of these operands relates different tables in `on` or `where`.
    pub fn is_join(&self, left: &Operand, right: &Operand) -> bool {
        self.scopes.last().is_some_and(|scope| scope.joining_group.is_some())
            && [left, right].iter().all(|it| !it.sources.is_empty() && !it.is_unrepeatable)
            && left.sources.is_disjoint(&right.sources)
    }

    pub fn join_condition(&mut self, mut left: Operand, mut right: Operand) -> String {
        if !left.members.is_empty() {
            let parts: Vec<_> = left
                .members
                .into_iter()
                .zip(right.members)
                .map(|(left, right)| self.join_condition(left, right))
                .collect();
            return format!("({})", parts.join(" and "));
        }
        let sides = [&left, &right];
        if sides.iter().any(|it| it.is_decimal())
            && sides.iter().all(|it| it.of_type.time.is_none())
            && self.is_join(&left, &right)
        {
            let buckets = self.equal_buckets(&left, &right);
            decimals::compare(Relation::Equal, &mut [&mut left, &mut right], false);
            return format!("({buckets} and ({}) = ({}))", left.sql, right.sql);
        }
        self.compare(Relation::Equal, vec![&mut left, &mut right], None);
        let equality = |left: &Operand, right: &Operand| format!("(({}) = ({}))", left.sql, right.sql);
        if !self.is_join(&left, &right) {
            return equality(&left, &right);
        }
        if is_native(&left, &right) {
            let buckets = self.native_buckets(&left, &right).map(|it| it + " and ").unwrap_or_default();
            return format!("({buckets}{})", equality(&left, &right));
        }
        let buckets = self.equal_buckets(&left, &right);
        let same = format!("vltava_same({}, {})", left.sql, right.sql);
        ignore_json_layout(&mut [&mut left, &mut right]);
        format!("({buckets} and ({same} or {}))", equality(&left, &right))
    }

    /// Resolves `using` and `natural`. If one of them needs a rewritten condition, all become `on`.
    pub fn bind_using(&mut self, joins: &[Join], edits: &mut Vec<Edit>) {
        let scope = self.scope();
        let pairs_of = |join: &Join| -> Vec<_> {
            shared_names(&scope.sources, join)
                .iter()
                .filter_map(|name| merge(&mut scope.sources, join, name))
                .collect()
        };
        let pairs: Vec<_> = joins.iter().map(pairs_of).collect();
        let is_rewritten = scope.is_addressable()
            && pairs
                .iter()
                .flatten()
                .any(|[left, right]| !is_native(left, right) || left.of_type.time != right.of_type.time);
        scope.has_rewritten_using = is_rewritten;
        for (join, pairs) in joins.iter().zip(pairs) {
            self.scope().joining_group = Some(join.group);
            let conditions: Vec<_> =
                pairs.into_iter().map(|[left, right]| self.join_condition(left, right)).collect();
            // `natural` must go in any case, or it would also compare the buckets that subqueries gain.
            edits.extend(join.natural.clone().map(|span| Edit { span, sql: String::new() }));
            if is_rewritten && !conditions.is_empty() {
                edits.push(Edit {
                    span: join.constraint.clone(),
                    sql: format!("on {}", conditions.join(" and ")),
                });
            } else if join.natural.is_some() && !conditions.is_empty() {
                let right = self.scope().sources[join.right.clone()].iter().flat_map(|it| &it.columns);
                let names: Vec<_> = right.filter(|it| it.is_merged_away).map(|it| quote(&it.name)).collect();
                edits.push(Edit {
                    span: join.constraint.clone(),
                    sql: format!("using ({})", names.join(", ")),
                });
            }
        }
        self.scope().joining_group = None;
    }
}
