//! Binds common tables, compounds and result columns.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use vltava_model::value_types::ValueType;

use super::scope::Scope;
use super::{Affinity, Binder, CommonTable, Edit, NamedOperand, Result, Type};
use crate::results::ResultType;
use crate::syntax::{self, Arm, Expr, ExprKind, ResultColumn, Select};
use crate::text;

#[derive(Clone, Copy)]
pub(super) enum Role<'a> {
    Statement,
    Subquery,
    CommonTable { index: usize, names: &'a [String] },
}

pub(super) struct Body {
    pub sql: String,
    pub columns: Vec<NamedOperand>,
}

/// The result columns of an arm.
struct Results {
    columns: Vec<NamedOperand>,
    /// The columns that each expression or `*` stands for.
    items: Vec<Range<usize>>,
}

impl Results {
    /// Replaces the edits of the items whose columns differ in `changed`.
    fn rewrite(&self, arm: &Arm, changed: &[NamedOperand], edits: &mut Vec<Edit>) {
        for (result, item) in arm.results.iter().zip(&self.items) {
            if item.clone().all(|index| self.columns[index].operand.sql == changed[index].operand.sql) {
                continue;
            }
            let (ResultColumn::Star { span, .. } | ResultColumn::Expr { expr: Expr { span, .. }, .. }) =
                result;
            let sql = match result {
                ResultColumn::Expr { alias: Some(_), .. } => changed[item.start].operand.sql.clone(),
                _ => named_list(&changed[item.clone()]),
            };
            edits.retain(|edit| edit.span != *span);
            edits.push(Edit { span: span.clone(), sql });
        }
    }
}

fn named_list(columns: &[NamedOperand]) -> String {
    let list: Vec<_> =
        columns.iter().map(|it| format!("{} as {}", it.operand.sql, text::quote(&it.name))).collect();
    list.join(", ")
}

impl Type {
    /// Keeps what holds for both arms of a compound.
    fn merge(&mut self, other: &Self) {
        let affinity = if self.affinity == other.affinity { self.affinity } else { Affinity::Mixed };
        let is_from_decimal = self.is_from_decimal || other.is_from_decimal;
        let kind = |it: &Self| (it.time, it.profile.value_type, it.profile.is_boolean);
        if kind(self) != kind(other) {
            *self = Self::default();
        } else if other.profile.has_long_integers {
            self.profile = other.profile.clone();
        }
        self.affinity = affinity;
        self.is_from_decimal = is_from_decimal;
    }
}

fn without_decoration(expr: &Expr) -> &Expr {
    match (&expr.kind, &expr.children[..]) {
        (ExprKind::Parentheses | ExprKind::Collate, [inner]) => without_decoration(inner),
        _ => expr,
    }
}

/// SQLite cannot match a term such as `t.amount` with a result that has been converted, so the term becomes a position.
fn decimal_order(select: &Select, arms: &[Results], term: &Expr) -> Option<Edit> {
    if !arms.iter().flat_map(|it| &it.columns).any(|it| it.operand.is_decimal()) {
        return None;
    }
    let term = without_decoration(term);
    let ExprKind::Column { table, name } = &term.kind else { return None };
    if table.is_none() && arms.iter().flat_map(|it| &it.columns).any(|it| it.name.eq_ignore_ascii_case(name))
    {
        return None;
    }
    let is_meant = |result: &ResultColumn| match result {
        ResultColumn::Expr {
            expr: Expr { kind: ExprKind::Column { table: own_table, name: own }, .. },
            ..
        } => {
            own.eq_ignore_ascii_case(name)
                && table.iter().zip(own_table).all(|(one, other)| one.eq_ignore_ascii_case(other))
        }
        _ => false,
    };
    let listed = select
        .arms
        .iter()
        .zip(arms)
        .find_map(|(arm, results)| Some(results.items[arm.results.iter().position(is_meant)?].start));
    let index = listed.or_else(|| {
        let qualified = format!("{}.{}", text::quote(table.as_ref()?), text::quote(name));
        arms.iter()
            .find_map(|arm| arm.columns.iter().position(|it| it.operand.sql.eq_ignore_ascii_case(&qualified)))
    })?;
    Some(Edit { span: term.span.clone(), sql: (index + 1).to_string() })
}

