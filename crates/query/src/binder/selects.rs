//! Binds common tables, compounds and result columns.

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

impl Type {
    /// Keeps what holds for both arms of a compound.
    fn merge(&mut self, other: &Self) {
        let affinity = if self.affinity == other.affinity { self.affinity } else { Affinity::Mixed };
        let kind = |it: &Self| (it.time, it.profile.value_type, it.profile.is_boolean);
        if kind(self) != kind(other) {
            *self = Self::default();
        } else if other.profile.has_long_integers {
            self.profile = other.profile.clone();
        }
        self.affinity = affinity;
    }
}

fn without_decoration(expr: &Expr) -> &Expr {
    match (&expr.kind, &expr.children[..]) {
        (ExprKind::Parentheses | ExprKind::Collate, [inner]) => without_decoration(inner),
        _ => expr,
    }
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
                columns.iter_mut().zip(&results).filter(|(_, other)| !other.operand.is_null)
            {
                column.operand.of_type.merge(&other.operand.of_type);
            }
            if index == 0 {
                columns.clone_from(&results);
            }
            arms.push(results);
            // Results that are only printed keep their stored form.
            let is_printed = matches!(role, Role::Statement) && select.order.is_empty();
            if index > 0 && arms.len() == select.arms.len() && !is_printed {
                self.unify_arms(select, role, std::mem::take(&mut arms), &mut columns, &mut edits);
            }
            // Later arms can be recursive.
            if let Role::CommonTable { index, names } = role {
                let table = &mut self.common_tables[index];
                table.columns.clone_from(&columns);
                table.columns.iter_mut().zip(names).for_each(|(column, name)| column.name.clone_from(name));
            }
        }
        if select.arms.len() > 1 {
            edits.extend(select.order.iter().filter_map(|term| self.compound_order(select, term)));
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

    fn arm(&mut self, arm: &Arm, order: &[Expr], edits: &mut Vec<Edit>) -> Result<Vec<NamedOperand>> {
        self.enter(&arm.sources)?;
        self.bind_using(&arm.joins, edits);
        let mut columns = Vec::new();
        let mut stars = Vec::new();
        let mut aliases = Vec::new();
        for result in &arm.results {
            match result {
                ResultColumn::Star { span, table } => {
                    let expansion = self.scope().expand(table.as_deref());
                    let list: Vec<_> = expansion
                        .iter()
                        .map(|it| format!("{} as {}", it.operand.sql, text::quote(&it.name)))
                        .collect();
                    stars.push(Edit { span: span.clone(), sql: list.join(", ") });
                    columns.extend(expansion);
                }
                ResultColumn::Expr { expr, alias } => {
                    let column = self.result_column(expr, alias.as_ref(), edits)?;
                    aliases.extend(alias.is_some().then(|| column.clone()));
                    columns.push(column);
                }
            }
        }
        self.scope().aliases = aliases;
        for join in &arm.joins {
            self.scope().joining_group = Some(join.group);
            self.rewrite_all(&join.on, edits)?;
        }
        self.scope().joining_group = Some(0);
        self.rewrite_all(&arm.filter, edits)?;
        self.scope().joining_group = None;
        self.rewrite_all(&arm.others, edits)?;
        for term in order {
            edits.push(Edit { span: term.span.clone(), sql: self.order_term(term, &columns)? });
        }
        let scope = self.scopes.pop().unwrap_or_default();
        if scope.changes_columns() {
            edits.extend(stars);
        }
        edits.extend(scope.sources.iter().zip(&arm.sources).map(|(source, syntax)| source.edit(syntax)));
        Ok(columns)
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
            exprs.position(|expr| tokens(expr) == tokens(term))
        })?;
        Some(Edit { span: term.span.clone(), sql: (index + 1).to_string() })
    }

    fn describe_results(&mut self, select: &Select, columns: &[NamedOperand], edits: &mut Vec<Edit>) {
        let mut count = columns.len();
        for NamedOperand { operand, .. } in columns {
            let mut result = ResultType { profile: operand.of_type.profile.clone(), exact_column: None };
            if let ([arm @ Arm { is_distinct: false, is_values: false, .. }], Some(exact)) =
                (&select.arms[..], &operand.exact_sql)
            {
                edits.push(Edit { span: arm.results_end..arm.results_end, sql: format!(", {exact}") });
                result.exact_column = Some(count);
                count += 1;
            }
            self.binding.results.push(result);
        }
    }
}
