//! Parses expressions with SQLite's operator precedence.

use super::parser::{Parsed, Parser};
use super::{Expr, ExprKind, Relation};
use crate::text;

/// The infix and postfix operators, from the loosest binding to the tightest.
const OPERATORS: [&str; 9] = [
    "or",
    "and",
    "= == != <> is in not between like glob regexp match isnull notnull",
    "< <= > >=",
    "& | << >>",
    "+ -",
    "* / %",
    "|| -> ->>",
    "collate",
];
const EQUALITY_LEVEL: usize = 2;

impl Parser<'_> {
    pub fn expr(&mut self) -> Parsed<Expr> {
        self.expr_from(0)
    }

    fn expr_from(&mut self, lowest_level: usize) -> Parsed<Expr> {
        let depth = self.depth;
        self.descend()?;
        let start = self.start();
        let mut children = Vec::new();
        let kind = self.operand(&mut children)?;
        let mut left = Expr { span: start..self.end(), kind, children };
        while let Some(level) = (lowest_level..OPERATORS.len()).find(|level| self.is(0, OPERATORS[*level])) {
            let mut children = Vec::new();
            let kind = self.operator(level, &mut children)?;
            // A long chain of `or` or `+` becomes one node, so it needs no recursion.
            if !matches!(
                (&left.kind, &kind),
                (ExprKind::Other, ExprKind::Other) | (ExprKind::Arithmetic, ExprKind::Arithmetic)
            ) {
                self.descend()?;
                left = Expr { span: start..start, kind, children: vec![left] };
            }
            left.children.extend(children);
            left.span.end = self.end();
        }
        self.depth = depth;
        Ok(left)
    }

    /// Parses an operator and its right operands.
    fn operator(&mut self, level: usize, operands: &mut Vec<Expr>) -> Parsed<ExprKind> {
        self.eat("not");
        let operator = self.take()?.to_ascii_lowercase();
        let kind = match operator.as_str() {
            "null" | "isnull" | "notnull" => return Ok(ExprKind::Other),
            "collate" => return self.take().map(|_| ExprKind::Collate),
            "in" => return self.in_operands(operands),
            "between" => {
                operands.push(self.expr_from(EQUALITY_LEVEL)?);
                self.require("and")?;
                ExprKind::Comparison(Relation::Order)
            }
            "is" => {
                while self.eat("not distinct from") {}
                if self.is(0, "true false") {
                    ExprKind::Other
                } else {
                    ExprKind::Comparison(Relation::Identity)
                }
            }
            "=" | "==" => ExprKind::Comparison(Relation::Equal),
            "!=" | "<>" => ExprKind::Comparison(Relation::Identity),
            "<" | "<=" | ">" | ">=" => ExprKind::Comparison(Relation::Order),
            "->" | "->>" => ExprKind::Call { name: operator, arguments: 2 },
            "||" => ExprKind::Concatenation,
            "like" | "glob" | "regexp" => ExprKind::Pattern,
            "+" | "-" | "*" | "/" | "%" => ExprKind::Arithmetic,
            _ => ExprKind::Other,
        };
        operands.push(self.expr_from(level + 1)?);
        if level == EQUALITY_LEVEL && self.eat("escape") {
            operands.push(self.expr_from(level + 1)?);
        }
        Ok(kind)
    }

    fn in_operands(&mut self, operands: &mut Vec<Expr>) -> Parsed<ExprKind> {
        if self.is_subquery() {
            operands.push(self.expr_from(OPERATORS.len())?);
        } else if self.is(0, "(") {
            operands.extend(self.enclosed(Self::expr)?);
        } else {
            let start = self.start();
            let mut children = Vec::new();
            let name = match self.operand(&mut children)? {
                ExprKind::Column { table: None, name } | ExprKind::Text(name) => Some(name),
                _ => None,
            };
            self.tables.extend(name.clone());
            operands.push(Expr { span: start..self.end(), kind: ExprKind::Table(name), children });
        }
        Ok(ExprKind::Comparison(Relation::Identity))
    }

    fn operand(&mut self, children: &mut Vec<Expr>) -> Parsed<ExprKind> {
        if self.is_subquery() {
            return Ok(ExprKind::Subquery(Box::new(self.subquery()?)));
        }
        if self.is(0, "(") {
            children.extend(self.enclosed(Self::expr)?);
            return Ok(ExprKind::Parentheses);
        }
        let token = self.take()?;
        let word = token.to_ascii_lowercase();
        Ok(match word.as_str() {
            "null" => ExprKind::Null,
            "-" if text::is_number(self.peek(0)) => self.take().map(|_| ExprKind::Number)?,
            "not" | "exists" | "-" | "~" | "+" => {
                children.push(self.expr_from(if word == "not" {
                    EQUALITY_LEVEL
                } else {
                    OPERATORS.len()
                })?);
                match word.as_str() {
                    "+" => ExprKind::Plus,
                    "-" => ExprKind::Arithmetic,
                    _ => ExprKind::Other,
                }
            }
            "case" => self.case(children)?,
            "cast" if self.eat("(") => {
                children.push(self.expr()?);
                self.require("as")?;
                let mut name = String::new();
                while !self.is(0, "( )") {
                    name += &self.take()?.to_ascii_lowercase();
                }
                self.call_clauses(children)?;
                ExprKind::Cast(name)
            }
            _ if text::is_number(token) => ExprKind::Number,
            _ if word.starts_with("x'") => ExprKind::Other,
            _ if word.starts_with('\'') && !self.is(0, ".") => ExprKind::Text(text::unquote(token)),
            _ if self.eat("(") => self.call(text::unquote(&word), children)?,
            _ => {
                let mut table = None;
                let mut name = text::unquote(token);
                while self.eat(".") {
                    table = Some(std::mem::replace(&mut name, self.name()?));
                }
                ExprKind::Column { table, name }
            }
        })
    }

    fn case(&mut self, children: &mut Vec<Expr>) -> Parsed<ExprKind> {
        let kind = if self.eat("when") { ExprKind::Case } else { ExprKind::CaseOf };
        children.push(self.expr()?);
        while self.eat("when then else") {
            children.push(self.expr()?);
        }
        self.require("end")?;
        Ok(kind)
    }

    fn call(&mut self, name: String, children: &mut Vec<Expr>) -> Parsed<ExprKind> {
        self.eat("distinct all *");
        if !self.is(0, ") order") {
            children.extend(self.list(Self::expr)?);
        }
        let arguments = children.len();
        self.call_clauses(children)?;
        while self.is(1, "(") && self.eat("filter over") {
            self.require("(")?;
            self.call_clauses(children)?;
        }
        if self.is_name(1) && self.eat("over") {
            self.name()?;
        }
        Ok(ExprKind::Call { name, arguments })
    }

    pub fn group_key(&mut self) -> Parsed<Expr> {
        let term = self.expr()?;
        Ok(Expr { span: term.span.clone(), kind: ExprKind::GroupKey, children: vec![term] })
    }

    /// Whether a frame such as `range 5 preceding` follows, which computes with the sort key.
    fn has_range_offset(&self) -> bool {
        let bounds: &[usize] = if self.is(1, "between") { &[2, 5] } else { &[1] };
        self.is(0, "range") && bounds.iter().any(|at| !self.is(*at, "unbounded current"))
    }

    /// Collects the expressions of `where`, `partition by` and `order by` up to the closing parenthesis. The rest, such as a
    /// window frame, is constant.
    pub fn call_clauses(&mut self, children: &mut Vec<Expr>) -> Parsed<()> {
        let mut open = 1;
        while open > 0 {
            match self.take()?.to_ascii_lowercase().as_str() {
                "(" => open += 1,
                ")" => open -= 1,
                "by" => children.extend(self.list(Self::group_key)?),
                "where" => children.extend(self.list(Self::expr)?),
                "order" => {
                    self.require("by")?;
                    let terms = self.list(Self::order_term)?.into_iter();
                    let is_computed = self.has_range_offset();
                    children.extend(terms.map(|term| Expr {
                        span: term.span.clone(),
                        kind: if is_computed { ExprKind::Arithmetic } else { ExprKind::SortKey },
                        children: vec![term],
                    }));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
