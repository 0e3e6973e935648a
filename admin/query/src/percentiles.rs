//! `median` and the `percentile` functions, which the bundled SQLite lacks.

use rusqlite::functions::{Aggregate, Context, WindowAggregate};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Error, Result};

use crate::math::{self, PURE};

/// One GiB of values, which SQLite's heap limit does not count.
const VALUES_MAX: usize = 128 << 20;

struct Percentile {
    name: &'static str,
    /// The second argument that selects the largest value.
    rank_max: f64,
    interpolates: bool,
}

#[derive(Default)]
struct Values {
    numbers: Vec<f64>,
    fraction: Option<f64>,
}

impl Percentile {
    fn error(&self, why: &str) -> Error {
        Error::UserFunctionError(format!("{}() {why}", self.name).into())
    }
}

impl Aggregate<Values, Option<f64>> for Percentile {
    fn init(&self, _: &mut Context<'_>) -> Result<Values> {
        Ok(Values::default())
    }

    fn step(&self, call: &mut Context<'_>, values: &mut Values) -> Result<()> {
        let fraction = if call.len() == 1 {
            Some(0.5)
        } else {
            math::real(call.get_raw(1)).map(|rank| rank / self.rank_max)
        };
        if !fraction.is_some_and(|it| (0.0..=1.0).contains(&it) && *values.fraction.get_or_insert(it) == it) {
            return Err(
                self.error(&format!("needs a constant from 0 to {} as its second argument", self.rank_max))
            );
        }
        match call.get_raw(0) {
            ValueRef::Text(_) | ValueRef::Blob(_) => {
                return Err(self.error("needs numbers: use cast(x as real)"));
            }
            _ if values.numbers.len() == VALUES_MAX => {
                return Err(self.error("has too many values: add conditions"));
            }
            value => values.numbers.extend(math::real(value)),
        }
        Ok(())
    }

    fn finalize(&self, _: &mut Context<'_>, mut values: Option<Values>) -> Result<Option<f64>> {
        self.value(values.as_mut())
    }
}

impl WindowAggregate<Values, Option<f64>> for Percentile {
    fn value(&self, values: Option<&mut Values>) -> Result<Option<f64>> {
        let Some(Values { numbers, fraction: Some(fraction) }) = values.filter(|it| !it.numbers.is_empty())
        else {
            return Ok(None);
        };
        let position = *fraction * (numbers.len() - 1) as f64;
        let (_, &mut lower, larger) = numbers.select_nth_unstable_by(position as usize, f64::total_cmp);
        let upper =
            larger.iter().copied().reduce(f64::min).filter(|_| self.interpolates && position.fract() > 0.0);
        Ok(Some(upper.map_or(lower, |upper| lower + (upper - lower) * position.fract())))
    }

    fn inverse(&self, call: &mut Context<'_>, values: &mut Values) -> Result<()> {
        let number = math::real(call.get_raw(0));
        if let Some(index) = values.numbers.iter().position(|it| Some(*it) == number) {
            values.numbers.swap_remove(index);
        }
        Ok(())
    }
}

pub fn register(connection: &Connection) -> Result<()> {
    for (arguments, function) in [
        (1, Percentile { name: "median", rank_max: 1.0, interpolates: true }),
        (2, Percentile { name: "percentile", rank_max: 100.0, interpolates: true }),
        (2, Percentile { name: "percentile_cont", rank_max: 1.0, interpolates: true }),
        (2, Percentile { name: "percentile_disc", rank_max: 1.0, interpolates: false }),
    ] {
        connection.create_window_function(function.name, arguments, PURE, function)?;
    }
    Ok(())
}
