//! Parses the clauses of a `select`.

use super::parser::{Parsed, Parser};
use super::{Arm, CommonTable, Expr, ExprKind, Join, JoinKind, ResultColumn, Select, Source, SourceKind};

impl Parser<'_> {
    pub fn select(&mut self) -> Parsed<Select> {
        self.descend()?;
        let start = self.start();
        let mut select = Select::default();
        if self.eat("with") {
            self.eat("recursive");
            select.common_tables = self.list(Self::common_table)?;
        }
        loop {
            if self.eat("values") {
                select.arms.extend(self.list(Self::values_row)?);
            } else {
                select.arms.push(self.arm()?);
            }
            if !self.eat("union intersect except") {
                break;
            }
            self.eat("all");
        }
        if self.eat("order") {
            self.require("by")?;
            select.order = self.list(Self::order_term)?;
        }
        while self.eat("limit offset ,") {
            select.limit.push(self.expr()?);
        }
        select.span = start..self.end();
        self.depth -= 1;
        Ok(select)
    }

    pub fn subquery(&mut self) -> Parsed<Select> {
        self.require("(")?;
        let select = self.select()?;
        self.require(")")?;
        Ok(select)
    }

    pub fn order_term(&mut self) -> Parsed<Expr> {
        let term = self.expr()?;
        while self.eat("asc desc nulls first last") {}
        Ok(term)
    }

    fn common_table(&mut self) -> Parsed<CommonTable> {
        let name = self.name()?;
        let columns = if self.is(0, "(") { self.enclosed(Self::name)? } else { Vec::new() };
        while self.eat("as not materialized") {}
        let first_table = self.tables.len();
        let select = self.subquery()?;
        Ok(CommonTable { name, columns, select, tables: self.tables[first_table..].to_vec() })
    }

    fn values_row(&mut self) -> Parsed<Arm> {
        let results = (1..)
            .zip(self.enclosed(Self::expr)?)
            .map(|(number, expr)| ResultColumn::Expr { expr, alias: Some(format!("column{number}")) });
        Ok(Arm { is_values: true, results: results.collect(), ..Arm::default() })
    }

    fn arm(&mut self) -> Parsed<Arm> {
        let start = self.start();
        self.require("select")?;
        self.eat("all");
        let mut arm = Arm {
            is_distinct: self.eat("distinct"),
            results: self.list(Self::result_column)?,
            results_end: self.end(),
            ..Arm::default()
        };
        if self.eat("from") {
            self.joined_sources(&mut arm, 0)?;
        }
        if self.eat("where") {
            arm.filter = Some(self.expr()?);
        }
        if self.eat("group") {
            self.require("by")?;
            arm.groups = self.list(Self::group_key)?;
        }
        if self.eat("having") {
            arm.others.push(self.expr()?);
        }
        while self.eat("window ,") {
            let name = self.name()?;
            let first = arm.others.len();
            self.require("as")?;
            self.require("(")?;
            self.call_clauses(&mut arm.others)?;
            if self.may_gain_range(&name) {
                for key in arm.others[first..].iter_mut().filter(|it| matches!(it.kind, ExprKind::SortKey)) {
                    key.kind = ExprKind::RangeKey;
                }
            }
        }
        arm.span = start..self.end();
        Ok(arm)
    }

    fn result_column(&mut self) -> Parsed<ResultColumn> {
        let start = self.start();
        let table = (self.is(1, ".") && self.is(2, "*")).then(|| self.name()).transpose()?;
        self.eat(".");
        if self.eat("*") {
            return Ok(ResultColumn::Star { span: start..self.end(), table });
        }
        Ok(ResultColumn::Expr { expr: self.expr()?, alias: self.alias()? })
    }

    fn joined_sources(&mut self, arm: &mut Arm, group: usize) -> Parsed<()> {
        self.descend()?;
        let first = arm.sources.len();
        self.source(arm, group, true)?;
        while self.is(0, ", join natural left right full inner cross outer") {
            let mut natural = None;
            let mut keeps_left = false;
            let mut keeps_right = false;
            let mut is_cross = false;
            while !self.eat(", join") {
                keeps_left |= self.is(0, "left full");
                keeps_right |= self.is(0, "right full");
                is_cross |= self.is(0, "cross");
                let start = self.start();
                if self.take()?.eq_ignore_ascii_case("natural") {
                    natural = Some(start..self.end());
                }
            }
            let kind = match (keeps_left, keeps_right) {
                (false, false) if is_cross => JoinKind::Cross,
                (false, false) => JoinKind::Inner,
                (true, false) => JoinKind::Left,
                (false, true) => JoinKind::Right,
                (true, true) => JoinKind::Full,
            };
            let middle = arm.sources.len();
            self.source(arm, group, false)?;
            let start = self.end();
            let on = self.eat("on").then(|| self.expr()).transpose()?;
            let using = if self.eat("using") { self.enclosed(Self::name)? } else { Vec::new() };
            let right = middle..arm.sources.len();
            arm.joins.push(Join {
                kind,
                left: first..middle,
                right,
                group,
                natural,
                on,
                using,
                constraint: start..self.end(),
            });
        }
        self.depth -= 1;
        Ok(())
    }

    fn source(&mut self, arm: &mut Arm, group: usize, is_first: bool) -> Parsed<()> {
        let start = self.start();
        let kind = if self.is_subquery() {
            SourceKind::Subquery(self.subquery()?)
        } else if self.eat("(") {
            return self.parenthesized_sources(arm, group, is_first);
        } else {
            let mut name = self.name()?;
            if self.eat(".") {
                name = self.name()?;
            }
            self.tables.push(name.clone());
            match self.is(0, "(") {
                true => SourceKind::Function { name, arguments: self.enclosed(Self::expr)? },
                false => SourceKind::Table(name),
            }
        };
        arm.sources.push(Source {
            span: start..self.end(),
            kind,
            alias: self.alias()?,
            group,
            group_alias: None,
        });
        while self.eat("not indexed") {}
        Ok(())
    }

    fn parenthesized_sources(&mut self, arm: &mut Arm, outer: usize, is_first: bool) -> Parsed<()> {
        let inner = self.end();
        let first = arm.sources.len();
        self.joined_sources(arm, inner)?;
        self.require(")")?;
        let alias = self.alias()?;
        match &mut arm.sources[first..] {
            [source] => {
                source.alias = alias.or(source.alias.take());
                source.group = outer;
            }
            // SQLite ignores these parentheses.
            sources if is_first && alias.is_none() => {
                let groups = sources
                    .iter_mut()
                    .map(|it| &mut it.group)
                    .chain(arm.joins.iter_mut().map(|it| &mut it.group));
                groups.filter(|group| **group == inner).for_each(|group| *group = outer);
            }
            sources => sources.iter_mut().for_each(|source| source.group_alias.clone_from(&alias)),
        }
        Ok(())
    }
}
