//! Restores the types that SQLite lacks in the columns of a result.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rusqlite::types::ValueRef;
use vltava_model::value_types::ValueType;

use crate::sample::Profile;
use crate::source::BoxError;
use crate::statement::Run;
use crate::{decimals, times};

/// A cell of a result.
#[derive(Clone, PartialEq, Debug)]
pub enum ResultValue<'a> {
    Sql(ValueRef<'a>),
    Text(String),
    /// A boolean or an exact number, as a JSON token.
    Literal(String),
}

pub trait Output {
    fn columns(&mut self, names: &[&str]);
    fn row(&mut self, values: &[ResultValue<'_>]) -> Result<(), BoxError>;
}

#[derive(Clone, Default)]
pub struct ResultType {
    pub profile: Arc<Profile>,
    /// The index of an added column that holds the stored form.
    pub exact_column: Option<usize>,
}

impl ResultType {
    /// Unless results are typed, a value has the form that it has in decoded JSON, and a boolean is 1 or 0.
    pub fn present<'a>(&self, value: ValueRef<'a>, run: &Run) -> ResultValue<'a> {
        let is_typed = run.engine.has_typed_results;
        let decimal = if is_typed { ResultValue::Literal } else { ResultValue::Text };
        let is_decimal = self.profile.value_type == Some(ValueType::Decimal);
        let value = if is_decimal { decimals::original(value) } else { value };
        match (self.profile.value_type, value) {
            (None, ValueRef::Integer(number @ (0 | 1))) if is_typed && self.profile.is_boolean => {
                ResultValue::Literal((number == 1).to_string())
            }
            (Some(ValueType::Number), ValueRef::Integer(number)) => decimal(number.to_string()),
            (Some(ValueType::Number), ValueRef::Real(number)) if number.is_finite() => {
                decimal(format!("{number:?}"))
            }
            (Some(ValueType::Decimal), ValueRef::Text(text))
                if serde_json::from_slice::<f64>(text).is_ok() =>
            {
                decimal(String::from_utf8_lossy(text).trim().to_owned())
            }
            (Some(ValueType::Bytes), ValueRef::Blob(bytes)) if !is_typed => {
                ResultValue::Text(BASE64_STANDARD.encode(bytes))
            }
            (Some(value_type), ValueRef::Integer(units)) if is_typed => {
                times::display(units, value_type).map_or(ResultValue::Sql(value), ResultValue::Text)
            }
            (_, ValueRef::Real(number)) if number.is_infinite() => {
                let sign = if number < 0.0 { "-" } else { "" };
                run.infinity
                    .get()
                    .map_or(ResultValue::Sql(value), |it| ResultValue::Text(format!("{sign}{it}")))
            }
            _ => ResultValue::Sql(value),
        }
    }
}
