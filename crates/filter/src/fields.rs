//! Conditions on fields of JSON, and the forms in which people write conditions.

use std::cmp::Ordering;

use vltava_proto::v1::operand::Value;
use vltava_proto::v1::{Comparison, FieldCondition, Header, Operand};

use crate::filter::{FilterError, OPERANDS_MAX};
use crate::json::{PATH_NAMES_MAX, Scalar};

pub(crate) struct Field {
    pub path: Vec<String>,
    comparison: Comparison,
    /// Sorted.
    operands: Vec<Scalar<'static>>,
}

impl Field {
    pub fn new(condition: &FieldCondition) -> Result<Self, FilterError> {
        if condition.path.len() > PATH_NAMES_MAX {
            return Err(FilterError::TooMany("names in a path", PATH_NAMES_MAX));
        }
        if condition.operands.len() > OPERANDS_MAX {
            return Err(FilterError::TooMany("operands of a field", OPERANDS_MAX));
        }
        let scalar = |operand: &Operand| match operand.value.clone() {
            Some(Value::Integer(number)) => Some(Scalar::Integer(number)),
            Some(Value::Real(number)) if !number.is_nan() => Some(Scalar::Real(number)),
            Some(Value::Text(text)) => Some(Scalar::Text(text.into())),
            _ => None,
        };
        let operands: Option<Vec<_>> = condition.operands.iter().map(scalar).collect();
        let (Some(mut operands), Ok(comparison)) = (operands, Comparison::try_from(condition.comparison))
        else {
            return Err(FilterError::UnknownComparison);
        };
        operands.sort_by(|one, other| one.compare(other).unwrap_or(Ordering::Equal));
        Ok(Self { path: condition.path.clone(), comparison, operands })
    }

    /// Takes the field's JSON.
    pub fn is_met_by(&self, json: &str) -> bool {
        let value = Scalar::of_json(json);
        let against = |operand: Option<&Scalar<'_>>| operand.and_then(|operand| value.compare(operand));
        let has = |value: &Scalar<'_>| {
            self.operands.binary_search_by(|it| it.compare(value).unwrap_or(Ordering::Less)).is_ok()
        };
        match self.comparison {
            Comparison::Equal => {
                has(&value) || (matches!(json, "true" | "false" | "null") && has(&Scalar::Text(json.into())))
            }
            Comparison::NotEqual => !has(&value),
            Comparison::Less => against(self.operands.last()).is_some_and(Ordering::is_lt),
            Comparison::AtMost => against(self.operands.last()).is_some_and(Ordering::is_le),
            Comparison::Greater => against(self.operands.first()).is_some_and(Ordering::is_gt),
            Comparison::AtLeast => against(self.operands.first()).is_some_and(Ordering::is_ge),
        }
    }
}

/// Reads `customer.id=17`, which finds the number and the text. Within quotes it is only a text.
pub fn parse_field(text: &str) -> Result<FieldCondition, FilterError> {
    let (path, value) = text.split_once('=').ok_or(FilterError::NoField)?;
    let path: Vec<String> = path
        .strip_prefix("$.")
        .unwrap_or(path)
        .replace('[', ".")
        .replace(']', "")
        .split('.')
        .map(str::to_owned)
        .collect();
    // `amount>=5` and `a==b` would find nothing, and say nothing.
    if path.iter().any(|name| name.is_empty() || name.ends_with(['<', '>', '!'])) || value.starts_with('=') {
        return Err(FilterError::NoField);
    }
    let number = Scalar::of_number(value).and_then(|number| match number {
        Scalar::Integer(number) => Some(Value::Integer(number)),
        Scalar::Real(number) => Some(Value::Real(number)),
        Scalar::Null | Scalar::Text(_) => None,
    });
    let text = serde_json::from_str(value).unwrap_or_else(|_| value.to_owned());
    let operands =
        [Value::Text(text)].into_iter().chain(number).map(|value| Operand { value: Some(value) }).collect();
    Ok(FieldCondition { path, comparison: Comparison::Equal.into(), operands })
}

/// Reads `name=value`, or `name` for any value.
pub fn parse_header(text: &str) -> Header {
    match text.split_once('=') {
        Some((name, value)) => Header { key: name.to_owned(), value: Some(value.to_owned().into()) },
        None => Header { key: text.to_owned(), value: None },
    }
}
