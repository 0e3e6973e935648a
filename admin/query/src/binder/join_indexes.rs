//! Gives the equalities of joins an index. SQLite indexes only columns, so a bucket becomes a column of its table wherever
//! that is needed and possible.

use super::scope::{IndexLookup, Provider, Scope, Source, SourceId};
use super::{Affinity, Binder, Operand};
use crate::join_keys;
use crate::syntax::{Join, JoinKind};
use crate::text::{self, quote};

/// A subquery around a topic has no `rowid` or schema. Within a parenthesized join, it exposes fields that could capture an
/// unqualified name.
fn can_wrap(topic: &Source, sql: &str) -> bool {
    text::tokens(sql).zip(text::tokens(sql).skip(1)).all(|((_, before), (_, token))| {
        let name = text::unquote(token);
        let is_field = topic.columns.iter().any(|it| it.is_hidden && it.name.eq_ignore_ascii_case(&name));
        if is_field {
            topic.group == 0 || before == "." || token.starts_with('\'')
        } else {
            !text::is_one_of(token, "rowid oid _rowid_ main indexed")
        }
    })
}

/// `None` if the table cannot be put into a subquery.
fn wrap(source: &mut Source, sql: &str) -> Option<()> {
    source.is_wrapped |= match source.provider {
        Provider::Topic(_) => source.is_wrapped || can_wrap(source, sql),
        Provider::Subquery => true,
        Provider::Function | Provider::Other => false,
    };
    source.is_wrapped.then_some(())
}

/// The expression for the bucket of one side of a join.
struct Bucket<'a> {
    operand: &'a Operand,
    sql: String,
    /// The column that has its value, which SQLite can index.
    column: Option<String>,
    /// Whether SQLite can look rows up by this side, if need be without the bucket.
    is_indexed: bool,
}

impl<'a> Bucket<'a> {
    fn of(function: &str, operand: &'a Operand) -> Self {
        Self { operand, sql: format!("{function}({})", operand.sql), column: None, is_indexed: false }
    }
}

