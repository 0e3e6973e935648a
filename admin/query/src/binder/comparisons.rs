//! Brings the operands of a comparison to a common type, and notices text that is compared with numbers.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use vltava_model::value_types::ValueType;

use super::{Affinity, Binder, Operand, Origin, Type, decimals};
use crate::conversions::{NAN_WARNING, is_non_finite};
use crate::sample::Profile;
use crate::syntax::{Relation, Span};
use crate::times::Scale;

const QUOTED_CHARS_MAX: usize = 80;

/// Evaluated after the statement has run, when the profiles cover all records that it read.
pub struct TypeCheck {
    comparison: Span,
    text: Arc<Profile>,
    number: Arc<Profile>,
}

impl TypeCheck {
    pub fn warning(&self, sql: &str) -> Option<String> {
        (self.text.has_text.load(Relaxed) && self.number.has_numbers.load(Relaxed)).then(|| {
            format!(
                "`{:.QUOTED_CHARS_MAX$}` compares text with a number, which SQLite does not do numerically: convert the text with cast(… as numeric)",
                &sql[self.comparison.clone()]
            )
        })
    }
}

impl Operand {
    pub fn convert_time(&mut self, target: Scale) {
        self.restore_original();
        let source = self.of_type.time.unwrap_or(Scale::Unknown);
        if (source != target || !target.is_ordered() || self.of_type.has_untyped_values) && !self.is_null {
            self.apply("vltava_time", &format!(", {}, {}", source.code(), target.code()));
        }
    }

    fn member_list(&self) -> String {
        self.members.iter().map(|it| it.sql.as_str()).collect::<Vec<_>>().join(", ")
    }
}

/// A field column keeps the spaces in an array or an object, but a path drops them.
pub(super) fn ignore_json_layout(operands: &mut [&mut Operand]) {
    let is_json = |it: &Type| {
        matches!(it.origin, Some(Origin::Json { .. }))
            && it.profile.value_type.is_none()
            && matches!(it.affinity, Affinity::Blob | Affinity::None)
    };
    if operands.iter().all(|it| is_json(&it.of_type))
        && operands.iter().any(|it| it.of_type.affinity != operands[0].of_type.affinity)
    {
        operands.iter_mut().for_each(|it| it.apply("vltava_minify", ""));
    }
}