impl Binder<'_> {
    pub fn select(&mut self, select: &Select, role: Role<'_>) -> Result<Body> {
        let outer_tables = self.common_tables.len();
        let mut edits = Vec::new();
        self.bind_common_tables(&select.common_tables, &mut edits)?;
        let mut columns: Vec<NamedOperand> = Vec::new();
        let mut arms = Vec::new();
        for (index, arm) in select.arms.iter().enumerate() {
            let order = if select.arms.len() == 1 { &select.order[..] } else { &[] };
            let results = self.arm(arm, order, &mut edits)?;
            for (column, other) in
                columns.iter_mut().zip(&results.columns).filter(|(_, other)| !other.operand.is_null)
            {
                column.operand.of_type.merge(&other.operand.of_type);
            }
            if index == 0 {
                columns.clone_from(&results.columns);
            }
            arms.push(results);
            if arms.len() == select.arms.len() {
                self.unify_columns(select, role, &arms, &mut columns, &mut edits);
            }
            // Later arms can be recursive.
            if let Role::CommonTable { index, names } = role {
                let table = &mut self.common_tables[index];
                table.columns.clone_from(&columns);
                table.columns.iter_mut().zip(names).for_each(|(column, name)| column.name.clone_from(name));
            }
        }
        if select.arms.len() > 1 {
            edits.extend(select.order.iter().filter_map(|term| {
                self.compound_order(select, term).or_else(|| decimal_order(select, &arms, term))
            }));
        }
        self.scopes.push(Scope::default());
        self.rewrite_all(&select.limit, &mut edits)?;
        self.scopes.pop();
        if matches!(role, Role::Statement) {
            self.describe_results(select, &columns, &mut edits);
        }
        self.common_tables.truncate(outer_tables);
        Ok(Body { sql: self.splice(&select.span, edits), columns })
    }

    fn unify_columns(
        &self,
        select: &Select,
        role: Role<'_>,
        arms: &[Results],
        columns: &mut [NamedOperand],
        edits: &mut Vec<Edit>,
    ) {
        // Results that are only printed keep their stored form.
        let is_printed = matches!(role, Role::Statement) && select.order.is_empty();
        let mut unified: Vec<_> = arms.iter().map(|it| it.columns.clone()).collect();
        self.unify_decimal_columns(select, role, &mut unified, columns, edits);
        for ((arm, results), changed) in select.arms.iter().zip(arms).zip(&unified) {
            results.rewrite(arm, changed, edits);
        }
        if arms.len() > 1 && !is_printed {
            self.unify_arms(select, role, unified, columns, edits);
        }
    }

    fn bind_common_tables(&mut self, tables: &[syntax::CommonTable], edits: &mut Vec<Edit>) -> Result<()> {
        let mut pending: Vec<_> = tables.iter().collect();
        while !pending.is_empty() {
            // A common table may read one that is defined after it.
            let is_ready = |table: &&syntax::CommonTable| {
                pending.iter().all(|other| {
                    other.name == table.name
                        || !table.tables.iter().any(|it| it.eq_ignore_ascii_case(&other.name))
                })
            };
            let next = pending.iter().position(is_ready).unwrap_or(0);
            let table = pending.remove(next);
            let index = self.common_tables.len();
            self.common_tables.push(CommonTable {
                name: table.name.clone(),
                columns: Vec::new(),
                is_complete: false,
            });
            let body = self.select(&table.select, Role::CommonTable { index, names: &table.columns })?;
            self.common_tables[index].is_complete = true;
            edits.push(Edit { span: table.select.span.clone(), sql: body.sql });
        }
        Ok(())
    }

    fn rewrite_all<'e>(
        &mut self,
        exprs: impl IntoIterator<Item = &'e Expr>,
        edits: &mut Vec<Edit>,
    ) -> Result<()> {
        for expr in exprs {
            edits.push(Edit { span: expr.span.clone(), sql: self.expr(expr)?.sql });
        }
        Ok(())
    }

    fn arm(&mut self, arm: &Arm, order: &[Expr], edits: &mut Vec<Edit>) -> Result<Results> {
        self.run.has_joins.fetch_or(arm.sources.len() > 1, Relaxed);
        self.enter(&arm.sources)?;
        self.scope().begin_joins(&arm.joins);
        self.bind_using(&arm.joins, edits);
        let mut columns = Vec::new();
        let mut stars = Vec::new();
        let mut aliases = Vec::new();
        let mut items = Vec::new();
        for result in &arm.results {
            let start = columns.len();
            match result {
                ResultColumn::Star { span, table } => {
                    let expansion = self.scope().expand(table.as_deref());
                    stars.push(Edit { span: span.clone(), sql: named_list(&expansion) });
                    columns.extend(expansion);
                }
                ResultColumn::Expr { expr, alias } => {
                    let column = self.result_column(expr, alias.as_ref(), edits)?;
                    aliases.extend(alias.is_some().then(|| column.clone()));
                    columns.push(column);
                }
            }
            items.push(start..columns.len());
        }
        self.scope().aliases = aliases;
        for join in &arm.joins {
            self.scope().joining_group = Some(join.group);
            self.scope().joined_sources = join.left.start..join.right.end;
            self.rewrite_all(&join.on, edits)?;
            self.scope().finish_join(join);
        }
        self.scope().joining_group = Some(0);
        self.scope().joined_sources = 0..arm.sources.len();
        self.rewrite_all(&arm.filter, edits)?;
        self.scope().joining_group = None;
        for expr in &arm.groups {
            let position = self.text(&expr.span).parse::<usize>().ok();
            match position.and_then(|it| columns.get(it.checked_sub(1)?)?.operand.with_nan()) {
                Some(sql) => edits.push(Edit { span: expr.span.clone(), sql }),
                None => self.rewrite_all([expr], edits)?,
            }
        }
        self.rewrite_all(&arm.others, edits)?;
        for term in order {
            edits.push(Edit { span: term.span.clone(), sql: self.order_term(term, &columns)? });
        }
        let scope = self.scopes.pop().unwrap_or_default();
        self.binding.unindexed_sources.extend(scope.unindexed_sources());
        if scope.changes_columns() {
            edits.extend(stars);
        }
        edits.extend(scope.sources.iter().zip(&arm.sources).map(|(source, syntax)| source.edit(syntax)));
        Ok(Results { columns, items })
    }

    fn result_column(
        &mut self,
        expr: &Expr,
        alias: Option<&String>,
        edits: &mut Vec<Edit>,
    ) -> Result<NamedOperand> {
        let operand = self.expr(expr)?;
        let name = match (alias, &without_decoration(expr).kind) {
            (Some(name), _) | (None, ExprKind::Column { name, .. }) => name.clone(),
            _ => self.text(&expr.span).to_owned(),
        };
        let keeps_name = alias.is_some() || operand.sql == self.text(&expr.span);
        let sql = if keeps_name {
            operand.sql.clone()
        } else {
            format!("{} as {}", operand.sql, text::quote(&name))
        };
        edits.push(Edit { span: expr.span.clone(), sql });
        Ok(NamedOperand { name, operand })
    }

    /// In `order by`, a position or an alias takes precedence over the columns of tables.
    fn order_term(&mut self, term: &Expr, columns: &[NamedOperand]) -> Result<String> {
        let sql = self.text(&term.span).to_owned();
        let column = match &without_decoration(term).kind {
            ExprKind::Number => {
                sql.parse::<usize>().ok().and_then(|position| columns.get(position.checked_sub(1)?))
            }
            ExprKind::Column { table: None, name } => {
                self.scope().aliases.iter().find(|it| it.name.eq_ignore_ascii_case(name))
            }
            _ => None,
        };
        Ok(match column.map(|column| column.operand.clone()) {
            Some(operand) => {
                super::Operand { sql, has_collation: matches!(term.kind, ExprKind::Collate), ..operand }
                    .sort_key()
            }
            None => self.expr(term)?.sort_key(),
        })
    }

    /// A compound is ordered by repeating a result expression, which may have been rewritten. Its position is stable.
    fn compound_order(&self, select: &Select, term: &Expr) -> Option<Edit> {
        let term = Some(without_decoration(term)).filter(|term| !term.children.is_empty())?;
        let tokens =
            |expr: &Expr| text::tokens(self.text(&expr.span)).map(|(_, token)| token).collect::<Vec<_>>();
        let index = select.arms.iter().find_map(|arm| {
            let mut exprs = arm.results.iter().map_while(|result| match result {
                ResultColumn::Expr { expr, .. } => Some(expr),
                ResultColumn::Star { .. } => None,
            });
            exprs.position(|expr| tokens(without_decoration(expr)) == tokens(term))
        })?;
        Some(Edit { span: term.span.clone(), sql: (index + 1).to_string() })
    }

    fn describe_results(&mut self, select: &Select, columns: &[NamedOperand], edits: &mut Vec<Edit>) {
        let mut count = columns.len();
        for NamedOperand { operand, .. } in columns {
            let mut result = ResultType { profile: operand.of_type.profile.clone(), exact_column: None };
            if let ([arm @ Arm { is_values: false, .. }], Some(exact)) =
                (&select.arms[..], &operand.exact_sql)
                && (!arm.is_distinct || operand.has_type(ValueType::Float))
            {
                edits.push(Edit { span: arm.results_end..arm.results_end, sql: format!(", {exact}") });
                result.exact_column = Some(count);
                count += 1;
            }
            self.binding.results.push(result);
        }
    }
}