fn compare_buckets(buckets: [Bucket<'_>; 2]) -> String {
    buckets.map(|it| it.column.unwrap_or(it.sql)).join(" = ")
}

impl Scope {
    pub fn begin_joins(&mut self, joins: &[Join]) {
        self.may_reorder = joins.iter().all(|join| join.kind == JoinKind::Inner);
        for join in joins.iter().filter(|join| matches!(join.kind, JoinKind::Right | JoinKind::Full)) {
            self.sources[join.right.clone()].iter_mut().for_each(|source| source.may_get_index = false);
        }
    }

    /// The positions of the tables that are joined without an index, in whichever order SQLite reads them.
    pub fn unindexed_sources(&self) -> Vec<usize> {
        let has_order = self.may_reorder
            && self.sources.len() > 1
            && (0..self.sources.len()).any(|it| self.reaches_all(it));
        let unindexed = self.has_index.iter().filter(|(_, has_index)| !has_order && !**has_index);
        unindexed.map(|(index, _)| self.sources[*index].position).collect()
    }

    /// Whether all other tables can be looked up if `first` is scanned.
    fn reaches_all(&self, first: usize) -> bool {
        let mut is_reached: Vec<_> =
            self.sources.iter().map(|it| it.provider == Provider::Function).collect();
        is_reached[first] = true;
        while let Some(next) = self.lookups.iter().find(|it| is_reached[it.from] && !is_reached[it.to]) {
            is_reached[next.to] = true;
        }
        is_reached.into_iter().all(|it| it)
    }

    /// Notes the tables for which a join supplies nulls.
    pub fn finish_join(&mut self, join: &Join) {
        let optional = match join.kind {
            JoinKind::Inner | JoinKind::Cross => 0..0,
            JoinKind::Left => join.right.clone(),
            JoinKind::Right => join.left.clone(),
            JoinKind::Full => join.left.start..join.right.end,
        };
        self.sources[optional].iter_mut().for_each(|source| source.may_be_absent = true);
    }
}

impl Binder<'_> {
    pub fn equal_buckets(&mut self, left: &Operand, right: &Operand) -> String {
        let mut buckets = [left, right].map(|it| Bucket::of("vltava_bucket", it));
        for bucket in &mut buckets {
            bucket.column = self.bucket_column(bucket.operand);
            bucket.is_indexed = bucket.column.is_some();
        }
        self.index_expression(&mut buckets);
        compare_buckets(buckets)
    }

    /// SQLite indexes the columns of a native comparison itself, so only its expressions need buckets.
    pub fn native_buckets(&mut self, left: &Operand, right: &Operand) -> Option<String> {
        let converts_text = [left, right].iter().any(|it| it.of_type.affinity == Affinity::Numeric);
        let function = if converts_text { "vltava_rounded_bucket" } else { "vltava_bucket" };
        let mut buckets = [left, right].map(|it| Bucket::of(function, it));
        for bucket in &mut buckets {
            bucket.is_indexed = bucket.operand.column.is_some() && self.own_source(bucket.operand).is_some();
        }
        self.index_expression(&mut buckets);
        buckets.iter().any(|it| it.column.is_some()).then(|| compare_buckets(buckets))
    }

    /// Notes how the equality lets SQLite look rows up, and gives the later table a computed key if it has no other index.
    fn index_expression(&mut self, buckets: &mut [Bucket<'_>; 2]) {
        buckets.sort_by_key(|it| it.operand.sources.last().copied());
        let [earlier, later] = buckets;
        if let Some(column) = self.key_column(later) {
            (later.column, later.is_indexed) = (Some(column), true);
        }
        let may_be_large = |id: &SourceId| {
            matches!(
                self.scopes[id.scope].sources[id.index].provider,
                Provider::Topic(_) | Provider::Subquery
            )
        };
        let are_large = [&earlier, &later].iter().all(|it| it.operand.sources.iter().any(may_be_large));
        if let Some(id) = later.operand.sources.last().filter(|_| are_large) {
            *self.scopes[id.scope].has_index.entry(id.index).or_default() |= later.is_indexed;
        }
        for (from, to) in [(&*earlier, &*later), (&*later, &*earlier)] {
            if let (true, Some(from), Some(to)) =
                (to.is_indexed, self.own_source(from.operand), self.own_source(to.operand))
            {
                self.scope().lookups.push(IndexLookup { from, to });
            }
        }
    }

    /// The index of the only table that an operand reads, if that table can gain a column.
    fn own_source(&self, operand: &Operand) -> Option<usize> {
        // A table of an enclosing select is constant here, and needs no index.
        let id = operand.sources.first().filter(|id| id.scope + 1 == self.scopes.len())?;
        (operand.sources.len() == 1 && self.scopes[id.scope].is_addressable()).then_some(id.index)
    }

    fn bucket_column(&mut self, operand: &Operand) -> Option<String> {
        let (column, index, sql) = (operand.column?, self.own_source(operand)?, self.sql);
        let scope = self.scope();
        let source = &mut scope.sources[index];
        // A parenthesized join does not pass hidden columns on.
        if !matches!(source.provider, Provider::Topic(_)) || scope.joining_group != Some(source.group) {
            wrap(source, sql)?;
        }
        source.join_keys.insert(column);
        Some(format!("{}.{}", quote(&source.name), join_keys::column_name(column)))
    }

    /// Computes the bucket of an expression in a subquery around its table, if that is needed and possible.
    fn key_column(&mut self, bucket: &Bucket<'_>) -> Option<String> {
        let is_movable = bucket.operand.column.is_none() && !bucket.operand.has_local_names;
        let (index, sql) = (self.own_source(bucket.operand).filter(|_| is_movable)?, self.sql);
        let scope = self.scopes.last_mut()?;
        self.keyed_sources.get(&scope.sources[index].position)?;
        // For the nulls that an outer join supplies, the column would be null, but `coalesce(a.id, 0)` is not.
        let source = Some(&mut scope.sources[index]).filter(|source| {
            scope.joined_sources.contains(&index) && !source.may_be_absent && source.may_get_index
        })?;
        wrap(source, sql)?;
        let column = join_keys::column_name(source.columns.len() + source.computed_keys.len());
        source.computed_keys.push(format!("{} as {column}", bucket.sql));
        Some(format!("{}.{column}", quote(&source.name)))
    }
}