impl Binder<'_> {
    /// The text of a string literal that does not spell a time.
    pub fn invalid_time<'o>(&self, operand: &'o Operand, target: Scale) -> Option<&'o str> {
        operand.literal.as_deref().filter(|text| match text.parse::<f64>() {
            // A year is meant as a prefix of the text, and not as milliseconds.
            Ok(_) => {
                text.len() == 4 && matches!(target, Scale::Record | Scale::Decoded(ValueType::TimestampText))
            }
            Err(_) => self.run.times.parse_nanos(text, target).is_err(),
        })
    }

    /// The first operand is compared with each of the others. Without a `span`, there is no warning.
    pub fn compare(&mut self, relation: Relation, mut operands: Vec<&mut Operand>, span: Option<&Span>) {
        let lists: Vec<_> = operands.iter().map(|it| it.member_list()).collect();
        for index in 0..operands.first().map_or(0, |it| it.members.len().max(1)) {
            let scalars = operands.iter_mut().filter_map(|it| {
                if it.members.is_empty() { Some(&mut **it) } else { it.members.get_mut(index) }
            });
            self.compare_scalars(relation, &mut scalars.collect::<Vec<_>>(), span);
        }
        for (operand, before) in operands.into_iter().zip(lists) {
            let after = operand.member_list();
            if after != before {
                operand.sql = match operand.is_subquery {
                    true => {
                        let select = crate::text::without_parentheses(&operand.sql);
                        format!("(with vltava_rows({before}) as ({select}) select {after} from vltava_rows)")
                    }
                    false => format!("({after})"),
                };
            }
        }
    }

    fn compare_scalars(&mut self, relation: Relation, operands: &mut [&mut Operand], span: Option<&Span>) {
        let scales: Vec<_> = operands.iter().filter(|it| !it.is_null).map(|it| it.of_type.time).collect();
        // Leaving both columns of an equality as they are lets either of them be indexed.
        let is_uniform = relation != Relation::Order && scales.iter().all(|it| *it == scales[0]);
        if !is_uniform
            && !operands.iter().any(|it| it.has_collation)
            && let Some(target) = Scale::common(scales.into_iter().flatten())
        {
            // Unlike the `timestamp` column, a field or an expression can also hold ordinary text.
            let may_be_text = operands.iter().map(|it| &it.of_type).any(|it| {
                it.time.is_some()
                    && it.affinity != Affinity::Text
                    && (relation != Relation::Order
                        || it.has_untyped_values
                        || it.profile.has_text.load(Relaxed))
            });
            match operands.iter().filter(|_| may_be_text).find_map(|it| self.invalid_time(it, target)) {
                Some(text) => self.run.warn(format!("'{text:.QUOTED_CHARS_MAX$}' is not a valid time, so its comparison uses the stored values")),
                None => operands.iter_mut().for_each(|it| it.convert_time(target)),
            }
            return;
        }
        if operands.iter().any(|it| it.is_decimal()) {
            let is_other_notation =
                |text: &str| crate::decimals::plain_notation(text).is_some_and(|it| it != text);
            if relation != Relation::Order
                && operands.iter().any(|it| it.literal.as_deref().is_some_and(is_other_notation))
            {
                operands.iter_mut().for_each(|it| it.restore_stored_number());
            }
            self.check_decimals(relation, operands, span);
            let is_filter = !self.is_within_value && self.scope().joining_group.is_some();
            return decimals::compare(relation, operands, is_filter);
        }
        if relation != Relation::Order && self.match_non_finite(operands) {
            return;
        }
        // A join has no span, and needs its columns unchanged for the index.
        if span.is_some() {
            ignore_json_layout(operands);
        }
        // Comparing as text also matches the records in which the field is a string.
        if relation != Relation::Order
            && operands.iter().any(|it| it.literal.is_some())
            && operands.iter().all(|it| it.literal.is_some() || it.has_type(ValueType::Bytes))
        {
            operands.iter_mut().for_each(|it| it.restore_string());
            return;
        }
        // Infinities and bytes can also be written as the strings that decoded JSON shows.
        if let Some(function) = operands.iter().find_map(|it| it.of_type.conversion()) {
            let is_bytes = operands.iter().any(|it| it.has_type(ValueType::Bytes));
            let is_converted = |it: &Operand| {
                it.sql.starts_with('\'') && (is_bytes || it.literal.as_deref().is_some_and(is_non_finite))
            };
            for operand in operands.iter_mut().filter(|it| is_converted(it)) {
                operand.apply(function, "");
                operand.of_type = Type::of(Profile {
                    has_long_integers: operand.of_type.profile.has_long_integers,
                    ..Profile::default()
                });
            }
        }
        if relation == Relation::Order
            && operands.iter().any(|it| it.of_type.profile.has_long_integers)
            && operands.iter().all(|it| it.of_type.affinity != Affinity::Text)
        {
            operands.iter_mut().for_each(|it| it.apply("vltava_magnitude", ""));
        }
        let [left, rights @ ..] = &*operands else { return };
        for right in rights {
            self.check_types(relation, &left.of_type, &right.of_type, span);
            self.check_types(relation, &right.of_type, &left.of_type, span);
        }
    }

    /// SQLite has no NaN, so `x = 'NaN'` reads the stored string. Returns whether it has rewritten the operands.
    fn match_non_finite(&self, operands: &mut [&mut Operand]) -> bool {
        if !operands.iter().any(|it| it.literal.as_deref().is_some_and(is_non_finite)) {
            return false;
        }
        let is_stored = operands.iter().any(|it| it.stored_number_sql.is_some());
        if !is_stored
            && operands.iter().any(|it| it.literal.as_deref() == Some("NaN"))
            && operands.iter().any(|it| it.of_type.profile.is_decoded_number())
        {
            self.run.warn(NAN_WARNING);
        }
        operands.iter_mut().for_each(|it| it.restore_stored_number());
        is_stored
    }

    /// Text that does not spell a decimal is greater than all decimals.
    fn check_decimals(&mut self, relation: Relation, operands: &[&mut Operand], span: Option<&Span>) {
        let Some(span) = span.filter(|_| relation == Relation::Order) else { return };
        let texts =
            operands.iter().filter(|it| it.literal.as_deref().and_then(crate::decimals::real).is_none());
        self.binding.checks.extend(texts.map(|it| TypeCheck {
            comparison: span.clone(),
            text: it.of_type.profile.clone(),
            number: Profile::number().into(),
        }));
    }

    /// Considers the case that one side holds text and the other a number.
    fn check_types(&mut self, relation: Relation, text: &Type, number: &Type, span: Option<&Span>) {
        match (text.affinity, number.affinity) {
            (Affinity::Mixed, _) | (Affinity::Text | Affinity::Blob, Affinity::Numeric) => {
                self.binding.coercions.converts_columns = true
            }
            (Affinity::Numeric, _) | (_, Affinity::Numeric) => {}
            // `key = 17` does what it seems to.
            (Affinity::Text, Affinity::None) if relation != Relation::Order => {}
            _ => self.binding.checks.extend(span.map(|span| TypeCheck {
                comparison: span.clone(),
                text: text.profile.clone(),
                number: number.profile.clone(),
            })),
        }
    }
}
